//! ON CONFLICT: finds the row that a new one conflicts with, and updates it.
//!
//! An upsert of one row by its only unique key locks that key before it reads it, whether there is a row or not. So it reads once, and
//! upserts of the same key wait for each other. Any other looks first, and locks only what it finds: a load of new rows takes no
//! locks. That fails with 40001 if the row goes in between.

use isochrone_base::keyspace::index_prefix;
use isochrone_base::{Key, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::routines::Event;
use isochrone_kv::{Lock, Savepoint};
use isochrone_plan::node::{Exprs, NodeOp};
use isochrone_plan::{ConflictPlan, InsertPlan};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};
use rustc_hash::FxHashSet;

use crate::dml::{check_row, check_violation, replace_row};
use crate::triggers::Change;
use crate::{Exec, row_by_row};

/// A row that is in the way.
pub(crate) struct Existing {
    key: Key,
    /// Its value, if it is locked already.
    locked: Option<Value>,
}

/// The lock under which [`find`] reads the primary key. With one, that read stands: at READ COMMITTED it is newer than the snapshot.
pub(crate) fn first_lock(p: &InsertPlan) -> Lock {
    // Other unique keys are checked at the snapshot, where a row that has gone since would be in its own way.
    if p.writer.indexes.iter().any(|codec| codec.index().unique) {
        return Lock::None;
    }
    match (&p.conflict, &p.source.op) {
        (Some(c), NodeOp::Values { rows, .. }) if c.index == Some(0) && rows.len() == 1 => c.lock,
        _ => Lock::None,
    }
}

/// The row that a new row conflicts with, in the index that ON CONFLICT speaks of (or any).
pub(crate) async fn find(
    p: &InsertPlan,
    conflict: &ConflictPlan,
    row: &[Datum],
    x: &mut Exec<'_>,
) -> Result<Option<Existing>, Error> {
    let writer = &p.writer;
    if conflict.index.is_none_or(|i| i == 0) && !writer.table.has_row_id() {
        let (key, lock) = (writer.rows.key(row)?, first_lock(p));
        if let Some(value) = x.get_locked(&key, lock).await? {
            return Ok(Some(Existing { key, locked: (lock != Lock::None).then_some(value) }));
        }
    }
    for (n, codec) in writer.indexes.iter().enumerate() {
        if conflict.index.is_some_and(|i| i != n + 1) || !codec.index().unique {
            continue;
        }
        if codec.index().deferrable {
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "ON CONFLICT cannot use a deferrable constraint",
            ));
        }
        let Some((entry, _, true)) = codec.entries(&writer.rows, row, x.eval.settings)?.next() else {
            continue;
        };
        if let Some(suffix) = x.txn.get(&entry, Lock::None).await.map_err(kv_error)? {
            return Ok(Some(Existing { key: primary_key(&writer.table, &suffix), locked: None }));
        }
    }
    Ok(None)
}

fn primary_key(table: &TableDescriptor, suffix: &Value) -> Key {
    let mut key = index_prefix(table.table_id, 0);
    key.extend_from_slice(suffix);
    key
}

/// ON CONFLICT DO UPDATE of one row; `None`: its WHERE says no.
pub(crate) async fn update(
    p: &InsertPlan,
    Existing { key, mut locked }: Existing,
    proposed: &[Datum],
    (set, exprs, filtered): (&[usize], &Exprs, bool),
    (touched, before): (&mut FxHashSet<Key>, Option<Savepoint>),
    x: &mut Exec<'_>,
) -> Result<Option<Vec<Datum>>, Error> {
    if !touched.insert(key.clone()) {
        return Err(Error::new(
            SqlState::CARDINALITY_VIOLATION,
            "ON CONFLICT DO UPDATE command cannot affect row a second time",
        )
        .with_hint(
            "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
        ));
    }
    if locked.is_none() {
        locked = x.get_locked(&key, p.conflict.as_ref().map_or(Lock::Exclusive, |c| c.lock)).await?;
    }
    let Some(value) = locked else {
        return Err(Error::new(
            SqlState::SERIALIZATION_FAILURE,
            "could not serialize access due to concurrent delete",
        ));
    };
    let old = p.writer.rows.decode(&key, &value)?;
    let checks = match p.conflict.as_ref().and_then(|c| c.checks.split_first()) {
        None => &p.checks[..],
        Some(((_, visible), checks)) if x.exprs(visible, &old).await?[0].is_true() => checks,
        Some(((name, _), _)) => return Err(check_violation(name, &old, &p.writer.table, x)),
    };
    let mut both = old.clone();
    both.extend_from_slice(proposed);
    if let Some(before) = before {
        x.txn.hide(before);
    }
    let mut values = x.exprs(exprs, &both).await?;
    x.txn.show();
    if filtered && !values.pop().is_some_and(|v| v.is_true()) {
        return Ok(None);
    }
    x.first_change(&key)?;
    let mut new = old.clone();
    for (at, v) in set.iter().zip(values) {
        new[*at] = v;
    }
    if x.plan.calls {
        let change = Change { writer: &p.writer, event: Event::Update, set };
        return Ok(row_by_row::write(change, checks, &key, &old, Some(&mut new), x).await?.then_some(new));
    }
    check_row(&p.writer, checks, &mut new, x)?;
    let all: Vec<usize> = (1..=p.writer.indexes.len()).collect();
    replace_row(&p.writer, &all, true, &key, &old, &new, x).await?;
    Ok(Some(new))
}
