//! Carries out the placement decisions of the crate `isochrone_placement` (ADR 14).
//!
//!     mod         settings and target replicas in the meta range
//!     survey      asking all nodes what is
//!     traffic     samples of transactions, and processor time
//!     status      the same for operators, also without a majority
//!     controller  where the meta range is led: plans, and carries the plan out
//!     reshape     where a shard is led: splits, and the steps of merges
//!     residency   pinned keys get their place before they are written, and keep it
//!     operator    what SQL and `isochrone node` ask for
//!     alone       from one node to several, and back
//!     upgrade     membership and surveys in cluster version 1
//!
//! Settings and target replicas change in serializable transactions, so two controllers at once do not both
//! get their way.
//!
//! How it fails: without a quorum for the meta range nothing moves or splits. In cluster version 1 only leaderships are placed.

mod alone;
mod controller;
mod operator;
mod reshape;
mod residency;
mod status;
mod survey;
pub(super) mod traffic;
mod upgrade;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use isochrone_base::sync::{read, write};
use isochrone_base::{Key, ShardId, Term, Timestamp, keyspace, version};
use isochrone_env::processor::Reading;
use isochrone_kv::{Error, KvTxn, Lock, TxnOptions};
use isochrone_placement::{Locality, Policy, Settings, TargetReplicas};
use isochrone_txn::Coordinator;
use isochrone_txn::retry::retry;

use super::Cluster;
use super::message::Message;

/// Attempts of one transaction in the meta range.
const ATTEMPTS_MAX: u32 = 20;

/// What the meta range holds.
#[derive(Clone, PartialEq, Eq, Default)]
struct Stored {
    settings: Settings,
    targets: BTreeMap<ShardId, TargetReplicas>,
}

/// A node's part in placement.
#[derive(Default)]
pub(crate) struct Placing {
    locality: Locality,
    /// See [`isochrone_placement::Node::volatile`].
    volatile: bool,
    /// Count where nothing is set.
    defaults: Settings,
    read_processor: Option<fn() -> Option<Reading>>,
    recent: Mutex<traffic::Recent>,
    /// The node has begun to serve.
    is_on: AtomicBool,
    /// While the cluster has no other node, nobody else writes it: an idle node does not read it again.
    stored: tokio::sync::Mutex<Option<Stored>>,
    policy: RwLock<Option<Arc<Policy>>>,
    /// The newest settings that were read or written here, over the defaults, and when they held.
    settings: RwLock<Option<(Timestamp, Arc<Settings>)>>,
    residency: residency::State,
    /// When the keys that had no leader in the last status were first found so, by their start and their
    /// last known term. A leader in between has raised that.
    unavailable_since: Mutex<BTreeMap<(Key, Term), Timestamp>>,
    /// Held while a membership change is proposed, and while the node finds that it is alone.
    pub(super) growing: tokio::sync::Mutex<()>,
}

impl Placing {
    pub(crate) fn new(
        locality: Locality,
        volatile: bool,
        defaults: Settings,
        read_processor: Option<fn() -> Option<Reading>>,
    ) -> Placing {
        Placing { locality, volatile, defaults, read_processor, ..Placing::default() }
    }

    /// The policy as it was read last, at most seconds ago while the meta range can be reached.
    pub(crate) fn known(&self) -> Option<Arc<Policy>> {
        read(&self.policy).clone()
    }

    fn known_settings(&self) -> Option<Arc<Settings>> {
        read(&self.settings).as_ref().map(|(_, settings)| settings.clone())
    }

    /// Reads may end in another order than they began.
    fn remember(&self, settings: &Settings, at: Timestamp, coordinator: &Coordinator) {
        let settings = settings.clone().or(&self.defaults);
        match &mut *write(&self.settings) {
            Some((known_at, _)) if *known_at > at => {}
            Some((known_at, known)) if **known == settings => *known_at = at,
            known => {
                coordinator.set_strict_zones(settings.has_strict());
                *known = Some((at, Arc::new(settings)));
            }
        }
    }

    pub(super) fn has_locality(&self) -> bool {
        self.locality.widest().is_some()
    }
}

async fn row<T: Message + Default>(txn: &mut dyn KvTxn, key: &[u8]) -> Result<T, Error> {
    let row = txn.get(key, Lock::None).await?.map(T::decode).transpose();
    Ok(row.map_err(|e| Error::Internal(format!("placement in the meta range: {e}")))?.unwrap_or_default())
}

impl Cluster {
    /// Does the cluster's version have placement?
    pub(crate) fn places(&self) -> bool {
        self.version().has(version::PLACEMENT)
    }

    /// The node serves from now on.
    pub(crate) async fn begin_placing(&self) {
        self.placing.is_on.store(true, Ordering::Release);
        if self.liveness.is_alone() {
            super::background::tried("reading the settings", self.stored().await);
        }
    }

    /// Runs a transaction of the node's own.
    pub(super) async fn transact<T, F: Future<Output = Result<T, Error>>>(
        &self,
        body: impl FnMut(Box<dyn KvTxn>) -> F,
    ) -> Result<T, Error> {
        if self.clocks.is_out() || !self.placing.is_on.load(Ordering::Acquire) {
            return Err(Error::Unavailable("this node does not serve".into()));
        }
        let store = self.store()?;
        retry(&*store, store.coordinator().backoff(), &TxnOptions::default(), ATTEMPTS_MAX, body).await
    }

    /// Reads settings and target replicas, and writes what `change` makes of them. Its error is an
    /// [`Error::NoSuch`].
    async fn edit(
        &self,
        change: &(dyn Fn(&mut Stored) -> Result<(), String> + Sync),
    ) -> Result<Stored, Error> {
        let mut kept = if self.liveness.is_alone() { Some(self.placing.stored.lock().await) } else { None };
        kept.iter_mut().for_each(|kept| **kept = None);
        let edited = self.transact(|mut txn| async move {
            let settings = row(&mut *txn, &keyspace::placement_key()).await?;
            let targets =
                row::<Vec<(ShardId, TargetReplicas)>>(&mut *txn, &keyspace::target_replicas_key()).await?;
            let old = Stored { settings, targets: targets.into_iter().collect() };
            let mut new = old.clone();
            change(&mut new).map_err(Error::NoSuch)?;
            if new != old && !self.places() {
                return Err(Error::NoSuch(version::refusal_with_hint("placement")));
            }
            if new.settings != old.settings {
                txn.put(keyspace::placement_key(), Some(Message::encode(&new.settings).into()))?;
            }
            if new.targets != old.targets {
                txn.put(
                    keyspace::target_replicas_key(),
                    Some(Vec::from_iter(new.targets.clone()).encode().into()),
                )?;
            }
            let at = txn.commit().await?;
            self.placing.remember(&new.settings, at, self.store()?.coordinator());
            Ok(new)
        });
        let stored = edited.await?;
        kept.iter_mut().for_each(|kept| **kept = Some(stored.clone()));
        Ok(stored)
    }

    async fn stored(&self) -> Result<Stored, Error> {
        let kept = self.placing.stored.lock().await.clone();
        match kept.filter(|_| self.liveness.is_alone()) {
            Some(stored) => Ok(stored),
            None => self.edit(&|_| Ok(())).await,
        }
    }

    /// The policy as it is now.
    pub(crate) async fn policy(&self) -> Result<Arc<Policy>, Error> {
        self.policy_of(self.stored().await?.settings, false).await
    }

    /// See [`isochrone_kv::Gateway::policy`].
    async fn policy_of(&self, settings: Settings, is_exact: bool) -> Result<Arc<Policy>, Error> {
        let settings = settings.or(&self.placing.defaults);
        let policy = Arc::new(match self.liveness.gateway() {
            _ if settings.zones().is_empty() => Policy::new(settings, &BTreeMap::new()),
            Some(gateway) => gateway.policy(settings, is_exact).await.map_err(Error::Unavailable)?,
            None => return Err(Error::Unavailable("the catalog is not open yet".into())),
        });
        *write(&self.placing.policy) = Some(policy.clone());
        Ok(policy)
    }
}
