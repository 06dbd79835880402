//! `to_char`, and its inverses `to_date`, `to_timestamp` and `to_number`: values by a template.

use super::args::*;
use super::registry::*;
use crate::scalars::datetime::{self, is_infinite};
use crate::{Datum, EvalContext, Result, Type};

mod locale;
mod number;
mod read_stamp;
mod stamp;

use number::Value;

type Ctx<'a> = EvalContext<'a>;

fn stamp_to_char(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (t, template) = (timestamp(&a[0])?, short_text(&a[1])?);
    locale::check_dates(template, c.settings)?;
    Ok(if is_infinite(t) || template.is_empty() {
        Datum::Null
    } else {
        stamp::format(t, 0, "", template)?.into()
    })
}

fn zoned_to_char(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (t, template) = (timestamptz(&a[0])?, short_text(&a[1])?);
    locale::check_dates(template, c.settings)?;
    if is_infinite(t) || template.is_empty() {
        return Ok(Datum::Null);
    }
    let zone = &c.settings.time_zone;
    let local = datetime::to_local(zone, t)?;
    Ok(stamp::format(local, zone.offset_at(t), &zone.abbreviation_at(t), template)?.into())
}

fn number_to_char(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    locale::check_numbers(short_text(&a[1])?, c.settings)?;
    let value = match &a[0] {
        Datum::Int4(v) => Value::Int(i64::from(*v)),
        Datum::Int8(v) => Value::Numeric((*v).into()),
        Datum::Float4(v) => Value::Float(f64::from(*v), f32::DIGITS as usize),
        Datum::Float8(v) => Value::Float(*v, f64::DIGITS as usize),
        d => Value::Numeric(numeric(d)?.clone()),
    };
    Ok(number::format(value, short_text(&a[1])?)?.into())
}

fn read_date(a: &[Datum], standard: bool) -> Result<(i32, i64, Option<i64>)> {
    let (days, micros, east) = read_stamp::read(short_text(&a[0])?, short_text(&a[1])?, standard)?;
    let date = i32::try_from(days).ok().filter(|d| (datetime::DATE_MIN..=datetime::DATE_MAX).contains(d));
    Ok((date.ok_or_else(datetime::date_out_of_range)?, micros, east))
}

/// Reads for `.datetime(template)`: a date, time or timestamp, and its seconds east of Greenwich, if any.
pub(crate) fn read_standard(text: &str, template: &str) -> Result<(Datum, Option<i64>)> {
    let (date, micros, east) = read_date(&[text.into(), template.into()], true)?;
    let local = match read_stamp::local_type(template)? {
        Type::Date => Datum::Date(date),
        Type::Time(_) => Datum::Time(micros),
        _ => Datum::Timestamp(
            datetime::check_timestamp(datetime::date_to_timestamp(date)? + micros)
                .ok_or_else(datetime::timestamp_out_of_range)?,
        ),
    };
    Ok((local, east))
}

fn to_timestamp(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    locale::check_dates(short_text(&a[1])?, c.settings)?;
    let (date, micros, east) = read_date(a, false)?;
    let local = datetime::date_to_timestamp(date)? + micros;
    match east {
        Some(east) => datetime::check_timestamp(local - east * datetime::SECOND_MICROS)
            .ok_or_else(datetime::timestamp_out_of_range),
        None => datetime::from_local(&c.settings.time_zone, local),
    }
    .map(Datum::Timestamptz)
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("to_date", &[TEXT, TEXT], DATE, |a, c| {
        locale::check_dates(short_text(&a[1])?, c.settings)?;
        Ok(Datum::Date(read_date(a, false)?.0))
    })
    .stable(),
    sig("to_timestamp", &[TEXT, TEXT], TZ, to_timestamp).stable(),
    sig("to_number", &[TEXT, TEXT], NUM, |a, c| match short_text(&a[1])? {
        "" => Ok(Datum::Null),
        template => {
            locale::check_numbers(template, c.settings)?;
            number::read(text(&a[0])?, template).map(Datum::Numeric)
        }
    })
    .stable(),
    sig("timeofday", &[], TEXT, |_, c| {
        zoned_to_char(&[Datum::Timestamptz((c.clock)()), "Dy Mon DD HH24:MI:SS.US YYYY TZ".into()], c)
    })
    .volatile(),
    sig("to_char", &[TS, TEXT], TEXT, stamp_to_char).stable(),
    sig("to_char", &[INTERVAL, TEXT], TEXT, |a, _| match short_text(&a[1])? {
        "" => Ok(Datum::Null),
        _ if !interval(&a[0])?.is_finite() => Ok(Datum::Null),
        template => stamp::format_interval(&interval(&a[0])?, template).map(Datum::from),
    })
    .stable(),
    sig("to_char", &[TZ, TEXT], TEXT, zoned_to_char).stable(),
    sig("to_char", &[I4, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[I8, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[NUM, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[F4, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[F8, TEXT], TEXT, number_to_char).stable(),
];
