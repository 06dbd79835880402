//! Answers `isochrone doctor`. The node that is asked adds what each other node knows of itself.

use std::time::Duration;

use futures_util::future::{join, join_all};
use isochrone_api::doctor::{Diagnose, Diagnosis, NODE_NOT_SERVING, Problem};
use isochrone_base::NodeId;
use isochrone_net::Hello;
use isochrone_node::cluster::mesh::Report;
use isochrone_placement::{Status, explain};

use super::links::{ends, faulty_links, has_only_unstable_links};
use super::{Monitor, grants, problems};

/// Longest wait for another node.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);
/// Shards with a leader that a bundle lists. Those without one come on top.
const SHARDS_MAX: usize = 10_000;

impl Monitor {
    /// `hello`: how this node greets others.
    pub async fn diagnose(&self, request: Diagnose, hello: Hello) -> Diagnosis {
        let (cluster, mut others) = match request.whole_cluster {
            true => join(self.cluster_facts(Duration::ZERO), self.ask_others(request, hello)).await,
            false => (None, Vec::new()),
        };
        let node = self.node_facts();
        let mut all = Diagnosis { problems: problems(&node, cluster.as_deref()), details: String::new() };
        if let Some(database) = self.database().filter(|_| request.whole_cluster) {
            all.details = grants::notes(&database).await;
        }
        if let Some(cluster) = &cluster {
            // A node that has just died was still asked, and is already reported as dead.
            others.retain(|(id, answer)| answer.is_ok() || !cluster.status.silent.contains_key(id));
        }
        let reports = cluster.as_ref().map(|cluster| node.live_reports(&cluster.status)).unwrap_or_default();
        others.retain(|(id, answer)| {
            let is_cut_off =
                answer.is_err() && node.id.is_some_and(|own| is_link_at_fault(&reports, own, *id));
            if is_cut_off {
                all.details += &format!(
                    "note: Node {id} could not be checked over the faulty link.\n  \
                     Run \"isochrone doctor\" at that node.\n\n"
                );
            }
            !is_cut_off
        });
        if request.details {
            all.details.extend(cluster.map(|cluster| nodes_and_shards(&cluster.status)));
            let id = node.id.map_or("without an id".into(), |id| id.to_string());
            all.details += &format!("== Node {id}, Isochrone {}\n\n", env!("CARGO_PKG_VERSION"));
            all.details += &(self.metrics_page() + "\n");
        }
        for (id, answer) in others {
            match answer {
                Ok(Diagnosis { problems, details }) => {
                    all.problems.extend(problems);
                    all.details += &details;
                }
                Err(why) => all.problems.push(Problem {
                    alert: NODE_NOT_SERVING.into(),
                    is_critical: false,
                    what: format!("Node {id} could not be checked: {why}."),
                    remedy: "Ask for /health on its machine. A node of an older release has no doctor."
                        .into(),
                }),
            }
        }
        all.problems.sort_by_key(|problem| !problem.is_critical);
        all
    }

    async fn ask_others(&self, request: Diagnose, hello: Hello) -> Vec<(NodeId, Result<Diagnosis, String>)> {
        let Some(node) = self.readiness.node() else { return Vec::new() };
        let (live, mut peers) = (node.cluster.live(), node.cluster.network.peers());
        peers.retain(|peer| live.contains(&peer.node));
        // As a tool of this cluster: the call says nothing about where a node is.
        let (hello, request) =
            (&Hello { node: NodeId(0), ..hello }, Diagnose { whole_cluster: false, ..request });
        join_all(peers.into_iter().map(|peer| async move {
            let answer =
                self.security.call_once(&peer.address, hello.clone(), request.encode(), ANSWER_WAIT_MAX);
            let answer = answer.await.map_err(|e| e.to_string());
            (peer.node, answer.and_then(|(_, bytes)| Diagnosis::decode(bytes).map_err(|e| e.to_string())))
        }))
        .await
    }
}

/// Does a faulty link explain why a peer has not answered? The question takes no relay.
fn is_link_at_fault(reports: &[Report], own: NodeId, peer: NodeId) -> bool {
    let report = |node: NodeId| reports.iter().find(|report| report.node == node);
    let (Some(ours), Some(theirs)) = (report(own), report(peer)) else { return false };
    has_only_unstable_links(ours)
        || has_only_unstable_links(theirs)
        || faulty_links(reports).contains_key(&ends(own, peer))
}

/// Without keys, which are parts of rows.
fn nodes_and_shards(status: &Status) -> String {
    let (survey, mut lines) = (&status.survey, vec!["== Nodes\n".to_string()]);
    for (id, node) in &survey.nodes {
        lines.push(format!("node {id}: {}, {} replicas {}", node.state(), node.replicas, node.locality));
    }
    lines.push("\n== Shards\n".into());
    for keys in &status.unavailable {
        let known = keys.last_known.as_ref().map(|at| format!("{}, last on {}", at.shard, at.members));
        lines.push(format!("shard {}: {}", known.as_deref().unwrap_or("unknown"), status.explain(keys)));
    }
    for (shard, state) in survey.shards.iter().zip(explain(survey)).take(SHARDS_MAX) {
        let (at, bytes) = (&shard.at, shard.bytes.map_or("unmeasured".into(), |bytes| bytes.to_string()));
        lines.push(format!(
            "shard {} on {}, led by {} in term {}: applied {}, {bytes} bytes, {} requests a second, {state}",
            at.shard,
            at.members,
            at.leader.unwrap_or(NodeId(0)),
            at.term,
            shard.applied,
            shard.load
        ));
    }
    if survey.shards.len() > SHARDS_MAX {
        lines.push(format!("and {} more shards", survey.shards.len() - SHARDS_MAX));
    }
    lines.join("\n") + "\n\n"
}

#[cfg(test)]
mod tests {
    use isochrone_node::cluster::mesh::LinkState;

    use super::*;
    use crate::monitor::links::tests::{flapping, healthy, set};

    #[test]
    fn a_new_cut_explains_the_silence_of_its_other_end_only() {
        let mut reports = healthy(3);
        set(&mut reports, 1, 3, LinkState::Down, None);
        assert!(is_link_at_fault(&reports, NodeId(1), NodeId(3)));
        assert!(!is_link_at_fault(&reports, NodeId(1), NodeId(2)));
        assert!(!is_link_at_fault(&reports[..2], NodeId(1), NodeId(3)));
    }

    #[test]
    fn flapping_links_explain_silence_in_both_directions() {
        let explained = [(1, 2), (2, 1), (2, 3)]
            .map(|(own, peer)| is_link_at_fault(&flapping(), NodeId(own), NodeId(peer)));
        assert_eq!(explained, [true, true, false]);
    }
}
