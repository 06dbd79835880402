//! The checks that a session makes after its client has authenticated.

use isochrone_catalog::grants::Kind;
use isochrone_types::{Error, SqlState};

use super::Session;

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
        let open = || self.db.sessions().list().iter().filter(|s| s.role == role.oid).count();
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
