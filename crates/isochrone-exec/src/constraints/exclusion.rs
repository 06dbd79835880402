//! Enforces exclusion constraints. [`isochrone_plan::writes::exclusion`] defines groups, guards and
//! reservations.
//!
//! Invariants
//!   XL1  No two committed rows conflict. A transaction that gives a row its keys finds no rival among the
//!        newest rows, pins the guard of the row's group from before that search, and deletes the guard. So
//!        of two such transactions, the later one has seen the other or fails with 40001, at every isolation
//!        level. It locks the guard only at COMMIT, and searches again if others have committed under it.
//!   XL2  Before that search it locks a reservation that describes the row, and learns the group's earlier
//!        ones in the same step. It waits for those that conflict, and for the writer of a rival. So
//!        conflicts end in 23P01 as in PostgreSQL, and the 40001 of XL1 comes only if locks were lost or not
//!        taken.
//!
//! An immediate check holds no reservation while it waits, so writers of one row each cannot deadlock. A
//! deferrable constraint keeps its reservation, and waits when it is checked.

mod ledger;
mod search;

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{Key, Timestamp};
use isochrone_kv::{Isolation, KvTxn, Lock};
use isochrone_plan::table::TableWriter;
use isochrone_plan::writes::exclusion::{Exclusion, Probe};
use isochrone_plan::writes::references::Values;
use isochrone_sched::Wait;
use isochrone_types::datum::are_identical;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

pub use self::ledger::Ledger;
use self::search::Rival;
pub use self::search::Search;
use crate::Exec;
use crate::constraints::cascade;
use crate::writes::row_locks::concurrent_update;

/// What stands in the way of a row at one moment (XL2).
struct Attempt {
    reservation: Option<Key>,
    /// The conflicting reservations of other transactions.
    writers: Vec<Key>,
    rival: Option<Rival>,
    /// See [`Search::since`].
    since: Timestamp,
}

impl Attempt {
    async fn new(
        constraint: &Exclusion,
        probe: &Probe,
        reserves: bool,
        x: &mut Exec<'_>,
    ) -> Result<Attempt, Error> {
        let (settings, mut writers) = (x.eval.settings, Vec::new());
        let serial = x.txn.deferred().exclusions.next_reservation(constraint, probe).filter(|_| reserves);
        let reservation = serial.map(|serial| constraint.reservation(probe, x.txn.id(), serial));
        if let Some(key) = &reservation {
            let earlier =
                x.txn.lock_and_list(key, &constraint.reservations(probe)).await.map_err(kv_error)?;
            writers = constraint.conflicting(probe, earlier, settings)?;
        }
        let mut search = Search::new(constraint, &mut *x.txn, settings);
        Ok(Attempt { reservation, writers, rival: search.rival(probe).await?, since: search.since })
    }

    fn is_clear(&self) -> bool {
        self.writers.is_empty() && self.rival.is_none()
    }

    /// Tries until the way is clear, or there is a rival that nobody is changing. Each round waits for
    /// another transaction; the statement's timeout bounds them.
    async fn settled(constraint: &Exclusion, probe: &Probe, x: &mut Exec<'_>) -> Result<Attempt, Error> {
        loop {
            let mut attempt = Attempt::new(constraint, probe, true, x).await?;
            if attempt.is_clear() {
                return Ok(attempt);
            }
            if let Some(key) = attempt.reservation.take() {
                x.txn.release(&key);
            }
            let _wait = x.activity.waits_for(Wait::Row);
            let Some(rival) = attempt.rival.take() else {
                await_reservation(&mut *x.txn, &attempt.writers[0]).await?;
                continue;
            };
            let mut search = Search::new(constraint, &mut *x.txn, x.eval.settings);
            attempt.rival = search.await_writer(probe, rival.key).await?;
            if attempt.rival.is_some() {
                return Ok(attempt);
            }
        }
    }
}

async fn await_reservation(txn: &mut dyn KvTxn, key: &[u8]) -> Result<(), Error> {
    txn.queue_for(key, Lock::KeyShare).await.map_err(kv_error)?;
    txn.release(key);
    Ok(())
}

/// Checks a row whose index entries were just written. `old` is what it was under the same primary key.
pub(crate) async fn check_written(
    writer: &TableWriter,
    old: Option<&[Datum]>,
    new: &[Datum],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (settings, reserved) = (x.eval.settings, std::mem::take(&mut x.state.noted.reserved));
    for constraint in &writer.exclusions {
        let Some(probe) = constraint.probe(new, settings)? else { continue };
        let before = old.map(|old| constraint.values(old, settings)).transpose()?.flatten();
        if before.is_some_and(|before| are_identical(&before, &probe.values)) {
            continue;
        }
        let index = constraint.index();
        let is_reserved = reserved.contains(&index.id);
        let attempt = match index.deferrable || is_reserved {
            true => Attempt::new(constraint, &probe, !is_reserved, x).await?,
            false => Attempt::settled(constraint, &probe, x).await?,
        };
        match attempt.rival.as_ref().filter(|_| !index.deferrable) {
            Some(rival) if is_reserved => return Err(concurrent_update(&rival.key)),
            Some(rival) => return Err(constraint.violation([&probe.values, &rival.values], settings, false)),
            None => x.txn.deferred().exclusions.note(constraint, &probe, attempt.since, x.activity)?,
        }
        if !attempt.is_clear() {
            let check = probe.row.into_iter().chain(attempt.writers).map(Datum::bytes).collect();
            cascade::note_shared(&writer.table, index, check, x)?;
        }
    }
    Ok(())
}

/// Runs the checks that a deferrable constraint has put off. Each is the key of a row, and then the
/// reservations that were in its way.
pub(crate) async fn check_deferred(mut search: Search<'_>, checks: BTreeSet<Values>) -> Result<(), Error> {
    let (constraint, settings) = (search.constraint, search.settings);
    for check in checks {
        let mut keys = Vec::new();
        for value in check {
            keys.extend(if let Datum::Bytes(key) = value { Some(key.to_vec()) } else { None });
        }
        let Some(probe) = search.own_row(&keys.remove(0)).await? else { continue };
        let mut writers = constraint.conflicting(&probe, keys, settings)?;
        loop {
            if let Some(rival) = search.rival(&probe).await? {
                if let Some(rival) = search.await_writer(&probe, rival.key).await? {
                    return Err(constraint.violation([&probe.values, &rival.values], settings, false));
                }
            } else if let Some(writer) = writers.pop() {
                await_reservation(search.txn, &writer).await?;
            } else {
                break;
            }
        }
    }
    Ok(())
}

/// The constraints that ON CONFLICT speaks of, given the number of its index.
fn arbiters(writer: &TableWriter, index: Option<usize>) -> Result<Vec<&Arc<Exclusion>>, Error> {
    let id = index.map(|n| n.checked_sub(1).map_or(0, |at| writer.table.indexes[at].id));
    let arbiters =
        Vec::from_iter(writer.exclusions.iter().filter(|c| id.is_none_or(|id| id == c.index().id)));
    if arbiters.iter().any(|constraint| constraint.index().deferrable) {
        let message = "ON CONFLICT cannot use a deferrable constraint";
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ok(arbiters)
}

/// For ON CONFLICT DO NOTHING: the key of a row that is in the way of a proposed one. If there is none, the
/// row is reserved, and must be the next to be written.
pub(crate) async fn find(
    writer: &TableWriter,
    index: Option<usize>,
    row: &[Datum],
    x: &mut Exec<'_>,
) -> Result<Option<Key>, Error> {
    let (arbiters, mut reservations) = (arbiters(writer, index)?, Vec::<Key>::new());
    for constraint in &arbiters {
        let Some(probe) = constraint.probe(row, x.eval.settings)? else { continue };
        let attempt = Attempt::settled(constraint, &Probe { row: None, ..probe }, x).await?;
        reservations.extend(attempt.reservation);
        let Some(rival) = attempt.rival else { continue };
        reservations.iter().for_each(|key| x.txn.release(key));
        if rival.after_snapshot && x.txn.isolation() != Isolation::ReadCommitted {
            return Err(concurrent_update(&rival.key));
        }
        return Ok(Some(rival.key));
    }
    x.state.noted.reserved = arbiters.iter().map(|constraint| constraint.index().id).collect();
    Ok(None)
}
