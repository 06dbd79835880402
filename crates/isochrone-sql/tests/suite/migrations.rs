//! DDL and DML in one transaction, deferrable keys, LIKE, and what has to wait for the end of an upgrade.

use super::definitions::replay;
use super::*;

const LEVELS: [&str; 3] = ["serializable", "repeatable read", "read committed"];

#[tokio::test(start_paused = true)]
async fn as_in_postgresql() {
    replay("definitions/deferrable", LEVELS[2]).await;
    replay("definitions/tables", LEVELS[0]).await;
}

#[tokio::test]
async fn a_transaction_uses_what_it_has_loaded_and_rewritten() {
    let data: String = (0..5_100).map(|n| format!("{n}\t{n}\n")).collect();
    for (level, first) in LEVELS.into_iter().zip(["select * from t", "", ""]) {
        let mut c = Client::new(&database()).await;
        c.ok(&format!("begin isolation level {level}; create table t (k int primary key, v int); {first}"))
            .await;
        assert_eq!(c.copy("copy t from stdin", data.as_bytes(), 9_999).await, "COPY 5100");
        c.ok("delete from t where k < 50; alter table t alter v type int8; alter table t add unique (v); insert into t values (0, 60) on conflict (v) do nothing").await;
        assert_eq!(c.rows("select count(*) from t where v < 100").await, ["50"]);
        c.ok("create table u (like t); savepoint s").await;
        assert_eq!(c.copy("copy u from stdin", data.as_bytes(), 9_999).await, "COPY 5100");
        c.ok("rollback to s; commit").await;
        assert_eq!(c.rows("select count(*) from u").await, ["0"], "{level}");
    }
}

#[tokio::test]
async fn ddl_of_others_since_the_snapshot_is_no_conflict() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table t (k int); commit; begin; insert into t values (1)").await;
    b.ok("create table u (k int); insert into t values (2)").await;
    a.ok("create index on t (k)").await;
    assert_eq!(a.rows("select k from t where k > 0").await, ["1", "2"]);
    a.ok("commit").await;
}

#[tokio::test]
async fn one_of_two_gets_a_deferrable_key() {
    for level in LEVELS {
        let db = database();
        let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
        a.ok("create table t (k int primary key initially deferred)").await;
        let insert = format!("begin isolation level {level}; insert into t values (1)");
        a.ok(&insert).await;
        tokio::join!(biased; b.ok(&insert), a.ok("commit"));
        assert!(b.run("commit").await.contains("ERROR 23505"), "{level}");
        assert!(a.copy("copy t from stdin", b"2\n2\n", 9).await.contains("23505"));
    }
}

#[tokio::test]
async fn new_forms_wait_for_the_end_of_an_upgrade() {
    let store = TestStore::upgrading(1).remove(0);
    let mut c = Client::new(&database_on(store.clone())).await;
    c.ok("create table t (k serial primary key, a int[], u int unique); alter table t owner to root; alter sequence t_k_seq restart 5; create table l (like t including all)").await;
    let forms = [
        "create schema s",
        "create database d",
        "create extension citext",
        "create type e as enum ('a')",
        "create sequence c cycle",
        "create view v as select 1",
        "comment on table t is 'c'",
        "alter table t add j jsonb",
        "alter table t add p timestamp(3)",
        "alter table t add foreign key (u) references t",
        "alter table t add unique (k, u) deferrable",
        "create index on t (u) where k > 0",
        "create index on t using gin (a)",
        "create temp table m (k int)",
        "create role r",
        "grant select on t to public",
        "alter role root set lock_timeout = 1",
    ];
    for sql in forms {
        let out = c.run(sql).await;
        assert!(out.contains("ERROR") && out.contains("upgrade"), "{sql}\n{out}");
    }
    store.finish_upgrade();
    for sql in forms {
        c.ok(sql).await;
    }
}
