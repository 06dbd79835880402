//! What the cluster's version does not have yet (V1): such values, and the SQL error that refuses them.

use isochrone_base::version;
use isochrone_kv::KvStore;

use crate::containers::json::path::has_conversion;
use crate::{Datum, Error, Packed, Result, SqlState};

/// Would a node of cluster version 3 misread this value, or one inside it? It takes an infinite interval for
/// a finite one, and cannot run a `jsonpath` with a method such as `.integer()`.
#[inline]
pub fn is_recent_value(value: &Datum) -> bool {
    match value {
        Datum::Interval(interval) => !interval.is_finite(),
        Datum::Packed(Packed::Jsonpath, path) => has_conversion(&String::from_utf8_lossy(path)),
        Datum::Array(array) => array.items.iter().any(is_recent_value),
        Datum::Record(row) => row.values().iter().any(is_recent_value),
        Datum::Ranges(ranges) => ranges
            .spans
            .iter()
            .any(|span| is_recent_value(span.lower.value()) || is_recent_value(span.upper.value())),
        _ => false,
    }
}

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
