//! Reads the journals of a database: the changes of each transaction as they happened, each with its LSN.
//!
//! Invariant
//!   JN4  An entry is decoded under the catalog before its transaction's commit, with the definitions that
//!        precede it in the journal.
//!
//! After an error of the store, or a dropped future, the next call goes on at the same place.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::changes::{self as raw, Position};
use isochrone_base::memory::Account;
use isochrone_base::{Bytes, ShardId, Timestamp, bank, keyspace};
use isochrone_catalog::{CatalogSnapshot, codec, store};
use isochrone_gateway::journal::Entry;
use isochrone_kv::buffer::{Head, Stream};
use isochrone_kv::changes::WindowRequest;
use isochrone_log::journal::{self, Checkpoint};
use isochrone_log::lsn::Lsn;
use isochrone_log::origins::Origin;
use isochrone_log::windows::{SharedWindow, SharedWindows};
use isochrone_types::{Error, time_of};

use crate::event::{Scope, Wanted, changed_catalog, gone};
use crate::parts::Parts;
use crate::{Change, Consumer, Op, Table};

/// What is known of a transaction at its beginning.
#[derive(Clone, Default)]
pub(crate) struct Transaction {
    pub ts: Timestamp,
    /// See [`Change::txn`].
    pub txn: u64,
    pub begin: Lsn,
    pub commit: Lsn,
    pub origin: Option<Origin>,
}

impl Transaction {
    pub fn xid(&self) -> u32 {
        // Below 3 they are reserved, and some clients take them as signed.
        ((self.txn >> 33) as u32).max(3)
    }

    /// When it was committed, at its origin if it has one, in microseconds since 2000.
    pub fn time(&self) -> i64 {
        self.origin.as_ref().map(|origin| origin.time).filter(|time| *time != 0).unwrap_or(time_of(self.ts))
    }
}

/// A step of a transaction.
pub(crate) enum Action {
    Change(Change),
    /// See [`Entry::Truncate`].
    Truncate(Vec<Arc<Table>>, u8),
    /// See [`Entry::Message`].
    Message(bool, [Bytes; 2]),
}

/// What a slot's log is made of.
pub(crate) enum Record {
    Begin(Transaction),
    Action(Lsn, Action),
    Commit,
    /// All transactions before it were handed out.
    Checkpoint(Checkpoint),
}

/// A catalog, and the tables of it that were needed so far. `None`: the table is not followed.
struct Tables {
    catalog: Arc<CatalogSnapshot>,
    scope: Scope,
    by_oid: BTreeMap<u32, Option<Arc<Table>>>,
}

impl Tables {
    fn new(consumer: &Consumer, catalog: Arc<CatalogSnapshot>) -> Tables {
        Tables { scope: Scope::new(consumer, &catalog), catalog, by_oid: BTreeMap::new() }
    }

    fn get(&mut self, oid: u32, wanted: &Wanted) -> Result<Option<Arc<Table>>, Error> {
        if let Some(known) = self.by_oid.get(&oid) {
            return Ok(known.clone());
        }
        let entry = self.catalog.table_by_oid(oid).ok_or_else(|| damaged("names an unknown table"))?;
        // A materialized view is filled as if it were a table.
        let is_followed = entry.table.is_publishable() && wanted(&self.catalog, &entry.table);
        let table = is_followed.then(|| self.scope.table(&entry.table, Timestamp::MIN));
        Ok(self.by_oid.entry(oid).or_insert(table.transpose()?).clone())
    }
}

pub(crate) fn damaged(how: &str) -> Error {
    Error::corrupted(format!("a transaction's journal {how}"))
}

/// See the module.
pub(crate) struct Journals {
    consumer: Consumer,
    wanted: Wanted,
    /// Transactions that commit below this are passed over.
    from: Lsn,
    shared: Arc<SharedWindows>,
    /// The window, how many of its changes were taken, and where the next begins.
    window: Option<Arc<SharedWindow>>,
    taken: usize,
    position: Position,
    /// Its timestamp is the first that is not complete.
    numbering: Checkpoint,
    /// A change at that timestamp was taken.
    is_within_timestamp: bool,
    committed: Tables,
    /// The changes of the catalog at that timestamp.
    definitions: Vec<(ShardId, raw::Change)>,
    /// The transaction whose entries are read, and the LSN of the last.
    open: Option<(Transaction, Lsn)>,
    /// Its own catalog, if it has changed it.
    own: Option<Tables>,
    /// Its bytes that are not decoded yet, if it has one part, and if it has several.
    stream: Stream,
    parts: Option<Parts>,
    /// The old row of the update that follows.
    departed: Option<[Bytes; 2]>,
    memory: Account,
}

impl Journals {
    pub async fn open(
        consumer: &Consumer,
        start: Checkpoint,
        from: Lsn,
        wanted: Wanted,
    ) -> Result<Journals, Error> {
        Ok(Journals {
            committed: Tables::new(consumer, consumer.catalog_at(start.ts.prev()).await?),
            consumer: consumer.clone(),
            wanted,
            from,
            shared: consumer.db.log().windows(),
            window: None,
            taken: 0,
            position: Position::at(start.ts),
            numbering: start,
            is_within_timestamp: false,
            definitions: Vec::new(),
            open: None,
            own: None,
            stream: Stream::default(),
            parts: None,
            departed: None,
            memory: consumer.settings.memory.account(),
        })
    }

    /// Has it more to hand out before it asks for the next window?
    pub fn has_more(&self) -> bool {
        self.open.is_some() || self.numbering.ts < self.position.ts
    }

    /// The next record; `None` once `upto`, which is not in the future, is complete.
    pub async fn next(&mut self, upto: Timestamp, window_bytes: usize) -> Result<Option<Record>, Error> {
        loop {
            tokio::task::coop::consume_budget().await;
            self.consumer.settings.interrupt.check()?;
            let entry = match &mut self.parts {
                Some(parts) if parts.is_complete() => {
                    self.memory.set(parts.held())?;
                    Some(Box::pin(parts.next(&**self.consumer.db.store())).await.map_err(gone)?)
                }
                _ => self.stream.next_entry()?.map(|(_, entry)| entry),
            };
            if let Some(entry) = entry {
                match self.decode(entry)? {
                    None => continue,
                    record => return Ok(record),
                }
            }
            let window = self.window.clone();
            let next = window.as_ref().and_then(|window| window.changes().get(self.taken));
            let ts = next.map_or(self.position.ts, |(_, change)| change.at.ts);
            if ts > self.numbering.ts && (self.is_within_timestamp || next.is_none()) {
                return self.complete_before(ts).map(Some);
            } else if let Some(change) = next {
                (self.taken, self.numbering.ts, self.is_within_timestamp) = (self.taken + 1, ts, true);
                if let Some(begin) = self.take(change)? {
                    return Ok(Some(Record::Begin(begin)));
                }
            } else if ts > upto {
                return Ok(None);
            } else {
                drop(window);
                self.fetch(upto, window_bytes).await.map_err(gone)?;
            }
        }
    }

    async fn fetch(&mut self, upto: Timestamp, bytes_max: usize) -> Result<(), Error> {
        let (db, database) = (&self.consumer.db, self.consumer.names.snapshot.database);
        let spans = vec![store::descriptors_of(database), journal::span(database)];
        let request =
            WindowRequest { spans, interval: self.position.clone()..Position::at(upto.next()), bytes_max };
        self.window = None;
        let (window, end) = self.shared.fetch(&**db.store(), request, bytes_max / 4).await?;
        (self.window, self.taken, self.position) = (Some(window), 0, end);
        Ok(())
    }

    fn complete_before(&mut self, ts: Timestamp) -> Result<Record, Error> {
        if self.open.is_some() {
            return Err(damaged("has no end"));
        }
        if !self.definitions.is_empty() {
            let catalog = changed_catalog(&self.committed.catalog, &std::mem::take(&mut self.definitions))?;
            self.committed = Tables::new(&self.consumer, catalog.into());
        }
        self.numbering.ts =
            if std::mem::take(&mut self.is_within_timestamp) { self.numbering.ts.next() } else { ts };
        Ok(Record::Checkpoint(self.numbering))
    }

    /// Takes a change of the window. Gives the transaction that it begins.
    fn take(&mut self, (shard, change): &(ShardId, raw::Change)) -> Result<Option<Transaction>, Error> {
        if keyspace::table_of(&change.at.key) != Some(keyspace::JOURNALS) {
            self.definitions.push((*shard, change.clone()));
            return Ok(None);
        }
        let (Some(mut bytes), mut begun) = (change.new.clone(), None) else { return Ok(None) };
        if journal::begins_part(change) {
            let head;
            (head, bytes) = Head::decode(bytes)?;
            if let Some(head) = head {
                begun = self.begin(&change.at, head)?;
            }
            if let Some(parts) = &mut self.parts {
                parts.add(&change.at, &bytes);
                self.memory.set(parts.held())?;
            }
        }
        if self.open.is_some() && self.parts.is_none() {
            self.stream.extend(&bytes);
            self.memory.set(self.stream.held())?;
        }
        Ok(begun)
    }

    fn begin(&mut self, at: &Position, head: Head) -> Result<Option<Transaction>, Error> {
        let (begin, commit) = self.numbering.number(at.ts, &head);
        if self.open.is_some() {
            return Err(damaged("has no end"));
        } else if commit < self.from {
            return Ok(None);
        }
        let origin = (!head.label.is_empty()).then(|| Origin::decode(head.label)).transpose()?;
        let transaction = Transaction { ts: at.ts, txn: at.writer, begin, commit, origin };
        self.open = Some((transaction.clone(), begin));
        self.parts = (head.other_parts > 0).then(|| Parts::new(at.ts, head.other_parts.saturating_add(1)));
        Ok(Some(transaction))
    }

    fn decode(&mut self, entry: Bytes) -> Result<Option<Record>, Error> {
        let (transaction, last) = self.open.as_mut().ok_or_else(|| damaged("goes on after its end"))?;
        if entry.is_empty() {
            (self.open, self.own, self.parts) = (None, None, None);
            return Ok(Some(Record::Commit));
        }
        *last = if bank::has("changes-share-a-position") { transaction.begin } else { *last }.next();
        let (lsn, tables) = (*last, self.own.as_mut().unwrap_or(&mut self.committed));
        let (oid, op, old, new) = match Entry::decode(entry)? {
            Entry::Insert(oid, new) => (oid, Op::Insert, None, Some(new)),
            Entry::Update(oid, old, new) => (oid, Op::Update, old.or(self.departed.take()), Some(new)),
            Entry::Departure(_, old) => {
                self.departed = Some(old);
                return Ok(None);
            }
            Entry::Delete(oid, old) => (oid, Op::Delete, Some(old), None),
            Entry::Message(is_transactional, parts) => {
                return Ok(Some(Record::Action(lsn, Action::Message(is_transactional, parts))));
            }
            Entry::Truncate(oids, options) => {
                let tables = oids.into_iter().filter_map(|oid| tables.get(oid, &self.wanted).transpose());
                return Ok(Some(Record::Action(
                    lsn,
                    Action::Truncate(tables.collect::<Result<_, _>>()?, options),
                )));
            }
            Entry::Definition(oid, row) => {
                let mut catalog = tables.catalog.edit();
                catalog.remove_table(oid);
                catalog.publications.remove(&oid);
                if !row.is_empty() {
                    store::add(&mut catalog, codec::decode(row)?);
                }
                self.own = Some(Tables::new(&self.consumer, catalog.into()));
                return Ok(None);
            }
        };
        let Some(table) = tables.get(oid, &self.wanted)? else { return Ok(None) };
        let row =
            |row: Option<[Bytes; 2]>| row.map(|[key, value]| table.codec.decode(&key, &value)).transpose();
        let new = row(new)?;
        let old = if op == Op::Update && old.is_none() { new.clone() } else { row(old)? };
        let change =
            Change { ts: transaction.ts, txn: transaction.txn, seq: 0, shard: None, table, op, old, new };
        Ok(Some(Record::Action(lsn, Action::Change(change))))
    }
}
