//! Statements on roles, owners and privileges. `checks` says who may run them, and other DDL.
//!
//! Invariant
//!   AC1  Grants name only objects, columns and roles that are there: [`settle`] follows every DDL statement, and a role that
//!        they name cannot be dropped (2BP01).

mod checks;
mod grants;
pub mod policies;
mod roles;

use isochrone_catalog::defaults::Change;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::permissions;
use isochrone_catalog::roles::PUBLIC;
use isochrone_kv::BoxFuture;
use isochrone_syntax::name::Name;
use isochrone_types::Error;

use crate::{DdlContext, schema};

pub use checks::Need;
pub use grants::settle;
pub(crate) use grants::{first_owner, owner_to};
pub use roles::{forget_database, put as put_role};

/// A role as a statement names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Role {
    /// By its name.
    Named(String),
    /// CURRENT_USER, CURRENT_ROLE.
    Current,
    /// SESSION_USER.
    Session,
}

impl Role {
    /// What an identifier means.
    pub fn of(ident: &sqlparser::ast::Ident) -> Role {
        match (isochrone_syntax::fold(ident).as_str(), ident.quote_style) {
            ("current_user" | "current_role", None) => Role::Current,
            ("session_user", None) => Role::Session,
            (name, _) => Role::Named(name.to_owned()),
        }
    }
}

/// An option of CREATE ROLE or ALTER ROLE.
#[derive(Clone, Debug)]
pub enum RoleOption {
    /// One of [`isochrone_catalog::roles::ATTRIBUTES`] by its position, or its opposite.
    Attribute(usize, bool),
    /// CONNECTION LIMIT.
    Connections(i32),
    /// PASSWORD.
    Password(Option<String>),
    /// VALID UNTIL.
    ValidUntil(String),
    /// IN ROLE.
    MemberOf(Vec<Role>),
    /// ROLE, or ADMIN if true.
    Members(Vec<Role>, bool),
    /// RENAME TO.
    Name(String),
}

/// What GRANT and REVOKE have in common.
#[derive(Clone, Debug)]
pub struct Grant {
    /// REVOKE.
    pub revoke: bool,
    /// WITH GRANT OPTION or GRANT OPTION FOR; for roles, the ADMIN OPTION.
    pub option: bool,
    /// Privileges or roles in lower case, each with its columns.
    pub what: Vec<(String, Vec<String>)>,
    /// To or from whom.
    pub grantees: Vec<Role>,
    /// GRANTED BY.
    pub by: Option<Role>,
    /// CASCADE.
    pub cascade: bool,
}

/// An object, by the word for its kind, its name, and for a routine the text of its signature.
#[derive(Clone, Debug)]
pub struct Target(pub &'static str, pub Name, pub String);

/// What privileges are given on.
#[derive(Clone, Debug)]
pub enum Objects {
    /// These.
    Named(Vec<Target>),
    /// ALL .. IN SCHEMA, by the word for their kind.
    InSchemas(&'static str, Vec<String>),
    /// Those that these roles will make, in these schemas if any are named.
    Future(Kind, Vec<Role>, Vec<String>),
}

/// See [`AccessStatement`].
#[derive(Clone, Debug)]
pub enum Access {
    /// CREATE ROLE.
    CreateRole(String, Vec<RoleOption>),
    /// ALTER ROLE.
    AlterRole(Role, Vec<RoleOption>),
    /// DROP ROLE; true: IF EXISTS.
    DropRoles(Vec<Role>, bool),
    /// A default of a setting, for one role or all, in one database or all.
    Setting(Option<Role>, Option<String>, Change),
    /// GRANT and REVOKE of roles.
    Membership(Grant),
    /// GRANT and REVOKE of privileges.
    Privileges(Grant, Objects),
    /// OWNER TO; true: IF EXISTS.
    Owner(Target, Role, bool),
    /// CREATE, ALTER and DROP POLICY.
    Policy(policies::PolicyStatement),
    /// REASSIGN OWNED.
    Reassign(Vec<Role>, Role),
    /// DROP OWNED; true: CASCADE.
    DropOwned(Vec<Role>, bool),
}

/// A statement of this module.
#[derive(Clone, Debug)]
pub struct AccessStatement {
    /// Its command tag.
    pub tag: String,
    /// What it does.
    pub access: Access,
}

/// Runs it.
pub fn run<'a>(
    ctx: &'a mut DdlContext<'_>,
    statement: &'a AccessStatement,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        ctx.begin().await?;
        match &statement.access {
            Access::CreateRole(name, options) => roles::create(ctx, name, options).await,
            Access::AlterRole(role, options) => roles::alter(ctx, ctx.role(role)?, options),
            Access::DropRoles(roles, if_exists) => {
                ctx.names().require_attribute("createrole", "drop role")?;
                roles.iter().try_for_each(|role| match ctx.role(role) {
                    Ok(oid) => roles::remove(ctx, oid),
                    Err(missing) => ctx.skip_if(*if_exists, missing),
                })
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
            Access::Policy(statement) => policies::run(ctx, statement).await,
            Access::Membership(grant) => roles::grant(ctx, grant),
            Access::Privileges(grant, objects) => grants::grant(ctx, grant, objects).await,
            Access::Owner(target, role, if_exists) => match grants::resolve(ctx, target) {
                Ok((oid, kind)) => owner_to(ctx, oid, kind, role),
                Err(missing) => ctx.skip_if(*if_exists, missing),
            },
            Access::Reassign(from, to) => from.iter().try_for_each(|from| {
                grants::reassign(ctx, ctx.require_privileges_of(from)?, ctx.require_privileges_of(to)?)
            }),
            Access::DropOwned(roles, cascade) => {
                let roles = roles
                    .iter()
                    .map(|role| ctx.require_privileges_of(role))
                    .collect::<Result<Vec<_>, _>>()?;
                for role in &roles {
                    policies::forget_role(ctx, *role).await?;
                }
                grants::drop_owned(ctx, &roles, *cascade).await
            }
        }
    })
}

impl DdlContext<'_> {
    /// The oid of a role; 42704 if there is none.
    pub(crate) fn role(&self, role: &Role) -> Result<u32, Error> {
        self.settings.interrupt.check()?;
        let (root, [session, current]) = (self.root(), self.query.roles);
        let oid = match role {
            Role::Named(name) => return root.roles.oid(name, self.query.alias.as_deref()),
            Role::Current => current,
            Role::Session => session,
        };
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
    schema::check_version(ctx, "a change of roles, privileges or their settings")
}
