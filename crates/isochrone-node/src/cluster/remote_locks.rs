//! The locks that other nodes' transactions hold at this leader: granted, released, and checked for orphans.
//!
//! An unlock may be lost, and a lock may be granted to a request that was given up. So the leader lists its
//! grants by gateway, asks about the old ones, and releases those of a gateway that is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::Striped;
use isochrone_base::{Key, NodeId, TxnId};
use isochrone_shard::api::{LockIf, LockMode, Piece, Prepared, ReadAs, ShardClient};
use isochrone_shard::locks::Owner;
use isochrone_shard::wire::{Request, Response};

use super::message::{Ask, HeldLock};
use super::{Cluster, NEWS_WAIT_MAX, one_step};

/// Locks of a gateway that cannot be reached any more are kept this long. Others wait for them, and they save
/// only retries (T13).
const LOCKS_KEPT: Duration = Duration::from_millis(300);
/// Locks of other nodes' transactions are asked about when they are this old.
const LOCKS_ASKED_AFTER: Duration = Duration::from_secs(1);
/// Locks asked about in one round and node; the others follow.
const LOCKS_ASKED_MAX: usize = 1_000;
/// Locks that the leaseholder gives back by itself after a commit in one step.
const EARLY_UNLOCKS_MAX: usize = 16;

/// The locks by gateway, each with the monotonic time of its last grant.
#[derive(Default)]
pub(super) struct RemoteLocks(Striped<BTreeMap<NodeId, BTreeMap<HeldLock, u64>>>);

impl RemoteLocks {
    fn granted_ns(&self, gateway: NodeId, lock: &HeldLock) -> Option<u64> {
        self.0.of(lock.txn.0).get(&gateway)?.get(lock).copied()
    }
}

impl Cluster {
    /// The locks of a small commit pass on at once, a round trip before its gateway would give them back.
    pub(super) async fn commit_and_unlock(&self, from: NodeId, piece: Piece) -> Response {
        let txn = piece.txn;
        let keys = Vec::from_iter(piece.writes.iter().take(EARLY_UNLOCKS_MAX).map(|write| write.key.clone()));
        let answer = one_step::commit(&self.local, piece).await;
        if matches!(answer, Ok(Prepared::Committed(_))) {
            self.unlock(from, txn, &keys);
        }
        answer.map_or_else(Response::Error, Response::Prepared)
    }

    /// `None`: the request is not about locks.
    pub(super) async fn serve_lock(&self, from: NodeId, request: &Request) -> Option<Response> {
        Some(match request {
            Request::Lock { txn, key, mode, read_ts, wait_max, reads: false } => {
                let owner = Owner { txn: *txn, gateway: from };
                let granted = self.local.lock_for(owner, key, *mode, *read_ts, *wait_max).await;
                let granted = granted.inspect(|_| self.note_granted(owner, std::slice::from_ref(key)));
                granted.map_or_else(Response::Error, Response::Locked)
            }
            Request::Lock { txn, key, mode, read_ts, wait_max, reads: true } => {
                let who = ReadAs::exactly(*txn, *read_ts);
                self.lock_and_read(from, who, key, *mode, LockIf::Always, *wait_max).await
            }
            Request::LockIf { who, key, mode, only_if, wait_max } => {
                self.lock_and_read(from, *who, key, *mode, *only_if, *wait_max).await
            }
            Request::LockAndList(txn, key, range) => {
                let owner = Owner { txn: *txn, gateway: from };
                let listed = self.local.lock_and_list_for(owner, key, range).await;
                let listed = listed.inspect(|_| self.note_granted(owner, std::slice::from_ref(key)));
                listed.map_or_else(Response::Error, Response::Keys)
            }
            Request::LockMany { txn, keys, mode, read_ts, escalate } => {
                let owner = Owner { txn: *txn, gateway: from };
                let granted = self.local.lock_many_for(owner, keys, *mode, *read_ts, *escalate).await;
                let rows = if *escalate { 1 } else { keys.len() };
                let granted = granted.inspect(|each| self.note_granted(owner, &keys[..each.len().min(rows)]));
                granted.map_or_else(Response::Error, Response::EachLocked)
            }
            Request::Unlock { txn, keys } => {
                self.unlock(from, *txn, keys);
                Response::Done
            }
            _ => return None,
        })
    }

    async fn lock_and_read(
        &self,
        gateway: NodeId,
        who: ReadAs,
        key: &Key,
        mode: LockMode,
        only_if: LockIf,
        wait_max: Duration,
    ) -> Response {
        let granted = self.local.lock_and_read_for(gateway, who, key, mode, only_if, wait_max).await;
        let owner = Owner { txn: who.txn, gateway };
        let granted = granted.inspect(|_| self.note_granted(owner, std::slice::from_ref(key)));
        granted.map_or_else(Response::Error, Response::from)
    }

    pub(super) fn note_granted(&self, Owner { txn, gateway }: Owner, keys: &[Key]) {
        let now = self.env.clock.monotonic_ns();
        let locks = keys.iter().map(|key| (HeldLock { txn, key: key.clone() }, now));
        self.remote_locks.0.of(txn.0).entry(gateway).or_default().extend(locks);
    }

    pub(super) fn unlock(&self, from: NodeId, txn: TxnId, keys: &[Key]) {
        if let Some(held) = self.remote_locks.0.of(txn.0).get_mut(&from) {
            for key in keys {
                held.remove(&HeldLock { txn, key: key.clone() });
            }
        }
        self.local.unlock(txn, keys);
    }

    /// Releases the locks of a gateway whose stream has ended, unless it comes back.
    pub(super) async fn release_if_gone(self: Arc<Cluster>, node: NodeId) {
        self.env.timer.sleep(LOCKS_KEPT).await;
        if !self.is_connected(node) {
            self.local.locks().leave(node);
            let held = Vec::from_iter(self.remote_locks.0.each().filter_map(|mut part| part.remove(&node)));
            for HeldLock { txn, key } in held.into_iter().flat_map(BTreeMap::into_keys) {
                self.local.unlock(txn, &[key]);
                // There may be millions.
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Asks the gateways about the locks that they have held here for long. To be called about once a second.
    pub(super) async fn release_orphans(&self) {
        let now = self.env.clock.monotonic_ns();
        let old = |since: &u64| now.saturating_sub(*since) > LOCKS_ASKED_AFTER.as_nanos() as u64;
        let mut suspects: BTreeMap<NodeId, Vec<HeldLock>> = BTreeMap::new();
        for part in self.remote_locks.0.each() {
            for (node, held) in part.iter() {
                let found = suspects.entry(*node).or_default();
                let locks = held.iter().filter(|(_, since)| old(since)).map(|(lock, _)| lock.clone());
                found.extend(locks.take(LOCKS_ASKED_MAX - found.len()));
            }
        }
        for (node, locks) in suspects.into_iter().filter(|(_, locks)| !locks.is_empty()) {
            self.release_if_orphaned(node, locks).await;
        }
    }

    /// Releases those of these locks that their gateway does not know, or all if it is gone.
    pub(super) async fn release_if_orphaned(&self, node: NodeId, locks: Vec<HeldLock>) {
        let asked_ns = self.env.clock.monotonic_ns();
        let orphans = if self.is_connected(node) {
            let asked = self.ask::<Vec<HeldLock>>(node, &Ask::Orphans { locks }, NEWS_WAIT_MAX).await;
            asked.unwrap_or_default()
        } else {
            locks
        };
        for lock in orphans {
            // After a rollback to a savepoint, the transaction may have taken the lock again.
            if self.remote_locks.granted_ns(node, &lock) <= Some(asked_ns) {
                self.unlock(node, lock.txn, &[lock.key]);
            }
        }
    }
}
