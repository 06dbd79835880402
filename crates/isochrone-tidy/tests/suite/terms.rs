//! Identifiers and the names of Rust files use the field's standard terms.

use std::collections::BTreeSet;

use crate::text::{assert_none, files, words};

/// Words that no identifier may contain, and what to write in their place.
const RETIRED: &[(&[&str], &str)] = &[
    (&["wish", "wishes", "wished"], "target replicas"),
    (&["trouble", "troubles", "troubled"], "fault"),
    (&["standing"], "pending write, or group status"),
    (&["door"], "connection admission"),
    (&["cut_log", "cut_logs", "log_was_cut"], "truncated log"),
    (&["doubt", "doubts", "doubted", "doubtful", "doubter", "doubters"], "vote recovery, or stale"),
    (&["duty", "duties"], "background task"),
    (&["seat", "seats"], "scheduler entry"),
];

/// Names that no type may have. As parts of other names these words have their usual meaning.
const RETIRED_TYPES: &[(&str, &str)] = &[
    ("Held", "memory usage, stored value, or lock holder"),
    ("Turn", "time slice"),
    ("Turns", "scheduler"),
    ("Arena", "scenario"),
];

/// Names of flags and of the library's items, on which users rely.
const PUBLIC: &[&str] = &["trust_cut_log"];

/// The term to use, if the identifier contains a retired word.
fn replacement(identifier: &str) -> Option<&'static str> {
    if PUBLIC.contains(&identifier) {
        return None;
    }
    let (mut snake, mut after_lowercase) = (String::from("_"), false);
    for c in identifier.chars().chain(['_']) {
        if after_lowercase && c.is_uppercase() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
        after_lowercase = c.is_lowercase();
    }
    let has = |word: &&str| snake.contains(word) && snake.contains(&format!("_{word}_"));
    let of_word = RETIRED.iter().find(|(forms, _)| forms.iter().any(has)).map(|entry| entry.1);
    of_word.or_else(|| RETIRED_TYPES.iter().find(|(name, _)| *name == identifier).map(|entry| entry.1))
}

/// The words of Rust source outside line comments and literals.
fn identifiers(mut rest: &str) -> BTreeSet<&str> {
    let mut found = BTreeSet::new();
    while let Some(at) = rest.find(['"', '\'', '/']) {
        let (code, tail) = rest.split_at(at);
        found.extend(words(code));
        let after = |from: usize, end: &str| tail[from..].split_once(end).map_or("", |(_, after)| after);
        let before_hashes = code.trim_end_matches('#');
        rest = match tail.as_bytes() {
            [b'/', b'/', ..] => after(2, "\n"),
            [b'\'', b'\\', ..] => after(3, "'"),
            [b'\'', _, b'\'', ..] => &tail[3..],
            [b'"', ..] if before_hashes.ends_with('r') => {
                after(1, &format!("\"{}", &code[before_hashes.len()..]))
            }
            [b'"', ..] => after_string(&tail[1..]),
            _ => &tail[1..],
        };
    }
    found.extend(words(rest));
    found
}

/// What follows the first quote that is not escaped.
fn after_string(text: &str) -> &str {
    let mut chars = text.chars();
    loop {
        match chars.next() {
            Some('"') | None => return chars.as_str(),
            Some('\\') => _ = chars.next(),
            Some(_) => {}
        }
    }
}

#[test]
fn only_whole_words_of_identifiers_count() {
    let source = concat!(r##"a('"', "x\"y", '\'') / b(r#"x"\"#); // x"##, "\nc");
    assert_eq!(identifiers(source), ["a", "b", "c", "r"].into());
    assert!(["FrontDoor", "WISH_AGE_MAX", "in_doubt", "Held"].iter().all(|name| replacement(name).is_some()));
    assert!(["outstanding", "HeldLock", "trust_cut_log"].iter().all(|name| replacement(name).is_none()));
}

#[test]
fn no_identifier_has_a_retired_word() {
    let found = files().iter().filter(|(path, _)| path.ends_with(".rs")).flat_map(|(path, text)| {
        let names = identifiers(text).into_iter().chain(words(path));
        names.filter_map(move |name| Some(format!("{path}: {name} (write: {})", replacement(name)?)))
    });
    assert_none("these names contain a retired word", found);
}
