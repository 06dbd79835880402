//! Clients of topics at all nodes: TP1 to TP7.
//!
//!     producers   idempotent and transactional ones, rival jobs of a change topic, and members of a group
//!     consumers   members of a group under the consumer protocol
//!     statements  transactions that publish and consume, and the change topic of their table
//!     book        what they all were told

mod book;
mod consumers;
mod producers;
mod statements;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_env::SplitMix64;
use isochrone_gateway::kafka_resources::Resources;
use isochrone_gateway::topics::{AsTopic, background_tasks, sql_error};
use isochrone_topics::{Broker, Caller, Isolation, Partition, Read, Topic, Topics};

use self::book::{Place, Told, Value};
use super::sql::{heard, insist};
use super::{Counts, Gateway, Heard, RETRY, Task, gone, over, pause};
use crate::time::sleep;
use crate::world::{Found, World};

/// Of idempotent producers, of transactional ones, of rival jobs, of SQL, and of the table that SQL changes.
const PRODUCED: &str = "produced";
const TRANSACTED: &str = "transacted";
const RIVALS: &str = "rivals";
const PUBLISHED: &str = "published";
const CHANGES: &str = "changes";
const PARTITIONS: i32 = 2;
/// Between two turns of a client.
const PAUSE_MS_MAX: u64 = 300;

const SET_UP: [&str; 10] = [
    "CREATE TABLE IF NOT EXISTS turns (id int8 PRIMARY KEY, n int8)",
    "INSERT INTO turns VALUES (0, 0), (1, 0) ON CONFLICT DO NOTHING",
    "CREATE TABLE IF NOT EXISTS consumed (id int8, part int8, n int8, PRIMARY KEY (id, part, n))",
    "CREATE TOPIC IF NOT EXISTS produced WITH (partitions = 2)",
    "CREATE TOPIC IF NOT EXISTS transacted WITH (partitions = 2)",
    "CREATE TOPIC IF NOT EXISTS rivals WITH (partitions = 2)",
    "CREATE TOPIC IF NOT EXISTS published WITH (partitions = 2)",
    "CREATE TOPIC IF NOT EXISTS changes FOR TABLE turns WITH (partitions = 2)",
    "ALTER TABLE topics.transacted SPLIT AT VALUES (1)",
    "ALTER TABLE topics.published SPLIT AT VALUES (1)",
];

#[derive(Default)]
pub(crate) struct Book(Mutex<Told>);

impl Book {
    pub(crate) fn counts(&self) -> Counts {
        lock(&self.0).counts
    }
}

/// Why an attempt has ended early.
enum Stop {
    Found(Found),
    Sql(isochrone_types::Error),
}

impl From<Found> for Stop {
    fn from(found: Found) -> Stop {
        Stop::Found(found)
    }
}

impl From<isochrone_types::Error> for Stop {
    fn from(error: isochrone_types::Error) -> Stop {
        Stop::Sql(error)
    }
}

impl From<isochrone_topics::Error> for Stop {
    fn from(error: isochrone_topics::Error) -> Stop {
        Stop::Sql(sql_error(error))
    }
}

struct Client {
    world: Arc<World>,
    node: Arc<Gateway>,
    random: SplitMix64,
}

impl Client {
    fn new(world: &Arc<World>, node: &Arc<Gateway>, name: &str) -> Client {
        let random = SplitMix64::split(world.options.seed, &format!("topics {} {name}", node.id));
        Client { world: world.clone(), node: node.clone(), random }
    }

    fn told(&self) -> MutexGuard<'_, Told> {
        lock(&self.world.books.topics.0)
    }

    fn acknowledged(&self, number: i64) {
        self.world.op();
        self.world.note("topics", &[self.node.id.0.into(), number as u64]);
        self.told().counts.committed += 1;
    }

    fn topics(&self) -> Result<&Arc<Topics>, Stop> {
        Ok(self.node.database.database().topics()?)
    }

    fn caller(&self) -> Caller {
        Resources::of(&self.node.database.database().catalog().current()).caller(SUPERUSER)
    }

    fn some_partition(&self) -> i32 {
        self.random.below(PARTITIONS as u64) as i32
    }

    async fn topic(&self, name: &str) -> Result<Topic, Stop> {
        let db = self.node.database.database();
        loop {
            db.settle().await?;
            match db.catalog().current().topic(name).and_then(|table| table.as_topic()) {
                Some(topic) => return Ok(topic),
                // A node whose clock is behind hears of it later.
                None => sleep(RETRY).await,
            }
        }
    }

    async fn partition(&self, (name, number): Place) -> Result<Arc<Partition>, Stop> {
        let topic = self.topic(name).await?;
        Ok(self.topics()?.partition(&topic, number)?)
    }

    /// `None`: it has failed for lack of a leader or the like, which is all that SIM0 allows.
    async fn attempt<T>(&self, work: impl Future<Output = Result<T, Stop>>) -> Result<Option<T>, Found> {
        match work.await {
            Ok(done) => return Ok(Some(done)),
            Err(Stop::Found(found)) => return Err(found),
            Err(Stop::Sql(error)) => match heard(&error)? {
                Heard::Down => gone().await,
                Heard::Aborted => self.told().counts.aborted += 1,
                Heard::Unknown => self.told().counts.unknown += 1,
            },
        }
        sleep(RETRY).await;
        Ok(None)
    }

    async fn repeat(self, work: impl AsyncFn(&Client) -> Result<(), Stop>) -> Result<(), Found> {
        loop {
            sleep(Duration::from_millis(1 + self.random.below(PAUSE_MS_MAX))).await;
            self.attempt(work(&self)).await?;
        }
    }

    /// The records from an offset on, as a consumer at `read_committed` gets them, each checked by itself. Also where
    /// it goes on.
    async fn fetch(&self, place: Place, from: i64) -> Result<(BTreeMap<i64, Value>, i64), Stop> {
        let read =
            Read { bytes_max: 1 + self.random.below(8_000) as u32, ..Read::page(from, Isolation::Committed) };
        let (page, mut found) = (self.partition(place).await?.fetch(from, read).await?, BTreeMap::new());
        let epochs = page.entries.iter().map(|entry| entry.batch.leader_epoch());
        if !epochs.chain([page.log.leader.epoch]).is_sorted() {
            return Err(Found::new("TP6", format!("the leader epoch of {place:?} falls after {from}")).into());
        }
        for entry in page.entries.iter().filter(|entry| page.shows(entry)) {
            for placed in entry.batch.records(&mut self.node.env.memory.account())? {
                let placed = placed?;
                let text = String::from_utf8_lossy(&placed.record.value.unwrap_or_default()).into_owned();
                let value = value_of(&text)
                    .ok_or_else(|| Found::new("TP1", format!("nobody has written {text:?}")))?;
                self.check(place, placed.offset, value)?;
                found.insert(placed.offset, value);
            }
        }
        self.told().counts.audits += 1;
        Ok((found, page.next_offset().unwrap_or(from)))
    }

    fn check(&self, place: Place, offset: i64, value: Value) -> Result<(), Found> {
        let mut told = self.told();
        let broken = match place.0 {
            PUBLISHED if value.1 != offset + 1 => "TP2",
            RIVALS if value.1 != offset => "TP3",
            TRANSACTED if !told.asked.contains_key(&value.0) => "TP4",
            CHANGES => {
                return told.learn(place, offset, value).map_err(|found| Found::new("TP3", found.what));
            }
            _ => return told.learn(place, offset, value),
        };
        Err(Found::new(broken, format!("{place:?} shows {value:?} at {offset}")))
    }

    /// All records that were committed before this call.
    async fn fetch_all(&self, place: Place) -> Result<BTreeMap<i64, Value>, Stop> {
        let (end, mut next, mut all) = (self.partition(place).await?.latest().await?.end, 0, BTreeMap::new());
        while next < end {
            let (found, after) = self.fetch(place, next).await?;
            all.extend(found);
            if after == std::mem::replace(&mut next, after) {
                // A transaction is open, until its timeout.
                sleep(RETRY).await;
            }
        }
        Ok(all)
    }

    /// As `Metadata` does.
    async fn find_leaders(&self, name: &'static str) -> Result<(), Stop> {
        let (topic, brokers) =
            (self.topic(name).await?, self.topics()?.brokers(self.caller().database).await?);
        for (number, leader) in (0..).zip(self.topics()?.leaders(&brokers, &[topic]).await) {
            leader.into_iter().try_for_each(|leader| self.told().led((name, number), leader))?;
        }
        Ok(())
    }

    /// Follows a partition for a while, from near its end.
    async fn follow(&self) -> Result<(), Stop> {
        let name =
            [PRODUCED, TRANSACTED, TRANSACTED, RIVALS, PUBLISHED, CHANGES][self.random.below(6) as usize];
        let place = (name, self.some_partition());
        self.find_leaders(name).await?;
        let mut next =
            (self.partition(place).await?.log().await?.stable() - self.random.below(50) as i64).max(0);
        for _ in 0..10 {
            next = self.fetch(place, next).await?.1;
            pause(&self.world, &self.random).await;
        }
        Ok(())
    }

    async fn last_checks(&self) -> Result<(), Stop> {
        let mut transacted = Vec::new();
        for number in 0..PARTITIONS {
            for place in [(PRODUCED, number), (RIVALS, number), (TRANSACTED, number)] {
                let all = self.fetch_all(place).await?;
                self.told().check_whole(place, &all)?;
                transacted.extend(all.into_values().filter(|_| place.0 == TRANSACTED));
            }
        }
        self.told().check_transactions(transacted.into_iter())?;
        self.check_statements().await
    }
}

/// A record is "writer number", or the event of a row of `turns`.
fn value_of(text: &str) -> Option<Value> {
    let (writer, number) = match text.split_once(r#""after":{"id":"#) {
        Some((_, row)) => row.split_once('}')?.0.split_once(r#","n":"#)?,
        None => text.split_once(' ')?,
    };
    writer.parse().ok().zip(number.parse().ok())
}

/// What a server runs for topics, for one life of a node.
pub(crate) fn start_background_tasks(node: &Arc<Gateway>) {
    background_tasks(node.database.database()).into_iter().for_each(|task| drop(tokio::spawn(task)));
    let frontend = node.database.clone();
    tokio::spawn(async move {
        loop {
            sleep(Duration::from_secs(1)).await;
            let _tried_again = frontend.feed_topics().await;
        }
    });
}

/// The first node sets up, as soon as the cluster's version has topics. Each node is a broker.
async fn wait_for_topics(client: &Client) -> Result<(), Found> {
    let (node, first) = (&client.node, client.world.first());
    while !client.told().is_set_up || client.topics().is_err() {
        if node.id != first || client.topics().is_err() {
            sleep(RETRY).await;
            continue;
        }
        for statement in SET_UP {
            insist(node, statement, &[]).await?;
        }
        client.told().is_set_up = true;
    }
    let broker =
        Broker { node: node.id.0, host: "host".into(), port: 9092, database: client.caller().database };
    while client
        .attempt(async { Ok(client.topics()?.announce(Some(broker.clone())).await?) })
        .await?
        .is_none()
    {}
    Ok(())
}

/// The clients of a node, until the load ends. What they are doing then, they are told nothing about.
pub(crate) async fn clients(world: Arc<World>, node: Arc<Gateway>, life: u64) -> Result<(), Found> {
    macro_rules! repeat {
        ($($work:ident),*) => {
            [$(Box::pin(Client::new(&world, &node, &format!("{life} {}", stringify!($work))).repeat(Client::$work))
                as Task),*]
        };
    }
    let work = async {
        wait_for_topics(&Client::new(&world, &node, "set-up")).await?;
        let tasks = repeat!(
            produce,
            transact,
            rival,
            take_part,
            commit_offsets,
            keep_consumers,
            publish,
            consume,
            follow
        );
        let mut tasks = tokio::task::JoinSet::from_iter(tasks);
        tasks.join_next().await.map_or(Ok(()), |ended| ended.unwrap_or_else(|e| Err(e.to_string().into())))
    };
    tokio::select! {
        biased;
        () = over(&world) => Ok(()),
        failed = work => failed,
    }
}

/// SIM8: a transaction can publish.
pub(crate) async fn settle(world: &Arc<World>, node: &Arc<Gateway>) -> Result<(), Found> {
    let client = Client::new(world, node, "settles");
    while client.told().is_set_up && client.attempt(client.publish()).await?.is_none() {}
    Ok(())
}

/// Every partition is read from its start, and explains all that the clients were told.
pub(crate) async fn last_checks(world: &Arc<World>, node: &Arc<Gateway>) -> Result<(), Found> {
    let client = Client::new(world, node, "checks");
    while client.told().is_set_up && client.attempt(client.last_checks()).await?.is_none() {}
    Ok(())
}
