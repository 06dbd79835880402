//! What the shards would lose if a node were stopped or removed.

use std::collections::BTreeMap;

use isochrone_base::{Members, NodeId, ShardId};

/// Shards that one line of a report names. The others are counted.
const SHARDS_NAMED_MAX: usize = 20;
/// Lines of a report. The shards of further lines are counted.
const LINES_MAX: usize = 50;

/// Why a shard cannot rely on a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// The node did not answer just now.
    Silent,
    /// The node may be stopped at any moment, or its clock or disk is faulty.
    Draining,
    /// Its replica lacks committed entries, or is missing.
    Lagging,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Kind {
    Majority { left: usize, voters: usize },
    CannotMove,
    NoDestination,
}

/// What one shard would lose, and which other nodes have a part in that.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Loss {
    kind: Kind,
    faults: Vec<(NodeId, Fault)>,
}

fn faults_among(nodes: &[NodeId], fault: impl Fn(NodeId) -> Option<Fault>) -> Vec<(NodeId, Fault)> {
    nodes.iter().filter_map(|node| Some((*node, fault(*node)?))).collect()
}

impl Loss {
    /// The loss if `node` stops. During a membership change, both sets of voters need a majority.
    pub fn by_stop(members: &Members, node: NodeId, fault: impl Fn(NodeId) -> Option<Fault>) -> Option<Loss> {
        [&members.voters, &members.outgoing].into_iter().filter(|set| set.contains(&node)).find_map(|set| {
            let faults = faults_among(set, |other| fault(other).filter(|_| other != node));
            let (left, voters) = (set.len() - 1 - faults.len(), set.len());
            (2 * left <= voters).then_some(Loss { kind: Kind::Majority { left, voters }, faults })
        })
    }

    /// What keeps the replica on `node` from moving to one of `candidates`. If they all are voters already,
    /// only the majority is checked.
    pub fn by_move(
        members: &Members,
        node: NodeId,
        candidates: &[NodeId],
        fault: impl Fn(NodeId) -> Option<Fault>,
    ) -> Option<Loss> {
        if !members.contains(node) {
            return None;
        }
        for set in [&members.voters, &members.outgoing] {
            // A move is often the cure for a draining or lagging voter, so those count.
            let faults = faults_among(set, |voter| fault(voter).filter(|fault| *fault == Fault::Silent));
            if !set.is_empty() && 2 * faults.len() >= set.len() {
                return Some(Loss { kind: Kind::CannotMove, faults });
            }
        }
        let spare = Vec::from_iter(candidates.iter().copied().filter(|n| !members.voters.contains(n)));
        let faults = faults_among(&spare, fault);
        (members.voters.contains(&node) && !spare.is_empty() && faults.len() == spare.len())
            .then_some(Loss { kind: Kind::NoDestination, faults })
    }

    /// Whether it is enough to wait for lagging replicas.
    pub fn is_temporary(&self) -> bool {
        let lagging = self.faults.iter().filter(|(_, fault)| *fault == Fault::Lagging).count();
        matches!(self.kind, Kind::Majority { left, voters } if 2 * (left + lagging) > voters)
    }

    fn describe(&self) -> String {
        let what = match self.kind {
            Kind::Majority { voters: 1, .. } => "would lose the only replica".to_owned(),
            Kind::Majority { left, voters } => {
                format!("would lose the majority, with {left} of {voters} voters left")
            }
            Kind::CannotMove => "cannot move without a majority (see `isochrone recover`)".to_owned(),
            Kind::NoDestination => "would lose a replica that no node can take now".to_owned(),
        };
        let why = self.faults.iter().map(|(node, fault)| match fault {
            Fault::Silent => format!("; node {node} does not answer"),
            Fault::Draining => format!("; node {node} is draining or unhealthy"),
            Fault::Lagging => format!("; node {node} has not caught up"),
        });
        what + &String::from_iter(why)
    }
}

/// One line for each group of shards with the same loss.
pub fn report(losses: &[(ShardId, Loss)]) -> Vec<String> {
    let mut groups: BTreeMap<&Loss, Vec<ShardId>> = BTreeMap::new();
    losses.iter().for_each(|(shard, loss)| groups.entry(loss).or_default().push(*shard));
    let mut lines = Vec::from_iter(groups.iter().take(LINES_MAX).map(|(loss, shards)| {
        let named = Vec::from_iter(shards.iter().take(SHARDS_NAMED_MAX).map(ShardId::to_string)).join(", ");
        match shards.len() {
            1 => format!("shard {named} {}", loss.describe()),
            n if n <= SHARDS_NAMED_MAX => format!("shards {named} {}", loss.describe()),
            n => format!("shards {named} and {} more {}", n - SHARDS_NAMED_MAX, loss.describe()),
        }
    }));
    let more: usize = groups.values().skip(LINES_MAX).map(Vec::len).sum();
    lines.extend((more > 0).then(|| format!("{more} more shards are at risk")));
    lines
}

#[cfg(test)]
mod tests {
    use super::Fault::*;
    use super::*;

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn with(faults: &[(u32, Fault)]) -> impl Fn(NodeId) -> Option<Fault> {
        |node| faults.iter().find(|(id, _)| *id == node.0).map(|(_, fault)| *fault)
    }

    #[test]
    fn a_stop_needs_a_majority_in_both_sets_of_voters() {
        let stop = |voters, outgoing, faults| {
            let members = Members { voters: nodes(voters), outgoing: nodes(outgoing), learners: nodes(&[9]) };
            Loss::by_stop(&members, NodeId(1), with(faults)).map(|loss| loss.is_temporary())
        };
        assert_eq!(stop(&[1, 2, 3], &[], &[(1, Draining)]), None);
        assert_eq!(stop(&[1, 2, 3], &[], &[(3, Silent)]), Some(false));
        assert_eq!(stop(&[1, 2, 3], &[], &[(3, Draining)]), Some(false));
        assert_eq!(stop(&[1, 2, 3], &[], &[(3, Lagging)]), Some(true));
        assert_eq!(stop(&[1], &[], &[]), Some(false));
        assert_eq!(stop(&[1, 2], &[], &[]), Some(false));
        assert_eq!(stop(&[2, 3, 4], &[], &[(2, Silent), (3, Silent)]), None);
        assert_eq!(stop(&[1, 2, 3, 4, 5], &[], &[(3, Silent)]), None);
        assert_eq!(stop(&[1, 2, 3, 4, 5], &[], &[(3, Silent), (4, Lagging)]), Some(true));
        assert_eq!(stop(&[1, 2, 4], &[1, 2, 3], &[(3, Silent)]), Some(false));
    }

    #[test]
    fn a_move_needs_a_majority_and_a_destination() {
        let (members, candidates) = (Members::from(nodes(&[1, 2, 3])), nodes(&[2, 3, 4]));
        let kind = |faults| Loss::by_move(&members, NodeId(1), &candidates, with(faults)).map(|l| l.kind);
        assert_eq!(kind(&[(1, Silent), (2, Draining)]), None);
        assert_eq!(kind(&[(1, Silent), (2, Silent)]), Some(Kind::CannotMove));
        assert_eq!(kind(&[(4, Silent)]), Some(Kind::NoDestination));
    }

    #[test]
    fn shards_with_one_loss_share_a_line() {
        let loss = Loss::by_stop(&nodes(&[1, 2, 3]).into(), NodeId(1), with(&[(3, Lagging)])).unwrap();
        let losses = Vec::from_iter((1..=25).map(|shard| (ShardId(shard), loss.clone())));
        assert_eq!(
            report(&losses[..2]),
            ["shards 1, 2 would lose the majority, with 1 of 3 voters left; node 3 has not caught up"]
        );
        assert!(report(&losses)[0].contains("19, 20 and 5 more would"));
    }
}
