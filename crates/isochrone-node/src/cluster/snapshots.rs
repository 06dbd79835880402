//! Sends and receives snapshots of shards.
//!
//!     leader   store loop ── source, Raft's message ──▶ task ── questions, then part 0, 1, 2 .. (bulk stream) ──▶ follower
//!     follower part ──▶ staged file ── last part: synced ──▶ store loop: Raft takes it ──▶ installed in the background
//!
//! Invariant: Raft hears of a snapshot only when all of it is in a synced file here. So an install that a crash interrupts can
//! be done again from the file (`staging`) unless it keeps rows (IC2), and a snapshot of which a part is missing is none.
//!
//! Bounds: [`SENDING_MAX`] and [`RECEIVING_MAX`] at once; more are refused, and Raft tries again. Together they keep to
//! `snapshot_rate`. When the stream breaks the transfer resumes with the same part, [`PART_ATTEMPTS_MAX`] times. A sender
//! that gives up or dies does not say so: its place goes to another transfer once its next part is overdue.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{Bytes, NodeId, ShardId, bank};
use isochrone_consensus::{Handle, OutgoingSnapshot, RaftMessage, SnapshotMeta, shell, wire};
use isochrone_env::Env;
use isochrone_net::{CallError, Lane, Network};
use isochrone_shard::replica::snapshot::{Staged, shard_of_first_question};
use tokio::sync::Semaphore;

use super::Cluster;
use super::message::{Kind, Message, SnapshotPart};

/// Bytes of log entries in one frame, unless one message has more. A frame over the network's bound would be dropped at every attempt.
const RAFT_FRAME_BYTES: usize = 4 << 20;
/// Bytes of rows in one part, about.
const PART_BYTES: usize = 512 << 10;
/// Snapshots being sent at once.
const SENDING_MAX: usize = 4;
/// Attempts to send one part, and the pause between them.
const PART_ATTEMPTS_MAX: u32 = 8;
const PART_PAUSE: Duration = Duration::from_millis(250);
/// Snapshots being received at once.
const RECEIVING_MAX: usize = 4;
/// Longest wait for a part to be taken.
const PART_WAIT_MAX: Duration = Duration::from_secs(20);
/// A transfer whose next part does not come for this long is over.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Where another one needs its place, it is over so long after the longest pause that `snapshot_rate` asks for.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);

struct Receiving {
    from: NodeId,
    index: u64,
    next_seq: u64,
    heard_ns: u64,
    staged: Staged,
}

/// Snapshots that are arriving.
pub struct Incoming {
    dir: PathBuf,
    receiving: Mutex<BTreeMap<ShardId, Receiving>>,
    /// Their number after the last part. The lock is held across syncs, so a report must not wait for it.
    count: AtomicUsize,
}

impl Incoming {
    /// Files are staged in this directory.
    pub fn new(dir: PathBuf) -> Incoming {
        Incoming { dir, receiving: Mutex::default(), count: AtomicUsize::new(0) }
    }

    fn receiving(&self) -> MutexGuard<'_, BTreeMap<ShardId, Receiving>> {
        self.receiving.lock().expect("nothing panics while it is held")
    }

    /// Snapshots that are arriving. Their parts are in files.
    pub(crate) fn memory_usage(&self) -> MemoryUsage {
        let count = self.count.load(Ordering::Relaxed);
        MemoryUsage::counted("snapshots.arriving", count, RECEIVING_MAX, size_of::<Receiving>())
    }

    /// Takes one part; the last one gives the snapshot and Raft's message. `pause`: the longest that senders make between parts.
    fn take(
        &self,
        env: &Env,
        pause: Duration,
        from: NodeId,
        part: SnapshotPart,
    ) -> Result<Option<(SnapshotMeta, Bytes)>, String> {
        let now_ns = env.clock.monotonic_ns();
        let mut all = self.receiving();
        let needs_a_place = part.seq == 0 && all.len() >= RECEIVING_MAX && !all.contains_key(&part.shard);
        let idle_ns = if needs_a_place { pause + OVERDUE_AFTER } else { IDLE_MAX }.as_nanos() as u64;
        // With part 0 the sender begins anew; what it sent before is worth nothing.
        let is_over = |shard: &ShardId, r: &mut Receiving| {
            now_ns.saturating_sub(r.heard_ns) >= idle_ns || (*shard == part.shard && part.seq == 0)
        };
        for (_, over) in all.extract_if(.., is_over) {
            let _or_at_the_next_start = over.staged.discard();
        }
        if part.seq == 0 {
            if all.len() >= RECEIVING_MAX {
                return Err("too many snapshots are arriving".into());
            }
            let staged = Staged::create(env.disk.clone(), &self.dir, part.shard, part.index);
            let staged = staged.map_err(|e| e.to_string())?;
            let receiving = Receiving { from, index: part.index, next_seq: 0, heard_ns: now_ns, staged };
            all.insert(part.shard, receiving);
        }
        let expected = all.get_mut(&part.shard).filter(|r| {
            r.from == from
                && r.index == part.index
                && (part.seq..=part.seq.saturating_add(1)).contains(&r.next_seq)
        });
        let Some(receiving) = expected else {
            return Err(format!("part {} of a snapshot of shard {} was not expected", part.seq, part.shard));
        };
        // The answer to a part may have been lost: the file takes it once.
        receiving.next_seq = part.seq + 1;
        receiving.heard_ns = now_ns;
        if !part.last {
            return receiving.staged.append(&part.body).map(|()| None).map_err(|e| e.to_string());
        }
        let receiving = all.remove(&part.shard).expect("found just now");
        let SnapshotPart { shard, index, term, members, body, .. } = part;
        let staged = isochrone_shard::SnapshotMeta { shard, index, term, members: members.clone() };
        receiving.staged.finish(&staged).map_err(|e| e.to_string())?;
        Ok(Some((SnapshotMeta { index, term, members }, body)))
    }
}

/// The pause that keeps to `snapshot_rate` after so many bytes.
fn pause_after(cluster: &Cluster, bytes: usize) -> Duration {
    let seconds = cluster.placing.known().map_or(0.0, |policy| bytes as f64 / policy.snapshot_rate as f64);
    Duration::from_secs_f64(seconds).min(IDLE_MAX / 2)
}

/// A sender asks which rows are here. It is refused while the replica has entries to apply, as after a start:
/// they would change the rows, and the snapshot would be sent in vain (IC2).
pub(crate) async fn answer(cluster: &Cluster, question: Bytes) -> Result<Bytes, String> {
    if let Some(shard) = shard_of_first_question(&question) {
        let groups = cluster.groups.status_of(vec![shard]).await.map_err(|_| "the store loop has ended")?;
        let is_applying = groups.get(&shard).is_some_and(|g| !g.members.is_empty() && g.applied < g.commit);
        if is_applying && !bank::has("replaying-replica-answers") {
            return Err("the replica has yet to apply its own log".into());
        }
    }
    let (shards, is_sound) = (cluster.local.shards().clone(), cluster.damage().is_none());
    crate::blocking(move || shards.answer_sender(question, is_sound)).await?.map_err(|e| e.to_string())
}

/// A part arrives.
pub(crate) async fn receive(cluster: &Arc<Cluster>, from: NodeId, body: Bytes) -> Result<Bytes, String> {
    let part = SnapshotPart::decode(body).map_err(|e| e.to_string())?;
    metrics::counter!("isochrone_snapshot_received_bytes_total").increment(part.body.len() as u64);
    let shard = part.shard;
    let this = cluster.clone();
    let pause = pause_after(cluster, PART_BYTES * SENDING_MAX);
    // Writes and syncs a file.
    let taken = crate::blocking(move || {
        let taken = this.incoming.take(&this.env, pause, from, part);
        this.incoming.count.store(this.incoming.receiving().len(), Ordering::Relaxed);
        taken
    });
    if let Some((meta, message)) = taken.await?? {
        let message = wire::decode_snapshot_message(message).map_err(|e| e.to_string())?;
        tracing::info!(%shard, %from, index = meta.index, "a snapshot has arrived");
        cluster.groups.snapshot_received(shard, meta, message);
    }
    Ok(Bytes::new())
}

/// What the store loop sends through.
pub struct ToPeers {
    network: Arc<dyn Network>,
    groups: Handle,
    cluster: Weak<Cluster>,
    runtime: tokio::runtime::Handle,
    sending: Arc<Semaphore>,
}

impl ToPeers {
    /// Must be called inside the runtime that shall carry the transfers.
    pub fn new(cluster: &Arc<Cluster>) -> ToPeers {
        ToPeers {
            network: cluster.network.clone(),
            groups: cluster.groups.clone(),
            cluster: Arc::downgrade(cluster),
            runtime: tokio::runtime::Handle::current(),
            sending: Arc::new(Semaphore::new(SENDING_MAX)),
        }
    }
}

impl shell::Transport for ToPeers {
    fn send(&self, to: NodeId, messages: Vec<(ShardId, RaftMessage)>) {
        let size = |(_, m): &(ShardId, RaftMessage)| m.entries.iter().map(|e| e.data.len()).sum::<usize>();
        let mut bytes = 0;
        let fits = |last: &_, next: &_| {
            bytes += size(last);
            let fits = bytes + size(next) <= RAFT_FRAME_BYTES;
            if !fits {
                bytes = 0;
            }
            fits
        };
        for frame in messages.chunk_by(fits) {
            // Dropped when the outbox is full or there is no stream: Raft repeats itself.
            let _sent = self.network.send(to, Kind::Raft.wrap(&wire::encode_messages(frame)));
        }
    }

    fn send_snapshot(&self, out: OutgoingSnapshot) {
        let Some(cluster) = self.cluster.upgrade() else { return };
        let groups = self.groups.clone();
        let place = self.sending.clone().try_acquire_owned();
        let _goes_on = self.runtime.spawn(async move {
            let (shard, to) = (out.shard, out.to);
            let sent = match place {
                Ok(place) => send(&cluster, place.semaphore(), out).await,
                Err(_) => Err("too many snapshots are being sent".into()),
            };
            match &sent {
                Ok(bytes) => tracing::info!(%shard, %to, bytes, "a snapshot was sent"),
                Err(error) => tracing::info!(%shard, %to, error, "a snapshot was not sent; tried again"),
            }
            groups.snapshot_sent(shard, to, sent.is_ok());
        });
    }
}

/// A call that is repeated if its stream breaks, unless it is the first of its transfer.
async fn call(cluster: &Cluster, to: NodeId, payload: &Bytes, is_first: bool) -> Result<Bytes, String> {
    let mut attempt = 1;
    loop {
        match cluster.network.call(to, Lane::Bulk, payload.clone(), PART_WAIT_MAX).await {
            Err(CallError::Lost(_) | CallError::NotSent(_))
                if attempt < PART_ATTEMPTS_MAX && !is_first && cluster.live().contains(&to) =>
            {
                attempt += 1;
                cluster.env.timer.sleep(PART_PAUSE).await
            }
            answer => return answer.map_err(|error| error.to_string()),
        }
    }
}

async fn send(cluster: &Cluster, sending: &Semaphore, out: OutgoingSnapshot) -> Result<usize, String> {
    let OutgoingSnapshot { to, shard, meta, message, mut source } = out;
    let mut answer = None;
    loop {
        let is_first = answer.is_none();
        let (question, again) = crate::blocking(move || (source.question(answer), source)).await?;
        source = again;
        let Some(question) = question? else { break };
        answer = Some(call(cluster, to, &Kind::Inventory.wrap(&question), is_first).await?);
    }
    let mut bytes = 0;
    for seq in 0.. {
        // Reads the engine: not on a thread that serves others.
        let (chunk, again) = crate::blocking(move || (source.next_chunk(PART_BYTES), source)).await?;
        source = again;
        let chunk = chunk?;
        let last = chunk.is_none();
        let body = chunk.unwrap_or_else(|| wire::encode_snapshot_message(&message));
        bytes += body.len();
        let part = SnapshotPart {
            shard,
            index: meta.index,
            term: meta.term,
            members: meta.members.clone(),
            seq,
            body,
            last,
        };
        let payload = Kind::Snapshot.wrap(&part.encode());
        call(cluster, to, &payload, seq == 0).await?;
        if last {
            break;
        }
        if source.is_paced() {
            let all = payload.len() * (SENDING_MAX - sending.available_permits());
            cluster.env.timer.sleep(pause_after(cluster, all)).await;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use isochrone_base::memory::Budget;
    use isochrone_env::SplitMix64;
    use isochrone_env::fake::{ManualClock, MemDisk, NoWait};

    use super::*;

    #[test]
    fn transfers_that_were_given_up_make_room() {
        let clock = Arc::new(ManualClock::new(1));
        let env = Env {
            disk: Arc::new(MemDisk::new()),
            clock: clock.clone(),
            random: Arc::new(SplitMix64::new(1)),
            timer: Arc::new(NoWait),
            memory: Budget::unlimited(),
        };
        let (incoming, pause) = (Incoming::new("/snapshots".into()), Duration::from_secs(2));
        // What a part holds is looked at after it has got its place.
        let has_a_place = |shard, seq| {
            let (shard, members) = (ShardId(shard), vec![NodeId(1)].into());
            let part =
                SnapshotPart { shard, index: 9, term: 6, members, seq, body: Bytes::new(), last: false };
            let _is_no_chunk = incoming.take(&env, pause, NodeId(2), part);
            incoming.receiving().get(&shard).is_some_and(|r| r.next_seq == seq + 1)
        };
        assert!((1..=4).all(|shard| has_a_place(shard, 0)));
        clock.advance(OVERDUE_AFTER);
        assert!(!has_a_place(5, 0));
        clock.advance(pause);
        assert!(has_a_place(1, 1), "slow, and in nobody's way");
        assert!(has_a_place(5, 0));
        assert_eq!(Vec::from_iter(incoming.receiving().keys().map(|shard| shard.0)), [1, 5]);
    }
}
