//! Subscriptions: tables that follow a publication of PostgreSQL, or of another cluster. One gateway at a time applies each.
//!
//! Invariant
//!   GL9  The transaction that copies a table or applies changes also writes the subscription's row, and only if the row is as its
//!        worker left it. The publisher is told of a position after that commit. So nothing is applied twice or lost.
//!
//! After an error the worker notes it, and some gateway begins again within seconds.

mod apply;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, Timestamp};
use isochrone_kv::KvStore;
use isochrone_syntax::quoted;
use isochrone_types::{Error, SqlState};

use crate::catalog::database::Database;
use crate::catalog::subscription::{Subscription, UNCOPIED, key};
use crate::log::Consumer;
use crate::log::claims::{self, Claim};
use crate::log::plugin::{Options, flag};
use crate::log::publisher::Publisher;
use crate::log::state::{self, Space};

/// How often a worker looks whether its subscription was changed.
const WATCH_EVERY: Duration = Duration::from_millis(500);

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

fn missing(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("subscription \"{name}\" does not exist"))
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
pub(crate) async fn adopt(db: &Arc<Database>) -> Result<bool, Error> {
    let mut all = Subscription::all(&**db.store()).await?;
    all.retain(|subscription| subscription.enabled);
    for subscription in &all {
        if subscription.holder(db).await?.is_none() {
            tokio::spawn(work(db.clone(), subscription.database, subscription.key()));
        }
    }
    Ok(!all.is_empty())
}
