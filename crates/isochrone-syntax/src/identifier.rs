//! Identifiers: how they are folded when read, and quoted when written.

use sqlparser::ast::Ident;

/// Longest identifier, in bytes, as in PostgreSQL.
pub const IDENTIFIER_BYTES_MAX: usize = 63;

/// An identifier as the catalog has it: folded unless quoted, cut to 63 bytes.
pub fn fold(ident: &Ident) -> String {
    let mut name = match ident.quote_style {
        Some(_) => ident.value.clone(),
        None => ident.value.to_lowercase(),
    };
    if name.len() > IDENTIFIER_BYTES_MAX {
        let mut end = IDENTIFIER_BYTES_MAX;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
    }
    name
}

/// A name, quoted where SQL needs it.
pub fn quote_ident(name: &str) -> String {
    let plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    if plain && isochrone_types::function::RESERVED.binary_search(&name).is_err() {
        name.to_string()
    } else {
        quoted(name)
    }
}

/// An identifier in quotes.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
