//! Checking JSON text, and bringing it into the form of `jsonb`.

use std::borrow::Cow;

use super::{DEPTH_MAX, Tokens, write};
use crate::work::{Room, Text, admit};
use crate::{Datum, Error, Numeric, Result, Settings, SqlState};

#[cold]
fn invalid(token: &str) -> Error {
    Error::new(SqlState::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type json").with_detail(
        match token {
            "" => "The input string ended unexpectedly.".to_owned(),
            token => format!("Token \"{token:.60}\" is invalid."),
        },
    )
}

/// A `json` of this text.
pub(crate) fn json(text: &str, settings: &Settings) -> Result<Datum> {
    Reader::read(text, false, settings)?;
    Ok(Datum::Json(text.into()))
}

/// A `jsonb` of this text.
pub(crate) fn jsonb(text: &str, settings: &Settings) -> Result<Datum> {
    canonical(&Reader::read(text, true, settings)?)
}

/// A `jsonb` of text that has its form.
pub(super) fn canonical(text: &Text) -> Result<Datum> {
    // The directory is at most about as long as the text, and both are copied twice.
    admit(4 * text.as_str().len(), text.room.settings)?;
    Ok(Datum::Jsonb(text.as_str().into()))
}

/// The characters that a string token stands for.
pub(crate) fn characters(token: &str) -> impl Iterator<Item = Result<char>> {
    let mut chars = inside(token).chars();
    let unit = |chars: &mut std::str::Chars| {
        (0..4).try_fold(0, |n, _| Some(n << 4 | chars.next()?.to_digit(16)? as u16))
    };
    std::iter::from_fn(move || {
        let c = match chars.next()? {
            '\\' => match chars.next()? {
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'u' => {
                    let first = unit(&mut chars)?;
                    let paired = (0xd800..0xdc00).contains(&first) && chars.by_ref().take(2).eq(['\\', 'u']);
                    let second = if paired { unit(&mut chars)? } else { 0 };
                    return Some(match char::decode_utf16([first, second]).next()? {
                        Ok('\0') => Err(Error::new(
                            SqlState::UNTRANSLATABLE_CHARACTER,
                            "unsupported Unicode escape sequence",
                        )),
                        c => c.map_err(|_| invalid(token)),
                    });
                }
                c => c,
            },
            c => c,
        };
        Some(Ok(c))
    })
}

fn inside(token: &str) -> &str {
    token.get(1..token.len().saturating_sub(1)).unwrap_or("")
}

/// The text that a string token stands for.
pub(crate) fn string<'a>(token: &'a str, settings: &Settings) -> Result<Cow<'a, str>> {
    if !token.contains('\\') {
        return Ok(inside(token).into());
    }
    characters(token).map(|c| settings.interrupt.check().and(c)).collect()
}

fn is_number(token: &str) -> bool {
    let digits = |s: &str| !s.is_empty() && s.bytes().all(|b| b.is_ascii_digit());
    let token = token.strip_prefix('-').unwrap_or(token);
    let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && digits(fraction)
        && digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent))
}

struct Reader<'a> {
    tokens: Tokens<'a>,
    /// Is the canonical form written, or the text only checked?
    canonical: bool,
    out: Text<'a>,
    settings: &'a Settings,
}

/// A key, and where its member stands in the output.
type Written<'a> = (Cow<'a, str>, std::ops::Range<usize>);

impl<'a> Reader<'a> {
    fn read(text: &'a str, canonical: bool, settings: &'a Settings) -> Result<Text<'a>> {
        let mut reader = Reader { tokens: Tokens(text), canonical, out: Text::new(settings), settings };
        let first = reader.next();
        reader.value(first, 0)?;
        reader.tokens.next().map_or(Ok(reader.out), |token| Err(invalid(token)))
    }

    fn next(&mut self) -> &'a str {
        self.tokens.next().unwrap_or("")
    }

    fn put(&mut self, s: &str) -> Result<()> {
        if self.canonical { self.out.push(s) } else { self.settings.interrupt.check() }
    }

    fn value(&mut self, open: &'a str, depth: usize) -> Result<()> {
        let close = match open {
            "[" => "]",
            "{" => "}",
            scalar => return self.scalar(scalar),
        };
        if depth == DEPTH_MAX {
            return Err(Error::new(
                SqlState::STATEMENT_TOO_COMPLEX,
                format!("JSON is nested more than {DEPTH_MAX} deep"),
            ));
        }
        self.put(open)?;
        let (mut written, mut room, mut first) = (Vec::new(), Room::new(self.settings), true);
        loop {
            let mut token = match self.next() {
                token if token == close => break,
                token if std::mem::take(&mut first) => token,
                "," => self.put(", ").map(|()| self.next())?,
                token => return Err(invalid(token)),
            };
            let (start, mut key) = (self.out.as_str().len(), None);
            if open == "{" {
                key = self.string(token)?;
                token = match self.next() {
                    ":" => self.put(": ").map(|()| self.next())?,
                    token => return Err(invalid(token)),
                };
            }
            self.value(token, depth + 1)?;
            if let Some(key) = key {
                room.grow(3 * size_of::<Written>() + key.len())?;
                written.push((key, start..self.out.as_str().len()));
            }
        }
        self.order(&written)?;
        self.put(close)
    }

    /// Orders the members that were written last. Of equal keys the last one stays.
    fn order(&mut self, written: &[Written]) -> Result<()> {
        if written.is_sorted_by(|a, b| (a.0.len(), &a.0) < (b.0.len(), &b.0)) {
            return Ok(());
        }
        let (mut ordered, mut text) = (std::collections::BTreeMap::new(), Text::new(self.settings));
        for (key, at) in written {
            self.settings.interrupt.check()?;
            ordered.insert((key.len(), key), at);
        }
        for (i, at) in ordered.into_values().enumerate() {
            text.push(if i > 0 { ", " } else { "" })?;
            text.push(&self.out.as_str()[at.clone()])?;
        }
        self.out.truncate(written[0].1.start);
        self.out.push(text.as_str())
    }

    fn scalar(&mut self, token: &'a str) -> Result<()> {
        match token {
            "true" | "false" | "null" => self.put(token),
            _ if token.starts_with('"') => self.string(token).map(drop),
            _ if !is_number(token) => Err(invalid(token)),
            // A short integer is written as it is.
            _ if token.len() < 19 && token.bytes().all(|b| b.is_ascii_digit()) => self.put(token),
            _ if self.canonical => self.put(&Numeric::parse(token)?.to_string()),
            _ => Ok(()),
        }
    }

    /// Checks a string; its text if the canonical form is written.
    fn string(&mut self, token: &'a str) -> Result<Option<Cow<'a, str>>> {
        let mut rest = token.strip_prefix('"').ok_or_else(|| invalid(token))?.as_bytes();
        while rest != b"\"" {
            self.settings.interrupt.check()?;
            rest = match rest {
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', rest @ ..] => rest,
                [b'\\', b'u', a, b, c, d, rest @ ..]
                    if [a, b, c, d].iter().all(|d| d.is_ascii_hexdigit()) =>
                {
                    rest
                }
                [] | [b'\\' | 0..0x20, ..] => return Err(invalid(token)),
                [_, rest @ ..] => rest,
            };
        }
        if !self.canonical {
            return Ok(None);
        }
        let text = string(token, self.settings)?;
        write::string(&text, &mut self.out)?;
        Ok(Some(text))
    }
}
