//! Loops at READ COMMITTED that share a snapshot, at a gateway that leads none of their rows (LA5, LA6).

use std::ops::Range;

use super::round_trips::ROUND_TRIP;
use super::row_by_row::Sessions;

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const SCHEMA: [&str; 5] = [
    "CREATE TABLE mark (round int PRIMARY KEY)",
    "CREATE SEQUENCE counter",
    "CREATE FUNCTION marks(int) RETURNS int STABLE LANGUAGE plpgsql AS
     $$ BEGIN RETURN (SELECT count(*) FROM mark WHERE round = $1); END $$",
    "CREATE FUNCTION nap() RETURNS int LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0); RETURN 0; END $$",
    // Scans that run at the leader take some round trips, and end no shared snapshot.
    "CREATE FUNCTION dawdle() RETURNS void LANGUAGE plpgsql AS
     $$ BEGIN FOR i IN 1..6 LOOP PERFORM count(*) FROM child WHERE parent > i; END LOOP; END $$",
];

fn open(seed: u64) -> Result<Sessions, String> {
    let mut sessions = Sessions::open(seed)?;
    sessions.run(1, None, &SCHEMA).map(|_| sessions)
}

/// A loop updates 60 rows, and then runs `last`. Another transaction has run `held` before, and commits after so many
/// round trips. The loop is not the first statement of its transaction, and all of it must count once.
fn race(sessions: &mut Sessions, held: &[&str], last: &str, trips: u32) -> Result<(), String> {
    let sum = "SELECT sum(n) FROM parent WHERE id < 100";
    let before = sessions.number(sum)?;
    let holder = sessions.run(1, None, &[&[BEGIN][..], held].concat())?;
    let first = [
        "SET lock_timeout = 0",
        BEGIN,
        "UPDATE parent SET n = n + 1 WHERE id = 99",
        // The first lock of a table would end a shared snapshot.
        "DELETE FROM mark WHERE round = 0",
        "SELECT FROM mark, child LIMIT 1",
        "SELECT setval('counter', 1)",
    ];
    let looping = sessions.run(0, None, &first)?;
    let body = format!(
        "DO $$ BEGIN
           ASSERT currval('counter') = 1, 'currval is that of a failed attempt';
           PERFORM nextval('counter');
           FOR i IN 1..60 LOOP UPDATE parent SET n = n + 1 WHERE id = i; END LOOP;
           {last};
         END $$"
    );
    let looping = sessions.begin(0, Some(looping), &[&body, "COMMIT"]);
    sessions.stage.wait(trips * ROUND_TRIP)?;
    sessions.run(1, Some(holder), &["COMMIT"])?;
    sessions
        .finish(looping)?
        .1
        .map_err(|e| format!("LA6: behind {held:?}, after {trips} round trips: {e}"))?;
    let wanted = before + 61 + 1_000 * held.iter().filter(|sql| sql.contains("n + 1000")).count() as i64;
    match sessions.number(sum)? {
        sum if sum == wanted => Ok(()),
        sum => Err(format!("SIM1: behind {held:?}, the sum is {sum}, and not {wanted}")),
    }
}

/// A row serves as a mutex: its holder leaves it unchanged, and writes another. Whenever that one commits, the loop
/// sees it after its own lock. `SLEEPS`: the locks are taken in the middle of the statement that looks.
pub fn loop_behind_a_mutex<const SLEEPS: bool>(seed: u64) -> Result<(), String> {
    const COMMITS: Range<u32> = 30..60;
    let mut sessions = open(seed)?;
    for trips in COMMITS.step_by(3) {
        let held =
            ["SELECT FROM parent WHERE id = 60 FOR UPDATE", &format!("INSERT INTO mark VALUES ({trips})")];
        let last = match SLEEPS {
            true => format!("PERFORM dawdle(); ASSERT nap() + marks({trips}) = 1"),
            false => format!("ASSERT marks({trips}) = 1; PERFORM dawdle()"),
        };
        race(&mut sessions, &held, &last, trips)?;
    }
    Ok(())
}

/// The loop waits for each kind of holder, as in PostgreSQL, and gets no error from it.
pub fn loop_behind_writers(seed: u64) -> Result<(), String> {
    let mut sessions = open(seed)?;
    let cases: [(&[&str], &str); 6] = [
        (&["UPDATE parent SET n = n + 1000 WHERE id = 50"], "NULL"),
        (
            &["INSERT INTO mark VALUES (1)"],
            "INSERT INTO mark VALUES (1) ON CONFLICT DO NOTHING; ASSERT NOT FOUND",
        ),
        // The first attempt ends with 23505, or catches it.
        (&["DELETE FROM mark"], "INSERT INTO mark VALUES (1)"),
        (
            &["DELETE FROM mark"],
            "BEGIN INSERT INTO mark VALUES (1); EXCEPTION WHEN OTHERS THEN NULL; END; ASSERT marks(1) = 1",
        ),
        (
            &["SELECT pg_advisory_xact_lock(7)", "INSERT INTO mark VALUES (2)"],
            "PERFORM pg_advisory_xact_lock(7); ASSERT marks(2) = 1",
        ),
        (&["LOCK TABLE booking", "INSERT INTO booking VALUES (3)"], "ASSERT EXISTS (TABLE booking)"),
    ];
    cases.into_iter().try_for_each(|(held, last)| race(&mut sessions, held, last, 100))
}

/// A loop holds the rows that it has written when it returns, and none that it has given back.
pub fn locks_after_a_loop(seed: u64) -> Result<(), String> {
    let mut sessions = open(seed)?;
    let body = "DO $$ BEGIN FOR i IN 1..200 LOOP
        BEGIN UPDATE parent SET n = 1 WHERE id = i; PERFORM 1 / (i % 2); EXCEPTION WHEN division_by_zero THEN NULL; END;
        END LOOP; END $$";
    let _looping = sessions.run(0, None, &[BEGIN, body])?;
    sessions.stage.wait(2 * ROUND_TRIP)?;
    match sessions
        .number("SELECT count(*) FROM (SELECT FROM parent WHERE id <= 200 FOR UPDATE SKIP LOCKED) p")?
    {
        100 => Ok(()),
        free => Err(format!("LA6: {free} rows are free, and not 100")),
    }
}

/// A loop that polls without sleeping sees a commit within about the lifetime of a shared snapshot.
pub fn polling_loop(seed: u64) -> Result<(), String> {
    let mut sessions = open(seed)?;
    let body = "DO $$ BEGIN WHILE marks(1) = 0 LOOP PERFORM dawdle(); END LOOP; END $$";
    let polling = sessions.begin(0, None, &[BEGIN, body]);
    sessions.stage.wait(150 * ROUND_TRIP)?;
    sessions.run(1, None, &["INSERT INTO mark VALUES (1)"])?;
    let committed = sessions.stage.now();
    sessions.finish(polling)?.1.map_err(|e| e.to_string())?;
    match sessions.stage.now() - committed {
        took if took < 40 * ROUND_TRIP => Ok(()),
        took => Err(format!("LA5: the loop sees the commit after {took:?}")),
    }
}
