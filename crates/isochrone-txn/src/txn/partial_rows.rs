//! A transaction's own writes may omit large columns, which a later read of it wants (ADR 104).
//!
//! Such a row is locked, so its newest committed version is the one that the write replaces. If the lock was lost
//! and the row has changed, the transaction cannot commit.

use futures_util::future::try_join_all;
use isochrone_base::row::{ColumnSet, completed_from};
use isochrone_base::{KeyRange, Timestamp, Value};
use isochrone_kv::{Conflict, Error, Page};
use isochrone_shard::api::ReadAs;

use super::Txn;
use super::context::{Context, SCAN_BYTES_MAX};

/// Rows of a page that are completed together.
const TOGETHER_MAX: usize = 16;

impl Txn {
    /// Gives an own write all columns that the running request wants (LC1).
    #[inline]
    pub(super) async fn complete(&mut self, key: &[u8], value: Option<&mut Value>) -> Result<(), Error> {
        match value.filter(|value| self.columns.is_missing_from(key, value)) {
            Some(value) => {
                Box::pin(complete_own(&self.cx, self.snapshot.ts(), self.columns, key, value)).await.map(drop)
            }
            None => Ok(()),
        }
    }

    /// The same for the rows of a page of this range. It is cut short if they grow too large.
    pub(super) async fn complete_page(
        &mut self,
        page: &mut Page,
        range: &KeyRange,
        reverse: bool,
    ) -> Result<(), Error> {
        let (columns, mut bytes, mut together, mut at) = (self.columns, 0, 1, 0);
        while let Some(whole) =
            page.rows[at..].iter().position(|(key, value)| columns.is_missing_from(key, value))
        {
            at += whole;
            if bytes >= SCAN_BYTES_MAX {
                let key = &page.rows[at].0;
                page.rest = Some(match reverse {
                    true => KeyRange::new(range.start.clone(), KeyRange::point(key).end),
                    false => KeyRange::new(key.to_vec(), range.end.clone()),
                });
                page.rows.truncate(at);
                break;
            }
            let mut reads = Vec::new();
            for (key, value) in page.rows[at..].iter_mut().take(together) {
                if columns.is_missing_from(key, value) {
                    reads.push(complete_own(&self.cx, self.snapshot.ts(), columns, key, value));
                }
            }
            let lengths = Box::pin(try_join_all(reads)).await?;
            bytes += lengths.iter().sum::<usize>();
            // As many rows as would fill a page, if they are like these.
            together = (SCAN_BYTES_MAX / lengths.into_iter().fold(1, usize::max)).clamp(1, TOGETHER_MAX);
        }
        Ok(())
    }
}

/// Returns the length of the completed row.
async fn complete_own(
    cx: &Context,
    snapshot: Timestamp,
    columns: ColumnSet,
    key: &[u8],
    value: &mut Value,
) -> Result<usize, Error> {
    let (replaced, _) =
        cx.at_present(|who| cx.coordinator.client.get(ReadAs { columns, ..who }, key)).await?;
    if let Some(replaced) = replaced.filter(|seen| !cx.above_read_committed() || seen.ts <= snapshot) {
        *value = completed_from(value, &replaced.value).into();
    }
    match columns.is_missing_from(key, value) {
        true => Err(Error::Serialization(Conflict::Updated(key.to_vec()))),
        false => Ok(value.len()),
    }
}
