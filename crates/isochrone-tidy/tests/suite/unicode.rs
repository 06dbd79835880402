//! What SQL stores and answers does not follow the Unicode tables of the compiler or of an unpinned crate.

use crate::text::{Line, assert_none, lines};

/// The crates that compute values, keys and names.
const CRATES: &[&str] = &[
    "types",
    "syntax",
    "pgwire",
    "catalog",
    "auth",
    "gateway",
    "plan",
    "changes",
    "pg-catalog",
    "exec",
    "ddl",
    "backup",
    "sql",
];

const METHODS: &[&str] = &[
    "to_lowercase",
    "to_uppercase",
    "is_lowercase",
    "is_uppercase",
    "is_alphabetic",
    "is_alphanumeric",
    "is_numeric",
    "is_whitespace",
];

fn is_in(line: &Line, part: &str) -> bool {
    let place = line.path.strip_prefix("crates/isochrone-").and_then(|rest| rest.split_once('/'));
    place.is_some_and(|(name, rest)| {
        CRATES.contains(&name) && rest.starts_with(part) && !rest.contains("tests")
    })
}

fn asks_the_compiler(text: &str) -> bool {
    let mut places = METHODS.iter().flat_map(|method| text.match_indices(method));
    places.any(|(at, _)| [".", "char::", "str::"].iter().any(|receiver| text[..at].ends_with(receiver)))
}

#[test]
fn no_code_asks_the_compiler_about_letters() {
    assert!(asks_the_compiler("name.to_lowercase()") && asks_the_compiler("any(char::is_numeric)"));
    let found = lines().filter(|line| is_in(line, "src/") && asks_the_compiler(line.text));
    assert_none("use isochrone_types::strings::unicode, or the method for ASCII", found);
}

#[test]
fn libraries_with_tables_have_exact_versions() {
    let has_tables = |name: &str| {
        name != "icu_locale_core"
            && ["icu_", "unicode-", "stringprep"].iter().any(|start| name.starts_with(start))
    };
    let found = lines().filter(|line| {
        is_in(line, "Cargo.toml")
            && line.text.split(' ').next().is_some_and(has_tables)
            && !line.text.contains("\"=")
    });
    assert_none("these need an exact version", found);
}
