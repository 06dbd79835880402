//! A sequence keeps its guarantees when it loses its owner, and when a statement that set it is retried.

use std::time::Duration;

use isochrone_base::{NodeId, keyspace};

use super::{Part, SET_UP_MAX, Stage};
use crate::workload::sequence;
use crate::workload::sql::Client;
use crate::world::Found;

type Drawing = Part<Result<(), Found>>;

/// Starts to draw one value at a node, under the checks of the workload.
fn begin_draw(stage: &Stage, node: NodeId) -> Result<Drawing, String> {
    let (world, gateway) = (stage.world.clone(), stage.fleet.life(node).ok_or("a node is down")?.gateway()?);
    Ok(stage.spawn(node, |_| async move { sequence::draw_once(&world, &gateway).await }))
}

fn finish(stage: &mut Stage, drawing: Drawing) -> Result<(), String> {
    stage.until(SET_UP_MAX, "a value is drawn", |_| drawing.is_done())?;
    drawing.take().expect("it is done").map_err(|found| format!("{}: {}", found.id, found.what))
}

fn draw(stage: &mut Stage, node: NodeId) -> Result<(), String> {
    let drawing = begin_draw(stage, node)?;
    finish(stage, drawing)
}

/// A cluster in which `creator` has created the sequence, and renews its schema lease at `leader`.
fn open(seed: u64, creator: NodeId, leader: NodeId) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    let gateway = stage.fleet.life(creator).ok_or("a node is down")?.gateway()?;
    let created = stage.spawn(creator, |_| async move { sequence::set_up(&gateway).await });
    finish(&mut stage, created)?;
    stage.place(&[(keyspace::node_key(creator), leader)])?;
    Ok(stage)
}

/// The owner has most of its block left when a node that cannot reach it takes over. The first keeps its schema lease,
/// and must not go on in that block: neither at once, nor when it takes the sequence back (SIM61).
pub fn deposed_owner(seed: u64) -> Result<(), String> {
    let [old, new, leader] = [1, 2, 3].map(NodeId);
    let mut stage = open(seed, old, leader)?;

    // A session that is open before the cut draws again when it is told to.
    let (go_on, told) = tokio::sync::oneshot::channel::<()>();
    let (world, gateway) = (stage.world.clone(), stage.fleet.life(old).ok_or("a node is down")?.gateway()?);
    let twice = stage.spawn(old, |_| async move {
        let mut client = sequence::connect(&gateway).await?;
        while !sequence::draw(&world, &gateway, &mut client, 1).await? {}
        let _ = told.await;
        while !sequence::draw(&world, &gateway, &mut client, 1).await? {}
        Ok(())
    });
    stage.until(SET_UP_MAX, "the first value is drawn", |s| s.world.books.counts().committed > 0)?;
    stage.watch().filter.part_gateways(true);
    draw(&mut stage, new)?;
    // The two still cannot reach each other, so the old owner takes over in its turn.
    let _ = go_on.send(());
    finish(&mut stage, twice)?;
    stage.watch().filter.part_gateways(false);
    stage.wait(Duration::from_secs(1))?;
    [new, leader, old].into_iter().try_for_each(|node| draw(&mut stage, node))
}

/// A statement loses its schema lease after `setval`, and another node draws meanwhile. The retry of the
/// statement must not set the sequence back (SIM60).
pub fn retry_after_setval(seed: u64) -> Result<(), String> {
    /// Time enough to lose a schema lease and to get another.
    const ATTEMPT: Duration = Duration::from_secs(25);
    let [setter, other, leader] = [1, 2, 3].map(NodeId);
    let mut stage = open(seed, setter, leader)?;

    let (began, gateway) = (stage.now(), stage.fleet.life(setter).ok_or("a node is down")?.gateway()?);
    let setting = stage.spawn(setter, |_| async move {
        let sql = format!("SELECT setval('tickets', 1000), pg_sleep({})", ATTEMPT.as_secs());
        Client::connect(&gateway.database).await?.run(&sql, &[]).await
    });
    stage.wait(Duration::from_secs(3))?;
    draw(&mut stage, other)?;
    stage.cut_off(setter, true);
    stage.wait(ATTEMPT / 2)?;
    stage.cut_off(setter, false);
    stage.until(SET_UP_MAX, "the statement ends", |_| setting.is_done())?;
    setting.take().expect("it is done").map_err(|error| format!("setval fails: {error}"))?;
    if stage.now() - began < ATTEMPT * 3 / 2 {
        return Err("the statement was not retried".to_owned());
    }
    [other, setter].into_iter().try_for_each(|node| draw(&mut stage, node))
}
