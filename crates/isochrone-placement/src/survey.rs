//! The observed state of a cluster: nodes, shards as their leaders report them, and moves under way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_base::{Key, KeyRange, Members, NodeId, RangeSet, ShardId, Term, Timestamp, keyspace};

use crate::{Intent, Locality, Policy, Traffic};

/// One request a second weighs as much as so many bytes: by default a shard is split at about the same weight of either.
const BYTES_PER_LOAD: u64 = 48 << 10;

/// Where a shard is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Descriptor {
    /// The shard.
    pub shard: ShardId,
    /// Its keys.
    pub ranges: RangeSet,
    /// The key that it holds for life.
    pub founding_key: Key,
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
    /// Does it hold system keys or the catalog?
    pub fn is_system(&self) -> bool {
        *self.ranges.start() < *keyspace::first_user_key()
    }

    /// `leader`, `follower` or `learner`, if the node has a replica.
    pub fn role_of(&self, node: NodeId) -> Option<&'static str> {
        let role = if self.members.learners.contains(&node) { "learner" } else { "follower" };
        self.members.contains(node).then_some(if self.leader == Some(node) { "leader" } else { role })
    }
}

/// The newest account of each shard that was not merged away, in key order. `of`: the keys, founding key and
/// age of an account; epoch first. An account is outdated if a newer one has its founding key (M5).
pub fn current<T, A: Ord>(mut all: Vec<T>, of: impl Fn(&T) -> (&RangeSet, &Key, A)) -> Vec<T> {
    all.sort_by(|a, b| of(a).1.cmp(of(b).1).then(of(b).2.cmp(&of(a).2)));
    all.dedup_by(|next, kept| of(next).1 == of(kept).1);
    let mut is_merged = vec![false; all.len()];
    for (ranges, _, age) in all.iter().map(&of) {
        for range in ranges {
            let first = all.partition_point(|other| *of(other).1 < range.start);
            for at in (first..all.len()).take_while(|at| range.contains(of(&all[*at]).1)) {
                is_merged[at] |= of(&all[at]).2 < age;
            }
        }
    }
    let mut is_merged = is_merged.into_iter();
    all.retain(|_| is_merged.next() == Some(false));
    all.sort_by(|a, b| of(a).0.start().cmp(of(b).0.start()));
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

/// A node's processor time in the last seconds, in thousandths of a core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Processor {
    /// What its cores and the quotas of its control groups allow.
    pub limit: u32,
    /// What it has used.
    pub used: u32,
    /// What it could have had beside that: within its limit, and while its machine was idle.
    pub spare: u32,
}

impl Processor {
    pub(crate) fn capacity(self) -> u64 {
        u64::from(self.used) + u64::from(self.spare)
    }

    pub(crate) fn cores(self) -> u64 {
        self.limit.div_ceil(1_000).max(1).into()
    }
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
    /// `None`: it was not asked, or cannot tell.
    pub processor: Option<Processor>,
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
            processor: None,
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
    /// The starts of its ranges that somebody has asked for.
    pub boundaries: Vec<Key>,
    /// Its keys were chosen by the transactions that use them.
    pub is_grouped: bool,
    /// It takes part in a merge.
    pub merging: bool,
    /// Its leader was placed by hand.
    pub pinned: bool,
    /// From [`crate::Memory`]: it has had little load for [`Policy::merge_after`].
    pub is_cold: bool,
    /// From [`crate::Memory`]: its leader has not measured it yet, and `bytes` is what an earlier one said.
    pub has_old_size: bool,
    /// From [`crate::Memory`]: the widest domain that most of its requests come from.
    pub clients: Option<String>,
    /// From [`crate::Memory`], if it is grouped: its part of all work, of which a node's fair share is 32.
    pub heat: u64,
    /// From [`crate::Memory`]: a merge of it has failed lately.
    pub backs_off: bool,
}

impl Shard {
    /// Its size and load together, in bytes. It is bounded, so that no report can make a sum overflow.
    pub(crate) fn weight(&self) -> u64 {
        self.bytes.unwrap_or(0).saturating_add(self.load.saturating_mul(BYTES_PER_LOAD)).min(1 << 44)
    }
}

impl From<Descriptor> for Shard {
    fn from(at: Descriptor) -> Shard {
        Shard {
            boundaries: vec![at.ranges.start().to_vec()],
            at,
            applied: 0,
            bytes: None,
            load: 0,
            remote: Vec::new(),
            is_grouped: false,
            heat: 0,
            backs_off: false,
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
    Regroup,
}

impl Reason {
    /// Each with its words. Their places are stored.
    pub const ALL: [(Reason, &str); 11] = [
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
        (Reason::Regroup, "it is to be merged with a shard that it commits with"),
    ];

    /// In words.
    pub fn words(self) -> &'static str {
        Reason::ALL[self as usize].1
    }
}

/// The replicas that a shard is on its way to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetReplicas {
    /// In ascending order.
    pub voters: Vec<NodeId>,
    /// The learners that it keeps, in ascending order.
    pub non_voters: Vec<NodeId>,
    /// Why.
    pub reason: Reason,
    /// When it was made.
    pub since: Timestamp,
}

impl TargetReplicas {
    /// The shard's members in the end.
    pub fn members(&self) -> Members {
        Members { learners: self.non_voters.clone(), ..self.voters.clone().into() }
    }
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
    /// Empty unless the gateways were asked for their samples.
    pub traffic: Arc<Traffic>,
    /// From [`crate::Memory`]: shards are being regrouped, which would soon upset any balance.
    pub is_regrouping: bool,
    /// From [`crate::Memory`]: the weights at some moments of the last minute. A shard that is missing had none.
    pub past_weights: Vec<Arc<BTreeMap<ShardId, u64>>>,
}

impl Survey {
    /// Has the leader of every shard answered?
    pub fn is_complete(&self) -> bool {
        leave_no_gap(self.shards.iter().flat_map(|s| &s.at.ranges))
    }

    pub(crate) fn has_traffic(&self) -> bool {
        (1..=self.traffic.rate()).contains(&self.policy.regroup_load)
    }

    /// A merge waits for all members and gateways, so none of them may be slow.
    pub(crate) fn regroups(&self) -> bool {
        let is_impaired = |node: &Node| node.is_on_probation || node.is_delayed || !node.detours.is_empty();
        self.has_traffic()
            && !self.nodes.values().any(|node| node.health == Health::Suspect || is_impaired(node))
    }

    /// The voters that a shard has, or is moving to.
    pub(crate) fn destination<'a>(&'a self, shard: &'a Shard) -> &'a [NodeId] {
        self.targets.get(&shard.at.shard).map_or(&shard.at.members.voters, |target| &target.voters)
    }

    /// The shards that have a replica on a node, or are about to.
    pub fn held_by(&self, node: NodeId) -> impl Iterator<Item = &Shard> {
        let targeted =
            move |s: &Shard| self.targets.get(&s.at.shard).is_some_and(|w| w.members().contains(node));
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
