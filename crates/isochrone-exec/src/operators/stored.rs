//! Batches into a [`RowStore`], and out of it.

use isochrone_plan::batch::{BATCH_ROWS, Batch};
use isochrone_types::Error;
use isochrone_types::spill::RowStore;

use crate::Exec;

impl<'a> Exec<'a> {
    /// An empty store, with an account of its own (OP5).
    pub(crate) fn row_store(&self) -> RowStore {
        self.row_stores()()
    }

    /// Makes such stores.
    pub(crate) fn row_stores(&self) -> impl Fn() -> RowStore + use<'a> {
        let (activity, store) = (self.activity, self.store);
        move || RowStore::new(activity.account(), store.temp_space())
    }

    /// Counts bytes that the running operator has written to temporary files.
    pub(crate) fn note_spilled(&mut self, bytes: u64) {
        if bytes > 0 {
            self.state.spilled += bytes;
            self.activity.tally().temp_bytes += bytes;
        }
    }
}

/// Appends the rows of a batch.
pub(crate) fn push(store: &mut RowStore, mut batch: Batch, x: &mut Exec<'_>) -> Result<(), Error> {
    (0..batch.len()).try_for_each(|row| store.push(batch.take_row(row)))?;
    x.note_spilled(store.take_spilled());
    Ok(())
}

/// These columns of some rows from `at` on, which is advanced. `None` behind the last row.
pub(crate) fn read(
    store: &RowStore,
    at: &mut usize,
    slots: impl Iterator<Item = usize>,
) -> Result<Option<Batch>, Error> {
    if *at == store.len() {
        return Ok(None);
    }
    let batch = store.with_rows(*at, |values, rows| {
        let rows = rows.min(BATCH_ROWS);
        let column = |slot: usize| {
            Vec::from_iter(values.chunks(store.width()).take(rows).map(|row| row[slot].clone()))
        };
        Batch::from_columns(slots.map(column).collect(), rows)
    })?;
    *at += batch.len();
    Ok(Some(batch))
}
