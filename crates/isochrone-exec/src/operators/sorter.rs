//! Sorts any number of rows: in memory while they fit, otherwise by runs in a temporary file (OP5). Equal rows keep their order.
//!
//! Groupings, DISTINCT and hash joins that do not fit sort their rows by a hash with this. Rows that belong together then come one after
//! the other, however unevenly the keys are spread.

use std::cmp::Ordering;
use std::hash::Hasher;

use isochrone_kv::sort::{Runs, stable_order};
use isochrone_plan::batch::{BATCH_ROWS, Batch};
use isochrone_plan::expr::Kind;
use isochrone_plan::node::{Intake, Node, NodeOp};
use isochrone_plan::scalar::eval::eval_batch;
use isochrone_types::{Datum, Error, Interrupt, compare, hash};
use rustc_hash::FxHasher;

use crate::operators::limit::limit_values;
use crate::operators::pushdown::translate;
use crate::operators::runs::{self, Header, Merge};
use crate::operators::segments::Segments;
use crate::searches::nearest_page::{FreeRanks, RANK_BYTES, Ranking};
use crate::{BATCH_WORK, Exec};

/// Twice four bytes for a row's place in the order.
const ORDER_BYTES: usize = 8;

/// A column to sort by.
#[derive(Clone, Copy)]
pub(crate) struct SortKey {
    pub slot: usize,
    pub desc: bool,
    pub nulls_first: bool,
}

#[inline]
pub(crate) fn compare_values(a: &Datum, b: &Datum, desc: bool, nulls_first: bool) -> Ordering {
    match (a.is_null(), b.is_null()) {
        (false, false) if desc => compare(b, a),
        (false, false) => compare(a, b),
        (a, b) if nulls_first => b.cmp(&a),
        (a, b) => a.cmp(&b),
    }
}

#[inline]
pub(crate) fn compare_rows(keys: &[SortKey], a: (&Batch, usize), b: (&Batch, usize)) -> Ordering {
    let of = |k: &SortKey| compare_values(a.0.get(k.slot, a.1), b.0.get(k.slot, b.1), k.desc, k.nulls_first);
    keys.iter().map(of).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

pub(crate) fn hash_key<'d>(key: impl Iterator<Item = &'d Datum>) -> u64 {
    let mut hasher = FxHasher::default();
    key.for_each(|value| hash(value, &mut hasher));
    hasher.finish()
}

/// The order of `n` items; equal ones keep theirs. In steps, because a sort of millions takes seconds (OP2, OP4).
pub(crate) fn sorted(
    n: usize,
    interrupt: &Interrupt,
    compare: impl FnMut(u32, u32) -> Ordering,
) -> Result<Vec<u32>, Error> {
    stable_order(n, || interrupt.check(), compare)
}

/// Takes rows. See the module.
pub(crate) struct Sorter {
    keys: Vec<SortKey>,
    /// Only so many of the first rows will be read.
    wanted: usize,
    rows: Batch,
    /// For `rows`, in bytes.
    charged: usize,
    runs: Runs<Header>,
}

impl Sorter {
    pub fn new(width: usize, keys: Vec<SortKey>, wanted: usize) -> Sorter {
        Sorter { keys, wanted, rows: Batch::empty(width), charged: 0, runs: Runs::default() }
    }

    /// For rows whose last column is a hash or a number.
    pub fn by_last(width: usize) -> Sorter {
        Sorter::new(width, vec![SortKey { slot: width - 1, desc: false, nulls_first: false }], usize::MAX)
    }

    pub fn push(&mut self, batch: Batch, x: &mut Exec<'_>) -> Result<(), Error> {
        let bytes = batch.memory_bytes() + ORDER_BYTES * batch.len();
        if !x.keep(self.charged, bytes)? {
            self.write_run(x)?;
            x.state.charge(bytes)?;
        }
        self.charged += bytes;
        self.rows.append(batch);
        // The rows that are not wanted go as soon as there are many.
        if self.rows.len() / 2 > self.wanted.max(BATCH_ROWS) {
            self.rows = self.rows.gather(&self.order(x)?);
            x.state.release(self.charged);
            self.charged = self.rows.memory_bytes() + ORDER_BYTES * self.rows.len();
            x.state.charge(self.charged)?;
        }
        Ok(())
    }

    /// Of the rows in memory, those that are wanted.
    fn order(&self, x: &Exec<'_>) -> Result<Vec<u32>, Error> {
        let row = |at: u32| (&self.rows, at as usize);
        let mut order = sorted(self.rows.len(), &x.eval.settings.interrupt, |a, b| {
            compare_rows(&self.keys, row(a), row(b))
        })?;
        order.truncate(self.wanted);
        Ok(order)
    }

    fn write_run(&mut self, x: &mut Exec<'_>) -> Result<(), Error> {
        let mut run = runs::start(&self.runs, x)?;
        let (order, width) = (self.order(x)?, self.rows.width());
        runs::write(&mut run, &self.rows, order.into_iter().map(|at| at as usize), x)?;
        self.runs.push(run);
        self.rows = Batch::empty(width);
        x.state.release(std::mem::take(&mut self.charged));
        Ok(())
    }

    /// No more rows come.
    pub async fn finish(mut self, x: &mut Exec<'_>) -> Result<Sorted, Error> {
        if self.runs.is_empty() {
            let source = Source::Memory { order: self.order(x)?.into_iter(), rows: self.rows };
            return Ok(Sorted { source, charged: self.charged, put_back: None });
        }
        self.write_run(x)?;
        let width = self.rows.width();
        while let Some(group) = self.runs.next_group(x.work_bytes()) {
            let mut run = runs::start(&self.runs, x)?;
            let mut merge = Merge::open(group, width, &self.keys, x)?;
            while let Some(batch) = merge.next()? {
                x.pause(BATCH_WORK).await?;
                runs::write(&mut run, &batch, 0..batch.len(), x)?;
            }
            x.state.release(merge.charged);
            self.runs.push(run);
        }
        let merge = Merge::open(self.runs.finish(), width, &self.keys, x)?;
        Ok(Sorted { charged: merge.charged, source: Source::Runs(merge), put_back: None })
    }
}

enum Source {
    Memory { rows: Batch, order: std::vec::IntoIter<u32> },
    Runs(Merge),
    Ended,
}

/// Gives the rows of a [`Sorter`], and after the last one its memory back.
pub(crate) struct Sorted {
    source: Source,
    charged: usize,
    put_back: Option<Batch>,
}

impl Sorted {
    /// Never an empty batch.
    pub async fn next(&mut self, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let batch = match &mut self.source {
            _ if self.put_back.is_some() => self.put_back.take(),
            Source::Memory { rows, order } => {
                Some(rows.gather(&Vec::from_iter(order.take(BATCH_ROWS)))).filter(|batch| !batch.is_empty())
            }
            Source::Runs(merge) => merge.next()?,
            Source::Ended => None,
        };
        if batch.is_none() {
            self.source = Source::Ended;
            x.state.release(std::mem::take(&mut self.charged));
        }
        x.pause(BATCH_WORK).await.map(|()| batch)
    }

    /// The rows of the last batch from `at` on are cut off, and come next.
    pub fn put_back(&mut self, batch: &mut Batch, at: usize) {
        self.put_back = (at < batch.len()).then(|| batch.split_off(at));
    }
}

/// ORDER BY in progress.
pub(crate) struct SortRun {
    pub segments: Segments,
    /// The present segment.
    sorted: Option<Sorted>,
}

impl SortRun {
    pub fn new(input: &Node) -> SortRun {
        SortRun { segments: Segments::new(input), sorted: None }
    }

    pub async fn next(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        loop {
            if let Some(sorted) = &mut self.sorted {
                let batch = sorted.next(x).await?;
                if batch.is_some() || !self.segments.advance() {
                    return Ok(batch.map(|batch| batch.narrowed(node.cols.len())));
                }
            }
            self.sorted = Some(sort(&mut self.segments, node, x).await?);
        }
    }
}

/// Sorts one segment.
async fn sort(segments: &mut Segments, node: &Node, x: &mut Exec<'_>) -> Result<Sorted, Error> {
    let NodeOp::Sort { input, keys, top, presorted, is_page } = &node.op else {
        return Err(Error::internal("a sort's state does not fit its node"));
    };
    let (limit, offset) =
        limit_values(top.as_ref().map(|t| &t.0), top.as_ref().and_then(|t| t.1.as_ref()), x)?;
    // One more row tells the limit that it would leave out consumed records.
    let extra = offset.saturating_add(u64::from(input.intake != Intake::None));
    let wanted =
        limit.and_then(|limit| usize::try_from(limit.saturating_add(extra)).ok()).unwrap_or(usize::MAX);
    // Keys that are no columns become further columns.
    let (mut by, mut computed) = (Vec::new(), Vec::new());
    for key in keys {
        let slot = match key.expr.kind {
            Kind::Slot(slot) => slot,
            _ => {
                computed.push(&key.expr);
                input.cols.len() + computed.len() - 1
            }
        };
        by.push(SortKey { slot, desc: key.desc, nulls_first: key.nulls_first });
    }
    let mut ranking = is_page.then(|| Ranking::new((by.len() > 1).then(|| by[0].slot)));
    let width = input.cols.len() + computed.len() + usize::from(*is_page);
    let mut sorter = Sorter::new(width, by, if *is_page { usize::MAX } else { wanted });
    let may_push = wanted <= BATCH_ROWS && presorted.is_empty();
    while wanted > 0
        && let Some(mut batch) = segments.next(Some(node), input, presorted, x).await?
    {
        if let Some(scan) = segments.input.pushdown()
            && may_push
            && !scan.has_output
        {
            scan.set_output(translate::first(keys, wanted, &x.cx()).unwrap_or_default());
        }
        for expr in &computed {
            batch.push_column(eval_batch(expr, &batch, &x.cx())?);
        }
        if let Some(ranking) = &mut ranking {
            ranking.number(&mut batch);
        }
        sorter.push(batch, x)?;
    }
    if let Some(ranks) = ranking.map(|ranking| ranking.ranks(wanted)) {
        x.state.charge(ranks * RANK_BYTES)?;
        let (mut candidates, mut free) = (sorter.finish(x).await?, FreeRanks::new(ranks));
        sorter = Sorter { wanted, ..Sorter::by_last(width + 1) };
        while let Some(mut batch) = candidates.next(x).await? {
            free.assign(&mut batch, offset);
            sorter.push(batch, x)?;
        }
        x.state.release(ranks * RANK_BYTES);
    }
    sorter.finish(x).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_statement_stops_sorting() {
        let interrupt = Interrupt::default();
        interrupt.ask();
        assert_eq!(sorted(9, &interrupt, |a, b| a.cmp(&b)).unwrap_err().sqlstate.code(), "57014");
    }
}
