//! `isochrone doctor`: the problems of a cluster with their remedies, and a bundle to pass on.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use isochrone_api::doctor::{Diagnose, Diagnosis, Problem};

use crate::admin;
use crate::init::address;

/// Says what is wrong with a cluster, and what to do about it. It needs no majority.
///
///   isochrone doctor                                         asks the node on this machine
///   isochrone doctor --cluster 10.0.0.1:7433 --bundle FILE   also writes the state of all nodes to FILE
///
/// The exit status is 0 without problems, 2 with warnings, 3 with a critical problem, and 1 if the
/// node cannot be asked.
#[derive(clap::Args, Debug, Clone)]
#[command(verbatim_doc_comment)]
pub struct DoctorArgs {
    /// The cluster address of any node.
    #[arg(long, value_name = "HOST:PORT", value_parser = address, default_value = "127.0.0.1:7433")]
    cluster: String,
    /// A new text file for the problems, nodes, shards and metrics. It has no rows, statements or secrets.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
}

/// Runs the command.
pub fn run(args: DoctorArgs) -> crate::CommandFuture {
    Box::pin(run_command(args))
}

async fn run_command(DoctorArgs { cluster, bundle }: DoctorArgs) -> Result<i32> {
    let request = Diagnose { whole_cluster: true, details: bundle.is_some() };
    let asked = admin::diagnose(&cluster, request).await;
    let Diagnosis { problems, details } =
        asked.with_context(|| format!("cannot ask the node at {cluster}"))?;
    let report = report(&problems);
    let notes = Vec::from_iter(details.lines().take_while(|line| !line.starts_with("== "))).join("\n");
    println!("{}", [report.as_str(), &notes].join("\n\n").trim_end());
    if let Some(path) = bundle {
        write_new(&path, &format!("{report}\n\n{details}"))
            .with_context(|| format!("cannot write {}", path.display()))?;
        println!("The bundle is in {}.", path.display());
    }
    Ok(problems.iter().map(|problem| 2 + i32::from(problem.is_critical)).max().unwrap_or(0))
}

fn report(problems: &[Problem]) -> String {
    let paragraph = |Problem { alert, is_critical, what, remedy }: &Problem| {
        let severity = if *is_critical { "critical" } else { "warning" };
        format!("{severity}: {what}\n  {remedy}\n  Runbook: {alert}")
    };
    if problems.is_empty() {
        return "No problems were found.".into();
    }
    Vec::from_iter(problems.iter().map(paragraph)).join("\n\n")
}

fn write_new(path: &Path, text: &str) -> std::io::Result<()> {
    std::fs::File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}
