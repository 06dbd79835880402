//! LIKE and ILIKE.

use super::args::*;
use super::registry::*;
use super::strings::lower_case;
use crate::{Datum, Error, EvalContext, Interrupt, Result, SqlState, Type};

/// LIKE looks whether the statement is to end after so many steps.
const STEPS_BETWEEN_CHECKS: u32 = 1 << 16;

fn char_len(first: u8) -> usize {
    match first {
        0..=0x7f => 1,
        0x80..=0xdf => 2,
        0xe0..=0xef => 3,
        _ => 4,
    }
}

/// Does the whole of `s` match the LIKE pattern, with backslash as the escape character? 22025 for a pattern that
/// ends in its escape.
pub(crate) fn like(s: &[u8], p: &[u8], interrupt: &Interrupt) -> Result<bool> {
    matches(s, p, char_len, interrupt)
}

/// As [`like`]; `char_len` tells the bytes of a character from its first.
pub(super) fn matches(
    s: &[u8],
    p: &[u8],
    char_len: impl Fn(u8) -> usize,
    interrupt: &Interrupt,
) -> Result<bool> {
    let (mut i, mut j) = (0, 0);
    let mut steps = 0u32;
    // Where to go on when a literal does not match: behind the last %, one character further.
    let mut back: Option<(usize, usize)> = None;
    loop {
        steps = steps.wrapping_add(1);
        if steps.is_multiple_of(STEPS_BETWEEN_CHECKS) {
            interrupt.check()?;
        }
        let step = match p.get(j) {
            Some(b'%') => {
                j += 1;
                if j == p.len() {
                    return Ok(true);
                }
                back = Some((i, j));
                continue;
            }
            Some(b'_') if i < s.len() => {
                i += char_len(s[i]).min(s.len() - i);
                j += 1;
                true
            }
            Some(b'\\') if i < s.len() => match p.get(j + 1) {
                None => {
                    return Err(Error::new(
                        SqlState::INVALID_ESCAPE_SEQUENCE,
                        "LIKE pattern must not end with escape character",
                    ));
                }
                Some(c) if s.get(i) == Some(c) => {
                    i += 1;
                    j += 2;
                    true
                }
                Some(_) => false,
            },
            Some(c) if s.get(i) == Some(c) => {
                i += 1;
                j += 1;
                true
            }
            None if i == s.len() => return Ok(true),
            _ => false,
        };
        if !step {
            match back {
                Some((at, after)) if at < s.len() => {
                    i = at + char_len(s[at]).min(s.len() - at);
                    j = after;
                    // An ASCII byte is a character wherever it stands.
                    if p[j].is_ascii_alphanumeric() {
                        i += s[i..].iter().take_while(|byte| **byte != p[j]).count();
                    }
                    back = Some((i, j));
                }
                _ => return Ok(false),
            }
        }
    }
}

fn is_like(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    Ok(Datum::Bool(like(text(&a[0])?.as_bytes(), text(&a[1])?.as_bytes(), &c.settings.interrupt)?))
}

/// The characters that a pattern asks for; `None` for a wildcard.
pub(crate) fn literals(pattern: &str) -> impl Iterator<Item = Option<char>> {
    let mut chars = pattern.chars();
    std::iter::from_fn(move || {
        Some(match chars.next()? {
            '%' | '_' => None,
            '\\' => chars.next(),
            c => Some(c),
        })
    })
}

/// All texts that match a LIKE pattern lie from the first on, and below the second if there is one.
pub fn like_range(pattern: &str) -> (String, Option<String>) {
    /// The bounds must fit in a key.
    const CHARS_MAX: usize = 256;
    let prefix: String = literals(pattern).map_while(|c| c).take(CHARS_MAX).collect();
    let above = prefix
        .char_indices()
        .rev()
        .find_map(|(at, c)| Some(format!("{}{}", &prefix[..at], (c..=char::MAX).nth(1)?)));
    (prefix, above)
}

fn not_like(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    Ok(Datum::Bool(!like(text(&a[0])?.as_bytes(), text(&a[1])?.as_bytes(), &c.settings.interrupt)?))
}

fn ilike(a: &[Datum], c: &EvalContext<'_>) -> Result<bool> {
    let (s, p) = (lower_case(&a[0], c)?, lower_case(&a[1], c)?);
    like(text(&s)?.as_bytes(), text(&p)?.as_bytes(), &c.settings.interrupt)
}

fn is_ilike(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    Ok(Datum::Bool(ilike(a, c)?))
}

fn not_ilike(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    Ok(Datum::Bool(!ilike(a, c)?))
}

#[cold]
pub(super) fn invalid_escape() -> Error {
    Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
        .with_hint("Escape string must be empty or one character.")
}

/// Rewrites a pattern with another escape character (or none, when empty) into one with backslash.
fn like_escape(a: &[Datum], ctx: &EvalContext<'_>) -> Result<Datum> {
    let (pattern, escape) = (text(&a[0])?, text(&a[1])?);
    let mut chars = escape.chars();
    let escape = chars.next();
    if chars.next().is_some() {
        return Err(invalid_escape());
    }
    if escape == Some('\\') {
        return Ok(a[0].clone());
    }
    let mut out = Text::new(ctx.settings);
    let mut escaped = false;
    for c in pattern.chars() {
        if Some(c) == escape && !escaped {
            out.push("\\")?;
            escaped = true;
            continue;
        }
        if c == '\\' && !escaped {
            out.push("\\")?;
        }
        out.push_char(c)?;
        escaped = false;
    }
    out.finish()
}

const NAME: P = P::T(Type::Name);

pub(super) const OPERATORS: &[Sig] = &[
    sig("~~", &[CITEXT, TEXT], BOOL, is_ilike),
    sig("!~~", &[CITEXT, TEXT], BOOL, not_ilike),
    sig("~~", &[TEXT, TEXT], BOOL, is_like),
    sig("~~", &[BPCHAR, TEXT], BOOL, is_like),
    sig("~~", &[NAME, TEXT], BOOL, is_like),
    sig("!~~", &[TEXT, TEXT], BOOL, not_like),
    sig("!~~", &[BPCHAR, TEXT], BOOL, not_like),
    sig("!~~", &[NAME, TEXT], BOOL, not_like),
    sig("~~*", &[TEXT, TEXT], BOOL, is_ilike),
    sig("~~*", &[BPCHAR, TEXT], BOOL, is_ilike),
    sig("~~*", &[NAME, TEXT], BOOL, is_ilike),
    sig("!~~*", &[TEXT, TEXT], BOOL, not_ilike),
    sig("!~~*", &[BPCHAR, TEXT], BOOL, not_ilike),
    sig("!~~*", &[NAME, TEXT], BOOL, not_ilike),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("like", &[TEXT, TEXT], BOOL, is_like),
    sig("notlike", &[TEXT, TEXT], BOOL, not_like),
    sig("like_escape", &[TEXT, TEXT], TEXT, like_escape),
];
