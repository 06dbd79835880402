//! The hash table of a long array that is searched again and again. It belongs to the value, so it serves a constant,
//! a parameter, a variable and the result of a subquery alike.

use std::hash::Hasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use rustc_hash::FxHasher;

use crate::work::admit;
use crate::{Datum, Result, Settings, hash};

/// A shorter array is searched from its start.
const ITEMS_MIN: usize = 16;
/// Building the table costs about as much as so many searches.
const SEARCHES_MIN: u8 = 4;
const FREE: u32 = u32::MAX;

#[derive(Default)]
pub(super) struct Lookup {
    searches: AtomicU8,
    table: OnceLock<Box<Table>>,
}

/// Open addressing. It takes a third of the memory of the elements at most, and is not charged.
struct Table {
    /// Positions of elements.
    slots: Vec<u32>,
    has_null: bool,
}

impl Table {
    fn new(items: &[Datum], settings: &Settings) -> Result<Table> {
        admit(2 * items.len() * size_of::<u32>(), settings)?;
        let mut table =
            Table { slots: vec![FREE; 2 * items.len()], has_null: items.iter().any(Datum::is_null) };
        for (position, item) in (0..).zip(items) {
            settings.interrupt.check()?;
            let slot = table.slot(items, item);
            table.slots[slot] = position;
        }
        Ok(table)
    }

    /// The slot that has the value, or the free one where it belongs.
    #[inline]
    fn slot(&self, items: &[Datum], value: &Datum) -> usize {
        let mut hasher = FxHasher::default();
        hash(value, &mut hasher);
        let mut slot = hasher.finish() as usize % self.slots.len();
        while items.get(self.slots[slot] as usize).is_some_and(|item| item != value) {
            slot = (slot + 1) % self.slots.len();
        }
        slot
    }
}

impl Lookup {
    /// See [`super::Array::look_up`].
    #[inline]
    pub fn find(&self, items: &[Datum], value: &Datum, settings: &Settings) -> Result<Option<Option<bool>>> {
        let table = match self.table.get() {
            _ if items.len() < ITEMS_MIN => return Ok(None),
            _ if value.is_null() => return Ok(Some(None)),
            Some(table) => table,
            None if self.searches.fetch_add(1, Relaxed) < SEARCHES_MIN => return Ok(None),
            None => {
                let table = Box::new(Table::new(items, settings)?);
                self.table.get_or_init(|| table)
            }
        };
        let is_found = table.slots[table.slot(items, value)] != FREE;
        Ok(Some((is_found || !table.has_null).then_some(is_found)))
    }
}

impl Clone for Lookup {
    /// An array is copied in order to be changed.
    fn clone(&self) -> Lookup {
        Lookup::default()
    }
}

impl std::fmt::Debug for Lookup {
    /// Equal arrays print alike.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}
