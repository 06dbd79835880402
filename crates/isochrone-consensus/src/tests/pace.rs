//! Large entries and small ones in one log.

use super::*;

const MIB: usize = 1 << 20;

fn large(n: u8) -> Bytes {
    vec![n; MIB].into()
}

fn started() -> Node {
    let mut node = Node::single(Arc::default(), 0);
    node.settle();
    node
}

#[test]
fn a_small_entry_passes_the_large_ones_that_wait() {
    let mut node = started();
    let mut answers: Vec<_> = (1..=8).map(|n| node.handle.propose(SHARD, node.term(), large(n))).collect();
    let mut small = node.propose(b"small");
    node.step();
    let logged: Vec<usize> = node.pending[0].1.entries.iter().map(|(_, e)| e.payload.len()).collect();
    assert_eq!(logged, [MIB, MIB, 5], "what is in front of the small one has a bound");
    for _ in 0..3 {
        node.sync();
        node.step();
    }
    assert!(small.try_recv().unwrap().is_ok());
    assert!(answers[7].try_recv().is_err(), "not yet");
    node.settle();
    assert!(answers.iter_mut().skip(2).all(|a| a.try_recv().unwrap().is_ok()));
    let firsts: Vec<u8> = node.applied().iter().map(|p| p[0]).collect();
    assert_eq!(firsts, [1, 2, b's', 3, 4, 5, 6, 7, 8], "large ones stay in order");
}

#[test]
fn an_entry_above_the_bound_goes_alone() {
    let mut node = started();
    let propose = |n: u8| node.handle.propose(SHARD, node.term(), vec![n; 5 * MIB].into());
    let mut answers = [propose(1), propose(2)];
    node.step();
    assert_eq!(node.pending[0].1.entries.len(), 1);
    node.settle();
    assert!(answers.iter_mut().all(|a| a.try_recv().unwrap().is_ok()));
}

#[test]
fn who_waits_for_a_turn_hears_that_it_will_not_come() {
    let mut node = started();
    let mut answers: Vec<_> = (1..=4).map(|n| node.handle.propose(SHARD, node.term(), large(n))).collect();
    node.step();
    node.inbox.push(Event::Durable(Err("no disk".into())));
    node.step();
    let answers: Vec<_> = answers.iter_mut().map(|a| a.try_recv().unwrap().unwrap_err()).collect();
    assert!(matches!(answers[..2], [ProposeError::Ambiguous(_), ProposeError::Ambiguous(_)]));
    assert_eq!(answers[2..], [ProposeError::NotLeader(SHARD), ProposeError::NotLeader(SHARD)]);
}

#[test]
fn a_step_applies_a_bounded_part_of_a_long_log() {
    let mut node = started();
    for n in 1..=6 {
        drop(node.handle.propose(SHARD, node.term(), large(n)));
    }
    node.settle();
    let mut again = Node::single(node.log.clone(), 0);
    let mut before = 0;
    while before < 6 {
        let jobs = again.step_once().unwrap().jobs;
        jobs.into_iter().for_each(|job| job.run().report(&again.inbox));
        let now = again.applied().len();
        assert!(now <= before + 2, "{now} behind {before}");
        assert!(now > before || !again.pending.is_empty() || again.store.has_work());
        again.sync();
        before = now;
    }
}
