//! The calls of idempotent and transactional producers, and those that show transactions.

use std::collections::BTreeMap;

use isochrone_topics::batch::Producer;
use isochrone_topics::transactions::{Session, Transaction};
use isochrone_topics::{Code, Resource, Result};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::*;

use crate::call::{Call, Fatal, SEE, WRITE, partition_id, text};

const OPERATION_NOT_ATTEMPTED: i16 = 55;
const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;

/// The older versions of a call do not know [`Code::PRODUCER_FENCED`].
pub(crate) fn code<T>(call: &Call, result: &Result<T>, knows_fenced: bool) -> i16 {
    match Code(call.coordinator_code(result)) {
        Code::PRODUCER_FENCED if !knows_fenced => Code::INVALID_PRODUCER_EPOCH.0,
        code => code.0,
    }
}

const NOBODY: Producer = Producer { id: -1, epoch: -1 };

pub(crate) async fn init_producer(
    call: &Call,
    request: InitProducerIdRequest,
) -> std::result::Result<InitProducerIdResponse, Fatal> {
    let known = Some(Producer { id: request.producer_id.0, epoch: request.producer_epoch })
        .filter(|known| known.id >= 0);
    let made = match &request.transactional_id {
        Some(id) => {
            call.topics.init_producer(&call.caller(), id, request.transaction_timeout_ms, known).await
        }
        None => Ok(call.topics.new_producer()),
    };
    let (error_code, producer) = (code(call, &made, call.version >= 4), made.unwrap_or(NOBODY));
    Ok(message!(InitProducerIdResponse {
        error_code,
        producer_id: producer.id.into(),
        producer_epoch: producer.epoch
    }))
}

pub(crate) async fn add_partitions(
    call: &Call,
    request: AddPartitionsToTxnRequest,
) -> std::result::Result<AddPartitionsToTxnResponse, Fatal> {
    let (caller, mut all) = (&call.caller(), Vec::new());
    let producer =
        Producer { id: request.v3_and_below_producer_id.0, epoch: request.v3_and_below_producer_epoch };
    for asked in &request.v3_and_below_topics {
        let topic = call.topic(&asked.name, WRITE).and_then(|topic| topic.check_writable().map(|()| topic));
        all.extend(asked.partitions.iter().map(|number| partition_id(&topic, *number)));
    }
    let session = Session { caller, id: &request.v3_and_below_transactional_id, producer };
    let added = match all.iter().cloned().collect::<Result<Vec<_>>>() {
        Ok(partitions) => {
            code(call, &call.topics.add_partitions(session, &partitions).await, call.version >= 2)
        }
        Err(_) => OPERATION_NOT_ATTEMPTED,
    };
    let mut codes = all.iter().map(|one| if one.is_ok() { added } else { call.coordinator_code(one) });
    let topics = request.v3_and_below_topics.iter().map(|asked| {
        let results = asked.partitions.iter().zip(codes.by_ref());
        let results = results.map(|(number, code)| {
            message!(AddPartitionsToTxnPartitionResult {
                partition_index: *number,
                partition_error_code: code
            })
        });
        message!(AddPartitionsToTxnTopicResult {
            name: asked.name.clone(),
            results_by_partition: results.collect()
        })
    });
    Ok(message!(AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics.collect() }))
}

pub(crate) async fn add_group(
    call: &Call,
    request: AddOffsetsToTxnRequest,
) -> std::result::Result<AddOffsetsToTxnResponse, Fatal> {
    let (caller, producer) =
        (&call.caller(), Producer { id: request.producer_id.0, epoch: request.producer_epoch });
    let added = call
        .topics
        .add_group(Session { caller, id: &request.transactional_id, producer }, &request.group_id)
        .await;
    Ok(message!(AddOffsetsToTxnResponse { error_code: code(call, &added, call.version >= 2) }))
}

pub(crate) async fn end(call: &Call, request: EndTxnRequest) -> std::result::Result<EndTxnResponse, Fatal> {
    let (caller, producer) =
        (&call.caller(), Producer { id: request.producer_id.0, epoch: request.producer_epoch });
    let session = Session { caller, id: &request.transactional_id, producer };
    let ended = call.topics.end_transaction(session, request.committed, call.version >= 5).await;
    let (error_code, next) = (code(call, &ended, call.version >= 2), ended.unwrap_or(NOBODY));
    Ok(message!(EndTxnResponse { error_code, producer_id: next.id.into(), producer_epoch: next.epoch }))
}

fn state(transaction: &Transaction) -> &'static str {
    match transaction.has_committed {
        _ if transaction.began_ms.is_some() => "Ongoing",
        Some(true) => "CompleteCommit",
        Some(false) => "CompleteAbort",
        None => "Empty",
    }
}

/// Clients ask every broker and add up the answers, so only the coordinator lists the ids.
pub(crate) async fn list(
    call: &Call,
    request: ListTransactionsRequest,
) -> std::result::Result<ListTransactionsResponse, Fatal> {
    call.brokers().await?;
    let (caller, now_ms) = (call.observer(), (call.service.db.store().now().micros() / 1_000) as i64);
    let found = if call.topics.coordinates(caller.database) {
        call.topics.transactions(caller.database).await
    } else {
        Ok(Vec::new())
    };
    let error_code = call.coordinator_code(&found);
    let is_wanted = |(id, row): &(String, Transaction)| {
        caller.admit(Resource::TransactionalId, id, Some(row.owner)).is_ok()
            && (request.state_filters.is_empty()
                || request.state_filters.iter().any(|wanted| *wanted == *state(row)))
            && (request.producer_id_filters.is_empty()
                || request.producer_id_filters.contains(&row.producer.id.into()))
            && (request.duration_filter < 0
                || row.began_ms.is_some_and(|began| now_ms - began > request.duration_filter))
    };
    let listed = found.into_iter().flatten().filter(is_wanted).map(|(id, row)| {
        message!(list_transactions_response::TransactionState {
            transactional_id: text(id).into(),
            producer_id: row.producer.id.into(),
            transaction_state: text(state(&row))
        })
    });
    Ok(message!(ListTransactionsResponse { error_code, transaction_states: listed.collect() }))
}

pub(crate) async fn describe(
    call: &Call,
    request: DescribeTransactionsRequest,
) -> std::result::Result<DescribeTransactionsResponse, Fatal> {
    use describe_transactions_response::{TopicData, TransactionState};
    let (caller, tables, mut transaction_states) = (call.observer(), call.all_tables(SEE), Vec::new());
    let stored = call.topics.transactions(caller.database).await;
    let (failure, stored) =
        (call.coordinator_code(&stored), BTreeMap::from_iter(stored.into_iter().flatten()));
    for transactional_id in request.transactional_ids {
        let row = stored.get(transactional_id.as_str()).filter(|row| {
            caller.admit(Resource::TransactionalId, &transactional_id, Some(row.owner)).is_ok()
        });
        call.charge(512 + row.map_or(0, |row| 128 * row.partitions.len()))?;
        let Some(row) = row else {
            let error_code = if failure == 0 { TRANSACTIONAL_ID_NOT_FOUND } else { failure };
            transaction_states.push(message!(TransactionState { transactional_id, error_code }));
            continue;
        };
        let topics =
            row.partitions.chunk_by(|a, b| a.0 == b.0).filter(|_| row.began_ms.is_some()).filter_map(
                |partitions| {
                    let table = tables.iter().find(|table| table.table_id == partitions[0].0)?;
                    Some(message!(TopicData {
                        topic: text(&table.name).into(),
                        partitions: partitions.iter().map(|id| id.1).collect()
                    }))
                },
            );
        transaction_states.push(message!(TransactionState {
            transactional_id,
            transaction_state: text(state(row)),
            transaction_timeout_ms: row.timeout_ms,
            transaction_start_time_ms: row.began_ms.unwrap_or(-1),
            producer_id: row.producer.id.into(),
            producer_epoch: row.producer.epoch,
            topics: topics.collect(),
        }));
    }
    Ok(message!(DescribeTransactionsResponse { transaction_states }))
}
