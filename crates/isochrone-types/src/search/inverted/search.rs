//! Searches among values that have many terms.

use super::kind::{KeyKind, Strategy};
use super::query::{Lookup, Query, Spans, TERM_BYTES_MAX, has};
use super::terms::{Terms, cut, dotted, hash, items, json_scalar, word};
use crate::containers::json::path::Path;
use crate::function::{literals, pattern_outlines};
use crate::scalars::packed::{self, ltree};
use crate::search::condition::HEIGHT_MAX;
use crate::search::text_search::{self, Node, Operator};
use crate::search::trigram::{anchored, ratio};
use crate::strings::unicode;
use crate::work::Text;
use crate::{Datum, Result, Settings, Type};

/// A search that needs more terms than these together leaves the others to the recheck.
const INTERSECTED_MAX: usize = 32;

fn all_of(terms: Terms) -> Query {
    let step = terms.set.len().div_ceil(INTERSECTED_MAX).max(1);
    Query::all(terms.set.into_iter().step_by(step).map(has))
}

/// What a value of the type needs to satisfy an operator. The operand is not NULL.
pub(super) fn query(
    (kind, ty): (KeyKind, Type),
    strategy: Strategy,
    operand: &Datum,
    settings: &Settings,
) -> Result<Query> {
    let (mut terms, text) = (Terms::new(settings), operand.as_str().unwrap_or_default());
    match (kind, strategy) {
        (KeyKind::Lexemes, _) => return lexemes(operand, settings),
        (KeyKind::Paths, _) => {
            return Ok(Query::any(items(operand).iter().map(|item| paths(strategy, item, ty))));
        }
        (KeyKind::Document | KeyKind::DocumentPaths, Strategy::Matches | Strategy::Exists) => {
            return json_path(operand, strategy == Strategy::Matches, settings);
        }
        (_, Strategy::Matches | Strategy::MatchesAnyCase) => {
            let mut branches = Vec::new();
            for outline in pattern_outlines(operand, strategy == Strategy::MatchesAnyCase, settings)? {
                let mut terms = Terms::new(settings);
                terms.trigrams(kind, outline.into_iter())?;
                branches.push(all_of(terms));
            }
            return Ok(Query::any(branches));
        }
        (_, Strategy::Like) => {
            // A language's lower case makes these of `Σ` and `İ`, which the index has as `σ` and `i`.
            let is_certain = |c: &char| !matches!(c, 'ς' | '\u{307}');
            terms.trigrams(kind, anchored(literals(text).map(|c| c.filter(is_certain))))?
        }
        (_, Strategy::AllKeys | Strategy::AnyKey) => {
            items(operand)
                .iter()
                .filter_map(Datum::as_str)
                .try_for_each(|key| terms.hashed(b'k', key.as_bytes()))?;
        }
        (KeyKind::Elements, Strategy::Contains | Strategy::Overlaps) if items(operand).is_empty() => {}
        (KeyKind::Elements, Strategy::Within) => {
            terms.value(kind, operand, ty).and_then(|()| terms.empty_array())?
        }
        (KeyKind::Document, _) => terms.value(KeyKind::DocumentPaths, operand, ty)?,
        _ => terms.value(kind, operand, ty)?,
    }
    let count = terms.set.len();
    let needed = match strategy {
        Strategy::AnyKey | Strategy::Overlaps | Strategy::Within => 1,
        // A text is most similar if it has no other trigrams than those that it shares.
        Strategy::Similar(measure) => {
            (0..=count).take_while(|n| !measure.accepts(ratio(*n, count), settings)).count()
        }
        _ if kind == KeyKind::WordTrigrams => {
            // The trigram of a word's first two letters implies the far more frequent one of its first letter.
            let initials = terms.set.iter().filter_map(|term| match term[..] {
                [b' ', first, ..] => Some(vec![b' ', b' ', first]),
                _ => None,
            });
            Vec::from_iter(initials).iter().for_each(|implied| _ = terms.set.remove(implied));
            return Ok(all_of(terms));
        }
        _ => return Ok(all_of(terms)),
    };
    Ok(Query::at_least(needed, terms.set.into_iter().map(has)))
}

fn lexemes(operand: &Datum, settings: &Settings) -> Result<Query> {
    // For each node: what holds where it matches, and what holds where it does not.
    let both = text_search::Query::of(operand).fold(|node: Node<[Query; 2]>| match node {
        _ if settings.interrupt.check().is_err() => [Query::Always, Query::Always],
        Node::Term(term) if term.prefix => {
            [Query::Leaf(Lookup::Spans(Spans::prefix(cut(term.lexeme), false))), Query::Always]
        }
        Node::Term(term) if term.weights == 0 && term.lexeme.len() < TERM_BYTES_MAX => {
            [has(word(term.lexeme)), Query::Leaf(Lookup::Absent(word(term.lexeme)))]
        }
        Node::Term(term) => [has(word(term.lexeme)), Query::Always],
        Node::Not(operand) => {
            let [matches, fails] = operand;
            [fails, matches]
        }
        Node::Binary(operator, left, right) => {
            let ([a, not_a], [b, not_b]) = (left, right);
            match operator {
                Operator::And => [Query::all([a, b]), Query::any([not_a, not_b])],
                Operator::Or => [Query::any([a, b]), Query::all([not_a, not_b])],
                // A lexeme that a phrase excludes may occur elsewhere.
                Operator::Phrase(_) => [Query::all([a, b]).substitute(&mut unless_absent), Query::Always],
            }
        }
    });
    settings.interrupt.check()?;
    Ok(both.map_or(Query::NEVER, |[matches, _]| matches))
}

/// Does [`lexemes`] admit only the vectors that match a query? It must also rule out NULL, which has no terms.
pub(super) fn is_exact(operand: &Datum) -> bool {
    let query = text_search::Query::of(operand);
    // For each node: whether it has a prefix, and whether it holds without terms.
    let root = query.try_fold(|node: Node<(bool, bool)>| match node {
        Node::Term(term) if term.weights == 0 && term.lexeme.len() < TERM_BYTES_MAX => {
            Ok((term.prefix, false))
        }
        Node::Not((false, holds)) => Ok((false, !holds)),
        Node::Binary(Operator::And, a, b) => Ok((a.0 || b.0, a.1 && b.1)),
        Node::Binary(Operator::Or, a, b) => Ok((a.0 || b.0, a.1 || b.1)),
        _ => Err(()),
    });
    matches!(root, Ok(Some((_, false)))) && query.terms().count() < HEIGHT_MAX
}

fn unless_absent(lookup: Lookup) -> Query {
    if matches!(lookup, Lookup::Absent(_)) { Query::Always } else { Query::Leaf(lookup) }
}

/// For one `ltree` or `lquery`.
fn paths(strategy: Strategy, operand: &Datum, ty: Type) -> Query {
    let descendants = |path: &[u8]| match path {
        [] => Query::Always,
        _ => Query::Leaf(Lookup::Spans(Spans::prefix(cut(path), ty.element().is_none()))),
    };
    let path = dotted(operand);
    match strategy {
        Strategy::Equal => has(word(&path)),
        Strategy::Within => descendants(&path),
        Strategy::Contains => {
            let ends =
                (0..=path.len()).filter(|end| *end == 0 || *end == path.len() || path[end - 1] == b'.');
            Query::any(ends.map(|end| has(word(&path[..end]))))
        }
        _ => {
            let is_label = |level: &&str| level.chars().all(|c| unicode::is_alphanumeric(c) || c == '_');
            let fixed = ltree::text(operand).split_terminator('.').take_while(is_label);
            descendants(String::from_iter(fixed.flat_map(|label| [label, "."])).as_bytes())
        }
    }
}

fn json_path(operand: &Datum, as_predicate: bool, settings: &Settings) -> Result<Query> {
    let text = String::from_utf8_lossy(packed::bytes(operand).get(1..).unwrap_or_default());
    let path = Path::parse(&text, settings)?;
    let below = |above: u64, key: &&str| {
        let mut token = Text::new(settings);
        crate::containers::json::write::string(key, &mut token)
            .map(|()| hash(above, b'p', token.as_str().as_bytes()))
    };
    Ok(path.required(as_predicate).substitute(&mut |(keys, scalar)| {
        keys.iter().try_fold(0, below).map_or(Query::Always, |path| has(json_scalar(path, scalar)))
    }))
}
