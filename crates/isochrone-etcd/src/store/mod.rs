//! The store of keys and leases on one node: requests that write go to the sequencer, and reads are answered from
//! the replica here. It knows no wire format and no user, only what a caller is granted.
//!
//! Invariant ET1: requests are linearizable, in the order of their revisions. The revision rises by one with each
//! request that changes a key, and all its changes appear together.

mod calls;
mod leases;
mod machine;
mod queries;
mod restore;
mod rows;
mod steps;
#[cfg(test)]
mod tests;
mod view;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, NodeId, keyspace};
use isochrone_env::Env;
use isochrone_kv::sequence::head;
use isochrone_kv::{BoxFuture, KvStore};
use isochrone_sequencer::{ANSWER_BYTES_MAX, Consistency, Priority, Sequence, WAIT_MAX};
use tokio::sync::Semaphore;

use self::calls::Command;
pub use self::calls::{Import, LeaseRecord};
use self::machine::{Keys, Settings};
pub use self::queries::{Changes, ChangesRequest, LeaseRecords, Summary};
use self::queries::{LeasesRequest, PageRequest, Query};
pub(crate) use self::queries::{PAGE_BYTES, REVISION_BYTES_MAX};
use self::view::Allowance;
use crate::error::{Code, Error, Result};
use crate::grants::Grants;
use crate::messages::*;
use crate::validate;

/// The quota until the node has read the cluster's settings.
const QUOTA_AT_START: u64 = 2 << 30;
/// Reads of ranges that run at a time; others wait.
const SCANS_MAX: usize = 4;
/// Bytes of a response, as gRPC has them at most. The budget of memory may allow fewer.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// Rows that one read may look at: more than a store of the default quota can hold.
const READ_ROWS_MAX: usize = 50_000_000;
/// Pause before a node tries again to announce its address.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(1);

/// See the module.
pub struct Store {
    sequence: Arc<Sequence>,
    kv: Arc<dyn KvStore>,
    pub(crate) env: Env,
    cluster_id: u64,
    scans: Arc<Semaphore>,
}

fn settings(kv: &dyn KvStore) -> Settings {
    let (policy, is_full) = kv.placement().map(|p| (p.known_policy(), p.is_full())).unwrap_or_default();
    let quota = policy.as_ref().map_or(QUOTA_AT_START, |policy| policy.etcd_quota);
    Settings {
        has_roles: kv.schema_lease() > kv.now(),
        quota: if is_full { 0 } else { quota },
        retention: policy.map_or(Duration::ZERO, |p| p.etcd_retention),
    }
}

impl Store {
    /// Opens it on a node. It works while the future runs, which never ends by itself. Every node of a cluster must
    /// run one, since any may come to lead the keys' shard. `None`: the node has no log.
    pub fn open(kv: Arc<dyn KvStore>, env: Env) -> Option<(Arc<Store>, BoxFuture<'static, ()>)> {
        let (node, memory) = (kv.clone(), env.memory.clone());
        let machine = Keys::new(Box::new(move || settings(&*node)), memory.clone());
        let answer = move |rows: &dyn isochrone_kv::sequence::Rows, query| {
            let allowance = Allowance::new(memory.account(), ANSWER_BYTES_MAX, READ_ROWS_MAX);
            queries::answer(query, rows, allowance)
        };
        let (sequence, run) = Sequence::open(
            &keyspace::ETCD,
            isochrone_sequencer::Mode::Resident,
            kv.clone(),
            env.clone(),
            machine,
            Box::new(answer),
        )?;
        let (cluster_id, scans) = (kv.sequences()?.cluster_id(), Arc::new(Semaphore::new(SCANS_MAX)));
        Some((Arc::new(Store { sequence, kv, env, cluster_id, scans }), run))
    }

    /// The node that leads the keys' shard, as far as this one knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.sequence.leader()
    }

    /// Bytes that keys and their history may take; 0 while disks are full.
    pub fn quota(&self) -> u64 {
        settings(&*self.kv).quota
    }

    fn completed<R: Response>(&self, mut response: R) -> R {
        let header = response.header();
        (header.cluster_id, header.member_id) = (self.cluster_id, self.kv.node().0.into());
        response
    }

    pub(crate) fn out_of_service(&self) -> Option<String> {
        self.kv.out_of_service()
    }

    pub(crate) fn has_replica(&self) -> bool {
        self.sequence.rows_here().is_some()
    }

    async fn command<C: Command>(&self, command: &C, grants: &Grants) -> Result<C::Response> {
        // A lease must not end because its renewal waits behind the writes of others.
        let priority = if C::KIND == LeaseKeepAliveRequest::KIND { Priority::High } else { Priority::Normal };
        let answer = self.sequence.write(calls::encode_command(command, grants), priority).await?;
        Ok(self.completed(calls::decode_answer(answer)?))
    }

    /// Returns the head of the rows that have answered, too.
    async fn query_with_head<Q: Query>(
        &self,
        query: Q,
        consistency: Consistency,
    ) -> Result<(u64, Q::Response)> {
        let Some(rows) = self.sequence.rows(consistency).await? else {
            let (head, answer) = self.sequence.query(calls::tagged(Q::KIND, &query), consistency).await?;
            return Ok((head, self.completed(calls::decode_answer(answer)?)));
        };
        let mut allowance = Allowance::new(self.env.memory.account(), RESPONSE_BYTES_MAX, READ_ROWS_MAX);
        let (is_small, waits_in_line) = (query.is_small(), query.waits_in_line());
        let caller = (!is_small).then(|| Arc::new(()));
        allowance.caller = caller.as_ref().map(Arc::downgrade);
        let mut run = move || {
            let head = if Q::TELLS_HEAD { head(&*rows)? } else { 0 };
            Ok::<_, Error>((head, queries::run(&query, &*rows, &mut allowance)?))
        };
        let (head, response) = if is_small {
            run()?
        } else {
            let permit = tokio::select! {
                biased;
                permit = self.scans.clone().acquire_many_owned(waits_in_line.into()) => permit,
                () = self.env.timer.sleep(WAIT_MAX) => return Err(Error::TOO_MANY_REQUESTS),
            };
            let done = isochrone_env::blocking(move || (run(), permit).0).await;
            done.map_err(|why| Error::new(Code::INTERNAL, why))??
        };
        Ok((head, self.completed(response)))
    }

    async fn query<Q: Query>(&self, query: Q, is_linearizable: bool) -> Result<Q::Response> {
        let consistency = if is_linearizable { Consistency::Linearizable } else { Consistency::Local };
        Ok(self.query_with_head(query, consistency).await?.1)
    }

    fn admit(op: Op<'_>, grants: &Grants) -> Result<()> {
        validate::request(op)?;
        grants.check(op)
    }

    async fn write<C: Command>(&self, command: &C, op: Op<'_>, grants: &Grants) -> Result<C::Response> {
        Store::admit(op, grants)?;
        if command.encoded_len() > validate::WRITE_BYTES_MAX {
            return Err(Error::REQUEST_TOO_LARGE);
        }
        self.command(command, grants).await
    }

    /// Reads keys.
    pub async fn range(&self, request: RangeRequest, grants: &Grants) -> Result<RangeResponse> {
        Store::admit(Op::Range(&request), grants)?;
        let is_linearizable = !request.serializable;
        self.query(request, is_linearizable).await
    }

    /// Sets a key.
    pub async fn put(&self, request: PutRequest, grants: &Grants) -> Result<PutResponse> {
        self.write(&request, Op::Put(&request), grants).await
    }

    /// Deletes any number of keys in one revision.
    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        grants: &Grants,
    ) -> Result<DeleteRangeResponse> {
        self.write(&request, Op::Delete(&request), grants).await
    }

    /// Compares, and runs one of two branches.
    pub async fn txn(&self, request: TxnRequest, grants: &Grants) -> Result<TxnResponse> {
        if !request.ops().all(|op| matches!(op, Op::Range(_))) {
            return self.write(&request, Op::Txn(&request), grants).await;
        }
        Store::admit(Op::Txn(&request), grants)?;
        let is_serializable = request.ops().all(|op| matches!(op, Op::Range(range) if range.serializable))
            && request.ops().next().is_some();
        self.query(request, !is_serializable).await
    }

    /// Makes the revisions below one unreadable. With `physical` it returns when their versions are removed.
    pub async fn compact(&self, request: CompactionRequest, grants: &Grants) -> Result<Done> {
        grants.require_root()?;
        let done = self.command(&request, grants).await?;
        if !request.physical {
            return Ok(done);
        }
        let mut consistency = Consistency::Local;
        loop {
            let (head, summary) = self.query_with_head(Empty {}, consistency).await?;
            if summary.compacted > request.revision
                || (summary.compacted == request.revision && summary.is_collected)
            {
                return Ok(done);
            }
            // Without progress here, the leader is asked. That fails if this node is cut off.
            let is_stuck = consistency == Consistency::After(head);
            consistency = if is_stuck { Consistency::Linearizable } else { Consistency::After(head) };
        }
    }

    /// Grants a lease.
    pub async fn grant(&self, mut request: LeaseGrantRequest, grants: &Grants) -> Result<LeaseResponse> {
        while request.id == 0 {
            request.id = (self.env.random.next_u64() >> 1) as i64;
        }
        self.command(&request, grants).await
    }

    /// Ends a lease, and deletes its keys.
    pub async fn revoke(&self, request: LeaseRevokeRequest, grants: &Grants) -> Result<Done> {
        self.command(&request, grants).await
    }

    /// Gives a lease its whole time again.
    pub async fn renew(&self, request: LeaseKeepAliveRequest, grants: &Grants) -> Result<LeaseResponse> {
        self.command_until_answered(&request, grants).await
    }

    /// What is left of a lease's time.
    pub async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
        grants: &Grants,
    ) -> Result<LeaseTimeToLiveResponse> {
        self.command_until_answered(&request, grants).await
    }

    /// For a command that may run twice: it is sent once more after an unknown outcome.
    async fn command_until_answered<C: Command>(&self, command: &C, grants: &Grants) -> Result<C::Response> {
        match self.command(command, grants).await {
            Err(error) if error == Error::TIMEOUT => self.command(command, grants).await,
            answer => answer,
        }
    }

    /// All leases, at one revision.
    pub async fn leases(&self) -> Result<LeaseRecords> {
        self.query(LeasesRequest {}, true).await
    }

    /// The state of the store. Unless it `is_linearizable`, no other node is asked.
    pub async fn summary(&self, is_linearizable: bool) -> Result<Summary> {
        self.query(Empty {}, is_linearizable).await
    }

    /// The same at once, if this node has a replica.
    pub fn summary_here(&self) -> Option<Summary> {
        let mut allowance = Allowance::new(self.env.memory.account(), 0, 0);
        queries::run(&Empty {}, &*self.sequence.rows_here()?, &mut allowance).ok().map(|s| self.completed(s))
    }

    /// The next keys from `from` on, with their values at a revision that this node has seen.
    pub async fn page(&self, from: Bytes, revision: i64) -> Result<RangeResponse> {
        self.query(PageRequest { from, revision }, true).await
    }

    /// The next changes, and the head of the rows that they were read from.
    pub(crate) async fn changes(
        &self,
        request: ChangesRequest,
        consistency: Consistency,
    ) -> Result<(u64, Changes)> {
        self.query_with_head(request, consistency).await
    }

    /// The next changes of all keys, up to a revision that this node has seen.
    pub async fn history(&self, from: i64, upto: i64) -> Result<Changes> {
        let (range_end, revision_bytes_max) = (Bytes::from_static(&[0]), REVISION_BYTES_MAX as u64);
        match self
            .query(ChangesRequest { range_end, from, upto, revision_bytes_max, ..Default::default() }, true)
            .await?
        {
            Changes { is_compacted: true, .. } => Err(Error::COMPACTED),
            Changes { is_too_large: true, .. } => {
                Err(Error::limit(format_args!("revision {from} is too large to be shown")))
            }
            changes => Ok(changes),
        }
    }

    /// One step of a restore.
    pub async fn import(&self, step: &Import) -> Result<()> {
        self.command_until_answered(step, &Grants::ROOT).await.map(drop)
    }

    /// The nodes that have the port, each with its address in place of a URL.
    pub(crate) async fn members(&self, request: MemberListRequest) -> Result<MemberListResponse> {
        let is_linearizable = request.linearizable;
        let mut list = self.query(request, is_linearizable).await?;
        if let Some(policy) = self.kv.placement().and_then(|placement| placement.known_policy()) {
            list.members.retain(|member| !policy.settings.is_removed(NodeId(member.id as u32)));
        }
        Ok(list)
    }

    /// Stores the address of this node's port, or that it has none any more. It tries until that is done.
    pub async fn announce(&self, address: Option<String>) {
        let member =
            Member { id: self.kv.node().0.into(), name: String::new(), client_urls: Vec::from_iter(address) };
        loop {
            let list = self.query(MemberListRequest::default(), false).await;
            let is_stored =
                match list.map(|list| list.members.into_iter().find(|stored| stored.id == member.id)) {
                    Ok(stored) => stored.unwrap_or_default().client_urls == member.client_urls,
                    // Before the upgrade there is no list.
                    Err(error) => member.client_urls.is_empty() && error.code == Code::FAILED_PRECONDITION,
                };
            if is_stored || self.command(&member, &Grants::ROOT).await.is_ok() {
                return;
            }
            self.env.timer.sleep(ANNOUNCE_PAUSE).await;
        }
    }
}
