//! Clients whose requests are timed (`progress`). They use a node only while it is ready, as behind a load
//! balancer, and never retry. Each writes rows of its own, so none waits for another's locks.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, keyspace};
use isochrone_env::SplitMix64;
use isochrone_etcd::Grants;
use isochrone_etcd::messages::{PutRequest, RangeRequest};
use isochrone_gateway::topics::AsTopic;
use isochrone_kv::KvStore;
use isochrone_shard::api::ShardClient;
use isochrone_topics::batch::{Batch, Record};
use isochrone_topics::{Isolation, Read};

use super::Gateway;
use super::sql::{Client, insist};
use crate::Options;
use crate::time::sleep;
use crate::world::{Found, World};

const KINDS: [&str; 9] = [
    "a read",
    "a snapshot",
    "a scan",
    "a write",
    "a transaction",
    "an insert",
    "a key",
    "a record",
    "a lock",
];
const SHARDS: u64 = 5;
const PAUSE_MAX: Duration = Duration::from_millis(600);

const SET_UP: [&str; 7] = [
    "CREATE TABLE IF NOT EXISTS canaries (shard int8, id int8, n int8, note text, PRIMARY KEY (shard, id))",
    "ALTER TABLE canaries SPLIT AT VALUES (1), (2), (3), (4)",
    "INSERT INTO canaries SELECT s, i, 0 FROM generate_series(0, 4) s, generate_series(-9, 9) i
     ON CONFLICT DO NOTHING",
    "INSERT INTO canaries SELECT s, 10, 0, repeat('large', 500) FROM generate_series(0, 4) s
     ON CONFLICT DO NOTHING",
    "CREATE TABLE IF NOT EXISTS canary_visits (id bigserial PRIMARY KEY)",
    "CREATE TOPIC IF NOT EXISTS canary WITH (partitions = 2)",
    "ALTER TABLE topics.canary SPLIT AT VALUES (1)",
];
const READ: &str = "SELECT note FROM canaries WHERE shard = $1 AND id = 10";
const ADD: &str = "UPDATE canaries SET n = n + 1 WHERE shard = $1 AND id = $2";

pub(crate) async fn set_up(node: &Arc<Gateway>) -> Result<(), Found> {
    for statement in SET_UP {
        insist(node, statement, &[]).await?;
    }
    Ok(())
}

/// The longest pause of a canary. Where other clients are rare, so are the canaries: faults must also meet
/// idle shards and disks.
pub(crate) fn pause_max(options: &Options) -> Duration {
    PAUSE_MAX.max(Duration::from_micros(options.pause_us_max))
}

/// The canaries of a node. They run until this is dropped.
pub(crate) async fn run(world: Arc<World>, node: Arc<Gateway>) {
    let canary = |kind| {
        let random = SplitMix64::split(world.options.seed, &format!("canary {} {kind}", node.id));
        Canary { world: world.clone(), node: node.clone(), kind, random }.repeat()
    };
    let _repair = tokio::task::JoinSet::from_iter([node.database.advisory().repair()]);
    tokio::task::JoinSet::from_iter(KINDS.map(canary)).join_all().await;
}

struct Canary {
    world: Arc<World>,
    node: Arc<Gateway>,
    kind: &'static str,
    random: SplitMix64,
}

impl Canary {
    async fn repeat(self) {
        let mut session = None;
        let pause_ms_max = pause_max(&self.world.options).as_millis() as u64;
        loop {
            sleep(Duration::from_millis(1 + self.random.below(pause_ms_max))).await;
            session = self.once(session).await.ok();
        }
    }

    /// How many shards a scan asks, one after the other, in the mean.
    fn scanned_shards(&self) -> f64 {
        let catalog = self.node.database.catalog().current();
        let table = catalog.tables().find(|table| table.name == "canaries").expect("it was set up");
        self.node.cluster.router.route(&keyspace::table_range(table.table_id)).len() as f64 / SHARDS as f64
    }

    async fn timed<T, E: ToString>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T, String> {
        let size = || Some(if self.kind == "a scan" { self.scanned_shards().max(1.0) } else { 1.0 });
        self.watched(request, size).await
    }

    /// Gives the request up, and with it its session, if the node is not ready before or during it.
    async fn watched<T, E: ToString>(
        &self,
        request: impl Future<Output = Result<T, E>>,
        size: impl FnOnce() -> Option<f64>,
    ) -> Result<T, String> {
        let (canary, now) = ((self.node.id, self.kind), || Duration::from_micros(self.world.now_us()));
        if !self.node.cluster.is_ready() {
            return Err("the node is not ready".into());
        }
        lock(&self.world.progress).sent(canary, now());
        let answer = request.await.map_err(|e| e.to_string());
        self.world.op();
        let has_counted = lock(&self.world.progress).answered(canary, now(), size(), answer.as_ref().err());
        answer.ok().filter(|_| has_counted).ok_or_else(|| "the request was given up".into())
    }

    async fn once(&self, session: Option<Client>) -> Result<Client, String> {
        let mut session = match session {
            Some(session) => session,
            None => {
                let mut session = self.watched(Client::connect(&self.node.database), || None).await?;
                for setting in
                    ["SET default_transaction_isolation = 'read committed'", "SET lock_timeout = 0"]
                {
                    session.run(setting, &[]).await.map_err(|e| e.to_string())?;
                }
                session
            }
        };
        let ([shard, other], id) =
            ([(); 2].map(|()| self.random.below(SHARDS) as i64), i64::from(self.node.id.0));
        let statements = match self.kind {
            "a read" => vec![(READ, vec![shard])],
            "a snapshot" => vec![
                ("BEGIN ISOLATION LEVEL REPEATABLE READ", vec![]),
                (READ, vec![shard]),
                ("COMMIT", vec![]),
            ],
            "a scan" => vec![("SELECT sum(n) FROM canaries WHERE shard = $1", vec![shard])],
            "a write" => vec![(ADD, vec![shard, -id])],
            "a transaction" => {
                vec![("BEGIN", vec![]), (ADD, vec![shard, id]), (ADD, vec![other, id]), ("COMMIT", vec![])]
            }
            "an insert" => vec![("INSERT INTO canary_visits DEFAULT VALUES", vec![])],
            "a lock" => vec![("SELECT pg_advisory_xact_lock_shared($1)", vec![-id])],
            "a key" => return self.put_and_get().await.map(|()| session),
            _ => return self.produce_and_fetch(shard as i32 % 2).await.map(|()| session),
        };
        for (statement, parameters) in statements {
            self.timed(session.run(statement, &parameters)).await?;
        }
        Ok(session)
    }

    async fn put_and_get(&self) -> Result<(), String> {
        let (keys, key, root) = (&self.node.keys, Bytes::from_static(b"canary"), Grants::ROOT);
        // The checker of the keys knows a request by its value (ET1).
        let value = format!("canary {} {}", self.node.id, self.world.now_us()).into();
        self.timed(keys.put(PutRequest { key: key.clone(), value, ..PutRequest::default() }, &root)).await?;
        self.timed(keys.range(RangeRequest { key, ..RangeRequest::default() }, &root)).await.map(drop)
    }

    async fn produce_and_fetch(&self, number: i32) -> Result<(), String> {
        let db = self.node.database.database();
        let topic = db.catalog().current().topic("canary").and_then(|table| table.as_topic());
        let topic = topic.expect("it was set up before the session began");
        let partition = db.topics().expect("the cluster has topics").partition(&topic, number);
        let partition = partition.expect("the topic has two partitions");
        let batch = Batch::of(&[Record::new(None, None)], (self.node.store.now().micros() / 1_000) as i64);
        let offset =
            self.timed(async { partition.produce(&topic, batch).await?.appended().await }).await?.offset;
        self.timed(partition.fetch(offset, Read::page(offset, Isolation::Committed))).await.map(drop)
    }
}
