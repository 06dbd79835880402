//! Chooses the path to each peer from the links that the nodes report.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::{NodeId, bank};

use super::report::{Link, LinkState};

/// Relays on one path. A node that is further away is unreachable.
pub(super) const RELAYS_MAX: usize = 7;
/// What each hop costs beside its round trip.
const HOP: Duration = Duration::from_millis(1);
/// What a recovering link costs beside that: more than any path of working links.
const DISTRUST: Duration = Duration::from_secs(60);
/// A working link is left for a detour if it takes twice as long, and this much more.
const MARGIN: Duration = Duration::from_millis(20);

/// The links of each node.
pub(super) type Graph<'a> = BTreeMap<NodeId, &'a [Link]>;
/// The nodes after the sender, of which the last is the receiver.
pub(super) type Path = Vec<NodeId>;

fn cost(link: &Link) -> Option<Duration> {
    match link.state {
        LinkState::Up => Some(link.round_trip + HOP),
        LinkState::Recovering => Some(link.round_trip + HOP + DISTRUST),
        LinkState::Down => None,
    }
}

/// Dijkstra's algorithm.
fn shortest(graph: &Graph, from: NodeId) -> BTreeMap<NodeId, (Duration, Path)> {
    let mut best = BTreeMap::from([(from, (Duration::ZERO, Path::new()))]);
    let mut open = BTreeSet::from([(Duration::ZERO, from)]);
    while let Some((reached, node)) = open.pop_first() {
        let (lowest, path) = best[&node].clone();
        let Some(links) = graph.get(&node).filter(|_| reached == lowest && path.len() <= RELAYS_MAX) else {
            continue;
        };
        for (to, total) in links.iter().filter_map(|link| Some((link.to, reached + cost(link)?))) {
            if best.get(&to).is_none_or(|(known, _)| total < *known) {
                best.insert(to, (total, [&path[..], &[to]].concat()));
                open.insert((total, to));
            }
        }
    }
    best
}

/// The path to each reachable peer. A detour in use stays until half of its advantage is gone.
pub(super) fn choose(
    graph: &Graph,
    from: NodeId,
    has_detour: impl Fn(NodeId) -> bool,
) -> BTreeMap<NodeId, Path> {
    let (mut all, mut chosen) = (None, BTreeMap::new());
    for link in graph[&from] {
        let is_better = |detour: Duration| match cost(link) {
            None => !bank::has("cut-link-not-relayed"),
            Some(_) if link.state == LinkState::Up && bank::has("slow-link-not-relayed") => false,
            Some(direct) => direct > detour + (detour + MARGIN) / (1 + u32::from(has_detour(link.to))),
        };
        let detour = match is_better(Duration::ZERO) {
            true => all.get_or_insert_with(|| shortest(graph, from)).remove(&link.to),
            false => None,
        };
        let detour = detour.filter(|(total, _)| is_better(*total)).map(|(_, path)| path);
        chosen.extend(detour.or(cost(link).map(|_| vec![link.to])).map(|path| (link.to, path)));
    }
    chosen
}

/// The state of each link of a path. One that nobody reports counts as down.
fn states<'a>(graph: &'a Graph, from: NodeId, path: &'a [NodeId]) -> impl Iterator<Item = LinkState> + 'a {
    [from].into_iter().chain(path.iter().copied()).zip(path).map(|(from, to)| {
        let link = graph.get(&from).and_then(|links| links.iter().find(|link| link.to == *to));
        link.map_or(LinkState::Down, |link| link.state)
    })
}

/// Does every link of a path still carry messages?
pub(super) fn is_intact(graph: &Graph, from: NodeId, path: &[NodeId]) -> bool {
    states(graph, from, path).all(|state| state != LinkState::Down)
}

/// Is no link of a path on probation?
pub(super) fn is_trusted(graph: &Graph, from: NodeId, path: &[NodeId]) -> bool {
    states(graph, from, path).all(|state| state == LinkState::Up)
}
