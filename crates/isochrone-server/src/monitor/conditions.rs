//! Records an event when a lasting condition begins or ends, such as the silence of a peer or a full disk.
//! It looks only at what this node knows without asking.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_api::doctor::NODE_NOT_SERVING;
use isochrone_base::NodeId;
use isochrone_base::sync::lock;
use isochrone_env::os::tick;
use isochrone_node::Node;
use isochrone_node::history::{Event, Subject};

use super::Monitor;
use super::links::faulty_links;
use super::problems::{of_node, of_pace};

/// A condition counts once two looks in a row have found it.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// For each condition, the sentence for its end, which identifies it, and the event of its beginning.
type Conditions = BTreeMap<String, (Subject, String)>;

#[derive(Default)]
struct Watch {
    seen_last: BTreeSet<String>,
    /// Those whose beginning was recorded, and its subject.
    begun: BTreeMap<String, Subject>,
    /// The sentence for the end of the problems that an earlier process has left open, if there are any.
    inherited: Option<String>,
}

impl Watch {
    /// Goes on from the events that this node has recorded before.
    fn after(earlier: &[Event], id: NodeId) -> Watch {
        let end = format!("The problems that node {id} saw before its restart have ended.");
        let open = earlier.iter().fold(0_usize, |open, event| match event.subject {
            Subject::Problem => open + 1,
            Subject::Recovery if event.text == end => 0,
            Subject::Recovery => open.saturating_sub(1),
            Subject::Node | Subject::Shard => open,
        });
        Watch { inherited: (open > 0).then_some(end), ..Watch::default() }
    }

    /// The events that follow from another look.
    fn advance(&mut self, found: Conditions) -> Vec<(Subject, String)> {
        let ended = self.begun.extract_if(.., |end, _| !found.contains_key(end));
        let of_end = |subject| if subject == Subject::Problem { Subject::Recovery } else { subject };
        let mut events = Vec::from_iter(ended.map(|(end, subject)| (of_end(subject), end)));
        if found.values().all(|(subject, _)| *subject != Subject::Problem) {
            events.extend(self.inherited.take().map(|end| (Subject::Recovery, end)));
        }
        let seen_before = std::mem::replace(&mut self.seen_last, found.keys().cloned().collect());
        for (end, beginning) in found {
            if seen_before.contains(&end) && self.begun.insert(end, beginning.0).is_none() {
                events.push(beginning);
            }
        }
        events
    }
}

impl Monitor {
    /// Never ends.
    pub(super) async fn watch_conditions(&self, node: &Node) {
        let own =
            lock(&node.cluster.history).nodes.get(&node.id).map(|own| Watch::after(&own.events, node.id));
        let mut watch = own.unwrap_or_default();
        loop {
            tick(LOOK_EVERY).await;
            let (cluster, heard) = (&node.cluster, node.cluster.peers());
            // Until it serves, a node does not know which of its former peers were removed.
            let is_member = |peer: &NodeId| {
                (heard.contains_key(peer) || self.database().is_some())
                    && !cluster.is_fenced(*peer)
                    && !cluster.is_fenced(node.id)
            };
            let peers = cluster.network.peers().into_iter().map(|peer| peer.node);
            let (members, others): (Vec<_>, Vec<_>) = peers.partition(is_member);
            others.into_iter().for_each(|peer| _ = watch.begun.remove(&end_of_silence(peer)));
            for (subject, text) in watch.advance(self.conditions(node, members)) {
                node.cluster.record_event(subject, text);
            }
        }
    }

    fn conditions(&self, node: &Node, peers: Vec<NodeId>) -> Conditions {
        let (id, cluster, mut facts) = (node.id, &node.cluster, self.node_facts());
        let (live, mut found) = (cluster.live(), Conditions::new());
        let mut problem = |beginning, end| found.insert(end, (Subject::Problem, beginning));
        let silent = Vec::from_iter(peers.into_iter().filter(|peer| !live.contains(peer)));
        for peer in &silent {
            problem(format!("Node {peer} does not answer."), end_of_silence(*peer));
        }
        if !silent.is_empty() && cluster.shards_without_majority() > 0 {
            problem(
                "Some shards are unavailable, because most of their voters do not answer.".into(),
                "Most voters of each shard answer again.".into(),
            );
        }
        facts.reports.retain(|report| live.contains(&report.node));
        let own = facts.reports.iter().find(|report| report.node == id);
        for own in of_node(&facts).into_iter().chain(own.and_then(|own| of_pace(own, &facts.reports))) {
            problem(own.what, end_of_problem(&own.alert, id));
        }
        for ((a, b), link) in faulty_links(&facts.reports) {
            if [a, b].contains(&id) {
                let end = format!("The link between nodes {a} and {b} is no longer reported as faulty.");
                problem(link.describe((a, b)), end);
            }
        }
        if cluster.liveness.draining() {
            let beginning = (Subject::Node, format!("Node {id} is being drained."));
            found.insert(format!("Node {id} takes clients and leaderships again."), beginning);
        }
        found
    }
}

fn end_of_silence(peer: NodeId) -> String {
    format!("Node {peer} answers again.")
}

fn end_of_problem(alert: &str, id: NodeId) -> String {
    match alert {
        NODE_NOT_SERVING => format!("Node {id} serves clients again."),
        "IsochroneDiskFilling" => format!("The disk of node {id} has room again."),
        "IsochroneMemoryHigh" => format!("Node {id} has memory to spare again."),
        "IsochroneClockOffset" => format!("The clock of node {id} agrees with the others again."),
        "IsochroneCertificateExpiring" => format!("The certificates of node {id} were renewed."),
        "IsochroneCompactionBehind" => format!("Compaction has caught up on node {id}."),
        "IsochroneSlowDisk" => format!("The disk of node {id} is no longer slow."),
        "IsochroneSlowNode" => format!("Node {id} answers as quickly and steadily as the others again."),
        other => format!("The alert {other} of node {id} has ended."),
    }
}

#[cfg(test)]
mod tests {
    use isochrone_node::history::History;

    use super::*;

    #[test]
    fn only_a_lasting_condition_is_recorded_and_only_once() {
        let mut watch = Watch::default();
        let events = [Some(1), None, Some(2), Some(3), Some(4), None, None].map(|figure| {
            let found = figure.map(|n| ("over".to_owned(), (Subject::Problem, format!("slow by {n}"))));
            watch.advance(found.into_iter().collect()).pop()
        });
        let (begins, ends) = ((Subject::Problem, "slow by 3".into()), (Subject::Recovery, "over".into()));
        assert_eq!(events, [None, None, None, Some(begins), None, Some(ends), None]);
    }

    #[test]
    fn problems_of_an_earlier_process_end_once() {
        let (id, mut history) = (NodeId(1), History::default());
        let mut run = |looks: &[bool]| {
            history.record(id, 0, Subject::Node, "Started.".into());
            let (mut watch, mut texts) = (Watch::after(&history.nodes[&id].events, id), Vec::new());
            for is_faulty in looks {
                let found = is_faulty.then(|| ("Over.".to_owned(), (Subject::Problem, "Faulty.".to_owned())));
                for (subject, text) in watch.advance(found.into_iter().collect()) {
                    history.record(id, 0, subject, text.clone());
                    texts.push(text);
                }
            }
            texts.join(" ")
        };
        assert_eq!(run(&[true, true, false]), "Faulty. Over.");
        assert_eq!(run(&[false, true, true]), "Faulty.");
        assert_eq!(run(&[true, true]), "Faulty.");
        assert_eq!(run(&[true, false, false]), "The problems that node 1 saw before its restart have ended.");
        assert_eq!(run(&[false]), "");
    }
}
