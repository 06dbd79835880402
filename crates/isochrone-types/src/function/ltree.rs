//! Operators and functions of `ltree`.

use super::args::int4;
use super::registry::*;
use crate::containers::array::subscript_error;
use crate::scalars::packed::ltree::{labels, lquery, ltxtquery, parse, text};
use crate::{Datum, Error, EvalContext, Packed, Result, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;

pub(super) const LTREE: P = P::T(Type::Packed(Packed::Ltree));
const LTREES: P = P::T(Type::Array(&Type::Packed(Packed::Ltree)));
const LQUERY: P = P::T(Type::Packed(Packed::Lquery));
const LQUERIES: P = P::T(Type::Array(&Type::Packed(Packed::Lquery)));
const LTXTQUERY: P = P::T(Type::Packed(Packed::Ltxtquery));

/// The elements of an array, or a value alone.
fn each(d: &Datum) -> Result<&[Datum]> {
    match d {
        Datum::Array(a) if a.dimensions().len() > 1 => Err(subscript_error("array must be one-dimensional")),
        Datum::Array(a) if a.items.iter().any(Datum::is_null) => {
            Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"))
        }
        Datum::Array(a) => Ok(&a.items),
        _ => Ok(std::slice::from_ref(d)),
    }
}

/// Whether a path matches a pattern. A path as a pattern stands for itself and its descendants.
fn matches(path: &Datum, pattern: &Datum, c: &Ctx<'_>) -> Result<bool> {
    let (source, s) = (text(pattern), c.settings);
    s.interrupt.check()?;
    match pattern {
        Datum::Packed(Packed::Lquery, _) => lquery::Pattern::parse(source, s)?.matches(&labels(path), s),
        Datum::Packed(Packed::Ltxtquery, _) => ltxtquery::Query::parse(source, s)?.matches(&labels(path), s),
        _ => Ok(source.is_empty()
            || text(path).strip_prefix(source).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))),
    }
}

/// The first left operand that takes part in a match. `PATH` is the side of the paths.
fn first<const PATH: usize>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (lefts, rights) = (each(&a[0])?, each(&a[1])?);
    for pair in lefts.iter().flat_map(|left| rights.iter().map(move |right| [left, right])) {
        if matches(pair[PATH], pair[1 - PATH], c)? {
            return Ok(pair[0].clone());
        }
    }
    Ok(Datum::Null)
}

fn any<const PATH: usize>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok((!first::<PATH>(a, c)?.is_null()).into())
}

/// Joins paths and texts.
fn concat(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let parts = a.iter().map(|part| part.as_str().unwrap_or(text(part))).filter(|part| !part.is_empty());
    parse(Packed::Ltree, &Vec::from_iter(parts).join("."), c.settings)
}

fn slice(labels: &[&str], start: i32, end: i32) -> Result<Datum> {
    if !(0..labels.len() as i32).contains(&start) || end < start {
        return Err(Error::invalid_parameter("invalid positions"));
    }
    Ok(Packed::Ltree.text_value(&labels[start as usize..labels.len().min(end as usize)].join(".")))
}

fn subpath(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let labels = labels(&a[0]);
    let from_end = |n: i32| if n < 0 { n + labels.len() as i32 } else { n };
    // PostgreSQL 15 lets a negative offset wrap around twice.
    let (start, length) = (from_end(from_end(int4(&a[1])?)), a.get(2).map_or(Ok(i32::MAX), int4)?);
    slice(&labels, start, if length < 0 { from_end(length) } else { start.saturating_add(length) })
}

fn index(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (path, wanted, offset) = (labels(&a[0]), labels(&a[1]), a.get(2).map_or(Ok(0), int4)?);
    let count = path.len() as i32;
    for at in if offset < 0 { (count + offset).max(0) } else { offset }..count {
        c.settings.interrupt.check()?;
        if !wanted.is_empty() && path[at as usize..].starts_with(&wanted) {
            return Ok(Datum::Int4(at));
        }
    }
    Ok(Datum::Int4(-1))
}

/// The longest path that is a proper ancestor of all.
fn common_ancestor(paths: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let Some(mut common) = paths.first().map(labels) else { return Ok(Datum::Null) };
    for path in paths.iter().map(labels) {
        c.settings.interrupt.check()?;
        let Some((_, parent)) = path.split_last() else { return Ok(Datum::Null) };
        common.truncate(common.iter().zip(parent).take_while(|(x, y)| x == y).count());
    }
    Ok(Packed::Ltree.text_value(&common.join(".")))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("<@", &[LTREE, LTREE], BOOL, any::<0>),
    sig("<@", &[LTREES, LTREE], BOOL, any::<0>),
    sig("<@", &[LTREE, LTREES], BOOL, any::<0>),
    sig("@>", &[LTREE, LTREE], BOOL, any::<1>),
    sig("@>", &[LTREES, LTREE], BOOL, any::<1>),
    sig("@>", &[LTREE, LTREES], BOOL, any::<1>),
    sig("~", &[LTREE, LQUERY], BOOL, any::<0>),
    sig("~", &[LTREES, LQUERY], BOOL, any::<0>),
    sig("~", &[LQUERY, LTREE], BOOL, any::<1>),
    sig("~", &[LQUERY, LTREES], BOOL, any::<1>),
    sig("?", &[LTREE, LQUERIES], BOOL, any::<0>),
    sig("?", &[LTREES, LQUERIES], BOOL, any::<0>),
    sig("?", &[LQUERIES, LTREE], BOOL, any::<1>),
    sig("?", &[LQUERIES, LTREES], BOOL, any::<1>),
    sig("@", &[LTREE, LTXTQUERY], BOOL, any::<0>),
    sig("@", &[LTREES, LTXTQUERY], BOOL, any::<0>),
    sig("@", &[LTXTQUERY, LTREE], BOOL, any::<1>),
    sig("@", &[LTXTQUERY, LTREES], BOOL, any::<1>),
    sig("?<@", &[LTREES, LTREE], LTREE, first::<0>),
    sig("?@>", &[LTREES, LTREE], LTREE, first::<1>),
    sig("?~", &[LTREES, LQUERY], LTREE, first::<0>),
    sig("?@", &[LTREES, LTXTQUERY], LTREE, first::<0>),
    sig("||", &[LTREE, LTREE], LTREE, concat),
    sig("||", &[LTREE, TEXT], LTREE, concat),
    sig("||", &[TEXT, LTREE], LTREE, concat),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    // Query languages that cannot write the operators, such as JPQL, call these.
    sig("ltree_isparent", &[LTREE, LTREE], BOOL, any::<1>),
    sig("ltree_risparent", &[LTREE, LTREE], BOOL, any::<0>),
    sig("ltq_regex", &[LTREE, LQUERY], BOOL, any::<0>),
    sig("lt_q_regex", &[LTREE, LQUERIES], BOOL, any::<0>),
    sig("ltxtq_exec", &[LTREE, LTXTQUERY], BOOL, any::<0>),
    sig("ltree_addltree", &[LTREE, LTREE], LTREE, concat),
    sig("ltree_addtext", &[LTREE, TEXT], LTREE, concat),
    sig("text2ltree", &[TEXT], LTREE, concat),
    sig("ltree2text", &[LTREE], TEXT, |a, _| Ok(text(&a[0]).into())),
    sig("nlevel", &[LTREE], I4, |a, _| Ok(Datum::Int4(labels(&a[0]).len() as i32))),
    sig("subltree", &[LTREE, I4, I4], LTREE, |a, _| slice(&labels(&a[0]), int4(&a[1])?, int4(&a[2])?)),
    sig("subpath", &[LTREE, I4], LTREE, subpath),
    sig("subpath", &[LTREE, I4, I4], LTREE, subpath),
    sig("index", &[LTREE, LTREE], I4, index),
    sig("index", &[LTREE, LTREE, I4], I4, index),
    sig("lca", &[LTREES], LTREE, |a, c| common_ancestor(each(&a[0])?, c)),
    sig("lca", &[LTREE, LTREE], LTREE, common_ancestor).variadic(),
];
