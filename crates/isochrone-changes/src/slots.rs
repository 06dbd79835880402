//! Creates, acquires and drops replication slots for a session.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::Timestamp;
use isochrone_base::sync::lock;
use isochrone_gateway::database::settled_now;
use isochrone_gateway::journal;
use isochrone_jobs::claims::Claim;
use isochrone_kv::BoxFuture;
use isochrone_log::journal::Checkpoint;
use isochrone_log::slots::{Slot, missing};
use isochrone_types::{Error, SqlState};

use crate::{Consumer, plugin};

impl Consumer {
    /// Every use of a slot begins here. `action` names it in the audit log.
    async fn claim_slot(&self, name: &str, action: &str, wait: bool) -> Result<Arc<Claim>, Error> {
        self.audit("slot", &[("action", action), ("slot", name)]);
        self.shared.slots.changed.store(true, Relaxed);
        let legal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
        if !(1..=isochrone_syntax::IDENTIFIER_BYTES_MAX).contains(&name.len()) || !name.bytes().all(legal) {
            return Err(Error::new(
                SqlState::INVALID_NAME,
                format!("invalid replication slot name \"{name}\""),
            )
            .with_hint("It has 1 to 63 lower-case letters, digits and underscores."));
        }
        if Slot::topic_in(name).is_some() && !self.feeds_topic && action != "drop" {
            let message = format!("the name of replication slot \"{name}\" is reserved for a change topic");
            return Err(Error::new(SqlState::RESERVED_NAME, message));
        }
        if let Some(own) = lock(&self.shared.slots.temporary).get(name) {
            return Ok(own.clone());
        }
        Slot::claim(self.db.jobs(), name, self.shared.pid, wait).await
    }

    /// With its claim in hand: the slot of that name. One that another session has left behind is none.
    async fn claimed_slot(&self, name: &str) -> Result<Option<Slot>, Error> {
        let slot = Slot::get(&**self.db.store(), name).await?;
        Ok(slot.filter(|slot| !slot.temporary || lock(&self.shared.slots.temporary).contains_key(name)))
    }

    /// Makes a slot with the session's limits, above all that is committed. A database's first slot waits for its
    /// open writers.
    pub fn create_slot<'a>(
        &'a self,
        name: &'a str,
        plugin: &'a str,
        temporary: bool,
    ) -> BoxFuture<'a, Result<Slot, Error>> {
        Box::pin(async move {
            let (db, store) = (&self.db, &**self.db.store());
            let exists = || {
                Error::new(SqlState::DUPLICATE_OBJECT, format!("replication slot \"{name}\" already exists"))
            };
            plugin::check_name(plugin)?;
            let claim = self
                .claim_slot(name, "create", false)
                .await
                .map_err(|e| if e.sqlstate == SqlState::OBJECT_IN_USE { exists() } else { e })?;
            if self.claimed_slot(name).await?.is_some() {
                return Err(exists());
            }
            let (database, limits) = (self.names.snapshot.database, self.shared.slot_retention());
            let mut slot = Slot::create(db.log(), name, plugin, database, limits).await?;
            journal::start(db, &mut slot, Some(self.shared.pid)).await?;
            // A collection that did not see the row has a threshold below this.
            let start = self.present_checkpoint(&slot).await?;
            slot.confirm(store, start.ts.max(start.end), start).await?;
            match temporary {
                true => _ = lock(&self.shared.slots.temporary).insert(slot.name.clone(), claim),
                false => slot.make_permanent(store).await?,
            }
            db.log().note_commit(slot.confirmed);
            Ok(slot)
        })
    }

    /// A checkpoint above all commits so far, from which a new slot counts LSNs as the older ones do (JN2).
    async fn present_checkpoint(&self, new: &Slot) -> Result<Checkpoint, Error> {
        let (store, now) = (&**self.db.store(), self.db.store().now());
        let (slots, ts) = (Slot::all(store).await?, settled_now(&self.db).await?.next());
        let is_guide = |slot: &&Slot| {
            slot.database == new.database
                && slot.journals_begin() < new.journals_begin()
                && slot.is_reserved(now)
        };
        match slots.iter().filter(is_guide).max_by_key(|slot| slot.position) {
            Some(older) if new.journals_begin() <= ts => {
                older.checkpoint_for(ts).advance(store, new.database, ts, Timestamp::MAX).await
            }
            _ => Ok(Checkpoint { ts, end: Timestamp::MIN }),
        }
    }

    /// A slot of the session's database, and the claim to it.
    pub async fn acquire_slot(&self, name: &str, action: &str) -> Result<(Slot, Arc<Claim>), Error> {
        let claim = self.claim_slot(name, action, false).await?;
        let slot = self.claimed_slot(name).await?.ok_or_else(|| missing(name))?;
        if slot.database != self.names.snapshot.database {
            let message = format!("replication slot \"{name}\" was not created in this database");
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Ok((slot, claim))
    }

    /// `wait`: for whoever uses it.
    pub async fn drop_slot(&self, name: &str, wait: bool) -> Result<(), Error> {
        let _claim = self.claim_slot(name, "drop", wait).await?;
        self.claimed_slot(name).await?.ok_or_else(|| missing(name))?.remove(&**self.db.store()).await?;
        lock(&self.shared.slots.temporary).remove(name);
        Ok(())
    }
}
