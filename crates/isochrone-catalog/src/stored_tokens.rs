//! Words, strings and single signs of a text, with their places. SQL inside a routine is only delimited here, and goes to the
//! parser as text. Failure: 42601.

use std::ops::Range;

use isochrone_types::Error;

use isochrone_syntax::name::Name;

/// A position in the tokens of a text. Patterns are tokens parted by blanks, in any case: `end if`, `: =`.
pub struct Lexer<'a> {
    text: &'a str,
    tokens: Vec<Range<usize>>,
    /// The next token.
    pub at: usize,
}

impl<'a> Lexer<'a> {
    /// Splits a text into tokens, without blanks and comments.
    pub fn new(text: &'a str) -> Lexer<'a> {
        let mut tokens = Vec::new();
        for token in isochrone_syntax::lexer::Lexer::new(text) {
            match token.text {
                "::" | ":=" | "=>" => tokens.extend(token.span().range().map(|at| at..at + 1)),
                _ => tokens.push(token.span().range()),
            }
        }
        Lexer { text, tokens, at: 0 }
    }

    /// Empty behind the last.
    pub fn token(&self, at: usize) -> &'a str {
        self.source(at..at + 1)
    }

    /// Where a token begins, in bytes.
    pub fn byte(&self, at: usize) -> usize {
        self.tokens.get(at).map_or(self.text.len(), |t| t.start)
    }

    /// Moves to the first token that begins at this byte or later.
    pub fn seek(&mut self, byte: usize) {
        self.at = self.tokens.partition_point(|token| token.start < byte);
    }

    /// The text from the first of these tokens to the last.
    pub fn source(&self, tokens: Range<usize>) -> &'a str {
        let tokens = self.tokens.get(tokens).unwrap_or_default();
        tokens.first().zip(tokens.last()).map_or("", |(first, last)| &self.text[first.start..last.end])
    }

    /// Whether all tokens are consumed.
    pub fn is_done(&self) -> bool {
        self.at >= self.tokens.len()
    }

    /// Whether the tokens from `at` on match the pattern.
    pub fn is_at(&self, at: usize, pattern: &str) -> bool {
        isochrone_syntax::compile::step();
        pattern.split(' ').enumerate().all(|(n, word)| self.token(at + n).eq_ignore_ascii_case(word))
    }

    /// Whether the pattern comes next.
    pub fn is(&self, pattern: &str) -> bool {
        self.is_at(self.at, pattern)
    }

    /// Whether one of the patterns comes next.
    pub fn is_any(&self, patterns: &[&str]) -> bool {
        patterns.iter().any(|p| self.is(p))
    }

    /// Consumes the pattern if it comes next.
    pub fn eat(&mut self, pattern: &str) -> bool {
        let is = self.is(pattern);
        self.at += if is { pattern.split(' ').count() } else { 0 };
        is
    }

    /// Consumes and returns the first pattern that comes next.
    pub fn eat_any(&mut self, patterns: &[&'static str]) -> Option<&'static str> {
        patterns.iter().copied().find(|p| self.eat(p))
    }

    /// Consumes the pattern, or fails.
    pub fn expect(&mut self, pattern: &str) -> Result<(), Error> {
        if self.eat(pattern) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Consumes and returns one of the patterns, or fails.
    pub fn expect_any(&mut self, patterns: &[&'static str]) -> Result<&'static str, Error> {
        self.eat_any(patterns).ok_or_else(|| self.unexpected())
    }

    /// Fails unless all tokens are consumed.
    pub fn end(&self) -> Result<(), Error> {
        if self.is_done() { Ok(()) } else { Err(self.unexpected()) }
    }

    /// A syntax error at the next token.
    pub fn unexpected(&self) -> Error {
        let error = match self.token(self.at) {
            "" => Error::syntax("syntax error at end of input"),
            token => Error::syntax(format!("syntax error at or near \"{token}\"")),
        };
        error.with_position(self.text[..self.byte(self.at)].chars().count() as u32 + 1)
    }

    /// The token as a folded name. `$1` counts as one.
    pub fn ident_at(&self, at: usize) -> Option<String> {
        isochrone_syntax::parser::Parser::new(self.token(at)).label().ok().map(|name| name.value)
    }

    /// Reads an identifier, folded unless it is quoted.
    pub fn ident(&mut self) -> Result<String, Error> {
        self.ident_at(self.at).ok_or_else(|| self.unexpected()).inspect(|_| self.at += 1)
    }

    /// One item or more, with this between them.
    pub fn list<T>(
        &mut self,
        separator: &str,
        mut item: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.eat(separator) {
            items.push(item(self)?);
            isochrone_syntax::compile::check_list(items.len())?;
        }
        Ok(items)
    }

    /// `(item, ..)`, possibly empty.
    pub fn bracketed<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        self.expect("(")?;
        let items = if self.is(")") { Vec::new() } else { self.list(",", item)? };
        self.expect(")").map(|()| items)
    }

    /// Reads a possibly qualified name.
    pub fn name(&mut self) -> Result<Name, Error> {
        Name::from_parts(self.list(".", Self::ident)?)
    }

    /// Takes a string, if one is next. It may be continued on further lines.
    pub fn string(&mut self) -> Option<String> {
        isochrone_syntax::parser::Parser::new(self.token(self.at)).string().ok().inspect(|_| self.at += 1)
    }

    /// Reads a string constant.
    pub fn expect_string(&mut self) -> Result<String, Error> {
        self.string().ok_or_else(|| self.unexpected())
    }

    /// Takes the text up to one of the patterns outside of brackets and CASE, a closing bracket, a semicolon, or the end.
    pub fn skip(&mut self, ends: &[&str]) -> &'a str {
        let (from, mut brackets, mut cases) = (self.at, 0usize, 0usize);
        while !self.is_done() && !self.is(";") {
            let field = self.at > from && self.token(self.at - 1) == ".";
            match self.token(self.at) {
                _ if brackets + cases == 0 && !field && self.is_any(ends) => break,
                ")" | "]" if brackets == 0 => break,
                ")" | "]" => brackets -= 1,
                "(" | "[" => brackets += 1,
                _ if field => {}
                _ if self.is("case") => cases += 1,
                _ if self.is("end") => cases = cases.saturating_sub(1),
                _ => {}
            }
            self.at += 1;
        }
        self.source(from..self.at)
    }

    /// As [`Lexer::skip`]; there must be something.
    pub fn until(&mut self, ends: &[&str]) -> Result<&'a str, Error> {
        Some(self.skip(ends)).filter(|text| !text.is_empty()).ok_or_else(|| self.unexpected())
    }

    /// The text with some runs of tokens replaced. `f` is asked at each token, and takes those that it replaces.
    pub fn replace(text: &str, mut f: impl FnMut(&mut Lexer) -> Option<String>) -> String {
        let (mut t, mut out, mut copied) = (Lexer::new(text), String::new(), 0);
        while !t.is_done() {
            let from = t.at;
            match f(&mut t) {
                Some(new) => {
                    out = out + &text[copied..t.byte(from)] + &new;
                    copied = t.tokens[t.at - 1].end;
                }
                None => t.at = from + 1,
            }
        }
        out + &text[copied..]
    }
}
