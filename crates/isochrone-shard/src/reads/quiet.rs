//! Closed timestamps of quiet shards: one read of the meta range closes all that a node leads, without an entry in their logs.
//!
//!     leader      logs a mark (node, epoch) ──▶ its node reads that epoch at t ──▶ tells the replicas that t is closed
//!     successor   finds the mark ──▶ fences the epoch: raises it, with a commit at f ──▶ serves, and writes above f
//!
//! Each node's epoch is a row of the meta range, which the caller reads and writes. By T5 a fence lies above every read that saw the
//! epoch, whatever clocks do. So the fence takes the place of the read limit (F2 in `follower`).
//!
//! A round touches no shard. The leader's node keeps a list of its quiet shards, which a shard leaves before it evaluates anything. Other
//! nodes keep the last message of each node, and a replica looks itself up there when it is read.
//!
//! Invariants
//!   QS1  A timestamp above the read limit is told only while nothing is in flight, and the mark names this node and an epoch
//!       that was read at or above that timestamp.
//!   QS2  A leader that finds a mark, even one of its own node, serves only after that epoch was fenced, and writes above the fence.
//!   QS3  Every command ends the mark, and carries a read limit that covers what was told under it.
//!   QS4  The shard of the system keys is never marked: a fence waits for no other fence.
//!
//! How it fails: without the meta range, the closed timestamps of quiet shards stand still and their leaseholders answer instead.
//! A quiet shard that gets another leader is not served until the meta range is back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{LogIndex, NodeId, ShardId, Timestamp, bank, keyspace};
use tokio::sync::Notify;

use crate::reads::follower::Closed;
use crate::shard::{Inner, Shard};
use crate::shards::Shards;

/// Outdated marks that one round has logged again, the oldest first. A fence outdates all marks of a node, and each entry wakes a group.
const RENEWED_MAX: usize = 100;

/// One of a node's epochs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Epoch {
    /// The node.
    pub node: NodeId,
    /// Rises with each fence, from 0.
    pub number: u64,
}

impl Epoch {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        put_u64(out, u64::from(self.node.0));
        put_u64(out, self.number);
    }

    pub(crate) fn decode(r: &mut Reader) -> Result<Epoch, DecodeError> {
        Ok(Epoch { node: NodeId(r.u32()?), number: r.u64()? })
    }
}

/// What one node tells another in a round. It is true forever.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuietNews {
    /// No version will appear at or below it.
    pub closed: Timestamp,
    /// In these shards, by id, behind these entries.
    pub shards: Vec<(ShardId, LogIndex)>,
}

/// The quiet shards of a node. Its mutex is taken after a shard's.
#[derive(Default)]
pub(crate) struct Quiet {
    lists: Mutex<Lists>,
    /// A leader here has begun to wait for a fence.
    pub(crate) fence_wanted: Notify,
}

#[derive(Default)]
struct Lists {
    /// The number of this node's epoch, as it was read last.
    own: Option<u64>,
    /// The highest timestamp that any round has told.
    told: Timestamp,
    /// Led here, marked, and with nothing in flight (QS1).
    led: BTreeMap<ShardId, Listed>,
    /// The last news of each node, also of this one: the lease of a quiet shard runs out, and it answers as any replica does.
    heard: BTreeMap<NodeId, QuietNews>,
}

struct Listed {
    /// That of its mark.
    number: u64,
    applied: LogIndex,
    members: Vec<NodeId>,
}

impl Quiet {
    fn lock(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock().expect("nothing panics while it is held")
    }

    /// The shards that are listed, here and in what the nodes have told.
    pub(crate) fn memory_usage(&self) -> MemoryUsage {
        let lists = self.lock();
        let (led, heard) =
            (lists.led.len(), lists.heard.values().map(|news| news.shards.len()).sum::<usize>());
        let bytes = led * size_of::<(ShardId, Listed)>() + heard * size_of::<(ShardId, LogIndex)>();
        MemoryUsage { bytes, ..MemoryUsage::counted("shard.quiet", led + heard, usize::MAX, 0) }
    }
}

impl Inner {
    /// QS2: the epoch for whose fence this leader waits.
    pub(crate) fn awaited_fence(&self) -> Option<Epoch> {
        self.repl.quiet.filter(|_| self.is_ready && !self.is_fenced && !bank::has("quiet-shard-not-fenced"))
    }

    /// QS1: rounds tell nothing more of this shard, and what they have told counts as promised in this term (F1).
    pub(crate) fn leave_list(&mut self) {
        if let Some(quiet) = self.listed.take() {
            let mut lists = quiet.lock();
            lists.led.remove(&self.repl.shard);
            self.closed_proposed = self.closed_proposed.max(lists.told);
        }
    }

    /// Every p that is chosen lies above this (R11.6). Before one is, the shard leaves the list.
    pub(crate) fn promised(&self) -> Timestamp {
        let told = self.listed.as_ref().map_or(Timestamp::MIN, |quiet| quiet.lock().told);
        self.repl.closed.max(self.closed_proposed).max(told)
    }
}

impl Shard {
    /// The mark that this leaseholder would log if the shard were quiet, unless it is there.
    pub(crate) fn missing_mark(&self, g: &Inner) -> Option<Epoch> {
        let holds_system_keys = g.repl.ranges.start().first() <= Some(&keyspace::SYSTEM); // QS4
        // A new leader of a sequence shall not wait for the meta range.
        let holds_sequences = g.repl.ranges.start().first() == Some(&keyspace::SEQUENCE);
        if holds_system_keys || holds_sequences || !self.has_followers(g) {
            return None;
        }
        let own = Epoch { node: self.node, number: self.config.activity.quiet.lock().own? };
        (g.repl.quiet != Some(own)).then_some(own)
    }

    /// QS1: a shard that is served joins the list if it may, with its members as they are now.
    pub(crate) fn join_list(&self, g: &mut Inner) {
        let Some(mark) = g.repl.quiet.filter(|mark| mark.node == self.node && g.inflight.is_empty()) else {
            return;
        };
        let listed = Listed { number: mark.number, applied: g.repl.applied, members: g.repl.members.all() };
        let quiet = &self.config.activity.quiet;
        quiet.lock().led.insert(self.id, listed);
        g.listed = Some(Arc::clone(quiet));
    }

    /// A marked replica takes in what its leader's node has told last (F3).
    pub(crate) fn hear_quiet(&self, g: &mut Inner) {
        let Some(mark) = g.repl.quiet else { return };
        if let Some(QuietNews { closed, shards }) = self.config.activity.quiet.lock().heard.get(&mark.node)
            && let Ok(at) = shards.binary_search_by_key(&self.id, |(shard, _)| *shard)
        {
            g.following.hear(g.written, Closed { shard: self.id, index: shards[at].1, closed: *closed });
        }
    }
}

impl Shards {
    /// A round: this node's epoch was `number` in a read at `closed`, which lags as closed timestamps do. Answers what each other node
    /// is to be told (QS1). From the first call on, shards are marked when they go quiet. To be called about once a second.
    pub fn close_quiet(&self, number: u64, closed: Timestamp) -> BTreeMap<NodeId, QuietNews> {
        let (mut news, mut outdated) = (BTreeMap::<NodeId, QuietNews>::new(), Vec::new());
        let mut lists = self.config.activity.quiet.lock();
        let is_first = lists.own.replace(number).is_none();
        lists.told = lists.told.max(closed);
        for (shard, listed) in &lists.led {
            if listed.number != number {
                outdated.push((listed.number, *shard));
                continue;
            }
            for node in &listed.members {
                let to = news.entry(*node).or_insert(QuietNews { closed, shards: Vec::new() });
                to.shards.push((*shard, listed.applied));
            }
        }
        drop(lists);
        self.hear_quiet(self.node, news.remove(&self.node).unwrap_or_default());
        outdated.sort_unstable();
        let renewed = outdated.into_iter().take(RENEWED_MAX).filter_map(|(_, shard)| self.get(shard));
        // The next tick marks them.
        for shard in if is_first { self.all() } else { renewed.collect() } {
            let _locked = shard.lock();
            shard.touch();
        }
        news
    }

    /// What a node has told ([`Shards::close_quiet`]). News that come late take the place of newer ones until the next round.
    pub fn hear_quiet(&self, from: NodeId, news: QuietNews) {
        self.config.activity.quiet.lock().heard.insert(from, news);
    }

    /// The epochs that have to be fenced before all that this node leads is served (QS2).
    pub fn awaited_fences(&self) -> BTreeSet<Epoch> {
        self.active().iter().filter_map(|shard| shard.lock().awaited_fence()).collect()
    }

    /// Resolves when [`Shards::awaited_fences`] may have grown since this last resolved. For one caller.
    pub async fn fence_wanted(&self) {
        self.config.activity.quiet.fence_wanted.notified().await;
    }

    /// The node of this epoch has a higher one from `at` on: the shards that wait for that are served. It is not remembered for
    /// later leaderships, since recovery from a lost majority may take a fence back.
    pub fn fenced(&self, epoch: Epoch, at: Timestamp) {
        for shard in self.active() {
            let g = &mut *shard.lock();
            if g.awaited_fence() == Some(epoch) {
                (g.is_fenced, g.closed_proposed) = (true, g.closed_proposed.max(at));
                shard.serve_if_ready(g);
            }
        }
    }
}
