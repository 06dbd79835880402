//! A version: the durable state of a tree. It never changes, and an [`Edit`] makes the next one.
//!
//!     level 0   tables in the order of their age; they may overlap
//!     level 1   one run, and so on down to level 6, which has the oldest rows
//!
//! Invariants
//!   LS2  Of two tables with the same key, the newer row is in the higher level, or later in level 0.
//!   LS3  A table is synced, with its name, before a manifest names it. It is removed only after a manifest
//!        without it is durable.

pub(crate) mod manifest;

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::{KeyRange, bank};

use crate::expiry::Expiry;
use crate::range_tombstones::RangeTombstones;
use crate::table::{Run, Table, overlapping};

pub(crate) const LEVELS: usize = 7;
pub(crate) const LAST_LEVEL: usize = LEVELS - 1;

/// See the module.
#[derive(Clone, Default)]
pub(crate) struct Version {
    /// It rises with each edit.
    pub number: u64,
    /// The tables of each level. Those of level 0 are no run: the oldest comes first.
    pub levels: [Run; LEVELS],
    /// All tables as runs, in the order in which a read looks at them. The first `depth` are of level 0.
    pub runs: Vec<Run>,
    pub depth: usize,
    /// The value files, by their ids. No manifest names them.
    pub values: BTreeMap<u64, Arc<Table>>,
    /// The range tombstones that are durable. Some of them may hide nothing any more.
    pub tombstones: Arc<RangeTombstones>,
    /// The thresholds by which its rows expire (LS5).
    pub expiry: Arc<Expiry>,
}

/// What a job changes.
#[derive(Default)]
pub(crate) struct Edit {
    /// Tables and value files.
    pub removed: Vec<Arc<Table>>,
    /// A run, or in level 0 tables in the order of their age. There they take the place of the removed tables, or
    /// else become the newest.
    pub added: Vec<Arc<Table>>,
    pub level: usize,
    pub added_values: Vec<Arc<Table>>,
    /// After a flush: the range tombstones of its last batch.
    pub tombstones: Option<Arc<RangeTombstones>>,
    pub expiry: Option<Arc<Expiry>>,
}

/// Tables in the order of their age as few runs, the newest first.
pub(crate) fn stack(tables: &[Arc<Table>]) -> Vec<Run> {
    let mut runs: Vec<Vec<Arc<Table>>> = Vec::new();
    for table in tables {
        let range = table.key_range();
        let height = runs.iter().rposition(|run| !overlapping(run, &range).is_empty()).map_or(0, |at| at + 1);
        runs.resize_with(runs.len().max(height + 1), Vec::new);
        let at = overlapping(&runs[height], &range).start;
        runs[height].insert(at, table.clone());
    }
    runs.into_iter().rev().map(Run::from).collect()
}

pub(crate) fn is_run(tables: &[Arc<Table>]) -> bool {
    tables.is_sorted_by(|a, b| a.last_key() < b.first_key())
}

pub(crate) fn bytes_of(tables: &[Arc<Table>]) -> u64 {
    tables.iter().map(|table| table.file_bytes).sum()
}

impl Version {
    pub fn new(levels: [Run; LEVELS], values: BTreeMap<u64, Arc<Table>>) -> Version {
        assert!(levels[1..].iter().all(|level| is_run(level)), "the tables of a level overlap");
        let mut runs = stack(&levels[0]);
        let depth = runs.len();
        runs.extend(levels[1..].iter().filter(|level| !level.is_empty()).cloned());
        Version { number: 0, levels, runs, depth, values, tombstones: Arc::default(), expiry: Arc::default() }
    }

    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.levels.iter().flat_map(|level| level.iter())
    }

    /// The tables that lie wholly in a range.
    pub fn tables_in(&self, range: &KeyRange) -> impl Iterator<Item = &Arc<Table>> {
        self.runs.iter().flat_map(|run| &run[overlapping(run, range)]).filter(|table| table.lies_in(range))
    }

    pub fn after(&self, edit: &Edit) -> Version {
        let removed = BTreeMap::from_iter(edit.removed.iter().map(|table| (table.id(), table)));
        let stays = |table: &&Arc<Table>| !removed.contains_key(&table.id());
        let levels = std::array::from_fn(|level| {
            let mut tables = Vec::from_iter(self.levels[level].iter().filter(stays).cloned());
            if level == edit.level {
                let place = self.levels[level].iter().position(|table| !stays(&table));
                let place =
                    place.filter(|_| !bank::has("merged-rows-count-as-newest")).unwrap_or(tables.len());
                tables.splice(place..place, edit.added.iter().cloned());
                if level > 0 {
                    tables.sort_by(|a, b| a.first_key().cmp(b.first_key()));
                }
            }
            tables.into()
        });
        let values = self.values.values().filter(stays).chain(&edit.added_values);
        Version {
            number: self.number + 1,
            tombstones: edit.tombstones.as_ref().unwrap_or(&self.tombstones).clone(),
            expiry: edit.expiry.as_ref().unwrap_or(&self.expiry).clone(),
            ..Version::new(levels, values.map(|file| (file.id(), file.clone())).collect())
        }
    }
}
