//! A table's record of inheritance and partitioning, since cluster version
//! [`isochrone_base::version::SCHEMA_FEATURES`]. `docs/formats/catalog.md` has the layout.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_types::Datum;
use isochrone_types::row::{decode_value, encode_value};

use super::collations::{get_collation, put_collation};
use super::records::{get_choice, get_flags, get_ids, get_list, put_choice, put_flags, put_ids, put_list};
use super::{get_opt_str, get_str, get_type, put_opt_str, put_str, put_type};
use crate::descriptor::{
    Inheritance, PartitionBound, PartitionKey, PartitionKeyPart, PartitionStrategy, RangeValue,
};

/// The tags of bounds.
const DEFAULT: u8 = 0;
const LIST: u8 = 1;
const RANGE: u8 = 2;
const HASH: u8 = 3;

/// The tags of the values of a range.
const MIN: u8 = 0;
const VALUE: u8 = 1;
const MAX: u8 = 2;

pub(super) fn put_record(out: &mut Vec<u8>, record: &Inheritance) {
    put_flags(out, [record.key.is_some(), record.bound.is_some()]);
    put_ids(out, &record.parents);
    for ids in [&record.columns, &record.invalid_indexes] {
        put_ids(out, &Vec::from_iter(ids.iter().copied()));
    }
    put_list(out, &Vec::from_iter(&record.checks), |out, name| put_str(out, name));
    for pairs in [&record.indexes, &record.clones] {
        put_list(out, &Vec::from_iter(pairs), |out, &(&own, &parents)| {
            put_u64(out, own.into());
            put_u64(out, parents.into());
        });
    }
    record.key.iter().for_each(|key| put_key(out, key));
    record.bound.iter().for_each(|bound| put_bound(out, bound));
}

pub(super) fn get_record(r: &mut Reader) -> Result<Inheritance, DecodeError> {
    let [has_key, has_bound] = get_flags(r)?;
    let pair = |r: &mut Reader| Ok((r.u32()?, r.u32()?));
    Ok(Inheritance {
        parents: get_ids(r)?,
        columns: get_ids(r)?.into_iter().collect(),
        invalid_indexes: get_ids(r)?.into_iter().collect(),
        checks: get_list(r, get_str)?.into_iter().collect(),
        indexes: get_list(r, pair)?.into_iter().collect(),
        clones: get_list(r, pair)?.into_iter().collect(),
        key: if has_key { Some(get_key(r)?.into()) } else { None },
        bound: if has_bound { Some(get_bound(r)?.into()) } else { None },
    })
}

fn put_key(out: &mut Vec<u8>, key: &PartitionKey) {
    put_choice(out, &PartitionStrategy::ALL, key.strategy);
    put_list(out, &key.parts, |out, part| {
        put_u64(out, part.column.into());
        put_type(out, part.ty);
        put_opt_str(out, part.expression.as_deref());
        put_collation(out, part.collation.as_ref());
        put_opt_str(out, part.class.as_deref());
    });
}

fn get_key(r: &mut Reader) -> Result<PartitionKey, DecodeError> {
    let strategy = get_choice(r, &PartitionStrategy::ALL)?;
    let parts = get_list(r, |r| {
        Ok(PartitionKeyPart {
            column: r.u32()?,
            ty: get_type(r)?,
            expression: get_opt_str(r)?,
            collation: get_collation(r)?,
            class: get_opt_str(r)?,
        })
    })?;
    if parts.is_empty() {
        return Err(DecodeError::Invalid("partition key"));
    }
    Ok(PartitionKey { strategy, parts })
}

fn put_bound(out: &mut Vec<u8>, bound: &PartitionBound) {
    match bound {
        PartitionBound::Default => out.push(DEFAULT),
        PartitionBound::List(values) => {
            out.push(LIST);
            put_list(out, values, put_value);
        }
        PartitionBound::Range { from, to } => {
            out.push(RANGE);
            put_list(out, from, put_range_value);
            put_list(out, to, put_range_value);
        }
        &PartitionBound::Hash { modulus, remainder } => {
            out.push(HASH);
            put_u64(out, modulus.into());
            put_u64(out, remainder.into());
        }
    }
}

fn get_bound(r: &mut Reader) -> Result<PartitionBound, DecodeError> {
    Ok(match r.u8()? {
        DEFAULT => PartitionBound::Default,
        LIST => PartitionBound::List(get_list(r, get_value)?),
        RANGE => {
            PartitionBound::Range { from: get_list(r, get_range_value)?, to: get_list(r, get_range_value)? }
        }
        HASH => match (r.u32()?, r.u32()?) {
            (modulus, remainder) if remainder < modulus => PartitionBound::Hash { modulus, remainder },
            _ => return Err(DecodeError::Invalid("remainder")),
        },
        _ => return Err(DecodeError::Invalid("partition bound")),
    })
}

fn put_range_value(out: &mut Vec<u8>, value: &RangeValue) {
    match value {
        RangeValue::Min => out.push(MIN),
        RangeValue::Max => out.push(MAX),
        RangeValue::Value(value) => {
            out.push(VALUE);
            put_value(out, value);
        }
    }
}

fn get_range_value(r: &mut Reader) -> Result<RangeValue, DecodeError> {
    match r.u8()? {
        MIN => Ok(RangeValue::Min),
        MAX => Ok(RangeValue::Max),
        VALUE => get_value(r).map(RangeValue::Value),
        _ => Err(DecodeError::Invalid("end of a range")),
    }
}

fn put_value(out: &mut Vec<u8>, value: &Datum) {
    let mut bytes = Vec::new();
    encode_value(value, &mut bytes);
    put_bytes(out, &bytes);
}

fn get_value(r: &mut Reader) -> Result<Datum, DecodeError> {
    let bytes = r.bytes()?;
    decode_value(&mut &bytes[..]).map_err(|_| DecodeError::Invalid("value of a partition bound"))
}

#[cfg(test)]
mod tests {
    use isochrone_types::Type;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn records_survive_and_damage_never_panics(n: i32, text: String, at: usize, to: u8) {
            let from = vec![RangeValue::Value(Datum::Int4(n)), RangeValue::Min];
            let bounds = [
                PartitionBound::Default,
                PartitionBound::List(vec![Datum::text(&text), Datum::Null]),
                PartitionBound::Range { from, to: vec![RangeValue::Max; 2] },
                PartitionBound::Hash { modulus: 256, remainder: to.into() },
            ];
            let expression = Some(text.clone());
            let part =
                PartitionKeyPart { column: 0, expression, ty: Type::Text, collation: None, class: None };
            let key = PartitionKey { strategy: PartitionStrategy::ALL[at % 3], parts: vec![part] };
            let record = Inheritance {
                parents: vec![n.cast_unsigned()],
                key: Some(key.into()),
                bound: Some(bounds[at % 4].clone().into()),
                columns: [1, 3].into(),
                checks: [text].into(),
                indexes: [(0, 2)].into(),
                invalid_indexes: [4].into(),
                clones: [(5, 6)].into(),
            };
            let mut bytes = Vec::new();
            put_record(&mut bytes, &record);
            prop_assert_eq!(get_record(&mut Reader::new(bytes.clone().into())), Ok(record));
            let at = at % bytes.len();
            bytes[at] = to;
            let _ = get_record(&mut Reader::new(bytes.into()));
        }
    }
}
