//! Tells slots what a restore does to the rows, in an order that a subscriber can apply (ADR 80).
//!
//! All deletions come first, then the updates, then the insertions. A row whose unique value another updated
//! row takes is deleted and inserted, so no constraint is violated after any single change. Each of the three
//! passes merges scans, and keeps no rows.
//!
//! A DROP sends nothing, so a subscriber may have the rows of a dropped table, or none. They are all deleted,
//! which does no harm where they are missing, and the restored ones inserted. A rewrite sends nothing
//! either, nor does every truncation, so the same goes for the rows that those have replaced.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use isochrone_base::{Key, Timestamp, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::publication::{OPERATIONS, Publication};
use isochrone_catalog::rows::RowCodec;
use isochrone_catalog::{CatalogSnapshot, Names, SessionView};
use isochrone_gateway::dropped::Dropped;
use isochrone_gateway::journal::{Entry, Journal, TableJournal};
use isochrone_gateway::past;
use isochrone_plan::bind::formula::fixed_settings;
use isochrone_plan::index_codec::IndexCodec;
use isochrone_types::row::encode_value;
use isochrone_types::{Datum, Error, SqlState, text};

use super::counterparts::with_parts;
use super::{Earlier, Table, drops_since, names_at, warn};
use crate::DdlContext;
use crate::bulk::rewrite::Reader;

/// The drops, unsent truncations and rewrites of one name that a restore can follow, each with its catalog in
/// memory. One more is 54000.
const DROPS_MAX: usize = 100;

/// In the order of [`OPERATIONS`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Insert,
    Update,
    Delete,
    Truncate,
}

/// Journals the restore of these tables, which are filled. `before` is the catalog before the statement.
pub(super) async fn send(
    ctx: &mut DdlContext<'_>,
    earlier: &Earlier,
    before: &CatalogSnapshot,
    tables: &[Table],
) -> Result<(), Error> {
    let Some(journal) = Journal::of(ctx.db, ctx.database.oid) else { return Ok(()) };
    let (mut drops, mut all) = (Drops::since(ctx, earlier.ts).await?, Vec::new());
    // A table mostly refers to older ones, so it loses its rows before them and gets them after them.
    for old in tables.iter().rev() {
        let table = ctx.table(old.oid)?;
        if !table.is_publishable() || table.is_partitioned() {
            continue;
        }
        let mut difference = Difference::new(ctx, journal, old, table)?;
        difference.is_referenced |= !earlier.names.snapshot.referring_to_rows(old).is_empty();
        let present = before.table_by_oid(old.oid).map(|entry| &entry.table);
        let states = drops.of(ctx, before, &difference).await?;
        if let Some(present) = present {
            difference.delete_present(ctx, present, states).await?;
        } else {
            let is_known = states.iter().any(|last| last.table.oid == old.oid);
            difference.delete_dropped(ctx, states, is_known).await?;
        }
        all.push(difference);
    }
    for operation in [Operation::Update, Operation::Insert] {
        for difference in all.iter_mut().rev() {
            if difference.baseline.is_none() && operation == Operation::Insert
                || difference.operations.contains(&operation)
            {
                difference.pass(ctx, operation).await?;
            }
        }
    }
    all.iter().for_each(|difference| difference.warn_of_unsent(ctx));
    drops.check_rows(ctx).await
}

/// Deletes the rows that subscribers may still have under the name of `copy`, before its own are sent. It is
/// a new table, made from `old` of the catalog `then`.
pub async fn clear_name(
    ctx: &mut DdlContext<'_>,
    then: &CatalogSnapshot,
    old: &Table,
    copy: u32,
) -> Result<(), Error> {
    let Some(journal) = Journal::of(ctx.db, ctx.database.oid) else { return Ok(()) };
    let (table, now) = (ctx.table(copy)?, ctx.catalog());
    let mut difference = Difference::new(ctx, journal, &table, table.clone())?;
    if difference.publications.is_empty() {
        return Ok(());
    }
    difference.is_referenced |= !then.referring_to_rows(old).is_empty();
    let is_renamed = (&old.schema, &old.name) != (&table.schema, &table.name);
    let mut drops = Drops::since(ctx, Timestamp::MIN).await?;
    let states = match drops.of(ctx, &now, &difference).await {
        Ok(none) if none.is_empty() && is_renamed => {
            return Ok(());
        }
        // A backup must not depend on the history.
        Err(error) if matches!(error.sqlstate.code(), "72000" | "54000") => {
            drops.read.clear();
            Vec::new()
        }
        states => states?,
    };
    // A subscriber may have the rows of the original, whatever has had its name since.
    let is_known = states.iter().any(|state| is_renamed || state.table.oid == old.oid);
    difference.delete_dropped(ctx, states, is_known).await?;
    difference.warn_of_unsent(ctx);
    drops.check_rows(ctx).await
}

/// Whether two definitions are of one table, and its rows have the same form and order under both.
fn is_same_layout(a: &TableDescriptor, b: &TableDescriptor) -> bool {
    let layout = |table: &TableDescriptor| {
        let columns = Vec::from_iter(table.columns.iter().map(|column| (column.id, column.ty)));
        (table.oid, columns, table.primary.columns.clone(), table.primary.sort_keys.clone())
    };
    layout(a) == layout(b)
}

async fn was_empty(ctx: &mut DdlContext<'_>, table: &Table, at: Timestamp) -> Result<bool, Error> {
    let mut scan = Scan::open(ctx, table, Some(at)).await?;
    scan.refill(ctx, &RowCodec::new(table)?).await?;
    Ok(scan.rows.is_empty())
}

/// A table as it was when it was dropped, truncated or rewritten. A restore counts as a rewrite.
#[derive(Clone)]
struct LastState {
    table: Table,
    names: Names,
    /// The commit that did so.
    at: Timestamp,
}

/// The tables that were dropped, truncated or rewritten since the earlier moment.
struct Drops {
    /// By oid, oldest first.
    records: BTreeMap<u32, Vec<Dropped>>,
    /// Those that were asked for.
    read: Vec<LastState>,
}

impl Drops {
    async fn since(ctx: &mut DdlContext<'_>, ts: Timestamp) -> Result<Drops, Error> {
        Ok(Drops { records: drops_since(ctx, ts).await?, read: Vec::new() })
    }

    /// The states whose rows a subscriber may have: those of this table, newest first, and of the dropped
    /// tables of its name. To a subscriber they are one.
    async fn of(
        &mut self,
        ctx: &mut DdlContext<'_>,
        now: &CatalogSnapshot,
        difference: &Difference<'_>,
    ) -> Result<Vec<LastState>, Error> {
        let (first, restored) = (self.read.len(), &difference.table);
        let has_name = |last: &Dropped| last.schema == restored.schema && last.name == restored.name;
        for (&oid, records) in &self.records {
            let mut successor = now.table_by_oid(oid).map(|entry| entry.table.clone());
            if oid != restored.oid && (successor.is_some() || !records.last().is_some_and(has_name)) {
                continue;
            }
            for &Dropped { at, ref name, .. } in records.iter().rev() {
                if let Some(successor) = &successor
                    && (difference.publications.is_empty()
                        || difference.sends_truncations() && was_empty(ctx, successor, at).await?)
                {
                    break;
                }
                if self.read.len() - first == DROPS_MAX {
                    let message = format!("\"{name}\" has been dropped or rewritten over {DROPS_MAX} times");
                    return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                        .with_hint("Restore a copy with AS."));
                }
                let known = self.read.iter().find(|known| known.at == at);
                let names = match known {
                    Some(known) => known.names.clone(),
                    None => names_at(ctx, at.prev()).await?,
                };
                if let Some(table) = names.snapshot.table_by_oid(oid).map(|entry| entry.table.clone()) {
                    successor = Some(table.clone());
                    self.read.push(LastState { table, names, at });
                }
            }
        }
        Ok(self.read[first..].to_vec())
    }

    /// PT2.
    async fn check_rows(&self, ctx: &mut DdlContext<'_>) -> Result<(), Error> {
        for LastState { table, names, at } in &self.read {
            past::check_rows(ctx.db, at.prev(), &names.snapshot, &[table.oid]).await?;
        }
        Ok(())
    }
}

/// A row, and its bytes under the table's new id.
struct Row {
    values: Vec<Datum>,
    key: Key,
    value: Value,
}

impl Row {
    fn new(codec: &RowCodec, values: Vec<Datum>) -> Result<Row, Error> {
        Ok(Row { key: codec.key(&values)?, value: codec.unchecked_value(&values), values })
    }

    fn bytes(&self) -> [&[u8]; 2] {
        [&self.key, &self.value]
    }
}

/// One of the scans of a pass. Without a reader it is empty.
#[derive(Default)]
struct Scan {
    reader: Option<Reader>,
    rows: VecDeque<Row>,
}

impl Scan {
    async fn open(ctx: &mut DdlContext<'_>, table: &Table, at: Option<Timestamp>) -> Result<Scan, Error> {
        let reader = match at {
            Some(ts) => Reader::at(ctx, table, ts)?,
            None => Reader::new(ctx, table).await?,
        };
        Ok(Scan { reader: Some(reader), rows: VecDeque::new() })
    }

    /// Leaves `rows` empty only at the end.
    async fn refill(&mut self, ctx: &mut DdlContext<'_>, codec: &RowCodec) -> Result<(), Error> {
        while self.rows.is_empty()
            && let Some(reader) = &mut self.reader
            && let Some(rows) = reader.next(ctx).await?
        {
            self.rows = rows.into_iter().map(|row| Row::new(codec, row)).collect::<Result<_, _>>()?;
        }
        Ok(())
    }

    async fn get(&mut self, ctx: &mut DdlContext<'_>, key: &[u8]) -> Result<Option<Value>, Error> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        reader.get(ctx, key).await
    }
}

/// The changes of one table.
struct Difference<'a> {
    journal: TableJournal<'a>,
    table: Table,
    codec: RowCodec,
    /// The indexes that a subscriber checks after each change, beside the primary key.
    constraints: Vec<IndexCodec>,
    /// Those that send its changes.
    publications: Vec<Arc<Publication>>,
    /// It was a partition, and comes back without its parent.
    is_detached: bool,
    /// A foreign key refers to it, or did so at the earlier moment and may still do so at a subscriber.
    is_referenced: bool,
    /// The rows that subscribers have, and their moment unless it is the present. `None`: they have none.
    baseline: Option<(RowCodec, Option<Timestamp>)>,
    /// Subscribers may have the rows of these instead.
    stale: Vec<LastState>,
    /// The kinds of changes that were found.
    operations: BTreeSet<Operation>,
    /// Some row is deleted and inserted instead of being updated.
    has_displaced: bool,
}

impl<'a> Difference<'a> {
    fn new(ctx: &DdlContext<'_>, journal: Journal<'a>, old: &Table, table: Table) -> Result<Self, Error> {
        let (catalog, view) = (ctx.catalog(), ctx.query.view(ctx.names()));
        let checked =
            table.indexes.iter().enumerate().filter(|(_, i)| i.is_always_unique() || i.is_exclusion());
        let sending = catalog.publications.values().filter(|p| p.published_as(&catalog, &table).is_some());
        Ok(Difference {
            journal: journal.for_table(&catalog, &table),
            codec: RowCodec::new(&table)?,
            constraints: checked
                .map(|(at, _)| IndexCodec::new(&table, at, &view))
                .collect::<Result<_, _>>()?,
            publications: sending.cloned().collect(),
            is_detached: old.partition_of().is_some() && table.partition_of().is_none(),
            is_referenced: !catalog.referring_to_rows(&table).is_empty(),
            baseline: None,
            stale: Vec::new(),
            operations: BTreeSet::new(),
            has_displaced: false,
            table,
        })
    }

    fn is_published(&self, operation: Operation) -> bool {
        self.publications.iter().all(|publication| publication.operations[operation as usize])
    }

    /// That of a single partition is not sent via its root.
    fn sends_truncations(&self) -> bool {
        let is_via_root = self.table.partition_of().is_some() && self.publications.iter().any(|p| p.via_root);
        self.is_published(Operation::Truncate) && !is_via_root
    }

    fn can_resend(&self) -> bool {
        self.is_published(Operation::Delete) && self.is_published(Operation::Insert)
    }

    fn has_no_key(&self) -> bool {
        self.table.has_row_id() && self.table.identity_index().is_none()
    }

    /// PostgreSQL finds a row without a key by comparing all its columns, and stops at one like `json`.
    fn lacks_equality(&self, ctx: &DdlContext<'_>) -> bool {
        let types = self.table.columns.iter().map(|column| column.ty);
        self.has_no_key() && !with_parts(&ctx.names(), types).iter().all(|ty| ty.is_ordered())
    }

    /// Whether a truncation of this table alone reaches all subscribers, and none refuses it.
    fn can_truncate(&self) -> bool {
        self.is_published(Operation::Truncate) && self.table.partition_of().is_none() && !self.is_referenced
    }

    fn truncate(&mut self, ctx: &mut DdlContext<'_>) -> Result<(), Error> {
        (self.baseline, self.operations) = (None, [Operation::Truncate].into());
        self.journal.append(ctx.txn, &self.table, &Entry::Truncate(vec![self.table.oid], 0))
    }

    /// The first pass for a table that exists.
    async fn delete_present(
        &mut self,
        ctx: &mut DdlContext<'_>,
        present: &Table,
        stale: Vec<LastState>,
    ) -> Result<(), Error> {
        // Without a key, a needless deletion could hit an equal row that is to stay.
        if stale
            .iter()
            .all(|last| self.can_resend() && !self.has_no_key() && is_same_layout(&last.table, present))
        {
            self.stale = stale;
        } else if self.can_resend() {
            self.delete_states(ctx, &stale, true).await?;
            if !self.operations.contains(&Operation::Truncate) {
                let (names, reader) = (ctx.names(), Reader::new(ctx, present).await?);
                self.delete_all(ctx, present, &names, reader).await?;
            }
            return Ok(());
        } else {
            let name = &present.name;
            warn(ctx, format!("subscribers may have rows that \"{name}\" lost by a truncation or a rewrite"));
        }
        self.delete_from(ctx, present.clone(), None).await
    }

    /// The first pass, given that subscribers have the rows of `baseline`.
    async fn delete_from(
        &mut self,
        ctx: &mut DdlContext<'_>,
        baseline: Table,
        at: Option<Timestamp>,
    ) -> Result<(), Error> {
        self.baseline = Some((RowCodec::new(&baseline)?, at));
        self.pass(ctx, Operation::Delete).await
    }

    /// Merges the baseline with the restored rows, and sends the changes of one kind.
    async fn pass(&mut self, ctx: &mut DdlContext<'_>, pass: Operation) -> Result<(), Error> {
        let truncates = self.lacks_equality(ctx) && self.can_truncate();
        let mut scans = [Scan::default(), Scan::open(ctx, &self.table, None).await?];
        if let Some((codec, at)) = &self.baseline {
            scans[0] = Scan::open(ctx, codec.table(), *at).await?;
        }
        let mut stale = Vec::new();
        for last in &self.stale {
            stale.push(Scan::open(ctx, &last.table, Some(last.at)).await?);
        }
        loop {
            for scan in scans.iter_mut().chain(&mut stale) {
                scan.refill(ctx, &self.codec).await?;
            }
            let keys = scans.iter().chain(&stale).filter_map(|scan| Some(&scan.rows.front()?.key));
            let Some(key) = keys.min().cloned() else { return Ok(()) };
            let [old, new] = scans.each_mut().map(|scan| scan.rows.pop_front_if(|row| row.key == key));
            let mut others =
                Vec::from_iter(stale.iter_mut().map(|scan| scan.rows.pop_front_if(|row| row.key == key)));
            others.retain(|other| other.as_ref().map(Row::bytes) != old.as_ref().map(Row::bytes));
            if others.is_empty() && old.as_ref().map(Row::bytes) == new.as_ref().map(Row::bytes) {
                continue;
            } else if truncates && old.is_some() {
                return self.truncate(ctx);
            }
            if others.is_empty()
                && let (Some(old), Some(new)) = (&old, &new)
            {
                // Half of a deletion and an insertion would stop a subscriber, or lose its row.
                let may_be_displaced = (pass == Operation::Delete || self.has_displaced) && self.can_resend();
                if !(may_be_displaced && self.is_displaced(ctx, &mut scans, old, new).await?) {
                    self.operations.insert(Operation::Update);
                    if pass == Operation::Update {
                        self.journal.update(ctx.txn, &self.codec, (&old.key, &old.values), new.bytes())?;
                    }
                    continue;
                }
                self.has_displaced = true;
            }
            let oid = self.table.oid;
            others.push(old);
            let deletions =
                others.iter().flatten().map(|row| (Operation::Delete, Entry::Delete(oid, row.bytes())));
            let insertion = new.as_ref().map(|row| (Operation::Insert, Entry::Insert(oid, row.bytes())));
            for (operation, entry) in deletions.chain(insertion) {
                self.operations.insert(operation);
                if operation == pass {
                    self.journal.append(ctx.txn, &self.table, &entry)?;
                }
            }
        }
    }

    /// Whether the update of another row could collide with this one before it is updated itself.
    async fn is_displaced(
        &self,
        ctx: &mut DdlContext<'_>,
        [before, after]: &mut [Scan; 2],
        old: &Row,
        new: &Row,
    ) -> Result<bool, Error> {
        let (Some((baseline, at)), settings) = (&self.baseline, ctx.settings) else { return Ok(false) };
        for index in &self.constraints {
            if index.index().is_exclusion() {
                let read = |row: &Row| {
                    let mut bytes = Vec::new();
                    index.reads().iter().for_each(|at| encode_value(&row.values[*at], &mut bytes));
                    bytes
                };
                if read(old) != read(new) {
                    return Ok(true);
                }
                continue;
            }
            let entry = |row: &Row| -> Result<Option<Key>, Error> {
                let mut entries = index.entries(&self.codec, &row.values, settings)?;
                Ok(entries.find(|(_, _, is_unique)| *is_unique).map(|(key, ..)| key))
            };
            // A table may have lost the index before it was dropped, and then got rows that have no entry.
            let had = entry(old).or_else(|error| if at.is_some() { Ok(None) } else { Err(error) })?;
            if had != entry(new)?
                && let Some(had) = had
                && let Some(taker) = after.get(ctx, &had).await?
                && before.get(ctx, &baseline.key_of_entry(&taker)).await?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The first pass for a table that was dropped. `is_known`: subscribers have no rows but those of `all`.
    async fn delete_dropped(
        &mut self,
        ctx: &mut DdlContext<'_>,
        all: Vec<LastState>,
        is_known: bool,
    ) -> Result<(), Error> {
        if let Some(last) = all.first()
            && all.iter().all(|other| other.table.oid == last.table.oid)
            && (self.is_detached || !self.can_resend())
            && is_same_layout(&last.table, &self.table)
        {
            return self.delete_from(ctx, last.table.clone(), Some(last.at)).await;
        }
        self.delete_states(ctx, &all, is_known).await
    }

    /// Deletes all rows of these states, or else truncates.
    async fn delete_states(
        &mut self,
        ctx: &mut DdlContext<'_>,
        all: &[LastState],
        is_known: bool,
    ) -> Result<(), Error> {
        // A subscriber scans a table without a key once for each deletion.
        if self.has_no_key() && self.can_truncate() {
            return self.truncate(ctx);
        }
        let mut is_empty = is_known;
        for last in all {
            let reader = Reader::at(ctx, &last.table, last.at)?;
            is_empty &= self.delete_all(ctx, &last.table, &last.names, reader).await?;
        }
        if !is_empty && self.can_truncate() {
            self.truncate(ctx)?;
        } else if !is_empty {
            let name = &self.table.name;
            warn(
                ctx,
                format!("slots cannot delete the last rows of table \"{name}\": empty it at subscribers"),
            );
        }
        Ok(())
    }

    /// Deletes the rows of `last`, whose columns count by their names, as at a subscriber. False:
    /// the present columns cannot identify them all.
    async fn delete_all(
        &mut self,
        ctx: &mut DdlContext<'_>,
        last: &Table,
        names: &Names,
        mut reader: Reader,
    ) -> Result<bool, Error> {
        let table = self.table.clone();
        let [written, read] = [names, &ctx.names()].map(|n| fixed_settings(&SessionView::detached(n)));
        let mut needed = table.key_positions(&table.primary);
        match table.identity_index() {
            Some(index) => needed.extend(table.key_positions(index)),
            None => needed.extend(table.visible_positions().filter(|at| !table.columns[*at].is_generated())),
        }
        let places = Vec::from_iter(table.columns.iter().map(|column| last.position_of(&column.name)));
        let value = |row: &[Datum], at: usize| {
            let (value, from) = (&row[places[at]?], last.columns[places[at]?].ty);
            match table.columns[at].ty {
                to if to == from && !to.is_user_defined() || value.is_null() => Some(value.clone()),
                to => text::parse_text(&to, &text::try_to_text(value, &from, &written).ok()?, &read).ok(),
            }
        };
        while let Some(rows) = reader.next(ctx).await? {
            for row in rows {
                let or_null = |at| value(&row, at).or((!needed.contains(&at)).then_some(Datum::Null));
                let values = (0..places.len()).map(or_null).collect::<Option<Vec<_>>>();
                let Some(Ok(row)) = values.map(|values| Row::new(&self.codec, values)) else {
                    return Ok(false);
                };
                self.operations.insert(Operation::Delete);
                self.journal.append(ctx.txn, &self.table, &Entry::Delete(table.oid, row.bytes()))?;
            }
        }
        Ok(true)
    }

    fn warn_of_unsent(&self, ctx: &mut DdlContext<'_>) {
        let table = &self.table.name;
        for publication in &self.publications {
            for unsent in
                self.operations.iter().filter(|operation| !publication.operations[**operation as usize])
            {
                let (name, word) = (&publication.name, OPERATIONS[*unsent as usize]);
                warn(
                    ctx,
                    format!("publication \"{name}\" does not send the {word}s that restore \"{table}\""),
                );
            }
        }
        let names_old_rows =
            [Operation::Update, Operation::Delete].iter().any(|o| self.operations.contains(o));
        if names_old_rows && !self.publications.is_empty() && self.lacks_equality(ctx) {
            warn(ctx, format!("PostgreSQL's subscribers need a key to find the changed rows of \"{table}\""));
        }
        if self.is_detached && !self.operations.is_empty() {
            warn(ctx, format!("slots do not send the changes of table \"{table}\" as those of its parent"));
        }
    }
}
