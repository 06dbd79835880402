//! A statement's tokens, for the statements that are parsed by hand. Errors are 42601, with their position.

use isochrone_syntax::name::Name;
use isochrone_syntax::parse;
use isochrone_types::Error;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Tokens with a place in the text.
pub(crate) struct Tokens<'a> {
    pub(super) text: &'a str,
    places: parse::Places<'a>,
    pub(super) tokens: Vec<TokenWithSpan>,
    pub(super) at: usize,
}

impl<'a> Tokens<'a> {
    pub(crate) fn new(text: &'a str) -> Result<Tokens<'a>, Error> {
        let tokens = parse::tokenize(text)?
            .into_iter()
            .filter(|t| !matches!(t.token, Token::Whitespace(_) | Token::SemiColon | Token::EOF))
            .collect();
        Ok(Tokens { text, places: parse::Places::new(text), tokens, at: 0 })
    }

    pub(crate) fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at).map(|t| &t.token)
    }

    pub(crate) fn next(&mut self) -> Option<Token> {
        let t = self.peek().cloned();
        self.at += usize::from(t.is_some());
        t
    }

    /// The next token's word in lower case, if it is an unquoted word.
    pub(crate) fn peek_word(&self) -> Option<String> {
        self.word_at(0)
    }

    pub(crate) fn word_at(&self, ahead: usize) -> Option<String> {
        match self.tokens.get(self.at + ahead).map(|t| &t.token) {
            Some(Token::Word(w)) if w.quote_style.is_none() => Some(w.value.to_lowercase()),
            _ => None,
        }
    }

    /// Takes the words if they come next.
    pub(crate) fn eat(&mut self, words: &[&str]) -> bool {
        let matches = words.iter().enumerate().all(|(i, w)| self.word_at(i).as_deref() == Some(*w));
        if matches {
            self.at += words.len();
        }
        matches
    }

    pub(crate) fn eat_token(&mut self, token: &Token) -> bool {
        let is = self.peek() == Some(token);
        self.at += usize::from(is);
        is
    }

    pub(crate) fn expect(&mut self, words: &[&str]) -> Result<(), Error> {
        if self.eat(words) { Ok(()) } else { Err(self.unexpected()) }
    }

    pub(crate) fn expect_token(&mut self, token: &Token) -> Result<(), Error> {
        if self.eat_token(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn position(&self, e: Error) -> Error {
        match self.tokens.get(self.at).and_then(|t| self.places.position(t.span.start)) {
            Some(p) => e.with_position(p),
            None => e,
        }
    }

    pub(crate) fn unexpected(&self) -> Error {
        match self.peek() {
            None => Error::syntax("syntax error at end of input")
                .with_position(self.text.chars().count() as u32 + 1),
            Some(t) => self.position(Error::syntax(format!("syntax error at or near \"{t}\""))),
        }
    }

    pub(crate) fn end(&self) -> Result<(), Error> {
        if self.at == self.tokens.len() { Ok(()) } else { Err(self.unexpected()) }
    }

    pub(crate) fn ident(&mut self) -> Result<String, Error> {
        match self.peek() {
            Some(Token::Word(w)) => {
                let name = isochrone_syntax::fold(&w.to_ident(sqlparser::tokenizer::Span::empty()));
                self.at += 1;
                Ok(name)
            }
            _ => Err(self.unexpected()),
        }
    }

    pub(crate) fn name(&mut self) -> Result<Name, Error> {
        let mut parts = vec![self.ident()?];
        while self.eat_token(&Token::Period) {
            parts.push(self.ident()?);
        }
        Name::from_parts(parts)
    }

    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        match self.peek() {
            Some(Token::Number(n, _)) => match n.parse() {
                Ok(n) => {
                    self.at += 1;
                    Ok(n)
                }
                Err(_) => Err(self.unexpected()),
            },
            _ => Err(self.unexpected()),
        }
    }

    pub(crate) fn string(&mut self) -> Option<String> {
        let s = match self.peek()? {
            Token::SingleQuotedString(s) | Token::EscapedStringLiteral(s) => s.clone(),
            Token::DollarQuotedString(s) => s.value.clone(),
            _ => return None,
        };
        self.at += 1;
        Some(s)
    }

    pub(crate) fn byte(&self, index: usize) -> usize {
        self.tokens.get(index).and_then(|t| self.places.byte(t.span.start)).unwrap_or(self.text.len())
    }

    /// Goes back to where so many tokens were taken.
    pub(crate) fn rewind(&mut self, at: usize) {
        self.at = at;
    }

    /// The text of these tokens.
    pub(crate) fn source(&self, tokens: std::ops::Range<usize>) -> &str {
        &self.text[self.byte(tokens.start)..self.byte(tokens.end)]
    }

    /// How many tokens were taken.
    pub(crate) fn position_now(&self) -> usize {
        self.at
    }

    /// Where the token before this one ends.
    pub(crate) fn end_before(&self, index: usize) -> usize {
        let last = index.checked_sub(1).and_then(|i| self.tokens.get(i));
        last.and_then(|t| self.places.byte(t.span.end)).unwrap_or(self.text.len())
    }

    /// The rest of the text from the next token on.
    pub(crate) fn rest(&mut self) -> Result<String, Error> {
        if self.at == self.tokens.len() {
            return Err(self.unexpected());
        }
        let from = self.byte(self.at);
        self.at = self.tokens.len();
        Ok(self.text[from..].to_string())
    }

    /// One or more things in brackets, with commas between them.
    pub(crate) fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        self.expect_token(&Token::LParen)?;
        let mut all = vec![one(self)?];
        while self.eat_token(&Token::Comma) {
            all.push(one(self)?);
        }
        self.expect_token(&Token::RParen).map(|()| all)
    }

    /// Goes to the next comma or closing bracket of this level. There must be a token before it.
    fn skip_item(&mut self) -> Result<std::ops::Range<usize>, Error> {
        let (from, mut depth) = (self.at, 0);
        loop {
            match self.peek() {
                Some(Token::RParen | Token::Comma) if depth == 0 && self.at > from => {
                    return Ok(from..self.at);
                }
                Some(Token::RParen | Token::Comma) if depth == 0 => return Err(self.unexpected()),
                Some(Token::LParen | Token::LBracket) => depth += 1,
                Some(Token::RParen | Token::RBracket) => depth -= 1,
                Some(_) => {}
                None => return Err(self.unexpected()),
            }
            self.at += 1;
        }
    }

    /// The text up to the next comma or closing bracket of this level.
    pub(crate) fn item(&mut self) -> Result<String, Error> {
        self.skip_item().map(|tokens| self.source(tokens).trim().to_string())
    }

    /// Behind VALUES: rows of expressions, as texts.
    pub(crate) fn rows(&mut self) -> Result<Vec<Vec<String>>, Error> {
        let mut rows = vec![self.bracketed()?];
        while self.eat_token(&Token::Comma) {
            rows.push(self.bracketed()?);
        }
        Ok(rows)
    }

    /// The text between brackets, the opening one being next, cut at the commas of the first level.
    pub(crate) fn bracketed(&mut self) -> Result<Vec<String>, Error> {
        let mut offsets = parse::OffsetCursor::new(self.text);
        self.list(|t| {
            let tokens = t.skip_item()?;
            let [start, end] = [tokens.start, tokens.end].map(|at| offsets.byte(t.tokens[at].span.start));
            Ok(t.text[start..end].trim().to_string())
        })
    }
}
