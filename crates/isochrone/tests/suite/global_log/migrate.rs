//! `isochrone migrate` from PostgreSQL to one node. `harness/compat/migrate` adds writers, kills and a
//! cluster.

use std::process::{Command, Stdio};

use tokio_postgres::config::Host;

use super::*;

mod differences;

const SHOP: &str = include_str!("../../migrate/shop.sql");
const TABLES: [&str; 13] = [
    "customers",
    "orders",
    r#""Odd; one"."it's ""log""""#,
    "tags",
    "tagged",
    "documents",
    "cache",
    "no_columns",
    "audit",
    "(SELECT small::float8 * 4, large - 562949953421312, amount FROM measures)",
    "totals",
    "doubled",
    "(SELECT oid, md5(lo_get(oid)), pg_get_userbyid(lomowner), lomacl FROM pg_largeobject_metadata)",
];
/// Each of these would fail if its table published more than it may.
const CHANGES: &str = r#"INSERT INTO customers (name, score) VALUES ('new', 9); DELETE FROM customers WHERE id = 99
    UPDATE orders SET day = day + 400 WHERE id = 1; UPDATE documents SET body = '[]'; UPDATE cache SET key = key + 1
    UPDATE tags SET name = name || '+' WHERE name <> 'a'; DELETE FROM "Odd; one"."it's ""log""" WHERE "a;b" IS NULL
    INSERT INTO customers (name, score) VALUES ('newer', 9); SELECT lo_put(7003, 1100000, random()::text::bytea)
    REFRESH MATERIALIZED VIEW totals; REFRESH MATERIALIZED VIEW doubled"#;
/// All that a migration may put into the source.
const TRACES: &str = "SELECT (SELECT count(*) FROM pg_publication), (SELECT count(*) FROM pg_subscription),
    (SELECT count(*) FROM pg_replication_slots), (SELECT count(*) FROM pg_trigger),
    (SELECT count(*) FROM pg_namespace), (SELECT array_agg(setconfig::text ORDER BY setrole) FROM pg_db_role_setting),
    (SELECT array_agg((seqincrement, seqcycle) ORDER BY seqrelid) FROM pg_sequence)";

struct Migration {
    _dir: TempDir,
    server: Server,
    postgres: Postgres,
}

impl Migration {
    /// The source is the database `shop`, with this content.
    async fn prepare(script: &str) -> Option<Migration> {
        let (postgres, client) = start_postgres().await?;
        run(&client, "CREATE DATABASE shop").await;
        let (_dir, server, _) = start().await;
        let migration = Migration { _dir, server, postgres };
        migration.source().await.batch_execute(script).await.unwrap();
        Some(migration)
    }

    /// A new session, since `finish` and `abort` end the old ones.
    async fn source(&self) -> Client {
        let client = common::connect(self.postgres.config.clone().dbname("shop")).await.unwrap();
        run(&client, "SET TimeZone = 'UTC'").await;
        client
    }

    async fn target(&self) -> Client {
        let client = common::connect(self.server.config().dbname("shop")).await.unwrap();
        run(&client, "SET TimeZone = 'UTC'").await;
        client
    }

    fn source_string(&self) -> String {
        let config = &self.postgres.config;
        let host = match &config.get_hosts()[0] {
            Host::Tcp(name) => name.clone(),
            Host::Unix(directory) => directory.display().to_string(),
        };
        let (port, user) = (config.get_ports().first().unwrap_or(&5432), config.get_user().unwrap());
        format!("host={host} port={port} user={user} dbname=shop")
    }

    /// Runs a command, which must have this exit code and print all these texts.
    fn expect(&self, words: &str, code: i32, texts: &[&str]) {
        self.expect_from(&self.source_string(), words, code, texts);
    }

    fn expect_from(&self, source: &str, words: &str, code: i32, texts: &[&str]) {
        let mut command: Command = common::isochrone();
        command.arg("migrate").args(words.split(' ')).stdin(Stdio::null());
        command.arg(format!("--from={source}"));
        let output = command.arg(format!("--to=postgresql://root@{}", self.server.sql)).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{words}:\n{printed}");
        for text in texts {
            assert!(printed.contains(text), "{words} does not print {text}:\n{printed}");
        }
        assert!(!printed.contains("hush-hush") && !printed.contains("SCRAM-SHA-256$"), "{printed}");
    }

    async fn assert_equal(&self) {
        let (source, target) = (self.source().await, self.target().await);
        for table in TABLES {
            let query = format!("SELECT x::text FROM {table} x ORDER BY x::text COLLATE \"C\"");
            source.batch_execute(&query).await.unwrap();
            assert_eq!(answer(&target, &query).await, answer(&source, &query).await, "{table}");
        }
        for query in [
            "SELECT sequencename, last_value FROM pg_sequences ORDER BY 1",
            "SELECT conname, convalidated FROM pg_constraint WHERE conname IN ('positive', 'natural_number') ORDER BY 1",
            "SELECT matviewname, ispopulated FROM pg_matviews ORDER BY 1",
            "SELECT rolpassword, rolconnlimit, rolvaliduntil, pg_has_role(oid, 'readers', 'MEMBER WITH ADMIN OPTION')
                FROM pg_authid WHERE rolname LIKE 'o%'",
            "SELECT setconfig FROM pg_db_role_setting WHERE setrole <> 0",
        ] {
            source.batch_execute(query).await.unwrap();
            assert_eq!(answer(&target, query).await, answer(&source, query).await, "{query}");
        }
    }
}

#[tokio::test]
async fn a_database_moves_in_and_back() {
    let Some(migration) = Migration::prepare(SHOP).await else { return };
    let found = answer(&migration.source().await, TRACES).await;
    migration.expect("start", 0, &["public.tags", "public.cache", "has caught up"]);
    run(&migration.source().await, CHANGES).await;
    migration.expect("start", 0, &["Going on"]);
    migration.expect("status", 0, &["follows the source"]);
    migration.expect("finish", 1, &["--yes"]);

    run(&migration.target().await, "UPDATE customers SET name = 'behind its back' WHERE id = 50").await;
    run(&migration.target().await, "UPDATE measures SET large = large + 0.125").await;
    let differ =
        "these tables differ: public.customers (other values in at least one of 201 rows), public.measures (";
    migration.expect("finish --yes", 1, &[differ, "takes writes again"]);
    run(&migration.source().await, &format!("{CHANGES}\nCREATE INDEX late ON audit (customer)")).await;
    migration.expect("finish --yes", 1, &["schema has changed since start: index public.late"]);
    run(&migration.target().await, "CREATE INDEX late ON audit (customer)").await;
    let finish =
        "finish --yes --reverse --accept-schema-changes --recopy public.customers --recopy public.measures";
    migration.expect(finish, 0, &["All tables are equal"]);
    migration.assert_equal().await;
    check(
        &migration.source().await,
        "CREATE TABLE t () => 25006\nBEGIN READ WRITE; DELETE FROM cache => 25006",
    )
    .await;

    run(&migration.target().await, CHANGES).await;
    migration.expect("abort", 0, &["All tables are equal"]);
    migration.assert_equal().await;
    run(&migration.source().await, CHANGES).await;
    assert_eq!(answer(&migration.source().await, TRACES).await, found);
    assert_eq!(answer(&migration.target().await, "TABLE pg_replication_slots").await, "");
}

#[tokio::test]
async fn what_the_target_refuses_is_named_and_can_be_left_out() {
    let script = "CREATE ROLE app; CREATE TABLE kept (id int PRIMARY KEY); INSERT INTO kept VALUES (1);
        CREATE TABLE pages (body xml); CREATE RULE keep AS ON DELETE TO kept DO INSTEAD NOTHING";
    let Some(migration) = Migration::prepare(script).await else { return };
    let found = answer(&migration.source().await, TRACES).await;
    for command in ["check", "start"] {
        migration.expect(
            command,
            1,
            &["rules: keep on public.kept", "refuses table public.pages", "remedy: "],
        );
        assert_eq!(answer(&migration.source().await, TRACES).await, found);
        let left = "SELECT to_regrole('app'), count(*) FROM pg_database WHERE datname = 'shop'";
        assert_eq!(answer(&migration.server.connect().await, left).await, "|0");
    }
    migration.expect("start --skip-unsupported", 0, &["would not be copied: public.pages"]);
    assert_eq!(answer(&migration.target().await, "TABLE kept").await, "1");
    assert_ne!(answer(&migration.source().await, TRACES).await, found);
    migration.expect("abort", 0, &[]);
    assert_eq!(answer(&migration.source().await, TRACES).await, found);
    migration.expect("start --skip-unsupported", 1, &["not empty: public.kept"]);
}

#[tokio::test]
async fn a_truncation_follows_although_its_tables_are_in_different_streams() {
    let script = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
        CREATE TABLE child (id int PRIMARY KEY REFERENCES parent); INSERT INTO child VALUES (1)";
    let Some(migration) = Migration::prepare(script).await else { return };
    migration.expect("start --jobs 2", 0, &[]);
    run(&migration.source().await, "TRUNCATE parent CASCADE; INSERT INTO parent VALUES (2)").await;
    migration.expect("finish --yes", 0, &["All tables are equal"]);
    check(&migration.target().await, "TABLE parent => 2\nSELECT count(*) FROM child => 0").await;
}

#[tokio::test]
async fn a_table_whose_policies_bind_its_owner_is_moved() {
    let script = "CREATE ROLE app; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
        ALTER TABLE t OWNER TO app, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
    let Some(migration) = Migration::prepare(script).await else { return };
    migration.expect("start", 0, &[]);
    assert_eq!(answer(&migration.target().await, "TABLE t").await, "1");
}

#[tokio::test]
async fn an_open_writer_is_ended_and_the_way_back_can_be_given_up() {
    let Some(migration) = Migration::prepare("CREATE TABLE t (id int PRIMARY KEY)").await else { return };
    migration.expect("start", 0, &[]);
    migration.expect("finish --end-reverse", 1, &["only after the switch"]);
    let writer = migration.source().await;
    run(&writer, "INSERT INTO t VALUES (1)\nBEGIN\nINSERT INTO t VALUES (2)").await;
    migration.expect("finish --yes --reverse", 0, &["It follows the target"]);
    assert!(writer.batch_execute("COMMIT").await.is_err());
    migration.expect("finish --end-reverse", 0, &["without the target's writes"]);
    let (source, target) = (migration.source().await, migration.target().await);
    check(&source, "SELECT count(*) FROM pg_subscription => 0\nDELETE FROM t => 25006").await;
    check(&target, "TABLE t => 1\nSELECT count(*) FROM pg_replication_slots => 0").await;
    check(&target, "SELECT count(*) FROM pg_publication => 0").await;
}
