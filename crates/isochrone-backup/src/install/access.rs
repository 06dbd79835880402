//! RESTORE DATABASE: the roles of a backup, and the owner, privileges and settings of the database itself.
//!
//! Nothing that the backup gives to a role goes to another role that has its name or its oid in this cluster.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::keyspace;
use isochrone_catalog::defaults::{self, Change};
use isochrone_catalog::grants::{Grants, Kind, OWNER};
use isochrone_catalog::roles::{ATTRIBUTES, PUBLIC, RoleDescriptor, SUPERUSER};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::{codec, store};
use isochrone_ddl::DdlContext;
use isochrone_ddl::access::put_role;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::oid_taken;
use crate::Restored;

/// Roles that one warning names. The others are counted.
const ROLES_NAMED_MAX: usize = 20;

/// Restores all that into the database `target`. Returns warnings about what differs from the backup.
pub(super) async fn restore(
    ctx: &mut DdlContext<'_>,
    restored: &Restored,
    target: u32,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let present = roles(ctx, restored, &mut warnings).await?;
    grants(ctx, restored, target, &present, &mut warnings)?;
    match &restored.settings {
        Some(all) => {
            for (role, values) in all.iter().filter(|(role, _)| present.contains(role)) {
                settings(ctx, target, *role, values).await?;
            }
        }
        None => warnings.push(
            "the backup was made before cluster version 3 and lacks the settings of the database: \
             repeat any ALTER DATABASE .. SET and ALTER ROLE .. IN DATABASE .. SET"
                .into(),
        ),
    }
    Ok(warnings)
}

fn listing(text: &str, names: &[String]) -> Option<String> {
    let (named, more) = names.split_at(names.len().min(ROLES_NAMED_MAX));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    (!names.is_empty()).then(|| format!("{text}: {}{more}", named.join(", ")))
}

/// Creates the missing roles that are needed. Returns the oids that mean the same role here as in the backup.
async fn roles(
    ctx: &mut DdlContext<'_>,
    restored: &Restored,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<u32>, Error> {
    let (backup, root) = (&restored.names.snapshot, ctx.root());
    let objects_have_grants = backup.grants.values().next().is_some() || restored.large_objects.is_some();
    let (mut present, mut missing, mut left_out) = (BTreeSet::new(), Vec::new(), Vec::new());
    for (oid, role) in &backup.roles.0 {
        let is_same = |name: &str| restored.same_cluster || name == role.name || *oid < store::FIRST_USER_OID;
        if root.roles.0.get(oid).is_some_and(|here| is_same(&here.name)) {
            present.insert(*oid);
        } else if objects_have_grants
            || restored.grants.as_ref().is_some_and(|grants| grants.mentions(*oid))
            || restored.settings.as_ref().is_some_and(|settings| settings.contains_key(oid))
        {
            match ctx.txn.peek(&store::descriptor_key(FIRST_DATABASE, *oid)).await.map_err(kv_error)? {
                None => missing.push(RoleDescriptor::clone(role)),
                Some(_) if objects_have_grants => return Err(oid_taken()),
                Some(_) => left_out.push(format!("\"{}\"", role.name)),
            }
        }
    }
    present.extend(missing.iter().map(|role| role.oid));
    let mut taken = BTreeSet::from_iter(root.roles.iter().map(|role| role.name.clone()));
    let (mut created, mut root) = (Vec::new(), root.edit());
    for mut role in missing {
        // It has no password, so it may not log in.
        role.attributes = ATTRIBUTES.map(|attribute| attribute != "login" && role.has(attribute));
        role.member_of.retain(|group, _| present.contains(group));
        role.settings.clear();
        while !taken.insert(role.name.clone()) {
            role.name = format!("{}_{}", role.name, role.oid);
        }
        created.push(format!("\"{}\"", role.name));
        let key = store::descriptor_key(FIRST_DATABASE, role.oid);
        ctx.txn.put(key, Some(codec::encode_role(&role).into())).map_err(kv_error)?;
        store::add(&mut root, codec::Descriptor::Role(role));
    }
    root.share_roles();
    ctx.state.overlay = Some(root.into());
    warnings.extend(listing("roles that this cluster lacks were created with NOLOGIN", &created));
    warnings.extend(listing(
        "roles whose oids are taken in this cluster were left out, with their ownership of the database, \
         their privileges on it and their settings",
        &left_out,
    ));
    Ok(present)
}

fn grants(
    ctx: &mut DdlContext<'_>,
    restored: &Restored,
    target: u32,
    present: &BTreeSet<u32>,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    // In another cluster, a database that exists already may have the oid of an object of the backup. The two
    // would share their owner and privileges.
    let objects = &restored.names.snapshot;
    let shares_oid = objects.owned_objects().get(&target).is_some_and(|(kind, _)| *kind != Kind::Database);
    let mut grants = ctx.root().of(target).grants_on(target, Kind::Database);
    let has_own = grants.owner != SUPERUSER || !grants.acls.is_empty();
    if objects.grants.get(&target).is_some() || (shares_oid && (has_own || restored.grants.is_some())) {
        return Err(oid_taken());
    }
    let Some(backup) = &restored.grants else { return Ok(()) };
    if has_own {
        let public =
            backup.acl(0).0.iter().filter(|item| item[0] == PUBLIC).fold(0, |all, item| all | item[1]);
        let mut acl = grants.acl(0);
        for [.., grantor] in acl.0.clone() {
            acl.revoke([PUBLIC, !public, 0, grantor]);
        }
        grants.acls.insert(0, acl);
        warnings.push(
            "the database keeps the owner and privileges that it had before the restore, except that PUBLIC \
             has no more than in the backup"
                .into(),
        );
    } else {
        grants = Grants { oid: target, ..backup.clone() };
        grants.acls.values_mut().for_each(|acl| acl.0.retain(|item| present.contains(&item[0])));
        if !present.contains(&grants.owner) {
            grants.owner = SUPERUSER;
            grants.acls.values_mut().for_each(|acl| acl.add([SUPERUSER, Kind::Database.all(), 0, OWNER]));
        }
        grants.revoke_abandoned();
    }
    ctx.txn
        .put(store::grants_key(target, target), Some(codec::encode_grants(&grants).into()))
        .map_err(kv_error)?;
    ctx.edit_root(|root| {
        if let Some(catalog) = root.part(target) {
            store::add(catalog, codec::Descriptor::Grants(grants));
        }
    });
    Ok(())
}

/// Sets the defaults that one role, or [`PUBLIC`], has in the database. A value that is set already stays.
async fn settings(
    ctx: &mut DdlContext<'_>,
    target: u32,
    role: u32,
    values: &BTreeMap<String, String>,
) -> Result<(), Error> {
    if (role, target) == (PUBLIC, FIRST_DATABASE) {
        for (name, value) in values {
            if ctx.txn.peek(&keyspace::default_key(name)).await.map_err(kv_error)?.is_none() {
                defaults::change(ctx.txn, &Change::Set(name.clone(), value.clone())).await?;
            }
        }
        return Ok(());
    }
    let mut role = RoleDescriptor::clone(&ctx.root().roles.0[&role]);
    for (name, value) in values {
        role.settings.entry((target, name.clone())).or_insert_with(|| value.clone());
    }
    put_role(ctx, role.oid, Some(role))
}
