//! The leader's side of snapshot grants (GR1, GR2).
//!
//! A follower applies entries some milliseconds after its leader, so on a busy shard it never has them all.
//! The leader therefore remembers the keys of its last entries, and names those that the follower lacks.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::{LogIndex, bank};

use super::{Grant, GrantRequest};
use crate::shard::{InFlight, Inner, Shard};
use crate::writes::pending_writes::Latch;

/// Bytes of the keys that a leader remembers, and of those in one grant. With more, the leader is asked.
const KEY_BYTES_MAX: usize = 8 << 10;
/// No snapshot is granted for this long after a grant has cost a commit another round.
const PAUSE_NS: u64 = 1_000_000_000;

/// The writes of a replica's last entries.
#[derive(Default)]
pub(crate) struct RecentWrites {
    /// A leader keeps their keys from a follower's first request until the shard rests.
    keeps_keys: bool,
    /// Every later entry that writes is in `entries`.
    complete_after: LogIndex,
    entries: VecDeque<(LogIndex, Arc<Latch>)>,
    key_bytes: usize,
    paused_until_ns: u64,
}

fn key_bytes(latch: &Latch) -> usize {
    latch.keys.iter().map(Vec::len).sum()
}

impl RecentWrites {
    /// Nothing is known of the entries up to this one.
    pub(crate) fn after(complete_after: LogIndex) -> RecentWrites {
        RecentWrites { complete_after, ..RecentWrites::default() }
    }

    /// No later entry has written a key.
    pub(crate) fn last(&self) -> LogIndex {
        self.entries.back().map_or(0, |(index, _)| *index).max(self.complete_after)
    }

    /// An entry with a command has become visible. `proposal`: what this leader knows of it.
    pub(crate) fn applied(&mut self, index: LogIndex, proposal: Option<&InFlight>) {
        // The keys of a staged piece may be only in its body, and a replica ignores them until it is fixed.
        match proposal.filter(|proposal| proposal.fixes.is_none() || bank::has("grant-overlooks-a-fix")) {
            Some(InFlight { latch, .. }) if latch.keys.is_empty() => {}
            Some(InFlight { latch, .. }) if self.keeps_keys => {
                self.key_bytes += key_bytes(latch);
                self.entries.push_back((index, latch.clone()));
            }
            _ => self.complete_after = index,
        }
        while self.key_bytes > KEY_BYTES_MAX
            && let Some((index, latch)) = self.entries.pop_front()
        {
            self.key_bytes -= key_bytes(&latch);
            self.complete_after = self.complete_after.max(index);
        }
    }

    /// A closed timestamp has pushed a commit that must now validate again (R13, R15).
    pub(crate) fn pause(&mut self, now_ns: u64) {
        if !bank::has("grants-keep-pushing") {
            self.paused_until_ns = now_ns.saturating_add(PAUSE_NS);
        }
    }
}

impl Shard {
    pub(super) fn grant_snapshot(&self, g: &mut Inner, request: &GrantRequest) -> Option<Grant> {
        let GrantRequest { applied, ts, is_snapshot: true, .. } = *request else { return None };
        let recent = &mut g.recent_writes;
        recent.keeps_keys = true;
        let is_known = applied >= recent.complete_after || bank::has("grant-forgets-old-entries");
        if !is_known || self.clock.monotonic_ns() < recent.paused_until_ns {
            return None;
        }
        let in_flight = || g.inflight.values().filter(|_| !bank::has("grant-ignores-proposals"));
        let is_fix = |proposal: &InFlight| proposal.fixes.is_some() && proposal.latch.p() <= ts;
        if in_flight().any(is_fix) && !bank::has("grant-overlooks-a-fix") {
            return None;
        }
        let unapplied = recent.entries.iter().rev().take_while(|(index, _)| *index > applied);
        let unapplied = unapplied.map(|(_, latch)| latch).filter(|_| !bank::has("grant-ignores-the-lag"));
        let latches = unapplied.chain(in_flight().map(|proposal| &proposal.latch));
        let (mut lacking, mut bytes) = (Vec::new(), 0);
        for key in latches.filter(|latch| latch.p() <= ts).flat_map(|latch| &latch.keys) {
            bytes += key.len();
            if bytes > KEY_BYTES_MAX {
                return None;
            }
            lacking.push(key.clone());
        }
        if !bank::has("grant-closes-nothing") {
            g.closed_proposed = g.closed_proposed.max(ts);
        }
        Some(Grant::Snapshot { lacking })
    }
}
