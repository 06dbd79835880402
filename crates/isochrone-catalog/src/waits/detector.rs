//! Ends the deadlocks that have a wait for a table or an advisory lock in them.
//!
//! Each gateway has one task, which sleeps while nobody waits there. Otherwise it gathers the graph in
//! rounds, and ends or moves those of its own waits that [`super::cycles`] chooses. Cycles of row locks alone
//! are broken by the leaseholders (DK1).
//!
//! Invariants
//!   WG1  No victim without a deadlock. The graph is gathered a second time, and only edges count that both
//!        have under the same ticket. A session that stays in one wait gives up no lock, so all edges of such
//!        a cycle were there together.
//!   WG2  One victim for one deadlock: the choice depends only on the waits of the deadlock, so all gateways
//!        agree.
//!   WG3  A cycle through the order of a queue has no victim. A waiter is moved ahead instead.
//!
//! Nothing is remembered between rounds: what a lost answer hides, a later round finds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use isochrone_env::Timer;
use isochrone_types::{Error, SqlState};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::cycles::{Remedy, remedies};
use super::{Graph, Kind, since_2000};
use crate::database::Database;

/// The time between two rounds, and the age from which a wait causes them. Nearly all waits end sooner.
const ROUND: Duration = Duration::from_millis(200);
/// Waits that are older than this cause only every [`SELDOM`]th round.
const YOUNG: Duration = Duration::from_secs(3);
const SELDOM: u64 = 5;

/// The task of one gateway. It ends when this is dropped.
#[derive(Default)]
pub(crate) struct Detector(OnceLock<JoinSet<()>>);

impl Detector {
    /// Starts the task, unless it runs or there is no runtime yet.
    pub fn start(&self, db: &Arc<Database>) {
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        self.0.get_or_init(|| {
            JoinSet::from_iter([run(Arc::downgrade(db), db.locks().wait_began().clone(), db.timer().clone())])
        });
    }
}

async fn run(db: Weak<Database>, wait_began: Arc<Notify>, timer: Arc<dyn Timer>) {
    loop {
        wait_began.notified().await;
        for round in 1_u64.. {
            timer.sleep(ROUND).await;
            let Some(db) = db.upgrade() else { return };
            let (now, tables) = (now(&db), db.locks().waiting_since());
            let began = tables.into_iter().map(since_2000).chain(db.advisory().waiting_since());
            let ages = Vec::from_iter(began.map(|since| Duration::from_micros((now - since).max(0) as u64)));
            if ages.is_empty() {
                break;
            }
            if ages.iter().any(|age| *age >= ROUND && (*age < YOUNG || round.is_multiple_of(SELDOM))) {
                end_deadlocks(&db).await;
            }
        }
    }
}

/// Waits for tables are timed by the store's clock, which may be ahead of the wall clock.
fn now(db: &Database) -> i64 {
    db.now().max(since_2000(db.store().now()))
}

async fn end_deadlocks(db: &Database) {
    let (here, mut graph) = (db.store().node(), Graph::gather(db).await);
    if isochrone_base::bank::has("wait-graph-lacks-rows") {
        graph.waits.retain(|(_, wait)| wait.kind != Kind::Row);
    }
    if !remedies(&graph, now(db)).iter().any(|(node, ..)| *node == here) {
        return;
    }
    keep_confirmed(&mut graph, &Graph::gather(db).await);
    for (_, wait, remedy) in remedies(&graph, now(db)).into_iter().filter(|(node, ..)| *node == here) {
        match (remedy, wait.kind) {
            (Remedy::Pass, Kind::Advisory) => db.advisory().pass(wait.ticket),
            (Remedy::Pass, _) => _ = db.locks().skip_queue(wait.ticket),
            (Remedy::Fail(cycle), kind) => {
                tracing::info!(session = wait.pid, cycle, "a deadlock was broken");
                let error = Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected").with_detail(cycle);
                match kind {
                    Kind::Advisory => db.advisory().fail(wait.ticket, error),
                    _ => _ = db.locks().abort_wait(wait.ticket),
                }
            }
        }
    }
}

/// Keeps the edges that a later graph has as well (WG1).
fn keep_confirmed(graph: &mut Graph, later: &Graph) {
    let later = later.waits.iter().map(|(node, wait)| ((*node, wait.pid, wait.kind, wait.ticket), wait));
    let later = BTreeMap::from_iter(later);
    graph.waits.retain_mut(|(node, wait)| {
        let Some(later) = later.get(&(*node, wait.pid, wait.kind, wait.ticket)) else { return false };
        for (was, is) in [(&mut wait.holders, &later.holders), (&mut wait.earlier, &later.earlier)] {
            let is = BTreeSet::from_iter(is);
            was.retain(|pid| is.contains(pid));
        }
        true
    });
}

#[cfg(test)]
mod tests {
    use super::super::cycles::tests::{graph, outcome};
    use super::*;

    #[test]
    fn a_cycle_counts_only_if_the_same_waits_make_it_twice() {
        let cycle = || graph(&[(1, Kind::Table, 0, &[2], &[]), (2, Kind::Row, 0, &[1], &[])]);
        let confirmed_by = |later: &Graph| {
            let mut first = cycle();
            keep_confirmed(&mut first, later);
            outcome(&first, 5_000)
        };
        assert_eq!(confirmed_by(&cycle()), ["1 fails"]);
        let (mut waits_anew, mut other_holder) = (cycle(), cycle());
        waits_anew.waits[1].1.ticket += 1;
        other_holder.waits[0].1.holders = vec![3];
        for later in [waits_anew, other_holder, Graph::default()] {
            assert!(confirmed_by(&later).is_empty());
        }
    }
}
