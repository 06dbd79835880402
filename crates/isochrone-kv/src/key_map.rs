//! An ordered map from keys, for the millions of rows of a large transaction.
//!
//! It is a list of short sorted runs, and remembers the place that it has last found. Large statements ask for keys
//! in ascending order, so most of them are found next to that place, without a search.
//!
//! Most keys are short. They lie inside their runs and compare as two integers, so that a lookup follows no
//! pointer to a key and an insert allocates none. A long key keeps its first bytes there, which decide most
//! comparisons. The order is that of the bytes.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use isochrone_base::{Key, KeyRange};

/// Longest key that needs no allocation, in bytes.
const INLINE_MAX: usize = 30;
/// So many bytes of a longer key fit beside its pointer.
const HEAD_BYTES: usize = 15;
/// A run with so many keys is split.
const RUN_KEYS_MAX: usize = if cfg!(test) { 4 } else { 64 };

/// A key as a [`KeyMap`] holds it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct MapKey(Repr);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Repr {
    /// The bytes, zeros, and last the length: this sorts as the bytes do.
    Inline([u8; INLINE_MAX + 1]),
    Long([u8; HEAD_BYTES], Box<[u8]>),
}

/// The first bytes of a long key, or of an inline one with its zeros.
fn head(bytes: &[u8]) -> [u8; HEAD_BYTES] {
    bytes.first_chunk().copied().unwrap_or_default()
}

/// A number that sorts as the head does.
#[inline]
fn rank(head: [u8; HEAD_BYTES]) -> u128 {
    let mut bytes = [0; 16];
    bytes[..HEAD_BYTES].copy_from_slice(&head);
    u128::from_be_bytes(bytes)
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
        MapKey::inline(key).unwrap_or_else(|| MapKey(Repr::Long(head(key), key.into())))
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline(bytes) => &bytes[..usize::from(bytes[INLINE_MAX])],
            Repr::Long(_, bytes) => bytes,
        }
    }

    #[inline]
    fn rank(&self) -> u128 {
        rank(match &self.0 {
            Repr::Inline(bytes) => head(bytes),
            Repr::Long(head, _) => *head,
        })
    }
}

impl Ord for MapKey {
    #[inline]
    fn cmp(&self, other: &MapKey) -> Ordering {
        let (Repr::Inline(a), Repr::Inline(b)) = (&self.0, &other.0) else {
            return self.rank().cmp(&other.rank()).then_with(|| self.bytes().cmp(other.bytes()));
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

/// A run, and a place in it or behind its last key.
type Place = (usize, usize);

/// An ordered map from keys to values. The methods do what those of the standard library's maps do.
#[derive(Debug)]
pub struct KeyMap<V> {
    /// None is empty.
    runs: VecDeque<Vec<(MapKey, V)>>,
    len: usize,
    /// The run and the place in it, as one number. It is only a hint.
    last_found: AtomicUsize,
}

impl<V> Default for KeyMap<V> {
    fn default() -> KeyMap<V> {
        KeyMap { runs: VecDeque::new(), len: 0, last_found: 0.into() }
    }
}

impl<V> KeyMap<V> {
    /// How many keys it has.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Has it none?
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Where a key is, or else where it belongs.
    #[inline]
    fn find(&self, key: &[u8]) -> Result<Place, Place> {
        match MapKey::inline(key) {
            _ if self.is_empty() => Err((0, 0)),
            Some(key) => self.find_by(|other| other.cmp(&key)),
            None => {
                let rank = rank(head(key));
                self.find_by(|other| other.rank().cmp(&rank).then_with(|| other.bytes().cmp(key)))
            }
        }
    }

    fn find_by(&self, order: impl Fn(&MapKey) -> Ordering) -> Result<Place, Place> {
        let (hint, last) = (self.last_found.load(Relaxed), self.runs.len() - 1);
        let (mut run, near) = ((hint / RUN_KEYS_MAX).min(last), hint % RUN_KEYS_MAX);
        // A key belongs to the last run that does not begin above it.
        let begins_above = |run: &[(MapKey, V)]| order(&run[0].0).is_gt();
        if run > 0 && begins_above(&self.runs[run]) || run < last && !begins_above(&self.runs[run + 1]) {
            run = self.runs.partition_point(|run| !begins_above(run)).saturating_sub(1);
        }
        let (keys, mut from) = (&self.runs[run], 0);
        let found = loop {
            let at = from.max(near);
            match keys.get(at).filter(|_| at < near + 2).map(|(key, _)| order(key)) {
                Some(Ordering::Less) => from = at + 1,
                Some(Ordering::Equal) => break Ok(at),
                Some(Ordering::Greater) if at == from => break Err(at),
                _ => {
                    let found = keys[from..].binary_search_by(|(key, _)| order(key));
                    break found.map(|at| from + at).map_err(|at| from + at);
                }
            }
        };
        let (Ok(at) | Err(at)) = found;
        self.last_found.store(run * RUN_KEYS_MAX + at.min(keys.len() - 1), Relaxed);
        found.map(|at| (run, at)).map_err(|at| (run, at))
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&V> {
        self.find(key).ok().map(|(run, at)| &self.runs[run][at].1)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        self.find(key).ok().map(|(run, at)| &mut self.runs[run][at].1)
    }

    /// Has it this key?
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.find(key).is_ok()
    }

    /// Sets a key; returns what it had.
    pub fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        match self.find(key) {
            Ok((run, at)) => Some(std::mem::replace(&mut self.runs[run][at].1, value)),
            Err(place) => {
                self.insert_at(place, key, value);
                None
            }
        }
    }

    /// The value of a key, which `new` makes if there is none.
    pub fn get_or_insert_with(&mut self, key: &[u8], new: impl FnOnce() -> V) -> &mut V {
        let (run, at) = self.find(key).unwrap_or_else(|place| self.insert_at(place, key, new()));
        &mut self.runs[run][at].1
    }

    fn insert_at(&mut self, (mut run, mut at): Place, key: &[u8], value: V) -> Place {
        if self.runs.is_empty() {
            self.runs.push_back(Vec::new());
        } else if self.runs[run].len() == RUN_KEYS_MAX {
            // Keys that are appended leave full runs behind.
            let is_appended = (run + 1, at) == (self.runs.len(), RUN_KEYS_MAX);
            let (kept, mut upper) =
                (if is_appended { at } else { RUN_KEYS_MAX / 2 }, Vec::with_capacity(RUN_KEYS_MAX));
            upper.extend(self.runs[run].drain(kept..));
            self.runs.insert(run + 1, upper);
            if at > kept || is_appended {
                (run, at) = (run + 1, at - kept);
            }
        }
        self.runs[run].insert(at, (MapKey::new(key), value));
        self.len += 1;
        *self.last_found.get_mut() = run * RUN_KEYS_MAX + at;
        (run, at)
    }

    /// Takes a key out.
    pub fn remove(&mut self, key: &[u8]) -> Option<V> {
        let (run, at) = self.find(key).ok()?;
        let (_, value) = self.runs[run].remove(at);
        match self.runs[run].len() {
            0 => drop(self.runs.remove(run)),
            left if left == RUN_KEYS_MAX / 8 => self.runs[run].shrink_to(2 * left),
            _ => {}
        }
        self.len -= 1;
        Some(value)
    }

    /// Everything, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        self.runs.iter().flatten().map(|(key, value)| (key.bytes(), value))
    }

    /// The values, to change them.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.runs.iter_mut().flatten().map(|(_, value)| value)
    }

    /// What lies in a range; an inverted range is empty.
    pub fn range<'a>(
        &'a self,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], &'a V)> + use<'a, V> {
        let (Ok(start) | Err(start)) = self.find(&range.start);
        let (Ok(end) | Err(end)) =
            if range.end.is_empty() { Err((self.runs.len(), 0)) } else { self.find(&range.end) };
        let (end, runs) = (end.max(start), &self.runs);
        let part = move |run: usize| {
            let keys = if run == end.0 { &runs[run][..end.1] } else { &runs[run][..] };
            if run == start.0 { &keys[start.1..] } else { keys }
        };
        (start.0..runs.len().min(end.0 + 1)).flat_map(part).map(|(key, value)| (key.bytes(), value))
    }

    /// Everything, in order. Memory is given back on the way.
    pub fn into_entries(self) -> impl ExactSizeIterator<Item = (Key, V)> {
        let mut entries = self.runs.into_iter().flatten().map(|(key, value)| (key.bytes().to_vec(), value));
        (0..self.len).map(move |_| entries.next().expect("they have been counted"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys that differ late, and in their zeros at the end, around the head's end and the longest inline key.
    fn key() -> impl Strategy<Value = Key> {
        (0..33usize, vec(0..2u8, 0..3), prop_oneof![Just(0usize), Just(17)])
            .prop_map(|(zeros, middle, more)| [vec![0; zeros], middle, vec![0; more]].concat())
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
            prop_assert!(map.range(&range).rev().map(|(k, _)| k).eq(model.keys().rev().filter(|k| range.contains(k))));
            prop_assert!(map.into_entries().eq(model));
        }
    }
}
