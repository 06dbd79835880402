//! Claims of unique keys. Whoever gives a row a key waits for the open transactions that may yet take the key
//! or free it.
//!
//! Invariant
//!   UK2  Who frees a key holds, until it ends, the exclusive lock of the key's row, or of its entry in a
//!        partial or an expression index. Who finds a key taken waits for both. So 23505 and ON CONFLICT
//!        never depend on a transaction that is still deleting the row or changing its key.
//!
//! Locks only order the writers. If they are lost, COMMIT still validates each claimed key.

use isochrone_base::Key;
use isochrone_catalog::descriptor::IndexState;
use isochrone_catalog::rows::RowCodec;
use isochrone_kv::{BatchRead, Claim, Isolation, KvTxn, Lock};
use isochrone_plan::index_codec::IndexCodec;
use isochrone_plan::table::TableWriter;
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Settings};

use crate::Exec;
use crate::writes::moves;
use crate::writes::row_locks::{concurrent_update, release_unused};

/// Fewer rows claim their keys one by one, each row when its turn comes.
pub(crate) const AHEAD_ROWS_MIN: usize = 16;
/// Bytes of new rows that wait for their claims, about.
pub const AHEAD_BYTES: usize = 1 << 20;
/// Keys that are announced together.
pub const ANNOUNCED_KEYS_MAX: usize = 1_024;
/// How often a key may pass to another row while one claim waits; then it is 40001.
pub(crate) const OWNERS_MAX: usize = 1_000;

/// The row that has a unique key.
pub struct Owner {
    pub(crate) key: Key,
    /// Its newest version is not in the snapshot.
    pub(crate) after_snapshot: bool,
}

/// Claims a primary key. `Some`: it is taken.
pub async fn claim_row(txn: &mut dyn KvTxn, key: &[u8]) -> Result<Option<Owner>, Error> {
    Ok(match txn.claim(key).await.map_err(kv_error)? {
        Claim::Free => None,
        Claim::Taken { after_snapshot, .. } => Some(Owner { key: key.to_vec(), after_snapshot }),
    })
}

/// Waits for who deletes a row or changes its keys (UK2). `None`: the row has left this key.
pub(crate) async fn await_row(txn: &mut dyn KvTxn, key: &[u8]) -> Result<Option<Owner>, Error> {
    let owner = claim_row(txn, key).await?;
    if owner.is_none() {
        release_unused(txn, key)?;
    }
    Ok(owner)
}

/// The key that a row takes in an index, if no other row may have it.
pub(crate) fn unique_entry(
    rows: &RowCodec,
    index: &IndexCodec,
    row: &[Datum],
    settings: &Settings,
) -> Result<Option<Key>, Error> {
    if !index.index().is_always_unique() {
        return Ok(None);
    }
    Ok(index.entries(rows, row, settings)?.next().filter(|(.., unique)| *unique).map(|(key, ..)| key))
}

/// Claims a key of a unique index. `Some`: it is taken.
pub async fn claim_entry(txn: &mut dyn KvTxn, rows: &RowCodec, entry: &[u8]) -> Result<Option<Owner>, Error> {
    let mut awaited: Option<Owner> = None;
    for _ in 0..OWNERS_MAX {
        let Claim::Taken { value, .. } = txn.claim(entry).await.map_err(kv_error)? else { return Ok(None) };
        let key = rows.key_of_entry(&value);
        if let Some(owner) = awaited.take().filter(|owner| owner.key == key) {
            return Ok(Some(owner));
        }
        if moves::is_own(txn, entry)? {
            return Ok(Some(Owner { key, after_snapshot: false }));
        }
        match await_row(txn, &key).await? {
            // A row that has not changed since the snapshot still has the entry. SERIALIZABLE may have moved
            // its snapshot.
            Some(owner) if !owner.after_snapshot && txn.isolation() != Isolation::Serializable => {
                return Ok(Some(owner));
            }
            owner => awaited = owner.or(Some(Owner { key, after_snapshot: true })),
        }
    }
    Err(concurrent_update(entry))
}

/// Claims the primary key of a row that is about to be written under it; 23505 if it is taken.
pub(crate) async fn take_key(
    writer: &TableWriter,
    key: &[u8],
    row: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let _wait = x.activity.waits_for(Wait::Row);
    if claim_row(&mut *x.txn, key).await?.is_some() {
        return Err(writer.rows.violation(row, x.eval.settings, false));
    }
    moves::note_arrival(&mut *x.txn, &**x.store, key)
}

/// A row before and after a write.
pub(crate) type RowChange<'a> = (Option<&'a [Datum]>, &'a [Datum]);

/// Locks the rows whose primary key or plain unique key these writes will free (UK2), with few requests.
pub(crate) async fn free_ahead(
    writer: &TableWriter,
    changes: &[RowChange<'_>],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (rows, settings) = (&writer.rows, x.eval.settings);
    let plain = || writer.indexes.iter().filter(|codec| codec.index().unique && codec.index().is_plain());
    let freeing = |&(old, new): &RowChange| {
        let (old, entry) =
            (old?, |codec: &IndexCodec, row| Some(codec.entries(rows, row, settings).ok()?.next()?.0));
        let key = rows.key(old).ok()?;
        (rows.key(new).ok()? != key || plain().any(|codec| entry(codec, old) != entry(codec, new)))
            .then_some(key)
    };
    for some in changes.chunks(ANNOUNCED_KEYS_MAX) {
        let keys: Vec<Key> = some.iter().filter_map(freeing).collect();
        x.txn.announce(BatchRead::keys(&keys, Lock::Delete)).await;
        for key in keys {
            x.pause(1).await?;
            let _wait = x.activity.waits_for(Wait::Row);
            x.txn.queue_for(&key, Lock::Delete).await.map_err(kv_error)?;
        }
    }
    Ok(())
}

/// Claims the keys that these writes will take, one index after the other, so that each shard is asked once
/// for many. The writes still claim their keys, at no cost then, and report what is wrong.
pub(crate) async fn claim_ahead(
    writer: &TableWriter,
    changes: &[RowChange<'_>],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    if changes.len() < ahead_rows_min(writer) {
        return Ok(());
    }
    let settings = x.eval.settings;
    let first = usize::from(writer.table.has_row_id());
    for n in first..=writer.indexes.len() {
        // A key that an earlier row will free may seem free, and the build would then write under the claim.
        if n > 0 && writer.indexes[n - 1].index().state != IndexState::Public && changes[0].0.is_some() {
            continue;
        }
        let key = |row: &[Datum]| match n {
            0 => writer.rows.key(row).ok(),
            n => unique_entry(&writer.rows, &writer.indexes[n - 1], row, settings).ok()?,
        };
        let new_key = |(old, new): &RowChange| key(new).filter(|new| old.and_then(key).as_ref() != Some(new));
        for some in changes.chunks(ANNOUNCED_KEYS_MAX) {
            let keys: Vec<Key> = some.iter().filter_map(new_key).collect();
            x.txn.announce(BatchRead::keys(&keys, Lock::Delete)).await;
            for key in keys {
                x.pause(1).await?;
                let _wait = x.activity.waits_for(Wait::Row);
                if x.txn.claim(&key).await.map_err(kv_error)? != Claim::Free {
                    // Unless an earlier row frees the key, the statement ends there.
                    x.txn.announce(BatchRead::keys(Vec::new(), Lock::Delete)).await;
                    return Ok(());
                }
            }
        }
    }
    x.txn.announce(BatchRead::keys(Vec::new(), Lock::Delete)).await;
    if !writer.spread_keys.is_empty() {
        Box::pin(super::regions::look_ahead(writer, changes, x)).await?;
    }
    Ok(())
}

/// [`AHEAD_ROWS_MIN`], unless each row would ask the other regions by itself.
pub(crate) fn ahead_rows_min(writer: &TableWriter) -> usize {
    if writer.spread_keys.is_empty() { AHEAD_ROWS_MIN } else { 2 }
}
