//! The leases under which advisory locks are held: this gateway's own, and those of the holders in its way.

use std::sync::Arc;

use futures_util::future::join_all;
use isochrone_base::bank;
use isochrone_base::sync::lock;
use isochrone_kv as kv;

use super::messages::Entry;
use super::row::Lease;
use super::{Claims, NodeAdvisory, unavailable};

/// How long a lease that was seen running is not read again.
const LEASE_TRUSTED_US: u64 = 1_000_000;

impl NodeAdvisory {
    /// The epoch of the running lease, and how many were lost before it (ADL2).
    pub(super) fn lease(&self) -> Result<(u64, u64), kv::Error> {
        let state = self.lock();
        // In this order, since an epoch is told before its lease.
        let (end, epoch) = (self.store.schema_lease(), self.store.lease_epoch());
        match end > self.store.now() && state.lost != Some((end, epoch)) {
            true => Ok((epoch, state.losses)),
            false => Err(unavailable("this node has no lease now")),
        }
    }

    /// Which leases of these entries have ended for good (ADL1)? An error is no answer: none.
    pub(super) async fn ended(&self, database: u32, entries: &[Entry], own: Lease) -> Vec<Lease> {
        let mut leases = Vec::from_iter(entries.iter().map(|(_, holder)| holder.lease()));
        let now = self.store.now();
        leases.retain(|lease| *lease != own && self.lock().lease_ends.get(lease) <= Some(&now));
        if leases.is_empty() || bank::has("advisory-lease-not-awaited") {
            return leases;
        }
        let trusted = now.plus_micros(LEASE_TRUSTED_US);
        if join_all(leases.iter().map(|lease| self.runs_nearby(database, *lease)))
            .await
            .into_iter()
            .all(|runs| runs)
        {
            let ends = &mut self.lock().lease_ends;
            ends.retain(|_, end| *end > now);
            ends.extend(leases.into_iter().map(|lease| (lease, trusted)));
            return Vec::new();
        }
        let nodes = match self.store.nodes().await {
            Ok(nodes) => nodes,
            Err(error) => {
                tracing::debug!(%error, "nodes could not be looked up for an advisory lock");
                return Vec::new();
            }
        };
        // The reported end of a lease that may be extended is only an upper bound.
        let ends = nodes.iter().filter_map(|n| Some(((n.node, n.epoch), n.expires?.min(trusted))));
        self.lock().lease_ends = ends.collect();
        leases.retain(|(node, epoch)| {
            !nodes.iter().any(|n| n.node == *node && (n.live && n.epoch == *epoch || n.lease_before))
        });
        leases
    }

    /// ADL3. To be called before anything else that a lost lease changes.
    pub fn lease_lost(self: &Arc<Self>) {
        let sessions: Vec<Arc<Claims>> = {
            let mut state = self.lock();
            state.losses += 1;
            state.lost = Some((self.store.schema_lease(), self.store.lease_epoch()));
            state.views.values_mut().for_each(|view| view.known = None);
            std::mem::take(&mut state.sessions).into_values().filter_map(|c| c.upgrade()).collect()
        };
        for claims in sessions {
            claims.end_of_lease();
            claims.woken.notify_one();
        }
        // Recovery may have taken the record of the managers back, and ends all leases then (LV11).
        let tables = std::mem::take(&mut *lock(&self.tables));
        if tables.values().any(|tables| !tables.is_empty())
            && let Ok(handle) = tokio::runtime::Handle::try_current()
        {
            drop(handle.spawn(self.repair()));
        }
    }
}
