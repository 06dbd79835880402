//! What only Kafka's port shows of the topics of format 3.

use super::*;
use crate::common::skip::lacks;
use crate::formats::{TOOLS, unpack};

#[test]
fn aborted_transactions_of_format_3_are_served() {
    if lacks(&TOOLS) {
        return;
    }
    let dir = unpack(3, "one");
    let node = Node::start(&dir.path().join("one"), &[]);
    let partitions = vec![message!(fetch_request::FetchPartition { partition_max_bytes: 1 << 20 })];
    let topics =
        vec![message!(fetch_request::FetchTopic { topic: text("payments"), partitions: partitions })];
    let fetch =
        message!(FetchRequest { max_wait_ms: 5_000, min_bytes: 1, isolation_level: 1, topics: topics });
    let data = node.client().call(fetch).responses.remove(0).partitions.remove(0);
    assert_eq!((data.error_code, data.high_watermark, data.last_stable_offset), (0, 11, 11));
    assert_eq!(Vec::from_iter(data.aborted_transactions.unwrap().iter().map(|txn| txn.first_offset)), [3, 7]);
}
