//! Windows of the global log: the changes of some keys, in commit order.

use std::ops::Range;
use std::sync::Arc;

use isochrone_base::changes::{Change, Position};
use isochrone_base::memory::Account;
use isochrone_base::{KeyRange, ShardId};

/// What a window is to hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WindowRequest {
    /// The keys: ascending, and not overlapping.
    pub spans: Vec<KeyRange>,
    /// Not empty, and not in the future.
    pub interval: Range<Position>,
    /// It ends early rather than hold more; but it holds one change of any size.
    pub bytes_max: usize,
}

/// Every change of the requested keys before `end`, once and in order (GL3).
pub struct Window {
    /// Each with the shard that holds its key now.
    pub changes: Vec<(ShardId, Change)>,
    /// Where the next window begins.
    pub end: Position,
    memory: Account,
    _source: Option<Arc<dyn Send + Sync>>,
}

impl Window {
    /// `memory` is charged for the changes. `source`, which may serve the next window, is kept alive.
    pub fn new(
        changes: Vec<(ShardId, Change)>,
        end: Position,
        memory: Account,
        source: Option<Arc<dyn Send + Sync>>,
    ) -> Window {
        Window { changes, end, memory, _source: source }
    }

    /// What it holds of the node's memory.
    pub fn bytes(&self) -> usize {
        self.memory.held()
    }
}
