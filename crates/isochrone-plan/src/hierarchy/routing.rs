//! Finds the partition that takes a row, and checks that a partition takes one (HI2).
//!
//! Failure: 23514 for a row without a partition.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::bound::sql_of;
use isochrone_catalog::descriptor::{PartitionStrategy, TableDescriptor};
use isochrone_catalog::hierarchy::PartitionMap;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_types::text::to_text;
use isochrone_types::{Datum, Error, Settings, SqlState};

use super::table_in;
use crate::bind::formula::{Formula, Yields};
use crate::expr::{ColId, Expr};

/// The direct partition that takes a key.
pub(super) fn find(map: &PartitionMap, key: &[Datum], settings: &Settings) -> Result<Option<u32>, Error> {
    Ok(match map.key.strategy {
        PartitionStrategy::Hash => map.find_hash(map.hash(key, settings)?),
        PartitionStrategy::Range | PartitionStrategy::List => map.find(key),
    })
}

/// The leaf below `root` that would store a unique key, whose values `column` gives by their names (HI3).
pub(crate) fn partition_with(
    catalog: &CatalogSnapshot,
    root: u32,
    column: impl Fn(&str) -> Option<Datum>,
) -> Result<Option<&Arc<TableDescriptor>>, Error> {
    static SETTINGS: std::sync::LazyLock<Settings> = std::sync::LazyLock::new(Settings::default);
    let mut table = table_in(catalog, root)?;
    while let Some(map) = catalog.partition_map(table.oid) {
        let key = map.key.parts.iter().map(|part| column(&table.column(part.column)?.name));
        let key: Option<Vec<Datum>> = key.collect();
        let key = key.ok_or_else(|| Error::internal("a unique key lacks a part of the partition key"))?;
        let Some(oid) = find(map, &key, &SETTINGS)? else { return Ok(None) };
        table = table_in(catalog, oid)?;
    }
    Ok(Some(table))
}

/// The table that routes the rows which this role loads into a partition: the highest above it that hashes
/// sort keys. A dump names the partitions of another version of ICU for them (ADR 82).
pub fn rerouting_ancestor(names: &Names, partition: &TableDescriptor) -> Option<u32> {
    let catalog = &names.snapshot;
    let hashes = |oid| catalog.partition_map(oid).is_some_and(|map| map.hashes_sort_keys());
    let top = catalog.partition_ancestors(partition).filter(|above| hashes(above.oid)).last()?;
    // A grant on one partition must not open the others.
    let may_write_all = catalog.owns(names.role, top.oid) && !catalog.policies_apply(names.role, top);
    // A parallel restore truncates each partition as it loads it, which would lose the rows sent there.
    let committed = names.db.committed().of(catalog.database);
    let is_truncated = |leaf: &Arc<TableDescriptor>| {
        committed.table_by_oid(leaf.oid).is_some_and(|old| old.table.table_id != leaf.table_id)
    };
    (may_write_all && !catalog.leaves(partition.oid).into_iter().any(is_truncated)).then_some(top.oid)
}

#[derive(Debug)]
enum Part {
    /// A position in the row.
    Column(usize),
    /// An expression over the partitioned table's own columns.
    Computed(Formula),
}

/// Computes the key of one partitioned table from the rows of a table above or below it.
#[derive(Debug)]
pub(super) struct Router {
    table: Arc<TableDescriptor>,
    pub map: Arc<PartitionMap>,
    /// Where those rows have each of its columns.
    positions: Vec<Option<usize>>,
    parts: Vec<Part>,
}

impl Router {
    pub fn new(
        view: &dyn CatalogView,
        table: &Arc<TableDescriptor>,
        rows_of: &TableDescriptor,
    ) -> Result<Router, Error> {
        let incomplete = || Error::internal(format!("the partition key of \"{}\" is incomplete", table.name));
        let map = view.names().and_then(|n| n.snapshot.partition_map(table.oid)).ok_or_else(incomplete)?;
        let positions = Vec::from_iter(table.columns.iter().map(|column| rows_of.position_of(&column.name)));
        let mut parts = Vec::new();
        for part in &map.key.parts {
            parts.push(match &part.expression {
                Some(text) => Part::Computed(Formula::fixed(view, table, text, Yields::Any(part.ty))?),
                None => Part::Column(
                    table.position(part.column).and_then(|at| positions[at]).ok_or_else(incomplete)?,
                ),
            });
        }
        Ok(Router { table: table.clone(), map: map.clone(), positions, parts })
    }

    /// The parts of the key over a statement's columns. One that is too deep to match is `None`.
    pub fn exprs(&self, cols: &[ColId]) -> Vec<Option<Expr>> {
        let own = Vec::from_iter(self.positions.iter().map(|at| cols[at.unwrap_or(0)]));
        let parts = self.parts.iter().zip(&self.map.key.parts).map(|(part, declared)| match part {
            Part::Column(at) => Some(Expr::col(cols[*at], declared.ty)),
            Part::Computed(formula) => formula.over(&own),
        });
        parts.collect()
    }

    /// Whether the key depends on one of these positions of the row.
    pub fn reads(&self, positions: &BTreeSet<usize>) -> bool {
        self.parts.iter().any(|part| match part {
            Part::Column(at) => positions.contains(at),
            Part::Computed(formula) => formula
                .references
                .iter()
                .filter_map(|own| self.positions[*own])
                .any(|at| positions.contains(&at)),
        })
    }

    fn key(&self, row: &[Datum], settings: &Settings) -> Result<Vec<Datum>, Error> {
        let own =
            || Vec::from_iter(self.positions.iter().map(|at| at.map_or(Datum::Null, |at| row[at].clone())));
        let value = |part: &Part| match part {
            Part::Column(at) => Ok(row[*at].clone()),
            Part::Computed(formula) => formula.compute(&own(), settings),
        };
        self.parts.iter().map(value).collect()
    }

    /// The oid of the direct partition that takes a row.
    pub fn route(&self, row: &[Datum], settings: &Settings) -> Result<u32, Error> {
        let key = self.key(row, settings)?;
        find(&self.map, &key, settings)?.ok_or_else(|| self.no_partition(&key, settings))
    }

    fn no_partition(&self, key: &[Datum], settings: &Settings) -> Error {
        let (table, mut names, mut values) = (&self.table, Vec::new(), Vec::new());
        for (part, value) in self.map.key.parts.iter().zip(key) {
            let column = table.column(part.column).map(|column| column.name.as_str());
            names.extend(column.or(part.expression.as_deref().map(sql_of)));
            values.push(if value.is_null() { "null".to_owned() } else { to_text(value, &part.ty, settings) });
        }
        let (names, values) = (names.join(", "), values.join(", "));
        let detail = format!("Partition key of the failing row contains ({names}) = ({values}).");
        let message = format!("no partition of relation \"{}\" found for row", table.name);
        Error::new(SqlState::CHECK_VIOLATION, message)
            .with_detail(settings.catalog.row_detail(&[table.oid], detail))
            .with_table(table.schema.clone(), table.name.clone())
    }
}

/// The constraint of a partition: each table above it routes the row towards it.
#[derive(Debug)]
pub struct PartitionCheck(Vec<(Router, u32)>);

impl PartitionCheck {
    /// `None` if the table is no partition.
    pub fn of(view: &dyn CatalogView, table: &Arc<TableDescriptor>) -> Result<Option<PartitionCheck>, Error> {
        let (mut levels, mut below) = (Vec::new(), table.oid);
        for parent in view.names().into_iter().flat_map(|names| names.snapshot.partition_ancestors(table)) {
            levels.push((Router::new(view, parent, table)?, std::mem::replace(&mut below, parent.oid)));
        }
        Ok((!levels.is_empty()).then_some(PartitionCheck(levels)))
    }

    /// What remains of it for rows that a [`rerouting_ancestor`] routes.
    pub(super) fn without_hashed_sort_keys(mut self) -> PartitionCheck {
        self.0.retain(|(router, _)| !router.map.hashes_sort_keys());
        self
    }

    /// Whether the partition takes this row, which has its columns.
    pub fn admits(&self, row: &[Datum], settings: &Settings) -> Result<bool, Error> {
        for (router, below) in self.0.iter().rev() {
            if find(&router.map, &router.key(row, settings)?, settings)? != Some(*below) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The partition that takes a row of this one, `table`, in its place. `None` if no other one does.
    pub fn other_partition(
        &self,
        view: &dyn CatalogView,
        table: &TableDescriptor,
        row: &[Datum],
        settings: &Settings,
    ) -> Result<Option<Arc<TableDescriptor>>, Error> {
        let (Some((root, _)), Some(names), false) =
            (self.0.last(), view.names(), self.admits(row, settings)?)
        else {
            return Ok(None);
        };
        let mut level = &root.table;
        while level.is_partitioned() {
            let router = Router::new(view, level, table)?;
            let Some(oid) = find(&router.map, &router.key(row, settings)?, settings)? else {
                return Ok(None);
            };
            level = super::table_in(&names.snapshot, oid)?;
        }
        Ok(Some(level.clone()))
    }

    /// The root of the hierarchy, if a change at these positions can take a row out of the partition.
    pub(crate) fn root_if_moved_by(&self, positions: &BTreeSet<usize>) -> Option<&Arc<TableDescriptor>> {
        let (top, _) = self.0.last()?;
        self.0.iter().any(|(router, _)| router.reads(positions)).then_some(&top.table)
    }

    /// The error for a row that a partition does not take.
    pub fn violation(table: &TableDescriptor) -> Error {
        let message = format!("new row for relation \"{}\" violates partition constraint", table.name);
        Error::new(SqlState::CHECK_VIOLATION, message).with_table(table.schema.clone(), table.name.clone())
    }
}
