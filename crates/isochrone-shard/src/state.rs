//! What inspection shows of a shard.

use std::sync::atomic::Ordering;

use isochrone_base::{LogIndex, Members, NodeId, RangeSet, ShardId, Term, Timestamp};

use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::shard::Shard;

/// What inspection shows of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardState {
    /// Its id.
    pub shard: ShardId,
    /// Its keys.
    pub ranges: RangeSet,
    /// Counts the changes of its range.
    pub epoch: u64,
    /// Last applied index.
    pub applied: LogIndex,
    /// Term of the last applied entry.
    pub applied_term: Term,
    /// The term this node leads it in, if it does.
    pub leads: Option<Term>,
    /// It answers reads and writes.
    pub serving: bool,
    /// The highest timestamp written.
    pub newest: Timestamp,
    /// The last step of a merge that has not ended.
    pub merge: Option<(MergeStep, MergeId)>,
    /// R20.
    pub floor: Timestamp,
    /// No new write at or below, by the log.
    pub closed: Timestamp,
    /// The same, as the leaseholder's node has told this one; it counts here (F3).
    pub told_closed: Timestamp,
    /// `min(closed, lowest unresolved p - 1)`: nothing at or below will ever change.
    pub resolved: Timestamp,
    /// Nothing below can be read.
    pub gc_threshold: Timestamp,
    /// The members of its group.
    pub members: Members,
    /// Who leads it, as far as this node knows.
    pub leader: Option<NodeId>,
    /// Reads are served until this moment of the monotonic clock; `MAX`: without a bound. 0 where it is not led.
    pub lease_until_ns: u64,
    /// It is being handed over to another node.
    pub handing_over: bool,
    /// No replica needs its log up to here.
    pub truncate_to: LogIndex,
    /// The leaseholder.
    pub holder: NodeId,
    /// Nothing above was served.
    pub read_limit: Timestamp,
    /// The leaseholder writes nothing at or below.
    pub writes_above: Timestamp,
    /// It is marked as quiet.
    pub quiet: bool,
    /// Unresolved prepares.
    pub prepared: usize,
    /// Decided records kept.
    pub tombstones: usize,
    /// Proposals in flight.
    pub inflight: usize,
    /// About how many bytes its versions take.
    pub bytes: u64,
    /// Why it stopped, if it did.
    pub stopped: Option<String>,
}

impl Shard {
    /// What inspection shows.
    pub fn state(&self) -> ShardState {
        let mut state = self.state_light();
        state.bytes = self.bytes_by_range(&state.ranges).iter().sum();
        state
    }

    /// The same without asking the engine: `bytes` is 0.
    pub fn state_light(&self) -> ShardState {
        let mut g = self.lock();
        self.hear_quiet(&mut g);
        let r = &g.repl;
        let resolved = r.lowest_prepared().map_or(r.closed, |p| r.closed.min(p.prev()));
        ShardState {
            shard: self.id,
            ranges: r.ranges.clone(),
            epoch: r.epoch,
            applied: r.applied,
            applied_term: r.applied_term,
            leads: (g.term != 0).then_some(g.term),
            serving: g.serving,
            newest: r.newest,
            merge: r.merge.clone(),
            floor: r.floor,
            closed: r.closed,
            told_closed: g.following.told,
            resolved,
            gc_threshold: r.gc_threshold,
            members: self.members(&g),
            leader: g.leader,
            lease_until_ns: self.lease_until.load(Ordering::Acquire),
            handing_over: g.handing_over.is_some(),
            truncate_to: r.truncate_to,
            holder: r.holder,
            read_limit: r.read_limit,
            writes_above: g.cache.low().max(g.promised()),
            quiet: r.quiet.is_some(),
            prepared: r.prepared.len(),
            tombstones: r.tombstones.len(),
            inflight: g.inflight.len(),
            bytes: 0,
            stopped: g.stopped.clone(),
        }
    }
}
