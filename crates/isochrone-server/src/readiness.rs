//! What a node answers before it serves, and why it does not: the same words for SQL clients (57P03) and for `/health`.
//!
//! Its ports answer from the start. So nobody waits in the dark for a node that waits itself: for `isochrone init`, for its
//! log to be applied, for a majority of its cluster, or for its clock.

use std::sync::{Arc, OnceLock};

use isochrone_host::running::{Health, no_majority};
use isochrone_node::Node;
use isochrone_node::cluster::bootstrap::Bootstrap;
use isochrone_types::{Error, SqlState};

/// Why a node does not serve, and what to do.
struct Reason {
    why: String,
    hint: String,
}

/// See the module.
pub struct Readiness {
    bootstrap: Arc<Bootstrap>,
    /// Its cluster address, for commands that a person can copy.
    address: String,
    node: OnceLock<Arc<Node>>,
    serving: OnceLock<Arc<dyn Health>>,
}

impl Readiness {
    /// Of a node that has just begun to start.
    pub fn new(bootstrap: Arc<Bootstrap>, address: String) -> Readiness {
        Readiness { bootstrap, address, node: OnceLock::new(), serving: OnceLock::new() }
    }

    /// It takes part in its cluster. Once.
    pub fn takes_part(&self, node: Arc<Node>) {
        let _second = self.node.set(node);
    }

    /// It serves; from now on `health` knows better. Once.
    pub fn serves(&self, health: Arc<dyn Health>) {
        let _second = self.serving.set(health);
    }

    /// The node, once it takes part.
    pub fn node(&self) -> Option<&Arc<Node>> {
        self.node.get()
    }

    /// Does it serve at its usual speed, and has no operator drained it?
    pub fn wants_clients(&self) -> bool {
        self.node().is_some_and(|node| node.cluster.is_ready()) && self.health().is_ok()
    }

    /// Says so if shards have lost their majority, although this node may serve the others.
    pub fn unavailable_shards(&self) -> Option<String> {
        let shards = self.node()?.cluster.shards_without_majority();
        let shards = (shards > 0).then(|| crate::units::count(shards, "shard"))?;
        Some(format!("most voters of {shards} do not answer: run \"isochrone doctor\""))
    }

    fn reason(&self) -> Reason {
        let address = &self.address;
        if self.bootstrap.identity().is_none() {
            return Reason {
                why: "this node is not a member of a cluster yet".into(),
                hint: format!(
                    "Run \"isochrone init --cluster {address}\" once, when the nodes of the new cluster have been started. A node \
                     that joins a running cluster becomes a member by itself."
                ),
            };
        }
        let starting = || Reason {
            why: "the database system is starting up".into(),
            hint: "Try again in a moment.".into(),
        };
        let Some(node) = self.node.get() else { return starting() };
        if let Some(why) = no_majority(&node.cluster) {
            let hint = format!(
                "Start the others. If they run, look whether this one can reach them, and whether --join has their addresses: \
                 \"isochrone node ls --cluster {address}\" shows who is there."
            );
            return Reason { why, hint };
        }
        match node.cluster.clocks().fault() {
            Some(why) => Reason {
                why: format!("this node is out of service: {why}"),
                hint: "Put its clock right, for example with chrony: it serves by itself then.".into(),
            },
            None => node.cluster.stalled_shards().map_or_else(starting, |why| Reason {
                why,
                hint: "The node serves by itself when the missing voters are back.".into(),
            }),
        }
    }

    /// What SQL clients hear.
    pub fn refusal(&self) -> Error {
        let Reason { why, hint } = self.reason();
        Error::new(SqlState::CANNOT_CONNECT_NOW, why).with_hint(hint)
    }
}

impl Health for Readiness {
    fn health(&self) -> Result<Option<String>, String> {
        match self.serving.get() {
            Some(health) => health.health(),
            None => {
                let Reason { why, hint } = self.reason();
                Err(format!("{why}\n{hint}"))
            }
        }
    }
}
