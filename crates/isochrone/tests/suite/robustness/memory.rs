//! A node in a control group of 512 MiB, and 200 clients who want much more than that: what does not fit is refused, the
//! process goes on, and who reads single rows hardly notices.
//!
//! Needs root and a control group that can limit memory; skips where there is none.
//! `ISOCHRONE_SECONDS` makes it last.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use isochrone_env::{Random, SplitMix64};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::common;
use crate::common::Server;
use crate::common::skip::skip;

const GROUP_BYTES: u64 = 512 << 20;
const ROWS: u64 = 10_000;
/// Who reads single rows.
const POINT_READERS: usize = 8;
/// Who asks for millions of rows and takes a few in a second.
const SLOW_READERS: usize = 142;
/// Statements, each with its number of clients; `$n` becomes a number that was not used before.
const HEAVY: [(usize, &str); 10] = [
    (8, "SELECT v FROM big WHERE id = -1"),
    (6, "SELECT g, md5(g::text) FROM generate_series(1, 3000000) g ORDER BY 2"),
    (6, "SELECT g, count(*) FROM generate_series(1, 3000000) g GROUP BY g"),
    (6, "SELECT count(*) FROM generate_series(1, 3000000) a JOIN generate_series(1, 3000000) b ON a = b"),
    (4, "SELECT string_agg(repeat('y', 100000), '') FROM generate_series(1, 600)"),
    (4, "SELECT repeat('x', 60000000) FROM generate_series(1, 100)"),
    (4, "SELECT count(*) FROM (SELECT DISTINCT repeat('x', 1000) || g FROM generate_series(1, 3000000) g) q"),
    (4, "INSERT INTO big VALUES ($n, repeat('x', 60000000))"),
    (6, "INSERT INTO big SELECT $n + g, repeat('x', 1000000) FROM generate_series(1, 50) g"),
    (2, "UPDATE k SET v = v + 1"),
];

/// A control group with a limit; gone when this is dropped, after its last process.
struct Group(PathBuf);

impl Group {
    /// Fails where this machine, or who runs the test, cannot have one.
    fn create() -> Result<Group, String> {
        let top = Path::new("/sys/fs/cgroup");
        let (parent, file) = match std::fs::read_to_string(top.join("cgroup.subtree_control")) {
            Ok(controllers) if controllers.split_whitespace().any(|c| c == "memory") => {
                (top.into(), "memory.max")
            }
            Ok(_) => return Err("control groups do not limit memory here".into()),
            Err(_) => (top.join("memory"), "memory.limit_in_bytes"),
        };
        let dir = parent.join(format!("isochrone-test-{}", std::process::id()));
        std::fs::create_dir(&dir).map_err(|e| format!("cannot make {}: {e}", dir.display()))?;
        let group = Group(dir);
        std::fs::write(group.0.join(file), GROUP_BYTES.to_string()).map_err(|e| format!("no limit: {e}"))?;
        Ok(group)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_dir(&self.0) {
            eprintln!("{} is left over: {e}", self.0.display());
        }
    }
}

/// Single rows read in a second.
async fn point_reads(server: &Server, time: Duration) -> f64 {
    let (stop, reads) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let mut readers = JoinSet::new();
    for seed in 0..POINT_READERS {
        let (client, stop, reads) = (server.connect().await, stop.clone(), reads.clone());
        readers.spawn(async move {
            let random = SplitMix64::new(seed as u64);
            let read = client.prepare("SELECT v FROM k WHERE id = $1").await.expect("a small statement fits");
            while !stop.load(Ordering::Relaxed) {
                let id = (random.next_u64() % ROWS) as i32 + 1;
                client.query_one(&read, &[&id]).await.expect("a small statement fits");
                reads.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    tokio::time::sleep(time).await;
    let n = reads.load(Ordering::Relaxed);
    stop.store(true, Ordering::Relaxed);
    while let Some(reader) = readers.join_next().await {
        reader.expect("a reader goes on");
    }
    n as f64 / time.as_secs_f64()
}

/// Runs a statement again and again, and counts how it ends.
async fn insist(
    config: tokio_postgres::Config,
    sql: &'static str,
    next: Arc<AtomicUsize>,
) -> BTreeMap<String, usize> {
    let mut ends = BTreeMap::new();
    let client = common::connect(&config).await.expect("the server accepts connections");
    loop {
        let n = next.fetch_add(100, Ordering::Relaxed).to_string();
        // Results go by: only the count of rows stays here.
        let end = match client.batch_execute(&sql.replace("$n", &n)).await {
            Ok(()) => "done".to_string(),
            Err(e) => match e.code() {
                Some(code) => code.code().to_string(),
                None => return ends,
            },
        };
        *ends.entry(end).or_default() += 1;
    }
}

/// Asks for more than fits any buffer, and reads slowly.
async fn read_slowly(server: std::net::SocketAddr) {
    let mut socket = TcpStream::connect(server).await.expect("the server accepts connections");
    let startup = b"\0\x03\0\0user\0root\0database\0isochrone\0\0";
    let query = b"SELECT g, repeat('z', 300) FROM generate_series(1, 5000000) g\0";
    let mut bytes = (startup.len() as u32 + 4).to_be_bytes().to_vec();
    bytes.extend_from_slice(startup);
    bytes.push(b'Q');
    bytes.extend_from_slice(&(query.len() as u32 + 4).to_be_bytes());
    bytes.extend_from_slice(query);
    socket.write_all(&bytes).await.expect("the server reads");
    let mut some = [0; 1_000];
    while socket.read(&mut some).await.is_ok_and(|n| n > 0) {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_hundred_clients_do_not_end_a_small_node() {
    let group = match Group::create() {
        Ok(group) => group,
        Err(why) => return skip(&why),
    };
    let seconds = std::env::var("ISOCHRONE_SECONDS").map_or(10, |s| s.parse().expect("a number"));
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = Server::start_in_group(&group.0, dir.path());
    let client = server.connect().await;
    let tables = format!(
        "CREATE TABLE k (id int PRIMARY KEY, v int); CREATE TABLE big (id int PRIMARY KEY, v text);
         INSERT INTO k SELECT g, g FROM generate_series(1, {ROWS}) g; INSERT INTO big VALUES (-1, repeat('x', 40000000))"
    );
    client.batch_execute(&tables).await.expect("small tables fit");
    let alone = point_reads(&server, Duration::from_secs(3)).await;

    let (mut heavy, mut slow) = (JoinSet::new(), JoinSet::new());
    let next = Arc::new(AtomicUsize::new(0));
    for (clients, sql) in HEAVY {
        for _ in 0..clients {
            heavy.spawn(insist(server.config(), sql, next.clone()));
        }
    }
    for _ in 0..SLOW_READERS {
        slow.spawn(read_slowly(server.sql));
    }
    let beside = point_reads(&server, Duration::from_secs(seconds)).await;
    let sql = "SELECT pg_terminate_backend(pid) FROM isochrone.sessions WHERE pid <> pg_backend_pid()";
    client.batch_execute(sql).await.expect("a small statement fits");
    let mut ends: BTreeMap<String, usize> = BTreeMap::new();
    while let Some(some) =
        tokio::time::timeout(common::cluster::PATIENCE, heavy.join_next()).await.expect("all end")
    {
        for (end, n) in some.expect("a client goes on") {
            *ends.entry(end).or_default() += n;
        }
    }
    slow.shutdown().await;
    println!("{alone:.0} point reads a second alone, {beside:.0} beside the others, who ended with {ends:?}");
    assert!(server.is_running(), "the process has ended");
    assert!(ends.contains_key("53200"), "nothing was too large: {ends:?}");
    let expected = ["done", "53200", "40001", "57P01"];
    assert!(ends.keys().all(|end| expected.contains(&end.as_str())), "{ends:?}");
    assert!(beside > alone / 2.0, "{beside:.0} point reads a second beside the others, {alone:.0} alone");

    // Everything is given back when the last session is gone.
    client.batch_execute(&sql.replace("(pid)", "(pid, 30000)")).await.expect("a small statement fits");
    let held = "SELECT coalesce(sum(memory), 0)::bigint FROM isochrone.sessions";
    let held: i64 = client.query_one(held, &[]).await.expect("a small statement fits").get(0);
    assert!(held < 4 << 20, "{held} bytes are still held");
    client.batch_execute("SELECT count(*) FROM big").await.expect("there is room again");
    server.kill();
    drop(group);
}
