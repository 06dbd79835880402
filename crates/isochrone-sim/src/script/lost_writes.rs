//! A follower's disk loses writes that it had synced: an entry, a vote, or all that it held of a shard.
//!
//! Each schedule then brings about the one election in which the loss would matter (C9, C15).

use std::path::PathBuf;
use std::time::Duration;

use isochrone_base::{Bytes, Key, NodeId, ShardId};
use isochrone_consensus::RaftMessageType::{
    MsgAppend, MsgRequestPreVote, MsgRequestPreVoteResponse, MsgRequestVote, MsgRequestVoteResponse,
};
use isochrone_env::fake::MemDisk;
use isochrone_kv::{KvStore, Lock, TxnOptions};

use super::filter::{Filter, Route};
use super::placement::IDLE_AFTER;
use super::{Stage, account_key};
use crate::life::Life;
use crate::{Options, rot};

const LEADER: NodeId = NodeId(1);
/// Its disk loses writes.
const VICTIM: NodeId = NodeId(2);
/// It must not be elected with the victim's help.
const CANDIDATE: NodeId = NodeId(3);
/// Of five voters, the one that gives the candidate its third vote, and the second candidate.
const SUPPORTER: NodeId = NodeId(4);
const RIVAL: NodeId = NodeId(5);

const SECOND: Duration = Duration::from_secs(1);
/// Enough for a node to catch up, or for several elections.
const AMPLE: Duration = Duration::from_secs(15);
/// The value that only leader and victim have acknowledged.
const VALUE: i64 = 77;

/// What the victim falls back to.
struct Image {
    disk: MemDisk,
    rows: Vec<(Bytes, Bytes)>,
}

impl Stage {
    pub(super) fn filter(&self) -> &Filter {
        &self.watch().filter
    }

    /// What the victim writes from now on will be lost, and no witness hears of it.
    fn take_image(&self) -> Image {
        self.filter().mute(Some(VICTIM));
        Image { disk: self.world.machines[&VICTIM].disk.fork(), rows: self.world.machines[&VICTIM].rows() }
    }

    /// Leaves a damaged batch at the end of the image's log, as a torn write does.
    fn tear(&self, image: &Image) -> Result<(), String> {
        let end = rot::contents(&image.disk, &self.world.options.tuning).map_err(|e| e.to_string())?.0.end;
        let path = PathBuf::from(format!("/wal/wal-{:016x}.seg", end.generation));
        let mut bytes = image.disk.contents(&path).ok_or("the last segment is missing")?;
        *bytes.get_mut(end.offset as usize).ok_or("the last segment is full")? = 0xff;
        image.disk.set_contents(&path, bytes);
        Ok(())
    }

    fn restart_victim_from(&mut self, image: Image) -> Result<(), String> {
        self.kill(VICTIM);
        self.world.machines[&VICTIM].set_rows(&image.disk, image.rows).map_err(|e| e.to_string())?;
        self.fleet.inject(VICTIM, &image.disk);
        // What was sent to its earlier life does not reach the next.
        self.wait(SECOND / 10)?;
        self.filter().mute(None);
        self.restart(VICTIM);
        self.step().map(drop)
    }

    /// Restarts the victim's process. Nothing is lost.
    fn restart_victim(&mut self) -> Result<(), String> {
        self.fleet.end(VICTIM, false);
        self.wait(SECOND / 10)?;
        self.restart(VICTIM);
        self.step().map(drop)
    }

    fn commit(&mut self, key: &Key, value: i64) -> Result<(), String> {
        self.timed(LEADER, TxnOptions::default(), key.clone(), Some(value)).map(drop)
    }

    /// Commits a write that the candidate does not get. Afterwards the victim hears nothing of that shard.
    fn commit_without_candidate(&mut self, key: &Key) -> Result<(), String> {
        let shard = self.shard_of(key)?;
        self.filter().withhold(shard, |route| matches!(route, (_, CANDIDATE, MsgAppend)));
        self.commit(key, VALUE)?;
        self.filter().withhold(shard, |route| matches!(route, (_, CANDIDATE, MsgAppend) | (_, VICTIM, _)));
        Ok(())
    }

    /// Takes the only node that holds the write away. The shard must wait for it, and say so.
    fn waits_for_leader(&mut self, key: &Key) -> Result<(), String> {
        self.kill(LEADER);
        self.filter().open();
        let end = self.now() + AMPLE;
        while self.now() < end {
            self.step()?;
            if let Some(node) = [VICTIM, CANDIDATE].into_iter().find(|node| self.leads(*node, key)) {
                return Err(format!("SIM13: node {node} leads without an acknowledged write"));
            }
        }
        let asked = key.clone();
        let read = self.play(CANDIDATE, "a read fails", |node| async move {
            node.store.begin(TxnOptions::default()).get(&asked, Lock::None).await
        })?;
        let reason = |stage: &Stage, node| stage.node(node)?.cluster.stalled_shards();
        for said in [read.err().map(|e| e.to_string()), reason(self, VICTIM), reason(self, CANDIDATE)] {
            let parts = ["the log of node 2 was truncated", "start node 1,"];
            if !said.as_ref().is_some_and(|said| parts.iter().all(|part| said.contains(part))) {
                return Err(format!("the shard waits, and the reason given is {said:?}"));
            }
        }
        self.restart(LEADER);
        let read = self.timed(CANDIDATE, TxnOptions::default(), key.clone(), None)?.1;
        if read != Some(VALUE) {
            return Err(format!("T2: {VALUE} was acknowledged, and {read:?} is read"));
        }
        self.until(AMPLE, "the victim recovers", |s| s.fleet.all(&[VICTIM], Life::is_whole))?;
        self.until(AMPLE, "no shard is said to wait", |s| {
            s.up().into_iter().all(|n| reason(s, n).is_none())
        })?;
        self.same_replicas()
    }

    fn until_held(&mut self, route: Route) -> Result<Bytes, String> {
        self.until(AMPLE, &format!("{route:?} is sent"), |s| s.filter().held(route).is_some())?;
        Ok(self.filter().held(route).expect("it was sent"))
    }

    /// Delivers a withheld message, as soon as there is one.
    fn release(&mut self, route @ (from, to, _): Route) -> Result<(), String> {
        let payload = self.until_held(route)?;
        self.play(to, "a late message arrives", |node| async move { node.cluster.message(from, payload) })
    }

    /// Lets the other nodes drop a shard's entries, so that only a snapshot can bring the victim up to date.
    pub(super) fn compact(&mut self, shard: ShardId) -> Result<(), String> {
        for node in [LEADER, CANDIDATE].into_iter().filter_map(|node| self.node(node)) {
            node.flush_and_truncate().map_err(|e| e.to_string())?;
            let applied = node.local.shards().get(shard).ok_or("a replica is missing")?.meta().applied;
            node.groups.truncate(vec![(shard, applied)]);
        }
        self.wait(SECOND / 10)
    }
}

/// The victim's log is truncated before an entry that it acknowledged.
pub fn lost_entry(seed: u64) -> Result<(), String> {
    let (mut stage, key) = (Stage::open(seed, false, [0; 3])?, account_key(2));
    stage.place(&[(key.clone(), LEADER)])?;
    let image = stage.take_image();
    stage.commit_without_candidate(&key)?;
    stage.tear(&image)?;
    stage.restart_victim_from(image)?;
    stage.waits_for_leader(&key)
}

/// The victim's log loses its end without a trace. Only the rows of another shard show it, and that shard is
/// refilled before the second restart.
pub fn log_behind_rows(seed: u64) -> Result<(), String> {
    let (mut stage, key) = (Stage::open(seed, false, [0; 3])?, account_key(2));
    stage.place(&[(key.clone(), LEADER)])?;
    let shard = stage.shard_of(&key)?;
    // The rows of this shard must not get ahead of the image's log.
    stage.filter().withhold(shard, |route| matches!(route, (_, VICTIM, MsgAppend)));
    stage.wait(SECOND / 10)?;
    let disk = stage.take_image().disk;
    stage.commit(&account_key(4), 1)?;
    stage.wait(SECOND / 2)?;
    let rows = stage.take_image().rows;
    stage.commit_without_candidate(&key)?;
    stage.restart_victim_from(Image { disk, rows })?;
    stage.wait(AMPLE)?;
    stage.restart_victim()?;
    stage.waits_for_leader(&key)
}

/// The victim's log is truncated before a split. It gets the left half in a snapshot, so nothing on its disk
/// names the right half at the second restart.
pub fn lost_shard(seed: u64) -> Result<(), String> {
    let (mut stage, left, right) = (Stage::open(seed, false, [0; 3])?, account_key(2), account_key(3));
    stage.place(&[(left.clone(), LEADER)])?;
    let (parent, image) = (stage.shard_of(&left)?, stage.take_image());
    stage.insist(LEADER, |node| async move { node.store.split_at(vec![account_key(3)]).await })?;
    stage.commit(&left, 1)?;
    stage.place(&[(right.clone(), LEADER)])?;
    stage.compact(parent)?;
    stage.commit_without_candidate(&right)?;
    stage.tear(&image)?;
    stage.restart_victim_from(image)?;
    stage.wait(AMPLE)?;
    stage.restart_victim()?;
    stage.waits_for_leader(&right)
}

/// The victim votes for a candidate that then stalls, loses the vote, catches up with the old leader, and
/// restarts again. A rival asks for its vote in the same term.
///
/// It takes five voters: of three, the old leader could not prove itself to the victim without the candidate.
pub fn lost_vote(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_with(Options { nodes: 5, ..Options::quiet(seed) }, false, &[0; 5])?;
    let key = account_key(2);
    stage.set("num_replicas", "5")?;
    stage.balanced()?;
    let shard = stage.shard_of(&key)?;
    // The candidate's log stays as long as the others only if the shard has nothing left to write.
    stage.wait(IDLE_AFTER)?;
    stage.place(&[(key.clone(), LEADER)])?;
    stage.until(IDLE_AFTER, "the shard is quiet", |s| {
        s.nodes().iter().all(|n| n.local.shards().get(shard).is_some_and(|s| s.state_light().quiet))
    })?;
    stage.nodes().iter().for_each(|node| node.groups.wake(shard));

    // The candidate collects two pre-votes, one after the other: the leader never loses its quorum.
    stage.filter().withhold(shard, |r| isolates_candidate(r) || matches!(r, (LEADER, SUPPORTER, _)));
    stage.until_held((SUPPORTER, CANDIDATE, MsgRequestPreVoteResponse))?;
    stage.filter().withhold(shard, isolates_candidate);
    stage.wait(SECOND)?;
    stage.filter().withhold(shard, |r| isolates_candidate(r) || matches!(r, (LEADER, VICTIM, _)));
    stage.release((VICTIM, CANDIDATE, MsgRequestPreVoteResponse))?;
    stage.release((SUPPORTER, CANDIDATE, MsgRequestPreVoteResponse))?;

    let image = stage.take_image();
    stage.release((CANDIDATE, VICTIM, MsgRequestVote))?;
    stage.fleet.pause(CANDIDATE, 10 * AMPLE);
    stage.until_held((VICTIM, CANDIDATE, MsgRequestVoteResponse))?;
    stage.tear(&image)?;
    stage.restart_victim_from(image)?;
    stage.filter().withhold(shard, isolates_candidate);
    stage.until(AMPLE, "the victim recovers", |s| s.fleet.all(&[VICTIM], Life::is_whole))?;
    stage.restart_victim()?;
    stage.wait(SECOND)?;

    // The old leader loses its followers. Only the rival can campaign, and it needs the victim.
    stage.filter().withhold(shard, |_| true);
    stage.wait(4 * SECOND)?;
    stage.filter().withhold(shard, |(from, to, kind)| match from {
        RIVAL => ![LEADER, VICTIM].contains(&to),
        _ => to != RIVAL || kind == MsgRequestPreVote,
    });
    stage.until(AMPLE, "the rival leads", |s| s.leads(RIVAL, &key))?;

    // Raft messages count only between nodes that reach each other.
    stage.fleet.heal(CANDIDATE);
    stage.until(SECOND, "the candidate is back", |s| {
        s.nodes().iter().flat_map(|node| node.cluster.network.peers()).all(|peer| peer.connected)
    })?;
    stage.release((CANDIDATE, SUPPORTER, MsgRequestVote))?;
    stage.release((VICTIM, CANDIDATE, MsgRequestVoteResponse))?;
    stage.release((SUPPORTER, CANDIDATE, MsgRequestVoteResponse))?;
    stage.until(SECOND, "the candidate counts its votes", |s| s.leads(CANDIDATE, &key))?;
    // Both lead now. The checker of election safety (SIM10) compares their terms.
    stage.wait(SECOND)?;
    stage.filter().open();
    stage.commit(&key, VALUE)?;
    stage.same_replicas()
}

/// The candidate hears nothing, and only its requests for pre-votes are heard. Nobody else can campaign.
fn isolates_candidate((from, to, kind): Route) -> bool {
    to == CANDIDATE || (from == CANDIDATE) != (kind == MsgRequestPreVote)
}
