//! The parser's position in the tokens, and the steps that all rules are made of.
//!
//! A pattern is a run of words and signs with one blank between them, such as `if not exists`
//! or `( * )`. It matches in any case, and never matches what is quoted.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;

use isochrone_types::{Error, Numeric};

use super::{Mode, Result};
use crate::ast::Unsupported;
use crate::keywords::{self, Keyword};
use crate::lexer::{Kind, Lexer, Token, radix_of, unquote};
use crate::stack::{Depth, SHALLOW_BYTES, TEXT_BYTES_MAX};
use crate::{Span, compile, script};

/// A position in the tokens of a text.
pub struct Parser<'a> {
    text: &'a str,
    /// The last is of the kind [`Kind::End`].
    tokens: Vec<Entry<'a>>,
    at: usize,
    /// The furthest token at which the rest of a pattern did not match. A syntax error is not before it.
    mismatch: usize,
    mode: Mode,
    /// At most so many copies of any part of the text are in the tree.
    pub(super) copies: usize,
    /// The next query begins with its select list.
    pub(super) implies_select: bool,
    pub(super) stack: StackUse,
    /// The indexes at which [`Parser::is_bracketed_query`] last began and ended. They keep it linear.
    pub(super) bracket_run: Cell<(usize, usize)>,
    /// The keywords that stand before a dot somewhere in the text.
    qualifiers: OnceCell<BTreeSet<&'static str>>,
}

struct Entry<'a> {
    token: Token<'a>,
    keyword: Option<&'static Keyword>,
    /// For an opening bracket, the index of the closing one, or else one past all tokens.
    partner: u32,
}

/// Bytes of stack that the tree will need.
#[derive(Clone, Copy)]
pub(super) struct StackUse {
    /// From the root to the subtree at hand.
    pub above: usize,
    /// From the root to the deepest leaf of that subtree.
    pub peak: usize,
    pub limit: usize,
}

impl<'a> Parser<'a> {
    /// A cursor at the first token. It builds shallow trees only; [`super::parse_with`] builds any.
    pub fn new(text: &'a str) -> Parser<'a> {
        let (mut tokens, mut open) = (Vec::<Entry>::with_capacity((text.len() / 3 + 2).min(256)), Vec::new());
        let end = Token { kind: Kind::End, text: "", start: text.len() as u32 };
        for token in Lexer::new(text).chain([end]) {
            match token.text {
                "(" => open.push(tokens.len()),
                ")" if let Some(opening) = open.pop() => tokens[opening].partner = tokens.len() as u32,
                _ => {}
            }
            let keyword = if token.kind == Kind::Word { keywords::find(token.text) } else { None };
            tokens.push(Entry { token, keyword, partner: u32::MAX / 2 });
        }
        let stack = StackUse { above: 0, peak: 0, limit: SHALLOW_BYTES };
        Parser {
            text,
            tokens,
            at: 0,
            mismatch: 0,
            mode: Mode::Strict,
            copies: 1,
            implies_select: false,
            stack,
            bracket_run: Cell::default(),
            qualifiers: OnceCell::new(),
        }
    }

    pub(super) fn restart(&mut self, depth: Depth, mode: Mode) {
        let limit = if depth == Depth::Deep { TEXT_BYTES_MAX } else { SHALLOW_BYTES };
        (self.stack, self.mode, self.copies) = (StackUse { above: 0, peak: 0, limit }, mode, 1);
        self.seek(0);
    }

    /// Whether forms are accepted that only earlier releases of ours had. See [`super`].
    pub fn is_lenient(&self) -> bool {
        self.mode != Mode::Strict
    }

    /// Whether forms are accepted that only a stored text may have.
    pub(super) fn is_stored(&self) -> bool {
        self.mode == Mode::Stored
    }

    /// The whole text.
    pub fn text(&self) -> &'a str {
        self.text
    }

    /// The index of the next token.
    pub fn index(&self) -> usize {
        self.at
    }

    /// Moves to the token of this index.
    pub fn seek(&mut self, index: usize) {
        (self.at, self.mismatch) = (index.min(self.tokens.len() - 1), 0);
    }

    #[inline]
    fn entry(&self, index: usize) -> &Entry<'a> {
        &self.tokens[index.min(self.tokens.len() - 1)]
    }

    /// The token of this index.
    #[inline]
    pub fn token(&self, index: usize) -> Token<'a> {
        self.entry(index).token
    }

    /// The next token.
    #[inline]
    pub fn peek(&self) -> Token<'a> {
        self.token(self.at)
    }

    /// The token so many after the next.
    #[inline]
    pub fn peek_at(&self, ahead: usize) -> Token<'a> {
        self.token(self.at + ahead)
    }

    /// The keyword so many tokens after the next, if there is one.
    #[inline]
    pub fn keyword_at(&self, ahead: usize) -> Option<&'static Keyword> {
        self.entry(self.at + ahead).keyword
    }

    /// The next token for a `match`. PostgreSQL's keywords are in lower case, and all else is as written.
    #[inline]
    pub fn key(&self) -> &'a str {
        self.key_at(0)
    }

    /// As [`Parser::key`], so many tokens after the next.
    #[inline]
    pub fn key_at(&self, ahead: usize) -> &'a str {
        let entry = self.entry(self.at + ahead);
        entry.keyword.map_or(entry.token.text, |keyword| keyword.word)
    }

    /// Given how far ahead an opening bracket is, how far ahead the token after its closing bracket is.
    pub fn after_brackets(&self, ahead: usize) -> usize {
        self.entry(self.at + ahead).partner as usize + 1 - self.at
    }

    /// Whether the keyword stands before a dot somewhere in the text.
    pub(super) fn is_qualifier(&self, keyword: &str) -> bool {
        let pairs = self.tokens.windows(2).filter(|pair| pair[1].token.text == ".");
        let words = pairs.filter_map(|pair| Some(pair[0].keyword?.word));
        self.qualifiers.get_or_init(|| words.collect()).contains(keyword)
    }

    /// Takes the next token.
    #[inline]
    pub fn advance(&mut self) -> Token<'a> {
        let token = self.peek();
        self.at += usize::from(token.kind != Kind::End);
        token
    }

    /// Whether all tokens are taken.
    pub fn is_done(&self) -> bool {
        self.peek().kind == Kind::End
    }

    /// Whether the statement ends here.
    pub fn is_statement_end(&self) -> bool {
        self.is_done() || self.key() == ";"
    }

    /// How many tokens from this index on match the pattern, and whether that is all of it.
    #[inline]
    fn matching(&self, index: usize, pattern: &str) -> (usize, bool) {
        let (mut rest, mut count) = (pattern.as_bytes(), 0);
        loop {
            let text = self.entry(index + count).token.text.as_bytes();
            match rest.split_at_checked(text.len()) {
                Some((word, [])) if word.eq_ignore_ascii_case(text) => return (count + 1, true),
                Some((word, [b' ', more @ ..])) if word.eq_ignore_ascii_case(text) => rest = more,
                _ => return (count, false),
            }
            count += 1;
        }
    }

    /// Whether the pattern comes next.
    pub fn is(&self, pattern: &str) -> bool {
        self.is_at(0, pattern)
    }

    /// Whether the pattern begins so many tokens after the next.
    pub fn is_at(&self, ahead: usize, pattern: &str) -> bool {
        self.matching(self.at + ahead, pattern).1
    }

    /// Whether one of the patterns comes next.
    pub fn is_any(&self, patterns: &[&str]) -> bool {
        patterns.iter().any(|pattern| self.is(pattern))
    }

    /// Takes the pattern if all of it comes next.
    pub fn eat(&mut self, pattern: &str) -> bool {
        let (count, is_whole) = self.matching(self.at, pattern);
        if is_whole {
            self.at += count;
        } else if count > 0 {
            self.mismatch = self.mismatch.max(self.at + count);
        }
        is_whole
    }

    /// Takes and returns the first of the patterns that comes next.
    pub fn eat_any(&mut self, patterns: &[&'static str]) -> Option<&'static str> {
        patterns.iter().copied().find(|pattern| self.eat(pattern))
    }

    /// Takes the first of the patterns that comes next, and returns its value.
    pub fn choose<T: Clone>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(pattern, _)| self.eat(pattern)).map(|(_, value)| value.clone())
    }

    /// Takes the pattern, or fails.
    pub fn expect(&mut self, pattern: &str) -> Result<()> {
        if self.eat(pattern) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// As [`Parser::eat_any`], but one must come.
    pub fn expect_any(&mut self, patterns: &[&'static str]) -> Result<&'static str> {
        self.eat_any(patterns).ok_or_else(|| self.unexpected())
    }

    /// As [`Parser::choose`], but one must come.
    pub fn expect_choice<T: Clone>(&mut self, choices: &[(&str, T)]) -> Result<T> {
        self.choose(choices).ok_or_else(|| self.unexpected())
    }

    /// Fails unless all tokens are taken.
    pub fn end(&self) -> Result<()> {
        if self.is_done() { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Parses an optional clause that begins with the pattern.
    pub fn after<T>(
        &mut self,
        pattern: &str,
        rule: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<Option<T>> {
        if self.eat(pattern) { rule(self).map(Some) } else { Ok(None) }
    }

    /// One item or more, with commas between them.
    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(",") {
            compile::step();
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// A list that is no longer than a select list may be (54011).
    pub fn short_list<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let items = self.list(item)?;
        compile::check_list(items.len()).map(|()| items)
    }

    /// The list after the pattern. It is empty if the pattern does not come next.
    pub fn list_after<T>(
        &mut self,
        pattern: &str,
        item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        if self.eat(pattern) { self.list(item) } else { Ok(Vec::new()) }
    }

    /// The span from the token of this index to the last that was taken.
    pub fn span_from(&self, index: usize) -> Span {
        let start = self.token(index).start;
        Span { start, end: if self.at > index { self.token(self.at - 1).span().end } else { start } }
    }

    /// The text of [`Parser::span_from`].
    pub fn source_from(&self, index: usize) -> &'a str {
        &self.text[self.span_from(index).range()]
    }

    /// Gives an error a position.
    pub fn locate(&self, error: Error, span: Span) -> Error {
        span.locate(error, self.text)
    }

    /// A syntax error with a message of its own.
    pub fn error_at(&self, message: impl Into<String>, span: Span) -> Error {
        self.locate(Error::syntax(message.into()), span)
    }

    /// A syntax error at the first token that cannot continue the text.
    #[cold]
    pub fn unexpected(&self) -> Error {
        let token = self.token(self.at.max(self.mismatch));
        let message = match token.kind {
            Kind::End => script::AT_END.to_owned(),
            Kind::Invalid(fault) => format!("{} at or near \"{}\"", fault.message(), token.text),
            _ => format!("syntax error at or near \"{}\"", token.text),
        };
        self.error_at(message, token.span())
    }

    /// Takes a token of this kind, and gives it without its quotes.
    pub(super) fn value(&mut self, kind: Kind) -> Result<String> {
        if self.peek().kind != kind {
            return Err(self.unexpected());
        }
        let token = self.advance();
        unquote(token).map_err(|e| self.locate(e, token.span()))
    }

    /// Whether a string constant comes next.
    pub fn is_string(&self) -> bool {
        self.peek().kind == Kind::String
    }

    /// A string constant.
    pub fn string(&mut self) -> Result<String> {
        self.value(Kind::String)
    }

    /// Whether a number comes next, or the sign of one.
    pub fn is_number(&self) -> bool {
        self.peek().kind == Kind::Number || matches!(self.key(), "+" | "-")
    }

    /// A number with an optional sign, in decimal digits, without a plus and without underscores.
    pub fn number(&mut self) -> Result<String> {
        let is_negative = self.peek().kind == Kind::Operator && self.eat_any(&["-", "+"]) == Some("-");
        let mut digits = self.value(Kind::Number)?;
        digits.retain(|c| c != '_');
        if radix_of(&digits).is_some() {
            let number =
                Numeric::parse(&digits).map_err(|e| self.locate(e, self.token(self.at - 1).span()))?;
            digits = number.to_string();
        }
        Ok(if is_negative { format!("-{digits}") } else { digits })
    }

    /// A whole number that fits the type, with an optional sign.
    pub fn integer<T: std::str::FromStr>(&mut self) -> Result<T> {
        self.number()?.parse().map_err(|_| {
            self.at -= 1;
            self.unexpected()
        })
    }

    /// Takes the next token, or if that is an opening bracket, all up to its closing one.
    pub fn skip_item(&mut self) -> Result<()> {
        let count = if self.key() == "(" { self.after_brackets(0) } else { 1 };
        for n in 0..count {
            if matches!(self.peek().kind, Kind::End | Kind::Invalid(_)) || n == 0 && self.key() == ")" {
                return Err(self.unexpected());
            }
            self.at += 1;
        }
        Ok(())
    }

    /// The tokens that were taken from this index on, as a feature that is not built.
    pub fn unsupported_from(&self, index: usize, feature: impl Into<String>) -> Unsupported {
        Unsupported { feature: feature.into(), text: self.source_from(index).to_owned() }
    }

    /// Takes the rest of a statement that began at this index, and whose feature is not built.
    pub fn unsupported_rest(&mut self, index: usize, feature: impl Into<String>) -> Result<Unsupported> {
        while !self.is_statement_end() {
            self.skip_item()?;
        }
        Ok(self.unsupported_from(index, feature))
    }
}
