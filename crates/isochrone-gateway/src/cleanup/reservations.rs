//! The table ids under which this gateway's open transactions may write in bulk.
//!
//! Invariant SW3: a transaction reserves a table id before it writes there outside its own buffer, and keeps
//! the reservation until its commit or rollback has returned. That holds at every cluster version.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;

use super::Cleanup;

/// How many reservations each table id has.
#[derive(Default, Debug)]
pub(crate) struct Reservations(Mutex<BTreeMap<u32, usize>>);

impl Reservations {
    pub(crate) fn table_ids(&self) -> Vec<u32> {
        lock(&self.0).keys().copied().collect()
    }
}

/// Keeps sweeps away from all keys of a table id until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    all: Arc<Reservations>,
    table_id: u32,
}

impl Reservation {
    /// Reserves a table id at this gateway. It writes nothing.
    pub fn new(cleanup: &Cleanup, table_id: u32) -> Reservation {
        let all = cleanup.reservations.clone();
        *lock(&all.0).entry(table_id).or_default() += 1;
        Reservation { all, table_id }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = lock(&self.all.0).entry(self.table_id) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
