//! Finds the repository's files, without needing Git.

use std::path::{Path, PathBuf};

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// The entries of a directory in order, or none if it is not a directory.
pub fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = dir.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

pub fn crates() -> Vec<PathBuf> {
    entries(&root().join("crates"))
}

/// The files with one of these extensions, at the top and in the source directories.
pub fn files(extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = entries(root());
    let mut pending = [".ci", ".config", "bench", "compat", "crates", "docs", "harness", "packaging"]
        .map(|dir| root().join(dir))
        .to_vec();
    while let Some(path) = pending.pop() {
        if !path.ends_with("target") && !path.ends_with("node_modules") {
            pending.extend(entries(&path));
            found.push(path);
        }
    }
    found.retain(|path| path.extension().is_some_and(|own| extensions.iter().any(|wanted| own == *wanted)));
    found
}
