//! The errors of transactions and of the store.

use std::time::Duration;

use isochrone_base::Key;
use isochrone_base::memory::OutOfMemory;

/// Why a transaction could not be serialized.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Conflict {
    /// Another transaction has changed this row, which this one wants to lock or write.
    #[error("concurrent update")]
    Updated(Key),
    /// Another transaction has deleted it.
    #[error("concurrent delete")]
    Deleted(Key),
    /// Another transaction has written in a span that this one has read. The span begins with this key.
    #[error("read/write dependencies among transactions")]
    ReadChanged(Key),
    /// Another transaction is committing a write of this key, and its outcome is not known yet.
    #[error("a concurrent commit")]
    Pending(Key),
    /// A cause that concerns no particular row.
    #[error("{0}")]
    Other(String),
}

impl Conflict {
    /// A key of the table concerned.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Conflict::Updated(key)
            | Conflict::Deleted(key)
            | Conflict::ReadChanged(key)
            | Conflict::Pending(key) => Some(key),
            Conflict::Other(_) => None,
        }
    }

    /// PostgreSQL's messages have this before the cause.
    fn connective(&self) -> &'static str {
        if self.key().is_some() { " due to" } else { ":" }
    }
}

impl From<String> for Conflict {
    fn from(why: String) -> Conflict {
        Conflict::Other(why)
    }
}

impl From<&str> for Conflict {
    fn from(why: &str) -> Conflict {
        Conflict::Other(why.to_string())
    }
}

/// Why a transaction could not go on; each kind has one SQLSTATE and says what the caller may do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// 40001: certainly aborted (R22); a new attempt may succeed.
    #[error("could not serialize access{} {}", .0.connective(), .0)]
    Serialization(Conflict),
    /// 40P01: certainly aborted; a new attempt may succeed.
    #[error("deadlock detected")]
    Deadlock,
    /// 55P03: a lock was not granted in time.
    #[error("could not obtain lock within {0:?}")]
    LockTimeout(Duration),
    /// 40003: COMMIT was sent and its outcome cannot be known (R22).
    #[error("the outcome of the transaction is unknown: {0}")]
    Unknown(String),
    /// 54000: a published limit was passed.
    #[error("{0}")]
    TooLarge(String),
    /// 53200: the memory of the node, or the share of one transaction, does not hold it. Nothing happened.
    #[error("out of memory: {0}")]
    OutOfMemory(OutOfMemory),
    /// 25006: a write in a read-only transaction.
    #[error("cannot write in a read-only transaction")]
    ReadOnly,
    /// 72000: the snapshot is below the garbage collection threshold.
    #[error("{0}")]
    SnapshotTooOld(String),
    /// 57P03: the shard cannot be reached now; nothing was committed.
    #[error("not available: {0}")]
    Unavailable(String),
    /// 58030: the node's storage has stopped (disk full, I/O error); nothing more is acknowledged.
    #[error("storage stopped: {0}")]
    Stopped(String),
    /// 53100 if there is no room, else 58030: a transaction has lost writes, or a query rows. The node goes
    /// on.
    #[error("temporary file of a large transaction or query: {why}")]
    TempFile {
        /// The disk is full, or the limit of such files is reached.
        full: bool,
        /// What failed.
        why: String,
    },
    /// 42704: it names a node or a shard that does not exist.
    #[error("{0}")]
    NoSuch(String),
    /// XX000: an invariant is violated.
    #[error("internal error: {0}")]
    Internal(String),
}
