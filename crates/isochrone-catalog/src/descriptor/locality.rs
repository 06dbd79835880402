//! Where a table lives among the regions of its database, and the keys of one that is regional by row.
//!
//! Each index of such a table has the region column before the keys that were declared, and a partition for
//! each region. A *bare* key is a key of an index with the region left out. No row is stored under one.
//!
//!     key        table, index | region | declared keys ..
//!     bare key   table, index |          declared keys ..

use std::borrow::Cow;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Key, KeyRange};
use isochrone_syntax::ast::Locality;
use isochrone_types::{Datum, Error, SqlState};

use super::{IndexDescriptor, Partitions, TableDescriptor};

/// The hidden column that a table gets when REGIONAL BY ROW names none.
pub const REGION_COLUMN: &str = "crdb_region";
/// The hint for who names it where that is not possible.
pub const OWN_REGION_COLUMN: &str =
    "Only queries can name the hidden region column. REGIONAL BY ROW AS takes a column of your own.";

/// LOCALITY.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum TableLocality {
    /// Where its database is, or the table that it is a partition of.
    #[default]
    Inherited,
    /// In this region.
    Region(String),
    /// Read in all regions.
    Global,
    /// Each row is in the region that it names.
    ByRow,
}

impl IndexDescriptor {
    /// Its keys without the region that leads them.
    pub fn declared_columns(&self) -> &[(u32, bool)] {
        &self.columns[usize::from(self.by_region)..]
    }

    /// The index as it was declared.
    pub fn declared(&self) -> Cow<'_, IndexDescriptor> {
        if !self.by_region {
            return Cow::Borrowed(self);
        }
        let mut index = self.clone();
        index.columns.remove(0);
        (index.by_region, index.partitions) = (false, Partitions::default());
        index.renumber_keys(|n| n.saturating_sub(1));
        Cow::Owned(index)
    }

    /// Puts a region column before the declared keys.
    pub fn lead_with_region(&mut self, column: u32, partitions: Partitions) {
        self.columns.insert(0, (column, false));
        (self.by_region, self.partitions) = (true, partitions);
        self.renumber_keys(|n| n + 1);
    }

    fn renumber_keys(&mut self, to: fn(usize) -> usize) {
        self.keys = std::mem::take(&mut self.keys).into_iter().map(|(n, key)| (to(n), key)).collect();
        if let Some(keys) = &mut self.sort_keys {
            keys.collators =
                std::mem::take(&mut keys.collators).into_iter().map(|(n, c)| (to(n), c)).collect();
        }
    }
}

impl Partitions {
    /// Of partitions by region: the keys of one, in the index with this prefix. Each reaches up to the next,
    /// so no shard is needed between them.
    pub fn region_span(&self, prefix: &[u8], oid: u32) -> Option<KeyRange> {
        let own = &self.list.iter().find(|partition| partition.oid == oid)?.values.first()?.1;
        let all = || self.list.iter().flat_map(|partition| &partition.values).map(|(_, key)| key);
        let mut span = KeyRange::prefix(prefix);
        if all().any(|key| key < own) {
            span.start = [prefix, &own[..]].concat();
        }
        if let Some(next) = all().filter(|key| *key > own).min() {
            span.end = [prefix, &next[..]].concat();
        }
        Some(span)
    }
}

impl TableDescriptor {
    /// Is it REGIONAL BY ROW?
    #[inline]
    pub fn is_by_row(&self) -> bool {
        self.primary.by_region
    }

    /// Then the position of its region column.
    pub fn region_position(&self) -> Option<usize> {
        self.position(self.primary.columns.first().filter(|_| self.is_by_row())?.0)
    }

    /// The same, if that is [`REGION_COLUMN`] and was not declared.
    pub fn hidden_region_position(&self) -> Option<usize> {
        self.region_position().filter(|at| self.columns[*at].hidden)
    }

    /// Then its regions: names, and values in key encoding.
    pub fn region_keys(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let partitions = self.primary.partitions.list.iter().filter(|_| self.is_by_row());
        partitions.filter_map(|p| Some((p.name.as_str(), &p.values.first()?.1[..])))
    }

    /// The value of one in key encoding.
    pub fn region_key(&self, name: &str) -> Option<&[u8]> {
        self.region_keys().find(|(own, _)| *own == name).map(|(_, key)| key)
    }

    /// The region in a key of one of its indexes, in key encoding.
    pub fn region_in(&self, key: &[u8]) -> Option<&[u8]> {
        let columns = key.get(INDEX_PREFIX_BYTES..)?;
        self.region_keys().map(|(_, region)| region).find(|region| columns.starts_with(region))
    }

    /// Such a key without its region.
    pub fn bare_key(&self, key: &[u8]) -> Option<Key> {
        let skipped = INDEX_PREFIX_BYTES + self.region_in(key)?.len();
        Some([&key[..INDEX_PREFIX_BYTES], &key[skipped..]].concat())
    }

    /// What a bare key is in each region. In any other table a key stands for itself.
    pub fn in_all_regions(&self, bare: Key) -> Vec<Key> {
        if !self.is_by_row() {
            return vec![bare];
        }
        self.region_keys().map(|(_, region)| key_in_region(&bare, region)).collect()
    }

    /// 23514 unless a row of a table that is regional by row names one of its regions.
    pub fn check_region(&self, row: &[Datum]) -> Result<(), Error> {
        let Some(at) = self.region_position() else { return Ok(()) };
        let (column, mut key) = (&self.columns[at], Key::new());
        self.primary.encode_key(0, &row[at], &column.ty, &mut key)?;
        if self.region_keys().any(|(_, region)| *region == key[..]) {
            return Ok(());
        }
        let message = format!(
            "column \"{}\" of relation \"{}\" must name a region of the database",
            column.name, self.name
        );
        let names = Vec::from_iter(self.region_keys().map(|(name, _)| name));
        Err(Error::new(SqlState::CHECK_VIOLATION, message)
            .with_hint(format!("Its regions are {}.", names.join(", ")))
            .with_table(self.schema.clone(), self.name.clone())
            .with_column(column.name.clone()))
    }

    /// Its locality as a statement would give it.
    pub fn written_locality(&self) -> Locality {
        match &self.locality {
            TableLocality::Inherited => Locality::InRegion(None),
            TableLocality::Region(name) => Locality::InRegion(Some(name.clone())),
            TableLocality::Global => Locality::Global,
            TableLocality::ByRow => {
                let column = self.region_position().map(|at| &self.columns[at]);
                Locality::ByRow(column.filter(|column| !column.hidden).map(|column| column.name.clone()))
            }
        }
    }
}

/// What a bare key is in the region with this value.
pub fn key_in_region(bare: &[u8], region: &[u8]) -> Key {
    [&bare[..INDEX_PREFIX_BYTES], region, &bare[INDEX_PREFIX_BYTES..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::{KeyOptions, Partition};

    fn partitions() -> Partitions {
        let one = |(oid, byte): (u32, u8)| Partition {
            oid,
            name: oid.to_string(),
            values: vec![(String::new(), vec![byte])],
        };
        Partitions { columns: 1, list: [(1, 9), (2, 3), (3, 6)].map(one).to_vec() }
    }

    #[test]
    fn the_regions_cover_their_index_without_gaps() {
        for byte in 0..=255 {
            let holds = |oid: &u32| partitions().region_span(&[7], *oid).unwrap().contains(&[7, byte, 1]);
            let expected = match byte {
                ..6 => 2,
                6..9 => 3,
                _ => 1,
            };
            assert_eq!(Vec::from_iter((1..=3).filter(holds)), [expected], "{byte}");
        }
    }

    #[test]
    fn an_index_gets_its_declared_form_back() {
        let keys = [(1, KeyOptions { nulls_flipped: true, ..KeyOptions::default() })].into();
        let declared = IndexDescriptor { columns: vec![(1, true), (2, false)], keys, ..Default::default() };
        let mut index = declared.clone();
        index.lead_with_region(5, partitions());
        assert!(index.keys[&2].nulls_flipped);
        assert_eq!(*index.declared(), declared);
    }
}
