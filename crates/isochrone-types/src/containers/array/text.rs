//! The text form of arrays: `{{1,2},{3,NULL}}`, `[0:1]={a,"b c"}`. What is malformed is 22P02.

use super::{Array, Dimension, Items, check_dimensions, subscript_error};
use crate::text::{is_space, parse_text, write_quoted, write_text};
use crate::work::{Text, reserve};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

struct Reader<'a> {
    all: &'a str,
    rest: &'a str,
    element: Type,
    settings: &'a Settings,
    items: Items<'a>,
}

pub(crate) fn parse(element: Type, text: &str, settings: &Settings) -> Result<Datum> {
    let mut r = Reader { all: text, rest: text, element, settings, items: Items::new(settings) };
    let mut given = Vec::new();
    while r.eat('[') {
        check_dimensions(given.len() + 1)?;
        given.push(r.bounds()?);
    }
    if !((given.is_empty() || r.eat('=')) && r.eat('{')) {
        return Err(r.malformed().with_detail("Array value must start with \"{\" or dimension information."));
    }
    let found = r.list(1)?;
    let same = given.is_empty() || given.iter().map(|d| d.length).eq(found.iter().map(|d| d.length));
    if !same || !r.rest.chars().all(is_space) {
        return Err(r.malformed());
    }
    r.items.shaped(element, if given.is_empty() { found } else { given })
}

impl Reader<'_> {
    fn malformed(&self) -> Error {
        Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("malformed array literal: \"{}\"", self.all),
        )
    }

    fn eat(&mut self, c: char) -> bool {
        self.rest = self.rest.trim_start_matches(is_space);
        self.rest.strip_prefix(c).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Result<char> {
        let c = self.rest.chars().next().ok_or_else(|| self.malformed())?;
        self.rest = &self.rest[c.len_utf8()..];
        Ok(c)
    }

    fn bounds(&mut self) -> Result<Dimension> {
        let (bounds, rest) = self.rest.split_once(']').ok_or_else(|| self.malformed())?;
        self.rest = rest;
        let (lower, upper) = bounds.split_once(':').unwrap_or(("1", bounds));
        let (Ok(lower), Ok(upper)) = (lower.parse::<i32>(), upper.parse::<i32>()) else {
            return Err(self.malformed());
        };
        if upper < lower {
            return Err(subscript_error("upper bound cannot be less than lower bound"));
        }
        Ok(Dimension { lower, length: upper.saturating_sub(lower).saturating_add(1) })
    }

    /// Reads from behind a brace to its end; the dimensions of what stood there.
    fn list(&mut self, depth: usize) -> Result<Vec<Dimension>> {
        check_dimensions(depth)?;
        let (mut inner, mut n) = (Vec::new(), 0);
        while !self.eat('}') {
            self.settings.interrupt.check()?;
            if n > 0 && !self.eat(self.element.delimiter().into()) {
                return Err(self.malformed());
            }
            let found =
                if self.eat('{') { self.list(depth + 1)? } else { self.item().map(|()| Vec::new())? };
            if (n > 0 && found != inner) || found.first().is_some_and(|d| d.length == 0) {
                return Err(self.malformed());
            }
            (inner, n) = (found, n + 1);
        }
        inner.insert(0, Dimension::from_one(n));
        Ok(inner)
    }

    fn item(&mut self) -> Result<()> {
        let quoted = self.eat('"');
        let (mut value, mut kept, mut literal) = (Text::new(self.settings), 0, quoted);
        while quoted || !self.rest.starts_with([self.element.delimiter().into(), '}']) {
            let c = self.next()?;
            match c {
                '"' if quoted => break,
                '"' | '{' if !quoted => return Err(self.malformed()),
                '\\' => {
                    literal = true;
                    value.push_char(self.next()?)?;
                }
                c => value.push_char(c)?,
            }
            // Blanks at the end do not count, unless quoted or escaped.
            if quoted || !is_space(c) {
                kept = value.as_str().len();
            }
        }
        match &value.as_str()[..kept] {
            "" if !quoted => Err(self.malformed()),
            v if !literal && v.eq_ignore_ascii_case("null") => match self.settings.array_nulls {
                true => self.items.push(Datum::Null),
                false => Err(Error::unsupported("NULL in an array literal while array_nulls is off")),
            },
            v => self.items.push(parse_text(&self.element, v, self.settings)?),
        }
    }
}

/// `[1:2][0:3]`
pub(crate) fn bounds(a: &Array) -> String {
    a.dimensions().iter().map(|d| format!("[{}:{}]", d.lower, d.upper())).collect()
}

pub(crate) fn write(a: &Array, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    if a.dimensions().iter().any(|d| d.lower != 1) {
        out.extend_from_slice(format!("{}=", bounds(a)).as_bytes());
    }
    write_list(&a.items, a.dimensions(), a.element, settings, out)
}

fn write_list(
    items: &[Datum],
    dimensions: &[Dimension],
    element: Type,
    settings: &Settings,
    out: &mut Vec<u8>,
) -> Result<()> {
    out.push(b'{');
    let mut text = Vec::new();
    for (i, part) in
        items.chunks(dimensions.first().map_or(1, |d| items.len() / d.length as usize)).enumerate()
    {
        reserve(out, 16, settings)?;
        if i > 0 {
            out.push(element.delimiter());
        }
        if dimensions.len() > 1 {
            write_list(part, &dimensions[1..], element, settings, out)?;
        } else if part[0].is_null() {
            out.extend_from_slice(b"NULL");
        } else {
            text.clear();
            write_text(&part[0], &element, settings, &mut text)?;
            write_quoted(&text, &[b'{', b'}', element.delimiter()], settings, out)?;
        }
    }
    out.push(b'}');
    Ok(())
}
