//! The calls that look up offsets by time or by leader epoch.

use isochrone_topics::{Code, Isolation, Result, Topic};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::*;

use crate::call::{Call, Fatal, NOT_LEADER, SEE};
use crate::fetch::isolation;

/// An offset, its timestamp and its leader epoch, for a time or a number that stands for an end of the log.
async fn look_up(
    call: &Call,
    topic: &Result<Topic>,
    asked: &list_offsets_request::ListOffsetsPartition,
    isolation: Isolation,
) -> Result<(i64, i64, i32)> {
    const LATEST: i64 = -1;
    const EARLIEST: i64 = -2;
    const HIGHEST_TIMESTAMP: i64 = -3;
    const EARLIEST_LOCAL: i64 = -4;
    const LATEST_TIERED: i64 = -5;
    let (partition, wanted) = (call.partition(topic, asked.partition_index)?, asked.timestamp);
    let found = match wanted {
        LATEST => Some((isolation.end(&partition.latest().await?), -1)),
        EARLIEST | EARLIEST_LOCAL => Some((partition.latest().await?.start, -1)),
        HIGHEST_TIMESTAMP => partition.offset_of_newest(isolation).await?,
        LATEST_TIERED => None,
        0.. => partition.offset_at(wanted, isolation).await?,
        _ => return Err(Code::INVALID_REQUEST.into()),
    };
    partition.check_epoch(asked.current_leader_epoch, partition.log().await?.leader).await?;
    let Some((offset, timestamp)) = found else { return Ok((-1, -1, -1)) };
    let epoch = if call.version >= 4 { partition.epoch_at(offset).await? } else { None };
    Ok((offset, timestamp, epoch.unwrap_or(-1)))
}

pub(crate) async fn list_offsets(
    call: &Call,
    request: ListOffsetsRequest,
) -> std::result::Result<ListOffsetsResponse, Fatal> {
    let mut topics = Vec::new();
    for asked in request.topics {
        let (topic, mut partitions) = (call.topic(&asked.name, SEE), Vec::new());
        for asked in asked.partitions {
            let found = look_up(call, &topic, &asked, isolation(request.isolation_level)).await;
            let (error_code, (offset, timestamp, leader_epoch)) =
                (call.code(&found, NOT_LEADER), found.unwrap_or((-1, -1, -1)));
            partitions.push(message!(ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                error_code,
                offset,
                timestamp,
                leader_epoch
            }));
        }
        topics.push(message!(ListOffsetsTopicResponse { name: asked.name, partitions }));
    }
    Ok(message!(ListOffsetsResponse { topics }))
}

pub(crate) async fn offset_for_epoch(
    call: &Call,
    request: OffsetForLeaderEpochRequest,
) -> std::result::Result<OffsetForLeaderEpochResponse, Fatal> {
    let mut topics = Vec::new();
    for asked in request.topics {
        let (topic, mut partitions) = (call.topic(&asked.topic, SEE), Vec::new());
        for asked in asked.partitions {
            let found = async {
                let (partition, epoch) =
                    (call.partition(&topic, asked.partition)?, asked.leader_epoch.max(0));
                let log = partition.latest().await?;
                partition.check_epoch(asked.current_leader_epoch, log.leader).await?;
                Ok(partition.end_of_epoch(epoch, &log).await?.map(|end| (epoch, end)))
            }
            .await;
            let (error_code, (leader_epoch, end_offset)) =
                (call.code(&found, NOT_LEADER), found.ok().flatten().unwrap_or((-1, -1)));
            partitions.push(message!(EpochEndOffset {
                partition: asked.partition,
                error_code,
                leader_epoch,
                end_offset
            }));
        }
        topics.push(message!(OffsetForLeaderTopicResult { topic: asked.topic, partitions }));
    }
    Ok(message!(OffsetForLeaderEpochResponse { topics }))
}
