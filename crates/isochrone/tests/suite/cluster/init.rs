//! `isochrone init` in a script.

use isochrone_cli::local::LocalCluster;

use crate::common::{connect, executable, isochrone};

#[tokio::test]
async fn the_node_serves_when_the_command_returns() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = LocalCluster::new(&executable(), dir.path(), 3, &[]).unwrap();
    (0..3).for_each(|place| cluster.start_place(place).unwrap());
    let first = &cluster.places()[0];
    let init = isochrone().args(["init", "--cluster", &first.cluster.to_string()]).output().unwrap();
    assert!(init.status.success(), "{init:?}");
    let client = connect(&format!("postgres://root@{}/isochrone", first.sql).parse().unwrap()).await.unwrap();
    client.batch_execute("CREATE TABLE t (k int)").await.unwrap();
}
