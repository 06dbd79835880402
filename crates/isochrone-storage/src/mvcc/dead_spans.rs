//! A cache of dead spans: ranges of the data space in which every key is deleted (ADR 48).
//!
//!     keys    x x x x x x x L x x x x x x x x L L L       x: deleted, L: live
//!     spans   [-----------)   [---------)
//!
//! Scans report the runs of deletions that they step over, and later scans skip them (see `skipping`). Every
//! write cuts its key out. A write is *complete* once the engine shows it and [`DeadSpans::cut`] has
//! returned.
//!
//! Invariants
//!   DD1  Incomplete writes aside, the newest version of every key in a span is a deletion at or below the
//!        span's `newest`. If that deletion is above `horizon`, it is listed in `recent`.
//!   DD2  A range is watched for writes before it is read to become a span. So each write is either seen by
//!        that read or cut out afterwards.
//!
//! Removing versions keeps DD1. Losing a span costs only time. The mutex is never held over an engine call.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::{Key, KeyRange, Timestamp, bank};

use super::{Space, deleted_at};
use crate::Engine;

/// What an entry of a map takes beside its keys, about.
const ENTRY_BYTES: usize = 96;
/// Keys that may be written in a watched range, or found alive in it. With more it does not become a span.
const WATCH_KEYS_MAX: usize = 64;
/// Deletions that one call of [`DeadSpans::learn`] reads. The rest is left to later scans.
pub(super) const LEARN_KEYS_MAX: usize = 8_192;

/// The bounds of one cache. They affect only speed.
#[derive(Clone, Copy, Debug)]
pub struct DeadSpanLimits {
    /// A scan asks the cache after so many deletions in a row. Default 32, which cost about one seek.
    pub probe_keys: usize,
    /// A run of so many deletions is worth a span of its own. Default 128.
    pub run_keys_min: usize,
    /// Neighbours are joined up to so many keys, so that old deletions keep an old timestamp. Default 65,536.
    pub span_keys_max: usize,
    /// Past this, the half of the spans with the fewest keys is dropped. Default 512 KiB.
    pub spans_bytes_max: usize,
    /// Past this, the oldest of the recent deletions are forgotten. Default 256 KiB, about 2,000 keys.
    pub recent_bytes_max: usize,
}

impl DeadSpanLimits {
    /// Limits that a test with a few rows reaches.
    pub const TINY: DeadSpanLimits = DeadSpanLimits {
        probe_keys: 1,
        run_keys_min: 1,
        span_keys_max: 8,
        spans_bytes_max: 1 << 10,
        recent_bytes_max: 1 << 10,
    };
}

impl Default for DeadSpanLimits {
    fn default() -> DeadSpanLimits {
        DeadSpanLimits {
            probe_keys: 32,
            run_keys_min: 128,
            span_keys_max: 65_536,
            spans_bytes_max: 512 << 10,
            recent_bytes_max: 256 << 10,
        }
    }
}

/// The dead spans among the keys of one replica.
pub struct DeadSpans {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) limits: DeadSpanLimits,
    /// Spares scans the mutex until something has been learned.
    is_used: AtomicBool,
    state: Mutex<State>,
}

/// All keys are physical, so every range has an end. Spans do not overlap, and neither do watches.
#[derive(Default)]
struct State {
    /// By their first key.
    spans: BTreeMap<Key, Span>,
    spans_bytes: usize,
    recent: BTreeSet<(Timestamp, Key)>,
    recent_bytes: usize,
    horizon: Timestamp,
    /// At most one for each thread that is in [`DeadSpans::learn`].
    watches: Vec<Watch>,
}

struct Span {
    end: Key,
    newest: Timestamp,
    /// An estimate: a cut gives half to each side.
    keys: usize,
}

struct Watch {
    range: KeyRange,
    /// `None`: any key may have been written.
    written: Option<Vec<Key>>,
}

/// What a read of the gaps between some spans has found.
#[derive(Default)]
struct Survey {
    spans: Vec<(Key, Span)>,
    recent: Vec<(Timestamp, Key)>,
    alive: Vec<Key>,
}

impl DeadSpans {
    /// An empty cache.
    pub fn new(engine: Arc<dyn Engine>, limits: DeadSpanLimits) -> Arc<DeadSpans> {
        Arc::new(DeadSpans { engine, limits, is_used: AtomicBool::new(false), state: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while the spans are locked")
    }

    /// Completes the writes of these user keys, which the engine already shows.
    pub fn cut<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) {
        let mut state = self.lock();
        if state.spans.is_empty() && state.watches.is_empty() || bank::has("dead-span-not-cut") {
            return;
        }
        let mut physical = vec![Space::Data.byte()];
        for key in keys {
            physical.truncate(1);
            physical.extend_from_slice(key);
            if let Some(watch) = state.watches.iter_mut().find(|watch| watch.range.contains(&physical)) {
                match &mut watch.written {
                    Some(written) if written.len() < WATCH_KEYS_MAX => written.push(physical.clone()),
                    written => *written = None,
                }
            }
            state.cut(&physical);
            state.trim(&self.limits);
        }
    }

    /// Forgets everything, because keys may have been written without [`DeadSpans::cut`].
    pub fn clear(&self) {
        let mut state = self.lock();
        state.watches.iter_mut().for_each(|watch| watch.written = None);
        *state = State { watches: std::mem::take(&mut state.watches), ..State::default() };
    }

    /// The number of spans, and the bytes of the whole cache.
    pub fn memory_usage(&self) -> (usize, usize) {
        let state = self.lock();
        (state.spans.len(), state.spans_bytes + state.recent_bytes)
    }

    /// Takes off the front of a range (its end, if `reverse`) keys that were all deleted at or below `ts`.
    /// Returns an upper bound of those deletions, or `None` if the range stays as it is.
    pub(super) fn skip(&self, rest: &mut KeyRange, reverse: bool, ts: Timestamp) -> Option<Timestamp> {
        if !self.is_used.load(Ordering::Relaxed) || rest.is_empty() {
            return None;
        }
        let state = self.lock();
        let usable = |(_, span): &(&Key, &Span)| span.newest.min(state.horizon) <= ts;
        let from = if reverse { &rest.end } else { &rest.start };
        let (mut to, mut newest) = (from, Timestamp::MIN);
        if reverse {
            for (start, span) in state.spans.range::<Key, _>(..from).rev().take_while(usable) {
                if span.end < *to || *to <= rest.start {
                    break;
                }
                (to, newest) = (start.max(&rest.start), newest.max(span.newest));
            }
        } else {
            for (start, span) in state.spans.range::<Key, _>(state.span_at(from)?.0..).take_while(usable) {
                if start > to || *to >= rest.end {
                    break;
                }
                (to, newest) = ((&span.end).min(&rest.end), newest.max(span.newest));
            }
        }
        let mut nearest = None;
        if newest > ts && !bank::has("dead-span-hides-the-past") {
            // The scan must look at each key that was deleted after its timestamp.
            let skipped = from.min(to)..from.max(to);
            let later = state.recent.range((ts.next(), Key::new())..).map(|(_, key)| key);
            let later = later.filter(|key| skipped.contains(key));
            nearest = match reverse {
                true => later.max().map(|key| KeyRange::point(key).end),
                false => later.min().cloned(),
            };
        }
        let to = Some(nearest.as_ref().unwrap_or(to)).filter(|to| *to != from)?.clone();
        *(if reverse { &mut rest.end } else { &mut rest.start }) = to;
        Some(newest.min(ts))
    }

    /// Makes spans of a range in which a scan has met only deletions. What no span covers is read again.
    pub(super) fn learn(&self, range: &KeyRange) {
        if let Some((gaps, horizon)) = self.watch(range) {
            self.publish(range, self.survey(gaps, horizon));
        }
    }

    /// DD2. Returns the parts to read and the horizon, unless another thread is reading some of them.
    fn watch(&self, range: &KeyRange) -> Option<(Vec<KeyRange>, Timestamp)> {
        let mut state = self.lock();
        if range.is_empty() || state.watches.iter().any(|watch| watch.range.overlaps(range)) {
            return None;
        }
        let mut gaps = Vec::new();
        let mut at = state.span_at(&range.start).map_or(&range.start, |(_, span)| &span.end);
        let spans = state.spans.range::<Key, _>(&range.start..&range.end);
        for (start, end) in spans.map(|(start, span)| (start, &span.end)).chain([(&range.end, &range.end)]) {
            if at < start {
                gaps.push(KeyRange::new(at.clone(), start.clone()));
            }
            at = end;
        }
        state.watches.push(Watch { range: range.clone(), written: Some(Vec::new()) });
        Some((gaps, state.horizon))
    }

    /// Stops at a bound or an error. The scans that need those keys report the error.
    fn survey(&self, gaps: Vec<KeyRange>, horizon: Timestamp) -> Survey {
        let (snapshot, mut survey, mut total) = (self.engine.snapshot(), Survey::default(), 0);
        for gap in gaps {
            let (mut newest, mut keys, mut cut_at) = (Timestamp::MIN, 0, None);
            let read = snapshot.visit(&gap, &mut |key, version| {
                match deleted_at(version) {
                    Some(ts) => {
                        (newest, keys, total) = (newest.max(ts), keys + 1, total + 1);
                        survey.recent.extend((ts > horizon).then(|| (ts, key.to_vec())));
                    }
                    None => survey.alive.push(key.to_vec()),
                }
                // The scan that reported the gap may have passed far more deletions, in whole blocks.
                cut_at = (total > LEARN_KEYS_MAX).then(|| key.to_vec());
                cut_at.is_none() && survey.alive.len() <= WATCH_KEYS_MAX
            });
            if read.is_err() || survey.alive.len() > WATCH_KEYS_MAX {
                break;
            }
            survey.spans.push((gap.start, Span { end: cut_at.unwrap_or(gap.end), newest, keys }));
            if total > LEARN_KEYS_MAX {
                break;
            }
        }
        survey
    }

    fn publish(&self, range: &KeyRange, survey: Survey) {
        let mut state = self.lock();
        let at = state.watches.iter().position(|watch| watch.range == *range).expect("it is watched");
        let Some(written) = state.watches.swap_remove(at).written else { return };
        for (ts, key) in survey.recent {
            let bytes = ENTRY_BYTES + key.len();
            if ts > state.horizon && state.recent.insert((ts, key)) {
                state.recent_bytes += bytes;
                state.trim(&self.limits);
            }
        }
        for (start, span) in survey.spans {
            let end = span.end.clone();
            state.insert(start.clone(), span);
            state.join_at(&start, self.limits.span_keys_max);
            state.join_at(&end, self.limits.span_keys_max);
        }
        written.iter().chain(&survey.alive).for_each(|key| state.cut(key));
        state.trim(&self.limits);
        self.is_used.store(true, Ordering::Relaxed);
    }
}

impl State {
    fn span_at(&self, key: &[u8]) -> Option<(&Key, &Span)> {
        let before = self.spans.range::<[u8], _>((Unbounded, Included(key))).next_back();
        before.filter(|(_, span)| *key < *span.end)
    }

    fn insert(&mut self, start: Key, span: Span) {
        if start < span.end {
            self.spans_bytes += ENTRY_BYTES + start.len() + span.end.len();
            let replaced = self.spans.insert(start, span);
            debug_assert!(replaced.is_none(), "spans do not overlap");
        }
    }

    fn remove(&mut self, start: &[u8]) -> Span {
        let span = self.spans.remove(start).expect("the caller has found it");
        self.spans_bytes -= ENTRY_BYTES + start.len() + span.end.len();
        span
    }

    fn cut(&mut self, key: &[u8]) {
        let Some(start) = self.span_at(key).map(|(start, _)| start.clone()) else { return };
        let (Span { end, newest, keys }, hole) = (self.remove(&start), KeyRange::point(key));
        self.insert(start, Span { end: hole.start, newest, keys: keys / 2 });
        self.insert(hole.end, Span { end, newest, keys: keys - keys / 2 });
    }

    /// Joins the span that ends at a key with the one that begins there.
    fn join_at(&mut self, key: &[u8], keys_max: usize) {
        if let Some((start, left)) = self.spans.range::<[u8], _>((Unbounded, Excluded(key))).next_back()
            && left.end == key
            && self.spans.get(key).is_some_and(|right| left.keys + right.keys <= keys_max)
        {
            let start = start.clone();
            let (left, right) = (self.remove(&start), self.remove(key));
            let (newest, keys) = (left.newest.max(right.newest), left.keys + right.keys);
            self.insert(start, Span { end: right.end, newest, keys });
        }
    }

    fn trim(&mut self, limits: &DeadSpanLimits) {
        while self.recent_bytes > limits.recent_bytes_max
            && let Some((ts, key)) = self.recent.pop_first()
        {
            self.recent_bytes -= ENTRY_BYTES + key.len();
            self.horizon = self.horizon.max(ts);
        }
        while self.spans_bytes > limits.spans_bytes_max {
            let mut spans = Vec::from_iter(std::mem::take(&mut self.spans));
            spans.sort_by_key(|(_, span)| std::cmp::Reverse(span.keys));
            spans.truncate(spans.len() / 2);
            self.spans_bytes = 0;
            spans.into_iter().for_each(|(start, span)| self.insert(start, span));
        }
    }
}

#[cfg(test)]
mod tests;
