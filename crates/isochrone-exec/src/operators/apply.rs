//! Adds the values that may have to wait to each row: subqueries, routines and calls that reach other nodes.

use isochrone_plan::batch::{BATCH_BYTES, Batch};
use isochrone_plan::node::{ApplyItem, Node, NodeOp};
use isochrone_plan::scalar::eval::{RowRef, eval, sub_value};
use isochrone_types::{Datum, Error, Volatility};

use crate::Exec;
use crate::operators::ops::{Op, wrong_node};
use crate::operators::rowwise::eval_all;
use crate::operators::{memo, prefetch};

/// `rest` keeps the rows of the input that did not fit the last batch.
pub(super) async fn next(
    input: &mut Op,
    rest: &mut Option<Batch>,
    node: &Node,
    x: &mut Exec<'_>,
) -> Result<Option<Batch>, Error> {
    let NodeOp::Apply { input: source, items } = &node.op else { return Err(wrong_node()) };
    let next = match rest.take() {
        Some(b) => Some(b),
        None => input.next(source, x).await?,
    };
    let Some(mut b) = next else { return Ok(None) };
    let mut columns: Vec<Vec<Datum>> = vec![Vec::new(); items.len()];
    let (mut done, mut bytes) = (0, 0);
    // The next call of a volatile routine must see what the statement does with this row.
    let mut rows = b.len();
    for item in items.iter().filter(|_| x.plan.calls) {
        item.leaves(&mut |leaf| {
            if matches!(leaf, ApplyItem::Routine(call, ..) if call.routine.volatility == Volatility::Volatile)
            {
                rows = 1;
            }
        });
    }
    while done < rows && bytes < BATCH_BYTES {
        if rows > 1 {
            prefetch::for_items(items, (&b, done), x).await;
        }
        let mut values = Vec::with_capacity(items.len());
        for item in items {
            // An item may use those before it.
            let value = apply_item(item, RowRef::Mixed(&b, done, &values), x).await?;
            bytes += value.extent();
            values.push(value);
        }
        for (c, v) in columns.iter_mut().zip(values) {
            c.push(v);
        }
        done += 1;
    }
    if done < b.len() {
        *rest = Some(b.split_off(done));
    }
    for c in columns {
        b.push_column(c);
    }
    Ok(Some(b))
}

/// The value of an Apply's item for a row.
pub(crate) async fn apply_item(item: &ApplyItem, row: RowRef<'_>, x: &mut Exec<'_>) -> Result<Datum, Error> {
    x.pause(1).await?;
    match item {
        ApplyItem::Sub { sub, kind, left, binds } => {
            let mut values = Vec::with_capacity(binds.len());
            let left_values = {
                let cx = x.cx();
                for (_, e) in binds {
                    values.push(eval(e, row, &cx)?);
                }
                left.iter().map(|e| eval(e, row, &cx)).collect::<Result<Vec<_>, _>>()?
            };
            for ((k, _), v) in binds.iter().zip(values) {
                x.state.outers[*k] = v;
                x.state.calls.forget(*k);
            }
            let key = memo::key(*sub, x);
            if let Some(answer) = key.as_ref().and_then(|key| x.state.memo.answers.get(key)) {
                return sub_value(kind, &left_values, answer, &x.cx());
            }
            let before = x.state.transient();
            let answer = x.run_sub(*sub, kind).await?;
            let value = sub_value(kind, &left_values, &answer, &x.cx())?;
            // What the subquery held is gone with it.
            let held = x.state.transient().saturating_sub(before);
            x.state.release_since(before);
            if let Some(key) = key {
                memo::remember(key, answer, held, x);
            }
            Ok(value)
        }
        ApplyItem::Branches(branching, branches) => {
            crate::operators::branches::run(*branching, branches, row, x).await
        }
        ApplyItem::Routine(call, args, reserve) => {
            x.reserve(reserve, 1).await?;
            let args = eval_all(args, row, x)?;
            if call.routine.strict && args.iter().any(Datum::is_null) {
                return Ok(Datum::Null);
            }
            let (outer, taken_before) = (x.before_call()?, x.txn.deferred().unread.taken);
            let value = x.txn.session()?.invoke(call, args, Vec::new()).await;
            let value = x.after_call(outer).and(value)?;
            x.state.records_taken += x.txn.deferred().unread.taken.saturating_sub(taken_before);
            Ok(value)
        }
        ApplyItem::SetVal { sequence, value, called } => {
            let (value, called) = {
                let cx = x.cx();
                (eval(value, row, &cx)?, eval(called, row, &cx)?)
            };
            let (Some(v), Some(called)) = (value.as_i64(), called.as_bool()) else {
                return Ok(Datum::Null);
            };
            x.txn.before_effect().await?;
            x.sequences.set(*sequence, v, called).await?;
            Ok(Datum::Int8(v))
        }
        ApplyItem::Waiting { call, args } => {
            let args = {
                let cx = x.cx();
                args.iter().map(|e| eval(e, row, &cx)).collect::<Result<Vec<_>, _>>()?
            };
            crate::functions::waiting::run(*call, args, x).await
        }
    }
}
