//! Placement in simulated clusters. `NODES=50 SHARDS=5000` makes the first one large; `--nocapture` shows the
//! figures.

use std::time::Duration;

use isochrone_base::bank;
use isochrone_base::version::Speaks;
use isochrone_sim::script::placement::{
    balance, compared_under_repeats, continents, idle_leader_dies, idle_shard_is_read, news_from,
    pinned_in_place,
};
use isochrone_sim::script::regrouping;

#[test]
fn a_transfer_to_the_present_leader_pins_it() {
    assert_eq!(pinned_in_place(1), Ok([false, true]));
}

#[test]
fn a_cluster_balances_and_goes_quiet() {
    let size = |name, default: usize| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let (nodes, shards) = (size("NODES", 6), size("SHARDS", 60));
    let found = balance(1, nodes as u32, shards as u64).unwrap();
    println!("{found:?}");
    let is_even = |(min, max): (usize, usize)| max - min <= (max / 10).max(2);
    assert!(is_even(found.replicas) && is_even(found.leaders), "{found:?}");
    assert_eq!((found.changed, found.awake), (0, 3), "only the meta range is busy");
    assert!(found.closed_lag < Duration::from_secs(2), "{found:?}");
}

#[test]
fn any_replica_of_a_hibernating_shard_answers_and_sleeps_on() {
    assert_eq!(idle_shard_is_read(1, 20).unwrap(), 0);
}

#[test]
fn followed_shards_hibernate_and_a_commit_wakes_their_followers() {
    let (awake, delay) = isochrone_sim::script::slots::idle_followers(1).unwrap();
    assert_eq!(awake, 3, "only the meta range is busy");
    assert!(delay.as_millis() < 50, "{delay:?}");
}

#[test]
fn a_hibernating_shard_gets_another_leader() {
    let took = idle_leader_dies(1).unwrap();
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[test]
fn a_repeated_request_for_a_checkpoint_makes_no_replica_look_damaged() {
    let all = compared_under_repeats(1, 15).unwrap();
    let count = |agrees| all.iter().filter(|replica| replica.agrees == agrees).count();
    assert!(count(Some(false)) == 0 && count(Some(true)) > all.len() / 3, "{all:?}");
}

/// V2. The upgrade was finished while it had neither a replica nor a lease, and its stream stayed open.
#[test]
fn a_connected_node_of_an_old_release_is_refused() {
    assert_eq!(news_from(1, Speaks::OURS).unwrap(), Ok(()));
    let why = news_from(1, Speaks::default()).unwrap().unwrap_err();
    assert!(why.contains("that release speaks versions up to 1"), "{why}");
}

#[test]
fn a_region_is_lost() {
    let found = continents(1).unwrap();
    println!("{found:?}");
    let ms = |what| found.medians.iter().find(|m| m.0 == what).unwrap().1.map(|took| took.as_millis());
    assert!(matches!(ms("write"), [80..100, 200..220]), "one round trip to a quorum, one to the leader");
    assert!(matches!(ms("read, 2 s old"), [..5, ..5]), "any replica answers");
    assert!(found.resumed < Duration::from_secs(3));
}

#[test]
fn rows_without_a_primary_key_follow_their_tenants() {
    let found = regrouping::tenants_with_a_history(1, 4).unwrap();
    println!("{found:?}");
    assert!(found.entries[0] > 2.5 && found.entries[1] < 1.3, "{found:?}");
    assert!(found.leaders >= 3 && found.is_at_rest, "{found:?}");
}

#[test]
fn a_single_node_gives_out_no_lanes() {
    bank::assert_finds("single-node-gets-lanes", || regrouping::history_of_a_single_node(1).unwrap());
}

#[test]
fn ids_in_lanes_stay_unique() {
    bank::assert_finds("restore-counts-lanes", || regrouping::rows_in_lanes(1).unwrap());
}

#[test]
fn tenants_come_to_commit_in_one_entry_and_no_statement_fails_meanwhile() {
    let found = regrouping::tenants(1, 4).unwrap();
    println!("{found:?}");
    assert!(found.entries[0] > 2.5 && found.entries[1] < 1.3, "{found:?}");
    assert!(found.leaders >= 3 && found.is_at_rest, "{found:?}");
}
