//! Reads ahead for a plan that is about to run once for each of many rows: a correlated subquery, or the right side of
//! LATERAL. The keys of its first scans follow from those rows, so another node is asked once for all of them.
//!
//! It is a hint. Whatever fails here is left to the run itself, which may never need it.

use std::ops::Range;

use isochrone_kv::{BatchRead, ScanOptions};
use isochrone_plan::batch::{Batch, LOOKUP_ROWS};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::{ApplyItem, Node};
use isochrone_plan::scalar::eval::RowRef;

use crate::operators::far_keys::FarKeys;
use crate::operators::scan::columns_of;
use crate::operators::spans::Spans;
use crate::{Exec, Host};

/// For fewer rows it saves too little.
const ROWS_MIN: usize = 3;
/// The first page of a range has twice the expected rows, within these bounds.
const PAGE_ROWS: (f64, f64) = (8.0, 128.0);
/// Keys and ranges of one scan, for all rows.
const SPANS_MAX: usize = 4 * LOOKUP_ROWS;

/// The rows to read ahead for, if this row is the first of such a group.
fn group_at(row: usize, batch: &Batch, x: &Exec<'_>) -> Option<Range<usize>> {
    let rows = row..batch.len().min(row + LOOKUP_ROWS);
    (row.is_multiple_of(LOOKUP_ROWS) && rows.len() >= ROWS_MIN && !matches!(x.txn, Host::Detached(..)))
        .then_some(rows)
}

/// Before the items are computed for this row of the batch.
#[inline]
pub(crate) async fn for_items(items: &[ApplyItem], (batch, row): (&Batch, usize), x: &mut Exec<'_>) {
    let Some(rows) = group_at(row, batch, x) else { return };
    let mut subqueries = Vec::new();
    for item in items {
        item.leaves(&mut |leaf| {
            let ApplyItem::Sub { sub, binds, .. } = leaf else { return };
            let column = |(outer, e): &(usize, Expr)| match e.kind {
                Kind::Slot(slot) if slot < batch.width() => Some((*outer, slot)),
                _ => None,
            };
            subqueries
                .extend(binds.iter().map(column).collect::<Option<Vec<_>>>().map(|binds| (*sub, binds)));
        });
    }
    for (sub, binds) in subqueries {
        Box::pin(announce(&x.plan.subs[sub].node, &binds, (batch, rows.clone()), x)).await;
    }
}

/// Before a node runs for this row of the batch. `binds` are its outer columns, with their slots.
#[inline]
pub(crate) async fn for_node(
    node: &Node,
    binds: &[(usize, usize)],
    (batch, row): (&Batch, usize),
    x: &mut Exec<'_>,
) {
    if let Some(rows) = group_at(row, batch, x) {
        Box::pin(announce(node, binds, (batch, rows), x)).await;
    }
}

async fn announce(
    node: &Node,
    binds: &[(usize, usize)],
    (batch, rows): (&Batch, Range<usize>),
    x: &mut Exec<'_>,
) {
    let mut scans = Vec::new();
    node.first_scans(&mut scans);
    for scan in scans {
        let (prefix, mut keys, mut ranges) = (&scan.reader.index_prefix, Vec::new(), Vec::new());
        for row in rows.clone() {
            for (outer, slot) in binds {
                x.state.outers[*outer] = batch.get(*slot, row).clone();
            }
            let spans = Spans { scan, prefix, row: RowRef::NONE, cx: &x.cx() };
            match scan.point {
                true => keys.extend(FarKeys::default().set_aside(scan, spans.points().unwrap_or_default())),
                false => ranges.extend(spans.ranges().unwrap_or_default()),
            }
            let first = keys.first().or(ranges.first().map(|range| &range.start));
            let is_local = first
                .is_some_and(|key| row == rows.start && !x.txn.is_remote(key) && !x.txn.is_remote(prefix));
            if is_local || keys.len() + ranges.len() >= SPANS_MAX {
                break;
            }
        }
        if keys.len() + ranges.len() >= ROWS_MIN {
            let rows_max = (2.0 * scan.found).clamp(PAGE_ROWS.0, PAGE_ROWS.1) as usize;
            let batch = BatchRead::unlocked(&keys, &ranges, ScanOptions { reverse: scan.reverse, rows_max });
            let table = (scan.index != 0 && !scan.covering).then_some(&scan.reader.primary_prefix[..]);
            let columns = columns_of(scan, x).set();
            x.txn.announce(BatchRead { table, columns, reads_all_rows: true, ..batch }).await;
        }
    }
}
