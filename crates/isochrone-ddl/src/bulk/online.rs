//! ALTER TABLE .. CONCURRENTLY: a rewrite of a table beside its writers (ADR 108).
//!
//!     1. rehearse   run the plain statement without moving rows, learn the new definition, and roll back
//!     2. copy       fill a shadow table from one snapshot, without a lock
//!     3. catch up   apply the changes since then, from the global log, in rounds
//!     4. switch     lock, run the plain statement in the same way, apply the last changes, and commit
//!
//! Writers know nothing of this. The plain statement decides what is allowed and what the table becomes. The
//! steps are one [`Attempt`] at a job, whose [`Record`] lets any gateway make another.
//!
//! Invariants
//!   OR1  Between two steps, the shadow table holds exactly the converted rows that the table had at one
//!        timestamp, with their index entries. They satisfy the new definition's constraints.
//!   OR2  The switch commits only if that timestamp is above every write of the table, and the table is
//!        locked. Its definition must not have changed since the rehearsal.
//!   OR3  A definition that lacks its rows is never committed: a rehearsal that has skipped a rewrite is
//!        rolled back, and a switch fails unless it names the shadow table.
//!   OR4  A job has its effect if and only if its record says that it has succeeded, and has it once. The
//!        transaction of the switch ends the record, and fails if that has ended or has a later attempt.
//!
//! Failure: until the switch commits, nothing leads to the shadow table. Whatever ends an attempt leaves the
//! table as it was, and orphans for the sweep (SW2).

mod conversion;
mod part;
mod record;
mod shadow;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::version::ONLINE_REWRITES;
use isochrone_catalog::Object;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::ast::{AlterRelation, ColumnAction, ConstraintKind, RelationAction};
use isochrone_types::{Error, SqlState, upgrade};

pub(crate) use self::conversion::NewValue;
use self::conversion::{Conversion, referring_tables};
use self::part::Part;
pub use self::record::{Attempt, Record, is_transient};
pub use self::shadow::Shadow;
use crate::{DdlContext, relation};

/// The statement's name in messages.
pub const NAME: &str = "ALTER TABLE .. CONCURRENTLY";
/// How long one table is waited for while another is locked. Its users may be waiting for that other one.
const SECOND_LOCK_WAIT: Duration = Duration::from_millis(300);
/// How often the tables of a hierarchy and of foreign keys are tried together.
const LOCK_ATTEMPTS_MAX: usize = 100;

/// What the plain statement has left undone.
#[derive(Default, Debug)]
pub struct Rehearsal {
    /// The oids of the tables that it would have rewritten.
    pub(crate) rewritten: BTreeSet<u32>,
    /// Those of the tables that it would have searched for NULLs.
    pub(crate) unchecked: BTreeSet<u32>,
    /// The values that it would have computed, in order.
    pub(crate) values: Vec<NewValue>,
    /// The statement is that of a stored job.
    is_of_job: bool,
}

/// What a shadow table has to make up for.
struct Skipped {
    /// The oid of the table that the statement names.
    table: u32,
    /// The old and the new definition of each table whose rows must move.
    definitions: Vec<[Arc<TableDescriptor>; 2]>,
    /// By the oids of those tables.
    values: BTreeMap<u32, Vec<NewValue>>,
}

/// Whether the running statement has skipped a rewrite, so that its table seems empty.
pub(crate) fn has_skipped_rows(ctx: &DdlContext<'_>) -> bool {
    ctx.state.rehearsal.as_ref().is_some_and(|rehearsal| !rehearsal.rewritten.is_empty())
}

/// 55006 for a change of type with USING, while a job rewrites some of the same rows. A client that has lost its
/// connection may repeat its statement, and the rows would then be converted twice.
pub(crate) async fn refuse_second_conversion(
    ctx: &mut DdlContext<'_>,
    table: u32,
    actions: &[RelationAction],
) -> Result<(), Error> {
    let converts = |action: &RelationAction| match action {
        RelationAction::AlterColumn(_, change) => {
            matches!(&**change, ColumnAction::Type(new) if new.using.is_some())
        }
        _ => false,
    };
    let is_of_job = ctx.state.rehearsal.as_ref().is_some_and(|rehearsal| rehearsal.is_of_job);
    if is_of_job || ctx.is_temporary(table) || !actions.iter().any(converts) {
        return Ok(());
    }
    let (jobs, catalog) = (Record::all(&**ctx.db.store()).await?, ctx.catalog());
    let family = |root: u32| BTreeSet::from_iter(catalog.subtree(root).into_iter().map(|table| table.oid));
    let mut running = jobs.iter().filter(|job| job.runs() && job.database == ctx.database.oid);
    let Some(job) = running.find(|job| !family(job.attempt().table).is_disjoint(&family(table))) else {
        return Ok(());
    };
    let message = format!("table \"{}\" is being rewritten by job {}", ctx.table(table)?.name, job.id);
    Err(Error::new(SqlState::OBJECT_IN_USE, message).with_hint("See isochrone.jobs, or use CANCEL JOB."))
}

fn unsupported(what: &str) -> Error {
    Error::unsupported(format!("{NAME} {what}"))
}

/// Step 1. With a shadow table, the transaction must be rolled back (OR3). Without, the statement needs none
/// and is complete, and so is the job of the attempt.
pub async fn rehearse(
    ctx: &mut DdlContext<'_>,
    alter: &AlterRelation,
    attempt: Option<Attempt>,
) -> Result<Option<Shadow>, Error> {
    check_actions(&alter.actions)?;
    upgrade::require(&**ctx.store(), ONLINE_REWRITES, NAME)?;
    let notices = ctx.notices.len();
    let Some(Skipped { table, definitions, mut values }) = run_without_rows(ctx, alter, attempt).await?
    else {
        if let Some(attempt) = attempt {
            attempt.succeed(ctx).await?;
        }
        return Ok(None);
    };
    // The switch gives them again.
    ctx.notices.truncate(notices);
    let (losses, mut parts) = (ctx.db.catalog().losses(), Vec::new());
    for [old, new] in &definitions {
        if new.has_row_id() && !old.has_row_id() {
            return Err(unsupported("that drops the primary key without adding one"));
        }
        let conversion = Conversion::new(ctx, old, new, values.remove(&old.oid).unwrap_or_default())?;
        parts.push(Part::new(ctx, old, new, conversion).await?);
    }
    Ok(Some(Shadow::new(ctx, table, parts, losses)))
}

/// Step 4. After 40001 it may be tried again, in a new transaction.
pub async fn switch(
    ctx: &mut DdlContext<'_>,
    alter: &AlterRelation,
    attempt: Attempt,
    shadow: &mut Shadow,
) -> Result<(), Error> {
    let skipped = run_without_rows(ctx, alter, Some(attempt)).await?;
    let Some(Skipped { definitions, .. }) = skipped.filter(|skipped| shadow.fits(&skipped.definitions))
    else {
        return Err(shadow.give_up());
    };
    shadow.finish().await?;
    for [old, new] in &definitions {
        let (table_id, row_estimate) = shadow.replacement(old.table_id)?;
        // The commit may outlive the statement (SW3).
        ctx.reserve(table_id);
        // An older snapshot tells by the unused index id that the table was not emptied (OS2).
        let (next_index_id, new) = (new.next_index_id + 1, TableDescriptor::clone(new));
        ctx.write_table(TableDescriptor { table_id, row_estimate, next_index_id, ..new })?;
    }
    attempt.succeed(ctx).await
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
                    ConstraintKind::Key { primary: true, without_overlaps: false, .. }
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

/// Runs the plain statement. Gives nothing if that has had no rows to move.
async fn run_without_rows(
    ctx: &mut DdlContext<'_>,
    alter: &AlterRelation,
    attempt: Option<Attempt>,
) -> Result<Option<Skipped>, Error> {
    ctx.begin_on(&alter.relation.name).await?;
    let table = match ctx.find(&alter.relation.name)? {
        Some(Object::Table(oid)) => Some(ctx.table(oid)?),
        _ => None,
    };
    if attempt.is_some_and(|attempt| table.as_ref().is_none_or(|table| table.oid != attempt.table)) {
        let name = &alter.relation.name.name;
        let message = format!("table \"{name}\" was dropped or renamed during its concurrent rewrite");
        return Err(Error::new(SqlState::UNDEFINED_TABLE, message));
    }
    // A temporary table has no other writers, and the plain statement has the errors for other relations.
    let Some(table) = table.filter(|t| !ctx.is_temporary(t.oid) && t.view.is_none() && t.topic.is_none())
    else {
        return relation::alter(ctx, alter).await.map(|()| None);
    };
    let family = Vec::from_iter(ctx.catalog().subtree(table.oid).into_iter().cloned());
    let oids = tables_to_lock(ctx, &family, &alter.actions);
    lock_together(ctx, oids).await?;
    ctx.state.rehearsal = Some(Rehearsal { is_of_job: attempt.is_some(), ..Rehearsal::default() });
    let result = relation::alter(ctx, alter).await;
    let Rehearsal { rewritten, unchecked, values: all, .. } = ctx.state.rehearsal.take().unwrap_or_default();
    result?;
    let (mut definitions, mut values) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for value in all {
        values.entry(value.table.oid).or_default().push(value);
    }
    for old in family.iter().filter(|table| !table.is_partitioned()) {
        let computed = values.get(&old.oid).map_or(0, Vec::len);
        if !rewritten.is_empty() && computed != retyped(&alter.actions).count() {
            return Err(unsupported("with a rewrite beside a change of type that needs none")
                .with_hint("Change that column's type in a statement of its own."));
        }
        if rewritten.contains(&old.oid) {
            definitions.push([old.clone(), ctx.table(old.oid)?]);
        } else if unchecked.contains(&old.oid) {
            return Err(unsupported("with a key that may be NULL in a child that needs no rewrite")
                .with_hint(format!("Make the key's columns NOT NULL in \"{}\" first.", old.name)));
        }
    }
    Ok((!definitions.is_empty()).then_some(Skipped { table: table.oid, definitions, values }))
}

/// A table with its descendants, and the tables that a foreign key links to a column with a new type (FK4).
/// Those that refer to it come first, because their writers go on to lock it.
fn tables_to_lock(
    ctx: &DdlContext<'_>,
    family: &[Arc<TableDescriptor>],
    actions: &[RelationAction],
) -> Vec<u32> {
    let catalog = ctx.catalog();
    let (mut referring, mut referenced) = (BTreeSet::new(), BTreeSet::new());
    for table in family {
        for column in table.columns.iter().filter(|c| retyped(actions).any(|name| *name == c.name)) {
            referring.extend(referring_tables(&catalog, table, column.id));
            let keys = table.foreign_keys.iter().filter(|key| key.columns.iter().any(|c| c.0 == column.id));
            referenced.extend(keys.map(|key| key.parent));
        }
    }
    let own = Vec::from_iter(family.iter().map(|table| table.oid));
    let below = referenced.into_iter().flat_map(|parent| catalog.subtree(parent)).map(|table| table.oid);
    let mut oids = Vec::from_iter(referring.into_iter().filter(|oid| !own.contains(oid)));
    oids.extend(own.into_iter().chain(below));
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
        "could not lock the tables of a concurrent rewrite at the same time",
    ))
}
