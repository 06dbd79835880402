//! Expressions whose operands run only when they are reached ([`isochrone_plan::scalar::branches`]).

use isochrone_kv::BoxFuture;
use isochrone_plan::expr::{Expr, Kind, SubKind};
use isochrone_plan::scalar::branches::{Branch, Branching};
use isochrone_plan::scalar::eval::{RowRef, SubAnswer, eval, eval_true};
use isochrone_types::{Datum, Error};

use crate::Exec;

async fn value(
    branching: Branching,
    branch: &Branch,
    row: RowRef<'_>,
    x: &mut Exec<'_>,
) -> Result<Datum, Error> {
    for (n, kind) in &branch.subs {
        x.ensure_sub(*n, kind).await?;
    }
    if branch.value.items.is_empty() && branch.value.reserve.is_empty() {
        return match branching {
            Branching::All => eval_true(&branch.value.exprs[0], row, &x.cx()).map(Datum::Bool),
            _ => eval(&branch.value.exprs[0], row, &x.cx()),
        };
    }
    let width = match row {
        RowRef::Slice(values) => values.len(),
        RowRef::Batch(a, _) => a.width(),
        RowRef::Pair(a, _, b, _) => a.width() + b.width(),
        RowRef::Mixed(a, _, values) => a.width() + values.len(),
    };
    let row = (0..width).map(|slot| row.get(slot).clone()).collect();
    Ok(x.with_items(&branch.value.items, &branch.value.exprs, &branch.value.reserve, row)
        .await?
        .swap_remove(0))
}

/// Marks and returns the subqueries of a join's condition that have not run. Its evaluation cannot wait.
pub(crate) fn mark_pending(condition: &Expr, x: &mut Exec<'_>) -> Vec<(usize, SubKind)> {
    let mut pending = Vec::new();
    condition.visit_own(&mut |e| {
        if let Kind::SubValue(n, kind, _) = &e.kind
            && x.state.subs[*n].is_none()
        {
            x.state.subs[*n] = Some(SubAnswer::Pending(false.into()));
            pending.push((*n, kind.clone()));
        }
    });
    pending
}

/// Removes those marks, and runs the subquery that the condition has reached.
pub(crate) fn run_awaited<'a>(
    pending: Vec<(usize, SubKind)>,
    x: &'a mut Exec<'_>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        for (n, kind) in pending {
            if x.state.subs[n].take().is_some_and(|answer| answer.is_awaited()) {
                x.ensure_sub(n, &kind).await?;
            }
        }
        Ok(())
    })
}

pub(crate) fn run<'a>(
    branching: Branching,
    branches: &'a [Branch],
    row: RowRef<'a>,
    x: &'a mut Exec<'_>,
) -> BoxFuture<'a, Result<Datum, Error>> {
    Box::pin(async move {
        let (mut at, mut unknown) = (0, false);
        while let Some(branch) = branches.get(at) {
            let value = value(branching, branch, row, x).await?;
            match branching {
                Branching::Case if at % 2 == 1 || at + 1 == branches.len() => return Ok(value),
                Branching::Case => at += usize::from(!value.is_true()),
                Branching::Coalesce if !value.is_null() => return Ok(value),
                Branching::Until(last) if value.as_bool() == Some(last) => return Ok(value),
                Branching::All if !value.is_true() => return Ok(value),
                _ => unknown |= value.is_null(),
            }
            at += 1;
        }
        Ok(match branching {
            Branching::Until(last) if !unknown => Datum::Bool(!last),
            Branching::All => Datum::Bool(true),
            _ => Datum::Null,
        })
    })
}
