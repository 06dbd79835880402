//! Backups that run by themselves: schedules, retention, verification and checkpoints.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::*;
use crate::common::cluster::Cluster;
use crate::common::eventually;

fn data_files(dir: &Path) -> BTreeSet<PathBuf> {
    let all = std::fs::read_dir(dir).into_iter().flatten().map(|file| file.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|ending| ending == "data")).collect()
}

/// One column of SHOW BACKUPS.
async fn listed(client: &Client, place: &str, column: usize) -> Vec<String> {
    let rows = answer(client, &format!("SHOW BACKUPS IN {place}")).await;
    rows.lines().map(|row| row.split('|').nth(column).unwrap().to_owned()).collect()
}

async fn listed_files(client: &Client, place: &str) -> usize {
    listed(client, place, 4).await.iter().map(|files| files.parse::<usize>().unwrap()).sum()
}

#[tokio::test]
async fn a_schedule_runs_once_in_each_period_and_outlives_its_node() {
    let mut cluster = Cluster::start(&[]).await;
    let (client, dir) = (cluster.connect(3).await, format!("'{}'", cluster.dir().join("backups").display()));
    let with = "WITH encryption_passphrase = 'hush'";
    let create = format!(
        "CREATE SCHEDULE s FOR BACKUP INTO {dir} EVERY '5s' FULL EVERY '20 years' STARTING '2020-01-01' {with}"
    );
    check(&cluster.connect(1).await, &format!("CREATE TABLE t AS SELECT 1 v\n{create}\n{create} => 42710"))
        .await;
    cluster.kill(1);
    until(&client, "SELECT count(*) >= 3 FROM isochrone.jobs WHERE state = 'succeeded'", "t").await;
    let shown = answer(&client, "SHOW SCHEDULES").await;
    assert!(shown.starts_with("s|isochrone|") && !shown.contains("hush"), "{shown}");
    let script = format!(
        "DROP SCHEDULE s
        DROP SCHEDULE s => 42704
        SELECT count(*) FROM isochrone.slots => 0
        SELECT count(*) = count(DISTINCT floor(extract(epoch FROM started_at) / 5)) FROM isochrone.jobs => t
        RESTORE TABLE t AS u FROM {dir} {with}
        TABLE u => 1"
    );
    check(&client, &script).await;
    assert_eq!(
        listed(&client, &format!("{dir} {with}"), 0).await[..3],
        ["full", "incremental", "incremental"]
    );
}

#[tokio::test]
async fn retention_deletes_only_what_no_kept_moment_needs() {
    let (dir, _server, client) = start().await;
    let dir = dir.path().join("backups");
    let place = &format!("'{}'", dir.display());
    let script = format!(
        "CREATE TABLE t AS SELECT 1 v
        BACKUP INTO {place}
        BACKUP INTO {place} WITH retention = '1 hour'
        UPDATE t SET v = 2"
    );
    run(&client, &script).await;
    let moments = listed(&client, place, 3).await;
    let script = format!(
        "SELECT pg_sleep(1)
        BACKUP INTO LATEST IN {place} WITH retention = '1s', verify
        RESTORE TABLE t AS u FROM {place} AS OF SYSTEM TIME {} => 22023
        RESTORE TABLE t AS u FROM {place} AS OF SYSTEM TIME {}
        TABLE u => 1
        VERIFY BACKUPS IN {place}",
        moments[0], moments[2]
    );
    check(&client, &script).await;
    assert_eq!(listed(&client, place, 0).await, ["full", "incremental"]);
    assert_eq!(data_files(&dir).len(), listed_files(&client, place).await);
    for file in data_files(&dir) {
        let whole = std::fs::read(&file).unwrap();
        std::fs::write(&file, &whole[1..]).unwrap();
        assert!(
            refusal(&client, &format!("VERIFY BACKUPS IN {place}")).await.contains(file.to_str().unwrap())
        );
        std::fs::write(&file, whole).unwrap();
    }
}

#[tokio::test]
async fn a_backup_resumes_from_its_checkpoints() {
    let (dir, mut server, mut client) = start().await;
    let backups = dir.path().join("backups");
    // Encrypted files never repeat, so one that is written again would be left over.
    let place = &format!("'{}' WITH encryption_passphrase = 'x'", backups.display());
    run(&client, "CREATE TABLE t (k serial PRIMARY KEY, v text)").await;
    for into in ["INTO", "INTO LATEST IN"] {
        run(
            &client,
            &"INSERT INTO t (v) SELECT repeat(md5(g::text), 300) FROM generate_series(1, 100) g\n".repeat(22),
        )
        .await;
        let (before, sql) = (data_files(&backups), format!("BACKUP {into} {place}, max_rate = 4"));
        tokio::spawn(async move { answer(&client, &sql).await });
        eventually(|| data_files(&backups).len(), |files| *files >= before.len() + 5).await;
        server.kill();
        server = Server::start(&dir.path().join("data"));
        client = server.connect().await;
        until(&client, "SELECT DISTINCT state FROM isochrone.jobs", "succeeded").await;
    }
    // The three small files of the catalog, and for each job the one that was under way.
    assert!(data_files(&backups).len() <= listed_files(&client, place).await + 5);
    run(&client, &format!("RESTORE TABLE t AS u FROM {place}")).await;
    let [t, u] = ["t", "u"].map(|table| digest(&format!("(SELECT k, md5(v) FROM {table})")));
    assert_eq!(answer(&client, &u).await, answer(&client, &t).await);
}

#[tokio::test]
async fn of_two_clusters_that_race_for_a_directory_one_gets_it() {
    let ((dir, _first, a), (_dir, _second, b)) = (start().await, start().await);
    for round in 0..10 {
        let sql = &format!("BACKUP INTO '{}/{round}'", dir.path().display());
        let results = <[_; 2]>::from(tokio::join!(a.batch_execute(sql), b.batch_execute(sql)));
        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1, "{results:?}");
        run(&a, &sql.replace("BACKUP INTO", "VERIFY BACKUPS IN")).await;
    }
}
