//! The store of etcd's API, as the catalog's views and backups reach it.

use std::sync::Arc;

use isochrone_base::{Bytes, KeyRange};
use isochrone_etcd::messages::KeyValue;
use isochrone_etcd::store::{Import, LeaseRecord};
use isochrone_etcd::{Code, Store};
use isochrone_gateway::etcd::{KeyLease, KeyPage, KeyStatus, KeyStore, KeyVersion, RestoreStep};
use isochrone_kv::BoxFuture;
use isochrone_node::Node;
use isochrone_types::{Error, SqlState};

pub(crate) struct Keys(pub Arc<Store>);

impl Keys {
    /// With the task that sequences their writes.
    pub(crate) fn open(node: &Node) -> Option<(Keys, BoxFuture<'static, ()>)> {
        Store::open(node.store.clone(), node.env.clone()).map(|(store, task)| (Keys(store), task))
    }
}

fn sql_error(error: isochrone_etcd::Error) -> Error {
    let sqlstate = match error.code {
        // A revision that was compacted meanwhile is among these: another attempt reads a newer one.
        Code::UNAVAILABLE | Code::OUT_OF_RANGE => SqlState::CANNOT_CONNECT_NOW,
        Code::RESOURCE_EXHAUSTED => SqlState::PROGRAM_LIMIT_EXCEEDED,
        Code::FAILED_PRECONDITION => SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        _ => return Error::internal(error.to_string()),
    };
    let (_, why) = error.message.split_once(": ").unwrap_or_default();
    Error::new(sqlstate, format!("the keys of etcd's API: {why}"))
}

fn version(KeyValue { key, value, create_revision, mod_revision, version, lease }: KeyValue) -> KeyVersion {
    KeyVersion { key, value, create_revision, mod_revision, version, lease }
}

fn key_value(
    KeyVersion { key, value, create_revision, mod_revision, version, lease }: KeyVersion,
) -> KeyValue {
    KeyValue { key, value, create_revision, mod_revision, version, lease }
}

impl KeyStore for Keys {
    fn status(&self) -> BoxFuture<'_, Result<KeyStatus, Error>> {
        Box::pin(async {
            let summary = self.0.summary(true).await.map_err(sql_error)?;
            Ok(KeyStatus {
                revision: summary.header.unwrap_or_default().revision,
                oldest_revision: summary.compacted.max(1),
                keys: summary.keys,
                leases: summary.leases,
                bytes: summary.bytes,
                quota: self.0.quota(),
                leader: self.0.leader().map(|node| node.0),
                restored: summary.restored,
                is_restoring: summary.is_restoring,
            })
        })
    }

    fn leases(&self) -> BoxFuture<'_, Result<(i64, Vec<KeyLease>), Error>> {
        Box::pin(async {
            let all = self.0.leases().await.map_err(sql_error)?;
            let lease = |LeaseRecord { id, ttl, remaining_ms }| KeyLease { id, ttl, remaining_ms };
            Ok((all.header.unwrap_or_default().revision, all.leases.into_iter().map(lease).collect()))
        })
    }

    fn keys(&self, from: Bytes, revision: i64) -> BoxFuture<'_, Result<KeyPage, Error>> {
        Box::pin(async move {
            let page = self.0.page(from, revision).await.map_err(sql_error)?;
            let rest =
                page.kvs.last().filter(|_| page.more).map(|last| KeyRange::point(&last.key).end.into());
            Ok((page.kvs.into_iter().map(version).collect(), rest))
        })
    }

    fn changes(&self, from: i64, upto: i64) -> BoxFuture<'_, Result<(Vec<KeyVersion>, i64), Error>> {
        Box::pin(async move {
            let page = self.0.history(from, upto).await.map_err(sql_error)?;
            Ok((page.events.into_iter().filter_map(|event| event.kv).map(version).collect(), page.next))
        })
    }

    fn restore(&self, attempt: i64, step: RestoreStep) -> BoxFuture<'_, Result<(), Error>> {
        let mut import = Import { attempt, ..Import::default() };
        match step {
            RestoreStep::Begin => import.begins = true,
            RestoreStep::Add(versions, leases) => {
                let record = |KeyLease { id, ttl, remaining_ms }| LeaseRecord { id, ttl, remaining_ms };
                import.kvs = versions.into_iter().map(key_value).collect();
                import.leases = leases.into_iter().map(record).collect();
            }
            RestoreStep::End(job, revision) => (import.job, import.revision) = (job, revision),
        }
        Box::pin(async move { self.0.import(&import).await.map_err(sql_error) })
    }
}
