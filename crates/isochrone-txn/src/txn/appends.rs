//! Row ids that put a new row into a shard which its transaction writes anyway (ADR 102).

use isochrone_base::{KeyRange, keyspace, version};
use isochrone_kv::row_ids::{self, PLAIN};

use super::Txn;

/// Buffered keys that are looked at to find one of a table.
const LOOKED_AT_MAX: usize = 8;

impl Txn {
    /// See [`isochrone_kv::KvTxn::row_id`]. Rows of one table that follow each other share a lane, and so
    /// keep their order.
    pub(super) fn choose_row_id(&mut self, table: u32, number: i64) -> i64 {
        let lane = match self.writes.last_lane {
            Some((of, lane)) if of == table => lane,
            _ => self.find_lane(table, number).unwrap_or(PLAIN),
        };
        self.writes.last_lane = Some((table, lane));
        row_ids::in_lane(lane, number)
    }

    fn find_lane(&self, table: u32, number: i64) -> Option<i64> {
        if !self.cx.has(version::RANGE_SETS) || keyspace::TEMPORARY_TABLES.contains(&table) {
            return None;
        }
        let is_host = |key: &&[u8]| {
            keyspace::user_index_of(key)
                .is_some_and(|(of, _)| of != table && of < keyspace::TEMPORARY_TABLES.start)
        };
        let all = KeyRange::all();
        let host = self.writes.buffer.keys(&all).take(LOOKED_AT_MAX).find(is_host)?;
        if let Some(sampler) = self.cx.coordinator.sampler.get() {
            sampler.note_append(self.cx.id, table, number, host);
        }
        row_ids::lane_of(&self.cx.coordinator.client.shard_ranges(host), table)
    }
}
