//! Statements on roles, privileges and policies.

use crate::ast::{Expr, ObjectKind, ObjectRef, SettingChange, Unsupported};
use crate::name::Name;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Role {
    /// PUBLIC is the name `public`.
    Named(String),
    /// CURRENT_USER or CURRENT_ROLE.
    Current,
    Session,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Access {
    /// CREATE USER is CREATE ROLE with LOGIN.
    CreateRole(String, Vec<RoleOption>),
    AlterRole(Role, Vec<RoleOption>),
    /// ALTER GROUP with ADD USER or DROP USER.
    AlterGroup {
        group: Role,
        add: bool,
        members: Vec<Role>,
    },
    DropRoles {
        if_exists: bool,
        roles: Vec<Role>,
    },
    /// The default of a setting, for one role or all, in one database or all.
    Setting(Option<Role>, Option<String>, SettingChange),
    /// COMMENT ON ROLE.
    Comment(Role, Option<String>),
    Membership(Grant),
    Privileges(Grant, GrantObjects),
    Reassign(Vec<Role>, Role),
    DropOwned {
        roles: Vec<Role>,
        cascade: bool,
    },
}

impl Access {
    pub(super) fn tag(&self) -> &'static str {
        match self {
            Access::CreateRole(..) => "CREATE ROLE",
            Access::AlterRole(..) | Access::AlterGroup { .. } | Access::Setting(..) => "ALTER ROLE",
            Access::DropRoles { .. } => "DROP ROLE",
            Access::Comment(..) => "COMMENT",
            Access::Membership(grant) if grant.revoke => "REVOKE ROLE",
            Access::Membership(_) => "GRANT ROLE",
            Access::Privileges(_, GrantObjects::Future(..)) => "ALTER DEFAULT PRIVILEGES",
            Access::Privileges(grant, _) if grant.revoke => "REVOKE",
            Access::Privileges(..) => "GRANT",
            Access::Reassign(..) => "REASSIGN OWNED",
            Access::DropOwned { .. } => "DROP OWNED",
        }
    }
}

/// The attributes that a role has or lacks. Roles are stored with them in this order.
pub const ROLE_ATTRIBUTES: [&str; 7] =
    ["superuser", "inherit", "createrole", "createdb", "login", "replication", "bypassrls"];

/// What a role may do with some keys of etcd's API. Roles are stored with them in this order.
pub const KEY_ACCESS: [&str; 3] = ["read", "write", "readwrite"];

/// Some keys of etcd's API. The strings are those of `bytea`.
#[derive(Clone, PartialEq, Debug)]
pub enum EtcdKeys {
    Prefix(String),
    /// KEY, and with TO the first key behind them.
    Range(String, Option<String>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum RoleOption {
    /// One of [`ROLE_ATTRIBUTES`] by its position, or with false its opposite.
    Attribute(usize, bool),
    Connections(i32),
    Password(Option<String>),
    ValidUntil(String),
    /// IN ROLE.
    MemberOf(Vec<Role>),
    /// ROLE or USER, or with true ADMIN.
    Members(Vec<Role>, bool),
    SysId(u32),
    /// ETCD, with one of [`KEY_ACCESS`] by its position, or NONE.
    Etcd(Option<u8>, EtcdKeys),
    /// RENAME TO, which stands alone.
    Name(String),
}

/// The options of a membership that a statement names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MembershipOptions {
    pub admin: Option<bool>,
    pub inherit: Option<bool>,
    pub set: Option<bool>,
}

/// What GRANT and REVOKE have in common.
#[derive(Clone, PartialEq, Debug)]
pub struct Grant {
    pub revoke: bool,
    /// The GRANT OPTION of privileges.
    pub option: bool,
    /// The options of roles. The one that REVOKE .. OPTION FOR names is false.
    pub membership: MembershipOptions,
    /// Privileges or roles, each with its columns. ALL PRIVILEGES is `all`.
    pub what: Vec<(String, Vec<String>)>,
    pub grantees: Vec<Role>,
    pub by: Option<Role>,
    pub cascade: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub enum GrantObjects {
    Named(Vec<ObjectRef>),
    InSchemas(ObjectKind, Vec<String>),
    /// ALTER DEFAULT PRIVILEGES: what these roles will create, in these schemas if any are named.
    Future(ObjectKind, Vec<Role>, Vec<String>),
    Unsupported(Unsupported),
}

/// CREATE POLICY or ALTER POLICY.
#[derive(Clone, PartialEq, Debug)]
pub struct PolicyDefinition {
    pub is_new: bool,
    pub name: String,
    pub table: Name,
    pub restrictive: bool,
    pub command: PolicyCommand,
    pub roles: Vec<Role>,
    pub using: Option<Expr>,
    pub check: Option<Expr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}
