//! Sets of keys that consist of ranges.

use std::fmt;
use std::sync::Arc;

use crate::codec::{DecodeError, Reader, put_bytes, put_u64};
use crate::{Key, KeyRange};

/// A set of keys. Its ranges ascend, none is empty, and no two touch. So equal sets have equal ranges.
/// Clones share them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct RangeSet(Arc<[KeyRange]>);

impl RangeSet {
    /// Its ranges, in key order.
    pub fn iter(&self) -> std::slice::Iter<'_, KeyRange> {
        self.0.iter()
    }

    /// The number of its ranges.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it holds no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its lowest key. That of the empty set is the empty key.
    pub fn start(&self) -> &[u8] {
        self.0.first().map_or(&[], |range| &range.start)
    }

    /// The smallest range that holds it.
    pub fn hull(&self) -> KeyRange {
        match self.0.last() {
            Some(last) => KeyRange::new(self.start(), last.end.clone()),
            None => KeyRange::new([0], [0]),
        }
    }

    /// The range that holds this key.
    pub fn range_of(&self, key: &[u8]) -> Option<&KeyRange> {
        self.ending_after(key).first().filter(|range| range.start.as_slice() <= key)
    }

    /// Whether one of its ranges begins with this key.
    pub fn has_start(&self, key: &[u8]) -> bool {
        self.range_of(key).is_some_and(|range| range.start == key)
    }

    /// Whether it holds this key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.range_of(key).is_some()
    }

    /// Whether it holds every key of a range.
    pub fn contains_range(&self, other: &KeyRange) -> bool {
        other.is_empty() || self.range_of(&other.start).is_some_and(|range| range.contains_range(other))
    }

    /// Whether it holds every key of another set.
    pub fn contains_set(&self, other: &RangeSet) -> bool {
        other.iter().all(|range| self.contains_range(range))
    }

    /// Its ranges that share a key with `other`, uncut.
    pub fn overlapping(&self, other: &KeyRange) -> &[KeyRange] {
        let rest = self.ending_after(&other.start);
        &rest[..rest.partition_point(|range| range.overlaps(other))]
    }

    /// Whether it shares a key with a range.
    pub fn overlaps(&self, other: &KeyRange) -> bool {
        !self.overlapping(other).is_empty()
    }

    /// Whether it shares a key with another set.
    pub fn overlaps_set(&self, other: &RangeSet) -> bool {
        other.iter().any(|range| self.overlaps(range))
    }

    /// Its keys within a range.
    pub fn within(&self, other: &KeyRange) -> RangeSet {
        RangeSet(self.overlapping(other).iter().map(|range| range.intersect(other)).collect())
    }

    /// The keys that both sets hold.
    pub fn intersection(&self, other: &RangeSet) -> RangeSet {
        let common = other.iter().flat_map(|b| self.overlapping(b).iter().map(move |a| a.intersect(b)));
        RangeSet(common.collect())
    }

    /// The keys that either set holds.
    pub fn union(&self, other: &RangeSet) -> RangeSet {
        self.iter().chain(other).cloned().collect()
    }

    /// Its keys that `other` does not hold.
    pub fn without(&self, other: &RangeSet) -> RangeSet {
        let mut gaps = Vec::new();
        let mut from = Some(Key::new());
        for range in other {
            let gap = from.filter(|from| *from < range.start);
            gaps.extend(gap.map(|from| KeyRange::new(from, range.start.clone())));
            from = (!range.end.is_empty()).then(|| range.end.clone());
        }
        gaps.extend(from.map(|from| KeyRange::new(from, Key::new())));
        self.intersection(&RangeSet(gaps.into()))
    }

    /// Appends the number of ranges, and the start and end of each.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.len() as u64);
        for range in self {
            put_bytes(out, &range.start);
            put_bytes(out, &range.end);
        }
    }

    /// The inverse of [`RangeSet::encode`]. The ranges may overlap, and come in any order.
    ///
    /// # Errors
    /// The bytes end too early.
    pub fn decode(r: &mut Reader) -> Result<RangeSet, DecodeError> {
        (0..r.count(2)?).map(|_| Ok(KeyRange { start: r.key()?, end: r.key()? })).collect()
    }

    fn ending_after(&self, key: &[u8]) -> &[KeyRange] {
        &self.0[self.0.partition_point(|range| !range.end.is_empty() && range.end.as_slice() <= key)..]
    }
}

impl FromIterator<KeyRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> RangeSet {
        RangeSet::from(Vec::from_iter(ranges))
    }
}

impl From<Vec<KeyRange>> for RangeSet {
    fn from(mut ranges: Vec<KeyRange>) -> RangeSet {
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = kept.end.is_empty() || next.start <= kept.end;
            if touches && !kept.contains_range(next) {
                kept.end = std::mem::take(&mut next.end);
            }
            touches
        });
        RangeSet(ranges.into())
    }
}

impl From<KeyRange> for RangeSet {
    fn from(range: KeyRange) -> RangeSet {
        RangeSet::from(vec![range])
    }
}

impl<'a> IntoIterator for &'a RangeSet {
    type Item = &'a KeyRange;
    type IntoIter = std::slice::Iter<'a, KeyRange>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Debug for RangeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|range| &range.start..&range.end)).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key(n: u8) -> Key {
        if n == 0 { Key::new() } else { vec![n] }
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        (0..12u8, 0..12u8).prop_map(|(start, end)| KeyRange::new(key(start), key(end)))
    }

    /// The obvious form of a set: one bit for each key.
    fn bits<'a>(ranges: impl IntoIterator<Item = &'a KeyRange>) -> u16 {
        let of = |range: &KeyRange| (0..12).filter(|n| range.contains(&key(*n))).map(|n| 1u16 << n).sum();
        ranges.into_iter().map(of).fold(0, |all, one: u16| all | one)
    }

    proptest! {
        #[test]
        fn operations_agree_with_bits(a in vec(range(), 0..5), b in vec(range(), 0..5), one in range()) {
            let (x, y, z) = (bits(&a), bits(&b), bits([&one]));
            let (a, b) = (RangeSet::from(a), RangeSet::from(b));
            let results =
                [(a.union(&b), x | y), (a.intersection(&b), x & y), (a.without(&b), x & !y), (a.within(&one), x & z)];
            for (set, want) in results {
                prop_assert_eq!(bits(&set), want);
                prop_assert_eq!(set.len() as u32, (want & !(want << 1)).count_ones());
            }
            prop_assert_eq!((a.contains_set(&b), a.overlaps_set(&b)), (y & !x == 0, x & y != 0));
            prop_assert_eq!((a.contains_range(&one), a.overlaps(&one)), (z & !x == 0, x & z != 0));
            prop_assert!((0..12).all(|n| a.contains(&key(n)) == (x >> n & 1 == 1)));
            prop_assert_eq!(bits([&a.hull()]) & x, x);

            let mut bytes = Vec::new();
            a.encode(&mut bytes);
            prop_assert_eq!(RangeSet::decode(&mut Reader::new(bytes.into())), Ok(a));
        }
    }
}
