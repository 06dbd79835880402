//! A session's transaction.
//!
//! It is explicit after BEGIN, and otherwise implicit. Either kind begins in the store only when a statement
//! needs a snapshot. Modes, table locks and savepoints may come before that.
//!
//! Not here: what its end means for the session's other parts (`session::control`).

mod catalog;
pub(crate) mod commit;
pub(crate) mod conflicts;
mod cut_off;
pub(crate) mod locks;
mod modes;
pub(crate) mod older_snapshot;
pub(crate) mod parents;
mod past;
mod past_access;
pub(crate) mod savepoints;
mod snapshot;
mod timeout;

use std::ops::Range;
use std::sync::{Arc, Mutex};

use isochrone_base::Timestamp;
use isochrone_catalog::session_state::Characteristics;
use isochrone_catalog::settings::Settings;
use isochrone_ddl::DdlState;
use isochrone_exec::Host;
use isochrone_exec::constraints::checks::Checker;
use isochrone_exec::constraints::link_locks::LinkLocks;
use isochrone_gateway::locks::{Owner, TxnLocks};
use isochrone_gateway::temporary::TemporarySchema;
use isochrone_kv::{self as kv, BoxFuture, ClockWaits, Isolation, KvTxn, Snapshot, TxnOptions};
use isochrone_pgwire::face::TxnStatus;
use isochrone_syntax::ast::{TransactionControl, Utility};
use isochrone_types::{Error, SqlState};

use self::commit::run_actions;
use self::cut_off::StaleReads;
use self::older_snapshot::OlderSnapshot;
use self::parents::ScannedParents;
use self::past::PastReads;
use self::savepoints::Save;
use super::AsOf;
use super::context::SessionContext;
use super::deadline::Deadline;
use super::utility::Statement;

/// The running transaction, and what the last one has left for the next.
pub(crate) struct Transaction {
    ctx: Arc<SessionContext>,
    status: TxnStatus,
    modes: Characteristics,
    /// SET TRANSACTION has set the modes of an implicit transaction.
    overrides_defaults: bool,
    /// AS OF SYSTEM TIME as it was written, and the timestamp that it meant then.
    as_of: Option<(AsOf, Timestamp)>,
    /// `read_timestamp`, which is that of every transaction that asks for no other.
    session_as_of: Option<(AsOf, Timestamp)>,
    pub past: PastReads,
    /// They last as long as a moment of the past does.
    stale_reads: Option<Box<StaleReads>>,
    next: NextTxn,
    active: Option<ActiveTxn>,
    locks: TxnLocks,
    saves: Vec<Save>,
    /// As the last commit left it.
    temporary: Option<Arc<TemporarySchema>>,
    /// The highest timestamp of what this session has committed or read (R25, and for reads of replicas).
    seen: Timestamp,
    /// The timer of `transaction_timeout`.
    deadline: Mutex<Option<Deadline>>,
}

/// The modes before a statement, which `set_config` or a routine's ROLLBACK may change.
#[derive(Clone, Copy)]
pub(crate) struct ModesMark(Characteristics, bool);

/// The next transaction takes these over when it begins.
#[derive(Default)]
struct NextTxn {
    /// LOCK TABLE has run. This stays until the transaction ends.
    has_locked: bool,
    /// See `ActiveTxn::losses`.
    losses: Option<u64>,
    /// What it reads, where its first statement decides that.
    snapshot: Option<Snapshot>,
    /// See `ActiveTxn::own`.
    own: Option<Option<AsOf>>,
}

/// A transaction that has begun in the store.
pub(crate) struct ActiveTxn {
    pub kv: Box<dyn KvTxn>,
    pub isolation: Isolation,
    pub read_only: bool,
    pub owner: Owner,
    /// How often the schema lease had been lost when the transaction's first plan was made.
    losses: u64,
    pub ddl: DdlState,
    pub older: OlderSnapshot,
    pub scanned_parents: ScannedParents,
    /// R24: how long it waited for the clock.
    pub waits: Option<ClockWaits>,
    committed: kv::Committed,
    /// It reads at a given timestamp, and the schema must be the one of then.
    pub fixed: bool,
    /// An implicit transaction of one statement, which asked for what it reads; with its AS OF SYSTEM TIME, if it had one.
    own: Option<Option<AsOf>>,
    /// The highest commit timestamp that its notifications allow.
    pub notify_deadline: Timestamp,
    /// Statements that ran to their end.
    statements: u32,
    /// The store has given up on it.
    dead: bool,
}

impl ActiveTxn {
    /// Lends it to a plan that calls no routine.
    #[inline]
    pub fn host<'a>(&'a mut self, locks: LinkLocks<'a>) -> Host<'a> {
        Host::Txn(&mut *self.kv, &mut self.ddl.deferred, Some(locks))
    }
}

/// The error of a statement in a failed transaction (SE3).
pub(crate) fn aborted() -> Error {
    Error::new(
        SqlState::IN_FAILED_SQL_TRANSACTION,
        "current transaction is aborted, commands ignored until end of transaction block",
    )
}

/// The error of a statement that must have a transaction to itself.
pub(crate) fn inside_transaction(what: &str) -> Error {
    Error::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{what} cannot run inside a transaction block"))
}

impl Transaction {
    pub fn new(ctx: Arc<SessionContext>) -> Transaction {
        Transaction {
            status: TxnStatus::Idle,
            modes: Characteristics::default(),
            overrides_defaults: false,
            as_of: None,
            session_as_of: None,
            past: PastReads::default(),
            stale_reads: None,
            next: NextTxn::default(),
            active: None,
            locks: TxnLocks::new(ctx.pid),
            saves: Vec::new(),
            temporary: None,
            seen: Timestamp::MIN,
            deadline: Mutex::new(None),
            ctx,
        }
    }

    #[inline]
    pub fn status(&self) -> TxnStatus {
        self.status
    }

    /// Whether no BEGIN is in effect.
    #[inline]
    pub fn is_implicit(&self) -> bool {
        matches!(self.status, TxnStatus::Idle)
    }

    #[inline]
    pub fn has_failed(&self) -> bool {
        matches!(self.status, TxnStatus::Failed)
    }

    /// Whether it has begun in the store.
    #[inline]
    pub fn has_begun(&self) -> bool {
        self.active.is_some()
    }

    /// Whether the session is between transactions.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.is_implicit() && !self.has_begun()
    }

    #[inline]
    pub fn active(&self) -> Option<&ActiveTxn> {
        self.active.as_ref()
    }

    #[inline]
    pub fn active_mut(&mut self) -> Option<&mut ActiveTxn> {
        self.active.as_mut()
    }

    /// How many records the running transaction has taken from consumer groups.
    pub fn records_taken(&self) -> usize {
        self.active().map_or(0, |txn| txn.ddl.deferred.unread.taken())
    }

    /// Begins it in the store, for a statement that `arrived` then. `is_alone`: it will have no other.
    pub fn begin(&mut self, settings: &mut Settings, arrived: i64, is_alone: bool) {
        let isolation = self.isolation(settings);
        let snapshot = self.snapshot_to_read(settings, isolation);
        let fixed = matches!(snapshot, Snapshot::At(_));
        // A stale read that takes the present still cannot write, and its block has one snapshot.
        let is_stale_read = self.as_of.is_some() || self.next.own.flatten().is_some();
        let isolation = if self.as_of.is_some() && !fixed { Isolation::RepeatableRead } else { isolation };
        let read_only = self.read_only(settings) || fixed || is_stale_read;
        self.forget_past_access();
        let waits = (!fixed && settings.externally_consistent()).then(ClockWaits::default);
        let losses = self.next.losses.take().unwrap_or_else(|| self.ctx.db.catalog().losses());
        let max_ts = self.ctx.db.store().schema_lease();
        let mut options = TxnOptions {
            isolation,
            read_only: fixed || is_stale_read || self.stays_read_only(settings),
            max_ts,
            snapshot,
            external: waits.clone(),
            memory: Some(self.ctx.activity.memory().clone()),
            interactive: !self.is_implicit(),
            is_repeatable: is_alone,
            ..TxnOptions::default()
        };
        let committed = options.committed.clone();
        if let Some(wait) = settings.lock_timeout() {
            options.lock_wait_max = wait;
        }
        if self.is_implicit() {
            settings.set_transaction_time(arrived);
        }
        settings.eval().tids.begin(self.ctx.db.store().has_version(isochrone_base::version::CTID_PAGES));
        let kv = self.ctx.db.store().begin(options);
        let id = kv.id();
        settings.eval().tids.versions.begin(id.0 as u64, !self.is_implicit());
        self.ctx.activity.set_transaction(Some(id));
        self.active = Some(ActiveTxn {
            kv,
            isolation,
            read_only,
            owner: self.locks.owner(&self.ctx.db),
            losses,
            ddl: DdlState { isolation, temporary: self.temporary.clone(), ..DdlState::default() },
            older: OlderSnapshot::default(),
            scanned_parents: ScannedParents::default(),
            waits,
            committed,
            fixed,
            own: self.next.own.take(),
            notify_deadline: Timestamp::MAX,
            statements: 0,
            dead: false,
        });
        self.start_timer(settings);
        self.mark_early_savepoints();
    }

    /// A statement has run to its end.
    pub fn count_statement(&mut self) {
        if let Some(txn) = &mut self.active {
            txn.statements += 1;
        }
    }

    /// Is the running transaction over with the statement that began it?
    pub fn ends_with_its_statement(&self) -> bool {
        self.is_implicit() && self.active().is_some_and(|t| t.own.is_some())
    }

    /// Whether nothing has run in the transaction that a retry would have to repeat (SE2).
    pub fn is_first_statement(&self) -> bool {
        self.active().is_none_or(|txn| txn.statements == 0) && !self.has_savepoints() && !self.next.has_locked
    }

    /// For [`Transaction::undo_attempt`].
    #[inline]
    pub fn mark_modes(&self) -> ModesMark {
        ModesMark(self.modes, self.overrides_defaults)
    }

    /// SE4, for what outlasts [`Transaction::discard`] and a rollback to the statement's savepoint.
    pub fn undo_attempt(&mut self, before: ModesMark) {
        let Transaction {
            modes,
            overrides_defaults,
            // Those two undo these.
            stale_reads: _,
            next: _,
            active: _,
            locks: _,
            saves: _,
            deadline: _,
            // Only statements that are never run again change these, or a commit.
            status: _,
            as_of: _,
            session_as_of: _,
            temporary: _,
            // The next attempt reads the same moments of the past, and no older state than this one.
            past: _,
            seen: _,
            ctx: _,
        } = self;
        ModesMark(*modes, *overrides_defaults) = before;
    }

    /// Forgets what may have come before the transaction's snapshot.
    fn forget_early_state(&mut self) {
        (self.next.losses, self.next.has_locked) = (None, false);
        self.saves.clear();
    }

    /// Rolls it back in the store and releases its table locks. Its status and modes stay, for a retry.
    pub fn discard(&mut self) {
        self.forget_early_state();
        self.stale_reads = None;
        if self.status != TxnStatus::InBlock {
            self.stop_timer();
        }
        if let Some(txn) = self.active.take() {
            txn.kv.rollback();
            run_actions(&self.ctx.db, txn.ddl.on_rollback);
        }
        self.locks.release(&self.ctx.db);
    }

    /// Only statements that end the transaction may run in a failed one.
    pub fn check_failed(&self, statement: Option<&Statement>) -> Result<(), Error> {
        use TransactionControl::{Commit, Prepare, Rollback, RollbackTo};
        if !self.has_failed() {
            return Ok(());
        }
        match statement.map(Statement::utility) {
            None
            | Some(Some(Utility::Transaction(
                Commit { .. } | Prepare(_) | Rollback { .. } | RollbackTo(_),
            ))) => Ok(()),
            _ => Err(aborted()),
        }
    }

    /// Runs those deferred checks at these positions that need not wait any more, or `all` of them.
    pub async fn check_keys(
        &mut self,
        settings: &Settings,
        positions: Range<usize>,
        all: bool,
    ) -> Result<(), Error> {
        let (catalog, ctx) = (self.catalog(), self.ctx.clone());
        let Some((txn, locks)) = self.lend(settings) else { return Ok(()) };
        let mut checker = Checker::new(&mut *txn.kv, Some(locks), settings.eval(), &ctx.activity);
        let work: BoxFuture<'_, _> = Box::pin(txn.ddl.deferred.check(&mut checker, &catalog, positions, all));
        ctx.cancel.guard_always(work).await
    }
}
