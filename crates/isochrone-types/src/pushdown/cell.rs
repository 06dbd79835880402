//! One value of a vector. Common types are machine words or views; the others stay as they came. `None` is as in PD1.

use std::cmp::Ordering;

use super::Op;
use crate::row::{self, tag};
use crate::{Datum, compare};

/// Larger scales are left to the operators, which round them.
const SCALE_MAX: u16 = 1000;

/// See the module. A `u8` is a tag of [`crate::row`].
#[derive(Clone, Copy)]
pub(super) enum Cell<'a> {
    Null,
    Bool(bool),
    /// An integer, a date or a timestamp.
    Int(u8, i64),
    /// Scale and mantissa.
    Decimal(u16, i64),
    /// A distance.
    Float(f64),
    Text(u8, &'a [u8]),
    /// Tag and payload.
    Stored(&'a [u8]),
    Datum(&'a Datum),
}

pub(super) fn trim_blanks(text: &[u8]) -> &[u8] {
    &text[..text.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1)]
}

/// Two decimals at the larger of their scales.
#[inline]
fn aligned((s, a): (u16, i64), (t, b): (u16, i64)) -> Option<(u16, i64, i64)> {
    let shift = |mantissa: i64, by: u16| mantissa.checked_mul(10i64.checked_pow(by.into())?);
    Some(match s.cmp(&t) {
        Ordering::Equal => (s, a, b),
        Ordering::Less => (t, shift(a, t - s)?, b),
        Ordering::Greater => (s, a, shift(b, s - t)?),
    })
}

impl<'a> Cell<'a> {
    #[inline]
    pub fn of(datum: &'a Datum) -> Cell<'a> {
        match datum {
            Datum::Null => Cell::Null,
            Datum::Bool(v) => Cell::Bool(*v),
            Datum::Int2(v) => Cell::Int(tag::INT2, (*v).into()),
            Datum::Int4(v) => Cell::Int(tag::INT4, (*v).into()),
            Datum::Int8(v) => Cell::Int(tag::INT8, *v),
            Datum::Date(v) => Cell::Int(tag::DATE, (*v).into()),
            Datum::Timestamp(v) => Cell::Int(tag::TIMESTAMP, *v),
            Datum::Timestamptz(v) => Cell::Int(tag::TIMESTAMPTZ, *v),
            Datum::Numeric(n) if let Some((mantissa, scale)) = n.small_parts() => {
                Cell::Decimal(scale, mantissa)
            }
            Datum::Text(s) => Cell::Text(tag::TEXT, s.as_bytes()),
            Datum::Bpchar(s) => Cell::Text(tag::BPCHAR, s.as_bytes()),
            other => Cell::Datum(other),
        }
    }

    /// The value that these bytes begin with.
    #[inline(always)]
    pub fn read(bytes: &'a [u8]) -> Option<Cell<'a>> {
        let (&kind, mut rest) = bytes.split_first()?;
        Some(match kind {
            tag::NULL => Cell::Null,
            tag::OMITTED => return None,
            tag::FALSE | tag::TRUE => Cell::Bool(kind == tag::TRUE),
            tag::INT2..=tag::INT8 | tag::DATE => Cell::Int(kind, row::take_zigzag(&mut rest).ok()?),
            tag::TIMESTAMP | tag::TIMESTAMPTZ => Cell::Int(kind, i64::from_le_bytes(*rest.first_chunk()?)),
            tag::NUMERIC => Cell::Decimal(
                row::take_varint(&mut rest).ok()?.try_into().ok()?,
                row::take_zigzag(&mut rest).ok()?,
            ),
            tag::TEXT | tag::BPCHAR => Cell::Text(kind, row::take_bytes(&mut rest).ok()?),
            _ => {
                rest = bytes;
                row::skip_value(&mut rest).ok()?;
                Cell::Stored(&bytes[..bytes.len() - rest.len()])
            }
        })
    }

    /// As [`row::encode_value`].
    #[inline]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Cell::Null => out.push(tag::NULL),
            Cell::Bool(v) => out.push(if v { tag::TRUE } else { tag::FALSE }),
            Cell::Int(kind @ (tag::TIMESTAMP | tag::TIMESTAMPTZ), v) => {
                out.push(kind);
                out.extend_from_slice(&v.to_le_bytes());
            }
            Cell::Int(kind, v) => {
                out.push(kind);
                row::put_zigzag(out, v);
            }
            Cell::Decimal(scale, mantissa) => {
                out.push(tag::NUMERIC);
                row::put_varint(out, scale.into());
                row::put_zigzag(out, mantissa);
            }
            Cell::Text(kind, text) => row::put_bytes(out, kind, text),
            Cell::Float(v) => row::encode_value(&Datum::Float8(v), out),
            Cell::Stored(bytes) => out.extend_from_slice(bytes),
            Cell::Datum(datum) => row::encode_value(datum, out),
        }
    }

    #[inline]
    pub fn is_null(self) -> bool {
        matches!(self, Cell::Null)
    }

    #[inline]
    pub fn is_true(self) -> bool {
        matches!(self, Cell::Bool(true))
    }

    /// As [`compare`].
    #[inline(always)]
    pub fn compare(self, other: Cell<'_>) -> Option<Ordering> {
        Some(match (self, other) {
            (Cell::Int(s, a), Cell::Int(t, b)) if s == t || s.max(t) <= tag::INT8 => a.cmp(&b),
            (Cell::Decimal(s, a), Cell::Decimal(t, b)) if let Some((_, a, b)) = aligned((s, a), (t, b)) => {
                a.cmp(&b)
            }
            (Cell::Text(tag::BPCHAR, a), Cell::Text(tag::BPCHAR, b)) => trim_blanks(a).cmp(trim_blanks(b)),
            (Cell::Text(_, a), Cell::Text(_, b)) => a.cmp(b),
            (Cell::Bool(a), Cell::Bool(b)) => a.cmp(&b),
            (Cell::Float(a), Cell::Float(b) | Cell::Datum(&Datum::Float8(b))) => {
                crate::datum::compare_f64(a, b)
            }
            _ => return self.compare_as_datums(other),
        })
    }

    #[inline(never)]
    fn compare_as_datums(self, other: Cell<'_>) -> Option<Ordering> {
        let datum = |cell: Cell<'_>| match cell {
            Cell::Datum(datum) => Some(datum.clone()),
            // Such a value could take long, and nothing interrupts a program.
            Cell::Stored(bytes) if bytes.len() > super::CONSTANT_BYTES_MAX => None,
            Cell::Stored(mut bytes) => row::decode_value(&mut bytes).ok(),
            _ => {
                let mut bytes = Vec::new();
                cell.write(&mut bytes);
                row::decode_value(&mut &bytes[..]).ok()
            }
        };
        Some(compare(&datum(self)?, &datum(other)?))
    }

    #[inline(always)]
    fn decimal(self) -> Option<(u16, i64)> {
        match self {
            Cell::Decimal(scale, mantissa) => Some((scale, mantissa)),
            Cell::Int(tag::INT2..=tag::INT8, v) => Some((0, v)),
            _ => None,
        }
    }

    /// The sum, difference or product of two values that are not NULL.
    #[inline(always)]
    pub fn arithmetic(self, op: Op, other: Cell<'_>) -> Option<Cell<'static>> {
        let (a, b) = (self.decimal()?, other.decimal()?);
        let (scale, value) = if op == Op::Multiply {
            (a.0.checked_add(b.0).filter(|scale| *scale <= SCALE_MAX)?, a.1.checked_mul(b.1)?)
        } else {
            let (scale, a, b) = aligned(a, b)?;
            (scale, if op == Op::Add { a.checked_add(b) } else { a.checked_sub(b) }?)
        };
        let (Cell::Int(s, _), Cell::Int(t, _)) = (self, other) else {
            return Some(Cell::Decimal(scale, value));
        };
        let fits = match s.max(t) {
            tag::INT2 => i16::try_from(value).is_ok(),
            tag::INT4 => i32::try_from(value).is_ok(),
            _ => true,
        };
        fits.then_some(Cell::Int(s.max(t), value))
    }
}
