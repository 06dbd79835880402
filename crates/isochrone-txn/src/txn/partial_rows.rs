//! A transaction's own writes may omit large columns, which a later read of it wants (ADR 104).
//!
//! Such a row is locked, so its newest committed version is the one that the write replaces. If the lock was lost
//! and the row has changed, the transaction cannot commit.

use isochrone_base::row::completed_from;
use isochrone_base::{KeyRange, Value};
use isochrone_kv::{Conflict, Error, Page};
use isochrone_shard::api::ReadAs;

use super::Txn;
use super::context::SCAN_BYTES_MAX;

impl Txn {
    /// Gives an own write all columns that the running request wants (LC1).
    #[inline]
    pub(super) async fn complete(&mut self, key: &[u8], value: Option<&mut Value>) -> Result<(), Error> {
        match value.filter(|value| self.columns.is_missing_from(key, value)) {
            Some(value) => Box::pin(self.complete_own(key, value)).await,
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
        let mut bytes = 0;
        for at in 0..page.rows.len() {
            let (key, value) = &mut page.rows[at];
            if bytes >= SCAN_BYTES_MAX {
                page.rest = Some(match reverse {
                    true => KeyRange::new(range.start.clone(), KeyRange::point(key).end),
                    false => KeyRange::new(key.to_vec(), range.end.clone()),
                });
                page.rows.truncate(at);
                break;
            } else if self.columns.is_missing_from(key, value) {
                Box::pin(self.complete_own(key, value)).await?;
                bytes += value.len();
            }
        }
        Ok(())
    }

    async fn complete_own(&mut self, key: &[u8], value: &mut Value) -> Result<(), Error> {
        let (client, columns) = (&self.cx.coordinator.client, self.columns);
        let (replaced, _) = self.cx.at_present(|who| client.get(ReadAs { columns, ..who }, key)).await?;
        let is_as_read = |ts| !self.cx.above_read_committed() || ts <= self.snapshot.ts();
        if let Some(replaced) = replaced.filter(|seen| is_as_read(seen.ts)) {
            *value = completed_from(value, &replaced.value).into();
        }
        match columns.is_missing_from(key, value) {
            true => Err(Error::Serialization(Conflict::Updated(key.to_vec()))),
            false => Ok(()),
        }
    }
}
