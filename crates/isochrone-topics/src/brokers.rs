//! The nodes that have a Kafka port, and which of them coordinates the groups.

use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_kv::Lock;

use crate::error::Result;
use crate::rows::{self, BROKER, GROUP, transact};
use crate::service::Topics;
use crate::stored::{Stored, stored_struct};

/// The list is read again when it is older, in nanoseconds.
const FRESH_NS: u64 = 1_000_000_000;

/// A live node with a Kafka port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// The id of the node.
    pub node: u32,
    /// Where clients reach it.
    pub host: String,
    /// The port there.
    pub port: u32,
    /// The oid of the database that it serves.
    pub database: u32,
}

stored_struct!(Broker { node, host, port, database });

/// The last list, with when it was read.
#[derive(Default)]
pub(crate) struct Cache(Mutex<Option<(u64, Arc<[Broker]>)>>);

impl Topics {
    /// Stores where this node serves Kafka's clients, or that it does not.
    pub async fn announce(&self, broker: Option<Broker>) -> Result<()> {
        let key = rows::key(0, BROKER, &self.store.node().0.to_be_bytes());
        transact!(self, |txn| async {
            if rows::get::<Broker>(txn, &key, Lock::None).await? != broker {
                txn.put(key.clone(), broker.as_ref().map(Broker::encode))?;
            }
            Ok(())
        })?;
        *lock(&self.brokers.0) = None;
        Ok(())
    }

    /// Those of a database, by node.
    pub async fn brokers(&self, database: u32) -> Result<Vec<Broker>> {
        let now = self.env.clock.monotonic_ns();
        if lock(&self.brokers.0).as_ref().is_none_or(|(read, _)| *read + FRESH_NS < now) {
            let stored = rows::scan::<Broker>(&mut *self.reader(), &rows::key(0, BROKER, &[])).await?;
            let mut nodes = Vec::from_iter(self.store.gateways().await?.into_iter().map(|node| node.0));
            if self.store.schema_lease() > self.store.now() {
                nodes.push(self.store.node().0);
            }
            let live =
                stored.into_iter().map(|(_, broker)| broker).filter(|broker| nodes.contains(&broker.node));
            *lock(&self.brokers.0) = Some((now, live.collect()));
        }
        Ok(self.known_brokers(database))
    }

    fn known_brokers(&self, database: u32) -> Vec<Broker> {
        let cache = lock(&self.brokers.0);
        cache
            .iter()
            .flat_map(|(_, all)| all.iter())
            .filter(|broker| broker.database == database)
            .cloned()
            .collect()
    }

    /// The one that coordinates the groups of a database, by the last list that was read. It is the leader
    /// of their shard, or else the first.
    pub fn coordinator(&self, database: u32) -> Option<Broker> {
        let leader = self.sequences().leader(&rows::key(database, GROUP, &[]));
        let brokers = self.known_brokers(database);
        let leading = leader.and_then(|leader| brokers.iter().find(|broker| broker.node == leader.0));
        leading.or(brokers.first()).cloned()
    }

    /// Is that this node?
    pub fn coordinates(&self, database: u32) -> bool {
        self.coordinator(database).is_some_and(|broker| broker.node == self.store.node().0)
    }
}
