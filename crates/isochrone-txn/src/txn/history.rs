//! The changes that other transactions have committed since a snapshot. They tell a waiter what became of
//! its row, and a writer which of its rows to validate.

use isochrone_base::changes::Position;
use isochrone_base::{Key, KeyRange, Timestamp, version};
use isochrone_kv::Error;
use isochrone_shard::reads::changes::ChangeRequest;

use super::context::Context;
use crate::coordinator::not_committed;

/// Changes that one call may find; more are [`Error::TooLarge`].
const CHANGES_MAX: usize = 1 << 16;

impl Context {
    /// See [`isochrone_kv::KvTxn::deletions`].
    pub(super) async fn deletions_after(
        &self,
        range: &KeyRange,
        after: Timestamp,
    ) -> Result<Vec<(Key, Timestamp)>, Error> {
        let now = self.coordinator.clock.now();
        match self.has(version::CONCURRENCY) {
            true => self.changes_between(range, after, now, true).await,
            false => Ok(Vec::new()),
        }
    }

    /// The keys of a range with their versions above `after` and up to `to`, in key order.
    pub(super) async fn changes_between(
        &self,
        range: &KeyRange,
        after: Timestamp,
        to: Timestamp,
        only_deletions: bool,
    ) -> Result<Vec<(Key, Timestamp)>, Error> {
        let (coordinator, mut found) = (&self.coordinator, Vec::new());
        if to <= after {
            return Ok(found);
        }
        let mut request = ChangeRequest {
            spans: vec![range.clone()],
            interval: Position::at(after.next())..Position::at(to.next()),
            resume: Timestamp::MIN,
            only_deletions,
        };
        while !request.spans.is_empty() {
            let page = coordinator.attempts(|| coordinator.client.changes(&request), || false).await;
            let page = page.map_err(not_committed)?;
            found.extend(page.changes.into_iter().map(|change| (change.at.key, change.at.ts)));
            if found.len() > CHANGES_MAX {
                return Err(Error::TooLarge(format!(
                    "a row was changed more than {CHANGES_MAX} times during a wait"
                )));
            }
            let Some((key, ts)) = page.resume else { break };
            (request.spans, request.resume) = (request.spans_in(&KeyRange::new(key, [])), ts);
        }
        Ok(found)
    }
}
