//! The row locks that a transaction holds, their requests, and what a rollback to a savepoint undoes.
//!
//! Rows that were announced are locked in batches: one round of requests locks those that follow, as far as nobody
//! else holds them. After an error they are locked one by one.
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

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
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
/// So many keys in a row, of one shard and one mode, are a batch by themselves.
const RUN_KEYS_MIN: usize = 64;
/// Requests of one batch.
const PARTS_MAX: usize = 32;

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
    /// Keys that are still to be unlocked, unless they have been granted again.
    returned: Vec<Key>,
    undo: UndoLog,
    /// Rows that were read under KEY SHARE below SERIALIZABLE (X11).
    pub key_shared: BTreeSet<Key>,
    /// The last row that another transaction held or had just changed.
    pub contended: Option<Key>,
}

/// The rows that are about to be locked.
#[derive(Default)]
struct Announced {
    keys: VecDeque<(Key, LockMode)>,
    /// Of the first keys, which are locked.
    locked: VecDeque<LockedAhead>,
    /// Nobody has asked yet for the rows of those.
    is_unread: bool,
    /// How often a batch had to give locks back. Each time halves the next ones.
    setbacks: u32,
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

/// From so many locks on, batches are held by a span (LA3).
fn escalation_locks(cx: &Context) -> usize {
    let config = &cx.coordinator.config;
    config.staging.escalate_locks.min(config.memory.share() / 4 / LOCK_BYTES)
}

impl Locks {
    /// Was none asked for?
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether it has reached [`LOCKS_MAX`].
    pub fn is_full(&self) -> bool {
        self.keys.len() >= LOCKS_MAX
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
        keys.iter().zip(locked).find(|((k, _), _)| k == key).map(|(_, locked)| locked)
    }

    /// Will a batch lock it?
    pub fn is_announced(&self, key: &[u8]) -> bool {
        self.announced.keys.iter().any(|(k, _)| k == key)
    }

    /// Once for each batch at another node: this key, and those that are locked ahead of their turn.
    #[inline]
    pub fn unread_batch(&mut self, cx: &Context, key: &[u8]) -> Option<Vec<Key>> {
        let Announced { keys, locked, is_unread, .. } = &mut self.announced;
        let others = keys.iter().zip(&*locked).map(|((key, _), _)| key.clone());
        (std::mem::take(is_unread) && !locked.is_empty() && cx.coordinator.client.is_remote(key))
            .then(|| others.chain([key.to_vec()]).collect())
    }

    /// Counts a lock as granted without a request (LA4, LA6). False: it is held already.
    pub fn assume(&mut self, key: &[u8], mode: LockMode) -> bool {
        let held = self.granted(key);
        let is_new = !mode.is_implied_by(held);
        if is_new {
            self.keys.insert(key, Some(mode.on_top_of(held))); // X3
            self.undo.push(|| Undo::Lock(key.to_vec(), held));
        }
        is_new
    }

    /// LA6 is not for a key that a batch has locked, or that a span would hold. Nor could a rollback take an assumed
    /// lock back beside a span (X9).
    pub fn may_assume(&self, cx: &Context, key: &[u8]) -> bool {
        self.escalated.is_none()
            && !self.is_full()
            && self.locked_ahead(key).is_none()
            && !(self.are_many(cx) && self.is_announced(key))
    }

    /// Would [`Locks::lock_announced`] have to ask for it?
    pub fn needs_batch(&self, key: &[u8]) -> bool {
        self.is_announced(key) && self.locked_ahead(key).is_none()
    }

    /// The turn of this key has come, and it needs no batch.
    pub fn pass_announced(&mut self, key: &[u8]) {
        let Announced { keys, locked, .. } = &mut self.announced;
        if let Some(at) = keys.iter().position(|(k, _)| k == key).filter(|_| locked.is_empty()) {
            keys.drain(..=at);
        }
    }

    /// X3, for an assumed lock that may have been given back since.
    pub fn note_request(&mut self, key: &[u8], mode: LockMode) {
        if mode != LockMode::Probe {
            self.keys.get_or_insert_with(key, || None);
        }
    }

    /// Gives back those of these locks that were requested only to see whether others hold them.
    pub fn give_back_unwanted(&mut self, cx: &Context, requested: &[(LockMode, Key)]) {
        for (mode, key) in requested.iter().filter(|(mode, _)| *mode != LockMode::Probe) {
            match self.granted(key) {
                held if mode.is_implied_by(held) => {}
                None => self.returned.push(key.clone()),
                held => self.give_back(cx, key, held),
            }
        }
        self.unlock_returned(cx);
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
        self.keys.len() >= escalation_locks(cx)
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
        self.unlock_returned(cx);
        let held = self.granted(key);
        if mode.is_implied_by(held) {
            return Ok(Granted::Already);
        }
        if self.is_full() {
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
    pub fn announce(&mut self, cx: &Context, keys: impl Iterator<Item = (Key, LockMode)>) {
        self.unlock_returned(cx);
        // Rows under KEY SHARE may have changed since they were read: their next read must see that lock.
        let fits = |(key, mode): &(Key, _)| {
            *mode == LockMode::KeyShare || self.granted(key) != Some(LockMode::KeyShare)
        };
        // A span would not tell which rows are held FOR SHARE, whose reads COMMIT validates.
        let may_escalate = self.keys.len() + ANNOUNCED_KEYS_MAX >= escalation_locks(cx);
        let keys = keys.take_while(|(_, mode)| !may_escalate || *mode != LockMode::Share);
        let keys = keys.take(ANNOUNCED_KEYS_MAX).take_while(fits).collect();
        self.announced = Announced { keys, ..Announced::default() };
    }

    /// Locks an announced row with its batch. True: it is locked, and has no version above `ts` (LA2).
    pub async fn lock_announced(&mut self, cx: &Context, ts: Timestamp, key: &[u8], mode: LockMode) -> bool {
        let ahead = &mut self.announced;
        let at = ahead.keys.iter().position(|(k, _)| k == key);
        let Some(skipped) = at.filter(|at| ahead.keys[*at].1 == mode) else { return false };
        ahead.keys.drain(..skipped);
        ahead.locked.drain(..skipped.min(ahead.locked.len()));
        if ahead.locked.is_empty() {
            Box::pin(self.request_batch(cx, ts)).await;
        }
        self.announced.keys.pop_front();
        self.announced.locked.pop_front().is_some_and(|locked| locked.since == Some(ts))
    }

    /// The requests for the next keys: each has one shard and one mode. Also the request of each key, in their order.
    fn plan_batch(&self, cx: &Context, escalate: bool) -> (Vec<(LockMode, Vec<Key>)>, Vec<usize>) {
        let (mut parts, mut order) = (Vec::<(LockMode, Vec<Key>)>::new(), Vec::new());
        let mut shards =
            Vec::from_iter(self.announced.keys.front().map(|(key, _)| cx.coordinator.client.route_key(key)));
        // A lock that is given back may be requested again at once (LR8).
        let may_mix = !escalate && self.escalated.is_none() && cx.has(version::LOCK_RECLAIMS);
        let mixed_max = ANNOUNCED_KEYS_MAX >> self.announced.setbacks.min(ANNOUNCED_KEYS_MAX.ilog2());
        for (key, mode) in &self.announced.keys {
            let part = (0..parts.len()).find(|at| parts[*at].0 == *mode && shards[*at].contains(key));
            let is_enough = match part {
                Some(_) => parts.len() > 1 && order.len() >= mixed_max,
                None if parts.len() == 1 => !may_mix || order.len() >= RUN_KEYS_MIN.min(mixed_max),
                None => parts.len() == PARTS_MAX,
            };
            if is_enough {
                break;
            }
            order.push(part.unwrap_or_else(|| {
                shards.extend((!parts.is_empty()).then(|| cx.coordinator.client.route_key(key)));
                parts.push((*mode, Vec::new()));
                parts.len() - 1
            }));
            parts[order[order.len() - 1]].1.push(key.clone());
        }
        (parts, order)
    }

    async fn request_batch(&mut self, cx: &Context, ts: Timestamp) {
        self.unlock_returned(cx);
        let escalate = self.are_many(cx);
        let (parts, order) = self.plan_batch(cx, escalate);
        if order.len() < 2 || self.keys.len() + order.len() > LOCKS_MAX || !cx.has(version::STAGING) {
            return;
        }
        let mode = parts[0].0;
        if escalate && mode >= LockMode::NoKeyUpdate {
            if self.escalated.is_none() {
                self.undo.push(|| Undo::Escalation);
            }
            self.escalated = Some(self.escalated.map_or(mode, |held| held.min(mode)));
        }
        for key in parts.iter().flat_map(|(_, keys)| keys).take(if escalate { 1 } else { usize::MAX }) {
            let before = *self.keys.get_or_insert_with(key, || None); // X3
            self.undo.push(|| Undo::Lock(key.clone(), before));
        }
        let client = &cx.coordinator.client;
        let answers =
            join_all(parts.iter().map(|(mode, keys)| client.lock_many(cx.id, keys, *mode, ts, escalate)))
                .await;
        let has_failed = answers.iter().any(Result::is_err);
        let mut answers =
            Vec::from_iter(answers.into_iter().map(|granted| granted.unwrap_or_default().into_iter()));
        let (mut surplus, Announced { keys, locked: ahead, .. }) = (Vec::new(), &mut self.announced);
        for (at, ((key, mode), part)) in keys.iter().zip(order).enumerate() {
            let Some(locked) = answers[part].next() else { continue };
            if at > ahead.len() && !bank::has("batch-keeps-later-locks") {
                surplus.push(key.clone());
                continue;
            }
            let before = self.keys.get(key).copied().flatten();
            // A row that has changed is asked for again by itself, which moves the snapshot.
            if !locked.waited && (!escalate || at == 0) {
                let held = self.keys.get_or_insert_with(key, || None);
                *held = Some(mode.on_top_of(*held));
            }
            if at == ahead.len() {
                ahead.push_back(LockedAhead { since: (!locked.waited).then_some(ts), before });
            }
        }
        self.announced.is_unread = true;
        if has_failed {
            self.announced.keys.truncate(self.announced.locked.len());
        }
        // LA1.
        self.announced.setbacks += u32::from(!surplus.is_empty());
        for key in surplus {
            match self.granted(&key) {
                None => self.returned.push(key),
                held => self.give_back(cx, &key, held),
            }
        }
        self.unlock_returned(cx);
    }

    /// As [`Locks::give_back`]. While a batch is being gone through, its locks are released together.
    pub fn give_back_soon(&mut self, cx: &Context, key: &[u8], before: Option<LockMode>) {
        match self.keys.get_mut(key).filter(|_| before.is_none() && self.escalated.is_none()) {
            Some(held) if !self.announced.locked.is_empty() => {
                *held = None;
                self.returned.push(key.to_vec());
            }
            _ => self.give_back(cx, key, before),
        }
    }

    /// To be called before any wait, and when a batch ends.
    #[inline]
    fn unlock_returned(&mut self, cx: &Context) {
        if !self.returned.is_empty() {
            let mut keys = std::mem::take(&mut self.returned);
            keys.retain(|key| self.keys.get(key) == Some(&None) && self.keys.remove(key).is_some());
            unlock(&*cx.coordinator.client, cx.id, &keys);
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
        self.unlock_returned(cx);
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
