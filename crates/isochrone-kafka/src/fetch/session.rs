//! The partitions that a connection fetches, and what it knows of them.
//!
//! A partition is *due* until a read has found nothing to give. It then costs nothing until a task reports a
//! change of it, or the client asks for something else. That also holds for a client without a fetch session
//! (KIP-227). One with a session names only what has changed, and hears only of that.
//!
//! A session belongs to its connection. A client that connects anew is told that it is not found, and begins
//! another.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_topics::{Code, Isolation, Leader, Page, Partition, Result, TOPIC_NAME_BYTES_MAX, Topic};
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::{FetchRequest, TopicName};
use tokio::task::{AbortHandle, JoinSet};
use uuid::Uuid;

use crate::call::{Call, Fatal, READ, text};

const SESSION_NOT_FOUND: Code = Code(70);
const INVALID_SESSION_EPOCH: Code = Code(71);
const SESSION_TOPIC_ID_ERROR: Code = Code(106);
/// The epochs of a request that begins a session, and of one that wants none.
const BEGINS: i32 = 0;
const SESSIONLESS: i32 = -1;
/// From this version on, topics are named by their ids.
const FIRST_WITH_IDS: i16 = 13;
/// What a partition takes here, with the name of its topic and the task that waits for it.
const PARTITION_BYTES: usize = 2 << 10;

/// A topic as its client names it.
pub(super) type Name = (Uuid, TopicName);
pub(super) type Id = (Name, i32);

/// What a response says of a partition beside its records.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Bounds {
    pub start: i64,
    pub stable: i64,
    pub end: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Asked {
    pub offset: i64,
    pub epoch: i32,
    pub bytes_max: i32,
}

/// A task that ends with this.
struct Waiter(AbortHandle);

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) struct Followed {
    pub asked: Asked,
    pub partition: Result<Arc<Partition>>,
    /// As of the last read.
    pub bounds: Bounds,
    pub leader: Leader,
    /// What the client of a session was told last.
    pub told: Option<Bounds>,
    is_due: bool,
    waiter: Option<Waiter>,
    /// The number of the last request that has named it.
    named_in: u64,
}

struct Partitions {
    topic: Result<Topic>,
    all: BTreeMap<i32, Followed>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Session {
    /// 0: the client has no session.
    pub(super) id: i32,
    next_epoch: i32,
    /// The stamp of the catalog, the isolation level, and whether topics are named by id.
    terms: (u64, i8, bool),
    topics: BTreeMap<Name, Partitions>,
    count: usize,
    /// In the order in which they are read.
    due: VecDeque<Id>,
    changes: JoinSet<Id>,
    requests: u64,
    memory: Option<Account>,
}

impl Session {
    /// Takes in a request. True: it is incremental. The inner error is that of the whole response.
    pub(super) fn update(
        &mut self,
        call: &Call,
        request: &FetchRequest,
    ) -> std::result::Result<std::result::Result<bool, Code>, Fatal> {
        if request.topics.iter().any(|topic| topic.topic.len() > TOPIC_NAME_BYTES_MAX) {
            return Err("the name of a topic is too long".into());
        }
        let terms = (call.catalog.stamp, request.isolation_level, call.version >= FIRST_WITH_IDS);
        let is_incremental = !matches!(request.session_epoch, BEGINS | SESSIONLESS);
        if !is_incremental {
            let random = (call.service.db.env().random.next_u64() >> 33) as i32;
            (self.id, self.next_epoch) =
                (if request.session_epoch == BEGINS { random.max(1) } else { 0 }, BEGINS);
        } else if self.id == 0 || request.session_id != self.id {
            return Ok(Err(SESSION_NOT_FOUND));
        } else if request.session_epoch != self.next_epoch {
            return Ok(Err(INVALID_SESSION_EPOCH));
        } else if terms.2 != self.terms.2 {
            return Ok(Err(SESSION_TOPIC_ID_ERROR));
        }
        (self.next_epoch, self.requests) = (self.next_epoch.checked_add(1).unwrap_or(1), self.requests + 1);
        if std::mem::replace(&mut self.terms, terms) != terms {
            self.look_up_again(call);
        }
        self.note_changes();
        let named = request.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>();
        self.charge(
            call,
            self.count + if is_incremental { named } else { named.saturating_sub(self.count) },
        )?;
        let mut named_once = 0;
        if !is_incremental {
            // They are read in the order of the request.
            self.due.clear();
        }
        for topic in &request.topics {
            named_once +=
                self.add(call, &(topic.topic_id, topic.topic.clone()), &topic.partitions, !is_incremental);
        }
        for topic in request.forgotten_topics_data.iter().filter(|_| is_incremental) {
            let Some(known) = self.topics.get_mut(&(topic.topic_id, topic.topic.clone())) else { continue };
            self.count -= topic.partitions.iter().filter_map(|number| known.all.remove(number)).count();
        }
        if !is_incremental && named_once < self.count {
            let requests = self.requests;
            self.topics.values_mut().for_each(|known| known.all.retain(|_, own| own.named_in == requests));
            self.count = named_once;
        }
        self.topics.retain(|_, known| !known.all.is_empty());
        self.charge(call, self.count).map(|()| Ok(is_incremental))
    }

    fn charge(&mut self, call: &Call, partitions: usize) -> std::result::Result<(), Fatal> {
        let memory = self.memory.get_or_insert_with(|| call.service.db.env().memory.account());
        memory.set(partitions * PARTITION_BYTES).map_err(|error| format!("out of memory: {error}"))
    }

    /// Returns how many of them the request had not named yet.
    fn add(&mut self, call: &Call, name: &Name, partitions: &[FetchPartition], queues_again: bool) -> usize {
        // A copy of the name, which would keep its whole request in memory.
        let copy = || (name.0, TopicName(text(name.1.as_str())));
        let name = self.topics.get_key_value(name).map_or_else(copy, |(known, _)| known.clone());
        let new = || Partitions { topic: call.topic_or_id(&name.1, name.0, READ), all: BTreeMap::new() };
        let (Partitions { topic, all }, mut named_once) =
            (self.topics.entry(name.clone()).or_insert_with(new), 0);
        for FetchPartition {
            partition: number,
            fetch_offset,
            current_leader_epoch,
            partition_max_bytes,
            ..
        } in partitions
        {
            let asked = Asked {
                offset: *fetch_offset,
                epoch: *current_leader_epoch,
                bytes_max: *partition_max_bytes,
            };
            let mut is_new = false;
            let own = all.entry(*number).or_insert_with(|| {
                is_new = true;
                let (partition, (bounds, leader, told, waiter)) =
                    (call.partition(topic, *number), Default::default());
                Followed { asked, partition, bounds, leader, told, is_due: false, waiter, named_in: 0 }
            });
            let is_first = std::mem::replace(&mut own.named_in, self.requests) != self.requests;
            let is_queued = own.is_due && !(queues_again && is_first);
            own.is_due |= is_new || std::mem::replace(&mut own.asked, asked) != asked;
            if own.is_due && !is_queued {
                self.due.push_back((name.clone(), *number));
            }
            (self.count, named_once) = (self.count + usize::from(is_new), named_once + usize::from(is_first));
        }
        named_once
    }

    /// Privileges and topics may have changed.
    fn look_up_again(&mut self, call: &Call) {
        for (name, Partitions { topic, all }) in &mut self.topics {
            *topic = call.topic_or_id(&name.1, name.0, READ);
            for (number, own) in all {
                (own.partition, own.waiter) = (call.partition(topic, *number), None);
                if !std::mem::replace(&mut own.is_due, true) {
                    self.due.push_back((name.clone(), *number));
                }
            }
        }
    }

    pub(super) fn get(&mut self, (name, number): &Id) -> Option<&mut Followed> {
        self.topics.get_mut(name)?.all.get_mut(number)
    }

    pub(super) fn partitions_of(&mut self, name: &Name) -> Option<&mut BTreeMap<i32, Followed>> {
        self.topics.get_mut(name).map(|known| &mut known.all)
    }

    pub(super) fn topic(&self, name: &Name) -> Option<&Topic> {
        self.topics.get(name)?.topic.as_ref().ok()
    }

    /// It is read after those that are due already.
    pub(super) fn make_due(&mut self, id: Id) {
        if self.get(&id).is_some_and(|own| !std::mem::replace(&mut own.is_due, true)) {
            self.due.push_back(id);
        }
    }

    pub(super) fn next_due(&mut self) -> Option<Id> {
        while let Some(id) = self.due.pop_front() {
            if self.get(&id).is_some_and(|own| std::mem::take(&mut own.is_due)) {
                return Some(id);
            }
        }
        None
    }

    /// Notes what a read has found, and has the partition become due when it changes.
    pub(super) fn note_read(&mut self, id: &Id, page: &Page) {
        let own = self.topics.get_mut(&id.0).and_then(|known| known.all.get_mut(&id.1));
        let Some(own) = own else { return };
        let log = &page.log;
        (own.bounds, own.leader) =
            (Bounds { start: log.start, stable: log.stable(), end: log.end }, log.leader);
        // An earlier page may have come from a replica that is further than this one's.
        if let Ok(partition) = &own.partition {
            let (changed, id) = (partition.changed_since(page), id.clone());
            own.waiter = Some(Waiter(self.changes.spawn(async move {
                changed.await;
                id
            })));
        }
    }

    fn note_change(&mut self, id: Id) {
        self.get(&id).into_iter().for_each(|own| own.waiter = None);
        self.make_due(id);
    }

    fn note_changes(&mut self) {
        while let Some(ended) = self.changes.try_join_next() {
            ended.into_iter().for_each(|id| self.note_change(id));
        }
    }

    /// Waits until a partition has become due.
    pub(super) async fn changed(&mut self) {
        while self.due.is_empty() {
            let Some(ended) = self.changes.join_next().await else { return std::future::pending().await };
            ended.into_iter().for_each(|id| self.note_change(id));
        }
        self.note_changes();
    }
}

pub(crate) fn isolation(level: i8) -> Isolation {
    if level == 0 { Isolation::Uncommitted } else { Isolation::Committed }
}
