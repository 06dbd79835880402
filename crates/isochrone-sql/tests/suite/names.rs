//! Names and the search path.

use super::*;

#[tokio::test]
async fn the_search_path_decides_for_every_statement() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create table t (a int primary key, b int); insert into t values (1, 1); create sequence s; create index ti on t (b)")
        .await;
    golden(
        &mut c,
        r#"
        > SET search_path = ''
        SET
        > SHOW search_path
        columns: search_path
        ""
        SHOW
        > select current_schema(), current_schemas(true), current_schemas(false)
        columns: current_schema|current_schemas|current_schemas
        ∅|{pg_catalog}|{}
        SELECT 1
        > DROP TABLE t
        ERROR 42P01 table "t" does not exist
        > DROP TABLE IF EXISTS t
        DROP TABLE
        NOTICE 00000 table "t" does not exist, skipping
        > DROP INDEX ti
        ERROR 42704 index "ti" does not exist
        > DROP SEQUENCE s
        ERROR 42P01 sequence "s" does not exist
        > TRUNCATE t
        ERROR 42P01 relation "t" does not exist
        > ALTER TABLE t ADD c int
        ERROR 42P01 relation "t" does not exist
        > CREATE INDEX ON t (b)
        ERROR 42P01 relation "t" does not exist
        > CREATE TABLE u (a int)
        ERROR 3F000 no schema has been selected to create in
        > CREATE SEQUENCE u
        ERROR 3F000 no schema has been selected to create in
        > CREATE TABLE u AS SELECT 1
        ERROR 3F000 no schema has been selected to create in
        > INSERT INTO t VALUES (2, 2)
        ERROR 42P01 relation "t" does not exist
        > COPY t TO STDOUT
        ERROR 42P01 relation "t" does not exist
        > ANALYZE t
        ERROR 42P01 relation "t" does not exist
        > select nextval('s')
        ERROR 42P01 relation "s" does not exist
        > select 't'::regclass
        ERROR 42P01 relation "t" does not exist
        > select to_regclass('t') is null, to_regclass('public.t')::text, 'public.ti'::regclass::text
        columns: ?column?|to_regclass|text
        t|public.t|public.ti
        SELECT 1
        > select relname, pg_table_is_visible(oid) from pg_class where relname in ('t', 'pg_class') order by 1
        columns: relname|pg_table_is_visible
        pg_class|t
        t|f
        SELECT 2
        > RESET search_path
        RESET
        > select 't'::regclass::text, 'public.t'::regclass::text, pg_table_is_visible('t'::regclass), nextval('public.s')
        columns: text|text|pg_table_is_visible|nextval
        t|t|t|1
        SELECT 1
        "#,
    )
    .await;
}

#[tokio::test]
async fn rows_go_into_tables_without_a_key_under_any_path() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create sequence own; create table u (a int default nextval('own'), b serial, check (b > 0))").await;
    golden(
        &mut c,
        "
        > SELECT pg_catalog.set_config('search_path', '', false)
        columns: set_config
        
        SELECT 1
        > CREATE TABLE public.t (a int, b text)
        CREATE TABLE
        > INSERT INTO public.t VALUES (1, 'x')
        INSERT 0 1
        > INSERT INTO public.u DEFAULT VALUES
        INSERT 0 1
        > ALTER TABLE ONLY public.t ADD CONSTRAINT t_pkey PRIMARY KEY (a)
        ALTER TABLE
        > select column_name, column_default from information_schema.columns where table_name = 'u' order by 1
        columns: column_name|column_default
        a|nextval('public.own'::regclass)
        b|nextval('public.u_b_seq'::regclass)
        SELECT 2
        ",
    )
    .await;
    assert_eq!(c.copy("copy public.t from stdin", b"2\ty\n", 10).await, "COPY 1");
    assert_eq!(c.copy("copy public.u (a) from stdin", b"2\n", 10).await, "COPY 1");
    assert_eq!(c.rows("select * from public.t order by a").await, ["1|x", "2|y"]);
    assert_eq!(c.rows("select * from public.u order by b").await, ["1|1", "2|2"]);
}

#[tokio::test]
async fn what_a_schema_does_not_have() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create table t (a int primary key)").await;
    for (sql, code) in [
        ("select * from nosuch.t", "42P01"),
        ("insert into nosuch.t values (1)", "42P01"),
        ("drop table nosuch.t", "3F000"),
        ("truncate nosuch.t", "3F000"),
        ("copy nosuch.t to stdout", "3F000"),
        ("create table nosuch.t (a int)", "3F000"),
        ("create index on nosuch.t (a)", "3F000"),
        ("select 'nosuch.t'::regclass", "3F000"),
        ("select nextval('nosuch.s')", "3F000"),
        ("select nosuch.now()", "3F000"),
        ("select public.now()", "42883"),
        ("select 1::public.int4", "42704"),
        ("select * from other.public.t", "0A000"),
        ("drop table other.public.t", "0A000"),
        ("drop table pg_class", "42501"),
        ("alter table pg_class add b int", "42501"),
        ("create table pg_catalog.t (a int)", "42501"),
        ("create index other.i on t (a)", "42601"),
        ("alter table t rename to other.u", "42601"),
        ("drop index t", "42809"),
        ("drop sequence t", "42809"),
    ] {
        let out = c.run(sql).await;
        assert!(out.starts_with(&format!("ERROR {code} ")), "{sql}\n{out}");
    }
    // As in PostgreSQL, the kind of the relation is checked when the call runs.
    assert!(c.run("select nextval('t')").await.starts_with("columns: nextval\nERROR 42809 "));
    c.ok("select * from isochrone.public.t; select pg_catalog.now(), public.gen_random_uuid(), 1::pg_catalog.int4").await;
}
