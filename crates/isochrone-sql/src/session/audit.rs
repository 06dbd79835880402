//! What sessions tell the audit log: a statement before it runs, and then if it fails.
//!
//! Neither the log nor other sessions see a statement's secrets ([`super::redact`]).

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_types::{Error, SqlState};

use super::Session;
use super::redact::redacted;

/// Of a statement in one event. The rest follows in further ones.
const PART_BYTES_MAX: usize = 8 << 10;

impl Session {
    pub(super) fn audit(&self, event: &str, fields: &[(&str, &str)]) {
        self.db.audit(self.pid, self.settings.role(), event, fields);
    }

    pub(super) fn audit_statement(&mut self, event: &str, text: &str) {
        if self.db.sessions().audit.get().is_some() {
            // All of it: padding must not hide what a statement does.
            let text = redacted(text);
            let (mut event, mut rest) = (event, &*text);
            while !rest.is_empty() {
                let (part, behind) = rest.split_at(rest.floor_char_boundary(PART_BYTES_MAX));
                self.audit(event, &[("statement", part)]);
                (event, rest) = ("continued", behind);
            }
            self.current.audited = true;
        }
    }

    /// A client's statement begins.
    pub(super) fn announce(&mut self, text: &Arc<str>) {
        match redacted(text) {
            Cow::Borrowed(_) => self.activity.begins(text),
            Cow::Owned(text) => self.activity.begins(&text.into()),
        }
        self.current.audited = false;
        if self.db.sessions().audit.get().is_some()
            && matches!(self.settings.get_opt("log_statement").as_deref(), Some("mod" | "all"))
        {
            self.audit_statement("statement", text);
        }
    }

    pub(super) fn audit_failure(&self, error: &Error) {
        if error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE {
            self.audit("denied", &[("reason", &error.message)]);
        } else if self.current.audited || self.shared.slots.changed.load(std::sync::atomic::Ordering::Relaxed)
        {
            self.audit("failed", &[("sqlstate", error.sqlstate.code())]);
        }
    }
}
