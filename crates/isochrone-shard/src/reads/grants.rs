//! Read grants: a leader lets a follower answer consistent reads of the present (ADR 101).
//!
//!     follower ── a read, with the index that its replica shows ──▶ leader
//!              ◀── the row, and perhaps a grant ──────────────────
//!
//! A *snapshot grant* serves the other reads of one snapshot, however busy the shard is. A *read lease*
//! serves all reads of one index for a moment, if that index is rarely written. Both ride on the answer to a
//! read, so a grant costs no message until a writer revokes a lease. A *global lease* is a read lease on a whole
//! shard that is renewed in the background (see `global`).
//!
//! Invariants
//!   GR1  A snapshot grant closes its timestamp for the whole shard. That lies at or below the applied read
//!        limit, so later leaders write above it too (F2).
//!   GR2  A snapshot grant lists every key on which the replica may lack a write at or below that timestamp.
//!   GR3  A grant goes only to a replica that has applied the same splits and merges as its leader, and counts
//!        only for that replica.
//!   GR4  A lease is given only to a replica that has all writes of the index, and while none is pending. It
//!        covers no timestamp above the applied read limit, or a global one above the lease limit (GR8).
//!   GR5  A write is latched only when the leases on its keys have ended. The timestamp cache then has the
//!        highest read that their holders reported, or else the highest timestamp that they covered.
//!   GR6  A revocation also voids the grants that are on their way. Only the process that has asked for a
//!        lease answers its revocation, and the answer ends no later lease.
//!   GR7  A holder relies on a lease for less time than its leader honours it, and that time ends within the
//!        group's lease (L1), unless the lease is global and so binds later leaders (GR9). No lease is out
//!        during a transfer, a split or a freeze.
//!
//! GR1 to GR6 keep every write above the reads of its key (T5), whatever clocks do. GR7 keeps reads fresh,
//! and rests on the rates of monotonic clocks as the leader's own reads do.
//!
//! How it fails: without a grant the leader answers. A holder that does not answer a revocation delays the
//! write until its lease has run out.

mod global;
mod holder;
mod leases;
mod snapshots;

use std::time::Duration;

use isochrone_base::{Key, KeyRange, LogIndex, NodeId, ShardId, Timestamp, bank, keyspace};

pub use self::global::{GLOBAL_LEASE, LIMIT_AHEAD};
pub(crate) use self::holder::Grants;
pub use self::holder::PendingGrant;
pub(crate) use self::leases::{Leases, Revocations};
pub use self::leases::{READ_LEASE_MAX, Revocation};
pub(crate) use self::snapshots::RecentWrites;
use crate::shards::Shards;

/// An index of a user's table. The primary key holds the rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct IndexId {
    /// Its table.
    pub table: u32,
    /// Its number in the table.
    pub index: u32,
}

impl IndexId {
    /// Stands for all keys of a shard, in a global lease. No user's table has this id.
    pub const ALL: IndexId = IndexId { table: 0, index: 0 };

    fn of(key: &[u8]) -> Option<IndexId> {
        keyspace::user_index_of(key).map(|(table, index)| IndexId { table, index })
    }

    fn keys(self) -> KeyRange {
        match self {
            IndexId::ALL => KeyRange::all(),
            _ => KeyRange::prefix(&keyspace::index_prefix(self.table, self.index)),
        }
    }
}

/// What a follower adds to a read that it sends to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GrantRequest {
    /// The shard of the follower's replica.
    pub shard: ShardId,
    /// Its epoch there.
    pub epoch: u64,
    /// The last entry that the replica shows.
    pub applied: LogIndex,
    /// What is read.
    pub index: IndexId,
    /// The reader's timestamp.
    pub ts: Timestamp,
    /// The reader's snapshot does not move, and the clocks of all nodes have passed it (OB1, OB6).
    pub is_snapshot: bool,
    /// See [`crate::Config::incarnation`].
    pub incarnation: u64,
}

/// What a leader may add to its answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Grant {
    /// The replica may read at the request's timestamp and below.
    Snapshot {
        /// Not these keys.
        lacking: Vec<Key>,
    },
    /// The replica may read the request's index.
    Lease {
        /// At this timestamp and below.
        upto: Timestamp,
        /// The leader honours the lease for this long.
        duration: Duration,
    },
}

impl Shards {
    /// The grant for a read that this node has just answered, if there is one.
    pub fn grant(&self, to: NodeId, request: &GrantRequest, may_lease: bool) -> Option<Grant> {
        let shard = self.get(request.shard)?;
        let g = &mut *shard.lock();
        let is_served = matches!(shard.served(g), Ok(Some(_)));
        let has_same_keys = g.repl.epoch == request.epoch || bank::has("grant-ignores-the-epoch");
        if !is_served || !has_same_keys || request.ts > g.repl.read_limit {
            return None;
        }
        let lease = if may_lease { shard.grant_lease(g, to, request) } else { None };
        lease.or_else(|| shard.grant_snapshot(g, request))
    }
}
