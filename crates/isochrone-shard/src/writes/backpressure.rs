//! Which of a shard's writes give way while compaction is behind (TH10).
//!
//! Consensus holds back large entries. The resolution of a staged piece is a small entry that writes many rows,
//! so the leaseholder delays it here.

use std::time::Duration;

use isochrone_base::backpressure::DELAY_MAX;
use isochrone_base::{Backpressure, ShardId, bank, keyspace};
use tokio::sync::oneshot;

use crate::api::{Mode, PieceId};
use crate::replica::record::RecordKey;
use crate::service::LocalShards;
use crate::shard::Shard;
use crate::shards::Shards;
use crate::waiting::{AWAITED_BODY, piece_hash};

impl Shard {
    /// The pieces of large transactions that are not resolved yet.
    pub fn staged_pieces(&self) -> usize {
        self.lock().repl.prepared.values().filter(|prepared| prepared.piece.mode == Mode::Staged).count()
    }

    /// Can requests do without the resolution of this piece? If so, it gives what ends when that may have changed.
    fn gives_way(&self, id: &PieceId) -> Option<oneshot::Receiver<()>> {
        let mut g = self.lock();
        let piece = g.repl.prepared.get(&RecordKey::of(id))?;
        // Reads take the rows of a noticed piece from its body (R37).
        let is_readable = piece.has_keys_in_body() && piece.noticed().is_some();
        (is_readable && !g.waiters.contains_key(&piece_hash(id.txn, id.piece))).then(|| g.wait(AWAITED_BODY))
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
        let (clock, began) = (&self.shards.clock, self.shards.clock.monotonic_ns());
        while let Some(shard) = self.shards.of_key(&id.key)
            && !bank::has("resolution-ignores-compaction")
        {
            let relieved = self.shards.engine.relief().listen();
            let delay = match self.shards.backpressure(shard.id) {
                Backpressure::None => return,
                Backpressure::Delay(delay) => delay,
                Backpressure::Stop => DELAY_MAX,
            };
            let left = delay.saturating_sub(Duration::from_nanos(clock.monotonic_ns() - began));
            let Some(awaited) = shard.gives_way(id).filter(|_| !left.is_zero()) else { return };
            tokio::select! {
                biased;
                () = self.timer.sleep(left) => return,
                () = relieved => {}
                _ = awaited => {}
            }
        }
    }
}
