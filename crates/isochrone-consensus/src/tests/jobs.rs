//! Apply jobs and births, with their bounds. The simulator's schedules play them among whole nodes.

use super::*;
use crate::apply::JOBS_BYTES_MAX;

const MIB: usize = 1 << 20;

fn started() -> Node {
    let mut node = Node::single(Arc::default(), 0);
    node.settle();
    node
}

/// Makes the proposals durable, and returns the jobs that follow.
fn jobs(node: &mut Node) -> Vec<Job> {
    let mut jobs = node.step_once().unwrap().jobs;
    node.sync();
    jobs.extend(node.step_once().unwrap().jobs);
    jobs
}

fn status(node: &mut Node) -> BTreeMap<ShardId, GroupStatus> {
    let mut status = node.handle.status();
    node.step();
    status.try_recv().unwrap()
}

#[test]
fn th1_entries_behind_a_job_share_the_next_one() {
    let mut node = started();
    let mut answer = node.propose(b"a");
    let first = jobs(&mut node).remove(0);
    assert!(!node.store.awaits_jobs());
    for payload in [b"b", b"c"] {
        node.propose(payload);
        assert!(jobs(&mut node).is_empty());
    }
    assert!(node.store.awaits_jobs() && !node.store.has_work() && answer.try_recv().is_err());
    first.run().report(&node.inbox);
    assert_eq!(answer.try_recv().unwrap(), Ok(2), "without a step");
    assert_eq!(jobs(&mut node).remove(0).entries.len(), 2);
}

#[test]
fn c6_a_job_that_finishes_after_the_log_failed_acknowledges_nothing() {
    let mut node = started();
    let mut answer = node.propose(b"a");
    let job = jobs(&mut node).remove(0);
    node.handle.log_failed("EIO");
    job.run().report(&node.inbox);
    assert_eq!(answer.try_recv().unwrap(), Err(ProposeError::Ambiguous("EIO".into())));
}

#[test]
fn groups_take_turns_at_the_bound_of_jobs() {
    let mut node = started();
    let shards = Vec::from_iter((100..120).map(ShardId));
    shards.iter().for_each(|s| drop(node.handle.propose(SHARD, 1, format!("split {}", s.0).into())));
    node.settle();
    let propose = |node: &Node, shard| drop(node.handle.propose(shard, 1, vec![1; MIB].into()));
    shards.iter().for_each(|shard| propose(&node, *shard));
    let mut served = Vec::new();
    while served.len() < shards.len() {
        let jobs = jobs(&mut node);
        assert_eq!(jobs.len(), JOBS_BYTES_MAX / MIB);
        assert!(node.store.awaits_jobs() && !node.store.has_work());
        for job in jobs {
            served.push(job.shard());
            propose(&node, job.shard());
            job.run().report(&node.inbox);
        }
    }
    assert_eq!(served[..shards.len()], shards);
}

#[test]
fn a_birth_waits_for_the_removal_of_a_blank_replica() {
    const RIGHT: ShardId = ShardId(8);
    let mut node = started();
    node.handle.expect(RIGHT);
    node.propose(b"split 8");
    let finished = jobs(&mut node).remove(0).run();
    let mut removed = node.handle.dissolve(RIGHT);
    let (mut events, mut out) = (Vec::new(), Output::default());
    node.inbox.drain(&mut events);
    node.store.step(node.now, &mut events, &mut out).unwrap();
    finished.report(&node.inbox);
    node.settle();
    assert!(!status(&mut node).contains_key(&RIGHT));
    out.removals.remove(0).start(&node.inbox);
    node.settle();
    assert_eq!(removed.try_recv().unwrap(), Ok(()));
    assert!(status(&mut node)[&RIGHT].leading);
}
