//! Whether a query matches a document.
//!
//! Outside phrases, the operators are those of logic. Inside one they work on sets of positions: `!` is the
//! complement, `|` the union, and `&` the intersection. A phrase is an intersection after a shift.

use std::ops::RangeInclusive;

use super::{Node, Operator, Query, Term, Vector};
use crate::work::Room;
use crate::{Result, Settings};

/// Says where terms occur. Each comes with its index among [`Query::terms`].
trait Document {
    fn contains(&self, index: usize, term: Term) -> bool;
    /// In any order. `None` if the term occurs without positions.
    fn positions(&self, index: usize, term: Term) -> Option<Vec<u32>>;
}

impl Document for Vector<'_> {
    fn contains(&self, _: usize, term: Term) -> bool {
        self.find(term.lexeme, term.prefix)
            .any(|entry| entry.is_stripped() || entry.positions().any(|p| p.has_weight_in(term.weights)))
    }

    fn positions(&self, _: usize, term: Term) -> Option<Vec<u32>> {
        self.find(term.lexeme, term.prefix).try_fold(Vec::new(), |mut all, entry| {
            all.extend(
                entry.positions().filter(|p| p.has_weight_in(term.weights)).map(|p| u32::from(p.number)),
            );
            (!entry.is_stripped()).then_some(all)
        })
    }
}

/// The operator `@@`.
pub(crate) fn matches(vector: Vector, query: Query, settings: &Settings) -> Result<bool> {
    evaluate(&vector, query, settings)
}

/// The occurrences of a query's terms in a list of words, for ranks and headlines.
pub(super) struct Occurrences<'a> {
    query: Query<'a>,
    /// For each term, the indexes of its words with their positions.
    by_term: Vec<Vec<(usize, u16)>>,
    settings: &'a Settings,
}

impl<'a> Occurrences<'a> {
    pub fn new(query: Query<'a>, settings: &'a Settings) -> Occurrences<'a> {
        Occurrences { query, by_term: vec![Vec::new(); query.terms().count()], settings }
    }

    /// Words come in ascending order.
    pub fn add(&mut self, term: usize, word: usize, position: u16) {
        self.by_term[term].push((word, position));
    }

    /// The first of these ranges of words that the query matches.
    pub fn first_match(
        &self,
        ranges: impl Iterator<Item = RangeInclusive<usize>>,
    ) -> Result<Option<(usize, usize)>> {
        for words in ranges {
            if evaluate(&Window(self, &words), self.query, self.settings)? {
                return Ok(Some(words.into_inner()));
            }
        }
        Ok(None)
    }
}

struct Window<'a>(&'a Occurrences<'a>, &'a RangeInclusive<usize>);

impl Window<'_> {
    fn of_term(&self, index: usize) -> impl Iterator<Item = u32> {
        let all = &self.0.by_term[index];
        let later = &all[all.partition_point(|(word, _)| word < self.1.start())..];
        later.iter().take_while(|(word, _)| word <= self.1.end()).map(|(_, position)| u32::from(*position))
    }
}

impl Document for Window<'_> {
    fn contains(&self, index: usize, _: Term) -> bool {
        self.of_term(index).next().is_some()
    }

    fn positions(&self, index: usize, _: Term) -> Option<Vec<u32>> {
        Some(self.of_term(index).collect())
    }
}

/// Positions are read only if the presence of the terms does not decide.
fn evaluate(document: &impl Document, query: Query, settings: &Settings) -> Result<bool> {
    let (mut terms, mut has_phrase, mut has_negation) = (0, false, false);
    let by_presence = query.try_fold(|node: Node<bool>| {
        has_phrase |= node.distance().is_some();
        has_negation |= matches!(node, Node::Not(_));
        settings.interrupt.check().map(|()| match node {
            Node::Term(term) => {
                terms += 1;
                document.contains(terms - 1, term)
            }
            Node::Not(inner) => !inner,
            Node::Binary(Operator::Or, left, right) => left || right,
            Node::Binary(_, left, right) => left && right,
        })
    })? == Some(true);
    if has_phrase && (by_presence || has_negation) {
        by_positions(document, query, settings)
    } else {
        Ok(by_presence)
    }
}

/// Each node gets both its truth outside a phrase, and its matches inside one.
fn by_positions(document: &impl Document, query: Query, settings: &Settings) -> Result<bool> {
    let (mut terms, mut held_bytes, mut charged_bytes, mut room) = (0, 0, 0, Room::new(settings));
    let root = query.try_fold(|node: Node<(bool, Matches)>| {
        let (holds, matches) = match node {
            Node::Term(term) => {
                terms += 1;
                let matches = Matches::at(document.positions(terms - 1, term));
                (!matches.is_empty(), matches)
            }
            Node::Not((holds, inner)) => {
                return Ok((!holds, Matches { is_complement: !inner.is_complement, ..inner }));
            }
            Node::Binary(operator, left, right) => {
                held_bytes -= left.1.bytes() + right.1.bytes();
                let matches = left.1.combine(operator, &right.1);
                match operator {
                    Operator::And => (left.0 && right.0, matches),
                    Operator::Or => (left.0 || right.0, matches),
                    Operator::Phrase(_) => (!matches.is_empty() && !matches.is_unknown, matches),
                }
            }
        };
        held_bytes += matches.bytes();
        let more = usize::saturating_sub(held_bytes, charged_bytes);
        charged_bytes += more;
        room.grow(more).map(|()| (holds, matches))
    })?;
    Ok(root.is_some_and(|(holds, _)| holds))
}

/// Where a part of a phrase matches.
#[derive(Default)]
struct Matches {
    /// The positions at which the matches end, ascending.
    ends: Vec<u32>,
    /// It matches everywhere but there.
    is_complement: bool,
    /// A lexeme without positions takes part.
    is_unknown: bool,
    /// The distance from the start of a match to its end.
    width: u32,
}

impl Matches {
    fn at(positions: Option<Vec<u32>>) -> Matches {
        let (is_unknown, mut ends) = (positions.is_none(), positions.unwrap_or_default());
        ends.sort_unstable();
        ends.dedup();
        Matches { ends, is_unknown, ..Matches::default() }
    }

    fn bytes(&self) -> usize {
        self.ends.capacity() * size_of::<u32>()
    }

    fn is_empty(&self) -> bool {
        self.ends.is_empty() && !self.is_complement && !self.is_unknown
    }

    fn combine(&self, operator: Operator, right: &Matches) -> Matches {
        let logic = |[a, b]: [bool; 2]| if operator == Operator::Or { a || b } else { a && b };
        let sides = [self, right];
        if !logic(sides.map(|side| !side.is_empty())) {
            return Matches::default();
        } else if self.is_unknown || right.is_unknown {
            return Matches::at(None);
        }
        let [a, b] = sides.map(|side| if side.is_empty() { 0 } else { side.width });
        let (width, shifts) = match operator {
            Operator::Phrase(distance) => {
                let shift = b.saturating_add(distance.into());
                (a.saturating_add(shift), [shift, 0])
            }
            // Both operands begin at the same position.
            _ => (a.max(b), [b.saturating_sub(a), a.saturating_sub(b)]),
        };
        let (is_complement, mut ends) = (logic(sides.map(|side| side.is_complement)), Vec::new());
        let mut lists =
            [0, 1].map(|n| sides[n].ends.iter().map(move |end| end.saturating_add(shifts[n])).peekable());
        while let Some(end) = lists.iter_mut().filter_map(|list| list.peek().copied()).min() {
            let is_member = [0, 1].map(|n| lists[n].next_if_eq(&end).is_some() != sides[n].is_complement);
            if logic(is_member) != is_complement {
                ends.push(end);
            }
        }
        Matches { ends, is_complement, is_unknown: false, width }
    }
}
