//! One test for each rule that coordinator and recovery keep, and for each mistake of section 13 that they could make
//! (named in the test's comment as "Mistake: ..").

mod answering;
mod committing;
mod follow_ups;
mod locking;
mod preparing;
mod reading;
mod recovery;

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, KeyRange, Timestamp};
use isochrone_env::fake::TokioClock;
use isochrone_env::{Clock, ClockReading};
use isochrone_kv::{Error, Isolation, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_shard::api::{self, AnchorReply, Decision, Mode, Prepared, Record, Suspect};
use isochrone_txn::Config;
use isochrone_txn::recovery::Outcome;
use tokio::sync::Notify;

use crate::net::{Action, Kind, Node, Notice, Reply, WALL_US, World, node, node_with_clock};

const FORWARD: ScanOptions = ScanOptions { reverse: false, rows_max: 100 };

fn begin(node: &Node, isolation: Isolation) -> Box<dyn KvTxn> {
    node.coordinator.begin(TxnOptions { isolation, ..TxnOptions::default() })
}

fn serializable(node: &Node) -> Box<dyn KvTxn> {
    begin(node, Isolation::Serializable)
}

fn put(txn: &mut Box<dyn KvTxn>, key: &[u8], value: &str) {
    txn.put(key.to_vec(), Some(Bytes::copy_from_slice(value.as_bytes()))).unwrap();
}

async fn get(txn: &mut Box<dyn KvTxn>, key: &[u8]) -> Result<Option<String>, Error> {
    Ok(txn.get(key, Lock::None).await?.map(|v| String::from_utf8(v.to_vec()).unwrap()))
}

async fn write(node: &Node, pairs: &[(&[u8], &str)]) -> Timestamp {
    let mut txn = serializable(node);
    for (k, v) in pairs {
        put(&mut txn, k, v);
    }
    let c = txn.commit().await.unwrap();
    settle().await;
    c
}

/// Lets background work run until everything waits for time.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

fn setup(cuts: &[&[u8]]) -> (Arc<World>, Node) {
    let world = World::new(cuts);
    let n = node(&world, 1, Config::default());
    (world, n)
}

fn is_serialization<T: std::fmt::Debug>(r: Result<T, Error>) -> bool {
    matches!(r, Err(Error::Serialization(_)))
}

fn suspect_of(world: &World) -> Suspect {
    let state = world.state();
    let (txn, piece, _) = state.prepares.values().next().expect("a prepare is there");
    state.suspect(*txn, *piece).unwrap()
}

async fn pushed(world: &World, n: &Node) -> Box<dyn KvTxn> {
    let future = n.clock.now().plus_micros(5_000);
    let who = api::ReadAs::exactly(isochrone_base::TxnId(9), future);
    api::ShardClient::get(&*n.net, who, b"z").await.unwrap();
    let mut txn = serializable(n);
    get(&mut txn, b"a1").await.unwrap();
    get(&mut txn, b"h").await.unwrap();
    get(&mut txn, b"z1").await.unwrap();
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    world.forget_trace();
    txn
}

/// Runs a commit of `a` and `z` whose node dies at the given message; returns the world and a healthy node.
async fn dead(kind: Kind, piece: Option<u32>, after: bool) -> (Arc<World>, Node) {
    let (world, n) = setup(&[b"m"]);
    world.script(kind, piece, 1, if after { Action::DieAfter } else { Action::Die });
    let mut txn = serializable(&n);
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    tokio::select! {
        biased;
        _ = txn.commit() => {}
        () = n.net.death() => {}
    }
    settle().await;
    let healthy = node(&world, 2, Config::default());
    (world, healthy)
}

fn id_of(s: &Suspect, piece: u32) -> api::PieceId {
    let key = s.pieces.iter().find(|p| p.piece == piece).unwrap().key.clone();
    api::PieceId { txn: s.txn, piece, key, deadline: s.deadline }
}
