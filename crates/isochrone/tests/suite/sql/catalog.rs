//! The catalog, psql's descriptions and dumps, against a live PostgreSQL 15 with the same schema.
//! The tests skip where none is installed.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use tokio_postgres::config::Host;
use tokio_postgres::{Client, Column, Config, SimpleQueryMessage};

use crate::common::postgres::Postgres;
use crate::common::skip::skip;
use crate::common::{Server, connect};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/catalog");
type Lines = BTreeSet<String>;

fn file(name: &str) -> String {
    std::fs::read_to_string(format!("{FILES}/{name}")).unwrap()
}

/// Runs one of PostgreSQL's programs on a database, and gives what it prints.
fn tool(database: &Config, program: &str, args: &[&str]) -> String {
    let mut command = Command::new(program);
    match &database.get_hosts()[0] {
        Host::Tcp(host) => command.env("PGHOST", host),
        Host::Unix(path) => command.env("PGHOST", path),
    };
    command.env("PGPORT", database.get_ports().first().unwrap_or(&5432).to_string());
    command.args(["-U", "root", "-d", database.get_dbname().unwrap()]);
    let output = command.args(args).current_dir(FILES).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && !errors.contains("ERROR"),
        "{program} {args:?} at {:?}: {errors}",
        database.get_hosts()
    );
    String::from_utf8(output.stdout).unwrap()
}

fn psql(database: &Config, path: &str) -> String {
    tool(database, "psql", &["-XqA", "-f", path])
}

struct Servers {
    postgres: Postgres,
    isochrone: Server,
    dir: tempfile::TempDir,
}

impl Servers {
    fn start() -> Option<Servers> {
        let Some(postgres) = Postgres::start() else {
            skip("PostgreSQL 15 is not installed");
            return None;
        };
        let dir = tempfile::tempdir().unwrap();
        Some(Servers { postgres, isochrone: Server::start(&dir.path().join("data")), dir })
    }

    /// A new database at PostgreSQL, and one here.
    fn databases(&self, name: &str) -> [Config; 2] {
        [self.postgres.config.clone(), self.isochrone.config()].map(|mut config| {
            tool(
                &config,
                "psql",
                &[
                    "-X",
                    "-c",
                    &format!("DROP DATABASE IF EXISTS {name}"),
                    "-c",
                    &format!("CREATE DATABASE {name}"),
                ],
            );
            config.user("root").dbname(name);
            config
        })
    }
}

fn assert_same(expected: &Lines, got: &Lines) {
    let side = |line| if got.contains(line) { '+' } else { '-' };
    let wrong: Vec<_> =
        expected.symmetric_difference(got).map(|line| format!("{} {line}", side(line))).collect();
    assert!(!expected.is_empty() && wrong.is_empty(), "- expected, + got\n{}", wrong.join("\n"));
}

/// Each line with the last heading before it. Lines that repeat are marked.
fn lines(text: &str, heading: &str) -> Lines {
    let (mut under, mut all) = ("", Lines::new());
    for line in text.lines().filter(|line| !line.contains("restrict ") && !line.starts_with("-- Dumped")) {
        under = if line.starts_with(heading) { line } else { under };
        let mut line = format!("{under}: {line}");
        while !all.insert(line.clone()) {
            line.push('\'');
        }
    }
    all
}

async fn rows(client: &Client, sql: &str) -> Vec<Vec<String>> {
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|n| row.get(n).unwrap_or("NULL").to_owned()).collect())
        }
        _ => None,
    };
    client
        .simple_query(sql)
        .await
        .unwrap_or_else(|e| panic!("{sql}: {e:?}"))
        .into_iter()
        .filter_map(row)
        .collect()
}

/// The rows that the schema adds to these relations, with names in place of oids.
async fn added_rows(database: &Config, queries: &[(String, String)]) -> Lines {
    let client = connect(database).await.unwrap();
    let read = async || {
        let mut all = Lines::new();
        for (name, sql) in queries {
            all.extend(rows(&client, sql).await.iter().map(|row| format!("{name} {}", row.join("|"))));
        }
        all
    };
    client.batch_execute("CREATE EXTENSION citext").await.unwrap();
    let before = read().await;
    psql(database, "schema.sql");
    let names: BTreeMap<_, _> =
        rows(&client, &file("names.sql")).await.into_iter().map(|r| (r[0].clone(), r[1].clone())).collect();
    let named = |line: &String| -> String {
        let words = line.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        words
            .map(|word| str::from_utf8(word).unwrap())
            .map(|word| names.get(word).map_or(word, String::as_str))
            .collect()
    };
    // PostgreSQL's own means for long values and foreign keys.
    read()
        .await
        .difference(&before)
        .map(named)
        .filter(|line| !line.contains("pg_toast") && !line.contains("RI_Constraint"))
        .collect()
}

/// An expression for the part of a column that does not depend on PostgreSQL's internals.
fn comparable(column: &Column) -> String {
    match (column.name(), column.type_().name()) {
        (name, "pg_node_tree") => format!("\"{name}\" IS NULL"),
        // PostgreSQL 15.20 keeps an internal version number among the options of every column.
        ("attoptions", _) => {
            "(SELECT array_agg(o) FROM unnest(attoptions) o WHERE o !~ '^pg_attver=')".to_owned()
        }
        (name, _) => format!("\"{name}\""),
    }
}

#[tokio::test]
async fn every_column_of_every_system_relation() {
    let Some(servers) = Servers::start() else { return };
    let [there, here] = servers.databases("columns");
    let (theirs, ours) = (connect(&there).await.unwrap(), connect(&here).await.unwrap());
    let known = file("known.txt");
    let is_known = |name: &str| {
        let mut words = known.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
        words.any(|word| word.strip_suffix('*').map_or(word == name, |prefix| name.starts_with(prefix)))
    };
    let (mut queries, mut shapes) = (Vec::new(), [Lines::new(), Lines::new()]);
    for row in rows(
        &theirs,
        "SELECT oid::regclass, relname FROM pg_class WHERE relkind IN ('r', 'v') AND relname !~ '^_'",
    )
    .await
    {
        let (name, all) = (&row[1], format!("SELECT * FROM {}", row[0]));
        if !is_known(&format!("!{name}")) {
            rows(&ours, &all).await;
        }
        let statements = [theirs.prepare(&all).await.unwrap(), ours.prepare(&all).await.unwrap()];
        let columns = statements[0].columns();
        for (shape, statement) in shapes.iter_mut().zip(&statements) {
            shape.extend(statement.columns().iter().enumerate().map(|(n, c)| {
                let ty = if is_known(&format!("::{}", columns[n].type_())) { "" } else { c.type_().name() };
                format!("{name} {n} {} {ty}", c.name())
            }));
        }
        let compared = columns.iter().filter(|c| !is_known(&format!("{name}.{}", c.name())));
        let list: Vec<_> = compared.map(comparable).collect();
        let condition =
            known.lines().find_map(|line| line.strip_prefix(&format!("{name}: "))).unwrap_or("true");
        if !list.is_empty() {
            queries.push((
                name.clone(),
                format!("SELECT {} FROM {} WHERE {condition}", list.join(", "), row[0]),
            ));
        }
    }
    shapes[0].extend(added_rows(&there, &queries).await);
    shapes[1].extend(added_rows(&here, &queries).await);
    assert_same(&shapes[0], &shapes[1]);
}

#[test]
fn psql_and_other_tools_see_the_same() {
    let Some(servers) = Servers::start() else { return };
    let [there, here] = servers.databases("tools").map(|database| {
        psql(&database, "schema.sql");
        lines(&psql(&database, "tools.sql"), "\\")
    });
    assert_same(&there, &here);
}

#[test]
fn dumped_definitions_keep_the_meaning_of_extensions() {
    let Some(servers) = Servers::start() else { return };
    let path = servers.dir.path().join("dump");
    let path = path.to_str().unwrap();
    let answers = |database: &Config| tool(database, "psql", &["-XAx", "-c", "TABLE answers"]);
    let originals = servers.databases("original");
    for original in &originals {
        psql(original, "extensions.sql");
        tool(original, "pg_dump", &["-f", path]);
        for copy in servers.databases("copied") {
            psql(&copy, path);
            assert_eq!(answers(&copy), answers(&originals[0]));
        }
    }
}

#[test]
fn a_dump_keeps_the_comparisons_of_citext_that_name_no_operator() {
    let Some(servers) = Servers::start() else { return };
    let path = servers.dir.path().join("dump");
    let path = path.to_str().unwrap();
    let answers = |database: &Config| tool(database, "psql", &["-XAx", "-c", "TABLE answers"]);
    let [reference, original] = servers.databases("original");
    psql(&reference, "citext.sql");
    psql(&original, "citext.sql");
    tool(&original, "pg_dump", &["-f", path]);
    for copy in servers.databases("copied") {
        psql(&copy, path);
        assert_eq!(answers(&copy), answers(&reference));
    }
}

#[test]
fn a_dump_loads_into_postgresql_and_back() {
    let Some(servers) = Servers::start() else { return };
    let path = servers.dir.path().join("dump");
    let path = path.to_str().unwrap();
    let dumped = |database: &Config| lines(&tool(database, "pg_dump", &[]), "-- ");
    let [reference, first] = servers.databases("first");
    psql(&reference, "schema.sql");
    psql(&first, "schema.sql");
    tool(&first, "vacuumdb", &["--analyze"]);

    let [there, back] = servers.databases("second");
    tool(&first, "pg_dump", &["-f", path]);
    psql(&there, path);
    // PostgreSQL itself words some expressions anew when it reads its dump.
    let [reloaded, own] = servers.databases("third");
    psql(&own, path);
    tool(&reference, "pg_dump", &["-f", path]);
    psql(&reloaded, path);
    assert_same(&dumped(&reloaded), &dumped(&there));

    let [last, _] = servers.databases("fourth");
    for (from, to) in [(&there, &back), (&back, &own), (&own, &last)] {
        tool(from, "pg_dump", &["--format=custom", "-f", path]);
        tool(to, "pg_restore", &["--clean", "--if-exists", path]);
    }
    assert_same(&dumped(&reloaded), &dumped(&last));
}
