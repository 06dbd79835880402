//! Races of leases and commits whose windows are too narrow for random faults to hit reliably.

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_kv::{ClockWaits, KvStore, Lock, TxnOptions};

use super::{START_BALANCE, Stage, account_key, bytes, ledger_key};
use crate::fleet::Fleet;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Enough for a few round trips.
const MOMENT: Duration = Duration::from_millis(40);
/// Enough for an election, or for the recovery of a transaction.
const AMPLE: Duration = Duration::from_secs(30);

/// A leader is paused, replaced, and goes on without hearing of it. Its lease must have ended (SIM11).
pub fn paused_leader(seed: u64) -> Result<(), String> {
    stopped_leader(seed, Fleet::pause)
}

/// The same with a leader whose machine sleeps, so that its timers stand still too.
pub fn sleeping_leader(seed: u64) -> Result<(), String> {
    stopped_leader(seed, Fleet::sleep)
}

fn stopped_leader(seed: u64, stop: fn(&mut Fleet, NodeId, Duration)) -> Result<(), String> {
    let ([old, other, _], key) = (NODES, account_key(2));
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(key.clone(), old)])?;
    stage.cut_off(old, true);
    stop(&mut stage.fleet, old, 3 * AMPLE);
    stage.timed(other, TxnOptions::default(), key, Some(1))?;
    stage.fleet.heal(old);
    stage.wait(5 * MOMENT)
}

/// During a writer's commit wait, a node whose clock is ahead reads the row. A node whose clock is behind
/// reads it next, and must not see an older value (R24).
pub fn reads_during_commit_wait(seed: u64) -> Result<(), String> {
    let ([ahead, other, behind], key) = (NODES, account_key(2));
    let external = || TxnOptions { external: Some(ClockWaits::default()), ..TxnOptions::default() };
    let mut stage = Stage::open(seed, false, [120_000, 0, -120_000])?;
    stage.place(&[(key.clone(), ahead)])?;
    stage.wait(Duration::from_secs(1))?;
    for from in [ahead, other] {
        stage.world.net.clog(from, behind, stage.now() + 5 * MOMENT);
    }
    stage.wait(MOMENT)?;
    let _writer = stage.spawn(ahead, |node| async move {
        let mut txn = node.store.begin(external());
        txn.put(account_key(2), Some(bytes(1)))?;
        txn.commit().await
    });
    stage.wait(MOMENT)?;
    let first = stage.timed(ahead, external(), key.clone(), None)?.1;
    match (first, stage.timed(behind, external(), key, None)?.1) {
        (Some(1), Some(1)) => Ok(()),
        (Some(1), second) => Err(format!("CH5: 1 was read, and afterwards {second:?}")),
        _ => Err("the first read came before the write".into()),
    }
}

/// A coordinator validates its read, and dies while a prepare is delayed. Another transaction reads the row
/// of that prepare and overwrites the validated one. Recovery must abort the first (R18).
pub fn pushed_after_coordinator_died(seed: u64) -> Result<(), String> {
    let [anchor, other, gateway] = NODES;
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(account_key(2), anchor), (account_key(4), other), (ledger_key(1), other)])?;
    stage.wait(Duration::from_secs(1))?;
    stage.world.net.clog(gateway, anchor, stage.now() + 3 * MOMENT);
    let _first = stage.spawn(gateway, |node| async move {
        let mut txn = node.store.begin(TxnOptions::default());
        txn.get(&ledger_key(1), Lock::None).await?;
        txn.put(account_key(2), Some(bytes(1)))?;
        txn.put(account_key(4), Some(bytes(1)))?;
        txn.commit().await
    });
    stage.until(MOMENT, "one piece is prepared", |s| s.prepared() > 0)?;
    stage.kill(gateway);
    let seen = stage.insist(anchor, |node| async move {
        let mut txn = node.store.begin(TxnOptions::default());
        let seen = txn.get(&account_key(2), Lock::None).await?;
        txn.put(ledger_key(1), Some(bytes(1)))?;
        txn.commit().await.map(|_| seen)
    })?;
    if seen != Some(bytes(START_BALANCE)) {
        return Err("the second transaction came after the delayed prepare".into());
    }
    stage.until(AMPLE, "the first transaction is recovered", |s| s.prepared() == 0)?;
    match stage.timed(anchor, TxnOptions::default(), account_key(2), None)?.1 {
        Some(START_BALANCE) => Ok(()),
        _ => Err("T6: two transactions committed, and each missed the other's write".into()),
    }
}
