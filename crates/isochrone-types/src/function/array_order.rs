//! Functions that reorder the first dimension of an array. Its members are elements, or arrays themselves.

use std::cmp::Ordering;

use super::args::*;
use super::registry::*;
use crate::random::up_to;
use crate::strings::collation::Order;
use crate::work::Room;
use crate::{Array, Datum, Error, EvalContext, Interrupt, Result, SqlState};

type Ctx<'a> = EvalContext<'a>;

/// Members that are sorted between two looks at the interrupt.
const RUN_MEMBERS: usize = 256;

/// The positions of the members, for which `room` pays twice.
fn positions(x: &Array, room: &mut Room) -> Result<Vec<usize>> {
    let count = x.dimensions().first().map_or(0, |d| d.length as usize);
    room.grow(2 * count * size_of::<usize>()).map(|()| (0..count).collect())
}

/// The elements of a member.
fn member(x: &Array, at: usize) -> &[Datum] {
    let width = x.items.len() / x.dimensions()[0].length as usize;
    &x.items[at * width..][..width]
}

/// The members at these positions. Without `lower`, the first dimension keeps its lower bound.
fn picked(x: &Array, positions: &[usize], lower: Option<i32>, c: &Ctx<'_>) -> Result<Datum> {
    let (mut out, mut dimensions) = (Items::new(c.settings), x.dimensions().to_vec());
    positions.iter().try_for_each(|at| out.extend(member(x, *at)))?;
    if let Some(first) = dimensions.first_mut() {
        (first.lower, first.length) = (lower.unwrap_or(first.lower), positions.len() as i32);
    }
    out.shaped(x.element, dimensions)
}

fn reverse(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (x, mut room) = (array(&a[0])?, Room::new(c.settings));
    let mut all = positions(x, &mut room)?;
    all.reverse();
    picked(x, &all, None, c)
}

/// `array_shuffle`, or with a size `array_sample`. As in PostgreSQL, `setseed` has no effect on them.
fn sample(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (x, mut room) = (array(&a[0])?, Room::new(c.settings));
    let mut all = positions(x, &mut room)?;
    let size = a.get(1).map(int4).transpose()?;
    let count =
        size.map_or(Ok(all.len()), usize::try_from).ok().filter(|n| *n <= all.len()).ok_or_else(|| {
            Error::invalid_parameter(format!("sample size must be between 0 and {}", all.len()))
        })?;
    for at in 0..count {
        c.settings.interrupt.check()?;
        let other = at + up_to((all.len() - 1 - at) as u64, c.random) as usize;
        all.swap(at, other);
    }
    picked(x, &all[..count], size.map(|_| 1), c)
}

/// A stable merge sort, because that of the standard library cannot be interrupted.
fn merge_sort(
    all: &mut [usize],
    order: &dyn Fn(usize, usize) -> Ordering,
    interrupt: &Interrupt,
) -> Result<()> {
    if all.len() <= RUN_MEMBERS {
        all.sort_by(|x, y| order(*x, *y));
        return interrupt.check();
    }
    let mut right = all.len() / 2;
    merge_sort(&mut all[..right], order, interrupt)?;
    merge_sort(&mut all[right..], order, interrupt)?;
    let (left_half, mut to) = (all[..right].to_vec(), 0);
    for left in left_half {
        interrupt.check()?;
        while right < all.len() && order(all[right], left).is_lt() {
            interrupt.check()?;
            all[to] = all[right];
            (to, right) = (to + 1, right + 1);
        }
        all[to] = left;
        to += 1;
    }
    Ok(())
}

/// `array_sort(array [, descending [, nulls_first]])`, with texts in this order or else by code points.
/// A NULL argument gives NULL.
pub fn array_sort(a: &[Datum], order: Option<&Order>, c: &Ctx<'_>) -> Result<Datum> {
    if a.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let (x, mut room) = (array(&a[0])?, Room::new(c.settings));
    let mut all = positions(x, &mut room)?;
    if all.len() > 1 && !x.element.is_ordered() && !x.element.is_row() {
        let message = format!("could not identify a comparison function for type {}", x.element);
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let keys = order.map(|order| order.key(&a[0], c.settings)).transpose()?;
    let keys = keys.as_ref().map_or(Ok(x), array)?;
    let descending = a.get(1).is_some_and(Datum::is_true);
    let nulls_first = a.get(2).map_or(descending, Datum::is_true);
    let compare = |i, j| {
        let (p, q) = (member(keys, i), member(keys, j));
        let has_null = x.dimensions().len() == 1 && (p[0].is_null() || q[0].is_null());
        // In the order of values, NULL is last.
        let is_reversed = if has_null { nulls_first } else { descending };
        if is_reversed { q.cmp(p) } else { p.cmp(q) }
    };
    merge_sort(&mut all, &compare, &c.settings.interrupt)?;
    picked(x, &all, None, c)
}

fn sort(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    array_sort(a, None, c)
}

pub(super) const RECENT: &[Sig] = &[
    sig("array_reverse", &[P::Array], P::Array, reverse),
    sig("array_sample", &[P::Array, I4], P::Array, sample).volatile(),
    sig("array_shuffle", &[P::Array], P::Array, sample).volatile(),
    sig("array_sort", &[P::Array], P::Array, sort),
    sig("array_sort", &[P::Array, BOOL], P::Array, sort),
    sig("array_sort", &[P::Array, BOOL, BOOL], P::Array, sort),
];
