//! Follow-ups that nobody waits for are piggybacked on the shard's next log entry (R36).
//!
//!     follow_up ──▶ queue ──▶ the next small entry, or after [`WAIT_MAX`] an entry of their own ──▶ answer
//!
//! Invariant
//!   S9  A follow-up is reported as done only if the piece's record says so. So one that is lost with its
//!       entry or its leader is sent again by its coordinator, or finished by recovery (R18).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Timestamp, bank};
use tokio::sync::oneshot;

use crate::api::{FollowUp, Mode, PieceId};
use crate::replica::command::{Command, LoggedPiece, Piggybacked, Transition};
use crate::replica::record::{PreparedPiece, RecordKey};
use crate::service::LocalShards;
use crate::shard::{Inner, Shard};

/// How long follow-ups wait for another entry. A shard with some dozens of writes a second has one by then.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(100);
/// Longest wait for their entry to be applied. What is not done by then is reported so.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(250);
/// Follow-ups that wait in one shard. Further ones are reported as not done.
const QUEUE_MAX: usize = 16_384;
/// Bytes of keys and values up to which a piece's entry carries follow-ups. A larger one may have no room.
const CARRIER_BYTES_MAX: usize = 32 << 10;

/// What waits for the leaseholder's next entry.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) items: Vec<Piggybacked>,
    /// Dropped when the entry that carries the items is no longer in flight.
    pub(crate) waiters: Vec<oneshot::Sender<()>>,
    /// Likewise.
    pub(crate) resolving: Vec<Resolving>,
}

/// A piece whose early resolution is under way. If that is lost, the next waiter queues it again.
pub(crate) struct Resolving(pub(crate) Arc<PreparedPiece>);

impl Resolving {
    fn begin(piece: &Arc<PreparedPiece>) -> Option<Resolving> {
        (!piece.set_resolving(true)).then(|| Resolving(piece.clone()))
    }
}

impl Drop for Resolving {
    fn drop(&mut self) {
        self.0.set_resolving(false);
    }
}

impl Queue {
    /// Everything that waits, if the entry of this command can carry it.
    pub(crate) fn take_for(&mut self, command: &Command) -> Queue {
        let carries = match command {
            _ if self.items.is_empty() => false,
            Command::Commit1 { piece, .. } | Command::Prepare { piece, .. } => can_carry(piece),
            other => other.may_carry(),
        };
        if carries { std::mem::take(self) } else { Queue::default() }
    }
}

pub(crate) fn can_carry(piece: &LoggedPiece) -> bool {
    let bytes = piece.writes.iter().map(|w| w.key.len() + w.value.as_ref().map_or(0, |value| value.len()));
    bytes.sum::<usize>() <= CARRIER_BYTES_MAX && !piece.needs_version_4()
}

/// R35, for a noticed piece.
pub(crate) fn early_resolution(piece: &PreparedPiece, c: Timestamp) -> Piggybacked {
    Piggybacked { record: piece.key(), transition: Transition::CommitEarly(c) }
}

impl LocalShards {
    /// See [`crate::api::ShardClient::follow_up`].
    pub(crate) async fn piggyback(&self, all: &[(PieceId, FollowUp)]) -> Vec<bool> {
        let mut by_shard: BTreeMap<_, (Arc<Shard>, Vec<_>)> = BTreeMap::new();
        for item in all {
            if let Some(shard) = self.shards.of_key(&item.0.key) {
                by_shard.entry(shard.id).or_insert((shard, Vec::new())).1.push(item);
            }
        }
        let mut waiting = Vec::from_iter(
            by_shard.into_values().filter_map(|(shard, items)| Some((shard.enqueue(&items)?, shard))),
        );
        self.await_entries(&mut waiting, WAIT_MAX).await;
        waiting.iter().for_each(|(_, shard)| self.flush_queue(shard));
        self.await_entries(&mut waiting, APPLY_WAIT_MAX).await;
        let is_done = |(id, follow_up): &(PieceId, FollowUp)| {
            self.shards.of_key(&id.key).is_some_and(|shard| is_done(&shard.lock(), id, *follow_up))
                || bank::has("follow-up-assumed-done")
        };
        all.iter().map(is_done).collect()
    }

    /// Leaves those whose entry has not been applied in this time.
    async fn await_entries(&self, waiting: &mut Vec<(oneshot::Receiver<()>, Arc<Shard>)>, time: Duration) {
        let all = async {
            while let Some((applied, _)) = waiting.last_mut() {
                let _closed = applied.await;
                waiting.pop();
            }
        };
        tokio::select! {
            biased;
            () = all => {}
            () = async { self.timer.sleep(time).await } => {}
        }
        waiting.retain_mut(|(applied, _)| applied.try_recv() == Err(oneshot::error::TryRecvError::Empty));
    }

    /// R35: proposes the resolution of all noticed pieces that are not staged, and does not wait for it.
    pub(crate) fn resolve_early(&self, shard: &Shard) {
        {
            let g = &mut *shard.lock();
            let room = if g.serving { QUEUE_MAX.saturating_sub(g.queue.items.len()) } else { 0 };
            let small = g.repl.prepared.values().filter(|piece| piece.piece.mode != Mode::Staged);
            let due = small.filter_map(|piece| Some((piece.noticed()?, Resolving::begin(piece)?)));
            for (c, resolving) in due.take(room) {
                g.queue.items.push(early_resolution(&resolving.0, c));
                g.queue.resolving.push(resolving);
            }
        }
        self.flush_queue(shard);
    }

    /// Gives what waits an entry of its own.
    fn flush_queue(&self, shard: &Shard) {
        let mut g = shard.lock();
        if !matches!(shard.served(&g), Ok(Some(_))) {
            g.queue = Queue::default();
        } else if !g.queue.items.is_empty() {
            let proposal = shard.propose_plain(&mut g, Command::Close, Timestamp::MIN);
            drop(g);
            // The shard's background tasks look after it (S3).
            drop(self.propose(shard, proposal));
        }
    }
}

impl Shard {
    /// Queues those that are still to be done. The channel closes when their entry is applied or lost.
    fn enqueue(&self, all: &[&(PieceId, FollowUp)]) -> Option<oneshot::Receiver<()>> {
        let g = &mut *self.lock();
        let before = g.queue.items.len();
        for (id, follow_up) in all.iter().take(QUEUE_MAX.saturating_sub(before)) {
            if !self.hears_of(g, id) || is_done(g, id, *follow_up) {
                continue;
            }
            let record = RecordKey::of(id);
            let committed = g.repl.tombstones.get(&record).and_then(|tombstone| tombstone.committed);
            let transition = match *follow_up {
                FollowUp::Commit(c) if committed == Some(c) || self.notice(g, id, c) => Transition::Commit(c),
                FollowUp::Commit(_) => continue,
                FollowUp::Acked => Transition::Acked,
            };
            g.queue.items.push(Piggybacked { record, transition });
        }
        (g.queue.items.len() > before).then(|| {
            let (waiter, applied) = oneshot::channel();
            g.queue.waiters.push(waiter);
            applied
        })
    }
}

/// S9. What a tombstone says stays true, so any replica may answer.
fn is_done(g: &Inner, id: &PieceId, follow_up: FollowUp) -> bool {
    g.repl.tombstones.get(&RecordKey::of(id)).is_some_and(|tombstone| match follow_up {
        FollowUp::Commit(c) => tombstone.committed == Some(c) && !tombstone.awaits_anchor(id.piece),
        FollowUp::Acked => tombstone.keep.is_none(),
    })
}
