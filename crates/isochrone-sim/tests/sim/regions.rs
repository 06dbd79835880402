//! Clusters over three regions.

mod alone;
mod homes;
mod placing;

use isochrone_sim::script::regions::{costs, residency, zones};

#[test]
fn plain_reads_and_writes_stay_in_their_region() {
    let schema = [
        "CREATE TABLE near (id int PRIMARY KEY)",
        "CREATE TABLE far (id int PRIMARY KEY)",
        "ALTER TABLE near CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
    ];
    let statements =
        ["INSERT INTO near VALUES ({n})", "SELECT * FROM near WHERE id = 0", "INSERT INTO far VALUES ({n})"];
    assert_eq!(costs::of_statements(1, &schema, &statements), Ok(vec![0, 0, 2]));
}

#[test]
fn a_marked_row_is_found_abroad_unless_it_is_pinned() {
    let schema = [
        "CREATE TABLE t (id int PRIMARY KEY, name text)",
        "ALTER TABLE t CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
    ];
    let insert = ["INSERT INTO t VALUES (1, '{marker}')"];
    assert_eq!(residency::of_statements(1, &schema, &insert), Ok(()));
    let found = residency::of_statements(1, &schema[..1], &insert).unwrap_err();
    assert!(found.starts_with("SIM94"), "{found}");
}

#[test]
fn every_gateway_knows_a_zone_when_its_statement_returns() {
    assert_eq!(zones::are_known_at_once(1), Ok(()));
}
