//! One published state of a tree.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use isochrone_base::sync::read;
use isochrone_base::{Bytes, KeyRange, Timestamp};

use super::Tree;
use crate::Result;
use crate::view::{View, referenced_file};

/// It keeps overwritten rows in memory and on disk for as long as it is held.
pub struct Snapshot {
    tree: Arc<Tree>,
    view: Arc<View>,
    seqno: u64,
}

impl Snapshot {
    pub(crate) fn of(tree: &Arc<Tree>) -> Snapshot {
        tree.snapshots.fetch_add(1, Ordering::Relaxed);
        // While the view stays, every batch below the number is in it.
        let view = read(&tree.view);
        Snapshot { tree: tree.clone(), seqno: tree.published.load(Ordering::Acquire), view: view.clone() }
    }

    /// The value of a key. It may be a part of a cached block.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.view.get(key, self.seqno)
    }

    /// The rows of a range. It may leave out those with a timestamp below `since`, or give outdated values for
    /// them.
    pub fn scan(
        self: Arc<Snapshot>,
        range: &KeyRange,
        reverse: bool,
        since: Timestamp,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes)>> + Send + use<> {
        self.view.scan(range, reverse, self.seqno, since.0).filter_map(move |write| match write {
            Ok(write) => {
                Some(self.view.resolve(&write.key, write.value?, self.seqno).map(|v| (write.key, v)))
            }
            Err(error) => Some(Err(error)),
        })
    }

    /// An ascending scan that only lends its rows, which costs less. It ends when `visit` answers false.
    pub fn visit(&self, range: &KeyRange, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
        let (Snapshot { view, seqno, .. }, mut resolved) = (self, Ok(true));
        let scanned = view.scan(range, false, *seqno, 0).visit(|key, stored| {
            let Some(file) = referenced_file(&view.files.layout, key, stored) else {
                return visit(key, stored);
            };
            resolved = view.separated_value(key, file, *seqno).map(|value| visit(key, &value));
            matches!(resolved, Ok(true))
        });
        resolved.and(scanned)
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.tree.snapshots.fetch_sub(1, Ordering::Relaxed);
    }
}
