//! Operators, functions and subscripts of arrays.

use super::args::*;
use super::registry::*;
use super::{ResolvedFunction, Volatility};
use crate::containers::array::{self, Dimension, subscript_error};
use crate::text::try_to_text;
use crate::work::Room;
use crate::{Array, Datum, Error, EvalContext, Result, SqlState, Type};
use rustc_hash::FxHashSet;

type Ctx<'a> = EvalContext<'a>;

const INTS: P = P::T(Type::Array(&Type::Int4));

fn concat(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (Datum::Array(x), Datum::Array(y)) = (&a[0], &a[1]) else {
        return Ok(a[usize::from(a[0].is_null())].clone());
    };
    let (outer, more) = match (x.dimensions(), y.dimensions()) {
        (_, []) => return Ok(a[0].clone()),
        ([], _) => return Ok(a[1].clone()),
        (d, e) if d[1..] == e[1..] => (d, e[0].length),
        (d, e) | (e, d) if d[1..] == *e => (d, 1),
        _ => return Err(subscript_error("cannot concatenate incompatible arrays")),
    };
    let mut dimensions = outer.to_vec();
    dimensions[0].length += more;
    Items::of(x.items.iter().chain(&y.items).cloned().map(Ok), c.settings)?.shaped(x.element, dimensions)
}

/// The lower bound of an array that must not have several dimensions.
fn only_lower(x: &Array, otherwise: SqlState) -> Result<i32> {
    match x.dimensions() {
        [] => Ok(1),
        [d] => Ok(d.lower),
        _ => Err(Error::new(otherwise, "argument must be empty or one-dimensional array")),
    }
}

/// An array with one element in front or behind. A NULL array counts as empty.
fn extended(front: &[Datum], x: &Datum, back: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let Datum::Array(x) = x else {
        let items = [front, back].concat();
        return Ok(Datum::array(items[0].natural_type(), items));
    };
    let lower = only_lower(x, SqlState::DATA_EXCEPTION)?;
    Items::of(front.iter().chain(&x.items).chain(back).cloned().map(Ok), c.settings)?
        .finish_from(x.element, lower)
}

/// Has `y` an element that is in `x` (`inside`), or one that is not? NULL is in no array.
fn has_one(x: &Datum, y: &Datum, inside: bool, c: &Ctx<'_>) -> Result<bool> {
    /// Comparisons up to which two arrays are compared item by item rather than by hash.
    const PAIRS_MAX: usize = 1_000;
    let (x, y) = (&array(x)?.items, &array(y)?.items);
    let (mut set, mut room) = (FxHashSet::default(), Room::new(c.settings));
    if x.len() * y.len() > PAIRS_MAX {
        room.grow(x.len() * 3 * size_of::<&Datum>())?;
        set.reserve(x.len());
        for item in x {
            c.settings.interrupt.check()?;
            set.insert(item);
        }
    }
    for item in y {
        c.settings.interrupt.check()?;
        if inside == (!item.is_null() && if set.is_empty() { x.contains(item) } else { set.contains(item) }) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn dimension(a: &[Datum], f: fn(Dimension) -> i32) -> Result<Datum> {
    let (x, n) = (array(&a[0])?, int4(&a[1])?);
    Ok((1..).zip(x.dimensions()).find(|d| d.0 == n).map(|d| f(*d.1)).into())
}

fn to_string(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (Datum::Array(x), Some(separator)) = (&a[0], a[1].as_str()) else { return Ok(Datum::Null) };
    let (mut out, mut before) = (Text::new(c.settings), "");
    for item in &x.items {
        let item = a.get(2).filter(|_| item.is_null()).unwrap_or(item);
        if !item.is_null() {
            out.push(std::mem::replace(&mut before, separator))?;
            out.push(&try_to_text(item, &x.element, c.settings)?)?;
        }
    }
    out.finish()
}

fn positions(a: &[Datum], all: bool, c: &Ctx<'_>) -> Result<Datum> {
    let Datum::Array(x) = &a[0] else { return Ok(Datum::Null) };
    let lower = only_lower(x, SqlState::FEATURE_NOT_SUPPORTED)?;
    let start = match a.get(2) {
        Some(Datum::Null) if x.items.is_empty() || (a[1].is_null() && !x.items.contains(&a[1])) => lower,
        Some(Datum::Null) => {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "initial position must not be null"));
        }
        start => start.map_or(Ok(lower), int4)?,
    };
    let mut out = Items::new(c.settings);
    for (item, at) in x.items.iter().zip(lower..) {
        c.settings.interrupt.check()?;
        if at >= start && *item == a[1] {
            if !all {
                return Ok(at.into());
            }
            out.push(at.into())?;
        }
    }
    if all { out.finish(Type::Int4) } else { Ok(Datum::Null) }
}

fn remove(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let Datum::Array(x) = &a[0] else { return Ok(Datum::Null) };
    let mut out = Items::new(c.settings);
    x.items
        .iter()
        .try_for_each(|i| if *i == a[1] { c.settings.interrupt.check() } else { out.push(i.clone()) })?;
    out.finish_from(x.element, only_lower(x, SqlState::FEATURE_NOT_SUPPORTED)?)
}

fn replace(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let Datum::Array(x) = &a[0] else { return Ok(Datum::Null) };
    let items = x.items.iter().map(|i| Ok(if *i == a[1] { &a[2] } else { i }.clone()));
    Items::of(items, c.settings)?.shaped(x.element, x.dimensions().to_vec())
}

fn fill(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let null = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "dimensions and lower bounds cannot be null");
    if a[1..].iter().any(Datum::is_null) {
        return Err(null());
    }
    let numbers = |d: &Datum| -> Result<Vec<i32>> {
        let x = array(d)?;
        only_lower(x, SqlState::ARRAY_SUBSCRIPT_ERROR)?;
        array::check_dimensions(x.items.len())?;
        x.items.iter().map(|i| int4(i).map_err(|_| null())).collect()
    };
    let lengths = numbers(&a[1])?;
    let lowers = a.get(2).map_or(Ok(vec![1; lengths.len()]), numbers)?;
    if lowers.len() != lengths.len() {
        return Err(subscript_error("wrong number of array subscripts"));
    }
    let dimensions: Vec<_> =
        lowers.into_iter().zip(lengths).map(|(lower, length)| Dimension { lower, length }).collect();
    let items = (0..array::count(&dimensions)?).map(|_| Ok(a[0].clone()));
    Items::of(items, c.settings)?.shaped(a[0].natural_type(), dimensions)
}

/// The array, then the first and last subscript for each of its first dimensions.
fn slice(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let x = array(&a[0])?;
    let (mut skipped, mut kept) = (Vec::new(), Vec::new());
    for (i, d) in x.dimensions().iter().enumerate().filter(|_| a.len() / 2 <= x.dimensions().len()) {
        let first = a.get(1 + 2 * i).map_or(Ok(d.lower), int4)?.max(d.lower);
        let last = a.get(2 + 2 * i).map_or(Ok(i32::MAX), int4)?.min(d.upper());
        if first > last {
            return Ok(Datum::array(x.element, Vec::new()));
        }
        skipped.push(first - d.lower);
        kept.push(Dimension { lower: 1, length: last - first + 1 });
    }
    let item = |mut n: i32| {
        let (mut at, mut stride) = (0, 1);
        for ((d, kept), skipped) in x.dimensions().iter().zip(&kept).zip(&skipped).rev() {
            at += (skipped + n % kept.length) * stride;
            (n, stride) = (n / kept.length, stride * d.length);
        }
        Ok(x.items[at as usize].clone())
    };
    Items::of((0..array::count(&kept)? as i32).map(item), c.settings)?.shaped(x.element, kept)
}

/// `array[i][j]`, or with `sliced` `array[i:j]`, as a function of the array and so many integers; `None` for other types.
pub fn array_subscript(ty: Type, integers: usize, sliced: bool) -> Option<ResolvedFunction> {
    if let Some(part) = super::geometry::subscript(ty).filter(|_| integers == 1) {
        return super::finish(&part, &[ty, Type::Int4]);
    }
    let element = ty.element()?;
    Some(ResolvedFunction {
        name: if sliced { "array_slice" } else { "array_element" },
        arg_types: [vec![ty], vec![Type::Int4; integers]].concat(),
        result: if sliced { element.array_of()? } else { element },
        strict: true,
        volatility: Volatility::Immutable,
        func: if sliced { slice } else { |a, _| Ok(array(&a[0])?.get(&a[1..]).cloned().unwrap_or_default()) },
    })
}

fn append(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    extended(&[], &a[0], &a[1..], c)
}

fn prepend(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    extended(&a[..1], &a[1], &[], c)
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("||", &[P::Array, P::Array], P::Array, concat).with_nulls(),
    sig("||", &[P::Array, P::Element], P::Array, append).with_nulls(),
    sig("||", &[P::Element, P::Array], P::Array, prepend).with_nulls(),
    sig("@>", &[P::Array, P::Array], BOOL, |a, c| Ok(Datum::Bool(!has_one(&a[0], &a[1], false, c)?))),
    sig("<@", &[P::Array, P::Array], BOOL, |a, c| Ok(Datum::Bool(!has_one(&a[1], &a[0], false, c)?))),
    sig("&&", &[P::Array, P::Array], BOOL, |a, c| Ok(Datum::Bool(has_one(&a[0], &a[1], true, c)?))),
];

fn trim_array(a: &[Datum], c: &crate::EvalContext<'_>) -> Result<Datum> {
    let whole = array(&a[0])?;
    let mut lengths: Vec<usize> = whole.dimensions().iter().map(|d| d.length as usize).collect();
    lengths.resize(lengths.len().max(1), 0);
    lengths[0] =
        usize::try_from(int4(&a[1])?).ok().and_then(|n| lengths[0].checked_sub(n)).ok_or_else(|| {
            crate::containers::array::subscript_error(&format!(
                "number of elements to trim must be between 0 and {}",
                lengths[0]
            ))
        })?;
    let kept = Items::of(whole.items.iter().take(lengths.iter().product()).cloned().map(Ok), c.settings)?;
    kept.shaped(
        whole.element,
        lengths.into_iter().map(crate::containers::array::Dimension::from_one).collect(),
    )
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("trim_array", &[P::Array, I4], P::Array, trim_array),
    sig("array_length", &[P::Array, I4], I4, |a, _| dimension(a, |d| d.length)),
    sig("array_upper", &[P::Array, I4], I4, |a, _| dimension(a, Dimension::upper)),
    sig("array_lower", &[P::Array, I4], I4, |a, _| dimension(a, |d| d.lower)),
    sig("cardinality", &[P::Array], I4, |a, _| Ok(Datum::Int4(array(&a[0])?.items.len() as i32))),
    sig("array_ndims", &[P::Array], I4, |a, _| {
        Ok(Some(array(&a[0])?.dimensions().len() as i32).filter(|n| *n > 0).into())
    }),
    sig("array_dims", &[P::Array], TEXT, |a, _| {
        Ok(Some(array::text::bounds(array(&a[0])?)).filter(|s| !s.is_empty()).into())
    }),
    sig("array_append", &[P::Array, P::Element], P::Array, append).with_nulls(),
    sig("array_prepend", &[P::Element, P::Array], P::Array, prepend).with_nulls(),
    sig("array_cat", &[P::Array, P::Array], P::Array, concat).with_nulls(),
    sig("array_position", &[P::Array, P::Element], I4, |a, c| positions(a, false, c)).with_nulls(),
    sig("array_position", &[P::Array, P::Element, I4], I4, |a, c| positions(a, false, c)).with_nulls(),
    sig("array_positions", &[P::Array, P::Element], INTS, |a, c| positions(a, true, c)).with_nulls(),
    sig("array_remove", &[P::Array, P::Element], P::Array, remove).with_nulls(),
    sig("array_replace", &[P::Array, P::Element, P::Element], P::Array, replace).with_nulls(),
    sig("array_fill", &[P::Element, INTS], P::Array, fill).with_nulls(),
    sig("array_fill", &[P::Element, INTS, INTS], P::Array, fill).with_nulls(),
    sig("array_to_string", &[P::Array, TEXT], TEXT, to_string).with_nulls().stable(),
    sig("array_to_string", &[P::Array, TEXT, TEXT], TEXT, to_string).with_nulls().stable(),
];
