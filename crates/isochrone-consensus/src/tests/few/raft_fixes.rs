//! What raft-rs has fixed since the release that we use (ADR 87).

use raft::{GetEntriesContext, RawNode, StateRole, Storage};

use super::*;
use crate::group::{GroupStorage, PAGE_BYTES_MAX, Shared};
use crate::log::CONF_CHANGE;

/// Pull request 530. The last of many committed entries decides whether the replica may campaign.
#[test]
fn a_candidate_reads_unapplied_entries_in_pages() {
    const LAST: LogIndex = 40;
    for (tag, role) in [(b'x', StateRole::Candidate), (CONF_CHANGE, StateRole::Follower)] {
        let log = Arc::new(MemLog::default());
        for index in 1..=LAST {
            let payload = vec![if index == LAST { tag } else { b'x' }; 300 << 10].into();
            log.take(Record::Entry(SHARD, LogEntry { index, term: 1, payload }));
        }
        log.take(Record::HardState(SHARD, HardState { term: 1, commit: LAST, ..HardState::default() }));
        let machine = Arc::new(Recorder::default());
        let shared =
            Shared { log: log.clone(), machine, snapshots_out: Arc::default(), pending: Default::default() };
        let storage = GroupStorage::open(SHARD, &VOTERS.to_vec().into(), 0, shared);
        let headers = storage.entries(1, LAST + 1, None, GetEntriesContext::empty(false)).unwrap();
        assert!(headers.iter().map(|e| (e.index, e.data.len())).eq((1..=LAST).map(|index| (index, 0))));

        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut node = RawNode::new(&raft::Config::new(1), storage, &logger).unwrap();
        node.campaign().unwrap();
        assert_eq!(node.raft.state, role);
        assert!(log.0.lock().unwrap().read_bytes_max <= PAGE_BYTES_MAX as usize);
    }
}

/// A group whose replicas all have 20 entries, with its leader and a follower.
fn level_group() -> (Trio, usize, usize) {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 20);
    t.for_ms(300);
    (t, leader, (leader + 1) % 3)
}

/// Pull request 557. The leader goes back below the match index, even to where its log is truncated.
#[test]
fn a_late_rejection_of_a_probe_only_sends_again() {
    for is_truncated in [false, true] {
        let (mut t, leader, f) = level_group();
        if is_truncated {
            t.nodes[leader].handle.truncate(vec![(SHARD, INIT_INDEX + 10)]);
        }
        let GroupStatus { term, last_index, .. } = t.status(leader);
        t.nodes[leader].handle.unreachable(VOTERS[f]);
        let mut late = from(f as u64 + 1, leader as u64 + 1, MessageType::MsgAppendResponse, term);
        (late.index, late.reject, late.reject_hint, late.log_term) = (last_index, true, INIT_INDEX + 3, term);
        let said = t.nodes[leader].hear(late);
        let again = said.iter().find(|m| m.msg_type == MessageType::MsgAppend).map(|m| m.index);
        let expected = if is_truncated { (None, 1) } else { (Some(INIT_INDEX + 3), 0) };
        assert_eq!((again, t.nodes[leader].snapshots.len()), expected);
        assert!(t.status(leader).followers.iter().all(|follower| follower.matched == last_index));
        t.propose(leader, 5);
        t.until("it follows", |t| t.nodes[f].applied().len() == 25);
        assert!((0..3).all(|i| t.nodes[i].machine.installs.lock().unwrap().is_empty()));
        assert_eq!(t.leads(), Some(leader));
    }
}

/// Pull request 557 forbids this append.
#[test]
fn c9_a_follower_that_lost_entries_is_refilled_from_below_its_match_index() {
    let (mut t, leader, f) = level_group();
    let matched = t.status(leader).last_index;
    truncated_logs::cut(&mut t, f, 5);
    t.sent.clear();
    t.until("it is refilled", |t| t.nodes[f].applied().len() == 20);
    assert!(t.sent.iter().any(|(_, _, m)| m.msg_type == MessageType::MsgAppend && m.index == matched - 5));
    assert_eq!(t.leads(), Some(leader));
}
