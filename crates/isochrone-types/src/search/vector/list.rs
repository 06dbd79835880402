//! A list of a vector index in memory, in the form that is quickest to search.
//!
//! Of a dense vector it keeps the difference from the centroid, with one byte for each coordinate. That gives
//! estimates of distances, so the rows that a search finds must be sorted again. Other entries stay whole.

use std::sync::Arc;

use super::Metric;
use super::distance::dot;
use super::space::{Query, Space};

/// The largest coordinate of an entry and of a query. 8,000 of their products fit an `i32`.
const ENTRY_LEVELS: f32 = 127.0;
const QUERY_LEVELS: f32 = 2_047.0;
/// Adding this to a small number rounds it, and leaves the integer in the lowest bits of the sum.
const ROUNDING: f32 = (3 << 22) as f32;

/// Byte strings in one allocation.
#[derive(Default)]
struct Strings {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Strings {
    fn push(&mut self, bytes: impl Iterator<Item = u8>) {
        self.bytes.extend(bytes);
        self.ends.push(self.bytes.len());
    }

    fn get(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }
}

/// See the module.
pub struct List {
    space: Space,
    /// `None` if the entries stay whole.
    centroid: Option<Arc<[f32]>>,
    keys: Strings,
    entries: Strings,
    /// For each difference from the centroid: the unit of its bytes, and its squared length.
    scales: Vec<(f32, f32)>,
}

/// A unit, and the coordinates as multiples of it, of which the largest is `levels`.
#[inline]
fn quantize(point: &[f32], levels: f32) -> (f32, impl Iterator<Item = i16>) {
    // The bits of positive numbers compare as the numbers do, and their maximum can be vectorised.
    let largest = point.iter().fold(0, |max, x| x.abs().to_bits().cast_signed().max(max));
    let unit = (f32::from_bits(largest.cast_unsigned()) / levels).max(f32::MIN_POSITIVE);
    let inverse = unit.recip();
    (unit, point.iter().map(move |x| (x * inverse + ROUNDING).to_bits() as i16))
}

#[inline]
fn integer_dot(entry: &[u8], query: &[i16]) -> i32 {
    let products = entry.iter().zip(query).map(|(x, y)| i32::from(*x as i8).wrapping_mul(i32::from(*y)));
    products.fold(0, i32::wrapping_add)
}

impl List {
    /// An empty list. The centroid is empty for entries that have no point.
    pub fn new(space: Space, centroid: &Arc<[f32]>) -> List {
        let is_quantized = space.is_dense() && space.metric != Metric::L1 && !centroid.is_empty();
        let (keys, entries, scales) = Default::default();
        List { space, centroid: is_quantized.then(|| centroid.clone()), keys, entries, scales }
    }

    /// Adds the entry of the row with this primary key.
    pub fn push(&mut self, key: &[u8], entry: &[u8]) {
        self.keys.push(key.iter().copied());
        let Some(centroid) = &self.centroid else { return self.entries.push(entry.iter().copied()) };
        let mut point = self.space.point(entry).unwrap_or_else(|| centroid.to_vec());
        point.iter_mut().zip(centroid.iter()).for_each(|(x, centre)| *x -= centre);
        let (unit, levels) = quantize(&point, ENTRY_LEVELS);
        // The length is that of the rounded vector. The error of a distance then shrinks with the distance.
        let levels = Vec::from_iter(levels);
        let squares = levels.iter().fold(0i32, |sum, x| sum.wrapping_add(i32::from(*x) * i32::from(*x)));
        self.entries.push(levels.iter().map(|level| *level as u8));
        self.scales.push((unit, unit * unit * squares as f32));
    }

    /// Frees the room for further entries.
    pub fn shrink_to_fit(&mut self) {
        self.entries.bytes.shrink_to_fit();
    }

    /// Frees what only [`List::distances`] needs.
    pub fn keep_only_keys(&mut self) {
        (self.entries, self.scales) = Default::default();
    }

    /// The primary key of an entry.
    pub fn key(&self, at: usize) -> &[u8] {
        self.keys.get(at)
    }

    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        let each = 2 * size_of::<usize>() + size_of::<(f32, f32)>();
        let strings = self.keys.bytes.capacity() + self.entries.bytes.capacity();
        size_of::<List>() + strings + each * self.keys.ends.capacity()
    }

    /// An estimate of [`Query::distance`] for each entry.
    pub fn distances(&self, query: &Query) -> Vec<f32> {
        let Some(centroid) = &self.centroid else {
            return (0..self.keys.ends.len()).map(|at| query.distance(self.entries.get(at))).collect();
        };
        let (metric, mut point) = (query.space.metric, query.point.clone());
        let to_centroid = if metric == Metric::InnerProduct {
            -dot(&point, centroid)
        } else {
            point.iter_mut().zip(centroid.iter()).for_each(|(x, centre)| *x -= centre);
            dot(&point, &point)
        };
        let (query_unit, levels) = quantize(&point, QUERY_LEVELS);
        let levels = Vec::from_iter(levels);
        let distance = |(entry, (unit, length)): (&[u8], &(f32, f32))| {
            let product = integer_dot(entry, &levels) as f32 * unit * query_unit;
            let squared = (to_centroid + length - 2.0 * product).max(0.0);
            match metric {
                Metric::InnerProduct => to_centroid - product,
                Metric::Cosine => squared / 2.0,
                _ => squared.sqrt(),
            }
        };
        self.entries.bytes.chunks_exact(levels.len()).zip(&self.scales).map(distance).collect()
    }
}
