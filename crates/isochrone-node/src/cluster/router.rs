//! Routes requests to leaseholders: a [`ShardClient`] over this node's shards and the network.
//!
//!     request for a key ──▶ a read that the replica here can answer (R6)? else: led here? ──yes──▶ LocalShards, on this thread
//!                              │ no
//!                              ▼
//!                     a read that a replica in this region may answer? (`nearby`)
//!                              │ no
//!                              ▼
//!                     the leader, as far as known ──▶ "ask node 2" ──▶ node 2 ...   (at most HOPS_MAX)
//!
//! Where a key lives is known from the replicas here; for other keys a node keeps what it heard
//! ([`Routes`]). Both may be old: every node checks for itself what it serves, a wrong address costs a hop.
//!
//! Requests for locks at other nodes, and their grants, are recorded in the ledger (`lock_ledger`).
//!
//! One call here is one attempt. It answers `NotServed` (nothing was done) or `Ambiguous` (no answer to something that
//! may have been done), and the coordinator above repeats it within its bounds.

mod follow_ups;
mod nearby;
mod reads;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::row::ColumnSet;
use isochrone_base::sync::{read, write};
use isochrone_base::{Bytes, Key, KeyRange, NodeId, RangeSet, ShardId, Timestamp, TxnId, bank, version};
use isochrone_clock::Hlc;
use isochrone_net::{CallError, Lane, Network};
use isochrone_placement::Descriptor;
use isochrone_shard::LocalShards;
use isochrone_shard::api::{
    AnchorReply, Answers, BoxFuture, Computed, Decision, Error, Fix, FollowUp, LockIf, LockMode, Locked,
    LockedRow, Lookups, Observation, Page, Piece, PieceId, Prepared, ReadAs, ReadSpan, Record, Seen,
    ShardClient,
};
use isochrone_shard::reads::changes::{ChangePage, ChangeRequest};
use isochrone_shard::reads::grants::{Grant, PendingGrant};
use isochrone_shard::wire::{Request, Response};

pub(super) use self::nearby::Nearby;
use self::reads::Reading;
use super::healing::stalls::Stalls;
use super::lock_ledger::{LockLedger, released_by};
use super::message::{HeldLock, Kind, Message, Wait};
use super::observer::Observer;
use super::routes::{ROUTES_MAX, Routes, descriptor};
use super::sampler::Sampler;

/// Nodes asked for one request before it is "not served".
const HOPS_MAX: usize = 4;
/// A request for a lock that is answered later than this has waited in a queue.
const QUEUED_AFTER_NS: u64 = 500_000_000;
/// Longest wait for the answer to a request that does not wait for others' locks: longer than a shard waits for what
/// stands in the way.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(35);
/// Longest wait for the answer to a heartbeat: the next one is due.
const ALIVE_WAIT_MAX: Duration = Duration::from_millis(500);
/// In place of the version of a shard's answer: descriptors come first.
pub(super) const REDIRECT: u8 = 0xfe;

/// See the module.
pub struct Router {
    node: NodeId,
    local: Arc<LocalShards>,
    clock: Arc<Hlc>,
    network: Arc<dyn Network>,
    /// Of shards without a replica here.
    routes: RwLock<Routes>,
    /// Who was heard to lead a shard, where the replica here knows it less well.
    leaders: RwLock<BTreeMap<ShardId, NodeId>>,
    nearby: RwLock<Nearby>,
    pub(super) ledger: LockLedger,
    pub(super) sampler: Sampler,
    hops: AtomicU64,
    /// This node is out of service, and its time is ahead of the others' (CK5).
    pub(super) is_clock_ahead: AtomicBool,
    reads_here: metrics::Counter,
    /// Shards that are known to wait for a missing voter.
    pub(super) stalls: Stalls,
    pub(super) observer: Arc<Observer>,
}

/// Is a request without an answer certainly harmless to repeat, as if it had not been sent?
fn only_looks(request: &Request) -> bool {
    matches!(
        request,
        Request::Get { .. }
            | Request::Scan { .. }
            | Request::LookUp(..)
            | Request::Compute(..)
            | Request::Changes(_)
            | Request::Lock { .. }
            | Request::LockIf { .. }
            | Request::LockMany { .. }
            | Request::LockAndList(..)
            | Request::Validate { .. }
            | Request::Ask(_)
    )
}

/// What it means that a request was sent and has no answer.
fn unanswered(request: &Request, why: String) -> Error {
    if only_looks(request) { Error::NotServed(why) } else { Error::Ambiguous(why) }
}

impl Router {
    /// What it remembers of shards elsewhere, and of locks asked of others.
    pub fn memory_usage(&self) -> [MemoryUsage; 3] {
        let routes = read(&self.routes).len();
        let [asked, waiting] = self.ledger.memory_usage();
        [
            MemoryUsage::counted("router.routes", routes, ROUTES_MAX, size_of::<(Key, Descriptor)>()),
            asked,
            waiting,
        ]
    }

    /// On this node's shards and the network.
    pub fn new(
        node: NodeId,
        local: Arc<LocalShards>,
        clock: Arc<Hlc>,
        network: Arc<dyn Network>,
        observer: Arc<Observer>,
    ) -> Router {
        Router {
            node,
            local,
            clock,
            network,
            routes: RwLock::default(),
            leaders: RwLock::default(),
            nearby: RwLock::default(),
            ledger: LockLedger::default(),
            sampler: Sampler::default(),
            hops: AtomicU64::new(0),
            is_clock_ahead: AtomicBool::new(false),
            reads_here: metrics::counter!("isochrone_reads_at_replica_total"),
            stalls: Stalls::default(),
            observer,
        }
    }

    /// What these transactions of this node wait for.
    pub fn waits(&self, txns: &[TxnId]) -> Vec<Wait> {
        let mut out = Vec::new();
        for txn in txns {
            out.extend(self.ledger.wait_of(*txn));
            let here = self.local.locks().waits_of(*txn).into_iter();
            out.extend(here.map(|key| Wait { lock: HeldLock { txn: *txn, key }, node: self.node }));
        }
        out
    }

    /// Those of these locks that no transaction of this node holds or waits for.
    pub fn orphans(&self, locks: Vec<HeldLock>) -> Vec<HeldLock> {
        self.ledger.orphans(self.local.locks(), locks)
    }

    /// What others said of shards.
    pub fn hear(&self, heard: Vec<Descriptor>) {
        for descriptor in heard {
            let shard = descriptor.shard;
            if write(&self.routes).hear(descriptor) {
                write(&self.leaders).remove(&shard);
            }
        }
    }

    /// The keys whose routes have led nowhere since the last call.
    pub(super) fn take_stale_keys(&self) -> Vec<Key> {
        std::mem::take(&mut write(&self.routes).stale).into_iter().collect()
    }

    /// The shard of a key: by the replica here, or by what was heard if that is newer.
    pub fn descriptor(&self, key: &[u8]) -> Option<Descriptor> {
        let here =
            self.local.shards().of_key(key).map(|s| descriptor(s.meta())).filter(|d| d.ranges.contains(key));
        let routes = read(&self.routes);
        let is_newer = |heard: &&Descriptor| here.as_ref().is_none_or(|here| heard.epoch > here.epoch);
        routes.at(key).filter(is_newer).cloned().or(here)
    }

    /// Does this node know where every key lives, as far as it can tell?
    pub fn knows_everything(&self) -> bool {
        if !read(&self.routes).stale.is_empty() {
            return false;
        }
        let mut at = Key::new();
        loop {
            let range = self.route_key(&at);
            if range == KeyRange::all() && self.shard_at(&at).is_none() {
                return false;
            }
            if range.end.is_empty() {
                return true;
            }
            at = range.end;
        }
    }

    /// The shard of a key, and the nodes that have it; the likely leader first.
    pub(super) fn shard_at(&self, key: &[u8]) -> Option<(ShardId, Vec<NodeId>)> {
        let Descriptor { shard, leader, members, .. } = self.descriptor(key)?;
        let mut voters = members.voting();
        let likely = read(&self.leaders).get(&shard).copied().or(leader);
        if let Some(leader) = likely {
            voters.retain(|n| *n != leader);
            voters.insert(0, leader);
        }
        if likely.is_none_or(|leader| leader == self.node) {
            voters.sort_by_key(|node| !self.is_worth_a_guess(*node));
        }
        Some((shard, voters))
    }

    /// A delayed node seldom leads, and would take long to say so. If it does, the other replicas name it.
    pub(super) fn is_worth_a_guess(&self, node: NodeId) -> bool {
        !self.observer.is_delayed(node) || bank::has("delayed-node-is-guessed")
    }

    /// Who leads the shard of a key, as far as this node knows.
    pub fn leader(&self, key: &[u8]) -> Option<NodeId> {
        if self.leads(key) {
            return Some(self.node);
        }
        self.shard_at(key).and_then(|(_, nodes)| nodes.into_iter().find(|n| *n != self.node))
    }

    /// Notes who leads a shard, where the replica here may know it less well.
    pub(super) fn note_leader(&self, shard: ShardId, leader: Option<NodeId>) {
        if read(&self.leaders).get(&shard).copied() != leader {
            match leader {
                Some(leader) => write(&self.leaders).insert(shard, leader),
                None => write(&self.leaders).remove(&shard),
            };
        }
    }

    pub(super) fn leads(&self, key: &[u8]) -> bool {
        self.local.is_alone() || self.local.shards().of_key(key).is_some_and(|s| s.leads())
    }

    /// Where the request goes when it is not for this node; see the module.
    async fn remote(&self, key: &[u8], mut request: Request, wait_max: Duration) -> Result<Response, Error> {
        if let Some(answer) = self.ask_nearby(key, &request).await {
            return answer;
        }
        let Some((shard, nodes)) = self.shard_at(key) else {
            self.mark_stale(key);
            return Err(Error::NotServed(format!("where key {key:02x?} lives is not known")));
        };
        // Looked up each time: an answer may have brought a newer descriptor.
        let untried = |asked: &[NodeId]| {
            self.shard_at(key)?
                .1
                .into_iter()
                .find(|n| *n != self.node && !asked.contains(n) && self.is_worth_a_guess(*n))
        };
        let (mut asked, mut has_queued) = (Vec::new(), false);
        let grant = self.request_grant(key, &request);
        let (mut next, mut last) = (nodes.into_iter().find(|node| *node != self.node), None);
        while let Some(node) = next.take().filter(|_| asked.len() < HOPS_MAX) {
            // Another hop would wait for the whole lock timeout again (LR10).
            if has_queued {
                return Err(last.expect("an answer that is followed by another hop gives its reason"));
            }
            asked.push(node);
            if node == self.node {
                return Err(Error::NotServed(format!("this node is about to lead shard {shard}")));
            }
            if let Some(who) = request.reader().filter(|who| who.observed != Timestamp::MIN)
                && (who.uncertain_to == who.ts || !self.observer.covers(node, who.observed))
            {
                who.observed = Timestamp::MIN;
            }
            let body = request.encode();
            let waiting = self.ledger.note_request(&request, node);
            let sent_ns = waiting.is_some().then(|| self.clock.monotonic_ns());
            let span = super::traces::sending(&request, shard, node);
            let answer = self.call(node, &body, grant.as_ref(), wait_max, span).await;
            has_queued = sent_ns.is_some_and(|ns| self.clock.monotonic_ns() > ns + QUEUED_AFTER_NS);
            if let Ok((response, sent)) = &answer
                && !self.ledger.note_response(&request, response, *sent)
            {
                last = Some(Error::NotServed(format!("shard {shard} has a new leader")));
                next = Some(node); // LR5
                continue;
            }
            match answer.map(|(response, _)| response) {
                Ok(Response::Error(Error::NotLeader { shard, leader })) => {
                    last = Some(Error::NotServed(format!("node {node} does not lead shard {shard}")));
                    match leader {
                        Some(leader) => _ = write(&self.leaders).insert(shard, leader),
                        None => _ = write(&self.leaders).remove(&shard),
                    }
                    next = leader.filter(|n| !asked.contains(n));
                    if next.is_none() && leader.is_none() {
                        next = untried(&asked);
                    }
                }
                // It has no such replica, or not of this key: what was heard of the shard is old.
                Ok(Response::Error(error @ Error::NotServed(_))) => {
                    write(&self.leaders).remove(&shard);
                    last = Some(error);
                    next = untried(&asked);
                }
                // That node's storage has failed, not this one's: another replica leads soon.
                Ok(Response::Error(Error::Stopped(why))) => {
                    write(&self.leaders).remove(&shard);
                    return Err(unanswered(&request, format!("node {node} has stopped: {why}")));
                }
                Ok(Response::Error(error)) => return Err(error),
                Ok(answer) => {
                    // The shard was split, and nobody told a node that has no replica of it.
                    if answer == Response::Prepared(Prepared::OutOfRange) {
                        self.mark_stale(key);
                    }
                    if asked.len() > 1 {
                        write(&self.leaders).insert(shard, node);
                    }
                    if let (Request::Commit1(piece), Response::Prepared(Prepared::Committed(_))) =
                        (&request, &answer)
                        && self.local.shards().version().has(version::LOCK_RECLAIMS)
                    {
                        self.ledger.note_released(piece.txn, released_by(piece), node);
                    }
                    return Ok(answer);
                }
                Err(CallError::NotSent(why)) => {
                    write(&self.leaders).remove(&shard);
                    last = Some(Error::NotServed(format!("node {node}: {why}")));
                    next = untried(&asked);
                }
                Err(CallError::Refused(why)) => return Err(Error::NotServed(format!("node {node}: {why}"))),
                Err(CallError::Lost(why)) => {
                    write(&self.leaders).remove(&shard);
                    return Err(unanswered(&request, format!("node {node}: {why}")));
                }
            }
        }
        self.mark_stale(key);
        let last = last.unwrap_or_else(|| Error::NotServed(format!("no node of shard {shard} can be asked")));
        Err(self.stalls.explain(Some(shard), self.clock.monotonic_ns()).map_or(last, Error::NotServed))
    }

    /// What is known of a key's shard led nowhere: others are asked soon.
    pub(crate) fn mark_stale(&self, key: &[u8]) {
        write(&self.routes).mark_stale(key);
    }

    /// Requests to shards that this node has sent to others.
    pub fn hops(&self) -> u64 {
        self.hops.load(Ordering::Relaxed)
    }

    /// Is this node out of service, with a time ahead of the others' (CK5)?
    pub(super) fn is_clock_ahead(&self) -> bool {
        self.is_clock_ahead.load(Ordering::Relaxed)
    }

    /// Gives the response, and its sender's clock.
    async fn call(
        &self,
        node: NodeId,
        body: &[u8],
        grant: Option<&PendingGrant>,
        wait_max: Duration,
        span: Option<isochrone_base::trace::Span>,
    ) -> Result<(Response, Timestamp), CallError> {
        if self.is_clock_ahead() && !bank::has("requests-spread-a-bad-clock") {
            return Err(CallError::Refused("the sender's time is ahead of the others'".into()));
        }
        let mut payload = Vec::with_capacity(body.len() + 64);
        super::traces::put_head(&mut payload, span.as_ref());
        self.hops.fetch_add(1, Ordering::Relaxed);
        put_ts(&mut payload, self.clock.last());
        grant.inspect(|grant| grant.request.put(&mut payload));
        payload.extend_from_slice(body);
        let answer = self.network.call(node, Lane::Session, payload.into(), wait_max).await?;
        let (now, response) = super::take_stamp(answer).map_err(CallError::Lost)?;
        super::hear_clock(&self.clock, now).map_err(CallError::Lost)?;
        let answer = self.decode(response, grant).map(|response| (response, now));
        answer.map_err(|e| CallError::Lost(format!("an answer that cannot be read: {e}")))
    }

    /// Sends an unlock or a downgrade. If an unlock is lost, the leader finds the orphan (LR9).
    fn send_unlock(&self, node: NodeId, request: &Request) {
        let body = request.encode();
        let mut payload = Vec::with_capacity(body.len() + 9);
        if self.local.shards().version().has(version::LOCK_RECLAIMS) {
            payload.push(Kind::StampedUnlock as u8);
            // A new timestamp is above the stamps of all earlier requests, and of no later one (LR8).
            put_ts(&mut payload, self.clock.now());
        } else {
            payload.push(Kind::Unlock as u8);
        }
        payload.extend_from_slice(&body);
        let _sent = self.network.send_on(node, Lane::Session, payload.into());
    }

    /// Takes in the grant and the descriptors that come with a response.
    fn decode(&self, answer: Bytes, pending: Option<&PendingGrant>) -> Result<Response, DecodeError> {
        let (grant, answer) = Grant::split_off(answer)?;
        if let Some((pending, grant)) = pending.zip(grant) {
            pending.accept(grant);
        }
        if answer.first() != Some(&REDIRECT) {
            return Response::decode(answer);
        }
        let mut r = Reader::new(answer.slice(1..));
        self.hear(Vec::take(&mut r)?);
        Response::decode(r.take(r.remaining())?)
    }

    async fn ask<T>(
        &self,
        key: &[u8],
        request: Request,
        wait_max: Duration,
        expected: impl FnOnce(Response) -> Option<T>,
    ) -> Result<T, Error> {
        let answer = self.remote(key, request, wait_max).await?;
        expected(answer).ok_or_else(|| Error::Ambiguous("the answer belongs to another question".into()))
    }
}

macro_rules! expect {
    ($response:path) => {
        |answer| match answer {
            $response(x) => Some(x),
            _ => None,
        }
    };
}

impl ShardClient for Router {
    fn get<'a>(&'a self, who: ReadAs, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Seen>, Error>> {
        match self.begin_read(who, key, |local| local.get_here(who, key)) {
            Reading::Answered(answer) => Box::pin(std::future::ready(answer)),
            Reading::Local => self.local.get(who, key),
            Reading::Remote => {
                let request = Request::Get { who, key: key.to_vec() };
                Box::pin(self.ask(key, request, ANSWER_WAIT_MAX, expect!(Response::Seen)))
            }
        }
    }

    fn scan<'a>(
        &'a self,
        who: ReadAs,
        range: &'a KeyRange,
        reverse: bool,
        rows_max: usize,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        if range.is_empty() {
            return Box::pin(std::future::ready(Ok(Page::default())));
        }
        let at = if reverse { self.last_part(range) } else { range.start.clone() };
        match self.begin_read(who, &at, |local| local.scan_here(who, range, reverse, rows_max, bytes_max)) {
            Reading::Answered(answer) => Box::pin(std::future::ready(answer)),
            Reading::Local => self.local.scan(who, range, reverse, rows_max, bytes_max),
            Reading::Remote => {
                let (rows_max, bytes_max) = (rows_max as u64, bytes_max as u64);
                let request = Request::Scan { who, range: range.clone(), reverse, rows_max, bytes_max };
                Box::pin(
                    async move { self.ask(&at, request, ANSWER_WAIT_MAX, expect!(Response::Page)).await },
                )
            }
        }
    }

    fn look_up<'a>(&'a self, who: ReadAs, lookups: &'a Lookups) -> BoxFuture<'a, Result<Answers, Error>> {
        let key = lookups.key();
        match self.begin_read(who, key, |local| local.look_up_here(who, lookups)) {
            Reading::Answered(answer) => Box::pin(std::future::ready(answer)),
            Reading::Local => self.local.look_up(who, lookups),
            Reading::Remote => {
                let request = Request::LookUp(who, lookups.clone());
                Box::pin(async move {
                    let answers = self.ask(key, request, ANSWER_WAIT_MAX, expect!(Response::Answers)).await?;
                    if let Some(row) = lookups.row_keys(&answers).next() {
                        self.sampler.note_read(who.txn, &row);
                    }
                    Ok(answers)
                })
            }
        }
    }

    fn compute<'a>(
        &'a self,
        who: ReadAs,
        range: &'a KeyRange,
        program: Bytes,
    ) -> BoxFuture<'a, Result<Computed, Error>> {
        Box::pin(async move {
            match super::pushdown::compute(&self.local, who, range, program.clone()) {
                Err(Error::NotLeader { .. } | Error::NotServed(_)) if !self.leads(&range.start) => {
                    let request = Request::Compute(who, range.clone(), program);
                    self.ask(&range.start, request, ANSWER_WAIT_MAX, expect!(Response::Computed)).await
                }
                here => here,
            }
        })
    }

    fn changes<'a>(&'a self, request: &'a ChangeRequest) -> BoxFuture<'a, Result<ChangePage, Error>> {
        if self.leads(request.key()) {
            return self.local.changes(request);
        }
        if let Some(page) = self.local.changes_here(request) {
            return Box::pin(std::future::ready(Ok(page)));
        }
        Box::pin(self.ask(
            request.key(),
            Request::Changes(request.clone()),
            ANSWER_WAIT_MAX,
            expect!(Response::Changes),
        ))
    }

    fn lock<'a>(
        &'a self,
        txn: TxnId,
        key: &'a [u8],
        mode: LockMode,
        read_ts: Timestamp,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Locked, Error>> {
        if self.leads(key) {
            return self.local.lock(txn, key, mode, read_ts, wait_max);
        }
        let request = Request::Lock { txn, key: key.to_vec(), mode, read_ts, wait_max, reads: false };
        let wait_max = wait_max.saturating_add(ANSWER_WAIT_MAX);
        Box::pin(self.ask(key, request, wait_max, expect!(Response::Locked)))
    }

    fn lock_and_read<'a>(
        &'a self,
        who: ReadAs,
        key: &'a [u8],
        mode: LockMode,
        only_if: LockIf,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<LockedRow, Error>> {
        if self.leads(key) {
            return self.local.lock_and_read(who, key, mode, only_if, wait_max);
        }
        let ReadAs { txn, ts: read_ts, columns, .. } = who;
        let request = match only_if {
            LockIf::Always if columns == ColumnSet::ALL => {
                Request::Lock { txn, key: key.to_vec(), mode, read_ts, wait_max, reads: true }
            }
            LockIf::Always => {
                let who = ReadAs { columns, ..ReadAs::exactly(txn, read_ts) };
                Request::LockIf { who, key: key.to_vec(), mode, only_if, wait_max }
            }
            _ => Request::LockIf { who, key: key.to_vec(), mode, only_if, wait_max },
        };
        Box::pin(self.ask(key, request, wait_max.saturating_add(ANSWER_WAIT_MAX), |answer| match answer {
            Response::Seen(seen) => Some(LockedRow::Newest(seen)),
            Response::Locked(locked) => Some(LockedRow::Unread(locked)),
            Response::Awaited => Some(LockedRow::Awaited),
            Response::Latest(latest) => Some(LockedRow::Latest(latest)),
            _ => None,
        }))
    }

    fn lock_and_list<'a>(
        &'a self,
        txn: TxnId,
        key: &'a [u8],
        range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        if self.leads(key) {
            return self.local.lock_and_list(txn, key, range);
        }
        let request = Request::LockAndList(txn, key.to_vec(), range.clone());
        Box::pin(self.ask(key, request, ANSWER_WAIT_MAX, expect!(Response::Keys)))
    }

    fn lock_many<'a>(
        &'a self,
        txn: TxnId,
        keys: &'a [Key],
        mode: LockMode,
        read_ts: Timestamp,
        escalate: bool,
    ) -> BoxFuture<'a, Result<Vec<Locked>, Error>> {
        let Some(first) = keys.first().filter(|key| !self.leads(key)) else {
            return self.local.lock_many(txn, keys, mode, read_ts, escalate);
        };
        let request = Request::LockMany { txn, keys: keys.to_vec(), mode, read_ts, escalate };
        Box::pin(self.ask(first, request, ANSWER_WAIT_MAX, expect!(Response::EachLocked)))
    }

    fn unlock(&self, txn: TxnId, keys: &[Key]) {
        self.local.unlock(txn, keys);
        let mut remote = self.ledger.remove(txn, keys);
        // They may have moved here meanwhile.
        if let Some(keys) = remote.remove(&self.node) {
            self.local.unlock(txn, &keys);
        }
        for (node, keys) in remote {
            self.send_unlock(node, &Request::Unlock { txn, keys });
        }
    }

    fn downgrade(&self, txn: TxnId, key: &[u8], mode: LockMode) {
        self.local.downgrade(txn, key, mode);
        let nodes = self.ledger.downgrade(txn, key, mode);
        for node in nodes.into_iter().filter(|node| *node != self.node) {
            self.send_unlock(node, &Request::Downgrade(txn, key.to_vec(), mode));
        }
    }

    fn observe(&self) -> BoxFuture<'_, Observation> {
        Box::pin(self.observer.observe())
    }

    fn validate<'a>(
        &'a self,
        txn: TxnId,
        spans: Vec<ReadSpan>,
        ts: Timestamp,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let Some(key) = spans.first().map(|s| s.range.start.clone()) else {
            return Box::pin(std::future::ready(Ok(())));
        };
        self.sampler.note_validated(txn, &spans);
        if self.leads(&key) {
            return self.local.validate(txn, spans, ts);
        }
        if let Some(answer) = self.local.validate_here(txn, &spans, ts) {
            return Box::pin(std::future::ready(answer));
        }
        Box::pin(async move {
            let request = Request::Validate { txn, spans, ts };
            self.ask(&key, request, ANSWER_WAIT_MAX, |r| matches!(r, Response::Done).then_some(())).await
        })
    }

    fn prepare<'a>(&'a self, piece: Piece) -> BoxFuture<'a, Result<Prepared, Error>> {
        self.sampler.note_piece(&piece);
        let request = Request::Prepare(piece);
        let key = request.key().to_vec();
        if self.leads(&key) {
            let Request::Prepare(piece) = request else { unreachable!("made just now") };
            return self.local.prepare(piece);
        }
        Box::pin(async move { self.ask(&key, request, ANSWER_WAIT_MAX, expect!(Response::Prepared)).await })
    }

    fn commit1<'a>(&'a self, piece: Piece) -> BoxFuture<'a, Result<Prepared, Error>> {
        self.sampler.note_piece(&piece);
        let request = Request::Commit1(piece);
        let key = request.key().to_vec();
        if self.leads(&key) {
            let Request::Commit1(piece) = request else { unreachable!("made just now") };
            return super::one_step::commit(&self.local, piece);
        }
        Box::pin(async move { self.ask(&key, request, ANSWER_WAIT_MAX, expect!(Response::Prepared)).await })
    }

    fn decide<'a>(
        &'a self,
        anchor: PieceId,
        decision: Decision,
    ) -> BoxFuture<'a, Result<AnchorReply, Error>> {
        if self.leads(&anchor.key) {
            return self.local.decide(anchor, decision);
        }
        Box::pin(async move {
            let key = anchor.key.clone();
            let request = Request::Decide { anchor, decision };
            self.ask(&key, request, ANSWER_WAIT_MAX, expect!(Response::Anchor)).await
        })
    }

    fn ask<'a>(&'a self, anchor: PieceId) -> BoxFuture<'a, Result<AnchorReply, Error>> {
        if self.leads(&anchor.key) {
            return self.local.ask(anchor);
        }
        Box::pin(async move {
            let key = anchor.key.clone();
            self.ask(&key, Request::Ask(anchor), ANSWER_WAIT_MAX, expect!(Response::Anchor)).await
        })
    }

    fn resolve<'a>(&'a self, piece: PieceId, decision: Decision) -> BoxFuture<'a, Result<(), Error>> {
        if self.leads(&piece.key) {
            return self.local.resolve(piece, decision);
        }
        Box::pin(async move {
            let key = piece.key.clone();
            let request = Request::Resolve { piece, decision };
            self.ask(&key, request, ANSWER_WAIT_MAX, |r| matches!(r, Response::Done).then_some(())).await
        })
    }

    fn probe<'a>(&'a self, piece: PieceId) -> BoxFuture<'a, Result<Record, Error>> {
        if self.leads(&piece.key) {
            return self.local.probe(piece);
        }
        Box::pin(async move {
            let key = piece.key.clone();
            self.ask(&key, Request::Probe(piece), ANSWER_WAIT_MAX, expect!(Response::Record)).await
        })
    }

    fn acked<'a>(&'a self, anchor: PieceId) -> BoxFuture<'a, Result<(), Error>> {
        if self.leads(&anchor.key) {
            return self.local.acked(anchor);
        }
        Box::pin(async move {
            let key = anchor.key.clone();
            self.ask(&key, Request::Acked(anchor), ANSWER_WAIT_MAX, |r| {
                matches!(r, Response::Done).then_some(())
            })
            .await
        })
    }

    fn fix<'a>(&'a self, fix: Fix) -> BoxFuture<'a, Result<Prepared, Error>> {
        if self.leads(&fix.id.key) {
            return self.local.fix(fix);
        }
        Box::pin(async move {
            let key = fix.id.key.clone();
            self.ask(&key, Request::Fix(fix), ANSWER_WAIT_MAX, expect!(Response::Prepared)).await
        })
    }

    fn alive<'a>(&'a self, anchor: PieceId) -> BoxFuture<'a, Result<(), Error>> {
        if self.leads(&anchor.key) {
            return self.local.alive(anchor);
        }
        Box::pin(async move {
            let key = anchor.key.clone();
            self.ask(&key, Request::Alive(anchor), ALIVE_WAIT_MAX, |r| {
                matches!(r, Response::Done).then_some(())
            })
            .await
        })
    }

    fn notify_commit(&self, pieces: &[PieceId], c: Timestamp) {
        self.send_notices(pieces, c);
    }

    fn follow_up(&self, all: Vec<(PieceId, FollowUp)>) -> BoxFuture<'_, Vec<bool>> {
        Box::pin(self.send_follow_ups(all))
    }

    fn is_remote(&self, key: &[u8]) -> bool {
        !self.leads(key) && self.descriptor(key).is_some_and(|shard| shard.leader.is_some())
    }

    fn is_global(&self, key: &[u8]) -> bool {
        self.has_global_reads(key)
    }

    fn route(&self, range: &KeyRange) -> Vec<KeyRange> {
        parts(range, |key| self.route_key(key))
    }

    fn shard_ranges(&self, key: &[u8]) -> RangeSet {
        match self.local.shards().of_key(key).filter(|s| s.leads()).map(|s| s.ranges()) {
            Some(ranges) if ranges.contains(key) => ranges,
            // Not known: a request for it is answered "not served", which makes this node ask around.
            _ => self.descriptor(key).map_or_else(|| KeyRange::all().into(), |d| d.ranges),
        }
    }
}

/// The ranges that a range runs through, one after the other. What comes after a key of which nothing is known (a hole
/// in the map while a snapshot is installed) begins at that key, so that no two of them overlap: a span that is cut
/// by them is cut into smaller ones.
fn parts(range: &KeyRange, route_key: impl Fn(&[u8]) -> KeyRange) -> Vec<KeyRange> {
    let mut out: Vec<KeyRange> = Vec::new();
    let mut at = range.start.clone();
    loop {
        let mut part = route_key(&at);
        if !out.is_empty() {
            part.start = part.start.max(at);
        }
        let end = part.end.clone();
        out.push(part);
        if end.is_empty() || (!range.end.is_empty() && end >= range.end) {
            return out;
        }
        at = end;
    }
}

impl Router {
    /// A key of the shard that holds the upper end of a range.
    fn last_part(&self, range: &KeyRange) -> Key {
        self.route(range).pop().map_or_else(|| range.start.clone(), |r| r.start.max(range.start.clone()))
    }
}

#[cfg(test)]
mod tests;
