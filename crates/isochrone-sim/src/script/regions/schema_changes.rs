//! The rounds that a schema change leaves out are those that nothing depends on (GW8, LV13, ID1).

use std::time::Duration;

use isochrone_base::{Bytes, NodeId, keyspace};
use isochrone_node::cluster::liveness::LEASE;
use isochrone_node::cluster::message::Kind;
use isochrone_shard::wire::Request;

use super::CLIENT;
use crate::script::calls::{Action, request};
use crate::script::sessions::{self, SET_UP};
use crate::script::{SET_UP_MAX, Stage};

const LEADER: NodeId = NodeId(1);
const NEWCOMER: NodeId = NodeId(3);

fn bring_back(stage: &mut Stage) -> Result<(), String> {
    stage.restart(NEWCOMER);
    stage.until(SET_UP_MAX, "the node is back", |stage| {
        let serves = |life: &crate::life::Life| life.gateway().is_ok() && life.node.cluster.has_contact();
        stage.fleet.life(NEWCOMER).is_some_and(serves)
    })
}

fn is_for_newcomer(to: NodeId, payload: &Bytes) -> bool {
    to == NEWCOMER && payload.starts_with(&[Kind::Gateway as u8])
}

fn hold_if(is_held: bool) -> Action {
    if is_held { Action::Hold } else { Action::Pass }
}

/// A gateway starts and uses a table after DDL has frozen that at all others, and before it locks the version key.
pub fn gateway_starts_meanwhile(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    sessions::run(&mut stage, "SIM8", &[SET_UP])?;
    stage.kill(NEWCOMER);
    stage.wait(2 * LEASE)?;
    stage.place(&[(keyspace::node_key(LEADER), LEADER)])?;
    stage.intercept_payloads(|_, to, payload| {
        hold_if(is_for_newcomer(to, payload) || matches!(request(payload), Some(Request::LockMany { .. })))
    });
    let ddl = sessions::start(&stage, CLIENT, &[(0, "ALTER TABLE t ADD COLUMN c int", "0")])?;
    stage.until_held_from(CLIENT)?;
    let gateway = stage.fleet.life(CLIENT).ok_or("a node is down")?.gateway()?;
    let version = gateway.database.catalog().current().version;
    bring_back(&mut stage)?;
    let reader = sessions::start(
        &stage,
        NEWCOMER,
        &[(0, "BEGIN", "0"), (0, "SELECT * FROM t", "2"), (14, "COMMIT", "0")],
    )?;
    stage.wait(Duration::from_secs(1))?;
    stage.intercept_payloads(|_, to, payload| hold_if(is_for_newcomer(to, payload)));
    stage.wait(Duration::from_millis(500))?;
    if gateway.database.catalog().current().version > version {
        return Err("GW8: DDL has committed on a table that a new gateway is using".into());
    }
    stage.release_calls();
    stage.until(SET_UP_MAX, "both sessions end", |_| ddl.is_done() && reader.is_done())?;
    [ddl, reader].into_iter().try_for_each(|session| session.take().expect("it is done"))
}

/// A node returns that the roster of the DDL's gateway has long done without.
pub fn gateway_returns(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.kill(NEWCOMER);
    stage.wait(3 * LEASE)?;
    stage.run_sql(CLIENT, &["CREATE TABLE first (id int)", "CREATE TABLE second (id int)"])?;
    bring_back(&mut stage)?;
    stage.run_sql(NEWCOMER, &["SELECT * FROM second"])?;
    stage.run_sql(CLIENT, &["CREATE TABLE third (id int)"])?;
    let read = stage.run_sql(NEWCOMER, &["SELECT * FROM third"]);
    read.map(drop).map_err(|e| format!("LV13: a gateway with a new lease was not told: {e}"))
}

/// Another gateway takes the two steps of a restore: it skips oids, and commits a change of the catalog.
pub fn oids_are_skipped(seed: u64) -> Result<(), String> {
    const SKIPPED: u64 = 1_000_000;
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.wait(LEASE)?;
    stage.run_sql(CLIENT, &["CREATE TABLE earlier (id int)"])?;
    let own = stage.with_frontend(LEADER, |frontend, _| async move {
        let db = frontend.database();
        db.new_oid().await?;
        db.skip_oids(SKIPPED).await?;
        db.new_oid().await
    })?;
    stage.run_sql(LEADER, &["CREATE SCHEMA restored"])?;
    let check = format!("SELECT 1 WHERE 'later'::regclass::oid::int8 >= {SKIPPED}");
    match stage.run_sql(CLIENT, &["CREATE TABLE later (id int)", &check])?.is_empty()
        || u64::from(own) < SKIPPED
    {
        true => Err("ID1: an oid is given out that was skipped".into()),
        false => Ok(()),
    }
}
