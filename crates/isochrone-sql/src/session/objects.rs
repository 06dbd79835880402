//! What a session keeps where its own queries reach it: prepared statements, the list of cursors, notifications.
//!
//! Only the session's running statement takes these locks, and never across a wait.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::cursor::CursorEntry;
use super::listen::Channels;
use super::prepared::Statements;

#[derive(Default)]
pub(crate) struct Objects {
    statements: Mutex<Statements>,
    cursors: Mutex<BTreeMap<u64, CursorEntry>>,
    channels: Mutex<Channels>,
}

/// A session that has panicked is only dropped, which must not panic again.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Objects {
    pub fn statements(&self) -> MutexGuard<'_, Statements> {
        lock(&self.statements)
    }

    /// In the order of their creation.
    pub fn cursors(&self) -> MutexGuard<'_, BTreeMap<u64, CursorEntry>> {
        lock(&self.cursors)
    }

    pub fn channels(&self) -> MutexGuard<'_, Channels> {
        lock(&self.channels)
    }
}
