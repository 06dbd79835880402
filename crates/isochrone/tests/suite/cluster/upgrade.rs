//! Three nodes go from the release before this one to this one while they serve, and back until the upgrade is finished.
//! `ISOCHRONE_BEFORE` names the binary of the release before; `.ci/soak` builds it.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Output;

use isochrone_base::version::{GLOBAL_LOG, GUARDS, NEWEST, STAGING};
use isochrone_cli::local::LocalCluster;

use crate::common;
use crate::common::cluster::{Cluster, PATIENCE};
use crate::common::skip::skip;
use crate::formats::{check_texts, run_texts};

/// The nodes started from now on run this program.
fn install(program: &Path, at: &Path) {
    let new = at.with_extension("new");
    symlink(program, &new).unwrap();
    std::fs::rename(new, at).unwrap();
}

/// Three nodes of a release, and the place where another one can be installed for them.
async fn cluster_of(release: &Path, dir: &Path) -> (Cluster, PathBuf) {
    let program = dir.join("isochrone");
    install(release, &program);
    let mut cluster = Cluster::over(LocalCluster::new(&program, dir, 3, &[]).unwrap(), dir);
    let formed = cluster.local.form(PATIENCE).await;
    cluster.expect(formed);
    (cluster, program)
}

async fn restart(cluster: &mut Cluster, node: u32) {
    let ended = cluster.local.terminate(node, PATIENCE).await;
    cluster.expect(ended);
    cluster.restart(node).await;
}

/// Every node takes a row and sees them all. Each also changes the schema, which all others then show.
async fn every_node_serves(cluster: &Cluster, rows: &mut i64) {
    for node in cluster.nodes() {
        let client = cluster.connect(node).await;
        client.execute("INSERT INTO t SELECT count(*), 'x' FROM t", &[]).await.unwrap();
        *rows += 1;
        let seen: i64 = client.query_one("SELECT count(*) FROM t", &[]).await.unwrap().get(0);
        assert_eq!(seen, *rows, "node {node}");
        client.batch_execute(&format!("CREATE OR REPLACE VIEW latest AS SELECT {rows}::int8")).await.unwrap();
        for other in cluster.nodes() {
            let shown = cluster.connect(other).await.query_one("TABLE latest", &[]).await.unwrap();
            assert_eq!(shown.get::<_, i64>(0), *rows, "node {other} after DDL at node {node}");
        }
    }
}

fn upgrade(cluster: &Cluster, what: &str, node: u32) -> Output {
    let address = cluster.local.node(node).cluster.to_string();
    common::isochrone().args(["upgrade", what, "--cluster", &address]).output().unwrap()
}

/// Drains `node` with this release's tool, which asks the node `at`. Returns what it says.
fn drain(cluster: &Cluster, node: u32, at: u32) -> Result<String, String> {
    let (node, address) = (node.to_string(), cluster.local.node(at).cluster.to_string());
    let out = common::isochrone().args(["node", "drain", &node, "--cluster", &address]).output().unwrap();
    let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    if out.status.success() { Ok(said) } else { Err(said) }
}

/// The cluster version at a node of this release.
fn version(cluster: &Cluster, node: u32) -> u32 {
    let said = String::from_utf8(upgrade(cluster, "status", node).stdout).unwrap();
    said.split([' ', ',', ';']).find_map(|word| word.parse().ok()).expect(&said)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak: needs a build of the previous release"]
async fn node_by_node_and_back_until_it_is_finished() {
    let Some(before) = std::env::var_os("ISOCHRONE_BEFORE").map(PathBuf::from) else {
        skip("ISOCHRONE_BEFORE names no binary");
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, program) = cluster_of(&before, dir.path()).await;
    cluster.connect(1).await.batch_execute("CREATE TABLE t (id int PRIMARY KEY, v text)").await.unwrap();
    let mut rows = 0;
    every_node_serves(&cluster, &mut rows).await;

    let drained = drain(&cluster, 2, 1).unwrap();
    assert!(drain(&cluster, 3, 1).unwrap_err().contains("node 2 is draining"));
    install(&common::executable(), &program);
    restart(&mut cluster, 2).await;
    every_node_serves(&cluster, &mut rows).await;
    let early = upgrade(&cluster, "finish", 2);
    let said = String::from_utf8_lossy(&early.stdout).into_owned();
    assert!(!early.status.success() && said.contains("node 1") && said.contains("node 3"), "{early:?}");
    let old_version = version(&cluster, 2);
    assert!(old_version < NEWEST);
    assert_eq!(drained.contains("older release"), old_version < GUARDS, "{drained}");

    // An old node is asked, and the new one checks.
    install(&before, &program);
    cluster.kill(3);
    assert!(drain(&cluster, 1, 1).unwrap_err().contains("node 3 does not answer"));
    cluster.restart(3).await;

    // Each release reads the other's backups and jobs.
    let place = format!("'{}/backup'", dir.path().display());
    if old_version >= GLOBAL_LOG {
        for (node, sql) in [
            (1, "ALTER DATABASE isochrone SET lock_timeout = '44s'".to_owned()),
            (1, "ALTER ROLE root IN DATABASE isochrone SET search_path = public".to_owned()),
            (1, format!("BACKUP INTO {place}")),
            (2, format!("BACKUP INTO LATEST IN {place}")),
            (2, format!("RESTORE DATABASE by_new FROM {place}")),
            (1, format!("RESTORE DATABASE by_old FROM {place}")),
            (3, "SELECT * FROM isochrone.jobs".to_owned()),
        ] {
            cluster.connect(node).await.batch_execute(&sql).await.expect(&sql);
        }
    }

    restart(&mut cluster, 2).await;
    every_node_serves(&cluster, &mut rows).await;

    install(&common::executable(), &program);
    for node in cluster.nodes() {
        drain(&cluster, node, node).unwrap();
        restart(&mut cluster, node).await;
        every_node_serves(&cluster, &mut rows).await;
    }
    let large = "INSERT INTO t SELECT 1000 + g, repeat('x', 1000000) FROM generate_series(1, 80) g";
    let client = cluster.connect(3).await;
    if old_version < STAGING {
        let refused = client.execute(large, &[]).await.unwrap_err();
        assert!(refused.as_db_error().unwrap().message().contains("upgrade"), "{refused}");
    }
    let finished = upgrade(&cluster, "finish", 1);
    assert!(finished.status.success(), "{finished:?}");
    assert!(upgrade(&cluster, "status", 3).status.success());
    assert_eq!([1, 2, 3].map(|node| version(&cluster, node)), [NEWEST; 3]);
    if old_version >= GLOBAL_LOG {
        // The first new layer brings the settings that the old layers lack.
        client.batch_execute(&format!("BACKUP INTO LATEST IN {place}")).await.unwrap();
        client.batch_execute(&format!("RESTORE DATABASE whole FROM {place}")).await.unwrap();
        let settings =
            "SELECT FROM pg_db_role_setting, pg_database d WHERE d.oid = setdatabase AND datname = 'whole'";
        assert_eq!(client.execute(settings, &[]).await.unwrap(), 2);
    }
    rows += i64::try_from(client.execute(large, &[]).await.unwrap()).unwrap();
    every_node_serves(&cluster, &mut rows).await;

    // The release before is refused by the directory, and says so.
    install(&before, &program);
    let ended = cluster.local.terminate(2, PATIENCE).await;
    cluster.expect(ended);
    let started = cluster.local.start(2);
    cluster.expect(started);
    let why = cluster.local.ready(2, PATIENCE).await.unwrap_err();
    assert!(why.contains("format"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak: needs a build of the previous release"]
async fn both_releases_understand_each_others_definitions() {
    let Some(before) = std::env::var_os("ISOCHRONE_BEFORE").map(PathBuf::from) else {
        skip("ISOCHRONE_BEFORE names no binary");
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, program) = cluster_of(&before, dir.path()).await;
    install(&common::executable(), &program);
    restart(&mut cluster, 2).await;

    let [old, new] = [1, 2].map(|node| cluster.local.node(node).sql);
    let databases: [(_, _, &[&str], &[&str]); 2] = [
        ("by_old", old, &["fill", "fill_changed"], &["ask", "changed"]),
        ("by_new", new, &["fill"], &["ask"]),
    ];
    for (database, writer, fill, ask) in databases {
        cluster.connect(1).await.batch_execute(&format!("CREATE DATABASE {database}")).await.unwrap();
        run_texts(writer, database, fill);
        [old, new].into_iter().for_each(|node| check_texts(node, database, &[ask, &["bodies"]].concat()));
        run_texts(new, database, &["rename"]);
        [old, new].into_iter().for_each(|node| check_texts(node, database, ask));
    }

    for node in [1, 3] {
        restart(&mut cluster, node).await;
    }
    let finished = upgrade(&cluster, "finish", 1);
    assert!(finished.status.success(), "{finished:?}");
    for node in cluster.gateways() {
        databases.into_iter().for_each(|(database, _, _, ask)| check_texts(node, database, ask));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak: needs a build of the previous release"]
async fn new_types_are_not_stored_beside_the_previous_release() {
    let Some(before) = std::env::var_os("ISOCHRONE_BEFORE").map(PathBuf::from) else {
        skip("ISOCHRONE_BEFORE names no binary");
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, program) = cluster_of(&before, dir.path()).await;
    install(&common::executable(), &program);
    restart(&mut cluster, 2).await;

    let client = cluster.connect(2).await;
    client.batch_execute("CREATE TABLE notes (a text)").await.unwrap();
    for sql in [
        "CREATE TABLE other (v tsvector[])",
        "CREATE TABLE other (v vector(3))",
        "ALTER TABLE notes ADD v ltree",
        "CREATE DOMAIN d AS tsquery",
        "CREATE FUNCTION f(tsquery) RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "CREATE VIEW v AS SELECT to_tsvector('a')::text",
        "CREATE INDEX ON notes (length(to_tsvector('english', a)))",
        "CREATE TEXT SEARCH CONFIGURATION c (COPY = simple)",
        "CREATE TRIGGER g BEFORE INSERT ON notes FOR ROW EXECUTE FUNCTION tsvector_update_trigger(v, c, a)",
    ] {
        let refused = client.batch_execute(sql).await.expect_err(sql);
        assert_eq!(refused.code().map(|state| state.code()), Some("55000"), "{sql}");
    }
}
