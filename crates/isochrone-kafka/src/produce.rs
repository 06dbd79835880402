//! `Produce`. It is read here and not by the library, which would reserve memory by the counts in a large request.

use std::collections::BTreeSet;

use bytes::Bytes;
use isochrone_base::codec::{DecodeError, Reader};
use isochrone_kv::BoxFuture;
use isochrone_topics::batch::{Batch, Producer};
use isochrone_topics::offsets::PartitionId;
use isochrone_topics::transactions::Session;
use isochrone_topics::{Code, Error, Producing, Result, Topic};
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::api::{Answer, Head};
use crate::call::{Call, Fatal, TIMED_OUT, WRITE, partition_id, why};

pub(crate) const PRODUCE_BYTES_MAX: usize = 32 << 20;
/// Topics and partitions of one request, and what each takes beside its batch.
const PARTS_MAX: usize = 20_000;
const PART_BYTES: usize = 512;
const FLEXIBLE_FROM: i16 = 9;
/// From this version on, a transaction adds a partition by writing to it.
const JOINS_FROM: i16 = 12;
const IDS_FROM: i16 = 13;
const INVALID_REQUIRED_ACKS: Code = Code(21);

pub(crate) struct Request {
    transactional_id: Option<StrBytes>,
    acks: i16,
    /// Each by name or by id, with the batches of its partitions.
    topics: Vec<(StrBytes, Uuid, Batches)>,
}

type Batches = Vec<(i32, Bytes)>;

struct Fields {
    r: Reader,
    is_flexible: bool,
    parts: usize,
}

type Read<T> = std::result::Result<T, DecodeError>;

impl Fields {
    fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        self.r.take(N)?[..].try_into().map_err(|_| DecodeError::Invalid("field"))
    }

    /// Before the flexible versions, that of a string has two bytes and others have four. `None` is null.
    fn length(&mut self, is_string: bool) -> Read<Option<usize>> {
        let length = match (self.is_flexible, is_string) {
            (true, _) => i64::from(self.r.u32()?) - 1,
            (false, true) => i16::from_be_bytes(self.array()?).into(),
            (false, false) => i32::from_be_bytes(self.array()?).into(),
        };
        Ok(length.try_into().ok())
    }

    fn bytes(&mut self, is_string: bool) -> Read<Option<Bytes>> {
        self.length(is_string)?.map(|length| self.r.take(length)).transpose()
    }

    fn string(&mut self) -> Read<Option<StrBytes>> {
        self.bytes(true)?.map(StrBytes::from_utf8).transpose().map_err(|_| DecodeError::Invalid("text"))
    }

    fn structs<T>(&mut self, mut read: impl FnMut(&mut Fields) -> Read<T>) -> Read<Vec<T>> {
        let count = self.length(false)?.unwrap_or(0);
        self.parts = Some(self.parts + count)
            .filter(|parts| *parts <= PARTS_MAX)
            .ok_or(DecodeError::Invalid("number of partitions"))?;
        let with_tagged_fields = |_| {
            let value = read(self)?;
            for _ in 0..if self.is_flexible { self.r.count(2)? } else { 0 } {
                self.r.u32().and_then(|_tag| self.r.bytes())?;
            }
            Ok(value)
        };
        (0..count).map(with_tagged_fields).collect()
    }
}

pub(crate) fn decode(version: i16, body: Bytes) -> std::result::Result<Request, Fatal> {
    let read = |f: &mut Fields| -> Read<Request> {
        let (transactional_id, acks, _timeout_ms) =
            (f.string()?, i16::from_be_bytes(f.array()?), f.array::<4>()?);
        let topics = f.structs(|f| {
            let (name, id) = match version >= IDS_FROM {
                true => (StrBytes::new(), Uuid::from_bytes(f.array()?)),
                false => (f.string()?.unwrap_or_default(), Uuid::nil()),
            };
            Ok((
                name,
                id,
                f.structs(|f| Ok((i32::from_be_bytes(f.array()?), f.bytes(false)?.unwrap_or_default())))?,
            ))
        })?;
        Ok(Request { transactional_id, acks, topics })
    };
    let mut fields = Fields { r: Reader::new(body), is_flexible: version >= FLEXIBLE_FROM, parts: 0 };
    read(&mut fields).map_err(|error| format!("Produce cannot be read: {error}"))
}

/// The partitions that a connection has added to the transaction of a producer's epoch. `None` stands for all, if
/// the client adds them itself, and was only checked to own that producer.
#[derive(Default)]
pub(crate) struct Joined(Producer, BTreeSet<Option<PartitionId>>);

impl Joined {
    /// This comes before the batch is sent, and so before the next request is read: batches keep their order.
    async fn join(
        &mut self,
        call: &Call,
        id: Option<&str>,
        producer: Producer,
        partition: PartitionId,
    ) -> Result<()> {
        if std::mem::replace(&mut self.0, producer) != producer {
            self.1.clear();
        }
        let partition = (call.version >= JOINS_FROM).then_some(partition);
        if !self.1.contains(&partition) {
            let id = id.ok_or(Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)?;
            let session = Session { caller: &call.caller(), id, producer };
            let added = match partition {
                Some(partition) => call.topics.add_partitions(session, &[partition]).await,
                None => call.topics.check_session(session).await,
            };
            added.map_err(|error| {
                if error.code() == Some(Code::PRODUCER_FENCED) {
                    Code::INVALID_PRODUCER_EPOCH.into()
                } else {
                    error
                }
            })?;
            self.1.insert(partition);
        }
        Ok(())
    }
}

async fn send(
    call: &Call,
    request: &Request,
    topic: &Result<Topic>,
    (number, bytes): (i32, Bytes),
    joined: &mut Joined,
) -> Result<Producing> {
    let (id, batch) = (partition_id(topic, number)?, Batch::received(bytes)?);
    let topic = topic.as_ref().map_err(Error::clone)?;
    if !(-1..=1).contains(&request.acks) {
        return Err(INVALID_REQUIRED_ACKS.into());
    }
    let transactional = batch.producer().filter(|_| batch.is_transactional());
    let join = async {
        let Some(producer) = transactional else { return Ok(()) };
        joined.join(call, request.transactional_id.as_deref(), producer, id).await
    };
    call.topics.partition(topic, number)?.produce_after(join, topic, batch).await
}

/// Sends the batches of a request to their partitions. The result waits for their answers.
pub(crate) async fn begin(
    head: Head,
    body: Bytes,
    call: Call,
    joined: &mut Joined,
) -> std::result::Result<BoxFuture<'static, std::result::Result<Answer, Fatal>>, Fatal> {
    let (mut request, mut sent) = (decode(head.version, body)?, Vec::new());
    for (name, id, batches) in std::mem::take(&mut request.topics) {
        call.charge((1 + batches.len()) * PART_BYTES)?;
        let (topic, mut partitions) = (call.topic_or_id(&name, id, WRITE), Vec::new());
        for batch in batches {
            partitions.push((batch.0, send(&call, &request, &topic, batch, joined).await));
        }
        sent.push((name, id, partitions));
    }
    Ok(Box::pin(async move {
        let (call_ref, mut responses) = (&call, Vec::new());
        let answer = move |(index, sent): (i32, Result<Producing>)| async move {
            let appended = async { sent?.appended().await }.await;
            let (error_code, error_message) = (call_ref.code(&appended, TIMED_OUT), why(&appended));
            let (base_offset, log_append_time_ms, log_start_offset) =
                appended.map_or((-1, -1, -1), |at| (at.offset, at.append_time.unwrap_or(-1), at.start));
            message!(PartitionProduceResponse {
                index,
                error_code,
                error_message,
                base_offset,
                log_append_time_ms,
                log_start_offset
            })
        };
        for (name, topic_id, partitions) in sent {
            let partition_responses =
                futures_util::future::join_all(partitions.into_iter().map(answer)).await;
            responses.push(message!(TopicProduceResponse {
                name: name.into(),
                topic_id,
                partition_responses
            }));
        }
        let failed = responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .find_map(|partition| partition.error_message.as_ref());
        let frame = match failed {
            // Closing the connection is the only way to tell such a producer.
            Some(why) if request.acks == 0 => return Err(format!("a batch with acks=0 has failed: {why}")),
            _ if request.acks == 0 => Bytes::new(),
            _ => head.frame(&message!(ProduceResponse { responses }))?,
        };
        Ok(Answer { frame, _call: Some(call) })
    }))
}
