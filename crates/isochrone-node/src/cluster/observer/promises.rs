//! An idle node promises its hubs to write nothing without notice. A hub then reuses its last answer.
//!
//!     writing ── some polls without a write ──▶ promised ── a write comes ──▶ revoking
//!        ▲──────────────── each hub's clock arrives, or its promise runs out ────┘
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

/// In a large region, a node promises at this poll in a row that finds no write. The first reports the last
/// write, and cannot be saved. Each further one costs a call: two messages, and a round trip for those who
/// wait. A promise rides on an answer, and its revocation costs one call too. So the node promises when one
/// poll has been wasted. No pause between writes then costs more than twice the calls that knowing its length
/// would.
pub(super) const IDLE_POLLS: u32 = 2;
/// The same in a small region. Its rounds are cheap, so only a load that is nearly all reads may cost a
/// writer a round trip.
pub(super) const IDLE_POLLS_IN_A_SMALL_REGION: u32 = 32;
/// A hub relies on a promise for this long after it has sent the poll.
const RELIED_ON_FOR: Duration = Duration::from_millis(400);
/// A promise that is not revoked binds for this long. By then the node's clock has passed the snapshots.
const BINDS_FOR: Duration = Duration::from_secs(1);
// The rates of two monotonic clocks may differ by a fifth.
const _: () = assert!((RELIED_ON_FOR.as_millis() + UNCERTAINTY.as_millis()) * 5 <= BINDS_FOR.as_millis() * 4);

/// Until when each promise keeps a node from writing, by the monotonic clock. The hubs of an earlier process
/// are not known, and stand under `None`.
pub(super) type Promises = BTreeMap<Option<NodeId>, Duration>;

/// A node's own side.
#[derive(Default)]
pub(super) struct Promisor {
    /// Each write under way holds a clone.
    writing: Writing,
    idle_polls: u32,
    promises: Promises,
}

impl Promisor {
    /// The node has just started. Its earlier process may have promised a moment ago.
    pub fn restarted(&mut self, now: Duration) {
        if !bank::has("restart-forgets-the-promise") {
            self.promises.insert(None, now + BINDS_FOR);
        }
    }

    /// The promises that still bind. The time is read only if there may be one.
    pub fn binding(&mut self, now: impl Fn() -> Duration) -> &Promises {
        self.promises.retain(|_, until| now() < *until);
        &self.promises
    }

    /// No promise is given or renewed while the result is held.
    pub fn begin_write(&mut self) -> Writing {
        self.idle_polls = 0;
        self.writing.clone()
    }

    pub fn revoked(&mut self, hub: NodeId) {
        self.promises.remove(&Some(hub));
    }

    /// The polls since the last write.
    pub fn idle_polls(&self) -> u32 {
        self.idle_polls
    }

    /// Counts a poll, and gives [`Promisor::idle_polls`].
    pub fn count_poll(&mut self) -> u32 {
        let is_idle = Arc::get_mut(&mut self.writing).is_some() || bank::has("writing-node-promises");
        self.idle_polls = if is_idle { self.idle_polls.saturating_add(1) } else { 0 };
        self.idle_polls
    }

    pub fn promise(&mut self, hub: NodeId, now: Duration) {
        if bank::has("second-hub-takes-the-promise") {
            self.promises.clear();
        }
        self.promises.insert(Some(hub), now + BINDS_FOR);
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
    /// When the last poll before it was sent that has brought a promise, or no answer.
    earlier: Option<Duration>,
}

/// The hub's side: the last poll of each node. A node has one poll under way at most.
#[derive(Default)]
pub(super) struct Ledger(BTreeMap<NodeId, Poll>);

impl Ledger {
    pub fn poll(&mut self, node: NodeId, sent: Moment) {
        let earlier = self.0.get(&node).map(|poll| poll.sent.monotonic);
        self.0.insert(node, Poll { sent, has_promise: false, earlier });
    }

    /// The answer carries no promise, so only an earlier one may bind the node.
    pub fn declined(&mut self, node: NodeId) {
        if let Some(Poll { sent, earlier: Some(monotonic), .. }) = self.0.remove(&node) {
            self.0
                .insert(node, Poll { sent: Moment { monotonic, ..sent }, has_promise: false, earlier: None });
        }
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

    /// May a promise still bind its node? A poll without an answer counts, because that may be late or lost.
    pub fn binds_any(&self, now: Duration) -> bool {
        self.0.values().any(|poll| now < poll.sent.monotonic + BINDS_FOR)
    }

    pub fn relies_on(&self, node: NodeId, now: Moment) -> bool {
        let Some(Poll { sent, has_promise: true, .. }) = self.0.get(&node) else { return false };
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
            assert!((1..IDLE_POLLS).all(|_| node.count_poll() < IDLE_POLLS));
        }
        assert_eq!(node.count_poll(), IDLE_POLLS);
    }

    #[test]
    fn no_pause_costs_more_than_twice_the_fewest_calls() {
        for rounds in 1..20 {
            let mut node = Promisor::default();
            // Beyond the first poll: the wasted ones, and the revocation.
            let promised = (0..rounds).find(|_| node.count_poll() >= IDLE_POLLS);
            let calls = promised.map_or(rounds - 1, |wasted| wasted + 1);
            assert!(calls <= 2 * (rounds - 1).min(1), "{calls} calls in {rounds} rounds");
        }
    }

    #[test]
    fn a_restarted_node_outwaits_its_hub() {
        bank::assert_finds("restart-forgets-the-promise", || {
            let mut node = Promisor::default();
            node.restarted(Duration::ZERO);
            assert!(!node.binding(|| (RELIED_ON_FOR + UNCERTAINTY) * 5 / 4).is_empty());
            assert!(node.binding(|| BINDS_FOR).is_empty());
        });
    }

    #[test]
    fn each_hub_has_a_promise_of_its_own() {
        bank::assert_finds("second-hub-takes-the-promise", || {
            let mut node = Promisor::default();
            node.promise(NodeId(1), Duration::ZERO);
            node.promise(NodeId(2), RELIED_ON_FOR);
            node.revoked(NodeId(2));
            assert_eq!(*node.binding(|| RELIED_ON_FOR), [(Some(NodeId(1)), BINDS_FOR)].into());
        });
    }

    #[test]
    fn a_hub_knows_which_polls_may_bind_a_node() {
        let (mut ledger, node) = (Ledger::default(), NodeId(1));
        ledger.poll(node, START);
        assert!(ledger.binds_any(Duration::ZERO), "the answer may be lost");
        ledger.declined(node);
        assert!(!ledger.binds_any(Duration::ZERO));
        ledger.poll(node, START);
        ledger.promised(node);
        for monotonic in [RELIED_ON_FOR, 2 * RELIED_ON_FOR] {
            ledger.poll(node, Moment { monotonic, ..START });
            ledger.declined(node);
            assert!(ledger.binds_any(monotonic) && !ledger.binds_any(BINDS_FOR));
        }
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
