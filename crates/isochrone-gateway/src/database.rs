//! What all sessions of a gateway share: the store, the cached catalog, table locks, sequences, jobs and the
//! list of sessions. [`Database::settle`] decides whether the gateway may serve at all.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use isochrone_base::{Event, Timestamp, bank};
use isochrone_catalog::descriptor::SequenceDescriptor;
use isochrone_catalog::host::Host;
use isochrone_catalog::registry::Registry;
use isochrone_catalog::routines::call::Interpreter;
use isochrone_catalog::session_state::InDatabase;
use isochrone_catalog::statistics::Statistics;
use isochrone_catalog::store::version_key;
use isochrone_catalog::vector_index::VectorCache;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_env::{Env, Timer};
use isochrone_jobs::Jobs;
use isochrone_kv::{BoxFuture, KvStore, TxnOptions};
use isochrone_log::Log;
use isochrone_sched::{Activity, CancelHandle, Latencies, Processors, SessionEntry};
use isochrone_types::{EPOCH_2000_US, Error, SqlState};
use sha2::{Digest, Sha256};

use crate::advisory::NodeAdvisory;
use crate::catalog_cache::CatalogCache;
use crate::defaults::Defaults;
use crate::gateways::{DatabaseGateway, Freezes};
use crate::locks::{Owner, TableLocks};
use crate::new_labels::{NewLabels, Place};
use crate::sequences::NodeSequences;
use crate::sessions::Pids;
use crate::temporary::{LiveSchemas, keep_sweeping};
use crate::waits::Detector;

/// How long a statement waits for a schema lease before it fails with 57P03.
pub const LEASE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause between attempts while the clock is behind, or DDL overtakes the read of the catalog.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Longest wait of a login for what it needs of other nodes.
pub(crate) const CONNECT_WAIT_MAX: Duration = Duration::from_secs(4);
/// Sessions of one node; one more is refused with 53300.
pub const SESSIONS_MAX: usize = 10_000;

/// The state that the front ends of one gateway share.
pub struct Database {
    store: Arc<dyn KvStore>,
    env: Env,
    name: String,
    /// It is built at its first use.
    registry: fn() -> &'static Registry,
    interpreter: &'static dyn Interpreter,
    catalog: CatalogCache,
    pub(crate) lease_changed: Event,
    pub(crate) defaults: Defaults,
    locks: TableLocks,
    freezes: Freezes,
    pub(crate) new_labels: NewLabels,
    sequences: Arc<NodeSequences>,
    advisory: Arc<NodeAdvisory>,
    /// The samples of tables that the planner uses.
    pub statistics: Statistics,
    /// The lists of vector indexes that searches have read.
    pub vectors: VectorCache,
    processors: Arc<Processors>,
    jobs: Arc<Jobs>,
    /// The audit log, if there is one.
    pub audit: OnceLock<crate::audit::Audit>,
    temporary_schemas: LiveSchemas,
    pub(crate) cleanup: crate::cleanup::Cleanup,
    log: Arc<Log>,
    pub(crate) journals: crate::journal::Switches,
    pub(crate) commit_watch: Mutex<std::sync::Weak<crate::commits::CommitWatch>>,
    /// The counters of statements and tables.
    pub usage: crate::usage::Usage,
    /// Notified when a session turns `log_lock_waits` on.
    pub lock_logging: Arc<tokio::sync::Notify>,
    pub(crate) past: crate::past::Cache,
    /// How long old versions are kept where no zone says so.
    pub gc_ttl: OnceLock<Duration>,
    /// The content of `--secret-file`, if there is one.
    pub secret_file: OnceLock<Vec<u8>>,
    /// The keys of etcd's API, on a node that has a log.
    pub keys: OnceLock<Arc<dyn crate::etcd::KeyStore>>,
    pub(crate) topics: Option<Arc<isochrone_topics::Topics>>,
    /// Delivers notifications to this gateway's listeners.
    pub notifier: Arc<crate::notify::Notifier>,
    sessions: Mutex<BTreeMap<i32, Arc<Activity>>>,
    /// [`Database::statement_times`] of sessions that have ended. Locked after `sessions`.
    past_times: Mutex<BTreeMap<&'static str, u64>>,
    /// The same for [`Database::statement_latencies`].
    past_latencies: Mutex<Latencies>,
    next_owner: AtomicU64,
    pids: Pids,
    /// A session of this gateway has ended.
    pub session_ended: Event,
    deadlocks: Detector,
    hash_secret: OnceLock<u128>,
    started: i64,
}

impl Database {
    /// A database over a store. `name` is what `current_database()` says.
    pub fn new(
        store: Arc<dyn KvStore>,
        env: Env,
        name: &str,
        registry: fn() -> &'static Registry,
        interpreter: &'static dyn Interpreter,
    ) -> Arc<Database> {
        let started = env.clock.wall().now_us as i64 - EPOCH_2000_US;
        let jobs = Jobs::new(store.clone(), env.clone());
        let locks = TableLocks::default();
        let db = Arc::new(Database {
            sequences: Arc::new(NodeSequences::new(store.clone(), env.timer.clone())),
            advisory: Arc::new(NodeAdvisory::new(store.clone(), env.clone(), locks.wait_began().clone())),
            notifier: crate::notify::Notifier::new(store.clone(), env.timer.clone()),
            statistics: Statistics::new(env.memory.limit()),
            topics: isochrone_topics::Topics::new(store.clone(), env.clone()),
            vectors: VectorCache::new(env.memory.clone()),
            store,
            env,
            name: name.to_string(),
            registry,
            interpreter,
            catalog: CatalogCache::default(),
            lease_changed: Event::new(),
            defaults: Defaults::default(),
            locks,
            freezes: Freezes::default(),
            new_labels: NewLabels::default(),
            processors: Arc::default(),
            log: Log::new(jobs.clone(), version_key()),
            jobs,
            journals: Default::default(),
            commit_watch: Mutex::default(),
            past: Default::default(),
            usage: Default::default(),
            lock_logging: Arc::default(),
            gc_ttl: OnceLock::new(),
            secret_file: OnceLock::new(),
            keys: OnceLock::new(),
            audit: Default::default(),
            temporary_schemas: LiveSchemas::default(),
            cleanup: Default::default(),
            sessions: Mutex::default(),
            past_times: Mutex::default(),
            past_latencies: Mutex::default(),
            next_owner: AtomicU64::new(1),
            pids: Pids::default(),
            session_ended: Event::new(),
            deadlocks: Detector::default(),
            hash_secret: OnceLock::new(),
            started,
        });
        db.store.set_gateway(Arc::new(DatabaseGateway(Arc::downgrade(&db))));
        db.deadlocks.start(&db);
        db
    }

    fn has_lease(&self) -> bool {
        self.store.schema_lease() > self.store.now()
    }

    /// Resolves when there is a lease, or waiting for one is of no use.
    fn lease_or<'a>(&'a self, gives_up: impl Fn() -> bool + Send + 'a) -> BoxFuture<'a, ()> {
        Box::pin(self.lease_changed.until(move || self.has_lease() || gives_up()))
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
        if !self.catalog.is_stale() && self.lease_holds() {
            return Ok(());
        }
        let mut timeout = self.env.timer.sleep(LEASE_WAIT_MAX);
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
                () = &mut timeout => return Err(lost_contact(self)),
            }
        }
    }

    /// See [`CatalogCache::refresh`]. Under a new lease it also looks for slots (JN3).
    fn refresh(&self) -> BoxFuture<'_, Result<bool, Error>> {
        let find_slots = async {
            if !bank::has("new-gateway-keeps-no-journal") {
                self.journals.refresh(&*self.store, || self.next_owner()).await?;
            }
            Ok(())
        };
        self.catalog.refresh(&self.store, Box::pin(find_slots))
    }

    /// The schema lease that a transaction may commit under which began when the lease had been lost `losses` times:
    /// waits for it to be prolonged; 40001 when it was lost since.
    pub async fn lease_of(&self, losses: u64) -> Result<Timestamp, Error> {
        let mut timeout = None;
        loop {
            // In this order: what the store shows after a loss, it shows after it has told us of the loss.
            let lease = self.store.schema_lease();
            if self.catalog.losses() != losses {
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
                () = self.lease_or(|| self.catalog.losses() != losses) => {}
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
        self.deadlocks.start(self);
        let pid = {
            let sessions = self.sessions.lock().expect("no panic while the lock is held");
            if sessions.len() >= SESSIONS_MAX {
                return Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already"));
            }
            self.pids.next(self.store.node(), self.env.clock.wall().now_us, |pid| sessions.contains_key(&pid))
        };
        let cancel = Arc::new(CancelHandle::default());
        let (clock, memory) = (self.env.clock.clone(), self.env.memory.clone());
        let activity = Activity::new(pid, user, &database.name, clock, cancel.clone(), memory);
        activity.set_role(role);
        activity.tally().database = database.oid;
        activity.tally().totals.sessions = 1;
        self.sessions.lock().expect("no panic while the lock is held").insert(pid, activity.clone());
        Ok((pid, cancel, activity))
    }

    /// The gateway's background work: orphaned jobs, the log's retention and leftover temporary tables. It does not
    /// keep the database alive.
    pub fn background_tasks(self: &Arc<Database>) -> BoxFuture<'static, ()> {
        let this = Arc::downgrade(self);
        Box::pin(async move {
            let mut tasks = tokio::task::JoinSet::new();
            if let Some(db) = this.upgrade() {
                db.jobs.supervise(&mut tasks);
                tasks.spawn(db.log.sweeper());
                tasks.spawn(crate::waits::log::run(&db));
                tasks.spawn(crate::journal::sweeper(&db));
                tasks.spawn(crate::dropped::sweeper(&db));
                tasks.spawn(crate::cleanup::sweeper(&db));
                crate::topics::background_tasks(&db).into_iter().for_each(|task| drop(tasks.spawn(task)));
                tasks.spawn(keep_sweeping(this, db.timer().clone()));
            }
            // The first task that finds the database gone ends the others.
            while let Some(Err(_)) = tasks.join_next().await {}
        })
    }

    /// The cluster's jobs.
    pub fn jobs(&self) -> &Arc<Jobs> {
        &self.jobs
    }

    /// The global log.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// The layers below.
    pub fn store(&self) -> &Arc<dyn KvStore> {
        &self.store
    }

    /// The outside world.
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// Waits.
    pub fn timer(&self) -> &Arc<dyn Timer> {
        &self.env.timer
    }

    /// The database's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The cached catalog.
    pub fn catalog(&self) -> &CatalogCache {
        &self.catalog
    }

    /// Table locks.
    pub fn locks(&self) -> &TableLocks {
        &self.locks
    }

    /// What other gateways have frozen here.
    pub fn freezes(&self) -> &Freezes {
        &self.freezes
    }

    /// Sequences.
    pub fn sequences(&self) -> &Arc<NodeSequences> {
        &self.sequences
    }

    /// Advisory locks.
    pub fn advisory(&self) -> &Arc<NodeAdvisory> {
        &self.advisory
    }

    /// What sessions compute on.
    pub fn processors(&self) -> &Arc<Processors> {
        &self.processors
    }

    pub(crate) fn temporary_schemas(&self) -> &LiveSchemas {
        &self.temporary_schemas
    }

    /// A name for a transaction in the lock table, never given before.
    pub fn next_owner(&self) -> Owner {
        self.next_owner.fetch_add(1, Ordering::AcqRel)
    }

    /// A hash that says nothing about the bytes to those who may not read them. It differs between gateways.
    pub fn secret_hash(&self, bytes: &[u8]) -> u64 {
        let secret = self.hash_secret.get_or_init(|| self.env.random.next_u128());
        let digest = Sha256::new().chain_update(secret.to_be_bytes()).chain_update(bytes).finalize();
        digest.iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
    }

    /// The clock, in microseconds since 2000.
    pub fn now(&self) -> i64 {
        self.env.clock.wall().now_us as i64 - EPOCH_2000_US
    }

    /// When the node began to serve, in microseconds since 2000.
    pub fn started(&self) -> i64 {
        self.started
    }

    /// This gateway's sessions, by pid. [`crate::sessions`] has those of the cluster.
    pub fn sessions(&self) -> Vec<SessionEntry> {
        self.sessions.lock().expect("no panic while the lock is held").values().map(|a| a.entry()).collect()
    }

    pub(crate) fn activities(&self) -> Vec<Arc<Activity>> {
        isochrone_base::sync::lock(&self.sessions).values().cloned().collect()
    }

    /// Has a database no session at this gateway? With `force`, those that it has are told to end.
    pub fn vacate(&self, database: u32, force: bool) -> bool {
        let (root, mut sessions) = (self.catalog().current(), self.sessions());
        sessions.retain(|s| root.databases().any(|(name, oid)| oid == database && **name == *s.database));
        sessions.iter().filter(|_| force).for_each(|s| _ = self.terminate(s.pid));
        force || sessions.is_empty()
    }

    /// Ends a session; false: there is none of that number.
    pub fn terminate(&self, pid: i32) -> bool {
        self.session(pid).map(|s| s.cancel().terminate()).is_some()
    }

    /// This gateway's session with this process id.
    pub fn session(&self, pid: i32) -> Option<Arc<Activity>> {
        self.sessions.lock().expect("no panic while the lock is held").get(&pid).cloned()
    }

    /// Removes a session that has ended from the list.
    pub fn forget_session(&self, pid: i32) {
        self.session(pid).inspect(|activity| crate::usage::collect(self, activity));
        let mut sessions = self.sessions.lock().expect("no panic while the lock is held");
        if let Some(activity) = sessions.remove(&pid) {
            activity.add_times(&mut self.past_times.lock().expect("no panic while the lock is held"));
            self.past_latencies.lock().expect("no panic while the lock is held").add(&activity.latencies());
        }
        self.session_ended.notify();
    }

    /// The durations of the statements of all sessions since the start.
    pub fn statement_latencies(&self) -> Latencies {
        let sessions = self.sessions.lock().expect("no panic while the lock is held");
        let mut all = *self.past_latencies.lock().expect("no panic while the lock is held");
        sessions.values().for_each(|activity| all.add(&activity.latencies()));
        all
    }

    /// Where the statements of all sessions have spent their time since the start, in microseconds: `CPU`, and each wait event.
    pub fn statement_times(&self) -> BTreeMap<&'static str, u64> {
        let sessions = self.sessions.lock().expect("no panic while the lock is held");
        let mut times = self.past_times.lock().expect("no panic while the lock is held").clone();
        sessions.values().for_each(|activity| activity.add_times(&mut times));
        times
    }
}

impl Host for Database {
    fn name(&self) -> &str {
        &self.name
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
        let (root, place) = (self.committed(), Place { database, ty, order: order.to_bits() });
        let catalog = root.of(database);
        let label = catalog.enums.get(&ty)?.labels.iter().find(|label| label.order.to_bits() == place.order);
        label.map(|label| label.name.clone()).or_else(|| self.new_labels.find(place, root.version))
    }

    fn registry(&self) -> &'static Registry {
        (self.registry)()
    }

    fn interpreter(&self) -> &'static dyn Interpreter {
        self.interpreter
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
pub(crate) fn lost_contact(db: &Database) -> Error {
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
