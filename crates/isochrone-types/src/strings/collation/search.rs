//! LIKE and the functions that look for a substring, under a nondeterministic collation.
//!
//! Equal texts may differ in length, so every substring is compared. As in PostgreSQL, the work grows with
//! the square of the text's length. It can be interrupted after each comparison.

use std::ops::Range;

use super::{Collator, TEXT_BYTES_MAX, with_short_runs};
use crate::containers::array::Items;
use crate::work::{Room, Text};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// An operator or function of texts. Its arguments and its result are those of the built-in one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Search {
    /// `~~`
    Like,
    /// `!~~`
    NotLike,
    /// `strpos` and `position`
    Position,
    /// `replace`
    Replace,
    /// `split_part`
    SplitPart,
    /// `string_to_array`
    ToArray,
}

impl Search {
    /// By the name or symbol of the built-in one. PostgreSQL has no ILIKE, regular expression or
    /// `starts_with` under such a collation.
    pub fn named(name: &str) -> Option<Search> {
        Some(match name {
            "~~" | "like" => Search::Like,
            "!~~" | "notlike" => Search::NotLike,
            "strpos" | "position" => Search::Position,
            "replace" => Search::Replace,
            "split_part" => Search::SplitPart,
            "string_to_array" => Search::ToArray,
            _ => return None,
        })
    }

    /// Calls it with arguments of the types that the built-in one takes. They may be NULL.
    pub fn call(self, collator: &Collator, args: &[Datum], settings: &Settings) -> Result<Datum> {
        let texts = Vec::from_iter(args.iter().map(Datum::as_str));
        if texts.iter().flatten().any(|s| s.len() > TEXT_BYTES_MAX || with_short_runs(s).len() > s.len()) {
            let message =
                "text is too long, or has too many combining marks, to be searched under this collation";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let searcher = Searcher { collator, settings };
        match (self, &texts[..]) {
            (Search::Like | Search::NotLike, [Some(text), Some(pattern)]) => {
                Ok((searcher.is_like(text, pattern)? == (self == Search::Like)).into())
            }
            (Search::Position, [Some(_), Some("")]) => Ok(Datum::Int4(1)),
            (Search::Position, [Some(text), Some(needle)]) => {
                let found = searcher.find(text, needle)?;
                Ok(Datum::Int4(found.map_or(0, |at| text[..at.start].chars().count() as i32 + 1)))
            }
            (Search::Replace, [Some(text), Some(old), Some(new)]) => {
                let (mut out, mut before) = (Text::new(settings), "");
                searcher.split(text, old, |part| {
                    out.push(std::mem::replace(&mut before, new)).and(out.push(part))
                })?;
                out.finish()
            }
            (Search::SplitPart, [Some(text), Some(separator), _]) if let Some(n) = args[2].as_i64() => {
                searcher.split_part(text, separator, n)
            }
            (Search::ToArray, [Some(text), separator, null @ ..]) => {
                searcher.split_to_array(text, *separator, null.first().copied().flatten())
            }
            _ => Ok(Datum::Null),
        }
    }
}

/// A part of a LIKE pattern.
#[derive(PartialEq)]
enum Piece {
    Literal(String),
    AnyCharacter,
    AnyText,
}

fn pieces(pattern: &str) -> Result<Vec<Piece>> {
    let (mut all, mut chars) = (Vec::new(), pattern.chars());
    while let Some(c) = chars.next() {
        let literal = match c {
            '%' | '_' => {
                all.push(if c == '%' { Piece::AnyText } else { Piece::AnyCharacter });
                continue;
            }
            '\\' => chars.next().ok_or_else(|| {
                Error::new(
                    SqlState::INVALID_ESCAPE_SEQUENCE,
                    "LIKE pattern must not end with escape character",
                )
            })?,
            _ => c,
        };
        match all.last_mut() {
            Some(Piece::Literal(text)) => text.push(literal),
            _ => all.push(Piece::Literal(literal.into())),
        }
    }
    Ok(all)
}

/// The places in a text from `start` on at which a character begins or the text ends.
fn boundaries(text: &str, start: usize) -> impl DoubleEndedIterator<Item = usize> {
    (start..=text.len()).filter(|at| text.is_char_boundary(*at))
}

struct Searcher<'a> {
    collator: &'a Collator,
    settings: &'a Settings,
}

impl Searcher<'_> {
    fn are_equal(&self, a: &str, b: &str) -> Result<bool> {
        self.settings.interrupt.check().map(|()| self.collator.0.icu.compare(a, b).is_eq())
    }

    /// The longest of the first substrings that equal the needle. It is not empty.
    fn find(&self, text: &str, needle: &str) -> Result<Option<Range<usize>>> {
        for (start, _) in text.char_indices().take_while(|_| !needle.is_empty()) {
            for end in boundaries(text, start + 1).rev() {
                if self.are_equal(&text[start..end], needle)? {
                    return Ok(Some(start..end));
                }
            }
        }
        Ok(None)
    }

    fn split<'t>(
        &self,
        mut text: &'t str,
        separator: &str,
        mut each: impl FnMut(&'t str) -> Result<()>,
    ) -> Result<()> {
        while let Some(found) = self.find(text, separator)? {
            each(&text[..found.start])?;
            text = &text[found.end..];
        }
        each(text)
    }

    fn split_part(&self, text: &str, separator: &str, n: i64) -> Result<Datum> {
        if n == 0 {
            return Err(Error::invalid_parameter("field position must not be zero"));
        }
        let (mut parts, mut room) = (Vec::new(), Room::new(self.settings));
        self.split(text, separator, |part| room.grow(2 * size_of::<&str>()).map(|()| parts.push(part)))?;
        let skipped = n.unsigned_abs() as usize - 1;
        let part = if n > 0 { parts.get(skipped) } else { parts.iter().rev().nth(skipped) };
        Ok(Datum::text(part.copied().unwrap_or_default()))
    }

    /// Without a separator, each character is an element.
    fn split_to_array(&self, text: &str, separator: Option<&str>, null: Option<&str>) -> Result<Datum> {
        let mut out = Items::new(self.settings);
        let mut push = |part: &str| {
            let is_null = null.map_or(Ok(false), |null| self.are_equal(part, null))?;
            out.push(if is_null { Datum::Null } else { Datum::text(part) })
        };
        match separator {
            Some(separator) if !text.is_empty() => self.split(text, separator, push)?,
            _ => text.split_inclusive(|_| true).try_for_each(&mut push)?,
        }
        out.finish(Type::Text)
    }

    /// Keeps the places up to which the text matches the pieces so far, in ascending order.
    fn is_like(&self, text: &str, pattern: &str) -> Result<bool> {
        let mut room = Room::new(self.settings);
        room.grow(2 * size_of::<usize>() * text.len() + 2 * size_of::<Piece>() * pattern.len())?;
        let (pieces, mut places) = (pieces(pattern)?, vec![0]);
        for (n, piece) in pieces.iter().enumerate() {
            self.settings.interrupt.check()?;
            let Some(&first) = places.first() else { break };
            // Only `%` matches at the end of the text.
            places.pop_if(|at| *at == text.len());
            places = match piece {
                Piece::AnyText => boundaries(text, first).collect(),
                Piece::AnyCharacter => places.iter().map(|at| text.ceil_char_boundary(at + 1)).collect(),
                Piece::Literal(literal) => self.ends(text, &places, literal, pieces.get(n + 1))?,
            };
        }
        Ok(places.last() == Some(&text.len()))
    }

    /// The places at which a literal ends that begins at one of `starts`, as far as the next piece needs
    /// them.
    fn ends(&self, text: &str, starts: &[usize], literal: &str, next: Option<&Piece>) -> Result<Vec<usize>> {
        let mut found = Vec::new();
        for end in boundaries(text, if next.is_some() { 0 } else { text.len() }) {
            for start in starts[..starts.partition_point(|start| *start <= end)].iter().rev() {
                if self.are_equal(&text[*start..end], literal)? {
                    found.push(end);
                    break;
                }
            }
            if !found.is_empty() && next == Some(&Piece::AnyText) {
                break;
            }
        }
        Ok(found)
    }
}
