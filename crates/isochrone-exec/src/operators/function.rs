//! Functions as sources of rows. Their arguments are charged while they run; their rows are made a batch at a time.

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::node::{ApplyItem, Reserve};
use isochrone_plan::rel::SetCall;
use isochrone_plan::scalar::eval::RowRef;
use isochrone_types::function::sets::SetRows;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::operators::ops::{apply_item, eval_all};

/// Calls in progress.
pub(crate) struct FunctionRun {
    /// `None` for those that have ended.
    calls: Vec<Option<SetRows>>,
    ordinality: i64,
}

impl FunctionRun {
    pub async fn open(
        calls: &[SetCall],
        reserve: &Reserve,
        items: &[ApplyItem],
        x: &mut Exec<'_>,
    ) -> Result<FunctionRun, Error> {
        x.reserve(reserve, 1).await?;
        let mut row = Vec::new();
        for item in items {
            row.push(apply_item(item, RowRef::Slice(&row), x).await?);
        }
        let mut run = FunctionRun { calls: Vec::new(), ordinality: 0 };
        for call in calls {
            let args = eval_all(&call.args, RowRef::Slice(&row), x)?;
            x.state.charge(args.iter().map(Datum::extent).sum())?;
            run.calls.push(match &call.function {
                Some(f) if f.is_strict() && args.iter().any(Datum::is_null) => None,
                Some(f) => Some(f.start(&args, x.eval)?),
                None => {
                    let mut only = Some(args);
                    Some(Box::new(move |out, _| Ok(only.take().map(|row| out.extend(row)).is_some())))
                }
            });
        }
        Ok(run)
    }

    pub fn next(&mut self, calls: &[SetCall], width: usize, x: &Exec<'_>) -> Result<Option<Batch>, Error> {
        let (mut out, mut row, mut bytes) = (Batch::empty(width), Vec::new(), 0);
        while out.len() < BATCH_ROWS && bytes < BATCH_BYTES {
            for (run, call) in self.calls.iter_mut().zip(calls) {
                let end = row.len() + call.width();
                if let Some(next) = run
                    && !next(&mut row, x.eval)?
                {
                    *run = None;
                }
                row.resize(end, Datum::Null);
            }
            if self.calls.iter().all(Option::is_none) {
                break;
            }
            self.ordinality += 1;
            bytes += row.iter().map(Datum::extent).sum::<usize>();
            out.push_row(row.drain(..).chain([Datum::Int8(self.ordinality)]));
        }
        Ok((!out.is_empty()).then_some(out))
    }
}
