//! Global tables, and replicas without a vote.

use std::time::Duration;

use isochrone_sim::script::regions::global::{self, Fault, Voters};
use isochrone_sim::script::regions::non_voters;
use isochrone_sim::{Options, Tuning, Workload};

const READS: [&str; 5] = [
    "SELECT * FROM items WHERE id = 7",
    "SELECT * FROM items WHERE name IN ('item 7', 'item 8', 'none')",
    "SELECT count(*), max(price) FROM items WHERE price >= 0",
    "SELECT * FROM items a JOIN items b ON b.id = a.id + 1 WHERE a.id < 5",
    "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM items ORDER BY id DESC LIMIT 3; COMMIT",
];
const WRITES: [&str; 5] = [
    "INSERT INTO orders VALUES ({n}, 7)",
    "INSERT INTO orders VALUES ({n}, 7, 'item 7'), (-{n}, 8, 'item 9')",
    "BEGIN; SELECT * FROM items WHERE id IN (1, 2, 3); SELECT sum(price) FROM items; \
     INSERT INTO orders VALUES ({n}, 2); SELECT * FROM orders o JOIN items i ON i.id = o.item WHERE o.id = {n}; COMMIT",
    "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO orders VALUES ({n}, 7, 'item 7'), (-{n}, 8, NULL); COMMIT",
    "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO orders VALUES ({n}, 7, 'item 7'), (-{n}, 8, NULL); COMMIT",
];

fn assert_near(voters: Voters, round_trip_ms: u64) {
    let far = global::far_statements(1, voters, Duration::from_millis(round_trip_ms), &READS, &WRITES);
    assert_eq!(far, Ok(Vec::new()));
}

#[test]
fn reads_and_foreign_keys_stay_in_their_region_with_a_voter_in_each() {
    assert_near(Voters::Spread, 400);
}

#[test]
fn reads_and_foreign_keys_stay_in_their_region_with_replicas_without_a_vote() {
    assert_near(Voters::AtHome, 100);
}

#[test]
fn writes_of_one_global_table_leave_the_next_its_leases() {
    let took = global::read_beside_a_written_table(1).unwrap();
    assert!(took < global::NEAR, "{took:?}");
}

#[test]
fn a_deleted_parent_leaves_no_orphan() {
    assert_eq!(global::parent_is_deleted(1), Ok(()));
}

/// Each fault comes with the longest time for the write after it, in milliseconds.
fn assert_writes(voters: Voters, faults: &[(Fault, u128)]) {
    let times =
        global::writes_after(1, voters, &Vec::from_iter(faults.iter().map(|(fault, _)| *fault))).unwrap();
    println!("{times:?}");
    for ((fault, ms_max), time) in faults.iter().zip(times) {
        assert!(time.as_millis() <= *ms_max, "{fault:?}: {time:?}");
    }
}

#[test]
fn a_failed_holder_delays_a_write_by_one_lease_and_serves_nothing_stale() {
    let faults =
        [Fault::HolderIsCutOff, Fault::RegionIsCutOff, Fault::HolderDies].map(|fault| (fault, 2_700));
    assert_writes(Voters::AtHome, &[&[(Fault::None, 700)], &faults[..]].concat());
}

#[test]
fn no_read_is_stale_when_the_leader_changes() {
    let faults =
        [(Fault::LeaderIsCutOffWithHolder, 8_000), (Fault::LeaderDies, 8_000), (Fault::Transfer, 2_000)];
    assert_writes(Voters::AtHome, &faults);
}

#[test]
fn no_read_is_stale_across_a_split_and_a_merge() {
    assert_writes(Voters::Spread, &[(Fault::Split, 2_000), (Fault::Merge, 2_000)]);
}

#[test]
fn no_read_is_stale_under_random_faults() {
    for seed in 2..4 {
        assert_eq!(global::random_faults(seed), Ok(()), "seed {seed}");
    }
}

/// The clients pause, and leases come at once, so that they are given between the writes.
#[test]
fn workloads_on_global_tables_pass_their_checks_under_faults() {
    use isochrone_sim::Fault::{Delay, Drift, Drop, Duplicate, Isolate, Merge, Power, Split, Transfer};
    let rates = [(Power, 6_000), (Isolate, 8_000), (Transfer, 4_000), (Split, 5_000), (Merge, 5_000)];
    let faults = rates.into_iter().chain([(Drop, 5), (Duplicate, 5), (Delay, 5), (Drift, 1)]);
    for seed in crate::soak_seeds(0, 2) {
        let report = isochrone_sim::run(Options {
            nodes: 5,
            regions: true,
            global: true,
            seconds: 30,
            workloads: [Workload::Bank, Workload::Append, Workload::Register].into(),
            // At the end each node writes them one by one, across regions.
            accounts: 4,
            clients: 1,
            pause_us_max: 3_000_000,
            faults: faults.clone().collect(),
            tuning: Tuning { leases_at_once: true, ..Tuning::USUAL },
            ..Options::quiet(seed)
        });
        let report = report.unwrap_or_else(|failure| panic!("{failure}"));
        println!("{report:?}");
        assert!(report.committed > 10 && report.faults > 0, "{report:?}");
    }
}

#[test]
fn replicas_without_a_vote_last_until_their_zone_goes() {
    assert_eq!(non_voters::last_until_the_zone_goes(1), Ok(()));
}

#[test]
fn replicas_without_a_vote_fail_harmlessly_and_are_replaced() {
    assert_eq!(non_voters::fail_and_are_replaced(1), Ok(()));
}
