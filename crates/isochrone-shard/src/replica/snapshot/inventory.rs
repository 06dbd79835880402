//! What a node tells the sender of a snapshot about the unversioned rows that it has, and the form of the
//! questions. The keys here are those of the shard, without the byte of the space.
//!
//! Invariant IC2: a snapshot keeps rows only if they have not changed since the sender was told of them. The
//! applied index shows changes by entries. A *stamp* shows all others: it ends with each installation, with a
//! removal, and with the process.

use std::collections::BTreeMap;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange, LogIndex, RangeSet, ShardId, Term, bank};
use isochrone_storage::Snapshot;
use isochrone_storage::mvcc::{self, Space};
use xxhash_rust::xxh3::Xxh3;

use super::{SnapshotError, VERSION, decode_mark};
use crate::replica::record::{APPLIED, BASE, INSTALLING, Replicated, SHARD};
use crate::shards::Shards;

/// A form that begins with [`VERSION`].
pub(crate) trait Encoded: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(r: &mut Reader) -> Result<Self, DecodeError>;

    fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        self.put(&mut out);
        out.into()
    }

    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        if r.u8()? != VERSION {
            return Err(DecodeError::Invalid("version of a message about a snapshot"));
        }
        let value = Self::take(&mut r)?;
        r.finish()?;
        Ok(value)
    }
}

fn take_flag(r: &mut Reader) -> Result<bool, DecodeError> {
    match r.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid("flag")),
    }
}

/// Keys whose rows are known to be those of the shard after one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Base {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) keys: RangeSet,
    /// Snapshots in a row that could not carry all that was written since the one before (IC5).
    pub(super) overruns: u32,
}

impl Encoded for Base {
    fn put(&self, out: &mut Vec<u8>) {
        [self.index, self.term, self.overruns.into()].into_iter().for_each(|n| put_u64(out, n));
        self.keys.encode(out);
    }

    fn take(r: &mut Reader) -> Result<Base, DecodeError> {
        Ok(Base { index: r.u64()?, term: r.u64()?, overruns: r.u32()?, keys: RangeSet::decode(r)? })
    }
}

/// One state of a node's rows (IC2).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Stamp {
    pub(super) number: u64,
    /// `None`: the node has no complete replica.
    pub(super) applied: Option<LogIndex>,
}

impl Encoded for Stamp {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.number);
        out.push(u8::from(self.applied.is_some()));
        self.applied.into_iter().for_each(|applied| put_u64(out, applied));
    }

    fn take(r: &mut Reader) -> Result<Stamp, DecodeError> {
        Ok(Stamp { number: r.u64()?, applied: take_flag(r)?.then(|| r.u64()).transpose()? })
    }
}

/// The answer to [`Question::Inventory`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Inventory {
    pub(super) stamp: Stamp,
    /// The keys of its replica, or of its unfinished installation. Rows outside them are not the shard's.
    pub(super) owned: RangeSet,
    pub(super) base: Option<Base>,
}

impl Encoded for Inventory {
    fn put(&self, out: &mut Vec<u8>) {
        self.stamp.put(out);
        self.owned.encode(out);
        out.push(u8::from(self.base.is_some()));
        self.base.iter().for_each(|base| base.put(out));
    }

    fn take(r: &mut Reader) -> Result<Inventory, DecodeError> {
        let (stamp, owned) = (Stamp::take(r)?, RangeSet::decode(r)?);
        Ok(Inventory { stamp, owned, base: take_flag(r)?.then(|| Base::take(r)).transpose()? })
    }
}

/// Some keys, and the sender's rows there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    pub(super) keys: RangeSet,
    seed: u64,
    pub(super) bytes: u64,
    digest: [u64; 2],
}

impl Span {
    /// The beginning of these keys, up to the row with which it has `bytes_min`. Blocks.
    pub(super) fn read(
        rows: &dyn Snapshot,
        keys: &RangeSet,
        seed: u64,
        bytes_min: u64,
    ) -> Result<Span, isochrone_storage::Error> {
        let (mut hash, mut bytes, mut end) = (Xxh3::with_seed(seed), 0, Key::new());
        for row in keys.iter().flat_map(|range| rows.scan(&Space::Unversioned.range(range), false)) {
            let (key, value) = row?;
            hash.update(&(key.len() as u64).to_be_bytes());
            hash.update(&(value.len() as u64).to_be_bytes());
            hash.update(&key);
            if !bank::has("digest-omits-values") {
                hash.update(&value);
            }
            bytes += (key.len() + value.len()) as u64;
            if bytes >= bytes_min {
                end = KeyRange::point(mvcc::user_key(&key)).end;
                break;
            }
        }
        metrics::counter!("isochrone_snapshot_compared_bytes_total").increment(bytes);
        let (keys, digest) = (keys.within(&KeyRange::new(Key::new(), end)), hash.digest128());
        Ok(Span { keys, seed, bytes, digest: [(digest >> 64) as u64, digest as u64] })
    }
}

/// What the sender of a snapshot asks before it sends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Question {
    Inventory(ShardId),
    Compare(Span),
}

impl Encoded for Question {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(matches!(self, Question::Compare(_))));
        match self {
            Question::Inventory(shard) => put_u64(out, shard.0),
            Question::Compare(Span { keys, seed, bytes, digest }) => {
                keys.encode(out);
                [*seed, *bytes, digest[0], digest[1]].into_iter().for_each(|n| put_u64(out, n));
            }
        }
    }

    fn take(r: &mut Reader) -> Result<Question, DecodeError> {
        if !take_flag(r)? {
            return Ok(Question::Inventory(ShardId(r.u64()?)));
        }
        let (keys, seed, bytes) = (RangeSet::decode(r)?, r.u64()?, r.u64()?);
        Ok(Question::Compare(Span { keys, seed, bytes, digest: [r.u64()?, r.u64()?] }))
    }
}

/// The shard of a sender's first question. `None` for its later ones.
pub fn shard_of_first_question(question: &Bytes) -> Option<ShardId> {
    match Question::decode(question.clone()) {
        Ok(Question::Inventory(shard)) => Some(shard),
        _ => None,
    }
}

/// The answer to [`Question::Compare`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Comparison {
    pub(super) is_equal: bool,
    /// The node's first key behind the span. Nothing before it is worth comparing.
    pub(super) next: Option<Key>,
}

impl Encoded for Comparison {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend([u8::from(self.is_equal), u8::from(self.next.is_some())]);
        self.next.iter().for_each(|key| put_bytes(out, key));
    }

    fn take(r: &mut Reader) -> Result<Comparison, DecodeError> {
        Ok(Comparison { is_equal: take_flag(r)?, next: take_flag(r)?.then(|| r.key()).transpose()? })
    }
}

/// The numbers of the stamps that have not ended, at most one for each shard that has keys here.
#[derive(Default)]
pub(crate) struct Stamps {
    issued: u64,
    current: BTreeMap<ShardId, u64>,
}

impl Shards {
    /// Answers a question of [`super::ShardSnapshot::question`]. A node that knows of damage passes
    /// `is_sound` as false, and then has each row of its replica compared. Blocks.
    ///
    /// # Errors
    /// `Damaged`: it is no question. `Storage`: the shard's state cannot be read.
    pub fn answer_sender(&self, question: Bytes, is_sound: bool) -> Result<Bytes, SnapshotError> {
        Ok(match Question::decode(question)? {
            Question::Inventory(shard) => self.inventory(shard, is_sound)?.encode(),
            Question::Compare(span) => self.compare(&span).encode(),
        })
    }

    fn inventory(&self, shard: ShardId, is_sound: bool) -> Result<Inventory, SnapshotError> {
        // IC2: before the rows are looked at.
        let number = {
            let Stamps { issued, current } = &mut *lock(&self.stamps);
            *issued += 1;
            *current.entry(shard).or_insert(self.config.incarnation.wrapping_add(*issued))
        };
        let rows = self.engine.snapshot();
        let state = |name| rows.get(&mvcc::state_key(shard, name));
        let (applied, owned, base) = match (state(SHARD)?, state(APPLIED)?, state(INSTALLING)?) {
            (Some(descriptor), Some(applied), _) => {
                let repl = Replicated::decode(shard, descriptor, applied)?;
                let (index, term, keys) = (repl.applied, repl.applied_term, repl.ranges.clone());
                let is_trusted = is_sound || bank::has("damaged-replica-is-trusted");
                (Some(index), repl.ranges, is_trusted.then_some(Base { index, term, keys, overruns: 0 }))
            }
            (_, _, Some(mark)) => {
                let base = state(BASE)?.filter(|_| !bank::has("copy-begins-again"));
                (None, decode_mark(mark)?, base.map(Base::decode).transpose()?)
            }
            _ => {
                self.end_stamp(shard);
                return Ok(Inventory::default());
            }
        };
        Ok(Inventory { stamp: Stamp { number, applied }, owned, base })
    }

    /// It reads at most one row more than the span has. Rows that cannot be read count as different.
    fn compare(&self, span: &Span) -> Comparison {
        let (rows, end) = (self.engine.snapshot(), span.keys.hull().end);
        let own = Span::read(&*rows, &span.keys, span.seed, span.bytes.saturating_add(1));
        let behind = Space::Unversioned.range(&KeyRange::from_key(end.clone()));
        let next = (!end.is_empty()).then(|| rows.scan(&behind, false).next()).flatten();
        Comparison {
            is_equal: own.is_ok_and(|own| own == *span),
            next: next.map(|row| row.map_or(end, |(key, _)| mvcc::user_key(&key).to_vec())),
        }
    }

    /// IC2: are the rows still those of this stamp? `applied` is that of the present replica.
    pub(super) fn is_unchanged(&self, shard: ShardId, stamp: Stamp, applied: Option<LogIndex>) -> bool {
        (lock(&self.stamps).current.get(&shard) == Some(&stamp.number) || bank::has("ended-stamp-counts"))
            && (stamp.applied == applied || bank::has("stamp-ignores-entries"))
    }

    /// IC2: the shard's rows may have changed in another way than by its entries.
    pub(super) fn end_stamp(&self, shard: ShardId) {
        lock(&self.stamps).current.remove(&shard);
    }
}
