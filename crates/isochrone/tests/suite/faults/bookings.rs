//! Eight sessions on three nodes book overlapping ranges at all isolation levels, while each node in turn is
//! killed. No two bookings overlap (XL1), those that were acknowledged are there, and those that were refused
//! are not.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_cli::inspect;
use isochrone_env::SplitMix64;
use tokio::time::{sleep, timeout};

use crate::common::cluster::{Cluster, PATIENCE};
use crate::common::knobs::{length, seed};

const SESSIONS: u64 = 8;
const ROOMS: u64 = 3;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
/// Long enough for another leader to serve, which does not know the transaction's locks.
const LONG_PAUSE: Duration = Duration::from_secs(3);

/// What the sessions were told, by the numbers of their bookings.
#[derive(Default)]
struct Told {
    attempts: AtomicU64,
    acknowledged: Mutex<BTreeSet<u64>>,
    refused: Mutex<BTreeSet<u64>>,
    violations: AtomicU64,
    is_over: AtomicBool,
}

impl Told {
    fn booked(&self) -> u64 {
        self.acknowledged.lock().unwrap().len() as u64
    }

    async fn progress(&self) {
        let goal = self.booked() + 15;
        let reached = async {
            while self.booked() < goal {
                sleep(inspect::LOOK_EVERY).await;
            }
        };
        timeout(PATIENCE, reached).await.expect("bookings go on");
    }
}

async fn book(
    gateway: SocketAddr,
    number: u64,
    told: &Told,
    random: &SplitMix64,
) -> Result<(), tokio_postgres::Error> {
    let client = inspect::connect(gateway).await?;
    // All sessions aim at a short window, which moves on as it fills.
    let (room, start) = (random.below(ROOMS), 3 * told.booked() + random.below(30));
    let (end, level) = (start + 1 + random.below(8), LEVELS[random.below(3) as usize]);
    let insert = format!("INSERT INTO bookings VALUES ({room}, {number}, '[{start},{end})')");
    client.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; {insert}")).await?;
    sleep(if random.below(40) == 0 { LONG_PAUSE } else { Duration::from_millis(random.below(20)) }).await;
    client.batch_execute("COMMIT").await
}

async fn session(gateway: SocketAddr, told: Arc<Told>, random: SplitMix64) {
    while !told.is_over.load(Relaxed) {
        let number = told.attempts.fetch_add(1, Relaxed);
        let Err(error) = book(gateway, number, &told, &random).await else {
            told.acknowledged.lock().unwrap().insert(number);
            continue;
        };
        match error.code().map(|state| state.code()) {
            Some(code @ ("23P01" | "40001")) => {
                told.violations.fetch_add(u64::from(code == "23P01"), Relaxed);
                told.refused.lock().unwrap().insert(number);
            }
            None | Some("40003" | "57P03") => sleep(Duration::from_millis(100)).await,
            Some(_) => panic!("booking {number}: {error:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_bookings_overlap() {
    let (seed, told) = (seed(), Arc::new(Told::default()));
    let mut cluster = Cluster::start(&[]).await;
    let (nodes, gateways, client) = (cluster.nodes(), cluster.gateways(), cluster.connect(1).await);
    let create = "CREATE EXTENSION btree_gist;
        CREATE TABLE bookings (room int8, number int8, hours int8range, PRIMARY KEY (room, number),
            EXCLUDE USING gist (room WITH =, hours WITH &&))";
    client.batch_execute(create).await.unwrap();
    client.batch_execute("ALTER TABLE bookings SPLIT AT VALUES (1), (2)").await.unwrap();
    let sessions = Vec::from_iter((0..SESSIONS).zip(gateways.iter().cycle()).map(|(n, gateway)| {
        tokio::spawn(session(*gateway, told.clone(), SplitMix64::split(seed, &format!("session {n}"))))
    }));
    for (_, &node) in (0..length("ISOCHRONE_TEST_KILLS", 3, 21)).zip(nodes.iter().cycle()) {
        cluster
            .expect(inspect::spread_leaders(&cluster.connect(1).await, "bookings", &nodes, PATIENCE).await);
        told.progress().await;
        cluster.kill(node);
        told.progress().await;
        cluster.restart(node).await;
        cluster.votes(node).await;
    }
    told.is_over.store(true, Relaxed);
    for session in sessions {
        session.await.unwrap();
    }

    let client = cluster.connect(1).await;
    let sql = "SELECT room, lower(hours), upper(hours), number FROM bookings ORDER BY 1, 2";
    let rows = client.query(sql, &[]).await.unwrap();
    let rows =
        Vec::from_iter(rows.iter().map(|row| [0_usize, 1, 2, 3].map(|at| row.get::<_, i64>(at) as u64)));
    for pair in rows.windows(2) {
        let ([room, _, end, _], [next_room, next_start, ..]) = (pair[0], pair[1]);
        assert!(room != next_room || end <= next_start, "seed {seed}: {pair:?} overlap");
    }
    let stored = BTreeSet::from_iter(rows.iter().map(|[.., number]| *number));
    assert!(told.acknowledged.lock().unwrap().is_subset(&stored), "seed {seed}: a booking is lost");
    assert!(told.refused.lock().unwrap().is_disjoint(&stored), "seed {seed}: a refused booking is stored");
    assert!(told.violations.load(Relaxed) > 0, "no bookings collided");
    assert!(client.query("SELECT 1 FROM isochrone.index_faults", &[]).await.unwrap().is_empty());
}
