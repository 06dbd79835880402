//! ALTER TABLE on columns: added, dropped, renamed, given another type, default or identity.
//!
//! Whatever uses a column (checks, indexes, generated columns, foreign keys on either side) follows it or is checked again.
//! The table is rewritten where its rows get values of their own.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::bound::Address;
use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, ROW_ID_COLUMN, TableDescriptor};
use isochrone_catalog::rows::check_forms;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_plan::bind::types::resolve_declared;
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{ColumnAction, ColumnDefinition, Expr, NewType};
use isochrone_syntax::quoted;
use isochrone_types::{CastContext, Datum, Error, Settings, SqlState, Type, can_cast};

use crate::bulk::online::NewValue;
use crate::bulk::rewrite::{check_not_null, contains_null, has_rows, rewrite_table};
use crate::indexes::index_keys;
use crate::sequence::SequenceChange;
use crate::streams::topic_source;
use crate::tables::alter::fresh_copy;
use crate::tables::constraints::{add_constraints, verify_check};
use crate::tables::create_table::{
    Parts, add_owned_sequence, check_column_name, check_columns, check_expressions, check_identity_type,
    identity_kind,
};
use crate::tables::expressions;
use crate::tables::in_place::InPlace;
use crate::tables::{foreign_key, generated, not_null, parameters, primary_key, tuning};
use crate::trigger::drop_using;
use crate::{Action, DdlContext, drop, sequence};

fn about(state: SqlState, table: &TableDescriptor, column: &str, what: &str) -> Error {
    Error::new(state, format!("column \"{column}\" of relation \"{}\" {what}", table.name))
}

pub(crate) fn column_at(table: &TableDescriptor, name: &str) -> Result<usize, Error> {
    table
        .columns
        .iter()
        .position(|c| c.name == name && !c.hidden)
        .ok_or_else(|| about(SqlState::UNDEFINED_COLUMN, table, name, "does not exist"))
}

/// Rewrites a table as `next`, whose column at `at` is new or replaced, and computed from the old row.
async fn fill(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    next: &TableDescriptor,
    at: usize,
    value: &Formula,
) -> Result<(), Error> {
    if let Some(rehearsal) = &mut ctx.state.rehearsal {
        rehearsal.values.push(NewValue {
            table: table.clone(),
            column: next.columns[at].id,
            formula: value.clone(),
        });
    }
    let mut next = fresh_copy(ctx, next).await?;
    // The new rows hold every value.
    next.columns.iter_mut().for_each(|column| column.missing = None);
    let next = Arc::new(next);
    let refusal = topic_source::refusal_of_new_values(ctx, table);
    // The session may print rounded numbers.
    let settings = &Settings { extra_float_digits: 1, ..ctx.settings.clone() };
    let map = |mut row: Vec<Datum>| {
        let value = row.pop().unwrap_or_default();
        if value.is_null() && next.columns[at].not_null {
            return Err(contains_null(&next, at));
        }
        if row.len() < next.columns.len() {
            row.insert(at, value);
        } else if let Some(refusal) = &refusal
            && !topic_source::is_same_value(
                (&row[at], table.columns[at].ty),
                (&value, next.columns[at].ty),
                settings,
            )
        {
            return Err(refusal.clone());
        } else {
            row[at] = value;
        }
        Ok(row)
    };
    rewrite_table(ctx, table, &next, Some(value), &map).await?;
    ctx.put_table(TableDescriptor::clone(&next))
}

/// ADD COLUMN.
pub(crate) async fn add(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    if_not_exists: bool,
    def: &ColumnDefinition,
) -> Result<(), Error> {
    if table.position_of(&def.name).is_some() {
        return ctx
            .skip_if(if_not_exists, about(SqlState::DUPLICATE_COLUMN, table, &def.name, "already exists"));
    }
    if def.constraints.iter().any(|constraint| constraint.attributes.not_valid) {
        return Err(Error::syntax("the constraint of a new column cannot be NOT VALID"));
    }
    let mut parts = Parts::default();
    parts.column(def, ctx)?;
    let column = parts.columns.pop().ok_or_else(|| Error::internal("no column was made"))?;
    append(ctx, table, column, parts).await
}

/// Adds a column to a locked table, with the sequences and constraints among `parts`.
pub(crate) async fn append(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    column: ColumnDescriptor,
    parts: Parts,
) -> Result<(), Error> {
    let mut next = TableDescriptor::clone(table);
    // The row id stays last, so that positions of visible columns match what clients count.
    let at = next.columns.iter().position(|c| c.hidden).unwrap_or(next.columns.len());
    check_columns(at + 1)?;
    next.next_column_id += u32::from(next.next_column_id == ROW_ID_COLUMN);
    next.columns.insert(at, ColumnDescriptor { id: next.next_column_id, ..column });
    next.next_column_id += 1;
    expressions::define_columns(ctx, &mut next, at..at + 1)?;
    for (column, options) in &parts.sequences {
        add_owned_sequence(ctx, &mut next, column, options).await?;
    }
    check_expressions(ctx, &next)?;
    let column = &next.columns[at];
    if column.is_virtual() {
        put_virtual(ctx, next, at).await?;
        return add_constraints(ctx, table.oid, parts, false).await;
    }
    let default = ctx.names().default_of(column).cloned();
    if (default.is_some() || column.not_null || column.domain.is_some()) && has_rows(ctx, table).await? {
        let value = ctx.formula(table, default.as_deref().unwrap_or("NULL"), Yields::Column(column))?;
        if !is_same_for_all_rows(&value) {
            fill(ctx, table, &next, at, &value).await?;
            return add_constraints(ctx, table.oid, parts, false).await;
        }
        let value = ctx.query.eval(&value, &[], &ctx.names(), ctx.settings).await?;
        if value.is_null() && column.not_null {
            return Err(contains_null(&next, at));
        }
        next.columns[at].missing = Some(value).filter(|v| !v.is_null());
    } else if let Some(default) = default.filter(|_| !table.is_partitioned())
        && let Ok(value) = ctx.formula(table, &default, Yields::Column(column))
        && is_same_for_all_rows(&value)
    {
        // An undo may bring back older rows. No row needs the value yet, so its errors do not count.
        let value = ctx.query.eval(&value, &[], &ctx.names(), ctx.settings).await.ok();
        let is_storable = check_forms(value.as_slice(), &**ctx.store()).is_ok();
        next.columns[at].missing = value.filter(|v| is_storable && !v.is_null());
    }
    ctx.put_table(next)?;
    add_constraints(ctx, table.oid, parts, false).await
}

fn is_same_for_all_rows(value: &Formula) -> bool {
    value.references.is_empty() && !value.expr.depth().run(|| value.expr.is_volatile())
}

/// The generated columns that are computed from a column.
fn generated_from(table: &Arc<TableDescriptor>, at: usize) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    for column in &table.columns {
        if let (true, Some(text)) = (column.is_generated(), &column.default)
            && expressions::uses(table, text, at)?
        {
            found.push(column.name.clone());
        }
    }
    Ok(found)
}

/// DROP COLUMN.
pub(crate) async fn remove(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    name: &str,
    if_exists: bool,
    cascade: bool,
) -> Result<(), Error> {
    if let Err(e) = column_at(table, name) {
        return ctx.skip_if(if_exists, e);
    }
    detach(ctx, table, name, cascade).await?.iter().try_for_each(|name| erase(ctx, table.oid, name))
}

/// Drops what depends on a column, but no values. Gives the columns that are left to [`erase`]: those that
/// are generated from it, and itself.
pub(crate) async fn detach(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    name: &str,
    cascade: bool,
) -> Result<Vec<String>, Error> {
    let at = column_at(table, name)?;
    let of = drop::described(ctx, table.oid);
    let mut going = generated_from(table, at)?;
    for other in &going {
        drop::depended_on(
            ctx,
            &format!("column {name} of {of}"),
            &format!("column {other} of {of}"),
            cascade,
        )?;
        detach_one(ctx, table.oid, other, cascade).await?;
    }
    going.push(name.to_owned());
    detach_one(ctx, table.oid, name, cascade).await?;
    if !cascade {
        crate::dependents::check_unused(ctx, Address { oid: table.oid, column: table.columns[at].id })?;
    }
    Ok(going)
}

async fn detach_one(ctx: &mut DdlContext<'_>, oid: u32, name: &str, cascade: bool) -> Result<(), Error> {
    let table = ctx.table(oid)?;
    let at = column_at(&table, name)?;
    let id = table.columns[at].id;
    let mut indexes = BTreeSet::new();
    for index in table.named_indexes() {
        let mut used = index.columns.iter().any(|(c, _)| *c == id) || index.include.contains(&id);
        for text in index.texts() {
            used |= expressions::uses(&table, text, at)?;
        }
        indexes.extend(used.then_some(index.id));
    }
    let mut next = TableDescriptor::clone(&table);
    drop_using(ctx, &mut next, at, cascade)?;
    next.foreign_keys.retain(|k| k.columns.iter().all(|(c, _)| *c != id));
    for check in std::mem::take(&mut next.checks) {
        if !expressions::uses(&table, &check.expr, at)? {
            next.checks.push(check);
        }
    }
    for index in next.indexes.extract_if(.., |i| indexes.contains(&i.id)) {
        ctx.state.on_commit.push(Action::ClearIndex(table.table_id, index.id));
    }
    next.columns[at].default = None;
    ctx.put_table(next)?;
    let what = format!("column {name} of {}", drop::described(ctx, oid));
    foreign_key::drop_referring(ctx, oid, &what, cascade, |_, key| indexes.contains(&key.parent_index))
        .await?;
    drop::drop_relations(ctx, &drop::owned_sequences(ctx, &table, Some(id)), cascade).await?;
    if indexes.contains(&0) {
        primary_key::remove(ctx, oid).await?;
    }
    Ok(())
}

/// What rows still store under the column's id is never read: ids are not used again.
pub(crate) fn erase(ctx: &mut DdlContext<'_>, oid: u32, name: &str) -> Result<(), Error> {
    let mut next = TableDescriptor::clone(&*ctx.table(oid)?);
    next.columns.remove(column_at(&next, name)?);
    ctx.put_table(next)
}

/// RENAME COLUMN.
pub(crate) fn rename(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    old: &str,
    new: String,
) -> Result<(), Error> {
    let at = column_at(table, old)?;
    check_column_name(&new)?;
    if table.position_of(&new).is_some() {
        return Err(about(SqlState::DUPLICATE_COLUMN, table, &new, "already exists"));
    }
    let mut next = TableDescriptor::clone(table);
    next.columns[at].name = new;
    ctx.put_table(next)
}

/// ALTER COLUMN.
pub(crate) async fn alter(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    name: &str,
    action: &ColumnAction,
) -> Result<(), Error> {
    let at = column_at(table, name)?;
    let mut next = TableDescriptor::clone(table);
    let column = &mut next.columns[at];
    let unfit = |what| about(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, table, name, what);
    match action {
        ColumnAction::Default(_) | ColumnAction::NotNull(false) if column.is_identity() => {
            return Err(about(SqlState::SYNTAX_ERROR, table, name, "is an identity column"));
        }
        ColumnAction::Default(_) if column.is_generated() => {
            return Err(about(SqlState::SYNTAX_ERROR, table, name, "is a generated column"));
        }
        ColumnAction::Default(Some(value)) => {
            column.default = Some(value.to_string()).filter(|text| text != "NULL" || column.domain.is_some());
            expressions::define_columns(ctx, &mut next, at..at + 1)?;
            check_expressions(ctx, &next)?;
        }
        ColumnAction::Default(None) => column.default = None,
        ColumnAction::NotNull(true) => return not_null::set(ctx, table, at).await,
        ColumnAction::NotNull(false) => return not_null::remove(ctx, table, at),
        ColumnAction::Expression(_) if !column.is_generated() => {
            return Err(unfit("is not a generated column"));
        }
        ColumnAction::Expression(value) => return set_expression(ctx, table, at, value).await,
        ColumnAction::DropExpression { .. } if column.is_virtual() => {
            return generated::check_changeable(ctx, table, name, true);
        }
        ColumnAction::Type(new) => return set_type(ctx, table, at, new).await,
        ColumnAction::AddIdentity(identity) => {
            check_identity_type(column.ty)?;
            not_null::check_valid(table, at)?;
            if !column.not_null {
                return Err(unfit("must be declared NOT NULL before identity can be added"));
            }
            if column.default.is_some() {
                return Err(unfit(if column.is_identity() {
                    "is already an identity column"
                } else {
                    "already has a default value"
                }));
            }
            column.generated = identity_kind(identity.always);
            add_owned_sequence(ctx, &mut next, name, &SequenceChange::new(&identity.options)?).await?;
        }
        ColumnAction::SetIdentity { .. } | ColumnAction::DropIdentity { .. } if !column.is_identity() => {
            let if_exists = matches!(action, ColumnAction::DropIdentity { if_exists: true });
            return ctx.skip_if(if_exists, unfit("is not an identity column"));
        }
        ColumnAction::DropExpression { if_exists } if column.generated != Generated::Stored => {
            return ctx.skip_if(*if_exists, unfit("is not a stored generated column"));
        }
        ColumnAction::SetIdentity { always, options } => {
            column.generated = always.map_or(column.generated, identity_kind);
            alter_identity(ctx, table, column.id, &SequenceChange::plain(options)?).await?;
        }
        ColumnAction::DropExpression { .. } => (column.generated, column.default) = (Generated::Never, None),
        ColumnAction::DropIdentity { .. } => {
            (column.generated, column.default) = (Generated::Never, None);
            let owned = drop::owned_sequences(ctx, table, Some(column.id));
            ctx.put_table(next)?;
            return drop::drop_relations(ctx, &owned, false).await;
        }
        ColumnAction::Statistics(target) => column.tuning.statistics = tuning::statistics(*target)?,
        ColumnAction::Storage(name) => column.tuning.storage = tuning::storage(name, column.ty)?,
        ColumnAction::Compression(name) => column.tuning.compression = tuning::compression(name, column.ty)?,
        ColumnAction::Parameters(change) => {
            parameters::change("column", change, &mut column.tuning.parameters)?
        }
        ColumnAction::Unsupported(action) => return Err(action.error()),
    }
    ctx.put_table(next)
}

/// SET EXPRESSION. A stored column is computed anew for all rows.
async fn set_expression(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    at: usize,
    value: &Expr,
) -> Result<(), Error> {
    let mut next = TableDescriptor::clone(table);
    next.columns[at].default = Some(value.to_string());
    expressions::define_columns(ctx, &mut next, at..at + 1)?;
    let column = &next.columns[at];
    if column.is_virtual() {
        generated::check_changeable(ctx, table, &column.name, false)?;
        return put_virtual(ctx, next, at).await;
    }
    let value = ctx.formula(table, column.default.as_deref().unwrap_or_default(), Yields::Column(column))?;
    fill(ctx, table, &next, at, &value).await?;
    verify_constraints(ctx, table.oid, at, None).await
}

/// Stores a table whose virtual column is new or changed. Rows are read only if it is NOT NULL.
async fn put_virtual(ctx: &mut DdlContext<'_>, next: TableDescriptor, at: usize) -> Result<(), Error> {
    let (oid, is_required) = (next.oid, next.columns[at].not_null);
    ctx.put_table(next)?;
    if is_required { check_not_null(ctx, &ctx.table(oid)?, &BTreeSet::from([at])).await } else { Ok(()) }
}

/// The positions of the columns that the USING of a new type reads.
pub(crate) fn read_by(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    using: Option<&Expr>,
) -> Result<BTreeSet<usize>, Error> {
    let Some(using) = using else { return Ok(BTreeSet::new()) };
    let text = ctx.bind(Site::Row(table, Type::Text), &using.to_string())?.encode();
    Ok(ctx.formula(table, &text, Yields::Any(Type::Text))?.reads())
}

/// ALTER COLUMN TYPE: assigns the old value, or what USING makes of the row.
/// The table is rewritten unless its values and index entries stay as they are.
async fn set_type(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    at: usize,
    new: &NewType,
) -> Result<(), Error> {
    let (declared, using) = (resolve_declared(&new.ty, &ctx.names())?, new.using.as_ref());
    let to = ctx.names().plain(declared)?;
    let column = &table.columns[at];
    if using.is_some() && column.is_generated() {
        return Err(about(
            SqlState::INVALID_COLUMN_DEFINITION,
            table,
            &column.name,
            "is generated and takes no USING",
        ));
    }
    let is_defined = ctx.catalog().objects.cast(column.ty, to).is_some();
    if using.is_none() && !is_defined && !can_cast(&column.ty, &to, CastContext::Assignment) {
        return Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("column \"{}\" cannot be cast automatically to type {to}", column.name),
        )
        .with_hint(format!("You might need to specify \"USING {}::{to}\".", column.name)));
    }
    if !generated_from(table, at)?.is_empty() {
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot alter type of a column used by a generated column",
        ));
    }
    if column.is_identity() {
        check_identity_type(to)?;
        alter_identity(ctx, table, column.id, &SequenceChange { ty: Some(to), ..SequenceChange::default() })
            .await?;
    }
    let mut next = TableDescriptor::clone(table);
    next.columns[at].declare(declared, &ctx.names())?;
    if let Some(name) = &new.collation {
        next.columns[at].collation = ctx.names().declared_collation(name, to)?;
    }
    // Before any key is made of the new type.
    crate::tables::partition::check_change(ctx, &next)?;
    (next.columns[at].tuning.storage, next.columns[at].tuning.compression) = (None, None);
    if declared != column.declared() {
        crate::dependents::check_retype(ctx, Address { oid: table.oid, column: column.id })?;
    }
    expressions::retyped::rebind(ctx, table, &mut next, at, using)?;
    index_keys::check_keys(ctx, &next)?;
    check_expressions(ctx, &next)?;
    let text = match (&next.columns[at].default, using) {
        _ if column.is_virtual() => {
            put_virtual(ctx, next, at).await?;
            return verify_constraints(ctx, table.oid, at, None).await;
        }
        (Some(text), None) if column.generated == Generated::Stored => text.clone(),
        (_, Some(using)) => ctx.bind(Site::Row(table, to), &using.to_string())?.encode(),
        (_, None) => quoted(&column.name),
    };
    let value = ctx.formula(table, &text, Yields::Column(&next.columns[at]))?;
    // Without a rewrite, a generated column keeps the values that it has.
    let kept = match column.generated {
        Generated::Stored => ctx.formula(table, &quoted(&column.name), Yields::Column(&next.columns[at]))?,
        _ => value.clone(),
    };
    let in_place = InPlace::of(ctx, table, &Arc::new(next.clone()), at, &kept)?;
    if let Some(change) = &in_place {
        if !change.is_alike {
            // Checks that wait hold keys of the old type.
            ctx.state.deferred.refuse("ALTER TABLE", table, true)?;
        }
        change.verify(ctx, table).await?;
        change.apply(&mut next.columns[at]);
        ctx.put_table(next)?;
    } else {
        crate::collation::indexes::renew_sort_keys(ctx, &mut next)?;
        fill(ctx, table, &next, at, &value).await?;
    }
    verify_constraints(ctx, table.oid, at, in_place.as_ref()).await
}

/// Verifies the checks and foreign keys of a column with a new type, as far as that can have broken them.
async fn verify_constraints(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    at: usize,
    in_place: Option<&InPlace>,
) -> Result<(), Error> {
    let table = ctx.table(oid)?;
    let column = &table.columns[at];
    for check in &table.checks {
        if expressions::uses(&table, &check.expr, at)?
            && !in_place.map_or(Ok(false), |change| change.keeps_result(ctx, &table, &check.expr))?
        {
            verify_check(ctx, &table, check).await?;
        }
    }
    let keeps_equality = match in_place {
        Some(change) if change.keeps_order && change.is_alike => return Ok(()),
        Some(change) => change.keeps_order,
        None => false,
    };
    let mut keys: Vec<_> = ctx
        .catalog()
        .referring(table.oid)
        .filter(|(_, k)| k.columns.iter().any(|c| c.1 == column.id))
        .map(|(child, k)| (child.oid, k.clone()))
        .collect();
    keys.extend(
        table
            .foreign_keys
            .iter()
            .filter(|k| k.columns.iter().any(|c| c.0 == column.id))
            .map(|k| (table.oid, k.clone())),
    );
    for (child, mut key) in keys {
        // Then only the types of its columns are checked.
        key.not_valid |= keeps_equality;
        foreign_key::verify(ctx, child, &key).await?;
    }
    Ok(())
}

async fn alter_identity(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    column: u32,
    options: &SequenceChange,
) -> Result<(), Error> {
    for oid in drop::owned_sequences(ctx, table, Some(column)) {
        sequence::alter(ctx, oid, options).await?;
    }
    Ok(())
}
