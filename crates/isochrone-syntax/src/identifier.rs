//! How identifiers are folded when read, and how they and strings are quoted when written.

use isochrone_types::strings::unicode;

use crate::keywords::{self, Category};

/// Longest identifier, in bytes, as in PostgreSQL.
pub const IDENTIFIER_BYTES_MAX: usize = 63;

/// An identifier without quotes, as the catalog has it.
pub fn fold(word: &str) -> String {
    truncated(if word.is_ascii() { word.to_ascii_lowercase() } else { unicode::lowercase(word) })
}

/// A name cut to [`IDENTIFIER_BYTES_MAX`].
pub fn truncated(mut name: String) -> String {
    name.truncate(name.floor_char_boundary(IDENTIFIER_BYTES_MAX));
    name
}

/// A name, quoted where SQL needs it.
pub fn quote_ident(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        && keywords::find(name).is_none_or(|keyword| keyword.category == Category::Unreserved);
    if is_plain { name.to_string() } else { quoted(name) }
}

/// An identifier in quotes.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A string constant.
pub fn quote_literal(value: &str) -> String {
    format!("'{}'", value.replace('\'', "''"))
}
