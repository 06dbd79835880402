//! Users' aggregates, operators and casts, and large objects.

use super::queries::as_recorded;
use super::table_locks::{Waiting, cluster};
use super::{Client, database};

#[tokio::test(start_paused = true)]
async fn aggregates() {
    as_recorded("defined_aggregates").await;
}

#[tokio::test(start_paused = true)]
async fn operators_casts_and_statistics() {
    as_recorded("defined_operators").await;
}

#[tokio::test(start_paused = true)]
async fn implied_comparisons() {
    as_recorded("defined_equality").await;
}

#[tokio::test]
async fn an_operator_that_cannot_be_applied_is_refused_and_not_passed_over() {
    let mut c = Client::new(&database()).await;
    c.ok("create domain d as text; create table t (a d); create function f(d, d) returns bool return true")
        .await;
    c.ok("create operator = (function = f, leftarg = d, rightarg = d)").await;
    for sql in [
        "create view v as select nullif(a, a) from t",
        "select random()::d in (a, a) from t",
        "create cast (varchar as ltree) with function text2ltree(text)",
    ] {
        assert!(c.run(sql).await.contains("ERROR 0A000"), "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_objects() {
    as_recorded("large_objects").await;
}

#[tokio::test(start_paused = true)]
async fn a_function_is_not_dropped_under_a_new_object() {
    for object in [
        "aggregate a (int) (sfunc = f, stype = int)",
        "operator ## (function = f, leftarg = int, rightarg = int)",
    ] {
        let (_nodes, [mut a, b, _]) = cluster("create function f(int, int) returns int return 1").await;
        a.ok(&format!("begin; create {object}")).await;
        let dropping = Waiting::on(b, "drop function f").await;
        a.ok("commit").await;
        assert!(dropping.end().await.1.contains("ERROR 2BP01"), "{object}");
    }
}

#[tokio::test(start_paused = true)]
async fn writers_of_a_large_object_take_turns_and_a_reader_keeps_its_snapshot() {
    let (_nodes, [mut a, b, mut reader]) = cluster("select lo_from_bytea(1, 'old')").await;
    reader.ok("begin isolation level read committed; select lo_open(1, 262144)").await;
    a.ok("begin; select lo_put(1, 0, 'A')").await;
    let second = Waiting::on(b, "select lo_put(1, 2, 'B')").await;
    a.ok("commit").await;
    second.ok().await;
    let seen = reader.run("select encode(loread(0, 9), 'escape'), encode(lo_get(1), 'escape')").await;
    assert!(seen.contains("old|AlB"), "{seen}");
}
