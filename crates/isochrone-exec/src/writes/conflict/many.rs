//! ON CONFLICT for many rows, with a few requests for all of them.
//!
//! The snapshot tells what each row will probably do: lock the row that is in its way, or claim its keys. Those locks are
//! announced in the order of the rows. If a row turns out otherwise, the locks behind it are given back before it goes
//! on by itself, since it may then wait for another row (LA1).

use isochrone_base::Key;
use isochrone_kv::{BatchRead, Claim, Lock};
use isochrone_plan::ConflictPlan;
use isochrone_plan::table::TableWriter;
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

use super::{Existing, arbiter_keys, find_in, lock_owner};
use crate::Exec;
use crate::constraints::claims::{self, AHEAD_ROWS_MIN, ANNOUNCED_KEYS_MAX};
use crate::writes::row_locks::{NoWait, release_unused};

/// After a wrong guess, so many times fewer rows are taken together.
const SETBACK_DIVISOR: usize = 4;

/// What a row is expected to do.
struct Guess {
    arbiters: Vec<(usize, Key)>,
    /// The first of those that is taken, and its row.
    taken: Option<(usize, Key)>,
}

impl Guess {
    fn locks(&self, of_row: Lock) -> impl Iterator<Item = (&Key, Lock)> {
        let claims =
            self.arbiters.iter().filter(|_| self.taken.is_none()).map(|(_, key)| (key, Lock::Delete));
        // DO NOTHING only waits for who deletes the row, as a claim does.
        claims.chain(
            self.taken
                .iter()
                .map(move |(_, row)| (row, if of_row == Lock::None { Lock::Delete } else { of_row })),
        )
    }
}

/// [`super::find`] for each of the rows in turn. The table has no exclusion constraint.
pub(crate) async fn find(
    writer: &TableWriter,
    conflict: &ConflictPlan,
    rows: &[Vec<Datum>],
    x: &mut Exec<'_>,
) -> Result<Vec<Option<Existing>>, Error> {
    let mut found: Vec<Option<Existing>> = Vec::with_capacity(rows.len());
    let mut together =
        ANNOUNCED_KEYS_MAX / if conflict.index.is_some() { 1 } else { 1 + writer.indexes.len() };
    while found.len() < rows.len() {
        let (rest, snapshot) = (&rows[found.len()..], x.txn.read_ts());
        let guesses = guess(writer, conflict, &rest[..together.clamp(1, rest.len())], x).await?;
        let (keys, locks): (Vec<Key>, Vec<Lock>) = guesses
            .iter()
            .flat_map(|guess| guess.locks(conflict.lock))
            .map(|(key, lock)| (key.clone(), lock))
            .unzip();
        x.txn.announce(BatchRead { locks: &locks, ..BatchRead::keys(keys, Lock::Delete) }).await;
        for (n, guess) in guesses.iter().enumerate() {
            x.pause(1).await?;
            let (existing, is_right) = match confirm(writer, conflict.lock, guess, x).await? {
                // The snapshot of SERIALIZABLE may have moved. A row that is locked has been judged as it is.
                Some(existing)
                    if x.txn.read_ts() == snapshot
                        || existing.as_ref().is_none_or(|e| e.locked.is_some()) =>
                {
                    (existing, true)
                }
                _ => {
                    give_back(guesses[n + 1..].iter().flat_map(|guess| guess.locks(conflict.lock)), x)
                        .await?;
                    (find_in(writer, (conflict.index, conflict.lock), &rest[n], x).await?, false)
                }
            };
            x.state.charge(existing.as_ref().map_or(0, Existing::bytes))?;
            found.push(existing);
            if !is_right {
                together = (together / SETBACK_DIVISOR).max(AHEAD_ROWS_MIN);
                break;
            }
        }
    }
    x.txn.announce(BatchRead::keys(Vec::new(), Lock::Delete)).await;
    x.state.release(found.iter().flatten().map(Existing::bytes).sum());
    Ok(found)
}

/// Releases those of the announced keys that were only locked ahead.
async fn give_back(later: impl Iterator<Item = (&Key, Lock)>, x: &mut Exec<'_>) -> Result<(), Error> {
    let unused = Vec::from_iter(later.map(|(key, _)| key).filter(|key| !x.txn.holds_lock(key)));
    x.txn.announce(BatchRead::keys(Vec::new(), Lock::Delete)).await;
    unused.into_iter().try_for_each(|key| release_unused(&mut *x.txn, key))
}

/// For the first of the rows, and for those after it whose keys can be computed.
async fn guess(
    writer: &TableWriter,
    conflict: &ConflictPlan,
    rows: &[Vec<Datum>],
    x: &mut Exec<'_>,
) -> Result<Vec<Guess>, Error> {
    let first = arbiter_keys(writer, conflict.index, &rows[0], x)?;
    let others = rows[1..].iter().map_while(|row| arbiter_keys(writer, conflict.index, row, x).ok());
    let mut guesses =
        Vec::from_iter([first].into_iter().chain(others).map(|arbiters| Guess { arbiters, taken: None }));
    for index in 0..=writer.indexes.len() {
        let place = |guess: &Guess| {
            guess.arbiters.iter().position(|(n, _)| *n == index).filter(|_| guess.taken.is_none())
        };
        let keys =
            Vec::from_iter(guesses.iter().filter_map(|guess| Some(guess.arbiters[place(guess)?].1.clone())));
        if keys.first().is_some_and(|key| x.txn.is_remote(key)) {
            x.txn.announce(BatchRead::keys(keys, Lock::None)).await;
        }
        for guess in &mut guesses {
            if let Some(at) = place(guess) {
                x.pause(1).await?;
                guess.taken = owner_at_snapshot(writer, &guess.arbiters[at], x).await?.map(|row| (at, row));
            }
        }
    }
    Ok(guesses)
}

/// The row that has an arbiter's key in the snapshot. That is not validated.
pub(super) async fn owner_at_snapshot(
    writer: &TableWriter,
    (n, key): &(usize, Key),
    x: &mut Exec<'_>,
) -> Result<Option<Key>, Error> {
    let value = x.txn.peek(key).await.map_err(kv_error)?;
    Ok(value.map(|value| if *n == 0 { key.clone() } else { writer.rows.key_of_entry(&value) }))
}

/// Takes a row's locks. `None`: the guess was wrong, and it holds none of them.
async fn confirm(
    writer: &TableWriter,
    lock: Lock,
    guess: &Guess,
    x: &mut Exec<'_>,
) -> Result<Option<Option<Existing>>, Error> {
    if let (Some((at, row)), false) = (&guess.taken, lock == Lock::None) {
        return Ok(lock_owner(writer, &guess.arbiters[*at], row.clone(), (lock, false), x).await?.map(Some));
    }
    let (_wait, txn) = (x.activity.waits_for(Wait::Row), &mut *x.txn);
    if let Some((_, row)) = &guess.taken {
        let owner = claims::await_row(txn, row).await?.filter(|owner| !owner.after_snapshot);
        return Ok(owner.map(|owner| Some(Existing { key: owner.key, locked: None })));
    }
    for (at, (_, key)) in guess.arbiters.iter().enumerate() {
        // It holds none of its keys while it waits for another.
        let claim = if at == 0 { txn.claim(key).await } else { NoWait::new(txn).txn.claim(key).await };
        match claim.map_err(kv_error) {
            Ok(Claim::Free) => continue,
            Err(error) if at == 0 || error.sqlstate != SqlState::LOCK_NOT_AVAILABLE => return Err(error),
            _ => {}
        }
        for (_, key) in &guess.arbiters {
            release_unused(txn, key)?;
        }
        return Ok(None);
    }
    Ok(Some(None))
}
