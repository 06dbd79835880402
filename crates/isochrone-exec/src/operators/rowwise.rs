//! The operators that make, keep, change or lock each row by itself: VALUES, filters, projections and row locks.

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::expr::Expr;
use isochrone_plan::node::{Node, NodeOp};
use isochrone_plan::scalar::eval::{RowRef, eval, eval_filter, eval_some};
use isochrone_syntax::ast::LockWait;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::operators::ops::{Op, wrong_node};
use crate::writes::row_locks;

/// The values of expressions for a row.
pub(crate) fn eval_all(exprs: &[Expr], row: RowRef<'_>, x: &Exec<'_>) -> Result<Vec<Datum>, Error> {
    let cx = x.cx();
    exprs.iter().map(|e| eval(e, row, &cx)).collect()
}

/// `at` counts the rows that were given.
pub(super) async fn values(at: &mut usize, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
    let NodeOp::Values { rows, reserve, items, ranges } = &node.op else { return Err(wrong_node()) };
    if *at >= rows.len() {
        return Ok(None);
    }
    let mut batch = Batch::empty(node.cols.len());
    if !items.is_empty() {
        batch.push_row(x.with_items(&items[ranges[*at].clone()], &rows[*at], reserve, Vec::new()).await?);
        *at += 1;
        return Ok(Some(batch));
    }
    let end = (*at + BATCH_ROWS.min(x.state.demand)).min(rows.len());
    x.reserve(reserve, end - *at).await?;
    let cx = x.cx();
    let mut bytes = 0;
    for row in &rows[*at..end] {
        let values = row.iter().map(|e| eval(e, RowRef::NONE, &cx)).collect::<Result<Vec<_>, _>>()?;
        bytes += values.iter().map(Datum::extent).sum::<usize>();
        batch.push_row(values);
        *at += 1;
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(Some(batch))
}

/// `holds` is the value of the condition, once it is known.
pub(super) async fn one_time_filter(
    input: &mut Op,
    holds: &mut Option<bool>,
    node: &Node,
    x: &mut Exec<'_>,
) -> Result<Option<Batch>, Error> {
    let NodeOp::OneTimeFilter { input: source, condition } = &node.op else { return Err(wrong_node()) };
    if holds.is_none() {
        *holds = Some(x.exprs(condition, &[]).await?.iter().all(Datum::is_true));
    }
    if *holds == Some(true) { input.next(source, x).await } else { Ok(None) }
}

pub(super) async fn filter(input: &mut Op, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
    let NodeOp::Filter { input: source, predicate, reserve } = &node.op else { return Err(wrong_node()) };
    while let Some(mut b) = input.next_for(Some(node), source, x).await? {
        x.reserve(reserve, b.len()).await?;
        let keep = eval_filter(predicate, &b, &x.cx())?;
        b.retain(&keep);
        if !b.is_empty() {
            return Ok(Some(b));
        }
    }
    Ok(None)
}

/// `rest` keeps the rows of the input that did not fit the last batch.
pub(super) async fn project(
    input: &mut Op,
    rest: &mut Option<Batch>,
    node: &Node,
    x: &mut Exec<'_>,
) -> Result<Option<Batch>, Error> {
    let NodeOp::Project { input: source, exprs, reserve } = &node.op else { return Err(wrong_node()) };
    let next = match rest.take() {
        Some(b) => Some(b),
        None => input.next_for(Some(node), source, x).await?,
    };
    let Some(mut b) = next else { return Ok(None) };
    let wanted = b.len().min(x.state.demand);
    x.reserve(reserve, wanted).await?;
    let cx = x.cx();
    let (out, done) = if reserve.is_empty() {
        let mut columns: Vec<Vec<Datum>> = Vec::with_capacity(exprs.len());
        let mut done = wanted;
        for e in exprs {
            let column = eval_some(e, &b, 0..done, &cx)?;
            done = column.len();
            columns.push(column);
        }
        for c in &mut columns {
            c.truncate(done);
        }
        (Batch::from_columns(columns, done), done)
    } else {
        // Sequences are taken from row by row, from left to right.
        let mut out = Batch::empty(exprs.len());
        let mut bytes = 0;
        while out.len() < wanted && bytes < BATCH_BYTES {
            let row = RowRef::Batch(&b, out.len());
            let values = exprs.iter().map(|e| eval(e, row, &cx)).collect::<Result<Vec<_>, _>>()?;
            bytes += values.iter().map(Datum::extent).sum::<usize>();
            out.push_row(values);
        }
        let done = out.len();
        (out, done)
    };
    if done < b.len() {
        *rest = Some(b.split_off(done));
    }
    Ok(Some(out))
}

pub(super) async fn lock(input: &mut Op, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
    let NodeOp::Lock { input: source, plan } = &node.op else { return Err(wrong_node()) };
    if plan.targets.iter().any(|target| target.wait != LockWait::Wait) {
        // Nor does its scan wait in a queue for hot rows.
        x.txn.hold_snapshot();
    }
    let mut out = Batch::empty(node.cols.len());
    while out.is_empty() {
        let Some(b) = input.next(source, x).await? else { return Ok(None) };
        for at in 0..b.len() {
            x.pause(1).await?;
            row_locks::announce(plan, &b, at, x).await;
            if let Some(row) = row_locks::lock_rows(plan, b.row(at), x).await? {
                out.push_row(row);
            }
        }
    }
    Ok(Some(out))
}
