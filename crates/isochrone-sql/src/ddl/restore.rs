//! The last step of RESTORE: the descriptors go into a database that is new or empty, or single tables into any.

mod table;

use isochrone_types::{Error, SqlState};

use super::{DdlContext, database};
use crate::catalog::codec::{self, Descriptor};
use crate::catalog::roles::{ATTRIBUTES, RoleDescriptor};
use crate::catalog::snapshot::FIRST_DATABASE;
use crate::catalog::{CatalogSnapshot, store};
use crate::descriptor::DatabaseDescriptor;
use crate::log::backup::Restored;
use crate::session::kv_error;

pub(crate) use table::TableCopy;

/// 42P04 unless a database is as it was made from `template0`.
pub(crate) fn check_empty(catalog: &CatalogSnapshot, name: &str) -> Result<(), Error> {
    let new = CatalogSnapshot::default();
    if catalog.owned_objects().len() > new.owned_objects().len()
        || !catalog.schemas().eq(new.schemas())
        || !catalog.extensions().eq(new.extensions())
        || !catalog.publications.is_empty()
    {
        return Err(Error::new(
            SqlState::DUPLICATE_DATABASE,
            format!("database \"{name}\" already exists and is not empty"),
        ));
    }
    Ok(())
}

pub(crate) async fn run(ctx: &mut DdlContext<'_>, restored: &Restored) -> Result<(), Error> {
    ctx.begin().await?;
    restored.end_job(ctx.txn).await?;
    for (key, row) in &restored.counters {
        ctx.txn.put(key.clone(), Some(row.clone())).map_err(kv_error)?;
    }
    // A database brings its owners and privileges with it. A table gets none, not even default ones.
    ctx.state.settled = None;
    for copy in &restored.job.tables {
        copy.create(ctx, &restored.names).await?;
    }
    if restored.job.tables.is_empty() { whole_database(ctx, restored).await } else { Ok(()) }
}

async fn whole_database(ctx: &mut DdlContext<'_>, restored: &Restored) -> Result<(), Error> {
    let name = &restored.job.target;
    let target = match database::named(ctx, name) {
        Ok(oid) => check_empty(&ctx.root().of(oid), name).map(|()| oid)?,
        Err(_) => {
            database::check_free(ctx, name)?;
            let oid = store::new_oid(ctx.store()).await?;
            database::put(ctx, DatabaseDescriptor { oid, name: name.clone() }).map(|()| oid)?
        }
    };
    let descriptors: Vec<_> =
        restored.descriptors.iter().map(|(_, row)| codec::decode(row.clone())).collect::<Result<_, _>>()?;
    let (mut root, has_grants) =
        (ctx.root().edit(), descriptors.iter().any(|d| matches!(d, Descriptor::Grants(_))));
    for ((suffix, row), mut descriptor) in restored.descriptors.iter().zip(descriptors) {
        let (mut database, mut row) = (target, row.clone());
        match &mut descriptor {
            Descriptor::Role(role) => {
                let is_there = root
                    .roles
                    .0
                    .get(&role.oid)
                    .is_some_and(|there| restored.same_cluster || there.name == role.name);
                if is_there || !has_grants || role.oid < store::FIRST_USER_OID {
                    continue;
                }
                revive(&root, role);
                (database, row) = (FIRST_DATABASE, codec::encode_role(role).into());
            }
            Descriptor::Table(table) => _ = ctx.state.changed.insert(table.table_id),
            _ => {}
        }
        // Roles and databases have their rows among the objects of the first database.
        let key = [&store::descriptors_of(database).start[..], suffix].concat();
        if database == FIRST_DATABASE
            && key >= store::descriptor_key(database, store::FIRST_USER_OID)
            && ctx.txn.peek(&key).await.map_err(kv_error)?.is_some()
        {
            return Err(Error::new(
                SqlState::DUPLICATE_OBJECT,
                "an oid of the backup is taken in this cluster: restore into an empty one",
            ));
        }
        ctx.txn.put(key, Some(row)).map_err(kv_error)?;
        if let Some(catalog) = root.part(database) {
            store::add(catalog, descriptor);
        }
    }
    root.share_roles();
    ctx.state.overlay = Some(root.into());
    Ok(())
}

/// A role that the cluster lacks comes back under a free name. It has no password, so it may not log in.
fn revive(root: &CatalogSnapshot, role: &mut RoleDescriptor) {
    role.attributes = ATTRIBUTES.map(|attribute| attribute != "login" && role.has(attribute));
    while root.roles.iter().any(|other| other.name == role.name) {
        role.name = format!("{}_{}", role.name, role.oid);
    }
}
