//! The queue between Raft loops and apply workers. The stores bound it (see the module `apply`).
//!
//! A thread switch costs as much as applying a small entry, so jobs are handed over in batches. A batch of
//! small jobs wakes one worker, which runs them all unless another one comes by. Larger batches wake
//! more.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use crate::apply::{Job, SMALL_BYTES_MAX};

/// How long a follower's jobs wait for others. Its reads trail by far more than this.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(5);

const UNPOISONED: &str = "nothing panics while the queue of jobs is locked";

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// Workers that sleep. Waking costs a system call even if there is none.
    idle: usize,
    closed: bool,
}

/// What the workers of a node share.
#[derive(Default)]
pub(super) struct Workers {
    queue: Mutex<Queue>,
    work: Condvar,
}

impl Workers {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect(UNPOISONED)
    }

    /// Waits for a job. `None`: the queue is closed and empty.
    pub(super) fn next(&self) -> Option<Job> {
        let mut queue = self.lock();
        queue.idle += 1;
        queue = self.work.wait_while(queue, |q| q.jobs.is_empty() && !q.closed).expect(UNPOISONED);
        queue.idle -= 1;
        queue.jobs.pop_front()
    }

    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.work.notify_all();
    }
}

/// Collects the jobs of one loop, and hands them to the workers.
pub(super) struct Dispatcher {
    workers: Arc<Workers>,
    jobs: Vec<Job>,
    bytes: usize,
    due: Option<Duration>,
}

impl Dispatcher {
    pub(super) fn new(workers: Arc<Workers>) -> Dispatcher {
        Dispatcher { workers, jobs: Vec::new(), bytes: 0, due: None }
    }

    /// When [`Dispatcher::add`] has to be called at the latest, by the monotonic clock.
    pub(super) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Takes the jobs of a step, and hands over all that it holds if one is urgent or due.
    pub(super) fn add(&mut self, now: Duration, jobs: Vec<Job>) {
        for job in jobs {
            self.bytes += job.bytes();
            let due = self.due.get_or_insert(now + DELAY_MAX);
            if job.is_urgent() || self.bytes >= SMALL_BYTES_MAX {
                *due = now;
            }
            self.jobs.push(job);
        }
        if self.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        let wanted = (1 + std::mem::take(&mut self.bytes) / SMALL_BYTES_MAX).min(self.jobs.len());
        self.jobs.sort_by_key(|job| !job.is_urgent());
        let mut queue = self.workers.lock();
        queue.jobs.extend(self.jobs.drain(..));
        let woken = wanted.min(queue.idle);
        drop(queue);
        (0..woken).for_each(|_| self.workers.work.notify_one());
    }
}
