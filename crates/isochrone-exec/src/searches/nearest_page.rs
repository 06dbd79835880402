//! Chooses one page among the candidates of a vector search, so that no two pages share a row (VX7).
//!
//! A later page has more candidates, and some of them are nearer than rows of earlier pages. So a row's place
//! among the candidates decides the first rank that it may take. In sorted order, each row then takes the
//! first free rank from there on.

use std::collections::BTreeSet;

use isochrone_plan::batch::Batch;
use isochrone_plan::physical::nearest::candidates;
use isochrone_types::{Datum, compare};

/// The memory for one free rank.
pub(crate) const RANK_BYTES: usize = 24;

/// See the module. Ranks count from 0.
pub(crate) struct Ranking {
    /// The slot of the distance, if further keys decide among a run of rows that are equally far away.
    ties: Option<usize>,
    last_distance: Datum,
    seen: i64,
    /// The first rank that the last row may take.
    earliest: i64,
}

impl Ranking {
    pub fn new(ties: Option<usize>) -> Ranking {
        Ranking { ties, last_distance: Datum::Null, seen: 0, earliest: 0 }
    }

    /// Takes candidates in the order of the index, and adds a column with the first rank that each may take.
    pub fn number(&mut self, batch: &mut Batch) {
        let mut ranks = Vec::with_capacity(batch.len());
        for row in 0..batch.len() {
            let is_tied = self.ties.is_some_and(|slot| {
                let last = std::mem::replace(&mut self.last_distance, batch.get(slot, row).clone());
                match (&last, &self.last_distance) {
                    (Datum::Null, other) | (other, Datum::Null) => other.is_null(),
                    (a, b) => compare(a, b).is_eq(),
                }
            });
            while !is_tied && candidates(self.earliest + 1) <= self.seen {
                self.earliest += 1;
            }
            self.seen += 1;
            ranks.push(Datum::Int8(self.earliest));
        }
        batch.push_column(ranks);
    }

    /// How many of the first `wanted` ranks will be taken.
    pub fn ranks(&self, wanted: usize) -> usize {
        wanted.min(self.seen as usize)
    }
}

/// The ranks up to the end of the page that no row has taken yet.
pub(crate) struct FreeRanks(BTreeSet<u64>);

impl FreeRanks {
    pub fn new(count: usize) -> FreeRanks {
        FreeRanks((0..count as u64).collect())
    }

    /// Takes numbered candidates in sorted order, and adds a column: 0 before the page, 1 on it and 2 after it.
    pub fn assign(&mut self, batch: &mut Batch, offset: u64) {
        let mut places = Vec::with_capacity(batch.len());
        for row in 0..batch.len() {
            let rank = self.0.range(batch.number(row) as u64..).next().copied();
            let rank = rank.and_then(|rank| self.0.take(&rank));
            places.push(Datum::Int8(rank.map_or(2, |rank| i64::from(rank >= offset))));
        }
        batch.push_column(places);
    }
}
