//! The SQL error for what the cluster's version does not have yet (V1).

use isochrone_base::version;
use isochrone_kv::KvStore;

use crate::{Error, Result, SqlState};

/// Refuses `what` unless the cluster has this version.
pub fn require(store: &dyn KvStore, version: u32, what: &str) -> Result<()> {
    if store.has_version(version) { Ok(()) } else { Err(refusal(what)) }
}

/// 55000.
#[cold]
pub fn refusal(what: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, version::refusal(what))
        .with_hint(version::FINISH_HINT)
}

/// The same with 0A000, only for what earlier releases have refused with that code.
#[cold]
pub fn unsupported(what: &str) -> Error {
    let mut error = refusal(what);
    error.sqlstate = SqlState::FEATURE_NOT_SUPPORTED;
    error
}
