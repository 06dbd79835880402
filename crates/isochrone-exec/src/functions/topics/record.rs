//! Records from SQL values, and as rows.

use isochrone_base::Bytes;
use isochrone_topics::batch::{Placed, Record};
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, EPOCH_2000_US, Error, Settings, Type};
use serde_json::{Map, Value};

/// Timestamps up to the year 9999, in milliseconds. Others are shown as NULL.
const TIMESTAMPS: std::ops::Range<i64> = 0..253_402_300_800_000;

fn bytes(value: &Datum) -> Option<Bytes> {
    value.as_str().map(str::as_bytes).or_else(|| value.as_bytes()).map(Bytes::copy_from_slice)
}

/// Of a key, a value and headers.
pub(super) fn of(key: &Datum, value: &Datum, headers: Option<&Datum>) -> Result<Record, Error> {
    let record = Record::new(bytes(key), bytes(value));
    let Some(Datum::Jsonb(headers)) = headers else { return Ok(record) };
    let invalid =
        || Error::invalid_parameter("headers must be an object of strings, integers, booleans and nulls");
    let (object, mut headers): (Map<_, _>, _) =
        (serde_json::from_str(headers).map_err(|_| invalid())?, Vec::new());
    for (name, value) in object {
        headers.push(match value {
            Value::Null => (name, None),
            Value::String(text) => (name, Some(text)),
            scalar if scalar.is_boolean() || scalar.is_i64() => (name, Some(scalar.to_string())),
            _ => return Err(invalid()),
        });
    }
    Ok(record
        .with_headers(headers.iter().map(|(name, value)| (&**name, value.as_deref().map(str::as_bytes)))))
}

fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// What is not text is written as `bytea` is, and a name that repeats gets an array.
fn headers(record: &Record, settings: &Settings) -> Result<Datum, Error> {
    let hex = |bytes: &[u8]| bytes.iter().fold("\\x".to_owned(), |hex, byte| hex + &format!("{byte:02x}"));
    let shown = |bytes: Bytes| text(&bytes).map_or_else(|| hex(&bytes), str::to_owned);
    let (mut object, mut memory) = (Map::new(), settings.memory.account());
    for (name, value) in record.headers() {
        memory.grow(128 + 16 * (name.len() + value.as_ref().map_or(0, Bytes::len)))?;
        let (name, value) = (shown(name), Value::from(value.map(shown)));
        match object.get_mut(&name) {
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = Value::Array(vec![first.take(), value]),
            None => drop(object.insert(name, value)),
        }
    }
    parse_text(&Type::Jsonb, &Value::Object(object).to_string(), settings)
}

/// The values of these of [`isochrone_catalog::topics::COLUMNS`].
pub(super) fn row(
    partition: i32,
    placed: &Placed,
    columns: impl Iterator<Item = usize>,
    settings: &Settings,
) -> Result<Vec<Datum>, Error> {
    let Placed { offset, timestamp, record } = placed;
    let as_bytea =
        |bytes: &Option<Bytes>| bytes.as_deref().map_or(Datum::Null, |bytes| Datum::Bytes(bytes.into()));
    let as_text = |bytes: &Option<Bytes>| bytes.as_deref().and_then(text).map_or(Datum::Null, Datum::text);
    let column = |at| {
        Ok(match at {
            0 => Datum::Int4(partition),
            1 => Datum::Int8(*offset),
            2 if TIMESTAMPS.contains(timestamp) => Datum::Timestamptz(timestamp * 1_000 - EPOCH_2000_US),
            3 => as_bytea(&record.key),
            4 => as_bytea(&record.value),
            5 => headers(record, settings)?,
            6 => as_text(&record.key),
            7 => as_text(&record.value),
            _ => Datum::Null,
        })
    };
    columns.map(column).collect()
}
