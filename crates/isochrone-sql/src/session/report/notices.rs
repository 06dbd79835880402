//! The bounded queue of notices that wait for the client.

use isochrone_catalog::settings::Settings;
use isochrone_types::output::Notice;
use isochrone_types::{Error, SqlState};

/// The server's own notices are dropped once so many wait.
const NOTICES_MAX: usize = 1_000;
/// Bytes of waiting notices from RAISE; later ones are dropped, with a warning.
const NOTICE_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Notices {
    queue: Vec<Notice>,
    /// The size of those that routines have raised.
    raised_bytes: usize,
}

/// The state of the queue before an attempt.
#[derive(Clone, Copy)]
pub(crate) struct NoticeMark {
    length: usize,
    raised_bytes: usize,
}

impl Notices {
    /// Queues a notice of the server's own.
    pub fn push(&mut self, notice: Notice) {
        if self.queue.len() < NOTICES_MAX {
            self.queue.push(notice);
        }
    }

    /// Queues the one notice that sums up a statement, however many came before it.
    pub fn push_summary(&mut self, message: String) {
        self.queue.push(Notice::new("NOTICE", "00000", message));
    }

    /// RAISE below the level of an error.
    pub fn raise(&mut self, severity: &'static str, fields: Error) {
        if self.raised_bytes > NOTICE_BYTES_MAX {
            return;
        }
        self.raised_bytes += fields.bytes() + fields.message.len();
        self.queue.push(match self.raised_bytes > NOTICE_BYTES_MAX {
            true => Notice::new(
                "WARNING",
                SqlState::WARNING.code(),
                "further notices of this statement are dropped".to_owned(),
            ),
            false => Notice {
                severity,
                sqlstate: fields.sqlstate.code(),
                message: fields.message.clone(),
                fields: Some(fields),
            },
        });
    }

    /// A mark for [`Notices::rollback_to`].
    pub fn mark(&self) -> NoticeMark {
        NoticeMark { length: self.queue.len(), raised_bytes: self.raised_bytes }
    }

    /// Forgets the notices of an attempt that is retried.
    pub fn rollback_to(&mut self, mark: NoticeMark) {
        self.queue.truncate(mark.length);
        self.raised_bytes = mark.raised_bytes;
    }

    /// Empties the queue, and returns what `client_min_messages` lets through.
    pub fn take(&mut self, settings: &Settings) -> Vec<Notice> {
        // Lower levels come only from RAISE, which was judged under its routine's settings.
        self.queue.retain(|n| !matches!(n.severity, "NOTICE" | "WARNING") || settings.sends(n.severity));
        self.raised_bytes = 0;
        std::mem::take(&mut self.queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raise(notices: &mut Notices, text: &str) {
        notices.raise("NOTICE", Error::new(SqlState::WARNING, text));
    }

    fn overflow(notices: &mut Notices) {
        for _ in 0..9 {
            raise(notices, &"x".repeat(NOTICE_BYTES_MAX / 8));
        }
        assert!(notices.raised_bytes > NOTICE_BYTES_MAX);
    }

    fn take(notices: &mut Notices) -> Vec<String> {
        notices.take(&Settings::default()).into_iter().map(|notice| notice.message).collect()
    }

    #[test]
    fn an_overflow_ends_when_the_notices_are_sent() {
        let notices = &mut Notices::default();
        overflow(notices);
        raise(notices, "dropped");
        assert_eq!(take(notices).last().unwrap(), "further notices of this statement are dropped");
        notices.push(Notice::new("WARNING", SqlState::WARNING.code(), "own".into()));
        raise(notices, "raised");
        assert_eq!(take(notices), ["own", "raised"]);
    }

    #[test]
    fn a_retry_is_not_charged_for_the_attempt_before_it() {
        let notices = &mut Notices::default();
        raise(notices, "before");
        let mark = notices.mark();
        overflow(notices);
        notices.rollback_to(mark);
        raise(notices, "retry");
        assert_eq!(take(notices), ["before", "retry"]);
    }
}
