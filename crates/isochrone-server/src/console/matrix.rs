//! The matrix of links: a row for each node that sends, and a column for each that receives.

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_node::cluster::mesh::{Link, LinkState, Report};

use super::html::escape;
use crate::monitor::links::{Ends, FaultyLink, ends, faulty_links, has_only_unstable_links};

/// Columns that fit the page. Of more nodes, those with a faulty link are preferred.
const NODES_MAX: usize = 32;
/// Columns that fit the page at the size of the other tables.
const WIDE_NODES_MAX: usize = 16;

/// Nothing if no node reports a link.
pub(super) fn render(mut nodes: Vec<NodeId>, reports: &[Report]) -> String {
    if nodes.len() < 2 || reports.iter().all(|report| report.links.is_empty()) {
        return String::new();
    }
    let faulty = faulty_links(reports);
    let mut page = String::from("<h2>Links");
    if nodes.len() > NODES_MAX {
        page += &format!(": {NODES_MAX} of {} nodes", nodes.len());
        let mut affected = BTreeSet::from_iter(faulty.keys().flat_map(|(a, b)| [*a, *b]));
        affected.extend(
            reports.iter().filter(|report| has_only_unstable_links(report)).map(|report| report.node),
        );
        nodes.sort_by_key(|node| !affected.contains(node));
        nodes.truncate(NODES_MAX);
        nodes.sort_unstable();
    }
    page += "</h2>Round trips in ms. Red: cut. Orange: unstable or slow. An arrow points to the relay, \
             × means no answer, and ? means not known.";
    let class = if nodes.len() > WIDE_NODES_MAX { "links dense" } else { "links" };
    page += &format!("<table class='{class}'><tr><th><small>from \\ to</small>");
    page.extend(nodes.iter().map(|to| format!("<th>{to}")));
    for from in &nodes {
        page += &format!("<tr><th>{from}");
        let report = reports.iter().find(|report| report.node == *from);
        page.extend(nodes.iter().map(|to| {
            match report.and_then(|report| report.links.iter().find(|link| link.to == *to)) {
                Some(link) => cell(link, faulty.get_key_value(&ends(*from, *to))),
                None if from == to => String::from("<td>"),
                None => String::from("<td class='silent'>?"),
            }
        }));
    }
    page + "</table>"
}

fn cell(link: &Link, faulty: Option<(&Ends, &FaultyLink)>) -> String {
    let is_down = link.state == LinkState::Down;
    let direct = if is_down { String::from("×") } else { milliseconds(link.round_trip) };
    match faulty {
        Some((ends, found)) => format!(
            "<td class='{}' title='{}'>{}",
            found.fault.name(),
            escape(&found.describe(*ends)),
            link.via.map_or(direct, |relay| format!("→{relay}"))
        ),
        None if is_down => format!("<td class='silent'>{direct}"),
        None if link.state == LinkState::Recovering => {
            format!("<td class='unstable' title='This link answers, but has failed lately.'>{direct}")
        }
        None => format!("<td>{direct}"),
    }
}

/// Rounded up to a tenth, which is left out from 10 ms on. Zero stands for no measurement.
pub(super) fn milliseconds(time: Duration) -> String {
    match time.as_micros().div_ceil(100) {
        0 => "?".into(),
        tenths @ 1..100 => format!("{}.{}", tenths / 10, tenths % 10),
        tenths => (tenths / 10).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use isochrone_node::cluster::mesh::Pace;

    use super::*;
    use crate::monitor::links::tests::{flapping, healthy, set};

    fn matrix(nodes: u32, reports: &[Report]) -> String {
        render((1..=nodes).map(NodeId).collect(), reports)
    }

    #[test]
    fn a_cut_link_and_a_dead_node_look_different() {
        let mut reports = healthy(4);
        set(&mut reports, 1, 2, LinkState::Down, Some(3));
        set(&mut reports, 1, 4, LinkState::Down, None);
        set(&mut reports, 3, 1, LinkState::Up, None).round_trip = Duration::from_millis(72);
        let page = matrix(4, &reports[..3]);
        let rows = Vec::from_iter(page.split("<tr>").skip(2));
        let cut =
            "<td class='cut' title='The link between nodes 1 and 2 is cut. Messages go through node 3.'>";
        assert_eq!(rows[0], format!("<th>1<td>{cut}→3<td>0.3<td class='silent'>×"));
        assert_eq!(rows[2], "<th>3<td>72<td>0.3<td><td>0.3");
        assert_eq!(rows[3], format!("<th>4{}<td></table>", "<td class='silent'>?".repeat(3)));
        assert!(!page.contains('\n') && !page.contains("dense"));
        assert_eq!(matrix(3, &healthy(1)), "");
    }

    #[test]
    fn a_large_cluster_keeps_its_faulty_links_in_view() {
        let mut reports = healthy(50);
        set(&mut reports, 49, 50, LinkState::Down, Some(7));
        let page = matrix(50, &reports);
        assert!(page.contains("class='links dense'"));
        assert!(page.contains("32 of 50 nodes") && page.contains("<th>30<th>49<th>50<tr>"), "{page}");
        assert_eq!((page.matches("<td").count(), page.matches("→7").count()), (NODES_MAX * NODES_MAX, 1));
    }

    #[test]
    fn recovering_links_are_marked_without_a_relay() {
        let page = matrix(3, &flapping());
        assert_eq!((page.matches("class='unstable'").count(), page.matches("<td>0.3").count()), (4, 2));

        let mut reports = healthy(50);
        reports[49].links.iter_mut().for_each(|link| link.state = LinkState::Recovering);
        reports[49].vitals.pace = Pace::Delayed;
        assert_eq!(matrix(50, &reports).matches("class='unstable'").count(), NODES_MAX - 1);
    }
}
