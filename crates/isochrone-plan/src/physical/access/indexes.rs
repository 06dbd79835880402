//! The indexes of a table in terms of a statement's columns, and the orders that they give.

use std::rc::Rc;
use std::sync::Arc;

use isochrone_catalog::descriptor::{IndexDescriptor, IndexState, TableDescriptor};
use isochrone_catalog::rows::key_loses;
use isochrone_types::strings::collation::Order;

use super::terms::Term;
use crate::bind::formula::{Formula, Yields};
use crate::expr::{ColId, Expr};
use crate::physical::build::Planner;
use crate::physical::implies::normal;
use crate::rel::{Rel, SortKey};
use crate::rules::conditions::simplify;
use crate::rules::outer_joins::rejects_nulls;
use crate::scalar::collated::{Collated, sort_key};
use crate::table::never_null;

/// A table as the planner meets it.
#[derive(Clone)]
pub(crate) struct TableRef {
    pub table: Arc<TableDescriptor>,
    pub cols: Vec<ColId>,
    pub alias: Arc<str>,
    /// Those that can be read, the primary key first.
    pub indexes: Rc<[Index]>,
}

/// See [`TableRef::region_inputs`].
pub(super) type RegionInput<'e> = (usize, &'e Expr, &'e Expr);

/// A column of an index.
pub(super) struct Key {
    pub expr: Expr,
    pub desc: bool,
    pub is_nullable: bool,
    /// It was declared for LIKE, or reading all of it costs no more than reading the table.
    pub is_for_patterns: bool,
    /// An opaque row id. Its encoding has no end, so it can only be looked up as the whole key of a row.
    pub is_opaque: bool,
}

pub(crate) struct Index {
    /// 0: the primary key; n: the n-th secondary index.
    pub(super) number: usize,
    /// Its own columns, and in a secondary index those of the primary key.
    pub(super) keys: Vec<Key>,
    pub(super) own_keys: usize,
    pub(super) is_unique: bool,
    pub(super) is_inverted: bool,
    /// Its entries have all columns that are used.
    pub(super) is_covering: bool,
    pub(super) predicate: Option<Expr>,
    /// Of the primary key: see [`crate::regions::formula`].
    pub(super) region_formula: Option<Formula>,
}

/// How an index is read to give the first keys of an order.
#[derive(Clone, Copy, Default)]
pub(super) struct Direction {
    pub keys: usize,
    pub reverse: bool,
    pub swaps_nulls: bool,
}

impl Index {
    /// The columns that spans can speak of. The entries of a unique index do not end with the primary key.
    pub(super) fn searched(&self) -> &[Key] {
        if self.is_unique { &self.keys[..self.own_keys] } else { &self.keys }
    }

    /// `open`: the column whose NULLs can be read apart from its values, if there is one.
    pub(super) fn direction(
        &self,
        t: &TableRef,
        conditions: &[&Expr],
        order: &[SortKey],
        open: Option<usize>,
    ) -> Direction {
        let has_values = |key: &Key| {
            let rejects = |e: &Expr| match key.expr.as_column() {
                Some(col) => rejects_nulls(e, &[col]),
                None => Term::of(e, &key.expr, &t.cols).is_some_and(|term| !term.admits_null()),
            };
            !key.is_nullable || conditions.iter().any(|e| rejects(e))
        };
        let (mut direction, mut reverse, mut at) = (Direction::default(), None, 0);
        for (n, wanted) in order.iter().enumerate() {
            let is_settled =
                |e: &Expr| t.is_fixed(e, conditions) || order[..n].iter().any(|k| k.expr.is_same(e));
            at += self.keys[at..].iter().take_while(|key| is_settled(&key.expr)).count();
            let is_one_row = at == self.keys.len()
                || self.is_unique && at >= self.own_keys && self.searched().iter().all(has_values);
            if !is_one_row && !is_settled(&wanted.expr) {
                let key = &self.keys[at];
                let backward = key.desc != wanted.desc;
                // NULLs are stored as the largest values.
                let swaps = wanted.nulls_first != wanted.desc && !has_values(key);
                if !key.expr.is_same(&wanted.expr) || reverse == Some(!backward) || swaps && open != Some(at)
                {
                    break;
                }
                reverse = Some(backward);
                direction.swaps_nulls |= swaps;
            }
            direction.keys += 1;
        }
        Direction { reverse: reverse.unwrap_or(false), ..direction }
    }
}

/// What the entries of an index hold for its n-th key, which has this value.
fn as_stored(value: Expr, index: &IndexDescriptor, n: usize) -> Expr {
    let key = sort_key(value, index.collator(n).cloned().map(Order::Text).as_ref());
    // Rows can still be read by an outdated primary key, but no condition or order may match it (CLV1).
    let (is_hidden, ty) = (index.is_outdated() && index.collator(n).is_some(), key.ty);
    if is_hidden { Collated::Unkeyed.of(key, ty) } else { key }
}

impl TableRef {
    /// Is an expression among the keys of an index that has an order?
    pub(crate) fn has_ordered_key(&self, e: &Expr) -> bool {
        let ordered = self.indexes.iter().filter(|index| !index.is_inverted);
        ordered.flat_map(|index| &index.keys).any(|key| key.expr.is_same(e))
    }

    /// Has an expression one value in all rows that meet the conditions?
    pub(super) fn is_fixed(&self, e: &Expr, conditions: &[&Expr]) -> bool {
        e.is_row_constant()
            || conditions.iter().any(|p| Term::of(p, e, &self.cols).is_some_and(Term::is_single))
            || self.table.is_by_row()
                && e.is_same(&self.indexes[0].keys[0].expr)
                && self.region_inputs(conditions).is_some()
    }

    /// If the conditions decide a generated region column: its inputs by position, each with its condition
    /// and its value.
    pub(super) fn region_inputs<'e>(&self, conditions: &[&'e Expr]) -> Option<Vec<RegionInput<'e>>> {
        let input = |at: usize| {
            let column = Expr::col(self.cols[at], self.table.columns[at].ty);
            conditions.iter().find_map(|e| match Term::of(e, &column, &self.cols)? {
                Term::Equal(value) => Some((at, *e, value)),
                _ => None,
            })
        };
        self.indexes[0].region_formula.as_ref()?.reads().into_iter().map(input).collect()
    }
}

impl Planner<'_, '_> {
    /// `None` if the tree is no single table.
    pub(crate) fn table_ref(&mut self, rel: &Rel) -> Option<TableRef> {
        let Rel::Table { table, cols, alias } = rel else { return None };
        let id = *cols.first().filter(|_| !crate::hierarchy::is_hierarchy(table))?;
        if !self.indexes.contains_key(&id) {
            let all = std::iter::once(&table.primary).chain(&table.indexes).enumerate();
            let public =
                all.filter(|(n, index)| *n == 0 || index.state == IndexState::Public && !index.is_outdated());
            let indexes = public.filter_map(|(n, index)| self.index(table, cols, n, index)).collect();
            self.indexes.insert(id, indexes);
        }
        Some(TableRef {
            table: table.clone(),
            cols: cols.clone(),
            alias: alias.clone(),
            indexes: self.indexes[&id].clone(),
        })
    }

    /// `None`: its expressions cannot be matched.
    fn index(
        &mut self,
        table: &Arc<TableDescriptor>,
        cols: &[ColId],
        number: usize,
        index: &IndexDescriptor,
    ) -> Option<Index> {
        let catalog = self.binder.catalog;
        let bind = |text: &str, yields| Formula::fixed(catalog, table, text, yields).ok()?.over(cols);
        let mut keys = Vec::new();
        let suffix = table.primary.columns.iter().filter(|_| number != 0);
        for (n, (id, desc)) in index.columns.iter().chain(suffix).enumerate() {
            let (expr, is_nullable) = match (index.expression(n), table.position(*id)) {
                (Some((text, ty)), _) => {
                    let expr = bind(text, Yields::Any(*ty))?;
                    self.estimates.note_key(table, index.id, n, &expr);
                    (expr, true)
                }
                (None, at) => (Expr::col(cols[at?], table.columns[at?].ty), !never_null(table, at?)),
            };
            let expr = match n.checked_sub(index.columns.len()) {
                Some(n) => as_stored(expr, &table.primary, n),
                None => as_stored(expr, index, n),
            };
            let is_for_patterns =
                number == 0 || index.class(n).is_some_and(|class| class.ends_with("_pattern_ops"));
            let is_opaque = table.primary.is_opaque() && *id == table.primary.columns[0].0;
            keys.push(Key { expr, desc: *desc, is_nullable, is_for_patterns, is_opaque });
        }
        let predicate = match &index.predicate {
            Some(text) => {
                Some(normal(Expr::and(simplify(vec![bind(text, Yields::Condition)?], &self.estimates))))
            }
            None => None,
        };
        let has = |id: u32| index.holds_column(id) || table.primary.holds_column(id);
        let mut used = cols.iter().zip(&table.columns).filter(|(c, _)| self.used.contains(c));
        Some(Index {
            number,
            keys,
            own_keys: index.columns.len(),
            is_unique: number == 0 || index.is_always_unique(),
            is_inverted: !index.method.is_ordered(),
            is_covering: number != 0
                && index.method.is_ordered()
                && used.all(|(_, c)| has(c.id) && !key_loses(c.ty) || index.stores(c.id)),
            predicate,
            region_formula: (number == 0).then(|| crate::regions::formula(table, catalog)).flatten(),
        })
    }
}
