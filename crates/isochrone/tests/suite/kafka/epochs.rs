//! The leader epoch of a partition, in each call that carries it (TP6).

use std::time::Duration;

use isochrone_cli::local::reserve_ports;
use isochrone_topics::batch::Batch;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::*;

use super::{Client, Node, message, text};
use crate::common::cluster::{Cluster, PATIENCE};
use crate::common::queries::{run, until};

/// The broker and the epoch of the first partition, once it has such a broker.
async fn leader(client: &mut Client, is_wanted: impl Fn(i32) -> bool) -> (i32, i32) {
    let asking = async {
        loop {
            let first =
                client.call(message!(MetadataRequest { topics: None })).topics.remove(0).partitions.remove(0);
            if first.error_code == 0 && is_wanted(first.leader_id.0) {
                return (first.leader_id.0, first.leader_epoch);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(PATIENCE, asking).await.expect("the partition gets such a leader")
}

/// The epoch of the batch at an offset, or the error code.
fn fetch(client: &mut Client, offset: i64, current: i32) -> Result<i32, i16> {
    let partitions = vec![message!(FetchPartition { fetch_offset: offset, current_leader_epoch: current })];
    let topics = vec![message!(FetchTopic { topic: text("t"), partitions: partitions })];
    let data =
        client.call(message!(FetchRequest { topics: topics })).responses.remove(0).partitions.remove(0);
    if data.error_code == 0 {
        Ok(Batch::received(data.records.unwrap()).unwrap().leader_epoch())
    } else {
        Err(data.error_code)
    }
}

/// The error code, the offset and the epoch.
fn list_offset(client: &mut Client, timestamp: i64, current: i32) -> (i16, i64, i32) {
    let partitions =
        vec![message!(ListOffsetsPartition { timestamp: timestamp, current_leader_epoch: current })];
    let topics = vec![message!(ListOffsetsTopic { name: text("t"), partitions: partitions })];
    let found =
        client.call(message!(ListOffsetsRequest { topics: topics })).topics.remove(0).partitions.remove(0);
    (found.error_code, found.offset, found.leader_epoch)
}

fn end_of(client: &mut Client, epoch: i32) -> i64 {
    let partitions = vec![message!(OffsetForLeaderPartition { leader_epoch: epoch })];
    let topics = vec![message!(OffsetForLeaderTopic { topic: text("t"), partitions: partitions })];
    client.call(message!(OffsetForLeaderEpochRequest { topics: topics })).topics[0].partitions[0].end_offset
}

/// Commits an offset with this epoch, and reads the epoch back.
fn commit(client: &mut Client, epoch: i32) -> i32 {
    let partitions = vec![message!(OffsetCommitRequestPartition { committed_leader_epoch: epoch })];
    let topics = vec![message!(OffsetCommitRequestTopic { name: text("t"), partitions: partitions })];
    client.call(message!(OffsetCommitRequest { group_id: text("g"), topics: topics }));
    let groups =
        vec![message!(offset_fetch_request::OffsetFetchRequestGroup { group_id: text("g"), topics: None })];
    client.call(message!(OffsetFetchRequest { groups: groups })).groups[0].topics[0].partitions[0]
        .committed_leader_epoch
}

#[tokio::test]
async fn the_epoch_rises_with_a_new_leader_and_never_falls() {
    let (mut cluster, ports) = (Cluster::prepare(&[]), reserve_ports(3).unwrap());
    for (place, port) in ports.iter().enumerate() {
        cluster.local.add_arguments_of(place, &["--kafka", &port.address().to_string()]);
    }
    cluster.local.form(PATIENCE).await.unwrap();
    let client_of = |cluster: &Cluster, node: u32| {
        let place = cluster.local.places().iter().position(|place| place.sql == cluster.local.node(node).sql);
        Client { version: 11, ..Client::of(ports[place.unwrap()].address()) }
    };
    run(&cluster.connect(1).await, "CREATE TOPIC t WITH (partitions = 2)").await;
    let (lost, old) = leader(&mut client_of(&cluster, 1), |_| true).await;
    assert_eq!(client_of(&cluster, 1).send("t", "before"), 0);
    cluster.kill(lost as u32);
    let other = lost as u32 % 3 + 1;
    let sql = cluster.connect(other).await;
    until(&sql, "SELECT count(*) FROM topics.t", "1").await;
    let client = &mut client_of(&cluster, other);
    let (_, new) = leader(client, |broker| broker != lost).await;
    assert!(new > old, "{new} follows {old}");
    run(&sql, "SELECT isochrone.publish('t', NULL, 'after', NULL, 0)").await;

    assert_eq!([list_offset(client, -2, new), list_offset(client, -1, -1)], [(0, 0, old), (0, 2, new)]);
    assert_eq!([old, new + 1].map(|current| list_offset(client, -1, current).0), [74, 75]);
    assert_eq!([0, 1].map(|offset| fetch(client, offset, new)), [Ok(old), Ok(new)]);
    assert_eq!([old, new, new + 1].map(|current| fetch(client, 9, current)), [Err(74), Err(1), Err(75)]);
    assert_eq!([old, new, new + 1].map(|epoch| end_of(client, epoch)), [1, 2, -1]);
    assert_eq!([old, -1].map(|epoch| commit(client, epoch)), [old, -1]);

    cluster.restart(lost as u32).await;
    cluster.votes(lost as u32).await;
    run(&sql, "ALTER TABLE topics.t SPLIT AT VALUES (1)").await;
    cluster.close_and_verify().await;
    cluster.restart_all().await;
    until(&cluster.connect(other).await, "SELECT count(*) FROM topics.t", "2").await;
    assert!(leader(&mut client_of(&cluster, other), |_| true).await.1 >= new);
}

#[tokio::test]
async fn a_published_record_has_an_epoch_before_any_client_has_asked_for_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let sql = node.server.connect().await;
    run(&sql, "CREATE TOPIC t\nSELECT isochrone.publish('t', NULL, 'v')").await;
    until(&sql, "SELECT count(*) FROM topics.t", "1").await;
    let client = &mut Client { version: 11, ..node.client() };
    let first = fetch(client, 0, -1).unwrap();
    assert!(first > 1 && leader(client, |_| true).await.1 > first, "{first}");
    assert_eq!([first - 1, first].map(|epoch| end_of(client, epoch)), [0, 1]);
}
