//! What makes a table's descriptor that of a topic. Its keys hold partitions and the offsets of groups, and no rows.

use isochrone_base::{Key, keyspace};
use isochrone_kv::topic_config::Config;

use super::TableDescriptor;

/// The definition of a topic.
#[derive(Clone, PartialEq, Debug)]
pub struct TopicDescriptor {
    /// How many partitions it has.
    pub partitions: i32,
    /// When it got its table id, in milliseconds since 1970.
    pub created_ms: i64,
    /// Of a change topic: the oid of its table.
    pub source: Option<u32>,
    /// The events of a change topic carry their schemas.
    pub has_schema: bool,
    /// The settings that were given, under Kafka's names.
    pub settings: Vec<(String, String)>,
    /// What those mean.
    pub config: Config,
}

impl TableDescriptor {
    /// The first key of a partition, if this is a topic and has one of that number.
    pub fn topic_partition_key(&self, number: i64) -> Option<Key> {
        let exists = (0..self.topic.as_ref()?.partitions.into()).contains(&number);
        exists.then(|| keyspace::partition_key(self.table_id, number as u32))
    }

    /// The oid of the table whose changes it holds, if it is a change topic.
    pub fn topic_source(&self) -> Option<u32> {
        self.topic.as_ref()?.source
    }
}
