//! Keys and values in one buffer, in key order. Adding a row costs neither a search nor an allocation.

use isochrone_base::{Bytes, KeyRange};

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct SortedRun {
    bytes: Vec<u8>,
    /// Where each key begins, where its value does, and where that ends.
    places: Vec<[usize; 3]>,
}

impl SortedRun {
    /// An empty run with room for so much.
    pub fn with_capacity(rows: usize, bytes: usize) -> SortedRun {
        SortedRun { bytes: Vec::with_capacity(bytes), places: Vec::with_capacity(rows) }
    }

    /// Adds a row whose key is above all others. The key comes in two parts, and `value` appends the value.
    #[inline]
    pub fn push(&mut self, key: [&[u8]; 2], value: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        key.iter().for_each(|part| self.bytes.extend_from_slice(part));
        let middle = self.bytes.len();
        value(&mut self.bytes);
        self.places.push([start, middle, self.bytes.len()]);
    }

    /// Its rows.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Has it none?
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Of its keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The key and the value of a row.
    #[inline]
    pub fn row(&self, at: usize) -> (&[u8], &[u8]) {
        let [key, value, end] = self.places[at];
        (&self.bytes[key..value], &self.bytes[value..end])
    }

    /// All rows.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        (0..self.len()).map(|at| self.row(at))
    }

    /// All rows, which share its buffer.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let bytes = Bytes::from(self.bytes);
        self.places
            .into_iter()
            .map(move |[key, value, end]| (bytes.slice(key..value), bytes.slice(value..end)))
    }

    /// The number of rows below a key.
    pub fn below(&self, key: &[u8]) -> usize {
        self.places.partition_point(|&[start, end, _]| self.bytes[start..end] < *key)
    }

    /// The first row that is not below a key.
    fn row_from(&self, key: &[u8]) -> Option<(&[u8], &[u8])> {
        // Most runs lie wholly on one side of the key.
        let (first, last) = (self.places.first().map(|_| self.row(0))?, self.row(self.len() - 1));
        (key <= last.0).then(|| if key <= first.0 { first } else { self.row(self.below(key)) })
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.row_from(key).filter(|(found, _)| *found == key).map(|(_, value)| value)
    }

    pub(crate) fn has_key_in(&self, range: &KeyRange) -> bool {
        self.row_from(&range.start).is_some_and(|(key, _)| range.contains(key))
    }
}
