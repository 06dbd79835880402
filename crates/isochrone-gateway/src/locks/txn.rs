//! The table locks of one transaction.
//!
//! A strong lock is granted at all gateways or at none: a request that is refused anywhere gives back what it
//! got, and waits in every queue until it is first in all. If it kept a part, a transaction that it waits for
//! could not strengthen its own lock, which PostgreSQL allows (TL2).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Timestamp, bank, version};
use isochrone_types::{Error, SqlState};
use tokio::task::JoinHandle;

use super::{Mode, Modes, Owner, Relation, Request, deadlock, timed_out};
use crate::database::Database;
use crate::gateways::{FREEZE_FOR, Hold};
use crate::services::Services;

/// How long a strong request waits at one gateway before it looks at the others again.
const POLL: Duration = Duration::from_millis(250);
/// How long the end of a transaction waits for other gateways to release its locks.
const RELEASE_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long others may have to queue behind the first attempt of [`TxnLocks::yield_to_traffic`]. It doubles
/// with each attempt, so that a table whose transactions always overlap is locked in the end.
const FIRST_ATTEMPT: Duration = Duration::from_millis(50);

/// How a lock is asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    Here,
    Everywhere,
    /// Everywhere, but only to wait for its present holders (TL3).
    Yielding,
}

/// The locks in the order in which they were taken. They stay until [`TxnLocks::rollback_to`] releases them.
#[derive(Default, Debug)]
pub struct TxnLocks {
    pid: i32,
    owner: Option<Owner>,
    /// True: it is part of `hold`.
    taken: Vec<(Relation, Mode, bool)>,
    modes: BTreeMap<Relation, Modes>,
    hold: Option<Hold>,
    /// Tells other gateways of the last release.
    releasing: Option<JoinHandle<()>>,
    yields: bool,
}

impl TxnLocks {
    /// No locks yet, for the session with this pid.
    pub fn new(pid: i32) -> TxnLocks {
        TxnLocks { pid, ..TxnLocks::default() }
    }

    /// The transaction's name in the lock table.
    pub fn owner(&mut self, db: &Database) -> Owner {
        *self.owner.get_or_insert_with(|| db.locks().next_owner())
    }

    /// Whether the transaction has locked the relation in any mode.
    pub fn holds(&self, relation: Relation) -> bool {
        self.modes.contains_key(&relation)
    }

    /// Whether the transaction has locked the relation in this mode.
    pub fn holds_in(&self, relation: Relation, mode: Mode) -> bool {
        self.modes.get(&relation).is_some_and(|modes| modes.contains(mode))
    }

    /// Whether the transaction has locked the relation in this mode or one that comes after it.
    pub fn holds_at_least(&self, relation: Relation, mode: Mode) -> bool {
        Mode::ALL.into_iter().any(|held| held >= mode && self.holds_in(relation, held))
    }

    /// Before a change of the catalog commits: makes the other gateways expect it (GW7). Gives the highest
    /// timestamp at which it may commit (GW2). It commits only if no other transaction has written the version
    /// key since `unwritten_since`, where that is known.
    pub async fn seal_change(
        &mut self,
        db: &Arc<Database>,
        unwritten_since: Option<Timestamp>,
    ) -> Result<Timestamp, Error> {
        if let Some(hold) = &self.hold {
            return hold.seal_since(unwritten_since.unwrap_or(Timestamp::MAX)).await;
        }
        // Without locks, nothing is unsafe if they have not heard it.
        let sealed = self.hold.insert(Hold::new(db)).seal().await;
        Ok(sealed.unwrap_or_else(|_| db.store().now().plus_micros(FREEZE_FOR.as_micros() as u64)))
    }

    /// What other gateways keep for the transaction.
    pub fn hold(&self) -> Option<&Hold> {
        self.hold.as_ref()
    }

    /// Leaves the locks at other gateways to the caller.
    pub fn take_hold(&mut self) -> Option<Hold> {
        self.hold.take()
    }

    /// From now on the transaction's strong locks wait for open transactions outside the queue, and stand in
    /// it only briefly. So others do not wait behind it for a transaction that stays open.
    pub fn yield_to_traffic(&mut self, db: &Database) {
        self.yields = db.store().has_version(version::CONCURRENCY) && !bank::has("concurrent-index-queues");
    }

    /// Whether [`TxnLocks::yield_to_traffic`] is in effect.
    pub fn is_yielding(&self) -> bool {
        self.yields
    }

    /// Ends [`TxnLocks::yield_to_traffic`].
    pub fn stop_yielding(&mut self) {
        self.yields = false;
    }

    /// Takes a weak lock if that needs no wait.
    pub fn try_acquire(&mut self, db: &Database, relation: Relation, mode: Mode) -> bool {
        if mode.is_weak() && self.holds_in(relation, mode) {
            return true;
        }
        let granted = mode.is_weak() && db.locks().try_weak(self.owner(db), self.pid, relation, mode);
        if granted {
            self.note(relation, mode, false);
        }
        granted
    }

    /// Takes a lock, a strong one at all gateways. Fails with 55P03 after `wait_max`.
    pub async fn acquire(
        &mut self,
        db: &Arc<Database>,
        relation: Relation,
        mode: Mode,
        wait_max: Duration,
    ) -> Result<(), Error> {
        if !self.yields || !mode.conflicts_with(Mode::RowExclusive) {
            let reach = if mode.is_weak() { Reach::Here } else { Reach::Everywhere };
            return self.acquire_at(db, relation, mode, wait_max, reach).await;
        }
        let (left, mut attempt) = (countdown(db, wait_max), FIRST_ATTEMPT);
        loop {
            self.acquire_at(db, relation, mode, left()?, Reach::Yielding).await?;
            match self.acquire_at(db, relation, mode, left()?.min(attempt), Reach::Everywhere).await {
                Err(e) if e.sqlstate == SqlState::LOCK_NOT_AVAILABLE => attempt = attempt.saturating_mul(2),
                done => return done,
            }
        }
    }

    /// Takes a lock at this gateway only: on a relation that no other gateway can know.
    pub async fn acquire_here(
        &mut self,
        db: &Arc<Database>,
        relation: Relation,
        mode: Mode,
        wait_max: Duration,
    ) -> Result<(), Error> {
        self.acquire_at(db, relation, mode, wait_max, Reach::Here).await
    }

    async fn acquire_at(
        &mut self,
        db: &Arc<Database>,
        relation: Relation,
        mode: Mode,
        wait_max: Duration,
        reach: Reach,
    ) -> Result<(), Error> {
        if self.holds_in(relation, mode) || self.try_acquire(db, relation, mode) {
            return Ok(());
        }
        let holds = self.modes.get(&relation).copied().unwrap_or_default();
        let (everywhere, yields) = (reach != Reach::Here, reach == Reach::Yielding);
        let request = Request { relation, mode, pid: self.pid, since: db.store().now(), holds, yields };
        if !wait_max.is_zero() && db.locks().would_deadlock(&request) {
            return Err(deadlock());
        }
        let (owner, mark) = (self.owner(db), self.mark());
        // Noted first, so that one rollback withdraws the request, too.
        self.note(relation, mode, everywhere);
        let mut pending = Pending { locks: self, db, mark: Some(mark) };
        if everywhere {
            let hold = pending.locks.hold.get_or_insert_with(|| Hold::new(db));
            acquire_everywhere(db, hold, owner, &request, wait_max).await?;
        } else if !db.locks().wait(owner, &request, true, wait_max, db.timer()).await? {
            return Err(timed_out());
        }
        pending.mark.take_if(|_| !yields);
        Ok(())
    }

    fn note(&mut self, relation: Relation, mode: Mode, everywhere: bool) {
        self.taken.push((relation, mode, everywhere));
        self.modes.entry(relation).or_default().insert(mode);
    }

    /// A mark to come back to; 0 while there are no locks.
    pub fn mark(&self) -> usize {
        self.taken.len()
    }

    /// Releases the locks that were taken since the mark. Other gateways are told in the background.
    pub fn rollback_to(&mut self, db: &Database, mark: usize) {
        let (Some(owner), Some(newer @ [_, ..])) = (self.owner, self.taken.get(mark..)) else { return };
        db.locks().release(owner, newer.iter().map(|(relation, mode, _)| (*relation, *mode)));
        let concerns_hold = newer.iter().any(|(.., everywhere)| *everywhere);
        if mark == 0 {
            self.modes.clear();
        } else {
            for (relation, mode, _) in newer {
                if let Some(modes) = self.modes.get_mut(relation) {
                    modes.remove(*mode);
                    if modes.is_empty() {
                        self.modes.remove(relation);
                    }
                }
            }
        }
        self.taken.truncate(mark);
        if concerns_hold {
            self.releasing = match self.taken.iter().filter(|(.., everywhere)| *everywhere).count() {
                0 => self.hold.take().and_then(Hold::release),
                kept => self.hold.as_ref().and_then(|hold| hold.truncate(kept)),
            };
        }
    }

    /// Releases all locks. The next ones belong to another transaction.
    pub fn release(&mut self, db: &Database) {
        self.rollback_to(db, 0);
        (self.owner, self.hold, self.yields) = (None, None, false);
    }

    /// Hands the locks over to a commit, which may outlive the session.
    pub fn take(&mut self) -> TxnLocks {
        std::mem::replace(self, TxnLocks::new(self.pid))
    }

    /// Waits a short while until other gateways have released what was released here.
    pub async fn released(&mut self, db: &Database) {
        if let Some(releasing) = self.releasing.take() {
            tokio::select! {
                biased;
                _ = releasing => {}
                () = db.timer().sleep(RELEASE_WAIT_MAX) => {}
            }
        }
    }
}

/// Withdraws a request that has failed or was cancelled.
struct Pending<'a> {
    locks: &'a mut TxnLocks,
    db: &'a Database,
    mark: Option<usize>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(mark) = self.mark {
            self.locks.rollback_to(self.db, mark);
        }
    }
}

/// Tells how much of a wait is left, or that it is over (55P03).
fn countdown(db: &Services, wait_max: Duration) -> impl Fn() -> Result<Duration, Error> {
    let began_ns = db.env().clock.monotonic_ns();
    move || {
        let waited = Duration::from_nanos(db.env().clock.monotonic_ns().saturating_sub(began_ns));
        Some(wait_max.saturating_sub(waited)).filter(|left| !left.is_zero()).ok_or_else(timed_out)
    }
}

async fn acquire_everywhere(
    db: &Database,
    hold: &Hold,
    owner: Owner,
    request: &Request,
    wait_max: Duration,
) -> Result<(), Error> {
    let (table, left) = (db.locks(), countdown(db, wait_max));
    let next_wait = || left().map(|left| left.min(POLL));
    loop {
        if !request.yields
            && table.ask(owner, request, true)?
            && hold.ask(request, true, Duration::ZERO).await?
        {
            hold.keep();
            return Ok(());
        }
        loop {
            table.ask(owner, request, false)?;
            if hold.ask(request, false, next_wait()?).await?
                && table.wait(owner, request, false, next_wait()?, db.timer()).await?
            {
                break;
            }
        }
        if request.yields {
            return Ok(());
        }
    }
}
