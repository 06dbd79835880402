//! A transaction of the fake store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, KeyRange, Timestamp, TxnId, Value};

use super::Shared;
use super::state::State;
use crate::buffer::{WriteBuffer, covered};
use crate::{
    BoxFuture, Error, Isolation, KvTxn, Lock, LockMode, Page, Savepoint, ScanOptions, Snapshot, TxnOptions,
};

pub(super) struct FakeTxn {
    shared: Arc<Shared>,
    id: TxnId,
    options: TxnOptions,
    read_ts: Timestamp,
    buffer: WriteBuffer,
    points: BTreeMap<Key, Timestamp>,
    spans: Vec<(KeyRange, Timestamp)>,
    locked: BTreeSet<Key>,
    pins: Vec<(KeyRange, Timestamp)>,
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
            locked: BTreeSet::new(),
            pins: Vec::new(),
        }
    }

    fn seen(&self, key: &[u8]) -> Option<Timestamp> {
        let spans = self.spans.iter().filter(|(r, _)| r.contains(key)).map(|(_, ts)| *ts);
        self.points.get(key).copied().into_iter().chain(spans).max()
    }

    fn validate(&self, state: &State) -> Result<(), Error> {
        let fail =
            |key: &[u8]| Err(Error::Serialization(format!("key {key:02x?} changed since it was read")));
        for key in self.buffer.history().map(|(key, _)| key).chain(self.locked.iter().map(Vec::as_slice)) {
            if self.seen(key).is_some_and(|seen| state.newest(key) > seen) {
                return fail(key);
            }
        }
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
        Ok(())
    }

    async fn lock(&mut self, key: &[u8], mode: LockMode, wait_max: Duration) -> Result<(), Error> {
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
                    let holders = state.locks.entry(key.to_vec()).or_default();
                    let held = holders.entry(self.id).or_insert(mode);
                    *held = mode.max(*held);
                    return Ok(());
                }
                if wait_max.is_zero() {
                    return Err(Error::LockTimeout(wait_max));
                }
                if state.deadlocks(self.id, key, mode) {
                    return Err(Error::Deadlock);
                }
                state.waits.insert(self.id, (key.to_vec(), mode));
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

    async fn get_locked(
        &mut self,
        key: &[u8],
        lock: Lock,
        wait_max: Duration,
    ) -> Result<Option<Value>, Error> {
        if let Some(mode) = lock.mode() {
            if self.options.read_only {
                return Err(Error::ReadOnly);
            }
            self.lock(key, mode, wait_max).await?;
            self.locked.insert(key.to_vec());
            let mut state = self.shared.lock();
            if state.newest(key) > self.read_ts {
                if self.options.isolation != Isolation::ReadCommitted
                    && !(wait_max.is_zero() && self.unchanged(&state))
                {
                    return Err(Error::Serialization("row changed since the snapshot was taken".to_string()));
                }
                self.read_ts = state.tick();
                if self.options.isolation != Isolation::ReadCommitted {
                    self.points.values_mut().for_each(|seen| *seen = self.read_ts);
                    self.spans.iter_mut().for_each(|(_, seen)| *seen = self.read_ts);
                }
            }
        }
        if let Some(own) = self.buffer.get(key) {
            return Ok(own.clone());
        }
        let value = self.shared.lock().get(key, self.read_ts);
        if value.is_none() && lock != Lock::None && wait_max.is_zero() {
            if let Some(holders) = self.shared.lock().locks.get_mut(key) {
                holders.remove(&self.id);
            }
            self.locked.remove(key);
            self.shared.unlocked.notify_waiters();
            return Ok(None);
        }
        self.points.insert(key.to_vec(), self.read_ts);
        Ok(value)
    }

    /// Is everything that was read still so?
    fn unchanged(&self, state: &State) -> bool {
        self.points.iter().all(|(key, seen)| state.newest(key) <= *seen)
            && self.spans.iter().all(|(range, seen)| !state.changed(range, *seen))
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

    fn resume_statement(&mut self, read_ts: Timestamp, _: Timestamp) {
        if self.options.isolation == Isolation::ReadCommitted {
            self.read_ts = read_ts;
        }
    }

    fn refresh(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut state = self.shared.lock();
            if self.options.isolation != Isolation::ReadCommitted && !self.unchanged(&state) {
                return Err(Error::Serialization("a row that was read has changed".to_string()));
            }
            self.read_ts = state.tick();
            Ok(())
        })
    }

    fn restart(&mut self, isolation: Isolation) {
        (self.buffer, self.points, self.spans) = Default::default();
        self.options.isolation = isolation;
        self.read_ts = self.shared.lock().tick();
    }

    fn set_max_ts(&mut self, max_ts: Timestamp) {
        self.options.max_ts = max_ts;
    }

    fn get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(self.get_locked(key, lock, self.options.lock_wait_max))
    }

    fn try_get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(self.get_locked(key, lock, Duration::ZERO))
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

    fn pin(&mut self, range: KeyRange) -> Result<(), Error> {
        self.pins.push((range, self.read_ts));
        Ok(())
    }

    fn set_lock_wait_max(&mut self, wait_max: Duration) {
        self.options.lock_wait_max = wait_max;
    }

    fn scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        Box::pin(async move {
            let mut range = range.clone();
            loop {
                let page = self.shared.lock().scan(&range, self.read_ts, options);
                let page = self.buffer.overlay(&range, page, options);
                let read = covered(&range, page.rest.as_ref(), options.reverse);
                match self.spans.last_mut() {
                    Some((last, ts))
                        if *ts == self.read_ts && !last.end.is_empty() && last.end == read.start =>
                    {
                        last.end = read.end;
                    }
                    _ => self.spans.push((read, self.read_ts)),
                }
                match (page.rows.is_empty(), &page.rest) {
                    (true, Some(rest)) => range = rest.clone(),
                    _ => return Ok(page),
                }
            }
        })
    }

    fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        if self.options.read_only {
            return Err(Error::ReadOnly);
        }
        self.buffer.put(key, value)
    }

    fn buffered_bytes(&self) -> usize {
        self.buffer.bytes()
    }

    fn savepoint(&mut self) -> Savepoint {
        self.buffer.savepoint()
    }

    fn rollback_to(&mut self, savepoint: Savepoint) {
        self.buffer.rollback_to(savepoint);
    }

    fn release(&mut self, key: &[u8]) {
        self.points.remove(key);
        self.locked.remove(key);
        self.shared.lock().locks.retain(|locked, holders| {
            holders.retain(|holder, _| locked != key || *holder != self.id);
            !holders.is_empty()
        });
        self.shared.unlocked.notify_waiters();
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
                return Err(Error::Serialization(format!(
                    "commit timestamp {ts} is above {}",
                    self.options.max_ts
                )));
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
