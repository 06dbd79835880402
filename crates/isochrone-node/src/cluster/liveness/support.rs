//! Extends a node's lease by promises of other nodes while its renewals do not get through (ADR 93).
//!
//!     holder   its renewal is overdue ──── Extend(end) ───▶ supporters: each promises a later end, in memory
//!     reader   a record has expired at T ─ Withdraw(T) ───▶ supporters: each lists its promises
//!
//! A record names the supporters of its lease: the voters of the meta range, and the nodes that were up at
//! the last renewal. No step here needs a disk or a shard, and nothing is sent while all leases are renewed.
//!
//! Invariants
//!   LV4  A lease reaches beyond its record only as far as a majority of its supporters has promised.
//!   LV5  A lease counts as over at T only if its record has expired, and so many supporters have answered
//!        with no promise above T that the others are no majority.
//!   LV6  A supporter that has answered for T extends no lease that ends at or below T.
//!   LV7  A supporter that restarts counts as having promised all that it could have. It promises nothing
//!        until its own lease has begun, which commits above every T that it has answered for (T5).
//!   LV8  A renewal records at least the extended end. While it is unknown whether it has changed the
//!        supporters, an extension needs a majority of the old ones and of the new ones.
//!   LV9  A node keeps its lease for as long as a majority of its supporters promises in time.
//!   LV10 The end of a lease is soon written to its record, and then needs no supporter any more.
//!   LV11 Recovery of the meta range ends all leases: the survivors begin new ones, and that of a removed
//!        node does not wait for silent supporters.
//!
//! The bound on what an earlier process has promised or held is the one place that trusts clocks: they must
//! differ by less than twice [`OFFSET_MAX`]. Removal trusts the operator that the node is gone.
//!
//! How it fails: while most supporters of a silent node are silent too, its lease counts as running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::sync::lock;
use isochrone_base::{NodeId, Timestamp, bank, keyspace, version};
use isochrone_kv::Error;

use super::lease::reached_by_majority;
use super::{NodeRecord, after};
use crate::cluster::calls::Call;
use crate::cluster::message::Message;
use crate::cluster::{Cluster, OFFSET_MAX};

/// How often a node looks whether its lease needs an extension.
pub(in crate::cluster) const EXTEND_EVERY: Duration = Duration::from_millis(250);
/// It does with less than this left. By then it has missed one renewal.
const EXTEND_BELOW: Duration = Duration::from_secs(3);
/// How far a promise reaches from when it is made.
const EXTENSION: Duration = Duration::from_secs(4);
/// How far beyond the start of a process the promises and extensions of the one before may reach.
const FORGOTTEN_FOR: Duration = EXTENSION.saturating_add(OFFSET_MAX.saturating_mul(2));
/// Longest wait for a supporter.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
/// The same for a node that starts, which can do without the answers.
const START_WAIT_MAX: Duration = Duration::from_millis(250);

impl Message for Timestamp {
    fn put(&self, out: &mut Vec<u8>) {
        put_ts(out, *self);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        r.ts()
    }
}

/// The answer to a withdrawal: the supporter's uptime in microseconds, and its highest promise to each node.
type Listing = (u64, Vec<(NodeId, Timestamp)>);

/// What this process has said as a supporter.
#[derive(Default)]
pub(super) struct Promises {
    /// One entry for each member that has asked.
    highest: BTreeMap<NodeId, Timestamp>,
    withdrawn: Timestamp,
}

impl Promises {
    /// No lease that ends at or below this is extended any more (LV6).
    pub fn withdraw(&mut self, at: Timestamp) {
        self.withdrawn = self.withdrawn.max(at);
    }
}

/// For each supporter that has answered: the bound on its forgotten promises, and those that it knows.
#[derive(Default)]
struct Answers(BTreeMap<NodeId, (Timestamp, BTreeMap<NodeId, Timestamp>)>);

impl Answers {
    /// The latest that a lease may end, if the supporters without an answer have promised `assumed` (LV5).
    fn end_of(&self, record: &NodeRecord, assumed: Timestamp) -> Timestamp {
        let promised = |supporter: &NodeId| match self.0.get(supporter) {
            Some((forgotten, known)) => known.get(&record.node).copied().unwrap_or_default().max(*forgotten),
            None => assumed,
        };
        record.expires.max(reached_by_majority(&record.supporters, promised))
    }
}

/// A node's three parts in this protocol: holder, supporter and reader.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct Support<'a>(pub &'a Cluster);

impl Support<'_> {
    /// The supporters that this node's record should name. Any choice is safe. With the meta range's voters
    /// among three or four, whoever can read the record also gets enough answers.
    pub(super) fn candidates(self) -> Vec<NodeId> {
        let cluster = self.0;
        let mut nodes = cluster.live();
        nodes.extend(cluster.router.descriptor(&keyspace::NODE).into_iter().flat_map(|d| d.members.voters));
        nodes.retain(|node| !cluster.is_fenced(*node));
        match nodes.len() > 1 && cluster.version().has(version::LEASE_SUPPORT) {
            true => nodes.into_iter().collect(),
            false => Vec::new(),
        }
    }

    /// Extends this node's lease if its renewal is overdue. To be called every [`EXTEND_EVERY`].
    pub async fn extend(self) {
        let (cluster, liveness) = (self.0, &self.0.liveness);
        let (held, now) = (liveness.lease(), cluster.clock.physical());
        let is_due = now < held && held < after(now, EXTEND_BELOW) && lock(&liveness.own).is_open;
        if !is_due || cluster.clocks.is_out() || bank::has("lease-is-never-extended") {
            return;
        }
        let supporters = BTreeSet::from_iter(lock(&liveness.own).supporters());
        let (call, mut promises) = (Call::Extend(held), BTreeMap::new());
        let mut calls = FuturesUnordered::new();
        for node in supporters {
            calls.push(ask::<Timestamp>(cluster, node, &call, ANSWER_WAIT_MAX));
        }
        while let Some(answer) = calls.next().await {
            let Some((node, until)) = answer else { continue };
            // The next process of this node relies on that bound (LV3).
            promises.insert(node, until.min(after(cluster.clock.physical(), EXTENSION)));
            if liveness.update(|lease| lease.extend(&promises)) {
                return;
            }
        }
    }

    /// Answers a node whose lease ends at `held` with a later end.
    pub fn promise(self, to: NodeId, held: Timestamp) -> Result<Timestamp, Error> {
        let cluster = self.0;
        let is_starting = cluster.liveness.epoch() == 0 && !bank::has("starting-node-promises");
        if is_starting || cluster.clocks.is_out() {
            return Err(Error::Unavailable("this node does not serve".into()));
        }
        let (now, mut promises) = (cluster.clock.physical(), lock(&cluster.liveness.promises));
        // A request that is late by this clock would only make readers wait.
        if held <= promises.withdrawn.max(now) && !bank::has("promise-after-withdrawal") {
            return Err(Error::Unavailable(format!("the lease of node {to} has ended at {held}")));
        }
        let highest = promises.highest.entry(to).or_default();
        *highest = after(now, EXTENSION).max(*highest);
        Ok(*highest)
    }

    /// Answers a node that has read the records at this timestamp.
    pub fn withdraw(self, at: Timestamp) -> Result<Listing, Error> {
        let cluster = self.0;
        if !cluster.clocks.is_out() && at > after(cluster.clock.now(), EXTENSION) {
            return Err(Error::Unavailable(format!("{at} is too far ahead of this node's clock")));
        }
        let mut promises = lock(&cluster.liveness.promises);
        promises.withdraw(at);
        Ok((self.uptime_us(), promises.highest.clone().into_iter().collect()))
    }

    /// Raises `expires` to the end with extensions, in those records that had expired when they were read.
    pub(super) async fn add_extensions(self, at: Timestamp, records: &mut [NodeRecord]) {
        let expired = Vec::from_iter(records.iter().filter(|r| r.expires <= at).cloned());
        if bank::has("reader-ignores-extensions") {
            return;
        }
        let answers = self.gather(at, &expired, ANSWER_WAIT_MAX).await;
        for record in records.iter_mut().filter(|r| r.expires <= at) {
            let is_removed = self.0.is_fenced(record.node) && !bank::has("removed-node-keeps-its-lease");
            record.expires = answers.end_of(record, if is_removed { at } else { after(at, EXTENSION) });
        }
    }

    /// The latest that the lease of this node's earlier process may end, whose record this is (LV3).
    pub(super) async fn earlier_end(self, at: Timestamp, record: &NodeRecord) -> Timestamp {
        let bound = self.forgotten_until(self.uptime_us());
        if bound <= record.expires || bank::has("restart-ignores-extensions") {
            return record.expires;
        }
        let answers = self.gather(at, std::slice::from_ref(record), START_WAIT_MAX).await;
        answers.end_of(record, bound).min(bound)
    }

    /// Withdraws support at a timestamp, until the answers rule out that these leases were extended past it.
    async fn gather(self, at: Timestamp, records: &[NodeRecord], wait_max: Duration) -> Answers {
        let supporters = BTreeSet::from_iter(records.iter().flat_map(|r| r.supporters.clone()));
        let (call, mut answers) = (Call::Withdraw(at), Answers::default());
        let mut calls = FuturesUnordered::new();
        for node in supporters {
            calls.push(ask::<Listing>(self.0, node, &call, wait_max));
        }
        while let Some(answer) = calls.next().await {
            let Some((node, (uptime_us, known))) = answer else { continue };
            let forgotten = match bank::has("forgotten-promises-ignored") {
                true => Timestamp::MIN,
                false => self.forgotten_until(uptime_us),
            };
            answers.0.insert(node, (forgotten, known.into_iter().collect()));
            if records.iter().all(|r| answers.end_of(r, Timestamp::MAX) <= at.max(r.expires)) {
                break;
            }
        }
        answers
    }

    fn uptime_us(self) -> u64 {
        self.0.env.clock.monotonic_ns().saturating_sub(self.0.started_ns) / 1_000
    }

    /// The bound on what a process of this age has forgotten (LV7). It goes by this node's clock, so a
    /// supporter can answer although its own is wrong or not yet checked.
    fn forgotten_until(self, uptime_us: u64) -> Timestamp {
        after(self.0.clock.now(), FORGOTTEN_FOR).minus_micros(uptime_us)
    }
}

async fn ask<T: Message>(
    cluster: &Cluster,
    node: NodeId,
    call: &Call,
    wait_max: Duration,
) -> Option<(NodeId, T)> {
    Some((node, cluster.order(node, call, wait_max).await.ok()?))
}
