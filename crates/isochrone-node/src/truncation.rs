//! How much of a shard's log its leader keeps for the followers. The others get a snapshot.
//!
//! Invariant LT2: no follower makes a node's log grow without a bound, however slowly it follows.

use std::collections::BTreeSet;

use isochrone_base::{LogIndex, NodeId, bank};
use isochrone_consensus::{GroupStatus, Progress};

/// A log is overfull at so many times its intended size.
const OVERFULL_FACTOR: u64 = 4;
/// It has reached its limit at so many times that size.
const LIMIT_FACTOR: u64 = 16;
/// The lowest limit. A replica catches up only if the log outlasts the transfer of its snapshot.
const LIMIT_BYTES_MIN: u64 = 1 << 30;
/// A shard with no more log than this is not the cause of the limit.
const SHARD_BYTES_TOLERATED: u64 = 64 << 20;
/// Even an overfull log is kept for a follower that lacks no more flushed entries than this.
const LAG_TOLERATED: u64 = 1_000;

/// How a node's log compares with its intended size.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fill {
    Low,
    /// It is not kept for absent followers.
    Full,
    /// Nor is it kept for followers on slow nodes that stay far behind. Others may be catching up after a
    /// large snapshot, and would need the next one.
    Overfull,
    /// What is flushed is kept for nobody.
    AtLimit,
}

impl Fill {
    pub(crate) fn of(bytes: u64, bytes_max: u64) -> Fill {
        match bytes {
            _ if bytes > bytes_max.saturating_mul(LIMIT_FACTOR).max(LIMIT_BYTES_MIN) => Fill::AtLimit,
            _ if bytes > bytes_max.saturating_mul(OVERFULL_FACTOR) => Fill::Overfull,
            _ if bytes > bytes_max => Fill::Full,
            _ => Fill::Low,
        }
    }

    /// What holds for a shard with so much log. Other leaders' shards may keep this node at its limit.
    pub(crate) fn for_shard(self, bytes: u64) -> Fill {
        if self == Fill::AtLimit && bytes <= SHARD_BYTES_TOLERATED { Fill::Overfull } else { self }
    }
}

/// What a leader knows of its followers' nodes.
pub(crate) struct Nodes {
    pub(crate) live: BTreeSet<NodeId>,
    pub(crate) slow: BTreeSet<NodeId>,
}

/// How far a leader lets the log go. An absent follower is waited for within `keep_for_absent` entries. One
/// that waits for a snapshot needs nothing of what is in it.
///
/// A follower is silent while it installs a snapshot. As long as its node is live, even a full log keeps
/// what follows the snapshot, within the same bound: otherwise it would need the next one at once.
pub(crate) fn truncate_to(
    group: &GroupStatus,
    nodes: &Nodes,
    flushed: LogIndex,
    fill: Fill,
    keep_for_absent: u64,
) -> LogIndex {
    if fill == Fill::AtLimit && !bank::has("lagging-follower-fills-the-disk") {
        return flushed;
    }
    let by_snapshot = |f: &Progress| f.matched == 0 || f.matched + 1 < group.first_index;
    let needs = |f: &Progress| match by_snapshot(f) {
        // Nothing of it is known yet, or where its snapshot ends.
        true => f.pending_snapshot.unwrap_or(f.next - 1),
        false => f.matched.max(f.pending_snapshot.unwrap_or(0)),
    };
    let waits_for = |f: &&Progress| {
        let from_the_log = needs(f) + 1 >= group.first_index;
        let patient = fill == Fill::Low || (by_snapshot(f) && nodes.live.contains(&f.node));
        let lags = fill == Fill::Overfull
            && nodes.slow.contains(&f.node)
            && needs(f) + LAG_TOLERATED < flushed
            && !bank::has("slow-follower-pins-the-log");
        from_the_log
            && ((f.recently_active && !lags) || (patient && needs(f) + keep_for_absent > group.last_index))
    };
    let needed = group.followers.iter().filter(waits_for).map(needs).min();
    needed.map_or(flushed, |n| n.min(flushed))
}

#[cfg(test)]
mod tests {
    use super::Fill::*;
    use super::*;

    fn follower(matched: LogIndex, next: LogIndex, pending_snapshot: Option<LogIndex>) -> Progress {
        Progress { node: NodeId(2), matched, next, recently_active: true, pending_snapshot }
    }

    /// The log begins at 50, and ends ten entries behind the flush.
    fn limit(followers: &[Progress], fill: Fill, flushed: LogIndex) -> LogIndex {
        let group = GroupStatus {
            term: 6,
            leader: Some(NodeId(1)),
            leading: true,
            members: isochrone_base::Members::default(),
            first_index: 50,
            last_index: flushed + 10,
            commit: flushed + 10,
            applied: flushed + 10,
            followers: followers.to_vec(),
            lease_until_ns: 0,
            installing: false,
            recovering: false,
            stalled: false,
            votes: true,
            changing: false,
            hibernates: false,
            last_term: 6,
        };
        let nodes = Nodes { live: [NodeId(2)].into(), slow: [NodeId(2)].into() };
        truncate_to(&group, &nodes, flushed, fill, 30)
    }

    #[test]
    fn a_log_is_kept_for_those_who_get_entries_from_it() {
        let upto = |followers: &[Progress], fill| limit(followers, fill, 90);
        for fill in [Low, Full, Overfull] {
            assert_eq!(upto(&[], fill), 90);
            assert_eq!(upto(&[follower(100, 101, None), follower(70, 101, None)], fill), 70);
            // One that has nothing waits for a snapshot, and then for what comes behind it.
            assert_eq!(upto(&[follower(0, 1, None)], fill), 90);
            assert_eq!(upto(&[follower(0, 1, Some(80))], fill), 80);
            assert_eq!(upto(&[follower(0, 81, None)], fill), 80);
            assert_eq!(upto(&[follower(40, 41, None)], fill), 90);
            assert_eq!(upto(&[follower(40, 41, Some(85))], fill), 85);
        }
        // Who is not there is waited for within bounds.
        let away = |matched| Progress { recently_active: false, ..follower(matched, matched + 1, None) };
        assert_eq!((upto(&[away(75)], Low), upto(&[away(75)], Full)), (75, 90));
        assert_eq!(upto(&[away(60)], Low), 90);
        // The snapshot up to 85 was sent, and is being installed.
        let installs = |node| Progress { node, next: 86, ..away(40) };
        assert_eq!(upto(&[installs(NodeId(2))], Full), 85);
        assert_eq!(upto(&[installs(NodeId(3))], Full), 90, "its node is not live");
    }

    #[test]
    fn an_overfull_log_is_not_kept_for_a_slow_follower_that_stays_behind() {
        bank::assert_finds("slow-follower-pins-the-log", || {
            let upto = |matched, bytes| limit(&[follower(matched, 5_011, None)], Fill::of(bytes, 100), 5_000);
            assert_eq!([upto(70, 100), upto(70, 400), upto(70, 401)], [70, 70, 5_000]);
            assert_eq!(upto(4_000, 401), 4_000);
            let quick = Progress { node: NodeId(3), ..follower(70, 5_011, None) };
            assert_eq!(limit(&[quick], Overfull, 5_000), 70);
        });
    }

    #[test]
    fn a_log_at_its_limit_is_kept_for_nobody() {
        bank::assert_finds("lagging-follower-fills-the-disk", || {
            let not_slow = Progress { node: NodeId(3), ..follower(70, 101, None) };
            for lagging in [[not_slow], [follower(70, 101, None)], [follower(0, 1, Some(70))]] {
                let upto = |mib: u64, intended: u64| limit(&lagging, Fill::of(mib << 20, intended << 20), 90);
                assert_eq!([upto(1_600, 100), upto(1_601, 100)], [70, 90]);
                assert_eq!([upto(1_024, 1), upto(1_025, 1)], [70, 90]);
                assert_eq!([64, 65].map(|mib| limit(&lagging, AtLimit.for_shard(mib << 20), 90)), [70, 90]);
            }
        });
    }
}
