//! What tells clients where to go: `Metadata`, `DescribeCluster` and `FindCoordinator`.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_topics::{Broker, Code, Result};
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use crate::admin;
use crate::call::{Call, Fatal, LEADER_NOT_AVAILABLE, SEE, TOPIC_AUTHORIZATION_FAILED, text, why};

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

/// Zones decide where a partition's replicas are, so only the broker that serves it is named.
fn describe(
    call: &Call,
    brokers: &[Broker],
    table: &TableDescriptor,
) -> std::result::Result<MetadataResponseTopic, Fatal> {
    let topic = table.as_topic().ok_or("a relation is no topic")?;
    call.charge(topic.partitions as usize * PARTITION_BYTES)?;
    let partition = |partition_index| {
        let leader_id = call.topics.broker_of(brokers, &topic, partition_index).map_or(BrokerId(-1), id);
        message!(MetadataResponsePartition {
            partition_index,
            leader_id,
            leader_epoch: 0,
            replica_nodes: vec![leader_id],
            isr_nodes: vec![leader_id]
        })
    };
    let partitions = (0..topic.partitions).map(partition).collect();
    Ok(message!(MetadataResponseTopic {
        name: Some(text(&table.name).into()),
        topic_id: call.id_of(table),
        partitions
    }))
}

/// `created` counts the topics of the request.
async fn create(call: &Call, name: &str, created: &mut usize) -> Result<Arc<TableDescriptor>> {
    *created += 1;
    if *created > CREATED_MAX {
        return Err(LEADER_NOT_AVAILABLE.into());
    }
    let made = admin::create(call, name, -1, &[], false).await;
    let now = call.service.db.catalog().current().of(call.catalog.database);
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
    let (brokers, mut topics, mut created) = (call.brokers().await?, Vec::new(), 0);
    let creates = request.allow_auto_topic_creation && admin::defaults(call).0;
    let Some(asked) = request.topics.filter(|asked| call.version > 0 || !asked.is_empty()) else {
        let all = call.all_tables(SEE).into_iter().map(|table| describe(call, &brokers, table));
        return Ok(response(call, &brokers, all.collect::<std::result::Result<_, _>>()?));
    };
    let mut seen = BTreeSet::new();
    for asked in asked.into_iter().filter(|asked| seen.insert((asked.name.clone(), asked.topic_id))) {
        let name = asked.name.as_ref().map_or("", |name| name.as_str());
        let mut found = call.table(name, asked.topic_id, SEE).cloned();
        if found.as_ref().is_err_and(|error| error.code() == Some(Code::UNKNOWN_TOPIC_OR_PARTITION)) {
            found = match isochrone_topics::check_name(name) {
                Ok(()) if creates => create(call, name, &mut created).await,
                checked => checked.and(found),
            };
        }
        topics.push(match &found {
            Ok(table) => describe(call, &brokers, table)?,
            Err(_) => {
                let name = asked.name.or((call.version < 12).then(TopicName::default));
                message!(MetadataResponseTopic {
                    name,
                    topic_id: asked.topic_id,
                    error_code: call.code(&found, LEADER_NOT_AVAILABLE)
                })
            }
        });
    }
    Ok(response(call, &brokers, topics))
}

/// Any node takes the calls of a controller.
fn response(call: &Call, brokers: &[Broker], topics: Vec<MetadataResponseTopic>) -> MetadataResponse {
    let broker = |broker: &Broker| {
        message!(MetadataResponseBroker {
            node_id: id(broker),
            host: text(&broker.host),
            port: broker.port as i32
        })
    };
    let controller_id = id(&call.service.broker(0));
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
    let broker = |broker: &Broker| {
        message!(DescribeClusterBroker {
            broker_id: id(broker),
            host: text(&broker.host),
            port: broker.port as i32
        })
    };
    let (brokers, controller_id) =
        (call.brokers().await?.iter().map(broker).collect(), id(&call.service.broker(0)));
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
