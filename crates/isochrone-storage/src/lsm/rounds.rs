//! Lets several threads compact at once, in rounds (ADR 61).
//!
//! Threads choose their tables one after the other. Each that finds a merge calls the next thread, and later
//! queues up behind the others. A round closes when one of them changes a level, and the next round opens when
//! all have finished.
//!
//! Invariant TH9: compactions that run together were chosen on the same levels below level 0. The library
//! hides a merge's tables from later choices, but not the gaps between them. A table that arrived later could
//! be moved into such a gap; the level would then hold two runs, and only the first would be compacted.
//!
//! Whoever else makes the tree compact or drop tables must do so in [`Rounds::alone`]. The tree's own lock
//! would hold up a thread that is choosing, and the merges that wait for its choice.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::ThreadId;

use isochrone_base::bank;
use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Verdict};

const UNPOISONED: &str = "no panic while the round is looked at";

#[derive(Default)]
struct State {
    /// There may be something to compact.
    is_wanted: bool,
    /// Threads that are not merging. The first one chooses.
    queue: VecDeque<ThreadId>,
    members: usize,
    /// The last member has not chosen yet.
    is_choosing: bool,
    is_closed: bool,
    /// Threads that wait for a round of their own.
    loners: usize,
    is_stopped: bool,
    #[cfg(test)]
    most_merges: usize,
}

impl State {
    fn admits(&self) -> bool {
        let is_open = !self.is_closed || bank::has("round-stays-open");
        self.is_wanted && !self.is_choosing && is_open && self.loners == 0
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Rounds {
    state: Mutex<State>,
    /// Compaction threads wait here to join.
    work: Condvar,
    /// A member has chosen, or left.
    progress: Condvar,
}

/// A thread's part in a round, until it is dropped.
pub(super) struct Member<'a>(&'a Rounds);

impl Rounds {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        if state.admits() {
            self.work.notify_all();
        }
        self.progress.notify_all();
    }

    /// Lets a thread look for something to compact.
    pub(super) fn request(&self) {
        self.change(|state| state.is_wanted = true);
    }

    pub(super) fn stop(&self) {
        self.lock().is_stopped = true;
        self.work.notify_all();
    }

    /// Waits until this thread is to choose a compaction. `None`: the engine is closed.
    pub(super) fn join(&self) -> Option<Member<'_>> {
        let (mut state, me) = (self.lock(), std::thread::current().id());
        if !state.queue.contains(&me) {
            state.queue.push_back(me);
        }
        let is_called = |s: &State| s.admits() && s.queue.front() == Some(&me);
        state = self.work.wait_while(state, |s| !s.is_stopped && !is_called(s)).expect(UNPOISONED);
        if state.is_stopped {
            return None;
        }
        (state.is_wanted, state.is_choosing) = (false, true);
        state.members += 1;
        HAS_TO_CHOOSE.set(true);
        Some(Member(self))
    }

    /// Does something to the tree in a round of its own.
    pub(super) fn alone<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut state = self.lock();
        state.loners += 1;
        state = self.progress.wait_while(state, |s| s.members > 0).expect(UNPOISONED);
        (state.loners, state.members, state.is_closed) = (state.loners - 1, 1, true);
        drop(state);
        let _member = Member(self);
        work()
    }
}

thread_local! {
    /// Is this the thread that is choosing? The tree makes a filter on it when it has chosen a merge.
    static HAS_TO_CHOOSE: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

impl Member<'_> {
    /// It has changed the tree, so there may be more to do in the next round.
    pub(super) fn has_compacted(self) {
        self.0.change(|state| (state.is_closed, state.is_wanted) = (true, true));
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        self.0.change(|state| {
            state.is_choosing &= !HAS_TO_CHOOSE.take();
            state.members -= 1;
            state.is_closed &= state.members > 0;
        });
    }
}

/// Makes the filters of another factory tell the round when a merge is chosen, and when it is about to end.
pub(super) struct RoundFilters<F>(pub(super) F, pub(super) Arc<Rounds>);

impl<F: Factory> Factory for RoundFilters<F> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn make_filter(&self, context: &Context) -> Box<dyn CompactionFilter> {
        if HAS_TO_CHOOSE.take() {
            self.1.change(|state| {
                (state.is_choosing, state.is_wanted) = (false, true);
                state.queue.pop_front();
                #[cfg(test)]
                {
                    state.most_merges = state.most_merges.max(state.members);
                }
            });
        }
        Box::new(RoundFilter(self.0.make_filter(context), self.1.clone()))
    }
}

struct RoundFilter(Box<dyn CompactionFilter>, Arc<Rounds>);

impl CompactionFilter for RoundFilter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, context: &Context) -> lsm_tree::Result<Verdict> {
        self.0.filter_item(item, context)
    }

    /// The tree calls this without its locks, just before it puts the merged tables in place.
    fn finish(self: Box<Self>) {
        let RoundFilter(filter, rounds) = *self;
        filter.finish();
        let mut state = rounds.lock();
        state.is_closed = true;
        drop(rounds.progress.wait_while(state, |s| s.is_choosing).expect(UNPOISONED));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use isochrone_base::{Backpressure, KeyRange};
    use lsm_tree::AbstractTree;

    use super::*;
    use crate::lsm::L0_RUNS_MAX;
    use crate::{Engine, LsmConfig, LsmEngine, Reader, WriteBatch};

    struct Keep;

    impl CompactionFilter for Keep {
        fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
            Ok(Verdict::Keep)
        }
    }

    #[test]
    fn th9_a_merge_ends_behind_the_last_choice_and_nobody_joins_until_all_have_left() {
        bank::assert_finds("round-stays-open", end_a_merge_during_a_choice);
    }

    fn end_a_merge_during_a_choice() {
        let rounds = Arc::new(Rounds::default());
        rounds.request();
        let chooser = rounds.join().unwrap();
        std::thread::scope(|scope| {
            let merge = scope.spawn(|| {
                Box::new(RoundFilter(Box::new(Keep), rounds.clone())).finish();
                assert!(!rounds.lock().is_choosing);
            });
            while !rounds.lock().is_closed {
                std::thread::yield_now();
            }
            rounds.change(|state| (state.is_choosing, state.is_wanted) = (false, true));
            merge.join().unwrap();
        });
        assert!(!rounds.lock().admits());
        drop(chooser);
        assert!(rounds.lock().admits());
    }

    #[test]
    fn th10_backpressure_grows_during_a_long_merge_and_ends_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let engine = LsmEngine::open(dir.path(), LsmConfig::default()).unwrap();
        let add_run = |_| {
            let mut batch = WriteBatch::new();
            batch.put(*b"key", &b"value"[..]);
            engine.write(batch).and_then(|()| engine.flush()).unwrap();
            engine.backpressure()
        };
        let mut seen = engine.shared.rounds.alone(|| Vec::from_iter((1..L0_RUNS_MAX).map(add_run)));
        seen.dedup();
        assert_eq!(seen, [Backpressure::None, Backpressure::Delay, Backpressure::Stop]);
        engine.wait_for_compaction();
        assert_eq!(engine.backpressure(), Backpressure::None);
    }

    #[test]
    fn th9_levels_keep_one_run_while_several_threads_compact() {
        let dir = tempfile::tempdir().unwrap();
        let config = LsmConfig { table_bytes: 8 << 10, compaction_threads: 4, ..LsmConfig::default() };
        let engine = LsmEngine::open(dir.path(), config).unwrap();
        let (mut rows, mut state) = (BTreeMap::new(), 1u64);
        for flush in 0.. {
            let mut batch = WriteBatch::new();
            for _ in 0..500 {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let key = format!("{:05}", (state >> 33) % 20_000).into_bytes();
                if state >> 61 == 0 {
                    rows.remove(&key);
                    batch.delete(key);
                } else {
                    rows.insert(key.clone(), state.to_be_bytes().repeat(4));
                    batch.put(key, state.to_be_bytes().repeat(4));
                }
            }
            engine.write(batch).unwrap();
            engine.flush().unwrap();
            let version = engine.shared.tree.current_version();
            assert!(version.iter_levels().skip(1).all(|level| level.run_count() <= 1));
            let is_deep = version.iter_levels().skip(1).filter(|level| !level.is_empty()).count() >= 3;
            if flush >= 80 && is_deep && engine.shared.rounds.lock().most_merges > 1 {
                break;
            }
            assert!(flush < 1_000, "no two merges have run at once on three levels");
        }
        let stored = engine.scan(&KeyRange::all(), false).map(Result::unwrap);
        assert!(stored.map(|(key, value)| (key.to_vec(), value.to_vec())).eq(rows));
    }
}
