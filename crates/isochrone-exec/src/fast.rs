//! The short way for statements on one row: key from parameters, one get, expressions, done. No operators are made.

use std::sync::Arc;

use isochrone_base::Key;
use isochrone_kv::Lock;
use isochrone_pgwire::face::RowSink;
use isochrone_plan::eval::{RowRef, eval, eval_true};
use isochrone_plan::node::{KeyPart, Node, NodeOp, Scan};
use isochrone_plan::{InsertColumn, Plan, PlanKind};
use isochrone_types::key::encode_key;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::{Exec, ExecContext, RunOutcome, State, cascade, dml};

/// One key of the primary key, with a value for each column?
fn point(scan: &Scan) -> bool {
    scan.index == 0 && scan.point && scan.parts.iter().all(|p| matches!(p, KeyPart::One(_)))
}

fn scan_of(node: &Node) -> Option<&Scan> {
    match &node.op {
        NodeOp::Scan(s) if point(s) => Some(s),
        _ => None,
    }
}

/// Does the statement read at most one key at its snapshot? Then no earlier read can keep that from moving.
pub fn reads_one_key_at_most(plan: &Plan) -> bool {
    fn is_one_key(node: &Node) -> bool {
        match &node.op {
            NodeOp::Scan(scan) => point(scan),
            NodeOp::Values { items, .. } => items.is_empty(),
            NodeOp::Project { input, .. } => is_one_key(input),
            _ => false,
        }
    }
    let input = match &plan.kind {
        PlanKind::Query { node, .. } => node,
        PlanKind::Insert(insert) => &insert.source,
        PlanKind::Update(update) => &update.input,
        PlanKind::Delete(delete) => &delete.input,
    };
    let is_plain = !plan.calls && plan.subs.is_empty() && plan.ctes.is_empty() && plan.changes.is_empty();
    is_plain && (plan.tables().is_empty() || plan.tables().len() == 1 && is_one_key(input))
}

/// The key; `None` when a part is NULL or not of the column's type: the long way decides.
fn key_of(scan: &Scan, x: &Exec<'_>) -> Result<Option<Key>, Error> {
    let cx = x.cx();
    let mut key = scan.reader.index_prefix.clone();
    for (part, (ty, desc)) in scan.parts.iter().zip(&scan.reader.key_types) {
        let KeyPart::One(e) = part else { return Ok(None) };
        let d = eval(e, RowRef::NONE, &cx)?;
        match isochrone_catalog::rows::narrow(d, *ty) {
            Some(d) if !d.is_null() => encode_key(&d, ty, *desc, &mut key)?,
            _ => return Ok(None),
        }
    }
    Ok(Some(key))
}

/// Runs the plan if it is of the short kind; `None`: it is not.
pub(crate) async fn run(
    plan: &Arc<Plan>,
    params: &[Datum],
    context: &mut ExecContext<'_>,
    sink: &mut dyn RowSink,
) -> Result<Option<RunOutcome>, Error> {
    if !plan.subs.is_empty() || !plan.ctes.is_empty() || plan.outers > 0 {
        return Ok(None);
    }
    let mut state = State::new(plan, params.to_vec(), context.activity.account());
    let mut x = Exec {
        txn: context.txn.lend(),
        store: context.store,
        catalog: context.catalog,
        eval: context.eval,
        sequences: context.sequences,
        cancel: context.cancel,
        activity: context.activity,
        plan,
        state: &mut state,
    };
    let done = |rows| Ok(Some(RunOutcome { rows, complete: true }));
    match &plan.kind {
        PlanKind::Query { node, slots } => {
            let (scan, exprs) = match &node.op {
                NodeOp::Scan(s) if point(s) => (s.as_ref(), None),
                NodeOp::Project { input, exprs, reserve } if reserve.is_empty() => match scan_of(input) {
                    Some(s) => (s, Some(exprs)),
                    None => return Ok(None),
                },
                _ => return Ok(None),
            };
            x.check_cancel()?;
            let Some(key) = key_of(scan, &x)? else { return Ok(None) };
            if scan.peek {
                return Ok(None);
            }
            let Some(value) = x.txn.get(&key, Lock::None).await.map_err(kv_error)? else { return done(0) };
            let row = scan.reader.decode(&key, &value)?;
            let cx = x.cx();
            let row_ref = RowRef::Slice(&row);
            if let Some(f) = &scan.filter
                && !eval_true(f, row_ref, &cx)?
            {
                return done(0);
            }
            match exprs {
                None => {
                    let identity = slots.len() == row.len() && slots.iter().enumerate().all(|(i, s)| i == *s);
                    if identity {
                        sink.row(&row)?;
                    } else {
                        let out: Vec<Datum> = slots.iter().map(|s| row[*s].clone()).collect();
                        sink.row(&out)?;
                    }
                }
                Some(exprs) => {
                    let out = slots
                        .iter()
                        .map(|s| eval(&exprs[*s], row_ref, &cx))
                        .collect::<Result<Vec<_>, _>>()?;
                    sink.row(&out)?;
                }
            }
            sink.ready().await?;
            done(1)
        }
        PlanKind::Update(u) => {
            let Some(scan) = scan_of(&u.input) else { return Ok(None) };
            if scan.lock == Lock::None
                || u.returning.is_some()
                || !u.values.items.is_empty()
                || !u.values.reserve.is_empty()
            {
                return Ok(None);
            }
            x.check_cancel()?;
            let Some(key) = key_of(scan, &x)? else { return Ok(None) };
            let Some(value) = x.get_locked(&key, scan.lock).await? else {
                return done(0);
            };
            let input = scan.reader.decode(&key, &value)?;
            let mut new = Vec::with_capacity(u.slots.len());
            {
                let cx = x.cx();
                let row = RowRef::Slice(&input);
                if let Some(f) = &scan.filter
                    && !eval_true(f, row, &cx)?
                {
                    return done(0);
                }
                new.extend(u.slots.iter().map(|s| input[*s].clone()));
                for (at, e) in u.set.iter().zip(&u.values.exprs) {
                    new[*at] = eval(e, row, &cx)?;
                }
            }
            dml::check_row(&u.writer, &u.checks, &mut new, &x)?;
            let old: Vec<Datum> = if u.indexes.is_empty() && !u.writer.is_linked() {
                Vec::new()
            } else {
                u.slots.iter().map(|s| input[*s].clone()).collect()
            };
            dml::replace_row(&u.writer, &u.indexes, u.moves, &key, &old, &new, &mut x).await?;
            cascade::finish(&u.writer, &mut x).await?;
            done(1)
        }
        PlanKind::Insert(i) => {
            let NodeOp::Values { rows, reserve, items, .. } = &i.source.op else { return Ok(None) };
            let [values] = rows.as_slice() else { return Ok(None) };
            if i.conflict.is_some()
                || i.returning.is_some()
                || !i.defaults.items.is_empty()
                || !items.is_empty()
            {
                return Ok(None);
            }
            x.check_cancel()?;
            x.reserve(reserve, 1).await?;
            x.reserve(&i.defaults.reserve, 1).await?;
            let mut row = Vec::with_capacity(i.columns.len());
            {
                let cx = x.cx();
                for c in &i.columns {
                    let e = match c {
                        InsertColumn::Source(s) => &values[*s],
                        InsertColumn::Default(n) => &i.defaults.exprs[*n],
                    };
                    row.push(eval(e, RowRef::NONE, &cx)?);
                }
            }
            dml::check_row(&i.writer, &i.checks, &mut row, &x)?;
            dml::insert_row(&i.writer, &row, &mut x).await?;
            cascade::finish(&i.writer, &mut x).await?;
            done(1)
        }
        PlanKind::Delete(d) => {
            let Some(scan) = scan_of(&d.input).filter(|_| d.locked && d.returning.is_none()) else {
                return Ok(None);
            };
            x.check_cancel()?;
            let Some(key) = key_of(scan, &x)? else { return Ok(None) };
            let Some(value) = x.get_locked(&key, scan.lock).await? else { return done(0) };
            let input = scan.reader.decode(&key, &value)?;
            if let Some(f) = &scan.filter
                && !eval_true(f, RowRef::Slice(&input), &x.cx())?
            {
                return done(0);
            }
            let old = Vec::from_iter(d.slots.iter().map(|s| input[*s].clone()));
            dml::remove_row(&d.writer, key, &old, &mut x).await?;
            cascade::finish(&d.writer, &mut x).await?;
            done(1)
        }
    }
}
