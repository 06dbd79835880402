//! Bad requests, slow watchers and a full store get clear answers, and harm nobody else.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use serde_json::json;

use super::{Node, decoded, encoded, number, prefixed, refused};
use crate::common::queries::{check, until};
use crate::common::{eventually, http_get};

#[tokio::test]
async fn bad_requests_get_errors_and_the_node_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let client = node.client();
    for (body, why) in [
        ("[1]", "is an object"),
        ("{\"key\":", "middle of a message"),
        ("{\"key\": 5}", "key: expected a string in base64"),
    ] {
        let response = client.stream("kv/put", body).next();
        assert!(response["code"] == 3 && response["error"].as_str().unwrap().contains(why), "{response}");
    }
    refused(client.put(&"k".repeat(16_385), ""), "a key may have 16384 bytes");
    refused(client.put("k", &"v".repeat(1_600_000)), "request is too large");
    let nested = (0..33).fold(json!({}), |txn, _| json!({"success": [{"request_txn": txn}]}));
    refused(client.call("kv/txn", nested), "may be nested 32 deep");
    for path in ["maintenance/snapshot", "cluster/member/add", "maintenance/hashkv", "kv/nothing"] {
        refused(client.call(path, json!({})), &format!("/v3/{path} is not supported"));
    }
    let (key, extreme) = (encoded("k"), [i64::MIN, i64::MAX]);
    for n in extreme {
        let _answered =
            client.call("kv/range", json!({"key": key, "limit": n, "revision": n, "sort_target": 3}));
        let _answered = client.call("kv/compaction", json!({"revision": n}));
        let _answered = client.call("lease/grant", json!({"ID": n, "TTL": n}));
        let _answered =
            client.call("watch", json!({"create_request": {"key": key, "start_revision": n, "watch_id": n}}));
    }
    for garbage in [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\x01\xff\xff\xff\xff\xff"[..],
        b"\x16\x03\x01\0\x02no",
        b"\0\0\0\0\r\n\r\n",
    ] {
        let mut socket = TcpStream::connect(node.port.address()).unwrap();
        socket.write_all(garbage).and(socket.shutdown(Shutdown::Write)).unwrap();
        let _closed = socket.read_to_end(&mut Vec::new());
    }
    assert_eq!(client.put("k", "v"), Ok(2));
    assert_eq!(http_get(node.port.address(), "/health").0, 200);
    let counted = r#"isochrone_etcd_requests_total{method="Put",code="OK"} 1"#;
    eventually(
        || node.server.http_get("/metrics").1,
        |text| text.contains(counted) && text.contains("isochrone_etcd_keys 1"),
    )
    .await;
    assert!(node.server.http_get("/etcd").1.contains("size with history"));
}

#[test]
fn a_slow_watcher_delays_nobody_and_misses_nothing() {
    const PUTS: i64 = 120;
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let client = node.client();
    let [mut slow, mut too_slow, mut quick] = [(); 3].map(|()| client.watch(prefixed("k")));
    // Far more than the node keeps in memory, or the sockets hold.
    let value = "v".repeat(300_000);
    for revision in 2..2 + PUTS {
        assert_eq!(client.put("k", &value), Ok(revision));
        assert_eq!(number(&quick.next()["header"]["revision"]), revision);
    }
    let mut revisions = Vec::new();
    while revisions.last() != Some(&(PUTS + 1)) {
        revisions.extend(
            slow.next()["events"]
                .as_array()
                .unwrap()
                .iter()
                .map(|event| number(&event["kv"]["mod_revision"])),
        );
    }
    assert_eq!(revisions, Vec::from_iter(2..2 + PUTS));
    client.must("kv/compaction", json!({"revision": PUTS, "physical": true}));
    let cancel =
        std::iter::repeat_with(|| too_slow.next()).find(|response| response["events"].is_null()).unwrap();
    assert_eq!((&cancel["canceled"], number(&cancel["compact_revision"])), (&json!(true), PUTS));
}

#[tokio::test]
async fn a_full_store_takes_writes_again_after_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let (client, sql) = (node.client(), node.server.connect().await);
    check(&sql, "SET CLUSTER SETTING etcd_quota = '1MB'").await;
    until(&sql, "SELECT quota_bytes FROM isochrone.etcd_status", "1048576").await;
    let value = "v".repeat(10_000);
    let refusal = (0..200).find_map(|_| client.put("k", &value).err());
    assert_eq!(refusal.as_deref(), Some("etcdserver: mvcc: database space exceeded"));
    assert_eq!(client.must("maintenance/alarm", json!({}))["alarms"][0]["alarm"], "NOSPACE");
    let probes = ["/health", "/health?exclude=NOSPACE", "/readyz", "/livez"];
    assert_eq!(probes.map(|path| http_get(node.port.address(), path).0), [503, 200, 200, 200]);
    assert_eq!(
        decoded(&client.must("kv/range", json!({"key": encoded("k"), "revision": 2}))["kvs"][0]["value"]),
        value
    );
    check(&sql, "SET CLUSTER SETTING etcd_retention = '1s'").await;
    until(&sql, "SELECT bytes < 20000 FROM isochrone.etcd_status", "t").await;
    client.put("k", &value).unwrap();
    assert!(client.must("maintenance/alarm", json!({}))["alarms"].is_null());
}

#[test]
fn leases_end_beside_deletions_that_overlap() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let client = node.client();
    for part in 0..40 {
        let put = |n| json!({"request_put": {"key": encoded(&format!("k/{part}/{n}"))}});
        client.must("kv/txn", json!({"success": Vec::from_iter((0..100).map(put))}));
    }
    client.must("lease/grant", json!({"ID": 1, "TTL": 2}));
    client.must("kv/put", json!({"key": encoded("leased"), "value": encoded("v"), "lease": 1}));
    let (mut watch, has_ended) = (client.watch(prefixed("leased")), std::sync::OnceLock::new());
    std::thread::scope(|threads| {
        for _ in 0..6 {
            // Each takes several entries, for the deleted keys that it passes.
            threads.spawn(|| {
                (0..100_000)
                    .take_while(|_| has_ended.get().is_none())
                    .for_each(|_| drop(client.must("kv/deleterange", prefixed("k/"))))
            });
        }
        let event = std::panic::catch_unwind(move || watch.next());
        has_ended.get_or_init(|| ());
        assert_eq!(event.unwrap()["events"][0]["type"], "DELETE");
    });
}
