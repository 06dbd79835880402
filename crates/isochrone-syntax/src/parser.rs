//! A recursive-descent parser. It looks ahead, but never parses a subtree twice, so its time is linear.
//!
//! Earlier releases accepted more than PostgreSQL does, above all reserved words as names, and stored such
//! texts. So a text with a syntax error is parsed once more in a lenient mode. If that fails too, the first
//! error is reported. So a text that PostgreSQL accepts gets PostgreSQL's tree, but for two forms (ADR 50).
//!
//! A stored text gets a third attempt, which also takes the malformed and ignored forms of those releases.
//!
//! Invariants
//!   PS1  No text makes anything that reads, binds, plans, runs or drops it leave its stack (`depth`).
//!   PS2  A tree prints as a text that parses to an equal tree.
//!
//! Failure: 42601 with the position for what is not SQL, 54001 for what is too deep, and 54000 for a text
//! that is too long.

mod calls;
mod cursor;
mod ddl;
mod depth;
mod dml;
mod earlier;
mod expr;
mod from;
mod json;
mod names;
mod operands;
mod query;
mod stored;
mod types;
mod utility;

use isochrone_base::limits::STATEMENT_BYTES_MAX;
use isochrone_types::{Error, SqlState};

pub use self::cursor::Parser;
pub use self::depth::LEVEL_BYTES;
use crate::ast::{Dml, Expr, Statement, TypeName};
use crate::stack::{Depth, Tree};

type Result<T> = std::result::Result<T, Error>;

/// What the parser accepts. Each mode adds to the one before it.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Strict,
    Lenient,
    Stored,
}

/// Parses one statement. [`crate::script`] splits a text of several.
pub fn parse_statement(text: &str) -> Result<Tree<Statement>> {
    parse_with(text, Parser::statement)
}

/// Parses one statement for the planner.
pub fn parse_dml(text: &str) -> Result<Tree<Dml>> {
    parse_with(text, Parser::dml)
}

/// Parses any number of stored statements for the planner, with semicolons between them.
pub fn parse_stored_statements(text: &str) -> Result<Tree<Vec<Dml>>> {
    parse_stored_with(text, |p| {
        let mut list = Vec::new();
        loop {
            if !p.is_statement_end() {
                list.push(p.dml()?);
            }
            if !p.eat(";") {
                return Ok(list);
            }
        }
    })
}

/// Parses one expression.
pub fn parse_expression(text: &str) -> Result<Tree<Expr>> {
    parse_with(text, Parser::expr)
}

/// Parses one expression that any release may have stored.
pub fn parse_stored_expression(text: &str) -> Result<Tree<Expr>> {
    parse_stored_with(text, Parser::expr)
}

/// Parses the name of a type.
pub fn parse_type(text: &str) -> Result<TypeName> {
    parse_with(text, Parser::type_name).map(|ty| TypeName::clone(&ty))
}

/// Parses a whole text by one rule of the grammar, on a stack that holds it. The rule may run several times.
pub fn parse_with<'a, T>(text: &'a str, rule: impl Fn(&mut Parser<'a>) -> Result<T>) -> Result<Tree<T>> {
    parse_or_retry(text, &[Mode::Lenient], rule)
}

/// As [`parse_with`], for a text that any release may have stored.
pub fn parse_stored_with<'a, T>(
    text: &'a str,
    rule: impl Fn(&mut Parser<'a>) -> Result<T>,
) -> Result<Tree<T>> {
    parse_or_retry(text, &[Mode::Lenient, Mode::Stored], rule)
}

fn parse_or_retry<'a, T>(
    text: &'a str,
    retries: &[Mode],
    rule: impl Fn(&mut Parser<'a>) -> Result<T>,
) -> Result<Tree<T>> {
    if text.len() > STATEMENT_BYTES_MAX {
        let message = format!("statement of {} bytes is longer than {STATEMENT_BYTES_MAX}", text.len());
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let mut parser = Parser::new(text);
    let mut attempt = |depth: Depth, mode| {
        parser.restart(depth, mode);
        depth.run(|| {
            let tree = rule(&mut parser)?;
            parser.end().map(|()| Tree::measured(tree, parser.stack.peak))
        })
    };
    let mut parse = |mode| match attempt(Depth::Shallow, mode) {
        Err(e) if e.sqlstate == SqlState::STATEMENT_TOO_COMPLEX => attempt(Depth::Deep, mode),
        result => result,
    };
    match parse(Mode::Strict) {
        Err(e) if e.sqlstate == SqlState::SYNTAX_ERROR => {
            retries.iter().find_map(|mode| parse(*mode).ok()).ok_or(e)
        }
        result => result,
    }
}

impl Parser<'_> {
    /// Any statement.
    pub fn statement(&mut self) -> Result<Statement> {
        if self.is_dml() {
            return self.dml().map(Statement::Dml);
        }
        match self.utility()? {
            Some(statement) => Ok(statement),
            None => self.ddl(),
        }
    }
}
