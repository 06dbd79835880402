//! Journals as events, for readers without a slot. They are complete only while some slot reads them (JN3).

use std::collections::VecDeque;

use isochrone_base::Timestamp;
use isochrone_log::journal::Checkpoint;
use isochrone_log::slots::Slot;
use isochrone_types::{Error, SqlState};

use crate::event::Wanted;
use crate::journals::{Action, Journals, Record, Transaction};
use crate::{Change, Consumer, Event, Op};

/// See the module.
pub(crate) struct History {
    consumer: Consumer,
    journals: Journals,
    /// The journals are known to be complete up to here.
    checked: Timestamp,
    transaction: Transaction,
    /// Its changes so far, and those that are yet to be handed out.
    count: u64,
    changes: VecDeque<Change>,
}

/// Fails unless the database has kept journals from just after this timestamp until now.
async fn check(consumer: &Consumer, after: Timestamp) -> Result<(), Error> {
    let covers = |slot: &Slot| {
        slot.database == consumer.names.snapshot.database && slot.journals_begin().prev() <= after
    };
    if Slot::all(&**consumer.db.store()).await?.iter().any(covers) {
        return Ok(());
    }
    let message = format!("the history of changes after {after} is not kept");
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("It begins with the creation of the database's oldest replication slot."))
}

impl History {
    pub async fn open(consumer: &Consumer, after: Timestamp, wanted: Wanted) -> Result<History, Error> {
        check(consumer, after).await?;
        let start = Checkpoint { ts: after.next(), end: Timestamp::MIN };
        let journals = Journals::open(consumer, start, Timestamp::MIN, wanted).await?;
        let (transaction, count, changes) = Default::default();
        Ok(History { consumer: consumer.clone(), journals, checked: after, transaction, count, changes })
    }

    pub fn has_more(&self) -> bool {
        self.journals.has_more()
    }

    /// See [`crate::Reader::next`].
    pub async fn next(&mut self, upto: Timestamp, window_bytes: usize) -> Result<Option<Event>, Error> {
        if upto > self.checked {
            check(&self.consumer, self.checked).await?;
            self.checked = upto;
        }
        loop {
            if let Some(change) = self.changes.pop_front() {
                self.count += 1;
                return Ok(Some(Event::Change(Change { seq: self.count, ..change })));
            }
            let Some(record) = self.journals.next(upto, window_bytes).await? else { return Ok(None) };
            match record {
                Record::Checkpoint(next) => return Ok(Some(Event::Resolved(next.ts.prev()))),
                Record::Begin(transaction) => (self.transaction, self.count) = (transaction, 0),
                Record::Action(_, Action::Change(change)) => self.changes.push_back(change),
                Record::Action(_, Action::Truncate(tables, _)) => {
                    let (Transaction { ts, txn, .. }, op) = (self.transaction.clone(), Op::Truncate);
                    let change =
                        |table| Change { ts, txn, seq: 0, shard: None, table, op, old: None, new: None };
                    self.changes.extend(tables.into_iter().map(change));
                }
                Record::Action(_, Action::Message(..)) | Record::Commit => {}
            }
        }
    }
}
