//! `to_char`: values by a template.

use super::args::*;
use super::registry::*;
use crate::datetime::{self, is_infinite};
use crate::{Datum, EvalContext, Result};

mod number;
mod stamp;

use number::Value;

type Ctx<'a> = EvalContext<'a>;

fn stamp_to_char(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (t, template) = (timestamp(&a[0])?, short_text(&a[1])?);
    Ok(if is_infinite(t) || template.is_empty() {
        Datum::Null
    } else {
        stamp::format(t, 0, "", template)?.into()
    })
}

fn zoned_to_char(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (t, template) = (timestamptz(&a[0])?, short_text(&a[1])?);
    if is_infinite(t) || template.is_empty() {
        return Ok(Datum::Null);
    }
    let zone = &c.settings.time_zone;
    let local = datetime::to_local(zone, t)?;
    Ok(stamp::format(local, zone.offset_at(t), &zone.abbreviation_at(t), template)?.into())
}

fn number_to_char(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let value = match &a[0] {
        Datum::Int4(v) => Value::Int(i64::from(*v)),
        Datum::Int8(v) => Value::Numeric((*v).into()),
        Datum::Float4(v) => Value::Float(f64::from(*v), f32::DIGITS as usize),
        Datum::Float8(v) => Value::Float(*v, f64::DIGITS as usize),
        d => Value::Numeric(numeric(d)?.clone()),
    };
    Ok(number::format(value, short_text(&a[1])?)?.into())
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("to_char", &[TS, TEXT], TEXT, stamp_to_char).stable(),
    sig("to_char", &[TZ, TEXT], TEXT, zoned_to_char).stable(),
    sig("to_char", &[I4, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[I8, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[NUM, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[F4, TEXT], TEXT, number_to_char).stable(),
    sig("to_char", &[F8, TEXT], TEXT, number_to_char).stable(),
];
