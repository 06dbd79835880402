//! Requests for row locks at the leaseholder: the lock table grants them, and the answer says whether the row has changed.
//!
//! A request that fails holds nothing new, or what it holds is given back by its transaction (X3).

use std::time::Duration;

use isochrone_base::{Key, KeyRange, NodeId, Timestamp, TxnId, bank, version};
use isochrone_storage::mvcc;

use crate::api::{BoxFuture, Error, Latest, LockIf, LockMode, Locked, LockedRow, ReadAs, Seen, ShardClient};
use crate::locks::{MovedLock, Owner, TryLock};
use crate::reads::read::{Step, storage};
use crate::service::{LocalShards, ready};
use crate::shard::Shard;
use crate::writes::pending_writes::PendingWrite;

impl LocalShards {
    /// [`crate::api::ShardClient::lock`] for a transaction that another node may coordinate.
    pub fn lock_for<'a>(
        &'a self,
        owner: Owner,
        key: &'a [u8],
        mode: LockMode,
        read_ts: Timestamp,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Locked, Error>> {
        self.lock_then(
            owner,
            key,
            (mode, wait_max),
            read_ts,
            |_| None,
            move |shard, waited, _| {
                Ok(Locked { waited: shard.moved_since(owner.txn, key, read_ts)? || waited })
            },
        )
    }

    /// [`crate::api::ShardClient::lock_and_read`] for a transaction that another node may coordinate.
    pub fn lock_and_read_for<'a>(
        &'a self,
        gateway: NodeId,
        who: ReadAs,
        key: &'a [u8],
        mode: LockMode,
        only_if: LockIf,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<LockedRow, Error>> {
        let txn = who.txn;
        let unwanted = move |shard: &Shard| {
            let row = match only_if {
                LockIf::Always => return None,
                LockIf::Absent if self.locks().is_being_written(txn, key) => return None,
                LockIf::Present | LockIf::Absent => shard.get(who, key),
            };
            match row {
                Ok(Step::Done(row)) if !only_if.wants(row.as_ref()) => {
                    Some(ready(Ok(LockedRow::Newest(row))))
                }
                Ok(Step::Done(Some(_))) if only_if == LockIf::Present => Some(self.lock_then(
                    Owner { txn, gateway },
                    key,
                    (mode, wait_max),
                    who.ts,
                    |_| None,
                    move |shard, _, _| {
                        shard.still_grants(&shard.lock())?;
                        Ok(shard.latest(who, key, self.locks().had_deleter(key)))
                    },
                )),
                Ok(Step::Blocked(_)) if shard.has_undecided_write(txn, key) => None,
                Ok(Step::Blocked(_)) if bank::has("lease-wait-taken-for-a-writer") => None,
                // The shard has been idle, or its lease is new. A read of its own waits until it can serve.
                Ok(Step::Limit(_) | Step::Blocked(_)) => Some(Box::pin(async move {
                    self.get(ReadAs { uncertain_to: who.ts, ..who }, key).await?;
                    self.lock_and_read_for(gateway, who, key, mode, only_if, wait_max).await
                }) as BoxFuture<'a, _>),
                _ => None,
            }
        };
        self.lock_then(
            Owner { txn, gateway },
            key,
            (mode, wait_max),
            who.ts,
            unwanted,
            move |shard, waited, before| {
                if !waited && let Some(row) = shard.get_if_newest(who, key, who.ts) {
                    if !only_if.wants(row.as_ref()) {
                        self.locks().restore(txn, key, before);
                    }
                    return Ok(LockedRow::Newest(row));
                }
                Ok(match shard.moved_since(txn, key, who.ts)? || waited {
                    true => shard.latest(who, key, false),
                    false => LockedRow::Unread(Locked { waited: false }),
                })
            },
        )
    }

    /// `instead` may answer in place of a wait. `answer` is called under the lock, and told whether that was waited for, and
    /// the mode that was held before. If it fails, the lock goes back to that mode.
    fn lock_then<'a, T: Send + 'a>(
        &'a self,
        owner: Owner,
        key: &'a [u8],
        (mode, wait_max): (LockMode, Duration),
        read_ts: Timestamp,
        instead: impl FnOnce(&Shard) -> Option<BoxFuture<'a, Result<T, Error>>> + Send + 'a,
        answer: impl FnOnce(&Shard, bool, Option<LockMode>) -> Result<T, Error> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Error>> {
        let txn = owner.txn;
        let look = |s: &Shard| {
            let g = s.lock();
            s.admits_locks(&g, key).map(|admits| (admits, g.awaited_by_lock(key, mode).is_some()))
        };
        let ((admits, is_unresolved), shard) =
            match self.heard(self.shard_of(key).and_then(|s| Ok((look(&s)?, s)))) {
                Ok(found) => found,
                // What stands in the lock table belongs to an earlier leadership.
                Err(e) => return ready(Err(e)),
            };
        if !admits {
            return Box::pin(async move {
                self.await_admission(key).await?;
                self.lock_then(owner, key, (mode, wait_max), read_ts, instead, answer).await
            });
        }
        let (tried, before) = self.locks().try_lock_from(owner, key, mode);
        let after = move |waited| {
            self.heard(self.shard_of(key).and_then(|shard| answer(&shard, waited, before)))
                .inspect_err(|_| self.locks().restore(txn, key, before))
        };
        match tried {
            TryLock::Granted if wait_max.is_zero() && shard.written_by_other(txn, key, read_ts) => {
                self.locks().restore(txn, key, before);
                ready(Err(Error::LockTimeout(Duration::ZERO)))
            }
            TryLock::Granted | TryLock::AlreadyGranted if is_unresolved => Box::pin(async move {
                self.await_resolution(key, mode).await;
                after(false)
            }),
            TryLock::Granted | TryLock::AlreadyGranted => ready(after(false)),
            TryLock::Busy => match instead(&shard) {
                Some(answer) => answer,
                None if wait_max.is_zero() => ready(Err(Error::LockTimeout(Duration::ZERO))),
                None => Box::pin(async move {
                    let now = self.shards.clock.latest();
                    after(self.locks().lock(owner, key, mode, wait_max, now).await?)
                }),
            },
        }
    }

    /// [`crate::api::ShardClient::lock_many`] for a transaction that another node may coordinate.
    pub fn lock_many_for<'a>(
        &'a self,
        owner: Owner,
        keys: &'a [Key],
        mode: LockMode,
        read_ts: Timestamp,
        escalate: bool,
    ) -> BoxFuture<'a, Result<Vec<Locked>, Error>> {
        let Some(first) = keys.first() else { return ready(Ok(Vec::new())) };
        self.when_admitted(first, move |shard| {
            let keys = {
                let g = shard.lock();
                let is_ready =
                    |key: &&Key| g.repl.ranges.contains(key) && g.awaited_by_lock(key, mode).is_none();
                &keys[..keys.iter().take_while(is_ready).count()]
            };
            let granted = match escalate {
                true => self.locks().try_lock_span(owner, keys, mode),
                false => keys
                    .iter()
                    .take_while(|key| self.locks().try_lock(owner, key, mode) != TryLock::Busy)
                    .count(),
            };
            let keys = &keys[..granted];
            // If it cannot be told, each row is asked for by itself.
            Ok(shard
                .each_moved_since(owner.txn, keys, read_ts)
                .unwrap_or_else(|_| vec![Locked { waited: true }; keys.len()]))
        })
    }

    /// [`crate::api::ShardClient::lock_and_list`] for a transaction that another node may coordinate.
    pub fn lock_and_list_for<'a>(
        &'a self,
        owner: Owner,
        key: &'a [u8],
        range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        self.when_admitted(key, move |shard| {
            let listed = self.locks().lock_and_list(owner, key, range)?;
            self.heard(shard.still_grants(&shard.lock()))?;
            Ok(listed)
        })
    }

    /// Runs `grant` as soon as the shard of a key admits requests for locks (LR1, LR2).
    fn when_admitted<'a, T: Send + 'a>(
        &'a self,
        key: &'a [u8],
        grant: impl FnOnce(&Shard) -> Result<T, Error> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Error>> {
        let admits = |s: &Shard| s.admits_locks(&s.lock(), key);
        match self.heard(self.shard_of(key).and_then(|s| Ok((admits(&s)?, s)))) {
            Ok((true, shard)) => ready(grant(&shard)),
            Ok((false, _)) => Box::pin(async move {
                self.await_admission(key).await?;
                self.when_admitted(key, grant).await
            }),
            Err(e) => ready(Err(e)),
        }
    }

    /// Takes over the locks of the shard that holds this key, from its leader (LH1).
    pub fn adopt_locks(&self, key: &[u8], locks: &[MovedLock]) {
        // The next tick would forget the new locks with those of an earlier leadership.
        if let Some(shard) = self.shards.of_key(key) {
            shard.forget_lost_locks(self.locks());
        }
        self.locks().adopt(locks);
    }
}

impl Shard {
    /// Has somebody else prepared a write of this key, or is about to? A prepare that the reader waits for anyway (R4) does not count:
    /// it may be of a commit that was answered before the reader began.
    fn written_by_other(&self, txn: TxnId, key: &[u8], read_ts: Timestamp) -> bool {
        let is_past = |by: &PendingWrite| matches!(by, PendingWrite::Prepared(_)) && by.p() <= read_ts;
        self.lock().pending_write_on(key, txn, |by| by.is_undecided() && !is_past(by)).is_some()
    }

    fn has_undecided_write(&self, txn: TxnId, key: &[u8]) -> bool {
        self.lock().pending_write_on(key, txn, PendingWrite::is_undecided).is_some()
    }

    /// A read whose window has no end, so that any newer version refuses it (R5, S6). `None`: a lock and a read of their own say why.
    fn get_if_newest(&self, who: ReadAs, key: &[u8], ts: Timestamp) -> Option<Option<Seen>> {
        // A reader would pass a staged write.
        if self.has_undecided_write(who.txn, key) {
            return None;
        }
        match self.get(ReadAs { ts, uncertain_to: Timestamp::MAX, observed: Timestamp::MIN, ..who }, key) {
            Ok(Step::Done(row)) => Some(row),
            _ => None,
        }
    }

    /// The answer for a row that was waited for or has changed. With the row in it, the holder of a hot row saves
    /// a round trip.
    fn latest(&self, who: ReadAs, key: &[u8], awaited_deleter: bool) -> LockedRow {
        if self.engine.version().has(version::LATEST_ROWS)
            && let at = self.clock.now().max(who.ts)
            && let Some(row) = self.get_if_newest(who, key, at)
        {
            return LockedRow::Latest(Latest { row, at, awaited_deleter });
        }
        if awaited_deleter { LockedRow::Awaited } else { LockedRow::Unread(Locked { waited: true }) }
    }

    /// Has a lock's reader to look again: is something newer there, or about to be? (R5, last sentence.)
    fn moved_since(&self, txn: TxnId, key: &[u8], read_ts: Timestamp) -> Result<bool, Error> {
        {
            let g = self.lock();
            self.still_grants(&g)?;
            if g.pending_write_on(key, txn, |by| !by.is_visible_at(read_ts)).is_some() {
                return Ok(true);
            }
        }
        Ok(mvcc::newest_ts(&*self.engine, key).map_err(storage)?.is_some_and(|ts| ts > read_ts))
    }

    /// The same for many keys.
    fn each_moved_since(&self, txn: TxnId, keys: &[Key], read_ts: Timestamp) -> Result<Vec<Locked>, Error> {
        let mut all: Vec<Locked> = {
            let g = self.lock();
            self.still_grants(&g)?;
            let is_newer = |by: &PendingWrite| !by.is_visible_at(read_ts);
            keys.iter()
                .map(|key| Locked { waited: g.pending_write_on(key, txn, is_newer).is_some() })
                .collect()
        };
        let mut versions = mvcc::Newest::of(&*self.engine, keys.iter().map(Vec::as_slice));
        for (key, locked) in keys.iter().zip(&mut all) {
            locked.waited |= versions.ts(key).map_err(storage)? > Some(read_ts);
        }
        Ok(all)
    }
}
