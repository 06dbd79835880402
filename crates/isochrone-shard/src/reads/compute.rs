//! A scan whose rows stay on this node: only what a program makes of them is answered. The shard does not know programs.
//!
//! Invariant
//!   PD2  The rows are those that a scan would give, and the part that they come from is recorded as read (R4 to R6), whatever the
//!        program keeps of them.
//!
//! It never waits. Whatever a scan would wait for is `Conflict`, and the caller makes that scan.

use isochrone_base::{Bytes, KeyRange, Timestamp, bank};
use isochrone_storage::mvcc::{self, CopiedRows, Space};

use crate::api::{Computed, Error, Page, ReadAs};
use crate::reads::read::{Step, storage};
use crate::reads::view::View;
use crate::service::LocalShards;
use crate::shard::Shard;

/// Noticed pieces that make a part of some thousand rows.
const BODIES_A_PART: usize = 8;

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
        let mut bodies = Vec::new();
        let mut read = |view: &View, who: ReadAs, part: &KeyRange| {
            let ts = if bank::has("computed-at-another-snapshot") { Timestamp::MAX } else { who.ts };
            rows = CopiedRows::read(&*view.rows, part, ts, who.columns).map_err(storage)?;
            shard.certain(who, rows.newest_seen)?;
            if rows.next.as_ref() == Some(&part.start) {
                return Err(declined());
            }
            bodies = view.noticed.starts_of_bodies().step_by(BODIES_A_PART).map(<[u8]>::to_vec).collect();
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
        let mut cuts = Vec::new();
        if let Some(rest) = page.rest {
            let here = shard.ranges().range_of(&rest.start).map(|range| range.intersect(&rest));
            cuts.push(rest.start);
            if let Some(here) = here.filter(|here| !here.is_empty()) {
                let physical = shard.engine.cuts(&Space::Data.range(&here), Computed::CUTS_MAX - 1);
                cuts.extend(physical.iter().map(|key| mvcc::user_key(key).to_vec()));
                // The engine knows nothing of rows that are still in bodies.
                cuts.extend(bodies.into_iter().filter(|key| here.contains(key)));
                cuts.sort_unstable();
                cuts.dedup();
                cuts.truncate(Computed::CUTS_MAX);
            }
        }
        Ok(Computed { output, rows: rows.iter().len() as u32, cuts, newest: page.newest })
    }
}
