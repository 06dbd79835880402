//! The short way for statements on one row: key from parameters, one get, expressions, done. No operators are made.

use std::sync::Arc;

use isochrone_base::Key;
use isochrone_kv::{BoxFuture, Read, Validate};
use isochrone_plan::node::{KeyPart, Node, NodeOp, Scan};
use isochrone_plan::scalar::eval::{RowRef, eval, eval_true};
use isochrone_plan::{InsertColumn, InsertPlan, Plan, PlanKind};
use isochrone_syntax::stack::Depth;
use isochrone_types::key::encode_key;
use isochrone_types::output::RowSink;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::constraints::cascade;
use crate::writes::{dml, insert, row_locks, targets};
use crate::{Exec, ExecContext, RunOutcome, State};

/// One key of the primary key, with a value for each column?
pub(crate) fn point(scan: &Scan) -> bool {
    let [span] = &scan.spans[..] else { return false };
    scan.index == 0 && scan.point && span.parts.iter().all(|p| matches!(p, KeyPart::One(_)))
}

pub(crate) fn scan_of(node: &Node) -> Option<&Scan> {
    match &node.op {
        NodeOp::Scan(s) if point(s) => Some(s),
        _ => None,
    }
}

/// Does the statement read at most one key at its snapshot? Then no earlier read can keep that from moving.
pub fn reads_one_key_at_most(plan: &Plan) -> bool {
    fn is_one_key(node: &Node, may_scan: bool) -> bool {
        match &node.op {
            NodeOp::One => true,
            NodeOp::Scan(scan) => may_scan && point(scan),
            NodeOp::Values { items, .. } => items.is_empty(),
            NodeOp::Project { input, .. } => is_one_key(input, may_scan),
            _ => false,
        }
    }
    let input = match &plan.kind {
        PlanKind::Query { node, .. } => node,
        PlanKind::Insert(insert) => &insert.source,
        PlanKind::Update(update) => &update.input,
        PlanKind::Delete(delete) => &delete.input,
        PlanKind::Merge(_) => return false,
    };
    // The one key of an insert is that of its new row.
    let may_scan = !matches!(plan.kind, PlanKind::Insert(_));
    let is_plain = !plan.calls && plan.subs.is_empty() && plan.ctes.is_empty() && plan.changes.is_empty();
    is_plain && (plan.tables().is_empty() || plan.cascades.is_empty() && is_one_key(input, may_scan))
}

/// The key; `None` when a part is NULL or not of the column's type: the long way decides.
pub(crate) fn key_of(scan: &Scan, x: &Exec<'_>) -> Result<Option<Key>, Error> {
    let cx = x.cx();
    let mut key = scan.reader.index_prefix.clone();
    for (part, (ty, desc)) in scan.spans[0].parts.iter().zip(&scan.reader.key_types) {
        let KeyPart::One(e) = part else { return Ok(None) };
        let d = eval(e, RowRef::NONE, &cx)?;
        match isochrone_catalog::rows::narrow(d, *ty) {
            Some(d) if !d.is_null() && encode_key(&d, ty, *desc, &mut key).is_ok() => {}
            _ => return Ok(None),
        }
    }
    Ok(Some(key))
}

/// Does it insert one row of VALUES, with no subquery, ON CONFLICT or RETURNING?
pub(crate) fn is_one_plain_row(insert: &InsertPlan) -> bool {
    let NodeOp::Values { rows, reserve, items, .. } = &insert.source.op else { return false };
    rows.len() == 1
        && items.is_empty()
        && insert.conflict.is_none()
        && insert.returning.is_none()
        && insert.defaults.items.is_empty()
        // Two reserves of one sequence do not add up.
        && (reserve.is_empty() || insert.defaults.reserve.is_empty())
}

/// Makes that row, and checks it unless its partition will.
pub(crate) async fn plain_row(insert: &InsertPlan, x: &mut Exec<'_>) -> Result<Vec<Datum>, Error> {
    let NodeOp::Values { rows, reserve, .. } = &insert.source.op else {
        return Err(Error::internal("a plain row comes from VALUES"));
    };
    x.reserve(reserve, 1).await?;
    x.reserve(&insert.defaults.reserve, 1).await?;
    let (mut row, cx) = (Vec::with_capacity(insert.columns.len()), x.cx());
    for column in &insert.columns {
        let e = match column {
            InsertColumn::Source(s) => &rows[0][*s],
            InsertColumn::Default(n) => &insert.defaults.exprs[*n],
        };
        row.push(eval(e, RowRef::NONE, &cx)?);
    }
    if insert.writer.members.is_none() {
        insert::assign_row_id(&insert.writer, &mut row, x);
        dml::check_row(&insert.writer, &insert.checks, &mut row, x)?;
    }
    Ok(row)
}

/// Runs an INSERT that calls no routine once for each list of parameters, as COPY does. Their keys are
/// claimed together. `locate` completes the error of the n-th row.
pub fn insert_each<'a>(
    plan: &'a Arc<Plan>,
    params: Vec<Vec<Datum>>,
    locate: &'a (dyn Fn(Error, usize) -> Error + Sync),
    context: &'a mut ExecContext<'_>,
    sink: &'a mut dyn RowSink,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let is_short = plan.depth() == Depth::Shallow && plan.subs.is_empty();
        let insert = match &plan.kind {
            PlanKind::Insert(insert) if is_short && is_one_plain_row(insert) => insert,
            _ => {
                for (n, params) in params.into_iter().enumerate() {
                    crate::run_to_sink(plan, params, context, sink).await.map_err(|e| locate(e, n))?;
                }
                return Ok(());
            }
        };
        let mut state = State::new(plan, Vec::new(), context.activity.account());
        let mut x = Exec::new(context, plan, &mut state);
        x.reserve(&insert.defaults.reserve, params.len()).await?;
        let mut rows = Vec::with_capacity(params.len());
        // The rows before a bad one may fail first.
        let made = async {
            for mut params in params {
                x.pause(1).await?;
                crate::admit(plan, &mut params, x.eval)?;
                x.state.params = params;
                let row = plain_row(insert, &mut x).await?;
                x.state.charge(row.iter().map(Datum::memory_bytes).sum())?;
                rows.push(row);
            }
            Ok::<(), Error>(())
        };
        let made = made.await;
        match &insert.writer.members {
            Some(members) => {
                crate::writes::hierarchy::copy_rows(insert, members, &rows, locate, &mut x).await?
            }
            None => insert::insert_rows(&insert.writer, &rows, locate, &mut x).await?,
        }
        made.map_err(|e| locate(e, rows.len()))?;
        cascade::finish(&insert.writer, &mut x).await
    })
}

/// Runs the plan if it is of the short kind; `None`: it is not.
pub(crate) async fn run(
    plan: &Arc<Plan>,
    params: &[Datum],
    context: &mut ExecContext<'_>,
    sink: &mut dyn RowSink,
) -> Result<Option<RunOutcome>, Error> {
    let has_members = plan.kind.writer().is_some_and(|writer| writer.members.is_some());
    if !plan.subs.is_empty() || !plan.ctes.is_empty() || plan.outers > 0 || has_members {
        return Ok(None);
    }
    let mut state = State::new(plan, params.to_vec(), context.activity.account());
    let mut x = Exec::new(context, plan, &mut state);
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
            let how = Read::Unlocked(Validate::Columns(scan.reader.stored));
            let found = x.txn.read(&key, how).await.map_err(kv_error)?.value;
            x.count_read(scan, 1, found.is_some().into());
            let Some(value) = found else { return done(0) };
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
            if !targets::update_locks_while_reading(u, &x)
                || u.returning.is_some()
                || !u.values.items.is_empty()
                || !u.values.reserve.is_empty()
            {
                return Ok(None);
            }
            x.check_cancel()?;
            let Some(key) = key_of(scan, &x)? else { return Ok(None) };
            targets::omit_unused(&u.writer, &u.input, &mut x);
            let found = row_locks::lock_by_key(&key, scan, &mut x).await?;
            x.count_read(scan, 1, found.is_some().into());
            let Some(value) = found else {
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
            if let Err(error) = dml::check_row(&u.writer, &u.checks, &mut new, &x) {
                return Err(Box::pin(targets::rejection(u, new, error, &mut x)).await);
            }
            let old: Vec<Datum> = if u.indexes.is_empty() && !u.moves && !x.needs_old_row(&u.writer) {
                Vec::new()
            } else {
                u.slots.iter().map(|s| input[*s].clone()).collect()
            };
            dml::replace_row(&u.writer, &u.indexes, u.moves, &key, &old, &new, &mut x).await?;
            cascade::finish(&u.writer, &mut x).await?;
            done(1)
        }
        PlanKind::Insert(i) => {
            if !is_one_plain_row(i) {
                return Ok(None);
            }
            x.check_cancel()?;
            let row = plain_row(i, &mut x).await?;
            insert::insert_row(&i.writer, &row, &mut x).await?;
            cascade::finish(&i.writer, &mut x).await?;
            done(1)
        }
        PlanKind::Merge(_) => Ok(None),
        PlanKind::Delete(d) => {
            let Some(scan) = scan_of(&d.input)
                .filter(|_| d.locked && d.returning.is_none() && targets::locks_while_reading(&d.input, &x))
            else {
                return Ok(None);
            };
            x.check_cancel()?;
            let Some(key) = key_of(scan, &x)? else { return Ok(None) };
            targets::omit_unused(&d.writer, &d.input, &mut x);
            let found = row_locks::lock_by_key(&key, scan, &mut x).await?;
            x.count_read(scan, 1, found.is_some().into());
            let Some(value) = found else { return done(0) };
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
