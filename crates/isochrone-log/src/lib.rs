//! The global log as ordered changes of keys: shared reads, the positions of consumers, and retention.
//!
//! The readers of a gateway read each window of changes once ([`windows`]). [`slots`] and [`retention`] keep history
//! for consumers that are away. `docs/adr/0019-the-log-is-read-from-versions.md` gives the reasons.
//!
//! This crate knows no table definitions and no roles.

pub mod bugs;
pub mod journal;
pub mod lsn;
pub mod origins;
pub mod retention;
pub mod slots;
pub mod windows;

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use isochrone_base::{Key, Timestamp};
use isochrone_jobs::Jobs;
use isochrone_jobs::schedule::Schedule;
use isochrone_kv::BoxFuture;
use tokio::sync::Notify;

use crate::windows::SharedWindows;

/// What the consumers of the log share at one gateway.
pub struct Log {
    jobs: Arc<Jobs>,
    /// Readers can begin only where the history of this key still exists.
    catalog_key: Key,
    windows: Mutex<Weak<SharedWindows>>,
    disk_bytes: OnceLock<u64>,
    newest_commit: AtomicU64,
    /// A watch channel would wake its waiters in a random order, which the simulator cannot repeat.
    committed: Notify,
}

impl Log {
    /// `catalog_key` lies among the definitions that readers need to decode changes.
    pub fn new(jobs: Arc<Jobs>, catalog_key: Key) -> Arc<Log> {
        Arc::new(Log {
            jobs,
            catalog_key,
            windows: Mutex::default(),
            disk_bytes: OnceLock::new(),
            newest_commit: AtomicU64::new(0),
            committed: Notify::new(),
        })
    }

    /// Wakes the followers that have not read up to this timestamp.
    pub fn note_commit(&self, ts: Timestamp) {
        if self.newest_commit.fetch_max(ts.0, SeqCst) < ts.0 {
            self.committed.notify_waiters();
        }
    }

    /// The highest timestamp that was noted.
    pub fn newest_commit(&self) -> Timestamp {
        Timestamp(self.newest_commit.load(SeqCst))
    }

    /// Waits until that is above this one.
    pub async fn commit_after(&self, ts: Timestamp) -> Timestamp {
        loop {
            let (next, newest) = (self.committed.notified(), self.newest_commit());
            if newest > ts {
                return newest;
            }
            next.await;
        }
    }

    /// Sets, once, the size of the data's file system. By default a slot may hold back a tenth of it.
    pub fn set_disk_bytes(&self, bytes: u64) {
        let _second = self.disk_bytes.set(bytes);
    }

    /// The windows that this gateway's readers share. They are kept while a reader holds them.
    pub fn windows(&self) -> Arc<SharedWindows> {
        SharedWindows::of(&self.windows)
    }

    /// The background task that removes what no consumer needs. It ends with the log.
    pub fn sweeper(self: &Arc<Log>) -> BoxFuture<'static, ()> {
        let log = Arc::downgrade(self);
        self.jobs.repeat(Schedule::STORED, move || Some(Box::pin(retention::sweep(log.upgrade()?))))
    }
}
