//! Random histories agree with a map (LS1). The simulator's schedules inject the bugs into them.

use isochrone_lsm::histories::{Report, run};

/// The soak sets a fresh seed.
fn reports(count: u64, operations: u64, cuts_power: bool) -> Vec<Report> {
    let first = std::env::var("ISOCHRONE_SEED").map_or(1_000, |seed| seed.parse().unwrap());
    let report = |seed| run(seed, operations, cuts_power).unwrap_or_else(|what| panic!("{what}"));
    (first..first + count).map(report).collect()
}

#[test]
fn ls1_a_power_cut_at_any_io_leaves_a_prefix_of_the_batches() {
    let reports = reports(8, 150, true);
    assert!(reports.iter().map(|report| report.power_cuts).sum::<u64>() > 5_000, "{reports:?}");
}

#[test]
fn ls1_long_histories_reach_several_levels_and_value_files() {
    let reports = reports(12, 1_000, false);
    assert!(reports.iter().any(|r| r.levels >= 3 && r.value_files > 1 && r.restarts > 1), "{reports:?}");
}

#[test]
fn a_seed_gives_the_same_history_twice() {
    assert_eq!(run(1, 300, false).unwrap(), run(1, 300, false).unwrap());
}

#[test]
#[ignore = "soak: many seeds"]
fn many_histories() {
    assert_eq!(reports(200, 200, true).len() + reports(400, 2_000, false).len(), 600);
}
