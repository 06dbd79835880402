//! What a hash join tells the scan on its probe side: a Bloom filter of the keys that it has. The scan drops the other rows before
//! it decodes the rest of them.
//!
//! A row with a partner always passes. Some without one pass too, and the join drops them.

use std::hash::BuildHasher;

use isochrone_types::Datum;
use rustc_hash::FxBuildHasher;

/// Bits for each key. With one hash function, about one stranger in so many passes.
const KEY_BITS: usize = 16;

/// See the file's head.
pub(super) struct KeyFilter {
    /// The key's place in the scan's rows.
    pub slot: usize,
    /// A power of two of them.
    words: Vec<u64>,
}

impl KeyFilter {
    fn words_for(keys: usize) -> usize {
        (keys * KEY_BITS).div_ceil(64).next_power_of_two()
    }

    /// What one of so many keys takes.
    pub fn bytes(keys: usize) -> usize {
        KeyFilter::words_for(keys) * size_of::<u64>()
    }

    pub fn new(slot: usize, keys: &[Datum]) -> KeyFilter {
        let mut filter = KeyFilter { slot, words: vec![0; KeyFilter::words_for(keys.len())] };
        for key in keys {
            let (word, bit) = filter.place(key);
            filter.words[word] |= bit;
        }
        filter
    }

    fn place(&self, key: &Datum) -> (usize, u64) {
        let hash = FxBuildHasher.hash_one(key);
        ((hash >> 6) as usize & (self.words.len() - 1), 1 << (hash & 63))
    }

    /// May the row have a partner?
    #[inline]
    pub fn admits(&self, row: &[Datum]) -> bool {
        let (word, bit) = self.place(&row[self.slot]);
        self.words[word] & bit != 0
    }
}
