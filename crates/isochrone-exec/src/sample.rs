//! A sample of a table's rows, and an estimate of their number, from a bounded number of short scans.
//!
//! The store cannot seek to the n-th row, so the key space is searched. Each round reads a block of rows at the start of every
//! open range, and cuts the rest in two between its first and last key. When too many ranges are open, one of each pair is
//! dropped and the other counts twice. This is Knuth's estimate of the size of a tree. It is exact while nothing is dropped.
//!
//! The choices come from a generator with a fixed seed, so the same rows give the same sample. The table's
//! first and last rows are always part of it, so that the histogram of an ascending column spans all its
//! values.
//!
//! Failure: those of a scan; 53200 without room for the sample.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::index_range;
use isochrone_catalog::statistics::{
    ColumnStatistics, TableStatistics, expression_indexes, last_expression_index,
};
use isochrone_catalog::{Names, SessionView};
use isochrone_kv::{BoxFuture, Isolation, KvTxn, Page, ScanOptions, TxnOptions};
use isochrone_plan::bind::formula::{Formula, Yields, fixed_settings};
use isochrone_plan::table::TableReader;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Interrupt, Settings, Type};

/// Rounds of the search. Ranges that are still open then are not counted.
pub(crate) const ROUNDS_MAX: usize = 48;
/// Bytes of the rows that are kept, and their part of a statement's memory. Past either, half of them go.
const KEPT_BYTES_MAX: usize = 16 << 20;
const KEPT_PART: usize = 8;
/// What a kept row takes beside its key and value, also while one of its columns is summed up.
const ROW_BYTES: usize = 128;
/// Other tasks get the thread, and deadlines are noticed, after so many rows. An expression can be costly.
const COLUMN_ROWS_PER_YIELD: usize = 4_096;
const EXPRESSION_ROWS_PER_YIELD: usize = 4;

/// How much is read.
#[derive(Clone, Copy, PartialEq, Eq)]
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
pub(crate) struct Coin(u64);

impl Coin {
    pub(crate) fn new() -> Coin {
        Coin(0x9e37_79b9_7f4a_7c15)
    }

    fn toss(&mut self) -> bool {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> 63 == 1
    }

    /// Keeps one of each two neighbours.
    pub(crate) fn halve<T>(&mut self, items: &mut Vec<T>) {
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

/// Reads the last row of a range. Returns it, and the range in two halves if it has room for several rows.
pub(crate) async fn divide(txn: &mut dyn KvTxn, range: KeyRange) -> Result<(Page, Vec<KeyRange>), Error> {
    let tail = txn.peek_scan(&range, ScanOptions { reverse: true, rows_max: 1 }).await.map_err(kv_error)?;
    let halves = match tail.rows.first() {
        Some((last, _)) if range.start[..] < last[..] => {
            let cut = middle(&range.start, last);
            vec![KeyRange { start: range.start, end: cut.clone() }, KeyRange { start: cut, end: range.end }]
        }
        Some(_) => vec![range],
        None => Vec::from_iter(tail.rest.clone()),
    };
    Ok((tail, halves))
}

fn block_bytes(block: &Block) -> usize {
    block.iter().map(|(key, value)| key.len() + value.len() + ROW_BYTES).sum()
}

/// The first and the last of the rows that were read.
#[derive(Default)]
struct Ends([Option<(Key, Vec<u8>)>; 2]);

impl Ends {
    fn note(&mut self, page: &Page) {
        let [first, last] = &mut self.0;
        for (key, value) in page.rows.iter().take(1).chain(page.rows.iter().last()) {
            if first.as_ref().is_none_or(|row| key[..] < row.0[..]) {
                *first = Some((key.to_vec(), value.to_vec()));
            }
            if last.as_ref().is_none_or(|row| key[..] > row.0[..]) {
                *last = Some((key.to_vec(), value.to_vec()));
            }
        }
    }
}

/// The blocks of a sample in key order, and the estimated number of all rows.
async fn search(
    txn: &mut dyn KvTxn,
    table: &TableDescriptor,
    effort: Effort,
    memory: &mut Account,
) -> Result<(Vec<Block>, f64), Error> {
    let bytes_max = KEPT_BYTES_MAX.min(memory.budget().share() / KEPT_PART);
    let mut coin = Coin::new();
    let mut ranges = vec![index_range(table.table_id, 0)];
    let (mut blocks, mut bytes): (Vec<Block>, usize) = (Vec::new(), 0);
    // Each row that is read stands for `weight` rows. Of the blocks that are read, one in 2^`skips` is kept.
    let (mut rows, mut weight, mut skips) = (0.0, 1.0, 0);
    let mut ends = Ends::default();
    for _ in 0..ROUNDS_MAX {
        for range in std::mem::take(&mut ranges) {
            let head = ScanOptions { reverse: false, rows_max: effort.block_rows };
            let page = txn.peek_scan(&range, head).await.map_err(kv_error)?;
            ends.note(&page);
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
            let (tail, halves) = divide(txn, rest).await?;
            ends.note(&tail);
            ranges.extend(halves);
            tokio::task::yield_now().await;
        }
        if ranges.len() > effort.ranges_max {
            blocks.sort_by(|a, b| a[0].0.cmp(&b[0].0));
            coin.halve(&mut blocks);
            coin.halve(&mut ranges);
            (bytes, weight) = (blocks.iter().map(block_bytes).sum(), 2.0 * weight);
        }
    }
    for end in ends.0.into_iter().flatten() {
        if !blocks.iter().flatten().any(|(key, _)| *key == end.0) {
            blocks.push(vec![end]);
        }
    }
    blocks.sort_by(|a, b| a[0].0.cmp(&b[0].0));
    Ok((blocks, rows))
}

/// The distribution of a value that is computed from the key and value of each row.
/// It yields after every so many rows.
async fn distribution(
    (ty, rows_per_yield): (Type, usize),
    blocks: &[Block],
    rows: f64,
    mut compute: impl FnMut(&[u8], &[u8]) -> Result<Datum, Error>,
) -> Result<Arc<ColumnStatistics>, Error> {
    let mut values = Vec::<(Datum, usize)>::new();
    for (number, block) in blocks.iter().enumerate() {
        for (key, value) in block {
            let value = compute(key, value)?;
            // A run of equal values that crosses into the next block is still seen once.
            let run = values.last().filter(|(last, of)| of + 1 >= number && *last == value);
            values.push((value, run.map_or(number, |(_, of)| *of)));
            if values.len().is_multiple_of(rows_per_yield) {
                tokio::task::yield_now().await;
            }
        }
    }
    Ok(Arc::new(ColumnStatistics::of(ty, values, rows)))
}

/// Takes samples of a table.
pub struct Sampler<'a> {
    /// The catalog that has the table.
    pub names: &'a Names,
    /// The table.
    pub table: &'a Arc<TableDescriptor>,
    /// What stops a routine in the expression of an index. Without it, such expressions are left out.
    pub interrupt: Option<Interrupt>,
}

impl Sampler<'_> {
    /// Samples the committed rows, in a read-only transaction of its own. `memory` holds the rows meanwhile.
    pub fn committed<'a>(
        &'a self,
        effort: Effort,
        memory: &'a mut Account,
    ) -> BoxFuture<'a, Result<TableStatistics, Error>> {
        Box::pin(async move {
            let options =
                TxnOptions { isolation: Isolation::ReadCommitted, read_only: true, ..TxnOptions::default() };
            self.seen_by(&mut *self.names.db.store().begin(options), effort, memory).await
        })
    }

    /// Samples the rows that a transaction sees, without adding to its read set.
    pub fn seen_by<'a>(
        &'a self,
        txn: &'a mut dyn KvTxn,
        effort: Effort,
        memory: &'a mut Account,
    ) -> BoxFuture<'a, Result<TableStatistics, Error>> {
        Box::pin(async move {
            let (table, taken) = (self.table, self.names.db.store().now());
            let (blocks, rows) = search(txn, table, effort, memory).await?;
            let (mut columns, mut expressions) = (BTreeMap::new(), BTreeMap::new());
            for (at, column) in
                table.columns.iter().enumerate().filter(|(_, c)| !blocks.is_empty() && !c.is_virtual())
            {
                let (reader, mut row) = (TableReader::new(table, 0, false, &[at])?, [Datum::Null]);
                let read = |key: &[u8], value: &[u8]| {
                    reader.decode_into(key, value, &mut row).map(|()| std::mem::take(&mut row[0]))
                };
                columns.insert(
                    column.id,
                    distribution((column.ty, COLUMN_ROWS_PER_YIELD), &blocks, rows, read).await?,
                );
            }
            for index in Vec::from_iter(expression_indexes(table).filter(|_| !blocks.is_empty())) {
                for key in 0..index.columns.len() {
                    if let Some((text, ty)) = index.expression(key)
                        && let Some(found) = self.expression(text, *ty, &blocks, rows).await
                    {
                        expressions.insert((index.id, key), found);
                    }
                }
            }
            self.interrupt.as_ref().map_or(Ok(()), Interrupt::check)?;
            let (last_index, analyzed) = (last_expression_index(table), effort == Effort::ANALYZE);
            Ok(TableStatistics { rows, columns, expressions, last_index, analyzed, taken })
        })
    }

    /// The distribution of an index's expression, or `None` after any error. As in PostgreSQL, it is computed
    /// as the table's owner, whoever has caused the sample.
    async fn expression(
        &self,
        text: &str,
        ty: Type,
        blocks: &[Block],
        rows: f64,
    ) -> Option<Arc<ColumnStatistics>> {
        let Sampler { names, table, .. } = *self;
        let catalog =
            SessionView::detached(&Names { role: names.snapshot.owner(table.oid), ..names.clone() });
        let formula = Formula::fixed(&catalog, table, text, Yields::Any(ty)).ok()?;
        if self.interrupt.is_none() && formula.may_call_routines() {
            return None;
        }
        let (interrupt, memory) = (self.interrupt.clone().unwrap_or_default(), names.db.env().memory.clone());
        let settings = Settings { interrupt, memory, ..fixed_settings(&catalog) };
        let (reads, mut memory) = (Vec::from_iter(formula.reads()), settings.memory.account());
        let reader = TableReader::new(table, 0, false, &reads).ok()?;
        let (mut read, mut row) = (vec![Datum::Null; reads.len()], vec![Datum::Null; table.columns.len()]);
        let compute = |key: &[u8], value: &[u8]| {
            reader.decode_into(key, value, &mut read)?;
            reads.iter().zip(&mut read).for_each(|(at, value)| row[*at] = std::mem::take(value));
            let value = formula.compute(&row, &settings)?;
            memory.grow(value.memory_bytes())?;
            Ok(value)
        };
        distribution((ty, EXPRESSION_ROWS_PER_YIELD), blocks, rows, compute).await.ok()
    }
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
