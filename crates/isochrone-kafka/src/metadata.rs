//! What tells clients where to go: `Metadata`, `DescribeCluster` and `FindCoordinator`.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_gateway::topics::AsTopic;
use isochrone_topics::{Broker, Code, Leader, Result};
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use crate::admin;
use crate::call::{Call, Fatal, LEADER_NOT_AVAILABLE, SEE, TOPIC_AUTHORIZATION_FAILED, text, why};
use crate::topology::{Replicas, Topology};

/// Topics that one request creates. Its client asks again for the others.
const CREATED_MAX: usize = 16;
/// What a partition takes in an answer.
const PARTITION_BYTES: usize = 256;
const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;

fn id(broker: &Broker) -> BrokerId {
    BrokerId(broker.node as i32)
}

fn cluster_id(call: &Call) -> StrBytes {
    text(format!("isochrone-{:016x}", call.topics.cluster_id()))
}

/// The leader comes first among the replicas, where tools expect the preferred one.
fn partition(
    partition_index: i32,
    leader: Option<Leader>,
    replicas: Option<&Replicas>,
) -> MetadataResponsePartition {
    // Without a leader it has no epoch, because some clients would not take the old leader back under the same one.
    let (leader_id, leader_epoch, error_code) = match leader {
        Some(Leader { epoch, broker }) => (BrokerId(broker as i32), epoch, 0),
        None => (BrokerId(-1), -1, LEADER_NOT_AVAILABLE.0),
    };
    let listed = |nodes: Option<&Vec<BrokerId>>| {
        let mut nodes = nodes.cloned().unwrap_or_else(|| Vec::from_iter(leader.map(|_| leader_id)));
        nodes.sort_by_key(|node| *node != leader_id);
        nodes
    };
    message!(MetadataResponsePartition {
        partition_index,
        error_code,
        leader_id,
        leader_epoch,
        replica_nodes: listed(replicas.map(|replicas| &replicas.all)),
        isr_nodes: listed(replicas.map(|replicas| &replicas.in_sync)),
        offline_replicas: replicas.map(|replicas| replicas.offline.clone()).unwrap_or_default(),
    })
}

/// A topic to describe, or the answer that says why not.
type Found = std::result::Result<Arc<TableDescriptor>, Box<MetadataResponseTopic>>;

async fn describe(call: &Call, found: Vec<Found>) -> std::result::Result<MetadataResponse, Fatal> {
    let topics = Vec::from_iter(found.iter().flatten().filter_map(|table| table.as_topic()));
    call.charge(topics.iter().map(|topic| topic.partitions as usize * PARTITION_BYTES).sum())?;
    let (brokers, topology) = (call.brokers().await?, call.service.topology().await);
    let mut leaders = call.topics.leaders(&brokers, &topics).await.into_iter();
    let described = found.into_iter().map(|found| match found {
        Ok(table) => {
            let numbers = 0..table.topic.as_ref().map_or(0, |topic| topic.partitions);
            let partition =
                |(number, leader)| partition(number, leader, topology.replicas(table.table_id, number));
            message!(MetadataResponseTopic {
                name: Some(text(&table.name).into()),
                topic_id: call.id_of(&table),
                partitions: numbers.zip(leaders.by_ref()).map(partition).collect()
            })
        }
        Err(refusal) => *refusal,
    });
    Ok(response(call, &brokers, &topology, described.collect()))
}

/// `created` counts the topics of the request.
async fn create(call: &Call, name: &str, created: &mut usize) -> Result<Arc<TableDescriptor>> {
    *created += 1;
    if *created > CREATED_MAX {
        return Err(LEADER_NOT_AVAILABLE.into());
    }
    let made = admin::create(call, name, -1, &[], false).await;
    let now = call.current_catalog();
    match (now.topic(name), made) {
        (Some(table), _) if now.allows_topic(call.role, table, SEE) => Ok(table.clone()),
        (_, Err(error)) if matches!(error.code(), Some(TOPIC_AUTHORIZATION_FAILED | Code::INVALID_TOPIC)) => {
            Err(error)
        }
        // Another client is creating it, or the cluster is busy.
        _ => Err(LEADER_NOT_AVAILABLE.into()),
    }
}

pub(crate) async fn metadata(
    call: &Call,
    request: MetadataRequest,
) -> std::result::Result<MetadataResponse, Fatal> {
    let (mut topics, mut created) = (Vec::new(), 0);
    let creates = request.allow_auto_topic_creation && admin::defaults(call).0;
    let Some(asked) = request.topics.filter(|asked| call.version > 0 || !asked.is_empty()) else {
        let all = call.all_tables(SEE).into_iter().cloned().map(Ok).collect();
        return describe(call, all).await;
    };
    let mut seen = BTreeSet::new();
    for asked in asked.into_iter().filter(|asked| seen.insert((asked.name.clone(), asked.topic_id))) {
        let name = asked.name.as_ref().map_or("", |name| name.as_str());
        let mut found = call.table(name, asked.topic_id, SEE).cloned();
        if found.as_ref().is_err_and(|error| error.code() == Some(Code::UNKNOWN_TOPIC_OR_PARTITION)) {
            found = match isochrone_topics::check_name(name) {
                Ok(()) if creates && !admin::is_internal(name) => create(call, name, &mut created).await,
                checked => checked.and(found),
            };
        }
        topics.push(match &found {
            Ok(table) => Ok(table.clone()),
            Err(_) => {
                let name = asked.name.or((call.version < 12).then(TopicName::default));
                Err(Box::new(message!(MetadataResponseTopic {
                    name,
                    topic_id: asked.topic_id,
                    error_code: call.code(&found, LEADER_NOT_AVAILABLE)
                })))
            }
        });
    }
    describe(call, topics).await
}

/// Any node takes the calls of a controller.
fn response(
    call: &Call,
    brokers: &[Broker],
    topology: &Topology,
    topics: Vec<MetadataResponseTopic>,
) -> MetadataResponse {
    let broker = |broker: &Broker| {
        message!(MetadataResponseBroker {
            node_id: id(broker),
            host: text(&broker.host),
            port: broker.port as i32,
            rack: topology.rack(id(broker)).map(text),
        })
    };
    let controller_id = call.service.broker_id();
    message!(MetadataResponse {
        brokers: brokers.iter().map(broker).collect(),
        cluster_id: Some(cluster_id(call)),
        controller_id,
        topics
    })
}

pub(crate) async fn describe_cluster(
    call: &Call,
    request: DescribeClusterRequest,
) -> std::result::Result<DescribeClusterResponse, Fatal> {
    if request.endpoint_type != 1 {
        return Ok(message!(DescribeClusterResponse { error_code: UNSUPPORTED_ENDPOINT_TYPE }));
    }
    let topology = call.service.topology().await;
    let broker = |broker: &Broker| {
        message!(DescribeClusterBroker {
            broker_id: id(broker),
            host: text(&broker.host),
            port: broker.port as i32,
            rack: topology.rack(id(broker)).map(text),
        })
    };
    let (brokers, controller_id) =
        (call.brokers().await?.iter().map(broker).collect(), call.service.broker_id());
    Ok(message!(DescribeClusterResponse { brokers, cluster_id: cluster_id(call), controller_id }))
}

/// One node has all groups of a database. Any node would do for a transactional id, but that one leads its row.
pub(crate) async fn find_coordinator(
    call: &Call,
    request: FindCoordinatorRequest,
) -> std::result::Result<FindCoordinatorResponse, Fatal> {
    call.brokers().await?;
    let found: Result<Broker> = match request.key_type {
        0 | 1 => call.topics.coordinator(call.catalog.database).ok_or(Code::COORDINATOR_NOT_AVAILABLE.into()),
        _ => Err(Code::INVALID_REQUEST.because("share groups are not supported")),
    };
    let (error_code, error_message) = (call.coordinator_code(&found), why(&found));
    let (node_id, host, port) = found.map_or((BrokerId(-1), StrBytes::new(), -1), |broker| {
        (id(&broker), text(broker.host), broker.port as i32)
    });
    if call.version < 4 {
        return Ok(message!(FindCoordinatorResponse { error_code, error_message, node_id, host, port }));
    }
    call.charge(request.coordinator_keys.len() * (PARTITION_BYTES + host.len()))?;
    let coordinator = |key| {
        message!(Coordinator {
            key,
            error_code,
            error_message: error_message.clone(),
            node_id,
            host: host.clone(),
            port
        })
    };
    Ok(message!(FindCoordinatorResponse {
        coordinators: request.coordinator_keys.into_iter().map(coordinator).collect()
    }))
}
