//! A cluster comes back from a full stop under any addresses: nodes are who their directories say, and find each other by
//! `--join`, by what they remember, and by what others tell them.

use std::path::Path;
use std::time::Duration;

use isochrone_cli::inspect;
use isochrone_cli::local::{NodeProcess, ReservedPort, reserve_ports};
use isochrone_env::Clock;
use isochrone_env::os::OsClock;

use crate::common;
use crate::common::cluster::{Cluster, PATIENCE};

/// All serve again this long after the last one was started.
const BACK_WITHIN: Duration = Duration::from_secs(10);

/// Starts the process of a node of the cluster at another address.
fn start(cluster: &Cluster, node: u32, port: &ReservedPort, join: &str) -> NodeProcess {
    let place = cluster.local.node(node);
    let args = ["--data", &place.data.display().to_string(), "--sql", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let more = ["--cluster", &port.address().to_string(), "--join", join];
    let args: Vec<String> = args.into_iter().chain(more).map(String::from).collect();
    NodeProcess::start(Path::new(&common::executable()), &args, &place.log).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn back_under_any_addresses() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.connect(1).await;
    client.batch_execute("CREATE TABLE t (life int, node int, PRIMARY KEY (life, node))").await.unwrap();
    cluster.kill_all();
    let (first, last) = (reserve_ports(3).unwrap(), reserve_ports(3).unwrap());
    let at = |port: &ReservedPort| port.address().to_string();
    let all: Vec<String> = first.iter().map(at).collect();
    let by_name = format!("localhost:{}", first[1].port());
    let lives: [(&str, [&ReservedPort; 3], [String; 3]); 3] = [
        ("new ports", [&first[0], &first[1], &first[2]], [(); 3].map(|()| all.join(","))),
        // Whom a node remembers at an address is another one now, and one of them knows a name only.
        ("each other's ports", [&first[1], &first[2], &first[0]], [(); 3].map(|()| by_name.clone())),
        // Each was told of one other.
        ("new ports, in a ring", [&last[0], &last[1], &last[2]], [at(&last[1]), at(&last[2]), at(&last[0])]),
    ];
    let clock = OsClock::new(0);
    for (life, (what, ports, join)) in (1i32..).zip(lives) {
        let nodes: Vec<NodeProcess> =
            (1..=3u32).map(|n| start(&cluster, n, ports[n as usize - 1], &join[n as usize - 1])).collect();
        let began = clock.monotonic_ns();
        let mut clients = Vec::new();
        for node in &nodes {
            let addresses = node.ready(PATIENCE).await.unwrap_or_else(|e| panic!("{what}: {e}"));
            clients.push(inspect::connect(addresses.sql).await.unwrap());
        }
        let took = Duration::from_nanos(clock.monotonic_ns() - began);
        println!("{what}: all serve after {took:?}");
        assert!(took < BACK_WITHIN, "{what}: all serve after {took:?}");
        for (node, client) in (1i32..).zip(&clients) {
            let inserted = client.execute("INSERT INTO t VALUES ($1, $2)", &[&life, &node]).await;
            assert_eq!(inserted.unwrap_or_else(|e| panic!("{what}: {}", inspect::describe(&e))), 1);
        }
        let rows = clients[0].query_one("SELECT count(*) FROM t", &[]).await.unwrap();
        assert_eq!(rows.get::<_, i64>(0), i64::from(life) * 3, "{what}");
        for node in nodes {
            node.kill().unwrap();
        }
    }
}
