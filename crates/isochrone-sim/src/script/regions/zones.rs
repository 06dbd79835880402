//! What gateways know of the zones.

use isochrone_base::NodeId;

use super::CLIENT;
use crate::script::Stage;

/// ZN1: every gateway has a zone as soon as its statement has returned, and likewise its removal.
pub fn are_known_at_once(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.run_sql(CLIENT, &["CREATE TABLE t (id int PRIMARY KEY)"])?;
    for (change, is_pinned) in
        [("USING num_replicas = 1, constraints = '[+region=1]'", true), ("DISCARD", false)]
    {
        stage.run_sql(CLIENT, &[&format!("ALTER TABLE t CONFIGURE ZONE {change}")])?;
        for node in (1..=3).map(NodeId) {
            let frontend = stage.fleet.life(node).ok_or("a node is down")?.gateway()?.database.clone();
            if frontend.policy().has_pinned() != is_pinned {
                return Err(format!("SIM71: node {node} does not know of CONFIGURE ZONE {change}"));
            }
        }
    }
    Ok(())
}
