//! ON CONFLICT: finds the row that a new one conflicts with, and updates it.
//!
//! The keys that the clause speaks of are claimed first. So upserts of one key wait for each other, and the
//! row that is in the way may be newer than the snapshot. As in PostgreSQL, READ COMMITTED goes on with it,
//! and REPEATABLE READ fails with 40001.

pub(crate) mod many;

use std::borrow::Cow;

use isochrone_base::{Key, Value};
use isochrone_catalog::routines::Event;
use isochrone_kv::{Found, Isolation, KvTxn, Lock, Read, Savepoint};
use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::node::{Exprs, NodeOp};
use isochrone_plan::table::TableWriter;
use isochrone_plan::{ConflictPlan, InsertPlan};
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};
use rustc_hash::FxHashSet;

use crate::Exec;
use crate::constraints::claims::{self, Owner, unique_entry};
use crate::constraints::regions::{self, Elsewhere};
use crate::triggers::Change;
use crate::writes::dml::{check_row, check_violation, replace_row};
use crate::writes::row_by_row;
use crate::writes::row_locks::{NoWait, concurrent_update, holds, leave_unwritten, release_unused};

/// A row that is in the way.
pub(crate) struct Existing {
    pub key: Key,
    /// For DO UPDATE, which has locked it.
    pub locked: Option<Value>,
}

impl Existing {
    /// An estimate of its memory.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.locked.as_ref().map_or(0, Value::len)
    }
}

/// The keys of the rows that an INSERT has written. Only the first ones are kept here: the transaction knows the
/// others by a mark, and its writes spill. A mark makes all its further writes dearer, so a short INSERT takes none.
#[derive(Default)]
pub(crate) struct Touched {
    first: FxHashSet<Key>,
    bytes: usize,
    since: Option<Savepoint>,
}

impl Touched {
    /// After a row was written.
    pub fn insert(&mut self, key: Key, x: &mut Exec<'_>) -> Result<(), Error> {
        if self.since.is_none() {
            x.state.charge(key.len() + ROW_BYTES)?;
            self.bytes += key.len() + ROW_BYTES;
            self.first.insert(key);
            self.since = (self.bytes >= x.work_bytes()).then(|| x.txn.mark());
        }
        Ok(())
    }

    fn contains(&self, key: &[u8], x: &mut Exec<'_>) -> Result<bool, Error> {
        match self.since {
            _ if self.first.contains(key) => Ok(true),
            Some(mark) => x.txn.has_written(key, mark).map_err(kv_error),
            None => Ok(false),
        }
    }
}

/// The keys of a new row in the indexes that ON CONFLICT speaks of, each with the index's number.
pub(crate) fn arbiter_keys(
    writer: &TableWriter,
    index: Option<usize>,
    row: &[Datum],
    x: &Exec<'_>,
) -> Result<Vec<(usize, Key)>, Error> {
    let mut keys = Vec::new();
    if index.is_none_or(|i| i == 0) && !writer.table.has_row_id() {
        keys.push((0, writer.rows.key(row)?));
    }
    for (n, codec) in (1..).zip(&writer.indexes) {
        // An empty period is an error even if a later index has the row's key.
        if codec.index().without_overlaps && index.is_none() && keys.is_empty() {
            let mut own = writer.exclusions.iter().filter(|own| own.index().id == codec.index().id);
            own.try_for_each(|constraint| constraint.check_period(row, x.eval.settings))?;
        }
        if index.is_some_and(|i| i != n) || !codec.index().unique {
            continue;
        }
        if codec.index().deferrable {
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "ON CONFLICT cannot use a deferrable constraint",
            ));
        }
        keys.extend(unique_entry(&writer.rows, codec, row, x.eval.settings)?.map(|key| (n, key)));
    }
    Ok(keys)
}

/// Does it update one row by its primary key? Then one request locks the key and reads the row, whether there
/// is one or not.
pub(crate) fn locks_first(p: &InsertPlan, conflict: &ConflictPlan, x: &Exec<'_>) -> bool {
    conflict.index == Some(0)
        && p.writer.spread_keys.is_empty()
        && conflict.lock != Lock::None
        && matches!(&p.source.op, NodeOp::Values { rows, .. } if rows.len() == 1)
        // There a row that was deleted after the snapshot cannot be locked, though its key can be claimed.
        && x.txn.isolation() != Isolation::RepeatableRead
}

/// The row that a new row conflicts with. If there is none, the arbiters' keys are claimed.
pub(crate) async fn find(
    p: &InsertPlan,
    conflict: &ConflictPlan,
    row: &[Datum],
    x: &mut Exec<'_>,
) -> Result<Option<Existing>, Error> {
    if locks_first(p, conflict, x) && !p.writer.table.has_row_id() {
        let key = p.writer.rows.key(row)?;
        let value = x.get_locked(&key, conflict.lock).await?;
        return Ok(value.map(|value| Existing { key, locked: Some(value) }));
    }
    find_in(&p.writer, (conflict.index, conflict.lock), row, x).await
}

/// The same in any table, by the number of its index and the lock of the clause.
pub(crate) async fn find_in(
    writer: &TableWriter,
    (index, lock): (Option<usize>, Lock),
    row: &[Datum],
    x: &mut Exec<'_>,
) -> Result<Option<Existing>, Error> {
    let keys = arbiter_keys(writer, index, row, x)?;
    if let [only @ (_, entry)] = &keys[..]
        && lock != Lock::None
        && x.txn.postpones_lock(entry)
        && let Some(row) = Box::pin(many::owner_at_snapshot(writer, only, x)).await?
        && let Some(existing) = Box::pin(lock_owner(writer, only, row, (lock, false), x)).await?
    {
        return Ok(Some(existing));
    }
    for _ in 0..claims::OWNERS_MAX {
        x.check_cancel()?;
        let mut taken =
            first_taken(writer, &keys, x).await?.map(|(at, owner)| (Cow::Borrowed(&keys[at]), owner));
        if taken.is_none() && !writer.spread_keys.is_empty() {
            match Box::pin(regions::look_for_conflict(writer, &keys, x)).await? {
                Elsewhere::Free => {}
                Elsewhere::Taken(entry, owner) => taken = Some((Cow::Owned(entry), owner)),
                Elsewhere::Unsettled => continue,
            }
        }
        let Some((entry, Owner { key, after_snapshot })) = taken else {
            if !writer.exclusions.is_empty()
                && let Some(key) =
                    Box::pin(crate::constraints::exclusion::find(writer, index, row, x)).await?
            {
                keys.iter().try_for_each(|(_, key)| release_unused(&mut *x.txn, key))?;
                return Ok(Some(Existing { key, locked: None }));
            }
            return Ok(None);
        };
        if after_snapshot && x.txn.isolation() != Isolation::ReadCommitted {
            return Err(concurrent_update(&key));
        }
        if lock == Lock::None {
            return Ok(Some(Existing { key, locked: None }));
        }
        if let Some(existing) = lock_owner(writer, &entry, key, (lock, true), x).await? {
            return Ok(Some(existing));
        }
    }
    Err(concurrent_update(&writer.rows.key(row)?))
}

/// Locks the row that had an arbiter's key. `None`: it has lost the key meanwhile. At REPEATABLE READ a row that has
/// changed is 40001 if a claim has just found it (`is_claimed`), and else `None` too.
async fn lock_owner(
    writer: &TableWriter,
    (n, entry): &(usize, Key),
    key: Key,
    (lock, is_claimed): (Lock, bool),
    x: &mut Exec<'_>,
) -> Result<Option<Existing>, Error> {
    let (was_held, rows) = (x.txn.holds_lock(&key), &writer.rows);
    let Found { value, is_newer, .. } = lock_newest(&key, lock, x).await?;
    let is_refused = is_newer && x.txn.isolation() == Isolation::RepeatableRead;
    if is_refused && is_claimed {
        return Err(concurrent_update(&key));
    }
    if let Some(value) = value.filter(|_| !is_refused) {
        let entry_now = |n: usize| {
            unique_entry(rows, &writer.indexes[n - 1], &rows.decode(&key, &value)?, x.eval.settings)
        };
        if *n == 0 || entry_now(*n)?.as_ref() == Some(entry) {
            return Ok(Some(Existing { key, locked: Some(value) }));
        }
    }
    if !was_held {
        release_unused(&mut *x.txn, &key)?;
    }
    leave_unwritten(&key, x).map(|()| None)
}

async fn lock_newest(key: &[u8], lock: Lock, x: &mut Exec<'_>) -> Result<Found, Error> {
    let _wait = x.activity.waits_for(Wait::Row);
    match x.txn.isolation() {
        Isolation::RepeatableRead => x.txn.read(key, Read::Newest(lock)).await,
        _ => x.txn.read(key, Read::LockKey(lock)).await,
    }
    .map_err(kv_error)
}

pub(crate) async fn claim(
    writer: &TableWriter,
    (n, key): &(usize, Key),
    txn: &mut dyn KvTxn,
) -> Result<Option<Owner>, Error> {
    match n {
        0 => claims::claim_row(txn, key).await,
        _ => claims::claim_entry(txn, &writer.rows, key).await,
    }
}

/// Claims all the keys, or else none: then it gives the position of one that is taken, and its row. As in
/// PostgreSQL, it holds none of them while it waits for another.
pub(crate) async fn first_taken(
    writer: &TableWriter,
    keys: &[(usize, Key)],
    x: &mut Exec<'_>,
) -> Result<Option<(usize, Owner)>, Error> {
    let (_wait, txn) = (x.activity.waits_for(Wait::Row), &mut *x.txn);
    let (mut at, mut waits) = (0, 0);
    while let Some(key) = keys.get(at) {
        let may_wait = at == 0 || waits == claims::OWNERS_MAX;
        let owner = if may_wait {
            claim(writer, key, txn).await
        } else {
            claim(writer, key, NoWait::new(txn).txn).await
        };
        if let Ok(None) = owner {
            at += 1;
            continue;
        }
        keys[..at].iter().try_for_each(|(_, key)| release_unused(txn, key))?;
        match owner {
            Err(e) if !may_wait && e.sqlstate == SqlState::LOCK_NOT_AVAILABLE => {}
            owner => return Ok(owner?.map(|owner| (at, owner))),
        }
        match claim(writer, key, txn).await? {
            // A row that is always being written must not keep this one waiting.
            Some(owner) if waits > 0 => return Ok(Some((at, owner))),
            Some(_) => {}
            None => release_unused(txn, &key.1)?,
        }
        (at, waits) = (0, waits + 1);
    }
    Ok(None)
}

pub(crate) fn affected_twice() -> Error {
    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
    Error::new(SqlState::CARDINALITY_VIOLATION, message).with_hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
    )
}

/// `xmax` of a row that DO UPDATE has written: the transaction that locked it.
pub(crate) fn locker(x: &Exec<'_>) -> i64 {
    i64::from((x.txn.id().0 as i32 & i32::MAX).max(1))
}

/// ON CONFLICT DO UPDATE of one row: what it was, and what it is. `None`: its WHERE says no.
pub(crate) async fn update(
    p: &InsertPlan,
    Existing { key, locked }: Existing,
    proposed: &[Datum],
    (set, exprs, filter): (&[usize], &Exprs, Option<&Exprs>),
    (touched, before): (&Touched, Option<Savepoint>),
    x: &mut Exec<'_>,
) -> Result<Option<[Vec<Datum>; 2]>, Error> {
    if touched.contains(&key, x)? || x.written_by_statement(&key)? {
        return Err(affected_twice());
    }
    let value = locked.ok_or_else(|| Error::internal("the row of an upsert is not locked"))?;
    let old = p.writer.rows.decode(&key, &value)?;
    let both = [&old[..], proposed].concat();
    if let Some(filter) = filter {
        if let Some(before) = before {
            x.txn.hide(before);
        }
        let passes = holds(filter, &both, x).await?;
        x.txn.show();
        if !passes {
            return leave_unwritten(&key, x).map(|()| None);
        }
    }
    let checks = match p.conflict.as_ref().and_then(|c| c.checks.split_first()) {
        None => &p.checks[..],
        Some(((_, visible), checks)) if x.exprs(visible, &old).await?[0].is_true() => checks,
        Some(((kind, _), _)) => return Err(check_violation(kind, &old, &p.writer.table, x)),
    };
    if let Some(before) = before {
        x.txn.hide(before);
    }
    let values = x.exprs(exprs, &both).await?;
    x.txn.show();
    x.first_change(&key)?;
    let mut new = old.clone();
    for (at, v) in set.iter().zip(values) {
        new[*at] = v;
    }
    if x.plan.calls {
        let change = Change { writer: &p.writer, event: Event::Update, set };
        return Ok(row_by_row::write(change, checks, &key, &old, Some(&mut new), x)
            .await?
            .then_some([old, new]));
    }
    check_row(&p.writer, checks, &mut new, x)?;
    let all: Vec<usize> = (1..=p.writer.indexes.len()).collect();
    replace_row(&p.writer, &all, true, &key, &old, &new, x).await?;
    Ok(Some([old, new]))
}
