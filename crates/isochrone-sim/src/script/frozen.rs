//! The frozen half of a merge moves to other nodes, and the merge is committed with the replicas that it has
//! left behind. Nobody tells the new replicas, and their group is not awake.

use std::time::Duration;

use isochrone_base::{Key, NodeId, ShardId, keyspace};
use isochrone_consensus::RaftMessageType::MsgAppend;
use isochrone_placement::Merge;
use isochrone_shard::ShardMeta;
use isochrone_shard::wire::Request;

use super::calls::Action::{Hold, Pass};
use super::calls::request;
use super::{Stage, account_key, ledger_key};
use crate::time::sleep;
use crate::{Fault, Options, SETTLE_MAX};

const OLD: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const NEW: [NodeId; 3] = [NodeId(4), NodeId(5), NodeId(6)];
/// Messages that are under way arrive within this time.
const MOMENT: Duration = Duration::from_millis(20);
const REMOVAL_MAX: Duration = Duration::from_secs(10);

fn replica(stage: &Stage, node: NodeId, shard: ShardId) -> Option<ShardMeta> {
    Some(stage.node(node)?.local.shards().get(shard)?.meta())
}

fn is_record_of_a_merge(key: &[u8]) -> bool {
    key.starts_with(keyspace::merged_key(ShardId(0)).strip_suffix(&[0; 8]).expect("it ends with the id"))
}

/// Gives the frozen shard, which these nodes have. The meta range's record of the merge is still held back.
fn merged_elsewhere(seed: u64, voters: &[NodeId]) -> Result<(Stage, ShardId), String> {
    let options = Options { nodes: 6, faults: [(Fault::Hibernate, 1)].into(), ..Options::quiet(seed) };
    let mut stage = Stage::open_with(options, false, &[])?;
    stage.set("moves_per_node", "0")?;
    let (meta, keys) = (keyspace::placement_key(), [account_key(2), ledger_key(0)]);
    for key in [&meta, &keys[0], &keys[1]] {
        stage.relocate(key, OLD.into())?;
    }
    stage.balanced()?;
    stage.place(&[(meta, OLD[1]), (keys[0].clone(), OLD[0]), (keys[1].clone(), OLD[0])])?;
    let survey = stage.survey()?;
    let of =
        |key: &Key| survey.shards.iter().find(|shard| shard.at.ranges.contains(key)).map(|s| s.at.clone());
    let (left, right) = of(&keys[0]).zip(of(&keys[1])).ok_or("a shard has no leader")?;
    let merge = Merge { left, right, groups: true };
    let (left, right) = (merge.left.shard, merge.right.shard);

    stage.intercept_payloads(|_, _, payload| match request(payload) {
        Some(commit @ Request::Commit1(_)) if is_record_of_a_merge(commit.key()) => Hold,
        _ => Pass,
    });
    stage.spawn(OLD[0], |node| async move { node.cluster.begin_merge(&merge).await });
    stage.until(SETTLE_MAX, "the merge begins", |stage| {
        OLD.iter().all(|node| replica(stage, *node, left).is_some_and(|left| left.merge.is_some()))
    })?;
    // Its Commit stays in the leader's log, and so the frozen replicas stay too (M2).
    stage.watch().filter.withhold(left, |(_, _, kind)| kind == MsgAppend);
    stage.wait(Duration::from_secs(1))?;
    let target = voters.to_vec();
    stage.insist(NEW[0], move |node| {
        let target = target.clone();
        async move { node.cluster.relocate(right, target).await }
    })?;
    // A frozen leader hands nothing over (HO3). This stands for an election.
    stage.spawn(OLD[0], |node| async move {
        while node.local.shards().get(right).is_some_and(|shard| shard.leads()) {
            let _refused_until_it_votes = node.groups.transfer(right, NEW[0]).await;
            sleep(10 * MOMENT).await;
        }
    });
    stage.until(SETTLE_MAX, "the frozen shard has moved", |stage| {
        let has_moved = |right: ShardMeta| right.merge.is_some() && right.members == voters.to_vec().into();
        voters.iter().all(|node| replica(stage, *node, right).is_some_and(has_moved))
    })?;
    stage.watch().filter.open();
    stage.until(SETTLE_MAX, "the merge is committed", |stage| {
        OLD.iter().all(|node| replica(stage, *node, left).is_some_and(|left| left.ranges.contains(&keys[1])))
    })?;
    Ok((stage, right))
}

/// Lets the record of the merge pass.
fn check_is_removed(mut stage: Stage, shard: ShardId) -> Result<(), String> {
    stage.release_calls();
    let is_gone = |stage: &Stage, node: &NodeId| replica(stage, *node, shard).is_none();
    let end = stage.now() + REMOVAL_MAX;
    stage.until(SETTLE_MAX, "time passes", |s| s.now() >= end || NEW.iter().all(|node| is_gone(s, node)))?;
    match NEW.iter().find(|node| !is_gone(&stage, node)) {
        Some(node) => Err(format!("SIM6: node {node} keeps shard {shard}, which was merged into another")),
        None => stage.same_replicas(),
    }
}

/// The frozen shard has one replica.
pub fn sole_leader(seed: u64) -> Result<(), String> {
    let (stage, right) = merged_elsewhere(seed, &NEW[..1])?;
    check_is_removed(stage, right)
}

fn followers_hibernate(stage: &mut Stage, shard: ShardId) -> Result<bool, String> {
    let mut followers = 0;
    for node in NEW {
        let status =
            stage.play(node, "a status", |node| async move { node.groups.status_of(vec![shard]).await })?;
        followers += status.iter().flatten().filter(|(_, group)| group.hibernates && !group.leading).count();
    }
    Ok(followers == NEW.len() - 1)
}

/// The frozen shard has three replicas, and the followers hibernate while their leader is removed.
pub fn hibernating_followers(seed: u64) -> Result<(), String> {
    let (mut stage, right) = merged_elsewhere(seed, &NEW)?;
    let end = stage.now() + SETTLE_MAX;
    // Each question about the group wakes it for a moment.
    while stage.now() < end {
        if followers_hibernate(&mut stage, right)? {
            stage.watch().filter.withhold(right, |_| true);
            stage.wait(MOMENT)?;
            if followers_hibernate(&mut stage, right)? {
                return check_is_removed(stage, right);
            }
            stage.watch().filter.open();
        }
        stage.wait(MOMENT)?;
    }
    Err("the followers do not hibernate".into())
}
