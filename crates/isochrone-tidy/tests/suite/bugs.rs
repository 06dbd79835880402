//! Each bug that can be injected is listed once, by a crate that has a site of it.

use std::collections::{BTreeMap, BTreeSet};

use crate::text::{assert_none, files, lines};

/// The names that follow this opening in such files, each with its crate.
fn names(file: &str, opening: &str) -> Vec<(&'static str, &'static str)> {
    let mut found = Vec::new();
    for (path, text) in files().iter().filter(|(path, _)| path.ends_with(file)) {
        for rest in text.split(opening).skip(1) {
            found.push((rest.split('"').next().unwrap(), path.split('/').nth(1).unwrap()));
        }
    }
    found
}

#[test]
fn the_lists_agree_with_the_sites() {
    let sites = BTreeSet::from_iter(names(".rs", "bank::has(\""));
    let mut listed = BTreeMap::new();
    for (name, home) in names("/src/bugs.rs", "\n    \"") {
        assert!(sites.contains(&(name, home)), "{home} lists {name}, and has no site of it");
        assert_eq!(listed.insert(name, home), None, "{name} is listed twice");
    }
    assert!(!listed.is_empty());
    let used = sites.into_iter().chain(names(".rs", "bank::inject(Some(\"")).map(|(name, _)| name);
    assert_none("list these in the module `bugs` of their crate", used.filter(|n| !listed.contains_key(n)));

    let all = String::from_iter(lines().filter(|l| l.path.ends_with("-sim/src/bugs.rs")).map(|l| l.text));
    let mut homes = BTreeSet::from_iter(listed.values().map(|home| home.replace('-', "_")));
    homes.retain(|home| home != "isochrone_sim" && !all.contains(&format!("{home}::bugs::BUGS")));
    assert_none("add the bugs of these crates to `isochrone_sim::bugs::all`", homes.iter());
}
