//! The managers of a database that is at home in a region (ADR 118).
//!
//! Invariant ADL13: while gateways of the home region answer, the managers come to be among them, even if
//! that leaves only one. The home is only a preference. Managers change by the steps of `generations`, so
//! gateways that disagree about it, or a home that is lost, never make two holders.

use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{NodeId, bank};
use isochrone_kv as kv;

use super::NodeAdvisory;
use super::generations::{Generation, MANAGERS};
use super::managers::ANSWER_WAIT_MAX;
use super::messages::{Answer, Request};
use super::row::Lease;

/// How long a gateway of the same region may take to confirm its lease. Then the stored leases are read.
const NEAR_WAIT_MAX: Duration = Duration::from_millis(200);

impl NodeAdvisory {
    /// Those of some nodes that stand in the database's home region. `None`: it has no home.
    pub(super) fn at_home(&self, database: u32, nodes: &[NodeId]) -> Option<Vec<NodeId>> {
        let placement = self.store.placement()?;
        let policy = placement.known_policy()?;
        let home = policy.home_of_movable(&Generation::key(database))?;
        Some(nodes.iter().copied().filter(|n| placement.region_of(*n).as_deref() == Some(home)).collect())
    }

    /// Is one of the managers outside the home region?
    pub(super) fn is_abroad(&self, database: u32, generation: &Generation) -> bool {
        let managers = generation.nodes();
        self.at_home(database, &managers).is_some_and(|home| home != managers)
            && !bank::has("advisory-managers-stay-abroad")
    }

    /// Would new managers be better than these?
    pub(super) async fn has_better(&self, database: u32, present: &Generation) -> Result<bool, kv::Error> {
        let is_weak = self.lock().is_weak(present);
        if !is_weak && !self.is_abroad(database, present) {
            return Ok(false);
        }
        let (quick, _) = self.candidates(false).await?;
        let listed = self.at_home(database, &quick).unwrap_or_default();
        // The lease of a dead gateway still runs. An offer to it would pause all locks.
        let epochs =
            join_all(listed.iter().map(|node| self.epoch_of(database, *node, ANSWER_WAIT_MAX))).await;
        let home =
            Vec::from_iter(listed.iter().zip(epochs).filter_map(|(node, epoch)| epoch.and(Some(*node))));
        if home.is_empty() {
            return Ok(is_weak && quick.len() >= MANAGERS);
        }
        let kept = present.nodes().iter().filter(|node| home.contains(node)).count();
        Ok(kept < home.len().min(MANAGERS) || (kept < present.managers.len() && listed.len() <= MANAGERS))
    }

    /// Does a gateway of this one's region, which is the home, say that its lease runs? A no means nothing.
    pub(super) async fn runs_nearby(&self, database: u32, (node, epoch): Lease) -> bool {
        let both = [self.store.node(), node];
        self.at_home(database, &both).is_some_and(|home| home == both)
            && !bank::has("near-holder-is-looked-up-abroad")
            && self.epoch_of(database, node, NEAR_WAIT_MAX).await == Some(epoch)
    }

    async fn epoch_of(&self, database: u32, node: NodeId, wait_max: Duration) -> Option<u64> {
        let Answer::Epoch(epoch) = self.ask(database, node, &Request::Epoch, wait_max).await? else {
            return None;
        };
        Some(epoch)
    }
}
