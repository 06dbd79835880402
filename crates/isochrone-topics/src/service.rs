//! The topics of one node: the partitions that it has open, and the calls of other nodes for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, keyspace};
use isochrone_env::Env;
use isochrone_kv::sequence::{Handler, Sequences};
use isochrone_kv::{BoxFuture, KvStore};

use crate::error::Result;
use crate::log::Log;
use crate::partition::Partition;
use crate::topic::Topic;

/// A partition that nobody has asked for within this time is closed, in nanoseconds.
const OPEN_NS: u64 = 60_000_000_000;

/// See the module.
pub struct Topics {
    pub(crate) store: Arc<dyn KvStore>,
    pub(crate) env: Env,
    /// Each with when it was last asked for.
    open: Mutex<BTreeMap<Key, (Arc<Partition>, u64)>>,
    numbers: AtomicU64,
    pub(crate) brokers: crate::brokers::Cache,
    pub(crate) groups: crate::groups::Loaded,
    /// The records that groups have not committed, by group and topic. A coordinator measures them.
    pub lags: Mutex<Vec<(String, String, i64)>>,
}

impl Topics {
    /// It starts no task; see [`Topics::background_tasks`]. `None`: the store has no sequences.
    pub fn new(store: Arc<dyn KvStore>, env: Env) -> Option<Arc<Topics>> {
        let (open, numbers, brokers, groups, lags) = Default::default();
        let topics = Arc::new(Topics { store, env, open, numbers, brokers, groups, lags });
        topics.store.sequences()?.set_handler(&[keyspace::TABLE], Arc::<Topics>::downgrade(&topics));
        Some(topics)
    }

    pub(crate) fn sequences(&self) -> &dyn Sequences {
        self.store.sequences().expect("it was opened on them")
    }

    /// The number that all nodes of this cluster have in common.
    pub fn cluster_id(&self) -> u64 {
        self.sequences().cluster_id()
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// A partition of a topic, if it has one of this number.
    pub fn partition(&self, topic: &Topic, partition: i32) -> Result<Arc<Partition>> {
        topic.key(partition).map(|key| self.partition_at(&key))
    }

    /// The state of a partition in this node's replica, if it has one. No other node is asked.
    pub fn log_here(&self, topic: &Topic, partition: i32) -> Option<Log> {
        Log::of(&*self.sequences().rows(&topic.key(partition).ok()?)?).ok()
    }

    pub(crate) fn partition_at(&self, key: &[u8]) -> Arc<Partition> {
        let (mut open, now) = (lock(&self.open), self.env.clock.monotonic_ns());
        if let Some((partition, used)) = open.get_mut(key) {
            *used = now;
            return partition.clone();
        }
        let partition = Partition::open(key, &self.store, &self.env);
        open.insert(key.to_vec(), (partition.clone(), now));
        partition
    }

    pub(crate) fn leads(&self, key: &[u8]) -> bool {
        self.sequences().leader(key) == Some(self.store.node())
    }

    pub(crate) fn is_open(&self, key: &[u8]) -> bool {
        lock(&self.open).contains_key(key)
    }

    /// Also closes those of dropped topics, whose entries are numbered anew once their rows are cleared. One that is
    /// still held stays, so that a node never runs two sequencers for a partition.
    pub(crate) fn close_idle(&self, topics: &[Arc<Topic>]) {
        let (now, ids) =
            (self.env.clock.monotonic_ns(), BTreeSet::from_iter(topics.iter().map(|topic| topic.id)));
        lock(&self.open).retain(|key, (partition, used)| {
            let exists = keyspace::table_of(key).is_some_and(|id| ids.contains(&id));
            exists && *used + OPEN_NS > now || Arc::strong_count(partition) > 1
        });
    }
}

impl Handler for Topics {
    fn answer(self: Arc<Self>, sequence: &[u8], call: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let partition =
            (keyspace::partition_of(sequence) == Some(sequence)).then(|| self.partition_at(sequence));
        Box::pin(async move {
            let partition = partition?;
            partition.sequence.clone().answer(&partition.key, call).await
        })
    }
}
