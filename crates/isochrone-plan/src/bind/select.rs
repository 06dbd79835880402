//! Binding of one SELECT. Its clauses are bound first, and then become operators in the order in which they run.

use std::collections::BTreeSet;

use isochrone_syntax::ast;
use isochrone_syntax::compile::check_list;
use isochrone_types::strings::collation::Order;
use isochrone_types::{Error, SqlState, Type};

use super::collation::Need;
use super::derivation::Derived;
use super::grouping::GroupBy;
use super::locking::not_lockable;
use super::query::{check_comparable, direction, output_column};
use super::sets::{refuse_conditional, take_needed};
use super::{Binder, BoundQuery, Scope};
use crate::expr::{ColId, Expr, Kind};
use crate::physical::window::Window;
use crate::rel::{OutCol, Rel, SetCall, SortKey};
use crate::scalar::collated::sort_key;

/// The clauses that follow WHERE. A key comes with the item of the select list that it stands for.
#[derive(Default)]
struct Clauses {
    items: Vec<(String, Expr)>,
    /// One for each item.
    collations: Vec<Option<Derived>>,
    /// Also that of a query which only has aggregates or HAVING.
    group: Option<GroupBy>,
    having: Vec<Expr>,
    windows: Vec<Window>,
    set_functions: Vec<(Vec<ColId>, SetCall)>,
    order: Vec<(SortKey, Option<usize>, Option<Order>)>,
    distinct: bool,
    distinct_on: Vec<(Expr, Option<usize>)>,
    /// What decides the equality of each key of DISTINCT ON, or with DISTINCT of each item.
    equalities: Vec<Option<Order>>,
}

impl Clauses {
    fn keys(&self) -> impl Iterator<Item = &Expr> {
        self.order.iter().map(|(key, ..)| &key.expr).chain(self.distinct_on.iter().map(|(key, _)| key))
    }

    fn check_lockable(&self, s: &ast::Select, lock: &ast::LockingClause) -> Result<(), Error> {
        let obstacles = [
            (s.distinct.is_some(), "DISTINCT clause"),
            (!s.group_by.is_empty() || s.having.is_some(), "GROUP BY clause"),
            (self.group.is_some(), "aggregate functions"),
            (!self.windows.is_empty(), "window functions"),
            (!self.set_functions.is_empty(), "set-returning functions in the target list"),
        ];
        match obstacles.iter().find(|(is_there, _)| *is_there) {
            Some((_, what)) => Err(not_lockable(lock.strength, &format!("is not allowed with {what}"))),
            None => Ok(()),
        }
    }
}

/// The select list as a projection.
struct Output {
    /// The columns of its input. An item that is one of them keeps its id.
    inside: BTreeSet<ColId>,
    exprs: Vec<(ColId, Expr)>,
    out: Vec<OutCol>,
}

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        s: &ast::Select,
        around: &ast::Query,
        keep_unknown: bool,
    ) -> Result<BoundQuery, Error> {
        if let Some(into) = &s.into {
            return Err(self.at(Error::syntax("SELECT ... INTO is not allowed here"), into.name.span));
        }
        // The session sets the time for a client's statement.
        if s.as_of.is_some()
            && (self.is_defining()
                || self.is_in_view()
                || self.catalog.variables().is_some()
                || self.catalog.past(None).is_some())
        {
            return Err(Error::unsupported("AS OF SYSTEM TIME in a stored definition"));
        }
        let joins = self.joins;
        self.scopes.push(Scope::default());
        let result = self.select_in_scope(s, around, keep_unknown);
        self.scopes.pop();
        self.joins = joins;
        result
    }

    fn select_in_scope(
        &mut self,
        s: &ast::Select,
        around: &ast::Query,
        keep_unknown: bool,
    ) -> Result<BoundQuery, Error> {
        let (mut rel, mut entries) = self.bind_from(&s.from)?;
        if !s.group_by.is_empty() {
            rel = self.separate_twins(rel, &mut entries);
        }
        let own: Vec<ColId> = entries.iter().map(|e| e.col).collect();
        self.scope().entries = entries;
        self.scope().has_from = !s.from.is_empty();
        self.scope().has_grouping_sets = s.group_by.iter().any(|g| !matches!(g, ast::Grouping::Expr(_)));
        let mut predicates = Vec::new();
        if let Some(filter) = &s.filter {
            self.scope().no_aggregates = Some("WHERE");
            self.condition(filter, "WHERE")?.into_conjuncts(&mut predicates);
            self.scope().no_aggregates = None;
        }
        if !predicates.is_empty() {
            rel = Rel::Filter { input: Box::new(rel), predicates };
        }
        let mut clauses = self.clauses(s, &around.order_by, keep_unknown)?;
        around.locks.first().map_or(Ok(()), |lock| clauses.check_lockable(s, lock))?;
        rel = self.groups_and_windows(rel, &mut clauses, &own)?;
        if s.distinct.is_some() || around.locks.is_empty() && clauses.keys().any(Expr::is_volatile) {
            let BoundQuery { rel, out } = self.project_then_sort(rel, clauses)?;
            return Ok(BoundQuery { rel: self.limits(rel, around, &own)?, out });
        }
        rel = self.expand_sets(rel, clauses.set_functions)?;
        let Output { inside, mut exprs, out } = self.output(&rel, &clauses.items, &clauses.collations);
        if !clauses.order.is_empty() {
            let keys = clauses
                .order
                .into_iter()
                .map(|(key, _, order)| SortKey { expr: sort_key(key.expr, order.as_ref()), ..key });
            rel = Rel::Sort { input: Box::new(rel), keys: keys.collect() };
        }
        if !around.locks.is_empty() {
            rel = self.lock_rows(rel, &around.locks)?;
            self.restrict_locks(&mut rel)?;
        }
        rel = self.limits(rel, around, &own)?;
        if around.offset.is_some() {
            rel.compute_for_skipped_rows(&mut exprs, |col| self.cols[col as usize].ty);
        }
        if out.iter().any(|o| !inside.contains(&o.col)) {
            rel = Rel::Project { input: Box::new(rel), exprs };
        }
        Ok(BoundQuery { rel, out })
    }

    fn clauses(
        &mut self,
        s: &ast::Select,
        order: &[ast::SortKey],
        keep_unknown: bool,
    ) -> Result<Clauses, Error> {
        let mut c =
            Clauses { distinct: s.distinct.as_ref().is_some_and(Vec::is_empty), ..Clauses::default() };
        if let Some(having) = &s.having {
            self.condition(having, "HAVING")?.into_conjuncts(&mut c.having);
        }
        self.scope().set_functions_allowed = true;
        self.window_clause(&s.windows)?;
        c.items = self.collated_items(&s.items, keep_unknown, &mut c.collations)?;
        c.group = self.group_by(s, &mut c.items, &c.collations)?;
        check_list(order.len())?;
        for key in order {
            let (desc, nulls_first) = direction(key)?;
            let (expr, item, collation) = self.key(&key.expr, &c, "ORDER BY")?;
            let order = self.sort_order(key, &expr, collation.as_ref())?;
            c.order.push((SortKey { expr, desc, nulls_first }, item, order));
        }
        for key in s.distinct.iter().flatten() {
            let (expr, item, collation) = self.key(key, &c, "DISTINCT ON")?;
            c.equalities.push(self.order(collation.as_ref(), expr.ty, Need::Equality)?);
            c.distinct_on.push((expr, item));
        }
        for ((_, item), collation) in c.items.iter().zip(&c.collations).filter(|_| c.distinct) {
            let ty = if item.ty == Type::Unknown { Type::Text } else { item.ty };
            c.equalities.push(self.order(collation.as_ref(), ty, Need::Equality)?);
        }
        let (values, grouped) = (c.items.iter().map(|(_, e)| e), c.group.iter().flat_map(|g| &g.keys));
        grouped.chain(values.clone().filter(|_| c.distinct)).try_for_each(|e| check_comparable(e.ty))?;
        let scope = self.scope();
        (c.set_functions, c.windows) = (std::mem::take(&mut scope.set_functions), scope.windows.take());
        refuse_conditional(&c.set_functions, values)?;
        if s.having.is_some() || !scope.aggregates.is_empty() || !scope.groupings.is_empty() {
            c.group.get_or_insert_default();
        }
        Ok(c)
    }

    /// A key of ORDER BY or DISTINCT ON, the item that it names or repeats, and its collation.
    fn key(
        &mut self,
        e: &ast::Expr,
        Clauses { items, collations, .. }: &Clauses,
        clause: &str,
    ) -> Result<(Expr, Option<usize>, Option<Derived>), Error> {
        let named = output_column(e, items, clause).map_err(|error| self.at(error, e.span))?;
        let (key, collation) = match named {
            Some(at) => (Ok(items[at].1.clone()), collations[at].clone()),
            None => self.with_collation(|b| b.expr(e).and_then(|key| b.known(key))),
        };
        let key = key?;
        check_comparable(key.ty).map_err(|error| self.at(error, e.span))?;
        // Equal items are one key, unless each has a value of its own.
        let first = items.iter().position(|(_, item)| item.is_written_like(&key));
        let item = if key.is_volatile() { named.or(first) } else { first.or(named) };
        Ok((key, item, collation))
    }

    /// Adds the grouping and the windows, with the sets that they need. `own` are the columns of FROM.
    fn groups_and_windows(&mut self, mut rel: Rel, c: &mut Clauses, own: &[ColId]) -> Result<Rel, Error> {
        if let Some(group) = c.group.take() {
            let early = take_needed(&mut c.set_functions, group.keys.iter());
            let local = own.iter().chain(early.iter().flat_map(|(cols, _)| cols)).copied().collect();
            rel = self.expand_sets(rel, early)?;
            let mut above = Vec::from_iter(&mut c.having);
            above.extend(c.distinct_on.iter_mut().map(|(e, _)| e));
            above.extend(c.items.iter_mut().map(|(_, e)| e));
            above.extend(c.order.iter_mut().map(|(k, ..)| &mut k.expr));
            above.extend(c.windows.iter_mut().flat_map(|w| w.exprs_mut()));
            above.extend(c.set_functions.iter_mut().flat_map(|(_, call)| &mut call.args));
            rel = self.group(rel, group, above, &local)?;
            if !c.having.is_empty() {
                rel = Rel::Filter { input: Box::new(rel), predicates: std::mem::take(&mut c.having) };
            }
        }
        let early = take_needed(&mut c.set_functions, c.windows.iter().flat_map(|w| w.exprs()));
        rel = self.expand_sets(rel, early)?;
        for window in c.windows.drain(..) {
            rel = Rel::Window { input: Box::new(rel), window: Box::new(window) };
        }
        Ok(rel)
    }

    fn output(&mut self, input: &Rel, items: &[(String, Expr)], collations: &[Option<Derived>]) -> Output {
        let mut output =
            Output { inside: input.output().into_iter().collect(), exprs: Vec::new(), out: Vec::new() };
        for ((name, e), collation) in items.iter().zip(collations) {
            let col = self.output_col(&mut output, name, e.clone(), collation.clone());
            output.out.push(OutCol { name: name.clone(), col, ty: e.ty });
        }
        output
    }

    fn output_col(&mut self, output: &mut Output, name: &str, e: Expr, collation: Option<Derived>) -> ColId {
        let col = match e.kind {
            Kind::Col(col) if output.inside.contains(&col) && self.collations.of_output(col) == collation => {
                col
            }
            _ => self.col_for(name, &e),
        };
        self.collations.set_column(col, collation);
        if !output.exprs.iter().any(|(other, _)| *other == col) {
            output.exprs.push((col, e));
        }
        col
    }

    /// The column for a key, which is added if the projection lacks it.
    fn key_col(&mut self, output: &mut Output, key: Expr, item: Option<usize>) -> ColId {
        let same = || output.exprs.iter().find(|(_, e)| e.is_written_like(&key)).map(|(col, _)| *col);
        let known = item.map(|at| output.out[at].col).or_else(same);
        let collation = self.collations.implied(&key);
        known.unwrap_or_else(|| self.output_col(output, "?column?", key, collation))
    }

    /// For DISTINCT and for volatile keys, which must have the very values that are returned.
    fn project_then_sort(&mut self, mut rel: Rel, mut c: Clauses) -> Result<BoundQuery, Error> {
        // As in PostgreSQL, sets that no key needs are made after a sorted DISTINCT ON.
        let set_cols = Vec::from_iter(c.set_functions.iter().flat_map(|(cols, _)| cols).copied());
        if c.distinct_on.is_empty() || c.order.is_empty() || c.keys().any(|key| key.refers_to(&set_cols)) {
            rel = self.expand_sets(rel, std::mem::take(&mut c.set_functions))?;
        }
        let (mut output, mut keys) = (self.output(&rel, &c.items, &c.collations), Vec::new());
        for (key, item, order) in c.order {
            let (ty, col) = (key.expr.ty, self.key_col(&mut output, key.expr, item));
            if c.distinct && !output.out.iter().any(|o| o.col == col) {
                let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
            }
            keys.push(SortKey { expr: sort_key(Expr::col(col, ty), order.as_ref()), ..key });
        }
        let mut on =
            Vec::from_iter(c.distinct_on.into_iter().map(|(e, item)| self.key_col(&mut output, e, item)));
        let mut leading = keys.iter().take(BTreeSet::from_iter(&on).len());
        if !leading.all(|key| key.expr.refers_to(&on)) {
            let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        let (Output { inside, mut exprs, out }, mut late) = (output, Vec::new());
        if !c.set_functions.is_empty() {
            let is_key = |col| on.contains(&col) || keys.iter().any(|key| key.expr.refers_to(&[col]));
            exprs.retain(|(col, _)| !inside.contains(col));
            late.extend(exprs.extract_if(.., |(col, _)| !is_key(*col)));
            exprs.extend(self.passed_on(&rel));
        }
        rel = Rel::Project { input: Box::new(rel), exprs };
        if c.distinct {
            let mut on: Vec<ColId> = out.iter().map(|o| o.col).collect();
            rel = self.with_key_columns(rel, &mut on, &c.equalities);
            on.dedup();
            rel = Rel::Distinct { input: Box::new(rel), on };
        } else {
            rel = self.with_key_columns(rel, &mut on, &c.equalities);
        }
        if !keys.is_empty() {
            rel = Rel::Sort { input: Box::new(rel), keys };
        }
        if !on.is_empty() {
            rel = Rel::Distinct { input: Box::new(rel), on };
        }
        if !c.set_functions.is_empty() {
            late.extend(self.passed_on(&rel));
            rel = Rel::Project { input: Box::new(self.expand_sets(rel, c.set_functions)?), exprs: late };
        }
        Ok(BoundQuery { rel, out })
    }
}
