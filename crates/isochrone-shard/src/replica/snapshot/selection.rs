//! The sender's choice of the unversioned rows that a snapshot carries (ADR 123).
//!
//!     the shard's keys ─┬─ not written since the receiver's base ─────────────────▶ kept
//!                       └─ others, a span at a time ─┬─ same digest ──────────────▶ kept
//!                                                    ├─ different, or not there ──▶ sent
//!                                                    └─ beyond the allowance ─────▶ left
//!
//! A snapshot that leaves keys is *partial*. Raft takes it as any other, but its installation ends without a
//! replica, so the leader sends the next one, at a later index. Each holds the log, the engine's files and a
//! staged file only for its own time.
//!
//! Invariants
//!   IC3  A row is kept only if it equals the sender's, by the log (IC1) or by a digest.
//!   IC4  A partial snapshot gives no replica. The base that it leaves names only keys that are up to date.
//!   IC5  A copy ends beside any writers. What was written since a partial snapshot has an allowance of its
//!        own in the next one, and is not paced. That allowance doubles for as long as it is too small.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, LogIndex, RangeSet, ShardId, bank};
use isochrone_storage::mvcc::{self, Space};
use isochrone_storage::{Error, ScanIter, Snapshot};

use super::inventory::{Comparison, Encoded, Inventory, Question, Span, Stamp};
use super::written::WrittenKeys;
use super::{SnapshotError, damaged};
use crate::config::Config;

/// A snapshot compares up to so many times the bytes that it may send.
const READ_FACTOR: u64 = 4;
/// The first allowance for what was written since a partial snapshot, in times the usual one.
const FRESH_FACTOR: u64 = 16;

/// What a snapshot lacks of the shard's unversioned rows.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Omitted {
    /// The receiver's rows, as the sender was told of them.
    pub(super) stamp: Stamp,
    /// The receiver has these.
    pub(super) kept: RangeSet,
    /// A later snapshot deals with these.
    pub(super) left: RangeSet,
    /// For the receiver's next base.
    pub(super) overruns: u32,
}

impl Omitted {
    pub(super) fn keys(&self) -> RangeSet {
        self.kept.union(&self.left)
    }
}

impl Encoded for Omitted {
    fn put(&self, out: &mut Vec<u8>) {
        self.stamp.put(out);
        self.kept.encode(out);
        self.left.encode(out);
        put_u64(out, self.overruns.into());
    }

    fn take(r: &mut Reader) -> Result<Omitted, DecodeError> {
        let (stamp, kept, left) = (Stamp::take(r)?, RangeSet::decode(r)?, RangeSet::decode(r)?);
        Ok(Omitted { stamp, kept, left, overruns: r.u32()? })
    }
}

/// Keys with an allowance of their own.
struct Share {
    is_paced: bool,
    bytes_max: u64,
    to_compare: RangeSet,
    to_send: RangeSet,
    compared_bytes: u64,
    differing_bytes: u64,
    sent_bytes: u64,
}

impl Share {
    fn new(keys: &RangeSet, owned: &RangeSet, bytes_max: u64, is_paced: bool) -> Share {
        let (to_compare, to_send) = (keys.intersection(owned), keys.without(owned));
        Share {
            is_paced,
            bytes_max,
            to_compare,
            to_send,
            compared_bytes: 0,
            differing_bytes: 0,
            sent_bytes: 0,
        }
    }

    fn may_compare(&self) -> bool {
        self.differing_bytes < self.bytes_max && self.compared_bytes / READ_FACTOR < self.bytes_max
    }
}

/// What the next answer is to.
enum Asked {
    Nothing,
    Inventory,
    /// A span of the share in this place.
    Span(usize, Span),
    Everything,
}

/// See the module. It first asks its questions, and then gives its rows.
pub(super) struct Selection {
    shard: ShardId,
    index: LogIndex,
    ranges: RangeSet,
    snapshot: Arc<dyn Snapshot>,
    written: WrittenKeys,
    config: Arc<Config>,
    asked: Asked,
    shares: VecDeque<Share>,
    /// What was written since a partial snapshot.
    fresh: RangeSet,
    /// The rows that the first share has still to send.
    rows: Option<ScanIter>,
    omitted: Omitted,
}

impl Selection {
    /// `written` reaches at least to the snapshot's index.
    pub(super) fn new(
        (shard, index): (ShardId, LogIndex),
        ranges: RangeSet,
        snapshot: Arc<dyn Snapshot>,
        written: WrittenKeys,
        config: Arc<Config>,
    ) -> Selection {
        Selection {
            shard,
            index,
            ranges,
            snapshot,
            written,
            config,
            asked: Asked::Nothing,
            shares: VecDeque::new(),
            fresh: RangeSet::default(),
            rows: None,
            omitted: Omitted::default(),
        }
    }

    fn scan(&self, keys: &RangeSet) -> ScanIter {
        let (snapshot, ranges) = (self.snapshot.clone(), Vec::from_iter(keys.iter().cloned()));
        Box::new(
            ranges.into_iter().flat_map(move |keys| snapshot.scan(&Space::Unversioned.range(&keys), false)),
        )
    }

    /// Less than a span is not worth a question.
    fn is_small(&self) -> Result<bool, Error> {
        let mut bytes = 0;
        for row in self.scan(&self.ranges) {
            let (key, value) = row?;
            bytes += key.len() + value.len();
            if bytes >= self.config.snapshot_span_bytes {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Have all its questions been answered? Otherwise the snapshot is sent whole.
    pub(super) fn is_made(&self) -> bool {
        matches!(self.asked, Asked::Everything)
    }

    /// See [`super::ShardSnapshot::question`].
    pub(super) fn question(&mut self, answer: Option<Bytes>) -> Result<Option<Bytes>, SnapshotError> {
        match (std::mem::replace(&mut self.asked, Asked::Nothing), answer) {
            (Asked::Nothing, None) if self.is_small()? => return Ok(None),
            (Asked::Nothing, None) => {
                self.asked = Asked::Inventory;
                return Ok(Some(Question::Inventory(self.shard).encode()));
            }
            (Asked::Inventory, Some(answer)) => self.divide(Inventory::decode(answer)?),
            (Asked::Span(at, span), Some(answer)) => self.sort(at, &span, Comparison::decode(answer)?)?,
            _ => return damaged("an answer does not fit its question"),
        }
        let (seed, span_bytes) = (self.omitted.stamp.number, self.config.snapshot_span_bytes as u64);
        for (at, share) in self.shares.iter_mut().enumerate() {
            if !share.to_compare.is_empty() && share.may_compare() {
                let span = Span::read(&*self.snapshot, &share.to_compare, seed, span_bytes)?;
                self.asked = Asked::Span(at, span.clone());
                return Ok(Some(Question::Compare(span).encode()));
            }
            self.omitted.left = self.omitted.left.union(&std::mem::take(&mut share.to_compare));
        }
        self.asked = Asked::Everything;
        Ok(None)
    }

    /// Keeps what the log proves, and shares the other keys out.
    fn divide(&mut self, Inventory { stamp, owned, base }: Inventory) {
        self.omitted.stamp = stamp;
        if let Some(base) = base.filter(|base| base.index <= self.index)
            && let Some(written) = self.written.after(base.index, base.term)
        {
            self.omitted.kept = self.ranges.intersection(&owned).intersection(&base.keys).without(&written);
            if stamp.applied.is_none() && !bank::has("new-rows-use-up-the-allowance") {
                (self.fresh, self.omitted.overruns) = (written.intersection(&self.ranges), base.overruns);
            }
        }
        let bytes_max = self.config.snapshot_bytes_max.max(1);
        let mut doubled = 2u64.saturating_pow(self.omitted.overruns);
        if bank::has("allowance-never-grows") {
            doubled = 1;
        }
        let fresh_bytes_max = bytes_max.saturating_mul(FRESH_FACTOR).saturating_mul(doubled);
        let others = self.ranges.without(&self.omitted.kept).without(&self.fresh);
        self.shares.push_back(Share::new(&self.fresh, &owned, fresh_bytes_max, false));
        self.shares.push_back(Share::new(&others, &owned, bytes_max, true));
    }

    /// Keeps a span or sends it. The keys between it and the receiver's next row are sent without a question.
    fn sort(
        &mut self,
        at: usize,
        span: &Span,
        Comparison { is_equal, next }: Comparison,
    ) -> Result<(), Error> {
        let rest = self.shares[at].to_compare.without(&span.keys);
        let mut absent = rest.within(&KeyRange::new(Key::new(), next.unwrap_or_default()));
        if self.scan(&absent).next().transpose()?.is_none() {
            // They go with the next span, so that kept spans form one range.
            absent = RangeSet::default();
        }
        let share = &mut self.shares[at];
        share.compared_bytes += span.bytes;
        if is_equal {
            self.omitted.kept = self.omitted.kept.union(&span.keys);
        } else {
            share.differing_bytes += span.bytes;
            share.to_send = share.to_send.union(&span.keys);
        }
        (share.to_compare, share.to_send) = (rest.without(&absent), share.to_send.union(&absent));
        Ok(())
    }

    /// Do the rows that it gives now count against `snapshot_rate`?
    pub(super) fn is_paced(&self) -> bool {
        self.shares.front().is_none_or(|share| share.is_paced)
    }

    /// The next row to be sent.
    pub(super) fn next_row(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        while let Some(share) = self.shares.front() {
            if self.rows.is_none() {
                self.rows = Some(self.scan(&share.to_send));
            }
            if let Some((key, value)) = self.rows.as_mut().and_then(Iterator::next).transpose()? {
                let share = &mut self.shares[0];
                if share.sent_bytes < share.bytes_max {
                    share.sent_bytes += (key.len() + value.len()) as u64;
                    return Ok(Some((key, value)));
                }
                let rest = share.to_send.within(&KeyRange::from_key(mvcc::user_key(&key)));
                self.omitted.left = self.omitted.left.union(&rest);
            }
            self.rows = None;
            self.shares.pop_front();
        }
        Ok(None)
    }

    /// What it has not given, after its last row.
    pub(super) fn finish(self) -> Omitted {
        let has_overrun = self.omitted.left.overlaps_set(&self.fresh);
        let overruns = self.omitted.overruns.saturating_add(has_overrun.into());
        Omitted { overruns, ..self.omitted }
    }
}
