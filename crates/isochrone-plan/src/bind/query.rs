//! Binding of queries: SELECT, VALUES, ordering, limits.

use std::collections::BTreeSet;

use isochrone_syntax::ast::{self, Direction, ExprKind, Literal, LockWait, QueryBody};
use isochrone_syntax::compile::check_list;
use isochrone_types::cast::can_cast;
use isochrone_types::{Error, SqlState, Type, common_type};

use super::locking::not_lockable;
use super::{Binder, BoundQuery, Entry, Scope};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{OutCol, Rel, SortKey};

/// Descending? NULLs first?
pub(crate) fn direction(o: &ast::SortKey) -> Result<(bool, bool), Error> {
    let desc = match &o.direction {
        Direction::Ascending => false,
        Direction::Descending => true,
        Direction::Using(op) => match &*op.symbol {
            "<" | "~<~" => false,
            ">" | "~>~" => true,
            other => return Err(Error::unsupported(format!("ORDER BY USING {other}"))),
        },
    };
    Ok((desc, o.nulls_first.unwrap_or(desc)))
}

/// 42883 for a type whose values cannot be sorted or told apart.
pub(super) fn check_comparable(ty: Type) -> Result<(), Error> {
    let element = ty.element().unwrap_or(ty);
    if element.is_integer()
        || element == Type::Text
        || isochrone_types::resolve_operator("=", Some(&element), &element).is_ok()
    {
        return Ok(());
    }
    Err(Error::new(
        SqlState::UNDEFINED_FUNCTION,
        format!("could not identify an equality operator for type {}", ty.base_sql_name()),
    ))
}

/// The place among so many output columns that a constant in ORDER BY or GROUP BY stands for.
pub(super) fn position(e: &ast::Expr, columns: usize, clause: &str) -> Result<Option<usize>, Error> {
    let number = match &e.kind {
        ExprKind::Literal(Literal::Number(n)) => n.as_str(),
        ExprKind::Literal(_) => "",
        _ => return Ok(None),
    };
    match number.parse::<i32>() {
        Ok(n @ 1..) if n as usize <= columns => Ok(Some(n as usize - 1)),
        Ok(n) => Err(Error::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!("{clause} position {n} is not in select list"),
        )),
        Err(_) => Err(Error::syntax(format!("non-integer constant in {clause}"))),
    }
}

impl Binder<'_> {
    /// Binds a query. With `keep_unknown`, columns of untyped literals stay `unknown`: the caller gives them a type.
    pub fn query(&mut self, q: &ast::Query, keep_unknown: bool) -> Result<BoundQuery, Error> {
        self.query_of(q, keep_unknown, None)
    }

    /// As [`Binder::query`]; `recursive` is its own place among the WITH queries in sight, if it is a UNION that may read itself.
    pub(super) fn query_of(
        &mut self,
        q: &ast::Query,
        keep_unknown: bool,
        recursive: Option<(usize, &ast::Cte)>,
    ) -> Result<BoundQuery, Error> {
        if let Some(stored) = &self.stored {
            let message = format!("cannot use subquery in {}", stored.singular());
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let visible = self.cte_scope.len();
        self.with_clause(q.with.as_ref())?;
        let mut result = match (&q.body, recursive) {
            (QueryBody::Select(select), _) => self.select(select, q, keep_unknown),
            (QueryBody::Values(rows), _) => self.values(rows, keep_unknown),
            (QueryBody::Nested(inner), _) => self.query(inner, keep_unknown),
            (QueryBody::SetOperation { .. }, Some((place, cte))) => self.recursive_union(q, place, cte),
            (QueryBody::SetOperation { .. }, None) => self.set_operations(q),
        };
        if !matches!(q.body, QueryBody::Select(_)) {
            result = result.and_then(|query| self.ordered(query, q));
        }
        self.cte_scope.truncate(visible);
        result
    }

    /// ORDER BY and LIMIT of what is no SELECT.
    fn ordered(&mut self, query: BoundQuery, around: &ast::Query) -> Result<BoundQuery, Error> {
        if let Some(lock) = around.locks.first() {
            let text = match around.body {
                QueryBody::Values(_) => "cannot be applied to VALUES",
                _ => "is not allowed with UNION/INTERSECT/EXCEPT",
            };
            return Err(not_lockable(lock.strength, text));
        }
        // ORDER BY sees the output columns only.
        let BoundQuery { mut rel, out } = query;
        let mut keys = Vec::new();
        for o in &around.order_by {
            let (desc, nulls_first) = direction(o)?;
            let expr = match self.order_target(&o.expr, &out)? {
                Some(i) => Expr::col(out[i].col, out[i].ty),
                None => {
                    let entries = out.iter().map(|o| Entry::derived(None, &o.name, o.col)).collect();
                    self.scopes.push(Scope { entries, no_aggregates: Some("ORDER BY"), ..Scope::default() });
                    let key = self.expr(&o.expr).and_then(|e| self.known(e));
                    self.scopes.pop();
                    if key.is_ok() && !matches!(around.body, QueryBody::Values(_)) {
                        return Err(Error::new(
                            SqlState::FEATURE_NOT_SUPPORTED,
                            "invalid UNION/INTERSECT/EXCEPT ORDER BY clause",
                        )
                        .with_detail("Only result column names can be used, not expressions or functions."));
                    }
                    key?
                }
            };
            check_comparable(expr.ty)?;
            self.check_order([&expr])?;
            keys.push(SortKey { expr, desc, nulls_first });
        }
        if !keys.is_empty() {
            rel = Rel::Sort { input: Box::new(rel), keys };
        }
        rel = self.limits(rel, around, &[])?;
        Ok(BoundQuery { rel, out })
    }

    /// The output column that an ORDER BY item names, by number or name.
    fn order_target(&self, e: &ast::Expr, out: &[OutCol]) -> Result<Option<usize>, Error> {
        match e.as_ident().map(|name| &**name) {
            Some(name) => {
                let mut found: Option<usize> = None;
                for (i, o) in out.iter().enumerate() {
                    if o.name == name {
                        if found.is_some_and(|f| out[f].col != o.col) {
                            return Err(Error::new(
                                SqlState::AMBIGUOUS_COLUMN,
                                format!("ORDER BY \"{name}\" is ambiguous"),
                            ));
                        }
                        found = found.or(Some(i));
                    }
                }
                Ok(found)
            }
            _ => position(e, out.len(), "ORDER BY"),
        }
    }

    /// LIMIT and OFFSET, which must not use the query's `own` columns.
    fn limits(&mut self, rel: Rel, around: &ast::Query, own: &[ColId]) -> Result<Rel, Error> {
        let is_null = |e: &ast::Expr| matches!(e.kind, ExprKind::Literal(Literal::Null));
        if around.with_ties && around.locks.iter().any(|lock| lock.wait == LockWait::SkipLocked) {
            return Err(Error::syntax("SKIP LOCKED and WITH TIES options cannot be used together"));
        }
        if around.with_ties && around.limit.as_ref().is_some_and(is_null) {
            let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
            return Err(Error::new(SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, message));
        }
        let mut bind = |e: Option<&ast::Expr>, clause: &'static str| -> Result<Option<Expr>, Error> {
            let Some(e) = e else { return Ok(None) };
            self.scopes.push(Scope { no_aggregates: Some(clause), ..Scope::default() });
            let bound = self.expr(e).and_then(|e| self.coerce_limit(e, clause, own));
            self.scopes.pop();
            bound.map(Some).map_err(|error| self.at(error, e.span))
        };
        let limit = bind(around.limit.as_ref().filter(|e| !is_null(e)), "LIMIT")?;
        let offset = bind(around.offset.as_ref(), "OFFSET")?;
        if limit.is_none() && offset.is_none() {
            return Ok(rel);
        }
        let mut sort = &rel;
        while let Rel::Lock { input, .. } | Rel::Distinct { input, .. } = sort {
            sort = input;
        }
        let ties = match sort {
            Rel::Sort { keys, .. } if around.with_ties => keys.iter().map(|k| k.expr.clone()).collect(),
            _ => Vec::new(),
        };
        Ok(Rel::Limit { input: Box::new(rel), limit, offset, ties })
    }

    pub(super) fn coerce_limit(&mut self, e: Expr, clause: &str, own: &[ColId]) -> Result<Expr, Error> {
        if e.refers_to(own) {
            return Err(Error::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("argument of {clause} must not contain variables"),
            ));
        }
        if e.ty != Type::Unknown && !can_cast(&e.ty, &Type::Int8, isochrone_types::CastContext::Assignment) {
            return Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("argument of {clause} must be type bigint, not type {}", e.ty.base_sql_name()),
            ));
        }
        self.cast_to(e, Type::Int8, isochrone_types::CastContext::Assignment)
    }

    fn values(&mut self, v: &[Vec<ast::Expr>], keep_unknown: bool) -> Result<BoundQuery, Error> {
        self.scopes.push(Scope { no_aggregates: Some("VALUES"), ..Scope::default() });
        let result = self.values_rows(v, keep_unknown);
        self.scopes.pop();
        result
    }

    fn values_rows(&mut self, v: &[Vec<ast::Expr>], keep_unknown: bool) -> Result<BoundQuery, Error> {
        let mut rows = v.iter().map(|row| self.row_items(row)).collect::<Result<Vec<_>, _>>()?;
        let width = rows.first().map_or(0, Vec::len);
        check_list(width)?;
        if rows.iter().any(|r| r.len() != width) {
            return Err(Error::syntax("VALUES lists must all be the same length"));
        }
        let mut types = Vec::new();
        for i in 0..width {
            let column: Vec<Type> = rows.iter().map(|r| r[i].ty).collect();
            let unknown = column.iter().all(|t| *t == Type::Unknown);
            let ty = if unknown && keep_unknown { Type::Unknown } else { common_type(&column, "VALUES")? };
            types.push(ty);
        }
        for r in &mut rows {
            for (i, e) in r.iter_mut().enumerate() {
                let taken = std::mem::replace(e, Expr::bool(false));
                *e = self.coerce(taken, types[i])?;
            }
        }
        let mut out = Vec::new();
        for (i, ty) in types.into_iter().enumerate() {
            let name = format!("column{}", i + 1);
            let col = self.new_col(&name, ty);
            out.push(OutCol { name, col, ty });
        }
        Ok(BoundQuery { rel: Rel::Values { cols: out.iter().map(|o| o.col).collect(), rows }, out })
    }

    fn select(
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
            && (self.is_defining() || self.is_in_view() || self.catalog.variables().is_some())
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

        let mut predicates = Vec::new();
        if let Some(w) = &s.filter {
            self.scope().no_aggregates = Some("WHERE");
            let e = self.condition(w, "WHERE")?;
            self.scope().no_aggregates = None;
            e.into_conjuncts(&mut predicates);
        }

        let mut having = Vec::new();
        if let Some(h) = &s.having {
            self.condition(h, "HAVING")?.into_conjuncts(&mut having);
        }
        self.scope().set_functions_allowed = true;
        self.window_clause(&s.windows)?;
        let mut items = self.select_items(&s.items, keep_unknown)?;
        let group = self.group_by(s, &items)?;
        let grouped = group.is_some() || s.having.is_some();

        // ORDER BY
        let mut order = Vec::new();
        check_list(around.order_by.len())?;
        for o in &around.order_by {
            let (desc, nulls_first) = direction(o)?;
            let names: Vec<OutCol> = items
                .iter()
                .enumerate()
                .map(|(i, (name, e))| OutCol { name: name.clone(), col: i as ColId, ty: e.ty })
                .collect();
            // The same expression twice under one name is not ambiguous.
            let target = match self.order_target(&o.expr, &names) {
                Ok(t) => t,
                Err(e) if e.sqlstate == SqlState::AMBIGUOUS_COLUMN => {
                    let same: Vec<&Expr> = match o.expr.as_ident().map(|name| &**name) {
                        Some(n) => items.iter().filter(|(name, _)| *name == n).map(|(_, e)| e).collect(),
                        _ => Vec::new(),
                    };
                    if same.windows(2).all(|w| w[0] == w[1]) {
                        items.iter().position(|(_, e)| same.first() == Some(&e))
                    } else {
                        return Err(e);
                    }
                }
                Err(e) => return Err(e),
            };
            let (expr, item) = match target {
                Some(i) => (items[i].1.clone(), Some(i)),
                None => {
                    let e = self.expr(&o.expr)?;
                    (self.known(e)?, None)
                }
            };
            self.check_order([&expr])?;
            order.push((SortKey { expr, desc, nulls_first }, item));
        }

        // DISTINCT
        let mut distinct_on = Vec::new();
        let distinct = match &s.distinct {
            None => false,
            Some(exprs) if exprs.is_empty() => true,
            Some(exprs) => {
                let names: Vec<OutCol> = items
                    .iter()
                    .enumerate()
                    .map(|(i, (name, e))| OutCol { name: name.clone(), col: i as ColId, ty: e.ty })
                    .collect();
                for e in exprs {
                    let bound = match self.order_target(e, &names)? {
                        Some(i) => items[i].1.clone(),
                        None => self.expr(e)?,
                    };
                    distinct_on.push(bound);
                }
                false
            }
        };

        let compared =
            order.iter().map(|(k, _)| &k.expr).chain(&distinct_on).chain(group.iter().flat_map(|g| &g.keys));
        compared
            .chain(items.iter().filter(|_| distinct).map(|(_, e)| e))
            .try_for_each(|e| check_comparable(e.ty))?;

        let mut set_functions = std::mem::take(&mut self.scope().set_functions);
        super::sets::refuse_conditional(&set_functions, items.iter().map(|(_, e)| e))?;
        let mut windows = self.scope().windows.take();
        let grouping = grouped || !self.scope().aggregates.is_empty() || !self.scope().groupings.is_empty();
        let locks = &around.locks;
        if let Some(lock) = locks.first() {
            let lock = lock.strength;
            if distinct || !distinct_on.is_empty() {
                return Err(not_lockable(lock, "is not allowed with DISTINCT clause"));
            }
            if grouped {
                return Err(not_lockable(lock, "is not allowed with GROUP BY clause"));
            }
            if grouping {
                return Err(not_lockable(lock, "is not allowed with aggregate functions"));
            }
            if !windows.is_empty() {
                return Err(not_lockable(lock, "is not allowed with window functions"));
            }
            if !set_functions.is_empty() {
                let text = "is not allowed with set-returning functions in the target list";
                return Err(not_lockable(lock, text));
            }
        }
        if !predicates.is_empty() {
            rel = Rel::Filter { input: Box::new(rel), predicates: predicates.clone() };
        }
        if grouping {
            let group = group.unwrap_or_default();
            let early = super::sets::take_needed(&mut set_functions, group.keys.iter());
            let local = own.iter().copied().chain(early.iter().flat_map(|(cols, _)| cols).copied()).collect();
            rel = self.expand_sets(rel, early)?;
            let mut above: Vec<&mut Expr> = having.iter_mut().chain(&mut distinct_on).collect();
            above.extend(items.iter_mut().map(|(_, e)| e));
            above.extend(order.iter_mut().map(|(k, _)| &mut k.expr));
            above.extend(windows.iter_mut().flat_map(|w| w.exprs_mut()));
            above.extend(set_functions.iter_mut().flat_map(|(_, call)| &mut call.args));
            rel = self.group(rel, group, above, &local)?;
            if !having.is_empty() {
                rel = Rel::Filter { input: Box::new(rel), predicates: having };
            }
        }
        let early = super::sets::take_needed(&mut set_functions, windows.iter().flat_map(|w| w.exprs()));
        rel = self.expand_sets(rel, early)?;
        for window in windows {
            rel = Rel::Window { input: Box::new(rel), window: Box::new(window) };
        }
        rel = self.expand_sets(rel, set_functions)?;

        // Output columns: a plain column of this level keeps its id.
        let inside: BTreeSet<ColId> = rel.output().into_iter().collect();
        let mut out = Vec::new();
        let mut exprs: Vec<(ColId, Expr)> = Vec::new();
        let mut computed = false;
        for (name, e) in &items {
            let col = match e.kind {
                Kind::Col(c) if inside.contains(&c) => c,
                _ => {
                    computed = true;
                    self.col_for(name, e)
                }
            };
            if !exprs.iter().any(|(c, _)| *c == col) {
                exprs.push((col, e.clone()));
            }
            out.push(OutCol { name: name.clone(), col, ty: e.ty });
        }
        let project_first = distinct
            || !distinct_on.is_empty()
            || (locks.is_empty() && order.iter().any(|(k, _)| k.expr.is_volatile()));
        if project_first {
            let mut keys = Vec::new();
            for (k, item) in order {
                let item = item.or_else(|| items.iter().position(|(_, e)| e.is_written_like(&k.expr)));
                let expr = match item {
                    Some(i) => Expr::col(out[i].col, out[i].ty),
                    None if distinct => {
                        return Err(Error::new(
                            SqlState::INVALID_COLUMN_REFERENCE,
                            "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                        ));
                    }
                    None => self.extra_column(&mut exprs, k.expr, &inside),
                };
                keys.push(SortKey { expr, ..k });
            }
            let mut on = Vec::new();
            for e in distinct_on {
                match items.iter().position(|(_, i)| i.is_written_like(&e)) {
                    Some(i) => on.push(out[i].col),
                    None => {
                        let e = self.extra_column(&mut exprs, e, &inside);
                        if let Kind::Col(c) = e.kind {
                            on.push(c);
                        }
                    }
                }
            }
            rel = Rel::Project { input: Box::new(rel), exprs };
            if distinct {
                let mut on: Vec<ColId> = out.iter().map(|o| o.col).collect();
                on.dedup();
                rel = Rel::Distinct { input: Box::new(rel), on };
            }
            if !keys.is_empty() {
                let leading: BTreeSet<ColId> = keys
                    .iter()
                    .take(on.len())
                    .filter_map(|k| match k.expr.kind {
                        Kind::Col(c) => Some(c),
                        _ => None,
                    })
                    .collect();
                if !on.is_empty() && !leading.iter().all(|c| on.contains(c)) {
                    return Err(Error::new(
                        SqlState::INVALID_COLUMN_REFERENCE,
                        "SELECT DISTINCT ON expressions must match initial ORDER BY expressions",
                    ));
                }
                rel = Rel::Sort { input: Box::new(rel), keys };
            }
            if !on.is_empty() {
                rel = Rel::Distinct { input: Box::new(rel), on };
            }
            rel = self.limits(rel, around, &own)?;
            return Ok(BoundQuery { rel, out });
        }
        if !order.is_empty() {
            rel = Rel::Sort { input: Box::new(rel), keys: order.into_iter().map(|(k, _)| k).collect() };
        }
        if !locks.is_empty() {
            rel = self.lock_rows(rel, locks)?;
            self.restrict_locks(&mut rel)?;
        }
        rel = self.limits(rel, around, &own)?;
        if computed {
            rel = Rel::Project { input: Box::new(rel), exprs };
        }
        Ok(BoundQuery { rel, out })
    }

    fn extra_column(&mut self, exprs: &mut Vec<(ColId, Expr)>, e: Expr, inside: &BTreeSet<ColId>) -> Expr {
        if let Some((col, _)) = exprs.iter().find(|(_, other)| *other == e) {
            return Expr::col(*col, e.ty);
        }
        let col = match e.kind {
            Kind::Col(c) if inside.contains(&c) => c,
            _ => self.new_col("?column?", e.ty),
        };
        let ty = e.ty;
        if !exprs.iter().any(|(c, _)| *c == col) {
            exprs.push((col, e));
        }
        Expr::col(col, ty)
    }
}
