//! The Parquet type of an SQL type, and the values of one column that wait for the end of their row group.
//!
//! Every column is optional. An array is a list of three levels, whose elements are optional too.

use std::sync::Arc;

use bytes::Bytes;
use isochrone_types::datum::{DATE_INFINITY, DATE_NEG_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY};
use isochrone_types::text::write_text;
use isochrone_types::{Datum, EPOCH_2000_US, Error, Numeric, Settings, SqlState, Type};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::file::writer::SerializedColumnWriter;
use parquet::schema::types::Type as Schema;

use super::Profile;
use crate::EPOCH_2000_DAYS;

/// The most digits that Spark and DuckDB have in a decimal.
const PRECISION_MAX: u16 = 38;
/// The length of a UUID, and of a decimal of more than 18 digits.
const FIXED_BYTES: i32 = 16;
/// What a value takes beside its bytes: its levels, and a number or the end of a string.
const VALUE_BYTES: usize = 12;

/// The definition levels of a list.
const EMPTY_LIST: i16 = 1;
const NULL_ELEMENT: i16 = 2;

/// The values that are not NULL. A column uses the vectors of one physical type.
#[derive(Default)]
struct Values {
    bools: Vec<bool>,
    ints: Vec<i32>,
    longs: Vec<i64>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

pub(super) struct Column {
    name: String,
    /// Of the column, or of its elements.
    ty: Type,
    is_list: bool,
    physical: Physical,
    logical: Option<LogicalType>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    values: Values,
}

fn parquet_type(ty: Type, profile: Profile) -> (Physical, Option<LogicalType>) {
    let (physical, logical) = match ty {
        Type::Bool => return (Physical::BOOLEAN, None),
        Type::Int4 => return (Physical::INT32, None),
        Type::Int8 => return (Physical::INT64, None),
        Type::Float4 => return (Physical::FLOAT, None),
        Type::Float8 => return (Physical::DOUBLE, None),
        Type::Bytea => return (Physical::BYTE_ARRAY, None),
        Type::Int2 => (Physical::INT32, LogicalType::integer(16, true)),
        Type::Numeric(Some((precision @ ..=PRECISION_MAX, scale)))
            if (0..=precision.cast_signed()).contains(&scale) =>
        {
            let physical = match precision {
                ..=9 => Physical::INT32,
                10..=18 => Physical::INT64,
                _ => Physical::FIXED_LEN_BYTE_ARRAY,
            };
            (physical, LogicalType::decimal(scale.into(), precision.into()))
        }
        Type::Date => (Physical::INT32, LogicalType::Date),
        Type::Timestamp(_) => (Physical::INT64, LogicalType::timestamp(false, TimeUnit::MICROS)),
        Type::Timestamptz(_) => (Physical::INT64, LogicalType::timestamp(true, TimeUnit::MICROS)),
        Type::Time(_) if profile == Profile::Full => {
            (Physical::INT64, LogicalType::time(false, TimeUnit::MICROS))
        }
        Type::Uuid if profile == Profile::Full => (Physical::FIXED_LEN_BYTE_ARRAY, LogicalType::Uuid),
        Type::Json | Type::Jsonb => (Physical::BYTE_ARRAY, LogicalType::Json),
        _ => (Physical::BYTE_ARRAY, LogicalType::String),
    };
    (physical, Some(logical))
}

/// The digits of a number at this scale, if they are all of it and not too many.
fn unscaled(number: &Numeric, precision: u16, scale: i16) -> Option<i128> {
    let digits = match number.small_parts() {
        Some((digits, own)) if own == scale.unsigned_abs() => digits.into(),
        _ => {
            let rounded = Some(number.round(scale.into())).filter(|rounded| rounded == number)?;
            rounded.to_string().replace('.', "").parse::<i128>().ok()?
        }
    };
    (digits.unsigned_abs() < 10u128.pow(precision.into())).then_some(digits)
}

/// Infinities are the largest number and its negative, as in DuckDB.
fn unix_days(days: i32) -> i32 {
    match days {
        DATE_INFINITY => i32::MAX,
        DATE_NEG_INFINITY => -i32::MAX,
        _ => days + EPOCH_2000_DAYS,
    }
}

fn unix_micros(micros: i64) -> Option<i64> {
    match micros {
        TIMESTAMP_INFINITY => Some(i64::MAX),
        TIMESTAMP_NEG_INFINITY => Some(-i64::MAX),
        _ => micros.checked_add(EPOCH_2000_US).filter(|micros| *micros < i64::MAX),
    }
}

impl Column {
    pub fn new(name: &str, ty: Type, profile: Profile, settings: &Settings) -> Result<Column, Error> {
        let ty = settings.catalog.plain(ty)?;
        // The subscripts of these two begin at 0.
        let element = ty.element().filter(|_| !matches!(ty, Type::Int2Vector | Type::OidVector));
        let ty = settings.catalog.plain(element.unwrap_or(ty))?;
        let (physical, logical) = parquet_type(ty, profile);
        Ok(Column {
            name: name.to_owned(),
            ty,
            is_list: element.is_some(),
            physical,
            logical,
            definitions: Vec::new(),
            repetitions: Vec::new(),
            values: Values::default(),
        })
    }

    pub fn schema(&self) -> Result<Schema, ParquetError> {
        let name = if self.is_list { "element" } else { self.name.as_str() };
        let mut leaf = Schema::primitive_type_builder(name, self.physical)
            .with_repetition(Repetition::OPTIONAL)
            .with_logical_type(self.logical.clone());
        if self.physical == Physical::FIXED_LEN_BYTE_ARRAY {
            leaf = leaf.with_length(FIXED_BYTES);
        }
        if let Some(LogicalType::Decimal(decimal)) = &self.logical {
            leaf = leaf.with_precision(decimal.precision).with_scale(decimal.scale);
        }
        if !self.is_list {
            return leaf.build();
        }
        let list = Schema::group_type_builder("list")
            .with_repetition(Repetition::REPEATED)
            .with_fields(vec![Arc::new(leaf.build()?)]);
        Schema::group_type_builder(&self.name)
            .with_repetition(Repetition::OPTIONAL)
            .with_logical_type(Some(LogicalType::List))
            .with_fields(vec![Arc::new(list.build()?)])
            .build()
    }

    fn refusal(&self, what: &str) -> Error {
        let message = format!("column \"{}\" has {what}, which Parquet cannot hold", self.name);
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_column(self.name.clone())
            .with_hint("Cast the column to text in COPY (SELECT ...) TO.")
    }

    /// Adds the value of a row, and tells `charge` of the bytes that it takes.
    pub fn push(
        &mut self,
        value: &Datum,
        settings: &Settings,
        charge: &mut dyn FnMut(usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let array = match value {
            Datum::Array(array) if self.is_list => array,
            Datum::Null if self.is_list => return self.push_list_without_elements(0, charge),
            _ if self.is_list => return Err(self.mismatch()),
            _ => return self.push_value(value, 0, settings, charge),
        };
        if !array.is_plain() {
            return Err(self.refusal("an array with several dimensions or a lower bound other than 1"));
        }
        if array.count() == 0 {
            return self.push_list_without_elements(EMPTY_LIST, charge);
        }
        (0..array.count()).try_for_each(|at| {
            self.repetitions.push((at > 0).into());
            self.push_value(&array.nth(at)?, NULL_ELEMENT, settings, charge)
        })
    }

    fn push_list_without_elements(
        &mut self,
        definition: i16,
        charge: &mut dyn FnMut(usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.definitions.push(definition);
        self.repetitions.push(0);
        charge(VALUE_BYTES)
    }

    fn mismatch(&self) -> Error {
        Error::internal(format!("a value of column \"{}\" is not of its type", self.name))
    }

    /// `null` is the definition level of NULL.
    fn push_value(
        &mut self,
        value: &Datum,
        null: i16,
        settings: &Settings,
        charge: &mut dyn FnMut(usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.definitions.push(null + i16::from(!value.is_null()));
        let before = self.values.bytes.len();
        match (value, self.physical, self.ty) {
            (Datum::Null, ..) => return charge(VALUE_BYTES),
            (Datum::Bool(value), Physical::BOOLEAN, _) => self.values.bools.push(*value),
            (Datum::Int2(value), Physical::INT32, _) => self.values.ints.push((*value).into()),
            (Datum::Int4(value), Physical::INT32, _) => self.values.ints.push(*value),
            (Datum::Int8(value), Physical::INT64, _) => self.values.longs.push(*value),
            (Datum::Float4(value), Physical::FLOAT, _) => self.values.floats.push(*value),
            (Datum::Float8(value), Physical::DOUBLE, _) => self.values.doubles.push(*value),
            (Datum::Date(days), Physical::INT32, _) => self.values.ints.push(unix_days(*days)),
            (Datum::Time(micros), Physical::INT64, _) => self.values.longs.push(*micros),
            (Datum::Timestamp(micros) | Datum::Timestamptz(micros), Physical::INT64, _) => {
                let micros = unix_micros(*micros).ok_or_else(|| self.refusal("a time after 294247-01-10"))?;
                self.values.longs.push(micros);
            }
            (Datum::Uuid(bytes), Physical::FIXED_LEN_BYTE_ARRAY, _) => self.values.bytes.extend(bytes),
            (Datum::Bytes(bytes), Physical::BYTE_ARRAY, _) => self.values.bytes.extend_from_slice(bytes),
            (_, Physical::BYTE_ARRAY, ty) => write_text(value, &ty, settings, &mut self.values.bytes)?,
            (Datum::Numeric(number), physical, Type::Numeric(Some((precision, scale)))) => {
                let digits = unscaled(number, precision, scale)
                    .ok_or_else(|| self.refusal(&format!("{number} as a decimal")))?;
                match physical {
                    Physical::INT32 => self.values.ints.push(digits as i32),
                    Physical::INT64 => self.values.longs.push(digits as i64),
                    _ => self.values.bytes.extend(digits.to_be_bytes()),
                }
            }
            _ => return Err(self.mismatch()),
        }
        if !matches!(self.physical, Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY) {
            return charge(VALUE_BYTES);
        }
        self.values.ends.push(self.values.bytes.len());
        charge(2 * VALUE_BYTES + self.values.bytes.len() - before)
    }

    /// Encodes the values that wait, and forgets them.
    pub fn drain_into(&mut self, chunk: &mut SerializedColumnWriter<'_>) -> Result<(), ParquetError> {
        let (definitions, repetitions) =
            (std::mem::take(&mut self.definitions), std::mem::take(&mut self.repetitions));
        let (defined, repeated) = (Some(&definitions[..]), self.is_list.then_some(&repetitions[..]));
        let Values { bools, ints, longs, floats, doubles, bytes, ends } = std::mem::take(&mut self.values);
        let (bytes, mut start) = (Bytes::from(bytes), 0);
        let strings =
            ends.iter().map(|end| ByteArray::from(bytes.slice(std::mem::replace(&mut start, *end)..*end)));
        match chunk.untyped() {
            ColumnWriter::BoolColumnWriter(writer) => writer.write_batch(&bools, defined, repeated),
            ColumnWriter::Int32ColumnWriter(writer) => writer.write_batch(&ints, defined, repeated),
            ColumnWriter::Int64ColumnWriter(writer) => writer.write_batch(&longs, defined, repeated),
            ColumnWriter::FloatColumnWriter(writer) => writer.write_batch(&floats, defined, repeated),
            ColumnWriter::DoubleColumnWriter(writer) => writer.write_batch(&doubles, defined, repeated),
            ColumnWriter::ByteArrayColumnWriter(writer) => {
                writer.write_batch(&Vec::from_iter(strings), defined, repeated)
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
                writer.write_batch(&Vec::from_iter(strings.map(FixedLenByteArray::from)), defined, repeated)
            }
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no type is written as INT96"),
        }
        .map(drop)
    }
}
