//! Three real nodes have one list of sessions and one wait graph.
#![allow(clippy::disallowed_methods, reason = "measures how long real servers take")]

use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio_postgres::{Client, Error, NoTls};

use crate::common::cluster::{Cluster, PATIENCE};

/// `deadlock_timeout`, a round of the detector, and room for a busy machine.
const DEADLOCK_MAX: Duration = Duration::from_secs(5);

fn code(result: Result<(), Error>) -> String {
    result.map_or_else(|e| e.code().map_or("closed", |code| code.code()).to_string(), |()| "done".to_string())
}

async fn pid(client: &Client) -> i32 {
    client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0)
}

async fn until_blocked(monitor: &Client, waiter: i32, holder: i32) {
    let (began, sql) = (Instant::now(), "SELECT pg_isolation_test_session_is_blocked($1, $2)");
    while !monitor.query_one(sql, &[&waiter, &vec![holder]]).await.unwrap().get::<_, bool>(0) {
        assert!(began.elapsed() < PATIENCE, "{waiter} does not wait for {holder}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_are_seen_and_signalled_from_any_node() {
    let cluster = Cluster::start(&[]).await;
    let [a, b, c] = [cluster.connect(1).await, cluster.connect(2).await, cluster.connect(3).await];
    let [pid_a, pid_b, pid_c] = [pid(&a).await, pid(&b).await, pid(&c).await];
    a.batch_execute(
        "CREATE TABLE r (id int PRIMARY KEY, v int); INSERT INTO r VALUES (1, 0); CREATE TABLE t ()",
    )
    .await
    .unwrap();

    // A cancel request for a session of node 2 arrives at node 3.
    a.batch_execute("BEGIN; UPDATE r SET v = 1 WHERE id = 1").await.unwrap();
    let cancel = async {
        until_blocked(&c, pid_b, pid_a).await;
        let sql = "SELECT pg_blocking_pids(pid), query FROM pg_stat_activity
            JOIN pg_locks USING (pid) WHERE NOT granted";
        // A new cluster moves its leaders, and a waiter is in no queue while it follows one.
        let (began, mut seen) = (Instant::now(), Vec::<(Vec<i32>, String)>::new());
        while seen != [(vec![pid_a], "DELETE FROM r".to_string())] {
            assert!(began.elapsed() < PATIENCE, "{seen:?}");
            seen = c.query(sql, &[]).await.unwrap().iter().map(|row| (row.get(0), row.get(1))).collect();
        }
        let socket = TcpStream::connect(cluster.gateways()[2]).await.unwrap();
        b.cancel_token().cancel_query_raw(socket, NoTls).await.unwrap();
    };
    assert_eq!(code(tokio::join!(b.batch_execute("DELETE FROM r"), cancel).0), "57014");

    // One cycle of a table, an advisory lock and a row, each held at another node.
    b.batch_execute("BEGIN; SELECT FROM t").await.unwrap();
    c.batch_execute("BEGIN; SELECT pg_advisory_xact_lock(1)").await.unwrap();
    let step = async |client: &Client, sql: &str| {
        let outcome = code(client.batch_execute(sql).await);
        client.batch_execute("ROLLBACK").await.unwrap();
        outcome
    };
    let began = Instant::now();
    let mut outcomes: [String; 3] = tokio::join!(
        step(&a, "LOCK TABLE t"),
        step(&b, "SELECT pg_advisory_xact_lock(1)"),
        step(&c, "UPDATE r SET v = 2 WHERE id = 1")
    )
    .into();
    outcomes.sort();
    assert_eq!(outcomes, ["40P01", "done", "done"]);
    assert!(began.elapsed() < DEADLOCK_MAX, "{:?}", began.elapsed());

    // The right session ends, and no other.
    let ended = a.query_one("SELECT pg_terminate_backend($1, 30000)", &[&pid_b]).await.unwrap();
    assert!(ended.get::<_, bool>(0) && b.batch_execute("SELECT 1").await.is_err());
    let sql = "SELECT array_agg(pid ORDER BY pid) FROM pg_stat_activity WHERE pid = ANY ($1)";
    let left = c.query_one(sql, &[&vec![pid_a, pid_b, pid_c]]).await.unwrap();
    assert_eq!(left.get::<_, Vec<i32>>(0), [pid_a, pid_c]);

    // A node that hangs delays the list only briefly.
    cluster.signal("STOP", &[2]);
    let began = Instant::now();
    let listed = c.query("SELECT FROM pg_stat_activity WHERE pid = $1", &[&pid_c]).await;
    let took = began.elapsed();
    cluster.signal("CONT", &[2]);
    assert!(listed.unwrap().len() == 1 && took < Duration::from_secs(5), "{took:?}");
}
