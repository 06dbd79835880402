//! An idle node promises its hub to write nothing without notice. The hub then reuses its last answer.
//!
//!     writing ── two polls without a write ──▶ promised ── a write comes ──▶ revoking
//!        ▲──────────────── the hub's clock arrives, or the promise runs out ────┘
//!
//! A node *writes* while it coordinates or recovers a commit, or serves a request that may give a piece's
//! timestamp. Applying entries as a follower does not count.
//!
//! Invariants
//!   OB7  While a hub relies on a node's promise, that node has not written since the answer that carried it.
//!   OB8  When the node writes again, its clock has reached every snapshot that relied on the promise.
//!
//! Both hold across a restart. A node sets a flag in its directory before its first promise, and a process
//! that finds the flag starts as if it had just promised.
//!
//! How it fails: if a revocation gets no answer, writes wait until the promise has run out. Only then do the
//! invariants rest on clocks: OB7 on their rates, as a leader's lease does, and OB8 on their offsets too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{NodeId, bank};
use isochrone_txn::gate::Writing;

use crate::cluster::UNCERTAINTY;

/// A node promises at this poll in a row that finds no write. The first reports the last write, and cannot be
/// saved. Each further one costs a call: two messages, and a round trip for those who wait. A promise rides
/// on an answer, and its revocation costs one call too. So the node promises when one poll has been wasted.
/// No pause between writes then costs more than twice the calls that knowing its length would.
const IDLE_POLLS: u32 = 2;
/// A hub relies on a promise for this long after it has sent the poll.
const RELIED_ON_FOR: Duration = Duration::from_millis(400);
/// A promise that is not revoked binds for this long. By then the node's clock has passed the snapshots.
const BINDS_FOR: Duration = Duration::from_secs(1);
// The rates of two monotonic clocks may differ by a fifth.
const _: () = assert!((RELIED_ON_FOR.as_millis() + UNCERTAINTY.as_millis()) * 5 <= BINDS_FOR.as_millis() * 4);

/// What keeps a node from writing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Promise {
    /// `None`: only an earlier process would know.
    pub hub: Option<NodeId>,
    /// By the monotonic clock.
    pub until: Duration,
}

/// A node's own side. It has one promise at most.
#[derive(Default)]
pub(super) struct Promisor {
    /// Each write under way holds a clone.
    writing: Writing,
    idle_polls: u32,
    promise: Option<Promise>,
}

impl Promisor {
    /// The node has just started. Its earlier process may have promised a moment ago.
    pub fn restarted(&mut self, now: Duration) {
        if !bank::has("restart-forgets-the-promise") {
            self.promise = Some(Promise { hub: None, until: now + BINDS_FOR });
        }
    }

    /// The promise that still binds. The time is read only if there may be one.
    pub fn binding(&mut self, now: impl FnOnce() -> Duration) -> Option<Promise> {
        self.promise.take_if(|promise| promise.until <= now());
        self.promise
    }

    /// No promise is given or renewed while the result is held.
    pub fn begin_write(&mut self) -> Writing {
        self.idle_polls = 0;
        self.writing.clone()
    }

    pub fn revoked(&mut self) {
        self.promise = None;
    }

    /// Counts a poll. True: the node has been idle for long enough to promise.
    pub fn count_poll(&mut self) -> bool {
        let is_idle = Arc::get_mut(&mut self.writing).is_some() || bank::has("writing-node-promises");
        self.idle_polls = if is_idle { self.idle_polls.saturating_add(1) } else { 0 };
        self.idle_polls >= IDLE_POLLS
    }

    /// False: a promise to another hub still binds.
    pub fn promise(&mut self, hub: NodeId, now: Duration) -> bool {
        let is_free = self.binding(|| now).is_none_or(|promise| promise.hub == Some(hub))
            || bank::has("second-hub-takes-the-promise");
        if is_free {
            self.promise = Some(Promise { hub: Some(hub), until: now + BINDS_FOR });
        }
        is_free
    }
}

/// A reading of both clocks. The monotonic one may stand still while its machine is suspended (H8).
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub monotonic: Duration,
    pub wall: Duration,
}

struct Poll {
    sent: Moment,
    has_promise: bool,
}

/// The hub's side: the last poll of each node. A node has one poll under way at most.
#[derive(Default)]
pub(super) struct Ledger(BTreeMap<NodeId, Poll>);

impl Ledger {
    pub fn poll(&mut self, node: NodeId, sent: Moment) {
        self.0.insert(node, Poll { sent, has_promise: false });
    }

    /// The answer carries a promise. It is void if its revocation has overtaken it.
    pub fn promised(&mut self, node: NodeId) {
        self.0.entry(node).and_modify(|poll| poll.has_promise = true);
    }

    pub fn revoke(&mut self, node: NodeId) {
        if bank::has("overtaken-promise-counts") {
            self.0.entry(node).and_modify(|poll| poll.has_promise = false);
        } else {
            self.0.remove(&node);
        }
    }

    /// May a promise still bind its node? Any poll counts, because its answer may be late or lost.
    pub fn binds_any(&self, now: Duration) -> bool {
        self.0.values().any(|poll| now < poll.sent.monotonic + BINDS_FOR)
    }

    pub fn relies_on(&self, node: NodeId, now: Moment) -> bool {
        let Some(Poll { sent, has_promise: true }) = self.0.get(&node) else { return false };
        let mut age = now.monotonic.saturating_sub(sent.monotonic);
        if !bank::has("promise-outlasts-a-suspension") {
            age = age.max(now.wall.saturating_sub(sent.wall));
        }
        age < RELIED_ON_FOR || bank::has("promise-never-expires")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment { monotonic: Duration::ZERO, wall: Duration::ZERO };

    #[test]
    fn a_node_that_keeps_writing_never_promises() {
        let mut node = Promisor::default();
        for _ in 0..3 {
            drop(node.begin_write());
            assert!((1..IDLE_POLLS).all(|_| !node.count_poll()));
        }
        assert!(node.count_poll());
    }

    #[test]
    fn no_pause_costs_more_than_twice_the_fewest_calls() {
        for rounds in 1..20 {
            let mut node = Promisor::default();
            // Beyond the first poll: the wasted ones, and the revocation.
            let calls = (0..rounds).find(|_| node.count_poll()).map_or(rounds - 1, |wasted| wasted + 1);
            assert!(calls <= 2 * (rounds - 1).min(1), "{calls} calls in {rounds} rounds");
        }
    }

    #[test]
    fn a_restarted_node_outwaits_its_hub() {
        bank::assert_finds("restart-forgets-the-promise", || {
            let mut node = Promisor::default();
            node.restarted(Duration::ZERO);
            assert!(node.binding(|| (RELIED_ON_FOR + UNCERTAINTY) * 5 / 4).is_some());
            assert!(node.binding(|| BINDS_FOR).is_none());
        });
    }

    #[test]
    fn a_second_hub_waits_for_the_promise_to_the_first() {
        bank::assert_finds("second-hub-takes-the-promise", || {
            let mut node = Promisor::default();
            assert!(node.promise(NodeId(1), Duration::ZERO));
            assert!(!node.promise(NodeId(2), RELIED_ON_FOR));
            assert!(node.promise(NodeId(2), BINDS_FOR));
        });
    }

    #[test]
    fn either_clock_of_the_hub_ends_a_promise() {
        bank::assert_finds("promise-outlasts-a-suspension", || {
            let (mut ledger, node) = (Ledger::default(), NodeId(1));
            ledger.poll(node, START);
            ledger.promised(node);
            assert!(ledger.relies_on(node, START));
            assert!(!ledger.relies_on(node, Moment { monotonic: RELIED_ON_FOR, ..START }));
            assert!(!ledger.relies_on(node, Moment { wall: RELIED_ON_FOR, ..START }));
        });
    }
}
