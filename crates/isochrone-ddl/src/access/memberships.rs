//! GRANT and REVOKE of roles.
//!
//! Under the rules of PostgreSQL 15 the first superuser is every grant's grantor, and any administrator revokes all
//! grants of a membership. Under those of 18 each grantor has its own grant, which depends on its ADMIN OPTION.

use std::collections::BTreeSet;

use isochrone_base::version::POSTGRES_18;
use isochrone_catalog::dialect::{self, Dialect};
use isochrone_catalog::etcd::ROLE_PREFIX;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::roles::{DATABASE_OWNER, RoleGrant, SUPERUSER};
use isochrone_syntax::ast::{Grant, MembershipOptions, Role};
use isochrone_types::output::Notice;
use isochrone_types::{Error, SqlState};

use super::roles::{get, put};
use crate::DdlContext;

/// Whose rules hold for the administration of roles. Only the cluster's setting counts, since a role can choose
/// `postgres_version` for its own sessions.
pub(super) async fn rules(ctx: &mut DdlContext<'_>) -> Result<Dialect, Error> {
    if !ctx.store().has_version(POSTGRES_18) {
        return Ok(Dialect::Postgres15);
    }
    let defaults = ctx.db.cluster_defaults().await?;
    Ok(Dialect::named(defaults.iter().find(|set| set.0 == dialect::SETTING).map(|set| set.1.as_str())))
}

/// The members of a role, which one grantor changes.
pub(super) struct Members {
    group: u32,
    grantor: u32,
    rules: Dialect,
}

impl Members {
    /// 42501 unless the current role may change them, as the grantor that the statement names.
    pub fn of(ctx: &DdlContext<'_>, rules: Dialect, group: u32, by: Option<u32>) -> Result<Members, Error> {
        ctx.require_group_admin(rules, group)?;
        // etcd's API has no grantors, and its revocation has to end the membership.
        let rules = if get(ctx, group)?.name.starts_with(ROLE_PREFIX) { Dialect::Postgres15 } else { rules };
        let (root, current) = (ctx.root(), ctx.role(&Role::Current)?);
        let roles = &root.roles;
        let is_admin = |role: &u32| roles.is_direct_admin(*role, group);
        let grantor = match by {
            _ if rules == Dialect::Postgres15 => Some(SUPERUSER),
            Some(by) if !roles.has_privileges_of(current, by) => None,
            // A dump names the first superuser of its own cluster.
            Some(by) if roles.is_superuser(by) && !is_admin(&by) => {
                roles.is_superuser(current).then_some(SUPERUSER)
            }
            Some(by) => Some(by),
            None if roles.is_superuser(current) => Some(SUPERUSER),
            None => {
                [current].into_iter().chain(roles.memberships(current, true).iter().copied()).find(is_admin)
            }
        };
        let grantor = grantor.ok_or_else(|| {
            denied("permission denied to change the members of this role")
                .with_detail("It needs the privileges of the grantor.")
        })?;
        Ok(Members { group, grantor, rules })
    }

    /// Grants the role, or changes the options that are named.
    pub fn add(
        &self,
        ctx: &mut DdlContext<'_>,
        member: u32,
        options: MembershipOptions,
    ) -> Result<(), Error> {
        let Members { group, grantor, rules } = *self;
        if [group, member].contains(&DATABASE_OWNER) {
            return Err(Error::unsupported("a membership of or in pg_database_owner"));
        }
        let (root, mut role, name) = (ctx.root(), get(ctx, member)?, get(ctx, group)?.name);
        if grantor != SUPERUSER && !root.roles.is_direct_admin(grantor, group) {
            return Err(denied(format!("the grantor needs the ADMIN OPTION on role \"{name}\"")));
        }
        if root.roles.memberships(group, false).contains(&member) {
            return Err(invalid(format!("role \"{name}\" is a member of role \"{}\"", role.name)));
        }
        let inherit = (rules == Dialect::Postgres18).then(|| role.has("inherit"));
        let grants = &mut role.member_of.entry(group).or_default().0;
        let old = grants.get(&grantor).copied();
        let new = with_options(old.unwrap_or(RoleGrant { inherit, ..RoleGrant::PLAIN }), options);
        grants.insert(grantor, new);
        if old == Some(new) && rules == Dialect::Postgres18 {
            ctx.notice(
                "00000",
                format!("role \"{}\" already has this membership in role \"{name}\"", role.name),
            );
        }
        put(ctx, member, Some(role))?;
        let is_circular = || {
            member == SUPERUSER
                || ctx.root().roles.abandoned_grants(group, Some(member)).contains(&(member, grantor))
        };
        if options.admin == Some(true) && grantor != SUPERUSER && is_circular() {
            return Err(invalid("the ADMIN OPTION cannot be granted back to its own grantor".to_owned()));
        }
        if old.is_some_and(|old| old.admin && !new.admin) {
            revoke_dependents(ctx, group, &root.roles.abandoned_grants(group, None), false)?;
        }
        Ok(())
    }

    /// Revokes the role, or only the option that is named.
    pub fn remove(
        &self,
        ctx: &mut DdlContext<'_>,
        member: u32,
        options: MembershipOptions,
        cascade: bool,
    ) -> Result<(), Error> {
        let Members { group, grantor, rules } = *self;
        let (root, mut role) = (ctx.root(), get(ctx, member)?);
        let mut grants = role.member_of.remove(&group).unwrap_or_default();
        let is_meant = |by: u32| by == grantor || rules == Dialect::Postgres15;
        if !grants.0.keys().copied().any(is_meant) {
            if rules == Dialect::Postgres18 {
                let (group, grantor) = (get(ctx, group)?.name, get(ctx, grantor)?.name);
                let message =
                    format!("role \"{grantor}\" has not granted role \"{group}\" to role \"{}\"", role.name);
                ctx.notices.push(Notice::new("WARNING", SqlState::WARNING.code(), message));
            }
            return Ok(());
        }
        if options == MembershipOptions::default() {
            grants.0.retain(|by, _| !is_meant(*by));
        }
        for (_, grant) in grants.0.iter_mut().filter(|(by, _)| is_meant(**by)) {
            *grant = with_options(*grant, options);
        }
        role.member_of.extend((!grants.0.is_empty()).then_some((group, grants)));
        put(ctx, member, Some(role))?;
        if root.roles.is_direct_admin(member, group) {
            revoke_dependents(ctx, group, &root.roles.abandoned_grants(group, None), cascade)?;
        }
        Ok(())
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_GRANT_OPERATION, message)
}

fn with_options(grant: RoleGrant, options: MembershipOptions) -> RoleGrant {
    RoleGrant {
        admin: options.admin.unwrap_or(grant.admin),
        inherit: options.inherit.or(grant.inherit),
        set: options.set.unwrap_or(grant.set),
    }
}

/// Revokes the grants whose grantors have lost the ADMIN OPTION. `known` are those that were abandoned before the
/// change, as a restore or a concurrent REVOKE can leave them.
fn revoke_dependents(
    ctx: &mut DdlContext<'_>,
    group: u32,
    known: &BTreeSet<(u32, u32)>,
    cascade: bool,
) -> Result<(), Error> {
    let abandoned = ctx.root().roles.abandoned_grants(group, None);
    for &(member, grantor) in abandoned.difference(known) {
        if !cascade {
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
                .with_hint("Use REVOKE with CASCADE to revoke them too."));
        }
        let mut role = get(ctx, member)?;
        role.member_of.entry(group).or_default().0.remove(&grantor);
        role.member_of.retain(|_, grants| !grants.0.is_empty());
        put(ctx, member, Some(role))?;
    }
    Ok(())
}

pub(super) fn grant(ctx: &mut DdlContext<'_>, rules: Dialect, grant: &Grant) -> Result<(), Error> {
    let is_earlier = rules == Dialect::Postgres15;
    let is_ignored = is_earlier && (grant.revoke || ctx.names().is_superuser());
    let by = grant.by.as_ref().filter(|_| !is_ignored).map(|by| ctx.role(by)).transpose()?;
    if is_earlier && by.is_some() && by != Some(ctx.role(&Role::Current)?) {
        ctx.names().require_attribute("superuser", "name another grantor")?;
    }
    for (group, columns) in &grant.what {
        if !columns.is_empty() {
            return Err(invalid("a role takes no list of columns".to_owned()));
        }
        let members = Members::of(ctx, rules, ctx.role(&Role::Named(group.clone()))?, by)?;
        for member in &grant.grantees {
            let member = ctx.role(member)?;
            match grant.revoke {
                true => members.remove(ctx, member, grant.membership, grant.cascade)?,
                false => members.add(ctx, member, grant.membership)?,
            }
        }
    }
    Ok(())
}

/// ALTER GROUP with ADD USER or DROP USER.
pub(super) fn alter_group(
    ctx: &mut DdlContext<'_>,
    rules: Dialect,
    group: &Role,
    users: &[Role],
    add: bool,
) -> Result<(), Error> {
    let (members, options) = (Members::of(ctx, rules, ctx.role(group)?, None)?, MembershipOptions::default());
    for user in users {
        let user = ctx.role(user)?;
        match add {
            true => members.add(ctx, user, options)?,
            false => members.remove(ctx, user, options, false)?,
        }
    }
    Ok(())
}

/// Gives the current role the ADMIN OPTION on its new role, and what `createrole_self_grant` asks for.
pub(super) fn grant_to_creator(ctx: &mut DdlContext<'_>, group: u32) -> Result<(), Error> {
    let (creator, rules) = (ctx.role(&Role::Current)?, Dialect::Postgres18);
    let admin = MembershipOptions { admin: Some(true), inherit: Some(false), set: Some(false) };
    Members { group, grantor: SUPERUSER, rules }.add(ctx, creator, admin)?;
    let wanted = ctx.session_settings.get("createrole_self_grant")?.to_ascii_lowercase();
    let [inherit, set] = ["inherit", "set"].map(|option| wanted.contains(option));
    if inherit || set {
        let options = MembershipOptions { admin: None, inherit: Some(inherit), set: Some(set) };
        Members { group, grantor: creator, rules }.add(ctx, creator, options)?;
    }
    Ok(())
}

/// For DROP OWNED: revokes the memberships that a role has granted.
pub(super) fn revoke_granted_by(ctx: &mut DdlContext<'_>, grantor: u32) -> Result<(), Error> {
    let granted = Vec::from_iter(ctx.root().roles.granted_by(grantor).filter(|_| grantor != SUPERUSER));
    for (group, member) in granted {
        // An earlier one may have taken it along.
        if get(ctx, member)?.member_of.get(&group).is_some_and(|grants| grants.0.contains_key(&grantor)) {
            let members = Members { group, grantor, rules: Dialect::Postgres18 };
            members.remove(ctx, member, MembershipOptions::default(), true)?;
        }
    }
    Ok(())
}
