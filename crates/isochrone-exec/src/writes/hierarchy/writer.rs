//! Writes single rows of a hierarchy.
//!
//! As in PostgreSQL, a row that an update takes out of its partition is deleted there and inserted into
//! another, with the row triggers of both. Whoever has waited for it fails with 40001 (MV1).

use std::sync::Arc;

use isochrone_base::Key;
use isochrone_catalog::routines::Event;
use isochrone_gateway::locks::Mode;
use isochrone_kv::Lock;
use isochrone_plan::hierarchy::{Member, Members};
use isochrone_plan::node::Exprs;
use isochrone_plan::writes::check::CheckKind;
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};
use rustc_hash::FxHashMap;

use crate::Exec;
use crate::constraints::cascade;
use crate::triggers::{Change, capture};
use crate::writes::row_by_row::refuse_modified;
use crate::writes::row_locks::leave_unwritten;
use crate::writes::{dml, insert, moves};

/// The policies and CHECK OPTIONs of a statement, over the root's columns.
pub(super) type Checks = [(CheckKind, Exprs)];

/// A row of a member, with that member's columns.
pub(crate) struct Found {
    pub member: Arc<Member>,
    pub key: Key,
    pub row: Vec<Datum>,
}

impl Found {
    /// The row as the hierarchy shows it.
    pub fn root_row(&self) -> Vec<Datum> {
        self.member.root_row(&self.row, &self.key)
    }

    fn change<'a>(&'a self, event: Event, set: &'a [usize]) -> Change<'a> {
        Change { writer: &self.member.writer, event, set }
    }

    /// Checks those of the statement's conditions that are of some kind.
    pub(super) async fn check(
        &self,
        checks: &Checks,
        is_due: fn(&CheckKind) -> bool,
        members: &Members,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        for (kind, check) in checks {
            if is_due(kind) && x.exprs(check, &self.root_row()).await?[0].as_bool() == Some(false) {
                return Err(dml::check_violation(kind, &self.root_row(), &members.root, x));
            }
        }
        Ok(())
    }
}

pub(super) fn is_policy(kind: &CheckKind) -> bool {
    matches!(kind, CheckKind::Policy)
}

fn is_of_view(kind: &CheckKind) -> bool {
    matches!(kind, CheckKind::View(_))
}

/// The member's oid and the key of a row that a hierarchy has shown. `None` for the NULLs of an outer join.
pub(crate) fn locate(root_row: &[Datum]) -> Option<(u32, &[u8])> {
    if let [.., Datum::Oid(oid), Datum::Bytes(key)] = root_row { Some((*oid, key)) } else { None }
}

fn stays(member: &Member, row: &[Datum], x: &Exec<'_>) -> Result<bool, Error> {
    member.writer.bound.as_ref().map_or(Ok(true), |bound| bound.admits(row, x.eval.settings))
}

/// Refuses to move a row out of a partitioned table that a foreign key refers to (FK1).
fn check_stays_referenced(from: &Member, to: &Member, x: &Exec<'_>) -> Result<(), Error> {
    let Some(names) = x.catalog.names() else { return Ok(()) };
    for link in from.writer.children.iter().filter(|link| link.parent.is_partitioned()) {
        if !names.snapshot.partition_ancestors(&to.writer.table).any(|above| above.oid == link.parent.oid) {
            let (table, key) = (&link.parent.name, &link.key.name);
            let message = format!("a row cannot move out of \"{table}\": foreign key \"{key}\" refers to it");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok(())
}

/// The members that one execution has written to.
pub(crate) struct Writer<'p> {
    pub(super) members: &'p Members,
    /// It updates for ON CONFLICT, which may not move a row.
    pub(super) is_upsert: bool,
    /// It updates for MERGE. As in PostgreSQL, transition tables then show a moved row as deleted and inserted.
    pub(super) is_merge: bool,
    open: FxHashMap<u32, Arc<Member>>,
}

impl<'p> Writer<'p> {
    pub fn new(members: &'p Members) -> Writer<'p> {
        Writer { members, is_upsert: false, is_merge: false, open: FxHashMap::default() }
    }

    /// Locks a member for writing, and gives the plan for what it is now.
    pub async fn open(&mut self, oid: u32, x: &mut Exec<'_>) -> Result<Arc<Member>, Error> {
        if let Some(member) = self.open.get(&oid) {
            return Ok(member.clone());
        }
        let mut member = self.members.get(oid, x.catalog, x.eval.settings)?;
        if let (txn, Some(mut locks)) = x.txn.with_locks() {
            let (planned, mode) = (member.writer.table.clone(), Mode::RowExclusive);
            if let Some(newer) = Box::pin(locks.lock_partition(&planned, mode, txn, x.activity)).await? {
                member =
                    self.members.replan(&member, (&newer, locks.committed()), x.catalog, x.eval.settings)?;
            }
            let names = x.catalog.names().filter(|_| self.is_upsert);
            if names.is_some_and(|names| locks.has_new_references(oid, &names.snapshot)) {
                return Err(Members::changed_meanwhile(&planned));
            }
        }
        x.note_written(oid);
        self.open.insert(oid, member.clone());
        Ok(member)
    }

    /// Completes a new version of a row, and checks the policies and then the member's constraints.
    async fn checked(
        &self,
        member: &Arc<Member>,
        row: Vec<Datum>,
        checks: &Checks,
        x: &mut Exec<'_>,
    ) -> Result<Found, Error> {
        let (mut new, writer) = (Found { member: member.clone(), key: Key::new(), row }, &member.writer);
        if !checks.is_empty() {
            for (at, formula) in &writer.generated {
                new.row[*at] = formula.eval(&new.row, x.eval, x.sequences)?;
            }
            Box::pin(new.check(checks, is_policy, self.members, x)).await?;
        }
        Change { writer, event: Event::Insert, set: &[] }.check(&member.checks, &mut new.row, x).await?;
        member.check_bound(&new.row, x.eval.settings)?;
        Ok(Found { key: writer.rows.key(&new.row)?, ..new })
    }

    /// Routes a new row of the root, and makes it ready to be stored. `None`: a trigger has said no.
    pub(super) async fn propose(
        &mut self,
        root_row: &[Datum],
        checks: &Checks,
        x: &mut Exec<'_>,
    ) -> Result<Option<Found>, Error> {
        let member = self.open(self.members.route(root_row, x.eval.settings)?, x).await?;
        let mut row = member.own_row(root_row);
        member.writer.generated.iter().for_each(|(at, _)| row[*at] = Datum::Null);
        if let Some((at, default)) = &member.row_id {
            row[*at] = x.exprs(default, &[]).await?.swap_remove(0);
            insert::assign_row_id(&member.writer, &mut row, x);
        }
        if x.plan.calls {
            let change = Change { writer: &member.writer, event: Event::Insert, set: &[] };
            if !Box::pin(change.before(None, Some(&mut row), x)).await? {
                return Ok(None);
            }
        }
        self.checked(&member, row, checks, x).await.map(Some)
    }

    /// Stores a proposed row.
    async fn store(&self, new: &Found, cause: Event, checks: &Checks, x: &mut Exec<'_>) -> Result<(), Error> {
        insert::store_row(&new.member.writer, &new.row, cause, x).await?;
        new.check(checks, is_of_view, self.members, x).await?;
        after(new.change(Event::Insert, &[]), [None, Some(new)], x).await
    }

    /// Inserts a proposed row.
    pub(super) async fn insert(&self, new: &Found, checks: &Checks, x: &mut Exec<'_>) -> Result<(), Error> {
        self.store(new, Event::Insert, checks, x).await?;
        self.capture(Event::Insert, [None, Some(new)], x)
    }

    /// Deletes a locked row. False: a trigger has said no.
    pub(super) async fn delete(&self, old: &Found, x: &mut Exec<'_>) -> Result<bool, Error> {
        let change = old.change(Event::Delete, &[]);
        if !before(change, old, None, x).await? {
            return Ok(false);
        }
        dml::remove_row(change.writer, old.key.clone(), &old.row, x).await?;
        after(change, [Some(old), None], x).await?;
        self.capture(Event::Delete, [Some(old), None], x).map(|()| true)
    }

    /// Replaces a locked row by another with its member's columns, of which `set` were assigned. `None`: a
    /// trigger has said no.
    pub async fn update(
        &mut self,
        old: &Found,
        mut row: Vec<Datum>,
        set: &[usize],
        checks: &Checks,
        x: &mut Exec<'_>,
    ) -> Result<Option<Found>, Error> {
        let (change, member) = (old.change(Event::Update, set), &old.member);
        if !before(change, old, Some(&mut row), x).await? {
            return Ok(None);
        }
        if self.members.may_move() && !stays(member, &row, x)? {
            return Box::pin(self.relocate(old, &row, checks, x)).await;
        }
        let new = self.checked(member, row, checks, x).await?;
        let all = Vec::from_iter(1..=member.writer.indexes.len());
        let indexes = if x.plan.calls { &all } else { &member.indexes };
        dml::replace_row(change.writer, indexes, true, &old.key, &old.row, &new.row, x).await?;
        new.check(checks, is_of_view, self.members, x).await?;
        after(change, [Some(old), Some(&new)], x).await?;
        self.capture(Event::Update, [Some(old), Some(&new)], x)?;
        Ok(Some(new))
    }

    /// Moves an updated row to the partition that takes it.
    async fn relocate(
        &mut self,
        old: &Found,
        row: &[Datum],
        checks: &Checks,
        x: &mut Exec<'_>,
    ) -> Result<Option<Found>, Error> {
        if self.is_upsert {
            let message = "ON CONFLICT DO UPDATE cannot move a row to another partition";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let (change, wait) = (old.change(Event::Delete, &[]), x.activity.waits_for(Wait::Row));
        x.txn.queue_for(&old.key, Lock::Delete).await.map_err(kv_error)?;
        drop(wait);
        if !before(change, old, None, x).await? {
            return Ok(None);
        }
        let root_row = old.member.root_row(row, &old.key);
        let destination = self.open(self.members.route(&root_row, x.eval.settings)?, x).await?;
        check_stays_referenced(&old.member, &destination, x)?;
        for link in &change.writer.children {
            // The row stays in each referenced table above the partition, which sees an update.
            let successor = link.parent.is_partitioned().then_some(row);
            cascade::note_losses(std::slice::from_ref(link), &old.key, &old.row, successor, x).await?;
        }
        dml::erase_row(change.writer, old.key.clone(), &old.row, x).await?;
        moves::note_departure(&mut *x.txn, &**x.store, &old.key)?;
        after(change, [Some(old), None], x).await?;
        let new = self.propose(&root_row, checks, x).await?;
        if let Some(new) = &new {
            self.store(new, Event::Update, checks, x).await?;
        }
        let events = if self.is_merge { [Event::Delete, Event::Insert] } else { [Event::Update; 2] };
        self.capture(events[0], [Some(old), None], x)?;
        self.capture(events[1], [None, new.as_ref()], x)?;
        Ok(new)
    }

    /// Adds rows to the root's transition tables. Those that it stores itself are there already.
    fn capture(&self, event: Event, rows: [Option<&Found>; 2], x: &mut Exec<'_>) -> Result<(), Error> {
        let root = &self.members.root;
        if !x.plan.triggers.contains_key(&root.oid) {
            return Ok(());
        }
        let rows =
            rows.map(|row| row.filter(|row| row.member.writer.table.oid != root.oid).map(Found::root_row));
        capture(
            (root.oid, event),
            rows.each_ref().map(|row| row.as_ref().map(|row| &row[..root.columns.len()])),
            x,
        )
    }
}

/// Fires the BEFORE triggers of a locked row. False: it stays as it is.
async fn before(
    change: Change<'_>,
    old: &Found,
    new: Option<&mut [Datum]>,
    x: &mut Exec<'_>,
) -> Result<bool, Error> {
    if !x.plan.calls {
        return Ok(true);
    }
    if !Box::pin(change.before(Some(&old.row), new, x)).await? {
        return leave_unwritten(&old.key, x).map(|()| false);
    }
    refuse_modified(change.writer, &old.key, &old.row, x).await.map(|()| true)
}

async fn after(change: Change<'_>, rows: [Option<&Found>; 2], x: &mut Exec<'_>) -> Result<(), Error> {
    let rows = rows.map(|found| found.map(|found| &found.row[..]));
    if x.plan.calls { Box::pin(change.after(rows, x)).await } else { Ok(()) }
}
