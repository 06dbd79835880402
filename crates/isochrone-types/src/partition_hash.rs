//! The hash that chooses a row's hash partition.
//!
//! It equals PostgreSQL's on a little-endian machine, because a dump loads each row straight into its
//! partition. Stored rows depend on it, so it never changes. Enums differ: PostgreSQL hashes the oids of
//! their labels, which no dump keeps either.
//!
//! Failure: 0A000 for a type whose hash is not built.

use crate::binary::write_binary;
use crate::containers::json::{self, Kind, Tokens};
use crate::containers::range::{Cut, Span};
use crate::datum::folded;
use crate::scalars::internal_char;
use crate::{Datum, Error, Interrupt, Numeric, Packed, Result, Settings, Type};

const SEED: u64 = 0x7a5b_2236_7996_dcfd;

/// Jenkins's lookup3, started as in PostgreSQL. The low half is its hash of 32 bits.
pub(crate) fn lookup3(input: &[u8], seed: u64, interrupt: &Interrupt) -> Result<u64> {
    let mut v = [(0x9e37_79b9u32 + 3_923_095).wrapping_add(input.len() as u32); 3];
    let add = |v: [u32; 3], block: &[u8; 12]| {
        std::array::from_fn(|i| v[i].wrapping_add(u32::from_le_bytes(block.as_chunks().0[i])))
    };
    let (blocks, rest) = input.as_chunks();
    let mut first = [0; 12];
    first[..8].copy_from_slice(&seed.rotate_left(32).to_le_bytes());
    for block in (seed != 0).then_some(&first).into_iter().chain(blocks) {
        interrupt.check()?;
        v = add(v, block);
        for turn in [4, 6, 8, 16, 19, 4] {
            v = [v[1], v[2].wrapping_add(v[1]), v[0].wrapping_sub(v[2]) ^ v[2].rotate_left(turn)];
        }
    }
    // The lowest byte of the third word stays free.
    let mut last = [0; 12];
    last[..rest.len()].copy_from_slice(rest);
    last[8..].rotate_right(1);
    v = add(v, &last);
    for turn in [14, 11, 25, 16, 4, 14, 24] {
        v = [v[1], (v[2] ^ v[1]).wrapping_sub(v[1].rotate_left(turn)), v[0]];
    }
    Ok(u64::from(v[0]) << 32 | u64::from(v[1]))
}

/// Equal integers of all widths hash alike.
pub(crate) fn of_integer(n: i64, seed: u64, interrupt: &Interrupt) -> Result<u64> {
    lookup3(&((n ^ (n >> 32) ^ (n >> 63)) as u32).to_le_bytes(), seed, interrupt)
}

/// The hash of a partition key. NULLs add nothing to it.
pub fn of_key<'d>(parts: impl Iterator<Item = (&'d Datum, Type)>, settings: &Settings) -> Result<u64> {
    parts.filter(|(value, _)| !value.is_null()).try_fold(0, |all: u64, (value, ty)| {
        let terms = [0x49a0_f4dd_15e5_a8e3, all << 54, all >> 7];
        Ok(all ^ terms.into_iter().fold(Hasher(settings).value(value, ty)?, u64::wrapping_add))
    })
}

fn rotate_halves(hash: u64) -> u64 {
    u64::from(((hash >> 32) as u32).rotate_left(1)) << 32 | u64::from((hash as u32).rotate_left(1))
}

fn polynomial(start: u64, mut hashes: impl Iterator<Item = Result<u64>>) -> Result<u64> {
    hashes.try_fold(start, |all, next| Ok(all.wrapping_mul(31).wrapping_add(next?)))
}

#[derive(Clone, Copy)]
struct Hasher<'a>(&'a Settings);

impl Hasher<'_> {
    fn bytes(self, bytes: &[u8]) -> Result<u64> {
        lookup3(bytes, SEED, &self.0.interrupt)
    }

    fn integer(self, n: impl Into<i64>) -> Result<u64> {
        of_integer(n.into(), SEED, &self.0.interrupt)
    }

    fn float(self, x: f64) -> Result<u64> {
        let bits = if x.is_nan() { 0x7ff8 << 48 } else { x.to_bits() };
        if x == 0.0 { Ok(SEED) } else { self.bytes(&bits.to_le_bytes()) }
    }

    fn value(self, value: &Datum, ty: Type) -> Result<u64> {
        match value {
            Datum::Null => Ok(0),
            Datum::Bool(truth) => self.integer(*truth),
            Datum::Int2(n) => self.integer(*n),
            Datum::Int4(n) | Datum::Date(n) => self.integer(*n),
            Datum::Int8(n) | Datum::Time(n) | Datum::Timestamp(n) | Datum::Timestamptz(n) => self.integer(*n),
            Datum::Oid(n) => self.integer(*n),
            Datum::Enum(_, place) => self.integer(place.to_bits()),
            Datum::Timetz(time, east) => Ok(self.integer(*time)? ^ self.integer(-*east)?),
            Datum::Interval(interval) => self.integer(interval.span() as i64),
            Datum::Float4(x) => self.float((*x).into()),
            Datum::Float8(x) => self.float(*x),
            Datum::Numeric(_) => self.numeric(value),
            Datum::Text(held) if ty == Type::InternalChar => self.integer(internal_char::to_byte(held) as i8),
            Datum::Text(text) => self.bytes(text.as_bytes()),
            Datum::Bpchar(text) => self.bytes(text.trim_end_matches(' ').as_bytes()),
            Datum::Citext(text) => self.bytes(String::from_iter(folded(text)).as_bytes()),
            Datum::Bytes(bytes) | Datum::Packed(Packed::Macaddr | Packed::Macaddr8, bytes) => {
                self.bytes(bytes)
            }
            Datum::Packed(Packed::PgLsn | Packed::Xid8 | Packed::Xid | Packed::Cid, bytes) => {
                self.integer(bytes.iter().fold(0_i64, |n, byte| n << 8 | i64::from(*byte)))
            }
            Datum::Uuid(bytes) => self.bytes(bytes),
            Datum::Inet(net) => {
                self.bytes(&[&[2 + u8::from(net.width > 32), net.prefix][..], net.bytes()].concat())
            }
            Datum::Jsonb(text) => self.jsonb(text),
            Datum::Array(array) => {
                polynomial(1, array.items.iter().map(|item| self.value(item, ty.element().unwrap_or(ty))))
            }
            Datum::Record(row) => polynomial(0, row.values().iter().map(|v| self.value(v, v.natural_type()))),
            Datum::Ranges(ranges) => match ranges.ty {
                Type::Multirange(_) => polynomial(1, ranges.spans.iter().map(|span| self.span(span))),
                _ => {
                    ranges.spans.first().map_or_else(|| self.integer(1).map(rotate_halves), |s| self.span(s))
                }
            },
            _ => Err(Error::unsupported(format!("hash partitioning by type {}", ty.base_sql_name()))),
        }
    }

    /// The digits of base 10,000 and their weight count, but neither sign nor scale.
    fn numeric(self, value: &Datum) -> Result<u64> {
        let mut wire = Vec::new();
        write_binary(value, &Type::Numeric(None), self.0, &mut wire)?;
        match wire.as_chunks::<2>().0 {
            [_, _, [0xc0..=0xff, _], ..] => Ok(SEED),
            [_, weight, _, _, digits @ ..] if let Some(last) = digits.iter().rposition(|d| *d != [0, 0]) => {
                let digits = Vec::from_iter(digits[..=last].iter().flat_map(|[high, low]| [*low, *high]));
                Ok(self.bytes(&digits)? ^ i16::from_be_bytes(*weight) as u64)
            }
            _ => Ok(SEED - 1),
        }
    }

    fn span(self, span: &Span) -> Result<u64> {
        let flags =
            [span.includes_lower(), span.includes_upper(), span.lower == Cut::Bottom, span.upper == Cut::Top];
        let flags: i32 =
            flags.into_iter().zip([2, 4, 8, 16]).map(|(is_set, bit)| i32::from(is_set) * bit).sum();
        let end = |cut: &Cut| self.value(cut.value(), cut.value().natural_type());
        Ok(rotate_halves(self.integer(flags)? ^ end(&span.lower)?) ^ end(&span.upper)?)
    }

    fn jsonb(self, text: &str) -> Result<u64> {
        const ARRAY: u64 = 0x4000_0000_4000_0000;
        if matches!(text, "[]" | "{}") {
            return Ok(SEED);
        }
        // A scalar counts as an array of one.
        let start = if Kind::of(text).is_scalar() { ARRAY } else { 0 };
        Tokens(text).filter(|token| !matches!(*token, "]" | "}" | "," | ":")).try_fold(start, |all, token| {
            let scalar = match Kind::of(token) {
                Kind::Array => return Ok(all ^ ARRAY),
                Kind::Object => return Ok(all ^ (ARRAY >> 1)),
                Kind::Null => SEED + 1,
                Kind::Boolean => self.integer(token == "true")?,
                Kind::Number => self.numeric(&Numeric::parse(token)?.into())?,
                Kind::String => self.bytes(json::read::string(token, self.0)?.as_bytes())?,
            };
            Ok(rotate_halves(all) ^ scalar)
        })
    }
}
