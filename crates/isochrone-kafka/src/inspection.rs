//! The calls that show how partitions are stored: their sizes and their producers.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_gateway::topics::AsTopic;
use isochrone_topics::{ProducerSummary, Result, Topic};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::*;

use crate::call::{Call, Fatal, NOT_LEADER, READ, SEE, text, why};

/// The one directory of a node. Its path is none of the clients' business.
pub(crate) const LOG_DIR: &str = "/isochrone";
/// Producers that are shown of one partition.
const PRODUCERS_MAX: usize = 10_000;
/// What a partition or a producer takes in an answer.
pub(crate) const ITEM_BYTES: usize = 256;

/// The partitions that are asked for and that the role may see, or all of those.
pub(crate) fn chosen<'a>(
    call: &Call,
    asked: Option<impl Iterator<Item = (&'a TopicName, &'a Vec<i32>)>>,
) -> std::result::Result<Vec<(Topic, Vec<i32>)>, Fatal> {
    let named = asked.map(|asked| {
        let mut named = BTreeMap::<&str, BTreeSet<i32>>::new();
        asked.for_each(|(name, numbers)| named.entry(name.as_str()).or_default().extend(numbers));
        named
    });
    let mut all = Vec::new();
    for topic in call.all_tables(SEE).into_iter().filter_map(|table| table.as_topic()) {
        let numbers = match &named {
            None => Vec::from_iter(0..topic.partitions),
            Some(named) => named
                .get(&*topic.name)
                .into_iter()
                .flat_map(|n| n.range(0..topic.partitions))
                .copied()
                .collect(),
        };
        call.charge(numbers.len() * ITEM_BYTES)?;
        all.push((topic, numbers));
    }
    Ok(all)
}

/// The partitions of which this node has a replica, with the bytes of their batches.
pub(crate) async fn log_dirs(
    call: &Call,
    request: DescribeLogDirsRequest,
) -> std::result::Result<DescribeLogDirsResponse, Fatal> {
    let asked = request.topics.as_ref().map(|all| all.iter().map(|asked| (&asked.topic, &asked.partitions)));
    let mut topics = Vec::new();
    for (topic, numbers) in chosen(call, asked)? {
        let mut partitions = Vec::new();
        for partition_index in numbers {
            let bytes = call.topics.log_here(&topic, partition_index).map(|log| log.bytes as i64);
            let partition =
                |partition_size| message!(DescribeLogDirsPartition { partition_index, partition_size });
            partitions.extend(bytes.map(partition));
            tokio::task::coop::consume_budget().await;
        }
        if !partitions.is_empty() {
            topics.push(message!(DescribeLogDirsTopic { name: text(topic.name).into(), partitions }));
        }
    }
    let directory = message!(DescribeLogDirsResult { log_dir: text(LOG_DIR), topics });
    Ok(message!(DescribeLogDirsResponse { results: vec![directory] }))
}

async fn producers_of(call: &Call, topic: &Result<Topic>, partition: i32) -> Result<Vec<ProducerState>> {
    let found = call.partition(topic, partition)?.producers(PRODUCERS_MAX).await?;
    let state = |ProducerSummary { producer, last_sequence, used_ms, open_from }| {
        message!(ProducerState {
            producer_id: producer.id.into(),
            producer_epoch: producer.epoch.into(),
            last_sequence: last_sequence.unwrap_or(-1),
            last_timestamp: used_ms,
            coordinator_epoch: -1,
            current_txn_start_offset: open_from.unwrap_or(-1),
        })
    };
    let found = found.ok_or_else(|| NOT_LEADER.because("this node has no replica of the partition"))?;
    Ok(found.into_iter().map(state).collect())
}

pub(crate) async fn producers(
    call: &Call,
    request: DescribeProducersRequest,
) -> std::result::Result<DescribeProducersResponse, Fatal> {
    let mut topics = Vec::new();
    for asked in request.topics {
        let (topic, mut partitions) = (call.topic(&asked.name, READ), Vec::new());
        for partition_index in asked.partition_indexes {
            let found = producers_of(call, &topic, partition_index).await;
            call.charge(ITEM_BYTES * (2 + found.as_ref().map_or(0, Vec::len)))?;
            let (error_code, error_message) = (call.code(&found, NOT_LEADER), why(&found));
            let active_producers = found.unwrap_or_default();
            partitions.push(message!(PartitionResponse {
                partition_index,
                error_code,
                error_message,
                active_producers
            }));
        }
        topics.push(message!(TopicResponse { name: asked.name, partitions }));
    }
    Ok(message!(DescribeProducersResponse { topics }))
}
