//! Who calls, and what they may do. The server answers that from the cluster's roles.

use isochrone_kv::BoxFuture;

use crate::error::{Error, Result};
use crate::grants::Grants;
use crate::messages::{AuthenticateRequest, Permission};

/// A call of etcd's service Auth, other than a login.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the call of that name")]
pub enum AuthCall {
    Enable(bool),
    Status,
    UserAdd {
        user: String,
        password: Option<String>,
    },
    UserGet(String),
    UserList,
    UserDelete(String),
    UserChangePassword {
        user: String,
        password: String,
    },
    UserGrantRole {
        user: String,
        role: String,
    },
    UserRevokeRole {
        user: String,
        role: String,
    },
    RoleAdd(String),
    RoleGet(String),
    RoleList,
    RoleDelete(String),
    RoleGrantPermission(String, Permission),
    /// The type of the permission is not looked at.
    RoleRevokePermission(String, Permission),
}

/// What such a call has found. Each fills in its own part.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct AuthAnswer {
    /// A caller must log in.
    pub is_enabled: bool,
    /// Of users or roles.
    pub names: Vec<String>,
    /// Of a role.
    pub permissions: Vec<Permission>,
}

/// The client of one call.
pub trait Client: Send + Sync {
    /// Checks that the call may be looked at, whoever makes it. Few calls need no grants, such as the login.
    fn admit(&self, needs_grants: bool) -> Result<()>;
    /// Checks that it has logged in. A node without a majority goes by the roles that it saw last.
    fn require_login(&self) -> BoxFuture<'_, Result<()>>;
    /// What it may do now. A stream asks again and again.
    fn grants(&self) -> BoxFuture<'_, Result<Grants>>;
    /// Checks a password, and returns a token that every node takes.
    fn authenticate(&self, login: AuthenticateRequest) -> BoxFuture<'_, Result<String>>;
    /// Reads or changes users and roles, if it may.
    fn administer(&self, call: AuthCall) -> BoxFuture<'_, Result<AuthAnswer>>;
    /// Its call was refused for who it is.
    fn was_refused(&self, method: &str, error: &Error);
    /// Does its connection have TLS?
    fn is_encrypted(&self) -> bool;
}
