//! Large transactions on a real server: many rows, many shards, large values.

use tokio_postgres::Client;

use crate::common::Server;

async fn count(client: &Client, table: &str) -> i64 {
    client.query_one(&format!("SELECT count(*) FROM {table}"), &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn a_hundred_thousand_rows_in_one_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    let table = "CREATE TABLE big (id int PRIMARY KEY, tag int NOT NULL, v text); CREATE INDEX ON big (tag)";
    client.batch_execute(table).await.unwrap();
    let fill = "INSERT INTO big SELECT g, g % 100, 'row ' || g FROM generate_series(1, 100000) g";
    assert_eq!(client.execute(fill, &[]).await.unwrap(), 100_000);
    // Rolled back whole.
    client.batch_execute("BEGIN; UPDATE big SET v = 'x'; ROLLBACK").await.unwrap();
    let x = client.query_one("SELECT count(*) FROM big WHERE v = 'x'", &[]).await.unwrap();
    assert_eq!(x.get::<_, i64>(0), 0);
    assert_eq!(client.execute("UPDATE big SET tag = tag + 1000, v = 'y'", &[]).await.unwrap(), 100_000);
    let tagged = client.query_one("SELECT count(*) FROM big WHERE tag = 1042", &[]).await.unwrap();
    assert_eq!(tagged.get::<_, i64>(0), 1_000);
    server.kill();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    assert_eq!(count(&client, "big WHERE v = 'y'").await, 100_000);
    assert_eq!(client.execute("DELETE FROM big", &[]).await.unwrap(), 100_000);
    assert_eq!(count(&client, "big").await, 0);
}

#[tokio::test]
async fn a_transaction_larger_than_memory_reads_and_undoes_its_writes() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &["--memory", "128MB"]);
    let client = server.connect().await;
    client.batch_execute("CREATE TABLE big (id int PRIMARY KEY, name text UNIQUE, v text)").await.unwrap();
    let fill =
        "BEGIN; INSERT INTO big SELECT g, md5(g::text), repeat('x', 7000) FROM generate_series(1, 20000) g;
        SAVEPOINT s; UPDATE big SET id = -id WHERE id <= 9000";
    client.batch_execute(fill).await.unwrap();
    let twice = client.batch_execute("INSERT INTO big VALUES (0, md5('7'))").await.unwrap_err();
    assert_eq!(twice.code().unwrap().code(), "23505");
    client.batch_execute("ROLLBACK TO s; DELETE FROM big WHERE id = 7; COMMIT").await.unwrap();
    // Most of it is not resolved yet.
    server.kill();
    let server = Server::start(dir.path());
    assert_eq!(count(&server.connect().await, "big WHERE id > 0 AND length(v) = 7000").await, 19_999);
}

#[tokio::test]
async fn large_values_of_one_transaction_come_and_go_together() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    client
        .batch_execute("CREATE TABLE wide (id int PRIMARY KEY, v text); INSERT INTO wide VALUES (0, 'kept')")
        .await
        .unwrap();
    for (end, rows) in [("ROLLBACK", 1), ("COMMIT", 81)] {
        client.batch_execute("BEGIN").await.unwrap();
        for id in 1..=80 {
            let row = format!("INSERT INTO wide VALUES ({id}, repeat('x', 1000000))");
            client.batch_execute(&row).await.unwrap();
        }
        client.batch_execute(end).await.unwrap();
        assert_eq!(count(&client, "wide").await, rows);
    }
    server.kill();
    let server = Server::start(dir.path());
    assert_eq!(count(&server.connect().await, "wide WHERE length(v) = 1000000").await, 80);
}

#[tokio::test]
async fn a_hundred_shards_in_one_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    client.batch_execute("CREATE TABLE many (id int PRIMARY KEY, v int NOT NULL)").await.unwrap();
    client.batch_execute("INSERT INTO many SELECT g, 0 FROM generate_series(0, 99) g").await.unwrap();
    let cuts: Vec<_> = (1..100).map(|id| format!("({id})")).collect();
    client.batch_execute(&format!("ALTER TABLE many SPLIT AT VALUES {}", cuts.join(", "))).await.unwrap();
    let shards = client.query("SHOW SHARDS FROM TABLE many", &[]).await.unwrap();
    assert_eq!(shards.len(), 100);
    for round in 1..=3 {
        assert_eq!(client.execute("UPDATE many SET v = v + 1", &[]).await.unwrap(), 100);
        let sums = client.query_one("SELECT min(v), max(v) FROM many", &[]).await.unwrap();
        assert_eq!((sums.get::<_, i32>(0), sums.get::<_, i32>(1)), (round, round));
    }
    // Killed with the update under way: all of it, or nothing.
    let update = tokio::spawn(async move { client.execute("UPDATE many SET v = v + 1", &[]).await.is_ok() });
    tokio::task::yield_now().await;
    server.kill();
    let acknowledged = update.await.unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    let sums = client.query_one("SELECT min(v), max(v) FROM many", &[]).await.unwrap();
    let (min, max): (i32, i32) = (sums.get(0), sums.get(1));
    assert!(min == max && (min == 4 || (min == 3 && !acknowledged)), "{min} {max} {acknowledged}");
}

#[tokio::test]
async fn an_update_of_all_rows_succeeds_beside_writers_of_single_ones() {
    const ROWS: i64 = 30_000;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    let table = "CREATE TABLE t (id int8 PRIMARY KEY, v int); INSERT INTO t SELECT g, 0 FROM generate_series";
    client.batch_execute(&format!("{table}(1, {ROWS}) g")).await.unwrap();
    let (done, watching) = tokio::sync::watch::channel(false);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..4 {
        let (client, done) = (server.connect().await, watching.clone());
        writers.spawn(async move {
            let mut n = 0;
            while !*done.borrow() {
                let id = (4 * n + writer) * 7_919 % ROWS + 1;
                n += client.execute("UPDATE t SET v = v + 1 WHERE id = $1", &[&id]).await.unwrap() as i64;
            }
            n
        });
    }
    assert_eq!(client.execute("UPDATE t SET v = v + 1", &[]).await.unwrap(), ROWS as u64);
    done.send(true).unwrap();
    let singles: i64 = writers.join_all().await.into_iter().sum();
    let sum: i64 = client.query_one("SELECT sum(v) FROM t", &[]).await.unwrap().get(0);
    assert_eq!(sum, ROWS + singles);

    // Scans go on behind more deleted rows than one page passes, in both directions.
    client.batch_execute("DELETE FROM t WHERE id NOT IN (10000, 20000)").await.unwrap();
    for (order, expected) in [("ASC", [10_000i64, 20_000]), ("DESC", [20_000, 10_000])] {
        let rows = client.query(&format!("SELECT id FROM t ORDER BY id {order}"), &[]).await.unwrap();
        assert_eq!(rows.iter().map(|r| r.get(0)).collect::<Vec<i64>>(), expected);
    }
}

#[tokio::test]
async fn large_values_reach_the_client_between_small_ones() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    let text: String = (0..300_000).map(|n| format!("{n}é")).collect();
    client.batch_execute("CREATE TABLE t (a text, id int PRIMARY KEY, b bytea)").await.unwrap();
    let fill = "INSERT INTO t VALUES ($1, 1, $2), ('', 2, ''), ($1, 3, $2)";
    client.execute(fill, &[&text, &text.as_bytes()]).await.unwrap();
    let rows = client.query("SELECT * FROM t ORDER BY id", &[]).await.unwrap();
    let got: Vec<(&str, i32, &[u8])> = rows.iter().map(|r| (r.get(0), r.get(1), r.get(2))).collect();
    assert!(got == [(&*text, 1, text.as_bytes()), ("", 2, &[]), (&*text, 3, text.as_bytes())]);
}
