//! Locks and elections, as the recipe that etcd's clients also run by themselves.
//!
//! Each candidate has a key `name/lease`, attached to its lease. The one whose key was created first leads, and
//! each other waits for the deletion of the key just before its own.

use std::sync::Arc;

use futures_util::{Stream, stream};
use isochrone_base::Bytes;
use isochrone_base::range::prefix_end;

use super::Context;
use super::streams::Watching;
use crate::error::{Code, Error, Result};
use crate::grants::Grants;
use crate::messages::*;
use crate::store::Store;

/// Of the lease that a candidate gets who names none, in seconds.
const DEFAULT_TTL: i64 = 60;

fn failure(message: &'static str) -> Error {
    Error { code: Code::UNKNOWN, message: message.into() }
}

/// The first or the last candidate of an election.
fn candidate(name: &[u8], sort_order: i32) -> RangeRequest {
    let key = [name, b"/"].concat();
    let (range_end, sort_target) = (prefix_end(&key).into(), RangeRequest::BY_CREATE);
    RangeRequest { key: key.into(), range_end, limit: 1, sort_order, sort_target, ..RangeRequest::default() }
}

/// Runs an operation if a key was created at this revision; 0: if it does not exist.
fn if_created(key: &Bytes, create_revision: i64, then: Op<'_>) -> TxnRequest {
    let compare =
        Compare { target: Compare::CREATE, key: key.clone(), create_revision, ..Compare::default() };
    TxnRequest { compare: vec![compare], success: vec![then.into()], failure: Vec::new() }
}

fn first_key(response: TxnResponse) -> Option<KeyValue> {
    response.responses.into_iter().next()?.response_range?.kvs.into_iter().next()
}

fn resignation(leader: &LeaderKey) -> TxnRequest {
    let delete = DeleteRangeRequest { key: leader.key.clone(), ..DeleteRangeRequest::default() };
    if_created(&leader.key, leader.rev, Op::Delete(&delete))
}

/// Withdraws a candidate whose client has stopped waiting. If that fails, its lease does it.
struct Candidacy(Option<(Arc<Store>, TxnRequest)>);

impl Drop for Candidacy {
    fn drop(&mut self) {
        if let Some((store, resignation)) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { store.txn(resignation, &Grants::ROOT).await });
        }
    }
}

impl Context {
    /// Watches these ranges behind a revision.
    async fn watch_from(&self, revision: i64, ranges: &[(Bytes, Bytes)], grants: Grants) -> Result<Watching> {
        let mut watching = Watching::new(self.clone(), grants, None);
        for (key, range_end) in ranges.iter().cloned() {
            let create =
                WatchCreateRequest { key, range_end, start_revision: revision + 1, ..Default::default() };
            let request = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
            if let Some(refusal) =
                watching.stream.request(request, &watching.grants).await?.iter().find(|r| r.canceled)
            {
                return Err(Error::new(
                    Code::UNAVAILABLE,
                    format_args!("cannot wait: {}", refusal.cancel_reason),
                ));
            }
        }
        Ok(watching)
    }

    /// Returns when the candidate leads. One that had a key already keeps its place.
    pub(super) async fn campaign(&self, request: CampaignRequest) -> Result<CampaignResponse> {
        let (store, grants) = (self.store(), self.client.grants().await?);
        let CampaignRequest { name, mut lease, value } = request;
        let all = candidate(&name, RangeRequest::DESCEND);
        grants.check(Op::Range(&all))?;
        if lease == 0 {
            lease = store.grant(LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }, &grants).await?.id;
        }
        let sign = if lease < 0 { "-" } else { "" };
        let key = Bytes::from([&all.key, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, prev_kv: true, ..PutRequest::default() };
        let PutResponse { header, prev_kv } = store.put(put, &grants).await?;
        let mod_revision = header.unwrap_or_default().revision;
        let leader = LeaderKey {
            name,
            key,
            rev: prev_kv.as_ref().map_or(mod_revision, |kv| kv.create_revision),
            lease,
        };
        // A call withdraws only the key that it has created, and only if no later call has put it again.
        let mut withdrawal = resignation(&leader);
        withdrawal.compare[0] =
            Compare { target: Compare::MOD, key: leader.key.clone(), mod_revision, ..Compare::default() };
        let mut candidacy = Candidacy(prev_kv.is_none().then(|| (self.service.store.clone(), withdrawal)));
        let before = RangeRequest { max_create_revision: leader.rev - 1, keys_only: true, ..all };
        loop {
            let grants = self.client.grants().await?;
            let found = store.txn(if_created(&leader.key, leader.rev, Op::Range(&before)), &grants).await?;
            if !found.succeeded {
                return Err(failure("mutex: session is expired"));
            }
            let header = found.header.clone().unwrap_or_default();
            let Some(ahead) = first_key(found) else {
                candidacy.0 = None;
                return Ok(CampaignResponse { header: Some(header), leader: Some(leader) });
            };
            let keys = [ahead.key, leader.key.clone()].map(|key| (key, Bytes::new()));
            self.watch_from(header.revision, &keys, grants).await?.next().await?;
        }
    }

    pub(super) async fn lock(&self, request: CampaignRequest) -> Result<LockResponse> {
        let won = self.campaign(CampaignRequest { value: Bytes::new(), ..request }).await?;
        Ok(LockResponse { header: won.header, key: won.leader.unwrap_or_default().key })
    }

    pub(super) async fn unlock(&self, request: UnlockRequest, grants: &Grants) -> Result<Done> {
        let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
        Ok(Done { header: self.store().delete_range(delete, grants).await?.header })
    }

    pub(super) async fn proclaim(&self, request: ProclaimRequest, grants: &Grants) -> Result<Done> {
        let LeaderKey { key, rev, lease, .. } =
            request.leader.ok_or(failure("\"leader\" field must be provided"))?;
        let put = PutRequest { key, value: request.value, lease, ..PutRequest::default() };
        match self.store().txn(if_created(&put.key, rev, Op::Put(&put)), grants).await? {
            TxnResponse { succeeded: true, header, .. } => Ok(Done { header }),
            _ => Err(failure("election: not leader")),
        }
    }

    pub(super) async fn resign(&self, request: ProclaimRequest, grants: &Grants) -> Result<Done> {
        let leader = request.leader.ok_or(failure("\"leader\" field must be provided"))?;
        Ok(Done { header: self.store().txn(resignation(&leader), grants).await?.header })
    }

    async fn find_leader(&self, name: &[u8], revision: i64, grants: &Grants) -> Result<LeaderResponse> {
        let found = self
            .store()
            .range(RangeRequest { revision, ..candidate(name, RangeRequest::ASCEND) }, grants)
            .await?;
        Ok(LeaderResponse { header: found.header, kv: found.kvs.into_iter().next() })
    }

    pub(super) async fn leader(&self, request: LeaderRequest, grants: &Grants) -> Result<LeaderResponse> {
        let found = self.find_leader(&request.name, 0, grants).await?;
        if found.kv.is_some() { Ok(found) } else { Err(failure("election: no leader")) }
    }

    /// The leader now, and then each new one and each value that one proclaims.
    pub(super) fn observe(self, request: LeaderRequest) -> impl Stream<Item = Result<Vec<LeaderResponse>>> {
        let observer = Observer { context: self, name: request.name, leader: None, watching: None };
        stream::try_unfold(
            observer,
            |mut observer| async move { Ok(Some((observer.next().await?, observer))) },
        )
    }
}

struct Observer {
    context: Context,
    name: Bytes,
    leader: Option<Bytes>,
    watching: Option<Watching>,
}

impl Observer {
    async fn next(&mut self) -> Result<Vec<LeaderResponse>> {
        let mut out = Vec::new();
        while out.is_empty() {
            let Some(watching) = &mut self.watching else {
                let (grants, all) = (self.context.client.grants().await?, candidate(&self.name, 0));
                let found = self.context.find_leader(&self.name, 0, &grants).await?;
                let revision = found.header.clone().unwrap_or_default().revision;
                self.watching =
                    Some(self.context.watch_from(revision, &[(all.key, all.range_end)], grants).await?);
                self.leader = found.kv.as_ref().map(|kv| kv.key.clone());
                out.extend(found.kv.is_some().then_some(found));
                continue;
            };
            let (responses, grants) = (watching.next().await?, watching.grants.clone());
            for response in responses {
                if response.canceled {
                    self.watching = None;
                }
                for event in response.events {
                    let concerns_leader = self.leader.as_ref().is_none_or(|leader| leader == event.key());
                    let kv = match event.kind {
                        _ if !concerns_leader => continue,
                        Event::PUT => event.kv,
                        _ => self.context.find_leader(&self.name, event.revision(), &grants).await?.kv,
                    };
                    self.leader = kv.as_ref().map(|kv| kv.key.clone());
                    out.extend(kv.map(|kv| LeaderResponse { header: response.header.clone(), kv: Some(kv) }));
                }
            }
        }
        Ok(out)
    }
}
