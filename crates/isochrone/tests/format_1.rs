//! Data directories of format 1 open in every release, whole.
//!
//! The archives in `format_1/` were written by commit f84dd63 with `fill.sql`: a node that was killed (`one`), one that was
//! stopped in order (`stopped`), and three that were killed. They are never regenerated. Needs psql, tar and xz; without
//! psql the tests say so and pass.

mod common;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use common::Server;
use common::cluster::PATIENCE;
use isochrone_cli::local::{NodeProcess, reserve_ports};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format_1");

fn unpack(name: &str) -> Option<tempfile::TempDir> {
    if Command::new("psql").arg("--version").output().is_err() {
        eprintln!("skipped: psql is not installed");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let archive = format!("{FILES}/{name}.tar.xz");
    assert!(Command::new("tar").args(["-xf", &archive, "-C"]).arg(dir.path()).status().unwrap().success());
    Some(dir)
}

/// The node gives the recorded answers, and takes writes.
fn check(node: SocketAddr) {
    let psql = |args: &[&str]| {
        let url = format!("postgres://root@{node}/isochrone?client_encoding=UTF8");
        let out = Command::new("psql").args(["-X", &url]).args(args).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&out.stderr), "");
        String::from_utf8(out.stdout).unwrap()
    };
    assert_eq!(psql(&["-f", &format!("{FILES}/ask.sql")]), include_str!("format_1/expected.txt"));
    let writes = "UPDATE accounts SET balance = balance;
        INSERT INTO nokey VALUES (9, 'new'); DELETE FROM nokey WHERE a = 9;
        INSERT INTO orders (account) VALUES (-1); DELETE FROM orders WHERE account = -1;
        SELECT count(*) FROM isochrone.damaged_rows";
    assert_eq!(psql(&["-qAt", "-c", writes]), "0\n");
}

#[test]
fn a_single_node_opens() {
    for name in ["one", "stopped"] {
        let Some(dir) = unpack(name) else { return };
        // The second start reads what the first one migrated.
        for _ in 0..2 {
            let server = Server::start(&dir.path().join(name));
            check(server.sql);
            server.kill();
        }
    }
}

async fn check_cluster(dir: &Path, addresses: &[String]) {
    let start = |(n, address): (u32, &String)| {
        let data = dir.join(format!("three/n{n}"));
        let args = ["--data", data.to_str().unwrap(), "--sql", "127.0.0.1:0", "--http", "127.0.0.1:0"];
        let more = ["--cluster", address, "--join", &addresses.join(",")];
        let args: Vec<String> = args.into_iter().chain(more).map(String::from).collect();
        NodeProcess::start(&common::executable(), &args, &data.with_extension("log")).unwrap()
    };
    let nodes: Vec<NodeProcess> = (1..).zip(addresses).map(start).collect();
    let mut gateways = Vec::new();
    for node in &nodes {
        gateways.push(node.ready(PATIENCE).await.unwrap().sql);
    }
    gateways.iter().copied().for_each(check);
    let finish =
        common::isochrone().args(["upgrade", "finish", "--cluster", &addresses[0]]).output().unwrap();
    assert!(finish.status.success(), "{finish:?}");
    gateways.into_iter().for_each(check);
    for node in nodes {
        node.kill().unwrap();
    }
}

/// One test for both: the copies are the same cluster, and would find each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_opens_under_its_own_ports_and_under_new_ones() {
    let own = (24_611..=24_613).map(|port| format!("127.0.0.1:{port}")).collect();
    let ports = reserve_ports(3).unwrap();
    let new: Vec<String> = ports.iter().map(|port| port.address().to_string()).collect();
    for addresses in [own, new] {
        let Some(dir) = unpack("three") else { return };
        check_cluster(dir.path(), &addresses).await;
    }
}
