//! Compares this node's clock with those of its peers, and takes the node out of service if it is wrong.
//!
//!     exchange of news, every 500 ms                what it is judged by
//!       my monotonic   sent ─────────── received    the source's own error bound       --clock-error-max
//!       the peer's wall clock   ▲                   its own wall clock against its monotonic one (H6)
//!       offset = my wall clock at received - half the round trip - the peer's, give or take half the round trip
//!                                                   its offset from the other nodes
//!
//! Invariants
//!   CK1  A node whose clock is further than [`OFFSET_MAX`] from most of the clocks it can measure, beyond the error of
//!        measuring, or whose source's bound is above the maximum, is out of service: its sessions' statements end with
//!        57P03, it leads no shard as soon as others can, and none is given to it. It does not end, and comes back by itself.
//!   CK2  Among others a node serves nothing before its clock was found to agree with most of those measured, itself
//!        counted. Later, a tie changes nothing: of two clocks nobody knows which one is right.
//!   CK3  Who is out of service gets nobody else out: its clock counts where it agrees, and not where it differs.
//!   CK4  Clocks that are set together, because their nodes share a machine or a time server, get nobody out, and nobody's time
//!        leaps: it stays ahead of the clocks, or behind them, by what they were set. All nodes take the lead of the one that is
//!        furthest ahead, so that their times differ as their clocks do. What the logs hold counts as well: after a full stop
//!        time goes on from there.
//!   CK5  The news of a node that is out of service raise no clock. While its time is ahead, it writes no
//!        lease, sends no request to a shard, and redirects others' requests without its time. So a commit that
//!        it has under way may end with 40003. A clock that it had raised to the limit of what is accepted would
//!        in turn be refused by healthy nodes whose clocks are slower.
//!
//! Why that is enough: no rule of the commit protocol but R5, R23 and R24 trusts a clock, so a bad one costs freshness or
//! availability. In the time until it is noticed a clock that leaps is not followed (H6) but allowed for (H8), and a clock that was wrong from the
//! start serves nothing (CK2).
//!
//! The maximum of the bound is at most [`super::CLOCK_ERROR_MAX`], whatever a source says: the window of uncertainty of a reader
//! (R5) spans the widest interval that any node of the cluster may have (R23), not the one that this node happens to have. A
//! better source makes commits wait less (R23, R24); it does not let this node look less far ahead for what others answered.
//!
//! How it fails: a node that is alone has nobody to compare with, and believes its source. Where most clocks are wrong in the
//! same way, the right ones are out of service. So is a node, until its next exchange of news, if all clocks are set while one
//! is under way. Nodes that start together while all clocks are set, and reach no running node,
//! begin at the clocks' time. When they meet one, whoever is behind leaps ahead, and its open transactions end with 40001 (X8 of
//! `isochrone_txn`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::{NodeId, bank};
use isochrone_clock::Hlc;
use isochrone_env::clocks::UNBOUNDED_US;
use isochrone_env::{Clock, ClockState};
use isochrone_kv::ClockInfo;

use super::message::News;
use super::{OFFSET_MAX, UNCERTAINTY};

/// A measurement counts for this long.
const COUNTS_FOR_NS: u64 = 3_000_000_000;
/// A measurement stays for this long when the next ones are much less exact.
const STAYS_FOR_NS: u64 = 1_500_000_000;
const OFFSET_MAX_US: u64 = OFFSET_MAX.as_micros() as u64;
/// What was committed or read may be so far ahead of a clock: the errors of two clocks and a lease. More is from a time when
/// clocks showed something else (CK4).
const SEEN_AHEAD_MAX_US: u64 = 1_000_000;
/// A node that starts, and hears only others that start, waits this long for one that knows the lead (CK4).
const LEAD_AWAITED_US: u64 = 1_000_000;
/// Leads that differ by less are the same.
const LEAD_MIN_US: i64 = 1_000;

/// A peer's wall clock, as it was measured: against this node's monotonic clock, so that a measurement from before this
/// node's wall clock was set says the right thing after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Measured {
    /// What it showed, less what this node's monotonic clock had gone on by.
    shown_us: i64,
    /// Either way.
    error_us: u64,
    at_ns: u64,
    /// The peer is out of service.
    out: bool,
    /// How far its time is ahead of its wall clock.
    ahead_us: i64,
}

/// How far this node's wall clock is ahead of a peer's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Offset {
    offset_us: i64,
    /// Either way.
    error_us: u64,
    /// The peer is out of service.
    out: bool,
}

impl Measured {
    /// How far the peer's time is ahead of this node's wall clock.
    fn lead_here(&self, wall_shown_us: i64) -> i64 {
        let offset = self.offset(wall_shown_us);
        if offset.differs() { self.ahead_us.saturating_sub(offset.offset_us) } else { self.ahead_us }
    }

    /// `wall_shown_us`: of this node's own wall clock.
    fn offset(&self, wall_shown_us: i64) -> Offset {
        let offset_us = wall_shown_us.saturating_sub(self.shown_us);
        Offset { offset_us, error_us: self.error_us, out: self.out }
    }
}

impl Offset {
    fn differs(&self) -> bool {
        self.offset_us.unsigned_abs() > OFFSET_MAX_US.saturating_add(self.error_us)
    }
}

/// What the others' clocks say of this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Agree,
    Differ,
    /// As many say so as the other thing, or nobody says anything.
    Unknown,
}

/// CK1, CK2, CK3: each clock that counts has a voice, this one included.
fn verdict(offsets: impl Iterator<Item = Offset>) -> Verdict {
    let (mut agree, mut differ) = (1, 0);
    for offset in offsets {
        match offset.differs() {
            false => agree += 1,
            true if offset.out => {}
            true => differ += 1,
        }
    }
    match (agree, differ) {
        (1, 0) => Verdict::Unknown,
        (a, d) if a > d => Verdict::Agree,
        (a, d) if a < d => Verdict::Differ,
        _ => Verdict::Unknown,
    }
}

struct State {
    measured: BTreeMap<NodeId, Measured>,
    /// Why it is out of service.
    fault: Option<String>,
    /// What the wall clock showed, less what the monotonic clock had gone on by.
    shown_us: i64,
}

/// See the module.
pub struct Clocks {
    node: NodeId,
    /// Other nodes that hold shards.
    others: AtomicUsize,
    error_max: Duration,
    wall: Arc<dyn Clock>,
    clock: Arc<Hlc>,
    out: AtomicBool,
    state: Mutex<State>,
}

impl Clocks {
    /// `others`: how many other nodes hold shards. Without any, no clock is as good as this one.
    pub(crate) fn new(
        node: NodeId,
        others: usize,
        error_max: Duration,
        wall: Arc<dyn Clock>,
        clock: Arc<Hlc>,
    ) -> Clocks {
        let alone = others == 0;
        let fault =
            (!alone).then(|| "its clock was not compared with those of most other nodes yet".to_string());
        if !alone {
            clock.guard(OFFSET_MAX);
        }
        let shown_us = clock.wall_shown_us();
        let clocks = Clocks {
            node,
            others: AtomicUsize::new(others),
            error_max,
            wall,
            clock,
            out: AtomicBool::new(fault.is_some()),
            state: Mutex::new(State { measured: BTreeMap::new(), fault, shown_us }),
        };
        let _nobody_to_tell_yet = clocks.judge();
        clocks
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while it is held")
    }

    /// Other nodes are about to hold shards, or none does any more. `bound`: the highest timestamp that the logs hold.
    pub(crate) fn set_alone(&self, alone: bool, bound: isochrone_base::Timestamp) {
        if !self.clock.is_set() {
            self.clock.begin(0);
            self.clock.raise(bound);
        }
        self.clock.guard_in_use(OFFSET_MAX);
        self.clock.set_exact(alone);
        self.others.store(usize::from(!alone), Ordering::Release);
    }

    /// Is this node out of service? An atomic load, and a look at the clock.
    pub fn is_out(&self) -> bool {
        self.out.load(Ordering::Acquire) || self.wall.is_disrupted()
    }

    /// Why it is out of service.
    pub fn fault(&self) -> Option<String> {
        if self.wall.is_disrupted()
            && let Some(why) = self.error_bound_fault(&self.wall.state())
        {
            return Some(why);
        }
        if self.is_out() { self.lock().fault.clone() } else { None }
    }

    /// What to know of the clock although the node serves.
    pub fn note(&self) -> Option<String> {
        let ahead_us = self.clock.ahead_us();
        let way = if ahead_us > 0 { "ahead of" } else { "behind" };
        (ahead_us.unsigned_abs() > OFFSET_MAX_US).then(|| {
            format!(
                "the system's clock was set: this node's time goes on from where it stood, {} ms {way} it",
                ahead_us.unsigned_abs() / 1_000
            )
        })
    }

    /// This node's wall clock now, in microseconds.
    pub(crate) fn wall_us(&self) -> u64 {
        self.wall.wall().now_us
    }

    /// CK4: a replica here holds this bound. If it is from when time was far ahead, time goes on from it: the shard would refuse
    /// everything below.
    pub(crate) fn logged(&self, bound: isochrone_base::Timestamp) {
        if self.clock.is_set() && bound > self.clock.physical().plus_micros(SEEN_AHEAD_MAX_US) {
            self.clock.update(bound);
        }
    }

    /// CK5: is this node out of service, with a time that is ahead of a serving node's? A leap alone does not
    /// bring that about (H6).
    pub(crate) fn is_ahead(&self) -> bool {
        let (shown_us, ahead_us) = (self.clock.wall_shown_us(), self.clock.ahead_us());
        let is_behind =
            |m: &Measured| ahead_us > m.lead_here(shown_us).saturating_add_unsigned(OFFSET_MAX_US);
        self.is_out() && self.lock().measured.values().any(|m| !m.out && is_behind(m))
    }

    /// CK5. A timestamp that is too far ahead is not ignored: the news are refused for it.
    pub(crate) fn ignores_time_of(&self, peer: &News) -> bool {
        peer.out_of_service
            && peer.now <= self.clock.physical().plus_micros(UNCERTAINTY.as_micros() as u64)
            && !bank::has("news-spread-a-bad-clock")
    }

    /// A peer has answered a call; by the monotonic clock. To be told at once.
    pub(crate) fn measure(&self, peer: &News, sent_ns: u64) {
        let now_ns = self.wall.monotonic_ns();
        let half_ns = now_ns.saturating_sub(sent_ns) / 2;
        let between_us = self.clock.elapsed_us(sent_ns + half_ns);
        let new = Measured {
            shown_us: peer.wall_us.cast_signed().saturating_sub(between_us.cast_signed()),
            error_us: half_ns / 1_000 + 1,
            at_ns: now_ns,
            out: peer.out_of_service,
            ahead_us: peer.ahead_us,
        };
        let mut state = self.lock();
        let better = |old: &Measured| {
            new.error_us <= old.error_us.saturating_mul(2)
                || now_ns.saturating_sub(old.at_ns) > STAYS_FOR_NS
                || new.out != old.out
                || new.ahead_us != old.ahead_us
        };
        if state.measured.get(&peer.node).is_none_or(better) {
            state.measured.insert(peer.node, new);
        }
    }

    /// Looks at everything that is known of the clock, and takes the node out of service or brings it back: then true. To be
    /// called after every exchange of news.
    pub(crate) fn judge(&self) -> bool {
        let source = self.wall.state();
        let now_ns = self.wall.monotonic_ns();
        let mut state = self.lock();
        state.measured.retain(|_, o| now_ns.saturating_sub(o.at_ns) <= COUNTS_FOR_NS);
        let shown_us = self.clock.wall_shown_us();
        let set_by_us = shown_us.saturating_sub(std::mem::replace(&mut state.shown_us, shown_us));
        if set_by_us.unsigned_abs() > OFFSET_MAX_US {
            let note = self.note();
            tracing::warn!(node = %self.node, set_by_ms = set_by_us / 1_000, note, "the system's clock was set");
        }
        let was = state.fault.take();
        if bank::has("wrong-clock-serves") {
            if !self.clock.is_set() {
                self.clock.begin(0);
            }
            return self.out.swap(false, Ordering::AcqRel);
        }
        let now = self.error_bound_fault(&source).or_else(|| self.offset_fault(&state.measured, was.clone()));
        match (&was, &now) {
            (None, Some(why)) => tracing::warn!(node = %self.node, why, "this node is out of service"),
            (Some(_), None) => {
                tracing::info!(node = %self.node, "this node's clock is within its bound: it is in service");
            }
            _ => {}
        }
        metrics::gauge!("isochrone_clock_error_us").set(source.error_us as f64);
        metrics::gauge!("isochrone_clock_in_service").set(if now.is_none() { 1.0 } else { 0.0 });
        let changed = was.is_some() != now.is_some();
        self.out.store(now.is_some(), Ordering::Release);
        state.fault = now;
        changed
    }

    fn error_bound_fault(&self, source: &ClockState) -> Option<String> {
        if source.error_us >= UNBOUNDED_US {
            return Some(format!(
                "its clock was disrupted, says its source {}, and may be off by anything",
                source.source
            ));
        }
        let error = Duration::from_micros(source.error_us);
        (error > self.error_max).then(|| {
            let silent = source.fault.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            format!(
                "its clock may be off by {} ms, more than the {} ms of --clock-error-max, says its source {}{silent}",
                error.as_millis(),
                self.error_max.as_millis(),
                source.source
            )
        })
    }

    fn offset_fault(&self, measured: &BTreeMap<NodeId, Measured>, was: Option<String>) -> Option<String> {
        let others = self.others.load(Ordering::Acquire);
        if others == 0 {
            return None;
        }
        let shown_us = self.clock.wall_shown_us();
        let offsets: Vec<Offset> = measured.values().map(|m| m.offset(shown_us)).collect();
        let verdict = verdict(offsets.iter().copied());
        // H6: its own wall clock is the first that can tell.
        let leapt_us = self.clock.leapt_us();
        match verdict {
            Verdict::Agree => {
                let serve = measured.values().filter(|m| !m.out && !m.offset(shown_us).differs());
                // Nodes that are out of service, or whose clocks differ, still keep the cluster's time: a node that starts goes on from it.
                let keep_time = measured.values().filter(|m| m.ahead_us != 0 && !self.clock.is_set());
                let kept = keep_time.map(|m| m.lead_here(shown_us)).max();
                let theirs = serve.map(|m| m.ahead_us).max().or(kept);
                let may_hear_more = measured.len() < others
                    && self.clock.elapsed_us(self.wall.monotonic_ns()) < LEAD_AWAITED_US;
                if !self.clock.is_set() && theirs.is_none() && may_hear_more {
                    return was;
                }
                self.take_lead(leapt_us, theirs);
                None
            }
            Verdict::Differ => {
                let mut differ: Vec<i64> =
                    offsets.iter().filter(|o| o.differs()).map(|o| o.offset_us).collect();
                differ.sort_unstable();
                let typical = differ[differ.len() / 2];
                let way = if typical > 0 { "ahead of" } else { "behind" };
                Some(format!(
                    "its clock is {} ms {way} those of {} of the {} other nodes it could measure, more than {} ms",
                    typical.unsigned_abs() / 1_000,
                    differ.len(),
                    offsets.len(),
                    OFFSET_MAX.as_millis()
                ))
            }
            Verdict::Unknown if leapt_us != 0 => Some(format!(
                "its clock was set by {} ms while it ran, and other nodes' clocks do not agree with it",
                leapt_us / 1_000
            )),
            Verdict::Unknown => was,
        }
    }

    /// CK4: this clock is right. `theirs`: the lead of the others.
    fn take_lead(&self, leapt_us: i64, theirs: Option<i64>) {
        let clock = &self.clock;
        let was_set = clock.is_set();
        if !was_set {
            clock.begin(theirs.unwrap_or(0));
        }
        if let Some(theirs) = theirs
            && theirs > clock.ahead_us().saturating_add(LEAD_MIN_US)
        {
            clock.raise_ahead(theirs);
        }
        // H8: readers allow for the leap until here, where time has caught up.
        if was_set && leapt_us != 0 {
            clock.go_on();
            let note = self.note();
            tracing::warn!(node = %self.node, leapt_us, note, "this node's clock was set, and agrees with the others'");
        }
        clock.confirm();
        let seen_ahead_us = clock.last().micros().saturating_sub(clock.physical().micros());
        if seen_ahead_us > SEEN_AHEAD_MAX_US {
            tracing::warn!(node = %self.node, seen_ahead_us, "what was committed before lies ahead of this node's clock: time goes on from there");
            clock.raise_ahead(clock.ahead_us().saturating_add_unsigned(seen_ahead_us));
        }
    }

    /// `isochrone.clocks`: what this node knows.
    pub fn rows(&self) -> Vec<ClockInfo> {
        let source = self.wall.state();
        let now_ns = self.wall.monotonic_ns();
        let shown_us = self.clock.wall_shown_us();
        let state = self.lock();
        let row = |peer: Option<(NodeId, Offset)>| ClockInfo {
            node: self.node,
            source: source.source.to_string(),
            error_us: source.error_us,
            peer: peer.as_ref().map(|(node, _)| *node),
            offset_us: peer.as_ref().map(|(_, o)| o.offset_us),
            offset_error_us: peer.as_ref().map(|(_, o)| o.error_us),
            in_service: state.fault.is_none(),
            reason: state.fault.clone().or_else(|| source.fault.clone()).or_else(|| self.note()),
        };
        let fresh = state.measured.iter().filter(|(_, m)| now_ns.saturating_sub(m.at_ns) <= COUNTS_FOR_NS);
        let rows: Vec<ClockInfo> = fresh.map(|(node, m)| row(Some((*node, m.offset(shown_us))))).collect();
        if rows.is_empty() { vec![row(None)] } else { rows }
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::Timestamp;
    use isochrone_env::fake::ManualClock;

    use super::*;

    fn offset(ms: i64, error_ms: u64, out: bool) -> Offset {
        Offset { offset_us: ms * 1_000, error_us: error_ms * 1_000, out }
    }

    #[test]
    fn most_clocks_decide() {
        let of = |list: &[Offset]| verdict(list.iter().copied());
        assert_eq!(of(&[]), Verdict::Unknown);
        assert_eq!(of(&[offset(100, 1, false), offset(-249, 1, false)]), Verdict::Agree);
        assert_eq!(of(&[offset(300, 1, false), offset(400, 1, false)]), Verdict::Differ);
        assert_eq!(
            of(&[offset(300, 1, false), offset(0, 1, false)]),
            Verdict::Agree,
            "the other one is wrong"
        );
        assert_eq!(of(&[offset(300, 1, false)]), Verdict::Unknown, "one of two is wrong");
        assert_eq!(
            of(&[offset(300, 60, false), offset(-300, 60, false)]),
            Verdict::Agree,
            "within the error"
        );
        assert_eq!(of(&[offset(300, 1, true)]), Verdict::Unknown, "CK3");
        assert_eq!(of(&[offset(10, 1, true), offset(300, 1, true)]), Verdict::Agree, "CK3");
        assert_eq!(
            of(&[offset(900, 1, false), offset(900, 1, false), offset(0, 1, true), offset(1, 1, true)]),
            Verdict::Agree
        );
    }

    struct Two {
        wall: Arc<ManualClock>,
        clocks: Clocks,
        true_us: u64,
        /// The lead of the peers.
        ahead_us: i64,
    }

    impl Two {
        fn new(alone: bool) -> Two {
            let wall = Arc::new(ManualClock::new(50_000_000));
            let hlc = Arc::new(Hlc::new(wall.clone(), Timestamp::MIN));
            let clocks = Clocks::new(
                NodeId(1),
                if alone { 0 } else { 2 },
                Duration::from_millis(125),
                wall.clone(),
                hlc,
            );
            Two { wall, clocks, true_us: 50_000_000, ahead_us: 0 }
        }

        /// Two peers that are right answer after 10 ms; this clock is off by so much.
        fn round(&mut self, off_us: i64) {
            let sent_ns = self.wall.monotonic_ns();
            self.wall.advance(Duration::from_millis(10));
            self.true_us += 10_000;
            self.wall.set_wall_us(self.true_us.saturating_add_signed(off_us));
            for node in [NodeId(2), NodeId(3)] {
                let news =
                    News { node, wall_us: self.true_us - 5_000, ahead_us: self.ahead_us, ..News::default() };
                self.clocks.measure(&news, sent_ns);
            }
            self.clocks.judge();
        }
    }

    #[test]
    fn it_goes_out_and_comes_back() {
        let mut two = Two::new(false);
        assert!(two.clocks.fault().unwrap().contains("not compared"), "CK2");
        two.round(100_000);
        assert_eq!(two.clocks.fault(), None);
        let rows = two.clocks.rows();
        assert_eq!(rows.len(), 2);
        assert!(rows.iter().all(|r| r.in_service && (r.offset_us.unwrap() - 100_000).abs() <= 1), "{rows:?}");
        for off_us in [10_000_000, -10_000_000, 300_000] {
            two.round(off_us);
            let why = two.clocks.fault().unwrap();
            let way = if off_us > 0 { "ahead of" } else { "behind" };
            assert!(why.contains(&format!("{way} those of 2 of the 2")), "{why}");
            let ahead_us = two.clocks.clock.now().micros().cast_signed() - two.true_us.cast_signed();
            assert!((0..=400_000).contains(&ahead_us), "not followed: {ahead_us}");
            two.round(0);
            assert_eq!(two.clocks.fault(), None);
        }
    }

    #[test]
    fn only_a_clock_that_is_followed_puts_time_ahead() {
        let after = |steps_us: &[i64]| {
            let mut two = Two::new(false);
            steps_us.iter().for_each(|off_us| two.round(*off_us));
            (two.clocks.is_out(), two.clocks.is_ahead())
        };
        assert_eq!(after(&[0, 170_000]), (false, false));
        assert_eq!(after(&[0, 170_000, 340_000]), (true, true));
        assert_eq!(after(&[0, -170_000, -340_000]), (true, false));
        assert_eq!(after(&[0, 340_000]), (true, false), "a leap");
    }

    #[test]
    fn a_node_that_lost_a_minute_catches_up() {
        let mut two = Two::new(false);
        two.round(0);
        // A virtual machine stood still, and its clock was put right then.
        two.true_us += 60_000_000;
        two.wall.set_wall_us(two.true_us);
        assert_eq!(two.clocks.clock.behind_max_us(), 60_000_000, "H8: before anybody has looked");
        two.clocks.judge();
        assert!(two.clocks.fault().is_some(), "until it has heard the others");
        two.round(0);
        assert_eq!((two.clocks.fault(), two.clocks.clock.behind_max_us()), (None, 0));
        assert!(two.clocks.clock.now().micros() >= two.true_us);
    }

    #[test]
    fn n9_clocks_that_are_set_together_stop_nobody() {
        let mut two = Two::new(false);
        two.round(0);
        for set_us in [3_600_000_000i64, 3_600_000_000, -7_200_000_000] {
            let before = two.clocks.clock.physical().micros();
            two.true_us = two.true_us.saturating_add_signed(set_us);
            two.ahead_us -= set_us;
            two.round(0);
            assert_eq!(two.clocks.fault(), None);
            let went_on = two.clocks.clock.physical().micros() - before;
            assert!((9_000..11_000).contains(&went_on), "{went_on}");
        }
        assert_eq!(two.clocks.note(), None, "they show what they showed");
        // One that starts among others whose time is ahead of the clocks begins there.
        let mut two = Two { ahead_us: 60_000_000, ..Two::new(false) };
        assert!(!two.clocks.clock.is_set());
        two.round(0);
        assert_eq!(two.clocks.clock.ahead_us(), 60_000_000);
        // After a full stop only the logs know.
        let mut two = Two::new(false);
        two.clocks.clock.update(Timestamp::from_micros(two.true_us + 60_000_000));
        two.round(0);
        assert!(two.clocks.clock.latest() >= two.clocks.clock.last());
        assert!(two.clocks.note().unwrap().contains("ahead of"));
    }

    #[test]
    fn n9_a_node_that_starts_takes_the_time_of_nodes_out_of_service() {
        let two = Two::new(false);
        let news = News {
            node: NodeId(2),
            wall_us: two.true_us,
            ahead_us: -43_000_000,
            out_of_service: true,
            ..News::default()
        };
        two.clocks.measure(&news, two.wall.monotonic_ns());
        two.clocks.judge();
        assert_eq!(two.clocks.clock.ahead_us(), -43_000_000);
    }

    #[test]
    fn n9_nodes_that_start_together_wait_a_moment_for_a_running_one() {
        let two = Two::new(false);
        let news = News { node: NodeId(2), wall_us: two.true_us, out_of_service: true, ..News::default() };
        two.clocks.measure(&news, two.wall.monotonic_ns());
        two.clocks.judge();
        assert!(two.clocks.is_out());
        two.wall.advance(Duration::from_micros(LEAD_AWAITED_US));
        two.clocks.judge();
        assert!(!two.clocks.is_out());
    }

    #[test]
    fn n9_time_goes_on_from_a_floor_that_lies_ahead() {
        let mut two = Two::new(false);
        two.round(0);
        let floor = Timestamp::from_micros(two.true_us + 600_000_000);
        two.clocks.logged(floor);
        two.round(0);
        assert!(two.clocks.clock.physical() >= floor);
    }

    #[test]
    fn a_silent_source_ends_in_no_service() {
        for alone in [true, false] {
            let mut two = Two::new(alone);
            two.round(0);
            assert_eq!(two.clocks.fault(), None);
            two.wall.set_error_us(125_001);
            two.round(0);
            assert!(two.clocks.fault().unwrap().contains("--clock-error-max"));
            two.wall.set_error_us(125_000);
            two.round(0);
            assert_eq!(two.clocks.fault(), None);
        }
    }

    #[test]
    fn alone_nobody_can_tell() {
        let mut two = Two::new(true);
        two.round(10_000_000);
        assert_eq!((two.clocks.fault(), two.clocks.note()), (None, None));
        two.round(0);
        assert_eq!(two.clocks.fault(), None);
        assert!(two.clocks.note().unwrap().contains("goes on from where it stood, 10000 ms ahead"));
    }
}
