//! LISTEN, UNLISTEN and NOTIFY in a session. They take effect at COMMIT; [`isochrone_gateway::notify`] has the queue and its invariants.

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::channels::Change;
use isochrone_gateway::notify;
use isochrone_kv::{BoxFuture, TxnOptions};
use isochrone_pgwire::face::TxnStatus;
use isochrone_types::Error;
use isochrone_types::output::Notification;

use super::Session;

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
        self.shared.objects.channels().notify(&*self.db, self.pid, channel, payload)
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
        self.listener.as_ref().filter(|_| self.block.status == TxnStatus::Idle && self.txn.is_none())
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
