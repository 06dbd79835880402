//! What a change of leader does to the lock table: holders are listed, adopted and dropped.
//!
//! Waiters do not move. They get `NotServed`, and ask again.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{Key, KeyRange, TxnId, bank};

use super::{LockManager, Owner, Span};
use crate::api::LockMode;

/// Locks that are adopted while the whole table is locked.
const ADOPTED_AT_ONCE: usize = 1_024;

/// One holder's lock, on its way to another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovedLock {
    /// Who holds it.
    pub owner: Owner,
    /// The key by which it is given back.
    pub key: Key,
    /// Its mode.
    pub mode: LockMode,
    /// The first and last key of the span that began with it (RW5).
    pub span: Option<(Key, Key)>,
}

impl LockManager {
    /// The locks that are held in a range, spans first.
    pub fn held_in(&self, range: &KeyRange) -> Vec<MovedLock> {
        let t = self.lock_table();
        let overlaps =
            |span: &&Span| range.overlaps(&KeyRange::new(&*span.first, KeyRange::point(&span.last).end));
        let spans = || t.rest.spans.iter().filter(overlaps);
        let mut out = Vec::from_iter(spans().map(|span| MovedLock {
            owner: span.owner,
            key: span.origin.clone(),
            mode: span.mode,
            span: Some((span.first.clone(), span.last.clone())),
        }));
        // Their transactions do not know of these, and the spans make them again.
        let of_spans =
            BTreeSet::from_iter(spans().flat_map(|s| s.rows.iter().map(|key| (s.owner.txn, key, s.mode))));
        for key in t.held.keys(range, |_| true) {
            let holders = t.held.get(&key).into_iter().flat_map(|held| held.holders());
            for holder in holders.filter(|h| !of_spans.contains(&(h.owner.txn, &key, h.mode))) {
                out.push(MovedLock { owner: holder.owner, key: key.clone(), mode: holder.mode, span: None });
            }
        }
        out
    }

    /// Makes their owners holders here too, whoever else holds the keys (LR7).
    pub fn adopt(&self, locks: &[MovedLock]) {
        for some in locks.chunks(ADOPTED_AT_ONCE) {
            let mut t = self.lock_table();
            for MovedLock { owner, key, mode, span } in some {
                let held = t.held.of(key).get_or_insert_with(key, Box::default);
                if bank::has("first-reclaim-wins") && !held.allows(owner.txn, *mode) {
                    continue;
                }
                held.add(*owner, *mode, 0);
                if let Some((first, last)) = span {
                    t.add_span(*owner, *mode, key, (first, last));
                    self.has_spans.store(true, Relaxed);
                }
            }
        }
    }

    /// Drops all holders and waiters of a range.
    pub fn forget(&self, range: &KeyRange) {
        self.retain(range, |_| false);
    }

    /// Drops the waiters of a range, and the holders that it does not keep. Spans stay until they are
    /// unlocked.
    pub(crate) fn retain(&self, range: &KeyRange, keeps: impl Fn(Owner) -> bool) {
        let mut t = self.lock_table();
        for key in t.held.keys(range, |h| !h.queue.is_empty() || !h.holders().all(|h| keeps(h.owner))) {
            let Some(mut held) = t.held.of(&key).remove(&key) else { continue };
            for waiter in std::mem::take(&mut held.queue) {
                t.stop_waiting(waiter.owner.txn, &key);
            }
            held.more.retain(|h| keeps(h.owner));
            held.first = held.first.take().filter(|h| keeps(h.owner)).or_else(|| held.more.pop());
            if held.first.is_some() {
                t.held.of(&key).insert(&key, held);
            }
        }
    }

    /// Does the transaction hold this key here?
    pub fn holds(&self, txn: TxnId, key: &[u8]) -> bool {
        self.stripes.of(key).get(key).is_some_and(|held| held.mode_of(txn).is_some())
    }
}
