//! Blank replicas and snapshots.

use super::*;

#[test]
fn messages_wait_for_a_group_that_a_split_creates_a_moment_later() {
    let mut t = Trio::new(0);
    let new = |campaign| NewGroup {
        shard: SHARD,
        members: VOTERS.to_vec().into(),
        applied: INIT_INDEX,
        applied_term: 0,
        campaign,
    };
    t.nodes[0].store.create_group(new(true)).unwrap();
    t.for_ms(50);
    assert_eq!(t.leads(), None);
    t.nodes[1].store.create_group(new(false)).unwrap();
    let ms = t.until("the right half's leader", |t| t.nodes[0].leads().is_some());
    assert!(ms <= 100, "{ms} ms: its call for votes was kept");
    t.propose(0, 3);
    t.for_ms(500);
    assert!(!t.nodes[2].machine.roles.lock().unwrap().iter().any(|(s, _)| *s == SHARD), "not yet");
    t.nodes[2].store.create_group(new(false)).unwrap();
    t.until("the third follows", |t| t.nodes[2].applied().len() == 3);
    assert!(t.nodes[2].machine.installs.lock().unwrap().is_empty(), "without a snapshot");
}

#[test]
fn c13_a_split_is_applied_again_after_a_restart_before_its_replica_is_removed() {
    let log: Arc<MemLog> = Arc::default();
    let mut node = Node::open(NodeId(1), &VOTERS, log.clone(), INIT_INDEX, 3);
    let split =
        Entry { index: INIT_INDEX + 1, term: 6, data: Bytes::from_static(b"split 8"), ..Entry::default() };
    let mut append = from(2, 1, MessageType::MsgAppend, 6);
    (append.index, append.log_term, append.commit) = (INIT_INDEX, INIT_TERM, INIT_INDEX);
    append.entries = vec![split].into();
    node.hear(append);
    node.hear(RaftMessage { commit: INIT_INDEX + 1, ..from(2, 1, MessageType::MsgHeartbeat, 6) });
    assert_eq!(node.applied().len(), 1);

    // The state machine has lost the split, and no leader says again that it is committed.
    let mut node = Node::open(NodeId(1), &VOTERS, log, INIT_INDEX, 4);
    let mut removed = node.handle.remove(SHARD, (7, INIT_INDEX + 9));
    node.step();
    assert!(removed.try_recv().unwrap().unwrap_err().ends_with("logs are replayed"));
    node.settle();
    let mut status = node.handle.status();
    node.step();
    assert!(status.try_recv().unwrap().contains_key(&ShardId(8)));
}

#[test]
fn a_blank_replica_is_made_after_a_while_and_filled_by_a_snapshot() {
    let mut t = Trio::new(2);
    let leader = t.leader();
    t.propose(leader, 20);
    let ms = t.until("an install", |t| !t.nodes[2].machine.installs.lock().unwrap().is_empty());
    assert!(ms >= 1_000, "{ms} ms: its own split may come");
    let (shard, meta, done) = t.nodes[2].machine.installs.lock().unwrap().pop().unwrap();
    assert_eq!((meta.index, &meta.members.voters[..]), (INIT_INDEX + 21, &VOTERS[..]));
    assert_eq!(
        t.nodes[2].log.begin(SHARD),
        Some((meta.index + 1, meta.term)),
        "the log is reset and durable"
    );
    // Until it is installed the replica says nothing, and applies nothing.
    t.propose(leader, 3);
    t.sent.clear();
    t.for_ms(1_000);
    assert!(!t.sent.iter().any(|(i, ..)| *i == 2));
    assert!(t.status(2).installing && t.nodes[2].applied().is_empty());
    let progress = t.status(leader).followers.into_iter().find(|f| f.node == VOTERS[2]).unwrap();
    assert_eq!(progress.matched, 0, "C8");
    let mut repeated = from(leader as u64 + 1, 3, MessageType::MsgSnapshot, meta.term);
    repeated.set_snapshot(meta.to_raft());
    t.nodes[2].handle.snapshot_received(SHARD, meta.clone(), repeated);
    t.round();
    assert!(t.nodes[2].machine.discarded.lock().unwrap().is_empty(), "the install needs that file");
    let members = meta.members.clone();
    done(Ok(NewGroup { shard, members, applied: meta.index, applied_term: 0, campaign: false }));
    t.until("the rest by the log", |t| t.nodes[2].applied().len() == 3);
    assert_eq!(*t.nodes[2].machine.discarded.lock().unwrap(), std::slice::from_ref(&meta));
    // The snapshot was of index 21; a restart goes on behind it.
    let log = t.nodes[2].log.clone();
    let mut again = Node::open(VOTERS[2], &VOTERS, log, meta.index, 3);
    again.step();
    assert!(
        again
            .store
            .create_group(NewGroup {
                shard,
                members: VOTERS.to_vec().into(),
                applied: meta.index,
                applied_term: 0,
                campaign: false
            })
            .is_ok()
    );
}

/// The third has the left half of a split from a snapshot, and nothing of this group.
#[test]
fn who_was_never_filled_votes_when_the_leader_dies() {
    let mut t = Trio::new(2);
    t.off.insert(2);
    let first = t.leader();
    t.propose(first, 5);
    t.off = BTreeSet::from([first]);
    let ms = t.until("another leader", |t| t.leads().is_some());
    assert!(ms < 8_000, "{ms} ms");
    t.until("an install", |t| !t.nodes[2].machine.installs.lock().unwrap().is_empty());
    let (shard, meta, done) = t.nodes[2].machine.installs.lock().unwrap().pop().unwrap();
    assert!(meta.index > INIT_INDEX + 5, "{meta:?}");
    done(Ok(NewGroup {
        shard,
        members: meta.members,
        applied: meta.index,
        applied_term: 0,
        campaign: false,
    }));
    t.propose(1 - first, 1);
}

#[test]
fn an_installation_that_fails_leaves_a_blank_replica_that_gets_another_snapshot() {
    let mut t = Trio::new(2);
    let leader = t.leader();
    t.propose(leader, 5);
    for _ in 0..2 {
        t.until("an install", |t| !t.nodes[2].machine.installs.lock().unwrap().is_empty());
        let (.., done) = t.nodes[2].machine.installs.lock().unwrap().pop().unwrap();
        done(Err("another shard covers its keys".into()));
        t.round();
        assert!(t.status(2).members.is_empty());
        t.propose(leader, 2);
    }
    t.until("an install", |t| !t.nodes[2].machine.installs.lock().unwrap().is_empty());
    let (shard, meta, done) = t.nodes[2].machine.installs.lock().unwrap().pop().unwrap();
    done(Ok(NewGroup {
        shard,
        members: VOTERS.to_vec().into(),
        applied: meta.index,
        applied_term: 0,
        campaign: false,
    }));
    t.propose(leader, 1);
    t.until("it follows", |t| !t.nodes[2].applied().is_empty());
}

#[test]
fn a_follower_behind_a_truncated_log_gets_a_snapshot_and_nobody_else_does() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 3);
    let behind = (leader + 1) % 3;
    t.off.insert(behind);
    t.propose(leader, 30);
    t.nodes[leader].handle.truncate(vec![(SHARD, INIT_INDEX + 1_000)]);
    t.for_ms(300);
    assert!(t.status(leader).first_index > INIT_INDEX + 30);
    t.off.clear();
    t.until("an install", |t| !t.nodes[behind].machine.installs.lock().unwrap().is_empty());
    assert!(t.nodes[(leader + 2) % 3].machine.installs.lock().unwrap().is_empty());
}

#[test]
fn a_snapshot_that_raft_does_not_want_is_discarded() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 3);
    t.for_ms(500);
    let status = t.status(leader);
    let f = (leader + 1) % 3;
    let meta = SnapshotMeta { index: INIT_INDEX + 2, term: status.term, members: VOTERS.to_vec().into() };
    let mut m = from(leader as u64 + 1, f as u64 + 1, MessageType::MsgSnapshot, status.term);
    m.set_snapshot(meta.to_raft());
    t.nodes[f].handle.snapshot_received(SHARD, meta.clone(), m.clone());
    t.nodes[f].handle.snapshot_received(ShardId(99), meta.clone(), m);
    t.round();
    assert_eq!(*t.nodes[f].machine.discarded.lock().unwrap(), [meta.clone(), meta]);
    assert!(t.nodes[f].machine.installs.lock().unwrap().is_empty());
}

/// The rows of a follower are older than the start of its log, so it cannot use that log.
#[test]
fn c9_a_blank_replica_votes_only_for_a_log_that_has_what_it_acknowledged() {
    isochrone_base::bank::assert_finds("blank-replica-votes", || {
        let mut t = Trio::new(3);
        let leader = t.leader();
        let (f, term) = ((leader + 1) % 3, t.nodes[leader].leads().unwrap());
        t.propose(leader, 10);
        t.nodes[f].handle.truncate(vec![(SHARD, INIT_INDEX + 5)]);
        t.for_ms(300);
        let last = t.status(f).last_index;
        let mut node = Node::open(VOTERS[f], &VOTERS, t.nodes[f].log.clone(), INIT_INDEX + 1, 3);
        node.step();
        node.now += 5_000 * MS;
        for (index, is_granted) in [(last - 1, false), (last, true)] {
            let ask = from(leader as u64 + 1, f as u64 + 1, MessageType::MsgRequestVote, term + 1);
            let said = node.hear(RaftMessage { index, log_term: term, ..ask });
            assert_eq!(said.iter().any(crate::vote_recovery::is_grant), is_granted, "{said:?}");
        }
    });
}
