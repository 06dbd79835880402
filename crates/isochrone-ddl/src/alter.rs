//! ALTER TABLE and ALTER INDEX. Several operations of one statement are applied one after the other, by their [`Pass`].

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::Object;
use isochrone_catalog::descriptor::{
    CheckDescriptor, IndexState, ROW_ID, SequenceDescriptor, TableDescriptor,
};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::locks::Mode;
use isochrone_catalog::stored::to_stored;
use isochrone_plan::bind::formula::Yields;
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::Deep;
use isochrone_syntax::{compile, fold};
use isochrone_types::{Datum, Error, SqlState};
use sqlparser::ast::{
    self, AlterTable, AlterTableOperation, ConstraintUsingIndex, DropBehavior, RenameTableNameKind,
    TableConstraint,
};

use crate::access::policies;
use crate::create_table::{
    Parts, WantedKey, add_checks, add_row_id, check_expressions, constraint_name, make_index,
};
use crate::partition::in_the_way;
use crate::publication::set_identity;
use crate::rewrite::{Reader, check_not_null, contains_null, fill_index, rewrite_table};
use crate::view::before_alter;
use crate::{Action, ColumnChange, DdlContext, bare_name, column, drop, foreign_key, index, relation};

/// An action of an ALTER TABLE in which the parser does not know all.
#[derive(Clone, PartialEq, Debug)]
pub enum TableChange {
    /// The text of one that it knows.
    ForParser(String),
    /// SET or RESET of storage parameters.
    Parameters(crate::Parameters),
    /// CLUSTER ON and its like, which have nothing to tune here.
    Tuning,
    /// ALTER CONSTRAINT: its name, DEFERRABLE if that was said, INITIALLY DEFERRED.
    Deferral(String, Option<bool>, bool),
    /// OWNER TO.
    Owner(crate::access::Role),
    /// ALTER COLUMN.
    Column(String, Box<ColumnChange>),
}

/// When an action runs: what goes makes room for what comes, and that is there before it is used.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Drop,
    Column,
    ColumnOption,
    Key,
    Constraint,
    Other,
}

fn pass(table: &TableDescriptor, operation: &AlterTableOperation) -> Pass {
    use AlterTableOperation::{AddColumn, AddConstraint, AlterColumn, DropColumn, DropConstraint};
    use ast::AlterColumnOperation::{DropDefault, DropNotNull, SetDataType};
    match operation {
        DropColumn { .. } | DropConstraint { .. } => Pass::Drop,
        AlterColumn { column_name, op: DropDefault | DropNotNull }
            if table.position_of(&fold(column_name)).is_some() =>
        {
            Pass::Drop
        }
        AddColumn { .. } | AlterColumn { op: SetDataType { .. }, .. } => Pass::Column,
        AlterColumn { .. } => Pass::ColumnOption,
        AddConstraint { constraint: TableConstraint::Check(_) | TableConstraint::ForeignKey(_), .. } => {
            Pass::Constraint
        }
        AddConstraint { .. } => Pass::Key,
        _ => Pass::Other,
    }
}

/// Runs them. Those for the parser run together, behind those that drop something.
pub(crate) async fn change(
    ctx: &mut DdlContext<'_>,
    name: &Name,
    changes: &[TableChange],
) -> Result<(), Error> {
    let modes = changes.iter().map(|change| match change {
        TableChange::Parameters(_) | TableChange::Tuning => Mode::ShareUpdateExclusive,
        _ => Mode::AccessExclusive,
    });
    let oid = lock(ctx, name, modes).await?;
    let texts: Vec<&str> = changes
        .iter()
        .filter_map(|c| if let TableChange::ForParser(text) = c { Some(text.as_str()) } else { None })
        .collect();
    let together = (!texts.is_empty()).then(|| TableChange::ForParser(texts.join(", ")));
    let drops = |c: &&TableChange| matches!(c, TableChange::Column(_, c) if matches!(**c, ColumnChange::DropIdentity(_) | ColumnChange::DropExpression(_)));
    let (first, last): (Vec<_>, Vec<_>) =
        changes.iter().filter(|c| !matches!(c, TableChange::ForParser(_))).partition(drops);
    for change in first.into_iter().chain(&together).chain(last) {
        let table = ctx.table(oid)?;
        match change {
            TableChange::Tuning => {}
            TableChange::Parameters(_) if table.plain_view().is_some() => {
                return Err(
                    Error::unsupported("ALTER TABLE of the options of a view").with_hint("Use ALTER VIEW.")
                );
            }
            TableChange::Parameters(change) => {
                let mut next = TableDescriptor::clone(&table);
                change.apply("heap", &mut next.parameters)?;
                ctx.put_table(next)?;
            }
            TableChange::Owner(role) => crate::access::owner_to(ctx, oid, Kind::Table, role)?,
            TableChange::Column(name, change) => column::change(ctx, &table, name, change).await?,
            TableChange::Deferral(name, deferrable, deferred) => {
                ctx.state.deferred.refuse("ALTER TABLE", &table, true)?;
                let mut next = TableDescriptor::clone(&table);
                let key = next
                    .foreign_keys
                    .iter_mut()
                    .find(|k| k.name == *name)
                    .ok_or_else(|| other_constraint(&table, name, "foreign key"))?;
                (key.deferrable, key.deferred) =
                    (foreign_key::deferrable(*deferrable, *deferred)?, *deferred);
                ctx.put_table(next)?;
            }
            TableChange::ForParser(text) => {
                let sql = format!("ALTER TABLE {} {text}", table.sql_name());
                let parsed = compile::bounded(&sql, ctx.settings, || isochrone_syntax::parse::parse(&sql))
                    .map_err(|mut e| {
                        e.position = None;
                        e
                    })?;
                let Some(ast::Statement::AlterTable(alter)) = parsed.first().map(|p| &*p.statement) else {
                    return Err(Error::syntax("an action of ALTER TABLE was expected"));
                };
                Deep::new(run(ctx, alter)).await?;
            }
        }
    }
    Ok(())
}

/// The lock that PostgreSQL takes for an operation.
fn lock_mode(operation: &AlterTableOperation) -> Mode {
    match operation {
        AlterTableOperation::ValidateConstraint { .. } | AlterTableOperation::SetOptionsParens { .. } => {
            Mode::ShareUpdateExclusive
        }
        AlterTableOperation::AddConstraint { constraint: TableConstraint::ForeignKey(_), .. } => {
            Mode::ShareRowExclusive
        }
        _ => Mode::AccessExclusive,
    }
}

/// Locks the table in the strongest of these modes.
async fn lock(
    ctx: &mut DdlContext<'_>,
    name: &Name,
    modes: impl Iterator<Item = Mode>,
) -> Result<u32, Error> {
    let table = ctx.lock_named(name, modes.max().unwrap_or(Mode::AccessExclusive)).await?;
    ctx.state.deferred.refuse("ALTER TABLE", &table, false)?;
    Ok(table.oid)
}

/// ALTER TABLE.
pub(crate) async fn run(ctx: &mut DdlContext<'_>, alter: &AlterTable) -> Result<String, Error> {
    let tag = "ALTER TABLE".to_string();
    let name = Name::of(&alter.name)?;
    ctx.begin_on(&name).await?;
    if alter.if_exists && ctx.find(&name)?.is_none() {
        ctx.notice("42P01", format!("relation \"{}\" does not exist, skipping", name.name));
        return Ok(tag);
    }
    if let Some(Object::Sequence(oid)) = ctx.find(&name)? {
        return alter_sequence(ctx, oid, &name, alter).await;
    }
    if let (
        Some(Object::Index(table, id)),
        [AlterTableOperation::RenameTable { table_name: RenameTableNameKind::To(new) }],
    ) = (ctx.find(&name)?, &alter.operations[..])
    {
        return rename_index(ctx, table, id, &Name::of(new)?.name).await.map(|()| tag);
    }
    let oid = lock(ctx, &name, alter.operations.iter().map(lock_mode)).await?;
    let (table, mut operations, mut retyped) =
        (ctx.table(oid)?, Vec::from_iter(&alter.operations), BTreeSet::new());
    operations.sort_by_cached_key(|operation| pass(&table, operation));
    for operation in operations {
        if let AlterTableOperation::AlterColumn {
            column_name,
            op: ast::AlterColumnOperation::SetDataType { using, .. },
        } = operation
        {
            // PostgreSQL would give it the old value.
            let formula = using.as_ref().and_then(|e| {
                let text = to_stored(&e.to_string(), &table.schema, &ctx.names()).ok()?;
                ctx.formula(&table, &text, Yields::Any(isochrone_types::Type::Text)).ok()
            });
            if formula.is_some_and(|f| !f.reads().is_disjoint(&retyped)) {
                return Err(Error::unsupported("USING a column whose type the same statement has changed"));
            }
            retyped.extend(table.position_of(&fold(column_name)));
        }
        let table = ctx.table(oid)?;
        before_alter(ctx, &table, operation).await?;
        apply(ctx, &table, operation).await?;
    }
    Ok(tag)
}

/// ALTER TABLE of a sequence: its name.
async fn alter_sequence(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    name: &Name,
    alter: &AlterTable,
) -> Result<String, Error> {
    for operation in &alter.operations {
        match operation {
            AlterTableOperation::SetLogged | AlterTableOperation::SetUnlogged => {}
            AlterTableOperation::RenameTable { table_name } => {
                let (RenameTableNameKind::As(n) | RenameTableNameKind::To(n)) = table_name;
                relation::rename(ctx, oid, &Name::of(n)?.name).await?;
            }
            _ => {
                let message = format!("\"{}\" is not a table", name.name);
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
        }
    }
    Ok("ALTER TABLE".to_string())
}

async fn apply(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    operation: &AlterTableOperation,
) -> Result<(), Error> {
    match operation {
        AlterTableOperation::AddConstraint { constraint, not_valid } => {
            add_constraint(ctx, table, constraint, *not_valid).await
        }
        AlterTableOperation::AddColumn { if_not_exists, column_def, column_position, .. } => {
            if column_position.is_some() {
                return Err(Error::unsupported("a position for ADD COLUMN"));
            }
            column::add(ctx, table, *if_not_exists, column_def).await
        }
        AlterTableOperation::DropColumn { column_names, if_exists, drop_behavior, .. } => {
            for name in column_names {
                let table = ctx.table(table.oid)?;
                column::remove(
                    ctx,
                    &table,
                    &fold(name),
                    *if_exists,
                    *drop_behavior == Some(DropBehavior::Cascade),
                )
                .await?;
            }
            Ok(())
        }
        AlterTableOperation::DropConstraint { if_exists, name, drop_behavior } => {
            drop_constraint(
                ctx,
                table,
                &fold(name),
                *if_exists,
                *drop_behavior == Some(DropBehavior::Cascade),
            )
            .await
        }
        AlterTableOperation::DropPrimaryKey { .. } => {
            let name = table.primary.name.clone();
            drop_constraint(ctx, table, &name, false, false).await
        }
        AlterTableOperation::RenameTable { table_name } => {
            let (RenameTableNameKind::As(n) | RenameTableNameKind::To(n)) = table_name;
            let name = bare_name(n, &table.schema)?;
            relation::rename(ctx, table.oid, &name).await
        }
        AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
            column::rename(ctx, table, &fold(old_column_name), fold(new_column_name))
        }
        AlterTableOperation::RenameConstraint { old_name, new_name } => {
            let (old, new) = (fold(old_name), fold(new_name));
            rename_constraint(ctx, table, &old, new)
        }
        AlterTableOperation::AlterColumn { column_name, op } => {
            column::alter(ctx, table, &fold(column_name), op).await
        }
        AlterTableOperation::ReplicaIdentity { identity } => set_identity(ctx, table, identity),
        AlterTableOperation::EnableRowLevelSecurity => {
            policies::change(ctx, table.oid, |s| s.enabled = true).await
        }
        AlterTableOperation::DisableRowLevelSecurity => {
            policies::change(ctx, table.oid, |s| s.enabled = false).await
        }
        AlterTableOperation::ForceRowLevelSecurity => {
            policies::change(ctx, table.oid, |s| s.forced = true).await
        }
        AlterTableOperation::NoForceRowLevelSecurity => {
            policies::change(ctx, table.oid, |s| s.forced = false).await
        }
        // These have nothing to change.
        AlterTableOperation::SetLogged => crate::publication::set_unlogged(ctx, table.oid, false),
        AlterTableOperation::SetUnlogged => crate::publication::set_unlogged(ctx, table.oid, true),
        AlterTableOperation::SetOptionsParens { .. } => Ok(()),
        AlterTableOperation::ValidateConstraint { name } => validate(ctx, table, &fold(name)).await,
        other => {
            let text = other.to_string();
            let words: Vec<&str> =
                text.split_whitespace().take_while(|w| w.chars().all(|c| c.is_ascii_uppercase())).collect();
            Err(Error::unsupported(format!("ALTER TABLE .. {}", words.join(" "))))
        }
    }
}

/// 42809 for a constraint that is not of this kind, 42704 if there is none.
fn other_constraint(table: &TableDescriptor, name: &str, kind: &str) -> Error {
    if !table.constraint_names().any(|n| n == name) {
        return no_constraint(table, name);
    }
    Error::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!("constraint \"{name}\" of relation \"{}\" is not a {kind} constraint", table.name),
    )
}

pub(crate) fn no_constraint(table: &TableDescriptor, name: &str) -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name),
    )
}

/// A copy of the table under a fresh id, for a rewrite.
pub(crate) async fn fresh_copy(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
) -> Result<TableDescriptor, Error> {
    let mut next = TableDescriptor::clone(table);
    next.table_id = ctx.fresh_table_id().await?;
    ctx.state.on_commit.push(Action::ClearTable(table.table_id));
    Ok(next)
}

async fn add_constraint(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    constraint: &TableConstraint,
    not_valid: bool,
) -> Result<(), Error> {
    match constraint {
        TableConstraint::Check(_) | TableConstraint::ForeignKey(_) => {}
        _ if not_valid => return Err(Error::unsupported("NOT VALID for this kind of constraint")),
        TableConstraint::PrimaryKeyUsingIndex(using) => return adopt_index(ctx, table, using, true).await,
        TableConstraint::UniqueUsingIndex(using) => return adopt_index(ctx, table, using, false).await,
        _ => {}
    }
    let mut parts = Parts::default();
    parts.constraint(constraint)?;
    parts.store_names(&table.schema, &ctx.names())?;
    add_constraints(ctx, table.oid, parts, not_valid).await
}

/// Adds constraints to a locked table, and checks its rows against them.
pub(crate) async fn add_constraints(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    parts: Parts,
    not_valid: bool,
) -> Result<(), Error> {
    for key in parts.keys {
        add_key(ctx, oid, key).await?;
    }
    if !parts.checks.is_empty() {
        let table = ctx.table(oid)?;
        let mut next = TableDescriptor::clone(&table);
        add_checks(ctx, &mut next, parts.checks, not_valid)?;
        check_expressions(ctx, &mut next)?;
        for check in &next.checks[table.checks.len()..] {
            verify_check(ctx, &table, check).await?;
        }
        ctx.put_table(next)?;
    }
    for key in &parts.foreign_keys {
        foreign_key::add(ctx, oid, key, not_valid).await?;
    }
    Ok(())
}

async fn add_key(ctx: &mut DdlContext<'_>, oid: u32, key: WantedKey) -> Result<(), Error> {
    let table = ctx.table(oid)?;
    if key.primary && !key.deferrable {
        return add_primary_key(ctx, &table, key).await;
    }
    let (index, mut next) = (make_index(ctx, &table, key)?, TableDescriptor::clone(&table));
    if index.primary {
        let columns = index.columns.iter().filter_map(|(id, _)| table.position(*id)).collect();
        check_not_null(ctx, &table, &columns).await?;
        columns.iter().for_each(|at| next.columns[*at].not_null = true);
    }
    let (table, id) = index::add(ctx, &next, index).await?;
    fill_index(ctx, &table, id).await
}

/// 23514 if a row of the locked table fails a check that is not NOT VALID.
pub(crate) async fn verify_check(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    check: &CheckDescriptor,
) -> Result<(), Error> {
    if check.not_valid {
        return Ok(());
    }
    let (condition, names) = (ctx.formula(table, &check.expr, Yields::Condition)?, ctx.names());
    let mut reader = Reader::new(ctx, table).await?;
    while let Some(rows) = reader.next(ctx).await? {
        for row in rows {
            if ctx.query.eval(&condition, &row, &names, ctx.settings).await?.as_bool() == Some(false) {
                let message = format!(
                    "check constraint \"{}\" of relation \"{}\" is violated by some row",
                    check.name, table.name
                );
                return Err(Error::new(SqlState::CHECK_VIOLATION, message)
                    .with_table(table.schema.clone(), table.name.clone())
                    .with_constraint(check.name.clone()));
            }
        }
    }
    Ok(())
}

/// VALIDATE CONSTRAINT.
async fn validate(ctx: &mut DdlContext<'_>, table: &Arc<TableDescriptor>, name: &str) -> Result<(), Error> {
    let mut next = TableDescriptor::clone(table);
    if let Some(check) = next.checks.iter_mut().find(|c| c.name == name) {
        if std::mem::take(&mut check.not_valid) {
            verify_check(ctx, table, check).await?;
        }
    } else {
        let key = next
            .foreign_keys
            .iter_mut()
            .find(|k| k.name == name)
            .ok_or_else(|| other_constraint(table, name, "foreign key or check"))?;
        if std::mem::take(&mut key.not_valid) {
            foreign_key::validate(ctx, table.oid, key).await?;
        }
    }
    ctx.put_table(next)
}

/// ADD PRIMARY KEY or UNIQUE, USING INDEX. Rows are stored by their primary key, so for that the table is rewritten.
async fn adopt_index(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    using: &ConstraintUsingIndex,
    primary: bool,
) -> Result<(), Error> {
    let old = fold(&using.index_name);
    let mut next = TableDescriptor::clone(table);
    let index = next
        .named_indexes_mut()
        .find(|i| i.name == old)
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, format!("index \"{old}\" does not exist")))?;
    if index.constraint || index.state != IndexState::Public {
        return Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("index \"{old}\" is not valid, or belongs to a constraint"),
        ));
    }
    if !index.unique
        || !index.is_plain()
        || !index.keys.is_empty()
        || index.columns.iter().any(|(_, descending)| *descending)
    {
        return Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{old}\" is not a unique index on plain columns"),
        ));
    }
    let name = constraint_name(table, Some(using.name.as_ref().map_or(old.clone(), fold)), "")?;
    if name != old {
        ctx.catalog().check_free(&table.schema, &name)?;
    }
    let key = WantedKey { name: Some(name.clone()), primary, ..WantedKey::of(table, index) }
        .timed(&using.characteristics)?;
    if key.deferrable {
        foreign_key::drop_referring(ctx, table.oid, &format!("index {old}"), false, |_, k| {
            k.parent_index == index.id
        })
        .await?;
    } else if !primary {
        (index.name, index.constraint) = (name, true);
        return ctx.put_table(next);
    }
    if index.partitions.columns > 0 {
        return Err(in_the_way(format!("making partitioned index \"{old}\" anew")));
    }
    let children: BTreeSet<u32> = ctx.catalog().referring(table.oid).map(|(child, _)| child.oid).collect();
    for child in children {
        let mut child = TableDescriptor::clone(&*ctx.lock_table(child).await?);
        child
            .foreign_keys
            .iter_mut()
            .filter(|k| (k.parent, k.parent_index) == (table.oid, index.id))
            .for_each(|k| k.parent_index = 0);
        ctx.put_table(child)?;
    }

    drop::remove_index(ctx, &ctx.table(table.oid)?, index.id)?;
    add_key(ctx, table.oid, key).await
}

/// ADD PRIMARY KEY: the rows move to a new id, sorted by their new key, in bounded batches.
async fn add_primary_key(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    key: WantedKey,
) -> Result<(), Error> {
    let primary = make_index(ctx, table, key)?;
    let key_at: Vec<usize> = primary.columns.iter().filter_map(|(id, _)| table.position(*id)).collect();
    let hidden = table
        .columns
        .iter()
        .position(|c| c.hidden && c.name == ROW_ID)
        .ok_or_else(|| Error::internal("a table without a primary key has no row id"))?;
    let row_id = table.columns[hidden].id;
    let mut next = fresh_copy(ctx, table).await?;
    for at in &key_at {
        next.columns[*at].not_null = true;
    }
    next.columns.remove(hidden);
    next.primary = primary;
    // An older snapshot tells by this that the table was not truncated.
    next.next_index_id += 1;
    drop::drop_owned(ctx, table, Some(row_id))?;
    let next = Arc::new(next);
    let old = table.clone();
    let map = move |mut row: Vec<Datum>| {
        if let Some(at) = key_at.iter().find(|at| row[**at].is_null()) {
            return Err(contains_null(&old, *at));
        }
        row.remove(hidden);
        Ok(row)
    };
    let rows = rewrite_table(ctx, table, &next, None, &map).await?;
    let mut next = TableDescriptor::clone(&next);
    next.row_estimate = rows;
    ctx.put_table(next)
}

async fn drop_constraint(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    name: &str,
    if_exists: bool,
    cascade: bool,
) -> Result<(), Error> {
    if !table.constraint_names().any(|n| n == name) {
        return ctx.skip_if(if_exists, no_constraint(table, name));
    }
    let Some(id) = table.named_indexes().find(|i| i.name == name && i.constraint).map(|i| i.id) else {
        let mut next = TableDescriptor::clone(table);
        next.checks.retain(|c| c.name != name);
        next.foreign_keys.retain(|k| k.name != name);
        return ctx.put_table(next);
    };
    let what = format!("constraint {name} on {}", drop::described(ctx, table.oid));
    foreign_key::drop_referring(ctx, table.oid, &what, cascade, |_, key| key.parent_index == id).await?;
    if id == 0 {
        drop_primary_key(ctx, table.oid).await
    } else {
        drop::remove_index(ctx, &ctx.table(table.oid)?, id)
    }
}

/// Moves the rows of a locked table under hidden row ids.
pub(crate) async fn drop_primary_key(ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
    let table = &ctx.table(oid)?;
    let mut next = fresh_copy(ctx, table).await?;
    add_row_id(ctx, &mut next).await?;
    // Rows get ids in the order of their old keys; the sequence goes on above them.
    let sequence = next.columns.last().map(|c| (next.oid, c.id));
    let next = Arc::new(next);
    let count = std::sync::atomic::AtomicI64::new(0);
    let map = move |mut row: Vec<Datum>| {
        row.push(Datum::Int8(count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1));
        Ok(row)
    };
    let rows = rewrite_table(ctx, table, &next, None, &map).await?;
    let made = ctx.catalog().sequences().find(|s| s.owned_by == sequence).cloned();
    if let Some(made) = made {
        let mut made = SequenceDescriptor::clone(&made);
        made.start = rows as i64 + 1;
        ctx.put_sequence(made)?;
    }
    ctx.put_table(TableDescriptor::clone(&next))
}

fn rename_constraint(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    old: &str,
    new: String,
) -> Result<(), Error> {
    let mut next = TableDescriptor::clone(table);
    let (name, _) = next.constraint_mut(old).ok_or_else(|| no_constraint(table, old))?;
    if table.named_indexes().any(|i| i.constraint && i.name == old) {
        ctx.catalog().check_free(&table.schema, &new)?;
    }
    *name = constraint_name(table, Some(new), "")?;
    ctx.put_table(next)
}

/// ALTER INDEX .. RENAME TO.
pub(crate) async fn rename_index(
    ctx: &mut DdlContext<'_>,
    table: u32,
    id: u32,
    new: &str,
) -> Result<(), Error> {
    let table = ctx.lock_table_in(table, Mode::ShareUpdateExclusive).await?;
    ctx.catalog().check_free(&table.schema, new)?;
    let mut next = TableDescriptor::clone(&table);
    for index in next.named_indexes_mut().filter(|i| i.id == id) {
        index.name = if index.constraint {
            constraint_name(&table, Some(new.to_string()), "")?
        } else {
            new.to_string()
        };
    }
    ctx.put_table(next)
}
