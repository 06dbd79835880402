//! The values of strings and quoted names.
//!
//! Failure: 42601 or 22025 for a bad escape, and 22021 for bytes that are no text.

use isochrone_types::function::unescape_unicode;
use isochrone_types::{Error, SqlState};

use super::{Kind, Lexer, Token};
use crate::compile;

/// What stands between the quotes of a token, with its escapes resolved. A token without quotes is itself.
pub fn unquote(token: Token) -> Result<String, Error> {
    let text = token.text;
    if !matches!(token.kind, Kind::String | Kind::BitString | Kind::QuotedName) {
        return Ok(text.to_owned());
    }
    let mut lexer = Lexer::new(text);
    match lexer.peek(0).to_ascii_lowercase() {
        b'$' => {
            let delimiter = text[1..].find('$').map_or(0, |tag| tag + 2);
            Ok(text[delimiter..text.len() - delimiter].to_owned())
        }
        b'u' => {
            let value = lexer.value(2, false)?;
            match lexer.last().map_or(&b"'\\'"[..], |escape| escape.text.as_bytes()) {
                &[_, c, _] if c.is_ascii_graphic() && !c.is_ascii_hexdigit() && !b"+'\"".contains(&c) => {
                    unescaped(&value, c.into())
                }
                _ => Err(Error::syntax("invalid Unicode escape character")),
            }
        }
        prefix => lexer.value(usize::from(prefix.is_ascii_alphabetic()), prefix == b'e'),
    }
}

impl<'a> Lexer<'a> {
    fn value(&mut self, prefix: usize, has_escapes: bool) -> Result<String, Error> {
        let (quote, mut out) = (self.peek(prefix), Vec::new());
        self.at += prefix + 1;
        loop {
            let start = self.at;
            self.skip_while(|b| b != quote && !(has_escapes && b == b'\\'));
            out.extend_from_slice(&self.text.as_bytes()[start..self.at]);
            if self.peek(0) == b'\\' {
                self.escape(&mut out)?;
            } else if self.peek(1) == quote {
                out.push(quote);
                self.at += 2;
            } else if !self.continues() {
                break;
            }
            compile::step();
        }
        String::from_utf8(out).ok().filter(|s| !s.contains('\0')).ok_or_else(|| {
            Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"")
        })
    }

    /// Skips some bytes, and takes at most so many digits.
    fn escape_digits(&mut self, skip: usize, radix: u32, most: usize) -> &'a str {
        let start = self.at + skip;
        self.at = start + self.text[start..].chars().take(most).take_while(|c| c.is_digit(radix)).count();
        &self.text[start..self.at]
    }

    /// A backslash and what follows it.
    fn escape(&mut self, out: &mut Vec<u8>) -> Result<(), Error> {
        match self.peek(1) {
            b'0'..=b'7' => out.extend(u16::from_str_radix(self.escape_digits(1, 8, 3), 8).map(|n| n as u8)),
            b'x' if self.peek(2).is_ascii_hexdigit() => {
                out.extend(u8::from_str_radix(self.escape_digits(2, 16, 2), 16))
            }
            b'u' | b'U' => {
                // All that stand in a row are read together, since two may be a surrogate pair.
                let start = self.at;
                while let [b'\\', u @ (b'u' | b'U')] = self.pair() {
                    let length = if u == b'u' { 4 } else { 8 };
                    if self.escape_digits(2, 16, length).len() < length {
                        return Err(Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape"));
                    }
                }
                out.extend(unescaped(&self.text[start..self.at], '\\')?.bytes());
            }
            other => {
                self.at += 2;
                out.push(b"bfnrt".iter().position(|b| *b == other).map_or(other, |at| b"\x08\x0c\n\r\t"[at]));
            }
        }
        Ok(())
    }
}

fn unescaped(text: &str, escape: char) -> Result<String, Error> {
    unescape_unicode(text, escape)
        .inspect(|_| compile::step())
        .collect::<Result<_, _>>()
        .map_err(|e| Error::syntax(e.message.clone()))
}
