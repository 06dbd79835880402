//! Estimates how the rows of tables are spread over their keys, as [`crate::sample`] estimates their number.
//!
//! It keeps only keys, and begins at the start of every shard, so that a cut can fall there.

use std::sync::Arc;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange, NodeId};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::index_range;
use isochrone_kv::ScanOptions;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::sample::{Coin, ROUNDS_MAX, divide};
use crate::{BATCH_WORK, Exec};

/// The rows that one scan reads.
const BLOCK_ROWS: usize = 64;
/// So many ranges are kept open for each part that is wanted, and at least so many in all.
const OPEN_PER_PART: usize = 16;
const OPEN_MIN: usize = 256;
/// Each of the first rows is a point, so that small tables are divided evenly. Later a block is one.
const SINGLE_ROWS_MAX: usize = 8_192;

/// The key of a row, which stands for some rows from there on.
pub(super) struct Point {
    pub key: Key,
    /// The position of its table among those that were given.
    pub leaf: usize,
    /// The leader of its shard.
    pub node: Option<NodeId>,
    pub rows: f64,
}

/// Keys of one shard that are yet to be read. Each of their rows stands for `weight` rows.
struct Open {
    range: KeyRange,
    leaf: usize,
    node: Option<NodeId>,
    weight: f64,
}

/// The points of all these tables, in the order of the keys' columns.
pub(super) async fn points(
    leaves: &[&Arc<TableDescriptor>],
    parts: usize,
    memory: &mut Account,
    x: &mut Exec<'_>,
) -> Result<Vec<Point>, Error> {
    let (mut open, mut points) = (by_shard(leaves, x).await?, Vec::new());
    let mut coin = Coin::new();
    for _ in 0..ROUNDS_MAX {
        let is_full = open.len() >= OPEN_MIN.max(OPEN_PER_PART * parts);
        for Open { range, leaf, node, mut weight } in std::mem::take(&mut open) {
            x.pause(BATCH_WORK).await?;
            let head = ScanOptions { reverse: false, rows_max: BLOCK_ROWS };
            let page = x.txn.peek_scan(&range, head).await.map_err(kv_error)?;
            for rows in page.rows.chunks(if points.len() < SINGLE_ROWS_MAX { 1 } else { BLOCK_ROWS }) {
                memory.grow(size_of::<Point>() + rows[0].0.len())?;
                points.push(Point { key: rows[0].0.to_vec(), leaf, node, rows: weight * rows.len() as f64 });
            }
            let Some(rest) = page.rest else { continue };
            let (_, mut halves) = divide(&mut *x.txn, rest).await?;
            if is_full && halves.len() > 1 {
                coin.halve(&mut halves);
                weight *= 2.0;
            }
            open.extend(halves.into_iter().map(|range| Open { range, leaf, node, weight }));
        }
    }
    points.sort_by(|a, b| a.key[INDEX_PREFIX_BYTES..].cmp(&b.key[INDEX_PREFIX_BYTES..]));
    Ok(points)
}

/// The rows of each table, cut where shards begin.
async fn by_shard(leaves: &[&Arc<TableDescriptor>], x: &mut Exec<'_>) -> Result<Vec<Open>, Error> {
    let ids = || leaves.iter().map(|leaf| leaf.table_id);
    let Some((first, last)) = ids().min().zip(ids().max()) else { return Ok(Vec::new()) };
    let all = KeyRange { start: index_range(first, 0).start, end: index_range(last, 0).end };
    let mut shards = x.store.shards(all).await.map_err(kv_error)?;
    shards.sort_by(|a, b| a.range.start.cmp(&b.range.start));
    let mut open = Vec::new();
    for (leaf, id) in ids().enumerate() {
        let KeyRange { mut start, end } = index_range(id, 0);
        let inside = shards.partition_point(|shard| shard.range.start <= start);
        let mut node = shards[..inside].last().and_then(|shard| shard.leader);
        for shard in shards[inside..].iter().take_while(|shard| shard.range.start < end) {
            let range = KeyRange { start, end: shard.range.start.clone() };
            open.push(Open { range, leaf, node, weight: 1.0 });
            (start, node) = (shard.range.start.clone(), shard.leader);
        }
        open.push(Open { range: KeyRange { start, end }, leaf, node, weight: 1.0 });
    }
    open.retain(|open| !open.range.is_empty());
    Ok(open)
}
