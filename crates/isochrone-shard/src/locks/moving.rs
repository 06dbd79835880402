//! Copies the holders of row locks from one node's table into another's, before the rows get a new leader.
//!
//! Waiters are not copied: they hear that the shard has moved, and ask again.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{Key, KeyRange, TxnId};

use super::{LockManager, Owner, Span};
use crate::api::LockMode;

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

    /// Makes their owners holders here too.
    pub fn adopt(&self, locks: &[MovedLock]) {
        let mut t = self.lock_table();
        for MovedLock { owner, key, mode, span } in locks.iter().cloned() {
            t.held.of(&key).entry(&key).or_default().add(owner, mode, 0);
            if let Some((first, last)) = span {
                t.rest.spans.push(Span { owner, mode, origin: key, first, last, rows: Vec::new() });
                self.has_spans.store(true, Relaxed);
            }
        }
    }

    /// Does the transaction hold this key here?
    pub fn holds(&self, txn: TxnId, key: &[u8]) -> bool {
        self.stripes.of(key).get(key).is_some_and(|held| held.mode_of(txn).is_some())
    }
}
