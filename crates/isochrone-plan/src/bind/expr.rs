//! Binding of scalar expressions: names, literals, operators, coercion, subqueries.

use std::sync::Arc;

use isochrone_base::limits::PARAMETERS_MAX;
use isochrone_syntax::compile;
use isochrone_types::cast::can_cast;
use isochrone_types::{
    CastContext, Datum, Error, SqlState, Type, Volatility, cast, common_type, resolve_operator, text,
};
use rustc_hash::FxHashSet;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator, Value};
use sqlparser::tokenizer::Span;

use super::{Binder, ident, name_parts};
use crate::expr::{Comparison, Expr, Function, HashedList, Kind, QuantOp, Sub, SubKind};

/// Constant IN lists longer than this are hashed.
const LIST_HASHED_FROM: usize = 8;

/// Wider rows are compared without an expression that nests as deep as they are wide.
const ROW_NESTED_MAX: usize = 8;

/// Do these two types share their variant of `Datum` and its order?
fn comparable(a: Type, b: Type) -> bool {
    let text = |t: Type| {
        matches!(t, Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar | Type::Unknown)
    };
    let oid = |t: Type| t == Type::Oid || t.is_reg();
    let float = |t: Type| matches!(t, Type::Float4 | Type::Float8);
    a.same_base(b)
        || (a.is_integer() && b.is_integer())
        || (a.is_row() && b.is_row())
        || (text(a) && text(b))
        || (oid(a) && oid(b))
        || (float(a) && float(b))
}

impl Binder<'_> {
    /// Binds an expression; literals and parameters may come out `unknown`.
    pub(crate) fn expr(&mut self, e: &ast::Expr) -> Result<Expr, Error> {
        compile::build(1);
        match e {
            ast::Expr::Identifier(i) => self.column_name(None, None, i),
            ast::Expr::CompoundIdentifier(parts) => match parts.as_slice() {
                [name] => self.column_name(None, None, name),
                [q, name] => self.column_name(None, Some(q), name),
                [s, q, name] | [_, s, q, name] => self.column_name(Some(s), Some(q), name),
                _ => Err(Error::syntax("improper qualified name (too many dotted names)")),
            },
            ast::Expr::Nested(e) => self.expr(e),
            ast::Expr::Value(v) => self.literal(&v.value, v.span),
            ast::Expr::BinaryOp { .. } => self.binary_chain(e),
            ast::Expr::UnaryOp { op, expr } => self.unary(*op, expr),
            ast::Expr::IsNull(e) => self.null_test(e, false),
            ast::Expr::IsNotNull(e) => self.null_test(e, true),
            ast::Expr::IsTrue(e) => self.is_test(e, Some(true), false),
            ast::Expr::IsNotTrue(e) => self.is_test(e, Some(true), true),
            ast::Expr::IsFalse(e) => self.is_test(e, Some(false), false),
            ast::Expr::IsNotFalse(e) => self.is_test(e, Some(false), true),
            ast::Expr::IsUnknown(e) => self.is_test(e, None, false),
            ast::Expr::IsNotUnknown(e) => self.is_test(e, None, true),
            ast::Expr::IsDistinctFrom(a, b) => self.distinct_from(a, b, false),
            ast::Expr::IsNotDistinctFrom(a, b) => self.distinct_from(a, b, true),
            ast::Expr::InList { expr, list, negated } => self.in_list(expr, list, *negated),
            ast::Expr::InSubquery { expr, subquery, negated } => {
                let left = self.expr(expr)?;
                let left = super::rows::constructed(&left).map(<[_]>::to_vec).unwrap_or_else(|| vec![left]);
                let query = self.query(subquery, false)?;
                if query.out.len() != left.len() {
                    return Err(Error::syntax(if query.out.len() > left.len() {
                        "subquery has too many columns"
                    } else {
                        "subquery has too few columns"
                    }));
                }
                let mut rel = query.rel;
                let mut cols = Vec::new();
                let mut left_cast = Vec::new();
                let mut exprs = Vec::new();
                for (l, out) in left.into_iter().zip(&query.out) {
                    let r = Expr::col(out.col, out.ty);
                    let (l, r) = self.equal_operands(l, r)?;
                    let col = self.new_col(&out.name, r.ty);
                    cols.push(col);
                    exprs.push((col, r));
                    left_cast.push(l);
                }
                rel = crate::rel::Rel::Project { input: Box::new(rel), exprs };
                let sub = Sub { kind: SubKind::In, left: left_cast, rel, cols };
                Ok(Expr::new(Kind::Sub(Box::new(sub)), Type::Bool).negated(*negated))
            }
            ast::Expr::Between { expr, negated, low, high } => {
                Ok(self.between(expr, low, high)?.negated(*negated))
            }
            ast::Expr::Like { negated, expr, pattern, escape_char, .. } => {
                self.like(if *negated { "!~~" } else { "~~" }, expr, pattern, escape_char.as_deref())
            }
            ast::Expr::ILike { negated, expr, pattern, escape_char, .. } => {
                self.like(if *negated { "!~~*" } else { "~~*" }, expr, pattern, escape_char.as_deref())
            }
            ast::Expr::SimilarTo { negated, expr, pattern, escape_char } => {
                let x = self.expr(expr)?;
                let mut args = vec![self.expr(pattern)?];
                if let Some(e) = escape_char {
                    args.push(self.expr(e)?);
                }
                let pattern = self.call("similar_to_escape", args, Span::empty())?;
                Ok(self.operator("~", x, pattern, None)?.negated(*negated))
            }
            ast::Expr::AnyOp { left, compare_op, right, .. } => {
                self.quantified(left, compare_op, right, false)
            }
            ast::Expr::AllOp { left, compare_op, right } => self.quantified(left, compare_op, right, true),
            ast::Expr::Cast { kind, expr, data_type: ty, .. } => {
                if !matches!(kind, ast::CastKind::Cast | ast::CastKind::DoubleColon) {
                    return Err(Error::unsupported("TRY_CAST"));
                }
                let ty = self.declared_type(ty)?;
                let e = match strip(expr) {
                    ast::Expr::Array(a) if matches!(ty, Type::Int2Vector | Type::OidVector) => {
                        self.vector(&a.elem, ty)?
                    }
                    ast::Expr::Array(a) => self.array(&a.elem, self.plain(ty)?.element())?,
                    _ => self.expr(expr)?,
                };
                // A cast to the base type leaves the domain.
                let e = if ty.same_base(e.ty) && self.declared(&e).has_domain() {
                    Expr::new(Kind::Cast(Box::new(e), CastContext::Explicit), ty)
                } else {
                    e
                };
                self.cast_to(e, ty, CastContext::Explicit)
            }
            ast::Expr::TypedString(t) => {
                // In front of a literal, `char` and `bit` have any length.
                let any_length = matches!(
                    t.data_type,
                    ast::DataType::Char(None) | ast::DataType::Character(None) | ast::DataType::Bit(None)
                );
                let ty = self.declared_type(&t.data_type)?;
                let ty = if any_length { ty.base() } else { ty };
                let s = t
                    .value
                    .value
                    .clone()
                    .into_string()
                    .ok_or_else(|| Error::syntax("a string was expected"))?;
                let literal = self.string_literal(s, t.value.span);
                self.cast_to(literal, ty, CastContext::Explicit)
            }
            ast::Expr::IsNormalized { expr, form, negated } => {
                let form = form.iter().map(|f| Expr::constant(f.to_string().into(), Type::Text));
                let args = [self.expr(expr)?].into_iter().chain(form).collect();
                Ok(self.call("is_normalized", args, Span::empty())?.negated(*negated))
            }
            ast::Expr::Interval(i) => self.interval(i),
            ast::Expr::AtTimeZone { timestamp, time_zone } => {
                let zone = self.expr(time_zone)?;
                let at = self.expr(timestamp)?;
                self.call("timezone", vec![zone, at], Span::empty())
            }
            ast::Expr::Extract { field, expr, .. } => {
                let field = Expr::constant(
                    Datum::text(field.to_string().trim_matches(['\'', '"']).to_lowercase()),
                    Type::Text,
                );
                let e = self.expr(expr)?;
                self.call("extract", vec![field, e], Span::empty())
            }
            ast::Expr::Ceil { expr, field } => self.rounding("ceil", expr, field),
            ast::Expr::Floor { expr, field } => self.rounding("floor", expr, field),
            ast::Expr::Position { expr, r#in } => {
                let needle = self.expr(expr)?;
                let hay = self.expr(r#in)?;
                self.call("position", vec![hay, needle], Span::empty())
            }
            ast::Expr::Substring { expr, substring_from, substring_for, .. } => {
                let mut args = vec![self.expr(expr)?];
                match (substring_from, substring_for) {
                    (Some(f), _) => args.push(self.expr(f)?),
                    (None, Some(_)) => args.push(Expr::constant(Datum::Int4(1), Type::Int4)),
                    (None, None) => {}
                }
                if let Some(n) = substring_for {
                    args.push(self.expr(n)?);
                }
                self.call("substring", args, Span::empty())
            }
            ast::Expr::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    None | Some(ast::TrimWhereField::Both) => "btrim",
                    Some(ast::TrimWhereField::Leading) => "ltrim",
                    Some(ast::TrimWhereField::Trailing) => "rtrim",
                };
                let mut args = vec![self.expr(expr)?];
                if let Some(what) = trim_what {
                    args.push(self.expr(what)?);
                }
                for what in trim_characters.iter().flatten() {
                    args.push(self.expr(what)?);
                }
                self.call(name, args, Span::empty())
            }
            ast::Expr::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut args = vec![self.expr(expr)?, self.expr(overlay_what)?, self.expr(overlay_from)?];
                if let Some(n) = overlay_for {
                    args.push(self.expr(n)?);
                }
                self.call("overlay", args, Span::empty())
            }
            ast::Expr::Collate { expr, collation } => {
                let name = name_parts(collation)?.pop().unwrap_or_default();
                let e = self.expr(expr)?;
                self.collate(e, &name)
            }
            ast::Expr::Function(f) if let Some(call) = self.routine_call(f)? => Ok(call),
            ast::Expr::Function(f) => self.special_call(f).transpose().unwrap_or_else(|| self.function(f)),
            ast::Expr::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            ast::Expr::Exists { subquery, negated } => {
                let query = self.query(subquery, false)?;
                let cols = query.out.iter().map(|o| o.col).collect();
                let sub = Sub { kind: SubKind::Exists, left: Vec::new(), rel: query.rel, cols };
                Ok(Expr::new(Kind::Sub(Box::new(sub)), Type::Bool).negated(*negated))
            }
            ast::Expr::Subquery(q) => {
                let query = self.query(q, false)?;
                let [out] = query.out.as_slice() else {
                    return Err(Error::syntax("subquery must return only one column"));
                };
                let (col, ty) = (out.col, out.ty);
                let sub = Sub { kind: SubKind::Scalar, left: Vec::new(), rel: query.rel, cols: vec![col] };
                Ok(Expr::new(Kind::Sub(Box::new(sub)), ty))
            }
            ast::Expr::Array(a) => self.array(&a.elem, None),
            ast::Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            ast::Expr::Tuple(items) => {
                let items = items.iter().map(|e| self.expr(e)).collect::<Result<_, _>>()?;
                super::rows::construct(items)
            }
            ast::Expr::QualifiedWildcard(name, _) => self.wildcard_row(name),
            other => {
                let name = format!("{other:?}");
                let name: String = name.chars().take_while(|c| c.is_alphanumeric()).collect();
                Err(Error::unsupported(format!("expression form {name}")))
            }
        }
    }

    /// Binds a condition. `clause` is named in the error.
    pub(crate) fn condition(&mut self, e: &ast::Expr, clause: &str) -> Result<Expr, Error> {
        let e = self.expr(e)?;
        self.boolean(e, clause)
    }

    pub(crate) fn boolean(&mut self, e: Expr, clause: &str) -> Result<Expr, Error> {
        if e.ty == Type::Unknown || e.ty == Type::Bool {
            return self.coerce(e, Type::Bool);
        }
        Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("argument of {clause} must be type boolean, not type {}", self.type_name(e.ty)),
        ))
    }

    fn column_name(
        &mut self,
        schema: Option<&ast::Ident>,
        qualifier: Option<&ast::Ident>,
        name: &ast::Ident,
    ) -> Result<Expr, Error> {
        let (s, q) = (schema.map(ident), qualifier.map(ident));
        let n = ident(name);
        if let Some(value) = self.variable(s.as_deref(), q.as_deref(), &n)? {
            return Ok(value);
        }
        match self.resolve(s.as_deref(), q.as_deref(), &n, qualifier.unwrap_or(name).span) {
            Ok(col) => {
                self.references.extend(self.stored.is_some().then_some((name.span, col)));
                Ok(self.col_expr(col))
            }
            Err(e) => {
                if q.is_none()
                    && e.sqlstate == SqlState::UNDEFINED_COLUMN
                    && let Some(row) = self.whole_row(&n)
                {
                    return Ok(row);
                }
                if e.sqlstate == SqlState::UNDEFINED_COLUMN
                    && let Some(column) = self.system_column(q.as_deref(), &n)?
                {
                    return Ok(column);
                }
                // The few functions that PostgreSQL calls without parentheses.
                let bare = matches!(
                    n.as_str(),
                    "current_schema"
                        | "current_catalog"
                        | "current_role"
                        | "current_user"
                        | "session_user"
                        | "user"
                        | "localtime"
                        | "localtimestamp"
                        | "current_date"
                        | "current_time"
                        | "current_timestamp"
                );
                if bare && q.is_none() && name.quote_style.is_none() {
                    return self.call(&n, Vec::new(), name.span);
                }
                if self.stored.as_ref().is_some_and(|s| s.is_default) {
                    return Err(Error::new(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        "cannot use column reference in DEFAULT expression",
                    ));
                }
                Err(e)
            }
        }
    }

    fn literal(&mut self, v: &Value, span: Span) -> Result<Expr, Error> {
        Ok(match v {
            Value::Number(n, _) => self.number(n)?,
            Value::Boolean(b) => Expr::bool(*b),
            Value::Null => Expr::constant(Datum::Null, Type::Unknown),
            Value::Placeholder(p) if let Some(value) = self.numbered_variable(p) => value?,
            Value::Placeholder(p) => {
                let number: usize = p.strip_prefix('$').and_then(|n| n.parse().ok()).unwrap_or(0);
                if number == 0 || number > PARAMETERS_MAX || self.stored.is_some() {
                    let error =
                        Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter {p}"));
                    return Err(self.at(error, span));
                }
                if self.params.len() < number {
                    self.params.resize(number, None);
                }
                Expr::new(
                    Kind::Param(number - 1),
                    self.plain(self.params[number - 1].unwrap_or(Type::Unknown))?,
                )
            }
            Value::HexStringLiteral(s) if s.starts_with("0x") => self.number(s)?,
            Value::HexStringLiteral(s) | Value::SingleQuotedByteStringLiteral(s) => {
                let (ty, radix) =
                    (Type::Bit(None), if matches!(v, Value::HexStringLiteral(_)) { 'x' } else { 'b' });
                Expr::constant(text::parse_text(&ty, &format!("{radix}{s}"), self.settings)?, ty)
            }
            other => match other.clone().into_string() {
                Some(s) => self.string_literal(s, span),
                None => return Err(Error::unsupported("this literal")),
            },
        })
    }

    fn number(&mut self, n: &str) -> Result<Expr, Error> {
        let plain = n.replace('_', "");
        if let Ok(v) = plain.parse::<i32>() {
            return Ok(Expr::constant(Datum::Int4(v), Type::Int4));
        }
        if let Ok(v) = plain.parse::<i64>() {
            return Ok(Expr::constant(Datum::Int8(v), Type::Int8));
        }
        let ty = Type::Numeric(None);
        Ok(Expr::constant(text::parse_text(&ty, &plain, self.settings)?, ty))
    }

    fn unary(&mut self, op: UnaryOperator, expr: &ast::Expr) -> Result<Expr, Error> {
        let symbol = match op {
            UnaryOperator::Not => {
                return Ok(self.condition(expr, "NOT")?.negated(true));
            }
            UnaryOperator::Minus => {
                // Signs belong to a number before it gets its type, also across brackets.
                let (mut operand, mut negative) = (expr, true);
                loop {
                    match operand {
                        ast::Expr::Nested(inner) => operand = inner,
                        ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
                            (operand, negative) = (expr, !negative);
                        }
                        ast::Expr::Value(ast::ValueWithSpan { value: Value::Number(n, _), .. }) => {
                            return self.number(&format!("{}{n}", if negative { "-" } else { "" }));
                        }
                        _ => break,
                    }
                }
                "-"
            }
            UnaryOperator::Plus => "+",
            UnaryOperator::BitwiseNot => "~",
            UnaryOperator::PGAbs => "@",
            UnaryOperator::PGSquareRoot => "|/",
            UnaryOperator::PGCubeRoot => "||/",
            other => return Err(Error::unsupported(format!("operator {other}"))),
        };
        let e = self.expr(expr)?;
        let f = resolve_operator(symbol, None, &e.ty)?;
        let arg = self.coerce(e, f.arg_types[0])?;
        let ty = f.result;
        Ok(self.make_call(Function::Builtin(f), vec![arg], ty))
    }

    /// Walks down the left side of a chain of operators without recursion.
    fn binary_chain(&mut self, e: &ast::Expr) -> Result<Expr, Error> {
        let mut spine = Vec::new();
        let mut at = e;
        while let ast::Expr::BinaryOp { left, op, right } = at {
            spine.push((op, right.as_ref()));
            at = left;
        }
        let first = self.expr(at)?;
        self.fold_chain(first, spine)
    }

    fn fold_chain(
        &mut self,
        mut acc: Expr,
        mut spine: Vec<(&BinaryOperator, &ast::Expr)>,
    ) -> Result<Expr, Error> {
        while let Some((op, right)) = spine.pop() {
            match op {
                BinaryOperator::And | BinaryOperator::Or => {
                    let is_and = *op == BinaryOperator::And;
                    let clause = if is_and { "AND" } else { "OR" };
                    let mut items = Vec::new();
                    let folds = self.folds;
                    let mut add = |e: Expr| match e.kind {
                        _ if !folds => items.push(e),
                        Kind::And(list) if is_and => items.extend(list),
                        Kind::Or(list) if !is_and => items.extend(list),
                        _ => items.push(e),
                    };
                    add(self.boolean(acc, clause)?);
                    add(self.condition(right, clause)?);
                    while spine.last().is_some_and(|(next, _)| *next == op) {
                        let (_, right) = spine.pop().expect("there is a next one");
                        add(self.condition(right, clause)?);
                    }
                    acc = Expr::new(if is_and { Kind::And(items) } else { Kind::Or(items) }, Type::Bool);
                }
                _ if Self::is_row_operation(&acc, op, right) => {
                    acc = self.row_operation(acc, op, right, None)?
                }
                _ => {
                    let symbol = operator_symbol(op)?;
                    let span = sqlparser::ast::Spanned::span(right);
                    let right = self.expr(right)?;
                    acc = self.operator(&symbol, acc, right, Some(span))?;
                }
            }
        }
        Ok(acc)
    }

    fn row_comparison(&mut self, l: &[Expr], symbol: &str, r: &[Expr]) -> Result<Expr, Error> {
        if l.len() != r.len() {
            return Err(Error::syntax("unequal number of entries in row expressions"));
        }
        let pairs: Vec<_> = l.iter().cloned().zip(r.iter().cloned()).collect();
        // Rows inside rows compare as values.
        let pairs: Vec<_> = pairs.into_iter().map(|(a, b)| (super::rows::opaque(a), b)).collect();
        match symbol {
            "=" | "<>" => {
                let mut items = Vec::new();
                for (a, b) in pairs {
                    items.push(self.operator("=", a, b, None)?);
                }
                Ok(Expr::and(items).negated(symbol == "<>"))
            }
            "<" | "<=" | ">" | ">=" => {
                if pairs.len() > ROW_NESTED_MAX {
                    return self.wide_row_comparison(pairs, symbol);
                }
                // (a, b) < (c, d): a < c OR (a = c AND b < d)
                let strict = &symbol[..1];
                let mut result: Option<Expr> = None;
                for (i, (a, b)) in pairs.iter().cloned().enumerate().rev() {
                    let last = i + 1 == pairs.len();
                    let op = if last { symbol } else { strict };
                    let less = self.operator(op, a.clone(), b.clone(), None)?;
                    result = Some(match result {
                        None => less,
                        Some(rest) => {
                            let equal = self.operator("=", a, b, None)?;
                            Expr::new(Kind::Or(vec![less, Expr::and(vec![equal, rest])]), Type::Bool)
                        }
                    });
                }
                result.ok_or_else(|| Error::syntax("empty row expression"))
            }
            _ => Err(Error::unsupported(format!("operator {symbol} between rows"))),
        }
    }

    /// (a, b, ..) < (c, d, ..): the first pair that is not equal decides.
    fn wide_row_comparison(&mut self, pairs: Vec<(Expr, Expr)>, symbol: &str) -> Result<Expr, Error> {
        let last = pairs.len() - 1;
        let mut whens = Vec::with_capacity(last);
        for (i, (a, b)) in pairs.into_iter().enumerate() {
            if i == last {
                let decides = self.operator(symbol, a, b, None)?;
                return Ok(Expr::new(Kind::Case(whens, Some(Box::new(decides))), Type::Bool));
            }
            let equal = self.operator("=", a.clone(), b.clone(), None)?;
            let differ = Expr::new(Kind::Is(Box::new(equal), Some(true)), Type::Bool).negated(true);
            whens.push((differ, self.operator(&symbol[..1], a, b, None)?));
        }
        Err(Error::syntax("empty row expression"))
    }

    /// Makes `l op r`.
    pub(crate) fn operator(&mut self, op: &str, l: Expr, r: Expr, span: Option<Span>) -> Result<Expr, Error> {
        if let (Some(l), Some(r)) = (super::rows::constructed(&l), super::rows::constructed(&r)) {
            return self.row_comparison(l, op, r);
        }
        if let (Some(l), Some(r)) = (self.fields(&l), self.fields(&r))
            && (l.len() != r.len() || l.iter().zip(&*r).any(|(l, r)| !matches!((self.plain(l.1), self.plain(r.1)), (Ok(l), Ok(r)) if comparable(l, r))))
        {
            return Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                "cannot compare rows with dissimilar columns",
            ));
        }
        self.check_operands(op, [&l, &r])?;
        if Self::is_trigram_operation(op, [l.ty, r.ty]) {
            return self.trigram_operation(op, vec![l, r]);
        }
        let f = resolve_operator(op, Some(&l.ty), &r.ty).map_err(|e| match span {
            Some(s) => self.at(e, s),
            None => e,
        })?;
        let l = self.coerce(l, f.arg_types[0])?;
        let r = self.coerce(r, f.arg_types[1])?;
        if let Some(c) = Comparison::from_symbol(op)
            && f.result == Type::Bool
            && comparable(l.ty, r.ty)
        {
            if let (Kind::Const(a), Kind::Const(b), true) = (&l.kind, &r.kind, self.folds) {
                let value = if a.is_null() || b.is_null() {
                    Datum::Null
                } else {
                    Datum::Bool(c.holds(isochrone_types::compare(a, b)))
                };
                return Ok(Expr::constant(value, Type::Bool));
            }
            return Ok(Expr::new(Kind::Compare(c, Box::new([l, r])), Type::Bool));
        }
        let ty = f.result;
        Ok(self.make_call(Function::Builtin(f), vec![l, r], ty))
    }

    /// Brings the two sides of an equality to one type.
    pub(crate) fn equal_operands(&mut self, l: Expr, r: Expr) -> Result<(Expr, Expr), Error> {
        let f = resolve_operator("=", Some(&l.ty), &r.ty)?;
        let l = self.coerce(l, f.arg_types[0])?;
        let r = self.coerce(r, f.arg_types[1])?;
        if comparable(l.ty, r.ty) {
            return Ok((l, r));
        }
        let ty = common_type(&[l.ty, r.ty], "=")?;
        Ok((self.coerce(l, ty)?, self.coerce(r, ty)?))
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

    fn like(
        &mut self,
        op: &str,

        expr: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
    ) -> Result<Expr, Error> {
        let x = self.expr(expr)?;
        let mut p = self.expr(pattern)?;
        if let Some(escape) = escape {
            let e = self.expr(escape)?;
            p = self.call("like_escape", vec![p, e], Span::empty())?;
        }
        self.operator(op, x, p, None)
    }

    fn is_test(&mut self, e: &ast::Expr, test: Option<bool>, negated: bool) -> Result<Expr, Error> {
        let clause = match test {
            Some(true) => "IS TRUE",
            Some(false) => "IS FALSE",
            None => "IS UNKNOWN",
        };
        let e = self.condition(e, clause)?;
        Ok(Expr::new(Kind::Is(Box::new(e), test), Type::Bool).negated(negated))
    }

    fn distinct_from(&mut self, a: &ast::Expr, b: &ast::Expr, negated: bool) -> Result<Expr, Error> {
        let (a, b) = (self.expr(a)?, self.expr(b)?);
        let mut distinct = |a, b| {
            Ok::<_, Error>(Expr::new(Kind::Distinct(Box::new(self.equal_operands(a, b)?.into())), Type::Bool))
        };
        let e = match (super::rows::constructed(&a), super::rows::constructed(&b)) {
            (Some(a), Some(b)) if a.len() != b.len() => {
                return Err(Error::syntax("unequal number of entries in row expressions"));
            }
            (Some(a), Some(b)) => Expr::new(
                Kind::Or(
                    a.iter().zip(b).map(|(a, b)| distinct(a.clone(), b.clone())).collect::<Result<_, _>>()?,
                ),
                Type::Bool,
            ),
            _ => distinct(a, b)?,
        };
        Ok(e.negated(negated))
    }

    fn in_list(&mut self, expr: &ast::Expr, list: &[ast::Expr], negated: bool) -> Result<Expr, Error> {
        let x = self.expr(expr)?;
        let items = list.iter().map(|e| self.expr(e)).collect::<Result<Vec<_>, _>>()?;
        if x.ty.is_row() || items.iter().any(|i| i.ty != x.ty && common_type(&[x.ty, i.ty], "IN").is_err()) {
            // Here, unlike in `=`, rows that are cast to a composite type still compare field by field.
            let each = items.into_iter().map(|item| match (&x.kind, &item.kind) {
                (Kind::Call(f, l), Kind::Call(g, r))
                    if [f.name(), g.name()] == [super::COMPOSITE_VALUE; 2] =>
                {
                    self.row_comparison(&l[1..], "=", &r[1..])
                }
                _ => self.operator("=", x.clone(), item, None),
            });
            return Ok(Expr::new(Kind::Or(each.collect::<Result<_, _>>()?), Type::Bool).negated(negated));
        }
        if items.len() == 1 && items[0].ty != Type::Unknown {
            let item = items.into_iter().next().expect("there is one");
            return Ok(self.operator("=", x, item, None)?.negated(negated));
        }
        let mut types = vec![x.ty];
        types.extend(items.iter().map(|i| i.ty));
        let ty = common_type(&types, "IN")?;
        let same = |e: &Expr| comparable(e.ty, ty) && ty.is_integer();
        let x = if same(&x) { x } else { self.coerce(x, ty)? };
        let mut coerced = Vec::with_capacity(items.len());
        for i in items {
            let i = if same(&i) { i } else { self.coerce(i, ty)? };
            coerced.push(i);
        }
        if self.folds
            && coerced.len() > LIST_HASHED_FROM
            && coerced.iter().all(|i| matches!(i.kind, Kind::Const(_)))
        {
            let mut hashed = HashedList { values: FxHashSet::default(), has_null: false };
            for i in coerced {
                match i.kind {
                    Kind::Const(Datum::Null) => hashed.has_null = true,
                    Kind::Const(d) => {
                        hashed.values.insert(d);
                    }
                    _ => {}
                }
            }
            return Ok(Expr::new(Kind::InSet(Box::new(x), Arc::new(hashed)), Type::Bool).negated(negated));
        }
        Ok(Expr::new(Kind::InList(Box::new(x), coerced), Type::Bool).negated(negated))
    }

    fn quant_op(&mut self, symbol: &str, l: Expr, element: Type) -> Result<(QuantOp, Expr, Type), Error> {
        let f = resolve_operator(symbol, Some(&l.ty), &element)?;
        if f.result != Type::Bool {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires operator to yield boolean",
            ));
        }
        let (lt, rt) = (f.arg_types[0], f.arg_types[1]);
        let l = self.coerce(l, lt)?;
        let op = match Comparison::from_symbol(symbol) {
            Some(c) if comparable(l.ty, rt) => QuantOp::Compare(c),
            _ => QuantOp::Call(Arc::new(Function::Builtin(f))),
        };
        Ok((op, l, rt))
    }

    fn quantified(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        all: bool,
    ) -> Result<Expr, Error> {
        let symbol = operator_symbol(op)?;
        let l = self.expr(left)?;
        if Self::is_row_operation(&l, op, right) {
            return self.row_operation(l, op, right, Some(all));
        }
        if let ast::Expr::Subquery(q) = strip(right) {
            let query = self.query(q, false)?;
            let [out] = query.out.as_slice() else {
                return Err(Error::syntax("subquery has too many columns"));
            };
            let value = Expr::col(out.col, out.ty);
            self.check_operands(&symbol, [&l, &value])?;
            let (op, l, rt) = self.quant_op(&symbol, l, out.ty)?;
            let value = self.coerce(value, rt)?;
            let col = self.new_col(&out.name, value.ty);
            let rel = crate::rel::Rel::Project { input: Box::new(query.rel), exprs: vec![(col, value)] };
            let sub = Sub { kind: SubKind::Quantified(op, all), left: vec![l], rel, cols: vec![col] };
            return Ok(Expr::new(Kind::Sub(Box::new(sub)), Type::Bool));
        }
        let mut r = self.expr(right)?;
        self.check_operands(&symbol, [&l, &r])?;
        if r.ty == Type::Unknown {
            let element = if l.ty == Type::Unknown { Type::Text } else { l.ty };
            let array = element.base().array_of().ok_or_else(|| Error::unsupported("arrays of arrays"))?;
            r = self.coerce(r, array)?;
        }
        let Some(element) = r.ty.element() else {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires array on right side",
            ));
        };
        let (op, l, rt) = self.quant_op(&symbol, l, element)?;
        if !comparable(rt, element) {
            let array = rt.base().array_of().ok_or_else(|| Error::unsupported("arrays of arrays"))?;
            r = self.coerce(r, array)?;
        }
        Ok(Expr::new(Kind::Quantified(op, all, Box::new([l, r])), Type::Bool))
    }

    fn interval(&mut self, i: &ast::Interval) -> Result<Expr, Error> {
        let ast::Expr::Value(v) = i.value.as_ref() else {
            return Err(Error::unsupported("INTERVAL of an expression"));
        };
        let mut s = match &v.value {
            Value::Number(n, _) => n.clone(),
            other => other.clone().into_string().ok_or_else(|| Error::syntax("a string was expected"))?,
        };
        let modifier = super::types::interval_qualifier(i)?;
        if let Some(f) = &i.leading_field
            && modifier.is_none()
        {
            // Units that no type has, such as WEEK.
            if s.trim().parse::<f64>().is_err() {
                return Err(Error::unsupported(format!(
                    "an interval qualifier {f} after a compound interval"
                )));
            }
            s = format!("{} {}", s.trim(), f.to_string().to_lowercase());
        }
        let ty = Type::Interval(modifier);
        self.cast_to(Expr::constant(Datum::text(s), Type::Unknown), ty, CastContext::Explicit)
    }

    fn rounding(&mut self, name: &str, expr: &ast::Expr, field: &ast::CeilFloorKind) -> Result<Expr, Error> {
        if !matches!(field, ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime)) {
            return Err(Error::unsupported(format!("{name} to a unit")));
        }
        let e = self.expr(expr)?;
        self.call(name, vec![e], Span::empty())
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        whens: &[ast::CaseWhen],
        other: Option<&ast::Expr>,
    ) -> Result<Expr, Error> {
        let operand = operand.map(|o| self.expr(o)).transpose()?;

        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for w in whens {
            conditions.push(match &operand {
                Some(o) => {
                    let v = self.expr(&w.condition)?;
                    self.operator("=", o.clone(), v, None)?
                }
                None => self.condition(&w.condition, "CASE/WHEN")?,
            });
            results.push(self.expr(&w.result)?);
        }
        let other = other.map(|o| self.expr(o)).transpose()?;
        // PostgreSQL looks at ELSE first.
        let mut types: Vec<Type> = other.iter().map(|e| e.ty).collect();
        types.extend(results.iter().map(|e| e.ty));
        let ty = common_type(&types, "CASE")?;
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

    /// Converts as operators and functions convert their operands.
    pub(crate) fn coerce(&mut self, e: Expr, ty: Type) -> Result<Expr, Error> {
        // Functions of any type take a `regclass` as its name.
        let context =
            if e.ty.is_reg() && ty == Type::Text { CastContext::Assignment } else { CastContext::Implicit };
        self.cast_to(e, ty, context)
    }

    /// Converts as values are assigned to a column.
    pub(crate) fn assign(&mut self, e: Expr, ty: Type, column: &str) -> Result<Expr, Error> {
        if e.ty != Type::Unknown && !can_cast(&e.ty, &self.plain(ty)?, CastContext::Assignment) {
            return Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "column \"{column}\" is of type {} but expression is of type {}",
                    self.type_name(ty),
                    self.type_name(e.ty)
                ),
            )
            .with_hint("You will need to rewrite or cast the expression."));
        }
        self.cast_to(e, ty, CastContext::Assignment)
    }

    /// The type of what nothing gave a type is text.
    pub(crate) fn known(&mut self, e: Expr) -> Result<Expr, Error> {
        if e.ty == Type::Unknown { self.coerce(e, Type::Text) } else { Ok(e) }
    }

    pub(crate) fn cast_to(&mut self, mut e: Expr, ty: Type, context: CastContext) -> Result<Expr, Error> {
        if e.ty == ty || ty == Type::Unknown {
            return Ok(e);
        }
        if ty.has_domain() {
            return self.cast_to_domain(e, ty, context);
        }
        if let (Type::Composite(_), Some(items)) = (ty, super::rows::constructed(&e)) {
            return self.cast_row(items.to_vec(), ty, context);
        }
        // In a stored expression a name is not looked up by the session's path alone.
        if let (Kind::Const(Datum::Text(name)), Type::Regclass) = (&e.kind, ty)
            && name.trim().parse::<u32>().is_err()
            && name.trim() != "-"
        {
            return Ok(Expr::constant(Datum::Oid(self.relation_oid(name)?), ty));
        }
        if e.ty == Type::Unknown {
            match &e.kind {
                Kind::Const(Datum::Null) => return Ok(Expr::constant(Datum::Null, ty)),
                Kind::Const(d) => {
                    self.settings_dependent |= is_dated(ty) || ty == Type::Regrole;
                    let s = d.as_str().unwrap_or_default();
                    let value = match context {
                        // An explicit cast cuts what is too long. An interval's fields say what its numbers mean.
                        CastContext::Explicit if ty != ty.base() && !matches!(ty, Type::Interval(_)) => {
                            let v = text::parse_text(&ty.base(), s, self.settings)?;
                            cast(v, &ty.base(), &ty, context, self.settings)?
                        }
                        _ if super::lookup::follows_path(ty) => self.named_value(s, ty)?,
                        _ => text::parse_text(&ty, s, self.settings)?,
                    };
                    self.note_literal(s, &value, ty);
                    return Ok(Expr::constant(value, ty));
                }
                Kind::Param(n) => {
                    let n = *n;
                    self.inferred.push((n, ty));
                    let known = match self.params[n] {
                        None => {
                            self.params[n] = Some(ty.base());
                            ty.base()
                        }
                        Some(t) => t,
                    };
                    e.ty = self.plain(known)?;
                    return self.cast_to(e, ty, context);
                }
                _ => {
                    // An expression over unknowns, such as a column of a derived table: text.
                    e.ty = Type::Text;
                    return self.cast_to(e, ty, context);
                }
            }
        }
        if !can_cast(&e.ty, &ty, context) {
            return Err(Error::new(
                SqlState::CANNOT_COERCE,
                format!("cannot cast type {} to {}", self.type_name(e.ty), self.type_name(ty)),
            ));
        }
        // Only a modifier is dropped: the value stays. A cast needs its own type to round or cut.
        if e.ty.same_base(ty) && ty == ty.base() && !matches!(e.kind, Kind::Cast(..)) {
            e.ty = ty;
            return Ok(e);
        }
        if let (Kind::Const(d), true) = (&e.kind, self.folds) {
            let dated = |t: Type| is_dated(t) || matches!(t, Type::Bytea | Type::Regrole);
            if (d.is_null() || !(dated(e.ty) || dated(ty)))
                && let Ok(v) = cast(d.clone(), &e.ty, &ty, context, self.settings)
            {
                compile::folded(d.memory_bytes(), v.memory_bytes());
                return Ok(Expr::constant(v, ty));
            }
        }
        Ok(Expr::new(Kind::Cast(Box::new(e), context), ty))
    }
}

/// Without parentheses.
pub(crate) fn strip(mut e: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = e {
        e = inner;
    }
    e
}

pub(super) fn operator_symbol(op: &BinaryOperator) -> Result<String, Error> {
    Ok(match op {
        BinaryOperator::Custom(s) => s.clone(),
        BinaryOperator::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
        BinaryOperator::NotEq => "<>".to_owned(),
        BinaryOperator::Xor
        | BinaryOperator::Overlaps
        | BinaryOperator::Match
        | BinaryOperator::Regexp
        | BinaryOperator::Glob
        | BinaryOperator::Assignment => return Err(Error::unsupported(format!("operator {op}"))),
        other => other.to_string(),
    })
}

/// Do the text forms of this type depend on settings or the time?
fn is_dated(ty: Type) -> bool {
    use isochrone_types::Category::{Composite, DateTime, Timespan};
    let ty = ty.element().unwrap_or(ty);
    matches!(ty.subtype().unwrap_or(ty).category(), Composite | DateTime | Timespan)
}
