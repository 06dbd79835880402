//! What a test does when the machine lacks a tool or a capability.
//!
//! Rust's test harness cannot skip a test that has started, so skips are shown and counted here.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::{env, process, thread};

/// Starts the line that reports a skip.
pub const SKIPPED: &str = "test skipped: ";

/// Fails the calling test in CI. Elsewhere it reports a skip, and the caller returns.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(env::var_os("ISOCHRONE_CI").is_none(), "CI allows no skips: {reason}");
    if env::var_os(super::real::INSIDE).is_some() {
        // The process outside the lab reads this line and reports the skip.
        return println!("{SKIPPED}{reason}");
    }
    let nextest = env::var("NEXTEST_RUN_ID").ok();
    let run = nextest.clone().unwrap_or_else(|| process::id().to_string());
    let default = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("skipped-{run}"));
    let list = env::var_os("ISOCHRONE_SKIPS").map_or(default, PathBuf::from);
    let line = format!("{}: {}", thread::current().name().unwrap_or("a test"), reason.replace('\n', " "));
    let mut file = File::options().create(true).append(true).open(&list).unwrap();
    file.write_all(format!("{line}\n").as_bytes()).unwrap();
    let count = fs::read_to_string(&list).unwrap().lines().count();

    // The harness hides `eprintln!` of a test that passes, and nextest hides all of its standard error.
    let mut out: Box<dyn Write> =
        match nextest.and_then(|_| File::options().write(true).open("/dev/tty").ok()) {
            Some(terminal) => Box::new(terminal),
            None => Box::new(std::io::stderr()),
        };
    writeln!(out, "{SKIPPED}{line} ({count} so far)").unwrap();
}

/// Whether one of these programs is not on the path. If so, it [skips](skip) the calling test.
#[track_caller]
pub fn lacks(tools: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_missing = |tool: &&str| !env::split_paths(&path).any(|dir| dir.join(tool).exists());
    let missing = Vec::from_iter(tools.iter().copied().filter(is_missing));
    if !missing.is_empty() {
        skip(&format!("not installed: {}", missing.join(", ")));
    }
    !missing.is_empty()
}
