//! Each invariant id has one definition, every reference finds it, and the index in the manual says where it is.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::root;
use crate::text::{Line, assert_none, lines, words};

/// The page that lists the families. Its column of files is generated.
const INDEX: &str = "docs/internals/invariants.md";
/// The only page that defines ids. Other ids are defined beside the code that upholds them.
const PROTOCOL: &str = "docs/internals/commit-protocol.md";

/// The prefix of a word that has the shape of an id: up to three capitals, then one or two digits.
fn prefix(word: &str) -> Option<&str> {
    let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let fits = (1..=3).contains(&letters.len()) && (1..=2).contains(&(word.len() - letters.len()));
    (fits && letters.bytes().all(|b| b.is_ascii_uppercase())).then_some(letters)
}

/// The id that a line defines, in one of the forms that the index describes.
fn defined_id<'a>(path: &str, text: &'a str) -> Option<&'a str> {
    let forms: &[(&str, &str)] = match path {
        PROTOCOL => &[("**", "**"), ("| ", " |")],
        _ if path.ends_with(".rs") => &[("//!   ", " "), ("//! Invariant ", ":")],
        _ => &[],
    };
    let between = |(before, after): &(&str, &str)| Some(text.strip_prefix(before)?.split_once(after)?.0);
    forms.iter().filter_map(between).find(|id| prefix(id).is_some())
}

fn definitions() -> BTreeMap<&'static str, Vec<Line>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for line in lines() {
        if let Some(id) = defined_id(line.path, line.text) {
            all.entry(id).or_default().push(line);
        }
    }
    all
}

#[test]
fn a_definition_is_told_from_a_reference() {
    assert_eq!(defined_id("a.rs", "//!   W3  A segment is synced."), Some("W3"));
    assert_eq!(defined_id("a.rs", "//! Invariant C11: ticks are withheld."), Some("C11"));
    assert_eq!(defined_id(PROTOCOL, "**R1** A new leaseholder waits."), Some("R1"));
    assert_eq!(defined_id("a.rs", "//! A segment is synced (W3)."), None);
}

#[test]
fn each_id_has_one_definition() {
    let repeated = definitions().into_values().filter(|places| places.len() > 1);
    assert_none("these lines define an id more than once", repeated.flatten());
}

#[test]
fn each_reference_has_a_definition() {
    let defined = definitions();
    let families: BTreeSet<_> = defined.keys().filter_map(|id| prefix(id)).collect();
    // Traces call their first shard S0 and their first transaction T0.
    let dangles = |word: &str| {
        prefix(word).is_some_and(|p| families.contains(p))
            && !defined.contains_key(word)
            && !["S0", "T0"].contains(&word)
    };
    // Text between backticks is code, such as the number format `S99`.
    let found = lines().filter(|line| line.prose().split('`').step_by(2).flat_map(words).any(dangles));
    assert_none("these lines refer to an id that is not defined", found);
}

#[test]
fn the_index_lists_each_family_with_its_files() {
    let mut families = BTreeMap::<_, BTreeSet<_>>::new();
    for (id, places) in definitions() {
        let files = places.iter().map(|line| format!("`{}`", line.path));
        families.entry(prefix(id).unwrap()).or_default().extend(files);
    }
    let page = std::fs::read_to_string(root().join(INDEX)).unwrap();
    let rule = "|---|---|---|\n";
    let (head, rows) = page.split_once(rule).unwrap();
    let mut expected = format!("{head}{rule}");
    for (family, files) in families {
        let start = format!("| {family} | ");
        let (subject, _) = rows
            .lines()
            .find_map(|row| row.strip_prefix(&start)?.split_once(" |"))
            .unwrap_or_else(|| panic!("add the row `{start}its subject | |` to {INDEX}, for {files:?}"));
        expected += &format!("{start}{subject} | {} |\n", Vec::from_iter(files).join(", "));
    }
    if std::env::var("ISOCHRONE_BLESS").is_ok_and(|value| value == "1") {
        std::fs::write(root().join(INDEX), expected).unwrap();
    } else {
        assert!(page == expected, "{INDEX} is out of date: run this test with ISOCHRONE_BLESS=1");
    }
}
