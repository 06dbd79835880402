//! Takes the table ids that a transaction drops, truncates or rewrites to the records of dropped tables.
//!
//! Those records are named by the commit timestamp, which the transaction cannot know. So it writes an
//! *intent*, and a second transaction replaces that with the records.
//!
//! Invariant SW4: from cluster version 4, a table id leaves the catalog in the transaction that writes its
//! intent. Whoever reads the records of dropped tables first completes the intents that are there.

use std::collections::BTreeSet;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, Timestamp, bank, version};
use isochrone_catalog::CatalogSnapshot;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{Isolation, KvStore, KvTxn, Lock, TxnOptions};
use isochrone_log::retention::record_name;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::Dropped;

/// The table ids that one transaction retires.
#[derive(Debug)]
pub struct Retirement {
    /// The key of its intent, if it has one.
    intent: Option<Key>,
    /// Each id with its encoded [`Dropped`]. That is empty if the rows are not kept.
    tables: Vec<(u32, Bytes)>,
}

impl Retirement {
    /// Writes the intent, given the root catalogs around the commit. The rows of unlogged tables,
    /// materialized views and dropped databases are not kept.
    pub fn begin(
        txn: &mut dyn KvTxn,
        mut ids: BTreeSet<u32>,
        [before, after]: [&CatalogSnapshot; 2],
    ) -> Result<Retirement, Error> {
        let (keeps, mut tables) = (txn.has_version(version::RECOVERY), Vec::new());
        let remains =
            |old: &&CatalogSnapshot| keeps && after.everywhere().any(|new| new.database == old.database);
        for catalog in before.everywhere().filter(remains) {
            for table in
                catalog.tables().filter(|table| table.is_publishable() && ids.remove(&table.table_id))
            {
                tables.push((table.table_id, Dropped::encode(catalog, table)));
            }
        }
        tables.extend(ids.into_iter().map(|id| (id, Bytes::new())));
        let is_durable = txn.has_version(version::DURABLE_CLEANUP) && !bank::has("drop-writes-no-intent");
        let intent = is_durable.then(|| Space::Retiring.key(after.version.to_be_bytes()));
        if let Some(key) = &intent {
            let mut row = Vec::new();
            for (id, record) in &tables {
                put_u64(&mut row, (*id).into());
                put_bytes(&mut row, record);
            }
            txn.put(key.clone(), Some(row.into())).map_err(kv_error)?;
        }
        Ok(Retirement { intent, tables })
    }

    pub(crate) fn decode(key: Key, row: Bytes) -> Result<Retirement, Error> {
        let (mut r, mut tables) = (Reader::new(row), Vec::new());
        while r.remaining() > 0 {
            tables.push((r.u32()?, r.bytes()?));
        }
        Ok(Retirement { intent: Some(key), tables })
    }

    pub(crate) fn table_ids(&self) -> impl Iterator<Item = u32> {
        self.tables.iter().map(|(id, _)| *id)
    }

    /// Writes the records of the commit at `at`, unless another gateway has done so.
    pub async fn complete(self, store: &dyn KvStore, at: Timestamp) -> Result<(), Error> {
        let records = Vec::from_iter(self.tables.into_iter().map(|(id, record)| {
            let space = if record.is_empty() { Space::Dropped } else { Space::Kept };
            (space.key(record_name(at, id)), record)
        }));
        let Some(intent) = self.intent else { return store.bulk_write(records).await.map_err(kv_error) };
        let mut txn =
            store.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
        if txn.get_newest(&intent, Lock::Exclusive).await.map_err(kv_error)?.is_none() {
            return Ok(());
        }
        txn.put(intent, None).map_err(kv_error)?;
        records.into_iter().try_for_each(|(key, record)| txn.put(key, Some(record))).map_err(kv_error)?;
        txn.commit().await.map(drop).map_err(kv_error)
    }

    /// Completes the intents that their own gateways have not, or not yet.
    pub(super) async fn complete_all(store: &dyn KvStore) -> Result<(), Error> {
        for (name, row) in Space::Retiring.rows(store, &[]).await? {
            let key = Space::Retiring.key(name);
            // If the intent is gone by now, this finds a wrong moment, which is then not used.
            let at = state::first_moment(store, &key, store.now(), |row| row.is_some()).await?;
            Retirement::decode(key, row)?.complete(store, at).await?;
        }
        Ok(())
    }
}
