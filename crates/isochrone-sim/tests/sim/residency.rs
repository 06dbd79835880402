//! Pinned rows under everything that users do, and under faults.

use isochrone_sim::script::regions::residency;

#[test]
fn no_statement_copies_a_pinned_row_abroad() {
    residency::of_all_work(1).unwrap();
}

fn residency_under_faults(seed: u64, steps: u64) {
    let succeeded = residency::under_faults(seed, steps).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
    assert!(succeeded > steps / 2, "seed {seed}: only {succeeded} of {steps} steps have succeeded");
}

#[test]
fn no_move_or_failure_copies_a_pinned_row_abroad() {
    (1..=crate::seeds(1)).for_each(|seed| residency_under_faults(seed, 20));
}

#[test]
#[ignore = "soak: fresh seeds, and five times the steps"]
fn pinned_rows_stay_home_for_long() {
    crate::soak_seeds(1, 5).for_each(|seed| residency_under_faults(seed, 100));
}
