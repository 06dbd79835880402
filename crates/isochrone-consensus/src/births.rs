//! How a group that a split creates reaches its store, which may be another than its parent's.
//!
//!     parent's store   job finished ──▶ commit index to the log ──▶ durable ──▶ Birth
//!     child's store                                                               └──▶ the group is created
//!
//! Invariants, which keep a split repeatable after a restart (C13)
//!   TH5  A birth leaves the parent's store only when the parent's commit index is durable.
//!   TH6  No store removes a replica while any store of the node replays a log, or a birth is under way.
//!
//! A replica may be removed between the split and its parent's hearing of it. So a birth waits for a removal
//! of its shard, and creates no group if the state is gone ([`crate::StateMachine::holds`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::NewGroup;

/// A group on its way to its store. See [`crate::Handle::bear`].
pub struct Birth {
    pub(crate) group: NewGroup,
    /// Its parent was in vote recovery, so its own log may have been truncated too (C9).
    pub(crate) recovering: bool,
    pub(crate) _pending: Pending,
}

/// Counts the replays and births of a node (TH6).
#[derive(Clone, Default)]
pub(crate) struct PendingCount(Arc<AtomicUsize>);

/// One of them. It ends when this is dropped; what follows from it must be counted before.
pub(crate) struct Pending(PendingCount);

impl PendingCount {
    pub(crate) fn add(&self) -> Pending {
        self.0.fetch_add(1, Ordering::AcqRel);
        Pending(self.clone())
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.0.load(Ordering::Acquire) == 0
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::AcqRel);
    }
}
