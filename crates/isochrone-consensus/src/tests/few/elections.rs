//! Elections that meet a rival or the old leader, and who may take a leadership over.

use isochrone_base::bank;
use raft::eraftpb::MessageType::*;

use super::*;
use crate::{lease, vote_recovery};

impl Node {
    /// Ticks until it asks for pre-votes, and returns their term.
    fn campaigns_within(&mut self, ticks: usize) -> Option<Term> {
        (0..ticks).find_map(|_| {
            self.now += 100 * MS;
            self.inbox.push(Event::Tick);
            let mut said = self.step().into_values().flatten();
            said.find(|(_, m)| m.msg_type == MsgRequestPreVote).map(|(_, m)| m.term)
        })
    }
}

/// Node 1 of so many, and the term for which it has just asked for pre-votes.
fn pre_candidate(voters: u32) -> (Node, Term) {
    let voters = Vec::from_iter((1..=voters).map(NodeId));
    let mut node = Node::open(NodeId(1), &voters, Arc::default(), INIT_INDEX, 3);
    let term = node.campaigns_within(100).expect("it has no leader");
    (node, term)
}

fn refusal(voter: u64, msg_type: MessageType, term: Term) -> RaftMessage {
    RaftMessage { reject: true, ..from(voter, 1, msg_type, term) }
}

#[test]
fn a_candidate_with_a_rival_waits_for_distant_votes() {
    bank::assert_finds("rival-ends-an-election", || {
        let (mut node, term) = pre_candidate(5);
        [2, 3].into_iter().for_each(|voter| _ = node.hear(from(voter, 1, MsgRequestPreVoteResponse, term)));
        node.hear(from(5, 1, MsgRequestVote, term));
        node.hear(refusal(5, MsgRequestVoteResponse, term));
        assert_eq!(node.campaigns_within(4), None);
        [2, 3].into_iter().for_each(|voter| _ = node.hear(from(voter, 1, MsgRequestVoteResponse, term)));
        assert_eq!(node.leads(), Some(term));
    });
}

/// Node 2 has raised the term while the old leader came back for a moment, and its log is too short to win.
#[test]
fn a_replica_that_learns_of_a_failed_election_campaigns_soon() {
    bank::assert_finds("overtaken-candidate-waits", || {
        let (mut node, term) = pre_candidate(3);
        node.hear(refusal(2, MsgRequestPreVoteResponse, term));
        assert_eq!(node.campaigns_within(1), Some(term + 1));
    });
    bank::assert_finds("overtaken-candidate-waits", || {
        let (mut node, term) = pre_candidate(3);
        node.hear(refusal(2, MsgRequestPreVoteResponse, term));
        assert!(node.hear(from(2, 1, MsgRequestVote, term + 1)).iter().all(|answer| answer.reject));
        assert_eq!(node.campaigns_within(6), Some(term + 2));
    });
}

#[test]
fn a_replica_that_has_voted_gives_its_candidate_time() {
    let (mut node, term) = pre_candidate(3);
    let request = RaftMessage { index: INIT_INDEX, log_term: INIT_TERM, ..from(2, 1, MsgRequestVote, term) };
    assert!(matches!(&node.hear(request)[..], [answer] if !answer.reject));
    assert_eq!(node.campaigns_within(9), None);
}

/// The leader is silent until one follower has granted the other a pre-vote, or both have lost their paths.
#[test]
fn a_leader_that_returns_during_an_election_does_not_interrupt_it() {
    for paths_break in [false, true] {
        bank::assert_finds("old-leader-interrupts-an-election", || {
            let mut t = Trio::new(3);
            let old = t.leader();
            t.propose(old, 1);
            t.for_ms(500);
            let term = t.nodes[old].term();
            t.off.insert(old);
            t.sent.clear();
            if paths_break {
                t.for_ms(900);
                for node in &t.nodes {
                    node.handle.peer_lost(VOTERS[old]);
                    node.handle.peer_cut_off(VOTERS[old]);
                }
            } else {
                t.until("a pre-vote", |t| t.sent.iter().any(|(.., m)| vote_recovery::is_grant(m)));
            }
            for (i, node) in t.nodes.iter().enumerate().filter(|(i, _)| *i != old) {
                let mut heartbeat = from(old as u64 + 1, i as u64 + 1, MsgHeartbeat, term);
                lease::stamp(&mut heartbeat, 1);
                node.inbox.push(Event::Messages(vec![(SHARD, heartbeat)]));
            }
            assert!(t.until("a new leader", |t| t.leads().is_some()) <= 400);
        });
    }
}

#[test]
fn a_pre_candidate_that_has_granted_a_pre_vote_also_grants_the_vote() {
    bank::assert_finds("old-leader-interrupts-an-election", || {
        let (mut node, term) = pre_candidate(3);
        let request = |kind| RaftMessage { index: INIT_INDEX, log_term: INIT_TERM, ..from(2, 1, kind, term) };
        assert!(node.hear(request(MsgRequestPreVote)).iter().any(vote_recovery::is_grant));
        let mut heartbeat = from(3, 1, MsgHeartbeat, term - 1);
        lease::stamp(&mut heartbeat, 1);
        node.hear(heartbeat);
        assert!(node.hear(request(MsgRequestVote)).iter().any(vote_recovery::is_grant));
    });
}

/// One follower is gone, and the other one's path breaks again and again while the leader is silent.
#[test]
fn a_leader_that_was_given_up_is_followed_again_if_nobody_replaces_it() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.for_ms(500);
    let (term, follower) = (t.nodes[leader].term(), (leader + 1) % 3);
    let node = &mut t.nodes[follower];
    node.now += 1_000 * MS;
    let answers = [(); 7].map(|()| {
        node.handle.peer_cut_off(VOTERS[leader]);
        let said = node.hear(from(leader as u64 + 1, follower as u64 + 1, MsgHeartbeat, term));
        node.now += 100 * MS;
        said.iter().any(|m| m.msg_type == MsgHeartbeatResponse)
    });
    assert_eq!(answers, [false, false, false, false, false, true, true]);
}

#[test]
fn a_follower_counts_as_active_until_it_has_been_silent_for_a_timeout() {
    bank::assert_finds("followers-seem-absent", || {
        for phase_ms in (0..1_000).step_by(200) {
            let mut t = Trio::new(3);
            let leader = t.leader();
            t.for_ms(500 + phase_ms);
            let silent = (leader + 1) % 3;
            t.off.insert(silent);
            for (ms, is_active) in [(600, true), (1_500, false)] {
                t.for_ms(ms);
                let follower = t.status(leader).followers.into_iter().find(|f| f.node == VOTERS[silent]);
                assert_eq!(follower.unwrap().recently_active, is_active);
            }
        }
    });
}
