//! Looks at the state of all nodes while they run. Each finding names an invariant of this crate's opening
//! comment, or one of the commit protocol (T1 to T13).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isochrone_base::hash::Fnv64;
use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{
    Bytes, KeyRange, LogIndex, Members, NodeId, PieceNo, RangeSet, ShardId, Term, Timestamp, TxnId,
};
use isochrone_kv::placement::Placement;
use isochrone_node::Node;
use isochrone_placement::leave_no_gap;
use isochrone_shard::api::Record;
use isochrone_shard::lifecycle::merge::MergeStep;
use isochrone_shard::replica::command::{Command, Entry};
use isochrone_shard::{ShardMeta, ShardState, Shards};
use isochrone_storage::mvcc;
use rustc_hash::FxHashMap;

use crate::world::Found;

/// Applied entries of a shard that are remembered, to be compared with other nodes'.
const ENTRIES_KEPT: u64 = 4_000;
/// Most bytes of log read in one look, per shard and node.
const READ_BYTES_MAX: usize = 1 << 20;
/// Promises of a shard that are remembered, and writes.
const PROMISES_KEPT: usize = 64;
/// States of a shard that are remembered.
const STATES_KEPT: usize = 64;
/// SIM22. The load of a run keeps far below: what grows past it is never given back.
const HELD_BYTES_MAX: usize = 16 << 20;
/// Pieces that are remembered; at the bound the oldest are forgotten.
const PIECES_MAX: usize = 200_000;

/// What has been seen of a piece.
#[derive(Clone, Copy, Default)]
struct Piece {
    /// Where it was prepared.
    p: Option<Timestamp>,
    /// How it ended.
    end: Option<Record>,
}

/// What is closed in a shard, and written.
#[derive(Default)]
struct Told {
    /// What replicas were told to be closed, who, and what they had applied when they believed it. The
    /// newest.
    promises: VecDeque<(Timestamp, NodeId, LogIndex)>,
    /// Entries that write, and where. The newest that were compared.
    writes: BTreeMap<LogIndex, Timestamp>,
    /// The highest promise of all, and who had it.
    highest: (Timestamp, NodeId),
}

impl Told {
    fn promise(&mut self, shard: ShardId, promise: (Timestamp, NodeId, LogIndex)) -> Result<(), Found> {
        self.highest = self.highest.max((promise.0, promise.1));
        if self.promises.iter().rev().any(|(closed, _, at)| *closed >= promise.0 && *at <= promise.2) {
            return Ok(());
        }
        let mut behind = self.writes.range(promise.2 + 1..);
        if let Some((index, p)) = behind.find(|(_, p)| **p <= promise.0) {
            return Err(closed_is_written(shard, (*index, *p), promise));
        }
        if self.promises.len() >= PROMISES_KEPT {
            self.promises.pop_front();
        }
        self.promises.push_back(promise);
        Ok(())
    }

    /// Few writes come with timestamps so old that they would show it.
    fn binds(&self, leaseholder: NodeId, state: &ShardState) -> Result<(), Found> {
        let ((closed, by), low) = (self.highest, state.writes_above);
        if closed <= low {
            return Ok(());
        }
        let told = format!("node {by} was told that {closed} is closed");
        Err(Found::new(
            "SIM20",
            format!("node {leaseholder} would write above {low} in shard {}; {told}", state.shard),
        ))
    }

    fn write(&mut self, shard: ShardId, index: LogIndex, p: Timestamp) -> Result<(), Found> {
        if let Some(promise) = self.promises.iter().find(|(closed, _, at)| index > *at && p <= *closed) {
            return Err(closed_is_written(shard, (index, p), *promise));
        }
        self.writes.insert(index, p);
        if self.writes.len() > PROMISES_KEPT {
            self.writes.pop_first();
        }
        Ok(())
    }
}

fn closed_is_written(
    shard: ShardId,
    (index, p): (LogIndex, Timestamp),
    (closed, by, at): (Timestamp, NodeId, LogIndex),
) -> Found {
    let told = format!("node {by} was told that {closed} is closed, at {at}");
    Found::new("SIM20", format!("entry {index} of shard {shard} writes at {p}; {told}"))
}

/// What one node has said. Gone with its process.
#[derive(Default)]
struct Seen {
    /// Its last timestamp.
    clock: Timestamp,
    /// Log entries of a shard were compared up to here.
    compared: BTreeMap<ShardId, LogIndex>,
    /// How far shards had applied when their records were looked at last, and their keys then.
    recorded: BTreeMap<ShardId, (LogIndex, RangeSet)>,
    /// Pieces that had ended here: how, and the state of each shard in which that was first seen.
    ended: FxHashMap<(TxnId, PieceNo), Ends>,
}

/// By the shard in which it was seen.
type Ends = Vec<(Record, Arc<ShardMeta>)>;

/// Does a state of a shard come from another one? Splits and merges copy tombstones to shards that never had
/// the piece, and a replica of the piece's own shard may be behind those. Indexes of different shards say
/// nothing; epochs order the states of a key.
fn descends(state: &ShardMeta, from: &ShardMeta) -> bool {
    state.ranges.overlaps_set(&from.ranges) && (state.epoch, state.applied) >= (from.epoch, from.applied)
}

/// What has been seen of all nodes so far.
#[derive(Default)]
pub(crate) struct Checks {
    leaders: BTreeMap<(ShardId, Term), NodeId>,
    serving: BTreeMap<ShardId, (Term, NodeId)>,
    /// Highest entry that any replica had applied, and its term.
    applied: BTreeMap<ShardId, (LogIndex, Term)>,
    entries: BTreeMap<(ShardId, LogIndex), (Term, u64, NodeId)>,
    states: BTreeMap<ShardId, BTreeMap<LogIndex, (u64, NodeId)>>,
    /// What was said to be resolved, by whom, and what that replica had applied.
    resolved: BTreeMap<ShardId, (Timestamp, NodeId, LogIndex)>,
    told: BTreeMap<ShardId, Told>,
    /// The read limits of frozen shards, by shard and epoch.
    frozen: BTreeMap<(ShardId, u64), Timestamp>,
    pieces: BTreeMap<(TxnId, PieceNo), Piece>,
    commits: BTreeMap<TxnId, Record>,
    nodes: BTreeMap<NodeId, Seen>,
    /// Transactions whose second piece was seen committed.
    pub(crate) two_phase: u64,
}

/// SIM21, SIM22.
fn held(node: NodeId, all: &[MemoryUsage]) -> Result<(), Found> {
    if let Some(over) = all.iter().find(|h| !h.is_within()) {
        return Err(Found::new("SIM21", format!("node {node} holds more than it may: {over:?}")));
    }
    // What has a bound in bytes of its own may come near it: a replica that is filled by the log queues
    // windows of it.
    let bytes: usize = all.iter().filter(|h| h.bytes_max == usize::MAX).map(|h| h.bytes).sum();
    if bytes > HELD_BYTES_MAX {
        return Err(Found::new("SIM22", format!("node {node} holds {bytes} bytes in memory: {all:?}")));
    }
    Ok(())
}

/// SIM11 across splits and merges, which the nodes apply at different times.
fn one_leaseholder_per_key(mut leases: Vec<(KeyRange, ShardId, NodeId)>) -> Result<(), Found> {
    leases.sort_unstable_by(|a, b| a.0.start.cmp(&b.0.start));
    match leases.array_windows().find(|[left, right]| left.0.overlaps(&right.0)) {
        Some([(_, left, a), (_, right, b)]) => {
            let what = format!("node {a} serves keys in shard {left} that node {b} serves in shard {right}");
            Err(Found::new("SIM11", what))
        }
        None => Ok(()),
    }
}

impl Checks {
    /// A node's process has begun: what the one before it said about itself does not bind it.
    pub(crate) fn forget_process(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// What can be seen cheaply. Of nodes that run and do not stand still; with what their monotonic clocks
    /// say.
    pub(crate) fn look(&mut self, nodes: &[(Arc<Node>, u64)]) -> Result<(), Found> {
        let mut serve: BTreeMap<ShardId, NodeId> = BTreeMap::new();
        let mut leases = Vec::new();
        for (node, now_ns) in nodes {
            let seen = self.nodes.entry(node.id).or_default();
            let last = node.clock.last();
            if last < seen.clock {
                return Err(Found::new(
                    "SIM16",
                    format!("the clock of node {} fell from {:?} to {last:?}", node.id, seen.clock),
                ));
            }
            seen.clock = last;
            let states = node.local.shards().states_light();
            key_space(node.id, &states)?;
            if node.local.is_alone() {
                is_alone(node.id, states.iter().map(|s| (&s.ranges, &s.members)).collect())?;
            }
            for state in states {
                let shard = state.shard;
                if let Some(term) = state.leads {
                    let leader = *self.leaders.entry((shard, term)).or_insert(node.id);
                    if leader != node.id {
                        return Err(Found::new(
                            "SIM10",
                            format!("nodes {leader} and {} lead shard {shard} in term {term}", node.id),
                        ));
                    }
                }
                let has_lease = state.leads.is_some() && state.serving && state.lease_until_ns > *now_ns;
                if has_lease {
                    if let Some(other) = serve.insert(shard, node.id) {
                        return Err(Found::new(
                            "SIM11",
                            format!("nodes {other} and {} hold the lease of shard {shard}", node.id),
                        ));
                    }
                    self.serves(&state, node.id)?;
                    self.told.entry(shard).or_default().binds(node.id, &state)?;
                }
                match &state.merge {
                    Some((MergeStep::Freeze, id)) => _ = self.frozen.insert(id.right, state.read_limit),
                    Some((MergeStep::Commit, id)) if self.frozen.get(&id.right) > Some(&state.read_limit) => {
                        return Err(Found::new(
                            "SIM30",
                            format!("shard {shard} has a lower read limit than shard {} had", id.right.0),
                        ));
                    }
                    _ => {}
                }
                if state.told_closed > state.read_limit && !state.quiet {
                    let told = format!("node {} was told that {} is closed", node.id, state.told_closed);
                    return Err(Found::new(
                        "SIM20",
                        format!("{told}, above the read limit of shard {shard}"),
                    ));
                }
                let promise = (state.told_closed, node.id, state.applied);
                self.told.entry(shard).or_default().promise(shard, promise)?;
                let highest = self.applied.entry(shard).or_default();
                *highest = (*highest).max((state.applied, state.applied_term));
                if has_lease && !matches!(state.merge, Some((MergeStep::Freeze, _))) {
                    leases.extend(state.ranges.iter().map(|range| (range.clone(), shard, node.id)));
                }
            }
        }
        one_leaseholder_per_key(leases)
    }

    /// A leader that serves has applied everything that anybody had applied in earlier terms.
    fn serves(&mut self, state: &ShardState, node: NodeId) -> Result<(), Found> {
        let term = state.leads.unwrap_or_default();
        if self.serving.get(&state.shard) == Some(&(term, node)) {
            return Ok(());
        }
        self.serving.insert(state.shard, (term, node));
        let (index, in_term) = self.applied.get(&state.shard).copied().unwrap_or_default();
        if in_term < term && state.applied < index {
            return Err(Found::new(
                "SIM13",
                format!(
                    "node {node} serves shard {} in term {term} with {} entries applied; {index} had been, in term {in_term}",
                    state.shard, state.applied
                ),
            ));
        }
        Ok(())
    }

    /// What costs more: logs and records.
    pub(crate) fn look_closely(&mut self, nodes: &[Arc<Node>], whole: &[Arc<Node>]) -> Result<(), Found> {
        // A truncated log may show what had been replaced; its replica is refilled.
        for node in whole {
            self.logs(node)?;
        }
        for node in nodes {
            held(node.id, &node.memory_usage())?;
            if let Some((invariant, what)) = node.store.coordinator().broken() {
                return Err(Found::new(invariant, format!("node {}: {what}", node.id)));
            }
        }
        self.records(nodes)
    }

    /// What costs most: replicas that applied the same entries have the same rows and records.
    pub(crate) fn look_at_contents(&mut self, nodes: &[Arc<Node>]) -> Result<(), Found> {
        // A failed engine may have refused the batch of entries that count as applied. Its node is about to end.
        for node in nodes.iter().filter(|node| node.engine.stats().poisoned.is_none()) {
            let records = record_hashes(node);
            for meta in node.local.shards().list() {
                self.contents(node, &meta, records.get(&meta.shard).copied().unwrap_or_default())?;
            }
        }
        Ok(())
    }

    fn logs(&mut self, node: &Node) -> Result<(), Found> {
        for meta in node.local.shards().list() {
            let shard = meta.shard;
            let (Ok(first), Ok(last)) = (node.log.first_index(shard), node.log.last_index(shard)) else {
                continue;
            };
            let seen = self.nodes.entry(node.id).or_default();
            let compared = seen.compared.entry(shard).or_default();
            let (from, to) = (first.max(*compared + 1), last.min(meta.applied));
            if from > to {
                continue;
            }
            // A log that is truncated meanwhile, or a disk that is dying, is looked at again later.
            let Ok(found) = node.log.entries(shard, from..to + 1, READ_BYTES_MAX) else { continue };
            for entry in found {
                *compared = entry.index;
                if let Some(p) = writes_at(entry.term, &entry.payload) {
                    self.told.entry(shard).or_default().write(shard, entry.index, p)?;
                }
                let mut hash = Fnv64::default();
                hash.update(&entry.payload);
                let this = (entry.term, hash.finish(), node.id);
                let other = *self.entries.entry((shard, entry.index)).or_insert(this);
                if (other.0, other.1) != (this.0, this.1) {
                    return Err(Found::new(
                        "SIM12",
                        format!(
                            "entry {} of shard {shard} is of term {} on node {} and of term {} on node {}, or differs",
                            entry.index, other.0, other.2, this.0, node.id
                        ),
                    ));
                }
            }
            let keep_from = compared.saturating_sub(ENTRIES_KEPT);
            while let Some((&key, _)) = self.entries.range((shard, 0)..(shard, keep_from)).next() {
                self.entries.remove(&key);
            }
        }
        Ok(())
    }

    fn records(&mut self, nodes: &[Arc<Node>]) -> Result<(), Found> {
        let mut fresh = Vec::new();
        for node in nodes {
            let mut shards = node.local.shards().all();
            let metas: BTreeMap<_, _> = shards.iter().map(|s| (s.id(), Arc::new(s.meta()))).collect();
            let seen = self.nodes.entry(node.id).or_default();
            // Only entries change records.
            shards.retain(|s| {
                seen.recorded.get(&s.id()).map(|(applied, _)| applied) != Some(&metas[&s.id()].applied)
            });
            for info in Shards::records_of(&shards, usize::MAX) {
                let (at, meta) = ((info.txn, info.piece), &metas[&info.shard]);
                let ends = seen.ended.entry(at).or_default();
                let here = ends.iter().rfind(|(_, from)| from.shard == info.shard).map(|(end, _)| *end);
                if here == Some(info.record) {
                    continue;
                }
                let known = self.pieces.entry(at).or_default();
                let fail = |id, what: String| {
                    Err(Found::new(
                        id,
                        format!("{:?} piece {} on node {}: {what}", info.txn, info.piece, node.id),
                    ))
                };
                match info.record {
                    Record::None | Record::Staged => {}
                    Record::Prepared(p) => {
                        if let Some((_, from)) = ends.iter().find(|(_, from)| descends(meta, from)) {
                            let (now, then) = ((meta.shard.0, meta.applied), (from.shard.0, from.applied));
                            let places = format!("(shard, index) {now:?} after it had ended in {then:?}");
                            return fail("T10", format!("prepared at {p:?} in {places}"));
                        }
                        match known.p {
                            None => {
                                known.p = Some(p);
                                // Its entry lies behind what had been applied here at the last look, unless a
                                // merge has brought it.
                                let own = info.pieces.iter().find(|piece| piece.piece == info.piece);
                                if let Some((behind, keys)) = seen.recorded.get(&info.shard)
                                    && own.is_none_or(|piece| keys.contains(&piece.key))
                                {
                                    fresh.push((info.shard, p, at, *behind));
                                }
                            }
                            Some(other) if other != p => {
                                return fail("T4", format!("prepared at {p:?}, and at {other:?}"));
                            }
                            Some(_) => {}
                        }
                    }
                    end @ (Record::Committed(_) | Record::Aborted) => {
                        ends.extend(here.is_none().then(|| (end, meta.clone())));
                        match known.end {
                            None => {
                                known.end = Some(end);
                                self.two_phase += u64::from(info.piece == 1 && end != Record::Aborted);
                            }
                            Some(other) if other != end => {
                                return fail("T1", format!("{end:?}, and {other:?}"));
                            }
                            Some(_) => {}
                        }
                        // A piece that was never prepared may be blocked: after its transaction was long
                        // over, or because others took its place (R27).
                        let blocked = end == Record::Aborted && known.p.is_none();
                        let whole = if blocked { end } else { *self.commits.entry(info.txn).or_insert(end) };
                        if whole != end {
                            return fail("T1", format!("{end:?}; another piece: {whole:?}"));
                        }
                    }
                }
                if let (Some(p), Some(Record::Committed(c))) = (known.p, &known.end)
                    && *c < p
                {
                    return fail("T4", format!("committed at {c:?}, below its prepare at {p:?}"));
                }
            }
        }
        for (shard, p, at, behind) in fresh {
            if let Some((resolved, by, index)) = self.resolved.get(&shard)
                && p <= *resolved
                && *index <= behind
            {
                return Err(Found::new(
                    "T7",
                    format!(
                        "{at:?} was prepared at {p:?} in shard {shard}; node {by} had said that {resolved:?} is resolved"
                    ),
                ));
            }
        }
        for node in nodes {
            for state in node.local.shards().states_light() {
                let highest = self.resolved.entry(state.shard).or_default();
                *highest = (*highest).max((state.resolved, node.id, state.applied));
                let seen = self.nodes.entry(node.id).or_default();
                seen.recorded.insert(state.shard, (state.applied, state.ranges));
            }
        }
        while self.pieces.len() > PIECES_MAX {
            self.pieces.pop_first();
        }
        while self.commits.len() > PIECES_MAX {
            self.commits.pop_first();
        }
        Ok(())
    }

    fn contents(&mut self, node: &Node, meta: &ShardMeta, records: u64) -> Result<(), Found> {
        let states = self.states.entry(meta.shard).or_default();
        if states.get(&meta.applied).is_some_and(|(_, by)| *by == node.id) {
            return Ok(());
        }
        let hash = content_hash(node, meta, records)?;
        let (other, by) = *states.entry(meta.applied).or_insert((hash, node.id));
        if other != hash {
            return Err(Found::new(
                "SIM14",
                format!(
                    "shard {} differs between nodes {by} and {} at index {}",
                    meta.shard, node.id, meta.applied
                ),
            ));
        }
        while states.len() > STATES_KEPT {
            states.pop_first();
        }
        Ok(())
    }
}

/// The timestamp at which an entry writes or prepares, if it was evaluated in its own term.
fn writes_at(term: Term, payload: &Bytes) -> Option<Timestamp> {
    let entry = Entry::decode(payload).ok().flatten().filter(|e| e.term == term)?;
    match entry.command {
        Command::Prepare { p: Timestamp::MAX, .. } => None, // staged: `Fix` says when
        Command::Commit1 { p, .. } | Command::Prepare { p, .. } | Command::Fix { p, .. } => Some(p),
        _ => None,
    }
}

/// A hash of the records of each shard, whatever their order.
fn record_hashes(node: &Node) -> BTreeMap<ShardId, u64> {
    let mut hashes: BTreeMap<ShardId, u64> = BTreeMap::new();
    for info in node.local.shards().records(usize::MAX) {
        let (kind, ts) = match info.record {
            Record::None => (0, Timestamp::MIN),
            Record::Staged => (1, Timestamp::MAX),
            Record::Prepared(p) => (1, p),
            Record::Committed(c) => (2, c),
            Record::Aborted => (3, Timestamp::MIN),
        };
        let mut hash = Fnv64::default();
        hash.update(&info.txn.0.to_be_bytes());
        for n in
            [u64::from(info.piece), kind, ts.0, info.deadline.0, info.keys as u64, info.pieces.len() as u64]
        {
            hash.update(&n.to_be_bytes());
        }
        let sum = hashes.entry(info.shard).or_default();
        *sum = sum.wrapping_add(hash.finish());
    }
    hashes
}

/// The newest versions of a shard, its unversioned rows, and its records.
fn content_hash(node: &Node, meta: &ShardMeta, records: u64) -> Result<u64, Found> {
    let mut hash = Fnv64::default();
    hash.update(&records.to_be_bytes());
    for range in &meta.ranges {
        for row in mvcc::scan_at(&node.engine.snapshot(), range, Timestamp::MAX, false) {
            let row = row.map_err(|e| e.to_string())?;
            hash.update(&row.key);
            hash.update(&row.value);
        }
        for row in node.engine.scan(&mvcc::Space::Unversioned.range(range), false) {
            let (key, value) = row.map_err(|e| e.to_string())?;
            hash.update(&key);
            hash.update(&value);
        }
    }
    Ok(hash.finish())
}

/// No key belongs to two shards.
fn key_space(node: NodeId, states: &[ShardState]) -> Result<(), Found> {
    let mut ranges: Vec<_> =
        states.iter().flat_map(|s| s.ranges.iter().map(|r| (&r.start, &r.end, s.shard))).collect();
    ranges.sort();
    for pair in ranges.windows(2) {
        let ((_, end, a), (start, _, b)) = (pair[0], pair[1]);
        if end.is_empty() || end > start {
            return Err(Found::new("SIM15", format!("shards {a} and {b} overlap on node {node}")));
        }
    }
    Ok(())
}

/// N10, of a node that says it is alone.
fn is_alone(node: NodeId, replicas: Vec<(&RangeSet, &Members)>) -> Result<(), Found> {
    if replicas.iter().all(|r| r.1.is_only(node)) && leave_no_gap(replicas.iter().flat_map(|r| r.0)) {
        return Ok(());
    }
    Err(Found::new("N10", format!("node {node} says that it is alone, and holds {replicas:?}")))
}

/// When nothing goes on any more: all replicas are the same, and every key belongs to a shard.
pub(crate) fn at_the_end(nodes: &[Arc<Node>]) -> Result<(), Found> {
    let mut ranges = BTreeMap::new();
    let mut first: BTreeMap<ShardId, (NodeId, u64)> = BTreeMap::new();
    for node in nodes {
        let metas = node.local.shards().list();
        let records = record_hashes(node);
        for meta in &metas {
            let hash = content_hash(node, meta, records.get(&meta.shard).copied().unwrap_or_default())?;
            let (by, other) = *first.entry(meta.shard).or_insert((node.id, hash));
            if other != hash {
                return Err(Found::new(
                    "SIM6",
                    format!("shard {} differs between nodes {by} and {}", meta.shard, node.id),
                ));
            }
        }
        ranges.extend(metas.into_iter().map(|m| (m.shard, m.ranges)));
    }
    if leave_no_gap(ranges.values().flatten()) {
        Ok(())
    } else {
        Err(Found::new("SIM15", "the shards leave gaps, or overlap"))
    }
}

/// Have all replicas applied the same, and are they where the groups' members are?
pub(crate) fn level(nodes: &[Arc<Node>]) -> bool {
    let mut holders: BTreeMap<ShardId, Vec<NodeId>> = BTreeMap::new();
    let mut first: BTreeMap<ShardId, ShardState> = BTreeMap::new();
    for node in nodes {
        for state in node.local.shards().states_light() {
            holders.entry(state.shard).or_default().push(node.id);
            let one = first.entry(state.shard).or_insert_with(|| state.clone());
            if (&one.members, one.applied) != (&state.members, state.applied) {
                return false;
            }
        }
    }
    let policy = nodes.first().and_then(|node| node.cluster.known_policy());
    let is_settled = |s: &ShardState| match &policy {
        Some(policy) if policy.zone(s.ranges.start()).keeps_non_voters() => !s.members.is_joint(),
        _ => s.members.is_settled(),
    };
    first.values().all(|s| is_settled(s) && s.merge.is_none() && holders[&s.shard] == s.members.all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_not_alone_is_found() {
        let (low, high) =
            (KeyRange::new(Vec::new(), vec![7]).into(), KeyRange::new(vec![7], Vec::new()).into());
        let (me, two) = (Members::from(vec![NodeId(1)]), Members::from(vec![NodeId(1), NodeId(2)]));
        let id = |replicas| is_alone(NodeId(1), replicas).err().map(|f| f.id);
        assert_eq!(id(vec![(&low, &me), (&high, &me)]), None);
        assert_eq!(id(vec![(&low, &me), (&high, &two)]), Some("N10"));
        assert_eq!(id(vec![(&low, &me)]), Some("N10"));
    }

    #[test]
    fn too_much_in_memory_is_found() {
        let table = |entries, max, bytes| MemoryUsage::counted("a.table", entries, max, bytes);
        let id = |all: &[MemoryUsage]| held(NodeId(1), all).err().map(|f| f.id);
        assert_eq!(id(&[table(3, 3, 100)]), None);
        assert_eq!(id(&[table(4, 3, 100)]), Some("SIM21"));
        assert_eq!(id(&[MemoryUsage { bytes_max: 399, ..table(4, 9, 100) }]), Some("SIM21"));
        let half = table(1, usize::MAX, HELD_BYTES_MAX / 2 + 1);
        assert_eq!(id(&[half]), None);
        assert_eq!(id(&[half, half]), Some("SIM22"));
        assert_eq!(id(&[half, MemoryUsage { bytes_max: HELD_BYTES_MAX, ..half }]), None);
    }
}
