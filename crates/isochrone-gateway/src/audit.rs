//! Sends the events of sessions to the audit log.

use std::sync::Arc;

use crate::database::Database;

/// Takes an event and its fields.
pub type Audit = Arc<dyn Fn(&str, &[(&str, &str)]) + Send + Sync>;

impl Database {
    /// Where events go from now on. Once.
    pub fn set_audit(&self, audit: Audit) {
        let _second = self.audit.set(audit);
    }

    /// Logs an event of a session that acts as `role`.
    pub fn audit(&self, pid: i32, role: u32, event: &str, fields: &[(&str, &str)]) {
        let Some(audit) = self.audit.get() else { return };
        let session = self.session(pid).map(|session| session.entry());
        let (user, database) = session.map(|entry| (entry.user, entry.database)).unwrap_or_default();
        let role =
            self.catalog().current().roles.name(role, None).map_or_else(|| role.to_string(), str::to_owned);
        let who = [("session", &*pid.to_string()), ("user", &user), ("role", &role), ("database", &database)];
        audit(event, &[&who, fields].concat());
    }
}
