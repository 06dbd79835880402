//! SQL reads a topic at a node whose replica has fallen behind.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{NodeId, Timestamp, keyspace};
use isochrone_catalog::roles::SUPERUSER;
use isochrone_consensus::RaftMessageType::MsgAppend;
use isochrone_gateway::kafka_resources::Resources;
use isochrone_gateway::topics::{AsTopic, sql_error};
use isochrone_kv::KvStore;
use isochrone_topics::batch::{Batch, Producer, Record};
use isochrone_topics::transactions::Session;
use isochrone_topics::{Caller, Error, Topic, Topics};

use super::{SET_UP_MAX, Stage};
use crate::workload::sql::insist;

const LEADER: NodeId = NodeId(1);
const READER: NodeId = NodeId(3);
const TRANSACTIONAL_ID: &str = "producer";
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
/// Separates two events by more than the clocks' error.
const APART: Duration = Duration::from_secs(1);

/// A client of the one topic, at one node.
struct Client {
    topics: Arc<Topics>,
    topic: Topic,
    caller: Caller,
}

impl Client {
    /// `None`: the node does not know the topic yet.
    fn at(stage: &Stage, node: NodeId) -> Option<Client> {
        let gateway = stage.fleet.life(node)?.gateway().ok()?;
        let db = gateway.database.database();
        let catalog = db.catalog().current();
        let (topic, caller) =
            (catalog.topic("events")?.as_topic()?, Resources::of(&catalog).caller(SUPERUSER));
        Some(Client { topics: db.topics().ok()?.clone(), topic, caller })
    }

    fn session(&self, producer: Producer) -> Session<'_> {
        Session { caller: &self.caller, id: TRANSACTIONAL_ID, producer }
    }

    /// Begins a Kafka transaction, and produces one record in it.
    async fn begin(self, now: Timestamp) -> Result<Producer, Error> {
        let (topics, topic) = (&self.topics, &self.topic);
        let producer =
            topics.init_producer(&self.caller, TRANSACTIONAL_ID, TRANSACTION_TIMEOUT_MS, None).await?;
        topics.add_partitions(self.session(producer), &[(topic.id, 0)]).await?;
        let records = [Record::new(None, Some("event".into()))];
        let batch = Batch::from_producer(&records, (now.micros() / 1_000) as i64, producer, 0, true);
        let partition = topics.partition(topic, 0)?;
        partition.produce(topic, batch).await?.appended().await?;
        Ok(producer)
    }

    async fn commit(self, producer: Producer) -> Result<Producer, Error> {
        self.topics.end_transaction(self.session(producer), true, true).await
    }

    async fn has_record_at(self, ts: Timestamp) -> Result<bool, Error> {
        let partition = self.topics.partition(&self.topic, 0)?;
        let mut cursor = partition.cursor(ts, |log| log.start..log.end).await?;
        Ok(cursor.next().await?.is_some())
    }
}

/// Makes one call at a node, which is also given the node's time.
fn call<T, F>(stage: &mut Stage, node: NodeId, work: impl FnOnce(Client, Timestamp) -> F) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let client = Client::at(stage, node).ok_or("a node does not know the topic")?;
    let answer = stage.play(node, "a call is answered", |node| work(client, node.store.now()))?;
    answer.map_err(|error| sql_error(error).to_string())
}

/// A Kafka transaction commits after a snapshot, and the reader's replica lacks its marker (TP4).
pub fn marker_beyond_a_replica(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    let gateway = stage.fleet.life(LEADER).ok_or("a node is down")?.gateway()?;
    let create = async move { insist(&gateway, "CREATE TOPIC IF NOT EXISTS events", &[]).await };
    stage.play(LEADER, "the topic is created", |_| create)?.map_err(|found| found.what)?;
    stage.until(SET_UP_MAX, "the reader knows the topic", |stage| Client::at(stage, READER).is_some())?;
    let key = keyspace::partition_key(Client::at(&stage, READER).ok_or("the topic is gone")?.topic.id, 0);
    stage.place(&[(key.clone(), LEADER)])?;

    let producer = call(&mut stage, LEADER, Client::begin)?;
    stage.wait(APART)?;
    let snapshot = stage.node(READER).ok_or("a node is down")?.store.now();
    stage.wait(APART)?;
    let shard = stage.shard_of(&key)?;
    stage.watch().filter.withhold(shard, |(_, to, kind)| to == READER && kind == MsgAppend);
    call(&mut stage, LEADER, |client, _| client.commit(producer))?;
    stage.wait(APART)?;

    if call(&mut stage, READER, |client, _| client.has_record_at(snapshot))? {
        return Err("TP4: a snapshot shows the record of a transaction that was open then".to_owned());
    } else if !call(&mut stage, READER, Client::has_record_at)? {
        return Err("TP4: a new snapshot misses the record of a committed transaction".to_owned());
    }
    Ok(())
}
