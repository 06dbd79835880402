//! Schedules of a transfer that is acknowledged and not yet resolved: commit notices (R34, R37), early
//! resolution (R35) and batches of follow-ups (R36).
//!
//! The nodes are placed as in [`super::commits`]. Most schedules keep the decision and recovery away, so that
//! the notice is all that a leaseholder knows. The final balances are read when no prepare is left.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, KeyRange, NodeId, Timestamp};
use isochrone_consensus::RaftMessageType::MsgAppend;
use isochrone_kv::{Error, Isolation, KvStore, KvTxn, Lock, ScanOptions, Snapshot, TxnOptions};
use isochrone_node::Node;
use isochrone_shard::wire::Request::{Ask, Decide, FollowUps, Notice, Prepare, Probe, Resolve};

use super::calls::Action::{Hold, HoldAnswer, Lose, Pass};
use super::calls::Rule;
use super::commits::{ANCHOR, CHECKED, EARLY_FLOOR, FORGOTTEN, GATEWAY, OTHER, open};
use super::steps::{Victim, make_busy};
use super::{Death, Moment, Part, START_BALANCE, Stage, Step, Watched, When};
use super::{account_key, bytes, ledger_key, may_retry, number};
use crate::{SETTLE_MAX, Tuning};

/// Enough for a few round trips.
const MOMENT: Duration = Duration::from_millis(40);
/// What the transfer adds to the rows of its pieces.
const TRANSFERRED: [i64; 2] = [-1, 1];
/// What the next writer of a row adds to it.
const DEPOSIT: i64 = 10;

/// Neither the coordinator nor recovery gets the anchor to decide.
const UNDECIDED: Rule = |_, _, request| match request {
    Decide { .. } | FollowUps(_) | Ask(_) | Probe(_) => Lose,
    _ => Pass,
};

/// A piece of the transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Piece {
    /// The anchor, whose early resolution is the decision.
    Anchor,
    /// The second piece.
    Other,
}

/// Both pieces, in key order.
pub const PIECES: [Piece; 2] = [Piece::Anchor, Piece::Other];

impl Piece {
    fn row(self) -> Key {
        account_key([2, 5][self as usize])
    }

    fn leader(self) -> NodeId {
        [ANCHOR, OTHER][self as usize]
    }

    /// The changes after the transfer and a deposit to this piece's row.
    fn with_deposit(self) -> [i64; 2] {
        PIECES.map(|piece| TRANSFERRED[piece as usize] + if piece == self { DEPOSIT } else { 0 })
    }
}

/// A snapshot between the timestamps of the two prepares sees neither noticed piece, and one at the commit
/// timestamp sees both.
pub fn snapshot_below_the_commit(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    stage.intercept_calls(|_, to, request| match (to, request) {
        (ANCHOR, Prepare(_)) => Hold,
        _ => Pass,
    });
    let answer = stage.spawn(GATEWAY, transfer);
    stage.until_held_from(GATEWAY)?;
    stage.wait(MOMENT)?;
    // This read pushes the anchor's prepare.
    stage.timed(ANCHOR, TxnOptions::default(), Piece::Anchor.row(), None)?;
    stage.intercept_calls(UNDECIDED);
    let c = success(&mut stage, &answer)?;
    for (ts, expected) in [(c.minus_micros(1), [0, 0]), (c, TRANSFERRED)] {
        let found = stage.insist(GATEWAY, move |node| changes(node, Snapshot::At(ts)))?;
        if found != expected {
            return Err(format!("SIM1: a transfer at {c} shows as {found:?} at {ts}"));
        }
    }
    require_prepared(&stage, &PIECES)?;
    finish(stage, &[TRANSFERRED])
}

/// Scans in both directions, in small pages and in large ones, take the rows of noticed pieces.
pub fn scan_of_noticed_pieces(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    commit_under(&mut stage, UNDECIDED)?;
    require_scanned(&mut stage)?;
    require_prepared(&stage, &PIECES)?;
    finish(stage, &[TRANSFERRED])
}

/// The same for a staged transfer, whose second piece has a body and cannot be resolved (R37).
pub fn scan_of_noticed_bodies(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning { staged_rows: 2, ..Tuning::USUAL })?;
    stage.intercept_calls(|_, _, request| match request {
        Resolve { .. } => Hold,
        Ask(_) => Lose,
        _ => Pass,
    });
    let answer = stage.spawn(GATEWAY, |node| async move {
        let mut txn = begin_transfer(&node).await?;
        [4, 6].into_iter().try_for_each(|id| txn.put(account_key(id), Some(bytes(START_BALANCE))))?;
        txn.commit().await
    });
    success(&mut stage, &answer)?;
    require_scanned(&mut stage)?;
    require_prepared(&stage, &[Piece::Other])?;
    finish(stage, &[TRANSFERRED])
}

/// A staged transfer gets its timestamps and then fails its validation. Its abort is late, and a reader who
/// comes before must not see its rows (R37).
pub fn staged_transfer_that_fails_validation(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning { staged_rows: 1, ..Tuning::USUAL })?;
    let txn = stage.insist(GATEWAY, |node| async move {
        let mut txn = begin_transfer(&node).await?;
        txn.get(&ledger_key(1), Lock::None).await.map(|_| txn)
    })?;
    stage.timed(GATEWAY, TxnOptions::default(), ledger_key(1), Some(1))?;
    stage.intercept_calls(|_, _, request| if matches!(request, Decide { .. }) { Hold } else { Pass });
    let answer = stage.spawn(GATEWAY, |_| async { txn.commit().await });
    stage.until_held_from(GATEWAY)?;
    let reader = stage.spawn(GATEWAY, |node| changes(node, Snapshot::Now));
    stage.wait(2 * MOMENT)?;
    require_prepared(&stage, &PIECES)?;
    stage.release_calls();
    stage.until(SETTLE_MAX, "the transfer is answered", |_| answer.is_done())?;
    match (answer.take(), success(&mut stage, &reader)?) {
        (Some(Err(Error::Serialization(_))), [0, 0]) => finish(stage, &[[0, 0]]),
        (Some(Err(Error::Serialization(_))), found) => {
            Err(format!("T3: an aborted transfer shows as {found:?}"))
        }
        (other, _) => Err(format!("the schedule needs a conflict, and the transfer ends with {other:?}")),
    }
}

/// Fails unless scans show the transfer.
fn require_scanned(stage: &mut Stage) -> Result<(), String> {
    for (reverse, rows_max) in [(false, 100), (true, 100), (false, 1), (true, 1)] {
        let mut found = stage.insist(GATEWAY, move |node| async move {
            let mut txn = node.store.begin(TxnOptions::default());
            let (mut rest, mut values) = (Some(KeyRange::new(account_key(2), account_key(7))), Vec::new());
            while let Some(range) = rest {
                let page = txn.scan(&range, ScanOptions { reverse, rows_max }).await?;
                for (_, value) in &page.rows {
                    values.push(number(value).map_err(Error::Internal)? - START_BALANCE);
                }
                rest = page.rest;
            }
            Ok(values)
        })?;
        if reverse {
            found.reverse();
        }
        if found != [-1, 0, 0, 1, 0] {
            return Err(format!("T2: a scan after an acknowledged transfer finds the changes {found:?}"));
        }
    }
    Ok(())
}

/// The anchor commits, and the other piece gets neither notice nor resolution. Its reader must wait (R4).
pub fn read_without_a_notice(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    commit_under(&mut stage, |_, _, request| match request {
        Notice(..) => Lose,
        Resolve { .. } => Hold,
        _ => Pass,
    })?;
    let reader = stage.spawn(GATEWAY, |node| changes(node, Snapshot::Now));
    stage.wait(2 * MOMENT)?;
    require_prepared(&stage, &[Piece::Other])?;
    stage.release_calls();
    match success(&mut stage, &reader)? {
        TRANSFERRED => finish(stage, &[TRANSFERRED]),
        found => Err(format!("SIM1: a reader finds the changes {found:?}")),
    }
}

/// Stale readers of a noticed piece write other rows. One validates by a request (R10), one in its own piece.
pub fn validation_meets_a_notice(seed: u64) -> Result<(), String> {
    stale_readers(seed, UNDECIDED, &[ledger_key(1), account_key(6)])
}

/// As [`validation_meets_a_notice`], but the notice is lost.
pub fn validation_without_a_notice(seed: u64) -> Result<(), String> {
    let rule: Rule = |from, to, request| match request {
        Notice(..) => Lose,
        _ => UNDECIDED(from, to, request),
    };
    stale_readers(seed, rule, &[ledger_key(1), account_key(6)])
}

/// A stale reader of a noticed piece writes the same row, which would lose the transfer's update.
pub fn write_meets_a_notice(seed: u64) -> Result<(), String> {
    stale_readers(seed, UNDECIDED, &[Piece::Other.row()])
}

/// For each key, a transaction reads a row before the transfer changes it, and writes that key afterwards.
fn stale_readers(seed: u64, rule: Rule, written: &[Key]) -> Result<(), String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    let mut readers = Vec::new();
    for key in written {
        let mut txn = stage.insist(GATEWAY, |node| async move {
            let mut txn = node.store.begin(TxnOptions::default());
            txn.get(&Piece::Other.row(), Lock::None).await?;
            Ok(txn)
        })?;
        txn.put(key.clone(), Some(bytes(0))).map_err(|e| e.to_string())?;
        readers.push(txn);
    }
    commit_under(&mut stage, rule)?;
    for txn in readers {
        require_prepared(&stage, &PIECES)?;
        match stage.play(GATEWAY, "a stale reader ends", |_| async { txn.commit().await })? {
            Ok(_) => return Err("T6: a transaction committed although the row it read had changed".into()),
            Err(Error::Serialization(_)) => {}
            Err(e) => return Err(format!("a stale reader failed without a conflict: {e}")),
        }
    }
    finish(stage, &[TRANSFERRED])
}

/// The floors pass before the anchor has decided. Recovery must still find both prepares (CM3).
pub fn undecided_past_the_floor(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, EARLY_FLOOR)?;
    commit_under(&mut stage, UNDECIDED)?;
    // A shard raises its floor only if that drops a record.
    stage.timed(GATEWAY, TxnOptions::default(), account_key(4), Some(1))?;
    stage.wait(FORGOTTEN)?;
    finish(stage, &[TRANSFERRED])
}

/// The next writer resolves the second piece, whose floor then passes before the anchor has decided. Recovery
/// must find its tombstone, and commit.
pub fn early_resolution_past_the_floor(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, EARLY_FLOOR)?;
    let c = commit_under(&mut stage, UNDECIDED)?;
    stage.insist(GATEWAY, |node| async move { deposit(node, Piece::Other).await?.commit().await })?;
    let found = stage.insist(GATEWAY, move |node| changes(node, Snapshot::At(c)))?;
    if found != TRANSFERRED {
        return Err(format!("SIM1: an overwritten transfer shows as {found:?} at its own timestamp"));
    }
    stage.wait(FORGOTTEN)?;
    require_prepared(&stage, &[Piece::Anchor])?;
    finish(stage, &[Piece::Other.with_deposit()])
}

/// A node dies at a moment of the commit that resolves a piece early, and stays down past the deadline.
pub fn death_at_an_early_resolution(
    seed: u64,
    piece: Piece,
    victim: Victim,
    moment: Moment,
) -> Result<(), String> {
    let victim = match victim {
        Victim::Coordinator => GATEWAY,
        Victim::Anchor => ANCHOR,
        Victim::Other => OTHER,
    };
    let mut stage = open(seed, EARLY_FLOOR)?;
    commit_under(&mut stage, UNDECIDED)?;
    let writer = stage.insist(GATEWAY, move |node| deposit(node, piece))?;
    require_prepared(&stage, &PIECES)?;
    {
        let mut watch = stage.watch().state();
        watch.watched = Some(Watched { txn: writer.id(), anchor: piece.row(), other: piece.row() });
        let when = When::Call { step: Step::Commit1, moment, from: GATEWAY };
        watch.deaths.push_back(Death { victim, when });
    }
    let answer = stage.spawn(GATEWAY, |_| async { writer.commit().await });
    stage.until(SETTLE_MAX, "ST1: the victim dies", |stage| stage.node(victim).is_none())?;
    stage.wait(FORGOTTEN)?;
    stage.restart(victim);
    stage.until(SETTLE_MAX, "the victim is back, and the writer has ended", |stage| {
        stage.node(victim).is_some() && (victim == GATEWAY || answer.is_done())
    })?;
    let is_applied = matches!(moment, Moment::Answered | Moment::Heard);
    match answer.take() {
        None | Some(Err(Error::Unknown(_))) if !is_applied => {
            finish(stage, &[TRANSFERRED, piece.with_deposit()])
        }
        None | Some(Ok(_) | Err(Error::Unknown(_))) => finish(stage, &[piece.with_deposit()]),
        Some(Err(e)) => may_retry(&e).and_then(|()| finish(stage, &[TRANSFERRED])),
    }
}

/// A batch of resolutions reaches a node that has just handed the shard over. If that node confirmed it, the
/// anchor would forget the transfer, and recovery would abort the piece.
pub fn follow_up_to_a_former_leader(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, EARLY_FLOOR)?;
    let shard = stage.shard_of(&Piece::Other.row())?;
    stage.intercept_calls(|_, to, request| match (to, request) {
        // With a notice, the hand-over would resolve the piece.
        (_, Notice(..)) => Lose,
        (OTHER, FollowUps(_)) => Hold,
        _ => Pass,
    });
    let answer = stage.spawn(GATEWAY, |node| async move {
        let txn = begin_transfer(&node).await?;
        make_busy(&node).await?;
        txn.commit().await
    });
    success(&mut stage, &answer)?;
    stage.until_held_from(GATEWAY)?;
    require_prepared(&stage, &[Piece::Other])?;
    stage.insist(OTHER, move |node| async move { node.store.transfer_leader(shard, GATEWAY).await })?;
    stage.intercept_calls(|_, _, request| if matches!(request, Ask(_)) { Lose } else { Pass });
    stage.wait(FORGOTTEN)?;
    finish(stage, &[TRANSFERRED])
}

/// A depositor waits for the transfer's lock on a row, whose shard can commit no entry after the prepare.
/// Returns whether the depositor read the row all the same.
pub fn next_holder_reads_while_the_log_stalls(
    seed: u64,
    isolation: Isolation,
    has_notice: bool,
) -> Result<bool, String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    let shard = stage.shard_of(&Piece::Other.row())?;
    stage.intercept_calls(|_, to, request| match (to, request) {
        (OTHER, Prepare(_)) => HoldAnswer,
        _ => Pass,
    });
    let answer = stage.spawn(GATEWAY, transfer);
    stage.until_held_from(OTHER)?;
    stage.watch().filter.withhold(shard, |(_, _, kind)| kind == MsgAppend);
    let waiter = stage.spawn(ANCHOR, move |node| async move {
        let mut txn = node.store.begin(TxnOptions { isolation, ..TxnOptions::default() });
        add(&mut *txn, Piece::Other, DEPOSIT).await.map(|()| txn)
    });
    stage.wait(MOMENT)?;
    if waiter.is_done() {
        return Err("the depositor did not wait for the lock".into());
    }
    stage.intercept_calls(match has_notice {
        true => |_, _, _| Pass,
        false => |_, _, request| if matches!(request, Notice(..)) { Lose } else { Pass },
    });
    success(&mut stage, &answer)?;
    stage.wait(MOMENT)?;
    require_prepared(&stage, &[Piece::Other])?;
    let has_read = waiter.is_done();
    stage.watch().filter.open();
    let txn = success(&mut stage, &waiter)?;
    let answer = stage.spawn(ANCHOR, |_| async { txn.commit().await });
    success(&mut stage, &answer)?;
    finish(stage, &[Piece::Other.with_deposit()]).map(|()| has_read)
}

async fn balance(txn: &mut dyn KvTxn, piece: Piece, lock: Lock) -> Result<i64, Error> {
    number(&txn.get(&piece.row(), lock).await?.unwrap_or_default()).map_err(Error::Internal)
}

async fn add(txn: &mut dyn KvTxn, piece: Piece, amount: i64) -> Result<(), Error> {
    let before = balance(txn, piece, Lock::Exclusive).await?;
    txn.put(piece.row(), Some(bytes(before + amount)))
}

/// A transfer that is ready to commit.
async fn begin_transfer(node: &Node) -> Result<Box<dyn KvTxn>, Error> {
    let mut txn = node.store.begin(TxnOptions::default());
    for (piece, amount) in PIECES.into_iter().zip(TRANSFERRED) {
        add(&mut *txn, piece, amount).await?;
    }
    Ok(txn)
}

async fn transfer(node: Arc<Node>) -> Result<Timestamp, Error> {
    begin_transfer(&node).await?.commit().await
}

/// A deposit that is ready to commit.
async fn deposit(node: Arc<Node>, piece: Piece) -> Result<Box<dyn KvTxn>, Error> {
    let mut txn = node.store.begin(TxnOptions::default());
    add(&mut *txn, piece, DEPOSIT).await.map(|()| txn)
}

/// By how much the two balances have changed, in one snapshot.
async fn changes(node: Arc<Node>, snapshot: Snapshot) -> Result<[i64; 2], Error> {
    let mut txn = node.store.begin(TxnOptions { snapshot, ..TxnOptions::default() });
    let mut changes = [0; 2];
    for piece in PIECES {
        changes[piece as usize] = balance(&mut *txn, piece, Lock::None).await? - START_BALANCE;
    }
    Ok(changes)
}

/// Waits for a part that must not fail.
fn success<T>(stage: &mut Stage, part: &Part<Result<T, Error>>) -> Result<T, String> {
    stage.until(SETTLE_MAX, "a client is answered", |_| part.is_done())?;
    part.take().expect("it is done").map_err(|e| format!("a transaction failed: {e}"))
}

/// Commits the transfer under a rule, and lets its notices arrive.
fn commit_under(stage: &mut Stage, rule: Rule) -> Result<Timestamp, String> {
    stage.intercept_calls(rule);
    let answer = stage.spawn(GATEWAY, transfer);
    let c = success(stage, &answer)?;
    stage.wait(MOMENT).map(|()| c)
}

/// Fails unless exactly these pieces are still prepared at their leaders.
fn require_prepared(stage: &Stage, expected: &[Piece]) -> Result<(), String> {
    let is_prepared = |piece: &Piece| {
        let shards = stage.node(piece.leader()).expect("it is up").local.shards().states_light();
        shards.iter().any(|shard| shard.ranges.contains(&piece.row()) && shard.prepared > 0)
    };
    let found: Vec<Piece> = PIECES.into_iter().filter(is_prepared).collect();
    if found != expected {
        return Err(format!("the schedule needs {expected:?} prepared, and finds {found:?}"));
    }
    Ok(())
}

/// Lets everything pass, and waits until all is resolved. The changes must be among those allowed.
fn finish(mut stage: Stage, allowed: &[[i64; 2]]) -> Result<(), String> {
    stage.release_calls();
    stage.until(SETTLE_MAX, "T11: all pieces are resolved", |stage| stage.prepared() == 0)?;
    stage.wait(CHECKED)?;
    let found = stage.insist(GATEWAY, |node| changes(node, Snapshot::Now))?;
    if !allowed.contains(&found) {
        let id = if found.iter().filter(|change| **change == 0).count() == 1 { "T1" } else { "T2" };
        return Err(format!("{id}: the balances changed by {found:?}, which is not in {allowed:?}"));
    }
    stage.until(SETTLE_MAX, "all tombstones are released", Stage::is_finished)?;
    stage.same_replicas()
}
