//! What a commit of several shards costs in log entries under load (R36).
//!
//! Clients on three gateways write rows of their own in ten shards, whose leaders are spread over the nodes.
//! Every entry of these shards counts, from before the first commit until the last one is acknowledged.

use std::sync::Arc;

use isochrone_base::{Key, NodeId};
use isochrone_env::SplitMix64;
use isochrone_kv::{Error, KvStore, Lock, TxnOptions};
use isochrone_node::Node;

use super::{Part, Stage, bytes, ledger_key};
use crate::SETTLE_MAX;

const SHARDS: u64 = 10;
const CLIENTS: u64 = 12;
const COMMITS_PER_CLIENT: u64 = 50;

fn key(shard: u64, client: u64) -> Key {
    ledger_key(shard * CLIENTS + client)
}

fn node_for(n: u64) -> NodeId {
    NodeId(1 + n as u32 % 3)
}

/// The mean number of entries for a commit that writes `width` of the ten shards.
pub fn per_commit(seed: u64, width: u64) -> Result<f64, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.insist(NodeId(1), |node| async move {
        node.store.split_at((0..SHARDS).map(|shard| key(shard, 0)).collect()).await
    })?;
    stage.place(&Vec::from_iter((0..SHARDS).map(|shard| (key(shard, 0), node_for(shard)))))?;
    let before = applied(&stage);
    let start = |client| stage.spawn(node_for(client), |node| write(node, seed, client, width));
    let clients: Vec<_> = (0..CLIENTS).map(start).collect();
    stage.until(SETTLE_MAX, "the clients end", |_| clients.iter().all(Part::is_done))?;
    for client in clients {
        client.take().expect("it is done").map_err(|e| format!("a transaction failed: {e}"))?;
    }
    stage.until(SETTLE_MAX, "all commits are acknowledged", Stage::is_finished)?;
    stage.same_replicas()?;
    Ok((applied(&stage) - before) as f64 / (CLIENTS * COMMITS_PER_CLIENT) as f64)
}

async fn write(node: Arc<Node>, seed: u64, client: u64, width: u64) -> Result<(), Error> {
    let random = SplitMix64::split(seed, &format!("client {client}"));
    for _ in 0..COMMITS_PER_CLIENT {
        let mut txn = node.store.begin(TxnOptions::default());
        let first = random.below(SHARDS);
        for shard in first..first + width {
            let key = key(shard % SHARDS, client);
            txn.get(&key, Lock::Exclusive).await?;
            txn.put(key, Some(bytes(1)))?;
        }
        txn.commit().await?;
    }
    Ok(())
}

/// The sum of the applied indexes of the ten shards.
fn applied(stage: &Stage) -> u64 {
    let shards = stage.node(NodeId(1)).expect("it is up").local.shards().list();
    shards.iter().filter(|meta| *meta.ranges.start() >= *key(0, 0)).map(|meta| meta.applied).sum()
}
