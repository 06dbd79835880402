//! Parallel queries on three nodes give what the session would give alone, under the same rules (PQ1 to PQ4).

use tokio_postgres::Client;

use super::pushdown::{ok, run};
use crate::common::Server;
use crate::common::cluster::{Cluster, PATIENCE};

const TABLES: &[&str] = &[
    "CREATE TYPE mood AS ENUM ('sad', 'glad')",
    "CREATE TABLE shop (id int PRIMARY KEY, region int, name text COLLATE \"en-x-icu\")",
    "INSERT INTO shop SELECT g, nullif(g % 4, 3), chr(65 + g % 2 * 32 + g) FROM generate_series(0, 9) g",
    "CREATE TABLE sale (id int PRIMARY KEY, shop int, n numeric, f float8, at timestamptz, m mood, note text)",
    "INSERT INTO sale SELECT g, nullif(g % 12, 5), round(g % 11 / 4.0, g % 3), g / 4.0, to_timestamp(g * 4000),
        CASE WHEN g % 4 = 0 THEN 'sad'::mood ELSE 'glad' END, left(md5(g::text), g % 7) FROM generate_series(1, 900) g",
    "CREATE INDEX ON sale (at)",
    "CREATE TABLE line (sale int, pos int, amount int8, PRIMARY KEY (sale, pos))",
    "INSERT INTO line SELECT g, p, 9e18::int8 - g * p FROM generate_series(3, 950) g, generate_series(1, g % 4) p",
    "CREATE TABLE log (day int, shop int) PARTITION BY RANGE (day)",
    "CREATE TABLE early PARTITION OF log FOR VALUES FROM (0) TO (100)",
    "CREATE TABLE late PARTITION OF log DEFAULT",
    "INSERT INTO log SELECT g, g % 10 FROM generate_series(0, 299) g",
    "CREATE TABLE coded (code text PRIMARY KEY); INSERT INTO coded VALUES (repeat('k', 30))",
    "ALTER TABLE sale SPLIT AT VALUES (300), (600)",
    "ANALYZE",
];

/// Each with what workers do for its consumer. All run at the nodes that have the rows.
const SENT: &[(&str, &str)] = &[
    (
        "Aggregate",
        "SELECT region, count(*), sum(n), avg(n), min(note), max(m) FROM sale JOIN shop ON shop.id = shop GROUP BY 1",
    ),
    (
        "Aggregate",
        "SELECT shop % 3, sum(f), avg(f), var_pop(n), bit_or(id), sum(at - now()) = sum(at - now()) FROM sale GROUP BY 1",
    ),
    (
        "Aggregate",
        "SELECT date_trunc('day', at), to_char(at, 'TZ'), left(at::text, 10), count(*) FROM sale GROUP BY 1, 2, 3",
    ),
    (
        "Aggregate",
        "SELECT count(*) FILTER (WHERE region IS NULL), count(shop.id) FROM sale LEFT JOIN shop ON shop.id = shop",
    ),
    ("Aggregate", "SELECT pos, count(*) FROM sale LEFT JOIN line ON sale = id AND pos < shop GROUP BY 1"),
    (
        "Aggregate",
        "SELECT count(*) FROM sale WHERE NOT EXISTS (SELECT FROM line WHERE sale = id AND pos > 1)",
    ),
    (
        "Aggregate",
        "SELECT count(*) FROM sale, shop WHERE shop.id > shop AND n > (SELECT min(region) FROM shop)",
    ),
    (
        "Aggregate",
        "SELECT shop NOT IN (SELECT region FROM shop), shop IN (SELECT id FROM shop WHERE id < 0), count(*) FROM sale GROUP BY 1, 2",
    ),
    ("Unique", "SELECT DISTINCT n, upper(note) < 'B' FROM sale"),
    ("Unique", "SELECT shop, count(DISTINCT note) FROM sale GROUP BY 1"),
    ("Top-N", "SELECT id, n FROM sale ORDER BY n DESC, length(note) LIMIT 20 OFFSET 3"),
    ("", "SELECT sale.id, region FROM sale JOIN shop ON shop.id = shop WHERE note ~ '^[0-9]' ORDER BY 1"),
    ("", "SELECT shop, string_agg(note, ',') FROM sale WHERE id % 7 = 0 GROUP BY 1"),
];

/// Workers run at least a part of these, at the gateway or at one other node.
const OTHERS: &[&str] = &[
    "SELECT count(*), sum(amount), avg(amount) FROM sale JOIN line ON sale = id WHERE note <> ''",
    "SELECT m::text || note, count(*) FROM sale GROUP BY 1",
    "SELECT min(name), max(name || note) FROM sale JOIN shop ON shop.id = shop",
    "SELECT count(*) FROM sale, (SELECT ctid AS c FROM coded OFFSET 0) x WHERE c = (c::text || left(note, 0))::tid",
    "SELECT id FROM sale WHERE at > '1970-01-20' AND shop = 2",
    "SELECT count(*) FROM sale FULL JOIN shop ON shop.id = shop AND region = 1",
    "SELECT sum(id) FROM (SELECT id, random() AS r FROM sale WHERE shop > 1) s WHERE r < 2",
    "SELECT g, (SELECT count(*) FROM sale WHERE id > 700 AND shop < g) FROM generate_series(1, 3) g",
    "SELECT region, sum(day) FROM log JOIN shop ON id = shop GROUP BY 1",
    "SELECT id FROM sale WHERE id % 100 = 0 LIMIT 4",
];

const SERIAL: &str = "SET max_parallel_workers_per_gather = 0";
const FORCED: &str = "RESET max_parallel_workers_per_gather; SET debug_parallel_query = on";

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.connect(1).await;
    for sql in TABLES {
        ok(&client, sql).await;
    }
    (cluster, client)
}

/// The plan has these lines, once nodes 2 and 3 lead the later shards of `sale`. Placement may move a leader
/// again, and a lease may be renewed, so one of several runs has to show it.
async fn assert_plan(client: &Client, sql: &str, lines: &[&str]) {
    let mut plan = String::new();
    let attempts = async {
        while !lines.iter().all(|line| plan.contains(line)) {
            let shards = "SELECT shard FROM isochrone.placement WHERE start_key LIKE '/sale/primary/%00' ORDER BY start_key";
            for (shard, node) in ok(client, shards).await.iter().zip(2..) {
                let _or_next_time =
                    run(client, &format!("ALTER SHARD {shard} TRANSFER LEADER TO {node}")).await;
            }
            plan = ok(client, &format!("EXPLAIN ANALYZE {sql}")).await.join("\n");
        }
    };
    assert!(tokio::time::timeout(PATIENCE, attempts).await.is_ok(), "{sql}: {lines:?} are not in\n{plan}");
}

/// Also the order of the rows is the same (PQ2).
async fn assert_same(client: &Client, sql: &str) {
    ok(client, SERIAL).await;
    let expected = run(client, sql).await;
    ok(client, FORCED).await;
    assert_eq!(run(client, sql).await, expected, "{sql}");
    assert_ne!(expected, Ok(Vec::new()), "{sql}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_and_errors_are_those_of_the_session() {
    let (_cluster, client) = start().await;
    ok(&client, "SET TimeZone = 'America/New_York'; SET DateStyle = German").await;
    for methods in ["SET enable_nestloop = off", "RESET enable_nestloop; SET enable_hashjoin = off"] {
        ok(&client, methods).await;
        for (step, sql) in SENT {
            assert_same(&client, sql).await;
            let step = if step.is_empty() { "Parts".to_owned() } else { format!("Partial Step: {step}") };
            if methods.ends_with("nestloop = off") {
                assert_plan(&client, sql, &["at node 2", "at node 3", &step]).await;
            }
        }
        for sql in OTHERS {
            assert_same(&client, sql).await;
            assert_plan(&client, sql, &["Workers Launched"]).await;
        }
    }
    for (sql, code) in [
        ("SELECT sum(1 / (id - 700)) FROM sale", "22012"),
        ("SELECT id FROM sale JOIN line ON sale = id WHERE id > 650 AND amount + 1e18::int8 > id", "22003"),
    ] {
        assert_eq!(run(&client, sql).await, Err(code.into()), "{sql}");
    }
    // A row that a policy hides is not computed with, and the policy's setting is the session's.
    ok(
        &client,
        "CREATE ROLE clerk; GRANT SELECT ON sale TO clerk; ALTER TABLE sale ENABLE ROW LEVEL SECURITY",
    )
    .await;
    ok(&client, "CREATE POLICY own ON sale USING (shop = current_setting('app.shop')::int)").await;
    ok(&client, "SET app.shop = 3; SET ROLE clerk").await;
    assert_eq!(ok(&client, "SELECT count(*) FROM sale WHERE 1 / (id - 700) < 2").await, ["75"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn own_writes_snapshots_and_conflicts_count_in_every_table() {
    const JOIN: &str = "SELECT count(*), sum(pos), sum(region) FROM sale JOIN line ON sale = sale.id LEFT JOIN shop ON shop.id = shop";
    let (cluster, client) = start().await;
    let other = cluster.connect(2).await;
    for methods in ["SET enable_nestloop = off", "RESET enable_nestloop; SET enable_hashjoin = off"] {
        ok(&client, &format!("{FORCED}; {methods}")).await;
        assert_plan(&client, JOIN, &["Workers Launched"]).await;
        let before = ok(&client, JOIN).await;
        for write in [
            "DELETE FROM sale WHERE id = 703",
            "INSERT INTO line VALUES (704, 9, 0)",
            "UPDATE shop SET region = 50 WHERE id = 1",
        ] {
            ok(&client, &format!("BEGIN; {write}")).await;
            assert_same(&client, JOIN).await;
            assert_ne!(ok(&client, JOIN).await, before, "{write}");
            ok(&client, "ROLLBACK").await;
        }

        ok(&client, "BEGIN").await;
        assert_eq!(ok(&client, JOIN).await, before);
        ok(&other, "INSERT INTO line SELECT 708, 9, count(*) FROM log").await;
        assert_eq!(ok(&client, JOIN).await, before);
        // Write skew: each has read what the other writes.
        assert_eq!(run(&client, "INSERT INTO log VALUES (1, 1); COMMIT").await, Err("40001".into()));
        ok(&other, "DELETE FROM line WHERE pos = 9").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_parts_of_a_dead_node_run_elsewhere() {
    const ROWS: &str = "SELECT sale.id, region FROM sale JOIN shop ON shop.id = shop";
    let (mut cluster, client) = start().await;
    ok(&client, &format!("{FORCED}; SET enable_nestloop = off; SET max_parallel_workers = 1")).await;
    assert_plan(&client, ROWS, &["at node 3", "Workers Launched: 1"]).await;
    let expected = ok(&client, ROWS).await;
    let mut rows = ok(&client, &format!("BEGIN; DECLARE c CURSOR FOR {ROWS}; FETCH 5 FROM c")).await;
    cluster.kill(3);
    rows.extend(ok(&client, "FETCH ALL FROM c").await);
    assert_eq!(rows, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_follows_a_setting_that_changes_between_fetches() {
    let (_cluster, client) = start().await;
    let declare = "DECLARE c CURSOR FOR SELECT right(at::text, 3), to_char(at, 'OF') FROM sale";
    ok(&client, &format!("{FORCED}; SET TIME ZONE 0; BEGIN; {declare}; FETCH 1 FROM c; SET TIME ZONE 9"))
        .await;
    let last = ok(&client, "MOVE 897 FROM c; FETCH 1 FROM c").await;
    assert_eq!(last, ok(&client, "SELECT '+09', '+09'").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_statement_frees_its_workers() {
    let (_cluster, client) = start().await;
    ok(&client, &format!("{FORCED}; SET statement_timeout = '500ms'")).await;
    let endless = "SELECT count(*) FROM sale a, sale b, sale c, sale d WHERE a.n + b.n + c.n + d.n < 0";
    assert_eq!(run(&client, endless).await, Err("57014".into()));
    // The only slot would still be taken.
    ok(&client, "RESET statement_timeout; SET max_parallel_workers = 1").await;
    assert_plan(&client, "SELECT sum(n) FROM sale", &["Workers Launched: 1", "at node 2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pinned_rows_are_sent_to_no_third_node() {
    const JOIN: &str = "SELECT sum(region) FROM sale JOIN shop ON shop.id = shop";
    let (_cluster, client) = start().await;
    ok(&client, &format!("{FORCED}; SET enable_nestloop = off")).await;
    assert_plan(&client, JOIN, &["at node 3"]).await;
    ok(&client, "ALTER TABLE shop CONFIGURE ZONE USING constraints = '[-region=far]'").await;
    assert_plan(&client, "SELECT sum(n) FROM sale", &["at node 3"]).await;
    let plan = ok(&client, &format!("EXPLAIN ANALYZE {JOIN}")).await.join("\n");
    assert!(
        plan.contains("at node 1") && !plan.contains("at node 2") && !plan.contains("at node 3"),
        "{plan}"
    );
}

/// With the default settings, and so little memory that groups and windows do not fit.
#[tokio::test]
async fn large_scans_are_parallel_within_their_memory() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &["--memory", "128MB"]);
    let client = server.connect().await;
    ok(&client, "CREATE TABLE wide (a int, b int, pad text, PRIMARY KEY (a, b)); CREATE TABLE top (a int PRIMARY KEY)").await;
    for a in 0..6 {
        let rows = format!(
            "SELECT g % 100 + {a} * 100, g, repeat(md5(g::text || {a}), 8) FROM generate_series(1, 10000) g"
        );
        ok(&client, &format!("INSERT INTO wide {rows}")).await;
    }
    ok(&client, "INSERT INTO top SELECT generate_series(1, 700); ANALYZE; SET enable_nestloop = off").await;
    for (sql, expected) in [
        ("SELECT count(*), sum(n) FROM (SELECT pad, count(*) AS n FROM wide GROUP BY 1) g", "60000|60000"),
        ("SELECT count(DISTINCT pad) FROM wide", "60000"),
    ] {
        assert_eq!(ok(&client, sql).await, [expected], "{sql}");
        let plan = ok(&client, &format!("EXPLAIN ANALYZE {sql}")).await.join("\n");
        assert!(plan.contains("Workers Launched") && plan.contains("Disk Usage"), "{plan}");
    }
    let join = "SELECT count(*), sum(length(pad)) FROM top LEFT JOIN wide USING (a)";
    assert_eq!(ok(&client, join).await, ["60001|15334400"]);
    let plan = ok(&client, &format!("EXPLAIN ANALYZE {join}")).await.join("\n");
    assert!(plan.contains("Hash Left Join") && !plan.contains("Disk Usage"), "{plan}");
}
