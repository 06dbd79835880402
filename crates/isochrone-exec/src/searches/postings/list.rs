//! The primary keys that one lookup of an inverted index finds, as far as they have been read.

use std::cmp::Reverse;
use std::collections::VecDeque;

use isochrone_base::{Key, KeyRange};

/// The entries that tell how sparse a list is.
pub(super) const SAMPLE_ENTRIES: usize = 16;
const HEAD_BYTES: usize = 15;

/// A primary key that compares in the order of its scan. A short one is a single number.
///
/// No primary key is a prefix of another, so complementing their bytes reverses their order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Posting {
    /// The first bytes, and at the end their count.
    head: u128,
    tail: Option<Box<[u8]>>,
}

impl Posting {
    pub fn new(primary: &[u8], reverse: bool) -> Posting {
        let (first, rest) = primary.split_at(primary.len().min(HEAD_BYTES));
        let mut bytes = [0; HEAD_BYTES + 1];
        bytes[..first.len()].copy_from_slice(first);
        let mask = if reverse { u128::MAX << 8 } else { 0 };
        Posting {
            head: (u128::from_be_bytes(bytes) ^ mask) | first.len() as u128,
            tail: (!rest.is_empty()).then(|| rest.iter().map(|b| if reverse { !b } else { *b }).collect()),
        }
    }

    /// The primary key behind a prefix.
    pub fn key(&self, prefix: &[u8], reverse: bool) -> Key {
        let [first @ .., count] = self.head.to_be_bytes();
        let mut key =
            [prefix, &first[..usize::from(count)], self.tail.as_deref().unwrap_or_default()].concat();
        if reverse {
            key[prefix.len()..].iter_mut().for_each(|b| *b = !*b);
        }
        key
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Posting>() + self.tail.as_deref().map_or(0, <[u8]>::len)
    }
}

/// A test for membership in some ascending keys. It must be asked in ascending order.
pub(super) fn among<'k>(keys: impl Iterator<Item = &'k Posting>) -> impl FnMut(&Posting) -> bool {
    let mut keys = keys.peekable();
    move |wanted| {
        while keys.next_if(|key| *key < wanted).is_some() {}
        keys.peek().is_some_and(|key| *key == wanted)
    }
}

/// How far the next [`SAMPLE_ENTRIES`] of a list go. A sparser list has the greater reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach<'k> {
    Key(&'k Posting),
    /// It ends after so many entries.
    End(Reverse<usize>),
}

/// The entries of a term, or those of some spans, which are all in memory.
#[derive(Default)]
pub(super) struct List {
    /// The key of an entry is this and its primary key.
    pub term: Key,
    /// What has been neither read nor skipped.
    pub rest: Option<KeyRange>,
    pub keys: VecDeque<Posting>,
    /// An undecided candidate up to this one is in the list only if it is in `keys`.
    pub known_to: Option<Posting>,
    /// An estimate of the entries from there to the last candidate.
    pub entries_ahead: usize,
}

impl List {
    pub fn of_term(term: &[u8]) -> List {
        List { rest: Some(KeyRange::prefix(term)), term: term.to_vec(), ..List::default() }
    }

    pub fn has_ended(&self) -> bool {
        self.rest.is_none() && self.keys.is_empty()
    }

    /// The key after which to stop in order to take at most so many. `None`: the list ends before that.
    pub fn horizon(&self, entries: usize) -> Option<&Posting> {
        self.keys.get(entries - 1).or(self.keys.back().filter(|_| self.rest.is_some()))
    }

    pub fn reach(&self) -> Reach<'_> {
        self.horizon(SAMPLE_ENTRIES).map_or(Reach::End(Reverse(self.keys.len())), Reach::Key)
    }

    /// The last of some ascending candidates, of which it is not known whether they are in the list.
    pub fn unknown<'c>(&self, candidates: &'c [Posting]) -> &'c [Posting] {
        match self.rest {
            Some(_) => &candidates[candidates.partition_point(|key| Some(key) <= self.known_to.as_ref())..],
            None => &[],
        }
    }

    /// Extrapolates from the entries that have decided the first of these candidates.
    pub fn estimate(&mut self, entries: usize, candidates: &[Posting]) {
        let unknown = self.unknown(candidates).len();
        self.entries_ahead = 2 * entries * unknown / (2 * (candidates.len() - unknown) + 1);
    }

    /// The next page begins no earlier than at this key, or just behind it.
    pub fn seek(&mut self, to: &Posting, is_behind: bool, reverse: bool) {
        let Some(rest) = &mut self.rest else { return };
        let mut bound = to.key(&self.term, reverse);
        bound.extend((is_behind != reverse).then_some(0));
        match reverse {
            true if bound < rest.end => rest.end = bound,
            false if bound > rest.start => rest.start = bound,
            _ => {}
        }
    }

    /// Drops all up to and including a key.
    pub fn skip_past(&mut self, last: &Posting, reverse: bool) {
        self.keys.drain(..self.keys.partition_point(|key| key <= last));
        self.seek(last, true, reverse);
    }
}
