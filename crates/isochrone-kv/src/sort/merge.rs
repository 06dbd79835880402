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

/// In place of a cursor that has ended. It loses every match.
const ENDED: u32 = u32::MAX;

/// The rows of several cursors in one order. Equal rows come in the order of their cursors.
///
/// It is a tree of losers: a row costs one comparison for each level.
pub struct Merge<C> {
    cursors: Vec<C>,
    /// The cursor that is at the next row.
    winner: u32,
    /// The loser of each match. Node `n` has the parent `n / 2`, and the cursors are the leaves behind these.
    losers: Vec<u32>,
    /// How many rows in a row the winner has given.
    streak: u32,
    /// The second best cursor, during a long streak. Input that is already sorted costs one comparison a row.
    runner_up: Option<u32>,
}

impl<C: Cursor> Merge<C> {
    /// A streak of this length makes it worthwhile to find the runner-up.
    const STREAK_MIN: u32 = 4;

    /// Reads the first row of each cursor.
    pub fn new(mut cursors: Vec<C>) -> Result<Merge<C>, C::Error> {
        let losers = vec![ENDED; cursors.len()];
        let mut winners = losers.clone();
        for (cursor, at) in cursors.iter_mut().zip(0..) {
            winners.push(if cursor.advance()? { at } else { ENDED });
        }
        let mut merge = Merge { cursors, winner: ENDED, losers, streak: 0, runner_up: None };
        for node in (1..merge.losers.len()).rev() {
            let (a, b) = (winners[2 * node], winners[2 * node + 1]);
            (winners[node], merge.losers[node]) = if merge.beats(a, b) { (a, b) } else { (b, a) };
        }
        merge.winner = winners.get(1).copied().unwrap_or(ENDED);
        Ok(merge)
    }

    /// The cursor that is at the next row.
    pub fn peek(&self) -> Option<&C> {
        self.cursors.get(self.winner as usize)
    }

    /// Lets `take` move the next row out of its cursor, and advances that cursor. An error ends the merge.
    pub fn pop<T>(&mut self, take: impl FnOnce(&mut C) -> T) -> Result<Option<T>, C::Error> {
        let at = std::mem::replace(&mut self.winner, ENDED);
        let Some(cursor) = self.cursors.get_mut(at as usize) else { return Ok(None) };
        let row = take(cursor);
        self.winner = if cursor.advance()? { at } else { ENDED };
        if !self.runner_up.is_some_and(|second| self.beats(self.winner, second)) {
            self.replay(at);
        }
        Ok(Some(row))
    }

    /// Plays the matches from a cursor's leaf to the root again.
    fn replay(&mut self, at: u32) {
        let leaf = self.cursors.len() + at as usize;
        let path = || (1..leaf.ilog2() + 1).map(|level| leaf >> level);
        for node in path() {
            if self.beats(self.losers[node], self.winner) {
                std::mem::swap(&mut self.losers[node], &mut self.winner);
            }
        }
        self.streak = if self.winner == at { self.streak + 1 } else { 0 };
        self.runner_up = (self.streak >= Self::STREAK_MIN).then(|| {
            path().map(|node| self.losers[node]).fold(ENDED, |a, b| if self.beats(a, b) { a } else { b })
        });
    }

    fn beats(&self, a: u32, b: u32) -> bool {
        match (self.cursors.get(a as usize), self.cursors.get(b as usize)) {
            (Some(first), Some(second)) => first.compare(second).then(a.cmp(&b)).is_lt(),
            _ => a < b,
        }
    }
}
