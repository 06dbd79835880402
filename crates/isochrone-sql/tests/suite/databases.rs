//! Databases beside the first one.

use super::*;

async fn client(db: &Arc<Frontend>, database: &str) -> Client {
    Client::login(db, "root", database).await
}

#[tokio::test]
async fn databases_share_nothing() {
    let db = database();
    let mut c = Client::new(&db).await;
    golden(
        &mut c,
        "
        > CREATE TABLE t (id serial, place text DEFAULT 'first'); INSERT INTO t DEFAULT VALUES
        CREATE TABLE
        INSERT 0 1
        > CREATE DATABASE app WITH OWNER = root ENCODING 'UTF8' TEMPLATE template0 CONNECTION LIMIT -1
        CREATE DATABASE
        > CREATE DATABASE app
        ERROR 42P04 database \"app\" already exists
        > CREATE DATABASE other TEMPLATE absent
        ERROR 3D000 template database \"absent\" does not exist
        > BEGIN; CREATE DATABASE other
        BEGIN
        ERROR 25001 CREATE DATABASE cannot run inside a transaction block
        (Failed)
        > ROLLBACK
        ROLLBACK
        ",
    )
    .await;
    let mut a = client(&db, "app").await;
    golden(
        &mut a,
        "
        > SELECT current_database(), current_schema()
        columns: current_database|current_schema
        app|public
        SELECT 1
        > SELECT * FROM t
        ERROR 42P01 relation \"t\" does not exist
        > CREATE TABLE t (place text DEFAULT 'second'); INSERT INTO t DEFAULT VALUES; CREATE INDEX ti ON t (place)
        CREATE TABLE
        INSERT 0 1
        CREATE INDEX
        > CREATE SCHEMA s; CREATE TABLE s.u (id serial PRIMARY KEY); INSERT INTO s.u DEFAULT VALUES
        CREATE SCHEMA
        CREATE TABLE
        INSERT 0 1
        > ALTER TABLE t ADD COLUMN n int DEFAULT 7
        ALTER TABLE
        > SELECT * FROM t
        columns: place|n
        second|7
        SELECT 1
        > SELECT table_catalog, table_name FROM information_schema.tables WHERE table_schema IN ('public', 's') ORDER BY 2
        columns: table_catalog|table_name
        app|t
        app|u
        SELECT 2
        > SELECT * FROM isochrone.public.t
        ERROR 0A000 cross-database references are not implemented: \"isochrone.public.t\"
        > DROP DATABASE app
        ERROR 55006 cannot drop the currently open database
        ",
    )
    .await;
    assert_eq!(a.copy("copy t from stdin", b"x\t1\ny\t2\n", 3).await, "COPY 2");
    assert_eq!(c.rows("select place from t").await, ["first"]);
    assert!(c.run("drop database app").await.starts_with("ERROR 55006"));
    // As another gateway reads it.
    let other = database_over(db.store().clone());
    let mut b = client(&other, "app").await;
    assert_eq!(b.rows("select place from t order by 1").await, ["second", "x", "y"]);
    assert_eq!(b.rows("insert into s.u default values returning id > 1").await, ["t"]);
    drop((a, b));
    c.ok("alter database app rename to shop").await;
    assert_eq!(client(&db, "shop").await.rows("select count(*) from t").await, ["3"]);
    c.ok("drop database shop").await;
    c.ok("drop database if exists shop").await;
    assert!(db.connect("root", "shop").await.is_err_and(|e| e.sqlstate.code() == "3D000"));
    c.ok("create database shop").await;
    assert!(client(&db, "shop").await.run("select * from t").await.starts_with("ERROR 42P01"));
}

#[tokio::test(start_paused = true)]
async fn gateways_that_have_not_heard_yet() {
    let db = database();
    let other = database_over(db.store().clone());
    let (mut here, mut there) = (Client::new(&db).await, Client::new(&other).await);
    here.ok("create database app").await;
    assert!(there.run("create database app").await.starts_with("ERROR 42P04"));
    let mut inside = client(&db, "app").await;
    assert!(here.run("alter database app rename to shop").await.starts_with("ERROR 55006"));
    there.ok("drop database app").await;
    assert!(inside.run("create schema s").await.starts_with("ERROR 3D000"));
}

#[tokio::test]
async fn plans_and_defaults_stay_in_their_database() {
    let db = database();
    let mut first = Client::new(&db).await;
    first.ok("alter database isochrone set lock_timeout = '5s'").await;
    let mut second = client(&db, "postgres").await;
    assert_eq!(second.rows("show lock_timeout").await, ["0"]);
    first.ok("create table t as select 1 as a").await;
    second.ok("create table t as select 2 as a").await;
    for _ in 0..2 {
        assert_eq!(first.rows("select a from t").await, ["1"]);
        assert_eq!(second.rows("select a from t").await, ["2"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_template_goes_its_own_way() {
    let db = database();
    let mut a = Client::new(&db).await;
    a.ok("create type e as enum ('x'); create table t (k serial unique, v e default 'x'); create view v as select k from t where k > 0; insert into t default values").await;
    a.ok("create database twin template isochrone").await;
    let mut b = Client::login(&db, "root", "twin").await;
    a.ok("begin; insert into t default values").await;
    b.ok("insert into t default values; alter table t add w int").await;
    b.ok("create index on t (v)").await;
    assert_eq!(b.rows("select k from v join t using (k) where t.v = 'x' order by k").await, ["1", "2"]);
    b.ok("truncate t restart identity").await;
    a.ok("insert into t default values; commit").await;
    a.ok("drop database twin with (force)").await;
    assert_eq!(a.rows("select * from v order by k").await, ["1", "2", "3"]);
}

#[tokio::test]
async fn the_locale_decides_the_order_of_texts_and_of_indexes() {
    let db = database();
    let mut first = Client::new(&db).await;
    first.ok("CREATE DATABASE german LOCALE 'de_DE.UTF-8'").await;
    let mut c = client(&db, "german").await;
    assert_eq!(c.rows("SHOW lc_collate").await, ["de_DE.UTF-8"]);
    c.ok("CREATE TABLE t (k text PRIMARY KEY); INSERT INTO t VALUES ('Z'), ('b'), ('ä')").await;
    assert_eq!(c.rows("SELECT k FROM t WHERE k > 'a' ORDER BY k").await, ["ä", "b", "Z"]);
    assert_eq!(c.rows("SELECT k::name FROM t ORDER BY 1").await, ["Z", "b", "ä"]);
    for condition in ["k > 'a'", "k = 'b'"] {
        let plan = c.run(&format!("EXPLAIN SELECT k FROM t WHERE {condition} ORDER BY k LIMIT 1")).await;
        assert!(plan.contains("Index Cond") && !plan.contains("Sort"), "{plan}");
    }
    drop(c);
    assert!(first.run("CREATE DATABASE plain TEMPLATE german LOCALE 'C'").await.starts_with("ERROR 22023"));
    assert_eq!(first.rows("SELECT 'ä' < 'b'").await, ["f"]);
}

#[tokio::test(start_paused = true)]
async fn the_locale_decides_the_order_of_jsonb() {
    for layout in LAYOUTS {
        let fixture = layout.start(1).await;
        fixture.client(0).await.ok("CREATE DATABASE german LOCALE_PROVIDER icu ICU_LOCALE 'de'").await;
        let mut c = fixture.client_in(0, "german").await;
        assert_eq!(queries::wrong_answers(&mut c, layout, "german_database").await, "");
    }
}
