//! The calls that commit, read and delete the offsets of groups. Any node takes them.

use isochrone_base::version;
use isochrone_topics::batch::Producer;
use isochrone_topics::offsets::{self, METADATA_BYTES_MAX, Offset, PartitionId};
use isochrone_topics::transactions::Session;
use isochrone_topics::{Code, Result, Topic};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::*;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use crate::call::{Call, Fatal, READ, SEE, owned, partition_id, text};
use crate::groups::identity;

const UNSTABLE_OFFSET_COMMIT: Code = Code(88);

fn checked(
    call: &Call,
    topic: &Result<Topic>,
    partition: i32,
    (next, epoch): (i64, i32),
    metadata: &Option<StrBytes>,
) -> Result<(PartitionId, Offset)> {
    let (id, metadata) = (partition_id(topic, partition)?, metadata.as_ref().map(owned).unwrap_or_default());
    if metadata.len() > METADATA_BYTES_MAX {
        Err(Code::OFFSET_METADATA_TOO_LARGE.into())
    } else {
        let has_epoch = epoch >= 0 && call.service.db.store().has_version(version::LEADER_EPOCHS);
        Ok((id, Offset { next, metadata, leader_epoch: has_epoch.then_some(epoch), idle: None }))
    }
}

/// Checks the offsets of a request, has `$commit` store the valid ones, and gives the topics of the response.
macro_rules! commit_all {
    ($call:expr, $request:expr, $topic:ident, $partition:ident, |$valid:ident| $commit:expr) => {{
        let mut all = Vec::new();
        for asked in &$request.topics {
            let topic = $call.topic(&asked.name, READ);
            all.extend(asked.partitions.iter().map(|of| {
                let position = (of.committed_offset, of.committed_leader_epoch);
                checked($call, &topic, of.partition_index, position, &of.committed_metadata)
            }));
        }
        let $valid = &Vec::from_iter(all.iter().flatten().cloned());
        let committed = if $valid.is_empty() { 0 } else { $commit };
        let mut codes =
            all.iter().map(|one| if one.is_ok() { committed } else { $call.coordinator_code(one) });
        Vec::from_iter($request.topics.iter().map(|asked| {
            let partitions = asked.partitions.iter().zip(codes.by_ref());
            let partitions = partitions.map(|(of, error_code)| {
                message!($partition { partition_index: of.partition_index, error_code: error_code })
            });
            message!($topic { name: asked.name.clone(), partitions: partitions.collect() })
        }))
    }};
}

pub(crate) async fn commit(
    call: &Call,
    request: OffsetCommitRequest,
) -> std::result::Result<OffsetCommitResponse, Fatal> {
    let member = identity(
        &request.group_id,
        request.generation_id_or_member_epoch,
        &request.member_id,
        &request.group_instance_id,
    );
    let topics =
        commit_all!(call, request, OffsetCommitResponseTopic, OffsetCommitResponsePartition, |valid| {
            call.coordinator_code(&call.topics.commit_offsets(&call.caller(), &member, valid).await)
        });
    Ok(message!(OffsetCommitResponse { topics }))
}

pub(crate) async fn commit_in_transaction(
    call: &Call,
    request: TxnOffsetCommitRequest,
) -> std::result::Result<TxnOffsetCommitResponse, Fatal> {
    let member = identity(
        &request.group_id,
        request.generation_id_or_member_epoch,
        &request.member_id,
        &request.group_instance_id,
    );
    let (caller, producer) =
        (&call.caller(), Producer { id: request.producer_id.0, epoch: request.producer_epoch });
    let session = Session { caller, id: &request.transactional_id, producer };
    let topics =
        commit_all!(call, request, TxnOffsetCommitResponseTopic, TxnOffsetCommitResponsePartition, |valid| {
            crate::transactions::code(
                call,
                &call.topics.add_offsets(session, &member, valid, call.version >= 5).await,
                false,
            )
        });
    Ok(message!(TxnOffsetCommitResponse { topics }))
}

/// Topics, each with its partitions: their numbers, their offsets or -1, and their error codes.
type Found = Vec<(TopicName, Vec<(i32, Offset, i16)>)>;

/// With `None`, of all topics and partitions that have an offset.
async fn read(
    call: &Call,
    group: &str,
    asked: Option<Vec<(TopicName, Vec<i32>)>>,
    wants_stable: bool,
) -> Result<Found> {
    call.topics.check_group(&call.observer(), group).await?;
    let unstable = if wants_stable {
        call.topics.unstable_offsets(call.catalog.database, group).await?
    } else {
        Default::default()
    };
    let (is_all, mut found) = (asked.is_none(), Vec::new());
    let needed = if call.is_monitor() { SEE } else { READ };
    let all =
        || call.all_tables(needed).into_iter().map(|table| (text(&table.name).into(), Vec::new())).collect();
    for (name, mut numbers) in asked.unwrap_or_else(all) {
        let topic = call.topic(&name, needed);
        let stored = match &topic {
            Ok(topic) => offsets::of_group(&mut *call.topics.reader(), topic, group).await?,
            Err(_) => Default::default(),
        };
        numbers.extend(stored.keys().filter(|_| is_all));
        let bytes = numbers
            .iter()
            .map(|number| 256 + 2 * stored.get(number).map_or(0, |offset| offset.metadata.len()))
            .sum();
        call.charge(bytes).map_err(|why| Code::COORDINATOR_NOT_AVAILABLE.because(why))?;
        let partition = |number: i32| {
            let state = match partition_id(&topic, number) {
                Ok(id) if unstable.contains(&id) => Err(UNSTABLE_OFFSET_COMMIT.into()),
                // As in Kafka, what does not exist has no offset.
                Err(error) if error.code() != Some(Code::UNKNOWN_TOPIC_OR_PARTITION) => Err(error),
                _ => Ok(()),
            };
            let offset = stored.get(&number).filter(|_| state.is_ok()).cloned();
            (
                number,
                offset.unwrap_or(Offset { next: -1, ..Offset::default() }),
                call.coordinator_code(&state),
            )
        };
        if !is_all || !numbers.is_empty() {
            found.push((name, numbers.into_iter().map(partition).collect()));
        }
    }
    Ok(found)
}

/// The topics of a response, in the types of its version.
macro_rules! fetched {
    ($found:expr, $topic:ident, $partition:ident) => {
        Vec::from_iter($found.into_iter().map(|(name, partitions): (TopicName, Vec<(i32, Offset, i16)>)| {
            let partitions = partitions.into_iter().map(|(index, offset, code)| {
                message!($partition {
                    partition_index: index,
                    committed_offset: offset.next,
                    committed_leader_epoch: offset.leader_epoch.unwrap_or(-1),
                    metadata: Some(text(offset.metadata)),
                    error_code: code
                })
            });
            message!($topic { name: name, partitions: partitions.collect() })
        }))
    };
}

pub(crate) async fn fetch(
    call: &Call,
    request: OffsetFetchRequest,
) -> std::result::Result<OffsetFetchResponse, Fatal> {
    if call.version < 8 {
        let asked = request.topics.map(|topics| {
            Vec::from_iter(topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)))
        });
        let found = read(call, &request.group_id, asked.clone(), request.require_stable).await;
        let error_code = call.coordinator_code(&found);
        // Version 1 has no code for the whole request, and "no offset" would have its client jump.
        let failed = |numbers: Vec<i32>| {
            numbers
                .into_iter()
                .map(|number| (number, Offset { next: -1, ..Offset::default() }, error_code))
                .collect()
        };
        let found = found.unwrap_or_else(|_| {
            asked.into_iter().flatten().map(|(name, numbers)| (name, failed(numbers))).collect()
        });
        return Ok(message!(OffsetFetchResponse {
            error_code,
            topics: fetched!(found, OffsetFetchResponseTopic, OffsetFetchResponsePartition)
        }));
    }
    let mut groups = Vec::new();
    for group in request.groups {
        let asked = group
            .topics
            .map(|topics| topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)).collect());
        let found = read(call, &group.group_id, asked, request.require_stable).await;
        let error_code = call.coordinator_code(&found);
        let topics =
            fetched!(found.unwrap_or_default(), OffsetFetchResponseTopics, OffsetFetchResponsePartitions);
        groups.push(message!(OffsetFetchResponseGroup { group_id: group.group_id, error_code, topics }));
    }
    Ok(message!(OffsetFetchResponse { groups }))
}

pub(crate) async fn delete(
    call: &Call,
    request: OffsetDeleteRequest,
) -> std::result::Result<OffsetDeleteResponse, Fatal> {
    let found = Vec::from_iter(request.topics.iter().map(|asked| call.topic(&asked.name, READ)));
    let ids = request.topics.iter().zip(&found).flat_map(|(asked, topic)| {
        asked.partitions.iter().filter_map(|of| partition_id(topic, of.partition_index).ok())
    });
    let (ids, known) = (Vec::from_iter(ids), Vec::from_iter(found.iter().flatten().cloned()));
    let in_use = call.topics.delete_offsets(&call.caller(), &request.group_id, &known, &ids).await;
    let Ok(in_use) = in_use else {
        return Ok(message!(OffsetDeleteResponse { error_code: call.coordinator_code(&in_use) }));
    };
    let topic = |(asked, topic): (offset_delete_request::OffsetDeleteRequestTopic, Result<Topic>)| {
        let partitions = asked.partitions.iter().map(|of| {
            let deleted = partition_id(&topic, of.partition_index).and_then(|(id, _)| {
                if in_use.contains(&id) { Err(Code::GROUP_SUBSCRIBED_TO_TOPIC.into()) } else { Ok(()) }
            });
            let error_code = call.coordinator_code(&deleted);
            message!(OffsetDeleteResponsePartition { partition_index: of.partition_index, error_code })
        });
        message!(OffsetDeleteResponseTopic { partitions: partitions.collect(), name: asked.name })
    };
    Ok(message!(OffsetDeleteResponse { topics: request.topics.into_iter().zip(found).map(topic).collect() }))
}
