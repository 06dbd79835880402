//! Keeps the writes of pinned keys within their strict constraints (ADR 115).
//!
//! Every commit, staged piece, bulk write and append to a topic passes [`place`]. That finds each key's zone
//! in the committed catalog, or in what a schema change has [`Declared`] of storage that it has not committed
//! yet. For keys that it has not seen since the catalog or the settings changed, it asks the shard's leader.
//!
//! Invariants
//!   ZR1  A gateway sends a write of a strictly pinned key only after a leader has named only admitted
//!        holders of it, which then stays so (ZR2). The exception is an index that had entries when it was
//!        pinned.
//!   ZR3  From its first write until it is gone, pinned storage is in the committed catalog or has a record
//!        ([`detached`]). So the controller and all leaders know its zone.
//!
//! Failure: a write whose keys cannot be placed fails with 57P03, and has stored nothing.

pub(crate) mod detached;
pub(crate) mod exposure;
mod review;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::sync::lock;
use isochrone_base::{Key, KeyRange, RangeSet, Timestamp, bank, keyspace};
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_kv::{BoxFuture, Error};
use isochrone_placement::{Detached, Policy, Residency, Settings, Target};
use tokio::task::JoinSet;

pub use self::detached::poll;
use self::detached::{Owner, Record};
pub use self::review::{MOVING, Whereabouts};
use crate::cleanup::Reservation;
use crate::database::Database;
use crate::placement::localities;

/// Ranges that one write has placed at the same time. The others follow in further rounds.
const PLACED_AT_ONCE: usize = 16;
/// Ranges that are remembered as placed. Past that, leaders are asked again.
const REMEMBERED_MAX: usize = 10_000;

/// The keys that may be written without asking.
#[derive(Default, Debug)]
struct Cleared(Mutex<RangeSet>);

impl Cleared {
    fn add(&self, range: KeyRange) {
        let mut all = lock(&self.0);
        *all = if all.len() < REMEMBERED_MAX { all.union(&range.into()) } else { range.into() };
    }
}

/// The pinned keys of one table id, as a schema change has them.
#[derive(Debug)]
struct Declaration {
    /// In key order.
    spans: Vec<(Record, Residency)>,
    is_stored: AtomicBool,
    cleared: Arc<Cleared>,
    /// Keeps the records from being swept.
    _reservation: Reservation,
}

impl Declaration {
    fn span_of(&self, key: &[u8]) -> Option<&(Record, Residency)> {
        let behind = self.spans.partition_point(|(record, _)| record.keys.range.start[..] <= *key);
        self.spans[..behind].last().filter(|(record, _)| record.keys.range.contains(key))
    }
}

/// Storage whose zones this gateway knows, although the committed catalog does not, until this is dropped.
#[derive(Default, Debug)]
pub struct Declared(Vec<Arc<Declaration>>);

impl Declared {
    /// Keeps more for as long.
    pub fn extend(&mut self, more: Declared) {
        self.0.extend(more.0);
    }
}

/// What a gateway knows of the places of pinned keys.
#[derive(Default)]
pub(crate) struct Places {
    /// By table id, the newest last.
    declared: Mutex<BTreeMap<u32, Vec<Weak<Declaration>>>>,
    /// What was cleared under the committed policy that was used last.
    committed: Mutex<Option<(Arc<Policy>, Arc<Cleared>)>>,
}

impl Database {
    /// Declares the storage with these table ids, as an uncommitted catalog has it. That is a root, or the
    /// catalog of one database. It reads and writes nothing.
    pub fn declare(&self, catalog: &CatalogSnapshot, table_ids: impl IntoIterator<Item = u32>) -> Declared {
        let Some(coverage) = self.coverage(catalog) else { return Declared::default() };
        let (root, mut all) = (self.catalog().current(), Vec::new());
        for table_id in table_ids {
            let found = catalog.everywhere().find_map(|c| Some((c, c.table_by_key_id(table_id)?.table.oid)));
            let Some((catalog, oid)) = found else { continue };
            all.extend(self.declare_spans(table_id, None, coverage.divide(&keyspace::table_range(table_id))));
            if catalog.regions().is_some() && root.of(catalog.database).table_by_oid(oid).is_none() {
                let journals = KeyRange::prefix(&keyspace::journal_prefix(catalog.database, &[oid]));
                let owner = Owner::Journals { oid, table_id };
                all.extend(self.declare_spans(table_id, Some(owner), coverage.divide(&journals)));
            }
        }
        Declared(all)
    }

    /// Has a schema change declared the journals that begin with this key?
    pub(crate) fn has_declared_journals(&self, prefix: &[u8]) -> bool {
        let declared = lock(&self.schema.places.declared);
        let mut all = declared.get(&keyspace::JOURNALS).into_iter().flatten().filter_map(Weak::upgrade);
        all.any(|own| own.spans.iter().any(|(record, _)| record.keys.range.start.starts_with(prefix)))
    }

    /// Those of the keys for which a schema change has declared a pin, which the committed catalog may lack.
    pub(crate) fn declared_among<'k>(&self, keys: &[&'k [u8]]) -> BTreeSet<&'k [u8]> {
        let declared = lock(&self.schema.places.declared);
        let is_declared = |key: &&[u8]| {
            let all = keyspace::table_of(key).and_then(|table| declared.get(&table));
            all.into_iter().flatten().filter_map(Weak::upgrade).any(|own| own.span_of(key).is_some())
        };
        keys.iter().copied().filter(is_declared).collect()
    }

    /// Declares the storage of a definition that the catalog of its database does not have yet.
    pub fn declare_table(&self, catalog: &CatalogSnapshot, table: &TableDescriptor) -> Declared {
        if self.strict_settings().is_none() {
            return Declared::default();
        }
        let mut catalog = catalog.edit();
        catalog.put_table(table.clone(), Timestamp::MIN);
        self.declare(&catalog, [table.table_id])
    }

    /// The same for a table id that lies in no zone but that of its database.
    pub fn declare_in_database(&self, catalog: &CatalogSnapshot, table_id: u32) -> Declared {
        let Some(stored) = self.strict_settings() else { return Declared::default() };
        let settings = localities::imply(catalog, Settings::clone(&stored));
        let values = settings.values_of([Target::Database(catalog.database)]);
        let keys = Detached { range: keyspace::table_range(table_id), values };
        Declared(Vec::from_iter(self.declare_spans(table_id, None, vec![keys])))
    }

    /// `journals`: the keys are not the table's own, but those of its journals.
    fn declare_spans(
        &self,
        table_id: u32,
        journals: Option<Owner>,
        all: Vec<Detached>,
    ) -> Option<Arc<Declaration>> {
        if keyspace::TEMPORARY_TABLES.contains(&table_id) || bank::has("new-storage-is-not-declared") {
            return None;
        }
        let (policy, root, mut spans) = (self.policy(), self.catalog().current(), Vec::new());
        for keys in all {
            let zone = policy.zone_with(&keys.values);
            let owner = journals.unwrap_or_else(|| Owner::of(&root, &keys.range));
            let residency = zone.residency();
            // Keys of the committed catalog keep their strict constraints until the change commits.
            let is_covered = policy.zones_in(&keys.range).all(|(_, now)| match owner {
                Owner::Table | Owner::Region => false,
                Owner::Index(_) | Owner::Journals { .. } => now.is_strict() && now.residency() == residency,
                Owner::Catalog => now.is_strict(),
            });
            if zone.is_strict() && !is_covered {
                spans.push((Record { since: self.store().now(), owner, keys }, residency));
            }
        }
        if spans.is_empty() {
            return None;
        }
        let _reservation = Reservation::new(&self.cleanup, table_id);
        let new =
            Arc::new(Declaration { spans, is_stored: false.into(), cleared: Arc::default(), _reservation });
        let mut declared = lock(&self.schema.places.declared);
        declared.retain(|_, all| {
            all.retain(|declaration| declaration.strong_count() > 0);
            !all.is_empty()
        });
        declared
            .entry(journals.map_or(table_id, |_| keyspace::JOURNALS))
            .or_default()
            .push(Arc::downgrade(&new));
        Some(new)
    }
}

/// Keys of one table that are pinned alike, and whose place is not known yet.
struct Unplaced {
    keys: Vec<Key>,
    span: KeyRange,
    residency: Residency,
    declaration: Option<Arc<Declaration>>,
    cleared: Arc<Cleared>,
}

/// See [`isochrone_kv::Gateway::place`].
pub(crate) fn place(
    db: Arc<Database>,
    keys: &mut dyn Iterator<Item = &[u8]>,
) -> Option<BoxFuture<'static, Result<(), Error>>> {
    let is_stored =
        |table: &u32| *table >= keyspace::FIRST_USER_TABLE && !keyspace::TEMPORARY_TABLES.contains(table);
    let mut keys = keys.filter_map(|key| Some((keyspace::table_of(key).filter(is_stored)?, key))).peekable();
    if keys.peek().is_none() || bank::has("writes-do-not-wait-for-their-place") {
        return None;
    }
    let (policy, places) = (db.policy(), &db.schema.places);
    let committed = match &mut *lock(&places.committed) {
        Some((known, cleared)) if Arc::ptr_eq(known, &policy) => cleared.clone(),
        other => other.insert((policy.clone(), Arc::default())).1.clone(),
    };
    let (mut unplaced, mut declared) = (BTreeMap::<_, Unplaced>::new(), (0, Vec::new()));
    for (table, key) in keys {
        if declared.0 != table {
            let all = lock(&places.declared);
            declared =
                (table, all.get(&table).into_iter().flatten().rev().filter_map(Weak::upgrade).collect());
        }
        let own = declared.1.iter().find_map(|own: &Arc<Declaration>| Some((own, own.span_of(key)?)));
        let own =
            own.filter(|(_, (record, _))| record.owner != Owner::Catalog || !policy.zone(key).is_strict());
        let cleared = own.map_or(&committed, |(declaration, _)| &declaration.cleared);
        if (own.is_none() && !policy.zone(key).is_strict()) || lock(&cleared.0).contains(key) {
            continue;
        }
        let span = own.map_or_else(|| policy.span(key), |(_, (record, _))| record.keys.range.clone());
        let same = unplaced.entry((table, span.start.clone(), own.is_some())).or_insert_with(|| Unplaced {
            keys: Vec::new(),
            span,
            residency: own
                .map_or_else(|| policy.zone(key).residency(), |(_, (_, residency))| residency.clone()),
            declaration: own.map(|(declaration, _)| declaration.clone()),
            cleared: cleared.clone(),
        });
        same.keys.push(key.to_vec());
    }
    if unplaced.is_empty() {
        return None;
    }
    Some(Box::pin(place_all(db, unplaced.into_values().collect())))
}

async fn place_all(db: Arc<Database>, all: Vec<Unplaced>) -> Result<(), Error> {
    let unstored = all.iter().filter_map(|unplaced| unplaced.declaration.clone());
    let mut unstored = Vec::from_iter(unstored.filter(|own| !own.is_stored.load(Ordering::Acquire)));
    unstored.dedup_by(|a, b| Arc::ptr_eq(a, b));
    if !unstored.is_empty() {
        let rows = Vec::from_iter(unstored.iter().flat_map(|own| &own.spans).map(|(record, _)| record.row()));
        db.store().bulk_write(rows).await?; // ZR3
        unstored.iter().for_each(|own| own.is_stored.store(true, Ordering::Release));
    }
    let (mut left, mut under_way) = (all.into_iter(), JoinSet::new());
    if left.len() == 1 {
        return place_alike(db, left.next().expect("there is one")).await;
    }
    loop {
        for unplaced in left.by_ref().take(PLACED_AT_ONCE - under_way.len()) {
            under_way.spawn(place_alike(db.clone(), unplaced));
        }
        let Some(ended) = under_way.join_next().await else { return Ok(()) };
        ended.map_err(|_| Error::Unavailable("the node is going down".into()))??;
    }
}

async fn place_alike(db: Arc<Database>, unplaced: Unplaced) -> Result<(), Error> {
    let Unplaced { mut keys, span, residency, cleared, .. } = unplaced;
    let Some(placement) = db.store().placement() else { return Ok(()) };
    while let Some(key) = keys.pop() {
        let placed = placement.place(&key, span.clone(), residency.clone()).await?.range.intersect(&span);
        keys.retain(|key| !placed.contains(key));
        // Ids that no table has yet lie in the same span, and may get any zone.
        let table = keyspace::table_of(&key).map_or_else(|| KeyRange::point(&key), keyspace::table_range);
        cleared.add(placed.intersect(&table));
    }
    Ok(())
}
