//! Operators and functions of `intarray`. Its `&&`, `@>` and `<@` are those of all arrays.

use super::args::{Items, array, int4, text};
use super::registry::*;
use crate::{Datum, Error, EvalContext, Result, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;

/// The numbers in these arrays and integers. 22004 for a NULL among them.
fn numbers(values: &[Datum]) -> Result<Vec<i32>> {
    let items = values.iter().flat_map(|value| match value {
        Datum::Array(a) => &a.items[..],
        _ => std::slice::from_ref(value),
    });
    let number = |item: &Datum| match item {
        Datum::Null => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls")),
        _ => int4(item),
    };
    items.map(number).collect()
}

/// The same in order, each once.
fn set(values: &[Datum]) -> Result<Vec<i32>> {
    let mut all = numbers(values)?;
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

fn items<'a>(numbers: impl IntoIterator<Item = i32>, c: &'a Ctx<'_>) -> Result<Items<'a>> {
    Items::of(numbers.into_iter().map(|n| Ok(Datum::Int4(n))), c.settings)
}

fn list(numbers: impl IntoIterator<Item = i32>, c: &Ctx<'_>) -> Result<Datum> {
    items(numbers, c)?.finish(Type::Int4)
}

/// Changes the numbers of an array. It keeps its lower bounds, and its shape unless it gets shorter.
fn edit(a: &[Datum], c: &Ctx<'_>, change: impl FnOnce(&mut Vec<i32>)) -> Result<Datum> {
    let (old, mut all) = (array(&a[0])?, numbers(&a[..1])?);
    change(&mut all);
    let mut dimensions = old.dimensions().to_vec();
    if all.is_empty() {
        return list(all, c);
    } else if all.len() < old.items.len() {
        dimensions.iter_mut().for_each(|dimension| dimension.length = 1);
        dimensions[0].length = all.len() as i32;
    }
    items(all, c)?.shaped(Type::Int4, dimensions)
}

fn ascending(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    edit(a, c, |all| all.sort_unstable())
}

fn descending(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    edit(a, c, |all| all.sort_unstable_by(|x, y| y.cmp(x)))
}

fn sort(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    match text(&a[1])? {
        word if word.eq_ignore_ascii_case("desc") => descending(a, c),
        word if word.eq_ignore_ascii_case("asc") || numbers(&a[..1])?.len() < 2 => ascending(a, c),
        _ => Err(Error::invalid_parameter("the direction must be \"asc\" or \"desc\"")),
    }
}

fn count(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Int4(array(&a[0])?.items.len() as i32))
}

fn position(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let wanted = int4(&a[1])?;
    Ok(Datum::Int4(numbers(&a[..1])?.iter().position(|n| *n == wanted).map_or(0, |at| at as i32 + 1)))
}

/// A negative start counts from the end. A length that is not positive leaves so many off the end.
fn subarray(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let all = numbers(&a[..1])?;
    let (count, start) = (all.len() as i64, i64::from(int4(&a[1])?));
    let start = if start < 0 { count + start } else { start.max(1) - 1 };
    let length = a.get(2).and_then(Datum::as_i64).unwrap_or(0);
    let end = length + if length > 0 { start } else { count };
    list(all.into_iter().take(end.max(0) as usize).skip(start.max(0) as usize), c)
}

/// The intersection, or else the difference.
fn filter<const COMMON: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let right = set(&a[1..])?;
    list(set(&a[..1])?.into_iter().filter(|n| right.binary_search(n).is_ok() == COMMON), c)
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("#", &[INTEGERS], I4, count),
    sig("#", &[INTEGERS, I4], I4, position),
    sig("+", &[INTEGERS, I4], INTEGERS, |a, c| list(numbers(a)?, c)),
    sig("+", &[INTEGERS, INTEGERS], INTEGERS, |a, c| list(numbers(a)?, c)),
    sig("-", &[INTEGERS, I4], INTEGERS, |a, c| {
        let unwanted = int4(&a[1])?;
        edit(a, c, |all| all.retain(|n| *n != unwanted))
    }),
    sig("-", &[INTEGERS, INTEGERS], INTEGERS, filter::<false>),
    sig("|", &[INTEGERS, I4], INTEGERS, |a, c| list(set(a)?, c)),
    sig("|", &[INTEGERS, INTEGERS], INTEGERS, |a, c| list(set(a)?, c)),
    sig("&", &[INTEGERS, INTEGERS], INTEGERS, filter::<true>),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("icount", &[INTEGERS], I4, count),
    sig("idx", &[INTEGERS, I4], I4, position),
    sig("intset", &[I4], INTEGERS, |a, c| list(numbers(a)?, c)),
    sig("sort", &[INTEGERS], INTEGERS, ascending),
    sig("sort", &[INTEGERS, TEXT], INTEGERS, sort),
    sig("sort_asc", &[INTEGERS], INTEGERS, ascending),
    sig("sort_desc", &[INTEGERS], INTEGERS, descending),
    sig("subarray", &[INTEGERS, I4], INTEGERS, subarray),
    sig("subarray", &[INTEGERS, I4, I4], INTEGERS, subarray),
    sig("uniq", &[INTEGERS], INTEGERS, |a, c| edit(a, c, Vec::dedup)),
];
