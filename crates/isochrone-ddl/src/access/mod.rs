//! Statements on roles, owners and privileges. `checks` says who may run them, and other DDL.
//!
//! Invariant
//!   AC1  Grants name only objects, columns and roles that are there: [`settle`] follows every DDL statement, and a role that
//!        they name cannot be dropped (2BP01).

mod built_in;
mod checks;
mod grants;
pub(crate) mod kafka_resources;
pub(crate) mod large_objects;
mod memberships;
pub mod policies;
mod roles;

use isochrone_base::version::{CATALOG, POSTGRES_18};
use isochrone_catalog::permissions;
use isochrone_catalog::roles::{PUBLIC, is_recent};
use isochrone_syntax::ast::{Access, Role};
use isochrone_types::Error;

use crate::DdlContext;

pub use checks::Need;
pub use grants::settle;
pub(crate) use grants::{first_owner, owner_to, put as put_grants, resolve};
pub(crate) use roles::set as set_default;
pub use roles::{forget_database, put as put_role};

pub(crate) async fn run(ctx: &mut DdlContext<'_>, statement: &Access) -> Result<(), Error> {
    ctx.begin().await?;
    match statement {
        Access::CreateRole(name, options) => {
            let rules = memberships::rules(ctx).await?;
            roles::create(ctx, rules, name, options).await
        }
        Access::AlterRole(role, options) => {
            let rules = memberships::rules(ctx).await?;
            roles::alter(ctx, rules, ctx.role(role)?, options)
        }
        Access::AlterGroup { group, add, members } => {
            let rules = memberships::rules(ctx).await?;
            memberships::alter_group(ctx, rules, group, members, *add)
        }
        Access::DropRoles { roles, if_exists } => {
            ctx.names().require_attribute("createrole", "drop role")?;
            let rules = memberships::rules(ctx).await?;
            for role in roles {
                match ctx.role(role) {
                    Ok(oid) => {
                        roles::remove(ctx, rules, oid)?;
                        kafka_resources::check_unused(ctx, oid).await?;
                        large_objects::check_unused(ctx, oid).await?
                    }
                    Err(missing) => ctx.skip_if(*if_exists, missing)?,
                }
            }
            Ok(())
        }
        Access::Setting(role, database, change) => {
            let role = role.as_ref().map_or(Ok(PUBLIC), |role| ctx.role(role))?;
            roles::set(
                ctx,
                role,
                database.as_deref().map_or(Ok(0), |name| crate::database::named(ctx, name))?,
                change,
            )
            .await
        }
        Access::Comment(role, text) => {
            let rules = memberships::rules(ctx).await?;
            roles::comment(ctx, rules, ctx.role(role)?, text.as_deref())
        }
        Access::Membership(grant) => {
            let rules = memberships::rules(ctx).await?;
            memberships::grant(ctx, rules, grant)
        }
        Access::Privileges(grant, objects) => grants::grant(ctx, grant, objects).await,
        Access::Reassign(from, to) => {
            for from in from {
                let (from, to) = (ctx.require_privileges_of(from)?, ctx.require_privileges_of(to)?);
                kafka_resources::disown(ctx, from, Some(to)).await?;
                grants::reassign(ctx, from, to)?;
                large_objects::disown(ctx, from, Some(to)).await?;
            }
            Ok(())
        }
        Access::DropOwned { roles, cascade } => {
            let roles =
                roles.iter().map(|role| ctx.require_privileges_of(role)).collect::<Result<Vec<_>, _>>()?;
            for role in &roles {
                memberships::revoke_granted_by(ctx, *role)?;
                policies::forget_role(ctx, *role).await?;
                kafka_resources::disown(ctx, *role, None).await?;
                large_objects::disown(ctx, *role, None).await?;
            }
            grants::drop_owned(ctx, &roles, *cascade).await
        }
    }
}

impl DdlContext<'_> {
    /// The oid of a role; 42704 if there is none.
    pub(crate) fn role(&self, role: &Role) -> Result<u32, Error> {
        self.settings.interrupt.check()?;
        let (root, [session, current]) = (self.root(), self.query.roles);
        let oid = match role {
            Role::Named(name) => root.roles.oid(name, self.query.alias.as_deref())?,
            Role::Current => current,
            Role::Session => session,
        };
        if is_recent(oid) {
            self.require_version(POSTGRES_18, "a predefined role of PostgreSQL 16 to 18")?;
        }
        root.roles
            .0
            .contains_key(&oid)
            .then_some(oid)
            .ok_or_else(|| permissions::denied("the role of this session was dropped"))
    }

    /// The oids of roles, where PUBLIC may stand for one.
    fn grantees(&self, roles: &[Role]) -> Result<Vec<u32>, Error> {
        roles
            .iter()
            .map(|role| {
                if matches!(role, Role::Named(name) if name == "public") {
                    Ok(PUBLIC)
                } else {
                    self.role(role)
                }
            })
            .collect()
    }
}

fn check_version(ctx: &DdlContext<'_>) -> Result<(), Error> {
    ctx.require_version(CATALOG, "a change of roles, privileges or their settings")
}
