//! Replication slots: the replicated positions of consumers. As in PostgreSQL, no rollback undoes a change of one.
//!
//! Invariant
//!   GL6  A slot's position only rises, and only to what its consumer has confirmed. While the slot is within its limits, no version
//!        that it needs is collected and no dropped table cleared. Past them it holds nothing back, and reading fails with 55000
//!        once something is gone.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, KeyRange, Timestamp};
use isochrone_jobs::Jobs;
use isochrone_jobs::claims::{self, Claim};
use isochrone_jobs::state::{self, Space};
use isochrone_kv::KvStore;
use isochrone_types::{Error, SqlState};

use crate::journal::Checkpoint;
use crate::lsn::{Lsn, NET_EFFECT_ROOM};
use crate::origins::SessionOrigin;
use crate::{Log, retention};

/// Slots of a cluster; one more is 53400.
const SLOTS_MAX: usize = 1_000;
/// Where the size of the disk is not known.
const DISK_BYTES_ASSUMED: u64 = 100 << 30;
/// A consumer that has just left may still have its claim: so often, and so far apart, it is asked for.
const LEAVING: (usize, Duration) = (10, Duration::from_millis(50));

/// The stored record of a slot.
#[derive(Clone, Default)]
pub struct Slot {
    /// Its name, which is unique in the cluster.
    pub name: String,
    /// The name of its output plugin.
    pub plugin: String,
    /// The oid of its database.
    pub database: u32,
    /// It goes with its claim.
    pub temporary: bool,
    /// Tells it from an earlier slot of this name.
    created: Timestamp,
    /// The consumer has all commits below this timestamp.
    pub position: Timestamp,
    /// Where their LSNs end.
    end: Lsn,
    /// The consumer's own position, which may lie a little further.
    pub confirmed: Lsn,
    /// It reads journals from here on, and net effects before. [`Timestamp::MAX`]: it has only asked for them.
    pub journals_since: Option<Timestamp>,
    /// How far it may fall behind, in microseconds.
    pub retention_us: u64,
    /// How far it may fall behind, in bytes.
    pub retention_bytes: u64,
    /// When the slot was seen to lag, and the bytes of all shards then and lately.
    sample: (Timestamp, u64, u64),
}

/// The error 42704 for a slot that does not exist.
pub fn missing(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
}

impl Slot {
    fn encode(&self) -> Bytes {
        let (mut out, (since, then, now)) = (Vec::new(), self.sample);
        put_bytes(&mut out, self.name.as_bytes());
        put_bytes(&mut out, self.plugin.as_bytes());
        let head = [self.database.into(), self.temporary.into(), self.created.0, self.position.0];
        head.into_iter()
            .chain([self.retention_us, self.retention_bytes, since.0, then, now])
            .chain(self.journals_since.into_iter().flat_map(|since| [since.0, self.end.0, self.confirmed.0]))
            .for_each(|n| put_u64(&mut out, n));
        out.into()
    }

    fn decode(row: Bytes) -> Result<Slot, Error> {
        let r = &mut Reader::new(row);
        let slot = Slot {
            name: state::text(r)?,
            plugin: state::text(r)?,
            database: r.u32()?,
            temporary: r.u64()? == 1,
            created: Timestamp(r.u64()?),
            position: Timestamp(r.u64()?),
            retention_us: r.u64()?,
            retention_bytes: r.u64()?,
            sample: (Timestamp(r.u64()?), r.u64()?, r.u64()?),
            ..Slot::default()
        };
        if r.remaining() == 0 {
            return Ok(Slot { confirmed: slot.position, ..slot });
        }
        let [since, end, confirmed] = [r.u64()?, r.u64()?, r.u64()?].map(Timestamp);
        Ok(Slot { journals_since: Some(since), end, confirmed, ..slot })
    }

    /// The slots of all databases.
    pub async fn all(store: &dyn KvStore) -> Result<Vec<Slot>, Error> {
        Space::Slot.rows(store, &[]).await?.into_iter().map(|(_, row)| Slot::decode(row)).collect()
    }

    /// The slot of this name.
    pub async fn get(store: &dyn KvStore, name: &str) -> Result<Option<Slot>, Error> {
        state::get(store, &Space::Slot.key(name)).await?.map(Slot::decode).transpose()
    }

    /// Claims a slot's name for a session. If another has it, this waits or fails with 55006.
    pub async fn claim(jobs: &Arc<Jobs>, name: &str, pid: i32, wait: bool) -> Result<Arc<Claim>, Error> {
        let (what, mut attempt) = (format!("replication slot \"{name}\""), 0);
        let key = Space::Slot.key(name);
        loop {
            match Claim::take(jobs, &key, pid, &what).await {
                Err(e) if e.sqlstate == SqlState::OBJECT_IN_USE && (wait || attempt < LEAVING.0) => {
                    attempt += 1
                }
                claim => return claim.map(Arc::new),
            }
            let released = claims::released(jobs, &key);
            if wait {
                released.await;
            } else {
                jobs.timer().timeout(LEAVING.1, released).await;
            }
        }
    }

    /// Stores a temporary slot under a name that the caller has claimed. A collection under way may miss it, so the
    /// caller then confirms a position above all commits so far.
    pub async fn create(
        log: &Log,
        name: &str,
        plugin: &str,
        database: u32,
        (retention, retention_bytes): (Duration, Option<u64>),
    ) -> Result<Slot, Error> {
        let store = log.jobs.store();
        if Slot::all(store).await?.len() >= SLOTS_MAX {
            return Err(Error::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                "all replication slots are in use",
            ));
        }
        let created = store.now();
        let slot = Slot {
            name: name.to_owned(),
            plugin: plugin.to_owned(),
            database,
            temporary: true,
            created,
            position: created,
            retention_us: u64::try_from(retention.as_micros()).unwrap_or(u64::MAX),
            retention_bytes: retention_bytes
                .unwrap_or(log.disk_bytes.get().unwrap_or(&DISK_BYTES_ASSUMED) / 10),
            confirmed: created,
            ..Slot::default()
        };
        state::update(store, &Space::Slot.key(name), |_| Ok(Some(slot.encode()))).await?;
        log.jobs.wake();
        Ok(slot)
    }

    /// By how much the cluster's data has grown since the slot fell behind: an estimate.
    pub fn lag_bytes(&self) -> u64 {
        let (since, then, now) = self.sample;
        if self.position > since { 0 } else { now.saturating_sub(then) }
    }

    /// GL6: is it within its limits?
    pub fn is_reserved(&self, now: Timestamp) -> bool {
        self.position.plus_micros(self.retention_us) >= now && self.lag_bytes() <= self.retention_bytes
    }

    /// `wal_status`, given the spans that its consumer reads.
    pub async fn status(
        &self,
        log: &Log,
        spans: impl FnOnce() -> Vec<KeyRange>,
    ) -> Result<&'static str, Error> {
        let store = log.jobs.store();
        let (ts, is_reserved) = (self.position.prev(), self.is_reserved(store.now()));
        let is_lost = retention::is_collected(log, ts).await?
            || !is_reserved && retention::rows_are_collected(store, &spans(), ts).await?;
        Ok(if is_lost {
            "lost"
        } else if is_reserved {
            "reserved"
        } else {
            "unreserved"
        })
    }

    /// Node and session of who uses it.
    pub async fn holder(&self, jobs: &Jobs) -> Result<Option<(u32, i32)>, Error> {
        claims::holder(jobs, &Space::Slot.key(&self.name)).await
    }

    async fn change(
        &self,
        store: &dyn KvStore,
        change: impl Fn(Slot) -> Option<Slot> + Sync,
    ) -> Result<(), Error> {
        state::update(store, &Space::Slot.key(&self.name), |row| {
            let slot = row.map(Slot::decode).transpose()?.filter(|slot| slot.created == self.created);
            Ok(change(slot.ok_or_else(|| missing(&self.name))?).map(|slot| slot.encode()))
        })
        .await
    }

    /// Where a reader begins that wants the transactions from this LSN on. Only net effects can be passed unread.
    pub fn checkpoint_for(&self, lsn: Lsn) -> Checkpoint {
        Checkpoint { ts: self.position.max(self.journals_begin().min(lsn)), end: self.end }
    }

    /// The name of the slot that keeps the history for a backup directory.
    pub fn name_for_backups(directory: u64) -> String {
        format!("backup_{directory:016x}")
    }

    /// The name of the slot that a change topic follows, given the topic's oid and table id.
    pub fn name_for_topic(oid: u32, table_id: u32) -> String {
        format!("isochrone_topic_{oid}_{table_id}")
    }

    /// The inverse of that.
    pub fn topic_in(name: &str) -> Option<(u32, u32)> {
        let (oid, table_id) = name.strip_prefix("isochrone_topic_")?.split_once('_')?;
        oid.parse().ok().zip(table_id.parse().ok())
    }

    /// Should it read journals, and does not yet? Backups need none.
    pub fn lacks_journals(&self) -> bool {
        self.journals_begin() == Timestamp::MAX && !self.is_for_backups()
    }

    /// Does it keep the history for the next backup into a directory?
    pub fn is_for_backups(&self) -> bool {
        let directory = self.name.strip_prefix("backup_").and_then(|id| u64::from_str_radix(id, 16).ok());
        directory.is_some_and(|id| self.name == Slot::name_for_backups(id))
    }

    /// The first timestamp of which it reads journals, if that is known.
    pub fn journals_begin(&self) -> Timestamp {
        self.journals_since.unwrap_or(Timestamp::MAX)
    }

    /// No change that it will send has a lower LSN.
    pub fn restart_lsn(&self) -> Lsn {
        Timestamp(self.position.0.saturating_sub(if self.position < self.journals_begin() {
            NET_EFFECT_ROOM
        } else {
            0
        }))
    }

    /// Sets [`Slot::journals_since`], unless that has been decided, and reads the slot anew.
    pub async fn read_journals_from(&mut self, store: &dyn KvStore, ts: Timestamp) -> Result<(), Error> {
        let since = |slot: &Slot| slot.journals_since.filter(|since| *since < Timestamp::MAX).or(Some(ts));
        self.change(store, |slot| Some(Slot { journals_since: since(&slot), ..slot })).await?;
        *self = Slot::get(store, &self.name)
            .await?
            .filter(|slot| slot.created == self.created)
            .ok_or_else(|| missing(&self.name))?;
        Ok(())
    }

    /// Raises the stored position. A lower one is ignored. All transactions before the checkpoint end by `to`.
    pub async fn confirm(
        &mut self,
        store: &dyn KvStore,
        to: Lsn,
        checkpoint: Checkpoint,
    ) -> Result<(), Error> {
        let raised = |slot: Slot| {
            let (position, end) = (checkpoint.ts.min(to), checkpoint.end).max((slot.position, slot.end));
            Slot { position, end, confirmed: slot.confirmed.max(to), ..slot }
        };
        if to > self.confirmed {
            self.change(store, |slot| Some(raised(slot))).await?;
            *self = raised(self.clone());
        }
        Ok(())
    }

    /// As [`Slot::confirm`], for a position that was not reached by reading the slot, and is not in the future.
    pub async fn advance(&mut self, store: &dyn KvStore, to: Lsn) -> Result<(), Error> {
        let mut checkpoint = self.checkpoint_for(to);
        if to > self.journals_begin() {
            checkpoint = checkpoint.advance(store, self.database, to, to).await?;
        }
        self.confirm(store, to, checkpoint).await
    }

    /// Ends its creation. One that is cancelled before leaves no slot behind.
    pub async fn make_permanent(&self, store: &dyn KvStore) -> Result<(), Error> {
        self.change(store, |slot| Some(Slot { temporary: false, ..slot })).await
    }

    /// Removes a temporary slot that has lost its session.
    pub(crate) async fn remove_if_temporary(&self, store: &dyn KvStore) -> Result<(), Error> {
        self.change(store, |slot| (!slot.temporary).then_some(slot)).await
    }

    /// Notes that the shards hold so many bytes now.
    pub(crate) async fn measure(&self, store: &dyn KvStore, bytes: u64) -> Result<(), Error> {
        let (since, then, _) = self.sample;
        let sample = if self.position > since { (store.now(), bytes, bytes) } else { (since, then, bytes) };
        self.change(store, |slot| Some(Slot { sample, ..slot })).await
    }

    /// Deletes it, unless another slot has taken its name.
    pub async fn remove(&self, store: &dyn KvStore) -> Result<(), Error> {
        self.change(store, |_| None).await
    }

    /// An error of its reader, as its consumer hears it.
    pub fn explain(&self, e: Error) -> Error {
        if e.sqlstate != retention::TOO_OLD {
            return e;
        }
        let message = format!("cannot read from logical replication slot \"{}\": {}", self.name, e.message);
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
            "The slot fell behind by more than its retention. Copy the tables again, with a new slot.",
        )
    }
}

/// A session's use of slots.
#[derive(Default)]
pub struct SessionSlots {
    /// The running statement has changed a slot. No rollback undoes that, so it must not be run again.
    pub changed: AtomicBool,
    /// The origin of what it commits.
    pub origin: Mutex<Option<SessionOrigin>>,
    /// It is a subscription's worker, and applies single rows.
    pub is_applying: AtomicBool,
    /// The claims to its temporary slots, by name.
    pub temporary: Mutex<BTreeMap<String, Arc<Claim>>>,
}
