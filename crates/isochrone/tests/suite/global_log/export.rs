//! EXPORT, checked by loading its files again.

use std::path::Path;

use futures_util::SinkExt;
use serde_json::Value;

use super::*;
use crate::common::cluster::Cluster;

const STATE: &str = "SELECT state, error FROM isochrone.jobs WHERE kind = 'export'";
const HAS_BEGUN: &str = "SELECT fraction > 0 FROM isochrone.jobs WHERE kind = 'export' AND state = 'running'";

pub(super) async fn load(client: &Client, table: &str, file: Vec<u8>) -> u64 {
    let sql = format!("COPY {table} FROM STDIN (FORMAT parquet)");
    let mut sink = Box::pin(client.copy_in::<_, bytes::Bytes>(&sql).await.unwrap());
    sink.send(file.into()).await.unwrap();
    sink.as_mut().finish().await.unwrap()
}

/// Loads the n-th table of an export, whose folder must have exactly the files of the manifest. Gives its entry.
async fn load_folder(client: &Client, place: &Path, n: usize, table: &str) -> Value {
    let manifest: Value =
        serde_json::from_slice(&std::fs::read(place.join("_manifest.json")).unwrap()).unwrap();
    let entry = manifest["tables"][n].clone();
    let folder = place.join(entry["folder"].as_str().unwrap());
    let names =
        std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names = Vec::from_iter(names.filter(|name| !name.starts_with('.')));
    names.sort();
    assert_eq!(names.remove(0), "_SUCCESS");
    assert_eq!(entry["files"], Value::from(names.clone()));
    let mut rows = 0;
    for name in names {
        rows += load(client, table, std::fs::read(folder.join(name)).unwrap()).await;
    }
    assert_eq!(entry["rows"], rows);
    entry
}

/// Starts an export of `accounts` at 1 MiB a second.
fn export_slowly(client: Client, place: &Path) -> tokio::task::JoinHandle<String> {
    let sql = format!("EXPORT TABLE accounts INTO '{}' WITH max_rate = 1", place.display());
    tokio::spawn(async move { answer(&client, &sql).await })
}

/// With a hundred rows for each megabyte.
async fn fill(client: &Client, megabytes: u32) {
    let rows = format!("SELECT g, repeat(md5(g::text), 312) FROM generate_series(1, {megabytes} * 100) g");
    run(client, "CREATE TABLE accounts (id int PRIMARY KEY, v text); CREATE TABLE back (LIKE accounts)")
        .await;
    run(client, &format!("INSERT INTO accounts {rows}")).await;
}

#[tokio::test]
async fn tables_and_partitions_are_exported_as_they_were() {
    let (dir, _server, client) = start().await;
    let place = dir.path().join("out");
    run(
        &client,
        "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE \"../e\" (n int); CREATE TABLE bare (n int) PARTITION BY LIST (n)
        CREATE TABLE p (id int, m mood, u uuid, t time, a int[], g int GENERATED ALWAYS AS (id * 2) STORED) PARTITION BY RANGE (id)
        CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (5)
        CREATE TABLE high (g int GENERATED ALWAYS AS (id * 2) STORED, a int[], t time, u uuid, m mood, id int)
        ALTER TABLE p ATTACH PARTITION high FOR VALUES FROM (5) TO (20)
        INSERT INTO p SELECT n, 'ok', gen_random_uuid(), '24:00', ARRAY[n] FROM generate_series(1, 9) n
        ALTER TABLE p ADD later text DEFAULT 'x'; CREATE TABLE back (LIKE p INCLUDING GENERATED)",
    )
    .await;
    let (then, before) =
        (answer(&client, "SELECT clock_timestamp()").await, answer(&client, &digest("p")).await);
    run(&client, "DELETE FROM p WHERE id > 7; ALTER TABLE p DROP later; CREATE TABLE young (n int)").await;
    let into = format!("INTO '{}' AS OF SYSTEM TIME '{then}'", place.display());
    assert_eq!(answer(&client, &format!("EXPORT TABLE young {into}")).await, "42P01");
    let result = answer(&client, &format!("EXPORT TABLE p, \"../e\", bare {into}")).await;
    assert_eq!(Vec::from_iter(result.split('|').skip(2).take(2)), ["4", "9"]);
    load_folder(&client, &place, 0, "back").await;
    assert_eq!(answer(&client, &digest("back")).await, before);
    assert_eq!(load_folder(&client, &place, 1, "young").await["folder"], "public.@2e@2e@2fe");
    assert_eq!(load_folder(&client, &place, 2, "young").await["files"].as_array().unwrap().len(), 1);
    assert_eq!(answer(&client, &format!("EXPORT TABLE p {into}")).await, "58P02");
    assert_eq!(answer(&client, STATE).await, "succeeded|");
}

#[tokio::test]
async fn an_export_takes_the_read_timestamp_of_its_session() {
    let (dir, server, client) = start().await;
    run(&client, "CREATE TABLE t (n int); INSERT INTO t VALUES (1)").await;
    let then = answer(&client, "SELECT cluster_logical_timestamp()").await;
    run(&client, "INSERT INTO t VALUES (2)").await;
    let past = common::connect(server.config().options(format!("-c read_timestamp={then}"))).await.unwrap();
    let into = format!("INTO '{}'", dir.path().join("out").display());
    assert_eq!(answer(&past, &format!("BACKUP {into}")).await, "0A000");
    let result = answer(&past, &format!("EXPORT TABLE t {into}")).await;
    assert_eq!(Vec::from_iter(result.split('|').skip(1).take(3)), [then.as_str(), "1", "1"]);
}

#[tokio::test]
async fn an_export_is_guarded_and_says_why_it_fails() {
    let (dir, _server, client) = start().await;
    let into = format!("INTO '{}'", dir.path().join("out").display());
    check(
        &client,
        &format!(
            "CREATE TABLE t (a int[]); INSERT INTO t VALUES ('{{{{1}}}}'); CREATE VIEW v AS TABLE t
            CREATE TEMP TABLE mine (n int); CREATE ROLE ann REPLICATION; ALTER TABLE t OWNER TO ann
            EXPORT TABLE t INTO 'relative' => 42602
            EXPORT TABLE v {into} => 42809
            EXPORT TABLE mine {into} => 42809
            EXPORT TABLE pg_authid {into} => 42501
            EXPORT TABLE t, t {into} => 42P07
            EXPORT TABLE t {into} WITH encryption_passphrase = 'x' => 22023
            BEGIN
            EXPORT TABLE t {into} => 25001
            ROLLBACK; SET ROLE ann
            EXPORT TABLE t {into} => 42501
            RESET ROLE"
        ),
    )
    .await;
    assert!(!dir.path().join("out").exists());
    let message = refusal(&client, &format!("EXPORT TABLE t {into}")).await;
    assert!(message.starts_with("table \"t\": column \"a\" has an array"), "{message}");
    assert!(!dir.path().join("out/_manifest.json").exists());
}

#[tokio::test]
async fn an_export_ends_when_it_is_canceled_or_loses_its_directory() {
    let (dir, server, client) = start().await;
    fill(&client, 6).await;
    let [canceled, moved] = ["canceled", "moved"].map(|name| dir.path().join(name));
    let export = export_slowly(server.connect().await, &canceled);
    until(&client, HAS_BEGUN, "t").await;
    let id =
        answer(&client, "SELECT id FROM isochrone.jobs WHERE kind = 'export' AND database = 'isochrone'")
            .await;
    run(&client, &format!("CANCEL JOB {id}")).await;
    assert_eq!(export.await.unwrap(), "57014");
    assert_eq!(answer(&client, STATE).await, "canceled|the job was canceled");

    let export = export_slowly(server.connect().await, &moved);
    until(&client, HAS_BEGUN, "t").await;
    std::fs::remove_file(moved.join("_export")).unwrap();
    assert_eq!(export.await.unwrap(), "22023");
    assert!([canceled, moved].iter().all(|place| !place.join("_manifest.json").exists()));
}

/// It takes longer than the time between two collections of garbage.
#[tokio::test]
async fn an_export_keeps_the_rows_of_its_timestamp() {
    let (dir, server, client) = start().await;
    fill(&client, 15).await;
    run(&client, "ALTER TABLE accounts CONFIGURE ZONE USING gc.ttlseconds = 1").await;
    let (place, before) = (dir.path().join("out"), answer(&client, &digest("accounts")).await);
    let export = export_slowly(server.connect().await, &place);
    until(&client, HAS_BEGUN, "t").await;
    run(&client, "UPDATE accounts SET v = ''\nDROP TABLE accounts\nPURGE DROPPED TABLES").await;
    assert_eq!(export.await.unwrap().split('|').nth(3), Some("1500"));
    load_folder(&client, &place, 0, "back").await;
    assert_eq!(answer(&client, &digest("back")).await, before);
}

#[tokio::test]
async fn each_leader_writes_its_ranges_and_the_job_outlives_its_node() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.connect(3).await;
    fill(&client, 6).await;
    run(&client, "ALTER TABLE accounts SPLIT AT VALUES (200), (400)").await;
    cluster.spread().await;
    let before = answer(&client, &digest("accounts")).await;
    let [calm, interrupted] = ["calm", "interrupted"].map(|name| cluster.dir().join(name));
    run(&client, &format!("EXPORT TABLE accounts INTO '{}'", calm.display())).await;
    assert_eq!(load_folder(&client, &calm, 0, "back").await["nodes"], Value::from([1, 2, 3]));
    assert_eq!(answer(&client, &digest("back")).await, before);

    export_slowly(cluster.connect(1).await, &interrupted);
    until(&client, HAS_BEGUN, "t").await;
    cluster.kill(1);
    assert!(!interrupted.join("_manifest.json").exists());
    until(&client, "WITH d AS (DELETE FROM accounts WHERE id % 50 = 0) SELECT 1", "1").await;
    run(&client, "ALTER TABLE accounts SPLIT AT VALUES (350)").await;
    until(&client, STATE, "succeeded|\nsucceeded|").await;
    run(&client, "DELETE FROM back").await;
    load_folder(&client, &interrupted, 0, "back").await;
    assert_eq!(answer(&client, &digest("back")).await, before);
}
