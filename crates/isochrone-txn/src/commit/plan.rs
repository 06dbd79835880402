//! The pieces of a commit, and which of them is the anchor (R9.1).
//!
//! Without a commit notice (R34), the anchor's rows are free one round before the others (R16, R17). So it is
//! the piece with a contended row, or else the first.

use isochrone_base::{Bytes, Key, RangeSet, Timestamp, TxnId, bank};
use isochrone_shard::api::{Mode, Piece, PieceRef, ReadSpan, Write};

use super::find_keys::find_keys;
use super::{PIECE_BYTES_MAX, first_key};
use crate::coordinator::Coordinator;

/// What a write costs in a log entry beside key and value, at most about.
const WRITE_BYTES: usize = 32;

pub(super) struct Plan {
    /// The anchor first.
    pub pieces: Vec<Piece>,
    /// V on shards that hold no piece.
    pub elsewhere: Vec<ReadSpan>,
}

impl Plan {
    /// Leaves all of V to requests that are not logged.
    pub(super) fn without_reads(mut self) -> Plan {
        self.pieces.iter_mut().for_each(|piece| self.elsewhere.append(&mut piece.validate));
        self.pieces.iter_mut().for_each(|piece| piece.validated_elsewhere = !self.elsewhere.is_empty());
        self
    }
}

/// R9.1: cuts the writes by shard and size, and gives each shard's part of V to its first piece.
pub(super) fn plan(
    coordinator: &Coordinator,
    txn: TxnId,
    candidate: Timestamp,
    max_ts: Timestamp,
    writes: Vec<Write>,
    validate: Vec<ReadSpan>,
    contended: Option<&Key>,
) -> Plan {
    let at_max = validate.is_empty() || bank::has("at-max-despite-reads");
    let mode = if at_max { Mode::AtMax } else { Mode::AtCandidate };
    let deadline_us = u64::try_from(coordinator.config.deadline.as_micros()).unwrap_or(u64::MAX);
    let mut pieces: Vec<Piece> = Vec::new();
    // The shard, number and bytes of each piece. The last one of a shard takes further writes.
    let mut open: Vec<(RangeSet, usize, usize)> = Vec::new();
    for write in writes {
        let more = write.key.len() + write.value.as_ref().map_or(0, Bytes::len) + WRITE_BYTES;
        match open.iter_mut().rfind(|(shard, ..)| shard.contains(&write.key)) {
            Some((_, piece, bytes)) if *bytes + more <= PIECE_BYTES_MAX => {
                *bytes += more;
                pieces[*piece].writes.push(write);
            }
            _ => {
                open.push((coordinator.client.shard_ranges(&write.key), pieces.len(), more));
                pieces.push(Piece {
                    txn,
                    piece: pieces.len() as u32,
                    pieces: Vec::new(),
                    anchor: 0,
                    candidate,
                    mode,
                    deadline: candidate.plus_micros(deadline_us),
                    max_ts,
                    writes: vec![write],
                    validate: Vec::new(),
                    validated_elsewhere: false,
                });
            }
        }
    }
    let mut elsewhere = Vec::new();
    for span in coordinator.by_shard(validate).into_iter().flat_map(|(_, spans)| spans) {
        match open.iter().find(|(shard, ..)| shard.contains_range(&span.range)) {
            Some((_, piece, _)) => pieces[*piece].validate.push(span),
            None => elsewhere.push(span),
        }
    }
    if let Some(key) = contended
        && let Some(at) = pieces.iter().position(|p| p.writes.binary_search_by(|w| w.key.cmp(key)).is_ok())
    {
        pieces.swap(0, at);
        (pieces[0].piece, pieces[at].piece) = (0, at as u32);
    }
    let first_keys = Vec::from_iter(pieces.iter().map(|piece| &first_key(piece)[..]));
    let refs = (0..).zip(find_keys(coordinator, &first_keys)).map(|(piece, key)| PieceRef { piece, key });
    let refs = Vec::from_iter(refs);

    for piece in &mut pieces {
        piece.pieces.clone_from(&refs);
        piece.validated_elsewhere = !elsewhere.is_empty();
    }
    Plan { pieces, elsewhere }
}

/// Gives pieces that are about to leave the whole seconds back that their attempt has taken (R9.3). Validating a
/// large read set may take longer than the deadline allows, and every retry would then fail too.
pub(super) fn postpone_deadline(coordinator: &Coordinator, pieces: &mut [Piece], began_ns: u64) {
    let seconds = coordinator.clock.monotonic_ns().saturating_sub(began_ns) / 1_000_000_000;
    if !bank::has("validation-uses-up-the-deadline") {
        pieces.iter_mut().for_each(|piece| piece.deadline = piece.deadline.plus_micros(seconds * 1_000_000));
    }
}
