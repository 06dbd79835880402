//! Keeps an index equal to its table while a row comes, changes or goes.
//!
//! Failure: 23505 when another row has the key of a unique index; for a deferrable one, later.

use isochrone_kv::Lock;
use isochrone_plan::index_codec::IndexCodec;
use isochrone_plan::table::TableWriter;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::{Exec, cascade};

/// Writes the difference between the entries of the old row and those of the new one.
pub(crate) async fn replace(
    writer: &TableWriter,
    codec: &IndexCodec,
    old: Option<&[Datum]>,
    new: Option<&[Datum]>,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let settings = x.eval.settings;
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
                x.txn.put(gone, None).map_err(kv_error)?;
            }
            match before.next_if(|entry| entry.0 == key) {
                Some(kept) if kept.1 == value => continue,
                None if unique && x.txn.get(&key, Lock::None).await.map_err(kv_error)?.is_some() => {
                    return Err(codec.violation(row, settings, false));
                }
                _ => x.txn.put(key, Some(value)).map_err(kv_error)?,
            }
            if codec.index().deferrable {
                Box::pin(cascade::note_unique(&writer.table, codec.index(), row, x)).await?;
            }
        }
    }
    before.try_for_each(|(gone, ..)| {
        settings.interrupt.check().and_then(|()| x.txn.put(gone, None).map_err(kv_error))
    })
}
