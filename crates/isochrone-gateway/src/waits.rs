//! The waits of sessions in the [`wait_graph`]: for row, table and advisory locks, over all nodes.
//!
//!     every gateway ──▶ its sessions and transactions, its waits for tables and advisory locks ─┐
//!     leaseholders  ──▶ the waits of those transactions for rows ───────────────────────────────┴─▶ Graph
//!
//! The graph is kept nowhere. It is gathered for `pg_blocking_pids`, and by the [`Detector`] of a gateway
//! that has waiters. Its parts are of different moments, and those of a gateway that does not answer are
//! missing.

mod cycles;
mod detector;
pub(crate) mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::{NodeId, TxnId, bank};
use isochrone_kv as kv;
use isochrone_kv::wait_graph::{self, Edges, Reach, WaitGraph};
use isochrone_sched::{self as sched, Activity, SessionEntry, State};
use isochrone_types::{Error, SqlState, time_of};

pub(crate) use self::detector::Detector;
use crate::advisory::Tag;
use crate::database::Database;
use crate::locks::LockEntry;
use crate::sessions::{self, Gathered, Request};

/// The earlier waiters that a wait names: the first of the queue. Without a bound, a queue has quadratically
/// many edges.
pub(crate) const EARLIER_MAX: usize = 100;
/// A gateway with more table and advisory locks than this refuses to list them.
const LOCKS_MAX: usize = 500_000;
/// Chains of waits for rows are followed this far.
const ROW_LEVELS_MAX: usize = 64;

/// What a gateway's lock is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Object {
    /// A table, a view or a sequence.
    Relation {
        /// The oid of its database.
        database: u32,
        /// Its oid.
        oid: u32,
    },
    /// The numbers of an advisory lock.
    Advisory(Tag),
}

/// A table or advisory lock that is held or waited for.
#[derive(Debug)]
pub struct Lock {
    /// What it is on.
    pub object: Object,
    /// Whose it is.
    pub pid: i32,
    /// PostgreSQL's name of its mode.
    pub mode: String,
    /// In microseconds since 2000; `None` if it is held.
    pub waiting_since: Option<i64>,
}

/// The kinds of locks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    Table,
    Advisory,
    Row,
}

/// A session's wait at one node. A session that wants a table everywhere may have several.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    pub pid: i32,
    pub kind: Kind,
    /// Tells it from the other waits of its kind at its node.
    pub ticket: u64,
    /// When it began, in microseconds since 2000. It is not known for rows.
    pub since: i64,
    /// The sessions that must give up a lock before it can go on.
    pub holders: Vec<i32>,
    /// The sessions that are only ahead in the queue. It can be moved past them.
    pub earlier: Vec<i32>,
}

/// What the graph needs to know of a session.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub pid: i32,
    pub txn: Option<TxnId>,
    pub state: State,
    /// It does not wait for its client.
    pub is_active: bool,
    pub deadlock_timeout: Duration,
}

impl Member {
    fn of(session: &SessionEntry) -> Member {
        let &SessionEntry { pid, txn, state, deadlock_timeout, .. } = session;
        let is_active = !matches!(session.wait, Some((sched::Wait::ClientRead, _)));
        Member { pid, txn, state, is_active, deadlock_timeout }
    }
}

/// One gateway's part of the graph.
#[derive(Debug)]
pub(crate) struct Report {
    pub members: Vec<Member>,
    pub waits: Vec<Wait>,
}

/// Identifies a wait in the cluster, with what decides whether it is a victim.
#[derive(Clone, Copy, PartialEq)]
struct Ticket {
    /// The node that keeps it.
    node: NodeId,
    kind: Kind,
    number: u64,
    since: i64,
    deadlock_timeout: Duration,
}

/// Its vertices are pids.
type Graph = WaitGraph<i32, Ticket>;
type GraphWait = wait_graph::Wait<i32, Ticket>;

/// The sessions of the cluster, each with its gateway.
struct Members(BTreeMap<i32, (NodeId, Member)>);

impl Members {
    /// Joins the gateways' reports.
    fn with_graph(reports: Vec<(NodeId, Report)>) -> (Members, Graph) {
        let (mut members, mut waits) = (Members(BTreeMap::new()), Vec::new());
        for (node, report) in reports {
            members.0.extend(report.members.into_iter().map(|member| (member.pid, (node, member))));
            waits.extend(report.waits.into_iter().map(|wait| (node, wait)));
        }
        let is = |pid: &i32, test: &dyn Fn(&Member) -> bool| members.0.get(pid).is_some_and(|(_, m)| test(m));
        // Requests and locks whose release is only under way are left out.
        let graph = Graph::new(waits.into_iter().filter_map(|(node, mut wait)| {
            let outlasts_transactions = wait.kind == Kind::Advisory;
            wait.holders
                .retain(|pid| is(pid, &|m| outlasts_transactions || m.is_active || m.state != State::Idle));
            wait.earlier.retain(|pid| is(pid, &|m| m.is_active));
            members.graph_wait(node, wait)
        }));
        (members, graph)
    }

    fn active(&self, pid: i32) -> Option<&(NodeId, Member)> {
        self.0.get(&pid).filter(|(_, member)| member.is_active)
    }

    fn graph_wait(&self, node: NodeId, wait: Wait) -> Option<GraphWait> {
        let Wait { pid, kind, ticket: number, since, holders, earlier } = wait;
        let ticket =
            Ticket { node, kind, number, since, deadlock_timeout: self.active(pid)?.1.deadlock_timeout };
        Some(GraphWait { waiter: pid, ticket, holders, earlier })
    }

    /// The waits of these sessions for rows.
    async fn row_waits(&self, db: &Database, of: Vec<i32>) -> Vec<GraphWait> {
        let txn_of = |pid| self.active(pid).and_then(|(node, member)| Some((member.txn?, *node)));
        let txns = BTreeMap::from_iter(of.into_iter().filter_map(txn_of));
        if txns.is_empty() {
            return Vec::new();
        }
        let waits = db.store().row_waits(txns).await;
        let owners =
            BTreeMap::from_iter(self.0.values().filter_map(|(node, m)| Some((m.txn?, (*node, m.pid)))));
        let of_session = |wait: kv::RowWait| {
            let (&(node, pid), kind, ticket) = (owners.get(&wait.txn)?, Kind::Row, wait.ticket);
            // The queues of rows cannot be reordered, so those who are ahead count as holders.
            let holders = wait.blockers.iter().filter_map(|txn| Some(owners.get(txn)?.1)).collect();
            self.graph_wait(node, Wait { pid, kind, ticket, since: 0, holders, earlier: Vec::new() })
        };
        waits.into_iter().filter_map(of_session).collect()
    }
}

/// The waits for tables and advisory locks, one more that no gateway reports, and those waits for rows that
/// all these lead to.
async fn gather(db: &Database, unreported: Option<GraphWait>) -> Graph {
    let (members, mut graph) =
        Members::with_graph(sessions::gather(db, &Request::Waits { of: None }).await.items);
    if let Some(wait) = unreported {
        graph.add(wait);
    }
    if !bank::has("wait-graph-lacks-rows") {
        let reach = Reach { edges: Edges::All, levels_max: ROW_LEVELS_MAX, vertices_max: usize::MAX };
        graph.follow(reach, |pids| members.row_waits(db, pids)).await;
    }
    graph
}

/// Whether a session that waits for the end of these others' transactions waits for itself.
pub(crate) async fn closes_cycle(db: &Database, pid: i32, holders: Vec<i32>) -> bool {
    let (node, deadlock_timeout) = (db.store().node(), Duration::ZERO);
    let ticket = Ticket { node, kind: Kind::Table, number: 0, since: 0, deadlock_timeout };
    let wait = GraphWait { waiter: pid, ticket, holders, earlier: Vec::new() };
    gather(db, Some(wait)).await.cycle_through(pid, Edges::All).is_some()
}

/// The sessions that keep this one from getting a lock, in order. `client` is warned of gateways that do not
/// answer.
pub fn blockers<'a>(db: &'a Database, pid: i32, client: &'a Activity) -> kv::BoxFuture<'a, Vec<i32>> {
    Box::pin(async move {
        // Monitors ask about every session, and most of them are idle.
        match sessions::find(db, pid).await {
            Ok(Some(session)) if Member::of(&session).is_active => {}
            Ok(_) => return Vec::new(),
            Err(missing) => {
                missing.warn(client);
                return Vec::new();
            }
        }
        let reports = sessions::gather(db, &Request::Waits { of: Some(pid) }).await;
        reports.warn(client);
        let (members, mut graph) = Members::with_graph(reports.items);
        if graph.waits_of(pid).is_empty() {
            graph = Graph::new(members.row_waits(db, vec![pid]).await);
        }
        Vec::from_iter(BTreeSet::from_iter(graph.blockers(pid, Edges::All)))
    })
}

/// Did a wait for a table or an advisory lock end in a deadlock? Unlike that of rows, its error has a detail.
pub(crate) fn is_deadlock(error: &Error) -> bool {
    error.sqlstate == SqlState::DEADLOCK_DETECTED && error.detail.is_some()
}

/// The table and advisory locks of all sessions.
pub async fn locks(db: &Database) -> Gathered<Lock> {
    sessions::gather(db, &Request::Locks).await
}

/// Those of this gateway's sessions.
pub(crate) fn locks_here(db: &Database) -> Result<Vec<Lock>, String> {
    let lock = |entry: LockEntry| Lock {
        object: Object::Relation { database: entry.relation.database, oid: entry.relation.oid },
        pid: entry.pid,
        mode: entry.mode.name().to_string(),
        waiting_since: (!entry.granted).then(|| time_of(entry.since)),
    };
    // A strong lock is at every gateway; that of its session knows whether it is granted at all of them.
    let tables = db.locks().list().into_iter().filter(|entry| db.sessions().get(entry.pid).is_some());
    let all = Vec::from_iter(tables.map(lock).chain(db.advisory().locks()));
    if all.len() > LOCKS_MAX { Err(format!("it has {} locks, too many to list", all.len())) } else { Ok(all) }
}

/// This gateway's part of the graph, with all its waits or with those of one session.
pub(crate) async fn report(db: &Database, of: Option<i32>) -> Result<Report, kv::Error> {
    let mut waits = db.advisory().waits(of).await?;
    let tables = db.locks().waits().into_iter().filter(|entry| of.is_none_or(|pid| pid == entry.pid));
    waits.extend(tables.map(|LockEntry { pid, ticket, since, holders, mut ahead, .. }| {
        ahead.truncate(EARLIER_MAX);
        Wait { pid, kind: Kind::Table, ticket, since: time_of(since), holders, earlier: ahead }
    }));
    Ok(Report { members: db.sessions().list().iter().map(Member::of).collect(), waits })
}
