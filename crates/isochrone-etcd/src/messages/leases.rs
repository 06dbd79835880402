//! The messages of the service Lease.

use isochrone_base::Bytes;

use super::messages;

messages! {
    LeaseGrantRequest {
        1 ttl: i64 as int64 = "TTL",
        2 id: i64 as int64 = "ID",
    }
    /// The response to a grant, and to a renewal.
    LeaseResponse: Response {
        2 id: i64 as int64 = "ID",
        3 ttl: i64 as int64 = "TTL",
    }
    LeaseRevokeRequest {
        1 id: i64 as int64 = "ID",
    }
    LeaseKeepAliveRequest {
        1 id: i64 as int64 = "ID",
    }
    LeaseTimeToLiveRequest {
        1 id: i64 as int64 = "ID",
        2 keys: bool as bool,
    }
    LeaseTimeToLiveResponse: Response {
        2 id: i64 as int64 = "ID",
        3 ttl: i64 as int64 = "TTL",
        4 granted_ttl: i64 as int64 = "grantedTTL",
        5 keys: Vec<Bytes> as bytes + repeated,
    }
    LeaseStatus {
        1 id: i64 as int64 = "ID",
    }
    LeaseLeasesResponse: Response {
        2 leases: Vec<LeaseStatus> as message + repeated,
    }
}
