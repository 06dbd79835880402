//! Locking for mutexes whose holders never panic.

use std::sync::{Mutex, MutexGuard};

/// Locks a mutex. Panics if it is poisoned.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while the lock is held")
}
