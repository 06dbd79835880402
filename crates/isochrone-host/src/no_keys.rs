//! A build without the keys of etcd's API refuses what needs them. Those in the directory stay untouched.

use std::sync::Arc;

use isochrone_base::{Bytes, keyspace};
use isochrone_gateway::etcd::{KeyLease, KeyPage, KeyStatus, KeyStore, KeyVersion, RestoreStep};
use isochrone_kv::{BoxFuture, KvStore, sequence};
use isochrone_node::Node;
use isochrone_types::{Error, SqlState};

pub(crate) struct Keys(Arc<dyn KvStore>);

impl Keys {
    /// Its task has nothing to do.
    pub(crate) fn open(node: &Node) -> Option<(Keys, BoxFuture<'static, ()>)> {
        Some((Keys(node.store.clone()), Box::pin(async {})))
    }
}

fn refused<T: 'static>() -> BoxFuture<'static, Result<T, Error>> {
    let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, "this program was built without etcd's API");
    Box::pin(async { Err(error.with_hint("Depend on the crate isochrone in place of isochrone-embedded.")) })
}

impl KeyStore for Keys {
    fn status(&self) -> BoxFuture<'_, Result<KeyStatus, Error>> {
        refused()
    }

    /// A backup asks this first. It may go on only if there is nothing that it would leave out.
    fn leases(&self) -> BoxFuture<'_, Result<(i64, Vec<KeyLease>), Error>> {
        let rows = self.0.sequences().and_then(|sequences| sequences.rows(&keyspace::ETCD));
        if rows.is_some_and(|rows| sequence::head(&*rows) == Ok(0)) {
            return Box::pin(async { Ok((1, Vec::new())) });
        }
        refused()
    }

    fn keys(&self, _: Bytes, _: i64) -> BoxFuture<'_, Result<KeyPage, Error>> {
        refused()
    }

    fn changes(&self, _: i64, _: i64) -> BoxFuture<'_, Result<(Vec<KeyVersion>, i64), Error>> {
        refused()
    }

    fn restore(&self, _: i64, _: RestoreStep) -> BoxFuture<'_, Result<(), Error>> {
        refused()
    }
}

#[cfg(all(test, feature = "etcd"))]
mod tests {
    use isochrone_etcd::Grants;
    use isochrone_etcd::messages::PutRequest;

    use super::*;
    use crate::{NodeConfig, Running};

    #[tokio::test]
    async fn a_backup_is_refused_only_if_it_would_leave_keys_out() {
        let dir = tempfile::tempdir().unwrap();
        let running = Running::open(&NodeConfig::new(dir.path())).await.unwrap();
        let (keys, _) = Keys::open(running.node()).unwrap();
        assert_eq!(keys.status().await.unwrap_err().sqlstate.code(), "0A000");
        assert_eq!(keys.leases().await.unwrap(), (1, Vec::new()));
        let put = PutRequest { key: "key".into(), ..PutRequest::default() };
        running.keys().put(put, &Grants::ROOT).await.unwrap();
        assert_eq!(keys.leases().await.unwrap_err().sqlstate.code(), "0A000");
        running.close().await.unwrap();
    }
}
