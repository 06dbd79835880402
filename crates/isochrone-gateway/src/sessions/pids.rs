//! The numbers of sessions. Each node has a range of its own, so a login needs no other node and no write.
//!
//!     nodes 1 to 1,000       1,000,000 each: node 2 has 2,000,000 to 2,999,999
//!     the next 22,000        50,000 each, from 1,001,000,000; then these ranges are used again
//!
//! Invariants
//!   SL1  Two open sessions never share a pid, unless the ids of their nodes differ by a multiple of 22,000.
//!
//! A node's pids keep up with its clock, a hundred a second. So after a restart it goes on behind those that
//! it gave out before, unless it opened sessions faster than that.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use isochrone_base::NodeId;

/// Sessions of one node; one more is refused with 53300.
pub(super) const SESSIONS_MAX: usize = 10_000;

const WIDE_NODES: u32 = 1_000;
const WIDE_PIDS: u32 = 1_000_000;
const NARROW_NODES: u32 = 22_000;
const NARROW_PIDS: u32 = 50_000;
const NARROW_FROM: u32 = (WIDE_NODES + 1) * WIDE_PIDS;
/// Microseconds in which the clock passes one pid.
const PID_US: u64 = 10_000;

const _: () = assert!(NARROW_FROM + NARROW_NODES * NARROW_PIDS <= i32::MAX as u32);
const _: () = assert!(NARROW_PIDS as usize > SESSIONS_MAX);

/// The pids of a node's sessions.
pub(super) fn range_of(node: NodeId) -> Range<i32> {
    let (first, count) = match node.0 {
        id @ 1..=WIDE_NODES => (id * WIDE_PIDS, WIDE_PIDS),
        id => (NARROW_FROM + id.wrapping_sub(WIDE_NODES + 1) % NARROW_NODES * NARROW_PIDS, NARROW_PIDS),
    };
    first as i32..(first + count) as i32
}

/// Gives out the pids of one node.
#[derive(Default)]
pub(crate) struct Pids {
    serial: AtomicU64,
}

impl Pids {
    /// The next pid that is not in use. At most [`SESSIONS_MAX`] are.
    pub fn next(&self, node: NodeId, now_us: u64, is_in_use: impl Fn(i32) -> bool) -> i32 {
        let range = range_of(node);
        self.serial.fetch_max(now_us / PID_US, Relaxed);
        loop {
            let pid = range.start + (self.serial.fetch_add(1, Relaxed) % range.len() as u64) as i32;
            if !is_in_use(pid) {
                return pid;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_ranges_of_their_own() {
        let ranges = Vec::from_iter((1..=WIDE_NODES + NARROW_NODES).map(|id| range_of(NodeId(id))));
        assert!(ranges[0].start > 0 && ranges.windows(2).all(|two| two[0].end <= two[1].start));
        for id in [0, 23_001, u32::MAX] {
            assert!(ranges[WIDE_NODES as usize..].contains(&range_of(NodeId(id))), "{id}");
        }
    }

    #[test]
    fn a_restarted_node_goes_on_behind_its_old_pids() {
        let (node, start, before) = (NodeId(2), 1_700_000_000_000_000, Pids::default());
        let old = Vec::from_iter((0..5_000).map(|n| before.next(node, start + n * 20_000, |_| false)));
        let after = Pids::default();
        assert!((0..5_000).all(|_| !old.contains(&after.next(node, start + 101_000_000, |_| false))));
    }

    #[test]
    fn pids_in_use_are_skipped_when_the_range_is_used_again() {
        let (node, pids) = (NodeId(5_000), Pids::default());
        let kept = pids.next(node, 0, |_| false);
        for _ in 0..2 * NARROW_PIDS {
            let pid = pids.next(node, 0, |pid| pid == kept);
            assert!(pid != kept && range_of(node).contains(&pid));
        }
    }
}
