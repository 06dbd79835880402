//! A cluster of an older release is upgraded node by node.

use std::time::Duration;

use isochrone_base::version::NEWEST;

use super::Stage;
use crate::life::Life;
use crate::{Fault, Options};

/// Enough for a restart, and for the others to hear of it.
const AMPLE: Duration = Duration::from_secs(15);

/// The operator asks to finish after each node. The version must rise only after the last one (V2).
pub fn finish_after_each_node(seed: u64) -> Result<(), String> {
    let options = Options { nodes: 3, faults: [(Fault::Upgrade, 1)].into(), ..Options::quiet(seed) };
    let mut stage = Stage::open_with(options, false, &[0; 3])?;
    let nodes = stage.world.nodes();
    stage.fleet.note_replicas();
    for &node in &nodes {
        stage.fleet.upgrade_one();
        stage.restart(node);
        stage.until(AMPLE, "the node is back", |s| s.fleet.all(&nodes, Life::is_checked))?;
        stage.play(node, "the operator asks", |node| async move { node.cluster.upgrade_step(true).await })?;
        stage.step()?;
    }
    stage.until(AMPLE, "the upgrade is finished", |s| {
        s.nodes().iter().all(|n| n.cluster.version().has(NEWEST))
    })
}
