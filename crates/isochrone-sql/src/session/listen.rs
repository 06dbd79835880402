//! LISTEN, UNLISTEN and NOTIFY in a session. They take effect at COMMIT; [`crate::notify`] has the queue and its invariants.
//!
//! Failure: 22023 for a name or payload out of bounds, 54000 past [`PENDING_BYTES_MAX`] or [`NAMED_MAX`] channels, 55000
//! before an upgrade is finished.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Timestamp, version};
use isochrone_kv::{BoxFuture, TxnOptions};
use isochrone_pgwire::face::{Notification, TxnStatus};
use isochrone_types::{Error, SqlState};

use super::{Database, NAMED_MAX, Session};
use crate::notify;

const CHANNEL_BYTES_MAX: usize = 63;
const PAYLOAD_BYTES_MAX: usize = 7_999;
/// Memory that the notifications of one transaction may take.
const PENDING_BYTES_MAX: usize = 32 << 20;

enum Change {
    Listen(String),
    Unlisten(Option<String>),
}

/// A session's channels, and what its transaction will do at COMMIT.
#[derive(Default)]
pub(crate) struct Channels {
    pub listening: BTreeSet<String>,
    changes: Vec<Change>,
    pending: Vec<Arc<Notification>>,
    /// The same: a transaction sends equal notifications once.
    distinct: BTreeSet<Arc<Notification>>,
    memory: Option<Account>,
}

/// A savepoint of [`Channels`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark(usize, usize);

fn check_version(db: &Database) -> Result<(), Error> {
    if db.store().has_version(version::CATALOG) {
        return Ok(());
    }
    Err(Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "NOTIFY has to wait until the upgrade of the cluster is finished",
    )
    .with_hint("Once all nodes run the new release: isochrone upgrade finish."))
}

impl Channels {
    /// NOTIFY and `pg_notify`.
    pub fn notify(&mut self, db: &Database, pid: i32, channel: &str, payload: &str) -> Result<(), Error> {
        check_version(db)?;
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
        memory.grow(notify::weight(&new))?;
        self.distinct.insert(new.clone());
        self.pending.push(new);
        Ok(())
    }

    fn change(&mut self, change: Change) -> Result<(), Error> {
        let channels = if matches!(change, Change::Listen(_)) { self.listening.len() } else { 0 };
        if channels + self.changes.len() >= NAMED_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many channels"));
        }
        self.changes.push(change);
        Ok(())
    }

    pub fn is_pending(&self) -> bool {
        !self.changes.is_empty() || !self.pending.is_empty()
    }

    pub fn mark(&self) -> Mark {
        Mark(self.changes.len(), self.pending.len())
    }

    pub fn rollback_to(&mut self, Mark(changes, pending): Mark) {
        self.changes.truncate(changes);
        for undone in self.pending.drain(pending.min(self.pending.len())..) {
            self.distinct.remove(&undone);
            self.memory.iter_mut().for_each(|memory| memory.shrink(notify::weight(&undone)));
        }
    }

    pub fn rollback(&mut self) {
        *self = Channels { listening: std::mem::take(&mut self.listening), ..Channels::default() };
    }

    fn after_commit(&self) -> BTreeSet<String> {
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

impl Session {
    pub(super) fn listen(&mut self, channel: &str) -> Result<(), Error> {
        self.transaction();
        self.shared.objects.channels().change(Change::Listen(channel.to_string()))
    }

    pub(super) fn unlisten(&mut self, channel: Option<&str>) -> Result<(), Error> {
        if self.listener.is_none() && !self.shared.objects.channels().is_pending() {
            return Ok(());
        }
        self.transaction();
        self.shared.objects.channels().change(Change::Unlisten(channel.map(str::to_string)))
    }

    pub(super) fn notify(&mut self, channel: &str, payload: &str) -> Result<(), Error> {
        self.transaction();
        self.shared.objects.channels().notify(&self.db, self.pid, channel, payload)
    }

    /// Before COMMIT: listens to both the old and the new channels, and writes the notifications.
    pub(super) async fn prepare_channels(&mut self) -> Result<(), Error> {
        let (db, shared) = (self.db.clone(), self.shared.clone());
        if shared.objects.channels().changes.iter().any(|c| matches!(c, Change::Listen(_))) {
            let listener = self.listener.get_or_insert_with(|| {
                db.notifier.listener(self.pid, self.database.oid, self.activity.account())
            });
            db.notifier.catch_up(db.store().now()).await?;
            let channels = shared.objects.channels();
            listener.set_channels(&channels.after_commit() | &channels.listening);
        }
        let (channels, database) = (shared.objects.channels(), self.database.oid);
        let txn = self.transaction();
        if !channels.pending.is_empty() {
            // A read-only transaction may notify. It has nothing to commit, so one that can write takes its place.
            if txn.read_only && txn.kv.buffered_bytes() == 0 {
                std::mem::replace(&mut txn.kv, db.store().begin(TxnOptions::default())).rollback();
            }
            txn.notify_deadline =
                notify::enqueue(&mut *txn.kv, db.store().now(), database, shared.pid, &channels.pending)?;
        }
        Ok(())
    }

    /// After COMMIT. The listeners of this gateway have the notifications before the sender is answered.
    pub(super) async fn commit_channels(&mut self, at: Option<Timestamp>) {
        let notified = {
            let mut channels = self.shared.objects.channels();
            channels.listening = channels.after_commit();
            !channels.pending.is_empty()
        };
        self.rollback_channels();
        if let Some(at) = at.filter(|_| notified) {
            self.db.notifier.committed(at);
            let _delivered_later = self.cancel.guard_always(self.db.notifier.catch_up(at)).await;
        }
    }

    /// Forgets what waits for COMMIT.
    pub(super) fn rollback_channels(&mut self) {
        let mut channels = self.shared.objects.channels();
        if channels.listening.is_empty() {
            self.listener = None;
        } else if let Some(listener) = self.listener.as_ref().filter(|_| !channels.changes.is_empty()) {
            listener.set_channels(channels.listening.clone());
        }
        channels.rollback();
    }

    fn idle_listener(&self) -> Option<&notify::Listener> {
        self.listener.as_ref().filter(|_| self.status == TxnStatus::Idle && self.txn.is_none())
    }

    /// The oldest notification that waits; none inside a transaction. An error: some were lost, and the session must end.
    pub fn take_notification(&mut self) -> Result<Option<Arc<Notification>>, Error> {
        self.idle_listener().map_or(Ok(None), notify::Listener::take)
    }

    /// Resolves when [`Session::take_notification`] may have something; `None` while it cannot.
    pub fn notified(&self) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(self.idle_listener()?.filled()))
    }
}
