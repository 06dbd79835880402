//! Which unversioned rows a replica's entries have written, since it was opened. A follower that has applied
//! the log up to some entry holds all other rows already, so nobody has to read them.
//!
//! The rows of a sequence form groups by the first byte of their keys. A group has three trails: of writes
//! above all earlier ones, of other writes, and of deleted ranges. A trail is a short list of steps, each with
//! the lowest and the highest key of some writes. Old steps are joined, so they grow with their age.
//!
//! Invariant IC1: if [`WrittenKeys::after`] answers for an entry, the answer has every key of the shard whose
//! unversioned row a later entry has changed. It may have more.

use std::collections::{BTreeMap, VecDeque};

use isochrone_base::{Bytes, Key, KeyRange, LogIndex, RangeSet, Term, bank};
use isochrone_kv::sequence::Append;

/// Steps of a trail. With one more, two are joined.
const STEPS_MAX: usize = 16;
/// A step ends after so many writes, however small they are.
const STEP_WRITES_MAX: usize = 256;
/// Terms that are remembered. Nothing is answered for entries of older ones.
const TERMS_MAX: usize = 64;

#[derive(Clone)]
struct Step {
    /// The last entry that has written here.
    index: LogIndex,
    lowest: Key,
    highest: Key,
    bytes: u64,
}

impl Step {
    fn extend(&mut self, index: LogIndex, lowest: &[u8], highest: &[u8], bytes: u64) {
        (self.index, self.bytes) = (index, self.bytes + bytes);
        if *lowest < *self.lowest {
            lowest.clone_into(&mut self.lowest);
        }
        if *highest > *self.highest {
            highest.clone_into(&mut self.highest);
        }
    }
}

/// Oldest first.
#[derive(Clone, Default)]
struct Trail(Vec<Step>);

impl Trail {
    fn note(&mut self, index: LogIndex, lowest: &[u8], highest: &[u8], bytes: u64, step_bytes: u64) {
        let goes_on =
            |step: &&mut Step| step.bytes < step_bytes || (step.lowest == lowest && step.highest == highest);
        if let Some(step) = self.0.last_mut().filter(goes_on) {
            return step.extend(index, lowest, highest, bytes);
        }
        if self.0.len() == STEPS_MAX {
            self.join_two();
        }
        self.0.reserve_exact(1);
        self.0.push(Step { index, lowest: lowest.to_vec(), highest: highest.to_vec(), bytes });
    }

    /// Joins the neighbours that are smallest beside what was written after them.
    fn join_two(&mut self) {
        let mut later = 1;
        let shares = self.0.windows(2).enumerate().rev().map(|(at, two)| {
            let share = (u128::from(two[0].bytes + two[1].bytes) << 16) / later;
            later += u128::from(two[1].bytes);
            (share, at)
        });
        if let Some((_, at)) = shares.min() {
            let Step { index, lowest, highest, bytes } = self.0.remove(at + 1);
            self.0[at].extend(index, &lowest, &highest, bytes);
        }
    }
}

#[derive(Clone, Default)]
struct Group {
    first_byte: Option<u8>,
    appended: Trail,
    rewritten: Trail,
    dropped: Trail,
}

#[derive(Clone, Default)]
struct Sequence {
    /// Its last entry. Each one writes the head.
    index: LogIndex,
    groups: Vec<Group>,
}

impl Sequence {
    fn group_of(&mut self, key: &[u8]) -> &mut Group {
        let first_byte = key.first().copied();
        let at = self.groups.iter().position(|group| group.first_byte == first_byte).unwrap_or_else(|| {
            self.groups.push(Group { first_byte, ..Group::default() });
            self.groups.len() - 1
        });
        &mut self.groups[at]
    }

    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.groups.iter().flat_map(|g| [&g.appended, &g.rewritten, &g.dropped]).flat_map(|trail| &trail.0)
    }
}

/// See the module.
#[derive(Clone)]
pub(crate) struct WrittenKeys {
    /// Each term with its first entry that can be asked about.
    terms: VecDeque<(LogIndex, Term)>,
    sequences: BTreeMap<Key, Sequence>,
    /// Whole ranges that were cleared, such as those of dropped topics. A step ends before its highest key.
    cleared: Trail,
}

impl WrittenKeys {
    /// Knows nothing of the time before this entry.
    pub(crate) fn since(index: LogIndex, term: Term) -> WrittenKeys {
        WrittenKeys { terms: [(index, term)].into(), sequences: BTreeMap::new(), cleared: Trail::default() }
    }

    /// An entry is applied.
    pub(crate) fn note_term(&mut self, index: LogIndex, term: Term) {
        if self.terms.back().is_none_or(|(_, last)| *last != term) {
            if self.terms.len() == TERMS_MAX {
                self.terms.pop_front();
            }
            self.terms.push_back((index, term));
        }
    }

    /// An entry of a sequence is applied. A step ends when it has `step_bytes`.
    pub(crate) fn note(&mut self, index: LogIndex, append: &Append, step_bytes: usize) {
        let sequence = match self.sequences.get_mut(&append.sequence) {
            Some(known) => known,
            None => self.sequences.entry(append.sequence.clone()).or_default(),
        };
        sequence.index = index;
        for KeyRange { start, end } in append.dropped.iter().filter(|_| !bank::has("drops-are-not-noted")) {
            sequence.group_of(start).dropped.note(index, start, end, 0, step_bytes as u64);
        }
        for (key, value) in &append.writes {
            let bytes = (key.len() + value.as_ref().map_or(0, Bytes::len)).max(step_bytes / STEP_WRITES_MAX);
            let group = sequence.group_of(key);
            let trail = match group.appended.0.last().is_none_or(|step| step.highest <= *key) {
                true => &mut group.appended,
                false if bank::has("rewrites-are-not-noted") => continue,
                false => &mut group.rewritten,
            };
            trail.note(index, key, key, bytes as u64, step_bytes as u64);
        }
    }

    /// An entry has cleared a range. What is known of its neighbours stays, so their copies go on.
    pub(crate) fn note_cleared(&mut self, index: LogIndex, term: Term, range: &KeyRange) {
        if range.end.is_empty() {
            *self = WrittenKeys::since(index, term);
            return;
        }
        self.cleared.note(index, &range.start, &range.end, 0, 0);
        // A sequence may begin in the range and have rows behind it.
        self.sequences.retain(|key, _| !range.contains(key) || range.end.starts_with(key));
    }

    /// Forgets the sequences that a split has taken away.
    pub(crate) fn retain(&mut self, ranges: &RangeSet) {
        self.sequences.retain(|key, _| ranges.contains(key));
    }

    /// IC1. `None`: the entry is too old, or is not of this log, as after the loss of a majority.
    pub(crate) fn after(&self, index: LogIndex, term: Term) -> Option<RangeSet> {
        let known = self.terms.iter().rfind(|(first, _)| *first <= index);
        if known.is_none_or(|(_, known)| *known != term) && !bank::has("unknown-entry-counts-as-known") {
            return None;
        }
        let cleared = self.cleared.0.iter().filter(|step| step.index > index);
        let mut ranges =
            Vec::from_iter(cleared.map(|step| KeyRange::new(&step.lowest[..], &step.highest[..])));
        for (key, sequence) in self.sequences.iter().filter(|(_, sequence)| sequence.index > index) {
            ranges.push(KeyRange::point(key));
            ranges.extend(sequence.steps().filter(|step| step.index > index).map(|step| {
                KeyRange::new(
                    [&key[..], &step.lowest[..]].concat(),
                    [&key[..], &step.highest[..], &[0]].concat(),
                )
            }));
        }
        Some(ranges.into())
    }

    /// Its steps, and about their bytes.
    pub(crate) fn memory_usage(&self) -> (usize, usize) {
        let steps = self.sequences.values().flat_map(Sequence::steps).chain(&self.cleared.0);
        steps.fold((0, 0), |(count, bytes), step| {
            (count + 1, bytes + size_of::<Step>() + step.lowest.len() + step.highest.len())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_for_a_long_log_is_in_proportion_to_what_was_missed() {
        const ENTRIES: u64 = 20_000;
        let key = |n: u64| [&b"b"[..], &n.to_be_bytes()].concat();
        let (mut written, value) = (WrittenKeys::since(0, 1), Bytes::from(vec![0; 100]));
        for number in 1..=ENTRIES {
            let writes = vec![(key(number), Some(value.clone())), (b"s".to_vec(), Some(Bytes::new()))];
            let append = Append { sequence: vec![7], number, writes, dropped: vec![], consumed: vec![] };
            written.note(number, &append, 100);
        }
        assert_eq!(written.memory_usage().0, STEPS_MAX + 1);
        for missed in [1, 10, 100, 1_000, 5_000] {
            let keys = written.after(ENTRIES - missed, 1).unwrap();
            let has = |n: &u64| keys.contains(&[&[7][..], &key(*n)].concat());
            assert!((ENTRIES - missed + 1..=ENTRIES).all(|n| has(&n)));
            let named = (1..=ENTRIES).filter(has).count() as u64;
            assert!(named <= 4 * missed, "{named} for {missed}");
        }
        assert!(written.after(5, 2).is_none());
        written.note_cleared(ENTRIES + 1, 1, &KeyRange::prefix(&[8]));
        assert_eq!(
            written.after(ENTRIES, 1),
            Some(vec![KeyRange::prefix(&[8])].into()),
            "only the neighbour"
        );
    }
}
