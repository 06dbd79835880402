//! Is a value one of its type? The one test that parameters, rows and the search for damaged rows share.
//!
//! [`misfit`] only looks; [`to_type`] converts what a program hands over, as an assignment would.

use crate::cast::{self, CastContext};
use crate::datum::{DATE_INFINITY, DATE_NEG_INFINITY};
use crate::error::{Error, Result, SqlState};
use crate::scalars::datetime::{
    DATE_MAX, DATE_MIN, DAY_MICROS, check_timestamp, is_infinite, parse_interval::cut_interval, round_micros,
};
use crate::text::{NAME_BYTES_MAX, checked_text};
use crate::{Datum, Settings, Type};

/// Why a value is not one of a type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Misfit {
    /// It is one of another type.
    Type,
    /// No value of the type is like this: a time of 25 hours, a text with the character zero.
    Range,
    /// It breaks the type's modifier: too long a `varchar(n)`, a `char(n)` without its padding.
    Modifier,
}

fn characters_at_most(s: &str, n: u32) -> bool {
    s.len() <= n as usize || s.chars().nth(n as usize).is_none()
}

/// Why `datum` is not a value of `ty`, modifier included; `None`: it is one. NULL is one of every type.
#[inline]
pub fn misfit(datum: &Datum, ty: &Type) -> Option<Misfit> {
    let range = |ok: bool| (!ok).then_some(Misfit::Range);
    let modifier = |ok: bool| (!ok).then_some(Misfit::Modifier);
    match (datum, ty) {
        (Datum::Null | Datum::Omitted, _)
        | (Datum::Bool(_), Type::Bool)
        | (Datum::Int2(_), Type::Int2)
        | (Datum::Int4(_), Type::Int4)
        | (Datum::Int8(_), Type::Int8)
        | (Datum::Float4(_), Type::Float4)
        | (Datum::Float8(_), Type::Float8)
        | (Datum::Numeric(_), Type::Numeric(None))
        | (Datum::Bytes(_), Type::Bytea)
        | (Datum::Interval(_), Type::Interval(None))
        | (Datum::Uuid(_), Type::Uuid)
        | (Datum::Oid(_), Type::Oid | reg_types!())
        | (Datum::Json(_), Type::Json)
        | (Datum::Jsonb(_), Type::Jsonb)
        | (Datum::Record(_), Type::Record) => None,
        (Datum::Inet(_) | Datum::Enum(..) | Datum::Record(_) | Datum::Ranges(_) | Datum::Packed(..), _)
            if datum.natural_type() == *ty =>
        {
            None
        }
        (Datum::Packed(own, _), Type::Dimensioned(kind, n)) if own == kind => {
            modifier(crate::search::vector::Vector::of(datum).dimensions() == *n as usize)
        }
        (Datum::Bits(s), Type::Bit(n)) => modifier(n.is_none_or(|n| s.len() == n as usize)),
        (Datum::Bits(s), Type::Varbit(n)) => modifier(n.is_none_or(|n| s.len() <= n as usize)),
        (Datum::Citext(s), Type::Citext) => range(!s.contains('\0')),
        (Datum::Text(s), Type::Text | Type::Varchar(None) | Type::Unknown) => range(!s.contains('\0')),
        (Datum::Text(s), Type::Varchar(Some(n))) => {
            range(!s.contains('\0')).or(modifier(characters_at_most(s, *n)))
        }
        (Datum::Text(s), Type::Name) => range(s.len() <= NAME_BYTES_MAX && !s.contains('\0')),
        (Datum::Text(s), Type::InternalChar) => range(characters_at_most(s, 1) && !s.contains('\0')),
        (Datum::Bpchar(s), Type::Char(n)) => {
            let fits = n.is_none_or(|n| characters_at_most(s, n) && s.chars().count() == n as usize);
            range(!s.contains('\0')).or(modifier(fits))
        }
        (Datum::Numeric(v), Type::Numeric(Some((p, s)))) => modifier(v.fits_typmod(*p, *s)),
        (Datum::Date(d), Type::Date) => {
            range((DATE_MIN..=DATE_MAX).contains(d) || *d == DATE_INFINITY || *d == DATE_NEG_INFINITY)
        }
        (Datum::Interval(v), Type::Interval(m)) => modifier(cut_interval(v, *m) == *v),
        (Datum::Time(t), Type::Time(p)) | (Datum::Timetz(t, -604_800..=604_800), Type::Timetz(p)) => {
            range((0..=DAY_MICROS).contains(t)).or(modifier(round_micros(*t, *p) == *t))
        }
        (Datum::Timestamp(t), Type::Timestamp(p)) | (Datum::Timestamptz(t), Type::Timestamptz(p)) => {
            let infinite = is_infinite(*t);
            range(infinite || check_timestamp(*t).is_some())
                .or(modifier(infinite || round_micros(*t, *p) == *t))
        }
        (Datum::Array(a), t) if let Some(element) = &t.element() => {
            if a.element.same_base(*element) {
                a.items.iter().find_map(|i| misfit(i, element))
            } else {
                Some(Misfit::Type)
            }
        }
        _ => Some(Misfit::Type),
    }
}

/// The value as one of `ty`: itself when it is one; otherwise converted as on assignment, a string as a literal would
/// be read. 42804 when its type does not convert; otherwise the errors of the conversion.
pub fn to_type(datum: Datum, ty: &Type, settings: &Settings) -> Result<Datum> {
    if ty.has_domain() {
        return crate::catalog::to_domain(*ty, settings, |ty| to_type(datum, ty, settings));
    }
    match misfit(&datum, ty) {
        None => return Ok(datum),
        Some(Misfit::Range) => {
            if let Some(s) = datum.as_str() {
                checked_text(s)?;
            }
            // A name that is too long is cut.
            if datum.as_str().is_none() {
                return Err(Error::new(
                    SqlState::DATETIME_FIELD_OVERFLOW,
                    format!("{} out of range", ty.base_sql_name()),
                ));
            }
        }
        Some(Misfit::Type | Misfit::Modifier) => {}
    }
    let from = datum.natural_type();
    // Strings, also in an array, are read as literals are.
    let literal = matches!(from.element().unwrap_or(from), Type::Text | Type::Char(_));
    if literal || cast::can_cast(&from, ty, CastContext::Assignment) {
        let datum = cast::cast(datum, &from, ty, CastContext::Assignment, settings)?;
        if misfit(&datum, ty).is_none() {
            return Ok(datum);
        }
    }
    Err(Error::new(
        SqlState::DATATYPE_MISMATCH,
        format!("a value of type {} is no {}", from.base_sql_name(), ty.base_sql_name()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::{parse_text, to_text};
    use crate::{Interval, Numeric};

    #[test]
    fn what_is_read_as_a_type_is_one_of_it() {
        let s = Settings::default();
        let types = [
            (Type::Varchar(Some(3)), "äöü"),
            (Type::Char(Some(3)), "ä"),
            (Type::Char(None), "x "),
            (Type::Numeric(Some((5, 2))), "12.345"),
            (Type::Numeric(Some((3, -2))), "12345"),
            (Type::Numeric(Some((2, 4))), "0.00123"),
            (Type::Date, "infinity"),
            (Type::Date, "4714-11-24 BC"),
            (Type::Time(None), "24:00"),
            (Type::Timestamptz(None), "-infinity"),
            (Type::Interval(None), "-1 month"),
            (Type::Uuid, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
            (Type::Array(&Type::Date), "{2024-01-02,null}"),
        ];
        for (ty, text) in types {
            let d = parse_text(&ty, text, &s).unwrap();
            assert_eq!(misfit(&d, &ty), None, "{text} as {ty}");
            assert_eq!(misfit(&Datum::Null, &ty), None);
            // A program's text for a parameter of the type.
            let given = to_type(text.into(), &ty, &s).unwrap();
            assert_eq!(to_text(&given, &ty, &s), to_text(&d, &ty, &s));
        }
    }

    #[test]
    fn what_is_none_of_the_type_is_found_and_converted_or_refused() {
        let s = Settings::default();
        let hour = Datum::Interval(Interval { months: 0, days: 0, micros: 3_600_000_000 });
        let cases = [
            (Datum::from("2024-01-02"), Type::Date, Misfit::Type, Ok("2024-01-02")),
            ("no date".into(), Type::Date, Misfit::Type, Err("22007")),
            (Datum::Int4(1), Type::Date, Misfit::Type, Err("42804")),
            (Datum::Int4(1), Type::Text, Misfit::Type, Ok("1")),
            (Datum::Int8(1 << 40), Type::Int4, Misfit::Type, Err("22003")),
            (Datum::Date(0), Type::Timestamptz(None), Misfit::Type, Ok("2000-01-01 00:00:00+00")),
            (Datum::Date(i32::MIN + 5), Type::Date, Misfit::Range, Err("22008")),
            (Datum::Time(-1), Type::Time(None), Misfit::Range, Err("22008")),
            (Datum::Timestamp(i64::MAX - 1), Type::Timestamp(None), Misfit::Range, Err("22008")),
            (hour, Type::Time(None), Misfit::Type, Ok("01:00:00")),
            ("a\0b".into(), Type::Text, Misfit::Range, Err("22021")),
            ("abcd".into(), Type::Varchar(Some(3)), Misfit::Modifier, Err("22001")),
            (Datum::Bpchar("a".into()), Type::Char(Some(2)), Misfit::Modifier, Ok("a ")),
            (Numeric::from_parts(1, 0).into(), Type::Numeric(Some((5, 2))), Misfit::Modifier, Ok("1.00")),
            (Datum::Time(1_499_999), Type::Time(Some(0)), Misfit::Modifier, Ok("00:00:01")),
            (
                Datum::Timestamp(-5),
                Type::Timestamp(Some(5)),
                Misfit::Modifier,
                Ok("1999-12-31 23:59:59.99999"),
            ),
            (Datum::Int4(1000), Type::Numeric(Some((5, 2))), Misfit::Type, Err("22003")),
            ("x".repeat(70).into(), Type::Name, Misfit::Range, Ok(&*"x".repeat(63).leak())),
            (Datum::array(Type::Text, vec!["1".into()]), Type::Array(&Type::Int4), Misfit::Type, Ok("{1}")),
        ];
        for (d, ty, why, want) in cases {
            assert_eq!(misfit(&d, &ty), Some(why), "{d:?} as {ty}");
            let got = to_type(d.clone(), &ty, &s);
            let got = got.as_ref().map(|d| to_text(d, &ty, &s)).map_err(|e| e.sqlstate.code());
            assert_eq!(got.as_deref().map_err(|e| *e), want, "{d:?} as {ty}");
        }
    }
}
