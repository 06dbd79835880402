//! Subscriptions: tables that follow a publication of PostgreSQL, or of another cluster. One gateway at a time applies each.
//!
//! Invariant
//!   GL9  The transaction that copies a table or applies changes also writes the subscription's row, and only if the row is as its
//!        worker left it. The publisher is told of a position after that commit. So nothing is applied twice or lost.
//!
//! After an error the worker notes it, and some gateway begins again within seconds.

mod apply;
pub(super) mod publisher;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, Timestamp};
use isochrone_kv::KvStore;
use isochrone_syntax::quoted;
use isochrone_types::{Error, SqlState};

use self::publisher::Publisher;
use super::Consumer;
use super::claims::{self, Claim};
use super::plugin::{Options, flag};
use super::state::{self, Space};
use crate::session::Database;

pub use publisher::{Dial, Wire};

/// How often a worker looks whether its subscription was changed.
const WATCH_EVERY: Duration = Duration::from_millis(500);
/// In place of a table's LSN: it is still to be copied.
pub(crate) const UNCOPIED: u64 = u64::MAX;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Subscription {
    pub name: String,
    /// A secret.
    pub connection: String,
    /// On the publisher; empty: none.
    pub slot: String,
    /// Why its last worker ended.
    pub error: String,
    pub oid: u32,
    pub database: u32,
    pub enabled: bool,
    /// When it was made, and last altered.
    pub created: Timestamp,
    altered: Timestamp,
    /// The publisher's LSN below which all is applied.
    pub position: u64,
    pub publications: Vec<String>,
    /// By oid: the LSN below which the table's copy has all commits.
    pub tables: BTreeMap<u32, u64>,
}

/// What CREATE or ALTER SUBSCRIPTION says.
#[derive(Clone, Default)]
pub(crate) struct Definition {
    pub name: String,
    pub create: bool,
    pub connection: Option<String>,
    pub publications: Option<Vec<String>>,
    pub refresh: bool,
    pub options: Options,
}

impl std::fmt::Debug for Definition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Definition").field("name", &self.name).finish_non_exhaustive()
    }
}

fn key(database: u32, name: &str) -> Key {
    Space::Subscription.key([&database.to_be_bytes(), name.as_bytes()].concat())
}

fn missing(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("subscription \"{name}\" does not exist"))
}

impl Subscription {
    fn key(&self) -> Key {
        key(self.database, &self.name)
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        let head = [
            self.oid.into(),
            self.database.into(),
            self.enabled.into(),
            self.created.0,
            self.altered.0,
            self.position,
            self.tables.len() as u64,
        ];
        let tables = self.tables.iter().flat_map(|(oid, lsn)| [u64::from(*oid), *lsn]);
        head.into_iter()
            .chain(tables)
            .chain([self.publications.len() as u64])
            .for_each(|n| put_u64(&mut out, n));
        self.publications
            .iter()
            .chain([&self.name, &self.connection, &self.slot, &self.error])
            .for_each(|text| put_bytes(&mut out, text.as_bytes()));
        out.into()
    }

    fn decode(row: Bytes) -> Result<Subscription, Error> {
        let r = &mut Reader::new(row);
        Ok(Subscription {
            oid: r.u32()?,
            database: r.u32()?,
            enabled: r.u64()? == 1,
            created: Timestamp(r.u64()?),
            altered: Timestamp(r.u64()?),
            position: r.u64()?,
            tables: (0..r.count(2)?).map(|_| Ok((r.u32()?, r.u64()?))).collect::<Result<_, Error>>()?,
            publications: (0..r.count(1)?).map(|_| state::text(r)).collect::<Result<_, _>>()?,
            name: state::text(r)?,
            connection: state::text(r)?,
            slot: state::text(r)?,
            error: state::text(r)?,
        })
    }

    pub async fn all(store: &dyn KvStore) -> Result<Vec<Subscription>, Error> {
        Space::Subscription
            .rows(store, &[])
            .await?
            .into_iter()
            .map(|(_, row)| Subscription::decode(row))
            .collect()
    }

    async fn get(store: &dyn KvStore, key: &[u8]) -> Result<Option<Subscription>, Error> {
        state::get(store, key).await?.map(Subscription::decode).transpose()
    }

    /// Changes the stored one, unless it was altered since this was read.
    async fn change(
        &self,
        store: &dyn KvStore,
        change: impl Fn(Subscription) -> Subscription + Sync,
    ) -> Result<(), Error> {
        state::update(store, &self.key(), |row| {
            let stored =
                row.map(Subscription::decode).transpose()?.filter(|stored| stored.altered == self.altered);
            Ok(Some(
                change(stored.ok_or_else(|| {
                    Error::new(SqlState::OBJECT_IN_USE, "the subscription was changed meanwhile")
                })?)
                .encode(),
            ))
        })
        .await
    }

    /// Node and session of its worker.
    pub async fn holder(&self, db: &Database) -> Result<Option<(u32, i32)>, Error> {
        claims::holder(db, &self.key()).await
    }
}

impl Consumer {
    /// CREATE and ALTER SUBSCRIPTION.
    pub(crate) async fn define_subscription(&self, d: &Definition) -> Result<(), Error> {
        let (db, store, database) = (&self.names.db, &**self.names.db.store(), self.names.snapshot.database);
        let exists =
            || Error::new(SqlState::DUPLICATE_OBJECT, format!("subscription \"{}\" already exists", d.name));
        let old = match (Subscription::get(store, &key(database, &d.name)).await?, d.create) {
            (Some(old), false) => old,
            (Some(_), true) => return Err(exists()),
            (None, false) => return Err(missing(&d.name)),
            (None, true) => {
                let (oid, name) = (crate::catalog::store::new_oid(db.store()).await?, d.name.clone());
                Subscription {
                    oid,
                    database,
                    slot: name.clone(),
                    name,
                    enabled: true,
                    created: store.now(),
                    ..Default::default()
                }
            }
        };
        let mut new = Subscription { altered: store.now(), error: String::new(), ..old.clone() };
        new.connection = d.connection.clone().unwrap_or(new.connection);
        new.publications = d.publications.clone().unwrap_or(new.publications);
        let (mut refresh, mut create_slot, mut copy, mut connect) = (d.refresh, d.create, true, true);
        for (name, value) in &d.options {
            match name.as_str() {
                "enabled" => new.enabled = flag(name, value)?,
                "slot_name" => new.slot = if value == "none" { String::new() } else { value.clone() },
                "copy_data" if d.refresh => copy = flag(name, value)?,
                "refresh" if d.refresh && !d.create => refresh = flag(name, value)?,
                "create_slot" if d.create => create_slot = flag(name, value)?,
                "connect" if d.create => connect = flag(name, value)?,
                // Every commit is synchronous.
                "synchronous_commit" => {}
                "binary" | "streaming" | "two_phase" | "disable_on_error" if !flag(name, value)? => {}
                _ => return Err(Error::unsupported(format!("the subscription parameter {name}"))),
            }
        }
        new.enabled &= connect;
        if new.slot.is_empty() && (new.enabled || create_slot && connect) {
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "a subscription without a slot can neither be enabled nor make one",
            ));
        }
        if refresh && connect {
            let mut publisher = Publisher::connect(db, &new.connection).await?;
            let local = |(schema, name): (String, String)| {
                Ok((
                    apply::target(&self.names.snapshot, &schema, &name)?.oid,
                    if copy { UNCOPIED } else { 0 },
                ))
            };
            new.tables = publisher
                .tables(&new.publications)
                .await?
                .into_keys()
                .map(local)
                .collect::<Result<_, Error>>()?;
            if create_slot {
                publisher
                    .query(&format!(
                        "CREATE_REPLICATION_SLOT {} LOGICAL pgoutput NOEXPORT_SNAPSHOT",
                        quoted(&new.slot)
                    ))
                    .await?;
            }
        }
        if d.create {
            state::update(store, &new.key(), |row| row.map_or(Ok(Some(new.encode())), |_| Err(exists())))
                .await?;
        } else {
            // The worker has gone on meanwhile.
            let tables = |now: &Subscription| {
                new.tables.iter().map(|(oid, lsn)| (*oid, *now.tables.get(oid).unwrap_or(lsn))).collect()
            };
            old.change(store, |now| Subscription {
                position: now.position,
                tables: tables(&now),
                ..new.clone()
            })
            .await?;
        }
        tokio::spawn(work(db.clone(), database, new.key()));
        db.log.started.notify_one();
        Ok(())
    }

    /// DROP SUBSCRIPTION, with its slot.
    pub(crate) async fn drop_subscription(&self, name: &str, if_exists: bool) -> Result<(), Error> {
        let (db, store) = (&self.names.db, &**self.names.db.store());
        let Some(old) = Subscription::get(store, &key(self.names.snapshot.database, name)).await? else {
            return if if_exists { Ok(()) } else { Err(missing(name)) };
        };
        if !old.slot.is_empty() {
            let hint =
                "To leave the slot behind: ALTER SUBSCRIPTION .. DISABLE, then SET (slot_name = NONE).";
            let mut publisher =
                Publisher::connect(db, &old.connection).await.map_err(|e| e.with_hint(hint))?;
            old.change(store, |now| Subscription { enabled: false, altered: store.now(), ..now }).await?;
            match publisher.query(&format!("DROP_REPLICATION_SLOT {} WAIT", quoted(&old.slot))).await {
                Err(e) if e.sqlstate != SqlState::UNDEFINED_OBJECT => return Err(e.with_hint(hint)),
                _ => {}
            }
        }
        state::update(store, &old.key(), |_| Ok(None)).await
    }
}

/// Applies a subscription for as long as it is enabled and nothing fails, unless somebody does.
async fn work(db: Arc<Database>, database: u32, key: Key) -> Result<(), Error> {
    let store = &**db.store();
    loop {
        let session = db.own_session(database).await?;
        let _claim = Claim::take(&db, &key, session.pid(), "the subscription").await?;
        let Some(subscription) = Subscription::get(store, &key).await?.filter(|s| s.enabled) else {
            return Ok(());
        };
        let altered = async {
            while !Subscription::get(store, &key)
                .await
                .is_ok_and(|now| now.is_none_or(|now| now.altered != subscription.altered))
            {
                db.timer().sleep(WATCH_EVERY).await;
            }
        };
        let terminated = session.terminated();
        let e = tokio::select! {
            biased;
            () = altered => continue,
            e = terminated => e,
            Err(e) = Box::pin(apply::run(session, subscription.clone())) => e,
        };
        // The message may quote rows.
        tracing::warn!(
            subscription = subscription.name,
            sqlstate = e.sqlstate.code(),
            "a subscription is held up: see isochrone.jobs"
        );
        return subscription.change(store, |now| Subscription { error: e.message.to_string(), ..now }).await;
    }
}

/// Takes up the subscriptions that nobody applies. True: some are enabled.
pub(super) async fn adopt(db: &Arc<Database>) -> Result<bool, Error> {
    let mut all = Subscription::all(&**db.store()).await?;
    all.retain(|subscription| subscription.enabled);
    for subscription in &all {
        if subscription.holder(db).await?.is_none() {
            tokio::spawn(work(db.clone(), subscription.database, subscription.key()));
        }
    }
    Ok(!all.is_empty())
}
