//! A replica of a long sequence returns after the log was truncated, and is sent only what it lacks.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use isochrone_base::{Key, KeyRange, NodeId};
use isochrone_kv::sequence::{Append, Sequences, head_of};
use isochrone_node::cluster::message::Kind;

use super::calls::Action;
use super::{LEVEL_MAX, Stage, account_key};
use crate::loops::Hold;

const LEADER: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const RETURNING: NodeId = NodeId(3);
/// A snapshot carries about 32 such rows.
const ROW_BYTES: usize = 1_000;
const ENTRY_ROWS: usize = 10;

thread_local! {
    /// Bytes of the snapshots that were sent to the returning node.
    static SENT: Cell<usize> = const { Cell::new(0) };
}

fn sequence() -> Key {
    account_key(3)
}

fn row_key(row: u64) -> Key {
    [&b"b"[..], &row.to_be_bytes()].concat()
}

fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(sequence(), LEADER)])?;
    SENT.set(0);
    stage.intercept_payloads(|_, to, payload| {
        if to == RETURNING && payload.starts_with(&[Kind::Snapshot as u8]) {
            SENT.set(SENT.get() + payload.len());
        }
        Action::Pass
    });
    Ok(stage)
}

/// Writes rows, and deletes those below `start` as retention does.
fn write(stage: &mut Stage, leader: NodeId, rows: Range<u64>, byte: u8, start: u64) -> Result<(), String> {
    for rows in Vec::from_iter(rows).chunks(ENTRY_ROWS) {
        let writes =
            Vec::from_iter(rows.iter().map(|row| (row_key(*row), Some(vec![byte; ROW_BYTES].into()))));
        stage.insist(leader, move |node| {
            let writes = writes.clone();
            async move {
                let rows = node.cluster.rows(&sequence()).expect("the leader has a replica");
                let number = head_of(rows.get(&[])?.as_deref())? + 1;
                let dropped = Vec::from_iter((start > 0).then(|| KeyRange::new(row_key(0), row_key(start))));
                let append = Append { sequence: sequence(), number, writes, dropped, consumed: Vec::new() };
                node.cluster.append(append).await
            }
        })?;
    }
    Ok(())
}

/// The other two nodes drop the log that they have applied.
fn truncate(stage: &mut Stage) -> Result<(), String> {
    for node in [LEADER, OTHER].into_iter().filter_map(|node| stage.node(node)) {
        node.flush_and_truncate().map_err(|e| e.to_string())?;
        let meta = node.local.shards().of_key(&sequence()).ok_or("a replica is missing")?.meta();
        node.groups.truncate(vec![(meta.shard, meta.applied)]);
    }
    stage.wait(Duration::from_millis(100))
}

fn ends_within(stage: &mut Stage, rows: Range<usize>) -> Result<(), String> {
    stage.same_replicas()?;
    match SENT.get() / ROW_BYTES {
        sent if rows.contains(&sent) => Ok(()),
        sent => Err(format!("IC5: the snapshots had the size of {sent} rows, not of {rows:?}")),
    }
}

/// It has missed appends, a compaction and retention. It is also slow to apply the end of its own log.
pub fn returning_replica(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    write(&mut stage, LEADER, 0..200, 1, 0)?;
    stage.same_replicas()?;
    stage.node(RETURNING).ok_or("a node is down")?.flush_and_truncate().map_err(|e| e.to_string())?;
    let jobs = Hold::Jobs(stage.shard_of(&sequence())?);
    stage.world.holds.hold(RETURNING, jobs);
    write(&mut stage, LEADER, 200..210, 1, 0)?;
    stage.wait(Duration::from_millis(200))?;
    stage.kill(RETURNING);
    write(&mut stage, LEADER, 100..102, 2, 0)?;
    write(&mut stage, LEADER, 210..230, 1, 50)?;
    truncate(&mut stage)?;
    stage.restart(RETURNING);
    stage.wait(Duration::from_secs(5))?;
    stage.world.holds.release(RETURNING, jobs);
    ends_within(&mut stage, 22..35)
}

/// A copy of many snapshots outlasts a restart of the receiver, one of the sender, and a change of the leader.
pub fn interrupted_copy(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.kill(RETURNING);
    write(&mut stage, LEADER, 0..500, 1, 0)?;
    truncate(&mut stage)?;
    stage.restart(RETURNING);
    for (rows, victim) in [(100, RETURNING), (200, LEADER), (300, OTHER)] {
        let has_got_far = |stage: &Stage| {
            let replica = stage.node(RETURNING).and_then(|node| node.local.shards().of_key(&sequence()));
            SENT.get() > rows * ROW_BYTES || (SENT.get() > 0 && replica.is_some() && is_level(stage))
        };
        stage.until(LEVEL_MAX, "the copy goes on", has_got_far)?;
        stage.kill(victim);
        stage.wait(Duration::from_secs(1))?;
        stage.restart(victim);
    }
    ends_within(&mut stage, 500..650)
}

/// Have all nodes applied the same entries of the sequence?
fn is_level(stage: &Stage) -> bool {
    let head = |node| stage.node(node)?.cluster.rows(&sequence())?.get(&[]).ok()?;
    head(RETURNING).is_some() && head(RETURNING) == head(LEADER)
}
