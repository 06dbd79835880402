//! Binding of function calls: special forms, aggregates, sequences, set-returning functions, the registries.

use isochrone_syntax::compile::check_list;
use isochrone_types::{
    CastContext, Datum, Error, SqlState, Type, aggregate, common_type, function, resolve_function,
};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};
use sqlparser::tokenizer::Span;

use super::Binder;
use crate::bind::log_functions::gives_rows;
use crate::expr::{Expr, Function, Kind, Sub, SubKind};
use crate::rel::{Aggregate, SortKey};

impl Binder<'_> {
    pub(crate) fn function(&mut self, f: &ast::Function) -> Result<Expr, Error> {
        let name = self.function_name(&f.name)?;
        let span = sqlparser::ast::Spanned::span(&f.name);
        if f.null_treatment.is_some() {
            return Err(Error::unsupported("IGNORE NULLS"));
        }
        let empty = Vec::new();
        let (args, distinct, order): (&[FunctionArg], bool, Vec<&ast::OrderByExpr>) = match &f.args {
            FunctionArguments::None => (&empty, false, Vec::new()),
            FunctionArguments::Subquery(q) => {
                if name == "array" {
                    return self.array_subquery(q);
                }
                let q = ast::Expr::Subquery(q.clone());
                let arg = self.expr(&q)?;
                return self.call(&name, vec![arg], span);
            }
            FunctionArguments::List(l) => {
                let mut order = Vec::new();
                for c in &l.clauses {
                    match c {
                        ast::FunctionArgumentClause::OrderBy(keys) => order.extend(keys),
                        other => return Err(Error::unsupported(format!("{other} in a function call"))),
                    }
                }
                (&l.args, matches!(l.duplicate_treatment, Some(ast::DuplicateTreatment::Distinct)), order)
            }
        };
        if !f.within_group.is_empty() {
            if distinct || !order.is_empty() {
                return Err(Error::syntax("cannot use DISTINCT or ORDER BY with WITHIN GROUP"));
            }
            return self.ordered_set_call(&name, f, args, span);
        }
        if let Some(over) = &f.over {
            if distinct || !order.is_empty() {
                return Err(Error::unsupported("DISTINCT or ORDER BY in the arguments of a window function"));
            }
            return self
                .window_call(&name, args, f.filter.as_deref(), over)
                .map_err(|e| if e.position.is_some() { e } else { self.at(e, span) });
        }
        if super::window::is_window_function(&name) {
            let message = format!("window function {name} requires an OVER clause");
            return Err(self.at(Error::new(SqlState::WRONG_OBJECT_TYPE, message), span));
        }
        if aggregate::is_aggregate(&name) {
            return self.aggregate_call(span, |b| {
                b.aggregate_parts(&name, args, distinct, order, f.filter.as_deref())
            });
        }
        if distinct || !order.is_empty() || f.filter.is_some() {
            let what = if distinct {
                "DISTINCT"
            } else if f.filter.is_some() {
                "FILTER"
            } else {
                "ORDER BY"
            };
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{what} specified, but {name} is not an aggregate function"),
            ));
        }
        let exprs = args.iter().map(argument).collect::<Result<Vec<_>, _>>()?;
        self.plain_call(name, exprs, span)
    }

    /// A call that has nothing but arguments.
    pub(super) fn plain_call(
        &mut self,
        name: String,
        exprs: Vec<&ast::Expr>,
        span: Span,
    ) -> Result<Expr, Error> {
        match (name.as_str(), exprs.as_slice()) {
            ("coalesce", [_, ..]) => {
                let items = self.same_type(&exprs, "COALESCE")?;
                let ty = items[0].ty;
                return Ok(Expr::new(Kind::Coalesce(items), ty));
            }
            ("greatest" | "least", [_, ..]) => {
                let items = self.same_type(&exprs, if name == "greatest" { "GREATEST" } else { "LEAST" })?;
                let ty = items[0].ty;
                self.check_order(&items)?;
                return Ok(Expr::new(Kind::Extreme(name == "greatest", items), ty));
            }
            ("nullif", [a, b]) => {
                let (a, b) = (self.expr(a)?, self.expr(b)?);
                if a.is_volatile() {
                    let (a, b) = self.equal_operands(a, b)?;
                    let ty = a.ty;
                    return Ok(super::rows::computed("nullif", vec![a, b], ty, |v, _| {
                        Ok(if v[0] == v[1] { Datum::Null } else { v[0].clone() })
                    }));
                }
                let compared = isochrone_types::resolve_operator("=", Some(&a.ty), &b.ty)?.arg_types[0];
                // PostgreSQL compares dates with timestamps as they are.
                let a = if matches!(a.ty, Type::Date | Type::Timestamp(_)) {
                    a
                } else {
                    self.coerce(a, compared)?
                };
                let equal = self.operator("=", a.clone(), b, None)?;
                let ty = a.ty;
                let null = Expr::constant(Datum::Null, ty);
                return Ok(Expr::new(Kind::Case(vec![(equal, null)], Some(Box::new(a))), ty));
            }
            ("nextval" | "currval", [a]) if let Some(oid) = self.known_sequence(a)? => {
                self.sequences.push(oid);
                self.require(|names| names.require_sequence(oid, &name));
                let kind = if name == "nextval" { Kind::NextVal(oid) } else { Kind::CurrVal(oid) };
                return Ok(Expr::new(kind, Type::Int8));
            }
            ("grouping", [_, ..]) => return self.grouping_call(&exprs),
            ("normalize", [text, ast::Expr::Identifier(form)]) => {
                let args = vec![self.expr(text)?, Expr::constant(Datum::text(&form.value), Type::Text)];
                return self.call(&name, args, span);
            }
            ("lastval", []) => return Ok(Expr::new(Kind::LastVal, Type::Int8)),
            ("setval", [a, v] | [a, v, _]) if let Some(oid) = self.known_sequence(a)? => {
                self.sequences.push(oid);
                self.require(|names| names.require_sequence(oid, &name));
                let v = self.expr(v)?;
                let v = self.coerce(v, Type::Int8)?;
                let called = match exprs.get(2) {
                    Some(c) => self.condition(c, "setval")?,
                    None => Expr::bool(true),
                };
                return Ok(Expr::new(Kind::SetVal(oid, Box::new([v, called])), Type::Int8));
            }
            _ if let Some(signature) = super::waiting::signature(&name, exprs.len()) => {
                return self.waiting_call(signature, &name, &exprs, span);
            }
            ("pg_typeof", [a]) => {
                let e = self.expr(a)?;
                let ty = self.declared(&e);
                return Ok(Expr::constant(Datum::Oid(ty.oid()), Type::Regtype));
            }
            ("row", _) => return Err(Error::unsupported("a row value here")),
            _ => {}
        }
        let mut bound = Vec::with_capacity(exprs.len());
        for e in exprs {
            bound.push(self.expr(e)?);
        }
        if function::sets::is_set_function(&name) || gives_rows(&name) {
            return self.set_function_value(&name, bound);
        }
        self.call(&name, bound, span)
    }

    /// A call of a scalar function by name.
    pub(crate) fn call(&mut self, name: &str, args: Vec<Expr>, span: Span) -> Result<Expr, Error> {
        let types: Vec<Type> = args.iter().map(|a| a.ty).collect();
        self.note_session_call(name)?;
        let builtin = function::function_exists(name);
        if builtin {
            match resolve_function(name, &types) {
                Ok(f) => {
                    let mut coerced = Vec::with_capacity(args.len());
                    for (a, t) in args.into_iter().zip(&f.arg_types) {
                        coerced.push(self.coerce(a, *t)?);
                    }
                    let ty = f.result;
                    return Ok(self.make_call(Function::Builtin(f), coerced, ty));
                }
                Err(e) => {
                    if self.catalog.function(name, &types).is_none() && !(args.len() == 1 && is_type(name)) {
                        return Err(self.at(e, span));
                    }
                }
            }
        }
        if let Some(f) = self.catalog.function(name, &types) {
            if f.args.len() != args.len() {
                return Err(Error::internal(format!(
                    "function {name} was found for {} arguments but takes {}",
                    args.len(),
                    f.args.len()
                )));
            }
            let mut coerced = Vec::with_capacity(args.len());
            for (a, t) in args.into_iter().zip(&f.args) {
                coerced.push(self.coerce(a, *t)?);
            }
            let ty = f.result;
            return Ok(Expr::new(
                Kind::Call(std::sync::Arc::new(Function::Session(name.to_owned(), f)), coerced),
                ty,
            ));
        }
        // A cast in the form of a call.
        if args.len() == 1
            && is_type(name)
            && let Some(ty) = Type::from_sql_name(name)
        {
            let arg = args.into_iter().next().expect("there is one");
            return self.cast_to(arg, ty, CastContext::Explicit);
        }
        self.support_call(name, &args)?.ok_or_else(|| self.at(no_function(name, &args), span))
    }

    fn same_type(&mut self, args: &[&ast::Expr], what: &str) -> Result<Vec<Expr>, Error> {
        let mut items = Vec::new();
        for a in args {
            items.push(self.expr(a)?);
        }
        let ty = common_type(&items.iter().map(|i| i.ty).collect::<Vec<_>>(), what)?;
        items.into_iter().map(|i| self.coerce(i, ty)).collect()
    }

    fn array_subquery(&mut self, q: &ast::Query) -> Result<Expr, Error> {
        let query = self.query(q, false)?;
        let [out] = query.out.as_slice() else {
            return Err(Error::syntax("subquery must return only one column"));
        };
        let array = super::containers::array_over(out.ty)?;
        let sub = Sub {
            kind: SubKind::Array(out.ty.base()),
            left: Vec::new(),
            cols: vec![out.col],
            rel: query.rel,
        };
        Ok(Expr::new(Kind::Sub(Box::new(sub)), array))
    }

    /// `None`: it is known only when the statement runs.
    fn known_sequence(&mut self, e: &ast::Expr) -> Result<Option<u32>, Error> {
        // After `set_config`, so is the role that needs the privilege.
        if self.calls.sets_config && self.stored.is_none() {
            return Ok(None);
        }
        match self.sequence_argument(e) {
            Err(e) if e.sqlstate == SqlState::FEATURE_NOT_SUPPORTED && self.stored.is_none() => Ok(None),
            found => found.map(Some),
        }
    }

    /// The sequence that a literal names, `::regclass` or not.
    fn sequence_argument(&mut self, e: &ast::Expr) -> Result<u32, Error> {
        let mut at = e;
        loop {
            match at {
                // PostgreSQL looks a text up when it runs, so a definition does not depend on that sequence.
                ast::Expr::Cast { expr, data_type: ast::DataType::Text, .. }
                    if self.views.trial.is_some() =>
                {
                    let objects = self.views.trial.replace(Default::default());
                    let found = self.sequence_argument(expr);
                    self.views.trial = objects;
                    return found;
                }
                ast::Expr::Nested(e) | ast::Expr::Cast { expr: e, .. } => at = e,
                ast::Expr::Value(v) => {
                    let Some(name) = v.value.clone().into_string() else { break };
                    if let Ok(oid) = name.parse() {
                        return Ok(oid);
                    }
                    let oid = self.relation_oid(&name)?;
                    return match self.catalog.sequence(oid) {
                        Some(_) => Ok(oid),
                        None => Err(Error::new(
                            SqlState::WRONG_OBJECT_TYPE,
                            format!("\"{name}\" is not a sequence"),
                        )),
                    };
                }
                _ => break,
            }
        }
        self.computed_sequence(at)
    }

    /// The value of the aggregate that `bind` makes.
    pub(super) fn aggregate_call(
        &mut self,
        span: Span,
        bind: impl FnOnce(&mut Self) -> Result<Aggregate, Error>,
    ) -> Result<Expr, Error> {
        if self.scopes.is_empty() {
            return Err(Error::new(SqlState::GROUPING_ERROR, "aggregate functions are not allowed here"));
        }
        let nested = std::mem::replace(&mut self.scope().in_aggregate, true);
        let bound = bind(self);
        self.scope().in_aggregate = nested;
        let aggregate = bound?;
        let inputs =
            aggregate.args.iter().chain(&aggregate.filter).chain(aggregate.order.iter().map(|k| &k.expr));
        let level = self.aggregate_level(inputs).map_err(|e| self.at(e, span))?;
        if let Some((col, _)) = self.scopes[level].aggregates.iter().find(|(_, a)| *a == aggregate) {
            return Ok(self.col_expr(*col));
        }
        let col = self.new_col(aggregate.spec.name, aggregate.spec.result);
        self.scopes[level].aggregates.push((col, aggregate));
        Ok(self.col_expr(col))
    }

    /// The scope that an aggregate of these belongs to: the innermost one whose columns they use. 42803 if none may
    /// stand there.
    pub(super) fn aggregate_level<'e>(&self, inputs: impl Iterator<Item = &'e Expr>) -> Result<usize, Error> {
        let mut used = std::collections::BTreeSet::new();
        inputs.for_each(|e| e.columns(&mut used));
        let nests = |s: &super::Scope| {
            s.aggregates.iter().map(|a| a.0).chain(s.groupings.iter().map(|g| g.0)).any(|c| used.contains(&c))
        };
        let level =
            self.scopes.iter().rposition(|s| nests(s) || s.entries.iter().any(|e| used.contains(&e.col)));
        let level = level.unwrap_or(self.scopes.len() - 1);
        let scope = &self.scopes[level];
        let message = match scope.no_aggregates {
            Some(clause) => format!("aggregate functions are not allowed in {clause}"),
            None if scope.in_aggregate || nests(scope) => {
                "aggregate function calls cannot be nested".to_owned()
            }
            None => return Ok(level),
        };
        Err(Error::new(SqlState::GROUPING_ERROR, message))
    }

    /// The keys of an ORDER BY in a call or a window.
    pub(super) fn sort_keys<'e>(
        &mut self,
        order: impl IntoIterator<Item = &'e ast::OrderByExpr>,
    ) -> Result<Vec<SortKey>, Error> {
        let mut keys = Vec::new();
        for o in order {
            let e = self.expr(&o.expr)?;
            let e = self.known(e)?;
            super::query::check_comparable(e.ty)?;
            self.check_order([&e])?;
            let (desc, nulls_first) = super::query::direction(&o.options)?;
            keys.push(SortKey { expr: e, desc, nulls_first });
        }
        check_list(keys.len())?;
        Ok(keys)
    }

    pub(super) fn aggregate_parts(
        &mut self,
        name: &str,
        args: &[FunctionArg],
        distinct: bool,
        order: Vec<&ast::OrderByExpr>,
        filter: Option<&ast::Expr>,
    ) -> Result<Aggregate, Error> {
        let mut bound = Vec::new();
        for a in args {
            match a {
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) if name == "count" && args.len() == 1 => {}
                a => bound.push(self.argument(a)?),
            }
        }
        if matches!(name, "min" | "max") {
            self.check_order(&bound)?;
        }
        if name == "count" && args.is_empty() {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "count(*) must be used to call a parameterless aggregate function",
            ));
        }
        let types: Vec<Type> = bound.iter().map(|a| a.ty).collect();
        let spec = aggregate::aggregate(name, &types)?
            .ok_or_else(|| Error::internal(format!("aggregate {name} is not in the registry")))?;
        let mut coerced = Vec::new();
        for (a, t) in bound.into_iter().zip(&spec.arg_types) {
            coerced.push(self.coerce(a, *t)?);
        }
        let filter = filter.map(|f| self.condition(f, "FILTER")).transpose()?;
        let keys = self.sort_keys(order)?;
        let is_argument = |k: &SortKey| {
            coerced.iter().any(|a| *a == k.expr || matches!(&a.kind, Kind::Cast(a, _) if **a == k.expr))
        };
        if distinct && !keys.iter().all(is_argument) {
            return Err(Error::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
            ));
        }
        Ok(Aggregate { spec, args: coerced, distinct, filter, order: keys })
    }
}

/// 42883.
pub(super) fn no_function<'e>(name: &str, args: impl IntoIterator<Item = &'e Expr>) -> Error {
    let list: Vec<String> = args.into_iter().map(|a| a.ty.base_sql_name()).collect();
    Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {name}({}) does not exist", list.join(", ")))
.with_hint("No function matches the given name and argument types. You might need to add explicit type casts.")
}

fn is_type(name: &str) -> bool {
    Type::from_sql_name(name).is_some()
}

pub(crate) fn argument(a: &FunctionArg) -> Result<&ast::Expr, Error> {
    match a {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) => Ok(e),
        FunctionArg::Unnamed(_) => Err(Error::unsupported("* as an argument of this function")),
        _ => Err(Error::unsupported("named arguments")),
    }
}
