//! The locks that other gateways keep for a transaction of this one.
//!
//! They form a stack, which grows by one request at a time and shrinks at a rollback to a savepoint. Every
//! message carries the whole of its step ([`LockStep`]), so a message may be lost, repeated or overtaken.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::version::{CONCURRENCY, REGIONS};
use isochrone_base::{NodeId, Timestamp, TxnId, bank};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};
use tokio::task::{JoinHandle, JoinSet};
use tracing::debug;

use super::{FREEZE_FOR, HOLD_MAX, after, tell};
use crate::database::Database;
use crate::locks::{Request, deadlock};
use crate::messages::{Answer, LockStep, Message};

/// A transaction prolongs its freezes this often.
const PROLONG_EVERY: Duration = Duration::from_secs(1);

struct HoldState {
    /// The numbers of the relations that are locked.
    numbers: Vec<u32>,
    step: LockStep,
    /// All other gateways keep the locks until then.
    until: Timestamp,
    /// All gateways have granted the last lock, and confirmed the others, in a round that began then.
    granted: Timestamp,
    /// Why the transaction may not commit any more.
    broken: Option<Error>,
}

impl HoldState {
    fn advance(&mut self, wanted: Option<Request>, take: bool) {
        self.step = LockStep { number: self.step.number + 1, held: self.numbers.len() as u32, wanted, take };
    }
}

struct HoldShared {
    db: Arc<Database>,
    id: TxnId,
    since: Timestamp,
    /// It began at cluster version 2. Other gateways lock exclusively then, and release only all at once.
    by_numbers: bool,
    state: Mutex<HoldState>,
}

/// The tables that a transaction has frozen at other gateways. Dropping it releases them; after the commit of
/// a schema change, [`Hold::forget`] it.
pub struct Hold {
    shared: Arc<HoldShared>,
    prolonger: JoinHandle<()>,
    over: bool,
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hold").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

fn lost(node: NodeId) -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        format!("could not serialize access: node {node} no longer keeps the table for this schema change"),
    )
    .with_hint("The statement might succeed if retried.")
}

impl HoldShared {
    fn lock(&self) -> MutexGuard<'_, HoldState> {
        self.state.lock().expect("no panic while the lock is held")
    }

    /// Tells the present step. True if the lock that it wants is free at all gateways.
    async fn tell_step(&self, wait_max: Duration) -> Result<bool, Error> {
        let (id, until) = (self.id, after(self.db.store().now(), FREEZE_FOR));
        let wait_ms = wait_max.as_micros().div_ceil(1_000) as u64;
        let message = match &*self.lock() {
            HoldState { numbers, step, .. } if self.by_numbers => {
                let more = step.wanted.iter().map(|request| request.relation.number()).collect();
                Message::Freeze { id, held: numbers.clone(), more, until, wait_ms }
            }
            HoldState { step, .. } => Message::Lock { id, step: *step, until, wait_ms },
        };
        let mut all = true;
        for (node, answer) in tell(self.db.store(), &message).await.map_err(kv_error)? {
            match answer {
                Ok(Answer::Frozen) => {}
                Ok(Answer::Waiting) => all = false,
                Ok(Answer::Lost) => return Err(lost(node)),
                Ok(Answer::Deadlock) => return Err(deadlock()),
                Ok(other) => {
                    return Err(Error::internal(format!("node {node} answers {other:?} to a freeze")));
                }
                Err(why) => {
                    return Err(Error::new(
                        SqlState::CANNOT_CONNECT_NOW,
                        format!("node {node} cannot keep the table for this schema change: {why}"),
                    ));
                }
            }
        }
        let mut state = self.lock();
        state.until = state.until.max(until);
        Ok(all)
    }

    async fn prolong(&self) -> Result<(), Error> {
        if self.db.store().now() > after(self.since, HOLD_MAX) {
            return Err(Error::new(
                SqlState::LOCK_NOT_AVAILABLE,
                format!("a schema change cannot keep its tables for longer than {} s", HOLD_MAX.as_secs()),
            ));
        }
        self.tell_step(Duration::ZERO).await.map(drop)
    }
}

/// Prolongs until it is aborted, or the hold is broken. Rounds overlap: while one gateway is waited out, the
/// others keep their freezes.
async fn prolong(shared: Arc<HoldShared>) {
    let mut rounds = JoinSet::new();
    let mut due = shared.db.timer().sleep(PROLONG_EVERY);
    loop {
        let ended = tokio::select! {
            biased;
            Some(Ok(ended)) = rounds.join_next() => ended,
            () = &mut due => {
                due = shared.db.timer().sleep(PROLONG_EVERY);
                let shared = shared.clone();
                rounds.spawn(async move { shared.prolong().await });
                continue;
            }
        };
        match ended {
            Ok(()) => {}
            // The statement that waits hears of it by itself.
            Err(e) if e.sqlstate == SqlState::DEADLOCK_DETECTED => {}
            // As long as the old end is not past, another attempt may succeed.
            Err(e) if e.sqlstate == SqlState::CANNOT_CONNECT_NOW => {
                debug!(error = %e, "freezes were not prolonged")
            }
            Err(e) => {
                shared.lock().broken = Some(e);
                return;
            }
        }
    }
}

/// Does the work in the background, unless the runtime is gone. Freezes then end by themselves.
fn spawn(work: impl Future<Output = Result<(), Error>> + Send + 'static) -> Option<JoinHandle<()>> {
    Some(tokio::runtime::Handle::try_current().ok()?.spawn(async {
        if let Err(error) = work.await {
            debug!(%error, "not all nodes have heard that locks were released");
        }
    }))
}

impl Hold {
    /// Nothing is frozen yet.
    pub(crate) fn new(db: &Arc<Database>) -> Hold {
        let (store, step) = (db.store(), LockStep::default());
        let shared = Arc::new(HoldShared {
            db: db.clone(),
            // Not the transaction's: other gateways refuse the id of a hold that has ended (GW5).
            id: store.begin(Default::default()).id(),
            since: store.now(),
            by_numbers: !store.has_version(CONCURRENCY),
            state: Mutex::new(HoldState {
                numbers: Vec::new(),
                step,
                until: Timestamp::MIN,
                granted: Timestamp::MIN,
                broken: None,
            }),
        });
        Hold { prolonger: tokio::spawn(prolong(shared.clone())), shared, over: false }
    }

    /// Makes the request at all other gateways, as [`crate::locks::TableLocks::ask`] does here.
    pub(crate) async fn ask(&self, request: &Request, take: bool, wait_max: Duration) -> Result<bool, Error> {
        self.check()?;
        self.shared.lock().advance(Some(*request), take);
        let began = self.shared.db.store().now();
        let is_free = self.shared.tell_step(wait_max).await?;
        if is_free && take {
            self.shared.lock().granted = began;
        }
        Ok(is_free)
    }

    /// The last request was granted everywhere.
    pub(crate) fn keep(&self) {
        let mut state = self.shared.lock();
        let granted = state.step.wanted.map(|request| request.relation.number());
        state.numbers.extend(granted);
        state.advance(None, false);
    }

    /// Releases all but the first locks, and withdraws the last request.
    pub(crate) fn truncate(&self, kept: usize) -> Option<JoinHandle<()>> {
        let mut state = self.shared.lock();
        state.numbers.truncate(kept);
        state.advance(None, false);
        let shared = self.shared.clone();
        spawn(async move { shared.tell_step(Duration::ZERO).await.map(drop) })
    }

    /// Releases all locks.
    pub(crate) fn release(mut self) -> Option<JoinHandle<()>> {
        self.end()
    }

    fn end(&mut self) -> Option<JoinHandle<()>> {
        self.prolonger.abort();
        if std::mem::replace(&mut self.over, true) {
            return None;
        }
        let (db, id) = (self.shared.db.clone(), self.shared.id);
        spawn(async move { tell(db.store(), &Message::Release { id }).await.map(drop).map_err(kv_error) })
    }

    /// The id under which other gateways know it.
    pub fn id(&self) -> TxnId {
        self.shared.id
    }

    /// May the transaction still commit, as far as is known?
    pub fn check(&self) -> Result<(), Error> {
        self.shared.lock().broken.clone().map_or(Ok(()), Err)
    }

    /// At COMMIT: asks all gateways, also new ones, whether they keep the locks (GW4). Gives until when.
    pub async fn seal(&self) -> Result<Timestamp, Error> {
        self.check()?;
        self.shared.prolong().await?;
        Ok(self.shared.lock().until)
    }

    /// [`Hold::seal`] for a transaction that commits only if nobody else has written the version key since this
    /// timestamp. It may have to ask nobody (GW8).
    pub(crate) async fn seal_since(&self, unwritten_since: Timestamp) -> Result<Timestamp, Error> {
        let store = self.shared.db.store();
        let (granted, until) = {
            let state = self.shared.lock();
            (state.granted, state.until)
        };
        let is_confirmed = unwritten_since <= granted || bank::has("seal-skipped-after-a-fence");
        // The other half is left for the commit.
        if is_confirmed && until > after(store.now(), FREEZE_FOR / 2) && store.has_version(REGIONS) {
            return self.check().map(|()| until);
        }
        self.seal().await
    }

    /// It is not released: everybody was told of the COMMIT, or its outcome is unknown (GW6).
    pub fn forget(mut self) {
        self.over = true;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.end();
    }
}
