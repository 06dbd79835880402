//! The parts that all sessions of a gateway share, and the few operations that span them. Each part has its
//! own module and its own locks. [`Database::settle`] decides whether the gateway may serve at all.

use std::any::Any;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use isochrone_base::{Timestamp, bank, task};
use isochrone_catalog::call::Interpreter;
use isochrone_catalog::descriptor::SequenceDescriptor;
use isochrone_catalog::dialect::Dialect;
use isochrone_catalog::host::Host;
use isochrone_catalog::registry::Registry;
use isochrone_catalog::session_state::InDatabase;
use isochrone_catalog::statistics::Statistics;
use isochrone_catalog::vector_index::VectorCache;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_env::Env;
use isochrone_jobs::Schedule;
use isochrone_kv::{BoxFuture, KvStore, TxnOptions};
use isochrone_sched::{Activity, CancelHandle, Processors};
use isochrone_types::{Error, SqlState};

use crate::advisory::NodeAdvisory;
use crate::catalog_cache::CatalogCache;
use crate::cleanup::Cleanup;
use crate::commits::CommitWatch;
use crate::fragments::Fragments;
use crate::gateways::{DatabaseGateway, Freezes};
use crate::journal::Switches;
use crate::locking::Locking;
use crate::locks::TableLocks;
use crate::new_labels::Place;
use crate::notify::Notifier;
use crate::schema::Schema;
use crate::secret::Secrets;
use crate::sequences::NodeSequences;
use crate::services::Services;
use crate::sessions::LocalSessions;
use crate::temporary::keep_sweeping;

/// How long a statement waits for a schema lease before it fails with 57P03.
pub const LEASE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause between attempts while the clock is behind, or DDL overtakes the read of the catalog.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Longest wait of a login for what it needs of other nodes.
pub(crate) const CONNECT_WAIT_MAX: Duration = Duration::from_secs(4);
/// How often a member of a cluster looks whether its catalog is stale. That asks no other node, unless the
/// grace period for stale reads is on.
const REFRESH: Schedule =
    Schedule { least: Duration::from_secs(1), busy: Duration::from_secs(1), ..Schedule::STORED };

/// The state that the front ends of one gateway share.
pub struct Database {
    services: Services,
    pub(crate) schema: Schema,
    sessions: LocalSessions,
    /// Table locks and advisory locks.
    pub locking: Locking,
    /// What decides when the space of tables is freed.
    pub cleanup: Cleanup,
    /// The workers of parallel queries.
    pub fragments: Fragments,
    /// The keys of stored secrets and of tokens.
    pub secrets: Secrets,
    sequences: Arc<NodeSequences>,
    /// Delivers notifications to this gateway's listeners.
    pub notifier: Arc<Notifier>,
    /// The samples of tables that the planner uses.
    pub statistics: Statistics,
    /// The lists of vector indexes that searches have read.
    pub vectors: VectorCache,
    pub(crate) journals: Switches,
    pub(crate) commit_watch: Mutex<Weak<CommitWatch>>,
    started: i64,
}

impl std::ops::Deref for Database {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl Database {
    /// A database over a store. `name` is what `current_database()` says.
    pub fn new(
        store: Arc<dyn KvStore>,
        env: Env,
        name: &str,
        registry: fn(isochrone_catalog::dialect::Dialect) -> &'static Registry,
        interpreter: &'static dyn Interpreter,
    ) -> Arc<Database> {
        let services = Services::new(store.clone(), env.clone());
        let db = Arc::new(Database {
            schema: Schema::new(name, registry, interpreter),
            sessions: LocalSessions::default(),
            locking: Locking::new(&services),
            cleanup: Cleanup::default(),
            fragments: Fragments::default(),
            sequences: Arc::new(NodeSequences::new(store.clone(), env.timer.clone())),
            notifier: Notifier::new(store.clone(), env.timer.clone()),
            statistics: Statistics::new(env.memory.limit()),
            vectors: VectorCache::new(env.memory.clone()),
            secrets: Secrets::new(store, env),
            journals: Switches::default(),
            commit_watch: Mutex::default(),
            started: services.now(),
            services,
        });
        db.store.set_gateway(Arc::new(DatabaseGateway(Arc::downgrade(&db))));
        db.locking.deadlocks.start(&db);
        db
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.store.schema_lease() > self.store.now()
    }

    /// Resolves when there is a lease, or waiting for one is of no use.
    fn lease_or<'a>(&'a self, gives_up: impl Fn() -> bool + Send + 'a) -> BoxFuture<'a, ()> {
        Box::pin(self.schema.lease_changed.until(move || self.has_lease() || gives_up()))
    }

    /// The gateway at which these names are resolved.
    #[inline]
    pub fn of(names: &Names) -> &Database {
        (&*names.db as &dyn Any).downcast_ref().expect("a database is the only host")
    }

    /// The same, for work that outlives the names.
    pub fn shared(names: &Names) -> Arc<Database> {
        (names.db.clone() as Arc<dyn Any + Send + Sync>).downcast().expect("a database is the only host")
    }

    fn lease_holds(&self) -> bool {
        let lease = self.store.schema_lease();
        lease == Timestamp::MAX || (!self.store.time_may_be_behind() && lease > self.store.now())
    }

    fn in_service(&self) -> Result<(), Error> {
        let Some(why) = self.store.out_of_service() else { return Ok(()) };
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("this node is out of service: {why}"))
            .with_hint("Use another node, or put this node's clock right: it comes back by itself."))
    }

    /// Before the catalog is used: this gateway has a schema lease, its time is not behind (H8), and the
    /// catalog is fresh. Usually that costs some atomic loads, and in a cluster a few clock reads.
    ///
    /// 57P03 while this node is out of service.
    pub async fn settle(&self) -> Result<(), Error> {
        self.in_service()?;
        if self.is_settled() {
            return Ok(());
        }
        // Who serves stale reads instead does not make each statement wait anew.
        let waited = self.lease_over_for().filter(|_| !self.grace_period().is_zero()).unwrap_or_default();
        let mut timeout = self.env.timer.sleep(LEASE_WAIT_MAX.saturating_sub(waited));
        loop {
            self.in_service()?;
            if self.lease_holds() && self.refresh().await? {
                return Ok(());
            }
            let pause = match self.has_lease() {
                true => self.env.timer.sleep(RETRY_PAUSE),
                false => self.lease_or(|| self.in_service().is_err()),
            };
            tokio::select! {
                biased;
                () = pause => {}
                () = &mut timeout => return Err(self.not_served()),
            }
        }
    }

    /// Whether the catalog is fresh, and the lease holds.
    #[inline]
    pub(crate) fn is_settled(&self) -> bool {
        !self.schema.catalog.is_stale() && self.lease_holds()
    }

    /// 57P03 for what needs a lease.
    pub fn not_served(&self) -> Error {
        match self.cut_off() {
            Some(_) => crate::cut_off::refusal("serves only reads AS OF SYSTEM TIME")
                .with_hint("Use another region, or read AS OF SYSTEM TIME with_max_staleness('1h')."),
            None => lost_contact(self),
        }
    }

    /// See [`CatalogCache::refresh`]. Under a new lease it also looks for slots (JN3), and reads the zones (ZN1).
    fn refresh(&self) -> BoxFuture<'_, Result<bool, Error>> {
        let under_new_lease = async {
            if !bank::has("new-gateway-keeps-no-journal") {
                self.journals.refresh(&*self.store, self.locks()).await?;
            }
            self.read_zones().await
        };
        self.schema.catalog.refresh(&self.store, Box::pin(under_new_lease))
    }

    /// The schema lease that a transaction may commit under which began when the lease had been lost `losses` times:
    /// waits for it to be prolonged; 40001 when it was lost since.
    pub async fn lease_of(&self, losses: u64) -> Result<Timestamp, Error> {
        let mut timeout = None;
        loop {
            // In this order: what the store shows after a loss, it shows after it has told us of the loss.
            let lease = self.store.schema_lease();
            if self.schema.catalog.losses() != losses {
                return Err(Error::new(
                    SqlState::SERIALIZATION_FAILURE,
                    "could not serialize access: the node lost contact with the cluster, and tables may have changed",
                )
                .with_hint("The transaction might succeed if retried."));
            }
            if lease == Timestamp::MAX || lease > self.store.now() {
                return Ok(lease);
            }
            let timeout = timeout.get_or_insert_with(|| self.env.timer.sleep(LEASE_WAIT_MAX));
            tokio::select! {
                biased;
                () = self.lease_or(|| self.schema.catalog.losses() != losses) => {}
                () = timeout => return Err(lost_contact(self)),
            }
        }
    }

    /// Lists a new session until [`Database::forget_session`]. Fails with 53300 when there are too many.
    pub fn add_session(
        self: &Arc<Database>,
        user: &str,
        role: u32,
        database: &InDatabase,
    ) -> Result<(i32, Arc<CancelHandle>, Arc<Activity>), Error> {
        self.locking.deadlocks.start(self);
        self.sessions.add(self, user, role, database)
    }

    /// Removes a session that has ended from the list, and keeps its counters.
    pub fn forget_session(&self, pid: i32) {
        self.sessions.get(pid).inspect(|activity| crate::usage::collect(self, activity));
        self.sessions.remove(pid);
    }

    /// This gateway's sessions. [`crate::sessions`] has those of the cluster.
    pub fn sessions(&self) -> &LocalSessions {
        &self.sessions
    }

    /// When the node began to serve, in microseconds since 2000.
    pub fn started(&self) -> i64 {
        self.started
    }

    /// The gateway's background work: orphaned jobs, the log's retention and leftover temporary tables. It does not
    /// keep the database alive.
    pub fn background_tasks(self: &Arc<Database>) -> BoxFuture<'static, ()> {
        let this = Arc::downgrade(self);
        Box::pin(async move {
            let (mut tasks, mut once) = (tokio::task::JoinSet::new(), tokio::task::JoinSet::new());
            if let Some(db) = this.upgrade() {
                once.spawn(db.advisory().repair());
                db.jobs().supervise(&mut tasks);
                tasks.spawn(task::boxed(db.log().sweeper()));
                tasks.spawn(task::boxed(crate::waits::log::run(&db)));
                tasks.spawn(task::boxed(crate::journal::sweeper(&db)));
                tasks.spawn(task::boxed(crate::dropped::sweeper(&db)));
                tasks.spawn(task::boxed(crate::cleanup::sweeper(&db)));
                tasks.spawn(task::boxed(crate::residency::detached::sweeper(&db)));
                tasks.spawn(task::boxed(crate::zones::unused::sweeper(&db)));
                tasks.spawn(task::boxed(db.catalog_refresher()));
                crate::topics::background_tasks(&db).into_iter().for_each(|task| drop(tasks.spawn(task)));
                tasks.spawn(task::boxed(keep_sweeping(this, db.timer().clone())));
            }
            // The first task that finds the database gone ends the others.
            while let Some(Err(_)) = tasks.join_next().await {}
        })
    }

    /// Reads a stale catalog although no client asks for it. A gateway with a fresh one can do without the meta range.
    pub fn catalog_refresher(self: &Arc<Database>) -> BoxFuture<'static, ()> {
        let weak = Arc::downgrade(self);
        self.jobs().repeat(REFRESH, move || {
            let db = weak.upgrade()?;
            Some(Box::pin(async move {
                if db.store.schema_lease() == Timestamp::MAX {
                    return Ok(false);
                }
                db.settle().await?;
                db.verify_catalog().await?;
                if db.spans_regions() {
                    db.notifier.leave_shared_queue().await?;
                }
                Ok(true)
            }))
        })
    }

    /// The database's name.
    pub fn name(&self) -> &str {
        &self.schema.name
    }

    /// The cached catalog.
    pub fn catalog(&self) -> &CatalogCache {
        &self.schema.catalog
    }

    /// Table locks.
    pub fn locks(&self) -> &TableLocks {
        &self.locking.tables
    }

    /// What other gateways have frozen here.
    pub fn freezes(&self) -> &Freezes {
        &self.locking.freezes
    }

    /// Sequences.
    pub fn sequences(&self) -> &Arc<NodeSequences> {
        &self.sequences
    }

    /// Advisory locks.
    pub fn advisory(&self) -> &Arc<NodeAdvisory> {
        &self.locking.advisory
    }

    /// What sessions compute on.
    pub fn processors(&self) -> &Arc<Processors> {
        &self.sessions.processors
    }
}

impl Host for Database {
    fn name(&self) -> &str {
        &self.schema.name
    }

    fn store(&self) -> &Arc<dyn KvStore> {
        &self.store
    }

    fn env(&self) -> &Env {
        &self.env
    }

    fn committed(&self) -> Arc<CatalogSnapshot> {
        self.catalog().current()
    }

    fn newest_label(&self, database: u32, ty: u32, order: f32) -> Option<String> {
        self.schema.newest_label(Place { database, ty, order: order.to_bits() })
    }

    fn registry(&self, dialect: Dialect) -> &'static Registry {
        (self.schema.registry)(dialect)
    }

    fn interpreter(&self) -> &'static dyn Interpreter {
        self.schema.interpreter
    }

    fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    fn position<'a>(
        &'a self,
        sequence: &'a SequenceDescriptor,
    ) -> BoxFuture<'a, Result<Option<(i64, bool)>, Error>> {
        Box::pin(async move { Ok(self.sequences().positions(&[sequence]).await?.pop()) })
    }
}

/// 57P03.
pub(crate) fn lost_contact(db: &Services) -> Error {
    if let Some(why) = db.store.stalled_shards() {
        return Error::new(SqlState::CANNOT_CONNECT_NOW, why);
    }
    Error::new(SqlState::CANNOT_CONNECT_NOW, "this node has lost contact with the cluster").with_hint(
        "Are most of the cluster's nodes running, and can this one reach them? \"isochrone node ls\" shows who is there. It \
         serves again by itself.",
    )
}

/// A timestamp at or above all that any node has acknowledged. Fails as [`Database::settle`] does.
pub(crate) async fn settled_window_end(db: &Database) -> Result<Timestamp, Error> {
    // H8: until other clocks have judged a leap, the window is as wide as the leap.
    if db.store().time_may_be_behind() && !bank::has("slot-begins-during-a-leap") {
        Box::pin(db.settle()).await?;
    }
    Ok(db.store().begin(TxnOptions::default()).uncertain_to())
}

/// A timestamp at or above all that any node has acknowledged. Waits out the uncertainty window (R5).
/// Fails as [`Database::settle`] does.
pub async fn settled_now(db: &Database) -> Result<Timestamp, Error> {
    let end = settled_window_end(db).await?;
    if let Some(ahead) = end.0.checked_sub(db.store().now().0) {
        db.timer().sleep(Duration::from_micros(Timestamp(ahead).micros() + 1)).await;
    }
    Ok(end)
}
