//! Finds the faulty links in the nodes' reports.
//!
//! A link is faulty while both of its ends report, and at least one sends its messages for the other through
//! a relay. Relays are reported only after some seconds, so a link that is down between two running nodes is
//! faulty too. The links of a dead or starting node are not faulty.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_node::cluster::mesh::{Link, LinkState, Pace, Report};

use crate::units::time;

/// For this long a new process and its peers may still be dialling each other.
const START: Duration = Duration::from_secs(3);

/// Why messages avoid a link. The worst comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Fault {
    #[default]
    Slow,
    Unstable,
    Cut,
}

impl Fault {
    fn of(link: &Link) -> Fault {
        match link.state {
            LinkState::Up => Fault::Slow,
            LinkState::Recovering => Fault::Unstable,
            LinkState::Down => Fault::Cut,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Fault::Slow => "slow",
            Fault::Unstable => "unstable",
            Fault::Cut => "cut",
        }
    }
}

/// A faulty link. Where its ends disagree, the worse view counts.
#[derive(Default)]
pub(crate) struct FaultyLink {
    pub fault: Fault,
    /// The first relay of each direction that has one.
    relays: BTreeSet<NodeId>,
    /// The direct round trip, and how far that is above the usual one.
    times: (Duration, Duration),
}

/// The two nodes of a link, the lower id first.
pub(crate) type Ends = (NodeId, NodeId);

pub(crate) fn ends(a: NodeId, b: NodeId) -> Ends {
    (a.min(b), a.max(b))
}

/// Does a node count as delayed while none of its links is up? No detour avoids them all.
pub(crate) fn has_only_unstable_links(Report { links, vitals, .. }: &Report) -> bool {
    vitals.pace == Pace::Delayed && !links.is_empty() && links.iter().all(|link| link.state != LinkState::Up)
}

/// The nodes that are past their start and answer some peer. A report alone may be a dead node's last one.
fn running(reports: &[Report]) -> BTreeSet<NodeId> {
    let links = reports.iter().flat_map(|report| &report.links);
    let answering =
        BTreeSet::from_iter(links.filter(|link| link.state != LinkState::Down).map(|link| link.to));
    let started = reports.iter().filter(|report| report.uptime >= START);
    started.map(|report| report.node).filter(|node| answering.contains(node)).collect()
}

pub(crate) fn faulty_links(reports: &[Report]) -> BTreeMap<Ends, FaultyLink> {
    let reporting = BTreeSet::from_iter(reports.iter().map(|report| report.node));
    let mut all = BTreeMap::<Ends, FaultyLink>::new();
    for report in reports {
        for link in report.links.iter().filter(|link| reporting.contains(&link.to)) {
            let found = all.entry(ends(report.node, link.to)).or_default();
            found.fault = found.fault.max(Fault::of(link));
            found.relays.extend(link.via);
            found.times = found.times.max((link.round_trip, link.excess));
        }
    }
    let running = running(reports);
    all.retain(|(a, b), found| {
        found.is_relayed() || (found.fault == Fault::Cut && running.contains(a) && running.contains(b))
    });
    all
}

impl FaultyLink {
    pub fn is_relayed(&self) -> bool {
        !self.relays.is_empty()
    }

    pub fn describe(&self, (a, b): Ends) -> String {
        let (round_trip, excess) = self.times;
        let figures = match self.fault {
            Fault::Slow => {
                format!(": a round trip takes {}, {} more than usual", time(round_trip), time(excess))
            }
            Fault::Unstable | Fault::Cut => String::new(),
        };
        let relays = Vec::from_iter(self.relays.iter().map(|relay| format!("node {relay}"))).join(" and ");
        let detour =
            if self.is_relayed() { format!(" Messages go through {relays}.") } else { String::new() };
        let fault = self.fault.name();
        format!("The link between nodes {a} and {b} is {fault}{figures}.{detour}")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The reports of a healthy cluster.
    pub fn healthy(nodes: u32) -> Vec<Report> {
        let link = |to| Link { to: NodeId(to), round_trip: Duration::from_micros(300), ..Link::default() };
        let report = |node: u32| Report {
            node: NodeId(node),
            uptime: START,
            links: (1..=nodes).filter(|to| *to != node).map(link).collect(),
            ..Report::default()
        };
        (1..=nodes).map(report).collect()
    }

    /// Changes what one end reports of a link.
    pub fn set(
        reports: &mut [Report],
        from: usize,
        to: u32,
        state: LinkState,
        via: Option<u32>,
    ) -> &mut Link {
        let link = reports[from - 1].links.iter_mut().find(|link| link.to == NodeId(to)).unwrap();
        (link.state, link.via) = (state, via.map(NodeId));
        link
    }

    /// The reports of three nodes, of which the first has flapping links.
    pub fn flapping() -> Vec<Report> {
        let mut reports = healthy(3);
        for (from, to) in [(1, 2), (1, 3), (2, 1), (3, 1)] {
            set(&mut reports, from, to, LinkState::Recovering, None);
        }
        reports[0].vitals.pace = Pace::Delayed;
        reports
    }

    fn findings(reports: &[Report]) -> Vec<String> {
        faulty_links(reports).iter().map(|(ends, found)| found.describe(*ends)).collect()
    }

    #[test]
    fn each_pair_has_one_finding_with_the_worse_view() {
        let mut reports = healthy(4);
        set(&mut reports, 1, 2, LinkState::Down, Some(3));
        set(&mut reports, 2, 1, LinkState::Recovering, Some(4));
        set(&mut reports, 2, 3, LinkState::Up, Some(4));
        set(&mut reports, 3, 2, LinkState::Recovering, None);
        let slow = set(&mut reports, 4, 1, LinkState::Up, Some(3));
        (slow.round_trip, slow.excess) = (Duration::from_millis(400), Duration::from_millis(390));
        let expected = [
            "The link between nodes 1 and 2 is cut. Messages go through node 3 and node 4.",
            "The link between nodes 1 and 4 is slow: a round trip takes 400 ms, 390 ms more than usual. \
             Messages go through node 3.",
            "The link between nodes 2 and 3 is unstable. Messages go through node 4.",
        ];
        assert_eq!(findings(&reports), expected);
    }

    #[test]
    fn a_cut_is_named_before_its_relay_is_reported() {
        let mut reports = healthy(3);
        set(&mut reports, 1, 3, LinkState::Recovering, None);
        assert!(findings(&reports).is_empty());
        for (from, to) in [(1, 3), (3, 1)] {
            set(&mut reports, from, to, LinkState::Down, None);
            assert_eq!(findings(&reports), ["The link between nodes 1 and 3 is cut."]);
        }
    }

    #[test]
    fn the_last_report_of_a_killed_node_makes_no_link_faulty() {
        let mut reports = healthy(3);
        set(&mut reports, 1, 3, LinkState::Down, None);
        set(&mut reports, 2, 3, LinkState::Down, None);
        assert!(findings(&reports).is_empty());
    }

    #[test]
    fn a_starting_node_has_time_to_dial_and_to_be_dialled() {
        for (from, to) in [(1, 3), (3, 1)] {
            let mut reports = healthy(3);
            set(&mut reports, from, to, LinkState::Down, None);
            for (uptime, expected) in [(START / 2, 0), (START, 1)] {
                reports[2].uptime = uptime;
                assert_eq!(findings(&reports).len(), expected);
            }
        }
    }

    #[test]
    fn a_faulty_link_has_two_live_ends() {
        let mut reports = healthy(3);
        set(&mut reports, 1, 3, LinkState::Down, Some(2));
        assert_eq!(findings(&reports).len(), 1);
        assert!(findings(&reports[..2]).is_empty());
    }
}
