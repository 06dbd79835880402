//! Nodes that are set up by their environment alone, as in containers.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Stdio};

use isochrone_cli::local::reserve_ports;
use isochrone_net::certs;

use crate::common::{self, Server, eventually, http_get};

/// Ends with the test, which holds its standard input.
fn start(variables: &[(&str, String)]) -> Child {
    let mut command = common::isochrone();
    command.envs(variables.iter().map(|(name, value)| (format!("ISOCHRONE_{name}"), value)));
    command.args(["start", "--stop-with-stdin"]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap()
}

fn contents(dir: &Path) -> BTreeMap<std::ffi::OsString, Vec<u8>> {
    let files = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    files.map(|file| (file.file_name(), std::fs::read(file.path()).unwrap())).collect()
}

#[tokio::test]
async fn a_cluster_forms_from_its_environment_and_keeps_a_changed_password() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), reserve_ports(9).unwrap());
    let (authority, at) =
        (dir.path().join("authority"), |node: usize, kind: usize| ports[3 * node + kind].address());
    certs::create_authority(&authority).unwrap();
    let given = contents(&authority);
    let start_node = |node: usize| {
        start(&[
            ("DATA", dir.path().join(node.to_string()).display().to_string()),
            ("SQL", at(node, 0).to_string()),
            ("HTTP", at(node, 1).to_string()),
            ("CLUSTER", at(node, 2).to_string()),
            ("JOIN", [0, 1, 2].map(|node| at(node, 2).to_string()).join(",")),
            ("INIT", "true".into()),
            ("NO_TRUST", "1".into()),
            ("INSECURE", "false".into()),
            ("MEMORY", String::new()),
            ("CERTS_FROM", authority.display().to_string()),
            ("INITIAL_PASSWORD", r"it's \ first".into()),
            ("INITIAL_DATABASE", "My Shop".into()),
        ])
    };
    let ready = async |node: usize| {
        eventually(|| std::net::TcpStream::connect(at(node, 1)).is_ok(), |is_open| *is_open).await;
        eventually(|| http_get(at(node, 1), "/health/ready").0, |code| *code == 200).await;
    };
    let connect = async |node: usize, password: &str| {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(at(node, 0).port()).user("root").dbname("My Shop").password(password);
        common::connect(&config).await
    };
    let mut nodes = Vec::from_iter((0..3).map(start_node));
    for node in 0..3 {
        ready(node).await;
        connect(node, r"it's \ first").await.unwrap();
        assert_eq!(http_get(at(node, 1), "/metrics").0, 401);
    }
    let client = connect(2, r"it's \ first").await.unwrap();
    client.batch_execute("CREATE TABLE t AS SELECT 7 AS v; ALTER ROLE root PASSWORD 'second'").await.unwrap();

    // The first node, which made the cluster, comes back with an empty disk and makes no other one.
    nodes[0].kill().unwrap();
    nodes[0].wait().unwrap();
    std::fs::remove_dir_all(dir.path().join("0")).unwrap();
    nodes[0] = start_node(0);
    ready(0).await;
    assert!(connect(0, r"it's \ first").await.is_err());
    let row = connect(0, "second").await.unwrap().query_one("TABLE t", &[]).await.unwrap();
    assert_eq!((row.get::<_, i32>(0), contents(&authority)), (7, given));
}

#[test]
fn a_flag_takes_precedence_and_a_bad_variable_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let launch = |name: &str, value: &str| {
        let mut command = common::isochrone();
        command.env(name, value);
        Server::launch(command, dir.path(), &[]).map(drop)
    };
    assert_eq!(launch("ISOCHRONE_SQL", "not an address"), Ok(()));
    assert_eq!(launch("ISOCHRONE_CERTS", "/proc/of/the/tools"), Ok(()));
    assert_eq!(launch("ISOCHRONE_LOCALITY", "zone="), Ok(()));
    for (name, value, said) in [
        ("ISOCHRONE_LOCALITY", "zone=,rack", "expected KEY=VALUE"),
        ("ISOCHRONE_INIT", "perhaps", "ISOCHRONE_INIT: expected true or false"),
        ("ISOCHRONE_MEMORY", "--insecure", "for '--memory"),
        ("ISOCHRONE_CERTS_FROM", "/proc/none", "/proc/none/node.key"),
        ("ISOCHRONE_INITIAL_PASSWORD_FILE", "/dev/null", "password is empty"),
        ("ISOCHRONE_INITIAL_PASSWORD_FILE", "/dev/zero", "more than 1024 bytes"),
    ] {
        let error = launch(name, value).unwrap_err();
        assert!(error.contains(said), "{error}");
    }
}
