//! Sends the events of sessions to the audit log.

use crate::database::Database;

impl Database {
    /// Logs an event of a session that acts as `role`.
    pub fn audit(&self, pid: i32, role: u32, event: &str, fields: &[(&str, &str)]) {
        let Some(audit) = self.sessions().audit.get() else { return };
        let session = self.sessions().get(pid).map(|session| session.entry());
        let (user, database) = session.map(|entry| (entry.user, entry.database)).unwrap_or_default();
        let role =
            self.catalog().current().roles.name(role, None).map_or_else(|| role.to_string(), str::to_owned);
        let who = [("session", &*pid.to_string()), ("user", &user), ("role", &role), ("database", &database)];
        audit(event, &[&who, fields].concat());
    }
}
