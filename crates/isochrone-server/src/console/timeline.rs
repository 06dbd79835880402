//! The page of the cluster's events, from this node's copy of the history of all nodes.

use std::collections::BTreeMap;

use isochrone_base::NodeId;
use isochrone_node::history::{Event, History, Subject};

use super::period::{Period, utc};
use super::table::{Row, table};
use super::view::View;

/// What several nodes record within this time, in the same words, is shown once.
const SAME_WITHIN_US: u64 = 5_000_000;

pub(super) fn render(view: &View, history: &History) -> String {
    let row = |(event, mut nodes): (&Event, Vec<NodeId>)| {
        let (kind, class) = match event.subject {
            Subject::Node => ("node", ""),
            Subject::Shard => ("shard", ""),
            Subject::Problem => ("problem", "problem"),
            Subject::Recovery => ("recovery", "recovery"),
        };
        nodes.sort_unstable();
        let (time_s, nodes) = (event.at_us / 1_000_000, Vec::from_iter(nodes.iter().map(NodeId::to_string)));
        let cells = vec![utc(time_s), kind.into(), event.text.clone(), nodes.join(", ")];
        Row { cells, class, link: Some(Period::link_around(time_s)) }
    };
    let columns = ["time, UTC", "kind", "event", "recorded by node"];
    let page = table(view, "Events, the newest first", &columns, merged(history).into_iter().rev().map(row));
    if page.is_empty() { "<h2>Events</h2>There are none.".into() } else { page }
}

/// The events in the order of time, each with the nodes that have recorded it.
fn merged(history: &History) -> Vec<(&Event, Vec<NodeId>)> {
    let events = history.nodes.iter().flat_map(|(node, records)| records.events.iter().map(|e| (e, *node)));
    let mut events = Vec::from_iter(events);
    events.sort_by_key(|(event, _)| event.at_us);
    let (mut merged, mut latest) = (Vec::<(&Event, Vec<NodeId>)>::new(), BTreeMap::<&str, usize>::new());
    for (event, node) in events {
        match latest.get(&*event.text).map(|position| &mut merged[*position]) {
            Some((first, nodes)) if event.at_us - first.at_us <= SAME_WITHIN_US && !nodes.contains(&node) => {
                nodes.push(node)
            }
            _ => {
                latest.insert(&event.text, merged.len());
                merged.push((event, vec![node]));
            }
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use isochrone_node::history::Records;

    use super::*;

    #[test]
    fn only_what_several_nodes_saw_at_one_time_is_merged() {
        let mut history = History::default();
        for (node, time_s) in [(1, 10), (2, 11), (1, 12), (3, 30)] {
            let event =
                Event { at_us: time_s * 1_000_000, subject: Subject::Problem, text: "Silent.".into() };
            history.add(NodeId(node), Records { samples: Vec::new(), events: vec![event] });
        }
        let nodes = Vec::from_iter(merged(&history).into_iter().map(|(_, nodes)| nodes));
        assert_eq!(nodes, [&[NodeId(1), NodeId(2)][..], &[NodeId(1)], &[NodeId(3)]]);
    }
}
