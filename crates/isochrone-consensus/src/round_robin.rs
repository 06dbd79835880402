//! A set of shards that are taken in turns.

use std::collections::BTreeSet;
use std::ops::Bound;

use isochrone_base::ShardId;

/// A shard that is taken and put back comes after all the others.
pub(crate) struct RoundRobin {
    waiting: BTreeSet<ShardId>,
    last: ShardId,
}

impl RoundRobin {
    pub(crate) fn new() -> RoundRobin {
        RoundRobin { waiting: BTreeSet::new(), last: ShardId(0) }
    }

    pub(crate) fn insert(&mut self, shard: ShardId) {
        self.waiting.insert(shard);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn take(&mut self) -> Option<ShardId> {
        let behind = self.waiting.range((Bound::Excluded(self.last), Bound::Unbounded)).next();
        self.last = *behind.or(self.waiting.first())?;
        self.waiting.take(&self.last)
    }
}
