//! The predicates of `isochrone.key_ranges`. `harness/compat/reports` checks its nodes in a real cluster.

use super::ctid_ranges::{number, read_in_vain};
use super::*;

async fn predicates(c: &mut Client, parts: usize) -> Vec<String> {
    c.rows(&format!("select predicate from isochrone.key_ranges('t', {parts})")).await
}

/// The rows of `t` that meet each predicate. Each row must meet one, and none may be read in vain.
async fn sizes(c: &mut Client, predicates: &[String]) -> Vec<i64> {
    let met = Vec::from_iter(predicates.iter().map(|p| format!("({p})::int"))).join(" + ");
    assert_eq!(
        number(c, &format!("select count(*) from t where {met} is distinct from 1")).await,
        0,
        "{met}"
    );
    let mut sizes = Vec::new();
    for predicate in predicates {
        assert_eq!(read_in_vain(c, &format!("select * from t where {predicate}")).await, 0, "{predicate}");
        sizes.push(number(c, &format!("select count(*) from t where {predicate}")).await);
    }
    sizes
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_key_is_divided_evenly() {
    let hashed =
        "partition by hash (k); create table t0 partition of t for values with (modulus 2, remainder 0);
        create table t1 partition of t for values with (modulus 2, remainder 1)";
    for (columns, rest, values) in [
        ("k int8 primary key", "", "(i - 100)::int8 * i * i"),
        ("k int", "", "null::int + i"),
        ("k int primary key", hashed, "i"),
        ("k int", hashed, "i"),
        ("k uuid primary key", "", "md5(i::text)::uuid"),
        ("\"Odd key\" text primary key", "", "E'it''s \\\\' || i"),
        ("k text collate \"sv-x-icu\" primary key", "", "substr('aBcZ\u{e4}\u{d6}', i % 6 + 1, 1) || i"),
        ("k char(9) primary key", "", "i"),
        ("k numeric(9, 2) primary key", "", "(i - 100) / 7.0"),
        ("k float8 primary key", "", "(i - 100) / 7.0"),
        ("k float4 primary key", "", "(i - 100) / 7.0"),
        ("k bytea primary key", "", "int4send(i)"),
        ("k timestamptz primary key", "", "timestamptz '2026-01-02' + i * interval '25 h 0.1 s'"),
        ("k interval primary key", "", "(i - 100) * interval '1 day -1 h'"),
        ("k inet primary key", "", "inet '10.0.0.0' + i"),
        ("k int[] primary key", "", "array[i % 3, i]"),
        ("k jsonb primary key", "", "jsonb_build_object('n', i)"),
        ("k pair primary key", "", "row(i % 3, i)::pair"),
        (
            "a mood, b bool, c int, primary key (a, b, c)",
            "",
            "(enum_range(null::mood))[i % 3 + 1], i > 70, i",
        ),
    ] {
        let mut c = Client::new(&database()).await;
        c.ok(&format!(
            "create type mood as enum ('sad', 'ok', 'glad'); create type pair as (a int, b int);
            create table t ({columns}) {rest}; insert into t select {values} from generate_series(1, 400) i;
            set datestyle = 'SQL, DMY'; set intervalstyle = sql_standard; set extra_float_digits = -9"
        ))
        .await;
        let predicates = predicates(&mut c, 4).await;
        c.ok("reset all; set timezone = 'Asia/Tokyo'").await;
        let sizes = sizes(&mut c, &predicates).await;
        assert!(
            sizes.len() == 4 && sizes.iter().all(|n| (90..=110).contains(n)),
            "{predicates:?}: {sizes:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_that_is_only_sampled_is_divided_about_evenly() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (k int8 primary key); insert into t select i * i from generate_series(1::int8, 80000) i")
        .await;
    let predicates = predicates(&mut c, 4).await;
    c.ok("insert into t values (-1), (1e18)").await;
    let sizes = sizes(&mut c, &predicates).await;
    assert!(sizes.len() == 4 && sizes.iter().all(|n| (14_000..26_000).contains(n)), "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_names_an_object_is_written_as_its_oid() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (k regclass primary key); insert into t values ('pg_type'), ('pg_class')").await;
    assert_eq!(predicates(&mut c, 2).await, ["k < '1259'", "k >= '1259'"]);
}

#[tokio::test(start_paused = true)]
async fn some_tables_are_one_range() {
    let filled = "create table t (k int primary key); insert into t values (1), (2), (3)";
    for definition in [
        "create table t (k int primary key)".to_owned(),
        "create table t (k int) partition by list (k)".to_owned(),
        format!("{filled}; alter table t drop constraint t_pkey"),
        format!("{filled}; create table heir () inherits (t)"),
    ] {
        let mut c = Client::new(&database()).await;
        c.ok(&definition).await;
        assert_eq!(predicates(&mut c, 8).await, ["true"], "{definition}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_checks_its_arguments_and_the_right_to_read_all_keys() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (k int primary key, v int); insert into t values (1), (2), (3);
        create view v as select 1; create role r")
        .await;
    for (change, arguments, expected) in [
        ("", "'t', 1000", "3"),
        ("", "'t', null", "0"),
        ("", "null, 2", "0"),
        ("", "'t', 0", "22023"),
        ("", "'t', 1001", "22023"),
        ("", "'v', 2", "42809"),
        ("", "'pg_class', 2", "42809"),
        ("grant insert, select (v) on t to r; set role r", "'t', 2", "42501"),
        ("grant select (k) on t to r; set role r", "'t', 2", "2"),
        ("alter table t enable row level security; set role r", "'t', 2", "42501"),
        ("alter role r bypassrls; set role r", "'t', 2", "2"),
    ] {
        c.ok(&format!("reset role; {change}")).await;
        let out = c.run(&format!("select count(*) from isochrone.key_ranges({arguments})")).await;
        let answer = out.lines().find_map(|line| line.strip_prefix("ERROR ")?.get(..5));
        assert_eq!(answer.or(out.lines().nth(1)), Some(expected), "{change} {arguments}: {out}");
    }
}

#[tokio::test]
async fn nothing_that_an_earlier_release_lacks_is_stored_before_the_upgrade() {
    let store = TestStore::upgrading(1).remove(0);
    store.raise_version(3);
    let mut c = Client::new(&database_on(store.clone())).await;
    c.ok("create table t (k int primary key)").await;
    let view = "create view v as select predicate from isochrone.key_ranges('t', 2)";
    for sql in [view, "export table t into '/nonexistent'"] {
        let out = c.run(sql).await;
        assert!(out.contains("ERROR 55000"), "{sql}: {out}");
    }
    store.finish_upgrade();
    c.ok(view).await;
}
