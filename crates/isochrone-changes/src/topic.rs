//! Feeds a change topic: the rows of its table at the start of its slot, and then the slot's changes.
//!
//! Every event has a position that is the same at each reading. A partition knows that of its last event, so a job
//! that starts again skips what is there, and one that was replaced is refused (TP3). The slot advances only to what
//! all partitions have, and not at all before they have the snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{Bytes, Timestamp};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_gateway::topics::{AsTopic, sql_error};
use isochrone_jobs::claims::Claim;
use isochrone_log::slots::Slot;
use isochrone_topics::batch::{Batch, Record as Message};
use isochrone_topics::{ChangePosition, Log, Partition, Topic};
use isochrone_types::{Error, SqlState};

use crate::consumer::with_partitions;
use crate::debezium::Envelopes;
use crate::debezium::oversized::{OMITTED, ROWS_BYTES_MAX};
use crate::event::{Scope, Table, Wanted};
use crate::journals::{Action, Journals, Record, Transaction};
use crate::pace::Pace;
use crate::{Change, Consumer, Event, Op, Reader};

/// Events are appended when they have this size, and when there are no more.
const BUFFER_BYTES: usize = 1 << 20;
/// The events of one transaction share batches of about this size.
const BATCH_BYTES: usize = 256 << 10;
/// Rows are shortened to fit, so only a schema of megabytes makes an event larger. That stops the topic.
const EVENT_BYTES_MAX: usize = ROWS_BYTES_MAX + (4 << 20);
/// Between two advances of the slot, in microseconds.
const CONFIRM_EVERY_US: u64 = 5_000_000;

/// What waits to be appended to one partition.
struct Outlet {
    partition: Arc<Partition>,
    /// The position that the partition has, and that of the last event here.
    appended: ChangePosition,
    position: ChangePosition,
    /// It has records, but no position: they come from a backup.
    is_restored: bool,
    /// Each with its commit and its bytes.
    batches: Vec<(Timestamp, usize, Vec<Message>)>,
}

impl Outlet {
    fn push(&mut self, position: ChangePosition, committed: Timestamp, message: Message) {
        if position <= self.position {
            return;
        }
        self.position = position;
        match self.batches.last_mut() {
            Some((ts, bytes, messages)) if *ts == committed && *bytes + message.bytes() <= BATCH_BYTES => {
                *bytes += message.bytes();
                messages.push(message);
            }
            _ => self.batches.push((committed, message.bytes(), vec![message])),
        }
    }

    async fn flush(&mut self) -> Result<(), Error> {
        if self.position != self.appended {
            let batch = |(ts, _, messages): (Timestamp, usize, Vec<Message>)| {
                (ts, Batch::of(&messages, (ts.micros() / 1_000) as i64))
            };
            let batches = self.batches.drain(..).map(batch).collect();
            self.partition.append_changes(self.appended, self.position, batches).await.map_err(sql_error)?;
            self.appended = self.position;
        }
        Ok(())
    }
}

/// One run of the job of a change topic.
pub struct Feed {
    consumer: Consumer,
    topic: Topic,
    /// That of the topic, and that of its table.
    oid: u32,
    source: u32,
    wanted: Wanted,
    slot: Slot,
    claim: Arc<Claim>,
    envelopes: Envelopes,
    outlets: Vec<Outlet>,
    buffered: usize,
}

fn lost(topic: &Topic) -> Error {
    let message = format!("the replication slot of topic \"{}\" is gone, and changes with it", topic.name);
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Drop the topic and create it again.")
}

fn truncation(&Transaction { ts, txn, .. }: &Transaction, table: Arc<Table>) -> Change {
    Change { ts, txn, seq: 0, shard: None, table, op: Op::Truncate, old: None, new: None }
}

impl Feed {
    /// Takes the topic's slot, or creates it for a new topic. 55006 if another job has it.
    pub async fn open(consumer: Consumer, table: &TableDescriptor) -> Result<Feed, Error> {
        let consumer = Consumer { feeds_topic: true, ..consumer };
        let (Some(topic), Some(source)) = (table.as_topic(), table.topic_source()) else {
            return Err(Error::internal("a change topic has no table"));
        };
        let name = Slot::name_for_topic(table.oid, table.table_id);
        let found = match consumer.acquire_slot(&name, "read").await {
            Err(e) if e.sqlstate == SqlState::UNDEFINED_OBJECT => None,
            found => Some(found?),
        };
        let mut outlets = Vec::new();
        for number in 0..topic.partitions {
            let partition = consumer.db.topics()?.partition(&topic, number).map_err(sql_error)?;
            let Log { changes: position, end, .. } = partition.latest().await.map_err(sql_error)?;
            let is_restored = end > 0 && position == ChangePosition::default();
            outlets.push(Outlet {
                partition,
                appended: position,
                position,
                is_restored,
                batches: Vec::new(),
            });
        }
        let (slot, claim) = match found {
            Some(found) => found,
            None if outlets.iter().any(|outlet| outlet.position != ChangePosition::default()) => {
                return Err(lost(&topic));
            }
            None => {
                match consumer.create_slot(&name, "test_decoding", false).await {
                    Err(e) if e.sqlstate != SqlState::DUPLICATE_OBJECT => return Err(e),
                    // Another node may have been quicker.
                    _ => consumer.acquire_slot(&name, "read").await?,
                }
            }
        };
        let has_schema = table.topic.as_ref().is_some_and(|topic| topic.has_schema);
        let envelopes = Envelopes::new(&topic.name, &consumer.names.database, has_schema);
        let wanted = with_partitions(BTreeSet::from([source]));
        Ok(Feed {
            consumer,
            topic,
            oid: table.oid,
            source,
            wanted,
            slot,
            claim,
            envelopes,
            outlets,
            buffered: 0,
        })
    }

    /// Gives the events of a change the positions that follow `position`.
    async fn push(&mut self, change: &Change, position: &mut ChangePosition) -> Result<(), Error> {
        for event in self.envelopes.events(change, position.lsn, position.is_in_snapshot)? {
            position.number += 1;
            if event.headers.iter().any(|(name, _)| name == OMITTED) {
                isochrone_topics::metrics::report_shortened(&self.topic, position.lsn);
            }
            let headers = event.headers.iter().map(|(name, value)| (&**name, Some(&value[..])));
            let message =
                Message::new(event.key.map(Bytes::from), event.value.map(Bytes::from)).with_headers(headers);
            if message.bytes() > EVENT_BYTES_MAX {
                let message = format!(
                    "the schema of table {} is too large for an event; use a topic without schemas",
                    change.table.name()
                );
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
            let only = event.route.map(|route| self.topic.partition_of(&route) as usize);
            for outlet in only.map_or(0..self.outlets.len(), |at| at..at + 1) {
                self.buffered += message.bytes();
                self.outlets[outlet].push(*position, change.ts, message.clone());
            }
        }
        if self.buffered >= BUFFER_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), Error> {
        if self.outlets.iter().any(|outlet| outlet.position != outlet.appended) {
            self.consumer.check_owner_of(self.oid).await?;
        }
        self.buffered = 0;
        futures_util::future::try_join_all(self.outlets.iter_mut().map(Outlet::flush)).await.map(drop)
    }

    /// The backup may lack the last deletions, so consumers must forget its rows before the new copy.
    async fn truncate_restored(&mut self, position: ChangePosition) -> Result<(), Error> {
        let ts = Timestamp(position.lsn);
        let catalog = self.consumer.catalog_at(ts).await?;
        let source = catalog.table_by_oid(self.source).ok_or_else(|| lost(&self.topic))?;
        let table = Scope::new(&self.consumer, &catalog).table(&source.table, ts)?;
        let change = truncation(&Transaction { ts, ..Transaction::default() }, table);
        for event in self.envelopes.events(&change, position.lsn, true)? {
            let message = Message::new(None, event.value.map(Bytes::from));
            let restored = self.outlets.iter_mut().filter(|outlet| outlet.is_restored);
            restored.for_each(|outlet| outlet.push(position, ts, message.clone()));
        }
        Ok(())
    }

    async fn copy_rows(&mut self) -> Result<(), Error> {
        let (ts, new) = (self.slot.position.prev(), ChangePosition::default());
        if self.outlets.iter().all(|outlet| outlet.position != new && !outlet.position.is_in_snapshot) {
            return Ok(());
        } else if self.outlets.iter().any(|outlet| outlet.position != new && outlet.position.lsn != ts.0) {
            return Err(lost(&self.topic));
        }
        let mut position = ChangePosition { lsn: ts.0, number: 0, is_in_snapshot: true };
        if self.outlets.iter().any(|outlet| outlet.is_restored) {
            self.truncate_restored(position).await?;
        }
        let mut reader = Reader::open(&self.consumer, ts, self.wanted.clone()).await?.with_snapshot();
        while let Some(event) = reader.next(ts).await? {
            if let Event::Change(change) = event {
                self.push(&change, &mut position).await?;
            }
        }
        let end = ChangePosition { lsn: ts.0, number: u64::MAX, is_in_snapshot: false };
        self.outlets.iter_mut().for_each(|outlet| outlet.position = end);
        self.flush().await
    }

    async fn push_action(
        &mut self,
        transaction: &Transaction,
        lsn: Timestamp,
        action: Action,
    ) -> Result<(), Error> {
        let mut position = ChangePosition { lsn: lsn.0, ..ChangePosition::default() };
        match action {
            Action::Change(change) => self.push(&change, &mut position).await?,
            Action::Truncate(tables, _) => {
                for table in tables {
                    self.push(&truncation(transaction, table), &mut position).await?;
                }
            }
            Action::Message(..) => {}
        }
        Ok(())
    }

    /// Runs until the topic is dropped. It calls `progressed` when the slot has advanced.
    pub async fn run(mut self, progressed: impl Fn()) -> Result<(), Error> {
        let fed = self.feed(progressed).await;
        fed.map_err(|error| self.slot.explain(error))
    }

    async fn feed(&mut self, progressed: impl Fn()) -> Result<(), Error> {
        self.copy_rows().await?;
        let (db, mut end) = (self.consumer.db.clone(), self.slot.confirmed);
        let mut passed = (end, self.slot.checkpoint_for(end));
        let mut journals = Journals::open(&self.consumer, passed.1, end, self.wanted.clone()).await?;
        let (mut pace, mut transaction, mut confirm_due) =
            (Pace::default(), Transaction::default(), Timestamp::MIN);
        loop {
            let read = journals.next(pace.upto, self.consumer.window_bytes()).await;
            let is_between = matches!(read, Ok(None | Some(Record::Checkpoint(_))));
            let confirms = is_between && passed.0 > self.slot.confirmed && db.store().now() >= confirm_due;
            if confirms || !matches!(read, Ok(Some(_))) {
                self.flush().await?;
            }
            if confirms {
                self.consumer.check_owner_of(self.oid).await?;
                self.claim.renew().await?;
                self.slot.confirm(&**db.store(), passed.0, passed.1).await?;
                confirm_due = db.store().now().plus_micros(CONFIRM_EVERY_US);
                progressed();
            }
            if is_between && db.catalog().current().of(self.slot.database).table_by_oid(self.oid).is_none() {
                return Ok(());
            }
            match pace.after(&db, read).await? {
                Some(Record::Begin(begun)) => transaction = begun,
                Some(Record::Action(lsn, action)) => self.push_action(&transaction, lsn, action).await?,
                Some(Record::Commit) => end = end.max(transaction.commit.next()),
                Some(Record::Checkpoint(next)) => passed = (end.max(next.ts), next),
                None => {}
            }
        }
    }
}
