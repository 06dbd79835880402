//! The names of this crate's metrics.

use crate::batch::Batch;

/// Records that this node has sent to partitions, by where they came from.
pub const RECORDS: &str = "isochrone_topic_records_total";
/// The bytes of their batches.
pub const BYTES: &str = "isochrone_topic_bytes_total";
/// Generations of groups that this node has begun.
pub const REBALANCES: &str = "isochrone_topic_rebalances_total";
/// Kafka transactions that this node has ended, by outcome.
pub const TRANSACTIONS: &str = "isochrone_topic_transactions_total";

/// Tells the recorder what they mean.
pub fn describe() {
    metrics::describe_counter!(RECORDS, "records that this node has sent to topics, by source");
    metrics::describe_counter!(BYTES, "bytes of the batches that this node has sent to topics, by source");
    metrics::describe_counter!(REBALANCES, "generations of consumer groups that this node has begun");
    metrics::describe_counter!(TRANSACTIONS, "Kafka transactions that this node has ended, by outcome");
}

pub(crate) fn count_written(source: &'static str, batch: &Batch) {
    metrics::counter!(RECORDS, "source" => source).increment(batch.offsets() as u64);
    metrics::counter!(BYTES, "source" => source).increment(batch.bytes().len() as u64);
}
