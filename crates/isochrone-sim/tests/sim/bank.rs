//! Each injected bug is found by a checker named for it, and nothing is found without it.

use std::collections::BTreeSet;
use std::ops::Range;

use isochrone_base::bank;
use isochrone_base::version::{NEWEST, OLDEST};
use isochrone_sim::bugs::{
    self, SCENARIOS, SCHEDULES, Scenario, Schedule, find_by, is_known, prove, schedule_of,
};
use isochrone_sim::{Fault, Options, run};

use crate::{seeds, soak_seeds};

#[test]
fn each_table_names_bugs_of_the_bank_once() {
    let scheduled: Vec<_> = SCHEDULES.iter().map(|(name, _)| *name).collect();
    for names in [scheduled, SCENARIOS.iter().map(|(name, _)| *name).collect()] {
        let mut seen = BTreeSet::new();
        for name in names {
            assert!(bugs::find(name).is_some() && seen.insert(name), "{name}");
        }
    }
}

#[test]
fn the_manual_names_each_bug_that_the_simulator_does_not_find() {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/simulation.md"))
            .unwrap();
    for bug in bugs::all().filter(|bug| !is_known(bug)) {
        assert!(page.contains(&format!("`{}`", bug.name)), "{}", bug.name);
    }
}

/// Each schedule once, under the name of its first bug. Functions at one address have the same code, and a
/// function with two addresses only costs a run.
fn distinct(all: &[(&'static str, Schedule)]) -> Vec<(&'static str, Schedule)> {
    let mut seen = BTreeSet::new();
    all.iter().copied().filter(|(_, schedule)| seen.insert(*schedule as usize)).collect()
}

/// Plays schedules with each of their bugs, where they must fail, and once without, where they must pass.
/// `ISOCHRONE_BUG=name` plays only that bug's.
fn play_schedules(schedules: &[(&'static str, Schedule)], seeds: Range<u64>) {
    let mut chosen = schedules.to_vec();
    if let Ok(only) = std::env::var("ISOCHRONE_BUG") {
        assert!(SCHEDULES.iter().any(|(name, _)| *name == only), "ISOCHRONE_BUG={only} has no schedule");
        chosen.retain(|(name, _)| *name == only);
    }
    let mut failed = Vec::new();
    for seed in seeds {
        for (name, schedule) in distinct(&chosen) {
            if let Err(why) = schedule(seed) {
                failed.push(format!("{name}, seed {seed}: without the bug: {why}"));
            }
        }
        for (name, schedule) in &chosen {
            if let Err(why) = find_by(*schedule, bugs::find(name).unwrap(), seed) {
                failed.push(format!("{name}, seed {seed}: {why}"));
            }
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// In quarters, because at its low priority one test of all would come close to the time limit.
mod schedules_find_their_bugs {
    use super::{SCHEDULES, play_schedules};

    fn play_quarter(number: usize) {
        play_schedules(SCHEDULES.chunks(SCHEDULES.len().div_ceil(4)).nth(number).unwrap(), 1..2);
    }

    #[test]
    #[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
    fn first_quarter() {
        play_quarter(0);
    }

    #[test]
    #[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
    fn second_quarter() {
        play_quarter(1);
    }

    #[test]
    #[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
    fn third_quarter() {
        play_quarter(2);
    }

    #[test]
    #[cfg_attr(not(debug_assertions), ignore = "a release build cannot inject bugs")]
    fn fourth_quarter() {
        play_quarter(3);
    }
}

#[test]
#[ignore = "soak: each seed takes minutes"]
fn schedules_find_their_bugs_under_further_seeds() {
    play_schedules(SCHEDULES, 2..4);
}

#[test]
#[ignore = "soak: fresh seeds"]
fn schedules_find_their_bugs_under_fresh_seeds() {
    play_schedules(SCHEDULES, soak_seeds(4, 10));
}

/// A release build cannot inject bugs, but can run this half of the schedules.
#[test]
#[cfg_attr(debug_assertions, ignore = "soak: each seed takes minutes")]
fn schedules_pass_without_a_bug() {
    for (name, schedule) in distinct(SCHEDULES) {
        schedule(0).unwrap_or_else(|why| panic!("the schedule of {name}: {why}"));
    }
}

fn search(name: &str) {
    let verdict = prove(bugs::find(name).unwrap(), None);
    let found = verdict.found.as_ref().map(|f| f.to_string());
    println!("{name}: {:?}, {:.1?}", verdict.place, verdict.cpu);
    assert!(verdict.holds(), "{name}: {found:?}, and without it {:?}", verdict.not_clean);
}

/// Other runs show the clock checker (SIM19) only nodes that behave. Here it must find one that does not.
#[test]
#[ignore = "soak: searches seeds"]
fn a_wrong_clock_that_serves_is_found() {
    search("wrong-clock-serves");
}

/// `isochrone sim --bug all` searches only for the bugs that have no schedule.
#[test]
#[ignore = "soak: searches seeds"]
fn random_faults_find_scheduled_bugs_too() {
    for (name, _) in SCENARIOS {
        if schedule_of(bugs::find(name).unwrap()).is_some() {
            search(name);
        }
    }
}

/// This bug needs a rare kind of suspension, which its scenario must keep producing.
#[test]
#[ignore = "soak: searches seeds"]
fn lost_time_shows_in_many_seeds() {
    bank::inject(Some("leap-is-taken-for-wrong"));
    let shows = |seed: &u64| run(Scenario::Sleeps.options(*seed)).is_err_and(|f| f.found.id == "CH6");
    let found = (1..=40).filter(shows).take(5).count();
    bank::inject(None);
    assert_eq!(found, 5);
}

/// BF1, BF2: no other run builds an index over rows.
#[test]
fn indexes_are_built_beside_writers() {
    for seed in 1..=3 {
        let mut options = Scenario::IndexBuilds.options(seed);
        // This cluster begins as one node, which must tell the others of its schema changes too.
        if seed == 3 {
            options.faults = [(Fault::Resize, 4_000)].into();
        }
        run(options).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// OR1, OR2, OR4. Even seeds have a partitioned table.
#[test]
fn tables_are_rewritten_beside_writers() {
    for seed in 1..=seeds(2) {
        let report = run(Scenario::Rewrites.options(seed)).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.committed > 20, "{report:?}");
    }
}

/// R45: validation by column admits no write skew and no lost update.
#[test]
fn columns_are_validated_under_faults() {
    for seed in 1..=seeds(2) {
        let report = run(Scenario::Columns.options(seed)).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.committed > 100, "{report:?}");
    }
}

/// Consecutive seeds begin at each of the older cluster versions.
#[test]
fn clusters_of_every_older_version_are_upgraded() {
    for seed in OLDEST..NEWEST {
        let mut options = Options { seconds: 10, ..Scenario::Upgrades.options(seed.into()) };
        options.faults.insert(Fault::Upgrade, 1_000);
        run(options).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// The workloads read under snapshot grants, and their checkers see what is wrong with those.
#[test]
#[ignore = "soak: searches seeds"]
fn wrong_snapshot_grants_are_found() {
    ["grant-ignores-the-lag", "grant-passes-prepares"].into_iter().for_each(search);
}
