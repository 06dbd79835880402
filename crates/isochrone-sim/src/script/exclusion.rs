//! Sessions at several nodes write under one exclusion constraint (XL1, XL2).

use super::Stage;
use super::sessions::{Timetable, lose_locks, run};

const SET_UP: Timetable =
    &[(0, "CREATE TABLE slots (span int8range, EXCLUDE USING gist (span WITH &&))", "0")];

fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, "SIM70", &[SET_UP]).map(|()| stage)
}

/// A row that overlaps an uncommitted one waits and then fails. One that only touches it does neither.
pub fn rival_and_neighbour(seed: u64) -> Result<(), String> {
    let first: Timetable =
        &[(0, "BEGIN", "0"), (0, "INSERT INTO slots VALUES ('[1,5)')", "0"), (14, "COMMIT", "0")];
    let rival: Timetable = &[(4, "INSERT INTO slots VALUES ('[4,9)')", "23P01")];
    let neighbour: Timetable =
        &[(7, "INSERT INTO slots VALUES ('[5,9)')", "0"), (0, "SELECT * FROM slots", "1")];
    run(&mut open(seed)?, "SIM70", &[first, rival, neighbour])
}

/// A row's reservation is lost, and a rival commits. Then the row's transaction must fail.
pub fn lost_reservation(seed: u64) -> Result<(), String> {
    let holder: Timetable =
        &[(0, "BEGIN", "0"), (0, "INSERT INTO slots VALUES ('[1,5)')", "0"), (100, "COMMIT", "40001")];
    let rival: Timetable = &[(40, "INSERT INTO slots VALUES ('[4,9)')", "0")];
    let mut stage = open(seed)?;
    let ended = lose_locks(&mut stage, u32::MAX, holder, rival)?;
    run(&mut stage, "SIM80", &[&[(0, "SELECT * FROM slots", "1")]]).and(ended)
}
