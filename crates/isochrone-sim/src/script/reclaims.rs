//! Row locks across changes of leader, while reclaims and grants are late or lost (LR1 to LR7, LR10).
//!
//! All rows are in one shard, which node A leads at first. Most scripts send their requests to a gateway's
//! router, and move the leadership by a transfer: a failure leads to the same reclaim, but at any node.

pub mod unlocks;

use std::time::Duration;

use isochrone_base::{Key, KeyRange, NodeId, Timestamp, TxnId};
use isochrone_kv::{self as kv, Isolation, KvStore, Lock, TxnOptions};
use isochrone_node::cluster::mesh::{Pace, Report};
use isochrone_shard::api::LockMode::{self, KeyShare, Probe, Share, Update, Write};
use isochrone_shard::api::{Error, ShardClient};
use isochrone_shard::wire::Request;

use super::calls::Action::{FailAnswer, Hold, HoldAnswer, Lose, Pass};
use super::{Part, START_BALANCE, Stage, account_key};
use crate::SETTLE_MAX;
use crate::net::LinkFault;
use crate::time::sleep;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const FIRST: TxnId = TxnId(1);
const SECOND: TxnId = TxnId(2);
/// Only tries whether a row is free.
const PROBER: TxnId = TxnId(3);
/// Enough for a few round trips. Ten are well below a grace period, and below the age of an orphaned lock.
const MOMENT: Duration = Duration::from_millis(40);
/// Longer than a grace period.
const PAST_GRACE: Duration = Duration::from_millis(1_700);

type Answer = Part<Result<(), Error>>;

fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(account_key(4), A)]).map(|()| stage)
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Asks until a leader answers. Only the prober waits for no holder.
fn ask(stage: &Stage, (node, txn): (NodeId, TxnId), key: Key, mode: LockMode) -> Answer {
    let wait_max = if txn == PROBER { Duration::ZERO } else { SETTLE_MAX };
    stage.spawn(node, |node| async move {
        loop {
            match node.cluster.router.lock(txn, &key, mode, Timestamp::MAX, wait_max).await {
                Err(Error::NotServed(_) | Error::NotLeader { .. }) => sleep(MOMENT / 8).await,
                answer => return answer.map(drop),
            }
        }
    })
}

fn is_granted(stage: &mut Stage, answer: Answer) -> Result<bool, String> {
    stage.until(SETTLE_MAX, "a request for a lock is answered", |_| answer.is_done())?;
    match answer.take().expect("it is done") {
        Ok(()) => Ok(true),
        Err(Error::LockTimeout(_)) => Ok(false),
        Err(e) => Err(e.to_string()),
    }
}

/// Locks account 4.
fn take(stage: &mut Stage, who: (NodeId, TxnId)) -> Result<(), String> {
    let answer = ask(stage, who, account_key(4), Update);
    ensure(is_granted(stage, answer)?, "a free row is not granted")
}

fn release(stage: &mut Stage, (node, txn): (NodeId, TxnId), key: Key) -> Result<(), String> {
    stage.play(node, "a lock is released", |node| async move { node.cluster.router.unlock(txn, &[key]) })?;
    stage.wait(MOMENT)
}

fn is_free(stage: &mut Stage, key: Key, mode: LockMode) -> Result<bool, String> {
    let answer = ask(stage, (B, PROBER), key.clone(), mode);
    let is_free = is_granted(stage, answer)?;
    release(stage, (B, PROBER), key).map(|()| is_free)
}

fn cut_link(stage: &Stage, a: NodeId, b: NodeId) {
    stage.world.net.set_link_faults([(a, b), (b, a)].map(|way| (way, LinkFault::LosesAll)).into());
}

fn begin_transfer(stage: &mut Stage, to: NodeId) -> Result<Part<()>, String> {
    let shard = stage.shard_of(&account_key(4))?;
    Ok(stage.spawn(to, |node| async move {
        while node.store.transfer_leader(shard, to).await.is_err() {
            sleep(MOMENT).await;
        }
    }))
}

/// Returns a moment after the leader has changed.
fn transfer(stage: &mut Stage, to: NodeId) -> Result<(), String> {
    let moved = begin_transfer(stage, to)?;
    stage.until(SETTLE_MAX, "the leadership moves", |_| moved.is_done())?;
    stage.until(SETTLE_MAX, "the new leader is elected", |stage| stage.leads(to, &account_key(4)))?;
    stage.wait(MOMENT)
}

impl Stage {
    /// Gives a key's shard a leader whose reclaims are lost, and with them the locks of all other gateways.
    pub(super) fn place_without_locks(&mut self, key: Key, to: NodeId) -> Result<(), String> {
        self.intercept_reclaims(Lose);
        self.place(&[(key, to)])?;
        self.wait(PAST_GRACE)?;
        self.intercept_reclaims(Pass);
        Ok(())
    }
}

/// Transactions of two gateways hold rows, and two more wait for them. Then the rows' leader is killed.
pub fn killed_leader(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(account_key(4), C)])?;
    let holders = [stage.hold_account(A, 4), stage.hold_account(B, 5)];
    stage.wait(5 * MOMENT)?;
    let waiters = [stage.hold_account(B, 4).1, stage.hold_account(A, 5).1];
    stage.wait(5 * MOMENT)?;
    stage.kill(C);
    stage.wait(Duration::from_secs(6))?;
    for (go, holder) in holders {
        drop(go);
        stage.succeeds("a holder", holder)?;
    }
    waiters.into_iter().try_for_each(|waiter| stage.succeeds("a waiter", waiter))?;
    let balances = [stage.balance(4)?, stage.balance(5)?];
    ensure(balances == [Some(START_BALANCE + 2); 2], "SIM2: an update is lost")
}

/// A gateway holds a written row, a downgraded one, a span and a reservation. Each keeps its mode under two
/// new leaders, and ends with its unlock.
pub fn every_kind_of_lock(seed: u64, gateway: NodeId) -> Result<(), String> {
    let mut stage = open(seed)?;
    let taken = stage.play(gateway, "locks are taken", |node| async move {
        let router = &node.cluster.router;
        router.lock_many(FIRST, &[4, 5].map(account_key), Write, Timestamp::MAX, false).await?;
        router.downgrade(FIRST, &account_key(5), KeyShare);
        router.lock_many(FIRST, &[10, 20].map(account_key), Update, Timestamp::MAX, true).await?;
        router.lock_and_list(FIRST, &account_key(30), &KeyRange::point(&account_key(30))).await
    })?;
    taken.map_err(|e| e.to_string())?;
    let busy = [(4, Probe), (5, Update), (15, KeyShare), (30, KeyShare)];
    for leader in [B, A] {
        transfer(&mut stage, leader)?;
        for (id, mode) in busy {
            ensure(!is_free(&mut stage, account_key(id), mode)?, &format!("LR5: row {id} is free"))?;
        }
        for (id, mode) in [(4, KeyShare), (5, Share), (21, Update)] {
            ensure(is_free(&mut stage, account_key(id), mode)?, &format!("LR5: row {id} refuses {mode:?}"))?;
        }
    }
    for id in [4, 5, 10, 30] {
        release(&mut stage, (gateway, FIRST), account_key(id))?;
    }
    for (id, mode) in busy {
        ensure(is_free(&mut stage, account_key(id), mode)?, &format!("LR6: row {id} stays locked"))?;
    }
    Ok(())
}

/// Requests that wait for no holder arrive during a grace period. One row is locked, and the other is not.
pub fn nowait_during_the_grace_period(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.intercept_reclaims(Hold);
    transfer(&mut stage, B)?;
    let [locked, free] = [4, 5].map(|id| ask(&stage, (A, PROBER), account_key(id), Update));
    stage.wait(5 * MOMENT)?;
    stage.release_calls();
    ensure(!is_granted(&mut stage, locked)?, "LR1: a locked row was granted again")?;
    ensure(is_granted(&mut stage, free)?, "LR1: a free row was refused")
}

/// The right half of a split goes to another node, grants a lock there, and returns.
pub fn right_half_returns(seed: u64) -> Result<(), String> {
    let (mut stage, key) = (open(seed)?, account_key(6));
    let split = stage.spawn(A, |node| async move { node.store.split_at(vec![account_key(6)]).await });
    stage.succeeds("the split", split)?;
    stage.wait(10 * MOMENT)?;
    stage.place(&[(key.clone(), B)])?;
    let answer = ask(&stage, (C, FIRST), key.clone(), Update);
    ensure(is_granted(&mut stage, answer)?, "a free row is not granted")?;
    stage.place(&[(key.clone(), A)])?;
    ensure(!is_free(&mut stage, key, Update)?, "LR1: a locked row was granted again")
}

/// The leader applies a split only when its followers have long elected a leader of the right half (L6).
pub fn split_that_its_leader_applies_late(seed: u64) -> Result<(), String> {
    let (mut stage, [held, free]) = (open(seed)?, [6, 7].map(account_key));
    let answer = ask(&stage, (C, FIRST), held.clone(), Update);
    ensure(is_granted(&mut stage, answer)?, "a free row is not granted")?;
    let jobs = crate::loops::Hold::Jobs(stage.shard_of(&held)?);
    stage.world.holds.hold(A, jobs);
    stage.spawn(A, |node| async move { node.store.split_at(vec![account_key(6)]).await });
    stage.until(SETTLE_MAX, "another node leads", |stage| stage.leads(B, &free) || stage.leads(C, &free))?;
    let answer = ask(&stage, (C, FIRST), free.clone(), Update);
    ensure(is_granted(&mut stage, answer)?, "a free row is not granted")?;
    stage.wait(5 * MOMENT)?;
    let late = ask(&stage, (A, SECOND), free.clone(), Update);
    stage.wait(5 * MOMENT)?;
    stage.world.holds.release(A, jobs);
    stage.wait(PAST_GRACE)?;
    ensure(!late.is_done(), "L6: two transactions hold one row")?;
    ensure(!is_free(&mut stage, held.clone(), Update)?, "LR1: a locked row was granted again")?;
    let is_left_over = stage.node(A).ok_or("a node is down")?.local.locks().holds(FIRST, &held);
    ensure(!is_left_over || stage.leads(A, &held), "the former leader keeps another gateway's lock")?;
    release(&mut stage, (C, FIRST), free)?;
    ensure(is_granted(&mut stage, late)?, "a free row is not granted")
}

/// A leader loses contact with its followers, and is asked for a lock before it has stepped down.
pub fn leader_without_a_lease(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    let id = stage.shard_of(&account_key(4))?;
    let node = stage.node(A).cloned().ok_or("a node is down")?;
    let shard = node.local.shards().get(id).ok_or("a replica is missing")?;
    stage.watch().filter.withhold(id, |_| true);
    stage.wait(MOMENT)?;
    let lease_until_ns = shard.state_light().lease_until_ns;
    stage.play(A, "the lease ends", |node| async move {
        sleep(Duration::from_nanos(lease_until_ns.saturating_sub(node.clock.monotonic_ns())) + MOMENT / 8)
            .await;
    })?;
    ensure(shard.leads(), "the leader has stepped down already")?;
    let answer = ask(&stage, (C, FIRST), account_key(4), Update);
    stage.wait(5 * MOMENT)?;
    ensure(!answer.is_done(), "LR2: a leader without a lease has answered")?;
    stage.watch().filter.open();
    ensure(is_granted(&mut stage, answer)?, "a free row is not granted")
}

/// The reclaim reaches the former leader only after some of its ticks. Its own transaction holds a row.
pub fn lock_of_the_former_leader(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (A, FIRST))?;
    stage.intercept_reclaims(Hold);
    transfer(&mut stage, B)?;
    stage.wait(10 * MOMENT)?;
    stage.release_calls();
    ensure(!is_free(&mut stage, account_key(4), Update)?, "LR3: the former leader's own lock is lost")
}

/// A node's table has a grant that no gateway knows, as when it leads again before its next tick.
pub fn grant_left_from_an_earlier_term(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    let owner = isochrone_shard::locks::Owner { txn: FIRST, gateway: C };
    stage.node(B).ok_or("a node is down")?.local.locks().try_lock(owner, &account_key(4), Update);
    transfer(&mut stage, B)?;
    ensure(is_free(&mut stage, account_key(4), Update)?, "LR3: a grant of an earlier term is in force")
}

fn grants_within(mut stage: Stage, wait_max: Duration) -> Result<(), String> {
    transfer(&mut stage, B)?;
    let answer = ask(&stage, (B, FIRST), account_key(4), Update);
    stage.wait(wait_max)?;
    ensure(answer.take() == Some(Ok(())), &format!("LR4: no lock is granted within {wait_max:?}"))
}

/// The gateways can be reached, and never answer.
pub fn silent_gateways(seed: u64) -> Result<(), String> {
    let stage = open(seed)?;
    stage.intercept_reclaims(Lose);
    grants_within(stage, PAST_GRACE)
}

/// A gateway is down when the leader changes.
pub fn dead_gateway(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.kill(C);
    stage.wait(Duration::from_secs(6))?;
    grants_within(stage, 10 * MOMENT)
}

/// A gateway stands still again and again, each time too briefly for its links to fail.
pub fn starved_gateway(seed: u64) -> Result<(), String> {
    const STOP: Duration = Duration::from_millis(640);
    let mut stage = open(seed)?;
    let is_delayed = |report: &Report| report.node == C && report.vitals.pace == Pace::Delayed;
    for _ in 0..6 {
        stage.fleet.pause(C, STOP);
        stage.wait(STOP + MOMENT)?;
    }
    let reports = stage.node(B).ok_or("a node is down")?.cluster.mesh.reports();
    ensure(reports.iter().any(is_delayed), "the gateway does not count as delayed")?;
    stage.intercept_reclaims(Hold);
    begin_transfer(&mut stage, B)?;
    stage.until_held_from(B)?;
    stage.fleet.pause(C, STOP);
    stage.release_calls();
    let answer = ask(&stage, (B, FIRST), account_key(4), Update);
    stage.wait(STOP - 2 * MOMENT)?;
    ensure(answer.take() == Some(Ok(())), "LR4: a lock waits for a starved gateway")
}

/// The first reclaims end as lost calls.
pub fn lost_reclaim(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.intercept_reclaims(FailAnswer);
    transfer(&mut stage, B)?;
    stage.wait(5 * MOMENT)?;
    stage.release_calls();
    ensure(!is_free(&mut stage, account_key(4), Update)?, "LR4: a reachable gateway has lost its lock")
}

/// A gateway's link to the new leader is cut under the reclaim. The later cut is noticed after more than a
/// second of the grace period, wherever it falls between two probes.
pub fn link_cut_under_a_reclaim(seed: u64) -> Result<(), String> {
    for delay in [Duration::ZERO, 8 * MOMENT] {
        let mut stage = open(seed)?;
        take(&mut stage, (C, FIRST))?;
        stage.intercept_reclaims(Hold);
        begin_transfer(&mut stage, B)?;
        stage.until_held_from(B)?;
        stage.wait(delay)?;
        cut_link(&stage, B, C);
        stage.release_calls();
        ensure(!is_free(&mut stage, account_key(4), Update)?, "LR4: a cut link has cost a gateway its lock")?;
        ensure(stage.leads(B, &account_key(4)), "the leader has changed again")?;
    }
    Ok(())
}

/// Two transactions hold locks that fill three pages.
pub fn many_locks(seed: u64) -> Result<(), String> {
    const EACH: u64 = 150;
    let mut stage = open(seed)?;
    for (txn, first) in [(FIRST, 4), (SECOND, 4 + EACH)] {
        let keys = Vec::from_iter((first..first + EACH).map(|id| [account_key(id), vec![1; 8_000]].concat()));
        let taken = stage.play(C, "locks are taken", |node| async move {
            node.cluster.router.lock_many(txn, &keys, Update, Timestamp::MAX, false).await
        })?;
        taken.map_err(|e| e.to_string())?;
    }
    transfer(&mut stage, B)?;
    stage.wait(5 * MOMENT)?;
    let locks = stage.node(B).ok_or("a node is down")?.local.locks().list();
    let count = locks.iter().filter(|lock| [FIRST, SECOND].contains(&lock.owner.txn)).count();
    ensure(count as u64 == 2 * EACH, &format!("LR4: {count} locks were reclaimed"))
}

/// A grant is on its way while `change` gives the row a new leader, which grants it to another transaction.
fn late_grant(seed: u64, change: fn(&mut Stage) -> Result<(), String>) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.intercept_calls(|from, to, request| match request {
        Request::Lock { .. } if (from, to) == (C, A) => HoldAnswer,
        _ => Pass,
    });
    let late = ask(&stage, (C, FIRST), account_key(4), Update);
    stage.until_held_from(A)?;
    change(&mut stage)?;
    take(&mut stage, (B, SECOND))?;
    stage.release_calls();
    stage.wait(5 * MOMENT)?;
    ensure(!late.is_done(), "LR5: two transactions hold one row")?;
    release(&mut stage, (B, SECOND), account_key(4))?;
    ensure(is_granted(&mut stage, late)?, "a free row is not granted")
}

/// The next leader's reclaim overtakes a grant.
pub fn overtaken_grant(seed: u64) -> Result<(), String> {
    late_grant(seed, |stage| transfer(stage, B))
}

/// The only reclaim that overtakes a grant is from the same node, two terms later.
pub fn grant_of_a_returning_leader(seed: u64) -> Result<(), String> {
    late_grant(seed, |stage| {
        stage.place_without_locks(account_key(4), B)?;
        transfer(stage, A)
    })
}

/// A transaction ends after its lock was reclaimed.
pub fn unlock_after_a_reclaim(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    transfer(&mut stage, B)?;
    ensure(!is_free(&mut stage, account_key(4), Update)?, "the lock was not reclaimed")?;
    release(&mut stage, (C, FIRST), account_key(4))?;
    ensure(is_free(&mut stage, account_key(4), Update)?, "LR6: a lock outlives its transaction")
}

/// A transaction ends while its gateway's answer is on its way.
pub fn unlock_overtakes_the_answer(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.intercept_reclaims(HoldAnswer);
    transfer(&mut stage, B)?;
    stage.until_held_from(C)?;
    release(&mut stage, (C, FIRST), account_key(4))?;
    stage.release_calls();
    stage.wait(MOMENT)?;
    ensure(is_free(&mut stage, account_key(4), Update)?, "LR6: a lock outlives its transaction")
}

/// A gateway misses a reclaim, and its row goes to another transaction. The next leader gets both locks, the
/// lost one first.
pub fn conflicting_reclaims(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    take(&mut stage, (C, FIRST))?;
    stage.place_without_locks(account_key(4), B)?;
    take(&mut stage, (A, SECOND))?;
    transfer(&mut stage, C)?;
    stage.wait(5 * MOMENT)?;
    release(&mut stage, (C, FIRST), account_key(4))?;
    ensure(!is_free(&mut stage, account_key(4), Update)?, "LR7: a lost lock has displaced its successor")
}

/// A transaction waits for a row under more leaders than a request has attempts.
pub fn waiter_under_many_leaders(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    let (go, holder) = stage.hold_account(C, 4);
    stage.wait(5 * MOMENT)?;
    let waiter = stage.hold_account(A, 4).1;
    for leader in [B, A].repeat(17) {
        stage.wait(10 * MOMENT)?;
        transfer(&mut stage, leader)?;
    }
    drop(go);
    stage.succeeds("the holder", holder)?;
    stage.succeeds("the waiter", waiter)
}

/// A transaction at node C that locks account 4.
fn lock_within(stage: &Stage, lock_wait_max: Duration) -> Part<Result<(), kv::Error>> {
    let options = TxnOptions { isolation: Isolation::ReadCommitted, lock_wait_max, ..TxnOptions::default() };
    stage.spawn(C, |node| async move {
        let (mut txn, key) = (node.store.begin(options), account_key(4));
        txn.get(&key, Lock::Exclusive).await.map(drop)
    })
}

/// Each request for a lock fails after five seconds, as at a leader that admits none.
pub fn slow_failures(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.intercept_calls(|_, _, request| match request {
        Request::Lock { .. } | Request::LockIf { .. } => Hold,
        _ => Pass,
    });
    for (wait_max, failures) in [(Duration::ZERO, 2), (kv::LOCK_WAIT_MAX, 3)] {
        let locker = lock_within(&stage, wait_max);
        for _ in 0..failures {
            stage.until_held_from(C)?;
            stage.wait(Duration::from_secs(5))?;
            stage.fail_held_calls();
        }
        stage.wait(MOMENT)?;
        let answer = locker.take();
        let has_failed = matches!(answer, Some(Err(kv::Error::Unavailable(_))));
        ensure(has_failed, &format!("LR10: the answer is {answer:?} after {failures} slow failures"))?;
    }
    Ok(())
}

/// The leader changes when half of a waiter's timeout has passed.
pub fn timeout_under_two_leaders(seed: u64) -> Result<(), String> {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let mut stage = open(seed)?;
    take(&mut stage, (A, FIRST))?;
    let (began, waiter) = (stage.now(), lock_within(&stage, TIMEOUT));
    stage.wait(TIMEOUT / 2)?;
    transfer(&mut stage, B)?;
    stage.until(SETTLE_MAX, "the wait ends", |_| waiter.is_done())?;
    let waited = stage.now() - began;
    ensure(waiter.take() == Some(Err(kv::Error::LockTimeout(TIMEOUT))), "the waiter has not timed out")?;
    ensure(waited.abs_diff(TIMEOUT) < 10 * MOMENT, &format!("LR10: the wait has taken {waited:?}"))
}
