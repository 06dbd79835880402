//! The methods that convert an item to an SQL type, such as `.integer()` and `.timestamp_tz(3)`.
//!
//! Failure: 22036 for what is no such number, string or boolean, and 22031 for what is no such date or time.
//! 0A000 when the result depends on the session's time zone, and the call may not use that.

use super::{Item, Scope, at_offset, iso_moment};
use crate::containers::json::Kind;
use crate::scalars::datetime::SECOND_MICROS;
use crate::scalars::datetime::abbreviations::abbreviation;
use crate::text::{is_space, parse_bool, parse_text};
use crate::types::SECOND_DIGITS_MAX;
use crate::{CastContext, Datum, Error, Numeric, Result, Settings, SqlState, Type, cast};

const NOT_A_NUMBER: SqlState = SqlState::NON_NUMERIC_SQL_JSON_ITEM;
const NOT_A_MOMENT: SqlState = SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;
/// The limit of a numeric's precision, and of its scale in both directions.
const MODIFIER_MAX: i32 = 1_000;

fn unfit(state: SqlState, method: &str, what: &str) -> Error {
    Error::new(state, format!("jsonpath item method .{method}() can only be applied to {what}"))
}

fn invalid(method: &str, text: &str, ty: Type) -> Error {
    let message = format!("argument \"{text}\" of jsonpath item method .{method}() is invalid for type {ty}");
    Error::new(NOT_A_NUMBER, message)
}

fn modifier(digits: &str, what: &str, method: &str, state: SqlState) -> Result<i32> {
    digits.parse().map_err(|_| {
        Error::new(
            state,
            format!("{what} of jsonpath item method .{method}() is out of range for type integer"),
        )
    })
}

/// The precision and scale of `.decimal()`.
fn numeric_modifier(modifiers: &[String]) -> Result<Option<(u16, i16)>> {
    let Some(precision) = modifiers.first() else { return Ok(None) };
    let precision = modifier(precision, "precision", "decimal", NOT_A_NUMBER)?;
    let scale = modifiers.get(1).map_or(Ok(0), |scale| modifier(scale, "scale", "decimal", NOT_A_NUMBER))?;
    for (what, value, least) in [("precision", precision, 1), ("scale", scale, -MODIFIER_MAX)] {
        if !(least..=MODIFIER_MAX).contains(&value) {
            let message = format!("NUMERIC {what} {value} must be between {least} and {MODIFIER_MAX}");
            return Err(Error::invalid_parameter(message));
        }
    }
    Ok(Some((precision as u16, scale as i16)))
}

/// Reads the ISO forms, in which a zone is an offset or an abbreviation. A `timestamptz` comes with its
/// offset.
fn read_moment(text: &str, settings: &Settings) -> Option<(Datum, Option<i64>)> {
    let clock = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let mut value = iso_moment(clock, settings)?.moment?;
    if clock.len() < text.len() {
        let zone = abbreviation(&text[clock.len()..].to_ascii_lowercase())?;
        let (Datum::Time(local) | Datum::Timestamp(local)) = value else { return None };
        let east = zone.offset(local, true).into();
        value = at_offset(value, Some(east), settings).ok()?.moment?;
        return clock.ends_with(|c: char| c.is_ascii_digit()).then_some((value, Some(east)));
    }
    let east = match (&value, parse_text(&Type::Timestamp(None), text, settings)) {
        (Datum::Timestamptz(utc), Ok(Datum::Timestamp(local))) => Some((local - utc) / SECOND_MICROS),
        _ => None,
    };
    Some((value, east))
}

impl Scope<'_> {
    pub(super) fn convert(&self, method: &str, modifiers: &[String], item: Item) -> Result<Item> {
        let digits = || {
            let digits = modifiers.first().map(|n| modifier(n, "time precision", method, NOT_A_MOMENT));
            Ok::<_, Error>(digits.transpose()?.map(|n| n.min(SECOND_DIGITS_MAX.into()) as u8))
        };
        match method {
            "boolean" => self.boolean(&item).map(|truth| Item::of(truth.to_string())),
            "string" => match item.kind() {
                Kind::String => Ok(Item { moment: None, ..item }),
                Kind::Number | Kind::Boolean => Ok(Item::of(format!("\"{}\"", &*item.json))),
                _ => Err(unfit(NOT_A_NUMBER, method, "a boolean, string, numeric, or datetime value")),
            },
            "integer" => self.number(method, Type::Int4, &[], &item),
            "bigint" => self.number(method, Type::Int8, &[], &item),
            "number" | "decimal" => self.number(method, Type::Numeric(None), modifiers, &item),
            "date" => self.moment(method, Type::Date, &item),
            "time" => self.moment(method, Type::Time(digits()?), &item),
            "time_tz" => self.moment(method, Type::Timetz(digits()?), &item),
            "timestamp" => self.moment(method, Type::Timestamp(digits()?), &item),
            _ => self.moment(method, Type::Timestamptz(digits()?), &item),
        }
    }

    fn boolean(&self, item: &Item) -> Result<bool> {
        let string = item.string(self.context.settings)?;
        let truth = match (&string, item.kind()) {
            (Some(text), _) => parse_bool(text).ok().filter(|_| !text.contains(is_space)),
            (_, Kind::Number) => item.json.parse::<i32>().ok().map(|n| n != 0),
            (_, Kind::Boolean) => item.json.parse().ok(),
            _ => return Err(unfit(NOT_A_NUMBER, "boolean", "a boolean, string, or numeric value")),
        };
        truth.ok_or_else(|| invalid("boolean", string.as_deref().unwrap_or(&item.json), Type::Bool))
    }

    /// A number is rounded to the type, and a string must be a value of it.
    fn number(&self, method: &str, ty: Type, modifiers: &[String], item: &Item) -> Result<Item> {
        let settings = self.context.settings;
        let string = item.string(settings)?;
        let value = match (&string, item.number()) {
            (Some(text), _) => parse_text(&ty, text, settings),
            (_, Some(n)) => cast(n.into(), &Type::Numeric(None), &ty, CastContext::Explicit, settings),
            _ => return Err(unfit(NOT_A_NUMBER, method, "a string or numeric value")),
        };
        let invalid = |_| invalid(method, string.as_deref().unwrap_or(&item.json), ty);
        let number = match super::caught(value)?.map_err(invalid)? {
            Datum::Numeric(n) if !n.is_finite() => {
                let message = format!("NaN or Infinity is not allowed for jsonpath item method .{method}()");
                return Err(Error::new(NOT_A_NUMBER, message));
            }
            Datum::Numeric(n) => match numeric_modifier(modifiers)? {
                Some((precision, scale)) => n.apply_typmod(precision, scale).map_err(invalid)?,
                None => n,
            },
            integer => Numeric::from(integer.as_i64().unwrap_or(0)),
        };
        Ok(Item::of(number.to_string()))
    }

    fn moment(&self, method: &str, to: Type, item: &Item) -> Result<Item> {
        use Type::{Date, Time, Timestamp, Timestamptz, Timetz};
        let settings = self.context.settings;
        let text = item.string(settings)?.ok_or_else(|| unfit(NOT_A_MOMENT, method, "a string"))?;
        let unknown = || Error::new(NOT_A_MOMENT, format!("{method} format is not recognized: \"{text}\""));
        let (value, east) = read_moment(&text, settings).ok_or_else(unknown)?;
        let from = value.natural_type();
        if matches!(
            (from, to),
            (Time(_) | Timetz(_), Date | Timestamp(_) | Timestamptz(_))
                | (Date, Time(_) | Timetz(_))
                | (Timestamp(_), Timetz(_))
        ) {
            return Err(unknown());
        }
        let has_zone = |ty| matches!(ty, Timetz(_) | Timestamptz(_));
        if has_zone(from) != has_zone(to) && !self.zoned {
            let message =
                format!("cannot convert value from {} to {} without time zone usage", from.name(), to.name());
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Use *_tz() function for time zone support."));
        }
        match cast(value, &from, &to, CastContext::Explicit, settings)? {
            Datum::Timetz(time, east) => at_offset(Datum::Time(time), Some(east.into()), settings),
            Datum::Timestamptz(utc) => {
                let east = east.unwrap_or_else(|| settings.time_zone.offset_at(utc).into());
                at_offset(Datum::Timestamp(utc + east * SECOND_MICROS), Some(east), settings)
            }
            local => at_offset(local, None, settings),
        }
    }
}
