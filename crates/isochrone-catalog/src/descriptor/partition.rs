//! Partitions by list: names for the entries of an index whose first columns have certain values. They only say where rows are
//! kept (zones); queries, constraints and the keys of rows do not know of them.

use isochrone_base::{Key, KeyRange};

/// The partitions of an index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Partitions {
    /// How many of the index's first columns decide. 0: it has none.
    pub columns: usize,
    /// No value is in two of them.
    pub list: Vec<Partition>,
}

/// One of [`Partitions`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// What its zone is kept under.
    pub oid: u32,
    /// Unique in its index.
    pub name: String,
    /// Each as it was written, and in key encoding. That of DEFAULT is empty.
    pub values: Vec<(String, Key)>,
}

impl Partitions {
    /// The oid of the one that has the entry whose key goes on with these bytes behind the index's prefix.
    pub fn of(&self, columns: &[u8]) -> Option<u32> {
        let all = self.list.iter().flat_map(|p| p.values.iter().map(|(_, key)| (key, p.oid)));
        all.filter(|(key, _)| columns.starts_with(key)).max_by_key(|(key, _)| key.len()).map(|(_, oid)| oid)
    }

    /// The keys of one of them, in the index with this prefix.
    pub fn spans(&self, prefix: &[u8], oid: u32) -> Vec<KeyRange> {
        let all = self.list.iter().flat_map(|p| p.values.iter().map(|(_, key)| (key, p.oid)));
        let (default, mut listed): (Vec<_>, Vec<_>) = all.partition(|(key, _)| key.is_empty());
        let takes_rest = default.iter().any(|(_, of)| *of == oid);
        listed.sort();
        let (mut rest, mut spans) = (KeyRange::prefix(prefix), Vec::new());
        for (key, of) in listed {
            let span = KeyRange::prefix(&[prefix, key].concat());
            let before =
                KeyRange::new(std::mem::replace(&mut rest.start, span.end.clone()), span.start.clone());
            spans.extend(takes_rest.then_some(before).into_iter().chain((of == oid).then_some(span)));
        }
        spans.extend(takes_rest.then_some(rest));
        spans.retain(|span| !span.is_empty());
        spans
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_of_the_index_is_in_one_partition() {
        let partition = |oid, keys: &[&[u8]]| Partition {
            oid,
            name: String::new(),
            values: keys.iter().map(|key| (String::new(), key.to_vec())).collect(),
        };
        let list = vec![partition(1, &[&[9], &[2]]), partition(2, &[&[3], &[]]), partition(3, &[&[255]])];
        let partitions = Partitions { columns: 1, list };
        for byte in 0..=255 {
            let holds = |oid: &u32| partitions.spans(&[7], *oid).iter().any(|s| s.contains(&[7, byte, 1]));
            let expected = match byte {
                2 | 9 => 1,
                255 => 3,
                _ => 2,
            };
            assert_eq!(Vec::from_iter((1..=3).filter(holds)), [expected], "{byte}");
            assert_eq!(partitions.of(&[byte, 1]), Some(expected), "{byte}");
        }
        assert!(partitions.spans(&[7], 2).iter().all(|s| !s.contains(&[6, 255]) && !s.contains(&[8])));
    }
}
