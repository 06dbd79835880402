//! Unlocks that are late, lost or needless (LR8, LR9, LR11, LR12). Node C is the gateway.

use std::ops::Range;
use std::time::Duration;

use isochrone_base::{Timestamp, TxnId};
use isochrone_node::cluster::message::{Ask, Kind, Message};
use isochrone_shard::api::LockMode::{KeyShare, Probe, Update};
use isochrone_shard::api::ShardClient;

use super::{A, C, FIRST, MOMENT, SECOND, cut_link, ensure, is_free, open, release, take, transfer};
use crate::net::LinkFaults;
use crate::script::calls::Action::{Hold, HoldAnswer, Lose, Pass};
use crate::script::{Stage, account_key};

/// The rows of one request.
const BATCH: usize = 1_000;

/// Account 4 has to be locked in its strongest mode, until its transaction releases it.
fn stays_locked(mut stage: Stage) -> Result<(), String> {
    stage.wait(2 * MOMENT)?;
    ensure(stage.leads(A, &account_key(4)), "the leader has changed")?;
    ensure(!is_free(&mut stage, account_key(4), KeyShare)?, "LR8: a late message has undone a lock")?;
    release(&mut stage, (C, FIRST), account_key(4))?;
    ensure(is_free(&mut stage, account_key(4), Update)?, "the last unlock is ignored")
}

/// What `give_back` sends stalls in a cut link. The row is locked again through a relay, and the link heals.
fn overtaken(seed: u64, give_back: fn(&mut Stage) -> Result<(), String>) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    cut_link(&stage, A, C);
    give_back(&mut stage)?;
    stage.wait(Duration::from_secs(2))?;
    take(&mut stage, (C, FIRST))?;
    stage.world.net.set_link_faults(LinkFaults::new());
    stays_locked(stage)
}

/// A request overtakes an unlock.
pub fn late_unlock(seed: u64) -> Result<(), String> {
    overtaken(seed, |stage| release(stage, (C, FIRST), account_key(4)))
}

/// A transaction releases a row and then probes it, and the unlock is lost.
pub fn probe_after_a_lost_unlock(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.intercept_unlocks(Lose);
    release(&mut stage, (C, FIRST), account_key(4))?;
    let probed = stage.play(C, "a row is probed", |node| async move {
        node.cluster.router.lock(FIRST, &account_key(4), Probe, Timestamp::MAX, Duration::ZERO).await
    })?;
    ensure(probed.is_ok(), "a probe is refused for the lock of its own transaction")?;
    stage.wait(Duration::from_secs(3))?;
    ensure(is_free(&mut stage, account_key(4), Update)?, "LR12: a probe has kept an orphan locked")
}

/// A request overtakes a downgrade.
pub fn late_downgrade(seed: u64) -> Result<(), String> {
    overtaken(seed, |stage| {
        stage.play(C, "a lock is lowered", |node| async move {
            node.cluster.router.downgrade(FIRST, &account_key(4), KeyShare);
        })
    })
}

/// While an unlock is on its way, the row is locked again at another leader, and the first one reclaims it.
pub fn late_unlock_of_a_reclaimed_lock(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.intercept_unlocks(Hold);
    release(&mut stage, (C, FIRST), account_key(4))?;
    transfer(&mut stage, C)?;
    take(&mut stage, (C, FIRST))?;
    transfer(&mut stage, A)?;
    stage.wait(5 * MOMENT)?;
    stage.release_calls();
    stays_locked(stage)
}

/// A request overtakes the answer that its lock is an orphan.
pub fn late_list_of_orphans(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.intercept_payloads(|from, _, payload| match Kind::split(payload) {
        Ok((Kind::Ask, body)) if from == A => match Ask::decode(body) {
            Ok(Ask::Orphans { .. }) => HoldAnswer,
            _ => Pass,
        },
        _ => Pass,
    });
    stage.intercept_unlocks(Lose);
    release(&mut stage, (C, FIRST), account_key(4))?;
    stage.until_held_from(C)?;
    take(&mut stage, (C, FIRST))?;
    stage.release_calls();
    stays_locked(stage)
}

/// A transaction commits in one step at another node than its gateway.
pub fn commit_without_an_unlock(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    let (go, holder) = stage.hold_account(C, 4);
    stage.wait(5 * MOMENT)?;
    ensure(!is_free(&mut stage, account_key(4), Update)?, "a written row is not locked")?;
    stage.intercept_unlocks(Hold);
    drop(go);
    stage.succeeds("the holder", holder)?;
    stage.wait(MOMENT)?;
    ensure(!stage.is_held_from(C), "the gateway has sent an unlock")?;
    ensure(is_free(&mut stage, account_key(4), Update)?, "LR11: a committed row stays locked")
}

fn lock_rows(stage: &mut Stage, txn: TxnId, ids: Range<u64>) -> Result<(), String> {
    for keys in Vec::from_iter(ids.map(account_key)).chunks(BATCH).map(<[_]>::to_vec) {
        let taken = stage.play(C, "locks are taken", |node| async move {
            node.cluster.router.lock_many(txn, &keys, Update, Timestamp::MAX, false).await
        })?;
        ensure(taken.map_err(|e| e.to_string())?.len() == BATCH, "a free row is not granted")?;
    }
    Ok(())
}

/// One transaction keeps its locks, which are checked first. A fault loses the unlock of another's 50,000.
fn lost_unlock(seed: u64, kept: u64, fault: fn(&Stage), wait_max: Duration) -> Result<(), String> {
    const ORPHANS: Range<u64> = 100_000..150_000;
    let mut stage = open(seed)?;
    lock_rows(&mut stage, FIRST, 4..4 + kept)?;
    lock_rows(&mut stage, SECOND, ORPHANS)?;
    fault(&stage);
    stage.spawn(C, |node| async move {
        node.cluster.router.unlock(SECOND, &Vec::from_iter(ORPHANS.map(account_key)));
    });
    stage.wait(wait_max)?;
    ensure(stage.leads(A, &account_key(4)), "the leader has changed")?;
    let locks = stage.node(A).ok_or("a node is down")?.local.locks().list();
    let [held, orphans] = [FIRST, SECOND].map(|txn| locks.iter().filter(|l| l.owner.txn == txn).count());
    ensure(held as u64 == kept, "a running transaction has lost locks")?;
    ensure(orphans == 0, &format!("LR9: {orphans} orphans are left after {wait_max:?}"))
}

/// An unlock is lost, and no path breaks.
pub fn orphans_behind_a_long_transaction(seed: u64) -> Result<(), String> {
    lost_unlock(seed, 2_000, |stage| stage.intercept_unlocks(Lose), Duration::from_secs(7))
}

/// An unlock is lost in a cut link, and the gateway stays reachable through a relay.
pub fn orphans_of_a_cut_link(seed: u64) -> Result<(), String> {
    lost_unlock(seed, 20_000, |stage| cut_link(stage, A, C), Duration::from_secs(3))
}
