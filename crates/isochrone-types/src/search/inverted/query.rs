//! What a search reads of an inverted index.

use isochrone_base::KeyRange;

use super::interval::Window;
use crate::search::condition::Condition;

/// A term keeps so many bytes of a scalar, a lexeme or a path.
pub(super) const TERM_BYTES_MAX: usize = 128;

/// What the terms of a row must be for the row to match.
pub type Query = Condition<Lookup>;

/// A test of the terms of a row.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// It has this term.
    Term(Vec<u8>),
    /// It lacks this term.
    Absent(Vec<u8>),
    /// It has one of these.
    Spans(Spans),
}

/// Terms that are adjacent in the index.
#[derive(Clone, Debug)]
pub struct Spans {
    /// They share no key.
    pub ranges: Vec<KeyRange>,
    /// Which of their terms count, if not all do.
    pub window: Option<Window>,
    /// No row has two of the terms.
    pub is_distinct: bool,
}

impl Spans {
    /// The terms that begin with these bytes.
    pub fn prefix(bytes: &[u8], is_distinct: bool) -> Spans {
        // No term that is looked up by a prefix begins with 0xff.
        let range = if bytes.is_empty() { KeyRange::new([], [0xff]) } else { KeyRange::prefix(bytes) };
        Spans { ranges: vec![range], window: None, is_distinct }
    }
}

/// The same range of the keys that begin with a prefix.
pub(super) fn under(prefix: &[u8], range: &KeyRange) -> KeyRange {
    KeyRange { start: [prefix, &range.start].concat(), end: [prefix, &range.end].concat() }
}

impl Lookup {
    /// The same for terms that follow a prefix.
    pub(super) fn under(mut self, prefix: &[u8]) -> Lookup {
        match &mut self {
            Lookup::Term(term) | Lookup::Absent(term) => *term = [prefix, term].concat(),
            Lookup::Spans(spans) => spans.ranges.iter_mut().for_each(|range| *range = under(prefix, range)),
        }
        self
    }
}

pub(super) fn has(term: Vec<u8>) -> Query {
    Condition::Leaf(Lookup::Term(term))
}
