//! ALTER TABLE .. CONCURRENTLY: a rewrite of a table beside its writers (ADR 108).
//!
//!     1. rehearse   run the plain statement without moving rows, learn the new definition, and roll back
//!     2. copy       fill a shadow table from one snapshot, without a lock
//!     3. catch up   apply the changes since then, from the global log, in rounds
//!     4. switch     lock, run the plain statement in the same way, apply the last changes, and commit
//!
//! Writers know nothing of this. The plain statement decides what is allowed and what the table becomes.
//!
//! Invariants
//!   OR1  Between two steps, the shadow table holds exactly the converted rows that the table had at one
//!        timestamp, with their index entries. They satisfy the new definition's constraints.
//!   OR2  The switch commits only if that timestamp is above every write of the table, and the table is
//!        locked. Its definition must not have changed since the rehearsal.
//!   OR3  A definition that lacks its rows is never committed: a rehearsal that has skipped a rewrite is
//!        rolled back, and a switch fails unless it names the shadow table.
//!
//! Failure: until the switch commits, nothing leads to the shadow table. Whatever ends the statement leaves
//! the table as it was, and orphans for the sweep (SW2).

mod conversion;
mod shadow;

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::version::ONLINE_REWRITES;
use isochrone_catalog::Object;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::ast::{AlterRelation, ColumnAction, ConstraintKind, RelationAction};
use isochrone_types::{Error, SqlState, upgrade};

use self::conversion::Conversion;
pub(crate) use self::conversion::NewValue;
pub use self::shadow::Shadow;
use crate::{DdlContext, relation};

/// The statement's name in messages.
pub const NAME: &str = "ALTER TABLE .. CONCURRENTLY";
/// How long one table is waited for while another is locked. Its users may be waiting for that other one.
const SECOND_LOCK_WAIT: Duration = Duration::from_millis(300);
/// How often the tables of foreign keys are tried together.
const LOCK_ATTEMPTS_MAX: usize = 100;

/// What the plain statement has left undone.
#[derive(Default, Debug)]
pub struct Rehearsal {
    /// It would have rewritten the table.
    pub(crate) rewrites: bool,
    /// The values that it would have computed, in order.
    pub(crate) values: Vec<NewValue>,
}

/// Whether the running statement has skipped a rewrite, so that its table seems empty.
pub(crate) fn has_skipped_rows(ctx: &DdlContext<'_>) -> bool {
    ctx.state.rehearsal.as_ref().is_some_and(|rehearsal| rehearsal.rewrites)
}

fn unsupported(what: &str) -> Error {
    Error::unsupported(format!("{NAME} {what}"))
}

/// Step 1. With a shadow table, the transaction must be rolled back (OR3). Without, the statement needs none
/// and is complete.
pub async fn rehearse(ctx: &mut DdlContext<'_>, alter: &AlterRelation) -> Result<Option<Shadow>, Error> {
    check_actions(&alter.actions)?;
    upgrade::require(&**ctx.store(), ONLINE_REWRITES, NAME)?;
    let notices = ctx.notices.len();
    let Some((old, rehearsal)) = run_without_rows(ctx, alter).await? else { return Ok(None) };
    // The switch gives them again.
    ctx.notices.truncate(notices);
    let new = ctx.table(old.oid)?;
    if new.has_row_id() && !old.has_row_id() {
        return Err(unsupported("that drops the primary key without adding one"));
    }
    if rehearsal.values.len() != retyped(&alter.actions).count() {
        return Err(unsupported("with a rewrite beside a change of type that needs none")
            .with_hint("Change that column's type in a statement of its own."));
    }
    let conversion = Conversion::new(ctx, &old, &new, rehearsal.values)?;
    Shadow::new(ctx, old, &new, conversion).await.map(Some)
}

/// Step 4. After 40001 it may be tried again, in a new transaction.
pub async fn switch(
    ctx: &mut DdlContext<'_>,
    alter: &AlterRelation,
    shadow: &mut Shadow,
) -> Result<(), Error> {
    let Some((old, _)) = run_without_rows(ctx, alter).await? else { return Err(shadow.give_up()) };
    let new = ctx.table(old.oid)?;
    if !shadow.fits(&old, &new) {
        return Err(shadow.give_up());
    }
    let (table_id, row_estimate) = shadow.finish().await?;
    // The commit may outlive the statement (SW3).
    ctx.reserve(table_id);
    // An older snapshot tells by the unused index id that the table was not emptied (OS2).
    let next_index_id = new.next_index_id + 1;
    ctx.write_table(TableDescriptor { table_id, row_estimate, next_index_id, ..TableDescriptor::clone(&new) })
}

/// 0A000 unless the actions change types or the primary key, and do nothing else but drop constraints.
fn check_actions(actions: &[RelationAction]) -> Result<(), Error> {
    let mut has_purpose = false;
    for action in actions {
        match action {
            RelationAction::DropConstraint { .. } | RelationAction::DropPrimaryKey => {}
            RelationAction::AlterColumn(_, change) if matches!(**change, ColumnAction::Type(_)) => {
                has_purpose = true
            }
            RelationAction::AddConstraint(key)
                if matches!(
                    key.kind,
                    ConstraintKind::Key { primary: true, .. }
                        | ConstraintKind::UsingIndex { primary: true, .. }
                ) =>
            {
                if key.attributes.is_deferrable() {
                    return Err(unsupported("with a deferrable primary key"));
                }
                has_purpose = true
            }
            _ => return Err(unsupported("with an action other than a new type or primary key")),
        }
    }
    if has_purpose { Ok(()) } else { Err(unsupported("without a new type or primary key")) }
}

/// The names of the columns that get a new type.
fn retyped(actions: &[RelationAction]) -> impl Iterator<Item = &String> {
    actions.iter().filter_map(|action| match action {
        RelationAction::AlterColumn(name, _) => Some(name),
        _ => None,
    })
}

/// Runs the plain statement. If that would have rewritten the table, gives its earlier definition.
async fn run_without_rows(
    ctx: &mut DdlContext<'_>,
    alter: &AlterRelation,
) -> Result<Option<(Arc<TableDescriptor>, Rehearsal)>, Error> {
    ctx.begin_on(&alter.relation.name).await?;
    let table = match ctx.find(&alter.relation.name)? {
        Some(Object::Table(oid)) => Some(ctx.table(oid)?),
        _ => None,
    };
    // A temporary table has no other writers, and the plain statement has the errors for other relations.
    let Some(table) = table.filter(|t| !ctx.is_temporary(t.oid) && t.view.is_none() && t.topic.is_none())
    else {
        return relation::alter(ctx, alter).await.map(|()| None);
    };
    if table.is_partitioned() || table.partition_of().is_some() {
        return Err(unsupported("of a partitioned table or a partition"));
    }
    if !table.inheritance.parents.is_empty() || ctx.catalog().has_children(table.oid) {
        return Err(unsupported("of a table with inheritance"));
    }
    let tables = tables_to_lock(ctx, &table, &alter.actions);
    lock_together(ctx, tables).await?;
    ctx.state.rehearsal = Some(Rehearsal::default());
    let result = relation::alter(ctx, alter).await;
    let rehearsal = ctx.state.rehearsal.take().filter(|rehearsal| rehearsal.rewrites);
    result.map(|()| rehearsal.map(|rehearsal| (table, rehearsal)))
}

/// The table, and those that a foreign key links to a column with a new type (FK4). Children come first,
/// because their writers go on to lock the parent.
fn tables_to_lock(ctx: &DdlContext<'_>, table: &TableDescriptor, actions: &[RelationAction]) -> Vec<u32> {
    let catalog = ctx.catalog();
    let is_retyped = |id| table.column(id).is_some_and(|c| retyped(actions).any(|name| *name == c.name));
    let children =
        catalog.referring(table.oid).filter(|(_, key)| key.columns.iter().any(|c| is_retyped(c.1)));
    let mut oids = Vec::from_iter(children.map(|(child, _)| child.oid).filter(|oid| *oid != table.oid));
    oids.push(table.oid);
    for key in table.foreign_keys.iter().filter(|key| key.columns.iter().any(|c| is_retyped(c.0))) {
        oids.extend(catalog.subtree(key.parent).iter().map(|parent| parent.oid));
    }
    oids
}

/// Locks all of the tables or none, so that no other transaction becomes the victim of a deadlock. The table
/// that was not free is the first of the next attempt.
async fn lock_together(ctx: &mut DdlContext<'_>, mut oids: Vec<u32>) -> Result<(), Error> {
    let (mark, wait_max) = (ctx.locks.mark(), ctx.lock_wait);
    'attempts: for _ in 0..LOCK_ATTEMPTS_MAX {
        ctx.lock(oids[0]).await?;
        for at in 1..oids.len() {
            ctx.lock_wait = wait_max.min(SECOND_LOCK_WAIT);
            let result = ctx.lock(oids[at]).await;
            ctx.lock_wait = wait_max;
            match result {
                Err(e) if e.sqlstate == SqlState::LOCK_NOT_AVAILABLE => {
                    ctx.locks.rollback_to(ctx.db, mark);
                    oids[..=at].rotate_right(1);
                    ctx.db.timer().sleep(SECOND_LOCK_WAIT).await;
                    continue 'attempts;
                }
                other => other?,
            }
        }
        return Ok(());
    }
    Err(Error::new(
        SqlState::LOCK_NOT_AVAILABLE,
        "could not lock the tables of a foreign key at the same time",
    ))
}
