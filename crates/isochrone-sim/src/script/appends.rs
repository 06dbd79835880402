//! Sequences of unversioned rows: two entries with one number, a leader that is cut off, a gateway that restarts.

use std::time::Duration;

use isochrone_base::{NodeId, keyspace};
use isochrone_etcd::Grants;
use isochrone_etcd::messages::PutRequest;
use isochrone_kv::sequence::Append;
use isochrone_kv::{Error, KvStore};

use super::{SET_UP_MAX, Stage};

const SEQUENCE: [u8; 2] = [keyspace::SEQUENCE, b't'];

/// SEQ1: of two entries with one number only the first is applied, as when a sequencer has missed another's entry.
pub fn same_number_twice(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open(seed, false, [0; 3])?;
    stage.place(&[(SEQUENCE.to_vec(), NodeId(1))])?;
    let found = stage.insist(NodeId(1), |node| async move {
        let sequences = node.store.sequences().ok_or(Error::Internal("there are no sequences".into()))?;
        let append = |value: &'static str| {
            let writes = vec![(vec![1], Some(value.into()))];
            sequences.append(Append { sequence: SEQUENCE.to_vec(), number: 1, writes, ..Append::default() })
        };
        let (first, _refused) = tokio::join!(append("first"), append("second"));
        first?;
        sequences.rows(&SEQUENCE).map_or(Ok(None), |rows| rows.get(&[1]))
    })?;
    if found.as_deref() != Some(b"first") {
        return Err(format!("SEQ1: the row is {found:?}, of an entry whose number was taken"));
    }
    stage.same_replicas()
}

/// C17: a leader that is cut off confirms no read, although its lease has not ended.
pub fn read_at_a_cut_off_leader(seed: u64) -> Result<(), String> {
    let (leader, mut stage) = (NodeId(1), Stage::open(seed, false, [0; 3])?);
    stage.place(&[(SEQUENCE.to_vec(), leader)])?;
    let confirm = |node: std::sync::Arc<isochrone_node::Node>| async move {
        let sequences = node.store.sequences().ok_or(Error::Internal("there are no sequences".into()))?;
        sequences.confirm(&SEQUENCE).await
    };
    stage.insist(leader, confirm)?;
    stage.cut_off(leader, true);
    let read = stage.spawn(leader, confirm);
    stage.wait(Duration::from_secs(5))?;
    match read.take() {
        Some(Ok(())) => Err("C17: a leader that is cut off has confirmed a read".into()),
        _ => Ok(()),
    }
}

/// SEQ4: the first write of a restarted gateway is not taken for a repetition.
pub fn first_write_after_a_restart(seed: u64) -> Result<(), String> {
    let (node, mut stage) = (NodeId(2), Stage::open(seed, false, [0; 3])?);
    stage.place(&[(keyspace::ETCD.to_vec(), NodeId(1))])?;
    for life in 1..=3 {
        let gateway = |stage: &Stage| stage.fleet.life(node)?.gateway().ok();
        stage.until(SET_UP_MAX, "the node serves", |stage| gateway(stage).is_some())?;
        let keys = gateway(&stage).ok_or("the node is down")?.keys.clone();
        let put = PutRequest { key: "key".into(), value: vec![life].into(), ..PutRequest::default() };
        let answer = stage.play(node, "a put ends", |_| async move { keys.put(put, &Grants::ROOT).await })?;
        answer.map_err(|error| format!("SEQ4: the first put of life {life} has failed: {error}"))?;
        stage.fleet.end(node, false);
        stage.wait(Duration::from_millis(100))?;
        stage.restart(node);
    }
    Ok(())
}
