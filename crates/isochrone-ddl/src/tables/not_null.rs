//! The NOT NULL constraints of one table: declared, added, validated, renamed and dropped.
//!
//! `hierarchy::not_null` hands them down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, NotNullConstraint, TableDescriptor};
use isochrone_catalog::publication::Identity;
use isochrone_syntax::name::made_name;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;
use crate::bulk::rewrite::check_not_null;
use crate::tables::column::column_at;
use crate::tables::create_table::duplicate_constraint;

const MAKE_INHERITABLE: &str = "You might need to make the existing constraint inheritable using ALTER TABLE ... ALTER CONSTRAINT ... INHERIT.";
const VALIDATE: &str = "You might need to validate it using ALTER TABLE ... VALIDATE CONSTRAINT.";

/// A constraint that a statement asks for.
#[derive(Default)]
pub(crate) struct WantedNotNull {
    pub column: String,
    pub name: Option<String>,
    pub no_inherit: bool,
}

fn unfit(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

pub(crate) fn conflicting_no_inherit(column: &str) -> Error {
    Error::syntax(format!(
        "conflicting NO INHERIT declarations for not-null constraints on column \"{column}\""
    ))
}

/// Declares a column of a new table NOT NULL, which it may be already.
pub(crate) fn declare(
    ctx: &DdlContext<'_>,
    column: &mut ColumnDescriptor,
    wanted: WantedNotNull,
) -> Result<(), Error> {
    let constraint = &mut column.not_null_constraint;
    if column.not_null && constraint.no_inherit != wanted.no_inherit {
        return Err(conflicting_no_inherit(&column.name));
    }
    match (&constraint.name, wanted.name) {
        (Some(first), Some(name)) if *first != name && ctx.follows_postgres_18() => {
            return Err(Error::syntax(format!(
                "conflicting not-null constraint names \"{first}\" and \"{name}\""
            )));
        }
        (None, name) => constraint.name = name,
        (Some(_), _) => {}
    }
    (column.not_null, constraint.no_inherit) = (true, wanted.no_inherit);
    Ok(())
}

/// The same for a constraint of the table, when the parents' columns are there. The child's name for it wins.
pub(crate) fn declare_in(
    ctx: &DdlContext<'_>,
    (table, is_child): (&str, bool),
    columns: &mut [ColumnDescriptor],
    wanted: WantedNotNull,
) -> Result<(), Error> {
    let Some(column) = columns.iter_mut().find(|column| column.name == wanted.column) else {
        let message = format!("column \"{}\" of relation \"{table}\" does not exist", wanted.column);
        return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
    };
    if column.not_null_constraint.is_inherited {
        column.not_null_constraint = NotNullConstraint::default();
    }
    declare(ctx, column, wanted)?;
    if is_child {
        column.not_null_constraint.name.get_or_insert_with(|| made_name(table, &column.name, "not_null"));
    }
    Ok(())
}

/// The name that a copy of a column's constraint gets, in a child or by LIKE.
pub(crate) fn copied_name(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
) -> Option<String> {
    let own = column.not_null_constraint.name.clone();
    let is_derived = own.is_none() && column.rejects_null() && ctx.follows_postgres_18();
    if is_derived { table.not_null_name(table.position(column.id)?) } else { own }
}

/// 55000 for a constraint that cannot stand for one with the other setting.
pub(crate) fn changes_no_inherit(table: &TableDescriptor, at: usize) -> Error {
    let name = table.not_null_name(at).unwrap_or_default();
    unfit(format!(
        "cannot change NO INHERIT status of NOT NULL constraint \"{name}\" on relation \"{}\"",
        table.name
    ))
    .with_hint(MAKE_INHERITABLE)
}

/// 55000 if the column's constraint is NOT VALID.
pub(crate) fn check_valid(table: &TableDescriptor, at: usize) -> Result<(), Error> {
    if !table.columns[at].not_null_constraint.not_valid {
        return Ok(());
    }
    let name = table.not_null_name(at).unwrap_or_default();
    Err(unfit(format!("incompatible NOT VALID constraint \"{name}\" on relation \"{}\"", table.name))
        .with_hint(VALIDATE))
}

/// 55000 if the constraint of one of these columns does not do for a primary key.
pub(crate) fn check_fit_for_key(table: &TableDescriptor, positions: &[usize]) -> Result<(), Error> {
    for at in positions {
        let (attribute, hint) = match table.columns[*at].not_null_constraint {
            NotNullConstraint { no_inherit: true, .. } => ("NO INHERIT", MAKE_INHERITABLE),
            NotNullConstraint { not_valid: true, .. } => ("NOT VALID", VALIDATE),
            _ => continue,
        };
        let (column, name) = (&table.columns[*at].name, table.not_null_name(*at).unwrap_or_default());
        let detail = format!(
            "The constraint \"{name}\" on column \"{column}\" of table \"{}\", marked {attribute}, is \
             incompatible with a primary key.",
            table.name
        );
        return Err(unfit(format!("cannot create primary key on column \"{column}\""))
            .with_detail(detail)
            .with_hint(hint));
    }
    Ok(())
}

/// Gives a column of a locked table this constraint, and checks the rows unless it is NOT VALID.
pub(crate) async fn put(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    at: usize,
    constraint: NotNullConstraint,
) -> Result<(), Error> {
    if !constraint.not_valid && !table.columns[at].not_null {
        check_not_null(ctx, table, &BTreeSet::from([at])).await?;
    }
    let mut next = TableDescriptor::clone(table);
    (next.columns[at].not_null, next.columns[at].not_null_constraint) = (!constraint.not_valid, constraint);
    ctx.put_table(next)
}

/// Makes the constraint of a column valid. It gets one if it has none.
pub(crate) async fn validate(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    at: usize,
) -> Result<(), Error> {
    put(
        ctx,
        table,
        at,
        NotNullConstraint { not_valid: false, ..table.columns[at].not_null_constraint.clone() },
    )
    .await
}

/// Makes the constraint of a column the table's own, so that it outlasts those of its parents.
pub(crate) fn make_local(table: &mut TableDescriptor, at: usize) {
    let name = table.not_null_name(at);
    let constraint = &mut table.columns[at].not_null_constraint;
    (constraint.name, constraint.is_inherited) = (name, false);
}

/// ADD CONSTRAINT. If the column has a constraint already, that one stays.
pub(crate) async fn add(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    wanted: WantedNotNull,
    not_valid: bool,
) -> Result<(), Error> {
    let table = ctx.table(oid)?;
    let (at, WantedNotNull { column, name, no_inherit }) = (column_at(&table, &wanted.column)?, wanted);
    let Some(old) = table.not_null_name(at) else {
        name.iter().try_for_each(|name| check_free(&table, name))?;
        let constraint = NotNullConstraint { name, not_valid, no_inherit, ..NotNullConstraint::default() };
        return put(ctx, &table, at, constraint).await;
    };
    if table.columns[at].not_null_constraint.no_inherit != no_inherit {
        return Err(changes_no_inherit(&table, at));
    } else if !not_valid {
        check_valid(&table, at)?;
    }
    if let Some(name) = name.filter(|name| *name != old) {
        let message = format!(
            "cannot create not-null constraint \"{name}\" on column \"{column}\" of table \"{}\"",
            table.name
        );
        return Err(unfit(message)
            .with_detail(format!("A not-null constraint named \"{old}\" already exists for this column.")));
    }
    let mut next = TableDescriptor::clone(&table);
    make_local(&mut next, at);
    ctx.put_table(next)
}

/// SET NOT NULL.
pub(crate) async fn set(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    at: usize,
) -> Result<(), Error> {
    validate(ctx, table, at).await?;
    if ctx.follows_postgres_18() && !table.inheritance.parents.is_empty() && table.columns[at].not_null {
        let mut next = TableDescriptor::clone(&*ctx.table(table.oid)?);
        make_local(&mut next, at);
        ctx.put_table(next)?;
    }
    Ok(())
}

/// DROP NOT NULL or DROP CONSTRAINT. 42P16 if an index that identifies the rows has the column.
pub(crate) fn remove(ctx: &mut DdlContext<'_>, table: &TableDescriptor, at: usize) -> Result<(), Error> {
    let mut next = table.clone();
    let column = &mut next.columns[at];
    for index in table.named_indexes().filter(|i| i.columns.iter().any(|c| c.0 == column.id)) {
        let place = match table.replication.identity {
            _ if index.is_primary() => "a primary key",
            Identity::Index(id) if id == index.id => "index used as replica identity",
            _ => continue,
        };
        let message = format!("column \"{}\" is in {place}", column.name);
        return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    (column.not_null, column.not_null_constraint) = Default::default();
    ctx.put_table(next)
}

fn check_free(table: &TableDescriptor, name: &str) -> Result<(), Error> {
    let is_taken = table.constraint_names().any(|own| own == name) || table.not_null_at(name).is_some();
    if is_taken { Err(duplicate_constraint(table, name)) } else { Ok(()) }
}

/// RENAME CONSTRAINT.
pub(crate) fn rename(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    at: usize,
    name: String,
) -> Result<(), Error> {
    check_free(table, &name)?;
    let mut next = table.clone();
    let constraint = &mut next.columns[at].not_null_constraint;
    constraint.is_inherited =
        !table.inheritance.parents.is_empty() && !table.is_not_null_local(&table.columns[at]);
    constraint.name = Some(name);
    ctx.put_table(next)
}

/// Keeps the names of a table that is about to be stored distinct.
///
/// Under the rules of PostgreSQL 18, a constraint keeps its default name when its table or its column is renamed.
/// Under those of 15, where these names meant nothing, one that is taken gives way.
pub(crate) fn settle_names(ctx: &DdlContext<'_>, table: &mut TableDescriptor) -> Result<(), Error> {
    if let Some(old) = ctx.table(table.oid).ok().filter(|_| ctx.follows_postgres_18()) {
        keep_names(&old, table);
    }
    if table.columns.iter().all(|column| column.not_null_constraint.name.is_none()) {
        return Ok(());
    }
    let mut taken = BTreeSet::from_iter(table.constraint_names().cloned());
    for is_inherited in [false, true] {
        for at in 0..table.columns.len() {
            let constraint = &table.columns[at].not_null_constraint;
            let Some(name) = constraint.name.as_ref().filter(|_| constraint.is_inherited == is_inherited)
            else {
                continue;
            };
            if taken.insert(name.clone()) {
                continue;
            } else if ctx.follows_postgres_18() && !is_inherited {
                return Err(duplicate_constraint(table, name));
            }
            table.columns[at].not_null_constraint.name = None;
            if is_inherited {
                table.columns[at].not_null_constraint.name = table.not_null_name(at);
            }
        }
    }
    Ok(())
}

/// Stores the default names that would change, and those of a child's new constraints, which are its own.
fn keep_names(old: &TableDescriptor, new: &mut TableDescriptor) {
    let before =
        BTreeMap::from_iter(old.not_null_names().into_iter().map(|(at, name)| (old.columns[at].id, name)));
    let is_child = !old.inheritance.parents.is_empty();
    for (at, name) in new.not_null_names() {
        let (column, was) = (&new.columns[at], before.get(&new.columns[at].id));
        let kept = match was {
            _ if column.not_null_constraint.name.is_some() => continue,
            Some(was) if *was != name => was.clone(),
            None if is_child => name,
            _ => continue,
        };
        let is_inherited = was.is_some() && is_child && !new.is_not_null_local(column);
        let constraint = &mut new.columns[at].not_null_constraint;
        (constraint.name, constraint.is_inherited) = (Some(kept), is_inherited);
    }
}
