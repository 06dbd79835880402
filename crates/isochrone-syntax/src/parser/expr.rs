//! Operators, by precedence climbing. [`Precedence`] lists the levels.
//!
//! Operators of one level group from the left. Comparisons, patterns and IS DISTINCT FROM do not group at
//! all: `a < b < c` is an error.

use super::calls::special;
use super::depth::{LEVEL_BYTES, OPERATOR_BYTES, POSTFIX_BYTES};
use super::{Parser, Result};
use crate::ast::{Expr, ExprKind, IsTest, LikeKind, Literal, Meaning, Operator, Precedence};
use crate::lexer::{Kind, is_standard_operator};
use crate::spellings::IS_TESTS;

/// Where an expression stands. That decides which words can go on with it.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Anywhere,
    /// In a select list, where a last word such as `and` is the column's name.
    SelectItem,
    /// Before AND, IN or a constraint. No operator is a word there but IS DISTINCT FROM.
    Restricted,
    /// Before a constraint in the lenient mode, which leaves only NOT NULL and COLLATE to the column.
    LenientDefault,
}

impl Place {
    /// The place of a right operand. A word that binds tighter than the operator before it is no column's name.
    fn inner(self) -> Place {
        if self == Place::SelectItem { Place::Anywhere } else { self }
    }
}

impl Parser<'_> {
    /// An expression.
    pub fn expr(&mut self) -> Result<Expr> {
        self.expr_above(Precedence::Lowest, Place::Anywhere)
    }

    /// The expression after DEFAULT, which constraints may follow. It prints as [`crate::print::Restricted`].
    pub fn default_expr(&mut self) -> Result<Expr> {
        // In `DEFAULT NOT NULL` the value was left out.
        if self.is("not null") {
            return Err(self.unexpected());
        }
        let place = if self.is_lenient() { Place::LenientDefault } else { Place::Restricted };
        self.expr_above(Precedence::Lowest, place)
    }

    /// An expression that AND or IN follows.
    pub(super) fn restricted_expr(&mut self) -> Result<Expr> {
        if self.is_lenient() {
            self.expr_above(Precedence::Pattern, Place::Anywhere)
        } else {
            self.expr_above(Precedence::Lowest, Place::Restricted)
        }
    }

    pub(super) fn select_expr(&mut self) -> Result<Expr> {
        self.expr_above(Precedence::Lowest, Place::SelectItem)
    }

    /// An expression whose operators all bind tighter than `floor`.
    fn expr_above(&mut self, floor: Precedence, place: Place) -> Result<Expr> {
        self.nested(0, |p| {
            let start = p.index();
            let (mut left, mut ungrouped) = (p.prefixed(place)?, None);
            while let Some(level) = p.next_precedence(place).filter(|level| *level > floor) {
                if ungrouped == Some(level) {
                    return Err(p.unexpected());
                }
                let kind = p.operation(left, level, place)?;
                ungrouped = match kind {
                    ExprKind::Binary(..) if level == Precedence::Comparison => Some(level),
                    ExprKind::Distinct { .. } | ExprKind::Between { .. } | ExprKind::Like { .. } => {
                        Some(level)
                    }
                    _ => None,
                };
                let is_chained = matches!(kind, ExprKind::Binary(..) | ExprKind::And(_) | ExprKind::Or(_));
                p.deepen(if is_chained { OPERATOR_BYTES } else { POSTFIX_BYTES })?;
                left = Expr { kind, span: p.span_from(start) };
            }
            Ok(left)
        })
    }

    fn right_operand(&mut self, level: Precedence, place: Place) -> Result<Box<Expr>> {
        self.expr_above(level, place.inner()).map(Box::new)
    }

    /// An operand with the operators in front of it.
    fn prefixed(&mut self, place: Place) -> Result<Expr> {
        let start = self.index();
        let is_operator = match self.peek().kind {
            Kind::Operator => matches!(Precedence::of(self.key()), Precedence::Sum | Precedence::Other),
            _ => self.key() == "operator" && self.key_at(1) == "(",
        };
        let level = if matches!(self.key(), "+" | "-") { Precedence::Sign } else { Precedence::Other };
        let op = if is_operator { Some(self.operator()?) } else { self.undivided_operator() };
        let kind = if let Some(op) = op {
            let operand = self.nested(LEVEL_BYTES, |p| p.right_operand(level, place))?;
            match &operand.kind {
                ExprKind::Literal(Literal::Number(n)) if op.symbol == "-" && op.schema.is_none() => {
                    let negated = n.strip_prefix('-').map_or_else(|| format!("-{n}"), str::to_owned);
                    ExprKind::Literal(Literal::Number(negated))
                }
                _ => ExprKind::Prefix(Box::new(op), operand),
            }
        } else if self.key() == "not"
            && place != Place::Restricted
            && !(self.is_stored() && self.key_at(1) == ".")
        {
            self.advance();
            ExprKind::Not(self.nested(LEVEL_BYTES, |p| p.right_operand(Precedence::Not, place))?)
        } else {
            return self.operand();
        };
        Ok(Expr { kind, span: self.span_from(start) })
    }

    /// The lexer divides `!=-` and its like. Without a left operand that is one operator, as in PostgreSQL.
    fn undivided_operator(&mut self) -> Option<Operator> {
        let (start, first, second) = (self.index(), self.peek(), self.peek_at(1));
        if first.kind != Kind::Operator
            || second.kind != Kind::Operator
            || first.span().end != second.start
            || first.text.bytes().chain(second.text.bytes()).all(is_standard_operator)
        {
            return None;
        }
        self.seek(start + 2);
        Some(Operator { span: self.span_from(start), ..Operator::new(self.source_from(start)) })
    }

    /// An operator's symbol, or `OPERATOR(schema.symbol)`.
    pub fn operator(&mut self) -> Result<Operator> {
        let start = self.index();
        let is_spelled_out = self.eat("operator (");
        let mut schema = None;
        // The current database may stand before the schema.
        while is_spelled_out && self.is_ident() && self.index() <= start + 4 {
            schema = Some(self.ident()?.value);
            self.expect(".")?;
        }
        let mut symbol = self.value(Kind::Operator)?;
        match &*symbol {
            "!=" => symbol = "<>".to_owned(),
            "==" => symbol = "=".to_owned(),
            _ => {}
        }
        if is_spelled_out {
            self.expect(")")?;
        }
        Ok(Operator { schema, symbol, meaning: Meaning::Unknown, span: self.span_from(start) })
    }

    /// The level of the operator that comes next, if one does.
    fn next_precedence(&self, place: Place) -> Option<Precedence> {
        let key = self.key();
        match self.peek().kind {
            Kind::Operator => return Some(Precedence::of(key)),
            Kind::Word => {}
            _ => return (key == "::").then_some(Precedence::Cast),
        }
        let level = match (key, self.key_at(1)) {
            ("operator", "(") => Precedence::Other,
            ("is", _) => Precedence::Is,
            _ if place == Place::Restricted => return None,
            ("or", _) => Precedence::Or,
            ("and", _) => Precedence::And,
            ("isnull" | "notnull", _) => return Some(Precedence::Is),
            ("not", "null") if self.is_lenient() && place != Place::LenientDefault => Precedence::Is,
            ("between" | "in" | "like" | "ilike", _)
            | ("similar", "to")
            | ("not", "between" | "in" | "like" | "ilike" | "similar") => Precedence::Pattern,
            ("at", "time" | "local") => Precedence::TimeZone,
            ("collate", _) if place != Place::LenientDefault => Precedence::Collate,
            _ => return None,
        };
        let is_label = place == Place::SelectItem && self.ends_select_item(1);
        (!is_label).then_some(level)
    }

    fn operation(&mut self, left: Expr, level: Precedence, place: Place) -> Result<ExprKind> {
        let span = self.peek().span();
        Ok(match level {
            Precedence::Or | Precedence::And => {
                self.advance();
                let mut items = match (left.kind, level) {
                    (ExprKind::Or(items), Precedence::Or) | (ExprKind::And(items), Precedence::And) => items,
                    (kind, _) => vec![Expr { kind, span: left.span }],
                };
                items.push(self.expr_above(level, place.inner())?);
                if level == Precedence::Or { ExprKind::Or(items) } else { ExprKind::And(items) }
            }
            Precedence::Is => self.test(Box::new(left), place)?,
            Precedence::Pattern => self.pattern(Box::new(left), place)?,
            Precedence::TimeZone if self.eat("at local") => special("timezone", span, vec![left]),
            Precedence::TimeZone => {
                self.expect("at time zone")?;
                special("timezone", span, vec![self.expr_above(level, place)?, left])
            }
            Precedence::Collate => {
                self.advance();
                ExprKind::Collate(Box::new(left), Box::new(self.collation()?))
            }
            Precedence::Cast => {
                self.advance();
                ExprKind::Cast(Box::new(left), Box::new(self.type_name()?))
            }
            _ => {
                let op = self.operator()?;
                if self.is_quantifier() && place != Place::Restricted {
                    return self.quantified(Box::new(left), op);
                }
                ExprKind::Binary(Box::new(left), Box::new(op), self.right_operand(level, place)?)
            }
        })
    }

    fn is_quantifier(&self) -> bool {
        matches!(self.key(), "any" | "some" | "all")
    }

    fn quantified(&mut self, left: Box<Expr>, op: Operator) -> Result<ExprKind> {
        let all = self.advance().is("all");
        let start = self.index();
        let right = if self.is_bracketed_query() {
            Expr { kind: ExprKind::Subquery(self.bracketed(Self::query)?), span: self.span_from(start) }
        } else {
            self.bracketed(Self::expr)?
        };
        Ok(ExprKind::Quantified { left, op: Box::new(op), all, right: Box::new(right) })
    }

    /// IS and what follows it, ISNULL or NOTNULL.
    fn test(&mut self, expr: Box<Expr>, place: Place) -> Result<ExprKind> {
        if let Some(negated) = self.choose(&[("isnull", false), ("notnull", true), ("not null", true)]) {
            return Ok(ExprKind::Is { expr, negated, test: IsTest::Null });
        }
        let span = self.advance().span();
        let negated = self.eat("not");
        if self.eat("distinct from") {
            return Ok(ExprKind::Distinct {
                left: expr,
                negated,
                right: self.right_operand(Precedence::Is, place)?,
            });
        }
        if place == Place::Restricted && self.key() != "document" {
            return Err(self.unexpected());
        }
        if let Some(test) = self.choose(&IS_TESTS).or_else(|| self.json_test()) {
            return Ok(ExprKind::Is { expr, negated, test });
        }
        let args = [*expr].into_iter().chain(self.normal_form()).collect();
        self.expect("normalized")?;
        let kind = special("is_normalized", span, args);
        Ok(if negated { ExprKind::Not(Box::new(Expr { kind, span })) } else { kind })
    }

    /// BETWEEN, IN, LIKE, ILIKE or SIMILAR TO, with or without NOT.
    fn pattern(&mut self, expr: Box<Expr>, place: Place) -> Result<ExprKind> {
        let span = self.peek().span();
        let negated = self.eat("not");
        if self.eat("between") {
            let symmetric = self.eat_any(&["symmetric", "asymmetric"]) == Some("symmetric");
            let low = Box::new(self.restricted_expr()?);
            self.expect("and")?;
            let high = self.right_operand(Precedence::Pattern, place)?;
            return Ok(ExprKind::Between { expr, negated, symmetric, low, high });
        }
        if self.eat("in") {
            return Ok(if self.is_bracketed_query() {
                ExprKind::InQuery { expr, negated, query: self.bracketed(Self::query)? }
            } else {
                ExprKind::InList { expr, negated, list: self.bracketed_list(Self::expr)? }
            });
        }
        let kind = self.expect_choice(&crate::spellings::LIKE_KINDS)?;
        if kind != LikeKind::Similar && self.is_quantifier() {
            let symbol = if kind == LikeKind::Like { "!~~" } else { "!~~*" };
            return self
                .quantified(expr, Operator { span, ..Operator::new(&symbol[usize::from(!negated)..]) });
        }
        let pattern = self.right_operand(Precedence::Pattern, place)?;
        let escape = self.after("escape", |p| p.right_operand(Precedence::Pattern, place))?;
        Ok(ExprKind::Like { expr, negated, kind, pattern, escape })
    }
}
