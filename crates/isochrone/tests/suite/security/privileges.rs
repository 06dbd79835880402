//! Privileges and policies against a live PostgreSQL 15: every statement of `matrix.sql` as every kind of role, then `steps.sql`.

use std::collections::BTreeMap;

use futures_util::{SinkExt, TryStreamExt};
use tokio_postgres::{Client, Config, Error, SimpleQueryMessage};

use crate::common::postgres::Postgres;
use crate::common::skip::skip;
use crate::common::{self, Server};

/// Roles with just this on the tables and views.
const PARTIAL: [&str; 8] = [
    "select",
    "insert",
    "update",
    "delete",
    "truncate, references, trigger",
    "select (k)",
    "select (k), update (v), insert (k, v)",
    "select, update",
];
const OBJECTS: [&str; 5] = [
    "all tables in schema public",
    "all sequences in schema public",
    "all routines in schema public",
    "schema closed",
    "type mood",
];

fn code(error: Error) -> String {
    error.code().unwrap_or_else(|| panic!("{error:?}")).code().to_owned()
}

/// Rows and counts, or the SQLSTATE.
pub async fn ask(client: &Client, sql: &str) -> String {
    let answer = async {
        // The driver loses its connection when this is refused: a COPY that is to fail ends in `;`.
        if sql.ends_with("from stdin") {
            let mut sink = std::pin::pin!(client.copy_in(sql).await?);
            sink.send(&b"7\t7\n"[..]).await?;
            return Ok(sink.finish().await?.to_string());
        } else if sql.ends_with("to stdout") {
            return Ok(format!("{:?}", client.copy_out(sql).await?.try_collect::<Vec<_>>().await?));
        }
        let shown = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some(Vec::from_iter((0..row.len()).map(|n| row.get(n).unwrap_or("null"))).join("|"))
            }
            SimpleQueryMessage::CommandComplete(count) => Some(format!("({count})")),
            _ => None,
        };
        Ok(client
            .simple_query(sql)
            .await?
            .iter()
            .filter_map(shown)
            .filter(|_| !sql.starts_with("explain"))
            .collect::<Vec<_>>()
            .join(" "))
    };
    answer.await.unwrap_or_else(code)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/security/{name}.sql", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn lines(text: &str) -> Vec<String> {
    text.lines().filter(|l| !l.is_empty() && !l.starts_with("--")).map(String::from).collect()
}

/// Each cell and its answer.
async fn cells(client: &Client, admin: &Client) -> Vec<(String, String)> {
    let (matrix, steps) = (read("matrix"), read("steps"));
    let [setup, policies, calling, queries, others] =
        matrix.split("\n\n").collect::<Vec<_>>().try_into().unwrap();

    let must = async |sql: &str| admin.batch_execute(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    must(setup).await;
    let mut roles = ["keeper", "granted", "regranted", "revoked", "heir", "no_heir", "outsider"]
        .map(String::from)
        .to_vec();
    for on in OBJECTS {
        must(&format!("grant all on {on} to granted, revoked with grant option; set role granted; grant all on {on} to regranted; reset role")).await;
    }
    for (n, privileges) in PARTIAL.iter().enumerate() {
        must(&format!("create role part{n}; grant {privileges} on t, definer, invoker to part{n}")).await;
        roles.push(format!("part{n}"));
    }
    let relations = |sql: String| {
        if sql.contains('@') {
            ["t", "definer", "invoker"].map(|r| sql.replace('@', r)).to_vec()
        } else {
            vec![sql]
        }
    };
    let (queries, others) = (Vec::from_iter(lines(queries).into_iter().flat_map(relations)), lines(others));

    let (mut cells, mut prepared) = (Vec::new(), Vec::new());
    ask(client, "set role revoked").await;
    for sql in queries.iter().filter(|sql| !sql.starts_with("copy") && !sql.starts_with("explain")) {
        prepared.push((sql, client.prepare(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"))));
    }
    for when in ["before REVOKE", "after REVOKE"] {
        for (sql, statement) in &prepared {
            ask(client, "begin").await;
            cells.push((
                format!("{when}: {sql}"),
                client.execute(statement, &[]).await.map_or_else(code, |n| n.to_string()),
            ));
            ask(client, "rollback").await;
        }
        must(&OBJECTS.map(|on| format!("revoke all on {on} from revoked;")).concat()).await;
    }
    for (round, before, others) in [
        ("plain", "", &others[..]),
        ("policies", policies, &[]),
        ("forced", "alter table t force row level security", &[]),
        ("policies that call functions", calling, &[]),
    ] {
        must(before).await;
        for role in &roles {
            ask(client, &format!("set session authorization {role}")).await;
            for sql in queries.iter().chain(others) {
                ask(client, "begin").await;
                cells.push((format!("{round}, {role}: {sql}"), ask(client, sql).await));
                ask(client, "rollback").await;
            }
        }
    }
    for step in lines(&steps) {
        let (role, sql) = step.split_once(": ").unwrap();
        ask(client, &format!("set session authorization {role}")).await;
        cells.push((step.clone(), ask(client, sql).await));
    }
    cells
}

#[tokio::test]
async fn as_in_postgresql() {
    compare(async |config| {
        cells(&common::connect(&config).await.unwrap(), &common::connect(&config).await.unwrap()).await
    })
    .await;
}

#[tokio::test]
async fn open_sessions_as_in_postgresql() {
    compare(async |config| {
        let (mut sessions, mut cells) = (BTreeMap::new(), Vec::new());
        for step in lines(&read("sessions")) {
            let (name, sql) = step.split_once(": ").unwrap();
            if !sessions.contains_key(name) {
                let client = common::connect(config.clone().user(name.trim_end_matches('\''))).await;
                sessions.insert(name.to_owned(), client.unwrap());
            }
            cells.push((step.clone(), ask(&sessions[name], sql).await));
        }
        cells
    })
    .await;
}

/// Runs the same cells on a new node and on a new PostgreSQL server, and compares the answers.
pub async fn compare(run: impl AsyncFn(Config) -> Vec<(String, String)>) {
    // Roles belong to a whole server, so only a temporary one will do.
    let Some(postgres) = std::env::var_os("DIFFERENTIAL_POSTGRES").is_none().then(Postgres::start).flatten()
    else {
        return skip("no PostgreSQL 15");
    };
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());

    let (ours, theirs) = tokio::join!(run(server.config()), run(postgres.config.clone()));
    let differing = ours.iter().zip(&theirs).filter(|(a, b)| a != b);
    let differing: Vec<_> =
        differing.map(|((cell, a), (_, b))| format!("{cell} => here {a}, there {b}")).collect();
    println!("{} cells, {} of them 42501", ours.len(), ours.iter().filter(|cell| cell.1 == "42501").count());
    assert!(differing.is_empty(), "{}", differing.join("\n"));
}

#[tokio::test]
async fn a_session_gains_nothing_by_accident() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let root = server.connect().await;
    let setup = "create user ann; create table t (k int); create function slow() returns void security definer language sql as 'select pg_sleep(60)'";
    root.batch_execute(setup).await.unwrap();
    let login = async |options: &str| {
        common::connect(server.config().user("ann").options(options)).await.map_err(code)
    };
    for option in
        ["role=root", "session_authorization=root", "session_replication_role=replica", "log_statement=none"]
    {
        assert_eq!(login(&format!("-c {option}")).await.err().as_deref(), Some("42501"), "{option}");
    }
    let ann = login("").await.unwrap();
    ask(&ann, "set statement_timeout = 300").await;
    assert_eq!(ask(&ann, "select slow()").await, "57014");
    ask(&ann, "reset statement_timeout").await;
    ask(&root, "create user bob password 'pencil'").await;
    assert_eq!(
        ask(&ann, "select query from pg_stat_activity where usename = 'root'").await,
        "<insufficient privilege> (1)"
    );
    assert!(
        ask(&server.connect().await, "select query from pg_stat_activity").await.contains("password '***'")
    );
    for change in ["", "alter role ann rename to anna", "drop role anna", "create user ann superuser"] {
        root.batch_execute(change).await.unwrap();
        for sql in [
            "table t",
            "set role root",
            "set session authorization root",
            "set role ann; table t",
            "create role r",
            "table isochrone.wal",
            "table isochrone.damaged_rows",
            "show shards from table t",
            "alter shard 1 transfer leader to 1",
            "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'root'",
        ] {
            let is_unknown = sql.contains("role ann") && change.contains("anna");
            assert_eq!(ask(&ann, sql).await, if is_unknown { "22023" } else { "42501" }, "{change}: {sql}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoke_that_has_returned_holds_at_every_gateway() {
    let cluster = common::cluster::Cluster::start(&[]).await;
    let (root, ann) = (cluster.connect(1).await, cluster.connect(2).await);
    root.batch_execute(
        "create role team; create user ann in role team; create table t (k int); grant select on t to team",
    )
    .await
    .unwrap();
    ann.batch_execute("set role ann").await.unwrap();
    let select = ann.prepare("table t").await.unwrap();
    for (what, whom) in [("team", "ann"), ("select on t", "team")].repeat(5) {
        root.batch_execute(&format!("revoke {what} from {whom}")).await.unwrap();
        assert_eq!(ann.execute(&select, &[]).await.map_err(code), Err("42501".into()));
        root.batch_execute(&format!("grant {what} to {whom}")).await.unwrap();
        ann.execute(&select, &[]).await.unwrap();
    }
}

#[tokio::test]
async fn dropping_the_schema_of_an_extension_leaves_the_columns_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let root = server.connect().await;
    for sql in [
        "create table people (name citext); insert into people values ('Ann')",
        "create role guest; grant create on database isochrone to guest",
        "set role guest; create schema own; create extension citext schema own",
        "drop schema own cascade; reset role",
    ] {
        root.batch_execute(sql).await.unwrap();
    }
    let row = root.query_one("select count(*) from people where name = 'ann'", &[]).await.unwrap();
    assert_eq!(row.get::<_, i64>(0), 1);
}

#[tokio::test]
async fn a_monitor_is_told_which_system_tables_it_can_read() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    client.batch_execute("create role monitor in role pg_monitor; create role other").await.unwrap();
    for (role, table, reads) in
        [("monitor", "nodes", true), ("monitor", "shards", false), ("other", "nodes", false)]
    {
        let read = ask(&client, &format!("set local role {role}; table isochrone.{table}")).await;
        assert_eq!(read != "42501", reads, "{role}, {table}");
        for (privileges, expected) in [("select", reads), ("update, select with grant option", false)] {
            let sql = format!("select has_table_privilege('{role}', 'isochrone.{table}', '{privileges}')");
            assert_eq!(client.query_one(&sql, &[]).await.unwrap().get::<_, bool>(0), expected, "{sql}");
        }
    }
}

#[tokio::test]
async fn a_built_in_type_exists_but_takes_no_grants() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    for (name, code) in [("text", "0A000"), ("pg_catalog.int4", "0A000"), ("public.text", "42704")] {
        assert_eq!(ask(&client, &format!("grant usage on type {name} to public")).await, code, "{name}");
    }
}
