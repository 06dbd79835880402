//! Expressions that tables store: what DDL refuses, so that no INSERT has to.

use super::*;

#[tokio::test]
async fn wrong_defaults_and_checks_are_refused_when_they_are_made() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create table t (a int, b int)").await;
    for (expression, default, check) in [
        (
            "(select 1)",
            "0A000 cannot use subquery in DEFAULT expression",
            "0A000 cannot use subquery in check constraint",
        ),
        ("1 + (select 2)", "0A000 ", "0A000 "),
        ("(exists (select 1))::int", "0A000 ", "0A000 "),
        ("sum(1)", "42803 aggregate functions are not allowed in DEFAULT expressions", "42803 "),
        ("row_number() over ()", "42P20 ", "42P20 window functions are not allowed in check constraints"),
        ("generate_series(1, 2)", "0A000 ", "0A000 "),
        ("nosuch()", "42883 ", "42883 "),
        ("$1", "42P02 ", "42P02 "),
        ("u.b", "0A000 cannot use column reference in DEFAULT expression", "42P01 "),
        ("nosuch", "0A000 ", "42703 "),
    ] {
        for (statement, want) in [
            (format!("create table u1 (a int default {expression})"), default),
            (format!("alter table t alter a set default {expression}"), default),
            (format!("alter table t add c int default {expression}"), default),
            (format!("create table u2 (a int check (({expression}) > 0))"), check),
            (format!("alter table t add check (({expression}) > 0)"), check),
        ] {
            let out = c.run(&statement).await;
            assert!(out.starts_with(&format!("ERROR {want}")), "{statement}\n{out}");
        }
    }
    for (statement, code) in [
        ("create table u (a int check (a))", "42804"),
        ("create table u (a int default 'x'::text)", "42804"),
        ("create table u (a int default 'x')", "22P02"),
        ("create table u (a int default current_date)", "42804"),
        ("create table u (a int, b int default a)", "0A000"),
    ] {
        let out = c.run(statement).await;
        assert!(out.starts_with(&format!("ERROR {code} ")), "{statement}\n{out}");
    }
    // Nothing of it stayed, and what PostgreSQL takes is taken.
    c.ok("insert into t values (1, 2); create table u (a int check (u.a > 0), b varchar(2) default 'long')")
        .await;
    assert!(c.run("insert into u (a) values (1)").await.starts_with("ERROR 22001"));
    assert_eq!(c.rows("select * from t").await, ["1|2"]);
}

#[tokio::test(start_paused = true)]
async fn definitions_keep_their_meaning() {
    definitions::replay("definitions/meaning", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn later_overloads_change_no_stored_expression() {
    definitions::replay("definitions/overloads", "serializable").await;
}

#[tokio::test]
async fn a_unique_violation_shows_its_expression_without_the_stored_oids() {
    let mut c = Client::new(&database()).await;
    c.ok("create schema s; create function s.f(int) returns int immutable language sql as 'select $1'").await;
    c.ok("create table t (a int); create unique index on t (s.f(a))").await;
    c.ok("insert into t values (1)").await;
    let out = c.run("insert into t values (1)").await;
    assert!(out.contains("DETAIL Key (s.f(a))=(1) already exists."), "{out}");
}
