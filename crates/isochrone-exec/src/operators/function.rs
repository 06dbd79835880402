//! Functions as sources of rows. Their arguments are charged while they run; their rows are made a batch at a time.
//!
//! The rows of a routine are the argument of the function that unpacks them. So a call whose result is kept
//! for later openings ([`CallPlan::kept_for`]) keeps its arguments. The records of `consume` come in several
//! such arguments, each no larger than the demand.

use isochrone_base::memory::Account;
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::expr::ColId;
use isochrone_plan::node::{ApplyItem, CallPlan};
use isochrone_types::function::sets::SetRows;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::functions::topics::consumer::Consumer;

/// The results of the calls that outlast their operators.
#[derive(Default)]
pub(crate) struct KeptCalls(Vec<KeptCall>);

struct KeptCall {
    id: ColId,
    outers: Vec<usize>,
    /// The arguments, or for `consume` the arrays of the records that it has taken.
    values: Vec<Datum>,
    consumer: Option<Box<Consumer>>,
    memory: Account,
}

impl KeptCalls {
    /// An outer column has been bound again, even if to the same value.
    #[inline]
    pub fn forget(&mut self, outer: usize) {
        if !self.0.is_empty() {
            self.0.retain(|call| !call.outers.contains(&outer));
        }
    }

    fn take(&mut self, id: ColId) -> Option<KeptCall> {
        self.0.iter().position(|call| call.id == id).map(|at| self.0.swap_remove(at))
    }
}

/// Calls in progress.
pub(crate) struct FunctionRun {
    calls: Vec<CallRun>,
    ordinality: i64,
}

struct CallRun {
    /// `None` at the end of what it has at hand.
    rows: Option<SetRows>,
    /// For `consume`, until its end: the number of its next array.
    next_part: Option<usize>,
}

impl FunctionRun {
    pub async fn open(
        calls: &[CallPlan],
        items: &[ApplyItem],
        x: &mut Exec<'_>,
    ) -> Result<FunctionRun, Error> {
        let mut run = FunctionRun { calls: Vec::new(), ordinality: 0 };
        for plan in calls {
            let args = arguments(plan, &items[plan.items.clone()], x).await?;
            let rows = if plan.consumes { None } else { start(plan, args, x)? };
            run.calls.push(CallRun { rows, next_part: plan.consumes.then_some(0) });
        }
        Ok(run)
    }

    pub async fn next(
        &mut self,
        calls: &[CallPlan],
        width: usize,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let (mut out, mut row, mut bytes) = (Batch::empty(width), Vec::new(), 0);
        let rows_max =
            if calls.iter().any(|call| call.consumes) { x.state.demand.min(BATCH_ROWS) } else { BATCH_ROWS };
        while out.len() < rows_max && bytes < BATCH_BYTES {
            for (run, plan) in self.calls.iter_mut().zip(calls) {
                let end = row.len() + plan.call.width();
                while !run.advance(&mut row, x)?
                    && let Some(part) = run.next_part
                {
                    let records = Box::pin(consumed(plan, part, rows_max - out.len(), x)).await?;
                    run.next_part = records.is_some().then_some(part + 1);
                    run.rows = records.map_or(Ok(None), |records| start(plan, vec![records], x))?;
                }
                row.resize(end, Datum::Null);
            }
            if self.calls.iter().all(|run| run.rows.is_none()) {
                break;
            }
            self.ordinality += 1;
            bytes += row.iter().map(Datum::extent).sum::<usize>();
            out.push_row(row.drain(..).chain([Datum::Int8(self.ordinality)]));
        }
        Ok((!out.is_empty()).then_some(out))
    }
}

impl CallRun {
    /// Appends the values of its next row, if it has one at hand.
    fn advance(&mut self, row: &mut Vec<Datum>, x: &Exec<'_>) -> Result<bool, Error> {
        if let Some(next) = &mut self.rows
            && !next(row, x.eval)?
        {
            self.rows = None;
        }
        Ok(self.rows.is_some())
    }
}

/// The arguments of a call, which are computed unless they were kept. `consume` gets its consumer instead.
async fn arguments(plan: &CallPlan, items: &[ApplyItem], x: &mut Exec<'_>) -> Result<Vec<Datum>, Error> {
    let kept = x.state.calls.0.iter().find(|call| call.id == plan.id && plan.kept_for.is_some());
    if let Some(kept) = kept {
        return Ok(if plan.consumes { Vec::new() } else { kept.values.clone() });
    }
    let args = x.with_items(items, &plan.call.args, &plan.reserve, Vec::new()).await?;
    let bytes = args.iter().map(Datum::extent).sum();
    if plan.kept_for.is_none() && !plan.consumes {
        return x.state.charge(bytes).map(|()| args);
    }
    let mut memory = x.activity.account();
    memory.grow(bytes)?;
    let consumer = plan.consumes.then(|| Consumer::new(&args, x).map(Box::new)).transpose()?;
    let values = if plan.consumes { Vec::new() } else { args.clone() };
    let outers = plan.kept_for.clone().unwrap_or_default();
    x.state.calls.take(plan.id);
    x.state.calls.0.push(KeptCall { id: plan.id, outers, values, consumer, memory });
    Ok(args)
}

fn start(plan: &CallPlan, args: Vec<Datum>, x: &Exec<'_>) -> Result<Option<SetRows>, Error> {
    Ok(match &plan.call.function {
        Some(f) if f.is_strict() && args.iter().any(Datum::is_null) => None,
        Some(f) => Some(f.start(&args, x.eval)?),
        None => {
            let mut only = Some(args);
            Some(Box::new(move |out, _| Ok(only.take().map(|row| out.extend(row)).is_some())))
        }
    })
}

/// An array of a call of `consume`, by its number. One that is taken now has at most `wanted` records.
async fn consumed(
    plan: &CallPlan,
    part: usize,
    wanted: usize,
    x: &mut Exec<'_>,
) -> Result<Option<Datum>, Error> {
    let mut call = x.state.calls.take(plan.id).ok_or_else(|| Error::internal("a call has no consumer"))?;
    if part == call.values.len()
        && let Some(consumer) = &mut call.consumer
    {
        match consumer.take(wanted, &mut call.memory, x).await? {
            Some(records) => call.values.push(records),
            None => call.consumer = None,
        }
    }
    let records = call.values.get(part).cloned();
    x.state.calls.0.push(call);
    Ok(records)
}
