//! Schema changes over several gateways: what keeps a transaction of one gateway from committing on a
//! table that another one has changed under it, and makes DDL that has returned visible everywhere.
//!
//!     DDL's gateway                           every other gateway
//!       own table lock
//!       Lock{id, table, mode, until} ───────▶ takes the lock, or queues for it
//!         ◀──────────────────────── Frozen    (or Waiting: asked again; Lost: the DDL fails)
//!       works; prolongs the freeze            keeps it until `until`
//!       version key locked (CAT1); prolongs (GW8)
//!       COMMIT with max_ts <= until
//!       own catalog
//!       Publish{id} ───────────────▶ invalidates its catalog, lets go, reads it
//!         ◀────────────────────────── Done
//!       the statement returns
//!
//! LOCK TABLE in a strong mode goes the same way, and ends with Release.
//!
//! The word *hold* is for the DDL's side ([`Hold`]), *freeze* for the others' ([`Freezes`]). Messages are told to every
//! gateway that has a schema lease; a gateway that cannot be reached has its lease waited out and revoked by the layer
//! below ([`KvStore::tell_gateways`]), which is as good as an answer.
//!
//! Invariants
//!   GW1  While a table is frozen here, no transaction of this gateway uses it in a conflicting mode (TL1).
//!   GW2  The end of a freeze is a timestamp: the DDL commits at or below it (`max_ts`), or never. Before it, this
//!        gateway lets go only on the word of the DDL's gateway. After it, it invalidates its catalog *first*, then lets go,
//!        and reads the catalog above the end: what was committed at or below is seen (R4), and what is not there then
//!        can not come any more (R11.6). No clock is trusted for that, and the DDL's gateway may be dead.
//!   GW3  Every transaction commits at or below a schema lease of the unbroken row of leases that it began in
//!        ([`Database::lease_of`]): one whose gateway was waited out by a DDL commits below that DDL, or never.
//!   GW4  A gateway that gets its first lease, or a new one, stands behind the fence (CAT5) before it uses its catalog, and
//!        a hold is confirmed with all gateways after the version key was locked ([`Hold::seal`]). So nobody who was not
//!        asked to freeze can be in the way of a DDL that commits.
//!   GW5  A freeze that was let go is never taken for one that holds: `held` in a message is checked, and a message that
//!        comes after the end of its transaction freezes nothing.
//!   GW6  A hold whose outcome is unknown is neither published nor released: its freezes end by themselves (GW2).
//!   GW7  Every change of the catalog is announced by a hold before it commits, even if it locks no table. So the others
//!        read the catalog within [`FREEZE_FOR`] if its gateway dies before it has published the change.
//!   GW8  The confirmation of GW4 is left out if nobody has written the version key since all gateways granted the hold's
//!        last lock. A gateway that was not asked then, or has let go since, writes its fence above that moment.
//!
//! Why that is enough. Transactions of other gateways on the table have ended when Frozen is answered, and the next ones
//! use a catalog that is read after Publish (GW1) or after the end (GW2). Transactions of a gateway that was waited out
//! commit below the clock that the DDL then reads and commits at (GW3). New gateways: GW4.
//!
//! Failure: a DDL statement gives up when a table is not free everywhere within `lock_timeout` (55P03), when a node can
//! neither be reached nor waited out (57P03), when a freeze was lost (40001), or when it holds tables for more than
//! [`HOLD_MAX`] (55P03); nothing is changed then. Once it is committed, it is told again and again in the background
//! to who did not hear it, and never called undone.
//!
//! Sequences travel the same way: see [`crate::sequences`].

mod freezes;
mod hold;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use isochrone_base::{Bytes, NodeId, Timestamp, TxnId, bank, task};
use isochrone_catalog::CatalogSnapshot;
use isochrone_kv::{self as kv, BoxFuture, Gateway, KvStore};
use isochrone_placement::{Policy, Settings};
use tracing::{debug, warn};

use self::freezes::Wanted;
use crate::database::Database;
use crate::messages::{Answer, EXPORT, Message, VERSION};
use crate::new_labels::Place;

pub use freezes::Freezes;
pub use hold::Hold;

/// A freeze lasts this long from the moment it is told: how long a table stays frozen when the DDL's gateway dies. More than a
/// schema lease, so that a gateway that keeps its lease keeps its freezes.
pub const FREEZE_FOR: Duration = Duration::from_secs(8);
/// How long a DDL transaction may hold tables; then it fails with 55P03.
pub const HOLD_MAX: Duration = Duration::from_secs(3_600);
/// Longest wait for a message to be heard, or waited out, everywhere: several schema leases.
pub const TELL_WAIT_MAX: Duration = Duration::from_secs(12);
/// A gateway answers Waiting after this, so that it is not taken for dead; its request for the table stays.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// The same while it reads the settings of zones, which may take several round trips to another region.
const ZONES_WAIT: Duration = Duration::from_secs(2);
/// How often a committed change is told again before the statement returns with a warning, and the pause between.
const PUBLISH_ATTEMPTS_MAX: usize = 4;
const PUBLISH_PAUSE: Duration = Duration::from_millis(250);
/// The same in the background, after that: for about an hour. Then only the next change tells it.
const LATE_ATTEMPTS_MAX: usize = 720;
const LATE_PAUSE: Duration = Duration::from_secs(5);

fn after(ts: Timestamp, by: Duration) -> Timestamp {
    ts.plus_micros(by.as_micros() as u64)
}

/// Tells all other gateways; their answers, decoded.
pub async fn tell(
    store: &Arc<dyn KvStore>,
    message: &Message,
) -> Result<Vec<(NodeId, Result<Answer, String>)>, kv::Error> {
    let answers = store.tell_gateways(message.encode(), TELL_WAIT_MAX).await?;
    let decode =
        |bytes: Bytes| Answer::decode(bytes).map_err(|e| format!("an answer that does not decode: {e}"));
    Ok(answers.into_iter().map(|(node, answer)| (node, answer.and_then(decode))).collect())
}

impl Database {
    /// Publish: the catalog is stale from here on, so that nobody uses the old one; reading it now only spares the
    /// next statement the wait. The answer does not wait for a read that may cross regions.
    async fn published(self: &Arc<Database>, id: TxnId, version: u64) -> Answer {
        let before = self.catalog().current();
        if before.version < version && !bank::has("published-ddl-not-read") {
            self.catalog().expect_version(version);
        }
        self.freezes().let_go(self.locks(), id);
        if self.spans_regions() {
            let db = self.clone();
            drop(task::spawn(async move { db.read_published(&before, version, TELL_WAIT_MAX).await }));
        } else {
            self.read_published(&before, version, ANSWER_WAIT).await;
        }
        Answer::Done
    }

    /// Reads the catalog, and forgets the sequences that it has lost since `before`.
    async fn read_published(&self, before: &CatalogSnapshot, version: u64, wait_max: Duration) {
        tokio::select! {
            biased;
            read = self.settle() => if let Err(e) = read {
                debug!(error = %e, version, "the catalog was not read when it was told of; the next statement does");
            },
            () = self.timer().sleep(wait_max) => {}
        }
        let now = self.catalog().current();
        let counters = |root: &CatalogSnapshot| -> std::collections::BTreeSet<u32> {
            root.everywhere().flat_map(|c| c.sequences()).map(|s| s.counter).collect()
        };
        counters(before).difference(&counters(&now)).for_each(|gone| self.sequences().forget(*gone));
        self.advisory().forget_dropped(&now);
    }

    /// A message of another gateway.
    async fn told(self: &Arc<Database>, from: NodeId, message: Bytes) -> Result<Answer, String> {
        match Message::decode(message).map_err(|e| e.to_string())? {
            Message::Freeze { id, held, more, until, wait_ms } => {
                self.freeze(from, id, Wanted::Numbers { held, more }, until, wait_ms).await
            }
            Message::Lock { id, step, until, wait_ms } => {
                self.freeze(from, id, Wanted::Step(step), until, wait_ms).await
            }
            Message::Publish { id, version } => Ok(self.published(id, version).await),
            Message::Labels { version, labels } => {
                self.schema.new_labels.remember(version, labels);
                Ok(Answer::Done)
            }
            Message::Release { id } => {
                self.freezes().let_go(self.locks(), id);
                Ok(Answer::Done)
            }
            Message::Statistics { table_id, taken } => {
                self.statistics.announce(table_id, taken);
                Ok(Answer::Done)
            }
            Message::Zones => match self.timer().timeout(ZONES_WAIT, self.read_zones()).await {
                Some(read) => read.map(|()| Answer::Done).map_err(|e| e.to_string()),
                None => Ok(Answer::Waiting),
            },
            Message::Notified { at, database } => {
                self.notifier.wake_all(database, at);
                Ok(Answer::Done)
            }
            Message::Vacate { database, force } => {
                let is_vacant = self.sessions().vacate(&self.catalog().current(), database, force);
                Ok(if is_vacant { Answer::Done } else { Answer::Waiting })
            }
            Message::Sequence { oid, epoch, base } => {
                self.sequences().know(oid, base, epoch);
                Ok(Answer::Done)
            }
        }
    }

    /// The schema lease was lost. Freezes go: what they were to keep apart is kept apart by the fence now.
    fn lease_lost(&self) {
        // First (ADL3): a transaction that begins after the loss of the lease finds its session's claims ended.
        self.advisory().lease_lost();
        self.catalog().lease_lost();
        self.sequences().forget_all();
        let last_end = self.freezes().thaw_all(self.locks());
        self.catalog().fence_above(last_end.minus_micros(FREEZE_FOR.as_micros() as u64));
    }
}

/// The face of a database to other gateways.
pub struct DatabaseGateway(pub Weak<Database>);

impl Gateway for DatabaseGateway {
    fn first_column_bytes(&self, key: &[u8]) -> Option<usize> {
        crate::placement::first_column_bytes(&self.0.upgrade()?.catalog().current(), key)
    }

    fn confined_keys(&self, keys: &[&[u8]]) -> Vec<bool> {
        self.0.upgrade().map_or_else(|| vec![true; keys.len()], |db| db.confined_keys(keys))
    }

    fn policy(&self, settings: Settings, is_exact: bool) -> BoxFuture<'static, Result<Policy, String>> {
        let db = self.0.upgrade();
        Box::pin(async move {
            let db = db.ok_or("the node is going down")?;
            db.read_policy(settings, is_exact).await.map_err(|e| e.to_string())
        })
    }

    fn place(
        &self,
        keys: &mut dyn Iterator<Item = &[u8]>,
    ) -> Option<BoxFuture<'static, Result<(), kv::Error>>> {
        crate::residency::place(self.0.upgrade()?, keys)
    }

    fn told(&self, from: NodeId, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let db = self.0.upgrade();
        Box::pin(async move {
            let db = db.ok_or("the node is going down")?;
            if crate::sequences::is_request(&message) {
                return db.sequences().answer(from, message).await;
            }
            if crate::advisory::is_request(&message) {
                return db.advisory().answer(from, message).await.map_err(|e| e.to_string());
            }
            if message.starts_with(&crate::fragments::HEAD) {
                return db.fragments.answer(&db, from, message).await;
            }
            if crate::sessions::is_request(&message) {
                return crate::sessions::answer(&db, message).await;
            }
            if message.starts_with(&[VERSION, EXPORT]) {
                let exporter =
                    db.exporter.get().and_then(Weak::upgrade).ok_or("the node writes no exports")?;
                return exporter.answer(message).await.map_err(|e| e.to_string());
            }
            db.told(from, message).await.map(Answer::encode)
        })
    }

    fn lease_lost(&self) {
        if let Some(db) = self.0.upgrade() {
            db.lease_lost();
        }
    }

    fn set_slow_nodes(&self, nodes: Vec<NodeId>) {
        if let Some(db) = self.0.upgrade() {
            db.advisory().set_slow_nodes(nodes.clone());
            db.sequences().set_slow_nodes(nodes);
        }
    }

    fn lease_changed(&self) {
        if let Some(db) = self.0.upgrade() {
            db.note_lease();
            db.schema.lease_changed.notify();
        }
    }

    fn is_settled(&self) -> bool {
        self.0.upgrade().is_some_and(|db| db.is_settled())
    }

    fn describe_cut_off(&self) -> Option<String> {
        Some(self.0.upgrade()?.cut_off()?.describe())
    }
}

/// Tells every gateway of the enum labels that a version of the catalog is about to add (NL1).
pub async fn announce_labels(
    db: &Arc<Database>,
    version: u64,
    labels: Vec<(Place, String)>,
) -> Result<(), kv::Error> {
    db.schema.new_labels.remember(version, labels.clone());
    let is_heard =
        publish_within(db, &Message::Labels { version, labels }, PUBLISH_ATTEMPTS_MAX, PUBLISH_PAUSE).await;
    is_heard
        .then_some(())
        .ok_or_else(|| kv::Error::Unavailable("a node has not heard of the new enum labels".into()))
}

/// Has every gateway read the settings of zones (ZN1). False: some have not, and do so within seconds.
pub(crate) async fn announce_zones(db: &Arc<Database>) -> bool {
    publish_within(db, &Message::Zones, PUBLISH_ATTEMPTS_MAX, PUBLISH_PAUSE).await
}

/// A committed change is told to all; false: not all have heard it yet, and it is told on in the background.
pub async fn publish(db: &Arc<Database>, id: TxnId, version: u64) -> bool {
    db.advisory().forget_dropped(&db.catalog().current());
    let message = Message::Publish { id, version };
    // The commit may have changed rows that are cached beside the catalog (DS4).
    let read_here = async {
        if db.catalog().is_stale() {
            let _or_later = db.timer().timeout(ANSWER_WAIT, db.settle()).await;
        }
    };
    let tell_others = publish_within(db, &message, PUBLISH_ATTEMPTS_MAX, PUBLISH_PAUSE);
    if futures_util::future::join(tell_others, read_here).await.0 {
        db.catalog().announced.fetch_max(version, Ordering::Relaxed);
        return true;
    }
    warn!(version, "a schema change is committed, but not every node has heard of it yet");
    let db = db.clone();
    drop(tokio::spawn(async move {
        if !publish_within(&db, &message, LATE_ATTEMPTS_MAX, LATE_PAUSE).await {
            warn!(version, "a schema change was not heard everywhere; the next one tells of it");
        }
    }));
    false
}

/// After DDL that found nothing to do, such as CREATE TABLE IF NOT EXISTS: its client counts on what it found
/// at every gateway, although whoever committed that may not have told them yet.
pub async fn confirm(db: &Arc<Database>) {
    let version = db.catalog().current().version;
    if db.catalog().announced.load(Ordering::Relaxed) < version {
        publish(db, db.store().begin(Default::default()).id(), version).await;
    }
}

async fn publish_within(db: &Arc<Database>, message: &Message, attempts_max: usize, pause: Duration) -> bool {
    for attempt in 0..attempts_max {
        if attempt > 0 {
            db.timer().sleep(pause).await;
        }
        match tell(db.store(), message).await {
            Ok(answers) => {
                let deaf = answers.iter().filter(|(_, a)| *a != Ok(Answer::Done)).count();
                if deaf == 0 {
                    return true;
                }
                debug!(nodes = deaf, "some nodes did not take a schema change");
            }
            Err(e) => debug!(error = %e, "a schema change was not told"),
        }
    }
    false
}
