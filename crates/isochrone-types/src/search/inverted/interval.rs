//! The terms of ranges, multiranges, networks, boxes, circles and cubes.
//!
//! A monotonic map takes the outermost bounds of a value to two unsigned numbers of 4, 8 or 16 bytes. The
//! class of the value is the count of hexadecimal digits of their difference.
//!
//!     term = width class lower upper
//!
//! Within a class, a value that reaches a point cannot begin long before it. So a search reads one short span
//! of each class, and drops the entries whose other bound is unsuitable. Values without a lower bound have a
//! class of their own, in which the upper bound comes first.

use isochrone_base::range::prefix_end;
use isochrone_base::{KeyRange, ordered};

use super::kind::Strategy;
use crate::containers::range::Cut;
use crate::{Datum, Packed, Result, Type, key};

/// The term of NULL.
const NULL: [u8; 1] = [0];
/// The classes that are no length.
const UNBOUNDED_BELOW: u8 = 64;
const EMPTY: u8 = 65;
/// A class has lengths of so many more bits than the one before it.
const CLASS_BITS: u32 = 4;

/// The largest number of so many bits.
fn ones(bits: u32) -> u128 {
    !u128::MAX.unbounded_shl(bits)
}

fn number(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0, |n, byte| (n << 8) | u128::from(*byte))
}

/// The left and right edge of a figure, widened by more than the tolerance of their operators.
fn horizontal_extent(kind: Packed, bytes: &[u8]) -> [u128; 2] {
    let field = |n: usize| bytes.as_chunks().0.get(n).map_or(f64::NAN, |eight| f64::from_be_bytes(*eight));
    let [other, x] = match kind {
        // A cube without dimensions lies within all others.
        Packed::Cube => {
            crate::scalars::packed::cube::extents(bytes).first().copied().unwrap_or([f64::NAN; 2])
        }
        _ => [field(2), field(0)],
    };
    let margin = 1e-6 + 1e-12 * (x.abs() + other.abs());
    if !margin.is_finite() {
        return [0, u64::MAX.into()];
    }
    let [left, right] = if kind == Packed::Circle { [x - other, x + other] } else { [other, x] };
    [left - margin, right + margin].map(|edge| {
        let mut key = Vec::new();
        ordered::put_f64(&mut key, edge);
        number(&key)
    })
}

/// The width of the numbers of a value or an element, and its two numbers unless it is empty.
fn extent(value: &Datum, ty: Type) -> Result<(u8, Option<[u128; 2]>)> {
    if let (Datum::Inet(net), None) = (value, ty.subtype()) {
        let ends = [net.bits() & net.mask(), net.bits() | !net.mask()];
        return Ok((net.width / 8, Some(ends.map(|address| address >> (128 - net.width)))));
    }
    if let Datum::Packed(kind @ (Packed::Box | Packed::Circle | Packed::Cube), bytes) = value {
        return Ok((8, Some(horizontal_extent(*kind, bytes))));
    }
    let width: u8 = match ty.subtype() {
        Some(Type::Int2 | Type::Int4 | Type::Date) => 4,
        Some(Type::Int8 | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_)) => 8,
        Some(Type::Float4 | Type::Float8) => 8,
        _ => 16,
    };
    // The first bytes of the key encoding, after its marker.
    let position = |element: &Datum| -> Result<u128> {
        let mut bytes = Vec::new();
        key::encode(element, &element.natural_type(), &mut bytes)?;
        bytes.resize(1 + usize::from(width), 0);
        Ok(number(&bytes[1..]))
    };
    let bound = |cut: &Cut| match cut {
        Cut::Bottom => Ok(0),
        Cut::At(element, _) => position(element),
        Cut::Top => Ok(ones(8 * u32::from(width))),
    };
    let ends = match value {
        Datum::Ranges(all) if ty.subtype() != Some(all.ty) => match all.spans.first().zip(all.spans.last()) {
            Some((first, last)) => Some([bound(&first.lower)?, bound(&last.upper)?]),
            None => None,
        },
        element => Some([position(element)?; 2]),
    };
    Ok((width, ends))
}

fn encoded(width: u8, class: u8, numbers: &[u128]) -> Vec<u8> {
    let mut bytes = vec![width, class];
    numbers.iter().for_each(|n| bytes.extend(&n.to_be_bytes()[16 - usize::from(width)..]));
    bytes
}

pub(super) fn term(value: &Datum, ty: Type) -> Result<Vec<u8>> {
    if value.is_null() {
        return Ok(NULL.to_vec());
    }
    Ok(match extent(value, ty)? {
        (width, None) => encoded(width, EMPTY, &[0, 0]),
        (width, Some([0, upper])) => encoded(width, UNBOUNDED_BELOW, &[upper, 0]),
        (width, Some([lower, upper])) => {
            let bits = u128::BITS - upper.saturating_sub(lower).leading_zeros();
            encoded(width, bits.div_ceil(CLASS_BITS) as u8, &[lower, upper])
        }
    })
}

/// The terms that a search among intervals admits.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    width: u8,
    /// The smallest and largest number of each bound.
    lower: [u128; 2],
    upper: [u128; 2],
    admits_empty: bool,
}

/// No number lies between these.
const NOWHERE: [u128; 2] = [1, 0];

impl Window {
    /// For an operand that is not NULL. An equal value is found by its term instead.
    pub(super) fn new(strategy: Strategy, operand: &Datum, ty: Type) -> Result<Window> {
        let (width, ends) = extent(operand, ty)?;
        let top = ones(8 * u32::from(width));
        let (lower, upper) = match (strategy, ends) {
            (Strategy::Contains, None) => ([0, top], [0, top]),
            (_, None) => (NOWHERE, NOWHERE),
            (Strategy::Contains, Some([from, to])) => ([0, from], [to, top]),
            (Strategy::Within, Some(ends)) => (ends, ends),
            (Strategy::Less, Some([end, _])) | (Strategy::AtMost, Some([_, end])) => ([0, end], [0, end]),
            (Strategy::Greater, Some([_, end])) | (Strategy::AtLeast, Some([end, _])) => {
                ([end, top], [end, top])
            }
            (_, Some([from, to])) => ([0, to], [from, top]),
        };
        let admits_empty = matches!((strategy, ends), (Strategy::Within, _) | (Strategy::Contains, None));
        Ok(Window { width, lower, upper, admits_empty })
    }

    /// What both admit. Networks of two families differ in width.
    pub(super) fn intersect(self, other: Window) -> Window {
        let common = |a: [u128; 2], b: [u128; 2]| [a[0].max(b[0]), a[1].min(b[1])];
        Window {
            width: self.width,
            lower: if self.width == other.width { common(self.lower, other.lower) } else { NOWHERE },
            upper: common(self.upper, other.upper),
            admits_empty: self.admits_empty && other.admits_empty,
        }
    }

    /// The spans that have all terms that it admits, in order.
    pub(super) fn spans(&self) -> Vec<KeyRange> {
        let Window { width, lower, upper, admits_empty } = *self;
        let by_length = (0..=8 * u32::from(width) / CLASS_BITS).filter_map(|class| {
            let shortest = class.checked_sub(1).map_or(0, |below| ones(below * CLASS_BITS) + 1);
            let from = lower[0].max(upper[0].saturating_sub(ones(class * CLASS_BITS)));
            Some((class as u8, [from, lower[1].min(upper[1].checked_sub(shortest)?)]))
        });
        let others =
            [(lower[0] == 0).then_some((UNBOUNDED_BELOW, upper)), admits_empty.then_some((EMPTY, [0, 0]))];
        let span = |(class, [from, to]): (u8, [u128; 2])| {
            let (start, last) = (encoded(width, class, &[from]), encoded(width, class, &[to]));
            (from <= to).then(|| KeyRange { start, end: prefix_end(&last) })
        };
        by_length.chain(others.into_iter().flatten()).filter_map(span).collect()
    }

    /// Does it admit the term that ends these bytes, which lies in one of its spans?
    pub fn admits(&self, bytes: &[u8]) -> bool {
        let width = usize::from(self.width);
        let Some(class) = bytes.len().checked_sub(2 * width + 1).map(|at| bytes[at]) else { return true };
        class >= UNBOUNDED_BELOW
            || (self.upper[0]..=self.upper[1]).contains(&number(&bytes[bytes.len() - width..]))
    }
}
