//! The messages of the services KV and Watch.

use isochrone_base::{Bytes, KeyRange};

use super::{Empty, messages};

const SORT_ORDERS: &[&str] = &["NONE", "ASCEND", "DESCEND"];
const SORT_TARGETS: &[&str] = &["KEY", "VERSION", "CREATE", "MOD", "VALUE"];
const RESULTS: &[&str] = &["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];
const TARGETS: &[&str] = &["VERSION", "CREATE", "MOD", "VALUE", "LEASE"];
const EVENT_TYPES: &[&str] = &["PUT", "DELETE"];
const FILTERS: &[&str] = &["NOPUT", "NODELETE"];

messages! {
    KeyValue {
        1 key: Bytes as bytes,
        2 create_revision: i64 as int64,
        3 mod_revision: i64 as int64,
        4 version: i64 as int64,
        5 value: Bytes as bytes,
        6 lease: i64 as int64,
    }
    RangeRequest {
        1 key: Bytes as bytes,
        2 range_end: Bytes as bytes,
        3 limit: i64 as int64,
        4 revision: i64 as int64,
        5 sort_order: i32 as int32 in SORT_ORDERS,
        6 sort_target: i32 as int32 in SORT_TARGETS,
        7 serializable: bool as bool,
        8 keys_only: bool as bool,
        9 count_only: bool as bool,
        10 min_mod_revision: i64 as int64,
        11 max_mod_revision: i64 as int64,
        12 min_create_revision: i64 as int64,
        13 max_create_revision: i64 as int64,
    }
    RangeResponse: Response {
        2 kvs: Vec<KeyValue> as message + repeated,
        3 more: bool as bool,
        4 count: i64 as int64,
    }
    PutRequest {
        1 key: Bytes as bytes,
        2 value: Bytes as bytes,
        3 lease: i64 as int64,
        4 prev_kv: bool as bool,
        5 ignore_value: bool as bool,
        6 ignore_lease: bool as bool,
    }
    PutResponse: Response {
        2 prev_kv: Option<KeyValue> as message,
    }
    DeleteRangeRequest {
        1 key: Bytes as bytes,
        2 range_end: Bytes as bytes,
        3 prev_kv: bool as bool,
    }
    DeleteRangeResponse: Response {
        2 deleted: i64 as int64,
        3 prev_kvs: Vec<KeyValue> as message + repeated,
    }
    RequestOp {
        1 request_range: Option<RangeRequest> as message,
        2 request_put: Option<PutRequest> as message,
        3 request_delete_range: Option<DeleteRangeRequest> as message,
        4 request_txn: Option<TxnRequest> as message,
    }
    ResponseOp {
        1 response_range: Option<RangeResponse> as message,
        2 response_put: Option<PutResponse> as message,
        3 response_delete_range: Option<DeleteRangeResponse> as message,
        4 response_txn: Option<TxnResponse> as message,
    }
    Compare {
        1 result: i32 as int32 in RESULTS,
        2 target: i32 as int32 in TARGETS,
        3 key: Bytes as bytes,
        4 version: i64 as int64,
        5 create_revision: i64 as int64,
        6 mod_revision: i64 as int64,
        7 value: Bytes as bytes,
        8 lease: i64 as int64,
        64 range_end: Bytes as bytes,
    }
    TxnRequest {
        1 compare: Vec<Compare> as message + repeated,
        2 success: Vec<RequestOp> as message + repeated,
        3 failure: Vec<RequestOp> as message + repeated,
    }
    TxnResponse: Response {
        2 succeeded: bool as bool,
        3 responses: Vec<ResponseOp> as message + repeated,
    }
    CompactionRequest {
        1 revision: i64 as int64,
        2 physical: bool as bool,
    }
    Event {
        1 kind: i32 as int32 in EVENT_TYPES = "type",
        2 kv: Option<KeyValue> as message,
        3 prev_kv: Option<KeyValue> as message,
    }
    WatchRequest {
        1 create_request: Option<WatchCreateRequest> as message,
        2 cancel_request: Option<WatchCancelRequest> as message,
        3 progress_request: Option<Empty> as message,
    }
    WatchCreateRequest {
        1 key: Bytes as bytes,
        2 range_end: Bytes as bytes,
        3 start_revision: i64 as int64,
        4 progress_notify: bool as bool,
        5 filters: Vec<i32> as int32 + repeated in FILTERS,
        6 prev_kv: bool as bool,
        7 watch_id: i64 as int64,
        8 fragment: bool as bool,
    }
    WatchCancelRequest {
        1 watch_id: i64 as int64,
    }
    WatchResponse: Response {
        2 watch_id: i64 as int64,
        3 created: bool as bool,
        4 canceled: bool as bool,
        5 compact_revision: i64 as int64,
        6 cancel_reason: String as string,
        7 fragment: bool as bool,
        11 events: Vec<Event> as message + repeated,
    }
}

/// The keys that a request names: one key without an end, and all from it on if the end is a zero byte.
pub fn key_range(key: &[u8], range_end: &[u8]) -> KeyRange {
    match range_end {
        [] => KeyRange::point(key),
        [0] => KeyRange::new(key, []),
        end => KeyRange::new(key, end),
    }
}

impl KeyValue {
    /// What it takes in memory, about. It takes less in a message.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + size_of::<KeyValue>()
    }
}

impl RangeRequest {
    pub const UNSORTED: i32 = 0;
    pub const ASCEND: i32 = 1;
    pub const DESCEND: i32 = 2;
    pub const BY_KEY: i32 = 0;
    pub const BY_VERSION: i32 = 1;
    pub const BY_CREATE: i32 = 2;
    pub const BY_MOD: i32 = 3;
    pub const BY_VALUE: i32 = 4;
}

impl Compare {
    pub const EQUAL: i32 = 0;
    pub const GREATER: i32 = 1;
    pub const LESS: i32 = 2;
    pub const NOT_EQUAL: i32 = 3;
    pub const VERSION: i32 = 0;
    pub const CREATE: i32 = 1;
    pub const MOD: i32 = 2;
    pub const VALUE: i32 = 3;
    pub const LEASE: i32 = 4;
}

impl Event {
    /// A watch's filters have the numbers of the kinds that they leave out.
    pub const PUT: i32 = 0;
    pub const DELETE: i32 = 1;

    pub fn key(&self) -> &[u8] {
        self.kv.as_ref().map_or(&[], |kv| &kv.key)
    }

    pub fn revision(&self) -> i64 {
        self.kv.as_ref().map_or(0, |kv| kv.mod_revision)
    }

    pub fn bytes(&self) -> usize {
        self.kv.iter().chain(&self.prev_kv).map(KeyValue::bytes).sum()
    }
}

/// The one operation of a [`RequestOp`].
#[derive(Clone, Copy)]
pub enum Op<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(&'a TxnRequest),
}

impl RequestOp {
    pub fn op(&self) -> Option<Op<'_>> {
        let op = self.request_txn.as_ref().map(Op::Txn);
        op.or(self.request_delete_range.as_ref().map(Op::Delete))
            .or(self.request_put.as_ref().map(Op::Put))
            .or(self.request_range.as_ref().map(Op::Range))
    }
}

impl From<Op<'_>> for RequestOp {
    fn from(op: Op<'_>) -> RequestOp {
        let mut out = RequestOp::default();
        match op {
            Op::Range(range) => out.request_range = Some(range.clone()),
            Op::Put(put) => out.request_put = Some(put.clone()),
            Op::Delete(delete) => out.request_delete_range = Some(delete.clone()),
            Op::Txn(txn) => out.request_txn = Some(txn.clone()),
        }
        out
    }
}

impl TxnRequest {
    /// The operations of one branch.
    pub fn branch(&self, succeeded: bool) -> impl Iterator<Item = Op<'_>> {
        if succeeded { &self.success } else { &self.failure }.iter().filter_map(RequestOp::op)
    }

    /// Those of both.
    pub fn ops(&self) -> impl Iterator<Item = Op<'_>> {
        self.branch(true).chain(self.branch(false))
    }
}
