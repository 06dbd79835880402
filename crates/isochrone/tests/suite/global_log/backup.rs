//! BACKUP and RESTORE.

use super::*;
use crate::common::cluster::Cluster;

#[tokio::test]
async fn every_moment_between_backups_comes_back() {
    let (dir, server, client) = start().await;
    let (place, mut moments) = (dir.path().join("backups"), Vec::new());
    let (from, state) = (
        format!("'{}'", place.display()),
        format!("{}; SELECT id FROM t WHERE lower(v) = 'v7'", digest("t")),
    );
    run(&client, "CREATE ROLE ann LOGIN PASSWORD 'secret'; CREATE TYPE mood AS ENUM ('ok')
        CREATE TABLE t (id serial PRIMARY KEY, v text, m mood DEFAULT 'ok'); CREATE UNIQUE INDEX i ON t (lower(v))
        INSERT INTO t (v) SELECT 'V' || g FROM generate_series(1, 99) g; ALTER TABLE t OWNER TO ann
        ALTER TABLE t SPLIT AT VALUES (50)").await;
    run(&client, &format!("BACKUP INTO {from}")).await;
    for layer in [
        ["DELETE FROM t WHERE id % 2 = 0", "UPDATE t SET id = 98 WHERE id = 7"],
        ["ALTER TABLE t ALTER id TYPE int8", "DROP INDEX i; TRUNCATE t; INSERT INTO t (v) VALUES ('v7')"],
    ] {
        for sql in layer {
            run(&client, sql).await;
            moments
                .push((answer(&client, "SELECT cluster_timestamp()").await, answer(&client, &state).await));
        }
        run(&client, &format!("BACKUP INTO LATEST IN {from}")).await;
    }
    for (moment, expected) in &moments {
        run(&client, &format!("RESTORE DATABASE d{moment} FROM {from} AS OF SYSTEM TIME {moment}")).await;
        let restored = common::connect(server.config().dbname(format!("d{moment}"))).await.unwrap();
        assert_eq!(answer(&restored, &state).await, *expected);
    }
    assert_eq!(answer(&client, &format!("RESTORE DATABASE isochrone FROM {from}")).await, "42P04");
    let refusal = async |clause: &str| {
        let error =
            client.batch_execute(&format!("RESTORE DATABASE d FROM {from} {clause}")).await.unwrap_err();
        assert_eq!(error.code().unwrap().code(), "22023");
        error.as_db_error().unwrap().to_string()
    };
    let early = refusal("AS OF SYSTEM TIME '2020-02-03 04:05:06+00'").await;
    assert!(early.contains("do not cover 2020-02-03 04:05:06+00: they cover the time from 20"), "{early}");
    assert!(refusal("WITH database = 'isochrone'").await.contains("Leave out the option database"));

    let (_dir, _server, other) = start().await;
    let restore = format!("RESTORE DATABASE isochrone FROM {from}");
    for file in Vec::from_iter(std::fs::read_dir(&place).unwrap().map(|file| file.unwrap().path())) {
        let bytes = std::fs::read(&file).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("SCRAM"));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(answer(&other, &restore).await, "58P01");
        std::fs::write(&file, [&[!bytes[0]], &bytes[1..]].concat()).unwrap();
        let error = other.batch_execute(&restore).await.unwrap_err();
        assert_eq!(error.as_db_error().unwrap().message(), format!("backup file {file:?} is damaged"));
        std::fs::write(&file, bytes).unwrap();
    }
    run(&other, &restore).await;
    assert_eq!(answer(&other, &state).await, moments[3].1);
    assert_eq!(answer(&other, "INSERT INTO t DEFAULT VALUES RETURNING id > 100, m").await, "t|ok");
    assert_eq!(
        answer(
            &other,
            "SELECT rolname, rolcanlogin FROM pg_roles r, pg_class WHERE r.oid = relowner AND relname = 't'"
        )
        .await,
        "ann|f"
    );
}

#[tokio::test]
async fn a_second_full_backup_leaves_no_gap() {
    let (dir, _server, client) = start().await;
    let place = format!("'{}'", dir.path().join("backups").display());
    run(&client, &format!("CREATE TABLE t (v int)\nBACKUP INTO {place}\nINSERT INTO t VALUES (7)")).await;
    let moment = answer(&client, "SELECT cluster_timestamp()").await;
    run(&client, &format!("DROP TABLE t\nBACKUP INTO {place}\nBACKUP INTO LATEST IN {place}")).await;
    assert_eq!(answer(&client, &format!("RESTORE TABLE t FROM {place}")).await, "42P01");
    run(&client, &format!("RESTORE TABLE t FROM {place} AS OF SYSTEM TIME {moment}")).await;
    assert_eq!(answer(&client, "TABLE t").await, "7");
}

/// A statement looks at its job from time to time. Of so many, some look right after the job's commit.
#[tokio::test]
async fn a_restore_that_has_returned_is_seen_at_every_node() {
    let cluster = &Cluster::start(&[]).await;
    let place = &format!("'{}'", cluster.dir().join("backups").display());
    run(&cluster.connect(1).await, &format!("CREATE TABLE t (v int)\nBACKUP INTO {place}")).await;
    let restores = (0..6).map(|n| async move {
        let (restorer, reader) = (cluster.connect(n % 3 + 1).await, cluster.connect((n + 1) % 3 + 1).await);
        for name in (0..15).map(|round| format!("d{n}_{round}")) {
            run(&restorer, &format!("RESTORE DATABASE {name} FROM {place}")).await;
            let count = format!("SELECT count(*) FROM pg_database WHERE datname = '{name}'");
            assert_eq!(answer(&reader, &count).await, "1", "{name}");
        }
    });
    futures_util::future::join_all(restores).await;
}

#[tokio::test]
async fn jobs_outlive_their_node() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.connect(3).await;
    let place = cluster.dir().join("backups");
    run(&client, "CREATE TABLE t AS SELECT g, repeat('x', 10000) FROM generate_series(1, 200) g").await;
    for (kind, statement) in [("backup", "BACKUP INTO"), ("restore", "RESTORE DATABASE copy FROM")] {
        let (doomed, sql) = (
            cluster.connect(1).await,
            format!("{statement} '{}' WITH (max_rate = 1, encryption_passphrase = 'x')", place.display()),
        );
        tokio::spawn(async move { answer(&doomed, &sql).await });
        until(&client, &format!("SELECT fraction > 0 FROM isochrone.jobs WHERE kind = '{kind}'"), "t").await;
        cluster.kill(1);
        until(
            &client,
            &format!("SELECT state, error FROM isochrone.jobs WHERE kind = '{kind}'"),
            "succeeded|",
        )
        .await;
        cluster.restart(1).await;
    }
    let copy = common::connect(&url(cluster.gateways()[0]).replace("/isochrone", "/copy").parse().unwrap())
        .await
        .unwrap();
    until(&copy, &digest("t"), &answer(&client, &digest("t")).await).await;
}

#[tokio::test]
async fn tables_come_back_beside_the_live_ones() {
    let (dir, _server, client) = start().await;
    let from = format!("'{}'", dir.path().join("backups").display());
    run(&client, &format!("CREATE TYPE mood AS ENUM ('ok'); CREATE SCHEMA s; CREATE SEQUENCE q; CREATE TABLE d (n int DEFAULT nextval('q'))
        CREATE TABLE t (id serial PRIMARY KEY, v text UNIQUE CHECK (t.v <> ''), m mood DEFAULT 'ok'); CREATE INDEX i ON t (upper(v))
        CREATE TABLE u (t int REFERENCES t, n int GENERATED ALWAYS AS IDENTITY); CREATE PUBLICATION p FOR TABLE t
        ALTER TABLE t PARTITION BY LIST (id) (PARTITION one VALUES IN (1))
        INSERT INTO t (v) VALUES ('a'), ('b'); INSERT INTO u VALUES (1); ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC
        BACKUP INTO {from}
        UPDATE t SET v = 'c' WHERE id = 2")).await;
    let moment = answer(&client, "SELECT cluster_timestamp()").await;
    let then = format!("FROM {from} AS OF SYSTEM TIME {moment}");
    run(
        &client,
        &format!(
            "DROP TABLE u; DELETE FROM t; ALTER TYPE mood ADD VALUE 'low'; DROP SEQUENCE q CASCADE
        BACKUP INTO LATEST IN {from}
        RESTORE TABLE t AS s.old, u {then}
        RESTORE TABLE t AS copy {then}"
        ),
    )
    .await;
    for (sql, expected) in [
        ("TABLE t", ""),
        ("SELECT tablename FROM pg_publication_tables", "t"),
        ("SHOW PARTITIONS FROM TABLE copy", "copy_pkey|one|id|(1)"),
        ("SELECT relacl FROM pg_class WHERE relname = 'copy'", ""),
        (&format!("SELECT count(*) FROM isochrone.changes('{moment}') WHERE op = 'insert'"), "5"),
        (&format!("RESTORE TABLE t {then}"), "42P07"),
        (&format!("RESTORE TABLE t AS x, t AS y {then}"), "42P07"),
        (&format!("RESTORE TABLE t AS x, u AS x {then}"), "42P07"),
        (&format!("RESTORE TABLE t AS nowhere.x {then}"), "3F000"),
        (&format!("RESTORE TABLE u AS x FROM {from}"), "42P01"),
        (&format!("RESTORE TABLE d AS x {then}"), "42P01"),
        (&format!("RESTORE DATABASE \"\" {then}"), "42601"),
        ("DROP TABLE t; TABLE s.old", "1|a|ok\n2|c|ok"),
        ("SELECT id FROM copy WHERE upper(v) = 'C'", "2"),
        ("INSERT INTO s.old (v) VALUES ('d') RETURNING id > 2", "t"),
        ("INSERT INTO copy (v) VALUES ('a')", "23505"),
        ("INSERT INTO copy (v) VALUES ('')", "23514"),
        ("INSERT INTO u VALUES (9); SELECT count(DISTINCT n) FROM u", "2"),
        ("DROP TABLE s.old, copy; DROP SCHEMA s; DROP TYPE mood", ""),
        (&format!("RESTORE TABLE t {then}"), "42804"),
    ] {
        assert_eq!(answer(&client, sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn a_canceled_job_has_no_effect() {
    let (dir, server, client) = start().await;
    let place = format!("'{}'", dir.path().join("backups").display());
    run(&client, "CREATE TABLE t AS SELECT g, repeat('x', 1 << 20) FROM generate_series(1, 20) g").await;
    for statement in ["BACKUP INTO", "RESTORE TABLE t AS copy FROM"] {
        let (waiting, sql) = (server.connect().await, format!("{statement} {place} WITH max_rate = 1"));
        let waiting = tokio::spawn(async move { answer(&waiting, &sql).await });
        until(&client, "SELECT fraction > 0 FROM isochrone.jobs WHERE state = 'running'", "t").await;
        let job = answer(&client, "SELECT id FROM isochrone.jobs WHERE state = 'running'").await;
        run(&client, &format!("CANCEL JOB {job}")).await;
        assert_eq!(waiting.await.unwrap(), "57014");
        assert_eq!(
            answer(&client, &format!("SELECT state FROM isochrone.jobs WHERE id = '{job}'")).await,
            "canceled"
        );
        if statement == "BACKUP INTO" {
            assert_eq!(answer(&client, &format!("RESTORE DATABASE d FROM {place}")).await, "22023");
            until(&client, "SELECT count(*) FROM pg_replication_slots", "0").await;
            run(&client, &format!("BACKUP INTO {place}")).await;
        }
    }
    assert_eq!(
        [answer(&client, "TABLE copy").await, answer(&client, "CANCEL JOB 1").await],
        ["42P01", "42704"]
    );
}

#[tokio::test]
async fn defined_and_large_objects_come_back() {
    let (dir, server, client) = start().await;
    let place = format!("'{}'", dir.path().join("backups").display());
    let steps = format!(
        "CREATE FUNCTION f(int, int) RETURNS int STRICT RETURN $1 + $2
        CREATE AGGREGATE total (int) (SFUNC = f, STYPE = int)
        CREATE OPERATOR ### (FUNCTION = f, LEFTARG = int, RIGHTARG = int)
        CREATE VIEW v AS SELECT total(g ### 1) FROM generate_series(1, 3) g
        SELECT lo_from_bytea(1, 'old'), lo_from_bytea(2, 'gone')
        BACKUP INTO {place}
        SELECT lo_put(1, 1, 'd'), lo_unlink(2)
        BACKUP INTO LATEST IN {place}
        RESTORE DATABASE copy FROM {place}"
    );
    run(&client, &steps).await;
    let copy = common::connect(server.config().dbname("copy")).await.unwrap();
    let state = "SELECT total, loid, encode(data, 'escape') FROM v, pg_largeobject";
    assert_eq!(answer(&copy, state).await, "9|1|odd");
}
