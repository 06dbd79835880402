//! The table locks of a gateway, in PostgreSQL's modes and queue order.
//!
//! A transaction holds a lock on every relation that it used until it ends ([`TxnLocks`]). A weak mode is
//! taken at its own gateway only, and a strong one at all gateways ([`crate::gateways`]), so that any two
//! conflicting locks meet in some lock table. Locks live in memory: a crash ends all transactions of the
//! gateway anyway.
//!
//! Invariants
//!   TL1  No two owners hold conflicting modes on a relation.
//!   TL2  A request waits behind earlier requests that it conflicts with, so a strong one is not starved. It
//!        goes ahead of those that wait for a lock of its own owner.
//!   TL3  A request that yields is never granted, and nobody waits behind it. It is free when the transactions
//!        that held a conflicting lock at its arrival have ended, and nobody holds a strong one.
//!   TL4  A weak lock that met no strong request is only noted in its owner's stripe, as on PostgreSQL's fast
//!        path. Whoever looks at the holders first moves all such locks into their queues.
//!
//! Failure: a wait ends with 55P03 at its bound. Two owners who each wait for the other's lock on one
//! relation get 40P01 at once. Other cycles are for the wait graph, which reads [`TableLocks::waits`].

mod mode;
#[cfg(test)]
mod tests;
mod txn;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockWriteGuard};
use std::time::Duration;

use isochrone_base::Timestamp;
use isochrone_base::sync::{Striped, read, write};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_env::Timer;
use isochrone_types::{Error, SqlState};
use tokio::sync::Notify;

pub use mode::{Mode, Modes};
pub use txn::TxnLocks;

/// The longest wait for a table lock without `lock_timeout`, where no wait graph ends deadlocks.
pub const TABLE_LOCK_WAIT_MAX: Duration = Duration::from_secs(30);

/// Marks the oid of a [`Relation::gate`]. No object has an oid with this bit.
const GATE: u32 = 1 << 31;

/// A transaction, as the lock table names it.
pub type Owner = u64;

/// What is locked: a table, a view or a sequence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Relation {
    /// The oid of its database. 0 stands for every relation whose [`Relation::number`] is `oid`.
    pub database: u32,
    /// Its oid. A copy of a database has the oids of its template.
    pub oid: u32,
}

impl Relation {
    /// What gateways call it at cluster version 2. Relations of two databases may have the same number.
    pub(crate) fn number(self) -> u32 {
        match self.database {
            0 => self.oid,
            database => self.oid ^ (database ^ FIRST_DATABASE).wrapping_mul(0x9e37_79b1),
        }
    }

    /// Stands for a database's journal. Only [`crate::journal::enrol`] locks it, and no view shows that.
    pub(crate) fn journal(database: u32) -> Relation {
        Relation { database, oid: 0 }
    }

    /// Stands for the list of a parent's children. Only commits hold it: one that adds a child exclusively
    /// (HI5), and one that relies on the list in a weak mode (HI6). No view shows that.
    pub fn gate(self) -> Relation {
        Relation { oid: self.oid | GATE, ..self }
    }

    /// Whether two relations of one number may be the same.
    fn overlaps(self, other: Relation) -> bool {
        self.database == other.database || self.database == 0 || other.database == 0
    }
}

/// A request for a lock. It is the same at all gateways.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// What to lock.
    pub relation: Relation,
    /// How.
    pub mode: Mode,
    /// The session that asks.
    pub pid: i32,
    /// When it first asked. With `pid`, this orders the queue.
    pub since: Timestamp,
    /// The modes that its transaction holds on the relation already.
    pub holds: Modes,
    /// It only waits for the present holders (TL3).
    pub yields: bool,
}

/// A lock that is held or awaited at this gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockEntry {
    /// What is locked.
    pub relation: Relation,
    /// How.
    pub mode: Mode,
    /// The session, which for a strong mode may be at another gateway.
    pub pid: i32,
    /// Whether it is held here.
    pub granted: bool,
    /// Names the wait at this gateway; 0 if the lock is granted.
    pub ticket: u64,
    /// When the wait began.
    pub since: Timestamp,
    /// The sessions whose locks it waits for.
    pub holders: Vec<i32>,
    /// The sessions that wait ahead of it for a conflicting mode.
    pub ahead: Vec<i32>,
}

/// A strong lock, or a request that waits.
#[derive(Debug)]
struct Entry {
    owner: Owner,
    request: Request,
    /// Orders the queue. A request that goes ahead of another takes over its rank.
    rank: (Timestamp, i32),
    ticket: u64,
    /// The weak locks of later owners do not stand in its way (TL3).
    last_awaited: Owner,
    granted: bool,
    aborted: bool,
}

/// The locks on the relations of one number.
#[derive(Default, Debug)]
struct Queue {
    /// The holders of weak modes, with their pids.
    weak: BTreeMap<(Owner, Relation), (i32, Modes)>,
    /// Usually empty.
    entries: Vec<Entry>,
}

impl Queue {
    fn position(&self, owner: Owner, relation: Relation, mode: Mode) -> Option<usize> {
        let wanted = (owner, relation, mode);
        self.entries.iter().position(|e| (e.owner, e.request.relation, e.request.mode) == wanted)
    }

    /// The entries of other owners among the first `count` that conflict with the one at `at`.
    fn conflicting(&self, at: usize, count: usize) -> impl Iterator<Item = &Entry> {
        let Entry { owner, request, .. } = &self.entries[at];
        self.entries[..count].iter().filter(move |e| {
            e.owner != *owner
                && (e.granted || !e.request.yields && !request.yields)
                && e.request.relation.overlaps(request.relation)
                && request.mode.conflicts_with(e.request.mode)
        })
    }

    fn holders(&self, at: usize) -> impl Iterator<Item = i32> {
        let Entry { owner, request, last_awaited, .. } = &self.entries[at];
        let weak = (!request.mode.is_weak()).then_some(&self.weak).into_iter().flatten();
        let weak = weak.take_while(move |((holder, _), _)| holder <= last_awaited);
        let weak = weak.filter(move |((holder, relation), (_, modes))| {
            holder != owner && relation.overlaps(request.relation) && request.mode.conflicts_with(*modes)
        });
        let strong = self.conflicting(at, self.entries.len()).filter(|e| e.granted);
        weak.map(|(_, (pid, _))| *pid).chain(strong.map(|e| e.request.pid))
    }

    fn ahead(&self, at: usize) -> impl Iterator<Item = i32> {
        self.conflicting(at, at).filter(|e| !e.granted).map(|e| e.request.pid)
    }

    fn is_free_for(&self, at: usize) -> bool {
        self.conflicting(at, at).next().is_none() && self.holders(at).next().is_none()
    }

    fn is_contended(&self) -> bool {
        self.entries.iter().any(|e| !e.request.yields)
    }

    fn can_advance(&self) -> bool {
        (0..self.entries.len()).any(|at| !self.entries[at].granted && self.is_free_for(at))
    }

    /// Gives a request its place (TL2).
    fn enqueue(&mut self, owner: Owner, request: Request, ticket: u64) -> usize {
        let rank = (request.since, request.pid);
        let waits_for_us = |e: &Entry| {
            e.owner != owner
                && !e.request.yields
                && e.request.relation.overlaps(request.relation)
                && e.request.mode.conflicts_with(request.holds)
        };
        // A granted entry counts as well: it waits again if another gateway refuses it.
        let next = self.entries.iter().position(|e| e.rank > rank || waits_for_us(e));
        let rank = next.map_or(rank, |at| self.entries[at].rank.min(rank));
        let at = next.unwrap_or(self.entries.len());
        let last_holder = self.weak.keys().next_back().map_or(0, |(holder, _)| *holder);
        let last_awaited = if request.yields { last_holder } else { Owner::MAX };
        let entry = Entry { owner, request, rank, ticket, last_awaited, granted: false, aborted: false };
        self.entries.insert(at, entry);
        at
    }

    fn grant_weak(&mut self, owner: Owner, pid: i32, relation: Relation, mode: Mode) {
        self.weak.entry((owner, relation)).or_insert((pid, Modes::default())).1.insert(mode);
    }

    fn list_waiters(&self) -> impl Iterator<Item = LockEntry> {
        self.entries.iter().enumerate().filter(|(_, e)| !e.granted && !e.aborted).map(|(at, e)| LockEntry {
            granted: false,
            ticket: e.ticket,
            since: e.request.since,
            holders: self.holders(at).collect(),
            ahead: self.ahead(at).collect(),
            ..held(e.request.relation, e.request.mode, e.request.pid)
        })
    }

    fn list_holders(&self) -> impl Iterator<Item = LockEntry> {
        let weak = self.weak.iter().flat_map(|(&(_, relation), &(pid, modes))| {
            Mode::ALL.into_iter().filter(move |m| modes.contains(*m)).map(move |m| held(relation, m, pid))
        });
        let strong = self.entries.iter().filter(|e| e.granted);
        weak.chain(strong.map(|e| held(e.request.relation, e.request.mode, e.request.pid)))
    }
}

fn held(relation: Relation, mode: Mode, pid: i32) -> LockEntry {
    let (holders, ahead) = Default::default();
    LockEntry { relation, mode, pid, granted: true, ticket: 0, since: Timestamp::MIN, holders, ahead }
}

/// The lock table.
#[derive(Default, Debug)]
pub struct TableLocks {
    queues: RwLock<BTreeMap<u32, Queue>>,
    /// By owner, with its pid (TL4). Added to only under the shared lock of `queues`.
    fast: Striped<BTreeMap<(Owner, Relation, Mode), i32>>,
    owners: AtomicU64,
    tickets: AtomicU64,
    changed: Notify,
    wait_began: Arc<Notify>,
}

impl TableLocks {
    /// A name for a transaction, never given before.
    pub fn next_owner(&self) -> Owner {
        self.owners.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// The queues with all their holders (TL4). Never held across an await.
    fn queues(&self) -> RwLockWriteGuard<'_, BTreeMap<u32, Queue>> {
        let mut queues = write(&self.queues);
        for ((owner, relation, mode), pid) in self.fast.each().flat_map(|mut part| std::mem::take(&mut *part))
        {
            queues.entry(relation.number()).or_default().grant_weak(owner, pid, relation, mode);
        }
        queues
    }

    /// Takes a weak lock that its owner does not hold yet, if nobody has or wants a strong one.
    fn try_weak(&self, owner: Owner, pid: i32, relation: Relation, mode: Mode) -> bool {
        let queues = read(&self.queues);
        let is_free = !queues.get(&relation.number()).is_some_and(Queue::is_contended);
        if is_free {
            self.fast.of(owner).insert((owner, relation, mode), pid);
        }
        is_free
    }

    /// Whether somebody has or wants a strong lock on the relation.
    pub fn is_contended(&self, relation: Relation) -> bool {
        read(&self.queues).get(&relation.number()).is_some_and(Queue::is_contended)
    }

    /// Whether the request would wait for somebody who waits for its own transaction, on this relation.
    fn would_deadlock(&self, request: &Request) -> bool {
        let queues = self.queues();
        let entries = queues.get(&request.relation.number()).into_iter().flat_map(|q| &q.entries);
        entries.filter(|e| !e.granted && !e.aborted).any(|e| {
            e.request.relation == request.relation
                && e.request.mode.conflicts_with(request.holds)
                && request.mode.conflicts_with(e.request.holds)
        })
    }

    /// Queues a request if it is new, and tells whether nothing stands in its way. With `take` it is granted
    /// then. Without, it waits at its place in the queue, even if it had been granted.
    ///
    /// The request stays until [`TableLocks::release`]. Fails with 40P01 if its wait was aborted.
    pub(crate) fn ask(&self, owner: Owner, request: &Request, take: bool) -> Result<bool, Error> {
        let mut queues = self.queues();
        let queue = queues.entry(request.relation.number()).or_default();
        let known = queue.position(owner, request.relation, request.mode);
        let ticket = || self.tickets.fetch_add(1, Ordering::Relaxed) + 1;
        let at = known.unwrap_or_else(|| queue.enqueue(owner, *request, ticket()));
        if queue.entries[at].aborted {
            return Err(deadlock());
        }
        let was_granted = queue.entries[at].granted;
        let is_free = was_granted || queue.is_free_for(at);
        queue.entries[at].granted = is_free && take;
        if is_free && take && request.mode.is_weak() {
            queue.entries.remove(at);
            queue.grant_weak(owner, request.pid, request.relation, request.mode);
        } else if was_granted && !take {
            self.changed.notify_waiters();
            self.wait_began.notify_one();
            return Ok(queue.is_free_for(at));
        } else if known.is_none() && !(is_free && take) {
            self.wait_began.notify_one();
        }
        Ok(is_free)
    }

    /// Repeats [`TableLocks::ask`] until nothing stands in the way, for `wait_max` at most.
    pub(crate) async fn wait(
        &self,
        owner: Owner,
        request: &Request,
        take: bool,
        wait_max: Duration,
        timer: &Arc<dyn Timer>,
    ) -> Result<bool, Error> {
        let mut timeout = timer.sleep(wait_max);
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.ask(owner, request, take)? {
                return Ok(true);
            }
            tokio::select! {
                biased;
                () = &mut changed => {}
                () = &mut timeout => return Ok(false),
            }
        }
    }

    /// Resolves when a waiter may have become free to go on. It hears of what happens after this call.
    pub(crate) fn changed(&self) -> tokio::sync::futures::Notified<'_> {
        self.changed.notified()
    }

    /// Whether the owner holds this strong lock.
    pub(crate) fn is_granted(&self, owner: Owner, request: &Request) -> bool {
        self.queues().get(&request.relation.number()).is_some_and(|queue| {
            queue.position(owner, request.relation, request.mode).is_some_and(|at| queue.entries[at].granted)
        })
    }

    /// Releases locks of an owner, or withdraws its requests for them.
    pub(crate) fn release(&self, owner: Owner, locks: impl IntoIterator<Item = (Relation, Mode)>) {
        let mut fast = self.fast.of(owner);
        let is_queued =
            |(relation, mode): &(Relation, Mode)| fast.remove(&(owner, *relation, *mode)).is_none();
        let queued = Vec::from_iter(locks.into_iter().filter(is_queued));
        drop(fast);
        if queued.is_empty() {
            return;
        }
        // The other fast locks stay where they are. At worst, a waiter is woken in vain.
        let (mut queues, mut wake) = (write(&self.queues), false);
        for (relation, mode) in queued {
            let Some(queue) = queues.get_mut(&relation.number()) else { continue };
            if let Some(at) = queue.position(owner, relation, mode) {
                queue.entries.remove(at);
            } else if let Some((_, modes)) = queue.weak.get_mut(&(owner, relation)) {
                modes.remove(mode);
                if modes.is_empty() {
                    queue.weak.remove(&(owner, relation));
                }
            }
            wake = wake || queue.can_advance();
            if queue.weak.is_empty() && queue.entries.is_empty() {
                queues.remove(&relation.number());
            }
        }
        drop(queues);
        if wake {
            self.changed.notify_waiters();
        }
    }

    /// All locks that are held or awaited here.
    pub fn list(&self) -> Vec<LockEntry> {
        self.queues()
            .values()
            .flat_map(|q| q.list_holders().chain(q.list_waiters()))
            .filter(|e| e.relation != Relation::journal(e.relation.database))
            .filter(|e| e.relation.database == 0 || e.relation.oid & GATE == 0)
            .collect()
    }

    /// The pids of the transactions before this one that may have written in a database.
    pub(crate) fn writers_before(&self, first: Owner, database: u32) -> Vec<i32> {
        let queues = self.queues();
        let holders =
            queues.values().flat_map(|queue| &queue.weak).filter(|((owner, relation), (_, modes))| {
                *owner < first && relation.database == database && modes.contains(Mode::RowExclusive)
            });
        let mut pids = Vec::from_iter(holders.map(|(_, (pid, _))| *pid));
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// The requests that wait here. One without blockers is free here, and may wait at another gateway.
    pub fn waits(&self) -> Vec<LockEntry> {
        self.queues().values().flat_map(Queue::list_waiters).collect()
    }

    /// When each of those waits began.
    pub fn waiting_since(&self) -> Vec<Timestamp> {
        let queues = read(&self.queues);
        let waiters = queues.values().flat_map(|queue| &queue.entries).filter(|e| !e.granted && !e.aborted);
        waiters.map(|e| e.request.since).collect()
    }

    /// Gets a `notify_one` whenever a request begins to wait.
    pub fn wait_began(&self) -> &Arc<Notify> {
        &self.wait_began
    }

    /// Ends a wait with 40P01. False if it is over.
    pub fn abort_wait(&self, ticket: u64) -> bool {
        self.change_wait(ticket, |entries, at| entries[at].aborted = true)
    }

    /// Moves a waiter to the front of its queue. False if its wait is over.
    pub fn skip_queue(&self, ticket: u64) -> bool {
        self.change_wait(ticket, |entries, at| {
            entries[at].rank = (Timestamp::MIN, 0);
            entries[..=at].rotate_right(1);
        })
    }

    fn change_wait(&self, ticket: u64, change: impl FnOnce(&mut [Entry], usize)) -> bool {
        let mut queues = self.queues();
        let found = queues.values_mut().find_map(|queue| {
            let at = queue.entries.iter().position(|e| e.ticket == ticket && !e.granted)?;
            Some((&mut queue.entries, at))
        });
        let Some((entries, at)) = found else { return false };
        change(entries, at);
        self.changed.notify_waiters();
        true
    }
}

/// 55P03.
pub(crate) fn timed_out() -> Error {
    Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}

/// 40P01.
pub(crate) fn deadlock() -> Error {
    Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected")
        .with_detail("The statement waits for a table that is locked by a transaction that waits for it.")
}
