//! DDL on partitioned tables and with INHERITS, also beside transactions at other gateways.

use isochrone_catalog::hierarchy::DEPTH_MAX;

use super::definitions::replay;
use super::table_locks::{Waiting, cluster};
use super::*;

const SETUP: &str = "create table t (k int primary key, v int) partition by list (k);
    create table one partition of t for values in (1); create table rest partition of t default;
    create table spare (k int not null, v int); insert into t values (1, 1); create table r (k int)";
const ATTACH: &str = "alter table t attach partition spare for values in (2)";

#[tokio::test(start_paused = true)]
async fn partitioned_tables() {
    for level in ["serializable", "read committed"] {
        replay("definitions/partitioned_tables", level).await;
    }
}

#[tokio::test(start_paused = true)]
async fn inheritance() {
    replay("definitions/inheritance", "read committed").await;
}

/// HI2 to HI4.
#[tokio::test(start_paused = true)]
async fn whoever_comes_second_waits_and_sees_the_first() {
    for (first, second, answer) in [
        ("insert into t values (2, 0)", ATTACH, "23514"),
        ("insert into rest values (2, 0)", ATTACH, "23514"),
        ("insert into spare values (3, 0)", ATTACH, "23514"),
        (ATTACH, "insert into rest values (2, 0)", "23514"),
        (ATTACH, "insert into spare values (3, 0)", "23514"),
        (ATTACH, "insert into t values (2, 0); table spare", "SELECT 1"),
        (ATTACH, "create table two partition of t for values in (2)", "42P17"),
        (ATTACH, "alter table t add w int; select w from spare", "SELECT 0"),
        (ATTACH, "create index on t (v); drop index spare_v_idx", "2BP01"),
        (ATTACH, "drop table t; table spare", "42P01"),
        ("alter table t add w int", ATTACH, "42804"),
        ("alter table t detach partition one", "insert into t values (1, 0); table rest", "SELECT 1"),
        ("drop table one", "insert into rest values (1, 0)", "INSERT 0 1"),
        ("alter table r add foreign key (k) references t", "truncate one", "0A000"),
        ("alter table r add foreign key (k) references t", "drop table one", "2BP01"),
        ("create table kid () inherits (r)", "alter table r add w int; select w from kid", "SELECT 0"),
    ] {
        let (_nodes, [mut a, b, _]) = cluster(SETUP).await;
        a.ok(&format!("begin; {first}")).await;
        let waiter = Waiting::on(b, second).await;
        a.ok("commit").await;
        let (_, out) = waiter.end().await;
        assert!(out.contains(answer), "{first} | {second}\n{out}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_detach_lets_others_pass_while_it_waits() {
    let (_nodes, [mut a, b, mut c]) = cluster(&format!("{SETUP}; drop table rest")).await;
    a.ok("begin; table t").await;
    let detach = Waiting::on(b, "alter table t detach partition one concurrently").await;
    c.ok("set lock_timeout = '1s'; update t set v = 2").await;
    a.ok("commit").await;
    assert_eq!(detach.end().await.1.trim(), "ALTER TABLE");
    assert_eq!(c.rows("select v, (select count(*) from t) from one").await, ["2|0"]);
}

#[tokio::test]
async fn a_hierarchy_has_a_bounded_depth() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t0 (); create table t1 ()").await;
    for level in 1..DEPTH_MAX {
        c.ok(&format!("create table t{} () inherits (t{level})", level + 1)).await;
    }
    for deeper in ["alter table t1 inherit t0".to_owned(), format!("alter table t0 inherit t{DEPTH_MAX}")] {
        assert!(c.run(&deeper).await.contains("54000"), "{deeper}");
    }
}

/// HI2: the statement would go on with the bounds that it was planned with.
#[tokio::test]
async fn a_running_statement_cannot_narrow_its_own_partition() {
    let mut c = Client::new(&database()).await;
    c.ok(SETUP).await;
    c.ok(&format!("create function f() returns int language plpgsql as 'begin {ATTACH}; return 2; end'"))
        .await;
    for table in ["t", "rest"] {
        assert!(c.run(&format!("insert into {table} values (f(), 0)")).await.contains("55006"), "{table}");
    }
}
