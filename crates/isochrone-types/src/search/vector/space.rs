//! The values of one vector index: how they are stored, and where they lie among its centroids.
//!
//! An *entry* is a value as the index stores it. Its *point* is a dense vector whose Euclidean neighbours are
//! about its neighbours under the index's metric. Lists are formed by points, so one algorithm serves all
//! types and metrics.

use super::distance::dot;
use super::{Metric, Vector, kind_of};
use crate::{Datum, Packed, Type};

/// The first byte of an entry says that the row has left the index,
pub const REMOVED: u8 = 0;
/// or that its value is NULL,
const NULL: u8 = 1;
/// or that its value follows. A bit string has its binary form.
const VALUE: u8 = 2;
/// Longer sparse vectors and bit strings are hashed to points of so many dimensions.
const HASHED_DIMENSIONS: usize = 2_048;
/// Coordinates are cut to this size, so that no sum of their squares overflows.
const COORDINATE_MAX: f32 = 1e17;
/// The bytes before the bits in the binary form of a bit string.
pub(crate) const BITS_HEAD: usize = 4;

/// The entry for a value.
pub fn entry(value: &Datum) -> Vec<u8> {
    let mut entry = vec![VALUE];
    match value {
        Datum::Packed(_, bytes) => entry.extend_from_slice(bytes),
        Datum::Bits(digits) => crate::scalars::bits::send(digits, &mut entry),
        _ => entry[0] = NULL,
    }
    entry
}

/// A type with its dimensions, and a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// `None` for bit strings.
    kind: Option<Packed>,
    dimensions: usize,
    /// What the index orders by.
    pub metric: Metric,
}

/// The value whose neighbours are searched.
pub struct Query {
    pub(super) space: Space,
    pub(super) point: Vec<f32>,
    entry: Vec<u8>,
}

impl Space {
    /// `None` if the type has no dimensions.
    pub fn new(ty: Type, metric: Metric) -> Option<Space> {
        let (Type::Dimensioned(_, dimensions) | Type::Bit(Some(dimensions))) = ty else { return None };
        Some(Space { kind: kind_of(ty), dimensions: dimensions as usize, metric })
    }

    pub(super) fn is_dense(self) -> bool {
        matches!(self.kind, Some(Packed::Vector | Packed::Halfvec))
    }

    /// Do only the directions of its values count?
    pub(super) fn is_spherical(self) -> bool {
        matches!(self.metric, Metric::Cosine | Metric::Jaccard)
    }

    /// The dimensions of its points.
    pub fn width(self) -> usize {
        if self.is_dense() { self.dimensions } else { self.dimensions.min(HASHED_DIMENSIONS) }
    }

    /// `None` for NULL, for a value of other dimensions, and for zero where a direction is needed.
    pub fn point(self, entry: &[u8]) -> Option<Vec<f32>> {
        let [VALUE, bytes @ ..] = entry else { return None };
        let mut point = match self.kind.map(|kind| Vector { kind, bytes }) {
            Some(vector) if vector.dimensions() != self.dimensions => return None,
            Some(vector) if self.is_dense() => vector.elements(),
            Some(vector) => self.hashed(vector.pairs()),
            None => {
                let bits = bytes.strip_prefix(&(self.dimensions as u32).to_be_bytes())?;
                let ones = (0..8 * bits.len()).filter(|at| bits[at / 8] << (at % 8) >= 0x80);
                self.hashed(ones.map(|at| (at as u32, 1.0)))
            }
        };
        point.iter_mut().for_each(|x| *x = x.clamp(-COORDINATE_MAX, COORDINATE_MAX));
        (!self.is_spherical() || normalize(&mut point)).then_some(point)
    }

    /// Feature hashing: the signs make collisions cancel out on average.
    fn hashed(self, elements: impl Iterator<Item = (u32, f32)>) -> Vec<f32> {
        let (mut point, width) = (vec![0.0; self.width()], self.width());
        let mut elements = elements.peekable();
        let needs_direction = self.is_spherical() && elements.peek().is_some();
        for (at, element) in elements {
            let hash = if (at as usize) < width { at.into() } else { scramble(at.into()) };
            point[hash as u32 as usize % width] += if hash >> 63 == 0 { element } else { -element };
        }
        // Elements can cancel each other, but the value still has distances.
        if needs_direction && point.iter().all(|x| *x == 0.0) {
            point[0] = 1.0;
        }
        point
    }

    /// `None` if the value has no point.
    pub fn query(self, value: &Datum) -> Option<Query> {
        let entry = entry(value);
        Some(Query { space: self, point: self.point(&entry)?, entry })
    }
}

impl Query {
    /// The exact distance of an entry. NaN gives [`f32::MAX`] and NULL infinity, which keeps SQL's order.
    pub fn distance(&self, entry: &[u8]) -> f32 {
        let ([VALUE, bytes @ ..], own) = (entry, &self.entry[1..]) else { return f32::INFINITY };
        let metric = self.space.metric;
        let distance = match self.space.kind {
            Some(kind) => metric.of_vectors(Vector { kind, bytes }, Vector { kind, bytes: own }),
            None => metric.of_bits::<0xff>(bytes.get(BITS_HEAD..).unwrap_or_default(), &own[BITS_HEAD..]),
        };
        (distance as f32).min(f32::MAX)
    }

    /// The smaller this is for a centroid, the sooner its list is read.
    pub fn rank(&self, centroid: &[f32]) -> f32 {
        match self.space.metric {
            _ if centroid.is_empty() => f32::INFINITY,
            Metric::InnerProduct => -dot(&self.point, centroid),
            _ => super::distance::squared_distance(&self.point, centroid),
        }
    }
}

/// Scales a point to length 1. False if it is zero.
pub(super) fn normalize(point: &mut [f32]) -> bool {
    let norm = dot(point, point).sqrt();
    if norm > 0.0 {
        point.iter_mut().for_each(|x| *x /= norm);
    }
    norm > 0.0
}

/// A number that looks random, by the finalizer of SplitMix64.
pub(super) fn scramble(n: u64) -> u64 {
    let n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ n >> 31
}
