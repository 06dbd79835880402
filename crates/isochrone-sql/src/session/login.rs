//! What a server needs of the catalog to let somebody in. How they prove who they are is the protocol's business.

use isochrone_pgwire::backend::LoginRole;
use isochrone_pgwire::password::Verifier;
use isochrone_types::{Error, SqlState};

use super::{Database, Session};
use crate::catalog::grants::Kind;
use crate::catalog::roles::{MONITOR, NOBODY, Roles, SUPERUSER};

impl Database {
    /// By the current catalog; 57P03 when that cannot be had.
    pub async fn login_role(&self, user: &str) -> Result<LoginRole, Error> {
        tokio::select! {
            biased;
            settled = self.settle() => settled.map(|()| self.last_known_login_role(user)),
            () = self.timer().sleep(super::database::CONNECT_WAIT_MAX) => {
                Err(super::database::lost_contact(self))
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

impl Session {
    /// Its client has TLS: for `pg_stat_ssl` and the setting `ssl`.
    pub fn set_encrypted(&mut self) {
        self.activity.encrypted.store(true, std::sync::atomic::Ordering::Relaxed);
        self.settings.set_fixed("ssl", "on");
        self.settings_changed();
    }

    /// After a client has proved to be `role`: 28000 without LOGIN, 53300 past its CONNECTION LIMIT, 42501 without CONNECT.
    pub fn check_login(&mut self, role: u32) -> Result<(), Error> {
        let (catalog, user) = (self.snapshot(), self.activity.entry().user);
        // The name may have gone to another role, or to none, during the login.
        let Some(role) = catalog.roles.0.get(&role).filter(|r| r.oid == self.login && r.has("login")) else {
            return Err(Error::new(
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                format!("role \"{user}\" is not permitted to log in"),
            ));
        };
        let open = || self.db.sessions().iter().filter(|s| s.role == role.oid).count();
        if !role.has("superuser") && usize::try_from(role.connections).is_ok_and(|max| open() > max) {
            return Err(Error::new(
                SqlState::TOO_MANY_CONNECTIONS,
                format!("too many connections for role \"{user}\""),
            ));
        }
        if !catalog.allows(role.oid, catalog.database, Kind::Database, "c") {
            let message = format!("permission denied for database \"{}\"", self.database.name);
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        if self.settings.alias().is_some() {
            self.audit("unknown_user", &[]);
            tracing::warn!(
                ?user,
                session = self.pid,
                "a trusted client with an unknown name is logged in as root"
            );
            self.warn(
                SqlState::WARNING,
                &format!("role \"{user}\" does not exist; you are logged in as the superuser \"root\""),
            );
        }
        Ok(())
    }
}
