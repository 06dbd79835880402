//! LIMIT, OFFSET and WITH TIES.

use isochrone_plan::batch::Batch;
use isochrone_plan::expr::Expr;
use isochrone_plan::node::{Intake, Node, NodeOp};
use isochrone_plan::scalar::eval::{RowRef, eval};
use isochrone_types::{Datum, Error, SqlState};

use crate::Exec;
use crate::operators::demand;
use crate::operators::intake::Watch;
use crate::operators::ops::{Op, wrong_node};
use crate::operators::rowwise::eval_all;

/// A limit in progress.
pub(super) struct LimitRun {
    input: Op,
    /// Rows still to give and to skip, and its watch over consumed records.
    left: Option<(Option<u64>, u64, Watch)>,
    /// For WITH TIES: the keys of the last row within the limit.
    last: Option<Vec<Datum>>,
}

impl LimitRun {
    pub fn new(input: &Node) -> LimitRun {
        LimitRun { input: Op::new(input), left: None, last: None }
    }

    /// `wanted` rows may be enough for its consumer.
    pub async fn next(
        &mut self,
        node: &Node,
        wanted: Option<usize>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let NodeOp::Limit { input: source, limit, offset, ties } = &node.op else { return Err(wrong_node()) };
        let LimitRun { input, left, last } = self;
        let (rest, skip, watch) = match left {
            Some(l) => l,
            None => {
                let (limit, offset) = limit_values(limit.as_ref(), offset.as_ref(), x)?;
                if let Some(rows) = limit.into_iter().chain(wanted.map(|rows| rows as u64)).min() {
                    input.want(source, usize::try_from(rows.saturating_add(offset)).unwrap_or(demand::ALL));
                }
                let is_skipped = offset > 0 && input.skip(source, offset);
                left.insert((limit, if is_skipped { 0 } else { offset }, Watch::begin(x)))
            }
        };
        let demand = x.state.demand;
        loop {
            if *rest == Some(0) && last.is_none() {
                if source.intake == Intake::Ahead {
                    Box::pin(watch.check_end(input, source, x)).await?;
                }
                return Ok(None);
            }
            if source.has_effects {
                x.state.demand = demand::of_limit(demand, *skip, *rest);
            }
            let Some(mut b) = input.next(source, x).await? else { return Ok(None) };
            let from = (*skip).min(b.len() as u64);
            *skip -= from;
            let mut to = match rest {
                Some(n) => (from + *n).min(b.len() as u64),
                None => b.len() as u64,
            };
            if let Some(n) = rest {
                *n -= to - from;
            }
            if *rest == Some(0) && !ties.is_empty() {
                to = end_of_ties(&b, to as usize, ties, last, x)? as u64;
            }
            if from > 0 || to < b.len() as u64 {
                watch.refuse_skipping(source, "LIMIT or OFFSET", x)?;
            }
            if to > from {
                if from > 0 || to < b.len() as u64 {
                    b.slice(from as usize, to as usize);
                }
                return Ok(Some(b));
            }
        }
    }
}

/// Where the rows end that tie with `last`, or else with the row before `end`. `last` is set while more may follow.
fn end_of_ties(
    b: &Batch,
    mut end: usize,
    ties: &[Expr],
    last: &mut Option<Vec<Datum>>,
    x: &Exec<'_>,
) -> Result<usize, Error> {
    let keys = |r| eval_all(ties, RowRef::Batch(b, r), x);
    let wanted = last.take().map_or_else(|| keys(end - 1), Ok)?;
    while end < b.len() && keys(end)? == wanted {
        end += 1;
    }
    *last = (end == b.len()).then_some(wanted);
    Ok(end)
}

/// LIMIT and OFFSET as numbers.
pub(crate) fn limit_values(
    limit: Option<&Expr>,
    offset: Option<&Expr>,
    x: &Exec<'_>,
) -> Result<(Option<u64>, u64), Error> {
    let cx = x.cx();
    let limit = match limit.map(|e| eval(e, RowRef::NONE, &cx)).transpose()?.and_then(|d| d.as_i64()) {
        None => None,
        Some(n) if n < 0 => {
            return Err(Error::new(
                SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE,
                "LIMIT must not be negative",
            ));
        }
        Some(n) => Some(n as u64),
    };
    let offset = match offset.map(|e| eval(e, RowRef::NONE, &cx)).transpose()?.and_then(|d| d.as_i64()) {
        None => 0,
        Some(n) if n < 0 => {
            return Err(Error::new(
                SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE,
                "OFFSET must not be negative",
            ));
        }
        Some(n) => n as u64,
    };
    Ok((limit, offset))
}
