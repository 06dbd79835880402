//! COMMIT: from a buffer of writes to an answer that is certain, or says that it is not (R9 to R19, R22 to
//! R25).
//!
//!     plan ──▶ validate V where nothing is written (R9.2) ──▶ one piece:  commit1 (R13) ───────────▶ answer
//!      C, pieces,   │ fails: ABORT at once                    │ several: prepare all
//!      mode         ▼                                         ▼
//!                                           all prepared: R14 implicit ──▶ answer; decide, resolve, acked behind it
//!                                           pushed, at-candidate: R15 validate all of V, decide ──▶ answer
//!                                           anything else: R19 decide(abort) ──▶ what the anchor says
//!
//! A large transaction goes another way: see `stage`.
//!
//! Invariants (beside T1 to T4)
//!   CM1  No prepare leaves before every answer of R9.2 was heard.
//!   CM2  The pieces of an attempt never change once the first of them left; neither does anything else in
//!        them. When shards were split meanwhile, the attempt gives up.
//!   CM3  `resolve` is sent only with what the anchor answered.
//!   CM4  ABORT is reported only after: a final refusal, the anchor's `aborted`, or a failure before CM1's
//!        prepares.
//!   CM5  The clock has been told of c before anybody hears of c or gets a lock (R25).
//!   CM6  An attempt in one piece that was refused only because it was pushed (R13) is followed by a new one
//!        (R22) with the same writes, which validates everything anew; at most [`PUSHED_MAX`] times.
//!   CM7  A transaction's commit is tried again in the same way after any certain abort that no changed row
//!        has caused: a split, a recovery, another commit in the way. It keeps its locks meanwhile. Once
//!        pushed, it prepares before it validates (R15), so readers cannot starve it. Excepted are those above
//!        READ COMMITTED that their callers can run again.
//!   CM8  An attempt that fails on a read by column is followed at once by a new one, which compares that
//!        read at its own C before any prepare leaves (R45). Such an attempt is at-candidate.
//!
//! Failure: a dropped future goes on in the background (R19). What a background part cannot finish within its
//! bounds is left to recovery (R18). Locks are given back in any case: they are memory and prove nothing.

pub(crate) mod find_keys;
mod follow_ups;
mod plan;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{try_join, try_join_all};
use futures_util::stream::{StreamExt, TryStreamExt, iter};
use isochrone_base::backpressure::BULK_ENTRY_BYTES_MIN;
use isochrone_base::limits::LOG_ENTRY_BYTES_MAX;
use isochrone_base::{Key, Timestamp, TxnId, Value, bank, version};
use isochrone_kv::{Backfill, ClockWaits, Committed, Conflict, Error, Isolation};
use isochrone_shard::api::{
    self, AnchorReply, BoxFuture, Decision, Mode, Piece, PieceId, PieceRef, Prepared, ReadAs, ReadSpan,
    ShardClient, Write,
};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tracing::{debug, warn};

pub(crate) use self::follow_ups::FollowUps;
use self::follow_ups::Unfinished;
use self::plan::{Plan, plan, postpone_deadline};
use crate::comparison::Comparison;
use crate::coordinator::{Coordinator, not_committed};
use crate::heartbeat::Heartbeat;

/// Bytes of keys and values after which a piece is closed and the next one begins. A single larger write
/// still is one piece: it fits an entry.
pub const PIECE_BYTES_MAX: usize = LOG_ENTRY_BYTES_MAX / 2;
/// What a log entry or a load takes for a row beside its key and value, about.
const ROW_OVERHEAD_BYTES: usize = 32;
/// Why an attempt ends whose piece lies in two shards.
const OUT_OF_RANGE: &str = "the piece is not wholly in one shard any more";
/// Attempts that follow one that was pushed (CM6). Each was pushed by a read of what it writes, between its
/// first step and its second.
const PUSHED_MAX: u32 = 3;
/// Attempts that follow other aborts (CM7). With their pauses they take about three seconds.
const ABORTED_MAX: u32 = 24;
/// Locks that one message gives back.
const UNLOCKS_MAX: usize = 4_096;
/// Resolves and validations under way at once for one transaction.
const PARALLEL_MAX: usize = 64;

/// A future that is finished in the background if it is dropped before its end.
struct Detached<T: 'static> {
    runtime: Handle,
    inner: Option<BoxFuture<'static, T>>,
}

impl<T: 'static> Future for Detached<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let inner = self.inner.as_mut().expect("polled after its end");
        let out = std::task::ready!(inner.as_mut().poll(cx));
        self.inner = None;
        Poll::Ready(out)
    }
}

impl<T: 'static> Drop for Detached<T> {
    fn drop(&mut self) {
        if let Some(inner) = self.inner.take() {
            let _goes_on = self.runtime.spawn(async move {
                let _nobody_listens = inner.await;
            });
        }
    }
}

/// Locks until they are given back, at the latest when this is dropped.
pub(crate) struct Locks {
    pub client: Arc<dyn ShardClient>,
    pub txn: TxnId,
    pub keys: BTreeSet<Key>,
}

impl Locks {
    /// Of a transaction that has none, or gives them back by itself.
    pub(crate) fn none(client: Arc<dyn ShardClient>, txn: TxnId) -> Locks {
        Locks { client, txn, keys: BTreeSet::new() }
    }

    /// Moves them out, and leaves none.
    fn take(&mut self) -> Locks {
        Locks { client: self.client.clone(), txn: self.txn, keys: std::mem::take(&mut self.keys) }
    }

    fn unlock(&self, keys: &[Key]) {
        unlock(&*self.client, self.txn, keys);
    }

    fn release_all(&mut self) {
        let keys: Vec<Key> = std::mem::take(&mut self.keys).into_iter().collect();
        self.unlock(&keys);
    }

    /// Those from the first to the last key of a piece.
    fn release_in(&mut self, (first, last): &(Key, Key)) {
        let keys: Vec<Key> = self.keys.extract_if(first.clone()..=last.clone(), |_| true).collect();
        self.unlock(&keys);
    }

    /// Those that lie in no piece.
    fn release_outside(&mut self, pieces: &[(Key, Key)]) {
        let mut sorted: Vec<&(Key, Key)> = pieces.iter().collect();
        sorted.sort_unstable();
        let mut left = sorted.into_iter().peekable();
        let outside = |k: &Key| {
            while left.next_if(|(_, last)| last < k).is_some() {}
            left.peek().is_none_or(|(first, _)| first > k)
        };
        let keys: Vec<Key> = self.keys.extract_if(.., outside).collect();
        self.unlock(&keys);
    }
}

/// Gives locks back, in messages of a bounded size.
pub(crate) fn unlock(client: &dyn ShardClient, txn: TxnId, keys: &[Key]) {
    for some in keys.chunks(UNLOCKS_MAX) {
        client.unlock(txn, some);
    }
}

impl Drop for Locks {
    fn drop(&mut self) {
        self.release_all();
    }
}

/// What is to be committed.
pub(crate) struct Request {
    pub txn: TxnId,
    /// W, in key order.
    pub writes: Vec<Write>,
    /// V without the rows in W whose `seen` says the same.
    pub validate: Vec<ReadSpan>,
    /// C is above this.
    pub above: Timestamp,
    /// See [`isochrone_kv::TxnOptions::max_ts`].
    pub max_ts: Timestamp,
    /// R24.
    pub external: Option<ClockWaits>,
    pub committed: Committed,
    pub locks: BTreeSet<Key>,
    /// A row that others may wait for.
    pub contended: Option<Key>,
    /// The mode of its one piece, if that is a backfill (R33) or an edit (R46).
    pub special: Option<Mode>,
    /// Rows that must only stay (X11). They are not in `validate`.
    pub key_shared: Vec<ReadSpan>,
    /// No piece may carry a part of V.
    pub validates_apart: bool,
    /// The reads by column (CM8). They are not in `validate` either.
    pub columns: Option<Box<Comparison>>,
    /// The level, if CM7 applies.
    pub retried_at: Option<Isolation>,
}

impl Request {
    /// Writes outside of a transaction: blind ones, for rows nobody can see yet, or a backfill.
    pub fn bulk(
        txn: TxnId,
        rows: impl IntoIterator<Item = (Key, Value)>,
        backfill: Option<Backfill>,
    ) -> Request {
        let write =
            |(key, value)| Write { key, value: Some(value), seen: backfill.map(|backfill| backfill.since) };
        Request {
            txn,
            writes: rows.into_iter().map(write).collect(),
            validate: Vec::new(),
            above: Timestamp::MIN,
            max_ts: backfill.map_or(Timestamp::MAX, |backfill| backfill.max_ts),
            external: None,
            committed: Committed::default(),
            locks: BTreeSet::new(),
            contended: None,
            special: backfill.map(|_| Mode::Backfill),
            key_shared: Vec::new(),
            validates_apart: false,
            columns: None,
            retried_at: None,
        }
    }
}

/// X11: fails unless each of the rows exists at this timestamp. No later commit can change that (T5).
pub(crate) async fn require_rows(
    coordinator: &Coordinator,
    who: ReadAs,
    rows: BTreeSet<Key>,
) -> Result<(), Error> {
    let read = |key: Key| async move {
        let row = coordinator.answer(|| coordinator.client.get(who, &key), || false).await;
        row.map_err(not_committed)?.map(drop).ok_or(Error::Serialization(Conflict::Deleted(key)))
    };
    iter(rows.into_iter().map(read).collect::<Vec<_>>()).buffer_unordered(PARALLEL_MAX).try_collect().await
}

/// C: above everything the transaction has seen, and for R24 above everything that was acknowledged.
pub(crate) fn candidate(coordinator: &Coordinator, above: Timestamp, external: bool) -> Timestamp {
    coordinator.clock.update(above);
    let now = coordinator.clock.now();
    assert!(now > above, "the clock issues timestamps above what it was told of");
    if external { now.max(coordinator.clock.latest()) } else { now }
}

/// Commits a request. Goes on when the future is dropped.
pub(crate) fn commit_request(
    coordinator: Arc<Coordinator>,
    request: Request,
) -> BoxFuture<'static, Result<Timestamp, Error>> {
    detached(&coordinator.clone(), run(coordinator, request))
}

pub(crate) fn detached<T: Send + 'static>(
    coordinator: &Coordinator,
    work: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    Box::pin(Detached { runtime: coordinator.runtime.clone(), inner: Some(Box::pin(work)) })
}

async fn run(coordinator: Arc<Coordinator>, mut request: Request) -> Result<Timestamp, Error> {
    let keys = std::mem::take(&mut request.locks);
    let mut locks = Locks { client: coordinator.client.clone(), txn: request.txn, keys };
    let wrote = !request.writes.is_empty();
    if let Some(placing) = coordinator.place(request.writes.iter().map(|write| &write.key[..])) {
        placing.await?;
    }
    let _writing = if wrote { coordinator.begin_write().await } else { None };
    let (mut pushes, mut aborts) = (0, 0);
    let result = loop {
        let prepares = pushes > 0 && request.retried_at.is_some();
        match attempt(&coordinator, &mut request, &mut locks, prepares, aborts > 0).await {
            Ok(c) => break Ok(c),
            Err(Failed::Pushed(to)) => {
                coordinator.metrics.pushed.increment(1);
                if pushes == PUSHED_MAX {
                    let why = "what it writes was read again and again while it was committed";
                    break Err(Error::Serialization(why.into()));
                }
                coordinator.clock.update(to); // CM6
                pushes += 1;
            }
            Err(Failed::Error(Error::Serialization(conflict))) if request.suspects(&conflict) => {}
            Err(Failed::Error(e)) if aborts < ABORTED_MAX && request.may_succeed_after(&e, &coordinator) => {
                coordinator.backoff.wait(aborts).await;
                aborts += 1;
            }
            Err(Failed::Error(e)) => break Err(e),
        }
        request.txn = coordinator.new_txn_id();
    };
    drop(locks);
    if !wrote && result.is_ok() {
        return result;
    }
    answer(&coordinator, result, request.external, &request.committed).await
}

impl Request {
    /// CM8.
    fn suspects(&mut self, conflict: &Conflict) -> bool {
        self.columns.as_mut().is_some_and(|columns| columns.suspect(conflict))
    }

    /// R15: all of V at the timestamp that the pieces were pushed to.
    async fn validate_again(&mut self, coordinator: &Coordinator, ts: Timestamp) -> Result<(), api::Error> {
        let whole = [&self.validate[..], &self.key_shared].concat();
        match &mut self.columns {
            _ if bank::has("pushed-not-validated-again") => Ok(()),
            Some(columns) => {
                let steps = |more: Vec<ReadSpan>| vec![[&whole[..], &more].concat()];
                columns.validate(coordinator, (self.txn, ts), steps, true).await
            }
            None => coordinator.validate(self.txn, whole, ts).await,
        }
    }

    /// CM7, and X11.
    fn may_succeed_after(&self, error: &Error, coordinator: &Coordinator) -> bool {
        let Error::Serialization(conflict) = error else { return false };
        let is_key_shared = |key| self.key_shared.binary_search_by(|span| span.range.start.cmp(key)).is_ok();
        match conflict {
            _ if coordinator.clock.last() >= self.max_ts => false,
            Conflict::ReadChanged(key) | Conflict::Pending(key) if is_key_shared(key) => true,
            Conflict::Updated(_) | Conflict::Deleted(_) | Conflict::ReadChanged(_) => false,
            // At SERIALIZABLE the other one is likely to commit, and then this one cannot.
            Conflict::Pending(_) => self.retried_at.is_some_and(|level| level != Isolation::Serializable),
            // An earlier version does not tell a changed row from other causes.
            Conflict::Other(_) if !coordinator.config.version.has(version::CONCURRENCY) => false,
            Conflict::Other(_) => self.retried_at.is_some() && !bank::has("split-aborts-the-commit"),
        }
    }
}

/// Why an attempt has not committed.
enum Failed {
    /// It was refused only because its timestamp would have been this (CM6).
    Pushed(Timestamp),
    Error(Error),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Failed {
        Failed::Error(error)
    }
}

/// One attempt. If it fails, the request and its locks are as before. `prepares`: also if it has one piece.
async fn attempt(
    coordinator: &Arc<Coordinator>,
    request: &mut Request,
    locks: &mut Locks,
    prepares: bool,
    is_retry: bool,
) -> Result<Timestamp, Failed> {
    let Request { txn, max_ts, .. } = *request;
    let candidate = candidate(coordinator, request.above, request.external.is_some());
    let began_ns = coordinator.clock.monotonic_ns();
    if is_retry && !request.key_shared.is_empty() {
        let rows = request.key_shared.iter().map(|span| span.range.start.clone()).collect();
        Box::pin(require_rows(coordinator, ReadAs::exactly(txn, candidate), rows)).await?;
        request.key_shared.iter_mut().for_each(|span| span.seen = candidate);
    }
    let mut validate = [&request.validate[..], &request.key_shared].concat();
    if let Some(columns) = &request.columns {
        validate.extend(columns.plain());
    }
    if request.writes.is_empty() {
        // R8: only locked rows are left to validate.
        coordinator.validate(txn, validate, candidate).await.map_err(not_committed)?;
        return Ok(candidate);
    }
    if candidate > max_ts {
        return Err(
            Error::Serialization(format!("commit timestamp {candidate} is above {max_ts}").into()).into()
        );
    }
    let writes = std::mem::take(&mut request.writes);
    let (mut pieces, elsewhere) = {
        let plan = plan(coordinator, txn, candidate, max_ts, writes, validate, request.contended.as_ref());
        let Plan { pieces, elsewhere } = if request.validates_apart { plan.without_reads() } else { plan };
        (pieces, elsewhere)
    };
    let result = async {
        // R9.2: nothing has left yet, so a failure is an ABORT at once.
        let validated = coordinator.validate(txn, elsewhere, candidate);
        if let Some(columns) = request.columns.as_ref().filter(|columns| columns.has_suspects()) {
            let compared = columns.compare(coordinator, ReadAs::exactly(txn, candidate));
            Box::pin(try_join(validated, compared)).await.map_err(not_committed)?;
            for piece in pieces.iter_mut().filter(|_| !bank::has("compared-commit-is-pushed")) {
                (piece.mode, piece.validated_elsewhere) = (Mode::AtCandidate, true);
            }
        } else {
            validated.await.map_err(not_committed)?;
        }
        if let ([piece], false) = (&mut pieces[..], prepares) {
            postpone_deadline(coordinator, std::slice::from_mut(piece), began_ns);
            piece.mode = request.special.unwrap_or(piece.mode);
            let waits =
                coordinator.config.answer_wait_max.as_micros() as u64 * resends(coordinator, piece) as u64;
            piece.deadline = piece.deadline.plus_micros(waits);
            return commit_one(coordinator.clone(), piece, locks).await;
        }
        let permit = coordinator.unfinished.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Error::Unavailable("the node is shutting down".to_string()))?;
        postpone_deadline(coordinator, &mut pieces, began_ns);
        let ids = piece_ids(&pieces[0]);
        let anchor = ids[0].clone();
        let commit = pin!(commit_many(coordinator.clone(), &pieces, ids, request, locks, permit));
        Ok(Heartbeat::during(coordinator, anchor, commit).await?)
    }
    .await;
    if result.is_err() {
        request.writes = pieces.into_iter().flat_map(|piece| piece.writes).collect();
        request.writes.sort_by(|a, b| a.key.cmp(&b.key));
    }
    result
}

/// What is left to do once the outcome is known, before it is said.
pub(crate) async fn answer(
    coordinator: &Coordinator,
    result: Result<Timestamp, Error>,
    external: Option<ClockWaits>,
    committed: &Committed,
) -> Result<Timestamp, Error> {
    match &result {
        Ok(c) => {
            let _once = committed.set(*c);
            // Locks are given back already, and the prepare round was part of the wait.
            coordinator.wait_for(*c).await;
            if let Some(waits) = external {
                let waited = coordinator.wait_past(*c).await;
                waits
                    .add_commit(waited.map_err(|why| Error::Unknown(format!("it is committed, but {why}")))?);
            }
        }
        Err(Error::Unknown(_)) => coordinator.metrics.unknown.increment(1),
        Err(_) => coordinator.metrics.aborts.increment(1),
    }
    result
}

fn first_key(piece: &Piece) -> &Key {
    &piece.writes.first().expect("a piece has at least one write").key
}

/// The key by which a piece is found (CM9).
pub(crate) fn find_key(piece: &Piece) -> &Key {
    piece.pieces.iter().find(|p| p.piece == piece.piece).map_or(first_key(piece), |own| &own.key)
}

fn piece_ids(piece: &Piece) -> Vec<PieceId> {
    let id = |p: &PieceRef| PieceId {
        txn: piece.txn,
        piece: p.piece,
        key: p.key.clone(),
        deadline: piece.deadline,
    };
    piece.pieces.iter().map(id).collect()
}

/// Is the piece, or what it validates, no longer within one shard (CM2)?
pub(crate) fn moved(coordinator: &Coordinator, piece: &Piece) -> bool {
    let shard = coordinator.client.shard_ranges(first_key(piece));
    let inside = shard.contains(find_key(piece))
        && piece.writes.iter().all(|w| shard.contains(&w.key))
        && piece.validate.iter().all(|s| shard.contains_range(&s.range));
    !inside
}

/// Why an attempt ends without its pieces being all prepared.
pub(crate) struct GiveUp {
    /// What to say when the anchor confirms the abort.
    pub(crate) error: Error,
    /// A final refusal (R12), or nobody has asked for a commit that needs asking (R29): aborted whatever else
    /// happens.
    pub(crate) certain: bool,
}

impl GiveUp {
    fn refused(why: Conflict) -> GiveUp {
        GiveUp { error: Error::Serialization(why), certain: true }
    }

    fn past_deadline() -> GiveUp {
        // Not final (R11.2): the tombstone may be gone.
        let certain = bank::has("past-deadline-is-abort");
        GiveUp { error: Error::Serialization("a piece came after its deadline".into()), certain }
    }

    fn unanswered(coordinator: &Coordinator, piece: &Piece, error: api::Error) -> GiveUp {
        let error = match error {
            api::Error::NotServed(_) | api::Error::NotLeader { .. } if moved(coordinator, piece) => {
                Error::Serialization("a shard was split during the commit".into())
            }
            e => not_committed(e),
        };
        GiveUp { error, certain: false }
    }
}

/// How often a one-step commit without an answer is sent again. A large one may be waiting for compaction (TH10).
fn resends(coordinator: &Coordinator, piece: &Piece) -> usize {
    let bytes =
        |write: &Write| ROW_OVERHEAD_BYTES + write.key.len() + write.value.as_ref().map_or(0, Value::len);
    let is_bulk = piece.writes.iter().map(bytes).sum::<usize>() >= BULK_ENTRY_BYTES_MIN;
    if is_bulk && !bank::has("held-back-load-gives-up") { coordinator.config.staging.resends_max } else { 0 }
}

async fn commit_one(
    coordinator: Arc<Coordinator>,
    piece: &Piece,
    locks: &mut Locks,
) -> Result<Timestamp, Failed> {
    let client = &coordinator.client;
    let send = || client.commit1(piece.clone());
    let answer =
        coordinator.patient_answer(resends(&coordinator, piece), send, || moved(&coordinator, piece)).await;
    let give_up = match answer {
        Ok(Prepared::Committed(c)) => {
            coordinator.clock.update_written(c); // CM5
            locks.release_all();
            coordinator.metrics.commits_one.increment(1);
            coordinator.commits.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            return Ok(c);
        }
        // Its own anchor: the refusal's record is the anchor's record.
        Ok(Prepared::Refused(why)) => return Err(Error::Serialization(why).into()),
        Ok(Prepared::OutOfRange) => return Err(Error::Serialization(OUT_OF_RANGE.into()).into()),
        Ok(Prepared::Pushed(to)) => return Err(Failed::Pushed(to)),
        Ok(Prepared::PastDeadline) => GiveUp::past_deadline(),
        Ok(other @ (Prepared::At(_) | Prepared::Staged)) => {
            let error = Error::Internal(format!("commit of one piece was answered with {other:?}"));
            GiveUp { error, certain: false }
        }
        Err(api::Error::Ambiguous(_)) if bank::has("unknown-retried-under-a-new-id") => {
            let again = Piece { txn: coordinator.new_txn_id(), ..piece.clone() };
            return Box::pin(commit_one(coordinator, &again, locks)).await;
        }
        Err(e) => GiveUp::unanswered(&coordinator, piece, e),
    };
    let none = Locks::none(client.clone(), piece.txn);
    Ok(Finish::new(coordinator, piece_ids(piece), vec![], none).give_up(give_up).await?)
}

async fn commit_many(
    coordinator: Arc<Coordinator>,
    pieces: &[Piece],
    ids: Vec<PieceId>,
    request: &mut Request,
    locks: &mut Locks,
    permit: OwnedSemaphorePermit,
) -> Result<Timestamp, Error> {
    coordinator.metrics.pieces.record(pieces.len() as f64);
    let (txn, candidate, mode) = (pieces[0].txn, pieces[0].candidate, pieces[0].mode);
    let sends = pieces.iter().map(|piece| prepare(&coordinator, piece));
    let answers = try_join_all(sends).await;
    let written = pieces.iter().map(|p| (first_key(p).clone(), last_key(p).clone())).collect();
    // The locks go to it only when it has committed (CM7).
    let none = Locks::none(coordinator.client.clone(), txn);
    let finish = Finish { permit: Some(permit), ..Finish::new(coordinator.clone(), ids, written, none) };
    let mut committed = |finish, c, decided| Finish { locks: locks.take(), ..finish }.committed(c, decided);
    let answers = match answers {
        Ok(answers) => answers,
        Err(give_up) => return finish.give_up(give_up).await,
    };

    // Somebody recovered it meanwhile: a piece commits only on the anchor's word.
    let decided = answers.iter().find_map(|a| match a {
        Answer::Committed(c) => Some(*c),
        Answer::At(_) => None,
    });
    if let Some(c) = decided {
        return committed(finish, c, true).await;
    }
    let ps = || answers.iter().map(|(Answer::At(p) | Answer::Committed(p))| *p);
    let max = ps().max().expect("there are several pieces");
    if mode == Mode::AtMax || ps().all(|p| p == candidate) {
        // R14: from here on the transaction is committed.
        return committed(finish, max, false).await;
    }
    // R15: pushed.
    coordinator.metrics.pushed.increment(1);
    if let Err(e) = Box::pin(request.validate_again(&coordinator, max)).await {
        return finish.give_up(GiveUp { error: not_committed(e), certain: false }).await;
    }
    if bank::has("pushed-answered-early") {
        return committed(finish, max, false).await;
    }
    match finish.decide(Decision::Commit(max)).await {
        Ok(AnchorReply::Decided(Decision::Commit(c))) => committed(finish, c, true).await,
        Ok(AnchorReply::Decided(Decision::Abort)) => {
            finish.aborted(Error::Serialization("recovered and aborted by another transaction".into())).await
        }
        Ok(reply) => finish.unknown(format!("the anchor answers {reply:?}")).await,
        Err(e) => finish.give_up(GiveUp { error: not_committed(e), certain: false }).await,
    }
}

fn last_key(piece: &Piece) -> &Key {
    &piece.writes.last().expect("a piece has at least one write").key
}

enum Answer {
    At(Timestamp),
    Committed(Timestamp),
}

async fn prepare(coordinator: &Coordinator, piece: &Piece) -> Result<Answer, GiveUp> {
    let client = &coordinator.client;
    match coordinator.answer(|| client.prepare(piece.clone()), || moved(coordinator, piece)).await {
        Ok(Prepared::At(p)) if p >= piece.candidate => Ok(Answer::At(p)),
        Ok(Prepared::At(p)) => {
            let error = Error::Internal(format!("prepared at {p}, below the candidate {}", piece.candidate));
            Err(GiveUp { error, certain: false })
        }
        Ok(Prepared::Committed(c)) => Ok(Answer::Committed(c)),
        Ok(Prepared::Refused(why)) => Err(GiveUp::refused(why)),
        Ok(Prepared::OutOfRange) => Err(GiveUp::refused(OUT_OF_RANGE.into())),
        Ok(Prepared::Pushed(to)) => Err(GiveUp::refused(format!("pushed to {to}").into())),
        Ok(Prepared::PastDeadline) => Err(GiveUp::past_deadline()),
        Ok(Prepared::Staged) => {
            let error = Error::Internal("a prepare was answered as if it were staged".into());
            Err(GiveUp { error, certain: false })
        }
        Err(e) => Err(GiveUp::unanswered(coordinator, piece, e)),
    }
}

/// What a commit has left to do once its outcome is known or sought: the anchor is `ids[0]`.
pub(crate) struct Finish {
    coordinator: Arc<Coordinator>,
    ids: Vec<PieceId>,
    /// First and last written key of each piece.
    written: Vec<(Key, Key)>,
    locks: Locks,
    /// Pieces resolved at once.
    parallel: usize,
    /// Nobody else begins to resolve what this one is resolving.
    _heartbeat: Option<Heartbeat>,
    /// Of a commit whose pieces were prepared without staging.
    permit: Option<OwnedSemaphorePermit>,
}

impl Finish {
    pub(crate) fn new(
        coordinator: Arc<Coordinator>,
        ids: Vec<PieceId>,
        written: Vec<(Key, Key)>,
        locks: Locks,
    ) -> Finish {
        Finish { coordinator, ids, written, locks, parallel: PARALLEL_MAX, _heartbeat: None, permit: None }
    }

    /// For large transactions: a few pieces at a time, so that small commits beside them are not starved.
    pub(crate) fn slowly(self, heartbeat: Option<Heartbeat>) -> Finish {
        let parallel = self.coordinator.config.staging.resolves();
        Finish { parallel, _heartbeat: heartbeat, ..self }
    }

    /// All pieces.
    pub(crate) fn ids(&self) -> &[PieceId] {
        &self.ids
    }

    pub(crate) async fn decide(&self, decision: Decision) -> Result<AnchorReply, api::Error> {
        let client = &self.coordinator.client;
        self.coordinator.answer(|| client.decide(self.ids[0].clone(), decision), || false).await
    }

    /// The transaction is committed at c: by R14 (`decided` is false, the anchor is told behind the answer)
    /// or by the anchor's word.
    pub(crate) async fn committed(mut self, c: Timestamp, decided: bool) -> Result<Timestamp, Error> {
        let coordinator = self.coordinator.clone();
        coordinator.clock.update_written(c); // CM5
        coordinator.metrics.commits_many.increment(1);
        coordinator.commits.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        if let Some(permit) = self.permit.take_if(|_| coordinator.config.version.has(version::PIGGYBACKING)) {
            // The notice goes first, so that the next holder of a lock can read its row.
            coordinator.client.notify_commit(&self.ids, c);
            self.locks.release_all();
            follow_ups::finish(&coordinator, Unfinished { ids: self.ids, c, permit }, decided);
            return Ok(c);
        }
        if !decided {
            // The next holder waits for the prepare instead (R4).
            self.locks.release_all();
        }
        let _goes_on = coordinator.runtime.spawn(self.apply_commit(c, decided));
        Ok(c)
    }

    async fn apply_commit(self, c: Timestamp, decided: bool) {
        let mut decision = Decision::Commit(c);
        if !decided && !bank::has("resolved-before-decided") {
            match self.decide(decision).await {
                Ok(AnchorReply::Decided(d)) => {
                    if d != decision {
                        self.broken("T2", &format!("committed at {c}, and the anchor says {d:?}"));
                    }
                    decision = d;
                }
                // R21: it forgets only when every piece has acknowledged. Nothing is left to do.
                Ok(AnchorReply::Gone) => return,
                Ok(reply) => {
                    return self.broken("R16", &format!("the anchor answers a decision with {reply:?}"));
                }
                Err(api::Error::Invalid(why)) => return self.broken("R16", &why),
                Err(e) => return debug!(txn = %self.ids[0].txn, error = %e, "left to recovery"),
            }
        }
        self.resolve(decision, true).await;
    }

    /// R17 for all pieces but the anchor, which applied the decision with its record (R16); then R21.
    async fn resolve(mut self, decision: Decision, anchor_recorded: bool) {
        let written = std::mem::take(&mut self.written);
        self.locks.release_outside(&written);
        if let Some(anchor) = written.first() {
            self.locks.release_in(anchor);
        }
        let Finish { coordinator, ids, locks, parallel, .. } = &mut self;
        let coordinator: &Coordinator = coordinator;
        let client = &coordinator.client;
        let ids = &*ids;
        let sends = (1..ids.len()).map(|i| async move {
            (i, coordinator.answer(|| client.resolve(ids[i].clone(), decision), || false).await)
        });
        let mut answers = iter(sends).buffer_unordered(*parallel);
        let mut acked = true;
        while let Some((i, answer)) = answers.next().await {
            if let Some(piece) = written.get(i) {
                locks.release_in(piece);
            }
            if let Err(e) = answer {
                debug!(txn = %ids[i].txn, piece = ids[i].piece, error = %e, "left to recovery");
                acked = bank::has("acked-although-unresolved");
            }
        }
        drop(answers);
        if acked && anchor_recorded {
            let _kept_longer_if_lost = coordinator.answer(|| client.acked(ids[0].clone()), || false).await;
        }
    }

    /// R19, and what may be said after it (R22).
    pub(crate) async fn give_up(self, why: GiveUp) -> Result<Timestamp, Error> {
        match self.decide(Decision::Abort).await {
            Ok(AnchorReply::Decided(Decision::Abort)) => self.aborted(why.error).await,
            Ok(AnchorReply::Decided(Decision::Commit(c))) => {
                if why.certain {
                    self.broken(
                        "T1",
                        &format!("a piece was refused for good, and the anchor says committed at {c}"),
                    );
                }
                self.committed(c, true).await
            }
            Ok(AnchorReply::Gone) if why.certain || bank::has("gone-is-abort") => {
                self.settle(false).await;
                Err(why.error)
            }
            Ok(reply) => self.unknown(format!("{}; the anchor answers {reply:?}", why.error)).await,
            Err(_) if why.certain || bank::has("silence-is-abort") => Err(why.error),
            Err(e) => {
                warn!(txn = %self.ids[0].txn, cause = %why.error, anchor = %e, "the outcome of a commit is unknown");
                Err(Error::Unknown(format!("{}; the anchor does not answer: {e}", why.error)))
            }
        }
    }

    /// The anchor says aborted.
    pub(crate) async fn aborted(self, error: Error) -> Result<Timestamp, Error> {
        self.settle(true).await;
        Err(error)
    }

    /// The anchor cannot tell any more. No piece can commit from now on (T12), so the prepares may go.
    pub(crate) async fn unknown(self, why: String) -> Result<Timestamp, Error> {
        warn!(txn = %self.ids[0].txn, why, "the outcome of a commit is unknown");
        self.settle(false).await;
        Err(Error::Unknown(why))
    }

    /// Drops the prepares, and waits a little for that, so that a new attempt does not run into them.
    async fn settle(self, anchor_recorded: bool) {
        let coordinator = self.coordinator.clone();
        let mut task = coordinator.runtime.spawn(self.resolve(Decision::Abort, anchor_recorded));
        tokio::select! {
            biased;
            _ = &mut task => {}
            () = coordinator.timer.sleep(coordinator.config.abort_settle_max) => {}
        }
    }

    /// An answer that cannot be, by the protocol: loud, counted, and nothing is made of it.
    fn broken(&self, invariant: &'static str, what: &str) {
        self.coordinator.found_broken(self.ids[0].txn, invariant, what);
    }
}
