//! Generated columns: what their expressions may use, and what may use a virtual one.

use std::sync::Arc;

use isochrone_catalog::bound::{Address, Binding, BoundText, OWN_TABLE, objects_in};
use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use isochrone_plan::bind::formula::Yields;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;
use crate::tables::expressions::uses;

/// A refusal in PostgreSQL's words.
fn not_supported(message: impl Into<String>) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message.into())
}

/// The text to store for the expression of a generated column.
pub(crate) fn define(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
    sql: &str,
) -> Result<String, Error> {
    // The expressions of virtual columns must not be looked into: they may be unbound, or lead back here.
    let mut shape = table.clone();
    shape.columns.iter_mut().filter(|c| c.is_virtual()).for_each(|c| c.generated = Generated::Stored);
    let shape = Arc::new(shape);
    if column.is_virtual() && column.declared().is_user_defined() {
        let kind = if column.domain.is_some() { "domain" } else { "user-defined" };
        return Err(not_supported(format!(
            "virtual generated column \"{}\" cannot have a {kind} type",
            column.name
        )));
    }
    let text = ctx.immutable(&shape, sql, Yields::Column(column), "generation expression")?.0;
    let reads = ctx.formula(&shape, &text, Yields::Column(column))?.reads();
    let mut reads = reads.iter().map(|at| &shape.columns[*at]);
    let invalid = |message: String| Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    if let Some(other) = reads.clone().find(|c| c.is_generated()) {
        return invalid(format!(
            "cannot use generated column \"{}\" in column generation expression",
            other.name
        ));
    } else if !column.is_virtual() {
        return Ok(text);
    } else if uses_whole_row(&text)? {
        return invalid("cannot use whole-row variable in column generation expression".to_owned());
    }
    // Whoever reads the column would run the code of another user.
    let (catalog, mut objects) = (ctx.catalog(), objects_in(&text));
    objects.retain(|oid| *oid != table.oid && ctx.names().name_of(*oid).is_none());
    let kind = if objects.iter().any(|oid| catalog.routines.get(*oid).is_some()) {
        "function"
    } else if reads.any(|c| c.declared().is_user_defined()) {
        "type"
    } else if objects.iter().all(|oid| is_collation(ctx, *oid)) {
        return Ok(text);
    } else if objects.iter().any(|oid| catalog.objects.all().any(|object| object.oid == *oid)) {
        "function"
    } else {
        "type"
    };
    Err(not_supported(format!("generation expression uses user-defined {kind}")).with_detail(format!(
        "Virtual generated columns that make use of user-defined {kind}s are not yet supported."
    )))
}

fn is_collation(ctx: &DdlContext<'_>, oid: u32) -> bool {
    let is_it = |class: u32| class == isochrone_catalog::oids::PG_COLLATION;
    ctx.catalog().objects.all().any(|object| object.oid == oid && is_it(object.definition.class()))
}

fn uses_whole_row(stored: &str) -> Result<bool, Error> {
    let whole = Binding::Column(Address::of(OWN_TABLE));
    Ok(BoundText::decode(stored)?.is_some_and(|text| text.bindings.values().any(|binding| *binding == whole)))
}

/// Whether a stored expression needs the value of a virtual column.
pub(crate) fn uses_virtual(table: &TableDescriptor, stored: &str) -> Result<bool, Error> {
    let mut virtuals = (0..table.columns.len()).filter(|at| table.columns[*at].is_virtual());
    virtuals.try_fold(false, |found, at| Ok(found || uses(table, stored, at)? || uses_whole_row(stored)?))
}

/// 0A000 if an index or a foreign key has a virtual column.
pub(crate) fn check_unindexed(table: &TableDescriptor) -> Result<(), Error> {
    if !table.columns.iter().any(|column| column.is_virtual()) {
        return Ok(());
    }
    let is_virtual = |id: u32| table.column(id).is_some_and(|column| column.is_virtual());
    let refusal =
        |what: &str| Err(not_supported(format!("{what} on virtual generated columns are not supported")));
    for index in table.named_indexes() {
        let is_used = index.column_ids().any(is_virtual);
        if index
            .texts()
            .try_fold(is_used, |found, text| uses_virtual(table, text).map(|uses| found || uses))?
        {
            return refusal(match index.constraint {
                true if index.is_primary() => "primary keys",
                true => "unique constraints",
                false => "indexes",
            });
        }
    }
    match table.foreign_keys.iter().any(|key| key.columns.iter().any(|(id, _)| is_virtual(*id))) {
        true => refusal("foreign key constraints"),
        false => Ok(()),
    }
}

/// 0A000 for the changes of a virtual column's expression that would need its values.
pub(crate) fn check_changeable(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    name: &str,
    is_dropped: bool,
) -> Result<(), Error> {
    let catalog = ctx.catalog();
    let (action, tables) = if is_dropped {
        ("DROP", "")
    } else if !table.checks.is_empty() {
        ("SET", " in tables with check constraints")
    } else if catalog.publications.values().any(|p| p.published_as(&catalog, table).is_some()) {
        ("SET", " in tables that are part of a publication")
    } else {
        return Ok(());
    };
    let message =
        format!("ALTER TABLE / {action} EXPRESSION is not supported for virtual generated columns{tables}");
    let detail = format!("Column \"{name}\" of relation \"{}\" is a virtual generated column.", table.name);
    Err(not_supported(message).with_detail(detail))
}
