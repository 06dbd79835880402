//! Finds orphans: locks at this leader that their gateway does not know. Their unlock was lost, or their
//! request was given up.
//!
//!     each second      leader ── Orphans: the next small page of old locks ──▶ gateway
//!     a path breaks    gateway ── CheckLocks ──▶ leader ── Orphans: all locks, in large pages ──▶ gateway
//!
//! Invariant LR9: every old lock is checked in its turn, and the next page follows at once on one with an
//! orphan. A gateway whose path to a node breaks has all its locks there checked at once. It has to request
//! that, because the node's own path to the gateway may be intact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::sync::lock;
use isochrone_base::{Event, NodeId, bank, version};
use isochrone_kv::Error;
use isochrone_shard::locks::Owner;
use tokio::task::JoinSet;

use super::background::{OFTEN, SECOND, tried};
use super::calls::Call;
use super::message::{Ask, HeldLock};
use super::remote_locks::Cursor;
use super::{Cluster, NEWS_WAIT_MAX};

/// The periodic check passes over locks that are younger.
const OLD_AFTER: Duration = Duration::from_secs(1);
/// What a gateway without orphans is asked about each second, however many locks it holds.
const SMALL_PAGE_BYTES: usize = 32 << 10;
/// The size of a page where orphans are likely.
const LARGE_PAGE_BYTES: usize = 1 << 20;
/// A gateway requests a check for this long. A node that it cannot reach has dropped its locks by then.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(10);

/// The nodes that may have missed unlocks of this gateway.
#[derive(Default)]
pub(super) struct BrokenPaths {
    nodes: Mutex<BTreeSet<NodeId>>,
    changed: Event,
}

impl BrokenPaths {
    pub fn add(&self, node: NodeId) {
        lock(&self.nodes).insert(node);
        self.changed.notify();
    }

    async fn take(&self) -> BTreeSet<NodeId> {
        self.changed.until(|| !lock(&self.nodes).is_empty()).await;
        std::mem::take(&mut *lock(&self.nodes))
    }
}

impl Cluster {
    /// The gateway's part. Never returns.
    pub(super) async fn request_lock_checks(self: Arc<Cluster>) {
        let mut requests = JoinSet::new();
        loop {
            let nodes = self.broken_paths.take().await;
            while requests.try_join_next().is_some() {}
            if self.version().has(version::LOCK_RECLAIMS) && !bank::has("broken-path-leaves-orphans") {
                for node in nodes {
                    requests.spawn(self.clone().request_lock_check(node));
                }
            }
            // This bounds the requests under way.
            self.env.timer.sleep(OFTEN).await;
        }
    }

    async fn request_lock_check(self: Arc<Cluster>, node: NodeId) {
        let repeated = async {
            while !self.is_fenced(node) {
                let answer = self.order::<()>(node, &Call::CheckLocks, REQUEST_WAIT_MAX).await;
                if tried("requesting a check of locks", answer).is_some() {
                    break;
                }
                self.env.timer.sleep(OFTEN).await;
            }
        };
        self.env.timer.timeout(REQUEST_WAIT_MAX, repeated).await;
    }

    /// Checks the locks that a gateway has requested so far.
    pub(super) async fn check_all_locks(&self, gateway: NodeId) -> Result<(), Error> {
        let (now_ns, mut next) = (self.env.clock.monotonic_ns(), Some(Cursor::default()));
        while let Some(from) = next {
            let (locks, rest) = self.remote_locks.page(gateway, &from, now_ns, LARGE_PAGE_BYTES);
            self.release_if_orphaned(gateway, locks).await?;
            next = rest;
        }
        Ok(())
    }

    /// The periodic check. Never returns.
    pub(super) async fn release_orphans(self: Arc<Cluster>) {
        let mut cursors = BTreeMap::<NodeId, Cursor>::new();
        loop {
            self.env.timer.tick(SECOND).await;
            let mut checks = Vec::new();
            for gateway in self.remote_locks.gateways() {
                let from = cursors.remove(&gateway).filter(|_| !bank::has("same-locks-checked-again"));
                checks.push(self.check_old_locks(gateway, from.unwrap_or_default()));
            }
            cursors = join_all(checks).await.into_iter().flatten().collect();
        }
    }

    /// Returns where the gateway's next check begins, unless this one has reached the end.
    async fn check_old_locks(&self, gateway: NodeId, mut from: Cursor) -> Option<(NodeId, Cursor)> {
        let by_ns = self.env.clock.monotonic_ns().checked_sub(OLD_AFTER.as_nanos() as u64)?;
        let mut bytes_max = SMALL_PAGE_BYTES;
        loop {
            let (locks, rest) = self.remote_locks.page(gateway, &from, by_ns, bytes_max);
            let checked = self.release_if_orphaned(gateway, locks).await;
            let Some(had_orphans) = tried("checking locks", checked) else { break };
            (from, bytes_max) = (rest?, LARGE_PAGE_BYTES);
            if !had_orphans || bank::has("orphans-go-page-by-page") {
                break;
            }
        }
        Some((gateway, from))
    }

    /// Releases those of these locks that their gateway does not know, or all if it is gone. Returns whether
    /// there were any.
    pub(super) async fn release_if_orphaned(
        &self,
        gateway: NodeId,
        locks: Vec<HeldLock>,
    ) -> Result<bool, Error> {
        let asked_ns = self.env.clock.monotonic_ns();
        let orphans = if !locks.is_empty() && self.is_connected(gateway) {
            self.ask::<Vec<HeldLock>>(gateway, &Ask::Orphans { locks }, NEWS_WAIT_MAX).await?
        } else {
            locks
        };
        let mut had_orphans = false;
        for HeldLock { txn, key } in orphans {
            // The answer covers only the requests that had arrived before the question left (LR8).
            had_orphans |= self.unlock_if(Owner { txn, gateway }, vec![key], |newest| {
                newest.arrived_ns <= asked_ns || bank::has("late-list-of-orphans-counts")
            });
            tokio::task::coop::consume_budget().await;
        }
        Ok(had_orphans)
    }
}
