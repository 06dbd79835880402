//! Rows that go by their age, without a write (ADR 106).
//!
//! A row may be *dead* from some time on ([`crate::Layout::dead_from`]). The owner of a tree names a threshold for a
//! range. Its rows that are dead by then have *expired*: they are garbage, but readers find them until a merge or the
//! removal of a whole table has come.
//!
//! Invariant LS5: a row expires only by a threshold that was named before the last flush began, or while all batches
//! were durable. So a crash leaves no state that lacks a row and what its owner had written to let it go.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use isochrone_base::{Key, KeyRange};

/// The thresholds of a tree.
#[derive(Clone, Default)]
pub(crate) struct Expiry {
    /// Each holds from its key to the next one. With 0 nothing expires.
    from: BTreeMap<Key, u64>,
    /// How often one was set.
    pub changes: u64,
}

impl Expiry {
    pub fn at(&self, key: &[u8]) -> u64 {
        let before = self.from.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.map_or(0, |(_, threshold)| *threshold)
    }

    /// Those that hold somewhere in a range that is not empty.
    pub fn within(&self, range: &KeyRange) -> impl Iterator<Item = u64> {
        let inside = self.from.range::<[u8], _>(crate::bounds(range)).map(|(_, threshold)| *threshold);
        inside.chain([self.at(&range.start)])
    }

    /// For a range that is not empty.
    pub fn set(&mut self, range: &KeyRange, threshold: u64) {
        if !range.end.is_empty() {
            self.from.insert(range.end.clone(), self.at(&range.end));
        }
        let inside =
            Vec::from_iter(self.from.range::<[u8], _>(crate::bounds(range)).map(|(key, _)| key.clone()));
        inside.iter().for_each(|key| _ = self.from.remove(key));
        self.from.insert(range.start.clone(), threshold);
        self.changes += 1;
    }
}

/// Lets scans pass blocks unread whose rows are all dead at a time.
#[derive(Debug)]
pub struct Skip {
    pub(crate) dead_at: u64,
    pub(crate) newest: AtomicU64,
}

impl Skip {
    /// For readers at this time.
    pub fn new(dead_at: u64) -> Skip {
        Skip { dead_at, newest: 0.into() }
    }

    /// No row that was passed has died after this.
    pub fn newest(&self) -> u64 {
        self.newest.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_last_threshold_of_a_key_holds(steps in vec((0..8u8, 1..5u8, 0..9u64), 0..12)) {
            let (mut expiry, mut model) = (Expiry::default(), [0; 12]);
            for (start, length, threshold) in steps {
                expiry.set(&KeyRange::new([start], [start + length]), threshold);
                model[start.into()..(start + length).into()].fill(threshold);
            }
            prop_assert!((0..12).map(|key| expiry.at(&[key])).eq(model));
            prop_assert_eq!(expiry.within(&KeyRange::new([2], [6])).min(), model[2..6].iter().copied().min());
        }
    }
}
