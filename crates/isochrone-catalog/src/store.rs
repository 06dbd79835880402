//! Where the catalog's rows are, and the gateway's cached snapshot of them.
//!
//!     table 1, oid        a descriptor (`codec`); those of another database than the first have its oid as their index
//!     table 2             the version of the catalog: locked and raised by the commit of every DDL transaction
//!     table 2, index 1    no rows: keys whose row locks stand for objects and names
//!     table 3, oid        where a sequence stands (`sequences`)
//!
//! Invariants
//!   CAT1  Two DDL transactions never commit on the same version: each locks and writes the version key.
//!   CAT2  The cached snapshot never goes back: `publish` keeps the higher version.
//!   CAT3  A DDL statement's transaction has returned only after its snapshot was published here, and every other gateway
//!         was told of it or has lost its schema lease ([`crate::gateways`]).
//!   CAT4  Nobody uses a stale snapshot: it is fresh when the catalog has been read after the invalidation, not when
//!         somebody begins to read.
//!   CAT5  The first reading under a new schema lease (at the start, or after one was lost) comes behind a write of the
//!         version key, the *fence*: a DDL transaction that was committing, and may not have told this gateway, is
//!         waited for or fails by CAT1; one that reads the version later finds our lease.
//!
//! Failure: a COMMIT whose outcome is unknown marks the cache as stale; the next statement reads the catalog again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use isochrone_base::keyspace::{COUNTER, FIRST_USER_TABLE, index_prefix, table_range};
use isochrone_base::{Key, Timestamp, Value, ordered};
use isochrone_kv::{self as kv, BoxFuture, Isolation, KvStore, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::codec::{self, Descriptor};
use crate::descriptor::TableDescriptor;
use crate::snapshot::{CatalogSnapshot, FIRST_DATABASE};

/// Table id of descriptors.
const DESCRIPTORS: u32 = 1;
/// Table id of the version.
const VERSION: u32 = 2;
/// Table id of sequence states.
const SEQUENCES: u32 = 3;
/// First oid of user objects, as in PostgreSQL.
pub const FIRST_USER_OID: u32 = 16_384;
/// How long the fence (CAT5) waits for a DDL transaction that is under way, before it makes it fail.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often the fence is tried again when it meets a DDL transaction that commits; then 40001.
const FENCE_ATTEMPTS_MAX: usize = 20;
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

/// A new oid, never given out before.
pub async fn new_oid(store: &Arc<dyn KvStore>) -> Result<u32, Error> {
    let n = store.add_counter(oid_counter(), 1).await.map_err(kv_error)?;
    u32::try_from(n)
        .ok()
        .and_then(|n| n.checked_add(FIRST_USER_OID))
        .filter(|oid| *oid < 1 << 30)
        .ok_or_else(|| Error::internal("out of oids"))
}

/// A new id for a table's keys, never given out before.
pub async fn new_table_id(store: &Arc<dyn KvStore>) -> Result<u32, Error> {
    new_table_ids(store, 1).await
}

/// The keys of the counter of oids, and of the states of all sequences.
pub fn counters() -> [isochrone_base::KeyRange; 3] {
    [oid_counter(), [&COUNTER[..], b"seq"].concat(), index_prefix(SEQUENCES, 0)]
        .map(|prefix| isochrone_base::KeyRange::prefix(&prefix))
}

/// None of the first `count` oids is given out from now on.
pub async fn skip_oids(store: &Arc<dyn KvStore>, count: u64) -> Result<(), Error> {
    let given = store.add_counter(oid_counter(), 0).await.map_err(kv_error)?;
    store.add_counter(oid_counter(), count.saturating_sub(given)).await.map(drop).map_err(kv_error)
}

/// The first of so many new table ids.
pub async fn new_table_ids(store: &Arc<dyn KvStore>, count: u32) -> Result<u32, Error> {
    let n = store.add_counter(table_id_counter(), count.into()).await.map_err(kv_error)?;
    u32::try_from(n)
        .ok()
        .and_then(|n| n.checked_add(FIRST_USER_TABLE))
        .filter(|first| first.saturating_add(count) <= isochrone_base::keyspace::LARGE_OBJECTS)
        .ok_or_else(|| Error::internal("out of table ids"))
}

/// The table ids that have been given out.
pub(crate) async fn table_ids_given(store: &dyn KvStore) -> Result<std::ops::Range<u32>, Error> {
    let row = isochrone_jobs::state::get(store, &table_id_counter()).await?;
    let end = kv::counter_value(row.as_ref()).map_err(kv_error)?.saturating_add(FIRST_USER_TABLE.into());
    Ok(FIRST_USER_TABLE..end.min(isochrone_base::keyspace::LARGE_OBJECTS.into()) as u32)
}

/// An id for an index of this table, `at_least` as high as given, never given out before: what a transaction that did
/// not commit has written under its id, or removes later, must not meet the entries of another index.
pub async fn new_index_id(store: &Arc<dyn KvStore>, table: u32, at_least: u32) -> Result<u32, Error> {
    let mut key = [&COUNTER[..], b"index"].concat();
    key.extend_from_slice(&table.to_be_bytes());
    let mut id = store.add_counter(key.clone(), 1).await.map_err(kv_error)?;
    if let Some(short) = u64::from(at_least).checked_sub(id).filter(|n| *n > 0) {
        // Ids below come from the table's own count, when it was made. Of those we take now, the last is ours.
        id = store.add_counter(key, short).await.map_err(kv_error)? + short - 1;
    }
    u32::try_from(id).map_err(|_| Error::internal("out of index ids"))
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
            let database = match key.get(5..9).and_then(|index| index.try_into().ok()).map(u32::from_be_bytes)
            {
                Some(0) => FIRST_DATABASE,
                Some(database) => database,
                None => return Err(Error::corrupted("the key of a descriptor")),
            };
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
        Descriptor::Type(t) => _ = snapshot.types.insert(t.ty.oid(), t.into()),
        Descriptor::Enum(e) => _ = snapshot.enums.insert(e.oid, e.into()),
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

/// CAT5: writes the version key as it is. A commit that holds the key for longer than `wait_max` fails.
pub(crate) async fn fence(store: &Arc<dyn KvStore>, wait_max: Duration) -> Result<(), Error> {
    let key = version_key();
    let mut last = None;
    for _ in 0..FENCE_ATTEMPTS_MAX {
        let mut txn = store.begin(TxnOptions {
            isolation: Isolation::ReadCommitted,
            lock_wait_max: wait_max,
            max_ts: store.schema_lease(),
            ..TxnOptions::default()
        });
        // A short DDL transaction is waited for; a long one is not: it is told by its COMMIT, and runs again.
        let row = match txn.get(&key, Lock::Exclusive).await {
            Err(kv::Error::LockTimeout(_)) => txn.get(&key, Lock::None).await,
            other => other,
        };
        let version = decode_version(row.map_err(kv_error)?.as_ref())?;
        txn.put(key.clone(), Some(version.to_be_bytes().to_vec().into())).map_err(kv_error)?;
        match txn.commit().await {
            Ok(_) => return Ok(()),
            // Once more is harmless, whatever became of it.
            Err(e @ (kv::Error::Serialization(_) | kv::Error::Deadlock | kv::Error::Unknown(_))) => {
                last = Some(e);
            }
            Err(e) => return Err(kv_error(e)),
        }
    }
    Err(last.map_or_else(|| Error::internal("the fence was not tried"), kv_error))
}

/// The gateway's cached catalog.
#[derive(Debug)]
pub struct CatalogCache {
    current: RwLock<Arc<CatalogSnapshot>>,
    stamp: AtomicU64,
    /// Invalidations so far.
    invalidations: AtomicU64,
    /// Invalidations before the read of the catalog that `current` came from began.
    settled: AtomicU64,
    /// Times that the schema lease was lost; the start counts as one.
    losses: AtomicU64,
    /// How many of them the fence (CAT5) is behind.
    fenced: AtomicU64,
    /// There is a version at least this high: others told us.
    version_told: AtomicU64,
    /// This gateway has told all others of a version at least this high.
    pub(crate) announced: AtomicU64,
    /// Held by who reads the catalog: others wait for what comes of it.
    reading: tokio::sync::Mutex<()>,
}

impl Default for CatalogCache {
    fn default() -> CatalogCache {
        let snapshot = CatalogSnapshot::default();
        CatalogCache {
            stamp: AtomicU64::new(snapshot.stamp),
            current: RwLock::new(Arc::new(snapshot)),
            invalidations: AtomicU64::new(1),
            settled: AtomicU64::new(0),
            losses: AtomicU64::new(1),
            fenced: AtomicU64::new(0),
            version_told: AtomicU64::new(0),
            announced: AtomicU64::new(0),
            reading: tokio::sync::Mutex::default(),
        }
    }
}

impl CatalogCache {
    /// The committed catalog. No lock is held across an await: this only clones.
    pub fn current(&self) -> Arc<CatalogSnapshot> {
        self.current.read().expect("no panic while the lock is held").clone()
    }

    /// The stamp of [`CatalogCache::current`], for a check without touching the lock.
    pub fn stamp(&self) -> u64 {
        self.stamp.load(Ordering::Acquire)
    }

    /// Must the catalog be read again before it is used?
    pub fn is_stale(&self) -> bool {
        self.settled.load(Ordering::Acquire) != self.invalidations.load(Ordering::Acquire)
    }

    /// The outcome of a change is not known: the cache cannot be trusted.
    pub fn mark_stale(&self) {
        self.invalidations.fetch_add(1, Ordering::AcqRel);
    }

    /// Another gateway has committed this version of the catalog: ours is stale until it has been read.
    pub fn expect_version(&self, version: u64) {
        self.version_told.fetch_max(version, Ordering::AcqRel);
        self.mark_stale();
    }

    /// The schema lease was lost: anything may have changed since.
    pub fn lease_lost(&self) {
        self.losses.fetch_add(1, Ordering::AcqRel);
        self.mark_stale();
    }

    /// How often the schema lease was lost so far. As long as it stays the same, every lease the store shows belongs to
    /// one unbroken row of them, because the store says that one was lost before it shows the next.
    pub fn losses(&self) -> u64 {
        self.losses.load(Ordering::Acquire)
    }

    /// CAT2: takes a snapshot with a higher version.
    pub fn publish(&self, snapshot: Arc<CatalogSnapshot>) {
        let mut current = self.current.write().expect("no panic while the lock is held");
        if snapshot.version > current.version {
            self.stamp.store(snapshot.stamp, Ordering::Release);
            *current = snapshot;
        }
    }

    /// CAT4: reads the catalog from the store if it is stale, or waits for who does. False: the schema lease has ended
    /// or was lost meanwhile, or our clock is still behind a version that we were told of; to be tried again.
    /// `under_new_lease` runs behind the fence, before anybody may use the catalog.
    pub fn refresh<'a>(
        &'a self,
        store: &'a Arc<dyn KvStore>,
        under_new_lease: BoxFuture<'a, Result<(), Error>>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if !self.is_stale() {
                return Ok(true);
            }
            let _reading = self.reading.lock().await;
            // This read does not cover an invalidation that arrives during it.
            let invalidations = self.invalidations.load(Ordering::Acquire);
            if self.settled.load(Ordering::Acquire) == invalidations {
                return Ok(true);
            }
            let losses = self.losses();
            let lease = store.schema_lease();
            if lease != Timestamp::MAX && self.fenced.load(Ordering::Acquire) != losses {
                // The fence must stand behind the lease: only who looks for leases after it will find us.
                if lease <= store.now() || self.losses() != losses {
                    return Ok(false);
                }
                fence(store, FENCE_WAIT_MAX).await?;
            }
            if self.fenced.load(Ordering::Acquire) != losses {
                under_new_lease.await?;
            }
            let told = self.version_told.load(Ordering::Acquire);
            let options =
                TxnOptions { isolation: Isolation::RepeatableRead, read_only: true, ..TxnOptions::default() };
            let mut txn = store.begin(options);
            let mut snapshot = match load(&mut *txn).await {
                Ok(snapshot) if snapshot.version >= told => snapshot,
                // DDL that commits during the read is no conflict of the statement that waits for it.
                Err(e) if e.sqlstate != SqlState::SERIALIZATION_FAILURE => return Err(e),
                _ => return Ok(false),
            };
            let mut current = self.current.write().expect("no panic while the lock is held");
            // Every committed change raises the version (CAT1): at the same one the catalog is the same, and so plans stay.
            if snapshot.version > current.version {
                snapshot.keep_valid_from(&current);
                self.stamp.store(snapshot.stamp, Ordering::Release);
                *current = Arc::new(snapshot);
            }
            self.fenced.store(losses, Ordering::Release);
            self.settled.store(invalidations, Ordering::Release);
            Ok(true)
        })
    }
}
