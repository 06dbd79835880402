//! Which gateways manage the advisory locks, and how any gateway replaces them (ADR 98).
//!
//!     read the record ─▶ seal either table ───────────────────┬─▶ install its entries ─▶ swap the record
//!                          └ both lost: close the record,     │   at two gateways
//!                            and reclaim from all gateways ───┘
//!
//! Each step may be repeated, given up, or taken by several gateways at once. None waits for a lease, unless
//! both tables are lost.
//!
//! Invariants
//!   ADL10 A generation begins with all locks that are held. They come from a sealed table of its predecessor
//!         (ADL6), or from every process whose lease may run.
//!   ADL11 A gateway that has reported its locks accepts no more answers of that generation. One whose lease
//!         begins too late to be asked reads the record again, and finds it closed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, NodeId, Timestamp, bank, keyspace, task};
use isochrone_kv::{self as kv, BoxFuture, KvTxn, Lock, TxnOptions};

use super::managers::ANSWER_WAIT_MAX;
use super::messages::{Answer, Entry, Request, encode};
use super::{NodeAdvisory, unavailable, upgrade};
use crate::gateways::TELL_WAIT_MAX;
use crate::messages::VERSION;
use crate::sessions::messages::{Wire, get, whole};

/// A primary and a secondary.
const MANAGERS: usize = 2;
/// Gateways that are offered the entries at once. The first to answer become the managers.
const OFFERS_MAX: usize = 4;
/// What a call may take longer for each entry that it carries.
const WAIT_PER_ENTRY: Duration = Duration::from_micros(40);
/// Enough for a full table.
const SEAL_WAIT_MAX: Duration = Duration::from_secs(5);
/// The least time between two attempts to replace a slow or a lone manager.
const REVIEW_EVERY_US: u64 = 2_000_000;
/// Attempts to replace a lost table, and the pause between them. After those, the next lock does it.
const REPAIR_ATTEMPTS_MAX: usize = 40;
const REPAIR_PAUSE: Duration = Duration::from_millis(250);

/// A gateway, and the id of its table.
pub(super) type Manager = (NodeId, u64);

/// The stored record of the managers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Generation {
    /// A timestamp, so that no number comes again after recovery has taken commits back.
    pub number: u64,
    /// Nobody may begin to use it.
    is_closed: bool,
    /// The primary comes first. The first generation has none: it only closes the stored rows.
    pub managers: Vec<Manager>,
}

impl Generation {
    /// No lock has class 0.
    pub fn key() -> Key {
        keyspace::advisory_key(0, 0)
    }

    pub async fn read(txn: &mut dyn KvTxn) -> Result<Option<Generation>, kv::Error> {
        let decode =
            |row| whole(row, |r| Ok(Generation { number: get(r)?, is_closed: get(r)?, managers: get(r)? }));
        let record = txn.get(&Generation::key(), Lock::None).await?.map(decode).transpose();
        record.map_err(|e| kv::Error::Internal(format!("the managers of advisory locks: {e}")))
    }

    fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        (self.number, self.is_closed).put(&mut out);
        self.managers.put(&mut out);
        out.into()
    }
}

/// What a gateway knows of the managers.
#[derive(Default)]
pub(super) struct View {
    /// The open record that it has read last under its present lease.
    pub known: Option<Arc<Generation>>,
    /// ADL11.
    reported: Option<u64>,
    slow: Vec<NodeId>,
    next_review: Timestamp,
    /// Since when it has looked for managers in vain.
    seeks_since: Option<Timestamp>,
}

impl View {
    pub fn accepts(&self, generation: u64) -> bool {
        Some(generation) > self.reported || bank::has("reclaimed-generation-grants")
    }

    fn is_usable(&self, generation: &Generation, failed: Option<u64>) -> bool {
        !generation.is_closed && self.accepts(generation.number) && failed != Some(generation.number)
    }

    fn is_weak(&self, generation: &Generation) -> bool {
        generation.managers.iter().filter(|(node, _)| !self.slow.contains(node)).count() < MANAGERS
    }
}

impl NodeAdvisory {
    /// The managers as this gateway knows them, the primary first.
    pub fn managers(&self) -> Vec<NodeId> {
        self.known(None).iter().flat_map(|known| &known.managers).map(|(node, _)| *node).collect()
    }

    pub(crate) fn set_slow_nodes(&self, nodes: Vec<NodeId>) {
        if !bank::has("slow-advisory-manager-stays") {
            self.lock().view.slow = nodes;
        }
    }

    fn known(&self, failed: Option<u64>) -> Option<Arc<Generation>> {
        let view = &self.lock().view;
        view.known.clone().filter(|known| view.is_usable(known, failed))
    }

    /// A generation to use, other than the one that has `failed`.
    pub(super) async fn generation(&self, failed: Option<u64>) -> Result<Arc<Generation>, kv::Error> {
        match self.known(failed) {
            Some(known) => Ok(known),
            None => self.find(failed).await,
        }
    }

    /// Resolves when this gateway knows a later generation.
    pub(super) async fn outdated(&self, generation: u64) {
        let is_outdated =
            || self.known(Some(generation)).is_some() && !bank::has("replaced-manager-is-awaited");
        self.found.until(is_outdated).await;
    }

    fn find(&self, failed: Option<u64>) -> BoxFuture<'_, Result<Arc<Generation>, kv::Error>> {
        Box::pin(async move {
            let _one = self.finding.lock().await;
            if let Some(known) = self.known(failed) {
                return Ok(known);
            }
            let now = self.store.now();
            self.lock().view.seeks_since.get_or_insert(now);
            let (_, losses) = self.lease()?;
            let mut found = match self.stored().await? {
                Some(stored) => stored,
                None => self.swap(None, self.successor(0, Vec::new())).await?,
            };
            if !self.lock().view.is_usable(&found, failed) {
                found = self.replace(found).await?;
            }
            let mut state = self.lock();
            if state.losses != losses || !state.view.is_usable(&found, failed) {
                return Err(unavailable("the managers of advisory locks are changing"));
            }
            state.view.seeks_since = None;
            self.found.notify();
            Ok(state.view.known.insert(Arc::new(found)).clone())
        })
    }

    async fn stored(&self) -> Result<Option<Generation>, kv::Error> {
        Generation::read(&mut *self.store.begin(TxnOptions { read_only: true, ..TxnOptions::default() }))
            .await
    }

    fn successor(&self, of: u64, managers: Vec<Manager>) -> Generation {
        let number = self.store.now().0.max(of.saturating_add(1));
        Generation { number, is_closed: managers.is_empty(), managers }
    }

    /// Writes `new` in the place of generation `old`, and returns what the record says then. It locks
    /// nothing, so that a slow gateway holds up nobody.
    async fn swap(&self, old: Option<u64>, new: Generation) -> Result<Generation, kv::Error> {
        let mut txn = self.store.begin(TxnOptions::default());
        match Generation::read(&mut *txn).await? {
            Some(stored) if Some(stored.number) != old || stored == new => Ok(stored),
            _ => {
                txn.put(Generation::key(), Some(new.encode()))?;
                txn.commit().await.map(|_| new)
            }
        }
    }

    /// ADL10.
    async fn replace(&self, old: Generation) -> Result<Generation, kv::Error> {
        let mut rows = Vec::new();
        let entries = if old.managers.is_empty() {
            upgrade::read_all(self, &mut rows).await?
        } else if let Some(entries) = self.seal(&old).await {
            entries
        } else {
            let is_closed = !bank::has("reclaimed-generation-stays-open");
            let stored = self.swap(Some(old.number), Generation { is_closed, ..old }).await?;
            if stored.number != old.number {
                return Ok(stored);
            }
            self.reclaim(old.number).await?
        };
        let managers = self.install(old.number, entries).await?;
        let new = self.swap(Some(old.number), self.successor(old.number, managers)).await?;
        tracing::debug!(?new, "advisory locks have new managers");
        upgrade::delete(self, rows).await;
        Ok(new)
    }

    async fn seal(&self, old: &Generation) -> Option<Vec<Entry>> {
        let mut calls = FuturesUnordered::new();
        for &(node, table) in &old.managers {
            calls.push(async move { self.ask(node, &Request::Seal { table }, SEAL_WAIT_MAX).await });
        }
        while let Some(answer) = calls.next().await {
            if let Some(Answer::Entries(entries)) = answer {
                return Some(entries);
            }
        }
        None
    }

    async fn reclaim(&self, generation: u64) -> Result<Vec<Entry>, kv::Error> {
        let request = encode(self.store.now(), &Request::Reclaim { generation });
        let answers = self.store.tell_gateways(request, TELL_WAIT_MAX).await?;
        let mut all = self.report(generation).await?;
        for (node, answer) in answers.into_iter().filter(|_| !bank::has("advisory-locks-not-reclaimed")) {
            let refused = |why: &str| unavailable(&format!("node {node} lists no advisory locks: {why}"));
            match self.receive(answer.map_err(|why| refused(&why))?)? {
                Answer::Entries(entries) => all.extend(entries),
                _ => return Err(refused("an answer of another kind")),
            }
        }
        Ok(all)
    }

    /// What this gateway's sessions hold (ADL11).
    pub(super) async fn report(&self, generation: u64) -> Result<Vec<Entry>, kv::Error> {
        {
            let view = &mut self.lock().view;
            view.reported = view.reported.max(Some(generation));
        }
        let mut entries = Vec::new();
        for claims in self.sessions() {
            let inner = claims.lock();
            entries.extend(inner.held.keys().map(|tag| claims.entry(&inner, *tag, 0)));
        }
        // The caller may have read the lease of an earlier process, whose locks this one does not know (LV3).
        self.lease()?;
        match self.store.nodes().await?.iter().any(|n| n.node == self.store.node() && n.lease_before) {
            true => Err(unavailable("this node's earlier lease has not ended")),
            false => Ok(entries),
        }
    }

    /// The gateways, beginning with this one: the quick ones, and the slow ones.
    async fn candidates(&self, is_slow: bool) -> Result<(Vec<NodeId>, Vec<NodeId>), kv::Error> {
        let all = [self.store.node()].into_iter().chain(self.store.gateways().await?);
        let view = &self.lock().view;
        Ok(all.partition(|node| !(view.slow.contains(node) || is_slow && *node == self.store.node())))
    }

    /// A gateway whose search for managers is late was probably cut off. It does not know yet whether its links flap.
    fn is_late(&self) -> bool {
        let since = self.lock().view.seeks_since.filter(|_| !bank::has("cut-off-gateway-manages-locks"));
        since.is_some_and(|since| self.store.now() > since.plus_micros(ANSWER_WAIT_MAX.as_micros() as u64))
    }

    async fn install(&self, follows: u64, entries: Vec<Entry>) -> Result<Vec<Manager>, kv::Error> {
        let wait_max = ANSWER_WAIT_MAX + WAIT_PER_ENTRY * entries.len() as u32;
        let (request, (quick, slow)) =
            (&Request::Install { follows, entries }, self.candidates(self.is_late()).await?);
        let mut managers = Vec::new();
        for nodes in quick.chunks(OFFERS_MAX).chain(slow.chunks(OFFERS_MAX)) {
            let mut calls = FuturesUnordered::new();
            for &node in nodes {
                calls.push(async move { (node, self.ask(node, request, wait_max).await) });
            }
            while let Some((node, answer)) = calls.next().await {
                if let Some(Answer::Installed(table)) = answer {
                    managers.push((node, table));
                }
                if managers.len() == MANAGERS {
                    return Ok(managers);
                }
            }
        }
        // One manager is safe. But a gateway that reaches none of several others should not be it.
        match !managers.is_empty() && quick.len() + slow.len() <= MANAGERS {
            true => Ok(managers),
            false => Err(unavailable("no other node takes a copy of the advisory locks")),
        }
    }

    fn is_alone(&self) -> bool {
        self.store.schema_lease() == Timestamp::MAX
    }

    /// Replaces a slow or a lone manager in the background.
    pub(super) fn review_later(self: &Arc<Self>, generation: &Generation) {
        if self.is_alone() {
            return;
        }
        let view = &mut self.lock().view;
        if view.is_weak(generation) && view.next_review <= self.store.now() {
            view.next_review = self.store.now().plus_micros(REVIEW_EVERY_US);
            let this = self.clone();
            task::spawn(async move { _ = this.review().await });
        }
    }

    /// Replaces the table that this gateway has lost with its process or its lease, while the other manager
    /// still has its own. So a rolling restart needs no reclaim.
    pub fn repair(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            for _ in 0..REPAIR_ATTEMPTS_MAX {
                if !this.has_managers() || bank::has("advisory-table-not-repaired") || this.review().await {
                    return;
                }
                this.env.timer.sleep(REPAIR_PAUSE).await;
            }
        })
    }

    /// Replaces the managers if there are better ones. False: that has failed.
    async fn review(&self) -> bool {
        let reviewed = async {
            self.lease()?;
            if self.is_alone() {
                return Ok(());
            }
            let Some(stored) = self.stored().await? else { return Ok(()) };
            let mine = stored.managers.iter().find(|(node, _)| *node == self.store.node());
            let is_lost = mine.is_some_and(|(_, table)| !lock(&self.tables).has(*table));
            let is_weak = self.lock().view.is_weak(&stored);
            let replaces = is_lost || is_weak && self.candidates(false).await?.0.len() >= MANAGERS;
            // Another gateway may have replaced them.
            let is_outdated = self.lock().view.known.take_if(|known| known.number < stored.number).is_some();
            if replaces || is_outdated && !bank::has("outdated-managers-stay-known") {
                self.generation(replaces.then_some(stored.number)).await?;
            }
            Ok::<_, kv::Error>(())
        };
        reviewed
            .await
            .inspect_err(|error| tracing::debug!(%error, "advisory locks keep their managers"))
            .is_ok()
    }
}
