//! The repository's sources and pages as lines and words.

use std::fmt;
use std::path::Path;
use std::sync::LazyLock;

const EXTENSIONS: &[&str] = &["rs", "md", "toml", "py", "sh"];

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Each file's path from the root, and its text.
pub fn files() -> &'static [(String, String)] {
    static FILES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let (mut files, mut dirs) = (Vec::new(), vec![root().to_path_buf()]);
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
                let (path, name) = (entry.path(), entry.file_name().into_string().unwrap());
                let is_hidden = name.starts_with('.') && name != ".ci" && name != ".config";
                if is_hidden || name == "target" || name == "node_modules" {
                    continue;
                }
                if entry.file_type().unwrap().is_dir() {
                    dirs.push(path);
                } else if name.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension))
                {
                    let text = std::fs::read_to_string(&path).unwrap();
                    files.push((path.strip_prefix(root()).unwrap().display().to_string(), text));
                }
            }
        }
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
