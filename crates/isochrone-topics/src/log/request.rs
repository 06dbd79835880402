//! What a gateway asks of a partition's sequencer, and the answer.

use isochrone_base::changes::Position;
use isochrone_base::{Bytes, Timestamp};

use super::{ChangePosition, Log, OpenTransaction};
use crate::batch::{Batch, Producer};
use crate::error::Code;
use crate::stored::{stored_enum, stored_struct};

/// The offset of a produced batch, and the log behind the request.
pub(crate) type Answer = Result<(i64, Log), Code>;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Request {
    /// `is_recent`: its producer is so new that the partition knows it, if it has ever written here.
    Produce { is_recent: bool, batch: Batch },
    /// What the inbox holds between two positions. It does nothing unless the log is at the first (TP2).
    Drain { from: Position, to: Position, keys: Vec<Bytes>, items: Vec<Item> },
    /// Rows that a restore has left, in the order of their keys. They may be sent again.
    Import { keys: Vec<Bytes>, items: Vec<Item> },
    /// The changes of a table between two positions. It is refused unless the log is at the first (TP3).
    Changes { from: ChangePosition, to: ChangePosition, items: Vec<Item> },
    /// Raises the start offset, though perhaps not all the way.
    Trim { to: i64 },
    /// Replaces batches by what compaction has kept of them.
    Rewrite { batches: Vec<Rewrite> },
    /// A round of compaction has ended.
    Cleaned { upto: i64, tombstones_since_ms: Option<i64> },
    /// Forgets the producers that have been silent for long.
    Expire {},
    /// Later batches are appended above this timestamp.
    Barrier { ts: Timestamp },
    /// Names the best of these live brokers, in a new leader epoch if it is another one (TP6).
    Lead { brokers: Vec<u32> },
}

stored_enum!(Request {
    1 => Produce { is_recent, batch },
    2 => Drain { from, to, keys, items },
    3 => Import { keys, items },
    4 => Changes { from, to, items },
    5 => Trim { to },
    6 => Rewrite { batches },
    7 => Cleaned { upto, tombstones_since_ms },
    8 => Expire {},
    9 => Barrier { ts },
    10 => Lead { brokers },
});

/// Something that is committed, and so cannot be refused.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Item {
    Records {
        committed: Timestamp,
        batch: Batch,
    },
    Begin {
        transaction: OpenTransaction,
    },
    End {
        committed: Timestamp,
        producer: Producer,
        commits: bool,
    },
    /// A batch of a backup, with its offsets.
    Restored {
        committed: Timestamp,
        batch: Batch,
    },
    /// Follows those, with the start offset that the backup had.
    RestoredStart {
        offset: i64,
    },
    /// A backup has no batches below this offset that earlier backups lack. If the log ends below it, retention has
    /// taken some in between, and the log starts again there.
    RestoredGap {
        offset: i64,
    },
}

stored_enum!(Item {
    1 => Records { committed, batch },
    2 => Begin { transaction },
    3 => End { committed, producer, commits },
    4 => Restored { committed, batch },
    5 => RestoredStart { offset },
    6 => RestoredGap { offset },
});

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Rewrite {
    pub last_offset: i64,
    /// `None`: nothing is kept.
    pub batch: Option<Batch>,
    /// See [`super::Entry::cleaned_ms`].
    pub cleaned_ms: Option<i64>,
    pub loses_tombstone: bool,
}

stored_struct!(Rewrite { last_offset, batch, cleaned_ms, loses_tombstone });
