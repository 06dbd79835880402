//! Deferrable UNIQUE and PRIMARY KEY constraints. Their entries end in the row's key, as those of other indexes do, so two
//! rows can have one key for a while.
//!
//! Invariant
//!   UK1  Who gives a row a key finds, before it commits, one entry at most in the span of that key, and pins the span. Of
//!        two such transactions the later one has seen the other, or fails with 40001, at every isolation level.

use isochrone_base::KeyRange;
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_catalog::rows::unique_violation;
use isochrone_kv::{KvTxn, ScanOptions};
use isochrone_plan::references::{Lookup, Values};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Settings};

/// A deferrable constraint and its table.
#[derive(Clone, Copy)]
pub struct UniqueKey<'a>(pub &'a TableDescriptor, pub &'a IndexDescriptor);

impl UniqueKey<'_> {
    /// The key of a row; `None`: its NULLs make it differ from all others.
    pub fn of_row(self, row: &[Datum]) -> Option<Values> {
        let UniqueKey(table, index) = self;
        index
            .columns
            .iter()
            .map(|(id, _)| {
                Some(row[table.position(*id)?].clone()).filter(|v| index.nulls_equal || !v.is_null())
            })
            .collect()
    }

    /// Have several rows this key? If not, and with `pin`, they have not at commit either.
    pub async fn is_shared(self, txn: &mut dyn KvTxn, values: &[Datum], pin: bool) -> Result<bool, Error> {
        let ids: Vec<u32> = self.1.columns.iter().map(|c| c.0).collect();
        let lookup =
            Lookup::new(self.0, self.1, &ids).ok_or_else(|| Error::internal("a key column is missing"))?;
        let Some(span) = lookup.prefix(values)?.map(|p| KeyRange::prefix(&p)) else { return Ok(false) };
        let (mut rest, mut rows) = (Some(span.clone()), 0);
        while let Some(range) = rest.filter(|_| rows < 2) {
            let options = ScanOptions { reverse: false, rows_max: 2 };
            let page = if pin { txn.scan(&range, options) } else { txn.peek_scan(&range, options) }
                .await
                .map_err(kv_error)?;
            (rest, rows) = (page.rest, rows + page.rows.len());
        }
        if pin && rows < 2 {
            txn.pin(span).map_err(kv_error)?;
        }
        Ok(rows >= 2)
    }

    /// 23505 if several rows have this key. `creating`: the index is being made, and its table is locked.
    pub async fn check(
        self,
        txn: &mut dyn KvTxn,
        values: Values,
        settings: &Settings,
        creating: bool,
    ) -> Result<(), Error> {
        if !self.is_shared(txn, &values, !creating).await? {
            return Ok(());
        }
        Err(unique_violation(
            self.0,
            self.1,
            values.into_iter().zip(self.0.key_types(self.1)),
            settings,
            creating,
        ))
    }
}
