//! Schema changes and foreign keys on three real nodes, under eight writers, while nodes are killed -9.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use isochrone_cli::inspect;
use isochrone_env::SplitMix64;
use tokio::task::JoinSet;
use tokio_postgres::Client;

use crate::common;
use crate::common::cluster::{Cluster, PATIENCE};
use crate::common::knobs::{length, seed};

const WRITERS: usize = 8;
const LEVELS: [&str; 3] = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];

/// Clients that run statements until they are stopped, each at the next node when its own is gone.
struct Load {
    done: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    clients: JoinSet<()>,
}

impl Load {
    fn start(gateways: &[SocketAddr], clients: usize, statement: fn(&SplitMix64) -> String) -> Load {
        let (mut load, seed) =
            (Load { done: Arc::default(), stop: Arc::default(), clients: JoinSet::new() }, seed());
        for n in 0..clients {
            let (gateways, done, stop) = (gateways.to_vec(), load.done.clone(), load.stop.clone());
            load.clients.spawn(async move {
                let (random, mut gateways) =
                    (SplitMix64::split(seed, &n.to_string()), gateways.into_iter().cycle().skip(n));
                while !stop.load(Relaxed) {
                    let Ok(client) = inspect::connect(gateways.next().unwrap()).await else { continue };
                    while !stop.load(Relaxed) && !client.is_closed() {
                        let sql = statement(&random);
                        let Err(error) = client.batch_execute(&sql).await else {
                            done.fetch_add(1, Relaxed);
                            continue;
                        };
                        // Violations, conflicts, and the death of a node.
                        let expected =
                            |code: &str| ["23", "40", "55P03", "57P03"].iter().any(|c| code.starts_with(c));
                        assert!(error.code().is_none_or(|c| expected(c.code())), "{sql}: {error:?}");
                        let _ = client.batch_execute("ROLLBACK").await;
                    }
                }
            });
        }
        load
    }

    async fn progress(&mut self, statements: u64) {
        let goal = self.done.load(Relaxed) + statements;
        let reached = async {
            while self.done.load(Relaxed) < goal {
                self.clients.try_join_next().transpose().unwrap();
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, reached).await.expect("statements succeed");
    }

    async fn finish(self) {
        self.stop.store(true, Relaxed);
        self.clients.join_all().await;
        println!("{} statements succeeded", self.done.load(Relaxed));
    }
}

/// The number that a query gives, as soon as the cluster answers.
async fn number(client: &Client, sql: &str) -> i64 {
    let answered = async {
        loop {
            match client.query_one(sql, &[]).await {
                Ok(row) => return row.get(0),
                Err(error) => assert!(
                    error.code().is_some_and(|c| ["40001", "57P03"].contains(&c.code())),
                    "{sql}: {error:?}"
                ),
            }
        }
    };
    tokio::time::timeout(PATIENCE, answered).await.expect(sql)
}

fn write(random: &SplitMix64) -> String {
    let (k, v, level) = (random.below(300), random.below(10), LEVELS[random.below(3) as usize]);
    let change = match random.below(4) {
        0 => format!("DELETE FROM t WHERE k = {k}"),
        1 => format!("UPDATE t SET v = {v}, a = ARRAY[{v}, {k}] WHERE k = {k}"),
        _ => format!("INSERT INTO t (k, v, a) VALUES ({k}, {v}, ARRAY[{v}])"),
    };
    format!("BEGIN ISOLATION LEVEL {level}; {change}; COMMIT")
}

const INDEXES: [&str; 2] =
    ["CREATE INDEX IF NOT EXISTS by_v ON t (v)", "CREATE INDEX IF NOT EXISTS by_a ON t USING gin (a)"];

fn change(random: &SplitMix64) -> String {
    match random.below(12) as usize {
        0 => "DROP INDEX IF EXISTS by_v".to_owned(),
        1 => "DROP INDEX IF EXISTS by_a".to_owned(),
        2 => "ALTER TABLE t ADD IF NOT EXISTS w float8 DEFAULT random()".to_owned(),
        3 => "ALTER TABLE t DROP IF EXISTS w".to_owned(),
        4 => format!("ALTER TABLE t ALTER v TYPE int{}", 4 << random.below(2)),
        5 => format!(
            "BEGIN; DROP INDEX IF EXISTS by_v; {}; UPDATE t SET v = 0 WHERE v = 1; COMMIT",
            INDEXES[0]
        ),
        n => INDEXES[n % 2].to_owned(),
    }
}

/// In one snapshot: the rows that are found through the indexes, and those that are found without.
async fn compare_indexes(client: &Client) {
    for (columns, condition) in [("k, v", "v >= 0"), ("k", "a && '{0,2,4,6,8}'"), ("k", "a && '{1,3,5,7,9}'")]
    {
        let [index, table] = [condition, &format!("({condition} AND a IS NOT NULL)::int = 1")]
            .map(|c| format!("SELECT {columns} FROM t WHERE {c}"));
        let differing = format!(
            "SELECT count(*) FROM (({index} EXCEPT ALL {table}) UNION ALL ({table} EXCEPT ALL {index})) d"
        );
        assert_eq!(number(client, &differing).await, 0, "{condition}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_stay_equal_to_their_table() {
    let rounds = u32::try_from(length("ISOCHRONE_TEST_KILLS", 2, 2)).unwrap();
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.connect(1).await;
    client
        .batch_execute(&format!("CREATE TABLE t (k int PRIMARY KEY, v int, a int[]); {}", INDEXES.join(";")))
        .await
        .unwrap();
    let mut writers = Load::start(&cluster.gateways(), WRITERS, write);
    // At node 1, which lives: the death of a node in the midst of its own change keeps the table locked for seconds.
    let mut changes = Load::start(&cluster.gateways()[..1], 1, change);
    for round in 0..=rounds {
        if round > 0 {
            cluster.kill(2 + round % 2);
            cluster.restart(2 + round % 2).await;
        }
        for _ in 0..10 {
            changes.progress(5).await;
            writers.progress(5).await;
            compare_indexes(&client).await;
        }
    }
    changes.finish().await;
    writers.finish().await;
    compare_indexes(&client).await;
}

/// Each level has parents of its own, and some are everybody's.
fn parent_or_child(random: &SplitMix64) -> String {
    let level = random.below(3);
    let k = random.below(2) + [6, 2 * level][random.below(2) as usize];
    let change = match random.below(6) {
        0 => format!("INSERT INTO parent VALUES ({k}) ON CONFLICT DO NOTHING"),
        1 => format!("DELETE FROM parent WHERE k = {k}"),
        2 => format!("DELETE FROM unindexed WHERE p = {k}; DELETE FROM parent WHERE k = {k}"),
        3 => format!("INSERT INTO unindexed (p) VALUES ({k})"),
        4 => format!("INSERT INTO indexed (p) VALUES ({k})"),
        _ => format!("INSERT INTO parent VALUES ({k}); INSERT INTO indexed (p) VALUES ({k})"),
    };
    format!(
        "BEGIN ISOLATION LEVEL {}; SET LOCAL lock_timeout = 300; {change}; COMMIT",
        LEVELS[level as usize]
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_child_loses_its_parent() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.connect(1).await;
    for sql in [
        "CREATE TABLE parent (k int PRIMARY KEY)",
        "CREATE TABLE indexed (k serial PRIMARY KEY, p int REFERENCES parent ON DELETE CASCADE); CREATE INDEX ON indexed (p)",
        "CREATE TABLE unindexed (k serial PRIMARY KEY, p int REFERENCES parent INITIALLY DEFERRED)",
        "ALTER TABLE parent SPLIT AT VALUES (3), (100)",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    cluster.expect(inspect::spread_leaders(&client, "parent", &cluster.nodes(), PATIENCE).await);
    let mut load = Load::start(&cluster.gateways(), WRITERS, parent_or_child);
    let orphans = "SELECT count(*) FROM (SELECT p FROM indexed UNION SELECT p FROM unindexed EXCEPT SELECT k FROM parent) o";
    for node in cluster.nodes() {
        let client = cluster.connect(node % 3 + 1).await;
        // An orphan may get a new parent soon, so they are looked for all the time.
        for look in 0..40 {
            load.progress(5).await;
            assert_eq!(number(&client, orphans).await, 0);
            if look == 20 {
                cluster.kill(node);
            }
        }
        cluster.restart(node).await;
    }
    load.finish().await;
    assert_eq!(number(&cluster.connect(1).await, orphans).await, 0);
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "measures a real process")]
async fn a_hundred_tables_are_made_quickly() {
    let dir = tempfile::tempdir().unwrap();
    let server = common::Server::start(dir.path());
    let (client, mut times) = (server.connect().await, Vec::new());
    // Syncs are counted and not timed, because their time is the disk's.
    let syncs = || common::metric(&server, "isochrone_wal_sync_seconds_count").unwrap();
    let sync_time =
        || Duration::from_secs_f64(common::metric(&server, "isochrone_wal_sync_seconds_sum").unwrap());
    let syncs_before = syncs();
    // The machine may be busy: the quickest hundred count.
    for n in 0..2_000 {
        let (sync_time_before, began) = (sync_time(), tokio::time::Instant::now());
        client
            .batch_execute(&format!("CREATE TABLE t{n} (k serial PRIMARY KEY, v text UNIQUE)"))
            .await
            .unwrap();
        times.push(began.elapsed().saturating_sub(sync_time() - sync_time_before));
        assert!(n >= 100 || times.iter().sum::<Duration>() < Duration::from_secs(10), "the first hundred");
        times.sort();
        if times.get(..100).is_some_and(|best| best.iter().sum::<Duration>() < Duration::from_secs(1)) {
            // The fraction is background work.
            let each = (syncs() - syncs_before) / f64::from(n + 1);
            assert!(each.floor() <= 4.0, "a table takes {each} syncs");
            return;
        }
    }
    panic!("a table takes {:?}", times[50]);
}
