//! Whether load balancers should send clients to this node. It asks nobody.

use std::collections::BTreeMap;

use isochrone_base::bank;

use super::Cluster;

impl Cluster {
    /// Can this node serve at its usual speed, and has no operator drained it?
    pub fn is_ready(&self) -> bool {
        !self.liveness.draining()
            && !self.clocks.is_out()
            && self.has_contact()
            && (self.reaches_a_majority() || bank::has("cut-off-node-is-ready"))
            && (!self.is_left_behind() || bank::has("slow-node-is-ready"))
    }

    /// Is this node slow, while most nodes are not and can take its clients?
    pub fn is_left_behind(&self) -> bool {
        let paces = self.mesh.paces();
        self.mesh.pace().is_slow() && 2 * paces.values().filter(|pace| pace.is_slow()).count() < paces.len()
    }

    /// Does it reach most nodes, or most voters of the meta range? Otherwise its lease is about to end.
    fn reaches_a_majority(&self) -> bool {
        let peers = self.network.peers().into_iter().filter(|peer| !self.is_fenced(peer.node));
        let mut reached = BTreeMap::from_iter(peers.map(|peer| (peer.node, peer.connected)));
        reached.insert(self.identity.node, true);
        let voters = self.router.descriptor(&[]).map(|meta| meta.members.voters).unwrap_or_default();
        [Vec::from_iter(reached.keys().copied()), voters].iter().any(|nodes| {
            2 * nodes.iter().filter(|node| reached.get(node) == Some(&true)).count() > nodes.len()
        })
    }
}
