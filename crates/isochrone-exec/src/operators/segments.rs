//! Cuts rows that are sorted by some keys into segments, so that a sort, a grouping or DISTINCT can finish each by
//! itself. Rows with equal keys are in one segment. Without keys, all rows are.

use isochrone_plan::batch::Batch;
use isochrone_plan::expr::Expr;
use isochrone_plan::node::Node;
use isochrone_plan::scalar::eval::RowRef;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::operators::ops::Op;
use crate::operators::rowwise::eval_all;

enum Segment {
    NotBegun,
    /// All its rows have these keys.
    Equal(Vec<Datum>),
    /// It was one batch, and may have had several keys.
    Mixed,
}

/// See the file's head.
pub(crate) struct Segments {
    pub input: Op,
    segment: Segment,
    /// The first rows of the next segment.
    pending: Option<Batch>,
}

impl Segments {
    pub fn new(input: &Node) -> Segments {
        Segments { input: Op::new(input), segment: Segment::NotBegun, pending: None }
    }

    /// Does the order of the present segment's rows count? Then it is no larger than a batch.
    pub fn is_mixed(&self) -> bool {
        matches!(self.segment, Segment::Mixed)
    }

    /// At the end of a segment: begins the next. False: there is none.
    pub fn advance(&mut self) -> bool {
        self.segment = Segment::NotBegun;
        self.pending.is_some()
    }

    /// The next rows of the present segment. See [`Op::next_for`] for the consumer.
    pub async fn next(
        &mut self,
        consumer: Option<&Node>,
        input: &Node,
        keys: &[Expr],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let batch = match (&self.segment, &self.pending) {
            (Segment::NotBegun, Some(_)) => self.pending.take(),
            (_, Some(_)) => return Ok(None),
            (_, None) => self.input.next_for(consumer, input, x).await?,
        };
        let mut batch = match batch {
            Some(batch) if !keys.is_empty() => batch,
            all => return Ok(all),
        };
        let key = |row| eval_all(keys, RowRef::Batch(&batch, row), x);
        let end = match &self.segment {
            Segment::Equal(own) => first_where(batch.len(), |row| Ok(key(row)? != *own))?,
            _ => {
                let last = key(batch.len() - 1)?;
                let start = first_where(batch.len(), |row| Ok(key(row)? == last))?;
                self.segment = if start == 0 { Segment::Equal(last) } else { Segment::Mixed };
                if start == 0 { batch.len() } else { start }
            }
        };
        self.pending = (end < batch.len()).then(|| batch.split_off(end));
        Ok((end > 0).then_some(batch))
    }
}

/// The first of so many rows that passes a test, which all later ones pass too.
fn first_where(rows: usize, passes: impl Fn(usize) -> Result<bool, Error>) -> Result<usize, Error> {
    let (mut low, mut high) = (0, rows);
    while low < high {
        let middle = (low + high) / 2;
        (low, high) = if passes(middle)? { (low, middle) } else { (middle + 1, high) };
    }
    Ok(low)
}
