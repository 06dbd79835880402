//! Changes that call routines or fire triggers. A round of their input is read first; then each row is written before the next
//! one's routines run, which see it.
//!
//! Failure: 27000 when a routine changes a row that the statement has yet to write.

use std::borrow::Borrow;

use isochrone_base::Key;
use isochrone_catalog::routines::Event;
use isochrone_kv::{BoxFuture, Isolation, Lock};
use isochrone_plan::PlanKind;
use isochrone_plan::batch::{Batch, ROW_BYTES};
use isochrone_plan::node::{Exprs, Node};
use isochrone_plan::writes::check::CheckKind;
use isochrone_types::datum::are_identical;
use isochrone_types::{Datum, Error};
use rustc_hash::FxHashSet;

use crate::Exec;
use crate::constraints::cascade;
use crate::operators::ops::Op;
use crate::triggers::Change;
use crate::writes::dml::{self, Returned};
use crate::writes::row_locks::leave_unwritten;
use crate::writes::targets::{self, already_modified};

/// A round takes at most one part in so many of the statement's memory.
const ROUND_PART: usize = 8;

type Checks = [(CheckKind, Exprs)];

impl Change<'_> {
    pub fn is_of_view(self) -> bool {
        self.writer.table.plain_view().is_some()
    }

    /// [`dml::check_row`], and the checks that it leaves out.
    pub async fn check(
        self,
        checks: &[impl Borrow<(CheckKind, Exprs)>],
        row: &mut [Datum],
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        dml::check_row(self.writer, checks, row, x)?;
        for each in checks {
            let (kind, check): &(CheckKind, Exprs) = each.borrow();
            if !check.items.is_empty() && x.exprs(check, row).await?[0].as_bool() == Some(false) {
                return Err(dml::check_violation(kind, row, &self.writer.table, x));
            }
        }
        Ok(())
    }
}

/// Fails with 27000 if a routine has changed a row since it was locked.
pub(crate) async fn refuse_modified(
    writer: &isochrone_plan::table::TableWriter,
    key: &[u8],
    old: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    if !x.state.written_by_routines.contains(&writer.table.oid) {
        return Ok(());
    }
    let now =
        x.get_locked(key, Lock::Write).await?.map(|value| writer.rows.decode(key, &value)).transpose()?;
    if now.is_some_and(|now| are_identical(&now, old)) { Ok(()) } else { Err(already_modified()) }
}

/// Updates a locked row, or without `new` deletes it. False: a trigger has said no.
pub(crate) fn write<'a>(
    change: Change<'a>,
    checks: &'a Checks,
    key: &'a [u8],
    old: &'a [Datum],
    mut new: Option<&'a mut [Datum]>,
    x: &'a mut Exec<'_>,
) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move {
        let (writer, go_on) = (change.writer, change.before(Some(old), new.as_deref_mut(), x).await?);
        if change.is_of_view() {
            return Ok(go_on);
        } else if !go_on {
            return leave_unwritten(key, x).map(|()| false);
        }
        if let Some(new) = &mut new {
            change.check(checks, new, x).await?;
        }
        refuse_modified(writer, key, old, x).await?;
        match &new {
            Some(new) => {
                dml::replace_row(writer, &Vec::from_iter(1..=writer.indexes.len()), true, key, old, new, x)
                    .await?
            }
            None => dml::remove_row(writer, key.to_vec(), old, x).await?,
        }
        change.after([Some(old), new.as_deref()], x).await.map(|()| true)
    })
}

/// Replaces the batches by the next ones, from which the statement's writes are hidden (XC1). With subqueries, by all that are left.
/// A volatile routine sees the rows so far: then by one.
pub(crate) async fn next_round(
    op: &mut Option<Op>,
    source: &Node,
    batches: &mut Vec<Batch>,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    x.state.release(batches.drain(..).map(|batch| batch.memory_bytes()).sum());
    cascade::check_early(x).await?;
    // The rest of the share is for the writes, and for the triggers that they queue.
    let (mut bytes, bytes_max) = (0, dml::ROUND_BYTES.min(x.state.memory.budget().share() / ROUND_PART));
    while let Some(input) = op
        && if x.plan.calls_volatile {
            batches.is_empty()
        } else {
            bytes < bytes_max || !x.plan.subs.is_empty()
        }
    {
        match input.next(source, x).await? {
            Some(batch) => {
                let more = batch.memory_bytes();
                x.state.charge(more)?;
                bytes += more;
                batches.push(batch);
            }
            None => *op = None,
        }
    }
    Ok(())
}

/// UPDATE or DELETE.
pub(crate) async fn run(kind: &PlanKind, x: &mut Exec<'_>) -> Result<(u64, Returned), Error> {
    let (writer, source, slots, recheck, returning, update) = match kind {
        PlanKind::Update(p) => (&p.writer, &p.input, &p.slots, &p.recheck, p.returning.as_ref(), Some(p)),
        PlanKind::Delete(p) => (&p.writer, &p.input, &p.slots, &p.recheck, p.returning.as_ref(), None),
        _ => return Err(Error::internal("it is neither UPDATE nor DELETE")),
    };
    let (event, set, checks) =
        update.map_or((Event::Delete, &[][..], &[][..]), |p| (Event::Update, &p.set, &p.checks));
    let (change, mut returned, mut changed) = (Change { writer, event, set }, Returned::default(), 0);
    let (mut seen, mut ready) = (FxHashSet::default(), Vec::new());
    let distinct =
        matches!(kind, PlanKind::Delete(p) if p.distinct_rows) || update.is_some_and(|p| p.distinct_rows);
    let (mut op, mut batches) = (Some(Op::new(source)), Vec::new());
    let (mut batch, mut row, mut keys, mut lock) = (0, 0, Vec::new().into_iter(), None);
    x.state.scan_locks = x.txn.isolation() == Isolation::Serializable;
    while batch < batches.len() || op.is_some() {
        if batch == batches.len() {
            batch = 0;
            next_round(&mut op, source, &mut batches, x).await?;
        }
        while let Some(rows) = batches.get(batch) {
            x.pause(1).await?;
            if row == 0 && !change.is_of_view() {
                lock = update.map_or(Some(Lock::Delete), |p| targets::update_lock(p, rows.len(), x));
                keys = targets::keys(writer, slots, rows, lock, x).await?.into_iter();
            }
            let mut input = rows.row(row);
            (batch, row) = if row + 1 < rows.len() { (batch, row + 1) } else { (batch + 1, 0) };
            let (mut key, mut old, mut new) = (Key::new(), targets::row_of(slots, &input), None);
            let mut was_changed = false;
            if let Some(target) = keys.next() {
                key = target;
                if !x.first_change(&key)? || !distinct && !seen.insert(key.clone()) {
                    continue;
                }
                x.state.charge(if distinct { 0 } else { key.len() + ROW_BYTES })?;
                let now;
                (now, new) = match update {
                    Some(p) => targets::lock_for_update(p, (&key, lock), &mut input, x).await?.unzip(),
                    None => {
                        let request = (&key[..], Lock::Delete);
                        (
                            targets::lock_and_recheck(writer, slots, recheck, request, &mut input, x).await?,
                            None,
                        )
                    }
                };
                let Some(now) = now else { continue };
                (key, old, was_changed) = (now.moved_to.unwrap_or(key), now.row, now.is_changed);
            } else if let Some(p) = update {
                new = Some(targets::new_row(p, &input, x).await?);
            }
            let bytes =
                3 * ROW_BYTES + new.iter().flatten().chain(&old).map(Datum::memory_bytes).sum::<usize>();
            x.state.charge(bytes)?;
            ready.push((key, old, new, input, was_changed, bytes));
            // Subqueries run before the first write: each would pass over the hidden ones, in quadratic time.
            if x.plan.subs.is_empty() || x.plan.calls_volatile {
                break;
            }
        }
        for (key, old, mut new, mut input, was_changed, bytes) in ready.drain(..) {
            x.pause(1).await?;
            if write(change, checks, &key, &old, new.as_deref_mut(), x).await? {
                if was_changed {
                    x.note_followed(&key)?;
                }
                new.iter().flatten().zip(slots).for_each(|(value, s)| input[*s] = value.clone());
                returned.add(returning, &input, [Some(&old), new.as_deref()], x).await?;
                changed += 1;
            }
            x.state.release(bytes);
        }
    }
    cascade::finish(writer, x).await?;
    Ok((changed, returned))
}
