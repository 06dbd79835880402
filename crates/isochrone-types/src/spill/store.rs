//! A list of rows that is appended to, and read in any order and any number of times.
//!
//!     released | blocks in memory or in a temporary file | the tail, which takes new rows
//!
//! It keeps a sixteenth of a statement's share of memory. Further blocks go to the file, and the last few that were read
//! are cached. A file whose first half is released takes no more blocks, so it goes with its last row.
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
use crate::{Array, Datum, Error, Result, Type};

const SHARE_DIVISOR: usize = 16;
/// Enough for the positions at which a few window functions read.
const CACHED_BLOCKS_MAX: usize = 8;
/// Fewer released bytes are not worth another file.
const RELEASED_BYTES_MIN: u64 = 1 << 20;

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
    /// By [`Block::end`], the newest last. They are charged once, when the first block spills.
    cache: Mutex<Vec<(usize, Arc<Vec<Datum>>)>>,
    memory: Account,
    space: Option<Arc<TempSpace>>,
    has_spilled: bool,
    /// The one that takes new blocks, and its length.
    file: Option<(Arc<TempFile>, u64)>,
    /// Bytes that were written since [`RowStore::take_spilled`].
    spilled: u64,
}

impl std::fmt::Debug for RowStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} rows", self.len)
    }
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
            has_spilled: false,
            file,
            spilled,
        }
    }

    /// The bytes that it is charged for.
    pub fn memory_bytes(&self) -> usize {
        self.memory.held()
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

    /// Appends a row. After an error it has the rows of before.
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
        self.memory.grow(bytes).inspect_err(|_| self.tail.truncate(before))?;
        (self.len, self.tail_bytes) = (self.len + 1, self.tail_bytes + bytes);
        Ok(())
    }

    /// Makes a block of the tail, which has rows. After an error the tail is as it was.
    pub fn seal(&mut self) -> Result<()> {
        let budget = self.memory.budget();
        let is_full =
            self.memory.held() > budget.share() / SHARE_DIVISOR || budget.used() > budget.limit() / 4 * 3;
        let (values, charged) = match self.space.clone().filter(|_| is_full) {
            None => {
                let next = Vec::with_capacity(self.tail.len());
                self.tail.shrink_to_fit();
                (Values::Memory(std::mem::replace(&mut self.tail, next)), self.tail_bytes)
            }
            Some(space) => {
                let tail = std::mem::take(&mut self.tail);
                let written = self.write(&tail, self.tail_bytes, &space);
                self.tail = tail;
                written.inspect(|_| self.tail.clear())?
            }
        };
        let rows = self.len - std::mem::replace(&mut self.tail_start, self.len);
        self.blocks.push_back(Block { end: self.len, rows, values, charged });
        self.tail_bytes = 0;
        Ok(())
    }

    /// Writes values for which so many bytes are `held`. Gives their block, and the bytes that stay charged for it.
    fn write(&mut self, values: &[Datum], held: usize, space: &Arc<TempSpace>) -> Result<(Values, usize)> {
        if !self.has_spilled {
            self.memory.grow(CACHED_BLOCKS_MAX * BLOCK_BYTES)?;
            self.has_spilled = true;
        }
        let file = match &self.file {
            Some((file, _)) => file.clone(),
            None => space.create().map_err(kv_error)?,
        };
        let (mut header, mut bytes) = (Header::default(), Vec::with_capacity(held));
        values.iter().for_each(|value| header.encode(value, &mut bytes));
        let extent = file.append(&bytes).map_err(kv_error)?;
        let charged = size_of::<Block>() + header.memory_bytes();
        self.memory.set(self.memory.held() - held + charged)?;
        self.spilled += bytes.len() as u64;
        self.file = Some((file.clone(), extent.offset + u64::from(extent.bytes)));
        Ok((Values::File(file, extent, header), charged))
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

    /// Takes a row that will not be read again, and releases all before it.
    pub fn take_row(&mut self, row: usize) -> Result<Vec<Datum>> {
        self.release_before(row);
        let values = match self.blocks.front_mut() {
            None if (self.tail_start..self.len).contains(&row) => {
                &mut self.tail[(row - self.tail_start) * self.width..]
            }
            Some(Block { end, rows, values: Values::Memory(values), .. }) if *end - row <= *rows => {
                &mut values[(*rows - (*end - row)) * self.width..]
            }
            _ => return self.row(row),
        };
        Ok(values[..self.width].iter_mut().map(std::mem::take).collect())
    }

    /// Its rows, which have one value each and were not released, as the elements of an array. That is a spilled
    /// one ([`Array::is_spilled`]) unless all are in memory. Then no block stays there: a sort may keep many such arrays.
    pub fn into_array(mut self, element: Type) -> Result<Datum> {
        if let Some(space) = self.space.clone().filter(|_| self.has_spilled) {
            let mut blocks = std::mem::take(&mut self.blocks);
            for block in &mut blocks {
                if let Values::Memory(values) = &block.values {
                    (block.values, block.charged) = self.write(values, block.charged, &space)?;
                }
            }
            self.blocks = blocks;
            return Ok(Datum::Array(Arc::new(Array::spilled(element, self))));
        }
        let mut items = Vec::with_capacity(self.len);
        for block in self.blocks {
            if let Values::Memory(values) = block.values {
                items.extend(values.into_iter().take(block.rows));
            }
        }
        items.extend(self.tail);
        Ok(Datum::array(element, items))
    }

    /// Drops the rows from this one on, which is not released. They keep their space in the file.
    pub fn truncate(&mut self, len: usize) {
        if len == 0 {
            return self.clear();
        } else if len >= self.len {
            return;
        }
        let cut = self.tail.drain(len.saturating_sub(self.tail_start) * self.width..);
        let bytes = cut.map(|value| value.memory_bytes()).sum::<usize>();
        self.memory.shrink(bytes);
        (self.len, self.tail_bytes) = (len, self.tail_bytes - bytes);
        if len < self.tail_start {
            while let Some(block) = self.blocks.pop_back_if(|block| block.end - block.rows >= len) {
                self.memory.shrink(block.charged);
            }
            if let Some(last) = self.blocks.back_mut() {
                (last.rows, last.end) = (last.rows - (last.end - len), len);
            }
            (self.tail_start, self.cache) = (len, Mutex::default());
        }
    }

    /// Takes the row of the last [`RowStore::push`], if there is any, and releases all.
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
            if let Values::File(own, extent, _) = &block.values {
                let is_half_gone = |length: u64| extent.offset >= RELEASED_BYTES_MIN.max(length / 2);
                self.file.take_if(|(file, length)| Arc::ptr_eq(file, own) && is_half_gone(*length));
            }
        }
        if row >= self.len {
            self.tail.clear();
            (self.tail_start, self.tail_bytes, self.file, self.cache) = (self.len, 0, None, Mutex::default());
            self.has_spilled = false;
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
    use crate::Settings;
    use crate::containers::record;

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

    fn spilling(disk_bytes: u64) -> (RowStore, Arc<TempSpace>) {
        let space = TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), disk_bytes);
        (RowStore::new(Budget::new(4 << 20, 2 << 20).account(), Some(&space)), space)
    }

    #[test]
    fn a_queue_gives_back_the_space_of_the_rows_that_it_has_passed() {
        let (mut store, _) = spilling(5 << 20);
        for n in 0..60_000 {
            store.push(row(n)).unwrap();
            if let Some(first) = n.checked_sub(2_000) {
                assert_eq!(store.take_row(first).unwrap(), row(first));
            }
        }
        assert!(store.take_spilled() > 20 << 20);
    }

    #[test]
    fn it_keeps_its_rows_when_the_disk_is_full_and_when_it_is_cut() {
        let (mut store, _) = spilling(2 << 20);
        let full = (0..).find(|n| store.push(row(*n)).is_err()).unwrap();
        assert_eq!(store.len(), full);
        for len in [full - 1, full / 2, 1] {
            store.truncate(len);
            store.push(row(7)).unwrap();
            assert!((0..len).all(|n| store.row(n).unwrap() == row(n)));
            assert_eq!((store.len(), store.row(len).unwrap()), (len + 1, row(7)));
        }
    }

    #[test]
    fn an_array_has_all_rows_whether_they_have_spilled_or_not() {
        for (count, is_spilled) in [(0, false), (4_000, false), (90_000, true)] {
            let (mut store, _) = spilling(u64::MAX);
            (0..count).for_each(|n| store.push([Datum::Int4(n)]).unwrap());
            let Datum::Array(array) = store.into_array(Type::Int4).unwrap() else { panic!("no array") };
            assert_eq!((array.is_spilled(), array.count()), (is_spilled, count as usize));
            assert!((0..count).all(|n| array.nth(n as usize).unwrap() == Datum::Int4(n)));
        }
    }

    #[test]
    fn without_a_temporary_space_it_runs_out_of_memory() {
        let mut store = RowStore::new(Budget::new(4 << 20, 2 << 20).account(), None);
        assert_eq!((0..20_000).try_for_each(|n| store.push(row(n))).unwrap_err().sqlstate.code(), "53200");
    }
}
