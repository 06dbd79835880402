//! What the planner knows of a table that is regional by row: when a key tells the region of its row, and
//! which keys must be looked for in all regions.

use std::sync::Arc;

use isochrone_base::Key;
use isochrone_catalog::descriptor::{
    ColumnDescriptor, Generated, IndexDescriptor, TableDescriptor, TableLocality,
};
use isochrone_catalog::regions::gateway_region;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::rows::key_loses;
use isochrone_types::key::decode_key;
use isochrone_types::{Datum, Error, SqlState};

use crate::bind::formula::{Formula, Yields};
use crate::expr::{Expr, Function, Kind};

/// The first key of a span, if the query has no condition on the region column.
#[derive(Clone, Debug)]
pub enum RegionPart {
    /// Any region. A whole unique key is first looked for in the gateway's, which is given in key encoding.
    Any(Option<Key>),
    /// What the formula gives for a row with these values, by position.
    Computed(Formula, Vec<(usize, Expr)>),
}

/// The gateway's region in key encoding, if the table has that region.
pub(crate) fn near_key<'t>(table: &'t TableDescriptor, catalog: &dyn CatalogView) -> Option<&'t [u8]> {
    table.region_key(&gateway_region(&**catalog.names()?.db.store())?)
}

/// The region of a new row that is given none: the gateway's, or else the primary one.
pub(crate) fn default_region(
    table: &TableDescriptor,
    column: &ColumnDescriptor,
    catalog: &dyn CatalogView,
) -> Result<Datum, Error> {
    let primary = || table.region_key(catalog.names()?.snapshot.regions()?.primary());
    let key = near_key(table, catalog).or_else(primary);
    decode_key(
        &column.ty,
        false,
        &mut key.ok_or_else(|| Error::internal("a table lacks the primary region"))?,
    )
}

/// 55000 if the transaction has given the keys of a table other regions. They move only once that is committed,
/// so a new row would be stored in the wrong one.
pub(crate) fn check_unmoved(table: &TableDescriptor, catalog: &dyn CatalogView) -> Result<(), Error> {
    let Some(names) = catalog.names().filter(|names| names.snapshot.regions().is_some()) else {
        return Ok(());
    };
    let committed = names.db.committed().of(names.snapshot.database);
    let is_earlier =
        |old: &&Arc<TableDescriptor>| old.table_id == table.table_id && old.version < table.version;
    let Some(old) = committed.table_by_oid(table.oid).map(|entry| &entry.table).filter(is_earlier) else {
        return Ok(());
    };
    let has_new_home = old.locality != table.locality && table.locality != TableLocality::Global;
    if !has_new_home && table.region_keys().all(|(name, _)| old.region_key(name).is_some()) {
        return Ok(());
    }
    let message =
        format!("table \"{}\" cannot be written in the transaction that changes its regions", table.name);
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Commit that change first."))
}

/// The expression of a generated region column, if equal inputs are sure to give one region.
pub(crate) fn formula(table: &Arc<TableDescriptor>, catalog: &dyn CatalogView) -> Option<Formula> {
    let column = &table.columns[table.region_position()?];
    let text = column.default.as_ref().filter(|_| column.generated == Generated::Stored)?;
    let formula = Formula::fixed(catalog, table, text, Yields::Column(column)).ok()?;
    let is_exact = |column: &ColumnDescriptor| {
        let collator = column.collation.as_ref().and_then(|collation| collation.locale().collator());
        !key_loses(column.ty) && collator.is_none_or(|collator| collator.is_deterministic())
    };
    // A routine may be replaced, and the rows would keep their regions.
    let is_sure =
        !formula.may_call_routines() && formula.references.iter().all(|at| is_exact(&table.columns[*at]));
    is_sure.then_some(formula)
}

/// Is the column at this position a key of the index, and compared by its very value?
fn has_key(table: &TableDescriptor, index: &IndexDescriptor, at: usize) -> bool {
    (1..index.columns.len())
        .any(|n| index.columns[n].0 == table.columns[at].id && index.nondeterministic_collator(n).is_none())
}

/// The index with this number: 0 is the primary key, and n the n-th secondary index.
pub fn index_numbered(table: &TableDescriptor, number: usize) -> &IndexDescriptor {
    number.checked_sub(1).map_or(&table.primary, |at| &table.indexes[at])
}

/// The numbers of the unique indexes whose keys do not tell the region. A key of these could be in any.
pub fn spread_keys(table: &Arc<TableDescriptor>, catalog: &dyn CatalogView) -> Vec<usize> {
    let Some(region) = table.region_position() else { return Vec::new() };
    let formula = formula(table, catalog);
    let is_spread = |number: &usize| {
        let index = index_numbered(table, *number);
        let is_key = |at: &usize| has_key(table, index, *at);
        index.unique && !is_key(&region) && !formula.as_ref().is_some_and(|f| f.references.iter().all(is_key))
    };
    (0..=table.indexes.len()).filter(is_spread).collect()
}

/// Those of them in which an INSERT with these defaults, by position, gives each row a random UUID.
pub(crate) fn random_keys(
    table: &TableDescriptor,
    spread: &[usize],
    defaults: &[(usize, Expr)],
) -> Vec<usize> {
    let is_random = |e: &Expr| match &e.kind {
        Kind::Call(f, _) => f.name() == "gen_random_uuid" && !matches!(**f, Function::Routine(_)),
        _ => false,
    };
    let has_random = |number: &usize| {
        defaults.iter().any(|(at, e)| is_random(e) && has_key(table, index_numbered(table, *number), *at))
    };
    // A trigger may replace the value.
    spread.iter().copied().filter(|_| table.triggers.list.is_empty()).filter(has_random).collect()
}
