//! `--default-isolation` and `--postgres` on `start` and `init`.

use tokio_postgres::Client;

use crate::common::cluster::Cluster;
use crate::common::{Server, isochrone};

async fn show(client: &Client, what: &str) -> String {
    client.query_one(&format!("SHOW {what}"), &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn a_node_keeps_the_level_over_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let by_sql = "SET CLUSTER SETTING default_transaction_isolation = 'serializable'";
    for (flags, level, then) in [
        (&["--default-isolation", "read-committed"][..], "read committed", ""),
        (&[], "read committed", ""),
        (&["--default-isolation", "repeatable-read"], "repeatable read", by_sql),
        (&["--default-isolation", "repeatable-read"], "serializable", ""),
    ] {
        let server = Server::start_with(dir.path(), flags);
        let client = server.connect().await;
        assert_eq!(show(&client, "transaction_isolation").await, level, "{flags:?}");
        assert_eq!(show(&client, "CLUSTER SETTING default_transaction_isolation").await, level);
        client.batch_execute(then).await.unwrap();
        server.kill();
    }
}

#[tokio::test]
async fn init_sets_the_level_of_every_node() {
    let cluster = Cluster::start(&[]).await;
    let address = cluster.local.node(2).cluster.to_string();
    let init = || {
        isochrone()
            .args(["init", "--cluster", &address, "--default-isolation", "read-committed"])
            .output()
            .unwrap()
    };
    assert!(init().status.success());
    for node in cluster.nodes() {
        assert_eq!(show(&cluster.connect(node).await, "transaction_isolation").await, "read committed");
    }
    let by_sql = "SET CLUSTER SETTING default_transaction_isolation = 'repeatable read'";
    cluster.connect(3).await.batch_execute(by_sql).await.unwrap();
    let refused = init();
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("has no effect"));
    assert_eq!(show(&cluster.connect(1).await, "transaction_isolation").await, "repeatable read");
}

#[tokio::test]
async fn postgres_18_brings_its_level_and_stays_over_restarts() {
    let dir = tempfile::tempdir().unwrap();
    for (flags, version, level) in [
        (&["--postgres", "18"][..], "180000", "read committed"),
        (&[], "180000", "read committed"),
        (&["--postgres", "15"], "150000", "serializable"),
        (&["--postgres", "18", "--default-isolation", "serializable"], "180000", "serializable"),
    ] {
        let server = Server::start_with(dir.path(), flags);
        let client = server.connect().await;
        assert_eq!(show(&client, "server_version_num").await, version, "{flags:?}");
        assert_eq!(show(&client, "transaction_isolation").await, level, "{flags:?}");
        assert_eq!(show(&client, "CLUSTER SETTING default_transaction_isolation").await, level);
        server.kill();
    }
}
