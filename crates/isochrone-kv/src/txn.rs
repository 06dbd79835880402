//! The interface of one transaction.

use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId, Value};

use crate::{BoxFuture, Columns, Error, Isolation, Lock, LockMode, Offer, Page, ScanOptions};
#[cfg(doc)]
use crate::{Snapshot, TxnOptions};

/// A position among a transaction's writes and locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Savepoint {
    /// The number of writes before it.
    pub writes: usize,
    /// The number of locks and pins that a rollback to it keeps, of those that any rollback can undo.
    pub locks: usize,
}

/// The snapshot of a statement that pauses while others run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StatementSnapshot {
    /// See [`KvTxn::read_ts`].
    pub read_ts: Timestamp,
    /// See [`KvTxn::uncertain_to`].
    pub uncertain_to: Timestamp,
    /// When some of the nodes' clocks were observed for it ([`KvTxn::observe`]), or [`Timestamp::MIN`].
    pub observed: Timestamp,
}

/// The answer to [`KvTxn::claim`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Nobody has the key, and this transaction has locked it.
    Free,
    /// The key exists. The claim has left no lock on it.
    Taken {
        /// Its newest committed value, or the transaction's own.
        value: Value,
        /// That value is not in the snapshot. Never at SERIALIZABLE, where the snapshot moves or the claim
        /// fails.
        after_snapshot: bool,
    },
}

/// A transaction. Dropping it unfinished rolls it back. After an error other than from `rollback_to`, only
/// `rollback` makes sense (except where the error says that nothing happened: `ReadOnly`, `TooLarge`,
/// `LockTimeout`).
pub trait KvTxn: Send {
    /// The attempt's id.
    fn id(&self) -> TxnId;
    /// Its level.
    fn isolation(&self) -> Isolation;
    /// See [`crate::KvStore::has_version`].
    fn has_version(&self, version: u32) -> bool;
    /// The timestamp reads run at now.
    fn read_ts(&self) -> Timestamp;
    /// A statement begins: at READ COMMITTED the snapshot moves to now.
    fn begin_statement(&mut self);
    /// Makes a snapshot of which nothing was read yet certain: it moves above all that any node has
    /// acknowledged, so that no read has to move it later, which could fail (OB1). It costs one round to the
    /// other nodes of the region, and nothing on a single node. A statement that reads one key, or that can
    /// be run again, can do without.
    fn observe(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// In place of [`KvTxn::observe`] at SERIALIZABLE, for a statement that locks all that it reads. The next
    /// call of that makes up for it, unless the transaction has written by then (OB5).
    fn postpone_observation(&mut self) {}
    /// The snapshot of the running statement.
    fn statement(&self) -> StatementSnapshot {
        StatementSnapshot {
            read_ts: self.read_ts(),
            uncertain_to: self.uncertain_to(),
            observed: Timestamp::MIN,
        }
    }
    /// An earlier statement, such as a cursor, goes on: at READ COMMITTED the snapshot is again what
    /// [`KvTxn::statement`] said when it paused. [`KvTxn::begin_statement`] must follow when it pauses again.
    fn resume_statement(&mut self, snapshot: StatementSnapshot);
    /// Moves the snapshot to now at any level. Above READ COMMITTED it is [`Error::Serialization`] unless all
    /// that was read is still so (R5). A read-only transaction does not know what it has read, and fails.
    fn refresh(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// Forgets all reads, writes and savepoints, and takes a new snapshot at this level. Row locks stay. Only
    /// for transactions at [`Snapshot::Now`] that have not staged, and of which no client has seen anything.
    fn restart(&mut self, isolation: Isolation);
    /// From now on the commit timestamp may not pass this ([`TxnOptions::max_ts`]): at COMMIT the query layer
    /// raises it to the end of a schema lease that was prolonged meanwhile, or lowers it to the end of what a
    /// schema change holds.
    fn set_max_ts(&mut self, max_ts: Timestamp);
    /// The value of a key. A lock is waited for and kept whether the key exists or not.
    fn get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>>;
    /// As [`KvTxn::get`] without a lock, for a caller that uses only these columns of the value. At
    /// SERIALIZABLE, changes of the others are no conflict (R45), unless the transaction then writes the row
    /// without reading all of it.
    fn get_columns<'a>(
        &'a mut self,
        key: &'a [u8],
        _columns: Columns,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        self.get(key, Lock::None)
    }
    /// Locks a row as UPDATE, DELETE and SELECT FOR UPDATE do. It differs from [`KvTxn::get`] below
    /// SERIALIZABLE: a row that the snapshot lacks is not waited for, and an absent row is not kept locked.
    fn lock_row<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>>;
    /// Locks a key and reads its newest committed value at any level. The snapshot stays, and earlier reads
    /// of the key are forgotten: a write of it is validated from now on.
    fn get_newest<'a>(&'a mut self, key: &'a [u8], lock: Lock)
    -> BoxFuture<'a, Result<Option<Value>, Error>>;
    /// Claims a unique key in order to insert it. It waits for who inserts, updates or deletes the key.
    /// Several claims are announced with [`Lock::Delete`].
    fn claim<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Claim, Error>>;
    /// As [`KvTxn::lock_row`], but it waits neither for the lock nor for a prepared write of the row. Then it
    /// is [`Error::LockTimeout`], and nothing happened. A row that is not there (any more) is not kept
    /// locked.
    fn try_get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>>;
    /// May the last read under a lock have met a committed version, or a deletion, above the snapshot?
    fn found_newer(&self) -> bool;
    /// Did the last [`KvTxn::lock_row`] find its row in the snapshot, with no version in the uncertainty
    /// window, and then wait for a holder of [`Lock::Delete`]? What that one did has followed the snapshot.
    fn awaited_deleter(&self) -> bool;
    /// Does it hold a lock on this key, in any mode? With very many locks it may say so wrongly.
    fn holds_lock(&self, key: &[u8]) -> bool;
    /// The deletions that were committed in a small range after a timestamp, each with its own. Those of
    /// absent keys count. Not validated, and empty before [`isochrone_base::version::CONCURRENCY`].
    fn deletions<'a>(
        &'a mut self,
        range: &'a KeyRange,
        after: Timestamp,
    ) -> BoxFuture<'a, Result<Vec<(Key, Timestamp)>, Error>>;
    /// As [`KvTxn::get`] without a lock, and not validated at any level: what SKIP LOCKED looks at before it
    /// locks.
    fn peek<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Value>, Error>>;
    /// Some rows of a range, without locks. Call again with `rest` for more.
    fn scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>>;
    /// As [`KvTxn::scan`], for a caller that uses only these columns; see [`KvTxn::get_columns`].
    fn scan_columns<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
        _columns: Columns,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        self.scan(range, options)
    }
    /// As [`KvTxn::scan`], and not validated at any level.
    fn peek_scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>>;
    /// As [`KvTxn::peek_scan`], but of the present at any level; the snapshot stays. It also gives a timestamp
    /// at or above which the rows were read.
    fn peek_scan_newest<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Page, Timestamp), Error>>;
    /// [`KvTxn::peek_scan_newest`] for each of the ranges, with few requests.
    fn peek_each_newest<'a>(
        &'a mut self,
        ranges: &'a [KeyRange],
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Vec<Page>, Timestamp), Error>> {
        Box::pin(async move {
            let (mut pages, mut since) = (Vec::new(), Timestamp::MAX);
            for range in ranges {
                let (page, ts) = self.peek_scan_newest(range, options).await?;
                pages.push(page);
                since = since.min(ts);
            }
            Ok((pages, since))
        })
    }

    /// Has a shard run a program over the first rows of a range. Many may be under way, on any thread. An
    /// answer counts only after [`KvTxn::accept`]; without one, whatever the reason, a scan reads those rows.
    fn compute(&self, _range: KeyRange, _program: Bytes) -> BoxFuture<'static, Option<Offer>> {
        Box::pin(std::future::ready(None))
    }

    /// Takes an answer as if its rows, or these columns of them, had been scanned now. False: the snapshot
    /// has moved, or the transaction has written there.
    fn accept<'a>(
        &'a mut self,
        _offer: &'a Offer,
        _columns: Option<Columns>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Says that these keys and the first pages of these ranges are about to be read without locks, so that
    /// each shard can be asked once for all of them. A hint: only what is then read enters the read set.
    fn announce_reads<'a>(
        &'a mut self,
        _keys: &'a [Key],
        _ranges: &'a [KeyRange],
        _options: ScanOptions,
    ) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Says that [`KvTxn::get`] or [`KvTxn::queue_for`] is about to lock these rows, in this order, so that
    /// they can be locked together. A hint; it replaces the one before.
    fn announce_locks(&mut self, _keys: Vec<Key>, _lock: Lock) {}
    /// Takes a row's lock without reading the row. It orders who waits for whom; nothing is validated for it.
    fn queue_for<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>>;
    /// Takes the exclusive lock of a key that no other transaction uses. In the same step it lists the keys
    /// in a range around it that others hold so. Of two such calls, only the later one sees the other. Like
    /// all locks this proves nothing: the list may be incomplete.
    fn lock_and_list<'a>(
        &'a mut self,
        key: &'a [u8],
        _range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        Box::pin(async move { self.queue_for(key, Lock::Exclusive).await.map(|()| Vec::new()) })
    }

    /// Has COMMIT validate a range at every isolation level: the writes commit only if nobody else has
    /// written there (deletions of absent keys count) above the present [`KvTxn::read_ts`]. A rollback to an
    /// earlier savepoint undoes it.
    fn pin(&mut self, range: KeyRange) -> Result<(), Error> {
        self.pin_since(range, self.read_ts())
    }
    /// Counts a range as scanned at the present snapshot. For a caller that has peeked at other keys, which
    /// every write that matters to it writes too.
    fn depend_on(&mut self, range: KeyRange) -> Result<(), Error> {
        if self.isolation() == Isolation::Serializable { self.pin(range) } else { Ok(()) }
    }

    /// As [`KvTxn::pin`], for writes above this timestamp.
    fn pin_since(&mut self, range: KeyRange, since: Timestamp) -> Result<(), Error>;
    /// Where the uncertainty window of the snapshot ends (R5): nothing above it was acknowledged before the
    /// snapshot was taken. Without a window, the snapshot itself.
    fn uncertain_to(&self) -> Timestamp {
        self.read_ts()
    }
    /// What runs now was begun before and is tried again: it must see what was acknowledged before it began
    /// first, and so its window ends at `to`, where the first attempt's did. Attempts that read a hot range
    /// come to an end by that: the snapshot of a later one is above the window. To be called before anything
    /// is read.
    fn cap_uncertainty(&mut self, _to: Timestamp) {}
    /// From now on it is not [`TxnOptions::interactive`], so no queue delays it or moves its snapshot.
    fn hold_snapshot(&mut self) {}
    /// Locks asked for from now on are waited for so long at most. Gives the limit that held before.
    fn set_lock_wait_max(&mut self, wait_max: Duration) -> Duration;
    /// Buffers a write; `None` deletes. Sent only at commit. A key that this transaction read before (point
    /// or scan) is validated at commit: first committer wins.
    fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error>;
    /// As [`KvTxn::put`], for a key that belongs to a row which this transaction has locked or claimed, such
    /// as an index entry. Below SERIALIZABLE, what was read of the key before does not count.
    fn put_entry(&mut self, key: Key, value: Option<Value>) -> Result<(), Error>;
    /// Would [`KvTxn::put_edit`] save a round trip for this key? Only if another node leads it.
    fn takes_edit(&self, _key: &[u8]) -> bool {
        false
    }
    /// Buffers a program that the key's leaseholder turns into a write when it commits (R46). COMMIT is a
    /// conflict if the leaseholder declines, or if the transaction has read, locked or written anything else.
    fn put_edit(&mut self, _key: Key, _edit: Bytes) -> Result<(), Error> {
        Err(Error::Internal("this store takes no edits".into()))
    }
    /// Appends an entry, which is not empty, to the transaction's journal. That is a list which commits with the
    /// writes, under the key that the first call gives. A rollback to a savepoint shortens it.
    fn journal(&mut self, _key: &dyn Fn() -> Key, _entry: &[u8]) -> Result<(), Error> {
        Err(Error::Internal("this store has no log".into()))
    }
    /// Sets what a reader of the journal learns before its entries. Without entries so far, it does nothing.
    fn label_journal(&mut self, _label: Bytes) {}
    /// Has it written or deleted the key after the mark? Hidden writes count.
    fn has_written(&mut self, key: &[u8], since: Savepoint) -> Result<bool, Error>;
    /// Bytes buffered so far.
    fn buffered_bytes(&self) -> usize;
    /// Marks the buffer, for [`KvTxn::hide`]. Unlike a savepoint, it costs nothing for each later lock.
    fn mark(&mut self) -> Savepoint {
        self.savepoint()
    }
    /// Marks the buffer and the locks, for [`KvTxn::rollback_to`].
    fn savepoint(&mut self) -> Savepoint;
    /// Drops the writes, locks and pins since the mark. Reads stay in the read set. A read or lock that ended
    /// with a conflict or a deadlock counts as abandoned: the transaction goes on at its snapshot, and COMMIT
    /// validates as always.
    fn rollback_to(&mut self, savepoint: Savepoint);
    /// Releases the lock on a key and forgets the read of it. The transaction must have no write of the key,
    /// and none that depends on its value.
    fn release(&mut self, key: &[u8]);
    /// Lowers the lock on a key, if it is held. What was read under it is still validated.
    fn downgrade(&mut self, key: &[u8], to: fn(LockMode) -> LockMode);
    /// Reads do not see what was written since the mark, until [`KvTxn::show`] or the next write: what a
    /// subquery of the statement that writes must read.
    fn hide(&mut self, since: Savepoint);
    /// Reads see all writes again.
    fn show(&mut self);
    /// Writes a large transaction's rows ahead of its commit, which takes as long as it takes; the commit
    /// after it is short. Nothing but [`KvTxn::commit`] and [`KvTxn::rollback`] may follow. A future that is
    /// dropped leaves a transaction that can only be rolled back. Without effect on a small one.
    fn stage(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Commits: durable at a quorum when it returns. The commit goes on in the background if the future is
    /// dropped. A transaction without writes and locks returns at once (R8).
    fn commit(self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, Error>>;
    /// Discards the writes and releases the locks.
    fn rollback(self: Box<Self>);
}
