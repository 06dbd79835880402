//! Locks whose holders never panic, and state that many threads change without meeting at one mutex.

use std::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Mutexes of a [`Striped`].
const STRIPES: usize = 32;

/// Locks a mutex. Panics if it is poisoned.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while the lock is held")
}

/// Takes a shared lock. Panics if it is poisoned.
pub fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().expect("no panic while the lock is held")
}

/// Takes an exclusive lock. Panics if it is poisoned.
pub fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().expect("no panic while the lock is held")
}

/// On a cache line of its own.
#[derive(Default, Debug)]
#[repr(align(64))]
struct Stripe<T>(Mutex<T>);

/// A collection in parts, each under its own mutex. A number, such as a transaction's id, selects the part.
#[derive(Default, Debug)]
pub struct Striped<T>(Box<[Stripe<T>; STRIPES]>);

impl<T> Striped<T> {
    /// Locks the part of this number.
    pub fn of(&self, number: impl Into<u128>) -> MutexGuard<'_, T> {
        lock(&self.0[number.into() as usize % STRIPES].0)
    }

    /// Locks the parts one after the other.
    pub fn each(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        self.0.iter().map(|stripe| lock(&stripe.0))
    }
}
