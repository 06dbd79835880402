//! `packaging/pgo.sh` finds cold code by name, so a renamed module would leave its list unnoticed.

use crate::repository::root;

#[test]
fn the_cold_modules_exist() {
    let list = std::fs::read_to_string(root().join("packaging/pgo/cold.txt")).unwrap();
    let mut missing = Vec::from_iter(list.lines().filter(|line| !line.starts_with('#')));
    assert!(!missing.is_empty(), "an empty list would match every function");
    missing.retain(|path| {
        let (name, module) = path.split_once("::").unwrap_or((*path, "lib"));
        let stem =
            root().join(format!("crates/{}/src/{}", name.replace('_', "-"), module.replace("::", "/")));
        !stem.with_extension("rs").exists() && !stem.join("mod.rs").exists()
    });
    assert!(missing.is_empty(), "packaging/pgo/cold.txt names modules that do not exist: {missing:?}");
}
