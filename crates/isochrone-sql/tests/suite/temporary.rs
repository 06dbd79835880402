//! Temporary objects: as PostgreSQL has them, apart from other sessions, and gone from the store afterwards.

use std::time::Duration;

use isochrone_base::keyspace::{TEMPORARY_TABLES, index_prefix, table_prefix};
use isochrone_base::{Bytes, KeyRange, bank};
use isochrone_catalog::oids::TEMPORARY_OIDS;
use isochrone_catalog::store::sequence_key;
use isochrone_gateway::temporary::{TemporaryOid, sweep_all};
use isochrone_kv::ScanOptions;

use super::*;

const FILL: &str = "create temp table t (k serial, u int unique); insert into t (u) values (1), (2)";

/// How many keys of tables and markers the store has, once background work is done.
async fn stored_keys(db: &Frontend) -> usize {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (mut rest, options) = (Some(KeyRange::prefix(&[1])), ScanOptions { reverse: false, rows_max: 1_000 });
    let (mut txn, mut count) = (db.store().begin(Default::default()), 0);
    while let Some(range) = rest {
        let page = txn.scan(&range, options).await.unwrap();
        (count, rest) = (count + page.rows.len(), page.rest);
    }
    count
}

#[tokio::test(start_paused = true)]
async fn as_in_postgresql() {
    definitions::replay("definitions/temporary", "serializable").await;
}

#[tokio::test(start_paused = true)]
async fn sessions_neither_see_nor_wait_for_each_other() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok(&format!("begin; drop table if exists t; {FILL}; create index on t (k); alter table t add v int"))
        .await;
    assert!(b.run("select count(*) from t").await.contains("42P01"));
    b.ok("create table t (k int); create table p (k int)").await;
    a.ok("commit").await;
    assert_eq!(a.rows("select count(*) from t").await, ["2"]);
    assert_eq!(b.rows("select count(*) from t").await, ["0"]);
    a.ok("create temp view v as select k from p").await;
    for change in ["alter table p drop k", "drop table p"] {
        b.ok(change).await;
        let out = a.run("select * from v").await;
        assert!(out.contains("ERROR 42"), "{change}: {out}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_leaves_nothing_behind() {
    let db = database();
    for end in ["", "discard all", "truncate t", "begin; drop table t"] {
        let mut c = Client::new(&db).await;
        c.ok(FILL).await;
        sweep_all(&db).await.unwrap();
        assert_eq!(c.rows("select count(*) from t").await, ["2"]);
        let oid: u32 = c.rows("select 't_k_seq'::regclass::oid").await[0].parse().unwrap();
        assert!(TemporaryOid::find(&db, oid).is_some());
        c.ok(end).await;
        drop(c);
        assert_eq!(stored_keys(&db).await, 0, "{end}");
        assert!(TemporaryOid::find(&db, oid).is_none(), "{end}");
    }
}

/// TM3.
#[tokio::test(start_paused = true)]
async fn what_an_earlier_release_has_stored_is_swept() {
    let db = database();
    let marker = |kind: u32, id: u32| {
        [index_prefix(4, db.store().node().0), [16_384, kind, id].map(u32::to_be_bytes).concat()].concat()
    };
    let mut txn = db.store().begin(Default::default());
    for key in [marker(0, 100), index_prefix(100, 0), marker(1, 16_385), sequence_key(16_385)] {
        txn.put(key, Some(Bytes::new())).unwrap();
    }
    txn.commit().await.unwrap();
    assert_eq!(stored_keys(&db).await, 4);
    sweep_all(&db).await.unwrap();
    assert_eq!(stored_keys(&db).await, 0);
}

/// TM2: the gateway goes through all its oids while only a savepoint has a table.
#[test]
fn an_oid_in_use_is_not_given_out_again() {
    bank::assert_finds("temporary-oid-given-twice", || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let mut c = Client::new(&database()).await;
            c.ok(FILL).await;
            c.ok("begin; savepoint s; drop table t").await;
            let db = c.session.database().clone();
            for _ in TEMPORARY_OIDS {
                TemporaryOid::new(&db).await.unwrap();
            }
            c.ok("rollback to s; commit").await;
            assert_eq!(c.rows("select nextval('t_k_seq')").await, ["3"]);
        });
    });
}

#[tokio::test(start_paused = true)]
async fn a_gateway_with_too_many_oids_uses_the_counter() {
    let mut c = Client::new(&database()).await;
    let (db, mut held) = (c.session.database().clone(), Vec::new());
    for _ in 0..TEMPORARY_OIDS.len() / 2 {
        held.push(TemporaryOid::new(&db).await.unwrap());
    }
    c.ok(FILL).await;
    assert_eq!(c.rows("select 't'::regclass::oid < 20000, nextval('t_k_seq')").await, ["t|3"]);
}

#[tokio::test(start_paused = true)]
async fn rows_stay_out_of_the_shards_whatever_their_number() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create table p (k int primary key); create temp table t (k int primary key, u int unique, v text)")
        .await;
    let load = "insert into t select n, -n, repeat('v', 1000) from generate_series";
    for step in [
        &format!("{load}(1, 10) n"),
        &format!("begin; {load}(11, 40000) n; insert into p values (1); commit"),
        &format!(
            "begin; savepoint s; insert into p values (2); rollback to s; {load}(40001, 80000) n; commit"
        ),
        "begin; delete from t where k > 10; insert into p values (3); rollback",
        "delete from t where k % 2 = 0",
        "alter table t alter u type bigint using u - 1",
        "create index i on t ((k % 1000))",
        "begin; insert into p values (4); update t set v = 'new' where k % 1000 = 1; commit",
        "drop index i",
    ] {
        c.ok(step).await;
    }
    let sums = "select count(*), sum(k + u), count(*) filter (where v = 'new') from t";
    assert_eq!(c.rows(sums).await, ["40000|-40000|80"]);
    assert_eq!(c.rows("select k from t where u = -70002").await, ["70001"]);
    assert_eq!(c.rows("select k from t order by k desc limit 2").await, ["79999", "79997"]);
    assert!(c.run("insert into t values (0, -70002)").await.contains("23505"));
    assert_eq!(c.rows("select k from p").await, ["1", "4"]);
    let (mut txn, options) =
        (db.store().begin(Default::default()), ScanOptions { reverse: false, rows_max: 1 });
    let [start, end] = [TEMPORARY_TABLES.start, TEMPORARY_TABLES.end].map(table_prefix);
    assert_eq!(txn.scan(&KeyRange::new(start, end), options).await.unwrap().rows, []);
}

#[tokio::test(start_paused = true)]
async fn a_failed_commit_leaves_the_rows_as_they_were() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table p (k int primary key); create temp table t (k int); insert into t values (1)").await;
    for c in [&mut a, &mut b] {
        c.ok("begin isolation level serializable; select count(*) from p").await;
    }
    a.ok("update t set k = 2; insert into p values (1)").await;
    b.ok("insert into p values (2); commit").await;
    assert!(a.run("commit").await.contains("40001"));
    assert_eq!(a.rows("select k from t").await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn replaced_rows_stay_while_a_savepoint_needs_them() {
    let mut c = Client::new(&database()).await;
    let reload = |rows: u32| format!("truncate t; insert into t select generate_series(1, {rows})");
    c.ok("begin; create temp table t (k int primary key)").await;
    for step in [reload(1), reload(2), "savepoint s".into(), reload(3), reload(4), "rollback to s".into()] {
        c.ok(&step).await;
    }
    assert_eq!(c.rows("select count(*) from t").await, ["2"]);
    for step in ["release s", "alter table t alter k type text", "create table p as table t", "commit"] {
        c.ok(step).await;
    }
    assert_eq!(c.rows("select count(*) from t join p using (k)").await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn replaced_rows_stay_while_a_cursor_needs_them() {
    let mut c = Client::new(&database()).await;
    c.ok("begin; create temp table t as select 7 k; declare c cursor with hold for table t").await;
    c.ok("drop table t; commit").await;
    assert_eq!(c.rows("fetch all from c").await, ["7"]);
}

#[tokio::test(start_paused = true)]
async fn sequences_leave_nothing_in_the_store() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create temp table t (k serial); insert into t select from generate_series(1, 100)").await;
    assert_eq!(c.rows("select last_value, is_called from t_k_seq").await, ["100|t"]);
    c.ok("select setval('t_k_seq', 500); alter sequence t_k_seq increment 10").await;
    db.sequences().forget_all();
    assert_eq!(c.rows("select nextval('t_k_seq')").await, ["510"]);
    let counters = KeyRange::prefix(&isochrone_base::keyspace::SEQUENCE_COUNTER[..]);
    let options = ScanOptions { reverse: false, rows_max: 1 };
    assert_eq!(db.store().begin(Default::default()).scan(&counters, options).await.unwrap().rows, []);
}

#[tokio::test(start_paused = true)]
async fn split_at_says_that_there_are_no_shards() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create temp table t (k int primary key)").await;
    let before = db.store().shards(KeyRange::all()).await.unwrap().len();
    let out = c.run("alter table t split at values (5)").await;
    assert!(out.contains("temporary table \"t\" has no shards, skipping"), "{out}");
    assert_eq!(db.store().shards(KeyRange::all()).await.unwrap().len(), before);
}
