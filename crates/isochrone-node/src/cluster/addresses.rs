//! Keeps the addresses of the other nodes current.
//!
//! After a stop, all that a node remembers of the others' addresses may be wrong at once: containers and DHCP give out new
//! ones, and a restored copy runs on other machines.
//!
//!     a known node without a stream ──▶ ask at every address: given (--join), remembered, told by other nodes
//!                                            │ "node 2 of cluster X, to be reached at A"
//!                                            ▼
//!                                       its stream is dialled at A, and A is remembered
//!
//! Invariants
//!   PA1  An address is a place to ask. Which node is there, only that node says (cluster and id, in the handshake).
//!   PA2  A name is resolved again each time, and everybody behind it is asked: one name may stand for all nodes.
//!   PA3  A node with a stream is not looked for: who has a copy of its data directory does not get its place (B5).
//!
//! How it fails: a node that is at none of these addresses is missing until it comes itself; it is asked for as long as that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_net::{BoxFuture, Network};

use super::Cluster;
use super::bootstrap::Bootstrap;

/// Pause between two rounds of asking.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Addresses behind one name that are asked.
const BEHIND_A_NAME_MAX: usize = 64;

/// Looks for missing nodes, and remembers where the others are, until it is dropped.
pub fn keep(bootstrap: Arc<Bootstrap>, cluster: Arc<Cluster>) -> BoxFuture<'static, ()> {
    Box::pin(keep_current(bootstrap, cluster))
}

async fn keep_current(bootstrap: Arc<Bootstrap>, cluster: Arc<Cluster>) {
    let mut remembered: BTreeMap<NodeId, String> = bootstrap.peers().into_iter().collect();
    loop {
        let told = cluster.peers().into_values().flat_map(|peer| peer.news.peers);
        let told = told.map(|peer| (peer.node, peer.address)).collect();
        look_for_missing(&bootstrap, &*cluster.mesh.network.direct, told).await;
        remember(&bootstrap, &*cluster.network, &mut remembered).await;
        bootstrap.env.timer.sleep(ROUND_PAUSE).await;
    }
}

/// One round. `told`: what other nodes say.
async fn look_for_missing(bootstrap: &Bootstrap, network: &dyn Network, told: Vec<(NodeId, String)>) {
    let Some(identity) = bootstrap.identity() else { return };
    let peers = network.peers();
    let connected: BTreeMap<NodeId, String> =
        peers.iter().filter(|p| p.connected).map(|p| (p.node, p.address.clone())).collect();
    let is_there = |node: &NodeId| *node == identity.node || connected.contains_key(node);
    if identity.voters.iter().all(is_there) && peers.iter().all(|p| p.connected) {
        return;
    }
    let hints = peers.into_iter().map(|p| (p.node, p.address)).chain(bootstrap.peers()).chain(told);
    let hints = hints.filter(|(node, _)| !is_there(node)).map(|(_, address)| address);
    let hints: BTreeSet<String> = hints.chain(bootstrap.join.iter().cloned()).collect();
    let resolved = futures_util::future::join_all(hints.iter().map(|hint| resolve(hint))).await;
    let mut asked: BTreeSet<String> = resolved.into_iter().flatten().collect();
    asked.retain(|address| *address != bootstrap.address && !connected.values().any(|c| c == address));
    let answers = asked.iter().map(|address| async move { (address, bootstrap.ask(address).await) });
    for (asked, answer) in futures_util::future::join_all(answers).await {
        let hello = match answer {
            Ok(hello) => hello,
            Err(why) => {
                tracing::debug!(address = asked, why, "no missing node here");
                continue;
            }
        };
        // PA1. Who is of another cluster has refused the handshake.
        if hello.cluster != identity.cluster || hello.node == identity.node || hello.node == NodeId(0) {
            continue;
        }
        let address = if hello.address.is_empty() { asked } else { &hello.address };
        let known = network.peers().into_iter().find(|p| p.node == hello.node);
        if known.is_none_or(|p| !p.connected && p.address != *address) {
            tracing::info!(node = %hello.node, address, "a node was found at another address");
            network.set_peer(hello.node, address);
        }
    }
}

/// PA2. What cannot be resolved is asked for by its name: the failure says why.
async fn resolve(address: &str) -> Vec<String> {
    match tokio::net::lookup_host(address).await {
        Ok(found) => found.take(BEHIND_A_NAME_MAX).map(|a| a.to_string()).collect(),
        Err(_) => vec![address.to_string()],
    }
}

/// Nodes with a stream are where it goes to; of the others the last address is kept.
async fn remember(
    bootstrap: &Arc<Bootstrap>,
    network: &dyn Network,
    remembered: &mut BTreeMap<NodeId, String>,
) {
    let mut now = remembered.clone();
    now.extend(network.peers().into_iter().filter(|p| p.connected).map(|p| (p.node, p.address)));
    if now == *remembered {
        return;
    }
    let peers: Vec<_> = now.clone().into_iter().collect();
    let this = bootstrap.clone();
    let written = crate::blocking(move || this.remember(&peers).map_err(|e| e.to_string())).await;
    match written.and_then(|r| r) {
        Ok(()) => *remembered = now,
        Err(error) => tracing::warn!(error, "where the other nodes are was not written down; tried again"),
    }
}
