//! Replicas whose log may lack what they acknowledged (C9).

use super::*;

/// C9: a replica that is filled by a snapshot keeps the end of its log, which it acknowledged: also when it stops after it was
/// sent a part of that end once more.
#[test]
fn c9_what_was_acknowledged_outlives_a_snapshot_and_what_is_sent_again() {
    let log: Arc<MemLog> = Arc::default();
    let entry = |index| LogEntry { index, term: 5, payload: Bytes::from_static(b"data") };
    log.write(LogBatch {
        resets: vec![(SHARD, 50, 4)],
        entries: (50..=100).map(|i| (SHARD, entry(i))).collect(),
        hard_states: vec![(SHARD, HardState { term: 5, vote: 0, commit: 60 })],
        ..LogBatch::default()
    });
    let mut node = Node::empty(StoreConfig::new(NodeId(3)), log.clone(), 7);
    let members: Members = VOTERS.to_vec().into();
    let new = |applied, applied_term| NewGroup {
        shard: SHARD,
        members: members.clone(),
        applied,
        applied_term,
        campaign: false,
    };
    // What it had applied ends before the log begins: it is blank, and its log is whole.
    node.store.create_group(new(20, 4)).unwrap();
    let meta = SnapshotMeta { index: 90, term: 5, members: members.clone() };
    let mut m = from(1, 3, MessageType::MsgSnapshot, 5);
    m.set_snapshot(meta.to_raft());
    node.handle.snapshot_received(SHARD, meta, m);
    (0..3).for_each(|_| node.settle());
    let (.., done) = node.machine.installs.lock().unwrap().pop().unwrap();
    done(Ok(new(90, 5)));
    (0..3).for_each(|_| node.settle());
    assert_eq!(log.bounds(SHARD), Some((90, 100)));
    let append = |from_index: u64, to: u64, term| {
        let mut append = from(1, 3, MessageType::MsgAppend, term);
        (append.index, append.log_term, append.commit) = (from_index - 1, 5, 90);
        let entries = from_index..=to;
        append.entries = entries
            .map(|index| Entry { index, term, data: Bytes::from_static(b"data"), ..Entry::default() })
            .collect::<Vec<_>>()
            .into();
        append
    };
    node.hear(append(91, 95, 5));
    assert_eq!(log.bounds(SHARD), Some((90, 100)), "the rest of its end is still there");
    let mut status = node.handle.status();
    node.step();
    assert_eq!(status.try_recv().unwrap()[&SHARD].last_index, 95);
    // What stands there by another leader is written.
    node.hear(append(96, 97, 6));
    assert_eq!((log.bounds(SHARD), log.term(SHARD, 97)), (Some((90, 97)), Some(6)));
}

#[test]
fn c9_a_truncated_log_keeps_a_replica_from_voting_until_it_is_whole_again() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 10);
    t.for_ms(300);
    let f = (leader + 1) % 3;
    let log = t.nodes[f].log.clone();
    let whole = log.bounds(SHARD).unwrap().1;
    log.0.lock().unwrap().logs.get_mut(&SHARD).unwrap().2.split_off(&(whole - 3));
    let config = StoreConfig { recovering: true, ..StoreConfig::new(VOTERS[f]) };
    let now = t.nodes[f].now;
    t.nodes[f] = Node::empty(config, log.clone(), 5);
    t.nodes[f].now = now;
    t.nodes[f].create(&VOTERS, INIT_INDEX);
    let term = t.nodes[leader].leads().unwrap();
    // Heartbeats commit what the leader believes it holds: beyond its end.
    t.off.insert(leader);
    t.for_ms(1_500);
    let other = (leader + 2) % 3;
    let mut ask = from(other as u64 + 1, f as u64 + 1, MessageType::MsgRequestVote, term + 9);
    (ask.index, ask.log_term) = (1_000, term + 8);
    t.nodes[f].inbox.push(Event::Messages(vec![(SHARD, ask.clone())]));
    t.sent.clear();
    t.round();
    t.round();
    let mut grants = t.sent.iter().filter(|(i, _, m)| *i == f && vote_recovery::is_grant(m)).map(|(.., m)| m);
    assert!(grants.next().is_some_and(|m| !m.context.is_empty()), "with all others only");
    assert_eq!(t.leads(), None);
    assert!(t.status(f).recovering);
    t.off.clear();
    let leader = t.leader();
    t.until("whole again", |t| {
        t.propose(leader, 1);
        log.bounds(SHARD).unwrap().1 > whole
    });
    t.for_ms(300);
    let status = t.status(f);
    assert!(!status.recovering && status.votes);
}

/// Starts a node again whose log lacks its last `lost` entries.
pub(super) fn cut(t: &mut Trio, i: usize, lost: u64) {
    let log = t.nodes[i].log.clone();
    let last = log.bounds(SHARD).unwrap().1;
    log.0.lock().unwrap().logs.get_mut(&SHARD).unwrap().2.split_off(&(last + 1 - lost));
    let config = StoreConfig { recovering: true, ..StoreConfig::new(VOTERS[i]) };
    let now = t.nodes[i].now;
    t.nodes[i] = Node::empty(config, log, 5 + i as u64);
    t.nodes[i].now = now;
    t.nodes[i].create(&VOTERS, INIT_INDEX);
}

#[test]
fn c9_replicas_in_vote_recovery_elect_who_holds_all_that_is_left_once_all_are_there() {
    for longest in 0..3 {
        let mut t = Trio::new(3);
        let leader = t.leader();
        t.propose(leader, 10);
        t.for_ms(300);
        let last = t.status(leader).last_index;
        for i in 0..3 {
            cut(&mut t, i, if i == longest { 1 } else { 3 });
        }
        // Who is missing may hold more.
        t.off.insert(longest);
        t.for_ms(20_000);
        assert_eq!(t.leads(), None);
        t.off.clear();
        assert_eq!(t.leader(), longest);
        t.propose(longest, 1);
        t.for_ms(1_000);
        for i in 0..3 {
            let status = t.status(i);
            assert!(!status.recovering && status.votes, "{i}");
            // Its first entry of the new term, and one more.
            assert_eq!(status.last_index, last - 1 + 2);
        }
        // From here on two are enough.
        t.off.insert(longest);
        let next = t.leader();
        t.propose(next, 1);
    }
}

#[test]
fn c9_vote_recovery_of_an_idle_group_ends() {
    for lost in [0, 2] {
        let mut t = Trio::new(3);
        let leader = t.leader();
        t.propose(leader, 10);
        t.for_ms(300);
        let last = t.status(leader).last_index;
        let f = (leader + 1) % 3;
        cut(&mut t, f, lost);
        t.for_ms(1_000);
        let status = t.status(f);
        assert_eq!((status.recovering, status.last_index, t.leads()), (false, last, Some(leader)));
    }
}

/// A truncated log shows again an entry that had been replaced, at the index that was applied.
#[test]
fn c9_a_log_whose_entry_is_not_the_one_that_was_applied_is_refilled() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 3);
    t.for_ms(300);
    let f = (leader + 1) % 3;
    let (last, term) = (t.status(f).last_index, t.status(f).term);
    for (applied_term, fits) in [(0, true), (term, true), (term + 1, false)] {
        let config = StoreConfig { recovering: true, ..StoreConfig::new(VOTERS[f]) };
        let (log, now) = (t.nodes[f].log.clone(), t.nodes[f].now);
        t.nodes[f] = Node::empty(config, log, 5);
        t.nodes[f].now = now;
        let members = VOTERS.to_vec().into();
        let new = NewGroup { shard: SHARD, members, applied: last, applied_term, campaign: false };
        t.nodes[f].store.create_group(new).unwrap();
        assert_eq!(t.status(f).members.is_empty(), !fits, "blank");
    }
    t.until("a snapshot comes", |t| !t.nodes[f].machine.installs.lock().unwrap().is_empty());
}

#[test]
fn c9_one_in_vote_recovery_and_the_two_others_need_nobody() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 10);
    t.for_ms(300);
    let (f, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cut(&mut t, f, 2);
    t.off.insert(leader);
    t.for_ms(5_000);
    assert_eq!(t.leads(), None, "one is missing, one in vote recovery");
    t.off.clear();
    t.off.insert(f);
    let new = t.leader();
    t.propose(new, 1);
    t.off.clear();
    t.off.insert(new);
    // Vote recovery has not ended: f was not heard by a leader yet.
    t.for_ms(5_000);
    assert_eq!(t.leads(), None, "{other}");
    t.off.clear();
    t.leader();
    t.until("whole again", |t| !t.status(f).recovering);
}

/// Starts a node again over its log, which it trusts, and lets its promises run out.
fn restart(t: &mut Trio, i: usize) {
    let (log, now) = (t.nodes[i].log.clone(), t.nodes[i].now);
    t.nodes[i] = Node::empty(StoreConfig::new(VOTERS[i]), log, 9);
    t.nodes[i].now = now;
    t.nodes[i].create(&VOTERS, INIT_INDEX);
    t.for_ms(3_000);
}

/// Gives a node a message of its neighbour, whose log is long. Returns the term and the vote that it stores.
fn stored_after(t: &mut Trio, i: usize, kind: MessageType, term: u64) -> (u64, u64) {
    let mut m = from((i as u64 + 1) % 3 + 1, i as u64 + 1, kind, term);
    (m.index, m.log_term) = (1_000, term - 1);
    t.nodes[i].hear(m);
    let stored = t.nodes[i].log.hard_state(SHARD).unwrap();
    (stored.term, stored.vote)
}

#[test]
fn c15_a_replica_abstains_after_any_number_of_restarts() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 10);
    t.for_ms(300);
    let (f, candidate) = ((leader + 1) % 3, (leader + 2) % 3);
    cut(&mut t, f, 2);
    t.until("whole again", |t| !t.status(f).recovering);
    let term = t.status(f).term;
    t.off.extend([leader, candidate]);
    let candidate = candidate as u64 + 1;
    for _ in 0..3 {
        restart(&mut t, f);
        assert_ne!(stored_after(&mut t, f, MessageType::MsgRequestVote, term + 1).1, candidate);
    }
    assert_eq!(stored_after(&mut t, f, MessageType::MsgRequestVote, term + 2), (term + 2, candidate));
}

#[test]
fn c16_a_pre_vote_stores_the_term_of_the_candidate() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.for_ms(300);
    let f = (leader + 1) % 3;
    let term = t.status(f).term;
    assert_eq!(stored_after(&mut t, f, MessageType::MsgRequestPreVote, term + 9).0, term, "it has a leader");
    t.off.extend([leader, (leader + 2) % 3]);
    t.for_ms(3_000);
    assert_eq!(stored_after(&mut t, f, MessageType::MsgRequestPreVote, term + 9), (term + 8, 0));
    t.for_ms(3_000);
    let granted = MessageType::MsgRequestPreVoteResponse;
    assert_eq!(stored_after(&mut t, f, granted, term + 8).0, term + 8, "a grant for an earlier campaign");
    assert_eq!(stored_after(&mut t, f, granted, term + 9).0, term + 9);
}
