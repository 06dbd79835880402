//! The table of round trips in `docs/reference/consistency.md`.

use std::time::Duration;

use isochrone_sim::script::round_trips::{
    Cost, ROUND_TRIP, Statement, external_commit, lock_of_a_changed_row, measure, of_sql,
};
use isochrone_sim::script::{row_by_row, shared_snapshots};

#[test]
fn one_quorum_round_for_every_commit() {
    use Statement::*;
    for (remote, expected) in [
        (
            false,
            [
                (PointRead, 0, 0),
                (Write, 0, 1),
                (PastRead, 0, 0),
                (OneShard, 0, 1),
                (Shards(2), 0, 1),
                (Shards(10), 0, 1),
                (Shards(100), 0, 1),
                (LeasedRead, 0, 0),
                (LeasedWrite, 0, 1),
            ],
        ),
        // One more to the leader; a statement that reads or locks asks it, too.
        (
            true,
            [
                (PointRead, 1, 0),
                (Write, 0, 2),
                (PastRead, 0, 0),
                (OneShard, 2, 2),
                (Shards(2), 0, 2),
                (Shards(10), 0, 2),
                (Shards(100), 0, 2),
                (LeasedRead, 0, 0),
                (LeasedWrite, 0, 3),
            ],
        ),
    ] {
        let costs = measure(1, remote).unwrap();
        println!("remote: {remote}: {costs:?}");
        let expected: Vec<_> =
            expected.map(|(statement, statements, commit)| (statement, Cost { statements, commit })).into();
        assert_eq!(costs, expected, "remote: {remote}");
    }
}

/// R24: the clock is waited for while the prepares are under way, not behind them.
#[test]
fn commit_wait_overlaps_with_the_round() {
    let took = external_commit(1).unwrap();
    println!("{took:?}");
    let clock = Duration::from_millis(250);
    assert!(took >= clock && took < clock + ROUND_TRIP / 2, "{took:?}");
}

/// R46: one call to the leader, and its quorum round.
#[test]
fn a_write_by_key_takes_two_round_trips() {
    let statements = &[
        "INSERT INTO t VALUES (1, 0)",
        "UPDATE t SET n = n + 1 WHERE id = 1",
        "UPDATE t SET n = 5 WHERE id = 1 AND n = 1",
        "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n",
        "DELETE FROM t WHERE id = 1",
    ];
    assert_eq!(of_sql(1, statements).unwrap(), [2, 2, 2, 3, 2]);
}

/// The row comes with its lock, and the rows that were written are not validated (X12).
#[test]
fn a_changed_row_is_locked_and_read_in_one_round_trip() {
    assert_eq!(lock_of_a_changed_row(1), Ok(1));
}

const STATEMENTS_OF_MANY_ROWS: [&str; 8] = [
    "SELECT count(*) FROM (SELECT FROM parent FOR UPDATE) p",
    "INSERT INTO parent SELECT 2 * g, NULL, 0 FROM generate_series(1, 2000) g ON CONFLICT (id) DO UPDATE SET n = 1",
    "INSERT INTO parent SELECT -g, md5((2 * g)::text) FROM generate_series(1, 2000) g ON CONFLICT (name) DO UPDATE SET n = 1",
    "INSERT INTO parent SELECT -g, md5((2 * g)::text) FROM generate_series(1, 2000) g ON CONFLICT DO NOTHING",
    "DELETE FROM parent",
    "INSERT INTO child SELECT -g, g FROM generate_series(1, 2000) g",
    "SELECT max((SELECT max(c.id) FROM child c WHERE c.parent BETWEEN p.id AND p.id + 1)) FROM parent p",
    "SELECT max(name) FROM child c, LATERAL (SELECT name FROM parent WHERE id >= c.parent ORDER BY id LIMIT 1) p",
];

#[test]
fn a_statement_of_many_rows_takes_few_round_trips() {
    for level in ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"] {
        let trips = row_by_row::round_trips(1, level, &STATEMENTS_OF_MANY_ROWS).unwrap();
        assert!(trips.iter().all(|trips| *trips < row_by_row::ROWS / 40), "{level}: {trips:?}");
    }
}

/// LA4 to LA6. The first rows of a loop go one by one.
#[test]
fn triggers_and_loops_take_few_round_trips() {
    let statements = [
        "INSERT INTO booking SELECT * FROM child",
        "DO $$ BEGIN FOR i IN 1..2000 LOOP PERFORM FROM parent WHERE id = i FOR UPDATE; END LOOP; END $$",
        "DO $$ BEGIN FOR i IN 1..2000 LOOP INSERT INTO child VALUES (-i, i * 7919 % 2000 + 1); END LOOP; END $$",
        "DO $$ DECLARE c record; BEGIN FOR c IN TABLE child LOOP PERFORM name FROM parent WHERE id = c.parent; END LOOP; END $$",
    ];
    for level in ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"] {
        let trips = row_by_row::round_trips(1, level, &statements).unwrap();
        assert!(trips.iter().all(|trips| *trips < row_by_row::ROWS / 10), "{level}: {trips:?}");
    }
}

#[test]
fn a_loop_at_read_committed_sees_what_the_last_holder_of_its_lock_wrote() {
    shared_snapshots::loop_behind_a_mutex::<false>(1).unwrap();
    shared_snapshots::loop_behind_a_mutex::<true>(1).unwrap();
}

#[test]
fn a_loop_at_read_committed_waits_for_writers_and_gets_no_error() {
    shared_snapshots::loop_behind_writers(1).unwrap();
}

#[test]
fn a_loop_at_read_committed_holds_exactly_its_locks() {
    shared_snapshots::locks_after_a_loop(1).unwrap();
}

#[test]
fn a_polling_loop_sees_a_commit() {
    shared_snapshots::polling_loop(1).unwrap();
}

#[test]
fn a_loop_does_not_postpone_the_wait_for_an_excluded_value() {
    row_by_row::loop_behind_a_reservation(1).unwrap();
}
