//! What operators work on: constants, names, brackets, CASE, arrays and rows.

use super::calls::special;
use super::depth::{LEVEL_BYTES, POSTFIX_BYTES};
use super::{Parser, Result};
use crate::ast::{Expr, ExprKind, Literal, Step};
use crate::compile;
use crate::lexer::Kind;

/// How earlier releases stored the `*` of `(row).*`.
const STORED_ALL_FIELDS: &str = "\"\u{1}*\"";

impl Parser<'_> {
    /// An expression without operators around it.
    pub fn operand(&mut self) -> Result<Expr> {
        compile::build(2);
        let (start, token) = (self.index(), self.peek());
        let kind = match token.kind {
            Kind::Number => ExprKind::Literal(Literal::Number(self.number()?)),
            Kind::String => ExprKind::Literal(Literal::String(self.string()?)),
            Kind::BitString => {
                let digits = token.text[..1].to_ascii_lowercase() + &self.value(Kind::BitString)?;
                ExprKind::Literal(Literal::BitString(digits))
            }
            Kind::Parameter => ExprKind::Parameter(self.advance().text[1..].parse().unwrap_or(u32::MAX)),
            Kind::Word | Kind::QuotedName => self.worded_operand()?,
            _ if self.is_bracketed_query() => ExprKind::Subquery(self.bracketed(Self::query)?),
            _ if self.is_lenient() && token.text == "[" => self.array()?,
            _ if self.eat_lenient("{") => self.odbc_escape()?,
            _ => match <[Expr; 1]>::try_from(self.bracketed_list(Self::expr)?) {
                Ok([Expr { kind: ExprKind::Row { items, .. }, .. }])
                    if self.is_lenient() && self.key() == "overlaps" =>
                {
                    self.row(items, false, start)?
                }
                Ok([inner]) => return self.with_steps(inner, start),
                Err(items) => self.row(items, false, start)?,
            },
        };
        let takes_steps =
            matches!(kind, ExprKind::Column(_) | ExprKind::Parameter(_) | ExprKind::Subquery(_));
        let operand = Expr { kind, span: self.span_from(start) };
        if takes_steps || self.is_lenient() { self.with_steps(operand, start) } else { Ok(operand) }
    }

    fn with_steps(&mut self, base: Expr, start: usize) -> Result<Expr> {
        if !matches!(self.key(), "." | "[") {
            return Ok(base);
        }
        let kind = ExprKind::Indirection(Box::new(base), self.steps()?);
        Ok(Expr { kind, span: self.span_from(start) })
    }

    /// Fields and subscripts, if any come next.
    pub fn steps(&mut self) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        while let Some(sign) = self.eat_any(&[".", "["]) {
            if matches!(steps.last(), Some(Step::AllFields)) {
                return Err(self.error_at("improper use of \"*\"", self.peek().span()));
            }
            steps.push(match sign {
                "." if self.eat("*") || self.eat(STORED_ALL_FIELDS) => Step::AllFields,
                "." => Step::Field(self.label()?),
                _ => self.nested(LEVEL_BYTES, Self::subscript)?,
            });
            self.deepen(POSTFIX_BYTES)?;
        }
        Ok(steps)
    }

    fn subscript(&mut self) -> Result<Step> {
        let lower = if self.key() == ":" { None } else { Some(self.expr()?) };
        let step = match (lower, self.eat(":")) {
            (Some(index), false) => Step::Index(index),
            (lower, _) => Step::Slice(lower, if self.key() == "]" { None } else { Some(self.expr()?) }),
        };
        self.expect("]").map(|()| step)
    }

    /// Whether the next word names no column even in the lenient mode.
    fn is_never_a_column(&self) -> bool {
        matches!(
            self.key(),
            "select" | "from" | "where" | "when" | "then" | "else" | "end" | "union" | "intersect" | "except"
        )
    }

    /// An operand that begins with a word or a quoted name.
    fn worded_operand(&mut self) -> Result<ExprKind> {
        if self.keyword_at(0).is_some() && !(self.is_lenient() && self.key_at(1) == ".") {
            if let Some(kind) = self.keyword_operand()? {
                return Ok(kind);
            }
            if self.is_never_a_column() {
                return Err(self.unexpected());
            }
        }
        let name_tokens = self.name_tokens();
        if self.is_typed_constant(name_tokens) {
            return self.typed_constant();
        }
        let can_be_called = name_tokens > 1 || self.is_function_ident() || self.is_lenient();
        if self.key_at(name_tokens) == "(" && can_be_called || !self.is_ident() && !self.is_lenient() {
            let name = self.function_name()?;
            return self.call(name).map(ExprKind::Call);
        }
        let mut parts = vec![self.ident()?];
        while self.eat(".") {
            compile::step();
            if self.eat("*") {
                return Ok(ExprKind::Star(parts));
            }
            parts.push(self.name_part()?);
        }
        Ok(ExprKind::Column(parts))
    }

    /// How many tokens the dotted name has that comes next.
    pub(super) fn name_tokens(&self) -> usize {
        let mut count = 1;
        while self.key_at(count) == "." && self.category_at(count + 1).is_some() {
            count += 2;
        }
        count
    }

    fn keyword_operand(&mut self) -> Result<Option<ExprKind>> {
        let (start, word) = (self.index(), self.key());
        let is_special = match word {
            "null" | "true" | "false" | "default" | "case" => true,
            "array" => !self.is_lenient() || matches!(self.key_at(1), "(" | "["),
            "exists" | "row" => self.key_at(1) == "(",
            _ => return self.special_call(),
        };
        if !is_special {
            return Ok(None);
        }
        self.advance();
        Ok(Some(match word {
            "null" => ExprKind::Literal(Literal::Null),
            "true" | "false" => ExprKind::Literal(Literal::Boolean(word == "true")),
            "default" => ExprKind::Default,
            "case" => self.nested(LEVEL_BYTES, Self::case)?,
            "array" if self.key() == "(" => ExprKind::ArrayQuery(self.bracketed(Self::query)?),
            "array" => self.array()?,
            "exists" => ExprKind::Exists(self.bracketed(Self::query)?),
            _ => {
                let items = self.bracketed_items(Self::expr)?;
                self.row(items, true, start)?
            }
        }))
    }

    fn case(&mut self) -> Result<ExprKind> {
        let operand = if self.key() == "when" { None } else { Some(Box::new(self.expr()?)) };
        let mut whens = Vec::new();
        while whens.is_empty() || self.key() == "when" {
            self.expect("when")?;
            let condition = self.expr()?;
            self.expect("then")?;
            whens.push((condition, self.expr()?));
        }
        let otherwise = self.after("else", Self::expr)?.map(Box::new);
        self.expect("end").map(|()| ExprKind::Case { operand, whens, otherwise })
    }

    /// A list in square brackets.
    fn array(&mut self) -> Result<ExprKind> {
        self.expect("[")?;
        let items = self.nested(LEVEL_BYTES, |p| match p.key() {
            "]" => Ok(Vec::new()),
            "[" if !p.is_lenient() => p.list(|p| {
                let start = p.index();
                Ok(Expr { kind: p.array()?, span: p.span_from(start) })
            }),
            _ => p.list(Self::expr),
        })?;
        self.expect("]").map(|()| ExprKind::Array(items))
    }

    /// A row of these items, or the OVERLAPS that it begins.
    fn row(&mut self, mut items: Vec<Expr>, explicit: bool, start: usize) -> Result<ExprKind> {
        let span = self.peek().span();
        if !self.eat("overlaps") {
            return Ok(ExprKind::Row { items, explicit });
        }
        let right_start = self.index();
        self.eat("row");
        let mut right = self.bracketed_items(Self::expr)?;
        if self.is_lenient()
            && let [Expr { kind: ExprKind::Row { items, .. }, .. }] = &mut right[..]
        {
            right = std::mem::take(items);
        }
        for (side, length, start) in [("left", items.len(), start), ("right", right.len(), right_start)] {
            if length != 2 {
                let message = format!("wrong number of parameters on {side} side of OVERLAPS expression");
                return Err(self.error_at(message, self.span_from(start)));
            }
        }
        items.extend(right);
        Ok(special("overlaps", span, items))
    }
}
