//! Which writes are in flight or prepared on which keys (S2).
//!
//! A small piece is indexed key by key. A larger one is a sorted run with one entry, so that a transaction of a million rows costs a
//! thousand entries. The runs of a level do not overlap; a piece that fits into no level is indexed key by key. Answers are exact
//! either way: a run covers its keys only, not those between them.
//!
//! A piece whose keys are in its body is always a run. A request for a key between its first and last key
//! costs one lookup in the engine, if the piece matters to that request at all.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use isochrone_base::{Key, KeyRange, Timestamp, TxnId};
use isochrone_kv::key_map::KeyMap;
use isochrone_storage::Engine;

use crate::replica::record::PreparedPiece;

/// Keys from which a piece is a run. Low, so that simulated transactions are runs too.
const RUN_KEYS_MIN: usize = 3;
/// Runs that may overlap, beside those with a body.
const LEVELS: usize = 4;

/// A write under evaluation or in flight.
#[derive(Debug)]
pub(crate) struct Latch {
    pub(crate) txn: TxnId,
    /// Ascending.
    pub(crate) keys: Vec<Key>,
    /// The p it was proposed with; `MAX` while it is not known. Written and read under the shard's mutex.
    p: AtomicU64,
}

impl Latch {
    pub(crate) fn new(txn: TxnId, keys: Vec<Key>) -> Latch {
        Latch { txn, keys, p: AtomicU64::new(u64::MAX) }
    }

    pub(crate) fn p(&self) -> Timestamp {
        Timestamp(self.p.load(Ordering::Relaxed))
    }

    pub(crate) fn set_p(&self, p: Timestamp) {
        self.p.store(p.0, Ordering::Relaxed);
    }
}

/// A write that is in flight or prepared, and so is not yet a version that every reader sees.
#[derive(Clone, Debug)]
pub(crate) enum PendingWrite {
    InFlight(Arc<Latch>),
    Prepared(Arc<PreparedPiece>),
}

impl PendingWrite {
    /// Its keys, ascending; without those that are only in its body.
    pub(crate) fn keys(&self) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        let len = match self {
            PendingWrite::InFlight(l) => l.keys.len(),
            PendingWrite::Prepared(p) => p.piece.writes.len(),
        };
        (0..len).map(move |at| match self {
            PendingWrite::InFlight(l) => l.keys[at].as_slice(),
            PendingWrite::Prepared(p) => p.piece.writes[at].key.as_slice(),
        })
    }

    /// The first of its keys that is not below this one.
    fn key_from(&self, from: &[u8]) -> Option<&[u8]> {
        let key = match self {
            PendingWrite::InFlight(l) => l.keys.get(l.keys.partition_point(|k| **k < *from))?,
            PendingWrite::Prepared(p) => {
                &p.piece.writes.get(p.piece.writes.partition_point(|w| *w.key < *from))?.key
            }
        };
        Some(key)
    }

    /// The piece, if it has keys that are only in its body.
    pub(crate) fn with_keys_in_body(&self) -> Option<&PreparedPiece> {
        match self {
            PendingWrite::Prepared(p) if p.has_keys_in_body() => Some(p),
            _ => None,
        }
    }

    /// Its first and last key, if it has enough for a run.
    fn as_run(&self) -> Option<(&[u8], &[u8])> {
        let mut keys = Some(self.keys())
            .filter(|keys| keys.len() >= RUN_KEYS_MIN || self.with_keys_in_body().is_some())?;
        Some((keys.next()?, keys.next_back()?))
    }

    fn is(&self, other: &PendingWrite) -> bool {
        match (self, other) {
            (PendingWrite::InFlight(a), PendingWrite::InFlight(b)) => Arc::ptr_eq(a, b),
            (PendingWrite::Prepared(a), PendingWrite::Prepared(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    pub(crate) fn txn(&self) -> TxnId {
        match self {
            PendingWrite::InFlight(l) => l.txn,
            PendingWrite::Prepared(p) => p.piece.txn,
        }
    }

    pub(crate) fn p(&self) -> Timestamp {
        match self {
            PendingWrite::InFlight(l) => l.p(),
            PendingWrite::Prepared(p) => p.stands_at(),
        }
    }
}

/// Runs that do not overlap, by their last key.
type Level = BTreeMap<Key, PendingWrite>;

/// The runs that end at the key or behind it.
fn runs_from<'a>(level: &'a Level, key: &[u8]) -> impl Iterator<Item = &'a PendingWrite> + use<'a> {
    level.range::<[u8], _>((Bound::Included(key), Bound::Unbounded)).map(|(_, run)| run)
}

/// Visits the first items, each of which has its first and last key. Returns the nearer key of the next one.
fn visit_nearest<'a>(
    mut items: impl DoubleEndedIterator<Item = ((&'a [u8], &'a [u8]), &'a [PendingWrite])>,
    reverse: bool,
    max: usize,
    visit: &mut impl FnMut(&PendingWrite),
) -> Option<&'a [u8]> {
    let mut next = || if reverse { items.next_back() } else { items.next() };
    for _ in 0..max {
        next()?.1.iter().for_each(&mut *visit);
    }
    next().map(|((first, last), _)| if reverse { last } else { first })
}

/// See the module.
pub(crate) struct PendingWrites {
    points: KeyMap<Vec<PendingWrite>>,
    levels: Vec<Level>,
    engine: Arc<dyn Engine>,
}

impl PendingWrites {
    pub(crate) fn new(engine: Arc<dyn Engine>) -> PendingWrites {
        PendingWrites { points: KeyMap::default(), levels: Vec::new(), engine }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.points.is_empty() && self.levels.iter().all(Level::is_empty)
    }

    pub(crate) fn insert(&mut self, what: &PendingWrite) {
        if let Some((first, last)) = what.as_run() {
            let fits = |level: &&mut Level| {
                runs_from(level, first).next().is_none_or(|r| r.keys().next() > Some(last))
            };
            if let Some(level) = self.levels.iter_mut().find(fits) {
                level.insert(last.to_vec(), what.clone());
                return;
            }
            if self.levels.len() < LEVELS || what.with_keys_in_body().is_some() {
                return self.levels.push(Level::from([(last.to_vec(), what.clone())]));
            }
        }
        for key in what.keys() {
            self.points.get_or_insert_with(key, Vec::new).push(what.clone());
        }
    }

    /// Does nothing if it is not there.
    pub(crate) fn remove(&mut self, what: &PendingWrite) {
        if let Some((_, last)) = what.as_run()
            && let Some(level) = self.levels.iter_mut().find(|l| l.get(last).is_some_and(|r| r.is(what)))
        {
            level.remove(last);
            return;
        }
        for key in what.keys() {
            let Some(list) = self.points.get_mut(key) else { continue };
            list.retain(|s| !s.is(what));
            if list.is_empty() {
                self.points.remove(key);
            }
        }
    }

    /// Something on the key for which `counts` holds.
    pub(crate) fn on(&self, key: &[u8], counts: impl Fn(&PendingWrite) -> bool) -> Option<&PendingWrite> {
        let point = self.points.get(key).and_then(|list| list.iter().find(|s| counts(s)));
        let mut runs = self.levels.iter().filter(|l| !l.is_empty()).filter_map(|l| runs_from(l, key).next());
        let in_body =
            |p: &PreparedPiece| p.first_key() < key && p.body_touches(&*self.engine, &KeyRange::point(key));
        let has = |run: &PendingWrite| {
            run.key_from(key) == Some(key) || run.with_keys_in_body().is_some_and(in_body)
        };
        point.or_else(|| runs.find(|run| counts(run) && has(run)))
    }

    /// The same for a range, with its key; for a key in a body, with another one of that piece.
    pub(crate) fn within(
        &self,
        range: &KeyRange,
        counts: impl Fn(&PendingWrite) -> bool,
    ) -> Option<(&[u8], &PendingWrite)> {
        self.all_within(range, &counts).next()
    }

    /// Visits those whose first and last key enclose some of a range, from its front or its end: at most
    /// `max` keys of small pieces, and as many runs of each level. Returns the rest of the range, if it has
    /// more.
    pub(crate) fn nearest(
        &self,
        range: &KeyRange,
        reverse: bool,
        max: usize,
        visit: &mut impl FnMut(&PendingWrite),
    ) -> Option<KeyRange> {
        if range.is_empty() {
            return None;
        }
        let points = self.points.range(range).map(|(key, list)| ((key, key), list.as_slice()));
        let mut left_out = visit_nearest(points, reverse, max, visit);
        for level in self.levels.iter().filter(|level| !level.is_empty()) {
            let across_end = runs_from(level, &range.end).next().filter(|_| !range.end.is_empty());
            let end =
                across_end.and_then(|run| run.keys().next_back()).map_or(Bound::Unbounded, Bound::Included);
            let runs = level.range::<[u8], _>((Bound::Included(&range.start[..]), end));
            let runs = runs.filter_map(|(_, run)| Some((run.as_run()?, std::slice::from_ref(run))));
            let runs = runs.filter(|((first, _), _)| range.end.is_empty() || **first < *range.end);
            let both = left_out.into_iter().chain(visit_nearest(runs, reverse, max, visit));
            left_out = if reverse { both.max() } else { both.min() };
        }
        left_out.map(|key| match reverse {
            true => KeyRange::new(range.start.clone(), KeyRange::point(key).end),
            false => KeyRange::new(key, range.end.clone()),
        })
    }

    /// All of them: a run once, and any other piece once for each of its keys.
    fn all_within<'a>(
        &'a self,
        range: &KeyRange,
        counts: &impl Fn(&PendingWrite) -> bool,
    ) -> impl Iterator<Item = (&'a [u8], &'a PendingWrite)> {
        let points = self.points.range(range).flat_map(|(key, list)| list.iter().map(move |s| (key, s)));
        let begins_before_end =
            |run: &&PendingWrite| range.end.is_empty() || run.keys().next() < Some(&range.end[..]);
        let runs = self
            .levels
            .iter()
            .flat_map(move |level| runs_from(level, &range.start).take_while(begins_before_end));
        let runs = runs.filter(|run| counts(run)).filter_map(|run| {
            let key = run.key_from(&range.start)?;
            let in_body = |p: &PreparedPiece| p.body_touches(&*self.engine, range);
            (range.contains(key) || run.with_keys_in_body().is_some_and(in_body)).then_some((key, run))
        });
        points.filter(|(_, s)| counts(s)).chain(runs)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_answers_as_a_list_does(steps in vec((0..30u8, btree_set(0..12u8, 0..6), 0..30usize), 1..30)) {
            let engine = Arc::new(isochrone_storage::MemEngine::new());
            let (mut index, mut list) = (PendingWrites::new(engine), Vec::new());
            let counts = |s: &PendingWrite| !s.txn().0.is_multiple_of(3);
            for (txn, (base, keys, gone)) in (0..).zip(steps) {
                let keys = keys.into_iter().map(|k| vec![base + k]).collect();
                let new = PendingWrite::InFlight(Arc::new(Latch::new(TxnId(txn), keys)));
                index.insert(&new);
                list.push(new);
                if gone < list.len() {
                    index.remove(&list.remove(gone));
                }
                let any = |range: &KeyRange| list.iter().any(|s| counts(s) && s.keys().any(|k| range.contains(k)));
                for k in 0..42 {
                    prop_assert_eq!(index.on(&[k], counts).is_some(), any(&KeyRange::point(&[k])));
                    let range = KeyRange { start: vec![k], end: vec![k + base / 4] };
                    prop_assert_eq!(index.within(&range, counts).is_some(), any(&range));
                    for reverse in [false, true].into_iter().filter(|_| !range.is_empty()) {
                        let mut near = Vec::new();
                        let rest = index.nearest(&range, reverse, 2, &mut |s| near.push(s.txn()));
                        let part = crate::reads::read::without(&range, rest.as_ref(), reverse);
                        let mut inside = list.iter().filter(|s| s.keys().any(|k| part.contains(k)));
                        prop_assert!(!part.is_empty() && inside.all(|s| near.contains(&s.txn())));
                    }
                }
            }
            list.iter().for_each(|s| index.remove(s));
            prop_assert!(index.is_empty());
        }
    }
}
