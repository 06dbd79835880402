//! `isochrone.revert`: applies an undo ([`isochrone_changes::undo`]) in the caller's transaction.
//!
//! Invariant
//!   UN3  If the restored rows satisfy the unique and exclusion constraints, so does the state after each
//!        single write. Subscribers rely on that too. Foreign keys are checked after the last write.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use isochrone_catalog::permissions::denied;
use isochrone_catalog::routines::Event;
use isochrone_catalog::{Names, SessionView};
use isochrone_changes::Consumer;
use isochrone_changes::undo::{Effect, Row, Step, Undo};
use isochrone_kv::{BoxFuture, Lock};
use isochrone_plan::writes::revert::RevertPlan;
use isochrone_sched::Wait;
use isochrone_syntax::quote_ident;
use isochrone_syntax::stack::{Deep, Depth, Tree};
use isochrone_types::datum::are_identical;
use isochrone_types::{Datum, Error, EvalContext, SqlState};

use crate::constraints::{cascade, claims};
use crate::writes::{dml, insert};
use crate::{Exec, State};

/// `isochrone.revert(txn, after [, left_out])`.
pub(crate) fn call<'a>(args: &'a [Datum], x: &'a mut Exec<'_>) -> BoxFuture<'a, Result<Datum, Error>> {
    Box::pin(find_and_revert(args, x))
}

async fn find_and_revert(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let unsupported = || Error::unsupported("isochrone.revert in this place");
    let (names, session) = x.catalog.names().zip(x.catalog.session()).ok_or_else(unsupported)?;
    let names = Names { role: session.role(), ..names.clone() };
    if !names.is_superuser() {
        return Err(denied("must be superuser to undo a transaction"));
    } else if x.txn.session()?.running().dry_run {
        return Err(unsupported());
    }
    let Some((txn, after)) = args[0].as_str().zip(args[1].as_str()) else {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "this argument must not be null"));
    };
    let effect = Effect::find(&Consumer::new(names, session.clone(), x.eval.settings)?, txn, after).await?;
    let (outer, snapshot) = (x.before_call()?, x.txn.statement());
    let result = revert(&effect, args.get(2).and_then(Datum::as_str), x).await;
    x.txn.resume_statement(snapshot);
    x.after_call(outer).and(result).map(|()| Datum::text(""))
}

/// Runs as a statement of its own, under the catalog that holds once the tables are locked.
async fn revert(effect: &Effect, accepted: Option<&str>, outer: &mut Exec<'_>) -> Result<(), Error> {
    let consumer = outer.txn.session()?.begin_revert(effect.tables()).await?;
    let view = SessionView::new(consumer.names.clone(), consumer.shared.clone());
    let eval = EvalContext { settings: &consumer.settings, ..*outer.eval };
    let mut state = State::new(outer.plan, Vec::new(), outer.activity.account());
    let x = &mut Exec { txn: outer.txn.lend(), catalog: &view, eval: &eval, state: &mut state, ..*outer };

    let wait = x.activity.waits_for(Wait::Row);
    let mut undo = Undo::new(effect, &consumer, &mut *x.txn, Lock::Delete).await?;
    drop(wait);
    undo.approve(accepted, &consumer, &mut *x.txn).await?;
    let (mut warnings, mut steps) = (std::mem::take(&mut undo.warnings), undo.into_steps());
    let writer = Writer::new(&steps, x)?;
    match writer.plans.values().any(|plan| plan.depth() == Depth::Deep) {
        true => Deep::new(writer.apply(&mut steps, &mut warnings, x)).await?,
        false => Box::pin(writer.apply(&mut steps, &mut warnings, x)).await?,
    }
    warnings.into_iter().for_each(|warning| x.activity.warn(warning));
    Ok(())
}

struct Writer {
    /// By the oid of the table.
    plans: BTreeMap<u32, Tree<RevertPlan>>,
}

impl Writer {
    fn new(steps: &[Step], x: &Exec<'_>) -> Result<Writer, Error> {
        let mut plans = BTreeMap::new();
        for row in steps.iter().flat_map(|step| step.present.iter().chain(&step.restored)) {
            if let Entry::Vacant(entry) = plans.entry(row.table.descriptor.oid) {
                entry.insert(RevertPlan::new(&row.table.descriptor, x.catalog, x.eval.settings)?);
            }
        }
        Ok(Writer { plans })
    }

    fn plan(&self, row: &Row) -> &RevertPlan {
        &self.plans[&row.table.descriptor.oid]
    }

    /// Deletes, then updates, then inserts (UN3).
    async fn apply(
        &self,
        steps: &mut [Step],
        warnings: &mut Vec<String>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        for step in steps.iter_mut() {
            x.pause(1).await?;
            self.complete(step, warnings, x).await?;
        }
        let (mut order, mut updates, mut inserts) = (UpdateOrder::default(), Vec::new(), Vec::new());
        for step in steps.iter() {
            x.pause(1).await?;
            if let Some((present, restored)) = step.as_update()
                && order.admits(self.plan(present), [&present.values, &restored.values], x)?
            {
                updates.push((Some(&present.values[..]), restored));
                continue;
            }
            if let Some(row) = &step.present {
                dml::remove_row(&self.plan(row).writer, row.key.clone(), &row.values, x).await?;
            }
            inserts.extend(step.restored.as_ref().map(|row| (None, row)));
        }
        updates.append(&mut inserts);
        let mut rest = &updates[..];
        while let Some((_, first)) = rest.first() {
            let batch = rest.iter().take(claims::ANNOUNCED_KEYS_MAX);
            let count =
                batch.take_while(|(_, row)| row.table.descriptor.oid == first.table.descriptor.oid).count();
            write(self.plan(first), &rest[..count], x).await?;
            rest = &rest[count..];
        }
        // Routines may read other restored rows.
        for (_, row) in updates {
            for (kind, check) in &self.plan(row).checks {
                if !check.items.is_empty() && x.exprs(check, &row.values).await?[0].as_bool() == Some(false) {
                    return Err(dml::check_violation(kind, &row.values, &row.table.descriptor, x));
                }
            }
        }
        cascade::check_noted(x).await
    }

    /// Computes the columns that the restored row lacks, and checks what concerns this row alone.
    async fn complete(
        &self,
        step: &mut Step,
        warnings: &mut Vec<String>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let Some(row) = &mut step.restored else { return Ok(()) };
        let (plan, settings) = (self.plan(row), x.eval.settings);
        let columns = &plan.writer.table.columns;
        for (at, default) in &plan.defaults {
            if step.present.is_none() && row.values[*at].is_null() && step.added.contains(&columns[*at].name)
            {
                row.values[*at] = x.exprs(default, &[]).await?.swap_remove(0);
            }
        }
        let stored =
            Vec::from_iter(plan.writer.generated.iter().map(|(at, _)| (*at, row.values[*at].clone())));
        dml::check_row(&plan.writer, &plan.checks, &mut row.values, x)?;
        for (at, before) in stored {
            if !step.added.contains(&columns[at].name) && !are_identical(&[before], &row.values[at..=at]) {
                note_recomputed(plan, row, &columns[at].name, warnings)?;
            }
        }
        let mut values = row.values.iter().zip(columns);
        values.try_for_each(|(value, column)| settings.catalog.check(value, column.declared(), settings))
    }
}

/// Warns that a generated column has got another value than it had, as after its function was replaced. P0001
/// if that changes the row's key, because only the key of before was compared and locked.
fn note_recomputed(
    plan: &RevertPlan,
    row: &Row,
    column: &str,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    let table = row.table.name();
    if plan.writer.rows.key(&row.values)? != row.key {
        let message =
            format!("cannot undo the transaction: a row of {table} would get another generated key");
        return Err(Error::new(SqlState::RAISE_EXCEPTION, message)
            .with_hint("Give the functions that compute the key their earlier definitions."));
    }
    let warning =
        format!("generated column {} of {table} gets other values than it had", quote_ident(column));
    if !warnings.contains(&warning) {
        warnings.push(warning);
    }
    Ok(())
}

/// Writes rows of one table, each with the values that it replaces.
async fn write(plan: &RevertPlan, rows: &[(Option<&[Datum]>, &Row)], x: &mut Exec<'_>) -> Result<(), Error> {
    let (writer, indexes) = (&plan.writer, Vec::from_iter(1..=plan.writer.indexes.len()));
    let changes = Vec::from_iter(rows.iter().map(|(old, row)| (*old, &row.values[..])));
    claims::claim_ahead(writer, &changes, x).await?;
    for (old, Row { key, values, .. }) in rows {
        x.pause(1).await?;
        if let Some(old) = old {
            dml::replace_row(writer, &indexes, false, key, old, values, x).await?;
            continue;
        }
        // Unlike that of an INSERT, this row id is not new.
        if writer.table.has_row_id() {
            claims::take_key(writer, key, values, x).await?;
        }
        insert::store_row(writer, values, Event::Update, x).await?;
    }
    cascade::check_early(x).await
}

/// Finds the updates whose present row may be in the way of an earlier one. Such a row is deleted before all
/// updates, and inserted after them.
#[derive(Default)]
struct UpdateOrder {
    /// The unique keys that the updates so far take.
    taken: BTreeSet<isochrone_base::Key>,
    /// The exclusion constraints whose values they change, by the oid of the table and the id of the index.
    changed: BTreeSet<(u32, u32)>,
}

impl UpdateOrder {
    /// Can this update follow the earlier ones?
    fn admits(&mut self, plan: &RevertPlan, rows: [&[Datum]; 2], x: &mut Exec<'_>) -> Result<bool, Error> {
        let (writer, settings) = (&plan.writer, x.eval.settings);
        for index in &writer.indexes {
            let [freed, taken] = rows.map(|row| claims::unique_entry(&writer.rows, index, row, settings));
            let bare = |key: isochrone_base::Key| writer.table.bare_key(&key).unwrap_or(key);
            let (freed, taken) = (freed?.map(bare), taken.map(|key| key.map(bare)));
            if freed.as_ref().is_some_and(|key| self.taken.contains(key)) {
                return Ok(false);
            } else if let Some(key) = taken?.filter(|key| Some(key) != freed.as_ref()) {
                x.state.charge(key.len() + size_of_val(&key))?;
                self.taken.insert(key);
            }
        }
        for constraint in &writer.exclusions {
            let [old, new] = rows.map(|row| constraint.values(row, settings).map(Option::unwrap_or_default));
            if !are_identical(&old?, &new?) && !self.changed.insert((writer.table.oid, constraint.index().id))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
