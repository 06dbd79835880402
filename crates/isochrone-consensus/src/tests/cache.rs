//! What a group keeps of its log in memory.

use raft::eraftpb::Entry;

use super::*;
use crate::group::{GroupStorage, Shared};

#[test]
fn large_entries_leave_memory_when_they_are_applied() {
    let (log, machine) = (Arc::new(MemLog::default()), Arc::new(Recorder::default()));
    let shared = Shared { log, machine, snapshots_out: Arc::default(), pending: Default::default() };
    let mut storage = GroupStorage::born(SHARD, &vec![NodeId(1)].into(), shared);
    let payloads = [256 << 10, 256 << 10, 100].map(|bytes| Bytes::from(vec![1; bytes]));
    for (index, data) in (INIT_INDEX + 1..).zip(payloads.clone()) {
        storage.append(&[Entry { index, data, ..Entry::default() }]);
    }
    let are_held = || payloads.each_ref().map(|payload| !payload.is_unique());
    storage.set_applied(INIT_INDEX + 1, INIT_INDEX + 3);
    assert_eq!(are_held(), [false, true, true]);
    storage.set_applied(INIT_INDEX + 3, INIT_INDEX + 3);
    assert_eq!(are_held(), [false, false, true]);
}
