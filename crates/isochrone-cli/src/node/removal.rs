//! The tool's side of the check before a node is drained, decommissioned or replaced.
//!
//! A node of an older release does not know the check. Then another node is asked, and if none knows it, the
//! tool judges from the list of nodes, more strictly.

use std::time::Duration;

use isochrone_api::{NodeRow, NodeState, Removal, Request, Response};

use crate::admin::{self, Error};
use crate::init::ASK_EVERY;

/// Refusals in a row before the command fails. A node that has just started needs a moment to be heard.
const REFUSALS_MAX: u32 = 6;
/// After this long, the list of nodes shows a node that has died or begun to drain.
const LIST_DELAY: Duration = Duration::from_millis(2_500);

/// Asks for the steps of one removal.
pub(super) struct Steps {
    address: String,
    removal: Removal,
    may_force: bool,
    /// The check failed, and `--force` overrode it.
    pub forced: bool,
    /// No node that this tool reaches knows the check.
    is_old_cluster: bool,
    /// An old cluster has been asked for the first step.
    has_begun: bool,
    refusals: u32,
}

impl Steps {
    pub fn new(address: String, removal: Removal, may_force: bool) -> Steps {
        Steps {
            address,
            removal,
            may_force,
            forced: false,
            is_old_cluster: false,
            has_begun: false,
            refusals: 0,
        }
    }

    /// The next step. [`Response::NotYet`] stands for a refusal that may pass.
    pub async fn next(&mut self) -> Result<Response, Error> {
        let answer = self.ask().await?;
        let Response::Unsafe { losses, temporary } = answer else {
            self.refusals = 0;
            return Ok(answer);
        };
        let why = self.removal.refusal(&losses);
        if self.may_force {
            eprintln!("warning: {why}\ngoing on because of --force");
            self.forced = true;
            return self.ask().await;
        }
        self.refusals += u32::from(!temporary);
        if self.refusals >= REFUSALS_MAX {
            return Err(Error::Refused(format!("{why}\nrepair that first, or use --force to go on anyway")));
        }
        // Two drains that have refused each other must not meet again.
        tokio::time::sleep(ASK_EVERY * (self.removal.node().0 % 7) / 7).await;
        Ok(Response::NotYet { why: format!("{why}\nchecking again; --force goes on anyway") })
    }

    async fn ask(&mut self) -> Result<Response, Error> {
        if !self.is_old_cluster {
            let request = Request::Remove { removal: self.removal, force: self.forced };
            match admin::call(&self.address, &request).await {
                // An old node reports an unknown request only in words.
                Err(Error::Refused(why)) if why.contains(isochrone_api::UNKNOWN_REQUEST) => {}
                answer => return answer,
            }
            for row in self.nodes().await?.into_iter().filter(|row| row.state == NodeState::Live) {
                if let Ok(answer) = admin::call(&row.address, &request).await {
                    self.address = row.address;
                    return Ok(answer);
                }
            }
            eprintln!("note: these nodes run an older release, so the check cannot see lagging replicas");
            self.is_old_cluster = true;
        }
        if !self.has_begun
            && let Some(refusal) = self.check_list().await?
        {
            return Ok(refusal);
        }
        self.has_begun = true;
        let request = match self.removal {
            Removal::Drain(node) => Request::Drain { node },
            Removal::Decommission(node) => Request::Decommission { node },
            Removal::Replace { old, new } => Request::Replace { old, new },
        };
        match admin::call(&self.address, &request).await? {
            // Another drain may have begun meanwhile.
            Response::Drained => Ok(self.check_list().await?.unwrap_or(Response::Drained)),
            answer => Ok(answer),
        }
    }

    async fn nodes(&self) -> Result<Vec<NodeRow>, Error> {
        match admin::call(&self.address, &Request::NodeList).await? {
            Response::Nodes(rows) => Ok(rows),
            other => Err(Error::Refused(admin::unexpected(other).to_string())),
        }
    }

    async fn check_list(&self) -> Result<Option<Response>, Error> {
        if self.forced {
            return Ok(None);
        }
        tokio::time::sleep(LIST_DELAY).await;
        let losses = risks(self.removal, &self.nodes().await?);
        Ok((!losses.is_empty()).then_some(Response::Unsafe { losses, temporary: false }))
    }
}

/// The list does not say who holds which shard, so any other node that is away counts as a risk.
fn risks(removal: Removal, nodes: &[NodeRow]) -> Vec<String> {
    let others = nodes.iter().filter(|row| row.node != removal.node());
    let mut risks: Vec<String> = others
        .filter(|row| matches!(row.state, NodeState::Dead | NodeState::Draining))
        .map(|row| format!("shards may lose the majority; node {} is {}", row.node, row.state.name()))
        .collect();
    let sum = |count: fn(&NodeRow) -> u32| nodes.iter().map(|row| u64::from(count(row))).sum::<u64>();
    let has_few_replicas = sum(|row| row.replicas) < 3 * sum(|row| row.leaders);
    if risks.is_empty() && has_few_replicas && matches!(removal, Removal::Drain(_)) {
        risks.push("shards with fewer than three replicas may lose the majority".into());
    }
    risks
}

#[cfg(test)]
mod tests {
    use isochrone_base::NodeId;

    use super::*;

    #[test]
    fn an_old_cluster_is_judged_from_its_list_of_nodes() {
        let drain = |node, third, replicas| {
            let rows = [(1, NodeState::Live), (2, NodeState::Live), (3, third)].map(|(id, state)| {
                let (address, sql) = Default::default();
                NodeRow { node: NodeId(id), address, sql, state, leaders: 1, replicas }
            });
            risks(Removal::Drain(NodeId(node)), &rows).concat()
        };
        assert_eq!(drain(2, NodeState::Live, 3), "");
        assert_eq!(drain(3, NodeState::Draining, 3), "");
        assert!(drain(2, NodeState::Draining, 3).ends_with("node 3 is draining"));
        assert!(drain(2, NodeState::Dead, 3).ends_with("node 3 is dead"));
        assert!(drain(2, NodeState::Live, 1).contains("fewer than three"));
    }
}
