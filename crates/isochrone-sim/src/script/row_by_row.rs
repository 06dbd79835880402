//! Work for each of many rows at a gateway that leads none of them: its round trips, and the locks of its batches.

use std::sync::Arc;
use std::time::Duration;

use isochrone_types::{Datum, Error};

use super::round_trips::{ELSEWHERE, GATEWAY, ROUND_TRIP, stage};
use super::{Part, Stage};
use crate::workload::Gateway;
use crate::workload::sql::Client;

/// Rows of each table.
pub const ROWS: u64 = 2_000;
const WAIT_MAX: Duration = Duration::from_secs(300);

const TABLES: [&str; 9] = [
    "CREATE TABLE parent (id int PRIMARY KEY, name text UNIQUE, n int)",
    "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE)",
    "CREATE INDEX ON child (parent)",
    "CREATE TABLE booking (id int PRIMARY KEY, parent int)",
    "CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql AS
     $$ BEGIN UPDATE parent SET n = n + 1 WHERE id = NEW.parent; RETURN NULL; END $$",
    "CREATE TRIGGER book AFTER INSERT ON booking FOR EACH ROW EXECUTE FUNCTION book()",
    "INSERT INTO parent SELECT g, md5(g::text), 0 FROM generate_series(1, 2000) g",
    "INSERT INTO child SELECT g, g * 7919 % 2000 + 1 FROM generate_series(1, 2000) g",
    "ANALYZE",
];
const ADD_TO_ALL: &str =
    "DO $$ BEGIN FOR i IN 1..500 LOOP UPDATE parent SET n = n + 1 WHERE id = i; END LOOP; END $$";

type Outcome = (Client, Result<Vec<Vec<Datum>>, Error>);

pub(super) struct Sessions {
    pub stage: Stage,
    gateways: [Arc<Gateway>; 2],
}

impl Sessions {
    pub fn open(seed: u64) -> Result<Sessions, String> {
        let stage = stage(seed, true)?;
        let gateway = |node| stage.fleet.life(node).ok_or("a node is down")?.gateway();
        let mut sessions = Sessions { gateways: [gateway(GATEWAY)?, gateway(ELSEWHERE)?], stage };
        sessions.run(1, None, &TABLES).map(|_| sessions)
    }

    /// Begins statements at the far gateway (0) or at the leader (1), up to the first that fails.
    pub fn begin(
        &self,
        at: usize,
        client: Option<Client>,
        statements: &[&str],
    ) -> Part<Result<Outcome, Error>> {
        let (gateway, statements) =
            (self.gateways[at].clone(), Vec::from_iter(statements.iter().map(|s| s.to_string())));
        self.stage.spawn(gateway.id, |_| async move {
            let mut client =
                if let Some(client) = client { client } else { Client::connect(&gateway.database).await? };
            let mut result = Ok(Vec::new());
            for statement in statements {
                if result.is_ok() {
                    result = client.run(&statement, &[]).await;
                }
            }
            Ok((client, result))
        })
    }

    pub fn finish(&mut self, part: Part<Result<Outcome, Error>>) -> Result<Outcome, String> {
        self.stage.until(WAIT_MAX, "the statements end", |_| part.is_done())?;
        part.take().expect("it is done").map_err(|e| e.to_string())
    }

    /// All of them must succeed.
    pub fn run(&mut self, at: usize, client: Option<Client>, statements: &[&str]) -> Result<Client, String> {
        let (client, result) = self.finish(self.begin(at, client, statements))?;
        result.map(|_| client).map_err(|e| format!("{statements:?}: {e}"))
    }

    /// The one value of a query at the leader.
    pub fn number(&mut self, query: &str) -> Result<i64, String> {
        let rows = self.finish(self.begin(1, None, &[query]))?.1.map_err(|e| e.to_string())?;
        rows[0][0].as_i64().ok_or_else(|| format!("{query}: no number"))
    }
}

/// The round trips of each statement, about, in a transaction of this level that is rolled back.
pub fn round_trips(seed: u64, level: &str, statements: &[&str]) -> Result<Vec<u64>, String> {
    let (mut sessions, mut client, mut trips) = (Sessions::open(seed)?, None, Vec::new());
    for statement in statements {
        let open = sessions.run(0, client, &[&format!("BEGIN ISOLATION LEVEL {level}")])?;
        let began = sessions.stage.now();
        let open = sessions.run(0, Some(open), &[statement])?;
        trips.push((sessions.stage.now() - began).div_duration_f64(ROUND_TRIP) as u64);
        client = Some(sessions.run(0, Some(open), &["ROLLBACK"])?);
    }
    Ok(trips)
}

/// A loop has postponed its locks. They are held when it returns, and a row that another has changed is a conflict.
pub fn postponed_locks(seed: u64) -> Result<(), String> {
    let mut sessions = Sessions::open(seed)?;
    for level in ["SERIALIZABLE", "REPEATABLE READ"] {
        let begin = format!("BEGIN ISOLATION LEVEL {level}");
        let looping = sessions.run(0, None, &[&begin, ADD_TO_ALL])?;
        let probe = sessions.begin(1, None, &["SELECT 1 FROM parent WHERE id = 499 FOR UPDATE NOWAIT"]);
        if !sessions.finish(probe)?.1.is_err_and(|e| e.sqlstate.code() == "55P03") {
            return Err(format!("LA4: at {level}, a row that a loop has written is not locked"));
        }
        let looping =
            sessions.run(0, Some(looping), &["ROLLBACK", &begin, "SELECT n FROM parent WHERE id = 1999"])?;
        sessions.run(1, None, &["UPDATE parent SET n = n + 1 WHERE id = 499"])?;
        let (looping, result) = sessions.finish(sessions.begin(0, Some(looping), &[ADD_TO_ALL, "COMMIT"]))?;
        if !result.is_err_and(|e| e.sqlstate.code() == "40001") {
            return Err(format!(
                "T6: at {level}, a loop overwrites a row that has changed since its snapshot"
            ));
        }
        sessions.run(0, Some(looping), &["ROLLBACK"])?;
    }
    Ok(())
}

/// A loop that postpones its locks still queues for the holder of an excluded value, and so meets its `lock_timeout`.
pub fn loop_behind_a_reservation(seed: u64) -> Result<(), String> {
    let mut sessions = Sessions::open(seed)?;
    let client =
        sessions.run(1, None, &["CREATE TABLE slot (at int4range, EXCLUDE USING gist (at WITH &&))"])?;
    let _holder = sessions.run(1, Some(client), &["BEGIN", "INSERT INTO slot VALUES ('[1,3)')"])?;
    let looping = ADD_TO_ALL.replace("END LOOP;", "END LOOP; INSERT INTO slot VALUES ('[2,4)');");
    let waiter = sessions.begin(0, None, &["SET lock_timeout = 200", "BEGIN", &looping]);
    match sessions.finish(waiter)?.1 {
        Err(e) if e.sqlstate.code() == "55P03" => Ok(()),
        other => Err(format!("LA4: the loop ends with {other:?}")),
    }
}

/// An upsert of old and new rows in turn waits for one of the first. It must hold no key behind that.
pub fn upsert_behind_a_holder(seed: u64) -> Result<(), String> {
    let mut sessions = Sessions::open(seed)?;
    let holder = sessions.run(
        1,
        None,
        &["BEGIN ISOLATION LEVEL READ COMMITTED", "UPDATE parent SET n = 1 WHERE id = 4"],
    )?;
    let upsert = "INSERT INTO parent SELECT g + g % 2 * 5000, NULL, 0 FROM generate_series(1, 40) g
                  ON CONFLICT (id) DO UPDATE SET n = parent.n + 10";
    let waiter = sessions.begin(0, None, &["BEGIN ISOLATION LEVEL READ COMMITTED", upsert, "COMMIT"]);
    sessions.stage.wait(20 * ROUND_TRIP)?;
    let later = ["SET LOCAL lock_timeout = 200", "INSERT INTO parent VALUES (5031, NULL, 1)", "COMMIT"];
    sessions.run(1, Some(holder), &later).map_err(|why| format!("LA1: {why}"))?;
    sessions.finish(waiter)?.1.map_err(|e| format!("the upsert fails: {e}"))?;
    match sessions.number("SELECT sum(n) FROM parent")? {
        212 => Ok(()),
        sum => Err(format!("SIM1: the sum is {sum}, and not 212")),
    }
}
