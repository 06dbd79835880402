//! The threads that drive a tree, and the calls that wait for it.
//!
//! One thread is enough for flushes, because a memtable is written by one thread at a time too, and that costs more
//! for each row. A panic in a step poisons the tree, so that no writer waits for ever.

mod ingest;

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;

use isochrone_base::{Backpressure, bank};

use crate::signal::Signal;
use crate::{Batch, Config, Error, Parts, Result, Snapshot, TICK, Tree};

/// Without threads, a call that waits lets at most so many ticks pass in which there is nothing to do.
const EMPTY_TICKS_MAX: u32 = 10_000;

/// A [`Tree`] with its threads. Dropping it abandons the running jobs and flushes nothing: the log has the rows.
pub struct Lsm {
    tree: Arc<Tree>,
    /// It is notified once, when the threads are to end.
    stop: Arc<Signal>,
    threads: Vec<JoinHandle<()>>,
}

impl Lsm {
    /// Makes an empty tree. The directory must not hold one that has ever been written to.
    pub fn create(parts: Parts, config: Config) -> Result<Lsm> {
        Lsm::start(Tree::open(parts, config, true)?)
    }

    /// Opens a tree in the state of its last flush. The files of interrupted jobs are removed.
    pub fn open(parts: Parts, config: Config) -> Result<Lsm> {
        Lsm::start(Tree::open(parts, config, false)?)
    }

    fn start(tree: Tree) -> Result<Lsm> {
        let compaction_threads = tree.files.config.compaction_threads;
        let mut lsm = Lsm { tree: Arc::new(tree), stop: Arc::default(), threads: Vec::new() };
        if compaction_threads > 0 {
            lsm.spawn("storage-flush", |tree, stop| {
                take_step(tree, Tree::step_flush, &tree.flush_work, stop)
            })?;
            lsm.spawn("storage-timer", |tree, stop| {
                stop.wait_at_most(0, TICK);
                tree.tick();
            })?;
        }
        for number in 0..compaction_threads {
            let step = |tree: &Tree, stop: &Signal| {
                take_step(tree, Tree::step_compaction, &tree.compaction_work, stop)
            };
            lsm.spawn(&format!("compact-{number}"), step)?;
        }
        Ok(lsm)
    }

    /// Starts a thread that repeats something until the stop.
    fn spawn(&mut self, name: &str, body: fn(&Tree, &Signal)) -> Result<()> {
        let (tree, stop, bug) = (self.tree.clone(), self.stop.clone(), bank::injected());
        let failure = Error::io("work on the storage")(std::io::Error::other(format!("{name} panicked")));
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            bank::inject(bug);
            let repeated = AssertUnwindSafe(|| {
                while stop.count() == 0 {
                    body(&tree, &stop);
                }
            });
            if catch_unwind(repeated).is_err() {
                tree.poison::<()>(failure);
            }
        });
        self.threads.push(thread.map_err(Error::io("start a thread"))?);
        Ok(())
    }

    /// Repeats an attempt after each progress of the tree, until it has a result.
    fn wait<T>(&self, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        let mut empty_ticks = 0;
        loop {
            let seen = self.progress.count();
            if let Some(result) = attempt()? {
                return Ok(result);
            } else if !self.threads.is_empty() {
                self.progress.wait(seen);
            } else if !self.step_flush() && !self.step_compaction() && seen == self.progress.count() {
                empty_ticks += 1;
                assert!(empty_ticks < EMPTY_TICKS_MAX, "a call waits for a tree that has nothing to do");
                self.tick();
            }
        }
    }

    fn wait_until(&self, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
        self.wait(|| Ok(holds()?.then_some(())))
    }

    /// The latest published state, fixed.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.tree)
    }

    /// Makes all writes of a batch visible at once. It waits while flushes or compactions are too far behind.
    /// After an error nothing was written.
    pub fn write(&self, mut batch: Batch) -> Result<()> {
        batch.check()?;
        if batch.is_empty() || self.try_write(&mut batch, false)? {
            return Ok(());
        }
        self.wait_until(|| self.try_write(&mut batch, true))
    }

    /// Waits until everything that was written before the call is durable.
    pub fn flush(&self) -> Result<()> {
        let wanted = self.request_flush()?;
        self.wait_until(|| if self.flushed() >= wanted { Ok(true) } else { self.check().map(|()| false) })
    }

    /// Paces a bulk writer that has a thread of its own. A delay ends early when a job does. Without threads, a
    /// step takes its place.
    pub fn wait_for_compaction(&self) {
        let _never_fails = self.wait_until(|| Ok(self.own_backpressure() != Backpressure::Stop));
        let seen = self.progress.count();
        match self.own_backpressure() {
            Backpressure::Delay(_) if self.threads.is_empty() => _ = self.step_compaction(),
            Backpressure::Delay(delay) => self.progress.wait_at_most(seen, delay),
            Backpressure::None | Backpressure::Stop => {}
        }
    }

    /// Frees the space that an idle tree frees in time, and waits for that. It serves tests and tools.
    pub fn settle(&self) -> Result<()> {
        self.wait_until(|| self.tree.settle())
    }

    /// Merges all tables into the last level, and waits for that. It serves tests and tools.
    pub fn compact(&self) -> Result<()> {
        self.request_full_compaction();
        self.wait_until(|| self.is_quiet())
    }
}

/// Takes a step, or waits until there may be one.
fn take_step(tree: &Tree, step: fn(&Tree) -> bool, work: &Signal, stop: &Signal) {
    let seen = work.count();
    if !step(tree) && stop.count() == 0 {
        work.wait(seen);
    }
}

impl Deref for Lsm {
    type Target = Tree;

    #[inline]
    fn deref(&self) -> &Tree {
        &self.tree
    }
}

impl Drop for Lsm {
    fn drop(&mut self) {
        [&*self.stop, &self.tree.flush_work, &self.tree.compaction_work].into_iter().for_each(Signal::notify);
        for thread in self.threads.drain(..) {
            let _panics_have_poisoned_the_tree = thread.join();
        }
    }
}
