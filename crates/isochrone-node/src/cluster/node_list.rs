//! Answers `isochrone node ls`, also without a majority.

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_api as api;
use isochrone_base::NodeId;
use isochrone_placement::Intent;

use super::{Cluster, liveness};

/// Longest wait for the liveness records.
const RECORDS_WAIT_MAX: Duration = Duration::from_secs(3);

impl Cluster {
    /// `isochrone node ls`.
    pub(crate) async fn node_rows(&self) -> api::Response {
        // Dead nodes are in the records only; without a quorum what was read last has to do.
        let records = tokio::select! {
            biased;
            read = self.liveness.stored() => read.map_or_else(|_| self.liveness.known(), |(_, r)| r),
            () = self.env.timer.sleep(RECORDS_WAIT_MAX) => self.liveness.known(),
        };
        let mut rows: BTreeMap<NodeId, api::NodeRow> = BTreeMap::new();
        for r in records {
            rows.insert(r.node, row(r.node, r.address, r.sql));
        }
        let mine = self.news();
        rows.entry(mine.node).or_insert_with(|| row(mine.node, self.address.clone(), mine.sql.clone()));
        let live = self.live();
        let mut news: Vec<_> = self.peers().into_values().map(|p| p.news).collect();
        news.push(mine);
        for n in news {
            let address =
                n.peers.iter().find(|p| p.node == n.node).map_or(String::new(), |p| p.address.clone());
            let row = rows.entry(n.node).or_insert_with(|| row(n.node, address, n.sql.clone()));
            if live.contains(&n.node) {
                row.state = if n.draining { api::NodeState::Draining } else { api::NodeState::Live };
                (row.leaders, row.replicas) = (n.leaders, n.replicas);
            }
        }
        for row in rows.values_mut() {
            row.state = match self.placing.known().and_then(|policy| policy.settings.intent(row.node)) {
                Some(Intent::Decommissioning) => api::NodeState::Decommissioning,
                Some(Intent::Removed) => api::NodeState::Removed,
                _ => row.state,
            };
        }
        // A silent node cannot count its replicas, and 0 would read as "safe to throw away".
        let is_silent =
            |row: &api::NodeRow| !live.contains(&row.node) && row.state != api::NodeState::Removed;
        if rows.values().any(is_silent) {
            let status = self.status().await;
            for row in rows.values_mut().filter(|row| is_silent(row)) {
                row.replicas = status.replicas_on(row.node) as u32;
            }
        }
        api::Response::Nodes(rows.into_values().collect())
    }
}

fn row(node: NodeId, address: String, sql: String) -> api::NodeRow {
    api::NodeRow { node, address, sql, state: api::NodeState::Dead, leaders: 0, replicas: 0 }
}

/// Renewals of this node's own lease go on while others are asked about theirs.
const _: () = assert!(liveness::RENEW_EVERY.as_millis() < RECORDS_WAIT_MAX.as_millis());
