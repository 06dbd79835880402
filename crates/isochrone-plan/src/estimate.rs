//! How many rows to expect: of a table, after a condition, of a grouping.
//!
//! Statistics count only in a statement with a table that is large or was analyzed. Otherwise each table is taken to have
//! [`ROWS_UNKNOWN`] rows: any plan is quick on small tables, and this one stays so while they grow. Columns are taken to be
//! independent. Where nothing is known of a column, [`selectivity`] guesses.
//!
//! Nothing here fails, and no function of the statement is called on a sampled value.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::statistics::{ColumnStatistics, TableStatistics};
use isochrone_syntax::compile;
use isochrone_types::Datum;

use crate::bind::Binder;
use crate::expr::{ColId, Comparison, Expr, Kind};

/// Rows of a table whose size is unknown.
pub(crate) const ROWS_UNKNOWN: f64 = 1000.0;
/// Part of the rows between two bounds, and beyond one, whose values are not known.
const RANGE_UNKNOWN: f64 = 0.005;
const BOUND_UNKNOWN: f64 = 0.33;
/// Part of the rows in a range where the sample has none: it may be older than they are.
const RANGE_UNSEEN: f64 = 0.001;
/// Items of a list that are looked up one by one; a longer one counts as so many average values.
const LIST_ITEMS_MAX: usize = 100;

/// What is known while one statement is planned.
#[derive(Default)]
pub(crate) struct Estimates {
    /// Statistics count.
    pub informed: bool,
    /// Other statistics could give another plan.
    pub has_choice: Cell<bool>,
    /// With their versions, by table id.
    tables: BTreeMap<u32, (Arc<TableStatistics>, u64)>,
    columns: BTreeMap<ColId, Arc<ColumnStatistics>>,
    /// The tables that the plan reads, by their ids.
    read: BTreeMap<u32, Arc<TableDescriptor>>,
}

/// The column, seen through casts that keep the order of values.
fn column_of(e: &Expr) -> Option<ColId> {
    match &e.kind {
        Kind::Col(c) => Some(*c),
        Kind::Cast(inner, _) if inner.ty.category() == e.ty.category() => column_of(inner),
        _ => None,
    }
}

fn constant(e: &Expr) -> Option<&Datum> {
    if let Kind::Const(d) = &e.kind { Some(d) } else { None }
}

/// LIKE, for a pattern whose only wildcard is `%`.
fn is_like(text: &str, pattern: &str) -> bool {
    let mut pieces = pattern.split('%');
    let Some(rest) = pieces.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    let rest = pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// The parts of the rows that pass a column's lower and upper bound. The inner `None`: its value is not known.
type Bounds = [Option<Option<f64>>; 2];

impl Estimates {
    pub fn new(binder: &Binder<'_>) -> Estimates {
        let mut estimates = Estimates::default();
        let Some(names) = binder.catalog.names() else { return estimates };
        for (table, _) in &binder.instances {
            if let Some(found) = names.db.statistics.get(table) {
                estimates.informed |= found.0.rows >= ROWS_UNKNOWN || table.row_estimate > 0;
                estimates.tables.insert(table.table_id, found);
            }
        }
        for (table, cols) in binder.instances.iter().filter(|_| estimates.informed) {
            let Some((statistics, _)) = estimates.tables.get(&table.table_id) else { continue };
            let known = cols.iter().zip(&table.columns);
            estimates
                .columns
                .extend(known.filter_map(|(c, column)| Some((*c, statistics.column(column)?.clone()))));
        }
        estimates
    }

    pub fn note_read(&mut self, table: &Arc<TableDescriptor>) {
        self.read.entry(table.table_id).or_insert_with(|| table.clone());
    }

    /// See [`crate::Plan::statistics`].
    pub fn versions(&self) -> Vec<(Arc<TableDescriptor>, u64)> {
        let read = self.read.iter().filter(|_| self.has_choice.get());
        read.map(|(id, table)| (table.clone(), self.tables.get(id).map_or(0, |t| t.1))).collect()
    }

    /// A new column has the values of this expression.
    pub fn note_copy(&mut self, col: ColId, of: &Expr) {
        if let Some(statistics) = column_of(of).and_then(|c| self.columns.get(&c)).cloned() {
            self.columns.insert(col, statistics);
        }
    }

    pub fn rows(&self, table: &TableDescriptor) -> f64 {
        match self.tables.get(&table.table_id) {
            // An empty one may have been filled by the statement's own transaction.
            Some((statistics, _)) if self.informed && statistics.rows > 0.0 => statistics.rows,
            _ if table.row_estimate > 0 => table.row_estimate as f64,
            _ => ROWS_UNKNOWN,
        }
    }

    /// How many values an expression has.
    pub fn distinct(&self, e: &Expr) -> Option<f64> {
        Some(self.columns.get(&column_of(e)?)?.distinct.max(1.0))
    }

    /// How many combinations of values so many rows have.
    pub fn groups<'e>(&self, keys: impl Iterator<Item = &'e Expr>, rows: f64) -> Option<f64> {
        keys.map(|key| self.distinct(key)).product::<Option<f64>>().map(|groups| groups.min(rows))
    }

    pub fn knows(&self, col: ColId) -> bool {
        self.columns.contains_key(&col)
    }

    /// The part of the rows that pass all conditions. Only the values of the `own` columns are looked at.
    pub fn all<'e>(&self, conditions: impl IntoIterator<Item = &'e Expr>, own: &[ColId]) -> f64 {
        let mut part = 1.0;
        let mut ranges: BTreeMap<ColId, Bounds> = BTreeMap::new();
        for e in conditions {
            match self.comparison(e, own) {
                Some((col, op, value)) if !matches!(op, Comparison::Eq | Comparison::Ne) => {
                    let statistics = &self.columns[&col];
                    let is_upper = matches!(op, Comparison::Lt | Comparison::Le);
                    let passing = constant(value).map(|value| {
                        let below = statistics.below(value, matches!(op, Comparison::Le | Comparison::Gt));
                        if is_upper { below } else { 1.0 - statistics.null_fraction - below }
                    });
                    let bound = &mut ranges.entry(col).or_default()[usize::from(is_upper)];
                    *bound = Some(bound.flatten().into_iter().chain(passing).reduce(f64::min));
                }
                _ => part *= self.one(e, own),
            }
        }
        for (col, bounds) in ranges {
            let within = match bounds {
                [Some(Some(low)), Some(Some(high))] => low + high - (1.0 - self.columns[&col].null_fraction),
                [Some(_), Some(_)] => RANGE_UNKNOWN,
                [low, high] => low.or(high).flatten().unwrap_or(BOUND_UNKNOWN),
            };
            part *= if within > 1e-12 { within } else { RANGE_UNSEEN };
        }
        part
    }

    fn statistics(&self, e: &Expr, own: &[ColId]) -> Option<&ColumnStatistics> {
        self.columns.get(&column_of(e).filter(|c| own.contains(c))?).map(|s| &**s)
    }

    /// Of `column op value`, where the column has statistics and the value is not of the same row: the three.
    fn comparison<'e>(&self, e: &'e Expr, own: &[ColId]) -> Option<(ColId, Comparison, &'e Expr)> {
        let Kind::Compare(op, two) = &e.kind else { return None };
        [(&two[0], *op, &two[1]), (&two[1], op.flipped(), &two[0])].into_iter().find_map(
            |(key, op, value)| {
                self.statistics(key, own)?;
                (!value.refers_to(own)).then_some((column_of(key)?, op, value))
            },
        )
    }

    /// For a condition that is no bound of a column with statistics.
    fn one(&self, e: &Expr, own: &[ColId]) -> f64 {
        if self.columns.is_empty() {
            return selectivity(e);
        }
        compile::step();
        self.by_statistics(e, own).map_or_else(|| selectivity(e), |part| part.clamp(0.0, 1.0))
    }

    fn by_statistics(&self, e: &Expr, own: &[ColId]) -> Option<f64> {
        let listed = |s: &ColumnStatistics, count: usize, items: &mut dyn Iterator<Item = Option<&Datum>>| {
            if count > LIST_ITEMS_MAX {
                count as f64 * s.equal(None)
            } else {
                items.map(|d| s.equal(d)).sum()
            }
        };
        Some(match &e.kind {
            Kind::Compare(..) => {
                let (col, op, value) = self.comparison(e, own)?;
                let statistics = &self.columns[&col];
                let equal = statistics.equal(constant(value));
                if op == Comparison::Eq { equal } else { 1.0 - statistics.null_fraction - equal }
            }
            Kind::And(items) => self.all(items, own),
            Kind::Or(items) => 1.0 - items.iter().map(|e| 1.0 - self.all([e], own)).product::<f64>(),
            Kind::Not(inner) => (1.0 - self.all([&**inner], own)).max(RANGE_UNSEEN),
            Kind::IsNull(x) => self.statistics(x, own)?.null_fraction,
            Kind::Col(_) => self.statistics(e, own)?.equal(Some(&Datum::Bool(true))),
            Kind::InList(x, list) => {
                listed(self.statistics(x, own)?, list.len(), &mut list.iter().map(constant))
            }
            Kind::InSet(x, set) => {
                listed(self.statistics(x, own)?, set.values.len(), &mut set.values.iter().map(Some))
            }
            Kind::Call(f, args) if matches!(f.name(), "~~" | "!~~") => {
                let pattern = constant(args.get(1)?)?.as_str().filter(|p| !p.contains(['_', '\\']))?;
                let holds = |d: &Datum| d.as_str().is_some_and(|s| is_like(s, pattern) == (f.name() == "~~"));
                self.statistics(&args[0], own)?.matching(holds)
            }
            _ => return None,
        })
    }
}

/// What part of the rows a condition keeps, as far as one can guess.
pub(crate) fn selectivity(e: &Expr) -> f64 {
    match &e.kind {
        Kind::Compare(Comparison::Eq, _) => 0.01,
        Kind::Compare(Comparison::Ne, _) => 0.99,
        Kind::Compare(..) => 0.33,
        Kind::InList(_, list) => (0.01 * list.len() as f64).min(0.5),
        Kind::InSet(_, list) => (0.01 * list.values.len() as f64).min(0.5),
        Kind::And(items) => items.iter().map(selectivity).product(),
        Kind::Or(items) => items.iter().map(selectivity).sum::<f64>().min(0.9),
        Kind::Not(inner) => (1.0 - selectivity(inner)).max(0.05),
        Kind::IsNull(_) => 0.05,
        Kind::Const(Datum::Bool(true)) => 1.0,
        Kind::Const(_) => 0.0,
        _ => 0.5,
    }
}
