//! The statistics, the log lines and the traces of statements, on three nodes.

use std::sync::{Arc, Mutex};

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::common::cluster::Cluster;
use crate::common::eventually;
use crate::common::queries::{answer, check, run, until};

const TABLE: &str =
    "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t SELECT g, g FROM generate_series(1, 1000) g";

#[tokio::test]
async fn statistics_add_up_over_the_nodes() {
    let cluster = Cluster::start(&[]).await;
    let mut client = cluster.connect(1).await;
    run(&client, &format!("{TABLE}\nCREATE EXTENSION pg_stat_statements; CREATE ROLE ann PASSWORD 'hush'"))
        .await;
    for node in cluster.nodes() {
        let session = cluster.connect(node).await;
        check(&session, &format!("UPDATE t SET v = v + -{node} WHERE k = {node}\nSELECT 1 / 0 => 22012"))
            .await;
        session.execute("update t set v = v + $1 where k = $2", &[&1, &7]).await.unwrap();
        run(&session, "SELECT count(*) FROM t WHERE v::text <> lower('hush')").await;
    }
    let txn = client.transaction().await.unwrap();
    let portal = txn.bind("SELECT generate_series(1, 25)", &[]).await.unwrap();
    while txn.query_portal(&portal, 10).await.unwrap().len() == 10 {}
    txn.rollback().await.unwrap();
    let script = "SELECT calls, rows, rows_read FROM pg_stat_statements WHERE query ~* '^update' => 6|6|6
        SELECT calls, rows FROM pg_stat_statements WHERE query ~ '^SELECT generate' => 1|25
        SELECT rows_read >= 3000, slowest_plan ~ 'Seq Scan on t' FROM pg_stat_statements WHERE query ~ 'lower' => t|t
        SELECT calls, errors FROM public.pg_stat_statements WHERE query = 'SELECT $1 / $2' => 0|3
        SELECT count(*) FROM pg_stat_statements s WHERE s::text ~ 'hush' => 0
        SELECT seq_scan >= 3, idx_scan, n_tup_ins, n_tup_upd FROM pg_stat_user_tables => t|6|1000|6
        SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes => t_pkey|6
        SELECT xact_commit > 9, xact_rollback, tup_updated FROM pg_stat_database WHERE datid = 5 => t|4|6
        SET ROLE ann
        SELECT DISTINCT query, slowest_plan FROM pg_stat_statements => <insufficient privilege>|
        SELECT pg_stat_reset() => 42501
        RESET ROLE; SELECT pg_stat_statements_reset(), pg_stat_reset()
        SELECT count(*) FROM pg_stat_statements => 1
        SELECT n_tup_upd FROM pg_stat_user_tables => 0";
    check(&client, script).await;
}

#[tokio::test]
async fn an_ordinary_role_cannot_keep_its_errors_out_of_the_log() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.connect(1).await;
    run(&client, "CREATE USER ann; ALTER DATABASE isochrone OWNER TO ann; SET SESSION AUTHORIZATION ann")
        .await;
    for (name, value) in [
        ("log_min_messages", "panic"),
        ("log_min_error_statement", "panic"),
        ("log_error_verbosity", "terse"),
    ] {
        let script = format!(
            "SET {name} = {value} => 42501
            SELECT set_config('{name}', '{value}', true) => 42501
            ALTER ROLE ann SET {name} = {value} => 42501
            ALTER DATABASE isochrone SET {name} = {value} => 42501
            CREATE FUNCTION f() RETURNS int LANGUAGE sql SET {name} = {value} AS 'SELECT 1' => 42501"
        );
        check(&client, &script).await;
    }
    let flood = "DO $$BEGIN FOR n IN 1..900 LOOP RAISE WARNING 'noise'; END LOOP; PERFORM 1 / 0; END$$";
    assert_eq!(answer(&client, flood).await, "22012");
    client.execute("SELECT $1::text", &[&"hush\0"]).await.unwrap_err();
    let log = || std::fs::read_to_string(&cluster.local.node(1).log).unwrap();
    let log = eventually(log, |log| log.contains("client error 22021")).await;
    assert!(log.matches("client error 22012").count() == 1 && !log.contains("hush"), "{log}");
}

#[tokio::test]
async fn the_logging_settings_do_what_they_say() {
    let cluster = Cluster::start(&[]).await;
    let holder = cluster.connect(2).await;
    let settings = [
        "log_connections = on",
        "log_disconnections = on",
        "log_lock_waits = on",
        "log_min_duration_statement = '1s'",
        "log_statement = ddl",
    ];
    run(&holder, &settings.map(|setting| format!("ALTER ROLE ALL SET {setting}")).join(";")).await;
    run(&holder, &format!("{TABLE}\nBEGIN; UPDATE t SET v = 0 WHERE k = 1")).await;
    let (client, pid) = (cluster.connect(1).await, answer(&holder, "SELECT pg_backend_pid()").await);
    let log = || std::fs::read_to_string(&cluster.local.node(1).log).unwrap();
    let release = async {
        eventually(log, |log| log.contains(&format!("blocked_by=[{pid}]"))).await;
        run(&holder, "ROLLBACK").await;
    };
    tokio::join!(run(&client, "UPDATE t SET v = 5 WHERE k = 1"), release);
    until(&holder, "SELECT count(*) FROM isochrone.pg_stat_statements WHERE lock_wait_time >= 1000", "1")
        .await;
    let script = r#"SET log_min_duration_statement = '1h'
        SELECT 'hush'
        CREATE ROLE ann PASSWORD 'hush'
        CREATE ROLE bob PASSWORD hush => 42601
        DO $$BEGIN RAISE WARNING E'one\nforged'; END$$
        INSERT INTO t VALUES (1) => 23505
        SET log_min_messages = log
        SELECT 'hush'::int => 22P02
        SET log_statement = 'all'"#;
    check(&client, script).await;
    client.execute("SELECT $1::text", &[&"hush"]).await.unwrap();
    run(&client, "SET log_parameter_max_length = 2").await;
    client.execute("SELECT $1::text", &[&"hush"]).await.unwrap();
    drop(client);
    let log =
        eventually(log, |log| log.contains("disconnection after") && log.contains("no longer waiting")).await;
    for line in [
        "connection authorized",
        "duration: ",
        "waits=\"tuple ",
        "CREATE ROLE ann",
        "client error 23505",
        "Key (k)=(1)",
        "one\\nforged",
        "$1 = 'hu...'",
    ] {
        assert!(log.contains(line), "{line} is missing in {log}");
    }
    assert!(!log.contains("hush") && !log.contains("\nforged"), "{log}");
}

/// A collector that keeps each span with the node that has sent it.
async fn collect(listener: TcpListener, spans: Arc<Mutex<Vec<(Value, Value)>>>) -> std::io::Result<()> {
    loop {
        let (mut socket, mut head) = (BufReader::new(listener.accept().await?.0), String::new());
        while socket.read_line(&mut head).await? > 2 {}
        assert!(head.starts_with("POST /v1/traces "), "{head}");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        socket.read_exact(&mut body).await?;
        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await?;
        let sent = &serde_json::from_slice::<Value>(&body)?["resourceSpans"][0];
        let all = sent["scopeSpans"][0]["spans"].as_array().unwrap();
        spans.lock().unwrap().extend(all.iter().map(|span| (sent["resource"].clone(), span.clone())));
    }
}

#[tokio::test]
async fn a_trace_follows_a_statement_to_another_node() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let (listener, spans) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::default());
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(collect(listener, Arc::clone(&spans)));
    let cluster = Cluster::start(&["--otlp", &url]).await;
    run(&cluster.connect(1).await, TABLE).await;
    for node in cluster.nodes() {
        let sql = format!("UPDATE t SET v = 1 WHERE k = 7 /*traceparent='00-{TRACE}-00000000000000aa-01'*/");
        run(&cluster.connect(node).await, &sql).await;
    }
    let is_whole = |all: &Vec<(Value, Value)>| {
        let parent = |span: &Value| all.iter().find(|(_, other)| other["spanId"] == span["parentSpanId"]);
        all.iter().filter(|(_, span)| span["traceId"] == TRACE && span["name"] == "commit").any(
            |(leader, answer)| {
                parent(answer).and_then(|(_, request)| parent(request)).is_some_and(|(gateway, statement)| {
                    gateway != leader
                        && statement["parentSpanId"] == "00000000000000aa"
                        && statement.to_string().contains("\"UPDATE t SET v = $1 WHERE k = $2\"")
                })
            },
        )
    };
    eventually(|| spans.lock().unwrap().clone(), is_whole).await;
}
