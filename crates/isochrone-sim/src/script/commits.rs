//! Schedules in which chosen requests of one transfer's commit are delayed, lost or duplicated.
//!
//! The gateway and the leaders of the two pieces are three different nodes, so every request of the
//! coordinator crosses the network. At the end the transfer must be applied wholly or not at all (T1), and as
//! its client was told (T2, T3). The checkers of replica state run throughout.

use std::time::Duration;

use isochrone_base::{Key, NodeId};
use isochrone_kv::{Error, KvStore, Lock, Snapshot, TxnOptions};
use isochrone_shard::wire::Request::{Ask, Commit1, Decide, FollowUps, Notice, Prepare, Resolve};

use super::calls::Action::{Duplicate, Hold, HoldAnswer, Lose, Pass};
use super::calls::Rule;
use super::{Part, START_BALANCE, Stage, account_key, bytes, ledger_key, may_retry};
use crate::{LOOK_CLOSELY_EVERY_MS, Options, SETTLE_MAX, Tuning};

/// Leads the shard of accounts 2 and 3.
pub(super) const ANCHOR: NodeId = NodeId(1);
/// Leads the shard of accounts 4 to 7, and the ledger.
pub(super) const OTHER: NodeId = NodeId(2);
/// Coordinates the transaction.
pub(super) const GATEWAY: NodeId = NodeId(3);

const SECOND: Duration = Duration::from_secs(1);
/// Within this time the checkers have seen every record.
pub(super) const CHECKED: Duration = Duration::from_millis(LOOK_CLOSELY_EVERY_MS as u64 + 50);
/// Shards forget a transaction 4 s after its commit began. A request times out after 3.8 s.
pub(super) const EARLY_FLOOR: Tuning =
    Tuning { deadline_ms: 4_000, answer_wait_permille: 950, floor_lag_ms: 20, ..Tuning::USUAL };
/// The floor has passed under [`EARLY_FLOOR`], and the coordinator's second request has not timed out.
pub(super) const FORGOTTEN: Duration = Duration::from_secs(7);
/// The anchor commits, and the other piece does not hear of it.
const UNRESOLVED: Rule = |_, _, request| {
    if matches!(request, Notice(..) | Resolve { .. } | FollowUps(_) | Ask(_)) { Lose } else { Pass }
};

/// Starts a cluster whose leaders are placed as [`ANCHOR`] and [`OTHER`] say.
pub(super) fn open(seed: u64, tuning: Tuning) -> Result<Stage, String> {
    let mut stage = Stage::open_with(Options { nodes: 3, tuning, ..Options::quiet(seed) }, false, &[0; 3])?;
    stage.place(&[(account_key(2), ANCHOR), (account_key(4), OTHER), (ledger_key(1), OTHER)])?;
    stage.wait(SECOND)?;
    Ok(stage)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    OnePiece,
    TwoPieces,
    /// Also reads a row that it does not write, so it must be validated again if it is pushed (R15).
    TwoPiecesAndRead,
}

/// A transaction that moves 1 from one account to another.
struct Transfer {
    stage: Stage,
    rows: [Key; 2],
    answer: Part<Result<(), Error>>,
}

impl Transfer {
    fn start(seed: u64, tuning: Tuning, shape: Shape, rule: Rule) -> Result<Transfer, String> {
        Ok(Transfer::start_on(open(seed, tuning)?, shape, rule))
    }

    fn start_on(stage: Stage, shape: Shape, rule: Rule) -> Transfer {
        stage.intercept_calls(rule);
        let rows = [2, if shape == Shape::OnePiece { 3 } else { 5 }].map(account_key);
        let keys = rows.clone();
        let answer = stage.spawn(GATEWAY, |node| async move {
            let mut txn = node.store.begin(TxnOptions::default());
            if shape == Shape::TwoPiecesAndRead {
                txn.get(&ledger_key(1), Lock::None).await?;
            }
            for (key, change) in keys.into_iter().zip([-1, 1]) {
                txn.get(&key, Lock::None).await?;
                txn.put(key, Some(bytes(START_BALANCE + change)))?;
            }
            txn.commit().await.map(drop)
        });
        Transfer { stage, rows, answer }
    }

    /// A reader overtakes the second piece and pushes its timestamp. The rule applies from then on.
    fn pushed(stage: Stage, shape: Shape, rule: Rule) -> Result<Transfer, String> {
        let mut transfer = Transfer::start_on(stage, shape, |_, to, request| match (to, request) {
            (OTHER, Prepare(_)) => Hold,
            _ => Pass,
        });
        transfer.stage.until_held_from(GATEWAY)?;
        transfer.stage.wait(SECOND / 20)?;
        transfer.change_of(1)?;
        transfer.stage.intercept_calls(rule);
        Ok(transfer)
    }

    /// Runs until the transfer is committed and its second piece is still prepared.
    fn unresolved(seed: u64, tuning: Tuning) -> Result<Transfer, String> {
        let mut transfer = Transfer::start(seed, tuning, Shape::TwoPieces, UNRESOLVED)?;
        transfer.stage.wait(CHECKED)?;
        if !transfer.answer.is_done() || transfer.stage.prepared() == 0 {
            return Err("the transfer left no unresolved piece".into());
        }
        Ok(transfer)
    }

    /// Reads by how much a row's balance has changed.
    fn change_of(&mut self, row: usize) -> Result<i64, String> {
        let balance = self.stage.timed(OTHER, TxnOptions::default(), self.rows[row].clone(), None)?.1;
        Ok(balance.ok_or("an account is gone")? - START_BALANCE)
    }

    /// Waits until something is held, keeps it back for a while, and finishes.
    fn delay(mut self, sender: NodeId, time: Duration) -> Result<(), String> {
        self.stage.until_held_from(sender)?;
        self.stage.wait(time)?;
        self.finish()
    }

    /// Delivers everything, and compares the rows with what the client was told.
    fn finish(mut self) -> Result<(), String> {
        self.stage.release_calls();
        self.stage.until(SETTLE_MAX, "the client is answered", |_| self.answer.is_done())?;
        self.stage.wait(CHECKED)?;
        let applied = match [self.change_of(0)?, self.change_of(1)?] {
            [0, 0] => false,
            [-1, 1] => true,
            changes => return Err(format!("T1: the balances changed by {changes:?}")),
        };
        match self.answer.take().expect("it is done") {
            Ok(()) if !applied => return Err("T2: an acknowledged transfer is missing".into()),
            Ok(()) | Err(Error::Unknown(_)) => {}
            Err(e) if applied => {
                return Err(format!("T3: the transfer is applied, and its client heard: {e}"));
            }
            Err(e) => may_retry(&e)?,
        }
        self.stage.wait(CHECKED)
    }
}

/// A one-step commit succeeds, and its answer is late. The coordinator's request to abort must find the
/// commit.
pub fn late_commit_answer(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, _, request| if matches!(request, Commit1(_)) { HoldAnswer } else { Pass };
    Transfer::start(seed, Tuning::USUAL, Shape::OnePiece, rule)?.delay(ANCHOR, 8 * SECOND)
}

/// As [`late_commit_answer`], but the request to abort arrives after the anchor has forgotten the commit.
pub fn abort_after_the_floor(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, _, request| match request {
        Commit1(_) => HoldAnswer,
        Decide { .. } => Hold,
        _ => Pass,
    };
    Transfer::start(seed, EARLY_FLOOR, Shape::OnePiece, rule)?.delay(ANCHOR, FORGOTTEN)
}

/// As [`late_commit_answer`], but the request to abort times out too. The outcome is unknown (R22).
pub fn silent_anchor(seed: u64) -> Result<(), String> {
    let rule: Rule =
        |_, _, request| if matches!(request, Commit1(_) | Decide { .. }) { HoldAnswer } else { Pass };
    Transfer::start(seed, EARLY_FLOOR, Shape::OnePiece, rule)?.delay(ANCHOR, 9 * SECOND)
}

/// Both pieces are prepared, and their answers are late. Recovery commits before the coordinator gives up.
pub fn late_prepare_answers(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, _, request| if matches!(request, Prepare(_)) { HoldAnswer } else { Pass };
    Transfer::start(seed, Tuning::USUAL, Shape::TwoPieces, rule)?.delay(ANCHOR, 8 * SECOND)
}

/// A one-step commit arrives after its candidate timestamp was closed, and must be pushed (T7).
pub fn commit_below_closed(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, _, request| if matches!(request, Commit1(_)) { Hold } else { Pass };
    Transfer::start(seed, Tuning::USUAL, Shape::OnePiece, rule)?.delay(GATEWAY, 3 * SECOND)
}

/// Recovery finds nothing at the anchor, whose prepare arrives afterwards (R18).
pub fn late_anchor_prepare(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, to, request| match (to, request) {
        (ANCHOR, Prepare(_)) => Hold,
        (ANCHOR, Resolve { .. }) => Lose,
        _ => Pass,
    };
    Transfer::start(seed, Tuning::USUAL, Shape::TwoPieces, rule)?.delay(GATEWAY, 3 * SECOND)
}

/// Recovery probes the second piece, whose prepare arrives afterwards and must be refused (R18.2).
pub fn prepare_after_probe(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, to, request| match (to, request) {
        (OTHER, Prepare(_)) => Hold,
        (OTHER, Resolve { .. }) => Lose,
        _ => Pass,
    };
    Transfer::start(seed, Tuning::USUAL, Shape::TwoPieces, rule)?.delay(GATEWAY, 3 * SECOND)
}

/// A prepare arrives a second time while its piece is still prepared, and must keep its timestamp (T4).
pub fn duplicate_while_prepared(seed: u64) -> Result<(), String> {
    let rule: Rule = |from, to, request| match (to, request) {
        (OTHER, Prepare(_)) => Duplicate,
        _ => UNRESOLVED(from, to, request),
    };
    Transfer::start(seed, Tuning::USUAL, Shape::TwoPieces, rule)?.delay(GATEWAY, 2 * SECOND)
}

/// A transfer is acknowledged, and its decision is late. Recovery must commit it (R14, R18).
pub fn late_decision(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, _, request| if matches!(request, Decide { .. }) { Hold } else { Pass };
    Transfer::start(seed, Tuning::USUAL, Shape::TwoPieces, rule)?.delay(GATEWAY, 3 * SECOND)
}

/// The prepare of a piece that recovery has blocked arrives after the shard has forgotten that (R11.2).
pub fn prepare_after_the_floor(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, to, request| match (to, request) {
        (OTHER, Prepare(_)) => Hold,
        _ => Pass,
    };
    let mut transfer = Transfer::start(seed, EARLY_FLOOR, Shape::TwoPieces, rule)?;
    transfer.stage.until_held_from(GATEWAY)?;
    transfer.stage.wait(FORGOTTEN)?;
    transfer.stage.intercept_calls(UNRESOLVED);
    transfer.stage.wait(CHECKED)?;
    transfer.finish()
}

/// The floors pass while a piece is unresolved. Its prepare and the anchor's record must stay (R20, R21).
pub fn unresolved_past_the_floor(seed: u64) -> Result<(), String> {
    let mut transfer = Transfer::unresolved(seed, EARLY_FLOOR)?;
    // A shard raises its floor only if that drops a record.
    for account in [3, 4] {
        transfer.stage.timed(GATEWAY, TxnOptions::default(), account_key(account), Some(1))?;
    }
    transfer.stage.wait(FORGOTTEN)?;
    transfer.finish()
}

/// A shard splits at an unresolved piece, which must move to the right half.
pub fn split_at_a_prepare(seed: u64) -> Result<(), String> {
    let mut transfer = Transfer::unresolved(seed, Tuning::USUAL)?;
    transfer.stage.insist(OTHER, |node| async move { node.store.split_at(vec![account_key(5)]).await })?;
    transfer.finish()
}

/// A pushed transfer is acknowledged, and its decision is late. Recovery must commit it at the highest
/// timestamp of its prepares (R18.3).
pub fn recovery_of_unequal_prepares(seed: u64) -> Result<(), String> {
    // Only the anchor's node recovers, and it hears of its own, lower prepare first.
    let rule: Rule = |_, _, request| if matches!(request, Decide { .. } | Ask(_)) { Hold } else { Pass };
    let mut transfer = Transfer::pushed(open(seed, Tuning::USUAL)?, Shape::TwoPieces, rule)?;
    let stage = &mut transfer.stage;
    // Between the timestamps of the two prepares.
    let between = stage.node(OTHER).expect("it is up").clock.physical().minus_micros(25_000);
    stage.wait(3 * SECOND)?;
    let past = TxnOptions { snapshot: Snapshot::At(between), ..TxnOptions::default() };
    if stage.timed(ANCHOR, past, account_key(2), None)?.1 != Some(START_BALANCE) {
        return Err("T5: the transfer committed below a read that did not see it".into());
    }
    transfer.finish()
}

/// Recovery aborts a pushed transfer before the coordinator's decision to commit arrives (R15).
pub fn recovery_decides_first(seed: u64) -> Result<(), String> {
    let rule: Rule = |_, _, request| if matches!(request, Decide { .. }) { Hold } else { Pass };
    Transfer::pushed(open(seed, Tuning::USUAL)?, Shape::TwoPiecesAndRead, rule)?.delay(GATEWAY, 3 * SECOND)
}

/// The coordinator commits a pushed transfer before recovery's decision to abort arrives (R18).
pub fn coordinator_decides_first(seed: u64) -> Result<(), String> {
    let stage = open(seed, Tuning::USUAL)?;
    let mut transfer =
        Transfer::pushed(stage, Shape::TwoPiecesAndRead, |from, _, request| match (from, request) {
            // The anchor's own recovery must not get as far as a decision.
            (ANCHOR, _) => Lose,
            (_, Decide { .. }) => Hold,
            _ => Pass,
        })?;
    transfer.stage.until_held_from(OTHER)?;
    transfer.stage.intercept_calls(|from, _, request| match (from, request) {
        (GATEWAY, Decide { .. }) => Pass,
        (OTHER, _) => Hold,
        _ => Lose,
    });
    transfer.delay(OTHER, CHECKED)
}
