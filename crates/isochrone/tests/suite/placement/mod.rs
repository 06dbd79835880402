//! Clusters of real processes that grow, shrink, split, merge and heal.

mod healing;
mod moving;
mod outages;
mod removal;
mod routing;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use isochrone_cli::inspect;
use isochrone_cli::local::{NodeProcess, ReservedPort, reserve_ports};

use crate::common;
use crate::common::cluster::PATIENCE;

/// Node 1 starts alone; the others join it, and get their numbers in order.
struct Nodes {
    running: Vec<Option<NodeProcess>>,
    ports: Vec<ReservedPort>,
    dir: tempfile::TempDir,
}

impl Nodes {
    const MAX: usize = 5;

    async fn start(nodes: usize) -> Nodes {
        let running = (0..Nodes::MAX).map(|_| None).collect();
        let mut all = Nodes {
            running,
            ports: reserve_ports(3 * Nodes::MAX).unwrap(),
            dir: tempfile::tempdir().unwrap(),
        };
        for node in 1..=nodes {
            all.up(node).await;
        }
        all
    }

    /// SQL, HTTP, cluster.
    fn addresses(&self, node: usize) -> [SocketAddr; 3] {
        [0, 1, 2].map(|at| self.ports[3 * (node - 1) + at].address())
    }

    fn data(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node{node}"))
    }

    fn spawn(&mut self, node: usize) -> &NodeProcess {
        self.spawn_from(&common::executable(), node)
    }

    fn spawn_from(&mut self, program: &std::path::Path, node: usize) -> &NodeProcess {
        let ([sql, http, cluster], data) = (self.addresses(node), self.data(node));
        let join = if node == 1 { String::new() } else { format!("--join {}", self.addresses(1)[2]) };
        let args =
            format!("--sql {sql} --http {http} --cluster {cluster} --locality zone=z{node} {join} --data");
        let args: Vec<String> =
            args.split_whitespace().map(String::from).chain([data.display().to_string()]).collect();
        self.running[node - 1]
            .insert(NodeProcess::start(program, &args, &data.with_extension("log")).unwrap())
    }

    async fn up(&mut self, node: usize) {
        self.spawn(node).ready(PATIENCE).await.unwrap();
    }

    fn kill(&mut self, node: usize) {
        self.running[node - 1].take().expect("it runs").kill().unwrap();
    }

    async fn stop(&mut self, node: usize) {
        self.running[node - 1].take().expect("it runs").terminate(PATIENCE).await.unwrap();
    }

    /// Rows as `a|b; c|d`, or the error.
    async fn try_sql(&self, node: usize, sql: &str) -> Result<String, String> {
        let client = inspect::connect(self.addresses(node)[0]).await.map_err(|e| inspect::describe(&e))?;
        let rows = inspect::rows(&client, sql).await?;
        Ok(Vec::from_iter(
            rows.iter().map(|r| Vec::from_iter((0..r.len()).map(|i| r.get(i).unwrap_or(""))).join("|")),
        )
        .join("; "))
    }

    async fn sql(&self, node: usize, sql: &str) -> String {
        self.try_sql(node, sql).await.unwrap()
    }

    /// Asks until this is the answer.
    async fn until(&self, node: usize, sql: &str, expected: &str) {
        let mut last = Ok(String::new());
        let asked = tokio::time::timeout(PATIENCE, async {
            while last.as_deref() != Ok(expected) {
                tokio::time::sleep(Duration::from_millis(200)).await;
                last = self.try_sql(node, sql).await;
            }
        });
        if asked.await.is_err() {
            panic!(
                "{sql}: {last:?}, not {expected}; {:?}",
                self.try_sql(node, "SELECT * FROM isochrone.placement").await
            );
        }
    }

    /// Waits until every shard has these voters.
    async fn all_on(&self, node: usize, voters: &str) {
        self.until(node, "SELECT DISTINCT replicas FROM isochrone.shards", voters).await;
    }

    /// A command for the cluster port: what it says if it succeeds, and if it fails.
    fn command(&self, node: usize, words: &str) -> Result<String, String> {
        let out = common::isochrone()
            .args(words.split(' '))
            .args(["--cluster", &self.addresses(node)[2].to_string()])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        if out.status.success() { Ok(said) } else { Err(said) }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.running.iter().flatten().filter(|_| std::thread::panicking()) {
            eprintln!("{}", process.log_tail());
        }
    }
}
