//! Values of the database as Rust types, and back.

use isochrone_types as engine;

use crate::{Datum, Interval, Numeric, Type};

/// The type a parameter is declared with. NULL and text get theirs from where they stand, as literals do: a text for a
/// date is read as one.
pub(crate) fn type_of(datum: &engine::Datum) -> Option<engine::Type> {
    match datum {
        engine::Datum::Null | engine::Datum::Text(_) | engine::Datum::Bpchar(_) => None,
        other => Some(other.natural_type()),
    }
}

/// What a parameter can be made of. `How` is inferred: it lets types of other crates stand beside all that are `Into<Datum>`.
pub trait IntoDatum<How = ()> {
    /// The value; `None` is NULL.
    fn into_datum(self) -> Datum;
}

/// See [`IntoDatum`].
pub enum Converted {}

impl<T: Into<Datum>> IntoDatum for T {
    fn into_datum(self) -> Datum {
        self.into()
    }
}

impl<T: IntoDatum<Converted>> IntoDatum<Converted> for Option<T> {
    fn into_datum(self) -> Datum {
        self.map_or(Datum::Null, T::into_datum)
    }
}

/// What a value can be read as.
pub trait FromDatum: Sized {
    /// `None`: it is another type, or NULL (read an `Option` where NULL may be).
    fn from_datum(datum: &Datum) -> Option<Self>;
}

impl FromDatum for Datum {
    fn from_datum(datum: &Datum) -> Option<Datum> {
        Some(datum.clone())
    }
}

impl<T: FromDatum> FromDatum for Option<T> {
    fn from_datum(datum: &Datum) -> Option<Option<T>> {
        match datum {
            Datum::Null => Some(None),
            other => T::from_datum(other).map(Some),
        }
    }
}

impl FromDatum for bool {
    fn from_datum(datum: &Datum) -> Option<bool> {
        match datum {
            Datum::Bool(v) => Some(*v),
            _ => None,
        }
    }
}

impl FromDatum for i64 {
    fn from_datum(datum: &Datum) -> Option<i64> {
        match datum {
            Datum::Int2(v) => Some(i64::from(*v)),
            Datum::Int4(v) => Some(i64::from(*v)),
            Datum::Int8(v) => Some(*v),
            _ => None,
        }
    }
}

impl FromDatum for i32 {
    fn from_datum(datum: &Datum) -> Option<i32> {
        i64::from_datum(datum).and_then(|v| i32::try_from(v).ok())
    }
}

impl FromDatum for f64 {
    fn from_datum(datum: &Datum) -> Option<f64> {
        match datum {
            Datum::Float4(v) => Some(f64::from(*v)),
            Datum::Float8(v) => Some(*v),
            _ => None,
        }
    }
}

impl FromDatum for String {
    fn from_datum(datum: &Datum) -> Option<String> {
        match datum {
            Datum::Text(v) | Datum::Bpchar(v) | Datum::Citext(v) | Datum::Json(v) | Datum::Jsonb(v) => {
                Some(v.to_string())
            }
            _ => None,
        }
    }
}

macro_rules! into_datum {
    ($rust:ty, $value:ident => $datum:expr) => {
        impl IntoDatum<Converted> for $rust {
            fn into_datum(self) -> Datum {
                let $value = self;
                $datum
            }
        }
    };
}

macro_rules! from_datum {
    ($rust:ty, $datum:pat => $value:expr) => {
        impl FromDatum for $rust {
            fn from_datum(datum: &Datum) -> Option<$rust> {
                if let $datum = datum { $value } else { None }
            }
        }
    };
}

/// A `Vec` as an array of this element type.
macro_rules! arrays {
    ($($rust:ty => $element:expr),*) => {$(
        into_datum!(Vec<$rust>, v => Datum::array($element, v.into_iter().map(IntoDatum::into_datum).collect()));
    )*};
}

/// An array of one dimension.
impl<T: FromDatum> FromDatum for Vec<T> {
    fn from_datum(datum: &Datum) -> Option<Vec<T>> {
        match datum {
            Datum::Array(a) if a.dimensions().len() <= 1 => a.items.iter().map(T::from_datum).collect(),
            _ => None,
        }
    }
}

into_datum!(i16, v => Datum::Int2(v));
from_datum!(i16, Datum::Int2(v) => Some(*v));
into_datum!(f32, v => Datum::Float4(v));
from_datum!(f32, Datum::Float4(v) => Some(*v));
into_datum!(&String, v => Datum::text(v));
into_datum!(&[u8], v => Datum::Bytes(v.into()));
into_datum!(Vec<u8>, v => Datum::Bytes(v.into()));
from_datum!(Vec<u8>, Datum::Bytes(v) => Some(v.to_vec()));
into_datum!(Interval, v => Datum::Interval(v));
from_datum!(Interval, Datum::Interval(v) => Some(*v));
from_datum!(Numeric, Datum::Numeric(v) => Some(v.clone()));
arrays!(bool => Type::Bool, i32 => Type::Int4, i64 => Type::Int8, f64 => Type::Float8);
arrays!(&str => Type::Text, String => Type::Text);

/// A text that is no value of the type stays a text, so that the statement says what is wrong with it.
#[cfg(any(feature = "serde_json", feature = "rust_decimal"))]
fn parsed(ty: Type, text: String) -> Datum {
    engine::text::parse_text(&ty.to_engine(), &text, &Default::default())
        .map_or_else(|_| text.into(), Datum::from_known)
}

#[cfg(feature = "bytes")]
const _: () = {
    into_datum!(bytes::Bytes, v => Datum::Bytes(v[..].into()));
    from_datum!(bytes::Bytes, Datum::Bytes(v) => Some(bytes::Bytes::from_owner(v.clone())));
};

#[cfg(feature = "uuid")]
const _: () = {
    into_datum!(uuid::Uuid, v => Datum::Uuid(v.into_bytes()));
    from_datum!(uuid::Uuid, Datum::Uuid(v) => Some(uuid::Uuid::from_bytes(*v)));
    arrays!(uuid::Uuid => Type::Uuid);
};

#[cfg(feature = "serde_json")]
const _: () = {
    into_datum!(serde_json::Value, v => parsed(Type::Jsonb, v.to_string()));
    into_datum!(&serde_json::Value, v => parsed(Type::Jsonb, v.to_string()));
    from_datum!(serde_json::Value, Datum::Json(v) | Datum::Jsonb(v) => serde_json::from_str(v).ok());
};

#[cfg(feature = "rust_decimal")]
const _: () = {
    use rust_decimal::Decimal;
    into_datum!(Decimal, v => parsed(Type::Numeric(None), v.to_string()));
    from_datum!(Decimal, Datum::Numeric(v) => Decimal::from_str_exact(&v.to_string()).ok());
};

#[cfg(feature = "jiff")]
macro_rules! jiff_types {
    ($jiff:ident) => {
        const _: () = {
            use isochrone_types::EPOCH_2000_US;
            use $jiff::civil::{Date, DateTime, Time, date};
            use $jiff::{SignedDuration as Span, Timestamp};
            const DAY: Date = date(2000, 1, 1);
            const EPOCH: DateTime = DAY.at(0, 0, 0, 0);

            into_datum!(Date, v => Datum::Date((v.duration_since(DAY).as_hours() / 24) as i32));
            from_datum!(Date, Datum::Date(v) => DAY.checked_add(Span::from_hours(24 * i64::from(*v))).ok());
            into_datum!(Time, v => Datum::Time(v.duration_since(Time::MIN).as_micros() as i64));
            from_datum!(Time, Datum::Time(v) => Time::MIN.checked_add(Span::from_micros(*v)).ok());
            into_datum!(DateTime, v => Datum::Timestamp(v.duration_since(EPOCH).as_nanos().div_euclid(1_000) as i64));
            from_datum!(DateTime, Datum::Timestamp(v) => EPOCH.checked_add(Span::from_micros(*v)).ok());
            into_datum!(Timestamp, v => Datum::Timestamptz(v.as_microsecond() - EPOCH_2000_US));
            from_datum!(Timestamp, Datum::Timestamptz(v) => Timestamp::from_microsecond(v.checked_add(EPOCH_2000_US)?).ok());
        };
    };
}
#[cfg(feature = "jiff")]
jiff_types!(jiff);
// Programs that were written for earlier releases pass the types of jiff 0.2.
#[cfg(feature = "jiff")]
jiff_types!(jiff02);
