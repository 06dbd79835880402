//! `isochrone upgrade`: the end of an upgrade, when every node runs the new release.

use anyhow::{Result, bail};
use isochrone_api::{Request, Response};

use crate::admin;
use crate::init::address;

/// Upgrades a cluster to the next release, while it serves.
///
///   1. One node after the other: isochrone node drain N --cluster .., stop it, start it with the new release.
///   2. isochrone upgrade status --cluster 127.0.0.1:7433     says who still runs the old one
///   3. isochrone upgrade finish --cluster 127.0.0.1:7433     what is new is used from now on
///
/// Until the third step every node can go back to the old release; after it none can. A node that is alone finishes by
/// itself when it starts.
#[derive(clap::Args, Debug, Clone)]
#[command(verbatim_doc_comment)]
pub struct UpgradeArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: UpgradeCommand,
}

/// What `isochrone upgrade` can do.
#[derive(clap::Subcommand, Debug, Clone)]
pub enum UpgradeCommand {
    /// Says at which version the cluster is, and who does not speak the next one. Exit code 0 when nobody is left.
    Status {
        /// The cluster address of a node that runs the new release.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
    },
    /// Uses what is new from now on, if every node speaks it. Exit code 0 when it is so; repeating it is harmless.
    Finish {
        /// The cluster address of a node that runs the new release.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
    },
}

/// Runs the command.
pub fn run(args: UpgradeArgs) -> crate::CommandFuture {
    Box::pin(run_command(args))
}

async fn run_command(args: UpgradeArgs) -> Result<i32> {
    let (cluster, finish) = match args.command {
        UpgradeCommand::Status { cluster } => (cluster, false),
        UpgradeCommand::Finish { cluster } => (cluster, true),
    };
    match admin::call(&cluster, &Request::Upgrade { finish }).await {
        Ok(Response::Upgrade { now, newest, behind }) => {
            let (text, code) = say(now, newest, &behind);
            println!("{text}");
            Ok(code)
        }
        Ok(other) => Err(admin::unexpected(other)),
        Err(admin::Error::Unreachable(why)) => bail!("no answer from {cluster}: {why}"),
        Err(admin::Error::Refused(why)) => bail!("{cluster}: {why}"),
    }
}

fn say(now: u32, newest: u32, behind: &[String]) -> (String, i32) {
    if now >= newest {
        return (format!("the cluster is at version {now}, the newest that this release speaks"), 0);
    }
    let at = format!("the cluster is at version {now}; this release speaks version {newest} as well");
    match behind {
        [] => (format!("{at}, and so does every other node: isochrone upgrade finish"), 0),
        behind => (format!("{at}, but not yet everybody:\n  {}", behind.join("\n  ")), 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_behind_is_named_and_counts() {
        assert_eq!(say(2, 2, &[]).1, 0);
        assert!(say(1, 2, &[]).0.ends_with("isochrone upgrade finish"));
        let (text, code) = say(1, 2, &["node 3 was not heard".into()]);
        assert!(text.contains("node 3") && code == 1);
    }
}
