//! Decides whether this node is much slower than its peers (ADR 91).
//!
//!     Normal ── an outlier for 2 s, ──▶ slow ── no outlier for 2 s ──▶ Recovering ── probation ──▶ Normal
//!               or a long delay
//!
//! Invariant HF4: a node is slow only in comparison with the upper median of its peers. So equal slowness
//! everywhere makes nobody slow.

use std::time::Duration;

use isochrone_base::bank;

use super::report::Pace;

/// An outlier takes so many times as long as its peers, and this much more. Half of both keeps it one.
const OUTLIER: (u32, Duration) = (4, Duration::from_millis(20));
/// For so long a node must be an outlier, beyond the time for which it is none.
const EVIDENCE: Duration = Duration::from_secs(2);
/// One sample stands for at most this much time, so that a single pause proves nothing.
const SAMPLE_SPAN_MAX: Duration = Duration::from_millis(300);
/// From this delay on a statement takes seconds, and the evidence counts twice.
const SEVERE_DELAY: Duration = Duration::from_millis(150);
/// Such a delay is proof. An insert that draws from an idle sequence can take eight round trips, which would
/// outlast the usual evidence. Two stops in a row break calls, yet may be too short for an election.
const LONG_DELAY: Duration = Duration::from_millis(300);
/// The first probation and the longest. Each relapse doubles it.
const PROBATION: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(960));

/// One figure of this node, and the same of its peers.
pub(super) struct Sample {
    pub(super) own: Option<Duration>,
    pub(super) peers: Vec<Duration>,
}

#[derive(Default)]
struct Evidence {
    time: Duration,
    is_proven: bool,
}

impl Evidence {
    fn add(&mut self, Sample { own, mut peers }: Sample, span: Duration) {
        peers.sort_unstable();
        let usual =
            peers.get(peers.len() / 2).map(|usual| *usual * u32::from(!bank::has("slowness-is-absolute")));
        let limit = usual.map(|usual| (usual * OUTLIER.0 + OUTLIER.1) / (1 + u32::from(self.is_proven)));
        self.time = match own.zip(limit) {
            Some((own, limit)) if own > limit => (self.time + span).min(EVIDENCE),
            Some(_) => self.time.saturating_sub(span),
            None => self.time.saturating_sub(span / 4),
        };
        self.is_proven = self.time == EVIDENCE || (self.is_proven && !self.time.is_zero());
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Outlier {
    disk: Evidence,
    delay: Evidence,
    /// All its links fail again and again.
    pub(super) is_unsteady: bool,
    was_slow: bool,
    quick_for: Duration,
    probation: Duration,
}

impl Outlier {
    pub(super) fn pace(&self) -> Pace {
        match (self.delay.is_proven || self.is_unsteady, self.disk.is_proven) {
            // A starved processor makes syncs look slow too.
            (true, _) => Pace::Delayed,
            (_, true) => Pace::SlowDisk,
            _ if self.quick_for < self.probation && !bank::has("leaders-return-at-once") => Pace::Recovering,
            _ => Pace::Normal,
        }
    }

    pub(super) fn observe(&mut self, elapsed: Duration, sync: Sample, delay: Sample) {
        let span = elapsed.min(SAMPLE_SPAN_MAX);
        // A delay is that of several samples already.
        let delay_span = span.max(elapsed.min(delay.own.unwrap_or_default()));
        let weight = 1 + u32::from(delay.own >= Some(SEVERE_DELAY));
        self.disk.add(sync, span);
        let judged = if bank::has("slow-links-need-more-evidence") { Some(delay_span) } else { delay.own };
        let is_proof = judged >= Some(LONG_DELAY) && !bank::has("long-stops-need-more-evidence");
        self.delay.add(delay, if is_proof { EVIDENCE } else { delay_span * weight });
        let is_slow = self.pace().is_slow();
        if !std::mem::replace(&mut self.was_slow, is_slow) && is_slow {
            let is_relapse = self.quick_for < self.probation + PROBATION.1;
            self.probation = (self.probation * 2 * u32::from(is_relapse)).clamp(PROBATION.0, PROBATION.1);
        }
        self.quick_for = if is_slow { Duration::ZERO } else { self.quick_for + elapsed };
    }
}
