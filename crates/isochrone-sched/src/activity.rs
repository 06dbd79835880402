//! What a session does and holds, as others may see it: `pg_stat_activity`, `isochrone.sessions`.
//!
//!     the session, its executor, its memory accounts ──▶ Activity ◀── who asks: another session, an operator
//!
//! * [`Activity::watch`] polls a statement. It counts the time on a processor, and knows since when the statement waits.
//! * [`Activity::waits_for`] names the next wait. One that nobody names is for the answer of a shard.
//! * [`Activity::memory`] is a gauge: each of the session's memory accounts adds what it takes and subtracts what it
//!   gives back.
//!
//! The session never waits for who looks: all but the texts are atomics, and the lock around the texts is held for single
//! assignments. What is read may be some microseconds old, and its parts of different moments.
//!
//! Not here: limits. Memory is bounded by `isochrone_base::memory`, time by the session's timeouts.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use isochrone_base::TxnId;
use isochrone_base::memory::{Account, Budget};
use isochrone_base::trace::{Context, Kind, Span};
use isochrone_env::{Clock, Env};
use isochrone_types::EPOCH_2000_US;

use super::tally::Tally;
use super::{CancelHandle, Latencies};

/// Bytes of a statement's text that others see, as `track_activity_query_size` says; the rest is cut off.
pub const QUERY_BYTES_MAX: usize = 1_023;

/// Warnings of one statement that wait for its end; further ones are dropped.
const WARNINGS_MAX: usize = 1_000;

/// Shorter waits get no span.
const TRACED_WAIT_NS_MIN: u64 = 1_000_000;
/// The role of work for which nobody has logged in.
pub const NO_ROLE: u32 = u32::MAX;

/// What a session can wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Wait {
    /// The client's next message.
    ClientRead,
    /// The client, which does not read its answer.
    ClientWrite,
    /// A table that is being changed, or used while this session wants to change it.
    Table,
    /// A row that another transaction has locked.
    Row,
    /// An advisory lock.
    Advisory,
    /// The end of `pg_sleep`.
    Sleep,
    /// The pause before a statement is run again after a conflict.
    Retry,
    /// COMMIT: the logs of a quorum.
    Commit,
    /// The answer of a shard.
    Shard,
    /// Its turn on a processor.
    Processor,
    /// Room for another transaction on an overloaded node.
    Admission,
}

impl Wait {
    /// All of them. Other nodes know a wait by its place here, so a new one goes last.
    pub const ALL: [Wait; 11] = [
        Wait::ClientRead,
        Wait::ClientWrite,
        Wait::Table,
        Wait::Row,
        Wait::Advisory,
        Wait::Sleep,
        Wait::Retry,
        Wait::Commit,
        Wait::Shard,
        Wait::Processor,
        Wait::Admission,
    ];

    /// Whether it is a wait for another session's lock.
    pub fn is_for_lock(self) -> bool {
        matches!(self, Wait::Table | Wait::Row | Wait::Advisory)
    }

    /// `wait_event_type` and `wait_event`: PostgreSQL's where it has the same wait.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Wait::ClientRead => ("Client", "ClientRead"),
            Wait::ClientWrite => ("Client", "ClientWrite"),
            Wait::Table => ("Lock", "relation"),
            Wait::Row => ("Lock", "tuple"),
            Wait::Advisory => ("Lock", "advisory"),
            Wait::Sleep => ("Timeout", "PgSleep"),
            Wait::Retry => ("Timeout", "ConflictRetry"),
            Wait::Commit => ("IPC", "ShardCommit"),
            Wait::Shard => ("IPC", "ShardReply"),
            Wait::Processor => ("IPC", "ProcessorTurn"),
            Wait::Admission => ("IPC", "Admission"),
        }
    }
}

/// Where a session stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// Outside of a transaction, waiting for its client.
    Idle,
    /// Running a statement.
    Active,
    /// In a block, waiting for its client.
    InTransaction,
    /// In a failed block, waiting for its client.
    Aborted,
}

impl State {
    /// All of them. Other nodes know a state by its place here, so a new one goes last.
    pub const ALL: [State; 4] = [State::Idle, State::Active, State::InTransaction, State::Aborted];

    /// As `pg_stat_activity.state` says it.
    pub fn name(self) -> &'static str {
        match self {
            State::Idle => "idle",
            State::Active => "active",
            State::InTransaction => "idle in transaction",
            State::Aborted => "idle in transaction (aborted)",
        }
    }
}

/// A session at one moment. Times are microseconds since 2000.
#[derive(Clone, Debug)]
pub struct SessionEntry {
    /// Its number, as clients see it.
    pub pid: i32,
    /// The name under which it logged in.
    pub user: String,
    /// The role that logged in.
    pub role: u32,
    /// Database.
    pub database: String,
    /// `application_name`.
    pub application: String,
    /// Where the client is; `None` inside of this process.
    pub client: Option<SocketAddr>,
    /// The client uses TLS.
    pub encrypted: bool,
    /// Whether it runs a statement, and whether it is in a block.
    pub state: State,
    /// The owner of its row locks.
    pub txn: Option<TxnId>,
    /// `deadlock_timeout`.
    pub deadlock_timeout: Duration,
    /// The statement that runs or ran last, cut to [`QUERY_BYTES_MAX`].
    pub query: Arc<str>,
    /// When the session began.
    pub started: i64,
    /// When its transaction began, if it has one.
    pub transaction_started: Option<i64>,
    /// When the statement in `query` began.
    pub query_started: Option<i64>,
    /// When `state` was reached.
    pub state_changed: i64,
    /// What it waits for, and for how long; `None`: it is on a processor.
    pub wait: Option<(Wait, Duration)>,
    /// Time that its statements kept a thread.
    pub processor: Duration,
    /// Bytes that its memory accounts hold.
    pub memory: usize,
    /// The COPY that it runs.
    pub copy: Option<Arc<CopyProgress>>,
    /// The index that it fills.
    pub index: Option<Arc<IndexProgress>>,
    /// The stream of a slot that it sends.
    pub stream: Option<StreamProgress>,
}

/// How far a COPY is: a row of `pg_stat_progress_copy`.
#[derive(Default, Debug)]
pub struct CopyProgress {
    /// FROM rather than TO.
    pub from: bool,
    /// Oid of the table; 0 for a query.
    pub table: u32,
    /// Bytes received or sent.
    pub bytes: AtomicU64,
    /// Rows copied.
    pub rows: AtomicU64,
    /// Rows that WHERE left out.
    pub excluded: AtomicU64,
    /// Rows that ON_ERROR left out. It stays 0 before cluster version 4.
    pub skipped: AtomicU64,
}

/// How far the consumer of a slot has come: a row of `pg_stat_replication`.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamProgress {
    /// The stream has caught up with the present.
    pub is_live: bool,
    /// The LSN up to which all was sent.
    pub sent: u64,
    /// What the consumer says that it has received; 0 until it says so.
    pub written: u64,
    /// The same for what it has stored.
    pub flushed: u64,
    /// The same for what it has applied.
    pub applied: u64,
    /// When it said so, in microseconds since 2000.
    pub reply_time: Option<i64>,
}

/// How far an index is filled: a row of `pg_stat_progress_create_index`.
#[derive(Debug)]
pub struct IndexProgress {
    /// Oid of the table.
    pub table: u32,
    /// Id of the index within the table.
    pub index: u32,
    /// Others write the table meanwhile.
    pub online: bool,
    /// Rows that were read.
    pub rows: AtomicU64,
}

struct Shown {
    role: u32,
    copy: Weak<CopyProgress>,
    index: Weak<IndexProgress>,
    stream: Option<StreamProgress>,
    application: String,
    client: Option<SocketAddr>,
    state: State,
    query: Arc<str>,
    transaction_started: Option<i64>,
    query_started: Option<i64>,
    state_changed: i64,
    deadlock_timeout: Duration,
    cancel_secret: Option<Box<[u8]>>,
    warnings: Vec<String>,
    latencies: Latencies,
}

/// See the file's head.
pub struct Activity {
    /// The client uses TLS.
    pub encrypted: std::sync::atomic::AtomicBool,
    /// `log_lock_waits`.
    pub logs_lock_waits: std::sync::atomic::AtomicBool,
    pid: i32,
    user: String,
    database: String,
    started: i64,
    tally: Mutex<Tally>,
    clock: Arc<dyn Clock>,
    cancel: Arc<CancelHandle>,
    shown: Mutex<Shown>,
    memory: Arc<AtomicUsize>,
    budget: Arc<Budget>,
    /// Nanoseconds of the polls that have ended.
    ran_ns: AtomicU64,
    /// Nanoseconds of the waits of its statements that have ended, by [`Wait`].
    waited_ns: [AtomicU64; Wait::ALL.len()],
    /// The monotonic clock when the running poll began; 0: none runs.
    poll_ns: AtomicU64,
    /// The monotonic clock when the wait began.
    wait_ns: AtomicU64,
    /// The wait in the lowest byte; above it a number that differs from wait to wait.
    wait: AtomicU64,
    /// The halves of its transaction's id; zeros without one. Halves of two ids name no transaction.
    txn: [AtomicU64; 2],
}

impl Activity {
    /// For work that belongs to no session.
    pub fn detached(env: &Env) -> Arc<Activity> {
        Activity::new(0, "", "", env.clock.clone(), Arc::default(), env.memory.clone())
    }

    /// Of a session that begins now.
    pub fn new(
        pid: i32,
        user: &str,
        database: &str,
        clock: Arc<dyn Clock>,
        cancel: Arc<CancelHandle>,
        budget: Arc<Budget>,
    ) -> Arc<Activity> {
        let now = since_2000(&*clock);
        let shown = Shown {
            role: NO_ROLE,
            copy: Weak::new(),
            index: Weak::new(),
            stream: None,
            application: String::new(),
            client: None,
            state: State::Idle,
            query: "".into(),
            transaction_started: None,
            query_started: None,
            state_changed: now,
            deadlock_timeout: Duration::ZERO,
            cancel_secret: None,
            warnings: Vec::new(),
            latencies: Latencies::default(),
        };
        Arc::new(Activity {
            encrypted: false.into(),
            logs_lock_waits: false.into(),
            tally: Mutex::default(),
            pid,
            user: user.to_string(),
            database: database.to_string(),
            started: now,
            wait_ns: AtomicU64::new(clock.monotonic_ns()),
            clock,
            cancel,
            shown: Mutex::new(shown),
            memory: Arc::default(),
            budget,
            ran_ns: AtomicU64::new(0),
            waited_ns: Default::default(),
            poll_ns: AtomicU64::new(0),
            wait: AtomicU64::new(Wait::ClientRead as u64),
            txn: Default::default(),
        })
    }

    /// The session's number.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    fn shown(&self) -> MutexGuard<'_, Shown> {
        self.shown.lock().expect("assignments do not panic")
    }

    /// Bytes that the session holds: see the file's head.
    pub fn memory(&self) -> &Arc<AtomicUsize> {
        &self.memory
    }

    /// An account for something that the session holds.
    pub fn account(&self) -> Account {
        self.budget.account_in(&self.memory)
    }

    /// What it has counted. Others take the lock only to collect that.
    #[inline]
    pub fn tally(&self) -> MutexGuard<'_, Tally> {
        isochrone_base::sync::lock(&self.tally)
    }

    /// If it waits for a lock: a number that differs from wait to wait.
    pub fn lock_wait(&self) -> Option<u64> {
        Some(self.wait.load(Relaxed)).filter(|word| wait_of(*word).is_for_lock())
    }

    /// How to break off its statement.
    pub fn cancel(&self) -> &Arc<CancelHandle> {
        &self.cancel
    }

    /// Records the role that logged in.
    pub fn set_role(&self, role: u32) {
        self.shown().role = role;
    }

    /// `application_name` was set.
    pub fn set_application(&self, name: String) {
        self.shown().application = name;
    }

    /// Where the client is.
    pub fn set_client(&self, client: SocketAddr) {
        self.shown().client = Some(client);
    }

    /// `deadlock_timeout` was set.
    pub fn set_deadlock_timeout(&self, timeout: Duration) {
        self.shown().deadlock_timeout = timeout;
    }

    /// Records the secret that its client puts in cancel requests.
    pub fn set_cancel_secret(&self, secret: &[u8]) {
        self.shown().cancel_secret = Some(secret.into());
    }

    /// Breaks off the running statement if this is the session's secret, and says whether it is.
    pub fn cancel_with(&self, secret: &[u8]) -> bool {
        // The time of the comparison must not tell how many bytes are right.
        let is_right = self.shown().cancel_secret.as_deref().is_some_and(|own| {
            let difference = own.iter().zip(secret).fold(0, |sum, (a, b)| sum | (a ^ b));
            own.len() == secret.len() && std::hint::black_box(difference) == 0
        });
        if is_right {
            self.cancel.cancel();
        }
        is_right
    }

    /// Its transaction has begun or ended.
    pub fn set_transaction(&self, txn: Option<TxnId>) {
        let id = txn.map_or(0, |txn| txn.0);
        self.txn[0].store((id >> 64) as u64, Relaxed);
        self.txn[1].store(id as u64, Relaxed);
    }

    fn transaction(&self) -> Option<TxnId> {
        let id = u128::from(self.txn[0].load(Relaxed)) << 64 | u128::from(self.txn[1].load(Relaxed));
        (id != 0).then_some(TxnId(id))
    }

    /// Keeps a warning for the client until the statement ends.
    pub fn warn(&self, message: String) {
        let warnings = &mut self.shown().warnings;
        if warnings.len() < WARNINGS_MAX {
            warnings.push(message);
        }
    }

    /// As [`Activity::warn`], unless the statement has given this warning already.
    pub fn warn_once(&self, message: String) {
        if !self.shown().warnings.contains(&message) {
            self.warn(message);
        }
    }

    /// The warnings since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.shown().warnings)
    }

    /// A COPY begins. Others see it for as long as the result lives.
    pub fn begins_copy(&self, from: bool, table: u32) -> Arc<CopyProgress> {
        let progress = Arc::new(CopyProgress { from, table, ..CopyProgress::default() });
        self.shown().copy = Arc::downgrade(&progress);
        progress
    }

    /// The same for the filling of an index.
    pub fn begins_index(&self, table: u32, index: u32, online: bool) -> Arc<IndexProgress> {
        let progress = Arc::new(IndexProgress { table, index, online, rows: AtomicU64::new(0) });
        self.shown().index = Arc::downgrade(&progress);
        progress
    }

    /// Shows how far its stream has come, or that it has none.
    pub fn set_stream(&self, progress: Option<StreamProgress>) {
        self.shown().stream = progress;
    }

    /// A statement begins.
    pub fn begins(&self, query: &Arc<str>) {
        let query = match query.len() {
            0..=QUERY_BYTES_MAX => query.clone(),
            _ => query[..query.floor_char_boundary(QUERY_BYTES_MAX)].into(),
        };
        let now = since_2000(&*self.clock);
        let mut shown = self.shown();
        shown.query = query;
        shown.state = State::Active;
        shown.transaction_started.get_or_insert(now);
        (shown.query_started, shown.state_changed) = (Some(now), now);
    }

    /// The statement has ended, or waits for data of the client (then `state` is still [`State::Active`]).
    pub fn stands(&self, state: State) {
        let now = since_2000(&*self.clock);
        let mut shown = self.shown();
        if let (State::Active, Some(began)) = (shown.state, shown.query_started)
            && state != State::Active
        {
            shown.latencies.record(u64::try_from(now - began).unwrap_or(0));
        }
        (shown.state, shown.state_changed) = (state, now);
        if state == State::Idle {
            shown.transaction_started = None;
        }
    }

    /// Polls a piece of the session's work to its end, or until it is dropped. One at a time.
    pub fn watch<F: Future>(&self, work: F) -> impl Future<Output = F::Output> {
        self.watch_in(None, work)
    }

    /// The same within a trace, which gets a span for each longer wait.
    pub async fn watch_in<F: Future>(&self, trace: Option<Context>, work: F) -> F::Output {
        let mut work = pin!(work);
        let (mut named, mut paused_ns) = (None, 0);
        self.name(Wait::Shard);
        let _idle = OnDrop(|| {
            self.name(Wait::ClientRead);
            self.poll_ns.store(0, Relaxed);
            self.wait_ns.store(self.clock.monotonic_ns(), Relaxed);
        });
        poll_fn(|cx| {
            let began = self.clock.monotonic_ns();
            if let Some(wait) = named {
                let (wait, ns) = (wait_of(wait), began.saturating_sub(paused_ns));
                self.waited_ns[wait as usize].fetch_add(ns, Relaxed);
                if trace.is_some()
                    && ns >= TRACED_WAIT_NS_MIN
                    && let Some(mut span) =
                        Span::begin(trace, Kind::Internal, &format!("wait {}", wait.names().1))
                {
                    span.0.start_ns = span.0.start_ns.saturating_sub(ns);
                }
            }
            self.poll_ns.store(began.max(1), Relaxed);
            let poll = match trace {
                Some(trace) => trace.enter(|| work.as_mut().poll(cx)),
                None => work.as_mut().poll(cx),
            };
            let now = self.clock.monotonic_ns();
            self.ran_ns.fetch_add(now.saturating_sub(self.poll_ns.load(Relaxed)), Relaxed);
            paused_ns = now;
            let wait = self.wait.load(Relaxed);
            // A named wait goes on although a timer or a cancel woke the session; shards answer many times.
            if named != Some(wait) || wait & 0xff == Wait::Shard as u64 {
                named = Some(wait);
                self.wait_ns.store(now, Relaxed);
            }
            self.poll_ns.store(0, Relaxed);
            poll
        })
        .await
    }

    /// Blocks the thread in `wait`, in the middle of a poll: that is no time on a processor.
    pub fn blocked(&self, wait: impl FnOnce()) {
        let (began, now) = (self.poll_ns.swap(0, Relaxed), self.clock.monotonic_ns());
        self.wait_ns.store(now, Relaxed);
        if began == 0 {
            return wait();
        }
        self.ran_ns.fetch_add(now.saturating_sub(began), Relaxed);
        wait();
        let ended = self.clock.monotonic_ns();
        self.waited_ns[Wait::Processor as usize].fetch_add(ended.saturating_sub(now), Relaxed);
        self.poll_ns.store(ended.max(1), Relaxed);
    }

    /// Nanoseconds that its statements kept a thread, without the poll that runs.
    pub fn ran_ns(&self) -> u64 {
        self.ran_ns.load(Relaxed)
    }

    /// Another thread has worked for its statement for so many nanoseconds.
    pub fn add_processor_time(&self, ns: u64) {
        self.ran_ns.fetch_add(ns, Relaxed);
    }

    /// Adds the microseconds of its statements: `CPU`, and each wait by its event.
    pub fn add_times(&self, to: &mut std::collections::BTreeMap<&'static str, u64>) {
        for (stage, ns) in self
            .waited_ns()
            .map(|(wait, ns)| (wait.names().1, ns))
            .into_iter()
            .chain([("CPU", self.ran_ns())])
        {
            *to.entry(stage).or_default() += ns / 1_000;
        }
    }

    /// The durations of its statements that have ended.
    pub fn latencies(&self) -> Latencies {
        self.shown().latencies
    }

    /// For how long its statements have waited for each thing, in nanoseconds.
    pub fn waited_ns(&self) -> [(Wait, u64); Wait::ALL.len()] {
        Wait::ALL.map(|wait| (wait, self.waited_ns[wait as usize].load(Relaxed)))
    }

    /// The same in the order of [`Wait::ALL`].
    #[inline]
    pub fn read_waits(&self, into: &mut [u64; Wait::ALL.len()]) {
        into.iter_mut().zip(&self.waited_ns).for_each(|(to, ns)| *to = ns.load(Relaxed));
    }

    /// Waits until the guard is dropped are for this.
    pub fn waits_for(&self, wait: Wait) -> Waiting<'_> {
        Waiting { activity: self, before: self.name(wait) }
    }

    /// Names the next wait, and gives what was named before. Only the session itself does that.
    fn name(&self, wait: Wait) -> Wait {
        let before = self.wait.load(Relaxed);
        self.wait.store(((before >> 8) + 1) << 8 | wait as u64, Relaxed);
        wait_of(before)
    }

    /// The session as it is now.
    pub fn entry(&self) -> SessionEntry {
        let (wait, wait_ns) = (wait_of(self.wait.load(Relaxed)), self.wait_ns.load(Relaxed));
        let (ran, poll_ns) = (self.ran_ns.load(Relaxed), self.poll_ns.load(Relaxed));
        let now = self.clock.monotonic_ns();
        let running = if poll_ns == 0 { 0 } else { now.saturating_sub(poll_ns) };
        let waited = Duration::from_nanos(now.saturating_sub(wait_ns));
        let shown = self.shown();
        SessionEntry {
            pid: self.pid,
            user: self.user.clone(),
            role: shown.role,
            database: self.database.clone(),
            application: shown.application.clone(),
            client: shown.client,
            encrypted: self.encrypted.load(Relaxed),
            state: shown.state,
            txn: self.transaction(),
            deadlock_timeout: shown.deadlock_timeout,
            query: shown.query.clone(),
            started: self.started,
            transaction_started: shown.transaction_started,
            query_started: shown.query_started,
            state_changed: shown.state_changed,
            wait: (poll_ns == 0).then_some((wait, waited)),
            processor: Duration::from_nanos(ran + running),
            memory: self.memory.load(Relaxed),
            copy: shown.copy.upgrade(),
            index: shown.index.upgrade(),
            stream: shown.stream,
        }
    }
}

fn since_2000(clock: &dyn Clock) -> i64 {
    clock.wall().now_us as i64 - EPOCH_2000_US
}

fn wait_of(word: u64) -> Wait {
    Wait::ALL.into_iter().find(|w| *w as u64 == word & 0xff).unwrap_or(Wait::Shard)
}

/// See [`Activity::waits_for`].
#[must_use = "the wait is named for as long as this lives"]
pub struct Waiting<'a> {
    activity: &'a Activity,
    before: Wait,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.activity.name(self.before);
    }
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[cfg(test)]
mod tests {
    use isochrone_env::fake::TokioClock;

    use super::*;

    fn activity() -> Arc<Activity> {
        Activity::new(
            7,
            "ann",
            "isochrone",
            Arc::new(TokioClock::new(1_700_000_000_000_000)),
            Arc::default(),
            Budget::unlimited(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_has_a_name_and_a_length() {
        let a = activity();
        assert_eq!(a.entry().wait, Some((Wait::ClientRead, Duration::ZERO)));
        let work = a.watch(async {
            assert_eq!(a.entry().wait, None);
            let _row = a.waits_for(Wait::Row);
            {
                let _sleep = a.waits_for(Wait::Sleep);
                // Woken several times within one wait.
                tokio::time::sleep(Duration::from_secs(2)).await;
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        });
        let look = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            assert_eq!(a.entry().wait, Some((Wait::Sleep, Duration::from_secs(4))));
            tokio::time::sleep(Duration::from_secs(4)).await;
            assert_eq!(a.entry().wait, Some((Wait::Row, Duration::from_secs(3))));
        };
        tokio::join!(work, look);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(a.entry().wait, Some((Wait::ClientRead, Duration::from_secs(1))));
    }

    #[tokio::test(start_paused = true)]
    async fn states_have_their_times_and_texts_their_bound() {
        let a = activity();
        let start = a.entry().started;
        tokio::time::advance(Duration::from_micros(5)).await;
        a.begins(&"BEGIN".into());
        a.stands(State::InTransaction);
        tokio::time::advance(Duration::from_micros(5)).await;
        let long = "é".repeat(QUERY_BYTES_MAX);
        a.begins(&long.as_str().into());
        let e = a.entry();
        assert_eq!((e.transaction_started, e.query_started), (Some(start + 5), Some(start + 10)));
        assert_eq!((e.state, e.query.len()), (State::Active, QUERY_BYTES_MAX - 1));
        a.stands(State::Idle);
        assert_eq!((a.entry().transaction_started, a.entry().state), (None, State::Idle));
    }
}
