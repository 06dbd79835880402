//! Nodes witness each other's logs, so that a node notices when its data directory has gone back in time.
//!
//! Every two seconds a node tells its peers how far its log is durable. They keep the highest mark, in `isochrone.witness` too. A
//! node that starts asks for it first. If its log ends earlier, its replicas enter vote recovery (C9), and it
//! counts a new life, whose marks lie above all before.
//!
//! Invariant N11: a node takes no Raft message from a peer before that peer has confirmed its log. So it neither votes nor is elected
//! with a log that one of the majority knows to be old.
//!
//! How it fails: a copy that is newer than what the reachable peers heard last passes. A group of one asks nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::hash::fnv64;
use isochrone_base::{Bytes, NodeId, bank};
use isochrone_env::{Env, read_file, replace_file};
use isochrone_kv::Error;
use isochrone_placement::Intent;
use isochrone_wal::Position;

use crate::cluster::Cluster;
use crate::cluster::background::{SECOND, on_disk, tried};
use crate::cluster::calls::Call;
use crate::cluster::message::Message;
use crate::datadir::Flag;

const FILE: &str = "isochrone.witness";
/// The pause between two rounds. Peers that have not confirmed are asked in each.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// Rounds from one mark to the next, and from one writing of the file to the next.
const TELL_ROUNDS: u64 = 20;
const WRITE_ROUNDS: u64 = 100;

/// How far a node's log is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(in crate::cluster) struct Mark {
    life: u64,
    end: Position,
}

impl Message for Mark {
    fn put(&self, out: &mut Vec<u8>) {
        (self.life, (self.end.generation, self.end.offset)).put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Mark { life: r.u64()?, end: Position { generation: r.u64()?, offset: r.u64()? } })
    }
}

/// The asker's highest mark; whether the disk of who answers is nearly full.
pub(in crate::cluster) type Testimony = (Mark, bool);

#[derive(Default)]
pub(super) struct Witnesses {
    /// This node's log when it was opened.
    opened: Mark,
    seen: BTreeMap<NodeId, Mark>,
    /// N11 holds: the node started in a cluster version whose nodes all answer.
    gates: bool,
    confirmed: BTreeSet<NodeId>,
    /// A peer has said that this node was removed.
    is_fenced: bool,
    pub(super) full: BTreeSet<NodeId>,
}

impl Witnesses {
    /// A file that cannot be read counts as empty. If that loses a life, the peers say so.
    pub(super) fn read(env: &Env, dir: &Path, end: Position, gates: bool) -> Witnesses {
        let bytes = read_file(&*env.disk, &dir.join(FILE)).unwrap_or_default();
        let body = bytes.split_last_chunk().filter(|(body, check)| fnv64(body).to_be_bytes() == **check);
        let stored = body.and_then(|(body, _)| Message::decode(Bytes::copy_from_slice(body)).ok());
        let (life, seen): (u64, Vec<(NodeId, Mark)>) = stored.unwrap_or_default();
        Witnesses {
            opened: Mark { life, end },
            seen: seen.into_iter().collect(),
            gates,
            ..Witnesses::default()
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = (self.opened.life, Vec::from_iter(self.seen.clone())).encode();
        bytes.extend(fnv64(&bytes).to_be_bytes());
        bytes
    }
}

fn removed(node: NodeId) -> String {
    format!("node {node} was removed from its cluster: start a new node with an empty directory")
}

impl Cluster {
    pub(super) fn witnesses(&self) -> MutexGuard<'_, Witnesses> {
        self.healing.witnesses.lock().expect("nothing panics while it is held")
    }

    /// How far another node's log was, as far as this one has heard.
    pub fn witnessed(&self, node: NodeId) -> Position {
        self.witnesses().seen.get(&node).copied().unwrap_or_default().end
    }

    /// N11.
    pub(in crate::cluster) fn is_confirmed_by(&self, peer: NodeId) -> bool {
        let witnesses = self.witnesses();
        (!witnesses.gates || witnesses.confirmed.contains(&peer)) && !self.restart().initialized()
    }

    /// Was this node, or another one, removed from the cluster? Nothing that it sends is taken.
    pub fn is_fenced(&self, node: NodeId) -> bool {
        self.placing.known().is_some_and(|policy| policy.settings.intent(node) == Some(Intent::Removed))
            || (node == self.identity.node && self.witnesses().is_fenced)
    }

    /// Refuses a node that was removed.
    pub fn admit(&self, node: NodeId) -> Result<(), String> {
        if self.is_fenced(node) { Err(removed(node)) } else { Ok(()) }
    }

    fn hear_refusal(&self, why: &str) {
        if why.contains(&removed(self.identity.node))
            && !std::mem::replace(&mut self.witnesses().is_fenced, true)
        {
            tracing::warn!("this node was removed from its cluster: it can be stopped");
        }
    }

    pub(in crate::cluster) fn testify(&self, of: NodeId, mark: Mark) -> Testimony {
        if mark == Mark::default() {
            // It has started again, and may have lost replicas of groups that hibernate.
            self.groups.wake_with(vec![of]);
        }
        let seen =
            *self.witnesses().seen.entry(of).and_modify(|seen| *seen = mark.max(*seen)).or_insert(mark);
        (seen, self.healing.is_full.load(Ordering::Relaxed))
    }

    pub(in crate::cluster) async fn keep_witnesses(&self) {
        let mut written = self.witnesses().encode();
        // Answers are taken in one at a time, and each as it comes.
        let one = &tokio::sync::Mutex::new(());
        for round in 1..=u64::MAX {
            let mut peers = self.network.peers();
            peers.iter().flat_map(|p| &p.error).for_each(|why| self.hear_refusal(why));
            peers.retain(|p| {
                self.places()
                    && p.connected
                    && (round % TELL_ROUNDS == 0 || !self.witnesses().confirmed.contains(&p.node))
            });
            let asked = peers.into_iter().map(|peer| async move {
                let answer = self
                    .order::<Testimony>(peer.node, &Call::Witness(self.mark_for(peer.node)), SECOND)
                    .await;
                let (seen, is_full) = answer.inspect_err(|e| self.hear_refusal(&e.to_string()))?;
                let _one = one.lock().await;
                self.compare_marks(peer.node, seen).await?;
                let mut witnesses = self.witnesses();
                witnesses.confirmed.insert(peer.node);
                Ok(if is_full { witnesses.full.insert(peer.node) } else { witnesses.full.remove(&peer.node) })
            });
            for answer in futures_util::future::join_all(asked).await {
                tried("asking a witness", answer);
            }
            if round % WRITE_ROUNDS == 0 && self.witnesses().encode() != written {
                written = self.witnesses().encode();
                tried("writing down the peers' marks", self.write_witnesses().await);
            }
            self.env.timer.tick(ROUND_PAUSE).await;
        }
    }

    /// A peer hears nothing new before it has said what it knew.
    fn mark_for(&self, peer: NodeId) -> Mark {
        let witnesses = self.witnesses();
        match self.healing.log.segments().last().filter(|_| witnesses.confirmed.contains(&peer)) {
            Some(last) => Mark {
                life: witnesses.opened.life,
                end: Position { generation: last.generation, offset: last.end },
            },
            None => Mark::default(),
        }
    }

    async fn write_witnesses(&self) -> Result<(), Error> {
        let (disk, path, bytes) =
            (self.env.disk.clone(), self.healing.dir.join(FILE), self.witnesses().encode());
        on_disk(move || replace_file(&*disk, &path, &bytes)).await
    }

    async fn compare_marks(&self, peer: NodeId, seen: Mark) -> Result<(), Error> {
        let opened = self.witnesses().opened;
        if seen <= opened || self.witnesses().confirmed.contains(&peer) || bank::has("old-copy-trusted") {
            return Ok(());
        }
        tracing::warn!(%peer, ?seen, ?opened, "this node's log ends earlier than it did");
        let has_replicas_elsewhere = !self.local.is_alone();
        if has_replicas_elsewhere {
            self.healing.refilling.store(true, Ordering::Release);
            self.set_flags(&[Flag::Amnesic, Flag::VoteRecovery]).await?;
        }
        self.witnesses().opened.life = seen.life.saturating_add(1);
        let written = self.write_witnesses().await;
        if has_replicas_elsewhere && !self.healing.in_vote_recovery {
            let _the_first_reason = self.restart().set("its data directory is an old copy".into());
        }
        written
    }
}
