//! Clocks that make steps which are too small for leaps, and so are followed (H9).

use std::time::Duration;

use isochrone_base::codec::{Reader, put_ts};
use isochrone_base::{NodeId, TxnId};
use isochrone_kv::TxnOptions;
use isochrone_net::Lane;
use isochrone_node::cluster::message::Kind;
use isochrone_shard::api::ReadAs;
use isochrone_shard::wire::Request;

use super::{Stage, account_key};
use crate::SETTLE_MAX;
use crate::life::EPOCH_US;

const WRITER: NodeId = NodeId(1);
const READER: NodeId = NodeId(3);
/// The writer's clock gains 40 ms a second, and is corrected every second.
const DRIFT_PPM: i64 = 40_000;
/// Their sum is wider than a reader's uncertainty window, and too small for other nodes to adopt.
const STEPS: u32 = 12;
/// For this long before the write the reader hears no timestamp, so it has only its own clock.
const UNINFORMED: Duration = Duration::from_millis(600);

/// A clock runs fast, and a time daemon keeps it within its bound. A commit at its node must be seen by a
/// read that begins afterwards on another node.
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

/// A clock gets so far ahead that its node is out of service, but not so far that its messages are refused.
pub fn clock_just_out_of_bounds(seed: u64) -> Result<(), String> {
    const GOOD: [NodeId; 2] = [NodeId(1), NodeId(2)];
    const BAD: NodeId = NodeId(3);
    let mut stage = Stage::open(seed, false, [0; 3])?;
    let shards = stage.balanced()?.shards;
    stage.place(&Vec::from_iter(shards.into_iter().map(|shard| (shard.at.founding_key, GOOD[0]))))?;
    let bad = stage.node(BAD).ok_or("a node is down")?.clone();
    for off_us in [170_000, 340_000] {
        stage.world.skew(BAD).set_for(EPOCH_US + stage.now().as_micros() as u64, off_us, SETTLE_MAX);
        bad.clock.now();
    }
    stage.until(SETTLE_MAX, "the node is out of service", |_| bad.cluster.clocks().is_out())?;
    // What it has spread before it could know is past by then.
    stage.wait(Duration::from_millis(400))?;
    // Any work of the node may take a timestamp.
    bad.clock.now();
    let (asked_at, answer) = stage.play(GOOD[1], "a misdirected read is answered", |node| async move {
        let (asked_at, mut body) = (node.clock.last(), Vec::new());
        put_ts(&mut body, asked_at);
        body.extend(Request::Get { who: ReadAs::exactly(TxnId(1), asked_at), key: account_key(4) }.encode());
        (asked_at, node.cluster.network.call(BAD, Lane::Session, Kind::Shard.wrap(&body), SETTLE_MAX).await)
    })?;
    if Reader::new(answer.map_err(|e| e.to_string())?).ts() != Ok(asked_at) {
        return Err("CK5: a redirection carries the time of a bad clock".into());
    }
    let end = stage.now() + Duration::from_secs(10);
    while stage.now() < end {
        bad.clock.now();
        stage.step()?;
        for node in GOOD {
            let clock = &stage.node(node).ok_or("a node is down")?.clock;
            if let ahead_ms @ 200.. = clock.last().micros().saturating_sub(clock.physical().micros()) / 1_000
            {
                return Err(format!("CK5: the clock of node {node} was driven {ahead_ms} ms ahead"));
            }
        }
    }
    let peers = stage.node(GOOD[0]).map(|node| (node.cluster.live(), node.cluster.peers()));
    match peers.is_some_and(|(live, peers)| live.contains(&BAD) && peers[&BAD].news.out_of_service) {
        true => Ok(()),
        false => Err("the others do not know that the node is there, and out of service".into()),
    }
}
