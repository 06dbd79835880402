//! Reads of etcd's keys at a node whose replica gets no entries. Topics are read by the same code.

use std::time::Duration;

use isochrone_base::{Bytes, NodeId, keyspace};
use isochrone_consensus::RaftMessageType::MsgAppend;
use isochrone_etcd::Grants;
use isochrone_etcd::messages::{PutRequest, RangeRequest};
use isochrone_kv::sequence::Sequences;

use super::Stage;
use crate::Options;

const SECOND: Duration = Duration::from_secs(1);
/// A read that takes longer has waited for its replica.
const READ_TIME_MAX: Duration = Duration::from_millis(100);

/// Writes a key, and returns the time of reading it back.
fn time_of_a_read(stage: &mut Stage, node: NodeId) -> Result<Duration, String> {
    let gateway = stage.fleet.life(node).ok_or("a node is down")?.gateway()?;
    let (world, value) = (stage.world.clone(), Bytes::from(format!("{:?}", stage.now())));
    stage.play(node, "a key", |_| async move {
        let (keys, key, root) = (&gateway.keys, Bytes::from_static(b"key"), Grants::ROOT);
        let put = PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() };
        keys.put(put, &root).await.map_err(|e| e.to_string())?;
        let began_us = world.now_us();
        let read = keys.range(RangeRequest { key, ..RangeRequest::default() }, &root).await;
        match read.map_err(|e| e.to_string())?.kvs.first() {
            Some(found) if found.value == value => Ok(Duration::from_micros(world.now_us() - began_us)),
            _ => Err(format!("ET1: node {node} does not read its own write")),
        }
    })?
}

fn reads_quickly(stage: &mut Stage, node: NodeId) -> Result<(), String> {
    match time_of_a_read(stage, node)? {
        time if time > READ_TIME_MAX => Err(format!("SIM91: a read at node {node} takes {time:?}")),
        _ => Ok(()),
    }
}

/// The shard has just left a node, whose replica is removed within a second.
pub fn leaving_replica(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_with(Options { nodes: 4, ..Options::quiet(seed) }, false, &[0; 4])?;
    let ([leader, other, c, d], key) = ([1, 2, 3, 4].map(NodeId), keyspace::ETCD.to_vec());
    time_of_a_read(&mut stage, leader)?;
    stage.until(30 * SECOND, "the replicas are balanced", Stage::is_balanced)?;
    stage.settle_on(&key, [leader, other, c], leader)?;
    // Now and then the removal comes before the read.
    for (old, new) in [(c, d), (d, c)] {
        let sequence = key.clone();
        let waiter = stage.spawn(old, |node| async move {
            let signal = node.cluster.signal(&sequence);
            while node.cluster.rows(&sequence).is_some() {
                signal.notified().await;
            }
        });
        stage.move_to(&key, [leader, other, new], leader)?;
        let woken = stage.until(READ_TIME_MAX, "a waiting reader is woken", |_| waiter.is_done());
        woken.map_err(|why| format!("SIM91: {why}"))?;
        reads_quickly(&mut stage, old)?;
        stage.wait(2 * SECOND)?;
    }
    Ok(())
}

/// A follower hears its leader's heartbeats, but gets no entries for a while.
pub fn lagging_replica(seed: u64) -> Result<(), String> {
    const FOLLOWER: NodeId = NodeId(3);
    let (mut stage, leader, key) = (Stage::open(seed, false, [0; 3])?, NodeId(1), keyspace::ETCD.to_vec());
    time_of_a_read(&mut stage, leader)?;
    stage.place(&[(key.clone(), leader)])?;
    let shard = stage.shard_of(&key)?;
    // The second pass shows that the replica is awaited again once it has caught up.
    for _ in 0..2 {
        stage.filter().withhold(shard, |route| matches!(route, (_, FOLLOWER, MsgAppend)));
        if time_of_a_read(&mut stage, FOLLOWER)? <= READ_TIME_MAX {
            return Err("SIM91: a read does not wait for a replica that was level".into());
        }
        for _ in 0..10 {
            reads_quickly(&mut stage, FOLLOWER)?;
            stage.wait(SECOND / 5)?;
        }
        stage.filter().open();
        for _ in 0..10 {
            stage.wait(SECOND / 5)?;
            reads_quickly(&mut stage, FOLLOWER)?;
        }
    }
    Ok(())
}
