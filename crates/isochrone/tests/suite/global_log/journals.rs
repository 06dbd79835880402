//! Changes as they happened, and followers on a cluster.

use isochrone::{ChangeStream, LogEvent, Op};

use super::*;
use crate::common::cluster::Cluster;

const SLOT: &str = "SELECT pg_create_logical_replication_slot('s', 'test_decoding')";
const CHANGES: &str = "SELECT data FROM pg_logical_slot_get_changes('s', NULL, NULL, 'include-xids', '0', 'skip-empty-xacts', '1')";

#[tokio::test]
async fn a_slot_gives_what_postgresql_gives() {
    let Some((_postgres, theirs)) = start_postgres().await else { return };
    let ((_dir, _server, ours), mut differences) = (start().await, String::new());
    // PostgreSQL decodes only what it has flushed.
    let script = include_str!("journals.sql")
        .replace("\nCHANGES", &format!("\nCOMMENT ON TABLE book IS 'flushed'\n{CHANGES}"));
    for sql in script.lines() {
        let (here, there) = (answer(&ours, sql).await, answer(&theirs, sql).await);
        if here != there {
            differences += &format!("{sql}\nhere:\n{here}\nPostgreSQL:\n{there}\n\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[tokio::test]
async fn the_history_is_offered_while_a_slot_keeps_it() {
    let (_dir, server, client) = start().await;
    run(&client, &format!("CREATE TABLE t (id int PRIMARY KEY, doc json)\n{SLOT}")).await;
    assert_eq!(answer(&client, "SELECT * FROM isochrone.change_history('-1m')").await, "55000");
    let from = answer(&client, "SELECT cluster_timestamp()").await;
    run(&client, r#"INSERT INTO t VALUES (1, '"\u0000"'); UPDATE t SET id = 2"#).await;
    run(&client, "CREATE MATERIALIZED VIEW m AS SELECT 1").await;
    let query = |function| format!("SELECT seq, op, old, new->>'doc' FROM isochrone.{function}('{from}')");
    let (insert, update) = (r#"1|insert||"\u0000""#, r#"2|update|{"id": 1}|"\u0000""#);
    assert_eq!(answer(&client, &query("changes")).await, insert);
    assert_eq!(answer(&client, &query("change_history")).await, [insert, update].join("\n"));
    let (mut log, mut ops) =
        (ChangeStream::connect_history(&url(server.sql), &from).await.unwrap(), Vec::new());
    while ops.len() < 2 {
        if let LogEvent::Change(change) = log.next().await.unwrap().unwrap() {
            ops.push(change.op);
        }
    }
    assert_eq!(ops, [Op::Insert, Op::Update]);
    run(&client, "SELECT pg_drop_replication_slot('s')").await;
    while log.next().await.unwrap().inspect_err(|e| assert_eq!(e.sqlstate.code(), "55000")).is_ok() {}
    assert!(server.http_get("/changes?history=true").1.contains("is not kept"));
}

#[tokio::test]
async fn a_slot_goes_with_its_database() {
    let (_dir, server, client) = start().await;
    for name in ["kept", "dropped"] {
        run(&client, &format!("CREATE DATABASE {name}")).await;
        let other = common::connect(server.config().dbname(name)).await.unwrap();
        run(&other, &SLOT.replace("'s'", "current_database()")).await;
    }
    run(&client, "DROP DATABASE dropped WITH (FORCE)").await;
    until(&client, "SELECT slot_name FROM pg_replication_slots", "kept").await;
}

#[tokio::test]
async fn a_slot_goes_from_net_effects_to_journals() {
    let (_dir, _server, client) = start().await;
    // It cannot wait for its own transaction.
    run(&client, &format!("CREATE TABLE t (id int PRIMARY KEY)\nINSERT INTO t VALUES (2), (1); {SLOT}"))
        .await;
    let peek = "SELECT string_agg(right(data, 1), ''), count(DISTINCT lsn)
        FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'include-xids', '0')";
    assert_eq!(answer(&client, peek).await, "N12T|4");
    run(&client, "INSERT INTO t VALUES (4), (3)").await;
    assert_eq!(answer(&client, peek).await, "N12TN43T|8");
    run(&client, "SELECT FROM pg_logical_slot_get_changes('s', NULL, 1)").await;
    assert_eq!(answer(&client, peek).await, "N43T|4");
}

#[tokio::test]
async fn a_creation_that_fails_leaves_no_slot() {
    let (_dir, server, client) = start().await;
    let writer = server.connect().await;
    run(&writer, "CREATE TABLE t (n int)\nBEGIN; INSERT INTO t VALUES (1)").await;
    run(&client, "SET statement_timeout = 200").await;
    assert_eq!(answer(&client, SLOT).await, "57014");
    run(&client, "RESET statement_timeout\nBEGIN; TABLE t").await;
    let (created, ()) = tokio::join!(answer(&client, SLOT), run(&writer, "TRUNCATE t; COMMIT"));
    assert_eq!(created, "40P01");
    assert_eq!(answer(&writer, "TABLE pg_replication_slots").await, "");
    run(&writer, SLOT).await;
}

#[tokio::test]
async fn the_library_goes_on_at_another_node_inside_a_transaction() {
    const ROWS: i32 = 3_000;
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.connect(3).await;
    let hosts = Vec::from_iter(cluster.gateways().iter().map(SocketAddr::to_string)).join(",");
    run(&client, "CREATE TABLE t (id int PRIMARY KEY, v text)").await;
    let mut log =
        ChangeStream::connect(&format!("postgresql://root@{hosts}/isochrone"), "now").await.unwrap();
    // More than the sockets hold.
    run(&client, &format!("INSERT INTO t SELECT g, repeat('x', 4000) FROM generate_series(1, {ROWS}) g"))
        .await;
    let mut next = 1;
    while next <= ROWS {
        let LogEvent::Change(change) = log.next().await.unwrap().unwrap() else { continue };
        assert_eq!(change.new.unwrap().get::<i32>("id").unwrap(), next);
        next += 1;
        if next == 10 {
            cluster.kill(1);
        }
    }
}

#[tokio::test]
async fn a_key_that_is_written_otherwise_is_sent_as_changed() {
    let (_dir, _server, client) = start().await;
    let script = "CREATE TABLE t (k numeric PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t
        INSERT INTO t VALUES (1.0)
        SELECT pg_create_logical_replication_slot('s', 'test_decoding')
        SELECT pg_create_logical_replication_slot('b', 'pgoutput')
        UPDATE t SET k = 1.00; UPDATE t SET k = 1.00
        SELECT data ~ 'old-key' FROM pg_logical_slot_get_changes('s', NULL, NULL) WHERE data ~ 'UPDATE' => t;f
        SELECT chr(get_byte(data, 5)) FROM pg_logical_slot_get_binary_changes('b', NULL, NULL, \
            'proto_version', '1', 'publication_names', 'p') WHERE get_byte(data, 0) = ascii('U') => K;N";
    check(&client, script).await;
}
