//! The modules of `isochrone-sql` form layers. A layer can become a crate once it imports nothing from above.

use std::collections::BTreeSet;

use crate::text::{assert_none, lines, words};

/// From the lowest up.
const LAYERS: &[&str] = &[
    "opaque store_error",
    "catalog descriptor relation rows settings statistics",
    "log notify",
    "bind plan",
    "copy exec references",
    "ddl",
    "pg_catalog",
    "backend routine session",
];

/// Each file that still imports from a higher layer, with the module that it names. This list only shrinks.
const KNOWN: &str = include_str!("sql_upward_imports.txt");

fn layer(path: &str) -> (usize, &str) {
    assert!(!path.starts_with('{'), "write one import for each module: {path}");
    let module = words(path).next().unwrap();
    let layer = LAYERS.iter().position(|modules| words(modules).any(|name| name == module));
    (layer.unwrap_or_else(|| panic!("{module} is not in LAYERS")), module)
}

#[test]
fn no_upward_import_is_added() {
    let mut found = BTreeSet::new();
    for line in lines().filter(|line| !line.text.trim_start().starts_with("//")) {
        let Some(file) = line.path.strip_prefix("crates/isochrone-sql/src/") else { continue };
        for (height, module) in line.text.split("crate::").skip(1).map(layer) {
            if height > layer(file).0 {
                found.insert(format!("{file} {module}"));
            }
        }
    }
    let known: BTreeSet<_> = KNOWN.lines().map(String::from).collect();
    assert_none("these imports run upward", found.difference(&known));
    assert_none("these imports are gone; remove them from sql_upward_imports.txt", known.difference(&found));
}
