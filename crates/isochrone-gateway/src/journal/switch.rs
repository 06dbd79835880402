//! The databases whose transactions keep a journal at this gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use isochrone_base::sync::{read, write};
use isochrone_kv::KvStore;
use isochrone_log::slots::Slot;
use isochrone_types::Error;

use crate::locks::{Owner, TableLocks};

#[derive(Default)]
struct State {
    /// For each database, the first transaction that began after it was turned on.
    on: BTreeMap<u32, Owner>,
    /// Calls of [`Switches::turn_on`] so far.
    turns: u64,
    /// What an earlier process may have left was deleted.
    has_trimmed: bool,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Switches {
    /// Spares writers the lock where no database has a slot.
    is_any_on: AtomicBool,
    state: RwLock<State>,
}

impl Switches {
    #[inline]
    pub fn is_on(&self, database: u32) -> bool {
        self.is_any_on.load(SeqCst) && read(&self.state).on.contains_key(&database)
    }

    /// Gives the first transaction whose journal is certainly complete.
    pub fn turn_on(&self, database: u32, locks: &TableLocks) -> Owner {
        let mut state = write(&self.state);
        self.is_any_on.store(true, SeqCst);
        state.turns += 1;
        *state.on.entry(database).or_insert_with(|| locks.next_owner())
    }

    /// Follows the stored slots, and gives them.
    pub async fn refresh(&self, store: &dyn KvStore, locks: &TableLocks) -> Result<Vec<Slot>, Error> {
        let turns = read(&self.state).turns;
        let slots = Slot::all(store).await?;
        let wanted = BTreeSet::from_iter(
            slots.iter().filter(|slot| slot.journals_since.is_some()).map(|slot| slot.database),
        );
        {
            // One that was turned on meanwhile may have a slot that the read has missed.
            let mut state = write(&self.state);
            if state.turns == turns {
                state.on.retain(|database, _| wanted.contains(database));
                self.is_any_on.store(!state.on.is_empty(), SeqCst);
            }
        }
        wanted.into_iter().for_each(|database| _ = self.turn_on(database, locks));
        Ok(slots)
    }

    /// A long transaction can commit its journal at any time after the last slot is gone.
    pub fn may_have_journals(&self) -> bool {
        let state = read(&self.state);
        state.turns > 0 || !state.has_trimmed
    }

    pub fn note_trimmed(&self) {
        write(&self.state).has_trimmed = true;
    }
}
