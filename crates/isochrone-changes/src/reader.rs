//! Windows of changed keys become events on rows: the net effect of each transaction.
//!
//! Invariants
//!   GL4  Changes come by commit timestamp and then by transaction. The last one at a timestamp is followed by a resolved mark, and
//!        nothing at or below a mark comes after it. Applied to the tables as of one mark, they give the tables as of the next.
//!   GL5  A row is decoded under the catalog as its transaction left it. Where that gives a table a new id (CREATE, TRUNCATE, a
//!        rewrite), the transaction truncates it if it was there, and inserts the rows that it has then, whenever they were written.
//!
//! After an error of the store, or a dropped future, the next call goes on at the same place. 72000: history is gone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use isochrone_base::changes::{self as raw, ChangeKind, Position};
use isochrone_base::{Bytes, KeyRange, ShardId, Timestamp, keyspace};
use isochrone_catalog::rows::index_range;
use isochrone_catalog::{CatalogSnapshot, store};
use isochrone_jobs::state;
use isochrone_kv::BoxFuture;
use isochrone_kv::changes::WindowRequest;
use isochrone_log::retention;
use isochrone_log::windows::{SharedWindow, SharedWindows};
use isochrone_plan::index_codec::IndexCodec;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, Settings, SqlState};

pub use crate::event::WINDOW_BYTES_MAX;
use crate::event::{Scope, Wanted, changed_catalog, gone};
use crate::history::History;
use crate::pace::Pace;
use crate::{Change, Consumer, Event, Op, Table};

/// Schema changes in one window: each keeps a catalog.
const CATALOGS_MAX: usize = 64;

/// What a reader does next.
pub(crate) enum Step {
    Event(Event),
    /// The changes of this plain window come next: whole transactions, without schema changes or lost tables. So they are the same
    /// for every reader that has the window.
    Window(Arc<SharedWindow>),
}

/// What is still to be handed out.
enum Item {
    /// The change at this place in the window, as this operation.
    Changed(usize, Op),
    /// One on the whole table.
    Whole(Op),
    /// Rows as they were at the timestamp: some that are read, and the rest.
    Rows(std::vec::IntoIter<(Bytes, Bytes)>, Option<KeyRange>),
}

/// Items with their timestamps, transactions and tables.
type Queue = VecDeque<(Timestamp, u64, Arc<Table>, Item)>;

/// A catalog, and the tables of it that are followed, by their ids.
#[derive(Clone)]
struct Schema {
    catalog: Arc<CatalogSnapshot>,
    tables: BTreeMap<u32, Arc<Table>>,
}

/// See the module.
pub struct Reader {
    /// The most that it reads ahead, in bytes.
    pub window_bytes: usize,
    consumer: Consumer,
    wanted: Wanted,
    /// Where the next window begins, and the schema there.
    position: Position,
    schema: Schema,
    /// The last timestamp that the last window was asked for. Until it is reached, no later table joins: the backlog lacks it.
    aim: Timestamp,
    shared: Arc<SharedWindows>,
    /// What the queue was filled from.
    window: Option<Arc<SharedWindow>>,
    queue: Queue,
    /// Table ids that were reported as lost.
    lost: BTreeSet<u32>,
    /// Timestamp, transaction and number of the last change.
    last: (Timestamp, u64, u64),
    resolved: Timestamp,
    pace: Pace,
    /// It takes the place of the windows of rows.
    history: Option<Box<History>>,
}

fn all_rows(table: &Table) -> Item {
    Item::Rows(Default::default(), Some(index_range(table.descriptor.table_id, 0)))
}

impl Table {
    /// Of one transaction's updates: those that give up a unique value which an earlier one takes. Their order is not known, and
    /// there may be none that works, so they are handed out as a deletion and an insertion.
    async fn overtaken(&self, updates: &[(ShardId, raw::Change)]) -> Result<BTreeSet<usize>, Error> {
        let (table, mut found) = (&self.descriptor, BTreeSet::new());
        for at in 0..table.indexes.len() {
            if updates.len() < 2 || !table.indexes[at].unique {
                continue;
            }
            let (index, mut taken) = (IndexCodec::new(table, at, &*self.catalog)?, BTreeSet::new());
            for (n, (_, change)) in updates.iter().enumerate() {
                // A row from before the index may have no entry.
                let entry = |value: &Option<Bytes>| {
                    let row = self.codec.decode(&change.at.key, value.as_ref()?).ok()?;
                    Some(index.entries(&self.codec, &row, &self.settings).ok()?.next()?.0)
                };
                let (old, new) = (entry(&change.old), entry(&change.new));
                if old.as_ref().is_some_and(|old| taken.contains(old)) {
                    found.insert(n);
                } else if old != new {
                    taken.extend(new);
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(found)
    }
}

impl Reader {
    pub(crate) fn open(
        consumer: &Consumer,
        after: Timestamp,
        wanted: Wanted,
    ) -> BoxFuture<'_, Result<Reader, Error>> {
        Box::pin(async move {
            let db = &consumer.db;
            let catalog = consumer.catalog_at(after).await?;
            let mut reader = Reader {
                window_bytes: consumer.window_bytes(),
                consumer: consumer.clone(),
                wanted,
                position: Position::at(after.next()),
                aim: after,
                schema: Schema { catalog: catalog.clone(), tables: BTreeMap::new() },
                shared: db.log().windows(),
                window: None,
                queue: VecDeque::new(),
                lost: BTreeSet::new(),
                last: Default::default(),
                resolved: after,
                pace: Pace::default(),
                history: None,
            };
            reader.schema = reader.schema_of(catalog, &reader.schema, after)?;
            Ok(reader)
        })
    }

    /// Makes a new reader begin with the rows that the tables had at its start, as insertions at that timestamp.
    pub fn with_snapshot(mut self) -> Reader {
        let ts = self.resolved;
        self.queue.extend(self.schema.tables.values().map(|table| (ts, 0, table.clone(), all_rows(table))));
        self.resolved = ts.prev();
        self
    }

    /// Makes a new reader give the changes of each transaction as they happened. 55000 without a slot of that age.
    pub async fn with_history(mut self) -> Result<Reader, Error> {
        self.history = Some(History::open(&self.consumer, self.aim, self.wanted.clone()).await?.into());
        self.schema.tables.retain(|_, table| table.descriptor.is_publishable());
        Ok(self)
    }

    fn schema_of(
        &self,
        catalog: Arc<CatalogSnapshot>,
        before: &Schema,
        ts: Timestamp,
    ) -> Result<Schema, Error> {
        let (scope, mut tables) = (Scope::new(&self.consumer, &catalog), BTreeMap::new());
        for descriptor in catalog.tables().filter(|table| table.is_logged() && (self.wanted)(&catalog, table))
        {
            let same_id = before
                .catalog
                .table_by_oid(descriptor.oid)
                .is_some_and(|e| e.table.table_id == descriptor.table_id);
            tables.insert(
                descriptor.table_id,
                scope.table(descriptor, if same_id { Timestamp::MIN } else { ts })?,
            );
        }
        Ok(Schema { catalog, tables })
    }

    async fn fetch(&self, request: WindowRequest) -> Result<(Arc<SharedWindow>, Position), Error> {
        self.shared.fetch(&**self.consumer.db.store(), request, self.window_bytes / 4).await
    }

    fn descriptors(&self) -> KeyRange {
        store::descriptors_of(self.consumer.names.snapshot.database)
    }

    /// The schemas that follow the present one up to `upto`, each with where it begins; and how far that is known.
    async fn schemas(&self, upto: Timestamp) -> Result<(VecDeque<(Position, Schema)>, Position), Error> {
        let spans = vec![self.descriptors()];
        let interval = Position::at(self.position.ts)..Position::at(upto.next());
        let (window, end) =
            self.fetch(WindowRequest { spans, interval, bytes_max: WINDOW_BYTES_MAX }).await?;
        if end != Position::at(end.ts) {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("the schema change at {} is too large for the log", end.ts),
            ));
        }
        let mut schemas = VecDeque::<(Position, Schema)>::new();
        for ddl in window.changes().chunk_by(|a, b| a.1.at.ts == b.1.at.ts) {
            let Position { ts, writer, .. } = ddl[0].1.at;
            let at = Position { writer, ..Position::at(ts) };
            if schemas.len() == CATALOGS_MAX {
                return Ok((schemas, Position::at(ts)));
            } else if at >= self.position {
                let before = schemas.back().map_or(&self.schema, |(_, schema)| schema);
                schemas.push_back((
                    at,
                    self.schema_of(changed_catalog(&before.catalog, ddl)?.into(), before, ts)?,
                ));
            }
        }
        Ok((schemas, end))
    }

    /// Fills the empty queue from the next window. True: the window is plain, see [`Step::Window`].
    async fn fill(&mut self, upto: Timestamp) -> Result<bool, Error> {
        self.window = None;
        let upto = if self.position.ts <= self.aim { self.aim.min(upto) } else { upto };
        let (mut schemas, end) = self.schemas(upto).await?;
        self.aim = end.ts.prev();
        let ids: BTreeSet<u32> = schemas
            .iter()
            .flat_map(|(_, s)| s.tables.keys())
            .chain(self.schema.tables.keys())
            .copied()
            .collect();
        let spans = ids.iter().map(|id| index_range(*id, 0)).collect();
        let (window, end) = self
            .fetch(WindowRequest {
                spans,
                interval: self.position.clone()..end,
                bytes_max: self.window_bytes,
            })
            .await?;
        let lost = window.gone(&**self.consumer.db.store()).await? & &ids;
        let is_whole = [&self.position, &end].iter().all(|at| **at == Position::at(at.ts));
        let is_plain = is_whole && schemas.is_empty() && lost.is_empty();

        let (mut queue, mut schema, mut reported) = (Queue::new(), self.schema.clone(), &self.lost & &ids);
        let mut report = |queue: &mut Queue, schema: &Schema, at: &Position| {
            for (_, table) in
                schema.tables.iter().filter(|(id, _)| lost.contains(id) && reported.insert(**id))
            {
                queue.push_back((at.ts, at.writer, table.clone(), Item::Whole(Op::Lost)));
            }
        };
        report(&mut queue, &schema, &self.position);
        let (changes, mut first) = (window.changes(), 0);
        loop {
            let at = changes.get(first).map_or(&end, |(_, change)| &change.at);
            while let Some((ddl, next)) = schemas.pop_front_if(|(ddl, _)| *ddl < *at) {
                // GL5.
                let renewed = || next.tables.values().filter(|table| table.since == ddl.ts);
                let truncated =
                    renewed().filter(|table| schema.catalog.table_by_oid(table.descriptor.oid).is_some());
                queue.extend(
                    truncated.map(|table| (ddl.ts, ddl.writer, table.clone(), Item::Whole(Op::Truncate))),
                );
                report(&mut queue, &next, &ddl);
                let filled = renewed().filter(|table| !lost.contains(&table.descriptor.table_id));
                queue.extend(filled.map(|table| (ddl.ts, ddl.writer, table.clone(), all_rows(table))));
                schema = next;
            }
            // A run: the changes of one kind that one transaction made to one table.
            let run_of = |at: &Position| (at.ts, at.writer, at.kind, keyspace::table_of(&at.key));
            let run = first
                ..first + changes[first..].iter().take_while(|(_, c)| run_of(&c.at) == run_of(at)).count();
            if run.is_empty() {
                break;
            }
            first = run.end;
            let table = keyspace::table_of(&at.key)
                .filter(|id| !lost.contains(id))
                .and_then(|id| schema.tables.get(&id));
            let Some(table) = table.filter(|table| table.since != at.ts) else { continue };
            let (op, overtaken) = match at.kind {
                ChangeKind::Delete => (Op::Delete, BTreeSet::new()),
                ChangeKind::Update => (Op::Update, table.overtaken(&changes[run.clone()]).await?),
                ChangeKind::Insert => (Op::Insert, BTreeSet::new()),
            };
            let item = |n: usize, op| (at.ts, at.writer, table.clone(), Item::Changed(run.start + n, op));
            queue.extend(overtaken.iter().map(|n| item(*n, Op::Delete)));
            queue.extend((0..run.len()).filter(|n| !overtaken.contains(n)).map(|n| item(n, op)));
            queue.extend(overtaken.iter().map(|n| item(*n, Op::Insert)));
        }
        (self.queue, self.schema, self.lost, self.window, self.position) =
            (queue, schema, reported, Some(window), end);
        Ok(is_plain && !self.queue.is_empty())
    }

    /// Takes a step at the front of the queue.
    async fn take(&mut self) -> Result<Option<Change>, Error> {
        let Some((ts, txn, table, item)) = self.queue.front_mut() else { return Ok(None) };
        let mut change = Change {
            ts: *ts,
            txn: *txn,
            seq: 1,
            shard: None,
            table: table.clone(),
            op: Op::Insert,
            old: None,
            new: None,
        };
        match item {
            Item::Whole(op) => change.op = *op,
            Item::Changed(n, op) => {
                let (shard, raw) = &self.window.as_ref().expect("the queue was filled from it").changes()[*n];
                let row = |value: &Option<Bytes>, not_for| {
                    value
                        .as_ref()
                        .filter(|_| *op != not_for)
                        .map(|v| table.codec.decode(&raw.at.key, v))
                        .transpose()
                };
                (change.old, change.new) = (row(&raw.old, Op::Insert)?, row(&raw.new, Op::Delete)?);
                (change.op, change.shard) = (*op, Some(*shard));
            }
            Item::Rows(rows, rest) => {
                let store = &**self.consumer.db.store();
                if let Some((key, value)) = rows.next() {
                    return Ok(Some(Change { new: Some(table.codec.decode(&key, &value)?), ..change }));
                } else if let Some(range) = rest {
                    let page = state::at(store, *ts).scan(range, state::PAGE).await.map_err(kv_error)?;
                    (*rows, *rest) = (page.rows.into_iter(), page.rest);
                    return Ok(None);
                } else if !retention::gone_since(store, *ts).await?.contains(&table.descriptor.table_id) {
                    self.queue.pop_front();
                    return Ok(None);
                }
                change.op = Op::Lost;
            }
        }
        self.queue.pop_front();
        Ok(Some(change))
    }

    /// Has it more to hand out before it asks for the next window?
    pub fn has_more(&self) -> bool {
        !self.queue.is_empty()
            || self.resolved < self.position.ts.prev()
            || self.history.as_ref().is_some_and(|history| history.has_more())
    }

    /// Has the present window more changes, or the mark behind its last one?
    pub(crate) fn has_changes(&self) -> bool {
        !self.queue.is_empty() || self.resolved < self.last.0
    }

    /// Leaves out the rest of a plain window's changes, and the mark behind the last. Answers that mark.
    pub(crate) fn skip_changes(&mut self) -> Timestamp {
        if let Some((ts, ..)) = self.queue.back() {
            self.resolved = *ts;
        }
        self.queue.clear();
        self.resolved
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.consumer.settings
    }

    /// The next event; `None` once `upto`, which is not in the future, is resolved.
    pub async fn next(&mut self, upto: Timestamp) -> Result<Option<Event>, Error> {
        loop {
            match self.step(upto, false).await? {
                Some(Step::Event(event)) => return Ok(Some(event)),
                Some(Step::Window(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// `in_step`: with other followers.
    async fn step(&mut self, upto: Timestamp, in_step: bool) -> Result<Option<Step>, Error> {
        loop {
            tokio::task::coop::consume_budget().await;
            self.consumer.settings.interrupt.check()?;
            let complete = self.queue.front().map_or(self.position.ts, |item| item.0).prev();
            if self.resolved < self.last.0 && self.last.0 <= complete {
                self.resolved = self.last.0;
                return Ok(Some(Step::Event(Event::Resolved(self.resolved))));
            } else if !self.queue.is_empty() {
                let Some(mut change) = self.take().await.map_err(gone)? else { continue };
                if (change.ts, change.txn) == (self.last.0, self.last.1) {
                    change.seq += self.last.2;
                }
                self.last = (change.ts, change.txn, change.seq);
                return Ok(Some(Step::Event(Event::Change(change))));
            } else if self.resolved < complete && self.last.0 <= complete {
                self.resolved = complete;
                return Ok(Some(Step::Event(Event::Resolved(complete))));
            } else if let Some(history) = &mut self.history {
                return Ok(history.next(upto, self.window_bytes).await?.map(Step::Event));
            } else if complete >= upto {
                return Ok(None);
            }
            let theirs = in_step.then(|| self.shared.last_of(&self.descriptors(), &self.position, upto));
            if self.fill(theirs.flatten().unwrap_or(upto)).await.map_err(gone)? {
                return Ok(self.window.clone().map(Step::Window));
            }
        }
    }

    /// The next event, whenever it comes: a resolved mark a few times a second if nothing else.
    pub async fn follow(&mut self) -> Result<Event, Error> {
        loop {
            if let Step::Event(event) = self.follow_in_steps().await? {
                return Ok(event);
            }
        }
    }

    /// As [`Reader::follow`], and says where plain windows begin.
    pub(crate) async fn follow_in_steps(&mut self) -> Result<Step, Error> {
        loop {
            let read = self.step(self.pace.upto, true).await;
            if let Some(step) = self.pace.after(&self.consumer.db, read).await? {
                return Ok(step);
            }
        }
    }
}
