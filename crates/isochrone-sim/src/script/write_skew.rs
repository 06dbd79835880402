//! Schedules of write skew: each of two transactions reads a row that the other one writes.
//!
//! The first has chosen its timestamp when its writes are delayed, and the second commits meanwhile.
//! Serializability (T6) then requires the first to abort.

use std::time::Duration;

use isochrone_base::Key;
use isochrone_kv::{Error, KvStore, Lock, TxnOptions};
use isochrone_shard::wire::Request::{Commit1, Prepare};
use tokio::sync::oneshot;

use super::calls::Action::{Hold, Pass};
use super::commits::{ANCHOR, GATEWAY, OTHER, open};
use super::{Stage, account_key, bytes, ledger_key};
use crate::{SETTLE_MAX, Tuning};

/// Enough for a few round trips.
const MOMENT: Duration = Duration::from_millis(40);

/// The first transaction reads and writes in one shard.
pub fn in_one_shard(seed: u64) -> Result<(), String> {
    play(seed, account_key(3), &[2], |_| Ok(()))
}

/// The first transaction reads in one shard, and commits in one step in another.
pub fn with_one_piece(seed: u64) -> Result<(), String> {
    play(seed, ledger_key(1), &[2], |_| Ok(()))
}

/// The first transaction reads in one shard, and writes in two others.
pub fn with_two_pieces(seed: u64) -> Result<(), String> {
    play(seed, ledger_key(1), &[2, 4], |_| Ok(()))
}

/// The delayed write reaches a new leaseholder, which has not seen the second transaction's read (R1).
pub fn across_a_lease_transfer(seed: u64) -> Result<(), String> {
    play(seed, ledger_key(1), &[2], |stage| stage.place(&[(account_key(2), OTHER)]))
}

/// The first transaction reads `read` and writes `accounts`. `meanwhile` runs before those writes arrive.
fn play(
    seed: u64,
    read: Key,
    accounts: &'static [u64],
    meanwhile: fn(&mut Stage) -> Result<(), String>,
) -> Result<(), String> {
    // The closed timestamp stays behind, so that only the second transaction can push the first.
    let mut stage = open(seed, Tuning { closed_lag_ms: 3_000, ..Tuning::USUAL })?;
    stage.intercept_calls(|from, to, request| match (from, to, request) {
        (GATEWAY, ANCHOR, Prepare(_) | Commit1(_)) => Hold,
        _ => Pass,
    });
    let (go, may_commit) = oneshot::channel::<()>();
    let written = read.clone();
    let second = stage.spawn(OTHER, |node| async move {
        let mut txn = node.store.begin(TxnOptions::default());
        txn.get(&account_key(accounts[0]), Lock::None).await?;
        let _never_dropped = may_commit.await;
        txn.put(written, Some(bytes(1)))?;
        txn.commit().await
    });
    stage.wait(MOMENT)?;
    let first = stage.spawn(GATEWAY, |node| async move {
        let mut txn = node.store.begin(TxnOptions::default());
        txn.get(&read, Lock::None).await?;
        for account in accounts {
            txn.put(account_key(*account), Some(bytes(1)))?;
        }
        txn.commit().await
    });
    stage.until_held_from(GATEWAY)?;
    stage.wait(MOMENT)?;
    let _waits = go.send(());
    stage.until(SETTLE_MAX, "the second transaction ends", |_| second.is_done())?;
    second.take().expect("it is done").map_err(|e| format!("the second transaction failed: {e}"))?;
    meanwhile(&mut stage)?;
    stage.release_calls();
    stage.until(SETTLE_MAX, "the first transaction ends", |_| first.is_done())?;
    match first.take().expect("it is done") {
        Ok(_) => Err("T6: two transactions committed, and each missed the other's write".into()),
        Err(Error::Serialization(_)) => Ok(()),
        Err(e) => Err(format!("the first transaction failed without a conflict: {e}")),
    }
}
