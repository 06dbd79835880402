//! Commit notices (R34): the leaseholder hears that a prepared piece has committed before its log says so.
//!
//! From then on the piece's writes count as versions at its commit timestamp, so no reader waits for its
//! resolution: reads take their rows from the piece (see `view`). A writer of one of its keys resolves it in
//! the writer's own entry. Any other request resolves it early and waits for that one entry (R35).
//!
//! A staged piece is noticed only after its anchor has decided (R37). It is too large to ride on another
//! entry, so whoever must wait for it has it resolved in the ordinary way.
//!
//! Invariant
//!   S8  A noticed piece holds the newest committed version of each of its keys. The next write of such a key
//!       stays pending until the entry that also resolves the piece is visible.
//!
//! Failure: a notice is volatile. If it is lost, requests wait for the ordinary resolution (R17).

use std::sync::Arc;

use isochrone_base::row::ColumnSet;
use isochrone_base::{PieceNo, Timestamp, TxnId, bank, version};

use crate::api::{Conflict, LockMode, Mode, PieceId, ReadSpan, Seen};
use crate::reads::tscache::key_hash;
use crate::replica::command::Change;
use crate::replica::record::{PreparedPiece, RecordKey};
use crate::service::LocalShards;
use crate::shard::{Inner, Shard};
use crate::writes::pending_writes::PendingWrite;

impl Shard {
    /// Does it take notices and follow-ups for this piece now?
    pub(crate) fn hears_of(&self, g: &Inner, id: &PieceId) -> bool {
        self.engine.version().has(version::PIGGYBACKING)
            && matches!(self.served(g), Ok(Some(_)))
            && g.repl.ranges.contains(&id.key)
    }

    /// R34, and R37 for all pieces of a staged transaction. True: a follow-up can resolve the piece at `c`.
    pub(crate) fn notice(&self, g: &mut Inner, id: &PieceId, c: Timestamp) -> bool {
        let key = RecordKey::of(id);
        let named = g.repl.prepared.get(&key).cloned();
        if let Some(noticed) = named.as_ref().and_then(|piece| piece.noticed()) {
            return noticed == c && named.is_some_and(|piece| piece.piece.mode != Mode::Staged);
        }
        if named.as_ref().is_none_or(|piece| piece.piece.mode == Mode::Staged) {
            // The named piece may be resolved already, as the anchor is.
            let all = g
                .repl
                .prepared
                .range(RecordKey { piece: 0, ..key }..=RecordKey { piece: PieceNo::MAX, ..key });
            let staged =
                all.map(|(_, piece)| piece).filter(|p| p.piece.mode == Mode::Staged && p.noticed().is_none());
            for piece in Vec::from_iter(staged.cloned()) {
                self.notice_piece(g, &piece, c);
            }
            return false;
        }
        named.is_some_and(|piece| self.notice_piece(g, &piece, c))
    }

    fn notice_piece(&self, g: &mut Inner, prepared: &Arc<PreparedPiece>, c: Timestamp) -> bool {
        if prepared.is_staged() || !(prepared.p()..=prepared.piece.max_ts).contains(&c) {
            return false;
        }
        self.clock.update_written(c); // S6
        g.overtaken.note(prepared.p(), c);
        let c = if bank::has("notice-visible-at-p") { prepared.p() } else { c };
        prepared.set_noticed(c);
        g.count_change(c, false);
        g.wake_on_keys(&PendingWrite::Prepared(prepared.clone()));
        true
    }
}

impl Inner {
    /// R38: the noticed piece of a staged transaction that a lock in this mode waits for.
    pub(crate) fn awaited_by_lock(&self, key: &[u8], mode: LockMode) -> Option<&PendingWrite> {
        let is_for_writing = mode >= LockMode::NoKeyUpdate;
        is_for_writing.then(|| self.pending_writes.on(key, PendingWrite::is_noticed_and_staged))?
    }
}

impl LocalShards {
    /// R38. After a failure or a long wait it just ends, because the commit checks again.
    pub(crate) async fn await_resolution(&self, key: &[u8], mode: LockMode) {
        let mut patience = self.patience(self.shards.config.recover_after);
        while let Ok(shard) = self.shard_of(key) {
            let blocked = {
                let mut g = shard.lock();
                let Some(by) = g.awaited_by_lock(key, mode).filter(|_| g.serving).cloned() else { return };
                g.blocked_by(key_hash(key), Some(&by))
            };
            if !self.wait(blocked, &mut patience).await {
                return;
            }
        }
    }
}

impl PreparedPiece {
    fn writes_from(&self, key: &[u8]) -> &[Change] {
        let writes = &self.piece.writes;
        &writes[writes.partition_point(|write| *write.key < *key)..]
    }
}

impl PendingWrite {
    /// The piece and its commit timestamp, if it is known to have committed.
    pub(crate) fn noticed(&self) -> Option<(&PreparedPiece, Timestamp)> {
        match self {
            PendingWrite::Prepared(piece) => Some((piece, piece.noticed()?)),
            PendingWrite::InFlight(_) => None,
        }
    }

    /// The same, if another entry can carry its resolution (R35).
    pub(crate) fn resolvable_early(&self) -> Option<(&PreparedPiece, Timestamp)> {
        self.noticed().filter(|(piece, _)| piece.piece.mode != Mode::Staged)
    }

    /// Is it a staged piece that is known to have committed (R37)?
    pub(crate) fn is_noticed_and_staged(&self) -> bool {
        self.noticed().is_some_and(|(piece, _)| piece.piece.mode == Mode::Staged)
    }

    /// Is its outcome unknown here?
    pub(crate) fn is_undecided(&self) -> bool {
        self.noticed().is_none()
    }

    /// Is it known to have committed at or below this timestamp?
    pub(crate) fn is_visible_at(&self, ts: Timestamp) -> bool {
        self.noticed().is_some_and(|(_, c)| c <= ts)
    }

    /// The row that a noticed piece without a body has under one of its keys, unless it omits one of these
    /// columns; `Some(None)` for a deletion.
    pub(crate) fn row(&self, key: &[u8], columns: ColumnSet) -> Option<Option<Seen>> {
        let (piece, ts) = self.noticed().filter(|(piece, _)| piece.body.is_none())?;
        match piece.writes_from(key).first()?.value.clone() {
            Some(value) if columns.is_missing_from(key, &value) => None,
            value => Some(value.map(|value| Seen { value, ts })),
        }
    }
}

impl Inner {
    /// R10: the conflict of a span with a pending write that its reader has not seen.
    pub(crate) fn pending_conflict(&self, span: &ReadSpan, txn: TxnId, upto: Timestamp) -> Option<Conflict> {
        let seen = if bank::has("validation-ignores-notices") { upto } else { span.seen };
        let counts = |by: &PendingWrite| {
            by.p() <= upto && !by.is_visible_at(seen) && !bank::has("validation-ignores-prepares")
        };
        let (key, by) = self.pending_write_in(&span.range, txn, counts)?;
        // A body that is gone seems to have every key.
        Some(match by.is_undecided() || by.with_keys_in_body().is_some_and(PreparedPiece::is_resolved) {
            true => Conflict::Pending(key.to_vec()),
            false => Conflict::ReadChanged(span.range.start.clone()),
        })
    }
}
