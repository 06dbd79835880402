//! Leases, elections and leadership transfers.

use super::*;

#[test]
fn a_lease_counts_from_the_sending_and_ends_before_a_successor() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.until("a lease", |t| t.nodes[leader].lease() > 0);
    t.for_ms(1_000);
    let now = t.nodes[leader].now;
    assert!(t.nodes[leader].lease() > now + 400 * MS && t.nodes[leader].lease() <= now + 720 * MS);
    t.off.insert(leader);
    let lost = t.rounds;
    let next = t.leader();
    assert!(t.nodes[next].now > t.nodes[leader].lease());
    assert!((t.rounds - lost) * 10 >= 1_000, "a timeout of its own");
    assert_eq!(t.status(leader).leader, Some(VOTERS[leader]), "it may not know, but its lease is over");
}

#[test]
fn a_lost_leader_is_replaced_within_about_a_second() {
    for seed in 0..20 {
        let mut t = Trio::new(3);
        t.for_ms(seed * 70);
        let leader = t.leader();
        t.propose(leader, 3);
        t.for_ms(500 + seed * 30);
        t.off.insert(leader);
        for i in (0..3).filter(|i| *i != leader) {
            t.nodes[i].handle.peer_lost(VOTERS[leader]);
        }
        let ms = t.until("another leader", |t| t.leads().is_some());
        assert!(ms <= 1_300, "{ms} ms");
        let next = t.leads().unwrap();
        assert!(t.nodes[next].now > t.nodes[leader].lease());
    }
}

#[test]
fn a_broken_stream_to_a_living_leader_changes_nothing() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    let term = t.nodes[leader].leads();
    for _ in 0..10 {
        t.nodes[(leader + 1) % 3].handle.peer_lost(VOTERS[leader]);
        t.for_ms(330);
    }
    assert_eq!(t.nodes[leader].leads(), term);
}

#[test]
fn a_restarted_node_grants_no_vote_for_one_election_timeout() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 1);
    let f = (leader + 1) % 3;
    let log = t.nodes[f].log.clone();
    let term = t.nodes[leader].leads().unwrap();
    for (ms, votes) in [(0, 0), (990, 0), (1_010, 1)] {
        let mut node = Node::open(VOTERS[f], &VOTERS, log.clone(), INIT_INDEX, 3);
        node.now = 5_000 * MS;
        node.step();
        node.now += ms * MS;
        let mut ask = from(9, f as u64 + 1, MessageType::MsgRequestVote, term + 1);
        (ask.index, ask.log_term) = (1_000, term);
        assert_eq!(node.hear(ask).len(), votes, "{ms} ms after the start");
    }
}

#[test]
fn l3_a_late_rejection_does_not_break_a_promise() {
    let mut node = Node::open(NodeId(1), &VOTERS, Arc::default(), INIT_INDEX, 3);
    let mut heartbeat = from(2, 1, MessageType::MsgHeartbeat, 6);
    heartbeat.context = 7u64.to_be_bytes().to_vec().into();
    let said = node.hear(heartbeat.clone());
    assert_eq!(said[0].context, heartbeat.context);
    // raft-rs forgets its leader by this, and with it the leader's lease.
    let mut late = from(3, 1, MessageType::MsgRequestPreVoteResponse, 7);
    late.reject = true;
    node.hear(late);
    let mut ask = from(3, 1, MessageType::MsgRequestVote, 7);
    (ask.index, ask.log_term) = (99, 6);
    assert!(node.hear(ask.clone()).is_empty(), "the promise to node 2 holds");
    node.now += 901 * MS;
    assert_eq!(node.hear(ask).len(), 1, "and ends");
}

#[test]
fn l1_a_deposed_leader_votes_only_when_its_lease_is_over() {
    isochrone_base::bank::assert_finds("deposed-leader-votes", || {
        let mut t = Trio::new(3);
        let leader = t.leader();
        t.for_ms(2_000);
        let (me, other) = (leader as u64 + 1, (leader as u64 + 1) % 3 + 1);
        let node = &mut t.nodes[leader];
        let (term, lease) = (node.leads().unwrap(), node.lease());
        node.hear(from(other, me, MessageType::MsgAppendResponse, term + 1));
        assert_eq!(node.leads(), None);
        let mut ask = from(other, me, MessageType::MsgRequestVote, term + 1);
        (ask.index, ask.log_term) = (99, term);
        node.now = lease - 1;
        assert!(node.hear(ask.clone()).is_empty(), "followers may still read under its lease");
        node.now = lease;
        assert_eq!(node.hear(ask).len(), 1);
    });
}

#[test]
fn l3_only_the_leaders_own_request_goes_before_a_promise() {
    let mut node = Node::open(NodeId(1), &VOTERS, Arc::default(), INIT_INDEX, 3);
    let mut heartbeat = from(2, 1, MessageType::MsgHeartbeat, 6);
    heartbeat.context = 7u64.to_be_bytes().to_vec().into();
    node.hear(heartbeat);
    let mut ask = from(3, 1, MessageType::MsgRequestVote, 7);
    (ask.index, ask.log_term, ask.context) = (99, 6, raft::CAMPAIGN_TRANSFER.into());
    assert_eq!(node.hear(ask).len(), 1);
}

#[test]
fn leadership_is_handed_over_and_the_lease_given_up_first() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 5);
    t.until("a lease", |t| t.nodes[leader].lease() > t.nodes[leader].now);
    let to = (leader + 1) % 3;
    let mut moved = t.nodes[leader].handle.transfer(SHARD, VOTERS[to]);
    t.round();
    assert_eq!(t.nodes[leader].lease(), 0);
    let mut answer = None;
    let ms = t.until("the hand-over", |_| {
        answer = moved.try_recv().ok();
        answer.is_some()
    });
    assert_eq!(answer, Some(Ok(())));
    assert!(ms < 200, "{ms} ms");
    assert_eq!(t.leads(), Some(to));
    t.propose(to, 1);
    for (shard, to, what) in [
        (SHARD, VOTERS[to], "leads"),
        (ShardId(9), VOTERS[to], "not on this node"),
        (SHARD, NodeId(9), "no vote"),
    ] {
        let i = t.leads().unwrap();
        let mut refused = t.nodes[i].handle.transfer(shard, to);
        t.round();
        let words = refused.try_recv().unwrap().unwrap_err();
        assert!(words.contains(what), "{words}");
    }
}

#[test]
fn a_transfer_that_fails_ends_in_a_new_term_of_the_same_leader() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 5);
    let term = t.nodes[leader].leads().unwrap();
    let to = (leader + 1) % 3;
    let mut moved = t.nodes[leader].handle.transfer(SHARD, VOTERS[to]);
    t.off.insert(to);
    t.round();
    let mut answer = None;
    t.until("an answer", |t| {
        assert!(t.nodes[leader].lease() <= t.nodes[leader].now, "no lease in the term of the transfer");
        answer = moved.try_recv().ok();
        answer.is_some()
    });
    assert!(answer.unwrap().is_err());
    t.until("a new term", |t| t.nodes[leader].leads() > Some(term));
    t.until("a lease", |t| t.nodes[leader].lease() > t.nodes[leader].now);
    t.propose(leader, 1);
    // The order to take over arrives now: it is too late.
    let late = from(leader as u64 + 1, to as u64 + 1, MessageType::MsgTimeoutNow, term);
    t.off.clear();
    t.nodes[to].inbox.push(Event::Messages(vec![(SHARD, late)]));
    t.for_ms(3_000);
    assert_eq!(t.leads(), Some(leader));
}

#[test]
fn proposals_during_a_transfer_and_after_a_lost_leadership_are_in_no_log() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 1);
    let to = (leader + 1) % 3;
    t.off.insert(to);
    let _moved = t.nodes[leader].handle.transfer(SHARD, VOTERS[to]);
    let mut refused = t.nodes[leader].propose(b"during");
    t.round();
    assert_eq!(refused.try_recv().unwrap(), Err(ProposeError::NotLeader(SHARD)));
}

#[test]
fn hibernating_followers_elect_a_leader_once_they_are_told_that_theirs_is_silent() {
    isochrone_base::bank::assert_finds("followers-not-woken", || {
        let mut t = Trio::new(0);
        for (node, id) in t.nodes.iter_mut().zip(VOTERS) {
            *node = Node::empty(
                StoreConfig { hibernate_ticks: Some(5), ..StoreConfig::new(id) },
                Arc::default(),
                11,
            );
            node.create(&VOTERS, INIT_INDEX);
        }
        let leader = t.leader();
        t.for_ms(3_000);
        t.off.insert(leader);
        t.for_ms(5_000);
        assert_eq!(t.leads(), None, "they hibernate");
        t.nodes.iter().for_each(|node| node.inbox.push(Event::WakeWith(vec![VOTERS[leader]])));
        assert_ne!(t.leader(), leader);
    });
}
