//! Brings a catalog up to date from the global log, at a cost that follows what has changed (ADR 96).
//!
//! Invariant CAT6: changes are applied only if they take the version key from the catalog's own version
//! upwards without a gap. Every commit of DDL writes that key (CAT1), so none is missing then.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{KeyRange, Timestamp, bank};
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::row_changes::RowChanges;
use isochrone_catalog::store::{all_descriptors, decode_version, version_key};
use isochrone_kv::KvStore;
use isochrone_log::retention::TOO_OLD;
use isochrone_types::{Error, SqlState};

use crate::gateways::FREEZE_FOR;
use crate::versions::Versions;

/// A gateway that keeps its lease hears of a change within a freeze (GW7). Earlier versions may be collected.
const LOOK_BACK_MAX: Duration = FREEZE_FOR.saturating_mul(2);

/// Gives the catalog at `upto`. `base` has all changes up to `after`. `None`: the log does not tell.
pub(crate) async fn updated(
    store: &dyn KvStore,
    base: &Arc<CatalogSnapshot>,
    after: Timestamp,
    upto: Timestamp,
) -> Result<Option<CatalogSnapshot>, Error> {
    let after = after.max(upto.minus_micros(LOOK_BACK_MAX.as_micros() as u64));
    let (version_key, mut rows, mut version) = (version_key(), RowChanges::default(), base.version);
    let mut log = Versions::new(store, vec![all_descriptors(), KeyRange::point(&version_key)], after, upto);
    loop {
        let window = match log.next().await {
            Ok(Some(window)) => window,
            Ok(None) => break,
            Err(e) if [TOO_OLD, SqlState::OUT_OF_MEMORY].contains(&e.sqlstate) => {
                tracing::debug!(error = %e, "the catalog is loaded anew, since its changes cannot be read");
                return Ok(None);
            }
            Err(e) => return Err(e),
        };
        for (_, change) in window.changes {
            if change.at.key != version_key {
                rows.push(change);
            } else if decode_version(change.old.as_ref())? == version || bank::has("catalog-skips-a-change") {
                version = decode_version(change.new.as_ref())?;
            } else {
                return Ok(None);
            }
        }
    }
    let Some(delta) = rows.into_delta()?.filter(|_| version > base.version) else { return Ok(None) };
    let mut next = delta.apply(base, upto);
    next.version = version;
    Ok(Some(next))
}
