//! `ts_stat`: how often each lexeme occurs in many vectors.

use std::collections::BTreeMap;

use super::Vector;
use super::vector::weight_of;
use crate::containers::array::Items;
use crate::containers::record::{Fields, construct};
use crate::work::Room;
use crate::{Datum, Result, Settings, Type};

/// The columns of the result.
pub const COLUMNS: [(&str, Type); 3] = [("word", Type::Text), ("ndoc", Type::Int4), ("nentry", Type::Int4)];

/// The counts so far.
pub struct Statistics<'a> {
    weights: u8,
    /// Documents and occurrences.
    counts: BTreeMap<Vec<u8>, (i32, i32)>,
    room: Room<'a>,
}

impl<'a> Statistics<'a> {
    /// Counts the occurrences that have one of these letters as their weight; all, if there is none.
    pub fn new(letters: &str, settings: &'a Settings) -> Statistics<'a> {
        let weights = letters.chars().filter_map(weight_of).fold(0, |set, weight| set | 1 << weight);
        Statistics { weights, counts: BTreeMap::new(), room: Room::new(settings) }
    }

    /// Counts one document.
    pub fn add(&mut self, vector: &Datum) -> Result<()> {
        for entry in Vector::of(vector).entries() {
            let accepted = entry.positions().filter(|p| p.has_weight_in(self.weights)).count() as i32;
            match (accepted.max((self.weights == 0).into()), self.counts.get_mut(entry.lexeme)) {
                (0, _) => {}
                (n, Some(counts)) => *counts = (counts.0.saturating_add(1), counts.1.saturating_add(n)),
                (n, None) => {
                    self.room.grow(entry.lexeme.len() + 3 * size_of::<Vec<u8>>())?;
                    self.counts.insert(entry.lexeme.to_vec(), (1, n));
                }
            }
        }
        self.room.grow(0)
    }

    /// An array of records with the [`COLUMNS`], by descending word as in PostgreSQL.
    pub fn finish(self) -> Result<Datum> {
        let fields: Fields = COLUMNS.into_iter().map(|(name, ty)| (name.into(), ty)).collect();
        let settings = self.room.settings;
        let rows = self.counts.into_iter().rev().map(|(word, (documents, occurrences))| {
            let word = Datum::text(String::from_utf8_lossy(&word));
            construct(fields.clone(), vec![word, documents.into(), occurrences.into()], settings)
        });
        Items::of(rows, settings)?.finish(Type::Record)
    }
}
