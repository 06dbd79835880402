//! Installing a snapshot and removing a replica: the steps and invariants (SN1 to SN3) of the module above.

use std::sync::Arc;

use isochrone_base::{Bytes, KeyRange, RangeSet, ShardId, bank, version};
use isochrone_storage::mvcc::{self, Space};
use isochrone_storage::{Engine, Reader, ScanIter, WriteBatch};

use super::inventory::{Base, Encoded};
use super::{
    CLEAR_BATCH_KEYS, FILL_BATCH_BYTES, OMITTED, SnapshotError, StagedReader, VERSION, damaged, encode_mark,
};
use crate::lifecycle::merge::MergeStep;
use crate::replica::record::{APPLIED, BASE, INSTALLING, REMOVED, Replicated, SHARD};
use crate::shard::Shard;
use crate::shards::{Map, ShardMeta, Shards};

/// One batch deletes unversioned rows of about so many bytes, which it has to read.
const CLEAR_BATCH_BYTES: usize = 4 << 20;

impl Shards {
    /// Shards whose installation was interrupted, and that are not here until a snapshot of them is installed.
    pub fn interrupted(&self) -> Vec<ShardId> {
        self.read_map().installing.keys().copied().collect()
    }

    /// Puts a snapshot in the place of this node's replica of its shard, if there is one (see the module). Meanwhile the
    /// shard is not here; nothing of it must be applied. Blocks. Where the replica holds as much already, nothing
    /// happens. When this returns, the engine's flush holds it, and the file may be removed.
    ///
    /// # Errors
    /// See [`SnapshotError`]. `Refused`: SN1. `Incomplete`: IC2 or IC4.
    pub fn install(&self, staged: &StagedReader) -> Result<ShardMeta, SnapshotError> {
        self.install_in_batches(staged, CLEAR_BATCH_KEYS, FILL_BATCH_BYTES)
    }

    pub(crate) fn install_in_batches(
        &self,
        staged: &StagedReader,
        clear_keys: usize,
        fill_bytes: usize,
    ) -> Result<ShardMeta, SnapshotError> {
        let _one = self.installs.lock().expect("nothing panics while a snapshot is installed");
        let installed = self.replace(staged, clear_keys, fill_bytes);
        self.end_stamp(staged.meta.shard);
        installed
    }

    fn replace(
        &self,
        staged: &StagedReader,
        clear_keys: usize,
        fill_bytes: usize,
    ) -> Result<ShardMeta, SnapshotError> {
        let (shard, omitted) = (staged.meta.shard, &staged.omitted);
        self.remove_merged(staged)?;
        let doomed = match self.claim(staged)? {
            Claim::Done(meta) => return Ok(meta),
            Claim::Doomed(ranges) => ranges,
            Claim::GivenUp(ranges, refusal) => {
                self.engine.write(mark_installing(shard, &ranges, None))?;
                self.clear(shard, &ranges, &RangeSet::default(), clear_keys)?;
                self.engine.write(mark_installing(shard, &RangeSet::default(), None))?;
                self.write_map().installing.insert(shard, RangeSet::default());
                return Err(refusal);
            }
        };
        let staying = omitted.keys();
        if !staying.is_empty() {
            self.engine.raise_version(version::PARTIAL_SNAPSHOTS)?; // V3
        }
        let base = staged.keeps_rows().then(|| staged.base(omitted.kept.clone()));
        self.engine.write(mark_installing(shard, &doomed, base))?;
        self.clear(shard, &doomed, &staying, clear_keys)?;
        let mut repl = self.fill(staged, fill_bytes)?;
        if !omitted.left.is_empty() && !bank::has("partial-snapshot-gives-a-replica") {
            self.end_partial(staged)?;
            return Err(SnapshotError::Incomplete("a part of its rows is installed, and more follow"));
        }

        let mut batch = WriteBatch::new();
        batch.delete(mvcc::state_key(shard, BASE));
        batch.delete(mvcc::state_key(shard, INSTALLING));
        batch.delete(mvcc::state_key(shard, REMOVED));
        repl.put_shard(&mut batch);
        repl.put_applied(&mut batch);
        self.engine.write(batch)?;
        self.engine.flush()?;

        crate::shards::load_records(&*self.engine, &mut repl).map_err(|e| match e {
            crate::OpenError::Storage(e) => SnapshotError::Storage(e),
            e => SnapshotError::Damaged(e.to_string()),
        })?;
        self.clock.update_written(repl.newest);
        let (engine, clock, config) = (self.engine.clone(), self.clock.clone(), self.config.clone());
        let new = Arc::new(Shard::new(repl, engine, clock, self.node, config));
        let meta = new.meta();
        new.lock().left = true; // what stands in the lock table is the old replica's
        let mut map = self.write_map();
        map.installing.remove(&shard);
        map.removed.remove(&shard);
        map.insert(new);
        self.config.activity.signals.raise_all_in(&meta.ranges);
        Ok(meta)
    }

    /// IC4. The keys that the shard no longer has are free for others from here on.
    fn end_partial(&self, staged: &StagedReader) -> Result<(), SnapshotError> {
        let (shard, ranges) = (staged.meta.shard, &staged.ranges);
        let copied = match bank::has("base-names-all-keys") {
            true => ranges.clone(),
            false => ranges.without(&staged.omitted.left),
        };
        let mut batch = mark_installing(shard, ranges, Some(staged.base(copied)));
        batch.delete(mvcc::state_key(shard, REMOVED));
        self.engine.write(batch)?;
        self.engine.flush()?;
        let mut map = self.write_map();
        map.installing.insert(shard, ranges.clone());
        map.removed.remove(&shard);
        Ok(())
    }

    /// Removes the replica of a shard that left its group, if there is one, and remembers that it did. Nothing of it must
    /// be applied any more. Blocks. When this returns, the engine's flush holds it.
    ///
    /// # Errors
    /// `Storage`: the engine failed.
    pub fn remove(&self, shard: ShardId) -> Result<(), SnapshotError> {
        let _one = self.installs.lock().expect("nothing panics while a snapshot is installed");
        self.remove_state(shard)?;
        self.write_map().absorbed.remove(&shard);
        Ok(())
    }

    /// The same for a replica that held nothing. It leaves alone what a split makes of that shard meanwhile.
    ///
    /// # Errors
    /// `Storage`: the engine failed.
    pub fn remove_blank(&self, shard: ShardId) -> Result<(), SnapshotError> {
        let mut batch = WriteBatch::new();
        batch.put(mvcc::state_key(shard, REMOVED), vec![VERSION]);
        self.engine.write(batch)?;
        self.engine.flush()?;
        let mut map = self.write_map();
        map.removed.insert(shard);
        map.absorbed.remove(&shard);
        Ok(())
    }

    /// M5: a shard whose founding key lies in a newer snapshot of another one was merged.
    fn remove_merged(&self, staged: &StagedReader) -> Result<(), SnapshotError> {
        let others = Vec::from_iter(self.read_map().overlapping(&staged.ranges).cloned());
        for other in others {
            let meta = other.meta();
            let key =
                if bank::has("lowest-key-shows-a-merge") { meta.ranges.start() } else { &meta.founding_key };
            let is_merged =
                meta.shard != staged.meta.shard && meta.epoch < staged.epoch && staged.ranges.contains(key);
            if is_merged && self.pinned_by(meta.shard).is_none_or(|id| id.left.0 == staged.meta.shard) {
                self.write_map().absorbed.insert(meta.shard);
                other.retire();
                self.remove_state(meta.shard)?;
            }
        }
        Ok(())
    }

    fn remove_state(&self, shard: ShardId) -> Result<(), SnapshotError> {
        let (old, doomed) = {
            let mut map = self.write_map();
            if map.pinned_by(shard).is_some() && !map.absorbed.contains(&shard) {
                return Err(SnapshotError::Refused(format!("M2: shard {shard} is being merged")));
            }
            let old = map.by_id.get(&shard).cloned();
            let doomed = map.keys_of(shard);
            map.installing.insert(shard, doomed.clone());
            map.removed.insert(shard);
            map.remove(shard);
            (old, doomed)
        };
        if let Some(old) = old {
            old.retire();
        }
        let mut batch = mark_installing(shard, &doomed, None);
        batch.put(mvcc::state_key(shard, REMOVED), vec![VERSION]);
        for range in doomed.iter().filter(|_| self.deletes_ranges()) {
            mvcc::drop_range(&mut batch, &*self.engine, range, CLEAR_BATCH_KEYS)?;
        }
        self.engine.write(batch)?;
        self.clear(shard, &doomed, &RangeSet::default(), CLEAR_BATCH_KEYS)?;
        let mut batch = WriteBatch::new();
        batch.delete(mvcc::state_key(shard, INSTALLING));
        self.engine.write(batch)?;
        self.engine.flush()?;
        self.write_map().installing.remove(&shard);
        self.end_stamp(shard);
        Ok(())
    }

    /// Shards that had a replica here, which left its group.
    pub fn removed(&self) -> Vec<ShardId> {
        self.read_map().removed.iter().copied().collect()
    }

    /// Keeps those of these shards that have no replica here, and were not removed.
    pub fn retain_missing(&self, shards: &mut Vec<ShardId>) {
        let map = self.read_map();
        let mut here = map.by_id.keys().peekable();
        shards.sort_unstable();
        shards.retain(|shard| {
            while here.next_if(|id| *id < shard).is_some() {}
            here.peek() != Some(&shard) && !map.removed.contains(shard)
        });
    }

    /// Goes on with removals that a crash interrupted. Blocks.
    ///
    /// # Errors
    /// `Storage`: the engine failed.
    pub fn finish_removals(&self) -> Result<(), SnapshotError> {
        let half: Vec<ShardId> = {
            let map = self.read_map();
            map.removed.iter().filter(|s| map.installing.contains_key(s)).copied().collect()
        };
        half.into_iter().try_for_each(|shard| self.remove(shard))
    }

    /// SN1, and takes the present replica out of everybody's sight.
    fn claim(&self, staged: &StagedReader) -> Result<Claim, SnapshotError> {
        let shard = staged.meta.shard;
        let mut map = self.write_map();
        let old = map.by_id.get(&shard).cloned();
        let lacks_right =
            matches!(&staged.merge, Some((MergeStep::Begin, id)) if !map.by_id.contains_key(&id.right.0));
        if lacks_right || map.absorbed.contains(&shard) || map.pinned_by(shard).is_some() {
            return Err(SnapshotError::Refused(format!("M2: shard {shard} is being merged")));
        }
        if let Some(meta) = old.as_ref().map(|s| s.meta()).filter(|m| m.applied >= staged.meta.index) {
            return Ok(Claim::Done(meta));
        }
        let applied = old.as_ref().map(|s| s.meta().applied);
        if staged.keeps_rows() && !self.is_unchanged(shard, staged.omitted.stamp, applied) {
            return Err(SnapshotError::Incomplete("the rows that it keeps may have changed"));
        }
        let held = map.keys_of(shard);
        let mut doomed = held.union(&staged.ranges);
        let claim = match map.check_free(shard, &doomed) {
            Ok(()) => Claim::Doomed(doomed.clone()),
            Err(refusal) => {
                let may_swap = self.version().has(version::RANGE_SETS) && !bank::has("old-keys-kept");
                if !may_swap || held.is_empty() || map.check_free(shard, &held).is_err() {
                    return Err(refusal);
                }
                doomed = held;
                Claim::GivenUp(doomed.clone(), refusal)
            }
        };
        map.installing.insert(shard, doomed);
        map.remove(shard);
        drop(map);
        if let Some(old) = old {
            old.retire();
        }
        Ok(claim)
    }

    /// The second step of an installation. The unversioned rows of `staying` are not touched.
    fn clear(
        &self,
        shard: ShardId,
        doomed: &RangeSet,
        staying: &RangeSet,
        keys: usize,
    ) -> Result<(), SnapshotError> {
        for range in &doomed.without(staying) {
            // A whole snapshot puts most rows back, which is slower under a range tombstone.
            self.clear_unversioned(range, keys, !staying.is_empty())?;
        }
        for range in doomed {
            let mut part = range.clone();
            loop {
                let mut batch = WriteBatch::new();
                let rest = mvcc::clear_range(&mut batch, &Versioned(&*self.engine), &part, keys)?;
                self.engine.write(batch)?;
                let Some(rest) = rest else { break };
                part.start = rest;
            }
        }
        let mut batch = WriteBatch::new();
        for row in self.engine.scan(&KeyRange::prefix(&mvcc::record_prefix(shard)), false) {
            batch.delete(row?.0.to_vec());
            if batch.len() >= keys {
                self.engine.write(std::mem::take(&mut batch))?;
            }
        }
        self.engine.write(batch)?;
        Ok(())
    }

    /// With `at_once`, what one batch does not delete goes unread, as the batches that retention has dropped.
    fn clear_unversioned(&self, range: &KeyRange, keys: usize, at_once: bool) -> Result<(), SnapshotError> {
        let (range, mut batch, mut bytes) = (Space::Unversioned.range(range), WriteBatch::new(), 0);
        for row in self.engine.scan(&range, false) {
            let (key, value) = row?;
            if batch.len() >= keys || bytes >= CLEAR_BATCH_BYTES {
                if at_once
                    && self.deletes_ranges()
                    && let Some((last, _)) = self.engine.scan(&range, true).next().transpose()?
                {
                    batch.delete_range(KeyRange::new(key.to_vec(), KeyRange::point(&last).end));
                    break;
                }
                self.engine.write(std::mem::take(&mut batch))?;
                bytes = 0;
            }
            batch.delete(key.to_vec());
            bytes += value.len();
        }
        if !batch.is_empty() {
            self.engine.write(batch)?;
        }
        Ok(())
    }

    /// Writes all rows but descriptor and progress, which it answers.
    fn fill(&self, staged: &StagedReader, bytes: usize) -> Result<Replicated, SnapshotError> {
        let shard = staged.meta.shard;
        let state = mvcc::state_prefix(shard);
        let (mut descriptor, mut applied) = (None, None);
        let mut read = |at| -> Result<Vec<(Bytes, Bytes)>, SnapshotError> {
            let mut chunk = staged.chunk(at)?;
            self.engine.raise_version(chunk.version)?; // V3
            for (key, value) in chunk.rows.extract_if(.., |(key, _)| key.starts_with(&state)) {
                match &key[state.len()..] {
                    SHARD => descriptor = Some(value),
                    APPLIED => applied = Some(value),
                    OMITTED => {}
                    _ => return damaged("it has changed since it was checked"),
                }
            }
            Ok(chunk.rows)
        };
        let mut outcome = Ok(());
        let chunks = staged.chunks.iter().map_while(|at| read(*at).map_err(|e| outcome = Err(e)).ok());
        self.engine.ingest(&mut chunks.flatten(), bytes)?;
        outcome?;
        match (descriptor, applied) {
            (Some(descriptor), Some(applied)) => Ok(Replicated::decode(shard, descriptor, applied)?),
            _ => damaged("it has changed since it was checked"),
        }
    }
}

/// The first step of an installation. `base`: the rows that are in place.
fn mark_installing(shard: ShardId, doomed: &RangeSet, base: Option<Base>) -> WriteBatch {
    let mut batch = WriteBatch::new();
    batch.delete(mvcc::state_key(shard, SHARD));
    batch.delete(mvcc::state_key(shard, APPLIED));
    batch.put(mvcc::state_key(shard, INSTALLING), encode_mark(doomed));
    match base {
        Some(base) => batch.put(mvcc::state_key(shard, BASE), base.encode()),
        None => batch.delete(mvcc::state_key(shard, BASE)),
    }
    batch
}

impl StagedReader {
    fn base(&self, keys: RangeSet) -> Base {
        Base { index: self.meta.index, term: self.meta.term, keys, overruns: self.omitted.overruns }
    }
}

/// An engine without its unversioned rows.
struct Versioned<'a>(&'a dyn Engine);

impl Reader for Versioned<'_> {
    fn get(&self, key: &[u8]) -> isochrone_storage::Result<Option<Bytes>> {
        if key.first() == Some(&Space::Unversioned.byte()) { Ok(None) } else { self.0.get(key) }
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        match range.start.first() == Some(&Space::Unversioned.byte()) {
            true => Box::new(std::iter::empty()),
            false => self.0.scan(range, reverse),
        }
    }
}

impl Map {
    /// The keys of a shard's replica, and of its unfinished installation.
    fn keys_of(&self, shard: ShardId) -> RangeSet {
        let unfinished = self.installing.get(&shard).cloned().unwrap_or_default();
        unfinished.union(&self.by_id.get(&shard).map(|s| s.ranges()).unwrap_or_default())
    }

    /// SN1.
    fn check_free(&self, shard: ShardId, keys: &RangeSet) -> Result<(), SnapshotError> {
        let why = if let Some(other) = self.overlapping(keys).find(|other| other.id != shard) {
            format!("covered by shard {}: {:02x?}", other.id, other.ranges())
        } else if let Some((other, _)) =
            self.installing.iter().find(|(id, doomed)| **id != shard && doomed.overlaps_set(keys))
        {
            format!("in the unfinished one of shard {other}")
        } else {
            return Ok(());
        };
        Err(SnapshotError::Refused(format!("SN1: keys of the snapshot of shard {shard} are {why}")))
    }
}

/// What a snapshot finds.
enum Claim {
    /// The replica is as far already.
    Done(ShardMeta),
    /// Keys to be cleared.
    Doomed(RangeSet),
    /// SN6: the old keys are cleared, and the snapshot is refused.
    GivenUp(RangeSet, SnapshotError),
}
