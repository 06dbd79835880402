//! A healthy cluster gives no conflict that PostgreSQL would not give (SIM70).

use isochrone_sim::bugs::{self, prove_by};
use isochrone_sim::script::concurrency::*;

use crate::{seeds, soak_seeds};

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
fn locks_follow_a_merge() {
    prove_by(locks_across_a_merge, bugs::find("locks-stay-behind").unwrap(), 1).unwrap();
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
fn readers_are_not_aborted_while_a_node_is_down() {
    prove_by(reader_beside_a_dead_node, bugs::find("window-cut-anew").unwrap(), 1).unwrap();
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
