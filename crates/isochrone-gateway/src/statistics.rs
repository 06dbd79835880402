//! The statistics that the cluster shares: one record for each table, among the table's own keys.
//!
//! So the record is placed and removed with the rows. Backups and the global log read only the primary index,
//! and never meet it. A gateway that stores a record tells the others, which read it when they next need it.
//! One that misses the message finds the record when its own statistics have aged.
//!
//! Failure: nothing here fails a statement (STA4). A damaged record counts as absent and is overwritten.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::keyspace::index_prefix;
use isochrone_base::version::STATISTICS;
use isochrone_base::{Key, Timestamp, bank};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::schemas::is_temporary;
use isochrone_catalog::statistics::{TableStatistics, codec};
use isochrone_kv::{self as kv, BoxFuture, Isolation, KvTxn, Lock, TxnOptions};
use tracing::debug;

use crate::copies;
use crate::database::Database;
use crate::messages::Message;
use crate::services::Services;

/// Stands in place of an index id in the record's key.
const RECORD: u32 = u32::MAX - 1;
/// How long one read or one message may take. Then it is given up.
const READ_WAIT_MAX: Duration = Duration::from_secs(1);
/// The same for storing a record and announcing it.
const SAVE_WAIT_MAX: Duration = Duration::from_secs(5);
/// An automatic sample leaves a younger record alone, unless the table has grown by the factor.
const REWRITE_AFTER_US: u64 = 600_000_000;
const REWRITE_GROWTH: f64 = 2.0;

/// Why a sample was taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A user asked for it.
    Analyze,
    /// It was due.
    Automatic,
}

/// The key of a table's record. It is above all rows and index entries.
pub fn key(table_id: u32) -> Key {
    index_prefix(table_id, RECORD)
}

fn can_have_record(db: &Services, table: &TableDescriptor) -> bool {
    db.store().has_version(STATISTICS) && table.holds_rows() && !is_temporary(&table.schema)
}

/// The committed descriptor with the same rows. A temporary, new or dropped table has none.
pub fn committed(db: &Database, table: &TableDescriptor) -> Option<Arc<TableDescriptor>> {
    let root = db.catalog().current();
    let mut all = root.everywhere().filter_map(|catalog| catalog.table_by_oid(table.oid));
    all.find(|entry| entry.table.table_id == table.table_id).map(|entry| entry.table.clone())
}

async fn within<T>(
    db: &Services,
    wait_max: Duration,
    work: impl Future<Output = Result<T, kv::Error>>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = work => result.inspect_err(|error| debug!(%error, "statistics were not shared")).ok(),
        () = db.timer().sleep(wait_max) => None,
    }
}

async fn read(
    db: &Services,
    txn: &mut dyn KvTxn,
    table_id: u32,
) -> Result<Option<TableStatistics>, kv::Error> {
    let Some(bytes) = txn.get(&key(table_id), Lock::None).await? else { return Ok(None) };
    let record = codec::decode(bytes).inspect_err(|error| debug!(table_id, %error, "statistics are damaged"));
    // A damaged time must not keep all later samples out.
    Ok(record.ok().filter(|s| s.taken <= db.store().now().plus_micros(REWRITE_AFTER_US)))
}

/// Refreshes `Statistics::remote_share`, unless that was done lately.
pub async fn count_nodes(db: &Database) {
    if !db.statistics.claim_count(db.env().clock.monotonic_ns()) {
        return;
    }
    // A statement may be waiting, and the meta range may be in another region.
    let is_far = db.spans_regions() && !isochrone_base::bank::has("statistics-ask-another-region");
    if let Some(placement) = db.store().placement().filter(|_| is_far) {
        db.statistics.counted(placement.peers_up());
    } else if let Some(others) = within(db, READ_WAIT_MAX, db.store().gateways()).await {
        db.statistics.counted(others.len());
    }
}

/// May the table have a record that this gateway has not read?
pub fn needs_load(db: &Database, table: &TableDescriptor, now_ns: u64) -> bool {
    can_have_record(db, table) && db.statistics.needs_load(table, now_ns)
}

/// Reads a table's record. Returns whether that has changed the gateway's statistics, or `None` on failure.
pub fn load<'a>(db: &'a Database, table: &'a TableDescriptor) -> BoxFuture<'a, Option<bool>> {
    Box::pin(async move {
        if !can_have_record(db, table) {
            return Some(false);
        }
        let announced = db.statistics.announced(table);
        let options =
            TxnOptions { isolation: Isolation::ReadCommitted, read_only: true, ..TxnOptions::default() };
        let mut txn = db.store().begin(options);
        let Some(record) = within(db, READ_WAIT_MAX, read(db, &mut *txn, table.table_id)).await else {
            db.statistics.load_failed(table, db.env().clock.monotonic_ns());
            return None;
        };
        if record.is_some() {
            count_nodes(db).await;
        }
        Some(db.statistics.loaded(table, record, announced, db.env().clock.monotonic_ns()))
    })
}

/// Stores a sample of committed rows if it is worth a write, and tells the other gateways.
pub fn save<'a>(
    db: &'a Database,
    table: &'a TableDescriptor,
    new: &'a TableStatistics,
    cause: Cause,
) -> BoxFuture<'a, ()> {
    let work = async move {
        let store = db.store();
        let mut txn =
            store.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
        let old = read(db, &mut *txn, table.table_id).await?;
        // The table may have been dropped meanwhile, or altered by a transaction that is still open.
        if committed(db, table).is_none_or(|now| now.columns != table.columns) {
            return Ok(());
        }
        // Partitions may keep their rows in a region, and the record has values from all of them.
        let is_stored = table.primary.partitions == Default::default() && stays_home(db, table);
        let writes =
            if is_stored { is_worth_writing(old.as_ref(), new, cause, store.now()) } else { old.is_some() };
        if writes {
            txn.put(key(table.table_id), is_stored.then(|| codec::encode(new)))?;
            txn.set_max_ts(store.schema_lease());
            txn.commit().await?;
        } else if cause == Cause::Automatic || !is_stored {
            return Ok(());
        }
        announce(db, &Message::Statistics { table_id: table.table_id, taken: new.taken }).await
    };
    Box::pin(async move {
        if can_have_record(db, table) {
            within(db, SAVE_WAIT_MAX, work).await;
        }
    })
}

/// CY1.
fn stays_home(db: &Database, table: &TableDescriptor) -> bool {
    let (policy, root) = (db.policy(), db.catalog().current());
    let mut owners = root.everywhere().filter(|catalog| catalog.table_by_key_id(table.table_id).is_some());
    owners.all(|catalog| copies::may_hold(&policy, catalog, table.oid, &key(table.table_id)))
        || bank::has("statistics-leave-their-zone")
}

fn is_worth_writing(
    old: Option<&TableStatistics>,
    new: &TableStatistics,
    cause: Cause,
    now: Timestamp,
) -> bool {
    match (old, cause) {
        (_, Cause::Analyze) => old.is_none_or(|old| !old.says_the_same(new)),
        (None, Cause::Automatic) => !new.is_small(),
        (Some(old), Cause::Automatic) => {
            let has_grown = !new.is_small() && new.rows >= old.rows * REWRITE_GROWTH;
            let is_old = old.taken <= now.minus_micros(REWRITE_AFTER_US);
            (has_grown || is_old || old.last_index < new.last_index)
                && old.taken <= new.taken
                && !old.is_confirmed_by(new)
        }
    }
}

/// Tries each gateway once. A hint is no reason to revoke a lease, as `tell_gateways` would.
async fn announce(db: &Services, message: &Message) -> Result<(), kv::Error> {
    let mut calls = tokio::task::JoinSet::new();
    for node in db.store().gateways().await? {
        let (store, message) = (db.store().clone(), message.encode());
        calls.spawn(async move { store.ask_gateway(node, message, READ_WAIT_MAX).await });
    }
    while calls.join_next().await.is_some() {}
    Ok(())
}
