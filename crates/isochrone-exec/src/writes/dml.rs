//! UPDATE and DELETE, and what all changing statements share.
//!
//! Rows are locked and computed first and written afterwards (OP3): a batch at a time where the input cannot meet what is written,
//! else in rounds whose writes are hidden from the input.
//! A row that changed between being found and being locked is judged again by what it is now
//! ([`crate::writes::targets`]).

use std::borrow::{Borrow, Cow};

use isochrone_base::row::ColumnSet;
use isochrone_base::{Key, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::{check_forms, check_room};
use isochrone_catalog::{permissions, stamp};
use isochrone_gateway::database::Database;
use isochrone_gateway::journal::{Entry, Journal, TableJournal};
use isochrone_kv::{Lock, Savepoint};
use isochrone_plan::batch::{Batch, ROW_BYTES};
use isochrone_plan::hierarchy::PartitionCheck;
use isochrone_plan::node::Exprs;
use isochrone_plan::scalar::eval::{RowRef, eval};
use isochrone_plan::table::TableWriter;
use isochrone_plan::writes::check::CheckKind;
use isochrone_plan::writes::returning::Returning;
use isochrone_plan::{DeletePlan, PlanKind, UpdatePlan};
use isochrone_sched::Wait;
use isochrone_types::spill::RowStore;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState, text};
use rustc_hash::FxHashSet;

use crate::Exec;
use crate::constraints::{cascade, claims};
use crate::operators::ops::Op;
use crate::operators::{prefetch, stored};
use crate::writes::{insert, merge, moves, row_by_row, targets};

/// Bytes of rows that wait to be written at which a round ends.
pub(crate) const ROUND_BYTES: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };

/// Lets a statement that could meet its own writes make them before its input ends (OP3).
#[derive(Default)]
pub(crate) struct Rounds {
    /// Charged for the rows of this round.
    bytes: usize,
    /// Before the first write.
    mark: Option<Savepoint>,
}

impl Rounds {
    pub fn charge(&mut self, bytes: usize, x: &mut Exec<'_>) -> Result<(), Error> {
        self.bytes += bytes;
        x.state.charge(bytes)
    }

    /// True: the rows are to be written now, and [`Rounds::hide`] follows. Never where `changes` hides writes.
    pub fn is_over(&mut self, x: &mut Exec<'_>) -> bool {
        let over = self.bytes >= ROUND_BYTES && x.state.changes.is_none();
        if over {
            self.mark.get_or_insert_with(|| x.txn.mark());
        }
        over
    }

    /// Before the rows of a round are written.
    pub fn show(&self, x: &mut Exec<'_>) {
        self.mark.iter().for_each(|_| x.txn.show());
    }

    /// Before the next round is read.
    pub fn hide(&mut self, x: &mut Exec<'_>) {
        x.state.release(std::mem::take(&mut self.bytes));
        self.mark.iter().for_each(|mark| x.txn.hide(*mark));
    }
}

/// A row before and after a change.
pub(crate) type Versions<'a> = [Option<&'a [Datum]>; 2];

/// What RETURNING is evaluated over.
pub(crate) fn with_versions<'r>(
    returning: &Returning,
    row: &'r [Datum],
    versions: Versions,
) -> Cow<'r, [Datum]> {
    let Some(width) = returning.version_width else { return row.into() };
    let mut whole = row.to_vec();
    for version in versions {
        let end = whole.len() + width;
        whole.extend_from_slice(version.unwrap_or_default());
        whole.resize(end, Datum::Null);
        whole.push(version.map(|_| true).into());
    }
    whole.into()
}

/// The rows of RETURNING, if there are any.
#[derive(Default)]
pub(crate) struct Returned(pub Option<Box<RowStore>>);

impl Returned {
    /// Evaluates RETURNING for a row, which had and has these versions.
    pub(crate) async fn add(
        &mut self,
        returning: Option<&Returning>,
        row: &[Datum],
        versions: Versions<'_>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let Some(returning) = returning else { return Ok(()) };
        let values = x.exprs(&returning.exprs, &with_versions(returning, row, versions)).await?;
        self.push(values, x)
    }

    pub(crate) fn push(&mut self, row: Vec<Datum>, x: &mut Exec<'_>) -> Result<(), Error> {
        let rows = self.0.get_or_insert_with(|| Box::new(x.row_store()));
        rows.push(row).map(|()| x.note_spilled(rows.take_spilled()))
    }

    /// Some rows from `at` on, which is advanced. Earlier ones are forgotten.
    pub(crate) fn next(&mut self, at: &mut usize) -> Result<Option<Batch>, Error> {
        let Some(rows) = &mut self.0 else { return Ok(None) };
        stored::read(rows, at, 0..rows.width()).inspect(|_| rows.release_before(*at))
    }
}

/// Runs a changing statement: rows changed, and what RETURNING gives.
pub(crate) async fn run(kind: &PlanKind, x: &mut Exec<'_>) -> Result<(u64, Returned), Error> {
    x.state.target_columns = ColumnSet::ALL;
    if let Some(root @ TableWriter { members: Some(members), .. }) = kind.writer() {
        return crate::writes::hierarchy::run(kind, root, members, x).await;
    }
    match kind {
        PlanKind::Insert(i) => insert::run(i, x).await,
        PlanKind::Merge(m) => Box::pin(merge::run(m, x)).await,
        _ if x.plan.calls => Box::pin(row_by_row::run(kind, x)).await,
        PlanKind::Update(u) => update(u, x).await,
        PlanKind::Delete(d) => delete(d, x).await,
        PlanKind::Query { .. } => Err(Error::internal("a query changes nothing")),
    }
}

/// `Failing row contains (..)`.
fn failing_row(row: &[Datum], table: &TableDescriptor, x: &Exec<'_>) -> String {
    let values: Vec<String> = row
        .iter()
        .zip(&table.columns)
        .filter(|(_, c)| !c.hidden)
        .map(|(d, c)| {
            if d.is_null() {
                return if c.is_virtual() { "virtual" } else { "null" }.to_owned();
            }
            let s = text::to_text(d, &c.ty, x.eval.settings);
            if s.chars().count() > 64 { s.chars().take(64).chain("...".chars()).collect() } else { s }
        })
        .collect();
    x.eval.settings.catalog.row_detail(&[table.oid], format!("Failing row contains ({}).", values.join(", ")))
}

/// Computes the generated columns; then NOT NULL, and the checks that need no session.
pub(crate) fn check_row(
    writer: &TableWriter,
    checks: &[impl Borrow<(CheckKind, Exprs)>],
    row: &mut [Datum],
    x: &Exec<'_>,
) -> Result<(), Error> {
    let table = &writer.table;

    // A trigger may have assigned to them.
    writer.virtuals.iter().for_each(|(at, _)| row[*at] = Datum::Null);
    for (at, formula) in &writer.generated {
        row[*at] = formula.eval(row, x.eval, x.sequences)?;
    }
    if let Some(at) = writer.stamp {
        row[at] = stamp::of(&*x.txn);
    }
    check_forms(row, &**x.store)?;
    for p in &writer.not_null {
        let is_null = match writer.virtuals.iter().find(|(at, _)| at == p) {
            Some((_, formula)) => formula.eval(row, x.eval, x.sequences)?.is_null(),
            None => row[*p].is_null(),
        };
        if is_null {
            let column = &table.columns[*p].name;
            return Err(Error::new(
                SqlState::NOT_NULL_VIOLATION,
                format!(
                    "null value in column \"{column}\" of relation \"{}\" violates not-null constraint",
                    table.name
                ),
            )
            .with_detail(failing_row(row, table, x))
            .with_table(table.schema.clone(), table.name.clone())
            .with_column(column.clone()));
        }
    }
    for (kind, check) in checks.iter().map(Borrow::<(_, Exprs)>::borrow).filter(|c| c.1.items.is_empty()) {
        if eval(&check.exprs[0], RowRef::Slice(row), &x.cx())?.as_bool() == Some(false) {
            return Err(check_violation(kind, row, table, x));
        }
    }
    if let Some(bound) = &writer.bound
        && !bound.admits(row, x.eval.settings)?
    {
        return Err(PartitionCheck::violation(table).with_detail(failing_row(row, table, x)));
    }
    Ok(())
}

pub(crate) fn check_violation(
    kind: &CheckKind,
    row: &[Datum],
    table: &TableDescriptor,
    x: &Exec<'_>,
) -> Error {
    match kind {
        CheckKind::Policy => permissions::denied(format!(
            "new row violates row-level security policy for table \"{}\"",
            table.name
        )),
        CheckKind::View(view) => {
            let message = format!("new row violates check option for view \"{view}\"");
            Error::new(SqlState::WITH_CHECK_OPTION_VIOLATION, message).with_detail(failing_row(row, table, x))
        }
        CheckKind::Constraint(name) => Error::new(
            SqlState::CHECK_VIOLATION,
            format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name),
        )
        .with_detail(failing_row(row, table, x))
        .with_table(table.schema.clone(), table.name.clone())
        .with_constraint(name.clone()),
    }
}

impl<'a> Exec<'a> {
    /// The journal that gets this table's changes.
    pub(crate) fn journal(&self, writer: &TableWriter) -> Option<TableJournal<'a>> {
        let names = self.catalog.names()?;
        Journal::of_table(Database::of(names), &names.snapshot, &writer.table)
    }

    /// Is an old row needed for more than its index entries? If it was left out and journals have begun since,
    /// no slot will read this transaction (JN3).
    pub(crate) fn needs_old_row(&self, writer: &TableWriter) -> bool {
        writer.is_linked() || self.journal(writer).is_some()
    }
}

/// Writes a changed row over the old one.
pub(crate) async fn replace_row(
    writer: &TableWriter,
    indexes: &[usize],
    moves: bool,
    old_key: &[u8],
    old: &[Datum],
    new: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    check_room(&**x.store)?;
    cascade::note_losses(&writer.children, old_key, old, Some(new), x).await?;
    if !writer.spread_keys.is_empty() && (moves || !indexes.is_empty()) {
        let may_change = |n: usize| if n == 0 { moves } else { indexes.contains(&n) };
        Box::pin(crate::constraints::regions::reserve(writer, (Some(old), new), &may_change, x)).await?;
    }
    let new_key = if moves { Some(writer.rows.key(new)?).filter(|key| key != old_key) } else { None };
    cascade::note_child(writer, Some((old_key, old)), (new_key.as_deref().unwrap_or(old_key), new), x)?;
    if let Some(key) = &new_key {
        Box::pin(move_row(writer, old_key, key, new, x)).await?;
    }
    let (value, stays) = (writer.rows.stamped_value(new, &stamp::of(&*x.txn))?, new_key.is_none());
    let key = new_key.unwrap_or_else(|| old_key.to_vec());
    if let Some(journal) = x.journal(writer).filter(|_| !old.is_empty()) {
        journal.update(&mut *x.txn, &writer.rows, (old_key, old), [&key, &value])?;
    }
    x.txn.put(key, Some(value)).map_err(kv_error)?;
    x.activity.tally().of(writer.table.oid, isochrone_sched::tally::TABLE).updated += 1;
    for n in indexes {
        crate::writes::entries::replace(writer, &writer.indexes[n - 1], Some(old), Some(new), x).await?;
    }
    if !writer.exclusions.is_empty() && !indexes.is_empty() {
        Box::pin(crate::constraints::exclusion::check_written(writer, stays.then_some(old), new, x)).await?;
    }
    Ok(())
}

/// Frees a row's primary key (UK2), and claims its new one.
async fn move_row(
    writer: &TableWriter,
    from: &[u8],
    to: &[u8],
    new: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    x.txn.put(from.to_vec(), None).map_err(kv_error)?;
    let _wait = x.activity.waits_for(Wait::Row);
    x.txn.lock_soon(from, Lock::Delete).await.map_err(kv_error)?;
    claims::take_key(writer, to, new, x).await?;
    let names = x.catalog.names();
    if names.is_some_and(|names| !Database::of(names).may_name(&names.snapshot, &writer.table, [from, to])) {
        return moves::note_departure(&mut *x.txn, &**x.store, from);
    }
    moves::note_move(&mut *x.txn, &**x.store, from, to)
}

/// Removes a row and its index entries.
pub(crate) async fn remove_row(
    writer: &TableWriter,
    key: Key,
    old: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    cascade::note_losses(&writer.children, &key, old, None, x).await?;
    erase_row(writer, key, old, x).await
}

/// The same, once the foreign keys that refer to it have been told.
pub(crate) async fn erase_row(
    writer: &TableWriter,
    key: Key,
    old: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    x.activity.tally().of(writer.table.oid, isochrone_sched::tally::TABLE).deleted += 1;
    for codec in &writer.indexes {
        crate::writes::entries::replace(writer, codec, Some(old), None, x).await?;
    }
    if let Some(journal) = x.journal(writer).filter(|_| !old.is_empty()) {
        journal.append(
            &mut *x.txn,
            &writer.table,
            &Entry::Delete(writer.table.oid, [&key, &writer.rows.unchecked_value(old)]),
        )?;
    }
    x.txn.put(key, None).map_err(kv_error)
}

/// A row that is written when its round was read: as it is stored, which is a fraction of what its values take.
struct Later {
    key: Key,
    /// For its keys, index entries and foreign keys; empty if those stay.
    old: Vec<Datum>,
    /// Its key, if that changes, and the rest of it.
    new: (Option<Key>, Value),
}

impl Later {
    fn new(p: &UpdatePlan, key: Key, old: Vec<Datum>, new: &[Datum], x: &Exec<'_>) -> Result<Later, Error> {
        let codec = &p.writer.rows;
        let new_key = if p.moves { Some(codec.key(new)?).filter(|k| *k != key) } else { None };
        let old =
            if p.indexes.is_empty() && !p.moves && !x.needs_old_row(&p.writer) { Vec::new() } else { old };
        Ok(Later { key, old, new: (new_key, codec.value(new)?) })
    }

    fn bytes(&self) -> usize {
        let (new_key, new) = &self.new;
        let keys = self.key.len() + new_key.as_ref().map_or(0, Key::len);
        size_of::<Later>() + keys + new.len() + self.old.iter().map(Datum::memory_bytes).sum::<usize>()
    }
}

/// A row's key, what it is, and what it becomes.
type Replacement = (Key, Vec<Datum>, Vec<Datum>);

async fn replace_all(p: &UpdatePlan, rows: Vec<Replacement>, x: &mut Exec<'_>) -> Result<(), Error> {
    if rows.len() >= claims::AHEAD_ROWS_MIN
        && (p.moves || p.indexes.iter().any(|n| p.writer.indexes[n - 1].index().unique))
    {
        let changes = Vec::from_iter(rows.iter().map(|(_, old, new)| (Some(&old[..]), &new[..])));
        Box::pin(claims::free_ahead(&p.writer, &changes, x)).await?;
        Box::pin(claims::claim_ahead(&p.writer, &changes, x)).await?;
    }
    for (key, old, new) in rows {
        x.pause(1).await?;
        replace_row(&p.writer, &p.indexes, p.moves, &key, &old, &new, x).await?;
    }
    Ok(())
}

async fn write_all(p: &UpdatePlan, rows: Vec<Later>, x: &mut Exec<'_>) -> Result<(), Error> {
    let (mut some, mut bytes) = (Vec::new(), 0);
    for row in rows {
        bytes += row.bytes();
        let Later { key, old, new: (new_key, new) } = row;
        let new = p.writer.rows.decode(new_key.as_ref().unwrap_or(&key), &new)?;
        some.push((key, old, new));
        if some.len() == claims::ANNOUNCED_KEYS_MAX || bytes >= claims::AHEAD_BYTES {
            replace_all(p, std::mem::take(&mut some), x).await?;
            bytes = 0;
        }
    }
    replace_all(p, some, x).await?;
    cascade::check_early(x).await
}

async fn update(p: &UpdatePlan, x: &mut Exec<'_>) -> Result<(u64, Returned), Error> {
    let mut returned = Returned::default();
    let mut changed = 0;
    let mut seen: FxHashSet<Key> = FxHashSet::default();
    let mut later: Vec<Later> = Vec::new();
    targets::omit_unused(&p.writer, &p.input, x);
    let is_locked = targets::update_locks_while_reading(p, x);
    x.state.scan_locks = is_locked;
    let mut op = Op::new(&p.input);
    let mut rounds = Rounds::default();
    while let Some(b) = op.next(&p.input, x).await? {
        let lock = targets::update_lock(p, b.len(), x);
        let keys = targets::keys(&p.writer, &p.slots, &b, lock.filter(|_| !is_locked), x).await?;
        // Written only when the batch was read: see OP3.
        let mut now = Vec::new();
        for (r, key) in keys.into_iter().enumerate() {
            x.pause(1).await?;
            prefetch::for_items(&p.values.items, (&b, r), x).await;
            let mut input = b.row(r);
            if !x.first_change(&key)? {
                continue;
            }
            if !p.distinct_rows {
                if !seen.insert(key.clone()) {
                    continue;
                }
                x.state.charge(key.len() + ROW_BYTES)?;
            }
            let (old, moved_to, new) = if is_locked {
                (targets::row_of(&p.slots, &input), None, targets::new_row(p, &input, x).await?)
            } else {
                match targets::lock_for_update(p, (&key, lock), &mut input, x).await? {
                    Some((locked, new)) => (locked.row, locked.moved_to, new),
                    None => continue,
                }
            };
            if p.returning.is_some() {
                for (at, s) in p.slots.iter().enumerate() {
                    input[*s] = new[at].clone();
                }
                returned.add(p.returning.as_ref(), &input, [Some(&old), Some(&new)], x).await?;
            }
            changed += 1;
            // The scan may yet come to where a row has moved.
            if p.streaming && moved_to.is_none() {
                now.push((key, old, new));
            } else {
                let change = Later::new(p, moved_to.unwrap_or(key), old, &new, x)?;
                rounds.charge(change.bytes(), x)?;
                later.push(change);
            }
        }
        replace_all(p, now, x).await?;
        if p.streaming {
            cascade::check_early(x).await?;
        } else if rounds.is_over(x) {
            rounds.show(x);
            Box::pin(write_all(p, std::mem::take(&mut later), x)).await?;
            rounds.hide(x);
        }
    }
    drop(op);
    rounds.show(x);
    write_all(p, later, x).await?;
    x.state.release(rounds.bytes);
    cascade::finish(&p.writer, x).await?;
    Ok((changed, returned))
}

async fn remove_all(p: &DeletePlan, rows: Vec<(Key, Vec<Datum>)>, x: &mut Exec<'_>) -> Result<(), Error> {
    for (key, old) in rows {
        x.pause(1).await?;
        remove_row(&p.writer, key, &old, x).await?;
    }
    Ok(())
}

async fn delete(p: &DeletePlan, x: &mut Exec<'_>) -> Result<(u64, Returned), Error> {
    let mut returned = Returned::default();
    let mut changed = 0;
    let mut seen: FxHashSet<Key> = FxHashSet::default();
    // Rows that go when its round was read, with what their index entries are made of.
    let mut later: Vec<(Key, Vec<Datum>)> = Vec::new();
    let bytes =
        |key: &Key, old: &[Datum]| key.len() + ROW_BYTES + old.iter().map(Datum::memory_bytes).sum::<usize>();
    targets::omit_unused(&p.writer, &p.input, x);
    let is_locked = p.locked && targets::locks_while_reading(&p.input, x);
    x.state.scan_locks = is_locked;
    let mut op = Op::new(&p.input);
    let mut rounds = Rounds::default();
    while let Some(b) = op.next(&p.input, x).await? {
        let keys = targets::keys(&p.writer, &p.slots, &b, (!is_locked).then_some(Lock::Delete), x).await?;
        let mut now = Vec::new();
        for (r, key) in keys.into_iter().enumerate() {
            x.pause(1).await?;
            let mut input = b.row(r);
            if !x.first_change(&key)? {
                continue;
            }
            if !p.distinct_rows {
                if !seen.insert(key.clone()) {
                    continue;
                }
                x.state.charge(key.len() + ROW_BYTES)?;
            }
            let (old, moved_to) = if is_locked {
                (targets::row_of(&p.slots, &input), None)
            } else {
                match targets::lock_and_recheck(
                    &p.writer,
                    &p.slots,
                    &p.recheck,
                    (&key, Lock::Delete),
                    &mut input,
                    x,
                )
                .await?
                {
                    Some(locked) => (locked.row, locked.moved_to),
                    None => continue,
                }
            };
            returned.add(p.returning.as_ref(), &input, [Some(&old), None], x).await?;
            changed += 1;
            // The scan may yet come to where a row has moved.
            if p.streaming && moved_to.is_none() {
                now.push((key, old));
            } else {
                let key = moved_to.unwrap_or(key);
                let old =
                    if p.writer.indexes.is_empty() && !x.needs_old_row(&p.writer) { Vec::new() } else { old };
                rounds.charge(bytes(&key, &old), x)?;
                later.push((key, old));
            }
        }
        for (key, old) in now {
            remove_row(&p.writer, key, &old, x).await?;
        }
        if !p.streaming && rounds.is_over(x) {
            rounds.show(x);
            Box::pin(remove_all(p, std::mem::take(&mut later), x)).await?;
            rounds.hide(x);
        }
    }
    drop(op);
    rounds.show(x);
    remove_all(p, later, x).await?;
    x.state.release(rounds.bytes);
    cascade::finish(&p.writer, x).await?;
    Ok((changed, returned))
}
