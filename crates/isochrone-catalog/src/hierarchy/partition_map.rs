//! The bounds of one table's partitions, sorted so that a key finds its partition by binary search.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_types::strings::collation::{Collator, key_type};
use isochrone_types::{Datum, Error, Settings, partition_hash};

use crate::CatalogSnapshot;
use crate::descriptor::{PartitionBound, PartitionKey, PartitionStrategy, RangeValue};

/// The bound of a range partition.
#[derive(Clone, Debug)]
pub struct PartitionRange {
    /// The lower end, which is included.
    pub from: Vec<RangeValue>,
    /// The upper end, which is not.
    pub to: Vec<RangeValue>,
    /// The partition.
    pub oid: u32,
}

/// See the module. Partitions are named by their oids.
#[derive(Debug)]
pub struct PartitionMap {
    /// The key of the partitioned table.
    pub key: Arc<PartitionKey>,
    /// What orders each part of the key, unless code points do.
    pub collators: Vec<Option<Collator>>,
    /// The ranges, ascending.
    pub ranges: Vec<PartitionRange>,
    /// The listed values other than NULL, ascending.
    pub values: Vec<(Datum, u32)>,
    /// The partition that lists NULL.
    pub null: Option<u32>,
    /// Hash partitions, by modulus and then by remainder.
    pub hashes: BTreeMap<u32, BTreeMap<u32, u32>>,
    /// The default partition.
    pub default: Option<u32>,
}

impl PartitionMap {
    /// Sorts bounds, which must be disjoint (HI2).
    pub fn new<'a>(
        catalog: &CatalogSnapshot,
        key: Arc<PartitionKey>,
        bounds: impl Iterator<Item = (u32, &'a PartitionBound)>,
    ) -> Self {
        let (mut ranges, mut values) = (Vec::new(), Vec::new());
        let collators = key.parts.iter().map(|part| {
            let is_for_patterns = part.class.as_ref().is_some_and(|class| class.ends_with("_pattern_ops"));
            catalog.collator(part.collation.as_ref(), part.ty).filter(|_| !is_for_patterns)
        });
        let mut map = PartitionMap {
            collators: collators.collect(),
            key,
            ranges: Vec::new(),
            values: Vec::new(),
            null: None,
            hashes: BTreeMap::new(),
            default: None,
        };
        for (oid, bound) in bounds {
            match bound {
                PartitionBound::Default => map.default = Some(oid),
                PartitionBound::List(listed) => {
                    map.null = map.null.or(listed.iter().any(Datum::is_null).then_some(oid));
                    values.extend(listed.iter().filter(|value| !value.is_null()).map(|v| (v.clone(), oid)));
                }
                PartitionBound::Range { from, to } => {
                    ranges.push(PartitionRange { from: from.clone(), to: to.clone(), oid })
                }
                PartitionBound::Hash { modulus, remainder } => {
                    map.hashes.entry(*modulus).or_default().insert(*remainder, oid);
                }
            }
        }
        ranges.sort_by(|a, b| map.compare_ends(&a.from, &b.from));
        values.sort_by(|a, b| map.compare(0, &a.0, &b.0));
        PartitionMap { ranges, values, ..map }
    }

    /// Compares two values of one part of the key, under its collation.
    pub fn compare(&self, part: usize, a: &Datum, b: &Datum) -> Ordering {
        self.collators[part].as_ref().map_or_else(|| a.cmp(b), |collator| collator.compare(a, b))
    }

    /// The collator of a part, if it finds different texts equal.
    pub fn nondeterministic(&self, part: usize) -> Option<&Collator> {
        self.collators[part].as_ref().filter(|collator| !collator.is_deterministic())
    }

    /// Compares the ends of two ranges.
    pub fn compare_ends(&self, a: &[RangeValue], b: &[RangeValue]) -> Ordering {
        let mut orders = a.iter().zip(b).enumerate().map(|(part, pair)| match pair {
            (RangeValue::Value(a), RangeValue::Value(b)) => self.compare(part, a, b),
            (a, b) => a.cmp(b),
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// Compares the end of a range with a key without NULLs, or with the first parts of one.
    pub fn compare_end(&self, end: &[RangeValue], key: &[Datum]) -> Ordering {
        let mut orders = end.iter().zip(key).enumerate().map(|(part, (end, value))| match end {
            RangeValue::Min => Ordering::Less,
            RangeValue::Value(end) => self.compare(part, end, value),
            RangeValue::Max => Ordering::Greater,
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// The range, list or default partition that takes a key.
    pub fn find(&self, key: &[Datum]) -> Option<u32> {
        let found = match (self.key.strategy, key) {
            _ if key.iter().any(Datum::is_null) => self.null,
            (PartitionStrategy::List, [value]) => {
                let at = self.values.binary_search_by(|(listed, _)| self.compare(0, listed, value));
                at.ok().map(|at| self.values[at].1)
            }
            _ => {
                let at = self.ranges.partition_point(|range| self.compare_end(&range.to, key).is_le());
                let range = self.ranges.get(at).filter(|range| self.compare_end(&range.from, key).is_le());
                range.map(|range| range.oid)
            }
        };
        found.or(self.default)
    }

    /// Whether it hashes sort keys. Those change with each version of ICU, so no other system agrees on them.
    pub fn hashes_sort_keys(&self) -> bool {
        self.key.strategy == PartitionStrategy::Hash
            && (0..self.collators.len()).any(|part| self.nondeterministic(part).is_some())
    }

    /// The hash of a key.
    pub fn hash(&self, key: &[Datum], settings: &Settings) -> Result<u64, Error> {
        let types = self.key.parts.iter().map(|part| part.ty);
        if (0..self.collators.len()).all(|part| self.nondeterministic(part).is_none()) {
            return partition_hash::of_key(key.iter().zip(types), settings);
        }
        let mut hashed = Vec::new();
        for (part, (value, ty)) in key.iter().zip(types).enumerate() {
            hashed.push(match self.nondeterministic(part) {
                Some(collator) => (collator.key(value)?, key_type(ty)),
                None => (value.clone(), ty),
            });
        }
        partition_hash::of_key(hashed.iter().map(|(value, ty)| (value, *ty)), settings)
    }

    /// The hash partition that takes a key with this hash.
    pub fn find_hash(&self, hash: u64) -> Option<u32> {
        let mut moduli = self.hashes.iter();
        moduli.find_map(|(modulus, all)| all.get(&((hash % u64::from(*modulus)) as u32)).copied())
    }

    /// All partitions in the order of their bounds. One that lists only NULL, and the default, come last.
    pub fn in_order(&self) -> Vec<u32> {
        let bounded = self.ranges.iter().map(|range| range.oid).chain(self.values.iter().map(|v| v.1));
        let hashed = self.hashes.values().flat_map(|all| all.values().copied());
        let mut seen = BTreeSet::new();
        bounded.chain(hashed).chain(self.null).chain(self.default).filter(|oid| seen.insert(*oid)).collect()
    }

    /// A partition that takes some key of a new bound. The default overlaps only another default.
    pub fn overlapping(&self, bound: &PartitionBound) -> Option<u32> {
        match bound {
            PartitionBound::Default => self.default,
            PartitionBound::List(values) => {
                let mut takers = values.iter().filter_map(|value| self.find(std::slice::from_ref(value)));
                takers.find(|oid| Some(*oid) != self.default)
            }
            PartitionBound::Range { from, to } => {
                let at = self.ranges.partition_point(|range| self.compare_ends(&range.to, from).is_le());
                let range = self.ranges.get(at).filter(|range| self.compare_ends(&range.from, to).is_lt());
                range.map(|range| range.oid)
            }
            // Of two moduli, the smaller divides the larger.
            PartitionBound::Hash { modulus, remainder } => self.hashes.iter().find_map(|(other, all)| {
                let common = *modulus.min(other);
                all.iter().find(|(taken, _)| **taken % common == remainder % common).map(|(_, oid)| *oid)
            }),
        }
    }
}
