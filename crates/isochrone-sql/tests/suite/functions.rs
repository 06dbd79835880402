//! Each function, operator and pseudo-type of PostgreSQL 18 works here, or is in `functions/missing.txt`.
//!
//! `functions/generate.sql` records PostgreSQL's list, with a statement that uses each item.

use std::collections::BTreeSet;

use super::queries::{as_recorded, wrong_answers};
use super::*;

/// The arguments are NULL, for which some functions raise an error of these classes when they run.
const REFUSALS_OF_NULL: [&str; 2] = ["ERROR 22", "ERROR 55"];

async fn client_of_18() -> Client {
    let db = database();
    Client::new(&db).await.ok("alter database isochrone set postgres_version = 18").await;
    Client::new(&db).await
}

#[tokio::test]
async fn what_is_missing_is_listed() {
    let mut c = client_of_18().await;
    c.ok("create type mood as enum ('calm'); create type pair as (a int, b int)").await;
    let (all, missing) = (read_script("functions/postgresql"), read_script("functions/missing"));
    let mut listed = BTreeSet::from_iter(missing.lines().filter(|l| !l.is_empty() && !l.starts_with('#')));
    let mut changes = Vec::new();
    assert!(all.lines().count() > 3000);
    for line in all.lines() {
        let (item, statement) = line.split_once('\t').expect("an item and a statement");
        let out = c.run(statement).await;
        let error = out.lines().find(|line| line.starts_with("ERROR "));
        match error.filter(|error| !REFUSALS_OF_NULL.iter().any(|class| error.starts_with(class))) {
            None => {}
            Some(error) if !error.starts_with("ERROR 0A000") => {
                changes.push(format!("neither works nor answers 0A000: {item}: {error}"));
            }
            Some(_) if listed.remove(item) => {}
            Some(_) => changes.push(format!("add: {item}")),
        }
    }
    changes.extend(listed.iter().map(|item| format!("remove: {item}")));
    assert!(changes.is_empty(), "functions/missing.txt is out of date:\n{}", changes.join("\n"));
}

#[tokio::test]
async fn a_missing_overload_is_named_and_a_mistake_stays_one() {
    let mut c = Client::new(&database()).await;
    c.ok("create type pair as (a int, b int)").await;
    for (sql, error) in [
        ("select pg_read_file('a', true)", "0A000 function pg_read_file"),
        ("select null::pair *< null::pair", "0A000 operator "),
        ("select pg_read_file(1)", "42883"),
        ("select lower(1)", "42883"),
        ("select max('{}'::json)", "42883"),
        ("select 1 *< 1", "42883"),
    ] {
        let out = c.run(sql).await;
        assert!(out.contains(&format!("ERROR {error}")), "{sql}: {out}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_relation_has_its_row_type() {
    as_recorded("row_types").await;
}

#[tokio::test(start_paused = true)]
async fn geometry_and_the_functions_that_tools_call() {
    as_recorded("later_functions").await;
}

#[tokio::test(start_paused = true)]
async fn only_postgresql_18_shows_its_functions() {
    assert_eq!(wrong_answers(&mut client_of_18().await, Layout::Plain, "functions_of_18").await, "");
    let shown = "select count(*), to_regproc('uuidv4') from pg_proc where proname = 'uuidv4'";
    assert_eq!(Client::new(&database()).await.rows(shown).await, ["0|∅"]);
}

#[tokio::test]
async fn definitions_use_new_operators_only_after_the_upgrade() {
    let store = TestStore::upgrading(1).remove(0);
    store.raise_version(3);
    let mut c = Client::new(&database_on(store.clone())).await;
    c.ok("create table t (n text); create view earlier as select point(1, 1) <-> point(2, 2)").await;
    let values = [
        "point(1, 1) + point(2, 2)",
        "point_add(point(1, 1), point(2, 2))",
        "@@ b",
        "b = b",
        "b < any (array[b])",
        "b @> '0,0,1,1'",
        "b::circle",
        "b[0]",
        "area(b)",
        "n::bytea like 'a' escape 'b'::bytea",
        "textlen(n)",
        "oidvectortypes('23')",
        "count(*) over (order by n::timetz range '1 hour' preceding)",
    ];
    let query = |value| format!("select ({value})::text from t, box(point(0, 0), point(1, 1)) b");
    for value in values {
        c.ok(&query(value)).await;
        let out = c.run(&format!("create view v as {}", query(value))).await;
        assert!(out.contains("ERROR 55000"), "{value}: {out}");
    }
    store.finish_upgrade();
    for value in values {
        c.ok(&format!("create view v as {}; table v; drop view v", query(value))).await;
    }
}
