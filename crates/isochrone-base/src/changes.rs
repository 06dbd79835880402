//! A committed change of one key, and its position in the global log.

use crate::{Bytes, Key, Timestamp};

/// What a change does. In this order a transaction's changes free unique values before they take them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum ChangeKind {
    /// The key had a value, and has none.
    #[default]
    Delete,
    /// It had one, and has one.
    Update,
    /// It had none.
    Insert,
}

/// A place in the order of all changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Position {
    /// The commit timestamp.
    pub ts: Timestamp,
    /// The first half of the transaction's id; 0 for versions of cluster version 1.
    pub writer: u64,
    /// What it does.
    pub kind: ChangeKind,
    /// To which key.
    pub key: Key,
}

impl Position {
    /// Before all changes at this timestamp.
    pub fn at(ts: Timestamp) -> Position {
        Position { ts, ..Position::default() }
    }
}

/// One version of a key, and the one before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// Its place.
    pub at: Position,
    /// The value before.
    pub old: Option<Bytes>,
    /// The value after.
    pub new: Option<Bytes>,
}

impl Change {
    /// About what it takes in memory.
    pub fn bytes(&self) -> usize {
        size_of::<Change>()
            + self.at.key.len()
            + self.old.iter().chain(&self.new).map(Bytes::len).sum::<usize>()
    }
}
