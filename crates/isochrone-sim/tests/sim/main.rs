//! The simulator's integration tests.
//!
//! Tests that run by default use fixed seeds. Those ignored as `soak` take long, or use fresh seeds.

mod advisory;
mod bank;
mod catch_up;
mod concurrency;
mod copies;
mod deadlocks;
mod edits;
mod faults;
mod global_tables;
mod grants;
mod hubs;
mod localities;
mod notices;
mod placement;
mod reads;
mod regions;
mod residency;
mod round_trips;
mod seeded;
mod sequences;
mod steps;

use std::ops::Range;

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|n| n.parse().unwrap_or_else(|_| panic!("{name}={n} is not a number")))
}

/// How many seeds a test runs: `ISOCHRONE_SEEDS`, or its default.
fn seeds(default: u64) -> u64 {
    number_from_env("ISOCHRONE_SEEDS").unwrap_or(default)
}

/// The seeds of a soak test. They begin at `ISOCHRONE_SEED`, or at `first` if that is not set.
fn soak_seeds(first: u64, count: u64) -> Range<u64> {
    let count = seeds(count);
    let first = number_from_env("ISOCHRONE_SEED").unwrap_or(first).min(u64::MAX - count);
    println!("ISOCHRONE_SEED={first}");
    first..first + count
}
