//! The operators and functions on `tsvector` and `tsquery` values.

use rustc_hash::FxHashSet;

use super::args::{Items, array, int4, text};
use super::registry::*;
use super::sets::{SetRows, SetSig, rows};
use crate::search::text_search::matching::matches;
use crate::search::text_search::query::{Item, QueryWriter};
use crate::search::text_search::rank::Ranking;
use crate::search::text_search::rewrite::rewrite;
use crate::search::text_search::vector::{VectorBuilder, weight_of};
use crate::search::text_search::{Node, Operator, Position, Query, TSQUERY, TSVECTOR, Vector};
use crate::work::Room;
use crate::{Datum, Error, EvalContext, Result, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;

pub(super) const VECTOR: P = P::T(TSVECTOR);
pub(super) const QUERY: P = P::T(TSQUERY);
const LETTER: P = P::T(Type::InternalChar);
const WEIGHTS: P = P::T(Type::Array(&Type::Float4));

fn is_match<const VECTOR_AT: usize>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    matches(Vector::of(&a[VECTOR_AT]), Query::of(&a[1 - VECTOR_AT]), c.settings).map(Datum::Bool)
}

fn not_null<'a>(item: &'a Datum, what: &str) -> Result<&'a str> {
    let refusal = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("a {what} must not be null"));
    item.as_str().ok_or_else(refusal)
}

fn weight(letter: &Datum) -> Result<u8> {
    let letter = not_null(letter, "weight")?;
    let unknown = || Error::invalid_parameter(format!("unrecognized weight: \"{letter}\""));
    letter.chars().next().and_then(weight_of).ok_or_else(unknown)
}

/// A text, or the texts of an array.
fn lexeme_set<'a>(value: &'a Datum, c: &Ctx<'_>) -> Result<FxHashSet<&'a [u8]>> {
    let items = if let Datum::Array(a) = value { &a.items } else { std::slice::from_ref(value) };
    let mut room = Room::new(c.settings);
    items
        .iter()
        .filter_map(Datum::as_str)
        .map(|s| room.grow(2 * size_of::<&str>()).map(|()| s.as_bytes()))
        .collect()
}

fn set_weight(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (weight, only) = (weight(&a[1])?, a.get(2).map(|list| lexeme_set(list, c)).transpose()?);
    Vector::of(&a[0]).edit(|lexeme, positions| {
        if only.as_ref().is_none_or(|only| only.contains(lexeme)) {
            positions.iter_mut().for_each(|position| position.weight = weight);
        }
        true
    })
}

fn strip(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Vector::of(&a[0]).edit(|_, positions| {
        positions.clear();
        true
    })
}

fn delete(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let unwanted = lexeme_set(&a[1], c)?;
    Vector::of(&a[0]).edit(|lexeme, _| !unwanted.contains(lexeme))
}

fn filter(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let weights =
        array(&a[1])?.items.iter().try_fold(0u8, |set, letter| weight(letter).map(|w| set | 1 << w))?;
    Vector::of(&a[0]).edit(|_, positions| {
        positions.retain(|position| weights != 0 && position.has_weight_in(weights));
        !positions.is_empty()
    })
}

fn from_array(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let mut vector = VectorBuilder::new(c.settings);
    for item in &array(&a[0])?.items {
        if not_null(item, "lexeme")?.is_empty() {
            return Err(Error::new(SqlState::ZERO_LENGTH_CHARACTER_STRING, "a lexeme must not be empty"));
        }
        vector.add(text(item)?.into())?;
    }
    vector.finish()
}

fn unnest(a: &[Datum], _: &Ctx<'_>) -> Result<SetRows> {
    let vector = a[0].clone();
    Ok(rows((0..).map_while(move |at| {
        let entry = Vector::of(&vector).get(at)?;
        let list = |ty, item: fn(Position) -> Datum| match entry.is_stripped() {
            true => Datum::Null,
            false => Datum::array(ty, entry.positions().map(item).collect()),
        };
        let numbers = list(Type::Int2, |p| Datum::Int2(p.number as i16));
        Some([entry.text(), numbers, list(Type::Text, |p| Datum::text(p.letter().to_string()))])
    })))
}

/// An operator that has an empty operand is left out.
fn apply(operator: Item<'static>, operands: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let queries = operands.iter().map(Query::of);
    let operator: Option<Item> = (!queries.clone().any(Query::is_empty)).then_some(operator);
    QueryWriter::collect(queries.flat_map(Query::items).chain(operator), c.settings)
}

fn phrase(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    apply(Item::binary(Operator::phrase(a.get(2).map_or(Ok(1), int4)?.into())?), &a[..2], c)
}

fn contains<const WHOLE_AT: usize>(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let all = FxHashSet::from_iter(Query::of(&a[WHOLE_AT]).terms().map(|term| term.lexeme));
    Ok(Query::of(&a[1 - WHOLE_AT]).terms().all(|term| all.contains(term.lexeme)).into())
}

fn query_tree(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let part = Query::of(&a[0]).indexable(c.settings)?;
    if Query::of(&part).is_empty() && !Query::of(&a[0]).is_empty() {
        return Ok(Datum::text("T"));
    }
    crate::text::try_to_text(&part, &TSQUERY, c.settings).map(Datum::text)
}

fn rank(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ranking::new(a, c.settings)?.standard().map(Datum::Float4)
}

fn cover_density(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ranking::new(a, c.settings)?.cover_density().map(Datum::Float4)
}

fn order(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Int4(crate::compare(&a[0], &a[1]) as i32))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("@@", &[VECTOR, QUERY], BOOL, is_match::<0>),
    sig("@@", &[QUERY, VECTOR], BOOL, is_match::<1>),
    sig("@@@", &[VECTOR, QUERY], BOOL, is_match::<0>),
    sig("@@@", &[QUERY, VECTOR], BOOL, is_match::<1>),
    sig("||", &[VECTOR, VECTOR], VECTOR, |a, _| Vector::of(&a[0]).concat(Vector::of(&a[1]))),
    sig("&&", &[QUERY, QUERY], QUERY, |a, c| apply(Item::binary(Operator::And), a, c)),
    sig("||", &[QUERY, QUERY], QUERY, |a, c| apply(Item::binary(Operator::Or), a, c)),
    sig("<->", &[QUERY, QUERY], QUERY, phrase),
    sig("!!", &[QUERY], QUERY, |a, c| apply(Node::Not(()), a, c)),
    sig("@>", &[QUERY, QUERY], BOOL, contains::<0>),
    sig("<@", &[QUERY, QUERY], BOOL, contains::<1>),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("length", &[VECTOR], I4, |a, _| Ok(Datum::Int4(Vector::of(&a[0]).entries().len() as i32))),
    sig("setweight", &[VECTOR, LETTER], VECTOR, set_weight),
    sig("setweight", &[VECTOR, LETTER, TEXTS], VECTOR, set_weight),
    sig("strip", &[VECTOR], VECTOR, strip),
    sig("ts_delete", &[VECTOR, TEXT], VECTOR, delete),
    sig("ts_delete", &[VECTOR, TEXTS], VECTOR, delete),
    sig("ts_filter", &[VECTOR, P::T(Type::Array(&Type::InternalChar))], VECTOR, filter),
    sig("array_to_tsvector", &[TEXTS], VECTOR, from_array),
    sig("tsvector_to_array", &[VECTOR], TEXTS, |a, c| {
        Items::of(Vector::of(&a[0]).entries().map(|entry| Ok(entry.text())), c.settings)?.finish(Type::Text)
    }),
    sig("tsvector_cmp", &[VECTOR, VECTOR], I4, order),
    sig("tsquery_cmp", &[QUERY, QUERY], I4, order),
    sig("numnode", &[QUERY], I4, |a, _| Ok(Datum::Int4(Query::of(&a[0]).items().count() as i32))),
    sig("querytree", &[QUERY], TEXT, query_tree),
    sig("tsquery_phrase", &[QUERY, QUERY], QUERY, phrase),
    sig("tsquery_phrase", &[QUERY, QUERY, I4], QUERY, phrase),
    sig("ts_rewrite", &[QUERY, QUERY, QUERY], QUERY, |a, c| rewrite(&a[0], &a[1], &a[2], c.settings)),
    sig("ts_rank", &[VECTOR, QUERY], F4, rank),
    sig("ts_rank", &[VECTOR, QUERY, I4], F4, rank),
    sig("ts_rank", &[WEIGHTS, VECTOR, QUERY], F4, rank),
    sig("ts_rank", &[WEIGHTS, VECTOR, QUERY, I4], F4, rank),
    sig("ts_rank_cd", &[VECTOR, QUERY], F4, cover_density),
    sig("ts_rank_cd", &[VECTOR, QUERY, I4], F4, cover_density),
    sig("ts_rank_cd", &[WEIGHTS, VECTOR, QUERY], F4, cover_density),
    sig("ts_rank_cd", &[WEIGHTS, VECTOR, QUERY, I4], F4, cover_density),
];

pub(super) const SETS: &[SetSig] = &[SetSig(
    "unnest",
    &[VECTOR],
    &[("lexeme", TEXT), ("positions", P::T(Type::Array(&Type::Int2))), ("weights", TEXTS)],
    unnest,
)];
