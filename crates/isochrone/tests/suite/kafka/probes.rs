//! Single calls for the matrix of privileges in `security::ports`.

use std::net::SocketAddr;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::*;

use super::{Client, message, text};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// Whether the client at this address may make a call. Any other error than a refusal fails the test.
pub fn is_allowed(address: SocketAddr, call: &str, topic: &str) -> bool {
    let mut client = Client::of(address);
    let code = match call {
        "list" => {
            let all = client.call(message!(MetadataRequest { topics: None })).topics;
            return all.iter().any(|each| each.name == Some(text(topic)));
        }
        "produce" => client.send(topic, "v"),
        "fetch" => {
            let partitions = vec![message!(FetchPartition { partition_max_bytes: 1_000 })];
            let topics = vec![message!(FetchTopic { topic: text(topic), partitions: partitions })];
            client.call(message!(FetchRequest { topics: topics })).responses[0].partitions[0].error_code
        }
        "offsets" => {
            let partitions = vec![message!(ListOffsetsPartition { timestamp: -1 })];
            let topics = vec![message!(ListOffsetsTopic { name: text(topic), partitions: partitions })];
            client.call(message!(ListOffsetsRequest { topics: topics })).topics[0].partitions[0].error_code
        }
        "delete" => {
            let partitions = vec![DeleteRecordsPartition::default()];
            let topics = vec![message!(DeleteRecordsTopic { name: text(topic), partitions: partitions })];
            client.call(message!(DeleteRecordsRequest { topics: topics })).topics[0].partitions[0].error_code
        }
        _ => panic!("{call} is no call"),
    };
    assert!([0, TOPIC_AUTHORIZATION_FAILED].contains(&code), "{call} {topic}: error {code}");
    code == 0
}
