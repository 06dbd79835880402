//! Keys and leases outlast a backup and its restore, and a node that has lost its data.

use serde_json::json;

use super::{Client, Node, encoded, number, refused, three};
use crate::common::eventually;
use crate::common::queries::{answer, check, run, until};

const ALL: &str =
    "SELECT count(*), md5(string_agg(k::text, ',' ORDER BY key_bytes)) FROM isochrone.etcd_keys AS k";

/// Three files' worth of keys, some of them deleted or put again, and two leases of which one has a key.
fn fill(client: &Client) {
    for part in 0..30 {
        let put = |n| json!({"request_put": {"key": encoded(&format!("k/{}", part * 90 + n)), "value": encoded(&"v".repeat(4_000))}});
        client.must("kv/txn", json!({"success": Vec::from_iter((0..100).map(put))}));
    }
    client.must("kv/deleterange", super::prefixed("k/7"));
    client.must("lease/grant", json!({"ID": 5, "TTL": 600}));
    client.must("lease/grant", json!({"ID": -6, "TTL": 700}));
    client.must("kv/put", json!({"key": encoded("held"), "value": "/wA=", "lease": 5}));
}

#[tokio::test]
async fn a_backup_of_the_cluster_restores_keys_and_leases() {
    let dir = tempfile::tempdir().unwrap();
    let [source, target, used] = ["a", "b", "c"].map(|name| Node::start(&dir.path().join(name), &[]));
    let (into, sql) = (dir.path().join("backups").display().to_string(), source.server.connect().await);
    source.client().put("gone", "in the first backup only").unwrap();
    run(&sql, &format!("ALTER ROLE root SET etcd.auth = 'off'\nALTER ROLE root SET etcd.root = 'deleted'\nCREATE USER app ETCD READ PREFIX 'k/'\nCREATE TABLE t AS SELECT 1 AS n\nBACKUP CLUSTER INTO '{into}'")).await;
    source.client().must("kv/deleterange", json!({"key": encoded("gone")}));
    fill(&source.client());
    run(&sql, &format!("BACKUP CLUSTER INTO LATEST IN '{into}'\nVERIFY BACKUPS IN '{into}'")).await;
    let (saved, last) = (answer(&sql, ALL).await, source.client().put("late", "").unwrap());

    used.client().put("mine", "1").unwrap();
    let sql = used.server.connect().await;
    check(&sql, &format!("RESTORE CLUSTER FROM '{into}' => 55000\nSELECT key FROM isochrone.etcd_keys => mine\nTABLE t => 42P01")).await;

    let (client, sql) = (target.client(), target.server.connect().await);
    let mut watch = client.watch(super::prefixed("k/"));
    run(&sql, &format!("RESTORE CLUSTER FROM '{into}'")).await;
    assert_eq!(answer(&sql, ALL).await, saved);
    check(
        &sql,
        "SELECT id, ttl_seconds, remaining_seconds > ttl_seconds - 60 FROM isochrone.etcd_leases ORDER BY id => -6|700|t;5|600|t
        SELECT role, access FROM isochrone.etcd_permissions => app|read
        SELECT count(*) FROM pg_db_role_setting => 0
        TABLE t => 1",
    )
    .await;
    // Clients that remember revisions of the source hear that these are gone, and never see one of them again.
    assert!(client.put("new", "").unwrap() > last);
    refused(client.call("kv/range", json!({"key": encoded("held"), "revision": last})), "has been compacted");
    let ended = watch.next();
    assert!(number(&ended["compact_revision"]) > 0 || ended["error"]["code"] == 14, "{ended}");
    client.must("lease/revoke", json!({"ID": 5}));
    check(&sql, "SELECT count(*) FROM isochrone.etcd_keys WHERE key = 'held' => 0").await;
}

#[tokio::test]
async fn a_replica_that_is_lost_is_filled_again() {
    let (mut cluster, _ports, clients) = three().await;
    let members =
        || clients[0].must("cluster/member/list", json!({}))["members"].as_array().map_or(0, Vec::len);
    eventually(members, |count| *count == 3).await;
    fill(&clients[0]);
    let node = number(&clients[2].must("maintenance/status", json!({}))["header"]["member_id"]) as u32;
    let sql = cluster.connect(node % 3 + 1).await;
    let before = answer(&sql, ALL).await;

    cluster.kill(node);
    std::fs::remove_dir_all(cluster.local.node(node).data.join("wal")).unwrap();
    cluster.restart(node).await;
    let agreeing = "SELECT count(*) FROM isochrone.checksums JOIN isochrone.placement USING (shard) WHERE agrees AND start_key = '/etcd'";
    until(&sql, agreeing, "3").await;
    let sql = cluster.connect(node).await;
    until(&sql, ALL, &before).await;
    let revision = eventually(|| clients[2].put("after", "1"), Result::is_ok).await.unwrap();
    assert_eq!(
        number(&clients[1].must("kv/range", json!({"key": encoded("after")}))["kvs"][0]["mod_revision"]),
        revision
    );
    check(&sql, "SELECT count(*) > 0 FROM isochrone.wal WHERE kind = 'append' AND keys > 0 => t").await;
}
