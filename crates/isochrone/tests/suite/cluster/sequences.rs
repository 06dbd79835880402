//! The owner of a sequence stops in order, and is killed.

use crate::common::cluster::{Cluster, PATIENCE};

async fn draw(cluster: &Cluster, nodes: &[u32]) -> Vec<i64> {
    let mut values = Vec::new();
    for node in nodes {
        values.push(cluster.connect(*node).await.query_one("SELECT nextval('s')", &[]).await.unwrap().get(0));
    }
    values
}

#[tokio::test]
async fn the_order_outlasts_the_owner() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.connect(1).await.batch_execute("CREATE SEQUENCE s").await.unwrap();
    assert_eq!(draw(&cluster, &[1, 2, 3]).await, [1, 2, 3]);
    let stopped = cluster.local.terminate(1, PATIENCE).await;
    assert!(cluster.expect(stopped).success());
    let mut values = draw(&cluster, &[2, 3]).await;
    assert_eq!(values, [4, 5]);
    cluster.restart(1).await;
    cluster.kill(2);
    values.extend(draw(&cluster, &[3, 1]).await);
    cluster.restart(2).await;
    values.extend(draw(&cluster, &[2, 3]).await);
    assert!(values.is_sorted_by(|a, b| a < b), "{values:?}");
}
