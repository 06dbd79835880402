//! Calls of functions, with their windows, and the functions that have a syntax of their own.

use super::{Parser, Result};
use crate::ast::{
    Argument, Call, Expr, ExprKind, Frame, FrameBound, JsonFunction, Literal, ObjectName, Over, Window,
};
use crate::lexer::Kind;
use crate::name::Name;
use crate::spellings::{EXCLUSIONS, FRAME_UNITS, TRIM_SIDES};
use crate::{Span, builder};

/// How earlier releases stored VARIADIC.
const STORED_VARIADIC: &str = "\"\u{1}variadic\" =>";

/// See [`Call::special`].
pub(super) fn special(name: &str, span: Span, args: Vec<Expr>) -> ExprKind {
    ExprKind::Call(Box::new(Call {
        special: true,
        ..Call::new(ObjectName::at(Name::bare(name), span), args)
    }))
}

fn string(value: String) -> Expr {
    ExprKind::Literal(Literal::String(value)).into()
}

impl Parser<'_> {
    /// The arguments of a call of this name, and the clauses after them.
    pub(super) fn call(&mut self, name: ObjectName) -> Result<Box<Call>> {
        let mut call = self.application(name)?;
        let is_alias = self.is_lenient() && self.key() != "over" && self.ends_select_item(1);
        if self.keyword_at(0).is_none() || is_alias {
            return Ok(call);
        }
        let span = self.peek().span();
        if self.eat("within group") {
            call.within_group =
                self.bracketed(|p| p.expect("order by").and_then(|()| p.list(Self::sort_key)))?;
            let clauses = [
                (!call.order_by.is_empty(), "multiple ORDER BY clauses"),
                (call.distinct, "DISTINCT"),
                (call.variadic, "VARIADIC"),
            ];
            if let Some((_, clause)) = clauses.iter().find(|(is_there, _)| *is_there) {
                return Err(self.error_at(format!("cannot use {clause} with WITHIN GROUP"), span));
            }
        }
        if self.eat("filter") {
            call.filter = Some(Box::new(self.bracketed(|p| p.expect("where").and_then(|()| p.expr()))?));
        }
        call.over = self.after("over", |p| match p.key() {
            "(" => Ok(Over::Window(Box::new(p.window()?))),
            _ => p.ident().map(Over::Named),
        })?;
        Ok(call)
    }

    /// The brackets after the name of a routine.
    pub(super) fn application(&mut self, name: ObjectName) -> Result<Box<Call>> {
        let mut call = Box::new(Call::new(name, Vec::new()));
        let json = JsonFunction::named(&call.name.name).filter(|_| call.name.schema.is_none());
        self.bracketed(|p| {
            if let Some(function) = json
                && p.json_arguments(function, &mut call)?
            {
                return Ok(());
            }
            call.star = p.eat("*") || p.eat_lenient("all *");
            if call.star && p.eat_lenient("order by") {
                // Without arguments there is nothing to order.
                p.list(Self::sort_key)?;
            }
            if call.star || p.key() == ")" {
                return Ok(());
            }
            let quantifier = p.eat_any(&["distinct", "all"]);
            call.distinct = quantifier == Some("distinct");
            if p.eat_stored("*") {
                // All rows counted as one.
                call.args
                    .push(Argument { name: None, value: ExprKind::Literal(Literal::Boolean(true)).into() });
                return Ok(());
            }
            loop {
                call.variadic = quantifier.is_none() && (p.eat("variadic") || p.eat(STORED_VARIADIC));
                call.args.push(p.argument()?);
                if call.variadic || !p.eat(",") {
                    break;
                }
            }
            call.order_by = p.list_after("order by", Self::sort_key)?;
            Ok(())
        })?;
        Ok(call)
    }

    pub(super) fn argument(&mut self) -> Result<Argument> {
        let mut name = None;
        let is_named = matches!(self.key_at(1), "=>" | ":=")
            || self.is_lenient() && self.key_at(1) == ":"
            || self.is_stored() && self.is_ident() && self.key_at(1) == "value";
        if is_named && self.category_at(0).is_some() {
            name = Some(self.function_ident()?);
            self.advance();
        }
        Ok(Argument { name, value: self.expr()? })
    }

    /// A call without a window or a filter, as FROM and the keys of an index have it, if one comes next.
    pub(super) fn plain_call(&mut self) -> Result<Option<Expr>> {
        let start = self.index();
        let can_be_called = self.is_function_ident()
            || self.category_at(0).is_some() && (self.key_at(1) == "." || self.is_lenient());
        let is_called = self.key_at(self.name_tokens()) == "(" && can_be_called;
        let kind = match self.special_call()? {
            Some(kind) => kind,
            None if is_called => {
                let name = self.function_name()?;
                ExprKind::Call(self.application(name)?)
            }
            None => return Ok(None),
        };
        Ok(Some(Expr { kind, span: self.span_from(start) }))
    }

    /// A function that is named by a keyword, if one comes next.
    pub(super) fn special_call(&mut self) -> Result<Option<ExprKind>> {
        let (start, word, span) = (self.index(), self.key(), self.peek().span());
        let is_called = self.key_at(1) == "(";
        let arguments: fn(&mut Self) -> Result<Vec<Expr>> = match word {
            "current_schema" if is_called || self.peek_at(1).kind == Kind::String => return Ok(None),
            "current_time" | "current_timestamp" | "localtime" | "localtimestamp"
                if is_called && self.key_at(2) != ")" =>
            {
                |p| match p.is_stored() {
                    true => p.list(Self::expr),
                    false => {
                        Ok(vec![ExprKind::Literal(Literal::Number(p.integer::<u32>()?.to_string())).into()])
                    }
                }
            }
            "current_time" | "current_timestamp" | "localtime" | "localtimestamp" | "current_date"
            | "current_user" | "current_role" | "session_user" | "user" | "current_catalog"
            | "current_schema" => {
                self.advance();
                self.eat_lenient("( )");
                return Ok(Some(special(word, span, Vec::new())));
            }
            "collation" if self.eat("collation for") => {
                return Ok(Some(special("pg_collation_for", span, vec![self.bracketed(Self::expr)?])));
            }
            _ if !is_called && (word != "cast" || self.is_lenient()) => return Ok(None),
            // A user's function may have one of these names.
            "extract" | "position" | "treat" | "normalize"
                if self.is_lenient()
                    && self.is_called_without(&["from", "in", "as", "nfc", "nfd", "nfkc", "nfkd"]) =>
            {
                return Ok(None);
            }
            "coalesce" | "greatest" | "least" | "grouping" => |p| p.list(Self::expr),
            "nullif" => |p| Ok(vec![p.expr()?, p.expr_after(",")?]),
            "extract" if self.key_at(2) == "from" => |p| Err(p.unexpected()),
            "extract" => |p| Ok(vec![string(p.option_value()?), p.expr_after("from")?]),
            "position" => Self::position_arguments,
            "normalize" => Self::normalize_arguments,
            "cast" | "treat" | "trim" | "substring" | "overlay" => {
                self.advance();
                let inside = |p: &mut Self| match word {
                    "cast" | "treat" => p.cast(),
                    "trim" => p.trim(span),
                    _ => p.string_function(word, span),
                };
                return self.bracketed(inside).map(Some);
            }
            "xmlconcat" | "xmlelement" | "xmlexists" | "xmlforest" | "xmlparse" | "xmlpi" | "xmlroot"
            | "xmlserialize" => {
                self.advance();
                self.skip_item()?;
                return Ok(Some(ExprKind::Unsupported(Box::new(self.unsupported_from(start, "XML")))));
            }
            _ => return Ok(None),
        };
        self.advance();
        let arguments = self.bracketed(|p| {
            p.eat_stored("all");
            arguments(p)
        })?;
        Ok(Some(special(word, span, arguments)))
    }

    /// The pattern, and an expression.
    pub fn expr_after(&mut self, pattern: &str) -> Result<Expr> {
        self.expect(pattern).and_then(|()| self.expr())
    }

    fn cast(&mut self) -> Result<ExprKind> {
        let expr = Box::new(self.expr()?);
        self.expect("as")?;
        let ty = Box::new(self.type_name()?);
        if self.eat_stored("format") {
            self.expr()?;
        }
        Ok(ExprKind::Cast(expr, ty))
    }

    fn position_arguments(&mut self) -> Result<Vec<Expr>> {
        let first = self.restricted_expr()?;
        self.expect("in")?;
        Ok(vec![self.restricted_expr()?, first])
    }

    /// The name of a normal form of Unicode as a string, if one comes next.
    pub(super) fn normal_form(&mut self) -> Option<Expr> {
        self.eat_any(&["nfc", "nfd", "nfkc", "nfkd"]).map(|form| string(form.to_ascii_uppercase()))
    }

    fn normalize_arguments(&mut self) -> Result<Vec<Expr>> {
        let mut args = vec![self.expr()?];
        args.extend(self.after(",", |p| p.normal_form().ok_or_else(|| p.unexpected()))?);
        Ok(args)
    }

    fn trim(&mut self, span: Span) -> Result<ExprKind> {
        let name = self.choose(&TRIM_SIDES).unwrap_or("btrim");
        let has_from = self.eat("from");
        let mut args = self.list(Self::expr)?;
        if !has_from && args.len() == 1 {
            args.splice(..0, self.list_after("from", Self::expr)?);
        }
        Ok(special(name, span, args))
    }

    /// The inside of SUBSTRING or OVERLAY. With commas, either is a plain call.
    fn string_function(&mut self, name: &str, span: Span) -> Result<ExprKind> {
        let mut call = Call::new(ObjectName::at(Name::bare(name), span), Vec::new());
        if self.key() != ")" {
            call.args = self.list(Self::argument)?;
        }
        call.special = matches!(call.args[..], [Argument { name: None, .. }]) && self.key() != ")";
        let rest = match (name, self.key()) {
            _ if !call.special => Vec::new(),
            ("overlay", _) => vec![
                Some(self.expr_after("placing")?),
                Some(self.expr_after("from")?),
                self.after("for", Self::expr)?,
            ],
            (_, "similar") => vec![Some(self.expr_after("similar")?), Some(self.expr_after("escape")?)],
            (_, "for") => {
                let length = self.expr_after("for")?;
                let first = ExprKind::Literal(Literal::Number("1".to_owned())).into();
                vec![self.after("from", Self::expr)?.or(Some(first)), Some(length)]
            }
            _ => vec![Some(self.expr_after("from")?), self.after("for", Self::expr)?],
        };
        call.args.extend(rest.into_iter().flatten().map(|value| Argument { name: None, value }));
        Ok(ExprKind::Call(Box::new(call)))
    }

    /// The definition of a window, with its brackets.
    pub(super) fn window(&mut self) -> Result<Window> {
        let start = self.index();
        let window = self.bracketed(|p| {
            let has_base = p.is_ident() && !matches!(p.key(), "partition" | "rows" | "range" | "groups")
                || p.is_stored() && p.key() == "analyse";
            Ok(Window {
                base: if has_base { Some(p.ident()?) } else { None },
                partition_by: p.list_after("partition by", Self::expr)?,
                order_by: p.list_after("order by", Self::sort_key)?,
                frame: p.frame()?,
                span: Span::default(),
            })
        })?;
        Ok(Window { span: self.span_from(start), ..window })
    }

    fn frame(&mut self) -> Result<Option<Frame>> {
        let Some(units) = self.choose(&FRAME_UNITS) else { return Ok(None) };
        let has_end = self.eat("between");
        let (start, mut end) = (self.frame_bound()?, FrameBound::CurrentRow);
        if has_end {
            self.expect("and")?;
            end = self.frame_bound()?;
        }
        let exclusion = self.after("exclude", |p| p.expect_choice(&EXCLUSIONS))?.unwrap_or_default();
        Ok(Some(Frame { units, start, end, exclusion }))
    }

    fn frame_bound(&mut self) -> Result<FrameBound> {
        if self.eat("current row") {
            return Ok(FrameBound::CurrentRow);
        }
        let is_unbounded = matches!(self.key_at(1), "preceding" | "following") && self.eat("unbounded");
        let mut offset = if is_unbounded { None } else { Some(self.expr()?) };
        if self.is_lenient()
            && let ty = self.interval_type()?
            && ty.fields.is_some()
        {
            offset = offset.map(|text| builder::cast(text, ty));
        }
        Ok(match self.expect_any(&["preceding", "following"])? {
            "preceding" => FrameBound::Preceding(offset),
            _ => FrameBound::Following(offset),
        })
    }
}
