//! What a binary says about its build.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use isochrone_base::version::{NEWEST, OLDEST};

use crate::common::isochrone;

fn said(argument: &str) -> String {
    String::from_utf8(isochrone().arg(argument).output().unwrap().stdout).unwrap()
}

#[test]
fn the_command_adds_to_the_line_of_the_flag() {
    let (short, long) = (said("--version"), said("version"));
    assert_eq!(short, concat!("isochrone ", env!("CARGO_PKG_VERSION"), "\n"));
    let names = long.strip_prefix(&short).unwrap().lines().map(|line| line.split_once(": ").unwrap().0);
    assert_eq!(Vec::from_iter(names), ["commit", "formats", "target", "build", "recorded profile"]);
    assert!(long.contains(&format!("cluster versions {OLDEST} to {NEWEST}\n")), "{long}");
}

#[test]
fn only_a_development_build_warns_against_measuring_it() {
    let (dir, mut command) = (tempfile::tempdir().unwrap(), isochrone());
    command.args(["start", "--stop-with-stdin", "--data"]).arg(dir.path());
    command.args(["sql", "http", "cluster"].map(|port| format!("--{port}=127.0.0.1:0")));
    let mut node = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    let banner = String::from_iter(lines.take_while(|line| !line.starts_with("ready")));
    // This closes its input, which ends it.
    node.wait().unwrap();
    let is_development = said("version").contains("build: development");
    assert_eq!(banner.contains("not the one to measure"), is_development, "{banner}");
}
