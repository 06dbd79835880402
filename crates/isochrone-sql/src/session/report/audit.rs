//! What sessions tell the audit log: a statement before it runs, and then if it fails.
//!
//! Neither the log nor other sessions see a statement's secrets ([`crate::session::report::redact`]).

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_catalog::settings::Settings;
use isochrone_types::{Error, SqlState};

use super::Reporter;
use super::redact::redacted;

/// Of a statement in one event. The rest follows in further ones.
const PART_BYTES_MAX: usize = 8 << 10;

impl Reporter {
    pub fn audit(&self, settings: &Settings, event: &str, fields: &[(&str, &str)]) {
        self.ctx.db.audit(self.ctx.pid, settings.role(), event, fields);
    }

    pub fn audit_statement(&mut self, settings: &Settings, event: &str, text: &str) {
        if self.ctx.db.sessions().audit.get().is_some() {
            // All of it: padding must not hide what a statement does.
            let text = redacted(text);
            let (mut event, mut rest) = (event, &*text);
            while !rest.is_empty() {
                let (part, behind) = rest.split_at(rest.floor_char_boundary(PART_BYTES_MAX));
                self.audit(settings, event, &[("statement", part)]);
                (event, rest) = ("continued", behind);
            }
            self.observed.is_audited = true;
        }
    }

    /// A client's statement begins.
    pub fn announce(&mut self, settings: &Settings, text: &Arc<str>) {
        match redacted(text) {
            Cow::Borrowed(_) => self.ctx.activity.begins(text),
            Cow::Owned(text) => self.ctx.activity.begins(&text.into()),
        }
        self.observed.is_audited = false;
        if self.ctx.db.sessions().audit.get().is_some()
            && matches!(settings.get_opt("log_statement").as_deref(), Some("mod" | "all"))
        {
            self.audit_statement(settings, "statement", text);
        }
    }

    pub fn audit_failure(&self, settings: &Settings, error: &Error) {
        if error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE {
            self.audit(settings, "denied", &[("reason", &error.message)]);
        } else if self.observed.is_audited
            || self.ctx.shared.slots.changed.load(std::sync::atomic::Ordering::Relaxed)
        {
            self.audit(settings, "failed", &[("sqlstate", error.sqlstate.code())]);
        }
    }
}
