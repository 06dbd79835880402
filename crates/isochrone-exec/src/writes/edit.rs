//! Turns a statement that changes one row, and nothing else, into an edit for the row's leaseholder (ADR 66).
//!
//! The statement then counts as having changed its row. If the leaseholder finds otherwise, COMMIT fails with a
//! conflict, and the session runs the statement again without an edit. So errors, waits and rows that do not
//! match are handled in one place.

use std::sync::Arc;

use isochrone_base::{Key, version};
use isochrone_catalog::rows::{check_forms, check_room, damage};
use isochrone_catalog::stamp;
use isochrone_kv::Write;
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::{NodeOp, Scan};
use isochrone_plan::scalar::eval::EvalCx;
use isochrone_plan::table::TableWriter;
use isochrone_plan::{DeletePlan, InsertPlan, Plan, PlanKind, UpdatePlan};
use isochrone_syntax::stack::Depth;
use isochrone_types::pushdown::{self as program, Edit, Op, Output, Program, Source};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Type};

use crate::fast::{is_one_plain_row, key_of, plain_row, scan_of};
use crate::operators::pushdown::translate;
use crate::{Exec, ExecContext, State};

/// Buffers the statement as an edit, if it can be one and another node leads its row. The statement must have a
/// transaction to itself, and its caller must be able to run it again. False: it has not run.
pub async fn put_edit(
    plan: &Arc<Plan>,
    params: &[Datum],
    context: &mut ExecContext<'_>,
) -> Result<bool, Error> {
    let Some(writer) = plan.kind.writer().filter(|writer| writes_only_its_row(plan, writer)) else {
        return Ok(false);
    };
    let mut params = params.to_vec();
    crate::admit(plan, &mut params, context.eval)?;
    let mut state = State::new(plan, params, context.activity.account());
    let mut x = Exec::new(context, plan, &mut state);
    if !x.txn.has_version(version::EDITS) || x.journal(writer).is_some() || check_room(&**x.store).is_err() {
        return Ok(false);
    }
    let edit = match &plan.kind {
        PlanKind::Insert(plan) => insert(plan, &mut x).await,
        PlanKind::Update(plan) => update(plan, &x),
        PlanKind::Delete(plan) => delete(plan, &x),
        PlanKind::Query { .. } | PlanKind::Merge(_) => None,
    };
    let Some((key, edit)) = edit.and_then(|(key, edit)| Some((key, edit.encode()?))) else {
        return Ok(false);
    };
    x.txn.write(key, Write::Edit(edit)).map_err(kv_error)?;
    Ok(true)
}

fn writes_only_its_row(plan: &Plan, writer: &TableWriter) -> bool {
    let is_plain = !plan.calls && plan.subs.is_empty() && plan.ctes.is_empty();
    is_plain
        && plan.depth() == Depth::Shallow
        && plan.changes.is_empty()
        && writer.members.is_none()
        && writer.stamp.is_none()
        && writer.table.inheritance.parents.is_empty()
}

/// The key that a scan reads, if another node leads it, and a program with the scan's condition.
fn selection(scan: &Scan, x: &Exec<'_>) -> Option<(Key, Program)> {
    let key = key_of(scan, x).ok()?.filter(|key| x.txn.takes_edit(key))?;
    let filters = scan.filter.iter().map(|filter| translate::expr(filter, &x.cx())).collect::<Option<_>>()?;
    let output = Output::Groups(Vec::new(), Vec::new());
    Some((key, Program { columns: scan.reader.places()?, filters, output }))
}

async fn insert(plan: &InsertPlan, x: &mut Exec<'_>) -> Option<(Key, Edit)> {
    let writer = &plan.writer;
    // The row may have to be computed again, so computing it must have no effect.
    let NodeOp::Values { rows, .. } = &plan.source.op else { return None };
    let is_constant = rows.iter().flatten().chain(&plan.defaults.exprs).all(Expr::is_row_constant);
    let has_entries = !writer.indexes.is_empty() || !writer.parents.is_empty();
    let asks_others = has_entries || !writer.spread_keys.is_empty();
    // A row id needs no claim, so the ordinary way takes one call too.
    if !is_one_plain_row(plan) || !is_constant || asks_others || writer.table.has_row_id() {
        return None;
    }
    plan.checks.iter().all(|(_, check)| check.items.is_empty()).then_some(())?;
    let row = plain_row(plan, x).await.ok()?;
    let key = writer.rows.key(&row).ok().filter(|key| x.txn.takes_edit(key))?;
    Some((key, Edit::Insert(writer.rows.value(&row).ok()?)))
}

fn delete(plan: &DeletePlan, x: &Exec<'_>) -> Option<(Key, Edit)> {
    let has_entries = !plan.writer.indexes.is_empty() || !plan.writer.children.is_empty();
    let is_plain = plan.locked && plan.returning.is_none() && !has_entries;
    let (key, program) = selection(scan_of(&plan.input).filter(|_| is_plain)?, x)?;
    Some((key, Edit::Delete(program)))
}

fn update(plan: &UpdatePlan, x: &Exec<'_>) -> Option<(Key, Edit)> {
    let writer = &plan.writer;
    let sets_reference =
        writer.parents.iter().flat_map(|link| &link.child_at).any(|at| plan.set.contains(at));
    let is_plain = plan.locked
        && !(plan.sets_key || plan.moves || sets_reference)
        && plan.indexes.is_empty()
        && plan.returning.is_none()
        && plan.values.items.is_empty()
        && writer.generated.is_empty()
        && !writer.virtuals.iter().any(|(at, _)| writer.not_null.contains(at) || plan.set.contains(at));
    let (key, mut old) = selection(scan_of(&plan.input).filter(|_| is_plain)?, x)?;
    let mut set = Vec::from_iter(plan.set.iter().copied().zip(&plan.values.exprs));
    set.sort_unstable_by_key(|(at, _)| writer.table.columns[*at].id);
    let (cx, mut computed, mut assignments) = (x.cx(), Vec::new(), Vec::new());
    for (at, value) in set {
        let (column, not_null) = (&writer.table.columns[at], writer.not_null.contains(&at));
        let source = match translate::fixed(value, &cx) {
            Some(value) if not_null && value.is_null() || damage(column, &value).is_some() => return None,
            Some(value) => {
                check_forms(std::slice::from_ref(&value), &**x.store).ok()?;
                Source::given(&value)
            }
            None => {
                computed.push(number_or_value(value, &cx)?);
                Source::Computed { ty: column.ty, not_null }
            }
        };
        assignments.push((column.id, source));
    }
    assignments.push((stamp::COLUMN, Source::given(&stamp::of(&*x.txn))));
    old.output = Output::Groups(computed, Vec::new());
    let new = checks(plan, &old, &cx)?;
    Some((key, Edit::Update { old, assignments, new }))
}

/// A column's new value. Its cast from one type of numbers to another is left to the edit.
fn number_or_value(value: &Expr, cx: &EvalCx<'_>) -> Option<program::Expr> {
    let is_number = |ty| matches!(ty, Type::Int2 | Type::Int4 | Type::Int8 | Type::Numeric(_));
    match &value.kind {
        Kind::Cast(inner, _) if is_number(inner.ty) && is_number(value.ty) => translate::expr(inner, cx),
        _ => translate::expr(value, cx),
    }
}

/// A program whose filters are the constraints on the new row.
fn checks(plan: &UpdatePlan, old: &Program, cx: &EvalCx<'_>) -> Option<Program> {
    let filters = plan.checks.iter().map(|(_, check)| {
        let holds = translate::expr(check.exprs.first().filter(|_| check.items.is_empty())?, cx)?;
        Some(program::Expr::Apply(Op::Or, vec![program::Expr::Apply(Op::IsNull, vec![holds.clone()]), holds]))
    });
    let filters: Vec<_> = filters.collect::<Option<_>>()?;
    let slots = if filters.is_empty() { &[][..] } else { &plan.slots };
    let columns = slots.iter().map(|slot| old.columns.get(*slot).cloned()).collect::<Option<_>>()?;
    Some(Program { columns, filters, output: Output::Groups(Vec::new(), Vec::new()) })
}
