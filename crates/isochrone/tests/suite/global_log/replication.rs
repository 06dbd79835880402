//! The replication protocol, with PostgreSQL at the other end.

use super::*;
use crate::common::cluster::Cluster;

const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('sad', 'ok')
    CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, m mood, at timestamptz, v text)
    CREATE TABLE bare (a int, b text); ALTER TABLE bare REPLICA IDENTITY FULL
    CREATE TABLE part (id int PRIMARY KEY, a int, secret text)";
const ROWS: &str = "INSERT INTO t SELECT g, g, 'ok', now(), E'a\\t\\n' FROM generate_series(1, 300) g
    UPDATE t SET v = (SELECT string_agg(md5(g::text), '') FROM generate_series(1, 500) g) WHERE id = 1
    INSERT INTO bare VALUES (1, NULL), (1, NULL), (2, 'x'), (2, 'x'); INSERT INTO part VALUES (1, 1, 's'), (11, 1, 's')
    CREATE PUBLICATION p FOR TABLE t, bare, part (id, a) WHERE (id > 10)";
const CHANGES: [&str; 2] = [
    "UPDATE t SET u = 0 WHERE id = 1; UPDATE t SET u = 1 WHERE id = 2; UPDATE t SET u = 2 WHERE id = 1
    UPDATE t SET id = -id, m = 'sad' WHERE id % 7 = 0
    UPDATE bare SET b = 'y' WHERE a = 1; DELETE FROM bare WHERE a = 2; UPDATE part SET id = 13 - id",
    "DELETE FROM t WHERE id > 250
    INSERT INTO part VALUES (20, 2, 's')
    TRUNCATE part; INSERT INTO part VALUES (3, 3, 's'), (30, 3, 's'); INSERT INTO bare VALUES (3, 'é')",
];

async fn until_equal(publisher: &Client, subscriber: &Client) {
    for (there, here) in
        [("t", "t"), ("bare", "bare"), ("(SELECT id, a, NULL FROM part WHERE id > 10)", "part")]
    {
        until(subscriber, &digest(here), &answer(publisher, &digest(there)).await).await;
    }
}

#[tokio::test]
async fn postgresql_subscribes_through_a_split_and_a_kill() {
    let Some((_postgres, theirs)) = start_postgres().await else { return };
    let mut cluster = Cluster::start(&[]).await;
    let ours = cluster.connect(3).await;
    run(&ours, &format!("{SCHEMA}\n{ROWS}")).await;
    let hosts = Vec::from_iter(cluster.gateways().iter().map(SocketAddr::to_string)).join(",");
    run(&theirs, "ALTER SYSTEM SET wal_retrieve_retry_interval = '200ms'\nSELECT pg_reload_conf()").await;
    run(
        &theirs,
        &format!(
            "{SCHEMA}\nCREATE SUBSCRIPTION s CONNECTION 'postgresql://root@{hosts}/isochrone' PUBLICATION p"
        ),
    )
    .await;
    until(&theirs, "SELECT DISTINCT srsubstate FROM pg_subscription_rel", "r").await;
    assert_eq!(answer(&ours, "SELECT pg_drop_replication_slot('s')").await, "55006");
    run(&ours, &format!("ALTER TABLE t SPLIT AT VALUES (100)\n{}", CHANGES[0])).await;
    until_equal(&ours, &theirs).await;
    run(&ours, CHANGES[1]).await;
    cluster.kill(1);
    until(&ours, "SELECT node > 1 FROM isochrone.slots", "t").await;
    until(&ours, "UPDATE t SET at = now()", "").await;
    until_equal(&ours, &theirs).await;
    run(&theirs, "DROP SUBSCRIPTION s").await;
    assert_eq!(answer(&ours, "TABLE pg_replication_slots").await, "");
}

#[tokio::test]
async fn pg_recvlogical_gets_each_transaction_once() {
    let Some(tools) = postgres::tools() else { return skip("PostgreSQL 15 is not installed") };
    let (_dir, server, client) = start().await;
    let receive = |args: &[&str]| {
        let mut command = std::process::Command::new(tools.join("pg_recvlogical"));
        let output = command.args(["-d", &url(server.sql), "-S", "s", "-n"]).args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    receive(&["--create-slot"]);
    for n in 0..2 {
        run(&client, &format!("CREATE TABLE IF NOT EXISTS t (n int); INSERT INTO t VALUES ({n})")).await;
        let end = answer(&client, "SELECT pg_current_wal_lsn()").await;
        let lines = receive(&["--start", "-f", "-", "-o", "include-xids=0", "-E", &end]);
        assert_eq!(lines, format!("BEGIN\ntable public.t: INSERT: n[integer]:{n}\nCOMMIT\n"));
    }
    receive(&["--drop-slot"]);
}

#[tokio::test]
async fn a_subscription_to_postgresql_survives_a_kill_and_a_conflict() {
    let Some((postgres, theirs)) = start_postgres().await else { return };
    let tokio_postgres::config::Host::Unix(socket) = &postgres.config.get_hosts()[0] else {
        return skip("PostgreSQL is not on a Unix socket");
    };
    let (dir, server, ours) = start().await;
    run(&theirs, &format!("{SCHEMA}\n{ROWS}")).await;
    let create = format!(
        "CREATE SUBSCRIPTION s CONNECTION 'host={} user = ''root'' dbname=postgres' PUBLICATION p",
        socket.display()
    );
    assert_eq!(answer(&ours, &create).await, "42P01");
    run(&ours, &format!("{SCHEMA}\n{create}")).await;
    until_equal(&theirs, &ours).await;
    run(&theirs, CHANGES[0]).await;
    server.kill();
    let server = Server::start(&dir.path().join("data"));
    let ours = server.connect().await;
    until_equal(&theirs, &ours).await;
    run(&ours, "INSERT INTO part VALUES (20)").await;
    run(&theirs, CHANGES[1]).await;
    until(&ours, "SELECT error LIKE 'duplicate key%' FROM isochrone.jobs WHERE kind = 'subscription'", "t")
        .await;
    let job = "FROM isochrone.jobs WHERE kind = 'subscription' AND database = current_database()";
    let id = answer(&ours, &format!("SELECT id {job}")).await;
    assert_eq!(answer(&ours, &format!("CANCEL JOB {id}")).await, "42809");
    run(&ours, "DELETE FROM part WHERE id = 20\nALTER SUBSCRIPTION s REFRESH PUBLICATION").await;
    until_equal(&theirs, &ours).await;
    run(&ours, "DROP SUBSCRIPTION s").await;
    assert_eq!(answer(&theirs, "TABLE pg_replication_slots").await, "");
}

#[tokio::test]
async fn one_cluster_subscribes_to_another_with_a_password() {
    let ((_there, publisher, theirs), (_here, _server, ours)) = (start().await, start().await);
    run(
        &theirs,
        &format!("{SCHEMA}\n{ROWS}\nCREATE USER r REPLICATION PASSWORD 'a b' IN ROLE pg_read_all_data"),
    )
    .await;
    let create = |password| {
        format!(
            "CREATE SUBSCRIPTION s CONNECTION 'postgres://r:{password}@{}/isochrone' PUBLICATION p",
            publisher.sql
        )
    };
    assert_eq!(answer(&ours, &create("wrong")).await, "08006");
    run(&ours, &format!("{SCHEMA}\n{}", create("a%20b"))).await;
    for changes in ["", CHANGES[0], CHANGES[1]] {
        run(&theirs, changes).await;
        until_equal(&theirs, &ours).await;
    }
    run(&ours, "CREATE ROLE other REPLICATION\nSET ROLE other").await;
    assert!(!answer(&ours, "TABLE pg_subscription").await.contains("a%20b"));
    assert_eq!(answer(&ours, "DROP SUBSCRIPTION s").await, "42501");
}

#[tokio::test]
async fn a_subscriber_of_postgres_18_can_list_the_published_tables() {
    let (_dir, server, client) = start().await;
    run(
        &client,
        "CREATE TABLE whole (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * id) STORED, note text)
        CREATE TABLE root (id int) PARTITION BY LIST (id); CREATE TABLE leaf PARTITION OF root DEFAULT
        CREATE PUBLICATION a FOR TABLE whole, leaf
        CREATE PUBLICATION b FOR TABLE root WITH (publish_via_partition_root)",
    )
    .await;
    let client = common::connect(server.config().options("-c postgres_version=18")).await.unwrap();
    let listed = |publications| {
        format!(
            "SELECT relid::regclass::text, attrs FROM (SELECT (pg_get_publication_tables(VARIADIC
            array_agg(pubname::text))).* FROM pg_publication WHERE pubname IN ({publications})) t ORDER BY 1"
        )
    };
    assert_eq!(answer(&client, &listed("'a'")).await, "leaf|1\nwhole|1 3");
    assert_eq!(answer(&client, &listed("'a', 'b'")).await, "root|1\nwhole|1 3");
    assert_eq!(answer(&client, &listed("'missing'")).await, "");
    check(&client, "SELECT * FROM pg_get_publication_tables(VARIADIC '{a,missing}') => 42704").await;
}
