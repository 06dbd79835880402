//! Sessions: statements in, rows and outcomes out, transactions around them.
//!
//! A statement's way: [`isochrone_syntax::script`] cuts the text; a cached plan is found by it, or [`utility`] and the parser say what
//! it is; `engine` plans and runs queries; `run` runs everything else; `transaction` begins, retries, commits.
//! Clients drive a session through `portal`: parse, bind, execute, sync, or a script step by step.
//!
//! Invariants
//!   SE1  A transaction holds a lock on every table it used until it has ended, and its plans were made under
//!        a catalog that still holds when the lock was got ([`isochrone_gateway::locks`]), under a schema lease that is
//!        unbroken from before those plans to the transaction's commit timestamp ([`isochrone_gateway::gateways`]).
//!   SE2  A statement is run again by the session only while nothing of it can have reached the client, and nothing
//!        ran before it in its transaction.
//!   SE3  Whatever fails in a block leaves the session in [`TxnStatus::Failed`] until ROLLBACK (or to a savepoint).
//!
//! Failure: every error is an SQL error with its SQLSTATE ([`isochrone_types::store_error`] for those of the store); dropping a session, or a
//! future of it half-way, rolls back what is open and gives back its locks.

mod as_of;
mod audit;
mod authorize;
mod block;
mod compound;
mod conflicts;
mod copy_in;
mod copy_options;
mod copy_out;
mod cursor;
mod definitions;
mod engine;
mod explain;
pub(crate) mod frontend;
pub(crate) mod function_call;
mod host;
mod inner;
mod listen;
mod lock_table;
mod log;
mod logging;
mod login;
mod maintenance;
mod migration;
mod nested;
mod next_txn;
mod notices;
mod observe;
mod older_snapshot;
mod online_index;
mod past;
mod placement;
mod plans;
mod portal;
mod prepared;
mod read_query;
mod recovery;
mod redact;
mod reindex;
mod revert;
mod routines;
mod run;
mod sampling;
mod savepoints;
mod select_into;
mod set;
mod shapes;
mod snapshots;
mod statement;
mod statistics;
mod table_times;
mod tables;
mod transaction;
pub mod utility;
mod variants;
mod views;

use std::sync::Arc;

use isochrone_catalog::session_state::{InDatabase, SessionShared};
use isochrone_catalog::settings::Settings;
use isochrone_catalog::snapshot::{FIRST_DATABASE, PUBLIC};
use isochrone_catalog::{CatalogSnapshot, Names, SessionView};
use isochrone_env::tcp::Timeouts;
use isochrone_gateway::advisory::{Claims, SessionAdvisory};
use isochrone_gateway::database::Database;
use isochrone_gateway::locks::TxnLocks;
use isochrone_gateway::notify::Listener;
use isochrone_gateway::sequences::SessionSequences;
use isochrone_gateway::temporary::TemporarySchema;
use isochrone_pgwire::face::TxnStatus;
use isochrone_plan::bind::session_names::SessionNames;
use isochrone_sched::{Activity, Admitted, CancelHandle, SchedulerEntry};
use isochrone_types::output::Notice;
use isochrone_types::{Error, SessionInfo, SqlState};

use transaction::Txn;

pub use as_of::AsOf;
pub use copy_in::CopyIn;
pub use cursor::PORTALS_MAX;
pub(crate) use engine::{Planned, Running, make_plan};
pub use frontend::{Frontend, FrontendOptions};
pub(crate) use plans::statement_bytes;
pub use plans::{PLANS_MAX, PlanCache, Prepared};
pub use portal::{Portal, Step};
pub use prepared::{STATEMENTS_BYTES_MAX, STATEMENTS_MAX};

/// One client's session. Not shared: one call at a time.
pub struct Session {
    frontend: Arc<Frontend>,
    db: Arc<Database>,
    database: InDatabase,
    pid: i32,
    cancel: Arc<CancelHandle>,
    tcp_timeouts: tokio::sync::watch::Sender<Timeouts>,
    activity: Arc<Activity>,
    scheduler: Arc<SchedulerEntry>,
    admitted: Admitted,
    /// How long the next refusal for memory or overload is held back.
    refusal_delay: std::time::Duration,
    settings: Settings,
    info: SessionInfo,
    /// The role that logged in.
    login: u32,
    pub(crate) shared: Arc<SessionShared>,
    sequences: Arc<SessionSequences>,
    claims: Arc<Claims>,
    advisory: Arc<SessionAdvisory>,
    current: statement::CurrentStatement,
    observed: observe::Observed,
    /// When its client logged in, if it has one on the network.
    connected_ns: Option<u64>,
    txn: Option<Txn>,
    next_txn: next_txn::NextTxn,
    /// Table locks and savepoints may come before `txn`, which takes the snapshot.
    locks: TxnLocks,
    saves: Vec<savepoints::Save>,
    /// As the last commit left it.
    temporary: Option<Arc<TemporarySchema>>,
    block: block::Block,
    past: Option<Box<past::Reading>>,
    /// The highest timestamp of what this session has committed or read (R25, and for reads of replicas).
    seen: isochrone_base::Timestamp,
    /// While it listens on any channel.
    listener: Option<Listener>,
    statements: prepared::Statements,
    replication: log::Replication,
    cursors: cursor::Cursors,
    copy: Option<Box<CopyIn>>,
    notices: notices::Notices,
    pub(crate) nesting: nested::Nesting,
    /// The view that plans are made with, while neither catalog nor path change.
    view: Option<Arc<SessionView>>,
}

impl Session {
    pub(super) fn new(
        frontend: Arc<Frontend>,
        pid: i32,
        (user, login): (&str, u32),
        database: InDatabase,
        cancel: Arc<CancelHandle>,
        activity: Arc<Activity>,
    ) -> Session {
        let db = frontend.database().clone();
        let mut settings = Settings::default();
        settings.log_in(user, login);
        settings.set_interrupt(cancel.interrupt());
        settings.set_memory(db.env().memory.clone());
        let info = SessionInfo {
            current_user: user.to_string(),
            session_user: user.to_string(),
            current_database: database.name.to_string(),
            current_schema: PUBLIC.to_string(),
        };
        let shared = Arc::new(SessionShared::new(pid, &settings));
        let claims = db.advisory().session(activity.clone());
        let advisory = Arc::new(SessionAdvisory::new(claims.clone(), database.oid));
        Session {
            sequences: Arc::new(SessionSequences::new(
                db.sequences().clone(),
                advisory.clone(),
                shared.clone(),
            )),
            claims,
            advisory,
            admitted: Admitted::default(),
            scheduler: SchedulerEntry::new(db.processors(), &activity),
            frontend,
            db,
            database,
            pid,
            cancel,
            tcp_timeouts: Default::default(),
            activity,
            refusal_delay: std::time::Duration::ZERO,
            settings,
            login,
            info,
            shared,
            current: Default::default(),
            observed: Default::default(),
            connected_ns: None,
            txn: None,
            next_txn: Default::default(),
            locks: TxnLocks::new(pid),
            saves: Vec::new(),
            temporary: None,
            block: block::Block::new(),
            past: None,
            seen: isochrone_base::Timestamp::MIN,
            listener: None,
            statements: Default::default(),
            replication: Default::default(),
            cursors: Default::default(),
            copy: None,
            notices: Default::default(),
            nesting: Default::default(),
            view: None,
        }
    }

    /// The number of the session, as `pg_backend_pid()` says it.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// The node's database.
    pub fn database(&self) -> &Arc<Database> {
        &self.db
    }

    /// Breaks off the running statement, from anywhere.
    pub fn cancel_handle(&self) -> Arc<CancelHandle> {
        self.cancel.clone()
    }

    /// The session's TCP settings, for whoever has its socket.
    pub fn tcp_timeouts(&self) -> tokio::sync::watch::Receiver<Timeouts> {
        self.tcp_timeouts.subscribe()
    }

    /// What others may see of the session.
    pub fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Where the session stands, for ReadyForQuery.
    pub fn status(&self) -> TxnStatus {
        self.block.status
    }

    /// The settings that text forms depend on.
    pub fn settings(&self) -> &isochrone_types::Settings {
        self.share_names();
        self.settings.eval()
    }

    /// `client_encoding`.
    pub fn encoding(&self) -> isochrone_types::Encoding {
        self.settings.eval().client_encoding
    }

    /// The value of a setting, as SHOW says it.
    pub fn setting(&self, name: &str) -> Result<String, Error> {
        self.show(name)
    }

    /// A setting of the start-up packet. What PostgreSQL may know and this server does not do is a warning: it keeps nobody out.
    ///
    /// # Errors
    /// The value means nothing, or text would be read and written wrongly without it (`client_encoding`).
    pub fn set_at_login(&mut self, name: &str, value: &str) -> Result<(), Error> {
        self.names().require_setting(name)?;
        let Err(error) = self.set_initial(name, value) else { return Ok(()) };
        let changes_meaning = matches!(
            Settings::canonical_name(name),
            Some("array_nulls" | "standard_conforming_strings" | "transform_null_equals")
        );
        if changes_meaning
            || ![SqlState::FEATURE_NOT_SUPPORTED, SqlState::UNDEFINED_OBJECT].contains(&error.sqlstate)
        {
            return Err(error);
        }
        let used = self.settings.get_opt(name).map(|v| format!("; it stays \"{v}\"")).unwrap_or_default();
        let text = format!("the startup option {name}={value} has no effect: {}{used}", error.message);
        self.warn(error.sqlstate, &text);
        Ok(())
    }

    /// A default of the session: RESET goes back to it.
    pub fn set_initial(&mut self, name: &str, value: &str) -> Result<(), Error> {
        self.set_initial_from("client", name, value)
    }

    fn set_initial_from(&mut self, source: &'static str, name: &str, value: &str) -> Result<(), Error> {
        self.settings.admit_role(&self.snapshot().roles, name, Some(value))?;
        self.settings.set_initial(name, value)?;
        self.settings.set_source(name, source);
        self.settings_changed();
        Ok(())
    }

    /// All settings clients are told of.
    pub fn parameters(&mut self) -> Vec<(String, String)> {
        self.settings.report_all()
    }

    /// Those that changed since they were told.
    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        self.settings.report_changes()
    }

    /// Notices since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.notices.take(&self.settings)
    }

    fn warn(&mut self, sqlstate: SqlState, message: &str) {
        self.log_report(
            "WARNING",
            &Error::new(sqlstate, message),
            self.observed.text.as_deref().unwrap_or(""),
        );
        self.notices.push(Notice::new("WARNING", sqlstate.code(), message.to_string()));
    }

    /// After any change of settings: what depends on them.
    fn settings_changed(&mut self) {
        self.settings.follow_roles(&self.snapshot().roles);
        self.report_superuser();
        self.report_locale();
        self.shared.set_settings(&self.settings);
        [self.info.session_user, self.info.current_user] = self.settings.users();
        self.view = None;
        self.advisory.set_wait_max(self.settings.lock_timeout());
        self.activity
            .set_deadlock_timeout(self.settings.duration_or_default("deadlock_timeout").unwrap_or_default());
        let logs_waits = self.settings.is_turned_on("log_lock_waits");
        if !self.activity.logs_lock_waits.swap(logs_waits, std::sync::atomic::Ordering::Relaxed) && logs_waits
        {
            self.db.locking.log_waits();
        }
        let timeouts = self.settings.tcp_timeouts();
        self.tcp_timeouts.send_if_modified(|old| std::mem::replace(old, timeouts) != timeouts);
        self.activity.set_application(self.settings.get("application_name").unwrap_or_default());
    }

    /// The catalog as this session sees it now: its own changes, or the committed one.
    fn snapshot(&self) -> Arc<CatalogSnapshot> {
        let root = match self.txn.as_ref().and_then(|t| t.ddl.overlay.clone()) {
            Some(overlay) => overlay,
            None => self.db.catalog().current(),
        };
        let catalog = match self.whole_past() {
            Some(past) => past.catalog(root.of(self.database.oid)),
            None => root.of(self.database.oid),
        };
        let catalog = TemporarySchema::over(self.temporary().as_deref(), catalog);
        match &self.txn {
            Some(txn) => txn.older.adapt(catalog),
            None => catalog,
        }
    }

    /// Lets a transaction that has changed the catalog see what others have committed since.
    fn rebase(&mut self) -> Result<(), Error> {
        self.txn.as_mut().map_or(Ok(()), |txn| txn.ddl.rebase(&self.db))
    }

    fn temporary(&self) -> &Option<Arc<TemporarySchema>> {
        self.txn.as_ref().map_or(&self.temporary, |t| &t.ddl.temporary)
    }

    fn stamp(&self) -> u64 {
        match self.txn.as_ref().filter(|t| t.ddl.overlay.is_some() || t.older.hides_indexes()) {
            None if self.database.oid == FIRST_DATABASE
                && self.temporary().is_none()
                && self.past.is_none() =>
            {
                self.db.catalog().stamp()
            }
            _ => self.snapshot().stamp,
        }
    }

    /// What names stand for in this session now.
    fn names(&self) -> Names {
        Names {
            db: self.db.clone(),
            snapshot: self.snapshot(),
            database: self.database.name.clone(),
            path: self.settings.path().clone(),
            role: self.settings.role(),
            origin: None,
            alias: self.settings.alias(),
        }
    }

    /// Lets text forms (`regclass`, enums) see the catalog as the session has it now.
    fn share_names(&self) {
        let names = || SessionNames(self.names());
        self.settings.eval().catalog.set((self.stamp(), self.settings.fingerprint()), names);
    }

    /// The view that execution uses.
    fn view(&mut self) -> Arc<SessionView> {
        self.share_names();
        let stamp = self.stamp();
        use isochrone_catalog::relation::CatalogView;
        match &self.view {
            Some(view) if view.version() == stamp => view.clone(),
            _ => {
                self.follow_roles();
                let names = self.names();
                self.sequences.set_catalog(&names.snapshot);
                self.info.current_schema =
                    names.schemas(false).first().copied().unwrap_or_default().to_string();
                let view = Arc::new(SessionView::new(names, self.shared.clone()));
                self.view = Some(view.clone());
                view
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.log_disconnection();
        self.activity.tally().totals.rollbacks += u64::from(self.block.status != TxnStatus::Idle);
        self.abandon();
        self.claims.end();
        self.db.forget_session(self.pid);
    }
}
