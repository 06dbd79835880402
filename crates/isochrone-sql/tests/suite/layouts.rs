//! The layouts of the store on which each script runs. Its answers must be the same on all of them.

use isochrone_base::KeyRange;

use super::*;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Layout {
    /// All tables lie in one shard, which the gateway leads.
    Plain,
    /// Shards hold a few rows and count as remote. Scans are pushed down, and commits staged, early.
    Tiny,
    /// The database has a slot, so transactions keep journals.
    Journaled,
}

pub const LAYOUTS: [Layout; 3] = [Layout::Plain, Layout::Tiny, Layout::Journaled];

pub struct Fixture {
    layout: Layout,
    stores: Vec<TestStore>,
    pub gateways: Vec<Arc<Frontend>>,
}

impl Layout {
    pub async fn start(self, nodes: u32) -> Fixture {
        let stores =
            TestStore::cluster_with(nodes, Options { tiny: self == Layout::Tiny, ..Options::default() });
        let gateways = Vec::from_iter(stores.iter().cloned().map(database_on));
        if self == Layout::Journaled {
            let slot = "SELECT pg_create_logical_replication_slot('unread', 'test_decoding')";
            Client::new(&gateways[0]).await.ok(slot).await;
        }
        Fixture { layout: self, stores, gateways }
    }

    /// The only session of a new node.
    pub async fn client(self) -> Client {
        self.start(1).await.client(0).await
    }
}

impl Fixture {
    pub async fn client(&self, node: usize) -> Client {
        self.client_in(node, "isochrone").await
    }

    pub async fn client_in(&self, node: usize, database: &str) -> Client {
        let mut client = Client::login(&self.gateways[node], "root", database).await;
        if self.layout == Layout::Tiny {
            client.session.set_initial("pushdown_after_rows", "1").unwrap();
            client.splits = Some(self.stores[node].clone());
        }
        client
    }
}

#[tokio::test(start_paused = true)]
async fn each_layout_takes_the_paths_that_it_is_for() {
    for layout in LAYOUTS {
        let fixture = layout.start(1).await;
        let (store, mut c) = (&fixture.stores[0], fixture.client(0).await);
        c.ok("CREATE TABLE t (k int PRIMARY KEY, v int)").await;
        for k in 1..=30 {
            c.ok(&format!("INSERT INTO t VALUES ({k}, 0)")).await;
        }
        c.ok("UPDATE t SET v = k WHERE k > 20").await;
        assert_eq!(c.rows("SELECT sum(v) FROM t WHERE v > 28").await, ["59"]);
        let has_many_shards = store.shards(KeyRange::all()).await.unwrap().len() > 30;
        let has_staged = store.wal(usize::MAX).await.unwrap().iter().any(|entry| entry.kind == "stage");
        let paths =
            [has_many_shards, has_staged, store.pushed_down_rows() > 0, store.single_row_writes() > 0];
        assert_eq!(paths, [layout == Layout::Tiny; 4], "{layout:?}");
        let journals = isochrone_log::journal::span(fixture.gateways[0].catalog().current().database);
        assert_eq!(store.rows(journals).await.len() > 30, layout == Layout::Journaled, "{layout:?}");
    }
}
