//! A session's channels, and the notifications that its transaction sends at COMMIT.
//!
//! Failure: 22023 for a name or payload out of bounds, 54000 past [`PENDING_BYTES_MAX`] or [`NAMED_MAX`]
//! channels, and 55000 before an upgrade is finished.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::version;
use isochrone_types::output::Notification;
use isochrone_types::{Error, SqlState, upgrade};

use crate::host::Host;
use crate::session_state::NAMED_MAX;

const CHANNEL_BYTES_MAX: usize = 63;

const PAYLOAD_BYTES_MAX: usize = 7_999;

/// Memory that the notifications of one transaction may take.
const PENDING_BYTES_MAX: usize = 32 << 20;

/// A change of the session's channels.
pub enum Change {
    /// LISTEN.
    Listen(String),
    /// UNLISTEN; `None` stands for all channels.
    Unlisten(Option<String>),
}

/// A session's channels, and what its transaction will do at COMMIT.
#[derive(Default)]
pub struct Channels {
    /// The channels as the last commit left them.
    pub listening: BTreeSet<String>,
    /// The transaction's LISTEN and UNLISTEN statements, in order.
    pub changes: Vec<Change>,
    /// The transaction's notifications, in order.
    pub pending: Vec<Arc<Notification>>,
    /// The same: a transaction sends equal notifications once.
    distinct: BTreeSet<Arc<Notification>>,
    memory: Option<Account>,
}

/// A savepoint of [`Channels`].
#[derive(Clone, Copy, Default)]
pub struct Mark(usize, usize);

/// About what a notification takes in memory.
pub fn weight(n: &Notification) -> usize {
    128 + n.channel.len() + n.payload.len()
}

impl Channels {
    /// NOTIFY and `pg_notify`.
    pub fn notify(&mut self, db: &dyn Host, pid: i32, channel: &str, payload: &str) -> Result<(), Error> {
        upgrade::require(&**db.store(), version::CATALOG, "NOTIFY")?;
        if channel.is_empty() {
            return Err(Error::invalid_parameter("channel name cannot be empty"));
        }
        if channel.len() > CHANNEL_BYTES_MAX {
            return Err(Error::invalid_parameter("channel name too long"));
        }
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(Error::invalid_parameter("payload string too long"));
        }
        let new = Arc::new(Notification { pid, channel: channel.to_string(), payload: payload.to_string() });
        if self.distinct.contains(&new) {
            return Ok(());
        }
        let memory = self.memory.get_or_insert_with(|| db.env().memory.account());
        if memory.held() >= PENDING_BYTES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "too many notifications in one transaction",
            ));
        }
        memory.grow(weight(&new))?;
        self.distinct.insert(new.clone());
        self.pending.push(new);
        Ok(())
    }

    /// Queues a change for COMMIT.
    pub fn change(&mut self, change: Change) -> Result<(), Error> {
        let channels = if matches!(change, Change::Listen(_)) { self.listening.len() } else { 0 };
        if channels + self.changes.len() >= NAMED_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many channels"));
        }
        self.changes.push(change);
        Ok(())
    }

    /// Whether anything waits for COMMIT.
    pub fn is_pending(&self) -> bool {
        !self.changes.is_empty() || !self.pending.is_empty()
    }

    /// Marks a savepoint.
    pub fn mark(&self) -> Mark {
        Mark(self.changes.len(), self.pending.len())
    }

    /// Forgets what was queued after a savepoint.
    pub fn rollback_to(&mut self, Mark(changes, pending): Mark) {
        self.changes.truncate(changes);
        for undone in self.pending.drain(pending.min(self.pending.len())..) {
            self.distinct.remove(&undone);
            self.memory.iter_mut().for_each(|memory| memory.shrink(weight(&undone)));
        }
    }

    /// Forgets all that waits for COMMIT.
    pub fn rollback(&mut self) {
        *self = Channels { listening: std::mem::take(&mut self.listening), ..Channels::default() };
    }

    /// The channels that the session will listen on after COMMIT.
    pub fn after_commit(&self) -> BTreeSet<String> {
        let mut channels = self.listening.clone();
        for change in &self.changes {
            match change {
                Change::Listen(channel) => _ = channels.insert(channel.clone()),
                Change::Unlisten(Some(channel)) => _ = channels.remove(channel),
                Change::Unlisten(None) => channels.clear(),
            }
        }
        channels
    }
}
