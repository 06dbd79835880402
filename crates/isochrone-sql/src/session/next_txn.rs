//! What a session gathers before its transaction begins.

use isochrone_kv::Snapshot;

use super::AsOf;

/// The next transaction takes these over when it begins.
#[derive(Default)]
pub(super) struct NextTxn {
    /// LOCK TABLE has run. This stays until the transaction ends.
    pub has_locked: bool,
    /// See `Txn::losses`.
    pub losses: Option<u64>,
    /// What it reads, where its first statement decides that.
    pub snapshot: Option<Snapshot>,
    /// See `Txn::own`.
    pub own: Option<Option<AsOf>>,
}
