//! Nodes of an older release: upgraded one by one, and all that are left once the cluster version is raised.

use isochrone_base::NodeId;
use isochrone_base::version::NEWEST;

use super::Fleet;
use crate::world::Found;

impl Fleet {
    fn old_nodes(&self) -> Vec<NodeId> {
        self.world.nodes().into_iter().filter(|n| !self.world.speaks(*n).includes(NEWEST)).collect()
    }

    /// Restarts one node with the new release, if one has the old.
    pub(crate) fn upgrade_one(&mut self) {
        let Some(old) = self.old_nodes().first().copied() else { return };
        // Until the first node has started there is no cluster, and `init` would refuse two releases.
        if old == self.world.founders()[0] && !self.replicas.has_seen(old) {
            return;
        }
        self.world.fault("upgrade", &[u64::from(old.0)]);
        self.end(old, false);
        self.world.machines[&old].version().upgrade();
    }

    /// V2: an upgrade may finish without a node that has neither a replica nor a lease. The others refuse
    /// that node, and its operator upgrades it.
    pub(super) fn look_after_upgrade(&mut self) -> Result<(), Found> {
        if !self.is_upgrading || !self.world.machines.values().any(|m| m.version().has(NEWEST)) {
            return Ok(());
        }
        self.is_upgrading = false;
        for old in self.old_nodes() {
            self.note_replicas();
            if self.replicas.groups().values().any(|members| members.contains(old)) {
                return Err(Found::new(
                    "SIM7",
                    format!("V2: the cluster version was raised without node {old}"),
                ));
            }
            self.upgrade_one();
        }
        Ok(())
    }
}
