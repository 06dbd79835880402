//! A transaction reads an index after another has changed a row that it writes too (X13).

use super::Stage;
use super::sessions::{Timetable, lose_locks, run};

const SET_UP: Timetable = &[
    (0, "CREATE TABLE t (id int8 PRIMARY KEY, n int8 UNIQUE, rest int8)", "0"),
    (0, "INSERT INTO t SELECT g, g, 0 FROM generate_series(1, 600) g", "0"),
];

fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, "SIM70", &[SET_UP]).map(|()| stage)
}

/// A written row's lock is lost, and a rival gives the row another entry. Reads of both entries fail,
/// until the write is rolled back.
pub fn after_a_lost_lock(seed: u64) -> Result<(), String> {
    let holder: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "SAVEPOINT unwritten", "0"),
        (0, "UPDATE t SET rest = 1", "0"),
        (0, "SAVEPOINT written", "0"),
        (100, "SELECT * FROM t WHERE n = 1", "40001"),
        (0, "ROLLBACK TO written", "0"),
        (0, "SELECT * FROM t WHERE n = 700", "40001"),
        (0, "ROLLBACK TO unwritten", "0"),
        (0, "SELECT * FROM t WHERE n = 700", "1"),
        (0, "COMMIT", "0"),
    ];
    let rival: Timetable = &[(40, "UPDATE t SET n = 700 WHERE id = 1", "0")];
    let ended = lose_locks(&mut open(seed)?, 0, holder, rival)?;
    ended.map_err(|wrong| format!("X13: {wrong}"))
}

/// A row of the snapshot is deleted, and the transaction inserts another with its primary key.
pub fn after_a_refill(seed: u64) -> Result<(), String> {
    let inserter: Timetable = &[
        (0, "BEGIN ISOLATION LEVEL REPEATABLE READ", "0"),
        (0, "SELECT * FROM t WHERE n = 1", "1"),
        (12, "INSERT INTO t VALUES (1, 700, 0)", "0"),
        (0, "SELECT * FROM t WHERE n = 1", "0"),
        (0, "SELECT * FROM t WHERE n IN (1, 2, 700)", "2"),
        (0, "COMMIT", "0"),
    ];
    run(&mut open(seed)?, "X13", &[inserter, &[(6, "DELETE FROM t WHERE id = 1", "0")]])
}
