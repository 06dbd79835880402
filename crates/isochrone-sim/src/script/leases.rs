//! Gateways keep their schema leases without the meta range, and no lease counts as over too early (LV3 to
//! LV12).

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, NodeId, ShardId, Timestamp, keyspace};
use isochrone_kv::KvStore;
use isochrone_node::Node;
use isochrone_node::cluster::liveness::{LEASE, NodeRecord};
use isochrone_node::cluster::message::{Kind, Message};
use isochrone_shard::wire::Request;

use super::calls::{Action, request};
use super::sessions::{self, SET_UP, Timetable};
use super::{SET_UP_MAX, Stage};
use crate::Options;
use crate::loops::Hold;

const META: ShardId = ShardId(1);
/// It leads the meta range.
const READER: NodeId = NodeId(1);
const SUPPORTER: NodeId = NodeId(2);
const HOLDER: NodeId = NodeId(3);
const SECOND: Duration = Duration::from_secs(1);
const WORK: Timetable =
    &[(0, "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n", "1"), (0, "SELECT * FROM t", "2")];

/// Three nodes with the tables of [`SET_UP`], which have run for longer than a forgotten promise lasts.
fn three_nodes(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    sessions::run(&mut stage, "SIM8", &[SET_UP])?;
    stage.wait(LEASE)?;
    stage.place(&[(keyspace::node_key(READER), READER)])?;
    Ok(stage)
}

/// Five nodes. The meta range is on nodes 1, 4 and 5, and the tables are on nodes 1, 2 and 3.
fn five_nodes(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open_with(Options { nodes: 5, ..Options::quiet(seed) }, false, &[])?;
    sessions::run(&mut stage, "SIM8", &[SET_UP])?;
    stage.wait(LEASE)?;
    stage.balanced()?;
    let (meta, tables) = (keyspace::node_key(READER), keyspace::first_user_key());
    // The other shards even the load out, so that the allocator moves nothing back.
    let layout = [
        (meta.clone(), [1, 4, 5]),
        (tables.clone(), [1, 2, 3]),
        (super::account_key(2), [2, 3, 4]),
        (super::account_key(4), [2, 3, 5]),
        (super::ledger_key(0), [1, 4, 5]),
    ];
    let is_placed = |stage: &Stage, key: &[u8], voters: [u32; 3]| {
        let shard = stage.node(NodeId(voters[0])).and_then(|node| node.local.shards().of_key(key));
        shard.is_some_and(|shard| shard.meta().members.all() == voters.map(NodeId))
    };
    for _ in 0..super::PLACE_ROUNDS_MAX {
        for (key, voters) in &layout {
            let (shard, voters) = (stage.shard_of(key)?, voters.map(NodeId));
            stage.insist(READER, move |node| async move {
                node.cluster.relocate(shard, voters.to_vec()).await
            })?;
        }
        stage.balanced()?;
        if layout.iter().all(|(key, voters)| is_placed(&stage, key, *voters)) {
            stage.place(&[(meta, READER), (tables, READER)])?;
            return Ok(stage);
        }
    }
    Err("replicas do not stay where they are put".into())
}

fn node(stage: &Stage, id: NodeId) -> &Arc<Node> {
    stage.node(id).expect("it is up")
}

fn lease(stage: &Stage, id: NodeId) -> Timestamp {
    node(stage, id).store.schema_lease()
}

fn has_lease(stage: &Stage, id: NodeId) -> bool {
    node(stage, id).cluster.has_contact()
}

fn epochs(stage: &Stage) -> [u64; 3] {
    [READER, SUPPORTER, HOLDER].map(|id| node(stage, id).store.lease_epoch())
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// A node's record as [`READER`] finds it, and the timestamp of the read.
fn read(stage: &mut Stage, of: NodeId) -> Result<(Timestamp, NodeRecord), String> {
    let (at, records) = stage.insist(READER, |node| async move { node.cluster.liveness.records().await })?;
    Ok((at, records.into_iter().find(|record| record.node == of).ok_or("a node has no record")?))
}

fn is_over(stage: &mut Stage, of: NodeId) -> Result<bool, String> {
    read(stage, of).map(|(at, record)| record.expires <= at)
}

/// The record of [`HOLDER`] that a call commits.
fn renewal(payload: &Bytes) -> Option<NodeRecord> {
    let (Request::Commit1(piece) | Request::Prepare(piece)) = request(payload)? else { return None };
    let write = piece.writes.iter().find(|write| write.key == keyspace::node_key(HOLDER))?;
    NodeRecord::decode(write.value.clone()?).ok()
}

/// Whether a node asks for a promise: encoding 1, call 25.
fn is_extension(payload: &Bytes) -> bool {
    payload.starts_with(&[Kind::Call as u8, 1, 25])
}

fn lose_if(is_lost: bool) -> Action {
    if is_lost { Action::Lose } else { Action::Pass }
}

fn hold_meta(stage: &Stage) {
    stage.up().into_iter().for_each(|id| stage.world.holds.hold(id, Hold::Jobs(META)));
}

fn restart(stage: &mut Stage, id: NodeId) -> Result<(), String> {
    stage.kill(id);
    stage.wait(SECOND / 10)?;
    stage.restart(id);
    stage.until(SET_UP_MAX, "the node is up", |stage| stage.node(id).is_some())
}

/// Three nodes, of which [`HOLDER`] has an expired record and lives on the promises of [`SUPPORTER`].
fn extended(seed: u64) -> Result<Stage, String> {
    let mut stage = three_nodes(seed)?;
    stage.intercept_payloads(|from, to, payload| {
        lose_if(from == HOLDER && (renewal(payload).is_some() || (is_extension(payload) && to == READER)))
    });
    stage.wait(LEASE + SECOND)?;
    require(!node(&stage, HOLDER).cluster.liveness.is_renewed(), "a renewal got through")?;
    require(has_lease(&stage, HOLDER), "LV9: the lease is not extended")?;
    Ok(stage)
}

/// For a minute after a fault, nodes 1 to 3 admit new sessions, which write and read.
fn serve_through(stage: &mut Stage, fault: impl FnOnce(&mut Stage)) -> Result<(), String> {
    let (gateways, before) = ([READER, SUPPORTER, HOLDER], epochs(stage));
    for id in gateways {
        let gateway = stage.fleet.life(id).ok_or("a node is down")?.gateway()?;
        stage.spawn(id, |_| gateway.database.catalog_refresher());
    }
    sessions::run(stage, "SIM8", &[WORK; 3])?;
    fault(stage);
    let began = stage.now();
    while stage.now() < began + 60 * SECOND {
        let round = stage.now();
        sessions::run(stage, "LV9", &[WORK; 3])?;
        require(gateways.iter().all(|id| has_lease(stage, *id)), "LV9: a gateway has lost its lease")?;
        // A round ends with a pause of a second.
        require(round < began + 15 * SECOND || stage.now() < round + 2 * SECOND, "LV9: sessions stay slow")?;
    }
    require(!node(stage, READER).cluster.liveness.is_renewed(), "the meta range still answers")?;
    require(epochs(stage) == before, "LV9: another lease has begun")
}

/// No node applies the meta range's entries for a minute. Afterwards the same leases are renewed again.
pub fn meta_range_stalls(seed: u64) -> Result<(), String> {
    let mut stage = three_nodes(seed)?;
    let before = epochs(&stage);
    serve_through(&mut stage, |stage| hold_meta(stage))?;
    stage.up().into_iter().for_each(|id| stage.world.holds.release(id, Hold::Jobs(META)));
    stage.until(SET_UP_MAX, "all leases are renewed", |stage| {
        stage.up().into_iter().all(|id| node(stage, id).cluster.liveness.is_renewed())
    })?;
    sessions::run(&mut stage, "LV9", &[&[(0, "DROP TABLE u", "0")]])?;
    require(epochs(&stage) == before, "LV9: the return of the meta range has ended a lease")
}

/// Two of five nodes die, both voters of the meta range. After a minute, an operator gives them up.
pub fn meta_range_is_lost(seed: u64) -> Result<(), String> {
    const LOST: [NodeId; 2] = [NodeId(4), NodeId(5)];
    let mut stage = five_nodes(seed)?;
    serve_through(&mut stage, |stage| LOST.into_iter().for_each(|id| stage.kill(id)))?;
    let before = epochs(&stage);
    recover(&mut stage, &LOST)?;
    let are_new = epochs(&stage).into_iter().zip(before).all(|(now, before)| now > before);
    require(are_new, "LV11: a lease outlives the recovery of the meta range")
}

/// Two of five nodes die, and the meta range with them. The list of gateways names only the survivors.
pub fn gateways_without_the_meta_range(seed: u64) -> Result<(), String> {
    let mut stage = five_nodes(seed)?;
    stage.kill(NodeId(4));
    stage.kill(NodeId(5));
    stage.wait(2 * LEASE)?;
    require(!node(&stage, READER).cluster.liveness.is_renewed(), "the meta range still answers")?;
    let listed = stage.insist(READER, |node| async move { node.store.gateways().await })?;
    require(listed == [SUPPORTER, HOLDER], &format!("LV12: the other gateways are {listed:?}"))
}

fn recover(stage: &mut Stage, lost: &'static [NodeId]) -> Result<(), String> {
    stage.insist(READER, move |node| async move {
        crate::time::sleep(SECOND).await;
        node.cluster.recover(lost, true).await
    })?;
    stage.wait(3 * LEASE)
}

/// Two of three nodes are given up. Their leases end, although too few supporters are left to say so.
pub fn supporters_are_removed(seed: u64) -> Result<(), String> {
    let mut stage = three_nodes(seed)?;
    let keys =
        [keyspace::first_user_key(), super::account_key(2), super::account_key(4), super::ledger_key(0)];
    // The survivor leads every shard, so that it lacks no entry.
    stage.place(&keys.map(|key| (key, READER)))?;
    stage.kill(SUPPORTER);
    stage.kill(HOLDER);
    stage.wait(LEASE)?;
    recover(&mut stage, &[SUPPORTER, HOLDER])?;
    require(is_over(&mut stage, HOLDER)?, "LV11: a removed node keeps its lease")
}

/// A gateway is cut off under an extended lease. It loses that, and DDL returns no earlier.
pub fn gateway_is_cut_off(seed: u64) -> Result<(), String> {
    let mut stage = extended(seed)?;
    stage.cut_off(HOLDER, true);
    let ddl = sessions::start(&stage, READER, &[(0, "SET lock_timeout = 0", "0"), (0, "DROP TABLE u", "0")])?;
    stage.until(SET_UP_MAX, "the DDL ends", |_| ddl.is_done())?;
    ddl.take().expect("it is done")?;
    let returned = node(&stage, READER).store.now();
    stage.wait(LEASE)?;
    require(!has_lease(&stage, HOLDER), "LV4: a node that is cut off keeps its lease")?;
    require(lease(&stage, HOLDER) <= returned, "LV5: DDL has not waited for the end of a lease")
}

/// The only other node that knows of an extension restarts.
pub fn supporter_restarts(seed: u64) -> Result<(), String> {
    let mut stage = extended(seed)?;
    stage.intercept_payloads(|from, _, payload| {
        lose_if(from == HOLDER && (renewal(payload).is_some() || is_extension(payload)))
    });
    restart(&mut stage, SUPPORTER)?;
    stage.wait(SECOND)?;
    let (at, record) = read(&mut stage, HOLDER)?;
    require(lease(&stage, HOLDER) > at, "the lease has ended before the read")?;
    require(record.expires > at, "LV7: a forgotten promise does not count")?;
    stage.wait(LEASE)?;
    require(is_over(&mut stage, HOLDER)?, "the lease does not end")
}

/// A supporter restarts without the meta range, and so cannot learn which leases it has called over.
pub fn supporter_has_no_lease(seed: u64) -> Result<(), String> {
    let mut stage = three_nodes(seed)?;
    hold_meta(&stage);
    restart(&mut stage, SUPPORTER)?;
    stage.wait(2 * LEASE)?;
    require(has_lease(&stage, HOLDER), "LV9: the restart of one supporter ends a lease")?;
    stage.kill(READER);
    stage.wait(LEASE)?;
    require(!has_lease(&stage, HOLDER), "LV7: a node promises before its own lease has begun")
}

/// A node restarts under an extended lease.
pub fn holder_restarts(seed: u64) -> Result<(), String> {
    let mut stage = extended(seed)?;
    let end = lease(&stage, HOLDER);
    restart(&mut stage, HOLDER)?;
    stage.release_calls();
    stage.until(SET_UP_MAX, "the next lease begins", |stage| has_lease(stage, HOLDER))?;
    require(read(&mut stage, HOLDER)?.1.before >= end, "LV3: the lease before counts as over too early")
}

/// The requests for an extension arrive after a reader has found the lease over.
pub fn late_extension(seed: u64) -> Result<(), String> {
    let mut stage = three_nodes(seed)?;
    stage.intercept_payloads(|from, _, payload| match is_extension(payload) {
        true => Action::Hold,
        false => lose_if(from == HOLDER && renewal(payload).is_some()),
    });
    stage.until(SET_UP_MAX, "the lease ends", |stage| !has_lease(stage, HOLDER))?;
    stage.wait(SECOND / 100)?;
    require(is_over(&mut stage, HOLDER)?, "the lease is not found to be over")?;
    stage.intercept_payloads(|from, _, payload| lose_if(from == HOLDER && renewal(payload).is_some()));
    stage.wait(SECOND)?;
    require(!has_lease(&stage, HOLDER), "LV6: a lease that was over is extended")
}

/// A renewal drops node 2 from the supporters, and its answer is held. Nodes 2 to 4 go on promising: a
/// majority of the old supporters, and only half of the new ones.
pub fn supporters_change(seed: u64) -> Result<(), String> {
    let mut stage = five_nodes(seed)?;
    stage.intercept_payloads(|from, to, payload| {
        if from == HOLDER && renewal(payload).is_some_and(|record| !record.supporters.contains(&SUPPORTER)) {
            return Action::HoldAnswer;
        }
        let is_between = matches!((from, to), (HOLDER, SUPPORTER) | (SUPPORTER, HOLDER));
        let is_news = is_between && payload.starts_with(&[Kind::News as u8]);
        lose_if(is_news || (is_extension(payload) && matches!(to, READER | NodeId(5))))
    });
    stage.until_held_from(READER)?;
    stage.wait(SECOND / 10)?;
    let expires = read(&mut stage, HOLDER)?.1.expires;
    stage.wait(LEASE - SECOND)?;
    require(lease(&stage, HOLDER) <= expires, "LV8: former supporters extend a lease")
}

/// One of five nodes dies, and later two more at once. The meta range keeps its majority.
pub fn supporters_die_later(seed: u64) -> Result<(), String> {
    let mut stage = five_nodes(seed)?;
    stage.kill(HOLDER);
    stage.wait(2 * LEASE)?;
    stage.kill(SUPPORTER);
    stage.kill(NodeId(4));
    stage.wait(SECOND)?;
    require(is_over(&mut stage, HOLDER)?, "LV10: a lease that has ended still needs its supporters")
}

/// A default changes just before the meta range stalls. Sessions begin with it at every gateway (DS4).
pub fn login_after_a_new_default(seed: u64) -> Result<(), String> {
    let mut stage = three_nodes(seed)?;
    sessions::run(&mut stage, "SIM8", &[WORK; 3])?;
    sessions::run(
        &mut stage,
        "SIM8",
        &[&[(0, "ALTER DATABASE isochrone SET statement_timeout = '1h'", "0")]],
    )?;
    hold_meta(&stage);
    stage.wait(2 * LEASE)?;
    let check: Timetable = &[(0, "SELECT 1 WHERE current_setting('statement_timeout') = '1h'", "1")];
    sessions::run(&mut stage, "DS4", &[check; 3])
}
