//! The locks that other nodes' transactions request at this leader, and their release.
//!
//! The leader lists them by gateway. It releases those of a gateway that is gone, and
//! [`super::lock_orphans`] finds those whose unlock was lost.
//!
//! Invariant LR8: an unlock, a downgrade or an answer about orphans is ignored for a lock that was requested
//! or reclaimed after it was sent. A change of path reorders messages, and a transaction may lock a row again
//! that it has released. The lock then keeps its strongest mode until its next unlock or downgrade.
//!
//! Lock order: a stripe of the list, then the lock table. A request is listed before it reaches the table,
//! and a release holds the stripe throughout, so no grant falls between its check and its effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::Striped;
use isochrone_base::{Bytes, Key, NodeId, Timestamp, TxnId, bank};
use isochrone_shard::api::{LockIf, LockMode, Piece, Prepared, ReadAs, ShardClient};
use isochrone_shard::locks::Owner;
use isochrone_shard::wire::{Request, Response};

use super::lock_ledger::{Wanted, released_by};
use super::message::HeldLock;
use super::{Cluster, hear_clock, one_step};

/// Locks of a gateway that cannot be reached any more are kept this long. Others wait for them, and they save
/// only retries (T13).
const LOCKS_KEPT: Duration = Duration::from_millis(300);
/// What a lock takes in a page beside its key, about.
const LOCK_BYTES: usize = 17;

/// The newest request for a lock.
#[derive(Clone, Copy)]
pub(super) struct Requested {
    /// By the gateway's clock.
    sent: Timestamp,
    /// By this node's monotonic clock.
    pub arrived_ns: u64,
}

impl Requested {
    /// Was it sent before the unlock or downgrade with this stamp?
    fn precedes(self, stamp: Timestamp) -> bool {
        self.sent < stamp
    }
}

/// A position among the locks of a gateway. The default is their start.
#[derive(Default)]
pub(super) struct Cursor {
    stripe: usize,
    txn: TxnId,
    key: Key,
}

type ByKey = BTreeMap<Key, Requested>;

/// The requested locks, by gateway and transaction. The transactions' own bounds limit them.
#[derive(Default)]
pub(super) struct RemoteLocks(Striped<BTreeMap<(NodeId, TxnId), ByKey>>);

impl RemoteLocks {
    fn note(&self, Owner { txn, gateway }: Owner, keys: &[Key], new: Requested) {
        if keys.is_empty() {
            return;
        }
        let mut part = self.0.of(txn.0);
        let listed = part.entry((gateway, txn)).or_default();
        for key in keys {
            if let Some(known) = listed.get_mut(key) {
                known.sent = known.sent.max(new.sent);
                known.arrived_ns = known.arrived_ns.max(new.arrived_ns);
            } else {
                listed.insert(key.clone(), new);
            }
        }
    }

    /// The gateways that have locks here.
    pub fn gateways(&self) -> BTreeSet<NodeId> {
        let mut gateways = BTreeSet::new();
        for part in self.0.each() {
            gateways.extend(part.keys().map(|(gateway, _)| *gateway));
        }
        gateways
    }

    /// The next locks of a gateway whose requests had arrived by a time, and where the rest begins.
    pub fn page(
        &self,
        gateway: NodeId,
        from: &Cursor,
        by_ns: u64,
        bytes_max: usize,
    ) -> (Vec<HeldLock>, Option<Cursor>) {
        let (start, mut locks, mut bytes) = (Cursor::default(), Vec::new(), 0);
        for (stripe, part) in self.0.each().enumerate().skip(from.stripe) {
            let from = if stripe == from.stripe { from } else { &start };
            for (&(_, txn), listed) in part.range((gateway, from.txn)..=(gateway, TxnId(u128::MAX))) {
                let first = if txn == from.txn { from.key.clone() } else { Key::new() };
                for (key, _) in listed.range(first..).filter(|(_, newest)| newest.arrived_ns <= by_ns) {
                    if bytes >= bytes_max {
                        return (locks, Some(Cursor { stripe, txn, key: key.clone() }));
                    }
                    bytes += LOCK_BYTES + key.len();
                    locks.push(HeldLock { txn, key: key.clone() });
                }
            }
        }
        (locks, None)
    }
}

impl Cluster {
    /// The locks of a small commit pass on at once, and its gateway sends no unlock for them (LR11).
    pub(super) async fn commit_and_unlock(&self, from: NodeId, piece: Piece) -> Response {
        let (txn, keys) = (piece.txn, released_by(&piece).cloned().collect());
        let answer = one_step::commit(&self.local, piece).await;
        if matches!(answer, Ok(Prepared::Committed(_))) && !bank::has("commit-keeps-its-locks") {
            self.unlock(from, txn, keys);
        }
        answer.map_or_else(Response::Error, Response::Prepared)
    }

    /// `sent` is the gateway's clock. `None`: the request is not for locks.
    pub(super) async fn serve_lock(
        &self,
        from: NodeId,
        sent: Timestamp,
        request: &Request,
    ) -> Option<Response> {
        let wanted = Wanted::of(request)?;
        let owner = Owner { txn: wanted.txn, gateway: from };
        let requested = Requested { sent, arrived_ns: self.env.clock.monotonic_ns() };
        self.remote_locks.note(owner, wanted.row_keys(), requested);
        let local = &self.local;
        let granted = match request {
            Request::Lock { key, mode, read_ts, wait_max, reads: false, .. } => {
                local.lock_for(owner, key, *mode, *read_ts, *wait_max).await.map(Response::Locked)
            }
            Request::Lock { txn, key, mode, read_ts, wait_max, reads: true } => {
                let who = ReadAs::exactly(*txn, *read_ts);
                local
                    .lock_and_read_for(from, who, key, *mode, LockIf::Always, *wait_max)
                    .await
                    .map(Response::from)
            }
            Request::LockIf { who, key, mode, only_if, wait_max } => {
                local.lock_and_read_for(from, *who, key, *mode, *only_if, *wait_max).await.map(Response::from)
            }
            Request::LockAndList(_, key, range) => {
                local.lock_and_list_for(owner, key, range).await.map(Response::Keys)
            }
            Request::LockMany { keys, mode, read_ts, escalate, .. } => {
                local.lock_many_for(owner, keys, *mode, *read_ts, *escalate).await.map(Response::EachLocked)
            }
            _ => return None,
        };
        if granted.is_ok() {
            // The request may have been given up and unlocked before its grant, which leaves an orphan.
            self.remote_locks.note(owner, wanted.row_keys(), requested);
        }
        Some(granted.unwrap_or_else(Response::Error))
    }

    /// Lists a lock of an earlier leader. Its gateway held it at `sent`, by its own clock.
    pub(super) fn note_adopted(&self, owner: Owner, key: &Key, sent: Timestamp) {
        let requested = Requested { sent, arrived_ns: self.env.clock.monotonic_ns() };
        self.remote_locks.note(owner, std::slice::from_ref(key), requested);
    }

    /// Takes in an unlock, a downgrade or a commit notice. One without a stamp counts as the newest.
    pub(super) fn receive_unlock(&self, gateway: NodeId, stamp: Option<Timestamp>, body: Bytes) {
        let stamp = stamp.unwrap_or(Timestamp::MAX);
        match Request::decode(body) {
            Ok(Request::Unlock { txn, keys }) => {
                let applies = |newest: Requested| newest.precedes(stamp) || bank::has("late-unlock-counts");
                self.unlock_if(Owner { txn, gateway }, keys, applies);
            }
            Ok(Request::Downgrade(txn, key, mode)) => {
                self.downgrade(Owner { txn, gateway }, &key, mode, stamp)
            }
            Ok(Request::Notice(pieces, c)) => {
                if hear_clock(&self.clock, c).is_ok() {
                    self.local.notify_commit(&pieces, c);
                }
            }
            _ => tracing::warn!(from = %gateway, "an unlock that cannot be read was dropped"),
        }
    }

    fn downgrade(&self, Owner { txn, gateway }: Owner, key: &[u8], mode: LockMode, stamp: Timestamp) {
        let part = self.remote_locks.0.of(txn.0);
        let newest = part.get(&(gateway, txn)).and_then(|listed| listed.get(key));
        if newest.is_none_or(|newest| newest.precedes(stamp)) || bank::has("late-downgrade-counts") {
            self.local.downgrade(txn, key, mode);
        }
    }

    pub(super) fn unlock(&self, gateway: NodeId, txn: TxnId, keys: Vec<Key>) {
        self.unlock_if(Owner { txn, gateway }, keys, |_| true);
    }

    /// Releases locks, except where that does not apply to the newest request (LR8). Returns whether any has
    /// left the list.
    pub(super) fn unlock_if(
        &self,
        Owner { txn, gateway }: Owner,
        mut keys: Vec<Key>,
        applies: impl Fn(Requested) -> bool,
    ) -> bool {
        let (mut part, mut has_removed) = (self.remote_locks.0.of(txn.0), false);
        if let Some(listed) = part.get_mut(&(gateway, txn)) {
            keys.retain(|key| match listed.remove_entry(key) {
                Some((key, newest)) if !applies(newest) => {
                    listed.insert(key, newest);
                    false
                }
                removed => {
                    has_removed |= removed.is_some();
                    true
                }
            });
            if listed.is_empty() {
                part.remove(&(gateway, txn));
            }
        }
        self.local.unlock(txn, &keys);
        has_removed
    }

    /// Releases the locks of a gateway whose stream has ended, unless it comes back.
    pub(super) async fn release_if_gone(self: Arc<Cluster>, node: NodeId) {
        self.env.timer.sleep(LOCKS_KEPT).await;
        if !self.is_connected(node) {
            self.local.locks().leave(node);
            // It ends early if the gateway returns and then fails to answer. The periodic check goes on.
            let _ended = self.check_all_locks(node).await;
        }
    }
}
