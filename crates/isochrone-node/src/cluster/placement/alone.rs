//! Switches a serving node between single-node and cluster operation.
//!
//! A node is alone while it is the only member of every shard. Its clock is then right by definition, readers need no uncertainty
//! window, and it starts without waiting for anybody.
//!
//! Before a node proposes its first membership change, it records durably that it is not alone, and acts on
//! that. So a node that says it is alone is the only member of every shard (N10).

use isochrone_kv::Error;
use isochrone_placement::leave_no_gap;
use isochrone_shard::Routing;

use crate::cluster::Cluster;
use crate::cluster::background::{ended, on_disk};
use crate::cluster::leaders::META_SHARD;
use crate::datadir;

impl Cluster {
    /// The caller holds `growing`.
    pub(in crate::cluster) async fn set_alone(&self, alone: bool) -> Result<(), Error> {
        let (env, dir, identity) = (self.env.clone(), self.healing.dir.clone(), self.identity.clone());
        on_disk(move || datadir::set_alone(&env, &dir, &identity, alone)).await?;
        self.clocks.set_alone(alone, self.local.shards().highest_bound());
        self.local.set_routing(if alone { Routing::Alone } else { Routing::Cluster });
        self.local.set_reclaims(!alone);
        self.judge_clock();
        tracing::info!(alone, "the cluster {}", if alone { "has shrunk to this node" } else { "grows" });
        Ok(())
    }

    /// Finds out whether the others have left.
    pub(in crate::cluster) async fn become_alone(&self) -> Result<(), Error> {
        let (shards, me) = (self.local.shards().clone(), self.identity.node);
        if self.local.is_alone()
            || !shards.get(META_SHARD).is_some_and(|s| s.meta().members.is_only(me))
            || !leave_no_gap(shards.ranges(&isochrone_base::KeyRange::all()).iter())
        {
            return Ok(());
        }
        let _no_change_meanwhile = self.placing.growing.lock().await;
        let groups = self.groups.status().await.map_err(ended)?;
        // A replica that is being removed has no group any more, but still has its range.
        let mut held = shards.states_light();
        held.retain(|s| groups.contains_key(&s.shard));
        if !groups.values().all(|g| g.leading && !g.changing && g.members.is_only(me))
            || !leave_no_gap(held.iter().flat_map(|s| &s.ranges))
        {
            return Ok(());
        }
        on_disk(move || shards.flush()).await?;
        self.set_alone(true).await
    }
}
