//! Closed timestamps of quiet shards: one read of the meta range closes all that a node leads, without an entry in their logs.
//!
//!     leader      logs a mark (node, epoch) ──▶ its node reads that epoch at t ──▶ tells the replicas that t is closed
//!     successor   finds the mark ──▶ fences the epoch: raises it, with a commit at f ──▶ serves, and writes above f
//!
//! Each node's epoch is a row of the meta range, which the caller reads and writes. By T5 a fence lies above every read that saw the
//! epoch, whatever clocks do. So the fence takes the place of the read limit (F2 in `follower`).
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
use std::sync::MutexGuard;

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_base::{NodeId, ShardId, Timestamp, bank, keyspace};

use crate::activity::Activity;
use crate::follower::Closed;
use crate::shard::{Inner, Shard};
use crate::shards::Shards;

/// Resting shards that one round has marked; the others follow. A fence outdates all marks of a node, and each new one wakes a group.
const MARKED_MAX: usize = 100;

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

/// What a node keeps between rounds.
#[derive(Clone, Copy, Default)]
pub(crate) struct Rounds {
    /// Its epoch, as it was read last.
    own: Option<Epoch>,
    /// Marking goes on behind this shard.
    marked_upto: ShardId,
}

impl Activity {
    fn rounds(&self) -> MutexGuard<'_, Rounds> {
        self.rounds.lock().expect("nothing panics while it is held")
    }
}

impl Inner {
    /// QS2: the epoch for whose fence this leader waits.
    pub(crate) fn awaited_fence(&self) -> Option<Epoch> {
        self.repl.quiet.filter(|_| self.is_ready && !self.is_fenced && !bank::has("quiet-shard-not-fenced"))
    }
}

impl Shard {
    /// The mark that this leaseholder would log if the shard were quiet, unless it is there.
    pub(crate) fn missing_mark(&self, g: &Inner) -> Option<Epoch> {
        let holds_system_keys = g.repl.range.start.first() <= Some(&keyspace::SYSTEM); // QS4
        if holds_system_keys || !g.inflight.is_empty() || !self.has_followers(g) {
            return None;
        }
        self.config.activity.rounds().own.filter(|own| g.repl.quiet != Some(*own))
    }
}

impl Shards {
    /// This node's epoch was `number` in a read at `read_at`. Answers what each other node is to be told of the quiet shards (QS1).
    /// From the first call on, shards are marked when they go quiet. To be called about once a second.
    pub fn close_quiet(&self, number: u64, read_at: Timestamp) -> BTreeMap<NodeId, Vec<Closed>> {
        let own = Some(Epoch { node: self.node, number });
        let marked_upto =
            std::mem::replace(&mut *self.config.activity.rounds(), Rounds { own, ..Rounds::default() })
                .marked_upto;
        let (mut news, mut marked) = (BTreeMap::<NodeId, Vec<Closed>>::new(), 0);
        for shard in self.all() {
            let g = &mut *shard.lock();
            if !g.serving {
                continue;
            }
            if g.repl.quiet != own {
                let has_its_turn = marked < MARKED_MAX && shard.id > marked_upto;
                if has_its_turn && !shard.is_active() && shard.missing_mark(g).is_some() {
                    shard.touch(); // the next tick marks it
                    marked += 1;
                    if marked == MARKED_MAX {
                        self.config.activity.rounds().marked_upto = shard.id;
                    }
                }
            } else if g.inflight.is_empty()
                && let Some(told) = shard.promise(g, read_at)
            {
                // Its lease runs out, so this node answers as any replica does.
                g.following.hear(g.written, told);
                for node in g.repl.members.all().into_iter().filter(|n| *n != self.node) {
                    news.entry(node).or_default().push(told);
                }
            }
        }
        news
    }

    /// The epochs that have to be fenced before all that this node leads is served (QS2).
    pub fn awaited_fences(&self) -> BTreeSet<Epoch> {
        self.active().iter().filter_map(|shard| shard.lock().awaited_fence()).collect()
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
