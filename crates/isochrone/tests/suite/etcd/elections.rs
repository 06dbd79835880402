//! The services Lock and Election.

use serde_json::json;

use super::{Node, decoded, encoded, number, prefixed, refused};

#[test]
fn a_lock_passes_to_who_waits_when_its_lease_ends() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let (client, name) = (node.client(), encoded("job"));
    for id in [1, 2, 3] {
        client.must("lease/grant", json!({"ID": id, "TTL": 600}));
    }
    let mut leaders = client.stream("election/observe", &json!({"name": name}).to_string());
    let first = client.must("election/campaign", json!({"name": name, "lease": 1, "value": encoded("one")}));
    assert_eq!(decoded(&leaders.next()["kv"]["value"]), "one");
    let mut keys = client.watch(prefixed("job/"));
    std::thread::scope(|threads| {
        let [gives_up, waits] = [2, 3].map(|lease| {
            let (client, name) = (&client, &name);
            let waiter =
                threads.spawn(move || client.call("lock/lock", json!({"name": name, "lease": lease})));
            assert_eq!(decoded(&keys.next()["events"][0]["kv"]["key"]), format!("job/{lease}"));
            waiter
        });
        client.must("lease/revoke", json!({"ID": 2}));
        refused(gives_up.join().unwrap(), "session is expired");
        client.must("election/proclaim", json!({"leader": first["leader"], "value": encoded("still one")}));
        assert_eq!(decoded(&leaders.next()["kv"]["value"]), "still one");
        let revoked = client.must("lease/revoke", json!({"ID": 1}));
        let lock = waits.join().unwrap().unwrap();
        assert!(number(&lock["header"]["revision"]) >= number(&revoked["header"]["revision"]));
        assert_eq!(decoded(&leaders.next()["kv"]["key"]), "job/3");
        refused(client.call("election/proclaim", json!({"leader": first["leader"]})), "not leader");
        client.must("lock/unlock", json!({"key": lock["key"]}));
        refused(client.call("election/leader", json!({"name": name})), "no leader");
    });
}
