//! Keys that are unique over all regions of a table that is regional by row. An entry lies in the region of
//! its row, so one key has a place in each region, and a claim covers only one of them.
//!
//! Invariants
//!   UK3  At every commit timestamp, a unique key has an entry in one region at most. Who gives a row a key
//!        that does not tell its region finds the key absent in all other regions, and pins it there. Of two
//!        such transactions the later one has seen the other, or fails with 40001, at every isolation level.
//!   UK4  Looking for a key in another region stores none of its bytes there. Locks are memory, and the
//!        transaction's reads are validated by requests that are not logged.
//!
//! A writer claims the key in its own region before it looks at the others, so of two writers at least one
//! finds the other's lock, and waits. If both do, the one whose region sorts later gives its claims back
//! first. So the 40001 comes only if locks were lost.
//!
//! A row that only moves needs no check: it has its key before and after, in one commit.

use isochrone_base::{Key, KeyRange, bank};
use isochrone_catalog::descriptor::{TableDescriptor, key_in_region};
use isochrone_kv::{BatchRead, Isolation, KvTxn, Lock, Probed};
use isochrone_plan::table::TableWriter;
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::constraints::claims::{self, Owner, RowChange};
use crate::writes::conflict::{claim, first_taken};
use crate::writes::moves::is_own;
use crate::writes::row_locks::concurrent_update;

/// The number of an index, and a key in it.
type IndexKey = (usize, Key);

/// What the other regions have of the keys that a writer has claimed in its own.
pub(crate) enum Elsewhere {
    /// Nothing, now or at commit.
    Free,
    /// This entry of this row. The claims were given back.
    Taken(IndexKey, Owner),
    /// Another writer was waited for. The keys must be claimed again.
    Unsettled,
}

fn needs_check(writer: &TableWriter, number: usize, is_insert: bool) -> bool {
    writer.spread_keys.contains(&number) && !(is_insert && writer.random_keys.contains(&number))
}

fn in_other_regions(table: &TableDescriptor, key: &Key) -> Vec<Key> {
    let mut all = table.bare_key(key).map_or_else(Vec::new, |bare| table.in_all_regions(bare));
    all.retain(|other| other != key);
    all
}

/// The keys that a write gives its row and that need a check, among the indexes that it `may_change`.
fn new_keys(
    writer: &TableWriter,
    (old, new): RowChange<'_>,
    may_change: &(dyn Fn(usize) -> bool + Sync),
    x: &Exec<'_>,
) -> Result<Vec<IndexKey>, Error> {
    let (mut keys, table) = (Vec::new(), &writer.table);
    for &n in writer.spread_keys.iter().filter(|n| may_change(**n) && needs_check(writer, **n, old.is_none()))
    {
        let key_of = |row: &[Datum]| match n {
            0 => writer.rows.key(row).map(Some),
            n => claims::unique_entry(&writer.rows, &writer.indexes[n - 1], row, x.eval.settings),
        };
        let Some(key) = key_of(new)? else { continue };
        let before = old.map_or(Ok(None), key_of)?;
        if before.and_then(|before| table.bare_key(&before)) != table.bare_key(&key) {
            keys.push((n, key));
        }
    }
    Ok(keys)
}

/// UK3, before a row is written. Fails with 23505 if any region has one of its new keys.
pub(crate) async fn reserve(
    writer: &TableWriter,
    change: RowChange<'_>,
    may_change: &(dyn Fn(usize) -> bool + Sync),
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    writer.table.check_region(change.1)?;
    let keys = new_keys(writer, change, may_change, x)?;
    let Some((_, first)) = keys.first() else { return Ok(()) };
    for _ in 0..claims::OWNERS_MAX {
        x.check_cancel()?;
        let taken = match first_taken(writer, &keys, x).await? {
            Some((at, _)) => keys[at].0,
            None => match look_elsewhere(writer, &keys, x).await? {
                Elsewhere::Free => {
                    keys.iter().for_each(|(_, key)| _ = x.state.free_elsewhere.remove(key));
                    return Ok(());
                }
                Elsewhere::Taken((n, _), _) => n,
                Elsewhere::Unsettled => continue,
            },
        };
        return Err(match taken {
            0 => writer.rows.violation(change.1, x.eval.settings, false),
            n => writer.indexes[n - 1].violation(change.1, x.eval.settings, false),
        });
    }
    Err(concurrent_update(first))
}

/// UK3 for the keys that ON CONFLICT has claimed for a new row.
pub(crate) async fn look_for_conflict(
    writer: &TableWriter,
    claimed: &[IndexKey],
    x: &mut Exec<'_>,
) -> Result<Elsewhere, Error> {
    let keys = Vec::from_iter(claimed.iter().filter(|(n, _)| needs_check(writer, *n, true)).cloned());
    x.state.free_elsewhere.clear();
    let found = look_elsewhere(writer, &keys, x).await?;
    match found {
        Elsewhere::Free => x.state.free_elsewhere.extend(keys.into_iter().map(|(_, key)| key)),
        _ => give_back(claimed, &mut *x.txn)?,
    }
    Ok(found)
}

/// Asks each region once for the keys of many writes, which are claimed. Those that are free need no further
/// request when their rows are written.
pub(crate) async fn look_ahead(
    writer: &TableWriter,
    changes: &[RowChange<'_>],
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    x.state.free_elsewhere.clear();
    let mut keys = Vec::new();
    for change in changes.iter().take(claims::ANNOUNCED_KEYS_MAX) {
        // A bad row reports its error in its turn.
        keys.extend(new_keys(writer, *change, &|_| true, x).unwrap_or_default());
    }
    let mut free = vec![true; keys.len()];
    probe(writer, &keys, x).await?.into_iter().for_each(|(at, ..)| free[at] = false);
    x.state
        .free_elsewhere
        .extend(keys.into_iter().zip(free).filter(|(_, free)| *free).map(|((_, key), _)| key));
    Ok(())
}

async fn look_elsewhere(
    writer: &TableWriter,
    keys: &[IndexKey],
    x: &mut Exec<'_>,
) -> Result<Elsewhere, Error> {
    let mut open = Vec::new();
    for key in keys {
        let mut is_free = x.state.free_elsewhere.contains(&key.1);
        // An earlier row of the statement may have taken it since.
        for other in in_other_regions(&writer.table, &key.1) {
            is_free = is_free && !is_own(&mut *x.txn, &other)?;
        }
        open.extend((!is_free).then(|| key.clone()));
    }
    let Some((at, other, probed)) = probe(writer, &open, x).await?.into_iter().next() else {
        return Ok(Elsewhere::Free);
    };
    let (_wait, txn) = (x.activity.waits_for(Wait::Row), &mut *x.txn);
    // The holder of an entry that exists may be moving its row here.
    let exists = probed == Probed::Present || txn.peek(&other).await.map_err(kv_error)?.is_some();
    if exists || other < open[at].1 && !bank::has("region-check-keeps-its-claim") {
        give_back(keys, txn)?;
    }
    let other = (open[at].0, other);
    match claim(writer, &other, txn).await? {
        Some(owner) => give_back(keys, txn).map(|()| Elsewhere::Taken(other, owner)),
        None => release(txn, &other.1).map(|()| Elsewhere::Unsettled),
    }
}

/// Pins the keys that no other region has. For the others, it gives their positions and what is in their way.
async fn probe(
    writer: &TableWriter,
    keys: &[IndexKey],
    x: &mut Exec<'_>,
) -> Result<Vec<(usize, Key, Probed)>, Error> {
    let (mut positions, mut others) = (Vec::new(), Vec::new());
    for (at, (_, key)) in keys.iter().enumerate() {
        others.append(&mut in_other_regions(&writer.table, key));
        positions.resize(others.len(), at);
    }
    if others.is_empty() {
        return Ok(Vec::new());
    } else if !bank::has("region-check-is-logged") {
        x.txn.validate_apart(); // UK4
    }
    let found = x.txn.probe(&others).await.map_err(kv_error)?;
    let (mut obstacles, mut absent) = (Vec::new(), Vec::new());
    for ((at, other), probed) in positions.into_iter().zip(others).zip(found) {
        match probed {
            Probed::Absent(since) => absent.push((at, other, since)),
            Probed::Freed => {}
            Probed::Present | Probed::Locked => obstacles.push((at, other, probed)),
        }
    }
    for (at, other, since) in absent {
        if obstacles.binary_search_by_key(&at, |obstacle| obstacle.0).is_err()
            && !bank::has("region-check-trusts-locks")
        {
            x.txn.pin_since(KeyRange::point(&other), since).map_err(kv_error)?;
        }
    }
    Ok(obstacles)
}

fn give_back(keys: &[IndexKey], txn: &mut dyn KvTxn) -> Result<(), Error> {
    keys.iter().try_for_each(|(_, key)| release(txn, key))
}

/// Gives up the claim of a key, also at SERIALIZABLE, where its absence is still validated.
fn release(txn: &mut dyn KvTxn, key: &[u8]) -> Result<(), Error> {
    if is_own(txn, key)? {
        return Ok(());
    }
    txn.release(key);
    if txn.isolation() == Isolation::Serializable {
        txn.depend_on(KeyRange::point(key)).map_err(kv_error)?;
    }
    Ok(())
}

/// Where the snapshot has these bare keys of a unique index. The region `near` is asked first, and then all
/// others at once. Only the absence of a key is validated, at SERIALIZABLE.
pub(crate) async fn locate(
    txn: &mut dyn KvTxn,
    table: &TableDescriptor,
    near: Option<&[u8]>,
    bare: &[&Key],
) -> Result<Vec<Option<Key>>, Error> {
    let mut found: Vec<Option<Key>> = vec![None; bare.len()];
    for is_near in [true, false] {
        let (mut positions, mut keys) = (Vec::new(), Vec::new());
        for at in (0..bare.len()).filter(|at| found[*at].is_none()) {
            let regions = table.region_keys().filter(|(_, region)| (Some(*region) == near) == is_near);
            keys.extend(regions.map(|(_, region)| key_in_region(bare[at], region)));
            positions.resize(keys.len(), at);
        }
        if keys.len() > 1 {
            txn.announce(BatchRead::keys(&keys, Lock::None)).await;
        }
        for (at, key) in positions.into_iter().zip(keys) {
            if found[at].is_none() && txn.peek(&key).await.map_err(kv_error)?.is_some() {
                found[at] = Some(key);
            }
        }
    }
    if txn.isolation() == Isolation::Serializable {
        for (bare, found) in bare.iter().zip(&mut found).filter(|(_, found)| found.is_none()) {
            for key in table.in_all_regions(bare.to_vec()) {
                if txn.get(&key, Lock::None).await.map_err(kv_error)?.is_some() {
                    *found = Some(key);
                }
            }
        }
    }
    Ok(found)
}
