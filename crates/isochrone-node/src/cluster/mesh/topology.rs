//! What one node knows of all links and of its own speed, and the paths that follow from it. It sends
//! nothing and reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::{NodeId, bank};
use isochrone_net::limits::SILENCE_MAX;

use super::link::{Detector, Median};
use super::outlier::{Outlier, Sample};
use super::paths::{self, Graph, Path};
use super::report::{Link, LinkState, Pace, Probe, Report, Vitals};
use super::syncs::SyncTime;

/// A report, or a sync time, counts for this long.
const FRESH_FOR: Duration = Duration::from_secs(3);
/// A detour to a dead node ends sooner, and a stream over a cut link later.
const DETOUR_PROVEN_AFTER: Duration = SILENCE_MAX.checked_div(2).expect("two is not zero");
/// A detour is reported after this long. One pause or restart of a node causes only shorter ones.
const DETOUR_REPORTED_AFTER: Duration = Duration::from_secs(8);
/// For so long after an outage, a link's round trip may be that of the probes that the outage has held.
const HELD_PROBES_IGNORED_FOR: Duration = Duration::from_millis(1_500);

#[derive(Default)]
struct Peer {
    detector: Detector,
    /// Its region, with the domains around that. `None`: it has sent no probe yet.
    region: Option<String>,
    /// Its newest report, and the time since that arrived.
    report: Option<(Report, Duration)>,
    /// `None`: it is unreachable.
    path: Option<Path>,
    /// Even the best path has a link on probation.
    is_distrusted: bool,
    /// For how long it has been unreachable, or reachable only through others.
    unreachable_for: Duration,
    relayed_for: Duration,
}

impl Peer {
    fn report(&self) -> Option<&Report> {
        self.report.as_ref().filter(|(_, age)| *age < FRESH_FOR).map(|(report, _)| report)
    }

    fn relay(&self) -> Option<NodeId> {
        self.path.as_ref().filter(|path| path.len() > 1).map(|path| path[0])
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Topology {
    region: String,
    own: Report,
    peers: BTreeMap<NodeId, Peer>,
    timer_lag: Median,
    sync_age: Duration,
    /// The time since no link of the cluster was trusted, if that has been seen.
    since_outage: Option<Duration>,
    outlier: Outlier,
}

impl Topology {
    pub(super) fn new(node: NodeId, process: u64, region: String) -> Topology {
        Topology { region, own: Report { node, process, ..Report::default() }, ..Topology::default() }
    }

    /// Is this node slow because all its links fail again and again?
    pub(super) fn has_unstable_links(&self) -> bool {
        self.outlier.is_unsteady
    }

    pub(super) fn vitals(&mut self) -> &mut Vitals {
        &mut self.own.vitals
    }

    /// This node's report, and the fresh ones of its peers.
    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> {
        [&self.own].into_iter().chain(self.peers.values().filter_map(Peer::report))
    }

    /// The nodes that say they are delayed, and those to which only links on probation lead. The reports of
    /// the latter may be too rare to count. A node that trusts no link of its own blames nobody (HF4).
    pub(super) fn delayed_nodes(&self) -> BTreeSet<NodeId> {
        let reported = self.reports().filter(|report| report.vitals.pace == Pace::Delayed);
        let can_compare = self.own.links.iter().any(|link| link.state == LinkState::Up)
            && !bank::has("unsteady-peer-is-awaited");
        let distrusted = self.peers.iter().filter(|(_, peer)| {
            let is_down = peer.detector.state() == LinkState::Down;
            can_compare && peer.is_distrusted && (is_down || self.has_failed_alone(peer))
        });
        reported.map(|report| report.node).chain(distrusted.map(|(node, _)| *node)).collect()
    }

    /// Each peer, with the state of the direct link and the path to it.
    pub(super) fn paths(&self) -> impl Iterator<Item = (NodeId, LinkState, Option<&Path>)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.detector.state(), peer.path.as_ref()))
    }

    /// Is an unreachable peer more than paused? A stream that ended long before says nothing about that.
    pub(super) fn is_gone(&self, node: NodeId, has_stream: bool) -> bool {
        self.peers.get(&node).is_none_or(|peer| {
            peer.unreachable_for >= SILENCE_MAX || (!has_stream && peer.relayed_for < DETOUR_PROVEN_AFTER)
        })
    }

    pub(super) fn has_detour(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_some_and(|peer| peer.relay().is_some() && peer.relayed_for >= DETOUR_PROVEN_AFTER)
    }

    /// Sets the peers, each with whether a stream to it is open.
    pub(super) fn set_peers(&mut self, streams: &BTreeMap<NodeId, bool>) {
        self.peers.retain(|node, _| streams.contains_key(node));
        for (node, is_open) in streams {
            self.peers.entry(*node).or_insert_with(|| Peer { path: Some(vec![*node]), ..Peer::default() });
            if !is_open {
                self.stream_ended(*node);
            }
        }
    }

    /// Returns whether the node is a peer.
    pub(super) fn stream_ended(&mut self, node: NodeId) -> bool {
        self.peers.get_mut(&node).map(|peer| peer.detector.fail()).is_some()
    }

    /// This node has been awake for so long.
    pub(super) fn advance(&mut self, by: Duration) {
        self.own.uptime += by;
        let is_outage = self.witnesses().next().is_some() && self.trusted_links().next().is_none();
        self.since_outage = if is_outage { Some(Duration::ZERO) } else { self.since_outage.map(|t| t + by) };
        let lasting = |time: Duration, lasts: bool| if lasts { time + by } else { Duration::ZERO };
        for peer in self.peers.values_mut() {
            peer.detector.advance(by);
            peer.report.iter_mut().for_each(|(_, age)| *age += by);
            peer.unreachable_for = lasting(peer.unreachable_for, peer.path.is_none());
            if peer.path.is_some() || peer.unreachable_for >= SILENCE_MAX {
                peer.relayed_for = lasting(peer.relayed_for, peer.relay().is_some());
            }
        }
    }

    /// Compares this node with its peers. `assumed_sync` stands in for peers that cannot report.
    pub(super) fn measure(
        &mut self,
        (pause, lag): (Duration, Duration),
        sync: Option<SyncTime>,
        assumed_sync: Option<Duration>,
    ) {
        self.timer_lag.add(lag);
        self.outlier.is_unsteady = self.is_unsteady();
        let delay = self.timer_lag.get().max(self.timer_lag.recent()).max(self.delay_of_links());
        let peers = || self.peers.values().filter_map(Peer::report).map(|report| report.vitals);
        self.outlier.observe(
            pause + lag,
            Sample {
                own: sync.map(|sync| sync.beyond_transfer),
                peers: peers().filter_map(|peer| peer.sync).chain(assumed_sync).collect(),
            },
            Sample { own: Some(delay), peers: peers().map(|peer| peer.delay).collect() },
        );
        self.sync_age = if sync.is_some() { Duration::ZERO } else { self.sync_age + pause };
        let sync = sync.map(|sync| sync.total).or(self.own.vitals.sync).filter(|_| self.sync_age < FRESH_FOR);
        self.own.vitals = Vitals { sync, delay, pace: self.outlier.pace(), ..self.own.vitals };
    }

    /// The reports of the peers that answer. Those of the others may date from before an outage.
    fn witnesses(&self) -> impl Iterator<Item = &Report> {
        let answers = |peer: &&Peer| {
            peer.detector.state() != LinkState::Down || bank::has("old-reports-hide-an-outage")
        };
        self.peers.values().filter(answers).filter_map(Peer::report)
    }

    /// The links that one end reports as up, unless the other denies it. One report may be seconds older.
    fn trusted_links(&self) -> impl Iterator<Item = [NodeId; 2]> {
        let is_denied = |from: NodeId, to: NodeId| {
            let report = if to == self.own.node { Some(&self.own) } else { self.peers.get(&to)?.report() };
            Some(report?.link(from)?.state != LinkState::Up)
        };
        let reports = [&self.own].into_iter().chain(self.witnesses());
        let all = reports.flat_map(|report| report.links.iter().map(|link| (report.node, link)));
        all.filter(move |(from, link)| link.state == LinkState::Up && is_denied(*from, link.to) != Some(true))
            .map(|(from, link)| [from, link.to])
    }

    /// Is the link to a peer on probation for a failure that not all links have had? The probations after an
    /// outage end at different times, and the last ones show no worse link (HF4).
    fn has_failed_alone(&self, peer: &Peer) -> bool {
        let since_outage = self.since_outage.filter(|_| !bank::has("last-probation-is-blamed"));
        peer.detector.is_on_probation_since(since_outage.unwrap_or(Duration::MAX))
    }

    /// Are all links of this node on probation or down, although other nodes trust theirs? Then it stays so
    /// until one is up, since an outage hides what the others trust.
    fn is_unsteady(&self) -> bool {
        let states = || self.own.links.iter().map(|link| link.state);
        if states().all(|state| state == LinkState::Down) {
            return self.outlier.is_unsteady;
        }
        let is_shown = || {
            self.peers.values().any(|peer| self.has_failed_alone(peer))
                && self.trusted_links().any(|ends| !ends.contains(&self.own.node))
        };
        let stays = self.outlier.is_unsteady && !bank::has("outage-ends-unsteadiness");
        states().all(|state| state != LinkState::Up) && (stays || is_shown())
    }

    /// What all links within the region have in common. Of a single link, either end may be at fault. A
    /// delay in one direction only is the queue of a busy interface.
    fn delay_of_links(&self) -> Duration {
        let is_outage = self.since_outage == Some(Duration::ZERO) && !bank::has("outage-counts-as-delay");
        let has_held =
            |peer: &Peer| is_outage && peer.detector.is_on_probation_since(HELD_PROBES_IGNORED_FOR);
        let is_near = |peer: &Peer| peer.region.as_ref() == Some(&self.region);
        let near = self.peers.iter().filter(|(_, peer)| is_near(peer) && !has_held(peer));
        let excess = |(node, peer): (&NodeId, &Peer)| {
            let (out, back) = (peer.detector.link(*node), peer.report()?.link(self.own.node)?);
            (out.state != LinkState::Down).then_some(out.excess.min(back.excess))
        };
        let all = Vec::from_iter(near.filter_map(excess));
        all.iter().copied().min().filter(|_| all.len() > 1).unwrap_or_default()
    }

    /// Does some node report a link to a running node that is not up? Others may have the same fault.
    pub(super) fn has_faulty_link(&self) -> bool {
        let is_running =
            |node| node == self.own.node || self.peers.get(&node).and_then(Peer::report).is_some();
        self.reports()
            .flat_map(|report| &report.links)
            .any(|link| link.state != LinkState::Up && is_running(link.to))
    }

    /// A probe for a peer, or the answer to one of its own.
    pub(super) fn probe(&self, to: NodeId, is_jumbo: bool) -> Probe {
        let theirs = self.peers.get(&to).and_then(Peer::report).into_iter().flat_map(|report| &report.links);
        let missed = theirs.filter(|link| link.state != LinkState::Up && !bank::has("reports-not-passed-on"));
        let passed_on = missed.filter_map(|link| self.peers.get(&link.to)?.report());
        let reports = [&self.own].into_iter().chain(passed_on.take(self.peers.len())).cloned().collect();
        Probe { region: self.region.clone(), reports, is_jumbo }
    }

    /// A peer has answered a probe, or refused it. Returns whether that changes the state of its link.
    pub(super) fn answered(&mut self, from: NodeId, round_trip: Duration, answer: Option<&Probe>) -> bool {
        let Some(Peer { detector, .. }) = self.peers.get_mut(&from) else { return false };
        let before = detector.state();
        detector.answered(round_trip, answer.and_then(|probe| probe.reports.first()).map(|own| own.process));
        detector.state() != before
    }

    /// The region of this node or of a peer, with the domains around that.
    pub(super) fn region_of(&self, node: NodeId) -> Option<&str> {
        if node == self.own.node { Some(&self.region) } else { self.peers.get(&node)?.region.as_deref() }
    }

    /// Takes in a probe or an answer. Returns whether it changes the state of some link.
    pub(super) fn receive(&mut self, from: NodeId, probe: Probe) -> bool {
        let Some(sender) = self.peers.get_mut(&from) else { return false };
        sender.region = Some(probe.region);
        let mut has_changed = false;
        for report in probe.reports {
            let Some(peer) = self.peers.get_mut(&report.node) else { continue };
            let is_newer = match &peer.report {
                Some((known, _)) if known.process == report.process => report.round > known.round,
                _ => report.node == from || peer.report().is_none(),
            };
            if is_newer {
                let state = |link: &Link| (link.to, link.state);
                let differs =
                    |known: &Report| known.links.iter().map(state).ne(report.links.iter().map(state));
                has_changed |= peer.report().is_none_or(differs);
                peer.report = Some((report, Duration::ZERO));
            }
        }
        has_changed
    }

    /// Renews this node's report and its paths. Returns the peers whose former paths have broken.
    pub(super) fn reroute(&mut self) -> Vec<NodeId> {
        let link = |(node, peer): (&NodeId, &Peer)| Link {
            via: peer.relay().filter(|_| peer.relayed_for >= DETOUR_REPORTED_AFTER),
            ..peer.detector.link(*node)
        };
        let links = Vec::from_iter(self.peers.iter().map(link));
        for new in links.iter().filter(|new| self.own.link(new.to).is_some_and(|old| old.state != new.state))
        {
            tracing::debug!(to = %new.to, state = ?new.state, "a link has changed");
        }
        self.own.links = links;
        self.own.round += 1;
        let (me, graph) = (self.own.node, Graph::from_iter(self.reports().map(|r| (r.node, &r.links[..]))));
        let mut chosen = paths::choose(&graph, me, |node| self.peers[&node].relay().is_some());
        let is_broken =
            |peer: &Peer| peer.path.as_ref().is_some_and(|path| !paths::is_intact(&graph, me, path));
        let broken = self.peers.iter().filter(|(_, peer)| is_broken(peer)).map(|(node, _)| *node).collect();
        let distrusted = chosen.iter().filter(|(_, path)| !paths::is_trusted(&graph, me, path));
        let distrusted = BTreeSet::from_iter(distrusted.map(|(node, _)| *node));
        for (node, peer) in &mut self.peers {
            (peer.path, peer.is_distrusted) = (chosen.remove(node), distrusted.contains(node));
        }
        broken
    }
}
