//! SQL sessions at three nodes of a healthy cluster wait for each other as in PostgreSQL (SIM70), and see each
//! other's DDL (SIM71). Each schedule is a timetable of statements, by default at READ COMMITTED.

use std::time::Duration;

use isochrone_base::{NodeId, keyspace};
use isochrone_types::Error;

use super::{Part, SET_UP_MAX, Stage};
use crate::time::sleep;
use crate::workload::sql::Client;

/// The unit of a timetable. It is enough for a statement that does not wait, and shorter than the uncertainty
/// window.
const TICK: Duration = Duration::from_millis(150);

/// A session's statements. Each has the ticks to rest before it, and its number of rows or its SQLSTATE.
pub(super) type Timetable = &'static [(u32, &'static str, &'static str)];

pub(super) const SET_UP: Timetable = &[
    (0, "CREATE TABLE t (id int8 PRIMARY KEY, n int8)", "0"),
    (0, "CREATE TABLE u (id int8 PRIMARY KEY)", "0"),
    (0, "INSERT INTO t VALUES (1, 0), (2, 0)", "0"),
];

/// Starts a session. It ends at the first answer that is wrong, and describes it.
pub(super) fn start(
    stage: &Stage,
    node: NodeId,
    timetable: Timetable,
) -> Result<Part<Result<(), String>>, String> {
    let gateway = stage.fleet.life(node).ok_or("a node is down")?.gateway()?;
    Ok(stage.spawn(node, |_| async move {
        let connect = async {
            let mut client = Client::connect(&gateway.database).await?;
            client.run("SET default_transaction_isolation = 'read committed'", &[]).await?;
            client.run("SET lock_timeout = '3s'", &[]).await.map(|_| client)
        };
        let mut client = connect.await.map_err(|e: Error| e.to_string())?;
        for &(ticks, sql, wanted) in timetable {
            sleep(ticks * TICK).await;
            let answer = client.run(sql, &[]).await;
            let got = answer.map_or_else(|e| e.sqlstate.code().to_owned(), |rows| rows.len().to_string());
            if got != wanted {
                return Err(format!("at node {node}, {sql} gives {got} instead of {wanted}"));
            }
        }
        Ok(())
    }))
}

/// Runs the first timetable at node 1, the second at node 2, and so on, until all have ended.
pub(super) fn run(stage: &mut Stage, invariant: &str, timetables: &[Timetable]) -> Result<(), String> {
    let sessions = (1..).zip(timetables).map(|(node, timetable)| start(stage, NodeId(node), timetable));
    let sessions = sessions.collect::<Result<Vec<_>, _>>()?;
    let ended = stage.until(SET_UP_MAX, "the sessions end", |_| sessions.iter().all(Part::is_done));
    ended.map_err(|why| format!("{invariant}: {why}"))?;
    for session in sessions {
        session.take().expect("it is done").map_err(|wrong| format!("{invariant}: {wrong}"))?;
    }
    stage.wait(Duration::from_secs(1))
}

/// The same on a new cluster that has the tables of [`SET_UP`].
pub(super) fn play(seed: u64, invariant: &str, timetables: &[Timetable]) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, invariant, &[SET_UP])?;
    run(&mut stage, invariant, timetables)
}

/// Runs `holder` at node 1. After a second, this index of the only table gets a leader that cannot reclaim
/// the holder's locks, and `rival` starts at node 2. Gives the holder's outcome.
pub(super) fn lose_locks(
    stage: &mut Stage,
    index: u32,
    holder: Timetable,
    rival: Timetable,
) -> Result<Result<(), String>, String> {
    let [gateway, leader] = [NodeId(1), NodeId(3)];
    let catalog = stage.fleet.life(gateway).ok_or("a node is down")?.gateway()?.database.catalog().current();
    let table = catalog.tables().next().ok_or("the table is missing")?.table_id;
    stage.place(&[(keyspace::node_key(gateway), gateway), (keyspace::index_prefix(table, index), leader)])?;
    let holder = start(stage, gateway, holder)?;
    stage.wait(Duration::from_secs(1))?;
    stage.place_without_locks(keyspace::index_prefix(table, index), NodeId(2))?;
    run(stage, "SIM8", &[&[], rival])?;
    stage.until(SET_UP_MAX, "the holder ends", |_| holder.is_done())?;
    Ok(holder.take().expect("it is done"))
}

/// A row lock, a table lock and an advisory lock close a cycle. The first waiter fails, and no other (WG2).
pub fn deadlock_of_three_kinds(seed: u64) -> Result<(), String> {
    let holds_row: Timetable =
        &[(0, "BEGIN", "0"), (0, "UPDATE t SET n = 1 WHERE id = 1", "0"), (4, "SELECT * FROM u", "40P01")];
    let holds_table: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "LOCK u", "0"),
        (6, "SELECT pg_advisory_xact_lock(1)", "1"),
        (0, "COMMIT", "0"),
    ];
    let holds_advisory_lock: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "SELECT pg_advisory_xact_lock(1)", "1"),
        (6, "UPDATE t SET n = 2 WHERE id = 1", "0"),
        (0, "COMMIT", "0"),
    ];
    play(seed, "SIM70", &[holds_row, holds_table, holds_advisory_lock])
}

/// An insert does not wait for who has only locked the row in its way (RW6).
pub fn insert_beside_a_locker(seed: u64) -> Result<(), String> {
    let locker: Timetable =
        &[(0, "BEGIN", "0"), (0, "SELECT * FROM t FOR NO KEY UPDATE", "2"), (30, "COMMIT", "0")];
    play(seed, "SIM70", &[locker, &[(4, "INSERT INTO t VALUES (1, 1)", "23505")]])
}

/// A row is deleted and another takes its key, within the uncertainty window of a waiter (MV1).
pub fn key_refilled_during_a_wait(seed: u64) -> Result<(), String> {
    let refiller: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "DELETE FROM t WHERE id = 1", "0"),
        (0, "INSERT INTO t VALUES (1, 1)", "0"),
        (4, "COMMIT", "0"),
    ];
    play(seed, "SIM70", &[refiller, &[(3, "DELETE FROM t WHERE id = 1 RETURNING n", "0")]])
}

/// A SERIALIZABLE block whose first write finds no row is a reader, and is not aborted (OB5).
pub fn reader_that_began_with_a_write(seed: u64) -> Result<(), String> {
    let reader: Timetable = &[
        (4, "BEGIN ISOLATION LEVEL SERIALIZABLE", "0"),
        (0, "DELETE FROM u WHERE id = 1", "0"),
        (0, "SELECT * FROM t WHERE id = 1 AND n = 0", "1"),
        (3, "SELECT * FROM t WHERE id = 2 AND n = 0", "1"),
        (0, "COMMIT", "0"),
    ];
    play(seed, "SIM70", &[&[(5, "UPDATE t SET n = 1", "0")], reader])
}

/// Writers pass CREATE INDEX CONCURRENTLY while it waits for an open transaction (TL3).
pub fn writer_beside_a_waiting_index(seed: u64) -> Result<(), String> {
    let open: Timetable =
        &[(0, "BEGIN", "0"), (0, "UPDATE t SET n = 7 WHERE id = 1", "0"), (40, "COMMIT", "0")];
    let builder: Timetable = &[
        (0, "SET lock_timeout = 0", "0"),
        (4, "CREATE INDEX CONCURRENTLY ON t (n)", "0"),
        (0, "SELECT * FROM t WHERE n = 7", "2"),
        (0, "SELECT * FROM isochrone.index_faults", "0"),
    ];
    play(seed, "SIM70", &[open, builder, &[(8, "INSERT INTO t VALUES (3, 7)", "0")]])
}

/// Readers meet a new enum label before their gateways have heard that it is committed (NL1).
pub fn label_ahead_of_its_catalog(seed: u64) -> Result<(), String> {
    let set_up: Timetable = &[
        (0, "CREATE TYPE mood AS ENUM ('sad')", "0"),
        (0, "CREATE TABLE t (id int8 PRIMARY KEY, m mood)", "0"),
    ];
    let migration: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "ALTER TYPE mood ADD VALUE 'glad'", "0"),
        (0, "INSERT INTO t VALUES (1, 'glad')", "0"),
        (0, "COMMIT", "0"),
    ];
    let reader: Timetable = &[(0, "SELECT id FROM t WHERE m::text = 'glad'", "1")];
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, "SIM71", &[set_up])?;
    stage.hold_publish();
    let _migration = start(&stage, NodeId(3), migration)?;
    stage.until_held_from(NodeId(3))?;
    run(&mut stage, "SIM71", &[reader, reader])
}

/// Readers see a write of an ATTACH before their gateways have heard of it, and so must see its partition (HI5).
pub fn partition_ahead_of_its_catalog(seed: u64) -> Result<(), String> {
    let set_up: Timetable = &[
        (0, "CREATE TABLE p (id int8) PARTITION BY LIST (id)", "0"),
        (0, "CREATE TABLE spare (id int8)", "0"),
        (0, "INSERT INTO spare VALUES (1)", "0"),
        (0, "CREATE TABLE attached (id int8 PRIMARY KEY)", "0"),
    ];
    let migration: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "ALTER TABLE p ATTACH PARTITION spare FOR VALUES IN (1)", "0"),
        (0, "INSERT INTO attached VALUES (1)", "0"),
        (0, "COMMIT", "0"),
    ];
    let reader: Timetable =
        &[(0, "SET lock_timeout = 0", "0"), (0, "SELECT * FROM attached", "1"), (0, "SELECT * FROM p", "1")];
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, "HI5", &[set_up])?;
    stage.hold_publish();
    let _migration = start(&stage, NodeId(3), migration)?;
    stage.until_held_from(NodeId(3))?;
    run(&mut stage, "HI5", &[reader, reader])
}

/// Another node's catalog has a table as soon as its creation has returned.
pub fn catalog_read_after_ddl(seed: u64) -> Result<(), String> {
    let reader: Timetable = &[(8, "SELECT * FROM information_schema.columns WHERE table_name = 'v'", "1")];
    play(seed, "SIM71", &[&[(0, "CREATE TABLE v (id int8 PRIMARY KEY)", "0")], reader])
}
