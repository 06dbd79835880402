//! The scheduler. Sessions share the processors in time slices, so that no statement keeps others waiting.
//!
//!     a statement is polled ─► has its session computed for long, lately?
//!                               no:  it runs
//!                               yes: it waits for one of a few [`permits`], and then runs until it waits for
//!                                    something else, or until its time slice is over
//!
//! A monitor thread samples every [`TICK`] which sessions compute. A poll that it finds again at the next tick is due
//! ([`Interrupt::set_due`]): the executor returns from it at the next batch of rows. Code that cannot return (inside a function
//! call) calls [`Interrupt::check`], which waits in [`Scheduler::yield_slice`] and gives the runtime another thread meanwhile.
//!
//! Invariants
//!   TU1  At most as many sessions that have computed for long run at once as there are permits.
//!   TU2  A runtime with more threads than permits has a free one within some ticks, whatever its sessions compute, and that
//!        thread watches sockets and timers.
//!   TU5  Finding a session out takes two ticks, which add up when many begin at once. So while several that have just begun
//!        wait for permits, work that may be long queues before it runs ([`SchedulerEntry::before_long_work`]).
//!   TU6  A short statement is not taken for a long one because the kernel keeps its thread waiting, or because ticks meet it by
//!        chance. On a full machine such mistakes would feed each other: they quicken the ticks and start threads.
//!   MEM5 When the process is well above its memory limit and still grows, the long statements that run are ended (53200).
//!        This bounds what no account counts.
//!
//! Failure: what neither returns nor checks keeps its thread and its permit until it is done. Before [`Processors::share`]
//! there is no monitor (embedded databases, the simulator), and statements return after so many rows.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::thread::Thread;
use std::time::Duration;

use isochrone_base::memory::{Budget, SMALL_BYTES};
use isochrone_env::Env;
use isochrone_env::os::ThreadClock;
use isochrone_types::{Error, Interrupt, Scheduler, SqlState};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::admission::{self, Admission, Ticket};
use crate::permits::{Permit, Permits};
use crate::{Activity, Wait};

/// The monitor's period while long statements run; about the length of a time slice.
pub const TICK: Duration = Duration::from_micros(500);
/// Its period while only short ones do.
const SLOW_TICK: Duration = Duration::from_millis(4);
/// Its period while nothing runs. The next statement wakes it.
const IDLE_TICK: Duration = Duration::from_millis(500);
/// After so many slow ticks without a statement the node is idle.
const IDLE_TICKS: u32 = 250;
/// A session that was found computing so often needs a permit. Halved with every statement.
const LIGHT_TICKS: u32 = 2;
/// Chance may find a short statement in so many of its polls: it is parsed, runs, gets a lock, and has committed.
const CHANCE_POLLS: u32 = 4;
/// A poll that is found again counts if its thread has had so many nanoseconds of a processor meanwhile.
const COMPUTED_NS: u64 = TICK.as_nanos() as u64 / 2;
/// More than this is not held against a session when its next statement begins.
const SPENT_TICKS_MAX: u32 = 32;
/// The node is busy while short statements are polled once a tick for each processor, on average over so many ticks.
const LOAD_TICKS: u64 = 64;
/// MEM5 spares work that has used up fewer time slices.
const LONG_SLICES: u32 = 4;
/// MEM5 acts one part in so many above the limit, so that accounts are refused first.
const OVERRUN_PART: usize = 16;

/// The processors of a node. See the module.
#[derive(Default)]
pub struct Processors {
    shared: OnceLock<Shared>,
    entries: Mutex<Vec<(Weak<SchedulerEntry>, Seen)>>,
    idle: AtomicBool,
}

/// What the monitor remembers of a session.
#[derive(Default)]
struct Seen {
    polls: u64,
    /// The processor time of its thread when it was last found computing.
    used_ns: Option<u64>,
}

/// What one tick finds.
#[derive(Default)]
struct Sample {
    /// The sessions that compute for long right now.
    long: Vec<Arc<SchedulerEntry>>,
    /// How many others run, and how often the others were polled since the last tick.
    short: usize,
    short_polls: u64,
    /// A poll has kept its thread since then, whether it computes or not.
    thread_held: bool,
}

struct Shared {
    count: usize,
    admission: Admission,
    permits: Arc<Permits>,
    memory: Arc<Budget>,
    monitor: Thread,
    runtime: Option<Handle>,
}

impl Processors {
    /// From now on `count` sessions that compute for long run at once. Sessions must run on `runtime`, which must have more
    /// threads than that. An error when the monitor thread cannot be started.
    ///
    /// # Panics
    /// When called twice.
    pub fn share(
        self: &Arc<Self>,
        count: usize,
        runtime: Handle,
        memory: Arc<Budget>,
    ) -> std::io::Result<()> {
        let (this, count, watched) = (Arc::downgrade(self), count.max(1), runtime.clone());
        let thread = std::thread::Builder::new()
            .name("scheduler".into())
            .spawn(move || monitor(&this, count, &watched))?;
        let shared = Shared {
            count,
            admission: Admission::new(count),
            permits: Permits::new(count),
            memory,
            monitor: thread.thread().clone(),
            runtime: Some(runtime),
        };
        assert!(self.shared.set(shared).is_ok(), "processors are shared once");
        Ok(())
    }

    /// For tests of admission: one processor and no monitor, so a full lane stays full.
    pub fn share_without_monitor(&self) {
        let (admission, permits, memory) = (Admission::new(1), Permits::new(1), Budget::unlimited());
        assert!(
            self.shared
                .set(Shared {
                    count: 1,
                    admission,
                    permits,
                    memory,
                    monitor: std::thread::current(),
                    runtime: None
                })
                .is_ok()
        );
    }

    /// How many there are; 1 before [`Processors::share`].
    pub fn count(&self) -> usize {
        self.shared.get().map_or(1, |shared| shared.count)
    }

    /// The runtime of the sessions; before [`Processors::share`], that of the caller.
    pub fn runtime(&self) -> Handle {
        self.shared.get().and_then(|shared| shared.runtime.clone()).unwrap_or_else(Handle::current)
    }

    /// Runs a part of a long statement in time slices (TU1, TU4). The part has an activity of its own.
    pub async fn run_part<F: Future>(self: &Arc<Self>, activity: &Arc<Activity>, work: F) -> F::Output {
        let entry = SchedulerEntry::new(self, activity);
        entry.spent.store(SPENT_TICKS_MAX, Ordering::Relaxed);
        activity.watch(entry.run(pin!(work))).await
    }

    fn entries(&self) -> MutexGuard<'_, Vec<(Weak<SchedulerEntry>, Seen)>> {
        self.entries.lock().expect("no panic while the lock is held")
    }

    fn sample(&self) -> Sample {
        let mut sample = Sample::default();
        self.entries().retain_mut(|(entry, seen)| {
            let Some(entry) = entry.upgrade() else { return false };
            let polls = entry.polls.load(Ordering::Acquire);
            let (running, since) = (polls % 2 == 1, polls - std::mem::replace(&mut seen.polls, polls));
            if running {
                sample.thread_held |= since == 0;
                entry.found_running(since == 0, seen);
            }
            if entry.spent() < LIGHT_TICKS {
                sample.short += usize::from(running);
                sample.short_polls += since.div_ceil(2);
            } else if running {
                sample.long.push(entry);
            }
            true
        });
        sample
    }
}

fn monitor(processors: &Weak<Processors>, count: usize, runtime: &Handle) {
    let (mut period, mut idle_ticks, mut load, mut overrun_min) = (SLOW_TICK, 0u32, 0, 0);
    loop {
        std::thread::park_timeout(period);
        let Some(processors) = processors.upgrade() else { return };
        let Some(shared) = processors.shared.get() else { continue };
        let Sample { long, short, short_polls, thread_held } = processors.sample();
        load = load + short_polls * LOAD_TICKS - load / LOAD_TICKS;
        let queued = shared.permits.tick(load >= count as u64 * LOAD_TICKS * LOAD_TICKS);
        // Long statements give way to short ones (TU4).
        shared.admission.cheap.tick(period, count.saturating_sub(short));
        shared.admission.costly.tick(period, count.saturating_sub(short + shared.permits.demand()));
        let computing = queued || !long.is_empty();
        if computing || thread_held {
            // TU2: the thread that computes may have been the one that watched sockets and timers. Any other one that is
            // woken takes that over.
            drop(runtime.spawn(async {}));
        }
        if !long.is_empty() {
            // MEM5.
            match shared.memory.overrun().filter(|o| o.asked > o.limit / OVERRUN_PART) {
                Some(overrun) if overrun.asked > overrun_min + SMALL_BYTES => {
                    let guilty =
                        long.iter().filter(|entry| entry.slices.load(Ordering::Relaxed) >= LONG_SLICES);
                    guilty.for_each(|entry| entry.activity.cancel().out_of_memory(overrun));
                    overrun_min = overrun.asked;
                }
                other => overrun_min = overrun_min.min(other.map_or(0, |o| o.asked)),
            }
        }
        idle_ticks =
            if computing || thread_held || short_polls > 0 { 0 } else { idle_ticks.saturating_add(1) };
        period = match idle_ticks {
            _ if computing => TICK,
            0..IDLE_TICKS => SLOW_TICK,
            // One more sample after the flag is set finds whoever began without seeing it.
            _ if !processors.idle.swap(true, Ordering::Relaxed) => SLOW_TICK,
            _ => IDLE_TICK,
        };
    }
}

/// What the scheduler knows of one session.
pub struct SchedulerEntry {
    processors: Arc<Processors>,
    interrupt: Interrupt,
    activity: Arc<Activity>,
    /// Counted up when it begins to compute and when it stops: odd while it does.
    polls: AtomicU64,
    /// Ticks at which it was found computing, lately.
    spent: AtomicU32,
    /// Polls of its present work in which it was found (TU6).
    found: AtomicU32,
    /// Of the thread that polled it last.
    thread: Mutex<Option<ThreadClock>>,
    /// Time slices that its present work has used up.
    slices: AtomicU32,
    permit: Mutex<Option<Permit>>,
}

impl SchedulerEntry {
    /// For a new session.
    pub fn new(processors: &Arc<Processors>, activity: &Arc<Activity>) -> Arc<SchedulerEntry> {
        let entry = Arc::new(SchedulerEntry {
            processors: processors.clone(),
            interrupt: activity.cancel().interrupt(),
            activity: activity.clone(),
            polls: AtomicU64::new(0),
            spent: AtomicU32::new(0),
            found: AtomicU32::new(0),
            thread: Mutex::default(),
            slices: AtomicU32::new(0),
            permit: Mutex::default(),
        });
        let weak: Weak<SchedulerEntry> = Arc::downgrade(&entry);
        entry.interrupt.set_scheduler(weak);
        // The monitor also removes the entries of sessions that are gone.
        if processors.shared.get().is_some() {
            processors.entries().push((Arc::downgrade(&entry), Seen::default()));
        }
        entry
    }

    /// Runs a piece of the session's work, with time slices for others (TU1). It comes pinned: by value, its kilobytes would be copied
    /// for each statement.
    pub async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        let mut waiting = None;
        self.slices.store(0, Ordering::Relaxed);
        self.found.store(0, Ordering::Relaxed);
        if self.spent() > 0 {
            self.spent.store(self.spent().min(SPENT_TICKS_MAX) / 2, Ordering::Relaxed);
            // A script or pipeline of short statements never waits by itself.
            tokio::task::yield_now().await;
        }
        poll_fn(|cx| {
            if waiting.is_none() {
                waiting = self.queue().map(|request| Box::pin(self.wait_for_permit(request)));
            }
            if let Some(slice) = &mut waiting {
                std::task::ready!(slice.as_mut().poll(cx));
                waiting = None;
            }
            self.compute(|| work.as_mut().poll(cx))
        })
        .await
    }

    /// Runs work that cannot wait. If it takes long, it gets its time slices in [`Interrupt::check`]. Calls do not nest.
    pub fn compute<R>(&self, work: impl FnOnce() -> R) -> R {
        let Some(shared) = self.processors.shared.get() else { return work() };
        *self.thread.lock().expect("no panic while the lock is held") = ThreadClock::current();
        self.polls.fetch_add(1, Ordering::Release);
        let idle = &self.processors.idle;
        if idle.load(Ordering::Relaxed) && idle.swap(false, Ordering::Relaxed) {
            shared.monitor.unpark();
        }
        let _running = Running(self, shared);
        work()
    }

    /// TU5; to be called inside [`SchedulerEntry::run`].
    pub async fn before_long_work(&self) {
        self.found.store(CHANCE_POLLS, Ordering::Relaxed);
        if self.spent() < LIGHT_TICKS && self.processors.shared.get().is_some_and(|s| s.permits.is_crowded())
        {
            self.spent.store(LIGHT_TICKS, Ordering::Relaxed);
            tokio::task::yield_now().await;
        }
    }

    /// A tick finds it in a poll; `again`: in the same one as the last tick. Counts that, unless TU6 speaks against it.
    fn found_running(&self, again: bool, seen: &mut Seen) {
        let thread = *self.thread.lock().expect("no panic while the lock is held");
        let used_ns = thread.and_then(ThreadClock::used_ns);
        if again && used_ns.zip(seen.used_ns).is_some_and(|(now, before)| now < before + COMPUTED_NS) {
            return;
        }
        seen.used_ns = used_ns;
        let by_chance = !again && self.found.fetch_add(1, Ordering::Relaxed) < CHANCE_POLLS;
        let spent = self.spent().saturating_add(1);
        if !(by_chance && spent == LIGHT_TICKS) {
            self.spent.store(spent, Ordering::Relaxed);
        }
        if again && !self.interrupt.is_due() {
            self.slices.fetch_add(1, Ordering::Relaxed);
            self.interrupt.set_due(true);
        }
    }

    fn spent(&self) -> u32 {
        self.spent.load(Ordering::Relaxed)
    }

    fn hold(&self, permit: Option<Permit>) {
        *self.permit.lock().expect("no panic while the lock is held") = permit;
    }

    /// Takes a permit if one is needed and free. `Some`: it has to be waited for.
    fn queue(&self) -> Option<oneshot::Receiver<Permit>> {
        if self.spent() < LIGHT_TICKS || self.interrupt.is_asked() {
            return None;
        }
        let mut request = self.processors.shared.get()?.permits.request(self.spent());
        let Ok(permit) = request.try_recv() else { return Some(request) };
        self.hold(Some(permit));
        None
    }

    /// Waits for a permit. What is broken off does not need one: it ends.
    async fn wait_for_permit(&self, request: oneshot::Receiver<Permit>) {
        let _wait = self.activity.waits_for(Wait::Processor);
        tokio::select! {
            biased;
            () = self.activity.cancel().asked() => {}
            permit = request => self.hold(permit.ok()),
        }
    }
}

impl Scheduler for SchedulerEntry {
    fn yield_slice(&self) {
        // The monitor may have marked a poll that has ended since.
        if self.polls.load(Ordering::Relaxed).is_multiple_of(2) {
            return;
        }
        self.hold(None);
        let Some(request) = self.queue() else {
            // The task that this thread woke last, such as the statement's timer, lies in a slot that no other thread
            // steals from. A newer one pushes it out.
            return drop(tokio::spawn(async {}));
        };
        self.polls.fetch_add(1, Ordering::Relaxed);
        self.activity.blocked(|| {
            tokio::task::block_in_place(|| Handle::current().block_on(self.wait_for_permit(request)))
        });
        self.polls.fetch_add(1, Ordering::Relaxed);
    }
}

/// A session's state in [`admission`].
#[derive(Default)]
pub struct Admitted {
    ticket: Option<Ticket>,
    cost_us: u64,
    /// The session's time on a processor when its last transaction began.
    ran_ns: u64,
}

impl Admitted {
    /// A transaction is about to begin. False: [`Admitted::wait`] has to follow.
    pub fn at_once(&mut self, entry: &SchedulerEntry) -> bool {
        let Some(shared) = entry.processors.shared.get().filter(|_| self.ticket.is_none()) else {
            return true;
        };
        let ran_ns = entry.activity.ran_ns();
        self.cost_us = admission::next_cost(
            self.cost_us,
            (ran_ns - std::mem::replace(&mut self.ran_ns, ran_ns)) / 1_000,
        );
        self.ticket = shared.admission.lane(self.cost_us).try_admit(self.cost_us);
        self.ticket.is_some()
    }

    /// 53000 when it is refused (AD3).
    pub async fn wait(
        &mut self,
        entry: &SchedulerEntry,
        env: &Env,
        timeout: Option<Duration>,
    ) -> Result<(), Error> {
        let Some(shared) = entry.processors.shared.get() else { return Ok(()) };
        let _wait = entry.activity.waits_for(Wait::Admission);
        if let Some(admitted) =
            shared.admission.lane(self.cost_us).queue(self.cost_us, env.clock.monotonic_ns(), timeout)
        {
            self.ticket = tokio::select! {
                biased;
                ticket = admitted => ticket.ok(),
                () = env.timer.sleep(timeout.unwrap_or_default()), if timeout.is_some() => None,
            };
        }
        if self.ticket.is_some() {
            return Ok(());
        }
        // A refusal does not make the session cheaper.
        self.ran_ns = self.ran_ns.saturating_sub(self.cost_us * 1_000);
        Err(Error::new(
            SqlState::INSUFFICIENT_RESOURCES,
            "this node is overloaded: the transaction was not admitted",
        )
        .with_hint("Try again later or at another node, or raise admission_timeout."))
    }

    /// The transaction is over.
    pub fn end(&mut self) {
        self.ticket = None;
    }
}

/// Ends [`SchedulerEntry::compute`], after a panic as well.
struct Running<'a>(&'a SchedulerEntry, &'a Shared);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.polls.fetch_add(1, Ordering::Relaxed);
        self.0.interrupt.set_due(false);
        self.0.hold(None);
        self.1.memory.settle();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CancelHandle;

    fn lone_entry() -> (Arc<Processors>, Arc<SchedulerEntry>) {
        let (processors, clock) =
            (Arc::<Processors>::default(), Arc::new(isochrone_env::os::OsClock::new(0)));
        processors.share_without_monitor();
        let entry = SchedulerEntry::new(
            &processors,
            &Activity::new(1, "root", "isochrone", clock, Arc::default(), Budget::unlimited()),
        );
        (processors, entry)
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn tu6_a_poll_is_long_by_its_processor_time() {
        let (processors, entry) = lone_entry();
        let thread = ThreadClock::current().unwrap();
        let used_ns = || thread.used_ns().unwrap();
        // The ticks come from the poll's own thread, which an interrupt may cost some time.
        let is_tested = |_| {
            entry.compute(|| {
                entry.spent.store(0, Ordering::Relaxed);
                let began_ns = used_ns();
                let [.., last] = [(); 4].map(|()| {
                    std::thread::park_timeout(TICK); // time passes, and the thread does not run
                    processors.sample()
                });
                if used_ns() >= began_ns + COMPUTED_NS {
                    return false;
                }
                assert!(last.thread_held && last.long.is_empty() && !entry.interrupt.is_due());
                while used_ns() < began_ns + 2 * COMPUTED_NS {}
                assert!(processors.sample().long.len() == 1 && entry.interrupt.is_due());
                true
            })
        };
        assert!((0..100).any(is_tested));
    }

    #[tokio::test]
    async fn tu6_a_few_polls_may_be_found_by_chance() {
        for (may_be_long, polls) in [(false, CHANCE_POLLS + 1), (true, LIGHT_TICKS)] {
            let (processors, entry) = lone_entry();
            if may_be_long {
                entry.before_long_work().await;
            }
            assert_eq!(
                (1..100).find(|_| entry.compute(|| !processors.sample().long.is_empty())),
                Some(polls)
            );
        }
    }

    /// Far more sessions than threads compute without ever returning to the runtime.
    #[test]
    fn others_have_a_thread_whatever_is_computed() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build().unwrap();
        let processors = Arc::<Processors>::default();
        processors.share(1, runtime.handle().clone(), Budget::unlimited()).unwrap();
        let sessions: Vec<_> = (0..12).map(|_| Arc::<CancelHandle>::default()).collect();
        let steps: Arc<Vec<AtomicU64>> = Arc::new(sessions.iter().map(|_| AtomicU64::new(0)).collect());
        let work = sessions.iter().enumerate().map(|(i, cancel)| {
            let clock = Arc::new(isochrone_env::os::OsClock::new(0));
            let activity = Activity::new(1, "root", "isochrone", clock, cancel.clone(), Budget::unlimited());
            let (entry, interrupt, steps) =
                (SchedulerEntry::new(&processors, &activity), cancel.interrupt(), steps.clone());
            runtime.spawn(async move {
                let compute = async {
                    while interrupt.check().is_ok() {
                        steps[i].fetch_add(1, Ordering::Relaxed);
                    }
                };
                entry.run(std::pin::pin!(compute)).await;
            })
        });
        let work: Vec<_> = work.collect();
        runtime.block_on(async {
            let answer = async {
                // Every one gets its time slices, and all the while a neighbour is answered.
                while steps.iter().any(|n| n.load(Ordering::Relaxed) < 1_000) {
                    tokio::spawn(tokio::time::sleep(Duration::from_millis(1))).await.unwrap();
                }
                sessions.iter().for_each(|cancel| cancel.cancel());
                for done in work {
                    done.await.unwrap();
                }
            };
            tokio::time::timeout(Duration::from_secs(60), answer).await.expect("somebody is kept waiting");
        });
        assert!(!processors.shared.get().unwrap().permits.tick(false), "every permit is back");
    }
}
