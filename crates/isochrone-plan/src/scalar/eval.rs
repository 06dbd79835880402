//! Evaluation of expressions over rows of batches.
//!
//! Evaluation never waits: what needs the store (subqueries, sequence values) was fetched before. It recurses over
//! the expression, whose depth the parser bounded, never over rows.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_catalog::relation::Sequences;
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type, cast, compare};

use crate::batch::{BATCH_BYTES, Batch};
use crate::expr::{Comparison, Expr, Function, Kind, QuantOp, SubKind};
use crate::scalar::sub_rows::{self, SubRows};

/// The answer of a subquery.
#[derive(Debug)]
pub enum SubAnswer {
    /// A scalar, an array, or EXISTS.
    Value(Datum),
    /// The rows of IN and ANY.
    Rows(Box<SubRows>),
    /// It has not run. An evaluation that reaches it sets the flag and fails, and is repeated after the run.
    Pending(AtomicBool),
}

impl SubAnswer {
    /// Has an evaluation failed for want of it?
    pub fn is_awaited(&self) -> bool {
        matches!(self, SubAnswer::Pending(is_reached) if is_reached.load(Relaxed))
    }
}

/// What expressions see besides their row.
pub struct EvalCx<'a> {
    /// Parameters.
    pub params: &'a [Datum],
    /// Bound columns of enclosing queries.
    pub outers: &'a [Datum],
    /// Answers of uncorrelated subqueries.
    pub subs: &'a [Option<SubAnswer>],
    /// Settings and clocks.
    pub eval: &'a EvalContext<'a>,
    /// Sequences.
    pub sequences: &'a dyn Sequences,
}

/// A row, wherever it lies.
#[derive(Clone, Copy)]
pub enum RowRef<'a> {
    /// Values side by side.
    Slice(&'a [Datum]),
    /// A row of a batch.
    Batch(&'a Batch, usize),
    /// A row of one batch followed by a row of another.
    Pair(&'a Batch, usize, &'a Batch, usize),
    /// A row of a batch followed by values.
    Mixed(&'a Batch, usize, &'a [Datum]),
}

impl<'a> RowRef<'a> {
    /// No columns.
    pub const NONE: RowRef<'static> = RowRef::Slice(&[]);

    /// A value.
    #[inline]
    pub fn get(self, slot: usize) -> &'a Datum {
        match self {
            RowRef::Slice(s) => &s[slot],
            RowRef::Batch(b, r) => b.get(slot, r),
            RowRef::Pair(a, i, b, j) => {
                if slot < a.width() {
                    a.get(slot, i)
                } else {
                    b.get(slot - a.width(), j)
                }
            }
            RowRef::Mixed(a, i, s) => {
                if slot < a.width() {
                    a.get(slot, i)
                } else {
                    &s[slot - a.width()]
                }
            }
        }
    }
}

fn bool3(v: Option<bool>) -> Datum {
    v.map_or(Datum::Null, Datum::Bool)
}

/// Calls a function; strict ones are not called with NULL.
pub fn call(f: &Function, args: &[Datum], cx: &EvalCx<'_>) -> Result<Datum, Error> {
    match f {
        Function::Builtin(f) => f.call(args, cx.eval),
        Function::Collated(f) => f.call(&args[0], cx.eval.settings),
        Function::Routine(call) => call.compute(args, cx.eval),
        Function::Session(_, f) => {
            if f.strict && args.iter().any(Datum::is_null) {
                return Ok(Datum::Null);
            }
            (f.call)(args, cx.eval)
        }
    }
}

fn quant(op: &QuantOp, l: &Datum, r: &Datum, cx: &EvalCx<'_>) -> Result<Option<bool>, Error> {
    cx.eval.settings.interrupt.check()?;
    if (l.is_null() || r.is_null()) && op.is_strict() {
        return Ok(None);
    }
    Ok(match op {
        QuantOp::Compare(c) => Some(c.holds(compare(l, r))),
        QuantOp::Call(f) => call(f, &[l.clone(), r.clone()], cx)?.as_bool(),
    })
}

/// ANY and ALL over values.
fn quantified<'v>(
    op: &QuantOp,
    all: bool,
    l: &Datum,
    values: impl Iterator<Item = &'v Datum>,
    cx: &EvalCx<'_>,
) -> Result<Datum, Error> {
    let mut unknown = false;
    for v in values {
        cx.eval.settings.interrupt.check()?;
        match quant(op, l, v, cx)? {
            None => unknown = true,
            Some(b) if b != all => return Ok(Datum::Bool(b)),
            Some(_) => {}
        }
    }
    Ok(if unknown { Datum::Null } else { Datum::Bool(all) })
}

/// What `left kind subquery` is, given the subquery's answer.
pub fn sub_value(
    kind: &SubKind,
    left: &[Datum],
    answer: &SubAnswer,
    cx: &EvalCx<'_>,
) -> Result<Datum, Error> {
    let rows = match answer {
        SubAnswer::Value(d) => return Ok(d.clone()),
        SubAnswer::Rows(rows) => rows,
        SubAnswer::Pending(is_reached) => {
            is_reached.store(true, Relaxed);
            return Err(Error::internal("a subquery is pending"));
        }
    };
    let interrupt = &cx.eval.settings.interrupt;
    let SubKind::Quantified(op, all) = kind else { return rows.has(left, interrupt).map(bool3) };
    let mut undecided = Some(*all);
    let is_decided = sub_rows::any(rows.listed.as_ref(), interrupt, |row| {
        let holds = quant(op, &left[0], &row[0], cx)?;
        undecided = holds.and(undecided);
        Ok(holds == Some(!*all))
    })?;
    Ok(bool3(if is_decided { Some(!*all) } else { undecided }))
}

/// The value of an expression.
#[inline]
pub fn eval(e: &Expr, row: RowRef<'_>, cx: &EvalCx<'_>) -> Result<Datum, Error> {
    match at_hand(e, row, cx) {
        Some(value) => Ok(value.clone()),
        None => eval_ref(e, row, cx).map(Cow::into_owned),
    }
}

/// Does the row pass the condition? NULL is not true, and an AND is a [`crate::scalar::filter`].
#[inline]
pub fn eval_true(e: &Expr, row: RowRef<'_>, cx: &EvalCx<'_>) -> Result<bool, Error> {
    match &e.kind {
        Kind::And(items) => conjunction_holds(items, row, cx),
        _ => Ok(truth(e, row, cx)? == Some(true)),
    }
}

/// It ends the recursion of inlining, so that [`eval_true`] costs no call.
#[inline(never)]
fn conjunction_holds(items: &[Expr], row: RowRef<'_>, cx: &EvalCx<'_>) -> Result<bool, Error> {
    crate::scalar::filter::all_hold(items, row, cx)
}

/// The value of a column or a constant.
#[inline]
pub fn at_hand<'a>(e: &'a Expr, row: RowRef<'a>, cx: &'a EvalCx<'_>) -> Option<&'a Datum> {
    match &e.kind {
        Kind::Slot(s) => Some(row.get(*s)),
        Kind::Const(d) => Some(d),
        Kind::Param(n) => cx.params.get(*n),
        Kind::Outer(k) => cx.outers.get(*k),
        _ => None,
    }
}

/// The value of a condition; `None` is NULL.
fn truth(e: &Expr, row: RowRef<'_>, cx: &EvalCx<'_>) -> Result<Option<bool>, Error> {
    match &e.kind {
        Kind::Compare(op, two)
            if let (Some(l), Some(r)) = (at_hand(&two[0], row, cx), at_hand(&two[1], row, cx)) =>
        {
            cx.eval.settings.interrupt.check()?;
            Ok((!l.is_null() && !r.is_null()).then(|| op.holds(compare(l, r))))
        }
        Kind::And(items) => until(false, items, row, cx),
        Kind::Or(items) => until(true, items, row, cx),
        _ => Ok(eval_ref(e, row, cx)?.as_bool()),
    }
}

/// AND, which the first false operand decides, or OR, which the first true one does.
#[inline]
fn until(decisive: bool, items: &[Expr], row: RowRef<'_>, cx: &EvalCx<'_>) -> Result<Option<bool>, Error> {
    let mut result = Some(!decisive);
    for item in items {
        match truth(item, row, cx)? {
            Some(value) if value == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

/// The value of an expression, without a copy where it lies somewhere.
pub fn eval_ref<'a>(e: &'a Expr, row: RowRef<'a>, cx: &'a EvalCx<'_>) -> Result<Cow<'a, Datum>, Error> {
    let value = match &e.kind {
        Kind::Const(d) => return Ok(Cow::Borrowed(d)),
        Kind::Slot(s) => return Ok(Cow::Borrowed(row.get(*s))),
        Kind::Outer(k) => return Ok(Cow::Borrowed(&cx.outers[*k])),
        Kind::Param(n) => {
            let d = cx.params.get(*n).ok_or_else(|| {
                Error::new(SqlState::PROTOCOL_VIOLATION, format!("no value for parameter ${}", n + 1))
            })?;
            return Ok(Cow::Borrowed(d));
        }
        Kind::Compare(op, two) => {
            cx.eval.settings.interrupt.check()?;
            let l = eval_ref(&two[0], row, cx)?;
            if l.is_null() {
                return Ok(Cow::Owned(Datum::Null));
            }
            let r = eval_ref(&two[1], row, cx)?;
            cx.eval.settings.interrupt.check()?;
            if r.is_null() { Datum::Null } else { Datum::Bool(op.holds(compare(&l, &r))) }
        }
        Kind::Call(..)
            if matches!(e.ty, Type::Numeric(_))
                && let Some(value) = crate::scalar::decimal::compute(e, row, cx) =>
        {
            value
        }
        Kind::Call(f, args) => match args.as_slice() {
            [] => call(f, &[], cx)?,
            [a] => call(f, &[eval(a, row, cx)?], cx)?,
            [a, b] => call(f, &[eval(a, row, cx)?, eval(b, row, cx)?], cx)?,
            [a, b, c] => call(f, &[eval(a, row, cx)?, eval(b, row, cx)?, eval(c, row, cx)?], cx)?,
            args => {
                let values = args.iter().map(|a| eval(a, row, cx)).collect::<Result<Vec<_>, _>>()?;
                call(f, &values, cx)?
            }
        },
        Kind::Cast(inner, context) => {
            let d = eval(inner, row, cx)?;
            if d.is_null() { d } else { cast(d, &inner.ty, &e.ty, *context, cx.eval.settings)? }
        }
        Kind::And(items) => bool3(until(false, items, row, cx)?),
        Kind::Or(items) => bool3(until(true, items, row, cx)?),
        Kind::Not(inner) => bool3(truth(inner, row, cx)?.map(|b| !b)),
        Kind::IsNull(inner) => Datum::Bool(eval_ref(inner, row, cx)?.is_null()),
        Kind::Is(inner, test) => Datum::Bool(truth(inner, row, cx)? == *test),
        Kind::Distinct(two) => {
            let (l, r) = (eval_ref(&two[0], row, cx)?, eval_ref(&two[1], row, cx)?);
            Datum::Bool(compare(&l, &r) != Ordering::Equal)
        }
        Kind::Case(whens, other) => {
            for (condition, result) in whens {
                if truth(condition, row, cx)? == Some(true) {
                    return eval_ref(result, row, cx);
                }
            }
            match other {
                Some(o) => return eval_ref(o, row, cx),
                None => Datum::Null,
            }
        }
        Kind::Coalesce(items) => {
            for i in items {
                let v = eval_ref(i, row, cx)?;
                if !v.is_null() {
                    return Ok(v);
                }
            }
            Datum::Null
        }
        Kind::Extreme(greatest, items) => {
            let mut best = Datum::Null;
            for i in items {
                let v = eval_ref(i, row, cx)?;
                if v.is_null() {
                    continue;
                }
                let o = compare(&v, &best);
                if best.is_null() || (if *greatest { o.is_gt() } else { o.is_lt() }) {
                    best = v.into_owned();
                }
            }
            best
        }
        Kind::InList(x, list) => {
            let v = eval_ref(x, row, cx)?;
            if v.is_null() {
                return Ok(Cow::Owned(if list.is_empty() { Datum::Bool(false) } else { Datum::Null }));
            }
            let mut unknown = false;
            for i in list {
                cx.eval.settings.interrupt.check()?;
                let w = eval_ref(i, row, cx)?;
                if w.is_null() {
                    unknown = true;
                } else if compare(&v, &w) == Ordering::Equal {
                    return Ok(Cow::Owned(Datum::Bool(true)));
                }
            }
            bool3(if unknown { None } else { Some(false) })
        }
        Kind::InSet(x, list) => {
            let v = eval_ref(x, row, cx)?;
            if v.is_null() {
                Datum::Null
            } else if list.values.contains(&*v) {
                Datum::Bool(true)
            } else {
                bool3(if list.has_null { None } else { Some(false) })
            }
        }
        Kind::Quantified(op, all, two) => {
            let l = eval_ref(&two[0], row, cx)?;
            let r = eval_ref(&two[1], row, cx)?;
            let is_search = matches!(
                (op, all),
                (QuantOp::Compare(Comparison::Eq), false) | (QuantOp::Compare(Comparison::Ne), true)
            );
            match &*r {
                Datum::Array(a) if is_search && let Some(found) = a.look_up(&l, cx.eval.settings)? => {
                    cx.eval.settings.interrupt.check()?;
                    bool3(found.map(|found| found != *all))
                }
                Datum::Array(a) => quantified(op, *all, &l, a.items.iter(), cx)?,
                _ => Datum::Null,
            }
        }
        Kind::Array(element, items) => isochrone_types::containers::array::construct(
            *element,
            items.iter().map(|i| eval(i, row, cx)),
            cx.eval.settings,
        )?,
        Kind::Subscript(two) => {
            let (a, i) = (eval_ref(&two[0], row, cx)?, eval_ref(&two[1], row, cx)?);
            match &*a {
                Datum::Array(a) => a.get(std::slice::from_ref(&i)).cloned().unwrap_or_default(),
                _ => Datum::Null,
            }
        }
        Kind::SubValue(number, kind, left) => {
            let answer = cx.subs[*number]
                .as_ref()
                .ok_or_else(|| Error::internal("a subquery was not run before its value was needed"))?;
            let left = left.iter().map(|l| eval(l, row, cx)).collect::<Result<Vec<_>, _>>()?;
            sub_value(kind, &left, answer, cx)?
        }
        Kind::NextVal(s) => Datum::Int8(cx.sequences.take(*s)?),
        Kind::CurrVal(s) => Datum::Int8(cx.sequences.current(*s)?),
        Kind::LastVal => Datum::Int8(cx.sequences.last()?),
        Kind::Col(_) | Kind::Sub(_) | Kind::SetVal(..) | Kind::Waiting(..) => {
            return Err(Error::internal("an expression was not made physical"));
        }
    };
    Ok(Cow::Owned(value))
}

/// The values of an expression for all rows of a batch.
pub fn eval_batch(e: &Expr, batch: &Batch, cx: &EvalCx<'_>) -> Result<Vec<Datum>, Error> {
    match &e.kind {
        Kind::Slot(s) => Ok(batch.column(*s).to_vec()),
        Kind::Const(d) => Ok(vec![d.clone(); batch.len()]),
        _ => (0..batch.len()).map(|r| eval(e, RowRef::Batch(batch, r), cx)).collect(),
    }
}

/// As [`eval_batch`], for the rows from `range` on until the values are too many bytes for one batch: at least one row.
pub fn eval_some(
    e: &Expr,
    batch: &Batch,
    range: std::ops::Range<usize>,
    cx: &EvalCx<'_>,
) -> Result<Vec<Datum>, Error> {
    match &e.kind {
        Kind::Slot(s) => Ok(batch.column(*s)[range].to_vec()),
        Kind::Const(d) => Ok(vec![d.clone(); range.len().min(BATCH_BYTES / d.memory_bytes() + 1)]),
        _ => {
            let mut out = Vec::with_capacity(range.len());
            let mut bytes = 0;
            for r in range {
                let value = eval(e, RowRef::Batch(batch, r), cx)?;
                bytes += value.extent();
                out.push(value);
                if bytes >= BATCH_BYTES {
                    break;
                }
            }
            Ok(out)
        }
    }
}

/// For each row of a batch: is the condition true?
pub fn eval_filter(e: &Expr, batch: &Batch, cx: &EvalCx<'_>) -> Result<Vec<bool>, Error> {
    // A comparison of a column with a value needs no walk over the expression for each row.
    if let Kind::Compare(op, two) = &e.kind
        && let Kind::Slot(s) = two[0].kind
        && matches!(two[1].kind, Kind::Const(_) | Kind::Param(_) | Kind::Outer(_))
    {
        let value = eval_ref(&two[1], RowRef::NONE, cx)?;
        if value.is_null() {
            return Ok(vec![false; batch.len()]);
        }
        return Ok(batch.column(s).iter().map(|d| !d.is_null() && op.holds(compare(d, &value))).collect());
    }
    (0..batch.len()).map(|r| eval_true(e, RowRef::Batch(batch, r), cx)).collect()
}
