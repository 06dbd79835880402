//! Watchers that resume from old revisions, and watchers whose node loses the majority.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Node, decoded, encoded, number, prefixed, three};
use crate::common::eventually;

#[test]
fn watchers_that_resume_get_exactly_their_changes() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), &[]);
    let (client, mut history) = (node.client(), Vec::new());
    // Several segments of the index, and one revision whose previous values are large.
    for part in 0..60 {
        let keys = Vec::from_iter((0..50).map(|n| format!("k/{:03}", (part * 31 + n * 7) % 400)));
        let value = encoded(&"v".repeat(if part == 30 { 20_000 } else { 1_000 }));
        let put = |key: &String| json!({"request_put": {"key": encoded(key), "value": value}});
        let done = client.must("kv/txn", json!({"success": Vec::from_iter(keys.iter().map(put))}));
        history.extend(keys.into_iter().map(|key| (number(&done["header"]["revision"]), key)));
    }
    let watchers = Vec::from_iter((1..=100).map(|id: i64| {
        let prefix = format!("k/{:03}", id * 3)[..if id % 10 == 0 { 3 } else { 5 }].to_owned();
        (id, prefix, 2 + id * 17 % 40)
    }));
    let (mut requests, mut expected) = (String::new(), BTreeMap::new());
    for (id, prefix, from) in &watchers {
        let mut create = prefixed(prefix);
        (create["watch_id"], create["start_revision"]) = (json!(id), json!(from));
        create["prev_kv"] = json!(id % 2 == 0);
        requests += &json!({"create_request": create}).to_string();
        let own = history.iter().filter(|(at, key)| at >= from && key.starts_with(prefix));
        own.for_each(|change| expected.entry(*id).or_insert_with(Vec::new).push(change.clone()));
    }
    // A report of progress follows all events.
    let mut responses = client.stream("watch", &(requests + r#"{"progress_request": {}}"#));
    let mut found = BTreeMap::new();
    loop {
        let response = responses.next();
        assert!(response["error"].is_null() && response["canceled"].is_null(), "{response}");
        let id = number(&response["watch_id"]);
        if id == -1 {
            break;
        }
        for event in response["events"].as_array().into_iter().flatten() {
            let change = (number(&event["kv"]["mod_revision"]), decoded(&event["kv"]["key"]));
            assert_eq!(event["prev_kv"].is_object(), id % 2 == 0 && number(&event["kv"]["version"]) > 1);
            found.entry(id).or_insert_with(Vec::new).push(change);
        }
    }
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_watch_outlasts_a_lost_majority_unless_it_requires_a_leader() {
    let (mut cluster, _ports, clients) = three().await;
    let client = &clients[0];
    eventually(|| client.put("k", "before"), Result::is_ok).await.unwrap();
    let node = number(&client.must("maintenance/status", json!({}))["header"]["member_id"]) as u32;
    let key = json!({"key": encoded("k")});
    let mut patient = client.watch(key.clone());
    let mut impatient = client.with("Grpc-Metadata-Hasleader: true").watch(key.clone());

    let others = Vec::from_iter(cluster.nodes().into_iter().filter(|other| *other != node));
    cluster.kill_at_once(&others);
    assert_eq!(impatient.next()["error"]["code"], 14);
    // The node cannot know the roles any more. Each such read waits as long as the streams' own checks do.
    let read = || client.call("kv/range", json!({"key": encoded("k"), "serializable": true}));
    for _ in 0..2 {
        eventually(read, Result::is_err).await.unwrap_err();
    }
    for other in others {
        cluster.restart(other).await;
    }
    eventually(|| client.put("k", "after"), Result::is_ok).await.unwrap();
    let response = patient.next();
    assert_eq!(decoded(&response["events"][0]["kv"]["value"]), "after", "{response}");
}
