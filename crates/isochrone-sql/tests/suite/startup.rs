//! The first sessions of a node arrive together, while its catalog is being read.

use super::*;

#[tokio::test]
async fn the_first_sessions_all_see_the_tables() {
    let store = TestStore::default();
    let before = database_on(store.clone());
    Client::new(&before).await.ok("create table t (id int primary key); insert into t values (1)").await;

    let db = database_on(store.slowed());
    let mut tasks = Vec::new();
    for _ in 0..4 {
        let db = db.clone();
        tasks.push(tokio::spawn(async move { Client::new(&db).await.rows("select id from t").await }));
    }
    for t in tasks {
        assert_eq!(t.await.unwrap(), ["1"]);
    }
    assert!(!db.catalog().is_stale());

    // An invalidation that arrives while the catalog is read outlives that reading.
    db.catalog().mark_stale();
    let (read, ()) = tokio::join!(db.catalog().refresh(db.store(), Box::pin(async { Ok(()) })), async {
        db.catalog().mark_stale()
    });
    read.unwrap();
    assert!(db.catalog().is_stale());
    db.catalog().refresh(db.store(), Box::pin(async { Ok(()) })).await.unwrap();
    assert!(!db.catalog().is_stale());
}
