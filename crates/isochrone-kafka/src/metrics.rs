//! The names of this crate's metrics.

/// Requests that were answered, by call.
pub const REQUESTS: &str = "isochrone_kafka_requests_total";
/// How long they took, by call.
pub const REQUEST_SECONDS: &str = "isochrone_kafka_request_seconds";
/// Error codes in their answers, by code.
pub const ERRORS: &str = "isochrone_kafka_errors_total";
/// Open connections.
pub const CONNECTIONS: &str = "isochrone_kafka_connections";
/// Bytes of the batches that were fetched.
pub const FETCHED_BYTES: &str = "isochrone_kafka_fetched_bytes_total";

/// Tells the recorder what they mean.
pub fn describe() {
    isochrone_topics::metrics::describe();
    metrics::describe_counter!(REQUESTS, "requests of Kafka's clients, by call");
    metrics::describe_histogram!(
        REQUEST_SECONDS,
        "time from such a request to its answer, waits included, by call"
    );
    metrics::describe_counter!(ERRORS, "refusals and failures in those answers, by Kafka's error code");
    metrics::describe_gauge!(CONNECTIONS, "connections of Kafka's clients to this node");
    metrics::describe_counter!(FETCHED_BYTES, "bytes of the batches that this node has sent to consumers");
}
