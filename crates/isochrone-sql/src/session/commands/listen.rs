//! LISTEN, UNLISTEN and NOTIFY in a session. They take effect at COMMIT; [`isochrone_gateway::notify`] has
//! the queue and its invariants.

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::channels::Change;
use isochrone_gateway::notify;
use isochrone_kv::{BoxFuture, TxnOptions};
use isochrone_types::Error;
use isochrone_types::output::Notification;

use crate::session::Session;
use crate::session::context::SessionContext;
use crate::session::transaction::{ActiveTxn, Transaction};

/// The session's end of the queue.
pub(crate) struct Notifications {
    ctx: Arc<SessionContext>,
    /// While it listens on any channel.
    listener: Option<notify::Listener>,
}

impl Notifications {
    pub fn new(ctx: Arc<SessionContext>) -> Notifications {
        Notifications { ctx, listener: None }
    }

    /// Before COMMIT: listens to both the old and the new channels.
    pub async fn subscribe(&mut self) -> Result<(), Error> {
        let (db, shared) = (&self.ctx.db, &self.ctx.shared);
        if shared.objects.channels().changes.iter().any(|c| matches!(c, Change::Listen(_))) {
            let listener = self.listener.get_or_insert_with(|| {
                db.notifier.listener(self.ctx.pid, self.ctx.database.oid, self.ctx.activity.account())
            });
            db.notifier.catch_up(self.ctx.database.oid, db.store().now()).await?;
            let channels = shared.objects.channels();
            listener.set_channels(&channels.after_commit() | &channels.listening);
        }
        Ok(())
    }

    /// After COMMIT. The listeners of this gateway have the notifications before the sender is answered.
    pub async fn commit(&mut self, at: Option<Timestamp>) {
        let notified = {
            let mut channels = self.ctx.shared.objects.channels();
            channels.listening = channels.after_commit();
            !channels.pending.is_empty()
        };
        self.rollback();
        if let Some(at) = at.filter(|_| notified) {
            let (notifier, database) = (&self.ctx.db.notifier, self.ctx.database.oid);
            notifier.committed(database, at);
            let _delivered_later = self.ctx.cancel.guard_always(notifier.catch_up(database, at)).await;
        }
    }

    /// Forgets what waits for COMMIT.
    pub fn rollback(&mut self) {
        let mut channels = self.ctx.shared.objects.channels();
        if channels.listening.is_empty() {
            self.listener = None;
        } else if let Some(listener) = self.listener.as_ref().filter(|_| !channels.changes.is_empty()) {
            listener.set_channels(channels.listening.clone());
        }
        channels.rollback();
    }

    fn idle_listener(&self, txn: &Transaction) -> Option<&notify::Listener> {
        self.listener.as_ref().filter(|_| txn.is_idle())
    }

    /// The oldest notification that waits; none inside a transaction. An error: some were lost, and the session must end.
    pub fn take(&mut self, txn: &Transaction) -> Result<Option<Arc<Notification>>, Error> {
        self.idle_listener(txn).map_or(Ok(None), notify::Listener::take)
    }

    /// Resolves when [`Notifications::take`] may have something; `None` while it cannot.
    pub fn notified(&self, txn: &Transaction) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(self.idle_listener(txn)?.filled()))
    }
}

/// Before COMMIT: writes the transaction's notifications.
pub(crate) async fn enqueue(ctx: &SessionContext, txn: &mut ActiveTxn) -> Result<(), Error> {
    let (db, database) = (&ctx.db, ctx.database.oid);
    let pending = ctx.shared.objects.channels().pending.to_vec();
    if !pending.is_empty() {
        // A read-only transaction may notify. It has nothing to commit, so one that can write takes its place.
        if txn.read_only && txn.kv.buffered_bytes() == 0 {
            std::mem::replace(&mut txn.kv, db.store().begin(TxnOptions::default())).rollback();
        }
        txn.notify_deadline =
            notify::enqueue(&**db.store(), &mut *txn.kv, database, ctx.pid, &pending).await?;
    }
    Ok(())
}

pub(crate) fn listen(session: &mut Session, channel: &str) -> Result<(), Error> {
    session.transaction();
    session.ctx.shared.objects.channels().change(Change::Listen(channel.to_string()))
}

pub(crate) fn unlisten(session: &mut Session, channel: Option<&str>) -> Result<(), Error> {
    if session.notifications.listener.is_none() && !session.ctx.shared.objects.channels().is_pending() {
        return Ok(());
    }
    session.transaction();
    session.ctx.shared.objects.channels().change(Change::Unlisten(channel.map(str::to_string)))
}

pub(crate) fn notify(session: &mut Session, channel: &str, payload: &str) -> Result<(), Error> {
    session.transaction();
    session.ctx.shared.objects.channels().notify(&*session.ctx.db, session.ctx.pid, channel, payload)
}
