//! What sessions tell the audit log: a statement before it runs, and then if it fails.
//!
//! Neither the log nor other sessions see the strings of a statement that may hold a password.

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_types::{Error, SqlState};

use super::{Database, Session, script};

/// Of a statement in one event. The rest follows in further ones.
const PART_BYTES_MAX: usize = 8 << 10;

/// Takes an event and its fields.
pub type Audit = Arc<dyn Fn(&str, &[(&str, &str)]) + Send + Sync>;

/// The text, without its strings if it is no query and has one of the words that come with secrets.
fn redacted(text: &str) -> Cow<'_, str> {
    let has =
        |word: &str| text.as_bytes().windows(word.len()).any(|w| w.eq_ignore_ascii_case(word.as_bytes()));
    if script::is_query(text) || !["password", "passphrase", "s3:", "subscription"].into_iter().any(has) {
        return text.into();
    }
    let shown = script::tokens(text).map(|token| match token {
        [b'\'' | b'$', _, ..] | [_, b'\'', ..] => "'***'".into(),
        _ => String::from_utf8_lossy(token),
    });
    shown.collect::<String>().into()
}

impl Database {
    /// Where events go from now on. Once.
    pub fn set_audit(&self, audit: Audit) {
        let _second = self.audit.set(audit);
    }
}

impl Session {
    fn audit(&self, event: &str, fields: &[(&str, &str)]) {
        let Some(audit) = self.db.audit.get() else { return };
        let (pid, user) = (self.pid.to_string(), self.activity.entry().user);
        let who = [
            ("session", &*pid),
            ("user", &user),
            ("role", &self.info.current_user),
            ("database", &self.database.name),
        ];
        audit(event, &[&who, fields].concat());
    }

    pub(super) fn audit_statement(&mut self, event: &str, text: &str) {
        if self.db.audit.get().is_some() {
            // All of it: padding must not hide what a statement does.
            let text = redacted(text);
            let (mut event, mut rest) = (event, &*text);
            while !rest.is_empty() {
                let (part, behind) = rest.split_at(rest.floor_char_boundary(PART_BYTES_MAX));
                self.audit(event, &[("statement", part)]);
                (event, rest) = ("continued", behind);
            }
            self.audited = true;
        }
    }

    /// A client's statement begins.
    pub(super) fn announce(&mut self, text: &Arc<str>) {
        match redacted(text) {
            Cow::Borrowed(_) => self.activity.begins(text),
            Cow::Owned(text) => self.activity.begins(&text.into()),
        }
        self.audited = false;
        if self.db.audit.get().is_some()
            && matches!(self.settings.get_opt("log_statement").as_deref(), Some("mod" | "all"))
        {
            self.audit_statement("statement", text);
        }
    }

    pub(super) fn audit_failure(&self, error: &Error) {
        if error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE {
            self.audit("denied", &[("reason", &error.message)]);
        } else if self.audited {
            self.audit("failed", &[("sqlstate", error.sqlstate.code())]);
        }
    }
}
