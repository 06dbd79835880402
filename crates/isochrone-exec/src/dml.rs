//! INSERT, UPDATE and DELETE.
//!
//! Rows are locked and computed first and written afterwards (OP3): a batch at a time where the input cannot meet what is written,
//! else in rounds whose writes are hidden from the input.
//! A row that changed between being found and being locked is judged again by what it is now
//! (READ COMMITTED; above it the transaction itself refuses).
//!
//! Subqueries see the tables as they were before the statement: where they read what an INSERT writes, its rows are hidden
//! from them.
//!
//! Uniqueness is checked by reading the key: the read is validated at commit. Rows of tables with a hidden row id
//! need no check: their ids never repeat.

use std::collections::VecDeque;

use isochrone_base::{Key, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::permissions;
use isochrone_catalog::routines::Event;
use isochrone_catalog::rows::{check_forms, check_room};
use isochrone_kv::{Lock, Savepoint};
use isochrone_plan::batch::{BATCH_ROWS, Batch, ROW_BYTES};
use isochrone_plan::bind::policies::POLICY_CHECK;
use isochrone_plan::bind::view_target::CHECK_OPTION;
use isochrone_plan::eval::{RowRef, eval};
use isochrone_plan::node::Exprs;
use isochrone_plan::table::TableWriter;
use isochrone_plan::{ConflictAction, DeletePlan, InsertColumn, InsertPlan, PlanKind, UpdatePlan};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState, text};
use rustc_hash::FxHashSet;

use crate::ops::Op;
use crate::triggers::Change;
use crate::{Exec, cascade, conflict, row_by_row};

/// Bytes of rows that wait to be written at which a round ends.
pub(crate) const ROUND_BYTES: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };

/// Lets a statement that could meet its own writes make them before its input ends (OP3).
#[derive(Default)]
struct Rounds {
    /// Charged for the rows of this round.
    bytes: usize,
    /// Before the first write.
    mark: Option<Savepoint>,
}

impl Rounds {
    fn charge(&mut self, bytes: usize, x: &mut Exec<'_>) -> Result<(), Error> {
        self.bytes += bytes;
        x.state.charge(bytes)
    }

    /// True: the rows are to be written now, and [`Rounds::hide`] follows. Never where `changes` hides writes.
    fn is_over(&mut self, x: &mut Exec<'_>) -> bool {
        let over = self.bytes >= ROUND_BYTES && x.state.changes.is_none();
        if over {
            self.mark.get_or_insert_with(|| x.txn.savepoint());
        }
        over
    }

    /// Before the rows of a round are written.
    fn show(&self, x: &mut Exec<'_>) {
        self.mark.iter().for_each(|_| x.txn.show());
    }

    /// Before the next round is read.
    fn hide(&mut self, x: &mut Exec<'_>) {
        x.state.release(std::mem::take(&mut self.bytes));
        self.mark.iter().for_each(|mark| x.txn.hide(*mark));
    }
}

/// Rows of RETURNING, in batches.
pub(crate) struct Returned {
    batches: VecDeque<Batch>,
    batch: Option<Batch>,
}

impl Returned {
    pub(crate) fn new(returning: Option<&Exprs>) -> Returned {
        Returned { batches: VecDeque::new(), batch: returning.map(|r| Batch::empty(r.exprs.len())) }
    }

    pub(crate) async fn add(
        &mut self,
        returning: Option<&Exprs>,
        row: &[Datum],
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let (Some(r), Some(batch)) = (returning, &mut self.batch) else { return Ok(()) };
        let values = x.exprs(r, row).await?;
        x.state.charge(values.iter().map(Datum::memory_bytes).sum())?;
        batch.push_row(values);
        if batch.len() == BATCH_ROWS {
            let width = batch.width();
            self.batches.push_back(std::mem::replace(batch, Batch::empty(width)));
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> VecDeque<Batch> {
        self.batches.extend(self.batch.filter(|b| !b.is_empty()));
        self.batches
    }
}

/// Runs a changing statement: rows changed, and what RETURNING gives.
pub(crate) async fn run(kind: &PlanKind, x: &mut Exec<'_>) -> Result<(u64, VecDeque<Batch>), Error> {
    match kind {
        PlanKind::Insert(i) => insert(i, x).await,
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
                return "null".to_owned();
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
    checks: &[(String, Exprs)],
    row: &mut [Datum],
    x: &Exec<'_>,
) -> Result<(), Error> {
    let table = &writer.table;

    for (at, formula) in &writer.generated {
        row[*at] = formula.eval(row, x.eval, x.sequences)?;
    }
    check_forms(row, &**x.store)?;
    for p in &writer.not_null {
        if row[*p].is_null() {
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
    for (name, check) in checks.iter().filter(|c| c.1.items.is_empty()) {
        if eval(&check.exprs[0], RowRef::Slice(row), &x.cx())?.as_bool() == Some(false) {
            return Err(check_violation(name, row, table, x));
        }
    }
    Ok(())
}

pub(crate) fn check_violation(name: &str, row: &[Datum], table: &TableDescriptor, x: &Exec<'_>) -> Error {
    if name == POLICY_CHECK {
        return permissions::denied(format!(
            "new row violates row-level security policy for table \"{}\"",
            table.name
        ));
    }
    if let Some(view) = name.strip_prefix(CHECK_OPTION) {
        let message = format!("new row violates check option for view \"{view}\"");
        return Error::new(SqlState::WITH_CHECK_OPTION_VIOLATION, message)
            .with_detail(failing_row(row, table, x));
    }
    Error::new(
        SqlState::CHECK_VIOLATION,
        format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name),
    )
    .with_detail(failing_row(row, table, x))
    .with_table(table.schema.clone(), table.name.clone())
    .with_constraint(name)
}

/// Writes a new row and its index entries. The primary key was checked by the caller.
async fn put_row(writer: &TableWriter, key: Key, row: &[Datum], x: &mut Exec<'_>) -> Result<(), Error> {
    check_room(&**x.store)?;
    cascade::note_child(writer, None, row, x)?;
    for codec in &writer.indexes {
        crate::entries::replace(writer, codec, None, Some(row), x).await?;
    }
    x.txn.put(key, Some(writer.rows.value(row)?)).map_err(kv_error)
}

/// Inserts a row; the error says what it conflicts with.
pub(crate) async fn insert_row(writer: &TableWriter, row: &[Datum], x: &mut Exec<'_>) -> Result<(), Error> {
    let key = writer.rows.key(row)?;
    if !writer.table.has_row_id() && x.txn.get(&key, Lock::None).await.map_err(kv_error)?.is_some() {
        return Err(writer.rows.violation(row, x.eval.settings, false));
    }
    put_row(writer, key, row, x).await
}

async fn insert(p: &InsertPlan, x: &mut Exec<'_>) -> Result<(u64, VecDeque<Batch>), Error> {
    let mut returned = Returned::new(p.returning.as_ref());
    let mut changed = 0;
    let change = Change { writer: &p.writer, event: Event::Insert, set: &[] };
    let before = (p.subqueries_read_table && !x.plan.calls).then(|| x.txn.savepoint());
    // Rows whose RETURNING waits for the last one.
    let mut later: Vec<Vec<Datum>> = Vec::new();
    let mut touched: FxHashSet<Key> = FxHashSet::default();
    let mut stored: VecDeque<Batch> = VecDeque::new();
    let mut op = Op::new(&p.source);
    let (mut rounds, mut more) = (Rounds::default(), p.source_reads_table);
    loop {
        cascade::check_early(x).await?;
        if more && stored.is_empty() {
            rounds.hide(x);
            while more && !rounds.is_over(x) {
                let next = op.next(&p.source, x).await?;
                rounds.charge(next.as_ref().map_or(0, Batch::memory_bytes), x)?;
                more = next.is_some();
                stored.extend(next);
            }
            rounds.show(x);
        }
        let next = if p.source_reads_table { stored.pop_front() } else { op.next(&p.source, x).await? };
        let Some(b) = next else { break };
        for r in 0..b.len() {
            x.pause(1).await?;
            let defaults =
                if p.defaults.exprs.is_empty() { Vec::new() } else { x.exprs(&p.defaults, &[]).await? };
            let mut row: Vec<Datum> = p
                .columns
                .iter()
                .map(|c| match c {
                    InsertColumn::Source(s) => b.get(*s, r).clone(),
                    InsertColumn::Default(n) => defaults[*n].clone(),
                })
                .collect();
            if !x.plan.calls {
                check_row(&p.writer, &p.checks, &mut row, x)?;
            } else if Box::pin(change.before(None, Some(&mut row), x)).await? {
                Box::pin(change.check(&p.checks, &mut row, x)).await?;
            } else {
                continue;
            }
            if let Some(c) = &p.conflict
                && let Some(existing) = conflict::find(p, c, &row, x).await?
            {
                match &c.action {
                    ConflictAction::Nothing => {}
                    ConflictAction::Update { set, exprs, filtered } => {
                        let action = (&set[..], exprs, *filtered);
                        let new =
                            conflict::update(p, existing, &row, action, (&mut touched, before), x).await?;
                        if let Some(mut new) = new {
                            // `xmax`: the transaction that locked the row.
                            new.push(Datum::Int8(i64::from((x.txn.id().0 as i32 & i32::MAX).max(1))));
                            changed += 1;
                            if before.is_some() {
                                put_off(&mut later, new, x)?;
                            } else {
                                returned.add(p.returning.as_ref(), &new, x).await?;
                            }
                        }
                    }
                }
                continue;
            }
            if p.conflict.is_some() {
                let key = p.writer.rows.key(&row)?;
                x.state.charge(key.len() + ROW_BYTES)?;
                touched.insert(key);
            }
            if !change.is_of_view() {
                match conflict::first_lock(p) != Lock::None {
                    true => put_row(&p.writer, p.writer.rows.key(&row)?, &row, x).await?,
                    false => insert_row(&p.writer, &row, x).await?,
                }
            }
            if x.plan.calls {
                Box::pin(change.after([None, Some(&row)], x)).await?;
            }
            row.extend(p.returning.is_some().then_some(Datum::Int8(0))); // `xmax`

            changed += 1;
            if before.is_some() {
                put_off(&mut later, row, x)?;
            } else {
                returned.add(p.returning.as_ref(), &row, x).await?;
            }
        }
    }
    if let Some(before) = before.filter(|_| p.returning.is_some()) {
        x.txn.hide(before);
        for row in later {
            x.pause(1).await?;
            returned.add(p.returning.as_ref(), &row, x).await?;
        }
        x.txn.show();
    }
    cascade::finish(&p.writer, x).await?;
    Ok((changed, returned.finish()))
}

fn put_off(later: &mut Vec<Vec<Datum>>, row: Vec<Datum>, x: &mut Exec<'_>) -> Result<(), Error> {
    x.state.charge(row.iter().map(Datum::memory_bytes).sum())?;
    later.push(row);
    Ok(())
}

/// Locks the index entries of a row that changed after the statement's snapshot: they may lie in a range that was
/// read before the change, and count as read now, by whoever holds the row.
pub(crate) async fn refresh_entries(
    writer: &TableWriter,
    indexes: impl Iterator<Item = usize>,
    row: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    for n in indexes {
        for (entry, ..) in writer.indexes[n - 1].entries(&writer.rows, row, x.eval.settings)? {
            x.pause(1).await?;
            x.get_locked(&entry, Lock::Exclusive).await?;
        }
    }
    Ok(())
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
    cascade::note_parent(writer, old_key, old, Some(new), x).await?;
    let mut new_key = None;
    if moves {
        let key = writer.rows.key(new)?;
        if key != old_key {
            if x.txn.get(&key, Lock::None).await.map_err(kv_error)?.is_some() {
                return Err(writer.rows.violation(new, x.eval.settings, false));
            }
            x.txn.put(old_key.to_vec(), None).map_err(kv_error)?;
            new_key = Some(key);
        }
    }
    for n in indexes {
        crate::entries::replace(writer, &writer.indexes[n - 1], Some(old), Some(new), x).await?;
    }
    cascade::note_child(writer, Some((old, new_key.is_some())), new, x)?;
    let value = writer.rows.value(new)?;
    x.txn.put(new_key.unwrap_or_else(|| old_key.to_vec()), Some(value)).map_err(kv_error)
}

/// Removes a row and its index entries.
pub(crate) async fn remove_row(
    writer: &TableWriter,
    key: Key,
    old: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    cascade::note_parent(writer, &key, old, None, x).await?;
    for codec in &writer.indexes {
        crate::entries::replace(writer, codec, Some(old), None, x).await?;
    }
    x.txn.put(key, None).map_err(kv_error)
}

/// The keys of the targets of a batch. With a lock, the transaction hears of them, and can lock them together.
pub(crate) fn target_keys(
    writer: &TableWriter,
    slots: &[usize],
    batch: &Batch,
    lock: Option<Lock>,
    x: &mut Exec<'_>,
) -> Result<Vec<Key>, Error> {
    let mut row = Vec::with_capacity(slots.len());
    let key = |r| {
        row.clear();
        row.extend(slots.iter().map(|s| batch.get(*s, r).clone()));
        writer.rows.key(&row)
    };
    let keys: Vec<Key> = (0..batch.len()).map(key).collect::<Result<_, _>>()?;
    if let Some(lock) = lock.filter(|_| keys.len() > 1) {
        x.txn.announce_locks(keys.clone(), lock);
    }
    Ok(keys)
}

/// Locks the row of a target in an input row, and brings the input row up to date; `None`: it no longer qualifies.
/// The second says whether it had changed.
pub(crate) async fn lock_target(
    writer: &TableWriter,
    slots: &[usize],
    recheck: &Exprs,
    (key, lock): (&[u8], Lock),
    input: &mut [Datum],
    x: &mut Exec<'_>,
) -> Result<Option<(Vec<Datum>, bool)>, Error> {
    let Some(value) = x.get_locked(key, lock).await? else { return Ok(None) };
    let now = writer.rows.decode(key, &value)?;
    let mut changed = false;
    for (p, s) in slots.iter().enumerate() {
        if input[*s] != now[p] {
            changed = true;
            input[*s] = now[p].clone();
        }
    }
    if changed {
        let values = x.exprs(recheck, input).await?;
        if !values.iter().all(Datum::is_true) {
            return Ok(None);
        }
    }
    Ok(Some((now, changed)))
}

/// A row that is written when its round was read: as it is stored, which is a fraction of what its values take.
struct Later {
    key: Key,
    /// For its index entries and foreign keys; empty if those stay.
    old: Vec<Datum>,
    /// Its key, if that changes, and the rest of it.
    new: (Option<Key>, Value),
}

impl Later {
    fn new(p: &UpdatePlan, key: Key, old: Vec<Datum>, new: &[Datum]) -> Result<Later, Error> {
        let codec = &p.writer.rows;
        let new_key = if p.moves { Some(codec.key(new)?).filter(|k| *k != key) } else { None };
        let old = if p.indexes.is_empty() && !p.writer.is_linked() { Vec::new() } else { old };
        Ok(Later { key, old, new: (new_key, codec.value(new)?) })
    }

    fn bytes(&self) -> usize {
        let (new_key, new) = &self.new;
        let keys = self.key.len() + new_key.as_ref().map_or(0, Key::len);
        size_of::<Later>() + keys + new.len() + self.old.iter().map(Datum::memory_bytes).sum::<usize>()
    }

    async fn write(self, p: &UpdatePlan, x: &mut Exec<'_>) -> Result<(), Error> {
        let (new_key, new) = &self.new;
        let new = p.writer.rows.decode(new_key.as_ref().unwrap_or(&self.key), new)?;
        replace_row(&p.writer, &p.indexes, p.moves, &self.key, &self.old, &new, x).await
    }
}

async fn write_all(p: &UpdatePlan, rows: Vec<Later>, x: &mut Exec<'_>) -> Result<(), Error> {
    for row in rows {
        x.pause(1).await?;
        row.write(p, x).await?;
    }
    cascade::check_early(x).await
}

async fn update(p: &UpdatePlan, x: &mut Exec<'_>) -> Result<(u64, VecDeque<Batch>), Error> {
    let mut returned = Returned::new(p.returning.as_ref());
    let mut changed = 0;
    let mut seen: FxHashSet<Key> = FxHashSet::default();
    let mut later: Vec<Later> = Vec::new();
    let mut op = Op::new(&p.input);
    let mut rounds = Rounds::default();
    while let Some(b) = op.next(&p.input, x).await? {
        let keys = target_keys(&p.writer, &p.slots, &b, (!p.locked).then_some(p.lock), x)?;
        // Written only when the batch was read: see OP3.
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
            let (old, moved) = if p.locked {
                (p.slots.iter().map(|s| input[*s].clone()).collect(), false)
            } else {
                match lock_target(&p.writer, &p.slots, &p.recheck, (&key, p.lock), &mut input, x).await? {
                    Some(row) => row,
                    None => {
                        x.lost_row()?;
                        continue;
                    }
                }
            };
            let values = x.exprs(&p.values, &input).await?;
            let mut new = old.clone();
            for (at, v) in p.set.iter().zip(values) {
                new[*at] = v;
            }
            check_row(&p.writer, &p.checks, &mut new, x)?;
            if moved {
                refresh_entries(&p.writer, p.indexes.iter().copied(), &old, x).await?;
                refresh_entries(&p.writer, p.indexes.iter().copied(), &new, x).await?;
            }
            if p.returning.is_some() {
                for (at, s) in p.slots.iter().enumerate() {
                    input[*s] = new[at].clone();
                }
                returned.add(p.returning.as_ref(), &input, x).await?;
            }
            changed += 1;
            if p.streaming {
                now.push((key, old, new));
            } else {
                let change = Later::new(p, key, old, &new)?;
                rounds.charge(change.bytes(), x)?;
                later.push(change);
            }
        }
        for (key, old, new) in now {
            replace_row(&p.writer, &p.indexes, p.moves, &key, &old, &new, x).await?;
        }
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
    Ok((changed, returned.finish()))
}

async fn remove_all(p: &DeletePlan, rows: Vec<(Key, Vec<Datum>)>, x: &mut Exec<'_>) -> Result<(), Error> {
    for (key, old) in rows {
        x.pause(1).await?;
        remove_row(&p.writer, key, &old, x).await?;
    }
    Ok(())
}

async fn delete(p: &DeletePlan, x: &mut Exec<'_>) -> Result<(u64, VecDeque<Batch>), Error> {
    let mut returned = Returned::new(p.returning.as_ref());
    let mut changed = 0;
    let mut seen: FxHashSet<Key> = FxHashSet::default();
    // Rows that go when its round was read, with what their index entries are made of.
    let mut later: Vec<(Key, Vec<Datum>)> = Vec::new();
    let bytes =
        |key: &Key, old: &[Datum]| key.len() + ROW_BYTES + old.iter().map(Datum::memory_bytes).sum::<usize>();
    let mut op = Op::new(&p.input);
    let mut rounds = Rounds::default();
    while let Some(b) = op.next(&p.input, x).await? {
        let keys = target_keys(&p.writer, &p.slots, &b, (!p.locked).then_some(Lock::Exclusive), x)?;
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
            let (old, moved) = if p.locked {
                (p.slots.iter().map(|s| input[*s].clone()).collect(), false)
            } else {
                match lock_target(&p.writer, &p.slots, &p.recheck, (&key, Lock::Exclusive), &mut input, x)
                    .await?
                {
                    Some(row) => row,
                    None => {
                        x.lost_row()?;
                        continue;
                    }
                }
            };
            if moved {
                refresh_entries(&p.writer, 1..=p.writer.indexes.len(), &old, x).await?;
            }
            returned.add(p.returning.as_ref(), &input, x).await?;
            changed += 1;
            if p.streaming {
                now.push((key, old));
            } else {
                let old = if p.writer.indexes.is_empty() && !p.writer.is_linked() { Vec::new() } else { old };
                rounds.charge(bytes(&key, &old), x)?;
                later.push((key, old));
            }
        }
        for (key, old) in now {
            remove_row(&p.writer, key, &old, x).await?;
        }
        if rounds.is_over(x) {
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
    Ok((changed, returned.finish()))
}
