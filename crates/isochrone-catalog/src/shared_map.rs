//! An ordered map whose copies share what neither has changed, so that DDL does not copy a large catalog.
//!
//! Invariant
//!   SM1  All entries are in the order of their keys; each chunk has from one to [`CHUNK_MAX`] entries.

use std::borrow::Borrow;
use std::sync::Arc;

/// A change copies so many entries at most.
const CHUNK_MAX: usize = 256;

/// Has the methods of a `BTreeMap` that the catalog needs. A clone copies one pointer for each chunk.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V>(Vec<Arc<Vec<(K, V)>>>);

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap(Vec::new())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The chunk that has the key, or would get it, and the result of a binary search in that chunk.
    fn place<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let at = self.0.partition_point(|chunk| chunk[0].0.borrow() <= key).saturating_sub(1);
        (at, self.0.get(at).map_or(Err(0), |chunk| chunk.binary_search_by(|(k, _)| k.borrow().cmp(key))))
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (at, found) = self.place(key);
        found.ok().map(|index| &self.0[at][index].1)
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: K, value: V) {
        let (at, found) = self.place(&key);
        if self.0.is_empty() {
            self.0.push(Arc::default());
        }
        let chunk = Arc::make_mut(&mut self.0[at]);
        match found {
            Ok(index) => chunk[index].1 = value,
            Err(index) => chunk.insert(index, (key, value)),
        }
        if chunk.len() > CHUNK_MAX {
            let upper = chunk.split_off(CHUNK_MAX / 2);
            chunk.shrink_to_fit();
            self.0.insert(at + 1, Arc::new(upper));
        }
    }

    /// Takes out an entry.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (at, Ok(index)) = self.place(key) else { return None };
        let (_, value) = Arc::make_mut(&mut self.0[at]).remove(index);
        if self.0[at].is_empty() {
            self.0.remove(at);
        }
        Some(value)
    }

    /// Has it no entry?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().flat_map(|chunk| chunk.iter()).map(|(_, value)| value)
    }

    /// The keys from this one on.
    pub fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        let (at, Ok(index) | Err(index)) = self.place(&first);
        self.0[at..].iter().flat_map(|chunk| chunk.iter()).skip(index).map(|(key, _)| key)
    }

    /// The entries that `other` lacks, or has with a value that is not the same. Shared chunks are skipped.
    pub fn unlike<'a>(
        &'a self,
        other: &'a Self,
        is_same: fn(&V, &V) -> bool,
    ) -> impl Iterator<Item = &'a (K, V)> {
        let unshared = self.0.iter().filter_map(move |chunk| {
            let (at, Ok(index) | Err(index)) = other.place(&chunk[0].0);
            (!other.0.get(at).is_some_and(|c| Arc::ptr_eq(c, chunk))).then_some((chunk, at, index))
        });
        unshared.flat_map(move |(chunk, at, index)| {
            let mut theirs = other.0[at..].iter().flat_map(|chunk| chunk.iter()).skip(index).peekable();
            chunk.iter().filter(move |(key, value)| {
                while theirs.next_if(|(k, _)| k < key).is_some() {}
                theirs.next_if(|(k, _)| k == key).is_none_or(|(_, v)| !is_same(value, v))
            })
        })
    }

    /// The values that are wanted, to change them.
    pub fn values_mut(&mut self, wanted: impl Fn(&V) -> bool + Copy) -> impl Iterator<Item = &mut V> {
        let chunks = self.0.iter_mut().filter(move |chunk| chunk.iter().any(|(_, value)| wanted(value)));
        chunks
            .flat_map(|chunk| Arc::make_mut(chunk).iter_mut())
            .map(|(_, value)| value)
            .filter(move |value| wanted(value))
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
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn it_is_a_map_and_a_change_copies_one_chunk() {
        let (mut map, mut plain) = (SharedMap::default(), BTreeMap::new());
        for n in 0..3_000 {
            let (key, before) = (n * 617 % 1_000, map.clone());
            let old = if n < 1_500 {
                map.insert(key, n);
                assert!(map.unlike(&before, i32::eq).eq([&(key, n)]));
                plain.insert(key, n)
            } else {
                assert_eq!(map.remove(&key).as_ref(), plain.get(&key));
                plain.remove(&key)
            };
            assert_eq!(before.get(&key), old.as_ref());
            assert!(before.unlike(&map, i32::eq).copied().eq(old.map(|old| (key, old))));
            let copied = map.0.iter().filter(|chunk| !before.0.iter().any(|c| Arc::ptr_eq(c, chunk)));
            assert!(copied.map(|chunk| chunk.len()).sum::<usize>() <= CHUNK_MAX + 1);
            assert!(map.values().eq(plain.values()));
            assert!(map.keys_from(key).eq(plain.range(key..).map(|e| e.0)));
        }
        assert!(map.is_empty());
    }
}
