//! Deferrable UNIQUE and PRIMARY KEY constraints. Their entries end in the row's key, as those of other indexes do, so two
//! rows can have one key for a while.
//!
//! Invariant
//!   UK1  Who gives a row a key finds, before it commits, one entry at most in the span of that key, and pins the span. Of
//!        two such transactions the later one has seen the other, or fails with 40001, at every isolation level.
//!
//! It first claims the start of the span, and then reads the newest entries. So the later one waits, and the
//! pin fails only if locks were lost.

use isochrone_base::{Bytes, KeyRange, Timestamp, Value};
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_catalog::rows::unique_violation;
use isochrone_kv::{KvTxn, ScanOptions};
use isochrone_plan::references::{Lookup, Values};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Settings};

use crate::{claims, moves};

/// A deferrable constraint and its table.
#[derive(Clone, Copy)]
pub struct UniqueKey<'a>(pub &'a TableDescriptor, pub &'a IndexDescriptor);

/// The first two entries in a span: the newest, and when they were so; or else those of the snapshot.
async fn two_entries(
    txn: &mut dyn KvTxn,
    span: &KeyRange,
    newest: bool,
) -> Result<(Vec<(Bytes, Value)>, Timestamp), Error> {
    let options = ScanOptions { reverse: false, rows_max: 2 };
    let (mut rest, mut entries, mut since) = (Some(span.clone()), Vec::new(), Timestamp::MAX);
    while let Some(range) = rest.filter(|_| entries.len() < 2) {
        let (page, ts) = match newest {
            true => txn.peek_scan_newest(&range, options).await,
            false => txn.peek_scan(&range, options).await.map(|page| (page, since)),
        }
        .map_err(kv_error)?;
        entries.extend(page.rows);
        (rest, since) = (page.rest, since.min(ts));
    }
    Ok((entries, since))
}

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

    fn lookup(self) -> Result<Lookup, Error> {
        let ids: Vec<u32> = self.1.columns.iter().map(|c| c.0).collect();
        Lookup::new(self.0, self.1, &ids).ok_or_else(|| Error::internal("a key column is missing"))
    }

    /// Claims the key. Gives two of its entries if several rows have it. Otherwise they have not at commit
    /// either (UK1).
    pub(crate) async fn claim(
        self,
        txn: &mut dyn KvTxn,
        values: &[Datum],
    ) -> Result<Vec<(Bytes, Value)>, Error> {
        let Some(prefix) = self.lookup()?.prefix(values)? else { return Ok(Vec::new()) };
        txn.claim(&prefix).await.map_err(kv_error)?;
        let span = KeyRange::prefix(&prefix);
        let (entries, since) = two_entries(txn, &span, true).await?;
        match &entries[..] {
            [_, _, ..] => return Ok(entries),
            // The row of another transaction may go at any time.
            [(entry, _)] if moves::is_own(txn, entry)? => txn.pin_since(span, since).map_err(kv_error)?,
            _ => {}
        }
        Ok(Vec::new())
    }

    /// Have several rows this key, once those who are deleting them or changing their keys have ended (UK2)?
    async fn stays_shared(self, txn: &mut dyn KvTxn, values: &[Datum]) -> Result<bool, Error> {
        let (lookup, mut awaited) = (self.lookup()?, Vec::new());
        for _ in 0..claims::OWNERS_MAX {
            let entries = self.claim(txn, values).await?;
            if entries.is_empty() {
                return Ok(false);
            } else if entries == awaited {
                break;
            }
            for (entry, value) in &entries {
                claims::await_row(txn, &lookup.row(entry, value)).await?;
            }
            awaited = entries;
        }
        Ok(true)
    }

    /// 23505 if several rows have this key. `creating`: the index is being made, and its table is locked.
    pub async fn check(
        self,
        txn: &mut dyn KvTxn,
        values: Values,
        settings: &Settings,
        creating: bool,
    ) -> Result<(), Error> {
        let is_shared = match self.lookup()?.prefix(&values)? {
            Some(prefix) if creating => {
                two_entries(txn, &KeyRange::prefix(&prefix), false).await?.0.len() >= 2
            }
            Some(_) => self.stays_shared(txn, &values).await?,
            None => false,
        };
        if !is_shared {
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
