//! Aggregates: resolution, and the state that a group carries. DISTINCT, ORDER BY and FILTER are the executor's.
//!
//! A state takes rows one by one ([`AggState::update`]), takes in the state of another part of the group
//! ([`AggState::merge`]), and gives the result ([`AggState::finish`]). The order of rows is seen only by `string_agg`
//! and `array_agg`, and in the last digits by sums of floats.

use crate::containers::{array, range};
use crate::pushdown::Fold;
use crate::scalars::datetime::interval as ival;
use crate::scalars::{bits, packed::money};
use crate::{
    CastContext, Datum, Error, Interval, Numeric, Packed, Result, Settings, SqlState, Type, cast, compare,
};
use std::cmp::Ordering;

use crate::search::vector::{self, Vector};

mod json;
mod partial;
mod regression;
#[cfg(test)]
mod tests;
pub use regression::takes_pairs;

/// Most bytes that a `string_agg`, and most elements that an `array_agg` collects. More is 54000.
pub const COLLECTED_MAX: usize = 64 << 20;

/// The name of the `array_agg` behind percentiles and `mode`. Its result may be spilled
/// ([`crate::Array::is_spilled`]).
pub const SORTED_VALUES: &str = "sorted_values";

/// Which aggregate, with what its result needs to know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A user's. The executor keeps its state elsewhere.
    Defined,
    CountAll,
    Count,
    SumInt,
    SumBig,
    SumNumeric,
    SumFloat4,
    SumFloat8,
    SumInterval,
    SumMoney,
    SumVector,
    AvgVector(Packed),
    AvgInt,
    AvgNumeric,
    AvgFloat,
    AvgInterval,
    Min,
    Max,
    /// `any_value`.
    First,
    And,
    Or,
    BitAnd,
    BitOr,
    BitXor,
    StringAgg,
    BytesAgg,
    ArrayAgg(Type),
    RangeUnion(Type),
    RangeIntersection,
    CountPairs,
    /// By its place in [`NAMES`].
    Pairs(u8),
    Json(json::Form),
    Spread {
        numeric: bool,
        sample: bool,
        root: bool,
    },
}

/// The aggregate that a call means.
#[derive(Clone, PartialEq, Debug)]
pub struct AggregateSpec {
    /// Its name.
    pub name: &'static str,
    /// The type that each argument must be cast to (implicitly).
    pub arg_types: Vec<Type>,
    /// The type of the result.
    pub result: Type,
    kind: Kind,
}

/// Sums for a variance, after Youngs and Cramer.
#[derive(Clone, Copy, Debug, Default)]
pub struct FloatSpread {
    n: f64,
    sum: f64,
    squares: f64,
}

/// The state of one aggregate in one group.
#[derive(Clone, Debug)]
pub struct AggState {
    kind: Kind,
    count: i64,
    acc: Acc,
}

#[derive(Clone, Debug)]
enum Acc {
    None,
    Int(i128),
    Float(f64),
    Numeric(Box<Numeric>),
    Interval(Interval),
    Value(Datum),
    Text(Vec<u8>),
    Items(Vec<Datum>),
    Sums(Vec<f64>),
    Spread(Box<FloatSpread>),
    Pairs(Box<regression::Pairs>),
    Squares(Box<(Numeric, Numeric)>),
}

/// The names of all aggregates but [`RECENT_NAMES`].
pub const NAMES: &[&str] = &[
    "count",
    "sum",
    "avg",
    "min",
    "max",
    "bool_and",
    "bool_or",
    "every",
    "bit_and",
    "bit_or",
    "bit_xor",
    "string_agg",
    "array_agg",
    "range_agg",
    "range_intersect_agg",
    "json_agg",
    "jsonb_agg",
    "json_object_agg",
    "jsonb_object_agg",
    "stddev",
    "stddev_samp",
    "stddev_pop",
    "variance",
    "var_samp",
    "var_pop",
    "corr",
    "covar_pop",
    "covar_samp",
    "regr_avgx",
    "regr_avgy",
    "regr_count",
    "regr_intercept",
    "regr_r2",
    "regr_slope",
    "regr_sxx",
    "regr_sxy",
    "regr_syy",
];

/// The names of those that nodes of cluster version 3 lack.
pub const RECENT_NAMES: &[&str] = &[
    "any_value",
    "json_agg_strict",
    "jsonb_agg_strict",
    "json_object_agg_strict",
    "jsonb_object_agg_strict",
    "json_object_agg_unique",
    "jsonb_object_agg_unique",
    "json_object_agg_unique_strict",
    "jsonb_object_agg_unique_strict",
];

/// Is there an aggregate of this name?
pub fn is_aggregate(name: &str) -> bool {
    NAMES.contains(&name) || RECENT_NAMES.contains(&name)
}

/// Does this call mean an aggregate that nodes of cluster version 3 lack?
pub(crate) fn is_recent(name: &str, args: &[Type]) -> bool {
    match (name, args) {
        ("min" | "max", [ty]) => *ty == Type::Bytea || ty.is_row(),
        _ => RECENT_NAMES.contains(&name),
    }
}

/// The type of one argument, as the aggregate takes it, its kind and its result.
fn one_argument(name: &str, t: Type) -> Option<(Type, Kind, Type)> {
    use Kind::*;
    let base = t.base();
    let numeric = Type::Numeric(None);
    let spread = |sample, root| {
        Some(match base {
            Type::Int2 | Type::Int4 | Type::Int8 | Type::Numeric(_) => {
                (numeric, Spread { numeric: true, sample, root }, numeric)
            }
            Type::Float4 | Type::Float8 | Type::Unknown => {
                (Type::Float8, Spread { numeric: false, sample, root }, Type::Float8)
            }
            _ => return None,
        })
    };
    Some(match (name, base) {
        ("count", _) => (if base == Type::Unknown { Type::Text } else { t }, Count, Type::Int8),
        ("sum", Type::Int2 | Type::Int4) => (base, SumInt, Type::Int8),
        ("sum", Type::Int8) => (base, SumBig, numeric),
        ("sum", Type::Numeric(_)) => (numeric, SumNumeric, numeric),
        ("sum", Type::Float4) => (base, SumFloat4, base),
        ("sum", Type::Float8) => (base, SumFloat8, base),
        ("sum", Type::Interval(_) | Type::Time(_)) => {
            (Type::Interval(None), SumInterval, Type::Interval(None))
        }
        ("avg", Type::Int2 | Type::Int4 | Type::Int8) => (base, AvgInt, numeric),
        ("avg", Type::Numeric(_)) => (numeric, AvgNumeric, numeric),
        ("avg", Type::Float4 | Type::Float8) => (Type::Float8, AvgFloat, Type::Float8),
        ("avg", Type::Interval(_) | Type::Time(_)) => {
            (Type::Interval(None), AvgInterval, Type::Interval(None))
        }
        ("any_value", _) => (t, First, base),
        // There is no min or max of these types in PostgreSQL.
        ("min" | "max", Type::Bool | Type::Uuid | Type::Void | Type::Json | Type::Jsonb) => return None,
        ("min" | "max", Type::Range(_) | Type::Multirange(_) | Type::Bit(_) | Type::Varbit(_)) => {
            return None;
        }
        ("min" | "max", Type::Composite(_)) => (t, if name == "min" { Min } else { Max }, Type::Record),
        ("min" | "max", Type::Packed(kind)) if !(Packed::Money..=Packed::Xid8).contains(&kind) => {
            return None;
        }
        ("sum", Type::Packed(Packed::Money)) => (base, SumMoney, base),
        ("sum", Type::Packed(Packed::Vector | Packed::Halfvec)) => (base, SumVector, base),
        ("avg", Type::Packed(kind @ (Packed::Vector | Packed::Halfvec))) => (base, AvgVector(kind), base),
        ("bit_and" | "bit_or" | "bit_xor", Type::Bit(_) | Type::Varbit(_)) => {
            (Type::Bit(None), one_argument(name, Type::Int4)?.1, Type::Bit(None))
        }
        ("range_agg", _) => return base.range_family().map(|(_, all, _)| (base, RangeUnion(all), all)),
        ("range_intersect_agg", Type::Range(_) | Type::Multirange(_)) => (base, RangeIntersection, base),
        ("min" | "max", _) => {
            // Kept with its modifier: the result is one of the values.
            let t = match base {
                Type::Unknown | Type::Varchar(_) | Type::Name | Type::InternalChar => Type::Text,
                t if t.is_reg() => Type::Oid,
                Type::Cidr => Type::Inet,
                _ => t,
            };
            (t, if name == "min" { Min } else { Max }, t.base())
        }
        ("bool_and" | "every", Type::Bool | Type::Unknown) => (Type::Bool, And, Type::Bool),
        ("bool_or", Type::Bool | Type::Unknown) => (Type::Bool, Or, Type::Bool),
        ("bit_and", Type::Int2 | Type::Int4 | Type::Int8) => (base, BitAnd, base),
        ("bit_or", Type::Int2 | Type::Int4 | Type::Int8) => (base, BitOr, base),
        ("bit_xor", Type::Int2 | Type::Int4 | Type::Int8) => (base, BitXor, base),
        ("array_agg", _) if !base.is_vector() => {
            let t = if base == Type::Unknown { Type::Text } else { t };
            (t, ArrayAgg(t.base()), t.element().unwrap_or(t).array_of()?)
        }
        ("stddev" | "stddev_samp", _) => return spread(true, true),
        ("stddev_pop", _) => return spread(false, true),
        ("variance" | "var_samp", _) => return spread(true, false),
        ("var_pop", _) => return spread(false, false),
        _ => return None,
    })
}

/// The aggregate that a call of this name with arguments of these types means; `count(*)` has no arguments.
/// `Ok(None)`: no aggregate has this name. 42883: one has, but not for these types; 42725: for literals without type
/// that say too little.
pub fn aggregate(name: &str, args: &[Type]) -> Result<Option<AggregateSpec>> {
    let mut names = NAMES.iter().chain(RECENT_NAMES).zip(0..);
    let Some((name, place)) = names.find(|(n, _)| **n == name) else { return Ok(None) };
    let found = match args {
        _ if name.starts_with("json") => {
            let form = json::Form::named(name);
            let types = args
                .iter()
                .map(|t| {
                    if matches!(t, Type::Unknown | Type::InternalChar) || t.is_reg() {
                        Type::Text
                    } else {
                        *t
                    }
                })
                .collect();
            (args.len() == form.arity()).then_some((types, Kind::Json(form), form.result()))
        }
        [] if *name == "count" => Some((Vec::new(), Kind::CountAll, Type::Int8)),
        [Type::Unknown] if *name == "any_value" => {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        [t] => {
            if *t == Type::Unknown && matches!(*name, "sum" | "avg" | "bit_and" | "bit_or" | "bit_xor") {
                return Err(Error::new(
                    SqlState::AMBIGUOUS_FUNCTION,
                    format!("function {name}(unknown) is not unique"),
                ));
            }
            one_argument(name, *t).map(|(t, k, r)| (vec![t], k, r))
        }
        [_, _]
            if takes_pairs(name)
                && args.iter().all(|t| cast::can_cast(t, &Type::Float8, CastContext::Implicit)) =>
        {
            let (kind, result) = if *name == "regr_count" {
                (Kind::CountPairs, Type::Int8)
            } else {
                (Kind::Pairs(place), Type::Float8)
            };
            Some((vec![Type::Float8; 2], kind, result))
        }
        [a, b] if *name == "string_agg" => {
            let text = |t: &Type| cast::can_cast(t, &Type::Text, CastContext::Implicit);
            let bytes = |t: &Type| matches!(t, Type::Bytea | Type::Unknown);
            if bytes(a) && bytes(b) && (*a == Type::Bytea || *b == Type::Bytea) {
                Some((vec![Type::Bytea, Type::Bytea], Kind::BytesAgg, Type::Bytea))
            } else {
                (text(a) && text(b)).then(|| (vec![Type::Text, Type::Text], Kind::StringAgg, Type::Text))
            }
        }
        _ => None,
    };
    match found {
        Some((arg_types, kind, result)) => Ok(Some(AggregateSpec { name, arg_types, result, kind })),
        None => {
            let types: Vec<String> = args.iter().map(|t| t.base_sql_name()).collect();
            Err(Error::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("function {name}({}) does not exist", types.join(", ")),
            )
            .with_hint(
                "No function matches the given name and argument types. You might need to add explicit type casts.",
            ))
        }
    }
}

impl AggregateSpec {
    /// The types of a user's aggregate.
    pub fn defined(arg_types: Vec<Type>, result: Type) -> AggregateSpec {
        AggregateSpec { name: "aggregate", arg_types, result, kind: Kind::Defined }
    }

    /// What a program can keep of its rows, for [`AggState::add_partial`]. Not of floats, whose sums depend on the order.
    /// Nor of an aggregate that the shard's node may lack.
    pub fn fold(&self) -> Option<Fold> {
        self.exact_fold().filter(|_| !is_recent(self.name, &self.arg_types))
    }

    fn exact_fold(&self) -> Option<Fold> {
        Some(match self.kind {
            Kind::Count | Kind::CountAll => Fold::Count,
            Kind::SumInt | Kind::SumBig | Kind::SumNumeric | Kind::AvgInt | Kind::AvgNumeric => Fold::Sum,
            Kind::Min | Kind::And => Fold::Min,
            Kind::Max | Kind::Or => Fold::Max,
            _ => return None,
        })
    }

    /// Whether the order of its rows may show in its result.
    pub fn depends_on_order(&self) -> bool {
        self.exact_fold().is_none()
    }

    /// The state before the first row.
    pub fn init(&self) -> AggState {
        AggState { kind: self.kind, count: 0, acc: Acc::None }
    }
}

#[cold]
fn mismatch(d: &Datum) -> Error {
    Error::internal(format!("aggregate got a value of type {}", d.natural_type().sql_name()))
}

#[cold]
fn too_long() -> Error {
    Error::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        format!("an aggregate collects at most {COLLECTED_MAX} bytes"),
    )
}

fn add_float(x: f64, y: f64) -> Result<f64> {
    let r = x + y;
    if r.is_infinite() && x.is_finite() && y.is_finite() {
        return Err(overflow());
    }
    Ok(r)
}

#[cold]
fn overflow() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow")
}

impl FloatSpread {
    fn add(&mut self, v: f64) {
        self.n += 1.0;
        self.sum += v;
        if self.n > 1.0 {
            let d = v * self.n - self.sum;
            self.squares += d * d / (self.n * (self.n - 1.0));
        } else if !v.is_finite() {
            self.squares = f64::NAN;
        }
    }

    fn merge(&mut self, o: &FloatSpread) -> Result<()> {
        if self.n == 0.0 {
            *self = *o;
        } else if o.n != 0.0 {
            let were_finite = self.squares.is_finite() && o.squares.is_finite();
            let d = self.sum / self.n - o.sum / o.n;
            let n = self.n + o.n;
            self.squares += o.squares + self.n * o.n * d * d / n;
            self.sum = add_float(self.sum, o.sum)?;
            self.n = n;
            if were_finite && self.squares.is_infinite() {
                return Err(overflow());
            }
        }
        Ok(())
    }
}

impl AggState {
    /// Takes in one row's arguments. NULLs are ignored, but by `count(*)` and `array_agg`.
    #[inline]
    pub fn update(&mut self, args: &[Datum]) -> Result<()> {
        if self.kind == Kind::CountAll {
            self.count += 1;
            return Ok(());
        }
        let d = &args[0];
        if d.is_null() && !matches!(self.kind, Kind::ArrayAgg(_) | Kind::Json(_)) {
            return Ok(());
        }
        self.count += 1;
        match self.kind {
            Kind::Count | Kind::CountAll => Ok(()),
            Kind::SumInt | Kind::SumBig | Kind::AvgInt => {
                let v = d.as_i64().ok_or_else(|| mismatch(d))? as i128;
                match &mut self.acc {
                    Acc::Int(sum) => *sum += v,
                    acc => *acc = Acc::Int(v),
                }
                Ok(())
            }
            _ => self.update_other(d, args),
        }
    }

    fn update_other(&mut self, d: &Datum, args: &[Datum]) -> Result<()> {
        match (self.kind, d) {
            (Kind::SumNumeric | Kind::AvgNumeric, Datum::Numeric(v)) => match &mut self.acc {
                Acc::Numeric(sum) => **sum = sum.add(v)?,
                acc => *acc = Acc::Numeric(Box::new(v.clone())),
            },
            (Kind::SumFloat4, Datum::Float4(v)) => match &mut self.acc {
                // In single precision, as PostgreSQL adds them.
                Acc::Float(sum) => {
                    let r = *sum as f32 + v;
                    if r.is_infinite() && sum.is_finite() && v.is_finite() {
                        return Err(overflow());
                    }
                    *sum = r as f64;
                }
                acc => *acc = Acc::Float(*v as f64),
            },
            (Kind::SumFloat8, Datum::Float8(v)) => match &mut self.acc {
                Acc::Float(sum) => *sum = add_float(*sum, *v)?,
                acc => *acc = Acc::Float(*v),
            },
            (Kind::SumInterval | Kind::AvgInterval, Datum::Interval(v)) => match &mut self.acc {
                Acc::Interval(sum) => *sum = ival::add(sum, v)?,
                acc => *acc = Acc::Interval(*v),
            },
            (Kind::Min | Kind::Max, d) => {
                let wanted = if self.kind == Kind::Min { Ordering::Less } else { Ordering::Greater };
                match &mut self.acc {
                    // Of equal values the later one stays, as in PostgreSQL; of `char(n)` the earlier.
                    Acc::Value(best)
                        if compare(best, d) == wanted || (matches!(d, Datum::Bpchar(_)) && best == d) => {}
                    acc => *acc = Acc::Value(d.clone()),
                }
            }
            (Kind::First, _) => {
                if matches!(self.acc, Acc::None) {
                    self.acc = Acc::Value(d.clone());
                }
            }
            (Kind::SumVector | Kind::AvgVector(_), _) => self.add_vector(d)?,
            (Kind::CountPairs, _) => self.count -= i64::from(args[1].is_null()),
            (Kind::Pairs(_), Datum::Float8(y)) => match (&mut self.acc, &args[1]) {
                (Acc::Pairs(pairs), Datum::Float8(x)) => pairs.add(*y, *x)?,
                (acc, Datum::Float8(x)) => {
                    let mut pairs = Box::<regression::Pairs>::default();
                    pairs.add(*y, *x)?;
                    *acc = Acc::Pairs(pairs);
                }
                _ => {}
            },
            (Kind::And, Datum::Bool(v)) => self.fold_bool(*v, |x, y| x && y),
            (Kind::Or, Datum::Bool(v)) => self.fold_bool(*v, |x, y| x || y),
            (Kind::SumMoney, _) | (Kind::BitAnd | Kind::BitOr | Kind::BitXor, Datum::Bits(_)) => {
                self.acc = Acc::Value(match (&self.acc, self.kind) {
                    (Acc::Value(sum), Kind::SumMoney) => {
                        money::checked(money::cents(sum).checked_add(money::cents(d)))?
                    }
                    (Acc::Value(all), Kind::BitAnd) => bits::combine(all, d, "AND", |x, y| x & y)?,
                    (Acc::Value(all), Kind::BitOr) => bits::combine(all, d, "OR", |x, y| x | y)?,
                    (Acc::Value(all), _) => bits::combine(all, d, "XOR", |x, y| x ^ y)?,
                    _ => d.clone(),
                })
            }
            (Kind::BitAnd, d) => self.fold_bits(d, |x, y| x & y)?,
            (Kind::BitOr, d) => self.fold_bits(d, |x, y| x | y)?,
            (Kind::BitXor, d) => self.fold_bits(d, |x, y| x ^ y)?,
            (Kind::StringAgg | Kind::BytesAgg, d) => {
                fn content(d: &Datum) -> Option<&[u8]> {
                    d.as_str().map(str::as_bytes).or(d.as_bytes())
                }
                let piece = content(d).ok_or_else(|| mismatch(d))?;
                match &mut self.acc {
                    Acc::Text(all) => {
                        let sep = args.get(1).and_then(content).unwrap_or(b"");
                        if all.len() + sep.len() + piece.len() > COLLECTED_MAX {
                            return Err(too_long());
                        }
                        all.extend_from_slice(sep);
                        all.extend_from_slice(piece);
                    }
                    acc => *acc = Acc::Text(piece.to_vec()),
                }
            }
            (Kind::ArrayAgg(t), Datum::Null) if t.element().is_some() => {
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays"));
            }
            (Kind::ArrayAgg(_), Datum::Array(a)) if !self.stacks(a) => {
                return Err(array::subscript_error(
                    "cannot accumulate empty arrays, or arrays of different dimensions",
                ));
            }

            (Kind::RangeIntersection, Datum::Ranges(r)) => match &mut self.acc {
                Acc::Value(all) => *all = range::of(r.ty, range::intersection(range::spans(all), &r.spans)),
                acc => *acc = Acc::Value(d.clone()),
            },
            (Kind::ArrayAgg(_) | Kind::Json(_) | Kind::RangeUnion(_), _) => match &mut self.acc {
                Acc::Items(items) => {
                    if items.len() * size_of::<Datum>() > COLLECTED_MAX {
                        return Err(too_long());
                    }
                    items.extend_from_slice(args);
                }
                acc => *acc = Acc::Items(args.to_vec()),
            },
            (Kind::AvgFloat | Kind::Spread { .. }, Datum::Float8(v)) => match &mut self.acc {
                Acc::Spread(s) => {
                    let finite = s.sum.is_finite() && v.is_finite();
                    s.add(*v);
                    if s.sum.is_infinite() || s.squares.is_infinite() {
                        if finite {
                            return Err(overflow());
                        }
                        s.squares = f64::NAN;
                    }
                }
                acc => {
                    let mut s = FloatSpread::default();
                    s.add(*v);
                    *acc = Acc::Spread(Box::new(s));
                }
            },
            (Kind::Spread { .. }, Datum::Numeric(v)) => {
                let square = v.mul_exact(v)?;
                match &mut self.acc {
                    Acc::Squares(s) => **s = (s.0.add(v)?, s.1.add(&square)?),
                    acc => *acc = Acc::Squares(Box::new((v.clone(), square))),
                }
            }
            (_, d) => return Err(mismatch(d)),
        }
        Ok(())
    }

    fn add_vector(&mut self, d: &Datum) -> Result<()> {
        let widened = || Vec::from_iter(Vector::of(d).elements().into_iter().map(f64::from));
        match &mut self.acc {
            Acc::Value(sum) => *sum = vector::combine::<'+'>(sum, d)?,
            Acc::Sums(sums) => vector::accumulate(sums, &widened())?,
            acc if self.kind == Kind::SumVector => *acc = Acc::Value(d.clone()),
            acc => *acc = Acc::Sums(widened()),
        }
        Ok(())
    }

    /// May this array follow those that were collected?
    fn stacks(&self, a: &crate::Array) -> bool {
        match &self.acc {
            Acc::Items(items) => {
                matches!(&items[0], Datum::Array(first) if first.dimensions() == a.dimensions())
            }
            _ => !a.items.is_empty(),
        }
    }

    fn fold_bool(&mut self, v: bool, f: fn(bool, bool) -> bool) {
        let v = match &self.acc {
            Acc::Value(Datum::Bool(x)) => f(*x, v),
            _ => v,
        };
        self.acc = Acc::Value(Datum::Bool(v));
    }

    fn fold_bits(&mut self, d: &Datum, f: fn(i64, i64) -> i64) -> Result<()> {
        let v = d.as_i64().ok_or_else(|| mismatch(d))?;
        let v = match &self.acc {
            Acc::Value(x) => f(x.as_i64().unwrap_or(0), v),
            _ => v,
        };
        self.acc = Acc::Value(match d {
            Datum::Int2(_) => Datum::Int2(v as i16),
            Datum::Int4(_) => Datum::Int4(v as i32),
            _ => Datum::Int8(v),
        });
        Ok(())
    }

    /// Takes in the state of another part of the group, whose rows count as later. Not for `string_agg`, whose
    /// separator belongs to rows, nor for sums of pairs (XX000).
    pub fn merge(&mut self, other: AggState) -> Result<()> {
        if self.kind != other.kind {
            return Err(Error::internal("merge of different aggregates"));
        }
        if matches!(self.kind, Kind::StringAgg | Kind::BytesAgg) && self.count > 0 && other.count > 0 {
            return Err(Error::internal("string_agg has no partial form"));
        }
        let count = self.count + other.count;
        if matches!(self.acc, Acc::None) {
            self.acc = other.acc;
        } else {
            match (&mut self.acc, other.acc) {
                (_, Acc::None) => {}
                (Acc::Int(x), Acc::Int(y)) => *x += y,
                (Acc::Sums(x), Acc::Sums(y)) => vector::accumulate(x, &y)?,
                (Acc::Items(x), Acc::Items(y)) => {
                    if (x.len() + y.len()) * size_of::<Datum>() > COLLECTED_MAX {
                        return Err(too_long());
                    }
                    x.extend(y);
                }
                (Acc::Spread(x), Acc::Spread(y)) => x.merge(&y)?,
                (Acc::Squares(x), Acc::Squares(y)) => **x = (x.0.add(&y.0)?, x.1.add(&y.1)?),
                (_, Acc::Numeric(y)) => self.update_other(&Datum::Numeric(*y), &[])?,
                (_, Acc::Interval(y)) => self.update_other(&Datum::Interval(y), &[])?,
                (_, Acc::Value(y)) => self.update_other(&y, &[])?,
                (_, Acc::Float(y)) if self.kind == Kind::SumFloat4 => {
                    self.update_other(&Datum::Float4(y as f32), &[])?
                }
                (_, Acc::Float(y)) => self.update_other(&Datum::Float8(y), &[])?,
                _ => return Err(Error::internal("merge of different aggregates")),
            }
        }
        self.count = count;
        Ok(())
    }

    /// The result: NULL for no rows, but 0 for counts.
    pub fn finish(self, settings: &Settings) -> Result<Datum> {
        let n = self.count;
        Ok(match (self.kind, self.acc) {
            (Kind::Count | Kind::CountAll | Kind::CountPairs, _) => Datum::Int8(n),
            (Kind::Pairs(place), Acc::Pairs(pairs)) => pairs.finish(NAMES[usize::from(place)]),
            (_, Acc::None) => Datum::Null,
            (Kind::SumInt, Acc::Int(v)) => {
                Datum::Int8(i64::try_from(v).map_err(|_| Error::out_of_range("bigint"))?)
            }
            (Kind::AvgInt, Acc::Int(v)) => Datum::Numeric(Numeric::from_i128(v).div(&n.into())?),
            (_, Acc::Int(v)) => Datum::Numeric(Numeric::from_i128(v)),
            (Kind::AvgNumeric, Acc::Numeric(v)) => Datum::Numeric(v.div(&n.into())?),
            (_, Acc::Numeric(v)) => Datum::Numeric(*v),
            (Kind::SumFloat4, Acc::Float(v)) => Datum::Float4(v as f32),
            (_, Acc::Float(v)) => Datum::Float8(v),
            (Kind::AvgInterval, Acc::Interval(v)) => Datum::Interval(ival::div(&v, n as f64)?),
            (_, Acc::Interval(v)) => Datum::Interval(v),
            (_, Acc::Value(v)) => v,
            (Kind::BytesAgg, Acc::Text(v)) => Datum::Bytes(v.into()),
            (_, Acc::Text(v)) => {
                Datum::from(String::from_utf8(v).map_err(|_| Error::internal("string_agg of bytes"))?)
            }
            (Kind::ArrayAgg(t), Acc::Items(items)) => {
                array::construct(t, items.into_iter().map(Ok), settings)?
            }
            (Kind::Json(form), Acc::Items(items)) => form.finish(items, settings)?,
            (Kind::RangeUnion(t), Acc::Items(items)) => range::construct(t, &items, settings)?,
            (Kind::AvgVector(kind), Acc::Sums(sums)) => {
                vector::from_elements(kind, &Vec::from_iter(sums.iter().map(|sum| (sum / n as f64) as f32)))?
            }
            (_, Acc::Items(_) | Acc::Sums(_)) => Datum::Null,
            (Kind::AvgFloat, Acc::Spread(s)) => Datum::Float8(s.sum / s.n),
            (Kind::Spread { sample, root, .. }, Acc::Spread(s)) => {
                if sample && s.n < 2.0 {
                    return Ok(Datum::Null);
                }
                let variance = s.squares / if sample { s.n - 1.0 } else { s.n };
                Datum::Float8(if root { variance.sqrt() } else { variance })
            }
            (Kind::Spread { sample, root, .. }, Acc::Squares(s)) => {
                numeric_spread(n, &s.0, &s.1, sample, root)?
            }
            (_, Acc::Spread(_) | Acc::Squares(_) | Acc::Pairs(_)) => Datum::Null,
        })
    }

    /// Bytes of memory the state holds: for budgets.
    pub fn memory_bytes(&self) -> usize {
        size_of::<AggState>()
            + match &self.acc {
                Acc::Text(t) => t.len(),
                Acc::Sums(sums) => size_of_val(&sums[..]),
                Acc::Items(i) => i.iter().map(Datum::memory_bytes).sum(),
                Acc::Value(v) => v.memory_bytes(),
                _ => 64,
            }
    }
}

/// PostgreSQL's variance of numerics from the sums of values and squares.
fn numeric_spread(n: i64, sum: &Numeric, squares: &Numeric, sample: bool, root: bool) -> Result<Datum> {
    if sample && n < 2 {
        return Ok(Datum::Null);
    }
    if !sum.is_finite() || !squares.is_finite() {
        return Ok(Datum::Numeric(Numeric::NAN));
    }
    let count = Numeric::from(n);
    let top = count.mul_exact(squares)?.sub(&sum.mul_exact(sum)?)?;
    if top.signum() <= 0 {
        return Ok(Datum::Numeric(Numeric::ZERO));
    }
    let bottom = count.mul(&Numeric::from(if sample { n - 1 } else { n }))?;
    let variance = top.div(&bottom)?;
    Ok(Datum::Numeric(if root { variance.sqrt_to_scale(variance.scale())? } else { variance }))
}
