//! A hash join whose right side does not fit (OP5). Both sides are sorted by the hash of their keys, and are joined one range of hashes
//! after the other. The rows of the right side that have one key must fit.

use isochrone_plan::batch::Batch;
use isochrone_plan::expr::Expr;
use isochrone_plan::scalar::eval::eval_batch;
use isochrone_types::{Datum, Error};

use super::{hash_of, right_bytes};
use crate::Exec;
use crate::operators::sorter::{Sorted, Sorter};

/// Takes the rows of one side. Each gets its number and its hash as further columns.
pub(super) struct Side {
    sorter: Sorter,
    count: i64,
}

impl Side {
    pub fn new(width: usize) -> Side {
        Side { sorter: Sorter::by_last(width + 2), count: 0 }
    }

    pub fn push(&mut self, mut batch: Batch, keys: &[Expr], x: &mut Exec<'_>) -> Result<(), Error> {
        let columns =
            keys.iter().map(|key| eval_batch(key, &batch, &x.cx())).collect::<Result<Vec<_>, _>>()?;
        // A key with a NULL has no partner, and may be in any part.
        let hash = |row: usize| {
            hash_of(columns.iter().map(|c| &c[row])).map_or(self.count + row as i64, |h| h as i64)
        };
        let hashes = (0..batch.len()).map(|row| Datum::Int8(hash(row))).collect();
        batch.push_numbers(&mut self.count);
        batch.push_column(hashes);
        self.sorter.push(batch, x)
    }

    pub async fn finish(self, x: &mut Exec<'_>) -> Result<Sorted, Error> {
        self.sorter.finish(x).await
    }
}

/// Both sides, part by part.
pub(super) struct Parts {
    left: Sorted,
    right: Sorted,
    /// The last hash of the present part.
    upto: i64,
}

impl Parts {
    pub fn new(left: Sorted, right: Sorted) -> Parts {
        Parts { left, right, upto: i64::MIN }
    }

    /// Begins the next part: its rows of the right side, and the bytes that are charged for them. `None`: there is none.
    pub async fn next_right(
        &mut self,
        width: usize,
        keys: usize,
        x: &mut Exec<'_>,
    ) -> Result<Option<(Batch, usize)>, Error> {
        if self.upto == i64::MAX {
            return Ok(None);
        }
        let (mut rows, mut charged) = (Batch::empty(width), 0);
        while let Some(mut batch) = self.right.next(x).await? {
            if charged >= x.work_bytes() {
                let end = batch.numbers_up_to(self.upto);
                self.right.put_back(&mut batch, end);
                if batch.is_empty() {
                    return Ok(Some((rows, charged)));
                }
            }
            self.upto = batch.number(batch.len() - 1);
            let batch = batch.narrowed(width);
            let bytes = right_bytes(&batch, keys);
            x.state.charge(bytes)?;
            charged += bytes;
            rows.append(batch);
        }
        self.upto = i64::MAX;
        Ok(Some((rows, charged)))
    }

    /// The next rows of the left side in this part, and their numbers.
    pub async fn next_left(
        &mut self,
        width: usize,
        x: &mut Exec<'_>,
    ) -> Result<Option<(Batch, Vec<Datum>)>, Error> {
        let Some(mut batch) = self.left.next(x).await? else { return Ok(None) };
        let end = batch.numbers_up_to(self.upto);
        self.left.put_back(&mut batch, end);
        let numbers = batch.column(width).to_vec();
        Ok((end > 0).then(|| (batch.narrowed(width), numbers)))
    }
}
