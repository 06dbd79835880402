//! The hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014).
//!
//! A timestamp is wall-clock microseconds with a logical counter below. The clock never issues a timestamp twice and
//! never one below what it was told of by [`Hlc::update`], so causes have lower timestamps than their effects
//! even where clocks disagree; while clocks agree, timestamps are close to true time.
//!
//! Invariants
//!   H1  [`Hlc::now`] is strictly increasing over the life of the process, on all threads.
//!   H2  After `update(t)`, every `now()` is above `t`.
//!   H3  The physical time of an unguarded clock never runs backwards: when the wall clock is set back, time
//!       goes on with the monotonic clock from where it stood. So nobody waits for a clock that was put
//!       right.
//!   H6  A guarded clock ([`Hlc::guard`]) does not follow a wall clock that leaps against the monotonic one, either way: it
//!       goes on from where it stood. So a clock that is set far ahead on a running node gets into no timestamp, from where it
//!       would be in every node's clock. When somebody who compared it with other clocks says that the wall clock is right as
//!       it is now ([`Hlc::go_on`]), time stays ahead of it by what it was set ([`Hlc::ahead_us`]), or behind it: nodes of
//!       one cluster agree about that, and none of them jumps.
//!   H7  Nothing may be served by a guarded clock before [`Hlc::begin`], which says how far time is ahead of the wall clock in
//!       the cluster. Until then no timestamp is made of the wall clock, which may be wrong.
//!   H8  A wall clock that has leapt ahead may be the right one: the monotonic clock may have stood still or run slow. Until other
//!       clocks have settled that, physical time may be behind by the leap ([`Hlc::behind_max_us`]), and readers allow for it.
//!   H9  Between leaps, the physical time of a guarded clock is the wall clock plus [`Hlc::ahead_us`]: the
//!       two values that other nodes check. So it follows small steps, backward ones too. Backward steps
//!       since the last check ([`Hlc::confirm`]) count together, and are a leap when their sum is large
//!       enough for one.
//!
//! Over restarts: the caller starts the clock with the highest timestamp that the node's logs hold (leases' read
//! limits, commit and prepare timestamps, closed timestamps). That is the persisted upper bound: a timestamp above
//! every logged read limit was never served to anyone, and one above every logged write was never written, so issuing it
//! again repeats nothing (commit protocol R1; see ADR 3).
//!
//! What breaks if the clock's error bound is wrong: freshness (a reader may miss a commit acknowledged elsewhere
//! just before). Serializability, atomicity and durability do not depend on it.
#![forbid(unsafe_code)]

pub mod bugs;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use isochrone_base::{Timestamp, bank};
use isochrone_env::Clock;

/// A node's clock. Shared by reference counting; all calls are wait-free but for a compare-and-swap.
pub struct Hlc {
    clock: Arc<dyn Clock>,
    /// The highest timestamp issued or observed.
    last: AtomicU64,
    /// The highest timestamp of a write that this node has applied or committed.
    written: AtomicU64,
    /// Unguarded, physical time is never below this plus what the monotonic clock has gone on since
    /// `base_monotonic_ns`.
    base_wall_us: AtomicU64,
    base_monotonic_ns: u64,
    /// H6: how far the wall clock may leap; 0: as far as it likes.
    leap_max_us: AtomicU64,
    /// What the wall clock showed when it was last followed, less what the monotonic clock had gone on by then.
    followed_us: AtomicI64,
    /// The same of physical time: where it goes on from while the wall clock has leapt.
    stood_us: AtomicI64,
    /// What physical time is ahead of the wall clock by. Changed before `followed_us`: until then `stood_us` counts.
    ahead_us: AtomicI64,
    /// H9: what `followed_us` was when other clocks last agreed with the wall clock.
    confirmed_us: AtomicI64,
    /// H7.
    is_set: AtomicBool,
    is_exact: AtomicBool,
}

/// Of a clock that is followed, what it showed is noted when it has moved by this much, so that not every reading writes.
const NOTE_US: u64 = 1_000;
/// Two looks at the clocks that lie further apart are not of one moment.
const MOMENT_NS: u64 = 5_000_000;
/// Looks for two of one moment; on a machine that is so busy the last two must do.
const LOOKS_MAX: u32 = 10;

impl Hlc {
    /// Starts above `floor`, the highest timestamp that the node's logs hold.
    pub fn new(clock: Arc<dyn Clock>, floor: Timestamp) -> Hlc {
        let base_wall_us = clock.wall().now_us.max(floor.micros());
        let base_monotonic_ns = clock.monotonic_ns();
        Hlc {
            clock,
            last: AtomicU64::new(floor.0),
            written: AtomicU64::new(floor.0),
            base_wall_us: AtomicU64::new(base_wall_us),
            base_monotonic_ns,
            leap_max_us: AtomicU64::new(0),
            followed_us: AtomicI64::new(base_wall_us.cast_signed()),
            stood_us: AtomicI64::new(base_wall_us.cast_signed()),
            ahead_us: AtomicI64::new(0),
            confirmed_us: AtomicI64::new(base_wall_us.cast_signed()),
            is_set: AtomicBool::new(true),
            is_exact: AtomicBool::new(false),
        }
    }

    /// From now on leaps of the wall clock beyond this are not followed (H6), and [`Hlc::begin`] must be called (H7).
    pub fn guard(&self, leap_max: Duration) {
        self.is_set.store(false, Ordering::Release);
        self.stand(0);
        self.leap_max_us.store(u64::try_from(leap_max.as_micros()).unwrap_or(u64::MAX), Ordering::Release);
    }

    /// As [`Hlc::guard`], for a clock that is in use: time goes on as it is.
    pub fn guard_in_use(&self, leap_max: Duration) {
        if self.leap_max_us.load(Ordering::Acquire) == 0 {
            self.stand(self.ahead_us());
            self.leap_max_us
                .store(u64::try_from(leap_max.as_micros()).unwrap_or(u64::MAX), Ordering::Release);
        }
    }

    /// A node that is alone is by definition right about the time: its clock has no error.
    pub fn set_exact(&self, exact: bool) {
        self.is_exact.store(exact, Ordering::Release);
    }

    /// See [`Hlc::set_exact`].
    pub fn is_exact(&self) -> bool {
        self.is_exact.load(Ordering::Acquire)
    }

    fn error_us(&self, reading: isochrone_env::ClockReading) -> u64 {
        if self.is_exact() { 0 } else { reading.error_us }
    }

    /// H7: the wall clock is right, and time in the cluster is ahead of it by this. Before anything is served, so that time may
    /// run back here; timestamps do not (H1).
    pub fn begin(&self, ahead_us: i64) {
        self.stand(ahead_us);
        self.is_set.store(true, Ordering::Release);
    }

    /// H7. An atomic load.
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    fn stand(&self, ahead_us: i64) {
        let shown = self.wall_shown_us();
        let stood = shown.saturating_add(ahead_us);
        self.ahead_us.store(ahead_us, Ordering::Release);
        self.stood_us.store(stood, Ordering::Release);
        self.followed_us.store(shown, Ordering::Release);
        self.confirmed_us.store(shown, Ordering::Release);
        self.base_wall_us.store(stood.max(0).cast_unsigned(), Ordering::Release);
    }

    /// H6: the wall clock was set, and is right as it is now. Time goes on from where it stood.
    pub fn go_on(&self) {
        let shown = self.wall_shown_us();
        // In this order no reader ever takes one without the other.
        self.ahead_us.store(self.stood_us.load(Ordering::Acquire).saturating_sub(shown), Ordering::Release);
        self.followed_us.store(shown, Ordering::Release);
        self.confirmed_us.store(shown, Ordering::Release);
    }

    /// H9: other clocks agree with the wall clock, so the small steps that it has made were right.
    pub fn confirm(&self) {
        let (reading, elapsed_us) = self.look();
        self.physical_at(reading.now_us, elapsed_us); // follows the latest step
        self.confirmed_us.store(self.followed_us.load(Ordering::Acquire), Ordering::Release);
    }

    /// Has a wall clock that shows this leapt, in one step (H6) or in several backward ones (H9)?
    fn is_leap(&self, shown: i64, followed: i64, leap_max: u64) -> bool {
        shown.abs_diff(followed) > leap_max
            || shown.saturating_add_unsigned(leap_max) < self.confirmed_us.load(Ordering::Acquire)
    }

    /// Time in the cluster is ahead of the wall clock by this; less than it is here changes nothing.
    pub fn raise_ahead(&self, ahead_us: i64) {
        self.ahead_us.fetch_max(ahead_us, Ordering::AcqRel);
        self.stood_us.fetch_max(self.wall_shown_us().saturating_add(ahead_us), Ordering::AcqRel);
    }

    /// H6: by how much the wall clock has leapt and is not followed; 0 for a clock that follows.
    pub fn leapt_us(&self) -> i64 {
        let (shown, followed) = (self.wall_shown_us(), self.followed_us.load(Ordering::Acquire));
        let leap_max = self.leap_max_us.load(Ordering::Relaxed);
        if leap_max > 0 && self.is_leap(shown, followed, leap_max) {
            shown.saturating_sub(followed)
        } else {
            0
        }
    }

    /// H8: by how much physical time may be behind, beyond the clock's error bound. 0 almost always. To be asked before the
    /// timestamp is taken that it is about.
    pub fn behind_max_us(&self) -> u64 {
        if self.is_exact()
            || self.leap_max_us.load(Ordering::Relaxed) == 0
            || bank::has("leap-is-taken-for-wrong")
        {
            return 0;
        }
        self.leapt_us().max(0).cast_unsigned()
    }

    /// How far physical time is ahead of the wall clock, because the latter was set; negative: behind.
    pub fn ahead_us(&self) -> i64 {
        if self.leap_max_us.load(Ordering::Relaxed) > 0 {
            return match self.leapt_us() {
                0 => self.ahead_us.load(Ordering::Acquire),
                _ => self.stood_us.load(Ordering::Acquire).saturating_sub(self.wall_shown_us()),
            };
        }
        let (reading, elapsed_us) = self.look();
        let physical = self.physical_at(reading.now_us, elapsed_us);
        physical.cast_signed().saturating_sub(reading.now_us.cast_signed())
    }

    /// What the wall clock shows, less what the monotonic clock has gone on by: the same as long as neither is touched.
    pub fn wall_shown_us(&self) -> i64 {
        let (reading, elapsed_us) = self.look();
        reading.now_us.cast_signed().saturating_sub(elapsed_us.cast_signed())
    }

    /// Both clocks at one moment: what lies between two looks is no leap.
    fn look(&self) -> (isochrone_env::ClockReading, u64) {
        let mut before_ns = self.clock.monotonic_ns();
        for _ in 1..LOOKS_MAX {
            let reading = self.clock.wall();
            let after_ns = self.clock.monotonic_ns();
            if after_ns.saturating_sub(before_ns) <= MOMENT_NS {
                return (reading, self.elapsed_us(before_ns));
            }
            before_ns = after_ns;
        }
        (self.clock.wall(), self.elapsed_us(self.clock.monotonic_ns()))
    }

    /// What the monotonic clock had gone on by at a reading of it.
    pub fn elapsed_us(&self, now_ns: u64) -> u64 {
        now_ns.saturating_sub(self.base_monotonic_ns) / 1_000
    }

    /// As if the clock had been started above `floor` now: what replaying the logs found. Unlike [`Hlc::update`],
    /// physical time goes on from there, so that commits do not wait for a wall clock that was set back (R23).
    pub fn raise(&self, floor: Timestamp) {
        self.update(floor);
        if self.leap_max_us.load(Ordering::Relaxed) > 0 {
            let wall_us = self.clock.wall().now_us.cast_signed();
            return self.raise_ahead(floor.micros().cast_signed().saturating_sub(wall_us));
        }
        let elapsed_us = self.elapsed_us(self.clock.monotonic_ns());
        self.base_wall_us.fetch_max(floor.micros().saturating_sub(elapsed_us), Ordering::AcqRel);
    }

    /// Physical time (H3, H9) and its error bound, in microseconds.
    fn physical_us(&self) -> (u64, u64) {
        let reading = self.clock.wall();
        let elapsed_us = self.elapsed_us(self.clock.monotonic_ns());
        (self.physical_at(reading.now_us, elapsed_us), self.error_us(reading))
    }

    fn physical_at(&self, wall_us: u64, elapsed_us: u64) -> u64 {
        let floor = self.base_wall_us.load(Ordering::Relaxed).saturating_add(elapsed_us);
        let leap_max = self.leap_max_us.load(Ordering::Relaxed);
        if leap_max == 0 {
            if wall_us > floor.saturating_add(NOTE_US) {
                // H3: this is where time goes on from, whatever the wall clock shows next.
                self.base_wall_us.fetch_max(wall_us.saturating_sub(elapsed_us), Ordering::AcqRel);
            }
            return wall_us.max(floor);
        }
        let shown = wall_us.cast_signed().saturating_sub(elapsed_us.cast_signed());
        let followed = self.followed_us.load(Ordering::Acquire);
        let stands = if self.is_leap(shown, followed, leap_max) {
            self.stood_us.load(Ordering::Acquire)
        } else {
            let stands = shown.saturating_add(self.ahead_us.load(Ordering::Acquire));
            if shown.abs_diff(followed) > NOTE_US {
                self.stood_us.store(stands, Ordering::Release);
                self.followed_us.store(shown, Ordering::Release);
            }
            stands
        };
        let physical = stands.saturating_add_unsigned(elapsed_us).max(0).cast_unsigned();
        if floor > physical && bank::has("clock-steps-add-up") { floor } else { physical }
    }

    /// This clock's own best guess of the time, without issuing a timestamp.
    pub fn physical(&self) -> Timestamp {
        Timestamp::from_micros(self.physical_us().0)
    }

    /// A new timestamp, above all before (H1, H2).
    pub fn now(&self) -> Timestamp {
        let physical = if self.is_set() { Timestamp::from_micros(self.physical_us().0).0 } else { 0 };
        let mut last = self.last.load(Ordering::Relaxed);
        loop {
            let next = physical.max(last + 1);
            match self.last.compare_exchange_weak(last, next, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return Timestamp(next),
                Err(seen) => last = seen,
            }
        }
    }

    /// Takes note of a timestamp from elsewhere (H2).
    pub fn update(&self, seen: Timestamp) {
        self.last.fetch_max(seen.0, Ordering::AcqRel);
    }

    /// As [`Hlc::update`], for the timestamp of a write that this node has applied or committed.
    pub fn update_written(&self, written: Timestamp) {
        self.update(written);
        self.written.fetch_max(written.0, Ordering::AcqRel);
    }

    /// The highest timestamp given to [`Hlc::update_written`]. It trails the clock by the time of a commit.
    pub fn written(&self) -> Timestamp {
        Timestamp(self.written.load(Ordering::Acquire))
    }

    /// The highest timestamp issued or observed so far, without issuing one.
    pub fn last(&self) -> Timestamp {
        Timestamp(self.last.load(Ordering::Acquire))
    }

    /// The latest that true time can be now: physical time plus the clock's error bound. Commits above it are answered
    /// only when it has caught up (R23).
    pub fn latest(&self) -> Timestamp {
        let (now, error) = self.physical_us();
        Timestamp::from_micros(now + error)
    }

    /// The earliest that true time can be now.
    pub fn earliest(&self) -> Timestamp {
        let (now, error) = self.physical_us();
        Timestamp::from_micros(now.saturating_sub(error))
    }

    /// The monotonic clock: nanoseconds since some fixed moment of this process. What leases are measured by (C7).
    pub fn monotonic_ns(&self) -> u64 {
        self.clock.monotonic_ns()
    }

    /// The width of the uncertainty window of a reader here, in microseconds (R5): how far ahead of this node's clock
    /// a timestamp can be that was already acknowledged elsewhere. 0 where this node's clock is the only one.
    pub fn uncertainty_us(&self) -> u64 {
        2 * self.error_us(self.clock.wall())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use isochrone_env::fake::ManualClock;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn stands_still_and_still_counts() {
        let clock = Arc::new(ManualClock::new(1_000));
        let hlc = Hlc::new(clock.clone(), Timestamp::MIN);
        let (a, b) = (hlc.now(), hlc.now());
        assert!(a < b && a.micros() == 1_000 && b.micros() == 1_000);
        clock.advance(Duration::from_micros(5));
        assert_eq!(hlc.now().micros(), 1_005);
        assert_eq!((hlc.latest().micros(), hlc.monotonic_ns()), (1_005, 5_000));
        clock.set_error_us(10);
        assert_eq!((hlc.earliest().micros(), hlc.latest().micros()), (995, 1_015));
        assert_eq!(hlc.uncertainty_us(), 20);
    }

    #[test]
    fn a_clock_set_back_repeats_nothing() {
        let clock = Arc::new(ManualClock::new(1_000_000));
        let hlc = Hlc::new(clock.clone(), Timestamp::from_micros(5_000_000));
        let a = hlc.now();
        assert!(a > Timestamp::from_micros(5_000_000));
        clock.set_wall_us(10);
        clock.advance(Duration::from_secs(1));
        assert_eq!(hlc.now().micros(), 6_000_000, "time goes on with the monotonic clock");
    }

    #[test]
    fn a_clock_that_was_ahead_and_is_put_right_keeps_nobody_waiting() {
        let clock = Arc::new(ManualClock::new(1_000_000));
        let hlc = Hlc::new(clock.clone(), Timestamp::MIN);
        clock.set_wall_us(86_401_000_000);
        let ahead = hlc.now();
        assert_eq!(ahead.micros(), 86_401_000_000);
        clock.set_wall_us(1_000_000);
        assert!(hlc.latest() >= Timestamp::from_micros(ahead.micros()), "it is past already");
        assert_eq!(hlc.ahead_us(), 86_400_000_000);
        clock.advance(Duration::from_secs(1));
        assert_eq!(hlc.now().micros(), 86_402_000_000);
    }

    #[test]
    fn a_floor_found_later_counts_the_same() {
        let clock = Arc::new(ManualClock::new(10));
        let hlc = Hlc::new(clock.clone(), Timestamp::MIN);
        clock.advance(Duration::from_secs(1));
        hlc.raise(Timestamp::from_micros(5_000_000));
        assert!(hlc.now() > Timestamp::from_micros(5_000_000));
        clock.advance(Duration::from_secs(1));
        assert_eq!(hlc.latest().micros(), 6_000_000);
    }

    #[test]
    fn a_leap_is_not_followed() {
        let clock = Arc::new(ManualClock::new(10_000_000));
        let hlc = Hlc::new(clock.clone(), Timestamp::MIN);
        hlc.guard(Duration::from_millis(250));
        assert!(!hlc.is_set() && hlc.now().micros() == 0, "H7");
        hlc.begin(0);
        clock.advance(Duration::from_secs(1));
        // Small steps are, either way.
        clock.set_wall_us(11_250_000);
        assert_eq!((hlc.now().micros(), hlc.leapt_us()), (11_250_000, 0));
        clock.set_wall_us(11_000_000);
        assert_eq!(hlc.physical().micros(), 11_000_000);
        for wrong in [3_600_000_000, 1] {
            clock.set_wall_us(wrong);
            assert_eq!(hlc.physical().micros(), 11_000_000, "it goes on from where it stood");
            assert_eq!(hlc.leapt_us(), wrong as i64 - 11_000_000);
            assert_eq!(hlc.ahead_us(), 11_000_000 - wrong as i64);
            assert!(hlc.now().micros() < 11_300_000);
        }
        clock.advance(Duration::from_secs(1));
        assert_eq!(hlc.physical().micros(), 12_000_000);
        // It is set right again.
        clock.set_wall_us(12_100_000);
        assert_eq!((hlc.physical().micros(), hlc.leapt_us(), hlc.ahead_us()), (12_100_000, 0, 0));
        // All clocks were set, and others say that this one is right: none of them jumps, either way.
        for set in [99_000_000, 50_000_000] {
            let before = hlc.physical().micros();
            clock.set_wall_us(set);
            hlc.go_on();
            assert_eq!((hlc.physical().micros(), hlc.leapt_us()), (before, 0));
            assert_eq!(hlc.ahead_us(), before as i64 - set as i64);
            // From now on it follows again.
            clock.set_wall_us(set + 100_000);
            assert_eq!(hlc.physical().micros(), before + 100_000);
        }
        // The others' time is further ahead.
        let ahead = hlc.ahead_us();
        hlc.raise_ahead(ahead - 1);
        assert_eq!(hlc.ahead_us(), ahead);
        hlc.raise_ahead(ahead + 1_000_000);
        assert_eq!(hlc.ahead_us(), ahead + 1_000_000);
        assert_eq!(hlc.physical().micros() as i64, 50_100_000 + ahead + 1_000_000);
    }

    fn guarded(wall_us: u64) -> (Arc<ManualClock>, Hlc) {
        let clock = Arc::new(ManualClock::new(wall_us));
        let hlc = Hlc::new(clock.clone(), Timestamp::MIN);
        hlc.guard(Duration::from_millis(250));
        hlc.begin(0);
        (clock, hlc)
    }

    #[test]
    fn h9_confirmed_steps_back_are_followed() {
        let (clock, hlc) = guarded(10_000_000);
        for step in 1..=20 {
            let (before, wall_us) = (hlc.now(), 10_000_000 - step * 100_000);
            clock.set_wall_us(wall_us);
            hlc.confirm();
            assert_eq!((hlc.physical().micros(), hlc.ahead_us(), hlc.leapt_us()), (wall_us, 0, 0));
            assert!(hlc.now() > before);
        }
    }

    #[test]
    fn h9_unconfirmed_steps_back_add_up_to_a_leap() {
        let (clock, hlc) = guarded(10_000_000);
        for step in 1..=20 {
            clock.set_wall_us(10_000_000 - step * 100_000);
            assert_eq!(hlc.physical().micros(), 10_000_000 - step.min(2) * 100_000);
            assert_eq!(hlc.leapt_us() < 0, step > 2);
        }
        hlc.go_on();
        assert_eq!((hlc.physical().micros(), hlc.ahead_us(), hlc.leapt_us()), (9_800_000, 1_800_000, 0));
    }

    #[test]
    fn h9_a_floor_is_part_of_the_lead_that_others_hear() {
        let (_clock, hlc) = guarded(10_000_000);
        hlc.raise(Timestamp::from_micros(10_700_000));
        hlc.raise(Timestamp::MIN);
        assert_eq!((hlc.physical().micros(), hlc.ahead_us()), (10_700_000, 700_000));
    }

    proptest! {
        #[test]
        fn monotone_whatever_happens(
            guarded: bool,
            steps in proptest::collection::vec((0u8..4, 0u64..10_000_000), 1..50),
        ) {
            let clock = Arc::new(ManualClock::new(1_000_000));
            let hlc = Hlc::new(clock.clone(), Timestamp::MIN);
            if guarded {
                hlc.guard(Duration::from_millis(250));
            }
            let mut last = Timestamp::MIN;
            for (what, n) in steps {
                match what {
                    0 => clock.advance(Duration::from_micros(n)),
                    1 => clock.set_wall_us(n),
                    2 if n % 2 == 0 => hlc.go_on(),
                    2 => hlc.begin(n as i64),
                    _ => {
                        let seen = Timestamp::from_micros(n);
                        hlc.update(seen);
                        prop_assert!(hlc.now() > seen);
                    }
                }
                let now = hlc.now();
                prop_assert!(now > last);
                last = now;
            }
        }
    }
}
