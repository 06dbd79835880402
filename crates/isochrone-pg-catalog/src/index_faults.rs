//! `isochrone.index_faults`: where the secondary indexes of the database differ from their tables, at one snapshot.
//!
//! Each index is read beside its table, a page at a time, and their entries are compared by a sum of hashes. Only where the
//! sums differ is every entry looked up. At most [`FAULTS_MAX`] are listed. Temporary tables and unfinished indexes are left out.
//!
//! Failure: 40001 if a table that seems to have faults was changed by DDL meanwhile; XX001 for a row that cannot be read.

mod vector;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use isochrone_base::{Bytes, Key, KeyRange, Value};
use isochrone_catalog::descriptor::{IndexState, TableDescriptor};
use isochrone_catalog::rows::{BATCH_ROWS, RowCodec, index_range};
use isochrone_catalog::vector_index::VectorIndex;
use isochrone_catalog::{Names, SessionView};
use isochrone_kv::{Isolation, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_plan::index_codec::IndexCodec;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Settings, SqlState};

use crate::{Rows, Source, keys};

/// Faults that are listed at once.
const FAULTS_MAX: usize = 1_000;

pub(crate) async fn index_faults(s: &Source<'_>) -> Rows {
    let committed = || s.names.db.committed().of(s.names.snapshot.database);
    let view = SessionView::detached(&Names { snapshot: committed(), ..s.names.clone() });
    let (mut txn, mut out) = (begin(s.names).await, Vec::new());
    for table in Vec::from_iter(view.snapshot().tables()) {
        let before = out.len();
        for at in 0..table.indexes.len() {
            let (rows, index) = (RowCodec::new(table)?, IndexCodec::new(table, at, &view)?);
            let check = Check { names: s.names, settings: s.context.eval.settings, rows, index };
            if table.indexes[at].state == IndexState::Public && !check.is_balanced(&mut *txn).await? {
                check.list(&mut *txn, &mut out).await?;
            }
        }
        if out.len() > before
            && committed().table_by_oid(table.oid).is_none_or(|now| now.table.version != table.version)
        {
            return Err(Error::new(
                SqlState::SERIALIZATION_FAILURE,
                format!("table \"{}\" was changed while it was checked", table.name),
            ));
        }
    }
    Ok(out)
}

/// Does any secondary index of the table differ from it? A table that DDL changes meanwhile may seem to have faults.
pub async fn has_index_faults(
    names: &Names,
    table: &Arc<TableDescriptor>,
    settings: &Settings,
) -> Result<bool, Error> {
    let (view, mut txn) = (SessionView::detached(names), begin(names).await);
    for at in (0..table.indexes.len()).filter(|at| table.indexes[*at].state == IndexState::Public) {
        let (rows, index) = (RowCodec::new(table)?, IndexCodec::new(table, at, &view)?);
        if !(Check { names, settings, rows, index }).is_balanced(&mut *txn).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A snapshot that no writer can abort.
async fn begin(names: &Names) -> Box<dyn KvTxn> {
    let options =
        TxnOptions { isolation: Isolation::RepeatableRead, read_only: true, ..TxnOptions::default() };
    let mut txn = names.db.store().begin(options);
    txn.observe().await;
    txn
}

/// Of one index.
struct Check<'a> {
    names: &'a Names,
    settings: &'a Settings,
    rows: RowCodec,
    index: IndexCodec,
}

fn hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = DefaultHasher::new();
    (key, value).hash(&mut hasher);
    hasher.finish().into()
}

impl Check<'_> {
    /// Those of the table and of the index.
    fn ranges(&self) -> [Option<KeyRange>; 2] {
        [0, self.index.index().id].map(|id| Some(index_range(self.rows.table().table_id, id)))
    }

    async fn page(
        &self,
        txn: &mut dyn KvTxn,
        rest: &mut Option<KeyRange>,
    ) -> Result<Option<Vec<(Bytes, Value)>>, Error> {
        let Some(range) = rest.take() else { return Ok(None) };
        tokio::task::yield_now().await;
        let page =
            txn.scan(&range, ScanOptions { reverse: false, rows_max: BATCH_ROWS }).await.map_err(kv_error)?;
        *rest = page.rest;
        Ok(Some(page.rows))
    }

    /// The entries that a stored row should have.
    fn entries(
        &self,
        key: &[u8],
        value: &[u8],
    ) -> Result<impl Iterator<Item = (Key, Value, bool)> + use<'_>, Error> {
        let settings = self.settings;
        settings.interrupt.check()?;
        self.index.entries(&self.rows, &self.rows.decode(key, value)?, settings)
    }

    async fn is_balanced(&self, txn: &mut dyn KvTxn) -> Result<bool, Error> {
        if self.index.index().method.is_vector() {
            let mut faults = Vec::new();
            return self.list(txn, &mut faults).await.map(|()| faults.is_empty());
        }
        let ([mut table, mut index], mut wanted, mut found) = (self.ranges(), 0, 0);
        while let Some(rows) = self.page(txn, &mut table).await? {
            for (key, value) in rows {
                wanted += self.entries(&key, &value)?.map(|e| hash(&e.0, &e.1)).sum::<u128>();
            }
        }
        while let Some(entries) = self.page(txn, &mut index).await? {
            found += entries.iter().map(|e| hash(&e.0, &e.1)).sum::<u128>();
        }
        Ok(wanted == found)
    }

    async fn list(&self, txn: &mut dyn KvTxn, out: &mut Vec<Vec<Datum>>) -> Result<(), Error> {
        if let Some(index) = VectorIndex::of(self.rows.table(), self.index.index()) {
            return self.list_of_vectors(&index, txn, out).await;
        }
        let [mut table, mut index] = self.ranges();
        while out.len() < FAULTS_MAX
            && let Some(rows) = self.page(txn, &mut table).await?
        {
            for (key, value) in rows {
                for (entry, primary, _) in self.entries(&key, &value)? {
                    if txn.get(&entry, Lock::None).await.map_err(kv_error)? != Some(primary) {
                        self.report("row without its entry", &key, &entry, out);
                    }
                }
            }
        }
        while out.len() < FAULTS_MAX
            && let Some(entries) = self.page(txn, &mut index).await?
        {
            for (entry, primary) in entries {
                let key = self.rows.key_of_entry(&primary);
                match txn.get(&key, Lock::None).await.map_err(kv_error)? {
                    None => self.report("entry without a row", &key, &entry, out),
                    Some(row) if self.entries(&key, &row)?.any(|e| e.0[..] == entry[..]) => {}
                    Some(_) => self.report("entry that differs from its row", &key, &entry, out),
                }
            }
        }
        Ok(())
    }

    fn report(&self, problem: &str, row: &[u8], entry: &[u8], out: &mut Vec<Vec<Datum>>) {
        let [row, entry] = [row, entry].map(|key| keys::show(key, &self.names.snapshot, self.settings));
        let table = self.rows.table();
        if out.len() < FAULTS_MAX {
            out.push(
                [&*table.schema, &table.name, &self.index.index().name, problem, &row, &entry]
                    .map(Datum::text)
                    .into(),
            );
        }
    }
}
