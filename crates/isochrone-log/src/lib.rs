//! The global log as ordered changes of keys: shared reads, the positions of consumers, and retention.
//!
//! The readers of a gateway read each window of changes once ([`windows`]). [`slots`] and [`retention`] keep history
//! for consumers that are away. `docs/adr/0019-the-log-is-read-from-versions.md` gives the reasons.
//!
//! This crate knows no table definitions and no roles.

pub mod lsn;
pub mod retention;
pub mod slots;
pub mod windows;

use std::sync::{Arc, Mutex, OnceLock, Weak};

use isochrone_base::Key;
use isochrone_jobs::Jobs;
use isochrone_jobs::schedule::Schedule;
use isochrone_kv::BoxFuture;

use crate::windows::SharedWindows;

/// What the consumers of the log share at one gateway.
pub struct Log {
    jobs: Arc<Jobs>,
    /// Readers can begin only where the history of this key still exists.
    catalog_key: Key,
    windows: Mutex<Weak<SharedWindows>>,
    disk_bytes: OnceLock<u64>,
}

impl Log {
    /// `catalog_key` lies among the definitions that readers need to decode changes.
    pub fn new(jobs: Arc<Jobs>, catalog_key: Key) -> Arc<Log> {
        Arc::new(Log { jobs, catalog_key, windows: Mutex::default(), disk_bytes: OnceLock::new() })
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
