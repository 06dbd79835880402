//! A slot's records from before it had journals.
//!
//! Consumers of cluster version 2 have stored their positions, so all that commits at timestamp `t` stays one
//! transaction, whose COMMIT is at `t`. Its changes count upwards from a fixed distance below.

use std::collections::VecDeque;

use isochrone_base::Timestamp;
use isochrone_log::journal::Checkpoint;
use isochrone_log::lsn::{Lsn, NET_EFFECT_ROOM};
use isochrone_log::retention;
use isochrone_types::Error;

use crate::journals::{Action, Record, Transaction};
use crate::{Change, Event, Op, Reader};

/// See the module.
pub(crate) struct NetEffects {
    reader: Reader,
    /// The last LSN of the open transaction.
    last: Option<Lsn>,
    records: VecDeque<Record>,
}

impl NetEffects {
    pub fn new(reader: Reader) -> NetEffects {
        NetEffects { reader, last: None, records: VecDeque::new() }
    }

    pub fn has_more(&self) -> bool {
        !self.records.is_empty() || self.reader.has_more()
    }

    /// See [`crate::journals::Journals::next`].
    pub async fn next(&mut self, upto: Timestamp, window_bytes: usize) -> Result<Option<Record>, Error> {
        self.reader.window_bytes = window_bytes;
        // Tables that refer to each other must be truncated together.
        while matches!(self.records.back(), None | Some(Record::Action(_, Action::Truncate(..)))) {
            match self.reader.next(upto).await? {
                None => break,
                Some(Event::Change(change)) => self.push(change)?,
                Some(Event::Resolved(ts)) => {
                    self.records.extend(self.last.take().map(|_| Record::Commit));
                    self.records.push_back(Record::Checkpoint(Checkpoint { ts: ts.next(), end: Lsn::MIN }));
                }
            }
        }
        Ok(self.records.pop_front())
    }

    fn push(&mut self, change: Change) -> Result<(), Error> {
        let Change { ts, txn, .. } = change;
        let last = self.last.get_or_insert_with(|| {
            let begin = Timestamp(ts.0.saturating_sub(NET_EFFECT_ROOM));
            self.records.push_back(Record::Begin(Transaction { ts, txn, begin, commit: ts, origin: None }));
            begin
        });
        *last = last.next().min(ts);
        match (change.op, self.records.back_mut()) {
            (Op::Lost, _) => {
                let table = change.table.name();
                let what = format!(
                    "the changes of table {table} are gone, from {ts} until it was dropped, truncated or rewritten"
                );
                return Err(Error::new(retention::TOO_OLD, what));
            }
            (Op::Truncate, Some(Record::Action(_, Action::Truncate(tables, _)))) => tables.push(change.table),
            (Op::Truncate, _) => {
                self.records.push_back(Record::Action(*last, Action::Truncate(vec![change.table], 0)))
            }
            _ => self.records.push_back(Record::Action(*last, Action::Change(change))),
        }
        Ok(())
    }
}
