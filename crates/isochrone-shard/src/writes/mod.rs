//! Evaluates writes and lock requests at the leaseholder, and proposes their log entries.

pub(crate) mod backpressure;
pub(crate) mod edits;
pub(crate) mod evaluate;
pub(crate) mod heartbeat;
pub(crate) mod locking;
pub(crate) mod notices;
pub(crate) mod pending_writes;
pub(crate) mod piggyback;
pub mod proposer;
