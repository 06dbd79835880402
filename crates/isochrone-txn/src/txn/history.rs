//! The deletions that other transactions have committed since a snapshot. They tell a waiter what became of
//! its row.

use isochrone_base::changes::Position;
use isochrone_base::{Key, KeyRange, Timestamp, version};
use isochrone_kv::Error;
use isochrone_shard::changes::ChangeRequest;

use super::Txn;
use crate::coordinator::not_committed;

/// Deletions that one call may find; more are [`Error::TooLarge`].
const DELETIONS_MAX: usize = 1 << 16;

impl Txn {
    /// See [`isochrone_kv::KvTxn::deletions`].
    pub(super) async fn deletions_after(
        &mut self,
        range: &KeyRange,
        after: Timestamp,
    ) -> Result<Vec<(Key, Timestamp)>, Error> {
        let (coordinator, mut found) = (&self.coordinator, Vec::new());
        let now = coordinator.clock.now();
        if now <= after || !coordinator.config.version.has(version::CONCURRENCY) {
            return Ok(found);
        }
        let mut request = ChangeRequest {
            spans: vec![range.clone()],
            interval: Position::at(after.next())..Position::at(now.next()),
            resume: Timestamp::MIN,
            only_deletions: true,
        };
        while !request.spans.is_empty() {
            let page = coordinator.attempts(|| coordinator.client.changes(&request), || false).await;
            let page = page.map_err(not_committed)?;
            found.extend(page.changes.into_iter().map(|change| (change.at.key, change.at.ts)));
            if found.len() > DELETIONS_MAX {
                return Err(Error::TooLarge(format!(
                    "a key was deleted more than {DELETIONS_MAX} times during a wait"
                )));
            }
            let Some((key, ts)) = page.resume else { break };
            (request.spans, request.resume) = (request.spans_in(&KeyRange::new(key, [])), ts);
        }
        Ok(found)
    }
}
