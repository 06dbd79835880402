//! Placement without random faults: a large cluster that balances and goes quiet, leaders that die, three
//! regions.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::version::Speaks;
use isochrone_base::{Key, KeyRange, NodeId};
use isochrone_kv::placement::{Compared, Placement};
use isochrone_kv::{ClockWaits, Error, KvStore, Lock, Snapshot, TxnOptions};
use isochrone_net::Hello;
use isochrone_node::Node;
use isochrone_node::cluster::message::{Kind, Message, News};
use isochrone_placement::{Memory, Plan, Survey, Target, plan};

use super::{Stage, account_key, bytes, ledger_key, may_retry, number};
use crate::net::region;
use crate::time::sleep;
use crate::{Fault, Options, checks};

const FIRST: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);
/// Longest time for the allocator to come to an end.
const BALANCE_MAX: Duration = Duration::from_secs(900);
/// By then a shard that was written has dropped its records, closed its timestamps, and hibernates.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(90);

impl Stage {
    /// Repeats an attempt on a node until it succeeds.
    pub(super) fn insist<T: Send + 'static, F>(
        &mut self,
        node: NodeId,
        attempt: impl Fn(Arc<Node>) -> F + Send + 'static,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.play(node, "an attempt succeeds", |node| async move {
            loop {
                match attempt(node.clone()).await {
                    Ok(done) => return Ok(done),
                    Err(e) => may_retry(&e)?,
                }
                sleep(SECOND / 100).await;
            }
        })?
    }

    pub(super) fn set(&mut self, name: &'static str, value: &'static str) -> Result<(), String> {
        self.insist(FIRST, move |node| async move {
            node.cluster.configure(Target::Cluster, &[(name.into(), Some(value.into()))]).await
        })
    }

    /// Begins to move a key's shard to these voters.
    pub(super) fn relocate(&mut self, key: &Key, voters: Vec<NodeId>) -> Result<(), String> {
        let shard = self.shard_of(key)?;
        self.insist(NodeId(4), move |node| {
            let voters = voters.clone();
            async move { node.cluster.relocate(shard, voters).await }
        })
    }

    /// Returns as soon as the witness knows that the move is complete.
    pub(super) fn move_to(&mut self, key: &Key, voters: [NodeId; 3], witness: NodeId) -> Result<(), String> {
        self.relocate(key, voters.to_vec())?;
        self.until(30 * SECOND, "the shard has moved", |stage| {
            let shard = stage.node(witness).and_then(|node| node.local.shards().of_key(key));
            shard.is_some_and(|shard| shard.meta().members == voters.to_vec().into())
        })
    }

    pub(super) fn settle_on(&mut self, key: &Key, voters: [NodeId; 3], leader: NodeId) -> Result<(), String> {
        self.move_to(key, voters, leader)?;
        self.place(&[(key.clone(), leader)])
    }

    pub(super) fn is_balanced(&self) -> bool {
        let counts = Vec::from_iter(self.nodes().iter().map(|node| node.local.shards().counts().1));
        counts.iter().all(|most| counts.iter().all(|least| *most <= least + 1))
            && checks::level(&self.nodes())
    }

    pub(super) fn survey(&mut self) -> Result<Survey, String> {
        self.insist(FIRST, |node| async move { node.cluster.survey().await })
    }

    /// Waits until the allocator has nothing left to do.
    pub(super) fn balanced(&mut self) -> Result<Survey, String> {
        let end = self.now() + BALANCE_MAX;
        while self.now() < end {
            self.wait(SECOND)?;
            let mut survey = self.survey()?;
            Memory::default().steady(&mut survey);
            // Any difference counts here, however long it has lasted.
            survey.past_weights.clear();
            if survey.is_complete() && survey.targets.is_empty() && plan(&survey) == Plan::default() {
                return Ok(survey);
            }
        }
        Err(format!("not balanced within {BALANCE_MAX:?}: {:?}", self.survey()?.targets))
    }

    /// One transaction that reads a key, or writes it. Answers how long it took, and what it read.
    pub(super) fn timed(
        &mut self,
        gateway: NodeId,
        options: TxnOptions,
        key: Key,
        write: Option<i64>,
    ) -> Result<(Duration, Option<i64>), String> {
        let began = self.now();
        let read = self.insist(gateway, move |node| {
            let (mut txn, key) = (node.store.begin(options.clone()), key.clone());
            async move {
                let read = match write {
                    Some(n) => txn.put(key, Some(bytes(n))).map(|()| None)?,
                    None => txn.get(&key, Lock::None).await?,
                };
                txn.commit().await.map(|_| read)
            }
        })?;
        Ok((self.now() - began, read.as_ref().map(number).transpose()?))
    }

    fn two_seconds_ago(&self, node: NodeId) -> Snapshot {
        Snapshot::At(self.node(node).expect("it is up").clock.physical().minus_micros(2_000_000))
    }

    /// How old a read has to be so that all replicas of a node answer it by themselves.
    fn closed_lag(&self, node: NodeId) -> Duration {
        let node = self.node(node).expect("it is up");
        let closed = node.local.readable_here(&node.local.shards().ranges(&KeyRange::all()));
        Duration::from_micros(
            node.clock.physical().micros().saturating_sub(closed.unwrap_or_default().micros()),
        )
    }

    fn write(&mut self, gateway: NodeId, n: i64) -> Result<Duration, String> {
        Ok(self.timed(gateway, TxnOptions::default(), account_key(0), Some(n))?.0)
    }
}

/// What became of a cluster whose shards were all made on a few nodes.
#[derive(Debug)]
pub struct Balance {
    /// From the first split to the last move.
    pub took: Duration,
    /// Fewest and most replicas of a node.
    pub replicas: (usize, usize),
    /// Fewest and most leaderships.
    pub leaders: (usize, usize),
    /// Shards beside the meta range that changed or logged anything in half a minute of idleness.
    pub changed: usize,
    /// Replicas that do not hibernate then.
    pub awake: usize,
    /// Requests a second to the meta range then.
    pub meta_load: u64,
    /// How far the replica that lags most is from being closed up to the present then.
    pub closed_lag: Duration,
}

/// Whether a shard's leader is pinned, before and after an operator transfers it to where it is.
pub fn pinned_in_place(seed: u64) -> Result<[bool; 2], String> {
    let mut stage = Stage::open_with(Options { nodes: 3, ..Options::quiet(seed) }, false, &[])?;
    let before = stage.balanced()?.shards.remove(0);
    let (shard, leader) = (before.at.shard, before.at.leader.ok_or("the shard has no leader")?);
    stage.insist(FIRST, move |node| async move { node.store.transfer_leader(shard, leader).await })?;
    Ok([before.pinned, stage.survey()?.shards[0].pinned])
}

/// So many nodes get so many more shards.
pub fn balance(seed: u64, nodes: u32, shards: u64) -> Result<Balance, String> {
    let mut stage = Stage::open_with(Options { nodes, ..Options::quiet(seed) }, false, &[])?;
    stage.set("moves_per_node", "4")?;
    let began = stage.now();
    for first in (0..shards).step_by(100) {
        stage.insist(FIRST, move |node| async move {
            node.store.split_at((first..shards.min(first + 100)).map(ledger_key).collect()).await
        })?;
    }
    stage.balanced()?;
    let took = stage.now() - began;
    stage.wait(IDLE_AFTER)?;
    let before = stage.survey()?;
    stage.wait(30 * SECOND)?;
    let after = stage.survey()?;
    let (mut awake, mut closed_lag) = (0, Duration::ZERO);
    for node in stage.up() {
        closed_lag = closed_lag.max(stage.closed_lag(node));
        awake += stage
            .play(node, "a status", |node| async move { node.groups.status_of_awake().await })?
            .map_err(|e| e.to_string())?
            .len();
    }
    let spread = |of: &dyn Fn(NodeId) -> usize| {
        after.nodes.keys().map(|n| of(*n)).fold((usize::MAX, 0), |(min, max), n| (min.min(n), max.max(n)))
    };
    stage.same_replicas()?;
    Ok(Balance {
        took,
        replicas: spread(&|node| after.held_by(node).count()),
        leaders: spread(&|node| after.shards.iter().filter(|s| s.at.leader == Some(node)).count()),
        changed: before
            .shards
            .iter()
            .zip(&after.shards)
            .skip(1)
            .filter(|(a, b)| (&a.at, a.applied) != (&b.at, b.applied))
            .count(),
        awake,
        meta_load: after.shards[0].load,
        closed_lag,
    })
}

/// The leader of a hibernating shard loses power, and no stream ends. Answers how long a write elsewhere
/// waits.
pub fn idle_leader_dies(seed: u64) -> Result<Duration, String> {
    let mut stage = Stage::open(seed, true, [0; 3])?;
    stage.place(&[(account_key(0), NodeId(2))])?;
    stage.wait(IDLE_AFTER)?;
    stage.kill(NodeId(2));
    let began = stage.now();
    stage.until(30 * SECOND, "another leader", |s| s.up().iter().any(|n| s.leads(*n, &account_key(0))))?;
    stage.write(FIRST, 1)?;
    Ok(stage.now() - began)
}

/// Every node reads a hibernating shard as of two seconds ago, so often. Answers how many entries that has
/// cost.
pub fn idle_shard_is_read(seed: u64, rounds: u32) -> Result<u64, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.write(FIRST, 7)?;
    stage.wait(IDLE_AFTER)?;
    let applied = |stage: &Stage| {
        let shard = stage.node(FIRST).and_then(|node| node.local.shards().of_key(&account_key(0)));
        shard.map(|shard| shard.meta().applied).ok_or("a key without a shard")
    };
    let before = applied(&stage)?;
    for node in (0..rounds).flat_map(|_| [1, 2, 3].map(NodeId)) {
        stage.wait(SECOND / 7)?;
        let options = TxnOptions { snapshot: stage.two_seconds_ago(node), ..TxnOptions::default() };
        match stage.timed(node, options, account_key(0), None)?.1 {
            Some(7) => {}
            other => return Err(format!("T2: 7 was acknowledged, and {other:?} is read")),
        }
    }
    Ok(applied(&stage)? - before)
}

/// A follower compares the replicas of all shards so often, while one is written and every call arrives
/// twice.
pub fn compared_under_repeats(seed: u64, rounds: u32) -> Result<Vec<Compared>, String> {
    let options = Options { nodes: 3, faults: [(Fault::CallAgain, 1_000)].into(), ..Options::quiet(seed) };
    let mut stage = Stage::open_with(options, false, &[0; 3])?;
    stage.place(&[(account_key(0), NodeId(2))])?;
    stage.world.net.set_faulty(true);
    let _writer = stage.spawn(NodeId(2), |node| async move {
        for n in 0..i64::MAX {
            let mut txn = node.store.begin(TxnOptions::default());
            if txn.put(account_key(0), Some(bytes(n))).is_err() || txn.commit().await.is_err() {
                sleep(SECOND / 100).await;
            }
        }
    });
    let mut all = Vec::new();
    for _ in 0..rounds {
        all.extend(stage.insist(FIRST, |node| async move { node.cluster.compare_replicas().await })?);
    }
    Ok(all)
}

/// What a node of a cluster at the newest version answers to the news of a connected peer that speaks these
/// versions.
pub fn news_from(seed: u64, speaks: Speaks) -> Result<Result<(), String>, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    let hello = Hello { speaks, ..stage.world.hello(NodeId(2)) };
    let news = News { node: hello.node, version: speaks.oldest, ..News::default() };
    let payload = Kind::News.wrap(&news.encode());
    stage.play(FIRST, "it answers", |node| async move { node.cluster.call(hello, payload).await.map(drop) })
}

/// Six nodes in three regions, with all leaders in the first.
#[derive(Debug)]
pub struct Continents {
    /// Median latencies from a gateway in the leaders' region, and from one 120 ms away.
    pub medians: Vec<(&'static str, [Duration; 2])>,
    /// From the loss of the leaders' region to the next commit.
    pub resumed: Duration,
}

/// Fails if an acknowledged write is lost with the region.
pub fn continents(seed: u64) -> Result<Continents, String> {
    const SAMPLES: usize = 11;
    let mut stage =
        Stage::open_with(Options { nodes: 6, regions: true, ..Options::quiet(seed) }, false, &[0; 6])?;
    stage.set("lease_preferences", "[[+region=0]]")?;
    let survey = stage.balanced()?;
    let shard = survey
        .shards
        .iter()
        .find(|s| s.at.ranges.contains(&account_key(0)))
        .ok_or("a key without a shard")?;
    let replica_in = |r| {
        shard.at.members.voters.iter().copied().find(|n| region(*n) == r).ok_or("a region without a replica")
    };
    let gateways = [replica_in(0)?, replica_in(2)?];
    let mut medians = Vec::new();
    for (what, external, is_old, write) in [
        ("write", false, false, Some(1)),
        ("write, external", true, false, Some(2)),
        ("read", false, false, None),
        ("read, external", true, false, None),
        ("read, 2 s old", false, true, None),
    ] {
        let mut median = |gateway| {
            let mut took = Vec::new();
            for _ in 0..SAMPLES {
                stage.wait(SECOND / 20)?;
                let snapshot = if is_old { stage.two_seconds_ago(gateway) } else { Snapshot::Now };
                let options = TxnOptions {
                    external: external.then(ClockWaits::default),
                    snapshot,
                    ..TxnOptions::default()
                };
                took.push(stage.timed(gateway, options, account_key(0), write)?.0);
            }
            took.sort_unstable();
            Ok::<_, String>(took[SAMPLES / 2])
        };
        medians.push((what, [median(gateways[0])?, median(gateways[1])?]));
    }
    stage.write(gateways[0], 77)?;
    stage.up().into_iter().filter(|n| region(*n) == 0).for_each(|node| stage.kill(node));
    let resumed = stage.timed(gateways[1], TxnOptions::default(), account_key(1), Some(1))?.0;
    match stage.timed(gateways[1], TxnOptions::default(), account_key(0), None)?.1 {
        Some(77) => Ok(Continents { medians, resumed }),
        other => Err(format!("T2: 77 was acknowledged, and {other:?} is read")),
    }
}
