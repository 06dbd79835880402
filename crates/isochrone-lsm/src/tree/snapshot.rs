//! One published state of a tree.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use isochrone_base::sync::read;
use isochrone_base::{Bytes, KeyRange};

use super::Tree;
use crate::Result;
use crate::table::{Finger, covering, hash};
use crate::view::{Omit, View, referenced_file};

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

    /// [`Snapshot::get`] for many keys, which share one pass over each run for as long as they ascend.
    pub fn lookups(self: Arc<Snapshot>) -> impl FnMut(&[u8]) -> Result<Option<Bytes>> + Send + use<> {
        let (mut fingers, mut last) = (Vec::new(), Vec::new());
        move |key| {
            let Snapshot { view, seqno, .. } = &*self;
            if view.tombstones.may_hide(key) {
                return self.get(key);
            }
            if *key < *last {
                fingers.clear();
            }
            fingers.resize_with(view.version.runs.len(), Finger::default);
            key.clone_into(&mut last);
            let hash = hash(key);
            if let Some(written) = view.in_memory(key, hash, *seqno) {
                return Ok(written);
            }
            for (run, finger) in view.version.runs.iter().zip(&mut fingers) {
                if let Some(stored) =
                    covering(run, key).map_or(Ok(None), |table| finger.get(table, key, hash))?
                {
                    return stored.map(|stored| view.resolve(key, stored, *seqno)).transpose();
                }
            }
            Ok(None)
        }
    }

    /// The rows of a range.
    pub fn scan(
        self: Arc<Snapshot>,
        range: &KeyRange,
        reverse: bool,
        omit: Omit,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes)>> + Send + use<> {
        self.view.scan(range, reverse, self.seqno, omit).filter_map(move |write| match write {
            Ok(write) => {
                Some(self.view.resolve(&write.key, write.value?, self.seqno).map(|v| (write.key, v)))
            }
            Err(error) => Some(Err(error)),
        })
    }

    /// An ascending scan that only lends its rows, which costs less. It ends when `visit` answers false.
    pub fn visit(
        &self,
        range: &KeyRange,
        omit: Omit,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<()> {
        let (Snapshot { view, seqno, .. }, mut resolved) = (self, Ok(true));
        let scanned = view.scan(range, false, *seqno, omit).visit(|key, stored| {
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
