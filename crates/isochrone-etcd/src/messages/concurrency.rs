//! The messages of the services Lock and Election.

use isochrone_base::Bytes;

use super::{KeyValue, messages};

messages! {
    /// A lock is a campaign without a value.
    CampaignRequest {
        1 name: Bytes as bytes,
        2 lease: i64 as int64,
        3 value: Bytes as bytes,
    }
    LockResponse: Response {
        2 key: Bytes as bytes,
    }
    UnlockRequest {
        1 key: Bytes as bytes,
    }
    CampaignResponse: Response {
        2 leader: Option<LeaderKey> as message,
    }
    LeaderKey {
        1 name: Bytes as bytes,
        2 key: Bytes as bytes,
        3 rev: i64 as int64,
        4 lease: i64 as int64,
    }
    LeaderRequest {
        1 name: Bytes as bytes,
    }
    LeaderResponse: Response {
        2 kv: Option<KeyValue> as message,
    }
    /// Also the request to resign, which has no value.
    ProclaimRequest {
        1 leader: Option<LeaderKey> as message,
        2 value: Bytes as bytes,
    }
}
