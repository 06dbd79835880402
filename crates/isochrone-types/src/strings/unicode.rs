//! The classes and the case of characters, fixed at Unicode 17.0 (ADR 82).
//!
//! Index keys, generated columns, hash partitions and names store the results. The tables of the standard
//! library change with the compiler, so SQL's crates use these in their place.

mod tables;

use self::tables::Run;

/// The only character whose lower case has two: `i` and a combining dot.
pub(crate) const DOTTED_CAPITAL_I: char = '\u{130}';

/// The entry of a table whose run has the character.
fn find<T>(table: &[T], run: impl Fn(&T) -> Run, c: char) -> Option<&T> {
    let code = u32::from(c);
    let entry = table.get(table.partition_point(|entry| run(entry).1 < code))?;
    let (first, _, step) = run(entry);
    code.checked_sub(first)?.is_multiple_of(step).then_some(entry)
}

fn has(table: &[Run], c: char) -> bool {
    find(table, |run| *run, c).is_some()
}

fn mapped(table: &[(Run, i32)], c: char) -> char {
    let entry = find(table, |entry| entry.0, c);
    entry.and_then(|(_, distance)| char::from_u32(u32::from(c).wrapping_add_signed(*distance))).unwrap_or(c)
}

/// Whether it is a letter.
#[inline]
pub fn is_alphabetic(c: char) -> bool {
    if c.is_ascii() { c.is_ascii_alphabetic() } else { has(tables::ALPHABETIC, c) }
}

/// Whether it is a digit or another sign for a number.
#[inline]
pub fn is_numeric(c: char) -> bool {
    if c.is_ascii() { c.is_ascii_digit() } else { has(tables::NUMERIC, c) }
}

/// Whether it is a letter or a sign for a number.
#[inline]
pub fn is_alphanumeric(c: char) -> bool {
    is_alphabetic(c) || is_numeric(c)
}

/// Whether it is a small letter.
pub fn is_lowercase(c: char) -> bool {
    has(tables::LOWERCASE, c)
}

/// Whether it is a capital letter.
pub fn is_uppercase(c: char) -> bool {
    has(tables::UPPERCASE, c)
}

/// Whether it is white space.
#[inline]
pub fn is_whitespace(c: char) -> bool {
    if c.is_ascii() { matches!(c, ' ' | '\t'..='\r') } else { has(tables::WHITE_SPACE, c) }
}

/// Its lower case, as one character.
#[inline]
pub fn lower(c: char) -> char {
    if c.is_ascii() { c.to_ascii_lowercase() } else { mapped(tables::TO_LOWER, c) }
}

/// Its upper case if that is one character, and else itself.
#[inline]
pub fn upper(c: char) -> char {
    if c.is_ascii() { c.to_ascii_uppercase() } else { mapped(tables::TO_UPPER, c) }
}

/// All characters of its lower case.
pub fn full_lower(c: char) -> impl Iterator<Item = char> {
    std::iter::once(lower(c)).chain((c == DOTTED_CAPITAL_I).then_some('\u{307}'))
}

/// The lower case of a name. Unlike with [`lower`], a sigma at the end of a word takes its final form.
pub fn lowercase(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let (before, after) = (text[..at].chars().rev(), text[at..].chars().skip(1));
        if c == 'Σ' && next_has_case(before) && !next_has_case(after) {
            out.push('ς');
        } else {
            out.extend(full_lower(c));
        }
    }
    out
}

fn next_has_case(mut chars: impl Iterator<Item = char>) -> bool {
    let next = chars.find(|c| !has(tables::CASE_IGNORABLE, *c));
    next.is_some_and(|c| is_lowercase(c) || is_uppercase(c) || has(tables::TITLECASE, c))
}

#[cfg(test)]
mod tests {
    use isochrone_base::hash::Fnv64;

    use super::*;

    /// The checksums were computed with the methods of Rust 1.95, which built the released versions.
    #[test]
    fn every_character_is_as_in_the_released_versions() {
        let (mut characters, mut names) = (Fnv64::default(), Fnv64::default());
        let classes = [is_alphabetic, is_numeric, is_alphanumeric, is_lowercase, is_uppercase, is_whitespace];
        for c in '\0'..=char::MAX {
            characters.update(&classes.map(|class| u8::from(class(c))));
            characters.update(&u32::from(lower(c)).to_le_bytes());
            characters.update(&u32::from(upper(c)).to_le_bytes());
            names.update(lowercase(&format!("{c}Σ AΣ{c}A")).as_bytes());
        }
        assert_eq!((characters.finish(), names.finish()), (0xc0e3fe163754216c, 0x8bec2e392093085b));
    }

    /// Parsers of values call `trim` and `is_control`, which only these two small classes decide.
    #[test]
    fn the_compiler_has_the_same_spaces_and_control_characters() {
        for c in '\0'..=char::MAX {
            assert_eq!(c.encode_utf8(&mut [0; 4]).trim().is_empty(), is_whitespace(c), "{c:?}");
            assert_eq!(c.is_control(), matches!(c, '\0'..='\x1f' | '\x7f'..='\u{9f}'), "{c:?}");
        }
    }

    #[test]
    fn normal_forms_and_marks_are_those_of_the_released_versions() {
        assert_eq!(unicode_normalization::UNICODE_VERSION, (18, 0, 0));
    }
}
