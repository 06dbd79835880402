//! UPDATE, DELETE and MERGE of a hierarchy. Each row of the input tells the member and the key of its target,
//! which is locked there and judged again if it has changed, as in [`crate::writes::targets`].

use isochrone_base::row::ColumnSet;
use isochrone_kv::{BatchRead, Lock};
use isochrone_plan::batch::{Batch, ROW_BYTES};
use isochrone_plan::node::Exprs;
use isochrone_plan::{MergeAction, MergePlan, PlanKind};
use isochrone_types::{Datum, Error};
use rustc_hash::FxHashSet;

use super::writer::{Found, Writer, locate};
use crate::Exec;
use crate::operators::ops::Op;
use crate::writes::dml::Returned;
use crate::writes::merge::{Outcome, affected_twice, choose, choose_again, lock_of};
use crate::writes::row_by_row::next_round;
use crate::writes::row_locks::{holds, leave_unwritten, lock_found};
use crate::writes::targets::{already_modified, row_of};

fn assign(input: &mut [Datum], slots: &[usize], values: Vec<Datum>) {
    slots.iter().zip(values).for_each(|(slot, value)| input[*slot] = value);
}

/// Locks the target of an input row, and brings the input row up to date. Gives also whether it has changed.
/// `None`: it is gone, or no longer meets the condition.
async fn lock(
    (slots, condition): (&[usize], &Exprs),
    mode: Lock,
    input: &mut [Datum],
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<Option<(Found, bool)>, Error> {
    let shown = row_of(slots, input);
    let Some((oid, key)) = locate(&shown) else { return Ok(None) };
    let member = writer.open(oid, x).await?;
    let locked = lock_found(
        &member.writer.rows,
        (key, mode, ColumnSet::ALL),
        |row| member.root_row(row, key) == shown,
        x,
    )
    .await?;
    if x.state.written_by_routines.contains(&oid) && x.written_by_statement(key)? {
        return Err(already_modified());
    }
    let Some(locked) = locked else { return Ok(None) };
    let found = Found { member, key: locked.key(key).to_vec(), row: locked.row };
    if locked.is_changed {
        assign(input, slots, found.root_row());
        if !holds(condition, input, x).await? {
            return leave_unwritten(&found.key, x).map(|()| None);
        }
    }
    Ok(Some((found, locked.is_changed)))
}

/// The target's row with new values for these columns of the root.
fn updated(old: &Found, set: &[usize], values: Vec<Datum>) -> Vec<Datum> {
    let mut row = old.row.clone();
    assign(&mut row, &old.member.positions_of(set), values);
    row
}

/// UPDATE or DELETE.
pub(super) async fn run(
    kind: &PlanKind,
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<(u64, Returned), Error> {
    let (slots, recheck, returning, distinct, update) = match kind {
        PlanKind::Update(p) => (&p.slots, &p.recheck, p.returning.as_ref(), p.distinct_rows, Some(p)),
        PlanKind::Delete(p) => (&p.slots, &p.recheck, p.returning.as_ref(), p.distinct_rows, None),
        _ => return Err(Error::internal("it is neither UPDATE nor DELETE")),
    };
    let mode = if update.is_some() { Lock::Write } else { Lock::Delete };
    let (mut returned, mut changed, mut seen) = (Returned::default(), 0, FxHashSet::default());
    let (mut op, mut batches, mut ready) = (Some(Op::new(kind.root())), Vec::new(), Vec::new());
    while op.is_some() {
        next_round(&mut op, kind.root(), &mut batches, x).await?;
        let mut left: usize = batches.iter().map(Batch::len).sum();
        for batch in &batches {
            let key = |value: &Datum| if let Datum::Bytes(key) = value { key.to_vec() } else { Vec::new() };
            let keys = Vec::from_iter(batch.column(slots[slots.len() - 1]).iter().map(key));
            if keys.len() > 1 {
                x.txn.announce(BatchRead::keys(&keys, mode)).await;
            }
            for (r, key) in keys.into_iter().enumerate() {
                x.pause(1).await?;
                left -= 1;
                let (mut input, remembered) =
                    (batch.row(r), if distinct { 0 } else { key.len() + ROW_BYTES });
                if x.first_change(&key)?
                    && (distinct || seen.insert(key))
                    && let Some((old, _)) = lock((slots, recheck), mode, &mut input, writer, x).await?
                {
                    let values = match update {
                        Some(p) => x.exprs(&p.values, &input).await?,
                        None => Vec::new(),
                    };
                    let bytes: usize =
                        old.row.iter().chain(&values).chain(&input).map(Datum::memory_bytes).sum();
                    x.state.charge(bytes + remembered)?;
                    ready.push((old, values, input, bytes));
                }
                // Subqueries run before the first write, or each would pass over all hidden ones.
                if left > 0 && !x.plan.subs.is_empty() && !x.plan.calls_volatile {
                    continue;
                }
                for (old, values, mut input, bytes) in ready.drain(..) {
                    x.pause(1).await?;
                    x.state.release(bytes);
                    let mut now = None;
                    if let Some(p) = update {
                        let (row, set) = (updated(&old, &p.set, values), old.member.positions_of(&p.set));
                        let Some(new) = writer.update(&old, row, &set, &p.checks, x).await? else { continue };
                        now = returning.map(|_| new.root_row());
                        assign(&mut input, slots, now.clone().unwrap_or_default());
                    } else if !writer.delete(&old, x).await? {
                        continue;
                    }
                    let was = returning.map(|_| old.root_row());
                    returned.add(returning, &input, [was.as_deref(), now.as_deref()], x).await?;
                    changed += 1;
                }
            }
        }
    }
    Ok((changed, returned))
}

/// MERGE, by the rules of [`crate::writes::merge`].
pub(super) async fn merge(
    p: &MergePlan,
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<(u64, Returned), Error> {
    let (mut op, mut outcome) = (Op::new(&p.input), Outcome::default());
    writer.is_merge = true;
    while let Some(batch) = op.next(&p.input, x).await? {
        for r in 0..batch.len() {
            x.pause(1).await?;
            let mut input = batch.row(r);
            if !merge_target(p, &mut input, &mut outcome, writer, x).await?
                && p.has_source(&input)
                && let Some(MergeAction::Insert { values, checks }) = choose(&p.unmatched, &input, x).await?
                && let row = x.exprs(values, &input).await?
                && let Some(new) = writer.propose(&row, checks, x).await?
            {
                writer.insert(&new, checks, x).await?;
                outcome.add(p, &input, [None, Some(&new.root_row())], x).await?;
            }
        }
        crate::constraints::cascade::check_early(x).await?;
    }
    Ok((outcome.changed, outcome.returned))
}

/// Does what is to be done to the target of a row of the join. False if the source has no target, or has lost it.
async fn merge_target(
    p: &MergePlan,
    input: &mut [Datum],
    outcome: &mut Outcome,
    writer: &mut Writer<'_>,
    x: &mut Exec<'_>,
) -> Result<bool, Error> {
    let (shown, mut is_matched) = (row_of(&p.slots, input), p.has_source(input));
    let Some((_, key)) = locate(&shown) else { return Ok(false) };
    let Some(mut action) = choose(p.for_target(is_matched), input, x).await? else { return Ok(true) };
    if x.has_changed(key)? {
        return Err(affected_twice());
    }
    let Some((old, is_changed)) = lock((&p.slots, &p.visible), lock_of(action), input, writer, x).await?
    else {
        return Ok(false);
    };
    if is_changed {
        let Some(other) = choose_again(p, &mut is_matched, input, x).await? else {
            return leave_unwritten(&old.key, x).map(|()| is_matched);
        };
        action = other;
        x.get_locked(&old.key, lock_of(action)).await?;
    }
    x.first_change(key)?;
    let new = match action {
        MergeAction::Update { set, values, checks, .. } => {
            let (row, set) =
                (updated(&old, set, x.exprs(values, input).await?), old.member.positions_of(&p.set));
            writer.update(&old, row, &set, checks, x).await?.map(|new| Some(new.root_row()))
        }
        _ => writer.delete(&old, x).await?.then_some(None),
    };
    if let Some(new) = new {
        outcome.add(p, input, [Some(&old.root_row()), new.as_deref()], x).await?;
    }
    Ok(is_matched)
}
