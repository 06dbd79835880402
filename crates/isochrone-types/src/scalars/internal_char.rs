//! The type `"char"`: one byte, held as the character with that code. The byte 0 is the empty text.
//!
//! Earlier releases stored any one character. One above U+00FF is still shown as it is.

use std::borrow::Cow;

use crate::Datum;

pub(crate) fn from_byte(byte: u8) -> Datum {
    Datum::text(if byte == 0 { String::new() } else { char::from(byte).to_string() })
}

pub(crate) fn to_byte(held: &str) -> u8 {
    held.chars().next().map_or(0, |c| u8::try_from(c).unwrap_or(held.as_bytes()[0]))
}

/// Reads an octal escape, or else takes the first byte.
pub(crate) fn parse(text: &str) -> Datum {
    from_byte(match *text.as_bytes() {
        [b'\\', a @ b'0'..=b'7', b @ b'0'..=b'7', c @ b'0'..=b'7'] => (a & 3) << 6 | (b & 7) << 3 | c & 7,
        [first, ..] => first,
        [] => 0,
    })
}

/// The text form. A byte outside ASCII is an octal escape.
pub(crate) fn shown(held: &str) -> Cow<'_, str> {
    match held.chars().next() {
        Some(c @ '\u{80}'..='\u{ff}') => format!("\\{:o}", u32::from(c)).into(),
        _ => held.into(),
    }
}
