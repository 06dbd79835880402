//! Type names of the parser's tree to types. Shared with DDL.

use isochrone_catalog::Names;
use isochrone_catalog::names::SYSTEM;
use isochrone_syntax::name::Name;
use isochrone_syntax::parse::parse_expression;
use isochrone_types::types::SECOND_DIGITS_MAX;
use isochrone_types::{Error, IntervalFields, IntervalModifier, SqlState, Type};
use sqlparser::ast::{
    self, ArrayElemTypeDef, CharacterLength, DataType, DateTimeField, ExactNumberInfo, TimezoneInfo,
};

use super::name_parts;

/// Longest varchar and char, as in PostgreSQL.
const CHARACTERS_MAX: u64 = 10_485_760;

fn length(what: &str, l: &Option<CharacterLength>) -> Result<Option<u32>, Error> {
    match l {
        None | Some(CharacterLength::Max) => Ok(None),
        Some(CharacterLength::IntegerLength { length: 0, .. }) => {
            Err(Error::invalid_parameter(format!("length for type {what} must be at least 1")))
        }
        Some(CharacterLength::IntegerLength { length, .. }) if *length > CHARACTERS_MAX => {
            Err(Error::invalid_parameter(format!("length for type {what} cannot exceed {CHARACTERS_MAX}")))
        }
        Some(CharacterLength::IntegerLength { length, .. }) => Ok(Some(*length as u32)),
    }
}

fn bit_length(n: u64) -> Result<u32, Error> {
    use isochrone_types::bits::BITS_MAX;
    (1..=BITS_MAX as u64).contains(&n).then_some(n as u32).ok_or_else(|| {
        Error::invalid_parameter(format!("length for type bit must be between 1 and {BITS_MAX}"))
    })
}

fn numeric(info: &ExactNumberInfo) -> Result<Type, Error> {
    let (p, s) = match info {
        ExactNumberInfo::None => return Ok(Type::Numeric(None)),
        ExactNumberInfo::Precision(p) => (*p, 0),
        ExactNumberInfo::PrecisionAndScale(p, s) => (*p, *s),
    };
    if !(1..=1000).contains(&p) {
        return Err(Error::invalid_parameter(format!("NUMERIC precision {p} must be between 1 and 1000")));
    }
    if !(-1000..=1000).contains(&s) {
        return Err(Error::invalid_parameter(format!("NUMERIC scale {s} must be between -1000 and 1000")));
    }
    Ok(Type::Numeric(Some((p as u16, s as i16))))
}

/// Digits behind the seconds' point; more than there are mean all.
fn digits(precision: u64) -> u8 {
    precision.min(u64::from(SECOND_DIGITS_MAX)) as u8
}

fn interval_fields(fields: &ast::IntervalFields) -> IntervalFields {
    match fields {
        ast::IntervalFields::Year => IntervalFields::Year,
        ast::IntervalFields::Month => IntervalFields::Month,
        ast::IntervalFields::Day => IntervalFields::Day,
        ast::IntervalFields::Hour => IntervalFields::Hour,
        ast::IntervalFields::Minute => IntervalFields::Minute,
        ast::IntervalFields::Second => IntervalFields::Second,
        ast::IntervalFields::YearToMonth => IntervalFields::YearToMonth,
        ast::IntervalFields::DayToHour => IntervalFields::DayToHour,
        ast::IntervalFields::DayToMinute => IntervalFields::DayToMinute,
        ast::IntervalFields::DayToSecond => IntervalFields::DayToSecond,
        ast::IntervalFields::HourToMinute => IntervalFields::HourToMinute,
        ast::IntervalFields::HourToSecond => IntervalFields::HourToSecond,
        ast::IntervalFields::MinuteToSecond => IntervalFields::MinuteToSecond,
    }
}

/// The modifier that stands behind a literal: `interval '1 2:03' day to minute`. `None` without one, and for a unit that
/// PostgreSQL's types do not have. 42601 for fields that are no range.
pub(crate) fn interval_qualifier(i: &ast::Interval) -> Result<Option<IntervalModifier>, Error> {
    use DateTimeField as F;
    let Some(first) = &i.leading_field else { return Ok(None) };
    let fields = match (first, &i.last_field) {
        (F::Year, None) => IntervalFields::Year,
        (F::Month, None) => IntervalFields::Month,
        (F::Day, None) => IntervalFields::Day,
        (F::Hour, None) => IntervalFields::Hour,
        (F::Minute, None) => IntervalFields::Minute,
        (F::Second, None) => IntervalFields::Second,
        (F::Year, Some(F::Month)) => IntervalFields::YearToMonth,
        (F::Day, Some(F::Hour)) => IntervalFields::DayToHour,
        (F::Day, Some(F::Minute)) => IntervalFields::DayToMinute,
        (F::Day, Some(F::Second)) => IntervalFields::DayToSecond,
        (F::Hour, Some(F::Minute)) => IntervalFields::HourToMinute,
        (F::Hour, Some(F::Second)) => IntervalFields::HourToSecond,
        (F::Minute, Some(F::Second)) => IntervalFields::MinuteToSecond,
        (_, None) if i.leading_precision.is_none() => return Ok(None),
        (_, last) => {
            let last = last.as_ref().map_or(String::new(), |l| format!(" TO {l}"));
            return Err(Error::syntax(format!("no interval has the fields {first}{last}")));
        }
    };
    let precision = match (fields, i.leading_precision, i.fractional_seconds_precision) {
        (IntervalFields::Second, p, None) | (_, None, p) => p,
        _ => return Err(Error::syntax("only the seconds of an interval have a precision")),
    };
    Ok(IntervalModifier::new(Some(fields), precision.map(digits)))
}

/// As [`data_type`], with the types that users have defined. Of a domain, its base type.
pub fn resolve_type(t: &DataType, names: &Names) -> Result<Type, Error> {
    names.plain(resolve_declared(t, names)?)
}

/// As [`resolve_type`], but a domain stays one.
pub fn resolve_declared(t: &DataType, names: &Names) -> Result<Type, Error> {
    match t {
        DataType::Array(ArrayElemTypeDef::SquareBracket(e, _) | ArrayElemTypeDef::Qualified(e, _)) => {
            array_of(resolve_declared(e, names)?)
        }
        t => data_type(t).or_else(|error| {
            let (name, modified) = match t {
                DataType::Custom(name, modifiers) => (Name::of(name), !modifiers.is_empty()),
                t => (Name::parse(&t.to_string()), false),
            };
            let (ty, name) = name.ok().and_then(|n| Some((names.find_type(&n)?, n))).ok_or(error)?;
            names.require_usage(&name)?;
            if modified {
                Err(Error::syntax(format!(
                    "type modifier is not allowed for type \"{}\"",
                    names.type_name(ty).1
                )))
            } else {
                Ok(ty)
            }
        }),
    }
}

/// The type that a text names, as `regtype` reads it.
pub fn type_from_text(text: &str, names: &Names) -> Result<Type, Error> {
    /// The parser backtracks, and nothing bounds it while a statement runs.
    const SEPARATORS_MAX: usize = 16;
    let invalid = || Error::syntax(format!("invalid type name \"{text}\""));
    if text.trim().chars().filter(|c| !c.is_alphanumeric() && *c != '_').count() > SEPARATORS_MAX {
        return Err(invalid());
    }
    match &*parse_expression(&format!("NULL::{text}"))? {
        ast::Expr::Cast { expr, data_type, .. } if matches!(**expr, ast::Expr::Value(_)) => {
            resolve_declared(data_type, names)
        }
        _ => Err(invalid()),
    }
}

/// The built-in type a name means; 42704 when there is none, 0A000 for PostgreSQL's types that we lack.
pub fn data_type(t: &DataType) -> Result<Type, Error> {
    Ok(match t {
        DataType::Character(l) | DataType::Char(l) => Type::Char(Some(length("char", l)?.unwrap_or(1))),
        DataType::CharacterVarying(l) | DataType::CharVarying(l) | DataType::Varchar(l) => {
            Type::Varchar(length("varchar", l)?)
        }
        DataType::Numeric(i) | DataType::Decimal(i) | DataType::Dec(i) => numeric(i)?,
        DataType::Text => Type::Text,
        DataType::Uuid => Type::Uuid,
        DataType::Bytea => Type::Bytea,
        DataType::Bool | DataType::Boolean => Type::Bool,
        DataType::SmallInt(None) | DataType::Int2(None) => Type::Int2,
        DataType::Int(None) | DataType::Int4(None) | DataType::Integer(None) => Type::Int4,
        DataType::BigInt(None) | DataType::Int8(None) => Type::Int8,
        DataType::Real | DataType::Float4 => Type::Float4,
        DataType::Float8 | DataType::DoublePrecision => Type::Float8,
        DataType::Float(info) => match info {
            ExactNumberInfo::None => Type::Float8,
            ExactNumberInfo::Precision(1..=24) => Type::Float4,
            ExactNumberInfo::Precision(25..=53) => Type::Float8,
            _ => {
                return Err(Error::invalid_parameter(
                    "precision for type float must be between 1 and 53 bits",
                ));
            }
        },
        DataType::Date => Type::Date,
        DataType::Time(p, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => Type::Timetz(p.map(digits)),
        DataType::Time(p, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => Type::Time(p.map(digits)),
        DataType::Timestamp(p, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            Type::Timestamp(p.map(digits))
        }
        DataType::Timestamp(p, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => {
            Type::Timestamptz(p.map(digits))
        }
        DataType::Interval { fields, precision } => {
            let fields = fields.as_ref().map(interval_fields);
            Type::Interval(IntervalModifier::new(fields, precision.map(digits)))
        }
        DataType::Bit(n) => Type::Bit(Some(bit_length(n.unwrap_or(1))?)),
        DataType::BitVarying(n) | DataType::VarBit(n) => Type::Varbit(n.map(bit_length).transpose()?),
        DataType::Regclass => Type::Regclass,
        DataType::Array(ArrayElemTypeDef::SquareBracket(e, _) | ArrayElemTypeDef::Qualified(e, _)) => {
            array_of(data_type(e)?)?
        }
        DataType::Custom(name, modifiers) => {
            let parts = name_parts(name)?;
            let last = parts.last().map(String::as_str).unwrap_or_default();
            // The domains of information_schema stand for their base types.
            match last {
                _ if parts[0] != "information_schema" => {}
                "sql_identifier" => return Ok(Type::Name),
                "character_data" | "yes_or_no" => return Ok(Type::Varchar(None)),
                "cardinal_number" => return Ok(Type::Int4),
                _ => {}
            }
            // What an extension brings may be named by any schema.
            if parts.len() > 1 && parts[parts.len() - 2] != SYSTEM && !matches!(last, "citext" | "hstore") {
                let message = format!("type \"{}\" does not exist", parts.join("."));
                return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
            }
            let quoted_char = last == "char"
                && name.0.last().and_then(|p| p.as_ident()).is_some_and(|i| i.quote_style.is_some());
            if quoted_char || (last == "char" && parts.len() > 1) {
                return Ok(Type::InternalChar);
            }
            let ty = Type::from_sql_name(last).ok_or_else(|| match last {
                "xml" | "tsvector" | "tsquery" => Error::unsupported(format!("type {last}")),
                _ => Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{last}\" does not exist")),
            })?;
            let number = |m: &String| {
                m.trim().parse::<i64>().map_err(|_| Error::syntax(format!("invalid type modifier {m}")))
            };
            match (ty, modifiers.as_slice()) {
                (ty, []) => ty,
                (Type::Numeric(_), [p]) => numeric(&ExactNumberInfo::Precision(number(p)? as u64))?,
                (Type::Numeric(_), [p, s]) => {
                    numeric(&ExactNumberInfo::PrecisionAndScale(number(p)? as u64, number(s)?))?
                }
                (Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_), [p]) => {
                    ty.with_typmod(digits(number(p)? as u64).into())
                }
                (Type::Bit(_) | Type::Varbit(_), [n]) => {
                    ty.with_typmod(bit_length(number(n)? as u64)? as i32)
                }
                (Type::Char(_), [n]) => Type::Char(Some(number(n)?.clamp(1, CHARACTERS_MAX as i64) as u32)),
                (Type::Varchar(_), [n]) => {
                    Type::Varchar(Some(number(n)?.clamp(1, CHARACTERS_MAX as i64) as u32))
                }
                _ => return Err(Error::syntax(format!("type modifier is not allowed for type \"{last}\""))),
            }
        }
        other => {
            let name = other.to_string().to_lowercase();
            match Type::from_sql_name(&name) {
                Some(ty) => ty,
                None => return Err(Error::unsupported(format!("type {name}"))),
            }
        }
    })
}

/// `element[]`, with the element's modifier.
pub(super) fn array_of(element: Type) -> Result<Type, Error> {
    Ok(super::containers::array_over(element)?.with_typmod(element.typmod()))
}
