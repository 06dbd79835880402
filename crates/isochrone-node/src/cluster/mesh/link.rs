//! The failure detector of one link. It counts the time that its node has been awake, so a pause of this
//! process is not held against the peer.
//!
//!     Up ── silent, or its stream ends ──▶ Down ── an answer ──▶ Recovering ── probation ──▶ Up
//!      └── it stalls again and again ───────────────────────────────▲

use std::collections::VecDeque;
use std::time::Duration;

use isochrone_base::{NodeId, bank};

use super::report::{Link, LinkState};

/// A link is down after this long without an answer. A leader's lease over it would have ended by then.
const SILENCE_MAX: Duration = Duration::from_millis(900);
/// An answer that takes this much longer than those before it has met a stall, such as a lost packet.
const STALL: Duration = Duration::from_millis(200);
/// So many stalls, each within this time of the one before, put a link on probation.
const STALLS_MAX: (u32, Duration) = (3, Duration::from_secs(4));
/// A probation outlasts a stalled stream. A much longer one would meet the next fault with a link too few.
const PROBATION: Duration = Duration::from_secs(5);
/// A failure within this time after the last one is a relapse, whose probation is twice as long.
const RELAPSE_WITHIN: Duration = Duration::from_secs(60);
/// A lasting change of the round trip becomes usual by one part in so many: 18 ms an hour.
const DRIFT_PARTS: u32 = 200_000;

/// The median of the last five samples.
#[derive(Default)]
pub(super) struct Median(VecDeque<Duration>);

impl Median {
    pub(super) fn add(&mut self, sample: Duration) {
        self.0.truncate(4);
        self.0.push_front(sample);
    }

    /// The lower of the last two samples, which follows a rise sooner than the median does.
    pub(super) fn recent(&self) -> Duration {
        self.0.front().min(self.0.get(1)).copied().unwrap_or_default()
    }

    /// What a new stall exceeds. The answers that one stall has held come in any order, so this is the lowest
    /// sample. After one that has met a stall it is that one, so that a lasting rise counts once.
    fn baseline(&self) -> Option<Duration> {
        let (last, lowest) = (*self.0.front()?, *self.0.iter().min()?);
        Some(if last > lowest + STALL || bank::has("stall-hides-in-small-steps") { last } else { lowest })
    }

    pub(super) fn get(&self) -> Duration {
        let mut sorted = Vec::from_iter(self.0.iter().copied());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Detector {
    state: LinkState,
    silent_for: Duration,
    answering_for: Duration,
    probation: Duration,
    /// Stalls in a row, and the time since the last.
    stalls: (u32, Duration),
    round_trips: Median,
    usual: Option<Duration>,
    /// The peer's process that has answered last.
    process: Option<u64>,
}

impl Detector {
    pub(super) fn state(&self) -> LinkState {
        self.state
    }

    /// Has its present probation begun within this time?
    pub(super) fn is_on_probation_since(&self, within: Duration) -> bool {
        self.state == LinkState::Recovering && self.answering_for < within
    }

    pub(super) fn link(&self, to: NodeId) -> Link {
        let round_trip = self.round_trips.get();
        let excess = round_trip.saturating_sub(self.usual.unwrap_or_default());
        Link { to, state: self.state, round_trip, excess, via: None }
    }

    pub(super) fn advance(&mut self, by: Duration) {
        self.silent_for += by;
        self.answering_for += by;
        self.stalls.1 += by;
        self.usual = self.usual.map(|usual| usual + by / DRIFT_PARTS);
        if self.silent_for >= SILENCE_MAX {
            self.fail();
        } else if self.state == LinkState::Recovering
            && (self.answering_for >= self.probation || bank::has("flapping-link-trusted"))
        {
            self.state = LinkState::Up;
        }
    }

    pub(super) fn fail(&mut self) {
        if self.state != LinkState::Down {
            let is_relapse = !self.probation.is_zero() && self.answering_for < RELAPSE_WITHIN;
            self.probation = PROBATION * (1 + u32::from(is_relapse));
            (self.state, self.round_trips) = (LinkState::Down, Median::default());
        }
    }

    /// `process`: `None` if the peer has refused the probe, which shows as well that the link works.
    pub(super) fn answered(&mut self, round_trip: Duration, process: Option<u64>) {
        self.silent_for = Duration::ZERO;
        if self.round_trips.baseline().is_some_and(|before| round_trip > before + STALL) {
            let earlier = if self.stalls.1 < STALLS_MAX.1 { self.stalls.0 } else { 0 };
            self.stalls = (earlier.saturating_add(1), Duration::ZERO);
            if self.stalls.0 >= STALLS_MAX.0 && !bank::has("stalling-link-trusted") {
                (self.state, self.answering_for) = (LinkState::Recovering, Duration::ZERO);
                self.probation = self.probation.max(PROBATION);
            }
        }
        self.round_trips.add(round_trip);
        self.usual = Some(self.usual.map_or(round_trip, |usual| usual.min(round_trip)));
        if self.state == LinkState::Down {
            (self.state, self.answering_for) = (LinkState::Recovering, Duration::ZERO);
        }
        // The peer has restarted, so the link was not at fault.
        if process.is_some() && std::mem::replace(&mut self.process, process) != process {
            (self.state, self.probation) = (LinkState::Up, Duration::ZERO);
        }
    }
}
