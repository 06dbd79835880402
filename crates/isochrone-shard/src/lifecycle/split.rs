//! Splits: some keys of a shard leave it for a new shard on the same nodes.
//!
//! The shard that stays is called the left half, and the new one the right half, wherever their keys lie.
//!
//! Invariant L6: a lease is not extended while a split is in flight. The followers may apply the split long
//! before their leader does, and elect a leader of the right half. They begin that only an election timeout
//! after the split, when the lease is over, or when the old leader has campaigned, and so has applied it.
//!
//! Invariant L7: a steady stream of prepares does not keep a split from happening. A pinned piece is found by
//! a key far ahead of its writes (CM9), and so lies across most cuts. While a split waits for such pieces,
//! the leader holds new ones back. It gives up after [`HOLD_MAX`], and tries again after [`HOLD_EVERY`].

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{INIT_TERM, Key, KeyRange, LogIndex, RangeSet, ShardId, Timestamp, bank, keyspace};
use isochrone_storage::WriteBatch;

use crate::api::{Error, Mode, Piece};
use crate::config::us;
use crate::replica::command::{Command, find_key};
use crate::replica::outcome::Outcome;
use crate::replica::record::{PreparedPiece, RecordKey, Replicated};
use crate::replica::rows;
use crate::service::LocalShards;
use crate::shard::{Inner, Shard};
use crate::waiting::{APPLIED, Blocked, Obstacle, SPLIT};
use crate::writes::evaluate::Evaluated;
use crate::writes::pending_writes::PendingWrite;

const PREPARE_ACROSS: &str = "an unresolved prepare lies across the split point";
/// Enough for a commit between continents to be resolved.
const HOLD_MAX: Duration = Duration::from_secs(2);
const HOLD_EVERY: Duration = Duration::from_secs(10);

/// A split that waits for prepared pieces (L7).
pub(crate) struct WaitingSplit {
    /// Empty once it has given up.
    leaving: RangeSet,
    since: Timestamp,
}

impl WaitingSplit {
    fn is_younger_than(&self, age: Duration, now: Timestamp) -> bool {
        now < self.since.plus_micros(us(age))
    }
}

/// How a split divides the keys of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cut {
    /// Below this key and from it on. Somebody has asked for it, so no merge undoes it.
    Boundary(Key),
    /// The same, but the halves may be merged again. From cluster version 2.
    At(Key),
    /// These keys and the others. From cluster version 4.
    Around(RangeSet),
}

impl Cut {
    fn keys(&self) -> RangeSet {
        match self {
            Cut::Boundary(at) | Cut::At(at) => KeyRange::from_key(at.clone()).into(),
            Cut::Around(keys) => keys.clone(),
        }
    }

    /// The key whose shard is split.
    pub fn key(&self) -> &[u8] {
        match self {
            Cut::Boundary(at) | Cut::At(at) => at,
            Cut::Around(keys) => keys.start(),
        }
    }
}

impl PreparedPiece {
    /// Is it found by a key ahead of its writes (CM9), and not part of a large transaction?
    fn is_pinned_and_brief(&self) -> bool {
        self.piece.mode != Mode::Staged
            && self.piece.writes.first().is_some_and(|w| w.key != self.piece.find_key())
    }

    /// Would a split that takes these keys away part its writes?
    fn lies_across(&self, leaving: &RangeSet) -> bool {
        let (writes, leaves) = (&self.piece.writes, leaving.contains(self.piece.find_key()));
        let parts_body = writes.last().filter(|_| self.has_keys_in_body()).is_some_and(|last| {
            let span = KeyRange::new(self.first_key(), KeyRange::point(&last.key).end);
            leaving.overlaps(&span) && !leaving.contains_range(&span) && !bank::has("split-parts-a-body")
        });
        parts_body || writes.iter().any(|w| leaving.contains(&w.key) != leaves)
    }
}

impl Replicated {
    /// The side of a cut that lacks the founding key (M5). It is empty if the cut divides nothing.
    fn right_half(&self, cut: &Cut) -> RangeSet {
        let keys = cut.keys();
        match keys.contains(&self.founding_key) {
            true => self.ranges.without(&keys),
            false => self.ranges.intersection(&keys),
        }
    }

    /// R2: the keys that a logged split takes away, or why it does nothing.
    pub(crate) fn leaving(&self, cut: &Cut, right: ShardId) -> Result<RangeSet, &'static str> {
        let leaving = self.right_half(cut);
        if self.merge.is_some() {
            Err("the shard is being merged")
        } else if leaving.is_empty() || !self.ranges.contains(cut.key()) {
            Err("the split point is not inside the shard")
        } else if right == self.shard {
            Err("a shard cannot be split from itself")
        } else if self.prepared.values().any(|p| p.lies_across(&leaving)) {
            Err(PREPARE_ACROSS)
        } else {
            Ok(leaving)
        }
    }
}

impl LocalShards {
    /// Cuts the shard that holds `at` so that `at` starts a shard; `right` is the new one. Harmless if `at`
    /// starts a shard already: then it answers false, and `right` was not used.
    ///
    /// # Errors
    /// `Conflict`: an unresolved prepare lies across the split point; it is being recovered, try again. Others as
    /// for every request.
    pub async fn split(&self, at: &[u8], right: ShardId) -> Result<bool, Error> {
        self.split_as(&Cut::Boundary(at.to_vec()), right).await
    }

    /// The same for any cut.
    ///
    /// # Errors
    /// As [`LocalShards::split`].
    pub async fn split_as(&self, cut: &Cut, right: ShardId) -> Result<bool, Error> {
        let is_inside = |key: &Key| keyspace::partition_of(key).is_some_and(|partition| partition != key);
        if cut.keys().iter().any(|range| is_inside(&range.start) || is_inside(&range.end)) {
            return Err(Error::Invalid("a partition of a topic cannot be split".into()));
        }
        let mut patience = self.patience(self.shards.config.serve_wait_max);
        loop {
            let shard = self.shard_of(cut.key())?;
            if self.shards.get(right).is_some_and(|s| s.ranges().start() != cut.key()) {
                return Err(Error::Invalid(format!("a shard {right} exists")));
            }
            self.resolve_early(&shard);
            let proposal = match self.heard(shard.evaluate_split(cut, right))? {
                Evaluated::Answer(Some(suspect)) => {
                    self.recover(suspect);
                    return Err(Error::Conflict(PREPARE_ACROSS.into()));
                }
                Evaluated::Answer(None) => return Ok(false),
                Evaluated::Blocked(b) => {
                    if self.wait(b, &mut patience).await {
                        continue;
                    }
                    return Err(Error::NotServed(format!("shard {} is not served here", shard.id())));
                }
                Evaluated::Propose(p, _) => p,
            };
            return match self.propose(&shard, proposal).await? {
                Outcome::Done => Ok(true),
                Outcome::Rejected(why) => Err(Error::Conflict(why.into())),
                _ => Err(Error::NotServed("leadership changed".into())),
            };
        }
    }
}

impl Shard {
    /// `Answer(None)`: the cut divides nothing. `Answer(Some)`: who stands in the way.
    pub(crate) fn evaluate_split(
        &self,
        cut: &Cut,
        right: ShardId,
    ) -> Result<Evaluated<Option<crate::api::Suspect>>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        if self.served(g)?.is_none() {
            return Ok(Evaluated::Blocked(self.wait_serving(g)));
        }
        if !g.repl.ranges.contains(cut.key()) {
            return Err(self.not_here(cut.key()));
        }
        let leaving = g.repl.right_half(cut);
        if leaving.is_empty() {
            return Ok(Evaluated::Answer(None));
        }
        // The resolution of the others was proposed just before.
        let stays = |p: &&Arc<PreparedPiece>| p.noticed().is_none() || p.piece.mode == Mode::Staged;
        let in_the_way = g.repl.prepared.values().filter(stays).filter(|p| p.lies_across(&leaving));
        if let Some(p) = in_the_way.min_by_key(|p| p.is_pinned_and_brief()).cloned() {
            if p.is_pinned_and_brief() && self.hold_prepares(g, leaving) {
                let suspect = Some(p.suspect());
                return Ok(Evaluated::Blocked(Blocked { suspect, ..g.blocked(APPLIED, Obstacle::Prepared) }));
            }
            if let Some(split) = &mut g.waiting_split {
                split.leaving = RangeSet::default();
                g.wake(SPLIT);
            }
            return Ok(Evaluated::Answer(Some(p.suspect())));
        }
        if let Some(blocked) = self.revoke_all(g).filter(|_| !bank::has("split-ignores-read-leases")) {
            return Ok(Evaluated::Blocked(blocked));
        }
        let command = Command::Split { cut: cut.clone(), right, born_at: self.config.born_at };
        Ok(Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None))
    }

    /// Begins to hold prepares back, unless that was done lately. False: they are not held now.
    fn hold_prepares(&self, g: &mut Inner, leaving: RangeSet) -> bool {
        let now = self.clock.now();
        let since = match &g.waiting_split {
            Some(last) if last.is_younger_than(HOLD_EVERY, now) => last.since,
            _ => now,
        };
        let split = g.waiting_split.insert(Box::new(WaitingSplit { leaving, since }));
        split.is_younger_than(HOLD_MAX, now) && !bank::has("prepares-starve-a-split")
    }

    /// L7. `None`: this piece may be prepared.
    pub(crate) fn yield_to_split(&self, g: &mut Inner, piece: &Piece, find: &[u8]) -> Option<Blocked> {
        let split = g.waiting_split.as_ref().filter(|_| !bank::has("prepares-starve-a-split"))?;
        let leaves = split.leaving.contains(find);
        // Older commits pass, because the split of another shard may be waiting for them.
        let is_held = piece.candidate > split.since
            && split.is_younger_than(HOLD_MAX, self.clock.now())
            && piece.writes.iter().any(|w| split.leaving.contains(&w.key) != leaves);
        is_held.then(|| g.blocked(SPLIT, Obstacle::Split))
    }

    /// Records, prepares, floor, closed and read limit go with their keys (section 11, "Splits"). A tombstone
    /// that names no key goes to both halves: where nobody asks for it, it is harmless, and goes with the
    /// floor.
    ///
    /// `is_here`: the right half came by snapshot, and is ahead of what this entry would make of it. Then the
    /// left half loses exactly what it loses on every other replica, and that is all.
    pub(crate) fn split(
        &self,
        g: &mut Inner,
        batch: &mut WriteBatch,
        cut: &Cut,
        mut new: Replicated,
        born_at: LogIndex,
        is_here: bool,
    ) -> Option<Arc<Shard>> {
        g.waiting_split = None;
        g.wake(SPLIT);
        let (left, right) = (&mut g.repl, new.shard);
        if let Cut::Boundary(at) = cut {
            left.set_boundary(at, true);
        }
        let (leave, stay): (Vec<_>, Vec<_>) =
            left.boundaries.iter().cloned().partition(|key| new.ranges.contains(key));
        (new.boundaries, left.boundaries) = (leave.into(), stay.into());
        new.members = left.members.clone();
        (new.applied, new.truncate_to) = (born_at, born_at);
        new.applied_term = if born_at == 0 { 0 } else { INIT_TERM };
        new.epoch = left.epoch + 1;
        new.floor = left.floor;
        new.gc_threshold = left.gc_threshold;
        new.closed = left.closed;
        new.read_limit = left.read_limit;
        new.newest = left.newest;
        let moved: Vec<RecordKey> = left
            .prepared
            .iter()
            .filter(|(_, p)| new.ranges.contains(p.piece.find_key()))
            .map(|(k, _)| *k)
            .collect();
        for key in moved {
            let p = left.prepared.remove(&key).expect("found just now");
            g.pending_writes.remove(&PendingWrite::Prepared(p.clone()));
            rows::delete_parts(batch, &key.physical(left.shard), &p.piece);
            batch.delete(key.physical(left.shard));
            let fixed = p.encode_fixed();
            if fixed.is_some() {
                batch.delete(key.physical_fixed(left.shard));
            }
            if bank::has("split-loses-records") {
                continue;
            }
            if !is_here {
                rows::put(batch, key.physical(right), p.encode());
                if let Some(fixed) = fixed {
                    batch.put(key.physical_fixed(right), fixed);
                }
            }
            new.prepared.insert(key, p);
        }
        let mut gone = Vec::new();
        for (key, t) in &left.tombstones {
            let goes_right =
                t.keep.as_ref().map(|s| new.ranges.contains(find_key(key.piece, &s.pieces, None)));
            if goes_right != Some(false) && !is_here {
                batch.put(key.physical(right), t.encode());
                new.tombstones.insert(*key, t.clone());
            }
            if goes_right == Some(true) {
                gone.push(*key);
            }
        }
        for key in gone {
            left.forget(batch, key);
        }
        left.ranges = left.ranges.without(&new.ranges);
        left.epoch += 1;
        for half in [&mut *left, &mut new] {
            half.is_grouped = matches!(cut, Cut::Around(_)) || !half.is_one_range();
        }
        left.put_shard(batch);
        if is_here {
            return None;
        }
        new.put_shard(batch);
        new.put_applied(batch);
        let (engine, clock, config) = (self.engine.clone(), self.clock.clone(), self.config.clone());
        Some(Arc::new(Shard::new(new, engine, clock, self.node, config)))
    }
}
