//! Several nodes by exact steps: one rule each.

mod elections;
mod leases;
mod members;
mod raft_fixes;
mod snapshots;
mod truncated_logs;

use raft::eraftpb::Entry;

use super::*;

const MS: u64 = 1_000_000;
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Three nodes whose messages arrive at once, unless a node is cut off.
struct Trio {
    nodes: Vec<Node>,
    off: BTreeSet<usize>,
    rounds: u64,
    /// What was said, by whom and to whom.
    sent: Vec<(usize, NodeId, RaftMessage)>,
}

impl Trio {
    fn new(holders: usize) -> Trio {
        let open = |i: usize| {
            let mut node = Node::empty(StoreConfig::new(VOTERS[i]), Arc::default(), 11);
            if i < holders {
                node.create(&VOTERS, INIT_INDEX);
            }
            node
        };
        Trio { nodes: (0..3).map(open).collect(), off: BTreeSet::new(), rounds: 0, sent: Vec::new() }
    }

    /// Ten milliseconds.
    fn round(&mut self) {
        self.rounds += 1;
        for (i, me) in VOTERS.into_iter().enumerate() {
            let node = &mut self.nodes[i];
            node.now = self.rounds * 10 * MS;
            if self.rounds.is_multiple_of(10) {
                node.inbox.push(Event::Tick);
            }
            let messages = node.step();
            node.sync();
            for (to, messages) in messages {
                let j = to.0 as usize - 1;
                self.sent.extend(messages.iter().map(|(_, m)| (i, to, m.clone())));
                if !self.off.contains(&i) && !self.off.contains(&j) {
                    let batch = wire::encode_messages(&messages);
                    self.nodes[j].handle.deliver(me, batch).unwrap();
                }
            }
            for s in std::mem::take(&mut self.nodes[i].snapshots) {
                let j = s.to.0 as usize - 1;
                let arrives = !self.off.contains(&i) && !self.off.contains(&j);
                self.nodes[i].handle.snapshot_sent(s.shard, s.to, arrives);
                if arrives {
                    self.nodes[j].handle.snapshot_received(s.shard, s.meta, s.message);
                }
            }
        }
    }

    /// Runs until it holds; returns after how many milliseconds.
    fn until(&mut self, what: &str, mut f: impl FnMut(&mut Trio) -> bool) -> u64 {
        let from = self.rounds;
        while !f(self) {
            assert!(self.rounds - from < 3_000, "{what}");
            self.round();
        }
        (self.rounds - from) * 10
    }

    fn for_ms(&mut self, ms: u64) {
        (0..ms / 10).for_each(|_| self.round());
    }

    fn leader(&mut self) -> usize {
        self.until("a leader", |t| t.leads().is_some());
        self.leads().unwrap()
    }

    fn leads(&self) -> Option<usize> {
        (0..3).filter(|i| !self.off.contains(i)).find(|i| self.nodes[*i].leads().is_some())
    }

    fn status(&mut self, i: usize) -> GroupStatus {
        let mut status = self.nodes[i].handle.status();
        self.until("a status", |t| {
            t.round();
            true
        });
        status.try_recv().unwrap().remove(&SHARD).unwrap()
    }

    /// One step towards these voters.
    fn change(&mut self, leader: usize, voters: &[NodeId]) -> Step {
        let mut step = self.nodes[leader].handle.change_members(SHARD, voters.to_vec());
        self.for_ms(100);
        step.try_recv().unwrap().unwrap()
    }

    /// Cuts a follower off, and lets the group go on without it.
    fn leave_out(&mut self, leader: usize, away: usize) {
        self.off.insert(away);
        let others = Vec::from_iter(VOTERS.into_iter().filter(|n| *n != VOTERS[away]));
        self.until("it has left", |t| t.change(leader, &others) == Step::Done);
    }

    fn propose(&mut self, leader: usize, count: usize) {
        for _ in 0..count {
            let mut answer = self.nodes[leader].propose(b"x");
            self.until("an answer", |_| answer.try_recv().is_ok_and(|a| a.is_ok()));
        }
    }
}

impl Node {
    fn leads(&self) -> Option<Term> {
        match self.machine.roles.lock().unwrap().last() {
            Some((_, Role::Leader(term))) => Some(*term),
            _ => None,
        }
    }

    fn lease(&self) -> u64 {
        self.machine.leases.lock().unwrap().last().map_or(0, |(.., until)| *until)
    }

    /// Steps with one message, and returns what it says.
    fn hear(&mut self, m: RaftMessage) -> Vec<RaftMessage> {
        self.inbox.push(Event::Messages(vec![(SHARD, m)]));
        let mut said = Vec::new();
        for _ in 0..3 {
            said.extend(self.step().into_values().flatten().map(|(_, m)| m));
            self.sync();
        }
        said
    }
}

fn from(node: u64, to: u64, msg_type: MessageType, term: Term) -> RaftMessage {
    RaftMessage { msg_type, from: node, to, term, ..RaftMessage::default() }
}

#[test]
fn a_leader_sends_while_it_syncs() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 1);
    let node = &mut t.nodes[leader];
    let _answer = node.propose(b"y");
    let sent = node.step();
    assert_eq!(node.pending[0].1.entries.len(), 1, "it is not durable here");
    let entries = |m: &RaftMessage| m.msg_type == MessageType::MsgAppend && m.entries.len() == 1;
    assert_eq!(
        sent.values().flatten().filter(|(_, m)| entries(m)).count(),
        2,
        "and on its way to both followers"
    );
}

#[test]
fn followers_answer_heartbeats_without_their_disk_and_acknowledge_only_with_it() {
    let mut t = Trio::new(3);
    let leader = t.leader();
    t.propose(leader, 1);
    let status = t.status(leader);
    let f = (leader + 1) % 3;
    let (me, it) = (f as u64 + 1, leader as u64 + 1);
    let mut append = from(it, me, MessageType::MsgAppend, status.term);
    (append.index, append.log_term, append.commit) = (status.last_index, status.term, status.commit);
    append.entries =
        vec![Entry { index: status.last_index + 1, term: status.term, ..Entry::default() }].into();
    let mut heartbeat = from(it, me, MessageType::MsgHeartbeat, status.term);
    heartbeat.context = 9u64.to_be_bytes().to_vec().into();
    let node = &mut t.nodes[f];
    node.inbox.push(Event::Messages(vec![(SHARD, append), (SHARD, heartbeat)]));
    let said: Vec<_> = node.step().into_values().flatten().map(|(_, m)| m.msg_type).collect();
    assert_eq!(said, [MessageType::MsgHeartbeatResponse]);
    node.sync();
    let said: Vec<_> = node.step().into_values().flatten().map(|(_, m)| m.msg_type).collect();
    assert_eq!(said, [MessageType::MsgAppendResponse]);
}

/// A log may refuse one batch and write the next.
#[test]
fn c6_no_acknowledgement_leaves_behind_a_batch_that_failed() {
    for fails in [false, true] {
        let mut node = Node::open(NodeId(1), &VOTERS, Arc::default(), INIT_INDEX, 3);
        let mut append = from(2, 1, MessageType::MsgAppend, 6);
        (append.index, append.log_term, append.commit) = (INIT_INDEX, INIT_TERM, INIT_INDEX);
        append.entries = vec![Entry {
            index: INIT_INDEX + 1,
            term: 6,
            data: Bytes::from_static(b"x"),
            ..Entry::default()
        }]
        .into();
        node.inbox.push(Event::Messages(vec![(SHARD, append)]));
        node.step();
        let number = node.pending[0].0;
        if fails {
            node.inbox.push(Event::Durable(Err("refused".into())));
            node.step();
        }
        node.inbox.push(Event::Durable(Ok(number + 1)));
        let sent = node.step();
        let acknowledges = |m: &RaftMessage| m.msg_type == MessageType::MsgAppendResponse;
        assert_eq!(sent.values().flatten().any(|(_, m)| acknowledges(m)), !fails);
    }
}

#[test]
fn a_loop_with_hibernating_groups_does_not_sync_by_itself() {
    let mut t = Trio::new(0);
    for (node, id) in t.nodes.iter_mut().zip(VOTERS) {
        *node =
            Node::empty(StoreConfig { hibernate_ticks: Some(2), ..StoreConfig::new(id) }, Arc::default(), 11);
        node.create(&VOTERS, INIT_INDEX);
    }
    let leader = t.leader();
    t.propose(leader, 3);
    t.until("the group hibernates", |t| !t.nodes[leader].store.needs_ticks());
    let mut single = Node::single(Arc::default(), INIT_INDEX);
    single.settle();
    for (node, may_wait) in [(&mut t.nodes[leader], false), (&mut single, true)] {
        node.inbox.push(Event::Truncate(vec![(SHARD, INIT_INDEX + 1)]));
        node.step();
        assert!(!node.store.needs_ticks());
        assert_eq!(node.store.waits_only_for(node.pending[0].0), may_wait);
    }
}
