//! Reads of replicas and external consistency under faults: no violation, and each injected bug is found by
//! the checker named for it.

use isochrone_base::bank;
use isochrone_sim::bugs::{self, Scenario};
use isochrone_sim::{Failure, Fault, Options, run};

/// The first failure of these runs that a checker named for the injected bug reports.
fn first_failure(bug: &str, runs: impl IntoIterator<Item = Options>) -> Option<Box<Failure>> {
    let bug = bugs::find(bug).expect("it is in the bank");
    for options in runs {
        bank::inject(Some(bug.name));
        let ended = run(options);
        bank::inject(None);
        if let Err(failure) = ended
            && bug.found_by.contains(&failure.found.id)
        {
            return Some(failure);
        }
    }
    None
}

/// A cluster under faults whose nodes also stand still now and then.
fn cluster(seed: u64, closed_lag_ms: u64) -> Options {
    let mut options = Options { seconds: 20, ..Options::cluster(seed) };
    options.tuning.closed_lag_ms = closed_lag_ms;
    options.faults.insert(Fault::Pause, 1_000);
    options
}

/// R24: transactions of external sessions are in the order of real time, while clocks are off, drift and are
/// set, all inside their bound.
#[test]
fn external_sessions_are_in_the_order_of_real_time() {
    let runs = || (1..=3).map(|seed| Scenario::External.options(seed));
    for options in runs() {
        let report = run(options).unwrap_or_else(|f| panic!("{f}\n{}", f.recent.join("\n")));
        assert!(report.committed > 100, "{report:?}");
    }
}

#[test]
#[ignore = "soak: searches seeds"]
fn external_readers_that_do_not_wait_are_found() {
    let more = (1..=300).map(|seed| Scenario::External.options(seed));
    let found = first_failure("external-readers-do-not-wait", more).expect("it is found");
    println!("{found}");
}

/// R6, T7: audits at timestamps of the past, mostly answered by replicas, add up (SIM1), and nothing is
/// written below what replicas were told (SIM20).
#[test]
fn replicas_answer_the_past_as_it_was() {
    for options in [cluster(1, 700), cluster(2, 700), cluster(3, 100)] {
        let report = run(options).unwrap_or_else(|f| panic!("{f}\n{}", f.recent.join("\n")));
        assert!(report.audits > 20, "{report:?}");
    }
}

#[test]
#[ignore = "soak: searches seeds"]
fn replicas_that_answer_too_early_are_found() {
    let found = first_failure("follower-ignores-closed", (1..=300).map(|seed| cluster(seed, 700)));
    println!("{}", found.expect("it is found"));
    // Nodes that stood still hear what is closed before they have written what came meanwhile.
    let found = first_failure("follower-believes-early", (1..=300).map(|seed| cluster(seed, 100)));
    println!("{}", found.expect("it is found"));
}
