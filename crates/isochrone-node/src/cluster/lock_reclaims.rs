//! Row locks outlive their leader: a new leader reclaims them from the gateways, as an NFS server does.
//!
//!     new leader, in its grace period ── Reclaim ──▶ each gateway, itself included
//!        adopts them ◀── the locks that its transactions hold in these ranges, page by page
//!        grants locks again ── Orphans ──▶ which of them were released meanwhile?
//!
//! Failures, transfers and merges all go this way. One round serves all shards that are new at its start. The
//! shard's part is `isochrone_shard::locks::grace`, and the gateway's is [`super::lock_ledger`].
//!
//! Invariants
//!   LR4  A grace period ends when each gateway has sent all its locks or is unreachable, and after
//!        [`GRACE_MAX`] at the latest. Until then a call that fails is repeated. Gateways that count as
//!        delayed keep it open for [`DELAYED_GRACE_MAX`] at most.
//!   LR6  A reclaimed lock is released with its transaction. Its gateway sends the unlock to the new leader
//!        too. That may overtake the answer, so the leader asks again about what it has adopted.
//!   LR7  Reclaimed locks that conflict are all adopted. One of them was lost or released, and must not
//!        displace the other.
//!
//! Failure: locks that arrive too late are lost. COMMIT still validates their rows (T13).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use isochrone_base::{NodeId, Timestamp, bank, version};
use isochrone_kv::Error;
use isochrone_shard::locks::{GracePeriod, MovedLock};
use tokio::task::JoinSet;

use super::Cluster;
use super::background::tried;
use super::calls::Call;
use super::mesh::Pace;
use super::message::{HeldLock, Reclaim, Reclaimed};

/// Longest wait for the gateways. The mesh takes up to 1,150 ms to notice a cut link, and the call is then
/// repeated through a relay.
const GRACE_MAX: Duration = Duration::from_millis(1_500);
/// Longest wait for a delayed gateway. Its stops have held the shard up already, until the election.
const DELAYED_GRACE_MAX: Duration = Duration::from_millis(500);
/// Pause before a failed call is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Pause between the starts of two rounds, in which shards gather. It also bounds the rounds under way.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
/// Shards in one round. The others follow in the next.
const ROUND_SHARDS_MAX: usize = 1_024;

/// What one gateway has sent in a round.
struct Progress {
    gateway: NodeId,
    /// The adopted locks, by page.
    pages: Vec<Vec<HeldLock>>,
    is_done: bool,
}

impl Cluster {
    /// Ends the grace periods of this node's shards. Never returns.
    pub(super) async fn reclaim_locks(self: Arc<Cluster>) {
        let mut rounds = JoinSet::new();
        loop {
            let periods = self.local.take_grace_periods(ROUND_SHARDS_MAX).await;
            while rounds.try_join_next().is_some() {}
            rounds.spawn(self.clone().reclaim_round(periods));
            self.env.timer.sleep(ROUND_PAUSE).await;
        }
    }

    async fn reclaim_round(self: Arc<Cluster>, periods: Vec<GracePeriod>) {
        let reclaim =
            Reclaim::new(periods.iter().flat_map(|p| &p.ranges).cloned().collect(), self.clock.now());
        let mut gateways = vec![self.identity.node];
        gateways.extend(self.network.peers().iter().map(|peer| peer.node));
        gateways.retain(|node| !self.is_fenced(*node) && !bank::has("locks-not-reclaimed"));
        let begin = |gateway| Progress { gateway, pages: Vec::new(), is_done: false };
        let mut all = Vec::from_iter(gateways.into_iter().map(begin));
        let wait_max = if bank::has("grace-period-has-no-end") {
            3_600 * GRACE_MAX
        } else if bank::has("grace-period-ends-before-a-detour") {
            Duration::from_secs(1)
        } else {
            GRACE_MAX
        };
        self.env.timer.timeout(wait_max, self.reclaim_from_all(&mut all, &reclaim)).await;
        periods.into_iter().for_each(GracePeriod::end);

        let mut checks = Vec::new();
        for Progress { gateway, pages, is_done } in all {
            if !is_done {
                tracing::info!(%gateway, "a gateway has not reclaimed its row locks in time");
            }
            for page in pages {
                checks.push(self.release_if_orphaned(gateway, page));
            }
        }
        if !bank::has("released-lock-is-reclaimed") {
            join_all(checks).await; // LR6
        }
    }

    /// Ends when all gateways are done, or when only delayed ones are left and their time is over.
    async fn reclaim_from_all(&self, all: &mut [Progress], reclaim: &Reclaim) {
        let mut awaited = BTreeSet::from_iter(all.iter().map(|of| of.gateway));
        let mut calls = FuturesUnordered::from_iter(all.iter_mut().map(|of| async move {
            self.reclaim_from(of, reclaim.clone()).await;
            of.gateway
        }));
        let mut pause = self.env.timer.sleep(DELAYED_GRACE_MAX);
        while !awaited.is_empty() {
            tokio::select! {
                biased;
                Some(gateway) = calls.next() => { awaited.remove(&gateway); }
                () = &mut pause => {
                    let paces = self.mesh.paces();
                    let is_delayed =
                        |n: &NodeId| *n != self.identity.node && paces.get(n) == Some(&Pace::Delayed);
                    if awaited.iter().all(is_delayed) && !bank::has("delayed-gateway-awaited") {
                        return;
                    }
                    pause = self.env.timer.sleep(RETRY_PAUSE);
                }
            }
        }
    }

    /// LR4. The caller bounds the time.
    async fn reclaim_from(&self, progress: &mut Progress, mut reclaim: Reclaim) {
        while self.may_answer_reclaims(progress.gateway) {
            let call = Call::Reclaim(reclaim.clone());
            let answer = self.order::<(Timestamp, Reclaimed)>(progress.gateway, &call, GRACE_MAX).await;
            match tried("reclaiming locks", answer) {
                Some((sent, Reclaimed { locks, resume })) => {
                    self.adopt_page(progress, sent, locks);
                    if resume.is_none() || bank::has("reclaim-reads-one-page") {
                        break;
                    }
                    reclaim.resume = resume;
                    // This node's own pages come without a wait.
                    tokio::task::yield_now().await;
                }
                None if bank::has("reclaim-not-repeated") => break,
                None => self.env.timer.sleep(RETRY_PAUSE).await,
            }
        }
        progress.is_done = true;
    }

    fn may_answer_reclaims(&self, gateway: NodeId) -> bool {
        gateway == self.identity.node
            || self.network.peers().iter().any(|peer| peer.node == gateway && peer.connected)
            || bank::has("unreachable-gateway-awaited")
    }

    fn adopt_page(&self, progress: &mut Progress, sent: Timestamp, mut locks: Vec<MovedLock>) {
        // A node speaks only for its own transactions.
        locks.retain(|lock| lock.owner.gateway == progress.gateway);
        let note_all = || locks.iter().for_each(|lock| self.note_adopted(lock.owner, &lock.key, sent));
        if progress.gateway != self.identity.node {
            note_all(); // LR8
        }
        let table = self.local.locks();
        table.adopt(&locks);
        let page = Vec::from_iter(locks.iter().map(|l| HeldLock { txn: l.owner.txn, key: l.key.clone() }));
        if progress.gateway == self.identity.node {
            for HeldLock { txn, key } in self.router.orphans(page) {
                table.unlock(txn, &[key]); // LR6
            }
        } else if !page.is_empty() {
            // An unlock may have come in between, which leaves an orphan.
            note_all();
            progress.pages.push(page);
        }
    }

    /// Answers a new leader, which may be this node.
    pub(super) fn answer_reclaim(
        &self,
        leader: NodeId,
        reclaim: &Reclaim,
    ) -> Result<(Timestamp, Reclaimed), Error> {
        if !self.version().has(version::LOCK_RECLAIMS) {
            let raised = self.local.shards().raise_version(version::LOCK_RECLAIMS); // V3
            raised.map_err(|e| Error::Stopped(e.to_string()))?;
        }
        let (ledger, gateway) = (&self.router.ledger, self.identity.node);
        if leader != gateway && reclaim.resume.is_none() {
            for range in &reclaim.ranges {
                ledger.copy(self.local.locks(), self.local.export_locks(range));
            }
        }
        // The clock is read first, so the unlock of each reported lock has a higher stamp (LR8).
        let sent = if bank::has("reclaim-has-no-stamp") { Timestamp::MIN } else { self.clock.last() };
        Ok((sent, ledger.report(gateway, leader, reclaim)))
    }
}
