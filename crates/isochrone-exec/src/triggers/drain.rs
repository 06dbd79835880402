//! Runs the [`crate::triggers::queue`] of a statement with triggers. What an action changes joins the end of
//! the queue.
//!
//! Each task takes effect in its turn, but reads are shared: the parents of all waiting children are locked
//! together, and a child table without an index is read once for all waiting keys. A key that its task leaves
//! unproven is checked after the last task, so FK1 does not depend on what the triggers do.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::Key;
use isochrone_catalog::descriptor::ReferentialAction;
use isochrone_plan::writes::references::{Link, Side, Values, weight};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::Exec;
use crate::constraints::cascade::{self, Found, checker};
use crate::constraints::checks::Checks;
use crate::triggers::queue::{Loss, Task};

pub(crate) async fn run(x: &mut Exec<'_>) -> Result<(), Error> {
    let mut unproven = Checks::new();
    while let Some(later) = x.state.queue.as_mut().and_then(|queue| queue.begin_round(x.txn.deferred())) {
        if !later.is_empty() {
            Box::pin(crate::triggers::deferral::defer(later, x)).await?;
        }
        run_round(&mut unproven, x).await?;
    }
    Box::pin(check_rest(unproven, x)).await
}

async fn run_round(unproven: &mut Checks, x: &mut Exec<'_>) -> Result<(), Error> {
    while let Some(task) = x.queue().pop()? {
        x.pause(1).await?;
        match task {
            Task::Fire { firing, group, .. } => {
                let (tables, outer) = (x.queue().transitions(&firing, group), x.before_call()?);
                let result = firing.run(x.txn.session()?, tables).await;
                x.after_call(outer)?;
                result?;
            }
            Task::Stored(_) => return Err(Error::internal("stored triggers leave the queue one by one")),
            Task::Parent { link, loss, part } => {
                x.queue().part = part;
                Box::pin(lose_key(&link, loss, unproven, x)).await?;
            }
            Task::Child { link, values, row, .. } => {
                Box::pin(check_child(&link, values, &row, unproven, x)).await?;
            }
            Task::Unique { table, index, values } => {
                Box::pin(cascade::check_shared(&table, &index, [values].into(), x)).await?;
            }
        }
    }
    Ok(())
}

pub(crate) fn keys_of<'c>(checks: &'c mut Checks, link: &Arc<Link>, side: Side) -> &'c mut BTreeSet<Values> {
    &mut checks.entry((side, link.key.oid)).or_insert_with(|| (link.clone(), BTreeSet::new())).1
}

/// FK3, after all waits for rows. Deferred checks go to the transaction.
async fn check_rest(unproven: Checks, x: &mut Exec<'_>) -> Result<(), Error> {
    for ((side, _), (link, keys)) in unproven.into_iter().filter(|(_, (_, keys))| !keys.is_empty()) {
        // A trigger may have written a child whose check is deferred.
        if x.state.written_by_routines.contains(&link.child.oid) {
            keys_of(&mut x.state.noted.checks, &link, side).extend(keys);
        } else {
            checker(x).check(&link, side, keys).await?;
        }
    }
    cascade::check_noted(x).await
}

/// 23503 if the row still has these values, and they have no parent.
async fn check_child(
    link: &Arc<Link>,
    values: Values,
    row: &[u8],
    unproven: &mut Checks,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (missing, settings) = (keys_of(unproven, link, Side::Child), x.eval.settings);
    let (noted, id) = (&mut x.state.noted.checks, (Side::Child, link.key.oid));
    let is_new = noted.get(&id).is_some_and(|(_, keys)| keys.contains(&values));
    if is_new && let Some((_, mut keys)) = noted.remove(&id) {
        let bytes = checker(x).check_early(link, &mut keys).await?;
        x.queue().memory.shrink(bytes);
        missing.remove(&values);
        missing.extend(keys);
    }
    if !missing.contains(&values) {
        return Ok(());
    }
    let Some(stored) = x.txn.peek(row).await.map_err(kv_error)? else { return Ok(()) };
    if link.of_child(&link.child_rows.decode(row, &stored)?, settings)?.as_ref() != Some(&values) {
        return Ok(());
    }
    if is_new {
        return Err(link.violation(Side::Child, &values, settings));
    }
    missing.remove(&values);
    checker(x).check(link, Side::Child, [values].into()).await
}

/// Runs the action or the check for a key that the parent has lost.
async fn lose_key(
    link: &Arc<Link>,
    loss: Loss,
    unproven: &mut Checks,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (keys, deleted) = (BTreeSet::from([loss.0.clone()]), loss.1.is_none());
    let known = look_ahead(link, &loss, x).await?;
    let is_childless = known.as_ref().is_some_and(Vec::is_empty);
    match link.key.action(deleted) {
        ReferentialAction::NoAction | ReferentialAction::Restrict if is_childless => {}
        ReferentialAction::NoAction => return checker(x).check(link, Side::Parent, keys).await,
        ReferentialAction::Restrict => return checker(x).restrict(link, &keys).await,
        action => {
            let mut rows = match known {
                Some(rows) => Found::from([(loss.0.clone(), rows)]),
                None => cascade::find_children(link, &keys, usize::MAX, x).await?,
            };
            let plan = x.plan;
            let kind = x.queue().part.checked_sub(1).map_or(&plan.kind, |n| &plan.changes[n].1);
            let writer = kind.writer().ok_or_else(|| Error::internal("a query changes nothing"))?;
            cascade::act_as_owner(writer, link, &keys, vec![loss], &mut rows, x).await?;
            // The default is the key that went.
            if action == ReferentialAction::SetDefault && !rows.is_empty() {
                return checker(x).check(link, Side::Parent, keys).await;
            }
        }
    }
    x.queue().memory.grow(keys.iter().map(|values| weight(values)).sum())?;
    keys_of(unproven, link, Side::Parent).extend(keys);
    Ok(())
}

/// The rows that may be children of a lost key, if a scan for several keys can tell. A check gets only one.
async fn look_ahead(
    link: &Arc<Link>,
    (lost, new): &Loss,
    x: &mut Exec<'_>,
) -> Result<Option<Vec<Key>>, Error> {
    let id = (link.key.oid, new.is_none());
    let Some(mut scan) = x.state.noted.scans.remove(&id) else { return Ok(None) };
    if x.state.written_by_routines.contains(&link.child.oid) {
        return Ok(None);
    }
    if scan.wanted.len() > 1 && !scan.found.contains_key(lost) {
        let rows_max = match link.key.action(new.is_none()) {
            ReferentialAction::NoAction | ReferentialAction::Restrict => 1,
            _ => usize::MAX,
        };
        let (keys, link) = (std::mem::take(&mut scan.wanted), checker(x).lock(link).await?);
        let found = cascade::find_children(&link, &keys, rows_max, x).await?;
        scan.found.extend(keys.into_iter().map(|values| (values, Vec::new())).chain(found));
    }
    scan.wanted.remove(lost);
    let rows = scan.found.remove(lost);
    x.state.noted.scans.insert(id, scan);
    Ok(rows)
}
