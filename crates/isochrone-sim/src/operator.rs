//! Who finishes upgrades, and who replaces nodes, as people with `isochrone node replace` would: one that is
//! there when the nemesis asks for it, or one whose disk is gone in cluster version 1. Others move shards,
//! let them be merged, and change the number of replicas. When the faults are over, lost nodes are removed.
//!
//! Every node has somebody who looks once in a while, so that no node's death keeps a lost one from being
//! replaced. They know what the cluster knows: whom it was asked to have as voters, and who can be reached.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::version::{LEASE_SUPPORT, NEWEST, PLACEMENT, RANGE_SETS};
use isochrone_base::{KeyRange, NodeId, RangeSet, keyspace};
use isochrone_env::SplitMix64;
use isochrone_kv::placement::Placement;
use isochrone_kv::{Error, KvStore};
use isochrone_node::Node;
use isochrone_placement::{Merge, Target};

use crate::options::Fault;
use crate::time::sleep;
use crate::workload::split::some_key;
use crate::world::{Phase, World};

/// The pause between two looks is between this and twice as much.
const LOOK_MS: u64 = 500;

/// Looks for as long as the node lives.
pub(crate) async fn operator(world: Arc<World>, node: Arc<Node>, life: u64) {
    let replaces = world.options.rate(Fault::Replace) + world.options.rate(Fault::Wipe) > 0;
    if !replaces && world.options.rate(Fault::Upgrade) == 0 {
        return;
    }
    let random = SplitMix64::split(world.options.seed, &format!("operator {}.{life}", node.id));
    let mut has_raised_size = false;
    loop {
        sleep(Duration::from_millis(LOOK_MS + random.below(LOOK_MS))).await;
        if !node.cluster.version().has(NEWEST) {
            let _waits_or_is_done = node.cluster.upgrade_step(true).await;
            world.note("asked to finish the upgrade", &[u64::from(node.cluster.version().now())]);
        }
        if !replaces {
            continue;
        }
        if world.is_relieved() && world.options.rate(Fault::Merge) > 0 && !has_raised_size {
            let size = [("range_max_bytes".into(), Some("128MB".into()))];
            has_raised_size = node.cluster.configure(Target::Cluster, &size).await.is_ok();
        }
        if world.phase() > Phase::Chaos && node.cluster.version().has(LEASE_SUPPORT) {
            remove_lost(&world, &node).await;
        }
        let Some((old, new)) = change(&world, &node).await else { continue };
        let asked = node.cluster.replace(old, new).await;
        world.note("asked to replace", &[u64::from(old.0), u64::from(new.0), u64::from(asked.is_ok())]);
    }
}

/// Nothing else ends the lease of a node whose supporters were lost with it (LV5).
async fn remove_lost(world: &World, node: &Node) {
    let highest = world.nodes().last().map_or(0, |node| node.0);
    for lost in (1..highest).map(NodeId).filter(|n| !world.is_present(*n) && !node.cluster.is_fenced(*n)) {
        let asked = node.cluster.decommission(lost).await;
        world.note("asked to remove", &[u64::from(lost.0), u64::from(asked.is_ok())]);
    }
}

/// Whose place is to be given to whom.
async fn change(world: &World, node: &Node) -> Option<(NodeId, NodeId)> {
    let heals_itself = node.cluster.version().has(PLACEMENT);
    let voters = match heals_itself {
        true => node.store.shards(KeyRange::point(&[])).await.ok()?.pop()?.replicas,
        false => node.cluster.target_voters().await.ok()?,
    };
    let others: Vec<NodeId> = world.nodes().into_iter().filter(|n| !voters.contains(n)).collect();
    let gone = voters.iter().find(|n| !world.is_present(**n) && !heals_itself);
    let number = match gone {
        // The newest: it has no replica that still is to go.
        Some(old) => return Some((*old, *others.last()?)),
        None if world.phase() <= Phase::Chaos => world.take_order()?,
        None => return None,
    };
    let new = others.get(number as usize % others.len().max(1))?;
    Some((voters[(number >> 32) as usize % voters.len()], *new))
}

/// One request to placement. Whether it is taken does not matter.
pub(crate) async fn meddle(world: Arc<World>, node: Arc<Node>, fault: Fault, random: SplitMix64) {
    let asked = match fault {
        Fault::Move => {
            let (shards, mut voters) = (node.local.shards().list(), world.nodes());
            let Some(shard) = shards.get(random.below(shards.len().max(1) as u64) as usize) else { return };
            while voters.len() > 3 {
                voters.remove(random.below(voters.len() as u64) as usize);
            }
            node.cluster.relocate(shard.shard, voters).await
        }
        Fault::Resize => {
            let replicas = ["1", "3"][random.below(2) as usize];
            node.cluster.configure(Target::Cluster, &[("num_replicas".into(), Some(replicas.into()))]).await
        }
        Fault::Regroup => regroup(&node, &random).await,
        _ => node.cluster.unsplit(KeyRange::all()).await,
    };
    world.fault(fault.name(), &[u64::from(node.id.0), u64::from(asked.is_ok())]);
}

/// Parts random keys from their shard, or merges two random shards. The more there are, the more merge.
async fn regroup(node: &Node, random: &SplitMix64) -> Result<(), Error> {
    const SHARDS_MAX: u64 = 24;
    if !node.cluster.version().has(RANGE_SETS) {
        return Ok(());
    }
    let shards = Vec::from_iter(node.cluster.survey().await?.shards.into_iter().map(|shard| shard.at));
    if random.below(SHARDS_MAX) < shards.len() as u64 {
        let [left, right] = [(); 2].map(|()| shards[random.below(shards.len() as u64) as usize].clone());
        if left == right || left.is_system() || right.is_system() {
            return Ok(());
        }
        // Mostly they are on the same nodes. A merge of others has to be aborted.
        return node.cluster.begin_merge(&Merge { left, right, groups: true }).await;
    }
    let mut ends = Vec::from_iter((0..8).filter_map(|_| some_key(node, random).ok()?));
    ends.sort_unstable();
    let keys = match random.below(16) {
        0 => RangeSet::from_iter(keyspace::MOVABLE_SYSTEM_KEYS.map(KeyRange::prefix)),
        _ => {
            ends.as_chunks().0.iter().map(|[start, end]| KeyRange::new(start.clone(), end.clone())).collect()
        }
    };
    let divided = Vec::from_iter(
        shards.iter().filter(|shard| shard.ranges.overlaps_set(&keys) && !keys.contains_set(&shard.ranges)),
    );
    let Some(shard) = divided.get(random.below(divided.len().max(1) as u64) as usize) else { return Ok(()) };
    node.cluster.split_off(shard, keys.intersection(&shard.ranges)).await
}
