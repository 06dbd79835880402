//! The next entry of a sequence while it is evaluated: its writes over the rows that are applied.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_kv::Error;
use isochrone_kv::sequence::{Append, Rows, Scan};

/// The lowest key that a machine may write. The rows below it are the head and the sequencer's own.
pub const FIRST_ROW: &[u8] = &[1];
/// What a write costs beside its key and its value, about.
const WRITE_OVERHEAD_BYTES: usize = 16;

/// See the module. Reads see its writes.
pub struct Draft {
    applied: Arc<dyn Rows>,
    writes: BTreeMap<Key, Option<Bytes>>,
    /// What the writes of the present [`Draft::atomically`] replaced.
    undo: Option<Vec<(Key, Option<Option<Bytes>>)>>,
    dropped: Vec<KeyRange>,
    consumed: Vec<Key>,
    bytes: usize,
}

impl Draft {
    /// Without writes.
    pub fn new(applied: Arc<dyn Rows>) -> Draft {
        Draft {
            applied,
            writes: BTreeMap::new(),
            undo: None,
            dropped: Vec::new(),
            consumed: Vec::new(),
            bytes: 0,
        }
    }

    /// Sets a row.
    pub fn put(&mut self, key: Key, value: impl Into<Bytes>) {
        self.write(key, Some(value.into()));
    }

    /// Removes a row.
    pub fn delete(&mut self, key: Key) {
        self.write(key, None);
    }

    /// Removes the rows of a range without reading them. The draft may go on showing them, so the machine must
    /// not read there again. Not for [`Draft::atomically`].
    pub fn drop_range(&mut self, range: KeyRange) {
        self.writes.retain(|key, _| !range.contains(key));
        self.bytes += WRITE_OVERHEAD_BYTES;
        self.dropped.push(range);
    }

    /// See [`Append::consumed`]. Not for [`Draft::atomically`].
    pub fn consume(&mut self, key: Key) {
        self.bytes += key.len();
        self.consumed.push(key);
    }

    fn write(&mut self, key: Key, value: Option<Bytes>) {
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES;
        match &mut self.undo {
            Some(undo) => undo.push((key.clone(), self.writes.insert(key, value))),
            None => drop(self.writes.insert(key, value)),
        }
    }

    /// Runs `work`, and takes its writes back if it fails. Calls do not nest.
    pub fn atomically<T, E>(&mut self, work: impl FnOnce(&mut Draft) -> Result<T, E>) -> Result<T, E> {
        let bytes = self.bytes;
        self.undo = Some(Vec::new());
        let result = work(self);
        let undo = self.undo.take().unwrap_or_default();
        if result.is_err() {
            self.bytes = bytes;
            for (key, before) in undo.into_iter().rev() {
                match before {
                    Some(value) => self.writes.insert(key, value),
                    None => self.writes.remove(&key),
                };
            }
        }
        result
    }

    /// The bytes of all its writes, the overwritten ones too.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn into_entry(self, sequence: Key, number: u64) -> Append {
        let Draft { writes, dropped, consumed, .. } = self;
        Append { sequence, number, writes: writes.into_iter().collect(), dropped, consumed }
    }

    /// Its writes, in key order.
    pub fn into_writes(self) -> Vec<(Key, Option<Bytes>)> {
        self.writes.into_iter().collect()
    }
}

impl Rows for Draft {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.writes.get(key).map_or_else(|| self.applied.get(key), |value| Ok(value.clone()))
    }

    fn scan(&self, range: &KeyRange) -> Scan<'_> {
        if range.is_empty() {
            return Box::new(std::iter::empty());
        }
        let end = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(&range.end[..]) };
        let mut writes = self.writes.range::<[u8], _>((Bound::Included(&range.start[..]), end)).peekable();
        let mut applied = self.applied.scan(range).peekable();
        Box::new(std::iter::from_fn(move || {
            loop {
                let comes_first = |key: &Key, row: Option<&Result<(Bytes, Bytes), Error>>| {
                    row.is_none_or(|row| row.as_ref().is_ok_and(|(applied, _)| key[..] <= applied[..]))
                };
                let Some((key, value)) = writes.next_if(|(key, _)| comes_first(key, applied.peek())) else {
                    return applied.next();
                };
                applied.next_if(|row| row.as_ref().is_ok_and(|(applied, _)| applied == key));
                if let Some(value) = value {
                    return Some(Ok((Bytes::copy_from_slice(key), value.clone())));
                }
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    struct NoRows;

    impl Rows for NoRows {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, Error> {
            Ok(None)
        }

        fn scan(&self, _: &KeyRange) -> Scan<'_> {
            Box::new(std::iter::empty())
        }
    }

    proptest! {
        #[test]
        fn drafts_over_drafts_read_like_one_map(
            layers in vec(vec((vec((1u8..9, any::<Option<u8>>()), 0..4), any::<bool>()), 0..6), 1..4),
            start in 0u8..9,
            end in 0u8..9,
        ) {
            let (mut rows, mut model): (Arc<dyn Rows>, _) = (Arc::new(NoRows), BTreeMap::new());
            for requests in layers {
                let mut draft = Draft::new(rows);
                for (writes, succeeds) in requests {
                    let _as_told = draft.atomically(|draft| {
                        writes.iter().for_each(|(k, v)| draft.write(vec![*k], v.map(|v| vec![v].into())));
                        if succeeds { Ok(()) } else { Err(()) }
                    });
                    model.extend(writes.into_iter().filter(|_| succeeds));
                }
                rows = Arc::new(draft);
            }
            let range = KeyRange::new([start], if end == 0 { vec![] } else { vec![end] });
            let expected = model.iter().filter(|(k, _)| range.contains(&[**k])).filter_map(|(k, v)| Some((*k, (*v)?)));
            let found = rows.scan(&range).map(|row| row.map(|(k, v)| (k[0], v[0])).unwrap());
            prop_assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
            prop_assert_eq!(rows.get(&[start]).unwrap().map(|v| v[0]), model.get(&start).copied().flatten());
        }
    }
}
