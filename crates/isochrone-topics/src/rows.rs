//! The ordinary rows of groups, transactional ids and brokers: their keys, and transactions on them.

use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, keyspace};
use isochrone_kv::{self as kv, Isolation, KvTxn, Lock, ScanOptions, TxnOptions};

use crate::error::{Error, Result};
use crate::service::Topics;
use crate::stored::Stored;

/// Attempts at a transaction that meets others.
const ATTEMPTS_MAX: u32 = 8;
/// Longest wait for the row of a group, which a SQL transaction may hold.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 1_000 };
/// Longest name of a group, a member or a transactional id.
pub(crate) const NAME_BYTES_MAX: usize = 1_024;

pub(crate) const BROKER: u8 = b'b';
pub(crate) const GROUP: u8 = b'g';
pub(crate) const PENDING_OFFSETS: u8 = b'p';
pub(crate) const TRANSACTION: u8 = b't';

pub(crate) fn key(database: u32, kind: u8, name: &[u8]) -> Key {
    [&keyspace::index_prefix(keyspace::COORDINATION, database)[..], &[kind], name].concat()
}

pub(crate) async fn get<T: Stored>(txn: &mut dyn KvTxn, key: &[u8], lock: Lock) -> Result<Option<T>> {
    Ok(txn.get(key, lock).await?.map(T::decode).transpose()?)
}

/// The newest rows whose keys begin like this, each with the rest of its key. The read is not validated.
pub(crate) async fn scan<T: Stored>(txn: &mut dyn KvTxn, prefix: &[u8]) -> Result<Vec<(Bytes, T)>> {
    scan_with(txn, prefix, |row| Ok(T::decode(row)?)).await
}

/// The same, with what a function takes from each row.
pub(crate) async fn scan_with<T>(
    txn: &mut dyn KvTxn,
    prefix: &[u8],
    take: impl Fn(Bytes) -> Result<T>,
) -> Result<Vec<(Bytes, T)>> {
    let (mut rest, mut rows) = (Some(KeyRange::prefix(prefix)), Vec::new());
    while let Some(range) = rest {
        let (page, _) = txn.peek_scan_newest(&range, PAGE).await?;
        for (key, value) in page.rows {
            rows.push((key.slice(prefix.len()..), take(value)?));
        }
        rest = page.rest;
    }
    Ok(rows)
}

/// The attempts at one serializable transaction.
pub(crate) struct Attempts<'a> {
    topics: &'a Topics,
    made: u32,
}

impl Attempts<'_> {
    /// Commits if the work has succeeded. `None`: it has met another transaction, and is to be done again.
    pub async fn finish<T>(
        &mut self,
        txn: Box<dyn KvTxn>,
        work: Result<T>,
    ) -> Option<Result<(T, Timestamp)>> {
        self.made += 1;
        let done = async { Ok((work?, txn.commit().await?)) }.await;
        let has_met = matches!(done, Err(Error::Store(kv::Error::Serialization(_) | kv::Error::Deadlock)));
        if !has_met || self.made == ATTEMPTS_MAX {
            return Some(done);
        }
        self.topics.env.timer.sleep(Duration::from_millis(1 << self.made)).await;
        None
    }
}

/// Runs `$work` in a transaction that it names `$txn`, again after conflicts. Gives its value and the commit.
macro_rules! transact {
    ($topics:expr, |$txn:ident| $work:expr) => {{
        let mut attempts = $topics.attempts();
        loop {
            let mut own = $topics.begin();
            let $txn = &mut *own;
            let work = $work.await;
            if let Some(done) = attempts.finish(own, work).await {
                break done;
            }
        }
    }};
}

pub(crate) use transact;

impl Topics {
    pub(crate) fn begin(&self) -> Box<dyn KvTxn> {
        self.store.begin(TxnOptions {
            isolation: Isolation::Serializable,
            lock_wait_max: LOCK_WAIT_MAX,
            ..TxnOptions::default()
        })
    }

    /// For reads of the newest rows.
    pub fn reader(&self) -> Box<dyn KvTxn> {
        self.store.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() })
    }

    pub(crate) fn attempts(&self) -> Attempts<'_> {
        Attempts { topics: self, made: 0 }
    }
}
