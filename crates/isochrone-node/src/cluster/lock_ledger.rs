//! A gateway's ledger of the locks that its transactions have asked other nodes for.
//!
//! It knows where to send each unlock, which locks are orphans, what a transaction waits for, and what a new
//! leader has to adopt. A lock that this node grants to its own transaction costs nothing here: it is copied
//! from the lock table only when another node reclaims it (LR3).
//!
//! Invariant LR5: a reclaim gets every lock whose grant has arrived. A grant that arrives later is void, and
//! is asked for again, unless the reclaiming node sent it after its reclaim began. Waits in this node's own
//! table end likewise.
//!
//! Invariant LR11: a leader releases the locks of a one-step commit's first writes before it answers. The
//! gateway then sends no unlock for such a lock, unless it was also asked of another node, or reclaimed.
//!
//! Invariant LR12: neither the ledger nor the leader's list records a probe that does not wait. No unlock
//! follows it, so its record would stay, and hide an orphan of the same key. A probe that may wait is
//! recorded, and its transaction's unlock also takes it out of the queue.
//!
//! Lock order: a stripe of the ledger, then the lock table. The transactions' own bounds limit the entries.

use std::collections::{BTreeMap, btree_map};
use std::sync::atomic::{AtomicU64, Ordering};

use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::sync::Striped;
use isochrone_base::{Key, KeyRange, NodeId, Timestamp, TxnId, bank};
use isochrone_shard::api::{LockMode, Piece, ReadAs};
use isochrone_shard::locks::{LockManager, MovedLock, Owner};
use isochrone_shard::wire::{Request, Response};

use super::message::{HeldLock, Reclaim, Reclaimed, Wait};

/// An answer to a reclaim ends at about this size, and the leader asks for the rest.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// What a lock takes in an answer beside its keys, about.
const LOCK_BYTES: usize = 24;

/// Leaders and gateways of all versions must agree on it, or locks would be left as orphans (LR11).
const RELEASED_BY_COMMIT_MAX: usize = 16;

/// The keys whose locks a leader releases by itself when it has committed this piece in one step.
pub(super) fn released_by(piece: &Piece) -> impl Iterator<Item = &Key> {
    piece.writes.iter().take(RELEASED_BY_COMMIT_MAX).map(|write| &write.key)
}

#[derive(Default)]
struct Entry {
    /// The nodes that get its unlock.
    nodes: Vec<NodeId>,
    /// `None`: no grant has arrived.
    mode: Option<LockMode>,
    /// The spans that began with it (RW5), each with its mode and its first and last key.
    spans: Vec<(LockMode, (Key, Key))>,
    /// Where the last request went.
    asked: Option<NodeId>,
    /// That request was for a span, which may reach into any range.
    asks_for_span: bool,
    /// LR5: its grant is void if it was sent before this.
    valid_from: Timestamp,
    /// It only stands for a lock in this node's table, and ends with that.
    is_copy: bool,
}

impl Entry {
    /// Was only this node asked for it, and has no reclaim seen it, whose answer might still be under way?
    fn is_only_at(&self, node: NodeId) -> bool {
        self.nodes == [node] && self.asked == Some(node) && self.valid_from == Timestamp::MIN
    }

    fn add_node(&mut self, node: NodeId) {
        if !self.nodes.contains(&node) {
            self.nodes.push(node);
        }
    }

    fn grant(&mut self, mode: LockMode, span: Option<(Key, Key)>) {
        self.mode = Some(mode.on_top_of(self.mode));
        if let Some(span) = span.map(|span| (mode, span)).filter(|span| !self.spans.contains(span)) {
            self.spans.push(span);
        }
    }
}

/// What a request would lock.
pub(super) struct Wanted<'a> {
    pub txn: TxnId,
    keys: &'a [Key],
    mode: LockMode,
    is_span: bool,
}

impl<'a> Wanted<'a> {
    pub fn of(request: &'a Request) -> Option<Wanted<'a>> {
        let (txn, keys, mode, is_span) = match request {
            Request::Lock { txn, key, mode, .. }
            | Request::LockIf { who: ReadAs { txn, .. }, key, mode, .. } => {
                (*txn, std::slice::from_ref(key), *mode, false)
            }
            Request::LockAndList(txn, key, _) => (*txn, std::slice::from_ref(key), LockMode::Update, false),
            Request::LockMany { txn, keys, mode, escalate, .. } => (*txn, keys.as_slice(), *mode, *escalate),
            _ => return None,
        };
        let may_wait = matches!(
            request,
            Request::Lock { wait_max, .. } | Request::LockIf { wait_max, .. } if !wait_max.is_zero()
        );
        let leaves_nothing = mode == LockMode::Probe && !may_wait && !bank::has("probe-is-recorded"); // LR12
        Some(Wanted { txn, keys: if leaves_nothing { &[] } else { keys }, mode, is_span })
    }

    /// The keys whose locks have to be released one by one.
    pub fn row_keys(&self) -> &'a [Key] {
        if self.is_span { &self.keys[..self.keys.len().min(1)] } else { self.keys }
    }

    fn rows(&self) -> impl Iterator<Item = HeldLock> {
        let txn = self.txn;
        self.row_keys().iter().map(move |key| HeldLock { txn, key: key.clone() })
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct LockLedger {
    entries: Striped<BTreeMap<HeldLock, Entry>>,
    /// The requests that are under way, with their numbers. A transaction waits for one lock at a time.
    waiting: Striped<BTreeMap<TxnId, (u64, Wait)>>,
    waits: AtomicU64,
}

/// Takes a request off the list of waits when it has ended or was dropped.
pub(super) struct Waiting<'a> {
    ledger: &'a LockLedger,
    txn: TxnId,
    number: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut waiting = self.ledger.waiting.of(self.txn.0);
        if waiting.get(&self.txn).is_some_and(|(n, _)| *n == self.number) {
            waiting.remove(&self.txn);
        }
    }
}

impl LockLedger {
    /// A request is about to be sent. Its node gets the unlocks, whatever it answers.
    pub fn note_request(&self, request: &Request, node: NodeId) -> Option<Waiting<'_>> {
        let wanted = Wanted::of(request)?;
        let mut entries = self.entries.of(wanted.txn.0);
        for lock in wanted.rows() {
            let entry = entries.entry(lock).or_default();
            entry.add_node(node);
            (entry.asked, entry.asks_for_span) = (Some(node), wanted.is_span);
            (entry.valid_from, entry.is_copy) = (Timestamp::MIN, false);
        }
        drop(entries);
        let may_wait = matches!(request, Request::Lock { .. } | Request::LockIf { .. });
        let lock = wanted.rows().next().filter(|_| may_wait)?;
        let number = self.waits.fetch_add(1, Ordering::Relaxed);
        self.waiting.of(wanted.txn.0).insert(wanted.txn, (number, Wait { lock, node }));
        Some(Waiting { ledger: self, txn: wanted.txn, number })
    }

    /// Records what a response grants. `sent` is the clock of its node. False: the grant is void (LR5).
    pub fn note_response(&self, request: &Request, response: &Response, sent: Timestamp) -> bool {
        let Some(wanted) = Wanted::of(request).filter(|w| w.mode != LockMode::Probe) else { return true };
        let count = match (request, response) {
            (Request::LockIf { only_if, .. }, Response::Seen(row)) => {
                usize::from(only_if.wants(row.as_ref()))
            }
            (_, Response::Error(_)) => 0,
            (_, Response::EachLocked(each)) => each.len(),
            _ => 1,
        };
        let keys = &wanted.keys[..count.min(wanted.keys.len())];
        let granted = Wanted { keys, ..wanted };
        let span = granted.is_span.then(|| keys.iter().min().cloned().zip(keys.iter().max().cloned()));
        let rows = Vec::from_iter(granted.rows());
        let mut entries = self.entries.of(granted.txn.0);
        if rows.iter().any(|lock| entries.get(lock).is_some_and(|entry| sent < entry.valid_from)) {
            return false;
        }
        for lock in &rows {
            if let Some(entry) = entries.get_mut(lock) {
                entry.grant(granted.mode, span.clone().flatten());
            }
        }
        true
    }

    /// LR11: forgets the locks that a node has released with a commit.
    pub fn note_released<'a>(&self, txn: TxnId, keys: impl Iterator<Item = &'a Key>, node: NodeId) {
        let mut entries = self.entries.of(txn.0);
        for key in keys {
            if let btree_map::Entry::Occupied(entry) = entries.entry(HeldLock { txn, key: key.clone() })
                && entry.get().is_only_at(node)
            {
                entry.remove();
            }
        }
    }

    /// Forgets locks that have left this node's table. Gives the unlocks that each node needs.
    pub fn remove(&self, txn: TxnId, keys: &[Key]) -> BTreeMap<NodeId, Vec<Key>> {
        let mut unlocks: BTreeMap<NodeId, Vec<Key>> = BTreeMap::new();
        let mut entries = self.entries.of(txn.0);
        let keys = if entries.is_empty() { &[] } else { keys };
        for key in keys {
            for node in entries.remove(&HeldLock { txn, key: key.clone() }).unwrap_or_default().nodes {
                unlocks.entry(node).or_default().push(key.clone());
            }
        }
        unlocks
    }

    /// Lowers a lock. Gives the nodes that may have it.
    pub fn downgrade(&self, txn: TxnId, key: &[u8], mode: LockMode) -> Vec<NodeId> {
        let mut entries = self.entries.of(txn.0);
        let Some(entry) = entries.get_mut(&HeldLock { txn, key: key.to_vec() }) else { return Vec::new() };
        entry.mode = entry.mode.min(Some(mode));
        entry.nodes.clone()
    }

    /// What a transaction waits for at another node.
    pub fn wait_of(&self, txn: TxnId) -> Option<Wait> {
        self.waiting.of(txn.0).get(&txn).map(|(_, wait)| wait.clone())
    }

    /// Those of these locks that no transaction of this node holds or waits for.
    pub fn orphans(&self, table: &LockManager, mut locks: Vec<HeldLock>) -> Vec<HeldLock> {
        locks.retain(|lock| {
            let mut entries = self.entries.of(lock.txn.0);
            // The table also drops locks by itself, such as that of a request which then fails.
            if entries.get(lock).is_some_and(|entry| entry.is_copy && !table.holds(lock.txn, &lock.key)) {
                entries.remove(lock);
            }
            !entries.contains_key(lock)
        });
        locks
    }

    /// LH2: a node gets the unlock of a lock too. False: neither the ledger nor the table has the lock.
    pub fn note_moved(&self, lock: &HeldLock, to: NodeId, table: Option<&LockManager>) -> bool {
        let mut entries = self.entries.of(lock.txn.0);
        let is_held = entries.contains_key(lock) || table.is_some_and(|t| t.holds(lock.txn, &lock.key));
        if is_held {
            entries.entry(lock.clone()).or_default().add_node(to);
        }
        is_held
    }

    /// Records locks of this node's table, as far as they are still there.
    pub fn copy(&self, table: &LockManager, locks: Vec<MovedLock>) {
        for MovedLock { owner: Owner { txn, .. }, key, mode, span } in locks {
            // An unlock comes here after it has released the lock in the table, so it finds the copy.
            let mut entries = self.entries.of(txn.0);
            if table.holds(txn, &key) {
                let copy = || Entry { is_copy: true, ..Entry::default() };
                entries.entry(HeldLock { txn, key }).or_insert_with(copy).grant(mode, span);
            }
        }
    }

    /// LR5, LR6: one page of the answer that this node, `gateway`, gives to a new leader.
    pub fn report(&self, gateway: NodeId, leader: NodeId, reclaim: &Reclaim) -> Reclaimed {
        let (mut locks, mut bytes) = (Vec::new(), 0);
        for (stripe, mut entries) in (0_u64..).zip(self.entries.each()) {
            let rest = match &reclaim.resume {
                Some((at, _)) if stripe < *at => continue,
                Some((at, lock)) if stripe == *at => entries.range_mut(lock.clone()..),
                _ => entries.range_mut::<HeldLock, _>(..),
            };
            for (lock, entry) in rest {
                if bytes >= PAGE_BYTES_MAX {
                    return Reclaimed { locks, resume: Some((stripe, lock.clone())) };
                }
                if entry.is_copy && leader == gateway {
                    continue;
                }
                let is_inside = overlaps(&reclaim.ranges, &lock.key, &lock.key);
                if is_inside || entry.asks_for_span {
                    entry.valid_from = entry.valid_from.max(match entry.asked == Some(leader) {
                        true if !bank::has("grant-of-an-earlier-term-counts") => reclaim.began,
                        false if !bank::has("overtaken-grant-counts") => Timestamp::MAX,
                        _ => Timestamp::MIN,
                    });
                }
                let row = entry.mode.filter(|_| is_inside).map(|mode| (mode, None));
                let spans =
                    entry.spans.iter().filter(|(_, (first, last))| overlaps(&reclaim.ranges, first, last));
                let (owner, before) = (Owner { txn: lock.txn, gateway }, locks.len());
                for (mode, span) in spans.map(|(mode, span)| (*mode, Some(span))).chain(row) {
                    bytes += LOCK_BYTES + lock.key.len() + span.map_or(0, |(a, b)| a.len() + b.len());
                    locks.push(MovedLock { owner, key: lock.key.clone(), mode, span: span.cloned() });
                }
                if locks.len() > before && !bank::has("new-leader-gets-no-unlock") {
                    entry.add_node(leader);
                }
            }
        }
        Reclaimed { locks, resume: None }
    }

    /// The entries, and the waits.
    pub fn memory_usage(&self) -> [MemoryUsage; 2] {
        let entries = self.entries.each().map(|part| part.len()).sum();
        let waiting = self.waiting.each().map(|part| part.len()).sum();
        [
            MemoryUsage::counted("router.locks_asked", entries, usize::MAX, size_of::<(HeldLock, Entry)>()),
            MemoryUsage::counted("router.lock_waits", waiting, usize::MAX, size_of::<(TxnId, u64, Wait)>()),
        ]
    }
}

/// Does one of these ascending, disjoint ranges hold a key from `first` to `last`?
fn overlaps(ranges: &[KeyRange], first: &[u8], last: &[u8]) -> bool {
    let begun = &ranges[..ranges.partition_point(|range| range.start.as_slice() <= last)];
    begun.last().is_some_and(|range| range.end.is_empty() || first < range.end.as_slice())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use isochrone_env::fake::NoWait;
    use isochrone_shard::api::{Error, LockIf, Locked};

    use super::*;
    use crate::cluster::message::Message;

    const HERE: NodeId = NodeId(1);
    const OLD: NodeId = NodeId(2);
    const NEW: NodeId = NodeId(3);
    const TXN: TxnId = TxnId(7);
    const LOCKED: Locked = Locked { waited: false };

    fn lock_if(only_if: LockIf, mode: LockMode) -> Request {
        let who = ReadAs::exactly(TXN, Timestamp::MIN);
        Request::LockIf { who, key: "k".into(), mode, only_if, wait_max: Duration::ZERO }
    }

    fn lock_many(keys: &[&str], escalate: bool) -> Request {
        let keys = keys.iter().copied().map(Key::from).collect();
        Request::LockMany { txn: TXN, keys, mode: LockMode::Update, read_ts: Timestamp::MIN, escalate }
    }

    /// The keys of the locks that the new leader of the range from "j" to "n" gets.
    fn reported(ledger: &LockLedger) -> String {
        let ranges = [("l", "n"), ("z", "a"), ("j", "m"), ("j", "k")].map(|(a, b)| KeyRange::new(a, b));
        let reclaim = Reclaim::decode(Reclaim::new(ranges.into(), Timestamp(10)).encode().into()).unwrap();
        assert_eq!(reclaim.ranges, [KeyRange::new("j", "n")]);
        let page = Reclaimed::decode(ledger.report(HERE, NEW, &reclaim).encode().into()).unwrap();
        page.locks.iter().map(|lock| char::from(lock.key[0])).collect()
    }

    #[test]
    fn only_what_was_granted_is_reported() {
        for (request, response, keys) in [
            (lock_if(LockIf::Absent, LockMode::Delete), Response::Seen(None), "k"),
            (lock_if(LockIf::Present, LockMode::Delete), Response::Seen(None), ""),
            (lock_if(LockIf::Present, LockMode::Share), Response::Error(Error::Deadlock), ""),
            (lock_if(LockIf::Always, LockMode::Probe), Response::Locked(LOCKED), ""),
            (lock_many(&["a", "j", "k", "l"], false), Response::EachLocked(vec![LOCKED; 3]), "jk"),
            (lock_many(&["m", "n"], false), Response::EachLocked(vec![LOCKED; 9]), "m"),
            (lock_many(&["a", "b", "z"], true), Response::EachLocked(vec![LOCKED; 2]), ""),
            (lock_many(&["a", "b", "z"], true), Response::EachLocked(vec![LOCKED; 3]), "a"),
        ] {
            let ledger = LockLedger::default();
            ledger.note_request(&request, OLD);
            assert!(ledger.note_response(&request, &response, Timestamp(1)));
            assert_eq!(reported(&ledger), keys, "{request:?}: {response:?}");
        }
    }

    #[test]
    fn a_lock_that_its_commit_has_released_needs_no_unlock() {
        let keys = ["a", "k"].map(Key::from);
        for (asked, is_reclaimed, committed_at, unlocks) in [
            (&[NEW][..], false, NEW, vec![(NEW, &keys[..1])]),
            (&[NEW], true, NEW, vec![(NEW, &keys[..])]),
            (&[OLD], false, NEW, vec![(OLD, &keys[..])]),
            (&[OLD, NEW], false, NEW, vec![(OLD, &keys[..]), (NEW, &keys[..])]),
        ] {
            let (ledger, request) = (LockLedger::default(), lock_many(&["a", "k"], false));
            for node in asked {
                ledger.note_request(&request, *node);
            }
            assert!(ledger.note_response(&request, &Response::EachLocked(vec![LOCKED; 2]), Timestamp(1)));
            assert!(!is_reclaimed || reported(&ledger) == "k");
            ledger.note_released(TXN, keys[1..].iter(), committed_at);
            let unlocks = unlocks.into_iter().map(|(node, keys)| (node, keys.to_vec()));
            assert_eq!(ledger.remove(TXN, &keys), unlocks.collect(), "{asked:?}, {is_reclaimed}");
        }
    }

    #[test]
    fn a_late_grant_counts_only_if_the_reclaim_came_first_at_its_node() {
        for (node, sent, counts) in [(OLD, 11, false), (NEW, 9, false), (NEW, 10, true)] {
            for request in [lock_many(&["a", "k"], false), lock_many(&["a", "k"], true)] {
                let (ledger, response) = (LockLedger::default(), Response::EachLocked(vec![LOCKED; 2]));
                ledger.note_request(&request, node);
                assert_eq!(reported(&ledger), "");
                assert_eq!(ledger.note_response(&request, &response, Timestamp(sent)), counts);
                assert_eq!(reported(&ledger).len(), usize::from(counts));
            }
        }
    }

    #[test]
    fn only_a_probe_that_may_wait_needs_an_unlock() {
        for (wait_max, unlocks) in [(Duration::ZERO, 0), (Duration::from_secs(1), 1)] {
            let (ledger, key, mode) = (LockLedger::default(), Key::from("k"), LockMode::Probe);
            let (who, only_if) = (ReadAs::exactly(TXN, Timestamp::MIN), LockIf::Absent);
            ledger.note_request(&Request::LockIf { who, key: key.clone(), mode, only_if, wait_max }, OLD);
            assert_eq!(ledger.remove(TXN, &[key]).len(), unlocks, "{wait_max:?}");
        }
    }

    #[test]
    fn a_copy_ends_with_its_lock_in_the_table() {
        let (ledger, table) = (LockLedger::default(), LockManager::new(Arc::new(NoWait)));
        table.try_lock(Owner { txn: TXN, gateway: HERE }, b"k", LockMode::Update);
        let (locks, held) = (table.held_in(&KeyRange::all()), vec![HeldLock { txn: TXN, key: "k".into() }]);
        ledger.copy(&table, locks.clone());
        assert_eq!(reported(&ledger), "k");
        assert!(ledger.orphans(&table, held.clone()).is_empty());
        table.unlock(TXN, &[Key::from("k")]);
        assert_eq!(ledger.orphans(&table, held.clone()), held);
        ledger.copy(&table, locks);
        assert_eq!(reported(&ledger), "");
    }
}
