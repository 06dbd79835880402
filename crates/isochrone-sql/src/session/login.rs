//! The checks and the first settings of a session whose client has authenticated.

use isochrone_catalog::grants::Kind;
use isochrone_catalog::settings::{READ_TIMESTAMP, Settings};
use isochrone_types::{Error, SqlState};

use super::Session;

impl Session {
    /// Its client has TLS: for `pg_stat_ssl` and the setting `ssl`.
    pub fn set_encrypted(&mut self) {
        self.ctx.activity.encrypted.store(true, std::sync::atomic::Ordering::Relaxed);
        self.settings.set_fixed("ssl", "on");
        self.settings.changed(&self.txn);
    }

    /// After a client has proved to be `role`: 28000 without LOGIN, 53300 past its CONNECTION LIMIT, 42501 without CONNECT.
    pub fn check_login(&mut self, role: u32) -> Result<(), Error> {
        let (catalog, user) = (self.txn.catalog(), self.ctx.activity.entry().user);
        // The name may have gone to another role, or to none, during the login.
        let Some(role) = catalog.roles.0.get(&role).filter(|r| r.oid == self.ctx.login && r.has("login"))
        else {
            return Err(Error::new(
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                format!("role \"{user}\" is not permitted to log in"),
            ));
        };
        let open = || self.ctx.db.sessions().list().iter().filter(|s| s.role == role.oid).count();
        if !role.has("superuser") && usize::try_from(role.connections).is_ok_and(|max| open() > max) {
            return Err(Error::new(
                SqlState::TOO_MANY_CONNECTIONS,
                format!("too many connections for role \"{user}\""),
            ));
        }
        self.check_connect(role.oid)?;
        if self.settings.alias().is_some() {
            self.reporter.audit(&self.settings, "unknown_user", &[]);
            tracing::warn!(
                ?user,
                session = self.ctx.pid,
                "a trusted client with an unknown name is logged in as root"
            );
            self.warn(
                SqlState::WARNING,
                &format!("role \"{user}\" does not exist; you are logged in as the superuser \"root\""),
            );
        }
        Ok(())
    }

    /// 42501 unless the role has CONNECT on the session's database.
    pub(crate) fn check_connect(&mut self, role: u32) -> Result<(), Error> {
        let catalog = self.txn.catalog();
        if catalog.allows(role, catalog.database, Kind::Database, "c") {
            return Ok(());
        }
        let message = format!("permission denied for database \"{}\"", self.ctx.database.name);
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
    }

    /// A setting of the start-up packet. What PostgreSQL may know and this server does not do is a warning: it keeps nobody out.
    ///
    /// # Errors
    /// The value means nothing, or text would be read and written wrongly without it (`client_encoding`).
    pub fn set_at_login(&mut self, name: &str, value: &str) -> Result<(), Error> {
        self.names().require_setting(name)?;
        let Err(error) = self.set_initial(name, value) else { return Ok(()) };
        let changes_meaning = matches!(
            Settings::canonical_name(name),
            Some("array_nulls" | "standard_conforming_strings" | "transform_null_equals")
        );
        if changes_meaning
            || ![SqlState::FEATURE_NOT_SUPPORTED, SqlState::UNDEFINED_OBJECT].contains(&error.sqlstate)
        {
            return Err(error);
        }
        let used = self.settings.get_opt(name).map(|v| format!("; it stays \"{v}\"")).unwrap_or_default();
        let text = format!("the startup option {name}={value} has no effect: {}{used}", error.message);
        self.warn(error.sqlstate, &text);
        Ok(())
    }

    /// A default of the session: RESET goes back to it.
    pub fn set_initial(&mut self, name: &str, value: &str) -> Result<(), Error> {
        self.set_initial_from("client", name, value)
    }

    pub(crate) fn set_initial_from(
        &mut self,
        source: &'static str,
        name: &str,
        value: &str,
    ) -> Result<(), Error> {
        self.settings.admit_role(&self.txn.catalog().roles, name, Some(value))?;
        self.settings.set_initial(name, value)?;
        if Settings::canonical_name(name) == Some(READ_TIMESTAMP) {
            self.txn.always_read_at(value)?;
        }
        self.settings.set_source(name, source);
        self.settings.changed(&self.txn);
        Ok(())
    }
}
