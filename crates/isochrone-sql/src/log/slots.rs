//! Replication slots: the replicated positions of consumers. As in PostgreSQL, no rollback undoes a change of one.
//!
//! Invariant
//!   GL6  A slot's position only rises, and only to what its consumer has confirmed. While the slot is within its limits, no version
//!        that it needs is collected and no dropped table cleared. Past them it holds nothing back, and reading fails with 55000
//!        once something is gone.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Timestamp};
use isochrone_kv::KvStore;
use isochrone_types::{Error, SqlState};

use super::claims::{self, Claim};
use super::state::{self, Space};
use super::{Consumer, lock, plugin, retention, settled_now};
use crate::catalog::CatalogSnapshot;
use crate::catalog::database::Database;

/// Slots of a cluster; one more is 53400.
const SLOTS_MAX: usize = 1_000;
/// Where the size of the disk is not known.
const DISK_BYTES_ASSUMED: u64 = 100 << 30;
/// A consumer that has just left may still have its claim: so often, and so far apart, it is asked for.
const LEAVING: (usize, Duration) = (10, Duration::from_millis(50));

#[derive(Clone, Default)]
pub(crate) struct Slot {
    pub name: String,
    pub plugin: String,
    pub database: u32,
    /// It goes with its claim.
    pub temporary: bool,
    /// Tells it from an earlier slot of this name.
    created: Timestamp,
    /// The consumer has all commits below.
    pub position: Timestamp,
    pub retention_us: u64,
    pub retention_bytes: u64,
    /// When the slot was seen to lag, and the bytes of all shards then and lately.
    sample: (Timestamp, u64, u64),
}

fn missing(name: &str) -> Error {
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
            .for_each(|n| put_u64(&mut out, n));
        out.into()
    }

    fn decode(row: Bytes) -> Result<Slot, Error> {
        let r = &mut Reader::new(row);
        Ok(Slot {
            name: state::text(r)?,
            plugin: state::text(r)?,
            database: r.u32()?,
            temporary: r.u64()? == 1,
            created: Timestamp(r.u64()?),
            position: Timestamp(r.u64()?),
            retention_us: r.u64()?,
            retention_bytes: r.u64()?,
            sample: (Timestamp(r.u64()?), r.u64()?, r.u64()?),
        })
    }

    pub async fn all(store: &dyn KvStore) -> Result<Vec<Slot>, Error> {
        Space::Slot.rows(store, &[]).await?.into_iter().map(|(_, row)| Slot::decode(row)).collect()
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

    /// `wal_status`, given the catalog of its database.
    pub async fn status(
        &self,
        store: &dyn KvStore,
        catalog: &CatalogSnapshot,
    ) -> Result<&'static str, Error> {
        let (ts, is_reserved) = (self.position.prev(), self.is_reserved(store.now()));
        let is_lost = retention::is_collected(store, ts).await?
            || !is_reserved && retention::rows_are_collected(store, catalog, ts).await?;
        Ok(if is_lost {
            "lost"
        } else if is_reserved {
            "reserved"
        } else {
            "unreserved"
        })
    }

    /// Node and session of who uses it.
    pub async fn holder(&self, db: &Database) -> Result<Option<(u32, i32)>, Error> {
        claims::holder(db, &Space::Slot.key(&self.name)).await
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

    pub(crate) async fn confirm(&mut self, store: &dyn KvStore, to: Timestamp) -> Result<(), Error> {
        if to > self.position {
            self.change(store, |slot| Some(Slot { position: slot.position.max(to), ..slot })).await?;
            self.position = to;
        }
        Ok(())
    }

    /// Notes that the shards hold so many bytes now.
    pub(super) async fn measure(&self, store: &dyn KvStore, bytes: u64) -> Result<(), Error> {
        let (since, then, _) = self.sample;
        let sample = if self.position > since { (store.now(), bytes, bytes) } else { (since, then, bytes) };
        self.change(store, |slot| Some(Slot { sample, ..slot })).await
    }

    pub(super) async fn remove(&self, store: &dyn KvStore) -> Result<(), Error> {
        self.change(store, |_| None).await
    }

    /// An error of its reader, as its consumer hears it.
    pub(super) fn explain(&self, e: Error) -> Error {
        if e.sqlstate != retention::TOO_OLD {
            return e;
        }
        let message = format!("cannot read from logical replication slot \"{}\": {}", self.name, e.message);
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
            "The slot fell behind by more than its retention. Copy the tables again, with a new slot.",
        )
    }
}

impl Consumer {
    /// Every use of a slot begins here. `action` names it in the audit log.
    async fn claim_slot(&self, name: &str, action: &str, wait: bool) -> Result<Arc<Claim>, Error> {
        self.audit("slot", &[("action", action), ("slot", name)]);
        self.shared.log.acted.store(true, Relaxed);
        let legal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
        if !(1..=isochrone_syntax::IDENTIFIER_BYTES_MAX).contains(&name.len()) || !name.bytes().all(legal) {
            return Err(Error::new(
                SqlState::INVALID_NAME,
                format!("invalid replication slot name \"{name}\""),
            )
            .with_hint("It has 1 to 63 lower-case letters, digits and underscores."));
        }
        if let Some(own) = lock(&self.shared.log.temporary_slots).get(name) {
            return Ok(own.clone());
        }
        let (db, what, mut attempt) = (&self.names.db, format!("replication slot \"{name}\""), 0);
        loop {
            match Claim::take(db, &Space::Slot.key(name), self.shared.pid, &what).await {
                Err(e) if e.sqlstate == SqlState::OBJECT_IN_USE && (wait || attempt < LEAVING.0) => {
                    attempt += 1
                }
                claim => return claim.map(Arc::new),
            }
            db.timer().sleep(LEAVING.1).await;
        }
    }

    /// With its claim in hand: the slot of that name. One that another session has left behind is none.
    async fn claimed_slot(&self, name: &str) -> Result<Option<Slot>, Error> {
        let slot = state::get(&**self.names.db.store(), &Space::Slot.key(name))
            .await?
            .map(Slot::decode)
            .transpose()?;
        Ok(slot.filter(|slot| !slot.temporary || lock(&self.shared.log.temporary_slots).contains_key(name)))
    }

    /// Makes a slot with the session's limits, above all that is committed. Gives its position.
    pub(crate) async fn create_slot(
        &self,
        name: &str,
        plugin: &str,
        temporary: bool,
    ) -> Result<Timestamp, Error> {
        let (db, store) = (&self.names.db, &**self.names.db.store());
        let exists =
            || Error::new(SqlState::DUPLICATE_OBJECT, format!("replication slot \"{name}\" already exists"));
        plugin::check_name(plugin)?;
        let claim = self
            .claim_slot(name, "create", false)
            .await
            .map_err(|e| if e.sqlstate == SqlState::OBJECT_IN_USE { exists() } else { e })?;
        if self.claimed_slot(name).await?.is_some() {
            return Err(exists());
        }
        if Slot::all(store).await?.len() >= SLOTS_MAX {
            return Err(Error::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                "all replication slots are in use",
            ));
        }
        let (created, (retention, retention_bytes)) = (store.now(), self.shared.slot_retention());
        let mut slot = Slot {
            name: name.to_owned(),
            plugin: plugin.to_owned(),
            database: self.names.snapshot.database,
            temporary,
            created,
            position: created,
            retention_us: u64::try_from(retention.as_micros()).unwrap_or(u64::MAX),
            retention_bytes: retention_bytes
                .unwrap_or(db.log.disk_bytes.get().unwrap_or(&DISK_BYTES_ASSUMED) / 10),
            sample: Default::default(),
        };
        state::update(store, &Space::Slot.key(name), |_| Ok(Some(slot.encode()))).await?;
        db.log.work.notify_one();
        // A collection that did not see the row has a threshold below this.
        slot.confirm(store, settled_now(db).await?.next()).await?;
        if temporary {
            lock(&self.shared.log.temporary_slots).insert(slot.name, claim);
        }
        Ok(slot.position)
    }

    /// A slot of the session's database, and the claim to it.
    pub(crate) async fn acquire_slot(&self, name: &str, action: &str) -> Result<(Slot, Arc<Claim>), Error> {
        let claim = self.claim_slot(name, action, false).await?;
        let slot = self.claimed_slot(name).await?.ok_or_else(|| missing(name))?;
        if slot.database != self.names.snapshot.database {
            let message = format!("replication slot \"{name}\" was not created in this database");
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Ok((slot, claim))
    }

    /// `wait`: for whoever uses it.
    pub(crate) async fn drop_slot(&self, name: &str, wait: bool) -> Result<(), Error> {
        let _claim = self.claim_slot(name, "drop", wait).await?;
        self.claimed_slot(name).await?.ok_or_else(|| missing(name))?.remove(&**self.names.db.store()).await?;
        lock(&self.shared.log.temporary_slots).remove(name);
        Ok(())
    }
}
