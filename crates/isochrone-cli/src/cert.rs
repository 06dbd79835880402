//! `isochrone cert` and `isochrone node token`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use isochrone_api::security::SecurityRequest;
use isochrone_net::{Security, Trust, certs};

use crate::admin;
use crate::init::address;

/// Makes and revokes certificates and bearer tokens.
#[derive(clap::Subcommand, Debug, Clone)]
pub enum CertCommand {
    /// Writes ROLE.crt and ROLE.key, with which a role logs in without a password.
    Client {
        /// The role.
        role: String,
        /// A node's certificate directory.
        #[arg(long, value_name = "DIR", env = "ISOCHRONE_CERTS", default_value = "isochrone-data/certs")]
        certs: PathBuf,
        /// Where the two files go.
        #[arg(long, value_name = "DIR", default_value = ".")]
        out: PathBuf,
        /// How long it is valid.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
    },
    /// Prints a bearer token for monitoring over HTTP: /metrics, /health and the console.
    Monitor {
        /// What the audit log calls it.
        name: String,
        /// A node's certificate directory.
        #[arg(long, value_name = "DIR", env = "ISOCHRONE_CERTS", default_value = "isochrone-data/certs")]
        certs: PathBuf,
        /// How long it is valid.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
    },
    /// Makes every node refuse a bearer token or the key of a certificate, for ever.
    Revoke {
        /// The token, or the certificate of a client or a node.
        file: PathBuf,
        /// The cluster address of any node.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
    },
    /// Makes an authority ahead of time. Nodes that start with --certs-from DIR need no token.
    Authority {
        /// Where ca.crt and authority.key go.
        dir: PathBuf,
        /// Do nothing if the directory has an authority already.
        #[arg(long)]
        if_missing: bool,
    },
}

/// Runs the command. Exit code 0, or an error.
pub fn run(command: CertCommand) -> crate::CommandFuture {
    Box::pin(run_command(command))
}

async fn run_command(command: CertCommand) -> Result<i32> {
    match command {
        CertCommand::Client { role, certs, out, days } => {
            ensure!(
                !role.trim_matches('.').is_empty() && !role.contains('/'),
                "\"{role}\" cannot be the name of a file"
            );
            let stem = out.join(&role);
            certs::issue_client(&certs, &role, days, &stem)?;
            println!("sslcert={0}.crt sslkey={0}.key", stem.display());
        }
        CertCommand::Monitor { name, certs, days } => {
            let security = Security::new(Trust::Nobody, certs, Vec::new(), None);
            security.reload()?;
            println!("{}", security.monitor_token(&name, days)?);
        }
        CertCommand::Revoke { file, cluster } => {
            let key = certs::key_id(&file)?;
            let missing = admin::security(&cluster, &SecurityRequest::Revoke(key.clone())).await?;
            println!("revoked key {key}");
            missing
                .lines()
                .for_each(|address| println!("{address} was not reached; it is told when it is back"));
        }
        CertCommand::Authority { dir, if_missing: true } if dir.join(certs::CA).exists() => {}
        CertCommand::Authority { dir, .. } => certs::create_authority(&dir)?,
    }
    Ok(0)
}

/// Prints a token with which one node of another machine can join.
///
///   isochrone node token --cluster 10.0.0.1:7433                                    on that node's machine
///   isochrone start --cluster 10.0.0.2:7433 --join 10.0.0.1:7433 --token TOKEN      on the new one
///
/// It is good once, for 30 minutes, and until the node that made it restarts. That node must be in --join.
#[derive(clap::Args, Debug, Clone)]
#[command(verbatim_doc_comment)]
pub struct TokenArgs {
    /// The cluster address of a node.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    cluster: String,
}

pub(crate) async fn token(args: &TokenArgs) -> Result<String> {
    admin::security(&args.cluster, &SecurityRequest::Token { create: true }).await
}

/// Says where a node has the file that clients verify it with, if it tells.
pub(crate) async fn name_authority(cluster: &str) {
    if let Ok(path) = admin::security(cluster, &SecurityRequest::Authority).await
        && !path.is_empty()
    {
        println!("Clients verify the cluster with: sslmode=verify-full sslrootcert={path}");
    }
}
