//! A table's statistics as bytes; `docs/formats/catalog.md` has the layout.
//!
//! Decoding checks every number and value, so damaged bytes cannot give the planner what a sample could not.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_u64};
use isochrone_types::fit::misfit;
use isochrone_types::row::{decode_value, encode_value, is_storable};
use isochrone_types::{Datum, Type};

use super::column::{BUCKETS_MAX, COMMON_MAX};
use super::{ColumnStatistics, TableStatistics};
use crate::codec::{get_type, put_type};

const VERSION: u8 = 1;
/// Bytes of all common values and histograms. Past it, the columns that have the most lose theirs.
const LISTS_BYTES_MAX: usize = 128 << 10;
/// Columns and expressions that are stored; more are left out. Each takes under 50 bytes beside its lists.
const DISTRIBUTIONS_MAX: usize = 2_048;
/// A larger number of rows is taken for damage.
const ROWS_MAX: f64 = 1e24;
const EMPTY_LISTS: [u8; 2] = [0, 0];

/// The record of a table.
pub fn encode(statistics: &TableStatistics) -> Bytes {
    let columns = statistics.columns.iter().map(|(id, c)| (0, u64::from(*id), c));
    let expressions = statistics.expressions.iter().map(|((index, key), c)| (*index, *key as u64, c));
    let all = columns.chain(expressions).take(DISTRIBUTIONS_MAX);
    let mut all = Vec::from_iter(all.map(|(index, number, c)| (index, number, c, lists(c))));
    all.sort_by_key(|(.., lists)| lists.len());

    let mut out = vec![VERSION, statistics.analyzed.into()];
    put_ts(&mut out, statistics.taken);
    put_u64(&mut out, statistics.rows.to_bits());
    put_u64(&mut out, statistics.last_index.into());
    put_u64(&mut out, all.len() as u64);
    let mut lists_bytes = 0;
    for (index, number, c, lists) in all {
        put_u64(&mut out, index.into());
        put_u64(&mut out, number);
        put_type(&mut out, c.ty);
        for n in [c.null_fraction.to_bits(), c.width as u64, c.distinct.to_bits()] {
            put_u64(&mut out, n);
        }
        lists_bytes += lists.len();
        out.extend_from_slice(if lists_bytes <= LISTS_BYTES_MAX { &lists } else { &EMPTY_LISTS });
    }
    out.into()
}

fn fits(value: &Datum, ty: Type) -> bool {
    !value.is_null() && is_storable(value) && misfit(value, &ty).is_none()
}

fn lists(c: &ColumnStatistics) -> Vec<u8> {
    if !c.common.iter().map(|(value, _)| value).chain(&c.histogram).all(|value| fits(value, c.ty)) {
        return EMPTY_LISTS.to_vec();
    }
    let put_value = |out: &mut Vec<u8>, value| {
        let mut bytes = Vec::new();
        encode_value(value, &mut bytes);
        put_bytes(out, &bytes);
    };
    let mut out = Vec::new();
    put_u64(&mut out, c.common.len() as u64);
    for (value, part) in &c.common {
        put_value(&mut out, value);
        put_u64(&mut out, part.to_bits());
    }
    put_u64(&mut out, c.histogram.len() as u64);
    c.histogram.iter().for_each(|value| put_value(&mut out, value));
    out
}

/// Reads a record.
pub fn decode(bytes: Bytes) -> Result<TableStatistics, DecodeError> {
    let mut r = Reader::new(bytes);
    if r.u8()? != VERSION {
        return Err(DecodeError::Invalid("version of the encoding"));
    }
    let (analyzed, taken, rows, last_index) = (r.u8()? == 1, r.ts()?, get_float(&mut r, ROWS_MAX)?, r.u32()?);
    let (mut columns, mut expressions) = (BTreeMap::new(), BTreeMap::new());
    for _ in 0..get_count(&mut r, DISTRIBUTIONS_MAX)? {
        match (r.u32()?, r.u32()?, Arc::new(get_column(&mut r)?)) {
            (0, id, column) => columns.insert(id, column),
            (index, key, column) => expressions.insert((index, key as usize), column),
        };
    }
    r.finish()?;
    Ok(TableStatistics { rows, columns, expressions, last_index, analyzed, taken })
}

fn get_count(r: &mut Reader, max: usize) -> Result<usize, DecodeError> {
    Some(r.count(1)?).filter(|n| *n <= max).ok_or(DecodeError::Invalid("length of a list"))
}

fn get_float(r: &mut Reader, max: f64) -> Result<f64, DecodeError> {
    Some(f64::from_bits(r.u64()?)).filter(|n| (0.0..=max).contains(n)).ok_or(DecodeError::Invalid("number"))
}

fn get_value(r: &mut Reader, ty: Type) -> Result<Datum, DecodeError> {
    decode_value(&mut &r.bytes()?[..]).ok().filter(|d| fits(d, ty)).ok_or(DecodeError::Invalid("value"))
}

fn get_column(r: &mut Reader) -> Result<ColumnStatistics, DecodeError> {
    let ty = get_type(r)?;
    Ok(ColumnStatistics {
        ty,
        null_fraction: get_float(r, 1.0)?,
        width: r.u32()? as usize,
        distinct: get_float(r, ROWS_MAX)?,
        common: (0..get_count(r, COMMON_MAX)?)
            .map(|_| Ok((get_value(r, ty)?, get_float(r, 1.0)?)))
            .collect::<Result<_, DecodeError>>()?,
        histogram: (0..get_count(r, BUCKETS_MAX + 1)?).map(|_| get_value(r, ty)).collect::<Result<_, _>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(columns: u32, width: usize) -> TableStatistics {
        let values = (0..20).map(|n: usize| (Datum::text(format!("{:0width$}", n.min(10))), n));
        let column = Arc::new(ColumnStatistics::of(Type::Text, values.collect(), 1_000.0));
        TableStatistics {
            rows: 1_000.0,
            columns: (1..=columns).map(|id| (id, column.clone())).collect(),
            expressions: [((3, 1), column)].into(),
            last_index: 3,
            analyzed: true,
            taken: isochrone_base::Timestamp(7),
        }
    }

    #[test]
    fn statistics_come_back_and_damage_never_panics() {
        let bytes = encode(&table(2, 3));
        assert_eq!(decode(bytes.clone()), Ok(table(2, 3)));
        for at in 0..bytes.len() {
            assert!(decode(bytes.slice(..at)).is_err());
            for bit in 0..8 {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= 1 << bit;
                for column in decode(damaged.into()).iter().flat_map(|s| s.columns.values()) {
                    assert!(column.below(&Datum::text("005"), true).is_finite());
                }
            }
        }
    }

    #[test]
    fn the_widest_table_takes_bounded_room() {
        let bytes = encode(&table(1_600, 250));
        assert!(bytes.len() < 2 * LISTS_BYTES_MAX);
        assert_eq!(decode(bytes).unwrap().columns.len(), 1_600);
    }
}
