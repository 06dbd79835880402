//! SQL, HTTP, the command line and the library.

use isochrone::{ChangeStream, Database, LogEvent, Op};

use super::*;

#[tokio::test]
async fn slots_and_publications_answer_as_in_postgresql() {
    let Some((_postgres, theirs)) = start_postgres().await else { return };
    let (_dir, _server, ours) = start().await;
    let mut differences = String::new();
    for sql in include_str!("decoding.sql").lines() {
        let (here, there) = (answer(&ours, sql).await, answer(&theirs, sql).await);
        if here != there {
            differences += &format!("{sql}\nhere:\n{here}\nPostgreSQL:\n{there}\n\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[tokio::test]
async fn a_transfer_over_two_shards_is_one_transaction_also_after_a_kill() {
    let (dir, server, client) = start().await;
    run(
        &client,
        "CREATE TABLE a (id int PRIMARY KEY, n int); INSERT INTO a VALUES (1, 5), (9, 5)
        ALTER TABLE a REPLICA IDENTITY FULL
        ALTER TABLE a SPLIT AT VALUES (5)",
    )
    .await;
    let from = answer(&client, "SELECT cluster_timestamp()").await;
    run(&client, "UPDATE a SET n = n + 1 WHERE id = 9; UPDATE a SET n = n - 1 WHERE id = 1").await;
    let query = format!("SELECT seq, op, key, old->'n', new->'n' FROM isochrone.changes('{from}')");
    assert_eq!(answer(&client, &query).await, "1|update|{\"id\": 1}|5|4\n2|update|{\"id\": 9}|5|6");
    server.kill();
    let server = Server::start(&dir.path().join("data"));
    let shown = common::isochrone()
        .args(["log", &url(server.sql), "--from", &from, "--table", "a"])
        .output()
        .unwrap();
    let lines: Vec<_> = str::from_utf8(&shown.stdout).unwrap().lines().collect();
    assert!(lines.len() == 3 && lines[0].contains("shards 2, 3"), "{shown:?}");
    assert_eq!(lines[1], r#"  update public.a {"n": 5, "id": 1} -> {"n": 4, "id": 1}"#);
}

#[tokio::test]
async fn a_transaction_larger_than_a_window_comes_whole() {
    let (_dir, _server, client) = start().await;
    run(&client, "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE PUBLICATION p FOR TABLE t
        SELECT pg_create_logical_replication_slot('s', 'pgoutput')
        INSERT INTO t SELECT g, repeat('x', CASE g WHEN 7 THEN 16 << 20 ELSE 1 << 20 END) FROM generate_series(1, 49) g").await;
    let query = "SELECT string_agg(chr(get_byte(data, 0)), ''), sum(length(data)) >> 20
        FROM pg_logical_slot_get_binary_changes('s', NULL, 1, 'proto_version', '1', 'publication_names', 'p')";
    assert_eq!(answer(&client, query).await, format!("BR{}C|64", "I".repeat(49)));
}

#[tokio::test]
async fn rows_loaded_in_bulk_belong_to_the_transaction_that_shows_them() {
    let (_dir, _server, client) = start().await;
    run(
        &client,
        "CREATE TABLE t AS SELECT g FROM generate_series(1, 6000) g
        BEGIN; ALTER TABLE t ALTER g TYPE text; ROLLBACK
        ALTER TABLE t ALTER g TYPE text",
    )
    .await;
    let query = "SELECT op, jsonb_typeof(new->'g'), count(*), max(seq) FROM isochrone.changes('-1h')
        GROUP BY commit_ts, 1, 2 ORDER BY commit_ts, 4";
    assert_eq!(
        answer(&client, query).await,
        "insert|number|6000|6000\ntruncate||1|1\ninsert|string|6000|6001"
    );
}

#[tokio::test]
async fn a_snapshot_is_exported() {
    let (_dir, _server, client) = start().await;
    run(&client, "CREATE TABLE t AS SELECT 1").await;
    let name = answer(&client, "SELECT pg_export_snapshot()").await;
    run(&client, &format!("DELETE FROM t\nBEGIN; SET TRANSACTION SNAPSHOT '{name}'")).await;
    assert_eq!(answer(&client, "TABLE t").await, "1");
}

#[tokio::test]
async fn the_library_follows_and_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::open(dir.path()).await.unwrap();
    db.execute("CREATE TABLE t (n int)", &[]).await.unwrap();
    let mut from = "-1m".to_owned();
    for n in 0..2 {
        let mut log = db.changes(&from).await.unwrap();
        db.execute("INSERT INTO t VALUES ($1)", isochrone::params![n]).await.unwrap();
        let change = loop {
            if let LogEvent::Change(change) = log.next().await.unwrap().unwrap() {
                break change;
            }
        };
        assert_eq!((change.op, change.new.unwrap().get::<i32>("n").unwrap()), (Op::Insert, n));
        let Some(Ok(LogEvent::Resolved(ts))) = log.next().await else { panic!("a mark follows") };
        from = ts.to_string();
    }
}

#[tokio::test]
async fn http_begins_with_a_snapshot_and_resumes() {
    use std::io::{BufRead, BufReader, Write};
    let (_dir, server, client) = start().await;
    let get = |headers: &str| {
        let mut socket = std::net::TcpStream::connect(server.http).unwrap();
        write!(socket, "GET /changes/snapshot?tables=t HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();
        BufReader::new(socket).lines().map(Result::unwrap).take(100)
    };
    run(&client, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let mut events = get("Accept: text/event-stream");
    assert!(events.any(|line| line.ends_with(r#""op": "insert", "key": {"id": 1}, "old": null, "new": {"id": 1}}"#)));
    let id = events.find(|line| line.starts_with("id: ")).unwrap();
    run(&client, "DELETE FROM t").await;
    let line = get(&format!("Last-Event-{id}")).find(|line| line.starts_with(r#"{"commit_ts""#)).unwrap();
    assert!(line.contains(r#""seq": 1, "table": "public.t", "op": "delete""#), "{line}");
    assert_eq!(
        ["from=never", "tables=none", "x=1"].map(|query| server.http_get(&format!("/changes?{query}")).0),
        [400, 404, 400]
    );
}

#[tokio::test]
async fn the_old_row_is_what_the_replica_identity_asks_for() {
    let (_dir, server, client) = start().await;
    run(
        &client,
        "CREATE TABLE t (id int PRIMARY KEY, u int NOT NULL UNIQUE, n int); INSERT INTO t VALUES (1, 2, 0)",
    )
    .await;
    let cases = [
        ("DEFAULT", r#"{"id": 1}"#, Some([Some(1), None, None])),
        ("USING INDEX t_u_key", r#"{"u": 2}"#, Some([None, Some(2), None])),
        ("FULL", r#"{"n": 2, "u": 2, "id": 1}"#, Some([Some(1), Some(2), Some(2)])),
        ("NOTHING", "", None),
    ];
    for (identity, json, row) in cases {
        let from = answer(&client, "SELECT cluster_timestamp()").await;
        run(&client, &format!("ALTER TABLE t REPLICA IDENTITY {identity}\nUPDATE t SET n = n + 1")).await;
        let shown = answer(&client, &format!("SELECT key, old FROM isochrone.changes('{from}')")).await;
        assert_eq!(shown, format!(r#"{{"id": 1}}|{json}"#));
        let mut log = ChangeStream::connect(&url(server.sql), &from).await.unwrap();
        let old = loop {
            if let LogEvent::Change(change) = log.next().await.unwrap().unwrap() {
                break change.old;
            }
        };
        assert_eq!(old.map(|old| ["id", "u", "n"].map(|name| old.get::<Option<i32>>(name).unwrap())), row);
    }
}

/// Followers share windows and their text, but for what differs: the form, the tables, the time zone.
#[tokio::test]
async fn followers_that_share_get_what_each_would_get_alone() {
    use std::io::{BufRead, BufReader, Write};
    let (_dir, server, client) = start().await;
    let wide =
        Vec::from_iter((0..100).map(|n| format!("a_column_with_quite_a_long_name_{n} int"))).join(", ");
    run(&client, &format!("CREATE TABLE t (n int, at timestamptz); CREATE TABLE wide (n int, {wide})")).await;
    let from = answer(&client, "SELECT cluster_timestamp()").await;
    // The changes up to the last one, each commit with the mark behind it.
    let follow = |query: &str, headers: &str| {
        let mut socket = std::net::TcpStream::connect(server.http).unwrap();
        write!(socket, "GET /changes?from={from}{query} HTTP/1.0\r\n{headers}\r\n").unwrap();
        let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
        assert!(lines.next().unwrap().contains("200"));
        let collect = move || {
            let mut after_change = false;
            let lines = lines.filter(|line| line.contains('{')).take_while(|line| !line.contains("-1,"));
            Vec::from_iter(lines.filter(|line| {
                std::mem::replace(&mut after_change, line.contains("commit_ts")) | after_change
            }))
        };
        std::thread::Builder::new().name("follower".into()).spawn(collect).unwrap()
    };
    let forms = [("", ""), ("", "Accept: text/event-stream\r\n"), ("&tables=t", "")];
    let mut followers =
        Vec::from_iter(forms.repeat(3).into_iter().map(|(query, headers)| follow(query, headers)));
    run(&client, "ALTER DATABASE isochrone SET timezone = 'Asia/Tokyo'").await;
    followers.push(follow("", ""));
    for n in 0..40 {
        let table = if n % 20 == 10 {
            "wide SELECT generate_series(1, 50)"
        } else {
            "t VALUES (1, '2026-01-01 0:0+0'), (2, NULL)"
        };
        run(&client, &format!("INSERT INTO {table}\nSELECT pg_sleep(0.02)")).await;
    }
    run(&client, "INSERT INTO t VALUES (-1)").await;
    let mut got = Vec::from_iter(followers.into_iter().map(|follower| follower.join().unwrap()));
    let in_tokyo = got.pop().unwrap();
    assert_eq!(in_tokyo, follow("", "").join().unwrap());
    assert!(in_tokyo[0].contains("09:00:00+09:00") && in_tokyo.len() == 38 * 3 + 2 * 51, "{in_tokyo:?}");
    run(&client, "ALTER DATABASE isochrone RESET timezone").await;
    let alone = forms.map(|(query, headers)| follow(query, headers).join().unwrap());
    for (got, alone) in got.iter().zip(alone.iter().cycle()) {
        assert_eq!(got, alone);
    }
}

#[tokio::test]
async fn a_page_may_end_between_two_versions_of_a_key() {
    let (_dir, _server, client) = start().await;
    run(&client, "CREATE TABLE t (id int PRIMARY KEY, n int, v text); ALTER TABLE t REPLICA IDENTITY FULL")
        .await;
    // The first reading scans, the second has the index.
    for _ in 0..2 {
        let from = answer(&client, "SELECT cluster_timestamp()").await;
        let life = "INSERT INTO t VALUES (1, 1, repeat('x', 600000))\nUPDATE t SET n = 2\nDELETE FROM t\n";
        run(&client, &life.repeat(2)).await;
        let query = format!("SELECT old->'n', new->'n' FROM isochrone.changes('{from}')");
        assert_eq!(answer(&client, &query).await, ["|1\n1|2\n2|"; 2].join("\n"));
    }
}

#[tokio::test]
async fn the_command_follows_and_shows_the_phases() {
    use std::io::{BufRead, BufReader};
    let (_dir, server, client) = start().await;
    run(&client, "CREATE TABLE a (id int PRIMARY KEY, n int)\nALTER TABLE a SPLIT AT VALUES (5)\nINSERT INTO a VALUES (1, 5), (9, 5)").await;
    let resolved = "SELECT count(DISTINCT shard) FROM isochrone.wal WHERE kind = 'commit' AND shard > 1";
    until(&client, resolved, "2").await;
    let mut child = common::isochrone()
        .args(["log", &url(server.sql), "--follow", "--from", "-1h"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let before = Vec::from_iter(lines.by_ref().take(3));
    run(&client, "UPDATE a SET n = n + 1 WHERE id = 9; UPDATE a SET n = n - 1 WHERE id = 1").await;
    let after = Vec::from_iter(lines.take(3));
    child.kill().and(child.wait()).unwrap();
    assert!(before[0].contains("shards 2, 3  prepare 2@") && before[0].contains("  commit 2@"), "{before:?}");
    assert!(after[0].contains("shards 2, 3") && after[1].ends_with(r#"{"n": 4, "id": 1}"#), "{after:?}");
    assert!(after[2].ends_with(r#"{"n": 6, "id": 9}"#), "{after:?}");
}

#[tokio::test]
async fn the_library_follows_a_server() {
    let (_dir, server, client) = start().await;
    run(
        &client,
        "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE t (n int8, m mood, a text[]); CREATE ROLE ann LOGIN",
    )
    .await;
    let mut log = ChangeStream::connect(&url(server.sql), "now").await.unwrap();
    run(&client, "INSERT INTO t VALUES (1, 'ok', '{x,y}')\nALTER TABLE t ADD b bool\nUPDATE t SET b = true")
        .await;
    let next = async |log: &mut ChangeStream| loop {
        if let LogEvent::Change(change) = log.next().await.unwrap().unwrap() {
            break change;
        }
    };
    let first = next(&mut log).await;
    let row = first.new.unwrap();
    assert_eq!((&*first.table, row.values().len(), row.get::<i64>("n").unwrap()), ("public.t", 3, 1));
    assert_eq!(row.get::<String>("m").unwrap() + &row.get::<Vec<String>>("a").unwrap().concat(), "okxy");
    let mut resumed = ChangeStream::connect(&url(server.sql), &first.commit_ts.to_string()).await.unwrap();
    for change in [next(&mut log).await, next(&mut resumed).await] {
        assert_eq!(
            [change.old, change.new].map(|row| row.unwrap().get::<Option<bool>>("b").unwrap()),
            [None, Some(true)]
        );
    }
    for (user, from, code) in [("root", "never", "22023"), ("ann", "now", "42501")] {
        let refused = ChangeStream::connect(&url(server.sql).replace("root", user), from).await;
        assert_eq!(refused.err().unwrap().sqlstate.code(), code);
    }
    server.kill();
    while log.next().await.unwrap().is_ok() {}
    assert!(log.next().await.is_none());
}

#[tokio::test]
async fn pages_of_a_backlog_have_each_change_once() {
    let (_dir, _server, client) = start().await;
    run(&client, "CREATE TABLE t AS SELECT g, 0 n, repeat('x', 200) FROM generate_series(1, 3000) g").await;
    let mut from = answer(&client, "SELECT max(commit_ts) FROM isochrone.changes('-1h')").await;
    run(&client, &"UPDATE t SET n = n + 1\n".repeat(4)).await;
    for n in 1..=4 {
        let page = format!(
            "SELECT count(*), count(DISTINCT key), new->'n', commit_ts FROM isochrone.changes('{from}', 'now', 1) GROUP BY 3, 4"
        );
        let page = answer(&client, &page).await;
        from = page.strip_prefix(&format!("3000|3000|{n}|")).expect(&page).to_owned();
    }
}
