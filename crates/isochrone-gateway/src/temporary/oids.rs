//! The oids of temporary schemas, relations and sequences. A gateway gives them out by itself, from a range
//! that no stored object uses (ADR 117).
//!
//! Invariant TM2: an oid, and the state of the sequence that it names, last exactly as long as a transaction,
//! a savepoint or a session's schema refers to them. Meanwhile the gateway gives that oid to nobody else.
//!
//! Sessions of different gateways may have the same oid. Neither can see the other's object.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::bank;
use isochrone_base::sync::lock;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::codec::Descriptor;
use isochrone_catalog::oids::TEMPORARY_OIDS;
use isochrone_types::Error;

use crate::database::Database;

const COUNT: u32 = TEMPORARY_OIDS.end - TEMPORARY_OIDS.start;
/// Gateways begin so far apart, so that `pg_locks` seldom shows one oid for two tables.
const OFFSET_PER_NODE: u32 = 4_096;

/// The oids that a gateway has given out.
#[derive(Default)]
pub(crate) struct TemporaryOids(Mutex<Given>);

#[derive(Default)]
struct Given {
    /// How many oids were tried. It wraps, so a freed oid rests for as long as possible.
    tried: u32,
    in_use: BTreeMap<u32, Weak<TemporaryOid>>,
}

impl Given {
    /// `None` once half of the range is in use, which keeps the search short.
    fn next_free(&mut self, node: u32) -> Option<u32> {
        while self.in_use.len() < COUNT as usize / 2 {
            let oid =
                TEMPORARY_OIDS.start + self.tried.wrapping_add(node.wrapping_mul(OFFSET_PER_NODE)) % COUNT;
            self.tried = self.tried.wrapping_add(1);
            if !self.in_use.contains_key(&oid) || bank::has("temporary-oid-given-twice") {
                self.in_use.insert(oid, Weak::new());
                return Some(oid);
            }
        }
        None
    }
}

/// Does a relation, a schema or the counter of a sequence have this oid?
fn is_in(catalog: &CatalogSnapshot, oid: u32) -> bool {
    catalog.name_of(oid).is_some()
        || catalog.schemas().any(|(_, own)| own == oid)
        || catalog.sequences().any(|sequence| sequence.counter == oid)
}

/// An oid in use. It is free again when this is dropped.
#[derive(Debug)]
pub struct TemporaryOid {
    db: Weak<Database>,
    oid: u32,
    /// Of a table: the last id that one of its indexes got.
    last_index_id: AtomicU32,
}

impl TemporaryOid {
    /// A new one. It comes from the cluster's counter if the gateway has too many in use, or if a stored
    /// object has the next one.
    pub async fn new(db: &Arc<Database>) -> Result<Arc<TemporaryOid>, Error> {
        let given = &db.cleanup.temporary_oids.0;
        let free = lock(given).next_free(db.store().node().0);
        // Before cluster version 4, the counter could reach this range.
        let is_stored = |oid| db.catalog().current().everywhere().any(|catalog| is_in(catalog, oid));
        let oid = match free {
            Some(oid) if !is_stored(oid) => oid,
            _ => {
                free.and_then(|oid| lock(given).in_use.remove(&oid));
                db.new_oid().await?
            }
        };
        // A cursor may have used an earlier sequence of this oid after that was dropped.
        db.sequences().forget(oid);
        let new = Arc::new(TemporaryOid { db: Arc::downgrade(db), oid, last_index_id: AtomicU32::new(0) });
        lock(given).in_use.insert(oid, Arc::downgrade(&new));
        Ok(new)
    }

    /// The one with this number, if it is in use.
    pub fn find(db: &Database, oid: u32) -> Option<Arc<TemporaryOid>> {
        lock(&db.cleanup.temporary_oids.0).in_use.get(&oid)?.upgrade()
    }

    /// Those that a descriptor needs.
    pub fn all_of(db: &Database, descriptor: &Descriptor) -> Vec<Arc<TemporaryOid>> {
        let oids: Vec<u32> = match descriptor {
            Descriptor::Table(table) => {
                table.foreign_keys.iter().map(|key| key.oid).chain([table.oid]).collect()
            }
            Descriptor::Sequence(sequence) => vec![sequence.oid, sequence.counter],
            _ => Vec::new(),
        };
        oids.into_iter().filter_map(|oid| TemporaryOid::find(db, oid)).collect()
    }

    /// Its number.
    pub fn get(&self) -> u32 {
        self.oid
    }

    /// An id that no index of the table with this oid has had. Only its session calls this.
    pub fn new_index_id(&self, at_least: u32) -> u32 {
        let id = at_least.max(self.last_index_id.load(Ordering::Relaxed) + 1);
        self.last_index_id.store(id, Ordering::Relaxed);
        id
    }
}

impl Drop for TemporaryOid {
    fn drop(&mut self) {
        if let Some(db) = self.db.upgrade() {
            db.sequences().forget(self.oid);
            lock(&db.cleanup.temporary_oids.0).in_use.remove(&self.oid);
        }
    }
}
