//! A vector index grows from nothing under writers at all gateways, and outlasts the nodes that maintain it.

use std::ops::Range;

use tokio_postgres::Client;

use crate::common::cluster::Cluster;

/// How many rows the index and the table have, and the sums of their ids, at one snapshot.
const TOTALS: &str = "SELECT (SELECT (count(*), sum(id))::text FROM t), (count(*), sum(id))::text \
                      FROM (SELECT id FROM t ORDER BY v <-> '[0,0,0]' LIMIT 1000000) found";

async fn write(cluster: &Cluster, node: u32, rounds: Range<u32>) {
    let client = cluster.connect(node).await;
    let settings = "SET default_transaction_isolation = 'read committed'; SET enable_seqscan = off";
    client.batch_execute(settings).await.unwrap();
    for round in rounds {
        let (own, first) = (node * 100_000, node * 100_000 + round * 100);
        let changes = format!(
            "BEGIN; INSERT INTO t SELECT g, ARRAY[sin(g), sin(g * 1.7), {round}] \
             FROM generate_series({first}, {first} + 99) g; \
             UPDATE t SET v = v + v WHERE id BETWEEN {own} AND {first} AND id % 23 = {round}; \
             DELETE FROM t WHERE id BETWEEN {own} AND {first} AND id % 29 = {round}; COMMIT"
        );
        client.batch_execute(&changes).await.unwrap();
        if round % 3 == node % 3 {
            client.batch_execute("VACUUM t").await.unwrap();
        }
        let totals = client.query_one(TOTALS, &[]).await.unwrap();
        assert_eq!(totals.get::<_, &str>(0), totals.get::<_, &str>(1));
    }
}

async fn count(client: &Client, relation: &str) -> i64 {
    client.query_one(&format!("SELECT count(*) FROM {relation}"), &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn no_row_is_lost_while_lists_change() {
    let mut cluster = Cluster::start(&[]).await;
    let create = "CREATE EXTENSION vector; CREATE TABLE t (id int PRIMARY KEY, v vector(3)); \
                  CREATE INDEX ON t USING hnsw (v vector_l2_ops)";
    cluster.connect(1).await.batch_execute(create).await.unwrap();
    cluster.connect(1).await.batch_execute("ALTER TABLE t SPLIT AT VALUES (200000), (300000)").await.unwrap();
    tokio::join!(write(&cluster, 1, 0..8), write(&cluster, 2, 0..8), write(&cluster, 3, 0..8));
    cluster.kill_all();
    cluster.restart_all().await;
    let client = cluster.connect(2).await;
    client.batch_execute("VACUUM t").await.unwrap();
    assert!(count(&client, "t").await > 2_000);
    assert_eq!(count(&client, "isochrone.index_faults").await, 0);
}
