//! Operators and functions of ranges and multiranges.

use super::ScalarFn;
use super::registry::*;
use super::sets::{SetSig, rows};
use crate::containers::range::{Cut, Span, construct, difference, family, intersection, of, spans, union};
use crate::{Datum, Error, Result, SqlState, Type};

const R: P = P::Range;
const M: P = P::Multirange;

/// The smallest span that holds all of these values.
fn hull(values: &[Datum]) -> Option<Span> {
    let lower = values.iter().rev().filter_map(|v| spans(v).first()).map(|s| &s.lower).min()?;
    Span::between(lower, values.iter().filter_map(|v| spans(v).last()).map(|s| &s.upper).max()?)
}

/// False where one is empty.
fn position(a: &[Datum], test: fn(Span, Span) -> bool) -> Result<Datum> {
    Ok(hull(&a[..1]).zip(hull(&a[1..])).is_some_and(|(x, y)| test(x, y)).into())
}

fn contains(x: &Datum, y: &Datum) -> Result<Datum> {
    Ok(difference(spans(y), spans(x)).is_empty().into())
}

fn contains_element(x: &Datum, element: &Datum) -> Result<Datum> {
    let (spans, below) = (spans(x), Cut::At(element.clone(), false));
    Ok(spans.get(spans.partition_point(|s| s.upper <= below)).is_some_and(|s| s.lower <= below).into())
}

fn combined(a: &[Datum], what: &str, spans: Vec<Span>) -> Result<Datum> {
    match a[0].natural_type() {
        Type::Range(_) if spans.len() > 1 => Err(Error::new(
            SqlState::DATA_EXCEPTION,
            format!("result of range {what} would not be contiguous"),
        )),
        ty => Ok(of(ty, spans)),
    }
}

/// Each of these for each list of arguments.
fn overloads(args: &[(&'static [P], P)], all: &[(&'static str, ScalarFn)]) -> Vec<Sig> {
    args.iter().flat_map(|(args, result)| all.iter().map(|(name, f)| sig(name, args, *result, *f))).collect()
}

pub(super) fn operators() -> Vec<Sig> {
    [
        overloads(
            &[(&[R, R], BOOL), (&[R, M], BOOL), (&[M, R], BOOL), (&[M, M], BOOL)],
            &[
                ("@>", |a, _| contains(&a[0], &a[1])),
                ("<@", |a, _| contains(&a[1], &a[0])),
                ("&&", |a, _| Ok((!intersection(spans(&a[0]), spans(&a[1])).is_empty()).into())),
                ("<<", |a, _| position(a, |x, y| x.upper <= y.lower)),
                (">>", |a, _| position(a, |x, y| x.lower >= y.upper)),
                ("&<", |a, _| position(a, |x, y| x.upper <= y.upper)),
                ("&>", |a, _| position(a, |x, y| x.lower >= y.lower)),
                ("-|-", |a, _| position(a, |x, y| x.upper == y.lower || y.upper == x.lower)),
            ],
        ),
        overloads(
            &[(&[R, P::Subtype], BOOL), (&[M, P::Subtype], BOOL)],
            &[("@>", |a, _| contains_element(&a[0], &a[1]))],
        ),
        overloads(
            &[(&[P::Subtype, R], BOOL), (&[P::Subtype, M], BOOL)],
            &[("<@", |a, _| contains_element(&a[1], &a[0]))],
        ),
        overloads(
            &[(&[R, R], R), (&[M, M], M)],
            &[
                ("+", |a, c| {
                    combined(a, "union", union(a.iter().flat_map(spans).cloned().map(Ok), c.settings)?)
                }),
                ("*", |a, _| combined(a, "intersection", intersection(spans(&a[0]), spans(&a[1])))),
                ("-", |a, _| combined(a, "difference", difference(spans(&a[0]), spans(&a[1])))),
            ],
        ),
    ]
    .concat()
}

macro_rules! constructors {
    ($range:literal, $multirange:literal, $subtype:ident) => {{
        const RANGE: Type = Type::Range($range);
        const MULTIRANGE: Type = Type::Multirange($multirange);
        let one: ScalarFn = |a, c| construct(RANGE, a, c.settings);
        let many: ScalarFn = |a, c| construct(MULTIRANGE, a, c.settings);
        vec![
            sig(RANGE.name(), &[$subtype, $subtype], P::T(RANGE), one).with_nulls(),
            sig(RANGE.name(), &[$subtype, $subtype, TEXT], P::T(RANGE), one).with_nulls(),
            sig(MULTIRANGE.name(), &[], P::T(MULTIRANGE), many),
            sig(MULTIRANGE.name(), &[P::T(RANGE)], P::T(MULTIRANGE), many).with_nulls().variadic(),
        ]
    }};
}

pub(super) fn functions() -> Vec<Sig> {
    [
        overloads(
            &[(&[R], P::Subtype), (&[M], P::Subtype)],
            &[
                ("lower", |a, _| Ok(hull(a).map(|s| s.lower.value().clone()).into())),
                ("upper", |a, _| Ok(hull(a).map(|s| s.upper.value().clone()).into())),
            ],
        ),
        overloads(
            &[(&[R], BOOL), (&[M], BOOL)],
            &[
                ("isempty", |a, _| Ok(spans(&a[0]).is_empty().into())),
                ("lower_inc", |a, _| Ok(hull(a).is_some_and(|s| s.includes_lower()).into())),
                ("upper_inc", |a, _| Ok(hull(a).is_some_and(|s| s.includes_upper()).into())),
                ("lower_inf", |a, _| Ok(hull(a).is_some_and(|s| s.lower == Cut::Bottom).into())),
                ("upper_inf", |a, _| Ok(hull(a).is_some_and(|s| s.upper == Cut::Top).into())),
            ],
        ),
        overloads(
            &[(&[R, R], R), (&[M], R)],
            &[("range_merge", |a, _| Ok(of(family(a[0].natural_type())?.0, hull(a))))],
        ),
        vec![sig("multirange", &[R], M, |a, _| Ok(of(family(a[0].natural_type())?.1, hull(a))))],
        constructors!(3904, 4451, I4),
        constructors!(3906, 4532, NUM),
        constructors!(3908, 4533, TS),
        constructors!(3910, 4534, TZ),
        constructors!(3912, 4535, DATE),
        constructors!(3926, 4536, I8),
    ]
    .concat()
}

pub(super) const SETS: &[SetSig] = &[SetSig("unnest", &[M], &[("", R)], |a, _| {
    let (all, range) = (a[0].clone(), family(a[0].natural_type())?.0);
    Ok(rows((0..).map_while(move |n: usize| Some([of(range, [spans(&all).get(n)?.clone()])]))))
})];
