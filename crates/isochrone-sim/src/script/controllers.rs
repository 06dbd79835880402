//! The leader of the meta range changes during a round of placement.

use std::time::Duration;

use isochrone_base::{Bytes, NodeId};
use isochrone_node::cluster::message::{Ask, Kind, Message};

use super::Stage;
use super::calls::Action::{Hold, Pass};
use super::hubs::is_call;
use crate::SETTLE_MAX;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The tag of that call.
const SURVEY: u8 = 2;

fn is_transfer(payload: &Bytes) -> bool {
    let Ok((Kind::Ask, body)) = Kind::split(payload) else { return false };
    matches!(Ask::decode(body), Ok(Ask::Transfer { .. }))
}

/// One node takes all leaderships while a survey is under way, so the old controller finds them unbalanced.
pub fn deposed_during_a_survey(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    let shards = stage.balanced()?.shards;
    let mut nodes = NODES;
    nodes.sort_by_key(|node| !stage.leads(*node, &[]));
    let [old, new, _] = nodes;
    stage.intercept_payloads(|_, _, payload| if is_call(payload, SURVEY) { Hold } else { Pass });
    stage.until_held_from(old)?;
    for shard in &shards {
        let (leader, shard) = (shard.at.leader.ok_or("a shard has no leader")?, shard.at.shard);
        // A transfer by an operator would pin the leader.
        stage.spawn(leader, move |node| async move { node.groups.transfer(shard, new).await });
    }
    stage.until(SETTLE_MAX, "one node leads all shards", |stage| {
        !stage.leads(old, &[]) && shards.iter().all(|shard| stage.leads(new, shard.at.ranges.start()))
    })?;
    stage.intercept_payloads(|_, _, payload| if is_transfer(payload) { Hold } else { Pass });
    stage.wait(Duration::from_secs(1))?;
    if stage.is_held_from(old) {
        return Err(format!("PL11: node {old} moves a leadership after it has lost the meta range"));
    }
    Ok(())
}
