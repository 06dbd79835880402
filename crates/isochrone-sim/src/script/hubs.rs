//! Snapshots in a region that is large enough for a hub (OB7 to OB10), and what they cost.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, NodeId};
use isochrone_kv::{Error, Isolation, KvStore, KvTxn, Lock, TxnOptions};
use isochrone_node::Node;
use isochrone_node::cluster::message::Kind;
use isochrone_shard::wire::Request;

use super::calls::Action::{self, FailAnswer, Hold, HoldAnswer, Pass};
use super::calls::request;
use super::{Part, Stage, account_key, bytes, ledger_key};
use crate::Options;
use crate::life::EPOCH_US;
use crate::time::sleep;

const LEADER: NodeId = NodeId(1);
const FOLLOWERS: [NodeId; 2] = [NodeId(2), NodeId(3)];
const READER: NodeId = NodeId(4);
const WRITER: NodeId = NodeId(5);
const HUB: NodeId = NodeId(6);
const MS: Duration = Duration::from_millis(1);
/// The tags of two calls.
const POLL: u8 = 29;
const REVOKE: u8 = 30;

pub(super) fn is_call(payload: &Bytes, tag: u8) -> bool {
    matches!(Kind::split(payload), Ok((Kind::Call, body)) if body.get(1) == Some(&tag))
}

/// The action for chosen calls. News and renewals of leases are held, because they carry clocks around.
fn only(is_chosen: bool, action: Action, payload: &Bytes) -> Action {
    let is_periodic = payload.starts_with(&[Kind::News as u8])
        || request(payload).is_some_and(|request| request.key() < account_key(0).as_slice());
    match (is_periodic, is_chosen) {
        (true, _) => Hold,
        (false, true) => action,
        (false, false) => Pass,
    }
}

pub(super) async fn observed(node: &Node) -> Box<dyn KvTxn> {
    let options = TxnOptions { isolation: Isolation::RepeatableRead, ..TxnOptions::default() };
    let mut txn = node.store.begin(options);
    txn.observe().await;
    txn
}

/// Plays a trial on six nodes, of which one has its clock far ahead. It gets a new value to write each time.
/// Periodic work can end a promise by chance, so it is tried at several moments.
fn trials(seed: u64, fast: NodeId, trial: fn(&mut Stage, i64) -> Result<(), String>) -> Result<(), String> {
    let clocks_us = [1, 2, 3, 4, 5, 6].map(|n| if n == fast.0 { 110_000 } else { -110_000 });
    let mut stage = Stage::open_with(Options { nodes: HUB.0, ..Options::quiet(seed) }, false, &clocks_us)?;
    stage.set("moves_per_node", "0")?;
    stage.settle_on(&account_key(0), [LEADER, FOLLOWERS[0], FOLLOWERS[1]], LEADER)?;
    for value in 1..=4 {
        stage.commit_at(WRITER, -value)?;
        stage.wait(1_130 * MS)?;
        stage.intercept_payloads(|_, _, payload| only(false, Pass, payload));
        trial(&mut stage, value)?;
        stage.release_calls();
    }
    Ok(())
}

impl Stage {
    fn begin_snapshot(&self) -> Part<Result<Box<dyn KvTxn>, Error>> {
        self.spawn(READER, |node| async move { Ok(observed(&node).await) })
    }

    fn take_snapshot(&mut self) -> Result<Box<dyn KvTxn>, String> {
        self.succeeds("a snapshot", self.begin_snapshot())
    }

    /// Takes snapshots until the idle nodes have promised, and then some that skip them.
    fn collect_promises(&mut self) -> Result<(), String> {
        (0..12).try_for_each(|_| self.take_snapshot().map(drop))
    }

    fn begin_commit(&self, gateway: NodeId, value: i64) -> Part<Result<(), Error>> {
        self.spawn(gateway, |node| async move {
            let mut txn = node.store.begin(TxnOptions::default());
            txn.put(account_key(0), Some(bytes(value)))?;
            txn.commit().await.map(drop)
        })
    }

    pub(super) fn commit_at(&mut self, gateway: NodeId, value: i64) -> Result<(), String> {
        self.succeeds("a commit", self.begin_commit(gateway, value))
    }

    fn shows(&mut self, mut txn: Box<dyn KvTxn>, value: i64) -> Result<bool, String> {
        let read = self.spawn(READER, |_| async move { txn.get(&account_key(0), Lock::None).await });
        Ok(self.succeeds("the reader", read)? == Some(bytes(value)))
    }

    fn check_is_seen(&mut self, value: i64) -> Result<(), String> {
        let txn = self.take_snapshot()?;
        self.shows(txn, value)?.then_some(()).ok_or(format!("CH6: a later snapshot misses {value}"))
    }

    fn check_later_commit_is_hidden(&mut self, txn: Box<dyn KvTxn>, value: i64) -> Result<(), String> {
        self.commit_at(WRITER, value)?;
        match self.shows(txn, value)? {
            true => Err(format!("OB6: a snapshot shows {value}, whose commit began after it was taken")),
            false => Ok(()),
        }
    }
}

fn commit_after_being_skipped(stage: &mut Stage, value: i64) -> Result<(), String> {
    stage.collect_promises()?;
    let txn = stage.take_snapshot()?;
    stage.check_later_commit_is_hidden(txn, value)
}

/// A gateway with a slow clock commits after a snapshot that has skipped it.
pub fn idle_gateway_commits(seed: u64) -> Result<(), String> {
    trials(seed, READER, commit_after_being_skipped)
}

/// The same, and the answers to its revocations are lost.
pub fn unanswered_revocation(seed: u64) -> Result<(), String> {
    trials(seed, READER, |stage, value| {
        stage.intercept_payloads(|_, _, payload| only(is_call(payload, REVOKE), FailAnswer, payload));
        commit_after_being_skipped(stage, value)
    })
}

/// No revocation reaches the hub, so a commit waits for the end of the promise.
pub fn promise_runs_out(seed: u64) -> Result<(), String> {
    trials(seed, LEADER, |stage, value| {
        stage.collect_promises()?;
        stage.intercept_payloads(|_, _, payload| only(is_call(payload, REVOKE), Hold, payload));
        stage.commit_at(LEADER, value)?;
        stage.check_is_seen(value)
    })
}

/// An idle leader applies a commit, which others can then read. Its coordinator does not know that yet.
pub fn idle_leader_commits(seed: u64) -> Result<(), String> {
    trials(seed, WRITER, |stage, value| {
        stage.intercept_payloads(|_, to, payload| {
            only(to == LEADER && matches!(request(payload), Some(Request::Commit1(_))), HoldAnswer, payload)
        });
        stage.collect_promises()?;
        stage.begin_commit(WRITER, value);
        // No node reports a write above its `latest`, which takes 95 ms to get there.
        stage.wait(120 * MS)?;
        stage.check_is_seen(value)
    })
}

/// A commit waits for its quorum during many polls.
pub fn polls_during_a_commit(seed: u64) -> Result<(), String> {
    trials(seed, LEADER, |stage, value| {
        FOLLOWERS.into_iter().for_each(|to| stage.world.net.clog(LEADER, to, stage.now() + 150 * MS));
        let commit = stage.begin_commit(LEADER, value);
        stage.collect_promises()?;
        stage.succeeds("the commit", commit)?;
        stage.check_is_seen(value)
    })
}

/// A write lies ahead of its node's clock during many polls, as a pushed commit does (R23).
pub fn polls_during_a_commit_wait(seed: u64) -> Result<(), String> {
    trials(seed, LEADER, |stage, value| {
        stage.commit_at(LEADER, value)?;
        let clock = stage.node(LEADER).ok_or("a node is down")?.clock.clone();
        let c = clock.latest().plus_micros(150_000);
        clock.update_written(c);
        stage.collect_promises()?;
        stage.until(200 * MS, "the commit may be acknowledged", |_| clock.latest() >= c)?;
        match stage.take_snapshot()?.uncertain_to() {
            end if end < c => Err(format!("OB7: a snapshot ends at {end}, below a commit at {c}")),
            _ => Ok(()),
        }
    })
}

/// A node renews its promise and commits. The hub receives the revocation first.
pub fn revocation_overtakes_its_promise(seed: u64) -> Result<(), String> {
    trials(seed, LEADER, |stage, value| {
        stage.collect_promises()?;
        stage.wait(410 * MS)?;
        stage.intercept_payloads(|_, _, payload| only(is_call(payload, POLL), HoldAnswer, payload));
        let snapshot = stage.begin_snapshot();
        stage.wait(10 * MS)?;
        stage.commit_at(LEADER, value)?;
        stage.intercept_payloads(|_, _, payload| only(false, Pass, payload));
        stage.succeeds("a snapshot", snapshot)?;
        stage.check_is_seen(value)
    })
}

/// A round skips a gateway, which then revokes. After that, another node's answer raises the snapshot.
pub fn revocation_during_a_round(seed: u64) -> Result<(), String> {
    trials(seed, LEADER, |stage, value| {
        stage.collect_promises()?;
        stage.commit_at(LEADER, 0)?;
        stage.intercept_payloads(|_, _, payload| only(is_call(payload, POLL), Hold, payload));
        let snapshot = stage.begin_snapshot();
        stage.wait(10 * MS)?;
        stage.commit_at(WRITER, 0)?;
        stage.wait(10 * MS)?;
        let clock = &stage.node(LEADER).ok_or("a node is down")?.clock;
        clock.update_written(clock.now());
        stage.intercept_payloads(|_, _, payload| only(false, Pass, payload));
        let txn = stage.succeeds("a snapshot", snapshot)?;
        stage.check_later_commit_is_hidden(txn, value)
    })
}

/// The hub gets no answer from a node that has committed, and the gateway would.
pub fn hub_misses_a_node(seed: u64) -> Result<(), String> {
    trials(seed, LEADER, |stage, value| {
        stage.intercept_payloads(|_, _, payload| only(is_call(payload, POLL), FailAnswer, payload));
        stage.commit_at(LEADER, value)?;
        stage.check_is_seen(value)
    })
}

/// The hub is dead, so snapshots keep their windows. The leader's promise to the next hub narrows them (OB2).
pub fn reader_beside_a_dead_hub(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_with(Options { nodes: 7, ..Options::quiet(seed) }, false, &[0; 7])?;
    stage.settle_on(&account_key(0), [LEADER, FOLLOWERS[0], FOLLOWERS[1]], LEADER)?;
    stage.collect_promises()?;
    stage.kill(NodeId(7));
    for value in 1..=4 {
        commit_after_being_skipped(&mut stage, value)?;
        stage.check_is_seen(value)?;
        stage.wait(1_130 * MS)?;
    }
    Ok(())
}

/// A region with equal clocks, after some snapshots.
fn idle_region(seed: u64, nodes: u32) -> Result<Stage, String> {
    let mut stage =
        Stage::open_with(Options { nodes, ..Options::quiet(seed) }, false, &vec![0; nodes as usize])?;
    stage.set("moves_per_node", "0")?;
    stage.settle_on(&account_key(0), [LEADER, FOLLOWERS[0], FOLLOWERS[1]], LEADER)?;
    stage.wait(1_130 * MS)?;
    stage.commit_at(WRITER, 0)?;
    stage.collect_promises()?;
    Ok(stage)
}

/// The hub's clock runs away, in steps that are too small for leaps (H6).
pub fn hub_with_a_bad_clock(seed: u64) -> Result<(), String> {
    let mut stage = idle_region(seed, HUB.0)?;
    // As a leader it would log a read limit, and the cluster's time would go on from there (CK4).
    let shards = stage.survey()?.shards.into_iter();
    stage.place(&Vec::from_iter(shards.map(|shard| (shard.at.founding_key, shard.at.members.voters[0]))))?;
    stage.collect_promises()?;
    // So far that its news stay refused. They would warn the gateway.
    for step in 1..=15 {
        stage.world.skew(HUB).set_for(EPOCH_US + stage.now().as_micros() as u64, step * 200_000, 60_000 * MS);
        stage.node(HUB).ok_or("a node is down")?.clock.now();
    }
    let is_out = |stage: &Stage| stage.node(HUB).is_some_and(|hub| hub.cluster.clocks().is_out());
    stage.until(3_000 * MS, "the hub is out of service", is_out)?;
    // What it has spread before it could know is past by then.
    stage.wait(410 * MS)?;
    stage.collect_promises()?;
    let clock = &stage.node(WRITER).ok_or("a node is down")?.clock;
    match clock.last().micros().saturating_sub(clock.physical().micros()) / 1_000 {
        ahead_ms @ 200.. => Err(format!("OB10: a good clock was driven {ahead_ms} ms ahead")),
        _ => Ok(()),
    }
}

/// The hub stops cleanly while snapshots go on. An idle node writes right afterwards.
pub fn hub_stops(seed: u64) -> Result<(), String> {
    let mut stage = idle_region(seed, HUB.0)?;
    stage.spawn(READER, |node| async move {
        while node.clock.is_set() {
            observed(&node).await;
            sleep(10 * MS).await;
        }
    });
    stage.play(HUB, "the hub drains", |node| async move { node.cluster.give_all_away(3_000 * MS).await })?;
    stage.kill(HUB);
    let began = stage.now();
    stage.commit_at(WRITER, 1)?;
    match stage.now().saturating_sub(began) {
        took if took > 200 * MS => Err(format!("OB10: a write took {took:?} after the hub's stop")),
        _ => stage.check_is_seen(1),
    }
}

/// Restarts an idle node. Gives its uptime at the end of its first write.
pub fn first_write_after_a_restart(seed: u64, nodes: u32) -> Result<Duration, String> {
    let mut stage = idle_region(seed, nodes)?;
    stage.kill(WRITER);
    stage.wait(10 * MS)?;
    stage.restart(WRITER);
    let is_back = |stage: &Stage| stage.node(WRITER).is_some_and(|node| node.clock.is_set());
    stage.until(10_000 * MS, "the node is back", is_back)?;
    stage.commit_at(WRITER, 1)?;
    let clock = &stage.node(WRITER).ok_or("a node is down")?.clock;
    Ok(Duration::from_micros(clock.elapsed_us(clock.monotonic_ns())))
}

/// A node restarts right after its promise.
pub fn idle_node_restarts(seed: u64) -> Result<(), String> {
    match first_write_after_a_restart(seed, HUB.0)? {
        uptime if uptime < 1_000 * MS => Err(format!("OB8: a node wrote {uptime:?} after its start")),
        _ => Ok(()),
    }
}

/// The clients of a measurement. Each has a node to itself, and runs transactions of two reads.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// At most so many.
    pub clients: usize,
    /// Each transaction also writes a row.
    pub writes: bool,
}

/// The messages for each transaction under each load, beyond those that the idle cluster sends.
pub fn messages(seed: u64, nodes: u32, loads: &[Load]) -> Result<Vec<f64>, String> {
    /// The interval of lease renewals, and a multiple of most others.
    const PERIOD: Duration = Duration::from_millis(1_500);
    let clocks_us = vec![0; nodes as usize];
    let mut stage = Stage::open_with(Options { nodes, ..Options::quiet(seed) }, false, &clocks_us)?;
    stage.balanced()?;
    let sent_in_a_period = |stage: &mut Stage| {
        let before = stage.world.net.traffic();
        stage.wait(PERIOD).map(|()| stage.world.net.traffic() - before)
    };
    let idle = sent_in_a_period(&mut stage)?;
    let measure = |&Load { clients, writes }| {
        let client = |node: Arc<Node>| async move {
            let (end_ns, mut done) = (node.clock.monotonic_ns() + PERIOD.as_nanos() as u64, 0);
            while node.clock.monotonic_ns() < end_ns {
                let mut txn = observed(&node).await;
                txn.get(&account_key(0), Lock::None).await?;
                txn.get(&account_key(1), Lock::None).await?;
                if writes {
                    txn.put(ledger_key(node.id.0.into()), Some(bytes(done)))?;
                }
                txn.commit().await?;
                done += 1;
            }
            Ok(done)
        };
        // A client at a replica or the hub would be quicker and cheaper than the others.
        let has_replica = |node: &Arc<Node>| node.local.shards().of_key(&account_key(0)).is_some();
        let gateways = (1..nodes).map(NodeId).filter(|node| !stage.node(*node).is_some_and(has_replica));
        let parts = Vec::from_iter(gateways.take(clients).map(|node| stage.spawn(node, client)));
        let sent = sent_in_a_period(&mut stage)?;
        let done = parts.into_iter().map(|part| stage.succeeds("a client", part)).sum::<Result<i64, _>>()?;
        Ok(sent.saturating_sub(idle) as f64 / done as f64)
    };
    loads.iter().map(measure).collect()
}
