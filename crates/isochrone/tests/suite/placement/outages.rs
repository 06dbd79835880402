//! What health checks, metrics, system tables, the console and `isochrone doctor` say when nodes fail.

use super::*;
use crate::common::{eventually, http_get};

const PLACED: &str = "SELECT DISTINCT voters, state FROM isochrone.placement ORDER BY 1";

impl Nodes {
    /// Waits until a page of a node has all these texts.
    async fn shows(&self, node: usize, path: &str, texts: &[&str]) {
        let page = || http_get(self.addresses(node)[1], path).1;
        eventually(page, |page| texts.iter().all(|text| page.contains(text))).await;
    }

    /// Waits until the HTTP port of a node that may not serve is open.
    async fn listens(&self, node: usize) {
        eventually(|| std::net::TcpStream::connect(self.addresses(node)[1]), Result::is_ok).await.unwrap();
    }

    fn probes(&self, node: usize) -> [(u16, String); 2] {
        ["/health/live", "/health/ready"].map(|path| http_get(self.addresses(node)[1], path))
    }

    /// Waits until the doctor names these of the alerts about nodes and shards, and returns its report.
    async fn diagnosis(&self, node: usize, alerts: &[&str]) -> String {
        let report = || self.command(node, "doctor").unwrap_or_else(|report| report);
        let is_expected = |report: &String| {
            let named = report.lines().filter_map(|line| line.strip_prefix("  Runbook: Isochrone"));
            let named = named.filter(|alert| alert.starts_with("Node") || alert.starts_with("Shards"));
            !report.starts_with("isochrone:") && named.eq(alerts.iter().copied())
        };
        eventually(report, is_expected).await
    }
}

#[tokio::test]
async fn every_view_tells_of_an_outage() {
    let mut nodes = Nodes::start(3).await;
    nodes.sql(1, "CREATE TABLE t (k text PRIMARY KEY); INSERT INTO t VALUES ('private')").await;
    nodes.sql(1, "ALTER TABLE t SPLIT AT VALUES ('private')").await;
    nodes.sql(1, "ALTER TABLE t CONFIGURE ZONE USING num_replicas = 1, constraints = '[+zone=z3]'").await;
    nodes.until(1, PLACED, "{1,2,3}|in place; {3}|in place").await;
    nodes.diagnosis(1, &[]).await;
    let (ok, not_ready) = ((200, "ok\n".to_string()), (503, "not ready\n".to_string()));
    assert_eq!(nodes.probes(1), [ok.clone(), ok.clone()]);
    nodes
        .shows(1, "/metrics", &["nodes{state=\"live\"} 3\n", "shards_unavailable 0\n", "replicated 0\n"])
        .await;

    nodes.command(1, "node drain 2").unwrap();
    assert_eq!(nodes.probes(2), [ok.clone(), not_ready.clone()]);
    nodes.command(1, "node recommission 2").unwrap();
    assert_eq!(nodes.probes(2), [ok.clone(), ok.clone()]);

    // The third is that of the zone's journals.
    let of_t = "FROM isochrone.placement WHERE voters = '{3}'";
    nodes.until(1, &format!("SELECT count(leader) {of_t}"), "3").await;
    let shard = nodes.sql(1, &format!("SELECT min(shard) {of_t}")).await;
    nodes.kill(3);
    let lost = "state ~ '^unavailable for at least [0-9]+ s: node 3 does not answer$'";
    nodes.until(1, &format!("SELECT count(*), min(shard) {of_t} AND {lost}"), &format!("3|{shard}")).await;
    nodes.shows(1, "/health", &["ok\nmost voters of 3 shards do not answer"]).await;
    nodes.shows(2, "/metrics", &["nodes{state=\"dead\"} 1\n", "shards_unavailable 3\n"]).await;
    nodes.shows(1, "/", &["Clients are affected.", "Node 3 is dead", "<h2>Unavailable shards"]).await;
    nodes.diagnosis(2, &["ShardsUnavailable", "NodeDead", "ShardsUnderReplicated"]).await;
    assert!(
        nodes.command(1, &format!("placement explain {shard}")).unwrap().contains("node 3 does not answer")
    );

    nodes.kill(2);
    let report = nodes.diagnosis(1, &["ShardsUnavailable", "NodeNotServing", "NodeDead", "NodeDead"]).await;
    assert!(report.contains("nodes 2, 3 do not answer"), "{report}");
    assert_eq!(nodes.probes(1), [ok, not_ready]);
    nodes.shows(1, "/", &["<b>1</b> node up", "dead for", "what this node knew last"]).await;
    nodes.shows(1, "/metrics", &["nodes{state=\"dead\"} 2\n", "isochrone_node_serving 0\n"]).await;

    nodes.spawn(2);
    nodes.up(3).await;
    nodes.diagnosis(1, &[]).await;
    let path = nodes.dir.path().join("bundle");
    let write =
        || nodes.command(1, &format!("doctor --bundle {}", path.display())).unwrap_or_else(|said| said);
    assert!(write().contains("The bundle is in") && write().contains("File exists"));
    let bundle = std::fs::read_to_string(&path).unwrap();
    assert!((1..=3).all(|node| bundle.contains(&format!("== Node {node}, Isochrone"))), "{bundle}");
    assert!(bundle.contains(&format!("shard {shard}")) && !bundle.contains("private"), "{bundle}");
}

#[tokio::test]
async fn the_doctor_reports_a_node_that_was_just_killed_once() {
    let mut nodes = Nodes::start(3).await;
    nodes.until(1, PLACED, "{1,2,3}|in place").await;
    nodes.diagnosis(1, &[]).await;
    nodes.kill(3);
    // Only the first report counts: two seconds later, node 3 is no longer asked.
    let report = nodes.command(1, "doctor").unwrap_or_else(|report| report);
    assert_eq!(report.matches("Node 3 is dead").count(), 1, "{report}");
    assert!(!report.contains("Node 3 could not be checked"), "{report}");
}

#[tokio::test]
async fn a_dead_node_is_listed_with_its_replicas_until_they_have_moved() {
    async fn lists(nodes: &Nodes, node: &str, state_leaders_replicas: [&str; 3]) {
        let is_expected = |line: &str| {
            let cells = Vec::from_iter(line.split('|').map(str::trim));
            cells[0] == node && cells.ends_with(&state_leaders_replicas)
        };
        eventually(|| nodes.command(1, "node ls").unwrap(), |list| list.lines().any(is_expected)).await;
    }
    let of_third = "SELECT replicas FROM isochrone.nodes WHERE node = 3 AND uptime IS NULL";
    let mut nodes = Nodes::start(3).await;
    nodes.until(1, PLACED, "{1,2,3}|in place").await;
    nodes.kill(3);
    lists(&nodes, "3", ["dead", "0", "2"]).await;
    nodes.until(1, of_third, "2").await;

    nodes.up(4).await;
    nodes.command(1, "node replace 3 4 --wait 60").unwrap();
    lists(&nodes, "3", ["dead", "0", "0"]).await;
    nodes.until(1, of_third, "0").await;

    // Shards without a leader count too.
    nodes.kill(2);
    nodes.kill(4);
    lists(&nodes, "2", ["dead", "0", "2"]).await;
}

#[tokio::test]
async fn links_and_vitals_are_shown_and_a_dead_node_is_no_faulty_link() {
    let mut nodes = Nodes::start(3).await;
    nodes.until(1, PLACED, "{1,2,3}|in place").await;
    let healthy = [
        "\nisochrone_link_faulty{link=\"1-2\"} 0\n",
        "\nisochrone_link_round_trip_seconds{link=\"2-3\"} 0.",
        "\nisochrone_disk_slow 0\n",
        "\nisochrone_node_delayed 0\n",
        "\nisochrone_relayed_total ",
        "\nisochrone_slow_node_transfers_total ",
    ];
    nodes.shows(2, "/metrics", &healthy).await;
    if cfg!(target_os = "linux") {
        nodes.shows(2, "/metrics", &["\nisochrone_processor_use_ratio 0."]).await;
    }
    let is_complete = |page: &String| {
        page.matches(" %<td>").count() == 3 && page.contains("<h2>Links") && !page.contains("class='silent'")
    };
    eventually(|| http_get(nodes.addresses(1)[1], "/").1, is_complete).await;

    nodes.kill(3);
    let report = nodes.diagnosis(1, &["NodeDead", "ShardsUnderReplicated"]).await;
    assert!(!report.contains("The link between"), "{report}");
    nodes.shows(1, "/", &["<td class='silent'>×<tr><th>3<td class='silent'>?"]).await;
}

#[tokio::test]
async fn one_restarted_node_has_the_graphs_and_events_of_all() {
    let mut nodes = Nodes::start(3).await;
    nodes.sql(1, "CREATE TABLE orders (k int PRIMARY KEY); CREATE VIEW recent AS TABLE orders").await;
    nodes.sql(1, "ALTER TABLE orders SPLIT AT VALUES (5)").await;
    nodes.shows(1, "/", &["</b> node 1<", "</b> node 2<", "</b> node 3<"]).await;
    nodes.shows(2, "/?search=ORDERS", &[" rows match", "<td>orders<td>"]).await;
    nodes.shows(1, "/timeline", &["was split (reason: request)."]).await;
    assert_eq!(http_get(nodes.addresses(1)[1], "/?range=forever").0, 400);

    nodes.kill(3);
    nodes.shows(1, "/", &["<tr class='dead'><td>3<td>dead for"]).await;
    let events = ["Node 3 has started", "Node 3 does not answer."];
    nodes.shows(1, "/timeline", &events).await;
    let file = nodes.data(1).join("isochrone.history");
    let saved = || String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
    eventually(saved, |saved| saved.matches("Node 3 does not answer.").count() >= 2).await;

    nodes.stop(1).await;
    nodes.kill(2);
    nodes.spawn(1);
    nodes.listens(1).await;
    nodes.shows(1, "/timeline", &[events[0], events[1], "Node 1 is stopping."]).await;
    nodes.shows(1, "/", &["Clients are affected.", "</b> node 2<", "</b> node 3<"]).await;

    (2..=3).for_each(|node| _ = nodes.spawn(node));
    nodes.shows(1, "/timeline", &["The problems that node 1 saw before its restart have ended."]).await;
}

#[tokio::test]
async fn an_automatic_split_is_an_event_and_is_counted() {
    let nodes = Nodes::start(3).await;
    nodes.sql(1, "CREATE TABLE a (k int PRIMARY KEY); CREATE TABLE b (k int PRIMARY KEY)").await;
    nodes.sql(1, "ALTER TABLE b CONFIGURE ZONE USING num_replicas = 1").await;
    nodes.shows(1, "/timeline", &["was split (reason: zone)."]).await;
    let metrics = String::from_iter((1..=3).map(|node| http_get(nodes.addresses(node)[1], "/metrics").1));
    assert!(metrics.contains("\nisochrone_placement_splits_total{by=\"zone\"} "), "{metrics}");
}

#[tokio::test]
async fn a_removed_node_neither_sees_nor_counts_as_an_outage() {
    let mut nodes = Nodes::start(3).await;
    nodes.until(1, PLACED, "{1,2,3}|in place").await;
    nodes.up(4).await;
    nodes.command(1, "node decommission 4 --wait 60").unwrap();
    nodes.until(1, PLACED, "{1,2,3}|in place").await;
    let is_only_removed = |page: &String| page.contains("node 4 was removed") && !page.contains("is dead");
    eventually(|| http_get(nodes.addresses(4)[1], "/").1, is_only_removed).await;
    nodes.shows(1, "/timeline", &["Node 4 is being decommissioned.", "Node 4 was removed"]).await;

    nodes.stop(1).await;
    (2..=4).for_each(|node| nodes.kill(node));
    nodes.spawn(1);
    nodes.listens(1).await;
    nodes.shows(1, "/", &["<b>2</b> dead", "<td>1<td>not serving", "Node 2 is dead", "Node 3 is dead"]).await;
}

#[tokio::test]
async fn the_console_shows_who_blocks_whom_across_nodes() {
    let nodes = Nodes::start(2).await;
    nodes.sql(1, "CREATE TABLE t (k int PRIMARY KEY, v text); INSERT INTO t VALUES (1, '')").await;
    let mut sessions = Vec::new();
    for node in [1, 2] {
        let client = inspect::connect(nodes.addresses(node)[0]).await.unwrap();
        let pid: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
        sessions.push((client, pid));
    }
    let ((waiter, waiter_pid), (holder, holder_pid)) = (sessions.remove(1), sessions.remove(0));
    holder.batch_execute("BEGIN; UPDATE t SET v = '<b>'").await.unwrap();
    let waiting = tokio::spawn(async move { waiter.batch_execute("DELETE FROM t").await });
    let rows = [
        format!("<td>{holder_pid}<td><td>DELETE"),
        format!("<td>{waiter_pid}<td>UPDATE t SET v = &#39;&lt;b>"),
    ];
    nodes.shows(2, "/sessions", &[&rows[0], &rows[1]]).await;
    nodes.sql(2, &format!("SELECT pg_terminate_backend({holder_pid})")).await;
    waiting.await.unwrap().unwrap();
}

#[tokio::test]
async fn the_doctor_names_the_lost_nodes_that_ddl_waits_for() {
    let mut nodes = Nodes::start(5).await;
    let on_one_node = "ALTER RANGE default CONFIGURE ZONE USING num_replicas = 1, constraints = '[+zone=z1]'";
    nodes.sql(1, on_one_node).await;
    nodes.until(1, PLACED, "{1}|in place").await;
    for node in 1..=5 {
        nodes.until(node, "SELECT count(uptime) FROM isochrone.nodes", "5").await;
    }
    // Every lease is renewed, and so names all five as its supporters.
    let last_end = nodes.sql(1, "SELECT max(expires) + '1 s' FROM isochrone.nodes").await;
    nodes.until(1, &format!("SELECT min(expires) > '{last_end}' FROM isochrone.nodes"), "t").await;
    (3..=5).for_each(|node| nodes.kill(node));
    let report = || nodes.command(1, "doctor").unwrap_or_else(|report| report);
    eventually(report, |report| report.matches("DDL and setval wait").count() == 3).await;
    for node in 3..=5 {
        nodes.command(1, &format!("node decommission {node} --wait 60")).unwrap();
    }
    nodes.until(1, "CREATE ROLE r", "").await;
    nodes.diagnosis(1, &[]).await;
}
