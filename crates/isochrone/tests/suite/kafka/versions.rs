//! Every version of every call that is advertised does its work.

use isochrone_kafka::API_VERSIONS;
use isochrone_topics::batch::{Batch, Producer};
use kafka_protocol::messages::*;

use super::{Client, Node, message, produce, record, text};
use crate::common::eventually;
use crate::common::queries::check;

/// Its id is nil in the versions that have none.
fn create_topic(client: &mut Client, name: &str) -> metadata_response::MetadataResponseTopic {
    let topic = message!(create_topics_request::CreatableTopic {
        name: text(name),
        num_partitions: 1,
        replication_factor: 3
    });
    for code in [0, 36] {
        assert_eq!(
            client.call(message!(CreateTopicsRequest { topics: vec![topic.clone()] })).topics[0].error_code,
            code
        );
    }
    let more = message!(create_partitions_request::CreatePartitionsTopic { name: text(name), count: 2 });
    assert_eq!(
        client.call(message!(CreatePartitionsRequest { topics: vec![more] })).results[0].error_code,
        0
    );
    let asked = message!(metadata_request::MetadataRequestTopic { name: Some(text(name)) });
    let mut metadata = client.call(message!(MetadataRequest { topics: Some(vec![asked]) }));
    assert_eq!((metadata.brokers.len(), metadata.topics[0].partitions.len()), (1, 2));
    assert_eq!(client.call(DescribeClusterRequest::default()).brokers[0].port, metadata.brokers[0].port);
    metadata.topics.remove(0)
}

fn configure(client: &mut Client, name: &str) {
    let config = message!(alter_configs_request::AlterableConfig {
        name: text("retention.ms"),
        value: Some(text("-1"))
    });
    let resource = message!(alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: text(name),
        configs: vec![config]
    });
    assert_eq!(
        client.call(message!(AlterConfigsRequest { resources: vec![resource] })).responses[0].error_code,
        0
    );
    let config = message!(incremental_alter_configs_request::AlterableConfig {
        name: text("retention.bytes"),
        value: Some(text("99999"))
    });
    let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: text(name),
        configs: vec![config]
    });
    assert_eq!(
        client.call(message!(IncrementalAlterConfigsRequest { resources: vec![resource] })).responses[0]
            .error_code,
        0
    );
    let keys = Some(vec![text("retention.bytes"), text("retention.ms")]);
    let resource = message!(describe_configs_request::DescribeConfigsResource {
        resource_type: 2,
        resource_name: text(name),
        configuration_keys: keys
    });
    let described =
        client.call(message!(DescribeConfigsRequest { resources: vec![resource] })).results.remove(0);
    let mut values = Vec::from_iter(described.configs.iter().filter_map(|config| config.value.as_deref()));
    values.sort();
    assert_eq!(values, ["-1", "99999"]);
}

/// A transaction writes one record and a group's offset. It takes the offsets 0 and 1.
fn transact(client: &mut Client, name: &str, topic: &metadata_response::MetadataResponseTopic) {
    let given = client.call(message!(InitProducerIdRequest {
        transactional_id: Some(text(name)),
        transaction_timeout_ms: 60_000
    }));
    let (id, epoch) = (given.producer_id, given.producer_epoch);
    let added = message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: text(name),
        partitions: vec![0]
    });
    let added = client.call(message!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: text(name),
        v3_and_below_producer_id: id,
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: vec![added],
    }));
    assert_eq!(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, 0);
    let mut request =
        produce(name, &Batch::from_producer(&[record("one")], 1_000, Producer { id: id.0, epoch }, 0, true));
    (request.transactional_id, request.topic_data[0].topic_id) = (Some(text(name)), topic.topic_id);
    for _again in 0..2 {
        let answer = client.call(request.clone()).responses.remove(0).partition_responses.remove(0);
        assert_eq!((answer.error_code, answer.base_offset), (0, 0));
    }
    let group = message!(AddOffsetsToTxnRequest {
        transactional_id: text(name),
        producer_id: id,
        producer_epoch: epoch,
        group_id: text(name)
    });
    assert_eq!(client.call(group).error_code, 0);
    let offset = message!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
        partition_index: 1,
        committed_offset: 5
    });
    let offsets = message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: text(name),
        partitions: vec![offset]
    });
    let offsets = message!(TxnOffsetCommitRequest {
        transactional_id: text(name),
        producer_id: id,
        producer_epoch: epoch,
        group_id: text(name),
        topics: vec![offsets]
    });
    assert_eq!(client.call(offsets).topics[0].partitions[0].error_code, 0);
    let listed = client.call(message!(ListTransactionsRequest { state_filters: vec![text("Ongoing")] }));
    assert_eq!(Vec::from_iter(listed.transaction_states.iter().map(|open| open.producer_id)), [id]);
    let end = message!(EndTxnRequest {
        transactional_id: text(name),
        producer_id: id,
        producer_epoch: epoch,
        committed: true
    });
    assert_eq!(client.call(end).error_code, 0);
    let described =
        client.call(message!(DescribeTransactionsRequest { transactional_ids: vec![text(name)] }));
    assert_eq!(&*described.transaction_states[0].transaction_state, "CompleteCommit");
}

fn read(client: &mut Client, name: &str, topic: &metadata_response::MetadataResponseTopic) {
    let partitions = vec![message!(fetch_request::FetchPartition { partition_max_bytes: 1 })];
    let asked = message!(fetch_request::FetchTopic {
        topic: text(name),
        topic_id: topic.topic_id,
        partitions: partitions
    });
    let fetch = message!(FetchRequest { isolation_level: 1, topics: vec![asked] });
    let data = client.call(fetch).responses.remove(0).partitions.remove(0);
    assert_eq!((data.error_code, data.last_stable_offset), (0, 2));
    assert!(data.records.unwrap().ends_with(b"key\x06one\0"));
    for (timestamp, offset) in [(-2, 0), (-1, 2), (1_000, 0), (1_001, -1)] {
        let partitions = vec![message!(list_offsets_request::ListOffsetsPartition { timestamp: timestamp })];
        let asked =
            message!(list_offsets_request::ListOffsetsTopic { name: text(name), partitions: partitions });
        assert_eq!(
            client.call(message!(ListOffsetsRequest { topics: vec![asked] })).topics[0].partitions[0].offset,
            offset
        );
    }
    let asked = message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: text(name),
        partitions: vec![Default::default()]
    });
    assert_eq!(
        client.call(message!(OffsetForLeaderEpochRequest { topics: vec![asked] })).topics[0].partitions[0]
            .end_offset,
        2
    );
}

fn committed_offsets(client: &mut Client, name: &str) -> Vec<i64> {
    use offset_fetch_request::*;
    if client.version_of(ApiKey::OffsetFetch) < 8 {
        let topics =
            Some(vec![message!(OffsetFetchRequestTopic { name: text(name), partition_indexes: vec![0, 1] })]);
        let response = client.call(message!(OffsetFetchRequest { group_id: text(name), topics: topics }));
        return response.topics[0].partitions.iter().map(|partition| partition.committed_offset).collect();
    }
    let topics =
        Some(vec![message!(OffsetFetchRequestTopics { name: text(name), partition_indexes: vec![0, 1] })]);
    let groups = vec![message!(OffsetFetchRequestGroup { group_id: text(name), topics: topics })];
    let response = client.call(message!(OffsetFetchRequest { groups: groups }));
    response.groups[0].topics[0].partitions.iter().map(|partition| partition.committed_offset).collect()
}

fn take_part(client: &mut Client, name: &str) {
    let protocols = vec![message!(join_group_request::JoinGroupRequestProtocol { name: text("range") })];
    let mut join = message!(JoinGroupRequest {
        group_id: text(name),
        session_timeout_ms: 60_000,
        protocol_type: text("consumer"),
        protocols: protocols
    });
    if client.version_of(ApiKey::JoinGroup) >= 4 {
        let asked = client.call(join.clone());
        assert_eq!(asked.error_code, 79);
        join.member_id = asked.member_id;
    }
    let joined = client.call(join);
    assert_eq!((joined.error_code, &joined.leader, joined.members.len()), (0, &joined.member_id, 1));
    let (id, generation) = (joined.member_id, joined.generation_id);
    let assignments = vec![message!(sync_group_request::SyncGroupRequestAssignment {
        member_id: id.clone(),
        assignment: "mine".into()
    })];
    let sync = message!(SyncGroupRequest {
        group_id: text(name),
        generation_id: generation,
        member_id: id.clone(),
        assignments: assignments
    });
    assert_eq!(client.call(sync).assignment, "mine");
    for (generation, code) in [(generation - 1, 22), (generation, 0)] {
        let heartbeat = message!(HeartbeatRequest {
            group_id: text(name),
            generation_id: generation,
            member_id: id.clone()
        });
        assert_eq!(client.call(heartbeat).error_code, code);
        let partitions =
            vec![message!(offset_commit_request::OffsetCommitRequestPartition { committed_offset: 2 })];
        let topics = vec![message!(offset_commit_request::OffsetCommitRequestTopic {
            name: text(name),
            partitions: partitions
        })];
        let commit = message!(OffsetCommitRequest {
            group_id: text(name),
            generation_id_or_member_epoch: generation,
            member_id: id.clone(),
            topics: topics
        });
        assert_eq!(client.call(commit).topics[0].partitions[0].error_code, code);
    }
    assert_eq!(committed_offsets(client, name), [2, 5]);
    assert_eq!(
        &*client.call(message!(DescribeGroupsRequest { groups: vec![text(name)] })).groups[0].group_state,
        "Stable"
    );
    assert_eq!(client.call(ListGroupsRequest::default()).groups[0].group_id, text::<GroupId>(name));
    let leave = match client.version_of(ApiKey::LeaveGroup) {
        ..3 => message!(LeaveGroupRequest { group_id: text(name), member_id: id }),
        _ => message!(LeaveGroupRequest {
            group_id: text(name),
            members: vec![message!(leave_group_request::MemberIdentity { member_id: id })]
        }),
    };
    assert_eq!(client.call(leave).error_code, 0);
}

/// The group, which has no members now, changes to the consumer protocol.
fn consume(client: &mut Client, name: &str) {
    let join = message!(ConsumerGroupHeartbeatRequest {
        group_id: text(name),
        member_id: text("m"),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![text(name)]),
    });
    let heard = client.call(join.clone());
    assert_eq!(
        (heard.error_code, &heard.assignment.unwrap().topic_partitions[0].partitions[..]),
        (0, &[0, 1][..])
    );
    let group =
        client.call(message!(ConsumerGroupDescribeRequest { group_ids: vec![text(name)] })).groups.remove(0);
    assert_eq!((&*group.group_state, group.members[0].member_epoch), ("Stable", heard.member_epoch));
    assert_eq!(
        client.call(message!(DescribeGroupsRequest { groups: vec![text(name)] })).groups[0].members.len(),
        1
    );
    assert_eq!(delete_offset(client, name), 86, "a member subscribes to the topic");
    assert_eq!(client.call(join.with_member_epoch(-1)).error_code, 0);
}

fn inspect(client: &mut Client, name: &str) {
    let directory = client.call(message!(DescribeLogDirsRequest { topics: None })).results.remove(0);
    let sizes = directory.topics[0].partitions.iter().map(|partition| partition.partition_size > 0);
    assert_eq!(Vec::from_iter(sizes), [true, false]);
    let topics = vec![message!(describe_producers_request::TopicRequest {
        name: text(name),
        partition_indexes: vec![0]
    })];
    let producers = client
        .call(message!(DescribeProducersRequest { topics: topics }))
        .topics
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!(Vec::from_iter(producers.active_producers.iter().map(|of| of.current_txn_start_offset)), [-1]);
    assert_eq!(client.call(message!(ListPartitionReassignmentsRequest { topics: None })).topics, []);
    let topics =
        vec![message!(elect_leaders_request::TopicPartitions { topic: text(name), partitions: vec![0, 2] })];
    let elected = client
        .call(message!(ElectLeadersRequest { topic_partitions: Some(topics) }))
        .replica_election_results;
    assert_eq!(Vec::from_iter(elected[0].partition_result.iter().map(|of| of.error_code)), [84, 3]);
    let resources = client.call(ListConfigResourcesRequest::default()).config_resources;
    let names = Vec::from_iter(resources.iter().map(|resource| &*resource.resource_name));
    assert_eq!(names, if client.version == 0 { vec![] } else { vec!["1", name] });
    let acls = client.call(super::tools::all_acls()).resources;
    assert!(acls.iter().any(|of| (of.resource_type, &*of.resource_name) == (2, name)), "{acls:?}");
}

fn delete_offset(client: &mut Client, name: &str) -> i16 {
    let topics = vec![message!(offset_delete_request::OffsetDeleteRequestTopic {
        name: text(name),
        partitions: vec![Default::default()]
    })];
    client.call(message!(OffsetDeleteRequest { group_id: text(name), topics: topics })).topics[0].partitions
        [0]
    .error_code
}

fn delete(client: &mut Client, name: &str) {
    assert_eq!(delete_offset(client, name), 0);
    assert_eq!(committed_offsets(client, name), [-1, 5]);
    assert_eq!(
        client.call(message!(DeleteGroupsRequest { groups_names: vec![text(name)] })).results[0].error_code,
        0
    );
    let partitions = vec![message!(delete_records_request::DeleteRecordsPartition { offset: -1 })];
    let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
        name: text(name),
        partitions: partitions
    })];
    assert_eq!(
        client.call(message!(DeleteRecordsRequest { topics: topics })).topics[0].partitions[0].low_watermark,
        2
    );
    let request = match client.version_of(ApiKey::DeleteTopics) {
        ..6 => message!(DeleteTopicsRequest { topic_names: vec![text(name)] }),
        _ => message!(DeleteTopicsRequest {
            topics: vec![message!(delete_topics_request::DeleteTopicState { name: Some(text(name)) })]
        }),
    };
    assert_eq!(client.call(request).responses[0].error_code, 0);
}

#[tokio::test]
async fn every_advertised_version_works() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let find = |version| {
        let mut client = Client { version, ..node.client() };
        match client.version_of(ApiKey::FindCoordinator) {
            ..4 => client.call(FindCoordinatorRequest::default()).port,
            _ => {
                client
                    .call(message!(FindCoordinatorRequest { coordinator_keys: vec![text("g")] }))
                    .coordinators[0]
                    .port
            }
        }
    };
    for version in 0..=API_VERSIONS.iter().map(|served| served.2).max().unwrap() {
        println!("version {version}");
        let (client, name) = (&mut Client { version, ..node.client() }, &format!("v{version}"));
        assert_eq!(client.call(ApiVersionsRequest::default()).api_keys.len(), API_VERSIONS.len());
        eventually(|| find(version), |port| *port == i32::from(node.port.address().port())).await;
        let topic = create_topic(client, name);
        configure(client, name);
        transact(client, name, &topic);
        read(client, name, &topic);
        take_part(client, name);
        consume(client, name);
        inspect(client, name);
        delete(client, name);
    }
    let sql = node.server.connect().await;
    check(
        &sql,
        "SELECT count(*) FROM isochrone.topics => 0\nSELECT count(*) FROM isochrone.consumer_groups => 0",
    )
    .await;
}
