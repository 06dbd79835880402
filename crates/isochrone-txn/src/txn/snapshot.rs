//! The timestamp at which a transaction reads, and its uncertainty window. A rollback leaves both as they
//! are.
//!
//! Invariants
//!   X5  A transaction at a given timestamp ([`Snapshot::At`], [`Snapshot::Settled`]) reads at that timestamp
//!       only, has no window, and neither writes nor locks: so nothing can move or abort it (R8).
//!   X6  An external transaction reads at or above its clock's `latest`, without a window, and nothing that
//!       was committed at or above its clock's `earliest` is in an answer (R24): the wait is here, below
//!       everything that could send it.
//!   X8  A snapshot of the present answers nothing once the clock has leapt ahead of it by more than
//!       [`LEAP_MAX_US`], beyond the time that has passed: other nodes' time was that far ahead, so its
//!       window may not cover what they had acknowledged. While this node's own time may be behind (H8), the
//!       window is wider by as much, also for an external transaction.
//!   OB1  An observed snapshot lies above all that a node had acknowledged when it answered a round that
//!       began after the snapshot was asked for (CM5). If all nodes have answered, it has no window, so no
//!       read moves it.
//!   OB5  A SERIALIZABLE transaction whose first statement writes needs no observation. Its snapshot can fail
//!       to move only if something that it has read has changed, and then its COMMIT would fail too.

use isochrone_base::{Timestamp, bank, version};
use isochrone_kv::{self as kv, Error, StatementSnapshot};
use isochrone_shard::api::{Observation, ReadAs};

use super::context::Context;

/// X8: more than clocks within their bounds differ by.
const LEAP_MAX_US: u64 = 1_000_000;

pub(super) struct Snapshot {
    ts: Timestamp,
    uncertain_to: Timestamp,
    /// See [`StatementSnapshot::observed`].
    observed: Timestamp,
    /// Nothing was read or locked since the snapshot was taken, and it was not observed.
    is_unused: bool,
    /// OB5.
    owes_observation: bool,
    /// Where the running statement of READ COMMITTED began; its reads are those known at or above this.
    statement_ts: Timestamp,
    /// X8: the last snapshot that was taken, and when by the monotonic clock.
    taken: (Timestamp, u64),
    /// The first read waits until the clock shows this ([`kv::Snapshot::Settled`]).
    not_before: Option<Timestamp>,
}

impl Snapshot {
    /// The first snapshot, and the reason if nothing may be read at it.
    pub fn begin(cx: &Context) -> (Snapshot, Option<Error>) {
        let coordinator = &cx.coordinator;
        let clock_is_set = coordinator.clock.is_set();
        let taken_ns = coordinator.clock.monotonic_ns();
        let (mut not_before, mut failed) = (None, None);
        let (ts, uncertain_to) = match cx.options.snapshot {
            kv::Snapshot::Now => cx.present(),
            kv::Snapshot::At(ts) => {
                let now = coordinator.clock.now();
                // Of another node's clock, maybe: then it is past soon.
                not_before = (ts > now).then_some(ts);
                if ts > coordinator.uncertain_to(now) {
                    failed = Some(Error::Internal(format!("a snapshot at {ts}, which is in the future")));
                }
                (ts, ts)
            }
            kv::Snapshot::Settled => {
                let now = coordinator.clock.now();
                let settled = coordinator.uncertain_to(now);
                not_before = (settled > now).then_some(settled);
                (settled, settled)
            }
        };
        // H7: until then `now` is only the highest timestamp in this node's logs, and a snapshot there would
        // be stale.
        if !clock_is_set {
            failed =
                Some(Error::Unavailable("this node's clock was not compared with the others yet".into()));
        }

        let snapshot = Snapshot {
            ts,
            uncertain_to,
            observed: Timestamp::MIN,
            is_unused: true,
            owes_observation: false,
            statement_ts: ts,
            taken: (ts, taken_ns),
            not_before,
        };
        (snapshot, failed)
    }

    pub fn ts(&self) -> Timestamp {
        self.ts
    }

    pub fn statement_ts(&self) -> Timestamp {
        self.statement_ts
    }

    pub fn has_window(&self) -> bool {
        self.uncertain_to > self.ts
    }

    pub fn who(&self, cx: &Context) -> ReadAs {
        ReadAs { observed: self.observed, ..cx.who(self.ts, self.uncertain_to) }
    }

    /// Takes a new snapshot of the present.
    pub fn renew(&mut self, cx: &Context) {
        let taken_ns = cx.coordinator.clock.monotonic_ns();
        (self.ts, self.uncertain_to) = cx.present();
        (self.taken, self.statement_ts) = ((self.ts, taken_ns), self.ts);
        (self.observed, self.is_unused) = (Timestamp::MIN, true);
    }

    /// R5. The caller has validated its reads up to there (X2).
    pub fn advance(&mut self, to: Timestamp) {
        self.ts = to;
    }

    /// Gives it the window of a later present, which no observation has narrowed.
    pub fn reopen_window(&mut self, uncertain_to: Timestamp) {
        (self.uncertain_to, self.observed) = (uncertain_to, Timestamp::MIN);
    }

    pub fn cap_window(&mut self, to: Timestamp) {
        self.uncertain_to = self.uncertain_to.min(to).max(self.ts);
    }

    pub fn statement(&self) -> StatementSnapshot {
        StatementSnapshot {
            read_ts: self.ts,
            uncertain_to: self.uncertain_to.max(self.ts),
            observed: self.observed,
        }
    }

    pub fn resume(&mut self, StatementSnapshot { read_ts, uncertain_to, observed }: StatementSnapshot) {
        (self.ts, self.statement_ts, self.uncertain_to) = (read_ts, read_ts, uncertain_to);
        (self.observed, self.is_unused) = (observed, false);
    }

    pub fn mark_used(&mut self) {
        self.is_unused = false;
    }

    /// May it be read without [`Snapshot::settle`]?
    pub fn is_settled(&self) -> bool {
        self.not_before.is_none()
    }

    /// Waits until the clock has reached it.
    pub async fn settle(&mut self, cx: &Context) {
        if let Some(ts) = self.not_before {
            cx.coordinator.wait_physical(ts).await;
            self.not_before = None;
        }
    }

    /// OB5.
    pub fn postpone_observation(&mut self) {
        // Once it has written, the snapshot cannot simply be taken anew.
        self.owes_observation |=
            std::mem::take(&mut self.is_unused) && !bank::has("observation-never-made-up");
    }

    /// Must the clocks be observed now? Either way, no observation is owed afterwards.
    pub fn begin_observation(&mut self, cx: &Context, has_written: bool) -> bool {
        let is_due = std::mem::take(&mut self.owes_observation) && !has_written || self.is_unused;
        is_due && self.has_window() && cx.options.external.is_none() && cx.has(version::CONCURRENCY)
    }

    /// Moves it up without validation, if nothing depends on it yet.
    pub fn advance_if_unused(&mut self, to: Timestamp) {
        if self.is_unused {
            // The window keeps its end: what was acknowledged before the round began lies below that.
            (self.ts, self.statement_ts, self.uncertain_to) = (to, to, self.uncertain_to.max(to));
        }
    }

    /// OB1. The snapshot has reached that of the observation.
    pub fn end_observation(&mut self, observation: &Observation) {
        (self.observed, self.is_unused) = (observation.at, false);
        if bank::has("window-cut-anew") {
            self.observed = Timestamp::MIN;
        } else if observation.is_complete {
            self.uncertain_to = self.ts;
        }
    }

    /// X8. Every answer of a leaseholder has brought its clock along.
    fn check_leap(&self, cx: &Context) -> Result<(), Error> {
        let clock = &cx.coordinator.clock;
        let (taken, taken_ns) = self.taken;
        let ahead_us = clock.last().micros().saturating_sub(taken.micros());
        let alone = clock.is_exact() || cx.coordinator.config.uncertainty.is_zero();
        if ahead_us <= LEAP_MAX_US || alone || matches!(cx.options.snapshot, kv::Snapshot::At(_)) {
            return Ok(());
        }
        let passed_us = clock.monotonic_ns().saturating_sub(taken_ns) / 1_000;
        // Wall clocks are corrected meanwhile.
        if ahead_us <= passed_us + passed_us / 50 + LEAP_MAX_US {
            return Ok(());
        }
        Err(Error::Serialization(
            "this node's time was behind the cluster's when the snapshot was taken".into(),
        ))
    }

    /// R24: an answer of an external transaction leaves only when everything in it lies certainly in the
    /// past: who begins after the answer was heard reads above it.
    pub async fn before_answer(&self, cx: &Context, newest: Timestamp) -> Result<(), Error> {
        self.check_leap(cx)?;
        if let Some(waits) = &cx.options.external
            && !bank::has("external-readers-do-not-wait")
        {
            waits.add_read(cx.coordinator.wait_past(newest).await.map_err(Error::Unavailable)?);
        }
        Ok(())
    }
}
