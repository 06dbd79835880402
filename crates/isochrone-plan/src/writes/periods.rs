//! Foreign keys with PERIOD. The last value of a key is its *period*, and the others are its *group*. A child
//! needs parents of its group whose periods together cover its own.
//!
//! FK2 and FK3 of [`super::references`] hold for each of these parents. Their index has no entry for a whole key,
//! so [`parent_key`] names one that never has a value. Children always leave marks.

use std::collections::BTreeSet;

use isochrone_base::hash::fnv64;
use isochrone_base::keyspace::index_prefix;
use isochrone_base::{Key, KeyRange};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::{RowCodec, index_range, narrow};
use isochrone_kv::Page;
use isochrone_types::containers::range::{covers, overlap};
use isochrone_types::key::encode_key;
use isochrone_types::{Datum, Error, Settings, SqlState};

use super::references::{Link, MARKS, Values, incomplete};
use crate::index_codec::IndexCodec;

/// The rows that one search may come across, which bounds its memory.
const CANDIDATES_MAX: usize = 1_000_000;

/// Whether two keys are of one group, and their periods overlap.
pub fn meet(a: &[Datum], b: &[Datum]) -> bool {
    a.split_last().zip(b.split_last()).is_some_and(|(a, b)| a.1 == b.1 && overlap(a.0, b.0))
}

/// What stands for the index entry of these values, in the table that would store them.
pub(super) fn parent_key(
    link: &Link,
    table: &TableDescriptor,
    values: &[Datum],
) -> Result<Option<Key>, Error> {
    let mut encoded = link.key.parent_index.to_be_bytes().to_vec();
    for (value, at) in values.iter().zip(&link.parent_at) {
        let ty = link.parent.columns[*at].ty;
        let Some(value) = narrow(value.clone(), ty) else { return Ok(None) };
        encode_key(&value, &ty, false, &mut encoded)?;
    }
    Ok(Some([&index_prefix(table.table_id, MARKS)[..], &fnv64(&encoded).to_be_bytes()].concat()))
}

/// Finds the parents that [`meet`] a key. The caller does the reading.
pub struct ParentSearch<'a> {
    values: &'a [Datum],
    rows: RowCodec,
    /// The positions of the foreign key's columns in those rows.
    positions: Vec<usize>,
    /// Spans of the index, and rows that their entries lead to.
    unread: Vec<KeyRange>,
    candidates: BTreeSet<Key>,
    found: Vec<(Key, Values)>,
}

impl<'a> ParentSearch<'a> {
    /// `None`: no row can meet these values.
    pub fn new(link: &Link, values: &'a [Datum], settings: &Settings) -> Result<Option<Self>, Error> {
        let Some(table) = link.table_for(values)? else { return Ok(None) };
        let missing = || incomplete(&link.key);
        let names = link.parent_at.iter().map(|at| &link.parent.columns[*at].name);
        let positions: Vec<usize> =
            names.map(|name| table.position_of(name).ok_or_else(missing)).collect::<Result<_, _>>()?;
        let id = match &link.partitions {
            Some(catalog) => catalog.index_below(link.parent.oid, link.key.parent_index, table).map(|i| i.id),
            None => Some(link.key.parent_index),
        };
        let at = table.indexes.iter().position(|index| Some(index.id) == id).ok_or_else(missing)?;
        let (codec, mut conditions) = (IndexCodec::of_columns(table, at)?, Vec::new());
        for (n, at) in table.key_positions(codec.index()).into_iter().enumerate() {
            let own = positions.iter().position(|own| *own == at).ok_or_else(missing)?;
            let Some(value) = narrow(values[own].clone(), table.columns[at].ty) else { return Ok(None) };
            conditions.extend(codec.strategy(n, &codec.index().exclusion[n]).map(|how| (n, how, value)));
        }
        let unread =
            codec.candidates(&conditions, settings)?.unwrap_or_else(|| vec![index_range(table.table_id, 0)]);
        let (rows, candidates, found) = (RowCodec::new(table)?, BTreeSet::new(), Vec::new());
        Ok(Some(ParentSearch { values, rows, positions, unread, candidates, found }))
    }

    /// The ranges to read next, at most so many. The search is over when there is none.
    pub fn next_ranges(&mut self, most: usize) -> Vec<KeyRange> {
        self.unread.split_off(self.unread.len().saturating_sub(most))
    }

    /// Takes the first page of such a range.
    pub fn take(&mut self, page: Page) -> Result<(), Error> {
        let table = index_range(self.rows.table().table_id, 0);
        self.unread.extend(page.rest);
        for (key, value) in &page.rows {
            if table.contains(key) {
                let row = self.rows.decode(key, value)?;
                let values = Vec::from_iter(self.positions.iter().map(|at| row[*at].clone()));
                self.found.extend(meet(self.values, &values).then(|| (key.to_vec(), values)));
            } else {
                let row = self.rows.key_of_entry(value);
                self.unread.extend(self.candidates.insert(row.clone()).then(|| KeyRange::point(&row)));
            }
        }
        if self.candidates.len().max(self.found.len()) > CANDIDATES_MAX {
            let message = format!("a period overlaps more than {CANDIDATES_MAX} referenced rows");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// The primary keys and the values of the parents. `None`: they do not cover the period.
    pub fn finish(self) -> Option<Vec<(Key, Values)>> {
        let periods = self.found.iter().filter_map(|(_, values)| values.last());
        (!self.found.is_empty() && covers(periods, self.values.last()?)).then_some(self.found)
    }
}
