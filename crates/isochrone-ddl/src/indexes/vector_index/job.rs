//! The background job that maintains vector indexes.
//!
//! Each gateway looks at an index when it first sees it, after a run that had work, and when a search has
//! met many pending entries. Otherwise it looks ever more seldom, so that idle shards can hibernate.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::Key;
use isochrone_base::sync::lock;
use isochrone_catalog::descriptor::IndexState;
use isochrone_gateway::database::Database;
use isochrone_jobs::{JobKind, Ownership, Schedule, Unfinished};
use isochrone_kv::BoxFuture;
use isochrone_types::{Error, Interrupt};

use super::maintenance::{Target, maintain};

/// A poll reads only the cached catalog.
const POLL: Duration = Duration::from_secs(1);
/// The most polls between two looks at an index.
const IDLE_POLLS_MAX: u64 = 64;

/// The maintenance of all vector indexes, as a kind of job.
pub struct VectorMaintenance {
    db: Arc<Database>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    catalog_version: Option<u64>,
    /// By prefix: an index, and the polls since it last had work.
    indexes: BTreeMap<Key, (Target, u64)>,
}

impl Known {
    fn refresh(&mut self, db: &Database) {
        let root = db.catalog().current();
        if self.catalog_version.replace(root.version) == Some(root.version) {
            return;
        }
        let before = std::mem::take(&mut self.indexes);
        for database in root.databases().map(|(_, oid)| oid).chain([root.database]) {
            for table in root.of(database).tables() {
                let public = table.indexes.iter().filter(|index| index.state == IndexState::Public);
                for target in public.filter_map(|index| Target::of(database, table, index)) {
                    let idle = before.get(&target.index.prefix).map_or(0, |known| known.1);
                    self.indexes.insert(target.index.prefix.clone(), (target, idle));
                }
            }
        }
    }
}

impl VectorMaintenance {
    /// For a gateway.
    pub fn new(db: Arc<Database>) -> VectorMaintenance {
        VectorMaintenance { db, known: Mutex::default() }
    }
}

async fn run(db: Arc<Database>, target: Target) -> Result<(), Error> {
    if maintain(&db, &target, 0, &Interrupt::default()).await? {
        db.vectors.request_maintenance(&target.index);
    }
    Ok(())
}

impl JobKind for VectorMaintenance {
    fn schedule(&self) -> Schedule {
        Schedule { least: POLL, busy: POLL, idle: POLL }
    }

    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        let (mut known, mut due) = (lock(&self.known), Vec::new());
        known.refresh(&self.db);
        self.db.vectors.sweep(|prefix| known.indexes.contains_key(prefix));
        for (prefix, (target, idle)) in &mut known.indexes {
            *idle = if self.db.vectors.take_request(&target.index) { 1 } else { *idle + 1 };
            if idle.is_power_of_two() || idle.is_multiple_of(IDLE_POLLS_MAX) {
                let resume = Box::pin(run(self.db.clone(), target.clone()));
                due.push(Unfinished { ownership: Ownership::Claim(prefix.clone()), resume });
            }
        }
        Box::pin(std::future::ready(Ok(due)))
    }
}
