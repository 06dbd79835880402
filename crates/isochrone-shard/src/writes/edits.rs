//! Edits (R46): the leaseholder locks a row, reads it, computes its new value and commits that, in one call.
//!
//! Edits of one row queue behind each other, because each takes only as long as its commit. An edit never waits
//! for a row lock, whose holder may be waiting for a client. It is declined instead, and so is one that has no
//! result for the row. Its gateway then runs the statement in the ordinary way.
//!
//! Invariant
//!   S20  An edit is declined only by an abort in the log, so no copy of its request commits afterwards (R12).

use std::time::Duration;

use isochrone_base::row::{ColumnSet, is_partial};
use isochrone_base::{Key, Timestamp, TxnId, Value, bank, version};

use crate::api::{AnchorReply, Decision, Error, LockMode, Mode, Piece, Prepared, ReadAs, ShardClient, Write};
use crate::locks::{LockManager, Owner};
use crate::replica::command::LoggedPiece;
use crate::service::LocalShards;

/// Longest wait behind other edits of the row.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(500);

/// Gives a lock back when the edit ends or is dropped.
struct LockGuard<'a>(&'a LockManager, TxnId, &'a Key);

impl Drop for LockGuard<'_> {
    fn drop(&mut self) {
        self.0.unlock(self.1, std::slice::from_ref(self.2));
    }
}

impl LocalShards {
    /// [`ShardClient::commit1`] for a piece of [`Mode::Edit`]. `apply` gets the row, and gives the write or
    /// declines. The row is locked in `mode` meanwhile.
    ///
    /// # Errors
    /// As for every request.
    pub async fn commit_edit(
        &self,
        mut piece: Piece,
        mode: LockMode,
        apply: impl Fn(Option<&[u8]>) -> Option<Option<Value>>,
    ) -> Result<Prepared, Error> {
        let ([Write { key, .. }], [_], []) = (&piece.writes[..], &piece.pieces[..], &piece.validate[..])
        else {
            return Err(Error::Invalid("an edit is one piece with one write, and validates nothing".into()));
        };
        let (key, txn) = (key.clone(), piece.txn);
        // No other node is asked about these locks, which end with this call.
        let owner = Owner { txn, gateway: self.shards.node };
        let _guards = (LockGuard(self.locks(), txn, &key), LockGuard(&self.edit_queues, txn, &key));
        let (value, seen) = match self.edited(owner, &key, mode, apply).await {
            Ok(Some(edited)) => edited,
            Err(e @ (Error::NotLeader { .. } | Error::NotServed(_) | Error::Stopped(_))) => return Err(e),
            Ok(None) | Err(_) => return self.decline(&piece).await,
        };
        (piece.mode, piece.candidate) = (Mode::AtMax, piece.candidate.max(seen));
        piece.writes = vec![Write { key: key.clone(), value, seen: Some(seen) }];
        self.commit1(piece).await
    }

    /// What `apply` makes of the row under its lock, and the timestamp at which that was read. It gets the large
    /// columns only if it declines without them.
    async fn edited(
        &self,
        owner: Owner,
        key: &Key,
        mode: LockMode,
        apply: impl Fn(Option<&[u8]>) -> Option<Option<Value>>,
    ) -> Result<Option<(Option<Value>, Timestamp)>, Error> {
        let clock = &self.shards.clock;
        self.edit_queues.lock(owner, key, LockMode::Update, QUEUE_WAIT_MAX, clock.latest()).await?;
        let ts = clock.now();
        self.lock_for(owner, key, mode, ts, Duration::ZERO).await?;
        let may_omit = self.shards.engine.version().has(version::LARGE_COLUMNS);
        let mut who = ReadAs::exactly(owner.txn, ts);
        who.columns = if may_omit { ColumnSet::NONE } else { ColumnSet::ALL };
        loop {
            let row = self.get(who, key).await?.map(|row| row.value);
            match apply(row.as_deref()) {
                None if who.columns != ColumnSet::ALL && row.is_some_and(|row| is_partial(key, &row)) => {
                    who.columns = ColumnSet::ALL;
                }
                edited => return Ok(edited.map(|value| (value, ts))),
            }
        }
    }

    /// S20. An earlier copy of the request may have committed.
    async fn decline(&self, piece: &Piece) -> Result<Prepared, Error> {
        let declined = Prepared::Refused("the row's leaseholder left the statement to its gateway".into());
        if bank::has("declined-edit-leaves-no-record") {
            return Ok(declined);
        }
        Ok(match self.decide(LoggedPiece::outline(piece).id(), Decision::Abort).await? {
            AnchorReply::Decided(Decision::Commit(c)) => Prepared::Committed(c),
            AnchorReply::Decided(Decision::Abort) => declined,
            _ => Prepared::PastDeadline,
        })
    }
}
