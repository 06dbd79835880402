//! SEQ6: a resident sequencer starts without a request, in each way in which its node comes to serve its
//! keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use isochrone_base::{Bytes, NodeId, bank, keyspace, task};
use isochrone_kv::sequence::Rows;
use isochrone_kv::{Error, KvStore};
use isochrone_placement::Merge;
use isochrone_sequencer::{Draft, Machine, Mode, Priority, Sequence};

use crate::script::{Stage, account_key};

const SEQUENCE: [u8; 2] = [keyspace::SEQUENCE, b't'];
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const START_MAX: Duration = Duration::from_secs(20);

/// Notes the node at which it was started last.
struct Witness(NodeId, Arc<AtomicU32>);

impl Machine for Witness {
    fn start(&mut self, _: &mut Draft, _: Duration) -> Result<(), Error> {
        self.1.store(self.0.0, Ordering::Relaxed);
        Ok(())
    }

    fn evaluate(&mut self, _: &mut Draft, request: Bytes, _: Duration) -> Result<Option<Bytes>, Error> {
        Ok(Some(request))
    }

    fn is_unfinished(&self) -> bool {
        false
    }

    fn resume(&mut self, _: &mut Draft) -> Result<Option<Bytes>, Error> {
        Ok(None)
    }

    fn finish(&mut self, _: &mut Draft, now: Duration) -> Result<Duration, Error> {
        Ok(now + Duration::from_secs(1))
    }
}

fn follow_the_lead() -> Result<(), String> {
    let (mut stage, started) = (Stage::open(1, false, [0; 3])?, Arc::new(AtomicU32::new(0)));
    let mut sequences = Vec::new();
    for id in NODES {
        let machine = Witness(id, started.clone());
        sequences.push(stage.play(id, "the sequence is opened", |node| async move {
            let (store, env) = (node.store.clone(), node.env.clone());
            let query = Box::new(|_: &dyn Rows, query: Bytes| query);
            let (sequence, run) =
                Sequence::open(&SEQUENCE, Mode::Resident, store, env, machine, query).unwrap();
            task::spawn(run);
            sequence
        })?);
    }
    let first = sequences.swap_remove(0);
    stage.play(NODES[0], "the sequence is used", |_| async move {
        while first.write("first".into(), Priority::Normal).await.is_err() {}
    })?;
    drop(sequences);
    let follows = |stage: &mut Stage, how: &str| {
        stage.until(START_MAX, &format!("SEQ6: the sequencer starts after {how}"), |stage| {
            stage.leads(NodeId(started.load(Ordering::Relaxed)), &SEQUENCE)
        })
    };
    for leader in NODES {
        stage.place(&[(SEQUENCE.to_vec(), leader)])?;
        follows(&mut stage, "a transfer")?;
    }

    // The keys join a shard that another node serves already, so no leader changes.
    let (other, host) = (account_key(2), NODES[0]);
    stage.place(&[(other.clone(), host), (SEQUENCE.to_vec(), NODES[1])])?;
    follows(&mut stage, "a transfer")?;
    // The entry with which that sequencer has started raises the signal too.
    stage.wait(Duration::from_secs(1))?;
    stage
        .play(host, "a merge begins", |node| async move {
            let survey = node.cluster.survey().await?;
            let of =
                |key: &[u8]| survey.shards.iter().find(|s| s.at.ranges.contains(key)).unwrap().at.clone();
            node.cluster.begin_merge(&Merge { left: of(&other), right: of(&SEQUENCE), groups: true }).await
        })?
        .map_err(|error| error.to_string())?;
    stage.until(START_MAX, "the shards merge", |stage| stage.leads(host, &SEQUENCE))?;
    follows(&mut stage, "a merge")?;

    stage.play(host, "the keys are split off", |node| async move {
        while node.store.split_at(vec![SEQUENCE.to_vec()]).await.is_err() {}
    })?;
    stage.kill(NodeId(started.load(Ordering::Relaxed)));
    follows(&mut stage, "an election")
}

#[test]
fn seq6_a_sequencer_starts_without_a_request() {
    bank::assert_finds("resting-sequencer-ignores-its-signal", || follow_the_lead().unwrap());
}
