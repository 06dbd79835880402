//! A value of any type, or NULL: 24 bytes, cheap to clone (long values are shared).
//!
//! Order, equality and hash are those of PostgreSQL's btree and hash operators under the C collation: NaN equals
//! itself and is the largest number, blanks at the end of `character(n)` do not count, `-0` equals `0`, numerics of
//! equal value are equal whatever their scale, intervals compare by their length with months of 30 days.

use crate::containers::array::Array;
use crate::containers::json::binary::Jsonb;
use crate::scalars::numeric::Numeric;
use crate::scalars::packed::Packed;
use crate::strings::unicode;
use crate::types::Type;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// `date` positive infinity.
pub const DATE_INFINITY: i32 = i32::MAX;
/// `date` negative infinity.
pub const DATE_NEG_INFINITY: i32 = i32::MIN;
/// `timestamp` and `timestamptz` positive infinity.
pub const TIMESTAMP_INFINITY: i64 = i64::MAX;
/// `timestamp` and `timestamptz` negative infinity.
pub const TIMESTAMP_NEG_INFINITY: i64 = i64::MIN;

/// A length of time in three parts that do not convert into each other exactly.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interval {
    /// Months.
    pub months: i32,
    /// Days.
    pub days: i32,
    /// Microseconds.
    pub micros: i64,
}

impl Interval {
    /// `infinity`. As in PostgreSQL, each part has its highest value, so no interval has a longer span.
    pub const INFINITY: Interval = Interval { months: i32::MAX, days: i32::MAX, micros: i64::MAX };
    /// `-infinity`.
    pub const NEG_INFINITY: Interval = Interval { months: i32::MIN, days: i32::MIN, micros: i64::MIN };

    /// Is it neither of the infinities?
    #[inline]
    pub fn is_finite(&self) -> bool {
        !matches!(
            (self.months, self.days, self.micros),
            (i32::MAX, i32::MAX, i64::MAX) | (i32::MIN, i32::MIN, i64::MIN)
        )
    }

    /// The length that order and equality go by: months count 30 days, days 24 hours. In microseconds.
    pub fn span(&self) -> i128 {
        let days = self.months as i128 * 30 + self.days as i128;
        days * 86_400_000_000 + self.micros as i128
    }
}

/// A value or NULL. Which variant a type uses is said by each; a value of a type is never in another variant.
#[derive(Clone, Debug, Default)]
pub enum Datum {
    /// NULL of any type
    #[default]
    Null,
    /// bool
    Bool(bool),
    /// int2
    Int2(i16),
    /// int4
    Int4(i32),
    /// int8
    Int8(i64),
    /// float4
    Float4(f32),
    /// float8
    Float8(f64),
    /// numeric
    Numeric(Numeric),
    /// text, varchar, name, "char" (at most one character), unknown
    Text(Arc<str>),
    /// bpchar: with its padding
    Bpchar(Arc<str>),
    /// bytea
    Bytes(Arc<[u8]>),
    /// date: days since 2000-01-01
    Date(i32),
    /// time: microseconds since midnight, 0 to 86,400,000,000
    Time(i64),
    /// timestamp: microseconds since 2000-01-01
    Timestamp(i64),
    /// timestamptz: microseconds since 2000-01-01 UTC
    Timestamptz(i64),
    /// interval
    Interval(Interval),
    /// uuid
    Uuid([u8; 16]),
    /// oid, regclass, regtype, regproc
    Oid(u32),
    /// an array
    Array(Arc<Array>),
    /// json: valid JSON, as it was written
    Json(Arc<str>),
    /// jsonb
    Jsonb(Jsonb),
    /// citext
    Citext(Arc<str>),
    /// timetz: as time, and the seconds that its zone lies east of Greenwich
    Timetz(i64, i32),
    /// inet, cidr
    Inet(crate::scalars::inet::Inet),
    /// an enum: the oid of its type, and its label's place in the order
    Enum(u32, f32),
    /// record, a composite type
    Record(Arc<crate::containers::record::Record>),
    /// bit, varbit: the digits 0 and 1
    Bits(Arc<str>),
    /// see [`crate::scalars::packed`]
    Packed(Packed, Arc<[u8]>),
    /// a range, a multirange
    Ranges(Arc<crate::containers::range::Ranges>),
    /// A large value of any type, which was not read because the statement does not use it. It is not NULL, and
    /// only a row can be encoded with it ([`isochrone_base::row`]).
    Omitted,
}

impl Datum {
    /// A text value.
    pub fn text(s: impl AsRef<str>) -> Datum {
        Datum::Text(s.as_ref().into())
    }

    /// A bytea value.
    pub fn bytes(b: impl AsRef<[u8]>) -> Datum {
        Datum::Bytes(b.as_ref().into())
    }

    /// An array value.
    pub fn array(element: Type, items: Vec<Datum>) -> Datum {
        Datum::Array(Arc::new(Array::new(element, items)))
    }

    /// Is it NULL?
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// The boolean; `None` for NULL and other types.
    #[inline]
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Datum::Bool(b) => Some(*b),
            _ => None,
        }
    }

    /// Is it the boolean true? NULL is not: this is what WHERE asks.
    #[inline]
    pub fn is_true(&self) -> bool {
        matches!(self, Datum::Bool(true))
    }

    /// An integer of any width, or an oid; `None` for NULL and other types.
    #[inline]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Datum::Int2(v) => Some(*v as i64),
            Datum::Int4(v) => Some(*v as i64),
            Datum::Int8(v) => Some(*v),
            Datum::Oid(v) => Some(*v as i64),
            _ => None,
        }
    }

    /// A float of either width.
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Datum::Float4(v) => Some(*v as f64),
            Datum::Float8(v) => Some(*v),
            _ => None,
        }
    }

    /// The string of a text or bpchar (with its padding).
    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Datum::Text(s) | Datum::Bpchar(s) | Datum::Citext(s) => Some(s),
            _ => None,
        }
    }

    /// The text of a json or jsonb.
    #[inline]
    pub fn as_json(&self) -> Option<&str> {
        match self {
            Datum::Json(s) => Some(s),
            Datum::Jsonb(value) => Some(value),
            _ => None,
        }
    }

    /// The bytes of a bytea.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Datum::Bytes(b) => Some(b),
            _ => None,
        }
    }

    /// The type that the variant stands for (`text` for every string, `oid` for every oid); `unknown` for NULL.
    pub fn natural_type(&self) -> Type {
        match self {
            Datum::Null | Datum::Omitted => Type::Unknown,
            Datum::Bool(_) => Type::Bool,
            Datum::Int2(_) => Type::Int2,
            Datum::Int4(_) => Type::Int4,
            Datum::Int8(_) => Type::Int8,
            Datum::Float4(_) => Type::Float4,
            Datum::Float8(_) => Type::Float8,
            Datum::Numeric(_) => Type::Numeric(None),
            Datum::Text(_) => Type::Text,
            Datum::Bpchar(_) => Type::Char(None),
            Datum::Bytes(_) => Type::Bytea,
            Datum::Date(_) => Type::Date,
            Datum::Time(_) => Type::Time(None),
            Datum::Timestamp(_) => Type::Timestamp(None),
            Datum::Timestamptz(_) => Type::Timestamptz(None),
            Datum::Interval(_) => Type::Interval(None),
            Datum::Uuid(_) => Type::Uuid,
            Datum::Oid(_) => Type::Oid,
            Datum::Json(_) => Type::Json,
            Datum::Jsonb(_) => Type::Jsonb,
            Datum::Citext(_) => Type::Citext,
            Datum::Timetz(..) => Type::Timetz(None),
            Datum::Inet(v) if v.cidr => Type::Cidr,
            Datum::Inet(_) => Type::Inet,
            Datum::Enum(ty, _) => Type::Enum(*ty),
            Datum::Record(r) => r.ty(),
            Datum::Ranges(r) => r.ty,
            Datum::Bits(_) => Type::Varbit(None),
            Datum::Packed(kind, _) => Type::Packed(*kind),
            Datum::Array(a) => a.element.array_of().unwrap_or(Type::Unknown),
        }
    }

    /// About how many bytes lie behind the value, at once.
    #[inline]
    pub fn extent(&self) -> usize {
        match self {
            Datum::Text(s) | Datum::Bpchar(s) | Datum::Citext(s) | Datum::Json(s) | Datum::Bits(s) => s.len(),
            Datum::Jsonb(value) => value.stored().len(),
            Datum::Bytes(b) | Datum::Packed(_, b) => b.len(),
            Datum::Array(a) => a.bytes,
            Datum::Record(r) => r.bytes,
            Datum::Ranges(r) => r.bytes,
            Datum::Numeric(n) => n.heap_bytes(),
            _ => 0,
        }
    }

    /// Bytes of memory that the value holds, its own 24 included: for budgets.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Datum>()
            + match self {
                Datum::Text(s) | Datum::Bpchar(s) | Datum::Citext(s) | Datum::Json(s) | Datum::Bits(s) => {
                    s.len() + 16
                }
                Datum::Jsonb(value) => value.stored().len() + 16,
                Datum::Bytes(b) | Datum::Packed(_, b) => b.len() + 16,
                Datum::Numeric(n) => n.heap_bytes(),
                Datum::Array(a) => size_of::<Array>() + 32 + a.bytes,
                Datum::Record(r) => 80 + r.bytes,
                Datum::Ranges(r) => 64 + r.bytes,
                _ => 0,
            }
    }

    /// A rank of the variant, for an order among values that SQL never compares.
    fn rank(&self) -> u8 {
        match self {
            Datum::Bool(_) => 0,
            Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => 1,
            Datum::Float4(_) | Datum::Float8(_) => 2,
            Datum::Numeric(_) => 3,
            Datum::Text(_) | Datum::Bpchar(_) => 4,
            Datum::Bytes(_) => 5,
            Datum::Date(_) => 6,
            Datum::Time(_) => 7,
            Datum::Timestamp(_) => 8,
            Datum::Timestamptz(_) => 9,
            Datum::Interval(_) => 10,
            Datum::Uuid(_) => 11,
            Datum::Oid(_) => 12,
            Datum::Array(_) => 13,
            Datum::Json(_) => 14,
            Datum::Jsonb(_) => 15,
            Datum::Citext(_) => 16,
            Datum::Timetz(..) => 17,
            Datum::Inet(_) => 18,
            Datum::Enum(..) => 19,
            Datum::Record(_) => 20,
            Datum::Ranges(_) => 21,
            Datum::Bits(_) => 22,
            Datum::Packed(..) => 23,
            Datum::Omitted => 24,
            Datum::Null => u8::MAX,
        }
    }
}

#[inline]
pub(crate) fn compare_f64(a: f64, b: f64) -> Ordering {
    match a.partial_cmp(&b) {
        Some(o) => o,
        None => a.is_nan().cmp(&b.is_nan()),
    }
}

/// What a `citext` is compared by.
pub(crate) fn folded(s: &str) -> impl Iterator<Item = char> {
    s.chars().map(unicode::lower)
}

/// What a `timetz` is compared by: the time at Greenwich, then the seconds west of it.
pub(crate) fn at_greenwich(micros: i64, east: i32) -> (i64, i32) {
    (micros - i64::from(east) * 1_000_000, -east)
}

fn trim_blanks(mut s: &str) -> &str {
    // Padding is often longer than the text, and a sort trims each value many times.
    while let Some(shorter) = s.strip_suffix("        ") {
        s = shorter;
    }
    &s[..s.bytes().rposition(|byte| byte != b' ').map_or(0, |last| last + 1)]
}

/// PostgreSQL's order of two values of one type; NULL is equal to NULL and larger than everything else. Integers of
/// different widths, and floats of different widths, compare by value. Values of unrelated types have an arbitrary
/// but total order: the binder never asks for it.
#[inline]
pub fn compare(a: &Datum, b: &Datum) -> Ordering {
    match (a, b) {
        (Datum::Int4(x), Datum::Int4(y)) | (Datum::Date(x), Datum::Date(y)) => x.cmp(y),
        (Datum::Int8(x), Datum::Int8(y)) => x.cmp(y),
        (Datum::Text(x), Datum::Text(y)) => x.as_bytes().cmp(y.as_bytes()),
        _ => compare_other(a, b),
    }
}

fn compare_other(a: &Datum, b: &Datum) -> Ordering {
    match (a, b) {
        (Datum::Null, Datum::Null) => Ordering::Equal,
        (Datum::Null, _) => Ordering::Greater,
        (_, Datum::Null) => Ordering::Less,
        (Datum::Bool(x), Datum::Bool(y)) => x.cmp(y),
        (Datum::Int2(x), Datum::Int2(y)) => x.cmp(y),
        (Datum::Float4(x), Datum::Float4(y)) => compare_f64(*x as f64, *y as f64),
        (Datum::Float8(x), Datum::Float8(y)) => compare_f64(*x, *y),
        (Datum::Float4(x), Datum::Float8(y)) => compare_f64(*x as f64, *y),
        (Datum::Float8(x), Datum::Float4(y)) => compare_f64(*x, *y as f64),
        (Datum::Numeric(x), Datum::Numeric(y)) => x.cmp(y),
        (Datum::Bpchar(x), Datum::Bpchar(y)) => trim_blanks(x).as_bytes().cmp(trim_blanks(y).as_bytes()),
        (Datum::Bytes(x), Datum::Bytes(y)) => x.cmp(y),
        (Datum::Time(x), Datum::Time(y))
        | (Datum::Timestamp(x), Datum::Timestamp(y))
        | (Datum::Timestamptz(x), Datum::Timestamptz(y)) => x.cmp(y),
        (Datum::Interval(x), Datum::Interval(y)) => x.span().cmp(&y.span()),
        (Datum::Uuid(x), Datum::Uuid(y)) => x.cmp(y),
        (Datum::Oid(x), Datum::Oid(y)) => x.cmp(y),
        (Datum::Json(x), Datum::Json(y)) => x.cmp(y),
        (Datum::Jsonb(x), Datum::Jsonb(y)) => crate::containers::json::compare(x, y),
        (Datum::Citext(x), Datum::Citext(y)) => folded(x).cmp(folded(y)),
        (Datum::Timetz(x, e), Datum::Timetz(y, f)) => at_greenwich(*x, *e).cmp(&at_greenwich(*y, *f)),
        (Datum::Inet(x), Datum::Inet(y)) => x.rank().cmp(&y.rank()),
        (Datum::Enum(_, x), Datum::Enum(_, y)) => x.total_cmp(y),
        (Datum::Record(x), Datum::Record(y)) => x.compare(y),
        (Datum::Ranges(x), Datum::Ranges(y)) => x.spans.cmp(&y.spans),
        (Datum::Bits(x), Datum::Bits(y)) => x.cmp(y),
        (Datum::Packed(kind, x), Datum::Packed(_, y)) => kind.sortable(x).cmp(&kind.sortable(y)),
        (Datum::Array(x), Datum::Array(y)) => {
            for (i, j) in x.items.iter().zip(&y.items) {
                match compare(i, j) {
                    Ordering::Equal => {}
                    o => return o,
                }
            }
            x.items.len().cmp(&y.items.len()).then_with(|| x.shape().cmp(y.shape()))
        }
        (x, y) => match (x.as_i64(), y.as_i64()) {
            (Some(i), Some(j)) if x.rank() == y.rank() => i.cmp(&j),
            _ => {
                let by_rank = x.rank().cmp(&y.rank());
                match (by_rank, x.as_str(), y.as_str()) {
                    (Ordering::Equal, Some(s), Some(t)) => s.as_bytes().cmp(t.as_bytes()),
                    _ => by_rank,
                }
            }
        },
    }
}

/// Are these values equal in pairs, and also written alike? `2.5` and `2.50` are only equal.
pub fn are_identical(a: &[Datum], b: &[Datum]) -> bool {
    a == b && a.iter().zip(b).all(is_written_alike)
}

/// The two values are equal.
fn is_written_alike(pair: (&Datum, &Datum)) -> bool {
    match pair {
        (Datum::Float4(x), Datum::Float4(y)) => x.is_nan() || x.to_bits() == y.to_bits(),
        (Datum::Float8(x), Datum::Float8(y)) => x.is_nan() || x.to_bits() == y.to_bits(),
        (Datum::Packed(_, x), Datum::Packed(_, y)) => x == y,
        (Datum::Numeric(x), Datum::Numeric(y)) => x.scale() == y.scale(),
        (Datum::Interval(x), Datum::Interval(y)) => (x.months, x.days) == (y.months, y.days),
        (Datum::Text(x), Datum::Text(y))
        | (Datum::Bpchar(x), Datum::Bpchar(y))
        | (Datum::Citext(x), Datum::Citext(y)) => x == y,
        (Datum::Jsonb(x), Datum::Jsonb(y)) => x == y,
        (Datum::Array(x), Datum::Array(y)) => x.items.iter().zip(&y.items).all(is_written_alike),
        (Datum::Record(x), Datum::Record(y)) => x.values().iter().zip(y.values()).all(is_written_alike),
        (Datum::Ranges(x), Datum::Ranges(y)) => {
            let [x, y] =
                [x, y].map(|r| r.spans.iter().flat_map(|span| [span.lower.value(), span.upper.value()]));
            x.zip(y).all(is_written_alike)
        }
        _ => true,
    }
}

/// Adds a value to a hash so that values which [`compare`] equal, of one type, hash alike: also across integer widths
/// and across float widths.
pub fn hash(d: &Datum, h: &mut impl Hasher) {
    match d {
        Datum::Null | Datum::Omitted => h.write_u8(0xff),
        Datum::Bool(v) => h.write_u8(*v as u8),
        Datum::Int2(v) => h.write_i64(*v as i64),
        Datum::Int4(v) => h.write_i64(*v as i64),
        Datum::Int8(v) => h.write_i64(*v),
        Datum::Float4(v) => hash_f64(*v as f64, h),
        Datum::Float8(v) => hash_f64(*v, h),
        Datum::Numeric(v) => v.hash(h),
        Datum::Text(s) => h.write(s.as_bytes()),
        Datum::Bpchar(s) => h.write(trim_blanks(s).as_bytes()),
        Datum::Bytes(b) => h.write(b),
        Datum::Date(v) => h.write_i32(*v),
        Datum::Time(v) | Datum::Timestamp(v) | Datum::Timestamptz(v) => h.write_i64(*v),
        Datum::Interval(v) => h.write_i128(v.span()),
        Datum::Uuid(v) => h.write(v),
        Datum::Json(s) => s.hash(h),
        Datum::Jsonb(s) => crate::containers::json::hash(s, h),
        Datum::Citext(s) => folded(s).for_each(|c| c.hash(h)),
        Datum::Timetz(t, east) => (t, east).hash(h),
        Datum::Inet(v) => v.rank().hash(h),
        Datum::Enum(_, order) => h.write_u32(order.to_bits()),
        Datum::Record(r) => r.significant().hash(h),
        Datum::Ranges(r) => r.spans.hash(h),
        Datum::Bits(s) => s.hash(h),
        Datum::Packed(kind, b) => kind.sortable(b).hash(h),
        Datum::Oid(v) => h.write_i64(*v as i64),
        Datum::Array(a) => {
            h.write_usize(a.items.len());
            a.items.iter().for_each(|i| hash(i, h));
        }
    }
}

fn hash_f64(v: f64, h: &mut impl Hasher) {
    let v = if v == 0.0 {
        0.0
    } else if v.is_nan() {
        f64::NAN
    } else {
        v
    };
    h.write_u64(v.to_bits());
}

/// `a IS DISTINCT FROM b`: NULLs are equal to each other.
pub fn is_distinct(a: &Datum, b: &Datum) -> bool {
    compare(a, b) != Ordering::Equal
}

/// Equality as in [`compare`]: NULL equals NULL. What GROUP BY and DISTINCT go by.
impl PartialEq for Datum {
    fn eq(&self, other: &Datum) -> bool {
        compare(self, other) == Ordering::Equal
    }
}

impl Eq for Datum {}

impl PartialOrd for Datum {
    fn partial_cmp(&self, other: &Datum) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Datum {
    fn cmp(&self, other: &Datum) -> Ordering {
        compare(self, other)
    }
}

impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        hash(self, state);
    }
}

impl PartialEq for Interval {
    fn eq(&self, other: &Interval) -> bool {
        self.span() == other.span()
    }
}

impl Eq for Interval {}

impl From<bool> for Datum {
    fn from(v: bool) -> Datum {
        Datum::Bool(v)
    }
}
impl From<i32> for Datum {
    fn from(v: i32) -> Datum {
        Datum::Int4(v)
    }
}
impl From<i64> for Datum {
    fn from(v: i64) -> Datum {
        Datum::Int8(v)
    }
}
impl From<f64> for Datum {
    fn from(v: f64) -> Datum {
        Datum::Float8(v)
    }
}
impl From<&str> for Datum {
    fn from(v: &str) -> Datum {
        Datum::text(v)
    }
}
impl From<String> for Datum {
    fn from(v: String) -> Datum {
        Datum::Text(v.into())
    }
}
impl<T: Into<Datum>> From<Option<T>> for Datum {
    fn from(v: Option<T>) -> Datum {
        v.map_or(Datum::Null, Into::into)
    }
}
impl From<isochrone_base::Timestamp> for Datum {
    fn from(v: isochrone_base::Timestamp) -> Datum {
        Datum::Timestamptz(crate::time_of(v))
    }
}
impl From<Numeric> for Datum {
    fn from(v: Numeric) -> Datum {
        Datum::Numeric(v)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_small_and_ordered_as_postgresql_does() {
        assert_eq!(size_of::<Datum>(), 24);
        let nan = Datum::Float8(f64::NAN);
        assert!(nan > Datum::Float8(f64::INFINITY) && nan == Datum::Float8(-f64::NAN));
        assert!(Datum::Null > nan);
        assert_eq!(Datum::Float8(-0.0), Datum::Float8(0.0));
        assert_eq!(Datum::Bpchar("a  ".into()), Datum::Bpchar("a".into()));
        assert!(Datum::Int2(3) < Datum::Int8(4));
        let day = Datum::Interval(Interval { months: 0, days: 1, micros: 0 });
        let hours = Datum::Interval(Interval { months: 0, days: 0, micros: 86_400_000_000 });
        assert_eq!(day, hours);
    }
}
