//! LISTEN and NOTIFY over several gateways (NF1 to NF5).

use std::time::Duration;

use isochrone_base::{KeyRange, bank};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_gateway::notify::enqueue;
use isochrone_kv::ScanOptions;
use isochrone_types::output::Notification;

use super::*;

async fn two() -> (Client, Client) {
    let gateways: Vec<_> = TestStore::cluster(2).into_iter().map(database_on).collect();
    (Client::new(&gateways[0]).await, Client::new(&gateways[1]).await)
}

async fn heard(c: &mut Client, within_ms: u64) -> String {
    tokio::time::sleep(Duration::from_millis(within_ms)).await;
    std::iter::from_fn(|| c.session.take_notification().unwrap()).map(|n| n.payload.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn what_commits_arrives_once_and_in_order() {
    let (mut a, mut b) = two().await;
    a.ok("notify c, 'early'").await;
    b.ok("listen c; notify c, '0'").await;
    assert_eq!(heard(&mut b, 0).await, "0");
    a.ok("begin; notify c, '1'; savepoint s; notify c, 'x'; rollback to s; notify d, 'x'; notify c, '2'; notify c, '1'").await;
    assert_eq!(heard(&mut b, 1_000).await, "");
    a.ok("commit; begin; notify c, 'x'; rollback; begin read only; notify c, '3'; commit").await;
    a.run("notify c, 'x'; select 1/0").await;
    assert_eq!(heard(&mut b, 10).await, "123");
    b.ok("begin; unlisten c").await;
    a.ok("notify c, '4'").await;
    assert_eq!(heard(&mut b, 10).await, "");
    b.ok("rollback").await;
    assert_eq!(heard(&mut b, 10_000).await, "4");
    b.ok("discard all").await;
    a.ok("notify c, 'x'").await;
    assert_eq!(heard(&mut b, 300_000).await, "");
    let db = b.session.database();
    assert!(db.notifier.wake(FIRST_DATABASE, db.store().now()).is_none(), "nobody reads");
    let (mut txn, queue) = (db.store().begin(Default::default()), KeyRange::prefix(b"\0q"));
    assert!(txn.scan(&queue, ScanOptions { reverse: false, rows_max: 1 }).await.unwrap().rows.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_slow_commit_of_a_sender_that_tells_nobody_arrives() {
    let (mut a, mut b) = two().await;
    b.ok("listen c").await;
    let store = a.session.database().store().clone();
    let mut txn = store.begin(Default::default());
    let late = [Arc::new(Notification { pid: 1, channel: "c".into(), payload: "late".into() })];
    enqueue(&*store, &mut *txn, FIRST_DATABASE, 1, &late).await.unwrap();
    a.ok("notify c, 'quick'").await;
    assert_eq!(heard(&mut b, 2_000).await, "quick");
    txn.commit().await.unwrap();
    assert_eq!(heard(&mut b, 600).await, "late");
}

#[tokio::test(start_paused = true)]
async fn a_listener_that_takes_nothing_is_ended_and_stops_nobody() {
    let db = database_with(TestStore::default().kv(), Budget::new(64 << 20, 256 << 10));
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    b.ok("listen c").await;
    for _ in 0..40 {
        a.ok(&format!("notify c, '{}'", "x".repeat(7_999))).await;
    }
    assert_eq!(b.session.take_notification().unwrap_err().sqlstate.code(), "53200");
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_used_until_its_listeners_have_read() {
    let (mut a, mut b) = two().await;
    let is_used = "select pg_notification_queue_usage() between 1e-9 and 0.01";
    assert_eq!(b.rows(is_used).await, ["f"]);
    b.ok("listen c; commit; begin").await;
    a.ok("select count(pg_notify('c', g::text)) from generate_series(1, 1000) g").await;
    assert_eq!(heard(&mut b, 10).await, "");
    assert_eq!(b.rows(is_used).await, ["t"]);
    b.ok("commit").await;
    assert!(heard(&mut b, 0).await.ends_with("9991000"));
    assert_eq!(b.rows(is_used).await, ["f"]);
}

#[tokio::test(start_paused = true)]
async fn a_listener_hears_only_its_own_database() {
    for version in [3, 4] {
        let stores = TestStore::upgrading(2);
        stores[0].raise_version(version);
        let mut b = Client::new(&database_on(stores[1].clone())).await;
        b.ok("listen c").await;
        let store = b.session.database().store().clone();
        for database in [FIRST_DATABASE, 16_384] {
            let mut txn = store.begin(Default::default());
            let sent =
                [Arc::new(Notification { pid: 1, channel: "c".into(), payload: database.to_string() })];
            enqueue(&*store, &mut *txn, database, 1, &sent).await.unwrap();
            txn.commit().await.unwrap();
        }
        assert_eq!(heard(&mut b, 600).await, FIRST_DATABASE.to_string());
    }
}

/// NF5: a commit to the shared queue is on its way while the upgrade is finished.
#[test]
fn nothing_is_lost_when_the_shared_queue_is_closed() {
    let test = async || {
        let stores = TestStore::upgrading(2);
        stores[0].raise_version(3);
        let gateways = Vec::from_iter(stores.iter().cloned().map(database_on));
        let (mut a, mut b) = (Client::new(&gateways[0]).await, Client::new(&gateways[1]).await);
        b.ok("listen c").await;
        a.ok("notify c, '1'").await;
        assert_eq!(heard(&mut b, 10).await, "1");
        let store = a.session.database().store().clone();
        let mut txn = store.begin(Default::default());
        let late = [Arc::new(Notification { pid: 1, channel: "c".into(), payload: "2".into() })];
        enqueue(&*store, &mut *txn, FIRST_DATABASE, 1, &late).await.unwrap();
        stores[0].finish_upgrade();
        assert_eq!(heard(&mut b, 2_000).await, "");
        txn.commit().await.unwrap();
        a.ok("notify c, '3'").await;
        assert_eq!(heard(&mut b, 2_000).await, "23");
    };
    for bug in ["shared-queue-not-fenced", "shared-queue-left-early"] {
        bank::assert_finds(bug, || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            runtime.unwrap().block_on(test());
        });
    }
}
