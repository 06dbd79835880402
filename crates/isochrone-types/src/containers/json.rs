//! `json` and `jsonb`. Both are valid JSON text: `json` as it was written, `jsonb` in PostgreSQL's canonical form (keys
//! unique and ordered by length, then bytes; numbers as numerics; one blank behind `,` and `:`).
//!
//! No tree is built: a part of a document is a slice of its text. In `json` a scan finds it, and in `jsonb` a
//! directory behind the text ([`binary`]).
//!
//! Failure: 22P02 for what is no JSON, 22P05 for `\u0000`, 54001 past [`DEPTH_MAX`].

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use self::binary::Directory;
use crate::{Interrupt, Numeric, Result, Settings};

pub mod binary;
pub mod object;
pub(crate) mod path;
pub mod populate;
pub(crate) mod read;
pub(crate) mod write;

/// Most arrays and objects inside each other.
pub const DEPTH_MAX: usize = 256;

/// What a value is, in the order of `jsonb`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    Null,
    String,
    Number,
    Boolean,
    Array,
    Object,
}

impl Kind {
    pub fn of(value: &str) -> Kind {
        match value.trim_ascii_start().bytes().next() {
            Some(b'{') => Kind::Object,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::String,
            Some(b't' | b'f') => Kind::Boolean,
            Some(b'-' | b'0'..=b'9') => Kind::Number,
            _ => Kind::Null,
        }
    }

    pub fn name(self) -> &'static str {
        ["null", "string", "number", "boolean", "array", "object"][self as usize]
    }

    pub fn is_scalar(self) -> bool {
        self < Kind::Array
    }
}

/// The strings, words and punctuation marks of a text, valid or not.
#[derive(Clone)]
pub(crate) struct Tokens<'a>(pub &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let blank = |b: &u8| matches!(b, b' ' | b'\t' | b'\n' | b'\r');
        let ends_word = |b: &u8| blank(b) || matches!(b, b'{' | b'}' | b'[' | b']' | b',' | b':' | b'"');
        let s = &self.0[self.0.bytes().take_while(blank).count()..];
        let (b, mut end) = (s.as_bytes(), 1);
        if *b.first()? == b'"' {
            while end < b.len() && b[end] != b'"' {
                end += 1 + usize::from(b[end] == b'\\');
            }
            end = b.len().min(end + 1);
        } else {
            end = b.iter().position(ends_word).unwrap_or(b.len()).max(1);
        }
        self.0 = &s[end..];
        Some(&s[..end])
    }
}

/// By how much a token changes the depth.
pub(crate) fn nesting(token: &str) -> isize {
    match token.as_bytes() {
        [b'{' | b'['] => 1,
        [b'}' | b']'] => -1,
        _ => 0,
    }
}

/// A member of an object, or an element of an array, whose key is empty.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    /// With its quotes.
    pub key: &'a str,
    pub value: &'a str,
}

impl<'a> Tokens<'a> {
    /// The next member, from in front of the opening bracket or of a comma.
    pub fn member(&mut self, keyed: bool, interrupt: &Interrupt) -> Result<Option<Member<'a>>> {
        if !matches!(self.next(), Some("{" | "[" | ",")) || self.0.trim_ascii_start().starts_with([']', '}'])
        {
            return Ok(None);
        }
        let key = if keyed { self.next().zip(self.next()).map_or("", |(key, _colon)| key) } else { "" };
        let (start, mut depth) = (self.0, 0);
        for token in self.by_ref() {
            interrupt.check()?;
            depth += nesting(token);
            if depth == 0 {
                break;
            }
        }
        Ok(Some(Member { key, value: start[..start.len() - self.0.len()].trim_ascii_start() }))
    }
}

/// What a value holds; a scalar holds nothing.
pub(crate) fn members<'a>(value: &'a str, interrupt: &Interrupt) -> impl Iterator<Item = Result<Member<'a>>> {
    let (mut tokens, keyed) = (Tokens(value), Kind::of(value) == Kind::Object);
    std::iter::from_fn(move || tokens.member(keyed, interrupt).transpose())
}

/// The value of a key in an object of a document. Unless keys are `unique`, the last of equal ones counts.
pub(crate) fn field<'a>(
    (object, directory): (&'a str, Directory<'a>),
    key: &str,
    unique: bool,
    settings: &Settings,
) -> Result<Option<&'a str>> {
    if let Some(listed) = directory.members(object) {
        return listed.field(key, settings);
    }
    let mut found = None;
    for member in members(object, &settings.interrupt) {
        let member = member?;
        if read::string(member.key, settings)? == key {
            found = Some(member.value);
            if unique {
                break;
            }
        }
    }
    Ok(found)
}

/// The number of members of a value in a document.
pub(crate) fn length((value, directory): (&str, Directory<'_>), interrupt: &Interrupt) -> Result<usize> {
    match directory.members(value) {
        Some(listed) => Ok(listed.len()),
        None => members(value, interrupt).try_fold(0, |n, m| m.map(|_| n + 1)),
    }
}

/// An element of an array in a document. Negative positions count from the end.
pub(crate) fn element<'a>(
    (array, directory): (&'a str, Directory<'a>),
    at: i32,
    interrupt: &Interrupt,
) -> Result<Option<&'a str>> {
    let from = if at < 0 { length((array, directory), interrupt)? } else { 0 };
    let Some(at) = from.checked_add_signed(at as isize) else { return Ok(None) };
    let found = match directory.members(array) {
        Some(listed) => (at < listed.len()).then(|| listed.get(at)),
        None => members(array, interrupt).enumerate().find(|(n, m)| *n == at || m.is_err()).map(|(_, m)| m),
    };
    Ok(found.transpose()?.map(|member| member.value))
}

/// The order of two scalars of `jsonb`.
pub(crate) fn compare_tokens(a: &str, b: &str) -> Ordering {
    if a == b {
        return Ordering::Equal;
    }
    Kind::of(a).cmp(&Kind::of(b)).then_with(|| match Kind::of(a) {
        Kind::Number if let (Ok(a), Ok(b)) = (a.parse::<i64>(), b.parse::<i64>()) => a.cmp(&b),
        Kind::Number => Numeric::parse(a).ok().cmp(&Numeric::parse(b).ok()),
        Kind::String => read::characters(a).flatten().cmp(read::characters(b).flatten()),
        _ => a.cmp(b),
    })
}

/// The order of `jsonb`: by kind, then by the number of members, then member by member.
pub(crate) fn compare(a: &str, b: &str) -> Ordering {
    // As in PostgreSQL, an empty array at the top comes before everything.
    if a == b || a == "[]" || b == "[]" {
        return (b == "[]").cmp(&(a == "[]"));
    }
    let (mut a, mut b) = (Tokens(a), Tokens(b));
    loop {
        let before = (a.clone(), b.clone());
        let (Some(x), Some(y)) = (a.next(), b.next()) else { return Ordering::Equal };
        let order = compare_tokens(x, y);
        if order.is_ne() {
            return left_over(before.0).cmp(&left_over(before.1)).then(order);
        }
    }
}

/// For each container that is open here, outermost first: how many tokens of its own are left.
fn left_over(tokens: Tokens) -> Vec<usize> {
    let (mut counts, mut n, mut depth) = (Vec::new(), 0, 0);
    for token in tokens {
        n += usize::from(depth == 0);
        depth += nesting(token);
        if depth < 0 {
            counts.push(n);
            (n, depth) = (0, 0);
        }
    }
    counts.reverse();
    counts
}

/// Hashes a `jsonb` so that `1.0` and `1` are alike.
pub(crate) fn hash(value: &str, h: &mut impl Hasher) {
    for token in Tokens(value) {
        let fraction = Kind::of(token) == Kind::Number && token.contains('.');
        if fraction { token.trim_end_matches('0').trim_end_matches('.') } else { token }.hash(h);
    }
}
