//! Which gateways manage a database's advisory locks, and how any gateway replaces them (ADR 98).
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

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange, NodeId, Timestamp, bank, keyspace, task};
use isochrone_catalog::CatalogSnapshot;
use isochrone_kv::{self as kv, BoxFuture, KvTxn, Lock, ScanOptions, TxnOptions};

use super::managers::ANSWER_WAIT_MAX;
use super::messages::{Answer, Entry, Request, encode_request};
use super::{NodeAdvisory, NodeState, unavailable, upgrade};
use crate::gateways::TELL_WAIT_MAX;
use crate::messages::VERSION;
use crate::sessions::messages::{Wire, get, whole};

/// A primary and a secondary.
pub(super) const MANAGERS: usize = 2;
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
/// Records that a repair reads at once.
const RECORDS_PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 100 };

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
    pub fn key(database: u32) -> Key {
        [&keyspace::ADVISORY_MANAGERS[..], &database.to_be_bytes()].concat()
    }

    pub async fn read(txn: &mut dyn KvTxn, database: u32) -> Result<Option<Generation>, kv::Error> {
        txn.get(&Generation::key(database), Lock::None).await?.map(Generation::decode).transpose()
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.managers.iter().map(|(node, _)| *node).collect()
    }

    fn decode(row: Bytes) -> Result<Generation, kv::Error> {
        whole(row, |r| Ok(Generation { number: get(r)?, is_closed: get(r)?, managers: get(r)? }))
            .map_err(|e| kv::Error::Internal(format!("the managers of advisory locks: {e}")))
    }

    fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        (self.number, self.is_closed).put(&mut out);
        self.managers.put(&mut out);
        out.into()
    }
}

/// What a gateway knows of the managers of one database.
#[derive(Default)]
pub(super) struct View {
    /// The open record that it has read last under its present lease.
    pub known: Option<Arc<Generation>>,
    /// ADL11.
    reported: Option<u64>,
    /// One task at a time looks for managers.
    finding: Arc<tokio::sync::Mutex<()>>,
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
}

impl NodeState {
    pub(super) fn view(&mut self, database: u32) -> &mut View {
        self.views.entry(database).or_default()
    }

    pub(super) fn is_weak(&self, generation: &Generation) -> bool {
        generation.managers.iter().filter(|(node, _)| !self.slow.contains(node)).count() < MANAGERS
    }
}

impl NodeAdvisory {
    /// The managers of a database as this gateway knows them, the primary first.
    pub fn managers(&self, database: u32) -> Vec<NodeId> {
        self.known(database, None).map_or_else(Vec::new, |known| known.nodes())
    }

    pub(crate) fn set_slow_nodes(&self, nodes: Vec<NodeId>) {
        if !bank::has("slow-advisory-manager-stays") {
            self.lock().slow = nodes;
        }
    }

    /// Frees what is kept for databases that are gone. If the catalog only lags, the gateway has no session
    /// in them yet, and so stands to them as after a restart.
    pub(crate) fn forget_dropped(&self, root: &CatalogSnapshot) {
        let databases = BTreeSet::from_iter(root.everywhere().map(|catalog| catalog.database));
        let exists = |database: &u32| databases.contains(database);
        self.lock().views.retain(|database, view| exists(database) || Arc::strong_count(&view.finding) > 1);
        lock(&self.tables).retain(|database, _| exists(database));
    }

    fn known(&self, database: u32, failed: Option<u64>) -> Option<Arc<Generation>> {
        let mut state = self.lock();
        let view = state.view(database);
        view.known.clone().filter(|known| view.is_usable(known, failed))
    }

    /// A generation to use, other than the one that has `failed`.
    pub(super) async fn generation(
        &self,
        database: u32,
        failed: Option<u64>,
    ) -> Result<Arc<Generation>, kv::Error> {
        match self.known(database, failed) {
            Some(known) => Ok(known),
            None => self.find(database, failed).await,
        }
    }

    /// Resolves when this gateway knows a later generation.
    pub(super) async fn outdated(&self, database: u32, generation: u64) {
        let is_outdated =
            || self.known(database, Some(generation)).is_some() && !bank::has("replaced-manager-is-awaited");
        self.found.until(is_outdated).await;
    }

    fn find(&self, database: u32, failed: Option<u64>) -> BoxFuture<'_, Result<Arc<Generation>, kv::Error>> {
        Box::pin(async move {
            let finding = self.lock().view(database).finding.clone();
            let _one = finding.lock().await;
            if let Some(known) = self.known(database, failed) {
                return Ok(known);
            }
            let now = self.store.now();
            self.lock().view(database).seeks_since.get_or_insert(now);
            let (_, losses) = self.lease()?;
            let mut found = match self.stored(database).await? {
                Some(stored) => stored,
                None => self.swap(database, None, self.successor(0, Vec::new())).await?,
            };
            if !self.lock().view(database).is_usable(&found, failed) {
                found = self.replace(database, found).await?;
            }
            let mut state = self.lock();
            if state.losses != losses || !state.view(database).is_usable(&found, failed) {
                return Err(unavailable("the managers of advisory locks are changing"));
            }
            state.view(database).seeks_since = None;
            self.found.notify();
            Ok(state.view(database).known.insert(Arc::new(found)).clone())
        })
    }

    async fn stored(&self, database: u32) -> Result<Option<Generation>, kv::Error> {
        Generation::read(
            &mut *self.store.begin(TxnOptions { read_only: true, ..TxnOptions::default() }),
            database,
        )
        .await
    }

    fn successor(&self, of: u64, managers: Vec<Manager>) -> Generation {
        let number = self.store.now().0.max(of.saturating_add(1));
        Generation { number, is_closed: managers.is_empty(), managers }
    }

    /// Writes `new` in the place of generation `old`, and returns what the record says then. It locks
    /// nothing, so that a slow gateway holds up nobody.
    async fn swap(&self, database: u32, old: Option<u64>, new: Generation) -> Result<Generation, kv::Error> {
        let mut txn = self.store.begin(TxnOptions::default());
        match Generation::read(&mut *txn, database).await? {
            Some(stored) if Some(stored.number) != old || stored == new => Ok(stored),
            _ => {
                txn.put(Generation::key(database), Some(new.encode()))?;
                txn.commit().await.map(|_| new)
            }
        }
    }

    /// ADL10.
    async fn replace(&self, database: u32, old: Generation) -> Result<Generation, kv::Error> {
        let mut rows = Vec::new();
        let entries = if old.managers.is_empty() {
            upgrade::read_all(self, database, &mut rows).await?
        } else if let Some(entries) = self.seal(database, &old).await {
            entries
        } else if old.managers.len() == 1 && bank::has("lone-manager-is-forgotten") {
            Vec::new()
        } else {
            let is_closed = !bank::has("reclaimed-generation-stays-open");
            let stored = self.swap(database, Some(old.number), Generation { is_closed, ..old }).await?;
            if stored.number != old.number {
                return Ok(stored);
            }
            self.reclaim(database, old.number).await?
        };
        let managers = self.install(database, old.number, entries).await?;
        let new = self.swap(database, Some(old.number), self.successor(old.number, managers)).await?;
        tracing::debug!(database, ?new, "advisory locks have new managers");
        upgrade::delete(self, rows).await;
        Ok(new)
    }

    async fn seal(&self, database: u32, old: &Generation) -> Option<Vec<Entry>> {
        let mut calls = FuturesUnordered::new();
        for &(node, table) in &old.managers {
            calls
                .push(async move { self.ask(database, node, &Request::Seal { table }, SEAL_WAIT_MAX).await });
        }
        while let Some(answer) = calls.next().await {
            if let Some(Answer::Entries(entries)) = answer {
                return Some(entries);
            }
        }
        None
    }

    async fn reclaim(&self, database: u32, generation: u64) -> Result<Vec<Entry>, kv::Error> {
        let request = encode_request(self.store.now(), &Request::Reclaim { generation }, database);
        let answers = self.store.tell_gateways(request, TELL_WAIT_MAX).await?;
        let mut all = self.report(database, generation).await?;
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
    pub(super) async fn report(&self, database: u32, generation: u64) -> Result<Vec<Entry>, kv::Error> {
        {
            let mut state = self.lock();
            let view = state.view(database);
            view.reported = view.reported.max(Some(generation));
        }
        let mut entries = Vec::new();
        for claims in self.sessions() {
            let inner = claims.lock();
            let held = inner.held.keys().filter(|tag| tag.database() == database);
            entries.extend(held.map(|tag| claims.entry(&inner, *tag, 0)));
        }
        // The caller may have read the lease of an earlier process, whose locks this one does not know (LV3).
        self.lease()?;
        match self.store.nodes().await?.iter().any(|n| n.node == self.store.node() && n.lease_before) {
            true => Err(unavailable("this node's earlier lease has not ended")),
            false => Ok(entries),
        }
    }

    /// The gateways, beginning with this one: the quick ones, and the slow ones.
    pub(super) async fn candidates(&self, is_slow: bool) -> Result<(Vec<NodeId>, Vec<NodeId>), kv::Error> {
        let all = [self.store.node()].into_iter().chain(self.store.gateways().await?);
        let slow = &self.lock().slow;
        Ok(all.partition(|node| !(slow.contains(node) || is_slow && *node == self.store.node())))
    }

    /// A gateway whose search for managers is late was probably cut off. It does not know yet whether its links flap.
    fn is_late(&self, database: u32) -> bool {
        let since = self.lock().view(database).seeks_since;
        let since = since.filter(|_| !bank::has("cut-off-gateway-manages-locks"));
        since.is_some_and(|since| self.store.now() > since.plus_micros(ANSWER_WAIT_MAX.as_micros() as u64))
    }

    async fn install(
        &self,
        database: u32,
        follows: u64,
        entries: Vec<Entry>,
    ) -> Result<Vec<Manager>, kv::Error> {
        let wait_max = ANSWER_WAIT_MAX + WAIT_PER_ENTRY * entries.len() as u32;
        let (request, (mut quick, mut slow)) =
            (&Request::Install { follows, entries }, self.candidates(self.is_late(database)).await?);
        let all = [&quick[..], &slow[..]].concat();
        // ADL13. Lateness does not count there: a search that crosses regions may always be late.
        let mut home = self.at_home(database, &all).unwrap_or_default();
        home.retain(|node| !self.lock().slow.contains(node));
        quick.retain(|node| !home.contains(node));
        slow.retain(|node| !home.contains(node));
        let mut managers = Vec::new();
        for nodes in home.chunks(OFFERS_MAX).chain(quick.chunks(OFFERS_MAX)).chain(slow.chunks(OFFERS_MAX)) {
            let mut calls = FuturesUnordered::new();
            for &node in nodes {
                calls.push(async move { (node, self.ask(database, node, request, wait_max).await) });
            }
            while let Some((node, answer)) = calls.next().await {
                if let Some(Answer::Installed(table)) = answer {
                    managers.push((node, table));
                }
                if managers.len() == MANAGERS {
                    return Ok(managers);
                }
            }
            if nodes == home && home.len() <= MANAGERS && !managers.is_empty() {
                return Ok(managers);
            }
        }
        // One manager is safe. But a gateway that reaches none of several others should not be it.
        match !managers.is_empty() && all.len() <= MANAGERS {
            true => Ok(managers),
            false => Err(unavailable("no other node takes a copy of the advisory locks")),
        }
    }

    fn is_alone(&self) -> bool {
        self.store.schema_lease() == Timestamp::MAX
    }

    /// Replaces a slow, a lone or a far manager in the background.
    pub(super) fn review_later(self: &Arc<Self>, database: u32, generation: &Generation) {
        if self.is_alone() {
            return;
        }
        let is_abroad = self.is_abroad(database, generation);
        let mut state = self.lock();
        if (is_abroad || state.is_weak(generation)) && state.view(database).next_review <= self.store.now() {
            state.view(database).next_review = self.store.now().plus_micros(REVIEW_EVERY_US);
            let this = self.clone();
            task::spawn(async move {
                if let Err(error) = this.review(database).await {
                    tracing::debug!(%error, "advisory locks keep their managers");
                }
            });
        }
    }

    /// Replaces the tables that this gateway has lost with its process or its lease, while the other manager
    /// still has its own. So a rolling restart needs no reclaim.
    pub fn repair(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            for _ in 0..REPAIR_ATTEMPTS_MAX {
                if !this.has_managers() || bank::has("advisory-table-not-repaired") {
                    return;
                }
                let Err(error) = this.review_all().await else { return };
                tracing::debug!(%error, "advisory locks keep their managers");
                this.env.timer.sleep(REPAIR_PAUSE).await;
            }
        })
    }

    async fn review_all(&self) -> Result<(), kv::Error> {
        self.lease()?;
        if self.is_alone() {
            return Ok(());
        }
        // Each record lies in its database's home, and one that is lost must not stop the others.
        let records = KeyRange::prefix(&keyspace::ADVISORY_MANAGERS);
        let parts = match self.store.placement().and_then(|placement| placement.known_policy()) {
            Some(policy) => policy.parts_of(&records),
            None => vec![records],
        };
        join_all(parts.into_iter().map(|part| self.review_range(part))).await.into_iter().collect()
    }

    async fn review_range(&self, records: KeyRange) -> Result<(), kv::Error> {
        let (mut result, mut rest) = (Ok(()), Some(records));
        while let Some(range) = rest {
            let mut txn = self.store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
            let page = txn.scan(&range, RECORDS_PAGE).await?;
            for (key, row) in page.rows {
                let Some(database) = key.last_chunk().map(|oid| u32::from_be_bytes(*oid)) else { continue };
                result = result.and(self.revise(database, Generation::decode(row)?).await);
            }
            rest = page.rest;
        }
        result
    }

    async fn review(&self, database: u32) -> Result<(), kv::Error> {
        self.lease()?;
        match self.stored(database).await? {
            Some(stored) => self.revise(database, stored).await,
            None => Ok(()),
        }
    }

    /// Replaces the managers if there are better ones.
    async fn revise(&self, database: u32, stored: Generation) -> Result<(), kv::Error> {
        let mine = stored.managers.iter().find(|(node, _)| *node == self.store.node());
        let has = |table: u64| lock(&self.tables).get(&database).is_some_and(|tables| tables.has(table));
        let replaces =
            mine.is_some_and(|(_, table)| !has(*table)) || self.has_better(database, &stored).await?;
        // Another gateway may have replaced them.
        let is_outdated =
            self.lock().view(database).known.take_if(|known| known.number < stored.number).is_some();
        if replaces || is_outdated && !bank::has("outdated-managers-stay-known") {
            self.generation(database, replaces.then_some(stored.number)).await?;
        }
        Ok(())
    }
}
