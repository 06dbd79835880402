//! Comments and pages cite only documents that are in the repository.

use std::collections::BTreeSet;

use crate::text::{assert_none, lines, words};

/// Whether the text cites a numbered ticket, or a numbered part of a design paper.
fn cites_by_number(text: &str) -> bool {
    let text = text.to_lowercase();
    let is_number = |word: &str| word.parse::<u32>().is_ok();
    words(&text).zip(words(&text).skip(1)).any(|pair| match pair {
        ("issue" | "issues", next) => is_number(next),
        ("design", next) => next == "section" || next.strip_prefix('d').is_some_and(is_number),
        _ => false,
    })
}

#[test]
fn nothing_cites_a_ticket_or_a_design_paper() {
    assert!(["(design D13)", "Design: D1", "see issue #7"].into_iter().all(cites_by_number));
    assert!(!cites_by_number("by design, nodes issue timestamps"));
    assert_none("state the fact in place of these citations", lines().filter(|l| cites_by_number(l.prose())));
}

#[test]
fn each_cited_page_exists() {
    let names: BTreeSet<_> = lines().filter_map(|line| line.path.rsplit('/').next()).collect();
    let cites_missing_page = |text: &str| {
        text.split_whitespace()
            .filter(|part| !part.contains("://"))
            .flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)))
            .map(|name| name.trim_matches('.'))
            .any(|name| name.ends_with(".md") && !names.contains(name))
    };
    assert!(cites_missing_page("See `docs/no-such-page.md`.") && !cites_missing_page("See README.md."));
    assert_none(
        "these lines cite a page that does not exist",
        lines().filter(|l| cites_missing_page(l.prose())),
    );
}
