//! Fetch sessions, backlogs, and replicas near to a consumer.

use isochrone_cli::local::reserve_ports;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::*;

use super::{Client, Node, message, text};
use crate::common::cluster::{Cluster, PATIENCE};
use crate::common::eventually;
use crate::common::queries::run;

/// For these partitions of the topic `t`, each with an offset.
fn request(partitions: &[(i32, i64)]) -> FetchRequest {
    let partition = |&(number, offset)| {
        message!(FetchPartition { partition: number, fetch_offset: offset, partition_max_bytes: 1 })
    };
    let topic =
        message!(FetchTopic { topic: text("t"), partitions: partitions.iter().map(partition).collect() });
    message!(FetchRequest { topics: Vec::from_iter((!partitions.is_empty()).then_some(topic)), min_bytes: 1 })
}

/// The partitions that a response names, each with whether it has records.
fn named(response: &FetchResponse) -> Vec<(i32, bool)> {
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|of| (of.partition_index, of.records.as_ref().is_some_and(|bytes| !bytes.is_empty())))
        .collect()
}

#[tokio::test]
async fn a_session_hears_only_of_what_has_changed() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let (sql, mut client) = (node.server.connect().await, node.client());
    run(&sql, "CREATE TOPIC t WITH (partitions = 3)").await;
    let first = client.call(request(&[(0, 0), (1, 0), (2, 0)]).with_session_epoch(0));
    assert_eq!(named(&first), [(0, false), (1, false), (2, false)]);
    let next =
        |epoch, partitions| request(partitions).with_session_id(first.session_id).with_session_epoch(epoch);
    assert_eq!(named(&client.call(next(1, &[]))), []);
    run(&sql, "SELECT isochrone.publish('t', NULL, 'v', NULL, 1)").await;
    assert_eq!(named(&client.call(next(2, &[]).with_max_wait_ms(30_000))), [(1, true)]);
    assert_eq!(named(&client.call(next(3, &[]))), [(1, true)], "its offset has not moved");
    let forgotten = vec![message!(ForgottenTopic { topic: text("t"), partitions: vec![0] })];
    assert_eq!(named(&client.call(next(4, &[(1, 1)]).with_forgotten_topics_data(forgotten))), []);
    assert_eq!(client.send("t", "v"), 0);
    assert_eq!(named(&client.call(next(5, &[]))), []);
    assert_eq!(named(&client.call(next(6, &[(0, 0)]))), [(0, true)]);
    assert_eq!([client.call(next(6, &[])).error_code, node.client().call(next(7, &[])).error_code], [71, 70]);
    run(&sql, "DROP TOPIC t").await;
    let dropped = client.call(next(7, &[])).responses.remove(0).partitions;
    assert_eq!(Vec::from_iter(dropped.iter().map(|of| of.error_code)), [3; 3]);
    let long = |epoch, bytes| {
        let mut request = next(epoch, &[(0, 0)]);
        request.topics[0].topic = text(&"t".repeat(bytes));
        request
    };
    assert_eq!(client.call(long(8, 249)).error_code, 0);
    assert!(client.try_call(long(9, 250)).is_none(), "a session would keep the name");
}

#[tokio::test]
async fn a_backlog_does_not_wait_for_more_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    run(&node.server.connect().await, "CREATE TOPIC t").await;
    let mut client = node.client();
    assert_eq!([client.send("t", "a"), client.send("t", "b")], [0, 0]);
    let wait = std::time::Duration::from_secs(30);
    client.socket.set_read_timeout(Some(wait * 2 / 3)).unwrap();
    let fetch = request(&[(0, 0)]).with_min_bytes(1 << 20).with_max_wait_ms(wait.as_millis() as i32);
    assert_eq!(named(&client.call(fetch)), [(0, true)]);
}

#[tokio::test]
async fn a_consumer_is_sent_to_its_zone_while_that_replica_is_in_sync() {
    let (mut cluster, ports) = (Cluster::prepare(&[]), reserve_ports(3).unwrap());
    for (place, port) in ports.iter().enumerate() {
        let (address, zone) = (port.address().to_string(), format!("region=r,zone=z{place}"));
        cluster.local.add_arguments_of(place, &["--kafka", &address, "--locality", &zone]);
    }
    cluster.local.form(PATIENCE).await.unwrap();
    let pinned = "SET CLUSTER SETTING lease_preferences = '[[+zone=z0]]'";
    run(&cluster.connect(1).await, &format!("{pinned}\nCREATE TOPIC t")).await;
    let client = |place: usize| Client { version: 11, ..Client::of(ports[place].address()) };
    let metadata = || client(0).call(message!(MetadataRequest { topics: None }));
    let racks = |all: &MetadataResponse| all.brokers.iter().filter(|broker| broker.rack.is_some()).count();
    let brokers = eventually(metadata, |all| racks(all) == 3).await.brokers;
    let [leader, _, near] = ["z0", "z1", "z2"]
        .map(|zone| brokers.iter().find(|broker| broker.rack == Some(text(zone))).unwrap().node_id);
    let partition = || metadata().topics.remove(0).partitions.remove(0);
    let whole = eventually(partition, |of| of.leader_id == leader && of.isr_nodes.len() == 3).await;
    assert_eq!((whole.replica_nodes.len(), whole.replica_nodes[0]), (3, leader));
    assert_eq!(client(0).send("t", "v"), 0);
    let fetch = |place, rack: &str| {
        let response = client(place).call(request(&[(0, 0)]).with_rack_id(text(rack)));
        (response.responses[0].partitions[0].preferred_read_replica, named(&response)[0].1)
    };
    eventually(|| fetch(0, "z2"), |answer| *answer == (near, false)).await;
    for (place, rack) in [(2, "z2"), (0, "r"), (0, "elsewhere")] {
        eventually(|| fetch(place, rack), |answer| *answer == (BrokerId(-1), true)).await;
    }

    cluster.kill(near.0 as u32);
    let short = eventually(partition, |of| of.isr_nodes.len() == 2 && of.offline_replicas == [near]).await;
    assert_eq!(short.replica_nodes.len(), 3);
    eventually(|| fetch(0, "z2"), |answer| *answer == (BrokerId(-1), true)).await;
}
