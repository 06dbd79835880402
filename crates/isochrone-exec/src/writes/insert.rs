//! INSERT.
//!
//! Subqueries see the tables as they were before the statement: where they read what it writes, its rows are
//! hidden from them.
//!
//! Each unique key is claimed before it is written ([`crate::constraints::claims`]). Where no routine can
//! tell the difference, the rows of a batch are made first, and their keys claimed together. Hidden row ids
//! need no claim: they never repeat.

use std::collections::VecDeque;

use isochrone_base::Key;
use isochrone_catalog::routines::{Event, Timing};
use isochrone_catalog::rows::check_room;
use isochrone_catalog::stamp;
use isochrone_gateway::journal::Entry;
use isochrone_kv::{Lock, Savepoint};
use isochrone_plan::batch::Batch;
use isochrone_plan::table::TableWriter;
use isochrone_plan::writes::check::CheckKind;
use isochrone_plan::{ConflictAction, InsertColumn, InsertPlan};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::constraints::{cascade, claims, regions};
use crate::operators::ops::Op;
use crate::triggers::Change;
use crate::writes::conflict::{self, Existing, Touched, many};
use crate::writes::dml::{Returned, Rounds, check_row, check_violation, with_versions};
use crate::writes::moves;

/// Turns the number that a new row has drawn into its row id, if its table has such ids.
#[inline]
pub(crate) fn assign_row_id(writer: &TableWriter, row: &mut [Datum], x: &mut Exec<'_>) {
    if let Some(Datum::Int8(id)) = writer.row_id.map(|at| &mut row[at]) {
        *id = x.txn.row_id(writer.table.table_id, *id);
    }
}

/// Writes a new row and its index entries; the error says what it conflicts with.
pub(crate) async fn insert_row(writer: &TableWriter, row: &[Datum], x: &mut Exec<'_>) -> Result<(), Error> {
    store_row(writer, row, Event::Insert, x).await
}

/// The same for either `cause` of a new row: an UPDATE may bring one from another partition.
pub(crate) async fn store_row(
    writer: &TableWriter,
    row: &[Datum],
    cause: Event,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    if !writer.spread_keys.is_empty() {
        Box::pin(regions::reserve(writer, (None, row), &|_| true, x)).await?;
    }
    let key = writer.rows.key(row)?;
    if !writer.table.has_row_id() {
        claims::take_key(writer, &key, row, x).await?;
    }
    put_row(writer, key, row, cause, x).await
}

/// The same, once its primary key is the transaction's.
async fn put_row(
    writer: &TableWriter,
    key: Key,
    row: &[Datum],
    cause: Event,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    check_room(&**x.store)?;
    cascade::note_child(writer, None, (&key, row), x)?;
    for codec in &writer.indexes {
        crate::writes::entries::replace(writer, codec, None, Some(row), x).await?;
    }
    // Without a stamp, `xmin` is a hash of the columns, and a parent by INHERITS shows fewer than its child.
    let inherits = !writer.table.inheritance.parents.is_empty() && writer.table.partition_of().is_none();
    let value = match inherits || matches!(cause, Event::Update) {
        true => writer.rows.stamped_value(row, &stamp::of(&*x.txn))?,
        false => writer.rows.value(row)?,
    };
    if let Some(journal) = x.journal(writer) {
        journal.append(&mut *x.txn, &writer.table, &Entry::Insert(writer.table.oid, [&key, &value]))?;
    }
    x.txn.put(key, Some(value)).map_err(kv_error)?;
    x.activity.tally().of(writer.table.oid, isochrone_sched::tally::TABLE).inserted += 1;
    if !writer.exclusions.is_empty() {
        Box::pin(crate::constraints::exclusion::check_written(writer, None, row, x)).await?;
    }
    Ok(())
}

/// Inserts rows that are made and checked. `locate` completes the error of the n-th.
pub(crate) async fn insert_rows(
    writer: &TableWriter,
    rows: &[Vec<Datum>],
    locate: &(dyn Fn(Error, usize) -> Error + Sync),
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    claims::claim_ahead(writer, &Vec::from_iter(rows.iter().map(|row| (None, &row[..]))), x).await?;
    for (n, row) in rows.iter().enumerate() {
        x.pause(1).await?;
        insert_row(writer, row, x).await.map_err(|e| locate(e, n))?;
    }
    Ok(())
}

/// An INSERT in progress.
struct Insertion<'p> {
    plan: &'p InsertPlan,
    change: Change<'p>,
    changed: u64,
    returned: Returned,
    /// Set if subqueries read the table: before the first write.
    before: Option<Savepoint>,
    /// Then RETURNING waits for the last row.
    later: Returned,
    /// For DO UPDATE.
    touched: Touched,
}

pub(crate) async fn run(p: &InsertPlan, x: &mut Exec<'_>) -> Result<(u64, Returned), Error> {
    let mut insertion = Insertion {
        plan: p,
        change: Change { writer: &p.writer, event: Event::Insert, set: &[] },
        changed: 0,
        returned: Returned::default(),
        before: (p.subqueries_read_table && !x.plan.calls).then(|| x.txn.mark()),
        later: Returned::default(),
        touched: Touched::default(),
    };
    let mut stored: VecDeque<Batch> = VecDeque::new();
    let mut op = Op::new(&p.source);
    // A volatile routine sees the rows so far, which XC1 hides from the source.
    let in_rounds = p.source_reads_table && !x.plan.calls_volatile;
    let (mut rounds, mut more) = (Rounds::default(), in_rounds);
    loop {
        cascade::check_early(x).await?;
        if more && stored.is_empty() {
            rounds.hide(x);
            while more && !rounds.is_over(x) {
                let next = op.next(&p.source, x).await?;
                rounds.charge(next.as_ref().map_or(0, Batch::memory_bytes), x)?;
                more = next.is_some();
                stored.extend(next);
            }
            rounds.show(x);
        }
        let next = if in_rounds { stored.pop_front() } else { op.next(&p.source, x).await? };
        let Some(batch) = next else { break };
        x.reserve(&p.defaults.reserve, batch.len()).await?;
        if batch.len() >= claims::ahead_rows_min(&p.writer) && may_claim_ahead(p, x) {
            Box::pin(insertion.add_together(&batch, x)).await?;
            continue;
        }
        for r in 0..batch.len() {
            if let Some(row) = insertion.new_row(&batch, r, x).await? {
                insertion.add(row, None, x).await?;
            }
        }
    }
    let Insertion { changed, mut returned, before, mut later, .. } = insertion;
    if let Some((before, returning)) = before.zip(p.returning.as_ref()) {
        x.txn.hide(before);
        let mut at = 0;
        while let Some(batch) = later.next(&mut at)? {
            for r in 0..batch.len() {
                x.pause(1).await?;
                returned.push(x.exprs(&returning.exprs, &batch.row(r)).await?, x)?;
            }
        }
        x.txn.show();
    }
    cascade::finish(&p.writer, x).await?;
    Ok((changed, returned))
}

/// May rows be made before the ones ahead of them are written?
pub(crate) fn may_claim_ahead(p: &InsertPlan, x: &Exec<'_>) -> bool {
    let table = &p.writer.table;
    if p.conflict.is_some() && !(p.writer.exclusions.is_empty() && p.writer.spread_keys.is_empty()) {
        return false;
    }
    // `currval` gives the value that its own row has drawn.
    let mut is_volatile = p.returning.iter().flat_map(|r| &r.exprs.exprs).any(|e| e.is_volatile());
    if let Some(ConflictAction::Update { exprs, filter, .. }) = p.conflict.as_ref().map(|c| &c.action) {
        for list in filter.iter().chain([exprs]).filter(|_| !p.defaults.reserve.is_empty()) {
            list.visit(&mut |e| is_volatile |= e.is_volatile());
        }
    }
    let fires_before = x.plan.triggers.get(&table.oid).is_some_and(|triggers| {
        triggers.iter().any(|(bound, _)| {
            let trigger = &bound.trigger;
            trigger.row && trigger.timing != Timing::After
        })
    });
    !is_volatile && !fires_before && !x.plan.calls_volatile && table.plain_view().is_none()
}

/// How many of the checks apply to every proposed row. The others are the CHECK OPTIONs of views, which
/// apply only if ON CONFLICT inserts it.
fn early_checks(p: &InsertPlan) -> usize {
    let is_early = |kind: &CheckKind| p.conflict.is_none() || !matches!(kind, CheckKind::View(_));
    p.checks.iter().rposition(|(kind, _)| is_early(kind)).map_or(0, |last| last + 1)
}

impl Insertion<'_> {
    /// The row to insert for a row of the source. `None`: a trigger has said no.
    async fn new_row(&self, batch: &Batch, r: usize, x: &mut Exec<'_>) -> Result<Option<Vec<Datum>>, Error> {
        let p = self.plan;
        x.pause(1).await?;
        let defaults =
            if p.defaults.exprs.is_empty() { Vec::new() } else { x.exprs(&p.defaults, &[]).await? };
        let mut row: Vec<Datum> = p
            .columns
            .iter()
            .map(|c| match c {
                InsertColumn::Source(s) => batch.get(*s, r).clone(),
                InsertColumn::Default(n) => defaults[*n].clone(),
            })
            .collect();
        assign_row_id(&p.writer, &mut row, x);
        let checks = &p.checks[..early_checks(p)];
        if !x.plan.calls {
            check_row(&p.writer, checks, &mut row, x)?;
        } else if Box::pin(self.change.before(None, Some(&mut row), x)).await? {
            Box::pin(self.change.check(checks, &mut row, x)).await?;
        } else {
            return Ok(None);
        }
        Ok(Some(row))
    }

    /// Inserts the rows of a batch, with few requests for their keys.
    async fn add_together(&mut self, batch: &Batch, x: &mut Exec<'_>) -> Result<(), Error> {
        let mut next = 0;
        while next < batch.len() {
            // The rows before a bad one may fail first.
            let (mut rows, mut bytes, mut made) = (Vec::new(), 0, Ok(()));
            while next < batch.len()
                && rows.len() < claims::ANNOUNCED_KEYS_MAX
                && bytes < claims::AHEAD_BYTES
                && made.is_ok()
            {
                made = self.new_row(batch, next, x).await.map(|row| {
                    bytes += row.iter().flatten().map(Datum::memory_bytes).sum::<usize>();
                    rows.extend(row);
                });
                next += 1;
            }
            let found = match &self.plan.conflict {
                Some(conflict) => many::find(&self.plan.writer, conflict, &rows, x).await?,
                None => rows.iter().map(|_| None).collect(),
            };
            let free = rows.iter().zip(&found).filter(|(_, existing)| existing.is_none());
            claims::claim_ahead(&self.plan.writer, &Vec::from_iter(free.map(|(row, _)| (None, &row[..]))), x)
                .await?;
            for (row, existing) in rows.into_iter().zip(found) {
                x.pause(1).await?;
                self.add(row, existing, x).await?;
            }
            made?;
        }
        Ok(())
    }

    /// Inserts a row, or does what ON CONFLICT says. `existing` was in its way before the rows ahead of it
    /// were written.
    async fn add(
        &mut self,
        mut row: Vec<Datum>,
        existing: Option<Existing>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let p = self.plan;
        let existing = match (&p.conflict, existing) {
            (None, _) => None,
            (Some(conflict), Some(existing))
                if conflict.lock == Lock::None || !moves::is_own(&mut *x.txn, &existing.key)? =>
            {
                Some(existing)
            }
            (Some(conflict), _) => Box::pin(conflict::find(p, conflict, &row, x)).await?,
        };
        let action = p.conflict.as_ref().map(|c| &c.action);
        let (mut xmax, mut old) = (0, None);
        if let Some(existing) = existing {
            let Some(ConflictAction::Update { set, exprs, filter }) = action else { return Ok(()) };
            let (action, state) = ((&set[..], exprs, filter.as_ref()), (&self.touched, self.before));
            let Some([was, new]) = Box::pin(conflict::update(p, existing, &row, action, state, x)).await?
            else {
                return Ok(());
            };
            (old, row, xmax) = (Some(was), new, conflict::locker(x));
        } else {
            for (kind, check) in &p.checks[early_checks(p)..] {
                if Box::pin(x.exprs(check, &row)).await?[0].as_bool() == Some(false) {
                    return Err(check_violation(kind, &row, &p.writer.table, x));
                }
            }
            if p.conflict.as_ref().is_some_and(|conflict| conflict::locks_first(p, conflict, x)) {
                let key = p.writer.rows.key(&row)?;
                moves::note_arrival(&mut *x.txn, &**x.store, &key)?;
                put_row(&p.writer, key, &row, Event::Insert, x).await?;
            } else if !self.change.is_of_view() {
                insert_row(&p.writer, &row, x).await?;
            }
            if x.plan.calls {
                Box::pin(self.change.after([None, Some(&row)], x)).await?;
            }
        }
        if let Some(ConflictAction::Update { .. }) = action {
            self.touched.insert(p.writer.rows.key(&row)?, x)?;
        }
        self.changed += 1;
        let Some(returning) = &p.returning else { return Ok(()) };
        row.push(Datum::Int8(xmax));
        let versions = [old.as_deref(), Some(&row[..row.len() - 1])];
        if self.before.is_none() {
            return self.returned.add(Some(returning), &row, versions, x).await;
        }
        self.later.push(with_versions(returning, &row, versions).into_owned(), x)
    }
}
