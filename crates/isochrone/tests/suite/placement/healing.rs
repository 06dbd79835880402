//! A node's files are damaged while it is down. `ISOCHRONE_EVERY_FILE=1` does every kind of damage to every file.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use isochrone_base::KeyRange;
use isochrone_storage::{Engine, LsmConfig, LsmEngine, Reader, WriteBatch};

use super::Nodes;
use crate::common::cluster::PATIENCE;

const SUM: &str = "SELECT sum(v) FROM t";
const ROWS: u64 = 2_000;

async fn three() -> Nodes {
    let mut nodes = Nodes::start(1).await;
    nodes.sql(1, &format!("CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t SELECT i, 0 FROM generate_series(1, {ROWS}) i")).await;
    nodes.up(2).await;
    nodes.up(3).await;
    nodes.all_on(3, "{1,2,3}").await;
    nodes
}

/// The files below a directory that hold something, the largest first.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<PathBuf> =
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.retain(|path| fs::metadata(path).unwrap().len() > 0);
    all.sort_by_cached_key(|path| (std::cmp::Reverse(fs::metadata(path).unwrap().len()), path.clone()));
    all
}

const KINDS: [&str; 4] = ["bit", "cut", "zeroed", "swapped"];

/// Damages one of these files in the middle of what it holds.
fn damage(all: &[PathBuf], at: usize, kind: &str) {
    let (path, other) = (&all[at % all.len()], &all[(at + 1) % all.len()]);
    println!("{kind}: {}", path.display());
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.iter().rposition(|b| *b != 0).unwrap_or(0) / 2;
    match kind {
        "bit" => bytes[middle] ^= 16,
        "cut" => bytes.truncate(middle),
        "zeroed" => bytes.iter_mut().skip(middle / 4_096 * 4_096).take(4_096).for_each(|b| *b = 0),
        _ => fs::write(other, std::mem::replace(&mut bytes, fs::read(other).unwrap())).unwrap(),
    }
    fs::write(path, bytes).unwrap();
}

/// Node 3 starts, and comes to hold what the others hold. It gives the right answer or none.
async fn heals(nodes: &mut Nodes) {
    let sum = nodes.sql(1, SUM).await;
    nodes.spawn(3);
    let healed = tokio::time::timeout(PATIENCE, async {
        loop {
            let agree = nodes.try_sql(1, "SELECT count(*) FROM isochrone.checksums WHERE agrees").await;
            let answer = nodes.try_sql(3, SUM).await.inspect(|answer| assert_eq!(*answer, sum));
            let is_whole = || {
                crate::common::http_get(nodes.addresses(3)[1], "/health").0 == 200
                    && !nodes.data(3).join("isochrone.doubt").exists()
            };
            if agree.as_deref() == Ok("6") && answer.is_ok() && is_whole() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    healed.await.expect("node 3 heals");
    assert!(!nodes.data(3).join("quarantine").exists());
}

/// Healing replaces files, so they are taken by their places in the order of names. Certificates do not heal: nobody knows the node without them.
async fn every_file_heals(nodes: &mut Nodes) {
    let data = nodes.data(3);
    for (at, kind) in (0..).flat_map(|at| KINDS.map(|kind| (at, kind))) {
        nodes.sql(1, "UPDATE t SET v = v + 1").await;
        nodes.stop(3).await;
        let mut all = files(&data);
        all.retain(|path| !path.starts_with(data.join("certs")));
        all.sort();
        if at >= all.len() {
            return heals(nodes).await;
        }
        damage(&all, at, kind);
        heals(nodes).await;
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn damaged_files_heal() {
    let mut nodes = three().await;
    let data = nodes.data(3);
    for (dir, kind) in [("wal", "zeroed"), ("store", "bit")] {
        nodes.sql(1, "UPDATE t SET v = v + 1").await;
        nodes.stop(3).await;
        damage(&files(&data.join(dir)), 0, kind);
        heals(&mut nodes).await;
    }
    nodes.stop(3).await;
    fs::remove_dir_all(data.join("wal")).unwrap();
    heals(&mut nodes).await;
    if std::env::var_os("ISOCHRONE_EVERY_FILE").is_some() {
        every_file_heals(&mut nodes).await;
    }
    assert!(data.join("isochrone.amnesic").exists());

    // A row is missing, and no checksum of a file says so.
    nodes.stop(3).await;
    let engine = LsmEngine::open(&data.join("store"), LsmConfig::default()).unwrap();
    let mut batch = WriteBatch::new();
    batch.delete(engine.scan(&KeyRange::prefix(b"d"), true).next().unwrap().unwrap().0.to_vec());
    engine.write(batch).and(engine.flush()).unwrap();
    drop(engine);
    damage(&[data.join("isochrone.id")], 0, "bit");
    // The node restarts itself to heal, although a package upgrade has replaced its binary.
    let installed = tempfile::tempdir_in(crate::common::executable().parent().unwrap()).unwrap();
    let program = installed.path().join("isochrone");
    fs::hard_link(crate::common::executable(), &program).unwrap();
    let process = nodes.spawn_from(&program, 3);
    process.ready(PATIENCE).await.unwrap();
    let name = format!("/proc/{}/comm", process.pid());
    fs::remove_file(&program).and(fs::write(&program, "another release")).unwrap();
    nodes.until(1, "SELECT shard, node FROM isochrone.checksums WHERE NOT agrees", "2|3").await;
    nodes.until(1, "SELECT count(*) FROM isochrone.checksums WHERE agrees", "6").await;
    assert_eq!(fs::read_to_string(name).unwrap(), "isochrone\n");
}

/// Nodes 1 and 3 acknowledge a write. Node 3 forgets it, and with node 2 it would be a majority.
#[tokio::test]
async fn an_old_copy_does_not_vote_and_a_lost_majority_is_recovered() {
    let mut nodes = three().await;
    let (data, copy) = (nodes.data(3), nodes.dir.path().join("copy"));
    nodes.stop(3).await;
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    nodes.up(3).await;
    // The second writing is certainly of marks that were heard after the copy.
    let witness = || fs::read(nodes.data(2).join("isochrone.witness")).ok();
    for _ in 0..2 {
        let before = witness();
        let written = async {
            while witness() == before {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(PATIENCE, written).await.unwrap();
    }
    nodes.stop(2).await;
    nodes.sql(1, "UPDATE t SET v = 1").await;
    nodes.kill(1);
    nodes.kill(3);
    fs::remove_dir_all(&data).and(fs::rename(&copy, &data)).unwrap();
    nodes.spawn(3);
    assert!(nodes.spawn(2).ready(Duration::from_secs(6)).await.is_err(), "nobody is elected");
    nodes.up(1).await;
    nodes.until(3, SUM, &ROWS.to_string()).await;
    nodes.until(1, "SELECT count(*) FROM isochrone.checksums WHERE agrees", "6").await;

    assert!(nodes.command(2, "recover --lost 1,3").unwrap_err().contains("node 1 is not lost"));
    (1..=3).for_each(|node| nodes.kill(node));
    nodes.spawn(2);
    assert!(nodes.command(2, "recover --lost 1").unwrap_err().contains("node 3 does not answer"));
    let listed = nodes.command(2, "recover --lost 1,3").unwrap();
    assert!(
        listed.contains("shard 2: goes on from entry") && listed.contains("nothing was changed"),
        "{listed}"
    );
    nodes.command(2, "recover --lost 1,3 --accept-data-loss").unwrap();
    nodes.kill(2);
    nodes.up(2).await;
    assert_eq!(nodes.sql(2, &format!("UPDATE t SET v = 2; {SUM}")).await, (2 * ROWS).to_string());
}
