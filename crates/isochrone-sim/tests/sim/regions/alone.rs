//! Logins and schema changes far from the meta range, and regions that are lost or cut off.

use std::time::Duration;

use isochrone_sim::script::regions::outages::{Loss, another_region_is_lost};
use isochrone_sim::script::regions::{costs, cut_off, logins, schema_changes};

#[test]
fn a_login_stays_in_its_region_after_any_pause() {
    let pauses = [0, 100, 5_000, 70_000].map(Duration::from_millis);
    assert_eq!(logins::costs(1, &pauses), Ok(vec![0; 4]));
}

#[test]
fn logins_follow_every_change_that_has_returned() {
    assert_eq!(logins::follow_changes(1), Ok(()));
    assert_eq!(logins::gateway_is_cut_off(2), Ok(()));
    assert_eq!(logins::administrator_dies(3), Ok(()));
}

#[test]
fn schema_changes_heed_new_gateways_and_restores() {
    assert_eq!(schema_changes::gateway_starts_meanwhile(1), Ok(()));
    assert_eq!(schema_changes::gateway_returns(2), Ok(()));
    assert_eq!(schema_changes::oids_are_skipped(3), Ok(()));
}

#[test]
fn schema_changes_take_few_far_round_trips() {
    let schema = [
        "ALTER DATABASE isochrone CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
        "CREATE TABLE near (id int PRIMARY KEY, n int)",
        "INSERT INTO near VALUES (1, 1)",
    ];
    let statements = [
        "ALTER TABLE near ADD COLUMN c{n} int",
        "CREATE TABLE t{n} (id int PRIMARY KEY)",
        "CREATE INDEX i{n} ON near (n)",
    ];
    assert_eq!(costs::of_statements(1, &schema, &statements), Ok(vec![5, 5, 11]));
}

#[test]
fn the_region_of_the_meta_range_loses_its_power() {
    another_region_is_lost(1, 0, Loss::Power).unwrap_or_else(|e| panic!("{e}"));
}

#[test]
fn the_region_of_the_meta_range_is_cut_off() {
    another_region_is_lost(2, 0, Loss::Links).unwrap_or_else(|e| panic!("{e}"));
}

#[test]
fn a_third_region_loses_its_power() {
    another_region_is_lost(3, 2, Loss::Power).unwrap_or_else(|e| panic!("{e}"));
}

#[test]
fn a_third_region_is_cut_off() {
    another_region_is_lost(4, 2, Loss::Links).unwrap_or_else(|e| panic!("{e}"));
}

#[test]
fn a_region_alone_serves_the_past_for_its_grace_period() {
    assert_eq!(cut_off::one_node_serves_the_past(1), Ok(()));
}

#[test]
fn a_region_alone_reads_the_replicas_of_all_its_nodes() {
    assert_eq!(cut_off::serves_the_past(2, 3), Ok(()));
}

#[test]
fn a_region_alone_serves_nothing_by_default_or_after_a_restart() {
    assert_eq!(cut_off::fails_closed(3), Ok(()));
}

#[test]
fn a_region_alone_keeps_to_the_schema_that_it_knows() {
    assert_eq!(cut_off::schema_changes_elsewhere(4), Ok(()));
    assert_eq!(cut_off::index_is_dropped_elsewhere(5), Ok(()));
}
