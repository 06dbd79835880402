//! A hash join of two tables whose primary keys begin with the columns that they are joined by.
//!
//! A batch of the left side spans a short range of those columns. Only that window of the right side is read
//! for it, so the join keeps little and has nothing to send along. If the tables are placed together, each
//! node joins its own rows.
//!
//! The columns are the whole key of one table. So two windows share the rows of one value at most.

use isochrone_base::KeyRange;
use isochrone_base::range::prefix_end;
use isochrone_plan::batch::{BATCH_ROWS, Batch};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::{Node, NodeOp, Scan};
use isochrone_plan::rel::JoinKind;
use isochrone_plan::scalar::eval::eval_batch;
use isochrone_types::key::encode_key;
use isochrone_types::pushdown::Bloom;
use isochrone_types::{Datum, Error};
use rustc_hash::FxHashSet;

use super::{Join, JoinTable, hash_of, right_bytes};
use crate::Exec;
use crate::operators::ops::Op;
use crate::operators::scan::is_divisible;
use crate::parallel::fragment::is_portable;

/// A smaller right side is built whole. It then also filters the scan of the left side.
const RIGHT_ROWS_MIN: f64 = 16.0 * BATCH_ROWS as f64;

/// See the module.
pub(super) struct Windows {
    /// For each leading column of the right table's key, its place among the keys of the join.
    leading: Vec<usize>,
    /// Rows of the left side that were cut off their batch. The next ones come last.
    pending: Vec<Batch>,
    /// For the present window, in bytes.
    charged: usize,
}

fn slot_of(e: &Expr) -> Option<usize> {
    if let Kind::Slot(slot) = e.kind { Some(slot) } else { None }
}

/// The scan whose order a column has, and the slot there.
fn origin(node: &Node, slot: usize) -> Option<(&Scan, usize)> {
    match &node.op {
        NodeOp::Scan(scan) => Some((scan, slot)),
        NodeOp::Filter { input, .. } => origin(input, slot),
        NodeOp::Project { input, exprs, .. } => origin(input, slot_of(&exprs[slot])?),
        NodeOp::HashJoin { left, .. } | NodeOp::LookupJoin { left, .. } if slot < left.cols.len() => {
            origin(left, slot)
        }
        _ => None,
    }
}

impl Windows {
    /// Would the right side be too large to send along, and can it be read piecemeal?
    #[inline]
    pub fn pay_off(join: Join<'_>, x: &Exec<'_>) -> bool {
        let settings = x.eval.settings.parallel;
        let is_large = join.right.rows >= RIGHT_ROWS_MIN || settings.is_forced;
        is_large && settings.workers_per_scan > 0 && !join.node.has_effects && is_portable(join.right, x)
    }

    /// `None`: the sides are not aligned.
    pub fn of(join: Join<'_>) -> Option<Box<Windows>> {
        let NodeOp::Scan(inner) = &join.right.op else { return None };
        let (mut leading, mut is_whole_key) = (Vec::new(), false);
        for (n, slot) in inner.reader.key_slots().enumerate() {
            let aligned =
                join.left_keys.iter().zip(join.right_keys).enumerate().find_map(|(at, (left, right))| {
                    let (outer, own) = origin(join.left, slot_of(left)?)?;
                    let is_leading = outer.index == 0 && outer.reader.key_slots().nth(n) == Some(own);
                    (is_leading && slot_of(right)? == slot && left.ty.same_base(right.ty))
                        .then_some((at, outer))
                });
            let Some((at, outer)) = aligned else { break };
            leading.push(at);
            is_whole_key |= [outer, inner].iter().any(|scan| scan.table.primary.columns.len() == n + 1);
        }
        let suits = is_whole_key && inner.index == 0 && is_divisible(inner) && join.kind != JoinKind::Full;
        suits.then(|| Box::new(Windows { leading, pending: Vec::new(), charged: 0 }))
    }

    /// The next rows of the left side, and all their partners.
    pub async fn next(
        &mut self,
        left: &mut Op,
        join: Join<'_>,
        x: &mut Exec<'_>,
    ) -> Result<Option<(Batch, JoinTable)>, Error> {
        x.state.release(std::mem::take(&mut self.charged));
        let batch = match self.pending.pop() {
            None => left.next_for(Some(join.node), join.left, x).await?,
            pending => pending,
        };
        let Some(mut batch) = batch else { return Ok(None) };
        loop {
            if let Some(rows) = self.partners(&batch, join, x).await? {
                return Ok(Some((batch, JoinTable::new(rows, join.right_keys, &x.cx())?)));
            }
            x.state.release(std::mem::take(&mut self.charged));
            self.pending.push(batch.split_off(batch.len() / 2));
        }
    }

    /// `None`: they are too many. Those of a single row must fit.
    async fn partners(
        &mut self,
        batch: &Batch,
        join: Join<'_>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let NodeOp::Scan(scan) = &join.right.op else { return Err(Error::internal("a window has no scan")) };
        let columns = |keys: &[Expr], rows: &Batch, x: &Exec<'_>| {
            keys.iter().map(|key| eval_batch(key, rows, &x.cx())).collect::<Result<Vec<_>, _>>()
        };
        let (keys, mut rows) = (columns(join.left_keys, batch, x)?, Batch::empty(join.right.cols.len()));
        let Some(range) = self.window(scan, &keys)? else { return Ok(Some(rows)) };
        let wanted =
            FxHashSet::from_iter((0..batch.len()).filter_map(|r| hash_of(keys.iter().map(|c| &c[r]))));
        let mut op = Op::for_window(join.right, range);
        for at in &self.leading {
            if let Some(((run, slot), set)) =
                op.driver().zip(slot_of(&join.right_keys[*at])).zip(Bloom::of(&keys[*at]))
            {
                run.restrict(scan, slot, set);
            }
        }
        while let Some(mut found) = op.next(join.right, x).await? {
            let keys = columns(join.right_keys, &found, x)?;
            let is_wanted =
                |r: usize| hash_of(keys.iter().map(|c| &c[r])).is_some_and(|hash| wanted.contains(&hash));
            found.retain(&Vec::from_iter((0..found.len()).map(is_wanted)));
            let bytes = right_bytes(&found, keys.len());
            if self.charged + bytes > x.work_bytes() && batch.len() > 1 {
                return Ok(None);
            }
            x.state.charge(bytes)?;
            self.charged += bytes;
            rows.append(found);
        }
        Ok(Some(rows))
    }

    /// The keys of the right table between the least and the greatest of these values.
    fn window(&self, scan: &Scan, keys: &[Vec<Datum>]) -> Result<Option<KeyRange>, Error> {
        let (mut key, mut range) = (Vec::new(), None::<KeyRange>);
        let columns = Vec::from_iter(self.leading.iter().map(|at| &keys[*at]));
        for r in 0..columns.first().map_or(0, |column| column.len()) {
            key.clone_from(&scan.reader.index_prefix);
            for (column, (ty, desc)) in columns.iter().zip(&scan.reader.key_types) {
                encode_key(&column[r], ty, *desc, &mut key)?;
            }
            let range = range.get_or_insert_with(|| KeyRange::new(&*key, &*key));
            if key < range.start {
                range.start.clone_from(&key);
            } else if key > range.end {
                range.end.clone_from(&key);
            }
        }
        Ok(range.map(|range| KeyRange { end: prefix_end(&range.end), ..range }))
    }
}
