//! What a node knows of its own lease: where it ends, and whose promises extend it (LV4, LV8).

use std::collections::BTreeMap;

use isochrone_base::{NodeId, Timestamp, bank};

/// The highest timestamp that a majority of these nodes reaches; `MIN` if there are none.
pub(super) fn reached_by_majority(nodes: &[NodeId], of: impl Fn(&NodeId) -> Timestamp) -> Timestamp {
    let mut all = Vec::from_iter(nodes.iter().map(of));
    all.sort_unstable();
    all.into_iter().nth_back(nodes.len() / 2).unwrap_or(Timestamp::MIN)
}

/// See the module.
#[derive(Default)]
pub(super) struct Lease {
    /// Its end, with extensions.
    pub end: Timestamp,
    /// The end that the last successful write has put into the record.
    pub recorded: Timestamp,
    /// It may be renewed and extended. Otherwise another one has to begin.
    pub is_open: bool,
    supporters: Vec<NodeId>,
    /// Other supporters, which a renewal without an answer may have recorded.
    proposed: Option<Vec<NodeId>>,
}

impl Lease {
    /// The supporters that the next renewal names. A change is repeated until it is known to be recorded.
    pub fn propose(&mut self, wanted: Vec<NodeId>) -> Vec<NodeId> {
        if self.proposed.is_none() && wanted == self.supporters {
            return wanted;
        }
        self.proposed.get_or_insert(wanted).clone()
    }

    /// This record is committed. Earlier attempts conflict with it, and cannot commit any more.
    pub fn confirm(&mut self, expires: Timestamp, supporters: Vec<NodeId>) {
        (self.end, self.recorded) = (self.end.max(expires), expires);
        (self.supporters, self.proposed) = (supporters, None);
    }

    /// The nodes that the record may name, some of them twice.
    pub fn supporters(&self) -> impl Iterator<Item = NodeId> {
        self.supporters.iter().chain(self.proposed.iter().flatten()).copied()
    }

    /// Extends the lease as far as these promises allow. False: not at all.
    pub fn extend(&mut self, promises: &BTreeMap<NodeId, Timestamp>) -> bool {
        let by = |nodes: &[NodeId]| match bank::has("minority-extends-a-lease") {
            true => promises.values().copied().max().unwrap_or_default(),
            false => reached_by_majority(nodes, |node| promises.get(node).copied().unwrap_or_default()),
        };
        let mut end = by(&self.supporters);
        if let Some(proposed) = &self.proposed
            && !bank::has("proposed-supporters-ignored")
        {
            end = end.min(by(proposed));
        }
        let extends = self.is_open && end > self.end;
        if extends {
            self.end = end;
        }
        extends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn lease(supporters: &[u32]) -> Lease {
        let mut lease = Lease { is_open: true, ..Lease::default() };
        lease.confirm(Timestamp(10), nodes(supporters));
        lease
    }

    fn end_after(lease: &mut Lease, promises: &[(u32, u64)]) -> u64 {
        lease.extend(&promises.iter().map(|(node, end)| (NodeId(*node), Timestamp(*end))).collect());
        lease.end.0
    }

    #[test]
    fn only_a_majority_of_the_supporters_extends_an_open_lease() {
        assert_eq!(end_after(&mut lease(&[]), &[(1, 20)]), 10);
        let mut lease = lease(&[1, 2, 3, 4]);
        assert_eq!(end_after(&mut lease, &[(1, 20), (2, 20), (5, 20)]), 10);
        assert_eq!(end_after(&mut lease, &[(1, 22), (2, 20), (3, 21)]), 20);
        lease.is_open = false;
        assert_eq!(end_after(&mut lease, &[(1, 30), (2, 30), (3, 30)]), 20);
    }

    #[test]
    fn both_sets_count_until_a_change_is_confirmed() {
        let mut lease = lease(&[1, 2, 3]);
        assert_eq!(lease.propose(nodes(&[1, 4, 5])), nodes(&[1, 4, 5]));
        assert_eq!(lease.propose(nodes(&[1, 2, 3])), nodes(&[1, 4, 5]));
        assert_eq!(end_after(&mut lease, &[(1, 20), (2, 20)]), 10);
        assert_eq!(end_after(&mut lease, &[(1, 20), (4, 20)]), 10);
        assert_eq!(end_after(&mut lease, &[(1, 20), (2, 20), (4, 20)]), 20);
        lease.confirm(Timestamp(15), nodes(&[1, 4, 5]));
        assert_eq!(lease.end.0, 20);
        assert_eq!(end_after(&mut lease, &[(1, 30), (4, 30)]), 30);
    }
}
