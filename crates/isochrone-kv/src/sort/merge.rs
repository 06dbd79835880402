//! A stable k-way merge.

use std::cmp::Ordering;

/// A position in a sorted input. It starts before the first row.
pub trait Cursor {
    /// Why a row could not be read.
    type Error;
    /// Moves to the next row. Returns false at the end, and is not called again after that.
    fn advance(&mut self) -> Result<bool, Self::Error>;
    /// Compares the current rows of two cursors.
    fn compare(&self, other: &Self) -> Ordering;
}

/// The rows of several cursors in one order. Equal rows come in the order of their cursors.
pub struct Merge<C> {
    cursors: Vec<C>,
    /// The cursors that have a row, sorted so that the next row is last. Binary insertion keeps comparisons
    /// few, which suits SQL rows. For short keys, whose comparison is cheap, a heap is faster.
    queue: Vec<u32>,
    /// The last row and the next come from one cursor. While that lasts, a row costs one comparison.
    in_streak: bool,
}

impl<C: Cursor> Merge<C> {
    /// Reads the first row of each cursor.
    pub fn new(cursors: Vec<C>) -> Result<Merge<C>, C::Error> {
        let mut merge = Merge { queue: Vec::with_capacity(cursors.len()), cursors, in_streak: false };
        (0..merge.cursors.len() as u32).try_for_each(|at| merge.advance(at))?;
        Ok(merge)
    }

    /// The cursor that is at the next row.
    pub fn peek(&self) -> Option<&C> {
        self.queue.last().map(|at| &self.cursors[*at as usize])
    }

    /// Lets `take` move the next row out of its cursor, and advances that cursor.
    pub fn pop<T>(&mut self, take: impl FnOnce(&mut C) -> T) -> Result<Option<T>, C::Error> {
        let Some(at) = self.queue.pop() else { return Ok(None) };
        let row = take(&mut self.cursors[at as usize]);
        self.advance(at)?;
        Ok(Some(row))
    }

    fn advance(&mut self, at: u32) -> Result<(), C::Error> {
        if !self.cursors[at as usize].advance()? {
            return Ok(());
        }
        let cursor = &self.cursors[at as usize];
        let is_later =
            |other: &u32| self.cursors[*other as usize].compare(cursor).then(other.cmp(&at)).is_gt();
        let place = if self.in_streak && self.queue.last().is_none_or(is_later) {
            self.queue.len()
        } else {
            self.queue.partition_point(is_later)
        };
        self.in_streak = place == self.queue.len();
        self.queue.insert(place, at);
        Ok(())
    }
}
