//! Proves from a table's constraints what all its rows satisfy, so that DDL need not read them.
//!
//! A yes is certain. After a no, the caller reads the rows.
//!
//! A check also passes when it is NULL. So each comparison, in checks and in bounds alike, becomes "the
//! operand is NULL, or it compares so", which is never NULL itself.

use std::sync::Arc;

use isochrone_catalog::descriptor::{PartitionBound, RangeValue, TableDescriptor};
use isochrone_catalog::hierarchy::PartitionMap;
use isochrone_catalog::relation::CatalogView;
use isochrone_types::{Datum, Type};

use super::routing::Router;
use crate::bind::formula::{Formula, Yields};
use crate::expr::{ColId, Comparison, Expr, Kind, QuantOp};
use crate::physical::implies::{implies, normal};

/// The levels of AND, OR and NOT in a check, and the parts of a range's end, that a proof looks at.
const DEPTH_MAX: usize = 4;

/// What NOT NULL and the valid checks of one table say of the rows that it stores.
pub struct Guarantees<'a> {
    view: &'a dyn CatalogView,
    table: &'a Arc<TableDescriptor>,
    /// The position of a column is its id in the facts.
    cols: Vec<ColId>,
    facts: Vec<Expr>,
}

impl<'a> Guarantees<'a> {
    /// Binds the table's checks.
    pub fn of(view: &'a dyn CatalogView, table: &'a Arc<TableDescriptor>) -> Guarantees<'a> {
        let cols = Vec::from_iter(0..table.columns.len() as ColId);
        let required = table.columns.iter().zip(&cols).filter(|(column, _)| column.not_null);
        let mut facts = Vec::from_iter(required.map(|(column, col)| not_null(&Expr::col(*col, column.ty))));
        for check in table.checks.iter().filter(|check| !check.not_valid) {
            if let Ok(formula) = Formula::fixed(view, table, &check.expr, Yields::Condition)
                && formula.immutable
                && !formula.settings_dependent
                && let Some(condition) = formula.over(&cols)
            {
                fact(&normal(condition), false, DEPTH_MAX).into_conjuncts(&mut facts);
            }
        }
        Guarantees { view, table, cols, facts }
    }

    /// Whether no row has a NULL at this position.
    pub fn exclude_null(&self, at: usize) -> bool {
        implies(&self.facts, &not_null(&Expr::col(self.cols[at], self.table.columns[at].ty)))
    }

    /// Whether the bound of a partition takes all rows. The bounds of its ancestors do not count.
    pub fn fit(&self, partition: &TableDescriptor) -> bool {
        self.prove(partition, |key, bound| match bound {
            PartitionBound::Default => {
                let siblings = self.view.names()?.snapshot.children(partition.partition_of()?);
                let others = siblings.filter(|sibling| sibling.oid != partition.oid);
                let each = others.map(|other| key.outside(other.inheritance.bound.as_deref()?));
                each.collect::<Option<_>>().map(Expr::and)
            }
            bound => key.inside(bound),
        })
    }

    /// Whether the bound of a partition takes none of the rows.
    pub fn avoid(&self, partition: &TableDescriptor) -> bool {
        self.prove(partition, |key, bound| key.outside(bound))
    }

    fn prove(
        &self,
        partition: &TableDescriptor,
        goal: impl Fn(&Key, &PartitionBound) -> Option<Expr>,
    ) -> bool {
        let goal = || {
            let parent = self.view.names()?.snapshot.partition_parent(partition)?;
            let router = Router::new(self.view, parent, self.table).ok()?;
            let parts = router.exprs(&self.cols).into_iter().map(|part| part.map(normal));
            let parts = parts.map(|part| part.filter(|part| !part.ty.is_row())).collect::<Option<_>>()?;
            goal(&Key { parts, map: router.map }, partition.inheritance.bound.as_deref()?)
        };
        goal().is_some_and(|goal| implies(&self.facts, &goal))
    }
}

/// A partition key over the table's columns. Its conditions are `None` where they cannot be written.
struct Key {
    parts: Vec<Expr>,
    map: Arc<PartitionMap>,
}

impl Key {
    /// Whether the bound compares values as conditions without a collation do.
    fn is_comparable(&self, bound: &PartitionBound) -> bool {
        match bound {
            PartitionBound::List(_) => self.map.nondeterministic(0).is_none(),
            _ => self.map.collators.iter().all(Option::is_none),
        }
    }

    fn inside(&self, bound: &PartitionBound) -> Option<Expr> {
        let mut all = Vec::from_iter(self.parts.iter().map(not_null));
        match bound {
            PartitionBound::Hash { modulus: 1, .. } => all.clear(),
            _ if !self.is_comparable(bound) => return None,
            PartitionBound::List(values) => {
                all.retain(|_| !values.iter().any(Datum::is_null));
                all.push(among(&self.parts[0], values));
            }
            PartitionBound::Range { from, to } => {
                all.extend([self.beside(Comparison::Ge, from, 0), self.beside(Comparison::Lt, to, 0)]);
            }
            PartitionBound::Hash { .. } | PartitionBound::Default => return None,
        }
        Some(Expr::and(all))
    }

    fn outside(&self, bound: &PartitionBound) -> Option<Expr> {
        match bound {
            _ if !self.is_comparable(bound) => None,
            PartitionBound::List(values) => {
                let (part, ops) = (&self.parts[0], [Comparison::Ne, Comparison::Lt, Comparison::Gt]);
                let differs = |value: &Datum| match value {
                    Datum::Null => not_null(part),
                    _ => any(ops.map(|op| compares(part, op, value))),
                };
                Some(Expr::and(values.iter().map(differs).collect()))
            }
            PartitionBound::Range { from, to } => {
                let sides = [self.beside(Comparison::Lt, from, 0), self.beside(Comparison::Ge, to, 0)];
                Some(any(self.parts.iter().map(is_null).chain(sides)))
            }
            PartitionBound::Hash { .. } | PartitionBound::Default => None,
        }
    }

    /// The key, from the part `n` on, is below (`Lt`) or not below (`Ge`) the end of a range.
    fn beside(&self, op: Comparison, end: &[RangeValue], n: usize) -> Expr {
        let (part, is_below) = (&self.parts[n], op == Comparison::Lt);
        match &end[n] {
            _ if n == DEPTH_MAX => Expr::bool(false),
            RangeValue::Min => Expr::bool(!is_below),
            RangeValue::Max => Expr::bool(is_below),
            RangeValue::Value(value) if n + 1 == end.len() => compares(part, op, value),
            RangeValue::Value(value) => {
                let (wide, strict) = if is_below { (Comparison::Le, op) } else { (op, Comparison::Gt) };
                let decides = any([compares(part, strict, value), self.beside(op, end, n + 1)]);
                Expr::and(vec![compares(part, wide, value), decides])
            }
        }
    }
}

/// What is true of a row for which a condition, or its negation, is not false.
fn fact(condition: &Expr, is_negated: bool, depth: usize) -> Expr {
    let constant = |e: &Expr| match &e.kind {
        Kind::Const(value) => Some(value.clone()),
        _ => None,
    };
    let listed = |operand: &Expr, values: Option<Vec<Datum>>, is_excluded: bool| match values {
        Some(values) if values.iter().any(Datum::is_null) => Expr::bool(true),
        Some(values) if is_excluded => {
            Expr::and(values.iter().map(|value| compares(operand, Comparison::Ne, value)).collect())
        }
        Some(values) => among(operand, &values),
        None => Expr::bool(true),
    };
    match &condition.kind {
        // For a row value, IS NULL asks about its fields.
        Kind::IsNull(operand) if !operand.ty.is_row() => is_null(operand).negated(is_negated),
        Kind::Not(inner) if matches!(inner.kind, Kind::IsNull(_)) => fact(inner, !is_negated, depth),
        Kind::Not(inner) if depth > 0 => fact(inner, !is_negated, depth - 1),
        Kind::And(items) | Kind::Or(items) if depth > 0 => {
            let facts = items.iter().map(|item| fact(item, is_negated, depth - 1));
            if matches!(condition.kind, Kind::Or(_)) != is_negated {
                return any(facts);
            }
            let mut all = Vec::new();
            facts.for_each(|fact| fact.into_conjuncts(&mut all));
            Expr::and(all)
        }
        Kind::Compare(op, two) if let Some(value) = constant(&two[1]).filter(|value| !value.is_null()) => {
            compares(&two[0], if is_negated { op.negated() } else { *op }, &value)
        }
        Kind::Col(_) => compares(condition, Comparison::Eq, &Datum::Bool(!is_negated)),
        Kind::InList(operand, list) => listed(operand, list.iter().map(constant).collect(), is_negated),
        Kind::InSet(operand, set) if !set.has_null => {
            listed(operand, Some(set.values.iter().cloned().collect()), is_negated)
        }
        Kind::Quantified(QuantOp::Compare(Comparison::Ne), true, two)
            if let Kind::Const(Datum::Array(array)) = &two[1].kind =>
        {
            listed(&two[0], Some(array.items.to_vec()), !is_negated)
        }
        _ => Expr::bool(true),
    }
}

fn any(items: impl IntoIterator<Item = Expr>) -> Expr {
    Expr::new(Kind::Or(items.into_iter().collect()), Type::Bool)
}

/// The test has one form, however the operand was converted.
fn is_null(operand: &Expr) -> Expr {
    operand
        .as_column()
        .map_or_else(|| operand.uncast().clone(), |col| Expr::col(col, Type::Unknown))
        .null_test()
}

fn not_null(operand: &Expr) -> Expr {
    is_null(operand).negated(true)
}

fn compares(operand: &Expr, op: Comparison, value: &Datum) -> Expr {
    let two = Box::new([operand.clone(), Expr::constant(value.clone(), operand.ty)]);
    any([is_null(operand), Expr::new(Kind::Compare(op, two), Type::Bool)])
}

fn among(operand: &Expr, values: &[Datum]) -> Expr {
    let list = values.iter().filter(|value| !value.is_null()).map(|v| Expr::constant(v.clone(), operand.ty));
    any([is_null(operand), Expr::new(Kind::InList(Box::new(operand.clone()), list.collect()), Type::Bool)])
}
