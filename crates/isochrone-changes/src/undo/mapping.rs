//! Carries the rows of a transaction through the schema changes since. Columns are matched by their ids.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use isochrone_base::hash::fnv64;
use isochrone_base::{Key, Timestamp};
use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_catalog::former_key;
use isochrone_plan::hierarchy::PartitionCheck;
use isochrone_types::datum::are_identical;
use isochrone_types::{Datum, Error};

use super::Obstacle;
use super::script::{identifier, relation};
use crate::event::Scope;
use crate::{Change, Consumer, Table};

/// A row under today's catalog.
pub struct Row {
    /// The table or partition that stores it.
    pub table: Arc<Table>,
    /// Its key there.
    pub key: Key,
    /// Its columns, hidden ones included.
    pub values: Vec<Datum>,
}

/// Reverts the change of one row.
pub struct Step {
    /// The row as the transaction left it, unless it deleted it.
    pub present: Option<Row>,
    /// The row of before, unless the transaction inserted it.
    pub restored: Option<Row>,
    /// The names of the columns that were added since.
    pub added: Arc<[String]>,
}

fn is_identical(a: &Datum, b: &Datum) -> bool {
    are_identical(std::slice::from_ref(a), std::slice::from_ref(b))
}

impl Step {
    /// Both rows, if they have one key.
    pub fn as_update(&self) -> Option<(&Row, &Row)> {
        self.present.as_ref().zip(self.restored.as_ref()).filter(|(a, b)| a.key == b.key)
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        let mut keys = Vec::from_iter(self.present.iter().chain(&self.restored).map(|row| row.key.clone()));
        keys.dedup();
        keys
    }

    /// Is one of its keys as the transaction left it? An updated row keeps what is stored in added columns.
    pub(super) fn accept_stored(&mut self, key: &[u8], stored: Option<&[u8]>) -> Result<bool, Error> {
        let (present, stored) = match (self.present.as_mut().filter(|row| row.key == key), stored) {
            (Some(present), Some(stored)) => (present, stored),
            (present, stored) => return Ok(present.is_none() && stored.is_none()),
        };
        for (at, value) in present.table.codec.decode(key, stored)?.into_iter().enumerate() {
            if is_identical(&value, &present.values[at]) {
                continue;
            }
            let column = &present.table.descriptor.columns[at];
            // Removing the row would lose a value that somebody has set since.
            let is_lost = self.restored.is_none() && !column.is_generated();
            if is_lost || !self.added.contains(&column.name) {
                return Ok(false);
            }
            if let Some(row) = &mut self.restored
                && let Some(there) = row.table.descriptor.position_of(&column.name)
            {
                row.values[there] = value.clone();
            }
            present.values[at] = value;
        }
        Ok(true)
    }
}

/// From a table as the transaction left it to the same table today.
pub(super) struct Mapping {
    table: Arc<Table>,
    /// Where the rows of then have each of today's columns.
    sources: Vec<Option<usize>>,
    added: Arc<[String]>,
    /// Where they have the dropped columns whose names belong to other columns now.
    replaced: Vec<usize>,
    /// Set for a partition that has kept its parent. Some of its rows may belong to a sibling by now.
    bound: Option<PartitionCheck>,
    siblings: BTreeMap<u32, Arc<Table>>,
}

impl Mapping {
    /// Adds a warning for a dropped column, a lost parent, and a publication that may send only a part.
    pub fn new(
        then: &TableDescriptor,
        consumer: &Consumer,
        warnings: &mut Vec<String>,
    ) -> Result<Result<Mapping, Obstacle>, Error> {
        let catalog = &consumer.names.snapshot;
        let refuse = |what| Ok(Err(Obstacle::Schema(format!("table {} was {what} since", relation(then)))));
        let now = match catalog.table_by_oid(then.oid).map(|entry| &entry.table) {
            // Nothing records how a rewrite has computed the new values.
            Some(now) if now.table_id != then.table_id => return refuse("truncated, rewritten or restored"),
            // A later row with the same key would no longer be seen as a conflict.
            Some(now) if now.primary.columns != then.primary.columns => {
                return refuse("left without its primary key");
            }
            Some(now) => now,
            None => return refuse("dropped"),
        };
        let table = Scope::new(consumer, catalog).table(now, Timestamp::MIN)?;
        let mut replaced = Vec::new();
        for (at, column) in then.columns.iter().enumerate().filter(|(_, c)| now.column(c.id).is_none()) {
            let (name, table) = (identifier(&column.name), relation(now));
            warnings.push(format!("column {name} of {table} was dropped since, and is not restored"));
            replaced.extend(now.position_of(&column.name).map(|_| at));
        }
        if then.partition_of().is_some() && now.partition_of() != then.partition_of() {
            warnings.push(format!("{} was detached since, and its old parent stays as it is", relation(now)));
        }
        for publication in catalog.publications.values().filter(|p| p.published_as(catalog, now).is_some()) {
            // Which operations an undo needs is known only when it runs, but it never truncates.
            let [insert, update, delete, _] = publication.operations;
            if !(insert && update && delete) {
                let (name, table) = (identifier(&publication.name), relation(now));
                warnings.push(format!("publication {name} leaves out some kinds of changes to {table}"));
            }
        }
        let added = now.columns.iter().filter(|column| then.column(column.id).is_none());
        Ok(Ok(Mapping {
            sources: now.columns.iter().map(|column| then.position(column.id)).collect(),
            added: added.map(|column| column.name.clone()).collect(),
            replaced,
            bound: PartitionCheck::of(&*table.catalog, now)?
                .filter(|_| now.partition_of() == then.partition_of()),
            siblings: BTreeMap::new(),
            table,
        }))
    }

    pub fn step(&mut self, change: &Change) -> Result<Result<Step, Obstacle>, Error> {
        let (old, new) = (change.old.as_deref(), change.new.as_deref());
        let is_needed =
            |at: &&usize| old.is_some_and(|old| new.is_none_or(|new| !is_identical(&old[**at], &new[**at])));
        if let Some(at) = self.replaced.iter().find(is_needed) {
            let name = identifier(&change.table.descriptor.columns[*at].name);
            let table = relation(&self.table.descriptor);
            return Ok(Err(Obstacle::Schema(format!("column {name} of {table} was replaced since"))));
        }
        Ok(Ok(Step {
            present: new.map(|row| self.row(row)).transpose()?,
            restored: old.map(|row| self.row(row)).transpose()?,
            added: self.added.clone(),
        }))
    }

    fn row(&mut self, then: &[Datum]) -> Result<Row, Error> {
        let (table, own) = (&self.table, &self.table.descriptor);
        let values = Vec::from_iter(self.sources.iter().zip(&own.columns).map(|(source, column)| {
            let Some(at) = source else { return column.missing.clone().unwrap_or_default() };
            let mut value = then[*at].clone();
            if let Some(relabel) = column.relabel() {
                relabel.apply(&mut value);
            }
            value
        }));
        let key = table.codec.key(&values)?;
        let sibling = match &self.bound {
            Some(bound) => bound.other_partition(&*table.catalog, own, &values, &table.settings)?,
            None => None,
        };
        let Some(sibling) = sibling else { return Ok(Row { table: table.clone(), key, values }) };
        let sibling = match self.siblings.entry(sibling.oid) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(table.relative(&sibling)?),
        };
        // No sequence gives a negative row id, and the undo of an earlier change derives the same one.
        let row_id = match sibling.descriptor.primary.is_opaque() {
            true => former_key::derived(fnv64(&key)),
            false => Datum::Int8(fnv64(&key).cast_signed() | i64::MIN),
        };
        let value = |column: &ColumnDescriptor| {
            own.position_of(&column.name).filter(|_| !column.hidden).map_or(&row_id, |at| &values[at]).clone()
        };
        let values = Vec::from_iter(sibling.descriptor.columns.iter().map(value));
        Ok(Row { key: sibling.codec.key(&values)?, table: sibling.clone(), values })
    }
}
