//! `Fetch`. It reads only the partitions that may have something to give ([`session`]).

mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_topics::{Isolation, Page, Partition, Read, Result};
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse};

use self::session::{Asked, Bounds, Followed, Id, Name};
pub(crate) use self::session::{Session, isolation};
use crate::call::{Call, Fatal, NOT_LEADER};
use crate::topology::Topology;

/// The batches of a response, beside a first one of any size.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Longest wait for records.
const WAIT_MS_MAX: i32 = 30_000;

fn bytes_of(page: &Page) -> usize {
    page.entries.iter().map(|entry| entry.batch.bytes().len()).sum()
}

/// A client with another leader epoch hears that first, so that it validates its offset and does not jump.
async fn read_one(partition: &Partition, asked: Asked, read: Read) -> Result<Page> {
    let page = partition.fetch(asked.offset, read).await;
    let leader = match &page {
        Ok(page) => page.log.leader,
        Err(error) if error.code().is_some() => partition.log().await?.leader,
        Err(_) => return page,
    };
    partition.check_epoch(asked.epoch, leader).await.and(page)
}

/// What was read of a partition.
enum Found {
    Page(Box<Page>),
    /// Its client is to read at this broker.
    Nearer(BrokerId),
    Failed(isochrone_topics::Error),
}

/// The brokers in the rack of a client, if this one is not among them.
struct Rack {
    topology: Arc<Topology>,
    brokers: Vec<BrokerId>,
}

impl Rack {
    async fn of(call: &Call, name: &str) -> std::result::Result<Option<Rack>, Fatal> {
        // The nodes of version 3 name no replicas, and clients follow no hint at one that they do not know.
        if name.is_empty() || !call.service.db.store().has_version(isochrone_base::version::LEADER_EPOCHS) {
            return Ok(None);
        }
        let topology = call.service.topology().await;
        let all = call.brokers().await?.into_iter().map(|broker| BrokerId(broker.node as i32));
        let brokers = Vec::from_iter(all.filter(|broker| topology.is_in(*broker, name)));
        Ok((!brokers.contains(&call.service.broker_id())).then_some(Rack { topology, brokers }))
    }

    /// One of them with a replica that is in sync. Partitions are spread over all such.
    fn replica_of(&self, topic: u32, partition: i32) -> Option<BrokerId> {
        let in_sync = &self.topology.replicas(topic, partition)?.in_sync;
        let near = Vec::from_iter(self.brokers.iter().filter(|broker| in_sync.contains(broker)));
        near.get(partition as usize % near.len().max(1)).map(|broker| **broker)
    }
}

/// A response while it is collected.
struct Collected {
    isolation: Isolation,
    bytes_max: usize,
    rack: Option<Rack>,
    found: BTreeMap<Id, Found>,
    /// The partitions that have more to say after this response, in the order in which they were read.
    unfinished: Vec<Id>,
    bytes: usize,
    /// It must not wait: some partition has more than it can take, an error or a nearer replica.
    is_urgent: bool,
}

impl Collected {
    async fn read_due(&mut self, call: &Call, session: &mut Session) {
        while let Some(id) = session.next_due() {
            let earlier = self.found.remove(&id);
            let had = if let Some(Found::Page(page)) = &earlier { bytes_of(page) } else { 0 };
            self.bytes -= had;
            let Some(found) = self.read(call, session, &id).await else { continue };
            let (bytes, has_more) = match &found {
                Found::Page(page) => (bytes_of(page), self.has_more(session, &id, page)),
                Found::Nearer(_) | Found::Failed(_) => (0, true),
            };
            (self.bytes, self.is_urgent) = (self.bytes + bytes, self.is_urgent || has_more);
            self.unfinished.extend((has_more || bytes > 0 && had == 0).then(|| id.clone()));
            self.found.insert(id, found);
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Has the page left batches out for lack of room? The first batch of a response always has room.
    fn has_more(&self, session: &mut Session, id: &Id, page: &Page) -> bool {
        let asked = session.get(id).map(|own| own.asked.offset).filter(|_| self.bytes > 0);
        page.next_offset().or(asked).is_some_and(|next| next < self.isolation.end(&page.log))
    }

    async fn read(&self, call: &Call, session: &mut Session, id: &Id) -> Option<Found> {
        let nearer = self.rack.as_ref().and_then(|rack| rack.replica_of(session.topic(&id.0)?.id, id.1));
        let Followed { asked, partition, .. } = session.get(id)?;
        let room = self.bytes_max.saturating_sub(self.bytes).min(asked.bytes_max.max(1) as usize);
        let room = if nearer.is_some() { 0 } else { room as u32 };
        let read = Read { bytes_max: room, exceeds: self.bytes == 0, ..Read::page(0, self.isolation) };
        let page =
            match async { read_one(partition.as_ref().map_err(Clone::clone)?, *asked, read).await }.await {
                Ok(page) => page,
                Err(error) => return Some(Found::Failed(error)),
            };
        session.note_read(id, &page);
        // Clients take the hint only from the leader. Elsewhere they are told to ask that one.
        let leads = BrokerId(page.log.leader.broker as i32) == call.service.broker_id();
        Some(match nearer {
            Some(broker) if leads => Found::Nearer(broker),
            Some(_) => Found::Failed(NOT_LEADER.into()),
            None => Found::Page(Box::new(page)),
        })
    }

    /// Also says whether the client of a session has something to learn from it.
    fn data(
        &self,
        call: &Call,
        number: i32,
        own: &mut Followed,
        found: Option<Found>,
    ) -> (PartitionData, bool) {
        let Bounds { start, stable, end } = own.bounds;
        let mut data = message!(PartitionData {
            partition_index: number,
            high_watermark: end,
            last_stable_offset: stable,
            log_start_offset: start,
            aborted_transactions: (self.isolation == Isolation::Committed).then(Vec::new),
        });
        let mut is_news = own.told.replace(own.bounds) != Some(own.bounds);
        match found {
            None => {}
            Some(Found::Failed(error)) => {
                let error_code = call.code(&Err::<(), _>(error), NOT_LEADER);
                data = message!(PartitionData { partition_index: number, error_code, high_watermark: -1 });
                (own.told, is_news) = (None, true);
            }
            Some(Found::Nearer(broker)) => (data.preferred_read_replica, is_news) = (broker, true),
            Some(Found::Page(mut page)) => {
                page.aborted.sort_by_key(|aborted| aborted.first_offset);
                let aborted = page.aborted.iter().map(|aborted| {
                    message!(AbortedTransaction {
                        producer_id: aborted.producer.into(),
                        first_offset: aborted.first_offset
                    })
                });
                data.aborted_transactions = data.aborted_transactions.map(|_| aborted.collect());
                data.records = Some(match &page.entries[..] {
                    [only] => only.batch.bytes().clone(),
                    all => Vec::from_iter(all.iter().map(|entry| &entry.batch.bytes()[..])).concat().into(),
                });
                is_news |= !page.entries.is_empty();
            }
        }
        (data, is_news)
    }

    /// All partitions of the request, in its order.
    fn whole(
        mut self,
        call: &Call,
        session: &mut Session,
        request: FetchRequest,
    ) -> Vec<FetchableTopicResponse> {
        let mut by_topic = BTreeMap::<Name, BTreeMap<i32, Found>>::new();
        for ((name, number), found) in std::mem::take(&mut self.found) {
            by_topic.entry(name).or_default().insert(number, found);
        }
        let mut responses = Vec::new();
        for asked in request.topics {
            let name = (asked.topic_id, asked.topic);
            let (mut found, mut partitions) =
                (by_topic.get_mut(&name), Vec::with_capacity(asked.partitions.len()));
            if let Some(all) = session.partitions_of(&name) {
                for number in asked.partitions.iter().map(|asked| asked.partition) {
                    let found = found.as_mut().and_then(|found| found.remove(&number));
                    partitions.extend(all.get_mut(&number).map(|own| self.data(call, number, own, found).0));
                }
            }
            responses.push(message!(FetchableTopicResponse { topic: name.1, topic_id: name.0, partitions }));
        }
        responses
    }

    /// Only those of which the client of a session has something to learn.
    fn changes(mut self, call: &Call, session: &mut Session) -> Vec<FetchableTopicResponse> {
        let mut by_topic = BTreeMap::<Name, Vec<PartitionData>>::new();
        for (id, found) in std::mem::take(&mut self.found) {
            if let Some((data, true)) = session.get(&id).map(|own| self.data(call, id.1, own, Some(found))) {
                by_topic.entry(id.0).or_default().push(data);
            }
        }
        let response = |((topic_id, topic), partitions)| {
            message!(FetchableTopicResponse { topic, topic_id, partitions })
        };
        by_topic.into_iter().map(response).collect()
    }
}

pub(crate) async fn fetch(call: &Call, request: FetchRequest) -> std::result::Result<FetchResponse, Fatal> {
    let session = &mut *call.fetches.lock().await;
    let is_incremental = match session.update(call, &request)? {
        Ok(is_incremental) => is_incremental,
        Err(code) => return Ok(message!(FetchResponse { error_code: code.0 })),
    };
    // A response is copied twice. While memory is short, it is smaller.
    let budget = &call.service.db.env().memory;
    let bytes_max = (request.max_bytes.max(1) as usize)
        .min(RESPONSE_BYTES_MAX)
        .min(budget.limit().saturating_sub(budget.used()).min(budget.share()) / 16 + 1);
    let (isolation, rack) = (isolation(request.isolation_level), Rack::of(call, &request.rack_id).await?);
    let (found, unfinished, mut charged) = Default::default();
    let mut all = Collected { isolation, bytes_max, rack, found, unfinished, bytes: 0, is_urgent: false };
    let wait = Duration::from_millis(request.max_wait_ms.clamp(0, WAIT_MS_MAX) as u64);
    let mut timeout = call.service.db.timer().sleep(wait);
    loop {
        all.read_due(call, session).await;
        call.charge(3 * all.bytes.saturating_sub(charged))?;
        charged = usize::max(charged, all.bytes);
        if all.is_urgent || all.bytes >= (request.min_bytes.max(0) as usize).min(bytes_max / 2 + 1) {
            break;
        }
        tokio::select! {
            biased;
            () = &mut timeout => break,
            () = session.changed() => {}
        }
        // A privilege may have been revoked during the wait. The client's next request is checked anew.
        if !call.service.catalog().await.is_ok_and(|(catalog, _)| catalog.stamp == call.catalog.stamp) {
            break;
        }
    }
    metrics::counter!(crate::metrics::FETCHED_BYTES).increment(all.bytes as u64);
    // Those that have got nothing for lack of room come first in the next response.
    let mut unfinished = std::mem::take(&mut all.unfinished);
    unfinished
        .sort_by_key(|id| matches!(all.found.get(id), Some(Found::Page(page)) if !page.entries.is_empty()));
    unfinished.into_iter().for_each(|id| session.make_due(id));
    let responses =
        if is_incremental { all.changes(call, session) } else { all.whole(call, session, request) };
    Ok(message!(FetchResponse { session_id: session.id, responses }))
}
