//! The interface of one transaction.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId, Value};

use crate::{
    BatchRead, BoxFuture, Columns, Covered, Deferral, Error, Found, Isolation, Lock, LockMode, Offer, Page,
    Read, ReadAs, ScanOptions, Validate,
};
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
    /// Where the uncertainty window of the snapshot ends (R5): nothing above it was acknowledged before the
    /// snapshot was taken. Without a window, the snapshot itself.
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

/// What [`KvTxn::probe`] finds of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probed {
    /// It had no value at this timestamp, and no other transaction had claimed it.
    Absent(Timestamp),
    /// This transaction has deleted it.
    Freed,
    /// It has a value.
    Present,
    /// Another transaction may be writing it.
    Locked,
}

/// What [`KvTxn::write`] buffers for a key. A value of `None` deletes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Write {
    /// If the transaction has read the key before, by itself or in a scan, the first committer wins. The
    /// value may be a partial row only if [`Read::LockColumns`] has given one.
    Value(Option<Value>),
    /// The key belongs to a row which the transaction has locked or claimed, as an index entry does. Below
    /// SERIALIZABLE, what was read of the key before does not count.
    Entry(Option<Value>),
    /// A program that the key's leaseholder turns into a write when it commits (R46). COMMIT is a conflict if
    /// the leaseholder declines, or if the transaction has read, locked or written anything else.
    Edit(Bytes),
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
    /// From now on the commit timestamp may not pass this ([`TxnOptions::max_ts`]): at COMMIT the query layer
    /// raises it to the end of a schema lease that was prolonged meanwhile, or lowers it to the end of what a
    /// schema change holds.
    fn set_max_ts(&mut self, max_ts: Timestamp);
    /// Locks asked for from now on are waited for so long at most. Gives the limit that held before.
    fn set_lock_wait_max(&mut self, wait_max: Duration) -> Duration;

    // The snapshot.

    /// The timestamp reads run at now.
    fn read_ts(&self) -> Timestamp;
    /// A statement begins: at READ COMMITTED the snapshot moves to now, or to a shared one ([`Deferral`]).
    fn begin_statement(&mut self);
    /// Makes a snapshot of which nothing was read yet certain: it moves above all that any node has
    /// acknowledged, so that no read has to move it later, which could fail (OB1). It costs one round to the
    /// other nodes of the region, and nothing on a single node. A statement that reads one key, or that can
    /// be run again, can do without.
    fn observe(&mut self) -> BoxFuture<'_, ()>;
    /// In place of [`KvTxn::observe`] at SERIALIZABLE, for a statement that locks all that it reads. The next
    /// call of that makes up for it, unless the transaction has written by then (OB5).
    fn postpone_observation(&mut self);
    /// The snapshot of the running statement.
    fn statement(&self) -> StatementSnapshot;
    /// An earlier statement, such as a cursor, goes on: at READ COMMITTED the snapshot is again what
    /// [`KvTxn::statement`] said when it paused. [`KvTxn::begin_statement`] must follow when it pauses again.
    fn resume_statement(&mut self, snapshot: StatementSnapshot);
    /// Moves the snapshot to now at any level. Above READ COMMITTED it is [`Error::Serialization`] unless all
    /// that was read is still so (R5). A read-only transaction does not know what it has read, and fails.
    fn refresh(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// What runs now was begun before and is tried again: it must see what was acknowledged before it began
    /// first, and so its window ends at `to`, where the first attempt's did. Attempts that read a hot range
    /// come to an end by that: the snapshot of a later one is above the window. To be called before anything
    /// is read.
    fn cap_uncertainty(&mut self, to: Timestamp);
    /// From now on it is not [`TxnOptions::interactive`], so no queue delays it or moves its snapshot.
    fn hold_snapshot(&mut self);

    // Reads.

    /// Reads one key.
    fn read<'a>(&'a mut self, key: &'a [u8], how: Read) -> BoxFuture<'a, Result<Found, Error>>;
    /// Some rows of a range at the snapshot, without locks. Call again with `rest` for more.
    fn read_range<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
        validate: Validate,
    ) -> BoxFuture<'a, Result<Page, Error>>;
    /// The first page of each range at the present, and a timestamp at or above which they were read. The
    /// snapshot stays, and nothing is validated. Among several, a page may be empty before the end of its
    /// range.
    fn scan_newest<'a>(
        &'a mut self,
        ranges: &'a [KeyRange],
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Vec<Page>, Timestamp), Error>>;
    /// Says what is about to be read, locked or claimed, so that a shard can be asked once for all of it. A
    /// hint: the caller then asks for each row as usual, and only those enter the read set.
    fn announce<'a>(&'a mut self, batch: BatchRead<'a>) -> BoxFuture<'a, ()>;
    /// Does a read of this key go to another node?
    fn is_remote(&self, key: &[u8]) -> bool;
    /// Is this key read and validated in every region, though it is locked only at its leader? A hint.
    fn is_global(&self, key: &[u8]) -> bool;
    /// The deletions that were committed in a small range after a timestamp, each with its own. Those of
    /// absent keys count. Not validated, and empty before [`isochrone_base::version::CONCURRENCY`].
    fn deletions<'a>(
        &'a mut self,
        range: &'a KeyRange,
        after: Timestamp,
    ) -> BoxFuture<'a, Result<Vec<(Key, Timestamp)>, Error>>;
    /// Has a shard run a program over the first rows of a range. An answer counts only after
    /// [`KvTxn::accept`]; without one, whatever the reason, a scan reads those rows.
    fn compute(&self, range: KeyRange, program: Bytes) -> BoxFuture<'static, Option<Offer>>;
    /// The snapshot, for [`crate::KvStore::begin_reader`]. `None`: no such read would be accepted now.
    fn lend_snapshot(&self) -> Option<ReadAs>;
    /// Of such a reader: ranges that cover all that it has read since the last call.
    fn take_covered(&mut self) -> Vec<Covered>;
    /// Takes keys as if their rows, or these columns of them, had been scanned now. False: the snapshot has
    /// moved, or the transaction has written there.
    fn accept<'a>(
        &'a mut self,
        covered: &'a Covered,
        columns: Option<Columns>,
    ) -> BoxFuture<'a, Result<bool, Error>>;

    // Locks and validation.

    /// Claims a unique key in order to insert it. It waits for who inserts, updates or deletes the key.
    /// Several claims are announced with [`Lock::Delete`].
    fn claim<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Claim, Error>>;
    /// Looks at the present state of all these keys at once. It waits for no lock and leaves none, and
    /// nothing is validated for it.
    fn probe<'a>(&'a mut self, keys: &'a [Key]) -> BoxFuture<'a, Result<Vec<Probed>, Error>>;
    /// Keeps the keys of its reads and pins out of all logs. COMMIT validates them by requests of their own,
    /// also in the shards that it writes to.
    fn validate_apart(&mut self);
    /// Takes a row's lock without reading the row. It orders who waits for whom; nothing is validated for it.
    fn queue_for<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>>;
    /// The same for a caller that does not depend on the wait, so that the request may be postponed.
    fn lock_soon<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>>;
    /// Takes these locks and then the exclusive lock of `key`, and reads that, all in one round and without waiting for a
    /// holder. It is [`Read::Newest`] for a row that has not changed since the snapshot. `None`: it has, or a lock was
    /// not free. Some of the first locks may be held then, but not that of `key`, which must not be held before.
    fn try_lock_all<'a>(
        &'a mut self,
        locks: &'a [(Key, Lock)],
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Found>, Error>>;
    /// Takes the exclusive lock of a key that no other transaction uses. In the same step it lists the keys
    /// in a range around it that others hold so. Of two such calls, only the later one sees the other. Like
    /// all locks this proves nothing: the list may be incomplete.
    fn lock_and_list<'a>(
        &'a mut self,
        key: &'a [u8],
        range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>>;
    /// Says what may be put off from now on. [`KvTxn::take_postponed_locks`] must come before any change, or else a
    /// rollback of what ran meanwhile must follow.
    fn allow_deferral(&mut self, deferral: Deferral);
    /// Would the lock of this key be postponed, if its row has been read ahead?
    fn postpones_lock(&self, key: &[u8]) -> bool;
    /// Requests the locks that were postponed, and waits for their holders. At READ COMMITTED it ends a shared snapshot,
    /// and fails rather than wait. It also fails if an earlier operation did for that reason, and in no other case.
    fn take_postponed_locks(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// Does it hold a lock on this key, in any mode? With very many locks it may say so wrongly.
    fn holds_lock(&self, key: &[u8]) -> bool;
    /// Releases the lock on a key and forgets the read of it. The transaction must have no write of the key,
    /// and none that depends on its value.
    fn release(&mut self, key: &[u8]);
    /// Lowers the lock on a key, if it is held. What was read under it is still validated.
    fn downgrade(&mut self, key: &[u8], to: fn(LockMode) -> LockMode);
    /// Counts a range as scanned at the present snapshot. For a caller that has peeked at other keys, which
    /// every write that matters to it writes too.
    fn depend_on(&mut self, range: KeyRange) -> Result<(), Error>;
    /// Has COMMIT validate a range at every isolation level: the writes commit only if nobody else has
    /// written there (deletions of absent keys count) above this timestamp. A rollback to an earlier
    /// savepoint undoes it.
    fn pin_since(&mut self, range: KeyRange, since: Timestamp) -> Result<(), Error>;

    // Writes.

    /// Buffers a write. It is sent only at commit.
    fn write(&mut self, key: Key, write: Write) -> Result<(), Error>;
    /// The id for a new row of a table without a primary key, whose sequence has given this number. If the
    /// table is spread, the id lies in a shard that the transaction has written to ([`crate::row_ids`]).
    fn row_id(&mut self, table: u32, number: i64) -> i64;
    /// Would [`Write::Edit`] save a round trip for this key? Only if another node leads it.
    fn takes_edit(&self, key: &[u8]) -> bool;
    /// Appends an entry, whose first byte is not 0, to the transaction's journal. That is a list which commits
    /// with the writes. A rollback to a savepoint shortens it. Each `part` lies under the key that its first call
    /// gives; `None` stands for the part of the last entry, or else for part 0.
    fn journal(&mut self, part: Option<u64>, key: &dyn Fn() -> Key, entry: &[u8]) -> Result<(), Error>;
    /// Sets what a reader of the journal learns before its entries. Without entries so far, it does nothing.
    fn label_journal(&mut self, label: Bytes);
    /// Frees the rows and the writes of a temporary table that no rollback can bring back. Reads of it fail from now on.
    fn discard_temporary(&mut self, table_id: u32) -> BoxFuture<'_, Result<(), Error>>;
    /// Has it written or deleted the key after the mark? Hidden writes count.
    fn has_written(&mut self, key: &[u8], since: Savepoint) -> Result<bool, Error>;
    /// Bytes buffered so far.
    fn buffered_bytes(&self) -> usize;
    /// Marks the buffer, for [`KvTxn::hide`]. Unlike a savepoint, it costs nothing for each later lock.
    fn mark(&mut self) -> Savepoint;
    /// Reads do not see what was written since the mark, until [`KvTxn::show`] or the next write: what a
    /// subquery of the statement that writes must read.
    fn hide(&mut self, since: Savepoint);
    /// Reads see all writes again.
    fn show(&mut self);

    // Savepoints and the end.

    /// Marks the buffer and the locks, for [`KvTxn::rollback_to`].
    fn savepoint(&mut self) -> Savepoint;
    /// Drops the writes, locks and pins since the mark. Reads stay in the read set. A read or lock that ended
    /// with a conflict or a deadlock counts as abandoned: the transaction goes on at its snapshot, and COMMIT
    /// validates as always.
    fn rollback_to(&mut self, savepoint: Savepoint);
    /// Forgets all reads, writes and savepoints, and takes a new snapshot at this level. Row locks stay. Only
    /// for transactions at [`Snapshot::Now`] that have not staged, and of which no client has seen anything.
    fn restart(&mut self, isolation: Isolation);
    /// Waits until the pinned keys among its writes so far are in their place, which can take seconds. A
    /// commit does that too, but perhaps under locks that others need.
    fn place_writes(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// Writes a large transaction's rows ahead of its commit, which takes as long as it takes; the commit
    /// after it is short. Nothing but [`KvTxn::commit`] and a rollback may follow. A future that is
    /// dropped leaves a transaction that can only be rolled back. Without effect on a small one.
    fn stage(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// Commits: durable at a quorum when it returns. The commit goes on in the background if the future is
    /// dropped. A transaction without writes and locks returns at once (R8).
    fn commit(self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, Error>>;
}

/// Short forms of the everyday requests.
impl dyn KvTxn + '_ {
    /// The value that [`Read::LockKey`] finds.
    #[inline]
    pub fn get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> Get<'a> {
        Get(self.read(key, Read::LockKey(lock)))
    }

    /// The value that [`Read::Newest`] finds.
    pub fn get_newest<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> Get<'a> {
        Get(self.read(key, Read::Newest(lock)))
    }

    /// The value at the snapshot, with [`Validate::Nothing`].
    pub fn peek<'a>(&'a mut self, key: &'a [u8]) -> Get<'a> {
        Get(self.read(key, Read::Unlocked(Validate::Nothing)))
    }

    /// [`KvTxn::read_range`] with [`Validate::Rows`].
    pub fn scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        self.read_range(range, options, Validate::Rows)
    }

    /// [`KvTxn::read_range`] with [`Validate::Nothing`].
    pub fn peek_scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        self.read_range(range, options, Validate::Nothing)
    }

    /// [`KvTxn::scan_newest`] for one range.
    pub fn peek_scan_newest<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Page, Timestamp), Error>> {
        let scan = self.scan_newest(std::slice::from_ref(range), options);
        Box::pin(async { scan.await.map(|(mut pages, since)| (pages.swap_remove(0), since)) })
    }

    /// Buffers a [`Write::Value`].
    #[inline]
    pub fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        self.write(key, Write::Value(value))
    }

    /// Buffers a [`Write::Entry`].
    #[inline]
    pub fn put_entry(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        self.write(key, Write::Entry(value))
    }

    /// See [`StatementSnapshot::uncertain_to`].
    #[inline]
    pub fn uncertain_to(&self) -> Timestamp {
        self.statement().uncertain_to
    }

    /// Discards the writes and releases the locks.
    pub fn rollback(self: Box<Self>) {}
}

/// A read of which only the value is wanted.
#[must_use = "nothing is read unless it is awaited"]
pub struct Get<'a>(BoxFuture<'a, Result<Found, Error>>);

impl Future for Get<'_> {
    type Output = Result<Option<Value>, Error>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx).map_ok(|found| found.value)
    }
}
