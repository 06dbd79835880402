//! Log entries about a shard as a whole: the steps of a merge, whether it may be merged, that it is quiet, and checkpoints to compare
//! replicas at.
//!
//! They write no versions. Each is applied in a batch of its own, and does nothing where its conditions do not hold any more, so each
//! may be repeated or arrive late. All need cluster version 2.

use std::sync::Arc;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_u64};
use isochrone_base::{Bytes, Key, LogIndex, RangeSet, Term, Timestamp, bank};
use isochrone_storage::{Snapshot, WriteBatch, mvcc};

use crate::api::Error;
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::reads::overtaken::Overtaken;
use crate::reads::quiet::Epoch;
use crate::replica::command::{Command, Entry, cluster_version};
use crate::replica::outcome::Outcome;
use crate::replica::record::Replicated;
use crate::replica::snapshot::written::WrittenKeys;
use crate::service::LocalShards;
use crate::shard::{Effect, Shard};
use crate::shards::Shards;

/// A checkpoint that nobody asks for is dropped after this, in nanoseconds: it holds the engine's files.
const CHECKPOINT_KEPT_NS: u64 = 10_000_000_000;
const IN_THE_WAY: &str = "an old prepare or a boundary is in the way";

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admin {
    /// A step of a merge.
    Merge(MergeStep, MergeId),
    /// Whether a key stays a boundary: in a request the one that it is sent to, and in the log the founding
    /// key.
    Sticky(bool),
    /// The same in the log, for the start of another range. From cluster version 4.
    Boundary(Key, bool),
    /// Every replica keeps its state at this entry under this number, for [`Shard::checksum`].
    Checkpoint(u64),
    /// Until the next command, timestamps are closed by this epoch (see [`crate::reads::quiet`]).
    Quiet(Epoch),
    /// Global leases may cover timestamps up to this one (GR8). From cluster version 4.
    LeaseLimit(Timestamp),
}

impl Admin {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Admin::Sticky(sticky) => out.push(u8::from(*sticky)),
            Admin::Boundary(key, stays) => {
                out.push(5 + u8::from(*stays));
                put_bytes(out, key);
            }
            Admin::Checkpoint(number) => {
                out.push(2);
                put_u64(out, *number);
            }
            Admin::Merge(step, id) => {
                out.push(3);
                id.encode(*step, out);
            }
            Admin::Quiet(epoch) => {
                out.push(4);
                epoch.encode(out);
            }
            Admin::LeaseLimit(limit) => {
                out.push(7);
                put_ts(out, *limit);
            }
        }
    }

    /// The inverse of [`Admin::encode`].
    ///
    /// # Errors
    /// The bytes are none.
    pub fn decode(r: &mut Reader) -> Result<Admin, DecodeError> {
        match r.u8()? {
            flag @ (0 | 1) => Ok(Admin::Sticky(flag == 1)),
            2 => Ok(Admin::Checkpoint(r.u64()?)),
            3 => MergeId::decode(r).map(|(step, id)| Admin::Merge(step, id)),
            4 => Epoch::decode(r).map(Admin::Quiet),
            kind @ (5 | 6) => Ok(Admin::Boundary(r.key()?, kind == 6)),
            7 => r.ts().map(Admin::LeaseLimit),
            _ => Err(DecodeError::Invalid("kind of an administrative entry")),
        }
    }

    pub(crate) fn needs_version_4(&self) -> bool {
        matches!(
            self,
            Admin::Boundary(..) | Admin::LeaseLimit(_) | Admin::Merge(_, MergeId { right_key: Some(_), .. })
        )
    }

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Admin::Merge(..) => "merge",
            Admin::Sticky(_) | Admin::Boundary(..) => "sticky",
            Admin::Checkpoint(_) => "checkpoint",
            Admin::Quiet(_) => "quiet",
            Admin::LeaseLimit(_) => "lease limit",
        }
    }
}

impl Replicated {
    fn apply_boundary(&mut self, key: &[u8], stays: bool) -> Outcome {
        if !self.ranges.has_start(key) {
            return Outcome::Rejected("no shard starts at this key");
        }
        if stays && self.is_grouping() {
            return Outcome::Rejected("the shard is being merged");
        }
        self.set_boundary(key, stays);
        Outcome::Done
    }
}

/// A replica's state at an entry.
pub(crate) struct Checkpoint {
    number: u64,
    ranges: RangeSet,
    rows: Arc<dyn Snapshot>,
    taken_ns: u64,
}

impl LocalShards {
    /// Logs an entry in the shard of `key`, which is led here. Returns when it is applied.
    ///
    /// # Errors
    /// `Conflict`: its conditions do not hold. Others as for every request.
    pub async fn administer(&self, key: &[u8], mut admin: Admin) -> Result<(), Error> {
        let shard = self.shard_of(key)?;
        let is_freeze = matches!(admin, Admin::Merge(MergeStep::Freeze, _));
        let ends_leases = is_freeze && !bank::has("freeze-ignores-read-leases");
        if ends_leases {
            self.end_read_leases(&shard).await?;
        }
        if is_freeze {
            self.resolve_early(&shard);
        }
        let right = self.shards.right_half(&shard, &admin);
        let proposal = {
            let mut g = shard.lock();
            if self.heard(shard.led(&g))?.is_none() {
                return Err(Error::NotServed(format!("shard {} is not served yet", shard.id)));
            }
            if ends_leases && g.read_leases.are_out() {
                return Err(Error::NotServed(format!("shard {} has given a read lease again", shard.id)));
            }
            if right.is_some_and(|right| !g.admits_commit(&right)) {
                return Err(Error::Conflict(IN_THE_WAY.into()));
            }
            if let Admin::Sticky(sticky) = admin {
                if !g.repl.ranges.has_start(key) || g.repl.is_frozen() {
                    return Err(Error::Conflict("no shard starts at this key".into()));
                }
                if g.repl.boundaries.iter().any(|boundary| boundary == key) == sticky {
                    return Ok(());
                }
                if g.repl.founding_key != key {
                    admin = Admin::Boundary(key.to_vec(), sticky);
                }
            }
            shard.propose_plain(&mut g, Command::Admin(admin), Timestamp::MIN)
        };
        match self.propose(&shard, proposal).await? {
            Outcome::Done => Ok(()),
            Outcome::Rejected(why) => Err(Error::Conflict(why.into())),
            _ => Err(Error::NotServed("leadership changed".into())),
        }
    }
}

impl Shards {
    /// The replica that this entry would merge into the shard.
    fn right_half(&self, left: &Shard, admin: &Admin) -> Option<Arc<Shard>> {
        let Admin::Merge(MergeStep::Commit, id) = admin else { return None };
        self.pinned_by(id.right.0).filter(|of| of == id && id.left.0 == left.id && id.right.0 != left.id)?;
        self.get(id.right.0)
    }

    /// Applies such an entry and makes it visible. All entries before it are.
    pub(crate) fn apply_admin(
        &self,
        shard: &Arc<Shard>,
        index: LogIndex,
        term: Term,
        payload: &Bytes,
    ) -> Result<(), String> {
        let entry = Entry::decode(payload).ok().flatten().ok_or("unreadable entry")?;
        let Command::Admin(admin) = entry.command else { return Err("unreadable entry".into()) };
        self.engine.raise_version(cluster_version(payload)).map_err(|e| e.to_string())?; // V3
        let rows = self.engine.snapshot();
        // TH8.
        let right = self.right_half(shard, &admin);
        let right_waits = right
            .as_ref()
            .filter(|_| !bank::has("merge-overtakes-a-job"))
            .map(|s| s.applying.lock().expect("nothing panics while applying"));
        // Held until the batch is written: no snapshot or removal finds a merge half done.
        let turn = self.map_turn();
        let mut g = shard.lock();
        if let Some(why) = g.stopped.clone().or(g.retired.then(|| "a snapshot is taking its place".into())) {
            return Err(why);
        }
        if index <= g.repl.applied {
            return Ok(());
        }
        (g.repl.applied, g.repl.applied_term) = (index, term);
        g.written_keys.note_term(index, term);
        if entry.term == term && !g.repl.is_frozen() {
            g.repl.read_limit = g.repl.read_limit.max(entry.read_limit);
            g.repl.closed = g.repl.closed.max(entry.closed);
            g.repl.quiet = None; // QS3
        }
        let (mut batch, mut absorbed) = (WriteBatch::new(), None);
        let outcome = match admin {
            _ if entry.term != term => Outcome::StaleTerm,
            Admin::Merge(MergeStep::Commit, id) if g.repl.is_at(MergeStep::Begin, &id) => {
                absorbed = g.absorb(id, right.as_ref(), &mut batch)?;
                if let Some(right) = &absorbed {
                    g.overtaken = Overtaken::since(self.clock.last());
                    shard.begin_grace_of_merge(&mut g, &right.ranges());
                    Outcome::Done
                } else {
                    Outcome::Rejected(IN_THE_WAY)
                }
            }
            Admin::Merge(step, id) => g.merge_step(step, id),
            _ if g.repl.is_frozen() => Outcome::Rejected("the shard is being merged"),
            Admin::Sticky(stays) => {
                let key = g.repl.founding_key.clone();
                g.repl.apply_boundary(&key, stays)
            }
            Admin::Boundary(key, stays) => g.repl.apply_boundary(&key, stays),
            Admin::Quiet(epoch) => {
                g.repl.quiet = Some(epoch);
                Outcome::Done
            }
            Admin::LeaseLimit(limit) => {
                g.repl.lease_limit = g.repl.lease_limit.max(limit);
                Outcome::Done
            }
            Admin::Checkpoint(number) => {
                let (ranges, taken_ns) = (g.repl.ranges.clone(), self.clock.monotonic_ns());
                g.checkpoint = Some(Box::new(Checkpoint { number, ranges, rows, taken_ns }));
                Outcome::Done
            }
        };
        g.repl.put_shard(&mut batch);
        g.repl.put_applied(&mut batch);
        let effect = Effect {
            proposal: Some((entry.term, entry.seq)),
            outcome,
            ..Effect::plain(index, term, g.repl.closed)
        };
        if absorbed.is_some() {
            // DD1: spans from before a split have missed the writes of the right half.
            shard.dead_spans.clear();
            if !bank::has("merge-is-not-noted") {
                g.written_keys = WrittenKeys::since(index, term); // IC1
            }
        }
        g.pending.push_back(effect);
        drop(g);
        let locked = bank::has("map-locked-over-a-write").then(|| self.read_map());
        self.engine.write(batch).map_err(|e| e.to_string())?;
        drop(locked);
        if let Some(right) = &absorbed {
            let mut map = turn.write();
            map.absorbed.insert(right.id);
            map.remove(right.id);
            map.insert(shard.clone());
            right.lock().retired = true;
        } else {
            drop(turn);
        }
        drop(right_waits);
        if let Some(right) = absorbed {
            right.retire();
            if shard.leads() {
                self.config.activity.signals.served(&shard.ranges());
            }
        }
        self.after_write(shard.id, index);
        Ok(())
    }
}

impl Shard {
    /// Whether [`Shard::checksum`] would find this checkpoint.
    pub fn has_checkpoint(&self, number: u64) -> bool {
        self.lock().checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.number == number)
    }

    /// A hash of the newest versions and the unversioned rows at a checkpoint, once.
    /// `None`: this replica has not reached it, or has dropped it. Blocks.
    ///
    /// # Errors
    /// The engine failed.
    pub fn checksum(&self, number: u64) -> Result<Option<u64>, isochrone_storage::Error> {
        let Some(checkpoint) = self.lock().checkpoint.take_if(|c| c.number == number) else {
            return Ok(None);
        };
        let Checkpoint { ranges, rows, .. } = &*checkpoint;
        let (mut keys, mut values) = (0, 0);
        let append = |crc, bytes: &[u8]| crc32c::crc32c_append(crc ^ bytes.len() as u32, bytes);
        for row in ranges.iter().flat_map(|range| mvcc::scan_at(rows, range, Timestamp::MAX, false)) {
            let row = row?;
            (keys, values) = (append(keys, &row.key), append(values, &row.value));
        }
        for row in ranges.iter().flat_map(|range| rows.scan(&mvcc::Space::Unversioned.range(range), false)) {
            let (key, value) = row?;
            (keys, values) = (append(keys, &key), append(values, &value));
        }
        Ok(Some(u64::from(keys) << 32 | u64::from(values)))
    }

    pub(crate) fn drop_old_checkpoint(&self) {
        let is_old = |c: &mut Box<Checkpoint>| self.clock.monotonic_ns() > c.taken_ns + CHECKPOINT_KEPT_NS;
        let _outside_the_mutex = self.lock().checkpoint.take_if(is_old);
    }
}
