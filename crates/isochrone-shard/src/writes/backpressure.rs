//! Which of a shard's writes give way while compaction is behind (TH10).
//!
//! Consensus holds back large entries. The resolution of a staged piece is a small entry that writes many rows,
//! so the leaseholder delays it here.

use isochrone_base::backpressure::DELAY_MAX;
use isochrone_base::{Backpressure, ShardId, bank, keyspace};

use crate::api::{Mode, PieceId};
use crate::replica::record::RecordKey;
use crate::service::LocalShards;
use crate::shard::Shard;
use crate::shards::Shards;
use crate::waiting::piece_hash;

/// How often a delayed resolution checks whether it may go on.
const CHECKS: u32 = 40;

impl Shard {
    /// The pieces of large transactions that are not resolved yet.
    pub fn staged_pieces(&self) -> usize {
        self.lock().repl.prepared.values().filter(|prepared| prepared.piece.mode == Mode::Staged).count()
    }

    /// The meta range never waits, because it holds the leases of all nodes. Nor does a merge, which has frozen
    /// another shard.
    fn may_wait(&self) -> bool {
        let repl = &self.lock().repl;
        !repl.ranges.contains(&keyspace::NODE)
            && repl.merge.is_none()
            && !bank::has("bulk-ignores-compaction")
    }
}

impl Shards {
    /// What applies to the bulk writes of this shard.
    pub fn backpressure(&self, shard: ShardId) -> Backpressure {
        let backpressure = self.engine.backpressure();
        let applies = backpressure != Backpressure::None && self.get(shard).is_some_and(|s| s.may_wait());
        if applies { backpressure } else { Backpressure::None }
    }
}

impl LocalShards {
    /// Waits for the delay of bulk writes, and only while no request waits for the piece.
    pub(crate) async fn delay_resolution(&self, id: &PieceId) {
        let gives_way = |waited| {
            let shard = self.shards.of_key(&id.key)?;
            self.shards.backpressure(shard.id).holds_back(waited).then_some(())?;
            let g = shard.lock();
            let piece = g.repl.prepared.get(&RecordKey::of(id))?;
            // Reads take the rows of a noticed piece from its body (R37).
            let is_readable = piece.has_keys_in_body() && piece.noticed().is_some();
            Some(is_readable && !g.waiters.contains_key(&piece_hash(id.txn, id.piece)))
        };
        for check in 0..CHECKS {
            if gives_way(DELAY_MAX / CHECKS * check) != Some(true)
                || bank::has("resolution-ignores-compaction")
            {
                return;
            }
            self.timer.sleep(DELAY_MAX / CHECKS).await;
        }
    }
}
