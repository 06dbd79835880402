//! A scan whose rows stay on this node: only what a program makes of them is answered. The shard does not know programs.
//!
//! Invariant
//!   PD2  The rows are those that a scan would give, and the part that they come from is recorded as read (R4 to R6), whatever the
//!        program keeps of them.
//!
//! It never waits. Whatever a scan would wait for is `Conflict`, and the caller makes that scan.

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, bank};
use isochrone_storage::mvcc::{self, CopiedRows, Space};

use crate::api::{Computed, Error, Page, ReadAs};
use crate::reads::read::{Step, storage};
use crate::reads::view::View;
use crate::service::LocalShards;
use crate::shard::Shard;

impl LocalShards {
    /// [`crate::api::ShardClient::compute`] on the caller's thread, for some milliseconds.
    ///
    /// # Errors
    /// Those of a scan; `Conflict` as the module says, at a large value, and when `program` gives nothing.
    pub fn compute_with(
        &self,
        who: ReadAs,
        range: &KeyRange,
        program: impl FnOnce(&CopiedRows) -> Option<Bytes>,
    ) -> Result<Computed, Error> {
        let declined = || Error::Conflict("these rows are left to a scan".into());
        if range.is_empty() {
            return Err(declined());
        }
        let (shard, mut rows) = (self.shard_of(&range.start)?, CopiedRows::default());
        let mut read = |view: &View, who: ReadAs, part: &KeyRange| {
            let ts = if bank::has("computed-at-another-snapshot") { Timestamp::MAX } else { who.ts };
            rows = CopiedRows::read(&*view.rows, part, ts, who.columns).map_err(storage)?;
            shard.certain(who, rows.newest_seen)?;
            if rows.next.as_ref() == Some(&part.start) {
                return Err(declined());
            }
            let rest = rows.next.take().map(|start| KeyRange { start, end: part.end.clone() });
            let newest = rows.newest_seen.max(shard.newest_unseen(view)).min(who.ts);
            Ok(Page { rows: Vec::new(), rest, newest })
        };
        let leased = shard
            .reads_globally()
            .then(|| shard.scan_as_replica_by(Shard::may_answer, who, range, false, &mut read));
        let step = match leased {
            Some(Ok(page)) => Ok(Step::Done(page)),
            _ => shard.scan_by(who, range, false, &mut read),
        };
        let page = match step {
            Ok(Step::Done(page)) => page,
            Ok(Step::Blocked(_) | Step::Limit(_)) => return Err(declined()),
            // Under a grant this node would do alone what the leaders do side by side.
            Err(e @ Error::NotLeader { .. }) => {
                shard.scan_as_replica_by(Shard::may_follow, who, range, false, &mut read).map_err(|_| e)?
            }
            Err(e) => return Err(e),
        };
        let output = program(&rows).ok_or_else(declined)?;
        let cuts = Vec::from_iter(page.rest.map(|rest| rest.start));
        Ok(Computed { output, rows: rows.iter().len() as u32, cuts, newest: page.newest })
    }

    /// See [`isochrone_kv::KvStore::cuts`].
    pub fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        let Ok(shard) = self.shard_of(&range.start) else { return Vec::new() };
        let physical = shard.engine.cuts(&Space::Data.range(range), count);
        let mut cuts = Vec::from_iter(physical.iter().map(|key| mvcc::user_key(key).to_vec()));
        cuts.retain(|key| *key > range.start && range.contains(key));
        cuts.dedup();
        cuts
    }
}
