//! Statistics that gateways share through the store, and how they follow a table. Time is virtual.

use std::time::Duration;

use isochrone_base::{KeyRange, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::statistics::TableStatistics;
use isochrone_gateway::statistics;

use super::*;

const JOIN: &str = "EXPLAIN SELECT 1 FROM t x JOIN t y USING (g)";
const DISTINCT: &str = "SELECT n_distinct FROM pg_stats WHERE tablename = 't' AND attname = 'g'";
/// More turns of the runtime than the background work of these tests needs.
const TURNS: usize = 5_000;

async fn gateway(store: &TestStore) -> Client {
    Client::new(&database_on(store.clone())).await
}

async fn create(c: &mut Client, rows: usize) {
    c.ok("CREATE TABLE t (id int PRIMARY KEY, g int, v int); CREATE INDEX ON t (g)").await;
    c.ok(&format!("INSERT INTO t SELECT i, i % 5, 0 FROM generate_series(1, {rows}) i")).await;
}

async fn started(rows: usize) -> (TestStore, Client) {
    let store = TestStore::default();
    let mut c = gateway(&store).await;
    create(&mut c, rows).await;
    (store, c)
}

fn table(c: &Client) -> Arc<TableDescriptor> {
    c.session.names().snapshot.tables().find(|t| t.name == "t").unwrap().clone()
}

fn known(c: &Client) -> (Arc<TableStatistics>, u64) {
    c.session.database().statistics.get(&table(c)).unwrap()
}

/// The stored record, once background work has ended.
async fn record(store: &TestStore, table: &TableDescriptor) -> Option<Value> {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
    store.rows(KeyRange::prefix(&statistics::key(table.table_id))).await.pop().map(|(_, value)| value)
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_loads_instead_of_sampling() {
    for cause in ["ANALYZE t", JOIN] {
        let (store, mut c) = started(2_000).await;
        c.ok(cause).await;
        assert!(record(&store, &table(&c)).await.is_some());
        assert_eq!(c.session.database().statistics.remote_share(), 0.0);
        for first in [JOIN, DISTINCT, "SELECT reltuples FROM pg_class", "EXPLAIN SELECT v FROM t WHERE g = 9"]
        {
            c.ok("INSERT INTO t SELECT max(id) + 1 FROM t").await;
            let mut restarted = gateway(&store).await;
            restarted.ok(first).await;
            assert_eq!(known(&restarted).0.rows, 2_000.0, "{cause}; {first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn other_nodes_follow_analyze_at_once() {
    let stores = TestStore::cluster(2);
    let (mut a, mut b) = (gateway(&stores[0]).await, gateway(&stores[1]).await);
    create(&mut a, 200).await;
    a.ok("ANALYZE t").await;
    assert_eq!(b.rows(DISTINCT).await, ["5"]);
    a.ok("UPDATE t SET g = id % 7").await;
    a.ok("ANALYZE t").await;
    assert_eq!(b.rows(DISTINCT).await, ["7"]);
    assert_eq!(b.session.database().statistics.remote_share(), 0.5);
}

#[tokio::test(start_paused = true)]
async fn aged_statistics_stay_until_the_table_changes() {
    let (store, mut c) = started(2_000).await;
    c.ok("ANALYZE t").await;
    let before = (record(&store, &table(&c)).await, known(&c).1);
    c.ok("ANALYZE t").await;
    c.ok("DELETE FROM t WHERE id = 1").await;
    tokio::time::advance(Duration::from_secs(70)).await;
    c.ok(JOIN).await;
    assert_eq!((record(&store, &table(&c)).await, known(&c).1), before);

    c.ok("UPDATE t SET g = 9").await;
    tokio::time::advance(Duration::from_secs(70)).await;
    c.ok("EXPLAIN SELECT v FROM t WHERE g = 9").await;
    assert_eq!(known(&c).1, before.1, "the statement did not wait");
    record(&store, &table(&c)).await;
    assert_eq!(c.rows(DISTINCT).await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn small_samples_and_older_clusters_store_nothing() {
    let (store, mut c) = started(200).await;
    c.ok(JOIN).await;
    assert_eq!(record(&store, &table(&c)).await, None);
    let store = TestStore::upgrading(1).remove(0);
    let mut c = gateway(&store).await;
    create(&mut c, 200).await;
    c.ok("ANALYZE t").await;
    assert_eq!(record(&store, &table(&c)).await, None);
    assert!(known(&c).0.analyzed);
}

#[tokio::test(start_paused = true)]
async fn the_record_goes_with_the_rows() {
    for removal in ["TRUNCATE t", "DROP TABLE t"] {
        let (store, mut c) = started(200).await;
        c.ok("ANALYZE t").await;
        let table = table(&c);
        assert!(record(&store, &table).await.is_some());
        c.ok(removal).await;
        assert!(c.rows(DISTINCT).await.is_empty());
        isochrone_gateway::dropped::purge(c.session.database(), None).await.unwrap();
        assert_eq!(record(&store, &table).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_is_replaced() {
    let (store, mut c) = started(200).await;
    store.bulk_write(vec![(statistics::key(table(&c).table_id), vec![1, 1, 255].into())]).await.unwrap();
    assert!(c.rows(DISTINCT).await.is_empty());
    c.ok("ANALYZE t").await;
    assert_eq!(gateway(&store).await.rows(DISTINCT).await, ["5"]);
}

#[tokio::test(start_paused = true)]
async fn analyze_in_a_block_shows_others_no_uncommitted_rows() {
    let (store, mut c) = started(200).await;
    c.ok("BEGIN; UPDATE t SET g = 77; DO 'BEGIN ANALYZE t; END'").await;
    assert_eq!(c.rows(DISTINCT).await, ["5"]);
    c.ok("DROP TABLE t").await;
    create(&mut c, 300).await;
    c.ok("ANALYZE t").await;
    tokio::time::advance(Duration::from_secs(2)).await;
    c.ok(JOIN).await;
    assert_eq!(known(&c).0.rows, 300.0);
    assert_eq!(record(&store, &table(&c)).await, None);
    c.ok("ROLLBACK").await;
    assert_eq!(c.rows("SELECT count(*), max(g) FROM t").await, ["200|4"]);
}

#[tokio::test(start_paused = true)]
async fn expressions_of_indexes_are_sampled() {
    let (_, mut c) = started(200).await;
    let distinct = |c: &Client, key| known(c).0.expression(table(c).indexes[1].id, key).map(|e| e.distinct);
    c.ok("CREATE FUNCTION f(n int) RETURNS int IMMUTABLE RETURN n % 4").await;
    c.ok("ANALYZE t").await;
    c.ok("CREATE INDEX ON t (g, ((id + v) % 3), f(id))").await;
    c.ok(JOIN).await;
    assert_eq!([0, 1, 2].map(|key| distinct(&c, key)), [None, Some(3.0), None]);
    c.ok("ANALYZE t").await;
    assert_eq!(distinct(&c, 2), Some(4.0));
    // The table's owner computes them, not who runs ANALYZE.
    c.ok("CREATE ROLE ann; ALTER TABLE t OWNER TO ann; REVOKE ALL ON FUNCTION f FROM PUBLIC").await;
    c.ok("ANALYZE t").await;
    assert_eq!([1, 2].map(|key| distinct(&c, key)), [Some(3.0), None]);
}

#[tokio::test(start_paused = true)]
async fn a_sample_has_the_first_and_last_rows() {
    let (_, mut c) = started(30_000).await;
    c.ok(JOIN).await;
    let bounds = known(&c).0.column(&table(&c).columns[0]).unwrap().histogram.clone();
    assert_eq!((bounds.first(), bounds.last()), (Some(&Datum::Int4(1)), Some(&Datum::Int4(30_000))));
}

#[tokio::test(start_paused = true)]
async fn values_of_a_partitioned_table_are_not_stored() {
    let (store, mut c) = started(2_000).await;
    c.ok("ANALYZE t").await;
    c.ok("ALTER TABLE t PARTITION BY LIST (id) (PARTITION one VALUES IN (1))").await;
    c.ok("ANALYZE t").await;
    assert_eq!(record(&store, &table(&c)).await, None);
    assert_eq!(c.rows(DISTINCT).await, ["5"]);
}

#[tokio::test(start_paused = true)]
async fn a_column_that_was_rolled_back_leaves_no_statistics() {
    let (_, mut c) = started(100).await;
    c.ok("BEGIN; ALTER TABLE t ADD hidden text DEFAULT 'secret'; ANALYZE t; ROLLBACK").await;
    c.ok("ALTER TABLE t ADD shown text").await;
    assert_eq!(c.rows("SELECT count(*) FROM pg_stats WHERE attname = 'shown'").await, ["0"]);
}
