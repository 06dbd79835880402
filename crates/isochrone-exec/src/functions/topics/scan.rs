//! The scan of a topic: one partition after the other, and only the offsets that its filter lets pass.

use std::ops::Range;

use isochrone_base::Timestamp;
use isochrone_catalog::topics::TopicTable;
use isochrone_gateway::database::Database;
use isochrone_gateway::topics::{AsTopic, sql_error};
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::expr::{Comparison, Expr, Kind};
use isochrone_plan::scalar::eval::{EvalCx, RowRef, eval_true};
use isochrone_topics::{Cursor, Log, Topic};
use isochrone_types::{Datum, Error};

use super::record;
use crate::operators::computed::{allowed, conditions, constant, slot};
use crate::{BATCH_WORK, Exec};

const PARTITION: usize = 0;
const OFFSET: usize = 1;

pub(crate) struct TopicScan {
    topic: Option<Topic>,
    /// Those that are left, the last first.
    partitions: Vec<i32>,
    offsets: Range<i64>,
    /// The snapshot, from the first call on.
    ts: Option<Timestamp>,
    current: Option<(i32, Cursor)>,
}

/// The slot that a condition compares with an integer, and the values that it lets pass.
fn bounds(condition: &Expr, cx: &EvalCx<'_>) -> Option<(usize, Range<i64>)> {
    let Kind::Compare(comparison, two) = &condition.kind else { return None };
    let (side, slot, value) =
        (0..2).find_map(|n| Some((n, slot(&two[n])?, constant(&two[1 - n], cx)?.as_i64()?)))?;
    let (before, after) = (value, value.saturating_add(1));
    let range = match (comparison, side) {
        (Comparison::Eq, _) => before..after,
        (Comparison::Lt, 0) | (Comparison::Gt, 1) => 0..before,
        (Comparison::Le, 0) | (Comparison::Ge, 1) => 0..after,
        (Comparison::Gt, 0) | (Comparison::Lt, 1) => after..i64::MAX,
        (Comparison::Ge, 0) | (Comparison::Le, 1) => before..i64::MAX,
        _ => return None,
    };
    Some((slot, range))
}

impl TopicScan {
    pub fn new(table: &TopicTable, columns: &[usize], filter: Option<&Expr>, cx: &EvalCx<'_>) -> TopicScan {
        let (topic, mut offsets) = (table.0.as_topic(), 0..i64::MAX);
        let mut partitions = Vec::from_iter((0..topic.as_ref().map_or(0, |topic| topic.partitions)).rev());
        for condition in conditions(filter) {
            if let Some((_, range)) = bounds(condition, cx).filter(|(slot, _)| columns[*slot] == OFFSET) {
                offsets = offsets.start.max(range.start)..offsets.end.min(range.end);
            } else if let Some((_, values)) =
                allowed(condition, cx).filter(|(slot, _)| columns[*slot] == PARTITION)
            {
                partitions.retain(|number| {
                    values.iter().any(|value| value.as_i64().is_none_or(|n| n == i64::from(*number)))
                });
            }
        }
        TopicScan { topic, partitions, offsets, ts: None, current: None }
    }

    pub async fn next(
        &mut self,
        columns: &[usize],
        filter: Option<&Expr>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let (Some(topic), Some(names)) = (&self.topic, x.catalog.names()) else { return Ok(None) };
        if self.ts.is_none() {
            x.txn.before_effect().await?;
            x.txn.observe().await;
        }
        let (ts, mut batch) = (*self.ts.get_or_insert(x.txn.read_ts()), Batch::empty(columns.len()));
        while batch.is_empty() {
            x.pause(BATCH_WORK).await?;
            let Some((number, cursor)) = &mut self.current else {
                let Some(number) = self.partitions.pop() else { return Ok(None) };
                let offsets = |log: &Log| self.offsets.start.max(log.start)..self.offsets.end;
                let partition = Database::of(names).topics()?.partition(topic, number).map_err(sql_error)?;
                self.current =
                    Some((number, partition.cursor(ts, offsets).await.map_err(sql_error)?.skipping_later()));
                continue;
            };
            let mut bytes = 0;
            for _ in 0..BATCH_ROWS {
                let Some(placed) = cursor.next().await.map_err(sql_error)? else {
                    self.current = None;
                    break;
                };
                let row = record::row(*number, &placed, columns.iter().copied(), x.eval.settings)?;
                bytes += row.iter().map(Datum::extent).sum::<usize>();
                if filter.map_or(Ok(true), |f| eval_true(f, RowRef::Slice(&row), &x.cx()))? {
                    batch.push_row(row);
                }
                if bytes >= BATCH_BYTES {
                    break;
                }
            }
        }
        Ok(Some(batch))
    }
}
