//! Distances between vectors, and between bit strings.
//!
//! Invariant
//!   VX1  A distance has the same bits on every processor, at a gateway and at a shard. Sums are kept in
//!        [`LANES`] lanes that are added in a fixed order. The compiler maps the lanes to whatever vector
//!        registers there are, and neither reorders nor fuses the operations.

use super::{Vector, half, invalid};
use crate::{Datum, Packed, Result, Type};

const LANES: usize = 16;

/// A distance operator. The numbers are those in programs for shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Metric {
    /// `<->`
    L2 = 0,
    /// `<#>`, the negated inner product.
    InnerProduct = 1,
    /// `<=>`
    Cosine = 2,
    /// `<+>`
    L1 = 3,
    /// `<~>`
    Hamming = 4,
    /// `<%>`
    Jaccard = 5,
}

/// By metric: its operator, its function, and how the names of its operator classes end.
const NAMES: [(&str, &str, &str); 6] = [
    ("<->", "l2_distance", "_l2_ops"),
    ("<#>", "vector_negative_inner_product", "_ip_ops"),
    ("<=>", "cosine_distance", "_cosine_ops"),
    ("<+>", "l1_distance", "_l1_ops"),
    ("<~>", "hamming_distance", "_hamming_ops"),
    ("<%>", "jaccard_distance", "_jaccard_ops"),
];

impl Metric {
    /// All, in the order of their numbers.
    pub const ALL: [Metric; 6] =
        [Metric::L2, Metric::InnerProduct, Metric::Cosine, Metric::L1, Metric::Hamming, Metric::Jaccard];

    /// Its operator.
    pub fn symbol(self) -> &'static str {
        NAMES[self as usize].0
    }

    /// What the built-in operator or function of this name computes for operands of this type.
    pub fn of_call(name: &str, ty: Type) -> Option<Metric> {
        let at = NAMES.iter().position(|names| names.0 == name || names.1 == name)?;
        (super::kind_of(ty).is_some() || matches!(ty, Type::Bit(_))).then_some(Metric::ALL[at])
    }

    /// What an operator class orders by.
    pub fn of_class(class: &str) -> Option<Metric> {
        NAMES.iter().position(|names| class.ends_with(names.2)).map(|at| Metric::ALL[at])
    }

    /// The distance between two values of one type; 22000 if their dimensions differ.
    pub(crate) fn between(self, a: &Datum, b: &Datum) -> Result<f64> {
        match (a, b) {
            (Datum::Bits(a), Datum::Bits(b)) if a.len() != b.len() => {
                Err(invalid(format!("different bit lengths {} and {}", a.len(), b.len())))
            }
            // The lowest bit of a digit is its value.
            (Datum::Bits(a), Datum::Bits(b)) => Ok(self.of_bits::<1>(a.as_bytes(), b.as_bytes())),
            _ => {
                let (a, b) = (Vector::of(a), Vector::of(b));
                a.require_alike(b).map(|()| self.of_vectors(a, b))
            }
        }
    }

    /// The vectors have the same type and dimensions.
    pub(crate) fn of_vectors(self, a: Vector<'_>, b: Vector<'_>) -> f64 {
        let product = |a, b| sum_over(a, b, |x, y| x * y);
        match self {
            Metric::InnerProduct => -product(a, b),
            Metric::Cosine => 1.0 - (product(a, b) / (product(a, a) * product(b, b)).sqrt()).clamp(-1.0, 1.0),
            Metric::L1 => sum_over(a, b, |x, y| (x - y).abs()),
            _ => sum_over(a, b, |x, y| (x - y) * (x - y)).sqrt(),
        }
    }

    /// Of each byte, only the bits in `MASK` count.
    pub(crate) fn of_bits<const MASK: u8>(self, a: &[u8], b: &[u8]) -> f64 {
        if self == Metric::Hamming {
            return count_ones(a, b, |x, y| (x ^ y) & MASK);
        }
        match count_ones(a, b, |x, y| x & y & MASK) {
            0.0 => 1.0,
            both => 1.0 - both / count_ones(a, b, |x, y| (x | y) & MASK),
        }
    }
}

#[inline]
fn count_ones(a: &[u8], b: &[u8], bits: impl Fn(u8, u8) -> u8) -> f64 {
    a.iter().zip(b).fold(0u32, |count, (x, y)| count.wrapping_add(bits(*x, *y).count_ones())).into()
}

/// A number in memory, or the bytes of a stored one.
pub(super) trait Element: Copy {
    fn value(self) -> f32;
}

impl Element for f32 {
    #[inline(always)]
    fn value(self) -> f32 {
        self
    }
}

impl Element for [u8; 4] {
    #[inline(always)]
    fn value(self) -> f32 {
        f32::from_le_bytes(self)
    }
}

impl Element for [u8; 2] {
    #[inline(always)]
    fn value(self) -> f32 {
        half::widen(u16::from_le_bytes(self))
    }
}

/// Inlined, the final additions would make the compiler choose narrower registers for this loop.
#[inline(never)]
fn lane_sums<E: Element>(a: &[[E; LANES]], b: &[[E; LANES]], term: impl Fn(f32, f32) -> f32) -> [f32; LANES] {
    let mut lanes = [0.0; LANES];
    for (x, y) in a.iter().zip(b) {
        for at in 0..LANES {
            lanes[at] += term(x[at].value(), y[at].value());
        }
    }
    lanes
}

/// The sum of a term over all positions (VX1).
#[inline]
pub(super) fn sum<E: Element>(a: &[E], b: &[E], term: impl Fn(f32, f32) -> f32 + Copy) -> f32 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks(), b.as_chunks());
    let lanes = lane_sums(a, b, term);
    let quarter = |at: usize| (lanes[at] + lanes[at + 4]) + (lanes[at + 8] + lanes[at + 12]);
    let whole = (quarter(0) + quarter(2)) + (quarter(1) + quarter(3));
    a_rest.iter().zip(b_rest).fold(whole, |sum, (x, y)| sum + term(x.value(), y.value()))
}

/// The same for stored vectors. The term of two zeros is zero.
#[inline]
pub(crate) fn sum_over(a: Vector<'_>, b: Vector<'_>, term: impl Fn(f32, f32) -> f32 + Copy) -> f64 {
    f64::from(match a.kind {
        Packed::Sparsevec => {
            let (mut others, mut sum) = (b.pairs().peekable(), 0.0);
            for (at, x) in a.pairs() {
                while let Some((_, y)) = others.next_if(|other| other.0 < at) {
                    sum += term(0.0, y);
                }
                sum += term(x, others.next_if(|other| other.0 == at).map_or(0.0, |other| other.1));
            }
            others.fold(sum, |sum, (_, y)| sum + term(0.0, y))
        }
        Packed::Halfvec => sum(a.bytes.as_chunks::<2>().0, b.bytes.as_chunks().0, term),
        _ => sum(a.bytes.as_chunks::<4>().0, b.bytes.as_chunks().0, term),
    })
}

pub(super) fn dot(a: &[f32], b: &[f32]) -> f32 {
    sum(a, b, |x, y| x * y)
}

pub(super) fn squared_distance(a: &[f32], b: &[f32]) -> f32 {
    sum(a, b, |x, y| (x - y) * (x - y))
}
