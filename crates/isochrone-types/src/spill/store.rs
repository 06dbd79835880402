//! A list of rows that is appended to, and read in any order and any number of times.
//!
//!     released | blocks in memory or in a temporary file | the tail, which takes new rows
//!
//! It keeps a sixteenth of a statement's share of memory. Further blocks go to the file, and the last few that were read
//! are cached.
//!
//! Failure: 53100 when the disk or the node's space for temporary files is full, 58030 for other errors of the file.
//! Without such a space, 53200 for rows that do not fit.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_kv::{Extent, TempFile, TempSpace};

use super::block::{BLOCK_BYTES, Header};
use crate::store_error::kv_error;
use crate::{Datum, Error, Result};

const SHARE_DIVISOR: usize = 16;
/// Enough for the positions at which a few window functions read.
const CACHED_BLOCKS_MAX: usize = 8;

enum Values {
    Memory(Vec<Datum>),
    File(Arc<TempFile>, Extent, Header),
}

struct Block {
    /// The number of the row behind its last.
    end: usize,
    rows: usize,
    values: Values,
    charged: usize,
}

/// See the module.
pub struct RowStore {
    /// Values of each row. The first row decides.
    width: usize,
    len: usize,
    blocks: VecDeque<Block>,
    tail: Vec<Datum>,
    /// The number of its first row.
    tail_start: usize,
    tail_bytes: usize,
    /// By [`Block::end`], the newest last. The charge for a file covers them.
    cache: Mutex<Vec<(usize, Arc<Vec<Datum>>)>>,
    memory: Account,
    space: Option<Arc<TempSpace>>,
    file: Option<Arc<TempFile>>,
    /// Bytes that were written since [`RowStore::take_spilled`].
    spilled: u64,
}

impl RowStore {
    /// No rows. The account is its own.
    pub fn new(memory: Account, space: Option<&Arc<TempSpace>>) -> RowStore {
        let (width, len, blocks, tail, tail_start, tail_bytes, cache, file, spilled) = Default::default();
        RowStore {
            width,
            len,
            blocks,
            tail,
            tail_start,
            tail_bytes,
            cache,
            memory,
            space: space.cloned(),
            file,
            spilled,
        }
    }

    /// How many rows it has got, the released ones included.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Has it got none?
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Values of each row.
    pub fn width(&self) -> usize {
        self.width
    }

    /// The bytes that it has written to its file since the last call.
    pub fn take_spilled(&mut self) -> u64 {
        std::mem::take(&mut self.spilled)
    }

    /// Appends a row. After an error the store is of no use.
    #[inline]
    pub fn push(&mut self, row: impl IntoIterator<Item = Datum>) -> Result<()> {
        if self.tail_bytes >= BLOCK_BYTES {
            self.seal()?;
        }
        let before = self.tail.len();
        self.tail.extend(row);
        if self.len == 0 {
            self.width = self.tail.len();
        }
        debug_assert_eq!(self.tail.len() - before, self.width, "the rows of a store have one width");
        let bytes = self.tail[before..].iter().map(Datum::memory_bytes).sum();
        (self.len, self.tail_bytes) = (self.len + 1, self.tail_bytes + bytes);
        Ok(self.memory.grow(bytes)?)
    }

    /// Makes a block of the tail.
    fn seal(&mut self) -> Result<()> {
        let (mut values, mut charged) =
            (std::mem::take(&mut self.tail), std::mem::take(&mut self.tail_bytes));
        let budget = self.memory.budget();
        let is_full =
            self.memory.held() > budget.share() / SHARE_DIVISOR || budget.used() > budget.limit() / 4 * 3;
        let values = match self.space.as_ref().filter(|_| is_full) {
            None => {
                values.shrink_to_fit();
                Values::Memory(values)
            }
            Some(space) => {
                let file = match &self.file {
                    Some(file) => file.clone(),
                    None => {
                        self.memory.grow(CACHED_BLOCKS_MAX * BLOCK_BYTES)?;
                        self.file.insert(space.create().map_err(kv_error)?).clone()
                    }
                };
                let (mut header, mut bytes) = (Header::default(), Vec::with_capacity(charged));
                values.iter().for_each(|value| header.encode(value, &mut bytes));
                self.spilled += bytes.len() as u64;
                self.memory
                    .shrink(std::mem::replace(&mut charged, size_of::<Block>() + header.memory_bytes()));
                self.memory.grow(charged)?;
                Values::File(file.clone(), file.append(&bytes).map_err(kv_error)?, header)
            }
        };
        let rows = self.len - std::mem::replace(&mut self.tail_start, self.len);
        self.blocks.push_back(Block { end: self.len, rows, values, charged });
        Ok(())
    }

    /// Calls `f` with the values of the rows from this one to the end of its block, and with their count.
    #[inline]
    pub fn with_rows<T>(&self, row: usize, f: impl FnOnce(&[Datum], usize) -> T) -> Result<T> {
        if (self.tail_start..self.len).contains(&row) {
            return Ok(f(&self.tail[(row - self.tail_start) * self.width..], self.len - row));
        }
        let block = self.blocks.get(self.blocks.partition_point(|block| block.end <= row));
        let block = block.filter(|block| block.end - row <= block.rows);
        let block = block.ok_or_else(|| Error::internal("a row is read that is not kept"))?;
        let (left, loaded) = (block.end - row, self.load(block)?);
        let values = match (&block.values, &loaded) {
            (Values::Memory(values), _) => values,
            (_, loaded) => loaded.as_ref().map_or(&[][..], |values| values),
        };
        Ok(f(&values[(block.rows - left) * self.width..], left))
    }

    /// The values of a block in the file.
    fn load(&self, block: &Block) -> Result<Option<Arc<Vec<Datum>>>> {
        let Values::File(file, extent, header) = &block.values else { return Ok(None) };
        let mut cache = lock(&self.cache);
        let values = match cache.iter().rposition(|(end, _)| *end == block.end) {
            Some(at) => cache.remove(at).1,
            None => {
                let bytes = file.read(*extent).map_err(kv_error)?;
                let mut input = &bytes[..];
                Arc::new(
                    (0..block.rows * self.width).map(|_| header.decode(&mut input)).collect::<Result<_>>()?,
                )
            }
        };
        // Blocks of very large rows are not covered by the charge.
        let kept = if extent.bytes as usize > 2 * BLOCK_BYTES { 1 } else { CACHED_BLOCKS_MAX - 1 };
        let surplus = cache.len().saturating_sub(kept);
        cache.drain(..surplus);
        cache.push((block.end, values.clone()));
        Ok(Some(values))
    }

    /// Calls `f` with a row.
    #[inline]
    pub fn with_row<T>(&self, row: usize, f: impl FnOnce(&[Datum]) -> T) -> Result<T> {
        self.with_rows(row, |values, _| f(&values[..self.width]))
    }

    /// A copy of a row.
    pub fn row(&self, row: usize) -> Result<Vec<Datum>> {
        self.with_row(row, <[Datum]>::to_vec)
    }

    /// Takes its last row, if it has any, and releases all.
    pub fn pop_last(&mut self) -> Option<Vec<Datum>> {
        let last = (self.len > self.tail_start).then(|| {
            self.tail.drain(..self.tail.len() - self.width);
            std::mem::take(&mut self.tail)
        });
        self.release_before(self.len);
        last
    }

    /// The rows before this one will not be read again.
    pub fn release_before(&mut self, row: usize) {
        while let Some(block) = self.blocks.pop_front_if(|block| block.end <= row) {
            self.memory.shrink(block.charged);
        }
        if row >= self.len {
            self.tail.clear();
            (self.tail_start, self.tail_bytes, self.file, self.cache) = (self.len, 0, None, Mutex::default());
            self.memory.shrink(usize::MAX);
        }
    }

    /// Counts a row of this width that is released at once, with all before it.
    pub fn skip(&mut self, width: usize) {
        (self.width, self.len) = (width, self.len + 1);
        self.release_before(self.len);
    }

    /// Begins again without rows.
    pub fn clear(&mut self) {
        self.release_before(self.len);
        (self.len, self.tail_start) = (0, 0);
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::memory::Budget;
    use isochrone_env::fake::MemDisk;

    use super::*;
    use crate::containers::record;
    use crate::{Settings, Type};

    fn row(n: usize) -> Vec<Datum> {
        let fields = [("name".into(), Type::Text)].into();
        let value =
            record::construct(fields, vec![Datum::text("x".repeat(n % 900))], &Settings::default()).unwrap();
        let rare =
            if n.is_multiple_of(99) { Datum::array(Type::Record, vec![value.clone()]) } else { Datum::Null };
        vec![Datum::Int8(n as i64), value, rare]
    }

    #[test]
    fn rows_beyond_its_memory_come_back_as_they_were() {
        let (budget, space) =
            (Budget::new(4 << 20, 2 << 20), TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), 1 << 30));
        let mut store = RowStore::new(budget.account(), Some(&space));
        (0..20_000).for_each(|n| store.push(row(n)).unwrap());
        assert!(store.take_spilled() > 8 << 20);
        for n in (0..20_000).step_by(7).chain((0..20_000).rev().step_by(501)) {
            assert_eq!(format!("{:?}", store.row(n).unwrap()), format!("{:?}", row(n)));
        }
        store.release_before(10_000);
        assert!(store.row(0).is_err() && store.row(10_000).is_ok() && store.row(20_000).is_err());
        store.clear();
        assert_eq!(space.bytes(), 0);
    }

    #[test]
    fn without_a_temporary_space_it_runs_out_of_memory() {
        let mut store = RowStore::new(Budget::new(4 << 20, 2 << 20).account(), None);
        assert_eq!((0..20_000).try_for_each(|n| store.push(row(n))).unwrap_err().sqlstate.code(), "53200");
    }
}
