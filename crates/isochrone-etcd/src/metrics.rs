//! The names of this crate's metrics.

/// Calls that have ended, by method and status code.
pub const REQUESTS: &str = "isochrone_etcd_requests_total";
/// How long calls with one response took, by method.
pub const REQUEST_SECONDS: &str = "isochrone_etcd_request_seconds";
/// Watchers on this node.
pub const WATCHERS: &str = "isochrone_etcd_watchers";
/// Watchers that fell behind a compaction, or met a revision that is too large.
pub const WATCHERS_CANCELLED: &str = "isochrone_etcd_watchers_cancelled_total";
/// Leases that this node has ended because their time was over.
pub const LEASES_EXPIRED: &str = "isochrone_etcd_leases_expired_total";
/// The newest revision of this node's replica.
pub const REVISION: &str = "isochrone_etcd_revision";
/// Its keys.
pub const KEYS: &str = "isochrone_etcd_keys";
/// Its leases.
pub const LEASES: &str = "isochrone_etcd_leases";
/// Its bytes, against the quota.
pub const BYTES: &str = "isochrone_etcd_bytes";
/// The quota.
pub const QUOTA: &str = "isochrone_etcd_quota_bytes";

/// Tells the recorder what they mean.
pub fn describe() {
    metrics::describe_counter!(REQUESTS, "calls of etcd's API, by method and status code");
    metrics::describe_histogram!(REQUEST_SECONDS, "time from such a call to its first answer, by method");
    metrics::describe_gauge!(WATCHERS, "watchers of etcd's API on this node");
    metrics::describe_counter!(
        WATCHERS_CANCELLED,
        "watchers that fell behind a compaction, or met too large a revision"
    );
    metrics::describe_counter!(LEASES_EXPIRED, "leases of etcd's API whose time was over");
    metrics::describe_gauge!(REVISION, "the newest revision of etcd's keys on this node");
    metrics::describe_gauge!(KEYS, "keys of etcd's API");
    metrics::describe_gauge!(LEASES, "leases of etcd's API");
    metrics::describe_gauge!(BYTES, "what etcd's keys and their history count against the quota");
    metrics::describe_gauge!(QUOTA, "the setting etcd_quota, or 0 while disks are full");
}

/// Sets the gauges of the store, if this node has a replica of it.
pub fn export(store: &crate::Store) {
    let Some(summary) = store.summary_here() else { return };
    metrics::gauge!(REVISION).set(summary.header.unwrap_or_default().revision as f64);
    metrics::gauge!(KEYS).set(summary.keys as f64);
    metrics::gauge!(LEASES).set(summary.leases as f64);
    metrics::gauge!(BYTES).set(summary.bytes as f64);
    metrics::gauge!(QUOTA).set(store.quota() as f64);
}
