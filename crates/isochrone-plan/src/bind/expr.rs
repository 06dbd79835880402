//! Binding of scalar expressions: names, literals, logic, CASE and subqueries.

use std::sync::Arc;

use isochrone_base::limits::PARAMETERS_MAX;
use isochrone_syntax::ast::{self, ExprKind, IsTest, Literal};
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::{Span, compile};
use isochrone_types::{Datum, Error, SqlState, Type, Volatility, text};

use super::derivation::common;
use super::{Binder, Scope};
use crate::expr::{Expr, Function, Kind, Sub, SubKind};

/// The schema and the table in front of a column or `*`. A database's name is dropped.
pub(super) fn qualifiers(parts: &[ast::Ident]) -> Result<(Option<&str>, Option<&str>), Error> {
    match parts {
        [] => Ok((None, None)),
        [table] => Ok((None, Some(table))),
        [schema, table] | [_, schema, table] => Ok((Some(schema), Some(table))),
        _ => Err(Error::syntax("improper qualified name (too many dotted names)")),
    }
}

impl Binder<'_> {
    /// Binds an expression; literals and parameters may come out `unknown`.
    pub(crate) fn expr(&mut self, e: &ast::Expr) -> Result<Expr, Error> {
        compile::build(1);
        let of_siblings = self.collations.operands.take();
        let bound = match &e.kind {
            ExprKind::Literal(literal) => self.literal(literal, e.span),
            ExprKind::Parameter(number) => self.parameter(*number as usize),
            ExprKind::Column(parts) => self.column(parts),
            ExprKind::Star(parts) => self.wildcard_row(parts),
            // Earlier releases let a column have this name without quotes.
            ExprKind::Default => self
                .column(&[ast::Ident::at("default", e.span)])
                .map_err(|_| Error::syntax("DEFAULT is not allowed in this context")),
            ExprKind::CurrentOf(_) => Err(Error::syntax("CURRENT OF is not allowed in this context")),
            ExprKind::Indirection(base, steps) => self.access(base, steps),
            ExprKind::Prefix(op, operand) => self.prefix(op, operand),
            ExprKind::Binary(..) => self.binary_chain(e),
            ExprKind::And(items) => self.junction(items, true),
            ExprKind::Or(items) => self.junction(items, false),
            ExprKind::Not(operand) => self.condition(operand, "NOT").map(|e| e.negated(true)),
            ExprKind::Is { expr, negated, test } => self.is_test(expr, *test, *negated),
            ExprKind::Distinct { left, negated, right } => self.distinct_from(left, right, *negated),
            ExprKind::Between { expr, negated, symmetric, low, high } => {
                self.between(expr, low, high, *symmetric).map(|e| e.negated(*negated))
            }
            ExprKind::Like { expr, negated, kind, pattern, escape } => {
                self.like((*kind, *negated), expr, pattern, escape.as_deref())
            }
            ExprKind::InList { expr, negated, list } => self.in_list(expr, list, *negated),
            ExprKind::InQuery { expr, negated, query } => {
                self.in_query(expr, query).map(|e| e.negated(*negated))
            }
            ExprKind::Quantified { left, op, all, right } => self.quantified(left, op, right, *all),
            ExprKind::Cast(operand, ty) => self.cast(operand, ty),
            ExprKind::Collate(operand, name) => self.collate(operand, name),
            ExprKind::Call(call) if self.was_column(call) => {
                self.column(&[ast::Ident::at(&*call.name.name, e.span)])
            }
            ExprKind::Call(call) => self.function(call),
            ExprKind::Case { operand, whens, otherwise } => {
                self.case(operand.as_deref(), whens, otherwise.as_deref())
            }
            ExprKind::Subquery(query) | ExprKind::Exists(query) | ExprKind::ArrayQuery(query) => {
                self.collated_apart(|b| b.subquery(&e.kind, query))
            }
            ExprKind::Array(items) => self.array(items, None),
            // Earlier releases expanded `*` only after the word ROW.
            ExprKind::Row { items, explicit: false } if self.is_earlier_text() => {
                self.exprs(items).and_then(|items| self.noted_row(items, e.span))
            }
            ExprKind::Row { items, .. } => {
                self.row_items(items, true).and_then(|items| self.noted_row(items, e.span))
            }
            ExprKind::Unsupported(feature) => Err(feature.error()),
        };
        let bound = bound.and_then(|value| self.derive_collation(e, &value).map(|()| value));
        self.collations.add_operand(of_siblings);
        if let (true, Ok(value)) = (self.is_defining(), &bound) {
            self.check_type_version(value.ty)?;
            self.note_operand(e.span, value.ty);
            self.note_widening(e, value);
        }
        bound.map_err(|error| self.at_expr(error, e))
    }

    /// Gives an error the position of an expression's operator, or else that of its start.
    #[cold]
    fn at_expr(&self, error: Error, e: &ast::Expr) -> Error {
        let span = match &e.kind {
            ExprKind::Call(call) => call.name.span,
            ExprKind::Quantified { op, .. } => op.span,
            ExprKind::Distinct { left: expr, .. }
            | ExprKind::Between { expr, .. }
            | ExprKind::Like { expr, .. }
            | ExprKind::InList { expr, .. }
            | ExprKind::InQuery { expr, .. }
            | ExprKind::Collate(expr, _) => {
                let rest = self.source.get(expr.span.end as usize..).unwrap_or_default();
                let word = Lexer::new(rest).find(|token| token.text != ")");
                Span { start: expr.span.end + word.map_or(0, |word| word.start), ..e.span }
            }
            _ => e.span,
        };
        self.at(error, span)
    }

    pub(super) fn exprs<'e>(
        &mut self,
        list: impl IntoIterator<Item = &'e ast::Expr>,
    ) -> Result<Vec<Expr>, Error> {
        let list = list.into_iter();
        let mut bound = Vec::with_capacity(list.size_hint().0);
        for e in list {
            bound.push(self.expr(e)?);
        }
        Ok(bound)
    }

    /// Binds a condition. `clause` is named in the error.
    pub(crate) fn condition(&mut self, e: &ast::Expr, clause: &str) -> Result<Expr, Error> {
        let bound = self.expr(e)?;
        let bound = self.boolean(bound, clause).map_err(|error| self.at(error, e.span))?;
        Ok(if matches!(clause, "WHERE" | "JOIN/ON") { self.search_by_keys(bound) } else { bound })
    }

    /// A variable, a column, a whole row or a system column.
    fn column(&mut self, parts: &[ast::Ident]) -> Result<Expr, Error> {
        let (name, front) = parts.split_last().ok_or_else(|| Error::internal("a column has no name"))?;
        let (schema, table) = qualifiers(front)?;
        if let Some(value) = self.variable(schema, table, name)? {
            self.note_variable(parts);
            return Ok(value);
        }
        let found = self.resolve(schema, table, name);
        found.as_ref().map_or(Ok(()), |col| self.check_nameable(*col))?;
        let error = match found {
            Ok(col) => {
                self.references.extend(self.stored.is_some().then_some(col));
                self.note_reference(front, name, col);
                if let Some(scope @ Scope { no_aggregates: None, in_aggregate: false, .. }) =
                    self.scopes.last_mut()
                {
                    scope.ungrouped.push((col, parts[0].span));
                }
                return Ok(self.col_expr(col));
            }
            Err(error) => error,
        };
        if error.sqlstate == SqlState::UNDEFINED_COLUMN {
            if table.is_none()
                && let Some(row) = self.whole_row(name)
            {
                self.note_table(name);
                return Ok(row);
            }
            if let Some(column) = self.system_column(table, name)? {
                return Ok(column);
            }
            if let Some(call) = self.column_as_call(parts)? {
                return Ok(call);
            }
        }
        if self.stored.as_ref().is_some_and(|s| s.is_default) {
            let message = "cannot use column reference in DEFAULT expression";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Err(error)
    }

    fn literal(&mut self, literal: &Literal, span: Span) -> Result<Expr, Error> {
        let parsed = |ty, digits| Ok(Expr::constant(text::parse_text(&ty, digits, self.settings)?, ty));
        match literal {
            Literal::Null => Ok(Expr::constant(Datum::Null, Type::Unknown)),
            Literal::Boolean(value) => Ok(Expr::bool(*value)),
            Literal::Number(n) if let Ok(n) = n.parse() => Ok(Expr::constant(Datum::Int4(n), Type::Int4)),
            Literal::Number(n) if let Ok(n) = n.parse() => Ok(Expr::constant(Datum::Int8(n), Type::Int8)),
            Literal::Number(n) => parsed(Type::Numeric(None), n),
            Literal::BitString(digits) => parsed(Type::Bit(None), digits),
            Literal::String(value) => {
                let value: Arc<str> = value.as_str().into();
                self.strings.extend((!self.source.is_empty()).then_some((value.as_ptr().addr(), span)));
                self.note_string(&value, span);
                Ok(Expr::constant(Datum::Text(value), Type::Unknown))
            }
            Literal::Typed(typed) => {
                self.keep_constant(span, &typed.value, typed.ty);
                Ok(Expr::constant(typed.value.clone(), typed.ty))
            }
        }
    }

    fn parameter(&mut self, number: usize) -> Result<Expr, Error> {
        let missing =
            || Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${number}"));
        if self.catalog.variables().is_some() || self.inlined_routine().is_some() {
            return self.variable(None, None, &format!("${number}"))?.ok_or_else(missing);
        }
        if number == 0 || number > PARAMETERS_MAX || self.stored.is_some() {
            return Err(missing());
        }
        if self.params.len() < number {
            self.params.resize(number, None);
        }
        Ok(Expr::new(Kind::Param(number - 1), self.plain(self.params[number - 1].unwrap_or(Type::Unknown))?))
    }

    /// AND or OR.
    fn junction(&mut self, operands: &[ast::Expr], is_and: bool) -> Result<Expr, Error> {
        let mut items = Vec::with_capacity(operands.len());
        for operand in operands {
            let e = self.condition(operand, if is_and { "AND" } else { "OR" })?;
            match e.kind {
                Kind::And(list) if is_and && self.folds => items.extend(list),
                Kind::Or(list) if !is_and && self.folds => items.extend(list),
                _ => items.push(e),
            }
        }
        Ok(Expr::new(if is_and { Kind::And(items) } else { Kind::Or(items) }, Type::Bool))
    }

    fn is_test(&mut self, e: &ast::Expr, test: IsTest, negated: bool) -> Result<Expr, Error> {
        let (value, clause) = match test {
            IsTest::Null => return self.null_test(e, negated),
            IsTest::Json { kind, has_unique_keys } => {
                return self.json_test(e, kind, has_unique_keys).map(|test| test.negated(negated));
            }
            IsTest::Document => return Err(Error::unsupported("XML")),
            IsTest::True => (Some(true), "IS TRUE"),
            IsTest::False => (Some(false), "IS FALSE"),
            IsTest::Unknown => (None, "IS UNKNOWN"),
        };
        let e = self.condition(e, clause)?;
        Ok(Expr::new(Kind::Is(Box::new(e), value), Type::Bool).negated(negated))
    }

    /// A query as a value, in the way that `form` uses it.
    fn subquery(&mut self, form: &ExprKind, query: &ast::Query) -> Result<Expr, Error> {
        let query = self.query(query, false)?;
        let (kind, ty) = match (form, &query.out[..]) {
            (ExprKind::Exists(_), _) => (SubKind::Exists, Type::Bool),
            (ExprKind::ArrayQuery(_), [out]) => {
                (SubKind::Array(out.ty.base()), super::containers::array_over(out.ty)?)
            }
            (_, [out]) => (SubKind::Scalar, out.ty),
            _ => return Err(Error::syntax("subquery must return only one column")),
        };
        let cols = query.out.iter().map(|o| o.col).collect();
        Ok(Expr::new(Kind::Sub(Box::new(Sub { kind, left: Vec::new(), rel: query.rel, cols })), ty))
    }

    /// A call, folded when all is constant and the function immutable.
    pub(crate) fn make_call(&mut self, function: Function, args: Vec<Expr>, ty: Type) -> Expr {
        if let Function::Builtin(f) = &function
            && self.folds
            && f.volatility == Volatility::Immutable
            && args.iter().all(|a| matches!(a.kind, Kind::Const(_)))
        {
            let values: Vec<Datum> = args
                .iter()
                .map(|a| match &a.kind {
                    Kind::Const(d) => d.clone(),
                    _ => Datum::Null,
                })
                .collect();
            // An error is raised when, and only if, the expression is evaluated.
            if let Ok(v) = self.fold(|cx| f.call(&values, cx)) {
                compile::folded(values.iter().map(Datum::memory_bytes).sum(), v.memory_bytes());
                return Expr::constant(v, ty);
            }
        }
        Expr::new(Kind::Call(Arc::new(function), args), ty)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        whens: &[(ast::Expr, ast::Expr)],
        other: Option<&ast::Expr>,
    ) -> Result<Expr, Error> {
        let (operand, collation) = self.with_collation(|b| operand.map(|o| b.expr(o)).transpose());
        let operand = operand?;

        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for (when, then) in whens {
            conditions.push(match &operand {
                Some(o) => {
                    let (value, own) = self.with_collation(|b| b.expr(when));
                    self.under(common(collation.clone(), own), |b| {
                        b.implied_equality("CASE", o.clone(), value?)
                    })?
                }
                None => self.condition(when, "CASE/WHEN")?,
            });
            results.push(self.expr(then)?);
        }
        let other = other.map(|o| self.expr(o)).transpose()?;
        // PostgreSQL looks at ELSE first.
        let mut types: Vec<Type> = other.iter().map(|e| e.ty).collect();
        types.extend(results.iter().map(|e| e.ty));
        let ty = self.common_type(&types, "CASE")?;
        let mut branches = Vec::new();
        for (c, r) in conditions.into_iter().zip(results) {
            let r = self.coerce(r, ty)?;
            branches.push((c, r));
        }
        let other = match other {
            Some(o) => Some(Box::new(self.coerce(o, ty)?)),
            None => None,
        };
        if branches.len() > 1 && operand.as_ref().is_some_and(Expr::is_volatile) {
            return super::predicates::volatile_case(branches, other.map(|e| *e), ty);
        }
        Ok(Expr::new(Kind::Case(branches, other), ty))
    }
}
