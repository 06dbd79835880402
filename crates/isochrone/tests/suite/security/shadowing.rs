//! A stored definition never uses an object that its caller created later. PostgreSQL 15 gives the right answers.
//!
//! `shadowing/format_2.tar.xz` is a data directory that commit 7fec35a wrote. It is never regenerated.

use tokio_postgres::Client;

use super::privileges::ask;
use crate::common::postgres::Postgres;
use crate::common::skip::{lacks, skip};
use crate::common::{self, Server};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/security/shadowing");

fn lines(name: &str) -> Vec<String> {
    let text = std::fs::read_to_string(format!("{FILES}/{name}.sql")).unwrap();
    text.lines().filter(|line| !line.starts_with("--")).map(String::from).collect()
}

async fn define(client: &Client) {
    for sql in lines("definitions") {
        client.batch_execute(&sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
}

/// The answer to statements whose work is rolled back.
async fn trial(client: &Client, sql: &str) -> String {
    ask(client, "begin").await;
    let answer = ask(client, sql).await;
    ask(client, "rollback").await;
    answer
}

async fn trials(client: &Client, file: &str, label: &str) -> Vec<String> {
    let mut cells = Vec::new();
    for sql in lines(file) {
        cells.push(format!("{label}: {sql} => {}", trial(client, &sql).await));
    }
    cells
}

/// Every use of a definition under every search path, while the caller fills one schema after the other.
async fn matrix(client: &Client) -> Vec<String> {
    client.batch_execute("set session authorization caller; create schema caller").await.unwrap();
    let mut cells = trials(client, "uses", "before").await;
    for schema in ["pg_temp", "caller", "early", "later", "public"] {
        for sql in lines("shadows") {
            let answer = ask(client, &sql.replace('@', schema)).await;
            assert!(answer == "(0)" || schema == "public", "{sql} in {schema}: {answer}");
        }
        for path in ["''", &format!("{schema}, pg_catalog, public"), "default"] {
            client.batch_execute(&format!("set search_path = {path}")).await.unwrap();
            cells.extend(trials(client, "uses", &format!("shadows in {schema}, path {path}")).await);
        }
    }
    cells
}

#[track_caller]
fn assert_alike(ours: &[String], theirs: &[String]) {
    let differing = ours.iter().zip(theirs).filter(|(a, b)| a != b);
    let differing = Vec::from_iter(differing.map(|(a, b)| format!("here  {a}\nthere {b}")));
    assert!(differing.is_empty(), "{}", differing.join("\n"));
}

fn open_format_2() -> (Server, tempfile::TempDir) {
    let (dir, archive) = (tempfile::tempdir().unwrap(), format!("{FILES}/format_2.tar.xz"));
    let mut tar = std::process::Command::new("tar");
    assert!(tar.args(["-xf", &archive, "-C"]).arg(dir.path()).status().unwrap().success());
    (Server::start(&dir.path().join("data")), dir)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn definitions_keep_their_objects_as_in_postgresql() {
    if lacks(&["tar", "xz"]) {
        return;
    }
    let Some(postgres) = Postgres::start() else { return skip("PostgreSQL 15 is not installed") };
    let oracle = common::connect(&postgres.config).await.unwrap();
    let cluster = common::cluster::Cluster::start(&[]).await;
    let (owner, caller) = (cluster.connect(1).await, cluster.connect(2).await);
    tokio::join!(define(&oracle), define(&owner));
    let mut ours = trials(&owner, "changes", "owner").await;
    let mut theirs = trials(&oracle, "changes", "owner").await;

    let expected = matrix(&oracle).await;
    assert!(expected.iter().all(|cell| cell.ends_with(')') || cell.ends_with("=> 1")), "{expected:#?}");
    let (upgraded, _dir) = open_format_2();
    for (name, client) in [("new", caller), ("format 2", upgraded.connect().await)] {
        ours.extend(matrix(&client).await.iter().map(|cell| format!("{name}, {cell}")));
        theirs.extend(expected.iter().map(|cell| format!("{name}, {cell}")));
    }
    assert_alike(&ours, &theirs);
}

#[tokio::test]
async fn a_definition_of_format_2_cannot_be_taken_over() {
    if lacks(&["tar", "xz"]) {
        return;
    }
    let (server, _dir) = open_format_2();
    let client = server.connect().await;
    for (sql, answer) in [
        ("set role caller; alter function early.old rename to label", "42501"),
        ("set role caller; alter function early.old rename to unused", "(0) (0)"),
        // A view has the name in a literal of type regclass[].
        ("alter table config rename to was; select pg_get_viewdef('shown') ~ '[{]was[}]'", "(0) t (1)"),
        ("drop table journal; set role caller; create table journal (v text)", "42501"),
        ("set role caller; create table early.journal (v text); reset role; drop table journal", "2BP01"),
        ("drop table guarded; alter type mood rename value 'hidden' to 'shut'", "0A000"),
        (
            "create function early.old(int8, int8) returns text return 'stored';
            set role caller; create function early.old(a int, b int, c int) returns text return 'caller';
            reset role; create table t (v text default early.old(1, 2)); set role caller;
            create or replace function early.old(a int, b int, c int = 0) returns text return 'caller';
            reset role; insert into t default values returning v",
            "(0) (0) (0) (0) (0) (0) (0) (0) stored (1)",
        ),
        // As after the restore of a dump, the table is younger than the routine and has another owner.
        (
            "drop table journal; create table journal (v text); alter table journal owner to caller;
            select writes('x')",
            "(0) (0) (0) stored,x! (1)",
        ),
        (
            "do $$ begin execute pg_get_functiondef('with_path'::regproc); end $$;
            create temp table config (v text); select with_path()",
            "(0) (0) stored (1)",
        ),
        ("drop table journal; create table journal (v text); select writes('x')", "(0) (0) stored,x! (1)"),
        (
            "alter function altered reset all; create temp table config (v text); select altered()",
            "(0) (0) stored (1)",
        ),
    ] {
        assert_eq!(trial(&client, sql).await, answer, "{sql}");
    }
    // The table was moved away from the type that its check names. That is ambiguous until it is migrated.
    let answer =
        trial(&client, "create domain early.near as int check (false); insert into later.moved values (1)")
            .await;
    assert!(["42P17", "(0) (1)"].contains(&&*answer), "{answer}");
}

#[tokio::test]
async fn a_definition_follows_the_label_that_it_names() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    const PRINTED: &str = "select concat(qual, with_check) from pg_policies
        union all select pg_get_viewdef(oid) from pg_class where relname = 'v'
        union all select pg_get_functiondef(oid) from pg_proc where proname = 'g'
        union all select pg_get_triggerdef(oid) from pg_trigger
        union all select pg_get_indexdef(indexrelid) from pg_index
        union all select typdefault from pg_type
        union all select pg_get_expr(adbin, adrelid) from pg_attrdef
        union all select pg_get_constraintdef(oid) from pg_constraint";
    let setup = "create type e as enum ('open', 'other'); create table t (e e); create table u (k int);
        create function f() returns e language sql as 'select null::e';
        create function fired() returns trigger language plpgsql as 'begin return new; end'";
    client.batch_execute(setup).await.unwrap();
    for definition in [
        "create policy p on t using (e = 'open')",
        "create policy p on t with check (e = any ('{open}'))",
        r"create policy p on t using (e = E'\x6fpen')",
        "create policy p on u using (f() = 'open')",
        "create view v as select f() = 'open'",
        "create materialized view v as select e = 'open' from t with no data",
        "create function g(x e) returns bool return x = 'open'",
        "create function g(x e default 'open') returns int language sql as 'select 1'",
        "create trigger g before insert on t for each row when (new.e = 'open') execute function fired()",
        "create index on t (e) where e = 'open'",
        "create domain d as e default 'open'",
        "alter table t alter e set default 'open'",
        "alter table u add check (f() = 'open')",
    ] {
        let sql = format!(
            "{definition}; alter type e rename value 'open' to 'ajar'; alter type e add value 'open';
            select bool_or(d ~ 'ajar'), bool_or(d ~ 'open') from ({PRINTED}) printed (d)"
        );
        assert_eq!(trial(&client, &sql).await, "(0) (0) (0) t|f (1)", "{definition}");
    }
}

#[tokio::test]
async fn a_restored_definition_keeps_its_objects() {
    let dir = tempfile::tempdir().unwrap();
    let (server, backup) = (Server::start(&dir.path().join("data")), dir.path().join("backup"));
    let client = server.connect().await;
    for sql in [
        "create function g(int8) returns text return 'stored'",
        "create table t (k int, v text default g(1)); insert into t (k) values (1)",
        "create function p(anyelement) returns text security definer set search_path = public
            return (select v from t)",
        &format!("backup into '{}'", backup.display()),
        "create function g(int) returns text return 'later'",
        &format!("restore table t as u from '{}'", backup.display()),
        "do $$ begin execute pg_get_functiondef('p'::regproc); end $$",
        "create temp table t as select 'later' as v",
    ] {
        client.batch_execute(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
    assert_eq!(ask(&client, "insert into u (k) values (2) returning v, p(1)").await, "stored|stored (1)");
}
