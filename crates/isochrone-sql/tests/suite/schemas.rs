//! Schemas, what lives in them, and extensions.

use super::*;

#[tokio::test]
async fn objects_live_in_schemas() {
    let db = database();
    let mut c = Client::new(&db).await;
    golden(
        &mut c,
        "
        > CREATE SCHEMA app
        CREATE SCHEMA
        > CREATE SCHEMA IF NOT EXISTS app
        CREATE SCHEMA
        NOTICE 42P06 schema \"app\" already exists, skipping
        > CREATE SCHEMA app
        ERROR 42P06 schema \"app\" already exists
        > CREATE SCHEMA pg_mine
        ERROR 42939 unacceptable schema name \"pg_mine\"
        DETAIL The prefix \"pg_\" is reserved for system schemas.
        > CREATE TABLE t (id serial PRIMARY KEY, place text DEFAULT 'public')
        CREATE TABLE
        > CREATE TABLE app.t (id serial PRIMARY KEY, place text DEFAULT 'app'); CREATE INDEX ON app.t (place)
        CREATE TABLE
        CREATE INDEX
        > INSERT INTO t DEFAULT VALUES; INSERT INTO app.t DEFAULT VALUES
        INSERT 0 1
        INSERT 0 1
        > SELECT public.t.place, app.t.place, public.t.* FROM public.t, app.t
        columns: place|place|id|place
        public|app|1|public
        SELECT 1
        > SELECT nosuch.t.place FROM app.t
        ERROR 42P01 missing FROM-clause entry for table \"t\"
        > SET search_path = app, public
        SET
        > SELECT place, current_schema(), 't'::regclass::text, 'public.t'::regclass::text, 'public.t_pkey'::regclass::text FROM t
        columns: place|current_schema|text|text|text
        app|app|t|public.t|public.t_pkey
        SELECT 1
        > SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relname LIKE 't_%' AND relkind <> 'v' ORDER BY 1, 2
        columns: nspname|relname
        app|t_id_seq
        app|t_pkey
        app|t_place_idx
        public|t_id_seq
        public|t_pkey
        SELECT 5
        > DROP TABLE t
        DROP TABLE
        > SELECT place FROM t
        columns: place
        public
        SELECT 1
        ",
    )
    .await;
}

#[tokio::test]
async fn what_depends_on_a_schema() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create schema a; create schema b; create table a.t (id serial primary key); create sequence a.q")
        .await;
    c.ok("create table b.u (x int default nextval('a.t_id_seq')); create table w (x int default nextval('a.q'))").await;
    let defaults = "select table_name, column_default from information_schema.columns where table_name in ('u', 'w') order by 1";
    golden(
        &mut c,
        "
        > DROP TABLE a.t
        ERROR 2BP01 cannot drop table a.t because other objects depend on it
        DETAIL default value for column x of table b.u depends on sequence a.t_id_seq
        > DROP SEQUENCE a.q
        ERROR 2BP01 cannot drop sequence a.q because other objects depend on it
        DETAIL default value for column x of table w depends on sequence a.q
        > DROP SCHEMA a
        ERROR 2BP01 cannot drop schema a because other objects depend on it
        DETAIL table a.t depends on schema a
        > ALTER SCHEMA a RENAME TO \"A 2\"
        ALTER SCHEMA
        > INSERT INTO b.u DEFAULT VALUES; INSERT INTO w DEFAULT VALUES; INSERT INTO \"A 2\".t DEFAULT VALUES
        INSERT 0 1
        INSERT 0 1
        INSERT 0 1
        ",
    )
    .await;
    assert_eq!(
        c.rows(defaults).await,
        ["u|nextval('\"A 2\".t_id_seq'::regclass)", "w|nextval('\"A 2\".q'::regclass)"]
    );
    assert!(
        c.run("drop schema \"A 2\" cascade").await.contains("NOTICE 00000 drop cascades to 2 other objects")
    );
    assert_eq!(c.rows(defaults).await, ["u|∅", "w|∅"]);
    c.ok("drop schema public cascade").await;
    assert!(c.run("create table t (a int)").await.starts_with("ERROR 3F000"));
    // As another gateway reads it.
    let mut other = Client::new(&database_over(db.store().clone())).await;
    assert!(other.run("create table t (a int)").await.starts_with("ERROR 3F000"));
    other.ok("create schema public; create table t (a int)").await;
    assert_eq!(other.rows("select x from b.u").await, ["1"]);
}

#[tokio::test]
async fn extensions_are_names_of_what_is_built_in() {
    let db = database();
    let mut c = Client::new(&db).await;
    golden(
        &mut c,
        "
        > CREATE EXTENSION IF NOT EXISTS plpgsql WITH SCHEMA pg_catalog
        CREATE EXTENSION
        NOTICE 42710 extension \"plpgsql\" already exists, skipping
        > CREATE EXTENSION \"uuid-ossp\"
        CREATE EXTENSION
        > CREATE EXTENSION \"uuid-ossp\"
        ERROR 42710 extension \"uuid-ossp\" already exists
        > CREATE EXTENSION postgis
        ERROR 0A000 extension \"postgis\" is not available
        > SELECT extname, extnamespace::regnamespace::text FROM pg_extension ORDER BY 1
        columns: extname|extnamespace
        plpgsql|pg_catalog
        uuid-ossp|public
        SELECT 2
        > DROP EXTENSION \"uuid-ossp\"
        DROP EXTENSION
        > DROP EXTENSION \"uuid-ossp\"
        ERROR 42704 extension \"uuid-ossp\" does not exist
        ",
    )
    .await;
    c.ok("select public.gen_random_uuid(), public.uuid_generate_v4()").await;
}
