//! In cluster version 3, row locks follow a planned change of leader: a transfer, or a merge into a shard
//! that another node leads. Later versions have [`super::lock_reclaims`] instead.
//!
//!     old leader, no longer serving ── AdoptLocks ──▶ new leader ── LocksMoved ──▶ each holder's gateway
//!                                                        ◀── those that were given back meanwhile
//!
//! Invariants
//!   LH1  Every lock whose grant was answered is in the new leader's table before that node serves the row. A
//!        grant is answered only if the shard is still served after it, so none comes after the copy.
//!   LH2  A copy is given back with its original: its gateway either adds the new leader to the nodes that it
//!        unlocks, or answers that the lock is gone. A gateway that is silent is asked about orphans later.
//!
//! Failure: the leader changes all the same. Locks that did not arrive in time are lost, as when a leader
//! fails, which costs only retries (T13).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{Key, NodeId, Timestamp, bank, version};
use isochrone_kv::Error;
use isochrone_shard::locks::MovedLock;

use super::Cluster;
use super::background::tried;
use super::calls::Call;
use super::message::{HeldLock, Kind, Message};

/// Longest time for which a shard is not served because its locks are sent.
const SEND_WAIT_MAX: Duration = Duration::from_secs(1);
/// Longest wait for a holder's gateway.
const TELL_WAIT_MAX: Duration = Duration::from_millis(500);
/// Locks in one message.
const LOCKS_AT_ONCE: usize = 1_024;

impl Cluster {
    /// Locks are copied until both nodes know that they are reclaimed.
    pub(super) fn copies_locks_with(&self, node: NodeId) -> bool {
        let ours = self.version().now();
        let theirs = self.peers_lock().get(&node).map_or(ours, |peer| peer.news.version);
        ours >= version::CONCURRENCY && ours.min(theirs) < version::LOCK_RECLAIMS
    }

    /// LH1, for the shard that begins with this key. This node leads it, and has stopped serving it.
    pub(super) async fn send_locks(&self, start: &[u8], to: NodeId) {
        let moves = to != self.identity.node && !bank::has("locks-stay-behind");
        let Some(shard) = self.local.shards().of_key(start) else { return };
        if !moves || !self.copies_locks_with(to) {
            return;
        }
        let locks = Vec::from_iter(shard.ranges().iter().flat_map(|keys| self.local.transaction_locks(keys)));
        let sent = self.within(SEND_WAIT_MAX, async {
            for some in locks.chunks(LOCKS_AT_ONCE) {
                let call = Call::AdoptLocks(start.to_vec(), some.to_vec());
                self.ask_raw::<()>(to, Kind::Call.wrap(&call.encode()), SEND_WAIT_MAX).await?;
            }
            Ok::<_, Error>(())
        });
        tried("sending locks to a new leader", sent.await);
    }

    /// LH2: a node has adopted these locks of this node's transactions. Gives those that were released.
    pub(super) fn locks_moved(&self, to: NodeId, mut locks: Vec<HeldLock>) -> Vec<HeldLock> {
        let table = (to != self.identity.node).then(|| self.local.locks());
        locks.retain(|lock| !self.router.ledger.note_moved(lock, to, table));
        locks
    }

    /// LH2.
    pub(super) async fn adopt_locks(&self, start: Key, locks: Vec<MovedLock>) {
        self.local.adopt_locks(&start, &locks);
        let mut by_gateway: BTreeMap<NodeId, Vec<HeldLock>> = BTreeMap::new();
        for MovedLock { owner, key, .. } in locks {
            if owner.gateway != self.identity.node {
                self.note_adopted(owner, &key, Timestamp::MIN);
            }
            by_gateway.entry(owner.gateway).or_default().push(HeldLock { txn: owner.txn, key });
        }
        let tell = |(gateway, locks)| async move {
            let gone = match gateway == self.identity.node {
                true => Ok(self.locks_moved(gateway, locks)),
                false => {
                    self.ask_raw(gateway, Kind::Call.wrap(&Call::LocksMoved(locks).encode()), TELL_WAIT_MAX)
                        .await
                }
            };
            for HeldLock { txn, key } in gone.unwrap_or_default() {
                self.unlock(gateway, txn, vec![key]);
            }
        };
        join_all(by_gateway.into_iter().map(tell)).await;
    }
}
