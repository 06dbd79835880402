//! Samples of the cluster's recent transactions, and the indexes that they show to share a leading key.
//!
//! A *tenant* is a value of an index's first column, whatever it stands for. Two indexes are *aligned* if
//! most transactions that use both do so with the same tenant. Aligned indexes form a *family*.
//!
//! Samples name keys and not shards. So they say at once what any other layout would cost.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::range::prefix_end;
use isochrone_base::{Key, KeyRange, RangeSet, keyspace};

use crate::components::Components;
use crate::row_ids::LANE_IDS;

/// Nothing is concluded from fewer samples.
pub(crate) const SAMPLES_MIN: usize = 4;
/// A transaction that writes counts as so many that only read: three replicas log and apply it.
const WORK_OF_A_COMMIT: u64 = 8;

/// A key that a sampled transaction has used.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Access {
    /// The key, or its beginning.
    pub key: Key,
    /// The bytes of its first column. If that is not known, the whole key counts as one column.
    pub tenant_bytes: Option<u64>,
    /// The commit wrote or validated it.
    pub is_committed: bool,
}

impl Access {
    pub(crate) fn index(&self) -> &[u8] {
        &self.key[..keyspace::prefix_bytes(&self.key)]
    }

    fn tenant(&self) -> &[u8] {
        let columns = &self.key[self.index().len()..];
        self.tenant_bytes.and_then(|bytes| columns.get(..bytes as usize)).unwrap_or(columns)
    }
}

/// New rows of a table without a primary key, which a transaction has made after another write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Append {
    /// The table's id.
    pub table: u32,
    /// What the table's sequence gave the first of them.
    pub number: i64,
    /// The key that they follow, or its beginning.
    pub host: Key,
}

/// One transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Sample {
    /// It stands for so many transactions an hour.
    pub per_hour: u32,
    /// The periods of sampling that have ended since its own.
    pub age: u8,
    /// Its keys, or some of them.
    pub keys: Vec<Access>,
    /// One for each table at most.
    pub appends: Vec<Append>,
}

impl Sample {
    pub(crate) fn work(&self) -> u64 {
        let commits = self.keys.iter().any(|access| access.is_committed);
        u64::from(self.per_hour) * if commits { WORK_OF_A_COMMIT } else { 1 }
    }

    /// The tenant of one of its keys. A journal has that of the row whose beginning it repeats.
    pub(crate) fn tenant_of<'a>(&'a self, access: &'a Access) -> &'a [u8] {
        if !is_journal(access.index()) {
            return access.tenant();
        }
        let mut tenants = self.keys.iter().filter(|other| !is_journal(other.index())).map(Access::tenant);
        let is_repeated =
            |tenant: &&[u8]| !tenant.is_empty() && access.key.starts_with(&key_of(access.index(), tenant));
        tenants.find(is_repeated).unwrap_or(access.tenant())
    }
}

fn is_journal(index: &[u8]) -> bool {
    keyspace::table_of(index) == Some(keyspace::JOURNALS)
}

/// Where a tenant begins in an index.
fn key_of(index: &[u8], tenant: &[u8]) -> Key {
    let bytes = if is_journal(index) { keyspace::JOURNAL_ROW_BYTES } else { usize::MAX };
    let key = [index, &tenant[..bytes.min(tenant.len())]].concat();
    keyspace::partition_of(&key).map(<[u8]>::to_vec).unwrap_or(key)
}

/// The tenants of an index that lie in a range of keys, which has some of them.
pub(crate) fn tenants_in(index: &[u8], range: &KeyRange) -> KeyRange {
    let tenant = |key: &Key| key.strip_prefix(index).unwrap_or_default().to_vec();
    KeyRange::new(tenant(&range.start), tenant(&range.end))
}

/// Tenants that begin alike have their journals in one place. That must not keep them from being spread.
fn drop_shared_journals(samples: &mut [Sample]) {
    let (mut tenants, mut shared) = (BTreeMap::new(), BTreeSet::new());
    for sample in &*samples {
        for access in sample.keys.iter().filter(|access| is_journal(access.index())) {
            let tenant = sample.tenant_of(access);
            let place = key_of(access.index(), tenant);
            if *tenants.entry(place.clone()).or_insert(tenant) != tenant {
                shared.insert(place);
            }
        }
    }
    let is_shared = |key: &Key| {
        key.get(..keyspace::prefix_bytes(key) + keyspace::JOURNAL_ROW_BYTES)
            .is_some_and(|place| shared.contains(place))
    };
    samples.iter_mut().for_each(|sample| sample.keys.retain(|access| !is_shared(&access.key)));
}

/// Rows that can follow their transaction into any shard tie no shards together.
fn drop_appended_rows(Sample { keys, appends, .. }: &mut Sample) {
    let commits = keys.iter().any(|access| access.is_committed);
    appends.retain(|append| commits && (0..LANE_IDS).contains(&append.number));
    for append in appends {
        let rows = keyspace::index_prefix(append.table, 0);
        keys.retain(|access| !(access.is_committed && access.index() == rows));
    }
}

/// The samples of all gateways.
#[derive(Debug, Default)]
pub struct Traffic {
    pub(crate) samples: Vec<Sample>,
    /// The number of each index's family, by the index's prefix.
    families: BTreeMap<Key, usize>,
}

impl Traffic {
    /// Finds the families.
    pub fn new(mut samples: Vec<Sample>) -> Traffic {
        samples.iter_mut().for_each(drop_appended_rows);
        drop_shared_journals(&mut samples);
        let indexes =
            Vec::from_iter(BTreeSet::from_iter(samples.iter().flat_map(|s| &s.keys).map(Access::index)));
        // For two indexes: the transactions that use both, and those of them with a tenant in common.
        let mut pairs: BTreeMap<(usize, usize), (usize, usize)> = BTreeMap::new();
        for sample in &samples {
            let number = |access: &Access| indexes.partition_point(|index| *index < access.index());
            let mut used =
                Vec::from_iter(sample.keys.iter().map(|access| (number(access), sample.tenant_of(access))));
            // A scan of a whole index has no tenant.
            used.retain(|(_, tenant)| !tenant.is_empty());
            used.sort_unstable();
            used.dedup();
            let by_index = Vec::from_iter(used.chunk_by(|a, b| a.0 == b.0));
            for (at, a) in by_index.iter().enumerate() {
                for b in &by_index[..at] {
                    let (both, common) = pairs.entry((a[0].0, b[0].0)).or_default();
                    *both += 1;
                    *common += usize::from(a.iter().any(|a| b.iter().any(|b| a.1 == b.1)));
                }
            }
        }
        let mut families = Components::new(indexes.len());
        for ((a, b), (both, common)) in pairs {
            if common >= SAMPLES_MIN && 4 * common >= 3 * both {
                families.connect(a, b);
            }
        }
        let families =
            indexes.iter().enumerate().map(|(n, index)| (index.to_vec(), families.of(n))).collect();
        Traffic { samples, families }
    }

    /// Transactions a second.
    pub fn rate(&self) -> u64 {
        rate(self.samples.iter())
    }

    pub(crate) fn family_of(&self, access: &Access) -> usize {
        self.families[access.index()]
    }

    /// The keys of these tenants in all indexes of a family.
    pub(crate) fn keys_of(&self, family: usize, tenants: &KeyRange) -> RangeSet {
        let range = |index: &Key| {
            let end = if tenants.end.is_empty() { prefix_end(index) } else { key_of(index, &tenants.end) };
            KeyRange::new(key_of(index, &tenants.start), end)
        };
        self.families.iter().filter(|(_, of)| **of == family).map(|(index, _)| range(index)).collect()
    }
}

/// Transactions a second.
pub(crate) fn rate<'a>(samples: impl Iterator<Item = &'a Sample>) -> u64 {
    samples.map(|sample| u64::from(sample.per_hour)).sum::<u64>() / 3_600
}
