//! Tables that are made or changed after a transaction's snapshot.

use super::table_locks::cluster;

const SETUP: &str = "create table other (k int); create table t (k int primary key, v int);
    insert into t select g, g from generate_series(1, 300) g";

#[tokio::test(start_paused = true)]
async fn a_changed_table_has_the_rows_of_the_snapshot() {
    for level in ["repeatable read", "serializable", "serializable read only"] {
        for (change, query, rows) in [
            ("create table n as select 1 k", "table n", &[][..]),
            ("alter table t add w int default 7", "select v, w from t where k = 5", &["5|7"]),
            ("alter table t rename v to w", "select w from t where k = 5", &["5"]),
            ("create index on t (v)", "select k from t where v = 5", &["5"]),
            ("alter table t add unique (v)", "select k from t where v = 5", &["5"]),
            ("truncate t", "select count(*) from t", &["0"]),
            (
                "create index on t (v); truncate t; insert into t values (1, 1)",
                "select count(*) from t",
                &["0"],
            ),
            ("alter table t alter v type bigint", "select count(*) from t", &["0"]),
        ] {
            let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
            a.ok(&format!("begin isolation level {level}; table other")).await;
            b.ok("update t set v = -v where k = 5").await;
            b.ok(change).await;
            assert_eq!(a.rows(query).await, rows, "{level}: {change}");
            a.ok("commit").await;
        }
    }
}

/// OS1.
#[tokio::test(start_paused = true)]
async fn an_index_from_after_the_snapshot_is_written_but_not_read() {
    let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
    let find = "create function find(n int) returns int stable language plpgsql
        as 'begin return (select k from t where v = n); end'";
    a.ok(find).await;
    a.ok("begin isolation level repeatable read; table other").await;
    b.ok("create unique index on t (v)").await;
    assert_eq!(a.rows("select find(8)").await, ["8"]);
    a.ok("update t set v = 1000 where v = 7; insert into t values (2000, 2000)").await;
    assert!(a.run("savepoint s; insert into t values (2001, 9)").await.contains("23505"));
    a.ok("rollback to s; commit").await;
    assert!(a.run("explain select k from t where v = 7").await.contains("t_v_idx"));
    assert_eq!(a.rows("select k from t where v in (7, 1000, 2000) order by k").await, ["7", "2000"]);
}

/// OS2.
#[tokio::test(start_paused = true)]
async fn a_rewrite_that_postgresql_does_not_need_loses_no_rows() {
    for change in ["reindex table t", "alter table t drop constraint t_pkey"] {
        let (_nodes, [mut a, mut b, mut c]) = cluster(SETUP).await;
        a.ok("begin isolation level repeatable read; table other").await;
        b.ok(change).await;
        assert_eq!(a.rows("select count(*) from t").await, ["300"], "{change}");
        a.ok("commit").await;

        c.ok("begin isolation level repeatable read; table other").await;
        b.ok("reindex table t; insert into other values (1)").await;
        assert!(c.run("select count(*) from t").await.contains("40001"), "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn ddl_checks_the_newest_rows_and_leaves_the_snapshot_where_it_is() {
    for (change, answer) in [
        ("alter table t add w int default 7", "ALTER TABLE"),
        ("alter table t add check (v < 1000)", "23514"),
        ("alter table t alter v type bigint", "ALTER TABLE"),
        ("create table n (k int references t); insert into n values (5)", "INSERT 0 1"),
        ("alter table other add foreign key (k) references t", "ALTER TABLE"),
        ("create unique index on quiet (k); select k from quiet where k = 5", "SELECT 1"),
    ] {
        let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
        b.ok("create table quiet as table t").await;
        a.ok("begin isolation level repeatable read; table other; savepoint s").await;
        b.ok("insert into t values (1000, 1000); insert into other values (1000)").await;
        let out = a.run(change).await;
        assert!(out.contains(answer), "{change}\n{out}");
        a.ok(if out.contains("ERROR") { "rollback to s" } else { "release s" }).await;
        assert!(a.rows("table other").await.is_empty(), "{change}");
        a.ok("commit").await;
    }
}

/// OS2.
#[tokio::test(start_paused = true)]
async fn a_refreshed_view_is_not_empty() {
    let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
    b.ok("create materialized view m as table t").await;
    a.ok("begin isolation level repeatable read; table other").await;
    b.ok("refresh materialized view m").await;
    assert_eq!(a.rows("select count(*) from m").await, ["300"]);
}

/// OS3.
#[tokio::test(start_paused = true)]
async fn a_parent_sees_the_children_of_a_foreign_key_from_after_the_snapshot() {
    for change in [
        "create table n (k int references t); insert into n values (5)",
        "create index on kid (k)",
        "truncate kid; insert into kid values (5)",
    ] {
        let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
        b.ok("create table kid (k int references t)").await;
        if change.contains("index") {
            b.ok("insert into kid values (5)").await;
        }
        a.ok("begin isolation level serializable; table other").await;
        b.ok(change).await;
        assert!(a.run("delete from t where k = 5").await.contains("23503"), "{change}");
    }
}
