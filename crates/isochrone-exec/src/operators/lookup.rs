//! Joins that look up the partners of their left side's rows in an index, for many rows at once.

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch, LOOKUP_ROWS};
use isochrone_plan::node::{Node, NodeOp};
use isochrone_plan::rel::JoinKind;
use isochrone_plan::scalar::eval::{RowRef, eval_true};
use isochrone_types::Error;

use crate::Exec;
use crate::operators::ops::Op;
use crate::operators::scan::{ScanRun, open_together};

/// Stands for the partner of a row that has none.
const NO_PARTNER: u32 = u32::MAX;

/// A lookup join in progress.
pub(crate) struct LookupRun {
    pub(crate) left: Op,
    batch: Batch,
    row: usize,
    /// The lookups of the rows from `row` on that have been opened.
    scans: std::vec::IntoIter<ScanRun>,
    matched: bool,
}

impl LookupRun {
    pub fn new(left: Op) -> LookupRun {
        LookupRun { left, batch: Batch::default(), row: 0, scans: Default::default(), matched: false }
    }

    /// `wanted`: so many rows may be enough.
    pub async fn next(
        &mut self,
        node: &Node,
        wanted: Option<usize>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let NodeOp::LookupJoin { kind, left, scan, residual } = &node.op else {
            return Err(Error::internal("a join's state does not fit its node"));
        };
        let rows_max = wanted.unwrap_or(BATCH_ROWS).min(BATCH_ROWS).min(x.state.demand);
        let (mut found, mut pairs, mut bytes) = (Batch::empty(scan.columns.len()), Vec::new(), 0);
        loop {
            if pairs.len() >= rows_max
                || self.row == self.batch.len()
                || found.len() >= BATCH_ROWS
                || bytes >= BATCH_BYTES
            {
                if !pairs.is_empty() {
                    let mut out = Batch::empty(node.cols.len());
                    out.push_pairs(&self.batch, &found, &pairs);
                    return Ok(Some(out));
                }
                found.slice(0, 0);
                bytes = 0;
            }
            if self.row == self.batch.len() {
                let Some(batch) = self.left.next_for(Some(node), left, x).await? else { return Ok(None) };
                (self.batch, self.row) = (batch, 0);
            }
            if self.scans.len() == 0 {
                let rows = self.row..self.batch.len().min(self.row + LOOKUP_ROWS);
                let each = if kind.stops_at_match() {
                    Some(1 + 3 * usize::from(residual.is_some()))
                } else {
                    wanted
                };
                let mut scans = Box::pin(open_together(scan, (&self.batch, rows), each, x)).await?;
                if let Some(stats) = x.state.stats.as_mut().and_then(|stats| stats.get_mut(scan.id)) {
                    stats.loops += scans.len() as u64;
                    scans.iter_mut().for_each(|run| run.count(stats));
                }
                self.scans = scans.into_iter();
            }
            let (run, before) = (&mut self.scans.as_mut_slice()[0], found.len());
            let began = x.state.stats.is_some().then(x.eval.clock);
            let added = run.append(scan, RowRef::Batch(&self.batch, self.row), &mut found, x).await?;
            if let (Some(stats), Some(began)) =
                (x.state.stats.as_mut().and_then(|all| all.get_mut(scan.id)), began)
            {
                stats.rows += (found.len() - before) as u64;
                stats.micros += ((x.eval.clock)() - began).max(0) as u64;
                run.count(stats);
            }
            bytes += added.unwrap_or(0);
            for partner in before..found.len() {
                let pair = RowRef::Pair(&self.batch, self.row, &found, partner);
                if !(self.matched && kind.stops_at_match())
                    && residual.as_ref().map_or(Ok(true), |e| eval_true(e, pair, &x.cx()))?
                {
                    self.matched = true;
                    pairs.extend((*kind != JoinKind::Anti).then_some((self.row as u32, partner as u32)));
                }
            }
            if added.is_none() || self.matched && kind.stops_at_match() {
                if !std::mem::take(&mut self.matched) && kind.keeps_unmatched() {
                    pairs.push((self.row as u32, NO_PARTNER));
                }
                self.scans.next();
                self.row += 1;
            }
        }
    }
}
