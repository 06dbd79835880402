//! The row locks that a transaction holds, their requests, and what a rollback to a savepoint undoes.
//!
//! Rows that were announced are locked in batches: one request locks those that follow, as far as nobody else
//! holds them. After an error they are locked one by one.
//!
//! Invariants
//!   X3  A key is in [`Locks`] before its lock is asked for, and every key there is unlocked once: by the
//!       commit, or when the transaction is dropped. Rows that a span holds are not there (LA3).
//!   X9  After a rollback, each lock has the mode that it had at the savepoint, and nothing is validated for
//!       a lock or pin that was undone. If the transaction had a span by then (LA3), all its locks stay,
//!       because the leaseholder cannot tell them from the span's.
//!   LA1  Locks are taken in the order that the statement announced, and none behind a row that has to be
//!        waited for. So statements that lock rows in the same order do not deadlock.
//!   LA2  A row is read at the snapshot in place of the present only if it had no newer version when it was
//!        locked.
//!   LA3  A transaction that holds very many locks has the leaseholder hold announced rows by a span, and
//!        keeps only the first key of each request (lock escalation). Others then wait for the rows in
//!        between too; nothing more is validated.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use isochrone_base::{Key, KeyRange, Timestamp, bank, version};
use isochrone_kv::key_map::KeyMap;
use isochrone_kv::{Error, Lock};
use isochrone_shard::api::{LockIf, LockMode, LockedRow, ReadAs, Seen};

use super::context::Context;
use super::older;
use crate::commit::unlock;
use crate::coordinator::not_committed;
use crate::readset::ReadSet;

/// Rows one transaction may lock one by one; the next lock answers [`Error::TooLarge`].
pub const LOCKS_MAX: usize = 4 << 20;
/// What a lock takes in memory beside its key, about: at the gateway, and in the leaseholder's table.
const LOCK_BYTES: usize = 192;
/// What an [`Undo`] takes in memory, about.
const UNDO_BYTES: usize = 96;
/// Keys that are kept of one announcement; the others are locked one by one.
const ANNOUNCED_KEYS_MAX: usize = 1_024;

/// The request for one lock.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub key: &'a [u8],
    pub mode: LockMode,
    /// With this, the answer may be the row, and then the lock is held only if the condition is met.
    pub reads: Option<LockIf>,
    pub wait_max: Duration,
}

/// What is known of a row when the request for its lock has ended.
pub(super) enum Granted {
    /// Its newest version, which is not above the timestamp of the request.
    Row(Option<Seen>),
    /// It has no version above that timestamp.
    Unchanged,
    /// Somebody else held it or has changed it. Its newest version may have come with the lock.
    Waited { latest: Option<(Option<Seen>, Timestamp)>, awaited_deleter: bool },
    /// No request was needed.
    Already,
}

#[derive(Default)]
pub(super) struct Locks {
    /// Asked for (X3), and the strongest mode granted.
    keys: KeyMap<Option<LockMode>>,
    /// The weakest mode in which a span holds rows that may have been changed (LA3).
    escalated: Option<LockMode>,
    announced: Announced,
    undo: UndoLog,
    /// Rows that were read under KEY SHARE below SERIALIZABLE (X11).
    pub key_shared: BTreeSet<Key>,
    /// The last row that another transaction held or had just changed.
    pub contended: Option<Key>,
}

/// The rows that are about to be locked.
#[derive(Default)]
struct Announced {
    mode: Option<LockMode>,
    keys: VecDeque<Key>,
    /// Of the first keys, which are locked.
    locked: VecDeque<LockedAhead>,
}

#[derive(Clone, Copy)]
struct LockedAhead {
    /// The snapshot above which the row had no version when it was locked.
    since: Option<Timestamp>,
    /// The mode that was held before.
    before: Option<LockMode>,
}

enum Undo {
    /// A lock was asked for. It was held in this mode before.
    Lock(Key, Option<LockMode>),
    /// A row was read under its lock for the first time.
    LockedRead(Key),
    Pin(KeyRange),
    /// The first span of rows that may be changed was asked for.
    Escalation,
}

/// It is kept from the first savepoint on, so a transaction without savepoints pays nothing.
#[derive(Default)]
struct UndoLog(Option<Vec<Undo>>);

impl UndoLog {
    fn push(&mut self, entry: impl FnOnce() -> Undo) {
        if let Some(entries) = &mut self.0 {
            entries.push(entry());
        }
    }
}

/// The mode in which a lock is asked for.
pub(super) fn mode_of(cx: &Context, lock: Lock) -> Option<LockMode> {
    let is_mistaken = lock == Lock::NoKeyUpdate && bank::has("locker-counts-as-writer");
    Some(older::lock_mode(cx, if is_mistaken { LockMode::Write } else { lock.mode()? }))
}

impl Locks {
    /// Was none asked for?
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Was this one asked for?
    pub fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    pub fn any_granted(&self) -> bool {
        self.keys.iter().any(|(_, mode)| mode.is_some())
    }

    pub fn granted(&self, key: &[u8]) -> Option<LockMode> {
        *self.keys.get(key)?
    }

    /// The mode in which a key is held, not counting a lock that was only taken ahead.
    pub fn held(&self, key: &[u8]) -> Option<LockMode> {
        self.locked_ahead(key).map_or_else(|| self.granted(key), |locked| locked.before)
    }

    /// Of a row that a batch has locked, and that was not asked for yet.
    fn locked_ahead(&self, key: &[u8]) -> Option<&LockedAhead> {
        let Announced { keys, locked, .. } = &self.announced;
        keys.iter().zip(locked).find(|(k, _)| *k == key).map(|(_, locked)| locked)
    }

    /// Is the key held, or may a span hold it?
    pub fn may_hold(&self, key: &[u8]) -> bool {
        self.escalated.is_some() || self.held(key).is_some()
    }

    /// Of a row that it has written. A new one nobody else can lock; one that was changed is locked, perhaps
    /// not so strongly. The keys that a large transaction frees are locked before they are written.
    pub fn may_need(&self, key: &[u8], mode: LockMode) -> bool {
        self.contains(key) || mode < LockMode::Delete && self.escalated.is_some_and(|held| held < mode)
    }

    /// LA3.
    fn are_many(&self, cx: &Context) -> bool {
        let config = &cx.coordinator.config;
        self.keys.len() >= config.staging.escalate_locks.min(config.memory.share() / 4 / LOCK_BYTES)
    }

    /// Would it take a span to lock this key in a batch?
    pub fn would_escalate(&self, cx: &Context, key: &[u8]) -> bool {
        self.are_many(cx) && self.locked_ahead(key).is_none()
    }

    pub fn memory_bytes(&self) -> usize {
        self.undo.0.as_ref().map_or(0, Vec::len) * UNDO_BYTES
            + (self.keys.len() + self.key_shared.len()) * LOCK_BYTES
    }

    /// After an error the key stays here, in case a copy of the request is granted later.
    pub async fn request(
        &mut self,
        cx: &Context,
        who: ReadAs,
        request: Request<'_>,
    ) -> Result<Granted, Error> {
        let Request { key, mode, reads, wait_max } = request;
        let held = self.granted(key);
        if mode.is_implied_by(held) {
            return Ok(Granted::Already);
        }
        if self.keys.len() >= LOCKS_MAX {
            return Err(Error::TooLarge(format!("transaction locks more than {LOCKS_MAX} rows")));
        }
        self.keys.insert(key, held); // X3
        self.undo.push(|| Undo::Lock(key.to_vec(), held));
        let (coordinator, client) = (&cx.coordinator, &cx.coordinator.client);
        let answer = match reads.and_then(|only_if| older::locking_read(cx, only_if)) {
            Some(only_if) => {
                let lock = |wait: Duration| client.lock_and_read(who, key, mode, only_if, wait);
                coordinator.lock_attempts(wait_max, lock).await
            }
            None => {
                let lock = |wait: Duration| client.lock(who.txn, key, mode, who.ts, wait);
                coordinator.lock_attempts(wait_max, lock).await.map(LockedRow::Unread)
            }
        };
        let granted = match answer.map_err(not_committed)? {
            LockedRow::Newest(seen) => Granted::Row(seen),
            LockedRow::Unread(locked) if !locked.waited => Granted::Unchanged,
            waited => {
                self.contended = Some(key.to_vec());
                let (latest, awaited_deleter) = match waited {
                    LockedRow::Latest(latest) => (Some((latest.row, latest.at)), latest.awaited_deleter),
                    unread => (None, unread == LockedRow::Awaited),
                };
                Granted::Waited { latest, awaited_deleter }
            }
        };
        if mode != LockMode::Probe {
            self.keys.insert(key, Some(mode.on_top_of(held)));
        }
        Ok(granted)
    }

    /// See [`isochrone_kv::KvTxn::lock_and_list`].
    pub async fn lock_and_list(
        &mut self,
        cx: &Context,
        key: &[u8],
        range: &KeyRange,
    ) -> Result<Vec<Key>, Error> {
        self.keys.insert(key, None); // X3
        self.undo.push(|| Undo::Lock(key.to_vec(), None));
        let lock = |_: Duration| cx.coordinator.client.lock_and_list(cx.id, key, range);
        let listed = cx.coordinator.lock_attempts(Duration::ZERO, lock).await.map_err(not_committed)?;
        self.keys.insert(key, Some(LockMode::Update));
        Ok(listed)
    }

    /// These rows are about to be locked, in place of those that were announced before.
    pub fn announce(&mut self, keys: Cow<'_, [Key]>, mode: LockMode) {
        // Rows under KEY SHARE may have changed since they were read: their next read must see that lock.
        let fits = |key: &&Key| mode == LockMode::KeyShare || self.granted(key) != Some(LockMode::KeyShare);
        let mut keys = keys.into_owned();
        keys.truncate(keys.iter().take(ANNOUNCED_KEYS_MAX).take_while(fits).count());
        self.announced = Announced { mode: Some(mode), keys: keys.into(), locked: VecDeque::new() };
    }

    /// Locks an announced row with its batch. True: it is locked, and has no version above `ts` (LA2).
    pub async fn lock_announced(&mut self, cx: &Context, ts: Timestamp, key: &[u8], mode: LockMode) -> bool {
        let ahead = &mut self.announced;
        let at = ahead.keys.iter().position(|k| k == key);
        let Some(skipped) = at.filter(|_| ahead.mode == Some(mode)) else { return false };
        ahead.keys.drain(..skipped);
        ahead.locked.drain(..skipped.min(ahead.locked.len()));
        if ahead.locked.is_empty() {
            self.request_batch(cx, ts, mode).await;
        }
        self.announced.keys.pop_front();
        self.announced.locked.pop_front().is_some_and(|locked| locked.since == Some(ts))
    }

    async fn request_batch(&mut self, cx: &Context, ts: Timestamp, mode: LockMode) {
        let escalate = self.are_many(cx);
        let client = &cx.coordinator.client;
        let keys = self.announced.keys.make_contiguous();
        let shard = client.route_key(&keys[0]);
        let keys = &keys[..keys.iter().take_while(|key| shard.contains(key)).count()];
        let fits = self.keys.len() + keys.len() <= LOCKS_MAX;
        if keys.len() < 2 || !fits || !cx.has(version::STAGING) {
            return;
        }
        if escalate && mode >= LockMode::NoKeyUpdate {
            if self.escalated.is_none() {
                self.undo.push(|| Undo::Escalation);
            }
            self.escalated = Some(self.escalated.map_or(mode, |held| held.min(mode)));
        }
        for key in if escalate { &keys[..1] } else { keys } {
            let before = *self.keys.get_or_insert_with(key, || None); // X3
            self.undo.push(|| Undo::Lock(key.clone(), before));
        }
        let Ok(granted) = client.lock_many(cx.id, keys, mode, ts, escalate).await else {
            return self.announced.keys.clear();
        };
        for (key, locked) in keys.iter().zip(granted) {
            let before = self.keys.get(key).copied().flatten();
            // A row that has changed is asked for again by itself, which moves the snapshot.
            if !locked.waited && (!escalate || *key == keys[0]) {
                let held = self.keys.get_or_insert_with(key, || None);
                *held = Some(mode.on_top_of(*held));
            }
            self.announced.locked.push_back(LockedAhead { since: (!locked.waited).then_some(ts), before });
        }
    }

    /// A row was read under its lock.
    pub fn note_read(&mut self, reads: &mut ReadSet, key: &[u8], at: Timestamp) {
        // Rows without a lock of their own are too many to log.
        if reads.point(key, at, true) && self.contains(key) {
            self.undo.push(|| Undo::LockedRead(key.to_vec()));
        }
    }

    /// See [`isochrone_kv::KvTxn::pin_since`].
    pub fn pin(&mut self, reads: &mut ReadSet, range: KeyRange, since: Timestamp) {
        if reads.pin(range.clone(), since) {
            self.undo.push(|| Undo::Pin(range));
        }
    }

    pub fn savepoint(&mut self) -> usize {
        self.undo.0.get_or_insert_default().len()
    }

    /// X9.
    pub fn rollback_to(&mut self, cx: &Context, reads: &mut ReadSet, mark: usize) {
        self.announced = Announced::default();
        let Some(entries) = &mut self.undo.0 else { return };
        let undone = entries.split_off(mark.min(entries.len()));
        let ends_spans = undone.iter().any(|entry| matches!(entry, Undo::Escalation));
        self.escalated.take_if(|_| ends_spans);
        let mut released = Vec::new();
        for entry in undone.into_iter().rev() {
            match entry {
                Undo::Lock(key, None) if self.escalated.is_none() => {
                    released.extend(self.keys.remove(&key).map(|_| key))
                }
                Undo::Lock(key, before) => self.give_back(cx, &key, before),
                Undo::LockedRead(key) => reads.unlock(&key),
                Undo::Pin(range) => reads.unpin(range),
                Undo::Escalation => {}
            }
        }
        if ends_spans {
            self.forget_lost(reads);
        }
        self.key_shared.retain(|key| self.keys.contains_key(key));
        unlock(&*cx.coordinator.client, cx.id, &released);
    }

    /// Keeps rows out of V that were read under a lock which the undo log knows nothing of, and which is
    /// gone.
    pub fn forget_lost(&self, reads: &mut ReadSet) {
        if self.escalated.is_none() {
            reads.unlock_unless(|key| self.keys.contains_key(key));
        }
    }

    /// As [`Locks::restore`], unless a span may begin with the key or hold it.
    pub fn give_back(&mut self, cx: &Context, key: &[u8], before: Option<LockMode>) {
        if self.escalated.is_none() {
            self.restore(cx, key, before);
        }
    }

    /// Lowers a lock to the mode that it had before, or releases it.
    fn restore(&mut self, cx: &Context, key: &[u8], before: Option<LockMode>) {
        let client = &cx.coordinator.client;
        match (before, self.keys.get_mut(key)) {
            (_, None) => {}
            (None, Some(_)) => {
                self.keys.remove(key);
                client.unlock(cx.id, &[key.to_vec()]);
            }
            (Some(mode), Some(held)) => {
                *held = before.min(*held);
                if cx.has(version::CONCURRENCY) {
                    client.downgrade(cx.id, key, mode);
                }
            }
        }
    }

    pub fn release(&mut self, cx: &Context, key: &[u8]) {
        self.key_shared.remove(key);
        self.restore(cx, key, None);
    }

    /// The locks stay, without what was read under them and without savepoints.
    pub fn restart(&mut self) {
        (self.announced, self.key_shared, self.undo) = Default::default();
    }

    /// X3: the keys, in order, for whoever unlocks them.
    pub fn take(&mut self) -> impl Iterator<Item = Key> + use<> {
        std::mem::take(&mut self.keys).into_entries().map(|(key, _)| key)
    }
}
