//! Virtual time of one life of a node, and the runtime that it drives.
//!
//! Time moves in whole milliseconds, and only between steps. Sleeps are rounded up to those; sleeps that end
//! together end in the order in which they were first polled. A step in which no sleep ends and nothing has
//! arrived costs two loads: most are such.
//!
//! The runtime has no time driver, so a use of `tokio::time` in a simulated node panics (SIM7).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use isochrone_env::Timer;

thread_local! {
    /// The time of the node that runs.
    static CURRENT: RefCell<Option<Time>> = const { RefCell::new(None) };
}

/// Since a life began, without what its machine slept. Cloning shares it.
#[derive(Clone, Default)]
pub(crate) struct Time(Arc<Shared>);

#[derive(Default)]
struct Shared {
    now_ms: AtomicU64,
    /// No sleep ends before this.
    next_ms: AtomicU64,
    sleeps: Mutex<Sleeps>,
}

#[derive(Default)]
struct Sleeps {
    /// By end and number.
    waiting: BTreeMap<(u64, u64), Waker>,
    count: u64,
}

impl Time {
    pub(crate) fn now(&self) -> Duration {
        Duration::from_millis(self.0.now_ms.load(Relaxed))
    }

    /// Moves on to a moment. Sleeps that have ended by then are woken when the tasks run next.
    pub(crate) fn set(&self, now: Duration) {
        self.0.now_ms.fetch_max(now.as_millis() as u64, Relaxed);
    }

    fn sleeps(&self) -> MutexGuard<'_, Sleeps> {
        self.0.sleeps.lock().expect("one thread")
    }

    fn until(&self, end: Duration) -> Sleep {
        let end_ms = u64::try_from(end.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Sleep { time: self.clone(), end_ms, number: None }
    }

    fn after(&self, duration: Duration) -> Sleep {
        self.until(self.now().saturating_add(duration))
    }

    fn wake_ended(&self) {
        let now_ms = self.0.now_ms.load(Relaxed);
        while self.0.next_ms.load(Relaxed) <= now_ms {
            let mut sleeps = self.sleeps();
            match sleeps.waiting.first_entry() {
                Some(first) if first.key().0 <= now_ms => {
                    let waker = first.remove();
                    drop(sleeps);
                    waker.wake();
                }
                first => self.0.next_ms.store(first.map_or(u64::MAX, |first| first.key().0), Relaxed),
            }
        }
    }
}

impl Timer for Time {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.after(duration))
    }
}

/// Ends at a moment of a node's time.
pub(crate) struct Sleep {
    time: Time,
    end_ms: u64,
    /// Once it has waited.
    number: Option<u64>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        if this.end_ms <= this.time.0.now_ms.load(Relaxed) {
            // A loop of empty sleeps lets other tasks run.
            ready!(tokio::task::coop::poll_proceed(cx)).made_progress();
            return Poll::Ready(());
        }
        let sleeps = &mut *this.time.sleeps();
        sleeps.count += 1;
        let place = (this.end_ms, *this.number.get_or_insert(sleeps.count));
        sleeps
            .waiting
            .entry(place)
            .and_modify(|w| w.clone_from(cx.waker()))
            .or_insert_with(|| cx.waker().clone());
        this.time.0.next_ms.fetch_min(this.end_ms, Relaxed);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        // The waker is dropped after the lock is released: it may be the last hold on a task.
        let _waker = self.number.and_then(|number| self.time.sleeps().waiting.remove(&(self.end_ms, number)));
    }
}

/// A sleep in the time of the node whose task calls this.
pub(crate) fn sleep(duration: Duration) -> Sleep {
    CURRENT.with_borrow(|time| time.as_ref().expect("a node's task calls this").after(duration))
}

/// Who waits until no task can go on.
type Driver = Arc<Mutex<Option<Waker>>>;

/// The tasks of a life. Dropping it ends them.
pub(crate) struct Tasks {
    pub(crate) runtime: tokio::runtime::Runtime,
    pub(crate) time: Time,
    metrics: tokio::runtime::RuntimeMetrics,
    driver: Driver,
}

impl Tasks {
    pub(crate) fn new() -> std::io::Result<Tasks> {
        let driver = Driver::default();
        let waiting = driver.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .on_thread_park(move || {
                waiting.lock().expect("one thread").take().into_iter().for_each(Waker::wake)
            })
            .build()?;
        Ok(Tasks { metrics: runtime.metrics(), runtime, time: Time::default(), driver })
    }

    /// Runs them until none can go on. Time stands still meanwhile.
    pub(crate) fn run(&self) {
        self.time.wake_ended();
        // Whatever is woken or spawned from outside of the runtime waits in this queue.
        if self.metrics.global_queue_depth() == 0 {
            return;
        }
        CURRENT.set(Some(self.time.clone()));
        let mut has_waited = false;
        self.runtime.block_on(std::future::poll_fn(|cx| {
            if std::mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            *self.driver.lock().expect("one thread") = Some(cx.waker().clone());
            Poll::Pending
        }));
        CURRENT.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn sleeps_end_rounded_up_and_in_order_and_a_step_runs_all_that_follows() {
        let (tasks, ended) = (Tasks::new().unwrap(), Arc::new(Mutex::new(Vec::new())));
        for (name, us) in [("late", 2_001), ("first", 1_500), ("second", 2_000), ("at once", 0)] {
            let (time, ended) = (tasks.time.clone(), ended.clone());
            tasks.runtime.spawn(async move {
                sleep(Duration::from_micros(us)).await;
                for _ in 0..200 {
                    tokio::spawn(sleep(Duration::ZERO)).await.unwrap();
                }
                if us == 0 {
                    tokio::task::yield_now().await;
                }
                ended.lock().unwrap().push((name, time.now().as_millis()));
            });
        }
        for ms in 0..5 {
            tasks.time.set(ms * MS);
            tasks.run();
        }
        assert_eq!(*ended.lock().unwrap(), [("at once", 0), ("first", 2), ("second", 2), ("late", 3)]);
    }

    #[test]
    fn a_sleep_that_is_given_up_is_forgotten() {
        let tasks = Tasks::new().unwrap();
        let task = tasks.runtime.spawn(async {
            tokio::select! {
                () = sleep(Duration::MAX) => {}
                () = sleep(MS) => {}
            }
        });
        tasks.run();
        assert_eq!(tasks.time.sleeps().waiting.len(), 2);
        tasks.time.set(MS);
        tasks.run();
        assert!(task.is_finished() && tasks.time.sleeps().waiting.is_empty());
    }
}
