//! Operators and functions of `cube`. In a dimension that a cube lacks, both its corners are at 0.

use super::args::{array, float8, int4};
use super::registry::*;
use crate::containers::array::subscript_error;
use crate::scalars::packed::bytes;
use crate::scalars::packed::cube::{DIMENSIONS_MAX, Side, extents, is_point, of, sides};
use crate::{Datum, EvalContext, Packed, Result, Type, compare};

type Ctx<'a> = EvalContext<'a>;

pub(super) const CUBE: P = P::T(Type::Packed(Packed::Cube));
const FLOATS: P = P::T(Type::Array(&Type::Float8));

/// The extents of two cubes in each dimension that one of them has.
fn paired(x: &Datum, y: &Datum) -> impl Iterator<Item = [Side; 2]> {
    let both = [x, y].map(|cube| extents(bytes(cube)));
    let dimensions = both[0].len().max(both[1].len());
    (0..dimensions).map(move |n| both.each_ref().map(|all| all.get(n).copied().unwrap_or_default()))
}

/// How far two cubes are apart in each dimension.
fn gaps(a: &[Datum]) -> impl Iterator<Item = f64> {
    let gap = |[x, y]: [Side; 2]| [y[0] - x[1], x[0] - y[1]].into_iter().find(|gap| *gap > 0.0);
    paired(&a[0], &a[1]).filter_map(gap)
}

pub(super) fn euclidean(a: &[Datum]) -> f64 {
    gaps(a).fold(0.0, |sum, gap| sum + gap * gap).sqrt()
}

fn taxicab(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(gaps(a).fold(0.0, |sum, gap| sum + gap).into())
}

fn chebyshev(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(gaps(a).fold(0.0, f64::max).into())
}

fn overlaps(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(gaps(a).next().is_none().into())
}

/// Only the dimensions of the inner cube count.
fn contains<const OUTER: usize>(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let inner = &a[1 - OUTER];
    let mut pairs = paired(&a[OUTER], inner).take(sides(bytes(inner)).len());
    Ok((!pairs.any(|[outer, inner]| inner[0] < outer[0] || inner[1] > outer[1])).into())
}

/// The elements of an array, as far as they show that there are too many.
fn elements<T>(d: &Datum, read: fn(&Datum) -> Result<T>) -> Result<Vec<T>> {
    let items = &array(d)?.items;
    if items.iter().any(Datum::is_null) {
        return Err(subscript_error("the array must not contain nulls"));
    }
    items.iter().take(DIMENSIONS_MAX + 1).map(read).collect()
}

fn from_arrays(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (first, second) = (elements(&a[0], float8)?, elements(&a[a.len() - 1], float8)?);
    if first.len() != second.len() {
        return Err(subscript_error("the corners of a cube must have the same dimensions"));
    }
    of(first.into_iter().zip(second).map(Side::from))
}

/// Adds a dimension to the cube, if any, that stands before the argument `FROM`.
fn extend<const FROM: usize>(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let side = [float8(&a[FROM])?, float8(&a[a.len() - 1])?];
    of(sides(bytes(&a[0])).into_iter().chain([side]))
}

/// Counts from 1.
fn nth<T: Copy>(all: &[T], n: i32) -> Option<T> {
    all.get(usize::try_from(n).ok()?.checked_sub(1)?).copied()
}

fn required<T: Copy>(all: &[T], n: i32) -> Result<T> {
    nth(all, n).ok_or_else(|| subscript_error(&format!("cube index {n} is out of bounds")))
}

pub(super) fn extent(cube: &Datum, dimension: i32) -> Side {
    nth(&extents(bytes(cube)), dimension).unwrap_or_default()
}

/// Counts through the first corner, and then the second.
fn coordinate(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let sides = sides(bytes(&a[0]));
    let all = Vec::from_iter((0..2).flat_map(|corner| sides.iter().map(move |side| side[corner])));
    required(&all, int4(&a[1])?).map(Datum::Float8)
}

/// Counts through the lower and upper bound of each dimension. A negative number negates the result.
fn bound(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let n = int4(&a[1])?;
    if n == 0 {
        return Err(subscript_error("the bounds of a cube count from 1"));
    }
    let bound = nth(extents(bytes(&a[0])).as_flattened(), n.saturating_abs()).unwrap_or(0.0);
    Ok((bound * f64::from(n.signum())).into())
}

/// A cube that grows gets at least so many dimensions. A side shrinks no further than to its middle.
pub(super) fn enlarge(cube: &Datum, by: f64, dimensions: i32) -> Result<Datum> {
    let mut all = extents(bytes(cube));
    if by > 0.0 {
        all.resize((dimensions.max(0) as usize).min(DIMENSIONS_MAX).max(all.len()), [0.0; 2]);
    }
    let moved = all.into_iter().map(|[low, high]| [low - by, high + by]);
    of(moved.map(|[low, high]| if low > high { [(low + high) / 2.0; 2] } else { [low, high] }))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("=", &[CUBE, CUBE], BOOL, |a, _| Ok(compare(&a[0], &a[1]).is_eq().into())),
    sig("<>", &[CUBE, CUBE], BOOL, |a, _| Ok(compare(&a[0], &a[1]).is_ne().into())),
    sig("&&", &[CUBE, CUBE], BOOL, overlaps),
    sig("@>", &[CUBE, CUBE], BOOL, contains::<0>),
    sig("<@", &[CUBE, CUBE], BOOL, contains::<1>),
    sig("->", &[CUBE, I4], F8, coordinate),
    sig("~>", &[CUBE, I4], F8, bound),
    sig("<->", &[CUBE, CUBE], F8, |a, _| Ok(euclidean(a).into())),
    sig("<#>", &[CUBE, CUBE], F8, taxicab),
    sig("<=>", &[CUBE, CUBE], F8, chebyshev),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("cube", &[F8], CUBE, extend::<0>),
    sig("cube", &[F8, F8], CUBE, extend::<0>),
    sig("cube", &[CUBE, F8], CUBE, extend::<1>),
    sig("cube", &[CUBE, F8, F8], CUBE, extend::<1>),
    sig("cube", &[FLOATS], CUBE, from_arrays),
    sig("cube", &[FLOATS, FLOATS], CUBE, from_arrays),
    sig("cube_dim", &[CUBE], I4, |a, _| Ok(Datum::Int4(sides(bytes(&a[0])).len() as i32))),
    sig("cube_is_point", &[CUBE], BOOL, |a, _| Ok(is_point(bytes(&a[0])).into())),
    sig("cube_ll_coord", &[CUBE, I4], F8, |a, _| Ok(extent(&a[0], int4(&a[1])?)[0].into())),
    sig("cube_ur_coord", &[CUBE, I4], F8, |a, _| Ok(extent(&a[0], int4(&a[1])?)[1].into())),
    sig("cube_coord", &[CUBE, I4], F8, coordinate),
    sig("cube_coord_llur", &[CUBE, I4], F8, bound),
    sig("cube_overlap", &[CUBE, CUBE], BOOL, overlaps),
    sig("cube_contains", &[CUBE, CUBE], BOOL, contains::<0>),
    sig("cube_contained", &[CUBE, CUBE], BOOL, contains::<1>),
    sig("cube_distance", &[CUBE, CUBE], F8, |a, _| Ok(euclidean(a).into())),
    sig("distance_taxicab", &[CUBE, CUBE], F8, taxicab),
    sig("distance_chebyshev", &[CUBE, CUBE], F8, chebyshev),
    sig("cube_enlarge", &[CUBE, F8, I4], CUBE, |a, _| enlarge(&a[0], float8(&a[1])?, int4(&a[2])?)),
    sig("cube_union", &[CUBE, CUBE], CUBE, |a, _| {
        of(paired(&a[0], &a[1]).map(|[x, y]| [x[0].min(y[0]), x[1].max(y[1])]))
    }),
    sig("cube_inter", &[CUBE, CUBE], CUBE, |a, _| {
        of(paired(&a[0], &a[1]).map(|[x, y]| [x[0].max(y[0]), x[1].min(y[1])]))
    }),
    sig("cube_size", &[CUBE], F8, |a, _| {
        let lengths = sides(bytes(&a[0])).into_iter().map(|[x, y]| (x - y).abs());
        Ok(Datum::Float8(if is_point(bytes(&a[0])) { 0.0 } else { lengths.product() }))
    }),
    sig("cube_subset", &[CUBE, INTEGERS], CUBE, |a, _| {
        let all = sides(bytes(&a[0]));
        of(elements(&a[1], int4)?.into_iter().map(|n| required(&all, n)).collect::<Result<Vec<_>>>()?)
    }),
];
