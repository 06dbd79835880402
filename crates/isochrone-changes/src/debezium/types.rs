//! Values as Debezium writes them.
//!
//! Lost, as there: NaN and the infinities of `numeric` are null, a month of an interval is 30.4375 days,
//! `timetz` is moved to UTC, and an array has no subscripts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use isochrone_types::containers::array::Dimension;
use isochrone_types::datum::{DATE_INFINITY, DATE_NEG_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY};
use isochrone_types::scalars::datetime::{Civil, DAY_MICROS, SECOND_MICROS};
use isochrone_types::text::try_to_text;
use isochrone_types::{Datum, EPOCH_2000_US, Error, Numeric, Packed, Settings, Type};

/// A twelfth of 365.25 days.
const MONTH_MICROS: i128 = 2_629_800_000_000;

/// How the values of a type are written.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Kind {
    /// True or false, also for a single bit.
    Bool,
    /// A number, of this type of Kafka Connect.
    Number(&'static str),
    /// The unscaled integer in base64, with this precision and scale. `money` has no precision.
    Decimal(Option<u16>, u16),
    /// An object of `scale` and such an integer.
    VariableDecimal,
    /// The text form of this type.
    Text(Type),
    /// The label of an enum. This is the list of all its labels.
    Enum(String),
    /// `hstore`, as a string of JSON.
    Hstore,
    /// In base64.
    Bytes,
    /// Up to so many bits as a little-endian number, in base64.
    Bits(u32),
    /// Days since 1970.
    Date,
    /// Since midnight.
    Time(Unit),
    /// Since 1970.
    Timestamp(Unit),
    /// ISO 8601 in UTC.
    ZonedTime,
    /// ISO 8601 in UTC, with so many digits behind the point.
    ZonedTimestamp(u8),
    /// Microseconds.
    Duration,
    /// An object of the coordinates and the well-known binary form.
    Point,
    /// `vector` or `halfvec`, as an array of numbers.
    Vector(Packed),
    /// An array of these.
    Array(Box<Kind>),
}

/// What a time is counted in. The discriminant is its length in microseconds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Unit {
    /// Milliseconds.
    Millis = 1000,
    /// Microseconds.
    Micros = 1,
}

impl Kind {
    /// Of a type that is no domain.
    pub fn of(ty: Type, settings: &Settings) -> Result<Kind, Error> {
        let unit =
            |digits: Option<u8>| if matches!(digits, Some(0..=3)) { Unit::Millis } else { Unit::Micros };
        Ok(match ty {
            Type::Bool | Type::Bit(Some(1)) | Type::Varbit(Some(1)) => Kind::Bool,
            Type::Int2 => Kind::Number("int16"),
            Type::Int4 => Kind::Number("int32"),
            Type::Int8 | Type::Oid => Kind::Number("int64"),
            Type::Float4 => Kind::Number("float"),
            Type::Float8 => Kind::Number("double"),
            Type::Numeric(None) => Kind::VariableDecimal,
            // A negative scale adds zeros in front of the point.
            Type::Numeric(Some((precision, scale))) => {
                Kind::Decimal(Some(precision + scale.min(0).unsigned_abs()), scale.max(0).unsigned_abs())
            }
            Type::Packed(Packed::Money) => Kind::Decimal(None, 2),
            Type::Bytea => Kind::Bytes,
            Type::Bit(length) | Type::Varbit(length) => Kind::Bits(length.unwrap_or(i32::MAX as u32)),
            Type::Date => Kind::Date,
            Type::Time(digits) => Kind::Time(unit(digits)),
            Type::Timestamp(digits) => Kind::Timestamp(unit(digits)),
            Type::Timetz(_) => Kind::ZonedTime,
            Type::Timestamptz(digits) => Kind::ZonedTimestamp(digits.unwrap_or(6)),
            Type::Interval(_) => Kind::Duration,
            Type::Packed(Packed::Hstore) => Kind::Hstore,
            Type::Packed(Packed::Point) => Kind::Point,
            Type::Packed(kind @ (Packed::Vector | Packed::Halfvec))
            | Type::Dimensioned(kind @ (Packed::Vector | Packed::Halfvec), _) => Kind::Vector(kind),
            Type::Enum(oid) => {
                let labels = settings.catalog.labels(oid)?;
                Kind::Enum(Vec::from_iter(labels.iter().map(|label| label.name.as_str())).join(","))
            }
            _ => match ty.element() {
                Some(element) => Kind::Array(Box::new(Kind::of(element, settings)?)),
                None => Kind::Text(ty),
            },
        })
    }

    /// What stands for a value that is not shown, and cannot be null.
    pub fn zero(&self) -> &'static str {
        match self {
            Kind::Bool => "false",
            Kind::Number("float" | "double") => "0.0",
            Kind::Number(_) | Kind::Date | Kind::Time(_) | Kind::Timestamp(_) | Kind::Duration => "0",
            Kind::Decimal(..) => r#""AA==""#,
            Kind::VariableDecimal => r#"{"scale":0,"value":"AA=="}"#,
            Kind::Text(_) | Kind::Enum(_) | Kind::Bytes | Kind::Bits(_) => r#""""#,
            Kind::Hstore => r#""{}""#,
            Kind::ZonedTime => r#""00:00:00Z""#,
            Kind::ZonedTimestamp(_) => r#""1970-01-01T00:00:00Z""#,
            Kind::Point => r#"{"x":0.0,"y":0.0,"wkb":"AQEAAAAAAAAAAAAAAAAAAAAAAAAA","srid":null}"#,
            Kind::Vector(_) | Kind::Array(_) => "[]",
        }
    }
}

/// Writes values as JSON.
pub(super) struct Writer {
    /// The defaults, with the catalog of the table.
    pub settings: Settings,
    /// Are arrays of several dimensions nested? A schema promises one dimension, so with it they are flat.
    pub nests_arrays: bool,
}

impl Writer {
    /// Appends a value of this kind.
    pub fn write(&self, kind: &Kind, value: &Datum, out: &mut String) -> Result<(), Error> {
        let text = |ty: Type| try_to_text(value, &ty, &self.settings);
        let json = match (kind, value) {
            (_, Datum::Null) => "null".to_owned(),
            (Kind::Array(element), Datum::Array(array)) => {
                let inner = array.dimensions().get(1..).filter(|_| self.nests_arrays).unwrap_or_default();
                return self.write_array(element, &array.items, inner, out);
            }
            (Kind::Text(ty), _) => quoted(&text(*ty)?),
            (Kind::Enum(_), _) => quoted(&text(value.natural_type())?),
            (Kind::Vector(packed), _) => text(Type::Packed(*packed))?,
            _ => scalar(kind, value).ok_or_else(|| Error::internal("a value is not of its column's type"))?,
        };
        out.push_str(&json);
        Ok(())
    }

    /// Appends an array whose members have the dimensions `inner`.
    fn write_array(
        &self,
        kind: &Kind,
        items: &[Datum],
        inner: &[Dimension],
        out: &mut String,
    ) -> Result<(), Error> {
        let member_items: usize = inner.iter().map(|dimension| dimension.length as usize).product();
        out.push('[');
        for (n, member) in items.chunks(member_items.max(1)).enumerate() {
            out.push_str(if n == 0 { "" } else { "," });
            match inner.split_first() {
                Some((_, rest)) => self.write_array(kind, member, rest, out)?,
                None => self.write(kind, &member[0], out)?,
            }
        }
        out.push(']');
        Ok(())
    }
}

/// A value whose JSON needs no settings. `None` if it is not of this kind.
fn scalar(kind: &Kind, value: &Datum) -> Option<String> {
    Some(match (kind, value) {
        (Kind::Bool, Datum::Bool(value)) => value.to_string(),
        (Kind::Bool, Datum::Bits(digits)) => digits.contains('1').to_string(),
        (Kind::Number(_), Datum::Float4(value)) if value.is_finite() => format!("{value:?}"),
        (Kind::Number(_), Datum::Float4(_) | Datum::Float8(_)) => double(value.as_f64()?),
        (Kind::Number(_), _) => value.as_i64()?.to_string(),
        (_, Datum::Numeric(n)) if !n.is_finite() => "null".to_owned(),
        (Kind::Decimal(_, scale), Datum::Numeric(n)) => unscaled(n, *scale),
        (Kind::Decimal(_, scale), Datum::Packed(Packed::Money, cents)) => {
            unscaled(&Numeric::from_parts(i64::from_be_bytes(*cents.first_chunk::<8>()?), *scale), *scale)
        }
        (Kind::VariableDecimal, Datum::Numeric(n)) => {
            let scale = n.trim_scale().scale();
            format!(r#"{{"scale":{scale},"value":{}}}"#, unscaled(n, scale))
        }
        (Kind::Bytes, Datum::Bytes(bytes)) => binary(bytes),
        (Kind::Bits(_), Datum::Bits(digits)) => {
            let byte = |bits: &[u8]| bits.iter().fold(0u8, |byte, bit| (byte << 1) | (bit & 1));
            binary(&Vec::from_iter(digits.trim_start_matches('0').as_bytes().rchunks(8).map(byte)))
        }
        // Debezium's numbers for the infinities have overflowed, but its consumers know them.
        (Kind::Date, Datum::Date(DATE_INFINITY)) => "-2147472692".to_owned(),
        (Kind::Date, Datum::Date(DATE_NEG_INFINITY)) => "-2147472691".to_owned(),
        (Kind::Date, Datum::Date(days)) => (i64::from(*days) + EPOCH_2000_US / DAY_MICROS).to_string(),
        (Kind::Time(unit), Datum::Time(micros)) => (micros / (*unit as i64)).to_string(),
        (Kind::Timestamp(unit), Datum::Timestamp(micros)) => {
            let micros: i64 = match *micros {
                TIMESTAMP_INFINITY => 9_223_372_036_825_200_000,
                TIMESTAMP_NEG_INFINITY => -9_223_372_036_832_400_000,
                micros => micros.saturating_add(EPOCH_2000_US),
            };
            micros.div_euclid(*unit as i64).to_string()
        }
        (Kind::ZonedTime, Datum::Timetz(micros, east)) => {
            let time = clock((micros - i64::from(*east) * SECOND_MICROS).rem_euclid(DAY_MICROS), 6);
            format!(r#""{}Z""#, time.trim_end_matches('0').trim_end_matches('.'))
        }
        (Kind::ZonedTimestamp(_), Datum::Timestamptz(TIMESTAMP_INFINITY)) => quoted("infinity"),
        (Kind::ZonedTimestamp(_), Datum::Timestamptz(TIMESTAMP_NEG_INFINITY)) => quoted("-infinity"),
        (Kind::ZonedTimestamp(digits), Datum::Timestamptz(micros)) => {
            let Civil { year, month, day, micros } = Civil::from_timestamp(*micros);
            let year = if (0..10_000).contains(&year) { format!("{year:04}") } else { format!("{year:+05}") };
            format!(r#""{year}-{month:02}-{day:02}T{}Z""#, clock(micros, *digits))
        }
        (Kind::Duration, Datum::Interval(interval)) => {
            let days = i128::from(interval.days) * i128::from(DAY_MICROS);
            let micros = i128::from(interval.months) * MONTH_MICROS + days + i128::from(interval.micros);
            micros.clamp(i128::from(i64::MIN), i128::from(i64::MAX)).to_string()
        }
        (Kind::Hstore, Datum::Packed(Packed::Hstore, bytes)) => quoted(&hstore(bytes)?),
        (Kind::Point, Datum::Packed(Packed::Point, bytes)) => {
            let x = f64::from_be_bytes(*bytes.first_chunk::<8>()?);
            let y = f64::from_be_bytes(*bytes.last_chunk::<8>()?);
            // Little-endian, and a point.
            let mut wkb = vec![1u8, 1, 0, 0, 0];
            wkb.extend([x, y].into_iter().flat_map(f64::to_le_bytes));
            format!(r#"{{"x":{},"y":{},"wkb":{},"srid":null}}"#, double(x), double(y), binary(&wkb))
        }
        _ => return None,
    })
}

/// A string of JSON.
pub(super) fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\x1f' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Bytes as a string of base64.
fn binary(bytes: &[u8]) -> String {
    format!("\"{}\"", BASE64.encode(bytes))
}

/// A number, or a string for what JSON has no number for.
fn double(value: f64) -> String {
    if value.is_finite() {
        format!("{value:?}")
    } else if value.is_nan() {
        quoted("NaN")
    } else {
        quoted(if value > 0.0 { "Infinity" } else { "-Infinity" })
    }
}

/// A time of day, with up to six digits behind the point.
fn clock(micros: i64, digits: u8) -> String {
    let (seconds, fraction) = (micros / SECOND_MICROS, micros % SECOND_MICROS);
    let mut text =
        format!("{:02}:{:02}:{:02}.{fraction:06}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    text.truncate(if digits == 0 { 8 } else { 9 + usize::from(digits) });
    text
}

/// A finite number times ten to the `scale`, as the shortest big-endian two's complement, in base64.
fn unscaled(n: &Numeric, scale: u16) -> String {
    let mut digits = Vec::new();
    n.write(&mut digits);
    digits.retain(u8::is_ascii_digit);
    digits.resize(digits.len() + usize::from(scale) - usize::from(n.scale()), b'0');

    // The magnitude, with its least significant limb first.
    let mut limbs: Vec<u64> = Vec::new();
    for chunk in digits.chunks(18) {
        let mut carry = chunk.iter().fold(0u128, |sum, digit| sum * 10 + u128::from(digit - b'0'));
        let factor = 10u128.pow(chunk.len() as u32);
        for limb in &mut limbs {
            carry += u128::from(*limb) * factor;
            *limb = carry as u64;
            carry >>= 64;
        }
        if carry > 0 {
            limbs.push(carry as u64);
        }
    }
    // Room for the sign.
    limbs.push(0);
    if n.signum() < 0 {
        let mut carry = true;
        for limb in &mut limbs {
            (*limb, carry) = (!*limb).overflowing_add(u64::from(carry));
        }
    }
    let bytes = Vec::from_iter(limbs.iter().rev().flat_map(|limb| limb.to_be_bytes()));
    let repeats_sign = |pair: &&[u8]| matches!((pair[0], pair[1]), (0, 0..=0x7f) | (0xff, 0x80..=0xff));
    binary(&bytes[bytes.windows(2).take_while(repeats_sign).count()..])
}

/// The binary form of an `hstore` as an object: a count, and then keys and values behind their lengths.
fn hstore(bytes: &[u8]) -> Option<String> {
    let (mut rest, mut strings) = (bytes.get(4..)?, Vec::new());
    while let Some((length, behind)) = rest.split_first_chunk::<4>() {
        // A negative length is NULL.
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (text, behind) = behind.split_at_checked(length.unwrap_or(0))?;
        strings.push(if length.is_some() {
            quoted(std::str::from_utf8(text).ok()?)
        } else {
            "null".to_owned()
        });
        rest = behind;
    }
    let pairs = Vec::from_iter(strings.chunks(2).map(|pair| pair.join(":")));
    Some(format!("{{{}}}", pairs.join(",")))
}

#[cfg(test)]
mod tests {
    use isochrone_types::text::parse_text;

    use super::*;

    /// The JSON of the value that has this text form.
    fn json(ty: Type, text: &str, nests_arrays: bool) -> String {
        let (writer, mut out) = (Writer { settings: Settings::default(), nests_arrays }, String::new());
        let value = parse_text(&ty, text, &writer.settings).unwrap();
        writer.write(&Kind::of(ty, &writer.settings).unwrap(), &value, &mut out).unwrap();
        out
    }

    /// The expected values are those of Debezium 3.6.3.
    fn check(cases: &[(Type, &str, &str)]) {
        for (ty, text, expected) in cases {
            assert_eq!(json(*ty, text, true), *expected, "{text} as {ty}");
        }
    }

    #[test]
    fn numbers_are_written_as_debezium_writes_them() {
        let (fixed, free) = (Type::Numeric(Some((10, 2))), Type::Numeric(None));
        check(&[
            (fixed, "1.5", r#""AJY=""#),
            (fixed, "0", r#""AA==""#),
            (fixed, "1.28", r#""AIA=""#),
            (fixed, "-1.28", r#""gA==""#),
            (fixed, "-1.29", r#""/38=""#),
            (fixed, "-2.56", r#""/wA=""#),
            (fixed, "NaN", "null"),
            (free, "1.50", r#"{"scale":1,"value":"Dw=="}"#),
            (free, "100", r#"{"scale":0,"value":"ZA=="}"#),
            (free, "-123456789012345678901234567890.0123", r#"{"scale":4,"value":"wyGQAGjNIX2jL4FpVGU="}"#),
            (Type::Packed(Packed::Money), "-1234.56", r#""/h3A""#),
            (Type::Float4, "1.1", "1.1"),
            (Type::Float4, "-Infinity", r#""-Infinity""#),
            (Type::Float8, "NaN", r#""NaN""#),
        ]);
    }

    #[test]
    fn times_are_written_as_debezium_writes_them() {
        check(&[
            (Type::Date, "2024-02-29", "19782"),
            (Type::Time(Some(3)), "12:34:56.789", "45296789"),
            (Type::Timetz(None), "00:00+05:30", r#""18:30:00Z""#),
            (Type::Timetz(None), "12:34:56.789+02", r#""10:34:56.789Z""#),
            (Type::Timestamp(None), "1969-12-31 23:59:59.5", "-500000"),
            (Type::Timestamp(Some(3)), "infinity", "9223372036825200"),
            (Type::Timestamptz(Some(3)), "2024-02-29 12:34:56.7+02", r#""2024-02-29T10:34:56.700Z""#),
            (Type::Timestamptz(None), "0044-03-15 00:00+00 BC", r#""-0043-03-15T00:00:00.000000Z""#),
            (Type::Interval(None), "1 year 2 mons 3 days 04:05:06.789", "37091106789000"),
        ]);
    }

    #[test]
    fn other_types_are_written_as_debezium_writes_them() {
        check(&[
            (Type::Text, "a\"b\\c\n\t\x01é", r#""a\"b\\c\n\t\u0001é""#),
            (Type::Bit(Some(10)), "1000000011", r#""AwI=""#),
            (Type::Bit(Some(10)), "0000000000", r#""""#),
            (Type::Packed(Packed::Hstore), "a=>1", r#""{\"a\":\"1\"}""#),
            (
                Type::Packed(Packed::Point),
                "(1.5,-2)",
                r#"{"x":1.5,"y":-2.0,"wkb":"AQEAAAAAAAAAAAD4PwAAAAAAAADA","srid":null}"#,
            ),
            (Type::Array(&Type::Int4), "{1,NULL,-3}", "[1,null,-3]"),
            (Type::Array(&Type::Int4), "{}", "[]"),
        ]);
    }

    #[test]
    fn an_array_keeps_its_dimensions_unless_a_schema_forbids_it() {
        assert_eq!(json(Type::Array(&Type::Int4), "{{1,2},{3,4}}", true), "[[1,2],[3,4]]");
        assert_eq!(json(Type::Array(&Type::Int4), "{{1,2},{3,4}}", false), "[1,2,3,4]");
    }
}
