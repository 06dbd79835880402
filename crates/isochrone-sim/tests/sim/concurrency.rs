//! A healthy cluster gives no conflict that PostgreSQL would not give (SIM70).

use isochrone_base::NodeId;
use isochrone_base::version::NEWEST;
use isochrone_sim::bugs::{self, prove_by};
use isochrone_sim::script::concurrency::*;
use isochrone_sim::script::reclaims::every_kind_of_lock;

use crate::{seeds, soak_seeds};

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
fn locks_follow_a_merge() {
    prove_by(locks_across_a_merge::<3>, bugs::find("locks-stay-behind").unwrap(), 1).unwrap();
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
fn readers_are_not_aborted_while_a_node_is_down() {
    prove_by(reader_beside_a_dead_node, bugs::find("window-cut-anew").unwrap(), 1).unwrap();
}

/// The bank plays these at version 3, where their bugs are.
#[test]
fn locks_are_reclaimed_after_planned_changes() {
    for seed in 0..seeds(2) {
        locks_across_transfers::<NEWEST>(seed).unwrap();
        locks_of_a_returning_leader::<NEWEST>(seed).unwrap();
        absent_row_without_a_lease::<NEWEST>(seed).unwrap();
        split_during_a_transfer::<NEWEST>(seed).unwrap();
        transfer_during_a_merge::<NEWEST>(seed).unwrap();
    }
}

#[test]
fn every_kind_of_lock_is_reclaimed_from_every_gateway() {
    for gateway in (1..=3).map(NodeId) {
        every_kind_of_lock(1, gateway).unwrap_or_else(|why| panic!("gateway {gateway}: {why}"));
    }
}

fn contend(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        contention_while_shards_change(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn nobody_fails_while_shards_change() {
    contend(0..seeds(3));
}

#[test]
#[ignore = "soak: fresh seeds"]
fn nobody_fails_while_shards_change_under_fresh_seeds() {
    contend(soak_seeds(3, 20));
}
