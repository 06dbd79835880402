//! Requests that wait in a shard: for what, and how they are woken.
//!
//! A request waits under a hash: of a key, of a piece, or one of the constants here. Hashes may collide, so being woken only means
//! "look again". Whoever waits bounds its own time; a waiter that has left is dropped when the next one comes.

use isochrone_base::{PieceNo, ShardId, TxnId};
use tokio::sync::oneshot;

use crate::api::Suspect;
use crate::shard::Inner;
use crate::writes::pending_writes::PendingWrite;

/// What waits for the shard to serve, for its read limit to rise, for the lease, for nothing to be in flight,
/// for the next entry to be applied, and for a read lease to end.
pub(crate) const SERVE: u64 = u64::MAX;
pub(crate) const LIMIT: u64 = u64::MAX - 1;
pub(crate) const LEASE: u64 = u64::MAX - 2;
pub(crate) const IDLE: u64 = u64::MAX - 3;
pub(crate) const APPLIED: u64 = u64::MAX - 4;
pub(crate) const READ_LEASES: u64 = u64::MAX - 5;
/// A request has begun to wait for a large staged piece.
pub(crate) const AWAITED_BODY: u64 = u64::MAX - 6;
/// A split has been applied.
pub(crate) const SPLIT: u64 = u64::MAX - 7;

/// What stands in the way of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// A prepared write of another transaction on a key.
    Prepared,
    /// The same, but it is known to have committed, so this shard can resolve it by itself (R35).
    Noticed(ShardId),
    /// The same for a staged piece, which needs an ordinary resolution (R38).
    Committed,
    /// A write of another transaction in flight on a key.
    InFlight,
    /// A copy of the same request.
    Copy,
    /// The first entry of the leader's own term (R1).
    FirstEntry,
    /// The fence of a predecessor's epoch (QS2).
    Fence,
    /// The grace period of a new leader (LR1).
    Grace,
    /// The lease has run out and may be renewed (C7).
    Lease,
    /// Somebody else's renewal of the read limit.
    Renewal,
    /// Proposals in flight, of a shard that is handed over.
    Proposals,
    /// A follower's read lease, which is being revoked (GR5).
    ReadLease,
    /// A split that would part the piece from the key that finds it (L7).
    Split,
}

impl Obstacle {
    /// For messages.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Obstacle::Prepared | Obstacle::Noticed(_) => "a prepared write",
            Obstacle::Committed => "the resolution of a large transaction",
            Obstacle::InFlight => "a write in flight",
            Obstacle::Copy => "a copy of the same request",
            Obstacle::FirstEntry => "the first entry of the leader's term",
            Obstacle::Fence => "the meta range, which the new leader of an idle shard needs",
            Obstacle::Grace => "the gateways to reclaim their locks",
            Obstacle::Lease => "the renewal of the leader's lease",
            Obstacle::Renewal => "the renewal of the read limit",
            Obstacle::Proposals => "proposals in flight",
            Obstacle::ReadLease => "the end of a follower's read lease",
            Obstacle::Split => "a split",
        }
    }

    /// A write of another transaction that a prepare waits for only briefly (R11.4).
    pub(crate) fn on_key(self) -> bool {
        matches!(self, Obstacle::Prepared | Obstacle::Noticed(_) | Obstacle::InFlight)
    }
}

/// Something stands in the way; `gone` resolves (with or without a value) when it is worth looking again.
#[derive(Debug)]
pub(crate) struct Blocked {
    pub(crate) gone: oneshot::Receiver<()>,
    /// Whom to recover if it takes too long; `None` for proposals in flight, which need no help.
    pub(crate) suspect: Option<Suspect>,
    /// What it is.
    pub(crate) what: Obstacle,
}

pub(crate) fn piece_hash(txn: TxnId, piece: PieceNo) -> u64 {
    (txn.0 as u64)
        ^ ((txn.0 >> 64) as u64).rotate_left(32)
        ^ u64::from(piece).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Inner {
    pub(crate) fn wait(&mut self, hash: u64) -> oneshot::Receiver<()> {
        let (tx, rx) = oneshot::channel();
        let list = self.waiters.entry(hash).or_default();
        list.retain(|w| !w.is_closed());
        list.push(tx);
        rx
    }

    pub(crate) fn blocked_by(&mut self, hash: u64, by: Option<&PendingWrite>) -> Blocked {
        let (suspect, what) = match by {
            Some(by @ PendingWrite::Prepared(p)) if by.is_noticed_and_staged() => {
                (Some(p.suspect()), Obstacle::Committed)
            }
            Some(PendingWrite::Prepared(p)) if p.noticed().is_some() => {
                (Some(p.suspect()), Obstacle::Noticed(self.repl.shard))
            }
            Some(PendingWrite::Prepared(p)) => (Some(p.suspect()), Obstacle::Prepared),
            Some(PendingWrite::InFlight(_)) => (None, Obstacle::InFlight),
            None => (None, Obstacle::Copy),
        };
        let large = by.and_then(PendingWrite::with_keys_in_body).inspect(|_| self.wake(AWAITED_BODY));
        let hash = large.map_or(hash, |p| piece_hash(p.piece.txn, p.piece.piece));
        Blocked { gone: self.wait(hash), suspect, what }
    }

    /// What a request waits for that nobody can be asked to hurry.
    pub(crate) fn blocked(&mut self, hash: u64, what: Obstacle) -> Blocked {
        Blocked { gone: self.wait(hash), suspect: None, what }
    }

    pub(crate) fn wake(&mut self, hash: u64) {
        if !self.waiters.is_empty()
            && let Some(list) = self.waiters.remove(&hash)
        {
            for w in list {
                let _ = w.send(());
            }
        }
    }

    /// Everybody looks again.
    pub(crate) fn wake_all(&mut self) {
        self.waiters.clear();
    }
}
