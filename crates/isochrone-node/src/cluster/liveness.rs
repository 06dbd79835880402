//! Nodes' records in the system keys: who is alive, and until when a node may use what it knows of the schema.
//!
//!     key `n` node id     epoch, expires, cluster address, SQL address, draining, end of the lease before,
//!                         supporters
//!
//! A node renews its record every [`RENEW_EVERY`] for [`LEASE`] from then. The record is the node's schema lease: as long as it
//! runs, the node may use its cached catalog, and all its transactions have `max_ts` at most at its end (R11.6).
//! While renewals do not get through, other nodes extend the lease beyond its record (`support`).
//!
//! Invariants
//!   LV1  A renewal commits at or below the end of the lease it renews (`max_ts`): whoever reads at T
//!        above its end, extensions included, knows that this lease is over for good.
//!   LV2  A lease that begins (at start, and after a lapse) counts only after the query layer was told that the old one was
//!        lost ([`Gateway::lease_lost`]): it reads the catalog again, behind a write of the catalog's version that no DDL
//!        transaction survives that did not know of this node (CAT5).
//!
//!   LV3  A node that starts again may begin a lease while that of its earlier process runs, and what that one sent off may still be
//!        done under it. The record says when it ends, and until then nobody counts it as over.
//!   LV12 A node on an extended lease lists no gateway that it has given up and has no news from.
//!
//! [`Liveness::tell`] reaches every other node whose lease runs, or waits its lease out: after it, no other node acts
//! on knowledge from before without having answered.
//!
//! A node whose cluster has no other node needs no lease: it ends never, and nothing is written. The first node that
//! joins changes that ([`Liveness::leave_alone`]) before it gets its id.
//!
//! How it fails: a node that reaches neither the system keys nor most of its supporters loses its lease.
//! Statements wait, then fail (57P03). A new lease needs the system keys.

mod lease;
mod roster;
pub(super) mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Event, KeyRange, NodeId, Timestamp, bank, keyspace};
use isochrone_env::Timer;
use isochrone_kv::{Error, Gateway, Isolation, KvStore, Lock, ScanOptions, TxnOptions};
use isochrone_net::{BoxFuture, CallError, Lane, Network};
use isochrone_txn::retry::retry;

use self::lease::Lease;
use self::roster::{Attempt, Roster};
use self::support::{Promises, Support};
use super::Cluster;
use super::message::{Kind, Message};

/// How often a lease is renewed.
pub const RENEW_EVERY: Duration = Duration::from_millis(1_500);
/// How long a lease runs from its renewal. Four renewals may be missed.
pub const LEASE: Duration = Duration::from_secs(6);
/// Attempts of one renewal: the next one comes soon.
const ATTEMPTS_MAX: u32 = 5;
/// Pause before a node that did not answer is told again.
const TELL_PAUSE: Duration = Duration::from_millis(100);
/// Nodes read from the records at most.
const NODES_MAX: usize = 10_000;

/// A node's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRecord {
    /// The node.
    pub node: NodeId,
    /// Counts its leases.
    pub epoch: u64,
    /// End of its lease.
    pub expires: Timestamp,
    /// Where other nodes reach it.
    pub address: String,
    /// Where SQL clients reach it.
    pub sql: String,
    /// It gives its shards away and stops soon.
    pub draining: bool,
    /// End of the lease before: what an earlier process of the node sent off may still be done until then (LV3).
    pub before: Timestamp,
    /// The nodes of which a majority may extend the lease (LV4). None before cluster version 4.
    pub supporters: Vec<NodeId>,
}

impl Message for NodeRecord {
    fn put(&self, out: &mut Vec<u8>) {
        use isochrone_base::codec::{put_bytes, put_u64};
        put_u64(out, u64::from(self.node.0));
        put_u64(out, self.epoch);
        put_ts(out, self.expires);
        put_bytes(out, self.address.as_bytes());
        put_bytes(out, self.sql.as_bytes());
        out.push(u8::from(self.draining));
        put_ts(out, self.before);
        if !self.supporters.is_empty() {
            self.supporters.put(out);
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let text = |b: Bytes| String::from_utf8(b.to_vec()).map_err(|_| DecodeError::Invalid("text"));
        Ok(NodeRecord {
            node: NodeId(r.u32()?),
            epoch: r.u64()?,
            expires: r.ts()?,
            address: text(r.bytes()?)?,
            sql: text(r.bytes()?)?,
            draining: r.u8()? != 0,
            // Records were written without it before.
            before: if r.remaining() == 0 { Timestamp::MIN } else { r.ts()? },
            supporters: if r.remaining() == 0 { Vec::new() } else { Vec::take(r)? },
        })
    }
}

fn decode(bytes: &Bytes) -> Result<NodeRecord, Error> {
    NodeRecord::decode(bytes.clone()).map_err(|e| Error::Internal(format!("a node's record: {e}")))
}

fn after(ts: Timestamp, by: Duration) -> Timestamp {
    ts.plus_micros(by.as_micros() as u64)
}

/// Why not every gateway was told. Without `silent` nodes, the records were not read or an earlier lease ran.
fn unanswered(silent: &[NodeId], waited: Duration) -> String {
    let what = format!("some nodes neither answered nor lost their lease within {waited:?}");
    if silent.is_empty() {
        return what;
    }
    let nodes = Vec::from_iter(silent.iter().map(NodeId::to_string)).join(", ");
    format!(
        "{what} ({nodes}); start them, or remove those that are lost with \"isochrone node decommission\""
    )
}

/// This node's lease, and the way to the others.
pub struct Liveness {
    node: NodeId,
    address: String,
    sql: String,
    network: Arc<dyn Network>,
    timer: Arc<dyn Timer>,
    cluster: OnceLock<Weak<Cluster>>,
    gateway: OnceLock<Arc<dyn Gateway>>,
    own: Mutex<Lease>,
    /// The lease has a later end.
    prolonged: Event,
    promises: Mutex<Promises>,
    /// End of the lease, for readers that take no lock; `MAX`: alone.
    expires: AtomicU64,
    /// The lease's epoch; 0: alone, or it has not begun.
    epoch: AtomicU64,
    draining: AtomicBool,
    /// The record is written by one task at a time.
    changing: tokio::sync::Mutex<()>,
    /// What was read last, for who can do with something old.
    known: Mutex<Vec<NodeRecord>>,
    /// Whom [`Liveness::tell`] has reached last.
    roster: Mutex<Option<Roster>>,
}

impl Liveness {
    /// A lease that has not begun; `alone`: none is needed.
    pub fn new(
        node: NodeId,
        address: String,
        sql: String,
        alone: bool,
        network: Arc<dyn Network>,
        timer: Arc<dyn Timer>,
    ) -> Liveness {
        let expires = if alone { Timestamp::MAX } else { Timestamp::MIN };
        Liveness {
            node,
            address,
            sql,
            network,
            timer,
            cluster: OnceLock::new(),
            gateway: OnceLock::new(),
            own: Mutex::default(),
            prolonged: Event::new(),
            promises: Mutex::default(),
            expires: AtomicU64::new(expires.0),
            epoch: AtomicU64::new(0),
            draining: AtomicBool::new(false),
            changing: tokio::sync::Mutex::new(()),
            known: Mutex::new(Vec::new()),
            roster: Mutex::default(),
        }
    }

    /// The way to the records and to the supporters. Once.
    pub fn set_cluster(&self, cluster: Weak<Cluster>) {
        let _second = self.cluster.set(cluster);
    }

    /// The query layer of this node. Once.
    pub fn set_gateway(&self, gateway: Arc<dyn Gateway>) {
        let _second = self.gateway.set(gateway);
    }

    /// The query layer of this node, once there is one.
    pub fn gateway(&self) -> Option<&Arc<dyn Gateway>> {
        self.gateway.get()
    }

    /// Until when this node may use what it knows of the schema.
    pub fn lease(&self) -> Timestamp {
        Timestamp(self.expires.load(Ordering::Acquire))
    }

    /// Changes the lease, and publishes its end.
    fn update<T>(&self, change: impl FnOnce(&mut Lease) -> T) -> T {
        let mut own = lock(&self.own);
        let result = change(&mut own);
        let has_moved = self.expires.swap(own.end.0, Ordering::AcqRel) != own.end.0;
        drop(own);
        if has_moved {
            self.prolonged.notify();
            if let Some(gateway) = self.gateway() {
                gateway.lease_changed();
            }
        }
        result
    }

    /// Lets the lease run out. The next call of [`Liveness::keep`] begins another one.
    pub(super) fn close(&self) {
        lock(&self.own).is_open = false;
    }

    /// Has this node reached the meta range lately, so that its lease runs without an extension?
    pub fn is_renewed(&self) -> bool {
        let recorded = lock(&self.own).recorded;
        self.is_alone() || self.cluster().is_ok_and(|cluster| recorded > cluster.clock.physical())
    }

    /// The epoch of the lease; 0 without one.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Does this node do without a lease?
    pub fn is_alone(&self) -> bool {
        self.lease() == Timestamp::MAX
    }

    /// Says in the record whether this node will stop.
    pub fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Release);
    }

    /// Is it going to stop?
    pub fn draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    fn cluster(&self) -> Result<Arc<Cluster>, Error> {
        let cluster = self.cluster.get().and_then(Weak::upgrade);
        cluster.ok_or_else(|| Error::Unavailable("the node is going down".into()))
    }

    fn record(
        &self,
        epoch: u64,
        expires: Timestamp,
        before: Timestamp,
        supporters: Vec<NodeId>,
    ) -> NodeRecord {
        NodeRecord {
            node: self.node,
            epoch,
            expires,
            address: self.address.clone(),
            sql: self.sql.clone(),
            draining: self.draining(),
            before,
            supporters,
        }
    }

    /// Renews the lease, or begins one. To be called every [`RENEW_EVERY`].
    ///
    /// # Errors
    /// The system keys cannot be reached: the lease runs on to its end, unless it is extended.
    pub async fn keep(&self) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        if self.is_alone() {
            return Ok(());
        }
        let cluster = self.cluster()?;
        // The router refuses only requests to other nodes, and this one may still lead the meta range.
        if cluster.router.is_clock_ahead() && !bank::has("requests-spread-a-bad-clock") {
            return Err(Error::Unavailable("this node's time is ahead of the others'".into()));
        }
        if self.is_renewable(cluster.clock.now()) && self.renew(&cluster).await? {
            return Ok(());
        }
        self.begin(&cluster).await
    }

    fn is_renewable(&self, now: Timestamp) -> bool {
        let own = lock(&self.own);
        own.is_open && own.end > now
    }

    /// LV1. False: the lease is over.
    async fn renew(&self, cluster: &Cluster) -> Result<bool, Error> {
        let (store, options) = (cluster.store()?, TxnOptions::default());
        let backoff = store.coordinator().backoff();
        let renewed = retry(&*store, backoff, &options, ATTEMPTS_MAX, |mut txn| async move {
            let key = keyspace::node_key(self.node);
            let old = txn.get(&key, Lock::None).await?.as_ref().map(decode).transpose()?;
            let Some(old) = old.filter(|_| self.is_renewable(cluster.clock.now())) else { return Ok(None) };
            let wanted = Support(cluster).candidates();
            // In one step, so that the record covers all that only the old supporters have promised (LV8).
            let (held, supporters) = self.update(|lease| (lease.end, lease.propose(wanted)));
            let next = self.record(old.epoch, after(txn.read_ts(), LEASE).max(held), old.before, supporters);
            txn.set_max_ts(held);
            txn.put(key, Some(next.encode().into()))?;
            txn.commit().await?;
            Ok::<_, Error>(Some(next))
        })
        .await;
        match renewed {
            Ok(Some(record)) => {
                self.update(|lease| lease.confirm(record.expires, record.supporters));
                Ok(true)
            }
            Ok(None) => Ok(false),
            // A renewal that may have happened is no lease; another one follows.
            Err(_) if !self.is_renewable(store.now()) => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// LV2.
    async fn begin(&self, cluster: &Cluster) -> Result<(), Error> {
        self.close();
        let (store, options) = (cluster.store()?, TxnOptions::default());
        let backoff = store.coordinator().backoff();
        let begun = retry(&*store, backoff, &options, ATTEMPTS_MAX, |mut txn| async move {
            let key = keyspace::node_key(self.node);
            let old = txn.get(&key, Lock::None).await?.as_ref().map(decode).transpose()?;
            let (at, held) = (txn.read_ts(), lock(&self.own).end);
            let before = match &old {
                Some(old) if self.epoch() == 0 => Support(cluster).earlier_end(at, old).await,
                Some(old) => old.expires.max(held),
                None => held,
            };
            let epoch = old.map_or(1, |old| old.epoch + 1);
            let next =
                self.record(epoch, after(at, LEASE).max(before), before, Support(cluster).candidates());
            txn.put(key, Some(next.encode().into()))?;
            roster::note_begin(&mut *txn, self.node).await?;
            let committed = txn.commit().await?;
            Ok::<_, Error>((next, committed))
        });
        let (record, committed) = begun.await?;
        if let Some(gateway) = self.gateway.get() {
            gateway.lease_lost();
        }
        // In this order: who sees the epoch may promise (LV7), and who sees the new lease sees its epoch.
        lock(&self.promises).withdraw(committed);
        self.epoch.store(record.epoch, Ordering::Release);
        self.update(|lease| {
            lease.is_open = true;
            lease.confirm(record.expires, record.supporters);
        });
        tracing::info!(node = %self.node, "this node's lease has begun");
        Ok(())
    }

    /// Another node is about to join: from now on this one needs a lease too.
    pub async fn leave_alone(&self) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        if self.is_alone() {
            let cluster = self.cluster()?;
            self.begin(&cluster).await?;
        }
        Ok(())
    }

    /// All records, and the timestamp at which they were read. A lease is over for good if `expires` is not
    /// above that (LV5).
    pub fn records(&self) -> BoxFuture<'_, Result<(Timestamp, Vec<NodeRecord>), Error>> {
        Box::pin(async move {
            let cluster = self.cluster()?;
            let (at, mut records) = self.stored().await?;
            Support(&cluster).add_extensions(at, &mut records).await;
            Ok((at, records))
        })
    }

    /// At the leader of the meta range, writes the ends of the leases that are over to their records (LV10).
    pub(super) async fn record_ends(&self) -> Result<(), Error> {
        let cluster = self.cluster()?;
        let is_due = self.epoch() > 0 && !cluster.clocks.is_out() && cluster.router.leads(&keyspace::NODE);
        if !is_due || bank::has("end-of-lease-not-recorded") {
            return Ok(());
        }
        let (at, records) = self.records().await?;
        for record in records {
            if record.expires > at || record.supporters.is_empty() {
                continue;
            }
            let (key, mut txn) =
                (keyspace::node_key(record.node), cluster.store()?.begin(TxnOptions::default()));
            let stored = txn.get(&key, Lock::None).await?.as_ref().map(decode).transpose()?;
            if stored.is_some_and(|stored| stored.epoch == record.epoch && stored.expires <= at) {
                txn.put(key, Some(NodeRecord { supporters: Vec::new(), ..record }.encode().into()))?;
                txn.commit().await?;
            }
        }
        Ok(())
    }

    /// The records without extensions, and the timestamp at which they were read.
    pub(crate) async fn stored(&self) -> Result<(Timestamp, Vec<NodeRecord>), Error> {
        let store = self.cluster()?.store()?;
        let options =
            TxnOptions { isolation: Isolation::RepeatableRead, read_only: true, ..TxnOptions::default() };
        let backoff = store.coordinator().backoff();
        let (ts, records) = retry(&*store, backoff, &options, ATTEMPTS_MAX, |mut txn| async move {
            let mut records = Vec::new();
            let mut rest = Some(KeyRange::prefix(&keyspace::NODE));
            while let Some(range) = rest {
                let page = txn.scan(&range, ScanOptions { reverse: false, rows_max: NODES_MAX }).await?;
                for (_, value) in &page.rows {
                    records.push(decode(value)?);
                }
                rest = page.rest.filter(|_| records.len() < NODES_MAX);
            }
            Ok::<_, Error>((txn.read_ts(), records))
        })
        .await?;
        *self.known.lock().expect("nothing panics while it is held") = records.clone();
        Ok((ts, records))
    }

    /// The records as they were read last.
    pub fn known(&self) -> Vec<NodeRecord> {
        self.known.lock().expect("nothing panics while it is held").clone()
    }

    /// The nodes whose leases should have a recorded end by now (LV10). Too many of their supporters are
    /// silent, so [`Liveness::tell`] waits for them.
    pub async fn lingering(&self) -> Result<BTreeSet<NodeId>, Error> {
        let (now, records) = self.stored().await?;
        let is_lingering = |r: &NodeRecord| !r.supporters.is_empty() && after(r.expires, LEASE) < now;
        Ok(records.into_iter().filter(is_lingering).map(|r| r.node).collect())
    }

    /// The other nodes whose lease runs. While this one lives on an extension, the nodes that are up stand in
    /// for them (LV12). Whoever must reach every lease uses [`Liveness::tell`].
    pub async fn others(&self) -> Result<Vec<NodeId>, Error> {
        if self.is_alone() {
            return Ok(Vec::new());
        }
        let cluster = self.cluster()?;
        let is_extended = || {
            let own = lock(&self.own);
            own.end > own.recorded.max(cluster.clock.physical())
        };
        let mut nodes: BTreeSet<NodeId> = tokio::select! {
            biased;
            () = self.prolonged.until(is_extended) => {
                let mut nodes = BTreeSet::from_iter(lock(&self.own).supporters());
                nodes.retain(|node| cluster.is_connected(*node) || bank::has("dead-supporters-listed"));
                nodes.extend(cluster.live());
                nodes
            }
            read = self.records() => {
                let (now, records) = read?;
                records.into_iter().filter(|r| r.expires > now).map(|r| r.node).collect()
            }
        };
        nodes.remove(&self.node);
        Ok(nodes.into_iter().collect())
    }

    /// See `KvStore::ask_gateway`.
    pub async fn ask(
        &self,
        node: NodeId,
        lane: Lane,
        message: Bytes,
        wait_max: Duration,
    ) -> Result<Bytes, Error> {
        let answer = self.network.call(node, lane, Kind::Gateway.wrap(&message), wait_max).await;
        answer.map_err(|e| Error::Unavailable(format!("node {node}: {e}")))
    }

    /// See the module, and `KvStore::tell_gateways`.
    pub async fn tell(
        &self,
        message: Bytes,
        wait_max: Duration,
    ) -> Result<Vec<(NodeId, Result<Bytes, String>)>, Error> {
        if self.is_alone() {
            return Ok(Vec::new());
        }
        let payload = Kind::Gateway.wrap(&message);
        let mut answers: BTreeMap<NodeId, Result<Bytes, String>> = BTreeMap::new();
        let mut awaited = Vec::new();
        let mut begins = None;
        let told = async {
            match self.tell_roster(&payload).await? {
                Attempt::Told(all) => {
                    answers.extend(all.into_iter().map(|(node, answer)| (node, Ok(answer))));
                    return Ok(());
                }
                Attempt::Failed(read) => begins = read,
            }
            loop {
                let (now, records) = self.records().await?;
                let silent: Vec<NodeId> = records
                    .iter()
                    .filter(|r| r.node != self.node && r.expires > now && !answers.contains_key(&r.node))
                    .map(|r| r.node)
                    .collect();
                // LV3: nobody can answer for an earlier process, of this node neither.
                let mut all = records.iter().all(|r| r.before <= now);
                if silent.is_empty() && all {
                    return Ok(());
                }
                awaited.clone_from(&silent);
                let calls =
                    silent.iter().map(|node| self.network.call(*node, Lane::Main, payload.clone(), wait_max));
                let results = futures_util::future::join_all(calls).await;
                for (node, result) in silent.into_iter().zip(results) {
                    match result {
                        Ok(answer) => _ = answers.insert(node, Ok(answer)),
                        Err(CallError::Refused(why)) => _ = answers.insert(node, Err(why)),
                        Err(error) => {
                            tracing::debug!(%node, %error, "a gateway was not reached");
                            all = false;
                        }
                    }
                }
                if all {
                    // A lease that began meanwhile is LV2's affair.
                    return Ok(());
                }
                self.timer.sleep(TELL_PAUSE).await;
            }
        };
        let in_time = tokio::select! {
            biased;
            result = told => Some(result),
            () = self.timer.sleep(wait_max) => None,
        };
        match in_time {
            Some(result) => result?,
            None => {
                awaited.retain(|node| !answers.contains_key(node));
                return Err(Error::Unavailable(unanswered(&awaited, wait_max)));
            }
        }
        if let Some(begins) = begins {
            *lock(&self.roster) = Some(Roster { begins, nodes: answers.keys().copied().collect() });
        }
        Ok(answers.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_that_names_nodes_advises_removing_them() {
        let said = |silent: &[NodeId]| unanswered(silent, LEASE);
        assert!(said(&[NodeId(2), NodeId(4)]).contains("(2, 4); start them"));
        assert!(!said(&[]).contains("decommission"));
    }

    #[test]
    fn a_record_without_supporters_keeps_the_form_of_version_3() {
        let old = Bytes::from([&[1_u8, 2, 3][..], &[0; 8], &[0, 0, 1], &[0; 8]].concat());
        let mut record = decode(&old).unwrap();
        assert_eq!((record.node, record.epoch, record.draining), (NodeId(2), 3, true));
        assert_eq!(record.encode(), old.to_vec());
        record.supporters = vec![NodeId(1), NodeId(2)];
        assert_eq!(decode(&record.encode().into()).unwrap(), record);
    }
}
