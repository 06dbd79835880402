//! The names of this crate's metrics.

use crate::batch::Batch;
use crate::topic::Topic;

/// Records that this node has sent to partitions, by where they came from.
pub const RECORDS: &str = "isochrone_topic_records_total";
/// The bytes of their batches.
pub const BYTES: &str = "isochrone_topic_bytes_total";
/// Generations of groups that this node has begun.
pub const REBALANCES: &str = "isochrone_topic_rebalances_total";
/// Kafka transactions that this node has ended, by outcome.
pub const TRANSACTIONS: &str = "isochrone_topic_transactions_total";
/// Events of change topics that lack values because they were too large.
pub const SHORTENED: &str = "isochrone_topic_shortened_events_total";

/// Tells the recorder what they mean.
pub fn describe() {
    metrics::describe_counter!(RECORDS, "records that this node has sent to topics, by source");
    metrics::describe_counter!(BYTES, "bytes of the batches that this node has sent to topics, by source");
    metrics::describe_counter!(REBALANCES, "generations of consumer groups that this node has begun");
    metrics::describe_counter!(TRANSACTIONS, "Kafka transactions that this node has ended, by outcome");
    metrics::describe_counter!(SHORTENED, "events of change topics that were too large, and lack values");
    // An alert sees the first one only as a rise from 0.
    metrics::counter!(SHORTENED).increment(0);
}

/// Tells operators of such an event.
pub fn report_shortened(topic: &Topic, lsn: u64) {
    tracing::warn!(topic = topic.name, lsn, "an event was too large, and lacks its largest values");
    metrics::counter!(SHORTENED).increment(1);
}

pub(crate) fn count_written(source: &'static str, batch: &Batch) {
    metrics::counter!(RECORDS, "source" => source).increment(batch.offsets() as u64);
    metrics::counter!(BYTES, "source" => source).increment(batch.bytes().len() as u64);
}
