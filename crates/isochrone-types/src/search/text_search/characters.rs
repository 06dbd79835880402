//! Classes of characters, as the C library has them in a UTF-8 locale.

use std::borrow::Cow;

use crate::strings::unicode;

/// The first of each run of ten decimal digits outside ASCII.
const ZEROS: &[u32] = &[
    0x660, 0x6f0, 0x7c0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xde6, 0xe50, 0xed0,
    0xf20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50, 0x1bb0, 0x1c40, 0x1c50,
    0xa620, 0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10, 0x104a0, 0x10d30, 0x11066, 0x110f0,
    0x11136, 0x111d0, 0x112f0, 0x11450, 0x114d0, 0x11650, 0x116c0, 0x11730, 0x118e0, 0x11950, 0x11c50,
    0x11d50, 0x11da0, 0x16a60, 0x16ac0, 0x16b50, 0x1d7ce, 0x1d7d8, 0x1d7e2, 0x1d7ec, 0x1d7f6, 0x1e140,
    0x1e2f0, 0x1e950, 0x1fbf0,
];

/// The digits of other scripts count as letters.
pub(super) fn is_letter(c: char) -> bool {
    let is_digit =
        || unicode::is_numeric(c) && ZEROS.iter().any(|zero| (*zero..zero + 10).contains(&u32::from(c)));
    unicode::is_alphabetic(c) || !c.is_ascii() && is_digit()
}

pub(super) fn is_letter_or_digit(c: char) -> bool {
    c.is_ascii_digit() || is_letter(c)
}

/// A combining mark continues a word, but does not begin one.
pub(super) fn continues_word(c: char) -> bool {
    is_letter_or_digit(c) || !c.is_ascii() && unicode_normalization::char::is_combining_mark(c)
}

pub(super) fn is_space(c: char) -> bool {
    unicode::is_whitespace(c) && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

pub(super) fn lower_case(word: &str) -> Cow<'_, str> {
    if word.bytes().all(|b| b.is_ascii() && !b.is_ascii_uppercase()) {
        return word.into();
    }
    word.chars().map(unicode::lower).collect()
}
