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

/// The table in `docs/guides/regions.md`, with all features in one database.
#[test]
fn a_client_at_home_waits_for_few_far_round_trips() {
    let schema = [
        r#"ALTER DATABASE isochrone PRIMARY REGION "1""#,
        r#"ALTER DATABASE isochrone ADD REGION "0""#,
        r#"ALTER DATABASE isochrone ADD REGION "2""#,
        // Each region has one node.
        "ALTER DATABASE isochrone CONFIGURE ZONE USING num_replicas = 1",
        "CREATE TABLE products (id int PRIMARY KEY) LOCALITY GLOBAL",
        "CREATE TABLE users (email text PRIMARY KEY) LOCALITY REGIONAL BY ROW",
        "CREATE TABLE invoices (id serial PRIMARY KEY, product int REFERENCES products)",
        "INSERT INTO products VALUES (1)",
        "SELECT pg_create_logical_replication_slot('reader', 'pgoutput')",
    ];
    let wanted = [
        ("SELECT * FROM products WHERE id = 1", 0),
        ("INSERT INTO invoices (product) VALUES (1)", 0),
        ("SELECT * FROM products AS OF SYSTEM TIME '-5s' WHERE id = 1", 0),
        ("NOTIFY news", 0),
        ("SELECT pg_advisory_xact_lock({n})", 0),
        ("CREATE TEMPORARY TABLE scratch{n} AS TABLE invoices", 0),
        ("INSERT INTO users VALUES ('user{n}')", 2),
        ("SELECT * FROM users WHERE email = 'user0'", 0),
        ("ALTER TABLE invoices ADD COLUMN c{n} int", 5),
        ("CREATE TABLE t{n} (id int PRIMARY KEY)", 5),
        ("CREATE INDEX ON invoices (c{n})", 11),
    ];
    let statements = wanted.map(|(statement, _)| statement);
    let trips = costs::of_statements(1, &schema, &statements).unwrap();
    assert_eq!(Vec::from_iter(statements.into_iter().zip(trips)), wanted);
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
