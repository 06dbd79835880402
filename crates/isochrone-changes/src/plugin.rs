//! Logical decoding: the log of a slot as the messages of an output plugin.
//!
//! An LSN has room for the timestamp only, so all that commits at timestamp `t` is one transaction. Its commit is at `t` and ends
//! at `t + 1`. Its other messages carry an LSN that confirms nothing of it.

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::database::settled_now;
use isochrone_jobs::claims::Claim;
use isochrone_kv::BoxFuture;
use isochrone_log::retention;
use isochrone_log::slots::Slot;
use isochrone_types::{Error, SqlState};

use crate::pgoutput::Pgoutput;
use crate::test_decoding::TestDecoding;
use crate::{Change, Consumer, Event, Op, Reader};

/// Names and values.
pub type Options = Vec<(String, String)>;

/// An output plugin. Its methods append messages.
pub(crate) trait Plugin: Send + Sync {
    fn begin(&self, ts: Timestamp, xid: u32) -> Vec<u8>;
    /// False: the change is not published.
    fn change(&mut self, change: &Change, out: &mut Vec<Vec<u8>>) -> Result<bool, Error>;
    /// The tables that one transaction truncates, after `change` has seen each.
    fn truncate(&self, tables: &[Arc<crate::Table>]) -> Vec<u8>;
    fn commit(&self, ts: Timestamp, xid: u32) -> Vec<u8>;
}

pub(crate) fn check_name(plugin: &str) -> Result<(), Error> {
    match plugin {
        "pgoutput" | "test_decoding" => Ok(()),
        _ => Err(Error::unsupported(format!("the output plugin \"{plugin}\""))),
    }
}

pub(crate) struct Message {
    pub lsn: Timestamp,
    pub xid: u32,
    pub data: Vec<u8>,
}

/// A slot that is being read.
pub(crate) struct Decoding {
    pub slot: Slot,
    pub claim: Arc<Claim>,
    pub reader: Reader,
    /// All commits below were given out.
    pub position: Timestamp,
    plugin: Box<dyn Plugin>,
    /// The xid of the transaction whose BEGIN was given out.
    open: Option<u32>,
    truncated: Vec<Arc<crate::Table>>,
}

impl Decoding {
    /// Begins at `from`, or at the slot's position if that is later.
    pub fn open<'a>(
        consumer: &'a Consumer,
        slot: &'a str,
        from: Timestamp,
        options: &'a Options,
    ) -> BoxFuture<'a, Result<Decoding, Error>> {
        Box::pin(async move {
            let (slot, claim) = consumer.acquire_slot(slot, "read").await?;
            let position = slot.position.max(from);
            if from > consumer.names.db.store().now() && from.prev() > settled_now(&consumer.names.db).await?
            {
                return Err(Error::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "the requested starting point is in the future",
                ));
            }
            let (wanted, plugin): (crate::reader::Wanted, Box<dyn Plugin>) = if slot.plugin == "pgoutput" {
                let plugin = Pgoutput::new(options, &consumer.names.snapshot)?;
                (plugin.wanted(), Box::new(plugin))
            } else {
                (Box::new(|_, _| true), Box::new(TestDecoding::new(options, &consumer.settings)?))
            };
            let reader =
                Reader::open(consumer, position.prev(), wanted).await.map_err(|e| slot.explain(e))?;
            Ok(Decoding { slot, claim, reader, position, plugin, open: None, truncated: Vec::new() })
        })
    }

    /// Appends the messages of the reader's next event.
    pub fn decode(&mut self, event: Result<Event, Error>, out: &mut Vec<Message>) -> Result<(), Error> {
        let (event, mut data) = (event.map_err(|e| self.slot.explain(e))?, Vec::new());
        if !self.truncated.is_empty() && !matches!(&event, Event::Change(c) if c.op == Op::Truncate) {
            data.push(self.plugin.truncate(&std::mem::take(&mut self.truncated)));
        }
        if let Event::Change(change) = &event {
            if change.op == Op::Lost {
                let what = format!(
                    "the changes of table {} are gone, from {} until it was dropped, truncated or rewritten",
                    change.table.name(),
                    change.ts
                );
                return Err(self.slot.explain(Error::new(retention::TOO_OLD, what)));
            }
            self.position = self.position.max(change.ts.prev());
            if self.plugin.change(change, &mut data)? {
                self.truncated.extend((change.op == Op::Truncate).then(|| change.table.clone()));
                if self.open.is_none() {
                    // Below 3 they are reserved, and some clients take them as signed.
                    data.insert(
                        0,
                        self.plugin.begin(change.ts, *self.open.insert(((change.txn >> 33) as u32).max(3))),
                    );
                }
            }
        }
        out.extend(data.into_iter().map(|data| Message {
            lsn: self.position,
            xid: self.open.unwrap_or(0),
            data,
        }));
        if let Event::Resolved(ts) = event {
            self.position = ts.next();
            out.extend(self.open.take().map(|xid| Message {
                lsn: self.position,
                xid,
                data: self.plugin.commit(ts, xid),
            }));
        }
        Ok(())
    }
}
