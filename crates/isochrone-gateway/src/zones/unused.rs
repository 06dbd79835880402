//! Removes the zones of databases and tables that are long gone, once the settings are crowded.
//!
//! Until then they stay, because a restore in this cluster takes its pins from them. No statement can name
//! them, so without this task every copy of a pinned template would use up some settings for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::Timestamp;
use isochrone_base::sync::lock;
use isochrone_jobs::Schedule;
use isochrone_kv::BoxFuture;
use isochrone_placement::{TableRef, Target};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::database::Database;
use crate::dropped::{Dropped, TTL_DEFAULT};
use crate::placement::localities::NO_INDEX;
use crate::sessions::{self, Request};

const PAUSE: Duration = Duration::from_secs(600);

/// Since when this gateway has found each of these zones unused.
#[derive(Default)]
pub struct Unused(Mutex<BTreeMap<Target, Timestamp>>);

impl Unused {
    /// Removes the zones that every call has found unused for so long.
    pub async fn sweep(&self, db: &Arc<Database>, age_min: Duration) -> Result<(), Error> {
        let (store, now) = (&**db.store(), db.store().now());
        let Some(placement) = store.placement() else { return Ok(()) };
        // A copy or a restore has its zones before the catalog has its tables. So these come first.
        let is_writing = !sessions::tell_all::<u32>(db, &Request::Reservations).await?.is_empty()
            || db.jobs().table_ids().await?.iter().any(|ids| !ids.is_empty());
        db.settle().await?;
        let (root, mut used) = (db.catalog().current(), BTreeSet::new());
        for catalog in root.everywhere() {
            let zone = |oid| Target::Table(TableRef { database: catalog.database, oid });
            used.extend(
                catalog.tables().map(|table| zone(table.oid)).chain([Target::Database(catalog.database)]),
            );
        }
        used.extend(Dropped::all(store).await?.iter().flat_map(Dropped::zones));
        // A slot may still need the journals of a table that was purged.
        let is_unused = |zone: &Target| {
            !used.contains(&zone.table().map_or(*zone, Target::Table))
                && *zone != NO_INDEX
                && !zone.database().is_some_and(|database| db.journals.is_on(database))
        };
        let unused = placement.settings().await.map_err(kv_error)?.zones().into_iter().filter(is_unused);
        let old: BTreeSet<Target> = {
            let mut known = lock(&self.0);
            *known = unused.map(|zone| (zone, known.get(&zone).copied().unwrap_or(now))).collect();
            let old = known.iter().filter(|(_, since)| since.plus_micros(age_min.as_micros() as u64) <= now);
            old.map(|(zone, _)| *zone).collect()
        };
        if old.is_empty() || is_writing {
            return Ok(());
        }
        if db.has_strict_zones() {
            db.stay_strict().await?;
        }
        placement.remove_zones(&old).await.map_err(kv_error)
    }
}

/// The background task. It ends with the database.
pub(crate) fn sweeper(db: &Arc<Database>) -> BoxFuture<'static, ()> {
    let (weak, unused) = (Arc::downgrade(db), Arc::new(Unused::default()));
    db.jobs().repeat(Schedule { least: PAUSE, busy: PAUSE, idle: PAUSE }, move || {
        let (db, unused) = (weak.upgrade()?, unused.clone());
        Some(Box::pin(async move {
            let settings = db.store().placement().and_then(|placement| placement.known_settings());
            if settings.is_some_and(|settings| settings.is_crowded()) {
                unused.sweep(&db, TTL_DEFAULT).await?;
            }
            Ok(false)
        }))
    })
}
