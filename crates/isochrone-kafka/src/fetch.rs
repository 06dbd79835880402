//! `Fetch`, and the calls that look up offsets.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_topics::{Code, Isolation, Page, Partition, Read, Result, Topic};
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::*;

use crate::call::{Call, Fatal, NOT_LEADER, READ, SEE};

/// The batches of a response, beside a first one of any size.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Longest wait for records.
const WAIT_MS_MAX: i32 = 30_000;
const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;

fn isolation(level: i8) -> Isolation {
    if level == 0 { Isolation::Uncommitted } else { Isolation::Committed }
}

fn bytes_of(page: &Page) -> usize {
    page.entries.iter().map(|entry| entry.batch.bytes().len()).sum()
}

/// A partition that a fetch asks for, and what was last read of it.
type Wanted<'a> = (&'a FetchPartition, Result<(Arc<Partition>, Page)>);

/// A client with another leader epoch hears that first, so that it validates its offset and does not jump.
async fn read_one(partition: &Partition, asked: &FetchPartition, read: Read) -> Result<Page> {
    let page = partition.fetch(asked.fetch_offset, read).await;
    let leader = match &page {
        Ok(page) => page.log.leader,
        Err(error) if error.code().is_some() => partition.log().await?.leader,
        Err(_) => return page,
    };
    partition.check_epoch(asked.current_leader_epoch, leader).await.and(page)
}

/// Reads each partition once, and returns the bytes of all.
async fn read_all(wanted: &mut [Wanted<'_>], isolation: Isolation, bytes_max: usize) -> usize {
    let mut bytes = 0;
    for (asked, found) in wanted {
        let Ok((partition, page)) = found else { continue };
        let room = bytes_max.saturating_sub(bytes).min(asked.partition_max_bytes.max(1) as usize);
        let read = Read { bytes_max: room as u32, exceeds: bytes == 0, ..Read::page(0, isolation) };
        match read_one(partition, asked, read).await {
            Ok(read) => (bytes, *page) = (bytes + bytes_of(&read), read),
            Err(error) => *found = Err(error),
        }
        tokio::task::coop::consume_budget().await;
    }
    bytes
}

fn partition_data(call: &Call, (asked, found): Wanted<'_>, isolation: Isolation) -> PartitionData {
    let (partition_index, error_code) = (asked.partition, call.code(&found, NOT_LEADER));
    let Ok((_, Page { log, entries, mut aborted, .. })) = found else {
        return message!(PartitionData { partition_index, error_code, high_watermark: -1 });
    };
    aborted.sort_by_key(|aborted| aborted.first_offset);
    let aborted = aborted.iter().map(|aborted| {
        message!(AbortedTransaction {
            producer_id: aborted.producer.into(),
            first_offset: aborted.first_offset
        })
    });
    let records = match &entries[..] {
        [only] => only.batch.bytes().clone(),
        all => Vec::from_iter(all.iter().map(|entry| &entry.batch.bytes()[..])).concat().into(),
    };
    message!(PartitionData {
        partition_index,
        high_watermark: log.end,
        last_stable_offset: log.stable(),
        log_start_offset: log.start,
        aborted_transactions: (isolation == Isolation::Committed).then(|| aborted.collect()),
        records: Some(records),
    })
}

/// It declines sessions, so every request names all its partitions.
pub(crate) async fn fetch(call: &Call, request: FetchRequest) -> std::result::Result<FetchResponse, Fatal> {
    if request.session_id != 0 && request.session_epoch > 0 {
        return Ok(message!(FetchResponse { error_code: FETCH_SESSION_ID_NOT_FOUND }));
    }
    let (isolation, mut wanted) = (isolation(request.isolation_level), Vec::new());
    for asked in &request.topics {
        let topic = call.topic_or_id(&asked.topic, asked.topic_id, READ);
        wanted.extend(asked.partitions.iter().map(|asked| {
            (asked, call.partition(&topic, asked.partition).map(|partition| (partition, Page::default())))
        }));
    }
    // A response is copied twice. While memory is short, it is smaller.
    let budget = &call.service.db.env().memory;
    let bytes_max = (request.max_bytes.max(1) as usize)
        .min(RESPONSE_BYTES_MAX)
        .min(budget.limit().saturating_sub(budget.used()).min(budget.share()) / 16 + 1);
    let mut timeout = call
        .service
        .db
        .timer()
        .sleep(Duration::from_millis(request.max_wait_ms.clamp(0, WAIT_MS_MAX) as u64));
    let mut charged = 0;
    let mut bytes;
    loop {
        bytes = read_all(&mut wanted, isolation, bytes_max).await;
        call.charge(3 * bytes.saturating_sub(charged))?;
        charged = charged.max(bytes);
        if bytes >= (request.min_bytes.max(0) as usize).min(bytes_max / 2 + 1)
            || wanted.iter().any(|(_, found)| found.is_err())
        {
            break;
        }
        let pages = wanted.iter().filter_map(|(_, found)| found.as_ref().ok());
        let mut changes =
            FuturesUnordered::from_iter(pages.map(|(partition, page)| partition.changed_since(page)));
        tokio::select! {
            biased;
            () = &mut timeout => break,
            Some(()) = changes.next() => {}
        }
        // A privilege may have been revoked during the wait. The client's next request is checked anew.
        if !call.service.catalog().await.is_ok_and(|(catalog, _)| Arc::ptr_eq(&catalog, &call.catalog)) {
            break;
        }
    }
    metrics::counter!(crate::metrics::FETCHED_BYTES).increment(bytes as u64);
    let mut data = wanted.into_iter().map(|wanted| partition_data(call, wanted, isolation));
    let responses = request.topics.iter().map(|asked| {
        let partitions = data.by_ref().take(asked.partitions.len()).collect();
        message!(FetchableTopicResponse { topic: asked.topic.clone(), topic_id: asked.topic_id, partitions })
    });
    Ok(message!(FetchResponse { responses: responses.collect() }))
}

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
