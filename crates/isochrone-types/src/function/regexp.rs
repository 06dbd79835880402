//! Regular expressions: `~`, the `regexp_` functions, `substring` with a pattern, and SIMILAR TO.

use super::args::*;
use super::registry::*;
use crate::recent::Recent;
use crate::strings::collation::Alphabet;
use crate::strings::regex::{Groups, Options, Regex};
use crate::{Datum, Error, EvalContext, Interrupt, Result, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;

thread_local! {
    static CACHE: Recent<(String, Options, Regex), 32> = const { Recent::new() };
}

/// A pattern, or each of an array, as a row that also has its alphabet. The functions here take such a row in
/// place of the text.
pub fn pattern_in(alphabet: Alphabet, pattern: &Datum) -> Result<Datum> {
    match pattern {
        Datum::Null => Ok(Datum::Null),
        Datum::Array(all) => {
            let rows = all.items.iter().map(|item| pattern_in(alphabet, item));
            Ok(Datum::array(crate::Type::Record, rows.collect::<Result<_>>()?))
        }
        _ => crate::containers::record::stored(
            crate::Type::Record,
            vec![pattern.clone(), Datum::Int2(alphabet as i16)],
        ),
    }
}

/// The text of a pattern, and the options with what [`pattern_in`] has added.
fn unpacked(pattern: &Datum, options: Options) -> Result<(&str, Options)> {
    let Datum::Record(row) = pattern else { return Ok((text(pattern)?, options)) };
    let is_named =
        |alphabet: &Alphabet| matches!(row.get(1), Datum::Int2(number) if *number == *alphabet as i16);
    let alphabet = Alphabet::ALL.into_iter().find(is_named).unwrap_or_default();
    Ok((text(row.get(0))?, Options { alphabet, ..options }))
}

/// See [`crate::strings::regex::outline`].
pub(crate) fn pattern_outlines(
    pattern: &Datum,
    insensitive: bool,
    settings: &crate::Settings,
) -> Result<Vec<Vec<crate::search::trigram::Piece>>> {
    let (pattern, options) = unpacked(pattern, Options { insensitive, ..Options::default() })?;
    crate::strings::regex::outline::outlines(pattern, options, &settings.interrupt)
}

fn with_regex<R>(
    pattern: &Datum,
    options: Options,
    ctx: &Ctx<'_>,
    f: impl FnOnce(&Regex) -> Result<R>,
) -> Result<R> {
    let (pattern, options) = unpacked(pattern, options)?;
    let compile = || {
        Ok((
            check_pattern(pattern)?.to_owned(),
            options,
            Regex::new(pattern, options, &ctx.settings.interrupt)?,
        ))
    };
    Recent::with(&CACHE, |kept| kept.1 == options && kept.0 == pattern, compile, |_| true, |kept| f(&kept.2))
}

/// Refuses a pattern that is far too long for the states that one may have, before it is read. 2201B.
fn check_pattern(pattern: &str) -> Result<&str> {
    const BYTES_MAX: usize = 256 << 10;
    if pattern.len() > BYTES_MAX {
        return Err(Error::new(
            SqlState::INVALID_REGULAR_EXPRESSION,
            "invalid regular expression: regular expression is too complex",
        ));
    }
    Ok(pattern)
}

/// The letters of a flags argument; and whether `g` was among them.
fn flags(letters: &str) -> Result<(Options, bool)> {
    let (mut options, mut global) = (Options::default(), false);
    for c in letters.chars() {
        if c == 'g' {
            global = true;
        } else if !options.set(c)? {
            return Err(Error::invalid_parameter(format!("invalid regular expression option: \"{c}\"")));
        }
    }
    Ok((options, global))
}

/// The flags of a function that has no use for `g`.
fn flags_of(a: &[Datum], at: usize, function: &str) -> Result<Options> {
    match flags(a.get(at).map_or(Ok(""), short_text)?)? {
        (_, true) => {
            Err(Error::invalid_parameter(format!("{function}() does not support the \"global\" option")))
        }
        (options, false) => Ok(options),
    }
}

fn matches(a: &[Datum], insensitive: bool, c: &Ctx<'_>) -> Result<bool> {
    let options = Options { insensitive, ..Options::default() };
    with_regex(&a[1], options, c, |r| r.is_match(text(&a[0])?, &c.settings.interrupt))
}

/// One match after the other.
struct Matches<'a> {
    regex: &'a Regex,
    text: &'a str,
    /// Where the next search begins; `None` behind the end.
    next: Option<usize>,
    interrupt: &'a Interrupt,
}

impl<'a> Matches<'a> {
    fn new(regex: &'a Regex, text: &'a str, from: Option<usize>, c: &'a Ctx<'_>) -> Matches<'a> {
        Matches { regex, text, next: from, interrupt: &c.settings.interrupt }
    }

    fn next(&mut self) -> Result<Option<(usize, usize, Groups)>> {
        let Some(from) = self.next else { return Ok(None) };
        self.interrupt.check()?;
        let found = self.regex.find(self.text, from, self.interrupt)?;
        let Some(groups) = found else {
            self.next = None;
            return Ok(None);
        };
        let (start, end) = groups[0].unwrap_or_default();
        // Behind nothing the next search begins a character further.
        self.next =
            if start < end { Some(end) } else { self.text[end..].chars().next().map(|c| end + c.len_utf8()) };
        Ok(Some((start, end, groups)))
    }
}

/// The place of a character, counted from 1. `None` behind the end. 22023 for one before the first.
fn start_at(a: &[Datum], at: usize, s: &str) -> Result<Option<usize>> {
    let n = a.get(at).map_or(Ok(1), int4)?;
    if n < 1 {
        return Err(positive("start", n));
    }
    let before = n as usize - 1;
    Ok((before == 0 || before <= s.chars().count()).then(|| super::strings::offset(s, before)))
}

fn positive(name: &str, n: i32) -> Error {
    Error::invalid_parameter(format!("invalid value for parameter \"{name}\": {n}"))
}

/// An argument that must be at least `least`.
fn number(a: &[Datum], at: usize, name: &str, least: i32, default: i32) -> Result<i32> {
    let n = a.get(at).map_or(Ok(default), int4)?;
    if n < least { Err(positive(name, n)) } else { Ok(n) }
}

/// Replaces the `n`th match, or with 0 all of them.
fn replace(a: &[Datum], options: Options, from: Option<usize>, n: i32, c: &Ctx<'_>) -> Result<Datum> {
    let (s, with) = (text(&a[0])?, text(&a[2])?);
    with_regex(&a[1], options, c, |r| {
        let mut out = Text::new(c.settings);
        let (mut at, mut count) = (0, 0);
        let mut matches = Matches::new(r, s, from, c);
        while let Some((start, end, groups)) = matches.next()? {
            count += 1;
            if n > 0 && count < n {
                continue;
            }
            out.push(&s[at..start])?;
            at = end;
            let group = |i: usize| groups.get(i).copied().flatten().map_or("", |(from, to)| &s[from..to]);
            let mut rest = with;
            while let Some((plain, behind)) = rest.split_once('\\') {
                let (part, used) = match behind.bytes().next() {
                    Some(d @ b'1'..=b'9') => (group(usize::from(d - b'0')), 1),
                    Some(b'&') => (group(0), 1),
                    next => ("\\", usize::from(next == Some(b'\\'))),
                };
                out.push(plain)?;
                out.push(part)?;
                rest = &behind[used..];
            }
            out.push(rest)?;
            if n > 0 {
                break;
            }
        }
        out.push(&s[at..])?;
        out.finish()
    })
}

fn regexp_replace(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let letters = a.get(3).map_or(Ok(""), short_text)?;
    if letters.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(Error::invalid_parameter(format!("invalid regular expression option: \"{letters}\"")).with_hint(
            "If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer explicitly.",
        ));
    }
    let (options, global) = flags(letters)?;
    replace(a, options, Some(0), i32::from(!global), c)
}

fn regexp_replace_from(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let from = start_at(a, 3, text(&a[0])?)?;
    let n = number(a, 4, "n", 0, 1)?;
    let (options, _) = flags(a.get(5).map_or(Ok(""), short_text)?)?;
    replace(a, options, from, n, c)
}

/// The groups of a match as texts; without groups the whole.
fn texts(s: &str, groups: &Groups, c: &Ctx<'_>) -> Result<Datum> {
    let from = usize::from(groups.len() > 1);
    Items::of(groups[from..].iter().map(|g| Ok(g.map(|(from, to)| &s[from..to]).into())), c.settings)?
        .finish(Type::Text)
}

fn regexp_match(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let s = text(&a[0])?;
    let options = flags_of(a, 2, "regexp_match")?;
    with_regex(&a[1], options, c, |r| {
        r.find(s, 0, &c.settings.interrupt)?.map_or(Ok(Datum::Null), |g| texts(s, &g, c))
    })
}

/// What `regexp_matches(text, pattern, flags)` returns as rows: one, or with `g` all.
pub fn regexp_matches(a: &[Datum], c: &EvalContext<'_>) -> Result<Vec<Datum>> {
    if a.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let s = text(&a[0])?;
    let (options, global) = flags(a.get(2).map_or(Ok(""), short_text)?)?;
    with_regex(&a[1], options, c, |r| {
        let mut out = Items::new(c.settings);
        let mut matches = Matches::new(r, s, Some(0), c);
        while let Some((_, _, groups)) = matches.next()? {
            out.push(texts(s, &groups, c)?)?;
            if !global {
                break;
            }
        }
        Ok(out.items)
    })
}

fn regexp_split(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let s = text(&a[0])?;
    let options = flags_of(a, 2, "regexp_split_to_array")?;
    with_regex(&a[1], options, c, |r| {
        let mut out = Items::new(c.settings);
        let (mut at, mut before) = (0, 0);
        let mut matches = Matches::new(r, s, Some(0), c);
        while let Some((start, end, _)) = matches.next()? {
            // Nothing parts the text only between two characters.
            if start < s.len() && end > before {
                out.push(s[at..start].into())?;
                at = end;
            }
            before = end;
        }
        out.push(s[at..].into())?;
        out.finish(Type::Text)
    })
}

fn regexp_like(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let options = flags_of(a, 2, "regexp_like")?;
    let found = with_regex(&a[1], options, c, |r| r.is_match(text(&a[0])?, &c.settings.interrupt))?;
    Ok(Datum::Bool(found))
}

fn regexp_count(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let s = text(&a[0])?;
    let from = start_at(a, 2, s)?;
    let options = flags_of(a, 3, "regexp_count")?;
    with_regex(&a[1], options, c, |r| {
        let mut matches = Matches::new(r, s, from, c);
        let mut n = 0;
        while matches.next()?.is_some() {
            n += 1;
        }
        Ok(Datum::Int4(n))
    })
}

/// The `n`th match from a place on, or one of its groups.
fn nth(a: &[Datum], options: Options, n: i32, group: i32, c: &Ctx<'_>) -> Result<Option<(usize, usize)>> {
    let s = text(&a[0])?;
    let from = start_at(a, 2, s)?;
    with_regex(&a[1], options, c, |r| {
        let mut matches = Matches::new(r, s, from, c);
        for _ in 1..n {
            if matches.next()?.is_none() {
                return Ok(None);
            }
        }
        let found = matches.next()?;
        Ok(found.and_then(|(_, _, groups)| groups.get(group as usize).copied().flatten()))
    })
}

fn regexp_instr(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let s = text(&a[0])?;
    start_at(a, 2, s)?;
    let n = number(a, 3, "n", 1, 1)?;
    let behind = number(a, 4, "endoption", 0, 0)?;
    if behind > 1 {
        return Err(positive("endoption", behind));
    }
    let options = flags_of(a, 5, "regexp_instr")?;
    let group = number(a, 6, "subexpr", 0, 0)?;
    let at = nth(a, options, n, group, c)?.map(|(from, to)| if behind == 1 { to } else { from });
    Ok(Datum::Int4(at.map_or(0, |at| s[..at].chars().count() as i32 + 1)))
}

fn regexp_substr(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let s = text(&a[0])?;
    start_at(a, 2, s)?;
    let n = number(a, 3, "n", 1, 1)?;
    let options = flags_of(a, 4, "regexp_substr")?;
    let group = number(a, 5, "subexpr", 0, 0)?;
    Ok(nth(a, options, n, group, c)?.map_or(Datum::Null, |(from, to)| s[from..to].into()))
}

/// The first match, or its first group.
fn substring_of(s: &str, pattern: &Datum, c: &Ctx<'_>) -> Result<Datum> {
    with_regex(pattern, Options::default(), c, |r| {
        let found = r.find(s, 0, &c.settings.interrupt)?;
        Ok(found
            .and_then(|g| g[usize::from(g.len() > 1)])
            .map_or(Datum::Null, |(from, to)| s[from..to].into()))
    })
}

/// A pattern of SIMILAR TO as a regular expression. `escape` is empty when there is none. Two escaped quotes cut the
/// pattern into three, of which `substring` returns the middle one: the first takes as little as it can.
fn similar(pattern: &str, escape: &str) -> Result<String> {
    let mut chars = escape.chars();
    let escape = chars.next();
    if chars.next().is_some() {
        return Err(Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .with_hint("Escape string must be empty or one character."));
    }
    let mut out = String::with_capacity(check_pattern(pattern)?.len() + 8);
    out.push_str("^(?:");
    let (mut escaped, mut in_class, mut quotes) = (false, false, 0);
    for c in pattern.chars() {
        if escaped {
            escaped = false;
            if c == '"' && !in_class {
                quotes += 1;
                out.push_str(match quotes {
                    1 => "){1,1}?(",
                    2 => "){1,1}(?:",
                    _ => {
                        return Err(Error::new(
                            SqlState::INVALID_USE_OF_ESCAPE_CHARACTER,
                            "SQL regular expression may not contain more than two escape-double-quote separators",
                        ));
                    }
                });
            } else {
                out.extend(['\\', c]);
            }
        } else if Some(c) == escape {
            escaped = true;
        } else if in_class {
            if c == '\\' {
                out.push('\\');
            }
            out.push(c);
            in_class = c != ']';
        } else {
            match c {
                '[' => {
                    out.push(c);
                    in_class = true;
                }
                '%' => out.push_str(".*"),
                '_' => out.push('.'),
                '(' => out.push_str("(?:"),
                '\\' | '.' | '^' | '$' => out.extend(['\\', c]),
                c => out.push(c),
            }
        }
    }
    out.push_str(")$");
    Ok(out)
}

const NAME: P = P::T(Type::Name);

macro_rules! operators {
    ($($name:literal $insensitive:literal $negated:literal)*) => {
        &[$(
            sig($name, &[TEXT, TEXT], BOOL, |a, c| Ok(Datum::Bool(matches(a, $insensitive, c)? != $negated))),
            sig($name, &[BPCHAR, TEXT], BOOL, |a, c| Ok(Datum::Bool(matches(a, $insensitive, c)? != $negated))),
            sig($name, &[CITEXT, TEXT], BOOL, |a, c| Ok(Datum::Bool(matches(a, true, c)? != $negated))),
            sig($name, &[NAME, TEXT], BOOL, |a, c| Ok(Datum::Bool(matches(a, $insensitive, c)? != $negated))),
        )*]
    };
}

pub(super) const OPERATORS: &[Sig] = operators! {
    "~" false false
    "!~" false true
    "~*" true false
    "!~*" true true
};

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("regexp_replace", &[TEXT, TEXT, TEXT], TEXT, regexp_replace),
    sig("regexp_replace", &[TEXT, TEXT, TEXT, TEXT], TEXT, regexp_replace),
    sig("regexp_replace", &[TEXT, TEXT, TEXT, I4], TEXT, regexp_replace_from),
    sig("regexp_replace", &[TEXT, TEXT, TEXT, I4, I4], TEXT, regexp_replace_from),
    sig("regexp_replace", &[TEXT, TEXT, TEXT, I4, I4, TEXT], TEXT, regexp_replace_from),
    sig("regexp_match", &[TEXT, TEXT], TEXTS, regexp_match),
    sig("regexp_match", &[TEXT, TEXT, TEXT], TEXTS, regexp_match),
    sig("regexp_split_to_array", &[TEXT, TEXT], TEXTS, regexp_split),
    sig("regexp_split_to_array", &[TEXT, TEXT, TEXT], TEXTS, regexp_split),
    sig("regexp_like", &[TEXT, TEXT], BOOL, regexp_like),
    sig("regexp_like", &[TEXT, TEXT, TEXT], BOOL, regexp_like),
    sig("regexp_count", &[TEXT, TEXT], I4, regexp_count),
    sig("regexp_count", &[TEXT, TEXT, I4], I4, regexp_count),
    sig("regexp_count", &[TEXT, TEXT, I4, TEXT], I4, regexp_count),
    sig("regexp_instr", &[TEXT, TEXT], I4, regexp_instr),
    sig("regexp_instr", &[TEXT, TEXT, I4], I4, regexp_instr),
    sig("regexp_instr", &[TEXT, TEXT, I4, I4], I4, regexp_instr),
    sig("regexp_instr", &[TEXT, TEXT, I4, I4, I4], I4, regexp_instr),
    sig("regexp_instr", &[TEXT, TEXT, I4, I4, I4, TEXT], I4, regexp_instr),
    sig("regexp_instr", &[TEXT, TEXT, I4, I4, I4, TEXT, I4], I4, regexp_instr),
    sig("regexp_substr", &[TEXT, TEXT], TEXT, regexp_substr),
    sig("regexp_substr", &[TEXT, TEXT, I4], TEXT, regexp_substr),
    sig("regexp_substr", &[TEXT, TEXT, I4, I4], TEXT, regexp_substr),
    sig("regexp_substr", &[TEXT, TEXT, I4, I4, TEXT], TEXT, regexp_substr),
    sig("regexp_substr", &[TEXT, TEXT, I4, I4, TEXT, I4], TEXT, regexp_substr),
    sig("substring", &[TEXT, TEXT], TEXT, |a, c| substring_of(text(&a[0])?, &a[1], c)),
    sig("substring", &[TEXT, TEXT, TEXT], TEXT, |a, c| {
        substring_of(text(&a[0])?, &Datum::from(similar(text(&a[1])?, text(&a[2])?)?), c)
    }),
    sig("similar_to_escape", &[TEXT], TEXT, |a, _| Ok(similar(text(&a[0])?, "\\")?.into())),
    sig("similar_to_escape", &[TEXT, TEXT], TEXT, |a, _| Ok(similar(text(&a[0])?, text(&a[1])?)?.into())),
    sig("similar_escape", &[TEXT, TEXT], TEXT, |a, _| {
        if a[0].is_null() {
            return Ok(Datum::Null);
        }
        let escape = if a[1].is_null() { "\\" } else { text(&a[1])? };
        Ok(similar(text(&a[0])?, escape)?.into())
    })
    .with_nulls(),
];
