//! The calls about moves of replicas and leaders. The cluster moves both by itself, as its zones say.

use isochrone_topics::{Code, Result, Topic};
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::*;

use crate::call::{Call, Fatal, SEE, TIMED_OUT, text, why};
use crate::inspection::{ITEM_BYTES, chosen};
use crate::topology::Topology;

const INVALID_REPLICA_ASSIGNMENT: Code = Code(39);
const ELIGIBLE_LEADERS_NOT_AVAILABLE: Code = Code(83);
const ELECTION_NOT_NEEDED: Code = Code(84);
const NO_REASSIGNMENT_IN_PROGRESS: Code = Code(85);

/// The partitions whose shards the cluster is moving.
pub(crate) async fn list(
    call: &Call,
    request: ListPartitionReassignmentsRequest,
) -> std::result::Result<ListPartitionReassignmentsResponse, Fatal> {
    let asked =
        request.topics.as_ref().map(|all| all.iter().map(|asked| (&asked.name, &asked.partition_indexes)));
    let (chosen, mut topics) = (chosen(call, asked)?, Vec::new());
    let topology = call.service.topology().await;
    for (topic, numbers) in chosen {
        let moving = |partition_index| {
            let replicas = topology.replicas(topic.id, partition_index)?;
            let target = replicas.target.as_ref()?;
            let without = |some: &[BrokerId], others: &[BrokerId]| {
                Vec::from_iter(some.iter().copied().filter(|id| !others.contains(id)))
            };
            let removing_replicas = without(&replicas.all, target);
            Some(message!(OngoingPartitionReassignment {
                partition_index,
                replicas: [&target[..], &removing_replicas].concat(),
                adding_replicas: without(target, &replicas.in_sync),
                removing_replicas,
            }))
        };
        let partitions = Vec::from_iter(numbers.into_iter().filter_map(moving));
        if !partitions.is_empty() {
            topics.push(message!(OngoingTopicReassignment { name: text(topic.name).into(), partitions }));
        }
    }
    Ok(message!(ListPartitionReassignmentsResponse { topics, error_message: None }))
}

/// Only a move to the replicas that a partition has, or is getting, succeeds.
fn check_move(
    call: &Call,
    topology: &Topology,
    topic: &Result<Topic>,
    asked: &ReassignablePartition,
) -> Result<()> {
    call.partition(topic, asked.partition_index)?;
    let replicas = topic.as_ref().ok().and_then(|topic| topology.replicas(topic.id, asked.partition_index));
    let replicas =
        replicas.ok_or_else(|| TIMED_OUT.because("the replicas of the partition are not known yet"))?;
    let coming = replicas.target.as_ref().unwrap_or(&replicas.all);
    match &asked.replicas {
        Some(wanted) if wanted.len() == coming.len() && coming.iter().all(|id| wanted.contains(id)) => Ok(()),
        None if replicas.target.is_none() => {
            Err(NO_REASSIGNMENT_IN_PROGRESS.because("the partition is not moving"))
        }
        _ => Err(INVALID_REPLICA_ASSIGNMENT
            .because("zones place replicas; use ALTER TABLE topics.NAME CONFIGURE ZONE")),
    }
}

pub(crate) async fn alter(
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> std::result::Result<AlterPartitionReassignmentsResponse, Fatal> {
    let (topology, mut responses) = (call.service.topology().await, Vec::new());
    for asked in request.topics {
        call.charge(asked.partitions.len() * ITEM_BYTES)?;
        let topic = call.topic(&asked.name, SEE);
        let partitions = asked.partitions.iter().map(|of| {
            let checked = check_move(call, &topology, &topic, of);
            let (error_code, error_message) = (call.code(&checked, TIMED_OUT), why(&checked));
            message!(ReassignablePartitionResponse {
                partition_index: of.partition_index,
                error_code,
                error_message
            })
        });
        responses
            .push(message!(ReassignableTopicResponse { partitions: partitions.collect(), name: asked.name }));
    }
    Ok(message!(AlterPartitionReassignmentsResponse { responses, error_message: None }))
}

/// A leader is always the preferred one. Kafka leaves such partitions out unless they are named.
pub(crate) async fn elect(
    call: &Call,
    request: ElectLeadersRequest,
) -> std::result::Result<ElectLeadersResponse, Fatal> {
    let (brokers, mut replica_election_results) = (call.brokers().await?, Vec::new());
    for asked in request.topic_partitions.into_iter().flatten() {
        call.charge(asked.partitions.len() * ITEM_BYTES)?;
        let topic = call.topic(&asked.topic, SEE);
        let leaders = call.topics.leaders(&brokers, topic.as_ref().map_or(&[], std::slice::from_ref)).await;
        let partition_result = asked.partitions.iter().map(|&partition_id| {
            let elected =
                call.partition(&topic, partition_id).and_then(|_| match leaders.get(partition_id as usize) {
                    Some(Some(_)) => {
                        Err::<(), _>(ELECTION_NOT_NEEDED.because("the partition has its leader"))
                    }
                    _ => Err(ELIGIBLE_LEADERS_NOT_AVAILABLE
                        .because("its replicas elect a leader once most of them are up")),
                });
            let (error_code, error_message) = (call.code(&elected, TIMED_OUT), why(&elected));
            message!(PartitionResult { partition_id, error_code, error_message })
        });
        let partition_result = partition_result.collect();
        replica_election_results
            .push(message!(ReplicaElectionResult { topic: asked.topic, partition_result }));
    }
    Ok(message!(ElectLeadersResponse { replica_election_results }))
}
