//! What a session gathers before its transaction begins. A transaction takes its snapshot only after its first
//! statement has locked its tables, so those locks need an owner earlier.

use std::collections::BTreeSet;

use isochrone_catalog::locks::Owner;
use isochrone_kv::Snapshot;

use super::AsOf;

/// The next transaction takes these over when it begins.
#[derive(Default)]
pub(super) struct NextTxn {
    /// Tables that are locked already.
    pub locked: BTreeSet<u32>,
    /// The owner of those locks.
    pub owner: Option<Owner>,
    /// See `Txn::losses`.
    pub losses: Option<u64>,
    /// What it reads, where its first statement decides that.
    pub snapshot: Option<Snapshot>,
    /// See `Txn::own`.
    pub own: Option<Option<AsOf>>,
}
