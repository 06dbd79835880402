//! Starts the parts of one fragment, at this node or at others, and knows how many each node can take.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, NodeId, task, version};
use isochrone_gateway::database::Database;
use isochrone_kv::{BoxFuture, ReadAs};
use isochrone_plan::node::{Node, NodeOp};
use isochrone_sched::Activity;

use super::fragment::Fragment;
use super::messages::{self, Job, PART_WAIT_MAX, Reply, Request};
use super::worker::{self, Answer, Running};
use super::{Assignment, codec};
use crate::Exec;

/// A node gets no more parts after so many have failed there in a row.
const FAILURES_MAX: u32 = 3;

/// How a part has ended.
pub(super) enum Outcome {
    Done(Box<Answer>),
    /// It met an error, or the snapshot would have to move.
    Failed,
    /// Its node does not answer, or cannot run the fragment.
    Lost,
}

/// What is known of a node.
#[derive(Default)]
struct Peer {
    running: usize,
    /// 0 until it has answered. Then it has the fragment.
    processors: usize,
    failures: u32,
}

/// See the module.
pub(super) struct Dispatch {
    db: Arc<Database>,
    pub fragment: Arc<Fragment>,
    /// Other nodes know the fragment by this number.
    id: u64,
    /// `Some(None)`: it stays at this node.
    encoded: Option<Option<(Bytes, Account)>>,
    peers: BTreeMap<NodeId, Peer>,
}

impl Dispatch {
    pub fn new(db: Arc<Database>, fragment: Fragment, x: &Exec<'_>) -> Dispatch {
        let here = Peer { processors: db.processors().count(), ..Peer::default() };
        let peers = BTreeMap::from([(db.store().node(), here)]);
        Dispatch { db, fragment: Arc::new(fragment), id: (x.eval.random)(), encoded: None, peers }
    }

    pub fn here(&self) -> NodeId {
        self.db.store().node()
    }

    /// `None` if it would save nothing, or must not leave this node.
    fn encode(&self, x: &Exec<'_>) -> Option<(Bytes, Account)> {
        let is_bare = matches!(&self.fragment.root().op, NodeOp::Scan(scan) if scan.filter.is_none());
        let is_allowed = x.eval.settings.pushdown_after_rows > 0 && x.txn.has_version(version::FRAGMENTS);
        if is_bare || !is_allowed || self.may_carry_pinned_rows(x) {
            return None;
        }
        let (bytes, mut memory) = (codec::encode(&self.fragment)?, x.activity.account());
        memory.grow(bytes.len()).ok().map(|()| (bytes, memory))
    }

    /// Rows of a pinned table go to the gateway that asks for them, and to no third node. Joins, subqueries and
    /// an index that leads to rows could take them there.
    fn may_carry_pinned_rows(&self, x: &Exec<'_>) -> bool {
        (reads_other_keys(self.fragment.root()) || !x.plan.subs.is_empty() || x.plan.outers > 0)
            && x.catalog.names().is_none_or(|names| self.db.pins_any(&names.snapshot, x.plan.tables()))
    }

    /// The node that runs a part whose rows lie at `wanted`, if it has room for one more.
    pub fn free_node(&mut self, wanted: NodeId, x: &Exec<'_>) -> Option<NodeId> {
        if wanted != self.here() && self.encoded.is_none() {
            self.encoded = Some(self.encode(x));
        }
        let is_usable = matches!(self.encoded, Some(Some(_)))
            && self.peers.get(&wanted).is_none_or(|peer| peer.failures < FAILURES_MAX);
        let node = if is_usable { wanted } else { self.here() };
        // One more than it has processors, so that none idles while an answer travels.
        self.peers.get(&node).is_none_or(|peer| peer.running <= peer.processors).then_some(node)
    }

    /// The work of a part, for a task of its own.
    pub fn start(
        &mut self,
        node: NodeId,
        who: ReadAs,
        part: Assignment,
        x: &Exec<'_>,
    ) -> (Running, BoxFuture<'static, Outcome>) {
        let (db, fragment, memory) = (self.db.clone(), self.fragment.clone(), x.activity.account());
        let (activity, is_here) = (Activity::detached(db.env()), node == self.here());
        let running = Running(activity.clone());
        let peer = self.peers.entry(node).or_default();
        peer.running += 1;
        let Some(Some((body, _))) = self.encoded.as_ref().filter(|_| !is_here) else {
            let work = async move {
                let work = worker::run(&db, &fragment, who, part, &activity, memory);
                let answer = db.processors().run_part(&activity, work).await;
                answer.map_or(Outcome::Failed, |answer| Outcome::Done(Box::new(answer)))
            };
            return (running, Box::pin(work));
        };
        let job = Job { fragment: self.id, who, part, body: (peer.processors == 0).then(|| body.clone()) };
        let body = body.clone();
        let work = async move {
            let Some(reply) = ask(&db, node, job.clone(), body).await else { return Outcome::Lost };
            let Reply::Done(bytes) = reply else { return Outcome::Failed };
            let decode = async { messages::decode_answer(bytes, &job, fragment.width(), memory) };
            let answer = db.processors().run_part(&activity, decode).await;
            answer.map_or(Outcome::Failed, |answer| Outcome::Done(Box::new(answer)))
        };
        (running, Box::pin(work))
    }

    /// A part that was started at this node has ended.
    pub fn ended(&mut self, node: NodeId, outcome: &Outcome) {
        let peer = self.peers.entry(node).or_default();
        peer.running -= 1;
        match outcome {
            Outcome::Done(answer) => (peer.processors, peer.failures) = (answer.processors.max(1), 0),
            Outcome::Failed => peer.failures += 1,
            Outcome::Lost => peer.failures = FAILURES_MAX,
        }
    }
}

/// Does it need rows that lie outside the range of its part?
fn reads_other_keys(node: &Node) -> bool {
    match &node.op {
        NodeOp::HashJoin { .. } | NodeOp::LoopJoin { .. } | NodeOp::LookupJoin { .. } => true,
        NodeOp::Scan(scan) => scan.index > 0 && !scan.covering,
        _ => node.inputs().into_iter().any(reads_other_keys),
    }
}

/// Sends a job, and the fragment after it if the node has forgotten that. `None`: see [`Outcome::Lost`].
async fn ask(db: &Database, node: NodeId, mut job: Job, body: Bytes) -> Option<Reply> {
    loop {
        let (store, has_body) = (db.store(), job.body.is_some());
        let request = messages::encode(store.now(), &Request::Run(job.clone()))?;
        let (clock, reply) = messages::decode(store.ask_in_bulk(node, request, PART_WAIT_MAX).await.ok()?)?;
        // X8 relies on the clock of every node that has answered a read.
        store.update_clock(clock).ok()?;
        match reply {
            Reply::Unknown if !has_body => job.body = Some(body.clone()),
            Reply::Unknown | Reply::Declined => return None,
            Reply::Done(_) | Reply::Failed => return Some(reply),
        }
    }
}

impl Drop for Dispatch {
    /// Stops the parts at other nodes, and frees the fragment there. If the message is lost, that follows later.
    fn drop(&mut self) {
        let others = self.peers.keys().copied().filter(|node| *node != self.here());
        for node in others.filter(|_| tokio::runtime::Handle::try_current().is_ok()) {
            let (store, fragment) = (self.db.store().clone(), self.id);
            let Some(request) = messages::encode(store.now(), &Request::Release { fragment }) else {
                continue;
            };
            task::spawn(async move {
                let _or_expires = store.ask_in_bulk(node, request, PART_WAIT_MAX).await;
            });
        }
    }
}
