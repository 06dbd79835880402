//! The sessions of a gateway that wait for advisory locks: waking them, listing them, and ending their
//! deadlocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use futures_util::future::try_join_all;
use isochrone_base::{NodeId, version};
use isochrone_kv as kv;
use isochrone_types::{EPOCH_2000_US, Error};

use super::messages::{Entry, Operation};
use super::row::{Holder, obstacles};
use super::table::Rows;
use super::{Claim, Claims, Mode, NodeAdvisory, Tag};
use crate::sessions::{ANSWER_WAIT_MAX, Request};
use crate::waits::{EARLIER_MAX, Kind, Lock, Object, Wait};

/// A session's request that may wait.
#[derive(Clone)]
pub(super) struct Waiter {
    pub tag: Tag,
    pub mode: Mode,
    /// It waits for holders only, because the order of the queue was a deadlock.
    pub passes: bool,
    /// Its ticket and when it began, once it has found somebody in its way.
    blocked: Option<(u64, i64)>,
    deadlock: Option<Error>,
}

/// Keeps a session's [`Waiter`] for as long as it lives.
pub(super) struct Waiting<'a> {
    claims: &'a Arc<Claims>,
    /// The row may name the session as a waiter.
    pub is_queued: bool,
}

impl<'a> Waiting<'a> {
    pub fn new(claims: &'a Arc<Claims>, Claim { tag, mode, .. }: Claim) -> Waiting<'a> {
        claims.lock().waiter = Some(Waiter { tag, mode, passes: false, blocked: None, deadlock: None });
        Waiting { claims, is_queued: true }
    }

    /// After a look that found somebody in the way. Fails if the wait was ended as a deadlock.
    pub fn goes_on(&self) -> Result<(), Error> {
        let node = &self.claims.node;
        let ticket = node.next_number();
        let mut inner = self.claims.lock();
        let Some(waiter) = &mut inner.waiter else { return Ok(()) };
        if waiter.blocked.is_none() {
            waiter.blocked = Some((ticket, node.env.clock.wall().now_us as i64 - EPOCH_2000_US));
            node.wait_began.notify_one();
        }
        waiter.deadlock.take().map_or(Ok(()), Err)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        // In this order (ADL4): a look that is still to come joins no queue, and one that runs ends before
        // the write.
        let waiter = self.claims.lock().waiter.take();
        if self.is_queued && self.claims.node.has_queues() {
            self.claims.write_later(waiter.iter().map(|waiter| waiter.tag).collect());
        }
    }
}

impl NodeAdvisory {
    /// Do waiters stand in rows?
    pub(super) fn has_queues(&self) -> bool {
        self.store.has_version(version::CONCURRENCY)
    }

    pub(super) fn sessions(&self) -> Vec<Arc<Claims>> {
        self.lock().sessions.values().filter_map(Weak::upgrade).collect()
    }

    /// The sessions that have found somebody in their way, with their tickets and since when.
    fn waiters(&self) -> impl Iterator<Item = (Arc<Claims>, Waiter, (u64, i64))> {
        self.sessions().into_iter().filter_map(|claims| {
            let waiter = claims.lock().waiter.clone()?;
            let blocked = waiter.blocked?;
            Some((claims, waiter, blocked))
        })
    }

    /// Tells the waiters whose turn it is for these locks, wherever they are.
    pub(super) fn wake_next(&self, tags: &[Tag], next: &[Entry]) {
        if !self.has_queues() {
            let waiters = self
                .sessions()
                .into_iter()
                .filter(|claims| tags.iter().any(|tag| claims.lock().wants(*tag) != 0));
            return waiters.for_each(|claims| claims.woken.notify_one());
        }
        let mut by_node = BTreeMap::<NodeId, Vec<u128>>::new();
        next.iter().for_each(|(_, waiter)| by_node.entry(waiter.node).or_default().push(waiter.session));
        self.wake(&by_node.remove(&self.store.node()).unwrap_or_default());
        for (node, sessions) in by_node {
            let (store, request) = (self.store.clone(), Request::Wake { sessions }.encode());
            drop(tokio::spawn(async move {
                if let Err(error) = store.ask_gateway(node, request, ANSWER_WAIT_MAX).await {
                    tracing::debug!(%node, %error, "waiters for an advisory lock were not woken");
                }
            }));
        }
    }

    /// Makes these sessions look at the locks that they wait for.
    pub(crate) fn wake(&self, sessions: &[u128]) {
        let state = self.lock();
        let known = sessions.iter().filter_map(|id| state.sessions.get(id)?.upgrade());
        known.for_each(|claims| claims.woken.notify_one());
    }

    /// What this gateway's sessions hold and wait for.
    pub(crate) fn locks(&self) -> Vec<Lock> {
        let mut out = Vec::new();
        let mut add = |claims: &Claims, tag, mode: Mode, waiting_since| {
            let (object, mode) = (Object::Advisory(tag), mode.name().to_string());
            out.push(Lock { object, pid: claims.activity.pid(), mode, waiting_since });
        };
        for claims in self.sessions() {
            for (tag, counts) in &claims.lock().held {
                let held =
                    [Mode::Exclusive, Mode::Shared].into_iter().filter(|m| counts.modes() & m.bit() != 0);
                held.for_each(|mode| add(&claims, *tag, mode, None));
            }
        }
        self.waiters()
            .for_each(|(claims, waiter, (_, since))| add(&claims, waiter.tag, waiter.mode, Some(since)));
        out
    }

    /// When each wait of this gateway began.
    pub(crate) fn waiting_since(&self) -> impl Iterator<Item = i64> {
        self.waiters().map(|(_, _, (_, since))| since)
    }

    /// The waits of this gateway's sessions, or of one of them, with whom the rows show in their way now.
    pub(crate) async fn waits(self: &Arc<Self>, of: Option<i32>) -> Result<Vec<Wait>, kv::Error> {
        let is_asked_for = |claims: &Claims| of.is_none_or(|pid| pid == claims.activity.pid());
        let waiters = Vec::from_iter(self.waiters().filter(|(claims, ..)| is_asked_for(claims)));
        let tags = BTreeSet::from_iter(waiters.iter().map(|(_, waiter, _)| waiter.tag));
        // Stored rows are read side by side, and the managers of each database are asked once.
        let mut tags = Vec::from_iter(tags);
        tags.sort_by_key(|tag| tag.database());
        let reads = Vec::from_iter(
            tags.chunk_by(|a, b| a.database() == b.database())
                .flat_map(|tags| tags.chunks(self.batch_max()))
                .map(|tags| self.apply(tags[0].database(), Operation::Read(tags.to_vec()))),
        );
        let rows = Rows::new(try_join_all(reads).await?.into_iter().flat_map(|read| read.entries).collect());
        let wait = |(claims, waiter, (ticket, since)): (Arc<Claims>, Waiter, (u64, i64))| {
            let modes = claims.lock().modes(waiter.tag);
            let me = Holder {
                node: self.store.node(),
                epoch: 0,
                session: claims.id,
                modes,
                wants: waiter.mode.bit(),
            };
            let row = rows.row(waiter.tag);
            // It may have been granted or given up since it was listed.
            if self.has_queues() && !row.iter().any(|h| h.is_same_session(&me) && h.wants == me.wants) {
                return None;
            }
            let (holders, earlier) = obstacles(row, &me);
            let holders = holders.map(Holder::pid).collect();
            let earlier = earlier.filter(|_| !waiter.passes).take(EARLIER_MAX).map(Holder::pid).collect();
            Some(Wait { pid: claims.activity.pid(), kind: Kind::Advisory, ticket, since, holders, earlier })
        };
        Ok(waiters.into_iter().filter_map(wait).collect())
    }

    /// Ends the wait with this ticket in an error.
    pub(crate) fn fail(&self, ticket: u64, error: Error) {
        self.change_waiter(ticket, |waiter| waiter.deadlock = Some(error));
    }

    /// Lets the waiter with this ticket pass those that came earlier.
    pub(crate) fn pass(&self, ticket: u64) {
        self.change_waiter(ticket, |waiter| waiter.passes = true);
    }

    fn change_waiter(&self, ticket: u64, change: impl FnOnce(&mut Waiter)) {
        for claims in self.sessions() {
            let mut inner = claims.lock();
            if let Some(waiter) = inner.waiter.as_mut().filter(|w| w.blocked.is_some_and(|b| b.0 == ticket)) {
                change(waiter);
                return claims.woken.notify_one();
            }
        }
    }
}
