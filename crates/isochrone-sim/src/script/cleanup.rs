//! Gateways die in loads and drops, and others sweep beside loads that go on (SW1 to SW4).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{KeyRange, NodeId, Timestamp, keyspace};
use isochrone_catalog::store;
use isochrone_gateway::cleanup;
use isochrone_gateway::dropped::Dropped;
use isochrone_kv::{ScanOptions, TxnOptions};
use isochrone_sql::session::Frontend;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::{ACCOUNT_TABLE, SET_UP_MAX, Stage};
use crate::STEP;
use crate::time::sleep;
use crate::workload::sql::Client;

/// The gateway that loads or drops.
pub(super) const WRITER: NodeId = NodeId(1);
/// It leads the shards, and sweeps.
pub(super) const SWEEPER: NodeId = NodeId(2);
/// A rewrite of so many rows is written in bulk.
const BULK_ROWS: usize = 5_000;
const REWRITE: &str = "ALTER TABLE t ALTER n TYPE int8";

/// A cluster whose table `t` has so many rows.
pub(super) fn open(seed: u64, rows: usize) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(store::version_key(), SWEEPER), (keyspace::first_user_key(), SWEEPER)])?;
    on(&mut stage, WRITER, move |db| async move {
        let mut client = Client::connect(&db).await?;
        client.run("CREATE TABLE t (id int PRIMARY KEY, n int)", &[]).await?;
        client.run("INSERT INTO t SELECT n, n FROM generate_series(1, $1) n", &[rows as i64]).await
    })?;
    Ok(stage)
}

pub(super) fn frontend(stage: &Stage, node: NodeId) -> Result<Arc<Frontend>, String> {
    Ok(stage.fleet.life(node).ok_or("a node is down")?.gateway()?.database.clone())
}

pub(super) fn on<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
    stage: &mut Stage,
    node: NodeId,
    work: impl FnOnce(Arc<Frontend>) -> F,
) -> Result<T, String> {
    let db = frontend(stage, node)?;
    stage.play(node, "a gateway's work ends", |_| work(db))?.map_err(|error| error.to_string())
}

/// Runs statements at [`WRITER`], and leaves the session open.
fn session(stage: &mut Stage, statements: &'static [&'static str]) -> Result<Client, String> {
    on(stage, WRITER, move |db| async move {
        let mut client = Client::connect(&db).await?;
        for statement in statements {
            client.run(statement, &[]).await?;
        }
        Ok(client)
    })
}

/// Commits, and ends the session.
fn commit(stage: &mut Stage, mut client: Client) -> Result<(), String> {
    on(stage, WRITER, |_| async move { client.run("COMMIT", &[]).await.map(drop) })
}

pub(super) fn sweep(stage: &mut Stage) -> Result<Option<Timestamp>, String> {
    on(stage, SWEEPER, |db| async move { cleanup::sweep(&db).await })
}

/// Fails unless so many indexes of SQL tables have keys, primary ones included.
pub(super) fn expect_indexes(stage: &mut Stage, invariant: &str, wanted: usize) -> Result<(), String> {
    let found = on(stage, SWEEPER, |db| async move {
        let (mut txn, mut found) = (db.store().begin(TxnOptions::default()), BTreeSet::new());
        let mut rest = Some(KeyRange::new(keyspace::first_user_key(), keyspace::table_prefix(ACCOUNT_TABLE)));
        while let Some(range) = rest {
            let options = ScanOptions { reverse: false, rows_max: BULK_ROWS };
            let page = txn.peek_scan(&range, options).await.map_err(kv_error)?;
            found.extend(page.rows.iter().filter_map(|(key, _)| keyspace::user_index_of(key)));
            rest = page.rest;
        }
        Ok(found)
    })?;
    match found.len() == wanted {
        true => Ok(()),
        false => Err(format!("{invariant}: the store has the indexes {found:?}, and not {wanted}")),
    }
}

/// A sweep spares an open load. When its gateway is cut off, it removes the load,
/// which then cannot commit.
pub fn sweep_beside_a_load(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, BULK_ROWS)?;
    let loader = session(&mut stage, &["BEGIN", "CREATE INDEX ON t (n)", REWRITE])?;
    sweep(&mut stage)?;
    expect_indexes(&mut stage, "SW1", 4)?;
    stage.cut_off(WRITER, true);
    sweep(&mut stage)?;
    expect_indexes(&mut stage, "SW2", 1)?;
    stage.cut_off(WRITER, false);
    stage.wait(Duration::from_secs(5))?;
    match commit(&mut stage, loader) {
        Ok(()) => Err("SW1: a load commits after its rows were swept".into()),
        Err(_) => Ok(()),
    }
}

/// A gateway comes back, loads and fails again between two polls of the one that must sweep for it.
pub fn lease_between_two_polls(seed: u64) -> Result<(), String> {
    const LONGER_THAN_A_LEASE: Duration = Duration::from_secs(20);
    let fail_and_poll = |stage: &mut Stage, indexes: usize| {
        stage.cut_off(WRITER, true);
        stage.wait(LONGER_THAN_A_LEASE)?;
        expect_indexes(stage, "SW1", indexes)?;
        on(stage, SWEEPER, |db| cleanup::poll(db.database().clone()))
    };
    let mut stage = open(seed, BULK_ROWS)?;
    fail_and_poll(&mut stage, 1)?;
    stage.cut_off(WRITER, false);
    stage.wait(Duration::from_secs(5))?;
    let _loader = session(&mut stage, &["BEGIN", REWRITE])?;
    fail_and_poll(&mut stage, 2)?;
    expect_indexes(&mut stage, "SW2", 1)
}

/// A table is created and filled after a sweep has read the catalog.
pub fn commit_during_a_sweep(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, 1)?;
    on(&mut stage, SWEEPER, |db| async move {
        let mut sweep = cleanup::sweep(&db);
        tokio::select! {
            biased;
            _ = &mut sweep => return Err(Error::internal("the sweep has not paused")),
            () = std::future::ready(()) => {}
        }
        Client::connect(&db).await?.run("CREATE TABLE late AS SELECT 1", &[]).await?;
        sweep.await
    })?;
    expect_indexes(&mut stage, "SW1", 2)
}

/// A gateway dies before it hears that its DROP has committed. The table is listed, and can be restored.
pub fn death_after_a_drop(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, 2)?;
    let mut dropper = session(&mut stage, &["BEGIN", "DROP TABLE t"])?;
    let _commit = stage.spawn(WRITER, |_| async move { dropper.run("COMMIT", &[]).await });
    on(&mut stage, SWEEPER, |db| async move {
        let version = db.catalog().current().version;
        while store::newest_version(db.store()).await? == version {
            sleep(STEP).await;
        }
        Ok(())
    })?;
    stage.kill(WRITER);
    sweep(&mut stage)?;
    let db = frontend(&stage, SWEEPER)?;
    stage.until(SET_UP_MAX, "the drop is noticed", |_| {
        db.catalog().is_stale() || db.catalog().current().tables().next().is_none()
    })?;
    let rows = on(&mut stage, SWEEPER, |db| async move {
        let mut client = Client::connect(&db).await?;
        for row in client.run("SELECT as_of::text FROM isochrone.dropped_tables", &[]).await? {
            let as_of = row[0].as_str().unwrap_or_default();
            client.run(&format!("RESTORE TABLE t AS OF SYSTEM TIME '{as_of}'"), &[]).await?;
        }
        client.run("TABLE t", &[]).await
    });
    match rows.map(|rows| rows.len()) {
        Ok(2) => Ok(()),
        other => Err(format!("SW4: the dropped table is not restored: {other:?}")),
    }
}

/// An older release has dropped a table without a record. Its rows stay as long as its descriptor's history.
pub fn drop_without_a_record(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, 2)?;
    let dropped_at = on(&mut stage, SWEEPER, |db| async move {
        Client::connect(&db).await?.run("DROP TABLE t", &[]).await?;
        let at = Dropped::all(&**db.store()).await?[0].at;
        let mut txn = db.store().begin(TxnOptions::default());
        let (kept, first) = (KeyRange::prefix(b"\0Pr"), ScanOptions { reverse: false, rows_max: 1 });
        let page = txn.scan(&kept, first).await.map_err(kv_error)?;
        txn.put(page.rows[0].0.to_vec(), None).map_err(kv_error)?;
        txn.commit().await.map(|_| at).map_err(kv_error)
    })?;
    let awaited = sweep(&mut stage)?;
    expect_indexes(&mut stage, "SW1", 1)?;
    if awaited != Some(dropped_at.prev()) {
        return Err(format!("SW2: the sweep awaits {awaited:?} for a drop at {dropped_at}"));
    }
    let raised = stage.play(SWEEPER, "the history is collected", |node| async move {
        node.local.raise_gc_threshold(&store::all_descriptors(), dropped_at).await
    })?;
    raised.map_err(|error| error.to_string())?;
    sweep(&mut stage)?;
    expect_indexes(&mut stage, "SW2", 0)
}
