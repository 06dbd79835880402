//! An ordered map whose copies share what neither has changed, so that DDL does not copy a large catalog.
//!
//! Invariant
//!   SM1  The chunks are in the order of their keys; each has from one to [`CHUNK_MAX`] entries.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A change copies so many entries at most.
const CHUNK_MAX: usize = 256;

/// Has the methods of a `BTreeMap` that the catalog needs. A clone copies one pointer for each chunk.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V>(Vec<Arc<BTreeMap<K, V>>>);

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap(Vec::new())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The chunk that has the key, or would get it.
    fn place<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0
            .partition_point(|c| c.keys().next().is_some_and(|first| first.borrow() <= key))
            .saturating_sub(1)
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(self.place(key))?.get(key)
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: K, value: V) {
        if self.0.is_empty() {
            self.0.push(Arc::default());
        }
        let at = self.place(&key);
        let chunk = Arc::make_mut(&mut self.0[at]);
        chunk.insert(key, value);
        if chunk.len() > CHUNK_MAX
            && let Some(middle) = chunk.keys().nth(CHUNK_MAX / 2).cloned()
        {
            let upper = chunk.split_off(&middle);
            self.0.insert(at + 1, Arc::new(upper));
        }
    }

    /// Takes out an entry.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get(key)?;
        let at = self.place(key);
        let value = Arc::make_mut(&mut self.0[at]).remove(key);
        if self.0[at].is_empty() {
            self.0.remove(at);
        }
        value
    }

    /// Has it no entry?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().flat_map(|chunk| chunk.values())
    }

    /// The keys from this one on.
    pub fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        self.0[self.place(&first)..].iter().flat_map(move |c| c.range(first.clone()..).map(|(key, _)| key))
    }

    /// The values but for the chunks that `other` shares: all that differ from it, and some more.
    pub fn unshared<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a V> {
        let shared = |chunk: &Arc<BTreeMap<K, V>>| {
            chunk
                .keys()
                .next()
                .and_then(|first| other.0.get(other.place(first)))
                .is_some_and(|c| Arc::ptr_eq(c, chunk))
        };
        self.0.iter().filter(move |chunk| !shared(chunk)).flat_map(|chunk| chunk.values())
    }

    /// The values that are wanted, to change them.
    pub fn values_mut(&mut self, wanted: impl Fn(&V) -> bool + Copy) -> impl Iterator<Item = &mut V> {
        let chunks = self.0.iter_mut().filter(move |chunk| chunk.values().any(wanted));
        chunks.flat_map(|chunk| Arc::make_mut(chunk).values_mut()).filter(move |value| wanted(value))
    }
}

impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for SharedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        entries.into_iter().for_each(|(key, value)| self.insert(key, value));
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().flat_map(|c| c.iter()).eq(other.0.iter().flat_map(|c| c.iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_map_and_a_change_copies_one_chunk() {
        let (mut map, mut plain) = (SharedMap::default(), BTreeMap::new());
        for n in 0..3_000 {
            let (key, before) = (n * 617 % 1_000, map.clone());
            let old = if n < 1_500 {
                map.insert(key, n);
                assert!(map.unshared(&before).any(|v| *v == n));
                plain.insert(key, n)
            } else {
                assert_eq!(map.remove(&key).as_ref(), plain.get(&key));
                plain.remove(&key)
            };
            assert_eq!(before.get(&key), old.as_ref());
            assert!(map.unshared(&before).count() <= CHUNK_MAX + 1);
            assert!(map.values().eq(plain.values()));
            assert!(map.keys_from(key).eq(plain.range(key..).map(|e| e.0)));
        }
        assert!(map.is_empty());
    }
}
