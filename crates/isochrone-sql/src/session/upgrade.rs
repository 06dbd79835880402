//! How a session locks tables until the upgrade to cluster version 3 is finished.

use std::time::Duration;

use isochrone_base::version::CONCURRENCY;
use isochrone_gateway::database::Database;
use isochrone_gateway::locks::{Mode, TABLE_LOCK_WAIT_MAX};
use isochrone_plan::Plan;
use isochrone_types::{Error, upgrade};

/// Older gateways have no wait graph, so only a timeout ends a deadlock.
pub(super) fn table_lock_wait_max(db: &Database) -> Duration {
    if db.store().has_version(CONCURRENCY) { isochrone_kv::LOCK_WAIT_MAX } else { TABLE_LOCK_WAIT_MAX }
}

/// The tables that a plan locks in addition, because older DDL on a foreign key locks only one of its tables.
pub(super) fn linked_tables<'a>(db: &Database, plan: &'a Plan) -> &'a [u32] {
    if db.store().has_version(CONCURRENCY) { &[] } else { plan.tables() }
}

/// Whether LOCK TABLE must first take the catalog lock, by which older gateways order strong locks.
pub(super) fn needs_catalog_lock(db: &Database, mode: Mode, nowait: bool) -> Result<bool, Error> {
    let is_needed = !mode.is_weak() && !db.store().has_version(CONCURRENCY);
    if is_needed && nowait { Err(upgrade::unsupported("NOWAIT in this mode")) } else { Ok(is_needed) }
}
