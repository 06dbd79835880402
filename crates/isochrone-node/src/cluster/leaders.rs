//! Leadership transfers, including those that drain a node before it stops.
//!
//! A transfer is graceful (R1): the leaseholder stops serving, writes the highest timestamp it ever served into the log,
//! and only then lets Raft move the leadership. If that does not happen in time, it serves again.
//!
//! A node that drains, is slow (HF4), or has a faulty clock (CK1) or disk, gives its own away and is given
//! none. The allocator leaves a shard alone for [`PINNED_FOR`] after its leader was placed by hand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use isochrone_base::{NodeId, ShardId, Term, bank};
use isochrone_consensus::GroupStatus;
use isochrone_kv::Error;
use isochrone_net::BoxFuture;
use isochrone_placement::Health;

use super::Cluster;
use super::background::{SECOND, ended, tried};
use super::mesh::Pace;
use super::message::Ask;

/// Longest wait for a transfer; past it the old leader serves again.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longest wait for another node to do a transfer.
pub(super) const ASK_WAIT_MAX: Duration = Duration::from_secs(6);
/// Pause between two rounds of giving leaderships away before a stop.
const GIVE_AWAY_PAUSE: Duration = Duration::from_millis(50);
/// Leaderships that are given away at once.
const GIVEN_AT_ONCE: usize = 256;
/// A leader placed by hand stays where it is for this long.
const PINNED_FOR: Duration = Duration::from_secs(300);
/// Entries that a follower may be behind and still be given the leadership.
const BEHIND_MAX: u64 = 1_000;
/// The shard whose leader places the others: it holds the meta range.
pub(super) const META_SHARD: ShardId = ShardId(1);

/// Shards whose leaders were placed by hand.
#[derive(Default)]
pub struct Pins(Mutex<BTreeMap<ShardId, u64>>);

impl Pins {
    /// From now on for a while.
    pub fn pin(&self, shard: ShardId, now_ns: u64) {
        let until = now_ns + PINNED_FOR.as_nanos() as u64;
        let mut pins = self.0.lock().expect("nothing panics while it is held");
        pins.retain(|_, until| *until > now_ns);
        pins.insert(shard, until);
    }

    pub(super) fn is_pinned(&self, shard: ShardId, now_ns: u64) -> bool {
        let pins = self.0.lock().expect("nothing panics while it is held");
        pins.get(&shard).is_some_and(|until| *until > now_ns)
    }
}

/// May this follower become the leader?
fn is_ready(status: &GroupStatus, node: NodeId) -> bool {
    status.followers.iter().any(|f| {
        f.node == node
            && f.recently_active
            && f.pending_snapshot.is_none()
            && f.matched + BEHIND_MAX >= status.last_index
    })
}

/// The leader of the highest term that a shard's replicas report. One that has restarted may not know it.
fn newest_leader(
    shard: ShardId,
    reports: impl Iterator<Item = (Term, Option<NodeId>)>,
) -> Result<NodeId, Error> {
    let (_, leader) = reports.max().ok_or_else(|| Error::NoSuch(format!("shard {shard} does not exist")))?;
    leader.ok_or_else(|| Error::Unavailable(format!("shard {shard} has no leader now; try again")))
}

/// What speaks against a node as the next leader, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    is_unfit: bool,
    is_slow: bool,
    is_on_probation: bool,
}

impl Cluster {
    /// Moves a leadership; this node has it.
    pub(crate) async fn transfer_here(&self, shard: ShardId, to: NodeId) -> Result<(), Error> {
        let unavailable = |e: isochrone_shard::api::Error| Error::Unavailable(e.to_string());
        let status = self.group(shard).await?;
        if to == self.identity.node {
            return Ok(());
        }
        if !status.members.voters.contains(&to) {
            return Err(Error::NoSuch(format!("node {to} has no replica of shard {shard}")));
        }
        if self.peers_lock().get(&to).is_some_and(|p| p.news.out_of_service) {
            return Err(Error::Unavailable(format!(
                "node {to} is out of service: its clock is out of bounds"
            )));
        }
        if !is_ready(&status, to) {
            return Err(Error::Unavailable(format!(
                "node {to} does not answer, or lags behind in shard {shard}"
            )));
        }
        // With a clock that was never set, nothing was served that the next one would have to know of.
        // A delayed node would pause the shard for longer than the next one waits for the read limit.
        if self.clock.is_set() && self.mesh.pace() != Pace::Delayed {
            self.local.hand_over(shard).await.map_err(unavailable)?;
            if let Some(leaving) = self.local.shards().get(shard) {
                self.send_locks(leaving.ranges().start(), to).await;
            }
        } else if let Some(leaving) = self.local.shards().get(shard) {
            self.local.end_read_leases(&leaving).await.map_err(unavailable)?;
        }
        let moved = self.groups.transfer(shard, to);
        let result = tokio::select! {
            biased;
            answer = moved => answer.map_err(|_| "the store loop has ended".to_string()).and_then(|r| r),
            () = self.env.timer.sleep(TRANSFER_WAIT_MAX) => Err("it did not happen in time".into()),
        };
        if let Err(why) = result {
            // Harmless where the leadership has moved after all: then this node does not lead.
            let _serves_again = self.local.resume(shard).await;
            return Err(Error::Unavailable(format!("shard {shard} was not transferred to node {to}: {why}")));
        }
        Ok(())
    }

    pub(super) async fn group(&self, shard: ShardId) -> Result<GroupStatus, Error> {
        let status = self.groups.status_of(vec![shard]).await.map_err(ended)?.remove(&shard);
        status.ok_or_else(|| Error::Unavailable(format!("shard {shard} has no replica here")))
    }

    /// Moves a leadership, wherever it is, because somebody asks for it.
    pub(crate) async fn transfer(&self, shard: ShardId, to: NodeId) -> Result<(), Error> {
        let leader = self.leader_of(shard).await?;
        self.pin_everywhere(shard).await;
        if leader == to {
            return Ok(());
        }
        self.move_leader(shard, leader, to).await
    }

    async fn leader_of(&self, shard: ShardId) -> Result<NodeId, Error> {
        let all = self.services()?.replicas_anywhere().await?;
        newest_leader(shard, all.into_iter().filter(|r| r.shard == shard).map(|r| (r.term, r.leader)))
    }

    pub(super) async fn move_leader(&self, shard: ShardId, from: NodeId, to: NodeId) -> Result<(), Error> {
        if from == self.identity.node {
            return self.within(ASK_WAIT_MAX, self.transfer_here(shard, to)).await;
        }
        self.ask(from, &Ask::Transfer { shard, to }, ASK_WAIT_MAX).await
    }

    async fn pin_everywhere(&self, shard: ShardId) {
        self.pins.pin(shard, self.env.clock.monotonic_ns());
        let ask = Ask::Pin { shard };
        let told = self.live().into_iter().filter(|n| *n != self.identity.node);
        let told = told.map(|node| self.ask::<()>(node, &ask, TRANSFER_WAIT_MAX));
        // Who does not hear it may move the leader again: a nuisance, no harm.
        let _heard = futures_util::future::join_all(told).await;
    }

    /// The other nodes that are there and may lead.
    pub(super) fn fit_others(&self) -> Vec<NodeId> {
        let (others, peers) = (self.others(), self.peers_lock());
        others.filter(|n| peers.get(n).is_some_and(|p| !p.news.draining && !p.news.out_of_service)).collect()
    }

    /// The best of the allowed voters that are up to date, for a leadership that this node gives up. Equals
    /// take turns by shard.
    pub(super) fn successor(
        &self,
        shard: ShardId,
        status: &GroupStatus,
        is_allowed: impl Fn(&NodeId) -> bool,
    ) -> Option<(Rank, NodeId)> {
        let (fit, paces) = (self.fit_others(), self.mesh.paces());
        let ranked = |node: &NodeId| {
            let pace = paces.get(node).filter(|_| !bank::has("slow-node-succeeds-a-leader"));
            let pace = pace.copied().unwrap_or(Pace::Normal);
            let (is_unfit, is_slow) = (!fit.contains(node), pace.is_slow());
            (Rank { is_unfit, is_slow, is_on_probation: pace != Pace::Normal }, *node)
        };
        let voters = status.members.voters.iter().filter(|node| is_allowed(node) && is_ready(status, **node));
        let mut equals = Vec::from_iter(voters.map(ranked));
        let best = equals.iter().min()?.0;
        equals.retain(|(rank, _)| *rank == best);
        Some(equals[shard.0 as usize % equals.len()])
    }

    /// Gives leaderships and sequences away whenever this node should have none. A transfer that takes long
    /// delays no other. Never ends.
    pub(super) async fn keep_giving_away(self: Arc<Cluster>) {
        let (mut due, mut busy, mut transfers) = (Vec::new(), BTreeSet::new(), FuturesUnordered::new());
        loop {
            let mut pause = self.env.timer.tick(SECOND);
            loop {
                while transfers.len() < GIVEN_AT_ONCE
                    && let Some(shard) = due.pop()
                {
                    busy.insert(shard);
                    transfers.push(self.give_away(shard).map(move |()| shard));
                }
                let may_begin = transfers.is_empty() || !bank::has("transfers-go-in-rounds");
                tokio::select! {
                    biased;
                    Some(shard) = transfers.next() => { busy.remove(&shard); }
                    () = self.mesh.is_slow.notified(), if may_begin => break,
                    () = &mut pause, if may_begin => break,
                }
            }
            if let Some(gateway) = self.liveness.gateway() {
                let mut slow = self.mesh.delayed_nodes();
                slow.extend(self.mesh.slow_nodes());
                gateway.set_slow_nodes(slow.into_iter().collect());
            }
            if due.is_empty() {
                // The meta range goes first.
                due = self.unwanted().into_iter().rev().filter(|shard| !busy.contains(shard)).collect();
            }
        }
    }

    /// One attempt for each leadership, if this node should have none.
    pub(super) async fn give_away_if_unfit(&self) {
        let unwanted = futures_util::stream::iter(self.unwanted());
        unwanted.for_each_concurrent(GIVEN_AT_ONCE, |shard| self.give_away(shard)).await;
    }

    fn is_slow(&self) -> bool {
        self.mesh.pace().is_slow() && !bank::has("slow-node-keeps-its-leaders")
    }

    /// The shards that this node leads, if it should lead none.
    fn unwanted(&self) -> Vec<ShardId> {
        match self.health() != Health::Live || self.is_slow() {
            true => self.local.shards().leading().into_iter().map(|(shard, _)| shard).collect(),
            false => Vec::new(),
        }
    }

    async fn give_away(&self, shard: ShardId) {
        let (is_live, is_slow) = (self.health() == Health::Live, self.is_slow());
        if is_live && !is_slow {
            return;
        }
        let given = self.within(ASK_WAIT_MAX, async {
            let status = self.group(shard).await?;
            // One slow node does not pass its leaderships to another.
            if let Some((rank, to)) = self.successor(shard, &status, |_| true)
                && !rank.is_unfit
                && !(rank.is_slow && is_live)
            {
                self.transfer_here(shard, to).await?;
                metrics::counter!("isochrone_slow_node_transfers_total").increment(u64::from(is_slow));
            }
            Ok(())
        });
        tried("giving a leadership away", given.await);
    }

    /// From now on this node leads nothing that others can.
    pub(super) async fn drain(&self) {
        self.liveness.set_draining(true);
        self.review_hubs();
        self.give_away_if_unfit().await;
    }

    /// Before a stop: gives every leadership away that others can take, and retires as a hub, within bounds.
    pub fn give_all_away(&self, wait_max: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.liveness.set_draining(true);
            self.review_hubs();
            let given = async {
                while self.led() > 0 && self.live().len() > 1 {
                    self.exchange_news().await;
                    self.give_away_if_unfit().await;
                    self.env.timer.sleep(GIVE_AWAY_PAUSE).await;
                }
                while self.router.observer.awaits_revocations() {
                    self.env.timer.sleep(GIVE_AWAY_PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                () = given => {}
                () = self.env.timer.sleep(wait_max) => {}
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_replica_of_the_highest_term_may_name_the_leader() {
        let leader = |reports: &[_]| newest_leader(ShardId(3), reports.iter().copied());
        assert_eq!(leader(&[(6, Some(NodeId(3))), (7, Some(NodeId(2))), (7, None)]), Ok(NodeId(2)));
        assert!(matches!(leader(&[(6, Some(NodeId(3))), (7, None)]), Err(Error::Unavailable(_))));
        assert!(matches!(leader(&[]), Err(Error::NoSuch(_))));
    }

    #[test]
    fn pins_end() {
        let pins = Pins::default();
        pins.pin(ShardId(3), 5);
        assert!(pins.is_pinned(ShardId(3), 6) && !pins.is_pinned(ShardId(4), 6));
        assert!(!pins.is_pinned(ShardId(3), 6 + PINNED_FOR.as_nanos() as u64));
    }
}
