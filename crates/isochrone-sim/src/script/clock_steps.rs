//! A clock that runs fast, and that a time daemon keeps within its bound by small backward steps (H9).

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_kv::TxnOptions;

use super::{Stage, account_key};
use crate::life::EPOCH_US;

const WRITER: NodeId = NodeId(1);
const READER: NodeId = NodeId(3);
/// The writer's clock gains 40 ms a second, and is corrected every second.
const DRIFT_PPM: i64 = 40_000;
/// Their sum is wider than a reader's uncertainty window, and too small for other nodes to adopt.
const STEPS: u32 = 12;
/// For this long before the write the reader hears no timestamp, so it has only its own clock.
const UNINFORMED: Duration = Duration::from_millis(600);

/// A commit at the node with that clock must be seen by a read that begins afterwards on another node.
pub fn read_after_small_steps(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(account_key(0), WRITER)])?;
    for _ in 0..STEPS {
        // The shard stays awake: waking it would push the last write ahead of the clock.
        stage.timed(WRITER, TxnOptions::default(), account_key(0), Some(1))?;
        stage.world.skew(WRITER).correct_fast_clock(EPOCH_US + stage.now().as_micros() as u64, DRIFT_PPM);
        stage.wait(Duration::from_secs(1))?;
    }
    stage.world.skew(WRITER).correct_fast_clock(EPOCH_US + stage.now().as_micros() as u64, 0);
    for from in [WRITER, NodeId(2)] {
        stage.world.net.clog(from, READER, stage.now() + UNINFORMED + Duration::from_millis(100));
    }
    stage.wait(UNINFORMED)?;
    stage.timed(WRITER, TxnOptions::default(), account_key(0), Some(2))?;
    match stage.timed(READER, TxnOptions::default(), account_key(0), None)?.1 {
        Some(2) => Ok(()),
        other => Err(format!("CH6: 2 was acknowledged before the read began, and {other:?} is read")),
    }
}
