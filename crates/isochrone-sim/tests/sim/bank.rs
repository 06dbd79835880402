//! A sample of the bug bank: each bug that is put back is found by a checker named for it, and not without it.

use isochrone_base::bank;
use isochrone_base::version::{NEWEST, OLDEST};
use isochrone_env::{SplitMix64, os};
use isochrone_sim::bugs::{CPU_MAX, SEEDS, Scenario, prove, prove_by, schedule_of};
use isochrone_sim::{Fault, Options, run};

/// Bugs that one run of the tests looks for; `ISOCHRONE_BUGS=n` more of them, up to all.
const SAMPLE: usize = 8;

#[test]
fn a_sample_is_found() {
    if !bank::IN_THIS_BUILD {
        println!("skipped: a release build has no bugs to put back");
        return;
    }
    let n = std::env::var("ISOCHRONE_BUGS").ok().and_then(|n| n.parse().ok()).unwrap_or(SAMPLE);
    let random = SplitMix64::new(os::entropy().unwrap());
    let mut left: Vec<_> = SEEDS.iter().filter_map(|(name, ..)| bank::find(name)).collect();
    let mut wrong = Vec::new();
    for _ in 0..n.min(left.len()) {
        let bug = left.swap_remove(random.below(left.len() as u64) as usize);
        let verdict = prove(bug, CPU_MAX);
        let found = verdict.found.as_ref().map_or("nothing".to_string(), |f| f.to_string());
        println!(
            "{}: {:.1} CPU s, {} runs, {:?}: {found}",
            bug.name,
            verdict.cpu.as_secs_f64(),
            verdict.tries,
            verdict.place
        );
        if let Some(failure) = &verdict.not_clean {
            wrong.push(format!("{} or not: {failure}", bug.name));
        } else if !verdict.holds() {
            wrong.push(format!("{} is not found by {:?}: {found}", bug.name, bug.found_by));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_known_place_is_of_a_bug() {
    for (name, ..) in SEEDS {
        assert!(bank::find(name).is_some(), "{name}");
    }
}

/// SIM19 among others only ever looks at clocks that are right: here it is shown to find one that is not.
#[test]
fn a_wrong_clock_that_serves_is_found() {
    if bank::IN_THIS_BUILD {
        let verdict = prove(bank::find("wrong-clock-serves").unwrap(), CPU_MAX);
        let found = verdict.found.as_ref().map(|f| f.to_string());
        println!("{:?}, {} runs: {found:?}", verdict.place, verdict.tries);
        assert!(verdict.holds(), "{found:?}, and without it {:?}", verdict.not_clean);
    }
}

/// A bug that few seeds of its scenario show is lost with every change of the product. This one needs a rare sleep.
#[test]
fn lost_time_shows_in_many_seeds() {
    if bank::IN_THIS_BUILD {
        bank::put_back(bank::find("leap-is-taken-for-wrong"));
        let shows = |seed: &u64| run(Scenario::Sleeps.options(*seed)).is_err_and(|f| f.found.id == "CH6");
        let found = (1..=40).filter(shows).take(5).count();
        bank::put_back(None);
        assert_eq!(found, 5);
    }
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

/// The bug's schedule fails with it and passes without it. `ISOCHRONE_SCHEDULE_SEEDS=n` tries more seeds.
fn play(name: &str) {
    let bug = bank::find(name).unwrap();
    let schedule = schedule_of(bug).unwrap();
    let seeds = std::env::var("ISOCHRONE_SCHEDULE_SEEDS").map_or(3, |n| n.parse().unwrap());
    let played =
        |seed| if bank::IN_THIS_BUILD { prove_by(schedule, bug, seed).map(drop) } else { schedule(seed) };
    let failed: Vec<_> =
        (1..=seeds).filter_map(|seed| Some(format!("seed {seed}: {}", played(seed).err()?))).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn schedule_a_shard_waits_for_the_missing_voter_and_says_why() {
    play("cut-log-not-doubted");
}

#[test]
fn schedule_a_lost_vote_is_not_cast_again_after_a_second_restart() {
    play("lost-vote-forgotten");
}

#[test]
fn schedule_a_log_behind_its_rows_is_trusted_for_no_shard() {
    play("log-behind-rows-trusted");
}

#[test]
fn schedule_a_shard_whose_whole_log_is_gone_is_missed() {
    play("lost-shard-not-missed");
}

#[test]
fn schedule_small_backward_clock_steps_hide_no_commit() {
    play("clock-steps-add-up");
}

#[test]
fn schedule_a_paused_leader_loses_its_lease() {
    play("lease-does-not-end");
}

#[test]
fn schedule_external_reads_never_go_back() {
    play("external-readers-do-not-wait");
}

#[test]
fn schedule_recovery_aborts_a_pushed_transaction() {
    play("recovery-commits-pushed");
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
