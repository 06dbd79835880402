//! Row locks, in memory, with fair queues: they save retries and are never trusted for correctness (T13).
//!
//!     key ──▶ holder, holder ... ◀── waiter 1 ◀── waiter 2 ...      a waiter waits for every holder, and every waiter
//!                                                                   before it, whose mode conflicts with its own
//!
//! The modes conflict as PostgreSQL's do ([`LockMode`]). One table for all shards of a node, so that
//! cycles over several shards of the node are seen at once. Cycles over several nodes are found by whoever walks the
//! tables of all ([`LockManager::waiting`], [`LockManager::obstacles`]) and broken with [`LockManager::give_way`].
//!
//! Invariants
//!   RW1  A request is granted at once if its mode conflicts with no other holder's, as in PostgreSQL. One that waits is
//!        granted when it also conflicts with no mode that an earlier waiter asks for. Who holds the key already and asks
//!        for more (an upgrade) stands before those who hold nothing. A transaction holds a key once, in the strongest mode it was granted.
//!   RW2  Within this table the graph of waiting is free of cycles: a request that would close one answers
//!        [`Error::Deadlock`]. Only a request adds edges (its own, and those of waiters that an upgrade passes, which
//!        lead to it), so it is enough to look for cycles through it.
//!   RW3  A waiter whose future was dropped leaves the queue; if it was granted meanwhile, the lock goes on to the next
//!        (an upgrade goes back to the mode that was held before).
//!   RW4  A transaction waits at most once in a queue: a second request takes the place of the first, whose caller (a
//!        copy of a message, or somebody who has given up) hears `NotServed`.
//!   RW5  A span stands for the locks of very many rows of one index (lock escalation). Before anybody asks for a key in a foreign
//!        span, its owner is made a holder of that key, unless a holder conflicts; so RW1 to RW4 know rows only. A span and the
//!        locks made for it go with the row lock that it began with.
//!   RW6  A probe waits for the holders that write the row, and for nobody else. Nobody waits for it, and it leaves no lock.
//!
//! A new leader reclaims the holders from their gateways (`grace`). The old one drops its waiters at its next
//! tick. They get `NotServed` and ask the new leader, where the queue begins anew. A gateway that does not
//! answer loses its locks without knowing it. If another transaction then changes the row, the holder's
//! COMMIT finds that out: a locked row is in V, a written one has its `seen_ts` (R11.5, R11.7). So two
//! transactions may believe for a while that they hold one row, but no update is lost.
//!
//! Bounds: a queue holds [`QUEUE_MAX`] waiters, one more is answered `LockTimeout(0)`, and so is who asks when a key has
//! that many holders (those who wait then may still become holders);
//! a transaction holds any number of locks, its buffer bounds them. Locks of a gateway that died are given back by whoever
//! notices; those of a shard whose leadership was lost by the next tick.

pub(crate) mod grace;
mod listing;
mod moving;
mod stripes;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Key, KeyRange, NodeId, Timestamp, TxnId, memory_usage};
use isochrone_env::Timer;
use isochrone_kv::wait_graph::shortest_cycle;
use metrics::Counter;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};

pub use self::grace::GracePeriod;
pub use self::moving::MovedLock;
use self::stripes::{AllStripes, Stripe, Stripes};
use crate::api::{Error, LockMode};

/// Longest queue of one key, and most holders of one key; one more is refused at once.
pub const QUEUE_MAX: usize = 4_096;
/// Obstacles of one waiter that are told ([`LockManager::obstacles`]), of either kind. A cycle through one that is not
/// told is found when there are fewer, or ends with the wait.
pub const OBSTACLES_MAX: usize = 1_024;

/// Whose lock it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner {
    /// The transaction attempt.
    pub txn: TxnId,
    /// The node that coordinates it, which knows whether it still runs and what it waits for.
    pub gateway: NodeId,
}

/// How a request that does not wait ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TryLock {
    /// Granted now.
    Granted,
    /// It was held in this mode or a stronger one already.
    AlreadyGranted,
    /// Somebody stands in the way.
    Busy,
}

/// How a waiter hears of the end of its wait.
type Heard = oneshot::Receiver<Result<(), Error>>;

struct Waiter {
    ticket: u64,
    owner: Owner,
    mode: LockMode,
    since: Timestamp,
    granted: oneshot::Sender<Result<(), Error>>,
}

struct Holder {
    owner: Owner,
    mode: LockMode,
    /// The ticket by which it was granted to a waiter that has not looked yet; 0: taken.
    ticket: u64,
    /// What it held before that grant; `None`: nothing.
    before: Option<LockMode>,
}

#[derive(Default)]
struct LockHolders {
    /// Nearly always there is one: no list is made for it.
    first: Option<Holder>,
    more: Vec<Holder>,
    queue: VecDeque<Waiter>,
    /// An earlier holder had the mode that a deletion or a change of keys needs.
    had_deleter: bool,
}

impl LockHolders {
    fn holders(&self) -> impl Iterator<Item = &Holder> {
        self.first.iter().chain(&self.more)
    }

    fn holder_mut(&mut self, txn: TxnId) -> Option<&mut Holder> {
        self.first.iter_mut().chain(&mut self.more).find(|h| h.owner.txn == txn)
    }

    fn mode_of(&self, txn: TxnId) -> Option<LockMode> {
        self.holders().find(|h| h.owner.txn == txn).map(|h| h.mode)
    }

    /// Does no other holder conflict?
    fn allows(&self, txn: TxnId, mode: LockMode) -> bool {
        !self.holders().any(|h| h.owner.txn != txn && h.mode.blocks(mode))
    }

    fn add(&mut self, owner: Owner, mode: LockMode, ticket: u64) {
        if let Some(h) = self.holder_mut(owner.txn) {
            (h.before, h.ticket) = (Some(h.mode), ticket);
            h.mode = mode.on_top_of(Some(h.mode));
            return;
        }
        let holder = Holder { owner, mode, ticket, before: None };
        if self.first.is_none() {
            self.first = Some(holder);
        } else {
            self.more.push(holder);
        }
    }

    fn remove(&mut self, txn: TxnId) -> bool {
        self.had_deleter |= self.mode_of(txn) == Some(LockMode::Delete);
        if self.first.as_ref().is_some_and(|h| h.owner.txn == txn) {
            self.first = self.more.pop();
            return true;
        }
        match self.more.iter().position(|h| h.owner.txn == txn) {
            Some(at) => {
                self.more.swap_remove(at);
                true
            }
            None => false,
        }
    }

    fn position(&self, ticket: u64) -> Option<usize> {
        self.queue.iter().position(|w| w.ticket == ticket)
    }

    fn position_of(&self, txn: TxnId) -> Option<usize> {
        self.queue.iter().position(|w| w.owner.txn == txn)
    }
}

/// RW5.
struct Span {
    owner: Owner,
    mode: LockMode,
    /// The row lock that it began with.
    origin: Key,
    first: Key,
    last: Key,
    /// Row locks that were made for it.
    rows: Vec<Key>,
}

/// What concerns more than one key.
#[derive(Default)]
struct Waits {
    /// What each waiting transaction waits for.
    waits: FxHashMap<TxnId, Vec<Key>>,
    next_ticket: u64,
    /// One for each large transaction, index and mode.
    spans: Vec<Span>,
}

/// Everything, locked.
struct Table<'a> {
    held: AllStripes<'a>,
    rest: MutexGuard<'a, Waits>,
}

impl Table<'_> {
    /// RW5: widens the transaction's span in the index of `origin`, or begins one with that row lock.
    fn add_span(&mut self, owner: Owner, mode: LockMode, origin: &Key, (first, last): (&Key, &Key)) {
        let same_index = |key: &Key| key.get(..INDEX_PREFIX_BYTES) == origin.get(..INDEX_PREFIX_BYTES);
        let spans = &mut self.rest.spans;
        match spans.iter_mut().find(|s| s.owner == owner && s.mode == mode && same_index(&s.origin)) {
            Some(span) => {
                (span.first, span.last) = (first.min(&span.first).clone(), last.max(&span.last).clone())
            }
            None => {
                let [origin, first, last] = [origin, first, last].map(Key::clone);
                spans.push(Span { owner, mode, origin, first, last, rows: Vec::new() });
            }
        }
    }

    /// RW5: `txn` is about to ask for this lock.
    fn expand_spans(&mut self, txn: TxnId, key: &[u8], mode: LockMode) {
        for span in &mut self.rest.spans {
            let Span { owner, first, last, .. } = &*span;
            if owner.txn == txn || !span.mode.blocks(mode) || *key < **first || *key > **last {
                continue;
            }
            let held = self.held.of(key).get_or_insert_with(key, Box::default);
            // With a queue it could close a cycle unseen (RW2); and then it has not locked this row in this mode.
            let nobody_waits = !held.queue.iter().any(|w| span.mode.blocks(w.mode));
            if !span.mode.is_implied_by(held.mode_of(owner.txn))
                && held.allows(owner.txn, span.mode)
                && nobody_waits
            {
                held.add(*owner, span.mode, 0);
                span.rows.push(key.to_vec());
            }
        }
    }

    /// RW2: does `txn`, which has just begun to wait, wait for itself?
    fn closes_cycle(&self, txn: TxnId) -> bool {
        // How far a queue was looked through, and for which mode: less than that is not looked at again.
        let mut looked: FxHashMap<&[u8], (usize, LockMode)> = FxHashMap::default();
        let add_blockers = |t: TxnId, blockers: &mut Vec<TxnId>| {
            for key in self.rest.waits.get(&t).into_iter().flatten() {
                let Some(h) = self.held.get(key) else { continue };
                let Some(at) = h.position_of(t) else { continue };
                let mode = h.queue[at].mode;
                let is_covered = |(upto, m): &(usize, LockMode)| *upto >= at && mode.is_implied_by(Some(*m));
                if looked.get(key.as_slice()).is_some_and(is_covered) {
                    continue;
                }
                looked.insert(key, (at, mode));
                // Backwards through the queue: whom `t` waits for, whom those wait for in turn, and so on. Modes that
                // conflict with a weaker one conflict with a stronger one, too, so the strongest found speaks for all.
                let mut strongest = mode;
                let mut others = (t != txn).then_some(mode);
                for w in h.queue.range(..at).rev() {
                    if !w.mode.blocks(strongest) {
                        continue;
                    }
                    strongest = strongest.max(w.mode);
                    others = others.max(Some(w.mode));
                    // What it waits for here is being looked at.
                    if w.owner.txn == txn
                        || self.rest.waits.get(&w.owner.txn).is_some_and(|keys| keys.len() > 1)
                    {
                        blockers.push(w.owner.txn);
                    }
                }
                for holder in h.holders() {
                    let wanted = if holder.owner.txn == txn { others } else { Some(strongest) };
                    // A holder that does not wait is in no cycle.
                    if wanted.is_some_and(|m| holder.mode.blocks(m))
                        && self.rest.waits.contains_key(&holder.owner.txn)
                    {
                        blockers.push(holder.owner.txn);
                    }
                }
            }
        };
        shortest_cycle(txn, add_blockers).is_some()
    }

    fn stop_waiting(&mut self, txn: TxnId, key: &[u8]) {
        if let Some(keys) = self.rest.waits.get_mut(&txn) {
            if let Some(at) = keys.iter().position(|k| k == key) {
                keys.swap_remove(at);
            }
            if keys.is_empty() {
                self.rest.waits.remove(&txn);
            }
        }
    }

    /// Somebody left: grants what can be granted now (RW1), and drops the key when nobody has it.
    fn settle(&mut self, key: &[u8]) {
        let Some(mut held) = self.held.of(key).remove(key) else { return };
        let mut ahead: Option<LockMode> = None;
        let mut at = 0;
        while at < held.queue.len() && ahead < Some(LockMode::Update) {
            let w = &held.queue[at];
            if ahead.is_some_and(|m| m.blocks(w.mode)) || !held.allows(w.owner.txn, w.mode) {
                ahead = ahead.max(Some(w.mode));
                at += 1;
                continue;
            }
            let w = held.queue.remove(at).expect("it was just looked at");
            self.stop_waiting(w.owner.txn, key);
            if w.granted.send(Ok(())).is_ok() && w.mode != LockMode::Probe {
                held.add(w.owner, w.mode, w.ticket);
            }
        }
        if held.first.is_some() {
            self.held.of(key).insert(key, held);
        }
    }

    fn release(&mut self, txn: TxnId, key: &[u8]) {
        let Some(held) = self.held.get_mut(key) else { return };
        let had = held.remove(txn);
        let waited = held.position_of(txn).and_then(|at| held.queue.remove(at)).is_some();
        if held.queue.is_empty() && held.first.is_none() {
            self.held.of(key).remove(key);
        } else if (had || waited) && !held.queue.is_empty() {
            self.settle(key);
        }
        if waited {
            self.stop_waiting(txn, key);
        }
    }
}

/// What inspection shows of one lock, held or waited for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockInfo {
    /// The key.
    pub key: Key,
    /// Who holds it, or waits.
    pub owner: Owner,
    /// The mode that is held or requested.
    pub mode: LockMode,
    /// Waits since then; `None`: it is held.
    pub waiting_since: Option<Timestamp>,
}

/// Who stands in the way of one waiter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Obstacles {
    /// Names this wait: another one, even of the same transaction for the same key, has another.
    pub ticket: u64,
    /// Holders.
    pub holders: Vec<Owner>,
    /// Earlier waiters.
    pub earlier: Vec<Owner>,
}

/// The locks of all shards that this node leads. See the module.
pub struct LockManager {
    rest: Mutex<Waits>,
    stripes: Stripes,
    /// Are there spans? Changed while all stripes are locked.
    has_spans: AtomicBool,
    timer: Arc<dyn Timer>,
    /// Somebody begins to wait.
    contended: Notify,
    waits: Counter,
    deadlocks: Counter,
}

/// Takes its waiter out of the queue when the future that waits is dropped (RW3).
struct Queued<'a> {
    locks: &'a LockManager,
    txn: TxnId,
    key: &'a [u8],
    ticket: u64,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let mut t = self.locks.lock_table();
        let Some(held) = t.held.get_mut(self.key) else { return };
        if let Some(h) = held.holder_mut(self.txn).filter(|h| h.ticket == self.ticket) {
            match h.before {
                Some(before) => (h.mode, h.ticket, h.before) = (before, 0, None),
                None => _ = held.remove(self.txn),
            }
            t.settle(self.key);
        } else if let Some(at) = held.position(self.ticket) {
            held.queue.remove(at);
            t.stop_waiting(self.txn, self.key);
            t.settle(self.key);
        }
    }
}

impl LockManager {
    /// No locks yet.
    pub fn new(timer: Arc<dyn Timer>) -> LockManager {
        metrics::describe_counter!("isochrone_lock_waits_total", "row locks that had to be waited for");
        metrics::describe_counter!(
            "isochrone_deadlocks_total",
            "waits for row locks that ended because of a deadlock"
        );
        LockManager {
            rest: Mutex::new(Waits { next_ticket: 1, ..Waits::default() }),
            stripes: Stripes::default(),
            has_spans: false.into(),
            timer,
            contended: Notify::new(),
            waits: metrics::counter!("isochrone_lock_waits_total"),
            deadlocks: metrics::counter!("isochrone_deadlocks_total"),
        }
    }

    fn lock_table(&self) -> Table<'_> {
        let rest = self.rest.lock().expect("nothing panics while the lock table is held");
        Table { held: self.stripes.all(), rest }
    }

    /// The stripe of a key, if no span has to be looked at.
    fn stripe(&self, key: &[u8]) -> Option<MutexGuard<'_, Stripe>> {
        // The flag is read while the stripe is locked, so a span cannot be granted in between.
        let stripe = self.stripes.of(key);
        (!self.has_spans.load(Relaxed)).then_some(stripe)
    }

    /// Takes the lock if nobody stands in the way. Never waits.
    pub fn try_lock(&self, owner: Owner, key: &[u8], mode: LockMode) -> TryLock {
        self.try_lock_from(owner, key, mode).0
    }

    /// The same, with the mode that the transaction held before.
    pub fn try_lock_from(&self, owner: Owner, key: &[u8], mode: LockMode) -> (TryLock, Option<LockMode>) {
        if let Some(mut stripe) = self.stripe(key) {
            return LockManager::try_in(&mut stripe, owner, key, mode);
        }
        let mut t = self.lock_table();
        t.expand_spans(owner.txn, key, mode);
        LockManager::try_in(t.held.of(key), owner, key, mode)
    }

    fn try_in(stripe: &mut Stripe, owner: Owner, key: &[u8], mode: LockMode) -> (TryLock, Option<LockMode>) {
        if mode == LockMode::Probe {
            let held = stripe.get(key);
            let is_free = held.is_none_or(|held| held.allows(owner.txn, mode));
            let tried = if is_free { TryLock::AlreadyGranted } else { TryLock::Busy };
            return (tried, held.and_then(|held| held.mode_of(owner.txn)));
        }
        let Some(held) = stripe.get_mut(key) else {
            let first = Some(Holder { owner, mode, ticket: 0, before: None });
            stripe.insert(key, Box::new(LockHolders { first, ..LockHolders::default() }));
            return (TryLock::Granted, None);
        };
        let has = held.mode_of(owner.txn);
        if mode.is_implied_by(has) {
            return (TryLock::AlreadyGranted, has);
        }
        let full = has.is_none() && held.more.len() >= QUEUE_MAX;
        if full || !held.allows(owner.txn, mode) {
            return (TryLock::Busy, has);
        }
        held.add(owner, mode, 0);
        (TryLock::Granted, has)
    }

    /// Does another transaction hold the key in one of the modes that writers take?
    pub fn is_being_written(&self, txn: TxnId, key: &[u8]) -> bool {
        self.stripes.of(key).get(key).is_some_and(|held| !held.allows(txn, LockMode::Probe))
    }

    /// Since the key was last free, has a holder left it that may have deleted its row or changed its keys?
    pub fn had_deleter(&self, key: &[u8]) -> bool {
        self.stripes.of(key).get(key).is_some_and(|held| held.had_deleter)
    }

    /// Lowers a lock to this mode. A request for a stronger one that was given up leaves the queue.
    pub fn downgrade(&self, txn: TxnId, key: &[u8], mode: LockMode) {
        let mut t = self.lock_table();
        let Some(held) = t.held.get_mut(key) else { return };
        if let Some(holder) = held.holder_mut(txn) {
            (holder.mode, holder.ticket, holder.before) = (holder.mode.min(mode), 0, None);
        }
        if held.position_of(txn).and_then(|at| held.queue.remove(at)).is_some() {
            t.stop_waiting(txn, key);
        }
        t.settle(key);
    }

    /// Lowers a lock to the mode that was held before, or gives it back.
    pub fn restore(&self, txn: TxnId, key: &[u8], before: Option<LockMode>) {
        match before {
            Some(mode) => self.downgrade(txn, key, mode),
            None => self.unlock(txn, &[key.to_vec()]),
        }
    }

    /// Locks the first key as a row and the others by a span (RW5), up to one that is busy or of another index. Says how many.
    pub fn try_lock_span(&self, owner: Owner, keys: &[Key], mode: LockMode) -> usize {
        let Some(origin) = keys.first().filter(|key| self.try_lock(owner, key, mode) != TryLock::Busy) else {
            return 0;
        };
        let same_index = |key: &Key| key.get(..INDEX_PREFIX_BYTES) == origin.get(..INDEX_PREFIX_BYTES);
        let mut t = self.lock_table();
        let is_free = |key: &&Key| {
            t.expand_spans(owner.txn, key, mode);
            let admits = |h: &LockHolders| {
                h.mode_of(owner.txn) >= Some(mode) || h.queue.is_empty() && h.allows(owner.txn, mode)
            };
            same_index(key) && t.held.get(key).is_none_or(admits)
        };
        let keys = &keys[..1 + keys[1..].iter().take_while(is_free).count()];
        let (first, last) =
            keys.iter().fold((origin, origin), |(first, last), key| (first.min(key), last.max(key)));
        t.add_span(owner, mode, origin, (first, last));
        self.has_spans.store(true, Relaxed);
        keys.len()
    }

    /// Takes the lock; says whether it had to wait for it. `now`: since when it waits, for whoever looks.
    ///
    /// # Errors
    /// `Deadlock` when waiting would close a cycle, or when it was told to give way; `LockTimeout` after `wait_max`, or
    /// at once when the queue is full; `NotServed` when the shard's leaseholder changed.
    pub async fn lock(
        &self,
        owner: Owner,
        key: &[u8],
        mode: LockMode,
        wait_max: Duration,
        now: Timestamp,
    ) -> Result<bool, Error> {
        if self.try_lock(owner, key, mode) != TryLock::Busy {
            return Ok(false);
        }
        let Some((ticket, granted)) = self.enqueue(owner, key, mode, wait_max, now)? else { return Ok(true) };
        let queued = Queued { locks: self, txn: owner.txn, key, ticket };
        let outcome = tokio::select! {
            biased;
            granted = granted => {
                granted.unwrap_or_else(|_| Err(Error::NotServed("the leaseholder changed".into())))
            }
            () = self.timer.sleep(wait_max) => Err(Error::LockTimeout(wait_max)),
        };
        if outcome.is_ok() {
            let mut stripe = self.stripes.of(key);
            let held = stripe.get_mut(key).and_then(|h| h.holder_mut(owner.txn));
            if let Some(h) = held.filter(|h| h.ticket == ticket) {
                (h.ticket, h.before) = (0, None);
            }
        }
        drop(queued);
        outcome.map(|()| true)
    }

    /// Begins to wait; `None`: it need not, what stood in the way has gone.
    fn enqueue(
        &self,
        owner: Owner,
        key: &[u8],
        mode: LockMode,
        wait_max: Duration,
        now: Timestamp,
    ) -> Result<Option<(u64, Heard)>, Error> {
        if wait_max.is_zero() {
            return Err(Error::LockTimeout(Duration::ZERO));
        }
        let mut t = self.lock_table();

        t.expand_spans(owner.txn, key, mode);
        let Some(held) = t.held.get_mut(key) else {
            LockManager::try_in(t.held.of(key), owner, key, mode);
            return Ok(None);
        };
        let ticket = t.rest.next_ticket;
        let (granted, rx) = oneshot::channel();
        let mut waiter = Waiter { ticket, owner, mode, since: now, granted };
        match held.position_of(owner.txn) {
            // RW4. Stronger than the first, it waits for more, and nobody behind it for less than before.
            Some(at) => {
                let first = &mut held.queue[at];
                (waiter.mode, waiter.since) = (mode.on_top_of(Some(first.mode)), first.since);
                *first = waiter;
            }
            None if held.queue.len() >= QUEUE_MAX || held.more.len() >= QUEUE_MAX => {
                return Err(Error::LockTimeout(Duration::ZERO));
            }
            None => {
                // Probes come first (RW6), and then upgrades in the order of asking (RW1).
                let is_ahead = |w: &&Waiter| w.mode == LockMode::Probe || held.mode_of(w.owner.txn).is_some();
                let at = match held.mode_of(owner.txn) {
                    _ if mode == LockMode::Probe => 0,
                    Some(_) => held.queue.iter().take_while(is_ahead).count(),
                    None => held.queue.len(),
                };
                held.queue.insert(at, waiter);
                t.rest.waits.entry(owner.txn).or_default().push(key.to_vec());
            }
        }
        t.rest.next_ticket += 1;
        if t.closes_cycle(owner.txn) {
            if let Some(held) = t.held.get_mut(key)
                && let Some(at) = held.position(ticket)
            {
                held.queue.remove(at);
            }
            t.stop_waiting(owner.txn, key);
            t.settle(key);
            self.deadlocks.increment(1);
            return Err(Error::Deadlock);
        }
        // What stood in the way may have gone since it was tried.
        t.settle(key);
        self.waits.increment(1);
        self.contended.notify_one();
        Ok(Some((ticket, rx)))
    }

    /// Gives locks back. Keys that the transaction does not hold are passed over; where it still waits (a request that
    /// was given up), it leaves the queue.
    pub fn unlock(&self, txn: TxnId, keys: &[Key]) {
        let Some(first) = keys.iter().position(|key| !self.unlock_in_stripe(txn, key)) else { return };
        let keys = &keys[first..];
        let mut t = self.lock_table();
        let ended: Vec<Span> =
            t.rest.spans.extract_if(.., |s| s.owner.txn == txn && keys.contains(&s.origin)).collect();
        for key in keys.iter().chain(ended.iter().flat_map(|span| &span.rows)) {
            t.release(txn, key);
        }
        self.has_spans.store(!t.rest.spans.is_empty(), Relaxed);
    }

    /// False: that concerns others, and nothing was done.
    fn unlock_in_stripe(&self, txn: TxnId, key: &[u8]) -> bool {
        let Some(mut stripe) = self.stripe(key) else { return false };
        let Some(held) = stripe.get_mut(key) else { return true };
        if !held.queue.is_empty() {
            return false;
        }
        held.remove(txn);
        if held.first.is_none() {
            stripe.remove(key);
        }
        true
    }

    /// Nobody waits any more for the transactions of a gateway that has gone. (What they hold is given back by key.)
    pub fn leave(&self, gateway: NodeId) {
        let mut t = self.lock_table();
        let gone = |w: &Waiter| w.owner.gateway == gateway;
        for key in t.held.keys(&KeyRange::all(), |h| h.queue.iter().any(gone)) {
            let Some(held) = t.held.get_mut(&key) else { continue };
            let left: Vec<TxnId> = held.queue.iter().filter(|w| gone(w)).map(|w| w.owner.txn).collect();
            held.queue.retain(|w| !gone(w));
            for txn in left {
                t.stop_waiting(txn, &key);
            }
            t.settle(&key);
        }
    }

    /// Resolves when somebody waits for a lock.
    pub async fn contended(&self) {
        loop {
            let notified = self.contended.notified();
            if !self.lock_table().rest.waits.is_empty() {
                return;
            }
            notified.await;
        }
    }

    /// Those who have waited since `before` or longer, for what, and since when; in the order of transaction and key.
    pub fn waiting(&self, before: Timestamp) -> Vec<(Owner, Key, Timestamp)> {
        let t = self.lock_table();
        let mut out = Vec::new();
        for (txn, keys) in &t.rest.waits {
            for key in keys {
                let waiter = t.held.get(key).and_then(|h| h.queue.iter().find(|w| w.owner.txn == *txn));
                if let Some(w) = waiter.filter(|w| w.since <= before) {
                    out.push((w.owner, key.clone(), w.since));
                }
            }
        }
        out.sort_by(|a, b| (a.0.txn, &a.1).cmp(&(b.0.txn, &b.1)));
        out
    }

    /// What a transaction waits for here.
    pub fn waits_of(&self, txn: TxnId) -> Vec<Key> {
        self.lock_table().rest.waits.get(&txn).cloned().unwrap_or_default()
    }

    /// Who stands in a waiter's way; `None`: it does not wait (any more).
    pub fn obstacles(&self, txn: TxnId, key: &[u8]) -> Option<Obstacles> {
        let t = self.lock_table();
        let held = t.held.get(key)?;
        let at = held.position_of(txn)?;
        let (ticket, mode) = (held.queue[at].ticket, held.queue[at].mode);
        let holders = held.holders().filter(|h| h.owner.txn != txn && h.mode.blocks(mode));
        let earlier = held.queue.range(..at).rev().filter(|w| w.mode.blocks(mode));
        Some(Obstacles {
            ticket,
            holders: holders.map(|h| h.owner).take(OBSTACLES_MAX).collect(),
            earlier: earlier.map(|w| w.owner).take(OBSTACLES_MAX).collect(),
        })
    }

    /// Ends a wait with `Deadlock`: its transaction is the one of a cycle that gives way. False: that wait is over.
    pub fn give_way(&self, txn: TxnId, key: &[u8], ticket: u64) -> bool {
        let mut t = self.lock_table();
        let Some(held) = t.held.get_mut(key) else { return false };
        let Some(waiter) = held.position(ticket).and_then(|at| held.queue.remove(at)) else { return false };
        t.stop_waiting(txn, key);
        t.settle(key);
        self.deadlocks.increment(1);
        waiter.granted.send(Err(Error::Deadlock)).is_ok()
    }

    /// The locks, and the longest queue ([`isochrone_base::memory_usage::MemoryUsage`]).
    pub fn memory_usage(&self) -> [memory_usage::MemoryUsage; 2] {
        /// Locks that are looked at while the table is locked; the rest is estimated.
        const SAMPLE_MAX: usize = 10_000;
        let t = self.lock_table();
        let sample = || t.held.iter().take(SAMPLE_MAX);
        let bytes: usize = sample().map(|(key, _)| key.len() + size_of::<(Key, LockHolders)>()).sum();
        let bytes = bytes * t.held.len().max(SAMPLE_MAX) / SAMPLE_MAX;
        let waited_for = t.rest.waits.values().flatten().filter_map(|key| t.held.get(key));
        let longest = sample()
            .map(|(_, h)| h)
            .chain(waited_for)
            .map(|h| h.queue.len().max(h.more.len()))
            .max()
            .unwrap_or(0);
        let locks = memory_usage::MemoryUsage::counted("shard.locks", t.held.len(), usize::MAX, 0);
        let queue = memory_usage::MemoryUsage::counted("shard.lock_queue", longest, QUEUE_MAX, 0);
        [
            memory_usage::MemoryUsage { bytes, ..locks },
            memory_usage::MemoryUsage { bytes: t.rest.waits.len() * size_of::<Waiter>(), ..queue },
        ]
    }

    /// All locks by key: holders, then waiters in order.
    pub fn list(&self) -> Vec<LockInfo> {
        let t = self.lock_table();
        let mut out: Vec<LockInfo> = Vec::new();
        for (key, h) in t.held.iter() {
            let info =
                |owner, mode, waiting_since| LockInfo { key: key.to_vec(), owner, mode, waiting_since };
            let mut holders: Vec<LockInfo> = h.holders().map(|h| info(h.owner, h.mode, None)).collect();
            holders.sort_by_key(|l| l.owner.txn);
            out.extend(holders);
            out.extend(h.queue.iter().map(|w| info(w.owner, w.mode, Some(w.since))));
        }
        out.sort_by(|a, b| a.key.cmp(&b.key)); // stable: the order within a key stays
        out
    }
}

#[cfg(test)]
mod tests;
