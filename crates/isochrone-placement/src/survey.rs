//! The observed state of a cluster: nodes, shards as their leaders report them, and moves under way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{KeyRange, Members, NodeId, ShardId, Term, Timestamp};

use crate::{Intent, Locality, Policy};

/// Requests a second below which it does not matter where they come from.
const CLIENTS_LOAD_MIN: u64 = 20;

/// Where a shard is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Descriptor {
    /// The shard.
    pub shard: ShardId,
    /// Its keys.
    pub range: KeyRange,
    /// Its generation: of two descriptors that hold a key, the one with the higher epoch is newer.
    pub epoch: u64,
    /// Its replicas.
    pub members: Members,
    /// Its leader, if one is known.
    pub leader: Option<NodeId>,
    /// Orders the leaders of one epoch.
    pub term: Term,
}

impl Descriptor {
    /// `leader`, `follower` or `learner`, if the node has a replica.
    pub fn role_of(&self, node: NodeId) -> Option<&'static str> {
        let role = if self.members.learners.contains(&node) { "learner" } else { "follower" };
        self.members.contains(node).then_some(if self.leader == Some(node) { "leader" } else { role })
    }
}

/// The newest account of each shard that was not merged away, in key order. `of`: range and age of an account; epoch first.
pub fn current<T, A: Ord>(mut all: Vec<T>, of: impl Fn(&T) -> (&KeyRange, A)) -> Vec<T> {
    all.sort_by(|a, b| of(a).0.start.cmp(&of(b).0.start).then(of(b).1.cmp(&of(a).1)));
    all.dedup_by(|next, kept| of(kept).0.contains(&of(next).0.start) && of(kept).1 >= of(next).1);
    all
}

/// Do these hold every key, each once?
pub fn leave_no_gap<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> bool {
    let mut ranges: Vec<&KeyRange> = ranges.collect();
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return false };
    first.start.is_empty()
        && last.end.is_empty()
        && ranges.windows(2).all(|two| !two[0].end.is_empty() && two[0].end == two[1].start)
}

/// How a node is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Health {
    /// It takes replicas and leaderships.
    Live,
    /// It keeps its replicas and gets nothing: it is about to stop, or its clock or disk is faulty.
    Draining,
    /// Its disk is nearly full.
    Full,
    /// It does not answer.
    Suspect,
    /// It has not for [`Policy::dead_after`].
    Dead,
}

/// A node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// Where it stands.
    pub locality: Locality,
    /// How it is.
    pub health: Health,
    /// What an operator wants of it.
    pub intent: Option<Intent>,
    /// Its rows are in memory, and come back from its log alone: nothing may reach it by snapshot or merge.
    pub volatile: bool,
    /// Replicas that it holds, with those that it has still to remove.
    pub replicas: u64,
    /// Transactions that it has committed as a gateway since it started.
    pub commits: u64,
    /// It is much slower than its peers. It gets no replicas for balance, and is the last choice of leader.
    pub is_slow: bool,
    /// Its answers come late. Each new leader waits for its locks, so no leadership moves only for balance.
    pub is_delayed: bool,
    /// It is slow, or was so lately. It leads only what no other voter can.
    pub is_on_probation: bool,
    /// The healthy nodes that it reaches, or that reach it, only through others.
    pub detours: BTreeSet<NodeId>,
}

impl Node {
    /// A node of which only its health is known.
    pub fn unknown(health: Health) -> Node {
        Node {
            locality: Locality::default(),
            health,
            intent: None,
            volatile: false,
            replicas: 0,
            commits: 0,
            is_slow: false,
            is_delayed: false,
            is_on_probation: false,
            detours: BTreeSet::new(),
        }
    }

    /// May it be given replicas and leaderships?
    pub fn is_available(&self) -> bool {
        self.health == Health::Live && self.intent.is_none()
    }

    /// The word that operators see.
    pub fn state(&self) -> &'static str {
        match (self.intent, self.health) {
            (Some(Intent::Removed), _) => "removed",
            (Some(Intent::Decommissioning), _) => "decommissioning",
            (_, Health::Dead) => "dead",
            (_, Health::Suspect) => "suspect",
            (_, Health::Full) => "disk full",
            (_, Health::Draining) => "draining",
            (Some(Intent::ReplacedBy(_)), _) => "replaced",
            (None, Health::Live) => "live",
        }
    }
}

/// A shard that has a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shard {
    /// Where it is.
    pub at: Descriptor,
    /// The last entry that its leader has applied.
    pub applied: u64,
    /// Bytes of its versions; `None`: not measured yet.
    pub bytes: Option<u64>,
    /// Requests a second.
    pub load: u64,
    /// Of these, those of other gateways than its leader.
    pub remote: Vec<(NodeId, u64)>,
    /// Its first key stays a boundary.
    pub sticky: bool,
    /// It takes part in a merge.
    pub merging: bool,
    /// Its leader was placed by hand.
    pub pinned: bool,
    /// From [`Memory`]: it has had little load for [`Policy::merge_after`].
    pub is_cold: bool,
    /// From [`Memory`]: its leader has not measured it yet, and `bytes` is what an earlier one said.
    pub has_old_size: bool,
    /// From [`Memory`]: the widest domain that most of its requests come from.
    pub clients: Option<String>,
}

impl From<Descriptor> for Shard {
    fn from(at: Descriptor) -> Shard {
        Shard {
            at,
            applied: 0,
            bytes: None,
            load: 0,
            remote: Vec::new(),
            sticky: true,
            merging: false,
            pinned: false,
            is_cold: false,
            has_old_size: false,
            clients: None,
        }
    }
}

/// Why a shard moves; the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(missing_docs, reason = "`Reason::ALL` says it")]
pub enum Reason {
    Dead,
    TooFew,
    Leaving,
    TooMany,
    Constraints,
    Domains,
    Merge,
    Count,
    Weight,
    Operator,
}

impl Reason {
    /// Each with its words. Their places are stored.
    pub const ALL: [(Reason, &str); 10] = [
        (Reason::Dead, "a replica is on a dead node"),
        (Reason::TooFew, "it has too few replicas"),
        (Reason::Leaving, "a replica is on a node that leaves or is full"),
        (Reason::TooMany, "it has too many replicas"),
        (Reason::Constraints, "its constraints are not met"),
        (Reason::Domains, "replicas share a failure domain"),
        (Reason::Merge, "it is to be merged into its left neighbour"),
        (Reason::Count, "to balance the number of replicas"),
        (Reason::Weight, "to balance size and load"),
        (Reason::Operator, "an operator asked for it"),
    ];

    /// In words.
    pub fn words(self) -> &'static str {
        Reason::ALL[self as usize].1
    }
}

/// The voters that a shard is on its way to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetReplicas {
    /// In ascending order.
    pub voters: Vec<NodeId>,
    /// Why.
    pub reason: Reason,
    /// When it was made.
    pub since: Timestamp,
}

/// The cluster, as one node has just seen it.
#[derive(Clone, Debug)]
pub struct Survey {
    /// When.
    pub now: Timestamp,
    /// Every node that a shard or its target replicas name is here.
    pub nodes: BTreeMap<NodeId, Node>,
    /// In key order.
    pub shards: Vec<Shard>,
    /// Moves under way.
    pub targets: BTreeMap<ShardId, TargetReplicas>,
    /// What is wanted.
    pub policy: Arc<Policy>,
}

impl Survey {
    /// Has the leader of every shard answered?
    pub fn is_complete(&self) -> bool {
        leave_no_gap(self.shards.iter().map(|s| &s.at.range))
    }

    /// The shards that have a replica on a node, or are about to.
    pub fn held_by(&self, node: NodeId) -> impl Iterator<Item = &Shard> {
        let targeted =
            move |s: &Shard| self.targets.get(&s.at.shard).is_some_and(|w| w.voters.contains(&node));
        self.shards.iter().filter(move |s| s.at.members.contains(node) || targeted(s))
    }

    /// The shards with most requests, in descending order.
    pub fn hottest(&self, max: usize) -> Vec<&Shard> {
        let mut hot: Vec<&Shard> = self.shards.iter().filter(|s| s.load > 0).collect();
        hot.sort_by_key(|s| std::cmp::Reverse(s.load));
        hot.truncate(max);
        hot
    }
}

#[derive(Default)]
struct Remembered {
    bytes: u64,
    load: u64,
    /// The last survey at which it was not cold.
    warm: Timestamp,
    clients: Option<String>,
    leader: Option<NodeId>,
    /// When that leader was seen first: it has counted no load yet.
    led_since: Timestamp,
}

/// What the allocator keeps from one survey to the next (PL3). Losing it costs a few moves.
#[derive(Default)]
pub struct Memory(BTreeMap<ShardId, Remembered>);

impl Memory {
    /// Replaces sizes and loads by those that count, and says which shards are cold and where their clients are.
    pub fn steady(&mut self, survey: &mut Survey) {
        const COUNTED_AFTER: Duration = Duration::from_secs(12);
        let steady = |old: u64, new: u64| if old.abs_diff(new) > old / 4 { new } else { old };
        let now = survey.now;
        let age = |of: Timestamp| Duration::from_micros(now.micros().saturating_sub(of.micros()));
        let mut before = if survey.is_complete() { std::mem::take(&mut self.0) } else { BTreeMap::new() };
        for shard in &mut survey.shards {
            let new = || Remembered { warm: now, leader: shard.at.leader, ..Remembered::default() };
            let kept = self
                .0
                .entry(shard.at.shard)
                .or_insert_with(|| before.remove(&shard.at.shard).unwrap_or_else(new));
            if kept.leader != shard.at.leader {
                (kept.leader, kept.led_since) = (shard.at.leader, now);
            }
            if age(kept.led_since) >= COUNTED_AFTER {
                kept.load = steady(kept.load, shard.load);
                kept.clients = clients(shard, &survey.nodes, kept.clients.as_deref());
            }
            kept.bytes = steady(kept.bytes, shard.bytes.unwrap_or(kept.bytes));
            let is_warm =
                survey.policy.split_load > 0 && kept.load.max(shard.load) > survey.policy.split_load / 8;
            if is_warm {
                kept.warm = now;
            }
            shard.is_cold = !is_warm && age(kept.warm) >= survey.policy.merge_after;
            shard.has_old_size = shard.bytes.is_none();
            (shard.bytes, shard.load, shard.clients) = (Some(kept.bytes), kept.load, kept.clients.clone());
        }
    }
}

/// The domain that sends two thirds of the requests, or did and still sends half.
fn clients(shard: &Shard, nodes: &BTreeMap<NodeId, Node>, before: Option<&str>) -> Option<String> {
    let local = shard.load.saturating_sub(shard.remote.iter().map(|r| r.1).sum());
    let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
    for (node, load) in shard.remote.iter().copied().chain(shard.at.leader.map(|n| (n, local))) {
        *domains.entry(nodes.get(&node)?.locality.widest()?).or_default() += load;
    }
    let (domain, load) = domains.into_iter().max_by_key(|(_, load)| *load)?;
    let needed = match before == Some(domain) {
        true => shard.load.max(CLIENTS_LOAD_MIN) / 2,
        false => (shard.load * 2 / 3).max(CLIENTS_LOAD_MIN),
    };
    (load >= needed).then(|| domain.to_string())
}
