//! A look-up by a unique key in a table that is regional by row. It reads the key in the gateway's region
//! first. A row there is the only one (UK3), so the other regions are asked only for keys that were not
//! found.

use std::collections::BTreeMap;

use isochrone_base::Key;
use isochrone_plan::node::Scan;

/// The keys of other regions that a scan may still have to read, by their bare key.
#[derive(Default)]
pub(crate) struct FarKeys(BTreeMap<Key, Vec<Key>>);

impl FarKeys {
    /// Gives back those of a scan's points that it reads first.
    #[inline]
    pub fn set_aside(&mut self, scan: &Scan, mut points: Vec<Key>) -> Vec<Key> {
        if let Some(near) = scan.near_region() {
            for key in points.extract_if(.., |key| scan.table.region_in(key) != Some(near)) {
                self.0.entry(scan.table.bare_key(&key).unwrap_or_default()).or_default().push(key);
            }
        }
        points
    }

    /// A point has a value.
    #[inline]
    pub fn note_found(&mut self, scan: &Scan, key: &[u8]) {
        if !self.0.is_empty()
            && let Some(bare) = scan.table.bare_key(key)
        {
            self.0.remove(&bare);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What is left to read.
    pub fn take(&mut self) -> impl Iterator<Item = Key> + use<> {
        std::mem::take(&mut self.0).into_values().flatten()
    }
}
