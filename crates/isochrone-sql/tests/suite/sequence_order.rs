//! One sequence at three gateways. Time is the runtime's, and stands still while anybody has something to do.

use std::sync::atomic::{AtomicI64, Ordering};

use isochrone_base::KeyRange;
use isochrone_gateway::sequences::{HANDOVER_AFTER, LEASE, owner_key};

use super::*;

struct Cluster {
    stores: Vec<TestStore>,
    gateways: Vec<Arc<Frontend>>,
    clients: Vec<Client>,
}

impl Cluster {
    async fn with(schema: &str) -> Cluster {
        Cluster::on(TestStore::cluster(3), schema).await
    }

    async fn on(stores: Vec<TestStore>, schema: &str) -> Cluster {
        let gateways: Vec<_> = stores.iter().map(|store| database_on(store.clone())).collect();
        let mut clients = Vec::new();
        for gateway in &gateways {
            clients.push(Client::new(gateway).await);
        }
        clients[0].ok(schema).await;
        Cluster { stores, gateways, clients }
    }

    async fn value(&mut self, node: usize, sql: &str) -> i64 {
        self.clients[node].rows(sql).await[0].parse().unwrap()
    }

    /// One value of the sequence `s` at each of these nodes.
    async fn draw(&mut self, nodes: &[usize]) -> Vec<i64> {
        let mut values = Vec::new();
        for node in nodes {
            values.push(self.value(*node, "select nextval('s')").await);
        }
        values
    }

    /// The stored owners of all sequences, as positions among the gateways.
    async fn owners(&self) -> Vec<u8> {
        let rows = self.stores[0].rows(KeyRange::prefix(&owner_key(0)[..2])).await;
        rows.iter().map(|(_, row)| row[0] - 1).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn values_come_in_order_and_without_gaps() {
    let mut c = Cluster::with("create sequence s").await;
    assert_eq!(c.draw(&[0, 1, 2].repeat(40)).await, Vec::from_iter(1..=120));
    // The owner keeps its block while it is idle.
    tokio::time::sleep(LEASE * 4).await;
    assert_eq!(c.draw(&[1, 2, 0]).await, [121, 122, 123]);
    for node in 0..3 {
        assert_eq!(c.value(node, "select last_value from s").await, 123);
        assert_eq!(c.value(node, "select last_value from pg_sequences").await, 123);
    }
    c.clients[1].ok("select setval('s', 7)").await;
    assert_eq!(c.draw(&[2, 0, 1]).await, [8, 9, 10]);
    c.clients[2].ok("alter sequence s increment 10").await;
    assert_eq!(c.draw(&[1, 0, 2]).await, [20, 30, 40]);
}

#[tokio::test(start_paused = true)]
async fn statements_draw_only_what_they_use() {
    let mut c = Cluster::with("create sequence s; create table t (id int default nextval('s'), n int)").await;
    let mut last = c.draw(&[0]).await[0];
    for (sql, used) in [
        ("insert into t (n) select generate_series(1, 50)", 50),
        ("insert into t values (default, 1), (-1, 2), (default, 3)", 2),
        ("select case when g = 2 then nextval('s') end from generate_series(1, 3) g", 1),
        ("select coalesce(1, nextval('s'))", 0),
        ("select sum(nextval('s')) from generate_series(1, 3)", 3),
    ] {
        c.clients[1].ok(sql).await;
        last += used + 1;
        assert_eq!(c.draw(&[0]).await, [last], "{sql}");
    }
    // What a failed statement has drawn is not used later.
    assert!(
        c.clients[1]
            .run("select nextval('s') / (g - 1) from generate_series(1, 9) g")
            .await
            .contains("22012")
    );
    assert!(c.draw(&[0, 1]).await.is_sorted());
}

#[tokio::test(start_paused = true)]
async fn the_only_user_becomes_the_owner() {
    let mut c = Cluster::with("create sequence s").await;
    let mut values = c.draw(&[0]).await;
    assert_eq!(c.owners().await, [0]);
    values.extend(c.draw(&[2; HANDOVER_AFTER as usize + 2]).await);
    assert_eq!(c.owners().await, [2]);
    values.extend(c.draw(&[1, 0]).await);
    c.gateways[2].sequences().resign().await;
    assert!(c.owners().await.is_empty());
    values.extend(c.draw(&[1, 0]).await);
    assert_eq!(values, Vec::from_iter(1..=i64::from(HANDOVER_AFTER) + 7));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_owner_drops_its_block() {
    let mut c = Cluster::with("create sequence s").await;
    let mut values = c.draw(&[0, 1]).await;
    c.stores[0].set_reachable(false);
    values.extend(c.draw(&[1, 2]).await);
    assert_eq!(c.owners().await, [1]);
    c.stores[0].set_reachable(true);
    values.extend(c.draw(&[0, 1]).await);
    c.stores[1].set_reachable(false);
    values.extend(c.draw(&[0, 2]).await);
    assert_eq!(c.owners().await, [0]);
    assert!(values.is_sorted_by(|a, b| a < b), "{values:?}");
}

#[tokio::test(start_paused = true)]
async fn sessions_that_share_rounds_keep_the_order() {
    let c = Cluster::with("create sequence s").await;
    let highest = Arc::new(AtomicI64::new(0));
    let mut sessions = tokio::task::JoinSet::new();
    for gateway in c.gateways.iter().cycle().take(12) {
        let (mut client, highest) = (Client::new(gateway).await, highest.clone());
        sessions.spawn(async move {
            let mut values = Vec::new();
            for _ in 0..50 {
                let floor = highest.load(Ordering::Relaxed);
                let value: i64 = client.rows("select nextval('s')").await[0].parse().unwrap();
                assert!(value > floor, "{value} after {floor}");
                highest.fetch_max(value, Ordering::Relaxed);
                values.push(value);
                tokio::task::yield_now().await;
            }
            values
        });
    }
    let mut values = sessions.join_all().await.concat();
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(1..=600));
}

#[tokio::test(start_paused = true)]
async fn caches_row_ids_and_older_clusters_have_no_owner() {
    let mut c = Cluster::on(TestStore::upgrading(3), "create sequence old").await;
    let before = [c.value(0, "select nextval('old')").await, c.value(1, "select nextval('old')").await];
    assert_eq!((before, c.owners().await), ([1, 33], vec![]));
    c.stores[0].finish_upgrade();
    c.clients[0].ok("create sequence s cache 50; create table keyless (n int)").await;
    assert_eq!(c.draw(&[0, 1, 0]).await, [1, 51, 2]);
    c.clients[1].ok("insert into keyless values (1)").await;
    assert!(c.owners().await.is_empty());
    assert_eq!(
        [c.value(0, "select nextval('old')").await, c.value(1, "select nextval('old')").await],
        [65, 66]
    );
    c.clients[0].ok("alter sequence s cache 1").await;
    assert_eq!(c.draw(&[1, 0, 2]).await, [101, 102, 103]);
}
