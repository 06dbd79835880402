//! Logical decoding: the log of a slot as the messages of its output plugin.
//!
//! A transaction's BEGIN waits for its first published action, so that one without any sends nothing.

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_gateway::database::settled_now;
use isochrone_gateway::journal;
use isochrone_jobs::claims::Claim;
use isochrone_kv::BoxFuture;
use isochrone_log::journal::Checkpoint;
use isochrone_log::lsn::Lsn;
use isochrone_log::slots::Slot;
use isochrone_types::{Error, SqlState};

use crate::event::Wanted;
use crate::journals::{Action, Journals, Record, Transaction};
use crate::net_effects::NetEffects;
use crate::pgoutput::Pgoutput;
use crate::plugin::{Options, Plugin};
use crate::test_decoding::TestDecoding;
use crate::{Consumer, Reader};

/// Between two attempts to start the journals of a slot that has none.
const START_EVERY_US: u64 = 1_000_000;

pub(crate) struct Message {
    pub lsn: Lsn,
    /// It only leads up to the next message. A stream sends it without an LSN.
    pub is_preface: bool,
    pub xid: u32,
    pub data: Vec<u8>,
}

enum Source {
    NetEffects(Box<NetEffects>),
    Journals(Box<Journals>),
}

/// A slot that is being read.
pub(crate) struct Decoding {
    pub slot: Slot,
    pub claim: Arc<Claim>,
    /// The most that it reads ahead.
    pub window_bytes: usize,
    /// All transactions that commit below were given out.
    pub position: Lsn,
    /// The last one that it has passed.
    pub checkpoint: Checkpoint,
    consumer: Consumer,
    wanted: Wanted,
    source: Source,
    start_due: Timestamp,
    plugin: Box<dyn Plugin>,
    transaction: Transaction,
    /// Its BEGIN was given out.
    has_begun: bool,
}

impl Decoding {
    /// Begins at `from`, or at the slot's position if that is later.
    pub fn open<'a>(
        consumer: &'a Consumer,
        slot: &'a str,
        from: Lsn,
        options: &'a Options,
    ) -> BoxFuture<'a, Result<Decoding, Error>> {
        Box::pin(async move {
            let ((slot, claim), db) = (consumer.acquire_slot(slot, "read").await?, &consumer.db);
            if from > db.store().now().max(slot.confirmed) && from.prev() > settled_now(db).await? {
                let message = "the requested starting point is in the future";
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let (wanted, plugin): (Wanted, Box<dyn Plugin>) = if slot.plugin == "pgoutput" {
                let plugin = Pgoutput::new(options, &consumer.names.snapshot)?;
                (plugin.wanted(), Box::new(plugin))
            } else {
                (
                    Arc::new(|_, table| table.is_publishable()),
                    Box::new(TestDecoding::new(options, &consumer.settings)?),
                )
            };
            let (position, spans) =
                (slot.confirmed.max(from), || journal::spans_of_slots(&consumer.names.snapshot));
            if position >= slot.journals_begin() && slot.status(db.log(), spans).await? == "lost" {
                let what =
                    format!("changes are gone: {} is below the garbage collection threshold", slot.position);
                return Err(slot.explain(Error::new(isochrone_log::retention::TOO_OLD, what)));
            }
            let checkpoint = slot.checkpoint_for(position);
            let source = match checkpoint.ts < slot.journals_begin() {
                true => Reader::open(consumer, position.prev(), wanted.clone())
                    .await
                    .map(|reader| Source::NetEffects(NetEffects::new(reader).into())),
                false => Journals::open(consumer, checkpoint, position, wanted.clone())
                    .await
                    .map(|journals| Source::Journals(journals.into())),
            };
            Ok(Decoding {
                source: source.map_err(|e| slot.explain(e))?,
                slot,
                claim,
                window_bytes: consumer.window_bytes(),
                position,
                checkpoint,
                consumer: consumer.clone(),
                wanted,
                start_due: Timestamp::MIN,
                plugin,
                transaction: Transaction::default(),
                has_begun: false,
            })
        })
    }

    /// Has it more to hand out before it asks for the next window?
    pub fn has_more(&self) -> bool {
        match &self.source {
            Source::NetEffects(effects) => effects.has_more(),
            Source::Journals(journals) => journals.has_more(),
        }
    }

    /// The next record, for [`Decoding::decode`]; `None` once the timestamp `upto` is complete.
    pub async fn next(&mut self, upto: Timestamp) -> Result<Option<Record>, Error> {
        self.read(upto).await.map_err(|e| self.slot.explain(e))
    }

    async fn read(&mut self, upto: Timestamp) -> Result<Option<Record>, Error> {
        loop {
            let effects = match &mut self.source {
                Source::Journals(journals) => return journals.next(upto, self.window_bytes).await,
                Source::NetEffects(effects) => effects,
            };
            if upto >= self.start_due {
                Box::pin(journal::start(&self.consumer.db, &mut self.slot, None)).await?;
                self.start_due = upto.plus_micros(START_EVERY_US);
            }
            let last = self.slot.journals_begin().prev();
            match effects.next(upto.min(last), self.window_bytes).await? {
                None if upto > last => {}
                record => return Ok(record),
            }
            let journals =
                Journals::open(&self.consumer, self.checkpoint, self.position, self.wanted.clone());
            self.source = Source::Journals(Box::pin(journals).await?.into());
        }
    }

    /// Appends the messages of a record.
    pub fn decode(&mut self, record: Record, out: &mut Vec<Message>) -> Result<(), Error> {
        let (xid, end) = (self.transaction.xid(), self.transaction.commit.next());
        let mut send = |lsn, xid, messages: Vec<Vec<u8>>| {
            let numbered = (0..messages.len()).rev().zip(messages);
            out.extend(numbered.map(|(later, data)| Message { lsn, is_preface: later > 0, xid, data }));
        };
        match record {
            Record::Begin(transaction) => self.transaction = transaction,
            Record::Action(..) if self.transaction.origin.is_some() && self.plugin.is_only_local() => {}
            Record::Action(lsn, action) => {
                // A message outside of a transaction stands in the place of its journal's COMMIT.
                let (is_alone, mut messages) = (matches!(action, Action::Message(false, _)), Vec::new());
                let (lsn, xid) = if is_alone { (end, 0) } else { (lsn, xid) };
                self.plugin.action(lsn, &action, &mut messages)?;
                if !messages.is_empty() && !is_alone && !std::mem::replace(&mut self.has_begun, true) {
                    send(self.transaction.begin, xid, self.plugin.begin(&self.transaction));
                }
                send(lsn, xid, messages);
            }
            Record::Commit => {
                self.position = self.position.max(end);
                if std::mem::take(&mut self.has_begun) {
                    send(end, xid, vec![self.plugin.commit(&self.transaction)]);
                }
            }
            Record::Checkpoint(next) => (self.checkpoint, self.position) = (next, self.position.max(next.ts)),
        }
        Ok(())
    }
}
