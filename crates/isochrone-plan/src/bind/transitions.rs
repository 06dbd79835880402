//! PostgreSQL's transition and final functions that users build their own aggregates from.

use isochrone_types::{Datum, Error, Numeric, Type};

use super::rows::computed;
use crate::expr::Expr;

type Code = fn(&[Datum]) -> Result<Datum, Error>;

/// A call of such a function, whose arguments have their declared types. `None` if it is not one of these.
pub(super) fn call(name: &str, args: Vec<Expr>) -> Option<Expr> {
    let state = args.first()?.ty.base();
    // Some of the comparisons are polymorphic.
    let are_alike = args.len() == 2 && args[1].ty.same_base(state);
    let (result, code): (Type, Code) = match name {
        _ if are_alike && name.ends_with("larger") => {
            (state, |a| Ok(if a[0] > a[1] { &a[0] } else { &a[1] }.clone()))
        }
        _ if are_alike && name.ends_with("smaller") => {
            (state, |a| Ok(if a[0] < a[1] { &a[0] } else { &a[1] }.clone()))
        }
        "booland_statefunc" => (state, |a| Ok(Datum::Bool(a.iter().all(Datum::is_true)))),
        "boolor_statefunc" => (state, |a| Ok(Datum::Bool(a.iter().any(Datum::is_true)))),
        "int8inc" | "int8inc_any" | "int8inc_float8_float8" => (state, |a| add(&a[0], Some(1))),
        "int8dec" | "int8dec_any" => (state, |a| add(&a[0], Some(-1))),
        "int4inc" => (state, |a| {
            i32::try_from(a[0].as_i64().unwrap_or(0) + 1)
                .map(Datum::Int4)
                .map_err(|_| Error::out_of_range("integer"))
        }),
        "int2_sum" | "int4_sum" => {
            return Some(computed(name, args, state, |a, _| add(&a[0], a[1].as_i64())));
        }
        "int2_avg_accum" | "int4_avg_accum" => (state, |a| {
            let [count, sum] = items(&a[0])?;
            Ok(Datum::array(Type::Int8, vec![add(count, Some(1))?, add(sum, a[1].as_i64())?]))
        }),
        "int8_avg" => {
            (Type::Numeric(None), |a| match items(&a[0])?.each_ref().map(|n| n.as_i64().unwrap_or(0)) {
                [0, _] => Ok(Datum::Null),
                [count, sum] => Numeric::from(sum).div(&count.into()).map(Datum::Numeric),
            })
        }
        "float4_accum" | "float8_accum" => (state, |a| Ok(merged(moments(&a[0])?, [1.0, float(&a[1]), 0.0]))),
        "float8_combine" => (state, |a| Ok(merged(moments(&a[0])?, moments(&a[1])?))),
        "float8_avg" => (Type::Float8, |a| moments(&a[0]).map(|[count, sum, _]| quotient(sum, count))),
        "float8_var_pop" => {
            (Type::Float8, |a| moments(&a[0]).map(|[count, _, squares]| quotient(squares, count)))
        }
        "float8_var_samp" => {
            (Type::Float8, |a| moments(&a[0]).map(|[count, _, squares]| quotient(squares, count - 1.0)))
        }
        _ => return None,
    };
    Some(computed(
        name,
        args,
        result,
        move |a, _| if a.iter().any(Datum::is_null) { Ok(Datum::Null) } else { code(a) },
    ))
}

/// A NULL counts as nothing.
fn add(sum: &Datum, more: Option<i64>) -> Result<Datum, Error> {
    let Some(more) = more else { return Ok(sum.clone()) };
    sum.as_i64().unwrap_or(0).checked_add(more).map(Datum::Int8).ok_or_else(|| Error::out_of_range("bigint"))
}

fn items<const N: usize>(state: &Datum) -> Result<&[Datum; N], Error> {
    let items = match state {
        Datum::Array(array) if !array.items.iter().any(Datum::is_null) => &array.items[..],
        _ => &[],
    };
    items
        .try_into()
        .map_err(|_| Error::invalid_parameter(format!("the state must be an array of {N} numbers")))
}

fn float(value: &Datum) -> f64 {
    match value {
        Datum::Float4(value) => f64::from(*value),
        Datum::Float8(value) => *value,
        _ => f64::NAN,
    }
}

/// The count of some values, their sum, and the sum of their squared distances from their mean.
fn moments(state: &Datum) -> Result<[f64; 3], Error> {
    Ok(items(state)?.each_ref().map(float))
}

fn merged(a: [f64; 3], b: [f64; 3]) -> Datum {
    let (count, weight) = (a[0] + b[0], a[0] * b[0]);
    let between = if weight == 0.0 { 0.0 } else { (a[1] * b[0] - b[1] * a[0]).powi(2) / (weight * count) };
    Datum::array(Type::Float8, [count, a[1] + b[1], a[2] + b[2] + between].map(Datum::Float8).into())
}

fn quotient(sum: f64, count: f64) -> Datum {
    if count > 0.0 { Datum::Float8(sum / count) } else { Datum::Null }
}
