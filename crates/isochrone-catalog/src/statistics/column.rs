//! The distribution of one column, in PostgreSQL's terms, and the parts of the rows that it predicts.
//!
//! All parts are of the whole table, NULLs included. Nothing here fails: a value of another type gives a poor estimate.

use std::cmp::{Ordering, Reverse};

use isochrone_types::fit::misfit;
use isochrone_types::strings::collation::{Collator, key_type};
use isochrone_types::{Datum, Type, compare};

use crate::descriptor::ColumnDescriptor;

/// Most common values that are kept.
pub(super) const COMMON_MAX: usize = 100;
/// Buckets of a histogram.
pub(super) const BUCKETS_MAX: usize = 100;
/// Longer values are not kept, and each counts as distinct.
const VALUE_BYTES_MAX: usize = 256;
/// Where not all values are listed, a common one is so many times as frequent as the average, and was seen in so many blocks.
const COMMON_FACTOR: f64 = 2.0;
const COMMON_BLOCKS_MIN: usize = 8;
/// So many bytes of a text, after those that the bounds of its bucket share, place it in the bucket.
const TEXT_DIGITS_MAX: usize = 12;
/// Two samples resemble each other while no part of the rows has moved by more than this.
const DRIFT_PART_MAX: f64 = 0.15;
/// Nor may the distinct values, or the part of one value that is not rare, differ by more than this factor.
const DRIFT_FACTOR_MAX: f64 = 3.0;
const RARE_PART: f64 = 0.02;
const DAY_US: f64 = 86_400e6;

/// See the file's head.
#[derive(Debug, PartialEq)]
pub struct ColumnStatistics {
    /// The column's type when it was sampled.
    pub ty: Type,
    /// The fraction of rows in which it is NULL.
    pub null_fraction: f64,
    /// Average bytes of a value.
    pub width: usize,
    /// Distinct values other than NULL.
    pub distinct: f64,
    /// The most common values with their parts, the most common first.
    pub common: Vec<(Datum, f64)>,
    /// Bounds that cut the other values into buckets of equal size.
    pub histogram: Vec<Datum>,
}

/// Where a number or a time lies on a line.
fn position(d: &Datum) -> Option<f64> {
    match d {
        Datum::Numeric(n) => n.small_parts().map(|(m, scale)| m as f64 / 10f64.powi(scale.into())),
        Datum::Date(days) => Some(f64::from(*days) * DAY_US),
        Datum::Time(us) | Datum::Timestamp(us) | Datum::Timestamptz(us) => Some(*us as f64),
        _ => d.as_i64().map(|n| n as f64).or(d.as_f64()).filter(|n| n.is_finite()),
    }
}

/// Where three texts in ascending order lie on a line.
///
/// As in PostgreSQL, the bytes after their common prefix are the digits of a fraction. Here each place has
/// its own alphabet, taken from the histogram, so that digits and hexadecimal codes leave no gaps.
fn text_positions(texts: [&[u8]; 3], histogram: &[Datum]) -> [f64; 3] {
    let shared = texts[0].iter().zip(texts[2]).take_while(|(a, b)| a == b).count();
    let (mut positions, mut scales) = ([0.0; 3], [1.0; 3]);
    for place in shared..shared + TEXT_DIGITS_MAX {
        let mut alphabet =
            Vec::from_iter(histogram.iter().filter_map(|d| d.as_str()?.as_bytes().get(place).copied()));
        let classes = [(b'0', b'0', b'9'), (b'a', b'a', b'f'), (b'a', b'g', b'z'), (b'A', b'A', b'Z')];
        for (first, telling, last) in classes {
            if alphabet.iter().any(|byte| (telling..=last).contains(byte)) {
                alphabet.extend(first..=last);
            }
        }
        alphabet.sort_unstable();
        alphabet.dedup();
        for ((text, position), scale) in texts.iter().zip(&mut positions).zip(&mut scales) {
            let digit = text.get(place).map_or(Err(0), |byte| alphabet.binary_search(byte));
            *scale /= alphabet.len().max(1) as f64;
            *position += *scale * digit.unwrap_or_else(|next| next) as f64;
            // After a byte between two digits, the rest cannot matter.
            if digit.is_err() {
                *scale = 0.0;
            }
        }
    }
    positions
}

/// The part of a bucket that is below a value in it.
fn interpolate([low, value, high]: [&Datum; 3], histogram: &[Datum]) -> Option<f64> {
    let [low, at, high] = match (low, value, high) {
        (Datum::Uuid(low), Datum::Uuid(at), Datum::Uuid(high)) => [low, at, high]
            .map(|id| u128::from_be_bytes(*id).saturating_sub(u128::from_be_bytes(*low)) as f64),
        _ if let Some(at) = position(value) => [position(low)?, at, position(high)?],
        _ => text_positions([low.as_str()?, value.as_str()?, high.as_str()?].map(str::as_bytes), histogram),
    };
    Some((at - low) / (high - low))
        .filter(|part| low < high && !part.is_nan())
        .map(|part| part.clamp(0.0, 1.0))
}

/// The order of two values, also where a comparison casts one of them.
fn order(a: &Datum, b: &Datum) -> Ordering {
    if std::mem::discriminant(a) == std::mem::discriminant(b) {
        return compare(a, b);
    }
    match (position(a), position(b), a.as_str(), b.as_str()) {
        (Some(a), Some(b), ..) => a.total_cmp(&b),
        (.., Some(a), Some(b)) => a.trim_end().cmp(b.trim_end()),
        _ => Ordering::Less,
    }
}

impl ColumnStatistics {
    /// From some values, each with the number of its block, of a table with so many rows.
    pub fn of(ty: Type, mut values: Vec<(Datum, usize)>, rows: f64) -> ColumnStatistics {
        let sampled = values.len() as f64;
        let rate = (sampled / rows).min(1.0);
        values.retain(|(d, _)| !d.is_null());
        let present = values.len();
        let bytes = |d: &Datum| match d {
            Datum::Bool(_) => 1,
            Datum::Int2(_) => 2,
            Datum::Int4(_) | Datum::Float4(_) | Datum::Date(_) | Datum::Oid(_) | Datum::Enum(..) => 4,
            Datum::Uuid(_) | Datum::Interval(_) => 16,
            d if d.extent() > 0 => d.extent() + 1,
            _ => 8,
        };
        let width = values.iter().map(|(d, _)| bytes(d)).sum::<usize>() / present.max(1);
        values.retain(|(d, _)| d.extent() <= VALUE_BYTES_MAX && !matches!(d, Datum::Json(_)));
        values.sort_unstable_by(|a, b| compare(&a.0, &b.0).then(a.1.cmp(&b.1)));
        // Each value with its rows and its blocks.
        let mut runs: Vec<(&Datum, usize, usize)> = values
            .chunk_by(|a, b| a.0 == b.0)
            .map(|run| (&run[0].0, run.len(), run.chunk_by(|a, b| a.1 == b.1).count()))
            .collect();

        // Haas and Stokes' estimate. A value counts once for each block: neighbours are often equal.
        let long = present - values.len();
        let seen = (runs.len() + long) as f64;
        let once = (runs.iter().filter(|run| run.2 == 1).count() + long) as f64;
        let sightings = (runs.iter().map(|run| run.2).sum::<usize>() + long).max(1) as f64;
        let distinct = (seen / (1.0 - (1.0 - rate) * once / sightings)).round();

        let lists_all = distinct <= seen && runs.len() <= COMMON_MAX && runs.len() < values.len();
        let stands_out = |(_, count, blocks): &(&Datum, usize, usize)| {
            *count as f64 > COMMON_FACTOR * present as f64 / seen
                && (rate == 1.0 || *blocks >= COMMON_BLOCKS_MIN)
        };
        let mut chosen: Vec<usize> = (0..runs.len()).filter(|n| lists_all || stands_out(&runs[*n])).collect();
        chosen.sort_by_key(|n| Reverse(runs[*n].1));
        chosen.truncate(COMMON_MAX);
        let common = chosen
            .iter()
            .map(|n| (runs[*n].0.clone(), std::mem::take(&mut runs[*n].1) as f64 / sampled))
            .collect();

        let others: Vec<&Datum> =
            runs.iter().flat_map(|(d, count, _)| std::iter::repeat_n(*d, *count)).collect();
        let buckets = BUCKETS_MAX.min((runs.len() - chosen.len()).saturating_sub(1));
        let bound = |n: usize| others[n * (others.len() - 1) / buckets].clone();
        let histogram = if buckets == 0 { Vec::new() } else { (0..=buckets).map(bound).collect() };
        ColumnStatistics {
            ty,
            null_fraction: 1.0 - present as f64 / sampled,
            width,
            distinct,
            common,
            histogram,
        }
    }

    /// The distribution of the sort keys of its values. The bounds of the histogram serve as a sample.
    pub fn of_sort_keys(&self, collator: &Collator) -> ColumnStatistics {
        let mut histogram = Vec::from_iter(self.histogram.iter().filter_map(|d| collator.key(d).ok()));
        histogram.sort();
        let common =
            self.common.iter().filter_map(|(d, part)| Some((collator.key(d).ok()?, *part))).collect();
        ColumnStatistics { ty: key_type(self.ty), common, histogram, ..*self }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let values = self.common.iter().map(|(d, _)| d).chain(&self.histogram);
        size_of::<Self>() + values.map(|d| d.memory_bytes() + size_of::<f64>()).sum::<usize>()
    }

    /// The same for a column that has got another type without a rewrite.
    pub(super) fn retyped(&self, column: &ColumnDescriptor) -> Option<ColumnStatistics> {
        let convert = |value: &Datum| {
            let mut value = value.clone();
            if let Some(relabel) = column.relabel() {
                relabel.apply(&mut value);
            }
            misfit(&value, &column.ty).is_none().then_some(value)
        };
        let common = self.common.iter().map(|(value, part)| Some((convert(value)?, *part)));
        Some(ColumnStatistics {
            ty: column.ty,
            common: common.collect::<Option<_>>()?,
            histogram: self.histogram.iter().map(convert).collect::<Option<_>>()?,
            ..*self
        })
    }

    /// Would both give much the same estimates?
    pub(super) fn resembles(&self, other: &ColumnStatistics) -> bool {
        let in_scale = |a: f64, b: f64| a.max(b) <= a.min(b) * DRIFT_FACTOR_MAX;
        let is_near = |a: f64, b: f64| (a - b).abs() <= DRIFT_PART_MAX;
        let is_alike = |a: f64, b: f64| a.max(b) < RARE_PART || is_near(a, b) && in_scale(a, b);
        let mut common = self.common.iter().chain(&other.common).filter(|(_, part)| *part >= RARE_PART);
        // A stored record may have had no room for the values.
        let has_values = !self.common.is_empty() || !self.histogram.is_empty();
        self.ty == other.ty
            && in_scale(self.distinct, other.distinct)
            && is_alike(self.null_fraction, other.null_fraction)
            && is_alike(1.0 - self.null_fraction, 1.0 - other.null_fraction)
            && (!has_values
                || common.all(|(d, _)| is_alike(self.equal(Some(d)), other.equal(Some(d))))
                    && other.histogram.iter().all(|d| is_near(self.below(d, true), other.below(d, true))))
    }

    /// The part that is neither NULL nor a common value.
    fn others(&self) -> f64 {
        (1.0 - self.null_fraction - self.common.iter().map(|(_, part)| part).sum::<f64>()).max(0.0)
    }

    fn common_where(&self, holds: impl Fn(&Datum) -> bool) -> f64 {
        self.common.iter().filter(|(d, _)| holds(d)).map(|(_, part)| part).sum()
    }

    /// The part that equals a value. `None`: one that is not known yet.
    pub fn equal(&self, value: Option<&Datum>) -> f64 {
        let Some(value) = value else { return (1.0 - self.null_fraction) / self.distinct.max(1.0) };
        match self.common.iter().find(|(d, _)| order(d, value).is_eq()) {
            Some((_, part)) => *part,
            None => self.others() / (self.distinct - self.common.len() as f64).max(1.0),
        }
    }

    /// The part below a value.
    pub fn below(&self, value: &Datum, inclusive: bool) -> f64 {
        let is_below =
            |d: &Datum| order(d, value) < if inclusive { Ordering::Greater } else { Ordering::Equal };
        let bounds = &self.histogram;
        let within = match bounds.partition_point(is_below) {
            _ if bounds.is_empty() => 0.5,
            0 => 0.0,
            n if n == bounds.len() => 1.0,
            n => {
                let inside = interpolate([&bounds[n - 1], value, &bounds[n]], bounds).unwrap_or(0.5);
                ((n - 1) as f64 + inside) / (bounds.len() - 1) as f64
            }
        };
        self.common_where(is_below) + self.others() * within
    }

    /// The part for which a test holds, with the histogram's bounds as a sample.
    pub fn matching(&self, holds: impl Fn(&Datum) -> bool) -> f64 {
        let hits = self.histogram.iter().filter(|d| holds(d)).count() as f64;
        self.common_where(holds) + self.others() * (hits + 0.5) / (self.histogram.len() + 1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(ty: Type, value: impl Fn(usize) -> Datum) -> ColumnStatistics {
        ColumnStatistics::of(ty, (0..10_000).map(|n| (value(n), n)).collect(), 10_000.0)
    }

    #[test]
    fn a_range_inside_a_bucket_is_interpolated() {
        let check = |c: &ColumnStatistics, from: Datum, to: Datum| {
            let rows = (c.below(&to, false) - c.below(&from, false)) * 10_000.0;
            assert!((8.0..12.0).contains(&rows), "{from:?}: {rows}");
        };
        let texts = column(Type::Text, |n| Datum::text(format!("user{n:04}@example.com")));
        check(&texts, Datum::text("user123"), Datum::text("user124"));
        check(&texts, Datum::text("user129"), Datum::text("user12:"));
        let id = |n: usize| Datum::Uuid((u128::MAX / 2 + n as u128).to_be_bytes());
        check(&column(Type::Uuid, id), id(1_230), id(1_240));
    }

    #[test]
    fn a_state_that_flips_is_a_change_and_a_drift_is_none() {
        let pending = |rows| column(Type::Bool, |n| Datum::Bool(n < rows));
        assert!(pending(5_000).resembles(&pending(5_500)));
        assert!(!pending(10).resembles(&pending(1_000)));
        assert!(!pending(9_000).resembles(&pending(1_000)));
    }
}
