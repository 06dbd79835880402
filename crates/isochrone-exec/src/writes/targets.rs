//! Locks the rows that UPDATE, DELETE and MERGE have found, and judges again those that have changed.
//!
//! As in PostgreSQL, an UPDATE computes and checks its new row before it waits for the old one. The new row
//! says how strong the lock must be, so the statement never holds a weak lock while it waits for a strong one.

use isochrone_base::Key;
use isochrone_catalog::routines::{Event, Timing};
use isochrone_kv::{BatchRead, Isolation, Lock};
use isochrone_plan::UpdatePlan;
use isochrone_plan::batch::Batch;
use isochrone_plan::node::{Exprs, Node, NodeOp};
use isochrone_plan::table::TableWriter;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

use crate::Exec;
use crate::constraints::claims::AHEAD_ROWS_MIN;
use crate::writes::dml::check_row;
use crate::writes::row_locks::{Locked, has_same_keys, holds, leave_unwritten, lock_found};

/// The keys of the targets of a batch. With a lock, the transaction hears of them, and can lock them together.
pub(crate) async fn keys(
    writer: &TableWriter,
    slots: &[usize],
    batch: &Batch,
    lock: Option<Lock>,
    x: &mut Exec<'_>,
) -> Result<Vec<Key>, Error> {
    let mut row = Vec::with_capacity(slots.len());
    let key = |r| {
        row.clear();
        row.extend(slots.iter().map(|s| batch.get(*s, r).clone()));
        writer.rows.key(&row)
    };
    let keys: Vec<Key> = (0..batch.len()).map(key).collect::<Result<_, _>>()?;
    if let Some(lock) = lock.filter(|_| keys.len() > 1) {
        x.txn.announce(BatchRead::keys(&keys, lock)).await;
    }
    Ok(keys)
}

/// The target's row, whose columns are in these slots of an input row.
pub(crate) fn row_of(slots: &[usize], input: &[Datum]) -> Vec<Datum> {
    slots.iter().map(|s| input[*s].clone()).collect()
}

/// Does the scan of a change lock its rows as it reads them? It can where it reads by key. Below SERIALIZABLE
/// only a row that qualifies in the snapshot may be waited for, so there must be one key, and no other
/// condition.
pub(crate) fn locks_while_reading(input: &Node, x: &Exec<'_>) -> bool {
    x.txn.isolation() == Isolation::Serializable
        || matches!(&input.op, NodeOp::Scan(scan) if scan.filter.is_none() && crate::fast::point(scan))
}

/// The same for an UPDATE, whose new row may have to come first.
pub(crate) fn update_locks_while_reading(p: &UpdatePlan, x: &Exec<'_>) -> bool {
    let needs_new_row = (p.sets_key || !p.checks.is_empty()) && x.txn.isolation() != Isolation::Serializable;
    p.locked && !needs_new_row && locks_while_reading(&p.input, x)
}

/// From now on the large columns that a change does not use may be [`Datum::Omitted`], unless a slot wants its
/// rows. The next change of the statement begins with whole rows again.
pub(crate) fn omit_unused(writer: &TableWriter, input: &Node, x: &mut Exec<'_>) {
    if let NodeOp::Scan(scan) = &input.op
        && let Some(used) = scan.used.filter(|_| x.journal(writer).is_none())
    {
        x.state.target_columns = used.set();
    }
}

/// The error of a new row that has failed its checks. Its detail shows the omitted columns too.
#[cold]
pub(crate) async fn rejection(p: &UpdatePlan, mut new: Vec<Datum>, error: Error, x: &mut Exec<'_>) -> Error {
    if !new.contains(&Datum::Omitted) {
        return error;
    }
    let whole = async {
        let key = p.writer.rows.key(&new)?;
        if let Some(value) = x.txn.peek(&key).await.map_err(kv_error)? {
            let columns = new.iter_mut().zip(p.writer.rows.decode(&key, &value)?);
            columns.filter(|(new, _)| matches!(new, Datum::Omitted)).for_each(|(new, old)| *new = old);
        }
        check_row(&p.writer, &p.checks, &mut new, x)
    };
    whole.await.err().unwrap_or(error)
}

/// May a trigger change the new row once it is computed?
fn fires_before(p: &UpdatePlan, x: &Exec<'_>) -> bool {
    x.plan.triggers.get(&p.writer.table.oid).into_iter().flatten().any(|(bound, _)| {
        let trigger = &bound.trigger;
        trigger.row && trigger.timing != Timing::After && trigger.is_on(Event::Update)
    })
}

/// The lock for all rows of a batch of this size. `None`: it depends on each new row. A large batch is locked
/// together. Where children may hold its rows, those whose keys change get the strongest lock later.
pub(crate) fn update_lock(p: &UpdatePlan, rows: usize, x: &Exec<'_>) -> Option<Lock> {
    if p.sets_key && (fires_before(p, x) || rows >= AHEAD_ROWS_MIN && !p.is_referenced) {
        return Some(Lock::Delete);
    }
    (!p.sets_key || rows >= AHEAD_ROWS_MIN).then_some(Lock::Write)
}

/// What an UPDATE makes of the target of an input row. It is checked, unless a trigger comes first.
pub(crate) async fn new_row(p: &UpdatePlan, input: &[Datum], x: &mut Exec<'_>) -> Result<Vec<Datum>, Error> {
    let mut new = row_of(&p.slots, input);
    x.exprs(&p.values, input).await?.into_iter().zip(&p.set).for_each(|(value, at)| new[*at] = value);
    if (!x.plan.calls || !fires_before(p, x))
        && let Err(error) = check_row(&p.writer, &p.checks, &mut new, x)
    {
        return Err(Box::pin(rejection(p, new, error, x)).await);
    }
    Ok(new)
}

/// [`lock_and_recheck`] with the lock that [`update_lock`] gave. It also gives the [`new_row`].
pub(crate) async fn lock_for_update(
    p: &UpdatePlan,
    (key, lock): (&[u8], Option<Lock>),
    input: &mut [Datum],
    x: &mut Exec<'_>,
) -> Result<Option<(Locked, Vec<Datum>)>, Error> {
    // SERIALIZABLE may yet move its snapshot, and must show nothing of the version that it found.
    let early = match x.txn.isolation() {
        Isolation::Serializable => None,
        _ => Some(new_row(p, input, x).await?),
    };
    let lock = lock.unwrap_or_else(|| match &early {
        Some(new) if !has_same_keys(&p.writer.table, &row_of(&p.slots, input), new) => Lock::Delete,
        _ => Lock::Write,
    });
    let Some(locked) = lock_and_recheck(&p.writer, &p.slots, &p.recheck, (key, lock), input, x).await? else {
        return Ok(None);
    };
    Ok(Some(match early {
        Some(new) if !locked.is_changed => (locked, new),
        _ => (locked, new_row(p, input, x).await?),
    }))
}

/// [`lock`], but `None` also if the row no longer qualifies.
pub(crate) async fn lock_and_recheck(
    writer: &TableWriter,
    slots: &[usize],
    recheck: &Exprs,
    (key, mode): (&[u8], Lock),
    input: &mut [Datum],
    x: &mut Exec<'_>,
) -> Result<Option<Locked>, Error> {
    match lock(writer, slots, (key, mode), input, x).await? {
        Some(locked) if locked.is_changed && !holds(recheck, input, x).await? => {
            leave_unwritten(locked.key(key), x).map(|()| None)
        }
        locked => Ok(locked),
    }
}

/// Locks the target of an input row, and brings the input row up to date. `None`: it is gone. Fails with 27000
/// if a routine of the statement has changed it.
pub(crate) async fn lock(
    writer: &TableWriter,
    slots: &[usize],
    (key, mode): (&[u8], Lock),
    input: &mut [Datum],
    x: &mut Exec<'_>,
) -> Result<Option<Locked>, Error> {
    // The scan and the lock may omit different columns (LC1). The statement uses none of them.
    let is_unused =
        |found: &Datum, now: &Datum| matches!((found, now), (Datum::Omitted, _) | (_, Datum::Omitted));
    let is_as_found =
        |row: &[Datum]| slots.iter().zip(row).all(|(s, now)| is_unused(&input[*s], now) || input[*s] == *now);
    let locked = lock_found(&writer.rows, (key, mode, x.state.target_columns), is_as_found, x).await?;
    if locked.as_ref().is_none_or(|locked| locked.moved_to.is_none())
        && x.state.written_by_routines.contains(&writer.table.oid)
        && x.written_by_statement(key)?
    {
        return Err(already_modified());
    }
    if let Some(locked) = &locked {
        for (slot, now) in slots.iter().zip(&locked.row) {
            if locked.is_changed || is_unused(&input[*slot], now) {
                input[*slot] = now.clone();
            }
        }
    }
    Ok(locked)
}

pub(crate) fn already_modified() -> Error {
    Error::new(
        SqlState::TRIGGERED_DATA_CHANGE_VIOLATION,
        "the row was already modified by an operation triggered by the current command",
    )
}
