//! The same seed twice gives the same run, and nothing acknowledged is lost in it.

use std::collections::BTreeSet;
use std::ops::Range;

use isochrone_sim::{Fault, Options, Wanted, Workload, run};

use crate::{seeds, soak_seeds};

#[test]
fn a_seed_is_a_run() {
    let seed = 1;
    let first = run(Options::one_node(seed)).unwrap();
    println!("{first:?}");
    assert!(first.crashes >= 5, "{first:?}");
    assert!(first.committed > 1_000, "{first:?}");
    assert!(first.audits > 100, "{first:?}");
    let second = run(Options::one_node(seed)).unwrap();
    assert_eq!(first, second, "SIM5");
    let other = run(Options::one_node(seed + 1)).unwrap();
    assert_ne!(first.trace, other.trace, "the seed decides");
}

/// 12 seeds; `ISOCHRONE_SEEDS=n` runs more of them.
#[test]
fn many_short_runs() {
    for seed in 100..100 + seeds(12) {
        let report = run(Options { seconds: 5, ..Options::one_node(seed) }).unwrap();
        assert!(report.committed > 0, "{report:?}");
    }
}

/// Three nodes, messages dropped, repeated and delayed, nodes cut off, power cuts: the same seed twice gives
/// the same run, and nothing acknowledged is lost in it.
#[test]
fn a_seed_is_a_run_of_three_nodes() {
    let seed = 1;
    let first = run(Options::cluster(seed)).unwrap();
    println!("{first:?}");
    assert!(first.crashes >= 5 && first.partitions >= 3, "{first:?}");
    // It was no empty run: over 40 seeds there were 45 to 432 audits when this was written.
    assert!(first.committed > 500 && first.audits > 20, "{first:?}");
    let second = run(Options::cluster(seed)).unwrap();
    assert_eq!(first, second, "SIM5");
}

/// Regrouping exists to avoid two-phase commits, and the simulator has to go on testing those.
#[test]
fn runs_that_regroup_still_commit_in_two_phases() {
    let [without, with] = [None, Some((Fault::Regroup, 200))].map(|regroup| {
        let mut options = Options { seconds: 30, ..Options::cluster(1) };
        options.faults.extend(regroup);
        let report = run(options).unwrap();
        report.two_phase as f64 / report.committed as f64
    });
    println!("in two phases: {without:.2} without regrouping, {with:.2} with it");
    assert!(without > 0.5 && with > 0.8 * without, "{without} {with}");
}

/// The audits of a large bank are computed at the shards, through the same faults (PD2, PD3).
#[test]
fn sums_at_the_shards_see_one_snapshot() {
    let large = |seed| run(Options { accounts: 300, seconds: 10, ..Options::cluster(seed) }).unwrap();
    let reports = [1, 2, 3].map(large);
    assert!(reports.iter().all(|report| report.audits > 0), "{reports:?}");
    assert_eq!(reports[0], large(1), "SIM5");
}

/// Ready nodes go on serving under each kind of lasting fault (SIM90 to SIM92).
#[test]
fn clusters_make_progress_while_a_fault_lasts() {
    for (seed, fault) in (1..).zip(Fault::LASTING) {
        let (nodes, faults) = (3 + seed as u32 % 2 * 2, [(fault, 1)].into());
        let options = Options { nodes, faults, seconds: 20, pause_us_max: 500_000, ..Options::cluster(seed) };
        let report = run(options).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.faults > 0 && report.ops > 1_000, "{report:?}");
    }
}

/// The storage of a leader failed, and a node that asked it took that for its own storage's end.
#[test]
fn seed_23_a_stopped_leader_stops_nobody_else() {
    run(Options::cluster(23)).unwrap();
}

/// The quorum went between a start's lease and its last step, and the start gave up.
#[test]
fn seed_5154_a_start_outlasts_a_lost_quorum() {
    run(Options { seconds: 20, ..Options::cluster(5154) }).unwrap();
}

/// The options of `harness/compat/endurance/simulate.py` for a seed with moving shards.
fn moving(seed: u64) -> Options {
    let rates = [(Fault::Split, 2_000), (Fault::Merge, 2_000), (Fault::Move, 2_000), (Fault::Regroup, 500)];
    Options::draw(seed, 3, 60, &Wanted { rates: rates.into(), ..Wanted::all() })
}

/// Each partial snapshot held one long key, and the copy was taken for stuck while it went on.
#[test]
fn seed_551_a_copy_in_many_snapshots_ends() {
    run(moving(551)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// A replica whose jobs were delayed never had all of the tiny shards into which the load went on splitting.
#[test]
#[ignore = "soak: hundreds of shards"]
fn seed_392_a_lost_node_is_replaced_beside_endless_splits() {
    run(moving(392)).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn drawn_runs_are_the_same_twice() {
    repeat_drawn_runs(1_000..1_004);
}

#[test]
#[ignore = "soak: fresh seeds"]
fn drawn_runs_are_the_same_twice_under_fresh_seeds() {
    repeat_drawn_runs(soak_seeds(1_000, 20));
}

/// Each seed picks its own workloads and faults.
fn repeat_drawn_runs(seeds: Range<u64>) {
    for seed in seeds {
        let options = Options::draw(seed, 3, 8, &Wanted::all());
        let first = run(options.clone()).unwrap_or_else(|failure| panic!("{failure}\n{options}"));
        let second = run(options).unwrap();
        assert_eq!(first, second, "SIM5");
    }
}

#[test]
fn each_workload_is_the_same_twice() {
    repeat_each_workload(2_000..2_002);
}

#[test]
#[ignore = "soak: fresh seeds"]
fn each_workload_is_the_same_twice_under_fresh_seeds() {
    repeat_each_workload(soak_seeds(2_000, 20));
}

fn repeat_each_workload(seeds: Range<u64>) {
    for (workload, name) in Workload::ALL {
        for seed in seeds.clone() {
            let wanted = Wanted { workloads: BTreeSet::from([*workload]), ..Wanted::all() };
            let options = Options { clients: 1, ..Options::draw(seed, 3, 2, &wanted) };
            let first = run(options.clone()).unwrap_or_else(|failure| panic!("{name}: {failure}\n{options}"));
            assert_eq!(first, run(options).unwrap(), "SIM5: {name}");
        }
    }
}

/// What the simulator found, as the seeds that found it. They show it only as long as the draws stay as they
/// are: a change of them makes these ordinary runs, which stay clean.
#[test]
fn seeds_that_found_something() {
    let found = [
        // A later statement scanned over the transaction's own write, and a row committed meanwhile was
        // overwritten.
        35, // A staged snapshot from before a split kept a node from ever starting again.
        1_004,
        1_035,
        1_182,
        // A group made by a split that ended its parent's vote recovery was trusted, and voted.
        10_033,
        // While a clock stood still, the set-up repeated a commit that came too late without letting time
        // pass.
        300_001_205,
        // A learner that was removed knew a leader for ever, and kept its replica.
        257,
    ];
    for seed in found {
        let options = Options::draw(seed, 3, 20, &Wanted::all());
        run(options.clone()).unwrap_or_else(|failure| panic!("{failure}\n{options}"));
    }
}

/// A gateway went on asking a node that had left a shard's group.
#[test]
fn seed_115_who_left_a_group_is_not_asked_for_ever() {
    let faults = [Fault::Replace, Fault::Wipe, Fault::Swap, Fault::Kill];
    let wanted = Wanted { faults: faults.into(), exactly: true, ..Wanted::all() };
    run(Options::draw(115, 3, 30, &wanted)).unwrap();
}

/// Who began to lead the meta range gave leaderships to a node that was to leave, which gave them back.
#[test]
fn seed_1034_leaderships_do_not_go_to_who_leaves() {
    run(Options::draw(1034, 3, 40, &Wanted::all())).unwrap();
}

/// Balancing moved a shard away from the neighbour that had just come to merge with it, again and again.
#[test]
fn seed_54000364_neighbours_come_to_rest() {
    let wanted = Wanted { workloads: BTreeSet::from([Workload::Log]), ..Wanted::all() };
    run(Options::draw(54_000_364, 3, 60, &wanted)).unwrap();
}

/// A node counted replicas that it was removing, concluded that it held every shard, and never served again
/// after a restart.
#[test]
fn seed_60009192_a_node_with_some_shards_is_not_alone() {
    let wanted = Wanted { workloads: BTreeSet::from([Workload::Log]), ..Wanted::all() };
    run(Options::draw(60_009_192, 3, 60, &wanted)).unwrap();
}

/// A leader was held up for longer than history is kept while it drew a shard id, and the split ended in an
/// internal error.
#[test]
fn seed_80003914_a_split_outlasts_the_history() {
    let rates = [Fault::Split, Fault::Merge, Fault::Move, Fault::Replace].map(|fault| (fault, 200)).into();
    let workloads = BTreeSet::from([Workload::Register]);
    let wanted = Wanted { workloads, every_workload: true, rates, clients: Some(1), ..Wanted::all() };
    run(Options::draw(80_003_914, 3, 60, &wanted)).unwrap();
}

/// An upgrade finished without a node that was cut off and had lost its replicas; and the first node was
/// upgraded before it had made the cluster.
#[test]
fn seeds_of_upgrades() {
    let wanted = Wanted { workloads: BTreeSet::from([Workload::Log]), ..Wanted::all() };
    for seed in [43_000_645, 44_000_915] {
        run(Options::draw(seed, 3, 60, &wanted)).unwrap();
    }
}

/// The same, of lists with clocks that may be beyond their bound (`--workload append --faults
/// all,clock-beyond`).
#[test]
fn seeds_of_clocks_beyond_their_bound() {
    let mut wanted = Wanted { workloads: BTreeSet::from([Workload::Append]), ..Wanted::all() };
    wanted.faults.insert(Fault::ClockBeyond);
    // A node that was cut off from most right clocks served on, as it may (SIM19); and a split committed
    // without a replica that was counted for the core, although nobody had filled it (SIM8).
    for seed in [400_000_222, 400_000_960, 400_000_599] {
        let options = Options::draw(seed, 3, 60, &wanted);
        run(options.clone()).unwrap_or_else(|failure| panic!("{failure}\n{options}"));
    }
}

/// A gateway died with a request in a lock's queue: what it was granted later was locked for as long as
/// nobody gave up.
#[test]
fn locks_of_a_dead_gateway_go() {
    run(Options { nodes: 3, seconds: 5, ..Options::quiet(1) }).unwrap();
}

/// 6 seeds of three nodes; `ISOCHRONE_SEEDS=n` runs more of them.
#[test]
#[ignore = "soak: more seeds"]
fn many_short_runs_of_three_nodes() {
    let n = seeds(6);
    let mut committed = 0;
    for seed in 500..500 + n {
        committed += run(Options { seconds: 15, ..Options::cluster(seed) }).unwrap().committed;
    }
    assert!(committed > 50 * n, "{committed} commits in {n} runs");
}
