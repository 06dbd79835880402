//! A slot gives each change once, with a position of its own (SIM44, SIM45).

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_changes::Event;
use isochrone_kv::{KvStore, TxnOptions};
use isochrone_log::journal;
use isochrone_types::Error;

use super::sessions::{SET_UP, Timetable, play, run, start};
use super::{SET_UP_MAX, Stage};
use crate::life::EPOCH_US;

const CREATE: &str = "SELECT pg_create_logical_replication_slot('s', 'test_decoding')";
/// One row for each position, those of BEGIN and COMMIT included.
const POSITIONS: &str = "SELECT DISTINCT lsn FROM pg_logical_slot_peek_changes('s', NULL, NULL)";

fn with_slot(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, "SIM45", &[SET_UP])?;
    run(&mut stage, "SIM45", &[&[(0, CREATE, "1")]]).map(|()| stage)
}

/// Commits of one microsecond lie closer together than they have changes (JN2).
pub fn commits_at_close_timestamps(seed: u64) -> Result<(), String> {
    let mut stage = with_slot(seed)?;
    let gateway = stage.fleet.life(NodeId(1)).ok_or("a node is down")?.gateway()?;
    let committed = stage.play(NodeId(1), "two commits", |node| async move {
        const EMPTY_MESSAGE: &[u8] = b"M\x01\0\0";
        let database = gateway.database.catalog().current().database;
        let [first, second] = [(); 2].map(|()| {
            let mut txn = node.store.begin(TxnOptions::default());
            let key = journal::key(&*node.store, database, txn.id(), None);
            (0..500)
                .try_for_each(|_| txn.journal(None, &|| key.clone(), EMPTY_MESSAGE))
                .expect("they are small");
            txn.commit()
        });
        // Ahead of all reads, so that neither is pushed.
        node.clock.update(node.clock.physical().plus_micros(300_000));
        tokio::try_join!(first, second)
    })?;
    committed.map_err(|e| e.to_string())?;
    run(&mut stage, "SIM44", &[&[(0, POSITIONS, "1004")]])
}

/// A change is rolled back to a savepoint (JN1).
pub fn rollback_to_a_savepoint(seed: u64) -> Result<(), String> {
    let writer: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "INSERT INTO u VALUES (1)", "0"),
        (0, "SAVEPOINT s", "0"),
        (0, "INSERT INTO u VALUES (2)", "0"),
        (0, "ROLLBACK TO s", "0"),
        (0, "DELETE FROM u", "0"),
        (0, "COMMIT", "0"),
        (0, POSITIONS, "4"),
    ];
    run(&mut with_slot(seed)?, "SIM45", &[writer])
}

/// The slot must begin after a transaction that has written without a journal, or it would get a part (JN3).
pub fn slot_beside_an_open_writer(seed: u64) -> Result<(), String> {
    let writer: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "CREATE TABLE v (n int8)", "0"),
        (15, "INSERT INTO v VALUES (2)", "0"),
        (0, "COMMIT", "0"),
    ];
    play(seed, "SIM45", &[writer, &[(4, CREATE, "1"), (20, POSITIONS, "0")]])
}

/// All clocks leap ahead while a slot waits for a writer. It must not wait out the leap, and must read
/// journals from its start on (JN3).
pub fn slot_during_a_leap(seed: u64) -> Result<(), String> {
    // Whether a leap is still being judged when the writer ends depends on their pace.
    [10, 7, 13].into_iter().try_for_each(|pause| slot_during_leaps(seed, Duration::from_millis(pause)))
}

fn slot_during_leaps(seed: u64, pause: Duration) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    run(&mut stage, "SIM45", &[SET_UP])?;
    let writer: Timetable = &[(0, "BEGIN", "0"), (0, "INSERT INTO u VALUES (9)", "0"), (15, "ROLLBACK", "0")];
    let (_writer, slot) = (start(&stage, NodeId(2), writer)?, start(&stage, NodeId(1), &[(4, CREATE, "1")])?);
    stage.wait(Duration::from_secs(2))?;
    for minutes in 1..=60 {
        for node in stage.up() {
            let now_us = EPOCH_US + stage.now().as_micros() as u64;
            stage.world.skew(node).set_for(now_us, minutes * 60_000_000, Duration::from_secs(3_600));
        }
        stage.wait(pause)?;
    }
    stage
        .until(SET_UP_MAX, "the slot is created", |_| slot.is_done())
        .map_err(|why| format!("SIM45: {why}"))?;
    let created = slot.take().expect("it is done");
    stage.wait(Duration::from_secs(5))?;
    match created {
        // A node whose exchange of news spans a leap is out of service until the next one (CK1).
        Err(wrong) if wrong.contains("57P03") => run(&mut stage, "SIM45", &[&[(0, CREATE, "1")]])?,
        created => created?,
    }
    let changes: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "INSERT INTO u VALUES (1)", "0"),
        (0, "DELETE FROM u", "0"),
        (0, "COMMIT", "0"),
        (0, POSITIONS, "4"),
    ];
    run(&mut stage, "SIM45", &[changes])
}

/// A follower waits at each node while nothing is written. Gives the replicas that are awake then, and the
/// longest time from a later commit to a follower.
pub fn idle_followers(seed: u64) -> Result<(usize, Duration), String> {
    let (mut stage, mut followers, mut awake) = (with_slot(seed)?, Vec::new(), 0);
    for node in stage.up() {
        let gateway = stage.fleet.life(node).ok_or("a node is down")?.gateway()?;
        followers.push(stage.spawn(node, |node| async move {
            let consumer = gateway.database.connect("root", "isochrone").await?.consumer()?;
            let mut reader = consumer.read(consumer.moment("now").await?, &[]).await?;
            loop {
                if let Event::Change(change) = reader.follow().await? {
                    return Ok::<_, Error>(node.clock.now().micros() - change.ts.micros());
                }
            }
        }));
    }
    stage.wait(Duration::from_secs(60))?;
    for node in stage.up() {
        let replicas =
            stage.play(node, "a status", |node| async move { node.groups.status_of_awake().await })?;
        awake += replicas.map_err(|e| e.to_string())?.len();
    }
    run(&mut stage, "SIM45", &[&[(0, "INSERT INTO u VALUES (1)", "0")]])?;
    let delays = followers.iter().map(|follower| follower.take().and_then(Result::ok).unwrap_or(u64::MAX));
    Ok((awake, Duration::from_micros(delays.max().unwrap_or_default())))
}

/// A gateway that has restarted was told of no slot (JN3).
pub fn writer_after_a_restart(seed: u64) -> Result<(), String> {
    let mut stage = with_slot(seed)?;
    stage.kill(NodeId(1));
    stage.restart(NodeId(1));
    stage.wait(Duration::from_secs(10))?;
    run(&mut stage, "SIM45", &[&[(0, "INSERT INTO u VALUES (1)", "0"), (0, POSITIONS, "3")]])
}
