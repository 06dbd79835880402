//! The waits for row locks in the [`wait_graph`], and the victims of their cycles. It needs no SQL session.
//!
//!     this node's table            gateway of B           leaseholder of k2        gateway of C ...
//!     A waits for k1, held by B ──▶ B waits for k2 ──────▶ k2 is held by C ──────▶ C waits for k1 ──▶ A: a cycle
//!
//! A cycle within one node is refused when it would be closed (RW2). For the others, a leaseholder follows
//! the waits of its table. A deadlock is broken about [`wait_graph::AGE_MIN`] + [`ROUND`] + four exchanges
//! per edge between nodes after it closed, well within a second in one region.
//!
//! Invariant DK1: the transaction with the highest id in a cycle gives way, whoever finds the cycle.
//!
//! Known gap: a wait of a read or a prepare for a foreign prepare is no edge. Recovery bounds it (R18).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{Key, NodeId, Timestamp, TxnId};
use isochrone_kv::RowWait;
use isochrone_kv::wait_graph::{self, Edges, Reach, WaitGraph};
use isochrone_net::BoxFuture;
use isochrone_shard::locks::Owner;

use super::Cluster;
use super::message::{self, Ask, Blockers, HeldLock};

/// From this age on, edges to earlier waiters count too. A cycle through the queue alone exists only where
/// modes differ, and among the waiters of one row the shorter cycle through its holder should be broken.
const QUEUE_COUNTS_AFTER: Duration = Duration::from_millis(400);
/// Between two rounds, while somebody waits.
const ROUND: Duration = Duration::from_millis(100);
/// Transactions looked at in one round.
const TXNS_MAX: usize = 4_096;
/// Edges from a wait that are followed.
const LEVELS_MAX: usize = 32;
/// Longest wait for one node's answer.
const ASK_WAIT_MAX: Duration = Duration::from_millis(500);
/// Obstacles told in one answer.
const TOLD_MAX: usize = 50_000;
/// Cycles broken in one round; the others follow in the next.
const CYCLES_MAX: usize = 64;

/// Identifies a wait for a row.
#[derive(Clone, PartialEq)]
struct Ticket {
    leaseholder: NodeId,
    key: Key,
    number: u64,
}

type Wait = wait_graph::Wait<Owner, Ticket>;
type Graph = WaitGraph<Owner, Ticket>;

struct Deadlock {
    cycle: Vec<Owner>,
    victim: Wait,
}

fn wait(gateway: NodeId, leaseholder: NodeId, Blockers { lock, ticket, holders, earlier }: Blockers) -> Wait {
    let ticket = Ticket { leaseholder, key: lock.key, number: ticket };
    Wait { waiter: Owner { txn: lock.txn, gateway }, ticket, holders, earlier }
}

/// DK1: the cycles through `starts`, each without the victims of those before it.
fn deadlocks(graph: &Graph, starts: &BTreeMap<Owner, Edges>) -> Vec<Deadlock> {
    let mut graph = graph.clone();
    let to_holders = starts.keys().map(|start| (start, &Edges::Holders));
    let searches = to_holders.chain(starts.iter().filter(|(_, edges)| **edges == Edges::All));
    let found = searches.filter_map(|(start, edges)| {
        let cycle = graph.cycle_through(*start, *edges)?;
        Some(Deadlock { victim: graph.remove(*cycle.iter().max()?).pop()?, cycle })
    });
    found.take(CYCLES_MAX).collect()
}

impl Cluster {
    /// Who stands in the way of these waiters here.
    pub(crate) fn blockers(&self, waits: &[HeldLock]) -> Vec<Blockers> {
        let mut told = 0;
        let mut out = Vec::new();
        for lock in waits {
            if told >= TOLD_MAX {
                break;
            }
            if let Some(o) = self.local.locks().obstacles(lock.txn, &lock.key) {
                told += 1 + o.holders.len() + o.earlier.len();
                out.push(Blockers {
                    lock: lock.clone(),
                    ticket: o.ticket,
                    holders: o.holders,
                    earlier: o.earlier,
                });
            }
        }
        out
    }

    /// A wait here ends for the sake of others.
    pub(crate) fn gives_way(&self, lock: &HeldLock, ticket: u64) {
        if self.local.locks().give_way(lock.txn, &lock.key, ticket) {
            tracing::info!(txn = %lock.txn, "a deadlock over several nodes was broken");
        }
    }

    async fn waits_at(&self, node: NodeId, txns: Vec<TxnId>) -> Vec<message::Wait> {
        if node == self.identity.node {
            return self.router.waits(&txns);
        }
        self.ask(node, &Ask::Waits { txns }, ASK_WAIT_MAX).await.unwrap_or_default()
    }

    async fn blockers_at(&self, node: NodeId, waits: Vec<HeldLock>) -> (NodeId, Vec<Blockers>) {
        if node == self.identity.node {
            return (node, self.blockers(&waits));
        }
        (node, self.ask(node, &Ask::Blockers { waits }, ASK_WAIT_MAX).await.unwrap_or_default())
    }

    /// One wait of each of these transactions, as their gateways and leaseholders report it now.
    async fn waits_of(&self, owners: Vec<Owner>) -> Vec<Wait> {
        let mut txns = BTreeMap::from_iter(owners.into_iter().map(|owner| (owner.txn, owner.gateway)));
        let mut by_gateway: BTreeMap<NodeId, Vec<TxnId>> = BTreeMap::new();
        for (txn, gateway) in &txns {
            by_gateway.entry(*gateway).or_default().push(*txn);
        }
        let waits = join_all(by_gateway.into_iter().map(|(node, txns)| self.waits_at(node, txns))).await;
        let mut by_node: BTreeMap<NodeId, Vec<HeldLock>> = BTreeMap::new();
        for wait in waits.into_iter().flatten() {
            by_node.entry(wait.node).or_default().push(wait.lock);
        }
        let ways = join_all(by_node.into_iter().map(|(node, waits)| self.blockers_at(node, waits))).await;
        let ways = ways.into_iter().flat_map(|(node, ways)| ways.into_iter().map(move |way| (node, way)));
        ways.filter_map(|(node, way)| Some(wait(txns.remove(&way.lock.txn)?, node, way))).collect()
    }

    /// See `KvStore::row_waits`.
    pub(crate) async fn row_waits(&self, txns: BTreeMap<TxnId, NodeId>) -> Vec<RowWait> {
        let row_wait = |wait: Wait| {
            let blockers = wait.blockers(Edges::All).map(|owner| owner.txn).collect();
            RowWait { txn: wait.waiter.txn, key: wait.ticket.key, ticket: wait.ticket.number, blockers }
        };
        let owners = txns.into_iter().map(|(txn, gateway)| Owner { txn, gateway }).collect();
        self.waits_of(owners).await.into_iter().map(row_wait).collect()
    }

    /// The waits at this node that are due in a round, and the edges that count for each waiter.
    fn due_waits(&self, round: u64) -> (Graph, BTreeMap<Owner, Edges>) {
        let now_us = self.clock.latest().micros();
        let age = |since: Timestamp| Duration::from_micros(now_us.saturating_sub(since.micros()));
        let before = Timestamp::from_micros(now_us.saturating_sub(wait_graph::AGE_MIN.as_micros() as u64));
        let mut waiting = self.local.locks().waiting(before);
        waiting.retain(|(_, _, since)| wait_graph::is_due(age(*since), round, ROUND));
        let (mut graph, mut starts) = (Graph::new([]), BTreeMap::new());
        for (owner, key, since) in waiting.into_iter().take(TXNS_MAX) {
            let Some(way) = self.blockers(&[HeldLock { txn: owner.txn, key }]).pop() else { continue };
            starts.entry(owner).or_insert_with(|| {
                graph.add(wait(owner.gateway, self.identity.node, way));
                if age(since) < QUEUE_COUNTS_AFTER { Edges::Holders } else { Edges::All }
            });
        }
        (graph, starts)
    }

    /// One round: breaks the deadlocks that waits at this node are part of.
    async fn break_deadlocks(&self, round: u64) {
        let (mut graph, starts) = self.due_waits(round);
        let edges =
            if starts.values().any(|edges| *edges == Edges::All) { Edges::All } else { Edges::Holders };
        let reach = Reach { edges, levels_max: LEVELS_MAX, vertices_max: TXNS_MAX };
        graph.follow(reach, |owners| self.waits_of(owners)).await;
        let gather_again = |suspected: Vec<Deadlock>| {
            let members = suspected.into_iter().flat_map(|deadlock| deadlock.cycle).collect();
            async move { Graph::new(self.waits_of(members).await) }
        };
        let confirmed = graph.confirmed(|graph| deadlocks(graph, &starts), gather_again).await;
        join_all(confirmed.into_iter().map(|deadlock| self.break_deadlock(deadlock))).await;
    }

    async fn break_deadlock(&self, Deadlock { cycle, victim }: Deadlock) {
        let Ticket { leaseholder, key, number: ticket } = victim.ticket;
        let lock = HeldLock { txn: victim.waiter.txn, key };
        tracing::info!(victim = %lock.txn, members = cycle.len(), "a deadlock over several nodes");
        if leaseholder == self.identity.node {
            self.gives_way(&lock, ticket);
        } else {
            let _found_again_if_lost =
                self.ask::<()>(leaseholder, &Ask::GiveWay { lock, ticket }, ASK_WAIT_MAX).await;
        }
    }

    /// Breaks deadlocks for as long as it is polled. Costs nothing while nobody waits.
    pub fn watch_deadlocks(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for round in 0..=u64::MAX {
                self.local.locks().contended().await;
                self.env.timer.sleep(ROUND).await;
                self.break_deadlocks(round).await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(n: u128) -> Owner {
        Owner { txn: TxnId(n), gateway: NodeId(1) }
    }

    fn graph(edges: &[(u128, &[u128], &[u128])]) -> Graph {
        let edge = |(from, holders, earlier): &(u128, &[u128], &[u128])| {
            let way = Blockers {
                lock: HeldLock { txn: TxnId(*from), key: b"k".to_vec() },
                ticket: 1,
                holders: holders.iter().map(|n| owner(*n)).collect(),
                earlier: earlier.iter().map(|n| owner(*n)).collect(),
            };
            wait(NodeId(1), NodeId(1), way)
        };
        Graph::new(edges.iter().map(edge))
    }

    fn found(edges: &[(u128, &[u128], &[u128])], starts: &[u128], old: bool) -> Vec<Vec<u128>> {
        let starts = starts.iter().map(|n| (owner(*n), if old { Edges::All } else { Edges::Holders }));
        let found = deadlocks(&graph(edges), &starts.collect());
        found.iter().map(|found| found.cycle.iter().map(|owner| owner.txn.0).collect()).collect()
    }

    #[test]
    fn the_shortest_cycle_through_a_wait_is_found() {
        assert_eq!(found(&[(1, &[2], &[]), (2, &[1], &[])], &[1], false), [[1, 2]]);
        assert_eq!(found(&[(1, &[2], &[]), (2, &[3], &[]), (3, &[1], &[])], &[2], false), [[2, 3, 1]]);
        assert_eq!(
            found(&[(1, &[2, 5], &[]), (2, &[3], &[]), (5, &[1], &[]), (3, &[1], &[])], &[1], false),
            [[1, 5]]
        );
        // A cycle that it leads to is not its own.
        assert!(found(&[(1, &[2], &[]), (2, &[3], &[]), (3, &[2], &[])], &[1], false).is_empty());
        assert!(found(&[(1, &[2], &[]), (2, &[3], &[])], &[1, 2], true).is_empty());
    }

    #[test]
    fn one_gives_way_for_all_cycles_that_it_is_in() {
        // Two found by different starts, one victim: 9 is in both.
        let edges: &[(u128, &[u128], &[u128])] = &[(1, &[9], &[]), (2, &[9], &[]), (9, &[1, 2], &[])];
        assert_eq!(found(edges, &[1, 2, 9], true), [[1, 9]]);
    }

    #[test]
    fn the_queue_counts_later_and_not_where_a_holder_is_to_blame() {
        // 1 holds the row that 7 and 5 wait for, and waits for 5.
        let edges: &[(u128, &[u128], &[u128])] = &[(7, &[1], &[]), (5, &[1], &[7]), (1, &[5], &[])];
        assert_eq!(found(edges, &[1, 5, 7], true), [[1, 5]]);
        // Through the queue alone: 3 shares the row with 4's and waits behind 8, which wants it alone.
        let edges: &[(u128, &[u128], &[u128])] = &[(8, &[4], &[]), (3, &[], &[8]), (4, &[3], &[])];
        assert!(found(edges, &[3, 8], false).is_empty());
        assert_eq!(found(edges, &[3, 8], true), [[3, 8, 4]]);
    }
}
