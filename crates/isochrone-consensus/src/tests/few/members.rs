//! Membership changes, and replicas that leave.

use super::truncated_logs::cut;
use super::*;

#[test]
fn c10_whoever_holds_a_change_knows_that_the_one_before_is_committed() {
    let log: Arc<MemLog> = Arc::default();
    let mut node = Node::open(NodeId(1), &VOTERS, log.clone(), INIT_INDEX, 3);
    let change = |index: LogIndex, bytes: &'static [u8]| {
        let mut append = from(2, 1, MessageType::MsgAppend, 6);
        (append.index, append.log_term, append.commit) = (index - 1, 6, index - 1);
        let mut entry = Entry { index, term: 6, data: Bytes::from_static(bytes), ..Entry::default() };
        entry.set_entry_type(raft::eraftpb::EntryType::EntryConfChangeV2);
        append.entries = vec![entry].into();
        append
    };
    // Learner 4; then 1, 2 and 4 with 1, 2 and 3.
    let mut learner = change(INIT_INDEX + 1, &[0x12, 4, 0x08, 2, 0x10, 4]);
    learner.log_term = INIT_TERM;
    node.hear(learner);
    let mut heartbeat = from(2, 1, MessageType::MsgHeartbeat, 6);
    (heartbeat.commit, heartbeat.context) = (INIT_INDEX + 1, 7u64.to_be_bytes().to_vec().into());
    node.hear(heartbeat);
    let mut status = node.handle.status();
    node.step();
    let status = status.try_recv().unwrap().remove(&SHARD).unwrap();
    assert_eq!((status.applied, status.members.learners), (INIT_INDEX + 1, vec![NodeId(4)]));
    node.hear(change(INIT_INDEX + 2, &[0x08, 2, 0x12, 2, 0x10, 4, 0x12, 4, 0x08, 1, 0x10, 3]));
    // It may start again with a state from before both.
    let held = log.hard_state(SHARD).unwrap();
    assert_eq!((log.bounds(SHARD).unwrap().1, held.commit), (INIT_INDEX + 2, INIT_INDEX + 1));
    // That the second is committed goes to disk by itself.
    let mut heartbeat = from(2, 1, MessageType::MsgHeartbeat, 6);
    (heartbeat.commit, heartbeat.context) = (INIT_INDEX + 2, 8u64.to_be_bytes().to_vec().into());
    node.hear(heartbeat);
    assert_eq!(log.hard_state(SHARD).unwrap().commit, INIT_INDEX + 2);
}

/// The old voter has the longer log and an older term, and has left the group: it neither grants nor campaigns.
#[test]
fn c10_a_candidate_learns_from_a_refusal_that_the_joint_group_was_left() {
    let mut node = Node::empty(StoreConfig::new(NodeId(1)), Arc::default(), 11);
    let members = Members { outgoing: vec![NodeId(2)], ..Members::from(vec![NodeId(1)]) };
    let new = NewGroup { shard: SHARD, members, applied: INIT_INDEX, applied_term: 0, campaign: false };
    node.store.create_group(new).unwrap();
    let mut leave = Entry { index: INIT_INDEX + 1, term: 6, ..Entry::default() };
    leave.set_entry_type(raft::eraftpb::EntryType::EntryConfChangeV2);
    let mut append = from(2, 1, MessageType::MsgAppend, 6);
    (append.index, append.log_term, append.commit) = (INIT_INDEX, INIT_TERM, INIT_INDEX);
    append.entries = vec![leave].into();
    node.hear(append);
    node.hear(from(2, 1, MessageType::MsgHeartbeat, 8));
    let mut refusal = from(2, 1, MessageType::MsgRequestPreVoteResponse, 6);
    (refusal.reject, refusal.commit, refusal.commit_term) = (true, INIT_INDEX + 1, 6);
    for _ in 0..100 {
        node.now += 100 * MS;
        node.inbox.push(Event::Tick);
        node.step();
        node.hear(refusal.clone());
    }
    assert_eq!(node.leads(), Some(9));
}

/// A follower that catches up gets both changes at once, and hears with them that the first one is committed.
#[test]
fn c10_however_much_of_a_write_is_on_disk() {
    let change = |index: LogIndex, bytes: &'static [u8]| {
        let mut entry = Entry { index, term: 6, data: Bytes::from_static(bytes), ..Entry::default() };
        entry.set_entry_type(raft::eraftpb::EntryType::EntryConfChangeV2);
        entry
    };
    let normal = |index| Entry { index, term: 6, data: Bytes::from_static(b"data"), ..Entry::default() };
    let first = INIT_INDEX + 1;
    let mut append = from(2, 1, MessageType::MsgAppend, 6);
    (append.index, append.log_term, append.commit) = (INIT_INDEX, INIT_TERM, first + 2);
    append.entries = vec![
        normal(first),
        change(first + 1, &[0x12, 4, 0x08, 2, 0x10, 4]),
        normal(first + 2),
        normal(first + 3),
        change(first + 4, &[0x08, 2, 0x12, 2, 0x10, 4, 0x12, 4, 0x08, 1, 0x10, 3]),
    ]
    .into();
    let mut seen = Vec::new();
    for records in 0.. {
        let log: Arc<MemLog> = Arc::default();
        let mut node = Node::open(NodeId(1), &VOTERS, log.clone(), INIT_INDEX, 3);
        node.inbox.push(Event::Messages(vec![(SHARD, append.clone())]));
        node.step();
        let (_, batch) = node.pending.remove(0);
        let many = batch.clone().into_records().len();
        log.write_some(batch, records);
        let last = log.bounds(SHARD).map_or(INIT_INDEX, |(_, last)| last);
        let commit = log.hard_state(SHARD).map_or(0, |hs| hs.commit);
        assert!(commit <= last, "after {records}: {commit} of {last}");
        if last > first + 1 {
            assert!(last < first + 4 || commit > first, "after {records} the log says only {commit}");
        }
        seen.push((last, commit));
        if records == many {
            break;
        }
    }
    assert_eq!(seen.last(), Some(&(first + 4, first + 2)));
}

/// However young the group is: raft-rs counts a member that was just added as active.
#[test]
fn a_learner_that_never_answered_does_not_vote() {
    let mut t = Trio::new(3);
    t.off.insert(3);
    let leader = t.leader();
    let stays = VOTERS[(leader + 1) % 3];
    let mut said = None;
    for _ in 0..8 {
        let mut step = t.nodes[leader].handle.change_members(SHARD, vec![VOTERS[leader], stays, NodeId(4)]);
        t.for_ms(300);
        said = step.try_recv().ok();
    }
    assert_eq!(said, Some(Ok(Step::UnderWay("node 4 was not heard of lately".into()))));
    let members = t.status(leader).members;
    assert_eq!((&members.voters[..], &members.learners[..]), (&VOTERS[..], &[NodeId(4)][..]));
    assert!(!members.is_joint());
}

#[test]
fn c12_a_replica_that_returns_gets_a_snapshot_for_what_only_members_apply() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    let away = (leader + 1) % 3;
    t.leave_out(leader, away);
    t.propose(leader, 1);
    let mut merged = t.nodes[leader].propose(b"merge");
    t.until("the merge", |_| merged.try_recv().is_ok());
    t.off.clear();
    t.change(leader, &VOTERS);
    t.until("a snapshot", |t| {
        assert!(!t.status(away).recovering, "it knows what it has acknowledged");
        !t.nodes[away].machine.installs.lock().unwrap().is_empty()
    });
    let applied = t.nodes[away].machine.applied.lock().unwrap();
    assert_eq!(applied[&SHARD].last().unwrap().payload, "x");
}

#[test]
fn a_learner_in_vote_recovery_votes_only_when_that_is_over() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    let away = (leader + 1) % 3;
    t.leave_out(leader, away);
    t.off.clear();
    assert_eq!(t.change(leader, &VOTERS), Step::UnderWay("adding a learner".into()));
    t.propose(leader, 3);
    t.for_ms(500);
    cut(&mut t, away, 1);
    t.sent.clear();
    t.until("it says so", |t| t.sent.iter().any(|(i, _, m)| *i == away && m.reject));
    t.round();
    assert_eq!(t.change(leader, &VOTERS), Step::UnderWay(format!("node {} is being filled", VOTERS[away])));
    t.until("it votes", |t| t.change(leader, &VOTERS) == Step::Done);
    assert!(!t.status(away).recovering);
}

/// It may have been removed from the group meanwhile: then no leader ever speaks to it again.
#[test]
fn a_former_leader_that_hears_nothing_gives_its_proposals_up() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.off.insert(leader);
    let mut answer = t.nodes[leader].propose(b"x");
    let waited_ms = t.until("an answer", |_| {
        answer.try_recv().is_ok_and(|answer| matches!(answer, Err(ProposeError::Ambiguous(_))))
    });
    assert!((5_000..8_000).contains(&waited_ms), "{waited_ms}");
}

/// Nobody tells a learner that it was removed: it asks, once it hears nothing any more.
#[test]
fn a_learner_that_hears_nothing_knows_no_leader() {
    let mut node = Node::empty(StoreConfig::new(NodeId(4)), Arc::default(), 11);
    let members = Members { learners: vec![NodeId(4)], ..Members::from(VOTERS.to_vec()) };
    let new = NewGroup { shard: SHARD, members, applied: INIT_INDEX, applied_term: 0, campaign: false };
    node.store.create_group(new).unwrap();
    let leader = |node: &mut Node| {
        let mut status = node.handle.status();
        node.step();
        status.try_recv().unwrap()[&SHARD].leader
    };
    let mut append = from(2, 4, MessageType::MsgAppend, 6);
    (append.index, append.log_term, append.commit) = (INIT_INDEX, INIT_TERM, INIT_INDEX);
    node.hear(append.clone());
    assert_eq!(leader(&mut node), Some(NodeId(2)));
    for tick in 0..40 {
        node.now += 100 * MS;
        node.inbox.push(Event::Tick);
        node.step();
        if tick % 5 == 0 && tick < 20 {
            node.hear(append.clone());
            assert_eq!(leader(&mut node), Some(NodeId(2)), "tick {tick}");
        }
    }
    assert_eq!(leader(&mut node), None);
}

/// C9. A learner lost power before its snapshot was in, and was removed meanwhile: nothing makes its group again.
#[test]
fn a_log_without_a_group_is_removed_and_remembers_what_it_may_have_said() {
    let voted = HardState { term: 5, vote: 2, commit: 0 };
    let logs = [
        LogBatch { hard_states: vec![(SHARD, voted)], ..LogBatch::default() },
        LogBatch { hard_states: vec![(SHARD, voted)], resets: vec![(SHARD, 12, 5)], ..LogBatch::default() },
    ];
    for batch in logs {
        let log: Arc<MemLog> = Arc::default();
        log.write(batch);
        let mut node =
            Node::empty(StoreConfig { recovering: true, ..StoreConfig::new(NodeId(4)) }, log.clone(), 11);
        let mut answer = node.handle.remove(SHARD, (7, 20));
        (0..3).for_each(|_| node.settle());
        assert_eq!(answer.try_recv().unwrap(), Ok(()));
        assert_eq!(log.begin(SHARD), Some((21, 7)));
        assert!(log.hard_state(SHARD).unwrap().term >= 7);
        let mut status = node.handle.status();
        node.step();
        assert!(status.try_recv().unwrap().is_empty() && !node.store.is_recovering());
        // Of a shard that it knows nothing of, there is nothing to remove.
        let mut answer = node.handle.remove(ShardId(99), (7, 20));
        node.settle();
        assert!(answer.try_recv().unwrap().is_err());
    }
}

/// The word that a node left its group may be old: meanwhile it has a place in it again.
#[test]
fn a_replica_that_heard_more_than_the_word_knows_of_is_not_removed() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 5);
    t.for_ms(500);
    let follower = (leader + 1) % 3;
    let log = t.nodes[follower].log.clone();
    let (_, last) = log.bounds(SHARD).unwrap();
    let end = (log.term(SHARD, last).unwrap(), last);
    for (word, is_removed) in [((end.0, end.1 - 1), false), ((end.0 - 1, end.1 + 9), false), (end, true)] {
        let mut answer = t.nodes[follower].handle.remove(SHARD, word);
        t.for_ms(100);
        assert_eq!(answer.try_recv().unwrap().is_ok(), is_removed, "{word:?} of {end:?}");
        assert_eq!(t.nodes[follower].machine.removed.lock().unwrap().is_empty(), !is_removed);
    }
}
