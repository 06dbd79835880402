//! Constraints, indexes, columns and the catalog, against what PostgreSQL 15 answered: in the scripts, each `> statement` is
//! followed by its rows or its SQLSTATE.

use isochrone_catalog::store;
use isochrone_gateway::catalog_cache::CatalogCache;

use super::*;

pub(super) async fn replay(file: &str, level: &str) {
    let mut wrong = String::new();
    for layout in LAYOUTS {
        wrong += &wrong_answers(layout, &read_script(file), level).await;
    }
    assert!(wrong.is_empty(), "{level}\n{wrong}");
}

async fn wrong_answers(layout: Layout, script: &str, level: &str) -> String {
    let mut c = layout.client().await;
    let db = c.session.database().clone();
    c.ok(&format!("set default_transaction_isolation = '{level}'")).await;
    let (mut wrong, follower) = (String::new(), CatalogCache::default());
    for step in format!("\n{script}").split("\n> ").skip(1) {
        let mut lines = step.lines().filter(|l| !l.starts_with('#'));
        let (sql, want) = (lines.next().unwrap(), lines.collect::<Vec<_>>());
        tick().await;
        let out = c.run(sql).await;
        let mut got: Vec<&str> = out.lines().skip_while(|l| !l.starts_with("columns: ")).skip(1).collect();
        got.retain(|l| !l.starts_with("NOTICE ") && *l != "(InBlock)");
        got.pop();
        if let Some(error) = out.lines().find(|l| l.starts_with("ERROR")) {
            got = vec![&error[..11]];
        }
        if got != want {
            writeln!(wrong, "{layout:?}> {sql}").unwrap();
            want.iter().filter(|l| !got.contains(l)).for_each(|l| writeln!(wrong, "- {l}").unwrap());
            out.lines().filter(|l| !want.contains(l)).for_each(|l| writeln!(wrong, "+ {l}").unwrap());
        }
        super::catalog_updates::follow(&follower, db.store(), sql).await;
        // What another gateway reads is what this one has.
        let (stored, cached) =
            (store::load(&mut *db.store().begin(Default::default())).await.unwrap(), db.catalog().current());
        assert!(stored.tables().eq(cached.tables()) && stored.comments() == cached.comments(), "{sql}");
        assert!(stored.types.values().eq(cached.types.values()), "{sql}");
        assert!(
            stored.sequences().eq(cached.sequences())
                && stored.roles == cached.roles
                && stored.grants == cached.grants,
            "{sql}"
        );
    }
    wrong
}

#[tokio::test(start_paused = true)]
async fn foreign_keys() {
    for level in ["serializable", "read committed"] {
        replay("definitions/foreign_keys", level).await;
    }
}

#[tokio::test(start_paused = true)]
async fn exclusion_constraints() {
    for level in ["serializable", "repeatable read", "read committed"] {
        replay("definitions/exclusion", level).await;
    }
}

#[tokio::test]
async fn copy_checks_exclusion_constraints() {
    let mut c = Client::new(&database()).await;
    c.ok("begin; create table t (r int4range, exclude using gist (r with &&))").await;
    assert_eq!(c.copy("copy t from stdin", b"[1,3)\n[3,5)\n", 3).await, "COPY 2");
    let out = c.copy("copy t from stdin", b"[6,8)\n[7,9)\n", 3).await;
    assert!(out.contains("Key (r)=([7,9)) conflicts with existing key (r)=([6,8))."), "{out}");
}

#[tokio::test(start_paused = true)]
async fn expressions_of_a_column_with_a_new_type() {
    replay("definitions/retyped", "read committed").await;
}

/// PostgreSQL refuses all of these changes (ADR 111).
#[tokio::test]
async fn a_string_takes_the_new_type_if_it_keeps_its_meaning() {
    let mut c = Client::new(&database()).await;
    c.ok("set timezone = 'UTC'; create type mood as enum ('sad', 'ok', 'glad');
        create table t (m text default 'ok' check (m in ('sad', 'ok')), b text default 'false', at timestamp);
        create unique index on t (b) where m <> 'sad' and at > '2020-01-01'")
        .await;
    c.ok("alter table t alter m type mood using m::mood, alter b type bool using b::bool,
        alter at type timestamptz")
        .await;
    assert_eq!(c.rows("insert into t (at) values ('2020-01-02') returning m, b").await, ["ok|f"]);
    c.ok("insert into t (m, at) values ('ok', '2020-01-01'), ('sad', '2020-01-02')").await;
    assert!(c.run("insert into t (at) values ('2020-01-03')").await.contains("23505"));
    assert!(c.run("insert into t (m) values ('glad')").await.contains("23514"));
}

#[tokio::test(start_paused = true)]
async fn system_columns() {
    replay("definitions/system_columns", "serializable").await;
}

#[tokio::test]
async fn a_ctid_finds_its_row_only_in_its_session() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table t (k text primary key); insert into t values ('a'), ('b')").await;
    let shown = a.rows("select ctid::text from t where k = 'b'").await.concat();
    let delete = format!("delete from t where ctid = '{shown}' returning k");
    assert!(b.run(&delete).await.contains("55000"));
    let many = format!("not in ({}'?')", "'(9,9)', ".repeat(40));
    for test in ["<> '?'", "< '?'", "not in ('?', '(9,9)')", "<> all (array['?'::tid])", many.as_str()] {
        let others = format!("select k from t where ctid {}", test.replace('?', &shown));
        assert!(b.run(&others).await.contains("55000"), "{others}");
        assert_eq!(a.rows(&others).await, ["a"], "{others}");
    }
    assert!(a.run(&format!("explain {delete}")).await.contains("t_pkey"));
    assert_eq!(a.rows(&delete).await, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn forms_of_statements() {
    replay("definitions/statements", "serializable").await;
}

/// PostgreSQL lacks these forms, or has what is refused here: the answers are our own.
#[tokio::test(start_paused = true)]
async fn our_own_forms_and_refusals() {
    replay("definitions/own_forms", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn index_methods() {
    replay("definitions/index_methods", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn indexes() {
    replay("definitions/indexes", "serializable").await;
}

/// PostgreSQL has no such partitions: the answers are our own.
#[tokio::test(start_paused = true)]
async fn partitions() {
    replay("definitions/partitions", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn settings() {
    replay("definitions/settings", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn columns() {
    replay("definitions/columns", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn catalog() {
    replay("definitions/catalog", "serializable").await;
}

#[tokio::test]
async fn an_index_is_used_where_it_has_all_rows() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (k int primary key, s varchar(9), n int); create index by_s on t (lower((s)::text)); create index by_n on t (n) where n > 5 and s is not null").await;
    for (condition, used) in [
        ("lower(s) = 'a'", true),
        ("upper(s) = 'A'", false),
        ("n = 6 and s = 'a'", true),
        ("n = 6", false),
        ("n >= 5 and s = 'a'", false),
        ("n in (5, 6) and s = 'a'", false),
    ] {
        assert_eq!(
            c.run(&format!("explain select * from t where {condition}")).await.contains("using by_"),
            used,
            "{condition}"
        );
    }
}

#[tokio::test]
async fn copy_computes_columns_and_checks_keys_at_its_end() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (id int generated always as identity primary key, up int references t, g int generated always as (id * 2) stored)").await;
    assert_eq!(c.copy("copy t from stdin", b"1\t2\n2\t\\N\n", 3).await, "COPY 2");
    assert_eq!(c.rows("select g from t").await, ["2", "4"]);
    assert_eq!(c.rows("copy t to stdout").await, ["1\t2", "2\t\\N"]);
    c.ok("begin").await;
    assert!(c.copy("copy t from stdin", b"3\t9\n", 3).await.contains("Key (up)=(9) is not present"));
}

#[tokio::test(start_paused = true)]
async fn domains() {
    replay("types/domains", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn composites() {
    replay("types/composites", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn ranges() {
    replay("types/ranges", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn assignments() {
    replay("types/assignments", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn small_types() {
    replay("types/small_types", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn jsonpath() {
    replay("types/jsonpath", "serializable").await;
}

#[tokio::test]
async fn types_paths_and_targets_nest_within_bounds() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (j jsonb); create type c0 as (a int)").await;
    for n in 1..40 {
        c.ok(&format!("create type c{n} as (a c{})", n - 1)).await;
    }
    for sql in [
        format!("select '{}$'::jsonpath", "-(".repeat(10_000)),
        format!("select '${}'::jsonpath", "+1".repeat(10_000)),
        format!("update t set j{} = '1'", "[0]".repeat(100)),
        format!("select json_populate_record(null::c39, '{}1{}')", "{\"a\":".repeat(40), "}".repeat(40)),
    ] {
        assert!(c.run(&sql).await.contains("54001"), "{}", &sql[..30]);
    }
}

#[tokio::test]
async fn copy_checks_domains() {
    let mut c = Client::new(&database()).await;
    c.ok("create domain d as int not null default 7 check (value > 0); create table t (a d, b d)").await;
    assert!(c.copy("copy t (a) from stdin", b"0\n", 3).await.contains("23514"));
    assert!(c.copy("copy t (a) from stdin", b"\\N\n", 3).await.contains("23502"));
    assert_eq!(c.copy("copy t (a) from stdin", b"1\n", 3).await, "COPY 1");
    assert_eq!(c.rows("table t").await, ["1|7"]);
}
