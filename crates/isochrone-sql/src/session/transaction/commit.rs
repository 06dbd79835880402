//! Commits a transaction in the store, and publishes its changes of the catalog.
//!
//! The highest timestamp that it may commit at is the end of the schema lease, if that was never lost since
//! its first plan was made. For DDL it is also bounded by how long other gateways keep its locks.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use isochrone_base::keyspace::{index_prefix, table_range};
use isochrone_base::{KeyRange, Timestamp};
use isochrone_ddl::{Action, DdlState};
use isochrone_gateway::cleanup::request_sweep;
use isochrone_gateway::database::Database;
use isochrone_gateway::gateways::{self, Hold};
use isochrone_gateway::locks::TxnLocks;
use isochrone_kv::{self as kv, BoxFuture};
use isochrone_sched::CancelHandle;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::{ActiveTxn, Transaction};
use crate::session::statement::COMMIT_PATIENCE;

/// Locks of a transaction whose outcome is unknown are kept no longer than this; above the time that a prepare may be
/// under way. Matters in a cluster of one, where nothing else bounds its commit timestamp.
const UNKNOWN_HOLD_MAX: Duration = Duration::from_secs(20);

impl Transaction {
    /// Commits what has begun, and waits for the outcome as DL3 says.
    pub async fn commit(&mut self) -> Result<Finished, Error> {
        self.forget_early_state();
        let Some(mut txn) = self.active.take() else {
            return Err(Error::internal("no transaction has begun"));
        };
        if txn.fixed && self.is_cut_off() {
            // Each of its statements is checked in place of the lease (CUT3).
            self.locks.release(&self.ctx.db);
            return Ok((Heard::All, None));
        }
        let (cancel, timer) = (&self.ctx.cancel, self.ctx.db.timer());
        let staged = match cancel.is_asked() {
            true => Err(cancel.error()),
            // What takes long can be broken off; the commit behind it is short.
            false => cancel.guard_always(async { txn.kv.stage().await.map_err(kv_error) }).await,
        };
        if let Err(e) = staged {
            txn.kv.rollback();
            self.locks.release(&self.ctx.db);
            run_actions(&self.ctx.db, txn.ddl.on_rollback);
            return Err(e);
        }
        let committed = Arc::<OnceLock<Option<Timestamp>>>::default();
        // A change of the schema has more to wait for.
        let durable =
            if txn.ddl.overlay.is_none() { txn.committed.clone() } else { kv::Committed::default() };
        let finishing =
            finish(self.ctx.db.clone(), cancel.clone(), txn, self.locks.take(), committed.clone());
        let patience = async {
            cancel.asked().await;
            timer.sleep(COMMIT_PATIENCE).await;
        };
        tokio::select! {
            biased;
            result = finishing => result,
            // What is left to do is done in the background.
            () = patience => match (committed.get(), durable.get()) {
                (Some(ts), _) => Ok((Heard::Late, *ts)),
                (None, Some(ts)) => Ok((Heard::AheadOfClock, Some(*ts))),
                (None, None) => Err(cancel.unknown()),
            },
        }
    }
}

/// Things to do after the end of a transaction. Rows nobody can see are removed in the background: what a crash
/// leaves behind is found by a sweep.
pub(super) fn run_actions(db: &Arc<Database>, actions: Vec<Action>) {
    if actions.is_empty() {
        return;
    }
    let db = db.clone();
    let work = async move {
        for action in actions {
            let range = match action {
                Action::ClearTable(id) => table_range(id),
                Action::ClearIndex(table, index) => KeyRange::prefix(&index_prefix(table, index)),
                // The session does it, because it waits for it.
                Action::FollowTable(_) => continue,
                Action::ForgetSequence(oid) => {
                    db.sequences().forget(oid);
                    continue;
                }
            };
            if let Err(e) = db.store().clear_range(range).await {
                tracing::warn!(error = %e, "rows of a dropped table or index are removed later");
                request_sweep(&db);
            }
        }
    };
    match tokio::runtime::Handle::try_current() {
        Ok(handle) => drop(handle.spawn(work)),
        Err(_) => tracing::warn!("no runtime: rows of a dropped table or index were not removed"),
    }
}

/// Have all other gateways heard of what was committed?
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Heard {
    /// Yes, or there was nothing to tell.
    All,
    /// Not yet.
    Late,
    /// There was nothing to tell, but it lies ahead of the clock, which was to be waited for (R23, R24).
    AheadOfClock,
}

/// A commit that goes on when its session is gone: locks must not be given back, nor the catalog be left stale, while
/// the outcome is open.
struct Finish(Option<BoxFuture<'static, Result<Finished, Error>>>);

/// Who has heard of it, and the commit timestamp of what was written.
type Finished = (Heard, Option<Timestamp>);

impl Future for Finish {
    type Output = Result<Finished, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(inner) = &mut self.0 else { return Poll::Pending };
        let ready = inner.as_mut().poll(cx);
        if ready.is_ready() {
            self.0 = None;
        }
        ready
    }
}

impl Drop for Finish {
    fn drop(&mut self) {
        if let Some(rest) = self.0.take()
            && let Ok(handle) = tokio::runtime::Handle::try_current()
        {
            drop(handle.spawn(rest));
        }
    }
}

/// The highest timestamp the transaction may commit at (SE1, and GW2 for DDL).
async fn bound(
    db: &Arc<Database>,
    losses: u64,
    ddl: &DdlState,
    locks: &mut TxnLocks,
) -> Result<Timestamp, Error> {
    // First, because a freeze may have to be prolonged, while the lease is prolonged by itself.
    let held = match locks.hold() {
        _ if ddl.overlay.is_some() => Box::pin(locks.seal_change(db, ddl.version_unwritten_since)).await?,
        Some(hold) => Box::pin(hold.seal()).await?,
        None => Timestamp::MAX,
    };
    Ok(db.lease_of(losses).await?.min(held))
}

fn after(db: &Arc<Database>, by: Duration) -> Timestamp {
    db.store().now().plus_micros(by.as_micros() as u64)
}

/// `committed`: told as soon as it is known, before everybody has heard of it.
fn finish(
    db: Arc<Database>,
    cancel: Arc<CancelHandle>,
    txn: ActiveTxn,
    mut locks: TxnLocks,
    committed: Arc<OnceLock<Option<Timestamp>>>,
) -> Finish {
    Finish(Some(Box::pin(async move {
        let ActiveTxn { mut kv, losses, mut ddl, notify_deadline, .. } = txn;
        let max_ts = match cancel.guard_always(bound(&db, losses, &ddl, &mut locks)).await {
            Ok(max_ts) => max_ts.min(notify_deadline),
            Err(e) => {
                kv.rollback();
                locks.release(&db);
                run_actions(&db, ddl.on_rollback);
                return Err(e);
            }
        };
        kv.set_max_ts(max_ts);
        let (id, writes) = (kv.id(), kv.buffered_bytes() > 0);
        let result = kv.commit().await;
        let overlay = ddl.overlay.take();
        let mut heard = Heard::All;
        match &result {
            Ok(ts) => {
                let _once = committed.set(writes.then_some(*ts));
                if writes {
                    db.log().note_commit(*ts);
                }
                // Under the locks, for which readers of the past wait.
                if let Some(retirement) = ddl.retirement.take() {
                    if let Err(error) = Box::pin(retirement.complete(&**db.store(), *ts)).await {
                        tracing::warn!(%error, "a dropped table is not recorded yet");
                    }
                    db.jobs().wake();
                }
                if let Some(overlay) = &overlay {
                    publish(&db, overlay, &ddl, *ts);
                }
                if let Some(overlay) = &overlay {
                    let hold = locks.take_hold();
                    if !gateways::publish(&db, hold.as_ref().map_or(id, Hold::id), overlay.version).await {
                        heard = Heard::Late;
                    }
                    hold.into_iter().for_each(Hold::forget);
                }
                locks.release(&db);
                locks.released(&db).await;
                run_actions(&db, ddl.on_commit);
            }
            // It may have been committed, and may still be, but not above `max_ts`: until that is past nobody may
            // change the tables it wrote, or use those it changed. A sweep finds out which rows must go.
            Err(kv::Error::Unknown(_)) => {
                locks.take_hold().into_iter().for_each(Hold::forget);
                if overlay.is_some() {
                    db.catalog().mark_stale();
                }
                if !ddl.on_commit.is_empty() || !ddl.on_rollback.is_empty() {
                    ddl.reservations.clear();
                    request_sweep(&db);
                }
                drop(tokio::spawn(release_after(db, max_ts, locks, overlay.is_some())));
            }
            Err(_) => {
                locks.release(&db);
                run_actions(&db, ddl.on_rollback);
            }
        }
        result.map(|c| (heard, writes.then_some(c))).map_err(kv_error)
    })))
}

/// Gives back the locks of a transaction whose outcome is unknown when it cannot be committed any more.
async fn release_after(db: Arc<Database>, max_ts: Timestamp, mut locks: TxnLocks, changed_catalog: bool) {
    let end = max_ts.min(after(&db, UNKNOWN_HOLD_MAX));
    loop {
        let now = db.store().now();
        if now > end {
            break;
        }
        let left = end.micros().saturating_sub(now.micros()) + 1_000;
        db.timer().sleep(Duration::from_micros(left)).await;
    }
    if changed_catalog {
        db.catalog().mark_stale();
    }
    locks.release(&db);
}

/// CAT3, here: the overlay becomes the gateway's catalog.
fn publish(
    db: &Arc<Database>,
    overlay: &Arc<isochrone_catalog::CatalogSnapshot>,
    ddl: &DdlState,
    ts: Timestamp,
) {
    let mut next = overlay.edit();
    next.set_valid_from(&|table| ddl.changed.contains(&table.table_id), ts);
    if ddl.changes_cached_rows {
        db.catalog().mark_stale();
    }
    db.catalog().publish(Arc::new(next), ts);
}
