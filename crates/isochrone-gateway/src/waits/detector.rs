//! Ends the deadlocks that have a wait for a table or an advisory lock in them.
//!
//! Each gateway has one task, which sleeps while nobody waits there. Otherwise it gathers the graph in
//! rounds, and ends or moves those of its own waits that [`super::cycles`] chooses. Cycles of row locks alone
//! are broken by the leaseholders (DK1).
//!
//! Invariants
//!   WG2  One victim for one deadlock: the choice depends only on the waits of the deadlock, so all gateways
//!        agree.
//!   WG3  A cycle through the order of a queue has no victim. A waiter is moved ahead instead.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use isochrone_env::Timer;
use isochrone_kv::wait_graph::is_due;
use isochrone_types::{Error, SqlState, time_of};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::cycles::{Remedy, remedies};
use super::{Graph, Kind, gather};
use crate::database::Database;

/// The time between two rounds.
const ROUND: Duration = Duration::from_millis(200);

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
            let began = tables.into_iter().map(time_of).chain(db.advisory().waiting_since());
            let ages = Vec::from_iter(began.map(|since| Duration::from_micros((now - since).max(0) as u64)));
            if ages.is_empty() {
                break;
            }
            if ages.iter().any(|age| is_due(*age, round, ROUND)) {
                end_deadlocks(&db).await;
            }
        }
    }
}

/// Waits for tables are timed by the store's clock, which may be ahead of the wall clock.
fn now(db: &Database) -> i64 {
    db.now().max(time_of(db.store().now()))
}

async fn end_deadlocks(db: &Database) {
    let own_remedies = |graph: &Graph| {
        let all = remedies(graph, now(db)).into_iter();
        Vec::from_iter(all.filter(|(_, ticket, _)| ticket.node == db.store().node()))
    };
    for (pid, ticket, remedy) in gather(db, None).await.confirmed(own_remedies, |_| gather(db, None)).await {
        match (remedy, ticket.kind) {
            (Remedy::Pass, Kind::Advisory) => db.advisory().pass(ticket.number),
            (Remedy::Pass, _) => _ = db.locks().skip_queue(ticket.number),
            (Remedy::Fail(cycle), kind) => {
                tracing::info!(session = pid, cycle, "a deadlock was broken");
                let error = Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected").with_detail(cycle);
                match kind {
                    Kind::Advisory => db.advisory().fail(ticket.number, error),
                    _ => _ = db.locks().abort_wait(ticket.number),
                }
            }
        }
    }
}
