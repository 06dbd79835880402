//! The locked keys, in stripes by their hash. A lock that nobody waits for is taken and given back under its stripe's mutex alone.
//!
//! Lock order: the mutex of the waits, then all stripes in ascending order; or a single stripe.

use std::sync::{Mutex, MutexGuard};

use isochrone_base::KeyRange;
use isochrone_kv::key_map::KeyMap;

use super::LockHolders;
use crate::reads::tscache::key_hash;

/// Each wait locks all of them.
const STRIPES: usize = 16;

/// A tree: a hash table of a million locks stops everybody while it grows, and never shrinks.
pub(super) type Stripe = KeyMap<Box<LockHolders>>;

/// On a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
struct Padded(Mutex<Stripe>);

#[derive(Default)]
pub(super) struct Stripes([Padded; STRIPES]);

/// All stripes, locked.
pub(super) struct AllStripes<'a>([MutexGuard<'a, Stripe>; STRIPES]);

fn number(key: &[u8]) -> usize {
    key_hash(key) as usize % STRIPES
}

impl Stripes {
    fn lock(&self, number: usize) -> MutexGuard<'_, Stripe> {
        self.0[number].0.lock().expect("nothing panics while a stripe is held")
    }

    pub(super) fn of(&self, key: &[u8]) -> MutexGuard<'_, Stripe> {
        self.lock(number(key))
    }

    pub(super) fn all(&self) -> AllStripes<'_> {
        AllStripes(std::array::from_fn(|number| self.lock(number)))
    }
}

impl AllStripes<'_> {
    pub(super) fn of(&mut self, key: &[u8]) -> &mut Stripe {
        &mut self.0[number(key)]
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&LockHolders> {
        self.0[number(key)].get(key).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut LockHolders> {
        self.of(key).get_mut(key).map(Box::as_mut)
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|stripe| stripe.len()).sum()
    }

    /// Not in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &LockHolders)> {
        self.0.iter().flat_map(|stripe| stripe.iter()).map(|(key, held)| (key, &**held))
    }

    /// Some keys of a range, in order.
    pub(super) fn keys(&self, range: &KeyRange, wanted: impl Fn(&LockHolders) -> bool) -> Vec<Vec<u8>> {
        let all = self.0.iter().flat_map(|stripe| stripe.range(range));
        let mut keys = Vec::from_iter(all.filter(|(_, held)| wanted(held)).map(|(key, _)| key.to_vec()));
        keys.sort();
        keys
    }
}
