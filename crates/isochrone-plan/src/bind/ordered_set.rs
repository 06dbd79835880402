//! Aggregates WITHIN GROUP. Each is an ordinary aggregate and a final function, which also takes the direct arguments:
//! percentiles and `mode` collect the sorted values, hypothetical ranks count the rows before the given one.

use std::cmp::Ordering;
use std::sync::Arc;

use isochrone_catalog::relation::SessionFunction;
use isochrone_syntax::ast;
use isochrone_types::{
    CastContext, Datum, Error, EvalContext, SqlState, Type, aggregate, can_cast, common_type, compare,
    resolve_operator,
};

use super::Binder;
use super::collation::Need;
use super::derivation::{Derived, common};
use super::function::no_function;
use crate::expr::{Expr, Function, Kind};
use crate::rel::{Aggregate, SortKey};
use crate::scalar::collated::sort_key;

/// A call of a function that is made for it. Calls with equal names and arguments must be equal.
fn call(
    name: &str,
    args: Vec<Expr>,
    result: Type,
    code: impl Fn(&[Datum], &EvalContext) -> Result<Datum, Error> + Send + Sync + 'static,
) -> Expr {
    let function = SessionFunction {
        args: args.iter().map(|a| a.ty).collect(),
        result,
        strict: false,
        stable: true,
        call: Arc::new(code),
    };
    Expr::new(Kind::Call(Arc::new(Function::Session(name.to_owned(), Arc::new(function))), args), result)
}

fn plain(name: &str, types: &[Type], filter: Vec<Expr>) -> Result<Aggregate, Error> {
    let spec =
        aggregate::aggregate(name, types)?.ok_or_else(|| Error::internal("an aggregate is missing"))?;
    Ok(Aggregate {
        spec,
        fold: None,
        args: Vec::new(),
        distinct: false,
        filter: Some(Expr::and(filter)),
        order: Vec::new(),
    })
}

impl Binder<'_> {
    pub(super) fn ordered_set_call(&mut self, name: &str, f: &ast::Call) -> Result<Expr, Error> {
        if aggregate::is_aggregate(name) {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"),
            ));
        }
        if f.over.is_some() {
            return Err(Error::unsupported(format!("OVER for ordered-set aggregate {name}")));
        }
        let nested = std::mem::replace(&mut self.scope().in_aggregate, true);
        isochrone_syntax::compile::check_list(f.within_group.len())?;
        let keys = f.within_group.iter().map(|key| self.written_key(key));
        let (keys, mut collations): (Vec<_>, Vec<_>) = keys.collect::<Result<_, Error>>()?;
        let mut direct = Vec::new();
        for (at, argument) in f.args.iter().enumerate() {
            let (value, own) = self.with_collation(|b| b.expr(&argument.value));
            direct.push(value?);
            collations
                .get_mut(at)
                .into_iter()
                .for_each(|of_key| *of_key = common(of_key.take(), own.clone()));
        }
        if f.variadic || f.args.iter().any(|argument| argument.name.is_some()) {
            return Err(no_function(name, &direct));
        }
        let filter = f.filter.iter().map(|e| self.condition(e, "FILTER")).collect::<Result<Vec<_>, _>>()?;
        self.scope().in_aggregate = nested;
        let missing = no_function(name, direct.iter().chain(keys.iter().map(|k| &k.expr)));
        let value = match (name, direct.len(), keys.len()) {
            ("mode", 0, 1) | ("percentile_disc" | "percentile_cont", 1, 1) => {
                self.collations.operands = collations.remove(0);
                self.of_sorted_values(name, direct, keys, filter)?
            }
            ("rank" | "dense_rank" | "percent_rank" | "cume_dist", n, m) if n == m => {
                Some(self.hypothetical(name, direct, keys, &collations, filter)?)
            }
            _ => None,
        };
        value.ok_or(missing)
    }

    /// `None` if the types do not fit.
    fn of_sorted_values(
        &mut self,
        name: &str,
        mut direct: Vec<Expr>,
        mut order: Vec<SortKey>,
        mut filter: Vec<Expr>,
    ) -> Result<Option<Expr>, Error> {
        let fitting = |e: &Expr, types: [Type; 2]| {
            types.into_iter().find(|ty| can_cast(&e.ty, ty, CastContext::Implicit))
        };
        let continuous = name == "percentile_cont";
        if continuous {
            let Some(ty) = fitting(&order[0].expr, [Type::Float8, Type::Interval(None)]) else {
                return Ok(None);
            };
            order[0].expr = self.coerce(order[0].expr.clone(), ty)?;
        }
        let (value, ty) = (order[0].expr.clone(), order[0].expr.ty.base());
        if ty.element().is_some() {
            return Err(Error::unsupported(format!("{name} of arrays")));
        }
        filter.push(Expr::new(Kind::IsNull(Box::new(value.clone())), Type::Bool).negated(true));
        order[0].expr = sort_key(value.clone(), self.operand_order(ty, Need::Order)?.as_ref());
        let values = self.aggregate_call(|_| {
            let mut sorted = Aggregate { args: vec![value], order, ..plain("array_agg", &[ty], filter)? };
            sorted.spec.name = aggregate::SORTED_VALUES;
            Ok(sorted)
        })?;
        let Some(fraction) = direct.pop() else {
            let equality = self.operand_order(ty, Need::Equality)?;
            return Ok(Some(call(name, vec![values], ty, move |a, cx| {
                let key = |value: &Datum| equality.as_ref()?.key(value, cx.settings).ok();
                let is_equal = |a: &Datum, b: &Datum| a == b || key(a).is_some_and(|a| Some(a) == key(b));
                mode(&a[0], is_equal, cx)
            })));
        };
        let Some(wanted) = fitting(&fraction, [Type::Float8, Type::Array(&Type::Float8)]) else {
            return Ok(None);
        };
        let result = if wanted == Type::Float8 { ty } else { values.ty };
        Ok(Some(call(name, vec![values, self.coerce(fraction, wanted)?], result, move |a, cx| {
            let one = |fraction| percentile(&a[0], fraction, continuous.then_some(ty), cx);
            match &a[1] {
                Datum::Array(fractions) if !a[0].is_null() => {
                    let mut out = (**fractions).clone();
                    (out.element, out.items) =
                        (ty, fractions.items.iter().map(one).collect::<Result<_, _>>()?);
                    Ok(Datum::Array(Arc::new(out)))
                }
                fraction => one(fraction),
            }
        })))
    }

    fn hypothetical(
        &mut self,
        name: &str,
        direct: Vec<Expr>,
        keys: Vec<SortKey>,
        collations: &[Option<Derived>],
        filter: Vec<Expr>,
    ) -> Result<Expr, Error> {
        let (mut values, mut given, mut directions) = (Vec::new(), Vec::new(), Vec::new());
        for ((e, key), collation) in direct.into_iter().zip(keys).zip(collations) {
            let ty = common_type(&[key.expr.ty, e.ty], "WITHIN GROUP")?.base();
            let order = self.order(collation.as_ref(), ty, Need::Order)?;
            values.push(sort_key(self.coerce(key.expr, ty)?, order.as_ref()));
            given.push(sort_key(self.coerce(e, ty)?, order.as_ref()));
            directions.push((key.desc, key.nulls_first));
        }
        let (label, with_peers, distinct) =
            (format!("{name} {directions:?}"), name == "cume_dist", name == "dense_rank");
        let precedes = move |row: &[Datum], given: &[Datum]| match row
            .iter()
            .zip(given)
            .zip(&directions)
            .find(|((a, b), _)| a != b)
        {
            None => with_peers,
            Some(((a, b), (_, nulls_first))) if a.is_null() || b.is_null() => a.is_null() == *nulls_first,
            Some(((a, b), (desc, _))) => (compare(a, b) == Ordering::Less) != *desc,
        };
        let all = Aggregate { args: values.clone(), ..plain("count", &[], filter.clone())? };
        let before = if self.scopes.iter().any(|s| s.has_grouping_sets)
            && !given.iter().all(Expr::is_row_constant)
        {
            // A direct argument may be NULL in a grouping set, so rows are compared with it only afterwards.
            let args = vec![super::rows::construct(values)?];
            let rows = Aggregate { args, distinct, ..plain("array_agg", &[Type::Record], filter)? };
            let args = [vec![self.aggregate_call(|_| Ok(rows))?], given.clone()].concat();
            call(&label, args, Type::Int8, move |a, _| {
                let counts = |row: &&Datum| matches!(row, Datum::Record(r) if precedes(r.values(), &a[1..]));
                Ok(Datum::Int8(items(&a[0]).iter().filter(counts).count() as i64))
            })
        } else {
            let counts = call(&label, [&values[..], &given].concat(), Type::Bool, move |a, _| {
                Ok(Datum::Bool(precedes(a, &a[a.len() / 2..])))
            });
            let count = plain("count", &[], [filter, vec![counts]].concat())?;
            self.aggregate_call(|_| Ok(Aggregate { args: values, distinct, ..count }))?
        };
        // The direct arguments go along, to be checked against GROUP BY.
        let args = [vec![before, self.aggregate_call(|_| Ok(all))?], given].concat();
        let n = |d: &Datum| d.as_i64().unwrap_or(0);
        Ok(match name {
            "percent_rank" => call(name, args, Type::Float8, move |a, _| {
                Ok(Datum::Float8(n(&a[0]) as f64 / n(&a[1]).max(1) as f64))
            }),
            "cume_dist" => call(name, args, Type::Float8, move |a, _| {
                Ok(Datum::Float8((n(&a[0]) + 1) as f64 / (n(&a[1]) + 1) as f64))
            }),
            _ => call(name, args, Type::Int8, move |a, _| Ok(Datum::Int8(n(&a[0]) + 1))),
        })
    }
}

fn items(array: &Datum) -> &[Datum] {
    if let Datum::Array(a) = array { &a.items } else { &[] }
}

/// The first of the longest runs of equal values. They are an array that may be spilled, or NULL if there are none.
fn mode(sorted: &Datum, is_equal: impl Fn(&Datum, &Datum) -> bool, cx: &EvalContext) -> Result<Datum, Error> {
    let Datum::Array(sorted) = sorted else { return Ok(Datum::Null) };
    let (mut longest, mut run) = ((Datum::Null, 0), (Datum::Null, 0usize));
    for at in 0..sorted.count() {
        cx.settings.interrupt.check()?;
        let value = sorted.nth(at)?;
        if at == 0 || !is_equal(&run.0, &value) {
            run = (value, 0);
        }
        run.1 += 1;
        if run.1 > longest.1 {
            longest = run.clone();
        }
    }
    Ok(longest.0)
}

/// The values are as for [`mode`]. With a type in `interpolated`, the result may lie between two values.
fn percentile(
    sorted: &Datum,
    fraction: &Datum,
    interpolated: Option<Type>,
    cx: &EvalContext,
) -> Result<Datum, Error> {
    let Datum::Float8(fraction) = *fraction else { return Ok(Datum::Null) };
    if !(0.0..=1.0).contains(&fraction) {
        return Err(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("percentile value {fraction} is not between 0 and 1"),
        ));
    }
    let Datum::Array(sorted) = sorted else { return Ok(Datum::Null) };
    let Some(ty) = interpolated else {
        return sorted.nth(((fraction * sorted.count() as f64).ceil() as usize).max(1) - 1);
    };
    let place = fraction * (sorted.count() - 1) as f64;
    let (low, high) = (sorted.nth(place as usize)?, sorted.nth(place.ceil() as usize)?);
    if place.fract() == 0.0 {
        return Ok(low);
    }
    let apply = |op, right: Type, args: [Datum; 2]| resolve_operator(op, Some(&ty), &right)?.call(&args, cx);
    let distance = apply("-", ty, [high, low.clone()])?;
    apply("+", ty, [low, apply("*", Type::Float8, [distance, Datum::Float8(place.fract())])?])
}
