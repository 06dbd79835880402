//! Documents and comments cite only files and headings that exist.

use std::collections::BTreeSet;
use std::fs::read_to_string;

use crate::repository::{files, root};

/// The lines of a Markdown page outside its fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    page.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        fenced ^= fence;
        !fenced && !fence
    })
}

/// The anchors of a page's headings, as GitHub forms them.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).filter(|line| line.starts_with('#')) {
        let mut slug = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The targets of a page's relative links.
fn links(page: &str) -> Vec<String> {
    let text = prose(page).collect::<Vec<_>>().join("\n");
    let text: String = text.split("\n\n").flat_map(|paragraph| paragraph.split('`').step_by(2)).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).map(String::from).collect()
}

/// The paths below `docs` and `crates` in a line. Patterns and placeholders are left out.
fn paths(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && !"/._-*{<$".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") || word.starts_with("crates/"))
        .filter(|word| !word.contains(['*', '{', '<', '$']))
}

#[test]
fn relative_links_resolve() {
    let mut broken = Vec::new();
    for file in files(&["md"]) {
        for link in links(&read_to_string(&file).unwrap()) {
            let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            let to_heading = !anchor.is_empty() && target.extension().is_some_and(|e| e == "md");
            if !target.exists() || to_heading && !anchors(&read_to_string(&target).unwrap()).contains(anchor)
            {
                broken.push(format!("{}: {link}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// The book has only the pages that its contents list, and calls the page of a `README.md` otherwise.
#[test]
fn the_book_has_every_page_and_the_target_of_every_link() {
    let book = root().join("docs").canonicalize().unwrap();
    let contents = book.join("SUMMARY.md");
    let listed = BTreeSet::from_iter(links(&read_to_string(&contents).unwrap()).iter().map(|l| book.join(l)));
    let mut faults = Vec::new();
    for page in files(&["md"]).iter().map(|file| file.canonicalize().unwrap()) {
        if !page.starts_with(&book) || page == contents {
            continue;
        }
        faults.extend((!listed.contains(&page)).then(|| format!("SUMMARY.md lacks {}", page.display())));
        for link in links(&read_to_string(&page).unwrap()).iter().filter(|link| !link.starts_with('#')) {
            let target = page.with_file_name(link.split('#').next().unwrap()).canonicalize();
            if !target.is_ok_and(|to| to.starts_with(&book) && to.is_file() && !to.ends_with("README.md")) {
                faults.push(format!("{}: the book lacks {link}", page.display()));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn cited_paths_exist() {
    let mut missing = Vec::new();
    for (extensions, comment) in [(&["md"][..], ""), (&["rs"], "//"), (&["py", "sh", "toml"], "#")] {
        for file in files(extensions) {
            for (number, line) in (1..).zip(read_to_string(&file).unwrap().lines()) {
                let Some((_, text)) = line.split_once(comment) else { continue };
                for path in paths(text).filter(|path| !root().join(path).exists()) {
                    missing.push(format!("{}:{number}: {path}", file.display()));
                }
            }
        }
    }
    assert!(missing.is_empty(), "paths that do not exist:\n{}", missing.join("\n"));
}

#[test]
fn citations_are_recognised() {
    let page = "# A `b`, c\n[`x`](x.md#y) `[1](2)` [z](mailto:z)\n```\n# no [n](n)\n```\n## A b c";
    assert_eq!(links(page), ["x.md#y"]);
    assert_eq!(Vec::from_iter(anchors(page)), ["a-b-c", "a-b-c-1"]);
    assert_eq!(Vec::from_iter(paths("`crates/a`, crates/*/b and docs/c.md.")), ["crates/a", "docs/c.md"]);
}
