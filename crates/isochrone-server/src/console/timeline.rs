//! The page of the cluster's events, from this node's copy of the history of all nodes.

use std::collections::BTreeMap;

use isochrone_base::NodeId;
use isochrone_node::history::{Event, History, Subject};

use super::period::{Period, utc};
use super::table::{Row, table};
use super::view::View;

/// What several nodes record within this time, in the same words, is shown once.
const SAME_WITHIN_US: u64 = 5_000_000;

/// An event, and the nodes that have recorded it.
pub(super) type Entry = (Event, Vec<NodeId>);

pub(super) fn render(view: &View, entries: Vec<Entry>) -> String {
    let row = |(event, mut nodes): Entry| {
        let (kind, class) = match event.subject {
            Subject::Node => ("node", ""),
            Subject::Shard => ("shard", ""),
            Subject::Problem => ("problem", "problem"),
            Subject::Recovery => ("recovery", "recovery"),
        };
        nodes.sort_unstable();
        let (time_s, nodes) = (event.at_us / 1_000_000, Vec::from_iter(nodes.iter().map(NodeId::to_string)));
        let time = format!("{}.{:03}", utc(time_s), event.at_us / 1_000 % 1_000);
        let cells = vec![time, kind.into(), event.text, nodes.join(", ")];
        Row { cells, class, link: Some(Period::link_around(time_s)) }
    };
    let columns = ["time, UTC", "kind", "event", "recorded by node"];
    let page = table(view, "Events", &columns, entries.into_iter().rev().map(row));
    if page.is_empty() { "<h2>Events</h2>There are none.".into() } else { page }
}

/// The wanted events of all nodes, in the order of time.
pub(super) fn entries(history: &History, is_wanted: impl Fn(&Event) -> bool) -> Vec<Entry> {
    let events = history.nodes.iter().flat_map(|(node, records)| records.events.iter().map(|e| (e, *node)));
    let mut events = Vec::from_iter(events.filter(|(event, _)| is_wanted(event)));
    events.sort_by_key(|(event, _)| event.at_us);
    let (mut entries, mut latest) = (Vec::<Entry>::new(), BTreeMap::<&str, usize>::new());
    for (event, node) in events {
        match latest.get(&*event.text).map(|position| &mut entries[*position]) {
            Some((first, nodes)) if event.at_us - first.at_us <= SAME_WITHIN_US && !nodes.contains(&node) => {
                nodes.push(node)
            }
            _ => {
                latest.insert(&event.text, entries.len());
                entries.push((event.clone(), vec![node]));
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_several_nodes_saw_at_one_time_is_merged() {
        let mut history = History::default();
        for (node, time_s) in [(1, 10), (2, 11), (1, 12), (3, 30)] {
            history.record(NodeId(node), time_s * 1_000_000, Subject::Problem, "Silent.".into());
        }
        let nodes = Vec::from_iter(entries(&history, |_| true).into_iter().map(|(_, nodes)| nodes));
        assert_eq!(nodes, [&[NodeId(1), NodeId(2)][..], &[NodeId(1)], &[NodeId(3)]]);
    }
}
