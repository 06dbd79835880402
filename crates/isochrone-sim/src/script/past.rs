//! One gateway reads the past while another takes away what it needs (PT1, PT2).

use super::Stage;
use super::sessions::{Timetable, run};

const SET_UP: Timetable = &[
    (0, "CREATE TABLE old (k int8 PRIMARY KEY, v int8)", "0"),
    (0, "CREATE UNIQUE INDEX by_v ON old (v)", "0"),
    (0, "INSERT INTO old SELECT n, n FROM generate_series(1, 300) n", "0"),
    (0, "CREATE ROLE reader", "0"),
    (0, "GRANT SELECT ON old TO reader", "0"),
    (10, "SELECT 1", "1"),
];
const BEGIN: &str = "BEGIN AS OF SYSTEM TIME '-100ms'";

fn play(seed: u64, invariant: &str, reader: Timetable, other: Timetable) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, invariant, &[SET_UP])?;
    run(&mut stage, invariant, &[reader, other])
}

/// A role loses its privilege, and then the table is dropped.
pub fn revoked_and_dropped(seed: u64) -> Result<(), String> {
    let reader: Timetable =
        &[(0, BEGIN, "0"), (30, "TABLE old", "300"), (0, "SET ROLE reader", "0"), (0, "TABLE old", "42501")];
    play(seed, "PT1", reader, &[(5, "REVOKE ALL ON old FROM reader", "0"), (0, "DROP TABLE old", "0")])
}

/// The entries of a dropped index are cleared at once.
pub fn dropped_index(seed: u64) -> Result<(), String> {
    play(
        seed,
        "PT2",
        &[(0, BEGIN, "0"), (30, "SELECT k FROM old WHERE v = 7", "1")],
        &[(5, "DROP INDEX by_v", "0")],
    )
}

/// A dropped table is purged between two fetches of a cursor.
pub fn purge_under_a_cursor(seed: u64) -> Result<(), String> {
    let reader: Timetable = &[
        (0, BEGIN, "0"),
        (25, "DECLARE c CURSOR FOR TABLE old", "0"),
        (0, "FETCH 1 c", "1"),
        (60, "FETCH ALL c", "72000"),
    ];
    play(seed, "PT2", reader, &[(5, "DROP TABLE old", "0"), (45, "PURGE DROPPED TABLES", "0")])
}
