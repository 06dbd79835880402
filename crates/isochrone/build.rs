//! Finds out what `isochrone version` says about the build. No crate depends on this one, so a new commit
//! recompiles nothing else.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_CLI").is_none() {
        return;
    }
    println!("cargo::rerun-if-env-changed=ISOCHRONE_COMMIT");
    let commit = env::var("ISOCHRONE_COMMIT").ok().filter(|given| !given.is_empty()).or_else(commit);
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo::rustc-env=BUILD_TARGET={}", var("TARGET"));
    let is_release = var("PROFILE") == "release";
    let kind = if is_release { "release" } else { "development, not for measurements" };
    println!("cargo::rustc-env=BUILD_KIND={kind}");
    let pgo = if is_release && var("OPT_LEVEL") == "3" {
        recorded_profile().map(|name| format!("yes, {name}")).unwrap_or_else(|why| {
            println!("cargo::warning=this release build uses no recorded profile, and is slower: {why}");
            format!("no, {why}")
        })
    } else {
        "no, this is not Cargo's release profile".into()
    };
    println!("cargo::rustc-env=BUILD_PGO={pgo}");
}

fn var(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

fn output(program: &str, args: &[&str]) -> Option<String> {
    let out = Command::new(program).args(args).output().ok().filter(|out| out.status.success())?;
    Some(String::from_utf8(out.stdout).ok()?.trim_end().into())
}

fn commit() -> Option<String> {
    // Sources that lie inside somebody else's repository do not have its commit.
    output("git", &["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "crates/isochrone/")?;
    // Cargo would run this script in every build for a path that does not exist.
    let path_of =
        |name: &str| output("git", &["rev-parse", "--git-path", name]).filter(|p| Path::new(p).exists());
    // A packed branch has no file until its next commit.
    let branch = output("git", &["symbolic-ref", "HEAD"])
        .and_then(|name| path_of(&name).or_else(|| path_of("refs/heads")));
    for path in [path_of("HEAD"), path_of("reftable"), branch].into_iter().flatten() {
        println!("cargo::rerun-if-changed={path}");
    }
    output("git", &["rev-parse", "--short=12", "HEAD"])
}

/// The name of the profile that the compiler's wrapper applies, or why it applies none (ADR 70).
fn recorded_profile() -> Result<String, String> {
    let (wrapper, mode) = (var("RUSTC_WRAPPER"), var("ISOCHRONE_PGO"));
    if !wrapper.ends_with("pgo/rustc.sh") {
        return Err("Cargo did not run the compiler through packaging/pgo/rustc.sh".into());
    }
    if !matches!(mode.as_str(), "" | "use") {
        return Err(format!("ISOCHRONE_PGO was {mode}"));
    }
    let path = output(&wrapper, &[&var("RUSTC"), "--target", &var("TARGET"), "--print-profile"]);
    let path = Path::new(path.as_deref().ok_or("the compiler's wrapper failed")?);
    let name = path.file_stem().unwrap_or_default().display();
    if path.exists() { Ok(name.to_string()) } else { Err(format!("none is recorded for {name}")) }
}
