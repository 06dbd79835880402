//! ALTER of a table or a view. The actions of one statement are applied in the order of their [`Pass`].

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::version::ONLINE_REWRITES;
use isochrone_catalog::descriptor::{IndexState, ROW_ID, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_gateway::locks::Mode;
use isochrone_syntax::ast::{
    ColumnAction, Constraint, ConstraintKind, ObjectChange, ObjectKind, RelationAction,
};
use isochrone_syntax::name::Name;
use isochrone_types::{Datum, Error, SqlState};

use crate::access::policies;
use crate::bulk::rewrite::{check_not_null, contains_null, fill_index, is_private, rewrite_table};
use crate::hierarchy::{attach, inherit, recursion};
use crate::indexes::index;
use crate::streams::publication::{set_identity, set_unlogged};
use crate::tables::create_table::constraint_name;
use crate::tables::keys::{WantedKey, make_index};
use crate::tables::partition::in_the_way;
use crate::tables::{column, constraints, foreign_key, generated, not_null, parameters, partition, tuning};
use crate::view::before_alter;
use crate::{Action, DdlContext, bare_name, drop, relation, trigger, view, wrong_kind};

/// A new primary key gives a notice from so many rows on. Fewer keep nobody waiting for long.
const NOTICED_ROWS: u64 = 50_000;

/// When an action runs: what goes makes room for what comes, and that is there before it is used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Drop,
    Type,
    Column,
    ColumnOption,
    Key,
    Constraint,
    Other,
}

fn pass(table: &TableDescriptor, action: &RelationAction) -> Pass {
    use ColumnAction::{AddIdentity, Default, DropExpression, DropIdentity, NotNull, SetIdentity};
    match action {
        RelationAction::DropColumn { .. }
        | RelationAction::DropConstraint { .. }
        | RelationAction::DropPrimaryKey => Pass::Drop,
        RelationAction::AddColumn { .. } => Pass::Column,
        RelationAction::AlterColumn(name, action) => match **action {
            Default(None) | NotNull(false) | DropIdentity { .. } | DropExpression { .. }
                if table.position_of(name).is_some() =>
            {
                Pass::Drop
            }
            ColumnAction::Type(_) => Pass::Column,
            AddIdentity(_) | SetIdentity { .. } => Pass::Other,
            _ => Pass::ColumnOption,
        },
        RelationAction::AddConstraint(constraint) => match constraint.kind {
            ConstraintKind::Check(_) | ConstraintKind::ForeignKey(_) => Pass::Constraint,
            ConstraintKind::NotNullColumn(_) => Pass::ColumnOption,
            _ => Pass::Key,
        },
        _ => Pass::Other,
    }
}

struct Schedule<'a> {
    /// The actions in the order in which they run.
    steps: Vec<(Pass, &'a RelationAction)>,
    /// The columns that some USING reads besides its own. A dropped one keeps its values until then.
    read: BTreeSet<String>,
}

fn schedule<'a>(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    actions: &'a [RelationAction],
) -> Result<Schedule<'a>, Error> {
    let (mut steps, mut read, mut retyped) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for action in actions {
        let mut when = pass(table, action);
        if let RelationAction::AlterColumn(name, change) = action
            && let ColumnAction::Type(new) = &**change
            && let Some(at) = table.position_of(name)
        {
            // A USING that does not bind yet may name a column that the statement adds.
            if let Ok(reads) = column::read_by(ctx, table, new.using.as_ref()) {
                // PostgreSQL would give it the old value.
                if !reads.is_disjoint(&retyped) {
                    return Err(Error::unsupported(
                        "USING a column whose type the same statement has changed",
                    ));
                }
                read.extend(reads.iter().filter(|n| **n != at).map(|n| table.columns[*n].name.clone()));
                when = Pass::Type;
            }
            retyped.insert(at);
        }
        steps.push((when, action));
    }
    steps.sort_by_key(|(when, _)| *when);
    Ok(Schedule { steps, read })
}

/// The lock that PostgreSQL takes for an action. A new owner needs none here.
fn lock_mode(action: &RelationAction) -> Option<Mode> {
    Some(match action {
        RelationAction::Object(ObjectChange::Owner(_)) => return None,
        // These take their locks themselves, parents first.
        RelationAction::Attach(..) | RelationAction::Detach(..) | RelationAction::Inherit(..) => return None,
        RelationAction::ValidateConstraint(_)
        | RelationAction::Parameters(_)
        | RelationAction::Cluster(_) => Mode::ShareUpdateExclusive,
        RelationAction::AlterColumn(_, change)
            if matches!(**change, ColumnAction::Statistics(_) | ColumnAction::Parameters(_)) =>
        {
            Mode::ShareUpdateExclusive
        }
        RelationAction::AddConstraint(new) if matches!(new.kind, ConstraintKind::ForeignKey(_)) => {
            Mode::ShareRowExclusive
        }
        RelationAction::Triggers(..) => Mode::ShareRowExclusive,
        _ => Mode::AccessExclusive,
    })
}

/// Runs the actions on a table or a view that the current role owns.
pub(crate) async fn run(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    actions: &[RelationAction],
    only: bool,
) -> Result<(), Error> {
    if let Some(mode) = actions.iter().filter_map(lock_mode).max() {
        let table = ctx.lock_table_in(oid, mode).await?;
        if !actions
            .iter()
            .all(|action| matches!(action, RelationAction::Object(_) | RelationAction::Triggers(..)))
        {
            ctx.state.deferred.refuse("ALTER TABLE", &table, false)?;
        }
    }
    let (Schedule { steps, read }, mut detached) = (schedule(ctx, &ctx.table(oid)?, actions)?, Vec::new());
    for (n, (_, action)) in steps.iter().enumerate() {
        ctx.check_hold()?;
        let (named, mode) = (ctx.table(oid)?, lock_mode(action).unwrap_or(Mode::AccessExclusive));
        for (oid, action) in recursion::steps(ctx, &named, action, only, mode).await? {
            ctx.check_hold()?;
            let table = ctx.table(oid)?;
            before_alter(ctx, &table, &action).await?;
            match &action {
                RelationAction::DropColumn { name, cascade, .. }
                    if column::column_at(&table, name).is_ok() =>
                {
                    let names = column::detach(ctx, &table, name, *cascade).await?;
                    detached.extend(names.into_iter().map(|name| (oid, name)));
                }
                _ => apply(ctx, &table, &action).await?,
            }
        }
        Box::pin(recursion::hand_down(ctx, &named, action, only)).await?;
        let types_are_done = steps.get(n + 1).is_none_or(|(next, _)| *next > Pass::Type);
        let erased =
            Vec::from_iter(detached.extract_if(.., |(_, name)| types_are_done || !read.contains(name)));
        erased.iter().try_for_each(|(oid, name)| column::erase(ctx, *oid, name))?;
        // CASCADE may have reached a generated column that a parent still has.
        for (oid, name) in erased {
            if ctx.catalog().parents(&*ctx.table(oid)?).any(|parent| parent.position_of(&name).is_some()) {
                let message = format!("cannot drop inherited column \"{name}\"");
                return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
            }
        }
    }
    Ok(())
}

async fn apply(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    action: &RelationAction,
) -> Result<(), Error> {
    use RelationAction::*;
    match action {
        Rename(name) => relation::rename(ctx, table.oid, &bare_name(name, &table.schema)?).await,
        Object(change) => relation::change(ctx, table.oid, Kind::Table, change).await,
        RenameColumn(old, new) => column::rename(ctx, table, old, new.clone()),
        RenameConstraint(old, new) => constraints::rename(ctx, table, old, new.clone()),
        AddColumn { if_not_exists, column } => column::add(ctx, table, *if_not_exists, column).await,
        DropColumn { if_exists, name, cascade } => {
            column::remove(ctx, table, name, *if_exists, *cascade).await
        }
        AlterColumn(name, action) => column::alter(ctx, table, name, action).await,
        AddConstraint(constraint) => constraints::add(ctx, table, constraint).await,
        AlterConstraint(name, attributes) => constraints::alter(ctx, table, name, *attributes).await,
        InheritConstraint(name, on) => constraints::set_inherited(ctx, table, name, *on).await,
        ValidateConstraint(name) => constraints::validate(ctx, table, name).await,
        DropConstraint { if_exists, name, cascade } => {
            constraints::remove(ctx, table, name, *if_exists, *cascade).await
        }
        DropPrimaryKey => constraints::remove(ctx, table, &table.primary.name, false, false).await,
        Triggers(firing, which) => trigger::enable(ctx, table, which, *firing),
        RowSecurity(on) => policies::change(ctx, table.oid, |s| s.enabled = *on).await,
        ForceRowSecurity(on) => policies::change(ctx, table.oid, |s| s.forced = *on).await,
        ReplicaIdentity(identity) => set_identity(ctx, table, identity),
        Logged(on) => set_unlogged(ctx, table.oid, !on),
        Parameters(change) if table.plain_view().is_some() => view::set_options(ctx, table, change).await,
        Parameters(change) => {
            let mut next = TableDescriptor::clone(table);
            parameters::change("heap", change, &mut next.parameters)?;
            ctx.put_table(next)
        }
        PartitionBy(partitions) => partition::set(ctx, table.oid, 0, partitions).await,
        Locality(locality) => Box::pin(super::locality::set(ctx, table, locality)).await,
        Cluster(index) => tuning::cluster(ctx, table, index.as_deref()),
        WithoutOids => Ok(()),
        AccessMethod(name) => tuning::check_method(name.as_deref()),
        Tablespace(name) => tuning::check_tablespace(Some(name)),
        KeyStatistics { .. } => Err(Error::unsupported("naming the column of a table by its number")),
        Rule(..) => Err(Error::unsupported("a rule")),
        Inherit(true, parent) => inherit::add_parent(ctx, table, parent).await,
        Inherit(false, parent) => inherit::remove_parent(ctx, table, parent).await,
        OfType(_) => Err(Error::unsupported("a typed table")),
        Attach(name, bound) => Box::pin(attach::attach(ctx, table, name, bound.as_ref())).await,
        Detach(name, mode) => Box::pin(attach::detach(ctx, table, name, *mode)).await,
        Sequence(_) => Err(wrong_kind(&Name::bare(&table.name), ObjectKind::Sequence)),
        Unsupported(action) => Err(action.error()),
    }
}

/// A copy of the table under a fresh id, for a rewrite.
pub(crate) async fn fresh_copy(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
) -> Result<TableDescriptor, Error> {
    let mut next = TableDescriptor::clone(table);
    next.table_id = ctx.fresh_table_id_in(&table.schema).await?;
    next.columns.iter_mut().for_each(|column| column.is_relabeled = false);
    ctx.state.on_commit.push(Action::ClearTable(table.table_id));
    Ok(next)
}

pub(crate) async fn add_key(ctx: &mut DdlContext<'_>, oid: u32, key: WantedKey) -> Result<(), Error> {
    let table = ctx.table(oid)?;
    if key.orders_rows() {
        return add_primary_key(ctx, &table, key).await;
    }
    let (index, mut next) = (make_index(ctx, &table, key)?, TableDescriptor::clone(&table));
    if index.primary {
        let columns = table.key_positions(&index);
        not_null::check_fit_for_key(&table, &columns)?;
        check_not_null(ctx, &table, &columns.iter().copied().collect()).await?;
        columns.iter().for_each(|at| next.columns[*at].not_null = true);
    }
    let (table, id) = index::add(ctx, &next, index).await?;
    fill_index(ctx, &table, id).await
}

/// ADD PRIMARY KEY or UNIQUE, USING INDEX. Rows are stored by their primary key, so for that the table is rewritten.
pub(super) async fn adopt_index(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    using: &Constraint,
    old: &str,
    primary: bool,
) -> Result<(), Error> {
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
    let name = constraint_name(table, Some(using.name.as_deref().unwrap_or(old).to_owned()), "")?;
    if name != old {
        ctx.catalog().check_free(&table.schema, &name)?;
    }
    let key = WantedKey { name: Some(name.clone()), primary, ..WantedKey::of(table, index) }
        .timed(using.attributes);
    if key.deferrable {
        foreign_key::drop_referring(ctx, table.oid, &format!("index {old}"), false, |_, k| {
            k.parent_index == index.id
        })
        .await?;
    } else if !primary {
        (index.name, index.constraint) = (name, true);
        return ctx.put_table(next);
    }
    if table.inheritance.indexes.contains_key(&index.id) {
        return Err(Error::unsupported("a primary or deferrable key USING an attached index"));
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
    not_null::check_fit_for_key(table, &key_at)?;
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
    generated::check_unindexed(&next)?;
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
    if rows >= NOTICED_ROWS {
        name_online_form(ctx, table);
    }
    ctx.put_table(next)
}

/// Tells the client how a table that others may use gets its primary key without keeping them waiting.
fn name_online_form(ctx: &mut DdlContext<'_>, table: &TableDescriptor) {
    if !is_private(ctx, table) && ctx.store().has_version(ONLINE_REWRITES) {
        let message = format!(
            "table \"{}\" was rewritten under an exclusive lock, because its rows are stored by their \
             primary key; ALTER TABLE .. ADD PRIMARY KEY (..) CONCURRENTLY lets other sessions go on",
            table.name
        );
        ctx.notice("00000", message);
    }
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
