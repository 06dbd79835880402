//! The part of a shadow table that belongs to one table with rows, such as a partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::{Key, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::RowCodec;
use isochrone_gateway::cleanup::Reservation;
use isochrone_gateway::residency::Declared;
use isochrone_plan::index_codec::IndexCodec;
use isochrone_types::{Datum, Error};

use super::conversion::Conversion;
use crate::{DdlContext, Loader, Target};

/// See the module.
pub(super) struct Part {
    old_rows: RowCodec,
    conversion: Conversion,
    new_rows: RowCodec,
    indexes: Vec<IndexCodec>,
    /// It is there until the copy begins.
    pub loader: Option<Loader>,
    pub rows: u64,
    _reservation: Reservation,
    _declared: Declared,
}

/// What a step does to one key of the shadow table.
#[derive(Default)]
pub(super) struct Edit {
    pub old: Option<Value>,
    pub new: Option<Value>,
    /// If no other row may have the key: the position of one that has, and of the index unless it is a row's.
    pub unique: Option<(usize, Option<usize>)>,
}

impl Part {
    /// An empty one under a reserved table id, for the definition `new`.
    pub async fn new(
        ctx: &mut DdlContext<'_>,
        old: &Arc<TableDescriptor>,
        new: &TableDescriptor,
        conversion: Conversion,
    ) -> Result<Part, Error> {
        let table_id = ctx.db.new_table_id().await?;
        let (new, catalog) =
            (Arc::new(TableDescriptor { table_id, ..new.clone() }), ctx.query.view(ctx.names()));
        let loader = Loader::new(ctx.store(), &new, Target::Fresh { empty: true }, &catalog, ctx.settings)?;
        let indexes = (0..new.indexes.len()).map(|at| IndexCodec::new(&new, at, &catalog));
        Ok(Part {
            old_rows: RowCodec::new(old)?,
            conversion,
            new_rows: RowCodec::for_writes(&new, &catalog)?,
            indexes: indexes.collect::<Result<_, _>>()?,
            loader: Some(loader.creating()),
            rows: 0,
            _reservation: Reservation::new(&ctx.db.cleanup, table_id),
            _declared: ctx.db.declare_table(&ctx.catalog(), &new),
        })
    }

    /// The definition that it copies.
    pub fn source(&self) -> &TableDescriptor {
        self.old_rows.table()
    }

    pub fn table_id(&self) -> u32 {
        self.new_rows.table().table_id
    }

    pub fn is_copy_of(&self, table: &TableDescriptor) -> bool {
        let old = self.source();
        (table.oid, table.table_id, table.version) == (old.oid, old.table_id, old.version)
    }

    /// Whether it stores its rows as this definition does.
    pub fn fits(&self, new: &TableDescriptor) -> bool {
        let own = self.new_rows.table();
        (&own.columns, &own.primary, &own.indexes, &own.checks)
            == (&new.columns, &new.primary, &new.indexes, &new.checks)
    }

    /// The new row for a stored one.
    pub fn convert(&self, key: &[u8], value: &[u8]) -> Result<Vec<Datum>, Error> {
        self.conversion.apply(self.old_rows.decode(key, value)?)
    }

    /// Notes that a row comes or goes, with its index entries. `at` is its position in its step.
    pub fn note_row(
        &self,
        (at, row): (usize, &[Datum]),
        is_new: bool,
        edits: &mut BTreeMap<Key, Edit>,
    ) -> Result<(), Error> {
        let mut note = |key, value, unique: Option<(usize, Option<usize>)>| {
            let edit = edits.entry(key).or_default();
            edit.unique = unique;
            let side = if is_new { &mut edit.new } else { &mut edit.old };
            match (side.replace(value), unique) {
                (Some(_), Some((_, index))) => Err(self.violation(row, index)),
                _ => Ok(()),
            }
        };
        note(self.new_rows.key(row)?, self.new_rows.value(row)?, Some((at, None)))?;
        for (n, index) in self.indexes.iter().enumerate() {
            for (key, value, is_unique) in index.entries(&self.new_rows, row, &self.conversion.settings)? {
                note(key, value, is_unique.then_some((at, Some(n))))?;
            }
        }
        Ok(())
    }

    /// 23505 for the row's key, or for its entry in the index at this position.
    pub fn violation(&self, row: &[Datum], index: Option<usize>) -> Error {
        match index {
            Some(n) => self.indexes[n].violation(row, &self.conversion.settings, true),
            None => self.new_rows.violation(row, &self.conversion.settings, true),
        }
    }
}
