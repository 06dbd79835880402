//! The frozen copy of a value. Order, equality and hash are the engine's. A conversion shares texts and
//! bytes, and copies only the lists of arrays and rows.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use isochrone_types::containers::range::Ranges;
use isochrone_types::scalars::inet::Inet;
use isochrone_types::text::try_to_text;
use isochrone_types::{self as engine, Error, Interval, Numeric, Settings};

use super::Type;
use super::nested::{Array, Record};
use super::packed::Packed;

/// A value or NULL. It gets no more variants: values of later types appear as [`Datum::Text`].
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
    /// text, varchar, name, "char" (at most one character), unknown, and every later type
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
    /// jsonb: in its canonical text form
    Jsonb(Arc<str>),
    /// citext
    Citext(Arc<str>),
    /// timetz: as time, and the seconds that its zone lies east of Greenwich
    Timetz(i64, i32),
    /// inet, cidr
    Inet(Inet),
    /// an enum: the oid of its type, and its label's place in the order
    Enum(u32, f32),
    /// record, a composite type
    Record(Arc<Record>),
    /// bit, varbit: the digits 0 and 1
    Bits(Arc<str>),
    /// money, macaddr, hstore, the geometric types and others, in their binary form
    Packed(Packed, Arc<[u8]>),
    /// a range, a multirange
    Ranges(Arc<Ranges>),
}

shared_variants! {
    Datum: Null, Bool(a), Int2(a), Int4(a), Int8(a), Float4(a), Float8(a), Numeric(a), Text(a), Bpchar(a),
    Bytes(a), Date(a), Time(a), Timestamp(a), Timestamptz(a), Interval(a), Uuid(a), Oid(a), Json(a),
    Citext(a), Timetz(a, b), Inet(a), Enum(a, b), Bits(a), Ranges(a),
}

impl Datum {
    pub(crate) fn to_engine(&self) -> engine::Datum {
        self.clone().shared_to_engine().unwrap_or_else(|value| match value {
            Datum::Array(array) => array.to_engine(),
            Datum::Jsonb(text) => {
                engine::Datum::Jsonb(engine::containers::json::binary::Jsonb::from_unchecked(&text))
            }
            Datum::Record(record) => record.to_engine(),
            Datum::Packed(kind, bytes) => engine::Datum::Packed(kind.to_engine(), bytes),
            _ => unreachable!("the other variants are shared"),
        })
    }

    /// The value of a column. An enum becomes its label, which cannot be looked up later.
    pub(crate) fn from_column(
        value: engine::Datum,
        ty: engine::Type,
        settings: &Settings,
    ) -> Result<Datum, Error> {
        if matches!(value, engine::Datum::Enum(..)) || (Type::known(ty).is_none() && !value.is_null()) {
            return try_to_text(&value, &ty, settings).map(Datum::from);
        }
        Datum::from_engine(value, settings)
    }

    /// Fails only if the value is of a later type and its text cannot be written.
    pub(super) fn from_engine(value: engine::Datum, settings: &Settings) -> Result<Datum, Error> {
        Datum::shared_from_engine(value).or_else(|value| match value {
            engine::Datum::Array(array) if Type::known(array.element).is_some() => {
                Ok(Datum::Array(Array::from_engine(&array, settings)?.into()))
            }
            engine::Datum::Jsonb(value) => Ok(Datum::Jsonb((*value).into())),
            engine::Datum::Record(record) => Ok(Datum::Record(Record::from_engine(record, settings)?.into())),
            engine::Datum::Packed(kind, bytes) if let Some(kind) = Packed::from_engine(kind) => {
                Ok(Datum::Packed(kind, bytes))
            }
            later => try_to_text(&later, &later.natural_type(), settings).map(Datum::from),
        })
    }

    /// A scalar that the engine has made for one of the library's types.
    pub(crate) fn from_known(value: engine::Datum) -> Datum {
        Datum::from_engine(value, &Settings::default()).expect("only a later type can fail to convert")
    }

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

    /// The bytes of a bytea.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Datum::Bytes(b) => Some(b),
            _ => None,
        }
    }

    /// The type that the variant stands for; `unknown` for NULL.
    pub fn natural_type(&self) -> Type {
        match self {
            Datum::Array(array) => array.element.array_of().unwrap_or(Type::Unknown),
            value => Type::from_engine(value.to_engine().natural_type()),
        }
    }

    /// About how many bytes the value refers to.
    pub fn extent(&self) -> usize {
        self.to_engine().extent()
    }

    /// About how many bytes of memory the value holds, its own included.
    pub fn memory_bytes(&self) -> usize {
        self.to_engine().memory_bytes()
    }
}

/// As in GROUP BY and DISTINCT: NULL equals NULL.
impl PartialEq for Datum {
    fn eq(&self, other: &Datum) -> bool {
        self.cmp(other) == Ordering::Equal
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
        self.to_engine().cmp(&other.to_engine())
    }
}

impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.to_engine().hash(state);
    }
}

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

impl From<Numeric> for Datum {
    fn from(v: Numeric) -> Datum {
        Datum::Numeric(v)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_without_a_copy_appears_as_text() {
        // No statement yields this type. It stands in for a later one.
        let later = engine::Type::Array(&engine::Type::Varchar(Some(1)));
        let convert = |value| Datum::from_column(value, later, &Settings::default()).unwrap();
        assert_eq!(Type::from_engine(later), Type::Text);
        assert_eq!(convert(engine::Datum::array(engine::Type::Text, vec!["a".into()])).as_str(), Some("{a}"));
        assert!(convert(engine::Datum::Null).is_null());
    }
}
