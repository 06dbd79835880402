//! Temporary objects: as PostgreSQL has them, apart from other sessions, and gone from the store afterwards.

use std::time::Duration;

use isochrone_base::KeyRange;
use isochrone_gateway::temporary::sweep_all;
use isochrone_kv::ScanOptions;

use super::*;

const FILL: &str = "create temp table t (k serial, u int unique); insert into t (u) values (1), (2)";

/// How many keys of tables and markers the store has, once background work is done.
async fn stored_keys(db: &Frontend) -> usize {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (range, options) = (KeyRange::prefix(&[1]), ScanOptions { reverse: false, rows_max: 1_000 });
    db.store().begin(Default::default()).scan(&range, options).await.unwrap().rows.len()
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
async fn rows_go_with_their_session_or_after_a_restart() {
    let db = database();
    for end in ["", "discard all", "truncate t", "begin; drop table t"] {
        let mut c = Client::new(&db).await;
        c.ok(FILL).await;
        sweep_all(&db).await.unwrap();
        assert_eq!(c.rows("select count(*) from t").await, ["2"]);
        c.ok(end).await;
        drop(c);
        assert_eq!(stored_keys(&db).await, 0, "{end}");
    }
    let mut c = Client::new(&db).await;
    c.ok(FILL).await;
    assert_ne!(stored_keys(&db).await, 0);
    sweep_all(&database_over(db.store().clone())).await.unwrap();
    assert_eq!(stored_keys(&db).await, 0);
}
