//! A sample of a table's rows, and an estimate of their number, from a bounded number of short scans.
//!
//! The store cannot seek to the n-th row, so the key space is searched. Each round reads a block of rows at the start of every
//! open range, and cuts the rest in two between its first and last key. When too many ranges are open, one of each pair is
//! dropped and the other counts twice. This is Knuth's estimate of the size of a tree. It is exact while nothing is dropped.
//!
//! The scans run in a read-only transaction of their own. The choices come from a generator with a fixed seed, so the same rows
//! give the same sample.
//!
//! Failure: those of a scan; 53200 without room for the sample.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::index_range;
use isochrone_catalog::statistics::{ColumnStatistics, TableStatistics};
use isochrone_kv::{BoxFuture, Isolation, KvStore, ScanOptions, TxnOptions};
use isochrone_plan::table::TableReader;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

/// Rounds of the search. Ranges that are still open then are not counted.
const ROUNDS_MAX: usize = 48;
/// Bytes of the rows that are kept, and their part of a statement's memory. Past either, half of them go.
const KEPT_BYTES_MAX: usize = 16 << 20;
const KEPT_PART: usize = 8;
/// What a kept row takes beside its key and value, also while one of its columns is summed up.
const ROW_BYTES: usize = 128;

/// How much is read.
#[derive(Clone, Copy)]
pub struct Effort {
    ranges_max: usize,
    block_rows: usize,
}

impl Effort {
    /// For a statement that waits: about 10,000 rows are kept.
    pub const AUTOMATIC: Effort = Effort { ranges_max: 32, block_rows: 128 };
    /// For ANALYZE: about 30,000.
    pub const ANALYZE: Effort = Effort { ranges_max: 128, block_rows: 128 };
}

/// Rows that follow each other: keys and values.
type Block = Vec<(Key, Vec<u8>)>;

/// A fixed sequence of coin tosses (xorshift).
struct Coin(u64);

impl Coin {
    fn toss(&mut self) -> bool {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> 63 == 1
    }

    /// Keeps one of each two neighbours.
    fn halve<T>(&mut self, items: &mut Vec<T>) {
        let (mut first, mut keep) = (false, false);
        items.retain(|_| {
            first = !first;
            keep = if first { self.toss() } else { !keep };
            keep
        });
    }
}

/// A key above `low` and not above `high`, near the middle. `low` is less than `high`.
fn middle(low: &[u8], high: &[u8]) -> Key {
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        (shared..shared + 8).fold(0u64, |n, at| (n << 8) | u64::from(key.get(at).copied().unwrap_or(0)))
    };
    let (from, to) = (number(low), number(high));
    let key = [&high[..shared], &(from + (to - from).div_ceil(2)).to_be_bytes()].concat();
    key.min(high.to_vec())
}

fn block_bytes(block: &Block) -> usize {
    block.iter().map(|(key, value)| key.len() + value.len() + ROW_BYTES).sum()
}

/// Samples a table. `memory` holds the rows meanwhile.
pub fn sample<'a>(
    store: &'a Arc<dyn KvStore>,
    table: &'a Arc<TableDescriptor>,
    effort: Effort,
    mut memory: Account,
) -> BoxFuture<'a, Result<TableStatistics, Error>> {
    Box::pin(async move {
        let options =
            TxnOptions { isolation: Isolation::ReadCommitted, read_only: true, ..TxnOptions::default() };
        let mut txn = store.begin(options);
        let bytes_max = KEPT_BYTES_MAX.min(memory.budget().share() / KEPT_PART);
        let mut coin = Coin(0x9e37_79b9_7f4a_7c15);
        let mut ranges = vec![index_range(table.table_id, 0)];
        let (mut blocks, mut bytes): (Vec<Block>, usize) = (Vec::new(), 0);
        // Each row that is read stands for `weight` rows. Of the blocks that are read, one in 2^`skips` is kept.
        let (mut rows, mut weight, mut skips) = (0.0, 1.0, 0);
        for _ in 0..ROUNDS_MAX {
            for range in std::mem::take(&mut ranges) {
                let head = ScanOptions { reverse: false, rows_max: effort.block_rows };
                let page = txn.scan(&range, head).await.map_err(kv_error)?;
                rows += weight * page.rows.len() as f64;
                if !page.rows.is_empty() && (0..skips).all(|_| coin.toss()) {
                    let block: Block =
                        page.rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
                    bytes += block_bytes(&block);
                    blocks.push(block);
                    while bytes > bytes_max {
                        coin.halve(&mut blocks);
                        (bytes, skips) = (blocks.iter().map(block_bytes).sum(), skips + 1);
                    }
                    memory.set(bytes)?;
                }
                let Some(rest) = page.rest else { continue };
                let tail =
                    txn.scan(&rest, ScanOptions { reverse: true, rows_max: 1 }).await.map_err(kv_error)?;
                match tail.rows.first() {
                    Some((last, _)) if rest.start[..] < last[..] => {
                        let cut = middle(&rest.start, last);
                        ranges.push(KeyRange { start: rest.start, end: cut.clone() });
                        ranges.push(KeyRange { start: cut, end: rest.end });
                    }
                    Some(_) => ranges.push(rest),
                    None => ranges.extend(tail.rest),
                }
                tokio::task::yield_now().await;
            }
            if ranges.len() > effort.ranges_max {
                blocks.sort_by(|a, b| a[0].0.cmp(&b[0].0));
                coin.halve(&mut blocks);
                coin.halve(&mut ranges);
                (bytes, weight) = (blocks.iter().map(block_bytes).sum(), 2.0 * weight);
            }
        }
        drop(txn);
        blocks.sort_by(|a, b| a[0].0.cmp(&b[0].0));
        let mut columns = BTreeMap::new();
        for (at, column) in table.columns.iter().enumerate().filter(|_| !blocks.is_empty()) {
            let reader = TableReader::new(table, 0, false, &[at])?;
            let (mut values, mut row) = (Vec::<(Datum, usize)>::new(), [Datum::Null]);
            for (number, block) in blocks.iter().enumerate() {
                for (key, value) in block {
                    reader.decode_into(key, value, &mut row)?;
                    // A run of equal values that crosses into the next block is still seen once.
                    let run = values.last().filter(|(last, of)| of + 1 >= number && *last == row[0]);
                    let number = run.map_or(number, |(_, of)| *of);
                    values.push((std::mem::take(&mut row[0]), number));
                }
            }
            let is_long = values.len() > effort.block_rows;
            columns.insert(column.id, Arc::new(ColumnStatistics::of(column.ty, values, rows)));
            if is_long {
                tokio::task::yield_now().await;
            }
        }
        Ok(TableStatistics { rows, columns })
    })
}

#[cfg(test)]
mod tests {
    use super::middle;

    #[test]
    fn the_middle_parts_two_keys() {
        let keys: [&[u8]; 7] = [&[1], &[1, 0], &[1, 0, 0, 7], &[1, 255, 255], &[2], &[2; 12], &[255; 9]];
        for (i, low) in keys.iter().enumerate() {
            for high in &keys[i + 1..] {
                let cut = middle(low, high);
                assert!(*low < &cut[..] && &cut[..] <= *high, "{low:?} {cut:?} {high:?}");
            }
        }
    }
}
