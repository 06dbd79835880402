//! Keeps an index equal to its table while a row comes, changes or goes. The row is locked or claimed.
//!
//! Failure: 23505 when another row has the key of a unique index; for a deferrable one, later.

use isochrone_catalog::descriptor::IndexState;
use isochrone_kv::Lock;
use isochrone_plan::index_codec::IndexCodec;
use isochrone_plan::table::TableWriter;
use isochrone_sched::Wait;
use isochrone_types::search::vector::space::REMOVED;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::constraints::{cascade, claims};

/// Writes the difference between the entries of the old row and those of the new one.
pub(crate) async fn replace(
    writer: &TableWriter,
    codec: &IndexCodec,
    old: Option<&[Datum]>,
    new: Option<&[Datum]>,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    if codec.index().method.is_vector() {
        return replace_pending(writer, codec, [old, new], x);
    }
    let settings = x.eval.settings;
    if let (Some(old), true) = (old, codec.index().unique)
        && (new.is_some() || codec.index().state != IndexState::Public)
    {
        Box::pin(lock_freed_key(writer, codec, old, new, x)).await?;
    }
    let mut before = old
        .map(|row| codec.entries(&writer.rows, row, settings))
        .transpose()?
        .into_iter()
        .flatten()
        .peekable();
    if let Some(row) = new {
        for (key, value, unique) in codec.entries(&writer.rows, row, settings)? {
            settings.interrupt.check()?;
            while let Some((gone, ..)) = before.next_if(|entry| entry.0 < key) {
                x.txn.put_entry(gone, None).map_err(kv_error)?;
            }
            match before.next_if(|entry| entry.0 == key) {
                Some(kept) if kept.1 == value => continue,
                None if unique => {
                    let _wait = x.activity.waits_for(Wait::Row);
                    if claims::claim_entry(&mut *x.txn, &writer.rows, &key).await?.is_some() {
                        return Err(codec.violation(row, settings, false));
                    }
                    x.txn.put(key, Some(value)).map_err(kv_error)?;
                }
                _ => x.txn.put_entry(key, Some(value)).map_err(kv_error)?,
            }
            if codec.index().deferrable && codec.index().unique {
                Box::pin(cascade::note_unique(&writer.table, codec.index(), row, x)).await?;
            }
        }
    }
    before.try_for_each(|(gone, ..)| {
        settings.interrupt.check().and_then(|()| x.txn.put_entry(gone, None).map_err(kv_error))
    })
}

/// The same for a vector index. The writes are blind, so its maintenance aborts no writer (VX3).
fn replace_pending(
    writer: &TableWriter,
    codec: &IndexCodec,
    rows: [Option<&[Datum]>; 2],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let entry = |row| codec.entries(&writer.rows, row, x.eval.settings).map(|mut entries| entries.next());
    let [old, new] = rows.map(|row| row.map_or(Ok(None), entry));
    let (old, new) = (old?, new?);
    if old == new {
        return Ok(());
    }
    let removal = old.map(|(key, ..)| (key, vec![REMOVED].into(), false));
    removal
        .into_iter()
        .chain(new)
        .try_for_each(|(key, value, _)| x.txn.put(key, Some(value)).map_err(kv_error))
}

/// UK2. No foreign key refers to a partial or an expression index, so a change there leaves the
/// row to those who hold it FOR KEY SHARE. An index that is being built may lack the entry that leads a
/// claim to the row, so there the entry is locked too.
async fn lock_freed_key(
    writer: &TableWriter,
    codec: &IndexCodec,
    old: &[Datum],
    new: Option<&[Datum]>,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let entry = |row| Ok::<_, Error>(codec.entries(&writer.rows, row, x.eval.settings)?.next());
    let Some((freed, _, unique)) = entry(old)? else { return Ok(()) };
    let (is_plain, kept) = (codec.index().is_plain(), new.map_or(Ok(None), entry)?);
    if kept.is_some_and(|(key, ..)| key == freed) {
        return Ok(());
    }
    let _wait = x.activity.waits_for(Wait::Row);
    if is_plain && new.is_some() {
        x.txn.lock_soon(&writer.rows.key(old)?, Lock::Delete).await.map_err(kv_error)?;
    }
    if unique && (!is_plain || codec.index().state != IndexState::Public) && !x.txn.holds_lock(&freed) {
        x.txn.queue_for(&freed, Lock::Delete).await.map_err(kv_error)?;
    }
    Ok(())
}
