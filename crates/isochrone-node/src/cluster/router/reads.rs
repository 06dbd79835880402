//! Where a read is answered: at the replica here if that may (R6), and otherwise at the leader, which is then
//! asked for a grant.

use isochrone_base::{Timestamp, version};
use isochrone_shard::LocalShards;
use isochrone_shard::api::{Error, ReadAs};
use isochrone_shard::reads::grants::PendingGrant;
use isochrone_shard::wire::Request;

use super::Router;

/// What is left to do for a read.
pub(super) enum Reading<T> {
    /// Nothing: the replica here has answered.
    Answered(Result<T, Error>),
    /// This node leads the key's shard.
    Local,
    /// Another node does.
    Remote,
}

impl Router {
    /// Tries the replica here.
    pub(super) fn begin_read<T>(
        &self,
        who: ReadAs,
        key: &[u8],
        read_here: impl FnOnce(&LocalShards) -> Result<T, Error>,
    ) -> Reading<T> {
        let is_alone = self.local.is_alone();
        let leads = if is_alone { Some(true) } else { self.local.shards().of_key(key).map(|s| s.leads()) };
        // A leader answers the past as any replica does, because that needs no lease.
        let may_be_past = who.uncertain_to <= who.ts && who.observed == Timestamp::MIN && !is_alone;
        let answer = leads.is_some_and(|leads| !leads || may_be_past).then(|| read_here(&self.local));
        let answer = answer.filter(|answer| {
            !matches!(answer, Err(Error::NotLeader { .. } | Error::NotServed(_) | Error::Stopped(_)))
        });
        // Reads under grants count, or the keys that are read together would depend on their layout.
        if answer.is_none() || !may_be_past {
            self.sampler.note_read(who.txn, key);
        }
        match answer {
            Some(answer) => {
                self.reads_here.increment(1);
                Reading::Answered(answer)
            }
            None if leads == Some(true) => Reading::Local,
            None => Reading::Remote,
        }
    }

    /// For a read that goes to the leader although its shard has a replica here.
    pub(super) fn request_grant(&self, key: &[u8], request: &Request) -> Option<PendingGrant> {
        let (Request::Get { who, .. } | Request::Scan { who, .. } | Request::LookUp(who, _)) = request else {
            return None;
        };
        let shards = Some(self.local.shards()).filter(|shards| shards.version().has(version::READ_GRANTS))?;
        shards.of_key(key)?.request_grant(*who, key)
    }
}
