//! Before cluster version 4, an advisory lock is a stored row, and each change of it is a commit.
//!
//!     key `a` class number [database]     version, count, holders and waiters
//!
//! Invariant ADL12: rows change only while their database has no record of managers. Its first managers begin
//! with the rows as they are after that, so a lock stays exclusive across the end of the upgrade.

use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, bank, keyspace};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_kv::{self as kv, Lock, ScanOptions, TxnOptions};

use super::generations::Generation;
use super::managers::Applied;
use super::messages::{Entry, Operation};
use super::row::Holder;
use super::table::Rows;
use super::{NodeAdvisory, Tag};
use crate::sessions::messages::{decode, encode};

/// Longest wait for a row, which is held for the time of one commit.
const ROW_WAIT_MAX: Duration = Duration::from_secs(5);
/// Rows that are read or deleted at once.
const PAGE_ROWS: usize = 1_000;

impl Tag {
    pub(super) fn key(self) -> Key {
        let (database, class, number) = self.parts();
        let mut key = keyspace::advisory_key(class, number);
        if database != FIRST_DATABASE {
            key.extend(database.to_be_bytes());
        }
        key
    }

    pub(super) fn of_key(key: &[u8]) -> Option<Tag> {
        let (class, rest) = key.strip_prefix(&keyspace::ADVISORY)?.split_first()?;
        let (number, rest) = rest.split_first_chunk()?;
        let database =
            if rest.is_empty() { FIRST_DATABASE } else { u32::from_be_bytes(rest.try_into().ok()?) };
        Tag::from_parts(database, *class, u64::from_be_bytes(*number))
    }
}

/// The entries of a row, without those that an earlier process of a single node has left (ADL1).
fn entries(node: &NodeAdvisory, tag: Tag, row: Bytes) -> Result<impl Iterator<Item = Entry>, kv::Error> {
    let mut holders: Vec<Holder> =
        decode(row).map_err(|e| kv::Error::Internal(format!("the row of an advisory lock: {e}")))?;
    let own = (node.store.node(), node.store.lease_epoch());
    let is_known = |session| node.lock().sessions.get(&session).is_some_and(|c| c.strong_count() > 0);
    holders.retain(|h| h.lease() != own || is_known(h.session));
    Ok(holders.into_iter().map(move |holder| (tag, holder)))
}

/// One attempt to apply an operation to the stored rows. `None`: another one is needed.
pub(super) async fn apply(
    node: &NodeAdvisory,
    database: u32,
    operation: &Operation,
) -> Result<Option<Applied>, kv::Error> {
    match transact(node, database, operation).await {
        // The same again does no harm: the row names the session.
        Err(kv::Error::Serialization(_) | kv::Error::Deadlock | kv::Error::Unknown(_)) => Ok(None),
        result => result,
    }
}

async fn transact(
    node: &NodeAdvisory,
    database: u32,
    operation: &Operation,
) -> Result<Option<Applied>, kv::Error> {
    let read_only = operation.session().is_none();
    let mut options = TxnOptions { read_only, lock_wait_max: ROW_WAIT_MAX, ..TxnOptions::default() };
    let tags = match operation {
        Operation::Acquire { entry, .. } | Operation::Copy { entry, .. } => {
            options.max_ts = node.store.schema_lease();
            vec![entry.0]
        }
        Operation::Release(kept) => kept.iter().map(|(tag, _)| *tag).collect(),
        Operation::Read(tags) => tags.clone(),
    };
    let (mut txn, mut stored, mut all) = (node.store.begin(options), Vec::new(), Vec::new());
    for tag in tags {
        let row = txn.get(&tag.key(), if read_only { Lock::None } else { Lock::Exclusive }).await?;
        if let Some(row) = &row {
            all.extend(entries(node, tag, row.clone())?);
        }
        stored.push((tag, row));
    }
    // ADL12. This node is about to learn of the new version.
    if Generation::read(&mut *txn, database).await?.is_some() {
        return Ok(None);
    }
    let mut rows = Rows::new(all);
    let answer = rows.apply(operation);
    let mut has_written = false;
    for (tag, before) in stored {
        let after = Some(rows.row(tag)).filter(|row| !row.is_empty()).map(encode);
        if after != before && !read_only {
            txn.put(tag.key(), after)?;
            has_written = true;
        }
    }
    match has_written {
        true => _ = txn.commit().await?,
        false => txn.rollback(),
    }
    Ok(Applied::of(0, answer))
}

/// The entries of a database's rows. Their keys are added to `keys`.
pub(super) async fn read_all(
    node: &NodeAdvisory,
    database: u32,
    keys: &mut Vec<Key>,
) -> Result<Vec<Entry>, kv::Error> {
    let mut txn = node.store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    // The records of managers lie before them, and perhaps in other regions.
    let rows = KeyRange { start: keyspace::advisory_key(1, 0), ..KeyRange::prefix(&keyspace::ADVISORY) };
    let (mut all, mut rest) = (Vec::new(), Some(rows));
    while let Some(range) = rest.filter(|_| !bank::has("advisory-rows-not-adopted")) {
        let page = txn.scan(&range, ScanOptions { reverse: false, rows_max: PAGE_ROWS }).await?;
        for (key, row) in page.rows {
            if let Some(tag) = Tag::of_key(&key).filter(|tag| tag.database() == database) {
                all.extend(entries(node, tag, row)?);
                keys.push(key.to_vec());
            }
        }
        rest = page.rest;
    }
    Ok(all)
}

/// Deletes rows that managers have adopted. Those that a failure leaves are never used again.
pub(super) async fn delete(node: &NodeAdvisory, keys: Vec<Key>) {
    for keys in keys.chunks(PAGE_ROWS) {
        let mut txn = node.store.begin(TxnOptions::default());
        let deleted = async {
            keys.iter().try_for_each(|key| txn.put(key.clone(), None))?;
            txn.commit().await
        };
        if let Err(error) = deleted.await {
            return tracing::debug!(%error, "the old rows of advisory locks were not deleted");
        }
    }
}
