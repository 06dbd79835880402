//! The rows that hold keys, their history and leases. Specified in `docs/formats/etcd.md`.
//!
//!     s                          the state: revisions, sizes, the lease clock, unfinished work
//!     k key                      the newest version of a key, which may be a deletion
//!     h escaped(key) !position   its earlier versions, newest first
//!     r position                 a change, with the key and the value; in the order of the changes
//!     l lease                    a lease
//!     a lease key                a key that is attached to a lease
//!     m node                     the address of a node's port
//!
//! A value is stored once, with its change. Versions point to it by their position.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, ordered};
use isochrone_kv::sequence::Rows;

use crate::error::Result;
use crate::messages::KeyValue;

pub(super) const STATE: u8 = b's';
pub(super) const NEWEST: u8 = b'k';
pub(super) const HISTORY: u8 = b'h';
pub(super) const CHANGE: u8 = b'r';
pub(super) const LEASE: u8 = b'l';
pub(super) const ATTACHED: u8 = b'a';
pub(super) const MEMBER: u8 = b'm';

/// What a version counts against the quota beside its key and its value.
const VERSION_OVERHEAD_BYTES: u64 = 64;

fn put_all<const N: usize>(out: &mut Vec<u8>, numbers: [i64; N]) {
    numbers.into_iter().for_each(|number| put_u64(out, number as u64));
}

fn take_all<const N: usize>(r: &mut Reader) -> Result<[i64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = r.u64()? as i64;
    }
    Ok(numbers)
}

/// The number that follows the first byte of a row's key.
pub(super) fn number_in(key: &[u8]) -> Result<i64> {
    let bytes = key.get(1..).and_then(<[u8]>::first_chunk).ok_or(DecodeError::Invalid("key of a row"))?;
    Ok(i64::from_be_bytes(*bytes))
}

pub(super) fn numbered(space: u8, number: i64) -> Key {
    [&[space][..], &number.to_be_bytes()].concat()
}

pub(super) fn newest_key(key: &[u8]) -> Key {
    [&[NEWEST], key].concat()
}

pub(super) fn newest_range(keys: &KeyRange) -> KeyRange {
    let end = if keys.end.is_empty() { vec![NEWEST + 1] } else { newest_key(&keys.end) };
    KeyRange { start: newest_key(&keys.start), end }
}

pub(super) fn history_prefix(key: &[u8]) -> Key {
    let mut out = Vec::with_capacity(key.len() + 16);
    out.push(HISTORY);
    ordered::put_bytes(&mut out, key);
    out
}

pub(super) fn history_key(key: &[u8], at: Position) -> Key {
    let mut out = history_prefix(key);
    out.extend(at.bytes().map(|b| !b));
    out
}

pub(super) fn attached_key(lease: i64, key: &[u8]) -> Key {
    [&numbered(ATTACHED, lease), key].concat()
}

/// The place of a change: its revision, and how many changes of that revision came before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Position {
    pub(super) revision: i64,
    pub(super) index: u32,
}

impl Position {
    pub(super) fn first_of(revision: i64) -> Position {
        Position { revision, index: 0 }
    }

    fn bytes(self) -> [u8; 12] {
        let mut out = [0; 12];
        out[..8].copy_from_slice(&self.revision.to_be_bytes());
        out[8..].copy_from_slice(&self.index.to_be_bytes());
        out
    }

    /// The key of its change.
    pub(super) fn key(self) -> Key {
        [&[CHANGE][..], &self.bytes()].concat()
    }

    fn of_key(key: &[u8]) -> Result<Position> {
        let index = key.get(9..).and_then(|rest| rest.try_into().ok()).map(u32::from_be_bytes);
        Ok(Position {
            revision: number_in(key)?,
            index: index.ok_or(DecodeError::Invalid("key of a change"))?,
        })
    }
}

/// A version of a key without its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Version {
    pub(super) at: Position,
    pub(super) created: i64,
    /// How often the key was put since it was created; 0: this is its deletion.
    pub(super) puts: i64,
    pub(super) lease: i64,
    pub(super) value_bytes: usize,
}

impl Version {
    pub(super) fn is_live(&self) -> bool {
        self.puts > 0
    }

    /// What it counts against the quota. A key lies in two rows.
    pub(super) fn cost(&self, key: &[u8]) -> u64 {
        (2 * key.len() + self.value_bytes) as u64 + VERSION_OVERHEAD_BYTES
    }

    pub(super) fn with(&self, key: Bytes, value: Bytes) -> KeyValue {
        let Version { at, created, puts, lease, .. } = *self;
        KeyValue { key, create_revision: created, mod_revision: at.revision, version: puts, value, lease }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Version { at, created, puts, lease, value_bytes } = *self;
        let mut out = Vec::with_capacity(24);
        put_all(&mut out, [at.revision, at.index.into(), created, puts, lease, value_bytes as i64]);
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Version> {
        let [revision, index, created, puts, lease, value_bytes] = take_all(&mut Reader::new(bytes))?;
        let at = Position { revision, index: index as u32 };
        Ok(Version { at, created, puts, lease, value_bytes: value_bytes as usize })
    }

    pub(super) fn newest(rows: &dyn Rows, key: &[u8]) -> Result<Option<Version>> {
        rows.get(&newest_key(key))?.map(Version::decode).transpose()
    }
}

/// A put or a deletion.
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) version: Version,
    pub(super) value: Bytes,
    /// The change that gave the key the value which this one replaces.
    pub(super) replaces: Option<Position>,
}

impl Change {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (Version { created, puts, lease, .. }, before) =
            (self.version, self.replaces.unwrap_or_default());
        let mut out = Vec::with_capacity(self.key.len() + self.value.len() + 32);
        put_all(&mut out, [created, puts, lease, before.revision, before.index.into()]);
        put_bytes(&mut out, &self.key);
        out.extend_from_slice(&self.value);
        out
    }

    pub(super) fn decode(row_key: &[u8], bytes: Bytes) -> Result<Change> {
        let mut r = Reader::new(bytes);
        let [created, puts, lease, revision, index] = take_all(&mut r)?;
        let (key, value) = (r.bytes()?, r.take(r.remaining())?);
        let version =
            Version { at: Position::of_key(row_key)?, created, puts, lease, value_bytes: value.len() };
        let replaces = (revision > 0).then_some(Position { revision, index: index as u32 });
        Ok(Change { key, version, value, replaces })
    }

    pub(super) fn read(rows: &dyn Rows, at: Position) -> Result<Option<Change>> {
        let key = at.key();
        rows.get(&key)?.map(|bytes| Change::decode(&key, bytes)).transpose()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lease {
    /// In seconds.
    pub(super) ttl: i64,
    /// When it ends, by the lease clock.
    pub(super) deadline_ms: i64,
}

impl Lease {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        put_all(&mut out, [self.ttl, self.deadline_ms]);
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Lease> {
        take_all(&mut Reader::new(bytes)).map(|[ttl, deadline_ms]| Lease { ttl, deadline_ms })
    }

    pub(super) fn read(rows: &dyn Rows, id: i64) -> Result<Option<Lease>> {
        rows.get(&numbered(LEASE, id))?.map(Lease::decode).transpose()
    }
}

/// Work in several entries. Each goes on with the rows of a range, from its start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Unfinished {
    /// The keys of these newest versions are deleted.
    Delete(KeyRange),
    /// These attached keys are deleted, and then their lease.
    Revoke(KeyRange),
    /// These rows of keys and leases are removed, before a restore or after one that failed.
    Wipe(KeyRange),
}

/// The one row that describes the whole store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct State {
    /// The last revision that is whole. Rows of a higher one are seen by nobody.
    pub(super) revision: i64,
    /// Changes of the next revision that are written already.
    pub(super) changes: u32,
    /// Revisions below it cannot be read; -1 before the first compaction.
    pub(super) compacted: i64,
    /// The changes from this revision on are all there.
    pub(super) intact_from: i64,
    /// The next change whose predecessor is to be removed.
    pub(super) collected: Position,
    /// Counts the sequencers that have started.
    pub(super) term: i64,
    /// Of all versions, against the quota.
    pub(super) bytes: u64,
    pub(super) keys: i64,
    pub(super) leases: i64,
    /// The lease clock: the time for which sequencers were at work, in milliseconds.
    pub(super) clock_ms: i64,
    /// A time of that clock and the revision then, which automatic compaction waits to grow old.
    pub(super) checkpoint: (i64, i64),
    /// The attempt at a restore that is under way; 0: none.
    pub(super) restore: i64,
    /// The job whose restore has ended last; 0: none.
    pub(super) restored: i64,
    pub(super) unfinished: Option<Unfinished>,
}

impl Default for State {
    fn default() -> State {
        State {
            revision: 1,
            changes: 0,
            compacted: -1,
            intact_from: 0,
            collected: Position::default(),
            term: 1,
            bytes: 0,
            keys: 0,
            leases: 0,
            clock_ms: 0,
            checkpoint: (0, 0),
            restore: 0,
            restored: 0,
            unfinished: None,
        }
    }
}

impl State {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        put_all(&mut out, [self.revision, self.changes.into(), self.compacted, self.intact_from]);
        put_all(
            &mut out,
            [self.collected.revision, self.collected.index.into(), self.term, self.bytes as i64],
        );
        put_all(&mut out, [self.keys, self.leases, self.clock_ms, self.checkpoint.0, self.checkpoint.1]);
        let (kind, range) = match &self.unfinished {
            None => (0, None),
            Some(Unfinished::Delete(range)) => (1, Some(range)),
            Some(Unfinished::Revoke(range)) => (2, Some(range)),
            Some(Unfinished::Wipe(range)) => (3, Some(range)),
        };
        put_all(&mut out, [self.restore, self.restored, kind]);
        range.iter().flat_map(|range| [&range.start, &range.end]).for_each(|key| put_bytes(&mut out, key));
        out
    }

    pub(super) fn read(rows: &dyn Rows) -> Result<State> {
        let Some(bytes) = rows.get(&[STATE])? else { return Ok(State::default()) };
        let mut r = Reader::new(bytes);
        let [revision, changes, compacted, intact_from, collected, index, term, bytes] = take_all(&mut r)?;
        let [keys, leases, clock_ms, checked_ms, checked, restore, restored, kind] = take_all(&mut r)?;
        let mut range = || Ok::<_, DecodeError>(KeyRange { start: r.key()?, end: r.key()? });
        let unfinished = match kind {
            0 => None,
            1 => Some(Unfinished::Delete(range()?)),
            2 => Some(Unfinished::Revoke(range()?)),
            3 => Some(Unfinished::Wipe(range()?)),
            _ => return Err(DecodeError::Invalid("kind of unfinished work").into()),
        };
        r.finish()?;
        Ok(State {
            revision,
            changes: changes as u32,
            compacted,
            intact_from,
            collected: Position { revision: collected, index: index as u32 },
            term,
            bytes: bytes as u64,
            keys,
            leases,
            clock_ms,
            checkpoint: (checked_ms, checked),
            restore,
            restored,
            unfinished,
        })
    }

    /// Ends the revision that is being written, if it has changes.
    pub(super) fn end_revision(&mut self) {
        self.revision += i64::from(std::mem::take(&mut self.changes) > 0);
    }
}
