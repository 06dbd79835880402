//! The index that watchers share while they catch up: which keys have changed in which revisions (ET4).
//!
//! One task reads the history in segments, and keeps those that it read last. A watcher looks its keys up in
//! a segment, and reads only the revisions that concern it. Past revisions never change, so no segment goes
//! stale.
//!
//! How it fails: where a segment cannot be read, it says that everything may have changed. The watcher then
//! reads those revisions itself, and so finds out why.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, Mutex};

use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{KeyRange, bank};
use tokio::sync::{Notify, oneshot};

use crate::error::Result;
use crate::store::Changes;

/// Bytes of the segments that are kept; the one that was read first makes room.
const SEGMENTS_BYTES_MAX: usize = 32 << 20;
/// What a segment takes in memory beside its changes, about.
const SEGMENT_BYTES: usize = 256;
/// A watcher reads through so many changes of other keys, because another read would cost more.
const GAP_CHANGES_MAX: u32 = 32;
/// A run of at most so many changes is read without leaving the thread.
const SMALL_CHANGES_MAX: usize = 128;

struct Change {
    revision: i64,
    /// Its part of [`Index::keys`].
    key: Range<u32>,
}

#[derive(Default)]
struct Index {
    /// In the order of their revisions.
    changes: Vec<Change>,
    keys: Vec<u8>,
    /// The places in `changes`, in the order of their keys.
    by_key: Vec<u32>,
}

impl Index {
    fn of(page: &Changes) -> Index {
        let mut index = Index::default();
        index.changes.reserve_exact(page.events.len());
        index.keys.reserve_exact(page.events.iter().map(|event| event.key().len()).sum());
        for event in &page.events {
            let start = index.keys.len() as u32;
            index.keys.extend_from_slice(event.key());
            index.changes.push(Change { revision: event.revision(), key: start..index.keys.len() as u32 });
        }
        let mut by_key = Vec::from_iter(0..index.changes.len() as u32);
        by_key.sort_unstable_by_key(|place| index.key(*place));
        Index { by_key, ..index }
    }

    fn key(&self, place: u32) -> &[u8] {
        let Range { start, end } = self.changes[place as usize].key;
        &self.keys[start as usize..end as usize]
    }

    fn revision(&self, place: u32) -> i64 {
        self.changes[place as usize].revision
    }

    /// Joins changes, given by their places in ascending order, into runs of whole revisions.
    fn runs(&self, places: &[u32]) -> Vec<Run> {
        let is_near = |a: &u32, b: &u32| b - a <= GAP_CHANGES_MAX || self.revision(*a) == self.revision(*b);
        let up_to = |revision: i64| self.changes.partition_point(|change| change.revision <= revision);
        let run = |near: &[u32]| {
            let (from, upto) = (self.revision(near[0]), self.revision(near[near.len() - 1]));
            Run { from, upto, is_small: up_to(upto) - up_to(from - 1) <= SMALL_CHANGES_MAX }
        };
        places.chunk_by(is_near).map(run).collect()
    }
}

/// Revisions that a watcher has to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Run {
    pub(super) from: i64,
    pub(super) upto: i64,
    /// They have only a few changes.
    pub(super) is_small: bool,
}

/// What has changed in the revisions from `from` up to the one before `next`.
pub(super) struct Segment {
    from: i64,
    pub(super) next: i64,
    /// `None`: any key may have.
    index: Option<Index>,
}

impl Segment {
    fn unknown(revisions: &RangeInclusive<i64>) -> Arc<Segment> {
        Arc::new(Segment { from: *revisions.start(), next: revisions.end() + 1, index: None })
    }

    fn bytes(&self) -> usize {
        let of = |i: &Index| i.keys.len() + i.changes.len() * (size_of::<Change>() + size_of::<u32>());
        SEGMENT_BYTES + self.index.as_ref().map_or(0, of)
    }

    /// In ascending order, they hold all its changes of these keys in these revisions.
    pub(super) fn runs(&self, keys: &KeyRange, revisions: RangeInclusive<i64>) -> Vec<Run> {
        let Some(index) = &self.index else {
            let (from, upto) = revisions.into_inner();
            return vec![Run { from, upto: upto.min(self.next - 1), is_small: false }];
        };
        let first = index.by_key.partition_point(|place| index.key(*place) < &keys.start[..]);
        let first = first + usize::from(bank::has("index-misses-a-change"));
        let of_keys = index.by_key.iter().skip(first).take_while(|place| keys.contains(index.key(**place)));
        let mut places =
            Vec::from_iter(of_keys.copied().filter(|at| revisions.contains(&index.revision(*at))));
        places.sort_unstable();
        index.runs(&places)
    }
}

/// A stream that waits for the segment of the first of these revisions.
type Waiter = (RangeInclusive<i64>, oneshot::Sender<Arc<Segment>>);

struct Inner {
    /// By their first revisions. They do not overlap.
    segments: BTreeMap<i64, Arc<Segment>>,
    /// Those revisions, in the order in which the segments were read.
    order: VecDeque<i64>,
    memory: Account,
    /// At most one of each stream.
    waiting: VecDeque<Waiter>,
    /// A segment was asked for since the last call of [`History::forget_if_unused`].
    was_used: bool,
}

impl Inner {
    fn find(&self, revision: i64) -> Option<Arc<Segment>> {
        let (_, segment) = self.segments.range(..=revision).next_back()?;
        (revision < segment.next && !bank::has("watchers-scan-alone")).then(|| segment.clone())
    }

    fn keep(&mut self, segment: &Arc<Segment>) {
        while self.memory.held() + segment.bytes() > SEGMENTS_BYTES_MAX
            && let Some(first) = self.order.pop_front().and_then(|from| self.segments.remove(&from))
        {
            self.memory.shrink(first.bytes());
        }
        if self.memory.grow(segment.bytes()).is_ok() {
            self.segments.insert(segment.from, segment.clone());
            self.order.push_back(segment.from);
        }
    }

    /// The revisions to read for the first stream that still waits. They end before the next segment.
    fn next_read(&mut self) -> Option<RangeInclusive<i64>> {
        self.waiting.retain(|(_, reply)| !reply.is_closed());
        let (wanted, _) = self.waiting.front()?;
        let later = self.segments.range(wanted.start() + 1..).next();
        Some(*wanted.start()..=later.map_or(i64::MAX, |(from, _)| from - 1).min(*wanted.end()))
    }

    /// Gives a segment to all streams that wait for one of its revisions.
    fn hand_out(&mut self, segment: &Arc<Segment>) {
        for (wanted, reply) in std::mem::take(&mut self.waiting) {
            if (segment.from..segment.next).contains(wanted.start()) {
                let _stream_may_have_left = reply.send(segment.clone());
            } else {
                self.waiting.push_back((wanted, reply));
            }
        }
    }
}

/// See the module.
pub(super) struct History {
    inner: Mutex<Inner>,
    is_wanted: Notify,
}

impl History {
    pub(super) fn new(memory: Account) -> History {
        let (segments, order, waiting, was_used) = Default::default();
        let inner = Mutex::new(Inner { segments, order, memory, waiting, was_used });
        History { inner, is_wanted: Notify::new() }
    }

    /// The segment that holds the first of these revisions, all of which the store has reached.
    pub(super) async fn segment(&self, wanted: RangeInclusive<i64>) -> Arc<Segment> {
        let (reply, segment) = oneshot::channel();
        {
            let mut inner = lock(&self.inner);
            inner.was_used = true;
            if let Some(segment) = inner.find(*wanted.start()) {
                return segment;
            }
            inner.waiting.push_back((wanted.clone(), reply));
        }
        self.is_wanted.notify_one();
        segment.await.unwrap_or_else(|_| Segment::unknown(&wanted))
    }

    pub(super) fn waiting(&self) -> usize {
        lock(&self.inner).waiting.len()
    }

    /// Reads the segments that streams wait for. It never ends. `read` gives a page of the changes of all
    /// keys, or `None` to let each watcher read its own. No stream reads a segment itself, since all others
    /// would wait for a client that has stopped reading.
    pub(super) async fn run<F>(&self, read: impl Fn(RangeInclusive<i64>) -> F)
    where
        F: Future<Output = Result<Option<Changes>>>,
    {
        loop {
            let next_read = lock(&self.inner).next_read();
            let Some(revisions) = next_read else {
                self.is_wanted.notified().await;
                continue;
            };
            let from = *revisions.start();
            match read(revisions).await {
                Ok(Some(page)) if !page.is_compacted && page.next > from => {
                    let index = (!page.is_too_large).then(|| Index::of(&page));
                    let segment = Arc::new(Segment { from, next: page.next, index });
                    let mut inner = lock(&self.inner);
                    inner.keep(&segment);
                    inner.hand_out(&segment);
                }
                // The revision is compacted, or the replica here lacks it still.
                Ok(Some(_)) => lock(&self.inner).waiting.retain(|(wanted, _)| *wanted.start() != from),
                Ok(None) | Err(_) => lock(&self.inner).waiting.clear(),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Frees the segments.
    pub(super) fn forget(&self) {
        let mut inner = lock(&self.inner);
        inner.segments.clear();
        inner.order.clear();
        inner.memory.shrink(usize::MAX);
    }

    /// The same, unless one was asked for since the last call.
    pub(super) fn forget_if_unused(&self) {
        let was_used = std::mem::take(&mut lock(&self.inner).was_used);
        if !was_used {
            self.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use isochrone_base::memory::Budget;

    use super::*;
    use crate::error::Error;
    use crate::messages::{Event, KeyValue};

    const LAST: i64 = 3_000;

    /// Each revision changes two of 500 keys.
    fn keys_of(revision: i64) -> [Vec<u8>; 2] {
        [7, 131].map(|factor| format!("{:03}", revision * factor % 500).into_bytes())
    }

    fn page(revisions: RangeInclusive<i64>) -> Changes {
        let (from, next) = (*revisions.start(), (revisions.start() + 400).min(revisions.end() + 1));
        let event = |key: Vec<u8>, mod_revision| Event {
            kv: Some(KeyValue { key: key.into(), mod_revision, ..KeyValue::default() }),
            ..Event::default()
        };
        let events = (from..next).flat_map(|at| keys_of(at).map(|key| event(key, at))).collect();
        Changes { events, next, ..Changes::default() }
    }

    fn beside<T>(
        history: &History,
        read: impl Fn(RangeInclusive<i64>) -> Result<Option<Changes>>,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            tokio::select! {
                done = work => done,
                () = history.run(|revisions| std::future::ready(read(revisions))) => unreachable!(),
            }
        })
    }

    /// The revisions that a watcher reads to catch up. They must hold all its changes, in order.
    async fn catch_up(history: &History, keys: KeyRange, from: i64) -> usize {
        let (mut next, mut read) = (from, Vec::new());
        while next <= LAST {
            let segment = history.segment(next..=LAST).await;
            read.extend(segment.runs(&keys, next..=LAST).into_iter().flat_map(|run| run.from..=run.upto));
            next = segment.next;
        }
        assert!(read.is_sorted_by(|a, b| a < b) && read.iter().all(|at| (from..=LAST).contains(at)));
        let mut changed = (from..=LAST).filter(|at| keys_of(*at).iter().any(|key| keys.contains(key)));
        assert_eq!(changed.find(|at| read.binary_search(at).is_err()), None, "{keys:?} from {from}");
        read.len()
    }

    #[test]
    fn et2_runs_hold_every_change_of_a_watchers_keys() {
        bank::assert_finds("index-misses-a-change", || {
            let history = History::new(Budget::unlimited().account());
            let ranges = [KeyRange::point(b"007"), KeyRange::prefix(b"12"), KeyRange::new(&b"490"[..], [])];
            for keys in ranges.into_iter().chain([KeyRange::all(), KeyRange::point(b"none")]) {
                for from in [LAST, 1_700, 1, 401] {
                    beside(
                        &history,
                        |revisions| Ok(Some(page(revisions))),
                        catch_up(&history, keys.clone(), from),
                    );
                }
            }
        });
    }

    #[test]
    fn et4_watchers_that_resume_share_one_scan() {
        bank::assert_finds("watchers-scan-alone", || {
            let (history, scanned) = (History::new(Budget::unlimited().account()), Cell::new(0));
            let read = |revisions| {
                let page = page(revisions);
                scanned.set(scanned.get() + page.events.len() as i64);
                Ok(Some(page))
            };
            // Those of one wave wait together. A later wave begins at an earlier revision.
            for wave in (0..4).rev() {
                let key = |n: i64| KeyRange::point(format!("{n:03}").as_bytes());
                let watchers = (0..10).map(|n| catch_up(&history, key(wave * 10 + n), 1 + wave * 90 + n));
                let revisions_read = beside(&history, read, join_all(watchers));
                assert!(revisions_read.iter().all(|count| *count < 120), "{revisions_read:?}");
            }
            assert_eq!(scanned.get(), 2 * LAST);
        });
    }

    #[test]
    fn a_watcher_reads_for_itself_what_is_not_indexed() {
        let answers = [
            (Err(Error::TIMEOUT), 9),
            (Ok(None), 9),
            (Ok(Some(Changes { next: 7, is_compacted: true, ..Changes::default() })), 9),
            (Ok(Some(Changes { next: 5, ..Changes::default() })), 9),
            (Ok(Some(Changes { next: 6, is_too_large: true, ..Changes::default() })), 5),
        ];
        for (answer, upto) in answers {
            let history = History::new(Budget::unlimited().account());
            let segment = beside(&history, |_| answer.clone(), history.segment(5..=9));
            assert_eq!(segment.runs(&KeyRange::point(b"k"), 5..=9), [Run { from: 5, upto, is_small: false }]);
        }
    }

    #[test]
    fn segments_are_bounded_and_freed_when_unused() {
        let history = History::new(Budget::unlimited().account());
        let held = || lock(&history.inner).memory.held();
        let long_keys = |revisions: RangeInclusive<i64>| {
            let (key, mod_revision) = (vec![0; 1 << 20].into(), *revisions.start());
            let event =
                Event { kv: Some(KeyValue { key, mod_revision, ..Default::default() }), ..Event::default() };
            Ok(Some(Changes { events: vec![event], next: mod_revision + 1, ..Changes::default() }))
        };
        for from in 1..50 {
            beside(&history, long_keys, history.segment(from..=LAST));
        }
        history.forget_if_unused();
        assert!((SEGMENTS_BYTES_MAX / 2..=SEGMENTS_BYTES_MAX).contains(&held()), "{}", held());
        history.forget_if_unused();
        assert_eq!(held(), 0);
    }
}
