//! The SQL inside a routine.
//!
//! Words such as LOOP end an expression here, although SQL could take them for an alias. So the end of each
//! piece is found first, and then the piece is parsed by itself. Its spans count from its own beginning.

use std::ops::Range;

use isochrone_catalog::routines::BodyNames;
use isochrone_plan::bind::opening::open_body;
use isochrone_syntax::ast::{self, Dml, ExprKind};
use isochrone_syntax::parser::{Parser, parse_stored_with, parse_with};
use isochrone_syntax::stack::Tree;
use isochrone_syntax::{builder, compile, script};
use isochrone_types::{Error, SqlState};

use super::Compiler;
use crate::routine::program::{Op, Query, Sql};
use crate::session::statement_bytes;
use crate::session::utility::lower;

/// The variable that holds the operand of a CASE. No text can name it, as none has the character zero.
pub(super) const CASE_OPERAND: &str = "\0";

/// A rule of the grammar that gives the statement for a piece of a body.
type Rule = fn(&mut Parser) -> Result<ast::Statement, Error>;

pub(super) fn statement(p: &mut Parser) -> Result<ast::Statement, Error> {
    p.statement()
}

/// An expression may have the clauses of a SELECT.
pub(super) fn expression(p: &mut Parser) -> Result<ast::Statement, Error> {
    p.implied_select().map(|query| ast::Statement::Dml(Dml::Query(query)))
}

/// The values after WHEN, as the test whether the operand is among them.
pub(super) fn case_values(p: &mut Parser) -> Result<ast::Statement, Error> {
    let expr = Box::new(builder::column(CASE_OPERAND));
    let test = if p.is_any(&["select", "with", "values ("])
        || p.is_bracketed_query() && p.key_at(p.after_brackets(0)).is_empty()
    {
        ExprKind::InQuery { expr, negated: false, query: p.query()? }
    } else {
        ExprKind::InList { expr, negated: false, list: p.list(Parser::expr)? }
    };
    Ok(ast::Statement::Dml(Dml::Query(builder::select([test.into()], None, None))))
}

impl Compiler<'_> {
    /// Moves to one of the words outside of brackets and CASE, to a closing bracket, or to the statement's end.
    fn skip(&mut self, ends: &[&str]) {
        let (mut brackets, mut cases, mut previous) = (0usize, 0usize, "");
        while !self.t.is_statement_end() {
            compile::step();
            let is_name = matches!(std::mem::replace(&mut previous, self.t.key()), "." | "as");
            match self.t.key() {
                _ if brackets + cases == 0 && !is_name && self.t.is_any(ends) => break,
                ")" | "]" if brackets == 0 => break,
                ")" | "]" => brackets -= 1,
                "(" | "[" => brackets += 1,
                "case" if !is_name => cases += 1,
                "end" if !is_name => cases = cases.saturating_sub(1),
                _ => {}
            }
            self.t.advance();
        }
    }

    /// The statements of a routine in SQL.
    pub(super) fn sql_statements(&mut self) -> Result<Vec<Sql>, Error> {
        let routine = &self.call.routine;
        if !matches!(routine.names, BodyNames::Recorded(_)) {
            let ranges = script::statements(&routine.body);
            return ranges
                .map(|range| self.sql(&routine.body[range.clone()], range.start, statement))
                .collect();
        }
        let body = open_body(routine, Some(self.names))?;
        let sql = |n: usize| {
            let statement = lower(body.derive(|list| ast::Statement::Dml(list[n].clone())));
            // Errors have no position in a bound body.
            Sql { text: String::new(), statement, scope: self.scope, compiled: Default::default() }
        };
        Ok((0..body.len()).map(sql).collect())
    }

    /// As [`Compiler::skip`], but there must be something to skip. Gives its bytes.
    pub(super) fn until(&mut self, ends: &[&str]) -> Result<Range<usize>, Error> {
        let start = self.t.index();
        self.skip(ends);
        if self.t.index() == start { Err(self.t.unexpected()) } else { Ok(self.t.span_from(start).range()) }
    }

    /// Makes the position in a piece that begins at this byte one in the body.
    pub(super) fn shifted(&self, mut error: Error, start: usize) -> Error {
        error.position = error.position.map(|at| at + self.t.text()[..start].chars().count() as u32);
        error
    }

    /// Parses a piece. A routine that is stored already may have the forms of any release.
    pub(super) fn parse<'t, T>(
        &self,
        text: &'t str,
        rule: impl Fn(&mut Parser<'t>) -> Result<T, Error>,
    ) -> Result<Tree<T>, Error> {
        if self.is_new { parse_with(text, rule) } else { parse_stored_with(text, rule) }
    }

    /// Parses the piece that begins at this byte. What is not built fails only when it is reached, and so does
    /// a syntax error in a routine that is stored already.
    pub(super) fn sql(&mut self, text: &str, start: usize, rule: Rule) -> Result<Sql, Error> {
        let can_wait = |e: &Error| {
            e.sqlstate == SqlState::FEATURE_NOT_SUPPORTED
                || e.sqlstate == SqlState::SYNTAX_ERROR && !self.is_new
        };
        let statement = match self.parse(text, rule).and_then(lower) {
            Err(e) if !can_wait(&e) => return Err(self.shifted(e, start)),
            statement => statement,
        };
        self.program.memory.grow(statement_bytes(""))?;
        Ok(Sql { text: text.to_owned(), statement, scope: self.scope, compiled: Default::default() })
    }

    pub(super) fn sql_until(&mut self, ends: &[&str], rule: Rule) -> Result<Sql, Error> {
        let bytes = self.until(ends)?;
        self.sql(&self.t.text()[bytes.clone()], bytes.start, rule)
    }

    pub(super) fn expression(&mut self, ends: &[&str]) -> Result<Sql, Error> {
        self.sql_until(ends, expression)
    }

    /// The expression after this word, if that is next.
    pub(super) fn expression_after(&mut self, word: &str, ends: &[&str]) -> Result<Option<Sql>, Error> {
        self.t.eat(word).then(|| self.expression(ends)).transpose()
    }

    /// A statement of SQL. INTO is not part of it, wherever it stands.
    pub(super) fn embedded(&mut self) -> Result<Op, Error> {
        let (first, start, body) = (self.t.index(), self.t.peek().start as usize, self.t.text());
        if self.t.is_any(&["create", "import"]) {
            // These have semicolons, or an INTO, of their own.
            let end = script::statements(&body[start..]).next().map_or(body.len(), |bytes| start + bytes.end);
            while (self.t.peek().start as usize) < end {
                self.t.advance();
            }
        } else {
            self.until(&["into"])?;
        }
        while ["insert", "merge"].iter().any(|verb| self.t.token(self.t.index() - 1).is(verb))
            && self.t.eat("into")
        {
            self.skip(&["into"]);
        }
        let clause = self.t.index();
        let (strict, into) = self.destination()?;
        let clause = self.t.span_from(clause).range();
        self.skip(&[]);
        let mut text = self.t.source_from(first).to_owned();
        if !clause.is_empty() {
            // Blanks keep the positions of what follows.
            text.replace_range(
                clause.start - start..clause.end - start,
                &" ".repeat(body[clause].chars().count()),
            );
        }
        Ok(Op::Run { query: Query::Static(self.sql(text.trim_ascii_end(), start, statement)?), into, strict })
    }
}
