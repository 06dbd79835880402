//! Every test binary is linked on its own, so a crate has at most one for its integration tests.

use crate::repository::{crates, entries};

#[test]
fn a_crate_has_one_integration_binary() {
    let mut surplus = Vec::new();
    for dir in crates() {
        let mut binaries = entries(&dir.join("tests"));
        binaries.retain(|path| path.extension().is_some_and(|e| e == "rs") || path.join("main.rs").exists());
        if binaries.len() > 1 {
            surplus.extend(binaries);
        }
    }
    assert!(surplus.is_empty(), "make these modules of their crate's tests/suite/main.rs: {surplus:#?}");
}
