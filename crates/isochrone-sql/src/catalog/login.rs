//! What a front end needs of the catalog to admit a client. The protocol checks the credentials.

use isochrone_pgwire::backend::LoginRole;
use isochrone_pgwire::password::Verifier;
use isochrone_types::Error;

use crate::catalog::database::Database;
use crate::catalog::roles::{MONITOR, NOBODY, Roles, SUPERUSER};

impl Database {
    /// By the current catalog; 57P03 when that cannot be had.
    pub async fn login_role(&self, user: &str) -> Result<LoginRole, Error> {
        tokio::select! {
            biased;
            settled = self.settle() => settled.map(|()| self.last_known_login_role(user)),
            () = self.timer().sleep(crate::catalog::database::CONNECT_WAIT_MAX) => {
                Err(crate::catalog::database::lost_contact(self))
            }
        }
    }

    /// By the catalog that this node saw last.
    pub fn last_known_login_role(&self, user: &str) -> LoginRole {
        let roles = self.catalog().current().roles.clone();
        match roles.at_login(user) {
            Ok(oid) => self.describe_login(&roles, oid, user),
            // It is refused only after authentication, so that strangers cannot probe for names.
            Err(_) => LoginRole {
                oid: NOBODY,
                has_password: self.describe_login(&roles, SUPERUSER, user).has_password,
                ..LoginRole::default()
            },
        }
    }

    /// Whether a role that has logged in is still a superuser or, for `monitoring`, a member of `pg_monitor`.
    /// Monitoring goes by the catalog that this node saw last.
    pub async fn still_permits(&self, role: u32, monitoring: bool) -> bool {
        if monitoring {
            return self.catalog().current().roles.has_privileges_of(role, MONITOR);
        }
        role == SUPERUSER || self.settle().await.is_ok() && self.catalog().current().roles.is_superuser(role)
    }

    fn describe_login(&self, roles: &Roles, oid: u32, user: &str) -> LoginRole {
        let role = &roles.0[&oid];
        let (exists, is_valid) = (role.name == user, role.valid_until.is_none_or(|until| until > self.now()));
        LoginRole {
            oid: role.oid,
            exists,
            has_password: role.verifier.is_some(),
            verifier: role.verifier.as_deref().filter(|_| exists && is_valid).and_then(Verifier::parse),
            can_login: role.has("login"),
            is_superuser: role.has("superuser"),
            is_monitor: roles.has_privileges_of(role.oid, MONITOR),
        }
    }
}
