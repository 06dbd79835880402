//! LISTEN and NOTIFY over several gateways (NF1 to NF4).

use std::time::Duration;

use isochrone_base::KeyRange;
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
    assert!(db.notifier.wake(db.store().now()).is_none(), "nobody reads");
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
    isochrone_gateway::notify::enqueue(
        &mut *txn,
        store.now(),
        isochrone_catalog::snapshot::FIRST_DATABASE,
        1,
        &late,
    )
    .unwrap();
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
