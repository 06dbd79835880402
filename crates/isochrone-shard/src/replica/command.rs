//! The content of a shard's log entry: a header and one command, in a versioned binary encoding.
//!
//!     version u8 | kind u8 | term varint | seq varint | closed 8 | read limit 8 | fields of the command
//!
//! An entry of version 3 ends with a list of follow-ups of other transactions (R36), which are applied first:
//!
//!     count varint | (deadline 8 | txn 16 | piece varint | transition u8 | commit timestamp 8, if it commits) ...
//!
//! An empty payload is the first entry of a leader's term and has no command ([`Entry::decode`] answers `None`).
//!
//! Invariants
//!   EN1  The header carries the term under which the command was evaluated; application under another term does
//!        nothing (R2).
//!   EN2  `decode(encode(x)) == x`; any other bytes are an error, never a panic, and never allocate more than they hold.
//!
//! `closed` and `read limit` ride on every command, so that a busy shard needs no entries of their own for them.
//! What only evaluation needs (the validated spans, `seen`) is not logged.

use isochrone_base::backpressure::BULK_ENTRY_BYTES_MIN;
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::{
    Bytes, Key, KeyRange, LogIndex, NodeId, PieceNo, RangeSet, ShardId, Term, Timestamp, TxnId, Value, bank,
    version,
};
use isochrone_kv::sequence::Append;
use isochrone_storage::mvcc::Load;

use crate::api::{Decision, Mode, Piece, PieceId, PieceRef};
use crate::lifecycle::admin::Admin;
use crate::lifecycle::split::Cut;
use crate::replica::record::RecordKey;

/// The version of the encoding.
pub const VERSION: u8 = 1;
/// That of entries which builds before staged transactions cannot read: they stop there, and say so.
pub const VERSION_STAGED: u8 = 2;
/// That of entries that carry follow-ups, drop a range, or belong to a sequence.
pub const VERSION_PIGGYBACKED: u8 = 3;
/// That of loads and partial rows, and of splits, merges and boundaries that need shards with sets of ranges.
pub const VERSION_SETS: u8 = 4;

/// The kind of the entry that stages a piece.
const STAGE: u8 = 0x40;
/// That of a one-step commit whose load has at least [`BULK_ENTRY_BYTES_MIN`] before compression.
const LARGE_LOAD: u8 = 0x4f;

/// Is this log entry a bulk write that may be compressed (TH10)?
pub fn is_bulk_entry(payload: &[u8]) -> bool {
    matches!(payload, [VERSION_SETS, STAGE | LARGE_LOAD, ..])
}

/// The cluster version that an entry needs.
pub(crate) fn cluster_version(payload: &[u8]) -> u32 {
    match payload.first() {
        Some(&VERSION_SETS) => version::RANGE_SETS,
        Some(&VERSION_PIGGYBACKED) => version::PIGGYBACKING,
        Some(&VERSION_STAGED) => version::STAGING,
        _ => version::OLDEST,
    }
}

/// The kind of [`Command::Admin`], an entry's second byte.
pub(crate) const ADMIN: u8 = 19;
/// That of [`Command::Sequenced`].
pub(crate) const SEQUENCED: u8 = 0x43;

/// A write as the log has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The key.
    pub key: Key,
    /// The new value, or `None` for a deletion.
    pub value: Option<Value>,
}

/// A piece as the log has it: without what only its evaluation needed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoggedPiece {
    /// The transaction attempt.
    pub txn: TxnId,
    /// This piece.
    pub piece: PieceNo,
    /// All pieces.
    pub pieces: Vec<PieceRef>,
    /// The piece whose record decides.
    pub anchor: PieceNo,
    /// Candidate commit timestamp C.
    pub candidate: Timestamp,
    /// See [`Mode`].
    pub mode: Mode,
    /// At or below a shard's floor this piece is never prepared any more.
    pub deadline: Timestamp,
    /// Upper bound of the commit timestamp.
    pub max_ts: Timestamp,
    /// W, sorted by key.
    pub writes: Vec<Change>,
    /// The same writes as blocks of a table, which the log has in their place.
    pub load: Option<Load>,
    /// What a split that was logged first takes away from the shard was validated in vain (R2).
    pub validated: Validated,
}

/// Where the keys of V lie.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Validated {
    /// Between the first and the last key of W, or else in this range. The piece lies in one range of its
    /// shard.
    Near(Option<KeyRange>),
    /// In these ranges. Only a shard with several ranges logs this.
    Within(RangeSet),
}

impl Validated {
    /// For a piece that lies in these ranges: the span of V in each.
    pub(crate) fn within(piece: &Piece, shard: &RangeSet) -> Validated {
        let spans = RangeSet::from_iter(piece.validate.iter().map(|v| v.range.clone()));
        let by_range =
            spans.iter().as_slice().chunk_by(|a, b| shard.range_of(&a.start) == shard.range_of(&b.start));
        let hull = |spans: &[KeyRange]| KeyRange::new(&*spans[0].start, &*spans[spans.len() - 1].end);
        Validated::Within(by_range.map(hull).collect())
    }

    pub(crate) fn ranges(&self) -> &[KeyRange] {
        match self {
            Validated::Near(range) => range.as_slice(),
            Validated::Within(ranges) => ranges.iter().as_slice(),
        }
    }
}

/// How large the writes are that a staged piece keeps in the engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BodySize {
    /// Keys written.
    pub rows: u32,
    /// Length of the body.
    pub bytes: u64,
}

impl BodySize {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        put_u64(out, u64::from(self.rows));
        put_u64(out, self.bytes);
    }

    pub(crate) fn decode(r: &mut Reader) -> Result<BodySize, DecodeError> {
        Ok(BodySize { rows: r.u32()?, bytes: r.u64()? })
    }
}

/// What is validated beside what is written, as one range.
fn validated(piece: &Piece) -> Option<KeyRange> {
    let spans = || piece.validate.iter().map(|v| &v.range);
    let start = spans().map(|r| &r.start).min()?;
    let is_open = spans().any(|r| r.end.is_empty());
    let end = if is_open { &[][..] } else { spans().map(|r| r.end.as_slice()).max()? };
    let hull = KeyRange::new(start.as_slice(), end);
    let (first, last) = (piece.writes.first()?, piece.writes.last()?);
    let mut behind = last.key.clone();
    behind.push(0);
    let written = KeyRange::new(first.key.as_slice(), behind);
    (!written.contains_range(&hull)).then_some(hull)
}

/// Bit of the mode's byte: a range that was validated follows the writes.
const VALIDATED: u8 = 2;
/// The same for a set of ranges.
const VALIDATED_SET: u8 = 8;
/// Bit of the mode's byte: the writes are a load.
const LOAD: u8 = 16;

pub(crate) fn put_pieces(out: &mut Vec<u8>, pieces: &[PieceRef]) {
    put_u64(out, pieces.len() as u64);
    for p in pieces {
        put_u64(out, u64::from(p.piece));
        put_bytes(out, &p.key);
    }
}

pub(crate) fn take_pieces(r: &mut Reader) -> Result<Vec<PieceRef>, DecodeError> {
    (0..r.count(2)?).map(|_| Ok(PieceRef { piece: r.u32()?, key: r.key()? })).collect()
}

/// A mode's byte.
pub(crate) fn mode_byte(mode: Mode) -> u8 {
    match mode {
        Mode::AtMax => 0,
        Mode::AtCandidate => 1,
        Mode::Staged => 4,
        Mode::Backfill => 5,
        Mode::Edit => 6,
    }
}

/// The inverse.
pub(crate) fn mode_of(byte: u8) -> Result<Mode, DecodeError> {
    match byte {
        0 => Ok(Mode::AtMax),
        1 => Ok(Mode::AtCandidate),
        4 => Ok(Mode::Staged),
        5 => Ok(Mode::Backfill),
        6 => Ok(Mode::Edit),
        _ => Err(DecodeError::Invalid("mode")),
    }
}

impl LoggedPiece {
    /// What the log needs of a piece.
    pub fn of(piece: &Piece) -> LoggedPiece {
        let writes = piece.writes.iter().map(|w| Change { key: w.key.clone(), value: w.value.clone() });
        LoggedPiece::with(piece, writes.collect())
    }

    /// The same for [`Command::Stage`]: of the writes only the first and the last key.
    pub(crate) fn outline(piece: &Piece) -> LoggedPiece {
        let mut writes = piece.writes.iter();
        let ends = [writes.next(), writes.next_back()].into_iter().flatten();
        LoggedPiece::with(piece, ends.map(|w| Change { key: w.key.clone(), value: None }).collect())
    }

    fn with(piece: &Piece, writes: Vec<Change>) -> LoggedPiece {
        LoggedPiece {
            txn: piece.txn,
            piece: piece.piece,
            pieces: piece.pieces.clone(),
            anchor: piece.anchor,
            candidate: piece.candidate,
            mode: piece.mode,
            deadline: piece.deadline,
            max_ts: piece.max_ts,
            writes,
            load: None,
            validated: Validated::Near(validated(piece)),
        }
    }

    /// R2: do these ranges hold all that the piece writes and validates?
    pub(crate) fn lies_in(&self, shard: &RangeSet) -> bool {
        let Some(own) = shard.range_of(self.find_key()) else { return false };
        let mut written = self.writes.iter().map(|w| &w.key);
        match &self.validated {
            _ if bank::has("validated-range-may-leave") => written.all(|key| shard.contains(key)),
            Validated::Near(range) => {
                written.all(|key| own.contains(key)) && range.iter().all(|range| own.contains_range(range))
            }
            Validated::Within(ranges) => written.all(|key| shard.contains(key)) && shard.contains_set(ranges),
        }
    }

    /// The key that finds this piece: as its list of pieces says, or its first written key.
    pub fn find_key(&self) -> &[u8] {
        find_key(self.piece, &self.pieces, self.writes.first().map(|w| w.key.as_slice()))
    }

    /// The name of this piece.
    pub fn id(&self) -> PieceId {
        PieceId { txn: self.txn, piece: self.piece, key: self.find_key().to_vec(), deadline: self.deadline }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(out, |out, value| out.extend_from_slice(value));
    }

    /// The same, but it is `put_value` that appends the bytes of each value.
    pub(crate) fn encode_with(&self, out: &mut Vec<u8>, mut put_value: impl FnMut(&mut Vec<u8>, &Value)) {
        put_txn(out, self.txn);
        put_u64(out, u64::from(self.piece));
        put_pieces(out, &self.pieces);
        put_u64(out, u64::from(self.anchor));
        put_ts(out, self.candidate);
        let form = match self.validated {
            Validated::Near(None) => 0,
            Validated::Near(Some(_)) => VALIDATED,
            Validated::Within(_) => VALIDATED_SET,
        };
        out.push(mode_byte(self.mode) | form | self.load.as_ref().map_or(0, |_| LOAD));
        put_ts(out, self.deadline);
        put_ts(out, self.max_ts);
        match &self.load {
            Some(load) => put_bytes(out, load.bytes()),
            None => put_u64(out, self.writes.len() as u64),
        }
        for w in self.writes.iter().take_while(|_| self.load.is_none()) {
            put_bytes(out, &w.key);
            out.push(u8::from(w.value.is_some()));
            if let Some(value) = &w.value {
                put_u64(out, value.len() as u64);
                put_value(out, value);
            }
        }
        match &self.validated {
            Validated::Near(None) => {}
            Validated::Near(Some(range)) => {
                put_bytes(out, &range.start);
                put_bytes(out, &range.end);
            }
            Validated::Within(ranges) => ranges.encode(out),
        }
    }

    pub(crate) fn decode(r: &mut Reader) -> Result<LoggedPiece, DecodeError> {
        let (txn, piece) = (r.txn()?, r.u32()?);
        let pieces = take_pieces(r)?;
        let anchor = r.u32()?;
        let candidate = r.ts()?;
        let kind = r.u8()?;
        let mode = mode_of(kind & !(VALIDATED | VALIDATED_SET | LOAD))?;
        let (deadline, max_ts) = (r.ts()?, r.ts()?);
        let (writes, load) = match kind & LOAD {
            0 => {
                let writes = (0..r.count(2)?).map(|_| Ok(Change { key: r.key()?, value: take_value(r)? }));
                (writes.collect::<Result<_, DecodeError>>()?, None)
            }
            _ => take_load(&r.bytes()?)?,
        };
        let validated = match kind & (VALIDATED | VALIDATED_SET) {
            0 => Validated::Near(None),
            VALIDATED => Validated::Near(Some(KeyRange { start: r.key()?, end: r.key()? })),
            VALIDATED_SET => Validated::Within(RangeSet::decode(r)?),
            _ => return Err(DecodeError::Invalid("mode")),
        };
        Ok(LoggedPiece {
            txn,
            piece,
            pieces,
            anchor,
            candidate,
            mode,
            deadline,
            max_ts,
            writes,
            load,
            validated,
        })
    }
}

impl LoggedPiece {
    /// Is it a load, or has it partial rows?
    pub(crate) fn needs_version_4(&self) -> bool {
        let is_partial =
            |w: &Change| w.value.as_ref().is_some_and(|value| isochrone_base::row::is_partial(&w.key, value));
        self.load.is_some() || self.writes.iter().any(is_partial)
    }
}

/// A load, and its writes.
pub(crate) fn take_load(bytes: &[u8]) -> Result<(Vec<Change>, Option<Load>), DecodeError> {
    let mut writes = Vec::new();
    let load = Load::decode(bytes, |key, value| writes.push(Change { key, value: Some(value) }));
    Ok((writes, Some(load.map_err(|_| DecodeError::Invalid("blocks of a load"))?)))
}

/// The key that finds a piece.
pub(crate) fn find_key<'a>(
    piece: PieceNo,
    pieces: &'a [PieceRef],
    first_write: Option<&'a [u8]>,
) -> &'a [u8] {
    pieces.iter().find(|p| p.piece == piece).map(|p| p.key.as_slice()).or(first_write).unwrap_or(&[])
}

pub(crate) fn take_value(r: &mut Reader) -> Result<Option<Value>, DecodeError> {
    match r.u8()? {
        0 => Ok(None),
        1 => Ok(Some(r.bytes()?)),
        _ => Err(DecodeError::Invalid("value")),
    }
}

/// A state change of a shard. Evaluated once, at the leaseholder; applied on every replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// R13: versions at p and the record `committed{p}` in one.
    Commit1 {
        /// The piece.
        piece: LoggedPiece,
        /// Its commit timestamp.
        p: Timestamp,
    },
    /// R11.8; with the mode [`Mode::Staged`], R27.
    Prepare {
        /// The piece.
        piece: LoggedPiece,
        /// Its prepare timestamp; never changes. `MAX` for a piece that is staged: it has none yet.
        p: Timestamp,
    },
    /// R27 for a piece whose writes leave memory (R31).
    Stage {
        /// The piece; of its writes only the first and the last key.
        piece: LoggedPiece,
        /// Of the whole body.
        size: BodySize,
        /// The body, or its beginning.
        bytes: Bytes,
        /// The body is a load, or has partial rows.
        needs_version_4: bool,
    },
    /// R31: more of a body.
    Append {
        /// The piece.
        id: PieceId,
        /// Bytes before these.
        offset: u64,
        /// Whole parts, unless the body ends with them.
        bytes: Bytes,
    },
    /// R28: a staged piece is prepared at p.
    Fix {
        /// The piece.
        id: PieceId,
        /// Its prepare timestamp; never changes.
        p: Timestamp,
        /// All pieces, at the anchor.
        pieces: Vec<PieceRef>,
    },
    /// R12: a refusal becomes final.
    Refuse {
        /// The piece.
        id: PieceId,
    },
    /// R16, at the anchor.
    Decide {
        /// The anchor piece.
        id: PieceId,
        /// What is proposed; the first decision wins.
        decision: Decision,
    },
    /// R17.
    Resolve {
        /// The piece.
        id: PieceId,
        /// What the anchor's record says.
        decision: Decision,
    },
    /// R18.2.
    Probe {
        /// The piece.
        id: PieceId,
    },
    /// R21: every piece has acknowledged.
    Acked {
        /// The anchor piece.
        id: PieceId,
    },
    /// R20.
    RaiseFloor {
        /// The new floor; a lower one changes nothing.
        to: Timestamp,
    },
    /// The lease: who may read, and (in the header) up to when.
    Lease {
        /// The leaseholder.
        holder: NodeId,
    },
    /// No change: the entry is for its closed timestamp, or for the follow-ups that it carries.
    Close,
    /// Cuts the shard in two. The part without its founding key is the right half (M5).
    Split {
        /// Where.
        cut: Cut,
        /// The id of the right half.
        right: ShardId,
        /// Everything up to this index is in the right half when it is born: its log begins at the next one. 0 in the
        /// logs of the first builds.
        born_at: LogIndex,
    },
    /// See [`Admin`].
    Admin(Admin),
    /// Removes versions of a range that nobody can see any more, a bounded number at a time.
    ClearRange {
        /// The range.
        range: KeyRange,
    },
    /// The same in one step, by range deletions. While a body lies in the range, it is a
    /// [`Command::ClearRange`].
    DropRange {
        /// The range.
        range: KeyRange,
    },
    /// Nothing below is readable any more.
    RaiseGcThreshold {
        /// The new threshold; a lower one changes nothing.
        to: Timestamp,
    },
    /// Every replica may drop its log up to here, once a flush holds what it did.
    Truncate {
        /// The last index that is not needed; a lower one changes nothing.
        upto: LogIndex,
    },
    /// The leaseholder serves no more, and the header's read limit is exactly the highest timestamp at which anything
    /// was served or validated: it replaces the limit (R1, "a graceful transfer").
    Release,
    /// The next entry of a sequence (see [`crate::sequence`]).
    Sequenced(Append),
}

/// A change of one record that another command's entry carries. Where the record is absent it does nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Piggybacked {
    pub(crate) record: RecordKey,
    pub(crate) transition: Transition,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transition {
    /// R16 at the anchor, and R17 at another piece.
    Commit(Timestamp),
    /// R35.
    CommitEarly(Timestamp),
    /// R21.
    Acked,
}

impl Piggybacked {
    pub(crate) fn commit_ts(&self) -> Option<Timestamp> {
        match self.transition {
            Transition::Commit(c) | Transition::CommitEarly(c) => Some(c),
            Transition::Acked => None,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_ts(out, self.record.deadline);
        put_txn(out, self.record.txn);
        put_u64(out, u64::from(self.record.piece));
        out.push(match self.transition {
            Transition::Commit(_) => 1,
            Transition::CommitEarly(_) => 2,
            Transition::Acked => 3,
        });
        if let Some(c) = self.commit_ts() {
            put_ts(out, c);
        }
    }

    fn decode(r: &mut Reader) -> Result<Piggybacked, DecodeError> {
        let record = RecordKey { deadline: r.ts()?, txn: r.txn()?, piece: r.u32()? };
        let transition = match r.u8()? {
            1 => Transition::Commit(r.ts()?),
            2 => Transition::CommitEarly(r.ts()?),
            3 => Transition::Acked,
            _ => return Err(DecodeError::Invalid("kind of a follow-up")),
        };
        Ok(Piggybacked { record, transition })
    }
}

/// One entry: header and command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term under which the command was evaluated (R2).
    pub term: Term,
    /// The leaseholder's number for the proposal, unique within its term.
    pub seq: u64,
    /// The closed timestamp rises to this once the command was applied; `MIN`: unchanged.
    pub closed: Timestamp,
    /// The read limit of the lease rises to this; `MIN`: unchanged. ([`Command::Release`] sets it.)
    pub read_limit: Timestamp,
    /// The command.
    pub command: Command,
    /// Applied before the command, whatever becomes of that.
    pub piggybacked: Vec<Piggybacked>,
}

impl Command {
    /// The field's word for it, as `isochrone.wal` shows it.
    pub fn kind(&self) -> &'static str {
        match self {
            Command::Commit1 { .. } => "commit1",
            Command::Prepare { piece, .. } if piece.mode == Mode::Staged => "stage",
            Command::Prepare { .. } | Command::Fix { .. } => "prepare",
            Command::Stage { .. } | Command::Append { .. } => "stage",
            Command::Refuse { .. } => "refuse",
            Command::Decide { decision, .. } | Command::Resolve { decision, .. } => match decision {
                Decision::Commit(_) => "commit",
                Decision::Abort => "abort",
            },
            Command::Probe { .. } => "probe",
            Command::Acked { .. } => "acked",
            Command::RaiseFloor { .. } => "floor",
            Command::Lease { .. } | Command::Release => "lease",
            Command::Close => "closed",
            Command::Split { .. } => "split",
            Command::Admin(admin) => admin.kind(),
            Command::ClearRange { .. } | Command::DropRange { .. } => "clear",
            Command::RaiseGcThreshold { .. } => "gc",
            Command::Truncate { .. } => "truncate",
            Command::Sequenced(_) => "append",
        }
    }

    /// The transaction it belongs to.
    pub fn txn(&self) -> Option<TxnId> {
        match self {
            Command::Commit1 { piece, .. }
            | Command::Prepare { piece, .. }
            | Command::Stage { piece, .. } => Some(piece.txn),
            Command::Refuse { id }
            | Command::Append { id, .. }
            | Command::Fix { id, .. }
            | Command::Decide { id, .. }
            | Command::Resolve { id, .. }
            | Command::Probe { id }
            | Command::Acked { id } => Some(id.txn),
            _ => None,
        }
    }

    /// May its entry carry follow-ups?
    pub(crate) fn may_carry(&self) -> bool {
        matches!(
            self,
            Command::Commit1 { .. } | Command::Prepare { .. } | Command::Close | Command::Lease { .. }
        )
    }

    /// The lowest version of the encoding that has it.
    fn version(&self) -> u8 {
        match self {
            Command::Stage { needs_version_4: true, .. } => VERSION_SETS,
            Command::Fix { .. } | Command::Stage { .. } | Command::Append { .. } => VERSION_STAGED,
            Command::Admin(admin) if admin.needs_version_4() => VERSION_SETS,
            Command::Split { cut: Cut::Around(_), .. } => VERSION_SETS,
            Command::Commit1 { piece, .. } | Command::Prepare { piece, .. } if piece.needs_version_4() => {
                VERSION_SETS
            }
            Command::Admin(_) | Command::Split { cut: Cut::At(_), .. } => VERSION_STAGED,
            Command::DropRange { .. } | Command::Sequenced(_) => VERSION_PIGGYBACKED,
            Command::Commit1 { piece, .. } | Command::Prepare { piece, .. } if piece.mode == Mode::Staged => {
                VERSION_STAGED
            }
            _ => VERSION,
        }
    }

    /// The commit timestamp, where this entry fixes it.
    pub fn commit_ts(&self) -> Option<Timestamp> {
        match self {
            Command::Commit1 { p, .. } => Some(*p),
            Command::Decide { decision: Decision::Commit(c), .. }
            | Command::Resolve { decision: Decision::Commit(c), .. } => Some(*c),
            _ => None,
        }
    }

    /// How many keys it writes.
    pub fn keys(&self) -> u32 {
        match self {
            Command::Commit1 { piece, .. } | Command::Prepare { piece, .. } => piece.writes.len() as u32,
            Command::Stage { size, .. } => size.rows,
            Command::Sequenced(append) => append.writes.len() as u32,
            _ => 0,
        }
    }
}

fn put_id(out: &mut Vec<u8>, id: &PieceId) {
    put_txn(out, id.txn);
    put_u64(out, u64::from(id.piece));
    put_bytes(out, &id.key);
    put_ts(out, id.deadline);
}

fn take_id(r: &mut Reader) -> Result<PieceId, DecodeError> {
    Ok(PieceId { txn: r.txn()?, piece: r.u32()?, key: r.key()?, deadline: r.ts()? })
}

fn put_decision(out: &mut Vec<u8>, d: Decision) {
    match d {
        Decision::Abort => out.push(0),
        Decision::Commit(c) => {
            out.push(1);
            put_ts(out, c);
        }
    }
}

fn take_decision(r: &mut Reader) -> Result<Decision, DecodeError> {
    match r.u8()? {
        0 => Ok(Decision::Abort),
        1 => Ok(Decision::Commit(r.ts()?)),
        _ => Err(DecodeError::Invalid("decision")),
    }
}

impl Entry {
    fn version(&self) -> u8 {
        if self.piggybacked.is_empty() { self.command.version() } else { VERSION_PIGGYBACKED }
    }

    /// The entry as the log has it.
    pub fn encode(&self) -> Bytes {
        let room = match &self.command {
            Command::Commit1 { piece, .. } | Command::Prepare { piece, .. } => piece
                .writes
                .iter()
                .map(|w| w.key.len() + w.value.as_ref().map_or(0, Bytes::len) + 8)
                .sum::<usize>(),
            Command::Sequenced(append) => append.bytes(),
            _ => 0,
        };
        let mut out = Vec::with_capacity(128 + room);
        let c = &self.command;
        let kind = match c {
            Command::Commit1 { piece: LoggedPiece { load: Some(load), .. }, .. }
                if load.plain_bytes() >= BULK_ENTRY_BYTES_MIN as u64 =>
            {
                LARGE_LOAD
            }
            Command::Commit1 { .. } => 1,
            Command::Prepare { .. } => 2,
            Command::Refuse { .. } => 3,
            Command::Decide { .. } => 4,
            Command::Resolve { .. } => 5,
            Command::Probe { .. } => 6,
            Command::Acked { .. } => 7,
            Command::RaiseFloor { .. } => 8,
            Command::Lease { .. } => 9,
            Command::Close => 10,
            Command::Split { cut: Cut::At(_), .. } => 18,
            Command::Split { cut: Cut::Around(_), .. } => 20,
            Command::Admin(_) => ADMIN,
            Command::Split { born_at: 0, .. } => 11,
            Command::ClearRange { .. } => 12,
            Command::RaiseGcThreshold { .. } => 13,
            Command::Truncate { .. } => 14,
            Command::Release => 15,
            Command::Split { .. } => 16,
            Command::Fix { .. } => 17,
            Command::Stage { .. } => STAGE,
            Command::Append { .. } => 0x41,
            Command::DropRange { .. } => 0x42,
            Command::Sequenced(_) => SEQUENCED,
        };
        out.extend_from_slice(&[self.version(), kind]);
        put_u64(&mut out, self.term);
        put_u64(&mut out, self.seq);
        put_ts(&mut out, self.closed);
        put_ts(&mut out, self.read_limit);
        match c {
            Command::Commit1 { piece, p } | Command::Prepare { piece, p } => {
                put_ts(&mut out, *p);
                piece.encode(&mut out);
            }
            Command::Stage { piece, size, bytes, .. } => {
                piece.encode(&mut out);
                size.encode(&mut out);
                put_bytes(&mut out, bytes);
            }
            Command::Append { id, offset, bytes } => {
                put_id(&mut out, id);
                put_u64(&mut out, *offset);
                put_bytes(&mut out, bytes);
            }
            Command::Fix { id, p, pieces } => {
                put_id(&mut out, id);
                put_ts(&mut out, *p);
                put_pieces(&mut out, pieces);
            }
            Command::Decide { id, decision } | Command::Resolve { id, decision } => {
                put_id(&mut out, id);
                put_decision(&mut out, *decision);
            }
            Command::Refuse { id } | Command::Probe { id } | Command::Acked { id } => put_id(&mut out, id),
            Command::RaiseFloor { to } | Command::RaiseGcThreshold { to } => put_ts(&mut out, *to),
            Command::Lease { holder } => put_u64(&mut out, u64::from(holder.0)),
            Command::Close | Command::Release => {}
            Command::Admin(admin) => admin.encode(&mut out),
            Command::Sequenced(append) => crate::sequence::put_append(&mut out, append),
            Command::Split { cut, right, born_at } => {
                match cut {
                    Cut::Boundary(at) | Cut::At(at) => put_bytes(&mut out, at),
                    Cut::Around(keys) => keys.encode(&mut out),
                }
                put_u64(&mut out, right.0);
                if *born_at > 0 || !matches!(cut, Cut::Boundary(_)) {
                    put_u64(&mut out, *born_at);
                }
            }
            Command::Truncate { upto } => put_u64(&mut out, *upto),
            Command::ClearRange { range } | Command::DropRange { range } => {
                put_bytes(&mut out, &range.start);
                put_bytes(&mut out, &range.end);
            }
        }
        if !self.piggybacked.is_empty() {
            put_u64(&mut out, self.piggybacked.len() as u64);
            self.piggybacked.iter().for_each(|item| item.encode(&mut out));
        }
        out.into()
    }

    /// Reads a payload. An empty one is the first entry of a leader's term: `None`.
    ///
    /// # Errors
    /// Anything that [`Entry::encode`] does not write.
    pub fn decode(payload: &Bytes) -> Result<Option<Entry>, DecodeError> {
        if payload.is_empty() {
            return Ok(None);
        }
        let mut r = Reader::new(payload.clone());
        let version = r.u8()?;
        if !matches!(version, VERSION | VERSION_STAGED | VERSION_PIGGYBACKED | VERSION_SETS) {
            return Err(DecodeError::Invalid("version of a shard's log entry"));
        }
        let kind = r.u8()?;
        let (term, seq, closed, read_limit) = (r.u64()?, r.u64()?, r.ts()?, r.ts()?);
        let command = match kind {
            1 | LARGE_LOAD => Command::Commit1 { p: r.ts()?, piece: LoggedPiece::decode(&mut r)? },
            2 => Command::Prepare { p: r.ts()?, piece: LoggedPiece::decode(&mut r)? },
            3 => Command::Refuse { id: take_id(&mut r)? },
            4 => Command::Decide { id: take_id(&mut r)?, decision: take_decision(&mut r)? },
            5 => Command::Resolve { id: take_id(&mut r)?, decision: take_decision(&mut r)? },
            6 => Command::Probe { id: take_id(&mut r)? },
            7 => Command::Acked { id: take_id(&mut r)? },
            8 => Command::RaiseFloor { to: r.ts()? },
            9 => Command::Lease { holder: NodeId(r.u32()?) },
            10 => Command::Close,
            11 => Command::Split { cut: Cut::Boundary(r.key()?), right: ShardId(r.u64()?), born_at: 0 },
            18 => Command::Split { cut: Cut::At(r.key()?), right: ShardId(r.u64()?), born_at: r.u64()? },
            20 => Command::Split {
                cut: Cut::Around(RangeSet::decode(&mut r)?),
                right: ShardId(r.u64()?),
                born_at: r.u64()?,
            },
            ADMIN => Command::Admin(Admin::decode(&mut r)?),
            12 => Command::ClearRange { range: KeyRange { start: r.key()?, end: r.key()? } },
            13 => Command::RaiseGcThreshold { to: r.ts()? },
            14 => Command::Truncate { upto: r.u64()? },
            15 => Command::Release,
            16 => match (r.key()?, ShardId(r.u64()?), r.u64()?) {
                (_, _, 0) => return Err(DecodeError::Invalid("first index of a shard's log")),
                (at, right, born_at) => Command::Split { cut: Cut::Boundary(at), right, born_at },
            },
            STAGE => Command::Stage {
                piece: LoggedPiece::decode(&mut r)?,
                size: BodySize::decode(&mut r)?,
                bytes: r.bytes()?,
                needs_version_4: version == VERSION_SETS,
            },
            0x41 => Command::Append { id: take_id(&mut r)?, offset: r.u64()?, bytes: r.bytes()? },
            0x42 => Command::DropRange { range: KeyRange { start: r.key()?, end: r.key()? } },
            SEQUENCED => Command::Sequenced(crate::sequence::take_append(&mut r)?),
            17 => Command::Fix { id: take_id(&mut r)?, p: r.ts()?, pieces: take_pieces(&mut r)? },
            _ => return Err(DecodeError::Invalid("kind of a shard's log entry")),
        };
        let count = if version == VERSION_PIGGYBACKED && command.may_carry() { r.count(26)? } else { 0 };
        let piggybacked = (0..count).map(|_| Piggybacked::decode(&mut r)).collect::<Result<_, _>>()?;
        r.finish()?;
        let entry = Entry { term, seq, closed, read_limit, command, piggybacked };
        if entry.version() != version {
            return Err(DecodeError::Invalid("version of a shard's log entry"));
        }
        Ok(Some(entry))
    }
}

/// What `isochrone.wal` shows of a payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shown {
    /// The kind, in the field's words; `noop` for an empty payload, `unreadable` for one that does not decode.
    pub kind: &'static str,
    /// The transaction it belongs to.
    pub txn: Option<TxnId>,
    /// The commit timestamp, where this entry fixes it.
    pub commit_ts: Option<Timestamp>,
    /// How many keys it writes.
    pub keys: u32,
}

/// Describes the follow-ups that a payload carries.
pub fn show_piggybacked(payload: &Bytes) -> Vec<Shown> {
    let entry =
        (payload.first() == Some(&VERSION_PIGGYBACKED)).then(|| Entry::decode(payload).ok()?).flatten();
    let show = |item: &Piggybacked| Shown {
        kind: if item.transition == Transition::Acked { "acked" } else { "commit" },
        txn: Some(item.record.txn),
        commit_ts: item.commit_ts(),
        keys: 0,
    };
    entry.iter().flat_map(|entry| &entry.piggybacked).map(show).collect()
}

/// Describes a payload's command for inspection. Never fails.
pub fn show(payload: &Bytes) -> Shown {
    match Entry::decode(payload) {
        Ok(None) => Shown { kind: "noop", txn: None, commit_ts: None, keys: 0 },
        Err(_) => Shown { kind: "unreadable", txn: None, commit_ts: None, keys: 0 },
        Ok(Some(e)) => Shown {
            kind: e.command.kind(),
            txn: e.command.txn(),
            commit_ts: e.command.commit_ts(),
            keys: e.command.keys(),
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Key> {
        vec(any::<u8>(), 0..8)
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        (key(), key()).prop_map(|(start, end)| KeyRange { start, end })
    }

    fn ranges() -> impl Strategy<Value = RangeSet> {
        vec(range(), 0..4).prop_map(RangeSet::from)
    }

    fn cut() -> impl Strategy<Value = Cut> {
        prop_oneof![key().prop_map(Cut::At), key().prop_map(Cut::Boundary), ranges().prop_map(Cut::Around)]
    }

    fn id() -> impl Strategy<Value = PieceId> {
        (any::<u128>(), any::<u32>(), key(), any::<u64>()).prop_map(|(t, piece, key, d)| PieceId {
            txn: TxnId(t),
            piece,
            key,
            deadline: Timestamp(d),
        })
    }

    fn decision() -> impl Strategy<Value = Decision> {
        proptest::option::of(any::<u64>())
            .prop_map(|c| c.map_or(Decision::Abort, |c| Decision::Commit(Timestamp(c))))
    }

    fn piece() -> impl Strategy<Value = LoggedPiece> {
        let refs = vec((any::<u32>(), key()).prop_map(|(piece, key)| PieceRef { piece, key }), 0..4);
        let value = proptest::option::of(vec(any::<u8>(), 0..8).prop_map(Bytes::from));
        let writes = vec((key(), value).prop_map(|(key, value)| Change { key, value }), 0..4);
        let validated = prop_oneof![
            proptest::option::of(range()).prop_map(Validated::Near),
            ranges().prop_map(Validated::Within)
        ];
        let mode = prop_oneof![Just(Mode::AtMax), Just(Mode::AtCandidate), Just(Mode::Staged)];
        (id(), refs, any::<u32>(), any::<(u64, u64)>(), mode, writes, validated).prop_map(
            |(id, pieces, anchor, (c, m), mode, writes, validated)| LoggedPiece {
                load: None,
                txn: id.txn,
                piece: id.piece,
                pieces,
                anchor,
                candidate: Timestamp(c),
                mode,
                deadline: id.deadline,
                max_ts: Timestamp(m),
                writes,
                validated,
            },
        )
    }

    fn command() -> impl Strategy<Value = Command> {
        let ts = || any::<u64>().prop_map(Timestamp);
        prop_oneof![
            (piece(), ts()).prop_map(|(piece, p)| Command::Commit1 { piece, p }),
            (piece(), ts()).prop_map(|(piece, p)| Command::Prepare { piece, p }),
            (piece(), any::<(u32, u64)>(), key()).prop_map(|(piece, (rows, bytes), body)| Command::Stage {
                piece,
                size: BodySize { rows, bytes },
                bytes: body.into(),
                needs_version_4: rows.is_multiple_of(2),
            }),
            (id(), any::<u64>(), key()).prop_map(|(id, offset, body)| Command::Append {
                id,
                offset,
                bytes: body.into()
            }),
            id().prop_map(|id| Command::Refuse { id }),
            (id(), ts(), vec((any::<u32>(), key()), 0..4)).prop_map(|(id, p, refs)| Command::Fix {
                id,
                p,
                pieces: refs.into_iter().map(|(piece, key)| PieceRef { piece, key }).collect(),
            }),
            (id(), decision()).prop_map(|(id, decision)| Command::Decide { id, decision }),
            (id(), decision()).prop_map(|(id, decision)| Command::Resolve { id, decision }),
            id().prop_map(|id| Command::Probe { id }),
            id().prop_map(|id| Command::Acked { id }),
            ts().prop_map(|to| Command::RaiseFloor { to }),
            any::<u32>().prop_map(|n| Command::Lease { holder: NodeId(n) }),
            Just(Command::Close),
            (key(), any::<bool>()).prop_map(|(key, stays)| Command::Admin(Admin::Boundary(key, stays))),
            (cut(), any::<u64>(), 0u64..20).prop_map(|(cut, s, born_at)| Command::Split {
                cut,
                right: ShardId(s),
                born_at
            }),
            (key(), key()).prop_map(|(a, b)| Command::ClearRange { range: KeyRange::new(a, b) }),
            (key(), key()).prop_map(|(a, b)| Command::DropRange { range: KeyRange::new(a, b) }),
            ts().prop_map(|to| Command::RaiseGcThreshold { to }),
            any::<u64>().prop_map(|upto| Command::Truncate { upto }),
            Just(Command::Release),
            (key(), any::<u64>(), vec((vec(any::<u8>(), 1..8), proptest::option::of(key())), 0..4)).prop_map(
                |(sequence, number, rows)| {
                    let writes =
                        Vec::from_iter(rows.into_iter().map(|(key, value)| (key, value.map(Bytes::from))));
                    let consumed = Vec::from_iter(writes.iter().map(|(key, _)| key.clone()));
                    let dropped = consumed.iter().map(|key| KeyRange::point(key)).collect();
                    Command::Sequenced(Append { sequence, number, writes, dropped, consumed })
                }
            ),
        ]
    }

    fn entry() -> impl Strategy<Value = Entry> {
        let ts = || any::<u64>().prop_map(Timestamp);
        let transition = prop_oneof![
            ts().prop_map(Transition::Commit),
            ts().prop_map(Transition::CommitEarly),
            Just(Transition::Acked)
        ];
        let item =
            (ts(), any::<(u128, u32)>(), transition).prop_map(|(deadline, (txn, piece), transition)| {
                Piggybacked { record: RecordKey { deadline, txn: TxnId(txn), piece }, transition }
            });
        (any::<(u64, u64)>(), ts(), ts(), command(), prop::collection::vec(item, 0..3)).prop_map(
            |((term, seq), closed, read_limit, command, mut piggybacked)| {
                piggybacked.retain(|_| command.may_carry());
                Entry { term, seq, closed, read_limit, command, piggybacked }
            },
        )
    }

    proptest! {
        #[test]
        fn roundtrip(e in entry(), cut: prop::sample::Index) {
            let bytes = e.encode();
            prop_assert_eq!(show_piggybacked(&bytes).len(), e.piggybacked.len());
            prop_assert_eq!(show(&bytes).kind, e.command.kind());
            prop_assert_eq!(Entry::decode(&bytes), Ok(Some(e)));
            let cut = cut.index(bytes.len());
            if cut > 0 {
                prop_assert!(Entry::decode(&bytes.slice(..cut)).is_err());
            }
            let mut longer = bytes.to_vec();
            longer.push(0);
            prop_assert!(Entry::decode(&longer.into()).is_err());
        }

        #[test]
        fn garbage_never_panics(mut b: Vec<u8>, kind in 0u8..21) {
            let _ = Entry::decode(&[&[VERSION_PIGGYBACKED, SEQUENCED], &b[..]].concat().into());
            let _ = Entry::decode(&b.clone().into());
            b.splice(0..0, [VERSION, kind]);
            let _ = Entry::decode(&b.into());
        }

        #[test]
        fn damage_never_panics(entry in entry(), at: prop::sample::Index, flip in 1u8..) {
            let mut b = entry.encode().to_vec();
            let at = at.index(b.len());
            b[at] ^= flip;
            let _ = show(&b.into());
        }
    }

    #[test]
    fn an_empty_payload_is_a_noop() {
        assert_eq!(Entry::decode(&Bytes::new()), Ok(None));
        assert_eq!(show(&Bytes::new()).kind, "noop");
    }
}
