//! Where the catalog's rows are, and how they are read.
//!
//!     table 1, oid        a descriptor (`codec`); those of another database than the first have its oid as their index
//!     table 2             the version of the catalog: locked and raised by the commit of every DDL transaction
//!     table 2, index 1    no rows: keys whose row locks stand for objects and names
//!     table 3, oid        where a sequence stands (`sequences`)
//!
//! Invariants
//!   CAT1  Two DDL transactions never commit on the same version: each locks and writes the version key.

use std::sync::Arc;

use isochrone_base::keyspace::{
    COUNTER, FIRST_USER_TABLE, SEQUENCE_COUNTER, SEQUENCE_STATES, index_prefix, table_range,
};
use isochrone_base::{Key, Timestamp, Value, ordered};
use isochrone_kv as kv;
use isochrone_kv::{Isolation, KvStore, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::codec::{self, Descriptor};
use crate::descriptor::TableDescriptor;
use crate::oids::{FIRST_USER_OID, TEMPORARY_OIDS};
use crate::roles::RoleDescriptor;
use crate::snapshot::{CatalogSnapshot, FIRST_DATABASE};

/// Table id of descriptors.
const DESCRIPTORS: u32 = 1;
/// Table id of the version.
const VERSION: u32 = 2;
/// Table id of sequence states.
const SEQUENCES: u32 = SEQUENCE_STATES;
/// Rows per page when the catalog is read.
const LOAD_PAGE_ROWS: usize = 1_000;

/// The key of a descriptor in a database.
pub fn descriptor_key(database: u32, oid: u32) -> Key {
    let mut key = descriptors_of(database).start;
    ordered::put_u64(&mut key, u64::from(oid));
    key
}

/// The key of the comment on an object.
pub fn comment_key(database: u32, oid: u32) -> Key {
    let mut key = descriptor_key(database, oid);
    key.push(b'c');
    key
}

/// The key of the owner of an object and the privileges on it.
pub fn grants_key(database: u32, oid: u32) -> Key {
    [&descriptor_key(database, oid)[..], b"g"].concat()
}

/// The keys of all descriptors of a database.
pub fn descriptors_of(database: u32) -> isochrone_base::KeyRange {
    isochrone_base::KeyRange::prefix(&index_prefix(
        DESCRIPTORS,
        if database == FIRST_DATABASE { 0 } else { database },
    ))
}

/// The database of a descriptor's key.
pub(crate) fn database_of(key: &[u8]) -> Result<u32, Error> {
    match key.get(5..9).and_then(|index| index.try_into().ok()).map(u32::from_be_bytes) {
        Some(0) => Ok(FIRST_DATABASE),
        Some(database) => Ok(database),
        None => Err(Error::corrupted("the key of a descriptor")),
    }
}

/// The keys of the descriptors of all databases.
pub fn all_descriptors() -> isochrone_base::KeyRange {
    table_range(DESCRIPTORS)
}

/// The key of the catalog's version.
pub fn version_key() -> Key {
    index_prefix(VERSION, 0)
}

/// The key whose row lock stands for an object, or for a part of it or a name in it.
pub fn object_lock_key(database: u32, oid: u32, part: &[u8]) -> Key {
    [&index_prefix(VERSION, 1)[..], &database.to_be_bytes(), &oid.to_be_bytes(), part].concat()
}

/// The key of a sequence's state.
pub fn sequence_key(oid: u32) -> Key {
    let mut key = index_prefix(SEQUENCES, 0);
    ordered::put_u64(&mut key, u64::from(oid));
    key
}

/// The counter that oids come from.
pub fn oid_counter() -> Key {
    [&COUNTER[..], b"oid"].concat()
}

/// The counter that table ids come from.
fn table_id_counter() -> Key {
    [&COUNTER[..], b"table"].concat()
}

/// The counter of the times that oids were skipped. Since cluster version 4.
pub fn oid_skips_key() -> Key {
    [&COUNTER[..], b"skips"].concat()
}

/// The first of so many new oids. None is among [`TEMPORARY_OIDS`].
pub async fn new_oids(store: &Arc<dyn KvStore>, count: u32) -> Result<u32, Error> {
    loop {
        let n = store.add_counter(oid_counter(), count.into()).await.map_err(kv_error)?;
        let first = u32::try_from(n)
            .ok()
            .and_then(|n| n.checked_add(FIRST_USER_OID))
            .filter(|first| first.saturating_add(count) <= 1 << 30)
            .ok_or_else(|| Error::internal("out of oids"))?;
        if first + count <= TEMPORARY_OIDS.start || first >= TEMPORARY_OIDS.end {
            return Ok(first);
        }
        let rest = TEMPORARY_OIDS.end.saturating_sub(first + count);
        store.add_counter(oid_counter(), rest.into()).await.map_err(kv_error)?;
    }
}

/// The keys of the counter of oids, and of the states of all sequences.
pub fn counters() -> [isochrone_base::KeyRange; 3] {
    [oid_counter(), SEQUENCE_COUNTER.to_vec(), index_prefix(SEQUENCES, 0)]
        .map(|prefix| isochrone_base::KeyRange::prefix(&prefix))
}

/// None of the first `count` oids is taken from now on. Gateways give up those that they have taken when they
/// next read the catalog.
pub async fn skip_oids(store: &Arc<dyn KvStore>, count: u64) -> Result<(), Error> {
    let given = store.add_counter(oid_counter(), 0).await.map_err(kv_error)?;
    store.add_counter(oid_counter(), count.saturating_sub(given)).await.map_err(kv_error)?;
    if store.has_version(isochrone_base::version::REGIONS) {
        store.add_counter(oid_skips_key(), 1).await.map_err(kv_error)?;
    }
    Ok(())
}

/// The first of so many new table ids.
pub async fn new_table_ids(store: &Arc<dyn KvStore>, count: u32) -> Result<u32, Error> {
    let n = store.add_counter(table_id_counter(), count.into()).await.map_err(kv_error)?;
    u32::try_from(n)
        .ok()
        .and_then(|n| n.checked_add(FIRST_USER_TABLE))
        .filter(|first| first.saturating_add(count) <= isochrone_base::keyspace::TEMPORARY_TABLES.start)
        .ok_or_else(|| Error::internal("out of table ids"))
}

/// The table ids that have been given out.
pub async fn table_ids_given(store: &dyn KvStore) -> Result<std::ops::Range<u32>, Error> {
    let row = isochrone_jobs::state::get(store, &table_id_counter()).await?;
    let end = kv::counter_value(row.as_ref()).map_err(kv_error)?.saturating_add(FIRST_USER_TABLE.into());
    Ok(FIRST_USER_TABLE..end.min(isochrone_base::keyspace::TEMPORARY_TABLES.start.into()) as u32)
}

/// An id for an index of this table, `at_least` as high as given, never given out before: what a transaction that did
/// not commit has written under its id, or removes later, must not meet the entries of another index.
pub async fn new_index_id(store: &Arc<dyn KvStore>, table: u32, at_least: u32) -> Result<u32, Error> {
    let key = index_counter(table);
    let mut id = store.add_counter(key.clone(), 1).await.map_err(kv_error)?;
    if let Some(short) = u64::from(at_least).checked_sub(id).filter(|n| *n > 0) {
        // Ids below come from the table's own count, when it was made. Of those we take now, the last is ours.
        id = store.add_counter(key, short).await.map_err(kv_error)? + short - 1;
    }
    u32::try_from(id).map_err(|_| Error::internal("out of index ids"))
}

/// The same as part of a transaction, which commits only if nobody else has taken the id. Nothing may be written or
/// removed under it before that.
pub async fn claim_index_id(txn: &mut dyn KvTxn, table: u32, at_least: u32) -> Result<u32, Error> {
    let key = index_counter(table);
    let row = txn.get(&key, Lock::None).await.map_err(kv_error)?;
    let id = kv::counter_value(row.as_ref()).map_err(kv_error)?.max(at_least.into());
    txn.put(key, Some(kv::counter_bytes(id.saturating_add(1)))).map_err(kv_error)?;
    u32::try_from(id).map_err(|_| Error::internal("out of index ids"))
}

fn index_counter(table: u32) -> Key {
    [&COUNTER[..], b"index", &table.to_be_bytes()].concat()
}

/// The version in its row.
pub fn decode_version(value: Option<&Value>) -> Result<u64, Error> {
    match value {
        None => Ok(0),
        Some(v) => {
            let bytes: [u8; 8] =
                v[..].try_into().map_err(|_| Error::corrupted("the catalog's version does not decode"))?;
            Ok(u64::from_be_bytes(bytes))
        }
    }
}

/// The version of the catalog that is committed now.
pub async fn newest_version(store: &Arc<dyn KvStore>) -> Result<u64, Error> {
    let options =
        TxnOptions { isolation: Isolation::ReadCommitted, read_only: true, ..TxnOptions::default() };
    decode_version(store.begin(options).get(&version_key(), Lock::None).await.map_err(kv_error)?.as_ref())
}

/// Reads the whole catalog as the transaction sees it.
pub async fn load(txn: &mut dyn KvTxn) -> Result<CatalogSnapshot, Error> {
    let mut snapshot = CatalogSnapshot::default();
    let version = txn.get(&version_key(), Lock::None).await.map_err(kv_error)?;
    snapshot.version = decode_version(version.as_ref())?;
    // The first database comes first, and says which others there are.
    let mut rest = Some(all_descriptors());
    while let Some(range) = rest {
        let options = ScanOptions { reverse: false, rows_max: LOAD_PAGE_ROWS };
        let page = txn.scan(&range, options).await.map_err(kv_error)?;
        for (key, value) in page.rows {
            let database = database_of(&key)?;
            let root = &mut snapshot;
            let descriptor = codec::decode(value)?;
            if let Descriptor::Database(d) = descriptor {
                root.put_database(d);
                continue;
            }
            let Some(snapshot) = root.part(database) else { continue };
            add(snapshot, descriptor);
        }
        rest = page.rest;
    }
    snapshot.share_roles();

    // How old a descriptor is was not stored: it was true when it was read, which is all that is known.
    snapshot.set_valid_from(&|_| true, txn.read_ts());
    Ok(snapshot)
}

/// Puts a descriptor into the catalog of its database.
pub fn add(snapshot: &mut CatalogSnapshot, descriptor: Descriptor) {
    match descriptor {
        Descriptor::Table(t) => snapshot.put_table(t, Timestamp::MIN),
        Descriptor::Sequence(s) => snapshot.put_sequence(s),
        Descriptor::Schema(s) => snapshot.put_schema(s),
        Descriptor::Extension(e) => snapshot.put_extension(e),
        Descriptor::Type(t) => snapshot.types.insert(t.ty.oid(), t.into()),
        Descriptor::Enum(e) => snapshot.enums.insert(e.oid, e.into()),
        Descriptor::Publication(p) => _ = snapshot.publications.insert(p.oid, p.into()),
        Descriptor::Routine(r) => snapshot.routines.put(r.oid, Some(r)),
        Descriptor::Object(o) => snapshot.objects.put(o.oid, Some(o.into())),
        Descriptor::Comment(c) => snapshot.put_comment(c.oid, Some(c)),
        Descriptor::Role(r) => _ = Arc::make_mut(&mut snapshot.roles).0.insert(r.oid, r.into()),
        Descriptor::Grants(g) => snapshot.grants.insert(g.oid, g.into()),
        Descriptor::Database(_) => {}
    }
}

/// The descriptor that a table had at the transaction's snapshot.
pub async fn table_at_snapshot(
    txn: &mut dyn KvTxn,
    database: u32,
    oid: u32,
) -> Result<Option<TableDescriptor>, Error> {
    let row = txn.peek(&descriptor_key(database, oid)).await.map_err(kv_error)?;
    Ok(match row.map(codec::decode).transpose()? {
        Some(Descriptor::Table(then)) => Some(then),
        Some(_) | None => None,
    })
}

impl RoleDescriptor {
    /// The key of its descriptor.
    pub fn key(&self) -> Key {
        let mut key = descriptor_key(FIRST_DATABASE, self.oid);
        key.extend(self.is_displaced.then_some(b'r'));
        key
    }
}
