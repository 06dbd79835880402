//! What the shards compute is what the gateway computes by itself (PD1), under the same isolation (PD2, PD3).

use tokio_postgres::{Client, SimpleQueryMessage};

use crate::common::Server;
use crate::common::cluster::Cluster;

/// Rows of several shapes and versions, in three shards. The last has more of them than one request takes.
const TABLES: &[&str] = &[
    "CREATE TYPE mood AS ENUM ('sad', 'glad')",
    "CREATE TABLE t (id int PRIMARY KEY, k int2, big int8, n numeric, gone text, c char(4), v varchar(40), d date, ts timestamptz,
        f float8, b bool, m mood, u uuid, a int[])",
    "INSERT INTO t SELECT g, nullif(g % 17, 3), g * 1000003::int8, round(g % 11 / 4.0, g % 3), 'x', nullif(chr(97 + g % 5), 'b'),
        left(md5(g::text), g % 9) || 'ä', date '2020-01-01' + g % 400, to_timestamp(g), g / 7.0, nullif(g % 3, 2) = 1,
        CASE WHEN g % 4 = 0 THEN 'sad'::mood ELSE 'glad' END, md5((g % 50)::text)::uuid, ARRAY[g % 2] FROM generate_series(1, 24000) g",
    "ALTER TABLE t DROP gone, ADD late int DEFAULT 7",
    "UPDATE t SET late = nullif(id % 3, 0) WHERE id % 100 = 0",
    "DELETE FROM t WHERE id % 31 = 0",
    "UPDATE t SET n = 1e40 WHERE id = 700",
    "UPDATE t SET a = array_fill(1, ARRAY[50000]) WHERE id = 2500",
    "ALTER TABLE t SPLIT AT VALUES (1000), (3000)",
    "CREATE TABLE p (name text, x int, y int, PRIMARY KEY (name, x))",
    "CREATE INDEX ON p (y DESC)",
    "INSERT INTO p SELECT 'n' || g % 7, g, g % 100 FROM generate_series(1, 3000) g",
    "CREATE ROLE reader; GRANT SELECT ON p TO reader; ALTER TABLE p ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY low ON p USING (y * 2 < 10)",
    "ANALYZE",
];

/// Each is computed at the shards, at least in part.
const QUERIES: &[&str] = &[
    "SELECT count(*), count(k), sum(k), sum(big), avg(id), sum(n), avg(n), min(n), max(n), min(c), max(v), max(ts), min(f), max(m),
        bool_and(b), bool_or(b), sum(late) FROM t",
    "SELECT c, b, sum(n * (1 - n) + k), count(*) FILTER (WHERE d > '2020-06-01'), max(CASE WHEN b THEN id WHEN k > 9 THEN 0 - id END)
        FROM t GROUP BY 1, 2",
    "SELECT n, m, u, count(*) FROM t GROUP BY 1, 2, 3",
    "SELECT big, min(v) FROM t GROUP BY 1",
    "SELECT count(*), sum(k), min(v) FROM t WHERE id < 5 OR k > 100",
    "SELECT k, count(DISTINCT c), sum(f) FROM t WHERE late = 7 GROUP BY ROLLUP (k)",
    "SELECT * FROM t WHERE k IN (1, 2, NULL) AND c = 'a' AND NOT b",
    "SELECT id FROM t WHERE (k NOT IN (1, NULL)) IS NULL AND (b OR c > 'c') AND late IS NOT NULL",
    "SELECT id, v FROM t WHERE v LIKE '%a_c%' OR c LIKE 'a' OR v NOT LIKE '%_ä' OR c::text LIKE 'e'",
    "SELECT id FROM t WHERE f < 900.5 AND m = 'sad' AND a = '{0}' AND u <> md5('2')::uuid AND ts < now() AND k = ANY ('{4,5}')",
    "SELECT sum(id) FROM t WHERE k <> 0 AND 100 / k > 9 AND n < (SELECT 2)",
    "SELECT id FROM t WHERE CASE WHEN id < 2000 OR id > 2999 THEN id * 2 ELSE id * 1000 END < 2100000",
    "SELECT id, k, c FROM t ORDER BY k DESC, c NULLS FIRST LIMIT 300 OFFSET 5",
    "SELECT id, f FROM t WHERE b ORDER BY f DESC LIMIT 3",
    "SELECT id FROM t WHERE big > 23000000000 LIMIT 2",
    "SELECT count(*), sum(t.id) FROM t JOIN p ON p.x = t.k JOIN p q ON q.x = t.late WHERE p.y = 5 AND q.y = 7",
    "SELECT g, (SELECT sum(k) FROM t WHERE id > 20000 AND k > g) FROM generate_series(1, 3) g",
    "SELECT name, sum(x), min(y) FROM p WHERE y > 80 GROUP BY 1",
    "SELECT x FROM p WHERE name IN ('n1', 'n4') AND y < x",
];

/// The rows, or the SQLSTATE.
pub(super) async fn run(client: &Client, sql: &str) -> Result<Vec<String>, String> {
    let messages = client
        .simple_query(sql)
        .await
        .map_err(|e| e.code().expect("the server answers").code().to_owned())?;
    let line = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|i| row.get(i).unwrap_or("∅"))).join("|"))
        }
        _ => None,
    };
    Ok(messages.iter().filter_map(line).collect())
}

pub(super) async fn ok(client: &Client, sql: &str) -> Vec<String> {
    run(client, sql).await.unwrap_or_else(|code| panic!("{sql}: {code}"))
}

async fn assert_same(client: &Client, sql: &str) {
    let mut answers = Vec::new();
    for rows in ["0", "3", "DEFAULT"] {
        let workers = if rows == "0" { "0" } else { "DEFAULT" };
        ok(
            client,
            &format!("SET pushdown_after_rows = {rows}; SET max_parallel_workers_per_gather = {workers}"),
        )
        .await;
        let mut lines = ok(client, sql).await;
        if sql.contains("GROUP BY") {
            lines.sort();
        }
        answers.push(lines);
    }
    let expected = answers.remove(0);
    for got in answers {
        assert!(
            !got.is_empty() && got == expected,
            "{sql}: {:?}",
            got.iter().zip(&expected).find(|(a, b)| a != b)
        );
    }
}

/// A shard declines while its lease is renewed, so one of several runs has to show it.
async fn assert_at_shards(client: &Client, sql: &str) {
    for _ in 0..10 {
        if ok(client, &format!("EXPLAIN ANALYZE {sql}")).await.concat().contains("Rows Read at Shards") {
            return;
        }
    }
    panic!("not at the shards: {sql}");
}

#[tokio::test]
async fn pd1_answers_and_errors_are_the_gateways() {
    let dir = tempfile::tempdir().unwrap();
    // From the memtable; then from tables, with so little memory that large groups go back to the gateway.
    for (set_up, memory) in [(TABLES, "4GB"), (&[], "128MB")] {
        let server = Server::start_with(dir.path(), &["--memory", memory]);
        let client = server.connect().await;
        for sql in set_up {
            ok(&client, sql).await;
        }
        for sql in QUERIES {
            assert_same(&client, sql).await;
            assert_at_shards(&client, sql).await;
        }
        for sql in ["SELECT sum(id * 100000) FROM t", "SELECT id FROM t WHERE big * big < 0"] {
            assert_eq!(run(&client, sql).await, Err("22003".into()), "{sql}");
        }
        // A row that a policy hides does not overflow, or the plan would tell of its value.
        ok(&client, "SET ROLE reader").await;
        assert_at_shards(&client, "SELECT x FROM p WHERE y + 2147483640 > 0").await;
        drop(client);
        assert!(server.terminate().success());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pd2_pd3_snapshots_own_writes_and_conflicts_at_every_gateway() {
    const SUM: &str = "SELECT count(*), sum(v) FROM s WHERE v > 0";
    let cluster = Cluster::start(&[]).await;
    let other = cluster.connect(1).await;
    ok(&other, "CREATE TABLE s (id int PRIMARY KEY, v int); INSERT INTO s SELECT g, g % 2 FROM generate_series(1, 4000) g").await;
    ok(&other, "ALTER TABLE s SPLIT AT VALUES (1000), (2000), (3000)").await;
    for node in cluster.nodes() {
        let client = cluster.connect(node).await;
        ok(&client, "SET pushdown_after_rows = 3").await;
        assert_at_shards(&client, SUM).await;
        ok(&client, "BEGIN; UPDATE s SET v = 5 WHERE id = 3500; DELETE FROM s WHERE id = 3501").await;
        assert_eq!(ok(&client, SUM).await, ["2000|2004"]);
        ok(&client, "ROLLBACK").await;

        ok(&client, "BEGIN READ ONLY DEFERRABLE").await;
        assert_eq!(ok(&client, SUM).await, ["2000|2000"]);
        ok(&other, "UPDATE s SET v = 9 WHERE id = 2500").await;
        assert_eq!(ok(&client, SUM).await, ["2000|2000"]);
        ok(&client, "COMMIT").await;

        // Write skew over a row that the filter has dropped.
        ok(&client, "BEGIN").await;
        assert_eq!(ok(&client, SUM).await, ["2001|2009"]);
        ok(&other, "UPDATE s SET v = (SELECT v FROM s WHERE id = 1) WHERE id = 2502").await;
        assert_eq!(run(&client, "UPDATE s SET v = 0 WHERE id = 1; COMMIT").await, Err("40001".into()));
        ok(&other, "UPDATE s SET v = 0 WHERE id IN (2500, 2502)").await;
    }
}
