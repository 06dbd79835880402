//! What to do about the cycles of a wait graph. This is a pure function, so gateways that see the same waits
//! agree (WG2).
//!
//! Sessions that all lead to each other are one deadlock. If waits for holders are enough to make it, one
//! session fails. Otherwise one is moved ahead in its queue. If cycles remain after that, the next round
//! deals with them.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::NodeId;

use super::{Graph, Kind, Wait};

/// What becomes of a wait.
#[derive(Clone)]
pub(super) enum Remedy {
    /// It ends with 40P01. The text describes a cycle that it is in.
    Fail(String),
    /// It passes the earlier waiters.
    Pass,
}

/// From each waiting session to those that it waits for.
type Edges = BTreeMap<i32, BTreeSet<i32>>;

/// The remedies that are due at `now`, each with its wait and the node that keeps it. No wait for a row is
/// among them.
pub(super) fn remedies(graph: &Graph, now: i64) -> Vec<(NodeId, &Wait, Remedy)> {
    let (mut to_holders, mut to_all) = (Edges::new(), Edges::new());
    for (_, wait) in &graph.waits {
        to_holders.entry(wait.pid).or_default().extend(&wait.holders);
        to_all.entry(wait.pid).or_default().extend(wait.blockers());
    }
    let waits_in = |group: &BTreeSet<i32>| {
        Vec::from_iter(
            graph.waits.iter().filter(|(_, wait)| wait.kind != Kind::Row && group.contains(&wait.pid)),
        )
    };
    let (mut out, deadlocks) = (Vec::new(), components(&to_holders));
    for group in &deadlocks {
        let waits = waits_in(group);
        let Some(victim) = first_to_check(graph, &waits, now) else { continue };
        let remedy = Remedy::Fail(describe(graph, &cycle_through(&to_holders, victim)));
        let own = waits.into_iter().filter(|(_, wait)| wait.pid == victim);
        out.extend(own.map(|(node, wait)| (*node, wait, remedy.clone())));
    }
    for group in components(&to_all).iter().filter(|group| deadlocks.iter().all(|d| d.is_disjoint(group))) {
        let waits = waits_in(group);
        // One that waits for no holder in the group is out of all its cycles once it is at the head of the
        // queue.
        let only_queued =
            waits.iter().map(|(_, wait)| wait).filter(|wait| to_holders[&wait.pid].is_disjoint(group));
        let Some(oldest) = only_queued.min_by_key(|wait| (wait.since, wait.pid)) else { continue };
        if first_to_check(graph, &waits, now).is_some() {
            let own = waits.iter().filter(|(_, wait)| wait.pid == oldest.pid && !wait.earlier.is_empty());
            out.extend(own.map(|(node, wait)| (*node, wait, Remedy::Pass)));
        }
    }
    out
}

/// The session that would find the cycle in PostgreSQL, if it has by `now`: the first whose
/// `deadlock_timeout` ends after the last of these waits began. For one whose timeout ended before, it runs
/// again from then.
fn first_to_check(graph: &Graph, waits: &[&(NodeId, Wait)], now: i64) -> Option<i32> {
    let closed = waits.iter().map(|(_, wait)| wait.since).max()?;
    let check = |wait: &Wait| {
        let timeout = i64::try_from(graph.members.get(&wait.pid)?.1.deadlock_timeout.as_micros()).ok()?;
        let is_late = wait.since.saturating_add(timeout) < closed;
        Some((if is_late { closed } else { wait.since }.saturating_add(timeout), is_late, wait.pid))
    };
    let (due, _, pid) = waits.iter().filter_map(|(_, wait)| check(wait)).min()?;
    (due <= now).then_some(pid)
}

/// The strongly connected components of more than one session, by Kosaraju's algorithm.
fn components(edges: &Edges) -> Vec<BTreeSet<i32>> {
    let (mut finished, mut seen) = (Vec::new(), BTreeSet::new());
    for (start, next) in edges {
        let mut path = Vec::from_iter(seen.insert(*start).then(|| (*start, next.iter())));
        while let Some((at, next)) = path.last_mut() {
            match next.next() {
                Some(to) => {
                    path.extend(edges.get(to).filter(|_| seen.insert(*to)).map(|next| (*to, next.iter())))
                }
                None => {
                    finished.push(*at);
                    path.pop();
                }
            }
        }
    }
    let mut backwards = BTreeMap::<i32, Vec<i32>>::new();
    for (from, next) in edges {
        next.iter().for_each(|to| backwards.entry(*to).or_default().push(*from));
    }
    let mut out = Vec::new();
    for start in finished.into_iter().rev() {
        let (mut group, mut todo) = (BTreeSet::new(), vec![start]);
        while let Some(at) = todo.pop() {
            if seen.remove(&at) {
                group.insert(at);
                todo.extend(backwards.get(&at).into_iter().flatten());
            }
        }
        out.extend((group.len() > 1).then_some(group));
    }
    out
}

/// A shortest cycle through a session, beginning with it.
fn cycle_through(edges: &Edges, start: i32) -> Vec<i32> {
    let (mut came_from, mut todo) = (BTreeMap::new(), std::collections::VecDeque::from([start]));
    while let Some(at) = todo.pop_front() {
        for to in edges.get(&at).into_iter().flatten() {
            if !came_from.contains_key(to) {
                came_from.insert(*to, at);
                todo.push_back(*to);
            }
        }
    }
    let before = |pid: &i32| came_from.get(pid).copied().filter(|before| *before != start);
    let mut cycle = Vec::from_iter(std::iter::successors(Some(start), before));
    cycle[1..].reverse();
    cycle
}

/// A line for each edge of a cycle.
fn describe(graph: &Graph, cycle: &[i32]) -> String {
    let line = |(from, to): (&i32, &i32)| {
        let (_, wait) =
            graph.waits.iter().find(|(_, wait)| wait.pid == *from && wait.holders.contains(to))?;
        let lock = match wait.kind {
            Kind::Table => "a table lock",
            Kind::Advisory => "an advisory lock",
            Kind::Row => "a row lock",
        };
        Some(format!("Process {from} waits for {lock}; blocked by process {to}."))
    };
    Vec::from_iter(cycle.iter().zip(cycle.iter().cycle().skip(1)).filter_map(line)).join("\n")
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use isochrone_sched::State;
    use proptest::prelude::*;

    use super::super::Member;
    use super::Kind::{Advisory, Row, Table};
    use super::*;

    /// A pid, what it waits for, since which millisecond, the holders, and the earlier waiters.
    type Line<'a> = (i32, Kind, i64, &'a [i32], &'a [i32]);

    pub fn graph(waits: &[Line]) -> Graph {
        let mut graph = Graph::default();
        for &(pid, kind, since_ms, holders, earlier) in waits {
            let deadlock_timeout = Duration::from_secs(1);
            let member = Member { pid, txn: None, state: State::Active, is_active: true, deadlock_timeout };
            let (since, holders, earlier) = (since_ms * 1_000, holders.to_vec(), earlier.to_vec());
            graph.members.insert(pid, (NodeId(1), member));
            graph.waits.push((NodeId(1), Wait { pid, kind, ticket: 1, since, holders, earlier }));
        }
        graph
    }

    pub fn outcome(graph: &Graph, now_ms: i64) -> Vec<String> {
        let word = |remedy| if matches!(remedy, Remedy::Pass) { "passes" } else { "fails" };
        remedies(graph, now_ms * 1_000)
            .into_iter()
            .map(|(_, w, remedy)| format!("{} {}", w.pid, word(remedy)))
            .collect()
    }

    #[test]
    fn the_victim_is_the_first_whose_timeout_ends_in_the_deadlock() {
        let two = |second_ms| graph(&[(1, Table, 0, &[2], &[]), (2, Advisory, second_ms, &[1], &[])]);
        assert!(outcome(&two(300), 999).is_empty());
        assert_eq!(outcome(&two(300), 1_000), ["1 fails"]);
        assert!(outcome(&two(5_000), 5_999).is_empty());
        assert_eq!(outcome(&two(5_000), 6_000), ["2 fails"]);
        let mut impatient = two(300);
        impatient.members.get_mut(&2).unwrap().1.deadlock_timeout = Duration::from_millis(10);
        assert_eq!(outcome(&impatient, 310), ["2 fails"]);
    }

    #[test]
    fn bystanders_and_waiters_for_rows_are_no_victims() {
        let mixed = graph(&[
            (9, Table, 0, &[2], &[]),
            (1, Row, 0, &[2], &[]),
            (2, Table, 50, &[3], &[9]),
            (3, Row, 0, &[1], &[]),
        ]);
        assert_eq!(outcome(&mixed, 9_000), ["2 fails"]);
        let Remedy::Fail(text) = &remedies(&mixed, i64::MAX)[0].2 else { panic!("it fails") };
        let lines = [
            "Process 2 waits for a table lock; blocked by process 3.",
            "Process 3 waits for a row lock; blocked by process 1.",
            "Process 1 waits for a row lock; blocked by process 2.",
        ];
        assert_eq!(*text, lines.join("\n"));
        assert!(outcome(&graph(&[(1, Row, 0, &[2], &[]), (2, Row, 0, &[1], &[])]), 9_000).is_empty());
    }

    #[test]
    fn a_cycle_through_a_queue_is_reordered() {
        let soft = graph(&[
            (3, Table, 0, &[1], &[]),
            (4, Table, 1, &[2], &[]),
            (1, Table, 2, &[], &[4]),
            (2, Table, 3, &[], &[3]),
        ]);
        assert!(outcome(&soft, 999).is_empty());
        assert_eq!(outcome(&soft, 1_000), ["1 passes"]);
    }

    proptest! {
        #[test]
        fn components_are_those_who_reach_each_other(pairs in prop::collection::vec((0..8, 0..8), 0..20)) {
            let mut edges = Edges::new();
            pairs.iter().for_each(|(from, to)| _ = edges.entry(*from).or_default().insert(*to));
            let reaches = |from: i32, to: i32| {
                let step = |at: BTreeSet<i32>, _| {
                    &at | &pairs.iter().filter(|p| at.contains(&p.0)).map(|p| p.1).collect()
                };
                (0..8).fold(BTreeSet::from([from]), step).contains(&to)
            };
            let group = |a| BTreeSet::from_iter((0..8).filter(|b| reaches(a, *b) && reaches(*b, a)));
            let groups = BTreeSet::from_iter((0..8).map(group).filter(|group| group.len() > 1));
            prop_assert_eq!(BTreeSet::from_iter(components(&edges)), groups);
        }
    }
}
