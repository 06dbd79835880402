//! A sequence changes its owner against the owner's will.

use std::time::Duration;

use isochrone_base::{NodeId, keyspace};

use super::{Part, SET_UP_MAX, Stage};
use crate::workload::sequence;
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

/// The owner has most of its block left when a node that cannot reach it takes over. The first keeps its schema lease,
/// and must not go on in that block: neither at once, nor when it takes the sequence back (SIM61).
pub fn deposed_owner(seed: u64) -> Result<(), String> {
    let [old, new, leader] = [1, 2, 3].map(NodeId);
    let mut stage = Stage::open(seed, false, [0; 3])?;
    let gateway = stage.fleet.life(old).ok_or("a node is down")?.gateway()?;
    let created = stage.spawn(old, |_| async move { sequence::set_up(&gateway).await });
    finish(&mut stage, created)?;
    stage.place(&[(keyspace::node_key(old), leader)])?;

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
    for (from, to) in [(old, new), (new, old)] {
        stage.world.net.block(from, to, true);
    }
    draw(&mut stage, new)?;
    // The two still cannot reach each other, so the old owner takes over in its turn.
    let _ = go_on.send(());
    finish(&mut stage, twice)?;
    stage.world.net.heal();
    stage.wait(Duration::from_secs(1))?;
    [new, leader, old].into_iter().try_for_each(|node| draw(&mut stage, node))
}
