//! The functions of fuzzystrmatch: edit distances and phonetic codes.
//!
//! Applications store the codes. Soundex and Metaphone are written out here, because PostgreSQL's variants differ
//! from those of the libraries.

use super::args::{int4, short_text, text};
use super::registry::*;
use crate::{Datum, Error, EvalContext, Result, SqlState};

const LENGTH_MAX: usize = 255;
const SOUNDEX_LENGTH: usize = 4;

fn too_long(what: &str) -> Error {
    Error::invalid_parameter(format!("{what} exceeds the maximum length of {LENGTH_MAX}"))
}

/// After the two texts may come the costs of an insertion, a deletion and a substitution, and then a limit.
fn levenshtein(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let (from, to) = (text(&a[0])?, text(&a[1])?);
    let numbers: Vec<i64> = a[2..].iter().map(|n| int4(n).map(i64::from)).collect::<Result<_>>()?;
    let ([insert, delete, substitute], limit) = numbers.split_first_chunk().unwrap_or((&[1; 3], &numbers));
    let lengths = [from, to].map(|s| s.chars().count() as i64);
    let distance = if lengths.contains(&0) {
        lengths[0] * delete + lengths[1] * insert
    } else if lengths.iter().any(|length| *length > LENGTH_MAX as i64) {
        return Err(too_long("levenshtein argument"));
    } else {
        let mut row = Vec::from_iter((0..=lengths[1]).map(|n| n * insert));
        for old in from.chars() {
            let mut diagonal = row[0];
            row[0] += delete;
            for (n, new) in to.chars().enumerate() {
                let replaced = diagonal + i64::from(old != new) * substitute;
                diagonal = row[n + 1];
                row[n + 1] = replaced.min(diagonal + delete).min(row[n] + insert);
            }
        }
        limit
            .iter()
            .filter(|limit| **limit >= 0)
            .fold(row[row.len() - 1], |exact, limit| exact.min(limit + 1))
    };
    i32::try_from(distance).map(Datum::Int4).map_err(|_| Error::out_of_range("integer"))
}

fn from_first_letter(word: &str) -> &[u8] {
    word.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).as_bytes()
}

fn soundex(word: &Datum) -> Result<String> {
    const GROUPS: [&str; 6] = ["BFPV", "CGJKQSXZ", "DT", "L", "MN", "R"];
    let digit = |c: u8| GROUPS.iter().zip(b'1'..).find(|g| is_in(c.to_ascii_uppercase(), g.0)).map(|g| g.1);
    let word @ [first, ..] = from_first_letter(short_text(word)?) else { return Ok(String::new()) };
    let digits =
        word.windows(2).filter_map(|two| digit(two[1]).filter(|d| *d != digit(two[0]).unwrap_or(two[0])));
    let code = [first.to_ascii_uppercase()].into_iter().chain(digits).chain(std::iter::repeat(b'0'));
    Ok(code.take(SOUNDEX_LENGTH).map(char::from).collect())
}

fn difference(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let (x, y) = (soundex(&a[0])?, soundex(&a[1])?);
    Ok(Datum::Int4(
        (0..SOUNDEX_LENGTH).filter(|n| x.as_bytes().get(*n) == y.as_bytes().get(*n)).count() as i32
    ))
}

fn is_in(letter: u8, set: &str) -> bool {
    set.as_bytes().contains(&letter)
}

const VOWELS: &str = "AEIOU";

/// The sound of a beginning that has a rule of its own, and how many letters it takes.
fn first_sound(word: &[u8]) -> (&[u8], usize) {
    match word {
        [b'A', b'E', ..] | [b'G' | b'K' | b'P', b'N', ..] | [b'W', b'H' | b'R', ..] => (&word[1..2], 2),
        [b'X', ..] => (b"S", 1),
        [letter, ..] if is_in(*letter, VOWELS) => (&word[..1], 1),
        _ => (b"", 0),
    }
}

/// The sound at the start of `rest`, and how many letters it takes.
fn sound<'a>(before: &[u8], rest: &'a [u8]) -> (&'a [u8], usize) {
    let after = |distance: usize, set| before.iter().nth_back(distance - 1).is_some_and(|c| is_in(*c, set));
    let is_silent = match rest {
        [b'C', b'I', b'A', ..] => false,
        [b'C', next @ ..] => after(1, "S") && matches!(next, [b'E' | b'I' | b'Y', ..]),
        _ if before.last() == rest.first() => true,
        [b'B', ..] => after(1, "M"),
        [b'K', ..] => after(1, "C"),
        [b'G', b'H', ..] => after(3, "BDH") || after(4, "H"),
        [b'G', b'N', tail @ ..] => {
            tail.starts_with(b"ED") || !tail.first().is_some_and(u8::is_ascii_alphabetic)
        }
        [b'H', ..] => after(1, "CGPST"),
        _ => false,
    };
    match rest {
        _ if is_silent => (b"", 1),
        [b'C', b'I', b'A', ..] | [b'S' | b'T', b'I', b'A' | b'O', ..] => (b"X", 1),
        [b'C', b'E' | b'I' | b'Y', ..] | [b'Z', ..] => (b"S", 1),
        [b'C', b'H', tail @ ..] if tail.starts_with(b"R") || after(1, "S") => (b"K", 2),
        [b'C' | b'S', b'H', ..] => (b"X", 2),
        [b'S', b'C', b'H', b'W', ..] => (b"X", 3),
        [b'D', b'G', b'E' | b'I' | b'Y', ..] => (b"J", 2),
        [b'G', b'E' | b'I' | b'Y', ..] => (b"J", 1),
        [b'G' | b'P', b'H', ..] | [b'V', ..] => (b"F", 1),
        [b'T', b'H', ..] => (b"0", 2),
        [b'C' | b'G' | b'Q', ..] => (b"K", 1),
        [b'D', ..] => (b"T", 1),
        [b'X', ..] => (b"KS", 1),
        [b'H' | b'W' | b'Y', next, ..] if is_in(*next, VOWELS) => (&rest[..1], 1),
        [letter, ..] if is_in(*letter, "BFJKLMNPRST") => (&rest[..1], 1),
        _ => (b"", 1),
    }
}

fn metaphone(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    let (word, length) = (text(&a[0])?, int4(&a[1])?.max(0) as usize);
    match (word.len(), length) {
        (0, _) | (..=LENGTH_MAX, 1..=LENGTH_MAX) => {}
        (..=LENGTH_MAX, 0) => {
            return Err(Error::new(SqlState::ZERO_LENGTH_CHARACTER_STRING, "the length must be positive"));
        }
        _ => return Err(too_long("metaphone argument")),
    }
    let word = from_first_letter(word).to_ascii_uppercase();
    let (first, mut at) = first_sound(&word);
    let mut code = first.to_vec();
    while at < word.len() {
        let (next, letters) = sound(&word[..at], &word[at..]);
        code.extend(next);
        at += letters;
    }
    Ok(Datum::text(String::from_iter(code.into_iter().take(length).map(char::from))))
}

fn double_metaphone(word: &Datum, is_alternate: bool) -> Result<Datum> {
    // PostgreSQL reads bytes, of which only ASCII letters and inner spaces have a meaning.
    let known = |byte: u8| if byte.is_ascii_alphabetic() || byte == b' ' { char::from(byte) } else { '?' };
    let mut word = String::from_iter(short_text(word)?.bytes().map(known));
    // The library would trim it, and take the next letter for the first.
    if word.starts_with(' ') {
        word.replace_range(..1, "?");
    }
    word.make_ascii_uppercase();
    let codes = rphonetic::DoubleMetaphone::default().double_metaphone(&word);
    let mut code = if is_alternate { codes.alternate() } else { codes.primary() };
    // The library knows the silent R of a French ending only in longer words.
    if !is_alternate && word.len() <= 4 && word.ends_with("IER") && !word.starts_with(['K', 'W']) {
        code.pop();
    }
    Ok(Datum::text(code.trim_end()))
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("levenshtein", &[TEXT, TEXT], I4, levenshtein),
    sig("levenshtein", &[TEXT, TEXT, I4, I4, I4], I4, levenshtein),
    sig("levenshtein_less_equal", &[TEXT, TEXT, I4], I4, levenshtein),
    sig("levenshtein_less_equal", &[TEXT, TEXT, I4, I4, I4, I4], I4, levenshtein),
    sig("soundex", &[TEXT], TEXT, |a, _| soundex(&a[0]).map(Datum::text)),
    sig("text_soundex", &[TEXT], TEXT, |a, _| soundex(&a[0]).map(Datum::text)),
    sig("difference", &[TEXT, TEXT], I4, difference),
    sig("metaphone", &[TEXT, I4], TEXT, metaphone),
    sig("dmetaphone", &[TEXT], TEXT, |a, _| double_metaphone(&a[0], false)),
    sig("dmetaphone_alt", &[TEXT], TEXT, |a, _| double_metaphone(&a[0], true)),
];
