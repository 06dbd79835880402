//! A shard's part of the global log: the changes of some keys in an interval, read from their versions.
//!
//! Invariants
//!   GL1  A page is a read at the end of its interval: recorded and waited for at the leaseholder (R4), or closed at a replica
//!        (R6). So by T5 and T7 the interval is resolved: asked again, of any replica, it has the same changes.
//!   GL2  The index names every key with a version above its `since`. It is volatile and only saves the scan: it begins with the
//!        first request, and anew whenever the shard's epoch changes.
//!
//! It fails as reads do; `BelowThreshold` if the versions before the interval may be gone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use isochrone_base::{Key, KeyRange, ShardId, Timestamp, TxnId, bank, keyspace};
use isochrone_storage::mvcc::ChangeScan;
pub use isochrone_storage::mvcc::{Change, ChangeKind, Position};

use crate::api::{Error, ReadAs};
use crate::reads::read::{Step, storage};
use crate::reads::tscache::key_hash;
use crate::replica::command::LoggedPiece;
use crate::shard::Inner;
use crate::{LocalShards, Shard};

/// The indexes of a node together. Past it, a shard with more than [`INDEX_BYTES_MIN`] forgets its oldest keys.
const INDEXES_BYTES_MAX: usize = 32 << 20;
const INDEX_BYTES_MIN: usize = 64 << 10;
/// How long the index keeps a key, and lives without a request: two minutes.
const INDEX_KEEPS_US: u64 = 120_000_000;
/// An inbox that was last read longer ago is scanned: it holds less than the shard has changed since.
const INBOX_INDEXED_US: u64 = 1_000_000;
/// Keys of the index that are sorted for one page, which has no room for more.
const PAGE_KEYS: usize = 8_192;

/// Asks the shard of the first key for one page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeRequest {
    /// The keys: ascending, and not overlapping.
    pub spans: Vec<KeyRange>,
    /// The changes that are wanted.
    pub interval: Range<Position>,
    /// Versions of the very first key below this were in the page before.
    pub resume: Timestamp,
    /// See [`ChangeScan::only_deletions`]. From cluster version 3.
    pub only_deletions: bool,
}

impl ChangeRequest {
    /// The key that it is routed by.
    pub fn key(&self) -> &[u8] {
        self.spans.first().map_or(&[], |span| &span.start)
    }

    /// The parts of its spans in a range.
    pub fn spans_in(&self, range: &KeyRange) -> Vec<KeyRange> {
        self.spans.iter().map(|span| span.intersect(range)).filter(|span| !span.is_empty()).collect()
    }
}

/// About a megabyte of changes, by key; perhaps none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangePage {
    /// Who answers.
    pub shard: ShardId,
    /// The changes.
    pub changes: Vec<Change>,
    /// The first version that was not looked at; `None`: the key space ends.
    pub resume: Option<(Key, Timestamp)>,
}

/// The keys that were written lately, by commit timestamp (GL2).
pub(crate) struct ChangeIndex {
    keys: BTreeMap<Timestamp, Vec<Arc<[Key]>>>,
    since: Timestamp,
    epoch: u64,
    asked: Timestamp,
    bytes: usize,
    node_bytes: Arc<AtomicUsize>,
}

fn weight(keys: &Arc<[Key]>) -> usize {
    160 + keys.iter().map(|key| key.len() + 40).sum::<usize>()
}

impl ChangeIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Forgets what is old or too much. False: nobody uses it any more.
    pub(crate) fn trim(&mut self, now: Timestamp) -> bool {
        let old = now.minus_micros(INDEX_KEEPS_US);
        while let Some(first) = self.keys.first_entry()
            && (*first.key() < old
                || self.bytes > INDEX_BYTES_MIN && self.node_bytes.load(Relaxed) > INDEXES_BYTES_MAX)
        {
            self.since = self.since.max(*first.key());
            let bytes: usize = first.remove().iter().map(weight).sum();
            self.bytes -= bytes;
            self.node_bytes.fetch_sub(bytes, Relaxed);
        }
        self.asked >= old
    }
}

impl Drop for ChangeIndex {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Shard {
    /// GL2: after `repl.newest` was raised to `c`, and before the versions are visible.
    pub(crate) fn index_changes(&self, piece: &LoggedPiece, c: Timestamp) {
        if let Some(index) = &mut self.lock().changes {
            let keys = piece.writes.iter().map(|w| w.key.clone()).collect();
            index.bytes += weight(&keys);
            index.node_bytes.fetch_add(weight(&keys), Relaxed);
            index.keys.entry(c).or_default().push(keys);
            index.trim(c);
        }
    }

    /// The keys with versions in an interval; `None`: any may have some.
    fn changed_keys(&self, g: &mut Inner, interval: &Range<Position>) -> Option<Vec<Arc<[Key]>>> {
        g.changes.take_if(|index| index.epoch != g.repl.epoch);
        let index = g.changes.get_or_insert_with(|| ChangeIndex {
            keys: BTreeMap::new(),
            since: if bank::has("log-loses-changes-at-a-split") { Timestamp::MIN } else { g.repl.newest },
            epoch: g.repl.epoch,
            asked: Timestamp::MIN,
            bytes: 0,
            node_bytes: self.config.change_index_bytes.clone(),
        });
        index.asked = self.clock.latest();
        let keys = index.keys.range(interval.start.ts..=interval.end.ts);
        (interval.start.ts > index.since).then(|| keys.flat_map(|(_, keys)| keys).cloned().collect())
    }

    /// GL1. Only the leaseholder answers anything but `Done`.
    pub(crate) fn changes(&self, request: &ChangeRequest) -> Result<Step<ChangePage>, Error> {
        let interval = &request.interval;
        let (before, ts) = (interval.start.ts.prev(), interval.end.ts);
        let who = ReadAs::exactly(TxnId(0), ts);
        let mut g = self.lock();
        let range =
            g.repl.ranges.range_of(request.key()).ok_or_else(|| self.not_here(request.key()))?.clone();
        let spans = request.spans_in(&range);
        let Some(last) = spans.last() else {
            return Err(self.not_here(request.key()));
        };
        if interval.is_empty() || !spans.is_sorted_by(|a, b| !a.end.is_empty() && a.end <= b.start) {
            return Err(Error::Invalid("a request for changes is out of order".into()));
        }
        let hull = KeyRange::new(request.key(), last.end.clone());
        // A closed interval needs no lease, and asking for it does not keep the shard from becoming quiet.
        let served = g.following.served;
        let closed = self.may_follow(&mut g, who, &hull);
        g.following.served = served;
        if g.term == 0 || closed.is_ok() {
            closed?;
        } else {
            // The read limit is raised on demand only: renewed ahead, it would cost an idle shard three times the entries.
            let read_lately = g.read_lately;
            let allowed = self.may_read(&mut g, ts)?;
            g.read_lately = read_lately;
            if let Err(step) = allowed {
                return Ok(step.retype());
            }
            let waits = !bank::has("log-overlooks-prepares");
            if let Some((key, by)) = g.pending_write_in(&hull, who.txn, |s| s.p() <= ts && waits) {
                let (hash, by) = (key_hash(key), by.clone());
                return Ok(Step::Blocked(g.blocked_by(hash, Some(&by))));
            }
            if !bank::has("log-resolved-too-early") {
                g.cache.record_span(&hull, ts, who.txn);
            }
        }
        // Deletions are asked for of a few keys, which need no index.
        let is_inbox = keyspace::inbox_of(request.key()).is_some();
        let scans = request.only_deletions || is_inbox && before.plus_micros(INBOX_INDEXED_US) < ts;
        let indexed = if scans { None } else { self.changed_keys(&mut g, interval) };
        drop(g);

        let snapshot = self.view(before);
        // What is read must be of this replica, with these keys and their old versions.
        let check_replica = || {
            // The rows of an inbox are never superseded, so garbage collection takes none of them.
            self.followed(ReadAs { ts: if is_inbox { ts } else { before }, ..who })?;
            if self.ranges().contains_range(&range) { Ok(()) } else { Err(self.not_here(request.key())) }
        };
        check_replica()?;
        let mut scan = ChangeScan::new(&snapshot, interval, (request.key(), request.resume));
        scan.only_deletions = request.only_deletions;
        if let Some(indexed) = indexed {
            let wanted = |key: &&Key| {
                spans[..spans.partition_point(|s| s.start <= **key)].last().is_some_and(|s| s.contains(key))
            };
            let mut keys: Vec<&Key> = indexed.iter().flat_map(|keys| keys.iter()).filter(wanted).collect();
            let last = (keys.len() > PAGE_KEYS).then(|| *keys.select_nth_unstable(PAGE_KEYS).1);
            keys.truncate(PAGE_KEYS + 1);
            keys.sort();
            keys.dedup();
            keys.into_iter().try_for_each(|key| scan.key(key)).map_err(storage)?;
            scan.resume = scan.resume.or(last.map(|key| (KeyRange::point(key).end, Timestamp::MIN)));
        } else {
            spans.iter().try_for_each(|span| scan.range(span)).map_err(storage)?;
            // Dead spans may be newer than the snapshot (DD3).
            check_replica()?;
        }
        let next_shard = (!range.end.is_empty()).then_some((range.end, Timestamp::MIN));
        Ok(Step::Done(ChangePage {
            shard: self.id,
            changes: scan.changes,
            resume: scan.resume.or(next_shard),
        }))
    }
}

impl LocalShards {
    /// What this node's replica can answer without waiting.
    pub fn changes_here(&self, request: &ChangeRequest) -> Option<ChangePage> {
        match self.shards.of_key(request.key())?.changes(request) {
            Ok(Step::Done(page)) => Some(page),
            _ => None,
        }
    }
}
