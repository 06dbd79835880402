//! Reads at followers under grants. The bank plays the schedules of single rules.

use isochrone_sim::script::grants::{failed_holder, snapshots_at_a_follower};

use crate::seeds;

#[test]
fn a_snapshot_asks_the_leader_of_a_busy_shard_once() {
    let cost = snapshots_at_a_follower(1, true).unwrap();
    println!("{cost:.2?}");
    assert!(cost.hops < 1.2, "{cost:?}");
}

#[test]
fn snapshots_cost_next_to_no_message_while_nobody_writes() {
    let cost = snapshots_at_a_follower(1, false).unwrap();
    println!("{cost:.2?}");
    assert!(cost.hops < 0.05 && cost.messages < 0.5, "{cost:?}");
}

#[test]
fn a_failed_holder_keeps_the_rule_for_half_failures() {
    for (seed, dies) in (0..seeds(1)).flat_map(|seed| [(seed, true), (seed, false)]) {
        failed_holder(seed, dies).unwrap_or_else(|why| panic!("seed {seed}, dies: {dies}: {why}"));
    }
}
