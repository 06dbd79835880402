//! Commit notices (R34) and early resolution (R35).
//!
//! A staged piece is noticed too (R37), but never resolved early: a writer waits for it (R38).
//!
//! Piggybacking (R36) needs no step: a carried follow-up is a late decide, resolve or acknowledgement.

use isochrone_shard::api::{Decision, Record};

use crate::mistake::Mistake;
use crate::model::Model;
use crate::state::{KeyState, Kind, Proposal, State, Ts, piece, real, small};

impl Model {
    /// R34: a notice arrives. The coordinator may send it as soon as it may tell its client COMMIT.
    pub(crate) fn notice(&self, n: &mut State, t: usize, i: usize) -> bool {
        let sent = match n.txns[t].heard.get() {
            Record::Committed(c) => Some(small(c)),
            _ => self.coordinator_commit(n, t).filter(|_| self.makes(Mistake::NoticeBeforeCertain)),
        };
        let (Some(c), Record::Prepared(p)) = (sent, n.record(t, i)) else { return false };
        let c = if self.makes(Mistake::NoticeVisibleAtP) { small(p) } else { c };
        self.check_unread(n, t, i, c);
        (n.pieces[t][i].noticed, n.pieces[t][i].visible_at) = (c, c);
        true
    }

    /// R34: a key as its leaseholder sees it. `ignored_by` is the mistake of leaving the notices out.
    pub(crate) fn with_notices(&self, s: &State, k: usize, ignored_by: Mistake) -> KeyState {
        let mut key = s.keys[k];
        if self.config.notices && !self.makes(ignored_by) {
            for (t, i) in self.writers_of(k) {
                key.versions[t] = key.versions[t].max(s.pieces[t][i].noticed);
            }
        }
        key
    }

    fn writers_of(&self, k: usize) -> impl Iterator<Item = (usize, usize)> {
        let all = (0..self.config.txns.len()).flat_map(|t| self.pieces_of(t).map(move |i| (t, i)));
        all.filter(move |(t, i)| self.spec(*t).pieces[*i].writes.has(k))
    }

    /// The piece of the other transaction that writes one of this piece's keys.
    pub(crate) fn overlapping(&self, t: usize, i: usize) -> Option<(usize, usize)> {
        self.spec(t).pieces[i].writes.iter().flat_map(|k| self.writers_of(k)).find(|(other, _)| *other != t)
    }

    /// R35, in an entry of its own.
    pub(crate) fn resolve_early(&self, n: &mut State, t: usize, i: usize) -> bool {
        let (kind, ts) = (Kind::ResolveEarly, n.pieces[t][i].noticed);
        ts != 0 && self.submit(n, Proposal { kind, txn: t as u8, piece: i as u8, ts, ..Proposal::default() })
    }

    /// R35. At the anchor, this is the decision.
    pub(crate) fn apply_early(&self, n: &mut State, t: usize, i: usize, c: Ts) {
        if !matches!(n.record(t, i), Record::Prepared(_)) {
            return;
        }
        if i == self.spec(t).anchor {
            self.apply_decide(n, t, Decision::Commit(real(c)));
            return;
        }
        n.pieces[t][i].flags |= match self.mistake {
            Some(Mistake::EarlyTombstoneNotKept) => 0,
            Some(Mistake::EarlyResolutionAcknowledges) => piece::KEEP | piece::ACKED,
            _ => piece::KEEP,
        };
        self.set_record(n, t, i, Record::Committed(real(c)));
    }

    /// Was it resolved early, and has it yet to hear of its anchor's decision?
    pub(crate) fn awaits_anchor(&self, s: &State, t: usize, i: usize) -> bool {
        s.pieces[t][i].is(piece::KEEP) && i != self.spec(t).anchor
    }

    /// R1: the next leaseholder has no notices.
    pub(crate) fn lose_notices(&self, n: &mut State, shard: usize) {
        for t in 0..self.config.txns.len() {
            for i in self.pieces_of(t) {
                if self.shard_of(n, t, i) == shard {
                    n.pieces[t][i].noticed = 0;
                }
            }
        }
    }
}
