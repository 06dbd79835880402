//! Merges: a shard takes over the keys of another. No row is copied, because both have their replicas on the
//! same nodes. The shard that stays is called the left one, wherever its keys lie.
//!
//!     left    Begin ─────────────────────────────────┬── Commit ─────────────── End
//!     right          Freeze ── flushed on all nodes ─┤
//!                                                    └── Abort (left) ── Thaw ── End (left)
//!
//! The left shard's log decides. Whoever leads it goes on from the step that its descriptor holds.
//!
//! Invariants
//!   M1  A frozen shard serves nothing, and no entry changes what the left one takes from it. Only a Thaw of the same merge ends that,
//!       and it is sent only after Abort. A Freeze that comes after its Thaw finds another epoch.
//!   M2  Commit is proposed only when every member of the left shard holds Begin and Freeze durably. A membership change aborts the
//!       merge, and a frozen replica stays while the left one beside it may still commit. So every replica finds the same right half.
//!       A replica that was no member then takes a snapshot instead (C12).
//!   M3  Floor, closed timestamp, read limit and GC threshold become the maximum of both, and the records of both are kept (T5, T7, T10).
//!   M4  The epoch of the shard that holds a key only rises.
//!   M5  A shard keeps its founding key for life. So it has ended if another holds that key at a higher
//!       epoch.
//!   M6  A boundary that somebody has asked for stays the start of a range.
//!   M7  A Commit that finds its Begin succeeds. If it could fail, the right shard would thaw, and a replica
//!       that applies the Commit later could not tell that from damage. So its conditions are checked before
//!       it is logged, and the left shard gets no boundary and no higher GC threshold meanwhile.
//!   TH8  Nothing of the right shard is applied during or after Commit. It would store its descriptor again.
//!
//! How it fails: while a member is away the merge is aborted, and the right shard was unavailable until then. A replica that has lost
//! its right half by damage cannot apply Commit ([`RIGHT_HALF_LOST`]).

use std::sync::Arc;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, ShardId, Timestamp, TxnId, bank};
use isochrone_storage::{WriteBatch, mvcc};

use crate::api::Mode;
use crate::lifecycle::admin::Admin;
use crate::lifecycle::usage::Meter;
use crate::replica::command::{Command, Entry};
use crate::replica::outcome::Outcome;
use crate::replica::record::{APPLIED, PreparedPiece, Replicated, SHARD};
use crate::replica::rows;
use crate::shard::{Inner, Shard};
use crate::shards::{Map, Shards};

/// Why a replica cannot apply a merge. Its node has to be refilled.
pub const RIGHT_HALF_LOST: &str = "M2: this node has lost the right half of a merge";

/// Bit of a step's byte: a key of the right shard follows.
const HAS_KEY: u8 = 0x10;

/// One attempt to merge: both shards, with their epochs before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MergeId {
    /// The shard that stays.
    pub left: (ShardId, u64),
    /// The shard that ends.
    pub right: (ShardId, u64),
    /// A key of the right shard, if the two are grouped. That needs cluster version 4. `None`: they are cold
    /// neighbours, and the right one begins where the left one ends.
    pub right_key: Option<Key>,
}

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MergeStep {
    /// Left: it is not split from now on.
    Begin,
    /// Right: M1.
    Freeze,
    /// Left: it takes the keys.
    Commit,
    /// Left: it never will.
    Abort,
    /// Right: it serves again.
    Thaw,
    /// Left: nothing is left to do.
    End,
}

/// Is this log entry the Commit of a merge?
pub fn is_commit(payload: &Bytes) -> bool {
    let command = Entry::decode(payload).ok().flatten().map(|entry| entry.command);
    matches!(command, Some(Command::Admin(Admin::Merge(MergeStep::Commit, _))))
}

impl MergeId {
    pub(crate) fn encode(&self, step: MergeStep, out: &mut Vec<u8>) {
        out.push(step as u8 | if self.right_key.is_some() { HAS_KEY } else { 0 });
        [self.left.0.0, self.left.1, self.right.0.0, self.right.1].into_iter().for_each(|n| put_u64(out, n));
        self.right_key.iter().for_each(|key| put_bytes(out, key));
    }

    pub(crate) fn decode(r: &mut Reader) -> Result<(MergeStep, MergeId), DecodeError> {
        use MergeStep::*;
        let byte = r.u8()?;
        let step = [Begin, Freeze, Commit, Abort, Thaw, End].get(usize::from(byte & !HAS_KEY)).copied();
        let step = step.ok_or(DecodeError::Invalid("step of a merge"))?;
        let (left, right) = ((ShardId(r.u64()?), r.u64()?), (ShardId(r.u64()?), r.u64()?));
        Ok((step, MergeId { left, right, right_key: (byte & HAS_KEY != 0).then(|| r.key()).transpose()? }))
    }
}

impl Replicated {
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self.merge, Some((MergeStep::Freeze, _)))
    }

    pub(crate) fn is_at(&self, step: MergeStep, id: &MergeId) -> bool {
        self.merge.as_ref().is_some_and(|(at, of)| (*at, of) == (step, id))
    }

    /// The next leader would have no heartbeats of a staged piece, and recovery could abort it (T15).
    fn may_freeze(&self, id: &MergeId) -> bool {
        match id.right_key {
            Some(_) => self.prepared.values().all(|p| p.piece.mode != Mode::Staged),
            None => self.boundaries.is_empty() && self.prepared.is_empty(),
        }
    }

    /// M7: may it be about to take prepared pieces, or keys below its own?
    pub(crate) fn is_grouping(&self) -> bool {
        matches!(&self.merge, Some((MergeStep::Begin, MergeId { right_key: Some(_), .. })))
    }

    /// Does every boundary stay (M6), and every prepare above the GC threshold?
    fn may_absorb(&self, right: &Replicated) -> bool {
        let is_collected =
            |a: &Replicated, b: &Replicated| a.lowest_prepared().is_some_and(|p| p <= b.gc_threshold);
        let (ranges, mut boundaries) =
            (self.ranges.union(&right.ranges), self.boundaries.iter().chain(&*right.boundaries));
        let keeps_boundaries =
            boundaries.all(|key| ranges.has_start(key)) || bank::has("merge-removes-a-boundary");
        keeps_boundaries && !is_collected(self, right) && !is_collected(right, self)
    }

    /// M2, M4: the members have changed.
    pub(crate) fn members_changed(&mut self) {
        self.epoch += u64::from(!self.is_frozen());
        if let Some((step @ MergeStep::Begin, _)) = &mut self.merge {
            *step = MergeStep::Abort;
        }
    }
}

impl Inner {
    /// Every step but a Commit that is due.
    pub(crate) fn merge_step(&mut self, step: MergeStep, id: MergeId) -> Outcome {
        use MergeStep::*;
        let r = &mut self.repl;
        let me = (r.shard, r.epoch);
        let at = r.merge.as_ref().filter(|(_, of)| *of == id).map(|(step, _)| *step);
        let has_right = id.right_key.is_some() || !r.ranges.hull().end.is_empty();
        let is_free = r.merge.is_none();
        match (step, at) {
            _ if at == Some(step) => {}
            (Begin, _) if is_free && me == id.left && has_right => r.merge = Some((step, id)),
            (Freeze, _) if is_free && me == id.right && r.may_freeze(&id) => r.merge = Some((step, id)),
            (Abort, Some(Begin)) => r.merge = Some((step, id)),
            (End, Some(Commit | Abort)) | (Thaw, Some(Freeze)) => {
                (r.merge, r.epoch) = (None, r.epoch + 1);
                // What entries carried while it was frozen did not count.
                (self.limit_proposed, self.closed_logged) = (Timestamp::MIN, Timestamp::MIN);
            }
            // The end of another merge raises the epoch.
            (Thaw, _) if me == id.right => r.epoch += u64::from(is_free),
            (Thaw, _) if r.epoch > id.right.1 => {}
            _ => return Outcome::Rejected("the shard has changed, or is busy"),
        }
        Outcome::Done
    }

    /// M7, at the leader: will a Commit that is proposed now succeed?
    pub(crate) fn admits_commit(&mut self, right: &Shard) -> bool {
        let right = &right.lock().repl;
        let admits =
            self.repl.may_absorb(right) && self.lowest_in_flight().is_none_or(|p| p > right.gc_threshold);
        if admits {
            // A later prepare may be logged first.
            self.closed_proposed = self.closed_proposed.max(right.gc_threshold);
        }
        admits || bank::has("logged-commit-may-fail")
    }

    /// M3. Answers the right shard; `None`: nothing was done.
    pub(crate) fn absorb(
        &mut self,
        id: MergeId,
        right: Option<&Arc<Shard>>,
        batch: &mut WriteBatch,
    ) -> Result<Option<Arc<Shard>>, String> {
        let shard = right.ok_or(RIGHT_HALF_LOST)?;
        let (left, right) = (&mut self.repl, &shard.lock().repl);
        if !right.is_at(MergeStep::Freeze, &id) {
            return Err(RIGHT_HALF_LOST.into());
        }
        // Earlier releases log a Commit without this check.
        if !left.may_absorb(right) {
            return Ok(None);
        }
        left.ranges = left.ranges.union(&right.ranges);
        right.boundaries.iter().for_each(|key| left.set_boundary(key, true));
        left.is_grouped |= right.is_grouped || id.right_key.is_some();
        left.merge = Some((MergeStep::Commit, id));
        left.epoch = left.epoch.max(right.epoch) + 1;
        left.floor = left.floor.max(right.floor);
        left.closed = left.closed.max(right.closed);
        left.newest = left.newest.max(right.newest);
        left.gc_threshold = left.gc_threshold.max(right.gc_threshold);
        if !bank::has("merge-forgets-reads") {
            left.read_limit = left.read_limit.max(right.read_limit);
            right.ranges.iter().for_each(|range| self.cache.record_span(range, right.read_limit, TxnId(0)));
        }
        for (key, tombstone) in &right.tombstones {
            batch.delete(key.physical(right.shard));
            if !bank::has("merge-loses-records") {
                batch.put(key.physical(left.shard), tombstone.encode());
                left.tombstones.insert(*key, tombstone.clone());
            }
        }
        for (key, old) in &right.prepared {
            rows::delete_parts(batch, &key.physical(right.shard), &old.piece);
            batch.delete(key.physical(right.shard));
            if !bank::has("merge-loses-prepares") {
                // What the right shard's leader has noted on the piece is lost, as at any change of leader
                // (T13).
                let prepared = Arc::new(PreparedPiece::new(old.p(), old.piece.clone()));
                rows::put(batch, key.physical(self.repl.shard), prepared.encode());
                self.index_prepared(&prepared);
                self.repl.prepared.insert(*key, prepared);
            }
        }
        batch.delete(mvcc::state_key(right.shard, SHARD));
        batch.delete(mvcc::state_key(right.shard, APPLIED));
        self.meter = Meter::default();
        Ok(Some(shard.clone()))
    }
}

impl Map {
    /// M2: the merge whose Commit may still need this replica.
    pub(crate) fn pinned_by(&self, shard: ShardId) -> Option<MergeId> {
        let right = self.by_id.get(&shard)?.meta();
        let (MergeStep::Freeze, id) = right.merge? else { return None };
        let has_begun = self.by_id.get(&id.left.0)?.lock().repl.is_at(MergeStep::Begin, &id);
        has_begun.then_some(id)
    }
}

impl Shards {
    /// The merge that has begun and has frozen this shard, by the replicas here.
    pub fn pinned_by(&self, shard: ShardId) -> Option<MergeId> {
        self.read_map().pinned_by(shard)
    }

    /// Shards that were merged into others, until [`Shards::remove`] says that their groups have ended.
    pub fn absorbed(&self) -> Vec<ShardId> {
        self.read_map().absorbed.iter().copied().collect()
    }

    /// Is it one of them? Their entries mean nothing.
    pub fn is_absorbed(&self, shard: ShardId) -> bool {
        self.read_map().absorbed.contains(&shard)
    }

    /// Makes everything applied durable. Blocks.
    ///
    /// # Errors
    /// The engine failed.
    pub fn flush(&self) -> Result<(), isochrone_storage::Error> {
        drop(self.map_turn()); // a step of a merge shows in memory before it is written
        self.engine.flush()
    }
}
