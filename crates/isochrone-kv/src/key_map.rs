//! An ordered map from keys, for the millions of rows of a large transaction.
//!
//! Most keys are short. They lie inside the tree's nodes and compare as two integers, so that a lookup
//! follows no pointer to a key and an insert allocates none. The order is that of the bytes.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use isochrone_base::{Key, KeyRange};

/// Longest key that needs no allocation, in bytes.
const INLINE_MAX: usize = 30;

/// A key as a [`KeyMap`] holds it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MapKey(Repr);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Repr {
    /// The bytes, zeros, and last the length: this sorts as the bytes do.
    Inline([u8; INLINE_MAX + 1]),
    Long(Box<[u8]>),
}

impl MapKey {
    #[inline]
    fn inline(key: &[u8]) -> Option<MapKey> {
        let mut bytes = [0; INLINE_MAX + 1];
        bytes[..INLINE_MAX].get_mut(..key.len())?.copy_from_slice(key);
        bytes[INLINE_MAX] = key.len() as u8;
        Some(MapKey(Repr::Inline(bytes)))
    }

    fn new(key: &[u8]) -> MapKey {
        MapKey::inline(key).unwrap_or_else(|| MapKey(Repr::Long(key.into())))
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline(bytes) => &bytes[..usize::from(bytes[INLINE_MAX])],
            Repr::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for MapKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl Ord for MapKey {
    #[inline]
    fn cmp(&self, other: &MapKey) -> Ordering {
        let (Repr::Inline(a), Repr::Inline(b)) = (&self.0, &other.0) else {
            return self.bytes().cmp(other.bytes());
        };
        let number = |half: Option<&[u8; 16]>| half.map_or(0, |half| u128::from_be_bytes(*half));
        let first = number(a.first_chunk()).cmp(&number(b.first_chunk()));
        first.then_with(|| number(a.last_chunk()).cmp(&number(b.last_chunk())))
    }
}

impl PartialOrd for MapKey {
    #[inline]
    fn partial_cmp(&self, other: &MapKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An ordered map from keys to values. The methods do what those of [`BTreeMap`] do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyMap<V>(BTreeMap<MapKey, V>);

impl<V> Default for KeyMap<V> {
    fn default() -> KeyMap<V> {
        KeyMap(BTreeMap::new())
    }
}

impl<V> KeyMap<V> {
    /// How many keys it has.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Has it none?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&V> {
        match MapKey::inline(key) {
            Some(key) => self.0.get(&key),
            None => self.0.get(key),
        }
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        match MapKey::inline(key) {
            Some(key) => self.0.get_mut(&key),
            None => self.0.get_mut(key),
        }
    }

    /// Has it this key?
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Sets a key; returns what it had.
    pub fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        self.0.insert(MapKey::new(key), value)
    }

    /// The place of a key.
    pub fn entry(&mut self, key: &[u8]) -> Entry<'_, MapKey, V> {
        self.0.entry(MapKey::new(key))
    }

    /// Takes a key out.
    pub fn remove(&mut self, key: &[u8]) -> Option<V> {
        match MapKey::inline(key) {
            Some(key) => self.0.remove(&key),
            None => self.0.remove(key),
        }
    }

    /// Everything, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        self.0.iter().map(|(key, value)| (key.bytes(), value))
    }

    /// The values, to change them.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.values_mut()
    }

    /// What lies in a range; an inverted range is empty.
    pub fn range<'a>(
        &'a self,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], &'a V)> + use<'a, V> {
        let (start, end) = (range.start.as_slice(), range.end.as_slice());
        let end = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end.max(start)) };
        self.0.range::<[u8], _>((Bound::Included(start), end)).map(|(key, value)| (key.bytes(), value))
    }

    /// Everything, in order. Memory is given back on the way.
    pub fn into_entries(self) -> impl ExactSizeIterator<Item = (Key, V)> {
        self.0.into_iter().map(|(key, value)| (key.bytes().to_vec(), value))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys that differ late, and in their zeros at the end, around the longest inline one.
    fn key() -> impl Strategy<Value = Key> {
        (0..33usize, vec(0..2u8, 0..3)).prop_map(|(zeros, end)| [vec![0; zeros], end].concat())
    }

    proptest! {
        #[test]
        fn it_is_a_map_in_the_order_of_the_bytes(steps in vec((key(), any::<bool>()), 0..200), a in key(), b in key()) {
            let (mut map, mut model) = (KeyMap::default(), BTreeMap::new());
            for (n, (key, add)) in steps.into_iter().enumerate() {
                prop_assert_eq!(map.get(&key), model.get(&key));
                match add {
                    true => prop_assert_eq!(map.insert(&key, n), model.insert(key, n)),
                    false => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
            }
            let range = KeyRange { start: a, end: b };
            prop_assert!(map.range(&range).map(|(k, _)| k).eq(model.keys().filter(|k| range.contains(k))));
            prop_assert!(map.into_entries().eq(model));
        }
    }
}
