//! PostgreSQL's eight modes of table locks, and which of them conflict.

/// A lock mode. The discriminant is its encoding between gateways.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mode {
    /// Queries.
    AccessShare,
    /// Queries that lock rows.
    RowShare,
    /// INSERT, UPDATE, DELETE and MERGE.
    RowExclusive,
    /// Changes that concern neither readers nor writers.
    ShareUpdateExclusive,
    /// Keeps writers out.
    Share,
    /// Keeps writers out, and has one holder.
    ShareRowExclusive,
    /// Lets only plain queries through.
    Exclusive,
    /// Keeps everybody out.
    AccessExclusive,
}

impl Mode {
    /// All modes, in the order of their discriminants.
    pub const ALL: [Mode; 8] = [
        Mode::AccessShare,
        Mode::RowShare,
        Mode::RowExclusive,
        Mode::ShareUpdateExclusive,
        Mode::Share,
        Mode::ShareRowExclusive,
        Mode::Exclusive,
        Mode::AccessExclusive,
    ];

    /// Weak modes do not conflict with each other, so only the session's own gateway records them.
    pub fn is_weak(self) -> bool {
        self <= Mode::RowExclusive
    }

    /// The name in `pg_locks`.
    pub fn name(self) -> &'static str {
        match self {
            Mode::AccessShare => "AccessShareLock",
            Mode::RowShare => "RowShareLock",
            Mode::RowExclusive => "RowExclusiveLock",
            Mode::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Mode::Share => "ShareLock",
            Mode::ShareRowExclusive => "ShareRowExclusiveLock",
            Mode::Exclusive => "ExclusiveLock",
            Mode::AccessExclusive => "AccessExclusiveLock",
        }
    }

    /// Whether it conflicts with one of these modes.
    pub fn conflicts_with(self, modes: impl Into<Modes>) -> bool {
        let conflicting = match self {
            Mode::AccessShare => 0b1000_0000,
            Mode::RowShare => 0b1100_0000,
            Mode::RowExclusive => 0b1111_0000,
            Mode::ShareUpdateExclusive => 0b1111_1000,
            Mode::Share => 0b1110_1100,
            Mode::ShareRowExclusive => 0b1111_1100,
            Mode::Exclusive => 0b1111_1110,
            Mode::AccessExclusive => 0b1111_1111,
        };
        conflicting & modes.into().0 != 0
    }
}

/// A set of modes. Bit `n` stands for `Mode::ALL[n]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Modes(pub(crate) u8);

impl From<Mode> for Modes {
    fn from(mode: Mode) -> Modes {
        Modes(1 << mode as u8)
    }
}

impl Modes {
    pub(crate) fn contains(self, mode: Mode) -> bool {
        self.0 & Modes::from(mode).0 != 0
    }

    pub(crate) fn insert(&mut self, mode: Mode) {
        self.0 |= Modes::from(mode).0;
    }

    pub(crate) fn remove(&mut self, mode: Mode) {
        self.0 &= !Modes::from(mode).0;
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }
}
