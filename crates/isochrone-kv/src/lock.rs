//! The strengths of row locks.

#[cfg(doc)]
use crate::Error;

/// Does a read also lock the row, and how strongly?
///
/// A lock is taken first, waiting for it. If the row has changed since the snapshot, READ COMMITTED returns
/// its newest value, REPEATABLE READ fails with [`Error::Serialization`], and SERIALIZABLE moves the snapshot
/// if all earlier reads still hold. Below SERIALIZABLE, KEY SHARE minds only a deletion.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Lock {
    /// No.
    #[default]
    None,
    /// FOR KEY SHARE.
    KeyShare,
    /// FOR SHARE.
    Share,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// The row is about to be updated, and keeps its keys.
    Write,
    /// FOR UPDATE.
    Exclusive,
    /// The row is about to be deleted or inserted, or one of its keys to change.
    Delete,
}

impl Lock {
    /// The mode at the leaseholder.
    pub fn mode(self) -> Option<LockMode> {
        match self {
            Lock::None => None,
            Lock::KeyShare => Some(LockMode::KeyShare),
            Lock::Share => Some(LockMode::Share),
            Lock::NoKeyUpdate => Some(LockMode::NoKeyUpdate),
            Lock::Write => Some(LockMode::Write),
            Lock::Exclusive => Some(LockMode::Update),
            Lock::Delete => Some(LockMode::Delete),
        }
    }
}

/// How strongly a row is locked. PostgreSQL's four modes conflict as they do there. PostgreSQL also knows
/// whether a holder has written the row, which the last two columns say here.
///
/// | wanted \ held | KEY SHARE | SHARE | NO KEY UPDATE | UPDATE | Write | Delete |
/// |---|---|---|---|---|---|---|
/// | Probe | | | | | X | X |
/// | KEY SHARE | | | | X | | X |
/// | SHARE | | | X | X | X | X |
/// | NO KEY UPDATE, Write | | X | X | X | X | X |
/// | UPDATE, Delete | X | X | X | X | X | X |
///
/// From KEY SHARE on, each mode waits for all that an earlier one waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LockMode {
    /// Only waits for the row's writer, and is never held. Since cluster version 3.
    Probe,
    /// The row stays, and keeps its key: what a foreign key needs of its parent.
    KeyShare,
    /// The row stays as it is.
    Share,
    /// Its holder may go on to change it, but for its key.
    NoKeyUpdate,
    /// NO KEY UPDATE of a holder that writes the row. Since cluster version 3.
    Write,
    /// Its holder may go on to delete it, or to give it another key.
    Update,
    /// UPDATE of a holder that writes the row. Since cluster version 3.
    Delete,
}

impl LockMode {
    /// All, in the order of their codes between nodes.
    pub const ALL: [LockMode; 7] = [
        LockMode::KeyShare,
        LockMode::Share,
        LockMode::NoKeyUpdate,
        LockMode::Update,
        LockMode::Delete,
        LockMode::Write,
        LockMode::Probe,
    ];

    /// Its position in [`LockMode::ALL`].
    pub fn code(self) -> u8 {
        LockMode::ALL.iter().take_while(|mode| **mode != self).count() as u8
    }

    /// Is it what an INSERT, UPDATE or DELETE takes? A claim of a key that exists waits only for these.
    pub const fn is_of_a_writer(self) -> bool {
        matches!(self, LockMode::Write | LockMode::Delete)
    }

    /// The mode of the same strength for a holder that does not write the row.
    pub const fn unwritten(self) -> LockMode {
        match self {
            LockMode::Write => LockMode::NoKeyUpdate,
            LockMode::Delete => LockMode::Update,
            other => other,
        }
    }

    /// What a transaction holds once it has been granted this mode on top of `held`.
    pub fn on_top_of(self, held: Option<LockMode>) -> LockMode {
        match (self, held.unwrap_or(self)) {
            (LockMode::Write, LockMode::Update) | (LockMode::Update, LockMode::Write) => LockMode::Delete,
            (_, held) => self.max(held),
        }
    }

    /// Would a request for this mode change nothing for a transaction that holds `held`?
    pub fn is_implied_by(self, held: Option<LockMode>) -> bool {
        self != LockMode::Probe && held == Some(self.on_top_of(held))
    }

    /// Must another transaction's request for `wanted` wait for who holds this mode, or waits for it?
    pub fn blocks(self, wanted: LockMode) -> bool {
        match wanted {
            LockMode::Probe => self.is_of_a_writer(),
            LockMode::KeyShare => self >= LockMode::Update,
            LockMode::Share => self >= LockMode::NoKeyUpdate,
            LockMode::NoKeyUpdate | LockMode::Write => self >= LockMode::Share,
            LockMode::Update | LockMode::Delete => self >= LockMode::KeyShare,
        }
    }
}
