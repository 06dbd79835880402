//! Text to the parser's tree, within bounds.
//!
//! `sqlparser` builds, clones and drops its tree by recursion. So [`depth`] looks over the tokens first, and says on what
//! stack the statement lives; [`operators`] has PostgreSQL's precedences.
//!
//! Invariants
//!   PS1  No text makes anything that reads, binds, plans, runs or drops it leave its stack (`crate::stack`).
//!   PS2  Every token belongs to exactly one statement, in the order of the text.
//!
//! Failure: 42601 with the position for what is not SQL, 54001 for what is too deep, 54000 for a text that is too long.
//! Missing: PostgreSQL's own wording for most syntax errors (`syntax error at or near` is given where the parser says
//! which token it met).

pub mod calls;
pub mod clauses;
mod depth;
pub mod forms;
mod lexer;
mod literals;
pub mod locks;
pub mod marks;
mod missing;
mod operators;
mod storage;
pub mod tables;
pub mod targets;

use std::ops::Range;

use isochrone_base::limits::STATEMENT_BYTES_MAX;
use isochrone_types::{Error, SqlState};
use sqlparser::ast::{Expr, Statement};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

pub use lexer::tokenize;
use operators::Grammar;

use crate::stack::{Depth, SHALLOW_BYTES, TEXT_BYTES_MAX, Tree};

/// The stack a thread needs that runs statements: what Rust gives a thread. Deep statements bring their own.
pub const STACK_BYTES_MIN: usize = 2 << 20;
/// Stack between two of the steps that the parser counts.
const PARSER_STEP_BYTES: usize = 32 << 10;

/// A statement and where it stands in the script.
#[derive(Debug)]
pub struct Parsed {
    /// The parser's tree; its locations are those of the whole script.
    pub statement: Tree<Statement>,
    /// Bytes of the script that the statement takes, without the semicolon.
    pub range: Range<usize>,
}

/// Maps the parser's lines and columns to places in the text.
pub struct Places<'a> {
    /// Its text.
    pub text: &'a str,
}

impl<'a> Places<'a> {
    /// For the text that was tokenized.
    pub fn new(text: &'a str) -> Places<'a> {
        Places { text }
    }

    /// Byte offset of a location; `None` where the parser did not keep it.
    pub fn byte(&self, at: Location) -> Option<usize> {
        if at.line == 0 {
            return None;
        }
        let mut start = 0;
        for _ in 1..at.line {
            start += self.text[start..].find('\n')? + 1;
        }
        let line = &self.text[start..];
        let column = at.column.saturating_sub(1) as usize;
        Some(line.char_indices().nth(column).map_or(self.text.len(), |(i, _)| start + i))
    }

    /// Position as the protocol counts: characters from 1.
    pub fn position(&self, at: Location) -> Option<u32> {
        let byte = self.byte(at)?;
        u32::try_from(self.text[..byte].chars().count() + 1).ok()
    }
}

/// Parses a script of any number of statements.
pub fn parse(script: &str) -> Result<Vec<Parsed>, Error> {
    if script.len() > STATEMENT_BYTES_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("statement of {} bytes is longer than {STATEMENT_BYTES_MAX}", script.len()),
        ));
    }
    let places = Places::new(script);
    on_its_stack(&places, |tokens, depth| statements(tokens, depth, &places))
}

/// Parses exactly one expression, as stored for DEFAULT and CHECK.
pub fn parse_expression(text: &str) -> Result<Tree<Expr>, Error> {
    let places = Places::new(text);
    on_its_stack(&places, |tokens, depth| {
        let mut parser = parser(depth).with_tokens_with_locations(tokens);
        let expr = parser.parse_expr().map_err(|e| syntax_error(e, &places, None))?;
        match parser.peek_token().token {
            Token::EOF => Ok(Tree::new(depth, || expr)),
            other => Err(Error::syntax(format!("syntax error at or near \"{other}\""))),
        }
    })
}

/// Bytes of stack that the trees of a text need where it stands as a subquery.
pub fn stack_bytes(text: &str) -> usize {
    let tokens = tokenize(text).unwrap_or_default();
    depth::bytes(&operators::rewrite(tokens)).unwrap_or(TEXT_BYTES_MAX) + depth::LEVEL_BYTES
}

/// Cuts the text into tokens, and parses them on the stack that they need.
fn on_its_stack<R>(
    places: &Places,
    parse: impl Fn(Vec<TokenWithSpan>, Depth) -> Result<R, Error>,
) -> Result<R, Error> {
    let tokens = || {
        let tokens = tokenize(places.text)?;
        let tokens = calls::rewrite(tokens);
        Ok::<_, Error>(operators::rewrite(tokens))
    };
    let first = tokens()?;
    let depth = depth::measure(&first).map_err(|e| {
        let error = Error::new(SqlState::STATEMENT_TOO_COMPLEX, e.message);
        match places.position(first[e.token].span.start) {
            Some(p) => error.with_position(p),
            None => error,
        }
    })?;
    match depth.run(|| parse(first, depth)) {
        // Operators of many precedences in a row take more steps than the tokens tell.
        Err(e) if e.sqlstate == SqlState::STATEMENT_TOO_COMPLEX && depth == Depth::Shallow => {
            let again = tokens()?;
            Depth::Deep.run(|| parse(again, Depth::Deep))
        }
        result => result,
    }
}

fn statements(tokens: Vec<TokenWithSpan>, depth: Depth, places: &Places) -> Result<Vec<Parsed>, Error> {
    let tokens = tables::rewrite(clauses::rewrite(crate::parse::locks::rewrite(tokens)));
    let tokens = targets::rewrite(marks::rewrite(tokens, places.text), places.text);

    // One forward pass turns token locations into bytes, so that long scripts cost linear time.
    let mut offsets = OffsetCursor::new(places.text);
    let mut out = Vec::new();
    let mut current: Vec<TokenWithSpan> = Vec::new();
    let mut start = None;
    let mut end = 0;
    for token in tokens {
        crate::compile::step();
        match &token.token {
            Token::SemiColon => {
                if let Some(s) = start.take() {
                    out.push(parse_one(std::mem::take(&mut current), depth, s..end, places)?);
                }
                current.clear();
            }
            Token::EOF => {}
            Token::Whitespace(_) => current.push(token),
            _ => {
                let from = offsets.byte(token.span.start);
                if start.is_none() {
                    start = Some(from);
                }
                end = offsets.byte(token.span.end);
                current.push(token);
            }
        }
    }
    if let Some(s) = start {
        out.push(parse_one(current, depth, s..end, places)?);
    }
    Ok(out)
}

fn parser(depth: Depth) -> Parser<'static> {
    let bytes = match depth {
        Depth::Shallow => SHALLOW_BYTES,
        Depth::Deep => TEXT_BYTES_MAX,
    };
    Parser::new(&Grammar).with_recursion_limit(bytes / PARSER_STEP_BYTES)
}

fn parse_one(
    tokens: Vec<TokenWithSpan>,
    depth: Depth,
    range: Range<usize>,
    places: &Places,
) -> Result<Parsed, Error> {
    let tokens = storage::rewrite(tokens);
    let last = tokens.iter().rev().find(|t| !matches!(t.token, Token::Whitespace(_))).cloned();
    let unexpected = |t: &TokenWithSpan| {
        let error = Error::syntax(format!("syntax error at or near \"{}\"", t.token));
        places.position(t.span.start).into_iter().fold(error, Error::with_position)
    };
    // The parser takes any word for a collation.
    for three in tokens.windows(3).filter(|t| forms::keyword(&t[1].token) == Keyword::COLLATE) {
        if !clauses::is(three.first(), "as|.")
            && isochrone_types::function::RESERVED.iter().any(|word| marks::is(&three[2], word))
        {
            return Err(unexpected(&three[2]));
        }
    }
    let mut parser = parser(depth).with_tokens_with_locations(tokens);
    let error = match (parser.parse_statement(), parser.peek_token()) {
        (Ok(statement), next) if next.token == Token::EOF => {
            return Ok(Parsed { statement: Tree::new(depth, || statement), range });
        }
        (Ok(_), next) => unexpected(&next),
        (Err(e), _) => syntax_error(e, places, last.as_ref()),
    };
    Err(missing::feature(&parser.into_tokens())
        .filter(|_| error.sqlstate == SqlState::SYNTAX_ERROR)
        .unwrap_or(error))
}

fn lower_first(s: &str) -> String {
    let mut chars = s.chars();
    chars.next().map_or(String::new(), |c| c.to_lowercase().chain(chars).collect())
}

/// The parser says `Expected: x, found: y at Line: 1, Column: 7`.
fn syntax_error(e: ParserError, places: &Places, last: Option<&TokenWithSpan>) -> Error {
    let message = match e {
        ParserError::RecursionLimitExceeded => {
            return Error::new(SqlState::STATEMENT_TOO_COMPLEX, "statement is nested too deep");
        }
        ParserError::TokenizerError(m) | ParserError::ParserError(m) => m,
    };
    let (text, location) = match message.rsplit_once(" at Line: ") {
        Some((text, at)) => (text.to_owned(), parse_location(at)),
        None => (message, None),
    };
    let found = text.rsplit_once("found: ").map(|(_, f)| f.to_owned());
    let error = match found.as_deref() {
        Some("EOF") => {
            let error = Error::syntax("syntax error at end of input").with_detail(text);
            return match last.and_then(|l| places.position(l.span.end)) {
                Some(p) => error.with_position(p),
                None => error,
            };
        }
        Some(token) => Error::syntax(format!("syntax error at or near \"{token}\"")).with_detail(text),
        None => Error::syntax(lower_first(&text)),
    };
    // The parser sometimes names the place of the token after the one it met.
    let at = location.and_then(|l| places.byte(l)).map(|byte| match found.as_deref() {
        Some(token) if !places.text[byte..].starts_with(token) => {
            places.text[..byte].rfind(token).unwrap_or(byte)
        }
        _ => byte,
    });
    match at.and_then(|byte| u32::try_from(places.text[..byte].chars().count() + 1).ok()) {
        Some(p) => error.with_position(p),
        None => error,
    }
}

fn parse_location(at: &str) -> Option<Location> {
    let (line, column) = at.split_once(", Column: ")?;
    Some(Location::new(line.trim().parse().ok()?, column.trim().parse().ok()?))
}

/// Locations to bytes for locations that only grow.
pub struct OffsetCursor<'a> {
    text: &'a str,
    byte: usize,
    line: u64,
    column: u64,
}

impl<'a> OffsetCursor<'a> {
    /// Starts at the beginning of the text.
    pub fn new(text: &'a str) -> Self {
        OffsetCursor { text, byte: 0, line: 1, column: 1 }
    }

    /// The byte offset of a line and column.
    pub fn byte(&mut self, at: Location) -> usize {
        for c in self.text[self.byte..].chars() {
            if (self.line, self.column) >= (at.line, at.column) {
                break;
            }
            self.byte += c.len_utf8();
            if c == '\n' {
                self.line += 1;
                self.column = 1;
            } else {
                self.column += 1;
            }
        }
        self.byte
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(sql: &str) -> SqlState {
        parse(sql).expect_err("the text is bad").sqlstate
    }

    #[test]
    fn statements_know_their_text() {
        let sql = "  select 1 ;; -- x\n insert into t values ('a;b') ; ";
        let parsed = parse(sql).unwrap();
        let texts: Vec<&str> = parsed.iter().map(|p| &sql[p.range.clone()]).collect();
        assert_eq!(texts, ["select 1", "insert into t values ('a;b')"]);
        assert!(parse(" ; -- nothing\n").unwrap().is_empty());
    }

    #[test]
    fn syntax_errors_have_a_position() {
        let e = parse("select 'é', from t").unwrap_err();
        assert_eq!((e.sqlstate, e.position), (SqlState::SYNTAX_ERROR, Some(13)), "{e:?}");
        assert_eq!(code("select 'open"), SqlState::SYNTAX_ERROR);
        assert_eq!(code("select 1 select"), SqlState::SYNTAX_ERROR);
        assert_eq!(code("selec"), SqlState::SYNTAX_ERROR);
        assert_eq!(parse("select (1").unwrap_err().message, "syntax error at end of input");
    }
}
