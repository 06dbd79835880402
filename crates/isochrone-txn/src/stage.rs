//! Large transactions: their writes are staged ahead of the commit, in small pieces (R27 to R29).
//!
//!     COMMIT ──▶ stage: piece after piece, some at a time ──▶ fix: each gets its p ──▶ validate all of V at c = max p
//!                 takes as long as it takes;                   one small entry a piece        │
//!                 readers do not notice                                                       ▼
//!                                     notice, answer, then resolve ◀── the anchor records commit(c)
//!
//! So a transaction may be of any size, small commits beside it wait for one small piece at most, and the
//! time in which readers wait for its outcome does not grow with its values.
//!
//! Invariants (beside those of `commit`)
//!   SG1  Nothing but the anchor's `commit` commits a staged transaction, and only [`conclude`] asks for it.
//!        So every failure before that is a certain ABORT.
//!   SG2  The pieces that are fixed are exactly those in the anchor's list. One that came to nothing because
//!        its shard was split is blocked first, and its writes go into new ones.
//!   SG3  What was staged is dropped when its transaction is: by a task, or by whoever misses the heartbeat
//!        (R30).
//!
//! Failure: `Unavailable` when a piece finds no shard in time or comes after its deadline; `Serialization`
//! when a row has changed. A transaction that was staged cannot go on: nothing but COMMIT follows.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt, iter};
use isochrone_base::{Bytes, Key, Timestamp, TxnId, bank, version};
use isochrone_kv::Error;
use isochrone_shard::api::{
    self, AnchorReply, Decision, Fix, Mode, Piece, PieceId, PieceRef, Prepared, ReadAs, ReadSpan, Write,
};
use isochrone_shard::{BODY_KEY_BYTES, BODY_KEYS_BYTES_MAX};

use crate::commit::find_keys::find_keys;
use crate::commit::{Finish, GiveUp, Locks, find_key, moved, require_rows};
use crate::coordinator::{Coordinator, not_committed};
use crate::heartbeat::Heartbeat;
use crate::spill::STEP_ENTRIES;

/// Time to stage a transaction, beside the deadline that every piece has: so much for each piece's worth of
/// bytes and of rows. Far more than a busy node needs; a slower transaction is refused.
const TIME_PER_PIECE: Duration = Duration::from_millis(500);
/// Pieces that get their timestamps at a time: all must have them before the schema lease ends.
const FIXES_MAX: usize = 512;
/// Shards that one commit notice names.
const NOTICED_SHARDS_MAX: usize = 64;
/// For so many bytes a piece may take once more the time in which an answer is due: it is logged in steps
/// (R31).
const BYTES_PER_WAIT: usize = 4 << 20;

/// A piece that is staged, or may be.
struct Sent {
    id: PieceId,
    /// Its first and its last key.
    written: (Key, Key),
}

/// What was staged of a transaction. Dropped, it is aborted in the background (SG3).
pub(crate) struct Staged {
    coordinator: Arc<Coordinator>,
    /// The anchor first.
    sent: Vec<Sent>,
    /// V in steps, for the end.
    pub(crate) validate: Vec<Vec<ReadSpan>>,
    heartbeat: Option<Heartbeat>,
}

impl Staged {
    /// The rest is up to `Finish`, which is heard from until the last piece is resolved.
    fn finish(&mut self, locks: Locks) -> Finish {
        let sent = std::mem::take(&mut self.sent);
        let (ids, written) = sent.into_iter().map(|s| (s.id, s.written)).unzip();
        Finish::new(self.coordinator.clone(), ids, written, locks).slowly(self.heartbeat.take())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if let Some(first) = self.sent.first() {
            let locks = Locks::none(self.coordinator.client.clone(), first.id.txn);
            let finish = self.finish(locks);
            let _goes_on = self.coordinator.runtime.spawn(async move {
                let why = Error::Unavailable("the transaction was given up".into());
                let _nobody_listens = finish.give_up(GiveUp { error: why, certain: true }).await;
            });
        }
    }
}

fn weight(write: &Write) -> usize {
    write.key.len() + write.value.as_ref().map_or(0, Bytes::len)
}

/// The writes that are left to stage, in key order but for those whose piece came to nothing.
struct Rest<I> {
    again: VecDeque<Write>,
    writes: I,
}

impl<I: Iterator<Item = Result<Option<Write>, Error>>> Rest<I> {
    /// The writes of the next piece: of one shard, and within the bounds of a piece.
    async fn cut(&mut self, coordinator: &Coordinator) -> Result<Vec<Write>, Error> {
        let staging = &coordinator.config.staging;
        let mut out: Vec<Write> = Vec::new();
        let (mut bytes, mut key_bytes, mut skipped, mut shard) = (0, 0, 0, None);
        while let Some(next) = self.again.pop_front().map(Some).map(Ok).or_else(|| self.writes.next()) {
            let Some(write) = next? else {
                skipped += 1;
                if skipped % STEP_ENTRIES == 0 {
                    tokio::task::yield_now().await;
                }
                continue;
            };
            let shard = shard.get_or_insert_with(|| coordinator.client.route_key(&write.key));
            bytes += weight(&write);
            key_bytes += write.key.len() + BODY_KEY_BYTES;
            let fits = out.len() < staging.piece_rows
                && bytes <= staging.piece_bytes
                && key_bytes <= BODY_KEYS_BYTES_MAX;
            // Those that come again may lie before the others.
            if out.last().is_some_and(|last| !(fits && last.key < write.key && shard.contains(&write.key))) {
                self.again.push_front(write);
                break;
            }
            out.push(write);
        }
        Ok(out)
    }
}

/// What became of a piece.
enum End {
    Staged,
    /// It lies in several shards now: its writes.
    Split(Vec<Write>),
}

async fn send(coordinator: Arc<Coordinator>, piece: Piece) -> Result<(usize, End), Error> {
    let (coordinator, at) = (&*coordinator, piece.piece as usize);
    let client = &coordinator.client;
    let bytes = piece.writes.iter().map(weight).sum();
    let room = coordinator.room_to_stage(bytes).await;
    let resends = coordinator.config.staging.resends_max + bytes / BYTES_PER_WAIT;
    let answer =
        coordinator.patient_answer(resends, || client.prepare(piece.clone()), || moved(coordinator, &piece));
    let answer = coordinator.window.timed(&coordinator.clock, answer).await;
    drop(room);
    match answer {
        Ok(Prepared::Staged) => return Ok((at, End::Staged)),
        Ok(Prepared::Refused(why)) => return Err(Error::Serialization(why)),
        Ok(Prepared::PastDeadline) => {
            return Err(Error::Unavailable(
                "its rows are written too slowly for a transaction of this size".into(),
            ));
        }
        Ok(Prepared::OutOfRange) => {}
        Ok(other) => {
            return Err(Error::Internal(format!("a piece to be staged was answered with {other:?}")));
        }
        Err(_) if moved(coordinator, &piece) => {}
        Err(e) => return Err(not_committed(e)),
    }
    // SG2: a copy of the request may still be under way.
    let id = PieceId {
        txn: piece.txn,
        piece: piece.piece,
        key: find_key(&piece).clone(),
        deadline: piece.deadline,
    };
    let blocked = coordinator.answer(|| client.resolve(id.clone(), Decision::Abort), || false).await;
    blocked.map_err(not_committed)?;
    Ok((at, End::Split(piece.writes)))
}

/// Stages the writes of a transaction: at most so many, with `bytes` of keys and values. `None` among them is
/// work that gave no write. Takes back what it did if it fails, or is dropped.
pub(crate) async fn stage(
    coordinator: &Arc<Coordinator>,
    txn: TxnId,
    writes: impl Iterator<Item = Result<Option<Write>, Error>>,
    rows: usize,
    bytes: usize,
) -> Result<Staged, Error> {
    let staging = &coordinator.config.staging;
    let pieces = bytes / staging.piece_bytes.max(1) + rows / staging.piece_rows;
    let time = coordinator.config.deadline + TIME_PER_PIECE * u32::try_from(pieces).unwrap_or(u32::MAX);
    let now = coordinator.clock.now();
    let deadline = now.plus_micros(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    let mut staged =
        Staged { coordinator: coordinator.clone(), sent: Vec::new(), validate: Vec::new(), heartbeat: None };
    let mut rest = Rest { again: VecDeque::new(), writes: writes.fuse() };
    let mut numbers = 0..;
    let (mut anchored, mut alone) = (false, false);
    let mut under_way = FuturesUnordered::new();
    loop {
        let allowed = coordinator.config.deadline / 2 + TIME_PER_PIECE * staged.sent.len() as u32;
        let is_behind = coordinator.clock.last() > now.plus_micros(allowed.as_micros() as u64);
        // The anchor goes alone: whoever meets another piece finds its record.
        while under_way.is_empty()
            || anchored && !alone && coordinator.window.has_room(under_way.len(), is_behind)
        {
            let writes = rest.cut(coordinator).await?;
            if let Some(placing) = coordinator.place(writes.iter().map(|write| &write.key[..])) {
                placing.await?;
            }
            let (Some(first), Some(last)) = (writes.first(), writes.last()) else { break };
            let no = numbers.next().expect("there are more numbers than rows");
            // Every piece stores the anchor's key, and the anchor those of all.
            let other = staged.sent.first().map_or(&[][..], |anchor| &anchor.written.0);
            let key = find_keys(coordinator, &[&first.key, other]).next().expect("there is one for each");
            let own = PieceRef { piece: no, key: key.clone() };
            let id = PieceId { txn, piece: no, key, deadline };
            staged.sent.push(Sent { id, written: (first.key.clone(), last.key.clone()) });
            let anchor = &staged.sent[0].id;
            if !anchored {
                // Not only behind the answer: a session may wait for long until it is polled again.
                staged.heartbeat = Some(Heartbeat::begin(coordinator, anchor.clone()));
            }
            let mut pieces = vec![PieceRef { piece: anchor.piece, key: anchor.key.clone() }];
            pieces.extend((anchor.piece != no).then_some(own));
            let piece = Piece {
                txn,
                piece: no,
                pieces,
                anchor: anchor.piece,
                candidate: now,
                mode: Mode::Staged,
                deadline,
                max_ts: Timestamp::MAX,
                writes,
                validate: Vec::new(),
                validated_elsewhere: false,
            };
            // Large rows come from their file one or two at a time.
            alone = piece.writes.iter().map(weight).sum::<usize>() > staging.parallel * staging.piece_bytes;
            under_way.push(coordinator.in_task(send(coordinator.clone(), piece)));
        }
        match under_way.next().await {
            None => return Ok(staged),
            Some(Ok((_, End::Staged))) => anchored = true,
            Some(Ok((no, End::Split(writes)))) => {
                staged.sent.retain(|s| s.id.piece as usize != no);
                rest.again.extend(writes);
            }
            Some(Err(e)) => return Err(e),
        }
    }
}

/// Commits what was staged: above `above`, at `max_ts` at most.
pub(crate) async fn conclude(
    mut staged: Staged,
    candidate: Timestamp,
    max_ts: Timestamp,
    key_shared: BTreeSet<Key>,
    locks: Locks,
) -> Result<Timestamp, Error> {
    let coordinator = staged.coordinator.clone();
    let validate = std::mem::take(&mut staged.validate);
    let finish = staged.finish(locks);
    coordinator.metrics.pieces.record(finish.ids().len() as f64);
    let c = match fix(&coordinator, finish.ids(), candidate, max_ts).await {
        Ok(c) => c,
        Err(error) => return finish.give_up(GiveUp { error, certain: true }).await,
    };
    if bank::has("staged-notice-before-decision") {
        notify(&coordinator, finish.ids(), c);
    }
    // As R15: everything is prepared, so what is unchanged up to c now stays so.
    if let Err(e) = coordinator.validate_steps(finish.ids()[0].txn, validate, c).await {
        return finish.give_up(GiveUp { error: not_committed(e), certain: true }).await;
    }
    // Its own staged writes do not show in these reads.
    if let Err(error) = require_rows(&coordinator, ReadAs::exactly(finish.ids()[0].txn, c), key_shared).await
    {
        return finish.give_up(GiveUp { error, certain: true }).await;
    }
    match finish.decide(Decision::Commit(c)).await {
        Ok(AnchorReply::Decided(Decision::Commit(c))) => {
            notify(&coordinator, finish.ids(), c);
            finish.committed(c, true).await
        }
        Ok(AnchorReply::Decided(Decision::Abort)) => {
            let why = "recovered and aborted by another transaction".to_string();
            finish.aborted(Error::Serialization(why.into())).await
        }
        Ok(reply) => finish.unknown(format!("the anchor answers {reply:?}")).await,
        Err(e) => finish.give_up(GiveUp { error: not_committed(e), certain: false }).await,
    }
}

/// R37: one piece stands for all in its shard.
fn notify(coordinator: &Coordinator, ids: &[PieceId], c: Timestamp) {
    if coordinator.config.version.has(version::PIGGYBACKING) {
        let mut named = ids.to_vec();
        named.dedup_by_key(|id| coordinator.client.route_key(&id.key).start);
        coordinator.clock.update_written(c); // CM5
        named.chunks(NOTICED_SHARDS_MAX).for_each(|some| coordinator.client.notify_commit(some, c));
    }
}

/// R28 for all pieces; the highest p.
async fn fix(
    coordinator: &Coordinator,
    ids: &[PieceId],
    candidate: Timestamp,
    max_ts: Timestamp,
) -> Result<Timestamp, Error> {
    let all: Vec<PieceRef> = ids.iter().map(|id| PieceRef { piece: id.piece, key: id.key.clone() }).collect();
    let client = &coordinator.client;
    let send = |i: usize| {
        let pieces = if i == 0 { all.clone() } else { Vec::new() };
        let fix = Fix { id: ids[i].clone(), candidate, max_ts, pieces };
        async move { (i, coordinator.answer(|| client.fix(fix.clone()), || false).await) }
    };
    let (mut c, mut left) = (candidate, BTreeSet::from_iter(0..ids.len()));
    let mut answers = iter(left.clone()).map(send).buffer_unordered(FIXES_MAX);
    let mut slower =
        (!bank::has("fixes-crowd-each-other-out")).then_some(coordinator.config.staging.parallel);
    while let Some((i, answer)) = answers.next().await {
        match answer {
            Ok(Prepared::At(p)) if p >= candidate => {
                c = c.max(p);
                left.remove(&i);
            }
            Ok(Prepared::Refused(why)) => return Err(Error::Serialization(why)),
            Ok(other) => return Err(Error::Internal(format!("a staged piece was answered with {other:?}"))),
            // The requests may have crowded each other out of a leader's queue, as they would in every retry of
            // the transaction. The rest goes a few at a time.
            Err(api::Error::NotServed(_) | api::Error::Ambiguous(_))
                if let Some(parallel) = slower.take().filter(|parallel| ids.len() > *parallel) =>
            {
                answers = iter(left.clone()).map(send).buffer_unordered(parallel);
            }
            Err(e) => return Err(not_committed(e)),
        }
    }
    Ok(c)
}
