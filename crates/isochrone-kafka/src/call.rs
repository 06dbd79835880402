//! One request while it is answered: its client, the catalog that it sees, and the codes of its errors.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::roles::{MONITOR, SUPERUSER};
use isochrone_gateway::kafka_resources::Resources;
use isochrone_gateway::topics::AsTopic;
use isochrone_net::tls::Port;
use isochrone_topics::{Broker, Caller, Code, Error, Result, Topic, Topics};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::service::Service;

/// The privileges, one of which lets a role see a topic.
pub(crate) const SEE: &str = "rad";
pub(crate) const READ: &str = "r";
pub(crate) const WRITE: &str = "a";

const UNKNOWN_SERVER_ERROR: Code = Code(-1);
pub(crate) const LEADER_NOT_AVAILABLE: Code = Code(5);
/// Has a client refresh its metadata, and try again.
pub(crate) const NOT_LEADER: Code = Code(6);
/// The outcome is unknown, and a client may try again.
pub(crate) const TIMED_OUT: Code = Code(7);
pub(crate) const TOPIC_AUTHORIZATION_FAILED: Code = Code(29);
pub(crate) const CLUSTER_AUTHORIZATION_FAILED: Code = Code(31);
const UNKNOWN_TOPIC_ID: Code = Code(100);

/// Why a connection is closed.
pub(crate) type Fatal = String;

/// See the module.
pub(crate) struct Call {
    pub service: Arc<Service>,
    pub topics: Arc<Topics>,
    pub catalog: Arc<CatalogSnapshot>,
    pub role: u32,
    pub address: IpAddr,
    /// What the client calls itself.
    pub client: StrBytes,
    pub version: i16,
    /// It holds the request and its answer.
    pub memory: Mutex<Account>,
    /// That of its connection.
    pub fetches: Arc<tokio::sync::Mutex<crate::fetch::Session>>,
}

/// What tells a topic from the others that this cluster has ever had.
pub(crate) fn topic_id(table: &TableDescriptor) -> u64 {
    u64::from(table.oid) << 32 | u64::from(table.table_id)
}

pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

pub(crate) fn owned(text: &StrBytes) -> String {
    text.as_str().to_owned()
}

/// The message that goes with an error's code.
pub(crate) fn why<T>(result: &Result<T>) -> Option<StrBytes> {
    let why = result.as_ref().err()?.to_string();
    Some(text(&why[..why.floor_char_boundary(1_024)]))
}

impl Call {
    /// Before an answer grows by more than its request foretells.
    pub fn charge(&self, bytes: usize) -> std::result::Result<(), Fatal> {
        lock(&self.memory).grow(bytes).map_err(|error| format!("out of memory: {error}"))
    }

    pub fn caller(&self) -> Caller {
        Resources::of(&self.catalog).caller(self.role)
    }

    pub fn is_monitor(&self) -> bool {
        self.catalog.roles.is_superuser(self.role) || self.catalog.roles.has_privileges_of(self.role, MONITOR)
    }

    /// The caller for a look at a group or a transactional id. A role that monitors sees all of them.
    pub fn observer(&self) -> Caller {
        Resources::of(&self.catalog).caller(if self.is_monitor() { SUPERUSER } else { self.role })
    }

    /// The catalog after the definitions that this call has run.
    pub fn current_catalog(&self) -> Arc<CatalogSnapshot> {
        self.service.db.catalog().current().of(self.catalog.database)
    }

    /// The code for a result. `unavailable` stands for a failure that may pass.
    pub fn code<T>(&self, result: &Result<T>, unavailable: Code) -> i16 {
        let Err(error) = result else { return 0 };
        let code = match error {
            Error::Refused(code, _) => *code,
            Error::Store(isochrone_kv::Error::Internal(_) | isochrone_kv::Error::TooLarge(_)) => {
                tracing::warn!(%error, "a request of a Kafka client has failed");
                UNKNOWN_SERVER_ERROR
            }
            Error::Store(_) => unavailable,
        };
        if [
            TOPIC_AUTHORIZATION_FAILED,
            CLUSTER_AUTHORIZATION_FAILED,
            Code::GROUP_AUTHORIZATION_FAILED,
            Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ]
        .contains(&code)
        {
            let user = self.catalog.roles.name(self.role, None).unwrap_or_default();
            self.service.security.refused(Port::Kafka, self.address, &format!("user \"{user}\": {error}"));
        }
        metrics::counter!(crate::metrics::ERRORS, "code" => code.0.to_string()).increment(1);
        code.0
    }

    /// The same in an answer of a coordinator.
    pub fn coordinator_code<T>(&self, result: &Result<T>) -> i16 {
        self.code(result, Code::COORDINATOR_NOT_AVAILABLE)
    }

    /// It is never used again, in any cluster.
    pub fn id_of(&self, table: &TableDescriptor) -> Uuid {
        Uuid::from_u64_pair(self.topics.cluster_id(), topic_id(table))
    }

    /// A topic by its id, or by its name if that is nil, on which the role has one of these privileges.
    pub fn table(&self, name: &str, id: Uuid, privileges: &str) -> Result<&Arc<TableDescriptor>> {
        let table = if id.is_nil() {
            self.catalog.topic(name).ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?
        } else {
            let table =
                self.catalog.table_by_oid((id.as_u64_pair().1 >> 32) as u32).map(|entry| &entry.table);
            table.filter(|table| table.topic.is_some() && self.id_of(table) == id).ok_or(UNKNOWN_TOPIC_ID)?
        };
        let denied =
            || TOPIC_AUTHORIZATION_FAILED.because(format!("permission denied for topic {}", table.name));
        self.allows(table, privileges).then_some(table).ok_or_else(denied)
    }

    /// A role that monitors sees all topics, as it does in SQL's views.
    fn allows(&self, table: &TableDescriptor, privileges: &str) -> bool {
        self.catalog.allows_topic(self.role, table, privileges) || privileges == SEE && self.is_monitor()
    }

    pub fn topic_or_id(&self, name: &str, id: Uuid, privileges: &str) -> Result<Topic> {
        Ok(self.table(name, id, privileges)?.as_topic().ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?)
    }

    pub fn topic(&self, name: &str, privileges: &str) -> Result<Topic> {
        self.topic_or_id(name, Uuid::nil(), privileges)
    }

    /// The topics on which the role has one of these privileges.
    pub fn all_tables(&self, privileges: &str) -> Vec<&Arc<TableDescriptor>> {
        self.catalog.topics().filter(|table| self.allows(table, privileges)).collect()
    }

    /// This node is among them, also before its port is announced.
    pub async fn brokers(&self) -> std::result::Result<Vec<Broker>, Fatal> {
        let own = self.service.broker(self.catalog.database);
        let mut brokers = self.topics.brokers(own.database).await.map_err(|error| error.to_string())?;
        brokers.retain(|broker| broker.node != own.node);
        brokers.insert(brokers.partition_point(|broker| broker.node < own.node), own);
        Ok(brokers)
    }
}

/// A partition of a topic that was looked up, as a group or a transaction names it.
pub(crate) fn partition_id(topic: &Result<Topic>, partition: i32) -> Result<(u32, i32)> {
    let topic = topic.as_ref().map_err(Error::clone)?;
    Ok((0..topic.partitions)
        .contains(&partition)
        .then_some((topic.id, partition))
        .ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?)
}

impl Call {
    /// The same as something to read or write.
    pub fn partition(
        &self,
        topic: &Result<Topic>,
        partition: i32,
    ) -> Result<Arc<isochrone_topics::Partition>> {
        self.topics.partition(topic.as_ref().map_err(Error::clone)?, partition)
    }
}
