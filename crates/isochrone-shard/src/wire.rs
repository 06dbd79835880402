//! Requests and answers of [`ShardClient`] as bytes, for leaseholders behind the network.
//!
//!     request   version u8 | kind u8 | fields          answer   version u8 | kind u8 | fields
//!
//! Integers are varints, byte strings carry their length, timestamps and transaction ids are fixed (see
//! `isochrone_base::codec`).
//!
//! Invariant EN3: `decode(encode(x)) == x`; any other bytes are an error, never a panic, and never allocate more than
//! they hold. What decodes is still only what somebody asks for: evaluation checks it like a request of this process.
//!
//! `route` and `route_key` do not travel: whoever routes has its own map of the key space.

mod grants;
mod response;

use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, Key, KeyRange, PieceNo, Timestamp, TxnId, Value};
use isochrone_kv::ScanOptions;

pub use self::response::Response;
use crate::api::{
    BoxFuture, Decision, Error, Fix, FollowUp, LockIf, LockMode, Lookups, Mode, Piece, PieceId, ReadAs,
    ReadSpan, ShardClient, Write, look_up_with_rows,
};
use crate::reads::changes::{Change, ChangeKind, ChangeRequest, Position};
use crate::replica::command::{mode_byte, mode_of, put_pieces, take_pieces};

/// The version of the encoding.
pub const VERSION: u8 = 1;
/// That of messages which builds before staged transactions do not know.
pub const VERSION_STAGED: u8 = 2;
/// Version of the forms that cluster version 3 has added.
pub const VERSION_OBSERVED: u8 = 3;
/// That of reads which name their columns, and of grants.
const VERSION_COLUMNS: u8 = 4;

/// A call of [`ShardClient`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// [`ShardClient::get`].
    Get {
        /// Who reads.
        who: ReadAs,
        /// The key.
        key: Key,
    },
    /// [`ShardClient::scan`].
    Scan {
        /// Who reads.
        who: ReadAs,
        /// The keys.
        range: KeyRange,
        /// Descending.
        reverse: bool,
        /// Rows at most.
        rows_max: u64,
        /// Bytes, about.
        bytes_max: u64,
    },
    /// [`ShardClient::look_up`].
    LookUp(ReadAs, Lookups),
    /// [`ShardClient::compute`].
    Compute(ReadAs, KeyRange, Bytes),
    /// [`ShardClient::lock`].
    Lock {
        /// The transaction attempt.
        txn: TxnId,
        /// The key.
        key: Key,
        /// How strongly.
        mode: LockMode,
        /// The timestamp at which the caller knows the row.
        read_ts: Timestamp,
        /// Longest wait in the queue.
        wait_max: Duration,
        /// It is [`ShardClient::lock_and_read`].
        reads: bool,
    },
    /// [`ShardClient::lock_many`].
    LockMany {
        /// The transaction attempt.
        txn: TxnId,
        /// The keys.
        keys: Vec<Key>,
        /// How strongly.
        mode: LockMode,
        /// The timestamp at which the caller knows the rows.
        read_ts: Timestamp,
        /// By a span.
        escalate: bool,
    },
    /// [`ShardClient::unlock`].
    Unlock {
        /// The transaction attempt.
        txn: TxnId,
        /// The keys.
        keys: Vec<Key>,
    },
    /// [`ShardClient::validate`].
    Validate {
        /// The transaction attempt.
        txn: TxnId,
        /// V, or the part of it that lies there.
        spans: Vec<ReadSpan>,
        /// Up to this timestamp.
        ts: Timestamp,
    },
    /// [`ShardClient::changes`].
    Changes(ChangeRequest),
    /// [`ShardClient::lock_and_read`] with a condition.
    LockIf {
        /// The reader.
        who: ReadAs,
        /// The row.
        key: Key,
        /// How strongly.
        mode: LockMode,
        /// When the lock is wanted.
        only_if: LockIf,
        /// The longest wait.
        wait_max: Duration,
    },
    /// [`ShardClient::lock_and_list`].
    LockAndList(TxnId, Key, KeyRange),
    /// [`ShardClient::downgrade`].
    Downgrade(TxnId, Key, LockMode),
    /// [`ShardClient::prepare`].
    Prepare(Piece),
    /// [`ShardClient::commit1`].
    Commit1(Piece),
    /// [`ShardClient::decide`].
    Decide {
        /// The anchor piece.
        anchor: PieceId,
        /// What is proposed.
        decision: Decision,
    },
    /// [`ShardClient::ask`].
    Ask(PieceId),
    /// [`ShardClient::resolve`].
    Resolve {
        /// The piece.
        piece: PieceId,
        /// What the anchor's record says.
        decision: Decision,
    },
    /// [`ShardClient::probe`].
    Probe(PieceId),
    /// [`ShardClient::acked`].
    Acked(PieceId),
    /// [`ShardClient::fix`].
    Fix(Fix),
    /// [`ShardClient::alive`].
    Alive(PieceId),
    /// [`ShardClient::notify_commit`].
    Notice(Vec<PieceId>, Timestamp),
    /// [`ShardClient::follow_up`].
    FollowUps(Vec<(PieceId, FollowUp)>),
}

fn put_bool(out: &mut Vec<u8>, b: bool) {
    out.push(u8::from(b));
}

/// A mode of a row lock.
///
/// # Errors
/// Any other byte.
pub fn take_lock_mode(r: &mut Reader) -> Result<LockMode, DecodeError> {
    let mode = LockMode::ALL.get(usize::from(r.u8()?));
    mode.copied().ok_or(DecodeError::Invalid("mode of a lock"))
}

fn take_bool(r: &mut Reader) -> Result<bool, DecodeError> {
    match r.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid("flag")),
    }
}

/// Whole nanoseconds; more than 584 years saturate.
fn put_duration(out: &mut Vec<u8>, d: Duration) {
    put_u64(out, u64::try_from(d.as_nanos()).unwrap_or(u64::MAX));
}

fn take_duration(r: &mut Reader) -> Result<Duration, DecodeError> {
    Ok(Duration::from_nanos(r.u64()?))
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

fn take_text(r: &mut Reader) -> Result<String, DecodeError> {
    String::from_utf8(r.bytes()?.to_vec()).map_err(|_| DecodeError::Invalid("text"))
}

fn put_option<T>(out: &mut Vec<u8>, value: Option<&T>, put: impl FnOnce(&mut Vec<u8>, &T)) {
    put_bool(out, value.is_some());
    if let Some(value) = value {
        put(out, value);
    }
}

fn take_option<T>(
    r: &mut Reader,
    take: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Option<T>, DecodeError> {
    match take_bool(r)? {
        true => take(r).map(Some),
        false => Ok(None),
    }
}

fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_u64(out, items.len() as u64);
    items.iter().for_each(|item| put(out, item));
}

/// The list grows as items are read: its length is a claim of the sender.
fn take_list<T>(
    r: &mut Reader,
    item_bytes_min: usize,
    take: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    (0..r.count(item_bytes_min)?).map(|_| take(r)).collect()
}

fn put_value(out: &mut Vec<u8>, value: &Value) {
    put_bytes(out, value);
}

fn put_range(out: &mut Vec<u8>, range: &KeyRange) {
    put_bytes(out, &range.start);
    put_bytes(out, &range.end);
}

fn take_range(r: &mut Reader) -> Result<KeyRange, DecodeError> {
    Ok(KeyRange { start: r.key()?, end: r.key()? })
}

fn put_position(out: &mut Vec<u8>, at: &Position) {
    put_ts(out, at.ts);
    put_u64(out, at.writer);
    out.push(at.kind as u8);
    put_bytes(out, &at.key);
}

fn take_position(r: &mut Reader) -> Result<Position, DecodeError> {
    let (ts, writer) = (r.ts()?, r.u64()?);
    let kind = [ChangeKind::Delete, ChangeKind::Update, ChangeKind::Insert].get(usize::from(r.u8()?));
    Ok(Position { ts, writer, kind: *kind.ok_or(DecodeError::Invalid("kind of a change"))?, key: r.key()? })
}

/// Appends a change of the global log.
pub fn put_change(out: &mut Vec<u8>, change: &Change) {
    put_position(out, &change.at);
    put_option(out, change.old.as_ref(), put_value);
    put_option(out, change.new.as_ref(), put_value);
}

/// Reads one. Its values are copies: a window keeps a few changes of many pages.
pub fn take_change(r: &mut Reader) -> Result<Change, DecodeError> {
    let value = |r: &mut Reader| take_option(r, |r| r.key().map(Bytes::from));
    Ok(Change { at: take_position(r)?, old: value(r)?, new: value(r)? })
}

/// `out` begins with the version of the request.
fn put_who(out: &mut Vec<u8>, who: ReadAs) {
    put_txn(out, who.txn);
    put_ts(out, who.ts);
    put_ts(out, who.uncertain_to);
    if out[0] >= VERSION_OBSERVED {
        put_ts(out, who.observed);
    }
    if out[0] == VERSION_COLUMNS {
        put_u64(out, who.columns.0);
    }
}

fn take_who(r: &mut Reader, version: u8) -> Result<ReadAs, DecodeError> {
    let (txn, ts, uncertain_to) = (r.txn()?, r.ts()?, r.ts()?);
    let observed = if version >= VERSION_OBSERVED { r.ts()? } else { Timestamp::MIN };
    let columns = if version == VERSION_COLUMNS { ColumnSet(r.u64()?) } else { ColumnSet::ALL };
    Ok(ReadAs { txn, ts, uncertain_to, observed, columns })
}

fn put_lookups(out: &mut Vec<u8>, lookups: &Lookups) {
    put_list(out, &lookups.keys, |out, key| put_bytes(out, key));
    put_list(out, &lookups.ranges, put_range);
    put_bool(out, lookups.options.reverse);
    put_u64(out, lookups.options.rows_max as u64);
    put_u64(out, lookups.bytes_max as u64);
    lookups.table.iter().for_each(|table| put_bytes(out, table));
}

fn take_lookups(r: &mut Reader, has_table: bool) -> Result<Lookups, DecodeError> {
    Ok(Lookups {
        keys: take_list(r, 1, Reader::key)?,
        ranges: take_list(r, 2, take_range)?,
        options: ScanOptions { reverse: take_bool(r)?, rows_max: clip(r.u64()?) },
        bytes_max: clip(r.u64()?),
        table: has_table.then(|| r.key()).transpose()?,
    })
}

fn put_span(out: &mut Vec<u8>, span: &ReadSpan) {
    put_range(out, &span.range);
    put_ts(out, span.seen);
}

fn take_span(r: &mut Reader) -> Result<ReadSpan, DecodeError> {
    Ok(ReadSpan { range: take_range(r)?, seen: r.ts()? })
}

fn put_piece_no(out: &mut Vec<u8>, piece: PieceNo) {
    put_u64(out, u64::from(piece));
}

fn put_id(out: &mut Vec<u8>, id: &PieceId) {
    put_txn(out, id.txn);
    put_piece_no(out, id.piece);
    put_bytes(out, &id.key);
    put_ts(out, id.deadline);
}

fn take_id(r: &mut Reader) -> Result<PieceId, DecodeError> {
    Ok(PieceId { txn: r.txn()?, piece: r.u32()?, key: r.key()?, deadline: r.ts()? })
}

fn put_decision(out: &mut Vec<u8>, decision: Decision) {
    let commit = match decision {
        Decision::Commit(c) => Some(c),
        Decision::Abort => None,
    };
    put_option(out, commit.as_ref(), |out, c| put_ts(out, *c));
}

fn take_decision(r: &mut Reader) -> Result<Decision, DecodeError> {
    Ok(take_option(r, Reader::ts)?.map_or(Decision::Abort, Decision::Commit))
}

fn put_follow_up(out: &mut Vec<u8>, (id, follow_up): &(PieceId, FollowUp)) {
    put_id(out, id);
    let commit = match follow_up {
        FollowUp::Commit(c) => Some(c),
        FollowUp::Acked => None,
    };
    put_option(out, commit, |out, c| put_ts(out, *c));
}

fn take_follow_up(r: &mut Reader) -> Result<(PieceId, FollowUp), DecodeError> {
    Ok((take_id(r)?, take_option(r, Reader::ts)?.map_or(FollowUp::Acked, FollowUp::Commit)))
}

fn put_piece(out: &mut Vec<u8>, p: &Piece) {
    put_txn(out, p.txn);
    put_piece_no(out, p.piece);
    put_pieces(out, &p.pieces);
    put_piece_no(out, p.anchor);
    put_ts(out, p.candidate);
    out.push(mode_byte(p.mode));
    put_ts(out, p.deadline);
    put_ts(out, p.max_ts);
    put_list(out, &p.writes, |out, w| {
        put_bytes(out, &w.key);
        put_option(out, w.value.as_ref(), put_value);
        put_option(out, w.seen.as_ref(), |out, ts| put_ts(out, *ts));
    });
    put_list(out, &p.validate, put_span);
    put_bool(out, p.validated_elsewhere);
}

fn take_piece(r: &mut Reader) -> Result<Piece, DecodeError> {
    let take_write = |r: &mut Reader| {
        Ok(Write { key: r.key()?, value: take_option(r, Reader::bytes)?, seen: take_option(r, Reader::ts)? })
    };
    Ok(Piece {
        txn: r.txn()?,
        piece: r.u32()?,
        pieces: take_pieces(r)?,
        anchor: r.u32()?,
        candidate: r.ts()?,
        mode: mode_of(r.u8()?)?,
        deadline: r.ts()?,
        max_ts: r.ts()?,
        writes: take_list(r, 3, take_write)?,
        validate: take_list(r, 10, take_span)?,
        validated_elsewhere: take_bool(r)?,
    })
}

/// Version, kind, and the fields.
fn begin(bytes: Bytes) -> Result<(u8, u8, Reader), DecodeError> {
    let mut r = Reader::new(bytes);
    let version = r.u8()?;
    if !matches!(version, VERSION | VERSION_STAGED | VERSION_OBSERVED | VERSION_COLUMNS) {
        return Err(DecodeError::Invalid("version of a shard request or answer"));
    }
    Ok((version, r.u8()?, r))
}

fn is_version(said: u8, needed: u8) -> Result<(), DecodeError> {
    if said == needed { Ok(()) } else { Err(DecodeError::Invalid("version of a shard request or answer")) }
}

impl Request {
    /// The lowest version of the encoding that has it.
    fn version(&self) -> u8 {
        match self {
            Request::Get { who, .. }
            | Request::Scan { who, .. }
            | Request::Compute(who, ..)
            | Request::LookUp(who, _)
            | Request::LockIf { who, .. }
                if who.columns != ColumnSet::ALL =>
            {
                VERSION_COLUMNS
            }
            Request::Get { who, .. } | Request::Scan { who, .. } | Request::Compute(who, ..)
                if who.observed != Timestamp::MIN =>
            {
                VERSION_OBSERVED
            }
            Request::Lock { mode, .. } | Request::LockMany { mode, .. }
                if mode.is_of_a_writer() || *mode == LockMode::Probe =>
            {
                VERSION_OBSERVED
            }
            Request::LockIf { .. }
            | Request::Commit1(Piece { mode: Mode::Edit, .. })
            | Request::Changes(ChangeRequest { only_deletions: true, .. })
            | Request::LookUp(..)
            | Request::LockAndList(..)
            | Request::Notice(..)
            | Request::FollowUps(_)
            | Request::Downgrade(..) => VERSION_OBSERVED,
            Request::Fix(_) | Request::Alive(_) | Request::LockMany { .. } => VERSION_STAGED,
            Request::Compute(..) | Request::Changes(_) | Request::Lock { reads: true, .. } => VERSION_STAGED,
            Request::Prepare(piece) | Request::Commit1(piece)
                if matches!(piece.mode, Mode::Staged | Mode::Backfill) =>
            {
                VERSION_STAGED
            }
            _ => VERSION,
        }
    }

    /// The request as bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![self.version()];
        match self {
            Request::Get { who, key } => {
                out.push(1);
                put_who(&mut out, *who);
                put_bytes(&mut out, key);
            }
            Request::Scan { who, range, reverse, rows_max, bytes_max } => {
                out.push(2);
                put_who(&mut out, *who);
                put_range(&mut out, range);
                put_bool(&mut out, *reverse);
                put_u64(&mut out, *rows_max);
                put_u64(&mut out, *bytes_max);
            }
            Request::Lock { txn, key, mode, read_ts, wait_max, reads } => {
                out.push(if *reads { 0x52 } else { 3 });
                put_txn(&mut out, *txn);
                put_bytes(&mut out, key);
                out.push(mode.code());
                put_ts(&mut out, *read_ts);
                put_duration(&mut out, *wait_max);
            }
            Request::LockIf { who, key, mode, only_if, wait_max } => {
                out.push(0x60);
                put_who(&mut out, *who);
                put_bytes(&mut out, key);
                out.push(mode.code());
                out.push(*only_if as u8);
                put_duration(&mut out, *wait_max);
            }
            Request::LookUp(who, lookups) => {
                out.push(if lookups.table.is_some() { 0x76 } else { 0x62 });
                put_who(&mut out, *who);
                put_lookups(&mut out, lookups);
            }
            Request::LockAndList(txn, key, range) => {
                out.push(0x73);
                put_txn(&mut out, *txn);
                put_bytes(&mut out, key);
                put_range(&mut out, range);
            }
            Request::Downgrade(txn, key, mode) => {
                out.push(0x61);
                put_txn(&mut out, *txn);
                put_bytes(&mut out, key);
                out.push(mode.code());
            }
            Request::Unlock { txn, keys } => {
                out.push(4);
                put_txn(&mut out, *txn);
                put_list(&mut out, keys, |out, key| put_bytes(out, key));
            }
            Request::Validate { txn, spans, ts } => {
                out.push(5);
                put_txn(&mut out, *txn);
                put_list(&mut out, spans, put_span);
                put_ts(&mut out, *ts);
            }
            Request::Compute(who, range, program) => {
                out.push(0x51);
                put_who(&mut out, *who);
                put_range(&mut out, range);
                put_bytes(&mut out, program);
            }
            Request::Changes(request) => {
                out.push(if request.only_deletions { 0x5f } else { 0x50 });
                put_list(&mut out, &request.spans, put_range);
                put_position(&mut out, &request.interval.start);
                put_position(&mut out, &request.interval.end);
                put_ts(&mut out, request.resume);
            }
            Request::Prepare(piece) => {
                out.push(6);
                put_piece(&mut out, piece);
            }
            Request::Commit1(piece) => {
                out.push(7);
                put_piece(&mut out, piece);
            }
            Request::Decide { anchor, decision } => {
                out.push(8);
                put_id(&mut out, anchor);
                put_decision(&mut out, *decision);
            }
            Request::Ask(anchor) => {
                out.push(9);
                put_id(&mut out, anchor);
            }
            Request::Resolve { piece, decision } => {
                out.push(10);
                put_id(&mut out, piece);
                put_decision(&mut out, *decision);
            }
            Request::Probe(piece) => {
                out.push(11);
                put_id(&mut out, piece);
            }
            Request::Acked(anchor) => {
                out.push(12);
                put_id(&mut out, anchor);
            }
            Request::Fix(fix) => {
                out.push(13);
                put_id(&mut out, &fix.id);
                put_ts(&mut out, fix.candidate);
                put_ts(&mut out, fix.max_ts);
                put_pieces(&mut out, &fix.pieces);
            }
            Request::LockMany { txn, keys, mode, read_ts, escalate } => {
                out.push(if *escalate { 0x40 } else { 15 });
                put_txn(&mut out, *txn);
                put_list(&mut out, keys, |out, key| put_bytes(out, key));
                out.push(mode.code());
                put_ts(&mut out, *read_ts);
            }
            Request::Notice(pieces, c) => {
                out.push(0x74);
                put_list(&mut out, pieces, put_id);
                put_ts(&mut out, *c);
            }
            Request::FollowUps(all) => {
                out.push(0x75);
                put_list(&mut out, all, put_follow_up);
            }
            Request::Alive(anchor) => {
                out.push(14);
                put_id(&mut out, anchor);
            }
        }
        out.into()
    }

    /// Reads a request. Byte strings that are values stay views into `bytes`.
    ///
    /// # Errors
    /// Anything that [`Request::encode`] does not write.
    pub fn decode(bytes: Bytes) -> Result<Request, DecodeError> {
        let (version, kind, mut r) = begin(bytes)?;
        let r = &mut r;
        let request = match kind {
            1 => Request::Get { who: take_who(r, version)?, key: r.key()? },
            2 => Request::Scan {
                who: take_who(r, version)?,
                range: take_range(r)?,
                reverse: take_bool(r)?,
                rows_max: r.u64()?,
                bytes_max: r.u64()?,
            },
            3 | 0x52 => {
                let (txn, key, mode, read_ts) = (r.txn()?, r.key()?, take_lock_mode(r)?, r.ts()?);
                Request::Lock { txn, key, mode, read_ts, wait_max: take_duration(r)?, reads: kind == 0x52 }
            }
            0x60 => Request::LockIf {
                who: take_who(r, version)?,
                key: r.key()?,
                mode: take_lock_mode(r)?,
                only_if: *[LockIf::Always, LockIf::Present, LockIf::Absent]
                    .get(usize::from(r.u8()?))
                    .ok_or(DecodeError::Invalid("condition of a lock"))?,
                wait_max: take_duration(r)?,
            },
            0x61 => Request::Downgrade(r.txn()?, r.key()?, take_lock_mode(r)?),
            0x62 | 0x76 => Request::LookUp(take_who(r, version)?, take_lookups(r, kind == 0x76)?),
            0x73 => Request::LockAndList(r.txn()?, r.key()?, take_range(r)?),
            0x74 => Request::Notice(take_list(r, 26, take_id)?, r.ts()?),
            0x75 => Request::FollowUps(take_list(r, 27, take_follow_up)?),
            4 => Request::Unlock { txn: r.txn()?, keys: take_list(r, 1, Reader::key)? },
            5 => Request::Validate { txn: r.txn()?, spans: take_list(r, 10, take_span)?, ts: r.ts()? },
            0x50 | 0x5f => Request::Changes(ChangeRequest {
                spans: take_list(r, 2, take_range)?,
                interval: take_position(r)?..take_position(r)?,
                resume: r.ts()?,
                only_deletions: kind == 0x5f,
            }),
            0x51 => Request::Compute(take_who(r, version)?, take_range(r)?, r.bytes()?),
            6 => Request::Prepare(take_piece(r)?),
            7 => Request::Commit1(take_piece(r)?),
            8 => Request::Decide { anchor: take_id(r)?, decision: take_decision(r)? },
            9 => Request::Ask(take_id(r)?),
            10 => Request::Resolve { piece: take_id(r)?, decision: take_decision(r)? },
            11 => Request::Probe(take_id(r)?),
            12 => Request::Acked(take_id(r)?),
            13 => Request::Fix(Fix {
                id: take_id(r)?,
                candidate: r.ts()?,
                max_ts: r.ts()?,
                pieces: take_pieces(r)?,
            }),
            14 => Request::Alive(take_id(r)?),
            15 | 0x40 => Request::LockMany {
                escalate: kind == 0x40,
                txn: r.txn()?,
                keys: take_list(r, 1, Reader::key)?,
                mode: take_lock_mode(r)?,
                read_ts: r.ts()?,
            },
            _ => return Err(DecodeError::Invalid("kind of a shard request")),
        };
        r.clone().finish()?;
        is_version(version, request.version())?;
        Ok(request)
    }

    /// The key by which it is routed: that of a point, or where its range or first span begins. A reverse scan goes to
    /// the shard that holds the upper end of its range.
    pub fn key(&self) -> &[u8] {
        let first = |p: &'_ Piece| p.pieces.iter().position(|x| x.piece == p.piece);
        match self {
            Request::Get { key, .. } | Request::Lock { key, .. } | Request::LockAndList(_, key, _) => key,
            Request::LockIf { key, .. } | Request::Downgrade(_, key, _) => key,
            Request::Compute(_, range, _) | Request::Scan { range, .. } => &range.start,
            Request::Changes(request) => request.key(),
            Request::Notice(pieces, _) => pieces.first().map_or(&[], |id| &id.key),
            Request::FollowUps(all) => all.first().map_or(&[], |(id, _)| &id.key),
            Request::LookUp(_, lookups) => lookups.key(),
            Request::Unlock { keys, .. } | Request::LockMany { keys, .. } => {
                keys.first().map_or(&[], Vec::as_slice)
            }
            Request::Validate { spans, .. } => spans.first().map_or(&[], |s| s.range.start.as_slice()),
            Request::Prepare(p) | Request::Commit1(p) => match first(p) {
                Some(at) => &p.pieces[at].key,
                None => p.writes.first().map_or(&[], |w| w.key.as_slice()),
            },
            Request::Decide { anchor: id, .. }
            | Request::Resolve { piece: id, .. }
            | Request::Ask(id)
            | Request::Probe(id)
            | Request::Acked(id)
            | Request::Alive(id)
            | Request::Fix(Fix { id, .. }) => &id.key,
        }
    }

    /// Its reader, if it has an uncertainty window.
    pub fn reader(&mut self) -> Option<&mut ReadAs> {
        match self {
            Request::Get { who, .. }
            | Request::Scan { who, .. }
            | Request::Compute(who, ..)
            | Request::LookUp(who, _)
            | Request::LockIf { who, .. } => Some(who),
            _ => None,
        }
    }

    /// Does what is asked.
    pub fn run(self, client: &dyn ShardClient) -> BoxFuture<'_, Response> {
        fn answer<T>(result: Result<T, Error>, of: impl FnOnce(T) -> Response) -> Response {
            result.map_or_else(Response::Error, of)
        }
        let done = |()| Response::Done;
        Box::pin(async move {
            match self {
                Request::Get { who, key } => answer(client.get(who, &key).await, Response::Seen),
                Request::Scan { who, range, reverse, rows_max, bytes_max } => {
                    let (rows_max, bytes_max) = (clip(rows_max), clip(bytes_max));
                    answer(client.scan(who, &range, reverse, rows_max, bytes_max).await, Response::Page)
                }
                Request::Lock { txn, key, mode, read_ts, wait_max, reads: true } => {
                    let who = ReadAs::exactly(txn, read_ts);
                    answer(
                        client.lock_and_read(who, &key, mode, LockIf::Always, wait_max).await,
                        Response::from,
                    )
                }
                Request::LockIf { who, key, mode, only_if, wait_max } => {
                    answer(client.lock_and_read(who, &key, mode, only_if, wait_max).await, Response::from)
                }
                Request::Downgrade(txn, key, mode) => {
                    client.downgrade(txn, &key, mode);
                    Response::Done
                }
                Request::Lock { txn, key, mode, read_ts, wait_max, reads: false } => {
                    answer(client.lock(txn, &key, mode, read_ts, wait_max).await, Response::Locked)
                }
                Request::Unlock { txn, keys } => {
                    client.unlock(txn, &keys);
                    Response::Done
                }
                Request::Validate { txn, spans, ts } => answer(client.validate(txn, spans, ts).await, done),
                Request::Compute(who, range, program) => {
                    answer(client.compute(who, &range, program).await, Response::Computed)
                }
                Request::LookUp(who, lookups) => {
                    answer(look_up_with_rows(client, who, &lookups).await, Response::Answers)
                }
                Request::Changes(request) => answer(client.changes(&request).await, Response::Changes),
                Request::Prepare(piece) => answer(client.prepare(piece).await, Response::Prepared),
                Request::Commit1(piece) => answer(client.commit1(piece).await, Response::Prepared),
                Request::Decide { anchor, decision } => {
                    answer(client.decide(anchor, decision).await, Response::Anchor)
                }
                Request::Ask(anchor) => answer(client.ask(anchor).await, Response::Anchor),
                Request::Resolve { piece, decision } => answer(client.resolve(piece, decision).await, done),
                Request::Probe(piece) => answer(client.probe(piece).await, Response::Record),
                Request::Acked(anchor) => answer(client.acked(anchor).await, done),
                Request::LockMany { txn, keys, mode, read_ts, escalate } => {
                    answer(client.lock_many(txn, &keys, mode, read_ts, escalate).await, Response::EachLocked)
                }
                Request::LockAndList(txn, key, range) => {
                    answer(client.lock_and_list(txn, &key, &range).await, Response::Keys)
                }
                Request::Notice(pieces, c) => {
                    client.notify_commit(&pieces, c);
                    Response::Done
                }
                Request::FollowUps(all) => Response::EachDone(client.follow_up(all).await),
                Request::Fix(fix) => answer(client.fix(fix).await, Response::Prepared),
                Request::Alive(anchor) => answer(client.alive(anchor).await, done),
            }
        })
    }
}

fn clip(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
