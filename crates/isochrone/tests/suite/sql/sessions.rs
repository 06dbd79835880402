//! Sessions of a real node beside each other: none keeps the others waiting, and each can be seen and ended.
#![allow(clippy::disallowed_methods, reason = "measures a real process")]

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;

use crate::common::Server;

/// Tests here measure time: one at a time.
static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
const PATIENCE: Duration = Duration::from_secs(30);

/// The SQLSTATE, or `done`.
async fn end(client: &Client, sql: &str) -> String {
    match timeout(PATIENCE, client.batch_execute(sql)).await.expect("the statement ends") {
        Ok(()) => "done".into(),
        Err(e) => e.code().map_or("closed", |c| c.code()).into(),
    }
}

/// `form` inside itself, at its `@`.
fn nested(form: &str, times: usize, innermost: &str) -> String {
    (0..times).fold(innermost.to_owned(), |inner, _| form.replace('@', &inner))
}

#[tokio::test]
async fn computing_sessions_time_out_and_keep_nobody_waiting() {
    let _alone = ALONE.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let neighbour = server.connect().await;
    let in_functions = "SELECT sum(length((i::numeric ^ 20000)::text)) FROM generate_series(1, 200000) i";
    let in_operators =
        "SELECT 1 FROM generate_series(1, 100000) a, generate_series(1, 100000) b WHERE a + b < 0";
    let joins: String = (1..1_900).map(|i| format!(" LEFT JOIN pg_class c{i} USING (oid)")).collect();
    let in_planning = format!("SELECT pg_sleep(9) FROM pg_class{joins}");
    // One session alone is a case of its own: no other one wakes the runtime's threads.
    for (sql, sessions) in [(in_functions, 1), (in_functions, 32), (in_operators, 32), (&in_planning, 8)] {
        let mut running = JoinSet::new();
        for _ in 0..sessions {
            let (client, sql) = (server.connect().await, sql.to_owned());
            client.batch_execute("SET statement_timeout = '1s'").await.unwrap();
            running.spawn(async move {
                let began = Instant::now();
                (end(&client, &sql).await, began.elapsed())
            });
        }
        while !running.is_empty() {
            if let Ok(Some(ended)) = timeout(Duration::from_millis(20), running.join_next()).await {
                let (code, took) = ended.unwrap();
                assert!(
                    code == "57014" && took < Duration::from_millis(1_500),
                    "{sql:.60}: {code} after {took:?}"
                );
            }
            let began = Instant::now();
            assert_eq!(end(&neighbour, "SELECT 1").await, "done");
            assert!(began.elapsed() < Duration::from_millis(100), "{sql:.60}: {:?}", began.elapsed());
        }
    }
}

#[tokio::test]
async fn texts_that_expand_are_refused() {
    let _alone = ALONE.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &["--memory", "256MB"]);
    let client = server.connect().await;
    client.batch_execute("CREATE TABLE t (a int); INSERT INTO t VALUES (1)").await.unwrap();
    // A parser that backtracks would take exponential time to refuse this.
    assert_eq!(end(&client, &format!("SELECT {} FROM t", nested("position(@)", 40, "a"))).await, "42883");
    for form in ["nullif(@, 1)", "(@ BETWEEN 1 AND 2)::int", "((@, 1) < (1, 2))::int"] {
        let expression = nested(form, 40, "a");
        assert_eq!(end(&client, &format!("SELECT {expression} FROM t")).await, "54001", "{form}");
        let check = format!("CREATE TABLE u (a int CHECK ({expression} > 0))");
        assert_eq!(end(&client, &check).await, "54001", "{form}");
    }
    // Blanks take no memory beside the text.
    assert_eq!(end(&client, &format!("SELECT 1{}+ 1", " ".repeat(15_000_000))).await, "done");
    for sql in [
        format!("SELECT /* ' */ 1 IN (1{})", ",1".repeat(4_000_000)),
        format!("SELECT 1{}", ", repeat('x', 900000)".repeat(1_500)),
        format!("SELECT ARRAY[x{}] FROM (SELECT repeat('x', a * 20000000) x FROM t) q", ", x".repeat(50)),
        // MEM5: no account counts the arguments of a call.
        format!("SELECT cardinality(ARRAY[''{}]) FROM t", ", repeat('x', a * 900000)".repeat(1_500)),
    ] {
        assert_eq!(end(&client, &sql).await, "53200", "{sql:.60}");
    }
    assert_eq!(end(&client, &"SELECT a FROM t;".repeat(30_000)).await, "done");
}

#[tokio::test]
async fn waits_are_seen_cancelled_and_terminated() {
    let _alone = ALONE.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (operator, holder) = (server.connect().await, server.connect().await);
    holder
        .batch_execute("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
        .await
        .unwrap();
    holder.batch_execute("BEGIN; UPDATE t SET v = 1; SELECT pg_advisory_xact_lock(1)").await.unwrap();
    for (sql, event) in [
        ("SELECT pg_sleep('infinity')", "PgSleep"),
        ("SELECT pg_sleep_for('1 hour')", "PgSleep"),
        ("SELECT pg_sleep_until(now() + '1 hour')", "PgSleep"),
        ("SELECT pg_advisory_lock(1)", "advisory"),
        ("UPDATE t SET v = 2 WHERE id = 1", "tuple"),
        ("DELETE FROM t", "tuple"),
        ("SELECT * FROM t FOR UPDATE", "tuple"),
        ("DROP TABLE t", "relation"),
    ] {
        let client = server.connect().await;
        for (function, code, then) in [("cancel", "57014", "done"), ("terminate", "57P01", "closed")] {
            let signal =
                format!("SELECT pg_{function}_backend(pid) FROM pg_stat_activity WHERE wait_event = $1");
            let signalled = async { while operator.query(&signal, &[&event]).await.unwrap().is_empty() {} };
            assert_eq!(tokio::join!(end(&client, sql), signalled).0, code, "{sql}");
            assert_eq!(end(&client, "SELECT 1").await, then, "{sql}");
        }
    }
    let idle =
        "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE state = 'idle in transaction'";
    assert!(operator.query_one(idle, &[]).await.unwrap().get::<_, bool>(0));
    assert_eq!(operator.execute("DELETE FROM t WHERE v = 0", &[]).await.unwrap(), 1);
    let began = Instant::now();
    assert_eq!(
        end(&operator, "SELECT pg_sleep(0.1), pg_sleep(-1), pg_sleep(NULL) FROM generate_series(1, 2)").await,
        "done"
    );
    assert!(began.elapsed() >= Duration::from_millis(200));
}

#[tokio::test]
async fn an_upsert_waits_for_its_key_and_goes_on_from_what_is_there() {
    let _alone = ALONE.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (a, b, operator) = (server.connect().await, server.connect().await, server.connect().await);
    a.batch_execute("CREATE TABLE t (id int PRIMARY KEY, n int)").await.unwrap();
    for (id, level) in [(1, "READ COMMITTED"), (2, "SERIALIZABLE")] {
        let upsert =
            format!("INSERT INTO t VALUES ({id}, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1 RETURNING n");
        for (first, expected) in [(&*upsert, 2), (&*upsert, 4), ("DELETE FROM t", 1)] {
            a.batch_execute(&format!("BEGIN; {first}")).await.unwrap();
            b.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; SELECT n FROM t WHERE id = 0"))
                .await
                .unwrap();
            let commit = async {
                let waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'tuple'";
                while operator.query(waits, &[]).await.unwrap().is_empty() {}
                a.batch_execute("COMMIT").await.unwrap();
            };
            let (row, waited) = tokio::join!(b.query_one(&upsert, &[]), timeout(PATIENCE, commit));
            waited.expect("the upsert waits");
            assert_eq!(row.unwrap().get::<_, i32>(0), expected, "{level}: {first}");
            b.batch_execute("COMMIT").await.unwrap();
        }
    }
}

#[tokio::test]
async fn nowait_does_not_queue_for_a_hot_row() {
    let _alone = ALONE.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (a, b) = (server.connect().await, server.connect().await);
    a.batch_execute("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)").await.unwrap();
    let (read, write) = ("SELECT n FROM t WHERE id = 1", "UPDATE t SET n = n + 1 WHERE id = 1");
    for conflicts in [true, true, true, false] {
        for sql in ["ROLLBACK", "BEGIN", read] {
            a.batch_execute(sql).await.unwrap();
        }
        if conflicts {
            b.batch_execute(write).await.unwrap();
        }
        assert_eq!(end(&a, write).await, if conflicts { "40001" } else { "done" });
    }
    // A turn is waited for a second.
    b.batch_execute("SET statement_timeout = 900").await.unwrap();
    for (clause, code) in [("FOR UPDATE NOWAIT", "55P03"), ("FOR UPDATE SKIP LOCKED", "done"), ("", "57014")]
    {
        b.batch_execute("BEGIN").await.unwrap();
        assert_eq!(end(&b, &format!("{read} {clause}")).await, code, "{clause}");
        b.batch_execute("ROLLBACK").await.unwrap();
    }
}
