//! Entries that nobody waits for share the next sync of the log, instead of causing one.
//!
//! After an implicit commit (R14) the client has its answer, and three rounds are left: decide, resolve, acked. All three are
//! deferred. A decision is not if another node leads one of the pieces, because a request may wait for it there.
//!
//! Invariant
//!   S8  A deferred entry is handed over like any other, in its order; only the store loop is not woken for it. It is woken when
//!       any request here waits for anything, and after [`DEFERRAL_MAX`] at the latest. So deferring is a delay, which every rule
//!       of the commit protocol allows, and no request waits for that delay.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use isochrone_base::{ShardId, Timestamp};
use isochrone_env::Timer;

use crate::api::{BoxFuture, Decision, Mode, PieceId, PieceRef};
use crate::command::{Command, Entry};
use crate::proposer::{Applied, ProposeError, Proposer};
use crate::record::RecordKey;
use crate::service::LocalShards;
use crate::shard::Shard;

/// Longer than a busy client takes to its next commit.
pub(crate) const DEFERRAL_MAX: Duration = Duration::from_millis(2);

/// See the module.
pub(crate) struct Deferral {
    proposer: Arc<dyn Proposer>,
    timer: Arc<dyn Timer>,
    /// Requests that wait.
    waiting: AtomicUsize,
}

/// While there is one, nothing is deferred.
pub(crate) struct Waiting<'a>(&'a Deferral);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

impl LocalShards {
    /// Does no client wait for this entry, nor a request on another node?
    pub(crate) fn may_defer(&self, shard: &Shard, command: &Command) -> bool {
        let answered = |id: &PieceId, c: &Timestamp| {
            let prepared = shard.lock().repl.prepared.get(&RecordKey::of(id)).cloned();
            prepared.filter(|prepared| match prepared.piece.mode {
                Mode::AtMax => true,
                Mode::AtCandidate => *c == prepared.piece.candidate,
                Mode::Staged | Mode::Backfill => false,
            })
        };
        let is_led_here = |piece: &PieceRef| self.shards.of_key(&piece.key).is_some_and(|s| s.leads());
        match command {
            Command::Acked { .. } => true,
            Command::Resolve { id, decision: Decision::Commit(c) } => answered(id, c).is_some(),
            Command::Decide { id, decision: Decision::Commit(c) } => {
                answered(id, c).is_some_and(|anchor| anchor.pieces().iter().all(is_led_here))
            }
            _ => false,
        }
    }
}

impl Deferral {
    pub(crate) fn new(proposer: Arc<dyn Proposer>, timer: Arc<dyn Timer>) -> Deferral {
        Deferral { proposer, timer, waiting: AtomicUsize::new(0) }
    }

    /// A request begins to wait, perhaps for what was deferred.
    pub(crate) fn waiting(&self) -> Waiting<'_> {
        self.waiting.fetch_add(1, SeqCst);
        self.proposer.hurry();
        Waiting(self)
    }

    /// As [`Proposer::propose`]. The future keeps the time: it has to be polled.
    pub(crate) fn defer(
        &self,
        shard: ShardId,
        entry: &Entry,
    ) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        let mut fate = self.proposer.defer(shard, entry.term, entry.encode());
        // Behind the hand-over: who begins to wait after this look hurries the entry itself.
        if self.waiting.load(SeqCst) > 0 {
            self.proposer.hurry();
            return fate;
        }
        let (due, proposer) = (self.timer.sleep(DEFERRAL_MAX), self.proposer.clone());
        Box::pin(async move {
            tokio::select! {
                biased;
                fate = &mut fate => return fate,
                () = due => proposer.hurry(),
            }
            fate.await
        })
    }
}
