//! Copies of pinned rows stay in their region. The bank's schedules play the other scripts.

use std::time::Duration;

use isochrone_sim::script::regions::copies;

#[test]
fn inserts_beside_a_slot_stay_in_their_region() {
    assert_eq!(copies::inserts_beside_a_slot(1), Ok(vec![0; 3]));
}

#[test]
fn a_large_journal_of_two_regions_is_read_in_order() {
    assert_eq!(copies::large_journal(1), Ok(()));
}

#[test]
fn a_journal_stays_home_after_its_table_is_gone() {
    assert_eq!(copies::journal_outlives_its_table(1), Ok(()));
}

#[test]
fn a_pinned_database_keeps_its_journals_and_large_objects() {
    assert_eq!(copies::pinned_database(1), Ok(()));
}

#[test]
fn keys_stay_home_when_their_coordinator_dies() {
    let rows = [50, 150, 250, 350].map(|ms| copies::coordinator_dies(1, Duration::from_millis(ms)).unwrap());
    assert!(rows.iter().flatten().all(|rows| rows == "0" || rows == "2"), "{rows:?}");
    assert!(rows.contains(&Some("2".into())), "no commit was recovered: {rows:?}");
}

#[test]
fn constraints_and_large_columns_store_nothing_abroad() {
    assert_eq!(copies::auxiliary_keys(1), Ok(()));
}

#[test]
fn an_undo_in_two_regions_keeps_its_rows_home() {
    assert_eq!(copies::undo(1), Ok(()));
}

#[test]
fn the_journals_and_topics_of_new_storage_stay_home() {
    assert_eq!(copies::new_storage(1), Ok(()));
}

#[test]
fn a_statement_warns_when_it_makes_a_topic_store_rows_abroad() {
    let statements = &[
        "CREATE TOPIC ones FOR TABLE one",
        "CREATE TOPIC splits FOR TABLE split",
        "CREATE TOPIC frees FOR TABLE free",
        "ALTER INDEX free_pkey CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
        "ALTER TABLE topics.frees CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
        "ALTER TABLE topics.ones CONFIGURE ZONE USING constraints = '[+region=2]'",
        "CREATE TABLE parent (k text PRIMARY KEY, v text) PARTITION BY LIST (k)",
        "CREATE TOPIC parents FOR TABLE parent",
        "ALTER TABLE parent ATTACH PARTITION two DEFAULT",
    ];
    let warned = vec![false, true, false, true, false, true, false, false, true];
    assert_eq!(copies::warnings(1, statements), Ok(warned));
}
