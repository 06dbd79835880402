//! One node's apply jobs of one shard stand still, as behind a slow disk, while Raft goes on (TH1 to TH6, TH10).

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::backpressure::DELAY_MAX;
use isochrone_base::{Backpressure, NodeId, ShardId};
use isochrone_consensus::GroupStatus;
use isochrone_consensus::RaftMessageType::MsgAppend;
use isochrone_kv::{KvStore, TxnOptions};
use isochrone_node::Node;

use super::{Part, Stage, account_key, bytes, commits};
use crate::loops::Hold;
use crate::{STEP, Tuning};

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
const SECOND: Duration = Duration::from_secs(1);
/// Two accounts of the shard that is held, and one of another shard.
const ACCOUNTS: [u64; 2] = [4, 5];
const ELSEWHERE: u64 = 2;

/// A stage whose shards are led by [`LEADER`], and the shard that will be held.
fn open(seed: u64, tuning: Tuning) -> Result<(Stage, ShardId), String> {
    let mut stage = commits::open(seed, tuning)?;
    stage.place(&[(account_key(ACCOUNTS[0]), LEADER), (account_key(ELSEWHERE), LEADER)])?;
    let shard = stage.shard_of(&account_key(ACCOUNTS[0]))?;
    Ok((stage, shard))
}

/// Writes so many rows of 1 KiB to the shard that is held. True: they are committed.
async fn write_bulk(node: Arc<Node>, rows: u16) -> bool {
    let mut txn = node.store.begin(TxnOptions::default());
    let mut keys = (0..rows).map(|n| [&account_key(ACCOUNTS[0])[..], &n.to_be_bytes()].concat());
    keys.all(|key| txn.put(key, Some(vec![1; 1 << 10].into())).is_ok()) && txn.commit().await.is_ok()
}

impl Stage {
    fn staged_pieces(&self, node: NodeId, shard: ShardId) -> usize {
        self.node(node)
            .and_then(|node| node.local.shards().get(shard))
            .map_or(0, |shard| shard.staged_pieces())
    }

    fn set_backpressure(&self, backpressure: Backpressure) {
        self.world.machines.values().for_each(|machine| machine.set_backpressure(backpressure));
    }

    fn write_times(&mut self, account: u64, times: i64) -> Result<(), String> {
        (0..times).try_for_each(|n| {
            self.timed(LEADER, TxnOptions::default(), account_key(account), Some(n)).map(drop)
        })
    }

    fn begin_write(&self, account: u64) -> Part<bool> {
        self.spawn(LEADER, move |node| async move {
            let mut txn = node.store.begin(TxnOptions::default());
            txn.put(account_key(account), Some(bytes(1))).is_ok() && txn.commit().await.is_ok()
        })
    }

    fn group(&mut self, node: NodeId, shard: ShardId) -> Result<Option<GroupStatus>, String> {
        let status = self.play(node, "a status", move |node| node.groups.status_of(vec![shard]))?;
        Ok(status.map_err(|e| e.to_string())?.remove(&shard))
    }

    /// Leaves the follower with a job that does not run, and committed entries behind it.
    fn hold_follower(&mut self, shard: ShardId) -> Result<(), String> {
        self.world.holds.hold(FOLLOWER, Hold::Jobs(shard));
        self.write_times(ACCOUNTS[0], 3)?;
        self.wait(SECOND / 10)
    }

    /// Does the follower remove a replica when it is told that this has left its group?
    fn removes(&mut self, shard: ShardId) -> Result<bool, String> {
        for _ in 0..5 {
            let answer = self.play(FOLLOWER, "a removal", move |node| {
                node.groups.remove(shard, (u64::from(u32::MAX), u64::from(u32::MAX)))
            })?;
            if answer == Ok(Ok(())) {
                return Ok(true);
            }
            self.wait(SECOND / 30)?;
        }
        Ok(false)
    }

    fn release_follower(&mut self, shard: ShardId) -> Result<(), String> {
        self.world.holds.release(FOLLOWER, Hold::Jobs(shard));
        self.wait(SECOND / 10)?;
        self.same_replicas()
    }
}

/// The leader keeps its term and commits in other shards while a job stands still. The entry behind that job
/// is applied as soon as it has finished.
pub fn commits_behind_a_held_job(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    let term = stage.group(LEADER, shard)?.map(|group| group.term);
    // The first pause is longer than an election timeout. The others meet ticks at different moments.
    for pause_ms in [3_000, 23, 31, 47, 59, 67] {
        stage.world.holds.hold(LEADER, Hold::Jobs(shard));
        let first = stage.begin_write(ACCOUNTS[0]);
        stage.wait(SECOND / 50)?;
        let second = stage.begin_write(ACCOUNTS[1]);
        stage.write_times(ELSEWHERE, 1)?;
        stage.wait(Duration::from_millis(pause_ms))?;
        if first.is_done() || second.is_done() {
            return Err("C2: a commit is answered before it is applied".into());
        }
        let committed = stage.group(LEADER, shard)?.map(|group| group.commit);
        stage.world.holds.release(LEADER, Hold::Jobs(shard));
        stage.wait(2 * STEP)?;
        let applied =
            stage.node(LEADER).and_then(|node| Some(node.local.shards().get(shard)?.meta().applied));
        if applied < committed {
            return Err("TH3: an entry still waits when the job before it has finished".into());
        }
        stage.until(SECOND, "both commits end", |_| first.is_done() && second.is_done())?;
        if [first.take(), second.take()] != [Some(true); 2] {
            return Err("a commit has failed behind a held job".into());
        }
    }
    if stage.group(LEADER, shard)?.map(|group| group.term) != term {
        return Err("a held job has cost the leader its term".into());
    }
    stage.same_replicas()
}

/// A snapshot arrives at a follower whose job has not run yet.
pub fn snapshot_beside_a_held_job(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    stage.hold_follower(shard)?;
    stage.filter().withhold(shard, |route| matches!(route, (_, FOLLOWER, MsgAppend)));
    stage.write_times(ACCOUNTS[0], 3)?;
    stage.compact(shard)?;
    stage.filter().open();
    stage.wait(2 * SECOND)?;
    stage.release_follower(shard)
}

/// A follower is told to remove a replica whose job has not run yet.
pub fn removal_beside_a_held_job(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    stage.hold_follower(shard)?;
    if stage.removes(shard)? {
        return Err("TH2: a replica is removed while its job is under way".into());
    }
    stage.release_follower(shard)
}

/// The leader goes on writing while a follower applies nothing.
pub fn writes_past_a_held_follower(seed: u64) -> Result<(), String> {
    const WRITES: i64 = 60;
    let (mut stage, shard) = open(seed, Tuning { backlog_bytes_max: 1 << 10, ..Tuning::USUAL })?;
    stage.hold_follower(shard)?;
    stage.write_times(ACCOUNTS[0], WRITES)?;
    let group = stage.group(FOLLOWER, shard)?.ok_or("the follower has no replica")?;
    let backlog = group.last_index - group.applied;
    if backlog > WRITES as u64 / 2 {
        return Err(format!("TH4: a follower holds {backlog} entries that it has not applied"));
    }
    stage.release_follower(shard)
}

/// Compaction is far behind for longer than a request may take, on all nodes and then on the followers. A large
/// transaction waits for it and then commits. Small ones in the same shard do not wait.
pub fn bulk_writes_beside_a_slow_compaction(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    stage.set_backpressure(Backpressure::Stop);
    let bulk = stage.spawn(LEADER, |node| write_bulk(node, 1_200));
    stage.wait(SECOND)?;
    stage.write_times(ACCOUNTS[1], 3)?;
    stage.wait(20 * SECOND)?;
    if bulk.is_done() {
        return Err("TH10: a bulk write is applied while compaction is behind".into());
    }
    stage.world.machines[&LEADER].set_backpressure(Backpressure::None);
    stage.until(3 * SECOND, "the bulk write ends", |_| bulk.is_done())?;
    if bulk.take() != Some(true) {
        return Err("a bulk write has failed after it waited for compaction".into());
    }
    if stage.group(FOLLOWER, shard)?.is_none_or(|group| group.applied == group.commit) {
        return Err("TH10: a follower applies a bulk write while compaction is behind".into());
    }
    stage.set_backpressure(Backpressure::None);
    stage.wait(SECOND)?;
    stage.same_replicas()
}

/// The same for a batch of a new table's rows, which commits by itself and shrinks to a few kilobytes.
pub fn load_beside_a_slow_compaction(seed: u64) -> Result<(), String> {
    let (mut stage, _) = open(seed, Tuning::USUAL)?;
    stage.set_backpressure(Backpressure::Stop);
    let row = |n: u16| ([&account_key(ACCOUNTS[0])[..], &n.to_be_bytes()].concat(), vec![1; 1 << 10].into());
    let rows = Vec::from_iter((0..200).map(row));
    let load = stage.spawn(LEADER, |node| async move { node.store.bulk_write(rows).await.is_ok() });
    stage.wait(20 * SECOND)?;
    if load.is_done() {
        return Err("TH10: a load does not wait while compaction is behind".into());
    }
    stage.set_backpressure(Backpressure::None);
    stage.until(10 * SECOND, "the load ends", |_| load.is_done())?;
    if load.take() != Some(true) {
        return Err("TH10: a load has failed after it waited for compaction".into());
    }
    stage.wait(SECOND)?;
    stage.same_replicas()
}

/// A merge does not end. Commits that are too small to be staged cannot wait for it, so they are only slowed
/// down: by their leader, and then by followers whose backlog is full.
pub fn large_commits_beside_a_long_merge(seed: u64) -> Result<(), String> {
    let (mut stage, _) = open(seed, Tuning { backlog_bytes_max: 1 << 10, ..Tuning::USUAL })?;
    stage.set_backpressure(Backpressure::Delay(DELAY_MAX));
    for at_leader in [Backpressure::Delay(DELAY_MAX), Backpressure::None] {
        stage.world.machines[&LEADER].set_backpressure(at_leader);
        for _ in 0..4 {
            let commit = stage.spawn(LEADER, |node| write_bulk(node, 200));
            let ended = stage.until(20 * SECOND, "a large commit ends", |_| commit.is_done());
            ended.map_err(|why| format!("TH10: {why}"))?;
            if commit.take() != Some(true) {
                return Err("TH10: a large commit has failed although the engine has room".into());
            }
        }
    }
    stage.set_backpressure(Backpressure::None);
    stage.wait(SECOND)?;
    stage.same_replicas()
}

/// A staged transaction commits during a long merge. Its pieces are resolved slowly, but all of them.
pub fn resolution_beside_a_long_merge(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    stage.set_backpressure(Backpressure::Delay(DELAY_MAX));
    let commit = stage.spawn(LEADER, |node| write_bulk(node, 1_200));
    stage.until(20 * SECOND, "a staged commit ends", |_| commit.is_done())?;
    stage.wait(SECOND / 2)?;
    if commit.take() != Some(true) || stage.staged_pieces(LEADER, shard) == 0 {
        return Err("TH10: no staged piece waits for its resolution while compaction is behind".into());
    }
    stage.until(10 * SECOND, "all pieces are resolved", |stage| stage.staged_pieces(LEADER, shard) == 0)
}

/// Only a follower's compaction is behind when the leader resolves many pieces. It follows a few at a time.
pub fn resolution_at_a_follower_that_is_behind(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    stage.world.machines[&LEADER].set_backpressure(Backpressure::Delay(DELAY_MAX));
    let commit = stage.spawn(LEADER, |node| write_bulk(node, 12_000));
    stage.until(60 * SECOND, "a staged commit ends", |_| commit.is_done())?;
    stage.wait(SECOND / 2)?;
    stage.set_backpressure(Backpressure::None);
    stage.world.machines[&FOLLOWER].set_backpressure(Backpressure::Delay(DELAY_MAX));
    stage.wait(2 * SECOND)?;
    if stage.staged_pieces(LEADER, shard) > 0 || stage.staged_pieces(FOLLOWER, shard) == 0 {
        return Err("TH10: a follower that is behind resolves as fast as its leader".into());
    }
    stage.until(10 * SECOND, "all pieces are resolved", |stage| stage.staged_pieces(FOLLOWER, shard) == 0)?;
    stage.same_replicas()
}

/// A follower applies a split while its disk stands still.
pub fn split_beside_a_held_disk(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    let at = account_key(ACCOUNTS[1]);
    stage.world.holds.hold(FOLLOWER, Hold::Jobs(shard));
    let key = at.clone();
    stage.insist(LEADER, move |node| {
        let keys = vec![key.clone()];
        async move { node.store.split_at(keys).await }
    })?;
    let right = stage.shard_of(&at)?;
    stage.wait(SECOND / 4)?;
    stage.world.holds.hold(FOLLOWER, Hold::Disk);
    stage.world.holds.release(FOLLOWER, Hold::Jobs(shard));
    let has_split = |s: &Stage| s.node(FOLLOWER).is_some_and(|n| n.local.shards().get(right).is_some());
    stage.until(SECOND, "the follower applies the split", has_split)?;
    stage.wait(SECOND / 50)?;
    if stage.group(FOLLOWER, right)?.is_some_and(|group| !group.members.is_empty()) {
        return Err("TH5: a group is created before its parent's commit index is durable".into());
    }
    stage.world.holds.release(FOLLOWER, Hold::Disk);
    stage.write_times(ACCOUNTS[1], 1)?;
    stage.same_replicas()
}

/// A follower restarts, and is told to remove one replica while it replays the log of another.
pub fn removal_beside_a_held_replay(seed: u64) -> Result<(), String> {
    let (mut stage, shard) = open(seed, Tuning::USUAL)?;
    let other = stage.shard_of(&account_key(ELSEWHERE))?;
    // Its other shards do not depend on the held one's splits.
    stage.node(FOLLOWER).ok_or("the follower is down")?.flush_and_truncate().map_err(|e| e.to_string())?;
    stage.hold_follower(shard)?;
    // The commit index is stored only when it rises with new entries.
    stage.filter().withhold(shard, |route| matches!(route, (_, FOLLOWER, MsgAppend)));
    stage.write_times(ACCOUNTS[0], 2)?;
    stage.filter().open();
    stage.until(5 * SECOND, "the follower stores a commit index that it has not applied", |s| {
        let Some(node) = s.node(FOLLOWER) else { return false };
        let commit = node.log.hard_state(shard).ok().flatten().map(|state| state.commit);
        commit > node.local.shards().get(shard).map(|replica| replica.meta().applied)
    })?;
    stage.kill(FOLLOWER);
    stage.wait(SECOND / 10)?;
    stage.restart(FOLLOWER);
    stage.wait(SECOND / 2)?;
    if stage.removes(other)? {
        return Err("TH6: a replica is removed while a log is replayed".into());
    }
    stage.release_follower(shard)
}
