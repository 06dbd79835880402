//! Text to the parser's tokens, by PostgreSQL's lexical rules, in one pass.
//!
//! Failure, with the position: 42601; in `E'..'` also 22025 for a bad escape and 22021 for bytes that are no text.
//! Beyond PostgreSQL 15: digits may be grouped by underscores, and `2^-1` needs no blank.

use isochrone_types::{Error, SqlState, function::unescape_unicode};
use sqlparser::ast::DollarQuotedString;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Tokenizer, Whitespace};

use super::operators::Grammar;

/// The tokens of a text. A run of blanks and comments is one token.
pub fn tokenize(text: &str) -> Result<Vec<TokenWithSpan>, Error> {
    let (mut lexer, mut tokens, mut at) = (Lexer { rest: text }, Vec::new(), Location::new(1, 1));
    while !lexer.rest.is_empty() {
        crate::compile::step();
        let (before, start) = (lexer.rest, at);
        let placed = |e: Error| e.with_position(text[..text.len() - before.len()].chars().count() as u32 + 1);
        let token = lexer.token().map_err(placed)?;
        let taken = lexer.since(before);
        for c in taken.chars() {
            at =
                if c == '\n' { Location::new(at.line + 1, 1) } else { Location::new(at.line, at.column + 1) };
        }
        let Some(token) = token else {
            let shift = |l: Location| Location::new(start.line, start.column + l.column - 1);
            let moved = |t: TokenWithSpan| {
                crate::compile::step();
                TokenWithSpan::at(t.token, shift(t.span.start), shift(t.span.end))
            };
            let read = Tokenizer::new(&Grammar, taken)
                .tokenize_with_location_into_buf_with_mapper(&mut tokens, moved);
            read.map_err(|_| placed(Error::syntax("syntax error in an operator")))?;
            continue;
        };
        tokens.push(TokenWithSpan { token, span: Span::new(start, at) });
    }
    Ok(tokens)
}

/// Words that only other dialects have, and that the parser would not take for names.
fn is_foreign(keyword: Keyword) -> bool {
    use Keyword::*;
    matches!(
        keyword,
        ANTI | ASOF
            | CONVERT
            | DIRECTORY
            | DISTRIBUTE
            | DIV
            | GLOB
            | MATCH_CONDITION
            | MATCH_RECOGNIZE
            | MEMBER
            | MINUS
            | PIVOT
            | PREWHERE
            | QUALIFY
            | REGEXP
            | RLIKE
            | SAMPLE
            | SEMI
            | SETTINGS
            | SORT
            | SUBSTR
            | TOP
            | UNPIVOT
            | XOR
    )
}

fn is_letter(b: u8) -> bool {
    b.is_ascii_alphabetic() || b == b'_' || !b.is_ascii()
}

fn is_operator(b: u8) -> bool {
    b"+-*/<>=~!@#%^&|`?".contains(&b)
}

#[derive(Clone, Copy)]
struct Lexer<'a> {
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    /// The byte so far ahead; 0 at the end.
    fn peek(&self, n: usize) -> u8 {
        self.rest.as_bytes().get(n).copied().unwrap_or(0)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(bytes);
        taken
    }

    /// `test` treats all bytes beyond ASCII alike.
    fn take_while(&mut self, test: impl Fn(u8) -> bool) -> &'a str {
        self.take(self.rest.bytes().take_while(|b| test(*b)).count())
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn since(&self, before: &'a str) -> &'a str {
        &before[..before.len() - self.rest.len()]
    }

    /// `None`: a run of operators or other signs, which the parser's tokenizer knows the names of.
    fn token(&mut self) -> Result<Option<Token>, Error> {
        if !self.blanks(true)?.is_empty() {
            return Ok(Some(Token::Whitespace(Whitespace::Space)));
        }
        Ok(Some(match (self.peek(0).to_ascii_lowercase(), self.peek(1)) {
            (b'\'', _) => Token::SingleQuotedString(self.quoted(0)?),
            (b'"', _) => Token::make_word(&self.quoted(0)?, Some('"')),
            (b'e', b'\'') => Token::EscapedStringLiteral(self.quoted(1)?),
            (b'n', b'\'') => Token::NationalStringLiteral(self.quoted(1)?),
            (b'b', b'\'') => Token::SingleQuotedByteStringLiteral(self.quoted(1)?),
            (b'x', b'\'') => Token::HexStringLiteral(self.quoted(1)?),
            (b'u', b'&') if self.peek(2) == b'\'' => Token::UnicodeStringLiteral(self.unicode()?),
            (b'u', b'&') if self.peek(2) == b'"' => Token::make_word(&self.unicode()?, Some('"')),
            (b'0'..=b'9', _) | (b'.', b'0'..=b'9') => Token::Number(self.number()?, false),
            (b'$', b'0'..=b'9') => Token::Placeholder(self.number()?),
            (b'$', _) => self.dollar_quoted()?,
            (first, _) if is_letter(first) => {
                let mut token = Token::make_word(self.word(), None);
                if let Token::Word(w) = &mut token
                    && is_foreign(w.keyword)
                {
                    w.keyword = Keyword::NoKeyword;
                }
                token
            }
            _ => return Ok(self.signs()),
        }))
    }

    fn word(&mut self) -> &'a str {
        self.take_while(|b| is_letter(b) || b.is_ascii_digit() || b == b'$')
    }

    fn signs(&mut self) -> Option<Token> {
        let goes_on = |n: &usize| {
            is_operator(self.peek(*n)) && !matches!(&[self.peek(*n), self.peek(n + 1)], b"--" | b"/*")
        };
        let bytes = match &[self.peek(0), self.peek(1)] {
            b"::" | b":=" | b".." => 2,
            _ => (0..).take_while(goes_on).count().max(1),
        };
        Some(match self.take(bytes) {
            "," => Token::Comma,
            "(" => Token::LParen,
            ")" => Token::RParen,
            "." => Token::Period,
            "=" => Token::Eq,
            _ => return None,
        })
    }

    /// Takes blanks and line comments, and block comments if `blocks`.
    fn blanks(&mut self, blocks: bool) -> Result<&'a str, Error> {
        let before = self.rest;
        loop {
            self.take_while(|b| b.is_ascii_whitespace());
            if self.eat("--") {
                self.take_while(|b| b != b'\n' && b != b'\r');
            } else if blocks && self.eat("/*") {
                let mut open = 1;
                while open > 0 {
                    self.take_while(|b| b != b'*' && b != b'/');
                    if self.eat("/*") {
                        open += 1;
                    } else if self.eat("*/") {
                        open -= 1;
                    } else if !self.eat("*") && !self.eat("/") {
                        return Err(Error::syntax("unterminated /* comment"));
                    }
                }
            } else {
                return Ok(self.since(before));
            }
        }
    }

    /// A number, or a parameter.
    fn number(&mut self) -> Result<String, Error> {
        let (before, parameter) = (self.rest, self.eat("$"));
        let digits = |l: &mut Self| {
            while !l.take_while(|b| b.is_ascii_digit()).is_empty() && l.peek(1).is_ascii_digit() && l.eat("_")
            {
            }
        };
        digits(self);
        if !parameter && self.peek(1) != b'.' && self.eat(".") {
            digits(self);
        }
        let exponent = 1 + usize::from(matches!(self.peek(1), b'+' | b'-'));
        if !parameter && matches!(self.peek(0), b'e' | b'E') && self.peek(exponent).is_ascii_digit() {
            self.take(exponent);
            digits(self);
        }
        if is_letter(self.peek(0)) {
            return Err(Error::syntax(format!(
                "trailing junk after {}",
                if parameter { "parameter" } else { "numeric literal" }
            )));
        }
        Ok(self.since(before).to_owned())
    }

    fn dollar_quoted(&mut self) -> Result<Token, Error> {
        let before = self.rest;
        self.take(1);
        let tag = self.take_while(|b| is_letter(b) || b.is_ascii_digit());
        if !self.eat("$") {
            return Err(Error::syntax("syntax error at or near \"$\""));
        }
        let value;
        (value, self.rest) = self
            .rest
            .split_once(self.since(before))
            .ok_or_else(|| Error::syntax("unterminated dollar-quoted string"))?;
        Ok(Token::DollarQuotedString(DollarQuotedString {
            value: value.to_owned(),
            tag: (!tag.is_empty()).then(|| tag.to_owned()),
        }))
    }

    /// A string or name in quotes, behind a prefix of so many bytes. A string goes on in one that begins the next line.
    fn quoted(&mut self, prefix: usize) -> Result<String, Error> {
        let escapes = self.take(prefix).eq_ignore_ascii_case("e");
        let (mark, quote, mut out) = (self.peek(0), self.take(1), Vec::new());
        loop {
            crate::compile::step();
            out.extend_from_slice(self.take_while(|b| b != mark && !(escapes && b == b'\\')).as_bytes());
            if self.peek(0) == b'\\' && self.peek(1) != 0 {
                self.escape(&mut out)?;
            } else if !self.eat(quote) {
                return Err(Error::syntax(format!(
                    "unterminated quoted {}",
                    if mark == b'"' { "identifier" } else { "string" }
                )));
            } else if self.eat(quote) {
                out.push(mark);
            } else {
                let mut ahead = *self;
                if !(mark == b'\'' && ahead.blanks(false)?.contains(['\n', '\r']) && ahead.eat(quote)) {
                    break;
                }
                *self = ahead;
            }
        }
        if mark == b'"' && out.is_empty() {
            return Err(Error::syntax("zero-length delimited identifier"));
        }
        String::from_utf8(out).ok().filter(|s| !s.contains('\0')).ok_or_else(|| {
            Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"")
        })
    }

    /// Takes `skip` bytes and at most so many digits.
    fn digits(&mut self, skip: usize, radix: u32, most: usize) -> &'a str {
        self.take(skip);
        self.take(self.rest.chars().take(most).take_while(|c| c.is_digit(radix)).count())
    }

    /// A backslash and what follows it.
    fn escape(&mut self, out: &mut Vec<u8>) -> Result<(), Error> {
        match self.peek(1) {
            b'0'..=b'7' => out.extend(u16::from_str_radix(self.digits(1, 8, 3), 8).map(|n| n as u8)),
            b'x' if self.peek(2).is_ascii_hexdigit() => {
                out.extend(u8::from_str_radix(self.digits(2, 16, 2), 16))
            }
            b'u' | b'U' => {
                // All in a row, since two may be a surrogate pair.
                let before = self.rest;
                while let (b'\\', u @ (b'u' | b'U')) = (self.peek(0), self.peek(1)) {
                    let length = if u == b'u' { 4 } else { 8 };
                    if self.digits(2, 16, length).len() < length {
                        return Err(Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape"));
                    }
                }
                out.extend(unescaped(self.since(before), '\\')?.bytes());
            }
            0x80.. => _ = self.take(1),
            other => {
                self.take(2);
                out.push(b"bfnrt".iter().position(|b| *b == other).map_or(other, |at| b"\x08\x0c\n\r\t"[at]));
            }
        }
        Ok(())
    }

    /// `U&'..'` or `U&".."`, with its UESCAPE.
    fn unicode(&mut self) -> Result<String, Error> {
        let (text, mut ahead) = (self.quoted(2)?, *self);
        ahead.blanks(true)?;
        if !ahead.word().eq_ignore_ascii_case("uescape") {
            return unescaped(&text, '\\');
        }
        *self = ahead;
        self.blanks(true)?;
        match *self.rest.as_bytes() {
            [b'\'', c, b'\'', ..]
                if c.is_ascii_graphic() && !c.is_ascii_hexdigit() && !b"+'\"".contains(&c) =>
            {
                self.take(3);
                unescaped(&text, c.into())
            }
            _ => Err(Error::syntax("invalid Unicode escape character")),
        }
    }
}

fn unescaped(text: &str, escape: char) -> Result<String, Error> {
    unescape_unicode(text, escape)
        .inspect(|_| crate::compile::step())
        .collect::<Result<_, _>>()
        .map_err(|e| Error::syntax(e.message.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_goes_on_after_a_line_break_only() {
        assert_eq!(tokenize("'a' -- 'x'\n 'b'").unwrap()[0].token, Token::SingleQuotedString("ab".into()));
        assert_eq!(tokenize("'a' 'b'").unwrap().len(), 3);
        assert_eq!(tokenize("'a' /**/\n'b'").unwrap().len(), 3);
    }

    proptest::proptest! {
        #[test]
        fn tokens_follow_each_other(text in r#"([-+*/<=@.:$'"\\ \n01_eux]|é|U&|E'|uescape){0,12}"#) {
            let tokens = tokenize(&text).unwrap_or_default();
            assert!(tokens.windows(2).all(|t| t[0].span.end == t[1].span.start));
        }
    }
}
