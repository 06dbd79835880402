//! What a shard replicates besides versions, and how it lies in the engine.
//!
//!     a shard "shard"                      descriptor (range, members), floor, GC threshold, lease holder, truncation, quiet mark
//!     a shard "applied"                    applied index and term, closed, read limit, highest timestamp, lease limit
//!     a shard "installing"                 a snapshot is being installed: what it clears (see `snapshot`)
//!     r shard deadline txn piece           record: prepared or staged (with its writes), committed, aborted
//!     r shard deadline txn piece 01        what a staged piece was given later: p, and the anchor's list of pieces (R28)
//!
//! The lock space of the commit protocol is the prepared records: each holds its writes, and the keys are indexed in
//! memory (loaded at open), so that a read costs one engine get. A large staged piece has a `body` instead.
//! The order (deadline, txn, piece) makes raising the
//! floor a walk over a prefix (R20, R21), and a record is found without an index because every message names its
//! deadline.
//!
//! Tombstones and anchors: a tombstone that must outlive the floor is the anchor's whose pieces have not all
//! acknowledged (R21); it keeps the list of pieces (`Tombstone::keep`), so that somebody can be sent to finish. Two
//! kinds of anchor tombstones go with the floor like others:
//! * of a transaction of one piece: nobody else has to acknowledge;
//! * `aborted` written where nothing was prepared (a refusal, a decision or a probe of an absent piece; they carry no
//!   list). After the floor the anchor answers "gone", which resolves prepares as abort, and nothing can be prepared or
//!   decided there any more (R11.2, R16): what was aborted stays so. Only the answer to a late question changes, from
//!   ABORT to 40003, as R22 allows.
//!
//! A piece that was resolved early keeps the list too, until it hears that its anchor has decided (R35).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::{
    Bytes, Key, KeyRange, LogIndex, Members, NodeId, PieceNo, RangeSet, ShardId, Term, Timestamp, TxnId,
};
use isochrone_storage::mvcc;

use crate::api::{Mode, PieceId, PieceRef, Record, Suspect};
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::reads::quiet::Epoch;
use crate::replica::body::Body;
use crate::replica::command::{BodySize, LoggedPiece, mode_byte, mode_of, put_pieces, take_pieces};

const VERSION: u8 = 1;
/// Of the records of staged transactions, which older builds cannot read.
const VERSION_STAGED: u8 = 2;
/// Behind the key of a staged record: the key of what it was given later.
const FIXED: u8 = 1;
/// The state of a staged record that has a body.
const WITH_BODY: u8 = 0x40;
/// The descriptor's: version 1 had no voters and no truncation, version 2 no members but voters.
const DESCRIPTOR_VERSION: u8 = 3;
/// That of a shard that may be merged, or takes part in a merge.
const DESCRIPTOR_VERSION_MERGES: u8 = 4;
/// That of a quiet shard.
const DESCRIPTOR_VERSION_QUIET: u8 = 5;
/// That of a shard whose keys no earlier version can describe.
const DESCRIPTOR_VERSION_SETS: u8 = 6;
/// Name of the descriptor among a shard's state.
pub(crate) const SHARD: &[u8] = b"shard";
/// Name of the progress among a shard's state.
pub(crate) const APPLIED: &[u8] = b"applied";
/// Name of the mark of an installation among a shard's state.
pub(crate) const INSTALLING: &[u8] = b"installing";
/// Name of what an unfinished installation has in place already, among a shard's state.
pub(crate) const BASE: &[u8] = b"base";
/// Name of the mark of a replica that left its group among a shard's state.
pub(crate) const REMOVED: &[u8] = b"removed";

/// The order of records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RecordKey {
    pub(crate) deadline: Timestamp,
    pub(crate) txn: TxnId,
    pub(crate) piece: PieceNo,
}

impl RecordKey {
    pub(crate) fn of(id: &PieceId) -> RecordKey {
        RecordKey { deadline: id.deadline, txn: id.txn, piece: id.piece }
    }

    /// The last key of records whose deadline is at or below `floor`.
    pub(crate) fn upto(floor: Timestamp) -> RecordKey {
        RecordKey { deadline: floor, txn: TxnId(u128::MAX), piece: PieceNo::MAX }
    }

    pub(crate) fn physical(self, shard: ShardId) -> Key {
        let mut suffix = Vec::with_capacity(28);
        put_ts(&mut suffix, self.deadline);
        put_txn(&mut suffix, self.txn);
        suffix.extend_from_slice(&self.piece.to_be_bytes());
        mvcc::record_key(shard, &suffix)
    }

    /// Where what a staged piece was given later stands.
    pub(crate) fn physical_fixed(self, shard: ShardId) -> Key {
        let mut key = self.physical(shard);
        key.push(FIXED);
        key
    }

    /// The key, and whether it is that of what a staged piece was given later.
    fn parse(suffix: Bytes) -> Result<(RecordKey, bool), DecodeError> {
        let mut r = Reader::new(suffix);
        let (deadline, txn) = (r.ts()?, r.txn()?);
        let piece = r.take(4)?;
        let piece = PieceNo::from_be_bytes(piece[..].try_into().map_err(|_| DecodeError::Invalid("piece"))?);
        let fixed = match r.clone().finish() {
            Ok(()) => false,
            Err(_) if r.u8()? == FIXED => true,
            Err(e) => return Err(e),
        };
        r.finish()?;
        Ok((RecordKey { deadline, txn, piece }, fixed))
    }
}

/// A prepared piece, or one that is staged: then it has no p yet.
///
/// What changes does so under the shard's mutex, once by application (`fix`), and before that at the leaseholder
/// (`promise`): the p of an entry in flight counts as if it were applied (R3).
#[derive(Debug)]
pub(crate) struct PreparedPiece {
    /// `MAX`: staged.
    p: AtomicU64,
    /// The p of a [`crate::replica::command::Command::Fix`] in flight; `MAX`: there is none.
    promised: AtomicU64,
    /// Its commit timestamp, by a notice to this node (R34).
    noticed: OnceLock<Timestamp>,
    /// Its early resolution is queued or in flight (R35).
    is_resolving: AtomicBool,
    /// Its commit is applied, whether or not the engine shows that yet.
    is_resolved: AtomicBool,
    /// What a staged anchor was told: all pieces (R28).
    listed: OnceLock<Vec<PieceRef>>,
    /// With a body, its writes are only the first and the last key.
    pub(crate) piece: LoggedPiece,
    pub(crate) body: Option<Body>,
}

impl PreparedPiece {
    /// `p` is `MAX` for a piece that is staged.
    pub(crate) fn new(p: Timestamp, piece: LoggedPiece) -> PreparedPiece {
        let (p, promised) = (AtomicU64::new(p.0), AtomicU64::new(u64::MAX));
        let (noticed, is_resolving, is_resolved, listed) = Default::default();
        PreparedPiece { p, promised, noticed, is_resolving, is_resolved, listed, piece, body: None }
    }

    /// A staged piece with a body.
    pub(crate) fn with_body(piece: LoggedPiece, body: Body) -> PreparedPiece {
        PreparedPiece { body: Some(body), ..PreparedPiece::new(Timestamp::MAX, piece) }
    }

    /// Its prepare timestamp by the log; `MAX` while it is staged.
    pub(crate) fn p(&self) -> Timestamp {
        Timestamp(self.p.load(Ordering::Relaxed))
    }

    pub(crate) fn is_staged(&self) -> bool {
        self.p() == Timestamp::MAX
    }

    /// The lowest timestamp at which its writes may become visible, as far as this node knows.
    pub(crate) fn stands_at(&self) -> Timestamp {
        self.noticed().unwrap_or_else(|| self.p().min(Timestamp(self.promised.load(Ordering::Relaxed))))
    }

    /// Its commit timestamp, if a notice has come.
    pub(crate) fn noticed(&self) -> Option<Timestamp> {
        self.noticed.get().copied()
    }

    pub(crate) fn set_noticed(&self, c: Timestamp) {
        let _first = self.noticed.set(c);
    }

    /// Returns what it was before.
    pub(crate) fn set_resolving(&self, is_resolving: bool) -> bool {
        self.is_resolving.swap(is_resolving, Ordering::Relaxed)
    }

    pub(crate) fn is_resolved(&self) -> bool {
        self.is_resolved.load(Ordering::Acquire)
    }

    pub(crate) fn set_resolved(&self) {
        self.is_resolved.store(true, Ordering::Release);
    }

    /// An entry with this p is in flight; `MAX`: it is not any more.
    pub(crate) fn promise(&self, p: Timestamp) {
        self.promised.store(p.0, Ordering::Relaxed);
    }

    /// R28, applied. The second call is ignored.
    pub(crate) fn fix(&self, p: Timestamp, pieces: Vec<PieceRef>) {
        if self.is_staged() {
            self.p.store(p.0, Ordering::Relaxed);
            if !pieces.is_empty() {
                let _first = self.listed.set(pieces);
            }
        }
    }

    pub(crate) fn key(&self) -> RecordKey {
        RecordKey { deadline: self.piece.deadline, txn: self.piece.txn, piece: self.piece.piece }
    }

    /// The pieces it knows of: of a staged transaction, itself and the anchor, unless it is the anchor and was told all.
    pub(crate) fn pieces(&self) -> &[PieceRef] {
        self.listed.get().unwrap_or(&self.piece.pieces)
    }

    /// The list that its tombstone keeps: the anchor's (R21), or that of a piece that is resolved early (R35).
    pub(crate) fn keep(&self, is_early: bool) -> Option<Arc<Suspect>> {
        let waits = is_early || self.piece.anchor == self.piece.piece;
        (waits && self.pieces().len() > 1).then(|| Arc::new(self.suspect()))
    }

    pub(crate) fn suspect(&self) -> Suspect {
        Suspect {
            txn: self.piece.txn,
            pieces: self.pieces().to_vec(),
            is_whole: self.piece.mode != Mode::Staged || self.listed.get().is_some(),
            anchor: self.piece.anchor,
            candidate: self.piece.candidate,
            mode: self.piece.mode,
            deadline: self.piece.deadline,
        }
    }
}

impl PreparedPiece {
    /// The record as it was when the piece was prepared or staged, in segments: large values are shared, not copied.
    pub(crate) fn encode(&self) -> Vec<Bytes> {
        let staged = self.piece.mode == Mode::Staged;
        let mut out = vec![
            if staged { VERSION_STAGED } else { VERSION },
            if self.body.is_some() { WITH_BODY } else { 1 },
        ];
        put_ts(&mut out, if staged { Timestamp::MAX } else { self.p() });
        let mut segments = Vec::new();
        self.piece.encode_with(&mut out, |out, value| match value.len() > mvcc::PART_BYTES {
            true => segments.extend([std::mem::take(out).into(), value.clone()]),
            false => out.extend_from_slice(value),
        });
        if let Some(body) = &self.body {
            body.size.encode(&mut out);
            put_u64(&mut out, body.filled());
        }
        segments.push(out.into());
        segments
    }

    /// What a staged piece was given later, if it was.
    pub(crate) fn encode_fixed(&self) -> Option<Vec<u8>> {
        if self.piece.mode != Mode::Staged || self.is_staged() {
            return None;
        }
        let mut out = vec![VERSION_STAGED];
        put_ts(&mut out, self.p());
        put_pieces(&mut out, self.listed.get().map_or(&[], Vec::as_slice));
        Some(out)
    }
}

/// A record that is decided.
#[derive(Clone, Debug)]
pub(crate) struct Tombstone {
    /// When it was committed; `None`: aborted, or blocked.
    pub(crate) committed: Option<Timestamp>,
    /// Whom to ask, while it waits for acknowledgements (R21) or for its anchor's decision (R35).
    pub(crate) keep: Option<Arc<Suspect>>,
}

impl Tombstone {
    /// Was this piece resolved early, and has it yet to hear of its anchor's decision (R35)?
    pub(crate) fn awaits_anchor(&self, piece: PieceNo) -> bool {
        self.keep.as_ref().is_some_and(|keep| keep.anchor != piece)
    }

    pub(crate) fn record(&self) -> Record {
        self.committed.map_or(Record::Aborted, Record::Committed)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let staged = self.keep.as_ref().is_some_and(|s| s.mode == Mode::Staged);
        let mut out = vec![if staged { VERSION_STAGED } else { VERSION }];
        match self.committed {
            Some(c) => {
                out.push(2);
                put_ts(&mut out, c);
            }
            None => out.push(3),
        }
        match &self.keep {
            None => out.push(0),
            Some(s) => {
                out.push(1);
                put_pieces(&mut out, &s.pieces);
                put_u64(&mut out, u64::from(s.anchor));
                put_ts(&mut out, s.candidate);
                out.push(mode_byte(s.mode));
            }
        }
        out
    }
}

/// The replicated state of a shard but its versions: what the applied entries made of it.
#[derive(Debug)]
pub(crate) struct Replicated {
    pub(crate) shard: ShardId,
    pub(crate) ranges: RangeSet,
    /// Its lowest key at its creation. No split takes it away (M5).
    pub(crate) founding_key: Key,
    /// Placement has chosen its keys by the transactions that use them.
    pub(crate) is_grouped: bool,
    /// The members of its Raft group; empty in shards of the first builds, whose one node is the voter.
    pub(crate) members: Members,
    pub(crate) epoch: u64,
    /// The starts of its ranges that somebody has asked for, in ascending order. No merge removes one (M6).
    pub(crate) boundaries: Arc<[Key]>,
    /// The last step of a merge that has not ended.
    pub(crate) merge: Option<(MergeStep, MergeId)>,
    /// The mark of a quiet shard: timestamps above the read limit may have been closed under this epoch.
    pub(crate) quiet: Option<Epoch>,
    /// No replica needs entries up to here, once a flush of its own holds them.
    pub(crate) truncate_to: LogIndex,
    pub(crate) floor: Timestamp,
    pub(crate) gc_threshold: Timestamp,
    pub(crate) holder: NodeId,
    pub(crate) applied: LogIndex,
    pub(crate) applied_term: Term,
    pub(crate) closed: Timestamp,
    pub(crate) read_limit: Timestamp,
    /// No global lease covers a higher timestamp (GR8).
    pub(crate) lease_limit: Timestamp,
    /// The highest timestamp that stands anywhere in this shard.
    pub(crate) newest: Timestamp,
    pub(crate) prepared: BTreeMap<RecordKey, Arc<PreparedPiece>>,
    pub(crate) tombstones: BTreeMap<RecordKey, Tombstone>,
}

impl Replicated {
    pub(crate) fn new(shard: ShardId, ranges: RangeSet) -> Replicated {
        Replicated {
            shard,
            founding_key: ranges.start().to_vec(),
            boundaries: [ranges.start().to_vec()].into(),
            ranges,
            is_grouped: false,
            members: Members::default(),
            epoch: 1,
            merge: None,
            quiet: None,
            truncate_to: 0,
            floor: Timestamp::MIN,
            gc_threshold: Timestamp::MIN,
            holder: NodeId(0),
            applied: 0,
            applied_term: 0,
            closed: Timestamp::MIN,
            read_limit: Timestamp::MIN,
            lease_limit: Timestamp::MIN,
            newest: Timestamp::MIN,
            prepared: BTreeMap::new(),
            tombstones: BTreeMap::new(),
        }
    }

    pub(crate) fn record(&self, key: RecordKey) -> Record {
        match (self.prepared.get(&key), self.tombstones.get(&key)) {
            (Some(p), _) if p.is_staged() => Record::Staged,
            (Some(p), _) => Record::Prepared(p.p()),
            (None, Some(t)) => t.record(),
            (None, None) => Record::None,
        }
    }

    /// The lowest p that is prepared and unresolved.
    pub(crate) fn lowest_prepared(&self) -> Option<Timestamp> {
        self.prepared.values().map(|p| p.p()).min()
    }

    pub(crate) fn set_boundary(&mut self, key: &[u8], stays: bool) {
        let mut all = Vec::from_iter(self.boundaries.iter().filter(|other| *other != key).cloned());
        all.extend(stays.then(|| key.to_vec()));
        all.sort_unstable();
        self.boundaries = all.into();
    }

    /// Is it one range that begins with its founding key, as every shard is that is not grouped?
    pub(crate) fn is_one_range(&self) -> bool {
        self.ranges.len() == 1 && self.founding_key == self.ranges.start()
    }

    /// Does its descriptor need cluster version 4?
    pub(crate) fn needs_range_sets(&self) -> bool {
        self.is_grouped
            || !self.is_one_range()
            || self.merge.as_ref().is_some_and(|(_, id)| id.right_key.is_some())
    }

    pub(crate) fn encode_shard(&self) -> Vec<u8> {
        let (mut out, hull) = (vec![DESCRIPTOR_VERSION], self.ranges.hull());
        put_bytes(&mut out, &hull.start);
        put_bytes(&mut out, &hull.end);
        put_u64(&mut out, self.epoch);
        put_ts(&mut out, self.floor);
        put_ts(&mut out, self.gc_threshold);
        put_u64(&mut out, u64::from(self.holder.0));
        self.members.encode(&mut out);
        put_u64(&mut out, self.truncate_to);
        if self.needs_range_sets() {
            out[0] = DESCRIPTOR_VERSION_SETS;
            self.ranges.encode(&mut out);
            put_bytes(&mut out, &self.founding_key);
            put_u64(&mut out, self.boundaries.len() as u64);
            self.boundaries.iter().for_each(|key| put_bytes(&mut out, key));
            out.extend([self.is_grouped, self.quiet.is_some()].map(u8::from));
        } else if self.boundaries.is_empty() || self.merge.is_some() || self.quiet.is_some() {
            out[0] = if self.quiet.is_some() { DESCRIPTOR_VERSION_QUIET } else { DESCRIPTOR_VERSION_MERGES };
            out.push(u8::from(!self.boundaries.is_empty()));
        }
        if let Some(epoch) = self.quiet {
            epoch.encode(&mut out);
        }
        if let Some((step, id)) = &self.merge {
            id.encode(*step, &mut out);
        }
        out
    }

    pub(crate) fn encode_applied(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_u64(&mut out, self.applied);
        put_u64(&mut out, self.applied_term);
        put_ts(&mut out, self.closed);
        put_ts(&mut out, self.read_limit);
        put_ts(&mut out, self.newest);
        if self.lease_limit > Timestamp::MIN {
            put_ts(&mut out, self.lease_limit);
        }
        out
    }

    pub(crate) fn decode(
        shard: ShardId,
        descriptor: Bytes,
        applied: Bytes,
    ) -> Result<Replicated, DecodeError> {
        let mut r = Reader::new(descriptor);
        let version = r.u8()?;
        if version == 0 || version > DESCRIPTOR_VERSION_SETS {
            return Err(DecodeError::Invalid("version of a shard's descriptor"));
        }
        let mut out = Replicated::new(shard, KeyRange { start: r.key()?, end: r.key()? }.into());
        out.epoch = r.u64()?;
        out.floor = r.ts()?;
        out.gc_threshold = r.ts()?;
        out.holder = NodeId(r.u32()?);
        if version >= 2 {
            out.members = match version {
                2 => (0..r.count(1)?).map(|_| Ok(NodeId(r.u32()?))).collect::<Result<Vec<_>, _>>()?.into(),
                _ => Members::decode(&mut r)?,
            };
            out.truncate_to = r.u64()?;
        }
        if version >= DESCRIPTOR_VERSION_MERGES {
            let mut is_quiet = version == DESCRIPTOR_VERSION_QUIET;
            if version == DESCRIPTOR_VERSION_SETS {
                (out.ranges, out.founding_key) = (RangeSet::decode(&mut r)?, r.key()?);
                out.boundaries = (0..r.count(1)?).map(|_| r.key()).collect::<Result<_, _>>()?;
                (out.is_grouped, is_quiet) = (r.u8()? != 0, r.u8()? != 0);
            } else if r.u8()? == 0 {
                out.boundaries = Arc::default();
            }
            out.quiet = is_quiet.then(|| Epoch::decode(&mut r)).transpose()?;
            out.merge = (r.remaining() > 0).then(|| MergeId::decode(&mut r)).transpose()?;
        }
        if !out.ranges.contains(&out.founding_key) {
            return Err(DecodeError::Invalid("keys of a shard"));
        }
        r.finish()?;
        let mut r = Reader::new(applied);
        if r.u8()? != VERSION {
            return Err(DecodeError::Invalid("version of a shard's progress"));
        }
        out.applied = r.u64()?;
        out.applied_term = r.u64()?;
        out.closed = r.ts()?;
        out.read_limit = r.ts()?;
        out.newest = r.ts()?;
        if r.remaining() > 0 {
            out.lease_limit = r.ts()?;
        }
        r.finish()?;
        Ok(out)
    }

    /// Takes in a record as the engine has it. `suffix` is what stands behind the shard's prefix.
    pub(crate) fn load_record(&mut self, suffix: Bytes, value: Bytes) -> Result<(), DecodeError> {
        let (key, fixed) = RecordKey::parse(suffix)?;
        let mut r = Reader::new(value);
        if !matches!(r.u8()?, VERSION | VERSION_STAGED) {
            return Err(DecodeError::Invalid("version of a record"));
        }
        if fixed {
            let (p, pieces) = (r.ts()?, take_pieces(&mut r)?);
            r.finish()?;
            // It stands right behind its record.
            let staged = self.prepared.get(&key).filter(|x| x.is_staged());
            staged.ok_or(DecodeError::Invalid("timestamp of a piece that is not staged"))?.fix(p, pieces);
            return Ok(());
        }
        let committed = match r.u8()? {
            state @ (1 | WITH_BODY) => {
                let p = r.ts()?;
                let piece = LoggedPiece::decode(&mut r)?;
                let prepared = match state {
                    WITH_BODY => {
                        PreparedPiece::with_body(piece, Body::new(BodySize::decode(&mut r)?, r.u64()?))
                    }
                    _ => PreparedPiece::new(p, piece),
                };
                r.finish()?;
                if prepared.key() != key {
                    return Err(DecodeError::Invalid("key of a prepared record"));
                }
                self.prepared.insert(key, Arc::new(prepared));
                return Ok(());
            }
            2 => Some(r.ts()?),
            3 => None,
            _ => return Err(DecodeError::Invalid("state of a record")),
        };
        let keep = match r.u8()? {
            0 => None,
            1 => {
                let pieces = take_pieces(&mut r)?;
                let (anchor, candidate) = (r.u32()?, r.ts()?);
                let mode = mode_of(r.u8()?)?;
                let (txn, deadline) = (key.txn, key.deadline);
                let is_whole = true;
                Some(Arc::new(Suspect { txn, pieces, is_whole, anchor, candidate, mode, deadline }))
            }
            _ => return Err(DecodeError::Invalid("flag of a record")),
        };
        r.finish()?;
        self.tombstones.insert(key, Tombstone { committed, keep });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_of_the_first_builds_still_open() {
        let mut new = Replicated::new(ShardId(7), KeyRange::new(*b"a", *b"m").into());
        (new.epoch, new.floor, new.gc_threshold, new.holder) = (3, Timestamp(4), Timestamp(5), NodeId(6));
        let mut old = new.encode_shard();
        old[0] = 1;
        old.truncate(old.len() - 4); // no members, no truncation
        let r = Replicated::decode(ShardId(7), old.into(), new.encode_applied().into()).unwrap();
        assert_eq!((r.ranges, r.epoch, r.floor), (new.ranges.clone(), 3, Timestamp(4)));
        assert_eq!(
            (r.gc_threshold, r.holder, r.members, r.truncate_to),
            (Timestamp(5), NodeId(6), Members::default(), 0)
        );
        (new.members, new.truncate_to) = (vec![NodeId(1), NodeId(300)].into(), 99);
        new.members.learners.push(NodeId(7));
        let r =
            Replicated::decode(ShardId(7), new.encode_shard().into(), new.encode_applied().into()).unwrap();
        assert_eq!((r.members, r.truncate_to), (new.members.clone(), 99));
        // Version 2 had a list of voters in their place.
        let mut v2 = new.encode_shard();
        let tail = v2.split_off(v2.len() - 1);
        v2.truncate(v2.len() - 3);
        v2.extend_from_slice(&tail);
        v2[0] = 2;
        let r = Replicated::decode(new.shard, v2.into(), new.encode_applied().into()).unwrap();
        assert_eq!((r.members, r.truncate_to), (new.members.voters.clone().into(), 99));
        for version in [0, DESCRIPTOR_VERSION + 1] {
            let mut bad = new.encode_shard();
            bad[0] = version;
            assert!(Replicated::decode(ShardId(7), bad.into(), new.encode_applied().into()).is_err());
        }
    }
}
