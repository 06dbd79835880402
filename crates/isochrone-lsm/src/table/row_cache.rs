//! The rows that point reads have last found in tables and loads.
//!
//! A write reads its row three times: for the statement, when the commit is evaluated, and when it is applied.
//! Only the first has to search a block. Tables and loads never change, so no entry is ever stale.

use std::sync::Mutex;

use isochrone_base::Bytes;

/// More than the writes that a node has under way. Each entry keeps one small block in memory.
const ENTRIES: usize = 256;

struct Entry {
    table: u64,
    key: Bytes,
    value: Bytes,
}

/// A key has one place, which its hash picks. Nobody waits for a place that is in use.
pub(super) struct RowCache([Mutex<Option<Entry>>; ENTRIES]);

impl RowCache {
    pub(super) fn new() -> RowCache {
        RowCache([const { Mutex::new(None) }; ENTRIES])
    }

    pub(super) fn get(&self, table: u64, key: &[u8], hash: u64) -> Option<Bytes> {
        let place = self.0[hash as usize % ENTRIES].try_lock().ok()?;
        place.as_ref().filter(|entry| entry.table == table && entry.key == key).map(|e| e.value.clone())
    }

    pub(super) fn insert(&self, table: u64, key: Bytes, hash: u64, value: Bytes) {
        if let Ok(mut place) = self.0[hash as usize % ENTRIES].try_lock() {
            *place = Some(Entry { table, key, value });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_found_only_under_its_own_table_and_key() {
        let cache = RowCache::new();
        cache.insert(1, Bytes::from_static(b"a"), 7, Bytes::from_static(b"old"));
        assert_eq!(cache.get(1, b"a", 7), Some(Bytes::from_static(b"old")));
        assert_eq!(cache.get(2, b"a", 7), None);
        assert_eq!(cache.get(1, b"b", 7), None);
        cache.insert(2, Bytes::from_static(b"a"), 7, Bytes::from_static(b"new"));
        assert_eq!(cache.get(1, b"a", 7), None);
    }
}
