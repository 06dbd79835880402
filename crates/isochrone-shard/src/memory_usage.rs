//! What a node's shards keep in memory beside rows ([`MemoryUsage`]). Of what each shard has, the fullest one
//! counts against the bound; bytes are those of all.

use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{Key, Timestamp, TxnId};

use crate::reads::follower::PENDING_MAX;
use crate::reads::tscache::{POINTS_MAX, SEGMENTS_MAX};
use crate::replica::record::{PreparedPiece, RecordKey, Tombstone};
use crate::service::LocalShards;
use crate::shard::{INFLIGHT_MAX, InFlight};

/// A read in the timestamp cache: a hash or a key, and who read when.
const READ_BYTES: usize = size_of::<(u64, Timestamp, Option<TxnId>)>();
const SEGMENT_BYTES: usize = READ_BYTES + 64;

fn most(of: &mut MemoryUsage, entries: usize, bytes: usize) {
    of.entries = of.entries.max(entries);
    of.bytes += bytes;
}

impl LocalShards {
    /// See the module. Takes each shard's mutex for a moment.
    pub fn memory_usage(&self) -> Vec<MemoryUsage> {
        let mut in_flight = MemoryUsage::counted("shard.proposals_in_flight", 0, INFLIGHT_MAX, 0);
        let mut prepared = MemoryUsage::counted("shard.prepared", 0, usize::MAX, 0);
        let mut tombstones = MemoryUsage::counted("shard.decided", 0, usize::MAX, 0);
        let mut points = MemoryUsage::counted("shard.reads_of_keys", 0, 2 * POINTS_MAX, 0);
        // The last span may cut two segments.
        let mut segments = MemoryUsage::counted("shard.reads_of_spans", 0, 2 * (SEGMENTS_MAX + 2), 0);
        let mut told = MemoryUsage::counted("shard.closed_told", 0, PENDING_MAX, 0);
        let mut dead = MemoryUsage::counted("shard.dead_spans", 0, usize::MAX, 0);
        let mut written = MemoryUsage::counted("shard.written_keys", 0, usize::MAX, 0);
        for shard in self.shards().all() {
            let (spans, bytes) = shard.dead_spans.memory_usage();
            most(&mut dead, spans, bytes);
            let g = shard.lock();
            let keys: usize =
                g.inflight.values().map(|f| f.latch.keys.iter().map(Vec::len).sum::<usize>()).sum();
            most(&mut in_flight, g.inflight.len(), g.inflight.len() * size_of::<InFlight>() + keys);
            let pieces = g.repl.prepared.values().map(|p| p.bytes()).sum::<usize>();
            most(&mut prepared, g.repl.prepared.len(), pieces);
            let decided = g.repl.tombstones.len();
            most(&mut tombstones, decided, decided * size_of::<(RecordKey, Tombstone)>());
            let (of_keys, of_spans) = g.cache.held();
            most(&mut points, of_keys, of_keys * READ_BYTES);
            most(&mut segments, of_spans, of_spans * SEGMENT_BYTES);
            let (steps, bytes) = g.written_keys.memory_usage();
            most(&mut written, steps, bytes);
            let waiting = g.following.pending();
            most(&mut told, waiting, waiting * size_of::<(u64, Timestamp)>());
        }
        let mut all = vec![in_flight, prepared, tombstones, points, segments, told, dead, written];
        all.push(self.shards().config().activity.quiet.memory_usage());
        all.extend(self.locks().memory_usage());
        all
    }
}

impl PreparedPiece {
    fn bytes(&self) -> usize {
        let of = |key: &Key, value: usize| key.len() + value;
        let writes = self.piece.writes.iter().map(|w| of(&w.key, w.value.as_ref().map_or(0, |v| v.len())));
        size_of::<PreparedPiece>() + writes.sum::<usize>()
    }
}
