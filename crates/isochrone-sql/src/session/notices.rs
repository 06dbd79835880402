//! The bounded queue of notices that wait for the client.

use isochrone_catalog::settings::Settings;
use isochrone_pgwire::face::Notice;
use isochrone_types::{Error, SqlState};

/// The server's own notices are dropped once so many wait.
const NOTICES_MAX: usize = 1_000;
/// Bytes of waiting notices from RAISE; later ones are dropped, with a warning.
const NOTICE_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Notices {
    queue: Vec<Notice>,
    /// The size of those that routines have raised.
    raised_bytes: usize,
}

impl Notices {
    /// Queues a notice of the server's own.
    pub fn push(&mut self, notice: Notice) {
        if self.queue.len() < NOTICES_MAX {
            self.queue.push(notice);
        }
    }

    /// RAISE below the level of an error.
    pub fn raise(&mut self, severity: &'static str, fields: Error) {
        if self.queue.is_empty() {
            self.raised_bytes = 0;
        }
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
    pub fn mark(&self) -> usize {
        self.queue.len()
    }

    /// Forgets the notices of an attempt that is retried.
    pub fn rollback_to(&mut self, mark: usize) {
        self.queue.truncate(mark);
    }

    /// Empties the queue, and returns what `client_min_messages` lets through.
    pub fn take(&mut self, settings: &Settings) -> Vec<Notice> {
        // Lower levels come only from RAISE, which was judged under its routine's settings.
        self.queue.retain(|n| !matches!(n.severity, "NOTICE" | "WARNING") || settings.sends(n.severity));
        self.raised_bytes = 0;
        std::mem::take(&mut self.queue)
    }
}
