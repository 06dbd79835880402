//! A store in memory with the interface of the real one, for tests of the layers above: [`FakeStore`].
//!
//! One map of versions under one mutex. Transactions read at a snapshot, buffer their writes, and are
//! validated at commit: written keys that were read (first committer wins) at every level, locked rows, and
//! everything read at SERIALIZABLE. Locks wait for each other; a cycle answers [`Error::Deadlock`].
//!
//! [`FakeStore::cluster`] gives several nodes on one such store: rows and locks are shared, each node has
//! its schema lease, prolonged whenever it is asked for, and hears what others tell.
//! [`FakeStore::set_reachable`] cuts a node off from the others (not from the rows),
//! [`FakeStore::fail_tells`] makes its messages fail.
//!
//! What it does not do: forget old versions, lose anything in a crash, or answer [`Error::Unknown`]; and
//! outside of a cluster, wait with a bound (`lock_wait_max` is ignored) or know the time.

mod state;
mod store;
#[cfg(test)]
mod tests;
mod txn;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, NodeId, Timestamp, TxnId, Value};
use isochrone_env::{Clock, Timer};
use tokio::sync::Notify;

use self::state::State;
#[cfg(doc)]
use crate::KvStore;
use crate::buffer::range_of;
use crate::{Error, Gateway, TempSpace};

/// How long a schema lease in a cluster of fakes is from the moment it was last asked for.
pub const LEASE: Duration = Duration::from_secs(3);
/// How often a task yields to simulate the delay of a message, or of its answer.
const MESSAGE_DELAY_YIELDS: usize = 3;
/// Between two looks at the clock while a lease is waited out.
const LEASE_POLL: Duration = Duration::from_millis(100);

/// One node's handle on an in-memory store. Cloning shares it.
#[derive(Clone)]
pub struct FakeStore {
    shared: Arc<Shared>,
    node: NodeId,
}

impl Default for FakeStore {
    fn default() -> FakeStore {
        FakeStore { shared: Arc::default(), node: NodeId(1) }
    }
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    unlocked: Notify,
    /// Empty in a cluster of one.
    nodes: Mutex<BTreeMap<NodeId, Member>>,
    timer: Option<Arc<dyn Timer>>,
    temp: Option<Arc<TempSpace>>,
    /// The cluster version is still the oldest.
    upgrading: std::sync::atomic::AtomicBool,
}

/// A node of a cluster of fakes.
#[derive(Default)]
struct Member {
    gateway: Option<Arc<dyn Gateway>>,
    lease: Timestamp,
    cut_off: bool,
    time_may_be_behind: bool,
    /// Its lease was waited out by another node.
    revoked: bool,
    epoch: u64,
    failing_tells: usize,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Held for map operations only, never across an await; a panicking test poisons it, which must not
        // hide why.
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Member>> {
        // Taken before `state` where both are needed; otherwise as there.
        self.nodes.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// When a lease that is prolonged now ends.
    fn lease_from_now(&self) -> Timestamp {
        self.lock().tick().plus_micros(LEASE.as_micros() as u64)
    }

    fn timer(&self) -> &Arc<dyn Timer> {
        self.timer.as_ref().expect("a cluster of fakes has a timer")
    }

    fn finish(&self, txn: TxnId) {
        let mut state = self.lock();
        state.locks.retain(|_, holders| {
            holders.remove(&txn);
            !holders.is_empty()
        });
        state.waits.remove(&txn);
        state.active.remove(&txn);
        drop(state);
        self.unlocked.notify_waiters();
    }
}

impl FakeStore {
    /// While this is set, only the forms of the oldest cluster version may be written.
    pub fn set_upgrading(&self, upgrading: bool) {
        self.shared.upgrading.store(upgrading, std::sync::atomic::Ordering::Relaxed);
    }

    /// An empty store.
    pub fn new() -> FakeStore {
        FakeStore::default()
    }

    /// An empty store whose queries may spill.
    pub fn with_temp_space(temp: Arc<TempSpace>) -> FakeStore {
        FakeStore { shared: Arc::new(Shared { temp: Some(temp), ..Shared::default() }), node: NodeId(1) }
    }

    /// Nodes 1 to `n` on one store, which use this clock and timer.
    pub fn cluster(n: u32, clock: Arc<dyn Clock>, timer: Arc<dyn Timer>) -> Vec<FakeStore> {
        let shared = Shared {
            state: Mutex::new(State { wall: Some(clock), ..State::default() }),
            nodes: Mutex::new((1..=n).map(|id| (NodeId(id), Member::default())).collect()),
            timer: Some(timer),
            ..Shared::default()
        };
        let shared = Arc::new(shared);
        (1..=n).map(|id| FakeStore { shared: shared.clone(), node: NodeId(id) }).collect()
    }

    /// Cuts this node off from the others, so that it hears nothing, tells nothing and its lease is not
    /// prolonged; or joins it again: if its lease was ended meanwhile, it hears of that and has a new one.
    pub fn set_reachable(&self, reachable: bool) {
        let lost = {
            let mut nodes = self.shared.nodes();
            let Some(member) = nodes.get_mut(&self.node) else { return };
            member.cut_off = !reachable;
            if reachable && member.revoked { member.gateway.clone() } else { None }
        };
        if let Some(gateway) = lost {
            gateway.lease_lost();
        }
        if reachable && let Some(member) = self.shared.nodes().get_mut(&self.node) {
            member.revoked = false;
        }
    }

    /// What [`KvStore::time_may_be_behind`] says at this node of a cluster.
    pub fn set_time_may_be_behind(&self, may_be_behind: bool) {
        self.shared.nodes().entry(self.node).and_modify(|member| member.time_may_be_behind = may_be_behind);
    }

    /// From now on nodes have by themselves what was committed up to this timestamp
    /// ([`KvStore::readable_here`]).
    pub fn keep_here_until(&self, ts: Timestamp) {
        self.shared.lock().here_until = Some(ts);
    }

    /// The next `n` calls of this node to `tell_gateways` reach nobody and fail.
    pub fn fail_tells(&self, n: usize) {
        if let Some(member) = self.shared.nodes().get_mut(&self.node) {
            member.failing_tells = n;
        }
    }

    fn members(&self) -> Vec<NodeId> {
        let nodes = self.shared.nodes();
        if nodes.is_empty() { vec![self.node] } else { nodes.keys().copied().collect() }
    }

    /// Delivers to one node; `None`: it has no lease (any more).
    async fn tell(
        &self,
        to: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> Option<Result<(NodeId, Result<Bytes, String>), Error>> {
        let mut timeout = self.shared.timer().sleep(wait_max);
        loop {
            let gateway = {
                let mut nodes = self.shared.nodes();
                let member = nodes.get_mut(&to)?;
                let gateway = member.gateway.clone()?;
                if member.revoked {
                    return None;
                }
                if member.cut_off {
                    if self.shared.lock().tick() > member.lease {
                        (member.revoked, member.epoch) = (true, member.epoch + 1);
                        return None;
                    }
                    None
                } else {
                    Some(gateway)
                }
            };
            let pause = self.shared.timer().sleep(LEASE_POLL);
            let work = async {
                match gateway {
                    Some(gateway) => {
                        message_delay().await;
                        let answer = gateway.told(self.node, message.clone()).await;
                        message_delay().await;
                        Some(answer)
                    }
                    None => {
                        pause.await;
                        None
                    }
                }
            };
            let answer = tokio::select! {
                biased;
                answer = work => answer,
                () = &mut timeout => return Some(Err(Error::Unavailable(format!("node {to} does not answer")))),
            };
            if let Some(answer) = answer {
                return Some(Ok((to, answer)));
            }
        }
    }

    /// Forgets all row locks, as a new leaseholder does.
    pub fn lose_locks(&self) {
        self.shared.lock().locks.clear();
        self.shared.unlocked.notify_waiters();
    }

    /// The newest committed rows of a range, for assertions.
    pub fn rows(&self, range: &KeyRange) -> Vec<(Key, Value)> {
        let state = self.shared.lock();
        range_of(&state.rows, range)
            .filter_map(|(k, v)| v.last().and_then(|(_, v)| v.clone()).map(|v| (k.clone(), v)))
            .collect()
    }
}

async fn message_delay() {
    for _ in 0..MESSAGE_DELAY_YIELDS {
        tokio::task::yield_now().await;
    }
}
