//! The part of the rows that conditions keep.
//!
//! Columns are taken to be independent. Where nothing is known of one, [`guess`] answers. Nothing here fails,
//! and no function of the statement is called on a sampled value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::statistics::ColumnStatistics;
use isochrone_syntax::compile;
use isochrone_types::Datum;
use isochrone_types::function::like_range;

use crate::costs::values::Values;
use crate::expr::{ColId, Comparison, Expr, Kind, QuantOp};

/// Part of the rows that equal a value, lie between two bounds, and beyond one, if that cannot be looked up.
const EQUAL_UNKNOWN: f64 = 0.01;
const RANGE_UNKNOWN: f64 = 0.005;
const BOUND_UNKNOWN: f64 = 0.33;
/// Part of the rows in a range where the sample has none: it may be older than they are.
const RANGE_UNSEEN: f64 = 0.001;
/// Items of a list that are looked up. The others count like them.
const LIST_ITEMS_MAX: usize = 100;
/// Keys whose lists of values are taken together. Those of further keys count as independent.
const LISTED_KEYS_MAX: usize = 8;
/// Operators that few rows are expected to satisfy.
const SEARCH_OPERATORS: &[&str] = &[
    "~~", "~~*", "@>", "<@", "&&", "?", "?|", "?&", "@@", "@?", "%", "<%", "%>", "<<%", "%>>", "<<=", ">>=",
    "-|-", "^@",
];
/// Elements of an array that is not known.
pub(crate) const ELEMENTS_UNKNOWN: f64 = 10.0;

/// The statistics of a statement's columns, and of the expressions of indexes.
#[derive(Debug, Default)]
pub(crate) struct Distributions {
    pub columns: BTreeMap<ColId, Arc<ColumnStatistics>>,
    pub expressions: Vec<(Expr, Arc<ColumnStatistics>)>,
    /// By the numbers of their subplans: what run-time constants compute from settings.
    pub bodies: BTreeMap<usize, Expr>,
    /// A barrier may hide sampled rows. As in PostgreSQL, only comparisons of columns then look at their values.
    pub has_hidden_rows: bool,
}

impl Distributions {
    /// Casts that keep the order of values are seen through.
    pub fn of(&self, e: &Expr) -> Option<&Arc<ColumnStatistics>> {
        match &e.kind {
            Kind::Col(c) => self.columns.get(c),
            _ if let Some((_, found)) = self.expressions.iter().find(|(known, _)| known == e) => Some(found),
            Kind::Cast(inner, _) if inner.ty.category() == e.ty.category() => self.of(inner),
            _ => None,
        }
    }
}

/// Judges conditions on the `own` columns. Other columns count as values that are not known.
pub(crate) struct Selectivity<'a> {
    pub known: &'a Distributions,
    pub values: Values<'a>,
    pub own: &'a [ColId],
}

/// The parts of the rows that pass a lower and an upper bound. The inner `None`: it cannot be told.
type Bounds = [Option<Option<f64>>; 2];

impl Selectivity<'_> {
    /// The part of the rows that pass all conditions.
    pub fn all<'e>(&self, conditions: impl IntoIterator<Item = &'e Expr>) -> f64 {
        let mut part = 1.0;
        let mut ranges: Vec<(&Expr, Bounds)> = Vec::new();
        // Several lists of values for one key are not independent: the narrowest counts.
        let mut lists: [Option<(&Expr, f64)>; LISTED_KEYS_MAX] = Default::default();
        for e in conditions {
            compile::step();
            let is_bound = |(_, op, _): &(_, _, _)| !matches!(op, Comparison::Eq | Comparison::Ne);
            let Some((key, op, value)) = self.comparison(e).filter(is_bound) else {
                let own = self.one(e).map_or_else(|| guess(e), |part| part.clamp(0.0, 1.0));
                let place = self.listed_key(e).and_then(|key| {
                    let place = lists.iter_mut().find(|at| at.is_none_or(|(other, _)| other.is_same(key)))?;
                    Some(place.get_or_insert((key, 1.0)))
                });
                match place {
                    Some((_, least)) => *least = least.min(own),
                    None => part *= own,
                }
                continue;
            };
            let is_upper = matches!(op, Comparison::Lt | Comparison::Le);
            let passing = self.known.of(key).and_then(|statistics| {
                let inclusive = matches!(op, Comparison::Le | Comparison::Gt);
                let below = statistics.below(&*self.value(value)?, inclusive);
                Some(if is_upper { below } else { 1.0 - statistics.null_fraction - below })
            });
            let at = ranges.iter().position(|(other, _)| *other == key).unwrap_or_else(|| {
                ranges.push((key, Bounds::default()));
                ranges.len() - 1
            });
            let bound = &mut ranges[at].1[usize::from(is_upper)];
            *bound = Some(bound.flatten().into_iter().chain(passing).reduce(f64::min));
        }
        for (key, bounds) in ranges {
            let within = match bounds {
                [Some(Some(low)), Some(Some(high))] => {
                    low + high - 1.0 + self.known.of(key).map_or(0.0, |s| s.null_fraction)
                }
                [Some(_), Some(_)] => RANGE_UNKNOWN,
                [low, high] => low.or(high).flatten().unwrap_or(BOUND_UNKNOWN),
            };
            part *= if within > 1e-12 { within } else { RANGE_UNSEEN };
        }
        part * lists.iter().flatten().map(|(_, least)| least).product::<f64>()
    }

    /// The key with statistics that a condition gives one value or a list of values.
    fn listed_key<'e>(&self, e: &'e Expr) -> Option<&'e Expr> {
        let key = match &e.kind {
            Kind::Compare(Comparison::Eq, _) => self.comparison(e)?.0,
            Kind::InList(x, _) | Kind::InSet(x, _) => &**x,
            Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) => &two[0],
            _ => return None,
        };
        self.known.of(key).map(|_| key)
    }

    fn value<'e>(&self, e: &'e Expr) -> Option<Cow<'e, Datum>> {
        self.known.expected(e, self.values)
    }

    /// Of `key op value`, where only the key is of the row: the three.
    fn comparison<'e>(&self, e: &'e Expr) -> Option<(&'e Expr, Comparison, &'e Expr)> {
        let Kind::Compare(op, two) = &e.kind else { return None };
        match two.each_ref().map(|side| side.refers_to(self.own)) {
            [true, false] => Some((&two[0], *op, &two[1])),
            [false, true] => Some((&two[1], op.flipped(), &two[0])),
            _ => None,
        }
    }

    /// For a condition that is no bound. `None`: nothing is known.
    fn one(&self, e: &Expr) -> Option<f64> {
        let statistics = |key: &Expr| self.known.of(key).filter(|_| key.refers_to(self.own));
        Some(match &e.kind {
            Kind::Compare(..) => {
                let (key, op, value) = self.comparison(e)?;
                let statistics = self.known.of(key)?;
                let equal = statistics.equal(self.value(value).as_deref());
                if op == Comparison::Eq { equal } else { 1.0 - statistics.null_fraction - equal }
            }
            Kind::And(items) => self.all(items),
            Kind::Or(items) => 1.0 - items.iter().map(|e| 1.0 - self.all([e])).product::<f64>(),
            Kind::Not(inner) => (1.0 - self.all([&**inner])).max(RANGE_UNSEEN),
            Kind::IsNull(x) => statistics(x)?.null_fraction,
            Kind::Is(x, Some(value)) => statistics(x)?.equal(Some(&Datum::Bool(*value))),
            Kind::Col(_) => statistics(e)?.equal(Some(&Datum::Bool(true))),
            Kind::Distinct(two) => match (statistics(&two[0])?, self.value(&two[1]).as_deref()) {
                (statistics, Some(Datum::Null)) => 1.0 - statistics.null_fraction,
                (statistics, value) => 1.0 - statistics.equal(value),
            },
            Kind::InList(x, list) => {
                let statistics = statistics(x)?;
                listed(list.iter().map(|item| statistics.equal(self.value(item).as_deref())))
            }
            Kind::InSet(x, set) => {
                let statistics = statistics(x)?;
                listed(set.values.iter().map(|value| statistics.equal(Some(value))))
            }
            Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) => {
                let statistics = statistics(&two[0])?;
                match self.value(&two[1]).as_deref() {
                    Some(Datum::Array(array)) => {
                        listed(array.items.iter().map(|d| statistics.equal(Some(d))))
                    }
                    _ => ELEMENTS_UNKNOWN * statistics.equal(None),
                }
            }
            Kind::Call(f, args) if matches!(f.name(), "~~" | "!~~") && !self.known.has_hidden_rows => {
                let like = like(statistics(args.first()?)?, self.value(args.get(1)?)?.as_str()?)?;
                if f.name() == "~~" { like } else { 1.0 - like }
            }
            _ => return None,
        })
    }
}

/// The sum of the parts of a list's items.
fn listed(parts: impl ExactSizeIterator<Item = f64>) -> f64 {
    let scale = (parts.len() as f64 / LIST_ITEMS_MAX as f64).max(1.0);
    parts.take(LIST_ITEMS_MAX).sum::<f64>() * scale
}

/// A pattern that begins with a fixed text counts as the range of that text.
fn like(statistics: &ColumnStatistics, pattern: &str) -> Option<f64> {
    if let (low, Some(high)) = like_range(pattern) {
        return Some(statistics.below(&high.into(), false) - statistics.below(&low.into(), false));
    }
    let holds = |d: &Datum| d.as_str().is_some_and(|text| is_like(text, pattern));
    (!pattern.contains(['_', '\\'])).then(|| statistics.matching(holds))
}

/// LIKE, for a pattern whose only wildcard is `%`.
fn is_like(text: &str, pattern: &str) -> bool {
    let mut pieces = pattern.split('%');
    let Some(rest) = pieces.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    let rest = pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// What part of the rows a condition keeps, as far as one can guess.
pub(crate) fn guess(e: &Expr) -> f64 {
    let among = |count: f64| (EQUAL_UNKNOWN * count).min(0.1);
    match &e.kind {
        Kind::Compare(Comparison::Eq, _) => EQUAL_UNKNOWN,
        Kind::Compare(Comparison::Ne, _) | Kind::Distinct(_) => 1.0 - EQUAL_UNKNOWN,
        Kind::Compare(..) => BOUND_UNKNOWN,
        Kind::InList(_, list) => among(list.len() as f64),
        Kind::InSet(_, list) => among(list.values.len() as f64),
        Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, _) => among(ELEMENTS_UNKNOWN),
        Kind::Call(f, _) if SEARCH_OPERATORS.contains(&f.name()) => EQUAL_UNKNOWN,
        Kind::And(items) => items.iter().map(guess).product(),
        Kind::Or(items) => items.iter().map(guess).sum::<f64>().min(0.9),
        Kind::Not(inner) => (1.0 - guess(inner)).max(0.05),
        Kind::IsNull(_) => 0.05,
        Kind::Const(Datum::Bool(true)) => 1.0,
        Kind::Const(_) => 0.0,
        _ => 0.5,
    }
}
