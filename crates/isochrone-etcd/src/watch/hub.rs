//! One reader of the store's changes for all watchers of a node. It keeps the newest ones in memory, and marks the
//! watchers that they concern.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_sequencer::Consistency;
use tokio::sync::Notify;

use super::history::History;
use crate::error::Result;
use crate::messages::Event;
use crate::store::{Changes, ChangesRequest, PAGE_BYTES, Store};

/// So many streams must wait for the past before a node without a replica indexes it.
const SHARED_REMOTELY_FROM: usize = 16;
/// Bytes of changes that are kept in memory, and of one revision among them.
const RECENT_BYTES_MAX: usize = 8 << 20;
/// After so long without news, the leader is asked whether there are none.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);
/// After so long without news or an answer, the node counts as cut off.
const CUT_OFF_AFTER: Duration = Duration::from_secs(4);
/// Pause after the changes could not be read.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The index of the history is freed when it has not been used for between one and two of these.
const HISTORY_KEPT: Duration = Duration::from_secs(30);
/// A revision with more bytes of changes is not indexed.
const INDEXED_BYTES_MAX: usize = 2 * PAGE_BYTES;

/// A stream's number, and a watcher's id in it.
pub(super) type WatcherId = (u64, i64);

/// The changes of the revisions from `from` up to the one before `next`.
pub(super) struct Page {
    pub(super) from: i64,
    pub(super) next: i64,
    pub(super) events: Vec<Event>,
    bytes: usize,
}

#[derive(Default)]
struct Stream {
    /// The watchers that may have something to send, each with the first revision that may concern it.
    marks: BTreeMap<i64, i64>,
    wake: Arc<Notify>,
}

impl Stream {
    fn mark(&mut self, id: i64, from: i64) {
        if self.marks.is_empty() {
            self.wake.notify_one();
        }
        self.marks.entry(id).and_modify(|known| *known = from.min(*known)).or_insert(from);
    }
}

struct Inner {
    /// Every watcher without a mark has had all its events up to here. It means nothing without watchers.
    revision: i64,
    /// They end at `revision`, without gaps.
    recent: VecDeque<Arc<Page>>,
    memory: Account,
    streams: BTreeMap<u64, Stream>,
    on_keys: BTreeMap<Key, BTreeSet<WatcherId>>,
    on_ranges: BTreeMap<WatcherId, KeyRange>,
    /// Streams that wait for the next revision, whatever it changes.
    awaiting: BTreeSet<u64>,
}

impl Inner {
    fn is_watched(&self) -> bool {
        !(self.on_keys.is_empty() && self.on_ranges.is_empty())
    }

    fn forget_recent(&mut self) {
        self.recent.clear();
        self.memory.shrink(usize::MAX);
    }

    /// Takes in the changes behind `revision`.
    fn advance(&mut self, changes: Changes) {
        let Inner { streams, on_keys, on_ranges, .. } = self;
        let from = std::mem::replace(&mut self.revision, changes.next - 1) + 1;
        let mut mark = |(stream, id): &WatcherId, from| streams.get_mut(stream).map(|s| s.mark(*id, from));
        if changes.is_compacted || changes.is_too_large {
            // Each finds out from the rows what that means to it.
            on_keys.values().flatten().chain(on_ranges.keys()).for_each(|watcher| _ = mark(watcher, from));
            self.forget_recent();
        } else {
            let mut marked = BTreeSet::new();
            for event in &changes.events {
                let watchers = on_keys.get(event.key()).filter(|_| marked.insert(event.key()));
                watchers.into_iter().flatten().for_each(|watcher| _ = mark(watcher, event.revision()));
            }
            for (watcher, keys) in on_ranges.iter() {
                let first = changes.events.iter().find(|event| keys.contains(event.key()));
                first.map(|event| mark(watcher, event.revision()));
            }
            let bytes = size_of::<Page>()
                + changes.events.iter().map(|e| e.bytes() + size_of::<Event>()).sum::<usize>();
            self.keep(Page { from, next: changes.next, events: changes.events, bytes });
        }
        for stream in std::mem::take(&mut self.awaiting) {
            self.streams.get(&stream).inspect(|stream| stream.wake.notify_one());
        }
    }

    fn keep(&mut self, page: Page) {
        while self.memory.held() + page.bytes > RECENT_BYTES_MAX
            && let Some(oldest) = self.recent.pop_front()
        {
            self.memory.shrink(oldest.bytes);
        }
        match self.memory.grow(page.bytes) {
            Ok(()) => self.recent.push_back(Arc::new(page)),
            Err(_) => self.forget_recent(),
        }
    }
}

/// What a stream has to look at.
pub(super) struct Marked {
    pub(super) marks: BTreeMap<i64, i64>,
    pub(super) revision: i64,
    /// The recent pages from the first mark on.
    pub(super) pages: Vec<Arc<Page>>,
}

/// See the module.
pub struct Watches {
    pub(super) store: Arc<Store>,
    pub(super) history: History,
    inner: Mutex<Inner>,
    next_stream: AtomicU64,
    is_watched: Notify,
    /// When the node last knew that it misses nothing, by the monotonic clock.
    heard_ns: AtomicU64,
}

impl Watches {
    /// For the watchers of one node. They get events while [`Watches::run`] runs.
    pub fn new(store: Arc<Store>) -> Arc<Watches> {
        let (recent, streams, on_keys, on_ranges, awaiting) = Default::default();
        let memory = store.env.memory.account();
        let inner = Mutex::new(Inner { revision: 0, recent, memory, streams, on_keys, on_ranges, awaiting });
        Arc::new(Watches {
            history: History::new(store.env.memory.account()),
            store,
            inner,
            next_stream: 0.into(),
            is_watched: Notify::new(),
            heard_ns: 0.into(),
        })
    }

    fn silence(&self) -> Duration {
        Duration::from_nanos(
            self.store.env.clock.monotonic_ns().saturating_sub(self.heard_ns.load(Ordering::Relaxed)),
        )
    }

    fn hear(&self) {
        self.heard_ns.store(self.store.env.clock.monotonic_ns(), Ordering::Relaxed);
    }

    /// May its watchers be missing events, because no leader can be reached?
    pub fn is_cut_off(&self) -> bool {
        self.silence() >= CUT_OFF_AFTER && lock(&self.inner).is_watched()
    }

    /// Reads the store's changes while anybody watches. It never ends.
    pub async fn run(&self) {
        tokio::join!(self.follow(), self.history.run(|revisions| self.past_changes(revisions)));
    }

    /// `None`: they are not worth an index.
    async fn past_changes(&self, revisions: RangeInclusive<i64>) -> Result<Option<Changes>> {
        // The leader filters for a few watchers at less cost than it sends all changes here.
        if !self.store.has_replica() && self.history.waiting() < SHARED_REMOTELY_FROM {
            return Ok(None);
        }
        let (from, upto) = revisions.into_inner();
        let (range_end, revision_bytes_max) = (Bytes::from_static(&[0]), INDEXED_BYTES_MAX as u64);
        let request = ChangesRequest { range_end, from, upto, revision_bytes_max, ..Default::default() };
        Ok(Some(self.store.changes(request, Consistency::Local).await?.1))
    }

    /// Takes in each new revision.
    async fn follow(&self) {
        let mut forget_at_ns = 0;
        // The head of the rows that were read last, and whether they had nothing more.
        let (mut head, mut is_level) = (0, false);
        loop {
            let Some(from) = Some(lock(&self.inner)).filter(|i| i.is_watched()).map(|i| i.revision + 1)
            else {
                self.history.forget();
                self.is_watched.notified().await;
                is_level = false;
                continue;
            };
            let now_ns = self.store.env.clock.monotonic_ns();
            if now_ns >= forget_at_ns {
                self.history.forget_if_unused();
                forget_at_ns = now_ns + HISTORY_KEPT.as_nanos() as u64;
            }
            let consistency = match is_level {
                _ if self.silence() >= CONFIRM_AFTER => Consistency::Linearizable,
                true => Consistency::After(head),
                false => Consistency::Local,
            };
            let request = ChangesRequest {
                range_end: Bytes::from_static(&[0]),
                from,
                prev_kv: true,
                revision_bytes_max: RECENT_BYTES_MAX as u64,
                is_small: is_level,
                ..ChangesRequest::default()
            };
            let Ok((read, mut changes)) = self.store.changes(request, consistency).await else {
                self.store.env.timer.sleep(RETRY_PAUSE).await;
                continue;
            };
            if read > head || consistency == Consistency::Linearizable {
                self.hear();
            }
            (head, is_level) =
                (head.max(read), changes.next > changes.header.take().unwrap_or_default().revision);
            {
                let mut inner = lock(&self.inner);
                if inner.revision + 1 != from {
                    is_level = false; // all watchers have left meanwhile, and others have come
                } else if changes.next > from && inner.is_watched() {
                    inner.advance(changes);
                }
            }
            // The streams that were woken send before more is read.
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn open_stream(&self) -> (u64, Arc<Notify>) {
        let number = self.next_stream.fetch_add(1, Ordering::Relaxed);
        (number, lock(&self.inner).streams.entry(number).or_default().wake.clone())
    }

    pub(super) fn close_stream(&self, number: u64) {
        let mut inner = lock(&self.inner);
        inner.streams.remove(&number);
        inner.awaiting.remove(&number);
    }

    /// Adds a watcher that wants the revisions from `from` on. The store is known to have reached `revision`.
    pub(super) fn add(&self, watcher: WatcherId, keys: &KeyRange, from: i64, revision: i64) {
        let mut inner = lock(&self.inner);
        if !inner.is_watched() {
            inner.revision = revision;
            inner.forget_recent();
            self.hear();
            self.is_watched.notify_one();
        }
        match keys.is_point() {
            true => drop(inner.on_keys.entry(keys.start.clone()).or_default().insert(watcher)),
            false => drop(inner.on_ranges.insert(watcher, keys.clone())),
        }
        if from <= inner.revision {
            inner.streams.entry(watcher.0).or_default().mark(watcher.1, from);
        }
    }

    pub(super) fn remove(&self, watcher: WatcherId, keys: &KeyRange) {
        let mut inner = lock(&self.inner);
        inner.on_ranges.remove(&watcher);
        if inner.on_keys.get_mut(&keys.start).is_some_and(|all| all.remove(&watcher) && all.is_empty()) {
            inner.on_keys.remove(&keys.start);
        }
        inner.streams.get_mut(&watcher.0).map(|stream| stream.marks.remove(&watcher.1));
        if !inner.is_watched() {
            inner.forget_recent();
        }
    }

    /// Takes a stream's marks. It is woken by the next revision if that is not beyond `awaited`.
    pub(super) fn take_marks(&self, stream: u64, awaited: Option<i64>) -> Marked {
        let mut inner = lock(&self.inner);
        let marks = inner.streams.get_mut(&stream).map(|s| std::mem::take(&mut s.marks)).unwrap_or_default();
        if awaited > Some(inner.revision) {
            inner.awaiting.insert(stream);
        }
        let first = marks.values().min().map_or(i64::MAX, |first| *first);
        let pages = inner.recent.range(inner.recent.partition_point(|page| page.next <= first)..);
        Marked { pages: pages.cloned().collect(), marks, revision: inner.revision }
    }

    /// Gives back the marks of watchers that have not had all their events.
    pub(super) fn mark_again(&self, stream: u64, marks: Vec<(i64, i64)>) {
        if let Some(stream) = lock(&self.inner).streams.get_mut(&stream) {
            marks.into_iter().for_each(|(id, from)| stream.mark(id, from));
        }
    }
}
