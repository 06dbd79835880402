//! The repository's sources and pages as lines and words.

use std::fmt;
use std::path::Path;
use std::sync::LazyLock;

use crate::repository::{self, root};

const EXTENSIONS: &[&str] = &["rs", "md", "toml", "py", "sh"];

/// Each file's path from the root, and its text.
pub fn files() -> &'static [(String, String)] {
    static FILES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let read = |path: &Path| {
            (path.strip_prefix(root()).unwrap().display().to_string(), std::fs::read_to_string(path).unwrap())
        };
        let mut files: Vec<_> = repository::files(EXTENSIONS).iter().map(|path| read(path)).collect();
        files.sort();
        files
    });
    &FILES
}

pub struct Line {
    pub path: &'static str,
    pub number: usize,
    pub text: &'static str,
}

impl Line {
    /// The whole line in a page, and its comment elsewhere.
    pub fn prose(&self) -> &'static str {
        let opening = match self.path.rsplit('.').next() {
            Some("md") => return self.text,
            Some("rs") => "//",
            _ => "#",
        };
        self.text.split_once(opening).map_or("", |(_, comment)| comment)
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.number, self.text.trim())
    }
}

pub fn lines() -> impl Iterator<Item = Line> {
    files()
        .iter()
        .flat_map(|(path, text)| (1..).zip(text.lines()).map(|(number, text)| Line { path, number, text }))
}

pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Fails with all findings, one a line.
#[track_caller]
pub fn assert_none(what: &str, found: impl Iterator<Item = impl fmt::Display>) {
    let found: Vec<_> = found.map(|finding| finding.to_string()).collect();
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}
