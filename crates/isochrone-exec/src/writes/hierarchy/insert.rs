//! INSERT and COPY into a partitioned table. ON CONFLICT looks only into the new row's partition (HI3).

use std::collections::BTreeMap;

use isochrone_plan::batch::Batch;
use isochrone_plan::hierarchy::Members;
use isochrone_plan::{ConflictAction, ConflictPlan, InsertColumn, InsertPlan};
use isochrone_types::{Datum, Error};

use super::writer::{Found, Writer, is_policy};
use crate::Exec;
use crate::constraints::claims::{self, AHEAD_ROWS_MIN};
use crate::operators::ops::Op;
use crate::writes::conflict::{self, Existing};
use crate::writes::dml::Returned;
use crate::writes::row_by_row::next_round;
use crate::writes::row_locks::{holds, leave_unwritten};

pub(super) async fn run(
    p: &InsertPlan,
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<(u64, Returned), Error> {
    let (mut returned, mut changed) = (Returned::default(), 0);
    let (mut op, mut batches) = (Some(Op::new(&p.source)), Vec::new());
    let rows_max = if !x.plan.calls && crate::writes::insert::may_claim_ahead(p, x) {
        claims::ANNOUNCED_KEYS_MAX
    } else {
        1
    };
    writer.is_upsert = matches!(p.conflict, Some(ConflictPlan { action: ConflictAction::Update { .. }, .. }));
    while op.is_some() {
        next_round(&mut op, &p.source, &mut batches, x).await?;
        for batch in &batches {
            x.reserve(&p.defaults.reserve, batch.len()).await?;
            let mut next = 0;
            while next < batch.len() {
                let (mut rows, mut bytes) = (Vec::new(), 0);
                while next < batch.len() && rows.len() < rows_max && bytes < claims::AHEAD_BYTES {
                    let row = new_row(p, batch, next, x).await?;
                    bytes += row.iter().map(Datum::memory_bytes).sum::<usize>();
                    rows.push(row);
                    next += 1;
                }
                claim_ahead(&rows, writer, x).await?;
                for row in rows {
                    changed += u64::from(add(p, &row, &mut returned, writer, x).await?);
                }
            }
        }
    }
    Ok((changed, returned))
}

/// Inserts the rows of a COPY that calls no routine. `locate` completes the error of the n-th.
pub(crate) async fn copy_rows(
    p: &InsertPlan,
    members: &Members,
    rows: &[Vec<Datum>],
    locate: &(dyn Fn(Error, usize) -> Error + Sync),
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (writer, returned) = (&mut Writer::new(members), &mut Returned::default());
    claim_ahead(rows, writer, x).await?;
    for (n, row) in rows.iter().enumerate() {
        add(p, row, returned, writer, x).await.map_err(|e| locate(e, n))?;
    }
    Ok(())
}

async fn new_row(p: &InsertPlan, batch: &Batch, r: usize, x: &mut Exec<'_>) -> Result<Vec<Datum>, Error> {
    let defaults = x.exprs(&p.defaults, &[]).await?;
    let value = |column: &InsertColumn| match column {
        InsertColumn::Source(slot) => batch.get(*slot, r).clone(),
        InsertColumn::Default(n) => defaults[*n].clone(),
    };
    Ok(p.columns.iter().map(value).collect())
}

/// Gets the row ids and the unique keys of many rows with few requests for each partition.
async fn claim_ahead(rows: &[Vec<Datum>], writer: &mut Writer<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
    if rows.len() < AHEAD_ROWS_MIN {
        return Ok(());
    }
    let mut routed: BTreeMap<u32, Vec<&[Datum]>> = BTreeMap::new();
    for row in rows {
        // A row without a partition fails in its turn.
        let Ok(oid) = writer.members.route(row, x.eval.settings) else { break };
        routed.entry(oid).or_default().push(row);
    }
    for (oid, rows) in routed {
        let member = writer.open(oid, x).await?;
        if let Some((_, default)) = &member.row_id {
            x.reserve(&default.reserve, rows.len()).await?;
        }
        // A generated column has no value yet.
        if member.writer.generated.is_empty() {
            let rows = Vec::from_iter(rows.into_iter().map(|row| member.own_row(row)));
            let changes = Vec::from_iter(rows.iter().map(|row| (None, &row[..])));
            Box::pin(claims::claim_ahead(&member.writer, &changes, x)).await?;
        }
    }
    Ok(())
}

/// Inserts a row, or does what ON CONFLICT says. True if a row was written.
async fn add(
    p: &InsertPlan,
    root_row: &[Datum],
    returned: &mut Returned,
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<bool, Error> {
    x.pause(1).await?;
    let Some(mut new) = writer.propose(root_row, &p.checks, x).await? else { return Ok(false) };
    let (mut xmax, mut old) = (0, None);
    if let Some(conflict) = &p.conflict
        && let arbiter = (new.member.arbiter, conflict.lock)
        && let Some(existing) = Box::pin(conflict::find_in(&new.member.writer, arbiter, &new.row, x)).await?
    {
        let Some([was, updated]) = Box::pin(update(p, conflict, existing, &new, writer, x)).await? else {
            return Ok(false);
        };
        (old, new, xmax) = (Some(was), updated, conflict::locker(x));
    } else {
        writer.insert(&new, &p.checks, x).await?;
    }
    if p.returning.is_some() {
        let (old, new) = (old.map(|old| old.root_row()), new.root_row());
        let row = [&new[..], &[Datum::Int8(xmax)]].concat();
        returned.add(p.returning.as_ref(), &row, [old.as_deref(), Some(&new)], x).await?;
    }
    Ok(true)
}

/// Does what ON CONFLICT says to the row that is in the way: what it was, and what it is. `None`: it stays as it is.
async fn update(
    p: &InsertPlan,
    conflict: &ConflictPlan,
    Existing { key, locked }: Existing,
    proposed: &Found,
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<Option<[Found; 2]>, Error> {
    let (ConflictAction::Update { set, exprs, filter }, Some(value)) = (&conflict.action, locked) else {
        return Ok(None);
    };
    if x.written_by_statement(&key)? {
        return Err(conflict::affected_twice());
    }
    let member = proposed.member.clone();
    let old = Found { row: member.writer.rows.decode(&key, &value)?, member, key };
    let both = [old.root_row(), proposed.root_row()].concat();
    if let Some(filter) = filter
        && !holds(filter, &both, x).await?
    {
        return leave_unwritten(&old.key, x).map(|()| None);
    }
    let (visible, checks) = conflict.checks.split_at_checked(1).unwrap_or((&[], &p.checks));
    old.check(visible, is_policy, writer.members, x).await?;
    let values = x.exprs(exprs, &both).await?;
    x.first_change(&old.key)?;
    let (set, mut row) = (old.member.positions_of(set), old.row.clone());
    set.iter().zip(values).for_each(|(at, value)| row[*at] = value);
    Ok(writer.update(&old, row, &set, checks, x).await?.map(|new| [old, new]))
}
