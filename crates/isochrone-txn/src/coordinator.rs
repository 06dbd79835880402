//! One node's coordinator: what its transactions share, and how requests reach shards.
//!
//! Every request to a shard may be repeated (each is idempotent), so a lost answer is met by asking again,
//! a bounded number of times and for a bounded time. What is left when that ends is told apart here once:
//! *nothing was done* is only what a shard says of itself ([`api::Error::NotServed`],
//! [`api::Error::NotLeader`]); silence is *unknown*.
//!
//! Invariant LR10: a request for a lock fails soon if no leader serves it. Its waits in the queues of
//! successive leaders share one timeout.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{RangeSet, Timestamp, TxnId, bank};
use isochrone_clock::Hlc;
use isochrone_env::{Random, Timer};
use isochrone_kv::{Error, Gateway};
use isochrone_shard::api::{self, BoxFuture, ReadSpan, ShardClient};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::config::Config;
use crate::congestion::CongestionWindow;
use crate::contention::{HotIndexes, HotRows};
use crate::gate::{self, WriteGate, Writing};
use crate::metrics::Metrics;
use crate::retry::Backoff;

/// Attempts of a request that nobody serves, while the node is cut off.
const CUT_OFF_ATTEMPTS_MAX: u32 = 4;

/// Validations that one transaction sends at the same time; the others wait for a place.
const VALIDATIONS_MAX: usize = 64;
/// Nothing waits longer for a clock (R5, R23, R24). Between clocks that agree, waits are well below it; one
/// that were longer is for a clock that was set back meanwhile.
pub const CLOCK_WAIT_MAX: Duration = Duration::from_secs(1);
/// Who waits for a clock looks at it at least this often: it may have been set.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A request for a lock is not sent again after no leader has served it for this long.
const UNSERVED_MAX: Duration = Duration::from_secs(6);
/// Queues that one request for a lock may wait in. It fails when the last one ends.
const QUEUES_MAX: u32 = 64;

/// On its way into the logs a staged piece is there several times. So much of the memory that transactions
/// may hold is under way at once, one part in so many; other pieces wait.
const STAGED_PART: usize = 8;

/// Counts the bytes of staged pieces that are under way, in KiB.
struct Staging {
    room: Semaphore,
    kib: u32,
}

impl Staging {
    fn new(bytes: usize) -> Staging {
        let kib = (bytes >> 10).clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Staging { room: Semaphore::new(kib), kib: u32::try_from(kib).unwrap_or(u32::MAX) }
    }
}

/// Learns for placement what the requests to shards do not show.
pub trait AppendSampler: Send + Sync {
    /// A row of a table without a primary key has this number, and would follow the written key `host`.
    fn note_append(&self, txn: TxnId, table: u32, number: i64, host: &[u8]);
}

/// The state that all transactions of one node share.
pub struct Coordinator {
    pub(crate) client: Arc<dyn ShardClient>,
    pub(crate) clock: Arc<Hlc>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) timer: Arc<dyn Timer>,
    pub(crate) backoff: Backoff,
    pub(crate) config: Config,
    pub(crate) metrics: Metrics,
    pub(crate) runtime: Handle,
    pub(crate) unfinished: Arc<Semaphore>,
    pub(crate) follow_ups: crate::commit::FollowUps,
    staging: Staging,
    pub(crate) window: CongestionWindow,
    gate: OnceLock<Arc<dyn WriteGate>>,
    pub(crate) gateway: OnceLock<Arc<dyn Gateway>>,
    /// Some zone has strict constraints, so the gateway is asked before each write.
    has_strict_zones: AtomicBool,
    pub(crate) sampler: OnceLock<Arc<dyn AppendSampler>>,
    broken: OnceLock<(&'static str, String)>,
    pub(crate) commits: std::sync::atomic::AtomicU64,
    /// See [`Coordinator::set_cut_off`].
    is_cut_off: AtomicBool,
    pub(crate) backlogs: crate::changes::Backlogs,
    pub(crate) temporary: crate::temporary::TemporaryTables,
    pub(crate) hot_rows: HotRows,
    pub(crate) hot_indexes: HotIndexes,
    /// Rows that comparisons mostly find changed, in columns that were not read.
    pub(crate) changing: HotRows,
}

impl Coordinator {
    /// A coordinator for this node. Must be called inside the tokio runtime that shall carry what commits
    /// leave to do after their answer. Refuses a configuration that cannot work.
    pub fn new(
        client: Arc<dyn ShardClient>,
        clock: Arc<Hlc>,
        random: Arc<dyn Random>,
        timer: Arc<dyn Timer>,
        config: Config,
    ) -> Result<Arc<Coordinator>, Error> {
        config.validate().map_err(Error::Internal)?;
        Ok(Arc::new(Coordinator {
            client,
            clock,
            backoff: Backoff::new(timer.clone(), random.clone(), config.backoff_min, config.backoff_max),
            random,
            timer,
            metrics: Metrics::new(),
            runtime: Handle::current(),
            unfinished: Arc::new(Semaphore::new(config.unfinished_max)),
            staging: Staging::new(config.memory.limit() / STAGED_PART),
            window: CongestionWindow::new(config.staging.parallel),
            follow_ups: Default::default(),
            gate: OnceLock::new(),
            gateway: OnceLock::new(),
            has_strict_zones: AtomicBool::new(false),
            sampler: OnceLock::new(),
            broken: OnceLock::new(),
            commits: 0.into(),
            is_cut_off: AtomicBool::new(false),
            backlogs: Default::default(),
            temporary: Default::default(),
            hot_rows: HotRows::default(),
            hot_indexes: HotIndexes::default(),
            changing: HotRows::default(),
            config,
        }))
    }

    /// Says whether any zone has strict constraints.
    pub fn set_strict_zones(&self, exist: bool) {
        self.has_strict_zones.store(exist, Ordering::Release);
    }

    /// See [`Gateway::place`]. Without strict constraints it is one atomic load.
    #[inline]
    pub(crate) fn place<'k>(
        &self,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) -> Option<BoxFuture<'static, Result<(), Error>>> {
        self.has_strict_zones.load(Ordering::Acquire).then(|| self.gateway.get()?.place(&mut keys))?
    }

    /// Makes all commits pass a gate. Only the first call counts.
    pub fn set_gate(&self, gate: Arc<dyn WriteGate>) {
        let _only_the_first = self.gate.set(gate);
    }

    /// Only the first call counts.
    pub fn set_sampler(&self, sampler: Arc<dyn AppendSampler>) {
        let _only_the_first = self.sampler.set(sampler);
    }

    /// See [`gate::pass`].
    pub(crate) async fn begin_write(&self) -> Option<Writing> {
        let gate = self.gate.get().filter(|_| !bank::has("coordinator-ignores-its-promise"))?;
        Some(gate::pass(&**gate).await)
    }

    /// Transactions with writes that it has committed.
    pub fn commits(&self) -> u64 {
        self.commits.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The node's clock.
    pub fn clock(&self) -> &Arc<Hlc> {
        &self.clock
    }

    /// The pauses between attempts, for [`crate::retry::retry`].
    pub fn backoff(&self) -> &Backoff {
        &self.backoff
    }

    /// A new attempt's id: random, so never used again (section 1).
    pub(crate) fn new_txn_id(&self) -> TxnId {
        TxnId(self.random.next_u128())
    }

    /// An answer that cannot be, by the protocol: loud, counted, and nothing is made of it.
    pub(crate) fn found_broken(&self, txn: TxnId, invariant: &'static str, what: &str) {
        self.metrics.broken.increment(1);
        tracing::error!(%txn, invariant, what, "broken invariant of the commit protocol");
        let _only_the_first = self.broken.set((invariant, format!("{txn}: {what}")));
    }

    /// The first answer that cannot be, if there ever was one: the invariant's id, and what was seen.
    pub fn broken(&self) -> Option<&(&'static str, String)> {
        self.broken.get()
    }

    /// Waits until a staged piece of so many bytes may leave. One that is larger than all the room goes
    /// alone.
    pub(crate) async fn room_to_stage(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).saturating_add(1).min(self.staging.kib);
        // Nobody closes it.
        self.staging.room.acquire_many(kib).await.ok()
    }

    /// Begins a request with many rows in a task of its own, so that a leaseholder on this node evaluates it while the
    /// caller makes the next one. Dropped, the request is given up like one that is on its way to another node.
    pub(crate) fn in_task<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        request: F,
    ) -> impl Future<Output = Result<T, Error>> + use<T, F> {
        let mut task = tokio::task::JoinSet::new();
        task.spawn_on(request, &self.runtime);
        async move {
            match task
                .join_next()
                .await
                .expect("it has a task")
                .map_err(tokio::task::JoinError::try_into_panic)
            {
                Ok(answer) => answer,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Err(Err(_)) => Err(Error::Unavailable("the node is stopping".into())),
            }
        }
    }

    /// Commits of several pieces that are under way.
    pub fn memory_usage(&self) -> MemoryUsage {
        let max = self.config.unfinished_max;
        let entries = max.saturating_sub(self.unfinished.available_permits());
        MemoryUsage::counted("txn.commits_unfinished", entries, max, 0)
    }

    /// The upper end of the uncertainty window of a snapshot at `ts` (R5): the whole last microsecond counts,
    /// so that comparing microseconds is enough for R23.
    pub(crate) fn uncertain_to(&self, ts: Timestamp) -> Timestamp {
        let configured = u64::try_from(self.config.uncertainty.as_micros()).unwrap_or(u64::MAX);
        match self.clock.uncertainty_us().max(configured) {
            _ if self.clock.is_exact() || bank::has("uncertainty-ignored") => ts,
            0 => ts,
            us => Timestamp::from_micros(ts.micros().saturating_add(us).saturating_add(1)).prev(),
        }
    }

    /// Waits while the clock is behind, by what `behind_us` says. Answers for how long, in microseconds;
    /// `Err`: it was still behind by so much after [`CLOCK_WAIT_MAX`].
    async fn wait_while(&self, behind_us: impl Fn(&Hlc) -> u64) -> Result<u64, u64> {
        let mut behind = behind_us(&self.clock);
        if behind == 0 {
            return Ok(0);
        }
        let began_ns = self.clock.monotonic_ns();
        loop {
            self.timer.sleep(Duration::from_micros(behind).min(CLOCK_POLL_INTERVAL)).await;
            behind = behind_us(&self.clock);
            let waited = Duration::from_nanos(self.clock.monotonic_ns().saturating_sub(began_ns));
            if behind == 0 {
                return Ok(waited.as_micros() as u64);
            }
            if waited >= CLOCK_WAIT_MAX {
                self.metrics.clock_gave_up.increment(1);
                tracing::warn!(
                    behind_ms = behind / 1_000,
                    "this node's clock is behind what it has committed or read, and is not waited for any longer: was it set?"
                );
                return Err(behind);
            }
        }
    }

    /// R23: waits until `c` is not ahead of the latest time it can be now. Past [`CLOCK_WAIT_MAX`] it costs
    /// freshness: who begins at another node may not see `c` yet.
    pub(crate) async fn wait_for(&self, c: Timestamp) {
        let _as_long_as_may_be =
            self.wait_while(|clock| c.micros().saturating_sub(clock.latest().micros())).await;
    }

    /// R24: waits until `c` lies certainly in the past. Answers for how long, in microseconds.
    ///
    /// # Errors
    /// It does not within [`CLOCK_WAIT_MAX`]: nothing can be promised about the order of what is at `c`. The
    /// text says so.
    pub(crate) async fn wait_past(&self, c: Timestamp) -> Result<u64, String> {
        let waited = self.wait_while(|clock| match clock.earliest() {
            earliest if earliest > c => 0,
            earliest => c.micros().saturating_sub(earliest.micros()).saturating_add(1),
        });
        let us = waited.await.map_err(|behind_us| {
            format!(
                "this node's clock is {} ms behind {c}, which no external transaction waits for",
                behind_us / 1_000
            )
        })?;
        if us > 0 {
            self.metrics.clock_wait.record(us as f64 / 1e6);
        }
        Ok(us)
    }

    /// Waits until this node's own guess of the time is at least `ts`.
    pub(crate) async fn wait_physical(&self, ts: Timestamp) {
        let _as_long_as_may_be =
            self.wait_while(|clock| ts.micros().saturating_sub(clock.physical().micros())).await;
    }

    /// While the node is cut off and serves stale reads, it soon gives up on a shard that nobody serves.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// Sends a request until it is answered with something else than "not here" or silence: at most
    /// `attempts_max` times. `moved` is asked after each "not here" and ends the attempts when it says so.
    pub(crate) async fn attempts<T, Fut>(
        &self,
        mut send: impl FnMut() -> Fut,
        moved: impl Fn() -> bool,
    ) -> Result<T, api::Error>
    where
        Fut: Future<Output = Result<T, api::Error>>,
    {
        let mut attempt = 0;
        // Once an attempt may have had an effect, a later "nothing was done" says nothing about it.
        let mut silent = None;
        loop {
            let error = match send().await {
                Err(
                    e @ (api::Error::Ambiguous(_) | api::Error::NotServed(_) | api::Error::NotLeader { .. }),
                ) => e,
                Err(e) => return Err(e),
                Ok(answer) => return Ok(answer),
            };
            let not_served = matches!(error, api::Error::NotServed(_) | api::Error::NotLeader { .. });
            if !not_served {
                silent = Some(error.clone());
            }
            attempt += 1;
            let is_hopeless = attempt >= CUT_OFF_ATTEMPTS_MAX
                && silent.is_none()
                && self.is_cut_off.load(Ordering::Relaxed);
            if attempt >= self.config.attempts_max || is_hopeless || (not_served && moved()) {
                return Err(silent.unwrap_or(error));
            }
            self.metrics.resent.increment(1);
            self.backoff.wait(attempt - 1).await;
        }
    }

    /// As [`Coordinator::attempts`] for a lock, whose wait may outlast many leaders (LR10). `send` gets the
    /// time for which it may wait for the holders.
    ///
    /// A failure does not show whether the request was in a queue. So the next attempts wait for no holder,
    /// and the request joins a queue again only when a leader has answered that the row is busy.
    pub(crate) async fn lock_attempts<T, Fut>(
        &self,
        wait_max: Duration,
        send: impl Fn(Duration) -> Fut,
    ) -> Result<T, api::Error>
    where
        Fut: Future<Output = Result<T, api::Error>>,
    {
        let began_ns = self.clock.monotonic_ns();
        let elapsed = || Duration::from_nanos(self.clock.monotonic_ns().saturating_sub(began_ns));
        let mut queues_left = if bank::has("waiter-runs-out-of-attempts") { 8 } else { QUEUES_MAX };
        let mut wait_left = wait_max;
        loop {
            match send(wait_left).await {
                Err(api::Error::Ambiguous(_) | api::Error::NotServed(_) | api::Error::NotLeader { .. })
                    if queues_left > 1 =>
                {
                    queues_left -= 1
                }
                Err(api::Error::LockTimeout(waited)) if waited == wait_left => break,
                answer => return answer,
            }
            // Beyond its timeout, the request cannot have been in a queue.
            let deadline = elapsed().min(wait_max) + UNSERVED_MAX;
            let is_over = || elapsed() >= deadline && !bank::has("unserved-lock-has-no-deadline");
            self.metrics.resent.increment(1);
            self.backoff.wait(0).await;
            match self.attempts(|| send(Duration::ZERO), is_over).await {
                Err(api::Error::LockTimeout(_)) => {}
                answer => return answer,
            }
            if !bank::has("lock-timeout-starts-again") {
                wait_left = wait_max.saturating_sub(elapsed());
            }
            if wait_left.is_zero() {
                break;
            }
        }
        Err(api::Error::LockTimeout(wait_max))
    }

    /// As [`Coordinator::attempts`], and silence for longer than `answer_wait_max` is
    /// [`api::Error::Ambiguous`].
    pub(crate) async fn answer<T, Fut>(
        &self,
        send: impl FnMut() -> Fut,
        moved: impl Fn() -> bool,
    ) -> Result<T, api::Error>
    where
        Fut: Future<Output = Result<T, api::Error>>,
    {
        let wait_max = self.config.answer_wait_max;
        tokio::select! {
            biased;
            answer = self.attempts(send, moved) => answer,
            () = self.timer.sleep(wait_max) => Err(api::Error::Ambiguous(format!("no answer within {wait_max:?}"))),
        }
    }

    /// As [`Coordinator::answer`] for a bulk write, which its leader may hold back (TH10). Without an answer or a leader,
    /// it is sent again so many times. A copy finds the record of the first (R3).
    pub(crate) async fn patient_answer<T, Fut>(
        &self,
        mut resends: usize,
        mut send: impl FnMut() -> Fut,
        moved: impl Fn() -> bool,
    ) -> Result<T, api::Error>
    where
        Fut: Future<Output = Result<T, api::Error>>,
    {
        loop {
            match self.answer(&mut send, &moved).await {
                Err(api::Error::Ambiguous(_)) if resends > 0 => {}
                Err(api::Error::NotLeader { .. } | api::Error::NotServed(_)) if resends > 0 && !moved() => {}
                answer => return answer,
            }
            resends -= 1;
        }
    }

    /// R10 on any number of shards at once: all answers are heard. `Err(Conflict)`: something changed.
    pub(crate) async fn validate(
        &self,
        txn: TxnId,
        spans: Vec<ReadSpan>,
        ts: Timestamp,
    ) -> Result<(), api::Error> {
        use futures_util::stream::{StreamExt, iter};
        if spans.is_empty() {
            return Ok(());
        }
        let groups = self.by_shard(spans);
        if let [(_, _)] = groups.as_slice() {
            let spans = groups.into_iter().flat_map(|(_, spans)| spans).collect();
            return self.validate_on_one(txn, spans, ts).await;
        }
        let all = groups.into_iter().map(|(_, spans)| self.validate_on_one(txn, spans, ts));
        let mut answers = iter(all.collect::<Vec<_>>()).buffer_unordered(VALIDATIONS_MAX);
        let mut result = Ok(());
        while let Some(answer) = answers.next().await {
            match (&result, answer) {
                // A conflict is certain; it is the answer whatever else went wrong.
                (_, Err(e @ api::Error::Conflict(_))) => return Err(e),
                (Ok(()), Err(e)) => result = Err(e),
                _ => {}
            }
        }
        result
    }

    /// The same, one step after the other.
    pub(crate) async fn validate_steps(
        &self,
        txn: TxnId,
        steps: Vec<Vec<ReadSpan>>,
        ts: Timestamp,
    ) -> Result<(), api::Error> {
        for (step, spans) in steps.into_iter().enumerate() {
            if step > 0 {
                tokio::task::yield_now().await;
            }
            self.validate(txn, spans, ts).await?;
        }
        Ok(())
    }

    /// Boxed because a shard that was split in the meantime makes this recurse, over smaller spans.
    fn validate_on_one(
        &self,
        txn: TxnId,
        spans: Vec<ReadSpan>,
        ts: Timestamp,
    ) -> BoxFuture<'_, Result<(), api::Error>> {
        /// Spans in one request: the shard is locked while it records them.
        const SPANS_MAX: usize = 4_096;
        Box::pin(async move {
            if spans.len() > SPANS_MAX {
                for some in spans.chunks(SPANS_MAX) {
                    self.validate(txn, some.to_vec(), ts).await?;
                    tokio::task::yield_now().await;
                }
                return Ok(());
            }
            let split = || self.by_shard(spans.clone()).len() > 1;
            let answer = self.answer(|| self.client.validate(txn, spans.clone(), ts), split).await;
            match answer {
                Err(api::Error::NotServed(_) | api::Error::NotLeader { .. }) if split() => {
                    self.validate(txn, spans, ts).await
                }
                other => other,
            }
        })
    }

    /// Cuts spans by shard, in key order; each group lies within the ranges in front of it.
    pub(crate) fn by_shard(&self, mut spans: Vec<ReadSpan>) -> Vec<(RangeSet, Vec<ReadSpan>)> {
        spans.sort_unstable_by(|a, b| a.range.cmp(&b.range));
        let mut out: Vec<(RangeSet, Vec<ReadSpan>)> = Vec::new();
        for span in spans {
            if let Some((shard, group)) = out.last_mut()
                && shard.contains_range(&span.range)
            {
                group.push(span);
                continue;
            }
            let parts = self.client.route(&span.range).into_iter().map(|range| range.intersect(&span.range));
            for range in parts.filter(|range| !range.is_empty()) {
                let part = ReadSpan { range, seen: span.seen };
                match out.iter_mut().find(|(shard, _)| shard.contains_range(&part.range)) {
                    Some((_, group)) => group.push(part),
                    None => out.push((self.client.shard_ranges(&part.range.start), vec![part])),
                }
            }
        }
        out
    }
}

/// What a shard's refusal of a read or validation means for the transaction: nothing of it has been
/// committed.
pub fn not_committed(error: api::Error) -> Error {
    match error {
        api::Error::Conflict(why) => Error::Serialization(why),
        api::Error::Uncertain(ts) => {
            Error::Serialization(format!("a row changed at {ts} while it was read").into())
        }
        api::Error::Deadlock => Error::Deadlock,
        api::Error::LockTimeout(waited) => Error::LockTimeout(waited),
        e @ api::Error::BelowThreshold { .. } => Error::SnapshotTooOld(e.to_string()),
        e @ api::Error::NotLeader { .. } => Error::Unavailable(e.to_string()),
        api::Error::NotServed(why) | api::Error::Ambiguous(why) => Error::Unavailable(why),
        api::Error::Invalid(why) => Error::Internal(why),
        api::Error::Stopped(why) => Error::Stopped(why),
        api::Error::OutOfMemory(e) => Error::OutOfMemory(e),
    }
}
