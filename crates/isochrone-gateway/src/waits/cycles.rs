//! What to do about the cycles of a wait graph. This is a pure function, so gateways that see the same waits
//! agree (WG2).
//!
//! Sessions that all lead to each other are one deadlock. If waits for holders are enough to make it, one
//! session fails. Otherwise one is moved ahead in its queue. If cycles remain after that, the next round
//! deals with them.

use std::collections::BTreeSet;

use isochrone_kv::wait_graph::Edges;

use super::{Graph, GraphWait, Kind, Ticket};

/// What becomes of a wait.
pub(super) enum Remedy {
    /// It ends with 40P01. The text describes a cycle that it is in.
    Fail(String),
    /// It passes the earlier waiters.
    Pass,
}

/// The remedies that are due at `now`, each with its session and wait. No wait for a row is among them.
pub(super) fn remedies(graph: &Graph, now: i64) -> Vec<(i32, Ticket, Remedy)> {
    let waits_in = |group: &BTreeSet<i32>| {
        let all = group.iter().flat_map(|pid| graph.waits_of(*pid));
        Vec::from_iter(all.filter(|wait| wait.ticket.kind != Kind::Row))
    };
    let (mut out, deadlocks) = (Vec::new(), graph.components(Edges::Holders));
    for group in &deadlocks {
        let waits = waits_in(group);
        let Some(victim) = first_to_check(&waits, now) else { continue };
        let cycle = graph.cycle_through(victim, Edges::Holders).unwrap_or_default();
        let own = waits.into_iter().filter(|wait| wait.waiter == victim);
        out.extend(own.map(|wait| (victim, wait.ticket, Remedy::Fail(describe(graph, &cycle)))));
    }
    for group in graph.components(Edges::All) {
        let waits = waits_in(&group);
        if deadlocks.iter().any(|d| !d.is_disjoint(&group)) || first_to_check(&waits, now).is_none() {
            continue;
        }
        // One that waits for no holder in the group is out of all its cycles once it is at the head of the
        // queue.
        let only_queued = waits
            .iter()
            .filter(|wait| !graph.blockers(wait.waiter, Edges::Holders).any(|pid| group.contains(&pid)));
        let Some((_, oldest)) = only_queued.map(|wait| (wait.ticket.since, wait.waiter)).min() else {
            continue;
        };
        let own = waits.iter().filter(|wait| wait.waiter == oldest && !wait.earlier.is_empty());
        out.extend(own.map(|wait| (oldest, wait.ticket, Remedy::Pass)));
    }
    out
}

/// The session that would find the cycle in PostgreSQL, if it has by `now`: the first whose
/// `deadlock_timeout` ends after the last of these waits began. For one whose timeout ended before, it runs
/// again from then.
fn first_to_check(waits: &[&GraphWait], now: i64) -> Option<i32> {
    let closed = waits.iter().map(|wait| wait.ticket.since).max()?;
    let check = |wait: &&GraphWait| {
        let Ticket { since, deadlock_timeout, .. } = wait.ticket;
        let timeout = i64::try_from(deadlock_timeout.as_micros()).ok()?;
        let is_late = since.saturating_add(timeout) < closed;
        Some((if is_late { closed } else { since }.saturating_add(timeout), is_late, wait.waiter))
    };
    let (due, _, pid) = waits.iter().filter_map(check).min()?;
    (due <= now).then_some(pid)
}

/// A line for each edge of a cycle.
fn describe(graph: &Graph, cycle: &[i32]) -> String {
    let line = |(from, to): (&i32, &i32)| {
        let wait = graph.waits_of(*from).iter().find(|wait| wait.holders.contains(to))?;
        let lock = match wait.ticket.kind {
            Kind::Table => "a table lock",
            Kind::Advisory => "an advisory lock",
            Kind::Row => "a row lock",
        };
        Some(format!("Process {from} waits for {lock}; blocked by process {to}."))
    };
    Vec::from_iter(cycle.iter().zip(cycle.iter().cycle().skip(1)).filter_map(line)).join("\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use isochrone_base::NodeId;

    use super::Kind::{Advisory, Row, Table};
    use super::*;

    /// A pid, what it waits for, since which millisecond, the holders, and the earlier waiters.
    type Line<'a> = (i32, Kind, i64, &'a [i32], &'a [i32]);

    fn graph(waits: &[Line]) -> Graph {
        Graph::new(waits.iter().map(|&(waiter, kind, since_ms, holders, earlier)| {
            let (since, deadlock_timeout) = (since_ms * 1_000, Duration::from_secs(1));
            let ticket = Ticket { node: NodeId(1), kind, number: 1, since, deadlock_timeout };
            GraphWait { waiter, ticket, holders: holders.to_vec(), earlier: earlier.to_vec() }
        }))
    }

    fn outcome(graph: &Graph, now_ms: i64) -> Vec<String> {
        let word = |remedy| if matches!(remedy, Remedy::Pass) { "passes" } else { "fails" };
        remedies(graph, now_ms * 1_000)
            .into_iter()
            .map(|(pid, _, remedy)| format!("{pid} {}", word(remedy)))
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
        let mut second = impatient.remove(2).remove(0);
        second.ticket.deadlock_timeout = Duration::from_millis(10);
        impatient.add(second);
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
}
