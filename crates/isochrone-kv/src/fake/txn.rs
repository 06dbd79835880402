//! A transaction of the fake store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, KeyRange, Timestamp, TxnId, Value};

use super::Shared;
use super::state::State;
use crate::buffer::{WriteBuffer, covered, range_of};
use crate::{
    BoxFuture, Claim, ColumnReads, Columns, Conflict, Error, Isolation, KvTxn, Lock, LockMode, Page,
    Savepoint, ScanOptions, Snapshot, StatementSnapshot, TxnOptions,
};

pub(super) struct FakeTxn {
    shared: Arc<Shared>,
    id: TxnId,
    options: TxnOptions,
    read_ts: Timestamp,
    buffer: WriteBuffer,
    points: BTreeMap<Key, Timestamp>,
    spans: Vec<(KeyRange, Timestamp)>,
    by_column: ColumnReads,
    locked: BTreeSet<Key>,
    pins: Vec<(KeyRange, Timestamp)>,
    /// What a rollback undoes, in order: a lock with the mode that was held before, or else a pin.
    taken: Vec<Option<(Key, Option<LockMode>)>>,
    found_newer: bool,
    awaited_deleter: bool,
}

impl FakeTxn {
    pub fn new(shared: Arc<Shared>, id: TxnId, options: TxnOptions, read_ts: Timestamp) -> FakeTxn {
        FakeTxn {
            shared,
            id,
            options,
            read_ts,
            buffer: WriteBuffer::default(),
            points: BTreeMap::new(),
            spans: Vec::new(),
            by_column: ColumnReads::default(),
            locked: BTreeSet::new(),
            pins: Vec::new(),
            taken: Vec::new(),
            found_newer: false,
            awaited_deleter: false,
        }
    }

    fn seen(&self, key: &[u8]) -> Option<Timestamp> {
        let spans = self.spans.iter().filter(|(r, _)| r.contains(key)).map(|(_, ts)| *ts);
        self.points
            .get(key)
            .copied()
            .into_iter()
            .chain(spans)
            .max()
            .or_else(|| self.by_column.first_read(key))
    }

    /// R45.
    fn compare(&self, state: &State) -> Result<(), Error> {
        let mut reads = self.by_column.all_but(|_| false);
        match reads.find(|(range, read)| state.columns_changed(range, self.read_ts, read.columns)) {
            Some((range, _)) => Err(Error::Serialization(Conflict::ReadChanged(range.start))),
            None => Ok(()),
        }
    }

    fn scan_page(&mut self, range: &KeyRange, options: ScanOptions, columns: Option<Columns>) -> Page {
        let mut range = range.clone();
        loop {
            let page = self.shared.lock().scan(&range, self.read_ts, options);
            let page = self.buffer.overlay(&range, page, options);
            let read = covered(&range, page.rest.as_ref(), options.reverse);
            let whole = match columns.filter(|_| self.options.isolation == Isolation::Serializable) {
                Some(columns) => self.by_column.add_span(read, page.rows.len(), self.read_ts, columns),
                None => Some(read),
            };
            match (whole, self.spans.last_mut()) {
                (None, _) => {}
                (Some(read), Some((last, ts)))
                    if *ts == self.read_ts && !last.end.is_empty() && last.end == read.start =>
                {
                    last.end = read.end;
                }
                (Some(read), _) => self.spans.push((read, self.read_ts)),
            }
            match (page.rows.is_empty(), &page.rest) {
                (true, Some(rest)) => range = rest.clone(),
                _ => return page,
            }
        }
    }

    fn validate(&self, state: &State) -> Result<(), Error> {
        for key in self.buffer.history().map(|(key, _)| key).chain(self.locked.iter().map(Vec::as_slice)) {
            if self.seen(key).is_some_and(|seen| state.newest(key) > seen) {
                return Err(Error::Serialization(Conflict::Updated(key.to_vec())));
            }
        }
        let fail = |key: &Key| Err(Error::Serialization(Conflict::ReadChanged(key.clone())));
        if let Some((range, _)) = self.pins.iter().find(|(range, seen)| state.changed(range, *seen)) {
            return fail(&range.start);
        }
        if self.options.isolation == Isolation::Serializable {
            for (key, seen) in &self.points {
                if state.newest(key) > *seen {
                    return fail(key);
                }
            }
            for (range, seen) in &self.spans {
                if state.changed(range, *seen) {
                    return fail(&range.start);
                }
            }
        }
        self.compare(state)
    }

    /// The mode in which it holds a key.
    fn held(&self, key: &[u8]) -> Option<LockMode> {
        self.shared.lock().locks.get(key)?.get(&self.id).copied()
    }

    /// Lowers a lock to this mode, or releases it.
    fn restore_lock(&mut self, key: &[u8], mode: Option<LockMode>) {
        let mut state = self.shared.lock();
        if let Some(holders) = state.locks.get_mut(key) {
            match mode {
                Some(mode) => _ = holders.entry(self.id).and_modify(|held| *held = mode),
                None => _ = holders.remove(&self.id),
            }
            if holders.is_empty() {
                state.locks.remove(key);
            }
        }
        if mode <= Some(LockMode::KeyShare) {
            self.locked.remove(key);
        }
        self.shared.unlocked.notify_waiters();
    }

    /// Moves the snapshot to the present, if everything that was read is still so.
    fn move_up(&mut self) -> Result<(), Error> {
        let mut state = self.shared.lock();
        let points = self.points.iter().filter(|(key, seen)| state.newest(key) > **seen).map(|(key, _)| key);
        let spans = self.spans.iter().filter(|(range, seen)| state.changed(range, *seen));
        if let Some(key) = points.chain(spans.map(|(range, _)| &range.start)).next() {
            return Err(Error::Serialization(Conflict::ReadChanged(key.clone())));
        }
        self.compare(&state)?;
        self.read_ts = state.tick();
        Ok(())
    }

    async fn lock(&mut self, key: &[u8], mode: LockMode, wait_max: Duration) -> Result<(), Error> {
        if self.options.read_only {
            return Err(Error::ReadOnly);
        }
        let mut timeout: BoxFuture<'static, ()> = match &self.shared.timer {
            Some(timer) => timer.sleep(wait_max),
            None => Box::pin(std::future::pending()),
        };
        loop {
            let notified = self.shared.unlocked.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            {
                let mut state = self.shared.lock();
                state.waits.remove(&self.id);
                if state.blockers(self.id, key, mode).next().is_none() {
                    let before = state.locks.get(key).and_then(|holders| holders.get(&self.id)).copied();
                    if mode != LockMode::Probe && !mode.is_implied_by(before) {
                        state.locks.entry(key.to_vec()).or_default().insert(self.id, mode.on_top_of(before));
                        self.taken.push(Some((key.to_vec(), before)));
                    }
                    return Ok(());
                }
                if wait_max.is_zero() {
                    return Err(Error::LockTimeout(wait_max));
                }
                if state.deadlocks(self.id, key, mode) {
                    return Err(Error::Deadlock);
                }
                state.waits.insert(self.id, (key.to_vec(), mode));
                self.awaited_deleter |= state.locks[key].values().any(|held| *held >= LockMode::Update);
            }
            tokio::select! {
                biased;
                () = &mut notified => {}
                () = &mut timeout => {
                    self.shared.lock().waits.remove(&self.id);
                    return Err(Error::LockTimeout(wait_max));
                }
            }
        }
    }

    /// `only_rows`: as [`KvTxn::lock_row`].
    async fn get_locked(
        &mut self,
        key: &[u8],
        lock: Lock,
        wait_max: Duration,
        only_rows: bool,
    ) -> Result<Option<Value>, Error> {
        let (own, held) = (self.buffer.get(key).cloned(), self.held(key));
        (self.found_newer, self.awaited_deleter) = (false, false);
        let old = self.shared.lock().get(key, self.read_ts);
        let Some(mode) =
            lock.mode().filter(|_| self.options.read_only || !only_rows || own.is_some() || old.is_some())
        else {
            if own.is_none() && lock == Lock::None {
                let seen = self.points.entry(key.to_vec()).or_insert(self.read_ts);
                *seen = self.read_ts.max(*seen);
            }
            return Ok(own.unwrap_or(old));
        };
        self.lock(key, mode, wait_max).await?;
        if let Some(own) = own {
            return Ok(own);
        }
        let (now, changed) = {
            let mut state = self.shared.lock();
            (state.tick(), state.newest(key) > self.read_ts)
        };
        self.found_newer = changed;
        let mut value = self.shared.lock().get(key, now);
        let is_serializable = self.options.isolation == Isolation::Serializable;
        let minds_changes = mode > LockMode::KeyShare || is_serializable;
        match (self.options.isolation, &value) {
            _ if !changed => {}
            (Isolation::Serializable, _) => self.move_up()?,
            (Isolation::ReadCommitted, _) if self.awaited_deleter => {}
            (_, Some(_)) if !minds_changes && old.is_some() => value = old,
            (Isolation::ReadCommitted, _) => {}
            (_, Some(_)) => return Err(Error::Serialization(Conflict::Updated(key.to_vec()))),
            (_, None) if old.is_some() => return Err(Error::Serialization(Conflict::Deleted(key.to_vec()))),
            (_, None) => {}
        }
        if value.is_none() && only_rows {
            self.restore_lock(key, held);
        } else if minds_changes {
            self.locked.insert(key.to_vec());
            self.points.insert(key.to_vec(), now);
        }
        Ok(value)
    }

    async fn claim_key(&mut self, key: &[u8]) -> Result<Claim, Error> {
        match self.buffer.get(key) {
            Some(Some(value)) => return Ok(Claim::Taken { value: value.clone(), after_snapshot: false }),
            Some(None) if self.held(key) == Some(LockMode::Delete) => return Ok(Claim::Free),
            _ => {}
        }
        let (held, is_own) = (self.held(key), self.buffer.get(key).is_some());
        let exists = !is_own && self.shared.lock().get(key, Timestamp::MAX).is_some();
        let is_serializable = self.options.isolation == Isolation::Serializable;
        if exists {
            self.lock(key, LockMode::Probe, self.options.lock_wait_max).await?;
        }
        if is_own || self.shared.lock().get(key, Timestamp::MAX).is_none() {
            self.lock(key, LockMode::Delete, self.options.lock_wait_max).await?;
        }
        let now = self.shared.lock().tick();
        let Some(value) = self.shared.lock().get(key, now).filter(|_| !is_own) else {
            self.locked.insert(key.to_vec());
            let seen = self.seen(key).filter(|_| is_serializable);
            self.points.insert(key.to_vec(), seen.unwrap_or(now));
            return Ok(Claim::Free);
        };
        self.restore_lock(key, held);
        if is_serializable {
            if self.shared.lock().newest(key) > self.read_ts {
                self.move_up()?;
            }
            self.points.insert(key.to_vec(), self.read_ts);
        }
        Ok(Claim::Taken { value, after_snapshot: self.shared.lock().newest(key) > self.read_ts })
    }
}

impl Drop for FakeTxn {
    fn drop(&mut self) {
        self.shared.finish(self.id);
    }
}

impl KvTxn for FakeTxn {
    fn id(&self) -> TxnId {
        self.id
    }

    fn read_ts(&self) -> Timestamp {
        self.read_ts
    }

    fn begin_statement(&mut self) {
        if self.options.isolation == Isolation::ReadCommitted && self.options.snapshot == Snapshot::Now {
            self.read_ts = self.shared.lock().tick();
        }
    }

    fn resume_statement(&mut self, snapshot: StatementSnapshot) {
        if self.options.isolation == Isolation::ReadCommitted {
            self.read_ts = snapshot.read_ts;
        }
    }

    fn refresh(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.begin_statement();
            if self.options.isolation == Isolation::ReadCommitted { Ok(()) } else { self.move_up() }
        })
    }

    fn restart(&mut self, isolation: Isolation) {
        (self.buffer, self.points, self.spans, self.by_column) = Default::default();
        self.options.isolation = isolation;
        self.read_ts = self.shared.lock().tick();
    }

    fn set_max_ts(&mut self, max_ts: Timestamp) {
        self.options.max_ts = max_ts;
    }

    fn get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(self.get_locked(key, lock, self.options.lock_wait_max, false))
    }

    fn get_columns<'a>(
        &'a mut self,
        key: &'a [u8],
        columns: Columns,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        let by_column = self.options.isolation == Isolation::Serializable
            && self.buffer.get(key).is_none()
            && self.by_column.add_point(key, self.read_ts, columns);
        if by_column { self.peek(key) } else { self.get(key, Lock::None) }
    }

    fn lock_row<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        let only_rows = self.options.isolation != Isolation::Serializable;
        Box::pin(self.get_locked(key, lock, self.options.lock_wait_max, only_rows))
    }

    fn get_newest<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            self.queue_for(key, lock).await?;
            if let Some(own) = self.buffer.get(key) {
                return Ok(own.clone());
            }
            let mut state = self.shared.lock();
            let now = state.tick();
            self.found_newer = state.newest(key) > self.read_ts;
            if lock > Lock::KeyShare {
                self.locked.insert(key.to_vec());
                self.points.insert(key.to_vec(), now);
            }
            Ok(state.get(key, now))
        })
    }

    fn claim<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Claim, Error>> {
        Box::pin(self.claim_key(key))
    }

    fn try_get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(self.get_locked(key, lock, Duration::ZERO, true))
    }

    fn deletions<'a>(
        &'a mut self,
        range: &'a KeyRange,
        after: Timestamp,
    ) -> BoxFuture<'a, Result<Vec<(Key, Timestamp)>, Error>> {
        let mut found = Vec::new();
        if self.has_version(isochrone_base::version::CONCURRENCY) {
            for (key, versions) in range_of(&self.shared.lock().rows, range) {
                let deleted = versions.iter().filter(|(ts, value)| *ts > after && value.is_none());
                found.extend(deleted.map(|(ts, _)| (key.clone(), *ts)));
            }
        }
        Box::pin(std::future::ready(Ok(found)))
    }

    fn peek<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        let own = self.buffer.get(key).cloned();
        let value = own.unwrap_or_else(|| self.shared.lock().get(key, self.read_ts));
        Box::pin(std::future::ready(Ok(value)))
    }

    fn peek_scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        let page = self.shared.lock().scan(range, self.read_ts, options);
        Box::pin(std::future::ready(Ok(self.buffer.overlay(range, page, options))))
    }

    fn queue_for<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(mode) = lock.mode() else { return Ok(()) };
            self.lock(key, mode, self.options.lock_wait_max).await
        })
    }

    fn lock_and_list<'a>(
        &'a mut self,
        key: &'a [u8],
        range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        let mut state = self.shared.lock();
        state.locks.entry(key.to_vec()).or_default().insert(self.id, LockMode::Update);
        self.taken.push(Some((key.to_vec(), None)));
        let is_listed = |key: &&Key| {
            range.contains(key) && state.blockers(self.id, key, LockMode::KeyShare).next().is_some()
        };
        Box::pin(std::future::ready(Ok(Vec::from_iter(state.locks.keys().filter(is_listed).cloned()))))
    }

    fn peek_scan_newest<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Page, Timestamp), Error>> {
        let now = self.shared.lock().tick();
        let page = self.shared.lock().scan(range, now, options);
        Box::pin(std::future::ready(Ok((self.buffer.overlay(range, page, options), now))))
    }

    fn isolation(&self) -> Isolation {
        self.options.isolation
    }

    fn has_version(&self, since: u32) -> bool {
        since <= isochrone_base::version::OLDEST
            || !self.shared.upgrading.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn found_newer(&self) -> bool {
        self.found_newer
    }

    fn awaited_deleter(&self) -> bool {
        self.awaited_deleter
    }

    fn holds_lock(&self, key: &[u8]) -> bool {
        self.held(key).is_some()
    }

    fn pin_since(&mut self, range: KeyRange, since: Timestamp) -> Result<(), Error> {
        self.pins.push((range, since));
        self.taken.push(None);
        Ok(())
    }

    fn set_lock_wait_max(&mut self, wait_max: Duration) -> Duration {
        std::mem::replace(&mut self.options.lock_wait_max, wait_max)
    }

    fn scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        Box::pin(async move { Ok(self.scan_page(range, options, None)) })
    }

    fn scan_columns<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
        columns: Columns,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        Box::pin(async move { Ok(self.scan_page(range, options, Some(columns))) })
    }

    fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        if self.options.read_only {
            return Err(Error::ReadOnly);
        }
        self.buffer.put(key, value)
    }

    fn put_entry(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        if self.options.isolation != Isolation::Serializable && !self.locked.contains(&key) {
            self.points.insert(key.clone(), self.shared.lock().tick());
        }
        self.put(key, value)
    }

    fn has_written(&mut self, key: &[u8], since: Savepoint) -> Result<bool, Error> {
        Ok(self.buffer.last_write(key) > Some(since.writes))
    }

    fn buffered_bytes(&self) -> usize {
        self.buffer.bytes()
    }

    fn savepoint(&mut self) -> Savepoint {
        Savepoint { locks: self.taken.len(), ..self.buffer.savepoint() }
    }

    fn rollback_to(&mut self, savepoint: Savepoint) {
        self.buffer.rollback_to(savepoint);
        for taken in self.taken.split_off(savepoint.locks.min(self.taken.len())).into_iter().rev() {
            match taken {
                Some((key, before)) => self.restore_lock(&key, before),
                None => _ = self.pins.pop(),
            }
        }
    }

    fn release(&mut self, key: &[u8]) {
        self.points.remove(key);
        self.restore_lock(key, None);
    }

    fn downgrade(&mut self, key: &[u8], to: fn(LockMode) -> LockMode) {
        if let Some(held) = self.held(key) {
            self.restore_lock(key, Some(to(held)));
        }
    }

    fn hide(&mut self, since: Savepoint) {
        self.buffer.hide(since);
    }

    fn show(&mut self) {
        self.buffer.show();
    }

    fn commit(mut self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, Error>> {
        Box::pin(async move {
            let mut state = self.shared.lock();
            if self.buffer.is_empty() && self.locked.is_empty() {
                return Ok(self.read_ts);
            }
            self.validate(&state)?;
            let ts = state.tick();
            if ts > self.options.max_ts {
                return Err(Error::Serialization(
                    format!("commit timestamp {ts} is above {}", self.options.max_ts).into(),
                ));
            }
            let writes: BTreeMap<_, _> =
                self.buffer.take().into_entries().map(|(key, write)| (key, write.value)).collect();
            if !writes.is_empty() {
                state.write(writes, ts, Some(self.id));
            }
            drop(state);
            Ok(ts)
        })
    }

    fn rollback(self: Box<Self>) {}
}
