//! A session's transaction: begun at its first statement, retried, committed, rolled back.
//!
//! At COMMIT it gets the highest timestamp it may commit at: the end of the schema lease as it is then, if the lease
//! was never lost since the transaction's first plan was made, and for DDL the end of what other gateways keep for it.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use isochrone_base::keyspace::{index_prefix, table_range};
use isochrone_base::sync::lock;
use isochrone_base::{KeyRange, Timestamp};
use isochrone_catalog::settings::Freshness;
use isochrone_catalog::store::version_key;
use isochrone_ddl::{Action, DdlState};
use isochrone_gateway::cleanup::request_sweep;
use isochrone_gateway::database::Database;
use isochrone_gateway::gateways;
use isochrone_gateway::gateways::Hold;
use isochrone_gateway::locks::{Owner, TxnLocks};
use isochrone_gateway::temporary::remove_sequence;
use isochrone_kv::{self as kv, BoxFuture, ClockWaits, Isolation, KvTxn, Snapshot, TxnOptions};
use isochrone_log::origins;

use isochrone_pgwire::face::TxnStatus;
use isochrone_sched::{CancelHandle, Wait};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use super::definitions::Job;
use super::engine::Planned;
use super::older_snapshot::OlderSnapshot;
use super::statement::COMMIT_PATIENCE;
use super::{AsOf, Session};
use crate::session::utility::Modes;

/// How often a statement is run again after a conflict, before the client hears of it: with the waits below about
/// two seconds. With 12, 14 of about 420 updates of the same eleven rows by six clients failed.
pub const RETRIES_MAX: u32 = 40;
/// The first wait before a retry; doubled each time up to [`BACKOFF_MAX`], and cut by a random factor.
const BACKOFF_MIN: Duration = Duration::from_micros(500);
/// The longest wait before a retry.
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// Locks of a transaction whose outcome is unknown are kept no longer than this; above the time that a prepare may be
/// under way. Matters in a cluster of one, where nothing else bounds its commit timestamp.
const UNKNOWN_HOLD_MAX: Duration = Duration::from_secs(20);

/// What a transaction holds.
pub(super) struct Txn {
    pub kv: Box<dyn KvTxn>,
    pub isolation: Isolation,
    pub read_only: bool,
    pub owner: Owner,
    /// How often the schema lease had been lost when the transaction's first plan was made.
    pub losses: u64,
    pub ddl: DdlState,
    pub older: OlderSnapshot,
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
    pub statements: u32,
    /// The store has given up on it.
    pub dead: bool,
}

impl Session {
    /// The transaction, begun if there is none.
    pub(super) fn transaction(&mut self) -> &mut Txn {
        if self.txn.is_none() {
            let isolation = self.block.isolation(&self.settings);
            let snapshot = self.snapshot_to_read(isolation);
            let fixed = matches!(snapshot, Snapshot::At(_));
            let read_only = self.block.read_only(&self.settings) || fixed;
            let waits = (!fixed && self.settings.externally_consistent()).then(ClockWaits::default);
            let losses = self.next_txn.losses.take().unwrap_or_else(|| self.db.catalog().losses());
            let max_ts = self.db.store().schema_lease();
            let mut options = TxnOptions {
                isolation,
                read_only: fixed || self.stays_read_only(),
                max_ts,
                snapshot,
                external: waits.clone(),
                memory: Some(self.activity.memory().clone()),
                interactive: self.block.status != TxnStatus::Idle,
                is_repeatable: self.nesting.is_alone(),
                ..TxnOptions::default()
            };
            let committed = options.committed.clone();
            if let Some(wait) = self.settings.lock_timeout() {
                options.lock_wait_max = wait;
            }
            if self.block.status == TxnStatus::Idle {
                self.settings.set_transaction_time(self.current.arrived);
            }
            let kv = self.db.store().begin(options);
            self.activity.set_transaction(Some(kv.id()));
            self.txn = Some(Txn {
                kv,
                isolation,
                read_only,
                owner: self.locks.owner(&self.db),
                losses,
                ddl: DdlState { isolation, temporary: self.temporary.clone(), ..DdlState::default() },
                older: OlderSnapshot::default(),
                waits,
                committed,
                fixed,
                own: self.next_txn.own.take(),
                notify_deadline: Timestamp::MAX,
                statements: 0,
                dead: false,
            });
            self.mark_early_savepoints();
        }
        self.txn.as_mut().expect("it was just begun")
    }

    /// What the transaction that begins now reads.
    fn snapshot_to_read(&mut self, isolation: Isolation) -> Snapshot {
        if let Some(chosen) = self.next_txn.snapshot.take() {
            return chosen;
        }
        if let Some((_, ts)) = self.block.as_of {
            return Snapshot::At(ts);
        }
        let deferrable = self.block.deferrable(&self.settings);
        match deferrable && self.stays_read_only() && isolation == Isolation::Serializable {
            true => Snapshot::Settled,
            false => Snapshot::Now,
        }
    }

    /// Is this a block with AS OF SYSTEM TIME?
    pub(super) fn reads_the_past(&self) -> bool {
        self.block.as_of.is_some()
    }

    /// Before a statement's transaction begins, or goes on: what AS OF SYSTEM TIME and `read_freshness` mean for it.
    pub(super) fn choose_snapshot(&mut self, planned: &Planned) -> Result<(), Error> {
        let in_block = self.block.status != TxnStatus::Idle;
        if let Some(as_of) = planned.as_of {
            let now = self.db.store().now();
            let (exact, ts) = match as_of {
                AsOf::Exact(_) if !in_block && let Some(past) = self.whole_past() => (true, past.ts),
                AsOf::Exact(moment) => (true, moment.resolve(now)?),
                AsOf::Since(moment) => (false, moment.resolve(now)?),
            };
            let same = match (&self.txn, in_block) {
                (_, true) => self.block.as_of.is_some_and(|(b, at)| b == as_of || (exact && at == ts)),
                (Some(txn), false) => txn.own == Some(Some(as_of)),
                (None, false) => {
                    if let Some(clause) = planned.clause.filter(|clause| !clause.feeds)
                        && (clause.has_other_tables || clause.has_other_calls && planned.calls)
                    {
                        let message = "AS OF SYSTEM TIME moves all tables of this query into the past; \
                                       FOR SYSTEM_TIME AS OF moves only one";
                        self.warn(SqlState::WARNING, message);
                    }
                    self.next_txn.own = Some(Some(as_of));
                    let chosen = match exact {
                        true => ts,
                        false => self.newest_here(planned, ts).unwrap_or(ts).max(planned.valid_from),
                    };
                    self.next_txn.snapshot = Some(Snapshot::At(chosen));
                    true
                }
            };
            if !same {
                return Err(Error::unsupported(
                    "AS OF SYSTEM TIME in a transaction that reads at another time",
                )
                .with_hint("Use BEGIN AS OF SYSTEM TIME, or SET TRANSACTION AS OF SYSTEM TIME."));
            }
        }
        if let Some(txn) = &self.txn {
            if !in_block && txn.own.is_some() && planned.as_of.is_none() {
                return Err(Error::unsupported(
                    "a statement in the implicit transaction of one that reads AS OF SYSTEM TIME",
                ));
            }
            return Ok(());
        }
        if self.next_txn.snapshot.is_some() {
            return Ok(());
        }
        if let Some((as_of, ts)) = self.block.as_of {
            if let AsOf::Since(_) = as_of
                && let Some(newest) = self.newest_here(planned, ts)
            {
                self.next_txn.snapshot = Some(Snapshot::At(newest));
            }
            return Ok(());
        }
        let freshness = self.settings.read_freshness();
        let may =
            planned.is_read_only() && !planned.tables().is_empty() && (!in_block || self.stays_read_only());
        if freshness == Freshness::Strong || !may || (in_block && self.block.modes.deferrable) {
            return Ok(());
        }
        if self.settings.require_historical_reads(&self.snapshot()).is_err() {
            // A read of the present meets every bound on staleness.
            return Ok(());
        }
        let since = match freshness {
            Freshness::Bounded(by) => self.db.store().now().minus_micros(by.as_micros() as u64),
            Freshness::Strong | Freshness::Any => Timestamp::MIN,
        };
        // What this session wrote, or has read in this way before, stays seen. A strong read is as far away as an old one.
        if let Some(newest) = self.newest_here(planned, since.max(self.seen)) {
            self.seen = newest;
            self.next_txn.snapshot = Some(Snapshot::At(newest));
            if !in_block {
                self.next_txn.own = Some(None);
            }
        }
        Ok(())
    }

    /// The newest timestamp at which this node can read the statement's tables by itself, if that is not below `since`.
    fn newest_here(&self, planned: &Planned, since: Timestamp) -> Option<Timestamp> {
        let snapshot = self.snapshot();
        let entries = planned.tables().iter().map(|oid| snapshot.table_by_oid(*oid));
        let ranges: Option<Vec<KeyRange>> =
            entries.map(|entry| entry.map(|e| table_range(e.table.table_id))).collect();
        let store = self.db.store();
        store.readable_here(&ranges?).map(|ts| ts.min(store.now())).filter(|ts| *ts >= since)
    }

    /// Is the running transaction over with the statement that began it?
    pub(super) fn ends_with_its_statement(&self) -> bool {
        self.block.status == TxnStatus::Idle && self.txn.as_ref().is_some_and(|t| t.own.is_some())
    }

    /// The owner of the locks of the transaction that runs, or of the one that begins next.
    pub(super) fn owner(&mut self) -> Owner {
        self.locks.owner(&self.db)
    }

    /// Whether nothing has run in the transaction that a retry would have to repeat (SE2).
    pub(super) fn is_first_statement(&self) -> bool {
        self.txn.as_ref().is_none_or(|txn| txn.statements == 0)
            && self.saves.is_empty()
            && !self.next_txn.has_locked
    }

    /// SE1: the running transaction, or the next one, uses plans made when the lease had been lost so often.
    pub(super) fn same_lease(&mut self, losses: u64) -> Result<(), Error> {
        let early = self.next_txn.losses.filter(|_| self.next_txn.has_locked);
        if self.txn.as_ref().map(|txn| txn.losses).or(early).is_some_and(|then| then != losses) {
            return Err(Error::new(
                SqlState::SERIALIZATION_FAILURE,
                "could not serialize access: the node lost contact with the cluster during the transaction",
            ));
        }
        match &mut self.txn {
            Some(txn) => txn.ddl.rebase(&self.db),
            None => {
                self.next_txn.losses = Some(losses);
                Ok(())
            }
        }
    }

    /// The session waits for its client from now on; resolves with the reason when it has waited for too long:
    /// `idle_in_transaction_session_timeout`, or `idle_session_timeout` outside of a transaction.
    pub fn idle_end(&self) -> Option<isochrone_kv::BoxFuture<'static, Error>> {
        let (limit, state, text) = match self.block.status {
            TxnStatus::Idle => (
                self.settings.idle_session_timeout()?,
                SqlState::IDLE_SESSION_TIMEOUT,
                "terminating connection due to idle-session timeout",
            ),
            TxnStatus::InBlock | TxnStatus::Failed => (
                self.settings.idle_in_transaction_timeout()?,
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            ),
        };
        let sleep = self.db.timer().sleep(limit);
        Some(Box::pin(async move {
            sleep.await;
            Error::new(state, text)
        }))
    }

    /// Resolves when somebody has ended the session (`pg_terminate_backend`), with the reason.
    pub fn terminated(&self) -> BoxFuture<'static, Error> {
        let cancel = self.cancel.clone();
        Box::pin(async move { cancel.terminated().await })
    }

    /// BEGIN.
    pub(super) fn begin_block(&mut self, modes: Modes) -> Result<(), Error> {
        if self.block.status != TxnStatus::Idle {
            self.warn(SqlState::ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
            return self.set_modes(modes);
        }
        if self.txn.is_none() {
            self.settings.set_transaction_time(self.current.arrived);
        }
        self.block.begin(&self.settings);
        // Within a script, the implicit transaction becomes the block's.
        if let Some(txn) = &self.txn {
            (self.block.modes.isolation, self.block.modes.read_only) = (txn.isolation, txn.read_only);
        }
        self.set_modes(modes)
    }

    /// SET TRANSACTION: before the first query of the block.
    pub(super) fn set_modes(&mut self, modes: Modes) -> Result<(), Error> {
        if modes == Modes::default() {
            return Ok(());
        }
        self.block.override_defaults(&self.settings);
        let began = self.txn.is_some();
        if !began && !self.saves.is_empty() {
            self.check_modes_in_savepoint(&modes)?;
        }
        if let Some(isolation) = modes.isolation {
            if began && isolation != self.block.isolation(&self.settings) {
                return Err(Error::new(
                    SqlState::ACTIVE_SQL_TRANSACTION,
                    "SET TRANSACTION ISOLATION LEVEL must be called before any query",
                ));
            }
            self.settings.level_chosen = true;
            self.block.modes.isolation = isolation;
            self.block.modes.uncommitted = modes.uncommitted;
        }
        if let Some(deferrable) = modes.deferrable {
            if began && deferrable != self.block.modes.deferrable {
                return Err(Error::new(
                    SqlState::ACTIVE_SQL_TRANSACTION,
                    "SET TRANSACTION [NOT] DEFERRABLE must be called before any query",
                ));
            }
            self.block.modes.deferrable = deferrable;
        }
        if let Some(as_of) = modes.as_of {
            if began {
                return Err(Error::new(
                    SqlState::ACTIVE_SQL_TRANSACTION,
                    "AS OF SYSTEM TIME must be set before any query",
                ));
            }
            self.settings.require_historical_reads(&self.snapshot())?;
            let (AsOf::Exact(moment) | AsOf::Since(moment)) = as_of;
            self.block.as_of = Some((as_of, moment.resolve(self.db.store().now())?));
            self.block.modes.read_only = true;
        }
        if modes.read_only == Some(false) && self.block.as_of.is_some() {
            return Err(Error::syntax("AS OF SYSTEM TIME specified with READ WRITE mode"));
        }
        if let Some(read_only) = modes.read_only {
            if began && !read_only && self.block.read_only(&self.settings) {
                return Err(Error::new(
                    SqlState::ACTIVE_SQL_TRANSACTION,
                    "transaction read-write mode must be set before any query",
                ));
            }
            if let (true, Some(txn)) = (read_only, &mut self.txn) {
                txn.read_only = true;
            }
            self.block.modes.read_only = read_only;
        }
        Ok(())
    }

    /// COMMIT, or the end of an implicit transaction. Gives the tag's first word: a failed block is rolled back.
    /// After an error the settings and modes stay for a retry, until [`Session::failed`].
    pub(super) async fn commit(&mut self) -> Result<&'static str, Error> {
        // DL3.
        let _shield = self.cancel.shield();
        // ADL3.
        if let Err(e) = self.claims.check() {
            self.rollback();
            return Err(e);
        }
        if self.block.status != TxnStatus::Failed
            && let Err(e) = self.prepare_commit().await
        {
            self.abandon();
            self.block.status = TxnStatus::Idle;
            return Err(e);
        }
        let temporary = self.temporary().clone();
        let result = self.commit_transaction().await;
        if matches!(result, Ok("COMMIT")) {
            self.temporary = temporary;
        }
        self.claims.back_to(0);
        self.await_releases().await;
        result
    }

    /// Waits a short while until other nodes know of the locks that were released. The statement has had its
    /// effect by then, so a timeout does not fail it.
    pub(super) async fn await_releases(&mut self) {
        let _shield = self.cancel.shield();
        self.claims.settled().await;
        self.locks.released(&self.db).await;
    }

    /// The work that a transaction has put off until COMMIT.
    async fn prepare_commit(&mut self) -> Result<(), Error> {
        let cancel = self.cancel.clone();
        if !self.cursors.open.is_empty() {
            cancel.guard_always(Box::pin(self.fill_held_cursors())).await?;
            cancel.guard_always(self.check_past(&[])).await?;
        }
        self.before_commit().await?;
        let origin =
            lock(&self.shared.slots.origin).as_ref().map(|own| (own.origin.clone(), own.claim.is_some()));
        if let Some(((origin, is_claimed), txn)) = origin.zip(self.txn.as_mut()) {
            // A mark makes the journal's entries count as writes.
            let stores_progress = is_claimed && txn.kv.mark().writes > 0;
            cancel.guard_always(Box::pin(origins::attach(origin, stores_progress, &mut *txn.kv))).await?;
        }
        // After the triggers and cursors, so that no code of the client runs under the lock (CL2).
        if self.txn.as_ref().is_some_and(|txn| txn.ddl.overlay.is_some()) {
            let work: BoxFuture<'_, _> = Box::pin(self.with_ddl(Job::RaiseVersion));
            cancel.guard_always(work).await?;
        } else if self.locks.hold().is_some()
            && self.db.store().schema_lease() != Timestamp::MAX
            && let Some(txn) = self.txn.as_mut().filter(|txn| txn.kv.buffered_bytes() > 0)
        {
            // The fence of a new gateway, which lacks the table locks, waits for this commit (GW4).
            txn.kv.set_lock_wait_max(kv::LOCK_WAIT_MAX);
            let key = version_key();
            cancel
                .guard_always(async { txn.kv.queue_for(&key, kv::Lock::Share).await.map_err(kv_error) })
                .await?;
        }
        if self.shared.objects.channels().is_pending() {
            cancel.guard_always(Box::pin(self.prepare_channels())).await?;
        }
        Ok(())
    }

    /// In a transaction block, or among the statements of one message?
    pub(super) fn in_block(&self) -> bool {
        self.block.status != TxnStatus::Idle || self.current.in_script || self.nesting.depth > 0
    }

    /// Outside of a transaction: makes final what was done since the last one began.
    pub(super) fn end_implicit(&mut self) {
        if self.block.status == TxnStatus::Idle && self.txn.is_none() {
            self.block.reset();
            *self.shared.objects.transaction_number() = None;
            self.cursors.end_transaction(true);
            self.settings.commit();
            self.settings_changed_if_needed();
        }
    }

    async fn commit_transaction(&mut self) -> Result<&'static str, Error> {
        if self.block.status == TxnStatus::Failed {
            self.rollback();
            return Ok("ROLLBACK");
        }
        self.block.status = TxnStatus::Idle;
        self.forget_early_state();
        let Some(txn) = self.txn.take() else {
            self.locks.release(&self.db);
            self.end_implicit();
            return Ok("COMMIT");
        };
        let mut txn = txn;
        let ready = match self.cancel.is_asked() {
            true => Err(self.cancel.error()),
            false => Ok(()),
        };
        let activity = self.activity.clone();
        let _wait = activity.waits_for(Wait::Commit);
        let staged = match ready {
            // What takes long can be broken off; the commit behind it is short.
            Ok(()) => {
                let cancel = self.cancel.clone();
                cancel.guard_always(async { txn.kv.stage().await.map_err(kv_error) }).await
            }
            Err(e) => Err(e),
        };
        let change_topics = Vec::from_iter(txn.ddl.on_commit.iter().filter_map(|action| match action {
            Action::FollowTable(oid) => Some(*oid),
            _ => None,
        }));
        let result = match staged {
            Ok(()) => self.finish(txn).await,
            Err(e) => {
                txn.kv.rollback();
                self.locks.release(&self.db);
                run_actions(&self.db, txn.ddl.on_rollback);
                Err(e)
            }
        };
        match &result {
            Ok((_, ts)) => {
                self.end_implicit();
                if self.shared.objects.channels().is_pending() {
                    Box::pin(self.commit_channels(*ts)).await;
                }
                for oid in change_topics {
                    if !Box::pin(crate::change_topics::start(&self.frontend, oid)).await {
                        self.warn(
                            SqlState::WARNING,
                            "the topic is created, but does not follow its table yet: see isochrone.jobs",
                        );
                    }
                }
            }
            Err(_) => {
                *self.shared.objects.transaction_number() = None;
                self.cursors.end_transaction(false);
                self.rollback_channels();
            }
        }
        if let Ok((_, Some(c))) = result {
            self.seen = self.seen.max(c);
        }
        match result {
            Ok((Heard::Late, _)) => {
                self.warn(
                    SqlState::WARNING,
                    "the change is committed, but not every node has heard of it yet",
                );
            }
            Ok((Heard::AheadOfClock, _)) => {
                let why = self.cancel.why();
                let text = format!(
                    "canceling the wait for this node's clock due to {why}: the transaction is committed, but sessions at \
                     other nodes may not see it for a moment"
                );
                self.warn(SqlState::WARNING, &text);
            }
            _ => {}
        }
        result.map(|_| "COMMIT")
    }

    /// Commits, and waits for the outcome as DL3 says.
    async fn finish(&mut self, txn: Txn) -> Result<Finished, Error> {
        let (cancel, timer) = (&self.cancel, self.db.timer());
        let committed = Arc::<OnceLock<Option<Timestamp>>>::default();
        // A change of the schema has more to wait for.
        let durable =
            if txn.ddl.overlay.is_none() { txn.committed.clone() } else { kv::Committed::default() };
        let finishing = finish(self.db.clone(), cancel.clone(), txn, self.locks.take(), committed.clone());
        let patience = async {
            cancel.asked().await;
            timer.sleep(COMMIT_PATIENCE).await;
        };
        tokio::select! {
            biased;
            result = finishing => result,
            // What is left to do is done in the background.
            () = patience => match (committed.get(), durable.get()) {
                (Some(ts), _) => Ok((Heard::Late, *ts)),
                (None, Some(ts)) => Ok((Heard::AheadOfClock, Some(*ts))),
                (None, None) => Err(cancel.unknown()),
            },
        }
    }

    /// SET LOCAL and what was rolled back may be over.
    fn settings_changed_if_needed(&mut self) {
        if self.shared.is_stale(&self.settings) {
            self.settings_changed();
        }
    }

    /// ROLLBACK, or after an error outside of a block.
    pub(super) fn rollback(&mut self) {
        self.abandon();
        self.block.status = TxnStatus::Idle;
        self.block.reset();
        self.settings.rollback();
        self.settings_changed_if_needed();
    }

    /// Gives up the transaction, if there is one, and everything that hangs on it.
    pub(super) fn abandon(&mut self) {
        self.copy = None;
        *self.shared.objects.transaction_number() = None;
        self.cursors.end_transaction(false);
        self.rollback_channels();
        self.claims.back_to(0);
        self.discard_transaction();
    }

    /// SE3: a statement failed with this error.
    pub(super) fn failed(&mut self, e: &Error) {
        self.shared.take_changes();
        self.copy = None;
        // ADL3: there is nothing to come back to.
        if self.claims.check().is_err() {
            return self.rollback();
        }
        match self.block.status {
            TxnStatus::Idle => self.rollback(),
            TxnStatus::InBlock | TxnStatus::Failed => {
                self.block.status = TxnStatus::Failed;
                if !self.undo_to_last_savepoint(e) {
                    // Nothing to come back to: locks go now.
                    self.abandon();
                }
            }
        }
    }

    /// SE2: may a statement that ended with this error be run again?
    pub(super) fn may_retry(&self, e: &Error, attempt: u32, sent: bool, first: bool) -> bool {
        // PostgreSQL reports these even for the first statement of a block.
        let is_reported = self.block.status != TxnStatus::Idle
            && match self.block.isolation(&self.settings) {
                Isolation::ReadCommitted => e.routine == Some(Error::ROW_MOVED),
                level => level == Isolation::RepeatableRead,
            }
            && matches!(e.conflict, Some(kv::Conflict::Updated(_) | kv::Conflict::Deleted(_)));
        first
            && !is_reported
            && !sent
            && !self.nesting.committed
            && !self.shared.slots.changed.load(std::sync::atomic::Ordering::Relaxed)
            && e.is_retryable()
            && attempt < RETRIES_MAX
            && !self.cancel.is_asked()
            && self.block.status != TxnStatus::Failed
            && self.claims.may_retry(e)
    }

    /// Forgets what may have come before the transaction's snapshot.
    fn forget_early_state(&mut self) {
        (self.next_txn.losses, self.next_txn.has_locked) = (None, false);
        self.saves.clear();
    }

    fn discard_transaction(&mut self) {
        self.forget_early_state();
        if let Some(txn) = self.txn.take() {
            txn.kv.rollback();
            run_actions(&self.db, txn.ddl.on_rollback);
        }
        self.locks.release(&self.db);
    }

    /// Throws the attempt away and waits a little.
    pub(super) async fn before_retry(&mut self, attempt: u32) {
        self.rollback_channels();
        self.sequences.begin_attempt(true);
        self.observed.retries += 1;
        self.observed.is_edit = false;
        self.claims.undo_statement().await;
        self.discard_transaction();
        let most = BACKOFF_MIN.saturating_mul(1 << attempt.min(16)).min(BACKOFF_MAX).as_micros() as u64;
        let wait = self.db.env().random.next_u64() % (most + 1);
        if attempt > 0 {
            let _wait = self.activity.waits_for(Wait::Retry);
            self.db.timer().sleep(Duration::from_micros(wait)).await;
        }
        // The next attempt's `now()` must not lie before what it will read.
        self.current.arrived = self.db.now();
    }

    /// An error of a statement as the client should hear it: positions and all stay.
    pub(super) fn in_failed_block() -> Error {
        Error::new(
            SqlState::IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        )
    }
}

/// Things to do after the end of a transaction. Rows nobody can see are removed in the background: what a crash
/// leaves behind is found by a sweep.
pub(super) fn run_actions(db: &Arc<Database>, actions: Vec<Action>) {
    if actions.is_empty() {
        return;
    }
    let db = db.clone();
    let work = async move {
        for action in actions {
            let range = match action {
                Action::ClearTable(id) => table_range(id),
                Action::ClearIndex(table, index) => KeyRange::prefix(&index_prefix(table, index)),
                // The session does it, because it waits for it.
                Action::FollowTable(_) => continue,
                Action::ForgetSequence(oid) => {
                    db.sequences().forget(oid);
                    continue;
                }
                Action::RemoveMarker(key) => {
                    if let Err(error) = isochrone_jobs::state::update(&**db.store(), &key, |_| Ok(None)).await
                    {
                        tracing::debug!(%error, "the marker of a temporary relation goes with its session");
                    }
                    continue;
                }
                Action::RemoveSequence(oid) => {
                    if let Err(error) = remove_sequence(&db, oid).await {
                        tracing::debug!(%error, "the counter of a temporary sequence was not removed");
                    }
                    continue;
                }
            };
            if let Err(e) = db.store().clear_range(range).await {
                tracing::warn!(error = %e, "rows of a dropped table or index are removed later");
                request_sweep(&db);
            }
        }
    };
    match tokio::runtime::Handle::try_current() {
        Ok(handle) => drop(handle.spawn(work)),
        Err(_) => tracing::warn!("no runtime: rows of a dropped table or index were not removed"),
    }
}

/// Have all other gateways heard of what was committed?
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Heard {
    /// Yes, or there was nothing to tell.
    All,
    /// Not yet.
    Late,
    /// There was nothing to tell, but it lies ahead of the clock, which was to be waited for (R23, R24).
    AheadOfClock,
}

/// A commit that goes on when its session is gone: locks must not be given back, nor the catalog be left stale, while
/// the outcome is open.
struct Finish(Option<BoxFuture<'static, Result<Finished, Error>>>);

/// Who has heard of it, and the commit timestamp of what was written.
type Finished = (Heard, Option<Timestamp>);

impl Future for Finish {
    type Output = Result<Finished, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(inner) = &mut self.0 else { return Poll::Pending };
        let ready = inner.as_mut().poll(cx);
        if ready.is_ready() {
            self.0 = None;
        }
        ready
    }
}

impl Drop for Finish {
    fn drop(&mut self) {
        if let Some(rest) = self.0.take()
            && let Ok(handle) = tokio::runtime::Handle::try_current()
        {
            drop(handle.spawn(rest));
        }
    }
}

/// The highest timestamp the transaction may commit at (SE1, and GW2 for DDL).
async fn bound(
    db: &Arc<Database>,
    losses: u64,
    ddl: &DdlState,
    locks: &mut TxnLocks,
) -> Result<Timestamp, Error> {
    // First, because a freeze may have to be prolonged, while the lease is prolonged by itself.
    let held = match locks.hold() {
        _ if ddl.overlay.is_some() => Box::pin(locks.seal_change(db)).await?,
        Some(hold) => Box::pin(hold.seal()).await?,
        None => Timestamp::MAX,
    };
    Ok(db.lease_of(losses).await?.min(held))
}

fn after(db: &Arc<Database>, by: Duration) -> Timestamp {
    db.store().now().plus_micros(by.as_micros() as u64)
}

/// `committed`: told as soon as it is known, before everybody has heard of it.
fn finish(
    db: Arc<Database>,
    cancel: Arc<CancelHandle>,
    txn: Txn,
    mut locks: TxnLocks,
    committed: Arc<OnceLock<Option<Timestamp>>>,
) -> Finish {
    Finish(Some(Box::pin(async move {
        let Txn { mut kv, losses, mut ddl, notify_deadline, .. } = txn;
        let max_ts = match cancel.guard_always(bound(&db, losses, &ddl, &mut locks)).await {
            Ok(max_ts) => max_ts.min(notify_deadline),
            Err(e) => {
                kv.rollback();
                locks.release(&db);
                run_actions(&db, ddl.on_rollback);
                return Err(e);
            }
        };
        kv.set_max_ts(max_ts);
        let (id, writes) = (kv.id(), kv.buffered_bytes() > 0);
        let result = kv.commit().await;
        let overlay = ddl.overlay.take();
        let mut heard = Heard::All;
        match &result {
            Ok(ts) => {
                let _once = committed.set(writes.then_some(*ts));
                if writes {
                    db.log().note_commit(*ts);
                }
                // Under the locks, for which readers of the past wait.
                if let Some(retirement) = ddl.retirement.take() {
                    if let Err(error) = Box::pin(retirement.complete(&**db.store(), *ts)).await {
                        tracing::warn!(%error, "a dropped table is not recorded yet");
                    }
                    db.jobs().wake();
                }
                if let Some(overlay) = &overlay {
                    publish(&db, overlay, &ddl, *ts);
                }
                if let Some(overlay) = &overlay {
                    let hold = locks.take_hold();
                    if !gateways::publish(&db, hold.as_ref().map_or(id, Hold::id), overlay.version).await {
                        heard = Heard::Late;
                    }
                    hold.into_iter().for_each(Hold::forget);
                }
                locks.release(&db);
                locks.released(&db).await;
                run_actions(&db, ddl.on_commit);
            }
            // It may have been committed, and may still be, but not above `max_ts`: until that is past nobody may
            // change the tables it wrote, or use those it changed. A sweep finds out which rows must go.
            Err(kv::Error::Unknown(_)) => {
                locks.take_hold().into_iter().for_each(Hold::forget);
                if overlay.is_some() {
                    db.catalog().mark_stale();
                }
                if !ddl.on_commit.is_empty() || !ddl.on_rollback.is_empty() {
                    ddl.reservations.clear();
                    request_sweep(&db);
                }
                drop(tokio::spawn(release_after(db, max_ts, locks, overlay.is_some())));
            }
            Err(_) => {
                locks.release(&db);
                run_actions(&db, ddl.on_rollback);
            }
        }
        result.map(|c| (heard, writes.then_some(c))).map_err(kv_error)
    })))
}

/// Gives back the locks of a transaction whose outcome is unknown when it cannot be committed any more.
async fn release_after(db: Arc<Database>, max_ts: Timestamp, mut locks: TxnLocks, changed_catalog: bool) {
    let end = max_ts.min(after(&db, UNKNOWN_HOLD_MAX));
    loop {
        let now = db.store().now();
        if now > end {
            break;
        }
        let left = end.micros().saturating_sub(now.micros()) + 1_000;
        db.timer().sleep(Duration::from_micros(left)).await;
    }
    if changed_catalog {
        db.catalog().mark_stale();
    }
    locks.release(&db);
}

/// CAT3, here: the overlay becomes the gateway's catalog.
fn publish(
    db: &Arc<Database>,
    overlay: &Arc<isochrone_catalog::CatalogSnapshot>,
    ddl: &DdlState,
    ts: Timestamp,
) {
    let mut next = overlay.edit();
    next.set_valid_from(&|table| ddl.changed.contains(&table.table_id), ts);
    db.catalog().publish(Arc::new(next));
}
