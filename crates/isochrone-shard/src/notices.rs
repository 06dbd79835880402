//! Commit notices (R34): the leaseholder hears that a prepared piece has committed before its log says so.
//!
//! From then on the piece's writes count as versions at its commit timestamp, so nobody waits for its
//! resolution. Point reads and scans take their rows from the piece. A writer of one of its keys resolves it
//! in the writer's own entry. Any other request resolves it early and waits for that one entry (R35).
//!
//! Invariant
//!   S8  A noticed piece holds the newest committed version of each of its keys. The next write of such a key
//!       stays pending until the entry that also resolves the piece is visible.
//!
//! Failure: a notice is volatile. If it is lost, requests wait for the ordinary resolution (R17).

use std::collections::BTreeMap;

use isochrone_base::{Bytes, KeyRange, Timestamp, TxnId, Value, bank, version};

use crate::api::{Conflict, Mode, Page, PieceId, ReadAs, ReadSpan, Seen};
use crate::command::Change;
use crate::pending_writes::PendingWrite;
use crate::record::{PreparedPiece, RecordKey};
use crate::shard::{Inner, Shard};
use crate::tscache::key_hash;

impl Shard {
    /// Does it take notices and follow-ups for this piece now?
    pub(crate) fn hears_of(&self, g: &Inner, id: &PieceId) -> bool {
        self.engine.version().has(version::PIGGYBACKING)
            && matches!(self.served(g), Ok(Some(_)))
            && g.repl.range.contains(&id.key)
    }

    /// R34. False: the piece is not prepared here, or cannot have committed at `c`.
    pub(crate) fn notice(&self, g: &mut Inner, id: &PieceId, c: Timestamp) -> bool {
        let Some(prepared) = g.repl.prepared.get(&RecordKey::of(id)).cloned() else { return false };
        if let Some(noticed) = prepared.noticed() {
            return noticed == c;
        }
        if prepared.piece.mode == Mode::Staged || !(prepared.p()..=prepared.piece.max_ts).contains(&c) {
            return false;
        }
        self.clock.update_written(c); // S6
        g.overtaken.note(prepared.p(), c);
        prepared.set_noticed(if bank::has("notice-visible-at-p") { prepared.p() } else { c });
        if !g.waiters.is_empty() {
            prepared.piece.writes.iter().for_each(|write| g.wake(key_hash(&write.key)));
        }
        true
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

    /// Is its outcome unknown here?
    pub(crate) fn is_undecided(&self) -> bool {
        self.noticed().is_none()
    }

    /// Is it known to have committed at or below this timestamp?
    pub(crate) fn is_visible_at(&self, ts: Timestamp) -> bool {
        self.noticed().is_some_and(|(_, c)| c <= ts)
    }

    /// The row that a noticed piece has written under one of its keys; `None` for a deletion.
    pub(crate) fn row(&self, key: &[u8]) -> Option<Seen> {
        let (piece, ts) = self.noticed()?;
        Some(Seen { value: piece.writes_from(key).first()?.value.clone()?, ts })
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
        Some(match by.is_undecided() {
            true => Conflict::Pending(key.to_vec()),
            false => Conflict::ReadChanged(span.range.start.clone()),
        })
    }
}

/// The writes of noticed pieces that a scan sees, and that the engine may not show yet.
#[derive(Default)]
pub(crate) struct NoticedRows {
    rows: BTreeMap<Bytes, Option<Value>>,
    newest: Timestamp,
}

impl NoticedRows {
    pub(crate) fn of(g: &Inner, who: ReadAs, range: &KeyRange) -> NoticedRows {
        let mut out = NoticedRows::default();
        let is_visible = |by: &PendingWrite| by.is_visible_at(who.ts) && !bank::has("scan-ignores-notices");
        for (key, by) in g.pending_writes.all_within(range, &is_visible) {
            // A piece that is indexed key by key comes up once for each.
            let Some((piece, c)) = by.noticed().filter(|_| !out.rows.contains_key(key)) else { continue };
            let writes = piece.writes_from(key).iter().take_while(|write| range.contains(&write.key));
            out.rows.extend(writes.map(|write| (Bytes::copy_from_slice(&write.key), write.value.clone())));
            out.newest = out.newest.max(c);
        }
        out
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Lays them over a page of the engine's rows, which covers the keys `covered`.
    pub(crate) fn merge_into(mut self, page: &mut Page, covered: &KeyRange, reverse: bool) {
        self.rows.retain(|key, _| covered.contains(key));
        page.newest = page.newest.max(self.newest);
        page.rows.retain(|(key, _)| !self.rows.contains_key(key));
        page.rows.extend(self.rows.into_iter().filter_map(|(key, value)| Some((key, value?))));
        page.rows.sort_by(|(a, _), (b, _)| if reverse { b.cmp(a) } else { a.cmp(b) });
    }
}
