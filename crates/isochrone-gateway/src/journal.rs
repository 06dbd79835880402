//! While a database has a slot, its transactions keep a journal of their changes (ADR 49).
//!
//!     a slot asks for journals ──▶ every gateway turns them on ──▶ earlier writers end ──▶ the slot reads them
//!
//! Invariant
//!   JN3  Every transaction that commits at or after a slot's `journals_since` has a complete journal. A gateway
//!        was either told of the slot, or has read it under a later schema lease before it served.

mod entry;
mod switch;
pub(crate) mod zones;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use isochrone_base::{KeyRange, Timestamp, bank, ordered, version};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::publication::Identity;
use isochrone_catalog::rows::{RowCodec, index_range, key_loses};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::{CatalogSnapshot, oids, store};
use isochrone_jobs::schedule::Schedule;
use isochrone_jobs::state;
use isochrone_kv::{BoxFuture, KvTxn};
use isochrone_log::journal;
use isochrone_log::slots::Slot;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

pub use self::entry::Entry;
pub(crate) use self::switch::Switches;
use crate::database::{Database, settled_window_end};
use crate::locks::{Mode, Relation, TxnLocks, deadlock};
use crate::services::Services;
use crate::sessions::{self, Request};
use crate::waits;

/// Between two looks at the writers that a new slot waits for.
const POLL: Duration = Duration::from_millis(20);
const POLLS_PER_CHECK: u64 = 50;
/// Between two deletions of journals.
const TRIM_EVERY_US: u64 = 60_000_000;

/// Writes to the journals of a database.
#[derive(Clone, Copy)]
pub struct Journal<'a> {
    db: &'a Database,
    database: u32,
}

impl<'a> Journal<'a> {
    /// `None`: the database keeps none.
    #[inline]
    pub fn of(db: &'a Database, database: u32) -> Option<Journal<'a>> {
        db.journals.is_on(database).then_some(Journal { db, database })
    }

    /// The same, for the rows of a table of this catalog.
    #[inline]
    pub fn of_table(
        db: &'a Database,
        catalog: &CatalogSnapshot,
        table: &TableDescriptor,
    ) -> Option<TableJournal<'a>> {
        let journal = Journal::of(db, catalog.database).filter(|_| table.is_publishable())?;
        Some(journal.for_table(catalog, table))
    }

    /// Writes the changes of one table.
    pub fn for_table(self, catalog: &CatalogSnapshot, table: &TableDescriptor) -> TableJournal<'a> {
        let owner = zones::owner(self.db, catalog, table);
        let lacks_zone = owner.is_some_and(|owner| zones::is_uncommitted(self.db, catalog, owner));
        TableJournal { journal: self, owner, lacks_zone }
    }

    /// Appends an entry that holds no row. It joins the part of the entry before it.
    pub fn append(self, txn: &mut dyn KvTxn, entry: &Entry<&[u8]>) -> Result<(), Error> {
        debug_assert!(entry.row_key().is_none(), "JN6: rows go through the journal of their table");
        let id = txn.id();
        txn.journal(None, &|| journal::key(&**self.db.store(), self.database, id, None), &entry.encode())
            .map_err(kv_error)
    }

    /// Appends a write to the catalog, so that later entries are decoded under it.
    pub fn define(self, txn: &mut dyn KvTxn, key: &[u8], row: Option<&[u8]>) -> Result<(), Error> {
        let Some(mut rest) = key.strip_prefix(&store::descriptors_of(self.database).start[..]) else {
            return Ok(());
        };
        match (ordered::take_u64(&mut rest)?, rest) {
            (oid, []) => self.append(txn, &Entry::Definition(oid as u32, row.unwrap_or_default())),
            // Comments and privileges.
            _ => Ok(()),
        }
    }
}

/// Writes the changes of a table's rows to the parts of the journal that lie in their zones.
#[derive(Clone, Copy)]
pub struct TableJournal<'a> {
    journal: Journal<'a>,
    /// See [`zones::owner`].
    owner: Option<u32>,
    /// See [`zones::is_uncommitted`].
    lacks_zone: bool,
}

impl TableJournal<'_> {
    /// Appends an entry about the table.
    pub fn append(
        self,
        txn: &mut dyn KvTxn,
        table: &TableDescriptor,
        entry: &Entry<&[u8]>,
    ) -> Result<(), Error> {
        let Some(row) = entry.row_key() else { return self.journal.append(txn, entry) };
        if self.lacks_zone {
            let what =
                "writing rows beside a replication slot in the transaction that gives them their region";
            return Err(Error::unsupported(what).with_hint("Commit the table's definition first."));
        }
        let (Journal { db, database }, id) = (self.journal, txn.id());
        let oids = zones::part_of(self.owner, table, row);
        let key = || match oids {
            Some(oids) => journal::key_in_zone(database, &oids, id, row),
            None => journal::key(&**db.store(), database, id, Some(row)),
        };
        let part = oids.map_or(0, |[table, partition]| u64::from(table) << 32 | u64::from(partition));
        txn.journal(Some(part), &key, &entry.encode()).map_err(kv_error)
    }

    /// Appends an update, with the old row if a consumer may look at more than its unchanged key.
    pub fn update(
        self,
        txn: &mut dyn KvTxn,
        rows: &RowCodec,
        (old_key, old): (&[u8], &[Datum]),
        new: [&[u8]; 2],
    ) -> Result<(), Error> {
        let table = rows.table();
        let part = |key| zones::part_of(self.owner, table, key);
        if old_key != new[0] && part(old_key) != part(new[0]) && !bank::has("moved-row-is-one-entry") {
            self.append(txn, table, &Entry::Departure(table.oid, [old_key, &rows.unchecked_value(old)]))?;
            return self.append(txn, table, &Entry::Update(table.oid, None, new));
        }
        let needs_old = old_key != new[0]
            || table.has_row_id()
            || table.primary.sort_keys.is_some()
            // It may be published with the identity and the filters of an ancestor.
            || table.partition_of().is_some()
            || table.replication.identity != Identity::Default
            || table.replication.listings.values().any(|listing| listing.filter.is_some())
            || table.primary.columns.iter().filter_map(|(id, _)| table.column(*id)).any(|c| key_loses(c.ty));
        let old = needs_old.then(|| rows.unchecked_value(old));
        self.append(txn, table, &Entry::Update(table.oid, old.as_ref().map(|value| [old_key, value]), new))
    }
}

/// Makes a new slot wait for a transaction, as a write to a table does by its lock. It comes before [`Journal::of`].
pub fn enrol(db: &Database, locks: &mut TxnLocks, database: u32) {
    let journal = Relation::journal(database);
    if !locks.holds(journal) {
        locks.try_acquire(db, journal, Mode::RowExclusive);
    }
}

/// The keys whose history the slots of a database keep.
pub fn spans_of_slots(catalog: &CatalogSnapshot) -> Vec<KeyRange> {
    let tables = catalog.tables().filter(|table| table.is_logged());
    tables.map(|table| index_range(table.table_id, 0)).chain([journal::span(catalog.database)]).collect()
}

/// Turns on the journals that a slot needs. False: transactions without one are still open, or the cluster is
/// too old. With the `waiter`'s pid, it waits for all such transactions but that session's.
async fn turn_on(db: &Database, slot: &mut Slot, waiter: Option<i32>) -> Result<bool, Error> {
    if !db.store().has_version(version::JOURNALS) {
        return Ok(false);
    }
    slot.read_journals_from(&**db.store(), Timestamp::MAX).await?;
    let mut polls = 0_u64;
    loop {
        let writers: Vec<i32> = sessions::tell_all(db, &Request::Journal { database: slot.database }).await?;
        if writers.is_empty() || bank::has("slot-ignores-open-writers") {
            return Ok(true);
        } else if waiter.is_none_or(|pid| writers.contains(&pid)) {
            return Ok(false);
        }
        polls += 1;
        if let Some(pid) = waiter.filter(|_| polls.is_multiple_of(POLLS_PER_CHECK))
            && waits::closes_cycle(db, pid, writers).await
        {
            return Err(deadlock());
        }
        db.timer().sleep(POLL).await;
    }
}

/// Lets a slot read journals from now on, if that is possible (JN3). The caller holds its claim, so nobody has
/// read further. With the `waiter`'s pid, it waits for open transactions as PostgreSQL does.
pub async fn start(db: &Database, slot: &mut Slot, waiter: Option<i32>) -> Result<(), Error> {
    if slot.lacks_journals() && turn_on(db, slot, waiter).await? {
        let above_all_commits = settled_window_end(db).await?.next();
        slot.read_journals_from(&**db.store(), above_all_commits).await?;
    }
    Ok(())
}

async fn is_dropped(db: &Services, database: u32) -> Result<bool, Error> {
    let is_known = database < oids::FIRST_USER_OID || database == FIRST_DATABASE;
    Ok(!is_known
        && state::get(&**db.store(), &store::descriptor_key(FIRST_DATABASE, database)).await?.is_none())
}

/// `trimmed`: when this gateway last deleted journals. True: there is something to look after.
async fn sweep(db: Arc<Database>, trimmed: Arc<AtomicU64>) -> Result<bool, Error> {
    let (store, now) = (&**db.store(), db.store().now());
    let slots = db.journals.refresh(store, db.locks()).await?;
    for mut slot in slots.iter().cloned() {
        if is_dropped(&db, slot.database).await? {
            slot.remove(store).await?;
        } else if slot.lacks_journals()
            && slot.holder(db.jobs()).await?.is_none()
            && turn_on(&db, &mut slot, None).await?
        {
            let _claim = Slot::claim(db.jobs(), &slot.name, 0, false).await?;
            start(&db, &mut slot, None).await?;
        }
    }
    // Last, because it fails while a region is lost.
    let last = Timestamp(trimmed.load(Relaxed));
    if last.plus_micros(TRIM_EVERY_US) <= now
        && db.log().newest_commit() >= last
        && db.journals.may_have_journals()
    {
        journal::trim(store).await?;
        db.journals.note_trimmed();
        trimmed.store(now.0, Relaxed);
    }
    Ok(!slots.is_empty())
}

/// The background task that turns journals off, deletes them, and starts them for slots of earlier versions.
/// It also removes the slots of dropped databases.
pub(crate) fn sweeper(db: &Arc<Database>) -> BoxFuture<'static, ()> {
    let (weak, trimmed) = (Arc::downgrade(db), Arc::new(AtomicU64::new(db.store().now().0)));
    db.jobs().repeat(Schedule::STORED, move || Some(Box::pin(sweep(weak.upgrade()?, trimmed.clone()))))
}
