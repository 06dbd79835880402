//! A node is lost for good under load, and a large grouped shard gets its new replica in parts (PL8).
//!
//! The shard has two tables. Each tenant has a counter and a large row in both, and each transaction raises
//! one counter in each table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, NodeId, RangeSet, keyspace, ordered};
use isochrone_env::SplitMix64;
use isochrone_kv::{Error, KvStore, KvTxn, Lock, TxnOptions};
use isochrone_node::Node;

use super::{LEDGER_TABLE, Part, Stage, bytes, may_retry, number};
use crate::time::sleep;
use crate::{Options, SETTLE_MAX, checks};

const GATEWAY: NodeId = NodeId(1);
const VOTERS: [NodeId; 3] = [GATEWAY, NodeId(2), NodeId(3)];
const SPARE: NodeId = NodeId(4);
const TABLES: [u32; 2] = [LEDGER_TABLE + 1, LEDGER_TABLE + 2];
const TENANTS: u64 = 60;
const ROW_BYTES: usize = 8 << 10;
const RANGE_MAX_BYTES: &str = "256kB";
/// The large rows in one and a half times that size.
const ROWS_MAX: usize = 48;
const CLIENTS: u32 = 2;
const PAUSE: Duration = Duration::from_millis(40);
const SECOND: Duration = Duration::from_secs(1);
const REGROUPING_MAX: Duration = Duration::from_secs(120);

fn counter(table: u32, tenant: u64) -> Key {
    let mut key = keyspace::index_prefix(table, 0);
    ordered::put_u64(&mut key, tenant);
    key
}

fn large_row(table: u32, tenant: u64) -> Key {
    [counter(table, tenant), vec![1]].concat()
}

fn rows_in(keys: &RangeSet) -> usize {
    let rows = TABLES.into_iter().flat_map(|table| (0..TENANTS).map(move |tenant| large_row(table, tenant)));
    rows.filter(|row| keys.contains(row)).count()
}

async fn read(txn: &mut dyn KvTxn, key: &[u8]) -> Result<i64, Error> {
    txn.get(key, Lock::None).await?.as_ref().map_or(Ok(0), number).map_err(Error::Internal)
}

/// What the clients share.
#[derive(Default)]
struct Load {
    acknowledged: AtomicI64,
    unknown: AtomicI64,
    ends: AtomicBool,
    /// So many of the last tenants get no transaction.
    idle_tenants: u64,
}

async fn write(node: &Node, random: SplitMix64, is_aligned: bool, load: &Load) -> Result<(), String> {
    while !load.ends.load(Relaxed) {
        let first = random.below(TENANTS - load.idle_tenants);
        let tenants = [first, if is_aligned { first } else { random.below(TENANTS) }];
        let commit = async {
            let mut txn = node.store.begin(TxnOptions::default());
            for (table, tenant) in TABLES.into_iter().zip(tenants) {
                let count = read(&mut *txn, &counter(table, tenant)).await?;
                txn.put(counter(table, tenant), Some(bytes(count + 1)))?;
            }
            txn.commit().await
        };
        match commit.await {
            Ok(_) => _ = load.acknowledged.fetch_add(1, Relaxed),
            Err(Error::Unknown(_)) => _ = load.unknown.fetch_add(1, Relaxed),
            Err(error) => may_retry(&error)?,
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Four nodes, of which the first three have the grouped shard. Nothing moves by itself yet.
fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open_with(Options { nodes: SPARE.0, ..Options::quiet(seed) }, false, &[])?;
    for (name, value) in [
        ("moves_per_node", "0"),
        ("regroup_load", "5"),
        ("range_max_bytes", RANGE_MAX_BYTES),
        ("dead_after", "3s"),
    ] {
        stage.set(name, value)?;
    }
    let start = keyspace::table_prefix(TABLES[0]);
    stage.relocate(&start, VOTERS.into())?;
    let shard = stage.balanced()?.shards.pop().ok_or("there is no shard")?.at;
    let keys = KeyRange::from_key(start).into();
    let split = stage.spawn(GATEWAY, |node| async move { node.cluster.split_off(&shard, keys).await });
    stage.succeeds("the split", split)?;
    // By then each node has read the settings.
    stage.wait(2 * SECOND)?;
    for tenant in 0..TENANTS {
        stage.insist(GATEWAY, move |node| async move {
            let mut txn = node.store.begin(TxnOptions::default());
            for table in TABLES {
                txn.put(large_row(table, tenant), Some(Bytes::from(vec![7; ROW_BYTES])))?;
            }
            txn.commit().await
        })?;
    }
    Ok(stage)
}

/// Waits until the spare node votes for all rows. Gives the large rows of each replica when it arrived there.
fn copies(stage: &mut Stage) -> Result<Vec<usize>, String> {
    let (spare, mut copies) = (stage.node(SPARE).ok_or("a node is down")?.clone(), BTreeMap::new());
    let tables = KeyRange::from_key(keyspace::table_prefix(TABLES[0]));
    stage.until(REGROUPING_MAX, "the shard is repaired", |_| {
        let (replicas, mut repaired) = (spare.local.shards().all().into_iter().map(|shard| shard.meta()), 0);
        for replica in replicas.filter(|replica| replica.ranges.overlaps(&tables)) {
            let rows = rows_in(&replica.ranges);
            copies.entry(replica.shard).or_insert(rows);
            repaired += if replica.members.voters.contains(&SPARE) { rows } else { 0 };
        }
        repaired == TABLES.len() * TENANTS as usize
    })?;
    Ok(copies.into_values().collect())
}

/// Does every transaction of the load have all its keys in one shard?
fn commits_in_one_phase(stage: &Stage, is_aligned: bool) -> bool {
    let shard =
        |table, tenant| Some(stage.node(GATEWAY)?.local.shards().of_key(&counter(table, tenant))?.id());
    let pairs = (0..TENANTS).flat_map(|a| (0..TENANTS).map(move |b| (a, b)));
    pairs.filter(|(a, b)| a == b || !is_aligned).all(|(a, b)| shard(TABLES[0], a) == shard(TABLES[1], b))
}

fn check_nothing_is_lost(stage: &mut Stage, load: &Load) -> Result<(), String> {
    let (sums, rows) = stage.insist(SPARE, |node| async move {
        let (mut txn, mut sums, mut rows) = (node.store.begin(TxnOptions::default()), [0; 2], 0);
        for (table, sum) in TABLES.into_iter().zip(&mut sums) {
            for tenant in 0..TENANTS {
                *sum += read(&mut *txn, &counter(table, tenant)).await?;
                rows += u64::from(txn.get(&large_row(table, tenant), Lock::None).await?.is_some());
            }
        }
        Ok((sums, rows))
    })?;
    let (least, unknown) = (load.acknowledged.load(Relaxed), load.unknown.load(Relaxed));
    if sums[0] != sums[1] || !(least..=least + unknown).contains(&sums[0]) || rows != 2 * TENANTS {
        return Err(format!(
            "T2: {least} commits were acknowledged; there are {sums:?}, and {rows} large rows"
        ));
    }
    stage.until(SETTLE_MAX, "SIM6: replicas are level", |stage| checks::level(&stage.nodes()))?;
    checks::at_the_end(&stage.nodes()).map_err(|found| format!("{}: {}", found.id, found.what))
}

/// The samples show only a few small tenants, so a cut between those would not halve the shard.
pub fn few_tenants_are_busy(seed: u64) -> Result<(), String> {
    let (mut stage, key) = (open(seed)?, counter(TABLES[0], 0));
    let (random, load) = (SplitMix64::new(seed), Load { idle_tenants: TENANTS - 6, ..Load::default() });
    stage.spawn(GATEWAY, |node| async move { write(&node, random, true, &load).await });
    // By then the samples of the transactions that loaded all tenants have expired.
    stage.wait(40 * SECOND)?;
    stage.kill(if stage.leads(VOTERS[1], &key) { VOTERS[1] } else { VOTERS[2] });
    stage.set("moves_per_node", "2")?;
    match copies(&mut stage)? {
        copies if copies.iter().all(|rows| (ROWS_MAX / 4..=ROWS_MAX).contains(rows)) => Ok(()),
        copies => Err(format!("PL8: the repair has made copies of {copies:?} large rows")),
    }
}

/// See the module. `IS_ALIGNED`: both counters of a transaction belong to one tenant.
pub fn node_is_lost<const IS_ALIGNED: bool>(seed: u64) -> Result<(), String> {
    let (mut stage, load) = (open(seed)?, Arc::new(Load::default()));
    let clients = Vec::from_iter((0..CLIENTS).map(|client| {
        let (random, load) = (SplitMix64::split(seed, &format!("client {client}")), load.clone());
        stage.spawn(GATEWAY, |node| async move { write(&node, random, IS_ALIGNED, &load).await })
    }));
    // The controller has samples when the node counts as dead.
    stage.wait(8 * SECOND)?;
    let key = counter(TABLES[0], 0);
    let shard = stage.node(GATEWAY).and_then(|node| node.local.shards().of_key(&key));
    if shard.is_none_or(|shard| rows_in(&shard.meta().ranges) < 2 * TENANTS as usize) {
        return Err("the shard was split although it needs no repair".into());
    }
    stage.kill(if stage.leads(VOTERS[1], &key) { VOTERS[1] } else { VOTERS[2] });
    stage.set("moves_per_node", "2")?;

    let copies = copies(&mut stage)?;
    if copies.iter().any(|rows| *rows > ROWS_MAX) {
        return Err(format!("PL8: the repair has made copies of {copies:?} large rows"));
    }
    if IS_ALIGNED && !commits_in_one_phase(&stage, true) {
        return Err("PL8: the repair has parted tenants".into());
    }
    let (end, before) = (stage.now() + REGROUPING_MAX, load.acknowledged.load(Relaxed));
    while !commits_in_one_phase(&stage, IS_ALIGNED) || load.acknowledged.load(Relaxed) < before + 50 {
        if stage.now() >= end {
            return Err(format!("commits do not return to one phase after copies of {copies:?} large rows"));
        }
        stage.wait(SECOND)?;
    }
    load.ends.store(true, Relaxed);
    stage.until(SETTLE_MAX, "the clients end", |_| clients.iter().all(Part::is_done))?;
    clients.iter().try_for_each(|client| client.take().expect("it is done"))?;
    check_nothing_is_lost(&mut stage, &load)
}
