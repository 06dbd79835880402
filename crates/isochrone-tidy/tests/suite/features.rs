//! Every Cargo command selects the same features of a dependency, so that nothing is compiled twice.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use crate::repository::{crates, root};

/// The feature sets of each package. It can have two: one for build scripts and macros, one for the target.
type Selection = BTreeMap<String, BTreeSet<BTreeSet<String>>>;

fn selection(args: &[&str]) -> Selection {
    let out = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--color=never", "--prefix=none", "--format={p}|{f}"])
        // Without a target, Cargo merges a package that both sides use, and hides one side of what is below it.
        .arg("--target=host-tuple")
        .args(args)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(out.status.success(), "try `cargo fetch`: {}", String::from_utf8_lossy(&out.stderr));
    let mut selection = Selection::new();
    for line in String::from_utf8(out.stdout).unwrap().lines() {
        let Some((package, features)) = line.trim_end_matches(" (*)").split_once('|') else { continue };
        // By itself the library has the features that its users choose.
        if !(package.starts_with("isochrone-embedded v") && args.contains(&"isochrone-embedded")) {
            // No package depends on the one whose tests this feature adds.
            let features = features.split_terminator(',').filter(|name| *name != "system-tests");
            let features = features.map(String::from).collect();
            selection.entry(package.into()).or_default().insert(features);
        }
    }
    assert!(!selection.is_empty(), "cargo tree {args:?} lists no package");
    selection
}

/// The features that each of these commands lacks, compared with the whole workspace.
fn lacking<'a>(commands: impl IntoIterator<Item = [&'a str; 2]>) -> String {
    let workspace = selection(&["--workspace", "--all-features"]);
    let mut report = String::new();
    for args in commands {
        for (package, sets) in selection(&args) {
            let all: BTreeSet<_> = workspace[&package].iter().flatten().cloned().collect();
            for set in sets.difference(&workspace[&package]) {
                report += &format!("{}: {package} lacks {:?}\n", args.join(" "), &all - set);
            }
        }
    }
    report
}

#[test]
fn one_crate_selects_the_features_of_the_workspace() {
    let report = lacking(crates().iter().map(|dir| ["-p", dir.file_name().unwrap().to_str().unwrap()]));
    assert!(
        report.is_empty(),
        "{report}Add these features to crates/isochrone-features/Cargo.toml (as build-dependencies if macros \
         use them), and check that the crate has isochrone-features as a dev-dependency."
    );
}

#[test]
fn a_plain_build_selects_the_features_of_the_workspace() {
    let report = lacking([["--edges", "normal,build"]]);
    assert!(
        report.is_empty(),
        "{report}`cargo build` does not use isochrone-features: select these features in a normal dependency."
    );
}

#[test]
fn the_library_builds_only_what_it_can_use() {
    const ETCD: &[&str] = &["isochrone-etcd", "hyper", "prost"];
    const SERVER: &[&str] =
        &["isochrone-server", "isochrone-kafka", "kafka-protocol", "axum", "object_store"];
    let all = [ETCD, SERVER].concat();
    for (package, features, expected) in [
        ("isochrone", "--all-features", &all[..]),
        ("isochrone", "--no-default-features", ETCD),
        ("isochrone-embedded", "--all-features", &[]),
    ] {
        let selection = selection(&["-p", package, features, "--edges=normal,build"]);
        let mut built = all.clone();
        built.retain(|name| selection.keys().any(|package| package.starts_with(&format!("{name} v"))));
        assert_eq!(built, expected, "{package} {features}");
    }
}

/// Below level 2, a crate calls the generic code that its dependencies have compiled (ADR 89).
#[test]
fn in_the_soak_the_engine_depends_on_no_unoptimised_crate() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let mut unoptimised =
        Vec::from_iter(manifest.lines().filter_map(|line| line.strip_suffix(".opt-level = 0")));
    assert!(unoptimised.contains(&"isochrone-cli"), "{unoptimised:?}");
    let engine = selection(&["-p", "isochrone-host", "--edges=normal"]);
    unoptimised.retain(|name| engine.keys().any(|package| package.starts_with(&format!("{name} v"))));
    assert!(unoptimised.is_empty(), "the engine would reuse the slow code of {unoptimised:?}");
}
