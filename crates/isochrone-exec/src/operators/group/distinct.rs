//! The arguments of DISTINCT aggregates for which a grouping has no room. They are sorted, so that equal ones meet, and
//! reach their aggregates at the end (OP5).

use isochrone_plan::batch::Batch;
use isochrone_plan::node::AggregateNode;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::operators::sorter::{SortKey, Sorter};

/// Its rows are the number of a group, that of an aggregate, and the arguments.
pub(super) struct PutOff {
    rows: Batch,
    /// Of those rows.
    pub bytes: usize,
    sorter: Sorter,
}

impl PutOff {
    pub fn new(aggregates: &[AggregateNode]) -> PutOff {
        let width = 2 + aggregates.iter().filter(|a| a.distinct).map(|a| a.args.len()).max().unwrap_or(0);
        let keys = (0..width).map(|slot| SortKey { slot, desc: false, nulls_first: false }).collect();
        PutOff { rows: Batch::empty(width), bytes: 0, sorter: Sorter::new(width, keys, usize::MAX) }
    }

    pub fn push(&mut self, place: [usize; 2], args: &[Datum]) {
        self.bytes += args.iter().map(Datum::memory_bytes).sum::<usize>() + 2 * size_of::<Datum>();
        self.rows.push_row(place.map(|n| Datum::Int8(n as i64)).into_iter().chain(args.iter().cloned()));
    }

    /// Hands its rows to the sorter, which pays for them.
    pub fn flush(&mut self, x: &mut Exec<'_>) -> Result<(), Error> {
        let empty = Batch::empty(self.rows.width());
        self.bytes = 0;
        self.sorter.push(std::mem::replace(&mut self.rows, empty), x)
    }

    /// Calls `each` once for all equal rows.
    pub async fn drain(
        mut self,
        mut each: impl FnMut([usize; 2], &mut [Datum]) -> Result<(), Error>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        self.flush(x)?;
        let (mut sorted, mut last) = (self.sorter.finish(x).await?, Vec::new());
        while let Some(mut batch) = sorted.next(x).await? {
            for r in 0..batch.len() {
                let mut row = Vec::from_iter(batch.take_row(r));
                if row != last {
                    last.clone_from(&row);
                    each([0, 1].map(|at| row[at].as_i64().unwrap_or(0) as usize), &mut row[2..])?;
                }
            }
        }
        Ok(())
    }
}
