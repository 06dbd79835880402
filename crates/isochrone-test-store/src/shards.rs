//! The shards and the clock that all nodes of a test share.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{ClusterVersion, Key, KeyRange, NodeId, ShardId, Timestamp, keyspace, version};
use isochrone_clock::Hlc;
use isochrone_env::fake::TokioClock;
use isochrone_env::os::TokioTimer;
use isochrone_env::{Clock, ClockReading};
use isochrone_shard::api::{Error, Piece};
use isochrone_shard::{Config, LocalShards, Routing, Shards};
use isochrone_storage::MemEngine;

use crate::log::Log;

/// The node that holds the shards.
pub(crate) const LEADER: NodeId = NodeId(1);
/// Tiny shards are cut at every second key of a piece, or at so many keys of a larger one.
const SPLITS_PER_PIECE: usize = 4;
/// With so many shards the catalog is cut no further, because each load of it reads them all.
const CATALOG_SHARDS_MAX: usize = 16;
/// Attempts at a split across a commit that is being resolved.
const SPLIT_ATTEMPTS_MAX: usize = 1_000;

/// The runtime's time, with a wall clock that can leap.
struct LeapingClock {
    time: TokioClock,
    leap_us: AtomicU64,
}

impl Clock for LeapingClock {
    fn wall(&self) -> ClockReading {
        ClockReading { now_us: self.time.wall().now_us + self.leap_us.load(Relaxed), error_us: 0 }
    }

    fn monotonic_ns(&self) -> u64 {
        self.time.monotonic_ns()
    }
}

pub(crate) struct SharedShards {
    pub local: LocalShards,
    pub log: Arc<Log>,
    pub clock: Arc<Hlc>,
    pub are_tiny: bool,
    /// Where tiny shards will be cut next.
    pub split_keys: Mutex<Vec<Key>>,
    wall: Arc<LeapingClock>,
    last_id: AtomicU64,
}

impl SharedShards {
    pub fn open(cluster_version: u32, are_tiny: bool) -> SharedShards {
        let wall = Arc::new(LeapingClock { time: TokioClock::new(1_700_000_000_000_000), leap_us: 0.into() });
        let clock = Arc::new(Hlc::new(wall.clone(), Timestamp::MIN));
        clock.set_exact(true);
        let engine = MemEngine::of_version(ClusterVersion::new(cluster_version, version::NEWEST));
        let initial = Shards::initial(&[LEADER]);
        Shards::bootstrap(&engine, &initial).expect("the engine is empty");
        // The first write to a new shard waits for the read limit that the shard has inherited.
        let tiny = Config { body_rows_min: 4, lease_ahead: Duration::from_millis(1), ..Config::default() };
        let config = if are_tiny { tiny } else { Config::default() };
        let shards = Shards::open(Arc::new(engine), LEADER, clock.clone(), config).expect("they are new");
        let log = Log::open(shards.clone());
        let local = LocalShards::new(shards, log.clone(), Arc::new(TokioTimer), Routing::Alone);
        let last_id = AtomicU64::new(initial.len() as u64);
        SharedShards { local, log, clock, are_tiny, split_keys: Mutex::default(), wall, last_id }
    }

    pub fn set_leapt(&self, has_leapt: bool) {
        self.clock.guard_in_use(Duration::from_millis(100));
        self.clock.set_exact(!has_leapt);
        self.wall.leap_us.store(if has_leapt { 1_000_000 } else { 0 }, Relaxed);
    }

    pub fn choose_split_keys(&self, piece: &Piece) {
        let catalog = KeyRange::new(Key::new(), keyspace::first_user_key());
        let cuts_catalog = self.local.shards().ranges(&catalog).len() < CATALOG_SHARDS_MAX;
        let step = piece.writes.len().div_ceil(SPLITS_PER_PIECE).max(2);
        let keys = piece.writes.iter().step_by(step).map(|write| write.key.as_slice());
        let keys = keys.map(|key| keyspace::partition_of(key).unwrap_or(key).to_vec());
        lock(&self.split_keys).extend(keys.filter(|key| cuts_catalog || !catalog.contains(key)));
    }

    pub async fn split(&self, at: &[u8]) -> Result<(), Error> {
        let right = ShardId(self.last_id.fetch_add(1, Relaxed) + 1);
        for _ in 1..SPLIT_ATTEMPTS_MAX {
            match self.local.split(at, right).await {
                Err(Error::Conflict(_)) => tokio::time::sleep(Duration::from_millis(1)).await,
                done => return done.map(drop),
            }
        }
        self.local.split(at, right).await.map(drop)
    }
}
