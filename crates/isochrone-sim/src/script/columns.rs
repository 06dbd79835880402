//! Schedules of validation by column (R45): other columns may change at any time, and read ones may not (T6).

use std::time::Duration;

use isochrone_base::Key;
use isochrone_kv::{Columns, Error, KvStore, KvTxn, Lock, Read, TxnOptions, Validate};
use isochrone_node::Node;
use isochrone_shard::wire::Request::{Commit1, Prepare};
use tokio::sync::oneshot;

use super::calls::Action::{Hold, Pass};
use super::commits::{ANCHOR, GATEWAY, OTHER, open};
use super::sessions::{Timetable, play};
use super::{account_key, bytes, ledger_key, number};
use crate::time::sleep;
use crate::{SETTLE_MAX, Tuning};

/// Enough for a few round trips.
const MOMENT: Duration = Duration::from_millis(40);
/// The low and the high half of a balance are its two columns. This is the high one.
const HIGH: Columns = Columns::new(1, |old, new| u64::from(old.get(..4) != new.get(..4)));

fn begin(node: &Node) -> Box<dyn KvTxn> {
    node.store.begin(TxnOptions { interactive: true, ..TxnOptions::default() })
}

async fn add(txn: &mut dyn KvTxn, key: Key, amount: i64) -> Result<(), Error> {
    let row = txn.read(&key, Read::LockRow(Lock::Write)).await?.value.unwrap_or(bytes(0));
    txn.put(key, Some(bytes(number(&row).map_err(Error::Internal)? + amount)))
}

/// Changes the low half of account 4, in a commit of two pieces.
async fn change_other_column(node: &Node) -> Result<(), Error> {
    let mut txn = begin(node);
    add(&mut *txn, account_key(4), 1).await?;
    add(&mut *txn, ledger_key(1), 1).await?;
    txn.commit().await.map(drop)
}

/// A block reads the key of a row and then another column, which changes before it commits.
pub fn second_column_changes(seed: u64) -> Result<(), String> {
    let reader: Timetable = &[
        (0, "BEGIN ISOLATION LEVEL SERIALIZABLE", "0"),
        (0, "SELECT id FROM t WHERE id = 1", "1"),
        (0, "SELECT id FROM t WHERE id = 1 AND n = 0", "1"),
        (0, "INSERT INTO u VALUES (1)", "0"),
        (6, "COMMIT", "40001"),
    ];
    play(seed, "T6", &[reader, &[(4, "UPDATE t SET n = 1 WHERE id = 1", "0")]])
}

/// Write skew, in which the first transaction has compared its row when its write is delayed.
pub fn skew_after_a_comparison(seed: u64) -> Result<(), String> {
    // The closed timestamp stays behind, so that only the second transaction can push the first.
    let mut stage = open(seed, Tuning { closed_lag_ms: 3_000, ..Tuning::USUAL })?;
    stage.intercept_calls(|from, to, request| match (from, to, request) {
        (GATEWAY, ANCHOR, Prepare(_) | Commit1(_)) => Hold,
        _ => Pass,
    });
    let (go, may_write) = oneshot::channel::<()>();
    let second = stage.spawn(OTHER, |node| async move {
        let mut txn = begin(&node);
        txn.get(&account_key(2), Lock::None).await?;
        let _never_dropped = may_write.await;
        add(&mut *txn, account_key(4), 1 << 32).await?;
        txn.commit().await
    });
    stage.wait(MOMENT)?;
    let first = stage.spawn(GATEWAY, |node| async move {
        let mut txn = begin(&node);
        txn.read(&account_key(4), Read::Unlocked(Validate::Columns(HIGH))).await?;
        change_other_column(&node).await?;
        txn.put(account_key(2), Some(bytes(1)))?;
        txn.commit().await
    });
    stage.until_held_from(GATEWAY)?;
    stage.wait(MOMENT)?;
    let _waits = go.send(());
    stage.until(SETTLE_MAX, "the second transaction ends", |_| second.is_done())?;
    second.take().expect("it is done").map_err(|e| format!("the second transaction failed: {e}"))?;
    stage.release_calls();
    stage.until(SETTLE_MAX, "the first transaction ends", |_| first.is_done())?;
    match first.take().expect("it is done") {
        Ok(_) => Err("T6: two transactions committed, and each missed the other's write".into()),
        Err(Error::Serialization(_)) => Ok(()),
        Err(e) => Err(format!("the first transaction failed without a conflict: {e}")),
    }
}

/// One column of a row changes without a pause. Blocks that read the other wait for each other's locks, and
/// readers push their commits. None fails.
pub fn readers_of_a_hot_row(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    let writers = [ANCHOR, OTHER].map(|node| {
        stage.spawn(node, |node| async move { while change_other_column(&node).await.is_ok() {} })
    });
    let _pusher = stage.spawn(ANCHOR, |node| async move {
        while begin(&node).get(&account_key(2), Lock::None).await.is_ok() {
            sleep(Duration::from_millis(1)).await;
        }
    });
    let readers = [GATEWAY, OTHER].map(|node| {
        stage.spawn(node, |node| async move {
            for _ in 0..20 {
                let mut txn = begin(&node);
                txn.read(&account_key(4), Read::Unlocked(Validate::Columns(HIGH))).await?;
                add(&mut *txn, account_key(2), 1).await?;
                txn.commit().await?;
            }
            Ok::<_, Error>(())
        })
    });
    stage.until(SETTLE_MAX, "the readers end", |_| readers.iter().all(|reader| reader.is_done()))?;
    if writers.iter().any(|writer| writer.is_done()) {
        return Err("a writer failed".into());
    }
    let ended = readers.iter().try_for_each(|reader| reader.take().expect("it is done"));
    ended.map_err(|e| format!("R45: a reader of an unchanged column failed: {e}"))
}
