//! The metrics for alerts, and the pages of the console.

use crate::common::{Server, eventually, http_get_with, metric};

#[tokio::test]
async fn each_statement_is_timed_once_and_outlasts_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (client, count) =
        (server.connect().await, || metric(&server, "isochrone_sql_statement_seconds_count"));
    let prepared = client.prepare("SELECT 1").await.unwrap();
    let before = count().unwrap();
    for _ in 0..3 {
        client.query(&prepared, &[]).await.unwrap();
    }
    client.batch_execute("BEGIN; SELECT pg_sleep(0.11); COMMIT").await.unwrap();
    client.batch_execute("SELECT 1 / 0").await.unwrap_err();
    assert_eq!(count(), Some(before + 7.0));
    assert!(metric(&server, "isochrone_sql_statement_seconds_bucket{le=\"0.1\"}") < count());
    drop((prepared, client));
    eventually(|| metric(&server, "isochrone_sql_connections"), |open| *open == Some(0.0)).await;
    assert_eq!(count(), Some(before + 7.0));
}

#[tokio::test]
async fn metrics_follow_backups_slots_and_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let (client, lag) = (server.connect().await, "isochrone_slot_lag_seconds{slot=\"s\"}");
    let backup = || metric(&server, "isochrone_backup_last_success_timestamp_seconds");
    assert_eq!(eventually(backup, Option::is_some).await, Some(0.0));
    client.batch_execute("SELECT pg_create_logical_replication_slot('s', 'pgoutput')").await.unwrap();
    client.batch_execute(&format!("BACKUP INTO '{}/backups'", dir.path().display())).await.unwrap();
    let now = eventually(backup, |moment| *moment > Some(0.0)).await.unwrap();
    assert!(metric(&server, lag).is_some() && !server.http_get("/metrics").1.contains("slot=\"backup"));
    client.batch_execute("SELECT pg_drop_replication_slot('s')").await.unwrap();
    eventually(|| metric(&server, lag), Option::is_none).await;

    for (file, days) in [("node.crt", 90.0), ("ca.crt", 20.0 * 365.0)] {
        let series = format!("isochrone_certificate_expiry_timestamp_seconds{{file=\"{file}\"}}");
        assert_eq!(((metric(&server, &series).unwrap() - now) / 86_400.0).round(), days);
    }
    for (part, whole) in [("disk_free", "disk_capacity"), ("memory_resident", "memory_limit")] {
        let [part, whole] =
            [part, whole].map(|name| metric(&server, &format!("isochrone_{name}_bytes")).unwrap());
        assert!(0.0 < part && part <= whole);
    }
}

#[tokio::test]
async fn another_backup_hides_no_failure_of_a_schedule() {
    let dir = tempfile::tempdir().unwrap();
    let (server, place) = (Server::start(&dir.path().join("data")), dir.path().display());
    let client = server.connect().await;
    let failing = |name| metric(&server, &format!("isochrone_backup_failing{{schedule=\"{name}\"}}"));
    let schedule = |name| format!("CREATE SCHEDULE {name} FOR BACKUP INTO '{place}/{name}' EVERY '1 s'");
    client.batch_execute(&schedule("lost")).await.unwrap();
    std::fs::rename(dir.path().join("lost"), dir.path().join("moved")).unwrap();
    eventually(|| failing("lost"), |value| *value == Some(1.0)).await;
    client.batch_execute(&format!("BACKUP INTO '{place}/sound'")).await.unwrap();
    client.batch_execute(&schedule("sound")).await.unwrap();
    eventually(|| failing("sound"), Option::is_some).await;
    assert_eq!(["lost", "sound", ""].map(failing), [1.0, 0.0, 0.0].map(Some));
    client.batch_execute("DROP SCHEDULE lost").await.unwrap();
    client.batch_execute("DROP SCHEDULE sound").await.unwrap();
    eventually(|| failing("lost"), Option::is_none).await;
    client.batch_execute(&format!("BACKUP INTO LATEST IN '{place}/none'")).await.unwrap_err();
    eventually(|| failing(""), |value| *value == Some(1.0)).await;
    client.batch_execute(&format!("BACKUP INTO '{place}/sound'")).await.unwrap();
    eventually(|| failing(""), |value| *value == Some(0.0)).await;
    let refused = format!("BACKUP INTO '{place}/sound' WITH encryption_passphrase = 'x'");
    client.batch_execute(&refused).await.unwrap_err();
    eventually(|| failing(""), |value| *value == Some(1.0)).await;
}

fn main_of(page: &str) -> &str {
    page.split_once("<main").unwrap().1.split_once("</main>").unwrap().0
}

#[tokio::test]
async fn the_console_shows_a_role_what_sql_would() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let client = server.connect().await;
    for sql in [
        "CREATE USER ann PASSWORD 'pw'; CREATE TABLE t (k int PRIMARY KEY)",
        "ALTER TABLE t SPLIT AT VALUES (1)",
        "INSERT INTO t VALUES (0), (1)",
        "CREATE DATABASE closed",
        "REVOKE CONNECT ON DATABASE closed FROM PUBLIC",
        &format!("BACKUP INTO '{}/hidden'", dir.path().display()),
        "SELECT 'hidden'",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    let pages = [
        ("/sessions", "hidden"),
        ("/tables", "<td>2<td>t<td>"),
        ("/jobs", "hidden"),
        ("/slots", "backup_"),
        ("/statements", "INSERT INTO t VALUES ($1), ($2)"),
        ("/commits", "<td>prepare<td>"),
    ];
    for (path, text) in pages {
        let (code, page) = server.http_get(path);
        assert!(code == 200 && main_of(&page).contains(text), "{page}");
    }
    // ann:pw
    let as_ann = |path| http_get_with(server.http, path, "Authorization: Basic YW5uOnB3\r\n");
    assert!(!as_ann("/statements").1.contains("INSERT") && as_ann("/commits").0 == 403);
    assert_eq!(server.http_get("/commits?txn=%27&at=1").0, 400);
    for path in ["/sessions", "/jobs"] {
        let (_, page) = as_ann(path);
        let main = main_of(&page);
        assert!(main.contains("As ann") && !main.contains("hidden"), "{main}");
    }
    let codes = ["/sessions?database=closed", "/sessions?database=%27%3E%3Cb%3E", "/changes"].map(as_ann);
    assert!(!codes[1].1.contains("'><b>"));
    assert_eq!(codes.map(|(code, _)| code), [403, 404, 403]);

    client.batch_execute("ALTER ROLE root PASSWORD 'pw'").await.unwrap();
    assert_eq!(["/sessions", "/health/ready"].map(|path| server.http_get(path).0), [401, 200]);
}

#[tokio::test]
async fn the_console_shows_the_last_commit_after_large_ones() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    client.batch_execute("CREATE TABLE large (k int); CREATE TABLE small (k int)").await.unwrap();
    let (large, small) =
        ("INSERT INTO large SELECT generate_series(1, 6000)", "INSERT INTO small VALUES (1)");
    let last = "SELECT txn FROM isochrone.changes('-1h') ORDER BY commit_ts DESC LIMIT 1";
    for statements in [&[large, small][..], &[large, large], &[large, large, large, small, small]] {
        for sql in statements {
            client.batch_execute(sql).await.unwrap();
        }
        let (_, page) = server.http_get("/commits");
        let txn: String = client.query_one(last, &[]).await.unwrap().get(0);
        assert!(page.contains(&format!("Transaction {txn} committed")), "{statements:?}: {page}");
    }

    // The log reports that the history of a purged table is lost, which is no commit.
    let txn: String = client.query_one(last, &[]).await.unwrap().get(0);
    for sql in [
        "CREATE TABLE gone (k int)",
        "INSERT INTO gone VALUES (1)",
        "DROP TABLE gone",
        "PURGE DROPPED TABLE gone",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    let (_, page) = server.http_get("/commits");
    assert!(page.contains(&format!("Transaction {txn} committed")), "{page}");
}
