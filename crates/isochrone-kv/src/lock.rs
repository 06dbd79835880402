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
    /// FOR UPDATE.
    Exclusive,
    /// The key is about to be deleted or inserted. It conflicts as [`Lock::Exclusive`], but unlike that one
    /// it makes a claim of a key that exists wait.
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
            Lock::Exclusive => Some(LockMode::Update),
            Lock::Delete => Some(LockMode::Delete),
        }
    }
}

/// How strongly a row is locked, as PostgreSQL has it. Each mode conflicts with all that the weaker ones
/// conflict with.
///
/// | | KEY SHARE | SHARE | NO KEY UPDATE | UPDATE |
/// |---|---|---|---|---|
/// | KEY SHARE | | | | X |
/// | SHARE | | | X | X |
/// | NO KEY UPDATE | | X | X | X |
/// | UPDATE | X | X | X | X |
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LockMode {
    /// The row stays, and keeps its key: what a foreign key needs of its parent.
    KeyShare,
    /// The row stays as it is.
    Share,
    /// It is about to be changed, but for its key.
    NoKeyUpdate,
    /// Its holder may go on to delete it, or to give it another key.
    Update,
    /// It is about to be deleted or inserted. It conflicts as UPDATE does. Since cluster version 3.
    Delete,
}

impl LockMode {
    /// All, the weakest first.
    pub const ALL: [LockMode; 5] =
        [LockMode::KeyShare, LockMode::Share, LockMode::NoKeyUpdate, LockMode::Update, LockMode::Delete];

    /// Is it what an INSERT, UPDATE or DELETE takes? A claim of a key that exists waits only for these.
    pub const fn is_of_a_writer(self) -> bool {
        matches!(self, LockMode::NoKeyUpdate | LockMode::Delete)
    }

    /// May two transactions not hold these at a time?
    pub const fn conflicts_with(self, other: LockMode) -> bool {
        self as u8 + other as u8 >= 3
    }
}
